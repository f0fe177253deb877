/*
 * restore.h - reads etcd's snapshot files: checks them, sums them up, and creates a store
 * from them.
 *
 * A snapshot is a bbolt database followed by 32 bytes of SHA-256; the database file of a
 * member has no hash.  Accepts files of etcd 3.4 to 3.7 and of t4.  Format: schema.h.
 *
 * One thread.  Errors do not name the file (error_wrap()).  INVALID: it is not such a
 * file, or t4 cannot take it; the report says why.  CORRUPT: it is damaged; the report
 * says where.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SNAPSHOT_RESTORE_H
#define SNAPSHOT_RESTORE_H

#include "base/env/env.h"
#include "data/checkpoint/checkpoint.h"

struct snapshot_file;

/*
 * Opens a file, and reads it once to check its hash, unless skip_hash_check is set.
 */
t4_status snapshot_open(struct env *env, const char *path, bool skip_hash_check,
                        struct snapshot_file **out, struct error *error);
void snapshot_close(struct snapshot_file *f); /* NULL is allowed */
/*
 * Lets the state begin `by` revisions above the snapshot's, and marks everything up to
 * there as compacted.  So clients that have seen revisions after the snapshot are told,
 * and miss nothing new.
 */
void snapshot_bump(struct snapshot_file *f, int64_t by);
/* The same by a jump above both the snapshot's revision and this one. */
void snapshot_continue_above(struct snapshot_file *f, int64_t reserved);
/*
 * The same as far as a copy of a store jumps, and above `seen` unless that is 0.  Only for
 * snapshot_restore(), which takes the clock from its mark, so a repetition jumps alike.
 */
void snapshot_jump(struct snapshot_file *f, int64_t seen);
/*
 * SHA-256 of the database without its hash.  With a bump it covers both, so it names
 * another state.
 */
const uint8_t *snapshot_sha256(const struct snapshot_file *f);
/*
 * Checks whether snapshot_restore() would accept it.  Reads the whole file, and writes
 * nothing.
 */
t4_status snapshot_check(struct snapshot_file *f, struct error *error);

/* The same facts as etcdutl snapshot status.  dir: for temporary files. */
struct snapshot_status {
    uint32_t hash;    /* CRC-32C of all buckets, keys and values */
    int64_t revision; /* of the newest record */
    uint64_t keys;    /* that exist at that revision */
    uint64_t bytes;   /* of the database */
    char version[32]; /* of the storage format; "" before etcd 3.6 */
};
t4_status snapshot_status(struct snapshot_file *f, const char *dir,
                          struct snapshot_status *out, struct error *error);

struct snapshot_restore_options {
    struct env *env;
    struct object_store *store; /* belongs to the caller */
    const char *dir;            /* for temporary files */
    size_t memory;              /* for sorting, before it needs those; 0: the default */
    const char *source;         /* the snapshot's name in messages */
    const char *address;        /* of this server */
    enum commit_rule rule;
    uint32_t data_format; /* 0: the newest */
    uint64_t timeout_ns;  /* for one request to the store */
    uint64_t now_ms;      /* the database's first time; 0: read the clocks */
    bool noted;           /* stored() has succeeded before, so the mark may be gone */
    bool drops_users;     /* leave out users, roles, quotas and revocations */
    /* Unless it is NULL, root replaces them.  With an empty hash it has no password. */
    const struct t4_slice *root_hash;
    bool resumes; /* do not upload the files that the store has */
    /*
     * Called when the store has everything.  Note it durably now: the mark is removed
     * after this.
     */
    t4_status (*stored)(void *arg, struct error *error);
    /* Called for each version on its way to the store.  May be NULL. */
    void (*progress)(void *arg, uint64_t done, uint64_t all);
    void *arg;
};
struct snapshot_restored {
    int64_t revision, compacted; /* compacted: -1 never */
    uint64_t records, leases, users, roles;
    bool auth_enabled;
    bool was_stored; /* an earlier run did it, except for the last steps; the rest is 0 */
};
/*
 * Turns an empty store into one with this state.  After a failure, call it again with the
 * same file, and it continues.  INVALID: the store is not empty.
 */
t4_status snapshot_restore(struct snapshot_file *f,
                           const struct snapshot_restore_options *options,
                           struct snapshot_restored *out, struct error *error);

#endif
