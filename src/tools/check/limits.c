/*
 * limits.c - deadlines, cancelling, callbacks that stop, and large bodies.
 *
 * TIMEOUT and CANCELLED must be true: the request was certainly not carried out.  A call
 * must end soon after its deadline.  5 s are allowed, which is a lot, so that slow
 * machines pass.
 *
 * Entry point: check_limits().  Runs on: the thread of the check; another one cancels
 * calls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "tools/check/check_int.h"

#define LARGE ((size_t)32 << 20)
#define PATIENCE_NS (5 * SECOND)

/* --- one call of each kind ---------------------------------------------------------- */

enum kind { KIND_PUT, KIND_GET, KIND_HEAD, KIND_REMOVE, KIND_LIST, KINDS };
static const char *const kind_names[] = {"put", "get", "head", "remove", "list"};

static t4_status
drop_bytes(void *arg, struct t4_slice part)
{
    *(uint64_t *)arg += part.len;
    return T4_OK;
}

static t4_status
drop_name(void *, struct t4_slice, const struct t4_object_info *)
{
    return T4_OK;
}

static void
call_kind(struct world *w, struct answer *a, enum kind kind, struct t4_call *call,
          const char *name)
{
    uint8_t buffer[CHECK_KEY_MAX];
    struct t4_slice key = world_key(w, buffer, slice_str(name));
    const struct t4_put request = {
        .size = sizeof request, .key = key, .body = slice_str("new")};
    uint64_t bytes = 0;

    switch (kind) {
    case KIND_PUT: a->status = w->ops->put(w->handle, call, &request, &a->info); break;
    case KIND_GET:
        a->status = w->ops->get(w->handle, call, key, 0, T4_TO_THE_END, drop_bytes,
                                &bytes, &a->info);
        break;
    case KIND_HEAD: a->status = w->ops->head(w->handle, call, key, &a->info); break;
    case KIND_REMOVE: a->status = w->ops->remove(w->handle, call, &key, 1); break;
    case KIND_LIST:
        a->status =
            w->ops->list(w->handle, call, key, slice_of(NULL, 0), 10, drop_name, NULL);
        break;
    case KINDS: break;
    }
}

static void
check_too_late(struct world *w)
{
    static const int32_t yes = 1;
    struct answer a = {0};

    world_put(w, &a, "late/there", "old");
    for (int k = 0; k < KINDS; k++) {
        struct t4_call call = check_call(&a, posix_now_ns() - SECOND, NULL);

        call_kind(w, &a, (enum kind)k, &call, "late/there");
        world_answer(w, &a, T4_E_TIMEOUT, "%s with a deadline in the past",
                     kind_names[k]);
        call = check_call(&a, posix_now_ns() + 60 * SECOND, &yes);
        call_kind(w, &a, (enum kind)k, &call, "late/there");
        world_answer(w, &a, T4_E_CANCELLED, "%s that is cancelled before it begins",
                     kind_names[k]);
        call = check_call(&a, 0, NULL);
        call_kind(w, &a, (enum kind)k, &call, "late/never");
        world_answer(w, &a, T4_OK, "%s without a deadline", kind_names[k]);
    }
    world_body(w, "late/there", "old", "none of them had an effect");
}

/* --- large bodies ------------------------------------------------------------------- */

static uint8_t *
make_large(void)
{
    uint8_t *bytes = mem_alloc(LARGE);
    uint64_t x = 88172645463325252u;

    for (size_t i = 0; i < LARGE; i += 8) {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        memcpy(bytes + i, &x, 8);
    }
    return bytes;
}

static void
check_large(struct world *w, const uint8_t *bytes)
{
    struct answer a = {0};
    size_t middle = LARGE / 2 - 12345, n = 1234567;

    world_answer(w,
                 (world_put_if(w, &a, "large", slice_of(bytes, LARGE), T4_PUT_IF_ABSENT,
                               slice_of(NULL, 0)),
                  &a),
                 T4_OK, "create-if-absent of 32 MiB");
    /* A store may refuse at once and close the connection, which can lose its response. */
    for (unsigned tries = 0; tries < 10; tries++) {
        world_put_if(w, &a, "large", slice_of(bytes, LARGE), T4_PUT_IF_ABSENT,
                     slice_of(NULL, 0));
        if (a.status != T4_E_UNKNOWN)
            break;
    }
    world_answer(w, &a, T4_E_PRECONDITION, "the same again");
    world_answer(w, (world_get(w, &a, "large"), &a), T4_OK, "get of 32 MiB");
    check_ok(w->check,
             a.body.len == LARGE && a.info.length == LARGE &&
                 memcmp(a.body.data, bytes, LARGE) == 0,
             "it returns the bytes of the put");
    world_answer(w, (world_get_range(w, &a, "large", middle, n), &a), T4_OK,
                 "get of a range of it");
    check_ok(w->check, a.body.len == n && memcmp(a.body.data, bytes + middle, n) == 0,
             "it returns the bytes of that range");
    world_answer(w,
                 (world_put_if(w, &a, "large", slice_of(bytes + 1, LARGE - 1),
                               T4_PUT_IF_MATCH, slice_of(a.info.tag, a.info.tag_length)),
                  &a),
                 T4_OK, "if-match of 32 MiB minus one byte");
    world_answer(w, (world_head(w, &a, "large"), &a), T4_OK, "head of it");
    check_ok(w->check, a.info.length == LARGE - 1, "it says the new length");
    check_answer_free(&a);
}

/* Checks that the object's state agrees with the status. */
static bool
told_the_truth(struct world *w, t4_status st, t4_status excuse, const char *name)
{
    struct answer a = {0};
    t4_status there = world_head(w, &a, name);

    if (st == T4_OK)
        return there == T4_OK && a.info.length == LARGE;
    if (st == excuse)
        return there == T4_E_NOTFOUND;
    return st == T4_E_UNKNOWN;
}

