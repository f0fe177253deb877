/*
 * print.c - writes a tree as JSON.
 *
 * jansson's own writer would turn 0.1 into 0.10000000000000001.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "tree.h"

struct printer {
    t4_sink_fn *sink;
    void *arg;
    t4_status status;
    size_t used;
    uint8_t buffer[2048];
};

static void
flush(struct printer *p)
{
    if (p->status == T4_OK && p->used > 0)
        p->status = p->sink(p->arg, (struct t4_slice){p->buffer, p->used});
    p->used = 0;
}

static void
print_byte(struct printer *p, uint8_t c)
{
    if (p->used == sizeof p->buffer)
        flush(p);
    p->buffer[p->used++] = c;
}

static void
print_plain(struct printer *p, const char *text)
{
    while (*text != '\0')
        print_byte(p, (uint8_t)*text++);
}

static void
print_string(struct printer *p, struct t4_slice s)
{
    print_byte(p, '"');
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        char escape[8];

        if (c == '"' || c == '\\' || c == '\n') {
            print_byte(p, '\\');
            print_byte(p, c == '\n' ? 'n' : c);
        } else if (c < ' ' || c == 0x7f) {
            snprintf(escape, sizeof escape, "\\u%04x", c);
            print_plain(p, escape);
        } else {
            print_byte(p, c);
        }
    }
    print_byte(p, '"');
}

/* Prints the fewest digits that read back as the same number. */
static void
print_number(struct printer *p, const json_t *value)
{
    double real = json_real_value(value);
    char text[40];

    if (json_is_integer(value))
        snprintf(text, sizeof text, "%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else if (fabs(real) < 0x1p53 && real == (double)(int64_t)real)
        snprintf(text, sizeof text, "%.0f", real);
    else
        for (int digits = 15; digits <= 17; digits++) {
            snprintf(text, sizeof text, "%.*g", digits, real);
            if (strtod(text, NULL) == real)
                break;
        }
    /* A program that embeds t4 may have a locale with another decimal point. */
    for (const char *at = text; *at != '\0';) {
        size_t other = strcspn(at, "0123456789+-e");

        print_byte(p, other > 0 ? '.' : (uint8_t)*at);
        at += other > 0 ? other : 1;
    }
}

static int
compare_names(const void *a, const void *b)
{
    return strcmp(*(const char *const *)a, *(const char *const *)b);
}

const char **
sorted_names(json_t *object)
{
    const char **names = malloc((json_object_size(object) + 1) * sizeof *names);
    size_t n = 0;

    if (names == NULL)
        return NULL;
    for (void *at = json_object_iter(object); at; at = json_object_iter_next(object, at))
        names[n++] = json_object_iter_key(at);
    qsort(names, n, sizeof *names, compare_names);
    return names;
}

static void print_value(struct printer *, json_t *);

static void
print_members(struct printer *p, json_t *object)
{
    const char **names = sorted_names(object);
    size_t n = json_object_size(object);

    if (names == NULL) {
        p->status = T4_E_NOMEM;
        return;
    }
    for (size_t i = 0; i < n && p->status == T4_OK; i++) {
        print_plain(p, i > 0 ? "," : "");
        print_string(p, kube_slice(names[i]));
        print_byte(p, ':');
        print_value(p, json_object_get(object, names[i]));
    }
    free(names);
}

static void
print_value(struct printer *p, json_t *value)
{
    if (json_is_object(value)) {
        print_byte(p, '{');
        print_members(p, value);
        print_byte(p, '}');
    } else if (json_is_array(value)) {
        print_byte(p, '[');
        for (size_t i = 0; i < json_array_size(value) && p->status == T4_OK; i++) {
            print_plain(p, i > 0 ? "," : "");
            print_value(p, json_array_get(value, i));
        }
        print_byte(p, ']');
    } else if (json_is_string(value)) {
        print_string(p, kube_string(value));
    } else if (json_is_number(value)) {
        print_number(p, value);
    } else {
        print_plain(p, json_is_null(value)   ? "null"
                       : json_is_true(value) ? "true"
                                             : "false");
    }
}

t4_status
print_json(json_t *value, t4_sink_fn *sink, void *arg)
{
    struct printer p = {.sink = sink, .arg = arg};

    print_value(&p, value);
    flush(&p);
    return p.status;
}
