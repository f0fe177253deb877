/*
 * run.h - carries out requests about the past and about branches.
 *
 * The service calls travel_run() on a worker.  A command that works on a store calls it
 * directly.  It blocks, and any number of threads may call it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_RUN_H
#define TRAVEL_RUN_H

#include "format/travel/travel.h"
#include "node/node.h"
#include "plugin/formats/formats.h"

struct past_floor;
struct travel_host;
struct travel_outside;
struct travel_pages;
struct travel_progress;

struct travel_server {
    uint64_t id;
    char name[ADDRESS_BYTES];
    bool is_reachable;
};

struct travel_context {
    struct env *env;
    struct object_store *store;    /* of the database that receives the request */
    const char *tmp;               /* a folder for temporary files */
    uint64_t timeout_ns;           /* for one request to the store */
    const _Atomic bool *cancelled; /* ends long reads; may be NULL */
    bool takes_over;    /* a temporary node takes the lock as a new server would */
    bool needs_no_lock; /* it only reads, and also from a store whose lock is lost */
    struct t4_slice root_hash; /* of the request's root_password */
    struct origin origin;
    /* Engine, plugins and limits for the node that writes to an idle database. */
    const struct node_options *node_options;

    /* Only for commands; each may be NULL. */
    const char *data_dir; /* of this database or, with a built-in store, of main */
    const char *wal_dir;  /* its log, which may be ahead of the store's */
    void (*say)(const char *text); /* what the operator must do */

    /* Only for the service. */
    struct node *node;              /* the open database */
    const struct travel_host *host; /* NULL: this process serves no branches */
    struct travel_pages *pages;
    struct budget *budget; /* for the report; its account also pays for the rest */
    bool is_confined; /* the request may only name this database and its descendants */
    /* Checks the caller's permission again, at the place `e` in the log if that is given. */
    enum etcd_error (*admit)(void *arg, struct evaluation *e);
    /* Adds the keys that the operation has found to what admit() checks, and checks them now. */
    enum etcd_error (*admit_keys)(void *arg, const struct t4_slice *keys, size_t n);
    /* Asks about one T4_ACCESS_*, and audits nothing.  Set it together with is_limited. */
    bool (*may_access)(void *arg, uint32_t access, struct t4_slice key,
                       struct t4_slice range_end);
    /* Appends what the next leader needs to check the caller's rights.  May be NULL. */
    void (*save_caller)(void *arg, struct evaluation *e, struct buffer *out);
    /* For travel_finish(): takes that back, for may_access() and describe().  False: it is damaged. */
    bool (*load_caller)(void *arg, struct t4_slice user, struct t4_slice saved);
    /* True once nobody waits for the result.  Any thread.  May be NULL. */
    bool (*is_abandoned)(void *arg);
    bool *
        has_begun; /* set when a change must be finished without its caller; may be NULL */
    /* Tells triggers who the caller is.  May be NULL. */
    void (*describe)(void *arg, struct evaluation *e, struct t4_caller *out);
    /* Fills in the cluster's servers, at most SERVERS_MAX, and returns their number. */
    uint32_t (*list_servers)(void *arg, struct travel_server *out);
    void *arg;
    const bool
        *is_limited; /* the caller is not root; admit() updates it.  May be NULL. */
    /* The caller may not read below the compacted revision.  NULL: it may. */
    t4_status (*refuse_history)(void *arg, int64_t compacted, struct error *error);
    enum etcd_error *refusal; /* receives the error if `node` refuses something */
    const struct usage_refusal *
        *limit; /* receives the reason if the account has no memory */

    /* travel_run() sets these. */
    struct travel_progress *progress;
    struct past_floor *floor;
    const struct travel_outside *outside; /* NULL unless the request has from_store */
    uint64_t scan_bytes;                  /* as in struct past */
    struct routine_groups *routine;       /* of a batch; otherwise NULL */
};

/* What a database has read ahead for clients that page through its past.  Any thread. */
struct travel_pages *travel_pages_new(void);
void travel_pages_free(struct travel_pages *p); /* NULL is allowed */

/*
 * Sets q->selection, which the caller frees, and narrows the range to it.  The result depends
 * only on the arguments, so the check of permissions sees the range that travel_run() uses.
 */
t4_status travel_select(const struct formats *formats, struct travel_request *q,
                        struct error *error);

/* Fills *report, which comes from travel_report_new(). */
t4_status travel_run(const struct travel_context *c, const struct travel_request *q,
                     t4_report *report, struct error *error);

/*
 * Finishes the change that a crash or a failover interrupted in c->node, if there is one, and
 * logs the result.  After a temporary failure it pauses, and has the node ask again.
 */
void travel_finish(const struct travel_context *c);

/*
 * Restores the moment of a RESTORE request into an empty store.  A dry run may have no
 * target.  Only the command offers this: a client must not choose where a server writes.
 */
t4_status travel_copy(const struct travel_context *c, const struct travel_request *q,
                      struct object_store *target, bool keep_revisions,
                      int64_t above_revision, t4_report *report, struct error *error);

/*
 * A server merges from its parent or a sibling only for a caller that could read that
 * database anyway.  The proof is the random put id of the source's manifest, which only the
 * store reveals.  It is valid until the manifest changes.
 */
t4_status travel_prove_access(const struct travel_context *c, const char *name,
                              uint8_t proof[PUT_ID_BYTES], struct error *error);

#endif
