/*
 * merge_base.c - finds the base of a merge, and plans the keys that the source has changed.
 *
 * As in git, the base is the newest state that both sides contain.  If there are several,
 * and none contains the others, it is their merge.  A merge of a range moves the base only
 * there, so we look for it again at each bound of a recorded range.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/merge_int.h"

#define STATES_MAX 16u /* in one base; with more, the merge goes by versions */
#define THIRDS_MAX 16u /* records to read, besides those of the two sides */

/* A state, opened for reading.  A view moves only forward, so we keep its last answer. */
struct reader {
    struct merged_state state;
    struct past_database database;
    struct past_view *view; /* NULL: the state is no longer kept */
    uint64_t round, key;    /* when it was last chosen, and last read */
    t4_kv kv;
};

/* One state, or the merge of two bases.  Without `common`, the two must agree. */
struct base {
    struct reader *reader;
    const struct base *left, *right, *common;
};

struct bases {
    struct merge *merge;
    const struct merge_side *side[2 + THIRDS_MAX];
    struct merge_side third[THIRDS_MAX];
    size_t n_sides;
    struct reader reader[STATES_MAX];
    struct base node[2 * STATES_MAX];
    size_t n_nodes, n_states;

    const struct base *base; /* NULL: unknown, or no longer kept */
    struct t4_slice until;   /* it holds for keys below this one; empty: for all */
    uint64_t round, key;     /* count the choices of a base, and the keys */
    bool has_history;        /* the logs were searched for unrecorded merges */
    bool was_never_merged;
    bool has_undo; /* one side has undone a merge of the other */
    t4_status status;
    struct error *error;
};

/* --- reading a state ---------------------------------------------------------------- */

/* The database was removed, or its history has moved on. */
static bool
is_gone(t4_status status)
{
    return status == T4_E_NOTFOUND || status == T4_E_INVALID ||
           status == T4_E_COMPACTED || status == T4_E_FUTURE;
}

static void
close_reader(struct reader *r)
{
    past_close(r->view);
    travel_close(&r->database);
    r->view = NULL;
}

/* Opens the state in a database's history, or as its first checkpoint. */
static t4_status
open_in(struct bases *b, struct reader *r, struct branch_folder folder, bool as_first)
{
    const struct travel_context *c = b->merge->context;
    struct past_view_options o = travel_view_options(
        b->merge->request, (t4_moment){.revision = r->state.revision});
    struct branch_options branch = travel_branch_options(c);
    struct object_store *store = c->store;
    struct checkpoint_name first;
    t4_status status;

    /* The parent's store has only the first checkpoint of an outside branch. */
    if (!as_first && folder.id == object_folder(b->merge->source.database.store).id)
        store = b->merge->source.database.store;
    branch.store = r->database.store = object_view(store, folder);
    status = travel_open_log(c, &r->database, b->error);
    if (status == T4_OK && as_first) {
        status = branch_base(&branch, &first, b->error);
        o.moment.kept = &first;
    }
    /* Of a removed branch, only what its own branches need is left. */
    if (status == T4_OK && objectlog_lock(r->database.log)->move == MOVE_REMOVED &&
        (!as_first || folder.id != object_folder(b->merge->fork_database.store).id))
        status = T4_E_NOTFOUND;
    o.database = r->database;
    if (status == T4_OK)
        status = past_open(&b->merge->past, &o, &r->view, b->error);
    if (status != T4_OK || past_moment(r->view).revision != r->state.revision)
        close_reader(r);
    return is_gone(status) ? T4_OK : status;
}

/* A branch keeps its first checkpoint for ever, so we try those first. */
static t4_status
open_reader(struct bases *b, struct reader *r)
{
    const struct merged_state *wanted = &r->state;
    t4_status status = T4_OK;

    if (wanted->fork != 0)
        status = open_in(b, r, (struct branch_folder){wanted->database.id, wanted->fork},
                         true);
    if (status == T4_OK && r->view == NULL)
        status = open_in(b, r, wanted->database, false);
    if (status == T4_OK && r->view == NULL && wanted->database.id != 0)
        status = open_in(b, r, wanted->database, true);
    return status;
}

static struct base *
add_node(struct bases *b, struct base node)
{
    CHECK(b->n_nodes < 2 * STATES_MAX);
    b->node[b->n_nodes] = node;
    return &b->node[b->n_nodes++];
}

