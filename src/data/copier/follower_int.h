/*
 * follower_int.h - what the files of a follower share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_FOLLOWER_INT_H
#define COPIER_FOLLOWER_INT_H

#include "base/env/lazy.h"
#include "base/units.h"
#include "data/copier/copier_int.h"
#include "data/copier/follower.h"
#include "log/objectlog/site.h"

#define CHECK_NS (30 * SECOND) /* a lost slot looks like an idle source, unless we list */
#define DORMANT_NS (2 * MINUTE)

/* Main, or a branch. */
struct followed {
    struct database_image
        image;                /* the source's roots, and the end of the target's chain */
    struct registry registry; /* image.registry, decoded */

    bool is_surveyed;              /* the next four, and image.end, describe the target */
    struct manifest_object stored; /* counter 0: it has none */
    struct registry stored_registry;
    struct target_object manifest_object, registry_object;
    struct lock_object
        mirrored; /* the source's lock when the target's last followed it */

    /* The source's newest manifest and registry whose files are all in the target. */
    struct manifest_object ready;
    struct registry ready_registry;

    uint64_t visited_ns, checked_ns, fresh_ns, retry_files_ns;
    uint64_t active_ns; /* of the last visit that a glance could not replace */
    unsigned n_glances;
    uint64_t confirmed_slot, confirmed_ns; /* the target had all slots below it then */
    uint64_t listed_counter;   /* of the registry whose children the follower has */
    uint64_t removals_counter; /* of the registry for which it has read probe/removed */
    uint64_t continued_slot; /* the source's log that begins here contains the target's */
    uint64_t asked_number,
        forgotten_number; /* requests of t4 forget: looked at, and done */
    bool is_settled, is_listed;
    bool is_trusted; /* its last visit found that the source continues the target */
    struct error failure, files_failure;
};

/* A branch that has rested for this long will probably go on, so it is read less often. */
static inline bool
followed_is_dormant(const struct followed *b)
{
    return b->visited_ns - b->active_ns >= DORMANT_NS;
}

/* What pruning must know about a database that the source still has. */
struct live_folder {
    struct branch_folder folder;
    bool is_removed;
    uint64_t forget_number; /* not 0: nothing is kept for later */
    bool has_removed_child, has_forgotten;
};

enum job_state { JOB_NONE, JOB_RUNS, JOB_DONE };

/* A thread of its own has each of these while it runs. */
struct follower_job {
    _Atomic enum job_state state;
    struct database_image *wanted, *had; /* the checkpoints to copy, and those to skip */
    struct error result;
};

struct pruning {
    _Atomic enum job_state state;
    struct live_folder *live;
    size_t n_live;
    struct buffer missing; /* the ids of missing branches (format/removals.h) */
    uint64_t again_in_ns;  /* see follower_prunes_again_in() */
    struct buffer
        expired; /* its result: the ids of branches that were kept long enough */
};

struct follower {
    struct follower_options options; /* [const] with views of its own */
    struct copier *log, *reader;     /* `reader` reads the target */
    struct copier *files;            /* the job's */
    struct lazy_thread thread, pruner;
    struct pruning pruning;
    bool must_list; /* `files` remembers objects that are gone */
    struct follower_job job;
    struct followed **at; /* each parent before its children */
    size_t n;
    struct buffer expired;
    uint64_t names_ns;  /* when the bound names and the endpoints are copied next */
    uint64_t forget_ns; /* when t4 forget may cause the next pruning */
    bool is_root;       /* it is not a fleet's tenant */
    bool is_exact;
};

/* family.c */
struct followed *follower_find(const struct follower *f, uint64_t id);
/* True if the target keeps this branch although the source may have removed it. */
bool follower_keeps(const struct follower *f, uint64_t id);
/* Close the handle with objectlog_close_with_view(). */
struct objectlog *follower_open_log(const struct follower *f,
                                    struct branch_folder folder);
/* Replaces the version *o.  NOTFOUND: another copier was faster, so look at the target again. */
[[nodiscard]] t4_status follower_swap(struct follower *f, struct branch_folder folder,
                                      const char *key, struct target_object *o,
                                      struct t4_slice text, struct error *error);
[[nodiscard]] t4_status follower_publish_registry(struct follower *f, struct followed *b,
                                                  struct error *error);
/* Only marks the target's lines that b->registry shows as removed. */
[[nodiscard]] t4_status follower_publish_removals(struct follower *f, struct followed *b,
                                                  struct error *error);
t4_status follower_copy_bound_names(struct follower *f, struct error *error);
t4_status follower_copy_endpoints(struct follower *f, struct error *error);

/* prune.c */
uint64_t follower_pruning_turn(void *follower);
void follower_finish_pruning(struct follower *f);

/* glance.c.  Marks unchanged branches as visited, and the others as needing a visit. */
void follower_glance(const struct follower *f, struct followed *const *at, size_t n);

/* job.c */
uint64_t follower_job_turn(void *follower);
void follower_finish_job(struct follower *f);
/* Brings b->ready up to the source, now or in a later round.  True: it is. */
bool follower_want_files(struct follower *f, struct followed *b);

/* visit.c */
t4_status follower_visit(struct follower *f, struct followed *b, struct error *error);

#endif
