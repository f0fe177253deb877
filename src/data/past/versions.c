/*
 * versions.c - the history of one key, over compactions and restores.
 *
 * A view has the versions down to the one that was current at its compacted revision.  The
 * next view begins just before that version, so we skip the log of the time in which the
 * key did not change.  We never skip a restore: the state that it replaced is history too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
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
