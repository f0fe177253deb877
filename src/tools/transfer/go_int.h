/*
 * go_int.h - the reader of buckets that the Go implementation (t4db/t4) wrote.
 *
 *   manifest/latest               JSON: the key of the newest checkpoint
 *   checkpoint/.../manifest.json  JSON: the keys of its tables
 *   sst/HASH/NUMBER.sst           a table; HASH is the start of its SHA-256
 *   wal/TERM/FIRST                a log segment, named after its first sequence number
 *
 * Its own integers are big endian.  Its stored revisions are one below those that its
 * clients see.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRANSFER_GO_INT_H
#define TRANSFER_GO_INT_H

#include "tools/transfer/transfer_int.h"

#define GO_KEY_BYTES 32

static inline uint64_t
reader_big_endian(struct byte_reader *r, size_t bytes)
{
    uint64_t n = 0;

    while (bytes-- > 0)
        n = n << 8 | reader_u8(r);
    return n;
}

/* For a log or a checkpoint in a newer format. */
static inline t4_status
go_refuse_release(struct error *error)
{
    error_set(error, T4_E_UNSUPPORTED,
              "a release after 1.1 wrote it, and t4 cannot read that format");
    return error_hint(
        error, "run t4 export FILE against the bucket's running server, and import FILE");
}

/* --- go_table.c --------------------------------------------------------------------- */

/* Adds each record under newest_first(key, stamp).  CORRUPT does not fill *error. */
t4_status go_table_read(struct t4_slice table, struct sort *records, struct error *error);
bool go_stamp_is_deletion(uint64_t stamp);
/* Of a block, including the byte that names its compression. */
uint32_t go_block_checksum(struct t4_slice block);

/* --- go_cipher.c -------------------------------------------------------------------- */

t4_status go_key_read(const char *path, uint8_t key[GO_KEY_BYTES], struct error *error);
bool go_is_encrypted(struct t4_slice object);
/* Decrypts in place.  False: the key is wrong or the object is damaged. */
bool go_decrypt(struct buffer *object, const char *name, const uint8_t key[GO_KEY_BYTES]);

/* --- go_state.c --------------------------------------------------------------------- */

/* Give it the checkpoint, then the segments in order.  Then finish it. */
struct go_state {
    struct draft *draft;
    struct sort *internal; /* versions of the keys that hold leases and accounts */
    uint64_t sequence;     /* of the last log entry that it has */
    struct buffer scratch;
};

struct go_state go_state_new(struct draft *d);
void go_state_free(struct go_state *s);
t4_status go_read_checkpoint(struct go_state *s, struct sort *records,
                             struct error *error);
/* A later leader replaced the entries from `overruled` on. */
t4_status go_read_segment(struct go_state *s, struct t4_slice segment, uint64_t overruled,
                          struct error *error);

/* --- go_internal.c ------------------------------------------------------------------ */

bool go_is_internal(struct t4_slice key);
t4_status go_state_finish(struct go_state *s, struct error *error);

/* --- go_objects.c ------------------------------------------------------------------- */

/* A bucket, or a copy of it in a folder. */
struct go_objects {
    struct transfer *transfer;
    const char *folder;
    struct objectlog *store;
    const uint8_t *key; /* NULL: not encrypted */
};

/* Appends [key, size, tag] for each object below the prefix, in key order. */
t4_status go_list(struct go_objects *o, const char *prefix, json_t *list,
                  struct error *error);
/*
 * Replaces *out with the decrypted object.  If `version` is not NULL, the work folder
 * keeps the download for a later attempt that asks for the same version.
 */
t4_status go_fetch(struct go_objects *o, const char *key, const char *version,
                   struct buffer *out, struct error *error);
void go_prefetch(struct go_objects *o, const char *key, const char *version);
/* Drops a download that turned out to be damaged. */
void go_forget(struct go_objects *o, const char *key, const char *version);

/* --- go_bucket.c -------------------------------------------------------------------- */

/* Sets t->bucket, even if it fails. */
t4_status go_bucket_open(struct transfer *t, struct error *error);
t4_status go_bucket_read(struct go_bucket *b, struct draft *d, struct error *error);
void go_bucket_close(struct go_bucket *b); /* NULL is allowed */

#endif
