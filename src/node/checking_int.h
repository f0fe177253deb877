/*
 * checking_int.h - the servers of a cluster check each other, and a wrong one mends itself.
 *
 *   rebuild.c   the thread t4-rebuild: acts on the alarm DIVERGED
 *   checking.c  the thread t4-check: compares hashes with the peers
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CHECKING_INT_H
#define NODE_CHECKING_INT_H

#include "node/core_int.h"

struct checking {
    struct core *core;
    struct thread rebuild_thread;
    bool has_threads;
};

void checking_init(struct checking *k, struct core *c);
/* Call this once the protocol runs. */
void checking_start(struct checking *k, const char *temporary_dir, uint64_t interval_ns);
/* core.stopping must be set, and the store cancelled. */
void checking_stop(struct checking *k);
/* Takes a message of a kind that the protocol does not know.  False: it is malformed. */
bool checking_receive(struct checking *k, uint64_t peer, struct t4_slice message);

/* rebuild.c */
void *rebuild_main(void *core);

#endif
