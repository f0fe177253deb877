/*
 * append.c - starts appending, writes groups, syncs, writes marks.
 *
 * A group is planned first: which frames go to which segment, and do those segments
 * exist?  Only then is anything written.  A full disk shows when a segment is created, so
 * the log is still unchanged.  On a file system that copies on write, writing itself may
 * find the disk full.  Then the written part is overwritten with zeros and synced,
 * because nothing of a refused group may come back.
 *
 * Entry points: wal_start(), wal_group_*(), wal_write(), wal_sync(), wal_mark(),
 * wal_zero_ahead(), wal_roll(), wal_close().  Runs on the sync thread (wal_group_*: on the
 * thread that owns the group).
 *
 * Invariants
 *  (1) synced_through in a frame is an index that was durable before the frame was
 *      written
 *  (2) a frame is written only where everything from there on is zero, or was written by
 *      this process since wal_start()
 *  (3) every segment keeps room for a mark
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/array.h"
#include "base/memory.h"
#include "format/entry.h"
#include "log/wal/wal_int.h"

#define PAGE_BYTES 4096u /* the size of a segment is a multiple of this */
#define SMALL_GROUP_BYTES (16u * 1024)
#define SMALL_GROUPS_MIN 8u
#define REWRITE_BYTES (64u * 1024)
#define ZERO_AHEAD_BYTES (512u * 1024)

t4_status
wal_dead(struct wal *w, struct error *error)
{
    if (atomic_exchange(&w->dead, true)) {
        if (error != NULL)
            error->status = T4_E_IO;
        return T4_E_IO;
    }
    if (error != NULL) {
        error->status = T4_E_IO;
        error_wrap(error, "the log cannot continue");
        error_hint(error, "after a failed write or sync, the content of the file is "
                          "unknown: check the disk and start the server again");
    }
    return T4_E_IO;
}

t4_status
wal_check_alive(struct wal *w, struct error *error)
{
    t4_status status;

    if (!atomic_load(&w->dead))
        return T4_OK;
    status = error_set(error, T4_E_IO, "the log in %s failed before", w->options.dir);
    error_hint(error, "check the disk and start the server again");
    return status;
}

/* --- starting ----------------------------------------------------------------------- */

struct leftovers {
    char **names;
    size_t count;
};

static void
take_leftover(void *arg, const char *name)
{
    struct leftovers *l = arg;
    size_t n = strlen(name);
    uint64_t number;
    char stem[32];

    if (n < 4 || n >= sizeof stem || strcmp(name + n - 4, ".tmp") != 0)
        return;
    memcpy(stem, name, n - 4);
    stem[n - 4] = '\0';
    if (!segment_name_parse(stem, &number) && strcmp(stem, "reserve") != 0)
        return;
    l->names = mem_realloc(l->names, (l->count + 1) * sizeof *l->names);
    l->names[l->count++] = mem_strdup(name);
}

/* Removes half-made files that a crash has left. */
static t4_status
remove_leftovers(struct wal *w, struct error *error)
{
    struct leftovers l = {0};
    char path[PATH_BYTES];
    t4_status status;

    status = w->env->list(w->env->state, w->options.dir, take_leftover, &l, error);
    for (size_t i = 0; i < l.count; i++) {
        wal_path(w, path, l.names[i]);
        if (status == T4_OK)
            status = w->env->unlink(w->env->state, path, error);
        mem_free(l.names[i]);
    }
    mem_free(l.names);
    return status;
}

/* Closes the segment that a running log leaves, unless wal_sync() will. */
static void
leave_segment(struct wal *w, size_t position)
{
    struct segment *s;

    mutex_lock(&w->lock);
    s = w->segments[position];
    mutex_unlock(&w->lock);
    if (s->file != NULL && !s->dirty) {
        w->env->close(w->env->state, s->file);
        s->file = NULL;
    }
}

