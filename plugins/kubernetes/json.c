/*
 * json.c - reads JSON.
 *
 * jansson's parser cannot skip members or limit its memory.  It also refuses some of what
 * Go accepts: integers beyond 64 bits, invalid UTF-8, and half a surrogate pair.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include <openssl/asn1.h>

#include "tree.h"

#define BAD_JSON "its JSON is damaged"

static void
skip_spaces(struct t4_slice *in)
{
    while (in->len > 0 && memchr(" \t\r\n", in->data[0], 4) != NULL)
        *in = kube_after(*in, 1);
}

static bool
take(struct t4_slice *in, const char *token)
{
    skip_spaces(in);
    if (!kube_begins(*in, kube_slice(token)))
        return false;
    *in = kube_after(*in, strlen(token));
    return true;
}

/* Takes a string.  *raw is the text between its quotes. */
static bool
take_string(struct t4_slice *in, struct t4_slice *raw)
{
    size_t n = 0;

    if (!take(in, "\""))
        return false;
    while (n < in->len && in->data[n] != '"')
        n += in->data[n] == '\\' ? 2 : 1;
    if (n >= in->len)
        return false;
    *raw = (struct t4_slice){in->data, n};
    *in = kube_after(*in, n + 1);
    return true;
}

/* Finds the end of a member's value, without checking what is inside. */
static bool
skip_value(struct t4_slice *in)
{
    struct t4_slice unused;

    for (size_t depth = 0; in->len > 0;) {
        uint8_t c = in->data[0];

        if (depth == 0 && (c == ',' || c == '}' || c == ']'))
            return true;
        if (c == '{' || c == '[')
            depth++;
        else if (c == '}' || c == ']')
            depth--;
        if (c != '"')
            *in = kube_after(*in, 1);
        else if (!take_string(in, &unused))
            return false;
    }
    return false;
}

/* The number in a "\uXXXX" at the start of `s`, or -1. */
static long
code_unit(struct t4_slice s)
{
    char digits[5] = "";

    if (s.len < 6 || s.data[0] != '\\' || s.data[1] != 'u')
        return -1;
    memcpy(digits, s.data + 2, 4);
    return strspn(digits, "0123456789abcdefABCDEF") == 4 ? strtol(digits, NULL, 16) : -1;
}

/* Takes one escape sequence, and returns its character or -1. */
static long
take_escape(struct t4_slice *s)
{
    static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";
    const char *letter = memchr(letters, s->data[1], sizeof letters - 1);
    long c = letter != NULL ? meanings[letter - letters] : code_unit(*s), low;

    if (c >= 0)
        *s = kube_after(*s, letter != NULL ? 2 : 6);
    if (c < 0xd800 || c >= 0xe000)
        return c;
    low = code_unit(*s);
    if (c >= 0xdc00 || low < 0xdc00 || low >= 0xe000)
        return 0xfffd;
    *s = kube_after(*s, 6);
    return 0x10000 + (c - 0xd800) * 0x400 + (low - 0xdc00);
}

/* Resolves the escapes in *s.  If it had any, *s is then in *copy, which must be freed. */
static bool
unescape(struct reader *r, struct t4_slice *s, uint8_t **copy)
{
    struct t4_slice rest = *s;
    size_t n = 0;

    *copy = NULL;
    if (memchr(s->data, '\\', s->len) == NULL)
        return true;
    if ((*copy = malloc(s->len)) == NULL)
        return tree_new(r, NULL) != NULL;
    while (rest.len > 0) {
        long c;

        if (rest.data[0] != '\\') {
            (*copy)[n++] = rest.data[0];
            rest = kube_after(rest, 1);
        } else if ((c = take_escape(&rest)) >= 0) {
            n += (size_t)UTF8_putc(*copy + n, 4, (unsigned long)c);
        } else {
            return tree_fail(r, BAD_JSON) != NULL;
        }
    }
    *s = (struct t4_slice){*copy, n};
    return true;
}

/* A number, true, false or null. */
static json_t *
json_word(struct reader *r, struct t4_slice *in)
{
    const char *text = (const char *)in->data;
    size_t n = 0;
    json_t *value;

    while (n < in->len &&
           memchr(",]}[{\" \t\r\n", text[n], 11 /* with the NUL */) == NULL)
        n++;
    *in = kube_after(*in, n);
    value = json_loadb(text, n, JSON_DECODE_ANY, NULL);
    if (value == NULL)
        value = json_loadb(text, n, JSON_DECODE_ANY | JSON_DECODE_INT_AS_REAL, NULL);
    return value != NULL ? tree_new(r, value) : tree_fail(r, BAD_JSON);
}

static json_t *json_value(struct reader *, struct t4_slice *in, enum place);

static bool
json_member(struct reader *r, struct t4_slice *in, enum place place, json_t *object)
{
    struct t4_slice name;
    uint8_t *copy;

    if (!take_string(in, &name) || !take(in, ":"))
        return tree_fail(r, BAD_JSON) != NULL;
    if (unescape(r, &name, &copy)) {
        place = tree_place_of(r, place, name);
        if (place != SKIPPED)
            tree_set(r, object, name, json_value(r, in, place));
        else if (!skip_value(in))
            tree_fail(r, BAD_JSON);
    }
    free(copy);
    return r->status == T4_OK;
}

static json_t *
json_container(struct reader *r, struct t4_slice *in, enum place place, bool is_object)
{
    json_t *container = tree_new(r, is_object ? json_object() : json_array());
    const char *end = is_object ? "}" : "]";
    bool has_more = tree_enter(r) && !take(in, end);

    while (has_more &&
           (is_object ? json_member(r, in, place, container)
                      : tree_append(r, container, json_value(r, in, place)))) {
        if (tree_is_complete(r, place, container)) {
            in->len = 0;
            break;
        }
        has_more = take(in, ",");
        if (!has_more && !take(in, end))
            tree_fail(r, BAD_JSON);
    }
    return tree_leave(r, container);
}

static json_t *
json_value(struct reader *r, struct t4_slice *in, enum place place)
{
    struct t4_slice text;
    uint8_t *copy;
    json_t *value;

    if (take(in, "{"))
        return json_container(r, in, place, true);
    if (take(in, "["))
        return json_container(r, in, place, false);
    if (!kube_begins(*in, kube_slice("\"")))
        return json_word(r, in);
    if (!take_string(in, &text))
        return tree_fail(r, BAD_JSON);
    value = unescape(r, &text, &copy) ? tree_text(r, text) : NULL;
    free(copy);
    return value;
}

json_t *
read_json(struct reader *r, struct t4_slice in, enum place place)
{
    json_t *value = json_value(r, &in, place);

    skip_spaces(&in);
    if (in.len == 0)
        return value;
    json_decref(value);
    return tree_fail(r, BAD_JSON);
}

struct t4_slice
kind_in_json(struct t4_slice in)
{
    struct t4_slice name, kind;
    bool has_more = take(&in, "{");

    while (has_more && take_string(&in, &name) && take(&in, ":")) {
        if (kube_is(name, "kind") && take_string(&in, &kind))
            return kind;
        has_more = skip_value(&in) && take(&in, ",");
    }
    return (struct t4_slice){0};
}
