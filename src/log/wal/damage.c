/*
 * damage.c - tells damage from a torn tail, and saves a damaged log before it is cut.
 *
 * Frames are written once, over zeros.  An interrupted write therefore leaves right bytes
 * and zeros, but no wrong bytes: a power failure leaves whole sectors unwritten, and a kill
 * leaves everything after some point.  An invalid frame without such a hole was written
 * completely, so it may have been acknowledged.
 *
 * Entry points: frame_judge(), wal_save_tail(), wal_set_aside(), segment_flag() and its
 * relatives.  Runs on the caller's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "log/wal/wal_int.h"

#define SECTOR_BYTES 512u /* no disk writes less at a time */
/* Most entries end in a lease of 0 and padding, so a few zeros prove nothing. */
#define CUT_ZEROS 16u
/* In a torn frame of n bytes, one bit explains the checksum with a chance of n in 2^29. */
#define BIT_SEARCH_BYTES 16384u
#define COPY_BYTES 65536u
#define FLAG_SUFFIX ".damaged"

/* --- damaged or torn? --------------------------------------------------------------- */

/* True if a crash may have kept byte `at` of this frame from reaching the disk. */
static bool
may_be_unwritten(const uint8_t *p, size_t size, uint64_t offset, size_t at)
{
    size_t before = (size_t)((offset + at) % SECTOR_BYTES);
    size_t from = at > before ? at - before : 0, to = at + SECTOR_BYTES - before;
    size_t cut = at < size - CUT_ZEROS ? at : size - CUT_ZEROS;

    return bytes_are_zero(p + from, (to < size ? to : size) - from) ||
           bytes_are_zero(p + cut, size - cut);
}

static bool
has_hole(const uint8_t *p, size_t size, uint64_t offset)
{
    for (size_t at = 0; at < size; at += SECTOR_BYTES)
        if (may_be_unwritten(p, size, offset, at))
            return true;
    return may_be_unwritten(p, size, offset, size - 1);
}

/* A length that has grown takes in the zeros after the frame, which look like a hole. */
static bool
length_has_grown(uint8_t *p, size_t size, uint64_t salt, uint64_t offset)
{
    uint32_t length = get_u32le(p);
    bool valid = false;
    struct frame f;

    for (uint32_t bit = 1; bit != 0 && !valid; bit <<= 1) {
        put_u32le(p, length & ~bit);
        valid = (length & bit) != 0 && frame_parse(p, size, salt, offset, &f);
    }
    put_u32le(p, length);
    return valid;
}

static bool
is_damaged(uint8_t *p, size_t size, uint64_t salt, uint64_t offset)
{
    struct frame f;
    size_t at;

    if (frame_parse(p, size, salt, offset, &f)) /* a running server has finished it */
        return false;
    if (!has_hole(p, size, offset) || length_has_grown(p, size, salt, offset))
        return true;
    /* The zeros may belong to a value.  They do if one bit elsewhere explains everything. */
    return size <= BIT_SEARCH_BYTES && frame_size_at(p) == size &&
           frame_find_flip(p, salt, offset, &at) &&
           !may_be_unwritten(p, size, offset, at);
}

t4_status
frame_judge(struct cursor *c, bool *damaged, struct error *error)
{
    struct env *env = c->w->env;
    uint64_t offset = c->offset;
    uint8_t head[FRAME_MIN_BYTES], *p;
    size_t size, got;
    bool is_short;
    t4_status status;

    *damaged = false;
    /* Only a mark is this short, and a mark holds no entry. */
    c->offset += MARK_FRAME_BYTES;
    status = cursor_zero_rest(c, &is_short, error);
    c->offset = offset;
    if (status != T4_OK || is_short)
        return status;
    status = env->pread(env->state, c->file, head, sizeof head, offset, &got, error);
    if (status != T4_OK || got < sizeof head)
        return status;
    size = frame_size_at(head);
    if (size < sizeof head || size > c->end - offset) {
        *damaged = size != 0 || !has_hole(head, sizeof head, offset);
        return T4_OK;
    }
    p = mem_zalloc(size);
    status = env->pread(env->state, c->file, p, size, offset, &got, error);
    *damaged = status == T4_OK && is_damaged(p, size, c->segment->salt, offset);
    mem_free(p);
    return status;
}

