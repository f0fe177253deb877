/*
 * gateway_int.h - what the files of etcd's JSON gateway share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_GRPC_GATEWAY_INT_H
#define API_GRPC_GATEWAY_INT_H

#include "api/grpc/grpc_int.h"
#include "api/http/request.h"

#define GATEWAY_JSON "application/json"
#define GATEWAY_METADATA_MAX 16

enum gateway_shape {
    MANY_REQUESTS = 1,
    MANY_RESPONSES = 2,
    LONG_LIVED = 4, /* counts as an HTTP stream, and ends when its client goes */
};

/* An HTTP request, translated. */
struct gateway_request {
    const struct method *method;
    const ProtobufCMessageDescriptor *response;
    unsigned shape;
    struct buffer messages; /* each with its length; see reader_counted() */
    grpc_metadata metadata[GATEWAY_METADATA_MAX];
    size_t n_metadata;
};

/* A long list of keys, which becomes JSON only as fast as its client reads. */
struct gateway_list {
    struct http_request *http; /* nullptr: none is being sent */
    grpc_slice_buffer *rest;   /* of the handler's response */
    struct buffer wire, json;  /* of one piece */
    const ProtobufCFieldDescriptor *array;
};

/* gateway_paths.c.  Sets method, response and shape.  `path` is what follows /v3. */
bool gateway_find_path(struct t4_slice path, struct gateway_request *out);

/* --- gateway_http.c ----------------------------------------------------------------- */

/* Start with zeros in *out, and free it in any case.  False: it has responded. */
bool gateway_translate(struct http_request *r, struct gateway_request *out);
void gateway_request_free(struct gateway_request *q);
/* In a stream, these two append a line with a "result" or an "error". */
void gateway_append_message(struct buffer *out, const struct gateway_request *q,
                            const grpc_byte_buffer *message);
void gateway_append_error(struct buffer *out, bool in_stream, grpc_status_code code,
                          struct t4_slice text);
void gateway_respond_error(struct http_request *r, bool in_stream, grpc_status_code code,
                           struct t4_slice text);
bool gateway_is_long_list(const struct gateway_request *q,
                          const grpc_byte_buffer *message);
/* Takes over the request.  The message must stay valid until the request is released. */
void gateway_list_begin(struct gateway_list *l, struct http_request *r,
                        grpc_byte_buffer *message);
/* Writes until the stream is full, or else `to_the_end`.  Does nothing without a list. */
void gateway_list_continue(struct gateway_list *l, bool to_the_end);
void gateway_list_abort(struct gateway_list *l);
/* For struct http_mount. */
void gateway_refuse(struct http_request *r, unsigned status, const char *message);

#endif
