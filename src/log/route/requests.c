/*
 * requests.c - sends a request to the old store, and again to the new one if that counts by then.
 *
 * A tag means nothing in another store, and the move's mark changes that of a lock.  So the tags
 * that callers get from the old store begin with a hash of the bytes that they saw.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/bounds.h"
#include "format/codec/codec.h"
#include "log/route/route_int.h"

struct tag_head {
    char magic[4];
    uint8_t is_marked;
    uint8_t hash[16];
};
static const char MAGIC[4] = {'\0', 't', '4', '\0'};

static bool
is_answer(t4_status status)
{
    return status == T4_OK || status == T4_E_NOTFOUND || status == T4_E_PRECONDITION ||
           status == T4_E_CORRUPT;
}

static t4_status
keep_part(void *buffer, struct t4_slice part)
{
    struct buffer *out = buffer;

    if (part.len > STORE_OBJECT_MAX - out->len)
        return T4_E_CORRUPT;
    buffer_append_slice(out, part);
    return T4_OK;
}

t4_status
route_fetch(struct route_side s, struct t4_call *call, struct t4_slice key,
            struct buffer *out, struct t4_object_info *info)
{
    t4_status status;

    *info = (struct t4_object_info){.size = sizeof *info};
    status = s.ops->get(s.handle, call, key, 0, T4_TO_THE_END, keep_part, out, info);
    return status == T4_OK && (out->len != info->length || info->tag_length > T4_TAG_MAX)
               ? T4_E_UNAVAILABLE
               : status;
}

/* --- tags --------------------------------------------------------------------------- */

static struct tag_head
tag_head_of(struct t4_slice body, bool is_marked)
{
    struct tag_head head = {.is_marked = is_marked};
    uint8_t hash[SHA256_BYTES];

    sha256(body, hash);
    memcpy(head.magic, MAGIC, sizeof MAGIC);
    memcpy(head.hash, hash, sizeof head.hash);
    return head;
}

/* No large object is swapped, and a probe must see the store's own tags. */
static void
extend_tag(struct t4_object_info *info, struct t4_slice key, struct t4_slice body,
           bool is_marked)
{
    struct tag_head head;

    if (body.len > BRANCH_OBJECT_MAX || info->tag_length == 0 ||
        info->tag_length > T4_TAG_MAX - sizeof head ||
        slice_has_prefix(branch_relative_key(key), slice_str(PROBE_PREFIX)))
        return;
    head = tag_head_of(body, is_marked);
    memmove(info->tag + sizeof head, info->tag, info->tag_length);
    memcpy(info->tag, &head, sizeof head);
    info->tag_length += sizeof head;
}

static bool
hide_mark(struct t4_slice key, struct buffer *body)
{
    return transit_is_lock(key) && transit_mark(body, MOVE_NONE, "");
}

/* PRECONDITION unless the object has the bytes of *head. */
static t4_status
find_version(struct route_side s, struct t4_call *call, struct t4_slice key,
             struct tag_head *head, struct t4_object_info *version)
{
    struct buffer body = {0};
    t4_status status = route_fetch(s, call, key, &body, version);
    struct tag_head found;

    head->is_marked = status == T4_OK && hide_mark(key, &body);
    found = tag_head_of(buffer_slice(&body), head->is_marked);
    buffer_free(&body);
    if (status == T4_OK && memcmp(&found, head, sizeof found) == 0)
        return T4_OK;
    return is_answer(status) ? T4_E_PRECONDITION : status;
}

/* --- writes ------------------------------------------------------------------------- */

static t4_status
send_put(const struct route *r, struct route_side s, struct t4_call *call,
         struct t4_put put, bool is_marked, struct t4_object_info *info)
{
    const struct t4_slice plain = put.body;
    struct buffer marked = {0};
    t4_status status;

    if (is_marked) {
        buffer_append_slice(&marked, plain);
        transit_mark(&marked, MOVE_BEGUN, r->to);
        put.body = buffer_slice(&marked);
    }
    status = s.ops->put(s.handle, call, &put, info);
    if (status == T4_OK && !s.is_new)
        extend_tag(info, put.key, plain, is_marked);
    buffer_free(&marked);
    return status;
}

static t4_status
put_at(const struct route *r, struct route_side s, struct t4_call *call,
       struct t4_put put, struct t4_object_info *info)
{
    struct t4_object_info version;
    struct tag_head head;
    t4_status status = T4_E_PRECONDITION;

    if (put.condition != T4_PUT_IF_MATCH || put.if_match.len <= sizeof head ||
        memcmp(put.if_match.data, MAGIC, sizeof MAGIC) != 0)
        return send_put(r, s, call, put, false, info);
    memcpy(&head, put.if_match.data, sizeof head);
    put.if_match =
        slice_of(put.if_match.data + sizeof head, put.if_match.len - sizeof head);
    if (!s.is_new)
        status = send_put(r, s, call, put, head.is_marked, info);
    if (status != T4_E_PRECONDITION ||
        (status = find_version(s, call, put.key, &head, &version)) != T4_OK)
        return status;
    put.if_match = slice_of(version.tag, version.tag_length);
    return send_put(r, s, call, put, head.is_marked, info);
}