static t4_status
prepare_dir(struct wal *w, struct error *error)
{
    char parent[PATH_BYTES];
    char *slash;
    t4_status status;

    status = w->env->mkdir(w->env->state, w->options.dir, error);
    if (status != T4_OK)
        return status;
    snprintf(parent, sizeof parent, "%s", w->options.dir);
    slash = strrchr(parent, '/');
    if (slash == NULL)
        strcpy(parent, ".");
    else
        slash[slash == parent] = '\0';
    /* Sync it even if it existed: an earlier process may have ended before it did so. */
    status = w->env->sync_dir(w->env->state, parent, error);
    if (status != T4_OK)
        return wal_dead(w, error);
    return remove_leftovers(w, error);
}

/* Writes a part of a segment again, with the same bytes, and syncs it. */
static t4_status
rewrite(struct wal *w, uint64_t number, uint64_t at, uint64_t end, struct error *error)
{
    struct env *env = w->env;
    char path[PATH_BYTES];
    struct env_file *file;
    t4_status status;

    segment_path(w, number, path);
    status = env->open(env->state, path, 0, &file, error);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status; /* it has just been dropped */
    buffer_clear(&w->scratch);
    for (size_t got = 1; status == T4_OK && got > 0 && at < end; at += got) {
        size_t n = end - at < REWRITE_BYTES ? end - at : REWRITE_BYTES;
        uint8_t *part = buffer_reserve(&w->scratch, n);

        status = env->pread(env->state, file, part, n, at, &got, error);
        if (status == T4_OK)
            status = env->pwrite(env->state, file, part, got, at, error);
    }
    if (status == T4_OK)
        status = env->datasync(env->state, file, error);
    env->close(env->state, file);
    return status == T4_OK || status == T4_E_NOSPACE ? status : wal_dead(w, error);
}

/*
 * The last process may have ended because a sync failed.  Linux then keeps the pages in its
 * cache, but counts them as written, so another sync would not save them.
 */
static t4_status
rewrite_last_group(struct wal *w, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = 0; w->doubtful_offset != 0 && i <= w->active && status == T4_OK;
         i++) {
        const struct segment *s;
        uint64_t at, end;

        mutex_lock(&w->lock);
        s = w->segments[i];
        end = s->live && s->number >= w->doubtful_number ? s->end : 0;
        mutex_unlock(&w->lock);
        at = s->number == w->doubtful_number ? w->doubtful_offset : SEGMENT_HEADER_BYTES;
        if (at < end)
            status = rewrite(w, s->number, at, end, error);
    }
    return status;
}

/* Writes and syncs the start frame in an open segment. */
static t4_status
write_start(struct wal *w, struct segment *s, uint64_t offset, const struct frame *start,
            struct error *error)
{
    t4_status status;

    buffer_clear(&w->scratch);
    frame_append_start(&w->scratch, start);
    frame_finish(w->scratch.data, s->salt, offset, start->first_index - 1,
                 w->object_frontier);
    status = w->env->pwrite(w->env->state, s->file, w->scratch.data, w->scratch.len,
                            offset, error);
    if (status == T4_E_NOSPACE)
        return status;
    if (status == T4_OK)
        status = w->env->datasync(w->env->state, s->file, error);
    return status == T4_OK ? T4_OK : wal_dead(w, error);
}

static void
begin_segment(struct wal *w, struct segment *s, const struct frame *start)
{
    ASSERT(mutex_is_held(&w->lock));
    s->started = s->live = s->indexed = true;
    s->clean = false;
    s->generation = w->generation;
    s->term = w->term;
    s->log_end = start->log_end;
    s->first_index = start->first_index;
    s->before_revision = start->revision;
    s->last_index = start->first_index - 1;
}

/* A start frame voids only older segments, so entries left in later ones would look like damage. */
static t4_status
replace_remains(struct wal *w, size_t after, struct error *error)
{
    t4_status status = T4_OK;
    struct segment *s;

    for (size_t i = after + 1; i < w->count && status == T4_OK; i++) {
        CHECK(!w->segments[i]->started);
        if (!w->segments[i]->clean)
            status = segment_ready(w, i, 0, &s, error);
    }
    return status;
}