/* Returns NULL if the state cannot be read. */
static const struct base *
add_state(struct bases *b, const struct merged_state *state)
{
    struct reader *r = b->reader;
    bool is_open = false;

    if (b->status != T4_OK || ++b->n_states > STATES_MAX)
        return NULL;
    for (size_t i = 0; i < STATES_MAX && !is_open; i++) {
        is_open = merged_same_timeline(&b->reader[i].state, state) &&
                  b->reader[i].state.revision == state->revision;
        if (is_open || b->reader[i].round < r->round)
            r = &b->reader[i];
    }
    if (!is_open) {
        close_reader(r);
        *r = (struct reader){.state = *state};
        b->status = open_reader(b, r);
    }
    r->round = b->round;
    return r->view != NULL ? add_node(b, (struct base){.reader = r}) : NULL;
}

/* Returns NULL after a failure, or if the states of the base are in conflict. */
static const t4_kv *
read_base(struct bases *b, const struct base *base, struct t4_slice key)
{
    struct reader *r = base->reader;
    const t4_kv *left, *right, *common;

    if (r != NULL) {
        if (b->status == T4_OK && r->key != b->key)
            b->status = past_get(r->view, key, &r->kv, b->error);
        r->key = b->key;
        return b->status == T4_OK ? &r->kv : NULL;
    }
    left = read_base(b, base->left, key);
    right = read_base(b, base->right, key);
    if (left == NULL || right == NULL || past_same(left, right))
        return right != NULL ? left : NULL;
    common = base->common != NULL ? read_base(b, base->common, key) : NULL;
    if (common != NULL && past_same(left, common))
        return right;
    return common != NULL && past_same(right, common) ? left : NULL;
}

/* --- choosing the base -------------------------------------------------------------- */

/* Adds a state and all that it contains.  Only a database that went on from it knows that. */
static void
add_contents(const struct bases *b, const struct merged_state *state,
             struct merge_record *out)
{
    merge_record_add(out, state);
    for (size_t k = 0; k < b->n_sides; k++) {
        const struct merge_record *r = &b->side[k]->record;
        size_t n = merge_continues(b->side[k], state) ? r->n : 0;

        for (size_t i = 0; i < n && r->state[i].since <= state->revision; i++)
            merge_record_add(out, &r->state[i]);
    }
}

/* Reads the record of a state that neither side went on from, unless we have it. */
static void
read_third(struct bases *b, const struct merged_state *state)
{
    const struct travel_context *c = b->merge->context;
    struct merge_side *side;
    t4_status status;

    for (size_t k = 0; k < b->n_sides; k++)
        if (merge_continues(b->side[k], state))
            return;
    if (b->status != T4_OK || b->n_sides == 2 + THIRDS_MAX)
        return;
    b->side[b->n_sides] = side = &b->third[b->n_sides - 2];
    b->n_sides++;
    side->database.store = object_view(c->store, state->database);
    status = travel_open_log(c, &side->database, b->error);
    if (status == T4_OK && objectlog_lock(side->database.log)->move != MOVE_REMOVED)
        status = merge_side_read(b->merge, side, (t4_moment){.revision = state->revision},
                                 b->error);
    b->status = is_gone(status) ? T4_OK : status;
}

/* Drops the states that number `which` contains, by setting their revision to 0. */
static void
drop_contained(const struct bases *b, struct merge_record *common, size_t which,
               struct t4_slice key)
{
    struct merge_record contents = {0};

    add_contents(b, &common->state[which], &contents);
    for (size_t i = 0; i < common->n; i++) {
        const struct merged_state *inside =
            merge_newest(&contents, &common->state[i], key);

        if (i != which && inside != NULL && inside->revision >= common->state[i].revision)
            common->state[i].revision = 0;
    }
    merge_record_free(&contents);
}

/* Lists the states that both contain, and that no other such state contains. */
static void
find_newest_common(struct bases *b, const struct merge_record *x,
                   const struct merge_record *y, struct t4_slice key,
                   struct merge_record *out)
{
    struct merge_record common = {0};

    for (size_t i = x->n; i-- > 0;) {
        const struct merged_state *s = &x->state[i], *t;

        if (merge_newest(x, s, key) != s || (t = merge_newest(y, s, key)) == NULL)
            continue;
        merge_record_add(&common, t->revision < s->revision ||
                                          (t->revision == s->revision && t->fork != 0)
                                      ? t
                                      : s);
    }
    /* The two sides' own states usually contain all others, and need no further request. */
    for (int own = 1; own >= 0; own--)
        for (size_t i = 0; i < common.n; i++) {
            const struct merged_state *s = &common.state[i];

            if (s->revision == 0 ||
                own != (merge_continues(b->side[0], s) || merge_continues(b->side[1], s)))
                continue;
            if (!own)
                read_third(b, s);
            drop_contained(b, &common, i, key);
        }
    for (size_t i = 0; i < common.n; i++)
        if (common.state[i].revision != 0)
            merge_record_add(out, &common.state[i]);
    merge_record_free(&common);
}

