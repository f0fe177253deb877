/*
 * restore_int.h - shared by the readers of snapshot files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SNAPSHOT_RESTORE_INT_H
#define SNAPSHOT_RESTORE_INT_H

#include "data/accounts/record.h"
#include "data/snapshot/content.h"
#include "format/bolt/bolt.h"
#include "format/jump.h"
#include "format/sst/sst.h"
#include "format/wire/encode.h"

struct snapshot_file {
    struct env *env;
    struct env_file *file;
    bool has_hash;
    uint64_t bytes; /* of the database */
    uint8_t sha256[SHA256_BYTES];
    struct jump jump; /* zeros: none */
    struct bolt_reader *reader;
    size_t sort_memory;   /* for load_new(); 0: the default */
    bool keeps_marks;     /* for load_new(): the database can store VERSION_BY_TRIGGER */
    struct load *content; /* from snapshot_read(); or NULL */
};

/* Sets f->sha256 from the first f->bytes of the file. */
t4_status snapshot_hash_file(struct snapshot_file *f, struct error *error);
/* INVALID for packed files, text, directories and the like.  bolt.h judges the rest. */
t4_status snapshot_check_form(struct snapshot_file *f, const char *path,
                              struct error *error);
/* Returns the value of a key in a bucket; NOTFOUND: there is none. */
t4_status snapshot_find(struct snapshot_file *f, const char *bucket, const char *key,
                        struct buffer *value, struct error *error);
/* Decodes a key of the bucket `key`.  False: it is malformed. */
bool snapshot_revision_decode(struct t4_slice key, int64_t *revision, uint64_t *sub,
                              bool *tombstone);

/* --- fields.c ----------------------------------------------------------------------- */

/* Where a field of a message goes.  Set one of bytes, number and each. */
struct field {
    struct t4_slice *bytes;
    int64_t *number;
    bool (*each)(void *arg, struct t4_slice element); /* a repeated field; false stops */
    void *arg;
};

/* Reads a message with fields 1 to n.  False: it is damaged, or has another field. */
bool fields_decode(struct t4_slice message, const struct field *fields, uint64_t n);
#define FIELDS_DECODE(message, fields)                                                   \
    fields_decode(message, fields, sizeof(fields) / sizeof(fields)[0])

/* --- load_accounts.c ---------------------------------------------------------------- */

/* Start with zeros, and free it even after a failure. */
struct loaded_accounts {
    struct auth_state state;
    struct auth_records quotas, revocations, roles, state_record, users;
    size_t next;
};

t4_status loaded_accounts_read(struct snapshot_file *f, struct loaded_accounts *out,
                               struct error *error);
/* False if the database never had a user or a role, and has no quota or revocation. */
bool loaded_accounts_exist(const struct loaded_accounts *a);
/* Drops them all.  Unless `root_hash` is NULL, adds root and turns authentication on. */
void loaded_accounts_replace(struct loaded_accounts *a, const struct t4_slice *root_hash);
/* If accounts exist, call this once before loaded_accounts_next(). */
void loaded_accounts_set_key(struct loaded_accounts *a,
                             const uint8_t key[TOKEN_KEY_BYTES]);
/* Returns the records in key order, then NULL. */
const struct mutation *loaded_accounts_next(struct loaded_accounts *a);
void loaded_accounts_free(struct loaded_accounts *a);

/* --- load.c ------------------------------------------------------------------------- */

struct load;

/*
 * Decodes an mvccpb.KeyValue, whose slices point into the message.  False: it is damaged.
 */
bool load_decode_key_value(struct t4_slice message, struct key_value *kv);
/*
 * Reads and checks the whole file.  Data that does not fit into memory goes below `dir`.
 */
t4_status load_new(struct snapshot_file *f, const char *dir, struct load **out,
                   struct error *error);
void load_free(struct load *l); /* NULL is allowed */
/* Repeats the file's jump, with this clock. */
t4_status load_jump(struct load *l, uint64_t now_ms, struct error *error);
void load_describe(const struct load *l, struct snapshot_restored *out);
struct loaded_accounts *load_accounts(struct load *l);
/* Returns the records of a checkpoint in order, before any reduction. */
struct sst_source load_source(struct load *l);

#endif
