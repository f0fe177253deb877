/*
 * forget.c - see forget.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/forget.h"

#include <stdio.h>

#include "data/checkpoint/checkpoint_int.h"
#include "log/objectlog/damage.h"

/* --- checkpoints -------------------------------------------------------------------- */

static t4_status
forget_is_clean(struct objectlog *log, const struct forgetting *f,
                const struct checkpoint_object *o, bool *is_clean, struct error *error)
{
    struct run_index run;
    bool reaches;
    t4_status status;

    *is_clean = o->index >= f->compacted_by && o->compacted >= f->revision;
    if (!*is_clean || o->n_runs == 0)
        return T4_OK;
    if ((status = run_fetch(log, &o->run[o->n_runs - 1], &run, error)) != T4_OK)
        return status;
    *is_clean = run.compacted >= f->revision;
    reaches = run.last_index >= f->compacted_by || o->n_runs == 1;
    run_index_free(&run);
    if (!*is_clean || reaches)
        return T4_OK;
    /* The entries in between may have left no records. */
    if ((status = run_fetch(log, &o->run[o->n_runs - 2], &run, error)) != T4_OK)
        return status;
    *is_clean = run.first_index >= f->compacted_by;
    run_index_free(&run);
    return T4_OK;
}

bool
forget_pin_is_clean(struct objectlog *log, const struct forgetting *f,
                    const struct branch_line *line)
{
    struct checkpoint_object o;
    struct error ignored;
    bool is_clean = false;

    return line->checkpoint.index >= f->compacted_by &&
           objectlog_fetch_checkpoint(log, &line->checkpoint, &o, &ignored) == T4_OK &&
           forget_is_clean(log, f, &o, &is_clean, &ignored) == T4_OK && is_clean;
}

bool
forget_is_pinned(struct objectlog *log, const struct forgetting *f)
{
    const struct registry *r;
    bool is_pinned = objectlog_read_registry(log, &r, &(struct error){0}) != T4_OK;

    for (size_t i = 0; !is_pinned && i < r->n; i++)
        is_pinned = r->line[i].state != BRANCH_MAKING &&
                    !forget_pin_is_clean(log, f, &r->line[i]);
    return is_pinned;
}

/* --- archives ----------------------------------------------------------------------- */

struct straddlers {
    uint64_t slot;
    struct buffer keys; /* ARCHIVE_KEY_BYTES each */
};

static t4_status
note_straddler(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct straddlers *s = arg;
    char name[ARCHIVE_KEY_BYTES];
    uint64_t first, last;

    if (archive_key_parse(key, &first, &last) && first < s->slot && last >= s->slot) {
        archive_key(name, first, last);
        buffer_append(&s->keys, name, sizeof name);
    }
    return T4_OK;
}

/* An archive goes only as a whole, so one that reaches across a cut must not begin too early. */
static t4_status
can_cut_at(struct objectlog *log, const struct forgetting *f, uint64_t slot, bool *can,
           struct error *error)
{
    struct straddlers s = {.slot = slot};
    struct buffer object = {0};
    t4_status status = objectlog_walk_archives(log, note_straddler, &s, error);

    *can = true;
    for (size_t at = 0; status == T4_OK && *can && at < s.keys.len;
         at += ARCHIVE_KEY_BYTES) {
        const char *key = (const char *)s.keys.data + at;
        struct archive a = {0};

        status = objectlog_fetch(log, key, ARCHIVE_OBJECT_MAX, &object, error);
        *can = status == T4_OK &&
               archive_decode(slice_str(key), buffer_slice(&object), &a) == T4_OK &&
               a.begin.last_index >= f->index;
        archive_free(&a);
        if (status == T4_E_CORRUPT || status == T4_E_NOTFOUND)
            status = T4_OK;
    }
    buffer_free(&object);
    buffer_free(&s.keys);
    return status;
}

