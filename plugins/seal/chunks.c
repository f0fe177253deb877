/*
 * chunks.c - encrypts and decrypts the bytes of an object.
 *
 * Every chunk repeats the header, so a ranged read takes one request.  A problem with a
 * key is DENIED, never CORRUPT: the server replaces damaged objects, but waits for access.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <endian.h>
#include <stdio.h>
#include <string.h>

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/sha.h>

#include "seal.h"

struct header {
    char magic[8];
    char key_id[KEY_ID_BYTES];
    uint8_t salt[16];
    uint8_t key_check[8];
    uint64_t length; /* of the plain object; big endian */
    uint8_t checksum[8];
};

#define MAGIC "t4seal1\n"
#define DATA_BYTES ((size_t)16384)
#define TAG_BYTES 16
#define OVERHEAD (sizeof(struct header) + TAG_BYTES)
#define CHUNK_BYTES (DATA_BYTES + OVERHEAD)
#define OFFSET_MAX                                                                       \
    (UINT64_C(1) << 48) /* beyond any object; keeps sums from overflowing */

struct cipher {
    EVP_CIPHER_CTX *context;
    struct header header;
    struct t4_slice name;
};

static uint64_t
least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* An empty object has one chunk. */
static uint64_t
sealed_length(uint64_t plain)
{
    return plain + (plain == 0 ? 1 : (plain - 1) / DATA_BYTES + 1) * OVERHEAD;
}

uint64_t
plain_length(uint64_t sealed)
{
    return sealed - sealed / CHUNK_BYTES * OVERHEAD -
           least(sealed % CHUNK_BYTES, OVERHEAD);
}

t4_status
fill_fixed(void *arg, struct t4_slice part)
{
    struct fixed_sink *sink = arg;

    if (part.len > sink->room)
        return T4_E_CORRUPT;
    if (part.len > 0)
        sink->to = mempcpy(sink->to, part.data, part.len);
    sink->room -= part.len;
    return T4_OK;
}

/* --- the cipher --------------------------------------------------------------------- */

static bool
set_checksum(struct header *h)
{
    uint8_t hash[SHA256_DIGEST_LENGTH];

    if (SHA256((const uint8_t *)h, offsetof(struct header, checksum), hash) == NULL)
        return false;
    memcpy(h->checksum, hash, sizeof h->checksum);
    return true;
}

/* Derives the object's own key from the salt, sets key_check, and wipes *key. */
static bool
cipher_begin(struct cipher *c, struct key *key, bool encrypts)
{
    uint8_t derived[SHA512_DIGEST_LENGTH] = {0};
    bool good;

    c->context = EVP_CIPHER_CTX_new();
    good = c->context != NULL &&
           HMAC(EVP_sha512(), key->secret, SECRET_BYTES, c->header.salt,
                sizeof c->header.salt, derived, NULL) != NULL &&
           EVP_CipherInit_ex(c->context, EVP_aes_256_gcm(), NULL, derived, NULL,
                             encrypts) == 1;
    memcpy(c->header.key_check, derived + SECRET_BYTES, sizeof c->header.key_check);
    explicit_bzero(derived, sizeof derived);
    explicit_bzero(key, sizeof *key);
    return good;
}

/* Transforms n bytes in place.  Their tag follows them. */
static bool
cipher_chunk(struct cipher *c, uint64_t number, uint8_t *data, size_t n)
{
    EVP_CIPHER_CTX *x = c->context;
    bool encrypts = EVP_CIPHER_CTX_is_encrypting(x);
    uint8_t nonce[12] = {0};
    int done;

    number = htobe64(number);
    memcpy(nonce + 4, &number, sizeof number);
    return EVP_CipherInit_ex(x, NULL, NULL, NULL, nonce, -1) == 1 &&
           EVP_CipherUpdate(x, NULL, &done, (uint8_t *)&c->header, sizeof c->header) ==
               1 &&
           EVP_CipherUpdate(x, NULL, &done, c->name.data, (int)c->name.len) == 1 &&
           EVP_CipherUpdate(x, data, &done, data, (int)n) == 1 &&
           (encrypts ||
            EVP_CIPHER_CTX_ctrl(x, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, data + n) == 1) &&
           EVP_CipherFinal_ex(x, data + n, &done) == 1 &&
           (!encrypts ||
            EVP_CIPHER_CTX_ctrl(x, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, data + n) == 1);
}

