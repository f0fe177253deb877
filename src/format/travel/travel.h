/*
 * travel.h - requests about the past and about branches, and their reports.
 *
 * The commands, libt4 and the transports all build a struct travel_request and receive a
 * t4_report (include/t4.h).  On the wire they are the messages of t4.v1.Branch.  Pure
 * functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_TRAVEL_TRAVEL_H
#define FORMAT_TRAVEL_TRAVEL_H

#include "base/buffer.h"
#include "base/owned.h"
#include "include/t4.h"

struct selection;

enum travel_op {
    TRAVEL_READ,    /* the keys at a moment */
    TRAVEL_HISTORY, /* the versions of one key */
    TRAVEL_DIFF,
    TRAVEL_WINDOW,  /* what can be restored */
    TRAVEL_RESTORE, /* in place: a range of keys, or without a key the whole database */
    TRAVEL_LIST,
    TRAVEL_FORK,
    TRAVEL_MERGE,
    TRAVEL_RESET,
    TRAVEL_PROMOTE,
    TRAVEL_UNFORK,
    TRAVEL_REVISIONS, /* who changed what */
    TRAVEL_ACTIVITY,  /* how many keys changed when */
    TRAVEL_MARK,
    TRAVEL_CHECKPOINT,
    TRAVEL_VERIFY,
    TRAVEL_COLLECT, /* garbage */
    TRAVEL_UNDO,    /* the change that the revision `at` made */
    TRAVEL_UNMARK,
    TRAVEL_CONTENTS,  /* what fills the database, and who writes it */
    TRAVEL_FORGET,    /* the history before `at` */
    TRAVEL_FORGOTTEN, /* what still holds that history */
    TRAVEL_SET,       /* a branch's expiry */
    TRAVEL_APPLY,     /* makes a range match `content` */
};

/* A server has a queue for each, so that none of them holds up another. */
enum travel_lane { LANE_READS, LANE_CHANGES, LANE_UPKEEP };

/* Who may ask for an operation on the server's own database, besides root. */
enum travel_right {
    OPEN_TO_ROOT,
    OPEN_TO_USERS,
    OPEN_TO_READERS, /* of its keys */
    OPEN_TO_WRITERS, /* of its keys, who may also read them */
    OPEN_TO_MONITORS,
    OPEN_TO_BACKUPS
};

/* The optional parts of a request. */
enum {
    WITH_KEYS = 1 << 0, /* a range, or objects */
    WITH_DRY_RUN = 1 << 1,
    WITH_DELETED_ONLY = 1 << 2,
    WITH_IF_REVISION = 1 << 3,
    WITH_FILTERS = 1 << 4, /* manager and labels */
    WITH_STORE = 1 << 5
};

struct travel_operation {
    const char *name; /* of the gRPC method, such as "Fork" */
    enum travel_lane lane;
    enum travel_right right;
    unsigned takes; /* WITH_* */
    bool writes;
    bool must_finish;   /* even if its caller gives up */
    const char *origin; /* if it writes keys: its name in the log, and in messages */
};
extern const struct travel_operation travel_operations[]; /* by enum travel_op */

/* Everything is borrowed, and zero is the default. */
struct travel_request {
    enum travel_op op;
    /* Names of branches.  NULL or empty: the database that receives the request. */
    const char *branch; /* the subject; in a diff, the side after */
    const char *other;  /* FORK: the parent; MERGE: the target; DIFF: the side before */
    t4_moment at;
    t4_moment before; /* DIFF: of `other`; REVISIONS, ACTIVITY: the start */
    const char *at_mark, *before_mark; /* labels, instead of these two moments */
    struct t4_slice key, range_end;    /* as in etcd; no key: all keys */
    /* Within that range, only these objects, such as "deployment/web" in "shop". */
    struct t4_slice object, name_space;
    struct t4_slice etcd_prefix; /* where the objects are; empty: as the database says */
    /* travel_run() makes this from those two, and narrows the range to it.  May be NULL. */
    struct selection *selection;
    struct t4_slice manager, labels; /* only such changes: see struct t4_filter */
    int64_t limit, max_bytes;        /* for the lists of the report */
    int64_t strategy;                /* T4_MERGE_* */
    int64_t expires_ms;              /* FORK, SET: from now */
    int64_t leases;                  /* FORK: an enum branch_leases */
    struct t4_slice root_password;   /* FORK: replaces all users with this root */
    struct t4_slice source_proof;    /* MERGE: see travel_prove_access() */
    const char *from_store;          /* MERGE, DIFF: the URL of an outside branch */
    bool keys_only, count_only, count_writes, skip_same;
    bool dry_run, with_users, keep_scripts;
    bool force, abort, keep_files;
    /* RESTORE, UNDO: write only keys that are missing now.  REVISIONS: only deletions. */
    bool deleted_only;
    struct {
        const char *accept; /* names of dangers, separated by commas */
        bool one_revision;  /* even for several objects of a kind */
        bool no_dependents; /* RESTORE: only list what a deletion took with it */
    } change;               /* RESTORE, UNDO, MERGE */

