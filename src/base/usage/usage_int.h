/*
 * usage_int.h - an account and the table, for the files of this folder.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_USAGE_INT_H
#define USAGE_USAGE_INT_H

#include <stdatomic.h>

#include "base/env/thread.h"
#include "base/usage/usage.h"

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

struct usage_account {
    struct usage *table;          /* [const] */
    struct usage_account *parent; /* [const] a reference; NULL for the server */
    enum usage_kind kind;         /* [const] */
    _Atomic bool is_privileged;
    _Atomic uint32_t references; /* reaches and leaves 0 only under the table's lock */
    _Atomic uint64_t stamp, disconnected;
    _Atomic uint64_t period;       /* up to which `forgotten` has been advanced */
    _Atomic uint64_t next_warn_ns; /* of a refusal */
    struct usage_counter counter[USAGE_POOL_COUNT];

    uint64_t hash;                       /* [const] */
    struct usage_account *next;          /* [lock] in its bucket */
    struct usage_account *older, *newer; /* [lock] among the idle ones */
    size_t name_bytes;                   /* [const] */
    char name[];
};

struct usage_connection {
    struct usage_account *account; /* a reference; NULL: there is no connection */
    const struct usage_account
        *address;   /* only compared; `account` or the peer keeps it */
    bool is_shared; /* it has carried a second user */
    uint64_t inode, since_ns;
};

#define USAGE_BUCKETS 4096u

struct usage {
    uint64_t seed;                                 /* [const] */
    uint64_t (*now_ns)(void);                      /* [const] */
    struct usage_account *server, *local, *others; /* [const] */
    _Atomic bool expects_logins;

    struct mutex lock; /* a leaf; protects the rest */
    struct usage_account *oldest_idle, *newest_idle;
    uint32_t n_accounts, n_idle;
    bool is_freed;                        /* the last account frees the table */
    struct usage_connection *connections; /* by descriptor */
    size_t n_connections, hand, of_largest;
    uint64_t largest_until_ns;
    struct usage_account *bucket[USAGE_BUCKETS];
};

void usage_count_refusal(struct usage_account *a, enum usage_pool pool);
void usage_connection_share(struct usage *u, int fd, uint64_t inode);
/* Gives a connection to another account, or to none. */
void usage_connection_move(struct usage *u, int fd, uint64_t inode,
                           struct usage_account *to);

#endif
