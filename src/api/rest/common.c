/*
 * common.c - moments, ranges, pages and effects: the parts that routes share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "base/crc32c.h"
#include "base/encode.h"
#include "format/record.h"
#include "pb/t4pb/script.pb-c.h"

/* --- moments ------------------------------------------------------------------------ */

/*
 * In 2001.  No database is older, so a smaller number in `at` is a revision.  The exception
 * is 1, which clients send as the earliest possible time.
 */
#define EARLIEST_MS INT64_C(1000000000000)

const struct rest_field rest_when_fields[] = {
    OPTIONAL("rev", INT64, "Use the state at this revision.", .min = 1),
    OPTIONAL("at", TIME,
             "Or at this time or mark. A number from 2 to 10^12 is a revision.",
             .min = 1),
    {0},
};

t4_moment
rest_moment(const json_t *o, const char *name)
{
    int64_t n = rest_int(o, name);

    if (n < 0)
        return (t4_moment){.time_ms = -n};
    return (t4_moment){.revision = n};
}

const char *
rest_label(const json_t *o, const char *name)
{
    return json_string_value(json_object_get(o, name));
}

bool
rest_find_label(struct rest_call *c, const char *name, t4_moment *out)
{
    struct travel_request q = {.op = TRAVEL_WINDOW,
                               .branch = rest_text(c->in, "branch"),
                               .at_mark = rest_label(c->in, name),
                               .moment_only = true};
    t4_report *r;

    if (q.at_mark == NULL)
        return true;
    r = rest_travel(c, &q);
    if (r == NULL)
        return false;
    *out = r->at;
    owned_free(r);
    return true;
}

bool
rest_source(struct rest_call *c, struct travel_request *q)
{
    int64_t at = rest_int(c->in, "at");

    q->at = (t4_moment){rest_int(c->in, "rev"), 0, rest_int(c->in, "checkpoint")};
    q->at_mark = rest_label(c->in, "at");
    if (at < 0) /* it was written as a time */
        q->at.time_ms = -at;
    else if (at > 0)
        *(at > 1 && at < EARLIEST_MS ? &q->at.revision : &q->at.time_ms) = at;
    return !rest_has(c->in, "rev") || !rest_has(c->in, "at") ||
           rest_fail(c, PROBLEM_INVALID, "send either \"rev\" or \"at\", not both");
}

bool
rest_when(struct rest_call *c, t4_moment *out)
{
    struct travel_request q = {0};
    bool is_valid = rest_source(c, &q);

    *out = q.at;
    return is_valid && rest_find_label(c, "at", out);
}

/* --- ranges ------------------------------------------------------------------------- */

const struct rest_field rest_range_fields[] = {
    OPTIONAL("prefix", BYTES, "All keys that start with this.", .max = KEY_BYTES_MAX),
    OPTIONAL("key", BYTES, "One key, or the first key of a range.", .min = 1,
             .max = KEY_BYTES_MAX),
    OPTIONAL("range_end", BYTES,
             "The range ends before this key. One NUL byte means no end.",
             .max = KEY_BYTES_MAX),
    {0},
};

struct rest_range
rest_prefix(struct rest_call *c, struct t4_slice prefix)
{
    return (struct rest_range){
        prefix.len > 0 ? prefix : slice_of("", 1),
        range_prefix_end(prefix, owned_add(c->memory, prefix.len + 1))};
}

bool
rest_range(struct rest_call *c, const json_t *o, struct rest_range *out)
{
    bool has_key = rest_has(o, "key");

    *out = has_key ? (struct rest_range){rest_bytes(o, "key"), rest_bytes(o, "range_end")}
                   : rest_prefix(c, rest_bytes(o, "prefix"));
    if (rest_has(o, has_key ? "prefix" : "range_end"))
        return rest_fail(
            c, PROBLEM_INVALID,
            "send either \"prefix\", or \"key\" with an optional \"range_end\"");
    if (!range_contains(out->key, out->end, out->key))
        return rest_fail(c, PROBLEM_INVALID, "\"range_end\" must come after \"key\"");
    return true;
}

bool
rest_explicit_range(struct rest_call *c, const json_t *o, struct rest_range *out)
{
    return rest_range(c, o, out) &&
           (rest_has(o, "key") || rest_has(o, "prefix") ||
            rest_fail(c, PROBLEM_INVALID,
                      "send \"key\" or \"prefix\"; an empty prefix means all keys"));
}

void
rest_set_range(struct rest_call *c, json_t *o, struct rest_range range)
{
    if (range_is_open(range.end) && slice_compare(range.key, slice_of("", 1)) <= 0) {
        rest_set_text(o, "prefix", "");
    } else if (slice_equal(range.end, rest_prefix(c, range.key).end)) {
        rest_set_bytes(o, "prefix", range.key);
    } else {
        rest_set_bytes(o, "key", range.key);
        if (range.end.len > 0)
            rest_set_bytes(o, "range_end", range.end);
    }
}

const struct rest_field rest_selection_fields[] = {
    OPTIONAL("object", TEXT,
             "Only this kind or object, such as `secrets` or `deployment/web`.", .min = 1,
             .max = 1024),
    OPTIONAL("namespace", TEXT, "Only the objects in this namespace.", .min = 1,
             .max = 1024),
    {0},
};

bool
rest_select(struct rest_call *c, struct rest_range *range, struct selection **out)
{
    struct error error = {0};

    if (selection_new(node_options_of(service_node(c->service))->formats,
                      rest_bytes(c->in, "object"), rest_bytes(c->in, "namespace"),
                      range->key, range->end, out, &error) != T4_OK)
        return rest_fail_error(c, &error);
    if (*out != NULL)
        selection_range(*out, &range->key, &range->end);
    return true;
}

