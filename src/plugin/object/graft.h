/*
 * graft.h - shows the store of an outside branch as that branch's folder in its parent's store.
 *
 * A graft has the folder and the ancestry of the registered branch.  It reads the files of the
 * fork from the parent's store, and all other objects from the branch's own.  It never reads the
 * branch's own `inherits`, so whoever writes there cannot send us elsewhere.  Every view of a graft
 * is the same database, and refuses puts and deletes.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_GRAFT_H
#define OBJECT_GRAFT_H

#include "plugin/object/object.h"

struct graft_options {
    /* A server opens only its own kind of store, with its own wrappers and parameters. */
    bool is_for_server;
    size_t run_bytes;  /* the size limit of a run index of the branch's own */
    uint64_t until_ns; /* on the boot clock; later requests fail.  0: never */
};

/*
 * Opens `url` with the credentials of `registered`, the branch's view in its parent's store.  Close
 * the result first.
 */
t4_status object_open_graft(struct object_store *registered, const char *url,
                            const struct graft_options *options,
                            struct object_store **out, struct error *error);
bool object_is_graft(const struct object_store *s);
/* Returns NOSPACE if `s` is a graft whose time is over. */
t4_status graft_check_time(const struct object_store *s, struct error *error);

#endif
