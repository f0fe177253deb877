/*
 * read.c - reads YAML or JSON into a tree of mappings, and flattens that into keys.
 *
 * A scalar stays the text that was written.  Whatever has no such text is refused.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <jansson.h>
#include <stdarg.h>
#include <stdlib.h>
#include <yaml.h>

#include "api/keyfile/keyfile.h"
#include "api/protojson/scanner.h"
#include "base/assert.h"
#include "base/encode.h"
#include "base/env/text.h"
#include "format/record.h"
#include "format/travel/content.h"

#define MEMBERS_MAX (2 * KEYFILE_KEYS_MAX) /* of all mappings together */
/* Aliases can repeat much in a few bytes, so a text gets these, and more for each of its bytes. */
#define FREE_MEMBERS 100000u
#define FREE_BYTES (16u << 20)
#define ANCHORS_MAX 10000u
#define DIRECTIVES_MAX 1000u /* libyaml compares each with all earlier ones */
#define YAML_BINARY_TAG "tag:yaml.org,2002:binary"

struct member;

/* An alias is a copy of this, so it shares the members. */
struct node {
    struct t4_slice text; /* data NULL: a mapping */
    const struct member *members;
    size_t n_members;
};

struct member {
    struct t4_slice name;
    struct node node;
    uint32_t line;
    uint32_t rank; /* 0: the mapping's own; otherwise of its merge, and the lowest wins */
};

struct reader {
    struct keyfile *file;
    struct error *error;
    struct t4_slice text;
    struct owned *memory; /* of the tree */
    uint32_t line;
    size_t made, visited; /* members */
    size_t bytes;         /* that were compared, decoded or copied */
    struct buffer path;

    struct scanner json;
    size_t counted; /* `line` includes the text up to here */

    yaml_parser_t yaml;
    yaml_event_t event;
    json_t *anchor_index;  /* from a name to a position in `anchors` */
    struct buffer anchors; /* an array of nodes */
};

[[gnu::format(printf, 3, 4)]] static bool
fail(struct reader *r, const char *hint, const char *format, ...)
{
    char text[400];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    error_set(r->error, T4_E_INVALID, "line %u: %s", r->line, text);
    error_hint(r->error, "%s", hint);
    return false;
}

static bool
refuse_list(struct reader *r)
{
    return fail(r, "use a mapping, or put the list in quotes to store its text",
                "a list has no names for its keys");
}

static bool
refuse_null(struct reader *r)
{
    return fail(r,
                "write \"\" for an empty value, put text such as null or #fff in "
                "quotes, or remove the line",
                "a value or a name is missing or null");
}

static bool
refuse_depth(struct reader *r)
{
    return fail(r, "join some of the names with slashes",
                "mappings are nested more than %u levels deep", KEYFILE_DEPTH_MAX);
}

static bool
spend(struct reader *r, size_t *members, size_t bytes)
{
    r->bytes += bytes;
    if (++*members > MEMBERS_MAX)
        return fail(r, "split it among longer prefixes",
                    "the file has more than %u names", MEMBERS_MAX);
    return (*members <= FREE_MEMBERS + r->text.len / 2 &&
            r->bytes <= FREE_BYTES + 8 * r->text.len) ||
           fail(r, "write some of them out",
                "aliases or long names make the file grow too much");
}

/* The lines of YAML's !!binary are folded. */
static bool
decode_base64(struct reader *r, struct t4_slice *text)
{
    struct buffer digits = {}, bytes = {};
    bool ok;

    for (size_t i = 0; i < text->len; i++)
        if (text->data[i] != ' ' && text->data[i] != '\n')
            buffer_append_u8(&digits, text->data[i]);
    ok = digits.len == 0 || base64_decode(&bytes, buffer_slice(&digits));
    *text = owned_copy(r->memory, buffer_slice(&bytes));
    buffer_free(&digits);
    buffer_free(&bytes);
    return ok || fail(r, "encode the bytes with the base64 command",
                      "the text is not valid base64");
}