bool
segment_may_hide_loss(struct wal *w, const struct segment *s, uint64_t end)
{
    struct cursor c;
    bool is_blank = false;
    t4_status status =
        cursor_open(&c, w, s, end - end % SECTOR_BYTES, end, SECTOR_BYTES, NULL);

    if (status == T4_OK)
        status = cursor_zero_rest(&c, &is_blank, NULL);
    cursor_close(&c);
    return status != T4_OK || is_blank;
}

/* --- saving ------------------------------------------------------------------------- */

/* Creates <parent>/damaged-<id> durably, and returns its path and that of its log. */
static t4_status
make_folder(struct env *env, const char *parent, uint64_t id, char **folder, char **log,
            struct error *error)
{
    char name[32];
    t4_status status;

    snprintf(name, sizeof name, WAL_DAMAGED_PREFIX "%016" PRIx64, id);
    *folder = env_path(parent, name);
    *log = env_path(*folder, "wal");
    status = env->mkdir(env->state, *folder, error);
    return status == T4_OK ? env->sync_dir(env->state, parent, error) : status;
}

/* Zeros become holes, so the copy takes only as much room as the frames. */
static t4_status
copy_frames(struct cursor *c, struct env_file *to, struct error *error)
{
    struct env *env = c->w->env;
    uint8_t *data = mem_alloc(COPY_BYTES);
    t4_status status = env->truncate(env->state, to, c->end, error);

    for (uint64_t at = 0; at < c->end && status == T4_OK; at += COPY_BYTES) {
        size_t got;

        status = env->pread(env->state, c->file, data, COPY_BYTES, at, &got, error);
        if (status == T4_OK && !bytes_are_zero(data, got))
            status = env->pwrite(env->state, to, data, got, at, error);
    }
    mem_free(data);
    return status == T4_OK ? env->sync(env->state, to, error) : status;
}

static t4_status
copy_segment(struct wal *w, const struct segment *s, const char *log, struct error *error)
{
    struct env *env = w->env;
    char path[PATH_BYTES], *target, *temporary = env_path(log, "copy.tmp");
    struct env_file *file = NULL;
    struct cursor c;
    t4_status status = cursor_open(&c, w, s, 0, s->bytes, COPY_BYTES, error);

    segment_path(w, s->number, path);
    target = env_path(log, strrchr(path, '/') + 1);
    env->unlink(env->state, temporary, NULL);
    if (status == T4_OK)
        status =
            env->open(env->state, temporary, ENV_CREATE | ENV_EXCLUSIVE, &file, error);
    if (status == T4_OK)
        status = copy_frames(&c, file, error);
    if (file != NULL)
        env->close(env->state, file);
    cursor_close(&c);
    if (status == T4_OK)
        status = env->rename(env->state, temporary, target, error);
    if (status != T4_OK)
        env->unlink(env->state, temporary, NULL);
    mem_free(temporary);
    mem_free(target);
    return status;
}

static t4_status
copy_tail(struct wal *w, const char *parent, char **folder, struct error *error)
{
    struct env *env = w->env;
    char *log;
    /* The salt names it, so that starts which fail later do not pile up copies. */
    t4_status status =
        make_folder(env, parent, w->segments[w->damaged]->salt, folder, &log, error);

    if (status == T4_OK)
        status = env->mkdir(env->state, log, error);
    for (size_t i = w->damaged; i < w->count && status == T4_OK; i++)
        if (!w->segments[i]->clean)
            status = copy_segment(w, w->segments[i], log, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, log, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, *folder, error);
    mem_free(log);
    return status;
}

