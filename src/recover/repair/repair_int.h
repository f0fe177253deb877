/*
 * repair_int.h - shared by the files of this folder.
 *
 * PRECONDITION always means that another writer was faster, so the step must start over.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef REPAIR_REPAIR_INT_H
#define REPAIR_REPAIR_INT_H

#include <inttypes.h>
#include <stdio.h>

#include "base/env/thread.h"
#include "base/memory.h"
#include "fleet/catalog/stored.h"
#include "format/servers.h"
#include "log/objectlog/site.h"
#include "log/objectlog/survey.h"
#include "recover/repair/repair.h"

struct lock_seen {
    uint64_t lineage, term;
    bool has_losses;
};

/* One run of the command. */
struct repair_run {
    const struct repair_options *options;
    struct repair_result *result;
    struct verify_team *team;
    struct stored_records records; /* of a catalog */
    struct mutex lock;             /* also for `tell`, and for the lists of a family */
    struct buffer unreleased; /* [lock] struct lock_seen: they wait for a lease to end */
    struct site_object
        site;           /* it gives the role of databases that have lost their lock */
    bool only_releases; /* that wait is over */
};

/* One database: main, a branch, a catalog or a tenant. */
struct repair {
    struct repair_run *run;
    const struct repair_options *options;
    struct object_store *store;
    struct objectlog *log;
    struct buffer text; /* the object that was read last */
    bool force, is_hosted, has_losses;
    uint64_t changes;
    uint64_t family;            /* tells main and its branches from other tenants */
    struct server_list servers; /* of its cluster */

    struct cluster_object ids;
    struct stored cluster_at, lock_at, manifest_at;
    struct lock_object lock;
    struct manifest_object manifest;
    uint64_t least_counter; /* re-seeding starts counters and slots at the same number */

    struct buffer faults; /* struct fault */
};

/* At once.  A hosted database may be one of many. */
static inline uint32_t
repair_requests(const struct repair *r)
{
    return r->is_hosted ? 6 : 32;
}

/* What verify has reported. */
struct fault {
    char key[128], what[400];
    bool is_unused, is_mended;
};

/* --- objects.c ---------------------------------------------------------------------- */

struct repair *repair_new(struct repair_run *run, struct object_store *store,
                          struct branch_folder folder);
void repair_free(struct repair *r);
void repair_tell(struct repair *r, enum repair_news kind, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void repair_tell_error(struct repair *r, const struct error *error);
/* Reads into r->text.  A missing or unreadable object is no error. */
t4_status repair_read(struct repair *r, const char *key, size_t limit, struct stored *out,
                      struct error *error);
/* Takes a decoder's verdict on r->text.  Fails if a newer version of t4 wrote it. */
t4_status repair_judge(struct repair *r, struct stored *s, t4_status decoded,
                       struct error *error);
/* Replaces that version, except in a dry run, and reports it: "KEY is missing: `how`". */
[[nodiscard]] t4_status repair_write(struct repair *r, const struct stored *old,
                                     struct t4_slice body, const char *how,
                                     struct error *error);
[[nodiscard]] t4_status repair_remove(struct repair *r, const char *key, const char *why,
                                      struct error *error);
struct fault *repair_fault(const struct repair *r, const char *key); /* or NULL */
/* After repair_read_roots().  It points into *r. */
struct role_facts repair_role_facts(const struct repair *r);
bool repair_is_ours(struct repair *r, uint64_t cluster_id, uint64_t lineage);
/* For an object that replaces one whose counter may have been much higher than `known`. */
uint64_t repair_counter(const struct repair *r, uint64_t known);

/* --- survey.c ----------------------------------------------------------------------- */

struct found_checkpoint {
    struct checkpoint_name name;
    struct checkpoint_object object;
    bool is_contradicted; /* the log went on from another state */
};

struct survey {
    struct buffer checkpoints; /* struct found_checkpoint, oldest first */
    uint64_t kept_from;        /* readers find every slot from here to `end` */
    struct chain_floor start;  /* a place that readers can begin at, if has_start */
    bool has_start;
    struct chain_floor floor, end;
    int64_t revision;             /* at the end */
    struct buffer restores;       /* uint64_t: the indexes that the log skips */
    uint64_t known_index;         /* above end.last_index: the log has lost its end */
    uint64_t last_slot;           /* the highest filled one */
    uint64_t term, generation;    /* the highest ones anywhere */
    uint64_t writer, writer_term; /* the last leader that the chain shows */
    enum commit_rule rule;        /* of the newest segment; 0: there is none */
    uint32_t data_format;
};

t4_status survey_checkpoints(struct repair *r, struct buffer *out, struct error *error);
/* Reads the chain from this slot on, and fills the slots whose content it can prove. */
t4_status survey_make(struct repair *r, uint64_t slot, struct survey *out,
                      struct error *error);
void survey_free(struct survey *s);

/* --- manifest.c, lock.c, files.c, branches.c ---------------------------------------- */

/* CORRUPT: no state can be computed from what is left. */
t4_status manifest_from_survey(struct repair *r, const struct survey *s,
                               struct manifest_object *out, struct error *error);

/* Reads `cluster`, the manifest and the lock. */
t4_status repair_read_roots(struct repair *r, struct error *error);
/* Makes those three usable.  *is_usable: they are now, which a dry run may not achieve. */
t4_status repair_roots(struct repair *r, bool *is_usable, struct error *error);
/* Writes this manifest, a fence and the lock, all with a higher term. */
t4_status repair_take_term(struct repair *r, const struct survey *s,
                           struct manifest_object *next, const char *how, bool force,
                           struct error *error);
t4_status repair_release(struct repair *r, struct error *error);

/* Replaces r->faults. */
t4_status repair_find_faults(struct repair *r, struct error *error);
/* from_copy.c: puts back what `copy` has of this database and its branches. */
void repair_from_copy(struct repair_run *run, struct object_store *store,
                      struct object_store *copy, struct branch_folder folder);
t4_status repair_files(struct repair *r, struct error *error);

/* outside.c: repairs main's `inherits`, if it needs one.  A dry run may leave it missing. */
t4_status repair_outside(struct repair *r, bool *is_missing, struct error *error);

/* Repairs the registry and the children's `inherits`.  `folders`: struct branch_folder. */
t4_status repair_registry(struct repair *r, const struct buffer *folders,
                          struct registry *out, struct error *error);

#endif
