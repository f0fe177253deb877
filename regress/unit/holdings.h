/*
 * holdings.h - counts the descriptors and the blocks of memory that the process holds.
 *
 * A fleet has thousands of databases, so a store that stays open for each uses up the
 * descriptors.  The functions below take the place of those in base/memory.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_HOLDINGS_H
#define UNIT_HOLDINGS_H

#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/memory.h"

static _Atomic long n_blocks;

void *
mem_realloc(void *p, size_t n)
{
    n_blocks += p == NULL;
    if ((p = realloc(p, n > 0 ? n : 1)) == NULL)
        abort();
    return p;
}

void *
mem_alloc(size_t n)
{
    return mem_realloc(NULL, n);
}

void *
mem_zalloc(size_t n)
{
    return memset(mem_alloc(n), 0, n);
}

char *
mem_strdup(const char *s)
{
    return strcpy(mem_alloc(strlen(s) + 1), s);
}

void
mem_free(void *p)
{
    n_blocks -= p != NULL;
    free(p);
}

static inline long
holdings(void)
{
    long n = n_blocks;

    for (int fd = 0; fd < 128; fd++)
        n += fcntl(fd, F_GETFD) >= 0;
    return n;
}

/* A timer's thread belongs to the process, and may free its argument late. */
static inline bool
holds_at_most(long n)
{
    for (int ms = 0; ms < 60000 && holdings() > n; ms += 100)
        usleep(100000);
    return holdings() <= n;
}

#endif
