/*
 * formats.c - raises the data format, and checks that nothing is stored ahead of it (I15).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>
#include <stdlib.h>
#include <sys/param.h>

#include "clients/clients.h"
#include "format/objects.h"
#include "format/segment.h"
#include "os/disk.h"
#include "os/store.h"

#define VOTER_RAISE_NS (5 * SECOND)

static unsigned raised; /* the last raise that was seen to finish */
static unsigned locked; /* 0: the lock is sealed, or in a built-in store */
static bool has_votes;

static void
see_object(const char *key, struct t4_slice body)
{
    const char *own = world.has_bucket ? strstr(world.store_url, "://") + 3 : NULL;
    struct lock_object lock;
    struct segment segment;

    if (own == NULL || strncmp(key, own, strlen(own)) != 0)
        return;
    key += strlen(own) + 1;
    if (strcmp(key, LOCK_KEY) == 0 && lock_decode(body, &lock) == T4_OK) {
        /* A lock that is made anew gets the lowest format that fits what is stored. */
        if ((lock.data_format < locked && world.keeper == NULL) ||
            lock.data_format > MAX(world.data_format, DATA_FORMAT_PREVIOUS))
            sim_fail("wrong-format",
                     "the lock goes from format %u to %u, and %u was asked for", locked,
                     lock.data_format, world.data_format);
        locked = lock.data_format;
        if (lock_has_votes(&lock) != has_votes)
            faults_see_switch();
        has_votes = lock_has_votes(&lock);
    }
    if (locked == 0)
        return;
    if (locked < DATA_FORMAT_LARGE_ENTRIES && segment_decode(body, &segment) == T4_OK &&
        segment.raw_bytes > SMALL_SEGMENT_MAX)
        sim_fail("wrong-format", "%s is too new for a store of format %u", key, locked);
}

void
formats_set_up(void)
{
    raised = world.data_format;
    store_observer = see_object;
}

unsigned
stored_format(void)
{
    return raised;
}

static unsigned
format_of(const struct server *s)
{
    struct buffer text = {0};
    unsigned format = 0;

    if (disk_get_file(s->machine->disk, DATA_DIR "/identity", &text))
        format = (unsigned)atoi((const char *)text.data + strlen("t4-identity "));
    buffer_free(&text);
    return format;
}

/* A voter leads before it swaps the lock, and only that swap raises the format. */
static bool
may_still_raise(uint64_t *since)
{
    if (*since == 0 || trouble_since(TROUBLE_ANY, *since))
        *since = sim_now();
    return world.may_have_votes &&
           sim_now() < *since + VOTER_RAISE_NS + 20 * usual_latency();
}

/* Each server restarts with the flag, and some crash while they raise the format. */
bool
raise_format(void)
{
    unsigned first = (unsigned)sim_below(world.n_servers), wanted;
    uint64_t behind_since = 0;

    if (raised == DATA_FORMAT_NEWEST)
        return false;
    wanted = world.data_format = raised + 1;
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[(first + i) % world.n_servers];

        if (!server_take(s))
            return false;
        do {
            server_end(s, SIM_PICK(int, SIGTERM, SIGKILL));
            if (sim_percent(30))
                server_lose_power(s);
            server_start(s);
            sim_sleep(sim_below(40 * usual_latency()));
        } while (sim_percent(40));
        s->is_busy = false;
        nap(0, 2000);
    }
    for (int i = 0; i < 30 && raised < wanted; i++, nap(200, 1000)) {
        struct server *s = server_any();

        if (world.clone != NULL || !clients_are_served_by(s) || world.keeper != NULL ||
            s->is_busy)
            continue;
        if (format_of(s) >= wanted && (locked == 0 || locked >= wanted))
            raised = MAX(raised, wanted);
        else if (!may_still_raise(&behind_since))
            sim_fail("wrong-format",
                     "%s serves format %u, and the lock has %u, after a raise to %u",
                     s->name, format_of(s), locked, wanted);
    }
    return raised >= wanted;
}
