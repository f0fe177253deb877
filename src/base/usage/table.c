/*
 * table.c - finds, creates and forgets accounts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/peer.h"
#include "base/memory.h"
#include "base/usage/usage_int.h"

/* Accounts in use below one guest: it always gets the first number, and never more than the second. */
#define GUEST_ACCOUNTS_LEAST 8u
#define GUEST_ACCOUNTS_MAX (USAGE_ACCOUNTS_MAX / 4)

static uint64_t
hash_of(const struct usage *u, const struct usage_account *parent, enum usage_kind kind,
        struct t4_slice name)
{
    return hash_bytes(u->seed + (uintptr_t)parent + kind, name.data, name.len);
}

/* [lock] The account comes into use (1), or becomes idle (-1). */
static void
count_use(struct usage *u, const struct usage_account *a, int change)
{
    if (!a->is_guest)
        return;
    u->n_of_guests += (uint32_t)change;
    if (a->guest == NULL)
        a->parent->guest->n_clients += (uint32_t)change;
}

static struct usage_account *
create(struct usage *u, struct usage_account *parent, enum usage_kind kind,
       struct t4_slice name)
{
    struct usage_account *a = mem_zalloc(sizeof *a + name.len + 1);

    a->table = u;
    a->parent = usage_account_ref(parent);
    a->kind = kind;
    a->references = 1;
    if (kind == USAGE_DATABASE)
        a->guest = mem_zalloc(sizeof *a->guest);
    a->is_guest = kind == USAGE_DATABASE || usage_is_guest(parent);
    count_use(u, a, 1);
    for (int pool = 0; pool < USAGE_POOL_COUNT; pool++) {
        atomic_init(&a->counter[pool].limit, USAGE_UNLIMITED);
        a->counter[pool].above = parent != NULL ? &parent->counter[pool] : NULL;
    }
    a->name_bytes = name.len;
    if (name.len > 0)
        memcpy(a->name, name.data, name.len);
    hash_table_add(&u->accounts, a, hash_of(u, parent, kind, name));
    return a;
}

/* --- idle accounts ------------------------------------------------------------------ */

static void
end_idling(struct usage *u, struct usage_account *a)
{
    *(a->older != NULL ? &a->older->newer : &u->oldest_idle) = a->newer;
    *(a->newer != NULL ? &a->newer->older : &u->newest_idle) = a->older;
    u->n_idle--;
}

static void
ref_locked(struct usage *u, struct usage_account *a)
{
    if (a->references++ > 0)
        return;
    end_idling(u, a);
    count_use(u, a, 1);
}

static void
unref_locked(struct usage *u, struct usage_account *a)
{
    if (a == NULL || --a->references > 0)
        return;
    for (int pool = 0; pool < USAGE_POOL_COUNT; pool++)
        ASSERT(usage_pools[pool].is_spent || a->counter[pool].amount == 0);
    a->older = u->newest_idle;
    a->newer = NULL;
    *(a->older != NULL ? &a->older->newer : &u->oldest_idle) = a;
    u->newest_idle = a;
    u->n_idle++;
    count_use(u, a, -1);
}

static void
forget_oldest(struct usage *u)
{
    struct usage_account *a = u->oldest_idle;

    end_idling(u, a);
    hash_table_remove(&u->accounts, &a->link);
    unref_locked(u, a->parent);
    mem_free(a->guest);
    mem_free(a);
}

/* Releases the lock. */
static void
tidy_and_unlock(struct usage *u)
{
    bool is_empty;

    while (u->n_idle > (u->is_freed ? 0 : USAGE_IDLE_MAX))
        forget_oldest(u);
    is_empty = u->accounts.n == 0;
    mutex_unlock(&u->lock);
    if (is_empty) {
        for (int i = 0; i < USAGE_PERMITS; i++)
            gate_destroy(&u->permits[i]);
        mutex_destroy(&u->lock);
        hash_table_free(&u->accounts, NULL);
        mem_free(u->connections);
        mem_free(u);
    }
}

/* --- the table ---------------------------------------------------------------------- */

struct usage *
usage_new(uint64_t seed, uint64_t (*now_ns)(void))
{
    struct usage *u = mem_zalloc(sizeof *u);

    u->seed = seed;
    u->now_ns = now_ns;
    mutex_init(&u->lock);
    u->memtable_budget = USAGE_UNLIMITED;
    for (int i = 0; i < USAGE_PERMITS; i++)
        gate_init(&u->permits[i], NULL, 0);
    usage_set_cores(u, 2);
    u->server = create(u, NULL, USAGE_SERVER, slice_str(""));
    u->local = create(u, u->server, USAGE_LOCAL, slice_str(""));
    u->others = create(u, u->server, USAGE_OTHERS, slice_str(""));
    u->local->is_privileged = true;
    return u;
}

void
usage_free(struct usage *u)
{
    if (u == NULL)
        return;
    mutex_lock(&u->lock);
    u->is_freed = true;
    unref_locked(u, u->others);
    unref_locked(u, u->local);
    unref_locked(u, u->server);
    tidy_and_unlock(u);
}

