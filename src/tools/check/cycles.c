/*
 * cycles.c - opening and closing a store leaves nothing behind: memory, files, threads.
 *
 * Entry points: check_cycles(); the counters.  Runs on: the thread of the check, while no
 * store is open.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <time.h>

#include "tools/check/check_int.h"

#define CYCLES 100
#define WARM_UP 3 /* at first use, libraries start threads and open files of their own */

unsigned
check_entries(const char *path)
{
    DIR *dir = opendir(path);
    unsigned n = 0;

    if (dir == NULL)
        return 0;
    while (readdir(dir) != NULL)
        n++;
    closedir(dir);
    return n;
}

/* A thread may still be listed for a moment after it was joined. */
/*
 * Counts the entries of /proc/self/task; waits up to two seconds until there are at most
 * `expected`.
 */
static unsigned
check_threads_at_most(unsigned expected)
{
    unsigned n = 0;

    for (int i = 0; i < 200; i++) {
        n = check_entries("/proc/self/task");
        if (n <= expected)
            break;
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
    }
    return n;
}

void
check_nothing_left(struct check *c, unsigned fds, unsigned threads)
{
    unsigned fds_after, threads_after;

    fds_after = check_entries("/proc/self/fd");
    if (!check_ok(c, fds_after <= fds, "no file is left open"))
        check_note(c, "%u before, %u after", fds, fds_after);
    threads_after = check_threads_at_most(threads);
    if (!check_ok(c, threads_after <= threads, "no thread is left running"))
        check_note(c, "%u before, %u after", threads, threads_after);
}

static t4_status
ignore(void *, struct t4_slice, const struct t4_object_info *)
{
    return T4_OK;
}

/* Makes one call of each kind; other tests check the results. */
static void
use(struct object_store *s)
{
    struct t4_slice key = slice_str("t4-check-cycle");
    struct t4_put put = {.size = sizeof put, .key = key, .body = slice_str("x")};
    struct t4_object_info info;
    struct buffer body = {0};

    (void)object_put(s, &put, OBJECT_ONCE(0), NULL, NULL);
    put.condition = T4_PUT_IF_ABSENT;
    (void)object_put(s, &put, OBJECT_ONCE(0), NULL, NULL);
    object_get(s, key, 0, T4_TO_THE_END, 100, OBJECT_ONCE(0), &body, NULL, NULL);
    object_head(s, key, OBJECT_ONCE(0), &info, NULL);
    object_list(s, key, slice_of(NULL, 0), 10, OBJECT_ONCE(0), ignore, NULL, NULL);
    (void)object_remove(s, &key, 1, OBJECT_ONCE(0), NULL);
    object_head(s, key, OBJECT_ONCE(0), &info, NULL);
    buffer_free(&body);
}

void
check_cycles(struct check *c, const char *url)
{
    const struct check_options *o = c->options;
    const struct object_options options = {.env = o->env,
                                           .plugin_dir = o->plugin_dir,
                                           .settings = o->settings,
                                           .n_settings = o->n_settings};
    unsigned fds = 0, threads = 0;
    size_t left = 0;

    for (int i = 0; i < WARM_UP + CYCLES; i++) {
        struct object_store *s;
        struct error error = {0};

        if (i == WARM_UP) {
            fds = check_entries("/proc/self/fd");
            threads = check_entries("/proc/self/task");
        }
        if (object_open(url, &options, &s, &error) != T4_OK) {
            check_ok(c, false, "%s opens for the %dth time", url, i + 1);
            check_note(c, "%s; %s", error.message, error.hint);
            return;
        }
        if (i % 10 == 0)
            use(s);
        left += object_close(s);
    }
    check_ok(c, left == 0,
             "opened and closed %d times, it leaves no memory of host->alloc()", CYCLES);
    check_nothing_left(c, fds, threads);
}