static t4_status
route_put(struct t4_store *route, struct t4_call *call, const struct t4_put *put,
          struct t4_object_info *info)
{
    struct route *r = (void *)route;
    struct route_side s = route_side(r);
    t4_status first = put_at(r, s, call, *put, info), status;
    bool has_moved;

    if (s.is_new || !is_answer(first))
        return first;
    status = route_confirm(r, call, true, &has_moved);
    if (status == T4_OK && !has_moved)
        return first;
    if (status == T4_OK)
        status = put_at(r, route_side(r), call, *put, info);
    if (first == T4_OK && status == T4_E_PRECONDITION) { /* the move may have copied it */
        struct tag_head head = tag_head_of(put->body, false);

        status = find_version(route_side(r), call, put->key, &head, info);
    }
    return first != T4_E_PRECONDITION && status != T4_OK ? T4_E_UNKNOWN : status;
}

/* Returns false if *status is the result, and true if the new store must be asked. */
static bool
is_void(struct route *r, struct t4_call *call, bool has_written, t4_status *status)
{
    bool has_moved = false;
    t4_status confirmed =
        is_answer(*status) ? route_confirm(r, call, has_written, &has_moved) : T4_OK;

    if (confirmed != T4_OK)
        *status = confirmed;
    return confirmed == T4_OK && has_moved;
}

static t4_status
route_remove(struct t4_store *route, struct t4_call *call, const struct t4_slice *keys,
             size_t n)
{
    struct route *r = (void *)route;
    struct route_side s = route_side(r);
    struct buffer others = {0};
    t4_status status = T4_OK;

    /* The deletion of a tenant must not undo its move. */
    for (size_t i = 0; i < n; i++)
        if (!slice_equal(keys[i], slice_str(TRANSIT_KEY)))
            buffer_append(&others, &keys[i], sizeof *keys);
    if (others.len > 0)
        status = s.ops->remove(s.handle, call, (const void *)others.data,
                               others.len / sizeof *keys);
    buffer_free(&others);
    return !s.is_new && is_void(r, call, true, &status)
               ? route_remove(route, call, keys, n)
               : status;
}

/* --- reads -------------------------------------------------------------------------- */

static t4_status
route_head(struct t4_store *route, struct t4_call *call, struct t4_slice key,
           struct t4_object_info *info)
{
    struct route *r = (void *)route;
    struct route_side s = route_side(r);
    t4_status status = s.ops->head(s.handle, call, key, info);

    return !s.is_new && is_void(r, call, false, &status)
               ? route_head(route, call, key, info)
               : status;
}

static t4_status
route_get(struct t4_store *route, struct t4_call *call, struct t4_slice key,
          uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
          struct t4_object_info *info)
{
    struct route *r = (void *)route;
    struct route_side s = route_side(r);
    struct buffer body = {0};
    t4_status status;

    if (s.is_new)
        return s.ops->get(s.handle, call, key, offset, length, sink, arg, info);
    status = s.ops->get(s.handle, call, key, offset, length, keep_part, &body, info);
    if (is_void(r, call, false, &status)) {
        buffer_free(&body);
        return route_get(route, call, key, offset, length, sink, arg, info);
    }
    if (status == T4_OK && body.len == info->length) {
        bool is_marked = hide_mark(key, &body);

        info->length = body.len;
        extend_tag(info, key, buffer_slice(&body), is_marked);
    }
    if (status == T4_OK && body.len > 0)
        status = sink(arg, buffer_slice(&body));
    buffer_free(&body);
    return status;
}

static t4_status
keep_listed(void *page, struct t4_slice key, const struct t4_object_info *info)
{
    buffer_append_counted(page, key);
    buffer_append_counted(page, slice_of(info, sizeof *info));
    return ((struct buffer *)page)->len <= STORE_OBJECT_MAX ? T4_OK : T4_E_CORRUPT;
}

static t4_status
route_list(struct t4_store *route, struct t4_call *call, struct t4_slice prefix,
           struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct route *r = (void *)route;
    struct route_side s = route_side(r);
    struct buffer page = {0};
    t4_status status;

    if (s.is_new)
        return s.ops->list(s.handle, call, prefix, after, max, fn, arg);
    status = s.ops->list(s.handle, call, prefix, after, max, keep_listed, &page);
    if (is_void(r, call, false, &status)) {
        buffer_free(&page);
        return route_list(route, call, prefix, after, max, fn, arg);
    }
    for (struct byte_reader rest = reader_of(buffer_slice(&page));
         status == T4_OK && reader_left(&rest) > 0;) {
        struct t4_slice key = reader_counted(&rest);
        struct t4_object_info info;

        memcpy(&info, reader_counted(&rest).data, sizeof info);
        status = fn(arg, key, &info);
    }
    buffer_free(&page);
    return status;
}

const struct t4_object_ops route_ops = {.close = route_close,
                                        .put = route_put,
                                        .get = route_get,
                                        .head = route_head,
                                        .remove = route_remove,
                                        .list = route_list};
