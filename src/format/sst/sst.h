/*
 * sst.h - sorted files (SSTs) and runs: what checkpoints consist of.
 *
 * An SST is one immutable object of records: encoded keys in ascending order with their
 * encoded values, in exactly the bytes that the storage engine holds (format/record.h).  So
 * hydration installs them without encoding anything again.  A run is a list of SSTs in
 * ascending order, kept in an object of its own, the run index.  The same records give the
 * same bytes on every node.  The content decides where a file ends, so a merge of runs
 * writes most of its files again under their old names.
 *
 * Byte layouts: see the top of writer.c (SST), run.c (run index) and filter.c (filter and
 * hash).  Why files end where they do: README.md.
 *
 * No I/O: objects are byte strings in memory, and the caller fetches and stores them.
 * One thread at a time owns each object, except that many threads may read an open
 * `struct sst` or a `struct run_index`.
 *
 * Errors: CORRUPT: the bytes are damaged; UNSUPPORTED: a newer version wrote them;
 * INVALID: the caller broke the contract.  Messages do not name the object: the function
 * that read it adds the name (error_wrap).  Damaged or hostile bytes never use more
 * memory than the object's size and one block.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SST_SST_H
#define SST_SST_H

#include "base/bounds.h"
#include "base/buffer.h"
#include "base/error.h"
#include "base/region.h"
#include "format/codec/codec.h"

#define SST_BLOCK_BYTES (64u * 1024)    /* raw; only a single larger record exceeds it */
#define SST_RAW_MIN (512u * 1024)       /* a file does not end below this (raw bytes) */
#define SST_RAW_MEAN (3u * 1024 * 1024) /* the average */

/* The formats differ only in what the SHA-256 in the footer covers. */
enum sst_format {
    SST_HASHES_RECORDS = 1, /* all records before compression */
    SST_HASHES_INDEX = 2 /* the index, which is far cheaper; DATA_FORMAT_INDEX_HASHES */
};

/*
 * Facts about a finished file.  The two keys are borrowed; each function says from what.
 */
struct sst_info {
    uint8_t sha256[SHA256_BYTES];  /* of the object's bytes; it names the object */
    uint8_t content[SHA256_BYTES]; /* see enum sst_format */
    uint64_t object_bytes;
    uint64_t raw_bytes; /* records before compression, lengths included */
    uint64_t records;
    struct t4_slice first, last; /* smallest and largest internal key (format/record.h) */
    uint64_t min_stamp, max_stamp; /* of records in space 'k'; both 0: there are none */
    /* Keys in space 'k', and those whose newest version is a put.  The file does not say. */
    uint64_t keys, live;
    /*
     * Set in a run index: the file is a continuation.  It has nothing but older versions of
     * the last key of the file before it, and only that file counts the key.
     */
    bool continues;
};

/* The most that a reader should fetch.  Reserve no more than SST_OBJECT_MAX ahead. */
static inline size_t
sst_fetch_limit(const struct sst_info *info)
{
    return info->object_bytes > SST_OBJECT_MAX ? STORE_OBJECT_MAX : SST_OBJECT_MAX;
}

/*
 * The hash that decides cuts and fills filters: 64-bit FNV-1a with the finalizer of
 * MurmurHash3.  The format fixes it.
 */
uint64_t sst_hash(struct t4_slice ikey);

/* --- filter (filter.c) -------------------------------------------------------------- */

/*
 * A Bloom filter over internal keys, 10 bits per key.  All zeros: no filter, excludes
 * nothing.
 */
struct sst_filter {
    uint64_t keys; /* the number of keys in it */
    struct buffer bits;
};

/* Collects keys, at 8 bytes of memory each.  Start with zeros. */
struct sst_filter_builder {
    uint64_t *hash;
    size_t n, capacity;
};

/* Adds a key by its sst_hash().  The same key twice in a row counts once. */
void sst_filter_add(struct sst_filter_builder *b, uint64_t hash);
/* Replaces *f with the filter of all added keys, and empties the builder. */
void sst_filter_build(struct sst_filter_builder *b, struct sst_filter *f);
void sst_filter_builder_free(struct sst_filter_builder *b);
bool sst_filter_excludes(const struct sst_filter *f, struct t4_slice ikey);
void sst_filter_free(struct sst_filter *f);

/* --- writing (writer.c) ------------------------------------------------------------- */

struct sst_writer;