static t4_status
start_log(struct wal *w, uint64_t generation, uint64_t term, struct error *error)
{
    uint64_t last = atomic_load(&w->written), offset = SEGMENT_HEADER_BYTES;
    bool gap = w->flushed > last, begins = gap || !w->continues;
    size_t position = w->active;
    struct segment *s = NULL;
    struct frame start;
    t4_status status;

    CHECK(w->damaged == SIZE_MAX); /* I3: wal_save_tail() comes first */
    status = wal_check_alive(w, error);
    if (status == T4_OK && !w->started) /* later, wal_prepare() may be creating a file */
        status = prepare_dir(w, error);
    if (status == T4_OK && !w->started) {
        status = rewrite_last_group(w, error);
        if (status == T4_E_NOSPACE && reserve_give_up(w)) /* the disk copies on write */
            status = rewrite_last_group(w, error);
    }
    if (status != T4_OK)
        return status;
    if (!w->started)
        reserve_check(w);
    /*
     * Continue the last segment only if there is room for the start frame and a final
     * mark.
     */
    if (!begins) {
        mutex_lock(&w->lock);
        s = w->segments[position];
        mutex_unlock(&w->lock);
        offset = s->end;
        begins = offset + START_FRAME_BYTES + MARK_FRAME_BYTES > s->bytes;
    }
    if (begins) {
        offset = SEGMENT_HEADER_BYTES;
        position = position == SIZE_MAX ? 0 : position + 1;
        if (!w->started)
            status = replace_remains(w, position, error);
        if (status == T4_OK)
            status = segment_ready(w, position, 0, &s, error);
    } else {
        status = segment_open(w, s, error);
    }
    if (status != T4_OK)
        return status;

    start = (struct frame){.generation = generation,
                           .term = term,
                           .log_end = last,
                           .first_index = gap ? w->flushed + 1 : last + 1,
                           .revision = gap ? -1 : w->last_revision};
    w->generation = generation;
    w->term = term;
    status = write_start(w, s, offset, &start, error);
    if (status != T4_OK)
        return status;

    if (begins && w->started)
        leave_segment(w, w->active);
    /* The frame is durable: only now may readers and later writes see the segment. */
    mutex_lock(&w->lock);
    if (begins)
        begin_segment(w, s, &start);
    if (gap)
        w->region = position;
    s->end = offset + START_FRAME_BYTES;
    w->active = position;
    mutex_unlock(&w->lock);
    w->last_revision = start.revision;
    w->started = w->marked = true;
    w->continues = true;
    atomic_store(&w->written, start.first_index - 1);
    atomic_store(&w->synced, start.first_index - 1);
    atomic_store(&w->wants, true);
    return progress_start(w, error);
}

t4_status
wal_start(struct wal *w, uint64_t generation, uint64_t term, struct error *error)
{
    ONE_WRITER(w);
    return start_log(w, generation, term, error);
}

t4_status
wal_sync_cut(struct wal *w, struct error *error)
{
    t4_status status;

    ONE_WRITER(w);
    if (w->continues)
        return T4_OK;
    status = progress_before_cut(w, error);
    return status == T4_OK ? start_log(w, w->generation, w->term, error) : status;
}

void
wal_close(struct wal *w)
{
    if (w == NULL)
        return;
    for (size_t i = 0; i < w->count; i++)
        segment_free(w, w->segments[i]);
    progress_close(w);
    mem_free(w->segments);
    mem_free(w->unsynced);
    mem_free(w->parts);
    buffer_free(&w->scratch);
    mutex_destroy(&w->lock);
    mutex_destroy(&w->create_lock);
    mutex_destroy(&w->open_lock);
    mutex_destroy(&w->write_lock);
    mem_free((char *)w->options.dir);
    mem_free(w);
}

/* --- groups ------------------------------------------------------------------------- */

static struct t4_slice
entry_in(const uint8_t *frame)
{
    return slice_of(frame + FRAME_HEADER_BYTES + 1, get_u32le(frame) - 1);
}

void
wal_group_add(struct wal_group *g, uint64_t index, int64_t revision,
              struct t4_slice entry)
{
    CHECK(index > 0 && (g->last_index == 0 || index == g->last_index + 1));
    if (g->last_index == 0) {
        g->first_index = index;
        g->first_revision = revision;
    }
    g->last_index = index;
    g->entries++;
    frame_append_entry(&g->frames, entry);
}

