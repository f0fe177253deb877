/*
 * crc32c.c - CRC-32C by the instruction of x86-64 or arm64, or by table.  See crc32c.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"

#include <string.h>
#if defined(__AARCH64EL__)
#include <arm_acle.h>
#include <sys/auxv.h>
#endif

#define POLYNOMIAL 0x82f63b78u /* reflected */

static uint32_t table[256];

static void
fill_table(void)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;

        for (int k = 0; k < 8; k++)
            c = c & 1 ? c >> 1 ^ POLYNOMIAL : c >> 1;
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
 * The instruction takes three cycles, but the processor can start one per cycle.  So long
 * inputs are summed in three adjacent lanes at once.  A CRC is linear: to join two lanes,
 * advance the first sum over a lane of zeros and add the second.
 */
#define LANE_BYTES ((size_t)128)

static uint32_t lane_table[4][256]; /* that advance, for each byte of a sum */

static void
fill_lane_table(void)
{
    for (unsigned bit = 0; bit < 32; bit++) {
        uint32_t *row = lane_table[bit / 8], high = 1u << bit % 8, c = 1u << bit;

        for (size_t i = 0; i < LANE_BYTES; i++)
            c = table[c & 0xff] ^ c >> 8;
        for (uint32_t low = 0; low < high; low++)
            row[high + low] = row[low] ^ c;
    }
}

static inline uint64_t
skip_lane(uint64_t c)
{
    return lane_table[0][c & 0xff] ^ lane_table[1][c >> 8 & 0xff] ^
           lane_table[2][c >> 16 & 0xff] ^ lane_table[3][c >> 24];
}

__attribute__((target("sse4.2"), always_inline)) static inline uint64_t
add_word(uint64_t c, const uint8_t *p)
{
    uint64_t word;

    memcpy(&word, p, 8);
    return __builtin_ia32_crc32di(c, word);
}

__attribute__((target("sse4.2"))) static uint32_t
crc32c_sse(uint32_t seed, const void *data, size_t n)
{
    const uint8_t *p = data;
    uint64_t c = ~seed;

    for (; n >= 3 * LANE_BYTES; n -= 3 * LANE_BYTES, p += 3 * LANE_BYTES) {
        uint64_t first = c, second = 0, third = 0;

        for (size_t i = 0; i < LANE_BYTES; i += 8) {
            first = add_word(first, p + i);
            second = add_word(second, p + LANE_BYTES + i);
            third = add_word(third, p + 2 * LANE_BYTES + i);
        }
        c = skip_lane(skip_lane(first) ^ second) ^ third;
    }
    for (; n >= 8; n -= 8, p += 8)
        c = add_word(c, p);
    while (n-- > 0)
        c = __builtin_ia32_crc32qi((uint32_t)c, *p++);
    return ~(uint32_t)c;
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
    fill_lane_table();
#endif
}

uint32_t
crc32c(uint32_t seed, const void *data, size_t n)
{
#if defined(__x86_64__)
    if (__builtin_cpu_supports("sse4.2"))
        return crc32c_sse(seed, data, n);
#elif defined(__AARCH64EL__)
    if (getauxval(AT_HWCAP) & HWCAP_CRC32)
        return crc32c_arm(seed, data, n);
#endif
    return crc32c_portable(seed, data, n);
}
