/*
 * keys.c - reads, writes and deletes keys.  Each write is a small transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/keys_int.h"
#include "api/rest/rest_int.h"

#define ETAG_FORMAT "\"%" PRId64 "\""

static void
fail_missing(struct rest_call *c, const char *verb)
{
    struct t4_slice key = rest_bytes(c->in, "key");

    rest_fail(c, PROBLEM_NOT_FOUND, "the key \"%.200s\" %s", (const char *)key.data,
              verb);
    if (key.data[0] != '/')
        rest_set_format(c->out, "detail",
                        "%s; if it starts with a slash, put two after /keys",
                        rest_text(c->out, "summary"));
}

static bool
lists_etag(const char *header, const char *etag)
{
    return strcmp(header, "*") == 0 || strstr(header, etag) != NULL;
}

static void
send_key(struct rest_call *c, const t4_kv *kv)
{
    struct buffer json = {};
    char etag[32];

    snprintf(etag, sizeof etag, ETAG_FORMAT, kv->mod_revision);
    rest_header(c, "ETag", "%s", etag);
    if (lists_etag(rest_text(c->in, "If-None-Match"), etag)) {
        c->status = 304;
    } else if (rest_bool(c->in, "raw")) {
        rest_send(c, kv->value);
    } else {
        rest_write_kv(&c->view, &json, nullptr, kv);
        rest_set_whole(c, &json);
    }
}

static void
get_key(struct rest_call *c)
{
    struct rest_range key = {.key = rest_bytes(c->in, "key")};
    struct key_scan scan = {.call = c};
    t4_report *found;

    if (!rest_read_view(c) || !rest_when(c, &scan.at) ||
        (found = key_scan_read(&scan, key, 1)) == NULL)
        return;
    if (found->n_kvs > 0)
        send_key(c, found->kvs[0]);
    else if (rest_has(c->in, "rev") || rest_has(c->in, "at"))
        fail_missing(c, "did not exist at that moment");
    else
        fail_missing(c, "does not exist");
    owned_free(found);
}

/* --- writes ------------------------------------------------------------------------- */

static void
copy_members(json_t *to, const json_t *from, const struct rest_field *fields)
{
    EACH_FIELD (w, fields)
        if (rest_has(from, w.field->name))
            rest_set(to, w.field->name,
                     json_incref(json_object_get(from, w.field->name)));
}

/* Accepts a revision with or without quotes, because shells tend to remove them. */
static bool
parse_etag(const char *text, int64_t *revision)
{
    bool is_quoted = text[0] == '"';
    size_t n = strspn(text + is_quoted, "0123456789");

    *revision = strtoll(text + is_quoted, NULL, 10);
    return n > 0 && strcmp(text + is_quoted + n, is_quoted ? "\"" : "") == 0;
}

static bool
add_condition(struct rest_call *c, json_t *txn, const char *header, bool must_match)
{
    bool is_any = strcmp(rest_text(c->in, header), "*") == 0;
    int64_t revision = 0;
    json_t *compare;

    if (!rest_has(c->in, header))
        return true;
    if (!is_any && !parse_etag(rest_text(c->in, header), &revision))
        return rest_fail(c, PROBLEM_INVALID,
                         "%s must be * or one ETag of the key, such as \"42\"", header);
    compare = rest_add(txn, "compare");
    copy_members(compare, c->in, rest_range_fields);
    rest_set_int(compare, "mod_revision", revision);
    rest_set_text(compare, "op", must_match != is_any ? "=" : "!=");
    if (!rest_has(txn, "else"))
        copy_members(rest_object(rest_add(txn, "else"), "get"), c->in, rest_range_fields);
    return true;
}

static void
fail_precondition(struct rest_call *c, const Etcdserverpb__RangeResponse *current)
{
    if (current == nullptr || current->n_kvs == 0) {
        rest_fail(c, PROBLEM_PRECONDITION,
                  "the key does not exist, so nothing was written");
        rest_set_text(c->out, "cause", "key-deleted");
        return;
    }
    rest_fail(c, PROBLEM_PRECONDITION,
              "the key exists with ETag " ETAG_FORMAT ", so nothing was written",
              current->kvs[0]->mod_revision);
    rest_set_text(c->out, "cause",
                  http_header(c->http, "If-Match") != nullptr ? "key-changed"
                                                              : "key-exists");
    rest_set(c->out, "current", rest_whole_kv(current->kvs[0]));
}

