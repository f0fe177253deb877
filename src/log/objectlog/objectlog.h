/*
 * objectlog.h - the log in the object store: one sequence of slots, shared by all terms.
 *
 * The holder of the lock leads.  But it is the *fence* that makes its predecessors
 * harmless: an empty object with the new term in the first free slot, written after the
 * manifest has the new term.  From then on, nothing that an older leader puts can be read
 * as part of the log.  sql-like-docs/internals/object-log.md describes the protocol, and
 * the code refers to the lines of contrib/models that it implements.
 *
 * Threads: one thread at a time per struct objectlog (first the opener, then the
 * uploader).  Any thread may call objectlog_stop() and objectlog_append_is_decided().  Up
 * to options.window threads of its own, "t4-chain", put the segments in flight.  They
 * start when first needed, and objectlog_close() ends them.  They call env, the store,
 * and the callbacks that say so.
 *
 * Invariants
 *  (1) an ambiguous answer is never guessed.  The same bytes are sent again until the
 *      store says stored, or says that the precondition failed and the put id of a readable
 *      object decides (I7)
 *  (2) for a leader, a slot has two outcomes: stored, or deposed; after anything else it
 *      tries again
 *  (3) segments go to slots in order; if a lower term has filled a slot, the segment goes
 *      to the next one
 *  (4) nothing after a missing slot is used; a missing slot is the tail only if a
 *      manifest that is read afterwards has its floor at or below it
 *  (5) after the fence, the manifest is read again, and must still have our term
 *  (6) a segment is sent while an earlier one is in flight only if that one cannot move
 *      any more, because the later one contains its hash.  It cannot move in a slot that
 *      no object of a lower term can reach (chain.pml: `settled`)
 *  (7) segments are reported as stored in the order of their slots, and none after one
 *      that is not stored
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_OBJECTLOG_H
#define OBJECTLOG_OBJECTLOG_H

#include "base/env/env.h"
#include "format/segment.h"
#include "log/objectlog/store_role.h"
#include "plugin/object/object.h"

struct objectlog;
struct newest_manifest;

struct objectlog_options {
    struct env *env;
    struct object_store *store; /* belongs to the caller */
    uint64_t incarnation;       /* of this data directory; 0: it takes no lock */
    const char *address;        /* where clients reach this server */
    enum lock_writer writer;    /* a command signs the lock with this instead */
    /* Leadership lease to take the lock with, under OBJECT; 0: none. */
    uint64_t lease_ms;
    uint64_t timeout_ns;     /* for one request */
    uint64_t first_pause_ns; /* before the second try, then doubled; 0: 50 ms */
    /* objectlog_open() checks the role for it.  With an incarnation, reading counts as writing. */
    enum store_use use;
    /* Also open one with a mark `restoring`: it is the caller's own. */
    bool restoring;
    /*
     * Overlap independent reads.  The manifest may then be older than the lock, which does
     * no harm to a fork, or to a member that has just won the lock.
     */
    bool overlaps_reads;
    /* Optional.  A manifest that is older than this one is UNAVAILABLE (newest.h). */
    struct newest_manifest *newest;
    /* For readers: a missing or damaged lock is not an error. */
    bool needs_no_lock;
    /* Optional.  objectlog_open() takes this instead of the store's lock. */
    const struct lock_object *assumed_lock;
    /*
     * Optional, for a reader of an earlier state of a store that deletes nothing.  This replaces
     * the store's manifest, and the chain ends before the slot `assumed_end`.
     */
    const struct manifest_object *assumed_manifest;
    uint64_t assumed_end;
    uint32_t window; /* most segments in flight, up to WINDOW_MAX; 0: 1 */
    void *arg;       /* for the callbacks, which may run on any thread */
    /*
     * Called at each failure, with the reason, and with NULL when the store answers
     * again.
     */
    void (*degraded)(void *arg, const struct error *why);
    /*
     * Called when the oldest segment in flight was decided; may be NULL.  No lock is
     * held.
     */
    void (*decided)(void *arg);
    /*
     * Called once we know what a slot holds, and before a segment is sent to it; may be NULL.
     * `head` has no payload, and `hash` is that of the whole object.
     */
    void (*note_slot)(void *arg, uint64_t slot, const struct segment *head,
                      const uint8_t hash[HASH_BYTES], bool is_stored);
};

