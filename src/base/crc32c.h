/*
 * crc32c.h - CRC-32C (Castagnoli), as in RFC 3720 appendix B.4.
 *
 * crc32c(0, data, n) is the standard checksum; crc32c(crc32c(seed, a), b) equals that of a
 * and b concatenated.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_CRC32C_H
#define BASE_CRC32C_H

#include <stddef.h>
#include <stdint.h>

uint32_t crc32c(uint32_t seed, const void *data, size_t n);
/*
 * `difference` is the xor of two checksums.  True if one flipped bit in the last n bytes
 * explains it; *from_end then counts the bytes after the one with that bit.
 */
bool crc32c_find_flip(uint32_t difference, size_t n, size_t *from_end);
/* The change to the first 4 of n bytes (little endian) that causes this difference. */
uint32_t crc32c_rewind(uint32_t difference, size_t n);

#endif
