/*
 * objects.h - the small objects of a store: `cluster`, `leader-lock`, `manifest/latest`,
 * `moving`, `restoring`, and checkpoints.
 *
 * They are text records (format/text.h), so a person can read them.  Objects that change by
 * compare-and-swap carry a counter, which grows with each change, and a put id, which
 * names the attempt.  Some stores give equal tags to equal bodies, so the counter keeps
 * bodies different.  After an ambiguous answer, only the put id tells whose body is
 * stored (I7).  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_OBJECTS_H
#define FORMAT_OBJECTS_H

#include "base/buffer.h"
#include "format/era.h"

#define PUT_ID_BYTES 16
#define HASH_BYTES 32
#define ADDRESS_BYTES 256
#define LOCATION_BYTES 1024
#define WINDOW_MAX 4                 /* most segments in flight; fixed by the format */
#define OBJECT_TEXT_MAX (64u * 1024) /* the longest text object */

#define LOCK_KEY "leader-lock"
#define MANIFEST_KEY "manifest/latest"
#define CLUSTER_KEY "cluster"
#define MOVING_KEY "moving"
#define RESTORING_KEY "restoring"

enum commit_rule { RULE_OBJECT = 1, RULE_LOCAL = 2 };

/* Nobody may take a marked lock, and nobody may undo a move that is done. */
enum move_state {
    MOVE_NONE,
    MOVE_BEGUN,
    MOVE_DONE,
    /* Marks of data/branch, where `moved` names a branch.  Need DATA_FORMAT_BRANCHES. */
    MOVE_PROMOTING,
    MOVE_PROMOTED,
    MOVE_REMOVED,
    /* Marks of format/site.h, where `moved` names the other site.  Need DATA_FORMAT_STANDBY. */
    MOVE_STANDBY,
    MOVE_FENCED
};

/* `cluster`: created last, so it marks the prefix as complete. */
struct cluster_object {
    uint64_t cluster_id, lineage;
    uint32_t window_max;
};

#define LOCK_MEMBERS_MAX 32

struct lock_member {
    uint64_t id, incarnation;
};

/* Who has written a lock, and why.  lock_sign() sets it. */
enum lock_writer {
    BY_SERVER,   /* to lead, or a command that stands in for one */
    BY_REPAIR,   /* for the disks, which must still prove that they have the log's end */
    BY_RECOVERY, /* to give up writes; until it is released, the jump is due */
    BY_ROLES,    /* a switchover or a promotion */
    BY_CATALOG,  /* to create or to delete a fleet's database */
    BY_UNDROP,   /* to jump above the revisions of a namesake */
    BY_BACKUP,   /* its restore */
    LOCK_WRITERS
};

/* `leader-lock` */
struct lock_object {
    uint32_t data_format; /* of the whole store */
    uint64_t cluster_id, lineage;
    uint64_t counter;
    uint8_t put_id[PUT_ID_BYTES];
    uint64_t term;
    uint64_t holder;             /* the holder's incarnation (of its data directory) */
    char address[ADDRESS_BYTES]; /* where clients reach the holder; only for messages */
    enum lock_writer writer;
    uint64_t repaired_term; /* the term that the newest repair has taken; 0: none */
    enum commit_rule rule;
    uint64_t lease_ms; /* the holder's lease; 0: not in use */
    /*
     * The holder answers claims, and its lease counts from the last time it read the
     * lock.  Needs DATA_FORMAT_CLAIMS.
     */
    bool is_watched;
    /* Incarnation of a server that asks whether the holder lives; 0: none. */
    uint64_t claimant;
    bool released; /* given up, with every acknowledged entry in the chain, up to: */
    uint64_t released_index;
    int64_t released_revision;
    /* Not MOVE_NONE: the store is moving, or has moved, to `moved`. */
    enum move_state move;
    char moved[LOCATION_BYTES];
    /* An entry that all of these have synced is committed, even if the chain lacks it. */
    uint32_t n_members;
    struct lock_member member[LOCK_MEMBERS_MAX];
    /* With members, not 0: they are voters, and have been since the lock had this counter. */
    uint64_t epoch;
    /* The reset entry of the newest forced promotion; 0: none.  Needs DATA_FORMAT_STANDBY. */
    uint64_t promoted_index;
};

/* No server leads it, but its store can be read. */
static inline bool
lock_is_read_only(const struct lock_object *l)
{
    return l->move == MOVE_STANDBY || l->move == MOVE_FENCED;
}

/* No server will ever lead this database again, on any site. */
static inline bool
lock_is_retired(const struct lock_object *l)
{
    return l->move == MOVE_PROMOTED || l->move == MOVE_REMOVED;
}

