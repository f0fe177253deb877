/*
 * newest.h - recognizes a lock or a manifest that is older than one we have seen.
 *
 * The handles of one leader share a struct newest_manifest, so none of them builds on a
 * version that somebody has put back.  Any thread may use it; its lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_NEWEST_H
#define OBJECTLOG_NEWEST_H

#include "base/env/thread.h"
#include "base/error.h"
#include "format/objects.h"

/* Zeros: none is known. */
struct object_version {
    uint64_t cluster_id, lineage, term, counter;
};
/* Of a struct lock_object or a struct manifest_object. */
#define VERSION_OF(o)                                                                    \
    ((struct object_version){(o)->cluster_id, (o)->lineage, (o)->term, (o)->counter})

bool version_is_older(struct object_version a, struct object_version b);
/*
 * CORRUPT if `found` is older than `known`; INVALID if it is another database's.  `known` must
 * date from before the read was sent, or a slow response would look like a rollback.
 */
t4_status version_check(const char *key, struct object_version found,
                        struct object_version known, struct error *error);

/* True if objectlog_read() failed because another server's fence has our term. */
struct objectlog;
bool objectlog_term_was_used(const struct objectlog *c);

struct newest_manifest {
    struct mutex lock;
    struct object_version version; /* [lock] */
    struct buffer text;            /* [lock] far smaller than the struct */
    uint64_t reach;                /* [lock] see reach_of() */
    _Atomic uint64_t changes;      /* of `text` */
};

void newest_manifest_init(struct newest_manifest *n);
void newest_manifest_free(struct newest_manifest *n);
/* These two accept NULL, which remembers nothing. */
void newest_manifest_note(struct newest_manifest *n, const struct manifest_object *m);
struct object_version newest_manifest_version(struct newest_manifest *n);
/* One must have been noted. */
void newest_manifest_copy(struct newest_manifest *n, struct manifest_object *out);

#endif
