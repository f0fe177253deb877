/*
 * run.c - checks a request and passes it to its operation.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "node/published.h"
#include "travel/travel_int.h"

static travel_fn *const operations[] = {
    [TRAVEL_READ] = travel_read,
    [TRAVEL_HISTORY] = travel_history,
    [TRAVEL_DIFF] = travel_diff,
    [TRAVEL_MERGE] = travel_merge,

    [TRAVEL_WINDOW] = travel_window,
    [TRAVEL_RESTORE] = travel_restore,
    [TRAVEL_UNDO] = travel_undo,
    [TRAVEL_APPLY] = travel_apply,

    [TRAVEL_LIST] = travel_branches,
    [TRAVEL_FORK] = travel_fork,
    [TRAVEL_RESET] = travel_reset,
    [TRAVEL_PROMOTE] = travel_promote,
    [TRAVEL_UNFORK] = travel_unfork,
    [TRAVEL_SET] = travel_set,

    [TRAVEL_REVISIONS] = travel_revisions,
    [TRAVEL_ACTIVITY] = travel_activity,
    [TRAVEL_CONTENTS] = travel_contents,
    [TRAVEL_MARK] = travel_mark,
    [TRAVEL_UNMARK] = travel_unmark,

    [TRAVEL_CHECKPOINT] = travel_checkpoint,
    [TRAVEL_VERIFY] = travel_verify,
    [TRAVEL_COLLECT] = travel_collect,
    [TRAVEL_FORGET] = travel_forget,
    [TRAVEL_FORGOTTEN] = travel_forgotten,
};

static int
members_set(t4_moment m, const char *mark)
{
    return (m.revision != 0) + (m.time_ms != 0) + (m.checkpoint != 0) +
           travel_has_name(mark);
}

static bool
is_valid(t4_moment m, const char *mark)
{
    return members_set(m, mark) <= 1 && m.revision >= 0 && m.time_ms >= 0 &&
           m.checkpoint >= 0;
}

static const char *
check_lists(const struct travel_request *q)
{
    if (q->n_keys + q->n_ours + q->n_theirs + q->n_revisions + q->n_ranges >
        TRAVEL_LIST_MAX)
        return "the request names more than 10,000 keys or revisions";
    if (q->n_keys > 0 && q->key.len > 0)
        return "a restore takes either a range or a list of keys";
    if (q->n_keys > 0 && travel_names_objects(q))
        return "a restore takes either objects or a list of keys";
    for (size_t i = 0; i < q->n_keys; i++)
        if (q->keys[i].len == 0 || q->keys[i].len > KEY_BYTES_MAX)
            return "a key is empty or longer than 16 KiB";
    return NULL;
}

static const char *
check_options(const struct travel_request *q)
{
    const struct {
        unsigned option;
        bool is_given;
        const char *refusal;
    } options[] = {
        {WITH_KEYS, q->key.len > 0, "this operation cannot be limited to some keys"},
        {WITH_KEYS, travel_names_objects(q),
         "this operation cannot be limited to some objects"},
        {WITH_DRY_RUN, q->dry_run, "this operation has no dry run"},
        {WITH_DELETED_ONLY, q->deleted_only,
         "a restore of only the deleted keys needs a range or a list of keys"},
        {WITH_IF_REVISION, q->if_revision > 0,
         "only a merge, an apply, an undo or a restore of some keys can depend on a "
         "revision"},
        {WITH_STORE, travel_has_name(q->from_store),
         "only a merge or a diff can read another store"},
        {WITH_FILTERS, travel_filters_changes(q),
         "this operation cannot select by manager or label"},
    };
    bool is_whole = q->op == TRAVEL_RESTORE && !travel_names_keys(q);
    unsigned takes = is_whole ? WITH_DRY_RUN : travel_operations[q->op].takes;

    for (size_t i = 0; i < sizeof options / sizeof options[0]; i++)
        if (options[i].is_given && !(takes & options[i].option))
            return options[i].refusal;
    return check_lists(q);
}

/* Returns what is wrong with the request, or NULL. */
static const char *
check(const struct travel_request *q)
{
    bool restores = travel_operations[q->op].right == OPEN_TO_WRITERS;

    if (!is_valid(q->at, q->at_mark) || !is_valid(q->before, q->before_mark))
        return "a moment is one positive revision, time or checkpoint, or one mark";
    if (q->limit < 0 || q->max_bytes < 0 || q->expires_ms < 0 || q->if_revision < 0)
        return "a limit, duration or revision is negative";
    if (q->strategy < T4_MERGE_FAIL || q->strategy > T4_MERGE_THEIRS)
        return "the strategy is unknown";
    if (q->leases < LEASES_KEEP || q->leases > LEASES_DROP)
        return "the choice for the leases is unknown";
    if (q->op == TRAVEL_SET && (q->never_expires == (q->expires_ms > 0) ||
                                q->expires_ms > BRANCH_LIFETIME_MAX_MS))
        return "a branch expires either after at most ten years, or never";
    if (q->key.len == 0 && q->range_end.len > 0)
        return "the range has an end but no key";
    if (restores && !range_is_single(q->range_end) && !range_is_open(q->range_end) &&
        slice_compare(q->key, q->range_end) >= 0)
        return "the range is empty";
    /* The key after the longest one has one more byte. */
    if (q->key.len > KEY_BYTES_MAX + !restores ||
        q->range_end.len > KEY_BYTES_MAX + !restores)
        return "the key is longer than 16 KiB";
    if (q->object.len + q->name_space.len > KEY_BYTES_MAX)
        return "the name of the object is longer than 16 KiB";
    if (q->op == TRAVEL_HISTORY && !travel_names_objects(q) &&
        (q->key.len == 0 || q->range_end.len > 0))
        return "a history needs exactly one key";
    if (q->op == TRAVEL_RESTORE && members_set(q->at, q->at_mark) == 0 &&
        !travel_names_objects(q))
        return "a restore needs a revision, a time, a checkpoint or a mark";
    if (q->op == TRAVEL_UNDO && q->at.revision < 2 && !travel_undoes_many(q))
        return "an undo needs the revision of a change, which is at least 2";
    if (q->root_password.len > PASSWORD_BYTES_MAX)
        return "the password is longer than 72 bytes";
    if (q->with_users && travel_restores_keys(q))
        return "users can only be restored with the whole database";
    if (q->op == TRAVEL_REVISIONS && (q->at.checkpoint | q->before.checkpoint) != 0)
        return "a list of revisions is bounded by revisions or times";
    return check_options(q);
}

