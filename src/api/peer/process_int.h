/*
 * process_int.h - what a process says about itself, so that twins can be told apart.
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PEER_PROCESS_INT_H
#define PEER_PROCESS_INT_H

#include "base/buffer.h"

struct process_info {
    uint64_t id; /* random */
    uint64_t age_ms;
    uint64_t term;     /* in which it leads or follows a leader, or 0 */
    uint64_t outranks; /* the twin that it has told to stop, or 0 */
    bool is_starting;  /* it has not joined, and only looks for a twin */
    char name[256], host[256], port[8];
};

void process_encode(struct buffer *out, const struct process_info *p);
/* False: it is malformed. Later versions may append fields. */
bool process_decode(struct byte_reader *r, struct process_info *out);

#endif
