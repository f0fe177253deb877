/*
 * inventory_int.h - the objects that a manifest reaches, and whether each is intact.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRUB_INVENTORY_INT_H
#define SCRUB_INVENTORY_INT_H

#include "data/scrub/scrub.h"
#include "log/objectlog/objectlog.h"

/* A file, an archive or a segment. */
struct item {
    char key[SCRUB_KEY_BYTES];
    enum damaged_kind kind;
    bool is_needed, is_listed, is_inherited;
    uint32_t run; /* of a file: an index of inventory.runs */
};

struct fault {
    struct store_damage damage;
    char suspect[SCRUB_KEY_BYTES]; /* reading this object shows the fault again */
    unsigned strikes;              /* checks in a row that have found it */
    bool is_unreadable;            /* the store refuses it, so it may well be intact */
};

struct inventory {
    const struct scrub_options *options;
    struct objectlog *log;
    bool with_history;
    bool is_retired; /* the database was moved, replaced or removed */
    struct manifest_object manifest;
    struct lock_object lock;
    struct registry registry;
    struct buffer runs; /* of struct store_damage */
    struct item *item;  /* by key */
    size_t n, capacity;

    struct fault fault[SCRUB_SUSPECTS_MAX]; /* later ones are dropped */
    uint32_t n_faults;
    struct error refusal; /* of the last unreadable object */
    uint64_t requests, bytes;
    struct buffer object;
    /* After a request has failed, no more are made, and the faults mean nothing. */
    t4_status status;
    struct error error;
};

/* Reads the small objects and the run indexes, and lists the rest. */
struct inventory *inventory_take(const struct scrub_options *options, bool with_history);
void inventory_read(struct inventory *v, const struct item *item);
void inventory_free(struct inventory *v); /* accepts NULL */

/* A hint that is missing, damaged, or refused although the manifest is not, is empty. */
t4_status scrub_get_hint(const struct scrub_options *options, struct branch_folder folder,
                         const char *key, struct buffer *out, struct error *error);
/* Does not retry.  Returns NOTFOUND without writing if the store has no manifest. */
[[nodiscard]] t4_status scrub_put(struct object_store *store, const char *key,
                                  struct t4_slice body, uint64_t timeout_ns);

#endif