/* What the store holds. */
enum objectlog_found {
    OBJECTLOG_EMPTY,      /* nothing: use objectlog_bootstrap() */
    OBJECTLOG_UNFINISHED, /* a lock without `cluster`: a bootstrap was interrupted */
    OBJECTLOG_COMPLETE
};

/*
 * Reads `cluster`, the lock and the manifest.  CORRUPT: the prefix can be neither empty
 * nor ours, because it has `cluster` without lock or manifest, objects without a lock, or
 * damaged objects; the error names them.  INVALID: the store's role forbids
 * options.use, or an unfinished move or restore is writing to this prefix (the error says
 * from where).
 */
t4_status objectlog_open(const struct objectlog_options *options, struct objectlog **out,
                         enum objectlog_found *found, struct error *error);
/* A handle that has read nothing.  It serves for plain objects and for the registry. */
struct objectlog *objectlog_new(const struct objectlog_options *options);
const struct objectlog_options *objectlog_options(const struct objectlog *c);
/* Waits for requests in progress (at most timeout_ns; object_cancel() ends them). */
void objectlog_close(struct objectlog *c);
/* The same for a handle whose store is a view that was opened for it.  It closes both. */
void objectlog_close_with_view(struct objectlog *c);
/*
 * For a restore, which has set options.restoring: like objectlog_bootstrap(), but with
 * this lock and manifest (counter and put id are filled in), and with lock->holder as the
 * holder.
 */
[[nodiscard]] t4_status objectlog_bootstrap_as(struct objectlog *c,
                                               const struct lock_object *lock,
                                               const struct manifest_object *manifest,
                                               struct error *error);
/* The lock and the manifest as they were last read or written. */
const struct lock_object *objectlog_lock(const struct objectlog *c);
const struct manifest_object *objectlog_manifest(const struct objectlog *c);

/* Makes every wait and retry end with CANCELLED.  Any thread. */
void objectlog_stop(struct objectlog *c);

/*
 * Creates the lock, then the manifest, then `cluster`, each only if it is absent.  Lock
 * and manifest get term 1, and the lock this incarnation as its holder.  Resumes a
 * bootstrap of our own.  PRECONDITION: another server was faster.
 */
[[nodiscard]] t4_status objectlog_bootstrap(struct objectlog *c, uint64_t cluster_id,
                                            uint64_t lineage, enum commit_rule rule,
                                            struct error *error);

/*
 * For a server that continues without a part of the log; call it before
 * objectlog_take_over().  begins: the log is kept from there on (zeros: from where it
 * was).  last_slot: the highest filled slot after the free ones.  index, revision: how
 * far the log is known to have come.  The lock says so until its holder writes it after
 * objectlog_comes_to().
 */
struct objectlog_loss {
    struct chain_floor begins;
    uint64_t gap_end; /* free slots below this one are lost, and get no fence */
    uint64_t last_slot, index;
    uint64_t
        last_term; /* of the segments after the gap; only a higher term gives them up */
    int64_t revision;
    /* The chain ends before damaged_from, and a take-over gives up the rest (damage.h). */
    bool has_damaged_end;
    uint64_t damaged_from;
    uint64_t
        stray_slot; /* its intact segment is of another history, and counts as damage */
    /* If not 0: no other directory has written to the chain since this one led that term. */
    uint64_t led_term;
};
void objectlog_accept_loss(struct objectlog *c, const struct objectlog_loss *loss);
/* True if a take-over of this directory, with that led_term, was the last to write the manifest. */
bool objectlog_manifest_is_signed(const struct objectlog *c, uint64_t led_term);
/*
 * The chain, as this leader knows it, has come to this entry.  From now on, every write
 * of the lock says so, and a later start notices if a log is shorter.
 */
