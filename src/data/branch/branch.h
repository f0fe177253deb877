/*
 * branch.h - forks, lists, promotes and removes the branches of a database in its store.
 *
 * A branch is an ordinary database whose first checkpoint shares its parent's files.  Its
 * name is a path: "a" was forked from "main", and "a/b" from "a".
 * sql-like-docs/internals/branches.md describes the protocol.
 *
 * All functions block, and any thread may call them.  None needs a server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_BRANCH_H
#define BRANCH_BRANCH_H

#include "base/settings/settings.h"
#include "data/checkpoint/moment.h"
#include "format/branches.h"

/* The server that hosts the branches, if the caller runs in it. */
struct branch_host {
    void *arg;
    /* Closes the branch of this full name, and keeps it closed until release(). */
    t4_status (*hold)(void *arg, const char *name, struct error *error);
    void (*release)(void *arg, const char *name);
};

/* The database that the caller acts from: main or any branch. */
struct branch_options {
    struct env *env;
    struct object_store *store;
    uint64_t timeout_ns; /* for one request; 0: the default */
    /*
     * Limits names to this database and its descendants; others are DENIED.  A server sets
     * it, because the users of a branch have no rights in its parent.
     */
    bool confined;
    const struct branch_host *host; /* may be NULL */
};

/* --- finding ------------------------------------------------------------------------ */

/*
 * Opens a branch by its full name.  Close it with object_close(), before o->store.
 * object_ancestry() tells a store's own name.  Errors: NOTFOUND, INVALID, DENIED.
 */
t4_status branch_open(const struct branch_options *o, const char *name,
                      struct object_store **out, struct error *error);
/* The same for a branch that may be served.  It also returns its line, and any trail. */
t4_status branch_open_ready(const struct branch_options *o, const char *name,
                            struct object_store **out, struct branch_line *line,
                            struct buffer *trail, struct error *error);
/* Reads the mark in a branch's lock.  NOTFOUND: its folder seems empty. */
t4_status branch_read_mark(const struct branch_options *o, struct branch_folder folder,
                           enum move_state *mark, struct error *error);
/*
 * Reads whether it was forked by a release whose branches had no limits.  NOTFOUND: it has no
 * registry.
 */
t4_status branch_predates_limits(const struct branch_options *o,
                                 struct branch_folder folder, bool *predates,
                                 struct error *error);
/* Returns OK if the branch is unregistered (I8), NOTFOUND if the registry is missing. */
t4_status branch_confirm_removal(const struct branch_options *o, const char *name,
                                 uint64_t id, struct error *error);
/* Why a registry lacks a step of an earlier trail. */
enum trail_verdict {
    TRAIL_REMOVED,   /* the store records that removal, or lacks no step */
    TRAIL_UNPROVEN,  /* it may have gone back, and have got further forks since */
    TRAIL_REWRITTEN, /* the same, and a repair or a re-seed has raised its counter */
    TRAIL_GONE_BACK  /* it is older than it was then; the status is UNAVAILABLE */
};
t4_status branch_check_trail(const struct branch_options *o, const char *name,
                             const struct buffer *trail, enum trail_verdict *verdict,
                             struct error *error);
/* Reads from the store whether o->store has authentication on. */
t4_status branch_has_auth(const struct branch_options *o, bool *has_auth,
                          struct error *error);
/* As objectlog_edit_hosted(), for the list of the server of o->store. */
t4_status branch_edit_hosted(const struct branch_options *o,
                             bool (*edit)(void *arg, struct hosted_list *l), void *arg,
                             struct hosted_list *l, struct error *error);
/*
 * Points *store at the branch that the settings name, if any.  It may replace *store, which
 * the caller must close even after a failure.
 */
t4_status branch_select(const struct place_settings *place,
                        const struct object_options *options, struct object_store **store,
                        struct error *error);
/*
 * For a caller that is confined to a branch, one word may name a child of that branch.  Sets
 * *full to that child's name, to be freed with mem_free(), or to NULL if the name means no child.
 */
t4_status branch_expand_name(const struct branch_options *o, const char *name,
                             char **full, struct error *error);
/* Returns the full name of the parent, to be freed with mem_free(); NULL for main. */
char *branch_parent_name(const char *name);
/*
 * Finds the first checkpoint of o->store, which holds the state at the fork.  It stays
 * readable as long as the branch exists.  Returns INVALID for a main that was not forked.
 */
t4_status branch_base(const struct branch_options *o, struct checkpoint_name *out,
                      struct error *error);

