/*
 * receipt.c - finds, stores and expires the results of idempotent calls.  See receipt.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/receipt.h"

#include "base/units.h"
#include "data/script/script_int.h"

/* Internal keys, which start with the space. */
#define ID_PREFIX "s" RECEIPT_PREFIX "id/"
#define ID_END "s" RECEIPT_PREFIX "id0"
#define TIME_PREFIX "s" RECEIPT_PREFIX "time/"
#define TIME_END "s" RECEIPT_PREFIX "time0"
#define TOTAL_KEY "s" RECEIPT_PREFIX "total"
#define OWNER_PREFIX "s" RECEIPT_PREFIX "owner/"
#define OWNER_BYTES 16u
#define ID_KEY_BYTES (sizeof ID_PREFIX - 1 + SHA256_BYTES)
#define TIME_KEY_BYTES (sizeof TIME_PREFIX - 1 + 8 + SHA256_BYTES)

#define RECORD_FORMAT 1
#define SWEEP_AT_ONCE 4u     /* more than one, so that a backlog shrinks */
#define EXPIRE_AT_ONCE 1024u /* without a new receipt */
#define LEAP_LEAST_MS 1000u  /* less is the jitter between two clocks */

static const uint8_t no_request[SHA256_BYTES]; /* marks a blank */

/* An owner's record, as it will be. */
struct share {
    uint8_t key[sizeof OWNER_PREFIX - 1 + OWNER_BYTES];
    uint64_t bytes;
};

struct ledger {
    struct buffer shares; /* of struct share: those that change */
    struct txn *txn;
    struct buffer *mutations;
    struct receipt_total total;
    uint32_t n_swept;
};

void
receipt_encode(struct buffer *out, const struct receipt *r)
{
    buffer_append_u8(out, RECORD_FORMAT);
    buffer_append(out, r->request, SHA256_BYTES);
    buffer_append_varint(out, (uint64_t)r->revision);
    buffer_append_varint(out, r->version);
    buffer_append_counted(out, r->result);
}

bool
receipt_decode(struct t4_slice value, struct receipt *out)
{
    struct byte_reader in = reader_of(value);
    bool is_known = reader_u8(&in) == RECORD_FORMAT;
    struct t4_slice request = reader_bytes(&in, SHA256_BYTES);

    out->revision = (int64_t)reader_varint(&in);
    out->version = reader_varint(&in);
    out->result = reader_counted(&in);
    if (!in.bad)
        memcpy(out->request, request.data, SHA256_BYTES);
    return is_known && !in.bad;
}

#define TOTAL_MEMBERS(t)                                                                 \
    {                                                                                    \
        &(t)->bytes, &(t)->swept_ms, &(t)->ages.time_ms, &(t)->ages.boot_id,             \
            &(t)->ages.boot_ms, &(t)->ages.leap_ms, &(t)->ages.calm_ms                   \
    }

void
receipt_total_encode(struct buffer *out, const struct receipt_total *t)
{
    const uint64_t *member[] = TOTAL_MEMBERS(t);

    for (size_t i = 0; i < sizeof member / sizeof *member; i++)
        buffer_append_varint(out, *member[i]);
}

void
receipt_total_decode(struct byte_reader *in, struct receipt_total *out)
{
    uint64_t *member[] = TOTAL_MEMBERS(out);

    for (size_t i = 0; i < sizeof member / sizeof *member; i++)
        *member[i] = reader_left(in) > 0 ? reader_varint(in) : 0;
}

static bool
is_blank(const struct receipt *r)
{
    return memcmp(r->request, no_request, SHA256_BYTES) == 0;
}

static struct t4_slice
id_key(uint8_t key[ID_KEY_BYTES], const uint8_t id[SHA256_BYTES])
{
    memcpy(key, ID_PREFIX, sizeof ID_PREFIX - 1);
    memcpy(key + sizeof ID_PREFIX - 1, id, SHA256_BYTES);
    return slice_of(key, ID_KEY_BYTES);
}

static struct t4_slice
time_key(uint8_t key[TIME_KEY_BYTES], uint64_t time_ms, const uint8_t id[SHA256_BYTES])
{
    memcpy(key, TIME_PREFIX, sizeof TIME_PREFIX - 1);
    put_u64be(key + sizeof TIME_PREFIX - 1, time_ms);
    memcpy(key + TIME_KEY_BYTES - SHA256_BYTES, id, SHA256_BYTES);
    return slice_of(key, TIME_KEY_BYTES);
}