bool
wal_group_next(const struct wal_group *g, size_t *at, struct t4_slice *entry)
{
    if (*at >= g->frames.len)
        return false;
    *entry = entry_in(g->frames.data + *at);
    *at += frame_size_at(g->frames.data + *at);
    return true;
}

void
wal_group_clear(struct wal_group *g)
{
    buffer_clear(&g->frames);
    g->first_index = g->last_index = 0;
    g->first_revision = 0;
    g->entries = 0;
}

void
wal_group_free(struct wal_group *g)
{
    buffer_free(&g->frames);
    *g = (struct wal_group){0};
}

/* --- writing ------------------------------------------------------------------------ */

static struct part *
add_part(struct wal *w, struct segment *s, size_t position, uint64_t offset, size_t from)
{
    struct part *p;

    array_make_room(w->parts, w->part_count, w->part_capacity);
    p = &w->parts[w->part_count++];
    *p = (struct part){.segment = s,
                       .position = position,
                       .from = from,
                       .to = from,
                       .offset = offset,
                       .end = offset};
    return p;
}

/* Continues the plan in the next segment, and creates that if necessary. */
static t4_status
plan_roll(struct wal *w, uint64_t last, int64_t revision, size_t from, size_t frame,
          struct part **out, struct error *error)
{
    size_t position = (*out)->position + 1;
    struct segment *s;
    struct part *p;
    t4_status status;

    status = segment_ready(
        w, position, SEGMENT_HEADER_BYTES + START_FRAME_BYTES + frame + MARK_FRAME_BYTES,
        &s, error);
    if (status != T4_OK)
        return status;
    p = add_part(w, s, position, SEGMENT_HEADER_BYTES + START_FRAME_BYTES, from);
    p->starts = true;
    p->log_end = last;
    p->before_revision = revision;
    *out = p;
    return T4_OK;
}

/* *revision: in: of the newest entry so far; out: of the group's last entry. */
static t4_status
plan(struct wal *w, const struct wal_group *g, bool roll, int64_t *revision,
     struct error *error)
{
    uint64_t last = atomic_load(&w->written);
    size_t position = w->active;
    struct segment *active;
    struct part *p;

    mutex_lock(&w->lock);
    active = w->segments[position];
    mutex_unlock(&w->lock);
    w->part_count = 0;
    p = add_part(w, active, position, active->end, 0);
    roll = roll && active->last_index >= active->first_index;
    for (size_t at = 0, size; at < g->frames.len; at += size) {
        const uint8_t *frame = g->frames.data + at;
        struct entry e;

        size = frame_size_at(frame);
        if (!entry_head(entry_in(frame), &e) || e.index != last + 1)
            return error_set(error, T4_E_INVALID,
                             "the log ends at index %" PRIu64
                             ", but the next entry to write does not follow it",
                             last);
        if (roll || p->end + size + MARK_FRAME_BYTES > p->segment->bytes) {
            t4_status status = plan_roll(w, last, *revision, at, size, &p, error);

            if (status != T4_OK)
                return status;
            roll = false;
        }
        p->to = at + size;
        p->end += size;
        p->last_index = last = e.index;
        *revision = e.revision;
    }
    return T4_OK;
}

