/*
 * runtime.h - the languages of one database, their interpreters, and the running scripts.
 *
 * A language's plugin is loaded when a module first needs it.  Each run borrows an
 * interpreter from a pool, so there are never more than threads that run scripts.
 *
 * Threads: any.  The lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_RUNTIME_H
#define SCRIPT_RUNTIME_H

#include "base/env/env.h"
#include "base/metrics.h"
#include "base/settings/settings.h"
#include "data/script/catalog.h"
#include "format/wire/encode.h"
#include "format/wire/failure.h"

struct formats;
struct script_runtime;

struct script_options {
    struct env *env;
    struct metrics *metrics;
    const char *plugin_dir; /* may be NULL; copied */
    struct script_settings set;
    uint64_t max_value_bytes;
    const struct formats *formats; /* may be NULL */
    bool is_forbidden;             /* no language may be loaded */
    uint64_t retention_ns;         /* of the messages of errors */
};

struct script_runtime *script_runtime_new(const struct script_options *o);
/* Stops all scripts, and refuses later ones with STOPPED. */
void script_runtime_stop(struct script_runtime *rt);
void script_runtime_free(struct script_runtime *rt);

/*
 * Serves RUNNING and KILL: appends RunningResponse.scripts.  A run that KILL lists has no
 * effect.
 */
void script_runtime_list(struct script_runtime *rt, const struct script_request *r,
                         struct chain *out);

/* Appends the metrics of each function and trigger (tally.c). */
void script_runtime_render(struct script_runtime *rt, struct buffer *out);
/* Erases the messages of recent errors, which may quote old values (tally.c). */
void script_erase_messages(struct script_runtime *rt);

#endif
