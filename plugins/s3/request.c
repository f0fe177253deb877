/*
 * request.c - one signed request: from key, parameters and body to an answer and its meaning.
 *
 * Invariants:
 *  (1) The plugin signs exactly what it sends: path, query and headers are made once, for
 *      both.
 *  (2) A request with the effect EXPLAIN_PUT is sent at most once.  Every failure after
 *      that is UNKNOWN, unless the answer rules that out (explain.c).
 *  (3) No report contains a secret key or a session token, even if the server sends them
 *      back: they are first removed from its answer.
 *  (4) No request contains a key that a store might confuse with another one.
 *
 * Entry points: request_run(), request_fail(), request_end().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <openssl/evp.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <zlib.h>

#include "store.h"

/* Size limit for error answers, and for answers that should be empty. */
#define ERROR_MOST 65536u

/*
 * (4)  Gateways to files, proxies and some stores confuse "a//b", "./a/b" and "a/b/" with
 *      "a/b", so that one object has several names.  S3 itself warns of such keys and
 *      refuses some.
 */
static bool
is_tidy(struct t4_slice key, bool folder)
{
    const char *p = (const char *)key.data, *end = p + key.len;

    for (;;) {
        const char *slash = memchr(p, '/', (size_t)(end - p));
        size_t n = (size_t)((slash != NULL ? slash : end) - p);

        if (n == 0 && folder && p == end && key.len > 1)
            return true;
        if (n == 0 || (n == 1 && p[0] == '.') || (n == 2 && p[0] == '.' && p[1] == '.'))
            return false;
        if (slash == NULL)
            return true;
        p = slash + 1;
    }
}

t4_status
request_check_key(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                  bool folder)
{
    char detail[96];

    if (key.len == 0 || !text_is_plain(key))
        return s->host->fail(call, T4_E_INVALID,
                             "a key is empty, not UTF-8, or has control characters", NULL,
                             NULL);
    if (key.len > ADDRESS_KEY_MOST - s->address.root_length) {
        snprintf(detail, sizeof detail,
                 "it has %zu bytes with the prefix, but S3 allows %u",
                 key.len + s->address.root_length, ADDRESS_KEY_MOST);
        return s->host->fail(call, T4_E_INVALID, "a key is too long", detail,
                             "use a shorter prefix");
    }
    if (!is_tidy(key, folder))
        return s->host->fail(
            call, T4_E_INVALID, "a key has an empty part, or one that is . or ..", NULL,
            "stores and proxies may confuse it with another key: use a plain one");
    return T4_OK;
}

/*
 * --- messages ------------------------------------------------------------------------
 */

/* Writes "PUT s3://bucket/prefix/key". */
static size_t
describe(const struct t4_store *s, const struct request *r, char *out, size_t room)
{
    int n = snprintf(out, room, "%s s3://%s/%s%.*s", r->method, s->address.bucket,
                     s->address.root, (int)r->key.len,
                     r->key.len > 0 ? (const char *)r->key.data : "");

    return n < 0 ? 0 : (size_t)n < room ? (size_t)n : room - 1;
}

/* Explains an answer that is not 2xx. */
static t4_status
refused(struct t4_store *s, const struct request *r, struct reply *reply)
{
    const struct text_head *head = &reply->head;
    int64_t date_ms = reply->http.date_ms;
    struct xml_error *e = &reply->error;
    struct explain_case c = {
        .http_status = reply->http.status,
        .permission = r->permission,
        .bucket = s->address.bucket,
        .region = s->region,
        .credentials = credentials_words(s->keeper),
        .encrypted = s->encryption[0] != '\0',
        .skew_ms = date_ms != 0 ? http_wall_ms() - date_ms : 0,
    };
    size_t n = describe(s, r, reply->message, sizeof reply->message);

    c.conditional = r->conditional;
    c.code = e->code;
    c.message = e->message;
    c.region_told = head->region[0] != '\0' ? head->region : e->region;
    snprintf(reply->message + n, sizeof reply->message - n, ": %s%sHTTP %d%s%s%s%s",
             e->code, e->code[0] != '\0' ? ", " : "", reply->http.status,
             e->message[0] != '\0' ? ": " : "", e->message,
             head->request_id[0] != '\0' ? ", request " : "", head->request_id);
    explain_hint(&c, reply->hint, sizeof reply->hint);
    reply->has_words = true;
    return explain_status(reply->http.status, e->code, r->effect);
}