void objectlog_comes_to(struct objectlog *c, uint64_t index, int64_t revision);

/*
 * The store must have at least this data format.  Call it before a bootstrap or a
 * take-over, which then write the number into the lock.
 */
void objectlog_want_format(struct objectlog *c, uint32_t data_format);
/* Raises *data_format to one that covers everything that was read from the store so far. */
t4_status objectlog_data_format(struct objectlog *c, uint32_t *data_format,
                                struct error *error);
/* The holder raises the store's data format, if it is lower.  Errors: as for a renewal. */
[[nodiscard]] t4_status objectlog_raise_format(struct objectlog *c, uint32_t data_format,
                                               struct error *error);

/*
 * Takes the next term: CAS of the lock, CAS of the manifest, fence, and a second look at
 * the manifest.  The caller must know that it may do this (the lease has run out, the
 * lock was released, it is our own directory, or the operator said so).  Keeps the rule
 * and the mark of a release.  PRECONDITION: another server is ahead, and the lock was
 * read again.  *term: in: at least this term (0: the next one); out: the new one.
 */
[[nodiscard]] t4_status objectlog_take_over(struct objectlog *c, uint64_t *term,
                                            struct error *error);

/* CORRUPT if an older lock was put back.  PRECONDITION: it has only changed since we read it. */
t4_status objectlog_refuse_old_lock(struct objectlog *c, struct error *error);
/* Finds the first slot from `floor` on that is free, or was free a moment ago. */
t4_status objectlog_find_free_slot(struct objectlog *c, uint64_t floor, uint64_t *slot,
                                   struct error *error);

/* The same without the first step, for a caller that has put `term` into the lock itself. */
[[nodiscard]] t4_status objectlog_fence(struct objectlog *c, uint64_t term,
                                        struct error *error);

/*
 * INVALID if the lock has members, whose disks may hold the only copies of acknowledged
 * writes.  Every swap of the lock in this folder checks this, except a claim and the next function.
 */
t4_status objectlog_refuse_members(struct objectlog *c, struct error *error);
/* Like objectlog_take_over(), but drops the members, and marks the loss by the rule LOCAL. */
[[nodiscard]] t4_status objectlog_take_from_members(struct objectlog *c, uint64_t *term,
                                                    struct error *error);

/* Lets any voter take the lock alone.  PRECONDITION: the lock has changed. */
[[nodiscard]] t4_status objectlog_end_votes(struct objectlog *c, struct error *error);

/*
 * Gets the entries of the chain in order of their index, from the place's last index + 1
 * on.
 */
typedef t4_status objectlog_entry_fn(void *arg, uint64_t index, struct t4_slice entry,
                                     const struct segment *segment, struct error *error);
struct objectlog_tail {
    uint64_t next_slot, last_index, term; /* term: the highest one seen */
    uint8_t hash[HASH_BYTES];
    int64_t revision;  /* after the last entry that was read; 0: none was */
    uint64_t segments; /* accepted data segments */
    /* A fence of another data directory follows the last accepted data segment. */
    bool foreign_fence;
    uint64_t foreign_term; /* of the last of those */
    uint64_t own_term;     /* of our first fence after the last of those; 0: none */
};
/*
 * Lets the next objectlog_read() start at a place that was read up to before, or that a
 * checkpoint names.  Without this, or with zeros, it starts with the first entry.  Below
 * the manifest's floor it reads archives.
 */
void objectlog_begin_at(struct objectlog *c, const struct chain_floor *place);
/* The end of the chain, after objectlog_read() and after each objectlog_append_wait(). */
void objectlog_place(const struct objectlog *c, struct chain_floor *place);
/* The leader continues after a restore's checkpoint.  Nothing may be in flight. */
void objectlog_skip(struct objectlog *c, const struct checkpoint_object *restored);
/*
 * Reads the lock again, to see whether another server has taken it.  NOTFOUND: it was
 * deleted.
 */
