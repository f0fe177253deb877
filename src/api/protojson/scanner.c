/*
 * scanner.c - reads JSON (RFC 8259) in one pass.  See scanner.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <stdckdint.h>
#include <stdlib.h>

#include "api/protojson/scanner.h"
#include "base/encode.h"

#define DEPTH_MAX 128 /* each of a transaction's 32 levels takes three */

void
scanner_fail(struct scanner *s, const char *problem)
{
    if (!s->failed)
        error_set(s->error, T4_E_INVALID, "invalid JSON at byte %zu%s%s: %s", s->at,
                  s->field != NULL ? ", in field " : "", s->field != NULL ? s->field : "",
                  problem);
    s->failed = true;
    s->at = s->input.len;
}

static int
current(const struct scanner *s)
{
    return s->at < s->input.len ? s->input.data[s->at] : -1;
}

static bool
take_byte(struct scanner *s, int byte)
{
    if (current(s) != byte)
        return false;
    s->at++;
    return true;
}

int
scanner_peek(struct scanner *s)
{
    int c;

    while ((c = current(s)) == ' ' || c == '\n' || c == '\t' || c == '\r')
        s->at++;
    return c;
}

bool
scanner_take(struct scanner *s, const char *word)
{
    if (scanner_peek(s) != word[0] ||
        !slice_has_prefix(slice_of(s->input.data + s->at, s->input.len - s->at),
                          slice_str(word)))
        return false;
    s->at += strlen(word);
    return true;
}

/* --- strings ------------------------------------------------------------------------ */

static uint32_t
read_code_unit(struct scanner *s)
{
    char digits[5] = "";

    for (int i = 0; i < 4 && isxdigit(current(s)); i++)
        digits[i] = (char)s->input.data[s->at++];
    if (digits[3] == '\0')
        scanner_fail(s, "expected four hexadecimal digits");
    return (uint32_t)strtoul(digits, NULL, 16);
}

/* A lone surrogate gives malformed UTF-8, which scanner_string() rejects. */
static void
read_code_point(struct scanner *s)
{
    uint32_t c = read_code_unit(s);

    if ((c & 0xfc00) == 0xd800 && take_byte(s, '\\') && take_byte(s, 'u')) {
        uint32_t low = read_code_unit(s);

        if ((low & 0xfc00) == 0xdc00)
            c = 0x10000 + ((c & 0x3ff) << 10 | (low & 0x3ff));
    }
    if (!utf8_append(&s->text, c))
        buffer_append_u8(&s->text, 0xff);
}

static void
read_escape(struct scanner *s)
{
    static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";

    for (size_t i = 0; letters[i] != '\0'; i++) {
        if (take_byte(s, letters[i])) {
            buffer_append_u8(&s->text, (uint8_t)meanings[i]);
            return;
        }
    }
    if (take_byte(s, 'u'))
        read_code_point(s);
    else
        scanner_fail(s, "unknown escape sequence");
}

void
scanner_string(struct scanner *s)
{
    buffer_clear(&s->text);
    if (!scanner_take(s, "\""))
        scanner_fail(s, "expected a string");
    while (!s->failed && !take_byte(s, '"')) {
        size_t start = s->at;
        int c;

        while ((c = current(s)) >= ' ' && c != '"' && c != '\\')
            s->at++;
        buffer_append(&s->text, s->input.data + start, s->at - start);
        if (take_byte(s, '\\'))
            read_escape(s);
        else if (c != '"')
            scanner_fail(s, "the string is unfinished or has a control character");
    }
    *buffer_reserve(&s->text, 1) = '\0';
    if (!utf8_valid(buffer_slice(&s->text)))
        scanner_fail(s, "the string is not valid UTF-8");
}

/* --- numbers ------------------------------------------------------------------------ */

static struct t4_slice
read_digits(struct scanner *s)
{
    size_t start = s->at;

    while (isdigit(current(s)))
        s->at++;
    if (s->at > start)
        return slice_of(s->input.data + start, s->at - start);
    scanner_fail(s, "expected a number");
    return slice_str("");
}

static int64_t
read_exponent(struct scanner *s)
{
    bool negative = !take_byte(s, '+') && take_byte(s, '-');
    struct t4_slice digits = read_digits(s);
    int64_t value = 0;

    for (size_t i = 0; i < digits.len && value < INT32_MAX; i++)
        value = value * 10 + (digits.data[i] - '0');
    return negative ? -value : value;
}

/* *places counts the digits that remain before the decimal point. */
static void
add_digits(struct scanned_number *n, struct t4_slice digits, int64_t *places)
{
    for (size_t i = 0; i < digits.len; i++, --*places) {
        unsigned digit = digits.data[i] - '0';

        if (*places <= 0 ? digit != 0
                         : ckd_mul(&n->magnitude, n->magnitude, 10) ||
                               ckd_add(&n->magnitude, n->magnitude, digit))
            n->is_integer = false;
    }
}

/* Exact, also for 1.5e3: Lua and JavaScript write large integers that way. */
struct scanned_number
scanner_number(struct scanner *s)
{
    bool quoted = scanner_take(s, "\"");
    struct scanned_number n = {.negative = take_byte(s, '-'), .is_integer = true};
    struct t4_slice whole = take_byte(s, '0') ? slice_str("") : read_digits(s);
    struct t4_slice fraction = take_byte(s, '.') ? read_digits(s) : slice_str("");
    int64_t places = (int64_t)whole.len;

    if (take_byte(s, 'e') || take_byte(s, 'E'))
        places += read_exponent(s);
    if (quoted && !take_byte(s, '"'))
        scanner_fail(s, "expected a decimal number");
    add_digits(&n, whole, &places);
    add_digits(&n, fraction, &places);
    while (places > 0 && n.magnitude > 0 && n.is_integer)
        add_digits(&n, slice_str("0"), &places);
    return n;
}

/* --- objects and arrays ------------------------------------------------------------- */

static bool
next_item(struct scanner *s, size_t i, const char *close)
{
    if (i == 0 && ++s->depth > DEPTH_MAX)
        scanner_fail(s, "the nesting is too deep");
    if (scanner_take(s, close)) {
        s->depth--;
        return false;
    }
    if (i > 0 && !scanner_take(s, ","))
        scanner_fail(s, "expected a comma or a closing bracket");
    return !s->failed;
}

bool
scanner_member(struct scanner *s, size_t i)
{
    if (i == 0 && !scanner_take(s, "{"))
        scanner_fail(s, "expected an object");
    if (!next_item(s, i, "}"))
        return false;
    scanner_string(s);
    if (!scanner_take(s, ":"))
        scanner_fail(s, "expected a colon");
    return !s->failed;
}

bool
scanner_element(struct scanner *s, size_t i)
{
    if (i == 0 && !scanner_take(s, "["))
        scanner_fail(s, "expected an array");
    return next_item(s, i, "]");
}

void
scanner_skip_value(struct scanner *s)
{
    int c = scanner_peek(s);

    if (c == '{' || c == '[') {
        for (size_t i = 0; c == '{' ? scanner_member(s, i) : scanner_element(s, i); i++)
            scanner_skip_value(s);
    } else if (c == '"') {
        scanner_string(s);
    } else if (c == '-' || isdigit(c)) {
        scanner_number(s);
    } else if (!scanner_take(s, "null") && !scanner_take(s, "true") &&
               !scanner_take(s, "false")) {
        scanner_fail(s, "expected a value");
    }
}
