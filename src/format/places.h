/*
 * places.h - tells from its name whether a file or an object can hold old values (places.tbl).
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_PLACES_H
#define FORMAT_PLACES_H

#include "base/slice.h"

enum place_kind {
    PLACE_FOREIGN,   /* t4 does not use or know it, so only the operator may delete it */
    PLACE_PLAIN,     /* it never has users' values, nor has anything in it */
    PLACE_HISTORY,   /* the retention and t4 forget remove old values from it */
    PLACE_TEMPORARY, /* its owner deletes it as soon as that is safe */
    PLACE_UNAPPLIED, /* writes that a recovery has saved; --with-unapplied deletes them */
    PLACE_OTHER_DATABASE, /* that one has a retention of its own, and forgets by itself */
    PLACE_FOLDER,         /* each entry has its own row */
    PLACE_LOST_AND_FOUND  /* the same, if the server may read it */
};

/* The name is relative to a data directory. */
enum place_kind place_of_file(struct t4_slice name);
/* The key is relative to a database or a branch. */
enum place_kind place_of_object(struct t4_slice key);

#endif
