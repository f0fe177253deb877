/*
 * plan_int.h - what plan.c, apply.c, expiry.c, parts.c, review.c, steps.c, stored.c and triggers.c share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_PLAN_INT_H
#define TRAVEL_PLAN_INT_H

#include "format/wire/decode.h"
#include "travel/revival.h"

/* What a probe writes in an item's place. */
enum stand_in { AS_PLANNED, AS_NOTHING, AS_DELETION };

struct item {
    t4_kv wanted, base;
    t4_kv planned;        /* `wanted` before any revise() */
    struct t4_slice note; /* for revise() */
    int64_t strategy;     /* this key's own; T4_MERGE_FAIL: the request's applies */
    int64_t seen; /* its mod_revision at if_revision; 0: it did not exist; -1: unknown */
    bool is_left_out; /* the triggers take care of it */
    bool is_doubtful; /* `base` cannot tell whether the target has changed it */
    bool is_guess; /* the source of a merge may have deleted it, or never have had it */

    struct travel_turn turn;

    /* What the last comparison with the target found. */
    t4_tally *tally;      /* of its kind, if it changes and a format knows it */
    int64_t found, lease; /* its mod_revision, or 0; and the lease that it gets */
    bool is_reviewed;     /* it changes, or would if a conflict were decided */
    bool is_counted;      /* among the report's changes */
    bool is_observed;     /* stored.c has noted a write to it */
    bool is_in_conflict;  /* it changed between the first transaction and its own */
    bool lacks_lease;     /* which ended in that time */
    bool is_new;          /* the target lacks the key */
    bool is_leased;       /* the target's key has a lease */
    bool has_successor;   /* the target has created it again, so it is not written */
    bool differs;         /* from the target's, which the plan may replace */
    bool has_diverged;    /* the target of a merge has changed it too */

    /* For the probes of triggers.c. */
    bool is_probed;  /* it was in the plan when they ran */
    bool is_covered; /* writing it may fire a trigger */
    bool
        is_withheld; /* a comparison has skipped it, or found a conflict that it did not win */
    bool is_contested;      /* a comparison has found a conflict, whoever won it */
    enum stand_in stand_in; /* unless it is left out */
    bool is_held_back;      /* from the next run; after a probe, same as is_left_out */
    bool is_written;        /* by the plan itself */
    bool is_altered;        /* written by the plan, but it ended up with another value */
    bool is_missed;         /* the triggers alone do not give it the wanted value */
    bool is_disputed;       /* a client may have written it too, so it is a conflict */
    bool follows_expiry;    /* triggers write it when a key of p->expiry expires */
    bool is_explained;      /* and that alone gives it the wanted value */
    struct t4_slice effect; /* in the last probe's response; empty if it has none */
};

/* The state that a plan meets: a node's newest one, or a view of the store. */
struct target {
    struct evaluation *evaluation;
    struct mvcc_reader reader;
    struct buffer ikey;

    struct past_view *view;
    struct buffer leases; /* ids, big endian and sorted */
};

/* How a plan reaches its target.  Steps share one, because opening it takes long. */
struct plan_access {
    bool has_leader;
    struct travel_leader leader;

    /* For dry runs without a node.  The keys of their steps must ascend. */
    struct past past;
    struct target target;
    bool has_scripts;
};

/* The sizes of a report's lists. */
struct plan_listed {
    int64_t changes, conflicts;
};

/* For a plan of steps.c, which adds to the report of the earlier ones. */
struct plan_step {
    struct plan_access *access;
    t4_report earlier;                              /* a copy, from before this step */
    struct plan_listed earlier_bytes, listed_bytes; /* before, and after it */
    bool spares_successors; /* a key that was created again stays as it is */
    bool is_one_of_many;
    uint64_t earlier_puts, puts; /* bytes of a rehearsal: before this step, and with it */
    bool has_more;               /* further steps follow */
    uint32_t stage;              /* of its first key */
    /* Gets each key outside this step that triggers write in a probe.  May be NULL. */
    void (*note_triggered)(struct plan_step *step, struct t4_slice key);
};

static inline struct item *
items(const struct plan *p, size_t *n)
{
    *n = p->items.len / sizeof(struct item);
    return (struct item *)(void *)p->items.data;
}

static inline int64_t
revision_if_exists(const t4_kv *kv)
{
    return kv->version > 0 ? kv->mod_revision : 0;
}

/* Objects take several transactions, so a plan may not fit into one dry run. */
static inline bool
plan_is_too_large_to_try(const struct plan *p)
{
    return p->bytes > p->max_bytes;
}

static inline bool
plan_is_one_of_many(const struct plan *p)
{
    return p->step != NULL && p->step->is_one_of_many;
}

/* The dry run of a step lacks what triggers wrote for earlier ones, so nobody may see it. */
static inline bool
plan_stays_untried(const struct plan *p)
{
    return p->request->dry_run && (plan_is_too_large_to_try(p) ||
                                   (plan_is_one_of_many(p) && !p->triggers.is_unseen));
}

/* --- plan.c ------------------------------------------------------------------------- */

