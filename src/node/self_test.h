/*
 * self_test.h - a server regularly makes the requests that it would need after a failure.
 *
 * It reads the lock, the manifest and samples of what a recovery needs, lists the log, and writes
 * an object of its own with a condition.  A hosted database shares its server's test.
 *
 * Threads: any, from node_open() to node_close().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SELF_TEST_H
#define NODE_SELF_TEST_H

#include "node/node.h"

struct self_test_view {
    /* OBJECTS: the store answers, but an object is missing or wrong. */
    enum { BLAMES_STORE, BLAMES_OBJECTS, BLAMES_PEER, BLAMES_DISK } blames;
    char why[512];
};

/* True if the test fails, or has not passed lately.  It does not block. */
bool node_self_test_fails(struct node *n, struct self_test_view *out);
/* Makes it run regularly.  Only servers do that. */
void node_self_test_begin(struct node *n);
/* Has it run once more, for guests once a minute.  Returns that run's number, or 0 without a test. */
uint64_t node_self_test_ask(struct node *n);
/* False if it is still unknown at that time whether the test fails. */
bool node_self_test_await(struct node *n, uint64_t run, uint64_t until_ns);
/* The network tests its peers.  `name`: no new connection to that one succeeds; or NULL. */
void node_self_test_note_peer(struct node *n, const char *name);

#endif
