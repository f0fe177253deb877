/*
 * emptied.c - see emptied.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/emptied.h"

#include <time.h>

#include "base/env/file.h"
#include "base/units.h"
#include "format/servers.h"
#include "log/leadership/leadership.h"
#include "server/options.h"

#define N_MARKS 3
#define MAX_PAUSES 20

static const char *_Atomic watched;

void
emptied_watch(const char *dir)
{
    watched = dir;
}

static int
count_marks(const char *dir)
{
    return directory_has(dir, "identity") + directory_has(dir, "lock") +
           directory_has(dir, "wal");
}

void
emptied_clean_up(void)
{
    /* A running server rewrites these.  None holds data, or means anything without the log. */
    static const char *const notes[] = {"store-memory", "store-loss", "store-slots",
                                        "place",        SERVERS_KEY,  ADDRESSES_KEY,
                                        KEPT_LOCK_FILE};
    const char *dir = watched;

    if (dir == NULL || count_marks(dir) == N_MARKS)
        return;
    /* The deletion may still be under way. */
    for (int pauses = 0; count_marks(dir) > 0; pauses++) {
        if (pauses == MAX_PAUSES)
            return;
        nanosleep(&(struct timespec){.tv_nsec = 100 * MILLISECOND}, NULL);
    }
    for (size_t i = 0; i < sizeof notes / sizeof notes[0]; i++)
        env_remove_file(env_posix(), dir, notes[i], NULL);
}
