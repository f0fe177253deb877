/*
 * count_work.c - the engine thread keeps the stored counts up to date.
 *
 * A flush adds its creates and deletes to their intervals and to the journal, and reads no
 * key for that.  Between flushes the table is revised in slices: an interval that has grown,
 * has no count, or had mostly deleted keys is walked and cut anew, and small ones merge.  So
 * an engine without counts gets them in the same way, while the server runs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define LOAD_MAX (2 * INTERVAL_KEYS)
#define MERGED_MAX (3 * INTERVAL_KEYS / 2)
#define SLICE_STEPS (100u * INTERVAL_KEYS)
/* Cutting takes two steps per create.  With twice that, it keeps up with any flushes. */
#define STEPS_PER_CHANGE 4u

/* --- what is due -------------------------------------------------------------------- */

static bool
is_empty(const struct span *s)
{
    return slice_compare(buffer_slice(&s->lo), buffer_slice(&s->hi)) >= 0;
}

static void
span_add(struct span *s, struct t4_slice lo, struct t4_slice hi)
{
    bool was_empty = is_empty(s);

    if (was_empty || slice_compare(lo, buffer_slice(&s->lo)) < 0)
        buffer_assign(&s->lo, lo);
    if (was_empty || slice_compare(hi, buffer_slice(&s->hi)) > 0)
        buffer_assign(&s->hi, hi);
}

static void
span_free(struct span *s)
{
    buffer_free(&s->lo);
    buffer_free(&s->hi);
}

void
counts_init(struct counts *c)
{
    mutex_init(&c->lock);
    counts_restart(c);
}

void
counts_free(struct counts *c)
{
    span_free(&c->grown);
    span_free(&c->swept);
    buffer_free(&c->installed);
    for (uint32_t i = 0; i < DELETED_SPANS; i++)
        span_free(&c->deleted[i]);
    mutex_destroy(&c->lock);
}

void
counts_restart(struct counts *c)
{
    buffer_assign(&c->installed, KEYS_BEGIN);
    span_add(&c->swept, KEYS_BEGIN, KEYS_END);
}

void
mvcc_installed_below(struct mvcc *m, struct t4_slice ikey)
{
    struct counts *c = &m->counts;

    ikey = slice_min(ikey, KEYS_END);
    if (slice_compare(ikey, buffer_slice(&c->installed)) <= 0)
        return;
    span_add(&c->swept, buffer_slice(&c->installed), ikey);
    buffer_assign(&c->installed, ikey);
}

bool
counts_are_due(struct mvcc *m)
{
    const struct counts *c = &m->counts;

    return mvcc_flushed_index(m) > 0 &&
           (!is_empty(&c->grown) || !is_empty(&c->swept) || c->flushed_changes > 0 ||
            c->swept_compaction != mvcc_compacted_physically(m));
}

/* --- a flush ------------------------------------------------------------------------ */

/* Lists the memtable's changes in key order.  Those that need a missing key stay unknown. */
static t4_status
collect(struct mvcc_reader *r, const struct memtable *t, struct change *change, size_t *n)
{
    for (const struct memtable_key *k = memtable_seek(t, KEYS_BEGIN); k != NULL;
         k = memtable_key_next(k)) {
        if (!k->has_changes)
            continue;
        for (const struct memtable_version *v = k->newest; v != NULL; v = v->older) {
            enum key_change what = memtable_version_change(v);

            if (what == CHANGE_UNKNOWN && r->complete) {
                t4_status status = change_resolve(r, k, v, &what);

                if (status != T4_OK)
                    return status;
            }
            if (what != CHANGE_NONE)
                change[(*n)++] =
                    (struct change){memtable_key_slice(k), (int64_t)v->v.stamp, what};
        }
    }
    return T4_OK;
}

/* Applies the changes that belong to the group, and returns their number. */
static size_t
apply(struct counts *c, struct group *g, const struct change *change, size_t n)
{
    size_t done = 0;

    for (size_t i = 0; i < g->n; i++) {
        struct interval *in = &g->interval[i];
        struct t4_slice end = group_key(g, i + 1);
        size_t first = done;

        for (; done < n && slice_compare(change[done].ikey, end) < 0; done++) {
            in->keys += change_net(change[done].what);
            in->load += change[done].what == CHANGE_CREATES;
            if (change[done].what == CHANGE_UNKNOWN)
                in->changed = UNCOUNTED;
            else if (change[done].revision > in->changed)
                in->changed = change[done].revision;
        }
        if (done > first && (in->load > LOAD_MAX || in->changed == UNCOUNTED))
            span_add(&c->grown, group_key(g, i), end);
    }
    return done;
}

static t4_status
update_table(struct mvcc_reader *r, const struct count_head *head,
             const struct change *change, size_t n)
{
    struct group g = {0};
    t4_status status = T4_OK;

    for (size_t done = 0; done < n;) {
        status = group_find(r, head, change[done].ikey, &g);
        if (status == T4_OK)
            status = group_decode(r->mvcc, &g);
        if (status != T4_OK)
            break;
        done += apply(&r->mvcc->counts, &g, change + done, n - done);
        if (head->has_table)
            group_put(r->mvcc, head, &g);
    }
    group_free(&g);
    return status;
}

