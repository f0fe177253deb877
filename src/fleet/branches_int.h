/*
 * branches_int.h - how the rest of fleet/ uses branches.c and branch_host.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_BRANCHES_INT_H
#define FLEET_BRANCHES_INT_H

#include "data/branch/branch.h"
#include "fleet/fleet.h"
#include "travel/host.h"

/* --- branches.c: the branches that this server knows --------------------------------- */

struct branches *branches_new(struct fleet *f);
void branches_start(struct fleet *f);
/* Before and after all databases close.  They block, and may be repeated. */
void branches_stop(struct fleet *f);
void branches_join(struct fleet *f);
void branches_free(struct branches *b);

/*
 * Finds the branch that `d` names, in the store of its database.  That store must outlive
 * the result.  It blocks.
 */
t4_status branches_open(struct fleet_database *d, struct object_store *database,
                        struct object_store **out, struct error *error);
/* Gives a branch its endpoints, unless it has them. */
void branches_add(struct fleet *f, const struct hosted_branch *branch);
/* Returns its certificate names, or NULL if it is unknown.  Free them with mem_free(). */
char *branches_certificate_names(struct fleet *f, uint64_t id);
bool branches_has(struct fleet *f, const char *name);
/* How many branches of a fleet's database this server knows. */
size_t branches_count(struct fleet *f, const char *database);
/* Refuses a fork that would hide a rollback of the database's store (I16). */
t4_status branches_check_none_lost(struct fleet *f, const char *database,
                                   struct error *error);
/* True if the directory of a branch that the store lacks may be deleted. */
bool branches_is_proven(const struct fleet *f, enum trail_verdict verdict);
/* Looks soon whether the branches with this name, or below it, still exist. */
void branches_doubt(struct fleet *f, const char *name);
/* The same for those below `name` whose ids are not in the report.  "": all names. */
void branches_doubt_missing(struct fleet *f, const char *name, const t4_report *report);
/* These two block.  One writes the copy on the disk, and one also the store's list. */
void branches_save(struct fleet *f);
t4_status branches_sync(struct fleet *f, struct error *error);
/* Closes it for a few seconds, so that another process can take its lock. */
void branches_hand_over(struct fleet *f, const char *name);

/* Replaces a file in the data directory, or logs why it cannot. */
bool branches_write_file(struct fleet *f, const char *name, struct buffer *text);
/* Soon stores the certificate names that have been bound since the last time. */
void branches_save_names(struct fleet *f);
/* Forgets the crashes, failures and losses of a database or branch whose name is free again. */
void branches_forget_trouble(struct fleet *f, const char *name);

/* --- bound_names.c: the certificate names that were ever bound ----------------------- */

/* A certificate name with this prefix is worthless unless it is bound. */
#define BOUND_PREFIX "t4-bound-"

struct bound_names *bound_names_new(struct fleet *f); /* reads the copy on the disk */
void bound_names_free(struct bound_names *b);
t4_status bound_names_check_room(struct bound_names *b, const char *name,
                                 struct error *error);
void bound_names_add(struct bound_names *b, const char *name);
bool bound_names_has(struct bound_names *b, const char *name);
bool bound_names_are_stored(struct bound_names *b);
/* Unites the set with the store's, and writes the copy.  It blocks.  One call at a time. */
t4_status bound_names_sync(struct bound_names *b, struct object_store *store,
                           struct error *error);

/* --- quota.c: a fleet's database shares its quota with its branches ------------------- */

struct instance;
struct families *families_new(struct fleet *f);
void families_stop(struct families *all);
void families_free(struct families *all);
/*
 * For the node of `i`, or a temporary one that `i` starts in that folder.  NULL: it shares no
 * quota.  Leave after the node has closed.  Both block briefly.
 */
struct shared_quota *quota_join(const struct instance *i, struct branch_folder folder);
void quota_leave(struct shared_quota *q); /* accepts NULL */
void quota_note_branch(struct fleet *f, const struct hosted_branch *branch, bool exists);
void quota_forget(struct fleet *f, const char *database);
/* Another server may have stored newer sizes. */
void quota_doubt(struct fleet *f);

/* --- branch_host.c: what operations on branches ask of the server -------------------- */

struct family_host {
    struct travel_host travel;
    struct fleet *fleet;
    char database[FLEET_NAME_BYTES]; /* in a fleet; otherwise empty */
};
/* For the database or branch of this name; "" is the server's own. */
void family_host_init(struct family_host *h, struct fleet *f, const char *name);

/* Splits the lists of a branch.  Free the result with mem_free(). */
struct endpoint_set *endpoint_set_of(const struct hosted_branch *b);

#endif
