/*
 * arguments.c - validates a request's path, query, headers and body into one object.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <strings.h>

#include "api/rest/rest_int.h"
#include "base/encode.h"

#define BODY_VALUES_MAX 100000u /* a parsed value takes up to 100 times its text */
#define PUBLIC_BODY_BYTES 16384u
#define BYTE_ORDER_MARK "\xef\xbb\xbf"

/* `what` names the kind of argument in a message, or is NULL for the body. */
static bool
validate(struct rest_call *c, const char *what, const struct rest_field *fields,
         json_t *wire)
{
    struct env *env = node_env(service_node(c->service));
    struct validation v = {.from_text = what != NULL,
                           .now_ms = env->wall_ns(env->state) / 1000000};
    bool valid = validate_object(&v, fields, wire, c->in);

    if (!valid) {
        rest_fail(c, PROBLEM_INVALID, "%s \"%.*s\" %.*s",
                  what != NULL ? what : "the body's member", (int)v.pointer.len - 1,
                  v.pointer.data + 1, SLICE_ARGS(v.complaint));
        rest_set_bytes(c->out, "pointer", buffer_slice(&v.pointer));
    }
    buffer_free(&v.pointer);
    buffer_free(&v.complaint);
    return valid;
}

/* A list repeats its parameter.  Commas work too, unless the elements are strings. */
static void
add_elements(json_t *params, const char *name, const struct rest_field *f,
             struct t4_slice text)
{
    const uint8_t *comma;

    while (f->type != REST_BYTES && f->type != REST_TEXT &&
           (comma = memchr(text.data, ',', text.len)) != NULL) {
        size_t n = (size_t)(comma - text.data);

        rest_add_bytes(params, name, slice_of(text.data, n));
        text = slice_of(comma + 1, text.len - n - 1);
    }
    rest_add_bytes(params, name, text);
}

static bool
read_parameters(struct rest_call *c, const struct rest_field *fields, json_t *params)
{
    if (rest_has(params, "key") && http_parameter(c->http, "encoding").data != NULL) {
        rest_set_bytes(params, "key" BASE64_SUFFIX, rest_bytes(params, "key"));
        json_object_del(params, "key");
    }
    for (size_t i = 0; i < c->http->n_parameters; i++) {
        const struct http_field *p = &c->http->parameters[i];
        const char *name = (const char *)p->name.data;
        const struct rest_field *f = field_find(fields, name);

        if (f != NULL && f->type == REST_BOOL && p->value.len == 0 && !p->is_bare &&
            !route_takes_empty_flag(c->route, f))
            return rest_fail(c, PROBLEM_INVALID,
                             "the parameter \"%s\" is empty; send true or false", name);
        if (f != NULL && f->list)
            add_elements(params, name, f, p->value);
        else if (rest_has(params, name))
            return rest_fail(c, PROBLEM_INVALID,
                             "the parameter \"%.100s\" is given twice; send it once",
                             name);
        else
            rest_set_bytes(params, name, p->value);
    }
    return validate(c, "the parameter", fields, params);
}

static bool
read_headers(struct rest_call *c, const struct rest_field *fields)
{
    /* A client relies on these to make a write safe, so we must not ignore them. */
    static const char *const safeguards[] = {"Idempotency-Key", "If-Match",
                                             "If-None-Match", NULL};
    bool valid, writes = strcmp(c->route->method, "GET") != 0;
    json_t *headers;

    for (const char *const *name = safeguards; writes && *name != NULL; name++)
        if (http_header(c->http, *name) != NULL && field_find(fields, *name) == NULL)
            return rest_fail(c, PROBLEM_INVALID,
                             "this route does not support %s; leave the header out",
                             *name);
    headers = json_object();
    EACH_FIELD (w, fields)
        rest_set_text(headers, w.field->name, http_header(c->http, w.field->name));
    valid = validate(c, "the header", fields, headers);
    json_decref(headers);
    return valid;
}

