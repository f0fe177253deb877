/*
 * usage.h - who uses what: accounts, the pools that they share, and the rule of fairness.
 *
 * Everything that a client makes the server hold or do is charged to an account.  Accounts
 * form a tree, and a charge also counts for every account above.  The top is the server,
 * so its figures are the pools' totals, and its limits are their capacities.
 *
 * Any thread may call any function.  Charges take no lock.  A NULL account stands for
 * the server's own work: it is privileged, never refused and not counted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_USAGE_H
#define USAGE_USAGE_H

#include <stddef.h>
#include <stdint.h>

#include "base/slice.h"

struct usage; /* the table of accounts */
struct usage_account;
struct peer;

enum usage_pool {
#define USAGE_HELD(id, name, unit, what) USAGE_##id,
#define USAGE_SPENT USAGE_HELD
#include "base/usage/pools.tbl"
#undef USAGE_HELD
#undef USAGE_SPENT
    USAGE_POOL_COUNT
};

enum usage_unit { USAGE_UNIT_COUNT, USAGE_UNIT_BYTES, USAGE_UNIT_NANOSECONDS };

struct usage_pool_info {
    const char *name;
    enum usage_unit unit;
    bool is_spent;
};
extern const struct usage_pool_info usage_pools[USAGE_POOL_COUNT];

/* Why a charge was refused.  These are constants, so a pointer to one stays valid. */
struct usage_refusal {
    enum usage_pool pool;
    bool is_quota;    /* the account's own limit; otherwise the pool is short */
    const char *text; /* for the client: "t4: ..." */
};
const struct usage_refusal *usage_refusal_of(enum usage_pool pool, bool is_quota);

#define USAGE_UNLIMITED UINT64_MAX

/* --- the table ---------------------------------------------------------------------- */

#define USAGE_ACCOUNTS_MAX 16384u /* further clients share the account USAGE_OTHERS */
#define USAGE_IDLE_MAX 1024u /* accounts without a reference that keep their figures */

/* `seed` must be random.  `now_ns` is a cheap monotonic clock, such as coarse_now_ns(). */
struct usage *usage_new(uint64_t seed, uint64_t (*now_ns)(void));
/* Accounts that still have references stay valid until their last one goes. */
void usage_free(struct usage *u);

/* These two live as long as the table, and need no reference. */
struct usage_account *usage_server(struct usage *u); /* the top of the tree */
struct usage_account *usage_local(struct usage *u);  /* libt4's program; privileged */
/* The account above a database's clients: the guest's, or the server's if that is NULL. */
struct usage_account *usage_clients(struct usage *u, struct usage_account *guest);

/* --- accounts ----------------------------------------------------------------------- */

enum usage_kind {
    USAGE_SERVER,
    USAGE_LOCAL,
    USAGE_OTHERS,
    USAGE_DATABASE,
    USAGE_USER,    /* by password, token or certificate */
    USAGE_ADDRESS, /* as peer_network() writes it */
};

/* Finds or creates an account below `parent`, and returns a reference.  Takes a lock. */
struct usage_account *usage_account_get(struct usage_account *parent,
                                        enum usage_kind kind, struct t4_slice name);
/* The same, but returns NULL instead of creating one. */
struct usage_account *usage_account_find(struct usage_account *parent,
                                         enum usage_kind kind, struct t4_slice name);
/* Whatever keeps a charge after its request has ended must keep a reference, too. */
struct usage_account *usage_account_ref(struct usage_account *a);
void usage_account_unref(struct usage_account *a);

/*
 * The account of a connection's address.  The peer keeps the reference for the server, and for
 * its first guest.  Returns NULL for any other guest: use usage_address_get() then.
 */
struct usage_account *usage_of_address(struct usage_account *parent,
                                       const struct peer *p);
/* The same, but returns a reference. */
struct usage_account *usage_address_get(struct usage_account *parent,
                                        const struct peer *p);
/*
 * The account of a user on a connection.  The peer keeps the reference for its first user.
 * Returns NULL for any other: use usage_account_get() then.
 */
struct usage_account *usage_of_user(struct usage_account *parent, const struct peer *p,
                                    struct t4_slice name);
/* Who answers for the connection itself: its first user anywhere, or else its address. */
struct usage_account *usage_of_connection(struct usage_account *server,
                                          const struct peer *p);

struct usage_account *usage_account_parent(const struct usage_account *a);
/* True for the account of a hosted database, and for those below it (guests.h). */
bool usage_is_guest(const struct usage_account *a);
/* Who competes for the server's pools: the guest that the account is below, or itself. */
struct usage_account *usage_tenant(const struct usage_account *a);
enum usage_kind usage_account_kind(const struct usage_account *a);
/* Valid as long as the account.  A NUL follows it, but it may contain any bytes. */
struct t4_slice usage_account_name(const struct usage_account *a);
/* "server", "user", "address", ... */
const char *usage_kind_name(enum usage_kind kind);

