/*
 * verify.h - checks the state in an object store: reads everything, writes nothing.
 *
 * The order of the checks: the small objects (`cluster`, `leader-lock`,
 * `manifest/latest`); each kept checkpoint with its runs and files; the chain of
 * segments, in archives and raw slots; objects that nothing refers to.  With `deep`,
 * verify also replays the log from checkpoint to checkpoint and compares the results with
 * the checkpoints.
 *
 * A leader may write to the store meanwhile.  verify judges the store by the manifest
 * that it reads first.  When an object is missing, it reads the manifest again: if that
 * one no longer needs the object, the leader removed it properly (README.md).
 *
 * Threads: one caller; `parallel` threads of its own, which only read, hash and decode.
 * Callbacks come on the caller's thread or on one of those, never two at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef VERIFY_VERIFY_H
#define VERIFY_VERIFY_H

#include "base/env/env.h"
#include "plugin/object/object.h"

/*
 * For the runs that check many databases side by side.  A file that branches share is read once,
 * and few large databases are read at a time, which bounds the memory.
 */
struct verify_team *verify_team_new(void);
void verify_team_free(struct verify_team *t);

struct verify_options {
    struct env *env;
    struct object_store *store; /* belongs to the caller */
    uint64_t timeout_ns;        /* of one request; 0: the default of object.h */
    uint32_t parallel;          /* requests at once, 1 to VERIFY_PARALLEL_MAX */
    struct verify_team *team;   /* or NULL */
    uint64_t family;            /* in a team: the same for main and its branches only */
    bool deep;
    /* deep: only from the checkpoint of this revision to the next one. */
    bool one_checkpoint;
    int64_t revision;
    const char *tmp; /* deep: folder for the log while it is sorted */
    /* deep: how much of the log is sorted in memory at a time; 0: 32 MiB. */
    uint64_t part_bytes;

    void *arg;
    /* An object is missing or wrong; `what` continues its name. */
    void (*bad)(void *arg, const char *object, const char *what);
    /* Optional.  Follows bad() if nothing needs that object, not even a branch. */
    void (*unused)(void *arg, const char *object);
    void (*note)(void *arg, const char *what); /* worth knowing, but not damage */
    /* For tests that act in the middle of a run.  Progress goes to the caller's task. */
    void (*phase)(void *arg, const char *phase);
};
#define VERIFY_PARALLEL_MAX 64

struct verify_result {
    uint64_t bad;            /* problems reported */
    uint64_t objects, bytes; /* read */
    uint64_t cluster_id, lineage;
    uint64_t checkpoints, runs, files, records; /* that are correct */
    uint64_t retired; /* checkpoints that the leader took off its list meanwhile */
    uint64_t archives, segments, skipped,
        entries;                      /* of the chain; skipped: fences, leftovers */
    uint64_t first_index, last_index; /* of the log that is kept; 0: none */
    int64_t last_revision;
    uint64_t late;                  /* puts of deposed leaders below the floor */
    uint64_t orphans, orphan_bytes; /* nothing refers to them: for garbage collection */
    uint64_t unfinished, unfinished_bytes; /* ... newer than the newest checkpoint */
    uint64_t unknown;                      /* keys that t4 does not make */
    bool doubts_parent;                    /* of an outside branch; a note says why */
    /* deep */
    uint64_t replayed; /* checkpoints that the replay confirmed */
    uint64_t compared; /* records */
    uint64_t final_index,
        final_keys; /* of the newest state: the newest checkpoint and the tail */
    int64_t final_revision;
    bool has_final;
};

/*
 * OK: verify checked everything; result->bad is the number of problems.  NOTFOUND: the
 * store is empty, or has no checkpoint of that revision.  INVALID: the store was moved,
 * or an option is wrong.  Any other status: the store, or the folder for temporary files,
 * does not work, and nothing is proven.
 */
t4_status verify_store(const struct verify_options *options, struct verify_result *result,
                       struct error *error);

#endif
