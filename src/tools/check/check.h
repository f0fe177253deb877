/*
 * check.h - the conformance tests: does a plugin keep the contract of t4_plugin.h?
 *
 * Writes TAP.  Runs on: the caller's thread, and on threads and processes of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECK_CHECK_H
#define CHECK_CHECK_H

#include <stdio.h>

#include "base/env/env.h"
#include "plugin/plugin.h"

struct check_options {
    struct env *env;
    FILE *out;
    bool json;              /* one object per line, instead of TAP */
    const char *plugin_dir; /* may be NULL */
    const struct plugin_setting *settings;
    size_t n_settings;
    /* Of each race; an engine's history and kills depend on it. */
    unsigned rounds;
    const char *dir;         /* for the files of storage engines; NULL: TMPDIR or /tmp */
    uint64_t seed;           /* of an engine's history */
    bool allow_refused_keys; /* a store may refuse unusual keys with an error */
    const struct t4_row *samples; /* for value formats */
    size_t n_samples;
};

/*
 * They check an object store by its URL, a plugin by its name (its descriptor, its
 * storage engines, auth roles and value formats), or the built-in engine.  They return
 * true when every check passed.  The first works below a random prefix "t4-check-.../" of the object
 * store, which is empty again at the end.  The other two work in a folder t4-check-...,
 * which they remove.  They also fork, so the caller must be the only thread.
 */
bool check_object_store(const char *url, const struct check_options *options);
bool check_plugin(const char *name, const struct check_options *options);
bool check_memory_engine(const struct check_options *options);

#endif