/* Each call adds a state before it calls itself, so STATES_MAX bounds the depth. */
static const struct base *
find_base(struct bases *b, const struct merge_record *x, const struct merge_record *y,
          struct t4_slice key)
{
    struct merge_record newest = {0}, merged = {0};
    const struct base *base;

    find_newest_common(b, x, y, key, &newest);
    base = newest.n > 0 ? add_state(b, &newest.state[0]) : NULL;
    for (size_t i = 1; i < newest.n && base != NULL; i++) {
        struct base both = {.left = base, .right = add_state(b, &newest.state[i])};
        struct merge_record next = {0};

        add_contents(b, &newest.state[i - 1], &merged);
        add_contents(b, &newest.state[i], &next);
        if (both.right != NULL)
            both.common = find_base(b, &merged, &next, key);
        base = both.common != NULL ? add_node(b, both) : NULL;
        merge_record_free(&next);
    }
    merge_record_free(&merged);
    merge_record_free(&newest);
    return base;
}

static bool
contains(const struct merge_record *r, const struct merged_state *state,
         struct t4_slice key)
{
    const struct merged_state *newest = merge_newest(r, state, key);

    return newest != NULL && newest->revision >= state->revision;
}

/* Returns the state at the source's fork, if a restore has taken it from the target. */
static const struct merged_state *
find_undone_fork(const struct merge *m, struct t4_slice key)
{
    uint64_t child = object_folder(m->fork_database.store).id;

    for (size_t i = 0; i < m->source.record.n; i++) {
        const struct merged_state *s = &m->source.record.state[i];

        if (s->how == MERGED_CONTINUED && s->fork == child)
            return contains(&m->target.record, s, key) ? NULL : s;
    }
    return NULL;
}

/* Did that restore also take back work of other databases? */
static bool
undoes_merge(const struct merge *m, const struct merged_state *fork, struct t4_slice key)
{
    const struct merge_record *r = &m->source.record;

    for (size_t i = 0; i < r->n && r->state[i].since <= fork->revision; i++) {
        const struct merged_state *s = &r->state[i];

        if (s->database.id != fork->database.id && merged_has_key(s, key) &&
            !contains(&m->target.record, s, key))
            return true;
    }
    return r->trimmed > merge_shared_revision(&m->source, &m->target, key);
}

/*
 * What the source began with is not its change, so the target counts as containing the
 * fork even after a restore.  It will then also count as having undone the merges before
 * the fork, and would pass that on to their sources.  So the user must decide those.
 */
static const struct base *
find_recorded_base(struct bases *b, struct t4_slice key)
{
    const struct merge *m = b->merge;
    const struct merge_record *source = &m->source.record, *target = &m->target.record;
    const struct merged_state *fork = find_undone_fork(m, key);
    struct merge_record with_fork = {0};
    struct base both = {0};

    if (fork == NULL)
        return find_base(b, source, target, key);
    for (size_t i = 0; i < target->n; i++)
        merge_record_add(&with_fork, &target->state[i]);
    merge_record_add(&with_fork, fork);
    both.left = find_base(b, source, &with_fork, key);
    merge_record_free(&with_fork);
    if (both.left == NULL || !undoes_merge(m, fork, key))
        return both.left;
    both.right = find_base(b, source, target, key);
    return both.right != NULL ? add_node(b, both) : NULL;
}

/* Without records, the fork is the base only of a first merge. */
static const struct base *
find_unrecorded_base(struct bases *b)
{
    struct merge *m = b->merge;
    struct branch_folder child = object_folder(m->fork_database.store);

    if (!b->has_history)
        b->status = merge_find_earlier(m, &b->was_never_merged, b->error);
    b->has_history = true;
    m->has_gap = !b->was_never_merged;
    if (m->has_gap)
        return NULL;
    return add_state(b, &(struct merged_state){.database.id = child.parent,
                                               .revision = m->fork.revision,
                                               .fork = child.id});
}

static void
note_bound(struct bases *b, struct t4_slice key, struct t4_slice bound)
{
    if (slice_compare(bound, key) > 0 &&
        (b->until.len == 0 || slice_compare(bound, b->until) < 0))
        b->until = bound;
}

