/*
 * charge.c - charges and releases, and the rule that decides who is refused.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/shortage.h"
#include "base/units.h"
#include "base/usage/usage_int.h"

#define RELAXED memory_order_relaxed
#define MODEST_BYTES 65536u /* of one pool, whatever the account holds of the others */

const struct usage_pool_info usage_pools[USAGE_POOL_COUNT] = {
#define USAGE_HELD(id, name, unit, what) {name, USAGE_UNIT_##unit, false},
#define USAGE_SPENT(id, name, unit, what) {name, USAGE_UNIT_##unit, true},
#include "base/usage/pools.tbl"
#undef USAGE_HELD
#undef USAGE_SPENT
};

/* --- refusals ----------------------------------------------------------------------- */

static const struct usage_refusal refusals[USAGE_POOL_COUNT][2] = {
#define USAGE_HELD(id, name, unit, what)                                                 \
    {{USAGE_##id, false,                                                                 \
      "t4: the server's limit on " what " is reached, and you have used your share "     \
      "(limit: " name "); use less, or try again later"},                                \
     {USAGE_##id, true,                                                                  \
      "t4: your quota of " what " is used up (quota: " name                              \
      "); use less, or ask an administrator to raise it"}},
#define USAGE_SPENT USAGE_HELD
#include "base/usage/pools.tbl"
#undef USAGE_HELD
#undef USAGE_SPENT
};

const struct usage_refusal usage_no_memory = {
    USAGE_WORK_MEMORY, false,
    "t4: the server is out of memory (limit: work_memory); ask for less, or try again "
    "later"};

const struct usage_refusal *
usage_refusal_of(enum usage_pool pool, bool is_quota)
{
    return &refusals[pool][is_quota];
}

void
usage_count_refusal(struct usage_account *a, enum usage_pool pool)
{
    for (; a != NULL; a = a->parent)
        atomic_fetch_add_explicit(&a->counter[pool].refusals, 1, RELAXED);
}

static bool
is_warning_due(struct usage_account *a)
{
    uint64_t now = a->table->now_ns(), next = a->next_warn_ns;

    return now >= next &&
           atomic_compare_exchange_strong(&a->next_warn_ns, &next, now + 10 * SECOND);
}

const struct usage_refusal *
usage_note_refusal(struct usage_account *a, const struct usage_refusal *r)
{
    struct log_sink of_guest = {0};
    const struct log_sink *sink = log_get_sink();

    usage_count_refusal(a, r->pool);
    if (a == NULL || !is_warning_due(a) || !usage_may_log(a))
        return r;
    if (a->is_guest) { /* a transport's thread works for all databases */
        of_guest.database = a->guest != NULL ? a->name : a->parent->name;
        log_set_sink(&of_guest);
    }
    LOG_WARN(r->is_quota ? "a client has reached its quota"
                         : "a client has used its share of a limit",
             usage_kind_name(a->kind), a->name, "limit", usage_pools[r->pool].name, NULL);
    log_set_sink(sink);
    return r;
}

const struct usage_refusal *
usage_refuse(struct usage_account *a, enum usage_pool pool, bool is_quota)
{
    return usage_note_refusal(a, &refusals[pool][is_quota]);
}

/* --- what is held ------------------------------------------------------------------- */

/*
 * The rule.  `mine` and `total` include the new charge.  The threshold starts at half of the
 * capacity and falls with the cube of what is left of the reserve, so each further greedy
 * account gets less than the one before, and even hundreds leave room for a modest one.
 */
bool
usage_is_within_share(uint64_t capacity, uint64_t total, uint64_t mine,
                      bool is_privileged)
{
    uint64_t reserve = capacity / 4 + 1;
    double left;

    if (total <= capacity || (is_privileged && mine <= reserve))
        return true;
    if (total - capacity > reserve)
        return false;
    left = 1 - (double)(total - capacity) / (double)reserve;
    return mine == 1 || (double)mine <= (double)capacity / 2 * left * left * left;
}

