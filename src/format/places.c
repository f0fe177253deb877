/*
 * places.c - see places.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/places.h"

#define DIGITS_LEAST 10u
#define UNFINISHED ".new"

static const struct row {
    bool is_object;
    enum place_kind kind;
    const char *pattern;
} rows[] = {
#define IN_DIRECTORY(kind, pattern) {false, PLACE_##kind, pattern},
#define IN_STORE(kind, pattern) {true, PLACE_##kind, pattern},
#include "format/places.tbl"
};

static bool
is_digit(uint8_t c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
}

static bool
matches(const char *pattern, const uint8_t *at, const uint8_t *end)
{
    for (; *pattern != '*' && *pattern != '#'; pattern++, at++)
        if (*pattern == '\0' || at == end || *at != (uint8_t)*pattern)
            return *pattern == '\0' && at == end;
    for (size_t n = 0;; n++, at++) {
        if ((*pattern == '*' || n >= DIGITS_LEAST) && matches(pattern + 1, at, end))
            return true;
        if (at == end || (*pattern == '*' ? *at == '/' : !is_digit(*at)))
            return false;
    }
}

static enum place_kind
find(bool is_object, struct t4_slice name)
{
    for (size_t i = 0; name.len > 0 && i < sizeof rows / sizeof *rows; i++)
        if (rows[i].is_object == is_object &&
            matches(rows[i].pattern, name.data, name.data + name.len))
            return rows[i].kind;
    return PLACE_FOREIGN;
}

enum place_kind
place_of_file(struct t4_slice name)
{
    size_t n = sizeof UNFINISHED - 1;

    if (name.len > n && memcmp(name.data + name.len - n, UNFINISHED, n) == 0 &&
        find(false, slice_of(name.data, name.len - n)) == PLACE_PLAIN)
        return PLACE_PLAIN;
    return find(false, name);
}

enum place_kind
place_of_object(struct t4_slice key)
{
    return find(true, key);
}