/* A missing record reads as empty. */
static enum etcd_error
read_record(struct mvcc_reader *reader, struct t4_slice ikey, struct byte_reader *out)
{
    struct version v;
    t4_status status = mvcc_get(reader, ikey, STAMP_NEWEST, &v);

    *out = reader_of(status == T4_OK && v.value.len > 0 ? v.value : slice_str(""));
    return etcd_read_error(status);
}

static void
identify(struct t4_slice user, const struct script_request *r, struct receipt *out)
{
    struct buffer text = {0};

    buffer_append_counted(&text, user);
    buffer_append_counted(&text, r->idempotency_key);
    sha256(buffer_slice(&text), out->id);
    buffer_clear(&text);
    buffer_append_counted(&text, r->name);
    buffer_append_counted(&text, r->json);
    for (size_t i = 0; i < r->n_strings; i++)
        buffer_append_counted(&text, r->strings[i]);
    sha256(buffer_slice(&text), out->request);
    buffer_free(&text);
}

enum etcd_error
receipt_find(struct script_work *w, struct mvcc_reader *reader,
             const struct script_request *r, struct receipt *out)
{
    uint8_t key[ID_KEY_BYTES];
    struct byte_reader stored;
    struct receipt found;
    enum etcd_error error;

    *out = (struct receipt){0};
    identify(w->user, r, out);
    error = read_record(reader, id_key(key, out->id), &stored);
    if (error != ETCD_OK || reader_left(&stored) == 0)
        return error;
    if (!receipt_decode(reader_bytes(&stored, reader_left(&stored)), &found))
        return ETCD_READ_FAILED;
    if (is_blank(&found)) {
        buffer_clear(&w->details);
        WORK_FAIL(
            w, CODE_INVALID_ARGUMENT,
            "a request with this idempotency key was carried out, but t4 forget has "
            "removed its result");
        w->failure->cause = CAUSE_KEY_REUSED;
        return ETCD_FAILURE;
    }
    if (memcmp(found.request, out->request, SHA256_BYTES) != 0) {
        buffer_clear(&w->details);
        WORK_FAIL(w, CODE_INVALID_ARGUMENT,
                  "this idempotency key was used for a different %s; use a new key",
                  r->name.len > 0 ? "function or different arguments" : "request");
        w->failure->cause = CAUSE_KEY_REUSED;
        return ETCD_FAILURE;
    }
    out->revision = found.revision;
    out->version = found.version;
    out->result = found.result;
    return ETCD_OK;
}

/* Adds a record and empties `value`.  NULL deletes the record. */
static void
add(struct ledger *l, struct t4_slice ikey, struct buffer *value)
{
    struct mutation m = {SPACE_SYSTEM, value == NULL ? MUTATION_TOMBSTONE : 0,
                         .key = txn_keep(l->txn, slice_of(ikey.data + 1, ikey.len - 1))};

    if (value != NULL) {
        m.value = txn_keep(l->txn, buffer_slice(value));
        buffer_clear(value);
    }
    buffer_append(l->mutations, &m, sizeof m);
}

/* *out is valid until the next call. */
static enum etcd_error
find_share(struct ledger *l, struct mvcc_reader *reader, const uint8_t owner[OWNER_BYTES],
           struct share **out)
{
    struct share s = {.key = OWNER_PREFIX}, *all = (void *)l->shares.data;
    size_t n = l->shares.len / sizeof s, i = 0;
    enum etcd_error error = ETCD_OK;
    struct byte_reader stored;

    memcpy(s.key + sizeof s.key - OWNER_BYTES, owner, OWNER_BYTES);
    while (i < n && memcmp(all[i].key, s.key, sizeof s.key) != 0)
        i++;
    if (i == n) {
        error = read_record(reader, slice_of(s.key, sizeof s.key), &stored);
        s.bytes = reader_varint(&stored);
        buffer_append(&l->shares, &s, sizeof s);
    }
    *out = (struct share *)(void *)l->shares.data + i;
    return error;
}

static void
add_shares(struct ledger *l, struct buffer *value)
{
    const struct share *all = (void *)l->shares.data;

    for (size_t i = 0; i < l->shares.len / sizeof *all; i++) {
        if (all[i].bytes > 0)
            buffer_append_varint(value, all[i].bytes);
        add(l, slice_of(all[i].key, sizeof all[i].key), all[i].bytes > 0 ? value : NULL);
    }
}

