/*
 * space.c - room for future writes: promises, the segment ahead, the reserve file.
 *
 * NOSPACE begins when the next segment (or the reserve file) cannot be created.  The
 * reserve file is removed, which gives log and engine room for deletes and compactions.
 * Every wal_prepare() tries again: first the segment, then the reserve file.  NOSPACE
 * ends when both exist.  During it, only urgent requests get promises, and only for room
 * in existing segments.
 *
 * With starts_small, both grow with the volume of data.  The reserve grows before anything
 * is promised that it could not cover, so a full disk never finds it too small.
 *
 * Entry points: wal_reserve(), wal_release(), wal_nospace(), wal_give_up_reserve(),
 * wal_wants_segment(), wal_prepare(), wal_segments(); segment_ready() for the sync thread.
 * Runs on any thread; files are created with create_lock held.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/array.h"
#include "base/memory.h"
#include "log/wal/wal_int.h"

#define MIN_BYTES (SEGMENT_HEADER_BYTES + START_FRAME_BYTES + MARK_FRAME_BYTES)

#define FIRST_SEGMENT_BYTES (UINT64_C(512) << 10)
#define FIRST_RESERVE_BYTES (UINT64_C(2) << 20)
/* Data that is accepted needs room in a segment, the engine and the built-in store. */
#define RESERVE_PER_BYTE 8u

/* --- sizes -------------------------------------------------------------------------- */

static uint64_t
grown(const struct wal *w, uint64_t first, uint64_t wanted, uint64_t limit)
{
    uint64_t bytes = w->options.starts_small ? first : limit;

    while (bytes < wanted && bytes < limit)
        bytes *= 2;
    return bytes < limit ? bytes : limit;
}

static uint64_t
segment_size(struct wal *w)
{
    return grown(w, FIRST_SEGMENT_BYTES, atomic_load(&w->volume),
                 w->options.segment_bytes);
}

static uint64_t
reserve_size(struct wal *w)
{
    uint64_t volume = atomic_load(&w->volume) + atomic_load(&w->promised);

    return grown(w, FIRST_RESERVE_BYTES, RESERVE_PER_BYTE * volume,
                 w->options.reserve_bytes);
}

static void
note_reserve(struct wal *w, uint64_t bytes)
{
    atomic_store(&w->covered, bytes >= w->options.reserve_bytes
                                  ? UINT64_MAX
                                  : bytes / RESERVE_PER_BYTE);
}

/*
 * Enlarges the reserve file in place.  It does not sync, because a request waits: after a
 * crash, the file is merely smaller again.  Any thread.
 */
static void
grow_reserve(struct wal *w)
{
    uint64_t bytes = reserve_size(w);
    char path[PATH_BYTES];
    struct env_file *file;
    t4_status status;

    wal_path(w, path, RESERVE_NAME);
    status = w->env->open(w->env->state, path, 0, &file, NULL);
    if (status == T4_OK) {
        status = w->env->allocate(w->env->state, file, bytes, NULL);
        w->env->close(w->env->state, file);
    }
    if (status == T4_OK)
        note_reserve(w, bytes);
    else if (status == T4_E_NOSPACE)
        reserve_give_up(w);
    else /* wal_prepare() makes a new one, or reports why it cannot */
        atomic_store(&w->wants, true);
}

static bool
reserve_is_short(struct wal *w, uint64_t promised)
{
    return atomic_load(&w->volume) + promised > atomic_load(&w->covered);
}

void
space_count(struct wal *w, uint64_t bytes)
{
    atomic_fetch_add(&w->volume, bytes);
    if (w->options.reserve_bytes > 0 && reserve_is_short(w, 0))
        atomic_store(&w->wants, true);
}

void
wal_grow_to(struct wal *w, uint64_t bytes)
{
    uint64_t volume = atomic_load(&w->volume);

    if (bytes > volume)
        space_count(w, bytes - volume);
}

/* --- promises ----------------------------------------------------------------------- */

/*
 * Returns the room for frames in the current segment, and in the one ahead (0: there is
 * none).
 */
static void
room(struct wal *w, uint64_t *current, uint64_t *ahead)
{
    const struct segment *s;

    mutex_lock(&w->lock);
    s = w->segments[w->active];
    *current = s->bytes - s->end - MARK_FRAME_BYTES;
    if (*current > s->bytes)
        *current = 0; /* a mark at the very end has used the last room */
    *ahead = 0;
    if (w->active + 1 < w->count && w->segments[w->active + 1]->clean)
        *ahead = w->segments[w->active + 1]->bytes - SEGMENT_HEADER_BYTES -
                 START_FRAME_BYTES - MARK_FRAME_BYTES;
    mutex_unlock(&w->lock);
}

