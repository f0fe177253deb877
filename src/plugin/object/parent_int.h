/*
 * parent_int.h - what parent.c and fate.c share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_PARENT_INT_H
#define OBJECT_PARENT_INT_H

#include "plugin/object/fate.h"
#include "plugin/object/object_int.h"

struct parent_link {
    struct object_options options; /* [const] its strings are in `strings` */
    struct buffer strings;         /* [const] */
    const char *given_url;         /* [const] replaces the stored one; or NULL */

    struct mutex lock;                  /* leaf, and not held during a request */
    struct object_parent parent;        /* [lock] until `is_known` */
    _Atomic bool is_known, has_warned;  /* each is set once */
    struct object_store *_Atomic store; /* set once */

    struct parent_report report; /* [lock] the last one; PARENT_NONE until there is one */
    _Atomic bool is_detached;
    _Atomic uint64_t away_until_ns;
    _Atomic uint64_t
        gone_at_ns; /* if its registry stays missing or denied; otherwise 0 */
};

/* Guests and parents have no link: only the operator's own store may send us elsewhere. */
static inline struct parent_link *
link_of(const struct object_store *s)
{
    return s->owner->link;
}

#endif
