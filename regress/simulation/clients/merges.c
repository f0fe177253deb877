/*
 * merges.c - changes a branch and main, and merges them again and again in both directions.
 *
 * The model is git's: a merge makes the source's state the base of the next one.  A session
 * has its own keys, and ends at the first request that fails.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>

#include "clients/clients.h"
#include "os/disk.h"

#define KEYS 5

enum side { MAIN, BRANCH };

/* Each value is a number that is used once.  0: the key does not exist. */
struct merged_key {
    unsigned base, value[2];
    bool was_written[2]; /* since the base */
};

struct session {
    struct span name, span;
    uint64_t began;
    struct merged_key keys[KEYS];
    unsigned n_values;
};

static struct spare brancher;

static bool
serve_branch(const struct session *s)
{
    return server_runs(brancher.server) ||
           spare_start(&brancher, "branch", world.store_url,
                       span_of_key("--branch=%s", s->name.key).key);
}

static struct call
call_to(enum side side)
{
    return side == BRANCH ? spare_call(&brancher)
                          : (struct call){client_server(), .patience_ns = 10 * SECOND};
}

static bool
change(struct session *s, enum side side, unsigned i)
{
    Etcdserverpb__PutRequest write = ETCDSERVERPB__PUT_REQUEST__INIT;
    Etcdserverpb__DeleteRangeRequest removal = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
    struct merged_key *k = &s->keys[i];
    unsigned number = k->value[side] != 0 && sim_percent(40) ? 0 : ++s->n_values;
    struct span key = span_of_key("%s%u", s->span.key, i),
                value = span_of_key("%u", number);
    struct call c = call_to(side);

    write.key = removal.key = bytes_of(key.key);
    write.value = bytes_of(value.key);
    k->value[side] = number;
    k->was_written[side] = true;
    return (number != 0 ? ask(&c, "KV/Put", &write)
                        : ask(&c, "KV/DeleteRange", &removal)) != NULL;
}

static bool
change_some(struct session *s, enum side side)
{
    for (unsigned i = 0; i < KEYS; i++)
        if (sim_percent(35) &&
            ((side == BRANCH && !serve_branch(s)) || !change(s, side, i)))
            return false;
    return true;
}

/* Reads one side through main's servers. */
static bool
read_side(const struct session *s, enum side side, unsigned values[KEYS])
{
    T4__V1__ReadRequest q = T4__V1__READ_REQUEST__INIT;
    struct call c = call_to(MAIN);
    const T4__V1__Report *a;

    q.branch = field_of(side == BRANCH ? s->name.key : "");
    q.key = bytes_of(s->span.key);
    q.range_end = bytes_of(s->span.end);
    a = ask(&c, "Branch/Read", &q);
    for (size_t i = 0; a != NULL && i < a->n_kvs; i++) {
        struct row r = row_of(a->kvs[i]);

        sscanf(r.value, "%u",
               &values[(unsigned)(r.key[strlen(s->span.key)] - '0') % KEYS]);
    }
    return a != NULL && !a->more;
}

/* Without the base's history, a key that was written counts as changed (t4-branch.md). */
static bool
is_allowed(const struct merged_key *k, enum side into, bool takes_theirs, unsigned result)
{
    unsigned ours = k->value[into], theirs = k->value[!into];

    for (int by_writes = 0; by_writes < 2; by_writes++) {
        bool we_changed = by_writes ? k->was_written[into] : ours != k->base;
        bool they_changed = by_writes ? k->was_written[!into] : theirs != k->base;

        if (result == (they_changed && (!we_changed || takes_theirs) ? theirs : ours))
            return true;
    }
    return false;
}

static bool
merge(struct session *s, enum side into)
{
    T4__V1__MergeRequest q = T4__V1__MERGE_REQUEST__INIT;
    struct call c = call_to(MAIN);
    bool takes_theirs = sim_percent(50);
    unsigned results[KEYS] = {0};
    const T4__V1__Report *report;

    /* Main's servers change only a branch that is idle. */
    if (into == BRANCH)
        server_end(brancher.server, SIGTERM);
    q.branch = field_of(into == MAIN ? s->name.key : "main");
    q.into = field_of(into == MAIN ? "main" : s->name.key);
    q.key = bytes_of(s->span.key);
    q.range_end = bytes_of(s->span.end);
    q.strategy = takes_theirs ? T4__V1__MERGE_REQUEST__STRATEGY__THEIRS
                              : T4__V1__MERGE_REQUEST__STRATEGY__OURS;
    c.patience_ns = 30 * SECOND;
    report = ask(&c, "Branch/Merge", &q);
    /* THEIRS does not decide a deletion that has left the history. */
    if (report == NULL ||
        (takes_theirs && report->unresolved > 0 && report->n_warnings > 0) ||
        !read_side(s, into, results) || may_have_rewound(s->began))
        return false;
    for (unsigned i = 0; i < KEYS; i++) {
        struct merged_key *k = &s->keys[i];
        bool is_right = is_allowed(k, into, takes_theirs, results[i]);

        /* Main's servers know this branch only from the bucket. */
        if (!is_right && world.set_back_at >= s->began)
            return false;
        if (!is_right)
            sim_fail(
                "bad-merge",
                "%s into %s left %s%u at %u; the base was %u, ours %u, theirs %u, and "
                "conflicts take %s (0 is a missing key)",
                c.name, q.into, s->span.key, i, results[i], k->base, k->value[into],
                k->value[!into], takes_theirs ? "theirs" : "ours");
        k->base = k->value[!into];
        k->value[into] = results[i];
        k->was_written[!into] = false;
        k->was_written[into] |= results[i] != k->base;
    }
    sim_count("checked merges");
    return true;
}

static bool
fork_session(struct session *s)
{
    T4__V1__ForkRequest q = T4__V1__FORK_REQUEST__INIT;
    struct call c = call_to(MAIN);

    q.branch = s->name.key;
    if (!change_some(s, MAIN) || ask(&c, "Branch/Fork", &q) == NULL)
        return false;
    for (struct merged_key *k = s->keys; k < s->keys + KEYS; k++)
        *k = (struct merged_key){k->value[MAIN],
                                 .value = {k->value[MAIN], k->value[MAIN]}};
    return true;
}

bool
merge_both_ways(void)
{
    static unsigned n_sessions;
    T4__V1__UnforkRequest unfork = T4__V1__UNFORK_REQUEST__INIT;
    struct session s = {.began = sim_now()};
    struct machine *m;
    unsigned n_merges = 0;

    if (!world.has_bucket)
        return false;
    m = spare_machine(&brancher, "brancher");
    if (!server_take(brancher.server))
        return false;
    s.name = span_of_key("m%u", ++n_sessions);
    s.span = span_of_prefix("/m/%u/", n_sessions);
    if (fork_session(&s)) {
        while (n_merges < 4 && change_some(&s, BRANCH) && change_some(&s, MAIN) &&
               merge(&s, sim_percent(65) ? MAIN : BRANCH)) {
            n_merges++;
            nap(0, SIM_PICK(uint64_t, 0, 3000));
        }
        server_end(brancher.server, SIGTERM);
        disk_remove(m->disk, "/data/branch");
        unfork.branch = s.name.key;
        ask(&(struct call){.server = client_server()}, "Branch/Unfork", &unfork);
    }
    brancher.server->is_busy = false;
    return n_merges > 0;
}
