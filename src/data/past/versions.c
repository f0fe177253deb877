/*
 * versions.c - the history of one key over compactions and restores, and single writes.
 *
 * A view has the versions down to the one that was current at its compacted revision.  The
 * next view begins just before that version, so we skip the log of the time in which the
 * key did not change.  We never skip a restore: the state that it replaced is history too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "data/past/past_int.h"

struct descent {
    past_difference_fn *fn;
    void *arg;
    int64_t next; /* the revision of the next view */
    /* What a restore left.  It is a change if the next view begins with something else. */
    int64_t restore;
    t4_kv restored;
};

static t4_status
report(const struct descent *h, const t4_kv *kv, int64_t revision)
{
    t4_difference d = {.key = kv->key, .after = past_existing(kv), .revision = revision};

    return h->fn(h->arg, &d) ? T4_OK : T4_DONE;
}

/* Only the oldest run drops deleted keys. */
int64_t
past_forgotten_below(const struct past_view *v)
{
    const struct past_run *oldest = v->layer[v->n_layers - 1].run;

    return oldest != NULL && oldest->index.compacted < v->compacted
               ? oldest->index.compacted
               : v->compacted;
}

static t4_status
read_versions(struct descent *h, struct past_view *v, struct t4_slice key,
              struct error *error)
{
    int64_t restore = past_last_restore(&v->database, v->moment.revision);
    t4_kv kv;
    t4_status status = past_get(v, key, &kv, error);

    if (status == T4_OK && h->restore > 0 && !past_same(&h->restored, &kv))
        status = report(h, &h->restored, h->restore);
    h->restore = 0;
    while (status == T4_OK && kv.mod_revision > v->compacted) {
        status = report(h, &kv, kv.mod_revision);
        if (status == T4_OK)
            status = past_older(v, &kv, error);
    }
    if (status != T4_OK)
        return status;
    if (kv.mod_revision > restore) {
        h->next = kv.mod_revision - 1;
        return report(h, &kv, kv.mod_revision);
    }
    if (restore == 0 || (kv.version == 0 && past_forgotten_below(v) > restore)) {
        h->next = past_forgotten_below(v) - 1;
        return T4_OK;
    }
    h->next = restore - 1;
    h->restore = restore;
    h->restored = kv;
    return T4_OK;
}

t4_status
past_history(struct past *p, const struct past_view_options *o, t4_moment *at,
             past_difference_fn *fn, void *arg, struct error *error)
{
    struct past_view_options options = *o;
    struct descent h = {.fn = fn, .arg = arg};
    struct past_view *v;
    t4_status status = past_open(p, &options, &v, error);

    if (status != T4_OK)
        return status;
    *at = v->moment;
    status = read_versions(&h, v, o->key, error);
    while (status == T4_OK && h.next > 0) {
        struct past_view *newer =
            v; /* it holds h.restored, and runs that we need again */

        options.moment = (struct history_moment){.revision = h.next};
        status = past_open(p, &options, &v, error);
        if (status == T4_OK)
            status = read_versions(&h, v, o->key, error);
        else if (status == T4_E_COMPACTED && h.restore > 0 && h.restored.version > 0)
            report(&h, &h.restored, h.restored.mod_revision);
        past_close(newer);
    }
    past_close(v);
    return status == T4_DONE || status == T4_E_COMPACTED ? T4_OK : status;
}

/* --- single writes ------------------------------------------------------------------ */

static uint32_t
checkpoints_below(const struct manifest_object *m, int64_t revision)
{
    uint32_t n = m->n_checkpoints;

    while (n > 0 && m->checkpoint[n - 1].revision < revision)
        n--;
    return m->n_checkpoints - n;
}

/* The order in which a view has them. */
static int
compare_writes(const void *a, const void *b)
{
    const struct past_write *x = a, *y = b;
    int order = slice_compare(x->key, y->key);

    return order != 0 ? order : (x->revision < y->revision) - (x->revision > y->revision);
}

t4_status
past_find_write(struct past_view *v, const struct past_write *w, past_write_fn *fn,
                void *arg, struct error *error)
{
    struct buffer value = {0};
    t4_status status = T4_OK;
    t4_kv before, after;

    if (w->revision <= v->compacted)
        return T4_OK;
    if (v->ikey.len == 0 ||
        !slice_equal(w->key, slice_of(v->ikey.data + 1, v->ikey.len - 1)))
        status = past_get(v, w->key, &after, error);
    v->below = (uint64_t)w->revision + 1;
    if (status == T4_OK)
        status = past_older(v, &after, error);
    if (status != T4_OK || after.mod_revision != w->revision)
        return status;
    buffer_append_slice(&value, after.value);
    after.value = buffer_slice(&value);
    status = past_older(v, &before, error);
    if (status == T4_OK)
        fn(arg, w,
           &(t4_difference){.key = w->key,
                            .before = past_existing(&before),
                            .after = past_existing(&after),
                            .revision = w->revision});
    buffer_free(&value);
    return status;
}

t4_status
past_find_writes(struct past *p, const struct past_database *d, struct past_write *writes,
                 size_t *n, struct past_view **view, past_write_fn *fn, void *arg,
                 struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(d->log);
    uint32_t interval = checkpoints_below(m, writes[0].revision);
    struct past_view_options o = {
        .database = *d, .since = INT64_MAX, .is_for_lookups = true};
    struct past_view *last = *view; /* it holds runs that we need again */
    struct buffer end = {0};
    size_t taken = 0;
    t4_status status;

    for (; taken < *n && checkpoints_below(m, writes[taken].revision) == interval;
         taken++) {
        if (writes[taken].revision > o.moment.revision)
            o.moment.revision = writes[taken].revision;
        if (writes[taken].revision <= o.since)
            o.since = writes[taken].revision - 1;
    }
    *n = taken;
    qsort(writes, taken, sizeof *writes, compare_writes);
    buffer_append_slice(&end, writes[taken - 1].key);
    buffer_append_u8(&end, 0);
    o.key = writes[0].key;
    o.range_end = buffer_slice(&end);
    status = past_open(p, &o, view, error);
    past_close(last);
    buffer_free(&end);
    for (size_t i = 0; i < taken && status == T4_OK; i++)
        if (i == 0 || compare_writes(&writes[i - 1], &writes[i]) != 0)
            status = past_find_write(*view, &writes[i], fn, arg, error);
    return status == T4_E_COMPACTED ? T4_OK : status;
}
