/*
 * header.c - parses the header of a module.  See header.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/header.h"

#include <stdio.h>

#include "base/env/text.h"
#include "base/parse.h"
#include "format/wire/failure.h"

#define VALUE_MAX 64u

/* --- words -------------------------------------------------------------------------- */

struct t4_slice
script_split(struct t4_slice *text, char separator)
{
    const uint8_t *at = text->len > 0 ? memchr(text->data, separator, text->len) : NULL;
    struct t4_slice first = *text;

    if (at == NULL) {
        text->len = 0;
        return first;
    }
    first.len = (size_t)(at - first.data);
    *text = slice_of(at + 1, text->len - first.len - 1);
    return first;
}

static bool
skip(struct t4_slice *text, const char *prefix)
{
    size_t n = strlen(prefix);

    if (!slice_has_prefix(*text, slice_of(prefix, n)))
        return false;
    *text = slice_of(text->data + n, text->len - n);
    return true;
}

static bool
is(struct t4_slice word, const char *text)
{
    return slice_equal(word, slice_str(text));
}

/* Returns the next word of the header, or an empty slice at its end. */
static struct t4_slice
next_word(struct t4_slice *text)
{
    struct t4_slice word;
    bool quoted = false;

    while (skip(text, " ") || skip(text, "\t") || skip(text, "\r") ||
           skip(text, "\n--!") || skip(text, "\n#!"))
        continue;
    for (word = slice_of(text->data, 0); word.len < text->len; word.len++) {
        uint8_t c = word.data[word.len];

        if (c == '\n' || c == '\r' || (!quoted && (c == ' ' || c == '\t')))
            break;
        quoted ^= c == '"';
    }
    *text = slice_of(text->data + word.len, text->len - word.len);
    return word;
}

bool
script_name_is_valid(struct t4_slice name)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];

        if (!(c >= 'a' && c <= 'z') &&
            !(i > 0 && ((c >= '0' && c <= '9') || c == '_' || c == '-')))
            return false;
    }
    return name.len > 0 && name.len <= SCRIPT_NAME_MAX;
}

/* --- values ------------------------------------------------------------------------- */

/* Turns "1.2" or "1.2.3" into a number that compares correctly.  -1: malformed. */
static int64_t
version_number(struct t4_slice text)
{
    int64_t number = 0;

    for (int i = 0; i < 3; i++) {
        struct t4_slice digits = script_split(&text, '.');
        int64_t part = 0;

        if (digits.len > 4 || (digits.len == 0 && i == 0))
            return -1;
        for (size_t k = 0; k < digits.len; k++) {
            if (digits.data[k] < '0' || digits.data[k] > '9')
                return -1;
            part = part * 10 + digits.data[k] - '0';
        }
        number = number * 10000 + part;
    }
    return text.len == 0 ? number : -1;
}

static const char *
read_limit(uint32_t type, struct t4_slice value, const char *least, const char *most,
           uint64_t *out)
{
    char text[VALUE_MAX];
    const char *problem;
    int64_t number = 0;

    if (value.len >= sizeof text)
        return "is too long";
    snprintf(text, sizeof text, "%.*s", SLICE_ARGS(value));
    problem = value_read(type, text, least, most, &number);
    *out = (uint64_t)number;
    return problem;
}

/* An empty prefix would allow every key, so a stray comma is an error. */
static bool
is_prefix_list(struct t4_slice list)
{
    if (list.len == 0 || list.data[list.len - 1] == ',')
        return false;
    while (list.len > 0)
        if (script_split(&list, ',').len == 0)
            return false;
    return true;
}

/* Returns NULL, or what is wrong with the option. */
static const char *
read_option(struct script_header *h, struct t4_slice value, struct t4_slice *min_server)
{
    struct t4_slice word = value, name = script_split(&value, '=');

    if (skip(&value, "\"") && (value.len == 0 || value.data[--value.len] != '"'))
        return "has no closing quote";
    if (is(word, "readonly") || is(word, "allow-registry")) {
        *(is(word, "readonly") ? &h->read_only : &h->allow_registry) = true;
        return NULL;
    }
    if (is(name, "name")) {
        h->name = value;
        return script_name_is_valid(value)
                   ? NULL
                   : "is not a valid name: use up to 63 of a-z, 0-9, _ and -, "
                     "starting with a letter";
    }
    if (is(name, "rights")) {
        h->definer = is(value, "definer");
        return h->definer || is(value, "invoker") ? NULL : "must be invoker or definer";
    }
    if (is(name, "keys")) {
        h->keys = value;
        return is_prefix_list(value) ? NULL : "has an empty prefix";
    }
    if (is(name, "min-server")) {
        *min_server = value;
        return version_number(value) >= 0 ? NULL : "is not a version such as 1.2.0";
    }
    if (is(name, "api"))
        return read_limit(T4_OPTION_INT, value, "1", NULL, &h->api);
    if (is(name, "fuel"))
        return read_limit(T4_OPTION_INT, value, "1", NULL, &h->fuel);
    if (is(name, "memory"))
        return read_limit(T4_OPTION_SIZE, value, "1", NULL, &h->memory);
    if (is(name, "timeout"))
        return read_limit(T4_OPTION_DURATION, value, "1ms", NULL, &h->cpu_ns);
    if (is(name, "reads"))
        return read_limit(T4_OPTION_INT, value, "1", "1000000", &h->reads);
    if (is(name, "writes"))
        return read_limit(T4_OPTION_INT, value, "1", "1000000", &h->writes);
    return is(name, "version")
               ? NULL
               : "is unknown; the options are name, api, min-server, version, readonly, "
                 "fuel, memory, timeout, reads, writes, rights, keys and allow-registry";
}