/* --- mappings ----------------------------------------------------------------------- */

static bool
add_member(struct reader *r, struct buffer *members, struct member m)
{
    buffer_append(members, &m, sizeof m);
    return spend(r, &r->made, m.name.len);
}

static int
compare_members(const void *left, const void *right)
{
    const struct member *a = left, *b = right;
    int order = slice_compare(a->name, b->name);
    uint64_t x = (uint64_t)a->rank << 32 | a->line, y = (uint64_t)b->rank << 32 | b->line;

    return order != 0 ? order : (x > y) - (x < y);
}

static bool
end_mapping(struct reader *r, struct buffer *members, struct node *out)
{
    struct member *m = (void *)members->data;
    size_t n = members->len / sizeof *m, kept = 0;

    *out = (struct node){};
    if (n == 0)
        return true;
    qsort(m, n, sizeof *m, compare_members);
    for (size_t i = 0; i < n; i++) {
        if (kept == 0 || !slice_equal(m[kept - 1].name, m[i].name)) {
            m[kept++] = m[i];
        } else if (m[i].rank == 0) {
            r->line = m[i].line;
            return fail(r, "remove one of them, or join them",
                        "the name %s is already on line %u", excerpt_of(m[i].name).text,
                        m[kept - 1].line);
        }
    }
    out->members = memcpy(owned_add(r->memory, kept * sizeof *m), m, kept * sizeof *m);
    out->n_members = kept;
    return true;
}

/* At the top, that name is an ordinary key. */
static bool
end_value(struct reader *r, struct node *node, unsigned depth)
{
    if (depth == 0 || node->n_members != 1 || node->members->node.text.data == NULL ||
        !slice_equal(node->members->name, slice_str(KEYFILE_BASE64)))
        return true;
    *node = node->members->node;
    return spend(r, &r->made, node->text.len) && decode_base64(r, &node->text);
}

/* Adds the keys of a mapping whose own name is in r->path. */
static bool
flatten(struct reader *r, struct node mapping, unsigned depth)
{
    size_t start = r->path.len;

    if (depth == KEYFILE_DEPTH_MAX)
        return refuse_depth(r);
    for (size_t i = 0; i < mapping.n_members; i++) {
        const struct member *m = &mapping.members[i];

        r->line = m->line;
        r->path.len = start;
        if (depth > 0 && (start == 0 || r->path.data[start - 1] != '/'))
            buffer_append_u8(&r->path, '/');
        buffer_append_slice(&r->path, m->name);
        if (!spend(r, &r->visited, r->path.len + m->node.text.len))
            return false;
        if (m->node.text.data == NULL && m->node.n_members == 0)
            return fail(r, "write \"{}\" in quotes to store that text, or remove it",
                        "an empty mapping is neither a value nor a set of keys");
        if (m->node.text.data == NULL && r->path.len <= KEY_BYTES_MAX) {
            if (!flatten(r, m->node, depth + 1))
                return false;
        } else if (keyfile_add(r->file,
                               (struct keyfile_pair){buffer_slice(&r->path), m->node.text,
                                                     m->line},
                               r->error) != T4_OK) {
            error_wrap(r->error, "line %u", m->line);
            return false;
        }
    }
    r->path.len = start;
    return true;
}

static void
count_lines(struct reader *r, size_t end)
{
    for (; r->counted < end && r->counted < r->text.len; r->counted++)
        r->line += r->text.data[r->counted] == '\n';
}

/* --- JSON --------------------------------------------------------------------------- */

static bool read_json_value(struct reader *r, struct node *out, unsigned depth);

/* The scanner forgets its place when it fails, so note the line before each token. */
static int
peek_json(struct reader *r)
{
    int next = scanner_peek(&r->json);

    if (!r->json.failed)
        count_lines(r, r->json.at);
    return next;
}

