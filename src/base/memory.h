/*
 * memory.h - allocation for state that the server cannot run without.
 *
 * These functions never return NULL.  When memory runs out, they wait for it, as shortage.h
 * says.  Sizes that a client can choose are therefore checked before the allocation.
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_MEMORY_H
#define BASE_MEMORY_H

#include <stddef.h>

void *mem_alloc(size_t n) __attribute__((malloc, returns_nonnull));
void *mem_zalloc(size_t n) __attribute__((malloc, returns_nonnull));
void *mem_realloc(void *p, size_t n) __attribute__((returns_nonnull));
char *mem_strdup(const char *text) __attribute__((malloc, returns_nonnull));
void mem_free(void *p);

/* The struct of `type` whose `member` is at `pointer`. */
#define container_of(pointer, type, member)                                              \
    ((type *)((char *)(pointer)-offsetof(type, member)))

#endif
