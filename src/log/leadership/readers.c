/*
 * readers.c - see readers.h.
 *
 * No request is repeated here.  A reader keeps its own open, so the next look finds it again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/readers.h"

#include "log/leadership/leadership_int.h"
#include "log/objectlog/uploads.h"

/* Readers come in bursts, such as a dry run and its merge, or the two sides of a diff. */
#define BURST_NS (30 * SECOND)
#define BURST_LOOK_NS (SECOND / 2)

uint64_t
leadership_take_reader(struct leadership *l)
{
    return atomic_exchange(&l->readers.wanted, 0);
}

void
leadership_answer_reader(struct leadership *l, uint64_t number)
{
    atomic_store(&l->readers.proven, number);
    leadership_wake(l);
}

void
readers_begin(struct leadership *l)
{
    l->readers.answered_ns = env_now_ns(l->options.env);
    l->readers.look_ns = l->readers.answered_ns + UPLOADS_IDLE_LOOK_NS;
}

void
readers_after_check(struct leadership *l, bool is_intact)
{
    l->readers.look_ns =
        is_intact ? 0 : env_now_ns(l->options.env) + UPLOADS_IDLE_LOOK_NS;
}

uint64_t
readers_at(const struct leadership *l)
{
    if ((l->options.rule != RULE_LOCAL && !l->is_clustered) || l->check.findings != 0 ||
        (l->options.built_in && l->found != OBJECTLOG_COMPLETE))
        return UINT64_MAX;
    return atomic_load(&l->readers.proven) != 0 ? 0 : l->readers.look_ns;
}

/* Whoever can read a built-in store can write to it, so an idle one needs no write. */
static bool
must_ask_itself(const struct leadership *l, uint64_t now)
{
    return !l->options.built_in && now - l->readers.answered_ns >= UPLOADS_UNASKED_NS;
}

void
readers_tend(struct leadership *l)
{
    struct readers *k = &l->readers;
    struct object_store *store = l->options.store;
    uint64_t now = env_now_ns(l->options.env), proven = atomic_exchange(&k->proven, 0);
    struct error ignored = {0};
    struct uploads_record r;
    t4_status status = uploads_read(store, l->check.timeout_ns, &r, &ignored);

    k->look_ns = now + UPLOADS_IDLE_LOOK_NS;
    if (status != T4_OK)
        return;
    if (proven > r.answered && proven <= r.asked) {
        r.answered = proven;
        r.index = l->uploaded;
        k->answered_ns = now;
        status = uploads_write(store, l->check.timeout_ns, &r, &ignored);
    } else if (r.found == UPLOADS_UNREADABLE) {
        /* A reader with another user or seal key may wait behind it, for a number below this. */
        r.asked = env_wall_ms(l->options.env);
        status = uploads_write(store, l->check.timeout_ns, &r, &ignored);
    } else if (r.asked == r.answered && must_ask_itself(l, now)) {
        k->own = ++r.asked;
        k->answered_ns = now;
        status = uploads_write(store, l->check.timeout_ns, &r, &ignored);
    }
    /* Some stores take only one write a second to an object. */
    if (status == T4_E_PRECONDITION || status == T4_E_BUSY)
        k->look_ns = now + SECOND;
    if (status != T4_OK)
        return;
    if (r.asked > r.answered && r.asked != k->seen && r.asked != k->own)
        k->burst_until_ns = now + BURST_NS;
    k->seen = r.asked;
    if (now < k->burst_until_ns)
        k->look_ns = env_now_ns(l->options.env) + BURST_LOOK_NS;
    if (r.asked > r.answered && l->options.changed != NULL) {
        atomic_store(&k->wanted, r.asked);
        l->options.changed(l->options.arg);
    }
}
