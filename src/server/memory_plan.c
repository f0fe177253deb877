/*
 * memory_plan.c - see memory_plan.h.
 *
 * Each limit is a fraction of the available memory, capped where more stops helping. Buffers
 * reach their caps at 8 GiB. The fractions leave slack on purpose. A request exists twice
 * while it is decoded. A write sits in the log buffer, a memtable and an upload at once.
 * Checkpoints, libraries and kernel buffers need memory too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/memory_plan.h"

#include "base/env/allowance.h"
#include "base/env/pages.h"
#include "base/log.h"
#include "base/units.h"
#include "base/usage/guests.h"
#include "server/descriptors.h"

#define FEW (256 * MIB) /* the least that is tested */
#define LEAST (64 * MIB)
#define SMALL (1024 * MIB)
/* Below SMALL, blocks of this size return to the system as soon as they are freed. */
#define LARGE_BLOCK (256 * 1024)
#define IDLE_CONNECTION UINT64_C(24576)
#define IDLE_STREAM UINT64_C(4096)
#define LEASE UINT64_C(256) /* in the table, and its record in a checkpoint */
/* What an awake hosted database may need, outside the budgets that it draws on. */
#define GUEST_BYTES MIB
#define GUEST_MAPPINGS 30u
#define GUEST_THREADS                                                                    \
    12u /* of a cluster's leader that has just woken; most of them soon end */
#define OWN_MAPPINGS 4096u /* the server's own, and those of threads that come and go */
#define OWN_THREADS 512u

static uint64_t
part(uint64_t total, uint64_t divisor, uint64_t most)
{
    uint64_t n = total / divisor;

    return n < most ? n : most;
}

void
memory_plan(int64_t wanted, struct memory_plan *out)
{
    uint64_t there_is = wanted > 0 ? (uint64_t)wanted : allowed_memory();
    uint64_t total = there_is < LEAST ? LEAST : there_is;

    *out = (struct memory_plan){
        /*
         * A flush rewrites the page of every changed key, so larger memtables spread that
         * cost over more versions. With 10,000 hot keys, going from 16 to 32 MiB saves
         * 2.2 of 20 us per put.
         */
        .memtable = part(total, 32, 32 * MIB),
        .backlog = part(total, 4, 256 * MIB),
        .answers = part(total, 8, 1024 * MIB),
        .work = total / 4, /* no cap: it limits the size of one list or delete */
        .watches = part(total, 16, 64 * MIB),
        .hydration = part(total, 16, 64 * MIB),
        .requests = part(total, 8, 1024 * MIB),
        .segment = part(total, 256, 4 * MIB),
        .watchers = total / 16,
        .leases = total / (16 * LEASE),
        .streams = part(total, 8 * IDLE_STREAM, 1000000),
        .guests = total / 2 / GUEST_BYTES,
        .guest_memtables = total / 16,
        .connections = (uint32_t)part(total, 8 * IDLE_CONNECTION, 1000000),
    };
    if (total < SMALL)
        pages_map_blocks_from(LARGE_BLOCK);
    if (total >= FEW)
        return;
    LOG_WARN("memory is low: the system may kill the server under load", "mib",
             log_u64(there_is / MIB).text, "remedy", "give it 256 MiB or more", NULL);
}

/* --- hosted databases ----------------------------------------------------------------------- */

/* The server keeps `own` of the limit for itself, or half of a small one. */
static void
lower_room(struct usage_room *room, uint64_t limit, uint64_t own, uint64_t each,
           const char *name)
{
    uint64_t n = (limit - (own < limit / 2 ? own : limit / 2)) / each;

    if (n >= room->guests)
        return;
    room->guests = n;
    room->scarcest = name;
}

static void
plan_guests(const struct memory_plan *plan, struct usage *u)
{
    struct usage_room room = {plan->guests, "memory (--memory-limit)",
                              descriptors_shared()};

    lower_room(&room, allowed_mappings(), OWN_MAPPINGS, GUEST_MAPPINGS,
               "memory mappings (vm.max_map_count)");
    lower_room(&room, allowed_threads(), OWN_THREADS, GUEST_THREADS,
               "threads (ulimit -u, TasksMax=, kernel.pid_max)");
    usage_set_room(u, &room);
    usage_set_memtable_budget(u, plan->guest_memtables);
    usage_set_cores(u, allowed_cores());
}

void
memory_plan_share(const struct memory_plan *plan, struct usage_account *server)
{
    plan_guests(plan, usage_table(server));
    usage_set_limit(server, USAGE_WATCH_MEMORY, plan->watchers);
    /* They are calls too, and must leave room for those that would wake them. */
    usage_set_limit(server, USAGE_WAITING_CALLS, plan->streams / 2);
    usage_set_limit(server, USAGE_EVENT_MEMORY, plan->watches);
    usage_set_limit(server, USAGE_LEASES, plan->leases);
}