t4_status
forget_find_cut(struct objectlog *log, const struct forgetting *f, struct forget_cut *out,
                struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct chain_floor place[MANIFEST_CHECKPOINTS_MAX];
    struct checkpoint_object o = m->newest;
    struct checkpoint_run clean_base = {0};
    bool is_clean = true, can_cut = false;
    t4_status status = T4_OK;

    *out = (struct forget_cut){0};
    for (uint32_t i = 0; status == T4_OK && is_clean && i < m->n_checkpoints; i++) {
        if (i > 0)
            status = objectlog_fetch_checkpoint(log, &m->checkpoint[i], &o, error);
        /* Many checkpoints share a base, whose index may be large. */
        if (status == T4_OK &&
            (o.n_runs == 0 || o.index < f->compacted_by ||
             memcmp(o.run[o.n_runs - 1].sha256, clean_base.sha256, HASH_BYTES) != 0))
            status = forget_is_clean(log, f, &o, &is_clean, error);
        if (status == T4_E_CORRUPT && i > 0) { /* nothing shows that it is clean */
            is_clean = false;
            status = T4_OK;
        }
        if (status != T4_OK || !is_clean)
            break;
        if (o.n_runs > 0)
            clean_base = o.run[o.n_runs - 1];
        place[out->n_clean++] =
            o.place.next_slot >= m->archive.next_slot ? o.place : m->archive;
    }
    for (uint32_t n = out->n_clean; status == T4_OK && !can_cut && n > 0; n--) {
        status = can_cut_at(log, f, place[n - 1].next_slot, &can_cut, error);
        if (status == T4_OK && can_cut)
            *out =
                (struct forget_cut){out->n_clean, n, m->checkpoint[n - 1], place[n - 1]};
    }
    return status;
}

/* --- reports ------------------------------------------------------------------------ */

t4_status
forget_read_report(struct objectlog *log, uint64_t member_id,
                   struct forgotten_report *out, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(log);
    char key[FORGOTTEN_KEY_BYTES];
    struct buffer text = {0};
    t4_status status;

    forgotten_key(key, member_id);
    status = objectlog_fetch(log, key, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_E_CORRUPT ||
        (status == T4_OK &&
         (forgotten_decode(buffer_slice(&text), out) != T4_OK ||
          out->lineage != m->lineage || out->number != m->forgetting.number)))
        status = T4_E_NOTFOUND;
    buffer_free(&text);
    return status;
}

bool
forget_is_done(struct objectlog *log)
{
    struct forgotten_report r;

    return forget_read_report(log, FORGOTTEN_STORE, &r, &(struct error){0}) == T4_OK &&
           r.problem[0] == '\0';
}

static t4_status
note_saved_slot(void *report, struct t4_slice key, const struct t4_object_info *)
{
    struct forgotten_report *r = report;
    size_t used = strlen(r->unapplied);

    if (used + key.len + sizeof ", " <= sizeof r->unapplied)
        snprintf(r->unapplied + used, sizeof r->unapplied - used, "%s%.*s",
                 used > 0 ? ", " : "", (int)key.len, (const char *)key.data);
    r->n_unapplied++;
    return T4_OK;
}

t4_status
forget_write_report(struct objectlog *log, const struct forgetting *f,
                    const char *problem, bool is_pinned, struct error *error)
{
    struct forgotten_report r = {.lineage = objectlog_manifest(log)->lineage,
                                 .member_id = FORGOTTEN_STORE,
                                 .number = f->number,
                                 .is_pinned = is_pinned};
    char key[FORGOTTEN_KEY_BYTES];
    struct buffer text = {0};
    t4_status status = T4_OK;

    CHECK(problem[0] != '\0' || f->is_unlisted);
    snprintf(r.problem, sizeof r.problem, "%s", problem);
    if (problem[0] == '\0' && f->with_unapplied)
        status = collect_prefix(&(struct collector){0}, log, DAMAGED_SLOT_PREFIX, error);
    else if (problem[0] == '\0')
        status =
            objectlog_walk(log, DAMAGED_SLOT_PREFIX, NULL, note_saved_slot, &r, error);
    forgotten_key(key, FORGOTTEN_STORE);
    forgotten_encode(&text, &r);
    if (status == T4_OK)
        status = objectlog_replace(log, key, buffer_slice(&text), error);
    buffer_free(&text);
    return status;
}