t4_status
wal_reserve(struct wal *w, size_t bytes, bool urgent)
{
    size_t largest = atomic_load(&w->largest_promised), sum;
    uint64_t current, ahead;

    if (atomic_load(&w->dead))
        return T4_E_IO;
    while (bytes > largest &&
           !atomic_compare_exchange_weak(&w->largest_promised, &largest, bytes))
        ;
    if (!atomic_load(&w->nospace)) {
        sum = atomic_fetch_add(&w->promised, bytes) + bytes;
        if (!reserve_is_short(w, sum) || !atomic_load(&w->reserve_present))
            return T4_OK;
        grow_reserve(w);
        if (!atomic_load(&w->nospace))
            return T4_OK;
        wal_release(w, bytes);
    }
    if (!urgent)
        return T4_E_NOSPACE;
    room(w, &current, &ahead);
    sum = atomic_fetch_add(&w->promised, bytes) + bytes;
    /*
     * If a frame does not fit the rest of a segment, that rest stays empty: allow for it.
     */
    if (sum <= current ||
        (ahead > 0 && sum + atomic_load(&w->largest_promised) <= current + ahead))
        return T4_OK;
    wal_release(w, bytes);
    return T4_E_NOSPACE;
}

void
wal_release(struct wal *w, size_t bytes)
{
    size_t promised = atomic_load(&w->promised), left;

    do
        left = promised > bytes ? promised - bytes : 0;
    while (!atomic_compare_exchange_weak(&w->promised, &promised, left));
    if (left == 0)
        atomic_store(&w->largest_promised, 0);
}

bool
wal_nospace(struct wal *w)
{
    return atomic_load(&w->nospace);
}

/* --- segments ----------------------------------------------------------------------- */

static void
install(struct wal *w, size_t position, struct segment *s)
{
    struct segment *replaced = NULL; /* only the holder of create_lock knows it */
    size_t count;

    mutex_lock(&w->lock);
    if (position == w->count) {
        array_make_room(w->segments, w->count, w->capacity);
        w->count++;
    } else {
        replaced = w->segments[position];
    }
    w->segments[position] = s;
    count = w->count - w->dropped;
    mutex_unlock(&w->lock);
    segment_free(w, replaced);
    if (w->options.metrics != NULL)
        metric_set(w->options.metrics, METRIC_WAL_SEGMENTS, (int64_t)count);
}

/*
 * [create_lock] position SIZE_MAX means the segment after the current one.  One hold of
 * the lock finds out which one that is and whether it is spare.  A moment later, the sync
 * thread may have moved into it, and a segment in use must never be replaced.
 */
static t4_status
make_ready(struct wal *w, size_t position, uint64_t bytes, struct segment **out,
           struct error *error)
{
    struct segment *s = NULL;
    bool ready = false;
    uint64_t number;
    t4_status status;

    ASSERT(mutex_is_held(&w->create_lock));
    if (bytes < MIN_BYTES)
        bytes = MIN_BYTES;
    mutex_lock(&w->lock);
    if (position == SIZE_MAX)
        position = w->active + 1;
    CHECK(position <= w->count);
    if (position < w->count) {
        s = w->segments[position];
        ready = s->clean && s->bytes >= bytes;
    }
    number = w->count > 0 ? w->segments[0]->number + position : 1;
    mutex_unlock(&w->lock);
    *out = s;
    if (ready)
        return T4_OK;
    if (bytes < segment_size(w))
        bytes = segment_size(w);
    /* This takes long, so it runs without the lock. */
    status = segment_create(w, number, bytes, &s, error);
    if (status == T4_OK) {
        w->env->close(w->env->state, s->file); /* a spare one needs no descriptor */
        s->file = NULL;
        install(w, position, s);
        *out = s;
    } else if (status == T4_E_NOTFOUND && *out != NULL) {
        mutex_lock(&w->lock);
        (*out)->clean = false; /* its file may have been replaced */
        mutex_unlock(&w->lock);
    }
    return status;
}

/*
 * For the sync thread.  It does not take create_lock, which wal_prepare() may hold for
 * seconds.  That is safe, because no other thread replaces a spare segment that is ready.
 */
static bool
find_ready(struct wal *w, size_t position, uint64_t bytes, struct segment **out)
{
    bool ready = false;

    mutex_lock(&w->lock);
    if (position < w->count) {
        *out = w->segments[position];
        ready = (*out)->clean && (*out)->bytes >= (bytes > MIN_BYTES ? bytes : MIN_BYTES);
    }
    mutex_unlock(&w->lock);
    return ready;
}

t4_status
segment_ready(struct wal *w, size_t position, uint64_t bytes, struct segment **out,
              struct error *error)
{
    t4_status status;

    if (find_ready(w, position, bytes, out))
        return segment_open(w, *out, error);
    mutex_lock(&w->create_lock);
    status = make_ready(w, position, bytes, out, error);
    /* Removing the reserve file may free enough room for this one segment. */
    if (status == T4_E_NOSPACE && reserve_give_up(w))
        status = make_ready(w, position, bytes, out, error);
    if (status == T4_OK)
        status = segment_open(w, *out, error);
    mutex_unlock(&w->create_lock);
    if (status == T4_E_NOSPACE)
        error_hint(error, "free space on the disk of %s, or delete keys and compact",
                   w->options.dir);
    return status;
}

