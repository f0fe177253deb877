/*
 * list.h - edits the manifest's list of checkpoints.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_LIST_H
#define CHECKPOINT_LIST_H

#include "format/objects.h"

/*
 * Puts the checkpoint at the head of the list.  If the list is full, one from the middle
 * goes.
 */
void list_add(struct manifest_object *m, const struct checkpoint_object *newest,
              const uint8_t sha256[HASH_BYTES]);
void list_take_off(struct manifest_object *m, uint32_t i);
/* True if a repair has brought back history that `old`, an earlier manifest, lacks. */
bool list_has_more_history(const struct manifest_object *now,
                           const struct manifest_object *old);

#endif
