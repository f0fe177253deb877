/*
 * print.c - indented JSON and YAML, byte for byte as kubectl prints them.  See decoded.h.
 *
 * kubectl's YAML emitter is a port of libyaml's, so both fold and escape alike.  What is
 * left for us is the order of keys, the spelling of floats, and which strings need quotes.
 *
 * We differ in a few rare strings: those that kubectl or PyYAML would not read back, and those
 * with control characters that it would pass on to a terminal.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <yaml.h>

#include "api/decoded/decoded_int.h"
#include "base/encode.h"

#define DIGITS "0123456789"
#define WORD_BYTES 128 /* a longer text is not parsed as a number */
#define GROWTH_MAX 16
#define GROWTH_EXTRA 4096

/* Deep nesting could put hundreds of spaces before every byte of a value. */
struct output {
    struct buffer *text;
    size_t start, end; /* of the room in `text` */
};

static struct output
output_begin(struct buffer *text, struct t4_slice json)
{
    return (struct output){text, text->len,
                           text->len + GROWTH_MAX * json.len + GROWTH_EXTRA};
}

static bool
has_room(const struct output *o)
{
    return o->text->len <= o->end;
}

/* Replaces what was printed with the JSON itself. */
static void
fall_back(const struct output *o, struct t4_slice json)
{
    o->text->len = o->start;
    buffer_append_slice(o->text, json);
    buffer_append_u8(o->text, '\n');
}

/* --- numbers ------------------------------------------------------------------------ */

/* Returns an integer as it is, and a float with the fewest digits that identify it. */
static struct t4_slice
spell_literal(struct t4_slice text, bool is_yaml, char out[WORD_BYTES])
{
    int decimals = 0, exponent;
    double value;
    char *e;

    if (text.len >= WORD_BYTES || isalpha(text.data[0]))
        return text;
    snprintf(out, WORD_BYTES, "%.*s", (int)text.len, (const char *)text.data);
    value = strtod(out, NULL);
    if (strpbrk(out, ".eE") == NULL || !isfinite(value))
        return text;
    do
        snprintf(out, WORD_BYTES, "%.*e", decimals, value);
    while (strtod(out, NULL) != value && ++decimals < 17);
    e = strchr(out, 'e');
    exponent = (int)strtol(e + 1, NULL, 10);
    if (exponent >= decimals && exponent < 21 &&
        (!is_yaml || (value > (double)INT64_MIN && value < (double)UINT64_MAX))) {
        char *point = strchr(out, '.'); /* an integer: its digits, then zeros */

        memset(e, '0', (size_t)(exponent - decimals));
        e[exponent - decimals] = '\0';
        if (point != NULL)
            memmove(point, point + 1, strlen(point));
    } else if (exponent >= (is_yaml ? -4 : -6) && exponent < (is_yaml ? 6 : 21)) {
        snprintf(out, WORD_BYTES, "%.*f", decimals - exponent, value);
    } else if (!is_yaml) {
        snprintf(e, 8, "e%+d", exponent);
    }
    return slice_str(out);
}

/* --- JSON --------------------------------------------------------------------------- */

/* Go also escapes what is special in HTML, and Unicode's line and paragraph separators. */
static void
append_string(struct buffer *out, struct t4_slice s)
{
    static const char bytes[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";

    buffer_append_u8(out, '"');
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        const char *known = memchr(bytes, c, sizeof bytes - 1);

        if (known != NULL) {
            buffer_append(out, (char[]){'\\', letters[known - bytes]}, 2);
        } else if (utf8_is_control(s.data + i) || c == '<' || c == '>' || c == '&') {
            i += c == 0xc2;
            buffer_printf(out, "\\u%04x", s.data[i]);
        } else if (c == 0xe2 && s.data[i + 1] == 0x80 && (s.data[i + 2] | 1) == 0xa9) {
            buffer_append_text(out, s.data[i + 2] == 0xa8 ? "\\u2028" : "\\u2029");
            i += 2;
        } else {
            buffer_append_u8(out, c);
        }
    }
    buffer_append_u8(out, '"');
}