/* What one account was forced to hold beyond the capacity must not use up the reserve. */
static uint64_t
without_excess(const struct usage_counter *c, uint64_t total, uint64_t mine)
{
    uint64_t excess = c->excess_below;

    return mine <= c->limit && excess < total ? total - excess : total;
}

/* Repeats until no other thread has changed the amount meanwhile. */
static void
update_excess(struct usage_counter *c)
{
    struct usage_counter *above = c->above;
    uint64_t amount;

    do {
        uint64_t capacity = above->limit, excess;

        amount = c->amount;
        excess = amount > capacity ? amount - capacity : 0;
        above->excess_below += excess - atomic_exchange(&c->excess, excess);
    } while (amount != c->amount);
}

/*
 * Finishes a change of `own` that has got as far as `at`.  n may be negative, modulo 2^64.  Not
 * inlined, so that the usual charge saves no registers.
 */
static __attribute__((noinline)) void
add_with_excess(struct usage_counter *own, struct usage_counter *at, uint64_t n)
{
    while ((at = at->above) != NULL)
        at->amount += n;
    for (; own->above != NULL; own = own->above)
        update_excess(own);
}

/*
 * Returns true if this counter and all above it are within their limits.  An account can only
 * exceed the capacity if the total does, so there is usually no excess to update.
 */
static inline bool
add(struct usage_counter *own, uint64_t n)
{
    for (struct usage_counter *c = own; c != NULL; c = c->above)
        if ((c->amount += n) > c->limit || c->excess_below != 0) {
            add_with_excess(own, c, n);
            return false;
        }
    return true;
}

/*
 * An event is charged to every stream that waits for it, but exists once.  The hub keeps all
 * events within about twice their pool.
 */
static uint64_t
memory_of(const struct usage_account *a, uint64_t event_capacity)
{
    uint64_t events = a->counter[USAGE_EVENT_MEMORY].amount;
    uint64_t bytes = events / 2 < event_capacity ? events : 2 * event_capacity;

    for (int pool = 0; pool < USAGE_POOL_COUNT; pool++)
        if (usage_pools[pool].unit == USAGE_UNIT_BYTES && !usage_pools[pool].is_spent &&
            pool != USAGE_EVENT_MEMORY)
            bytes += atomic_load_explicit(&a->counter[pool].amount, RELAXED);
    return bytes;
}

/*
 * The pools of memory and their reserves add up to more than the server has.  So together they
 * are one more pool, of twice the capacity of work_memory.  Much of it is charged only once it
 * exists, which can use up the reserve, so an account with little memory is never refused.
 */
static bool
holds_too_much_memory(const struct usage_account *a, uint64_t pending)
{
    uint64_t work = usage_capacity(a, USAGE_WORK_MEMORY);
    uint64_t events = usage_capacity(a, USAGE_EVENT_MEMORY),
             mine = memory_of(a, events) + pending;

    return work != USAGE_UNLIMITED && mine > work / 16 &&
           !usage_is_within_share(2 * work, memory_of(a->parent, events) + pending, mine,
                                  false);
}

