/*
 * http_client.h - HTTP for plugins: requests over kept connections, with the call's
 * deadline and cancellation, and limited answers.  The client also says whether any byte
 * of a request was sent.
 *
 * This folder has no .so of its own: the Makefile compiles it into s3, gcs and azure.
 * Include it as "http_common/http_client.h".
 *
 * Any number of threads may use a client at once.  Each request takes a connection from
 * its pool, or opens one.  HTTP/1.1; TLS certificates are verified; redirects are not
 * followed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HTTP_COMMON_HTTP_CLIENT_H
#define HTTP_COMMON_HTTP_CLIENT_H

#include <stdbool.h>
#include <string.h>

#include "t4_plugin.h"

struct http_client;

#define HTTP_MAX_HEADERS 24        /* of a request */
#define HTTP_MAX_BODY_PARTS 3      /* of a request */
#define HTTP_MAX_ANSWER_HEAD 65536 /* bytes of an answer's header lines */
/* of an answer's body, unless the request sets another limit */
#define HTTP_DEFAULT_LIMIT (64u << 10)

/* Follows the advice to raise a bucket's quota. */
#define HTTP_QUOTA_HINT "t4 gc --retire with a shorter --history-retention frees space"

struct http_client_options {
    const char *ca_bundle; /* file of PEM certificates; NULL or "": the system's */
    const char *agent;     /* User-Agent, such as "t4-s3" */
    unsigned keep;         /* how many idle connections to keep; 0: 64 */
};

/* A growing buffer.  Start with zeros; free it with http_bytes_free(). */
struct http_bytes {
    char *data; /* a NUL follows the last byte; NULL while empty */
    size_t len, capacity;
    bool failed; /* an append found no memory, so one check at the end is enough */
};

struct http_response {
    int status; /* 200, 404, ...; 0: there is no answer */
    bool sent;  /* bytes of the request left this machine: it may have been carried out */
    bool truncated; /* not 2xx, and the body is incomplete or exceeded the limit */
    /* The server's certificate was not accepted: the CA bundle may be wrong. */
    bool untrusted;
    int64_t date_ms;        /* the Date header, since 1970; 0: none */
    int64_t length;         /* Content-Length; -1: none */
    struct http_bytes head; /* header lines, "Name: value\n" */
    struct http_bytes body; /* without the bytes that went to the sink */
    /*
     * Why there is no answer, without secrets and paths; "": sink or begin reported it.
     */
    char reason[320];
    char hint[200]; /* for trouble on the way, whatever the service; or "" */
};

struct http_request {
    const char *method; /* "GET", "HEAD", "PUT", "POST", "DELETE" */
    const char *url;    /* http or https; the path is sent exactly as it is here */
    const char *headers[HTTP_MAX_HEADERS]; /* "Name: value"; n_headers of them */
    size_t n_headers;
    /* The body, sent with Content-Length; only if has_body is set. */
    struct t4_slice body[HTTP_MAX_BODY_PARTS];
    bool has_body;
    /*
     * Never send the request twice: a dead connection ends the request, which is not
     * repeated.  Set this for every conditional write.
     */
    bool once;
    bool direct;  /* no proxy, whatever the environment says */
    size_t limit; /* how much of the answer's body to keep; 0: HTTP_DEFAULT_LIMIT */
    /* In addition to the call's deadline.  0: none, and a body that keeps moving may pass that. */
    uint64_t timeout_ns;
    /*
     * `sink` receives the body of a 2xx instead of response->body.  `begin`, which may be
     * NULL, is called before its first byte.  Any status except T4_OK ends the request
     * with that status.
     */
    t4_sink_fn *sink;
    t4_status (*begin)(void *arg, const struct http_response *);
    void *arg;
};

/* Call them once per process and plugin, from load() and unload(); not thread-safe. */
t4_status http_global_init(void);
void http_global_done(void);

/*
 * NOMEM; INVALID, which was reported: the CA bundle cannot be read, or has no
 * certificate.
 */
t4_status http_client_open(const struct t4_host *host, struct t4_call *call,
                           const struct http_client_options *options,
                           struct http_client **out);
/* There must be no request in progress.  NULL is allowed. */
void http_client_close(struct http_client *c);

