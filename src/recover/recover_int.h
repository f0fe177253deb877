/*
 * recover_int.h - what the files of this folder share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef RECOVER_RECOVER_INT_H
#define RECOVER_RECOVER_INT_H

#include <stdarg.h>

#include "recover/plan.h"

/* Such changes have no revision, so "any writes after revision N" does not warn of them. */
#define USERS_LOSS "later changes to users and roles, so check t4 auth status afterwards"

static inline struct found_database *
own_database(const struct found_copy *c)
{
    return c != NULL ? copy_find(c, "") : NULL;
}

static inline bool
database_is_tenant(const struct found_database *d)
{
    return d->copy->is_fleet && d->name[0] != '\0' && strchr(d->name, '/') == NULL;
}

static inline bool
database_descends_from(const struct found_database *d,
                       const struct found_database *ancestor)
{
    size_t length = strlen(ancestor->name);

    return strncmp(d->name, ancestor->name, length) == 0 && d->name[length] == '/';
}

/* inventory.c */
const char *inventory_vtext(struct inventory *i, const char *format, va_list args)
    __attribute__((format(printf, 2, 0)));

/* store.c: the first reads only what names other stores. */
void store_read_links(struct inventory *i, struct found_copy *c);
void store_read_databases(struct inventory *i, struct found_copy *c);
void backup_read(struct inventory *i, struct found_copy *c);

/* standing.c */
/* Sets every standing, and p->choices if a fork remains.  `keep` may be NULL. */
void standing_judge(struct recovery_plan *p, const struct found_copy *keep);
/* A store's or a directory's, with a state, that nothing has replaced.  Accepts NULL. */
bool database_counts(const struct found_database *d);
bool copy_is_kept(const struct found_copy *c);
bool copy_lists_server(const struct found_copy *c, uint64_t member_id);
/* False if the store has a list of servers, and neither that nor its lock names this one. */
bool store_has_member(const struct found_copy *store, uint64_t member_id);
/* It has objects, but has lost one without which its log cannot be read. */
bool store_awaits_repair(const struct found_copy *c);
/* A kept directory of the primary's site. */
bool is_primary_directory(const struct recovery_plan *p, const struct found_copy *c);
/* True if `d` has more, or the same and is the better source. */
bool database_beats(const struct found_database *d, const struct found_database *other);
/* The copy of this database that contains all others that count; NULL at a fork. */
const struct found_database *standing_best(const struct inventory *i,
                                           const struct found_database *d);
/* The best one in the primary's directories, or NULL. */
const struct found_database *best_directory(const struct recovery_plan *p,
                                            const char *name);
/*
 * Names what a step loses if it goes on from `chosen`: what any seen copy has beyond it, and unless
 * it leads, the writes `unseen`.  Returns true if a seen copy loses something.
 */
bool step_continues_from(struct recovery_plan *p, struct plan_step *s,
                         const struct found_database *chosen, const char *unseen);
/* Gives up the directories that cannot go on with this stored database. */
void give_up_obsolete(const struct inventory *i, const struct found_database *stored,
                      bool begins_era);
/* True if that one was a standby's, until the operator deleted its file `site`. */
bool standby_has_best_directory(const struct recovery_plan *p);
/* False if that store has a tenant, or writes, that the directories lack. */
bool directories_contain(const struct recovery_plan *p, const struct found_copy *store);
/* A lost archive breaks its log, and no era can begin from a directory or from the part before it. */
bool database_is_cut_short(const struct recovery_plan *p,
                           const struct found_database *stored);

