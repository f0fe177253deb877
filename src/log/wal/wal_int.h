/*
 * wal_int.h - shared by the files of wal/: frames, segments, the state of a log.
 *
 * frame.c    bytes of header blocks and frames (pure)
 * segment.c  segment files: paths, opening, creating; the cursor that reads frames
 * recover.c  wal_open(): which frames make up the log
 * append.c   wal_start(), groups, writing, syncing, marks
 * space.c    promises, the segment ahead, the reserve file, NOSPACE
 * reader.c   reading entries back, by revision
 * inspect.c  wal_inspect(): shows the files to people, whatever their state
 * drop.c     deletes the oldest segments
 * trim.c     replaces the oldest segment with a copy of its end
 * damage.c   tells damage from a torn tail; saves a damaged log
 * progress.c a second record of where the log ends
 * repair.c   builds a new log from what is left of a damaged one
 *
 * Lock order: write_lock, create_lock or open_lock, lock.  No I/O is done with `lock` held.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WAL_WAL_INT_H
#define WAL_WAL_INT_H

#include "base/env/thread.h"
#include "base/hints.h"
#include "log/wal/frame_int.h"

/* A point of the sparse index: an entry and the position of its frame. */
struct point {
    uint64_t offset, index;
    int64_t revision;
};

#define POINT_DISTANCE 65536u

struct points {
    struct point *at;
    size_t count, capacity;
};

void points_add(struct points *p, uint64_t offset, uint64_t index, int64_t revision);

/*
 * A segment file.  In a started segment, the members from `number` to `started` are
 * constant.  Those of a spare one change under create_lock.
 */
struct segment {
    uint64_t number, bytes, salt;
    bool started;     /* its first frame is a valid start frame [lock] */
    uint64_t log_end; /* this and the next four: from that frame [lock] */
    uint64_t first_index;
    int64_t before_revision; /* revision of entry first_index - 1; -1: unknown [lock] */
    uint64_t generation, term;
    uint64_t object_frontier; /* from that frame; only set by segment_load() */

    bool live;            /* its entries up to last_index belong to the log [lock] */
    bool clean;           /* not started, and only zeros after the header [lock] */
    bool clean_tail;      /* after recovery: only zeros after `end` */
    bool indexed;         /* `points` is complete [lock] */
    bool dirty;           /* holds frames that are not synced yet [sync thread] */
    uint64_t last_index;  /* first_index - 1: no entry [lock] */
    uint64_t end;         /* after the last frame; `bytes` if unknown [lock] */
    uint64_t zeroed;      /* how far wal_zero_ahead() has written [sync thread] */
    struct points points; /* [lock] */
    /* Open while somebody may write to it [sync thread; if spare: create_lock]. */
    struct env_file *file;
    struct segment *replaced; /* by wal_trim(); readers may still be in that file */
};

/* The part of a group that goes to one segment. */
struct part {
    struct segment *segment;
    size_t position;
    size_t from, to;      /* bytes of the group's frames */
    uint64_t offset, end; /* in the segment; `offset` is after the start frame, if any */
    bool starts;          /* write a start frame first, with the following values */
    uint64_t log_end, last_index;
    int64_t before_revision;
};

struct wal {
    struct wal_options options; /* [const] dir is our copy */
    struct env *env;            /* [const] */
    bool any_identity;          /* [const] accept segments of any cluster (inspect.c) */

    struct mutex write_lock;  /* see ONE_WRITER() */
    struct mutex open_lock;   /* held while a segment that has entries is replaced */
    _Atomic uint32_t opening; /* readers that are being opened [open_lock to add one] */
    struct mutex create_lock; /* held while a segment or the reserve file is created */
    struct mutex lock;        /* leaf */

    struct segment **segments; /* ascending numbers without gaps [lock] */
    size_t count, capacity;    /* [lock] */
    size_t active;             /* position; SIZE_MAX: not started [lock] */
    size_t region;  /* position of the first segment after the last gap [lock] */
    size_t dropped; /* how many of the first are deleted; they keep their places [lock] */
    struct wal_reader *readers; /* open readers; the segments they need are kept [lock] */