t4_status
travel_wait_for_store(const struct travel_context *c, struct error *error)
{
    struct travel_write w = {
        .request = {.op = NODE_BARRIER, .object_durable = true, .ignores_loss = true}};
    t4_status status = travel_submit(c, c->node, &w, error);

    chain_free(&w.request.response);
    return status;
}

/* A restore may hold up writes, and the list that shows it must not wait behind them. */
static bool
must_wait_for_store(const struct travel_context *c, const struct travel_request *q)
{
    struct node_restore_view restore;

    if (c->node == NULL || c->node_options->standby != NULL)
        return false;
    node_restore_look(c->node, &restore);
    if (q->op == TRAVEL_FORGOTTEN) /* it reads no log */
        return false;
    return q->op != TRAVEL_WINDOW || q->moment_only || !restore.is_running;
}

/* A page must leave half of work_memory for the views that fill it. */
static int64_t
largest_page(const struct travel_context *c)
{
    uint64_t most = c->node_options->backlog_bytes / 8;
    uint64_t share = usage_capacity(travel_account(c), USAGE_WORK_MEMORY) / 2 /
                     (4u + (c->budget != NULL ? c->budget->cost.copies : 0u));

    return (int64_t)(share < most ? share : most);
}

t4_status
travel_select(const struct formats *formats, struct travel_request *q,
              struct error *error)
{
    t4_status status = selection_new(formats, q->object, q->name_space, q->key,
                                     q->range_end, &q->selection, error);

    if (q->selection != NULL)
        selection_range(q->selection, &q->key, &q->range_end);
    return status;
}

/* A child of a branch has the short name by which it was forked.  The report owns the result. */
static t4_status
expand_name(const struct travel_context *c, const char **name, t4_report *report,
            struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    char *full = NULL;
    t4_status status =
        *name != NULL ? branch_expand_name(&o, *name, &full, error) : T4_OK;

    if (full != NULL)
        *name = travel_text(report, full);
    mem_free(full);
    return status;
}

/*
 * Waits for the store, and sets the floor.  A server that has only just caught up may find a
 * later compaction, and the store must have reached that too.
 */
