/*
 * survey.h - says where a store's log ends, why it ends there, and what lies beyond.
 *
 * A log that has lost a slot merely looks shorter, so the survey compares its end with the lock,
 * the newest checkpoint and the later slots.  It reports facts, and writes nothing.
 * sql-like-docs/internals/object-log.md explains the rules by examples.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_SURVEY_H
#define OBJECTLOG_SURVEY_H

#include "format/jump.h"
#include "log/objectlog/objectlog.h"

/* --- `cluster`, the manifest and the lock ------------------------------------------- */

enum stored_state { STORED_MISSING, STORED_DAMAGED, STORED_INTACT };

/* An object as we read it, so that we replace only that version. */
struct stored {
    const char *key;
    enum stored_state state;
    struct t4_object_info info; /* without a tag if the store gives none */
};

/* A missing or unreadable object is not an error, and leaves *out empty. */
t4_status stored_read(struct objectlog *c, const char *key, size_t limit,
                      struct buffer *out, struct stored *s, struct error *error);
/* Takes a decoder's verdict on those bytes.  Fails if a newer version of t4 wrote them. */
t4_status stored_judge(struct stored *s, struct t4_slice bytes, t4_status decoded,
                       struct error *error);

struct roots {
    struct stored cluster, manifest, lock;
    struct cluster_object ids; /* of `cluster`, or zeros */
    const char *lost;          /* the key of one that is not intact, or nullptr */
    bool has_old_lock;         /* its term is below the manifest's */
    bool is_sealed;            /* so none can be read without the key */
};

/*
 * Opens a handle from objectlog_new() on a prefix in any state.  objectlog_manifest() and
 * objectlog_lock() then show zeros for an object that is not intact.
 */
t4_status survey_roots(struct objectlog *c, struct roots *out, struct error *error);

/* --- slots -------------------------------------------------------------------------- */

enum slot_state {
    SLOT_UNREAD,
    SLOT_FREE,
    SLOT_DAMAGED,
    SLOT_NEWER, /* in a format that this version cannot read */
    SLOT_FENCE,
    SLOT_MARKED, /* the fence of a leader that gave up a damaged end (damage.h) */
    SLOT_SEGMENT
};

struct chain_slot {
    uint64_t number;
    enum slot_state state;
    struct segment head; /* without the payload; zeros unless it is intact */
    int64_t revision;    /* after its last entry */
};

/* Reads the slot with that number, unless it was read before. */
t4_status survey_slot(struct objectlog *c, struct chain_slot *slot, struct error *error);
t4_status objectlog_read_slot(struct objectlog *c, uint64_t slot, enum slot_state *state,
                              struct error *error);
/* The highest filled one.  If there is none, its state is SLOT_FREE and its number 0. */
t4_status survey_last_slot(struct objectlog *c, struct chain_slot *slot,
                           struct error *error);

/* --- the log ------------------------------------------------------------------------ */

/* Why the log cannot be read any further. */
enum log_end {
    END_TRUE,         /* nothing shows that it went on */
    END_LOST_SLOT,    /* the next slot is free, although it was once filled */
    END_DAMAGED_SLOT, /* its bytes are damaged */
    END_STRAY_SLOT,   /* a server of another history filled it after a rollback */
    END_INVALID_SLOT, /* it is intact, but breaks another rule of the chain */
    END_LOST_ARCHIVE  /* the archive that has it is missing or damaged */
};

/* How far something shows the log to have come.  Zeros: it shows nothing beyond the end. */
struct reach {
    uint64_t slot; /* the ones below it were filled */
    uint64_t index;
    int64_t revision;
};

/* The slots after the last intact segment, the newest checkpoint and the archives. */
struct chain_end {
    uint64_t first; /* the lowest that is damaged, marked or free */
    uint64_t last;  /* the highest that is filled */
    uint64_t n_damaged;
    uint64_t last_damaged;
    bool is_marked; /* some were given up, and no segment has followed yet */
    /* The chain before them.  Its hash is not set. */
    struct chain_floor intact;
    int64_t revision;
    bool lacks_archive;     /* so that revision may be too low */
    uint64_t known_index;   /* the newest entry of any intact segment */
    int64_t known_revision; /* after that entry; the gap before it may hide jumps */
    uint64_t highest_term;  /* of the intact slots */
    uint64_t last_term; /* of the intact segments after all damage; 0: there are none */
};

/* It starts as zeros. */
struct log_survey {
    /* From survey_list() */
    struct buffer slots; /* struct chain_slot, ascending */
    uint64_t free;       /* the first one that is not listed */
    uint64_t last;       /* the highest that is; 0: none */

