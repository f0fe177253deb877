/*
 * evaluation_int.h - the commit role's state: everything evaluated, durable or not.
 *
 *   apply.c     turns a request's effects into an entry, and queues its response
 *   alarm.c     logged alarms, and the quota that raises one
 *   leases.c    grants, keepalives, expiry
 *   quotas.c    the quotas of prefixes
 *   users.c     changes of users and roles
 *   evaluate.c  admits and dispatches one request
 *   recover.c   rebuilds this state from the engine and the log
 *
 * Threads: every function that takes a struct evaluation needs the role (role_int.h).
 *
 * Invariants
 *  (1) Entries and responses follow the order of evaluation.
 *  (2) Nothing is applied until every step that can fail has succeeded. The entry will
 *      then commit unless the process dies.
 *  (3) A lease may expire late but never early. Neither a slow publication of its grant
 *      or keepalive nor rounding shortens it. A keepalive is judged by its arrival.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_EVALUATION_INT_H
#define NODE_EVALUATION_INT_H

#include "data/lease/lease.h"
#include "data/script/receipt.h"
#include "data/txn/txn.h"
#include "format/entry.h"
#include "format/voters.h"
#include "node/commit/log_buffer_int.h"
#include "node/commit/role_int.h"
#include "node/core/limits_int.h"
#include "node/evaluation/outcomes_int.h"
#include "node/evaluation/prefix_use_int.h"
#include "node/evaluation/rehearsal_int.h"
#include "node/evaluation/scripting_int.h"
#include "node/mirror.h"
#include "node/triggers.h"

struct evaluation {
    const struct role *role; /* for ASSERT */
    struct core *core;
    struct engine_work *engine_work;
    struct filling *filling;
    struct limits *limits;
    struct publication *publication;
    struct log_buffer *log_buffer;
    struct scripting *scripting;
    struct rehearsals rehearsals;
    struct outcomes outcomes;

    struct published now;  /* the state after the newest entry */
    struct buffer entry;   /* the entry being built */
    bool has_entry;        /* applied, but not yet in the log buffer */
    enum etcd_error last;  /* the result of the last request */
    uint64_t last_steps;   /* and its work */
    bool has_deferred;     /* it has no result yet, and will come again */
    struct budget *budget; /* of the request being evaluated, or NULL */
    struct txn *txn;
    struct txn_leases txn_leases;
    struct mvcc_reader reader; /* of txn */
    bool reader_is_filling;    /* the engine lacked data when it began */
    struct catalog *catalog;
    struct accounts *accounts;
    struct prefix_uses prefixes;
    struct mirror_record mirror;
    struct voters_record voters; /* index 0: none */
    struct origin origin;        /* of the request being evaluated */
    struct t4_slice result;      /* for its entry: see struct entry */
    node_observer_fn *observer;  /* of that request, or NULL */
    void *observer_arg;

    /* Entry timestamps (apply.c). */
    uint64_t time_ms, time_boot_ns; /* the newest, and when it was set */
    uint64_t took_over_ns;          /* when it last continued from replayed entries */
    uint64_t boot_id;               /* 0: no receipt has needed it yet */
    _Atomic enum receipts_left receipts; /* at the last look; the keeper reads it */
    _Atomic uint64_t
        modules_swept; /* older changes of modules have left no replaced versions */

    struct lease_table *leases;
    uint64_t leases_index; /* the published index at the last lease request */
    /* The earliest lease expiry by core_lease_now(), or 0. Any thread may read it. */
    _Atomic uint64_t next_expiry_ns;
    _Atomic bool has_ending_lease; /* the earliest one is ending; also for any thread */
};

/* The changes that a request makes. */
struct effects {
    const struct mutation *mutation, *extra; /* extra: records of space 's' */
    size_t n, n_extra;
    bool new_revision;
    int64_t compact_to;         /* > 0: this is a compaction */
    const struct new_era *jump; /* and the revision jumps there, into this era (I10) */
    bool urgent;                /* may use the reserve under NOSPACE */
};

void evaluation_init(struct evaluation *e);
void evaluation_free(struct evaluation *e);