/* Explains a missing or incomplete answer. */
static t4_status
broken(struct t4_store *s, const struct request *r, struct reply *reply, t4_status st)
{
    size_t n;

    if (reply->http.reason[0] == '\0')
        return st; /* it is the sink's status */
    n = describe(s, r, reply->message, sizeof reply->message);
    snprintf(reply->message + n, sizeof reply->message - n, ": %s", reply->http.reason);
    if (reply->http.untrusted)
        snprintf(reply->hint, sizeof reply->hint,
                 "if the store's certificate is from a private CA, set s3.ca_bundle to "
                 "the file of that CA");
    else if (!reply->http.sent && st == T4_E_UNAVAILABLE)
        snprintf(reply->hint, sizeof reply->hint,
                 "check s3.endpoint (%.300s) and the network", s->address.origin);
    reply->has_words = true;
    return r->effect == EXPLAIN_PUT && reply->http.sent ? T4_E_UNKNOWN : st; /* (2) */
}

t4_status
request_fail(struct t4_store *s, struct t4_call *call, t4_status status,
             const struct reply *reply)
{
    if (!reply->has_words)
        return status; /* it was reported, or is the sink's */
    return s->host->fail(call, status, reply->message, NULL,
                         reply->hint[0] != '\0' ? reply->hint : http_hint(&reply->http));
}

void
request_end(struct reply *reply)
{
    http_response_free(&reply->http);
}

/* --- the request -------------------------------------------------------------------- */

/* The parts of one request, in the form that signing and libcurl need. */
struct form {
    struct http_bytes path, url, query, header;
    char date[17], hash[SIGN_HEX], checksum[SIGN_CHECKSUM];
    struct sign_field field[REQUEST_FIELDS + 5];
    size_t n_field;
    struct http_bytes line[REQUEST_FIELDS + 5]; /* "name: value" of each field */
};

static void
form_free(struct form *f)
{
    for (size_t i = 0; i < f->n_field; i++)
        http_bytes_wipe(&f->line[i]);
    http_bytes_free(&f->path);
    http_bytes_free(&f->url);
    http_bytes_free(&f->query);
    http_bytes_free(&f->header);
}

static void
add_field(struct form *f, const char *name, const char *value)
{
    f->field[f->n_field++] = (struct sign_field){name, value};
}

const uint8_t *
request_known_hash(const struct t4_host *host, const struct t4_call *call,
                   struct t4_slice body)
{
    return host->known_sha256(call, body);
}

static bool
hash_body(const struct t4_host *host, const struct t4_call *call, const struct request *r,
          char hex[SIGN_HEX])
{
    const uint8_t *known = request_known_hash(host, call, r->body);

    if (r->is_unsigned)
        snprintf(hex, SIGN_HEX, "UNSIGNED-PAYLOAD");
    else if (known != NULL)
        sign_hex(known, hex);
    else
        return sign_hash(r->body, hex);
    return true;
}

static void
add_crc(struct form *f, struct t4_slice body)
{
    uLong crc = crc32_z(0, body.data, body.len);
    uint8_t big_endian[] = {(uint8_t)(crc >> 24), (uint8_t)(crc >> 16),
                            (uint8_t)(crc >> 8), (uint8_t)crc};

    EVP_EncodeBlock((uint8_t *)f->checksum, big_endian, sizeof big_endian);
    add_field(f, "x-amz-checksum-crc32", f->checksum);
}

static bool
form_make(struct form *f, const struct t4_store *s, const struct t4_call *call,
          const struct request *r, const struct credentials *c)
{
    const struct address *a = &s->address;
    struct sign_request sign = {
        .method = r->method,
        .header = f->field,
        .payload_hash = f->hash,
        .date = f->date,
        .region = s->region,
        .service = "s3",
        .access_key_id = c->id,
        .secret_access_key = c->secret,
    };
    struct sign_field query[REQUEST_FIELDS];
    const char *checksum = r->checksum ? sign_checksum(r->body, f->checksum) : "";
    bool ok;

    http_bytes_encoded(&f->path, http_slice(a->path), true);
    if (r->key.len > 0) {
        http_bytes_text(&f->path, "/");
        http_bytes_encoded(&f->path, text_slice(a->root, a->root_length), true);
        http_bytes_encoded(&f->path, r->key, true);
    } else if (f->path.len == 0) {
        http_bytes_text(&f->path, "/");
    }
    memcpy(query, r->query, sizeof query);
    sign_query(query, r->n_query, &f->query);
    http_bytes_format(&f->url, "%s%s%s%s", a->origin, http_bytes_string(&f->path),
                      r->n_query > 0 ? "?" : "", http_bytes_string(&f->query));

    text_amz_date(http_wall_ms(), f->date);
    if (f->path.failed || f->query.failed || f->url.failed || checksum == NULL ||
        !hash_body(s->host, call, r, f->hash))
        return false;
    add_field(f, "host", a->authority);
    add_field(f, "x-amz-content-sha256", f->hash);
    add_field(f, "x-amz-date", f->date);
    if (c->token[0] != '\0')
        add_field(f, "x-amz-security-token", c->token);
    if (r->checksum)
        add_field(f, checksum, f->checksum);
    else if (r->crc)
        add_crc(f, r->body);
    for (size_t i = 0; i < r->n_header; i++)
        add_field(f, r->header[i].name, r->header[i].value);
    sign.path = http_bytes_string(&f->path);
    sign.query = http_bytes_string(&f->query);
    sign.n_header = f->n_field;
    http_bytes_text(&f->header, "Authorization: ");
    ok = sign_authorization(&sign, &f->header);
    for (size_t i = 0; i < f->n_field; i++) {
        http_bytes_format(&f->line[i], "%s: %s", f->field[i].name, f->field[i].value);
        ok = ok && !f->line[i].failed;
    }
    return ok;
}