/* Takes an expired pair off the totals.  `value` is that of its time record. */
static enum etcd_error
subtract(struct ledger *l, struct mvcc_reader *reader, struct t4_slice value)
{
    struct byte_reader in = reader_of(value);
    uint64_t size = reader_varint(&in);
    enum etcd_error error;
    struct share *share;

    l->total.bytes -= size;
    if (reader_left(&in) != OWNER_BYTES)
        return ETCD_OK;
    error = find_share(l, reader, in.next, &share);
    share->bytes -= size < share->bytes ? size : share->bytes;
    return error;
}

/* Continues the stored ages.  Without them, all of the entries' time counts as a leap. */
static struct receipt_ages
measure(struct receipt_ages a, const struct receipt_clock *now, uint64_t retention_ms)
{
    uint64_t measured = a.boot_id == now->boot_id && a.boot_ms <= now->boot_ms
                            ? now->boot_ms - a.boot_ms
                            : now->led_ms;

    a.calm_ms += measured;
    if (a.calm_ms >
        retention_ms) /* all receipts from before the last leap are old enough */
        a.leap_ms = a.calm_ms = 0;
    if (measured <= retention_ms && now->time_ms > a.time_ms + measured + LEAP_LEAST_MS) {
        a.leap_ms += now->time_ms - a.time_ms - measured;
        a.calm_ms = 0;
    }
    return (struct receipt_ages){now->time_ms, now->boot_id, now->boot_ms, a.leap_ms,
                                 a.calm_ms};
}

/* Deletes expired receipts: `n` of them, or as many as it takes to get below the limit. */
static enum etcd_error
sweep(struct ledger *l, struct mvcc_reader *reader, const struct script_settings *set,
      uint32_t n)
{
    const struct receipt_ages *ages = &l->total.ages;
    static const uint8_t lowest[SHA256_BYTES];
    uint8_t from[TIME_KEY_BYTES], key[ID_KEY_BYTES];
    enum etcd_error error = ETCD_OK;
    t4_status status = T4_OK;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;

    /* Start behind the tombstones of earlier sweeps. */
    mvcc_walk_begin(&walk, reader, time_key(from, l->total.swept_ms, lowest),
                    slice_str(TIME_END), STAMP_NEWEST);
    for (; l->n_swept < n || l->total.bytes > set->receipt_bytes; l->n_swept++) {
        uint64_t time_ms;

        status = mvcc_walk_next(&walk, &ikey, &v);
        if (status != T4_OK || ikey.len != TIME_KEY_BYTES)
            break;
        time_ms = get_u64be(ikey.data + sizeof TIME_PREFIX - 1);
        if (time_ms + set->receipt_ns / MILLISECOND + ages->leap_ms >= ages->time_ms)
            break;
        l->total.swept_ms = time_ms;
        add(l, ikey, NULL);
        add(l, id_key(key, ikey.data + ikey.len - SHA256_BYTES), NULL);
        error = subtract(l, reader, v.value);
        if (error != ETCD_OK)
            break;
    }
    mvcc_walk_end(&walk);
    return error != ETCD_OK ? error : etcd_read_error(status);
}

static void
name_owner(const struct usage_account *a, uint8_t out[SHA256_BYTES])
{
    struct buffer text = {0};

    buffer_append_counted(&text, slice_str(usage_kind_name(usage_account_kind(a))));
    buffer_append_counted(&text, usage_account_name(a));
    sha256(buffer_slice(&text), out);
    buffer_free(&text);
}

/* `owner` NULL: shares are unknown, so everything counts as the caller's. */
static enum etcd_error
make_room(struct script_work *w, struct ledger *l, struct mvcc_reader *reader,
          struct receipt *r, const uint8_t *owner, uint64_t size)
{
    struct share *share;
    enum etcd_error error = find_share(l, reader, owner, &share);

    if (error != ETCD_OK)
        return error;
    share->bytes += size;
    if (usage_is_within_share(w->runtime->options.set.receipt_bytes, l->total.bytes,
                              share->bytes, usage_is_root(r->account)))
        return ETCD_OK;
    r->refusal = usage_refuse(r->account, USAGE_RECEIPTS, false);
    return WORK_FAIL(w, CODE_RESOURCE_EXHAUSTED,
                     "the stored results of calls have reached --idempotency-max-bytes; "
                     "try again later, or raise it");
}

