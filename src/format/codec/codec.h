/*
 * codec.h - hashing and compression for what goes into the object store.
 *
 * A thin layer over OpenSSL (SHA-256, with the processor's instructions) and zstd.  Any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CODEC_CODEC_H
#define CODEC_CODEC_H

#include "base/buffer.h"

#define SHA256_BYTES 32
/* Of the compressed form; recorded in every object that has one. */
#define CODEC_VERSION 1
/* zstd makes at most 128 KiB from 4 bytes. */
#define UNPACK_FACTOR_MAX 32768u

void sha256(struct t4_slice data, uint8_t digest[SHA256_BYTES]);
bool sha256_is(struct t4_slice data, const uint8_t digest[SHA256_BYTES]);
/* Writes 64 lower-case hexadecimal digits and a NUL. */
void sha256_hex(const uint8_t digest[SHA256_BYTES], char text[2 * SHA256_BYTES + 1]);
bool sha256_parse(const char *text, uint8_t digest[SHA256_BYTES]);

/* SHA-256 of bytes that arrive in pieces.  A stream belongs to one thread at a time. */
struct sha256_stream;
struct sha256_stream *sha256_stream_new(void);
void sha256_stream_free(struct sha256_stream *s); /* NULL is allowed */
void sha256_add(struct sha256_stream *s, struct t4_slice data);
/* Returns the hash of everything added since the last call, and starts again. */
void sha256_end(struct sha256_stream *s, uint8_t digest[SHA256_BYTES]);

/* Appends the compressed form of `data` (zstd level 1). */
void compress_append(struct buffer *out, struct t4_slice data);
/*
 * The same, but with `may_skim` it only *skims* data that looks random: it searches for long
 * repeats, at a fifth of the cost.  Returns true if that is the result.  Readers need not
 * know, but only the same choice gives the same bytes again (DATA_FORMAT_SKIMMING).
 */
bool compress_or_skim(struct buffer *out, struct t4_slice data, bool may_skim);
/*
 * Appends the `size` bytes that `data` decompresses to.  Returns false, and leaves `out`
 * unchanged, if `data` is damaged or has another size.  The caller must check that `size`
 * is acceptable.
 */
bool decompress_append(struct buffer *out, struct t4_slice data, size_t size);

#endif
