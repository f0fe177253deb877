/*
 * request.c - single requests, repeated while the store does not answer.
 *
 * Every write has a condition, and may arrive at any later time without harm.  So a request
 * without an answer can be given up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/copier/copier_int.h"

#define TRIES 8
#define FIRST_PAUSE_NS UINT64_C(100000000)
#define TRIES_BEFORE_WORDS 3

/* [lock] */
static bool
must_end(const struct copier *c)
{
    return c->failure.status != T4_OK || c->is_cancelled;
}

/* The failure of another request ends the pause, and this request. */
static bool
pause_unless_failed(void *copier, unsigned tries, uint64_t ns, struct error *error)
{
    struct copier *c = copier;
    bool stop;

    if (tries == TRIES_BEFORE_WORDS && error != NULL)
        LOG_WARN("the object store does not answer properly; trying again", "reason",
                 error->message, NULL);
    mutex_lock(&c->lock);
    if (!must_end(c))
        condition_wait_for(&c->pause, &c->lock, ns);
    stop = must_end(c);
    mutex_unlock(&c->lock);
    return !stop;
}

static struct object_policy
policy_of(struct copier *c)
{
    return (struct object_policy){.timeout_ns = c->options.timeout_ns,
                                  .tries = TRIES,
                                  .first_pause_ns = FIRST_PAUSE_NS,
                                  .may_arrive_twice = true,
                                  .pause = pause_unless_failed,
                                  .arg = c};
}

t4_status
copier_get_tagged(struct copier *c, struct object_store *s, struct t4_slice key,
                  uint64_t limit, struct buffer *out, struct t4_object_info *info,
                  struct error *error)
{
    const struct object_policy policy = policy_of(c);

    *info = (struct t4_object_info){.size = sizeof *info};
    buffer_clear(out);
    return object_get(s, key, 0, T4_TO_THE_END, (size_t)limit, &policy, out, info, error);
}

t4_status
copier_get(struct copier *c, struct object_store *s, struct t4_slice key, uint64_t limit,
           struct buffer *out, struct error *error)
{
    return copier_get_tagged(c, s, key, limit, out, &(struct t4_object_info){0}, error);
}

t4_status
copier_get_version(struct copier *c, struct t4_slice key, struct buffer *out,
                   struct t4_object_info *version, struct error *error)
{
    t4_status status = copier_get_tagged(c, c->options.target, key, STORE_OBJECT_MAX, out,
                                         version, error);

    if (status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
        return status;
    version->tag_length = 0; /* a damaged object then fails the next swap */
    buffer_clear(out);
    return T4_OK;
}

static t4_status
compare(struct copier *c, struct t4_slice key, struct t4_slice body,
        struct t4_object_info *version, struct error *error)
{
    struct buffer other = {0};
    t4_status status = copier_get_tagged(c, c->options.target, key, STORE_OBJECT_MAX,
                                         &other, version, error);

    if (status == T4_E_CORRUPT ||
        (status == T4_OK && !slice_equal(buffer_slice(&other), body)))
        status = error_set(
            error, T4_E_PRECONDITION,
            "%s already has an object %.*s, but with other bytes than the source",
            object_url(c->options.target), (int)key.len, (const char *)key.data);
    buffer_free(&other);
    return status;
}

t4_status
copier_swap(struct copier *c, struct t4_slice key, struct t4_slice body,
            struct t4_object_info *version, struct error *error)
{
    struct t4_object_info old = *version;
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_IF_ABSENT, .key = key, .body = body};
    const struct object_policy policy = policy_of(c);
    t4_status status;

    if (old.tag_length > 0) {
        put.condition = T4_PUT_IF_MATCH;
        put.if_match = slice_of(old.tag, old.tag_length);
    }
    *version = (struct t4_object_info){.size = sizeof *version};
    status = object_put(c->options.target, &put, &policy, version, error);
    return status == T4_E_PRECONDITION ? compare(c, key, body, version, error) : status;
}

t4_status
copier_create(struct copier *c, struct t4_slice key, struct t4_slice body, bool there,
              struct error *error)
{
    struct t4_object_info none = {0};

    return there ? compare(c, key, body, &none, error)
                 : copier_swap(c, key, body, &none, error);
}

t4_status
copier_replace(struct copier *c, struct t4_slice key, struct t4_slice body,
               struct error *error)
{
    struct t4_object_info version;
    struct buffer old = {0};
    t4_status status = copier_get_version(c, key, &old, &version, error);

    if (status == T4_OK &&
        (version.tag_length == 0 || !slice_equal(buffer_slice(&old), body)))
        status = copier_swap(c, key, body, &version, error);
    buffer_free(&old);
    return status;
}

t4_status
copier_remove(struct copier *c, const struct t4_slice *keys, size_t n,
              struct error *error)
{
    const struct object_policy policy = policy_of(c);

    return object_remove(c->options.target, keys, n, &policy, error);
}

t4_status
copier_list_next(struct copier *c, struct object_cursor *l, struct error *error)
{
    const struct object_policy policy = policy_of(c);

    return object_cursor_next(l, &policy, error);
}
