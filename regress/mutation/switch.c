/*
 * switch.c - linked into every program and plugin.  See switch.h.
 *
 * All processes of a test map the file that MUTATION_FILE names, so a mark survives
 * kill -9.  It has a byte for each change: '!' turns it on, and '.' off.  Where it
 * makes a difference, or would, they become '*' and '+'.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "switch.h"

#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static _Atomic char *switches;

__attribute__((constructor)) static void
map_switches(void)
{
    const char *path = getenv("MUTATION_FILE");
    int fd = path != NULL ? open(path, O_RDWR | O_CLOEXEC) : -1;
    void *map;

    if (fd < 0)
        return;
    map = mmap(NULL, (size_t)lseek(fd, 0, SEEK_END), PROT_READ | PROT_WRITE, MAP_SHARED,
               fd, 0);
    if (map != MAP_FAILED)
        switches = map;
    close(fd);
}

bool
mutation_switch(int number, bool correct, bool wrong)
{
    if (switches == NULL || correct == wrong)
        return correct;
    if (switches[number] == '!')
        switches[number] = '*';
    else if (switches[number] == '.')
        switches[number] = '+';
    return switches[number] == '*' ? wrong : correct;
}