static void
describe_write(struct rest_call *c, const Etcdserverpb__TxnResponse *m)
{
    static const Etcdserverpb__ResponseOp none; /* the dry run of a call has no results */
    const Etcdserverpb__ResponseOp *first = m->n_responses > 0 ? m->responses[0] : &none;
    auto kind = first->response_case;

    if (!m->succeeded)
        fail_precondition(c, kind == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_RANGE
                                 ? first->response_range
                                 : nullptr);
    else if (kind == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_DELETE_RANGE)
        rest_set_int(c->out, "deleted", first->response_delete_range->deleted);
    else if (kind == ETCDSERVERPB__RESPONSE_OP__RESPONSE_RESPONSE_PUT &&
             first->response_put->prev_kv != nullptr)
        rest_set(c->out, "previous", rest_whole_kv(first->response_put->prev_kv));
}

/* Runs a "put" or "delete" with the call's own arguments, under its conditions. */
static bool
write_keys(struct rest_call *c, const char *kind)
{
    json_t *txn = json_object(), *operation = rest_object(rest_add(txn, "then"), kind);
    const Etcdserverpb__TxnResponse *m;

    CHECK(json_object_update(operation, c->in) == 0);
    if (add_condition(c, txn, "If-Match", true) &&
        add_condition(c, txn, "If-None-Match", false) &&
        (m = rest_transact(c, txn)) != nullptr)
        describe_write(c, m);
    json_decref(txn);
    return c->problem == PROBLEM_NONE;
}

static void
put_key(struct rest_call *c)
{
    if (write_keys(c, "put") && !c->dry_run)
        rest_header(c, "ETag", ETAG_FORMAT, c->revision);
}

static void
delete_key(struct rest_call *c)
{
    if (write_keys(c, "delete") && rest_int(c->out, "deleted") == 0)
        fail_missing(c, "does not exist");
}

static void
delete_keys(struct rest_call *c)
{
    /* An unset shell variable must not empty the database. */
    if (!rest_has(c->in, "key") && rest_bytes(c->in, "prefix").len == 0) {
        if (!rest_bool(c->in, "all")) {
            rest_fail(
                c, PROBLEM_UNCONFIRMED,
                "this would delete all keys; send a prefix, or confirm with all=true");
            return;
        }
        rest_set_text(c->in, "prefix", "");
    }
    write_keys(c, "delete");
}

/* clang-format off */
#define KEY_IN_PATH \
    REQUIRED("key", BYTES, "The key. It may contain slashes.", .min = 1, .max = KEY_BYTES_MAX)

static const struct rest_field conditions[] = {
    OPTIONAL("If-Match", TEXT, "Only if the key has this ETag. `*`: only if it exists."),
    OPTIONAL("If-None-Match", TEXT, "`*`: only if the key does not exist."),
    {0},
};

static const struct rest_field deletion[] = {
    REQUIRED("revision", INT64, "The revision after the request."),
    REQUIRED("deleted", INT64, "The number of deleted keys."),
    INCLUDE(rest_effects_fields),
    {0},
};

const struct rest_route rest_key_routes[] = {
    ROUTE(DELETE, "/keys", delete_keys, "Delete a range of keys",
          .access = REST_RIGHTS, .dry_run = true, .idempotent = true, .is_exempt = true,
          .params = FIELDS(
              INCLUDE(rest_range_fields),
              OPTIONAL("all", BOOL, "Confirms an empty prefix, which deletes all keys.")),
          .response = deletion),
    ROUTE(GET, "/keys/{key*}", get_key, "Read a key",
          .doc = "The `ETag` is the key's `mod_revision`.",
          .access = REST_RIGHTS,
          .params = FIELDS(
              KEY_IN_PATH,
              OPTIONAL("raw", BOOL, "Return the whole value itself instead of JSON."),
              OPTIONAL("serializable", BOOL, "Allow stale data. A standby requires this."),
              INCLUDE(rest_preview_fields),
              INCLUDE(rest_decode_fields),
              INCLUDE(rest_when_fields)),
          .headers = FIELDS(
              OPTIONAL("If-None-Match", TEXT, "Return 304 if the key has this ETag.")),
          .response = rest_kv_fields, .media = MEDIA_BYTES, .other_status = 304),
    ROUTE(PUT, "/keys/{key*}", put_key, "Write a key",
          .access = REST_RIGHTS, .dry_run = true, .idempotent = true,
          .params = FIELDS(KEY_IN_PATH, INCLUDE(rest_put_options)),
          .headers = conditions,
          .body = FIELDS(REQUIRED("value", BYTES, "The new value.")), .raw_body = "value",
          .response = FIELDS(
              REQUIRED("revision", INT64, "The revision after the request."),
              OPTIONAL("previous", OBJECT, "With `prev_kv`: the replaced key.", REST_KV),
              INCLUDE(rest_effects_fields))),
    ROUTE(DELETE, "/keys/{key*}", delete_key, "Delete a key",
          .access = REST_RIGHTS, .dry_run = true, .idempotent = true, .is_exempt = true,
          .params = FIELDS(KEY_IN_PATH), .headers = conditions, .response = deletion),
    {0},
};
/* clang-format on */