t4_status objectlog_look_at_lock(struct objectlog *c, struct error *error);
/*
 * Reads all accepted segments up to the tail, as it was at some moment during the call.
 * After a take-over, appending continues at that tail.  CORRUPT names the slot.  INVALID:
 * the log below a kept checkpoint was removed, and the place is there.  The indexes skip
 * one at each restore in place, and no state carries over such a gap.  A lost segment looks like
 * the tail, so a reader of the newest state needs objectlog_read_to_end() of survey.h.
 */
t4_status objectlog_read(struct objectlog *c, objectlog_entry_fn *fn, void *arg,
                         struct objectlog_tail *tail, struct error *error);

/* Sets the put id and replaces *out.  The same fields always give the same bytes. */
void objectlog_encode_segment(struct buffer *out, struct segment *s);
/* May another segment be sent now?  Always true if none is in flight. */
bool objectlog_append_fits(struct objectlog *c);
/*
 * Sends a segment of entries; objectlog_append_fits() must be true.  `raw` is what
 * segment_entry_append() made, and is copied.  The entries have indexes first to last,
 * and first = the last index sent or read + 1.
 */
[[nodiscard]] t4_status objectlog_append_begin(struct objectlog *c, uint64_t first,
                                               uint64_t last, uint64_t committed,
                                               struct t4_slice raw, struct error *error);
/* True if objectlog_append_wait() would return at once. */
bool objectlog_append_is_decided(struct objectlog *c);
/*
 * Waits until the oldest segment in flight is stored, and returns its last index.
 * INVALID: there is none.  PRECONDITION: a higher term exists, so this leader is deposed
 * and must not acknowledge anything more.  CANCELLED: objectlog_stop().  After any of
 * these, everything still in flight is given up (it may yet be stored), and nothing more
 * can be appended.
 */
[[nodiscard]] t4_status objectlog_append_wait(struct objectlog *c, uint64_t *last,
                                              struct error *error);
/* Does both, for a caller that has nothing in flight and wants one segment stored. */
[[nodiscard]] t4_status objectlog_append(struct objectlog *c, uint64_t first,
                                         uint64_t last, uint64_t committed,
                                         struct t4_slice raw, struct error *error);
/*
 * Makes one attempt to put back the newest segment that this handle has stored, if the store
 * lacks it.  A slot below `floor` stays free, because it may have been deleted on purpose.
 * The timeout is for finding out whether it is there.
 */
void objectlog_repeat_last_segment(struct objectlog *c, uint64_t floor,
                                   uint64_t timeout_ns);

/*
 * objectlog_refresh_manifest() reads the manifest again.  objectlog_write_manifest()
 * swaps it for the leader of `term`; *next is what was read, with changes.  PRECONDITION:
 * the manifest has another term (this leader is deposed), or another writer was faster:
 * objectlog_manifest() shows what is there.  This handle needs no take-over: the
 * checkpointer has a handle of its own, and while it runs, nothing else in its server
 * writes the manifest.
 */
t4_status objectlog_refresh_manifest(struct objectlog *c, struct error *error);
[[nodiscard]] t4_status objectlog_write_manifest(struct objectlog *c, uint64_t term,
                                                 const struct manifest_object *next,
                                                 struct error *error);

/*
 * Makes an archive of the raw slots from the manifest's floor on.  It has at most `slots`
 * slots or ARCHIVE_FULL bytes, ends with an accepted segment, and contains nothing at
 * or above newest->next_slot.  The archive is stored, read back and compared.  The caller
 * names it in its next manifest (the floor becomes a->end).  If an archive of that name
 * exists, it is used if it is the same; otherwise the next longer or shorter stretch is.
 * A directory store may get several archives in a row, and *a then covers them all.
 * NOTFOUND: no accepted segment is there.
 */
struct archive;
[[nodiscard]] t4_status objectlog_archive(struct objectlog *c,
                                          const struct chain_floor *newest,
                                          uint64_t slots, struct archive *a,
                                          uint64_t *bytes, struct error *error);
/* The same from `floor` on, for a dry run: it stores nothing. */
t4_status objectlog_plan_archive(struct objectlog *c, const struct chain_floor *floor,
                                 const struct chain_floor *newest, uint64_t slots,
                                 struct archive *a, uint64_t *bytes, struct error *error);