/* Ignoring a keys= below a comment would silently give the module all keys. */
static bool
has_stray_options(struct t4_slice rest)
{
    while (rest.len > 0) {
        struct t4_slice line = script_split(&rest, '\n');

        while (skip(&line, " ") || skip(&line, "\t") || skip(&line, "\r"))
            continue;
        if (skip(&line, "--!") || skip(&line, "#!"))
            return true;
        if (line.len > 0 && !skip(&line, "--") && !skip(&line, "#"))
            break;
    }
    return false;
}

t4_status
script_header_parse(struct t4_slice source, struct script_header *out,
                    struct error *error)
{
    struct t4_slice word, min_server = slice_str("0"), ours = slice_str(T4_VERSION);
    t4_status status = T4_OK;

    *out = (struct script_header){.api = 1};
    if (source.len > SCRIPT_SOURCE_MAX)
        return error_set(error, T4_E_INVALID,
                         "the source is larger than %u KiB; split it into modules",
                         SCRIPT_SOURCE_MAX >> 10);
    skip(&source, "\xef\xbb\xbf");
    if (!skip(&source, "#!t4 ") ||
        !script_name_is_valid(out->language = next_word(&source)))
        return error_set(error, T4_E_INVALID,
                         "the first line must look like \"#!t4 lua name=NAME\"");
    while ((word = next_word(&source)).len > 0) {
        const char *problem = read_option(out, word, &min_server);

        word.len = word.len < VALUE_MAX ? word.len : VALUE_MAX;
        if (problem != NULL && status == T4_OK)
            status = error_set(error, T4_E_INVALID, "the header option %.*s %s",
                               SLICE_ARGS(word), problem);
    }
    /* This error wins, because it explains any option that we do not know. */
    if (version_number(min_server) > version_number(script_split(&ours, '-')))
        return error_set(error, T4_E_UNSUPPORTED,
                         "the module needs t4 %.*s or newer, but this is t4 " T4_VERSION
                         "; upgrade the server",
                         SLICE_ARGS(min_server));
    if (status == T4_OK && has_stray_options(source))
        return error_set(error, T4_E_INVALID,
                         "a line of options is separated from the header; move it up, "
                         "and do not indent it");
    if (status == T4_OK && out->name.len == 0)
        return error_set(error, T4_E_INVALID, "the header has no name=NAME");
    return status;
}

/* --- sources ------------------------------------------------------------------------ */

struct t4_slice
script_source_clean(struct t4_slice source, struct buffer *room)
{
    /* UTF-16 and CR LF together make a text at most four times as long. */
    if (source.len == 0 || source.len > 4 * SCRIPT_SOURCE_MAX ||
        (source.data[0] == '#' && memchr(source.data, '\r', source.len) == NULL))
        return source;
    buffer_clear(room);
    return text_convert(source, room) ? buffer_slice(room) : source;
}

bool
script_sources_equal(struct t4_slice a, struct t4_slice b)
{
    a.len -= a.len > 0 && a.data[a.len - 1] == '\n';
    b.len -= b.len > 0 && b.data[b.len - 1] == '\n';
    return slice_equal(a, b);
}

/* --- keys --------------------------------------------------------------------------- */

/* True if no key lies between those with the prefix and `end`. */
static bool
ends_within(struct t4_slice prefix, struct t4_slice end)
{
    size_t n = prefix.len;

    while (n > 0 && prefix.data[n - 1] == 0xff)
        n--;
    if (range_is_open(end))
        return n == 0;
    if (slice_compare(end, prefix) < 0 || slice_has_prefix(end, prefix))
        return true;
    return n > 0 && end.len == n && memcmp(end.data, prefix.data, n - 1) == 0 &&
           end.data[n - 1] == prefix.data[n - 1] + 1;
}

bool
script_header_covers(const struct script_header *h, struct t4_slice key,
                     struct t4_slice range_end)
{
    for (struct t4_slice list = h->keys; list.len > 0;) {
        struct t4_slice prefix = script_split(&list, ',');

        if (slice_has_prefix(key, prefix) && ends_within(prefix, range_end))
            return true;
    }
    return h->keys.len == 0;
}
