/*
 * voters.h - the record in space 's' that lists the voters of a cluster.
 *
 * It is the first mutation of its entry, so a server finds it without decoding the rest.
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_VOTERS_H
#define FORMAT_VOTERS_H

#include "format/entry.h"

#define VOTERS_KEY "voters"
#define VOTERS_MAX 32u

struct voter {
    uint64_t id, incarnation;
    uint64_t since; /* that process counts once this entry is committed */
};

struct voters_record {
    /* A fork, a restore or a recovery inherits the record, but not the voters. */
    uint64_t lineage, generation;
    uint64_t index, term; /* of its entry */
    uint64_t epoch;       /* the counter of the lock that began these votes */
    bool is_open;
    uint32_t n;
    struct voter voter[VOTERS_MAX];
};

void voters_encode(struct buffer *out, const struct voters_record *v);
bool voters_decode(struct t4_slice value, struct voters_record *out);
bool voters_are_open(const struct voters_record *v, uint64_t lineage,
                     uint64_t generation);
/* `mutations` is the reader after entry_decode_head(). False if the entry has no such record. */
bool voters_of_entry(struct byte_reader mutations, struct voters_record *out);

#endif