/*
 * Reads the store's error without secrets (3).  Gives up credentials that the store
 * refuses.
 */
static void
read_error(struct t4_store *s, const struct credentials *c, struct reply *reply)
{
    static const char *const worn_out[] = {"ExpiredToken", "TokenRefreshRequired",
                                           "InvalidToken", "InvalidAccessKeyId",
                                           "SignatureDoesNotMatch"};

    http_strike_out(reply->http.body.data, reply->http.body.len, c->secret);
    http_strike_out(reply->http.body.data, reply->http.body.len, c->token);
    xml_error(reply_body(reply), &reply->error);
    for (size_t i = 0; i < sizeof worn_out / sizeof worn_out[0]; i++)
        if (strcmp(reply->error.code, worn_out[i]) == 0)
            credentials_refused(s->keeper, c->id);
}

/* A request without a key lists the bucket or deletes many objects. */
static uint32_t
kind_of(const struct request *r)
{
    if (strcmp(r->method, "HEAD") == 0)
        return T4_REQUEST_HEAD;
    if (strcmp(r->method, "GET") == 0)
        return r->key.len > 0 ? T4_REQUEST_GET : T4_REQUEST_LIST;
    if (strcmp(r->method, "DELETE") == 0 || r->key.len == 0)
        return T4_REQUEST_DELETE;
    return T4_REQUEST_PUT;
}

/*
 * In a versioned bucket, Ceph checks a condition and then adds the new version without a guard.
 * Suspending does not undo that: a delete still leaves a marker, which makes the next
 * If-None-Match fail.  Only the answer to a delete then has a version id.
 */
static void
report_versioning(const struct t4_store *s, struct t4_call *call, const struct request *r,
                  const struct text_head *head)
{
    if (head->is_ceph && head->has_version &&
        (kind_of(r) == T4_REQUEST_PUT || kind_of(r) == T4_REQUEST_DELETE))
        s->host->report_unsafe(
            call,
            "versioning is enabled or suspended on this bucket, and Ceph's conditional "
            "writes are not reliable in such a bucket",
            "use a bucket that has never had versioning; t4 store move copies a database "
            "there");
}

t4_status
request_run(struct t4_store *s, struct t4_call *call, const struct request *r,
            struct reply *reply)
{
    struct form form = {.n_field = 0};
    struct credentials c;
    struct http_request http = {
        .method = r->method,
        .body = {r->body},
        .has_body = r->has_body,
        .once = r->effect == EXPLAIN_PUT,
        .limit = r->limit > ERROR_MOST ? r->limit : ERROR_MOST,
        .sink = r->sink,
        .begin = r->begin,
        .arg = r->sink_arg,
    };
    t4_status st;

    memset(reply, 0, sizeof *reply);
    st = credentials_get(s->keeper, call, &c);
    if (st != T4_OK)
        return st;
    if (form_make(&form, s, call, r, &c)) {
        http.url = form.url.data;
        for (size_t i = 0; i < form.n_field; i++)
            http.headers[http.n_headers++] = form.line[i].data;
        http.headers[http.n_headers++] = form.header.data;
        st = http_perform(s->client, call, &http, &reply->http);
        http_count(s->host, call, kind_of(r), &reply->http);
        text_head(&reply->head, text_slice(reply->http.head.data, reply->http.head.len));
        report_versioning(s, call, r, &reply->head);
        if (st == T4_OK && reply->http.status / 100 != 2)
            read_error(s, &c, reply);
    } else {
        st = T4_E_NOMEM;
        snprintf(reply->http.reason, sizeof reply->http.reason,
                 "no memory for the request");
    }
    form_free(&form);
    explicit_bzero(&c, sizeof c);
    if (st != T4_OK)
        return broken(s, r, reply, st);
    return reply->http.status / 100 == 2 ? T4_OK : refused(s, r, reply);
}
