/*
 * spy_store.h - counts and disturbs the test's own requests to a store, and compares contents.
 *
 * Requests of other threads pass untouched, so a sweep over all requests is deterministic.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_SPY_STORE_H
#define UNIT_SPY_STORE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <jansson.h>
#include <stdio.h>

#include "engine_bed.h"
#include "plugin/object/object.h"
#include "scratch.h"

#define SPY_NOTHING T4_E_EXISTS /* makes a listing empty */

static struct t4_object_ops spied_ops;
static _Thread_local struct spy {
    /* Runs before a (p)ut, (g)et, (l)ist or (r)emove.  Any status but OK is the response. */
    t4_status (*act)(char kind, struct t4_slice key);
    unsigned at; /* only before this request; 0: before each */
    unsigned requests, puts, removes;
    size_t last_removed; /* keys in the latest removal */
} spy;

static inline t4_status
spy_note(char kind, struct t4_slice key)
{
    spy.requests++;
    spy.puts += kind == 'p';
    spy.removes += kind == 'r';
    return spy.act != NULL && (spy.at == 0 || spy.at == spy.requests) ? spy.act(kind, key)
                                                                      : T4_OK;
}

/* No caller repeats a request after this response. */
static inline t4_status
spy_deny(char kind, struct t4_slice key)
{
    (void)kind, (void)key;
    return T4_E_DENIED;
}

static inline t4_status
spy_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
        struct t4_object_info *info)
{
    t4_status status = spy_note('p', put->key);

    return status != T4_OK ? status : spied_ops.put(s, call, put, info);
}

static inline t4_status
spy_get(struct t4_store *s, struct t4_call *call, struct t4_slice key, uint64_t offset,
        uint64_t length, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    t4_status status = spy_note('g', key);

    return status != T4_OK ? status
                           : spied_ops.get(s, call, key, offset, length, sink, arg, info);
}

static inline t4_status
spy_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
         struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    t4_status status = spy_note('l', prefix);

    if (status != T4_OK)
        return status == SPY_NOTHING ? T4_OK : status;
    return spied_ops.list(s, call, prefix, after, max, fn, arg);
}

static inline t4_status
spy_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
           size_t n)
{
    t4_status status = spy_note('r', keys[0]);

    spy.last_removed = n;
    return status != T4_OK ? status : spied_ops.remove(s, call, keys, n);
}

/* Opens a file:// URL.  The spy also sees the views and guests of a store that `is_spied`. */
static inline struct object_store *
store_open(const char *url, bool is_spied)
{
    struct object_options o = {.env = env_posix(), .plugin_dir = build_folder("plugins")};
    struct t4_object_ops *ops;
    struct object_store *s;
    struct error error = {0};

    if (object_open(url, &o, &s, &error) != T4_OK)
        fail_msg("%s", error.message);
    if (!is_spied)
        return s;
    ops = (struct t4_object_ops *)object_table(s, &(struct t4_store *){NULL});
    spied_ops = *ops;
    ops->put = spy_put;
    ops->get = spy_get;
    ops->list = spy_list;
    ops->remove = spy_remove;
    return s;
}

/* --- contents ----------------------------------------------------------------------- */

#define EACH_KEY(key, map)                                                               \
    for (const char *key = json_object_iter_key(json_object_iter(map)); key != NULL;     \
         key = json_object_iter_key(                                                     \
             json_object_iter_next(map, json_object_key_to_iter(key))))

static inline bool
key_begins(const char *key, const char *prefix)
{
    return slice_has_prefix(slice_str(key), slice_str(prefix));
}

static inline void
store_put(struct object_store *s, const char *key, struct t4_slice body)
{
    struct t4_put put = {sizeof put, T4_PUT_ANY, .key = slice_str(key), .body = body};

    assert_int_equal(object_put(s, &put, 0, NULL, NULL), T4_OK);
}

static inline void
store_remove(struct object_store *s, const char *key)
{
    struct t4_slice name = slice_str(key);

    assert_int_equal(object_remove(s, &name, 1, 0, NULL), T4_OK);
}

/* The result is empty if the object is missing, and valid until the next call. */
static inline struct t4_slice
store_get(struct object_store *s, const char *key)
{
    static struct buffer body;

    buffer_clear(&body);
    object_get(s, slice_str(key), 0, T4_TO_THE_END, 1 << 20, 0, &body, NULL, NULL);
    return buffer_slice(&body);
}

/* Flips a bit of the byte at `at`, modulo the object's size. */
static inline void
store_flip(struct object_store *s, const char *key, size_t at)
{
    struct buffer body = {0};

    buffer_append_slice(&body, store_get(s, key));
    assert_true(body.len > 0);
    body.data[at % body.len] ^= 1;
    store_put(s, key, buffer_slice(&body));
    buffer_free(&body);
}

static inline t4_status
note_length(void *map, struct t4_slice key, const struct t4_object_info *info)
{
    char name[256];

    snprintf(name, sizeof name, "%.*s", (int)key.len, (const char *)key.data);
    json_object_set_new(map, name, json_integer((json_int_t)info->length));
    return T4_OK;
}

/* Maps the keys of a small store to their lengths. */
static inline json_t *
store_listing(struct object_store *s)
{
    json_t *map = json_object();

    assert_int_equal(
        object_list(s, slice_str(""), slice_str(""), 1000, 0, note_length, map, NULL),
        T4_OK);
    return map;
}

/* Maps them to their bodies. */
static inline json_t *
store_image(struct object_store *s)
{
    json_t *map = store_listing(s);

    EACH_KEY(key, map)
    {
        struct t4_slice body = store_get(s, key);

        json_object_set_new(
            map, key, json_stringn_nocheck(body.len ? (char *)body.data : "", body.len));
    }
    return map;
}

/* Compares two such maps, and frees both. */
static inline void
assert_same_objects(json_t *found, json_t *expected)
{
    EACH_KEY(key, expected)
    {
        if (!json_equal(json_object_get(found, key), json_object_get(expected, key)))
            fail_msg("%s is missing or differs", key);
        json_object_del(found, key);
    }
    if (json_object_size(found) > 0)
        fail_msg("%s is not expected", json_object_iter_key(json_object_iter(found)));
    json_decref(found);
    json_decref(expected);
}

#endif
