/*
 * guests.c - see guests.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/guests.h"

#include "base/env/peer.h"
#include "base/usage/usage_int.h"

/*
 * Half leaves room for the database's own reserves within the server's capacity, so its root
 * and its modest users are still served while another of its users is greedy.
 */
void
usage_set_capacity(struct usage_account *a, enum usage_pool pool, uint64_t most)
{
    uint64_t above = usage_capacity(a, pool);
    bool is_budget =
        pool == USAGE_BACKLOG || pool == USAGE_WATCH_MEMORY || pool == USAGE_EVENT_MEMORY;
    uint64_t part = above / (is_budget && !usage_is_guest(a->parent) ? 4 : 2);

    if (above != USAGE_UNLIMITED && part < most)
        most = part > 0 ? part : 1;
    usage_set_limit(a, pool, most);
}

struct usage *
usage_table(const struct usage_account *a)
{
    return a->table;
}

bool
usage_is_replaced(const struct usage_account *a)
{
    return a->guest != NULL && a->guest->is_replaced;
}

/* False: it belongs to another database, and will not be found again. */
static bool
claim(struct usage_account *a, uint64_t id)
{
    mutex_lock(&a->table->lock);
    if (a->guest->id == 0)
        a->guest->id = id;
    else if (a->guest->id != id)
        a->guest->is_replaced = true;
    mutex_unlock(&a->table->lock);
    return !a->guest->is_replaced;
}

struct usage_account *
usage_guest_get(struct usage_account *parent, struct t4_slice name, uint64_t id)
{
    struct usage_account *a;

    while (!claim(a = usage_account_get(parent, USAGE_DATABASE, name), id))
        usage_account_unref(a);
    for (enum usage_pool pool = 0; pool < USAGE_POOL_COUNT; pool++)
        if (!usage_pools[pool].is_spent && pool != USAGE_CONNECTIONS &&
            pool != USAGE_WATCHERS)
            usage_set_capacity(a, pool, USAGE_UNLIMITED);
    return a;
}

/* --- how many may be open ----------------------------------------------------------- */

/* Seven while idle.  Watches and a follower each add a reader of the log. */
#define GUEST_DESCRIPTORS 9u
/* For requests to the store and temporary files.  Few guests are busy at the same time. */
#define BUSY_DESCRIPTORS 32u
#define BUSY_GUESTS 16u
#define CONNECTIONS_PART 20u /* of the descriptors is always left for new connections */

static uint64_t
descriptors_of(uint64_t guests)
{
    return guests * GUEST_DESCRIPTORS +
           (guests < BUSY_GUESTS ? guests : BUSY_GUESTS) * BUSY_DESCRIPTORS;
}

void
usage_set_room(struct usage *u, const struct usage_room *room)
{
    u->room = *room;
}

const char *
usage_open_guest(struct usage *u, bool is_allowed, uint64_t spare)
{
    const struct usage_room *room = &u->room;
    uint64_t n = (uint64_t)++u->n_guests + spare;
    uint64_t connections = usage_held(u->server, USAGE_CONNECTIONS);
    const char *lacks = NULL;

    if (connections < room->descriptors / CONNECTIONS_PART)
        connections = room->descriptors / CONNECTIONS_PART;
    if (room->descriptors != 0 &&
        descriptors_of(n) + u->n_sockets + connections > room->descriptors)
        lacks = "open files (ulimit -n)";
    else if (!is_allowed && room->scarcest != NULL && n > room->guests)
        lacks = room->scarcest;
    if (lacks != NULL)
        u->n_guests--;
    return lacks;
}

void
usage_close_guest(struct usage *u)
{
    u->n_guests--;
}

/* Sleepers may have many, so they must leave room for connections and for some to wake. */
bool
usage_open_socket(struct usage *u)
{
    uint64_t all = u->room.descriptors;

    if (++u->n_sockets <= all - all / CONNECTIONS_PART - all / 8 || all == 0)
        return true;
    u->n_sockets--;
    return false;
}

void
usage_close_socket(struct usage *u)
{
    u->n_sockets--;
}

uint64_t
usage_connections_max(const struct usage *u, uint64_t most)
{
    uint64_t taken = descriptors_of((uint64_t)u->n_guests) + u->n_sockets;
    uint64_t all = u->room.descriptors;
    uint64_t left = all > taken ? all - taken : 0;

    return taken > 0 && all != 0 && left < most ? left : most;
}

uint64_t
usage_open_guests(const struct usage *u)
{
    return (uint64_t)u->n_guests;
}

bool
usage_has_guests(const struct usage *u)
{
    return atomic_load_explicit(&u->n_guests, memory_order_relaxed) > 0;
}

/* --- limits ------------------------------------------------------------------------- */

#define AT_LIMIT(pool, what, name)                                                       \
    {                                                                                    \
        pool, true,                                                                      \
            "t4: this database has reached its limit of " what " (limit: " name          \
            "); use less, or ask the server's administrator to raise it"                 \
    }

static const struct usage_refusal no_connection = AT_LIMIT(USAGE_CONNECTIONS,
                                                           "connections", "connections"),
                                  too_fast = AT_LIMIT(USAGE_REQUESTS,
                                                      "requests per second", "requests"),
                                  too_much =
                                      AT_LIMIT(USAGE_REQUEST_MEMORY, "bytes in flight",
                                               "request_memory");
