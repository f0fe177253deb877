/*
 * source.h - opens an outside branch from its parent's side, for a merge or a diff.
 *
 * It blocks, and any thread may call it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BRANCH_SOURCE_H
#define BRANCH_SOURCE_H

#include "data/branch/branch.h"
#include "plugin/object/graft.h"

struct branch_source {
    struct object_store *registered; /* its folder in the parent's store */
    struct object_store *graft;
};

/*
 * Opens `url` if it holds the branch of that name.  Returns NOTFOUND if it holds anything else, and
 * does not say what.  Close the source even after a failure.
 */
t4_status branch_source_open(const struct branch_options *o, const char *name,
                             const char *url, const struct graft_options *options,
                             struct branch_source *s, struct error *error);
void branch_source_close(struct branch_source *s);

#endif
