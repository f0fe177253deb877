/*
 * bulk.c - remove and list: requests for many objects.
 *
 * Invariants:
 *  (1) list() returns what the caller wants, even if the server ignores a part of the
 *      request.  It leaves out keys outside the prefix and keys up to `after`, and
 *      refuses a store that returns keys out of order.
 *  (2) A page is read completely before its first key is passed on.
 *  (3) Removing an absent key succeeds.
 *
 * Entry points: store_remove(), store_list().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "store.h"

#define REMOVE_MOST 1000u /* keys in one DeleteObjects */
#define PAGE_MOST 1000u   /* keys in one page of a list */
#define ANSWER_MOST ((size_t)16 << 20)

/* --- remove ------------------------------------------------------------------------- */

static t4_status
remove_one(struct t4_store *s, struct t4_call *call, struct t4_slice key)
{
    struct request r = {.method = "DELETE", .permission = "s3:DeleteObject", .key = key};
    struct reply reply;
    t4_status st = request_run(s, call, &r, &reply);

    if (st == T4_E_NOTFOUND)
        st = T4_OK; /* (3) */
    if (st != T4_OK)
        st = request_fail(s, call, st, &reply);
    request_end(&reply);
    return st;
}

/* Returns false if XML cannot represent a key, or if there is no memory. */
static bool
list_keys(const struct t4_store *s, const struct t4_slice *keys, size_t n,
          struct http_bytes *body)
{
    bool ok = true;

    http_bytes_text(
        body,
        "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>");
    for (size_t i = 0; i < n && ok; i++) {
        http_bytes_text(body, "<Object><Key>");
        ok = xml_escape(body, text_slice(s->address.root, s->address.root_length)) &&
             xml_escape(body, keys[i]);
        http_bytes_text(body, "</Key></Object>");
    }
    http_bytes_text(body, "</Delete>");
    return ok && !body->failed;
}

/* Reads an answer of 200, in which single keys may have failed. */
static t4_status
removed(struct t4_store *s, struct t4_call *call, const struct reply *reply)
{
    struct xml_removed *result = malloc(sizeof *result);
    struct explain_case c = {
        .http_status = 400,
        .permission = "s3:DeleteObject",
        .bucket = s->address.bucket,
        .region = s->region,
        .region_told = "",
        .credentials = credentials_words(s->keeper),
    };
    char message[1900], hint[512];
    t4_status st = T4_OK;

    if (result == NULL)
        return s->host->fail(call, T4_E_NOMEM, "no memory for an answer", NULL, NULL);
    if (!xml_removed(reply_body(reply), result)) {
        st = s->host->fail(call, T4_E_UNAVAILABLE,
                           "cannot read the store's answer to DeleteObjects", NULL, NULL);
    } else if (result->failed > 0) {
        c.code = result->error.code;
        c.message = result->error.message;
        snprintf(message, sizeof message,
                 "DeleteObjects did not remove %zu keys; the first is %s: %s: %s",
                 result->failed, result->key, result->error.code, result->error.message);
        explain_hint(&c, hint, sizeof hint);
        st = s->host->fail(call, explain_status(400, result->error.code, EXPLAIN_NONE),
                           message, NULL, hint[0] != '\0' ? hint : NULL);
    }
    free(result);
    return st;
}

static t4_status
remove_each(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
            size_t n)
{
    t4_status st = T4_OK;

    for (size_t i = 0; i < n && st == T4_OK; i++)
        st = remove_one(s, call, keys[i]);
    return st;
}

static t4_status
remove_some(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
            size_t n)
{
    struct request r = {
        .method = "POST",
        .permission = "s3:DeleteObject",
        .query = {{"delete", ""}},
        .n_query = 1,
        .has_body = true,
        .checksum = true,
        .limit = ANSWER_MOST,
    };
    struct http_bytes body = {0};
    struct reply reply;
    t4_status st;

    /* XML cannot represent every key; in that case remove them one by one. */
    if (!list_keys(s, keys, n, &body)) {
        st = body.failed
                 ? s->host->fail(call, T4_E_NOMEM, "no memory for the keys", NULL, NULL)
                 : remove_each(s, call, keys, n);
        http_bytes_free(&body);
        return st;
    }
    r.body = http_bytes_slice(&body);
    st = request_run(s, call, &r, &reply);
    if (st == T4_OK) {
        st = removed(s, call, &reply);
    } else if (reply.has_words && (st == T4_E_UNSUPPORTED || reply.http.status == 405 ||
                                   reply.http.status == 501)) {
        atomic_store(&s->no_bulk_remove, true);
        s->host->log(
            s->host, T4_LOG_INFO,
            "s3: the store has no DeleteObjects, so objects are removed one by one");
        st = remove_each(s, call, keys, n);
    } else {
        st = request_fail(s, call, st, &reply);
    }
    request_end(&reply);
    http_bytes_free(&body);
    return st;
}

t4_status
store_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
             size_t n)
{
    t4_status st = T4_OK;

    for (size_t i = 0; i < n && st == T4_OK; i++)
        st = request_check_key(s, call, keys[i], true);
    for (size_t part; n > 0 && st == T4_OK; keys += part, n -= part) {
        part = n < REMOVE_MOST ? n : REMOVE_MOST;
        if (part == 1 || atomic_load(&s->no_bulk_remove))
            st = remove_each(s, call, keys, part);
        else
            st = remove_some(s, call, keys, part);
    }
    return st;
}

/* --- list --------------------------------------------------------------------------- */