static bool
read_json_object(struct reader *r, struct node *out, unsigned depth)
{
    struct buffer members = {};
    bool ok = depth < KEYFILE_DEPTH_MAX || refuse_depth(r);

    for (size_t i = 0; ok && (peek_json(r), scanner_member(&r->json, i)); i++) {
        struct member m = {.name = owned_copy(r->memory, buffer_slice(&r->json.text))};

        peek_json(r);
        m.line = r->line;
        ok = read_json_value(r, &m.node, depth + 1) && add_member(r, &members, m);
    }
    ok = ok && !r->json.failed && end_mapping(r, &members, out);
    buffer_free(&members);
    return ok && end_value(r, out, depth);
}

static bool
read_json_value(struct reader *r, struct node *out, unsigned depth)
{
    struct scanner *s = &r->json;
    int next = peek_json(r);
    size_t start = s->at;

    *out = (struct node){};
    if (next == '{')
        return read_json_object(r, out, depth);
    if (next == '[')
        return refuse_list(r);
    if (scanner_take(s, "null"))
        return refuse_null(r);
    scanner_skip_value(s);
    out->text = next == '"' ? owned_copy(r->memory, buffer_slice(&s->text))
                            : slice_of(r->text.data + start, s->at - start);
    return !s->failed;
}

static bool
read_json(struct reader *r)
{
    struct error syntax = {};
    struct node top;
    bool ok;

    r->json = (struct scanner){.input = r->text, .error = &syntax};
    ok = read_json_object(r, &top, 0);
    if (r->json.failed)
        fail(r, "correct the syntax at or after this line", "%s", syntax.message);
    else if (ok && peek_json(r) >= 0)
        ok = fail(r,
                  "a JSON file has one object; NDJSON is for t4 import, and t4 export "
                  "--format=json writes this form",
                  "more text follows the JSON object");
    buffer_free(&r->json.text);
    return ok && flatten(r, top, 0);
}

/* --- YAML --------------------------------------------------------------------------- */

static bool read_yaml_node(struct reader *r, struct node *out, unsigned depth);

static bool
next_event(struct reader *r)
{
    yaml_event_delete(&r->event);
    if (yaml_parser_parse(&r->yaml, &r->event)) {
        r->line = (uint32_t)r->event.start_mark.line + 1;
        return true;
    }
    r->line = (uint32_t)r->yaml.problem_mark.line + 1;
    if (r->yaml.error != YAML_READER_ERROR)
        return fail(
            r,
            "indent with plain spaces, and put a value with special characters in quotes",
            "invalid YAML: %s",
            r->yaml.problem != NULL ? r->yaml.problem : "out of memory");
    r->line = 1;
    count_lines(r, r->yaml.problem_offset);
    return fail(r, "save the file as UTF-8 text, and write binary values with !!binary",
                "%s", r->yaml.problem);
}

static bool
has_tag(const yaml_char_t *tag, const char *wanted)
{
    return tag != NULL && strcmp((const char *)tag, wanted) == 0;
}

/* Is this scalar written without quotes and tags, as one of the words? */
static bool
is_bare(const yaml_event_t *e, const char *const *words)
{
    if (e->type != YAML_SCALAR_EVENT || e->data.scalar.tag != NULL ||
        e->data.scalar.style != YAML_PLAIN_SCALAR_STYLE)
        return false;
    while (*words != NULL && strcmp((const char *)e->data.scalar.value, *words) != 0)
        words++;
    return *words != NULL;
}

static bool
is_null(const yaml_event_t *e)
{
    return is_bare(e, (const char *[]){"", "~", "null", "Null", "NULL", NULL});
}

/* A tag such as !vault or !include asks for work that we would silently leave undone. */
static bool
check_tag(struct reader *r, const yaml_char_t *tag)
{
    static const char *const known[] = {
        "!",           YAML_STR_TAG, YAML_INT_TAG,    YAML_FLOAT_TAG,
        YAML_BOOL_TAG, YAML_MAP_TAG, YAML_BINARY_TAG, YAML_TIMESTAMP_TAG};

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++)
        if (tag == NULL || has_tag(tag, known[i]))
            return true;
    return fail(r, "put a value that begins with ! in quotes, or remove the tag",
                "a value has a YAML tag that t4 does not know");
}

