/*
 * trim.c - replaces the oldest segment with a copy of its end.
 *
 * A quiet database has months of history in one segment, along with its newest entry.  The copy
 * gets the segment's name in one rename, so a crash leaves one of the two.  To a start, the
 * result looks as if older segments had been dropped.  Open readers go on in the old file.
 *
 * Entry point: wal_trim().  Any thread may call it, but only one at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/memory.h"
#include "format/entry.h"
#include "log/wal/wal_int.h"

#define WRITE_BYTES (1024u * 1024)

struct trim {
    struct wal *w;
    size_t position;
    uint64_t cuts; /* of the log, when the old segment was finished */
    /* It keeps the old segment from being dropped, and its file open during the rename. */
    struct wal_reader *reader;
    struct segment *copy;
    struct buffer frames; /* not written yet; they end at copy->end */
    char path[PATH_BYTES], temporary[PATH_BYTES + 8];
};

/* --- the copy ----------------------------------------------------------------------- */

static t4_status
write_frames(struct trim *t, struct error *error)
{
    struct env *env = t->w->env;
    t4_status status = env->pwrite(env->state, t->copy->file, t->frames.data,
                                   t->frames.len, t->copy->end - t->frames.len, error);

    buffer_clear(&t->frames);
    return status;
}

/* The first entry is the last that goes.  The start frame needs its revision. */
static t4_status
copy_entry(struct trim *t, uint64_t *index, struct error *error)
{
    struct segment *s = t->copy;
    size_t at = t->frames.len;
    struct t4_slice bytes;
    struct entry e;
    t4_status status = wal_reader_next(t->reader, s->last_index, index, &bytes, error);

    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_E_BUSY : status; /* the log was cut */
    CHECK(entry_head(bytes, &e)); /* or its frame would be invalid */
    if (*index == s->log_end) {
        s->before_revision = e.revision;
        frame_append_start(&t->frames, &(struct frame){.generation = s->generation,
                                                       .term = s->term,
                                                       .log_end = s->log_end,
                                                       .first_index = s->first_index,
                                                       .revision = e.revision});
    } else {
        frame_append_entry(&t->frames, bytes);
    }
    /* The next segment has the object frontier. */
    frame_finish(t->frames.data + at, s->salt, s->end, *index - (*index > s->log_end), 0);
    s->end += t->frames.len - at;
    return t->frames.len >= WRITE_BYTES || *index == s->last_index
               ? write_frames(t, error)
               : T4_OK;
}

static t4_status
write_copy(struct trim *t, struct error *error)
{
    struct segment *s = t->copy;
    struct env *env = t->w->env;
    t4_status status;

    env->random(env->state, &s->salt, sizeof s->salt);
    env->unlink(env->state, t->temporary, NULL);
    status =
        env->open(env->state, t->temporary, ENV_CREATE | ENV_EXCLUSIVE, &s->file, error);
    for (uint64_t index = 0; status == T4_OK && index < s->last_index;)
        status = copy_entry(t, &index, error);
    s->bytes = (s->end + MARK_FRAME_BYTES + SEGMENT_HEADER_BYTES - 1) /
               SEGMENT_HEADER_BYTES * SEGMENT_HEADER_BYTES;
    if (status == T4_OK)
        status = segment_fill(t->w, s, error);
    if (s->file != NULL)
        env->close(env->state, s->file);
    s->file = NULL;
    return status;
}

/* --- the replacement ---------------------------------------------------------------- */

/* Sets t->copy if the oldest segment has entries on both sides of `index`. */
static t4_status
plan_copy(struct trim *t, uint64_t index, struct error *error)
{
    struct wal *w = t->w;
    const struct segment *s = NULL;
    t4_status status = T4_E_BUSY;

    mutex_lock(&w->write_lock);
    mutex_lock(&w->lock);
    t->position = w->dropped;
    if (w->started && w->segments[t->position]->live)
        s = w->segments[t->position];
    mutex_unlock(&w->lock);
    if (s != NULL && s->first_index > index)
        status = T4_OK;
    else if (s != NULL && s->last_index > index)
        status = segment_finish(w, t->position, error);
    if (status == T4_OK && s->first_index <= index) {
        t->cuts = atomic_load(&w->cuts);
        t->copy = mem_alloc(sizeof *t->copy);
        *t->copy = (struct segment){.number = s->number,
                                    .started = true,
                                    .log_end = index,
                                    .first_index = index + 1,
                                    .generation = s->generation,
                                    .term = s->term,
                                    .live = true,
                                    .last_index = s->last_index,
                                    .end = SEGMENT_HEADER_BYTES};
    }
    mutex_unlock(&w->write_lock);
    return status;
}

/* Where the disk is nearly full, the copy would take the room that deletes need. */
static t4_status
check_room(const struct trim *t, struct error *error)
{
    struct wal *w = t->w;
    uint64_t bytes;

    if (!wal_nospace(w) &&
        (w->env->free_space(w->env->state, w->options.dir, &bytes, NULL) != T4_OK ||
         bytes / 2 > t->reader->cursor.segment->end))
        return T4_OK;
    return error_set(error, T4_E_NOSPACE, "the disk has no room for a copy of %s",
                     t->path);
}

static t4_status
replace(struct trim *t, struct error *error)
{
    struct wal *w = t->w;
    t4_status status = T4_E_BUSY;

    mutex_lock(&w->write_lock);
    mutex_lock(&w->open_lock);
    if (w->opening == 0 && t->cuts == atomic_load(&w->cuts))
        status = w->env->rename(w->env->state, t->temporary, t->path, error);
    if (status == T4_OK) {
        struct segment *old;

        mutex_lock(&w->lock);
        old = t->copy->replaced = w->segments[t->position];
        w->segments[t->position] = t->copy;
        mem_free(old->points.at);
        old->points = (struct points){0};
        mutex_unlock(&w->lock);
        t->copy = NULL;
    }
    mutex_unlock(&w->open_lock);
    mutex_unlock(&w->write_lock);
    return status;
}

t4_status
wal_trim(struct wal *w, uint64_t index, struct error *error)
{
    struct trim t = {.w = w};
    t4_status status = plan_copy(&t, index, error);
    uint64_t number;

    if (t.copy == NULL)
        return status;
    number = t.copy->number;
    segment_path(w, number, t.path);
    snprintf(t.temporary, sizeof t.temporary, "%s.tmp", t.path);
    status = wal_reader_open_at(w, index, &t.reader, error);
    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && t.reader->cursor.segment->number != number))
        status = T4_E_BUSY; /* it has been dropped or cut since */
    if (status == T4_OK)
        status = check_room(&t, error);
    if (status == T4_OK)
        status = write_copy(&t, error);
    if (status == T4_OK)
        status = replace(&t, error);
    if (status != T4_OK)
        w->env->unlink(w->env->state, t.temporary, NULL);
    else if (w->env->sync_dir(w->env->state, w->options.dir, error) != T4_OK)
        status = wal_dead(w, error);
    else
        segment_unflag(w, number);
    wal_reader_close(t.reader);
    segment_free(w, t.copy);
    buffer_free(&t.frames);
    return status;
}
