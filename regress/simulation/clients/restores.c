/*
 * restores.c - reads in the past, restores in place, and undoes changes.
 *
 * A client may give up early, and then write.  Its restore must not undo that write.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"
#include "os/sockets.h"

#define SETTLING_NS (2 * MINUTE)

void
check_page(const struct call *c, struct span span, int64_t revision,
           const T4__V1__Report *a)
{
    /* A server that is short of memory ends the page early. */
    if (a->more && a->n_kvs > 0)
        strcpy(span.end, span_of_key("%s\1", row_of(a->kvs[a->n_kvs - 1]).key).key);
    history_read(c, &(struct reading){span, revision, .count = (int64_t)a->n_kvs,
                                      .kvs = a->kvs, .n = a->n_kvs});
}

bool
read_past(void)
{
    T4__V1__ReadRequest q = T4__V1__READ_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 10 * SECOND};
    struct span span = span_of_prefix("%s", SIM_PICK(const char *, "/r/", "/s/", "/t"));
    const T4__V1__Report *a;

    q.revision = history_past();
    q.key = bytes_of(span.key);
    q.range_end = bytes_of(span.end);
    if (q.revision == 0 || (a = ask(&c, "Branch/Read", &q)) == NULL)
        return false;
    if (revision_was_kept(q.revision))
        check_page(&c, span, q.revision, a);
    return true;
}

static struct call
impatient_call(void)
{
    struct call c = {.server = client_server(), .patience_ns = 40 * SECOND};

    if (sim_percent(50))
        c.patience_ns = sim_between(1, SIM_PICK(uint64_t, 2, 8, 40) * usual_latency());
    c.hides_deadline = sim_percent(30);
    return c;
}

/* Waits until the news that a client has gone has reached the leader, also from a follower. */
static void
let_cancellation_arrive(void)
{
    sim_sleep(4 * link_between(world.operator, world.servers[0]->machine)->delay_ns +
              15 * MILLISECOND);
}

/* A server that was frozen or cut off may pass a request on before its cancellation. */
static bool
may_be_delayed(const struct call *c)
{
    return trouble_during(TROUBLE_SILENCE, c->began, sim_now()) > 0;
}

/* Writes until the restore has certainly happened or failed. */
static void
settle(struct restore *r, const struct call *c)
{
    let_cancellation_arrive();
    for (; sim_now() < c->began + SETTLING_NS; nap(100, 1000)) {
        struct call write = {.server = client_server()};
        int64_t revision = put(&write, "/after-restore", 0, 0);

        if (revision == 0 ||
            (may_be_delayed(c) && c->code != CODE_OK && !r->was_refused &&
             trouble_during(TROUBLE_SILENCE, write.began - 2 * SECOND, sim_now()) > 0))
            continue;
        if (r->landed > revision && !may_be_delayed(c))
            sim_fail("late-restore", "%s has undone %s", c->name, write.name);
        if (!may_be_delayed(c))
            r->not_after = revision;
        /* A later restore must not be mistaken for this one. */
        if (history_await(history_floor(), SETTLING_NS))
            restore_close(r);
        return;
    }
}

static bool
restore_to(int64_t target)
{
    T4__V1__RestoreRequest q = T4__V1__RESTORE_REQUEST__INIT;
    struct call c = impatient_call();
    struct restore *r;
    int64_t revision;

    q.revision = target;
    if ((r = restore_open(q.revision)) == NULL)
        return false;
    sim_note("a restore to revision %" PRId64 " begins", q.revision);
    trouble_begin(TROUBLE_ANY);
    if (sim_percent(25)) {
        revision = restore_in_background(&c, q.revision);
    } else {
        const T4__V1__Report *a = ask(&c, "Branch/Restore", &q);

        revision = a != NULL ? a->revision : 0;
    }
    sim_note("%s: %s", c.name, revision != 0 ? "done" : c.message);
    if (revision != 0)
        history_saw(&c, revision);
    r->was_refused = call_was_refused(&c);
    if (r->was_refused && r->landed != 0)
        sim_fail("refused-but-applied", "%s got \"%s\"", c.name, c.message);
    settle(r, &c);
    trouble_end(TROUBLE_ANY);
    if (revision != 0)
        restore_was_reported(revision);
    if (revision != 0 && r->landed != revision && history_has(revision))
        sim_fail("lost-restore", "%s reported revision %" PRId64, c.name, revision);
    return revision != 0;
}

bool
restore_all(void)
{
    int64_t target = history_past();
    bool is_restored;

    if (target == 0 || restore_is_open())
        return false;
    if (!world.is_fleet)
        return restore_to(target);
    nap(0, 10000); /* the administrator changes some records */
    if (!catalog_begin_restore())
        return false;
    is_restored = restore_to(target);
    if (restore_is_open()) /* it may still land */
        tenants_doubt();
    catalog_end_restore();
    return is_restored;
}

/* --- some keys ----------------------------------------------------------------------- */

/* The write of a client that has given up must stay. */
static void
check_nothing_lands(const struct call *c, struct span key)
{
    struct reading r = {.span = key};
    int64_t revision;

    let_cancellation_arrive();
    revision = put(&(struct call){.server = client_server()}, key.key, 0, 0);
    sim_sleep(SECOND + 10 * usual_latency());
    if (revision != 0 && get(&(struct call){.server = client_server()}, &r, false) &&
        (r.n == 0 || r.kvs[0]->mod_revision != revision) && !may_be_delayed(c) &&
        !may_have_rewound(c->began))
        sim_fail("late-restore",
                 "%s has undone revision %" PRId64 ", which came after it", c->name,
                 revision);
}

/* Changes a key, and takes that back. */
static bool
take_back(struct span key, struct span span)
{
    T4__V1__RestoreRequest restore = T4__V1__RESTORE_REQUEST__INIT;
    T4__V1__UndoRequest undo = T4__V1__UNDO_REQUEST__INIT;
    struct call write = {.server = client_server()}, c = impatient_call();
    const T4__V1__Report *a;
    const char *wrong;
    int64_t revision;

    if (sim_percent(70) && put(&(struct call){.server = c.server}, key.key, 0, 0) == 0)
        return false;
    if ((undo.revision = put(&write, key.key, 0, 0)) == 0)
        return false;
    restore.revision = undo.revision - 1;
    restore.key = bytes_of(span.key);
    restore.range_end = bytes_of(span.end);
    a = sim_percent(50) ? ask(&c, "Branch/Undo", &undo)
                        : ask(&c, "Branch/Restore", &restore);
    if (a == NULL) {
        check_nothing_lands(&c, key);
        return false;
    }
    if ((revision = a->revision) != 0)
        history_saw(&c, revision);
    if (!history_await(revision, PATIENCE) || may_have_rewound(write.began))
        return true;
    if (revision == 0)
        sim_fail("bad-restore", "%s wrote nothing", c.name);
    if (history_has(revision) && history_has(restore.revision) &&
        (wrong = history_difference(&span, restore.revision, revision, true)) != NULL)
        sim_fail("bad-restore", "after %s, %s is not as in revision %" PRId64, c.name,
                 wrong, restore.revision);
    return true;
}

bool
restore_keys(void)
{
    static unsigned n_rounds; /* each has its own keys, out of reach of late requests */
    unsigned round = ++n_rounds;

    return take_back(span_of_key(RESTORABLE "%u/key", round),
                     span_of_prefix(RESTORABLE "%u/", round));
}
