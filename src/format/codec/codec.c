/*
 * codec.c - SHA-256 and zstd.  See codec.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/codec/codec.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <zstd.h>
#include <zstd_errors.h>

#include "base/encode.h"
#include "base/env/ending.h"
#include "base/log_writer.h"
#include "base/memory.h"
#include "base/scale.h"
#include "base/shortage.h"

#define LEVEL 1 /* level 3 costs 30-80 % more time for 0-2 % size */
/* A repair must make the same bytes again, so these are as fixed as the level. */
#define SKIM_LEVEL (-50) /* still finds nearly every value of 4 KiB that occurs twice */
#define SKIM_LEAST scaled(16u << 10)
#define SAMPLES 2048u

/*
 * Runs before anything else uses OpenSSL, and tells it not to clean up at exit, because
 * threads may still run then.  If other code came first, base/env/ending.h keeps our threads
 * out.
 */
__attribute__((constructor)) static void
outlive_exit(void)
{
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}

static void
stop(const char *what)
{
    log_writer_abort("t4: %s failed; stopping", what);
}

static void
wait_or_stop(uint64_t *waited_ns)
{
    if (errno != ENOMEM)
        stop("SHA-256");
    shortage_wait(RESOURCE_MEMORY, waited_ns);
}

void
sha256(struct t4_slice data, uint8_t digest[SHA256_BYTES])
{
    uint64_t waited_ns = 0;

    ending_hold();
    for (errno = 0;
         EVP_Digest(data.data, data.len, digest, NULL, EVP_sha256(), NULL) != 1;
         errno = 0)
        wait_or_stop(&waited_ns);
    ending_release();
}

struct sha256_stream {
    EVP_MD_CTX *context;
};

static void
stream_begin(struct sha256_stream *s)
{
    uint64_t waited_ns = 0;

    for (errno = 0; EVP_DigestInit_ex(s->context, EVP_sha256(), NULL) != 1; errno = 0)
        wait_or_stop(&waited_ns);
}

struct sha256_stream *
sha256_stream_new(void)
{
    struct sha256_stream *s = mem_alloc(sizeof *s);
    uint64_t waited_ns = 0;

    ending_hold();
    while ((s->context = EVP_MD_CTX_new()) == NULL)
        shortage_wait(RESOURCE_MEMORY, &waited_ns);
    stream_begin(s);
    ending_release();
    return s;
}

void
sha256_stream_free(struct sha256_stream *s)
{
    if (s == NULL)
        return;
    ending_hold();
    EVP_MD_CTX_free(s->context);
    ending_release();
    mem_free(s);
}

void
sha256_add(struct sha256_stream *s, struct t4_slice data)
{
    ending_hold();
    if (EVP_DigestUpdate(s->context, data.data, data.len) != 1)
        stop("SHA-256");
    ending_release();
}

void
sha256_end(struct sha256_stream *s, uint8_t digest[SHA256_BYTES])
{
    ending_hold();
    if (EVP_DigestFinal_ex(s->context, digest, NULL) != 1)
        stop("SHA-256");
    stream_begin(s);
    ending_release();
}

bool
sha256_is(struct t4_slice data, const uint8_t digest[SHA256_BYTES])
{
    uint8_t own[SHA256_BYTES];

    sha256(data, own);
    return memcmp(own, digest, sizeof own) == 0;
}

void
sha256_hex(const uint8_t digest[SHA256_BYTES], char text[2 * SHA256_BYTES + 1])
{
    hex_write(text, digest, SHA256_BYTES);
}

bool
sha256_parse(const char *text, uint8_t digest[SHA256_BYTES])
{
    for (int i = 0; i < SHA256_BYTES; i++) {
        uint64_t byte;

        if (!hex_read(text + 2 * i, 2, &byte))
            return false;
        digest[i] = (uint8_t)byte;
    }
    return text[2 * SHA256_BYTES] == '\0';
}

static bool
lacks_memory(size_t result)
{
    return ZSTD_getErrorCode(result) == ZSTD_error_memory_allocation;
}

static void
compress_at(int level, struct buffer *out, struct t4_slice data)
{
    size_t bound = ZSTD_compressBound(data.len), n;
    uint8_t *p = buffer_reserve(out, bound);
    uint64_t waited_ns = 0;

    while (lacks_memory(n = ZSTD_compress(p, bound, data.data, data.len, level)))
        shortage_wait(RESOURCE_MEMORY, &waited_ns);
    if (ZSTD_isError(n))
        stop("compression");
    out->len += n;
}

void
compress_append(struct buffer *out, struct t4_slice data)
{
    compress_at(LEVEL, out, data);
}

/*
 * Two random bytes are equal in one case of 256.  An eighth more leaves room for the keys
 * between large values, or a few percent of other text.
 */
static bool
looks_random(struct t4_slice data)
{
    uint32_t n = data.len / 4 < SAMPLES ? (uint32_t)(data.len / 4) : SAMPLES;
    uint32_t seen[256] = {}, equal_pairs = 0;

    /* Steps of the golden ratio spread evenly, whatever the length of the records is. */
    for (uint32_t i = 0, phase = 0; i < n; i++, phase += 0x9e3779b9u)
        equal_pairs += seen[data.data[phase * (uint64_t)data.len >> 32]]++;
    return equal_pairs < n * (n - 1) / 2 / 256 * 9 / 8;
}

bool
compress_or_skim(struct buffer *out, struct t4_slice data, bool may_skim)
{
    size_t start = out->len;

    if (may_skim && data.len >= SKIM_LEAST && looks_random(data)) {
        compress_at(SKIM_LEVEL, out, data);
        if (out->len - start > data.len - data.len / 32)
            return true;
        out->len = start; /* it has repeats, so the full search will find more */
    }
    compress_append(out, data);
    return false;
}

bool
decompress_append(struct buffer *out, struct t4_slice data, size_t size)
{
    uint64_t waited_ns = 0;
    uint8_t *p;
    size_t n;

    if (size > data.len * UNPACK_FACTOR_MAX) /* a few bytes must not claim gigabytes */
        return false;
    p = buffer_reserve(out, size);
    while (lacks_memory(n = ZSTD_decompress(p, size, data.data, data.len)))
        shortage_wait(RESOURCE_MEMORY, &waited_ns);
    if (ZSTD_isError(n) || n != size)
        return false;
    out->len += size;
    return true;
}