enum etcd_error
receipt_store(struct script_work *w, struct mvcc_reader *reader, struct receipt *r,
              const struct receipt_clock *now, struct buffer *mutations)
{
    const struct script_settings *set = &w->runtime->options.set;
    uint64_t size = ID_KEY_BYTES + TIME_KEY_BYTES + SHA256_BYTES + r->result.len;
    struct ledger l = {.txn = w->txn, .mutations = mutations};
    uint8_t key[TIME_KEY_BYTES], owner[SHA256_BYTES];
    struct buffer value = {0};
    struct byte_reader total;
    enum etcd_error error = read_record(reader, slice_str(TOTAL_KEY), &total);

    name_owner(r->account, owner);
    receipt_total_decode(&total, &l.total);
    l.total.ages =
        l.total.bytes > 0
            ? measure(l.total.ages, now, set->receipt_ns / MILLISECOND)
            : (struct receipt_ages){now->time_ms, now->boot_id, now->boot_ms, 0, 0};
    l.total.bytes += size;
    if (error == ETCD_OK)
        error = sweep(&l, reader, set, SWEEP_AT_ONCE);
    if (error == ETCD_OK)
        error = make_room(w, &l, reader, r, owner, size);
    if (error != ETCD_OK) {
        buffer_free(&l.shares);
        return error;
    }
    usage_spend(r->account, USAGE_RECEIPTS, size);
    receipt_encode(&value, r);
    add(&l, id_key(key, r->id), &value);
    buffer_append_varint(&value, size);
    buffer_append(&value, owner, OWNER_BYTES);
    add(&l, time_key(key, now->time_ms, r->id), &value);
    receipt_total_encode(&value, &l.total);
    add(&l, slice_str(TOTAL_KEY), &value);
    add_shares(&l, &value);
    buffer_free(&value);
    buffer_free(&l.shares);
    return ETCD_OK;
}

enum etcd_error
receipt_expire(struct txn *txn, struct mvcc_reader *reader,
               const struct script_settings *set, const struct receipt_clock *now,
               struct buffer *mutations, enum receipts_left *left)
{
    struct ledger l = {.txn = txn, .mutations = mutations};
    struct buffer value = {0};
    struct byte_reader total;
    enum etcd_error error = read_record(reader, slice_str(TOTAL_KEY), &total);

    receipt_total_decode(&total, &l.total);
    l.total.ages = measure(l.total.ages, now, set->receipt_ns / MILLISECOND);
    if (error == ETCD_OK && l.total.bytes > 0)
        error = sweep(&l, reader, set, EXPIRE_AT_ONCE);
    if (error == ETCD_OK && l.n_swept > 0) {
        receipt_total_encode(&value, &l.total);
        add(&l, slice_str(TOTAL_KEY), &value);
        add_shares(&l, &value);
    }
    *left = l.total.bytes == 0           ? RECEIPTS_NONE
            : l.n_swept < EXPIRE_AT_ONCE ? RECEIPTS_YOUNG
                                         : RECEIPTS_DUE;
    buffer_free(&value);
    buffer_free(&l.shares);
    return error;
}

static void
add_blank(struct receipt_blanks *b, struct t4_slice ikey, int64_t revision)
{
    uint8_t *bytes = b->bytes[b->n];
    struct buffer record = {0};
    size_t key_bytes = ikey.len - 1;

    buffer_append(&record, ikey.data + 1, key_bytes);
    receipt_encode(&record, &(struct receipt){.revision = revision});
    CHECK(b->n < RECEIPT_BLANKS_MAX && record.len <= sizeof b->bytes[0]);
    memcpy(bytes, record.data, record.len);
    b->record[b->n++] =
        (struct mutation){.space = SPACE_SYSTEM,
                          .key = {bytes, key_bytes},
                          .value = {bytes + key_bytes, record.len - key_bytes}};
    buffer_free(&record);
}

enum etcd_error
receipt_blank(struct mvcc_reader *reader, int64_t revision, struct buffer *after,
              struct receipt_blanks *out)
{
    struct buffer from = {0};
    t4_status status = T4_OK;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;

    buffer_append_slice(&from,
                        after->len > 0 ? buffer_slice(after) : slice_str(ID_PREFIX));
    buffer_append_u8(&from, 0);
    mvcc_walk_begin(&walk, reader, buffer_slice(&from), slice_str(ID_END), STAMP_NEWEST);
    for (uint32_t seen = 0; seen < RECEIPT_BLANKS_MAX &&
                            (status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK;
         seen++) {
        struct receipt r;
        bool is_known = receipt_decode(v.value, &r) && ikey.len == ID_KEY_BYTES;

        buffer_clear(after);
        buffer_append_slice(after, ikey);
        if (is_known && is_blank(&r) && v.stamp > out->newest_blank)
            out->newest_blank = v.stamp;
        if (is_known && !is_blank(&r) && r.revision <= revision)
            add_blank(out, ikey, r.revision);
    }
    out->has_more = status == T4_OK;
    mvcc_walk_end(&walk);
    buffer_free(&from);
    return etcd_read_error(status);
}