    /* From survey_read() */
    struct objectlog_tail tail; /* how far the log can be read; revision 0: unknown */
    uint64_t time_ms;           /* of its last entry; 0: none was read */
    uint64_t segment_term;      /* of its last segment */
    enum log_end end;
    struct reach by_checkpoint, by_lock;

    /* From survey_beyond(): the segments after the end */
    struct reach pending; /* all that no fence has voided; they may have been in flight */
    struct reach proven;  /* those of them that were sent after the gap had been filled */
    struct reach voided;  /* the same for a lower term, unless a take-over gave them up */
    struct chain_slot
        successor;         /* it continues the log, so only fences are lost; or zeros */
    uint64_t vanished;     /* the highest slot that is listed, but missing; 0: none */
    uint64_t last_segment; /* the highest that has entries, or was not read; 0: none */
    uint64_t later_term;   /* the highest of any of them */
    bool has_only_fences;  /* or nothing at all */

    /* From survey_log() */
    struct chain_end rest;
    bool has_archived_slots; /* wal/ still has everything that a lost archive had */
};

/*
 * Surveys the log from the newest checkpoint on, and passes its entries to `fn`, which may be
 * nullptr.  A loss is not an error, but if a reader would fail, *error has its message.
 */
t4_status survey_log(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                     struct log_survey *s, struct error *error);
void log_survey_free(struct log_survey *s);

/*
 * Its steps, for a caller that must save requests, or begins elsewhere.  A listed slot proves a gap
 * only if the read has begun after the listing, because a leader may fill the gap in between.
 */
t4_status survey_list(struct objectlog *c, uint64_t from, struct log_survey *s,
                      struct error *error);
/* It fails like objectlog_read(), but also describes the end of a broken log. */
t4_status survey_read(struct objectlog *c, const struct chain_floor *from,
                      objectlog_entry_fn *fn, void *arg, struct log_survey *s,
                      struct error *error);
/* Examines the last slot, and the nearest ones after `gap`, which follows s->tail. */
t4_status survey_beyond(struct objectlog *c, uint64_t gap, struct log_survey *s,
                        struct error *error);
/*
 * Walks back from the last slot, so it costs little even if the log is long.  Intact segments from
 * the slot `down_to` on count as a part of the end; with UINT64_MAX, only those after a gap do.
 */
t4_status survey_end(struct objectlog *c, uint64_t down_to, struct chain_end *e,
                     struct error *error);

/* The first slot that neither the newest checkpoint nor an archive covers. */
static inline uint64_t
first_needed_slot(const struct manifest_object *m)
{
    return m->newest.place.next_slot > m->floor.next_slot ? m->newest.place.next_slot
                                                          : m->floor.next_slot;
}

/*
 * Has the log once gone beyond this entry?  Say that the lock names entry 90 and revision 80, and
 * the log ends with entry 70.  At revision 60 it has lost writes.  At revision 2^36 a reset has
 * given them up, and the lock has yet to learn that.
 */
static inline bool
lock_shows_more(const struct lock_object *l, uint64_t index, int64_t revision)
{
    return l->released_index > index && l->released_revision >= revision;
}

/* True if a reader fails at the end, rather than taking it for the tail. */
static inline bool
log_is_broken(const struct log_survey *s)
{
    return s->end > END_LOST_SLOT;
}

static inline bool
chain_end_is_lost(const struct chain_end *e)
{
    return e->n_damaged > 0 || e->is_marked;
}

/* Encodes a fence that can stand in for the lost slots before s->successor. */
void survey_encode_fence(const struct log_survey *s, struct buffer *out);
/* The least number of entries that the damaged slots held, if `term` was the last to write. */
uint64_t chain_end_entries(const struct chain_end *e, uint64_t term);
/* The jump of a leader that continues without that end, and has no log that tells of it. */
struct jump objectlog_end_jump(const struct objectlog *c, const struct chain_end *e);

/* --- for readers -------------------------------------------------------------------- */

/*
 * Like objectlog_read(), but it also finds out whether the log went on after the tail.  *lost_to is
 * then an entry that it has reached, and otherwise 0.  It changes where the next read begins.
 */
t4_status objectlog_read_to_end(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                                struct objectlog_tail *tail, uint64_t *lost_to,
                                struct error *error);
/* Returns CORRUPT, for a reader that needs what follows the tail. */
t4_status objectlog_refuse_gap(const struct objectlog *c,
                               const struct objectlog_tail *tail, struct error *error);
/* Reads all of the chain that is kept.  CORRUPT: a part is lost or damaged. */
t4_status objectlog_check_chain(struct objectlog *c, struct error *error);

#endif
