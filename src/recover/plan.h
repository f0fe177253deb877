/*
 * plan.h - the steps that bring a database back, given an inventory.
 *
 * A plan assumes that the inventory is all that is left.  It goes as far as the present facts
 * allow, so some plans end with a command after which the operator must look again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef RECOVER_PLAN_H
#define RECOVER_PLAN_H

#include "recover/inventory.h"

#define NEW_STORE_PLACEHOLDER "NEW-URL"

enum step_action {
    ACTION_RUN,       /* a t4 command that --apply carries out */
    ACTION_TYPE,      /* a t4 command that only a person may run */
    ACTION_STOP,      /* a server */
    ACTION_START,     /* a server; without a copy, those that have no directory */
    ACTION_SET_ASIDE, /* a directory */
    ACTION_CLEAR,     /* a file in a directory */
    ACTION_WAIT,
    ACTION_OTHER
};

struct plan_loss {
    const char *database;   /* empty for the own one; NULL: all of them */
    int64_t after_revision; /* the last that is kept; -1: not known */
    const char *text;
};

struct plan_step {
    enum step_action action;
    const char *text;              /* a sentence */
    const struct found_copy *copy; /* that it acts on, or NULL */
    const char *place;             /* the folder, file or database, or NULL */
    struct buffer words;           /* const char *: after "t4", or the flags of a start */
    const char *endpoints;         /* that the command must reach; "": any; NULL: none */
    bool is_standby;               /* it starts a server of the standby's site */
    bool has_own_key;              /* so it must not get the servers' */
    bool needs_no_settings;        /* the servers carry it out */
    struct buffer losses;          /* struct plan_loss */
};

struct recovery_plan {
    struct inventory *inventory;
    const char *to;             /* an empty prefix that it may use, or NULL */
    struct found_copy *primary; /* where the primary's store is or was; or NULL */
    struct found_copy *standby; /* or NULL */
    const struct found_database
        *best;             /* the most complete own database; NULL at a fork */
    const char *store_url; /* the primary's, after the steps */
    const struct found_copy *restored; /* the backup that the steps restore, or NULL */
    struct plan_step *replacing;       /* it makes another store the primary's, or NULL */
    bool is_set_back;                  /* the primary's store was */
    bool can_start; /* the steps so far leave a store that servers can use */

    /* A plan has either choices or steps, never both. */
    struct buffer choices; /* struct found_database *: the ends of the forks */
    struct buffer steps;   /* struct plan_step * */
    struct buffer unseen;  /* const char *: what may still exist */
    bool needs_to;         /* a step has NEW_STORE_PLACEHOLDER */
    char id[9];            /* it changes with the steps, and with the facts behind them */
};

/* Set `inventory` and `to` first.  `keep` is the operator's choice, or NULL. */
void plan_make(struct recovery_plan *p, const struct found_copy *keep);
void plan_discard(struct recovery_plan *p);
/* How a database relates to the best copy of it, in words. */
const char *plan_relation_text(const struct recovery_plan *p,
                               const struct found_database *d, const char **relation);
/* How many of its log entries the other choices may lack. */
uint64_t plan_own_entries(const struct recovery_plan *p,
                          const struct found_database *choice);

#endif