/* `filter` collects the keys of all files until the caller builds it; may be NULL. */
struct sst_writer *sst_writer_new(struct sst_filter_builder *filter);
void sst_writer_free(struct sst_writer *w); /* NULL is allowed */
/* Before the first record.  A new writer has SST_HASHES_RECORDS. */
void sst_writer_set_format(struct sst_writer *w, enum sst_format format);
/* Instead, to make a lost file again: picks its format.  *lost must outlive the writer. */
void sst_writer_imitate(struct sst_writer *w, const struct sst_info *lost);
/* Before the first record: lets a key go on in continuations (DATA_FORMAT_LARGE_RUNS). */
void sst_writer_split_keys(struct sst_writer *w);
/* Before the first record: lets it skim blocks (compress_or_skim()). */
void sst_writer_skim(struct sst_writer *w);
bool sst_writer_has_skimmed(const struct sst_writer *w); /* in any of its files */
/*
 * Adds a record; everything is copied.  CORRUPT: the record fails its checksum, or its
 * key is malformed, so nothing damaged is ever written.  INVALID: the record is not above
 * the one before it, or is larger than SST_BLOCK_MAX.  After a failure, only call
 * sst_writer_free().
 */
[[nodiscard]] t4_status sst_writer_add(struct sst_writer *w, struct t4_slice key,
                                       struct t4_slice value, struct error *error);
/*
 * Returns true if the file should end here; `key` is the encoded key of the next record.
 * Then finish the file and add the record to the next one.  This depends only on the
 * records of this file, on whether it is a continuation, and on whether `key` begins a new
 * key.
 */
bool sst_cut_here(const struct sst_writer *w, struct t4_slice key);
uint64_t sst_writer_records(const struct sst_writer *w); /* in the current file */
uint64_t sst_writer_bytes(const struct sst_writer *w); /* of that file's object so far */
/*
 * Ends the file.  *object, which may be any buffer of the caller, receives its bytes.
 * The keys in *info are valid until the next call on the writer, which is then empty.
 * INVALID: no records.
 */
[[nodiscard]] t4_status sst_writer_finish(struct sst_writer *w, struct buffer *object,
                                          struct sst_info *info, struct error *error);

/* --- reading (reader.c) ------------------------------------------------------------- */

struct sst;

/* Checks that these bytes are the file that `info` describes, by length and SHA-256. */
t4_status sst_check_object(struct t4_slice object, const struct sst_info *info,
                           struct error *error);
/*
 * The same by the hash in the footer and by all CRCs.  That finds accidental damage at a
 * fraction of the cost.
 */
t4_status sst_check_blocks(struct t4_slice object, const struct sst_info *info,
                           struct error *error);
/*
 * Opens a whole object.  The bytes still belong to the caller, and must outlive the sst.
 * This verifies the footer and the index; blocks are verified when they are read.
 */
t4_status sst_open(struct t4_slice object, struct sst **out, struct error *error);
/*
 * Opens the file that `info` describes from its last bytes, which must include the index.
 * It is good for cursors only.  They call fetch() for each block.  That sets block->data to
 * the block->len bytes at `offset`, whose CRC-32C should be `crc`.
 */
typedef t4_status sst_fetch_fn(void *arg, uint64_t offset, uint32_t crc,
                               struct t4_slice *block, struct error *error);
t4_status sst_open_tail(struct t4_slice tail, const struct sst_info *info,
                        sst_fetch_fn *fetch, void *arg, struct sst **out,
                        struct error *error);
void sst_close(struct sst *s); /* NULL is allowed */
/*
 * Returns what the file says about itself, with keys that belong to the sst.  Every call
 * computes the SHA-256 again.
 */
void sst_get_info(const struct sst *s, struct sst_info *info);
/*
 * Reads the whole file, and checks all blocks, the order and checksum of every record,
 * the counts, the stamps and the content hash.
 */
t4_status sst_verify(const struct sst *s, struct error *error);

/* A position in an open file, with one unpacked block.  Start with sst_cursor_init(). */
struct sst_cursor {
    const struct sst *sst;
    uint32_t next_block; /* the one after the block in `raw` */
    struct buffer raw;
    struct byte_reader left; /* of raw */
    struct t4_slice key;     /* the last key read from this block; data NULL: none */
};

/* Stands before the first record. */
void sst_cursor_init(struct sst_cursor *c, const struct sst *s);
void sst_cursor_free(struct sst_cursor *c);
/*
 * Return the first record at or above an encoded key, or the next one; NOTFOUND at the
 * end.  Key and value are valid until the next call on the cursor.  They verify the order
 * and the blocks' checksums, but not the records (record_verify()).  After CORRUPT, only
 * seek or free.
 */
