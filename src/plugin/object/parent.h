/*
 * parent.h - the second, read-only store of an outside branch.
 *
 * An outside branch is the main of a prefix of its own.  Its object `inherits` names the store
 * that it was forked in.  A run index or a file of the fork's time that the prefix lacks is read
 * from there, so callers of object_get() and object_head() see a whole database.  Listings, puts
 * and deletes never reach the parent.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_PARENT_H
#define OBJECT_PARENT_H

#include "plugin/object/object.h"

/* It lasts as long as the store, and does not change. */
struct object_parent {
    struct ancestry
        ancestry;    /* of the branch that keeps the files in the parent's store */
    const char *url; /* of main in that store, without secrets */
    uint64_t term;   /* the highest term of an inherited file */
};

/*
 * Finds the parent of the store's family, which takes a request until one was found.  Returns OK
 * with *out NULL if the family has none.
 */
t4_status object_find_parent(struct object_store *s, const struct object_policy *policy,
                             const struct object_parent **out, struct error *error);
/* Returns the parent if some request has found it already, and otherwise NULL. */
const struct object_parent *object_known_parent(const struct object_store *s);
/*
 * Returns a view of main in the parent's store, in which every put and delete is DENIED.  The
 * parent must be known.  Close the view before `s`.
 */
t4_status object_view_parent(struct object_store *s, struct object_store **out,
                             struct error *error);
/* Opens a parent's store with the settings that `s` has for that purpose, just as read-only. */
t4_status object_open_parent(const struct object_store *s, const char *url,
                             struct object_store **out, struct error *error);

#endif
