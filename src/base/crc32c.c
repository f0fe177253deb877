/*
 * crc32c.c - CRC-32C by the instruction of x86-64 or arm64, or by table.  See crc32c.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"

#include <string.h>
#if defined(__x86_64__)
#include <immintrin.h>
#elif defined(__AARCH64EL__)
#include <arm_acle.h>
#include <sys/auxv.h>
#endif

#define POLYNOMIAL 0x82f63b78u /* reflected */

static uint32_t table[256];

static uint32_t
times_x(uint32_t c)
{
    return c & 1 ? c >> 1 ^ POLYNOMIAL : c >> 1;
}

static void
fill_table(void)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;

        for (int k = 0; k < 8; k++)
            c = times_x(c);
        table[i] = c;
    }
}

uint32_t
crc32c_portable(uint32_t seed, const void *data, size_t n)
{
    const uint8_t *p = data;
    uint32_t c = ~seed;

    while (n-- > 0)
        c = table[(c ^ *p++) & 0xff] ^ c >> 8;
    return ~c;
}

#if defined(__x86_64__)
/*
 * The CRC instruction and carry-less multiplication run in different units, so we keep both
 * busy.  Each stride begins with three vectors.  A CRC is linear: multiplying them by a power
 * of x moves their effect one stride on, where they are added to the next three.  The CRC
 * instruction sums the words in between.
 */
#define VECTOR_BYTES 48u
#define STRIDE_BYTES 80u
#define X86_CRC __attribute__((target("sse4.2,pclmul")))

static uint64_t stride_factors[2]; /* for the two halves of a vector */

static uint32_t
power_of_x(unsigned exponent)
{
    uint32_t c = 1u << 31;

    while (exponent-- > 0)
        c = times_x(c);
    return c;
}

X86_CRC static inline uint64_t
add_word(uint64_t c, const uint8_t *p)
{
    uint64_t word;

    memcpy(&word, p, 8);
    return _mm_crc32_u64(c, word);
}

X86_CRC static inline uint64_t
add_vector(uint64_t c, __m128i v)
{
    return _mm_crc32_u64(_mm_crc32_u64(c, (uint64_t)v[0]), (uint64_t)v[1]);
}

X86_CRC static inline __m128i
load(const void *p)
{
    return _mm_loadu_si128(p);
}

X86_CRC static inline __m128i
skip_stride(__m128i v, __m128i factors)
{
    return _mm_clmulepi64_si128(v, factors, 0x00) ^
           _mm_clmulepi64_si128(v, factors, 0x11);
}

/* Sums the strides, and the three vectors after them. */
X86_CRC static inline uint64_t
add_strides(uint64_t c, const uint8_t *p, size_t strides)
{
    __m128i factors = load(stride_factors);
    __m128i first = load(p) ^ _mm_cvtsi32_si128((int)c);
    __m128i second = load(p + 16), third = load(p + 32);

    while (strides-- > 0) {
        c = add_word(add_word(add_word(add_word(0, p + 48), p + 56), p + 64), p + 72);
        p += STRIDE_BYTES;
        first = skip_stride(first, factors) ^ load(p) ^ _mm_cvtsi32_si128((int)c);
        second = skip_stride(second, factors) ^ load(p + 16);
        third = skip_stride(third, factors) ^ load(p + 32);
    }
    return add_vector(add_vector(add_vector(0, first), second), third);
}

X86_CRC static uint32_t
crc32c_sse(uint32_t seed, const void *data, size_t n)
{
    const uint8_t *p = data;
    uint64_t c = ~seed;

    if (n >= STRIDE_BYTES + VECTOR_BYTES && __builtin_cpu_supports("pclmul")) {
        size_t rest = (n - VECTOR_BYTES) % STRIDE_BYTES;

        c = add_strides(c, p, (n - VECTOR_BYTES) / STRIDE_BYTES);
        p += n - rest;
        n = rest;
    }
    for (; n >= 8; n -= 8, p += 8)
        c = add_word(c, p);
    while (n-- > 0)
        c = _mm_crc32_u8((uint32_t)c, *p++);
    return ~(uint32_t)c;
}