/* steps.c */
/* Its name, or words for the own database. */
const char *database_label(const struct found_database *d);
struct plan_step *step_add(struct recovery_plan *p, enum step_action action,
                           const struct found_copy *copy, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
/* Adds a word of the command, or a flag of the start. */
void step_word(struct recovery_plan *p, struct plan_step *s, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* `command` has one or two words.  `store` may be NULL. */
struct plan_step *step_command(struct recovery_plan *p, enum step_action action,
                               const struct found_copy *store, const char *command,
                               const char *text);
void step_loses(struct plan_step *s, const char *database, const char *text);
/* The writes after the newest one of `kept`.  `which` narrows them down, or is empty. */
void step_loses_after(struct recovery_plan *p, struct plan_step *s,
                      const struct found_database *kept, const char *which);
bool plan_stops(const struct recovery_plan *p, const struct found_copy *server);
/* Adds nothing for a server that is not running. */
void step_stop(struct recovery_plan *p, const struct found_copy *server);
void step_stop_site(struct recovery_plan *p, const struct found_copy *store);
void plan_note_unseen(struct recovery_plan *p, const char *text);
/* Returns the URL of --to.  Without that flag, the plan shows NEW-URL instead. */
const char *plan_new_store(struct recovery_plan *p);
void plan_set_id(struct recovery_plan *p);

/* lead.c */
struct start {
    bool has_leader, replaces_standby;
    bool will_upload;        /* the lost end of a log */
    struct plan_step losses; /* for the first start */
};
/* Frees the locks that no server can take.  False: it has marked databases for a re-seed instead. */
bool plan_locks(struct recovery_plan *p, struct start *start);
/* True if that directory is the holder or a member of the lock. */
bool lock_names(const struct found_database *stored, const struct found_database *d);
/* Returns the directory that holds the primary's built-in store, unless it was given up. */
const struct found_copy *lead_built_in_directory(const struct recovery_plan *p);
/*
 * True for a member's directory that the lock does not name, and that has only what the store has.
 * Its server does not lead, and may not answer until another does.  So a plan needs no endpoint.
 */
bool lead_is_newcomer(const struct recovery_plan *p, const struct found_copy *c);
/* Adds nothing unless voters are running. */
void lead_offer_alone(struct recovery_plan *p);
/* The lock is released, or the single server that holds it has stopped, as after a failed start. */
bool lead_is_vacant(const struct recovery_plan *p, const struct found_database *stored);
/* True if the inventory has each server that went into this result of cluster_hosts_id(). */
bool lead_sees_hosts(const struct recovery_plan *p, uint64_t hosts_id);
/* Adds nothing for a member that the inventory has.  `list` has the members' names. */
void lead_note_unseen_member(struct recovery_plan *p, const struct found_copy *list,
                             uint64_t id);
/* A cluster that serves may still list servers that are gone. */
void lead_note_unseen_servers(struct recovery_plan *p);

/* refill.c: those that return a bool return true if they have added steps. */
bool refill_primary(struct recovery_plan *p, const struct found_copy *keep);
bool refill_readable(struct recovery_plan *p, struct found_database *stored);
void refill_by_reseed(struct recovery_plan *p, bool is_in_place);
/* Begins an era from the directories for each database that is marked as replaced. */
void refill_from_directories(struct recovery_plan *p);
/* `from` may be NULL. */
struct plan_step *refill_repair(struct recovery_plan *p, const struct found_copy *store,
                                const struct found_copy *from, bool force,
                                const char *text);
/* This one adds no step.  `standby` may be NULL. */
bool refill_is_beyond_repair(struct recovery_plan *p, const struct found_copy *standby);
/* A branch of the best directory that the store does not list, or NULL. */
const struct found_database *unlisted_branch(const struct recovery_plan *p);

/* hosted.c: those that return a bool return true if they have added steps. */
bool refill_hosted(struct recovery_plan *p);
/* For the databases that a change of roles could not open. */
bool refill_resume_promotion(struct recovery_plan *p, const struct found_copy *store);
/* For the branches and tenants of which no store or directory has a copy. */
void refill_lost_hosted(struct recovery_plan *p);
/* For the branches and tenants of which a fleet's backup may have more. */
void refill_offer_backups(struct recovery_plan *p, bool is_sound, bool doubts_all);
/* These read all objects of the primary's store, and of the standby's. */
bool refill_objects(struct recovery_plan *p);
bool refill_standby(struct recovery_plan *p);
/* For a store that lacks objects under a running leader. */
void refill_by_leader(struct recovery_plan *p);

/* outside.c: returns true if it has added steps, which the others must wait for. */
bool plan_outside(struct recovery_plan *p);

/* abandon.c */
void stop_abandoned(struct recovery_plan *p);
/* Fences the site that a promotion has replaced, and saves its writes. */
void settle_old_site(struct recovery_plan *p);
/* Before a re-seed, which would choose again among the branches and tenants of its directories. */
void give_up_namesakes(const struct recovery_plan *p);
void set_aside_rivals(struct recovery_plan *p);
void set_aside_fuller_standbys(struct recovery_plan *p);
void remove_abandoned(struct recovery_plan *p);

/* start.c */
void assign_seats(struct recovery_plan *p);
void start_primary(struct recovery_plan *p, struct start *start);
void start_standby(struct recovery_plan *p, struct start *start);

#endif