#define BRANCH_STATE_OUTSIDE "outside"
struct branch_info {
    const char *name, *parent;
    uint64_t id, parent_id;
    const char *state;               /* such as "idle"; ref/t4-branch.md lists them */
    const char *server;              /* the address of the server that uses it, or "" */
    const char *checkpoint;          /* fork only: the value for --branch-checkpoint */
    int64_t revision;                /* of the fork */
    uint64_t moment_ms;              /* fork only: when that revision was written */
    uint64_t leases;                 /* fork only: how many it has inherited */
    uint64_t created_ms, expires_ms; /* since 1970; 0: none */
    bool predates_limits;            /* see branch_predates_limits() */
    const char *warning; /* continues a sentence that begins with its name; or NULL */
};
typedef void branch_info_fn(void *arg, const struct branch_info *info);

/* Reports o->store and its descendants, parents first and siblings by name. */
t4_status branch_list(const struct branch_options *o, branch_info_fn *fn, void *arg,
                      struct error *error);
/* The same, but only the descendants on the way to that branch, if it exists.  NULL: all. */
t4_status branch_list_path(const struct branch_options *o, const char *name,
                           branch_info_fn *fn, void *arg, struct error *error);

/* A fork holds its parent's files, which pauses garbage collection.  This ends all holds. */
t4_status branch_drop_holds(const struct branch_options *o, struct error *error);

/* --- changing ----------------------------------------------------------------------- */

/* What becomes of the leases that a branch inherits.  The numbers are on the wire. */
enum branch_leases {
    LEASES_KEEP, /* they rest until a client renews them */
    LEASES_RUN,  /* they get their full time */
    LEASES_DROP  /* they have expired, so the branch's first leader deletes their keys */
};
#define BRANCH_LEASES_CHOICES "keep|run|drop"

struct branch_fork {
    const char *name;             /* a full name, or one word for a child of o->store */
    struct history_moment moment; /* zeros: the newest entry in the store */
    uint64_t expires_ms;          /* from now; 0: with its parent */
    const char *wal_dir;          /* main's local log: see history_options */
    uint32_t data_format;         /* of the directory with that log, or 0 */
    bool is_outside;              /* only keep the files for outside_begin() */
    bool is_two_step;             /* a later start may or may not take it outside */
    /* If not empty, root becomes the only user, with this password hash. */
    struct t4_slice root_hash;
    enum branch_leases leases;
};
/*
 * Calls fn once, with the new branch.  EXISTS: the name is taken.  CORRUPT: the parent's log in
 * the store ends before `stored_index`.
 */
t4_status branch_fork(const struct branch_options *o, const struct branch_fork *fork,
                      uint64_t stored_index, branch_info_fn *fn, void *arg,
                      struct error *error);

#define BRANCH_LIFETIME_MAX_MS INT64_C(315360000000) /* ten years */
/*
 * Lets a branch expire after `expires_ms` from now, or never if that is 0.  It changes only the
 * line in the parent's registry, and calls fn once.  PRECONDITION: its removal has begun.
 */
t4_status branch_set_expiry(const struct branch_options *o, const char *name,
                            uint64_t expires_ms, branch_info_fn *fn, void *arg,
                            struct error *error);

struct branch_unfork {
    const char *name;
    bool force;         /* even if a server holds its lock, or if it was promoted */
    bool keep_branches; /* even if it has branches; the files that they need stay */
    bool only_resume;   /* do nothing unless it was removed earlier */
    bool is_expiry;     /* do nothing if its expiry has changed meanwhile */
};
/* PRECONDITION: something needs the branch, and nothing was changed. */
t4_status branch_unfork(const struct branch_options *o,
                        const struct branch_unfork *unfork, struct error *error);

typedef void branch_edit_fn(void *arg, struct system_records *records);
struct branch_promote {
    const char *name;
    bool force;          /* even if a server holds the parent's lock */
    bool with_users;     /* keep the branch's users, instead of taking the parent's */
    bool abort;          /* undo an unfinished promotion */
    const char *wal_dir; /* as in branch_fork */
    /* Restores the branch in place to its own present.  The caller leads the branch. */
    t4_status (*raise)(void *arg, int64_t min_revision, branch_edit_fn *edit,
                       void *edit_arg, struct error *error);
    /* As for objectlog_await_voters().  NULL: the parent's voters are left alone. */
    bool (*waiting)(void *arg, const char *news);
    void *arg;
};
t4_status branch_promote(const struct branch_options *o,
                         const struct branch_promote *request, struct error *error);

/*
 * Removes the expired children of o->store, and finishes interrupted removals.  With
 * `deep`, it does so for all descendants.
 */
struct branch_expiry {
    bool deep;
    /*
     * For a dry run, or NULL.  It then removes nothing, and gets the lines that would leave their
     * registries.  Free it with registry_free().
     */
    struct registry *leaving;
    /* May be NULL.  A branch that has children keeps its folder, so it counts no objects. */
    void (*removed)(void *arg, const char *name, uint64_t objects, uint64_t bytes);
    void *arg;
};
t4_status branch_expire(const struct branch_options *o,
                        const struct branch_expiry *expiry, struct error *error);

#endif