static void
append_item(const struct output *o, const struct item *item, int indent)
{
    struct buffer *out = o->text;
    char word[WORD_BYTES];

    if (item->type == ITEM_LITERAL) {
        buffer_append_slice(out, spell_literal(item->text, false, word));
        return;
    }
    if (item->type == ITEM_STRING) {
        append_string(out, item->text);
        return;
    }
    buffer_append_u8(out, item->type == ITEM_OBJECT ? '{' : '[');
    for (uint32_t i = 0; i < item->n && has_room(o); i++) {
        buffer_printf(out, "%s\n%*s", i > 0 ? "," : "", indent + 4, "");
        if (item->type == ITEM_OBJECT) {
            append_string(out, item->at[i].name);
            buffer_append_text(out, ": ");
        }
        append_item(o, &item->at[i], indent + 4);
    }
    if (item->n > 0)
        buffer_printf(out, "\n%*s", indent, "");
    buffer_append_u8(out, item->type == ITEM_OBJECT ? '}' : ']');
}

void
decoded_append_indented(struct buffer *out, struct t4_slice json)
{
    struct output o = output_begin(out, json);
    struct tree tree;
    bool is_parsed = tree_parse(&tree, json);

    if (is_parsed)
        append_item(&o, tree.items, 0);
    if (is_parsed && has_room(&o))
        buffer_append_u8(out, '\n');
    else
        fall_back(&o, json);
    tree_free(&tree);
}

/* --- strings that YAML 1.1 would read as something else ----------------------------- */

static bool
is_keyword(const char *text)
{
    static const char words[] =
        " ~ null Null NULL y Y yes Yes YES n N no No NO true True TRUE false False FALSE "
        "on On ON off Off OFF .nan .NaN .NAN .inf .Inf .INF +.inf +.Inf +.INF -.inf "
        "-.Inf -.INF << = ";
    char padded[WORD_BYTES + 2];

    snprintf(padded, sizeof padded, " %s ", text);
    return strchr(text, ' ') == NULL && strstr(words, padded) != NULL;
}

/* `text` has no underscores. */
static bool
is_number(const char *text, bool had_underscores)
{
    const char *digits = text + (text[0] == '-' || text[0] == '+');
    int letter = digits[0] == '0' ? tolower((uint8_t)digits[1]) : 0;
    int base = letter == 'x' ? 16 : letter == 'o' ? 8 : letter == 'b' ? 2 : 10;
    char *end;

    /* Python has no largest number, but needs a point in a float. */
    if (base == 10)
        return digits[strspn(digits, DIGITS ".eE+-")] == '\0' &&
               (isfinite(strtod(text, &end)) || strchr(text, '.') != NULL) &&
               end > text && *end == '\0';
    digits +=
        base == 2 && (digits[2] == '+' || digits[2] == '-'); /* kubectl reads 0b-1 */
    strtoull(digits + 2, &end, base);
    return (isxdigit((uint8_t)digits[2]) || had_underscores) && *end == '\0';
}

/* Such as 12:30:05. */
static bool
is_base_60(const char *text)
{
    const char *p = text + (text[0] == '-' || text[0] == '+');

    if (!isdigit((uint8_t)*p) || *(p += strspn(p, DIGITS "_")) != ':')
        return false;
    while (*p == ':') {
        size_t n = strspn(++p, DIGITS);

        if (n != 1 && (n != 2 || *p > '5'))
            return false;
        p += n;
    }
    return (*p == '.' ? p[1 + strspn(p + 1, DIGITS "_")] : *p) == '\0';
}

/* Skips `separator` and one or two digits.  Returns NULL if they do not follow. */
static const char *
after_field(const char *p, char separator)
{
    size_t n = p != NULL && *p == separator ? strspn(p + 1, DIGITS) : 0;

    return n == 1 || n == 2 ? p + 1 + n : NULL;
}

