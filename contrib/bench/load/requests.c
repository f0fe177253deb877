/*
 * requests.c - see requests.h.
 *
 * We encode requests by hand, and decode only the fields that we check, because the
 * client shares the machine with the server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "requests.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/memory.h"
#include "message.h"

#define VALUE_POOL (16u << 20) /* bytes that random values are cut from */
#define LEASE_SECONDS 3600u    /* no lease expires during a run */

struct requests {
    const struct settings *settings;
    uint64_t random;     /* state of the generator */
    struct buffer pool;  /* random bytes */
    struct buffer value; /* letters, after the random part of the last value */
    struct buffer key, inner, inner2, inner3;
    uint64_t *revision; /* each key's last seen revision, for txn-cas; or NULL */
    uint64_t counted;
    uint64_t first_lease;
};

static const char *const method[REQUESTS] = {
    [REQUEST_PUT] = "/etcdserverpb.KV/Put",
    [REQUEST_BATCH] = "/etcdserverpb.KV/Txn",
    [REQUEST_GET] = "/etcdserverpb.KV/Range",
    [REQUEST_RANGE] = "/etcdserverpb.KV/Range",
    [REQUEST_COUNT] = "/etcdserverpb.KV/Range",
    [REQUEST_CAS] = "/etcdserverpb.KV/Txn",
    [REQUEST_CALL] = "/t4.v1.Script/Call",
    [REQUEST_GRANT] = "/etcdserverpb.Lease/LeaseGrant",
    [REQUEST_REVOKE] = "/etcdserverpb.Lease/LeaseRevoke",
};

struct requests *
requests_new(const struct settings *s)
{
    struct requests *q = mem_zalloc(sizeof *q);
    size_t n = s->values == VALUES_SAME ? 0 : s->value_size + VALUE_POOL;
    struct timespec now;

    q->settings = s;
    q->random = 1;
    memset(buffer_reserve(&q->value, s->value_size), 'v', s->value_size);
    while (q->pool.len < n)
        buffer_append_u8(&q->pool, (uint8_t)requests_draw(q, 256));
    if (s->mode == MODE_TXN_CAS)
        q->revision = mem_zalloc(s->keys * sizeof *q->revision);
    /* Avoid the lease ids of an earlier run that was killed. */
    clock_gettime(CLOCK_REALTIME, &now);
    q->first_lease = (uint64_t)now.tv_sec << 28 | ((uint64_t)now.tv_nsec >> 2);
    return q;
}

void
requests_free(struct requests *q)
{
    buffer_free(&q->pool);
    buffer_free(&q->value);
    buffer_free(&q->key);
    buffer_free(&q->inner);
    buffer_free(&q->inner2);
    buffer_free(&q->inner3);
    mem_free(q->revision);
    mem_free(q);
}

/* The output function of splitmix64. No two numbers give the same result. */
static uint64_t
scramble(uint64_t z)
{
    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9u;
    z = (z ^ z >> 27) * 0x94d049bb133111ebu;
    return z ^ z >> 31;
}

uint64_t
requests_draw(struct requests *q, uint64_t n)
{
    q->random += 0x9e3779b97f4a7c15u;
    return scramble(q->random) % n;
}

const char *
request_method(enum request kind)
{
    return method[kind];
}

uint64_t
requests_counted(const struct requests *q)
{
    return q->counted;
}

uint64_t
lease_id(const struct requests *q, uint64_t number)
{
    return q->first_lease + number;
}

uint64_t
lease_number(const struct requests *q, uint64_t id)
{
    return id >= q->first_lease && id - q->first_lease < q->settings->leases
               ? id - q->first_lease
               : UINT64_MAX;
}

/* --- requests ------------------------------------------------------------------------------ */

/* Must match key() in goload/requests.go. */
static struct t4_slice
pod_key(struct requests *q, uint64_t number)
{
    uint64_t hash = scramble(number);

    buffer_clear(&q->key);
    buffer_printf(&q->key, "%sns-%04" PRIu64 "/pod-%016" PRIx64, q->settings->prefix,
                  hash % q->settings->namespaces, hash);
    return buffer_slice(&q->key);
}