t4_status sst_cursor_seek(struct sst_cursor *c, struct t4_slice at, struct t4_slice *key,
                          struct t4_slice *value, struct error *error);
t4_status sst_cursor_next(struct sst_cursor *c, struct t4_slice *key,
                          struct t4_slice *value, struct error *error);

/* --- merging (merge.c) -------------------------------------------------------------- */

/*
 * Supplies records in ascending order.  next() returns NOTFOUND at the end.  Key and
 * value are valid until the next call on this source.  `state` belongs to the caller.
 */
struct sst_source {
    t4_status (*next)(void *state, struct t4_slice *key, struct t4_slice *value,
                      struct error *error);
    void *state;
};

struct sst_source sst_cursor_source(struct sst_cursor *c); /* from the current position */

/*
 * Sorts changes of the log (format/entry.h) in memory.  Start with zeros.  `sub` counts the
 * changes of one entry, as for mutation_version().  Everything is copied.  After you have
 * taken the source, only clear or free the sorter; the source's records live until then.
 */
struct entry;
struct mutation;
struct sorter_record;
struct version;
struct sst_sorter {
    struct region region;           /* the records' bytes */
    struct buffer ikey, key, value; /* scratch */
    struct sorter_record *record;
    size_t n, capacity, next; /* n: records */
};

void sst_sorter_add(struct sst_sorter *s, const struct entry *e, const struct mutation *m,
                    uint32_t *sub);
/* Adds any bytes, sorted by `key`. */
void sst_sorter_put(struct sst_sorter *s, struct t4_slice key, struct t4_slice value);
/* Adds a version of the internal key in s->ikey. */
void sst_sorter_put_version(struct sst_sorter *s, const struct version *v);
size_t sst_sorter_bytes(const struct sst_sorter *s); /* bytes that it holds */
struct sst_source sst_sorter_source(struct sst_sorter *s);
void sst_sorter_clear(struct sst_sorter *s);
void sst_sorter_free(struct sst_sorter *s); /* leaves zeros */

/*
 * Merges several sources in order.  Records that are equal in key and value are returned
 * once.  Equal keys with different values are CORRUPT, and so is a source that is out of
 * order.  After any failure, only free the merge.
 */
struct sst_merge;
/* Newest source first. */
struct sst_merge *sst_merge_new(const struct sst_source *sources, size_t n);
void sst_merge_free(struct sst_merge *m); /* NULL is allowed */
t4_status sst_merge_next(struct sst_merge *m, struct t4_slice *key,
                         struct t4_slice *value, struct error *error);
struct sst_source sst_merge_source(struct sst_merge *m);
/* The number of the source that the last record came from. */
size_t sst_merge_origin(const struct sst_merge *m);

/*
 * Returns the records of a source, without those that nobody can read any more.
 * Space 'k': a version goes if a newer one at or below `compacted` exists.
 * Spaces 's' and 'l': only the newest version stays.
 * With `is_base` (there is no older run) a tombstone also goes if it would be the oldest
 * version left: in 'k' if it is below `compacted`, in 's' and 'l' always.
 * CORRUPT: a record fails its checksum, or its space is unknown.  Zero the struct and set
 * the first three members; `compacted` is 0 if there never was a compaction.
 */
struct sst_reduce {
    struct sst_source source;
    int64_t compacted;
    bool is_base;
    uint64_t seen, kept;   /* records */
    struct buffer current; /* the current key, encoded, without its stamp */
    bool settled;          /* drop the remaining versions of this key */
};

t4_status sst_reduce_next(struct sst_reduce *r, struct t4_slice *key,
                          struct t4_slice *value, struct error *error);
struct sst_source sst_reduce_source(struct sst_reduce *r);
void sst_reduce_free(struct sst_reduce *r); /* frees its own memory, not the source */

/* --- runs (run.c) ------------------------------------------------------------------- */

/*
 * A file of a run.  Its key contains term and index of the checkpoint that wrote it
 * first.
 */
struct run_sst {
    struct sst_info info; /* its keys belong to the run_index */
    uint64_t term, index;
};

/*
 * A run: the changes of one interval of the log, or of several merged ones.  Start with
 * zeros.  Invariant: the files ascend, and only continuations share an internal key.
 */