/* A date, perhaps with a time and a zone.  PyYAML goes by the form, and fails on a 13th month. */
static bool
is_timestamp(const char *text)
{
    const char *p = strspn(text, DIGITS) == 4 ? text + 4 : NULL;

    p = after_field(after_field(p, '-'), '-');
    if (p == NULL || *p == '\0')
        return p != NULL;
    if (*p == ' ')
        p += strspn(p + 1, " ");
    if (strchr("Tt ", *p) == NULL ||
        (p = after_field(after_field(after_field(p, *p), ':'), ':')) == NULL)
        return false;
    if (*p == '.')
        p += 1 + strspn(p + 1, DIGITS);
    p += strspn(p, " ");
    if (*p != '+' && *p != '-')
        return p[*p == 'Z'] == '\0';
    if ((p = after_field(p, *p)) != NULL && *p == ':')
        p = after_field(p, ':');
    return p != NULL && *p == '\0';
}

/* Leading zeros can make a number of any length.  This only looks at the characters. */
static bool
may_be_long_number(struct t4_slice s)
{
    size_t n = s.data[0] == '-' || s.data[0] == '+';
    bool has_base = s.data[n] == '0' && memchr("xobXOB", s.data[n + 1], 6) != NULL;
    const char *allowed = has_base ? DIGITS "_abcdefABCDEF" : DIGITS "_.:eE+-";

    for (n += has_base ? 2 : 0; n < s.len; n++)
        if (s.data[n] == 0 || strchr(allowed, s.data[n]) == NULL)
            return false;
    return true;
}

static bool
needs_quotes(struct t4_slice s)
{
    char text[WORD_BYTES], bare[WORD_BYTES];
    size_t n = 0;

    if (s.len == 0)
        return true;
    if (s.len >= WORD_BYTES)
        return may_be_long_number(s);
    snprintf(text, sizeof text, "%.*s", (int)s.len, (const char *)s.data);
    if (strchr(DIGITS "+-.", text[0]) == NULL)
        return is_keyword(text);
    for (const char *p = text; *p != '\0'; p++)
        if (*p != '_')
            bare[n++] = *p;
    bare[n] = '\0';
    return is_keyword(text) || is_number(bare, n < s.len) || is_base_60(text) ||
           is_timestamp(text);
}

/* --- YAML --------------------------------------------------------------------------- */

/* Reads the digits from `at` on, after the number `value`.  Returns how many there are. */
static size_t
read_number(struct t4_slice s, size_t at, uint64_t *value)
{
    size_t n = 0;

    for (; at + n < s.len && isdigit(s.data[at + n]); n++)
        *value = *value * 10 + (s.data[at + n] - '0');
    return n;
}

/* Beyond ASCII this is a guess: all but the planes of emoji. */
static bool
is_letter(uint8_t byte)
{
    return isalpha(byte) || (byte >= 0x80 && byte < 0xf0);
}

/* Letters sort after everything else, and digits as numbers: a9 comes before a10. */
static int
by_natural_name(const void *x, const void *y)
{
    struct t4_slice a = ((const struct item *)x)->name,
                    b = ((const struct item *)y)->name;
    uint64_t a_value = 0, b_value;
    size_t i = 0, a_digits, b_digits;
    bool a_letter, b_letter;

    for (; i < a.len && i < b.len && a.data[i] == b.data[i]; i++)
        a_value = isdigit(a.data[i]) && (a_value > 0 || a.data[i] != '0');
    if (i == a.len || i == b.len)
        return slice_compare(a, b);
    a_letter = is_letter(a.data[i]);
    b_letter = is_letter(b.data[i]);
    if (a_letter || b_letter)
        return a_letter && b_letter ? slice_compare(a, b) : a_letter - b_letter;
    /* Zeros count if they continue a number. */
    b_value = a_value = a_value > 0 && (a.data[i] == '0' || b.data[i] == '0');
    a_digits = read_number(a, i, &a_value);
    b_digits = read_number(b, i, &b_value);
    if (a_value != b_value)
        return a_value < b_value ? -1 : 1;
    return a_digits == b_digits ? slice_compare(a, b) : a_digits < b_digits ? -1 : 1;
}