t4_status
wal_save_tail(struct wal *w, const char *parent, char **folder, struct error *error)
{
    uint64_t free_bytes;
    t4_status status;

    CHECK(w->damaged != SIZE_MAX);
    reserve_check(w);
    /* The caller needs some room after the copy, to record the loss. */
    if (w->env->free_space(w->env->state, parent, &free_bytes, NULL) == T4_OK &&
        free_bytes < 2 * w->segments[w->damaged]->bytes)
        reserve_give_up(w);
    status = copy_tail(w, parent, folder, error);
    if (status == T4_E_NOSPACE && reserve_give_up(w)) { /* a quota */
        mem_free(*folder);
        status = copy_tail(w, parent, folder, error);
    }
    if (status == T4_OK) {
        w->damaged = SIZE_MAX;
        return T4_OK;
    }
    error_wrap(error, "cannot save the damaged end of the log to %s", *folder);
    if (status == T4_E_NOSPACE)
        error_hint(error,
                   "free %" PRIu64 " bytes on that disk and start again; the log is "
                   "unchanged",
                   w->segments[w->damaged]->bytes);
    return status;
}

/* Deletes the oldest segments as far as the object store has them, to make room. */
static void
drop_stored(struct wal *w)
{
    char path[PATH_BYTES];
    uint64_t *numbers, stored = 0;
    size_t count, keep = 0;

    segment_numbers(w, &numbers, &count, NULL);
    for (size_t i = count; i-- > 0 && keep == 0;) {
        struct segment *s = NULL;

        if (segment_load(w, numbers[i], &s, &(struct error){0}) == T4_OK && s->started) {
            stored = s->object_frontier > stored ? s->object_frontier : stored;
            keep = s->log_end <= stored ? i : 0;
        }
        segment_free(w, s);
    }
    for (size_t i = 0; i < keep; i++) {
        segment_path(w, numbers[i], path);
        w->env->unlink(w->env->state, path, NULL);
        segment_unflag(w, numbers[i]);
    }
    mem_free(numbers);
}

t4_status
wal_set_aside(const struct wal_options *options, const char *parent, char **folder,
              struct error *error)
{
    struct env *env = options->env;
    struct wal w = {.options = *options, .env = env};
    char path[PATH_BYTES], *log;
    uint64_t id;
    t4_status status;

    /* On a full disk even the folder needs the reserve's room. */
    wal_path(&w, path, RESERVE_NAME);
    env->unlink(env->state, path, NULL);
    env->random(env->state, &id, sizeof id);
    status = make_folder(env, parent, id, folder, &log, error);
    /* One rename, so a crash leaves either the damaged log or none. */
    if (status == T4_OK)
        status = env->rename(env->state, options->dir, log, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, *folder, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, parent, error);
    w.options.dir = log;
    if (status != T4_OK)
        error_wrap(error, "cannot move the damaged log to %s", *folder);
    else if (wal_check_dir(log, NULL) == T4_OK)
        drop_stored(&w);
    mem_free(log);
    return status;
}

/* --- damage that a reader finds ----------------------------------------------------- */

static void
flag_path(const struct wal *w, uint64_t number, char *path)
{
    segment_path(w, number, path);
    memcpy(path + strlen(path), FLAG_SUFFIX, sizeof FLAG_SUFFIX);
}

void
segment_flag(struct wal *w, uint64_t number)
{
    char path[PATH_BYTES];
    struct env_file *file;

    /* If the flag is lost, the next reader finds the damage again. */
    flag_path(w, number, path);
    if (w->options.is_replicated &&
        w->env->open(w->env->state, path, ENV_CREATE, &file, NULL) == T4_OK)
        w->env->close(w->env->state, file);
}

void
segment_unflag(struct wal *w, uint64_t number)
{
    char path[PATH_BYTES];

    flag_path(w, number, path);
    if (w->options.is_replicated)
        w->env->unlink(w->env->state, path, NULL);
}

t4_status
segment_check_flag(struct wal *w, uint64_t number, struct error *error)
{
    char path[PATH_BYTES];
    struct env_stat st;

    flag_path(w, number, path);
    if (!w->options.is_replicated ||
        w->env->stat(w->env->state, path, &st, NULL) != T4_OK)
        return T4_OK;
    segment_path(w, number, path);
    error_set(error, T4_E_CORRUPT,
              "segment %s of the log was found damaged before the last stop", path);
    error_at(error, FILE_OP_READ, path);
    return T4_E_CORRUPT;
}
