/*
 * hosted.c - asks a host for a lock, and swaps `endpoints`.  See hosted.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/hosted.h"

#include <stdio.h>

#include "base/assert.h"
#include "base/units.h"
#include "log/objectlog/objectlog_int.h"

#define HANDOVER_NS (60 * SECOND)
#define ASK_AGAIN_NS (3 * SECOND) /* more claims would only disturb the release */
/* An idle leader with members reads the lock once a minute (cluster_defaults()). */
#define MEMBERS_PATIENCE_NS (75 * SECOND)
#define OPERATOR_NS (600 * SECOND) /* to start and stop the servers */
#define PAUSE_STEP 3u              /* at most 200 ms */
#define SWAPS_MAX 20u

/* Without a lease and with every write in the store, a fence takes the lock safely. */
static bool
needs_handover(const struct lock_object *l)
{
    return lock_is_hosted(l) && l->data_format >= DATA_FORMAT_CLAIMS &&
           (l->rule == RULE_LOCAL || l->lease_ms > 0);
}

t4_status
objectlog_await_handover(struct objectlog *c, uint64_t *silent_ns, struct error *error)
{
    const struct lock_object *lock = &c->leader;
    uint64_t began = env_now_ns(c->options.env), ask_at = began, counter = 0;
    t4_status status = T4_OK;

    *silent_ns = 0;
    while (status == T4_OK && needs_handover(lock)) {
        uint64_t now = env_now_ns(c->options.env);
        uint64_t patience = lock->n_members > 0 ? MEMBERS_PATIENCE_NS
                            : lock->rule == RULE_LOCAL
                                ? 3 * HOSTED_LOOK_NS
                                : lock->lease_ms * MILLISECOND * 5 / 4;

        if (lock->claimant == 0 && now >= ask_at) {
            struct lock_object next = *lock;

            next.claimant = HANDOVER_CLAIMANT;
            status = objectlog_swap_lock(c, &next, TRY, error);
            if (status != T4_OK && status != T4_E_PRECONDITION)
                return status;
            now = env_now_ns(c->options.env);
            ask_at = now + ASK_AGAIN_NS;
        }
        if (lock->counter != counter)
            *silent_ns = now;
        counter = lock->counter;
        if ((lock->claimant != 0 && now - *silent_ns >= patience) ||
            now - began >= HANDOVER_NS + patience)
            return T4_OK;
        status = objectlog_pause(c, PAUSE_STEP, error);
        if (status == T4_OK)
            status = objectlog_look_at_lock(c, error);
    }
    *silent_ns = 0;
    return status;
}

t4_status
objectlog_take_from_host(struct objectlog *c, uint64_t *term, struct error *error)
{
    const char *own = c->options.address;
    char address[ADDRESS_BYTES];
    t4_status status;

    CHECK(lock_is_hosted(&c->leader));
    snprintf(address, sizeof address, "%s" HOSTED_SUFFIX, own);
    c->options.address = address;
    status = objectlog_take_over(c, term, error);
    c->options.address = own;
    return status;
}

/* Returns what the operator has to do next. */
static const char *
ask_voters(struct objectlog *c, uint64_t *ask_at)
{
    struct lock_object next = c->leader;

    if (!lock_has_votes(&next))
        return "waiting for you to stop the servers, which now elect through the lock";
    if (next.claimant != HANDOVER_CLAIMANT && env_now_ns(c->options.env) >= *ask_at) {
        next.claimant = HANDOVER_CLAIMANT;
        (void)objectlog_swap_lock(c, &next, TRY, &(struct error){0});
        *ask_at = env_now_ns(c->options.env) + ASK_AGAIN_NS;
    }
    return "waiting for the servers to suspend --elections=majority, which takes up to a "
           "minute; start them if they are stopped";
}

t4_status
objectlog_await_voters(struct objectlog *c, objectlog_waiting_fn *waiting, void *arg,
                       struct error *error)
{
    uint64_t ask_at = 0, until = env_now_ns(c->options.env) + OPERATOR_NS;
    const char *said = NULL;
    t4_status status = T4_OK;

    while (status == T4_OK && !c->leader.released && c->leader.move == MOVE_NONE) {
        const char *step = ask_voters(c, &ask_at);

        if (!waiting(arg, step != said ? step : NULL) ||
            env_now_ns(c->options.env) >= until) {
            error_set(error, T4_E_PRECONDITION, "gave up %s", step);
            return error_hint(error,
                              "repeat the command; otherwise the servers return to "
                              "that mode by themselves");
        }
        said = step;
        status = objectlog_pause(c, PAUSE_STEP + 2, error);
        if (status == T4_OK)
            status = objectlog_look_at_lock(c, error);
    }
    return status;
}

static t4_status
edit_once(struct objectlog *c, hosted_edit_fn *edit, void *arg, struct hosted_list *l,
          struct error *error)
{
    struct tag tag;
    t4_status status =
        objectlog_get(c, ENDPOINTS_KEY, BRANCH_OBJECT_MAX, &c->object, &tag, TRY, error);
    bool exists = status == T4_OK;

    hosted_list_free(l);
    if (!exists && status != T4_E_NOTFOUND)
        return status;
    status = exists ? hosted_list_decode(buffer_slice(&c->object), l) : T4_OK;
    if (status != T4_OK)
        hosted_list_free(l);
    if (status == T4_E_UNSUPPORTED)
        return objectlog_damaged(ENDPOINTS_KEY, status, error);
    if (!edit(arg, l))
        return T4_OK;
    hosted_list_encode(&c->scratch, l);
    if (c->scratch.len > BRANCH_OBJECT_MAX)
        return error_set(error, T4_E_NOSPACE, "the server has too many branches");
    return objectlog_put(c, ENDPOINTS_KEY, buffer_slice(&c->scratch),
                         exists ? &tag : NULL, objectlog_is_buffer, &c->scratch, TRY,
                         &c->object, &tag, error);
}

t4_status
objectlog_edit_hosted(struct objectlog *c, hosted_edit_fn *edit, void *arg,
                      struct hosted_list *l, struct error *error)
{
    for (unsigned tries = 1;; tries++) {
        t4_status status = edit_once(c, edit, arg, l, error);

        if (status != T4_E_PRECONDITION || tries == SWAPS_MAX)
            return status;
        if (objectlog_pause(c, PAUSE_STEP, error) != T4_OK)
            return T4_E_CANCELLED;
    }
}
