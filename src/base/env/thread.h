/*
 * thread.h - threads, mutexes and condition variables.
 *
 * A thin layer over pthread.  The system may refuse a thread, and each way to start one says
 * what happens then.  Any other failure is a bug, and stops the process with a message.
 *
 * With --enable-cassert a mutex knows which thread holds it, so a function whose contract says
 * [lock] begins with ASSERT(mutex_is_held(&x->lock)).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_THREAD_H
#define ENV_THREAD_H

#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

#include "base/assert.h"
#include "base/error.h"

/* The system's default follows `ulimit -s`, and could be less than nested scripts need. */
#define THREAD_STACK_BYTES ((size_t)8 << 20)

struct mutex {
    pthread_mutex_t m;
#ifdef T4_ASSERTIONS
    _Atomic pthread_t owner; /* 0: it is free */
#endif
};
struct condition {
    pthread_cond_t c; /* on CLOCK_MONOTONIC */
};
struct thread {
    pthread_t t;
    bool has_run; /* on its caller's thread */
};

void mutex_init(struct mutex *m);
void mutex_destroy(struct mutex *m);
void condition_init(struct condition *c);
void condition_destroy(struct condition *c);
/*
 * Waits at most `ns` nanoseconds (of CLOCK_MONOTONIC); returns false when the time is up.
 */
bool condition_wait_for(struct condition *c, struct mutex *m, uint64_t ns);
/*
 * Starts a thread with all signals blocked and with the caller's log sink.  name: at most
 * 15 characters, as ps -L shows it.  It waits while the system refuses (shortage.h), so a
 * thread that serves others uses one of the next three functions.
 */
void thread_start(struct thread *t, const char *name, void *(*fn)(void *), void *arg);
/* The same for a thread that we can do without.  False: the system has refused it. */
bool thread_try_start(struct thread *t, const char *name, void *(*fn)(void *), void *arg,
                      size_t stack_bytes);
/* For work that is parallel only for speed.  Without a thread, the caller runs fn itself. */
void thread_start_or_run(struct thread *t, const char *name, void *(*fn)(void *),
                         void *arg);
/*
 * Gets all of n threads or none, so that the caller's next n thread_start() need not wait.
 * A failure, or thread_release(), ends all that it has reserved and not used.
 */
t4_status thread_reserve(unsigned n, struct error *error);
void thread_release(void);
void thread_join(struct thread *t);
/* Instead of thread_join(), for a thread that nobody can wait for. */
void thread_detach(struct thread *t);

/* Does the calling thread hold it?  Only for ASSERT: it needs --enable-cassert. */
bool mutex_is_held(const struct mutex *m);

/* They note that the calling thread takes or releases the mutex. */
static inline void
mutex_taken(struct mutex *m)
{
    (void)m;
#ifdef T4_ASSERTIONS
    atomic_store_explicit(&m->owner, pthread_self(), memory_order_relaxed);
#endif
}

static inline void
mutex_given(struct mutex *m)
{
    (void)m;
#ifdef T4_ASSERTIONS
    ASSERT(mutex_is_held(m));
    atomic_store_explicit(&m->owner, 0, memory_order_relaxed);
#endif
}

static inline void
mutex_lock(struct mutex *m)
{
    ASSERT(!mutex_is_held(m)); /* it would wait for itself */
    pthread_mutex_lock(&m->m);
    mutex_taken(m);
}

static inline bool
mutex_try_lock(struct mutex *m)
{
    if (pthread_mutex_trylock(&m->m) != 0)
        return false;
    mutex_taken(m);
    return true;
}

static inline void
mutex_unlock(struct mutex *m)
{
    mutex_given(m);
    pthread_mutex_unlock(&m->m);
}

static inline void
condition_wait(struct condition *c, struct mutex *m)
{
    mutex_given(m);
    pthread_cond_wait(&c->c, &m->m);
    mutex_taken(m);
}

static inline void
condition_signal(struct condition *c)
{
    pthread_cond_signal(&c->c);
}

static inline void
condition_broadcast(struct condition *c)
{
    pthread_cond_broadcast(&c->c);
}

/*
 * Guards functions that only one thread at a time may run, without a lock.  Each such
 * function begins with ONE_THREAD(&x->writer), which applies until it returns.  With
 * --enable-cassert, the process ends if a second thread enters meanwhile.  The functions
 * may call each other.  Start with zeros.
 */
struct one_thread {
#ifdef T4_ASSERTIONS
    _Atomic pthread_t thread; /* 0: no thread is inside */
    uint32_t depth;           /* [thread] */
#endif
};

#ifdef T4_ASSERTIONS
#define ONE_THREAD(which)                                                                \
    struct one_thread *one_thread_inside                                                 \
        __attribute__((cleanup(one_thread_leave), unused)) =                             \
            one_thread_enter(which, __FILE__, __LINE__)
#else
#define ONE_THREAD(which) ((void)sizeof(which))
#endif

struct one_thread *one_thread_enter(struct one_thread *which, const char *file, int line);
void one_thread_leave(struct one_thread **inside);

#endif
