/*
 * unreadable.h - the loss of an object that the store has, but refuses to return.
 *
 * A store_loss reaches peers and disks as a level and a sentence, so the sentence carries this.
 * Only advice and wakes depend on it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_UNREADABLE_H
#define FORMAT_UNREADABLE_H

#include "format/scrub_record.h"

#define UNREADABLE "unreadable"
#define UNREADABLE_HINT                                                                  \
    "keep all data directories, and restore the archived objects, or give t4 its "       \
    "permissions and keys back"

static inline bool
store_loss_is_unreadable(const struct store_loss *loss)
{
    return strstr(loss->what, " is " UNREADABLE) != NULL;
}

#endif