    _Atomic uint64_t cuts;     /* calls of wal_cut() */
    _Atomic uint64_t reported; /* the segment whose damage a reader logged last */
    _Atomic bool dead, nospace, roll, wants_zeros;
    _Atomic bool wants;               /* a segment or the reserve file must be created */
    _Atomic bool reserve_present;     /* the reserve file exists */
    _Atomic uint64_t written, synced; /* the last index that is */
    _Atomic size_t promised;          /* bytes of frames promised but not written yet */
    _Atomic size_t largest_promised;
    _Atomic uint64_t keep_free; /* see wal_keep_free() */
    /* What starts_small goes by: the bytes that the database had, plus those written since. */
    _Atomic uint64_t volume;
    _Atomic uint64_t covered; /* the volume that the reserve file is large enough for */

    /* [write_lock] */
    struct one_thread sync_thread;
    bool started;     /* wal_start() has succeeded */
    bool continues;   /* recovery: the last started segment can be continued */
    uint64_t flushed; /* as given to wal_open() */
    size_t damaged; /* position of a damaged tail that is not saved yet; SIZE_MAX: none */
    /* Recovery: no later frame proves that a sync from this place on has succeeded. */
    uint64_t doubtful_number, doubtful_offset; /* the offset is 0 if there is none */
    uint64_t generation, term;
    _Atomic uint64_t object_frontier; /* for the next frames */
    int64_t last_revision;            /* of entry `written`; -1: unknown */
    /* The synced_through of the newest frame is `written`. */
    bool marked;
    uint64_t small_groups; /* how many groups in a row were small */
    struct segment **unsynced;
    size_t unsynced_count, unsynced_capacity;
    struct part *parts; /* the plan for the group that is being written */
    size_t part_count, part_capacity;
    struct buffer scratch;
    struct env_file *progress;
    uint64_t boot_id;
    size_t
        recorded_segment; /* a start would notice the loss of all frames up to this one */
};

static inline void
writer_leave(struct wal **w)
{
    mutex_unlock(&(*w)->write_lock);
}

/* Makes a function the sync thread until it returns.  Only wal_trim() competes for the lock. */
#define ONE_WRITER(w)                                                                    \
    ONE_THREAD(&(w)->sync_thread);                                                       \
    struct wal *writer __attribute__((cleanup(writer_leave), unused)) =                  \
        (mutex_lock(&(w)->write_lock), (w))

/* segment.c */
#define PATH_BYTES 4096
#define BAD_LOG_HINT                                                                     \
    "delete no file of the log: its writes may exist nowhere else; " RECOVER_HINT

/* Fails with INVALID if a path below dir could be longer than PATH_BYTES. */
t4_status wal_check_dir(const char *dir, struct error *error);
/* Builds the path of a file in the log's directory; `path` has PATH_BYTES. */
void wal_path(const struct wal *w, char *path, const char *name);
void segment_path(const struct wal *w, uint64_t number, char *path);
/* Parses the name of a segment file. */
bool segment_name_parse(const char *name, uint64_t *number);
/*
 * Returns the numbers of all segment files, ascending; the caller frees them.  NOTFOUND:
 * the directory does not exist.
 */
t4_status segment_numbers(const struct wal *w, uint64_t **numbers, size_t *count,
                          struct error *error);
void segment_free(struct wal *w, struct segment *s);
/* Reads header block and first frame of an existing file, and closes it again. */
t4_status segment_load(struct wal *w, uint64_t number, struct segment **out,
                       struct error *error);
/*
 * Creates segment `number`: allocates it, writes a header with a new salt, syncs, renames
 * it into place (over a spare segment of that number), and syncs the directory.  After that
 * it is clean, and open for writing.  NOSPACE: nothing remains of it.  [create_lock]
 */
[[nodiscard]] t4_status segment_create(struct wal *w, uint64_t number, uint64_t bytes,
                                       struct segment **out, struct error *error);
t4_status segment_open(struct wal *w, struct segment *s, struct error *error);
/* Gives s->file its size and its header, and syncs it. */
[[nodiscard]] t4_status segment_fill(struct wal *w, const struct segment *s,
                                     struct error *error);

