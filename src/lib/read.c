/*
 * read.c - reads on the caller's thread: gets, ranges, iterators, snapshots, info and
 * metrics.
 *
 * Threads: any, but one at a time per iterator.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/memory.h"
#include "base/metrics.h"
#include "base/slice.h"
#include "lib/lib_int.h"

#define PIECE_BYTES (256u * 1024) /* per iterator fetch; the last value may exceed it */
#define PIECE_KEYS 10000u

/* --- requests ---------------------------------------------------------------------------------- */

struct t4_snapshot {
    t4_db *db;
    int64_t revision;
};

t4_status
lib_read_options(const t4_read_options *given, uint32_t allowed, t4_read_options *out,
                 t4_error *error)
{
    t4_status st = lib_take_struct(given, sizeof *given, out, sizeof *out, error);

    if (st == T4_OK)
        st = lib_check_flags(out->flags, allowed, error);
    if (st == T4_OK && out->snapshot != NULL)
        out->revision = out->snapshot->revision;
    return st;
}

void
lib_range_request(struct t4_slice key, struct t4_slice end, const t4_read_options *o,
                  struct range_request *out)
{
    bool descend = (o->flags & T4_DESCEND) != 0;

    *out = (struct range_request){
        .key = key,
        .range_end = end,
        .limit = o->limit,
        .revision = o->revision,
        .sort_target = o->sort_by,
        .sort_order = descend                     ? SORT_DESCEND
                      : o->sort_by != T4_SORT_KEY ? SORT_ASCEND
                                                  : SORT_NONE,
        .serializable = (o->flags & T4_SERIALIZABLE) != 0,
        .keys_only = (o->flags & T4_KEYS_ONLY) != 0,
        .count_only = (o->flags & T4_COUNT_ONLY) != 0,
        .min_mod_revision = o->min_mod_revision,
        .max_mod_revision = o->max_mod_revision,
        .min_create_revision = o->min_create_revision,
        .max_create_revision = o->max_create_revision,
    };
}

/* Within a call. */
static t4_status
read_range(t4_db *db, const struct range_request *r, t4_result **out, t4_error *error)
{
    struct lib_request q = {.kind = T4_RESULT_RANGE,
                            .request = {.op = SERVICE_RANGE, .range = *r}};
    t4_status st = lib_request_do(db, &q, out, error);

    if (st == T4_OK && r->revision > 0)
        (*out)->revision = r->revision;
    return st;
}

t4_status
t4_range(t4_db *db, struct t4_slice key, struct t4_slice end,
         const t4_read_options *options, t4_result **out, t4_error *error)
{
    struct range_request r;
    t4_read_options o;
    struct lib_call c;
    t4_status st;

    *out = NULL;
    st = lib_enter(&c, db, error);
    if (st != T4_OK)
        return st;
    st = lib_read_options(options, LIB_RANGE_FLAGS, &o, error);
    if (st == T4_OK) {
        lib_range_request(key, end, &o, &r);
        st = read_range(db, &r, out, error);
    }
    return lib_leave(&c, st);
}

t4_status
t4_get(t4_db *db, struct t4_slice key, const t4_read_options *options, t4_kv **out,
       t4_error *error)
{
    t4_result *result = NULL;
    struct range_request r;
    t4_read_options o;
    struct lib_call c;
    t4_status st;

    *out = NULL;
    st = lib_enter(&c, db, error);
    if (st != T4_OK)
        return st;
    st = lib_read_options(options, T4_KEYS_ONLY | T4_SERIALIZABLE, &o, error);
    if (st == T4_OK) {
        lib_range_request(key, slice_of("", 0), &o, &r);
        st = read_range(db, &r, &result, error);
    }
    if (st == T4_OK && result->n_kvs == 0) {
        st = T4_E_NOTFOUND;
    } else if (st == T4_OK) {
        *out = lib_copy_kv(&result->kvs[0]);
    }
    t4_free(result);
    return lib_leave(&c, st);
}

/* --- snapshots --------------------------------------------------------------------------------- */