/* A command's name serves as its address, so only BY_SERVER uses `address`. */
void lock_sign(struct lock_object *l, enum lock_writer writer, const char *address);

static inline bool
lock_is_repaired(const struct lock_object *l)
{
    return l->writer == BY_REPAIR;
}

/*
 * Whoever replaces a lock without knowing every term that is in use skips so many.  Each number
 * leaves room for those before it, and all fit the ten digits that keys have for a term.
 */
#define LOST_LOCK_TERMS 1000u     /* a rival may have taken the lost lock */
#define RESEED_TERMS 1000000u     /* a server that the command has not seen */
#define FENCE_TERMS 5000000u      /* a late copier may bring it into the promoted chain */
#define VOTERS_TERMS 10000000u    /* they take terms that the lock never learns of */
#define BACKUP_TERMS VOTERS_TERMS /* a surviving server may remember those */
#define PROMOTION_TERMS 30000000u /* the old site may go on to any of these */

/*
 * `t4 store repair` gives the lock back to its last holder.  It adds a fixed number of terms, so
 * that the holder can still tell whether it has had the last one: a leader of term 7 knows that
 * nobody has led between itself and the repairs with the terms 10,014 and 20,021.
 */
#define REPAIR_TERMS 10007u
/* Use it only if `term` is known to be a repair's.  A re-seed can make such a step too. */
bool term_is_repair_of(uint64_t term, uint64_t earlier);
/* The same for any term.  Before format 7, a lock forgets a repair once a server has taken it. */
bool lock_shows_repair_of(const struct lock_object *l, uint64_t term, uint64_t earlier);
/* Also true if repairs began from a term before `last`, because the store was set back. */
bool term_is_repair_up_to(uint64_t term, uint64_t last);

/*
 * `t4 recover --alone` turns voters into members with this incarnation.  Any of them may lead,
 * but no log counts as complete, so revisions jump.
 */
#define FORMER_VOTER UINT64_MAX
bool lock_has_former_voters(const struct lock_object *l);

bool lock_has_votes(const struct lock_object *l);
const char *lock_rule_name(const struct lock_object *l);

/* False if only a single server can take this lock. */
bool lock_suits_cluster(const struct lock_object *l);

/*
 * `moving`: the first object that a move creates at its target, and the last that it
 * removes there.  While it exists and `cluster` does not, only that move may use the
 * prefix.
 */
struct moving_object {
    uint64_t cluster_id, lineage; /* of the source */
    /* The put id of the source's lock when it was marked; it names the move. */
    uint8_t put_id[PUT_ID_BYTES];
    char source[LOCATION_BYTES]; /* for messages only */
};

/*
 * `restoring`: the first object that a restore from a snapshot creates in an empty store,
 * and the last that it removes.  Like `moving`, it reserves the prefix.  Everything that
 * the restore writes depends only on this object and the snapshot, so repeating the
 * command writes the same objects.
 */
struct restoring_object {
    uint64_t cluster_id, lineage, holder; /* of the new store */
    uint64_t time_ms;                     /* of its checkpoint */
    uint8_t sha256[HASH_BYTES];           /* of the snapshot's database */
    char source[LOCATION_BYTES];          /* for messages only */
    bool has_token_key;                   /* the snapshot has users or roles */
    uint8_t token_key[32];                /* of the new database; a secret */
};

/* Where to start reading the chain, and what a reader must know about the part below. */
struct chain_floor {
    uint64_t next_slot;
    uint64_t term;            /* highest seen below */
    uint8_t hash[HASH_BYTES]; /* of the last accepted data segment; zeros: none */
    uint64_t last_index;      /* of that segment */
};

/*
 * A checkpoint: the state after entry `index`, as runs (sst/), newest first.  The last
 * run is a base if it says so.  A checkpoint is written once as its own object,
 * checkpoint_key(), and the manifest contains a copy while it is the newest.
 */
#define CHECKPOINT_RUNS_MAX 64
struct checkpoint_run {
    uint8_t sha256[HASH_BYTES]; /* of its index object */
    /* Of the checkpoint that wrote the run first: part of its key. */
    uint64_t term, index;
    uint64_t bytes; /* of its SSTs, compressed */
    /* Covers the log from its first entry, so it needs no tombstones. */
    bool is_base;
};
struct checkpoint_object {
    uint64_t cluster_id, lineage, generation;
    uint64_t term, index;
    int64_t revision, compacted; /* after entry `index`; compacted -1: never */
    uint64_t time_ms;            /* of that entry */
    struct chain_floor place;    /* where to continue reading the chain */
    uint32_t n_runs;
    struct checkpoint_run run[CHECKPOINT_RUNS_MAX];
};