/*
 * Sends the request and waits for the answer.  Always fills *out; free it with
 * http_response_free().  OK: the answer is complete, with any HTTP status.  Otherwise
 * out->reason says more: TIMEOUT, CANCELLED (from the call); UNAVAILABLE (name,
 * connection, TLS, incomplete answer); INVALID (an invalid URL, an unreadable CA bundle);
 * CORRUPT (a 2xx above the limit, or not HTTP); NOMEM; or the status from sink or begin.
 * None of these alone means that a write was not carried out: see http_write_status().
 */
t4_status http_perform(struct http_client *c, struct t4_call *call,
                       const struct http_request *request, struct http_response *out);
void http_response_free(struct http_response *r);
/* Reports a request to the store for the host's metrics. `kind` is a T4_REQUEST_*. */
void http_count(const struct t4_host *host, struct t4_call *call, uint32_t kind,
                const struct http_response *r);

/*
 * Returns what http_perform()'s failure means for a write: UNKNOWN if anything was sent.
 */
static inline t4_status
http_write_status(t4_status st, const struct http_response *r)
{
    return st != T4_OK && r->sent ? T4_E_UNKNOWN : st;
}

static inline const char *
http_hint(const struct http_response *r)
{
    return r->hint[0] != '\0' ? r->hint : NULL;
}

/*
 * Returns the value of a header of the answer, or NULL.  The name is compared without
 * case; the value is copied to `value` and cut to its size.
 */
const char *http_header(const struct http_response *r, const char *name, char *value,
                        size_t size);

/* Returns the wall clock in milliseconds since 1970. */
int64_t http_wall_ms(void);

/* --- text: http_text.c -------------------------------------------------------------- */

/* They append to the buffer; false: no memory. */
bool http_bytes_add(struct http_bytes *b, const void *data, size_t n);
bool http_bytes_text(struct http_bytes *b, const char *text);
bool http_bytes_format(struct http_bytes *b, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/*
 * Appends the text percent-encoded, except for A-Z a-z 0-9 - . _ ~ and, if keep_slash,
 * '/'.
 */
bool http_bytes_encoded(struct http_bytes *b, struct t4_slice text, bool keep_slash);
/* Overwrites the content, then frees it. */
void http_bytes_wipe(struct http_bytes *b);
void http_bytes_free(struct http_bytes *b);

static inline const char *
http_bytes_string(const struct http_bytes *b)
{
    return b->data != NULL ? b->data : "";
}

static inline struct t4_slice
http_bytes_slice(const struct http_bytes *b)
{
    return (struct t4_slice){(const uint8_t *)b->data, b->len};
}

static inline struct t4_slice
http_slice(const char *text)
{
    return (struct t4_slice){(const uint8_t *)text, strlen(text)};
}

/* Compares bytewise, like memcmp(); a prefix comes first. */
int http_compare(struct t4_slice a, struct t4_slice b);
/*
 * Decodes %XX in place, and '+' to a space; returns the new length, SIZE_MAX if
 * malformed.
 */
size_t http_decode(char *s, size_t n);
/* Copies into out[room] with a final NUL; false if it does not fit or contains a NUL. */
bool http_copy(struct t4_slice s, char *out, size_t room);
bool http_number(struct t4_slice s, uint64_t *out); /* digits only */
/*
 * Removes blanks, tabs and line ends around a value: files and shells often leave them.
 */
struct t4_slice http_trim(struct t4_slice s);
/*
 * Overwrites the secret wherever it occurs in the n bytes, unless it is too short to be
 * one.
 */
void http_strike_out(char *data, size_t n, const char *secret);
/* Does the URL use http within this machine?  Elsewhere, tokens must be encrypted. */
bool http_url_is_loopback(const char *url);

/*
 * Parse "Sun, 06 Nov 1994 08:49:37 GMT" and "1994-11-06T08:49:37.123Z" (or +hh:mm).  They
 * return milliseconds since 1970; 0: invalid.
 */
int64_t http_parse_date(struct t4_slice text);
int64_t http_parse_timestamp(struct t4_slice text);
/*
 * Copies a server's text for use in a message: without control characters, cut to size.
 */
void http_printable(struct t4_slice text, char *out, size_t size);

#endif
