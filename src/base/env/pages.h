/*
 * pages.h - hints about memory, which may be a mapped file such as a storage engine's.
 *
 * They change no content, and work on any memory.  So tests need not simulate them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_PAGES_H
#define ENV_PAGES_H

#include <stddef.h>

/* True if reading this byte would wait for the disk. */
bool pages_are_absent(const void *p);
/* Starts to read exactly these bytes from the disk, and does not wait for them. */
void pages_request(const void *p, size_t n);

/* As mem_zalloc(), for a large struct that is mostly unused: pages cost nothing until written. */
void *pages_zalloc(size_t n);
/* As mem_alloc(), for megabytes that will be filled at once: huge pages save most faults. */
void *pages_alloc_huge(size_t n);
/* Has malloc() take blocks of this size or more from the system, which returns them untouched. */
void pages_map_blocks_from(size_t bytes);

#endif