t4_status
t4_snapshot_open(t4_db *db, int64_t revision, t4_snapshot **out, t4_error *error)
{
    /* A minimal read proves leadership and that the revision exists. */
    struct range_request r = {
        .key = slice_of("", 1), .revision = revision, .count_only = true};
    t4_result *result = NULL;
    struct lib_call c;
    t4_status st;

    *out = NULL;
    st = lib_enter(&c, db, error);
    if (st != T4_OK)
        return st;
    st = read_range(db, &r, &result, error);
    if (st == T4_OK) {
        *out = mem_zalloc(sizeof **out);
        (*out)->db = lib_ref(db);
        (*out)->revision = result->revision;
    }
    t4_free(result);
    return lib_leave(&c, st);
}

int64_t
t4_snapshot_revision(const t4_snapshot *snapshot)
{
    return snapshot->revision;
}

void
t4_snapshot_close(t4_snapshot *snapshot)
{
    if (snapshot == NULL)
        return;
    lib_unref(snapshot->db);
    mem_free(snapshot);
}

/* --- iterators --------------------------------------------------------------------------------- */

struct t4_iterator {
    t4_db *db;
    struct buffer bytes; /* of key and end */
    struct range_request request;
    struct range_progress progress;
    struct response_header header;
    void *piece; /* memory of kvs; NULL: none */
    const t4_kv *kvs;
    size_t n, next;
    t4_error failed; /* a sticky error, or T4_OK */
};

static bool
is_done(const t4_iterator *it)
{
    return it->progress.done ||
           (it->request.limit > 0 && it->progress.given >= it->request.limit);
}

/* Closes the gaps between the keys and values, so that a binding can take them in one step. */
static void
pack(uint8_t *to, t4_kv *kvs, size_t n)
{
    for (t4_kv *kv = kvs; n-- > 0; kv++) {
        kv->key.data = memmove(to, kv->key.data, kv->key.len);
        kv->value.data = memmove(to + kv->key.len, kv->value.data, kv->value.len);
        to += kv->key.len + kv->value.len;
    }
}

/* The next keys, none if there are no more.  Within a call. */
static t4_status
fetch(t4_iterator *it, t4_error *error)
{
    struct lib_request q = {
        .request = {.op = SERVICE_RANGE_PIECE,
                    .range = it->request,
                    .piece = {PIECE_BYTES, PIECE_KEYS, &it->progress, &it->header}}};
    struct chain *message = &q.request.node.response;
    struct owned *memory;
    enum etcd_error e;
    uint8_t *bytes;
    size_t n;

    t4_free(it->piece);
    it->piece = NULL;
    it->n = it->next = 0;
    e = lib_request_wait(it->db, &q);
    if (e != ETCD_OK)
        return lib_fail_request(error, e);
    n = message->length;
    it->piece = owned_new(0, &memory);
    bytes = owned_add(memory, n + 1);
    chain_copy(message, bytes);
    chain_free(message);
    if (!lib_answer_kvs(memory, slice_of(bytes, n), &it->kvs, &it->n))
        return lib_fail(error, T4_E_INTERNAL, "cannot decode the response", "");
    return T4_OK;
}

static t4_status
open_iterator(t4_db *db, struct t4_slice key, struct t4_slice end,
              const t4_read_options *options, t4_iterator **out, t4_error *error)
{
    t4_iterator *it;
    t4_read_options o;
    t4_status st = lib_read_options(options, T4_KEYS_ONLY | T4_SERIALIZABLE, &o, error);

    if (st != T4_OK)
        return st;
    it = mem_zalloc(sizeof *it);
    it->db = lib_ref(db);
    buffer_append_slice(&it->bytes, key);
    buffer_append_slice(&it->bytes, end);
    lib_range_request(slice_of(it->bytes.data, key.len),
                      slice_of(it->bytes.data + key.len, end.len), &o, &it->request);
    /* The other options mean nothing to an iterator. */
    it->request = (struct range_request){
        .key = it->request.key,
        .range_end = it->request.range_end,
        .limit = o.limit,
        .revision = o.revision,
        .serializable = it->request.serializable,
        .keys_only = it->request.keys_only,
    };
    st = fetch(it, error);
    if (st == T4_OK)
        *out = it;
    else
        t4_iterator_close(it);
    return st;
}