/* The same below the floor, for the leader of `term`.  It replaces an archive of that name. */
[[nodiscard]] t4_status objectlog_archive_again(struct objectlog *c, uint64_t term,
                                                const struct chain_floor *begin,
                                                const struct chain_floor *end,
                                                struct archive *a, struct error *error);

/* Reads the manifest again.  PRECONDITION: it has another term. */
t4_status objectlog_check_term(struct objectlog *c, uint64_t term, struct error *error);
/*
 * Replaces a missing or damaged object of the log, but never one that a later term has written.
 * UNAVAILABLE: the store has something else by now.
 */
[[nodiscard]] t4_status objectlog_refill(struct objectlog *c, uint64_t term,
                                         const char *key, struct t4_slice body,
                                         struct error *error);

/*
 * Objects that are written once.  Requests are tried a few times; after an ambiguous
 * answer, until they are decided.  fetch: NOTFOUND is an answer.  create: OK also if
 * exactly these bytes are already there; EXISTS: other bytes are.  walk: passes every key
 * with the prefix above `after` to fn, once and in order; only OK means that it passed
 * all of them.  remove: an absent object is fine.  replace: overwrites whatever is there.
 * Use it only for an object whose key contains the hash of its bytes, because then any
 * other bytes there are damaged.
 */
t4_status objectlog_fetch(struct objectlog *c, const char *key, size_t limit,
                          struct buffer *out, struct error *error);
/* Starts fetching an object that objectlog_fetch() will soon ask for. */
void objectlog_prefetch(struct objectlog *c, const char *key, size_t limit);
/*
 * Reads a checkpoint that the manifest lists.  CORRUPT: it is missing, or not the listed
 * one.
 */
t4_status objectlog_fetch_checkpoint(struct objectlog *c,
                                     const struct checkpoint_name *name,
                                     struct checkpoint_object *out, struct error *error);
[[nodiscard]] t4_status objectlog_create(struct objectlog *c, const char *key,
                                         struct t4_slice body, struct error *error);
/* `hash` is the body's SHA-256, or NULL. */
[[nodiscard]] t4_status objectlog_create_hashed(struct objectlog *c, const char *key,
                                                struct t4_slice body, const uint8_t *hash,
                                                struct error *error);
[[nodiscard]] t4_status objectlog_replace(struct objectlog *c, const char *key,
                                          struct t4_slice body, struct error *error);
/*
 * For an object that may be lost.  fetch_version also gets the tag of a CORRUPT one, and says
 * NOTFOUND only if a listing agrees (I8).  replace_version replaces that version, or with NULL
 * creates the object.  PRECONDITION: the store has another one by now.
 */
t4_status objectlog_fetch_version(struct objectlog *c, const char *key, size_t limit,
                                  struct buffer *out, struct t4_object_info *version,
                                  struct error *error);
[[nodiscard]] t4_status objectlog_replace_version(struct objectlog *c, const char *key,
                                                  const struct t4_object_info *old,
                                                  struct t4_slice body,
                                                  struct error *error);
/* Replaces a text record.  PRECONDITION: it is no longer `old`. */
[[nodiscard]] t4_status objectlog_exchange(struct objectlog *c, const char *key,
                                           struct t4_slice old, struct t4_slice body,
                                           struct error *error);
t4_status objectlog_walk(struct objectlog *c, const char *prefix, const char *after,
                         t4_list_fn *fn, void *arg, struct error *error);
/* For a listing: adds all objects but a probe's to the uint32_t. */
t4_status objectlog_count_objects(void *arg, struct t4_slice key,
                                  const struct t4_object_info *info);
/* Walks log/.  It also names the archives that a directory store finds too damaged to list. */
t4_status objectlog_walk_archives(struct objectlog *c, t4_list_fn *fn, void *arg,
                                  struct error *error);
