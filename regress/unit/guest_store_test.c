/*
 * guest_store_test.c - the stores of hosted databases: their keys, turns and counts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

#include "base/env/thread.h"
#include "base/slice.h"
#include "base/units.h"
#include "plugin/object/guest.h"
#include "scratch.h"

#define GUESTS 10u
#define UPLOADS 40u

static char folder[SCRATCH_ROOM];
static struct object_store *own;
static struct object_host *host;
static struct error error;

static const char *
text(const char *scheme, const char *name)
{
    static char room[4][PATH_MAX];
    static unsigned n;
    char *out = room[n++ % 4];

    snprintf(out, PATH_MAX, "%s%s/%s", scheme, folder, name);
    return out;
}

static const char *
write_file(const char *name, const char *content)
{
    const char *path = text("", name);
    FILE *f = fopen(path, "w");

    fputs(content, f);
    fclose(f);
    chmod(path, 0600);
    return path;
}

static enum object_urgency
rank(uint32_t kind, struct t4_slice key, uint64_t bytes)
{
    (void)kind, (void)bytes;
    return slice_equal(key, slice_str("lock")) ? URGENCY_LOCK : URGENCY_BACKGROUND;
}

static t4_status
open_alone(const char *url, const char *name, const char *value,
           struct object_store **out)
{
    const struct plugin_setting setting = {name, value};
    const struct object_options options = {
        .env = env_posix(), .settings = &setting, .n_settings = 1};

    return object_open(url, &options, out, &error);
}

static int
set_up(void **state)
{
    (void)state;
    scratch_make(folder, sizeof folder, "t4-guests");
    if (open_alone(text("fault+file://", "catalog"), "fault.control",
                   write_file("control", "hold put sst/\n"), &own) != T4_OK)
        fail_msg("%s", error.message);
    host = object_host(own, NULL, rank);
    return 0;
}

static int
tear_down(void **state)
{
    (void)state;
    assert_int_equal(object_close(own), 0);
    scratch_remove(folder);
    return 0;
}

static struct object_store *
guest(const char *name, const char *key_file)
{
    struct object_store *s;

    if (object_open_guest(host, text("file://", name), key_file, &s, &error) != T4_OK)
        fail_msg("%s", error.message);
    return s;
}

static t4_status
put(struct object_store *s, const char *key, uint64_t timeout_ns)
{
    const struct t4_put p = {
        .size = sizeof p, .key = slice_str(key), .body = slice_str("secret")};

    return object_put(s, &p, OBJECT_ONCE(timeout_ns), NULL, NULL);
}

/* Closes the store. */
static t4_status
read_back(struct object_store *s)
{
    struct buffer out = {0};
    t4_status st = object_get(s, slice_str("a"), 0, T4_TO_THE_END, 999, OBJECT_ONCE(0),
                              &out, NULL, NULL);

    buffer_free(&out);
    object_close(s);
    return st;
}

static void
a_guest_with_its_own_key_is_an_ordinary_store(void **state)
{
    struct object_store *s =
        guest("blue", write_file("key", "a:00112233445566778899aabbccddeeff"
                                        "00112233445566778899aabbccddeeff\n"));

    (void)state;
    assert_int_equal(put(s, "a", 0), T4_OK);
    object_close(s);
    assert_int_equal(
        open_alone(text("seal+file://", "blue"), "seal.key_file", text("", "key"), &s),
        T4_OK);
    assert_int_equal(read_back(s), T4_OK);
    assert_int_equal(read_back(guest("blue", NULL)), T4_E_INVALID);
    assert_int_equal(read_back(guest("green", NULL)), T4_E_NOTFOUND);
    assert_int_not_equal(
        object_open_guest(host, text("file://", "blue"), text("", "none"), &s, &error),
        T4_OK);
    assert_int_not_equal(error.status, T4_E_NOTFOUND);
}

static void
a_guest_stays_out_of_the_servers_database(void **state)
{
    static const char *const names[] = {"catalog", "catalog/x", "", "x/../catalog",
                                        "x?y"};
    struct object_store *s;

    (void)state;
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++)
        assert_int_equal(
            object_open_guest(host, text("file://", names[i]), NULL, &s, &error),
            T4_E_INVALID);
    assert_int_equal(object_open_guest(host, "s3://bucket/x", NULL, &s, &error),
                     T4_E_INVALID);
}

static void
guests_share_a_probe_and_count_their_own_requests(void **state)
{
    struct object_store *first = guest("first", NULL), *second = guest("second", NULL);
    struct object_spending spent;

    (void)state;
    assert_int_equal(object_probe(first, slice_str(PROBE_PREFIX), &error), T4_OK);
    assert_int_equal(object_probe(second, slice_str(PROBE_PREFIX), &error), T4_OK);
    assert_int_equal(put(second, "a", 0), T4_OK);
    object_spending(second, &spent);
    assert_int_equal(spent.writes + spent.reads + spent.deletes, 1);
    assert_true(spent.dollars_a_month > 0);
    object_close(first);
    object_close(second);
}

static void *
upload(void *store)
{
    put(store, "sst/x", 0);
    return NULL;
}

static void
elections_do_not_queue_behind_checkpoints(void **state)
{
    struct object_store *busy[GUESTS], *idle = guest("idle", NULL);
    struct thread thread[UPLOADS];
    uint64_t until = posix_now_ns() + 60 * SECOND;

    (void)state;
    for (unsigned i = 0; i < GUESTS; i++)
        busy[i] = guest((char[]){(char)('a' + i), '\0'}, NULL);
    for (unsigned i = 0; i < UPLOADS; i++)
        thread_start(&thread[i], "upload", upload, busy[i % GUESTS]);
    while (put(idle, "run/x", 500 * MILLISECOND) != T4_E_TIMEOUT)
        assert_true(posix_now_ns() < until);
    assert_int_equal(put(own, "run/x", 0), T4_OK);
    for (unsigned i = 0; i < GUESTS; i++) {
        assert_int_equal(put(busy[i], "lock", 0), T4_OK);
        object_cancel(busy[i]);
    }
    assert_int_equal(put(idle, "run/x", 0), T4_OK);
    for (unsigned i = 0; i < UPLOADS; i++)
        thread_join(&thread[i]);
    for (unsigned i = 0; i < GUESTS; i++)
        object_close(busy[i]);
    object_close(idle);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_guest_with_its_own_key_is_an_ordinary_store),
        cmocka_unit_test(a_guest_stays_out_of_the_servers_database),
        cmocka_unit_test(guests_share_a_probe_and_count_their_own_requests),
        cmocka_unit_test(elections_do_not_queue_behind_checkpoints),
    };

    return cmocka_run_group_tests(tests, set_up, tear_down);
}