/* A privileged account has no quotas, and a reserve of its own in every pool. */
bool usage_is_privileged(const struct usage_account *a);
/* The same within its database, so it is also true for a guest's root. */
bool usage_is_root(const struct usage_account *a);
void usage_set_privileged(struct usage_account *a, bool privileged);

/*
 * On a client's account, the limit is a quota; for a spent pool it counts per second.  On
 * an account above, it is the capacity that those below share.  Lowering it takes nothing
 * away.  An idle account may be forgotten with its limits; its stamp is then 0 again.
 */
void usage_set_limit(struct usage_account *a, enum usage_pool pool, uint64_t limit);
uint64_t usage_limit(const struct usage_account *a, enum usage_pool pool);
/* Sets a database's capacity.  A guest gets at most a half or a quarter of the one above. */
void usage_set_capacity(struct usage_account *a, enum usage_pool pool, uint64_t most);
/* The capacity that the account shares with others.  USAGE_UNLIMITED for NULL. */
uint64_t usage_capacity(const struct usage_account *a, enum usage_pool pool);
/* Which version of the users and roles the privilege and the limits were taken from. */
uint64_t usage_stamp(const struct usage_account *a);
void usage_set_stamp(struct usage_account *a, uint64_t stamp);
/* The number of the last disconnect that named this account, or 0. */
uint64_t usage_disconnected(const struct usage_account *a);
void usage_set_disconnected(struct usage_account *a, uint64_t number);
/* Accounts outlive a database that sleeps, so the table counts these numbers, from 1. */
uint64_t usage_next_disconnect(struct usage *u);

/* --- what is held ------------------------------------------------------------------- */

/*
 * Charges n, and returns NULL.  Or charges nothing, and returns the reason.
 *
 * Everybody fits until the pool is full.  Beyond that there is a reserve of a quarter of
 * the capacity.  The less is left of it, the less an account may hold to draw on it, so the
 * largest consumer is refused first.  README.md has the figures.
 */
const struct usage_refusal *usage_charge(struct usage_account *a, enum usage_pool pool,
                                         uint64_t n);
/* Refuses as usage_charge() would, but charges nothing. */
const struct usage_refusal *usage_check(struct usage_account *a, enum usage_pool pool,
                                        uint64_t n);
/* Would usage_charge() succeed?  For callers that wait instead of refusing. */
bool usage_has_room(const struct usage_account *a, enum usage_pool pool, uint64_t n);
/* Charges what exists already, or must not be refused. */
void usage_force(struct usage_account *a, enum usage_pool pool, uint64_t n);
void usage_release(struct usage_account *a, enum usage_pool pool, uint64_t n);
uint64_t usage_held(const struct usage_account *a, enum usage_pool pool);
/* The rule itself, for amounts that are counted elsewhere.  They include the new charge. */
bool usage_is_within_share(uint64_t capacity, uint64_t total, uint64_t mine,
                           bool is_privileged);

/* A charge that follows something whose size, and perhaps whose account, changes. */
struct usage_holding {
    struct usage_account *account; /* borrowed */
    uint64_t amount;
};
/* Never refuses.  Start with zeros, and end with an amount of 0. */
void usage_hold(struct usage_holding *h, struct usage_account *a, enum usage_pool pool,
                uint64_t amount);

/* Counts and logs a refusal that the caller has decided on.  Returns the reason. */
const struct usage_refusal *usage_refuse(struct usage_account *a, enum usage_pool pool,
                                         bool is_quota);

/* May the account cause another line in the log?  One per second, in bursts of 100. */
bool usage_may_log(struct usage_account *a);

/* --- what is spent ------------------------------------------------------------------ */

#define USAGE_RECENT_SECONDS 4

void usage_spend(struct usage_account *a, enum usage_pool pool, uint64_t n);
/*
 * The same within the account's quota, which allows a burst of one second.  `now_ns` is a
 * recent reading of the table's clock.
 */
const struct usage_refusal *usage_try_spend(struct usage_account *a, enum usage_pool pool,
                                            uint64_t n, uint64_t now_ns);
/* Decays with time.  At a steady rate it is what was spent in USAGE_RECENT_SECONDS. */
uint64_t usage_recent(struct usage_account *a, enum usage_pool pool);

/* --- for operators ------------------------------------------------------------------ */

struct usage_figures {
    uint64_t amount;     /* held now, or spent in all */
    uint64_t per_second; /* of a spent pool, recently */
    uint64_t limit, refusals;
};
void usage_figures(struct usage_account *a, enum usage_pool pool,
                   struct usage_figures *out);

/* References to all accounts, the server's first.  Release them with usage_list_free(). */
struct usage_account **usage_list(struct usage *u, size_t *n);
void usage_list_free(struct usage_account **list, size_t n);

#endif
