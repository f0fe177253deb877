/*
 * crc32c.c - CRC-32C by ISA-L, and what a wrong checksum says about the damage.  See crc32c.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"

#include <isa-l/crc.h>
#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#endif

#include "base/assert.h"

#define POLYNOMIAL 0x82f63b78u /* reflected */
#define STEP_BYTES (1 << 30)   /* the library takes an int */

static uint32_t
times_x(uint32_t c)
{
    return c & 1 ? c >> 1 ^ POLYNOMIAL : c >> 1;
}

uint32_t
crc32c(uint32_t seed, const void *data, size_t n)
{
    uint8_t *p = (uint8_t *)(uintptr_t)data; /* it only reads */
    uint32_t c = ~seed;

#ifdef __SANITIZE_ADDRESS__ /* the library is not instrumented, and lengths come from damaged data */
    CHECK(__asan_region_is_poisoned(p, n) == nullptr);
#endif
    for (; n > STEP_BYTES; n -= STEP_BYTES, p += STEP_BYTES)
        c = crc32_iscsi(p, STEP_BYTES, c);
    return ~crc32_iscsi(p, (int)n, c);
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