static bool
emit_scalar(yaml_emitter_t *e, struct t4_slice text, yaml_scalar_style_t style)
{
    yaml_event_t event;

    return yaml_scalar_event_initialize(&event, NULL, NULL, text.data, (int)text.len, 1,
                                        1, style) &&
           yaml_emitter_emit(e, &event);
}

static bool
emit_string(yaml_emitter_t *e, struct t4_slice s)
{
    return emit_scalar(e, s,
                       memchr(s.data, '\n', s.len) != NULL ? YAML_LITERAL_SCALAR_STYLE
                       : needs_quotes(s) ? YAML_DOUBLE_QUOTED_SCALAR_STYLE
                                         : YAML_PLAIN_SCALAR_STYLE);
}

/* This reorders the members. */
static bool
emit_item(yaml_emitter_t *e, struct item *item)
{
    bool is_object = item->type == ITEM_OBJECT, ok;
    char word[WORD_BYTES];
    yaml_event_t event;

    if (item->type == ITEM_LITERAL)
        return emit_scalar(e, spell_literal(item->text, true, word),
                           YAML_PLAIN_SCALAR_STYLE);
    if (item->type == ITEM_STRING)
        return emit_string(e, item->text);
    if (is_object)
        qsort(item->at, item->n, sizeof *item, by_natural_name);
    ok = (is_object ? yaml_mapping_start_event_initialize(&event, NULL, NULL, 1,
                                                          YAML_BLOCK_MAPPING_STYLE)
                    : yaml_sequence_start_event_initialize(&event, NULL, NULL, 1,
                                                           YAML_BLOCK_SEQUENCE_STYLE)) &&
         yaml_emitter_emit(e, &event);
    for (uint32_t i = 0; ok && i < item->n; i++)
        ok = (!is_object || emit_string(e, item->at[i].name)) &&
             emit_item(e, &item->at[i]);
    return ok &&
           (is_object ? yaml_mapping_end_event_initialize(&event)
                      : yaml_sequence_end_event_initialize(&event)) &&
           yaml_emitter_emit(e, &event);
}

static int
take_output(void *arg, unsigned char *bytes, size_t n)
{
    struct output *o = arg;

    buffer_append(o->text, bytes, n);
    return has_room(o);
}

/* We do not end the stream, because libyaml may then add a line "...". */
static bool
emit_document(struct output *out, struct item *root)
{
    yaml_emitter_t e;
    yaml_event_t event;
    bool ok;

    if (!yaml_emitter_initialize(&e))
        return false;
    yaml_emitter_set_output(&e, take_output, out);
    yaml_emitter_set_unicode(&e, 1);
    ok = yaml_stream_start_event_initialize(&event, YAML_UTF8_ENCODING) &&
         yaml_emitter_emit(&e, &event) &&
         yaml_document_start_event_initialize(&event, NULL, NULL, NULL, 1) &&
         yaml_emitter_emit(&e, &event) && emit_item(&e, root) &&
         yaml_document_end_event_initialize(&event, 1) && yaml_emitter_emit(&e, &event) &&
         yaml_emitter_flush(&e);
    yaml_emitter_delete(&e);
    return ok;
}

void
decoded_append_yaml(struct buffer *out, struct t4_slice json)
{
    struct output o = output_begin(out, json);
    struct tree tree;

    if (!tree_parse(&tree, json) || !emit_document(&o, tree.items))
        fall_back(&o, json);
    tree_free(&tree);
}
