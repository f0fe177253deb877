/*
 * race.c - several writers at once, of which one condition may let only one win.
 *
 * Some stores check the condition first and write later.  They handle requests one after
 * the other correctly, but two servers that want the same slot at once both get it.  So
 * the probe lets a few writers compete for an object, several times.  Two writers that
 * are told OK are proof.  A writer that is turned away, or gets no clear answer, proves
 * nothing.
 *
 * Entry point: object_race().  Runs on any thread, and starts some of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/shortage.h"
#include "base/slice.h"
#include "base/units.h"
#include "plugin/object/object_int.h"

#define WRITERS 4u
#define RACES 2u /* at the same time */
/* Of each race.  In the first round, new connections may keep the writers apart. */
#define ROUNDS 2u
#define THREADS_WAIT_NS SECOND

struct race;
struct writer {
    struct race *race;
    struct thread thread;
    char body[16];
    t4_status status;
    struct t4_object_info info;
};

struct race {
    struct object_store *store;
    struct mutex gate; /* held until all writers have started */
    struct t4_put put;
    struct writer writers[WRITERS];
    struct buffer name; /* its objects' names begin with this */
    struct thread thread;
    const char *found;
    bool lacks_threads;
};

static void *
writer_main(void *arg)
{
    struct writer *w = arg;
    struct t4_put put = w->race->put;

    put.body = slice_str(w->body);
    mutex_lock(&w->race->gate);
    mutex_unlock(&w->race->gate);
    w->status = object_put(w->race->store, &put, OBJECT_ONCE(0), &w->info, NULL);
    return NULL;
}

/* Returns how many writers won; *winner is the answer that one of them got. */
static unsigned
run(struct race *r, struct t4_object_info *winner)
{
    unsigned winners = 0;
    uint64_t waited_ns = 0;

    /* Or two races could each wait for the threads that the other holds. */
    while (thread_reserve(WRITERS, NULL) != T4_OK) {
        r->lacks_threads |= waited_ns >= THREADS_WAIT_NS;
        if (r->lacks_threads)
            return 0;
        shortage_wait(RESOURCE_THREADS, &waited_ns);
    }
    mutex_lock(&r->gate);
    for (unsigned i = 0; i < WRITERS; i++) {
        struct writer *w = &r->writers[i];

        w->race = r;
        snprintf(w->body, sizeof w->body, "writer %u%s", i,
                 r->put.condition == T4_PUT_IF_MATCH ? ", 2" : "");
        thread_start(&w->thread, "t4-race", writer_main, w);
    }
    mutex_unlock(&r->gate);
    for (unsigned i = 0; i < WRITERS; i++) {
        thread_join(&r->writers[i].thread);
        if (r->writers[i].status != T4_OK)
            continue;
        winners++;
        *winner = r->writers[i].info;
    }
    return winners;
}

/* Runs one round.  Returns NULL if no more than one writer won each time. */
static const char *
compete(struct race *r, struct t4_slice key)
{
    struct t4_object_info winner, next;
    unsigned winners;

    r->put =
        (struct t4_put){.size = sizeof r->put, .condition = T4_PUT_IF_ABSENT, .key = key};
    winners = run(r, &winner);
    if (winners > 1)
        return "create-if-absent (If-None-Match: *) succeeded for several writers at "
               "once: it checks first and writes later";
    if (winners == 0) /* no clear answer, so there is no tag for the second half */
        return NULL;
    r->put.condition = T4_PUT_IF_MATCH;
    r->put.if_match = slice_of(winner.tag, winner.tag_length);
    return run(r, &next) > 1
               ? "if-match (If-Match) succeeded for several writers at once: it checks "
                 "first and writes later"
               : NULL;
}

struct scratch {
    struct object_store *store;
    struct buffer key;
    struct thread remover;
};

static void *
remover_main(void *arg)
{
    struct scratch *scratch = arg;
    struct t4_slice key = buffer_slice(&scratch->key);

    object_remove(scratch->store, &key, 1, OBJECT_ONCE(0), NULL);
    return NULL;
}

/* A first start waits for this, so each removal runs beside the next round. */
static void *
race_main(void *arg)
{
    struct race *r = arg;
    struct scratch scratch[ROUNDS];
    unsigned round;

    mutex_init(&r->gate);
    for (round = 0; round < ROUNDS && r->found == NULL; round++) {
        struct scratch *own = &scratch[round];

        *own = (struct scratch){.store = r->store};
        buffer_append_slice(&own->key, buffer_slice(&r->name));
        buffer_append_u8(&own->key, (uint8_t)('0' + round));
        r->found = compete(r, buffer_slice(&own->key));
        thread_start_or_run(&own->remover, "t4-race", remover_main, own);
    }
    while (round-- > 0) {
        thread_join(&scratch[round].remover);
        buffer_free(&scratch[round].key);
    }
    mutex_destroy(&r->gate);
    return NULL;
}

const char *
object_race(struct object_store *s, struct t4_slice name, bool *lacks_threads)
{
    struct race races[RACES];
    const char *found = NULL;

    for (unsigned i = 0; i < RACES; i++) {
        races[i] = (struct race){.store = s};
        buffer_append_slice(&races[i].name, name);
        buffer_append_u8(&races[i].name, (uint8_t)('0' + i));
        thread_start_or_run(&races[i].thread, "t4-race", race_main, &races[i]);
    }
    for (unsigned i = 0; i < RACES; i++) {
        thread_join(&races[i].thread);
        buffer_free(&races[i].name);
        *lacks_threads |= races[i].lacks_threads;
        if (found == NULL)
            found = races[i].found;
    }
    return found;
}