/* The prefix, then the number in decimal with leading zeros up to the key's size. */
static struct t4_slice
key(struct requests *q, uint64_t number)
{
    const struct settings *s = q->settings;
    size_t prefix = strlen(s->prefix), digits = s->key_size - prefix;
    uint8_t *p;

    if (s->namespaces > 0)
        return pod_key(q, number);
    buffer_clear(&q->key);
    p = buffer_reserve(&q->key, s->key_size);
    memcpy(p, s->prefix, prefix);
    for (size_t i = digits; i > 0; i--, number /= 10)
        p[prefix + i - 1] = (uint8_t)('0' + number % 10);
    q->key.len = s->key_size;
    return buffer_slice(&q->key);
}

void
key_space(const struct settings *s, struct buffer *first, struct buffer *end)
{
    buffer_clear(first);
    buffer_append(first, s->prefix, strlen(s->prefix));
    buffer_append_u8(first, '0');
    buffer_clear(end);
    buffer_append(end, s->prefix, strlen(s->prefix));
    buffer_append_u8(end, '9' + 1);
}

static struct t4_slice
value(struct requests *q)
{
    const struct settings *s = q->settings;

    if (s->values == VALUES_RANDOM)
        return slice_of(q->pool.data + requests_draw(q, VALUE_POOL), s->value_size);
    if (s->values == VALUES_QUARTER && s->value_size >= 4)
        memcpy(q->value.data, q->pool.data + requests_draw(q, VALUE_POOL),
               s->value_size / 4);
    return slice_of(q->value.data, s->value_size);
}

static void
encode_put(struct requests *q, uint64_t number, struct buffer *out)
{
    append_bytes_field(out, 1, key(q, number));
    append_bytes_field(out, 2, value(q));
}

static void
encode_batch(struct requests *q, uint64_t number, struct buffer *out)
{
    const struct settings *s = q->settings;
    struct buffer *operation = &q->inner, *put = &q->inner2;

    for (uint64_t i = number * s->batch; i < (number + 1) * s->batch && i < s->keys;
         i++) {
        buffer_clear(put);
        encode_put(q, i, put);
        buffer_clear(operation);
        append_bytes_field(operation, 2, buffer_slice(put));
        append_bytes_field(out, 2, buffer_slice(operation));
    }
}

/* Puts the key if its mod_revision is the one last seen, and otherwise reads it. */
static void
encode_cas(struct requests *q, uint64_t number, struct buffer *out)
{
    enum { MOD = 2 }; /* CompareTarget; the result asked for, EQUAL, is 0 */
    struct buffer *compare = &q->inner, *operation = &q->inner2, *inner = &q->inner3;

    buffer_clear(compare);
    append_varint_field(compare, 2, MOD);
    append_bytes_field(compare, 3, key(q, number));
    append_varint_field(compare, 6, q->revision[number]);
    append_bytes_field(out, 1, buffer_slice(compare));

    buffer_clear(inner);
    encode_put(q, number, inner);
    buffer_clear(operation);
    append_bytes_field(operation, 2, buffer_slice(inner));
    append_bytes_field(out, 2, buffer_slice(operation));

    buffer_clear(inner);
    append_bytes_field(inner, 1, key(q, number));
    buffer_clear(operation);
    append_bytes_field(operation, 1, buffer_slice(inner));
    append_bytes_field(out, 3, buffer_slice(operation));
}

void
request_encode(struct requests *q, enum request kind, uint64_t number, struct buffer *out)
{
    buffer_clear(out);
    switch (kind) {
    case REQUEST_PUT: encode_put(q, number, out); break;
    case REQUEST_BATCH: encode_batch(q, number, out); break;
    case REQUEST_CAS: encode_cas(q, number, out); break;
    case REQUEST_CALL:
        append_bytes_field(out, 1, slice_str("bench.run"));
        append_bytes_field(out, 3, key(q, number));
        append_bytes_field(out, 3, value(q));
        break;
    case REQUEST_GET:
        key(q, number);
        if (q->settings->misses)
            buffer_append_u8(&q->key, '-');
        append_bytes_field(out, 1, buffer_slice(&q->key));
        break;
    case REQUEST_RANGE:
        append_bytes_field(out, 1, key(q, number));
        append_bytes_field(out, 2, key(q, number + q->settings->range_keys));
        break;
    case REQUEST_COUNT:
        append_bytes_field(out, 1, key(q, 0));
        append_bytes_field(out, 2, key(q, q->settings->keys));
        append_varint_field(out, 9, 1); /* count_only */
        break;
    case REQUEST_GRANT:
        append_varint_field(out, 1, LEASE_SECONDS);
        append_varint_field(out, 2, lease_id(q, number));
        break;
    case REQUEST_REVOKE: append_varint_field(out, 1, lease_id(q, number)); break;
    case REQUESTS: break;
    }
}

