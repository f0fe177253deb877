/*
 * usage_int.h - an account and the table, for the files of this folder.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_USAGE_INT_H
#define USAGE_USAGE_INT_H

#include "base/env/thread.h"
#include "base/hash_table.h"
#include "base/usage/guests.h"

struct usage_counter {
    _Atomic uint64_t amount; /* held now, or spent in all */
    _Atomic uint64_t limit;
    _Atomic uint64_t refusals;
    struct usage_counter *above; /* [const] the parent's */
    /* Only for held pools: what exceeds the parent's capacity, and the children's sum. */
    _Atomic uint64_t excess, excess_below;
    /* Only for spent pools. */
    _Atomic uint64_t forgotten; /* the part of `amount` that is not recent any more */
    _Atomic uint64_t paid_ns;   /* when the quota will have covered what was spent */
};

/* What only the account of a database has. */
struct usage_guest {
    uint64_t id;                /* [lock] of the database; 0: not known yet */
    _Atomic bool is_replaced;   /* another database has its name now */
    uint32_t n_clients;         /* [lock] accounts in use below it */
    _Atomic uint64_t memtables; /* what it draws on the budget */
    /* Only a tenant uses the rest, also for its branches. */
    _Atomic uint64_t memtables_of_tenant;
    _Atomic uint64_t in_flight, in_flight_max;
    struct gate_party permits[USAGE_PERMITS];
};

struct usage_account {
    struct hash_link link;        /* [lock] */
    struct usage *table;          /* [const] */
    struct usage_account *parent; /* [const] a reference; NULL for the server */
    enum usage_kind kind;         /* [const] */
    struct usage_guest *guest;    /* [const] NULL unless it is a database */
    bool is_guest;                /* [const] a database, or below one */
    _Atomic bool is_privileged;   /* within its database */
    _Atomic uint32_t references;  /* reaches and leaves 0 only under the table's lock */
    _Atomic uint64_t stamp, disconnected;
    _Atomic uint64_t period;       /* up to which `forgotten` has been advanced */
    _Atomic uint64_t next_warn_ns; /* of a refusal */
    struct usage_counter counter[USAGE_POOL_COUNT];

    struct usage_account *older, *newer; /* [lock] among the idle ones */
    size_t name_bytes;                   /* [const] */
    char name[];
};

struct usage_connection {
    struct usage_account *account; /* a reference; NULL: there is no connection */
    const struct usage_account
        *address; /* only compared; `account` or the peer keeps it */
    const struct usage_account *guest_address; /* the same, within its guest; or NULL */
    bool is_shared; /* it has carried a second user or database */
    uint64_t inode, since_ns;
};

struct usage {
    uint64_t seed;                                 /* [const] */
    uint64_t (*now_ns)(void);                      /* [const] */
    struct usage_account *server, *local, *others; /* [const] */
    _Atomic bool expects_logins;
    _Atomic uint64_t disconnects;
    _Atomic int32_t n_guests;   /* open ones */
    _Atomic uint64_t n_sockets; /* on which guests listen */
    struct usage_room room;     /* [const] once a guest is open */
    uint64_t memtable_budget;   /* [const] once a guest is open */
    _Atomic uint64_t memtables;
    _Atomic uint64_t sweeps_booked_ns; /* until when */
    struct gate permits[USAGE_PERMITS];

    struct mutex lock; /* a leaf; protects the rest */
    struct usage_account *oldest_idle, *newest_idle;
    struct hash_table accounts;
    uint32_t n_idle;
    uint32_t n_of_guests; /* accounts in use that are databases or below one */
    bool is_freed;        /* the last account frees the table */
    struct usage_connection *connections; /* by descriptor */
    size_t n_connections, hand, of_largest;
    uint64_t largest_until_ns;
};

void usage_count_refusal(struct usage_account *a, enum usage_pool pool);
/* Counts and logs it. */
const struct usage_refusal *usage_note_refusal(struct usage_account *a,
                                               const struct usage_refusal *r);
extern const struct usage_refusal usage_no_watcher, usage_no_memory;
/* Counts one against the account's rate, if it has one, and spends nothing. */
bool usage_is_within_rate(struct usage_account *a, enum usage_pool pool, uint64_t now_ns);
/* See usage_admit_connection(). */
bool usage_connection_to_guest(struct usage_account *client, const struct peer *p);
void usage_connection_share(struct usage *u, int fd, uint64_t inode);
/* Gives a connection to another account, or to none. */
void usage_connection_move(struct usage *u, int fd, uint64_t inode,
                           struct usage_account *to);

#endif
