/*
 * env_test.c - files through struct env on the real machine: results, modes, locks,
 * errors.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/env/task.h"
#include "base/env/text.h"
#include "base/log.h"
#include "base/units.h"
#include "scratch.h"

static char dir[SCRATCH_ROOM];
static struct env *env;

static const char *
in_dir(const char *name)
{
    static char path[SCRATCH_ROOM + 64];

    snprintf(path, sizeof path, "%s/%s", dir, name);
    return path;
}

static int
set_up(void **state)
{
    (void)state;
    env = env_posix();
    scratch_make(dir, sizeof dir, "t4-env-test");
    return 0;
}

static int
tear_down(void **state)
{
    (void)state;
    scratch_remove(dir);
    return 0;
}

static void
reads_what_was_written(void **state)
{
    struct env_file *f;
    struct env_stat st;
    char data[32];
    size_t got;

    (void)state;
    assert_int_equal(env->open(NULL, in_dir("a"), ENV_CREATE | ENV_EXCLUSIVE, &f, NULL),
                     T4_OK);
    assert_int_equal(env->pwrite(NULL, f, "hello world", 11, 5, NULL), T4_OK);
    assert_int_equal(env->datasync(NULL, f, NULL), T4_OK);
    assert_int_equal(env->sync(NULL, f, NULL), T4_OK);
    assert_int_equal(env->sync_dir(NULL, dir, NULL), T4_OK);
    assert_int_equal(env->pread(NULL, f, data, sizeof data, 3, &got, NULL), T4_OK);
    assert_int_equal(got, 13); /* short only at the end of the file */
    assert_memory_equal(data, "\0\0hello world", 13);
    assert_int_equal(env->truncate(NULL, f, 7, NULL), T4_OK);
    env->close(NULL, f);
    assert_int_equal(env->stat(NULL, in_dir("a"), &st, NULL), T4_OK);
    assert_int_equal(st.size, 7);
    assert_true(st.inode != 0 && st.device != 0);
}

static void
count_name(void *arg, const char *name)
{
    unsigned *seen = arg;

    if (strcmp(name, "b") == 0)
        *seen |= 1;
    else if (strcmp(name, "sub") == 0)
        *seen |= 2;
    else
        *seen |= 4;
}

/* Counts the open files under dir that a child process would inherit. */
static unsigned
descriptors_left_to_children(void)
{
    unsigned n = 0, found = 0;

    for (int fd = 3; fd < 256; fd++) {
        char link[64], path[256] = "";

        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        if (readlink(link, path, sizeof path - 1) <= 0 ||
            strncmp(path, dir, strlen(dir)) != 0)
            continue;
        found++;
        n += (fcntl(fd, F_GETFD) & FD_CLOEXEC) == 0;
    }
    assert_true(found > 0);
    return n;
}

static void
names(void **state)
{
    struct env_file *f;
    struct stat st;
    unsigned seen = 0;
    char to[128];

    (void)state;
    assert_int_equal(env->open(NULL, in_dir("a"), ENV_CREATE, &f, NULL), T4_OK);
    assert_int_equal(descriptors_left_to_children(), 0);
    env->close(NULL, f);
    stat(in_dir("a"), &st);
    assert_int_equal(st.st_mode & 0777, 0600);
    assert_int_equal(env->open(NULL, in_dir("a"), ENV_CREATE | ENV_EXCLUSIVE, &f, NULL),
                     T4_E_EXISTS);
    strcpy(to, in_dir("b"));
    assert_int_equal(env->rename(NULL, in_dir("a"), to, NULL), T4_OK);
    assert_int_equal(env->mkdir(NULL, in_dir("sub"), NULL), T4_OK);
    assert_int_equal(env->mkdir(NULL, in_dir("sub"), NULL), T4_OK);
    stat(in_dir("sub"), &st);
    assert_int_equal(st.st_mode & 0777, 0700);
    assert_int_equal(env->list(NULL, dir, count_name, &seen, NULL), T4_OK);
    assert_int_equal(seen, 3);
    assert_int_equal(env->unlink(NULL, in_dir("b"), NULL), T4_OK);
    assert_int_equal(env->unlink(NULL, in_dir("b"), NULL), T4_E_NOTFOUND);
}

