/*
 * go_state.c - turns the Go implementation's checkpoint and log into versions.
 *
 * Records of a checkpoint:
 *   'l' u64 revision [u16 sub]  u8 flags, u64 created, previous, lease, [version],
 *                               u32 key length, key, value
 *   'i' key                     u64 revision of a key that exists, and more
 *   "mrev", "mseq", "mcompact"  u64 revision, sequence number, compacted revision
 *
 * The log:
 *   segment  "T4", u8 format, a newline, u64 term, first sequence number; then frames
 *   frame    u32 length, CRC-32C; an entry
 *   entry    u8 op, u64 revision, term, lease, created, previous, [sequence, version],
 *            u32 key length, value length; key, value
 *
 * A transaction's value is a u32 count, and entries without revision, term and sequence.
 * Old releases lack the sequence and the version.  Their keys all have version 1.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/crc32c.h"
#include "tools/transfer/go_int.h"

#define FLAG_DELETED 2
#define COUNT_HAS_VERSIONS (UINT64_C(1) << 31)

enum { OP_CREATE = 1, OP_UPDATE, OP_DELETE, OP_COMPACT, OP_TXN };

struct go_entry {
    uint8_t op;
    uint64_t sequence;
    int64_t previous;
    struct revisions_record change;
};

struct go_state
go_state_new(struct draft *d)
{
    return (struct go_state){
        .draft = d, .internal = sort_new(env_posix(), d->transfer->options.work_dir, 0)};
}

void
go_state_free(struct go_state *s)
{
    sort_free(s->internal);
    buffer_free(&s->scratch);
}

/* Returns the revision that clients saw. */
static int64_t
read_revision(struct byte_reader *in)
{
    uint64_t stored = reader_big_endian(in, 8);

    in->bad |= stored >= REVISION_HIGHEST;
    return in->bad ? 0 : (int64_t)stored + 1;
}

static t4_status
add_change(struct go_state *s, struct revisions_record *r, struct error *error)
{
    if (r->tombstone)
        r->kv.value = slice_str("");
    if (r->kv.version == 0)
        r->kv.version = 1;
    if (!go_is_internal(r->kv.key))
        return draft_add_version(s->draft, r, error);
    return sort_add(s->internal,
                    newest_first(&s->scratch, r->kv.key, (uint64_t)r->kv.mod_revision),
                    r->kv.value, error);
}

static void
compact(struct draft *d, int64_t revision)
{
    if (revision > d->revision)
        revision = d->revision;
    if (revision > 1 && revision > d->compacted)
        d->compacted = revision;
}

/* --- the checkpoint ----------------------------------------------------------------- */

static bool
decode_change(struct t4_slice position, struct byte_reader *in,
              struct revisions_record *r)
{
    struct byte_reader key = reader_of(position);
    uint64_t key_bytes;

    r->kv.mod_revision = read_revision(&key);
    r->sub = position.len > 8 ? (uint32_t)reader_big_endian(&key, 2) : 0;
    r->tombstone = (reader_u8(in) & FLAG_DELETED) != 0;
    r->kv.create_revision = read_revision(in);
    read_revision(in);
    r->kv.lease = (int64_t)reader_big_endian(in, 8);
    /* Keys are never empty, so a zero here is the upper half of a version. */
    key_bytes = reader_big_endian(in, 4);
    if (key_bytes == 0) {
        r->kv.version = (int64_t)reader_big_endian(in, 4);
        key_bytes = reader_big_endian(in, 4);
    }
    r->kv.key = reader_bytes(in, key_bytes);
    r->kv.value = reader_bytes(in, reader_left(in));
    in->bad |= key.bad || reader_left(&key) > 0;
    return !in->bad;
}

static t4_status
read_record(struct go_state *s, struct t4_slice key, struct t4_slice value,
            int64_t *compacted, struct error *error)
{
    struct t4_slice rest = slice_of(key.data + 1, key.len - 1);
    struct byte_reader in = reader_of(value);
    struct revisions_record r = {0};

    if (key.data[0] == 'l' && decode_change(rest, &in, &r))
        return add_change(s, &r, error);
    if (key.data[0] == 'i' && !go_is_internal(rest))
        draft_expect(s->draft, rest, read_revision(&in));
    else if (slice_equal(key, slice_str("mrev")))
        s->draft->revision = read_revision(&in);
    else if (slice_equal(key, slice_str("mseq")))
        s->sequence = reader_big_endian(&in, 8);
    else if (slice_equal(key, slice_str("mcompact")))
        *compacted = read_revision(&in);
    else if (memchr("elim", key.data[0], 4) == NULL) /* 'e' indexes keys by lease */
        s->draft->transfer->omitted[OMIT_INTERNAL]++;
    return in.bad ? error_set(error, T4_E_CORRUPT, "the checkpoint has a damaged record")
                  : T4_OK;
}

