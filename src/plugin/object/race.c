/*
 * race.c - several writers at once, of which one condition may let only one win.
 *
 * Some stores check the condition first and write later.  They handle requests one after
 * the other correctly, but two servers that want the same slot at once both get it.  So
 * the probe lets two writers compete for an object, many times.  Two writers that are told
 * OK are proof.  A writer that is turned away, or gets no clear answer, proves nothing.
 *
 * SeaweedFS lets a writer that finds the object locked sleep for 2 s, and again for each
 * writer ahead of it.  So a duel has only two writers, and the next one does not wait for a
 * slow loser.  Every answer still counts, however late it comes.
 *
 * A store that takes one write a second to a name throttles both writers of the second duel.  They
 * then compete again a second later, because a retry by each on its own would keep them apart.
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

#define WRITERS 2u
#define RACES 6u /* at the same time */
/* Of each race.  In the first round, new connections may keep the writers apart. */
#define ROUNDS 2u
#define THREADS_WAIT_NS SECOND
/* If a duel's second answer takes this much longer than its first, the next duel begins. */
#define LOSER_WAIT_NS (100 * MILLISECOND)

struct duel;
struct writer {
    struct duel *duel;
    struct thread thread;
    char body[16];
    bool has_ended; /* [race.lock] once it is set, the rest is constant */
    t4_status status;
    struct t4_object_info info;
};

struct duel {
    struct race *race;
    struct t4_put put;
    struct writer writers[WRITERS];
    bool has_threads; /* they have yet to be joined */
};

struct round {
    struct race *race;
    struct buffer key;
    struct duel create, replace;
    struct thread finisher;
};

struct race {
    struct object_store *store;
    enum tag_form form;
    struct mutex lock; /* also held until both writers of a duel have started */
    struct condition changed;
    struct buffer name; /* its objects' names begin with this */
    struct thread thread;
    const char *found;
    bool lacks_threads;
};

static void *
writer_main(void *arg)
{
    struct writer *w = arg;
    struct race *r = w->duel->race;
    struct t4_put put = w->duel->put;

    put.body = slice_str(w->body);
    mutex_lock(&r->lock);
    mutex_unlock(&r->lock);
    w->status =
        object_put_in_form(r->store, &put, r->form, OBJECT_ONCE(0), &w->info, NULL);
    mutex_lock(&r->lock);
    w->has_ended = true;
    condition_broadcast(&r->changed);
    mutex_unlock(&r->lock);
    return NULL;
}

static bool
has_won(const struct writer *w)
{
    return w->has_ended && w->status == T4_OK;
}

static bool
is_over(const struct duel *d)
{
    return d->writers[0].has_ended && d->writers[1].has_ended;
}

static void
join_writers(struct duel *d)
{
    for (unsigned i = 0; d->has_threads && i < WRITERS; i++)
        thread_join(&d->writers[i].thread);
    d->has_threads = false;
}

/* Returns a winner, or NULL if there is none.  The other writer may still be running. */
static const struct writer *
run(struct race *r, struct duel *d)
{
    const struct writer *winner = NULL;
    uint64_t waited_ns = 0;
    bool both_ended;

    /* Otherwise two races could each wait for the thread that the other holds. */
    while (thread_reserve(WRITERS, NULL) != T4_OK) {
        r->lacks_threads |= waited_ns >= THREADS_WAIT_NS;
        if (r->lacks_threads)
            return NULL;
        shortage_wait(RESOURCE_THREADS, &waited_ns);
    }
    d->race = r;
    d->has_threads = true;
    mutex_lock(&r->lock);
    for (unsigned i = 0; i < WRITERS; i++) {
        struct writer *w = &d->writers[i];

        *w = (struct writer){.duel = d};
        snprintf(w->body, sizeof w->body, "writer %u%s", i,
                 d->put.condition == T4_PUT_IF_MATCH ? ", 2" : "");
        thread_start(&w->thread, "t4-race", writer_main, w);
    }
    while (!is_over(d) && !has_won(&d->writers[0]) && !has_won(&d->writers[1]))
        condition_wait(&r->changed, &r->lock);
    if (!is_over(d))
        condition_wait_for(&r->changed, &r->lock, LOSER_WAIT_NS);
    for (unsigned i = 0; i < WRITERS; i++)
        if (has_won(&d->writers[i]))
            winner = &d->writers[i];
    both_ended = is_over(d);
    mutex_unlock(&r->lock);
    if (both_ended)
        join_writers(d);
    return winner;
}