const struct usage_refusal usage_no_watcher =
    AT_LIMIT(USAGE_WATCHERS, "watchers", "watchers");

static uint64_t
or_unlimited(uint64_t limit)
{
    return limit != 0 ? limit : USAGE_UNLIMITED;
}

void
usage_set_guest_limits(struct usage_account *guest, const struct usage_guest_limits *l)
{
    usage_set_limit(guest, USAGE_CONNECTIONS, or_unlimited(l->connections));
    usage_set_limit(guest, USAGE_WATCHERS, or_unlimited(l->watchers));
    usage_set_limit(guest, USAGE_REQUESTS, or_unlimited(l->requests_per_second));
    guest->guest->in_flight_max = l->bytes_in_flight;
}

/* A connection that several databases share, as a proxy's, counts only in the first. */
const struct usage_refusal *
usage_admit_connection(struct usage_account *client, const struct peer *p)
{
    if (p->inode == 0 || p->database == client->parent)
        return NULL;
    return usage_connection_to_guest(client, p)
               ? NULL
               : usage_note_refusal(client, &no_connection);
}

const struct usage_refusal *
usage_admit_rate(struct usage_account *client, uint64_t now_ns)
{
    return usage_is_within_rate(usage_tenant(client), USAGE_REQUESTS, now_ns)
               ? NULL
               : usage_note_refusal(client, &too_fast);
}

/* One request is always let in, however large it is. */
const struct usage_refusal *
usage_admit_bytes(struct usage_account *client, uint64_t n)
{
    struct usage_account *tenant = usage_tenant(client);
    uint64_t most = tenant->guest->in_flight_max;
    uint64_t before = atomic_fetch_add(&tenant->guest->in_flight, n);

    if (most == 0 || before + usage_held(tenant, USAGE_WORK_MEMORY) +
                             usage_held(tenant, USAGE_RESPONSE_MEMORY) +
                             usage_held(tenant, USAGE_HTTP_RESPONSE_MEMORY) <
                         most)
        return NULL;
    tenant->guest->in_flight -= n;
    return usage_note_refusal(client, &too_much);
}

void
usage_release_bytes(struct usage_account *guest, uint64_t n)
{
    usage_tenant(guest)->guest->in_flight -= n;
}

/* --- memtables ---------------------------------------------------------------------- */

void
usage_set_memtable_budget(struct usage *u, uint64_t bytes)
{
    u->memtable_budget = bytes;
}

/* An idle guest keeps what it holds until its next checkpoint.  The busy ones flush sooner. */
bool
usage_hold_memtables(struct usage_account *guest, uint64_t bytes)
{
    struct usage_guest *tenant = usage_tenant(guest)->guest;
    struct usage *u = guest->table;
    uint64_t drawn =
        bytes > USAGE_MEMTABLES_GUARANTEED ? bytes - USAGE_MEMTABLES_GUARANTEED : 0;
    uint64_t change = drawn - atomic_exchange(&guest->guest->memtables, drawn);

    if (change != 0) { /* it may be negative, modulo 2^64 */
        tenant->memtables_of_tenant += change;
        u->memtables += change;
    }
    return drawn == 0 || (u->memtables <= u->memtable_budget &&
                          tenant->memtables_of_tenant <= u->memtable_budget / 4);
}

/* --- sweeps of the storage engines -------------------------------------------------- */

uint64_t
usage_book_sweep(struct usage_account *guest, uint64_t now_ns, uint64_t ns)
{
    _Atomic uint64_t *booked = &guest->table->sweeps_booked_ns;
    uint64_t before = atomic_load(booked), until;

    do
        until = (before > now_ns ? before : now_ns) + ns;
    while (!atomic_compare_exchange_weak(booked, &before, until));
    return until;
}

/* --- permits ------------------------------------------------------------------------ */

/* Work that also waits for the disk or the store gets more permits than there are cores. */
void
usage_set_cores(struct usage *u, uint32_t cores)
{
    uint32_t half = cores > 1 ? cores / 2 : 1;
    const struct {
        uint32_t all, each;
    } most[USAGE_PERMITS] = {
        [PERMIT_PASSWORD] = {half, half},
        [PERMIT_READ] = {4 * half + 4, half + 1},
        [PERMIT_SCRIPT] = {4 * half + 4, half + 1},
        [PERMIT_TRAVEL] = {16, 4},
        [PERMIT_CHECKPOINT] = {half + 3, 1},
        [PERMIT_HYDRATION] = {16, 4},
        [PERMIT_SNAPSHOT] = {256, 4},
    };

    for (int i = 0; i < USAGE_PERMITS; i++)
        u->permits[i].class[0] =
            (struct gate_class){most[i].all, most[i].all, most[i].each};
}

bool
usage_take_permit(struct usage_account *a, enum usage_permit which,
                  gate_gives_up *gives_up, const void *arg)
{
    return !usage_is_guest(a) ||
           gate_admit(&a->table->permits[which], &usage_tenant(a)->guest->permits[which],
                      0, gives_up, arg);
}

bool
usage_try_permit(struct usage_account *a, enum usage_permit which)
{
    return !usage_is_guest(a) || gate_try(&a->table->permits[which],
                                          &usage_tenant(a)->guest->permits[which], 0);
}

void
usage_return_permit(struct usage_account *a, enum usage_permit which)
{
    if (usage_is_guest(a))
        gate_release(&a->table->permits[which], &usage_tenant(a)->guest->permits[which],
                     0);
}