static void
errors_name_the_file(void **state)
{
    struct error error;
    struct env_file *f;
    struct env_stat st;

    (void)state;
    assert_int_equal(env->open(NULL, in_dir("none"), 0, &f, &error), T4_E_NOTFOUND);
    assert_non_null(strstr(error.message, in_dir("none")));
    assert_int_equal(env->stat(NULL, in_dir("none"), &st, &error), T4_E_NOTFOUND);
    assert_int_equal(env->list(NULL, in_dir("none"), count_name, NULL, &error),
                     T4_E_NOTFOUND);
    assert_int_equal(env->sync_dir(NULL, in_dir("none"), &error), T4_E_NOTFOUND);
    assert_int_equal(env->open(NULL, in_dir("file"), ENV_CREATE, &f, &error), T4_OK);
    env->close(NULL, f);
    assert_int_equal(env->mkdir(NULL, in_dir("file"), &error), T4_E_IO);
    assert_non_null(strstr(error.message, "a file is in its place"));
    assert_int_equal(env->open(NULL, in_dir("file"), ENV_READONLY, &f, &error), T4_OK);
    assert_int_equal(env->pwrite(NULL, f, "x", 1, 0, &error), T4_E_IO);
    env->close(NULL, f);
}

static void
full_disk_is_nospace(void **state)
{
    struct error error;
    struct env_file *f;

    (void)state;
    assert_int_equal(env->open(NULL, "/dev/full", 0, &f, &error), T4_OK);
    assert_int_equal(env->pwrite(NULL, f, "x", 1, 0, &error), T4_E_NOSPACE);
    assert_non_null(strstr(error.message, "/dev/full"));
    env->close(NULL, f);
}

static void
lock_is_exclusive(void **state)
{
    struct env_file *a, *b;
    struct error error;

    (void)state;
    assert_int_equal(env->open(NULL, in_dir("lock"), ENV_CREATE, &a, NULL), T4_OK);
    assert_int_equal(env->open(NULL, in_dir("lock"), ENV_CREATE, &b, NULL), T4_OK);
    assert_int_equal(env->lock(NULL, a, &error), T4_OK);
    assert_int_equal(env->lock(NULL, b, &error), T4_E_BUSY);
    assert_non_null(strstr(error.message, "another process"));
    env->close(NULL, a);
    assert_int_equal(env->lock(NULL, b, &error), T4_OK);
    env->close(NULL, b);
}

static void
space_clocks_and_chance(void **state)
{
    uint64_t a = env->boot_ns(NULL), b = env->boot_ns(NULL), bytes;
    uint8_t x[16], y[16];

    (void)state;
    assert_true(b >= a);
    assert_int_equal(env->free_space(NULL, dir, &bytes, NULL), T4_OK);
    assert_true(bytes > 0);
    assert_true(env->wall_ns(NULL) > 1600000000u * 1000000000u);
    env->random(NULL, x, sizeof x);
    env->random(NULL, y, sizeof y);
    assert_memory_not_equal(x, y, sizeof x);
}

/* --- text --------------------------------------------------------------------------- */

static void
save(const char *path, const void *data, size_t n)
{
    FILE *out = fopen(path, "w");

    assert_non_null(out);
    assert_int_equal(fwrite(data, 1, n, out), n);
    assert_int_equal(fclose(out), 0);
}

/* The same two lines as editors, Windows and PowerShell save them. */
static void
text_in_any_form(void **state)
{
#define SAVED(text)                                                                      \
    {                                                                                    \
        text, sizeof text - 1                                                            \
    }
    static const struct {
        const char *bytes;
        size_t n;
    } forms[] = {
        SAVED("k = \xc3\xa4\xf0\x9f\x98\x80\nb\n"),
        SAVED("k = \xc3\xa4\xf0\x9f\x98\x80\r\nb\r\n"),
        SAVED("k = \xc3\xa4\xf0\x9f\x98\x80\nb"),
        SAVED("k = \xc3\xa4\xf0\x9f\x98\x80\rb"),
        SAVED("\xef\xbb\xbfk = \xc3\xa4\xf0\x9f\x98\x80\r\nb"),
        SAVED("\xff\xfek\0 \0=\0 \0\xe4\0\x3d\xd8\x00\xde\r\0\n\0b\0\r\0\n\0"),
        SAVED("\xfe\xff\0k\0 \0=\0 \0\xe4\xd8\x3d\xde\x00\0\n\0b"),
    };
    const char *path = in_dir("text");
    struct buffer text = {0};

    (void)state;
    for (size_t i = 0; i < sizeof forms / sizeof forms[0]; i++) {
        save(path, forms[i].bytes, forms[i].n);
        buffer_clear(&text);
        assert_int_equal(text_read_file(path, path, &text, NULL), T4_OK);
        assert_string_equal((char *)text.data, "k = \xc3\xa4\xf0\x9f\x98\x80\nb\n");
        assert_int_equal(text.len, strlen((char *)text.data));
    }
    save(path, "\xef\xbb=\xff\xfe", 5); /* no byte order mark: the bytes are unchanged */
    buffer_clear(&text);
    assert_int_equal(text_read_file(path, path, &text, NULL), T4_OK);
    assert_string_equal((char *)text.data, "\xef\xbb=\xff\xfe\n");
    save(path, "", 0);
    buffer_clear(&text);
    assert_int_equal(text_read_file(path, path, &text, NULL), T4_OK);
    assert_int_equal(text.len, 0);
    buffer_free(&text);
}