static void
check_short_deadline(struct world *w, const uint8_t *bytes)
{
    uint8_t buffer[CHECK_KEY_MAX];
    struct t4_put request = {.size = sizeof request,
                             .condition = T4_PUT_IF_ABSENT,
                             .body = slice_of(bytes, LARGE)};
    struct answer a = {0};
    bool in_time = true, true_answers = true;
    unsigned late = 0;
    char name[32];

    for (unsigned ms = 1; ms <= 64; ms *= 4) {
        uint64_t deadline = posix_now_ns() + ms * MILLISECOND;
        struct t4_call call = check_call(&a, deadline, NULL);

        snprintf(name, sizeof name, "deadline/%u", ms);
        request.key = world_key(w, buffer, slice_str(name));
        a.status = w->ops->put(w->handle, &call, &request, &a.info);
        in_time = in_time && posix_now_ns() < deadline + PATIENCE_NS;
        late += a.status != T4_OK;
        if (!told_the_truth(w, a.status, T4_E_TIMEOUT, name)) {
            check_note(w->check, "a put of 32 MiB within %u ms returned: %s; %s", ms,
                       status_text(a.status), a.error.message);
            true_answers = false;
        }
    }
    if (!in_time) /* this machine may be overloaded */
        check_doubt(w->check);
    check_ok(w->check, in_time, "a put of 32 MiB ends soon after its deadline");
    check_ok(w->check, true_answers,
             "and its status says truly whether it was carried out");
    check_note(w->check, "%u of 4 puts of 32 MiB did not end in time", late);
}

/* --- cancelling --------------------------------------------------------------------- */

struct canceller {
    struct mutex lock;
    struct condition changed;
    struct thread thread;
    int32_t cancelled;
    uint64_t at_ns;
};

/* Cancels a little after the call began; the call may or may not have ended by then. */
static void *
cancel_soon(void *arg)
{
    struct canceller *c = arg;

    mutex_lock(&c->lock);
    condition_wait_for(&c->changed, &c->lock, 5 * MILLISECOND);
    mutex_unlock(&c->lock);
    __atomic_store_n(&c->at_ns, posix_now_ns(), __ATOMIC_RELEASE);
    __atomic_store_n(&c->cancelled, 1, __ATOMIC_RELEASE);
    return NULL;
}

static void
check_cancelled_put(struct world *w, const uint8_t *bytes)
{
    struct canceller c = {0};
    uint8_t buffer[CHECK_KEY_MAX];
    struct answer a = {0};
    const struct t4_put request = {.size = sizeof request,
                                   .condition = T4_PUT_IF_ABSENT,
                                   .key = world_key(w, buffer, slice_str("cancel/put")),
                                   .body = slice_of(bytes, LARGE)};
    struct t4_call call = check_call(&a, posix_now_ns() + 60 * SECOND, &c.cancelled);
    uint64_t end;

    mutex_init(&c.lock);
    condition_init(&c.changed);
    thread_start(&c.thread, "check-cancel", cancel_soon, &c);
    a.status = w->ops->put(w->handle, &call, &request, &a.info);
    end = posix_now_ns();
    thread_join(&c.thread);
    if (end >= c.at_ns + PATIENCE_NS)
        check_doubt(w->check);
    check_ok(w->check, end < c.at_ns + PATIENCE_NS,
             "a put of 32 MiB ends soon after it is cancelled");
    if (!check_ok(w->check, told_the_truth(w, a.status, T4_E_CANCELLED, "cancel/put"),
                  "and its status says truly whether it was carried out"))
        check_note(w->check, "status: %s; %s", status_text(a.status), a.error.message);
    condition_destroy(&c.changed);
    mutex_destroy(&c.lock);
}

struct stopper {
    uint64_t calls, bytes;
    int32_t cancelled;
    t4_status answer;
};

static t4_status
stop(void *arg, struct t4_slice part)
{
    struct stopper *s = arg;

    s->calls++;
    s->bytes += part.len;
    __atomic_store_n(&s->cancelled, s->answer == T4_OK, __ATOMIC_RELEASE);
    return s->answer;
}

static void
check_stopped_get(struct world *w)
{
    uint8_t buffer[CHECK_KEY_MAX];
    struct t4_slice key = world_key(w, buffer, slice_str("large"));
    struct stopper refuses = {.answer = T4_E_CORRUPT}, cancels = {.answer = T4_OK};
    struct answer a = {0};
    struct t4_call call = check_call(&a, posix_now_ns() + 60 * SECOND, NULL);

    a.status =
        w->ops->get(w->handle, &call, key, 0, T4_TO_THE_END, stop, &refuses, &a.info);
    world_answer(w, &a, T4_E_CORRUPT, "a get ends with the callback's error");
    check_ok(w->check, refuses.calls == 1, "and does not call the callback again");
    call = check_call(&a, posix_now_ns() + 60 * SECOND, &cancels.cancelled);
    a.status =
        w->ops->get(w->handle, &call, key, 0, T4_TO_THE_END, stop, &cancels, &a.info);
    check_ok(w->check,
             a.status == T4_E_CANCELLED ||
                 (a.status == T4_OK && cancels.bytes == LARGE - 1),
             "a get of 32 MiB that is cancelled returns CANCELLED or everything");
}

void
check_limits(struct world *w)
{
    uint8_t *bytes = make_large();
    struct answer a = {0};

    world_put(w, &a, "late/never", "x");
    check_too_late(w);
    check_large(w, bytes);
    check_stopped_get(w);
    check_short_deadline(w, bytes);
    check_cancelled_put(w, bytes);
    mem_free(bytes);
}
