/*
 * sample.h - lets the layers above ask what a range of keys consists of.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SAMPLE_H
#define NODE_SAMPLE_H

#include "data/mvcc/sample.h"
#include "node/node.h"

/* Runs mvcc_sample() at the published *revision.  It may wait for hydration.  Any thread. */
enum etcd_error node_sample(struct node *n, struct t4_slice key,
                            struct t4_slice range_end, struct mvcc_sample *s,
                            int64_t *revision);

#endif