/* For an object that a listing has not reached because of damage.  Does the store vouch for it? */
bool objectlog_would_list(struct objectlog *c, const char *key);
[[nodiscard]] t4_status objectlog_remove(struct objectlog *c, const struct t4_slice *keys,
                                         size_t n, struct error *error);

/* Lists one page, where objectlog_walk() lists them all.  object_list() has the rules. */
t4_status objectlog_list(struct objectlog *c, const char *prefix, const char *after,
                         t4_list_fn *fn, void *arg, struct error *error);

/*
 * The registry of branches.  A missing object reads as empty, and *out is valid until the
 * next of these two calls.  An edit is repeated on the newest version until its swap wins.
 * After a lost response it may find its own change there.  An error of `edit` cancels it.
 */
typedef t4_status registry_edit_fn(void *arg, struct registry *r, struct error *error);
t4_status objectlog_read_registry(struct objectlog *c, const struct registry **out,
                                  struct error *error);
[[nodiscard]] t4_status objectlog_edit_registry(struct objectlog *c,
                                                registry_edit_fn *edit, void *arg,
                                                struct error *error);
/* store_role_check() for the lock that was read last. */
t4_status objectlog_check_role(const struct objectlog *c, enum store_use use,
                               struct error *error);

/*
 * The holder looks at its lock, and its lease counts from that moment.  It reads, and
 * only writes if another server has claimed the lock, or if the lock has a lease and
 * predates claims.  PRECONDITION: deposed.  NOTFOUND:
 * the store says that there is no lock, which may be wrong for minutes.
 */
t4_status objectlog_keep(struct objectlog *c, struct error *error);
/*
 * Asks the holder whether it is alive; if so, it changes the lock.  PRECONDITION: another
 * server was faster; objectlog_lock() shows what is there.
 */
[[nodiscard]] t4_status objectlog_claim(struct objectlog *c, struct error *error);
/*
 * Each of these makes one attempt to replace the lost object `old`, or with NULL to create a
 * missing one.  EXISTS: the store has something else by now.
 *
 * put_lock_back: the lock is released, and says that everything acknowledged is in the chain
 * up to here.  The holder must then take it again.  rewrite_lock: a holder under the rule
 * LOCAL keeps its term.  rewrite_manifest: *m is the newest version, and gets a new put id.
 */
[[nodiscard]] t4_status
objectlog_put_lock_back(struct objectlog *c, const struct t4_object_info *old,
                        uint64_t last_index, int64_t last_revision, struct error *error);
[[nodiscard]] t4_status objectlog_rewrite_lock(struct objectlog *c,
                                               const struct t4_object_info *old,
                                               struct error *error);
[[nodiscard]] t4_status objectlog_rewrite_manifest(struct objectlog *c,
                                                   const struct t4_object_info *old,
                                                   struct manifest_object *m,
                                                   struct error *error);
/* If the lock and `cluster` are gone, tries to create `cluster`, so no start finds the prefix empty. */
void objectlog_mark_prefix(struct object_store *store, uint64_t cluster_id,
                           uint64_t lineage, uint64_t timeout_ns);
/*
 * The holder swaps its lock.  renew: with this lease; 0 gives the lease back.  release:
 * everything acknowledged is in the chain up to here.  PRECONDITION: deposed.
 * UNAVAILABLE: the store keeps reporting the lock as missing, or the lock is
 * damaged or older.
 */
[[nodiscard]] t4_status objectlog_renew(struct objectlog *c, uint64_t lease_ms,
                                        struct error *error);
[[nodiscard]] t4_status objectlog_change_rule(struct objectlog *c, enum commit_rule rule,
                                              struct error *error);
[[nodiscard]] t4_status objectlog_release(struct objectlog *c, uint64_t last_index,
                                          int64_t last_revision, struct error *error);
/*
 * Swaps the lock for `t4 store move`, which does not hold it.  *next is what was read,
 * with changes (counter and put id are filled in).  PRECONDITION: another writer was
 * faster; objectlog_lock() shows what is there.
 */
[[nodiscard]] t4_status objectlog_write_lock(struct objectlog *c,
                                             const struct lock_object *next,
                                             struct error *error);

#endif
