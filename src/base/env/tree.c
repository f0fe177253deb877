/*
 * tree.c - removes a temporary directory of the real file system.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/tree.h"

#include <ftw.h>
#include <stdio.h>

static int
remove_one(const char *path, const struct stat *, int, struct FTW *)
{
    return remove(path);
}

void
env_remove_tree(const char *path)
{
    nftw(path, remove_one, 16, FTW_DEPTH | FTW_PHYS);
}
