/*
 * readers.h - the leader answers readers of its store that wait for its uploads.
 *
 * log/objectlog/uploads.h has the protocol.  Only the node can prove that it still leads, and
 * that the store has what it has acknowledged, so the store thread passes each request on to it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_READERS_H
#define LEADERSHIP_READERS_H

#include <stdint.h>

struct leadership;

/* Takes the number of a new request, which the event `changed` announces; or 0.  Any thread. */
uint64_t leadership_take_reader(struct leadership *l);
/* The store has every write that was acknowledged before that number was taken.  Any thread. */
void leadership_answer_reader(struct leadership *l, uint64_t number);

#endif
