/*
 * inodes.h - tells a file system without inodes from one without bytes, for messages.
 *
 * Both fail with ENOSPC, and the server treats them alike, so this is not part of struct env.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_INODES_H
#define ENV_INODES_H

/* True if the folder's file system has free bytes, but no room for more files. */
bool inodes_are_used_up(const char *folder);

#endif