static void
no_text_is_refused_by_line(void **state)
{
    static const struct {
        const char *bytes;
        size_t n;
        const char *reason;
    } wrong[] = {
        {"a\nb\0c\n", 6, "the key, line 2: a NUL byte"},
        {"a\0\n\0", 4, "the key, line 1: a NUL byte"}, /* UTF-16 without a BOM */
        {"\xff\xfe\0\0a\0\0\0", 8, "the key, line 1: a NUL byte"}, /* UTF-32 */
        {"\xff\xfe\n\0a", 5, "the key, line 2: half a UTF-16 character"},
        {"\xff\xfe\0\xd8x\0", 6, "the key, line 1: half a UTF-16 character"},
        {"\xff\xfe\0\xdcx\0", 6, "the key, line 1: half a UTF-16 character"},
    };
    const char *path = in_dir("text");
    struct buffer text = {0};
    struct error error = {0};

    (void)state;
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        save(path, wrong[i].bytes, wrong[i].n);
        assert_int_equal(text_read_file(path, "the key", &text, &error), T4_E_INVALID);
        assert_memory_equal(error.message, wrong[i].reason, strlen(wrong[i].reason));
        assert_string_equal(error.hint, "save the file as UTF-8 text");
    }
    assert_int_equal(text_read_file(dir, "the key", &text, &error), T4_E_INVALID);
    assert_string_equal(error.message, "cannot read the key: Is a directory");
    assert_int_equal(text_read_file("/dev/null", "the key", &text, &error), T4_E_INVALID);
    assert_int_equal(truncate(path, (off_t)TEXT_FILE_MOST + 1), 0);
    assert_int_equal(text_read_file(path, "the key", &text, &error), T4_E_INVALID);
    assert_string_equal(error.message, "the key is longer than the limit of 4MiB");
    assert_int_equal(unlink(path), 0);
    assert_int_equal(text_read_file(path, "the key", &text, &error), T4_E_NOTFOUND);
    assert_string_equal(error.message, "cannot read the key: No such file or directory");
    buffer_free(&text);
}

static uint64_t
set_time(void *ns)
{
    return *(uint64_t *)ns;
}

static void
keep_event(void *events, enum log_level level, const char *event)
{
    (void)level;
    buffer_printf(events, "%s\n", event);
}

static void
tasks_are_logged_every_ten_seconds(void **state)
{
    uint64_t now = 0;
    struct env clock = {.state = &now, .boot_ns = set_time};
    struct buffer events = {0};
    struct log_sink sink = {.level = LOG_LEVEL_INFO, .write = keep_event, .arg = &events};
    struct task_list list;
    struct task task;

    (void)state;
    log_set_sink(&sink);
    task_list_init(&list, &clock, true);
    task_begin(&task, &list, "Snapshot");
    task_step(task_current(), "sorting", TASK_RECORDS, 20);
    for (now = SECOND; now <= 25 * SECOND; now += SECOND) {
        task_advance(task_current(), TASK_BYTES, 1000);
        task_advance(task_current(), TASK_RECORDS, 2);
    }
    task_end(&task);
    assert_null(task_current());
    task_list_destroy(&list);
    log_set_sink(NULL);
    buffer_append_u8(&events, '\0');
    assert_string_equal((const char *)events.data,
                        "still working task=Snapshot step=\"sorting: 18 of 20 records, "
                        "90%\" seconds=10\n"
                        "still working task=Snapshot step=\"sorting: 38 of 38 records, "
                        "100%\" seconds=20\n");
    buffer_free(&events);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(reads_what_was_written, set_up, tear_down),
        cmocka_unit_test_setup_teardown(names, set_up, tear_down),
        cmocka_unit_test_setup_teardown(errors_name_the_file, set_up, tear_down),
        cmocka_unit_test_setup_teardown(full_disk_is_nospace, set_up, tear_down),
        cmocka_unit_test_setup_teardown(lock_is_exclusive, set_up, tear_down),
        cmocka_unit_test_setup_teardown(space_clocks_and_chance, set_up, tear_down),
        cmocka_unit_test_setup_teardown(text_in_any_form, set_up, tear_down),
        cmocka_unit_test_setup_teardown(no_text_is_refused_by_line, set_up, tear_down),
        cmocka_unit_test(tasks_are_logged_every_ten_seconds),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