/* Does the request want such a change? */
bool plan_takes(const struct travel_request *q, const t4_difference *d);
/* Can one plan hold this much?  The sizes are those of struct plan. */
bool plan_fits(const struct travel_context *c, uint64_t bytes, uint64_t object_bytes,
               uint64_t base_bytes);
/* Like plan_add().  Returns NULL if the plan does not keep the key. */
struct item *plan_add_item(struct plan *p, const t4_difference *d, struct t4_slice note);
/* Lets the next dry run begin with the lowest key again. */
void plan_close_view(struct plan_access *a, t4_report *report);
void plan_end_access(struct plan_access *a, struct revival *revival, t4_report *report);
struct item *plan_find(const struct plan *p, struct t4_slice key);
/* Charges the caller for the plan, with that many copies of its values. */
void plan_hold(struct plan *p, unsigned copies);
/* Explains a failure of the engine.  NOTFOUND becomes OK. */
t4_status plan_engine_status(t4_status status, struct error *error);
/* A view ignores the stamp. */
t4_status plan_read(struct target *t, struct t4_slice key, uint64_t stamp, t4_kv *out,
                    struct error *error);
/* Appends the item's write to an array of operations.  Returns its size. */
uint64_t plan_add_operation(struct buffer *operations, const struct item *item);
/* Returns NULL if no format knows the key.  The plan counts only when it is done. */
t4_tally *plan_tally(struct plan *p, const t4_kv *kv);
void plan_add_to_tally(t4_tally *t, bool is_new, bool is_deleted); /* t may be NULL */
/* Takes the item's change out of the report's totals, but not out of its list. */
void plan_uncount(struct plan *p, struct item *item);
/* Must this key stay as it is, because it exists again? */
bool plan_spares(const struct plan *p, const t4_kv *now, const t4_kv *wanted);
/* A transaction without operations, for a struct travel_write. */
struct node_request plan_request(const struct plan *p);
void plan_set_operations(struct node_request *r, const struct buffer *operations);
/* Frees the response, and returns the revision in its header. */
int64_t plan_take_response(struct node_request *r, struct buffer *copy);
/* A dry run that the caller does not see. */
t4_status plan_submit_unseen(struct plan *p, struct buffer *response,
                             struct error *error);

/* --- apply.c ------------------------------------------------------------------------ */

/* [commit role] After a real transaction's comparison: refuses the dangers of an apply. */
t4_status apply_check_dangers(const struct plan *p, struct error *error);

/* --- expiry.c ----------------------------------------------------------------------- */

/* `leases` has ids, big endian and sorted. */
bool plan_lists_lease(const struct buffer *leases, int64_t id);
/* True if the source's only change to this key is that its lease has ended. */
bool expiry_explains(const struct plan *p, const struct item *item);
/* [commit role] Finds the keys whose expiry would fire a trigger in the target. */
t4_status expiry_compare(struct plan *p, struct target *t, struct error *error);
/* True if the plan may include what triggers wrote for an expiry. */
bool expiry_is_unsure(const struct plan *p);
void expiry_warn(const struct plan *p);

static inline const struct t4_slice *
slices_in(const struct buffer *array, size_t *n)
{
    *n = array->len / sizeof(struct t4_slice);
    return (const struct t4_slice *)(const void *)array->data;
}

/* --- triggers.c --------------------------------------------------------------------- */

/* [commit role] After a comparison: must plan_leave_to_triggers() come before any write? */
bool plan_needs_probes(struct plan *p);
t4_status plan_leave_to_triggers(struct plan *p, struct error *error);
/* [commit role] After a probe's comparison: replaces p->operations with what it tries. */
void plan_shape_probe(struct plan *p);
void plan_warn_of_triggers(const struct plan *p);
/* [commit role] After a real transaction's comparison: refuses it if that danger remains. */
t4_status plan_check_triggers(const struct plan *p, struct error *error);
/* The same for a change whose rehearsal has found the danger. */
t4_status plan_refuse_unsure(const struct travel_context *c,
                             const struct travel_request *q, struct error *error);
/* Refuses a change whose own keys cannot be told from those of the triggers. */
t4_status plan_cannot_tell(const struct travel_request *q, struct error *error);

/* --- review.c ----------------------------------------------------------------------- */

/*
 * Adds a danger of the whole request, unless another step has.  PRECONDITION: it is new, and
 * stops the request as in travel_review().
 */
t4_status plan_add_danger(const struct travel_context *c, const struct travel_request *q,
                          t4_report *report, const char *name, const char *text,
                          struct error *error);

/* --- stored.c ----------------------------------------------------------------------- */

/* [commit role] Forgets what earlier attempts have observed. */
void stored_forget(struct plan *p);
/* [commit role] Notes what triggers make of the transaction that is being admitted. */
void stored_observe(struct plan *p, struct evaluation *e);
/* Corrects the report with those notes, after the last transaction. */
void stored_list(struct plan *p);

/* --- parts.c ------------------------------------------------------------------------ */

/* [commit role] Moves what must wait from p->operations to p->turns.  Returns the bytes that stay. */
uint64_t parts_divide(struct plan *p);
/* Follows the first transaction, which got `revision`, and writes p->turns. */
t4_status parts_write(struct plan *p, int64_t revision, struct error *error);

#endif
