/*
 * leases.c - clients with leases and locks.
 *
 * A lease never ends early.  It ends on time once one leader has worked for its whole TTL,
 * because each new leader may start its time again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"

#define TTL_MOST 5

struct lease {
    int64_t id;
    struct span key;
    uint64_t asked_at;
    uint64_t ttl_ns, valid_until;
    struct service_mark renewed;
    bool may_be_renewed; /* by a keepalive that is still on its way */
};

/* The lease of the lock's holder, or NULL. */
static const struct lease *holder;

static uint64_t
drift_of(uint64_t ns)
{
    return ns / 1000000 * world.drift_ppm;
}

static void
note_renewal(struct lease *l, const struct call *c, int64_t ttl)
{
    l->ttl_ns = (uint64_t)ttl * SECOND;
    l->valid_until = c->began + l->ttl_ns - drift_of(l->ttl_ns);
    l->renewed = service_mark();
}

static void
note_end(const struct lease *l, uint64_t when, const char *witness)
{
    if (when < l->valid_until && !may_have_rewound(l->asked_at))
        sim_fail("lease-early",
                 "%s shows that lease %" PRId64 " ended %" PRIu64 " ms early", witness,
                 l->id, (l->valid_until - when) / MILLISECOND);
}

static bool
grant(struct lease *l, int64_t ttl)
{
    Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    struct call c = {.server = client_server()};
    const Etcdserverpb__LeaseGrantResponse *a;

    q.ttl = ttl;
    a = ask(&c, "Lease/LeaseGrant", &q);
    if (a == NULL)
        return false;
    *l = (struct lease){a->id, span_of_key(LEASED "l/%" PRIx64, (uint64_t)a->id),
                        .asked_at = c.began};
    note_renewal(l, &c, a->ttl);
    return true;
}

/* False: the lease has ended. */
static bool
keep_alive(struct lease *l)
{
    Etcdserverpb__LeaseKeepAliveRequest q = ETCDSERVERPB__LEASE_KEEP_ALIVE_REQUEST__INIT;
    struct call c = {.server = client_server()};
    const Etcdserverpb__LeaseKeepAliveResponse *a;

    q.id = l->id;
    a = ask(&c, "Lease/LeaseKeepAlive", &q);
    if (a == NULL) {
        /* A leader renews the lease before it confirms that it leads. */
        l->renewed = service_mark();
        l->may_be_renewed |= !call_was_refused(&c);
    } else if (a->ttl > 0) {
        note_renewal(l, &c, a->ttl);
    } else {
        note_end(l, sim_now(), c.name);
    }
    return a == NULL || a->ttl > 0;
}

static bool
is_overdue(const struct lease *l)
{
    return service_since(l->renewed) >
           l->ttl_ns + 2 * drift_of(l->ttl_ns) + 500 * MILLISECOND + 6 * usual_latency();
}

static void
await_expiry(const struct lease *l)
{
    if (l->valid_until > sim_now())
        sim_sleep(l->valid_until - sim_now());
    for (; history_deleted_at(l->key.key) == SIM_NEVER; nap(200, 400)) {
        struct call c = {.server = client_server()};
        struct reading r = {.span = l->key};

        if (l->may_be_renewed || may_have_rewound(l->asked_at) || clients.are_stopping)
            return;
        if (!is_overdue(l) || !get(&c, &r, false))
            continue;
        if (r.n == 0)
            break;
        if (is_overdue(l) && !may_have_rewound(l->asked_at))
            sim_fail("lease-late",
                     "%s shows lease %" PRId64 " of %" PRIu64
                     " s, although its leader has "
                     "worked for %" PRIu64 " ms since it was renewed",
                     c.name, l->id, l->ttl_ns / SECOND,
                     service_since(l->renewed) / MILLISECOND);
    }
    sim_count("checked leases");
}

void
lease_step(struct server *home)
{
    struct call c = {.server = client_server()};
    struct lease l;

    (void)home;
    if (!grant(&l, (int64_t)sim_between(2, TTL_MOST)))
        return;
    if (put(&c, l.key.key, 0, l.id) == 0) {
        if (call_says(&c, "lease not found"))
            note_end(&l, sim_now(), c.name);
        return;
    }
    for (uint64_t n = SIM_PICK(uint64_t, 0, 0, 1, 4); n > 0 && !clients.are_stopping;
         n--) {
        nap(100, l.ttl_ns / MILLISECOND);
        if (!keep_alive(&l))
            break;
    }
    await_expiry(&l);
    note_end(&l, history_deleted_at(l.key.key), "a watch");
}

static void
hold_lock(const struct lease *l, const struct call *c)
{
    if (sim_now() >= l->valid_until)
        return;
    if (holder != NULL && sim_now() < holder->valid_until &&
        !may_have_rewound(holder->asked_at) && !may_have_rewound(l->asked_at))
        sim_fail("two-holders",
                 "%s gives the lock to lease %" PRId64 ", but %" PRId64 " has it",
                 c->name, l->id, holder->id);
    sim_count("checked locks");
    holder = l;
    nap(20, SIM_PICK(uint64_t, 300, 1500));
    if (holder == l)
        holder = NULL;
}

void
lock_step(struct server *home)
{
    V3lockpb__LockRequest lock = V3LOCKPB__LOCK_REQUEST__INIT;
    Etcdserverpb__LeaseRevokeRequest revoke = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 4 * SECOND};
    struct lease l;

    (void)home;
    if (!grant(&l, TTL_MOST))
        return;
    lock.name = bytes_of(LEASED "lock");
    lock.lease = revoke.id = l.id;
    if (ask(&c, "Lock/Lock", &lock) != NULL)
        hold_lock(&l, &c);
    else if (call_says(&c, "session is expired") || call_says(&c, "lease not found"))
        note_end(&l, sim_now(), c.name);
    ask(&(struct call){.server = client_server()}, "Lease/LeaseRevoke", &revoke);
}

/* This also covers the leases that a restore brought back, and those of failed requests. */
void
leases_check_end(void)
{
    uint64_t deadline = sim_now() + (2 * TTL_MOST + 1) * SECOND + 6 * usual_latency();

    for (;; nap(1000, 1000)) {
        struct call c = {.server = server_any()};
        struct reading r = {span_of_prefix(LEASED), .limit = 1};
        bool has_read = get(&c, &r, false);

        if (has_read && r.n == 0)
            return;
        if (has_read && c.began > deadline)
            sim_fail("lease-late", "%s shows %s at the end", c.name,
                     row_of(r.kvs[0]).key);
        if (c.began > deadline + MINUTE)
            sim_fail("final-read", "%s: %s", c.name, c.message);
    }
}