struct run_index {
    uint64_t first_index; /* the interval begins after this entry */
    uint64_t last_index;  /* the interval ends with this entry */
    int64_t last_revision;
    int64_t compacted; /* the compacted revision that it was reduced with */
    bool is_base;      /* there is no older run */
    struct run_sst *sst;
    size_t n, capacity;
    struct sst_filter filter; /* over all internal keys; all zeros: none */
    /*
     * The records of space 's' (leases, settings), as an SST inside this object.  A
     * server that starts from a checkpoint needs them before it can lead.  Empty: none.
     */
    struct buffer system;
    /* Counts (counts.c), from DATA_FORMAT_COUNTS on. */
    bool counted; /* the files' `keys` and `live` are set, and so is `existed` */
    /* A bit for each key of space 'k': it existed before the run.  Empty in a base. */
    struct buffer existed;
    uint64_t known_keys; /* while the run is made: how many of those bits are certain */
};

/*
 * Appends a file and copies its keys.  INVALID: empty, or not above the file before it.
 */
t4_status run_index_add(struct run_index *run, const struct sst_info *info, uint64_t term,
                        uint64_t index, struct error *error);
void run_index_encode(struct buffer *out, const struct run_index *run);
/*
 * Overwrites *run without freeing it; after a failure there is nothing to free.  Copies
 * what it needs.
 */
t4_status run_index_decode(struct t4_slice object, struct run_index *run,
                           struct error *error);
void run_index_free(struct run_index *run); /* leaves zeros */

/*
 * Finds the files that may hold internal keys from lo to hi (both included), by their
 * bounds: from run->sst[*from] up to, but not including, run->sst[*to].  lo must not be
 * above hi.
 */
void run_find(const struct run_index *run, struct t4_slice lo, struct t4_slice hi,
              size_t *from, size_t *to);
/*
 * Returns the file in which to begin the search for the key's newest version up to `stamp`.
 * If that file ends first, the search goes on in its continuation.
 */
size_t run_find_version(const struct run_index *run, struct t4_slice ikey,
                        uint64_t stamp);
bool run_file_is_continued(const struct run_index *run, size_t which);
bool run_has_continuations(const struct run_index *run);
/*
 * Returns false if the bounds or the filter prove that no version of the key is in the
 * run.
 */
bool run_may_hold(const struct run_index *run, struct t4_slice ikey);

/* Keys of objects: "sst/" or "run/", SHA-256, term, index, and a NUL. */
#define SST_KEY_BYTES (4 + 2 * SHA256_BYTES + 1 + 20 + 1 + 20 + 1)
void sst_key(char key[SST_KEY_BYTES], const uint8_t hash[SHA256_BYTES], uint64_t term,
             uint64_t index);
void run_key(char key[SST_KEY_BYTES], const uint8_t hash[SHA256_BYTES], uint64_t term,
             uint64_t index);
/*
 * Return false for anything that sst_key() or run_key() would not write exactly like
 * this.
 */
bool sst_key_parse(struct t4_slice key, uint8_t hash[SHA256_BYTES], uint64_t *term,
                   uint64_t *index);
bool run_key_parse(struct t4_slice key, uint8_t hash[SHA256_BYTES], uint64_t *term,
                   uint64_t *index);

/* --- the counts of a run (counts.c) ------------------------------------------------- */

/* Passes records on to the reduction, and fills run->existed on the way. */
struct run_counter {
    struct run_index *run;
    struct sst_source source;
    const struct sst_sorter *sorter; /* the source is this or the merge */
    const struct sst_merge *merge;
    struct counted_input {
        const struct run_index *run;
        uint64_t keys; /* that it has given */
    } * input;
    size_t last_input;
    struct buffer current; /* the current key, encoded, without its stamp */
    uint64_t keys;
    bool is_known; /* the current key's bit */
};

/* In place of sst_sorter_source().  run->is_base must be set. */
struct sst_source run_count_sorted(struct run_counter *c, struct run_index *run,
                                   struct sst_sorter *sorter);
/* In place of sst_merge_source(), for a merge of these n whole runs. */
struct sst_source run_count_merged(struct run_counter *c, struct run_index *run,
                                   struct sst_merge *merge,
                                   const struct run_index *const *input, size_t n);
void run_counter_free(struct run_counter *c);
/* Once all files are added: may run->counted be set? */
bool run_can_count(const struct run_index *run);

/* Returns the bit of the run's key with this number. */
bool run_key_existed(const struct run_index *run, uint64_t number);
/* True if run_count_below() has to read run->sst[*which]. */
bool run_count_needs_file(const struct run_index *run, struct t4_slice ikey,
                          size_t *which);
/* Creates minus deletes of a counted run among the user keys below ikey. */
t4_status run_count_below(const struct run_index *run, struct t4_slice ikey,
                          const struct sst *file, int64_t *net, struct error *error);

#endif