/* The same with four vectors of 512 bits, which fill a stride.  n is a stride at least. */
#define WIDE_BYTES 256u

static uint64_t wide_factors[2];

__attribute__((target("sse4.2,pclmul,avx512f,vpclmulqdq"))) static uint32_t
crc32c_wide(uint32_t seed, const uint8_t *p, size_t n)
{
    __m512i factors = _mm512_broadcast_i32x4(load(wide_factors)), v[4];
    size_t at = WIDE_BYTES;

#pragma GCC unroll 4
    for (size_t i = 0; i < 4; i++)
        v[i] = _mm512_loadu_si512(p + 64 * i);
    v[0] ^= _mm512_maskz_set1_epi32(1, (int)~seed);
    for (; at + WIDE_BYTES <= n; at += WIDE_BYTES) {
#pragma GCC unroll 4
        for (size_t i = 0; i < 4; i++)
            v[i] = _mm512_clmulepi64_epi128(v[i], factors, 0x00) ^
                   _mm512_clmulepi64_epi128(v[i], factors, 0x11) ^
                   _mm512_loadu_si512(p + at + 64 * i);
    }
    _mm256_zeroupper();
    return crc32c_sse(crc32c_sse(UINT32_MAX, v, sizeof v), p + at, n - at);
}
#elif defined(__AARCH64EL__)
__attribute__((target("+crc"))) static uint32_t
crc32c_arm(uint32_t seed, const void *data, size_t n)
{
    const uint8_t *p = data;
    uint32_t c = ~seed;

    for (uint64_t word; n >= 8; n -= 8, p += 8) {
        memcpy(&word, p, 8);
        c = __crc32cd(c, word);
    }
    while (n-- > 0)
        c = __crc32cb(c, *p++);
    return ~c;
}
#endif

__attribute__((constructor)) static void
fill_tables(void)
{
    fill_table();
#if defined(__x86_64__)
    stride_factors[0] = power_of_x(8 * STRIDE_BYTES + 31);
    stride_factors[1] = power_of_x(8 * STRIDE_BYTES - 33);
    wide_factors[0] = power_of_x(8 * WIDE_BYTES + 31);
    wide_factors[1] = power_of_x(8 * WIDE_BYTES - 33);
#endif
}

uint32_t
crc32c(uint32_t seed, const void *data, size_t n)
{
#if defined(__x86_64__)
    if (n >= 4 * WIDE_BYTES && __builtin_cpu_supports("vpclmulqdq") &&
        __builtin_cpu_supports("avx512f"))
        return crc32c_wide(seed, data, n);
    if (__builtin_cpu_supports("sse4.2"))
        return crc32c_sse(seed, data, n);
#elif defined(__AARCH64EL__)
    if (getauxval(AT_HWCAP) & HWCAP_CRC32)
        return crc32c_arm(seed, data, n);
#endif
    return crc32c_portable(seed, data, n);
}

bool
crc32c_find_flip(uint32_t difference, size_t n, size_t *from_end)
{
    uint32_t effect = 1;

    /* The checksum is linear, so a bit's effect depends only on how many follow it. */
    for (*from_end = 0; *from_end < n; ++*from_end)
        for (int bit = 0; bit < 8; bit++) {
            effect = times_x(effect);
            if (effect == difference)
                return true;
        }
    return false;
}

uint32_t
crc32c_rewind(uint32_t difference, size_t n)
{
    for (size_t bit = 0; bit < 8 * n; bit++) /* undoes times_x() */
        difference =
            difference >> 31 ? (difference ^ POLYNOMIAL) << 1 | 1 : difference << 1;
    return difference;
}
