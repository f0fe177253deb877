/*
 * fate.h - finds out whether a parent still keeps the files of an outside branch.
 *
 * The parent never learns where the branch lives, so the branch has to ask.  It reads its line in
 * the parent's registry, and never lists that store.
 *
 * Any thread.  Only the functions with an `error` make requests.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_FATE_H
#define OBJECT_FATE_H

#include "plugin/object/parent.h"

/* Every fate after PARENT_KEEPS is a problem. */
enum parent_fate {
    PARENT_NONE, /* the database is an ordinary one, or has been detached */
    PARENT_KEEPS,
    PARENT_RELEASED, /* the branch has expired there, or was unforked */
    PARENT_MOVED,    /* we can still read its old store */
    PARENT_UNREADABLE,
    PARENT_UNKNOWN /* `inherits` is lost, and this process has never read it */
};

struct parent_report {
    enum parent_fate fate;
    bool lacks_inherits; /* that object is missing or damaged */
    bool seems_gone;     /* if UNREADABLE: its registry has long been missing or denied */
    uint64_t created_ms, until_ms; /* if it KEEPS; until_ms is 0 without an expiry */
    struct error why;              /* for the last four fates */
};

/* Returns an error only if the branch's own store fails. */
t4_status object_look_at_parent(struct object_store *s,
                                const struct object_policy *policy,
                                struct parent_report *out, struct error *error);
/* Gives the result of the last look.  Its fate is PARENT_NONE before the first. */
void object_recall_parent(const struct object_store *s, struct parent_report *out);
/* Like object_known_parent(), but returns NULL once a look has found the branch detached. */
const struct object_parent *object_present_parent(const struct object_store *s);
/* True if some request has shown an outside branch, even one that has lost `inherits`. */
bool object_is_outside(const struct object_store *s);
/* True if the runs and files of this term come from a known parent. */
bool object_is_inherited(const struct object_store *s, uint64_t term);
/* True if the parent has lately failed to answer.  Work that can do without it should. */
bool object_parent_is_away(const struct object_store *s);

/* If a parent is to blame for this missing object, adds the cause and the remedy to *error. */
void object_explain_loss(struct object_store *s, struct t4_slice key,
                         const struct object_policy *policy, struct error *error);
/* Writes a lost `inherits` again, unless the branch was detached.  The parent must be known. */
t4_status object_restore_inherits(struct object_store *s,
                                  const struct object_policy *policy,
                                  struct error *error);

/* Returns the time from which the expiry deserves a warning, or UINT64_MAX. */
uint64_t parent_warning_ms(const struct parent_report *r);

#endif