/* evaluate.c */
void evaluate(struct evaluation *e, struct node_request *r);
/* Records how long the last evaluate() took. `times` comes from metric_sample(). */
void evaluate_measured(struct evaluation *e, enum node_op op, uint64_t ns,
                       uint32_t times);
/*
 * True if the store lags by so many revisions that a successor without this disk could
 * not safely skip past them.
 */
bool evaluate_store_is_behind(const struct evaluation *e);

/* apply.c */
/* Returns the timestamp for the next entry. */
uint64_t apply_next_time_ms(struct evaluation *e);
/* Continues from the timestamps of replayed entries. */
void apply_follow_time(struct evaluation *e);
/*
 * Builds the entry and inserts the versions. After an error nothing has changed. Call
 * apply_answer() next. If it writes keys, e->reader must be open.
 */
enum etcd_error apply_effects(struct evaluation *e, const struct effects *f);
/* Applies one record of space 's'. */
enum etcd_error apply_record(struct evaluation *e, const struct mutation *record,
                             bool urgent);
enum etcd_error apply_compaction(struct evaluation *e, int64_t revision);
enum etcd_error apply_voters(struct evaluation *e, const struct voters_record *list,
                             bool jumps);
/* Moves any pending entry to the log buffer. Needed between entries of one request. */
void apply_hand_over(struct evaluation *e);
/* Queues the response, then hands over the entry. r may be freed after this. */
void apply_answer(struct evaluation *e, struct node_request *r, enum etcd_error error);

/* alarm.c */
bool alarm_is_key(struct t4_slice key);
/*
 * Applies an alarm record, or its deletion if value is NULL. Returns false if the record
 * is damaged. [recovery]
 */
bool alarm_record(struct evaluation *e, struct t4_slice key,
                  const struct t4_slice *value);
/* Refuses the request if an alarm or the quota forbids it. Returns true if it did. */
bool alarm_refuses(struct evaluation *e, struct node_request *r);
/* Its two steps for a request that adds data. */
bool alarm_lacks_space(struct evaluation *e, const struct node_request *r);
void alarm_refuse_space(struct evaluation *e, struct node_request *r);
void alarm_evaluate(struct evaluation *e, struct node_request *r);

/* quotas.c */
/* Checks the writes in e->txn.  After PREFIX_FULL, end the reader and call quotas_refuse(). */
enum etcd_error quotas_check_writes(struct evaluation *e, const struct node_request *r);
/* Answers the request, or resubmits it if it only has to wait for a count. */
void quotas_refuse(struct evaluation *e, struct node_request *r);
/* Call it after logging a prefix's quota.  It counts a small prefix at once. */
void quotas_begin_count(struct evaluation *e, struct t4_slice prefix);
/* Counts for one slice, and deletes the figures that have no quota. */
void quotas_settle(struct evaluation *e, struct node_request *r);

/* triggers.c.  A NULL request stands for the end of a lease. */
/* True if a request that is not heavy might run triggers. */
bool triggers_may_fire(const struct evaluation *e, const struct node_request *r);
/* True if triggers cover a write in e->txn. */
bool triggers_cover_writes(const struct evaluation *e, const struct node_request *r);
/* Makes the work use the role's transaction, leases and catalog. */
void triggers_attach(struct evaluation *e, struct node_work *n);
enum etcd_error triggers_fire(struct evaluation *e, struct node_work *n);
/* Passes the writes in e->txn to e->observer, if there is one. */
enum etcd_error triggers_show_writes(struct evaluation *e);

/* leases.c */
/* Begins e->reader and e->txn.  After OK, end the reader. */
enum etcd_error leases_begin_txn(struct evaluation *e);
/* Postpones the leases whose publication was late. Runs before any expiry check. */
void leases_catch_up(struct evaluation *e);
/* The caller has held the role since this core_lease_now(), which must not cost any lease. */
void leases_excuse(struct evaluation *e, uint64_t since_ns);
/*
 * Applies e->txn, the work's changes of leases, and `records` (of struct mutation) as one
 * entry, unless all are empty.
 */
enum etcd_error leases_apply_work(struct evaluation *e, const struct script_work *w,
                                  struct buffer *records, bool urgent);