t4_status
t4_iterator_open(t4_db *db, struct t4_slice key, struct t4_slice end,
                 const t4_read_options *options, t4_iterator **out, t4_error *error)
{
    struct lib_call c;
    t4_status st;

    *out = NULL;
    st = lib_enter(&c, db, error);
    if (st != T4_OK)
        return st;
    return lib_leave(&c, open_iterator(db, key, end, options, out, error));
}

t4_status
t4_iterator_next(t4_iterator *it, const t4_kv **out, t4_error *error)
{
    struct lib_call c;

    *out = NULL;
    if (it->failed.status != T4_OK) {
        if (error != NULL)
            *error = it->failed;
        return it->failed.status;
    }
    while (it->next == it->n) { /* a piece is empty if no key in it was visible */
        t4_status st;

        if (is_done(it))
            return T4_DONE;
        st = lib_enter(&c, it->db, &it->failed);
        if (st == T4_OK)
            st = lib_leave(&c, fetch(it, &it->failed));
        if (st != T4_OK) {
            if (error != NULL)
                *error = it->failed;
            return st;
        }
    }
    *out = &it->kvs[it->next++];
    return T4_OK;
}

t4_status
t4_iterator_next_batch(t4_iterator *it, const t4_kv **out, size_t *n, t4_error *error)
{
    t4_status st = t4_iterator_next(it, out, error);

    *n = st == T4_OK ? it->n - it->next + 1 : 0;
    it->next = it->n;
    if (*n > 0)
        pack((uint8_t *)(uintptr_t)(*out)->key.data, (t4_kv *)(uintptr_t)*out, *n);
    return st;
}

int64_t
t4_iterator_revision(const t4_iterator *it)
{
    return it->progress.revision;
}

void
t4_iterator_close(t4_iterator *it)
{
    if (it == NULL)
        return;
    t4_free(it->piece);
    buffer_free(&it->progress.next);
    buffer_free(&it->bytes);
    lib_unref(it->db);
    mem_free(it);
}

/* --- info and metrics ---------------------------------------------------------------------------- */

t4_status
t4_get_info(t4_db *db, t4_info *info, t4_error *error)
{
    struct node_status s;
    struct node_health health;
    t4_info all;
    struct lib_call c;
    t4_status st = lib_enter(&c, db, error);

    if (st != T4_OK)
        return st;
    if (info->size < sizeof all.size)
        return lib_leave(&c, lib_fail(error, T4_E_INVALID, "info->size is not set",
                                      "set it to sizeof *info"));
    node_status(db->node, &s);
    node_health(db->node, &health);
    all = (t4_info){
        .size = info->size,
        .revision = s.revision,
        .compacted_revision = s.compacted_revision > 0 ? s.compacted_revision : 0,
        .cluster_id = s.cluster_id,
        .member_id = s.member_id,
        .db_bytes = s.db_bytes,
        .db_bytes_in_use = s.db_in_use_bytes,
        .leads = health.leads,
        .no_space = s.nospace,
    };
    memcpy(info, &all, info->size < sizeof all ? info->size : sizeof all);
    return lib_leave(&c, T4_OK);
}

t4_status
t4_get_metrics(t4_db *db, char **text, t4_error *error)
{
    struct buffer b = {0};
    struct lib_call c;
    t4_status st;

    *text = NULL;
    st = lib_enter(&c, db, error);
    if (st != T4_OK)
        return st;
    node_refresh_metrics(db->node);
    metrics_render(node_metrics(db->node), &b);
    *text = owned_new(b.len + 1, NULL);
    memcpy(*text, b.data, b.len);
    buffer_free(&b);
    return lib_leave(&c, T4_OK);
}
