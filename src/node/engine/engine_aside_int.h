/*
 * engine_aside_int.h - when the engine thread deletes the engine that engine.c has set aside.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ENGINE_ASIDE_INT_H
#define NODE_ENGINE_ASIDE_INT_H

#include "node/core/limits_int.h"
#include "node/engine/filling_int.h"

/* [engine thread] */
struct engine_aside {
    struct filling *filling;
    struct limits *limits;
    uint64_t verify_after_ns, pause_ns;
};

/* Deletes it if it may go.  Returns the time until the next look, or UNTIL_WOKEN. */
uint64_t engine_aside_step(struct engine_aside *a);

#endif
