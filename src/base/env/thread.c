/*
 * thread.c - threads, mutexes and condition variables on top of pthread.  See thread.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* pthread_setname_np */
#endif
#include "base/env/thread.h"

#include <errno.h>
#include <signal.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/env/pace.h"
#include "base/log.h"
#include "base/log_writer.h"
#include "base/memory.h"
#include "base/shortage.h"

static void
check(int rc, const char *what)
{
    if (rc != 0)
        log_writer_abort("t4: %s: %s; stopping", what, strerror(rc));
}

void
mutex_init(struct mutex *m)
{
    check(pthread_mutex_init(&m->m, NULL), "cannot create a mutex");
#ifdef T4_ASSERTIONS
    atomic_init(&m->owner, 0);
#endif
}

void
mutex_destroy(struct mutex *m)
{
#ifdef T4_ASSERTIONS
    CHECK(atomic_load(&m->owner) == 0);
#endif
    pthread_mutex_destroy(&m->m);
}

void
condition_init(struct condition *c)
{
    pthread_condattr_t attr;

    check(pthread_condattr_init(&attr), "cannot create a condition variable");
    check(pthread_condattr_setclock(&attr, CLOCK_MONOTONIC), "cannot set a clock");
    check(pthread_cond_init(&c->c, &attr), "cannot create a condition variable");
    pthread_condattr_destroy(&attr);
}

void
condition_destroy(struct condition *c)
{
    pthread_cond_destroy(&c->c);
}

bool
condition_wait_for(struct condition *c, struct mutex *m, uint64_t ns)
{
    struct timespec until;
    int rc;

    clock_gettime(CLOCK_MONOTONIC, &until);
    ns += (uint64_t)until.tv_nsec;
    until.tv_sec += (time_t)(ns / 1000000000u);
    until.tv_nsec = (long)(ns % 1000000000u);
    mutex_given(m);
    rc = pthread_cond_timedwait(&c->c, &m->m, &until);
    mutex_taken(m);
    return rc != ETIMEDOUT;
}

#ifdef T4_ASSERTIONS
bool
mutex_is_held(const struct mutex *m)
{
    return atomic_load_explicit(&m->owner, memory_order_relaxed) == pthread_self();
}

struct one_thread *
one_thread_enter(struct one_thread *which, const char *file, int line)
{
    pthread_t nobody = 0;

    if (atomic_load(&which->thread) != pthread_self() &&
        !atomic_compare_exchange_strong(&which->thread, &nobody, pthread_self()))
        assert_failed(file, line, "one thread at a time");
    which->depth++;
    return which;
}

void
one_thread_leave(struct one_thread **inside)
{
    if (--(*inside)->depth == 0)
        atomic_store(&(*inside)->thread, 0);
}
#endif

struct start {
    void *(*fn)(void *);
    void *arg;
    const struct log_sink *sink; /* of the thread that called thread_start() */
    bool inherits_pace;
};

static void *
thread_main(void *arg)
{
    struct start s = *(struct start *)arg;

    mem_free(arg);
    log_set_sink(s.sink);
    if (s.inherits_pace)
        pace_reset();
    return s.fn(s.arg);
}

static int
create(struct thread *t, const char *name, void *(*fn)(void *), void *arg,
       size_t stack_bytes)
{
    struct start *s = mem_alloc(sizeof *s);
    sigset_t all, before;
    pthread_attr_t attributes;
    int rc;

    *s = (struct start){fn, arg, log_get_sink(), pace_is_set()};

    /*
     * Only the main thread handles signals.  A new thread inherits the mask, so block
     * them first.  A blocked memory fault would end the process without its handler, and
     * so would a blocked abort() since glibc 2.41.
     */
    sigfillset(&all);
    sigdelset(&all, SIGSEGV);
    sigdelset(&all, SIGBUS);
    sigdelset(&all, SIGABRT);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, stack_bytes);
    t->has_run = false;
    rc = pthread_create(&t->t, &attributes, thread_main, s);
    pthread_attr_destroy(&attributes);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc == 0)
        pthread_setname_np(t->t, name);
    else
        mem_free(s);
    return rc;
}

/* A reserved thread.  It frees this once it has been called. */
struct spare {
    struct thread thread;
    struct spare *next;
    struct mutex lock;
    struct condition called;
    struct start start; /* [lock] */
};

static _Thread_local struct spare *spares;

static void
spare_free(struct spare *s)
{
    condition_destroy(&s->called);
    mutex_destroy(&s->lock);
    mem_free(s);
}

static void *
spare_main(void *arg)
{
    struct spare *s = arg;
    struct start start;

    mutex_lock(&s->lock);
    while (s->start.fn == NULL)
        condition_wait(&s->called, &s->lock);
    start = s->start;
    mutex_unlock(&s->lock);
    spare_free(s);
    log_set_sink(start.sink);
    return start.fn(start.arg);
}

static void
call_spare(struct thread *t, void *(*fn)(void *), void *arg)
{
    struct spare *s = spares;

    spares = s->next;
    *t = s->thread;
    mutex_lock(&s->lock);
    s->start = (struct start){.fn = fn, .arg = arg, .sink = log_get_sink()};
    condition_signal(&s->called);
    mutex_unlock(&s->lock);
}

t4_status
thread_reserve(unsigned n, struct error *error)
{
    while (n-- > 0) {
        struct spare *s = mem_zalloc(sizeof *s);

        mutex_init(&s->lock);
        condition_init(&s->called);
        if (create(&s->thread, "t4-spare", spare_main, s, THREAD_STACK_BYTES) != 0) {
            spare_free(s);
            thread_release();
            shortage_note(RESOURCE_THREADS);
            return shortage_error(RESOURCE_THREADS, error);
        }
        s->next = spares;
        spares = s;
    }
    return T4_OK;
}

static void *
do_nothing(void *arg)
{
    return arg;
}

void
thread_release(void)
{
    for (struct thread t; spares != NULL; thread_join(&t))
        call_spare(&t, do_nothing, NULL);
}

void
thread_start(struct thread *t, const char *name, void *(*fn)(void *), void *arg)
{
    uint64_t waited_ns = 0;

    if (spares != NULL) {
        pthread_setname_np(spares->thread.t, name);
        call_spare(t, fn, arg);
        return;
    }
    while (create(t, name, fn, arg, THREAD_STACK_BYTES) != 0)
        shortage_wait(RESOURCE_THREADS, &waited_ns);
}

void
thread_start_or_run(struct thread *t, const char *name, void *(*fn)(void *), void *arg)
{
    if (create(t, name, fn, arg, THREAD_STACK_BYTES) == 0)
        return;
    t->has_run = true;
    fn(arg);
}

bool
thread_try_start(struct thread *t, const char *name, void *(*fn)(void *), void *arg,
                 size_t stack_bytes)
{
    return create(t, name, fn, arg, stack_bytes) == 0;
}

void
thread_join(struct thread *t)
{
    if (!t->has_run)
        check(pthread_join(t->t, NULL), "cannot join a thread");
}

void
thread_detach(struct thread *t)
{
    check(pthread_detach(t->t), "cannot detach a thread");
}
