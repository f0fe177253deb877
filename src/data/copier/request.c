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

#define PAGE 1000u
#define TRIES 8
#define FIRST_PAUSE_NS UINT64_C(100000000)
#define LONGEST_PAUSE_NS UINT64_C(5000000000)
#define TRIES_BEFORE_WORDS 3

/* [lock] */
static bool
must_end(const struct copier *c)
{
    return c->failure.status != T4_OK || c->is_cancelled;
}

/* Should there be another try after number `tries`?  Waits before it. */
static bool
again(struct copier *c, t4_status status, unsigned tries, const struct error *error)
{
    uint64_t ns = FIRST_PAUSE_NS << (tries - 1);
    bool stop;

    if (status != T4_E_UNAVAILABLE && status != T4_E_BUSY && status != T4_E_TIMEOUT &&
        status != T4_E_UNKNOWN && status != T4_E_IO)
        return false;
    if (tries >= TRIES)
        return false;
    if (tries == TRIES_BEFORE_WORDS)
        LOG_WARN("the object store does not answer properly; trying again", "reason",
                 error != NULL ? error->message : status_text(status), NULL);
    mutex_lock(&c->lock);
    if (!must_end(c))
        condition_wait_for(&c->pause, &c->lock,
                           ns < LONGEST_PAUSE_NS ? ns : LONGEST_PAUSE_NS);
    stop = must_end(c);
    mutex_unlock(&c->lock);
    return !stop;
}

t4_status
copier_get_tagged(struct copier *c, struct object_store *s, struct t4_slice key,
                  uint64_t limit, struct buffer *out, struct t4_object_info *info,
                  struct error *error)
{
    t4_status status;
    unsigned tries = 0;

    do {
        *info = (struct t4_object_info){.size = sizeof *info};
        buffer_clear(out);
        status = object_get(s, key, 0, T4_TO_THE_END, (size_t)limit,
                            c->options.timeout_ns, out, info, error);
    } while (status != T4_OK && again(c, status, ++tries, error));
    return status;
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
    t4_status status = copier_get_tagged(c, c->options.target, key, COPIER_OBJECT_MAX,
                                         out, version, error);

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
    t4_status status = copier_get_tagged(c, c->options.target, key, COPIER_OBJECT_MAX,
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
    t4_status status;
    unsigned tries = 0;

    if (old.tag_length > 0) {
        put.condition = T4_PUT_IF_MATCH;
        put.if_match = slice_of(old.tag, old.tag_length);
    }
    do {
        *version = (struct t4_object_info){.size = sizeof *version};
        status =
            object_put(c->options.target, &put, c->options.timeout_ns, version, error);
    } while (status != T4_OK && again(c, status, ++tries, error));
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
    t4_status status;
    unsigned tries = 0;

    do
        status = object_remove(c->options.target, keys, n, c->options.timeout_ns, error);
    while (status != T4_OK && again(c, status, ++tries, error));
    return status;
}

static t4_status
take(void *listing, struct t4_slice key, const struct t4_object_info *info)
{
    struct copier_listing *l = listing;

    buffer_append_counted(&l->page, key);
    buffer_append_u64(&l->page, info->length);
    buffer_append_counted(
        &l->page,
        slice_of(info->tag, info->tag_length <= T4_TAG_MAX ? info->tag_length : 0));
    return ++l->n <= PAGE ? T4_OK : T4_E_INTERNAL;
}

t4_status
copier_list_next(struct copier *c, struct copier_listing *l, struct error *error)
{
    t4_status status = T4_OK;
    struct byte_reader r;
    unsigned tries = 0;

    if (l->at == l->page.len && (l->n == 0 || l->n == PAGE)) {
        do {
            l->at = l->n = l->page.len = 0;
            status = object_list(l->store, l->prefix, buffer_slice(&l->key), PAGE,
                                 c->options.timeout_ns, take, l, error);
        } while (status != T4_OK && again(c, status, ++tries, error));
    }
    l->has_ended = status != T4_OK || l->at == l->page.len;
    if (l->has_ended)
        return status;
    r = reader_of(slice_of(l->page.data + l->at, l->page.len - l->at));
    buffer_clear(&l->key);
    buffer_append_slice(&l->key, reader_counted(&r));
    l->bytes = reader_u64(&r);
    l->tag = reader_counted(&r);
    l->at = l->page.len - reader_left(&r);
    return T4_OK;
}

void
copier_list_free(struct copier_listing *l)
{
    buffer_free(&l->key);
    buffer_free(&l->page);
}
