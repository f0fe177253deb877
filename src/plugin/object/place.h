/*
 * place.h - which database a store holds, and where: what a server tells people about it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_PLACE_H
#define OBJECT_PLACE_H

#include "plugin/object/object.h"

/* The strings are valid as long as the store. */
struct object_place {
    /* The branch's full name, or its folder until the store has told the name. */
    const char *branch;
    bool is_branch;           /* false for main */
    struct t4_slice main_url; /* without secrets */
    /* Of an outside branch, once some request has found that out; otherwise NULL. */
    const char *outside_name, *parent_url;
    bool shares_disk; /* it is a directory on the data directory's file system */
};

/* Looks the facts up, before other threads use the store.  It may make one request. */
void object_find_place(struct object_store *s, const char *data_dir);
/* Does not block.  `s` may be NULL, for a database without a store.  Any thread. */
struct object_place object_place(const struct object_store *s);

#endif