static bool
read_scalar(struct reader *r, struct node *out)
{
    const yaml_event_t *e = &r->event;

    if (is_null(e))
        return refuse_null(r);
    out->text =
        owned_copy(r->memory, slice_of(e->data.scalar.value, e->data.scalar.length));
    return has_tag(e->data.scalar.tag, YAML_BINARY_TAG)
               ? decode_base64(r, &out->text)
               : check_tag(r, e->data.scalar.tag);
}

static bool
merge_one(struct reader *r, struct buffer *members, uint32_t rank, unsigned depth)
{
    struct node source;

    if (!read_yaml_node(r, &source, depth + 1))
        return false;
    if (source.text.data != NULL)
        return fail(r, "write << in quotes if it is a name",
                    "<< can only merge mappings");
    for (size_t i = 0; i < source.n_members; i++) {
        struct member m = source.members[i];

        m.rank = rank;
        if (!add_member(r, members, m))
            return false;
    }
    return true;
}

/* Reads what follows <<, which is a mapping or a list of them. */
static bool
merge(struct reader *r, struct buffer *members, uint32_t *rank, unsigned depth)
{
    bool ok = next_event(r);

    if (ok && r->event.type != YAML_SEQUENCE_START_EVENT)
        return merge_one(r, members, ++*rank, depth);
    while (ok && (ok = next_event(r)) && r->event.type != YAML_SEQUENCE_END_EVENT)
        ok = merge_one(r, members, ++*rank, depth);
    return ok;
}

static bool
read_yaml_member(struct reader *r, struct buffer *members, unsigned depth)
{
    struct member m = {.line = r->line};
    struct node name;

    if (!read_yaml_node(r, &name, depth + 1))
        return false;
    if (name.text.data == NULL)
        return fail(r, "fill in the template, or put text with braces in quotes",
                    "a name is a mapping");
    m.name = name.text;
    return next_event(r) && read_yaml_node(r, &m.node, depth + 1) &&
           add_member(r, members, m);
}

static bool
read_yaml_mapping(struct reader *r, struct node *out, unsigned depth)
{
    struct buffer members = {};
    uint32_t rank = 0;
    bool ok = depth < KEYFILE_DEPTH_MAX ? check_tag(r, r->event.data.mapping_start.tag)
                                        : refuse_depth(r);

    while (ok && (ok = next_event(r)) && r->event.type != YAML_MAPPING_END_EVENT)
        ok = is_bare(&r->event, (const char *[]){"<<", NULL})
                 ? merge(r, &members, &rank, depth)
                 : read_yaml_member(r, &members, depth);
    ok = ok && end_mapping(r, &members, out);
    buffer_free(&members);
    return ok && end_value(r, out, depth);
}

static bool
read_alias(struct reader *r, struct node *out)
{
    json_t *position =
        json_object_get(r->anchor_index, (const char *)r->event.data.alias.anchor);

    if (position == NULL)
        return fail(
            r, "define the anchor first, or put a value that begins with * in quotes",
            "an alias has no complete anchor before it");
    *out = ((const struct node *)(void *)r->anchors.data)[json_integer_value(position)];
    return true;
}

static bool
add_anchor(struct reader *r, const char *name, const struct node *node)
{
    size_t n = r->anchors.len / sizeof *node;

    if (n == ANCHORS_MAX)
        return fail(r, "remove those that no alias uses",
                    "there are more than %u anchors", ANCHORS_MAX);
    CHECK(json_object_set_new_nocheck(r->anchor_index, name,
                                      json_integer((json_int_t)n)) == 0);
    buffer_append(&r->anchors, node, sizeof *node);
    return true;
}

