/*
 * erasure.h - what others need to know of the removal of old history from this disk.
 *
 * Any thread may call these.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ERASURE_H
#define NODE_ERASURE_H

#include "format/forgotten.h"
#include "node/node.h"

/* NODE_FORGET points to `step`.  The caller frees the buffers. */
struct forget_work {
    struct node_forget step;
    uint64_t moment;        /* the index up to which replaced versions of modules go */
    bool must_cut_now;      /* no earlier checkpoint may count as clean */
    bool has_looked;        /* at the modules */
    struct buffer versions; /* those that go, as NAME@VERSION with a NUL each */
};

/* Finds what `t4 forget` would leave on this disk. */
void node_foresee_erasure(struct node *n, struct forgotten_report *out);
/* True while it refuses clients, because it was off during a `t4 forget`. */
bool node_erases_first(const struct node *n);
/* True while it removes what the store has given up, and nothing keeps it from finishing. */
bool node_is_erasing(struct node *n);
/*
 * Returns when the history of keys in a closed directory begins.  0: the store has given up a
 * part of it, which a node would remove.  UINT64_MAX: it has none.
 */
uint64_t node_directory_oldest_ms(struct env *env, const char *dir,
                                  const struct manifest_object *m);

#endif
