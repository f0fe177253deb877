/*
 * diff.c - compares two views without reading the files that they share.
 *
 * A key that occurs only in shared files has the same versions in both views.  So only the
 * keys of the other files and of the two logs are candidates.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/past/past_int.h"

static bool
has_file(const struct past_view *v, const struct sst_info *file)
{
    for (uint32_t i = 1; i < v->n_layers; i++) {
        const struct run_index *run = &v->layer[i].run->index;
        size_t which, end;

        run_find(run, file->first, file->first, &which, &end);
        if (which < end &&
            memcmp(run->sst[which].info.sha256, file->sha256, SHA256_BYTES) == 0)
            return true;
    }
    return false;
}

static void
mark_shared(struct past_view *v, const struct past_view *other)
{
    /* A file with versions that only one view sees is not the same for both. */
    uint64_t visible = v->stamp < other->stamp ? v->stamp : other->stamp;

    for (uint32_t i = 1; i < v->n_layers; i++) {
        const struct run_index *run = &v->layer[i].run->index;

        for (size_t k = 0; k < run->n; k++)
            v->layer[i].shared[k] = run->sst[k].info.max_stamp <= visible &&
                                    has_file(other, &run->sst[k].info);
    }
}

/* This moves past the newest version, so it first saves that value in `value`. */
static t4_status
count_writes(struct past_view *v, t4_kv *newest, struct buffer *value, t4_difference *d,
             struct error *error)
{
    t4_status status = T4_OK;
    t4_kv kv = *newest;

    buffer_clear(value);
    buffer_append_slice(value, newest->value);
    newest->value = buffer_slice(value);
    while (status == T4_OK && kv.mod_revision > v->since) {
        if (d->writes++ == 0)
            d->revision = kv.mod_revision;
        d->first_revision = kv.mod_revision;
        status = past_older(v, &kv, error);
    }
    return status;
}

t4_status
past_diff(struct past_view *before, struct past_view *after, past_difference_fn *fn,
          void *arg, struct error *error)
{
    struct buffer key = {0}, value = {0};
    t4_status status;

    mark_shared(before, after);
    mark_shared(after, before);
    for (;;) {
        t4_difference d = {0};
        t4_kv was, is;

        buffer_clear(&key);
        status = past_candidate(before, &key, error);
        if (status == T4_OK)
            status = past_candidate(after, &key, error);
        if (status != T4_OK || key.len == 0)
            break;
        d.key = buffer_slice(&key);
        if (past_skip(before, d.key)) {
            past_skip(after, d.key);
            continue;
        }
        status = past_get(before, d.key, &was, error);
        if (status == T4_OK)
            status = past_get(after, d.key, &is, error);
        if (status == T4_OK && after->since > 0)
            status = count_writes(after, &is, &value, &d, error);
        if (status != T4_OK)
            break;
        d.same = past_same(&was, &is);
        if (d.writes == 0 && d.same)
            continue;
        if (d.writes == 0 && after->since > 0) { /* a restore changed it */
            d.writes = 1;
            d.revision = d.first_revision =
                past_last_restore(&after->database, after->moment.revision);
        }
        d.before = past_existing(&was);
        d.after = past_existing(&is);
        if (!fn(arg, &d))
            break;
    }
    buffer_free(&key);
    buffer_free(&value);
    return status;
}
