/*
 * eras.h - lets commands read a directory's eras (format/era.h) without its engine.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ERAS_H
#define NODE_ERAS_H

#include "base/env/env.h"
#include "format/era.h"

/* Those that the log no longer has, if the directory has saved them.  Otherwise out->n is 0. */
void node_directory_eras(struct env *env, const char *data_dir, struct era_list *out);

/* True while its alarm DIVERGED is raised.  The file outlasts the alarm, to count the rebuilds. */
bool node_directory_is_diverged(struct env *env, const char *data_dir);

#endif