static t4_status
write_part(struct wal *w, struct wal_group *g, const struct part *p, struct error *error)
{
    struct segment *s = p->segment;
    uint64_t synced = atomic_load(&w->synced);
    t4_status status;

    if (p->starts) {
        struct frame start = {.generation = w->generation,
                              .term = w->term,
                              .log_end = p->log_end,
                              .first_index = p->log_end + 1,
                              .revision = p->before_revision};

        buffer_clear(&w->scratch);
        frame_append_start(&w->scratch, &start);
        frame_finish(w->scratch.data, s->salt, SEGMENT_HEADER_BYTES, synced,
                     w->object_frontier);
        status = w->env->pwrite(w->env->state, s->file, w->scratch.data, w->scratch.len,
                                SEGMENT_HEADER_BYTES, error);
        if (status != T4_OK)
            return status;
    }
    if (p->from == p->to)
        return T4_OK;
    /* The checksum covers the offset, which is only known now. */
    /* Recovery would take the next segment for lost if this one had no room for a mark. */
    CHECK(p->end + MARK_FRAME_BYTES <= s->bytes && synced < g->first_index);
    for (size_t at = p->from; at < p->to; at += frame_size_at(g->frames.data + at))
        frame_finish(g->frames.data + at, s->salt, p->offset + (at - p->from), synced,
                     w->object_frontier);
    return w->env->pwrite(w->env->state, s->file, g->frames.data + p->from,
                          p->to - p->from, p->offset, error);
}

static t4_status
write_zeros(struct wal *w, struct segment *s, uint64_t from, uint64_t to,
            struct error *error)
{
    uint8_t *zeros = mem_zalloc(to - from);
    t4_status status =
        w->env->pwrite(w->env->state, s->file, zeros, to - from, from, error);

    mem_free(zeros);
    return status;
}

/*
 * The disk was full in the middle of a group: removes every trace of its first n parts.
 */
static t4_status
undo(struct wal *w, size_t n, struct error *error)
{
    for (size_t i = 0; i < n; i++) {
        const struct part *p = &w->parts[i];
        uint64_t from = p->starts ? SEGMENT_HEADER_BYTES : p->offset;
        struct error own;
        t4_status status;

        status = write_zeros(w, p->segment, from, p->end, &own);
        if (status == T4_OK)
            status = w->env->datasync(w->env->state, p->segment->file, &own);
        if (status != T4_OK) {
            if (error != NULL)
                *error = own;
            return wal_dead(w, error);
        }
    }
    return T4_E_NOSPACE;
}

static void
add_points(struct segment *s, const struct part *p, const struct wal_group *g)
{
    uint64_t offset = p->offset;

    for (size_t at = p->from, size; at < p->to; at += size, offset += size) {
        const struct points *known = &s->points;
        struct entry e;

        size = frame_size_at(g->frames.data + at);
        if (offset <
            (known->count > 0 ? known->at[known->count - 1].offset : 0) + POINT_DISTANCE)
            continue;
        if (entry_head(entry_in(g->frames.data + at), &e))
            points_add(&s->points, offset, e.index, e.revision);
    }
}

/* The group is in the files: lets readers see it. */
static void
commit_plan(struct wal *w, const struct wal_group *g)
{
    mutex_lock(&w->lock);
    for (size_t i = 0; i < w->part_count; i++) {
        const struct part *p = &w->parts[i];
        struct segment *s = p->segment;

        if (p->starts) {
            struct frame start = {.log_end = p->log_end,
                                  .first_index = p->log_end + 1,
                                  .revision = p->before_revision};

            begin_segment(w, s, &start);
        }
        if (p->from == p->to)
            continue;
        add_points(s, p, g);
        s->end = p->end;
        s->last_index = p->last_index;
        if (s->before_revision < 0 && g->first_index == s->first_index)
            s->before_revision = g->first_revision;
        if (!s->dirty) {
            array_make_room(w->unsynced, w->unsynced_count, w->unsynced_capacity);
            w->unsynced[w->unsynced_count++] = s;
            s->dirty = true;
        }
    }
    if (w->parts[w->part_count - 1].position != w->active) {
        w->active = w->parts[w->part_count - 1].position;
        atomic_store(&w->wants, true);
    }
    mutex_unlock(&w->lock);
    if (w->part_count > 1)
        leave_segment(w, w->parts[0].position);
    /* This comes last: a reader that sees the new index must also find its segment. */
    atomic_store_explicit(&w->written, g->last_index, memory_order_release);
}

/*
 * The first write to an allocated block changes metadata, which the datasync must then
 * write too.  Writing zeros ahead pays for that once for many groups, but writes each block
 * twice.  So it is worthwhile only during a series of small groups.
 */
