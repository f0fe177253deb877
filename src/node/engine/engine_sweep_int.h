/*
 * engine_sweep_int.h - when the engine thread sweeps the engine for damage.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ENGINE_SWEEP_INT_H
#define NODE_ENGINE_SWEEP_INT_H

#include "node/core/core_int.h"

/* [engine thread] Start with zeros and the core. */
struct engine_sweep {
    struct core *core;
    uint64_t due_ns;   /* of the next slice */
    uint64_t began_ns; /* of this sweep */
    uint64_t slices;
    uint64_t read_bytes; /* of the mapped file, before this sweep */
    bool has_read_file;
    bool is_whole; /* this sweep began since the start */
};

/* Checks a small engine whole, before the node serves.  [main thread] */
t4_status engine_sweep_if_small(struct core *c, struct error *error);
/* Checks a slice if one is due.  Returns the time until the next, or UNTIL_WOKEN. */
uint64_t engine_sweep_step(struct engine_sweep *s);
/* Lets the next start continue here.  Call it after the thread has stopped, too. */
void engine_sweep_save(struct engine_sweep *s);

#endif