static json_t *
parse_body(struct rest_call *c, struct t4_slice text)
{
    struct t4_slice mark = slice_str(BYTE_ORDER_MARK);
    json_error_t error;
    json_t *body;

    if (c->route->access == REST_PUBLIC && text.len > PUBLIC_BODY_BYTES) {
        rest_fail(c, PROBLEM_TOO_LARGE, "this route takes at most %u bytes",
                  PUBLIC_BODY_BYTES);
        return NULL;
    }
    if (slice_has_prefix(text, mark)) /* editors on Windows write one */
        text = slice_of(text.data + mark.len, text.len - mark.len);
    if (json_count_values(text) > BODY_VALUES_MAX) {
        rest_fail(c, PROBLEM_TOO_LARGE,
                  "the body has more than %u JSON values; split the request",
                  BODY_VALUES_MAX);
        return NULL;
    }
    body = json_loadb((const char *)text.data, text.len,
                      JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES | JSON_DECODE_ANY, &error);
    if (json_is_object(body))
        return body;
    if (body == NULL) {
        char *quote = strstr(error.text, " near '"); /* it could show a password */

        if (quote != NULL)
            *quote = '\0';
        rest_fail(c, PROBLEM_INVALID,
                  "the body is not valid JSON: %s at line %d, column %d", error.text,
                  error.line, error.column);
    } else {
        rest_fail(c, PROBLEM_INVALID, "the body must be a JSON object");
    }
    json_decref(body);
    return NULL;
}

/* Returns the text of member `n`'s value in an object that jansson has accepted. */
static struct t4_slice
member_text(struct t4_slice object, size_t n)
{
    size_t depth = 0, start = 0, i = 0;

    for (bool in_string = false;; i++) {
        uint8_t byte;

        CHECK(i < object.len);
        byte = object.data[i];
        if (byte == '"')
            in_string = !in_string;
        else if (in_string)
            i += byte == '\\';
        else if (depth == 1 && byte == ':')
            start = i + 1;
        else if (depth == 1 && (byte == ',' || byte == '}') && n-- == 0)
            break;
        else if (byte == '{' || byte == '[')
            depth++;
        else if (byte == '}' || byte == ']')
            depth--;
    }
    while (object.data[start] <= ' ')
        start++;
    while (object.data[i - 1] <= ' ')
        i--;
    return slice_of(object.data + start, i - start);
}

/* jansson rounds fractions, but keeps the order of the members. */
static void
keep_encoded(struct rest_call *c, json_t *body, struct t4_slice text)
{
    size_t n = 0;

    for (void *i = json_object_iter(body); i != NULL;
         i = json_object_iter_next(body, i), n++) {
        const struct rest_field *f = field_find(c->route->body, json_object_iter_key(i));

        if (f->is_encoded)
            rest_set_bytes(c->in, f->name, member_text(text, n));
    }
}

/* Most routes ignore the type, because curl -d calls everything a form. */
static bool
read_body(struct rest_call *c)
{
    const char *type = http_header(c->http, "Content-Type");
    bool says_json =
        type != NULL && strncasecmp(type, MEDIA_JSON, strlen(MEDIA_JSON)) == 0;
    bool valid, is_raw = c->route->raw_body != NULL && !says_json;
    struct t4_slice text = c->http->body;
    json_t *body;

    if (c->route->takes_document) {
        c->document = text;
        c->has_document_type =
            says_json || (type != NULL && strcasestr(type, "yaml") != NULL);
        return true;
    }
    if (text.len == 0 && c->route->needs_body)
        return rest_fail(c, PROBLEM_INVALID, "the body is empty; send a JSON object");
    body = is_raw || text.len == 0 ? json_object() : parse_body(c, text);
    if (is_raw)
        rest_set_bytes(body, c->route->raw_body, text);
    valid = body != NULL && validate(c, NULL, c->route->body, body);
    if (valid && !is_raw)
        keep_encoded(c, body, text);
    json_decref(body);
    return valid;
}

bool
arguments_read(struct rest_call *c, json_t *params)
{
    struct route_inputs inputs = route_inputs(c->route);

    if (!read_parameters(c, inputs.params, params) || !read_headers(c, inputs.headers) ||
        !read_body(c))
        return false;
    c->dry_run = rest_bool(c->in, "dry_run");
    c->object_durable = strcmp(rest_text(c->in, "T4-Durability"), "object") == 0;
    c->idempotency_key = rest_bytes(c->in, "Idempotency-Key");
    return true;
}
