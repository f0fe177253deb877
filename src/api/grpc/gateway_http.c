/*
 * gateway_http.c - how gRPC's requests, responses and errors look in HTTP, as in etcd.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/gateway_int.h"
#include "api/protojson/protojson.h"
#include "base/env/pages.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"

#define MESSAGES_MAX 10000u /* in one body */

constexpr size_t PIECE_BYTES = 256
                               << 10; /* of a long list; it fits the processor's cache */

/* --- responses ---------------------------------------------------------------------- */

static unsigned
http_status_of(grpc_status_code code)
{
    switch (code) {
    case GRPC_STATUS_INVALID_ARGUMENT:
    case GRPC_STATUS_FAILED_PRECONDITION:
    case GRPC_STATUS_OUT_OF_RANGE: return 400;
    case GRPC_STATUS_UNAUTHENTICATED: return 401;
    case GRPC_STATUS_PERMISSION_DENIED: return 403;
    case GRPC_STATUS_NOT_FOUND: return 404;
    case GRPC_STATUS_ALREADY_EXISTS:
    case GRPC_STATUS_ABORTED: return 409;
    case GRPC_STATUS_RESOURCE_EXHAUSTED: return 429;
    case GRPC_STATUS_CANCELLED: return 499;
    case GRPC_STATUS_UNIMPLEMENTED: return 501;
    case GRPC_STATUS_UNAVAILABLE: return 503;
    case GRPC_STATUS_DEADLINE_EXCEEDED: return 504;
    default: return 500;
    }
}

void
gateway_append_message(struct buffer *out, const struct gateway_request *q,
                       const grpc_byte_buffer *message)
{
    bool in_stream = (q->shape & MANY_RESPONSES) != 0;
    void *copy;
    struct t4_slice wire = message_bytes(message, &copy);

    if (out->data == nullptr) { /* most messages grow by less than this */
        out->capacity = 2 * wire.len;
        out->data = pages_alloc_huge(out->capacity);
    }
    if (in_stream)
        jw_object(out, NULL);
    protojson_write(out, in_stream ? "result" : NULL, q->response, wire);
    if (in_stream)
        buffer_append(out, "}\n", 2);
    mem_free(copy);
}

void
gateway_append_error(struct buffer *out, bool in_stream, grpc_status_code code,
                     struct t4_slice text)
{
    jw_object(out, NULL);
    if (in_stream)
        jw_object(out, "error");
    jw_number(out, "code", code);
    jw_string(out, "message", text);
    jw_object_end(out);
    if (in_stream)
        buffer_append(out, "}\n", 2);
}

void
gateway_respond_error(struct http_request *r, bool in_stream, grpc_status_code code,
                      struct t4_slice text)
{
    struct buffer body = {0};

    if (code == GRPC_STATUS_UNAUTHENTICATED && !in_stream)
        http_add_header(r, "WWW-Authenticate", "%.*s", (int)text.len,
                        (const char *)text.data);
    gateway_append_error(&body, in_stream, code, text);
    http_respond(r, http_status_of(code), GATEWAY_JSON, &body);
}

/* An oversized body gets 429, as in etcd. */
void
gateway_refuse(struct http_request *r, unsigned status, const char *message)
{
    grpc_status_code code = GRPC_STATUS_RESOURCE_EXHAUSTED;
    struct buffer body = {0};

    if (status == 421) { /* gRPC has no such code, and a browser needs this very status */
        gateway_append_error(&body, false, GRPC_STATUS_INVALID_ARGUMENT,
                             slice_str(message));
        http_respond(r, status, GATEWAY_JSON, &body);
        return;
    }
    for (int other = STATUS_CODES - 1; other > 0; other--)
        if (http_status_of((grpc_status_code)other) == status)
            code = (grpc_status_code)other;
    gateway_respond_error(r, false, code, slice_str(message));
}

/* --- long lists --------------------------------------------------------------------- */

bool
gateway_is_long_list(const struct gateway_request *q, const grpc_byte_buffer *message)
{
    return q->response == &etcdserverpb__range_response__descriptor &&
           message->data.raw.slice_buffer.length > PIECE_BYTES;
}

void
gateway_list_begin(struct gateway_list *l, struct http_request *r,
                   grpc_byte_buffer *message)
{
    *l = (struct gateway_list){.http = r, .rest = &message->data.raw.slice_buffer};
    http_stream_begin(r, 200, GATEWAY_JSON, nullptr);
    jw_object(&l->json, nullptr);
}

/* Releasing the blocks also tells answers.c that the client reads. */
static void
convert_piece(struct gateway_list *l)
{
    size_t goal = l->wire.len + PIECE_BYTES, done;

    while (l->rest->count > 0 && l->wire.len < goal) {
        grpc_slice slice = grpc_slice_buffer_take_first(l->rest);

        buffer_append(&l->wire, GRPC_SLICE_START_PTR(slice), GRPC_SLICE_LENGTH(slice));
        grpc_slice_unref(slice);
    }
    done = protojson_write_part(&l->json, &etcdserverpb__range_response__descriptor,
                                buffer_slice(&l->wire), &l->array);
    l->wire.len -= done;
    memmove(l->wire.data, l->wire.data + done, l->wire.len);
}