static void
note_group_size(struct wal *w, const struct wal_group *g)
{
    const struct part *p = &w->parts[w->part_count - 1];
    const struct segment *s = p->segment;

    w->small_groups = g->frames.len < SMALL_GROUP_BYTES ? w->small_groups + 1 : 0;
    atomic_store_explicit(&w->wants_zeros,
                          w->small_groups >= SMALL_GROUPS_MIN && s->zeroed < s->bytes &&
                              s->zeroed < p->end + SMALL_GROUP_BYTES,
                          memory_order_relaxed);
}

t4_status
wal_write(struct wal *w, struct wal_group *g, struct error *error)
{
    int64_t revision;
    struct error local;
    uint64_t begin;
    bool roll;
    t4_status status;

    ONE_WRITER(w);
    if (error == NULL)
        error = &local;
    status = wal_check_alive(w, error);
    if (status != T4_OK || g->last_index == 0)
        return status;
    CHECK(w->started);
    revision = w->last_revision;
    begin = w->options.metrics != NULL ? w->env->boot_ns(w->env->state) : 0;
    roll = atomic_exchange(&w->roll, false);
    /*
     * Create what the group needs before writing anything, so a full disk leaves no
     * trace.
     */
    status = plan(w, g, roll, &revision, error);
    /* A kill can end a write only between two pages. */
    if (status == T4_OK && (w->part_count > 1 || w->parts->offset / PAGE_BYTES !=
                                                     (w->parts->end - 1) / PAGE_BYTES))
        progress_write(w, g->last_index);
    for (size_t i = 0; i < w->part_count && status == T4_OK; i++) {
        status = write_part(w, g, &w->parts[i], error);
        if (status == T4_E_NOSPACE) {
            reserve_give_up(w);
            status = undo(w, i + 1, error);
        } else if (status != T4_OK) {
            return wal_dead(w, error);
        }
    }
    /* The group was refused: the next one must still begin the new segment. */
    if (status != T4_OK) {
        if (roll)
            atomic_store(&w->roll, true);
        return status;
    }
    commit_plan(w, g);
    note_group_size(w, g);
    w->last_revision = revision;
    w->marked = false;
    space_count(w, g->frames.len);
    wal_release(w, g->frames.len);
    if (w->options.metrics != NULL) {
        metric_add(w->options.metrics, METRIC_WAL_BYTES, (int64_t)g->frames.len);
        metric_add(w->options.metrics, METRIC_WAL_ENTRIES, g->entries);
        metric_observe(w->options.metrics, METRIC_WAL_WRITE,
                       w->env->boot_ns(w->env->state) - begin);
    }
    return T4_OK;
}

void
wal_set_object_frontier(struct wal *w, uint64_t index)
{
    atomic_store_explicit(&w->object_frontier, index, memory_order_relaxed);
}

void
wal_roll(struct wal *w)
{
    atomic_store(&w->roll, true);
}

/* --- syncing ------------------------------------------------------------------------ */

static t4_status
datasync(struct wal *w, struct segment *s, struct error *error)
{
    uint64_t begin = w->options.metrics != NULL ? w->env->boot_ns(w->env->state) : 0;
    t4_status status = w->env->datasync(w->env->state, s->file, error);

    if (status != T4_OK)
        return wal_dead(w, error);
    if (w->options.metrics != NULL)
        metric_observe(w->options.metrics, METRIC_WAL_FSYNC,
                       w->env->boot_ns(w->env->state) - begin);
    return T4_OK;
}

static t4_status
sync_log(struct wal *w, uint64_t *synced, struct error *error)
{
    uint64_t written = atomic_load(&w->written);
    size_t position = w->active;
    struct segment *active;
    t4_status status;

    status = wal_check_alive(w, error);
    if (status != T4_OK)
        return status;
    mutex_lock(&w->lock);
    active = w->segments[position];
    mutex_unlock(&w->lock);
    for (size_t i = 0; i < w->unsynced_count; i++) {
        struct segment *s = w->unsynced[i];

        status = datasync(w, s, error);
        if (status != T4_OK)
            return status;
        s->dirty = false;
        /* Nothing more is written to a segment that the log has left. */
        if (s != active) {
            w->env->close(w->env->state, s->file);
            s->file = NULL;
        }
    }
    w->unsynced_count = 0;
    if (atomic_exchange(&w->synced, written) != written)
        status = progress_after_sync(w, error);
    if (status == T4_OK && synced != NULL)
        *synced = written;
    return status;
}

