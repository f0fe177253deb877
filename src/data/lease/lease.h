/*
 * lease.h - the live leases: time to live, expiry, and what is logged about them.
 *
 * The table belongs to the commit role.  It is evaluation state, like the newest
 * revision, and has no lock.  Grants and revocations are log entries (records in space
 * 's'); keepalives are not.  Space 'l' holds the attached keys.
 *
 * Times are nanoseconds of a struct lease_clock.
 *
 * Invariants
 *  (1) a lease may expire late, but never early: after a restart it gets its logged
 *      remaining time, which was rounded up, or its full time to live
 *  (2) remaining times are logged only for leases above five minutes; if less than the
 *      full time is logged, the first keepalive logs the full time again
 *  (3) a resting lease never expires.  A branch inherits its leases that way, because their
 *      owners still talk to the parent.  The first keepalive logs an ordinary record
 *  (4) a remaining time of 0 is logged only when an expiry has deleted some of the keys, or by
 *      a fork that drops the leases.  Such a lease is ending, and gets no time again
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEASE_LEASE_H
#define LEASE_LEASE_H

#include <stdint.h>

#include "base/buffer.h"
#include "base/hash_table.h"

/* seconds; as in etcd, 1.5 election timeouts rounded up. */
#define LEASE_TTL_MIN 2
#define LEASE_TTL_MAX 9000000000 /* seconds, etcd's bound */
/* seconds; shorter leases never log their remaining time. */
#define LEASE_REMAINDER_MIN 300
#define LEASE_RESTS_FIELD 1000 /* marks a LeaseTimeToLiveResponse of a resting lease */
/*
 * REST lists leases in pages, with fields that etcd lacks.  A LeaseLeasesRequest has the first id
 * and a limit.  Each LeaseStatus of the response then has a LeaseTimeToLiveResponse, with only the
 * first keys and a count of all.  A last one without that begins the next page.
 */
#define LEASE_FIRST_FIELD 1001
#define LEASE_LIMIT_FIELD 1002
#define LEASE_DETAILS_FIELD 1003
#define LEASE_COUNT_FIELD 1004
#define LEASE_PAGE_MAX 1000
#define LEASE_PAGE_KEYS 3

struct usage_account;

struct lease {
    struct hash_link link;
    int64_t id;
    int64_t ttl;              /* as granted, in seconds */
    int64_t logged_remaining; /* in seconds; equals ttl unless less was logged */
    uint64_t logged_index;    /* of the entry that logged less */
    uint64_t expires_ns;
    uint64_t release_index; /* the lease's time starts when this entry is published */
    uint64_t unanswered;    /* identifies a keepalive whose response still waits, or 0 */
    uint32_t heap_index;
    bool rests;
    bool is_ending;        /* it has expired, and some of its keys are gone */
    struct t4_slice owner; /* the user who asked for it; empty: nobody was logged in */
    struct usage_account *account; /* see lease_charge() */
};

/*
 * The boot clock, less the time in which no keepalive could be answered. An outage thus
 * extends exactly the leases that live through it. The clock never goes back.
 */
struct lease_clock {
    uint64_t until_ns; /* it stands still from this boot time on */
    uint64_t lag_ns;   /* how long it has stood still before that */
};

uint64_t lease_clock_read(const struct lease_clock *c, uint64_t boot_ns);
/* Lets the clock run for `ns` from now on. 0 stops it; UINT64_MAX sets no limit. */
void lease_clock_run(struct lease_clock *c, uint64_t boot_ns, uint64_t ns);

struct lease_table;

struct lease_table *lease_table_new(uint64_t hash_seed);
void lease_table_free(struct lease_table *t);
uint64_t lease_table_count(const struct lease_table *t);

struct lease *lease_find(struct lease_table *t, int64_t id);
/* False also if it is ending: a key that joined it then could keep it from ever ending. */
bool lease_is_alive(struct lease_table *t, int64_t id);
/* Adds a lease that has `remaining` seconds from now_ns on.  The id must be unused. */
struct lease *lease_add(struct lease_table *t, int64_t id, int64_t ttl, int64_t remaining,
                        struct t4_slice owner, uint64_t now_ns);
/* Charges a new lease to the account for as long as it exists.  Takes over the reference. */
void lease_charge(struct lease *l, struct usage_account *account);
void lease_rest(struct lease_table *t, struct lease *l);
void lease_remove(struct lease_table *t, struct lease *l);
/* Restarts its full time. */
void lease_renew(struct lease_table *t, struct lease *l, uint64_t now_ns);
/* Makes sure that it does not expire before its full time after `from_ns`. */
void lease_extend(struct lease_table *t, struct lease *l, uint64_t from_ns);
/* Lets every lease expire that much later, because that time did not count. */
void lease_shift_all(struct lease_table *t, uint64_t ns);
/*
 * Gives every lease its logged remaining time from now on, when recovery ends and serving
 * begins.  If that was logged up to `doubtful_index` (0: none), the lease gets its full time.
 */
void lease_restart_all(struct lease_table *t, uint64_t now_ns, uint64_t doubtful_index);
/* Seconds left, rounded down, as clients see them; 0 if the lease has expired. */
int64_t lease_remaining(const struct lease *l, uint64_t now_ns);
/*
 * Seconds left, rounded up, as they are logged, so that a restart never shortens a lease.
 */
int64_t lease_remaining_up(const struct lease *l, uint64_t now_ns);

/* The lease that expires first, or NULL. */
struct lease *lease_first(struct lease_table *t);
/* Returns ids by expiry, soonest first; free the array with mem_free(). */
int64_t *lease_ids_by_expiry(const struct lease_table *t, uint64_t *n);
/*
 * Collects the leases whose remaining time must be logged now: their time to live is
 * above LEASE_REMAINDER_MIN, and the remaining time has changed by at least a quarter
 * since it was logged.  The caller frees the array.
 */
struct lease **lease_due_remainders(struct lease_table *t, uint64_t now_ns, uint64_t *n);

/* --- the record in space 's' -------------------------------------------------------- */

#define LEASE_KEY_BYTES (6 + 8)
/* "lease/", then the id, big endian. */
void lease_key_encode(uint8_t key[LEASE_KEY_BYTES], int64_t id);
bool lease_key_decode(struct t4_slice key, int64_t *id);
/*
 * u8 format (1; 2 if it rests) · varint ttl · varint remaining · [counted owner].  An empty
 * owner is left out.
 */
void lease_value_encode(struct buffer *out, int64_t ttl, int64_t remaining,
                        struct t4_slice owner);
void lease_value_encode_resting(struct buffer *out, int64_t ttl, struct t4_slice owner);
bool lease_value_rests(struct t4_slice value);
bool lease_value_decode(struct t4_slice value, int64_t *ttl, int64_t *remaining);
/* Points into a value that lease_value_decode() has accepted. */
struct t4_slice lease_value_owner(struct t4_slice value);

#endif