    /* RESTORE, MERGE, APPLY: write nothing if that would replace a change after this revision. */
    int64_t if_revision;
    size_t n_keys, n_ours, n_theirs, n_revisions;
    const struct t4_slice *keys;          /* RESTORE, UNDO: instead of a range */
    const struct t4_slice *ours, *theirs; /* MERGE: conflicts with their own strategy */
    const int64_t *revisions;             /* REVISIONS: only these */
    size_t n_ranges;
    const int64_t *ranges;           /* UNDO: pairs of a first and a last revision */
    struct t4_slice user;            /* REVISIONS: only this user's */
    const char *text;                /* MARK, UNMARK; CONTENTS: the grouping */
    int64_t period_ms, depth;        /* CONTENTS */
    int64_t buckets;                 /* ACTIVITY */
    bool oldest_first, with_changes; /* REVISIONS */
    bool skip_routine;               /* REVISIONS, DIFF */
    bool with_managers; /* of the transactions, in REVISIONS or with_origins */
    bool with_origins;  /* also report the transactions behind the listed keys */
    bool with_sizes, moment_only; /* WINDOW */
    bool deep;                    /* VERIFY */
    size_t n_listen, n_certificate_names;
    const struct t4_slice *listen, *certificate_names; /* FORK */
    bool needs_endpoint, is_outside, is_two_step;      /* FORK */
    bool never_expires;                                /* SET */
    struct t4_slice content;                           /* APPLY: see content.h */
    bool prune;                                        /* APPLY */

    /* These are not on the wire. */
    const char *only_branch; /* LIST: only the branches on the way to this one; or NULL */
    bool needs_no_time;      /* HISTORY: the report's `at` may lack its time */
    bool is_batch;           /* many pages, whose memory is charged already */
};

/* What each branch in a report really is. */
struct travel_branch {
    t4_branch common;
    size_t n_endpoints, n_certificate_names;
    const struct t4_slice *endpoints, *certificate_names;
    const char
        *parent_store;  /* after the fork of an outside branch; else NULL or empty */
    uint64_t parent_id; /* not on the wire */
};

static inline struct travel_branch *
travel_branch_of(const t4_branch *b)
{
    return (struct travel_branch *)(uintptr_t)b;
}

#define TRAVEL_LIST_MAX 10000      /* named keys or revisions, transactions, buckets */
#define TRAVEL_PAGE_MAX (32 << 20) /* the highest max_bytes */

static inline bool
travel_has_name(const char *name)
{
    return name != NULL && name[0] != '\0';
}

static inline const char *
travel_op_name(enum travel_op op)
{
    return travel_operations[op].name;
}

static inline bool
travel_op_writes(enum travel_op op)
{
    return travel_operations[op].writes;
}

static inline bool
travel_names_objects(const struct travel_request *q)
{
    return q->object.len > 0 || q->name_space.len > 0;
}

static inline bool
travel_filters_changes(const struct travel_request *q)
{
    return q->manager.len > 0 || q->labels.len > 0;
}

/* An undo of a period or a list of revisions, and not of the one revision `at`. */
static inline bool
travel_undoes_many(const struct travel_request *q)
{
    return q->op == TRAVEL_UNDO &&
           (q->n_revisions > 0 || q->before.revision > 0 || q->before.time_ms > 0 ||
            travel_has_name(q->before_mark));
}

static inline bool
travel_names_keys(const struct travel_request *q)
{
    return q->key.len > 0 || q->n_keys > 0 || travel_names_objects(q);
}

/*
 * Without these fields, the answer would be to a wider request.  A server refuses fields that
 * it does not know, and the report's `selected` lets a client check that too.
 */
static inline bool
travel_selects(const struct travel_request *q)
{
    return travel_names_objects(q) || q->with_changes ||
           (q->op == TRAVEL_REVISIONS && q->deleted_only) ||
           (q->op == TRAVEL_DIFF && q->skip_routine);
}

/* True for a restore that does not replace the whole database. */
static inline bool
travel_restores_keys(const struct travel_request *q)
{
    return q->op == TRAVEL_RESTORE && travel_names_keys(q);
}

static inline int64_t
travel_first_revision(const t4_transaction *t)
{
    return t->first_revision > 0 ? t->first_revision : t->revision;
}

/* How many transactions a restore, an undo or a merge has written; 0 or 1 for a single one. */
static inline int64_t
travel_count_written(const t4_report *r)
{
    int64_t n = 0;

    for (size_t i = 0; i < r->n_transactions; i++)
        n += r->transactions[i]->revision - travel_first_revision(r->transactions[i]) + 1;
    return n;
}

/* --- building a report -------------------------------------------------------------- */

t4_report *travel_report_new(void); /* free it with owned_free() */
/* Each appends a zeroed element to one list. */
t4_kv *travel_add_kv(t4_report *r);
t4_difference *travel_add_change(t4_report *r);
t4_difference *travel_add_conflict(t4_report *r);
t4_branch *travel_add_branch(t4_report *r); /* its strings are empty */
t4_period *travel_add_period(t4_report *r);
t4_transaction *travel_add_transaction(t4_report *r);
t4_script_change *travel_add_script_change(t4_report *r);
t4_difference *travel_add_transaction_change(t4_report *r, t4_transaction *t);
t4_tally *travel_add_tally(t4_report *r);
t4_warning *travel_add_warning(t4_report *r);
t4_contents *travel_add_contents(t4_report *r);
void travel_add_problem(t4_report *r, struct t4_slice text); /* copies it */
void travel_add_danger(t4_report *r, struct t4_slice name);
/* Returns a copy that belongs to the report. */
const char *travel_text(t4_report *r, const char *text);

/* --- the wire ----------------------------------------------------------------------- */

void travel_request_encode(struct buffer *out, const struct travel_request *q);
void travel_report_encode(struct buffer *out, const t4_report *r);
/* Both copy all but a request's `content`.  Free the result with owned_free().  NULL: malformed. */
struct travel_request *travel_request_decode(enum travel_op op, struct t4_slice message);
t4_report *travel_report_decode(struct t4_slice message);

#endif