/* `pending` is a charge that has not been added yet. */
static __attribute__((noinline)) const struct usage_refusal *
judge(const struct usage_account *a, enum usage_pool pool, uint64_t pending)
{
    bool is_privileged = atomic_load_explicit(&a->is_privileged, RELAXED);
    uint64_t mine = atomic_load_explicit(&a->counter[pool].amount, RELAXED) + pending;

    if (mine > atomic_load_explicit(&a->counter[pool].limit, RELAXED) && !is_privileged)
        return &refusals[pool][true];
    if (mine > MODEST_BYTES && pool == USAGE_WORK_MEMORY && shortage_of(RESOURCE_MEMORY))
        return &usage_no_memory;
    if (mine > MODEST_BYTES && usage_pools[pool].unit == USAGE_UNIT_BYTES &&
        ((!is_privileged && holds_too_much_memory(a, pending)) ||
         (a->is_guest && holds_too_much_memory(usage_tenant(a), pending))))
        return &refusals[pool][false];
    for (a = a->parent; a != NULL; a = a->parent) {
        const struct usage_counter *c = &a->counter[pool];
        uint64_t total = atomic_load_explicit(&c->amount, RELAXED) + pending;
        uint64_t capacity = atomic_load_explicit(&c->limit, RELAXED);

        if (total > capacity && a->guest != NULL && pool == USAGE_WATCHERS)
            return &usage_no_watcher;
        if (total > capacity &&
            !usage_is_within_share(capacity, without_excess(c, total, mine), mine,
                                   is_privileged))
            return &refusals[pool][false];
        mine = total;
        is_privileged = false; /* between databases, all are equal */
    }
    return NULL;
}

/* It adds first and asks then, so that two threads cannot both take the last room. */
const struct usage_refusal *
usage_charge(struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    const struct usage_refusal *refusal;

    if (a == NULL || n == 0 ||
        (add(&a->counter[pool], n) && a->counter[pool].amount <= MODEST_BYTES))
        return NULL;
    refusal = judge(a, pool, 0);
    if (refusal == NULL)
        return NULL;
    usage_release(a, pool, n);
    return usage_note_refusal(a, refusal);
}

const struct usage_refusal *
usage_check(struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    const struct usage_refusal *refusal = a != NULL ? judge(a, pool, n) : NULL;

    return refusal != NULL ? usage_note_refusal(a, refusal) : NULL;
}

bool
usage_has_room(const struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    return a == NULL || judge(a, pool, n) == NULL;
}

void
usage_force(struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    if (a != NULL)
        add(&a->counter[pool], n);
}

void
usage_release(struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    ASSERT(a == NULL || (!usage_pools[pool].is_spent && a->counter[pool].amount >= n));
    if (a == NULL)
        return;
    for (struct usage_counter *own = &a->counter[pool], *c = own; c != NULL;
         c = c->above) {
        c->amount -= n;
        if (c->excess_below != 0) {
            add_with_excess(own, c, -n);
            return;
        }
    }
}

void
usage_hold(struct usage_holding *h, struct usage_account *a, enum usage_pool pool,
           uint64_t amount)
{
    if (h->account != a && h->amount > 0) {
        usage_release(h->account, pool, h->amount);
        h->amount = 0;
    }
    if (amount > h->amount)
        usage_force(a, pool, amount - h->amount);
    else if (amount < h->amount)
        usage_release(a, pool, h->amount - amount);
    *h = (struct usage_holding){a, amount};
}

uint64_t
usage_held(const struct usage_account *a, enum usage_pool pool)
{
    return a != NULL ? atomic_load_explicit(&a->counter[pool].amount, RELAXED) : 0;
}

uint64_t
usage_capacity(const struct usage_account *a, enum usage_pool pool)
{
    return a != NULL && a->parent != NULL ? a->parent->counter[pool].limit
                                          : USAGE_UNLIMITED;
}

/* --- what is spent ------------------------------------------------------------------ */

/* Each period forgets one part in PERIODS of what is recent. */
#define PERIODS 16u
#define PERIOD_NS (USAGE_RECENT_SECONDS * SECOND / PERIODS)

static uint64_t
recent_of(const struct usage_counter *c)
{
    uint64_t forgotten = c->forgotten; /* first, because it never exceeds the amount */

    return c->amount - forgotten;
}

static __attribute__((cold)) void
forget(struct usage_account *a, uint64_t period)
{
    uint64_t last = a->period;
    double kept = 1;

    if (period <= last || !atomic_compare_exchange_strong(&a->period, &last, period))
        return;
    if (period - last > 32 * PERIODS)
        kept = 0;
    for (; last < period && kept > 0; last++)
        kept *= 1 - 1.0 / PERIODS;
    for (int pool = 0; pool < USAGE_POOL_COUNT; pool++) {
        struct usage_counter *c = &a->counter[pool];
        uint64_t forgotten = c->forgotten, amount = c->amount;

        if (usage_pools[pool].is_spent)
            c->forgotten = amount - (uint64_t)((double)(amount - forgotten) * kept);
    }
}