t4_status
wal_sync(struct wal *w, uint64_t *synced, struct error *error)
{
    ONE_WRITER(w);
    return sync_log(w, synced, error);
}

t4_status
segment_finish(struct wal *w, size_t position, struct error *error)
{
    size_t recorded = w->recorded_segment;
    t4_status status;

    ASSERT(mutex_is_held(&w->write_lock));
    /* After a cut or a skip, the owner's start frame must come next. */
    if (!w->started || !w->continues || w->flushed > atomic_load(&w->written))
        return T4_E_BUSY;
    status = sync_log(w, NULL, error);
    if (status != T4_OK || position != w->active)
        return status;
    if (atomic_load(&w->wants)) /* writes would wait while we create the next one */
        return T4_E_BUSY;
    w->continues = false;
    status = start_log(w, w->generation, w->term, error);
    w->continues = true;
    w->recorded_segment = recorded; /* see progress_after_sync() */
    if (status != T4_OK)            /* a part of the start frame may be there */
        wal_roll(w);
    return status;
}

t4_status
wal_mark(struct wal *w, struct error *error)
{
    struct segment *s;
    t4_status status;

    ONE_WRITER(w);
    /* The mark's synced_through may only cover entries that are durable now. */
    status = sync_log(w, NULL, error);
    if (status != T4_OK || w->marked)
        return status;
    mutex_lock(&w->lock);
    s = w->segments[w->active];
    mutex_unlock(&w->lock);
    CHECK(s->end + MARK_FRAME_BYTES <= s->bytes);
    buffer_clear(&w->scratch);
    frame_append_mark(&w->scratch);
    frame_finish(w->scratch.data, s->salt, s->end, atomic_load(&w->synced),
                 w->object_frontier);
    status = w->env->pwrite(w->env->state, s->file, w->scratch.data, w->scratch.len,
                            s->end, error);
    if (status == T4_E_NOSPACE)
        return status; /* the next frame will overwrite everything written here */
    if (status != T4_OK)
        return wal_dead(w, error);
    status = datasync(w, s, error);
    if (status != T4_OK)
        return status;
    mutex_lock(&w->lock);
    s->end += MARK_FRAME_BYTES;
    mutex_unlock(&w->lock);
    w->marked = true;
    return T4_OK;
}

/* --- zeros ahead -------------------------------------------------------------------- */

bool
wal_wants_zeros(struct wal *w)
{
    return atomic_load_explicit(&w->wants_zeros, memory_order_relaxed);
}

t4_status
wal_zero_ahead(struct wal *w, struct error *error)
{
    struct segment *s;
    uint64_t at;
    t4_status status;

    ONE_WRITER(w);
    status = wal_check_alive(w, error);
    if (status != T4_OK || !atomic_exchange(&w->wants_zeros, false) || !w->continues)
        return status;
    mutex_lock(&w->lock);
    s = w->segments[w->active];
    mutex_unlock(&w->lock);
    at = (s->end + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES;
    if (at < s->zeroed)
        at = s->zeroed;
    s->zeroed = at + ZERO_AHEAD_BYTES < s->bytes ? at + ZERO_AHEAD_BYTES : s->bytes;
    /*
     * Go page by page.  Linux caches a larger write as one folio, and each small commit would
     * then dirty all of it.
     */
    for (; at < s->zeroed && status == T4_OK; at += PAGE_BYTES)
        status = write_zeros(w, s, at, at + PAGE_BYTES, error);
    /* Zeros replace zeros, so a full disk may stop this anywhere. */
    if (status == T4_OK || status == T4_E_NOSPACE)
        status = w->env->datasync(w->env->state, s->file, error);
    return status == T4_OK ? T4_OK : wal_dead(w, error);
}
