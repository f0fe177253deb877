/*
 * reseed.h - what re-seeding needs of a running node.  Any thread; the calls block.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_RESEED_H
#define NODE_RESEED_H

#include "data/mvcc/mvcc.h"
#include "log/leadership/reseed.h"
#include "node/node.h"

#define NODE_ENGINE_ASIDE "engine/set-aside"
/*
 * That engine is not damaged, and no checkpoint or peer's copy has replaced it yet.  If the store
 * is lost, it may be the only copy (I16).  The file goes whenever the folder is emptied.
 */
#define NODE_ASIDE_IS_SOUND "engine/aside-is-sound"

struct node_copy {
    uint64_t index, records; /* records: an estimate */
    int64_t revision, compacted;
};

/* Begins a read that shows every space as of a published entry. */
t4_status node_read_copy(struct node *n, struct mvcc_reader *reader,
                         struct node_copy *out, struct error *error);
/* True if it has a term of its own, even if it cannot commit. */
bool node_holds_term(struct node *n);
/* True if it has found the lock or the manifest missing, damaged or older. */
bool node_has_lost_store(struct node *n);
/* It leads, and its last requests to the store have succeeded. */
bool node_reaches_store(struct node *n);
/*
 * Stops uploads and checkpoints, and waits until all that was uploaded is published.  It may be
 * repeated, for the newest lock.  UNAVAILABLE: the node does not lead.
 */
t4_status node_pause_uploads(struct node *n, struct paused_leader *out,
                             struct error *error);
/* Waits until it or its successor has uploaded to the new store what is published by now. */
t4_status node_resume_uploads(struct node *n, struct error *error);

#endif