/* Reads the frames of one segment in order, a chunk at a time. */
struct cursor {
    struct wal *w;
    const struct segment *segment;
    struct env_file *file;
    uint64_t offset; /* of the next frame */
    uint64_t end;    /* do not read at or above this */
    size_t chunk;    /* bytes per read */
    uint8_t *data;   /* bytes [start, start + length) of the file */
    uint64_t start;
    size_t length, capacity;
};

t4_status cursor_open(struct cursor *c, struct wal *w, const struct segment *s,
                      uint64_t offset, uint64_t end, size_t chunk, struct error *error);
void cursor_close(struct cursor *c);
/*
 * Parses the frame at c->offset.  If it is valid, moves past it; otherwise sets *valid to
 * false and does not move.  What *f points to is valid until the next call.  Errors: IO.
 */
t4_status cursor_frame(struct cursor *c, struct frame *f, bool *valid,
                       struct error *error);
/*
 * Searches from c->offset for the next valid frame, at every multiple of 8.  *found
 * false: there is none before the end.
 */
t4_status cursor_search(struct cursor *c, uint64_t ceiling, struct frame *f, bool *found,
                        struct error *error);
/* Checks whether everything from c->offset to the end is zero.  Does not move. */
t4_status cursor_zero_rest(struct cursor *c, bool *zero, struct error *error);

/* damage.c */
/*
 * Judges the invalid frame at c->offset.  *damaged false: an interrupted write explains it,
 * or it holds no entry.  Does not move.
 */
t4_status frame_judge(struct cursor *c, bool *damaged, struct error *error);
/* In a replicated log, an empty file beside a segment says that a reader found damage. */
void segment_flag(struct wal *w, uint64_t number);
void segment_unflag(struct wal *w, uint64_t number);
t4_status segment_check_flag(struct wal *w, uint64_t number, struct error *error);
/*
 * True if the sector at `end` has only zeros before it.  Then later frames may have turned into
 * zeros without harming an earlier one.
 */
bool segment_may_hide_loss(struct wal *w, const struct segment *s, uint64_t end);

/* progress.c */
struct progress {
    uint64_t term, synced, writing; /* 0 if the file is missing, damaged or too old */
    bool may_be_old; /* the file exists, but was not written in this boot */
};
struct progress progress_read(struct wal *w, uint64_t term);
/* `writing` is the last index of the write that follows, or 0. */
void progress_write(struct wal *w, uint64_t writing);
[[nodiscard]] t4_status progress_start(struct wal *w, struct error *error);
[[nodiscard]] t4_status progress_before_cut(struct wal *w, struct error *error);
[[nodiscard]] t4_status progress_after_sync(struct wal *w, struct error *error);
void progress_close(struct wal *w);

/* reader.c */
struct wal_reader {
    struct wal *w;
    struct wal_reader *next_reader, **reader_link; /* in wal.readers [lock] */
    struct cursor cursor;
    size_t position;     /* of the segment the cursor reads [lock] */
    uint64_t last_index; /* the newest entry of that segment that the reader knows of */
    uint64_t cuts;       /* as of `last_index` */
    uint64_t next_index;
    int64_t min_revision; /* skip entries below it; 0 once one was returned */
    uint64_t min_index;   /* skip entries below it, too */
};

/* append.c */
/* Marks the log dead; returns IO. */
t4_status wal_dead(struct wal *w, struct error *error);
t4_status wal_check_alive(struct wal *w, struct error *error);
/* [write_lock] Syncs, and leaves that segment if it is the current one.  BUSY: not now. */
[[nodiscard]] t4_status segment_finish(struct wal *w, size_t position,
                                       struct error *error);

/* space.c */
#define RESERVE_NAME "reserve"
/*
 * Makes sure that the segment at `position` (at most `count`) is clean, has at least
 * `bytes`, and is open for writing.  Takes create_lock.
 */
[[nodiscard]] t4_status segment_ready(struct wal *w, size_t position, uint64_t bytes,
                                      struct segment **out, struct error *error);
/* Counts bytes that were found in the log, or written to it. */
void space_count(struct wal *w, uint64_t bytes);
void reserve_check(struct wal *w); /* looks whether the reserve file exists */
/*
 * The disk is full: starts that state and removes the reserve file.  True: it freed
 * space.
 */
bool reserve_give_up(struct wal *w);

#endif
