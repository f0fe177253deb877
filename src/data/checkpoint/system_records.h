/*
 * system_records.h - the records of space 's' at one moment, as an editable set.
 *
 * They hold leases, users, roles, alarms and modules.  Start with zeros.  One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_SYSTEM_RECORDS_H
#define CHECKPOINT_SYSTEM_RECORDS_H

#include "base/error.h"
#include "format/era.h"
#include "format/merges.h"

struct system_record {
    struct t4_slice key, value; /* the key has no space byte */
    bool is_deleted;
    size_t order;
};

struct system_records {
    struct system_record *at; /* read it only after system_records_sort() */
    size_t n, sorted, capacity;
};

/* Copies a record into the set.  A NULL value deletes the key. */
void system_records_put(struct system_records *s, struct t4_slice key,
                        const struct t4_slice *value);
void system_records_delete_prefix(struct system_records *s, const char *prefix);
/* Sorts the set by key, and drops replaced and deleted records. */
void system_records_sort(struct system_records *s);
/* Returns NULL, or a value that is valid until the set changes. */
const struct t4_slice *system_records_get(struct system_records *s, struct t4_slice key);
void system_records_free(struct system_records *s);

/*
 * Chooses the records for a database that continues from a past moment.  Alarms stay
 * behind, and leases get their full time.  Users and roles come from `present`, or with
 * `with_users` from `past`.  In that case all tokens become invalid, and authentication is
 * on if it is on in either.  INVALID: that would lock everyone out.
 */
t4_status system_records_carry_over(struct system_records *past,
                                    struct system_records *present, bool with_users,
                                    struct system_records *out, struct error *error);

/* Notes the state that a fork or a restore goes on from; see merge_record_continue(). */
void system_records_continue(struct system_records *s, const struct merged_state *from,
                             uint64_t lineage);

/* Replaces the record of the eras.  An empty list, of an older format, changes nothing. */
void system_records_put_eras(struct system_records *s, const struct era_list *eras);

#endif
