/*
 * assert_test.c - a failed check ends the process and reports its location.
 *
 * The expensive checks exist only with --enable-cassert. Each case runs in a child,
 * because it is meant to die.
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

#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/assert.h"
#include "base/env/thread.h"

#ifdef T4_ASSERTIONS
#define HAS_ASSERTIONS true
#else
#define HAS_ASSERTIONS false
#endif

/* Captures the child's standard error. Returns true if the child aborted. */
static bool
dies(void (*fn)(void), char *said, size_t n)
{
    const struct rlimit no_core = {0, 0};
    size_t length = 0;
    ssize_t got;
    int ends[2], status;
    pid_t child;

    assert_int_equal(pipe(ends), 0);
    child = fork();
    if (child == 0) {
        setrlimit(RLIMIT_CORE, &no_core);
        signal(SIGABRT, SIG_DFL); /* cmocka has a handler */
        dup2(ends[1], STDERR_FILENO);
        fn();
        _exit(0);
    }
    close(ends[1]);
    while ((got = read(ends[0], said + length, n - 1 - length)) > 0)
        length += (size_t)got;
    said[length] = '\0';
    close(ends[0]);
    assert_int_equal(waitpid(child, &status, 0), child);
    return WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT;
}

/*
 * The child must die with this message if the build has the check, or else exit cleanly.
 */
static void
expect(void (*fn)(void), bool checked, const char *words)
{
    char said[1024];

    assert_int_equal(dies(fn, said, sizeof said), checked);
    if (checked && strstr(said, words) == NULL)
        fail_msg("\"%s\" is not in \"%s\"", words, said);
    if (!checked)
        assert_string_equal(said, "");
}

static int calls;

static bool
fails(void)
{
    calls++;
    return false;
}

enum { LINE_OF_CHECK = __LINE__ + 5 };

static void
broken_check(void)
{
    CHECK(calls > 0);
}

static void
broken_assertion(void)
{
    ASSERT(fails());
}

static void
a_failed_check_names_file_line_and_condition(void **state)
{
    char place[80];

    (void)state;
    snprintf(place, sizeof place,
             "t4: bug at regress/unit/assert_test.c:%d: ", LINE_OF_CHECK);
    expect(broken_check, true, place);
    expect(broken_check, true, "this does not hold: calls > 0; stopping\n");
    expect(broken_assertion, HAS_ASSERTIONS, "this does not hold: fails(); stopping\n");
}

static void
a_condition_without_checks_is_not_evaluated(void **state)
{
    (void)state;
    if (!HAS_ASSERTIONS)
        broken_assertion();
    assert_int_equal(calls, 0);
}

static struct mutex lock;
static struct one_thread writer;

static void
needs_the_lock(void)
{
    ASSERT(mutex_is_held(&lock));
}

static void
calls_without_the_lock(void)
{
    mutex_init(&lock);
    needs_the_lock();
}

static void *
other_thread(void *arg)
{
    (void)arg;
    needs_the_lock();
    return NULL;
}

static void
calls_while_another_thread_has_the_lock(void)
{
    struct thread other;

    mutex_init(&lock);
    mutex_lock(&lock);
    thread_start(&other, "other", other_thread, NULL);
    thread_join(&other);
}

static void
keeps_the_contract(void)
{
    struct condition c;

    mutex_init(&lock);
    condition_init(&c);
    mutex_lock(&lock);
    needs_the_lock();
    condition_wait_for(&c, &lock, 1);
    needs_the_lock();
    mutex_unlock(&lock);
    if (mutex_try_lock(&lock))
        needs_the_lock();
    mutex_unlock(&lock);
    mutex_destroy(&lock);
}

static void
a_lock_knows_its_owner(void **state)
{
    (void)state;
    expect(calls_without_the_lock, HAS_ASSERTIONS, "mutex_is_held(&lock)");
    expect(calls_while_another_thread_has_the_lock, HAS_ASSERTIONS,
           "mutex_is_held(&lock)");
    expect(keeps_the_contract, false, "");
}

static void
inner(void)
{
    ONE_THREAD(&writer);
}

static void *
comes_too(void *arg)
{
    (void)arg;
    inner();
    return NULL;
}

static void
two_at_once(void)
{
    struct thread other;
    ONE_THREAD(&writer);

    inner(); /* the same thread may re-enter */
    thread_start(&other, "other", comes_too, NULL);
    thread_join(&other);
}

static void
one_after_the_other(void)
{
    struct thread other;

    inner();
    thread_start(&other, "other", comes_too, NULL);
    thread_join(&other);
    inner();
}

static void
a_second_thread_is_found(void **state)
{
    (void)state;
    expect(two_at_once, HAS_ASSERTIONS, "one thread at a time");
    expect(one_after_the_other, false, "");
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_failed_check_names_file_line_and_condition),
        cmocka_unit_test(a_condition_without_checks_is_not_evaluated),
        cmocka_unit_test(a_lock_knows_its_owner),
        cmocka_unit_test(a_second_thread_is_found),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
