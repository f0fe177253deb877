/*
 * watch.h - a server's census of its own site, while a rotation is under way.
 *
 * At a standby, the copier's server also reseals.  It has the thread "t4-keys".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROTATION_WATCH_H
#define ROTATION_WATCH_H

#include "fleet/catalog/catalog.h"
#include "fleet/rotation/census.h"
#include "fleet/rotation/key_files.h"
#include "node/node.h"

struct key_watch;

struct key_watch_view {
    enum {
        ROTATION_NONE,     /* there is one key, or another server watches */
        ROTATION_COUNTING, /* there is no census for these keys yet */
        ROTATION_COUNTED
    } state;
    uint64_t age_ms;              /* since the census began */
    struct name_list keys, users; /* the old keys in use, and who needs the first */
    struct name_list unknown;
    struct error failure;
    char current[SEAL_ID_BYTES];      /* of the first store that was counted */
    char problem[SEAL_PROBLEM_BYTES]; /* of this server's own keys, in any state */
    struct lost_keys lost;            /* the same for its tenants' keys */
};

/* NULL if nothing can be sealed.  The arguments must outlive key_watch_stop(). */
struct key_watch *key_watch_new(const struct settings *set, struct fleet *fleet,
                                struct node *node);
/* All of these accept NULL for the watch.  A fleet's catalog must be running. */
void key_watch_start(struct key_watch *w, struct catalog *catalog);
void key_watch_stop(struct key_watch *w);
void key_watch_free(struct key_watch *w);
/* Any thread.  It does not block. */
void key_watch_look(struct key_watch *w, struct key_watch_view *out);

#endif