/* --- answers --------------------------------------------------------------------------------- */

struct found {
    uint64_t kvs, count, mod_revision; /* mod_revision: of the last key */
    bool more, bad;
};

static struct found
read_range(struct t4_slice answer, bool inside)
{
    struct byte_reader r = reader_of(answer);
    struct found found = {0};
    struct field f;

    while (next_field(&r, &f)) {
        if (f.number == 2) {
            found.kvs++;
            if (inside)
                found.mod_revision = varint_of(f.bytes, 3);
        } else if (f.number == 3) {
            found.more = f.varint != 0;
        } else if (f.number == 4) {
            found.count = f.varint;
        }
    }
    found.bad = r.bad;
    return found;
}

static enum outcome
check_range(struct requests *q, enum request kind, uint64_t number,
            struct t4_slice answer, struct error *error)
{
    uint64_t wanted =
        kind == REQUEST_GET ? !q->settings->misses : q->settings->range_keys;
    struct found found = read_range(answer, q->revision != NULL);

    if (!found.bad && !found.more && found.kvs == wanted && found.count == wanted) {
        if (q->revision != NULL)
            q->revision[number] = found.mod_revision;
        return OUTCOME_DONE;
    }
    error_set(error, T4_E_CORRUPT,
              "a read of %" PRIu64 " keys from key %" PRIu64 " on has %" PRIu64
              ", and counts %" PRIu64,
              wanted, number, found.kvs, found.count);
    return OUTCOME_WRONG;
}

/* The response gives the put's revision or, after a lost race, the key's revision. */
static enum outcome
check_cas(struct requests *q, uint64_t number, struct t4_slice answer,
          struct error *error)
{
    struct byte_reader r = reader_of(answer);
    uint64_t revision = 0, operations = 0;
    bool succeeded = false;
    struct field f;

    while (next_field(&r, &f)) {
        if (f.number == 1)
            revision = varint_of(f.bytes, 3);
        else if (f.number == 2)
            succeeded = f.varint != 0;
        else if (f.number == 3 && ++operations == 1 && !succeeded) {
            struct byte_reader inner = reader_of(f.bytes);
            struct found found = {0};

            if (next_field(&inner, &f) && f.number == 1)
                found = read_range(f.bytes, true);
            revision = found.kvs == 1 ? found.mod_revision : 0;
        }
    }
    if (r.bad || operations != 1 || revision == 0) {
        error_set(error, T4_E_CORRUPT,
                  "a transaction on key %" PRIu64 " neither puts it nor reads it",
                  number);
        return OUTCOME_WRONG;
    }
    if (revision > q->revision[number]) /* responses may arrive out of order */
        q->revision[number] = revision;
    return succeeded ? OUTCOME_DONE : OUTCOME_LOST;
}

enum outcome
request_check(struct requests *q, enum request kind, uint64_t number,
              struct t4_slice answer, struct error *error)
{
    switch (kind) {
    case REQUEST_GET:
    case REQUEST_RANGE: return check_range(q, kind, number, answer, error);
    case REQUEST_COUNT: q->counted = varint_of(answer, 4); return OUTCOME_DONE;
    case REQUEST_CAS: return check_cas(q, number, answer, error);
    case REQUEST_GRANT:
        if (varint_of(answer, 2) == lease_id(q, number))
            return OUTCOME_DONE;
        error_set(error, T4_E_CORRUPT, "a lease was granted with another id");
        return OUTCOME_WRONG;
    default: return OUTCOME_DONE;
    }
}