static void
choose_base(struct bases *b, struct t4_slice key)
{
    const struct merge *m = b->merge;
    /* undoes_merge() also looks at states that later ones cover. */
    bool needs_all = find_undone_fork(m, key) != NULL;

    b->round++;
    b->n_nodes = b->n_states = 0;
    b->base =
        merge_is_recorded(m, key) ? find_recorded_base(b, key) : find_unrecorded_base(b);
    b->until = m->hi;
    for (size_t k = 0; k < b->n_sides; k++) {
        const struct merge_record *r = &b->side[k]->record;

        for (size_t i = 0; i < r->n; i++)
            if (needs_all || !merge_record_covers(r, i + 1, &r->state[i])) {
                note_bound(b, key, r->state[i].lo);
                note_bound(b, key, r->state[i].hi);
            }
    }
}

/* --- planning ----------------------------------------------------------------------- */

/* Plans a key that the source has changed since the base, which is d->before. */
static bool
plan_change(void *bases, const t4_difference *d)
{
    struct bases *b = bases;
    struct merge *m = b->merge;
    const t4_kv *base = d->before, *theirs = d->after;
    const struct reader *r = b->base->reader;
    bool is_doubtful = false;

    /* A merge skips a key whose lease is missing, so the source may never have had it. */
    if (base == NULL || base->lease == 0 || base->mod_revision <= m->fork.revision ||
        (r != NULL && merge_continues(&m->source, &r->state)) ||
        (theirs != NULL && theirs->lease == base->lease))
        plan_add(&m->plan, d);
    else if (theirs != NULL)
        is_doubtful = theirs->mod_revision > m->fork.revision;
    else
        b->status = merge_may_have_deleted(m, base, &is_doubtful, b->error);
    if (is_doubtful)
        plan_add_conflict(&m->plan, d);
    return b->status == T4_OK;
}

/* Plans a key in which the target, d->before, differs from the source. */
static bool
plan_difference(void *bases, const t4_difference *d)
{
    struct bases *b = bases;
    t4_difference change = {.key = d->key, .after = d->after};
    const t4_kv *base;
    bool was_undone = false;

    if (b->has_undo)
        b->status = merge_plan_undone(b->merge, d, &was_undone, b->error);
    if (b->status != T4_OK || was_undone)
        return b->status == T4_OK;
    if (b->until.len > 0 && slice_compare(d->key, b->until) >= 0)
        choose_base(b, d->key);
    if (b->status == T4_OK && b->base == NULL)
        b->status = merge_by_versions(b->merge, d, b->error);
    if (b->status != T4_OK || b->base == NULL)
        return b->status == T4_OK;
    b->key++;
    base = read_base(b, b->base, d->key);
    if (base == NULL) {
        plan_add_conflict(&b->merge->plan, &change);
    } else if (!past_same(base, d->after != NULL ? d->after : &(t4_kv){0})) {
        change.before = past_existing(base);
        plan_change(b, &change);
    }
    return b->status == T4_OK;
}

static t4_status
open_side(struct merge *m, const struct merge_side *side, struct past_view **out,
          struct error *error)
{
    struct past_view_options o = travel_view_options(m->request, (t4_moment){0});

    o.database = side->database;
    o.moment = side->moment;
    return past_open(&m->past, &o, out, error);
}

t4_status
merge_plan(struct merge *m, struct error *error)
{
    struct bases *b = mem_zalloc(sizeof *b);
    struct past_view *source = NULL, *target = NULL;
    const struct reader *only;
    t4_status status;

    *b = (struct bases){
        .merge = m, .side = {&m->source, &m->target}, .n_sides = 2, .error = error};
    b->has_undo = merge_has_undo(m);
    choose_base(b, m->lo);
    only = b->base != NULL ? b->base->reader : NULL;
    m->plan.report->before =
        only != NULL ? past_moment(only->view)
                     : (t4_moment){m->fork.revision, (int64_t)m->fork.time_ms, 0};
    status = b->status == T4_OK ? open_side(m, &m->source, &source, error) : b->status;
    /* With one base for all keys, we need not read what the target has changed. */
    if (status == T4_OK && only != NULL && slice_equal(b->until, m->hi) && !b->has_undo)
        status = past_diff(only->view, source, plan_change, b, error);
    else if (status == T4_OK &&
             (status = open_side(m, &m->target, &target, error)) == T4_OK)
        status = past_diff(target, source, plan_difference, b, error);
    if (status == T4_OK)
        status = b->status;
    past_close(source);
    past_close(target);
    for (size_t i = 0; i < STATES_MAX; i++)
        close_reader(&b->reader[i]);
    for (size_t k = 2; k < b->n_sides; k++)
        merge_side_close(&b->third[k - 2]);
    mem_free(b);
    return status;
}
