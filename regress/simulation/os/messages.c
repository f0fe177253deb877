/*
 * messages.c - records which of t4's messages the seeds have reached, for unreached.py.
 *
 * An error is known by its format, and a warning by its text.  Unlike the address of a call,
 * these are the same in every build.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <stdarg.h>
#include <string.h>

#include "base/assert.h"
#include "base/crc32c.h"
#include "os/kernel_int.h"

#define HASHES (1u << 22)

static int record = -1;

bool
messages_open(const char *path)
{
    return (record = open(path, O_WRONLY | O_CREAT | O_APPEND, 0644)) >= 0;
}

static void
see(const char *text, const char *ends)
{
    static uint8_t seen[HASHES / 8];
    struct iovec line[] = {{(void *)(uintptr_t)text, 0}, {(char[]){'\n'}, 1}};
    uint32_t hash;

    if (record < 0)
        return;
    line[0].iov_len = strcspn(text, ends);
    hash = crc32c(0, text, line[0].iov_len) % HASHES;
    if ((seen[hash / 8] >> hash % 8 & 1) == 0)
        CHECK(writev(record, line, 2) > 0);
    seen[hash / 8] |= (uint8_t)(1u << hash % 8);
}

void
messages_see_line(const char *line)
{
    const char *level = strstr(line, " WARN ");

    if (level != NULL || (level = strstr(line, " ERROR ")) != NULL)
        see(strchr(level + 1, ' ') + 1, "=");
}

SYS(int, vsnprintf, char *out, size_t n, const char *format, va_list args)
{
    see(format, "\n");
    return vsnprintf(out, n, format, args);
}

SYS(int, __vsnprintf_chk, char *out, size_t n, int flag, size_t room, const char *format,
    va_list args)
{
    (void)flag;
    CHECK(n <= room);
    return sys_vsnprintf(out, n, format, args);
}