static void
spend_at(struct usage_account *a, enum usage_pool pool, uint64_t n, uint64_t now)
{
    uint64_t period = now / PERIOD_NS;

    ASSERT(usage_pools[pool].is_spent);
    for (; a != NULL; a = a->parent) {
        if (atomic_load_explicit(&a->period, RELAXED) != period)
            forget(a, period);
        atomic_fetch_add_explicit(&a->counter[pool].amount, n, RELAXED);
    }
}

void
usage_spend(struct usage_account *a, enum usage_pool pool, uint64_t n)
{
    if (a != NULL)
        spend_at(a, pool, n, a->table->now_ns());
}

/* The generic cell rate algorithm: a token bucket in one word. */
static bool
is_within_rate(struct usage_counter *c, uint64_t per_second, uint64_t burst_ns,
               uint64_t n, uint64_t now)
{
    uint64_t paid = c->paid_ns, cost;

    if (per_second == 0)
        return false;
    cost = (uint64_t)((double)n * SECOND / (double)per_second);
    do {
        if (paid > now && paid - now + cost > burst_ns)
            return false;
    } while (!atomic_compare_exchange_weak(&c->paid_ns, &paid,
                                           (paid > now ? paid : now) + cost));
    return true;
}

bool
usage_is_within_rate(struct usage_account *a, enum usage_pool pool, uint64_t now_ns)
{
    uint64_t limit = a->counter[pool].limit;

    return limit == USAGE_UNLIMITED ||
           is_within_rate(&a->counter[pool], limit, SECOND, 1, now_ns);
}

const struct usage_refusal *
usage_try_spend(struct usage_account *a, enum usage_pool pool, uint64_t n, uint64_t now)
{
    uint64_t limit;

    if (a == NULL)
        return NULL;
    limit = atomic_load_explicit(&a->counter[pool].limit, RELAXED);
    if (limit != USAGE_UNLIMITED && !a->is_privileged &&
        !is_within_rate(&a->counter[pool], limit, SECOND, n, now))
        return usage_refuse(a, pool, true);
    spend_at(a, pool, n, now);
    return NULL;
}

/* Many addresses together may log as much as ten, and so may all clients of a tenant. */
bool
usage_may_log(struct usage_account *a)
{
    struct usage_account *group;
    uint64_t now;

    if (a == NULL)
        return true;
    now = a->table->now_ns();
    group = a->is_guest ? usage_tenant(a) : a->kind == USAGE_ADDRESS ? a->parent : a;
    if (!is_within_rate(&a->counter[USAGE_LOG_LINES], 1, 100 * SECOND, 1, now) ||
        (group != a &&
         !is_within_rate(&group->counter[USAGE_LOG_LINES], 10, 100 * SECOND, 1, now))) {
        usage_count_refusal(a, USAGE_LOG_LINES);
        return false;
    }
    spend_at(a, USAGE_LOG_LINES, 1, now);
    return true;
}

uint64_t
usage_recent(struct usage_account *a, enum usage_pool pool)
{
    if (a == NULL)
        return 0;
    forget(a, a->table->now_ns() / PERIOD_NS);
    return recent_of(&a->counter[pool]);
}

void
usage_figures(struct usage_account *a, enum usage_pool pool, struct usage_figures *out)
{
    const struct usage_counter *c = &a->counter[pool];

    *out = (struct usage_figures){
        .amount = c->amount, .limit = c->limit, .refusals = c->refusals};
    if (usage_pools[pool].is_spent)
        out->per_second = usage_recent(a, pool) / USAGE_RECENT_SECONDS;
}
