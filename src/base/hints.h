/*
 * hints.h - the ending of every hint about a lost, damaged or refused copy of a database.
 *
 * A server sees only its own copy, so it cannot know which way out would lose or fork data.
 * Its hint names what is always safe, and leaves the rest to t4 recover.  Plugins, the console
 * and the tables that the manual quotes spell the words out.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_HINTS_H
#define BASE_HINTS_H

#define RECOVER_HINT                                                                     \
    "keep all data directories, and run t4 recover with the store and each directory "   \
    "or server"

/* Only for an object that never changes.  An older lock or manifest sets the store back. */
#define LOST_OBJECT_HINT                                                                 \
    "restore it from an older version or a backup; otherwise " RECOVER_HINT

#endif