struct usage_account *
usage_server(struct usage *u)
{
    return u->server;
}

struct usage_account *
usage_local(struct usage *u)
{
    return u->local;
}

struct usage_account *
usage_clients(struct usage *u, struct usage_account *guest)
{
    return guest != NULL ? guest : u->server;
}

struct usage_account **
usage_list(struct usage *u, size_t *n)
{
    struct usage_account **list;

    mutex_lock(&u->lock);
    list = mem_alloc(u->accounts.n * sizeof(struct usage_account *));
    list[0] = usage_account_ref(u->server);
    *n = 1;
    /* The idle ones go last and in order, so that releasing the list keeps their order. */
    for (struct usage_account *a = NULL; (a = hash_table_after(&u->accounts, a)) != NULL;)
        if (a != u->server && a->references > 0)
            list[(*n)++] = usage_account_ref(a);
    while (u->oldest_idle != NULL) {
        list[(*n)++] = u->oldest_idle;
        ref_locked(u, u->oldest_idle);
    }
    mutex_unlock(&u->lock);
    return list;
}

void
usage_list_free(struct usage_account **list, size_t n)
{
    for (size_t i = 0; i < n; i++)
        usage_account_unref(list[i]);
    mem_free(list);
}

/* --- accounts ----------------------------------------------------------------------- */

static struct usage_account *
find_locked(struct usage *u, const struct usage_account *parent, enum usage_kind kind,
            struct t4_slice name)
{
    uint64_t hash = hash_of(u, parent, kind, name);

    for (struct usage_account *a = hash_table_find(&u->accounts, hash); a != NULL;
         a = hash_table_find_next(&a->link))
        if (a->parent == parent && a->kind == kind && !usage_is_replaced(a) &&
            slice_equal(usage_account_name(a), name)) {
            ref_locked(u, a);
            return a;
        }
    return NULL;
}

struct usage_account *
usage_account_find(struct usage_account *parent, enum usage_kind kind,
                   struct t4_slice name)
{
    struct usage *u = parent->table;
    struct usage_account *a;

    mutex_lock(&u->lock);
    a = find_locked(u, parent, kind, name);
    mutex_unlock(&u->lock);
    return a;
}

/* [lock] Addresses may fill only half of the table: strangers must leave room for users. */
static bool
has_room_for(const struct usage_account *parent, enum usage_kind kind,
             struct t4_slice name)
{
    const struct usage *u = parent->table;
    uint32_t part = kind == USAGE_ADDRESS ? 2 : 1;

    if (kind == USAGE_DATABASE || kind == USAGE_OTHERS ||
        (kind == USAGE_USER && slice_equal(name, slice_str("root"))))
        return true;
    if (!parent->is_guest)
        return u->accounts.n - u->n_idle - u->n_of_guests < USAGE_ACCOUNTS_MAX / part;
    return parent->guest->n_clients < GUEST_ACCOUNTS_LEAST ||
           (parent->guest->n_clients < GUEST_ACCOUNTS_MAX / part &&
            u->n_of_guests < 2 * USAGE_ACCOUNTS_MAX / part);
}

struct usage_account *
usage_account_get(struct usage_account *parent, enum usage_kind kind,
                  struct t4_slice name)
{
    struct usage *u = parent->table;
    struct usage_account *a;

    mutex_lock(&u->lock);
    a = find_locked(u, parent, kind, name);
    if (a == NULL && !has_room_for(parent, kind, name)) {
        kind = USAGE_OTHERS;
        name = slice_str("");
        a = find_locked(u, parent, kind, name);
    }
    if (a == NULL)
        a = create(u, parent, kind, name);
    mutex_unlock(&u->lock);
    return a;
}

struct usage_account *
usage_account_ref(struct usage_account *a)
{
    if (a != NULL)
        atomic_fetch_add_explicit(&a->references, 1, memory_order_relaxed);
    return a;
}

void
usage_account_unref(struct usage_account *a)
{
    struct usage *u;

    if (a == NULL)
        return;
    for (uint32_t n = a->references; n > 1;)
        if (atomic_compare_exchange_weak(&a->references, &n, n - 1))
            return;
    u = a->table;
    mutex_lock(&u->lock);
    unref_locked(u, a);
    tidy_and_unlock(u);
}

/* --- the accounts of a connection --------------------------------------------------- */

static void
forget_peer(struct peer *p)
{
    const struct usage_account *a = p->user_account != NULL      ? p->user_account
                                    : p->address_account != NULL ? p->address_account
                                                                 : p->guest_account;

    usage_connection_move(a->table, p->fd, p->inode, NULL);
    usage_account_unref(p->address_account);
    usage_account_unref(p->guest_account);
    usage_account_unref(p->user_account);
    usage_account_unref(p->database);
}

static struct peer *
owner_of(const struct peer *p)
{
    return (struct peer *)(uintptr_t)p;
}

/* Takes over the reference, and returns what the slot has afterwards. */
static struct usage_account *
remember(const struct peer *p, struct usage_account *_Atomic *slot,
         struct usage_account *a)
{
    struct usage_account *first = NULL;