/* Not NOMEM, because the host would take a put for one with an unknown outcome. */
static t4_status
out_of_memory(struct t4_store *s, struct t4_call *call)
{
    return s->host->fail(call, T4_E_UNAVAILABLE, "out of memory for encryption", NULL,
                         NULL);
}

/* --- writing ------------------------------------------------------------------------ */

static bool
seal_body(struct t4_store *s, struct t4_slice name, struct t4_slice body, uint8_t *out)
{
    struct cipher c = {.header.length = htobe64(body.len), .name = name};
    struct key key;
    bool good;

    keyring_current(s->keyring, &key);
    memcpy(c.header.magic, MAGIC, sizeof c.header.magic);
    memcpy(c.header.key_id, key.id, KEY_ID_BYTES);
    s->host->random(c.header.salt, sizeof c.header.salt);
    good = cipher_begin(&c, &key, true) && set_checksum(&c.header);
    for (size_t at = 0; good && (at == 0 || at < body.len); at += DATA_BYTES) {
        size_t n = least(DATA_BYTES, body.len - at);

        out = mempcpy(out, &c.header, sizeof c.header);
        if (n > 0)
            memcpy(out, body.data + at, n);
        good = cipher_chunk(&c, at / DATA_BYTES, out, n);
        out += n + TAG_BYTES;
    }
    EVP_CIPHER_CTX_free(c.context);
    return good;
}

t4_status
chunks_put(struct t4_store *s, struct t4_call *call, const struct name *name,
           const struct t4_put *put, struct t4_object_info *info)
{
    size_t length = sealed_length(put->body.len);
    uint8_t *body = s->host->alloc(s->host, length);
    struct t4_put sealed = {
        sizeof sealed, put->condition, name->stored, {body, length}, put->if_match};
    t4_status status;

    if (body == NULL)
        return out_of_memory(s, call);
    status = seal_body(s, name->plain, put->body, body)
                 ? s->inner_ops->put(s->inner, call, &sealed, info)
                 : out_of_memory(s, call);
    s->host->free(s->host, body);
    info->length = put->body.len;
    return status;
}

/* --- reading ------------------------------------------------------------------------ */

struct reader {
    struct t4_store *store;
    struct t4_call *call;
    struct cipher cipher;
    uint64_t begin, end; /* the plain bytes that the caller wants */
    t4_sink_fn *sink;
    void *arg;
    uint64_t number; /* of the chunk */
    size_t used;
    uint8_t chunk[CHUNK_BYTES];

    /* Reported after the inner call, which may describe a failed sink in its own words. */
    t4_status status;
    const char *hint;
    char message[300];
};

static t4_status
refuse(struct reader *r, t4_status status, const char *message, const char *hint)
{
    snprintf(r->message, sizeof r->message, "%s", message);
    r->hint = hint;
    return r->status = status;
}

static t4_status
damaged(struct reader *r)
{
    return refuse(r, T4_E_CORRUPT, "it is damaged: it was changed, truncated or renamed",
                  "keep all data directories, and run t4 recover with the store and each "
                  "directory or server");
}

static t4_status
denied(struct reader *r, const char *id, const char *why)
{
    snprintf(r->message, sizeof r->message, "it needs key \"%s\", %s", id, why);
    r->hint = "put the key that sealed it into the list of keys";
    return r->status = T4_E_DENIED;
}

static t4_status
report(struct reader *r, const struct name *name, t4_status status)
{
    size_t n = strlen(r->message);

    if (r->status == T4_OK)
        return status;
    /* The operator needs this name to find the object in a backup. */
    if (r->status == T4_E_CORRUPT && name->stored.data != name->plain.data)
        snprintf(r->message + n, sizeof r->message - n, "; it is stored as %.*s",
                 (int)name->stored.len, (const char *)name->stored.data);
    return r->store->host->fail(r->call, r->status, r->message, NULL, r->hint);
}

