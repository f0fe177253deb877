/*
 * request.h - what a handler needs: mounts, requests, responses and streams.
 *
 * A handler gets a complete request on the HTTP thread, and must not block there.  It owns
 * the request until it calls http_respond() or http_stream_end(), exactly once, even if
 * the client has gone.  Until then any thread may call these functions.  They never block,
 * and never run a callback before they return.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_HTTP_REQUEST_H
#define API_HTTP_REQUEST_H

#include "api/http/http.h"
#include "fleet/fleet.h"

/* A header or a query parameter.  A NUL follows both slices. */
struct http_field {
    struct t4_slice name, value;
    bool is_bare; /* a parameter without "=" */
};

/* The body is valid until the handler ends the request, the rest until release(). */
struct http_request {
    const char *method;
    const char *raw_path, *raw_query; /* as sent; the query is "" if there is none */
    const char *base;     /* "/db/NAME" as sent, or ""; both paths begin after it */
    struct t4_slice path; /* percent-decoded, not normalised; a NUL follows it */
    const struct http_field *parameters; /* decoded, in order; + is a space */
    const struct http_field *headers;    /* names in lower case */
    size_t n_parameters, n_headers;
    struct t4_slice body;
    /* A Basic password has been exchanged for a token.  This layer releases the caller. */
    struct caller caller;
    struct service *service; /* of the database that the client has chosen */
    /* Keeps it open until release() has returned.  Later work needs fleet_share(). */
    struct fleet_use use;
    bool is_guest; /* the client has not chosen the server's own database */
    void *mount_arg;

    /* The handler may set these two. */
    void *state;
    /* The last callback: the response is sent or abandoned.  On the HTTP thread. */
    void (*release)(struct http_request *r);
};

typedef void http_handler(struct http_request *r);

/* What a request needs of a database other than the server's own. */
enum http_need {
    HTTP_WAKES,
    HTTP_LOOKS, /* r->service is NULL if it sleeps */
    HTTP_STATIC /* r->service is NULL */
};

struct http_mount {
    const char *prefix; /* "/ui" matches /ui and /ui/...; "/" matches only itself */
    size_t max_body;
    http_handler *handle;
    /*
     * Responds to a request that this layer refuses: 400 (bad escape), 401 (password),
     * 403 (Origin, Host), 413, 429 or 503, or because of r->use.error.  Any thread.  It must
     * call http_respond() before it returns, and must not use r->service.  NULL: plain text.
     */
    void (*refuse)(struct http_request *r, unsigned status, const char *message);
    /* In a fleet: may it go to the catalog if it has no selector?  NULL: no. */
    bool (*is_for_server)(const struct http_request *r);
    enum http_need (*need)(const struct http_request *r); /* NULL: HTTP_WAKES */
    void *arg; /* must stay valid until http_set_service(NULL) has returned */
};

/*
 * Serves a prefix on the client addresses.  The prefix must be a constant.  Call it after
 * each http_set_service(); http_set_service(NULL) removes all mounts.
 */
void http_mount(struct http_server *s, const struct http_mount *mount);

/* The first header with this name, in any case, or NULL. */
const char *http_header(const struct http_request *r, const char *name);
/* The first parameter with this name.  data is NULL if there is none; "?a" gives "". */
struct t4_slice http_parameter(const struct http_request *r, const char *name);

/* True once the client has closed its side of the connection.  Takes no lock. */
bool http_client_has_gone(struct http_request *r);

/*
 * Calls run() on a worker, where it may block.  Refuses with 429 if the caller has too many
 * requests waiting, and drops a waiting request whose client has gone.
 */
void http_run_blocking(struct http_request *r, http_handler *run);
/* The same for a keepalive, which is never refused.  run() must not block for long. */
void http_run_express(struct http_request *r, http_handler *run);

/*
 * Adds a response header.  Control characters become spaces.  The defaults are
 * Cache-Control: no-store and X-Content-Type-Options: nosniff.
 */
void http_add_header(struct http_request *r, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Takes over the content of *body.  `type` and `body` may be NULL. */
void http_respond(struct http_request *r, unsigned status, const char *type,
                  struct buffer *body);
/* The same, but copies the body. */
void http_respond_copy(struct http_request *r, unsigned status, const char *type,
                       struct t4_slice body);

/* --- streams and long waits --------------------------------------------------------- */

/*
 * Both run on the HTTP thread, and may be NULL.  They can overlap with another thread's
 * last call for the request, so free their state only in release().
 */
struct http_events {
    /* The client has gone, or the database is closing: end the request soon.  Runs once. */
    http_handler *closed;
    /* There is room again after http_stream_write() returned false. */
    http_handler *writable;
};

/*
 * Call this before a stream or an unbounded wait.  `events` is not copied.  False: too
 * many such requests are open, so respond with 429.
 */
bool http_subscribe(struct http_request *r, const struct http_events *events);
/* Tells the two reasons for closed() apart. */
bool http_is_stopping(struct http_request *r);
/* Sends the headers.  `ping` is a constant to send after 15 s of silence, or NULL. */
void http_stream_begin(struct http_request *r, unsigned status, const char *type,
                       const char *ping);
/* Always copies all bytes.  False: write no more until writable() or closed(). */
bool http_stream_write(struct http_request *r, struct t4_slice bytes);
/* The client still gets what was written. */
void http_stream_end(struct http_request *r);
/* Breaks the connection, so the client sees a failure.  The request must still be ended. */
void http_abort(struct http_request *r);

#endif