/* --- pages -------------------------------------------------------------------------- */

const struct rest_field rest_page_fields[] = {
    OPTIONAL("limit", INT, "The most items on a page.", .min = 1, .max = REST_LIMIT_MAX,
             .preset = "100"),
    OPTIONAL("token", TEXT, "The `next` of the previous page."),
    {0},
};

const struct rest_field rest_next_fields[] = {
    OPTIONAL("next", TEXT, "The `token` for the next page. The last page has none."),
    {0},
};

/* This catches mistakes.  A forged token gains nothing, because each page is permitted. */
static uint32_t
token_checksum(const struct rest_call *c, struct t4_slice content)
{
    struct t4_slice parts[] = {slice_str(c->route->path), rest_bytes(c->in, "prefix"),
                               rest_bytes(c->in, "object"),
                               rest_bytes(c->in, "namespace"), content};
    uint32_t sum = 0;

    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        sum = crc32c(sum, parts[i].data, parts[i].len);
    return sum;
}

bool
rest_page(struct rest_call *c, struct rest_page *out)
{
    struct buffer bytes = {0};
    bool valid = rest_bytes(c->in, "token").len == 0;

    *out = (struct rest_page){0};
    if (!valid && base64url_decode(&bytes, rest_bytes(c->in, "token")) && bytes.len > 4) {
        struct t4_slice content =
            owned_copy(c->memory, slice_of(bytes.data, bytes.len - 4));
        struct byte_reader in = reader_of(content);

        out->revision = (int64_t)reader_varint(&in);
        out->other = (int64_t)reader_varint(&in);
        out->key = reader_counted(&in);
        valid = !in.bad && out->revision >= 0 &&
                get_u32le(bytes.data + content.len) == token_checksum(c, content);
    }
    buffer_free(&bytes);
    return valid || rest_fail(c, PROBLEM_INVALID,
                              "the token is not from this list; send the \"next\" of the "
                              "previous page, and keep the other parameters");
}

void
rest_set_next(struct rest_call *c, struct rest_page next)
{
    struct buffer bytes = {0}, text = {0};

    buffer_append_varint(&bytes, (uint64_t)next.revision);
    buffer_append_varint(&bytes, (uint64_t)next.other);
    buffer_append_counted(&bytes, next.key);
    buffer_append_u32(&bytes, token_checksum(c, buffer_slice(&bytes)));
    base64url_append(&text, buffer_slice(&bytes));
    rest_set_bytes(c->out, "next", buffer_slice(&text));
    buffer_free(&bytes);
    buffer_free(&text);
}

/* --- dry runs ----------------------------------------------------------------------- */

static const struct rest_field effect_fields[] = {
    REQUIRED("op", TEXT, "The kind of write.", .choices = "put|delete"),
    REQUIRED("key", BYTES, "The key."),
    OPTIONAL("value", BYTES, "Its new value."),
    OPTIONAL("lease", ID, "Its lease."),
    {0},
};

static const struct rest_field step_fields[] = {
    REQUIRED("trigger", TEXT, "Its module and name."),
    REQUIRED("event", TEXT, "For example `before create`."),
    REQUIRED("key", BYTES, "The key that fired it."),
    REQUIRED("outcome", TEXT, "`passed`, `changed` or `refused`."),
    OPTIONAL("message", TEXT, "Why it refused."),
    REQUIRED("log_only", BOOL, "The trigger only logs, so it has no effect."),
    {0},
};

const struct rest_field rest_effects_fields[] = {
    OPTIONAL("effects", OBJECT,
             "Dry run: the writes that you may read, including those of triggers.",
             .list = true, .of = effect_fields, .title = "Effect"),
    OPTIONAL("steps", OBJECT, "Dry run: the triggers that fire.", .list = true,
             .of = step_fields, .title = "TriggerStep"),
    OPTIONAL("failure", TEXT, "Dry run: why a script or trigger would fail."),
    OPTIONAL("details", ANY, "Dry run: what it passed to fail(), or a stack trace.",
             .is_encoded = true),
    {0},
};

void
rest_set_effects(struct rest_call *c, const ProtobufCMessage *call_response)
{
    const T4__V1__CallResponse *m = (const void *)call_response;
    json_t *o = c->out;

    rest_set(o, "effects", json_array());
    for (size_t i = 0; i < m->n_effects; i++) {
        const T4__V1__CallResponse__Effect *e = m->effects[i];
        json_t *item = rest_add(o, "effects");

        rest_set_text(item, "op", e->deleted ? "delete" : "put");
        rest_set_bytes(item, "key", rest_from_pb(e->key));
        if (!e->deleted)
            rest_set_bytes(item, "value", rest_from_pb(e->value));
        if (e->lease != 0)
            rest_set_int(item, "lease", e->lease);
    }
    for (size_t i = 0; i < m->n_steps; i++) {
        const T4__V1__CallResponse__Step *s = m->steps[i];
        json_t *item = rest_add(o, "steps");

        rest_set_text(item, "trigger", s->trigger);
        rest_set_text(item, "event", s->event);
        rest_set_bytes(item, "key", rest_from_pb(s->key));
        rest_set_text(item, "outcome", s->outcome);
        rest_set_text(item, "message", s->message[0] != '\0' ? s->message : NULL);
        rest_set_bool(item, "log_only", s->log_only);
    }
    if (m->failure != NULL) {
        rest_set_text(o, "failure", m->failure->message);
        rest_set_details(c, rest_from_pb(m->failure->details));
    }
}
