/*
 * aside.c - see aside.h.
 *
 * The record is written before the manifest that drops the history, and shrinks only after one that
 * lists it again.  Whoever removes objects reads the manifest first, and the record second.
 *
 * Nothing else has to keep the record up to date.  It is void once t4 forget has begun, or the
 * log begins after all of its history, as it does after a re-seed or a detach.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/aside.h"

#include "base/log.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"
#include "format/text.h"

/* --- the record --------------------------------------------------------------------- */

#define KIND "t4-set-aside"
#define LINE(name, form, member) TEXT_LINE(name, TEXT_##form, struct aside, member)
#define NAME_LINE(name, form, member)                                                    \
    TEXT_LINE(name, TEXT_##form, struct checkpoint_name, member)

static const struct text_line head_lines[] = {
    LINE("lineage", ID, history.lineage),
    LINE("generation", NUMBER, history.generation),
    LINE("forget-index", NUMBER, history.forgetting.index),
    LINE("forget-compacted-by", NUMBER, history.forgetting.compacted_by),
    LINE("forget-unlisted", NUMBER, history.forgetting.is_unlisted),
    LINE("until-term", NUMBER, until_term),
    LINE("until-index", NUMBER, until_index),
    LINE("until-slot", NUMBER, until_slot),
    LINE("archive-slot", NUMBER, history.archive.next_slot),
    LINE("archive-term", NUMBER, history.archive.term),
    LINE("archive-hash", DIGEST, history.archive.hash),
    LINE("archive-index", NUMBER, history.archive.last_index),
    LINE("checkpoints", NUMBER, history.n_checkpoints),
    LINE("slots", NUMBER, n_slots),
    LINE("files", NUMBER, n_files),
};

static const struct text_line name_lines[] = {
    NAME_LINE("checkpoint-term", NUMBER, term),
    NAME_LINE("checkpoint-index", NUMBER, index),
    NAME_LINE("checkpoint-revision", NUMBER, revision),
    NAME_LINE("checkpoint-time-ms", NUMBER, time_ms),
    NAME_LINE("checkpoint-hash", DIGEST, sha256),
    NAME_LINE("restore-revision", NUMBER, restore.revision),
    NAME_LINE("restore-previous", NUMBER, restore.previous),
};

void
aside_encode(struct buffer *out, const struct aside *a)
{
    text_begin(out, KIND, 1);
    TEXT_LINES(out, head_lines, a);
    for (uint32_t i = 0; i < a->history.n_checkpoints; i++)
        TEXT_LINES(out, name_lines, &a->history.checkpoint[i]);
    for (uint32_t i = 0; i < a->n_slots; i++)
        text_u64(out, "slot", a->slot[i]);
    for (uint32_t i = 0; i < a->n_files; i++)
        text_bytes(out, "file", a->file[i], SHA256_BYTES);
    text_end(out);
}

bool
aside_decode(struct t4_slice text, struct aside *a)
{
    struct text_reader r;
    unsigned format;

    if (!text_open(&r, text, KIND, &format) || format != 1)
        return false;
    TEXT_READ_LINES(&r, head_lines, a);
    if (a->history.n_checkpoints > MANIFEST_CHECKPOINTS_MAX ||
        a->n_slots > REPORTED_SLOTS_MAX || a->n_files > ASIDE_FILES_MAX)
        return false;
    for (uint32_t i = 0; i < a->history.n_checkpoints; i++)
        TEXT_READ_LINES(&r, name_lines, &a->history.checkpoint[i]);
    for (uint32_t i = 0; i < a->n_slots; i++)
        a->slot[i] = text_read_u64(&r, "slot");
    for (uint32_t i = 0; i < a->n_files; i++)
        text_read_bytes(&r, "file", a->file[i], SHA256_BYTES);
    return text_close(&r);
}

static bool
is_valid(const struct aside *a, const struct manifest_object *m)
{
    const struct forgetting *then = &a->history.forgetting, *now = &m->forgetting;

    return a->history.lineage == m->lineage && m->archive.next_slot <= a->until_slot &&
           then->index == now->index && then->compacted_by == now->compacted_by &&
           (then->is_unlisted || !now->is_unlisted);
}

/* --- the object --------------------------------------------------------------------- */

#define READS_OF_DAMAGE 3

static t4_status
fetch(struct collector *g, struct buffer *text, struct error *error)
{
    /* A 404 may be wrong, so a listing confirms the first one. */
    return g->aside_state == ASIDE_ABSENT
               ? objectlog_fetch(g->log, ASIDE_KEY, OBJECT_TEXT_MAX, text, error)
               : objectlog_fetch_version(g->log, ASIDE_KEY, OBJECT_TEXT_MAX, text,
                                         &(struct t4_object_info){}, error);
}

t4_status
aside_read(struct collector *g, const struct manifest_object *m, struct error *error)
{
    struct aside *a = mem_alloc(sizeof *a);
    t4_status status = T4_E_CORRUPT;

    /* Without the record its history is deleted, so one bad read must not decide (I8). */
    for (int i = 0; i < READS_OF_DAMAGE && status == T4_E_CORRUPT; i++) {
        *a = (struct aside){};
        status = fetch(g, &g->aside_text, error);
        if (status == T4_OK && !aside_decode(buffer_slice(&g->aside_text), a))
            status = T4_E_CORRUPT;
    }
    if (status == T4_E_CORRUPT)
        LOG_WARN("the history that was set aside is lost, because its record is damaged",
                 "object", ASIDE_KEY, NULL);
    if (status != T4_OK || !is_valid(a, m)) {
        mem_free(a);
        a = nullptr;
    }
    if (status != T4_OK && status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
        return status;
    mem_free(g->aside);
    g->aside = a;
    g->aside_state = status == T4_E_NOTFOUND ? ASIDE_ABSENT : ASIDE_STORED;
    return T4_OK;
}

static t4_status
store(struct objectlog *log, const struct aside *a, const struct buffer *old,
      struct buffer *text, struct error *error)
{
    aside_encode(text, a);
    CHECK(text->len <= OBJECT_TEXT_MAX);
    return old != nullptr ? objectlog_exchange(log, ASIDE_KEY, buffer_slice(old),
                                               buffer_slice(text), error)
                          : objectlog_replace(log, ASIDE_KEY, buffer_slice(text), error);
}

/* No store deletes on a condition, so this looks once more just before. */
static t4_status
remove_unchanged(struct collector *g, struct error *error)
{
    struct buffer text = {};
    t4_status status = fetch(g, &text, error);

    if (status == T4_OK &&
        !slice_equal(buffer_slice(&text), buffer_slice(&g->aside_text)))
        status = T4_E_PRECONDITION;
    else if (status == T4_OK || status == T4_E_CORRUPT || status == T4_E_NOTFOUND)
        status =
            objectlog_remove(g->log, (struct t4_slice[]){slice_str(ASIDE_KEY)}, 1, error);
    buffer_free(&text);
    if (status == T4_OK)
        g->aside_state = ASIDE_ABSENT;
    return status;
}

t4_status
aside_save(struct checkpointer *c, struct error *error)
{
    struct collector *g = &c->collector;
    const struct manifest_object *m = objectlog_manifest(c->log);
    t4_status status = g->may_remove != nullptr ? g->may_remove(g->arg, error) : T4_OK;

    if (status != T4_OK)
        return status;
    c->dirty = true;
    if (g->aside != nullptr && aside_has_history(g->aside, m)) {
        struct buffer old = g->aside_text;

        g->aside_text = (struct buffer){};
        status = store(c->log, g->aside, &old, &g->aside_text, error);
        buffer_free(&old);
    } else {
        mem_free(g->aside);
        g->aside = nullptr;
        status = remove_unchanged(g, error);
    }
    /* A leader has set more history aside since we read the record. */
    return status == T4_E_PRECONDITION
               ? error_set(error, T4_E_UNAVAILABLE, "a server has changed " ASIDE_KEY)
               : status;
}

/* --- adding ------------------------------------------------------------------------- */

bool
aside_has_checkpoints(const struct aside *a, const struct manifest_object *m)
{
    for (uint32_t i = 0; i < a->history.n_checkpoints; i++)
        if (!list_has(m, &a->history.checkpoint[i]))
            return true;
    return false;
}

bool
aside_has_history(const struct aside *a, const struct manifest_object *m)
{
    return a->history.archive.next_slot < m->archive.next_slot ||
           aside_has_checkpoints(a, m);
}

bool
aside_names_file(const struct aside *a, const uint8_t hash[SHA256_BYTES])
{
    for (uint32_t i = 0; i < a->n_files; i++)
        if (memcmp(a->file[i], hash, SHA256_BYTES) == 0)
            return true;
    return false;
}

/* A listing does not show damage, so these must be read before any history returns. */
static void
add_lost(struct aside *a, uint64_t gap_end, const struct file_set *files)
{
    if (gap_end > 0 && (a->n_slots == 0 || a->slot[a->n_slots - 1] != gap_end - 1)) {
        a->n_slots += a->n_slots < REPORTED_SLOTS_MAX;
        a->slot[a->n_slots - 1] = gap_end - 1;
    }
    for (size_t i = 0; files != nullptr && i < files->n; i++)
        if (a->n_files < ASIDE_FILES_MAX && !aside_names_file(a, files->at[i].sha256))
            memcpy(a->file[a->n_files++], files->at[i].sha256, SHA256_BYTES);
}

/* After a jump, a checkpoint that is not listed may belong to a history that was abandoned. */
bool
aside_may_return(const struct aside *a, const struct manifest_object *m)
{
    return a->history.generation == m->generation ||
           manifest_lists(m, a->until_term, a->until_index);
}

static void
add_history(struct aside *a, const struct manifest_object *before,
            const struct manifest_object *next)
{
    struct manifest_object *h = &a->history;

    if (before->archive.next_slot < h->archive.next_slot)
        h->archive = before->archive;
    /* Nothing from before a restore may return without it, even if that is listed today. */
    for (const struct checkpoint_name *name = before->checkpoint;
         name < before->checkpoint + before->n_checkpoints; name++)
        if (list_has(next, name) ? checkpoint_is_restored(name)
                                 : name->index < next->newest.index)
            list_insert(h, name);
    if (aside_may_return(a, before)) {
        h->generation = next->generation;
        a->until_term = next->newest.term;
    }
    h->forgetting = next->forgetting;
    h->forgetting.is_unlisted = before->forgetting.is_unlisted;
    if (a->until_index < next->newest.index)
        a->until_index = next->newest.index;
    if (a->until_slot < next->newest.place.next_slot)
        a->until_slot = next->newest.place.next_slot;
    if (a->until_slot < next->archive.next_slot)
        a->until_slot = next->archive.next_slot;
}

t4_status
aside_add(struct objectlog *log, const struct manifest_object *before,
          const struct manifest_object *next, uint64_t gap_end,
          const struct file_set *lost_files, struct error *error)
{
    struct collector g = {.log = log};
    t4_status status = aside_read(&g, before, error);

    if (status != T4_OK) {
        collector_free(&g);
        return status;
    }
    if (g.aside == nullptr) {
        g.aside = mem_zalloc(sizeof *g.aside);
        g.aside->history.lineage = next->lineage;
        g.aside->history.generation = before->generation;
        g.aside->history.archive = before->archive;
    }
    add_history(g.aside, before, next);
    add_lost(g.aside, gap_end, lost_files);
    buffer_free(&g.aside_text);
    status = store(log, g.aside, nullptr, &g.aside_text, error);
    collector_free(&g);
    return status;
}

/* --- expiry ------------------------------------------------------------------------- */

/* Raises *first to the list's newest readable checkpoint that has left the window. */
static t4_status
find_first(struct checkpointer *c, const struct manifest_object *list,
           const struct window *w, struct checkpoint_object *first, struct error *error)
{
    for (const struct checkpoint_name *name = list->checkpoint;
         name < list->checkpoint + list->n_checkpoints && name->index > first->index;
         name++) {
        struct checkpoint_object o;
        t4_status status;

        if (name->time_ms + w->length_ms > w->end_ms)
            continue;
        status = objectlog_fetch_checkpoint(c->log, name, &o, error);
        if (status == T4_OK)
            *first = o;
        else if (status != T4_E_CORRUPT)
            return status;
    }
    return T4_OK;
}

/* Returns true if the record had anything older. */
static bool
begin_with(struct manifest_object *h, const struct checkpoint_object *first)
{
    uint32_t before = h->n_checkpoints;

    while (h->n_checkpoints > 0 &&
           h->checkpoint[h->n_checkpoints - 1].index < first->index)
        list_take_off(h, h->n_checkpoints - 1);
    if (h->archive.next_slot >= first->place.next_slot)
        return h->n_checkpoints < before;
    h->archive = first->place;
    return true;
}

t4_status
aside_shorten(struct checkpointer *c, const struct window *w, bool needs_room,
              bool *changed, struct error *error)
{
    struct collector *g = &c->collector;
    struct checkpoint_object first = {};

    *changed = false;
    if (g->aside_state != ASIDE_STORED)
        return T4_OK;
    if (g->aside != nullptr && !needs_room && w->length_ms > 0) {
        t4_status status = find_first(c, objectlog_manifest(c->log), w, &first, error);

        if (status == T4_OK)
            status = find_first(c, &g->aside->history, w, &first, error);
        if (status != T4_OK)
            return status;
        if (first.index < g->aside->until_index) {
            *changed = begin_with(&g->aside->history, &first);
            return T4_OK;
        }
    }
    mem_free(g->aside);
    g->aside = nullptr;
    *changed = true;
    return T4_OK;
}

t4_status
aside_save_shorter(struct checkpointer *c, struct error *error)
{
    t4_status status = aside_save(c, error);

    return status == T4_E_NOSPACE ? T4_OK : status; /* retiring makes room */
}