static t4_status
flush_changes(struct mvcc_reader *r, struct count_head *head, const struct memtable *t)
{
    struct change *change = mem_alloc(t->n_changes * sizeof *change);
    size_t n = 0, known = 0;
    t4_status status = collect(r, t, change, &n);

    if (status == T4_OK)
        status = update_table(r, head, change, n);
    while (known < n && change[known].what != CHANGE_UNKNOWN)
        known++;
    if (known == n)
        journal_put(r->mvcc, head, change, n);
    else
        head->since = t->last_revision;
    r->mvcc->counts.flushed_changes += n;
    mem_free(change);
    return status;
}

t4_status
counts_flush(struct mvcc *m, const struct memtable *t)
{
    struct count_head head;
    struct mvcc_reader r;
    t4_status status = mvcc_read_begin(m, &r);

    if (status != T4_OK)
        return status;
    status = count_head_read(&r, &head);
    if (status == T4_OK && t->n_changes > 0)
        status = flush_changes(&r, &head, t);
    head.flushed = t->last_index;
    if (status == T4_OK)
        count_head_put(m, &head);
    mvcc_read_end(&r);
    return status;
}

/* --- revising the table ------------------------------------------------------------- */

struct revising {
    struct mvcc_reader reader;
    struct count_head head;
    bool sweeps;
    struct t4_slice installed;
    struct buffer at, hi; /* what is left to do */
    uint64_t steps;
    struct group old, new;
    bool differs; /* `new` has to be written */
};

static bool
may_continue(const struct revising *p)
{
    return p->steps > 0 && slice_compare(buffer_slice(&p->at), buffer_slice(&p->hi)) < 0;
}

/* Appends an interval to the new group, or merges it with the last one there. */
static void
add(struct revising *p, struct t4_slice first, struct interval in)
{
    struct interval *last = p->new.n > 0 ? &p->new.interval[p->new.n - 1] : NULL;

    if (last == NULL || last->changed == UNCOUNTED || in.changed == UNCOUNTED ||
        last->load + in.load > MERGED_MAX) {
        group_append(&p->new, first, in);
        return;
    }
    last->keys += in.keys;
    last->load += in.load;
    last->changed = in.changed > last->changed ? in.changed : last->changed;
    p->differs = true;
}

/* Adds the piece that begins at p->at, takes it off the rest, and begins one at `end`. */
static void
end_piece(struct revising *p, struct interval *piece, struct interval *rest,
          struct t4_slice end)
{
    if (rest->changed < piece->changed) /* both are upper bounds */
        piece->changed = rest->changed;
    add(p, buffer_slice(&p->at), *piece);
    rest->keys -= piece->keys;
    take_steps(&p->steps, (uint64_t)piece->load);
    *piece = (struct interval){0};
    buffer_assign(&p->at, end);
}