t4_status
go_read_checkpoint(struct go_state *s, struct sort *records, struct error *error)
{
    struct t4_slice encoded, value;
    struct buffer key = {0};
    uint64_t stamp, done = 0;
    int64_t compacted = 0;
    t4_status status = T4_OK;

    while (status == T4_OK &&
           (status = sort_next(records, &encoded, &value, error)) == T4_OK) {
        show_progress(s->draft->transfer, "merging records", ++done, 0);
        if (newest_first_next(encoded, &key, &stamp) && !go_stamp_is_deletion(stamp))
            status = read_record(s, buffer_slice(&key), value, &compacted, error);
    }
    buffer_free(&key);
    compact(s->draft, compacted);
    s->draft->indexed_revision = s->draft->revision;
    if (s->sequence == 0)
        s->sequence = (uint64_t)s->draft->revision - 1;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- the log ------------------------------------------------------------------------ */

static bool
decode_entry(struct byte_reader *in, bool is_old, bool in_txn, struct go_entry *e)
{
    struct key_value *kv = &e->change.kv;
    uint64_t key_bytes, value_bytes;

    e->op = reader_u8(in);
    e->change.tombstone = e->op == OP_DELETE;
    if (!in_txn) {
        kv->mod_revision = read_revision(in);
        reader_bytes(in, 8);
    }
    kv->lease = (int64_t)reader_big_endian(in, 8);
    kv->create_revision = read_revision(in);
    e->previous = read_revision(in);
    if (!in_txn)
        e->sequence = is_old ? (uint64_t)kv->mod_revision - 1 : reader_big_endian(in, 8);
    kv->version = is_old ? 1 : (int64_t)reader_big_endian(in, 8);
    key_bytes = reader_big_endian(in, 4);
    value_bytes = reader_big_endian(in, 4);
    kv->key = reader_bytes(in, key_bytes);
    kv->value = reader_bytes(in, value_bytes);
    return !in->bad && e->op >= OP_CREATE && e->op <= (in_txn ? OP_DELETE : OP_TXN);
}

static t4_status
damaged_entry(const struct go_state *s, struct error *error)
{
    return error_set(error, T4_E_CORRUPT, "the log is damaged after entry %" PRIu64,
                     s->sequence);
}

static t4_status
apply_txn(struct go_state *s, struct go_entry *e, struct error *error)
{
    struct byte_reader in = reader_of(e->change.kv.value);
    uint64_t count = reader_big_endian(&in, 4);
    t4_status status = T4_OK;

    for (; status == T4_OK && e->change.sub < (count & ~COUNT_HAS_VERSIONS);
         e->change.sub++)
        status = decode_entry(&in, !(count & COUNT_HAS_VERSIONS), true, e)
                     ? add_change(s, &e->change, error)
                     : damaged_entry(s, error);
    return status == T4_OK && (in.bad || reader_left(&in) > 0) ? damaged_entry(s, error)
                                                               : status;
}

static t4_status
check_gap(const struct go_state *s, uint64_t next, struct error *error)
{
    if (next <= s->sequence + 1)
        return T4_OK;
    return error_set(error, T4_E_CORRUPT,
                     "log entries %" PRIu64 " to %" PRIu64 " are missing",
                     s->sequence + 1, next - 1);
}

static t4_status
apply_entry(struct go_state *s, struct go_entry *e, struct error *error)
{
    t4_status status = check_gap(s, e->sequence, error);

    if (status != T4_OK)
        return status;
    if (e->op == OP_COMPACT) {
        compact(s->draft, e->previous);
    } else if (e->change.kv.mod_revision <= s->draft->revision) {
        status = damaged_entry(s, error);
    } else {
        s->draft->revision = e->change.kv.mod_revision;
        status =
            e->op == OP_TXN ? apply_txn(s, e, error) : add_change(s, &e->change, error);
    }
    s->sequence++;
    return status;
}

t4_status
go_read_segment(struct go_state *s, struct t4_slice segment, uint64_t overruled,
                struct error *error)
{
    uint64_t *omitted = s->draft->transfer->omitted;
    bool is_old = slice_has_prefix(segment, slice_str("T4\1\n"));
    struct byte_reader in = reader_of(segment);
    uint64_t first;
    t4_status status;

    reader_bytes(&in, 4 + 8);
    first = reader_big_endian(&in, 8);
    if (!in.bad && slice_has_prefix(segment, slice_str("T4")) && segment.data[2] > 2 &&
        segment.data[3] == '\n')
        return go_refuse_release(error);
    if (in.bad || !(is_old || slice_has_prefix(segment, slice_str("T4\2\n"))))
        return error_set(error, T4_E_CORRUPT, "the segment is damaged");
    status = first < overruled ? check_gap(s, first, error) : T4_OK;
    while (status == T4_OK && reader_left(&in) > 0) {
        uint64_t length = reader_big_endian(&in, 4);
        uint64_t checksum = reader_big_endian(&in, 4);
        struct t4_slice frame = reader_bytes(&in, length);
        struct byte_reader payload;
        struct go_entry e = {0};

        if (in.bad) {
            omitted[OMIT_TORN]++;
            break;
        }
        payload = reader_of(frame);
        if (crc32c(0, frame.data, frame.len) != checksum ||
            !decode_entry(&payload, is_old, false, &e))
            status = damaged_entry(s, error);
        else if (e.sequence >= overruled)
            omitted[OMIT_OVERRULED]++;
        else if (e.sequence > s->sequence)
            status = apply_entry(s, &e, error);
    }
    return status;
}