static void
end_list(struct gateway_list *l)
{
    http_stream_end(l->http);
    l->http = nullptr;
    buffer_free(&l->wire);
    buffer_free(&l->json);
}

void
gateway_list_continue(struct gateway_list *l, bool to_the_end)
{
    if (l->http == nullptr)
        return;
    for (convert_piece(l); l->rest->count > 0; convert_piece(l)) {
        /* The last byte stays, because it tells the writer whether a comma is due. */
        bool has_room =
            http_stream_write(l->http, slice_of(l->json.data, l->json.len - 1));

        l->json.data[0] = l->json.data[l->json.len - 1];
        l->json.len = 1;
        if (!has_room && !to_the_end)
            return;
    }
    ASSERT(l->wire.len == 0);
    if (l->array != nullptr)
        jw_array_end(&l->json);
    jw_object_end(&l->json);
    http_stream_write(l->http, buffer_slice(&l->json));
    end_list(l);
}

void
gateway_list_abort(struct gateway_list *l)
{
    if (l->http == nullptr)
        return;
    http_abort(l->http);
    end_list(l);
}

/* --- requests ----------------------------------------------------------------------- */

static void
add_metadata(struct gateway_request *q, const char *key, struct t4_slice value)
{
    grpc_metadata *m = &q->metadata[q->n_metadata++];

    m->key = grpc_slice_from_copied_string(key);
    m->value = grpc_slice_from_copied_buffer((const char *)value.data, value.len);
}

static t4_status
read_metadata(const struct http_request *r, struct gateway_request *q,
              struct error *error)
{
    const struct t4_slice prefix = slice_str("grpc-metadata-");

    if (r->caller.token.data != NULL)
        add_metadata(q, "authorization", r->caller.token);
    for (size_t i = 0; i < r->n_headers; i++) {
        const struct http_field *h = &r->headers[i];
        const char *key = (const char *)h->name.data;

        if (slice_has_prefix(h->name, prefix))
            key += prefix.len;
        else if (strncmp(key, "t4-", 3) != 0 && strcmp(key, "x-request-id") != 0 &&
                 strcmp(key, "traceparent") != 0)
            continue;
        /* api/http has selected the database without this header. */
        if (key != (const char *)h->name.data &&
            (strcmp(key, HEADER_BRANCH) == 0 || strcmp(key, HEADER_DATABASE) == 0))
            return error_set(error, T4_E_INVALID,
                             "send the header %s without the prefix Grpc-Metadata-", key);
        if (q->n_metadata == GATEWAY_METADATA_MAX)
            return error_set(error, T4_E_INVALID,
                             "the request has more than %d metadata headers",
                             GATEWAY_METADATA_MAX);
        add_metadata(q, key, h->value);
    }
    return T4_OK;
}

/* As in etcd, a single request may be empty, and whatever follows it is ignored. */
static t4_status
read_messages(const struct http_request *r, struct gateway_request *q,
              struct error *error)
{
    bool many = (q->shape & MANY_REQUESTS) != 0;
    struct buffer wire = {0};
    size_t offset = 0, n = 0;
    t4_status status;

    do {
        buffer_clear(&wire);
        status = protojson_read(q->method->type, r->body, &offset, &wire, error);
        if (status == T4_OK || !many)
            buffer_append_counted(&q->messages, buffer_slice(&wire));
        if (status == T4_OK && ++n > MESSAGES_MAX)
            status = error_set(error, T4_E_INVALID, "the body has more than %u requests",
                               MESSAGES_MAX);
    } while (many && status == T4_OK);
    buffer_free(&wire);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

bool
gateway_translate(struct http_request *r, struct gateway_request *out)
{
    size_t version = 1 + strcspn(r->raw_path + 1, "/");
    struct error error;

    if (strcmp(r->method, "OPTIONS") == 0)
        http_respond(r, 200, NULL, NULL);
    else if (!gateway_find_path(slice_of(r->path.data + version, r->path.len - version),
                                out))
        gateway_refuse(r, 404, "Not Found");
    else if (strcmp(r->method, "POST") != 0)
        gateway_refuse(r, 501, "Method Not Allowed");
    else if (read_metadata(r, out, &error) != T4_OK ||
             read_messages(r, out, &error) != T4_OK)
        gateway_refuse(r, 400, error.message);
    else
        return true;
    return false;
}

void
gateway_request_free(struct gateway_request *q)
{
    for (size_t i = 0; i < q->n_metadata; i++) {
        grpc_slice_unref(q->metadata[i].key);
        grpc_slice_unref(q->metadata[i].value);
    }
    buffer_free(&q->messages);
}