/* True if the request, a keepalive or an expiry, may find that a lease has expired. */
bool leases_may_expire(struct evaluation *e, const struct node_request *r);
/* True if this waiting keepalive arrived in time for a lease that `r` might end. */
bool leases_keepalive_precedes(struct evaluation *e, const struct node_request *keepalive,
                               const struct node_request *r);
void leases_evaluate(struct evaluation *e, struct node_request *r);
/* Updates the next expiry and the metric after a change to the table. */
void leases_changed(struct evaluation *e);
/* Logs and hands over a mirrored lease, if it differs.  A TTL of 0 removes it. */
enum etcd_error leases_copy(struct evaluation *e, int64_t id, int64_t ttl);
/* Restarts the time of every lease when the newest entry is published. */
void leases_renew_all(struct evaluation *e);
/* Charges a new lease to the request's account.  Without a request, to its owner's. */
void leases_charge(struct evaluation *e, struct lease *l, const struct node_request *r);

/* marks.c */
void marks_evaluate(struct evaluation *e, struct node_request *r);
void marks_remove(struct evaluation *e, struct node_request *r);

/* forget.c */
void forget_evaluate(struct evaluation *e, struct node_request *r);
void forget_expire_receipts(struct evaluation *e, struct node_request *r);
void forget_expire_versions(struct evaluation *e, struct node_request *r);

/* users.c */
void users_evaluate(struct evaluation *e, struct node_request *r);
enum etcd_error users_log(struct evaluation *e, const struct auth_records *records);

/* mirroring.c */
void mirroring_set(struct evaluation *e, struct mirror_record record);
/* True if a mirror must refuse this request. */
bool mirroring_refuses(const struct node_request *r);
void mirroring_evaluate(struct evaluation *e, struct node_request *r);

/* scripts.c */
void scripts_evaluate(struct evaluation *e, struct node_request *r);
/* Logs the difference between e->catalog and this sealed one, which then replaces it. */
enum etcd_error scripts_log_catalog(struct evaluation *e, struct catalog *next);
struct receipt_clock scripts_receipt_clock(struct evaluation *e);
/* Completes a write that has triggers or is a dry run.  Ends e->reader. */
void scripts_finish_write(struct evaluation *e, struct node_request *r, bool urgent);
/* True if the idempotency key settles the write.  Then it ends the reader and answers. */
bool scripts_replay_write(struct evaluation *e, struct node_request *r);

/* recover.c */
struct recovered {
    struct wal_recovered log;
    bool needs_base;        /* nothing can be served without a checkpoint */
    bool log_was_short;     /* the log is damaged, or ended before the engine */
    uint64_t lost_index;    /* a damaged log may have had commits up to here */
    bool log_was_healed;    /* it may lack entries that only the join brings back */
    bool accounts_in_doubt; /* an entry that may be committed changes users or roles */
    bool
        history_in_doubt; /* one is a compaction, which the engine may have carried out */
};
/*
 * Rebuilds the evaluated and published state from the engine and the log. Without a store
 * it replays the whole log and starts it. With a store it replays only what is known to
 * be committed, and the store thread does the rest.
 */
t4_status recover(struct evaluation *e, struct recovered *out, struct error *error);
/* Continues the replay up to `last`. Entries up to `commit` may be published. */
t4_status recover_more(struct evaluation *e, uint64_t last, uint64_t commit,
                       struct error *error);
/* Continues from an engine that was just seeded with this checkpoint. */
t4_status recover_from_seed(struct evaluation *e, const struct checkpoint_object *c,
                            struct error *error);
/* Discards the engine and starts from a checkpoint. Only before anything is served. */
t4_status recover_from_checkpoint(struct evaluation *e, const struct checkpoint_object *c,
                                  struct error *error);

/* A follower applies and publishes the committed entries up to `commit`. */
t4_status recover_follow(struct evaluation *e, struct wal_reader *reader, uint64_t commit,
                         struct error *error);
/* False if that call certainly will not wait for a flush. */
bool recover_may_wait(const struct evaluation *e, uint64_t commit);
/* Goes back to the published state. The requests after it have an unknown outcome. */
t4_status recover_roll_back(struct evaluation *e, struct error *error);

#endif