/* Walks from p->at towards `end`, and adds new intervals until the steps run out. */
static t4_status
cut(struct revising *p, struct interval *rest, struct t4_slice end)
{
    struct interval piece = {0};
    struct buffer last = {0};
    struct mvcc_walk walk;
    t4_status status = T4_OK;

    mvcc_walk_engine(&walk, &p->reader, buffer_slice(&p->at), end, p->head.revision);
    while (p->steps > 0) {
        struct version v = {0};
        struct t4_slice ikey;
        int64_t changed;
        bool exists;

        status = mvcc_walk_step(&walk, &ikey, &v, &exists);
        if (status != T4_OK)
            break;
        if (piece.load == INTERVAL_KEYS) /* at the shortest key that parts the two */
            end_piece(p, &piece, rest,
                      slice_of(ikey.data, shared_bytes(buffer_slice(&last), ikey) + 1));
        changed = exists ? v.create_revision : (int64_t)v.stamp;
        piece.changed = changed > piece.changed ? changed : piece.changed;
        piece.keys += exists;
        if (++piece.load == INTERVAL_KEYS)
            buffer_assign(&last, ikey);
    }
    if (status == T4_E_NOTFOUND)
        end_piece(p, &piece, rest, end);
    mvcc_walk_end(&walk);
    buffer_free(&last);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
revise_interval(struct revising *p, struct interval in, struct t4_slice first,
                struct t4_slice end)
{
    struct t4_slice reach = in.changed == UNCOUNTED ? slice_min(end, p->installed) : end;
    bool is_due = may_continue(p) && slice_compare(end, buffer_slice(&p->at)) > 0;
    t4_status status;

    if (!is_due || slice_compare(first, reach) >= 0 ||
        !(in.changed == UNCOUNTED || in.load > LOAD_MAX ||
          (p->sweeps && in.load > 2 * in.keys))) {
        add(p, first, in);
        if (is_due)
            buffer_assign(&p->at, end);
        return T4_OK;
    }
    p->differs = true;
    buffer_assign(&p->at, first);
    status = cut(p, &in, reach);
    if (slice_compare(buffer_slice(&p->at), end) < 0) {
        in.load = LOAD_MAX + 1; /* so the next slice continues with it */
        add(p, buffer_slice(&p->at), in);
    }
    if (slice_equal(buffer_slice(&p->at), reach))
        buffer_assign(&p->at, end);
    return status;
}

/* Revises the group with ikey, and appends the result to the new group. */
static t4_status
revise_group(struct revising *p, struct t4_slice ikey)
{
    t4_status status = group_find(&p->reader, &p->head, ikey, &p->old);

    if (status == T4_OK)
        status = group_decode(p->reader.mvcc, &p->old);
    for (size_t i = 0; status == T4_OK && i < p->old.n; i++)
        status = revise_interval(p, p->old.interval[i], group_key(&p->old, i),
                                 group_key(&p->old, i + 1));
    take_steps(&p->steps, 1 + p->old.n / CHANGES_PER_STEP);
    buffer_assign(&p->new.end, buffer_slice(&p->old.end));
    return status;
}

/* Revises the group at p->at, together with the following ones while it is too short. */
static t4_status
revise_next(struct revising *p)
{
    struct mvcc *m = p->reader.mvcc;
    t4_status status;

    p->new.n = 0;
    p->differs = false;
    status = revise_group(p, buffer_slice(&p->at));
    while (status == T4_OK && p->new.n <= GROUP_INTERVALS / 4 && p->steps > 0 &&
           !slice_equal(buffer_slice(&p->new.end), KEYS_END)) {
        count_record_write(m, p->head.epoch, COUNT_TABLE, buffer_slice(&p->new.end),
                           NULL);
        p->differs = true;
        status = revise_group(p, buffer_slice(&p->new.end));
    }
    /* A database with a single interval needs no table. */
    if (status == T4_OK && p->differs && (p->head.has_table || p->new.n > 1)) {
        group_put(m, &p->head, &p->new);
        p->head.has_table = true;
    }
    return status;
}

/* Collects a slice.  *more_garbage: it is full before all old records are deleted. */
static t4_status
revise(struct mvcc *m, struct revising *p, bool *more_garbage)
{
    t4_status status = mvcc_read_begin(m, &p->reader);

    if (status != T4_OK)
        return status;
    p->installed = p->reader.complete ? KEYS_END : buffer_slice(&m->counts.installed);
    status = count_head_read(&p->reader, &p->head);
    if (status == T4_OK)
        status = journal_trim(&p->reader, &p->head, more_garbage);
    /* Unless the steps run out, each round ends behind the groups that it has changed. */
    while (status == T4_OK && may_continue(p))
        status = revise_next(p);
    if (status == T4_OK && m->job.n_ops > 0)
        count_head_put(m, &p->head);
    mvcc_read_end(&p->reader);
    group_free(&p->old);
    group_free(&p->new);
    return status;
}

static struct span *
choose_span(struct mvcc *m)
{
    struct counts *c = &m->counts;
    int64_t compacted = mvcc_compacted_physically(m);

    if (is_empty(&c->swept) && c->swept_compaction != compacted) {
        c->swept_compaction = compacted;
        span_add(&c->swept, KEYS_BEGIN, KEYS_END);
    }
    return is_empty(&c->grown) ? &c->swept : &c->grown;
}

t4_status
counts_work(struct mvcc *m, struct error *error)
{
    struct counts *c = &m->counts;
    struct span *span = choose_span(m);
    struct revising p = {.sweeps = span == &c->swept,
                         .steps = SLICE_STEPS + STEPS_PER_CHANGE * c->flushed_changes};
    bool more_garbage = false, writes;
    t4_status status;

    buffer_assign(&p.at, buffer_slice(&span->lo));
    buffer_assign(&p.hi, buffer_slice(&span->hi));
    mvcc_slice_clear(&m->job);
    status = revise(m, &p, &more_garbage);
    writes = status == T4_OK && m->job.n_ops > 0;
    if (writes)
        status = mvcc_slice_write_unsynced(m, mvcc_flushed_index(m), error);
    else if (status != T4_OK)
        error_set(error, status, "cannot read the storage engine to count its keys: %s",
                  status_text(status));
    if (status == T4_OK) {
        buffer_assign(&span->lo, buffer_slice(&p.at));
        c->flushed_changes = more_garbage;
    } else if (status == T4_E_NOSPACE) {
        /* The counts are still exact.  The compaction that makes room starts a sweep. */
        buffer_clear(&span->hi);
        c->flushed_changes = 0;
        status = T4_OK;
        writes = false;
    }
    buffer_free(&p.at);
    buffer_free(&p.hi);
    return status == T4_OK && !writes && !counts_are_due(m) ? T4_E_NOTFOUND : status;
}