    if (!atomic_compare_exchange_strong(slot, &first, a)) {
        usage_account_unref(a);
        return first;
    }
    owner_of(p)->on_free = forget_peer;
    if (slot != &p->user_account)
        return a;
    /* A guest admits a connection first, and then keeps it. */
    if (p->database == (a->is_guest ? a->parent : NULL))
        usage_connection_move(a->table, p->fd, p->inode, a);
    else if (p->database != NULL)
        usage_connection_share(a->table, p->fd, p->inode);
    return a;
}

struct usage_account *
usage_address_get(struct usage_account *parent, const struct peer *p)
{
    char name[PEER_NETWORK_BYTES];

    peer_network(p, name);
    return usage_account_get(parent, USAGE_ADDRESS, slice_str(name));
}

/* Not inlined, so that every later request saves no registers. */
static __attribute__((noinline)) struct usage_account *
remember_address(struct usage_account *parent, const struct peer *p)
{
    struct usage_account *_Atomic *slot =
        parent->is_guest ? &owner_of(p)->guest_account : &owner_of(p)->address_account;
    struct usage_account *a = *slot;

    if (a == NULL)
        a = remember(p, slot, usage_address_get(parent, p));
    return a->parent == parent || !parent->is_guest ? a : NULL;
}

struct usage_account *
usage_of_address(struct usage_account *parent, const struct peer *p)
{
    struct usage_account *a = p->address_account;

    return a != NULL && !parent->is_guest ? a : remember_address(parent, p);
}

struct usage_account *
usage_of_user(struct usage_account *parent, const struct peer *p, struct t4_slice name)
{
    struct usage_account *a = p->user_account;

    if (a == NULL)
        a = remember(p, &owner_of(p)->user_account,
                     usage_account_get(parent, USAGE_USER, name));
    if (a->parent == parent && slice_equal(usage_account_name(a), name))
        return a;
    usage_connection_share(a->table, p->fd, p->inode);
    return NULL;
}

struct usage_account *
usage_of_connection(struct usage_account *server, const struct peer *p)
{
    struct usage_account *a = p->user_account;

    if (a != NULL)
        return a;
    a = p->database != NULL ? p->guest_account : NULL;
    return a != NULL && a->parent == p->database ? a : usage_of_address(server, p);
}

/* --- properties --------------------------------------------------------------------- */

struct usage_account *
usage_account_parent(const struct usage_account *a)
{
    return a != NULL ? a->parent : NULL;
}

bool
usage_is_guest(const struct usage_account *a)
{
    return a != NULL && a->is_guest;
}

struct usage_account *
usage_tenant(const struct usage_account *a)
{
    while (a != NULL && usage_is_guest(a->parent))
        a = a->parent;
    return (struct usage_account *)(uintptr_t)a;
}

enum usage_kind
usage_account_kind(const struct usage_account *a)
{
    return a != NULL ? a->kind : USAGE_SERVER;
}

struct t4_slice
usage_account_name(const struct usage_account *a)
{
    return a != NULL ? slice_of(a->name, a->name_bytes) : slice_str("");
}

const char *
usage_kind_name(enum usage_kind kind)
{
    static const char *const names[] = {
        [USAGE_SERVER] = "server", [USAGE_LOCAL] = "local",
        [USAGE_OTHERS] = "others", [USAGE_DATABASE] = "database",
        [USAGE_USER] = "user",     [USAGE_ADDRESS] = "address"};

    return names[kind];
}

bool
usage_is_privileged(const struct usage_account *a)
{
    return a == NULL || (a->is_privileged && !a->is_guest);
}

bool
usage_is_root(const struct usage_account *a)
{
    return a == NULL || a->is_privileged;
}

/* The shared account of a full table takes on nobody's privilege or quotas. */
static bool
is_personal(const struct usage_account *a)
{
    return a != NULL && a->kind != USAGE_OTHERS;
}

void
usage_set_privileged(struct usage_account *a, bool privileged)
{
    if (is_personal(a))
        a->is_privileged = privileged;
}

void
usage_set_limit(struct usage_account *a, enum usage_pool pool, uint64_t limit)
{
    if (is_personal(a))
        a->counter[pool].limit = limit;
}

uint64_t
usage_limit(const struct usage_account *a, enum usage_pool pool)
{
    return a != NULL ? a->counter[pool].limit : USAGE_UNLIMITED;
}

uint64_t
usage_stamp(const struct usage_account *a)
{
    return a != NULL ? a->stamp : 0;
}

void
usage_set_stamp(struct usage_account *a, uint64_t stamp)
{
    if (a != NULL)
        a->stamp = stamp;
}

uint64_t
usage_disconnected(const struct usage_account *a)
{
    return a != NULL ? a->disconnected : 0;
}

void
usage_set_disconnected(struct usage_account *a, uint64_t number)
{
    if (is_personal(a))
        a->disconnected = number;
}

uint64_t
usage_next_disconnect(struct usage *u)
{
    return ++u->disconnects;
}
