/*
 * draft.h - what a reader of a source fills.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRANSFER_DRAFT_H
#define TRANSFER_DRAFT_H

#include "tools/transfer/transfer.h"

/* A database whose records arrive in any order. */
struct draft {
    struct transfer *transfer;
    /* A reader sets these. */
    int64_t revision, compacted;
    struct auth_state auth;
    int64_t indexed_revision; /* see draft_expect() */
    bool renumbers; /* each `sub` is only unique, so count from 0 in each revision */

    struct sort *by_key, *by_revision;
    struct buffer leases; /* struct lease_record */
    struct accounts *accounts;
    struct catalog *catalog;
    uint64_t unmatched; /* hashes of expected keys, minus those of found keys */
    struct buffer key, value;
    int64_t given_revision; /* of the last version that the writer took */
    uint32_t given_sub;
};

struct draft *draft_new(struct transfer *t);
void draft_free(struct draft *d); /* NULL is allowed */
t4_status draft_add_version(struct draft *d, const struct revisions_record *r,
                            struct error *error);
t4_status draft_add_lease(struct draft *d, struct lease_record lease,
                          struct error *error);
/* These two sort the lists in their argument. */
t4_status draft_add_user(struct draft *d, struct auth_user user, struct error *error);
t4_status draft_add_role(struct draft *d, struct auth_role role, struct error *error);
t4_status draft_add_quota(struct draft *d, const struct quota *quota,
                          struct error *error);
t4_status draft_add_revocation(struct draft *d, struct t4_slice name, uint64_t time_ms,
                               struct error *error);
t4_status draft_add_script(struct draft *d, struct t4_slice key, struct t4_slice value,
                           struct error *error);
/* The history must yield exactly the expected keys at d->indexed_revision. */
void draft_expect(struct draft *d, struct t4_slice key, int64_t mod_revision);
/* Checks and filters the records, and sets the transfer's content. */
t4_status draft_finish(struct draft *d, struct error *error);

#endif