static t4_status
begin_reading(struct travel_context *c, const struct travel_request *q,
              struct past_floor *floor, struct error *error)
{
    enum travel_right right = travel_operations[q->op].right;
    bool has_floor = c->refuse_history != NULL &&
                     (right == OPEN_TO_READERS || right == OPEN_TO_WRITERS);
    int64_t before = has_floor ? node_compacted_revision(c->node) : 0;
    bool waits = must_wait_for_store(c, q);
    t4_status status = waits ? travel_wait_for_store(c, error) : T4_OK;

    if (status != T4_OK || !has_floor)
        return status;
    floor->revision = node_compacted_revision(c->node);
    c->floor = floor;
    return waits && floor->revision != before ? travel_wait_for_store(c, error) : T4_OK;
}

/* A list may end at the floor.  A request that needs what lies below it is refused. */
static t4_status
explain_floor(const struct travel_context *c, const struct travel_request *q,
              t4_report *report, t4_status status, struct error *error)
{
    bool wanted_only_that =
        status == T4_OK && q->op == TRAVEL_REVISIONS && report->n_transactions == 0 &&
        (q->n_revisions > 0 ||
         (q->at.revision > 0 && q->at.revision <= c->floor->revision));

    if (status == T4_E_COMPACTED || status == T4_E_NOTFOUND || wanted_only_that)
        return c->refuse_history(c->arg, c->floor->revision, error);
    if (status == T4_OK)
        travel_warn_once(report, "the history up to the compacted revision is left out; "
                                 "reading it needs the role root or t4:history");
    return status;
}

static t4_status
dispatch(struct travel_context *c, const struct travel_request *q, t4_report *report,
         struct error *error)
{
    const char *problem = check(q);
    int64_t most = largest_page(c);
    struct travel_request limited = *q;
    struct travel_outside outside = {0};
    struct past_floor floor = {0};
    bool is_from_batch = false;
    t4_status status;

    if (problem != NULL)
        return error_set(error, T4_E_INVALID, "%s", problem);
    if (begin_reading(c, q, &floor, error) != T4_OK) {
        c->floor = NULL;
        return error->status;
    }
    if (limited.max_bytes > most) /* the server has little memory */
        limited.max_bytes = most;
    status = travel_select(c->node_options->formats, &limited, error);
    /* A fork's name is new, and a source with a proof is no descendant. */
    if (status == T4_OK && q->op != TRAVEL_FORK && q->source_proof.len == 0)
        status = expand_name(c, &limited.branch, report, error);
    if (status == T4_OK)
        status = expand_name(c, &limited.other, report, error);
    if (status == T4_OK && travel_has_name(q->from_store) &&
        (status = travel_open_outside(c, &limited, &outside, error)) == T4_OK)
        c->outside = &outside;
    if (status == T4_OK)
        status = travel_find_marks(c, &limited, error);
    c->progress->request = *q;
    c->progress->request.at = limited.at;
    c->progress->request.before = limited.before;
    if (status == T4_OK &&
        !(is_from_batch = travel_take_page(c, &limited, operations[q->op], report)))
        status = operations[q->op](c, &limited, report, error);
    if (floor.was_hit)
        status = explain_floor(c, &limited, report, status, error);
    /* Once something is written, nothing may fail. */
    if (status == T4_OK && limited.with_origins && report->revision == 0)
        status = travel_origins(c, &limited, report, &(int64_t){0}, error);
    if (status == T4_OK && !is_from_batch)
        travel_note_page(c, &limited, report);
    if (status == T4_OK && q->op != TRAVEL_VERIFY)
        travel_check_times(c, q, report);
    report->selected = travel_selects(q);
    c->outside = NULL;
    c->floor = NULL;
    branch_source_close(&outside.source);
    selection_free(limited.selection);
    return status;
}

t4_status
travel_run(const struct travel_context *c, const struct travel_request *q,
           t4_report *report, struct error *error)
{
    struct node_options options = *c->node_options;
    struct travel_progress progress = {0};
    struct travel_context own = *c;
    struct formats *formats;
    t4_status status =
        formats_with_prefix(options.formats, q->etcd_prefix, &formats, error);

    if (formats != NULL) {
        options.formats = formats;
        own.node_options = &options;
    }
    if (own.progress == NULL)
        own.progress = &progress;
    if (status == T4_OK)
        status = dispatch(&own, q, report, error);
    if (progress.has_begun)
        status = travel_end_progress(&own, report, status, error);
    report->etcd_prefix = owned_copy(owned_of(report), formats_prefix(options.formats));
    buffer_free(&progress.record);
    formats_free(formats);
    return status;
}