/* Only a duel without a winner is repeated, so both of its writers have ended. */
static const struct writer *
run_until_won(struct race *r, struct duel *d)
{
    for (unsigned tries = 1;; tries++) {
        const struct writer *winner = run(r, d);

        if (winner != nullptr || r->lacks_threads || tries == SCRATCH_TRIES ||
            (d->writers[0].status != T4_E_BUSY && d->writers[1].status != T4_E_BUSY))
            return winner;
        traits_of(r->store)->limits_writes = true;
        object_pace(r->store);
    }
}

static void
compete(struct round *round)
{
    struct t4_put put = {.size = sizeof put,
                         .condition = T4_PUT_IF_ABSENT,
                         .key = buffer_slice(&round->key)};
    const struct writer *winner;

    round->create.put = put;
    winner = run_until_won(round->race, &round->create);
    if (winner == NULL) /* the second half needs the tag that a winner gets */
        return;
    put.condition = T4_PUT_IF_MATCH;
    put.if_match = slice_of(winner->info.tag, winner->info.tag_length);
    round->replace.put = put;
    object_pace(round->race->store);
    run_until_won(round->race, &round->replace);
}

/* A writer that is still waiting could create the object again, so its answer comes first. */
static void *
finisher_main(void *arg)
{
    struct round *round = arg;
    struct t4_slice key = buffer_slice(&round->key);

    join_writers(&round->create);
    join_writers(&round->replace);
    object_pace(round->race->store);
    (void)object_remove(round->race->store, &key, 1, SCRATCH_POLICY, NULL);
    return NULL;
}

static bool
has_two_winners(const struct duel *d)
{
    ASSERT(!d->has_threads);
    return has_won(&d->writers[0]) && has_won(&d->writers[1]);
}

/* A first start waits for this, so each round is finished beside the next one. */
static void *
race_main(void *arg)
{
    struct race *r = arg;
    struct round rounds[ROUNDS];

    mutex_init(&r->lock);
    condition_init(&r->changed);
    for (struct round *round = rounds; round < rounds + ROUNDS; round++) {
        *round = (struct round){.race = r};
        buffer_append_slice(&round->key, buffer_slice(&r->name));
        buffer_append_u8(&round->key, (uint8_t)('0' + (round - rounds)));
        compete(round);
        thread_start_or_run(&round->finisher, "t4-race", finisher_main, round);
    }
    for (struct round *round = rounds; round < rounds + ROUNDS; round++) {
        thread_join(&round->finisher);
        buffer_free(&round->key);
        if (has_two_winners(&round->create))
            r->found =
                "create-if-absent (If-None-Match: *) succeeded for several writers "
                "at once: it checks first and writes later";
        else if (r->found == NULL && has_two_winners(&round->replace))
            r->found = "if-match (If-Match) succeeded for several writers at once: it "
                       "checks first and writes later";
    }
    condition_destroy(&r->changed);
    mutex_destroy(&r->lock);
    return NULL;
}

const char *
object_race(struct object_store *s, struct t4_slice name, enum tag_form form,
            bool *lacks_threads)
{
    struct race races[RACES];
    const char *found = NULL;

    for (unsigned i = 0; i < RACES; i++) {
        races[i] = (struct race){.store = s, .form = form};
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