struct listing {
    struct http_bytes prefix, after; /* in the bucket, including the root */
    struct http_bytes last;          /* the last key that was passed on or left out */
    struct http_bytes token;         /* for the next page, if it is not empty */
    uint32_t left;                   /* how many more keys the caller wants */
    bool more;                       /* the store has more */
    t4_list_fn *fn;
    void *arg;
};

static int
compare(const struct http_bytes *a, const char *key, size_t n)
{
    size_t common = a->len < n ? a->len : n;
    int r = common > 0 ? memcmp(a->data, key, common) : 0;

    return r != 0 ? r : a->len < n ? -1 : a->len > n;
}

/* Handles one object of a page (1). */
static t4_status
pass_on(struct t4_store *s, struct t4_call *call, struct listing *l,
        const struct xml_list *page, const struct xml_object *o, int64_t date_ms)
{
    struct t4_object_info info = {
        .size = sizeof info,
        .tag_length = (uint32_t)strlen(o->tag),
        .length = o->length,
        .modified_ms = o->modified_ms,
        .date_ms = date_ms,
    };
    const char *key = page->keys.data + o->key;
    size_t root = s->address.root_length;

    if (l->last.len > 0 && compare(&l->last, key, o->key_length) >= 0)
        return s->host->fail(
            call, T4_E_UNSUPPORTED, "the store lists keys out of order, or twice", NULL,
            "on S3 Express, use a general purpose bucket instead; SeaweedFS lists a/b "
            "before a-b, so keep other files out of t4's prefix there");
    l->last.len = 0;
    http_bytes_add(&l->last, key, o->key_length);
    if (l->last.failed)
        return s->host->fail(call, T4_E_NOMEM, "no memory for a list", NULL, NULL);
    if (o->key_length < l->prefix.len ||
        memcmp(key, http_bytes_string(&l->prefix), l->prefix.len) != 0 ||
        o->key_length == root ||
        (l->after.len > root && compare(&l->after, key, o->key_length) >= 0))
        return T4_OK;
    if (l->left == 0) {
        l->more = false;
        return T4_OK;
    }
    l->left--;
    memcpy(info.tag, o->tag, info.tag_length);
    return l->fn(l->arg, text_slice(key + root, o->key_length - root), &info);
}

static t4_status
list_page(struct t4_store *s, struct t4_call *call, struct listing *l)
{
    char most[16];
    struct request r = {
        .method = "GET",
        .permission = "s3:ListBucket",
        .query = {{"list-type", "2"}, {"encoding-type", "url"}, {"max-keys", most}},
        .n_query = 3,
        .limit = ANSWER_MOST,
    };
    struct xml_list page;
    struct reply reply;
    t4_status st;

    snprintf(most, sizeof most, "%u", l->left < PAGE_MOST ? l->left : PAGE_MOST);
    if (l->prefix.len > 0)
        r.query[r.n_query++] = (struct sign_field){"prefix", l->prefix.data};
    if (l->token.len > 0)
        r.query[r.n_query++] = (struct sign_field){"continuation-token", l->token.data};
    else if (l->last.len > 0)
        r.query[r.n_query++] = (struct sign_field){"start-after", l->last.data};
    else if (l->after.len > s->address.root_length)
        r.query[r.n_query++] = (struct sign_field){"start-after", l->after.data};
    st = request_run(s, call, &r, &reply);
    if (st != T4_OK) {
        st = request_fail(s, call, st, &reply);
        request_end(&reply);
        /* A listing has no key to be missing. */
        return st == T4_E_NOTFOUND ? T4_E_INVALID : st;
    }
    st = xml_list(reply_body(&reply), &page);
    if (st != T4_OK)
        st = s->host->fail(call, st,
                           st == T4_E_NOMEM ? "no memory for a list"
                                            : "cannot read the store's listing",
                           NULL, NULL);
    l->more = page.truncated;
    if (page.truncated && page.n == 0 && page.token.len == 0 && st == T4_OK)
        st = s->host->fail(
            call, T4_E_CORRUPT,
            "the store's listing is incomplete and has no token for the next page", NULL,
            NULL);
    for (size_t i = 0; i < page.n && st == T4_OK; i++)
        st = pass_on(s, call, l, &page, &page.object[i], reply.http.date_ms);
    http_bytes_free(&l->token);
    l->token = page.token;
    page.token = (struct http_bytes){0};
    xml_list_free(&page);
    request_end(&reply);
    return st;
}

t4_status
store_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
           struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    struct listing l = {.left = max, .more = true, .fn = fn, .arg = arg};
    t4_status st = T4_OK;

    if (!text_is_plain(prefix) || !text_is_plain(after) ||
        prefix.len > ADDRESS_KEY_MOST || after.len > ADDRESS_KEY_MOST)
        return s->host->fail(call, T4_E_INVALID,
                             "the bounds of a listing are not UTF-8, or too long", NULL,
                             NULL);
    http_bytes_add(&l.prefix, s->address.root, s->address.root_length);
    http_bytes_add(&l.prefix, (const char *)prefix.data, prefix.len);
    http_bytes_add(&l.after, s->address.root, s->address.root_length);
    http_bytes_add(&l.after, (const char *)after.data, after.len);
    if (l.prefix.failed || l.after.failed)
        st = s->host->fail(call, T4_E_NOMEM, "no memory for a list", NULL, NULL);
    while (st == T4_OK && l.left > 0 && l.more)
        st = list_page(s, call, &l);
    http_bytes_free(&l.prefix);
    http_bytes_free(&l.after);
    http_bytes_free(&l.last);
    http_bytes_free(&l.token);
    return st;
}
