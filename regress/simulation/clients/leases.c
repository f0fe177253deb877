/*
 * leases.c - clients with leases, locks and elections.
 *
 * A lease never ends early.  It ends on time once one leader has worked for its whole TTL,
 * because each new leader may start its time again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"

#define TTL_MOST 5
#define ELECTION LEASED "e"

struct lease {
    int64_t id;
    struct span key;
    uint64_t asked_at;
    uint64_t ttl_ns, valid_until;
    struct service_mark renewed;
    bool may_be_renewed; /* by a keepalive that is still on its way */
};

/* The leases of the lock's holder and of the election's leader, or NULL. */
static const struct lease *holder, *elected;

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

/* --- locks and elections ------------------------------------------------------------- */

static bool
is_valid(const struct lease *l)
{
    return sim_now() < l->valid_until && !may_have_rewound(l->asked_at);
}

/* Sends a Lock or a Campaign.  If that succeeds, *owner is this lease until give_up(). */
static void *
acquire(const struct lease **owner, const struct lease *l, const char *method,
        const void *request)
{
    struct call c = {.server = client_server(), .patience_ns = 4 * SECOND};
    void *response = ask(&c, method, request);

    if (call_says(&c, "session is expired") || call_says(&c, "lease not found"))
        note_end(l, sim_now(), c.name);
    if (response == NULL || sim_now() >= l->valid_until)
        return NULL;
    if (*owner != NULL && is_valid(*owner) && is_valid(l))
        sim_fail("two-holders",
                 "%s succeeds for lease %" PRId64 ", but %" PRId64 " has not given up",
                 c.name, l->id, (*owner)->id);
    *owner = l;
    return response;
}

static void
give_up(const struct lease **owner, const struct lease *l)
{
    if (*owner == l)
        *owner = NULL;
}

static void
revoke_lease(const struct lease *l)
{
    Etcdserverpb__LeaseRevokeRequest q = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;

    q.id = l->id;
    ask(&(struct call){.server = client_server()}, "Lease/LeaseRevoke", &q);
}

void
lock_step(struct server *home)
{
    V3lockpb__LockRequest q = V3LOCKPB__LOCK_REQUEST__INIT;
    struct lease l;

    (void)home;
    if (!grant(&l, TTL_MOST))
        return;
    q.name = bytes_of(LEASED "lock");
    q.lease = l.id;
    if (acquire(&holder, &l, "Lock/Lock", &q) != NULL) {
        sim_count("checked locks");
        nap(20, SIM_PICK(uint64_t, 300, 1500));
        give_up(&holder, &l);
    }
    revoke_lease(&l);
}

/* A candidate that has won. */
struct office {
    struct lease lease; /* its key is the leader's */
    V3electionpb__LeaderKey key;
    bool has_resigned;
};

/* Judges a response that says whether this client leads. */
static void
check_office(const struct office *o, const struct call *c, bool leads)
{
    if (o->has_resigned ? leads && !may_have_rewound(o->lease.asked_at)
                        : !leads && is_valid(&o->lease))
        sim_fail("wrong-leader", "%s says that %s %s", c->name, o->lease.key.key,
                 leads ? "leads, although it has resigned" : "does not lead");
    sim_count("checked elections");
}

static void
proclaim(struct office *o)
{
    V3electionpb__ProclaimRequest q = V3ELECTIONPB__PROCLAIM_REQUEST__INIT;
    struct value v = value_new(o->lease.key.key, 0);
    struct call c = {.server = client_server()};
    const V3electionpb__ProclaimResponse *a;
    bool is_deposed;

    q.leader = &o->key;
    q.value = v.bytes;
    a = ask(&c, "Election/Proclaim", &q);
    is_deposed = call_says(&c, "election: not leader");
    if (a != NULL)
        history_saw_newest(&c, a->header, true);
    if (a != NULL || is_deposed)
        check_office(o, &c, !is_deposed);
    value_settle(&c, &v,
                 a != NULL                            ? a->header->revision
                 : is_deposed || call_was_refused(&c) ? -1
                                                      : 0);
}

static void
ask_who_leads(const struct office *o)
{
    V3electionpb__LeaderRequest q = V3ELECTIONPB__LEADER_REQUEST__INIT;
    struct call c = {.server = client_server()};
    const V3electionpb__LeaderResponse *a;

    q.name = o->key.name;
    a = ask(&c, "Election/Leader", &q);
    if (a != NULL) {
        struct row r = row_of(a->kv);

        history_saw_newest(&c, a->header, false);
        history_read(&c, &(struct reading){span_of_key("%s", r.key), a->header->revision,
                                           .count = 1, .kvs = &a->kv, .n = 1});
        check_office(o, &c, strcmp(r.key, o->lease.key.key) == 0);
    } else if (call_says(&c, "election: no leader")) {
        check_office(o, &c, false);
    }
}

static void
hold_office(struct office *o)
{
    V3electionpb__ResignRequest q = V3ELECTIONPB__RESIGN_REQUEST__INIT;

    for (uint64_t n = sim_below(3); n > 0; n--) {
        proclaim(o);
        nap(0, SIM_PICK(uint64_t, 20, 700));
        ask_who_leads(o);
    }
    give_up(&elected, &o->lease);
    q.leader = &o->key;
    o->has_resigned =
        ask(&(struct call){.server = client_server()}, "Election/Resign", &q) != NULL;
    if (o->has_resigned) {
        proclaim(o);
        ask_who_leads(o);
    }
}

void
election_step(struct server *home)
{
    V3electionpb__CampaignRequest q = V3ELECTIONPB__CAMPAIGN_REQUEST__INIT;
    struct office o = {.key = V3ELECTIONPB__LEADER_KEY__INIT};
    const V3electionpb__CampaignResponse *a;

    (void)home;
    if (!grant(&o.lease, TTL_MOST))
        return;
    o.lease.key = span_of_key(ELECTION "/%" PRIx64, (uint64_t)o.lease.id);
    o.key.key = bytes_of(o.lease.key.key);
    q.name = o.key.name = bytes_of(ELECTION);
    q.lease = o.key.lease = o.lease.id;
    a = acquire(&elected, &o.lease, "Election/Campaign", &q);
    if (a != NULL) {
        o.key.rev = a->leader->rev;
        hold_office(&o);
    }
    revoke_lease(&o.lease);
}

/* --- the end ------------------------------------------------------------------------- */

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
