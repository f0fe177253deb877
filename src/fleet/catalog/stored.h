/*
 * stored.h - reads a catalog and its databases from the store, without a server.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_STORED_H
#define CATALOG_STORED_H

#include "fleet/catalog/record.h"
#include "format/jump.h"
#include "plugin/object/object.h"

struct stored_record {
    struct t4_slice key;
    int64_t create_revision, version;
    struct record record; /* its tenant has only the id */
    bool is_valid;
    bool is_changed; /* for the caller */
};

/* Start with zeros, and free it even after a failure. */
struct stored_records {
    struct buffer bytes; /* all of them, as a backup keeps them */
    struct stored_record *at;
    size_t n;
    int64_t revision; /* of the catalog; only after a read */
};

/* The records after the log entry `index`, or with 0 the newest. */
t4_status stored_records_read(const struct settings *set, struct object_store *catalog,
                              const char *tmp, uint64_t index, struct stored_records *out,
                              struct error *error);
/* The same from a running catalog's local copy.  It sets only `record` and `is_valid`. */
struct catalog;
t4_status stored_records_ask(struct catalog *c, struct stored_records *out,
                             struct error *error);
void stored_records_parse(struct stored_records *s, const struct settings *set);
void stored_records_free(struct stored_records *s);
/* It is ready, or dropped and still kept. */
bool stored_has_data(const struct stored_record *r);
/* The first such record with this id, or NULL. */
const struct record *stored_records_find(const struct stored_records *s, uint64_t id);
/* Whoever may write the catalog's keys must not send our credentials elsewhere. */
t4_status stored_check_place(const char *fleet_url, const struct record *r,
                             struct error *error);

/* A standby has its data.  That excludes one that was dropped because of damage. */
bool stored_is_at_both_sites(const struct record *r);
/* Opens a database of the fleet whose catalog has the store `catalog`. */
t4_status stored_open_beside(const struct settings *set, struct object_store *catalog,
                             const struct record *r, struct object_store **out,
                             struct error *error);
/* The same, and on a file system it creates the folders above it. */
t4_status stored_create_beside(const struct settings *set, struct object_store *catalog,
                               const struct record *r, struct object_store **out,
                               struct error *error);
/* PRECONDITION: the database has left that fleet.  A lost claim does not say so. */
t4_status stored_check_claim(const struct settings *set, struct object_store *catalog,
                             struct object_store *database, struct error *error);
/* Claims the place of a copy for that fleet. */
t4_status stored_claim(const struct settings *set, struct object_store *catalog,
                       struct object_store *database, struct error *error);

/* Raises *revision to what is known of a database and its branches.  `store` may be NULL. */
t4_status stored_note_revision(const struct settings *set, const struct record *r,
                               struct object_store *store, int64_t *revision,
                               struct error *error);
/* Sets *revision to jump_revision(j).  INVALID: that leaves too little room. */
t4_status stored_reserve_revision(struct jump j, int64_t *revision, struct error *error);

#endif