uint64_t
wal_segments(struct wal *w)
{
    uint64_t n;

    mutex_lock(&w->lock);
    n = w->count - w->dropped;
    mutex_unlock(&w->lock);
    return n;
}

/* --- the reserve file --------------------------------------------------------------- */

void
reserve_check(struct wal *w)
{
    char path[PATH_BYTES];
    struct env_stat st;
    bool is_present;

    wal_path(w, path, RESERVE_NAME);
    is_present = w->options.reserve_bytes > 0 &&
                 w->env->stat(w->env->state, path, &st, NULL) == T4_OK &&
                 st.size >= grown(w, FIRST_RESERVE_BYTES, 0, w->options.reserve_bytes);
    if (is_present)
        note_reserve(w, st.size);
    atomic_store(&w->reserve_present, is_present);
}

bool
reserve_give_up(struct wal *w)
{
    char path[PATH_BYTES];

    atomic_store(&w->nospace, true);
    atomic_store(&w->wants, true);
    if (!atomic_exchange(&w->reserve_present, false))
        return false;
    wal_path(w, path, RESERVE_NAME);
    return w->env->unlink(w->env->state, path, NULL) == T4_OK;
}

void
wal_give_up_reserve(struct wal *w)
{
    mutex_lock(&w->create_lock);
    reserve_check(w); /* wal_start() may not have looked yet */
    reserve_give_up(w);
    mutex_unlock(&w->create_lock);
}

void
wal_keep_free(struct wal *w, uint64_t bytes)
{
    atomic_store(&w->keep_free, bytes);
}

/* [create_lock] Creates the reserve file. */
static t4_status
fill_reserve(struct wal *w, struct error *error)
{
    struct env *env = w->env;
    char path[PATH_BYTES], temporary[PATH_BYTES];
    struct env_file *file;
    uint64_t bytes, size = reserve_size(w);
    t4_status status;

    ASSERT(mutex_is_held(&w->create_lock));
    /* An attempt that fails would use up the room that the engine needs for deletes. */
    if (atomic_load(&w->nospace)) {
        status = env->free_space(env->state, w->options.dir, &bytes, error);
        if (status != T4_OK)
            return status;
        if (bytes < w->options.reserve_bytes + w->options.segment_bytes +
                        atomic_load(&w->keep_free))
            return error_set(error, T4_E_NOSPACE,
                             "the disk of %s has %" PRIu64
                             " bytes left, which is too little for the reserve file",
                             w->options.dir, bytes);
    }
    wal_path(w, path, RESERVE_NAME);
    wal_path(w, temporary, RESERVE_NAME ".tmp");
    status = env->open(env->state, temporary, ENV_CREATE, &file, error);
    if (status != T4_OK)
        return status;
    status = env->allocate(env->state, file, size, error);
    if (status == T4_OK)
        status = env->sync(env->state, file, error);
    env->close(env->state, file);
    if (status == T4_OK)
        status = env->rename(env->state, temporary, path, error);
    if (status != T4_OK) {
        env->unlink(env->state, temporary, NULL);
        return status;
    }
    note_reserve(w, size);
    atomic_store(&w->reserve_present, true);
    return T4_OK;
}

/* --- ahead of need ------------------------------------------------------------------ */

bool
wal_wants_segment(struct wal *w)
{
    return atomic_load(&w->wants) && !atomic_load(&w->dead);
}

/* [create_lock] Creates the next segment and the reserve file, if they are missing. */
static t4_status
prepare(struct wal *w, struct error *error)
{
    struct segment *s;
    t4_status status;

    ASSERT(mutex_is_held(&w->create_lock));
    status = make_ready(w, SIZE_MAX, 0, &s, error);
    if (status != T4_OK || w->options.reserve_bytes == 0)
        return status;
    if (atomic_load(&w->reserve_present) && reserve_is_short(w, 0))
        grow_reserve(w);
    if (!atomic_load(&w->reserve_present) || reserve_is_short(w, 0))
        status = fill_reserve(w, error);
    return status;
}

t4_status
wal_prepare(struct wal *w, struct error *error)
{
    t4_status status;

    status = wal_check_alive(w, error);
    if (status != T4_OK)
        return status;
    mutex_lock(&w->create_lock);
    /* Clear it before looking, so that a roll in the meantime sets it again. */
    atomic_store(&w->wants, false);
    status = prepare(w, error);
    if (status == T4_OK)
        atomic_store(&w->nospace, false);
    else if (status == T4_E_NOSPACE)
        reserve_give_up(w);
    else if (status == T4_E_NOTFOUND)
        atomic_store(&w->wants, true);
    else
        status = wal_dead(w, error);
    mutex_unlock(&w->create_lock);
    if (status == T4_E_NOSPACE)
        error_hint(error, "free space on the disk of %s, or delete keys and compact",
                   w->options.dir);
    return status;
}