/* Describes the restore in place that made a checkpoint.  All zeros: none did. */
struct checkpoint_restore {
    int64_t revision; /* the revision that it brought back */
    int64_t previous; /* the newest revision before it; restoring that undoes it */
};

/*
 * A kept checkpoint in the manifest's list: the parts of its key, and the hash of its
 * object.
 */
struct checkpoint_name {
    uint64_t term, index, time_ms;
    int64_t revision;
    uint8_t sha256[HASH_BYTES];
    struct checkpoint_restore restore;
};

/*
 * A restored checkpoint has an index that the log skips.  Its state does not follow from
 * any earlier checkpoint or entry.
 */
static inline bool
checkpoint_is_restored(const struct checkpoint_name *name)
{
    return name->restore.revision != 0;
}

/* The newest request of `t4 forget`.  Needs DATA_FORMAT_FORGETTING. */
struct forgetting {
    uint64_t number; /* it grows with each request; 0: there has been none */
    /* No state before the one after this entry may be read. */
    uint64_t index, time_ms;
    int64_t revision;
    /* Before the request was stored, the log up to this entry had compacted that revision. */
    uint64_t compacted_by;
    bool with_unapplied; /* files with writes that were never applied go too */
    bool is_unlisted; /* the manifest no longer reaches anything that holds that past */
};

/*
 * `manifest/latest`.  Everything that it lists exists.  Anything else is either about to
 * be removed, or never became part of the store: garbage collection relies on that.  The
 * chain's own objects are kept from `floor` on; archives (log/) hold the part from
 * `archive` to the floor.
 */
#define MANIFEST_CHECKPOINTS_MAX 128
struct manifest_object {
    uint64_t cluster_id, lineage, generation;
    uint64_t counter;
    uint8_t put_id[PUT_ID_BYTES];
    uint64_t term;
    struct chain_floor floor, archive;
    /* The highest slot announced for a barrier (log/objectlog/take.c); 0: none. */
    uint64_t barrier;
    uint32_t n_checkpoints;          /* 0: none yet */
    struct checkpoint_object newest; /* a copy of the first one in the list */
    struct checkpoint_name checkpoint[MANIFEST_CHECKPOINTS_MAX]; /* newest first */
    /*
     * It has at least the eras of the newest checkpoint.  For later ones the chain decides: it may
     * have more, and that of a standby may not have reached them yet.
     */
    struct era_list eras;
    struct forgetting forgetting;
};

/* A take-over has given that segment up if the log before it has reached a later term. */
static inline bool
segment_was_given_up(const struct manifest_object *m, uint64_t slot, uint64_t term,
                     uint64_t term_before)
{
    return term < term_before && slot <= m->barrier;
}

bool manifest_lists(const struct manifest_object *m, uint64_t term, uint64_t index);
/* Returns the first listed restore above entry `index`, or NULL. */
const struct checkpoint_name *manifest_restore_after(const struct manifest_object *m,
                                                     uint64_t index);

void cluster_encode(struct buffer *out, const struct cluster_object *c);
void lock_encode(struct buffer *out, const struct lock_object *l);
void manifest_encode(struct buffer *out, const struct manifest_object *m);
void moving_encode(struct buffer *out, const struct moving_object *m);
void restoring_encode(struct buffer *out, const struct restoring_object *r);

/* Return OK, CORRUPT, or UNSUPPORTED: a newer version wrote it. */
t4_status cluster_decode(struct t4_slice text, struct cluster_object *c);
t4_status lock_decode(struct t4_slice text, struct lock_object *l);
t4_status manifest_decode(struct t4_slice text, struct manifest_object *m);
t4_status moving_decode(struct t4_slice text, struct moving_object *m);
t4_status restoring_decode(struct t4_slice text, struct restoring_object *r);

void checkpoint_encode(struct buffer *out, const struct checkpoint_object *c);
t4_status checkpoint_decode(struct t4_slice text, struct checkpoint_object *c);

/* checkpoint/{term:010}/{revision:020}-{index:020}/manifest */
#define CHECKPOINT_KEY_BYTES 80
void checkpoint_key(char key[CHECKPOINT_KEY_BYTES], uint64_t term, int64_t revision,
                    uint64_t index);
bool checkpoint_key_parse(struct t4_slice key, uint64_t *term, int64_t *revision,
                          uint64_t *index);

#endif