/* Reads the node that begins with r->event, up to its last event. */
static bool
read_yaml_node(struct reader *r, struct node *out, unsigned depth)
{
    bool is_scalar = r->event.type == YAML_SCALAR_EVENT;
    const char *anchor;

    *out = (struct node){};
    if (r->event.type == YAML_ALIAS_EVENT)
        return read_alias(r, out);
    if (!is_scalar && r->event.type != YAML_MAPPING_START_EVENT)
        return refuse_list(r);
    anchor = (const char *)(is_scalar ? r->event.data.scalar.anchor
                                      : r->event.data.mapping_start.anchor);
    if (anchor != NULL)
        anchor = (const char *)owned_copy(r->memory, slice_str(anchor)).data;
    return (is_scalar ? read_scalar(r, out) : read_yaml_mapping(r, out, depth)) &&
           (anchor == NULL || add_anchor(r, anchor, out));
}

static bool
read_document(struct reader *r)
{
    struct node top;

    if (!next_event(r))
        return false;
    if (is_bare(&r->event, (const char *[]){"", NULL}))
        return true;
    if (r->event.type == YAML_SCALAR_EVENT)
        return fail(r,
                    "write lines such as \"port: 8080\"; to store whole files, name "
                    "their folder",
                    "this is not a mapping of names to values");
    json_object_clear(r->anchor_index);
    return read_yaml_node(r, &top, 0) && flatten(r, top, 0);
}

/* The text ends in a line feed. */
static bool
check_directives(struct reader *r)
{
    const char *at = (const char *)r->text.data, *end = at + r->text.len;
    size_t n = 0;

    while ((at = memmem(at, (size_t)(end - at), "%TAG", 4)) != NULL) {
        for (at += 4; *at == ' ' || *at == '\t';)
            at++;
        n += *at == '!';
    }
    return n <= DIRECTIVES_MAX ||
           fail(r, "remove them", "there are more than %u %%TAG directives",
                DIRECTIVES_MAX);
}

static bool
read_yaml(struct reader *r)
{
    bool ok = check_directives(r);

    CHECK(yaml_parser_initialize(&r->yaml));
    yaml_parser_set_input_string(&r->yaml, r->text.data, r->text.len);
    r->anchor_index = json_object();
    while (ok && (ok = next_event(r)) && r->event.type != YAML_STREAM_END_EVENT)
        if (r->event.type == YAML_DOCUMENT_START_EVENT)
            ok = read_document(r);
    yaml_event_delete(&r->event);
    yaml_parser_delete(&r->yaml);
    json_decref(r->anchor_index);
    buffer_free(&r->anchors);
    return ok;
}

/* --- either ------------------------------------------------------------------------- */

/* YAML would take a comment in faulty JSON as part of a name, so it is never a fallback. */
static bool
read_text(struct reader *r, enum keyfile_form form)
{
    int first = scanner_peek(&(struct scanner){.input = r->text});

    if (first < 0) /* most likely the output of a program that has failed */
        return fail(r, "write {} if there are no keys", "the input is empty");
    return form == KEYFILE_JSON || (form == KEYFILE_EITHER && first == '{')
               ? read_json(r)
               : read_yaml(r);
}

t4_status
keyfile_read(struct keyfile *k, FILE *in, const char *name, enum keyfile_form form,
             struct error *error)
{
    struct text_reader lines = {.in = in,
                                .name = name,
                                .most = CONTENT_TEXT_MAX,
                                .most_in_all = CONTENT_TEXT_MAX};
    struct reader r = {.file = k, .error = error, .line = 1};
    void *root = owned_new(0, &r.memory);
    struct buffer text = {};
    t4_status status;

    while ((status = text_next(&lines, &text, error)) == T4_OK)
        buffer_append_u8(&text, '\n');
    r.text = buffer_slice(&text);
    if (status == T4_E_NOTFOUND)
        status = read_text(&r, form) && keyfile_sort(k, error) == T4_OK
                     ? T4_OK
                     : error_prepend(error, "%s, ", name);
    buffer_free(&r.path);
    buffer_free(&text);
    owned_free(root);
    return status;
}