/* The checksum needs no key, so damage to the header never looks like a wrong key. */
static t4_status
read_header(struct reader *r, char id[KEY_ID_BYTES + 1])
{
    struct header *h = &r->cipher.header;

    memcpy(h, r->chunk, sizeof *h);
    if (memcmp(h->magic, MAGIC, sizeof h->magic) != 0)
        return refuse(r, T4_E_CORRUPT, "it is not sealed, or its header is damaged",
                      "to seal a plain store, use t4 store move --to=seal+URL");
    if (!set_checksum(h))
        return out_of_memory(r->store, r->call);
    memcpy(id, h->key_id, KEY_ID_BYTES);
    id[KEY_ID_BYTES] = '\0';
    return memcmp(h, r->chunk, sizeof *h) == 0 && key_id_is_valid(id) ? T4_OK
                                                                      : damaged(r);
}

static t4_status
begin_reading(struct reader *r)
{
    char id[KEY_ID_BYTES + 1];
    t4_status status = read_header(r, id);
    struct key key;

    if (status != T4_OK)
        return status;
    if (!keyring_find(r->store->keyring, id, &key))
        return denied(r, id, "which is missing");
    if (!cipher_begin(&r->cipher, &key, false))
        return out_of_memory(r->store, r->call);
    if (memcmp(&r->cipher.header, r->chunk, sizeof(struct header)) != 0)
        return denied(r, id, "and the secret given for that key is wrong");
    return T4_OK;
}

static t4_status
open_chunk(struct reader *r)
{
    t4_status status = r->cipher.context == NULL ? begin_reading(r) : T4_OK;
    uint8_t *data = r->chunk + sizeof(struct header);
    uint64_t at = r->number * DATA_BYTES, from, to;

    if (status != T4_OK)
        return status;
    if (r->used < OVERHEAD ||
        memcmp(&r->cipher.header, r->chunk, sizeof(struct header)) != 0 ||
        !cipher_chunk(&r->cipher, r->number, data, r->used - OVERHEAD))
        return damaged(r);
    from = r->begin > at ? r->begin : at;
    to = least(r->end, at + r->used - OVERHEAD);
    r->number++;
    r->used = 0;
    return from < to ? r->sink(r->arg, (struct t4_slice){data + (from - at), to - from})
                     : T4_OK;
}

static t4_status
receive(void *arg, struct t4_slice part)
{
    struct reader *r = arg;
    t4_status status = T4_OK;

    for (size_t at = 0, n; status == T4_OK && at < part.len; at += n) {
        n = least(part.len - at, CHUNK_BYTES - r->used);
        memcpy(r->chunk + r->used, part.data + at, n);
        r->used += n;
        if (r->used == CHUNK_BYTES)
            status = open_chunk(r);
    }
    return status;
}

t4_status
chunks_get(struct t4_store *s, struct t4_call *call, const struct name *name,
           uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
           struct t4_object_info *info)
{
    struct reader r = {
        .store = s, .call = call, .cipher.name = name->plain, .sink = sink, .arg = arg};
    uint64_t last;
    t4_status status;

    r.begin = least(offset, OFFSET_MAX);
    r.end = r.begin + least(length, OFFSET_MAX);
    r.number = r.begin / DATA_BYTES;
    last = length == 0 ? r.number : (r.end - 1) / DATA_BYTES;
    status = s->inner_ops->get(s->inner, call, name->stored, r.number * CHUNK_BYTES,
                               length >= OFFSET_MAX ? T4_TO_THE_END
                                                    : (last - r.number + 1) * CHUNK_BYTES,
                               receive, &r, info);
    if (status == T4_OK && (r.used > 0 || r.number == 0))
        status = open_chunk(&r);
    if (status == T4_OK && r.cipher.context != NULL &&
        sealed_length(be64toh(r.cipher.header.length)) != info->length)
        status = damaged(&r);
    if (status == T4_OK)
        info->length = plain_length(info->length);
    EVP_CIPHER_CTX_free(r.cipher.context);
    return report(&r, name, status);
}

t4_status
chunks_key_id(struct t4_store *s, struct t4_call *call, const struct name *name,
              char id[KEY_ID_BYTES + 1], struct t4_object_info *info)
{
    struct reader r = {.store = s, .call = call};
    struct fixed_sink sink = {r.chunk, sizeof(struct header)};
    t4_status status = s->inner_ops->get(s->inner, call, name->stored, 0, sink.room,
                                         fill_fixed, &sink, info);

    return report(&r, name, status == T4_OK ? read_header(&r, id) : status);
}
