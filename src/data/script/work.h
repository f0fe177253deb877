/*
 * work.h - the scripts of one request: a function, triggers, and what they read and write.
 *
 * A work runs on a struct txn and commits nothing.  The node decides where it runs, and
 * turns its writes into a log entry.  A work belongs to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_WORK_H
#define SCRIPT_WORK_H

#include "data/lease/lease.h"
#include "data/script/runtime.h"
#include "data/txn/stepwise.h"

struct script_work;

/* What a work asks the node. */
struct script_hooks {
    /* Is the data on this disk? */
    enum etcd_error (*need_keys)(struct script_work *w, const struct range_request *r);
    enum etcd_error (*need_lease_keys)(struct script_work *w, int64_t id);
    /* Does the caller have this permission?  Leases are checked in the commit role. */
    enum etcd_error (*permit_keys)(struct script_work *w, uint32_t access,
                                   struct t4_slice key, struct t4_slice range_end);
    enum etcd_error (*permit_lease)(struct script_work *w, uint32_t access, int64_t id);
    void (*describe_caller)(struct script_work *w, struct t4_caller *out);
};

enum lease_change_kind { LEASE_GRANTED, LEASE_RENEWED, LEASE_REVOKED };
struct lease_change {
    enum lease_change_kind kind;
    int64_t id, ttl;
};

/* Where a failed work should run again. */
enum script_retry { RETRY_NOT, RETRY_ON_WORKER, RETRY_IN_ROLE };

/*
 * Lets Running and Kill find a call between its runs.  The first run opens the ticket.
 * Start with zeros, and set the name.  The runtime's lock protects an open ticket.
 */
struct script_ticket {
    struct t4_slice name; /* "module.function" */
    size_t module_len;
    struct buffer user;
    uint64_t id, began_ns;
    bool is_open, killed;
    struct t4_session *session; /* its function or trigger, while one runs */
    struct script_ticket *next, **link;
};

/* Start with zeros, and set the first group. */
struct script_work {
    struct script_runtime *runtime;
    const struct script_hooks *hooks;
    struct catalog *catalog;
    struct txn *txn; /* begun at `revision` */
    int64_t revision;
    struct lease_table *leases; /* only in the commit role */
    uint64_t lease_now_ns;      /* the time by their clock */
    struct t4_slice user;
    struct budget *budget;        /* for the keys that scripts hold; may be NULL */
    struct script_ticket *ticket; /* NULL: it has only one attempt */
    uint64_t id;                  /* for Kill; 0: the first run picks one */
    bool brief;      /* on a polling thread: a function gives up early, RETRY_ON_WORKER */
    bool explains;   /* record the triggers' steps */
    bool is_limited; /* a dry run that shows only what its caller may read */
    bool records_loads; /* the data format allows it */
    bool expires;    /* the writes so far are an expiry, which no failure may prevent */
    bool is_filling; /* the engine lacks data, so a hook may replace the reader */

    /* The outcome. */
    enum script_retry retry;
    const struct script_item *function;
    struct catalog *draft; /* a dry run tries a source: the catalog after its load */
    const struct script_item *first_writer; /* the first trigger that changed anything */
    struct buffer result;
    struct buffer lease_changes; /* of struct lease_change, in order */
    uint64_t fuel;
    size_t written_bytes;
    bool knows_revision; /* the function has seen the revision of its writes */
    struct script_wait {
        bool is_allowed, is_wanted;
        bool knows_caller;
        uint64_t us; /* after which to run it again; 0: no fixed time */
    } wait;
    struct failure_report *failure; /* after ETCD_FAILURE */

    /* Private. */
    struct buffer details, log, steps;
    bool details_are_json;
    uint32_t n_steps;
    struct buffer reads;       /* counted keys and range ends */
    struct buffer used_leases; /* ids that the commit role has yet to check */
    uint64_t key_memory;       /* as counted by the budget */
    uint64_t deadline_ns;
    int64_t now_us;
};

/* --- work.c ------------------------------------------------------------------------- */

void script_work_free(struct script_work *w);
/* False if the lease does not exist, or this work has revoked it.  [commit role] */
bool script_lease_exists(const struct script_work *w, int64_t id);
/* The newest change of a lease, or NULL. */
const struct lease_change *script_lease_change(const struct script_work *w, int64_t id);
/* Appends a CallResponse after its header, for a work that ended with OK or FAILURE. */
void script_respond(struct script_work *w, enum etcd_error error, struct chain *out);
/* Turns the work's FAILURE into a client's error. */
enum etcd_error script_report(const struct script_work *w, struct failure_report *out);

/* --- wait.c ------------------------------------------------------------------------- */

/* True if a function that has succeeded waits instead of answering. */
bool script_waits(const struct script_work *w);

/* --- runtime.c ---------------------------------------------------------------------- */

/* From now on, Kill no longer finds the call.  Fails if it already has. */
enum etcd_error script_close_ticket(struct script_work *w);

/* --- tally.c ------------------------------------------------------------------------ */

/* Counts a call that has ended. */
void script_count_call(const struct script_work *w);

/* --- call.c ------------------------------------------------------------------------- */

enum etcd_error script_call(struct script_work *w, const struct script_request *r);
/*
 * Moves a finished call into the commit role, onto the transaction that was just begun
 * there.  The old transaction must outlive the new one's writes.  *conflict: the call
 * would now behave differently, so discard it.
 */
enum etcd_error script_rebase(struct script_work *w, struct txn *txn, int64_t revision,
                              struct lease_table *leases, bool *conflict);

/* --- triggers.c --------------------------------------------------------------------- */

/* True if a trigger covers any write from number `first` on. */
bool script_triggers_cover(const struct catalog *c, const struct txn *txn, size_t first);
/* Runs the triggers for all writes so far.  [commit role] */
enum etcd_error script_fire(struct script_work *w);

#endif
