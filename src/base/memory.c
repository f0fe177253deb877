/*
 * memory.c - allocation that waits while memory is exhausted.  See memory.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"

#include <stdlib.h>
#include <string.h>

#include "base/log_writer.h"
#include "base/shortage.h"

/* Only a bug or a damaged length asks for this much, and no wait would help. */
#define ABSURD_BYTES (UINT64_C(1) << 40)

static __attribute__((cold, noinline)) void *
wait_for(void *old, size_t n)
{
    uint64_t waited_ns = 0;
    void *p;

    if (n >= ABSURD_BYTES)
        log_writer_abort("t4: out of memory (%zu bytes); stopping", n);
    do
        shortage_wait(RESOURCE_MEMORY, &waited_ns);
    while ((p = realloc(old, n > 0 ? n : 1)) == NULL);
    return p;
}

void *
mem_alloc(size_t n)
{
    void *p = malloc(n > 0 ? n : 1);

    if (p != NULL)
        return p;
    return wait_for(NULL, n);
}

void *
mem_zalloc(size_t n)
{
    void *p = calloc(1, n > 0 ? n : 1);

    if (p != NULL)
        return p;
    return memset(wait_for(NULL, n), 0, n);
}

void *
mem_realloc(void *old, size_t n)
{
    void *p = realloc(old, n > 0 ? n : 1);

    if (p != NULL)
        return p;
    return wait_for(old, n);
}

char *
mem_strdup(const char *text)
{
    size_t n = strlen(text) + 1;

    return memcpy(mem_alloc(n), text, n);
}

void
mem_free(void *p)
{
    free(p);
}
