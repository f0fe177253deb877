/*
 * branch_int.h - shared by the files of this folder.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_BRANCH_INT_H
#define BRANCH_BRANCH_INT_H

#include "data/accounts/record.h"
#include "data/branch/branch.h"

/* One database of the family.  Start with zeros, and close it even after a failure. */
#define BRANCHES_AT_ONCE 16u /* that a walk through a family reads side by side */

struct database {
    const struct branch_options *options;
    struct object_store *store;
    struct objectlog *log;
    char *name;
    struct buffer trail;   /* if it was found by its name */
    bool all_were_removed; /* its line or an ancestor's has UNTIL_ALL_REMOVED */
    bool is_outside;       /* as in its line */
};

/* These do not read the database's own objects. */
t4_status database_self(const struct branch_options *o, struct database *d,
                        struct error *error);
t4_status database_find(const struct branch_options *o, const char *name,
                        struct database *d, struct error *error);
void database_child(const struct database *parent, const struct branch_line *line,
                    struct database *d);
/* Finds a branch, its parent, and its line in the parent's registry. */
t4_status database_find_pair(const struct branch_options *o, const char *name,
                             struct database *parent, struct branch_line *line,
                             struct database *d, struct error *error);
/* Reads the lock and the manifest, even if the lock is marked.  Replaces d->log. */
t4_status database_read(struct database *d, struct error *error);
/* The same in one round trip.  The manifest may be older than the lock. */
t4_status database_read_unordered(struct database *d, struct error *error);
void database_close(struct database *d);

/* Reports a branch as a listing would, after its lock was read.  `own` is NULL if it is damaged. */
void database_report(const struct database *d, const struct branch_line *line,
                     const struct registry *own, branch_info_fn *fn, void *arg);

/* Opens the database in this folder without a request.  It gets no name. */
void database_at(const struct branch_options *o, struct branch_folder folder,
                 struct database *d);

/*
 * hosted.c.  Closes a branch in our own server, or asks its host to.  After that, read it
 * again, and call database_release().
 */
t4_status database_hold(struct database *d, struct error *error);
void database_release(const struct database *d);
/* Removes it from its ancestors' lists.  Their servers also find out by themselves. */
void database_unlist(struct database *d);
/* Leaves the proof that servers and standbys need to delete their copies.  Otherwise they keep them. */
[[nodiscard]] t4_status database_note_removal(struct database *parent, uint64_t id,
                                              struct error *error);

/* Refuses a database that only keeps the files of an outside branch. */
t4_status database_check_inside(const struct database *d, struct error *error);
/* Refuses a database that has a server of its own, unless that has released the lock. */
t4_status database_check_idle(const struct database *d, struct error *error);
/* Marks the lock, so that no server can take it.  Fences its holder first, if any. */
t4_status database_mark(struct database *d, enum move_state mark, const char *branch,
                        struct error *error);

/*
 * expiry.c.  Adds the holds and branches of `r` whose time is over to *expired.  The others
 * begin to age, if they have not yet.
 */
t4_status database_find_expired(struct database *d, const struct registry *r,
                                struct registry *expired, struct error *error);

/* True if the line is one of those that database_find_expired() found, and is still the same. */
bool line_has_expired(const struct branch_line *line, const struct registry *expired);
/*
 * Call this just before the removal of an expired branch.  Afterwards nobody can extend its
 * life.  PRECONDITION: somebody has just done so.
 */
t4_status database_settle_expiry(struct database *parent, const struct branch_line *line,
                                 struct error *error);

/* When the database expires, as its parent's registry says.  0: never. */
t4_status database_expiry(struct database *d, uint64_t *until_ms, struct error *error);
/*
 * The until_ms of the KEPT line of a branch that its parent's limits bind.  Releases up to
 * 0.4.0 write 0 there, and keep what they find.
 */
#define KEPT_WITHIN_LIMITS 1u
bool registry_is_within_limits(const struct registry *own);
/* True if one of its branches expires later than that, or never. */
bool registry_has_child_after(const struct registry *r, uint64_t ms);
/* True if the caller has rights only in a branch. */
bool branch_is_confined(const struct branch_options *o);
/* Refuses to retire the main of a fleet's database. */
t4_status database_check_detached(struct database *d, struct error *error);

t4_status branch_check_name(const char *name, struct error *error);
const char *branch_last_word(const char *name);
t4_status branch_missing(const char *name, struct error *error);
t4_status branch_registry_lost(const struct database *d, struct error *error);
/* Without its registry, only their folders show that a database has children (I8). */
t4_status database_check_no_folders(struct database *d, struct error *error);
/* Reads the lock anew, before an edit of the registry.  A lost lock forbids nothing. */
t4_status database_check_role(const struct database *d, enum store_use use,
                              struct error *error);

struct branch_hold {
    struct branch_options options;
    struct database database;
    const char *name; /* a fork's, which must be free; or NULL */
    uint64_t id;
};
t4_status hold_begin(const struct branch_options *o, const char *name,
                     struct branch_hold **out, struct error *error);
void hold_free(struct branch_hold *h);
void hold_release(struct branch_hold *h); /* also frees h, which may be NULL */
t4_status hold_lapsed(struct error *error);
t4_status hold_check_name(const struct branch_hold *h, const struct registry *r,
                          struct error *error);

/* Returns how many leases it has changed.  It leaves those alone that have begun to expire. */
uint64_t records_set_leases(struct system_records *s, enum branch_leases how);
void records_copy(struct system_records *to, struct system_records *from,
                  const char *prefix);
void records_reset_users(struct system_records *s, struct t4_slice root_hash);
/* Adds the revocations of tokens in `from`.  For a name in both, the later one holds. */
void records_merge_revocations(struct system_records *to, struct system_records *from);
/* False, with zeros in *out, if the database never had users. */
bool records_auth_state(struct system_records *s, struct auth_state *out);
/* Draws a new token key, and raises the auth revision above its own and the given one. */
void records_void_tokens(struct system_records *s, struct env *env, uint64_t above);
/* Writes the records below ACCOUNTS_INHERITED_PREFIX.  After a reset they have no users. */
void records_note_inherited(struct system_records *s, bool is_reset);

#endif
