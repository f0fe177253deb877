/*
 * format.c - a value format under test, with the author's samples and damaged copies of them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "base/encode.h"
#include "base/memory.h"
#include "plugin/formats/formats.h"
#include "tools/check/bench_int.h"

#define ALL_FLAGS (T4_WRITE_ROUTINE | T4_WRITE_DELETING | T4_WRITE_TOOL)
#define SELECTED_MAX 200 /* samples whose names are tried as selectors */
#define FAILURES_MAX 50  /* of allocations, for each sample */

struct trial {
    struct t4_format_ops ops;
    struct t4_row *row; /* sorted by key */
    size_t n;
};

static bool
complain_of(struct bench *b, struct t4_slice key, const char *what)
{
    return bench_complain(b, "%s, for the key %s", what, excerpt_of(key).text);
}

static t4_status
refuse(void *, struct t4_slice)
{
    return T4_E_CANCELLED;
}

/* --- values ------------------------------------------------------------------------- */

/* Returns NULL unless the format renders the row. */
static json_t *
render(struct bench *b, const struct trial *t, const struct t4_row *row, uint32_t flags)
{
    struct buffer out = {0};
    json_t *tree = NULL;
    t4_status st = t->ops.render(bench_state(b), &(struct t4_call){0}, row, flags,
                                 buffer_sink, &out);

    if (st == T4_OK)
        tree =
            json_loadb((const char *)out.data, out.len,
                       JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL, NULL);
    if (st == T4_OK && tree == NULL)
        complain_of(b, row->key, "render() writes invalid JSON");
    if (st == T4_OK && out.len > formats_render_bound(row->value.len))
        complain_of(b, row->key, "render() writes more than the host accepts");
    if (st != T4_OK && st != T4_E_NOTFOUND && st != T4_E_CORRUPT)
        complain_of(b, row->key, "render() returns neither OK, NOTFOUND nor CORRUPT");
    buffer_free(&out);
    return tree;
}

/* jansson's limit on nesting bounds the recursion. */
static bool
differ_only_in_strings(json_t *x, json_t *y)
{
    const char *name;
    json_t *child;
    size_t i;

    if (x == NULL || y == NULL || json_typeof(x) != json_typeof(y))
        return x == y;
    if (json_object_size(x) != json_object_size(y) ||
        json_array_size(x) != json_array_size(y))
        return false;
    json_object_foreach(
        x, name,
        child) if (!differ_only_in_strings(child, json_object_get(y, name))) return false;
    json_array_foreach(x, i, child) if (!differ_only_in_strings(
                                            child, json_array_get(y, i))) return false;
    return !json_is_number(x) || json_equal(x, y);
}

static bool
name_of(struct bench *b, const struct trial *t, struct t4_slice key,
        struct t4_slice value, struct t4_name *name)
{
    t4_status st;

    *name = (struct t4_name){.size = sizeof *name};
    st = t->ops.name(bench_state(b), key, value, name);
    if (st != T4_OK && st != T4_E_NOTFOUND)
        return complain_of(b, key, "name() returns neither OK nor NOTFOUND");
    if (st == T4_OK && (name->kind.len == 0 || name->shared > key.len))
        return complain_of(b, key, "name() gives no kind, or shares more than the key");
    return st == T4_OK;
}

static void
examine(struct bench *b, const struct trial *t, const struct t4_row *row,
        const struct t4_row *old)
{
    for (uint32_t event = T4_ON_CREATE; t->ops.examine && event <= T4_ON_EXPIRE;
         event *= 2) {
        struct t4_change change = {event, .cause = "client", .key = row->key};
        struct t4_write write = {.size = sizeof write};

        if (event <= T4_ON_UPDATE)
            change.value = row->value;
        if (event != T4_ON_CREATE)
            change.old = *old;
        if (t->ops.examine(bench_state(b), &change, ALL_FLAGS, &write) == T4_OK &&
            ((write.flags & ~ALL_FLAGS) || !memchr(write.tool, 0, sizeof write.tool)))
            complain_of(b, row->key,
                        "examine() sets an unknown flag, or an endless tool");
    }
}

/* Returns whether the format renders the row. */
static bool
try_row(struct bench *b, const struct trial *t, const struct t4_row *row,
        const struct t4_row *old)
{
    struct t4_name name;
    bool is_rendered = false;

    name_of(b, t, row->key, row->value, &name);
    examine(b, t, row, old);
    for (uint32_t flags = 0; flags <= T4_RENDER_TO_COMPARE;
         flags += T4_RENDER_TO_COMPARE) {
        json_t *masked = render(b, t, row, flags), *again = render(b, t, row, flags);
        json_t *plain = render(b, t, row, flags | T4_RENDER_SECRETS);

        if (masked != again && !json_equal(masked, again))
            complain_of(b, row->key, "render() gives two results for one value");
        if (!differ_only_in_strings(masked, plain))
            complain_of(b, row->key, "masking changes more than strings");
        is_rendered |= masked != NULL;
        json_decref(masked);
        json_decref(again);
        json_decref(plain);
    }
    if (is_rendered && t->ops.render(bench_state(b), &(struct t4_call){0}, row, 0, refuse,
                                     NULL) == T4_OK)
        complain_of(b, row->key, "render() ignores an error of the sink");
    return is_rendered;
}

/* The copy has its exact size, so that a sanitizer sees reads behind it. */
static struct t4_slice
damage(struct bench *b, struct t4_slice s)
{
    static const uint8_t awkward[] = {0, 0xff, 0x80, '"', '\\', '/', '\n', '{', '['};
    size_t n =
        chance_below(&b->chance, 4) == 0 ? chance_below(&b->chance, s.len + 1) : s.len;
    uint8_t *copy = mem_alloc(n + (n == 0));

    if (n > 0)
        memcpy(copy, s.data, n);
    for (uint64_t i = chance_below(&b->chance, 4); i > 0 && n > 0; i--)
        copy[chance_below(&b->chance, n)] =
            i % 2 ? awkward[chance_below(&b->chance, sizeof awkward)]
                  : (uint8_t)chance_next(&b->chance);
    return slice_of(copy, n);
}

static void
try_damage(struct bench *b, void *arg)
{
    const struct trial *t = arg;

    for (unsigned i = 0; i < 10 * b->check->options->rounds && !b->complaint[0]; i++) {
        const struct t4_row *sample = &t->row[chance_below(&b->chance, t->n)];
        struct t4_slice key = damage(b, sample->key), value = damage(b, sample->value);
        struct t4_row row = {
            i % 4 == 0 && key.len > 0 ? key : sample->key, value, 1, 2, 2, 0};

        try_row(b, t, &row, sample);
        mem_free((void *)(uintptr_t)key.data);
        mem_free((void *)(uintptr_t)value.data);
    }
}

static void
try_shared(struct bench *b, const struct trial *t)
{
    struct t4_slice none = {0};

    for (size_t i = 0; i < t->n; i++)
        for (size_t j = i > 0 ? i - 1 : 0; j <= i + 1 && j < t->n; j++) {
            struct t4_slice key = t->row[i].key;
            struct t4_name x, y;

            if (name_of(b, t, key, none, &x) && x.shared > 0 &&
                slice_has_prefix(t->row[j].key, slice_of(key.data, x.shared)) &&
                name_of(b, t, t->row[j].key, none, &y) &&
                !(slice_equal(x.kind, y.kind) && slice_equal(x.group, y.group) &&
                  slice_equal(x.name_space, y.name_space)))
                complain_of(b, key, "`shared` covers another kind or namespace");
        }
}

/* --- selections --------------------------------------------------------------------- */

static void
try_selector(struct bench *b, const struct trial *t, const struct t4_selector *selector,
             struct t4_slice wanted)
{
    struct t4_slice first = {0}, end = {0};
    struct buffer skip_to = {0};
    struct t4_selection *s;
    bool is_over = false;

    if (t->ops.select(bench_state(b), &(struct t4_call){0}, selector, &s, &first, &end) !=
        T4_OK) {
        complain_of(b, wanted, "select() refuses what name() has said");
        return;
    }
    for (const struct t4_row *row = t->row; row < t->row + t->n; row++) {
        struct t4_slice after = {0};

        if (t->ops.next(s, row->key, &after) != T4_OK) {
            if (slice_equal(row->key, wanted))
                complain_of(b, wanted, "an object is not selected by its own name");
            is_over |= after.len == 0;
            if (slice_compare(after, buffer_slice(&skip_to)) > 0) {
                buffer_assign(&skip_to, after);
            }
        } else if (is_over || slice_compare(row->key, buffer_slice(&skip_to)) < 0) {
            complain_of(b, row->key, "next() skips a selected key");
        } else if (!range_contains(first, end, row->key)) {
            complain_of(b, row->key, "a selected key is outside the range of select()");
        }
    }
    t->ops.selection_free(s);
    buffer_free(&skip_to);
}

static void
try_selections(struct bench *b, const struct trial *t)
{
    for (size_t i = 0; i < t->n; i += 1 + t->n / SELECTED_MAX) {
        struct t4_selector s = {.size = sizeof s};
        struct t4_slice key = t->row[i].key;
        struct t4_name name;

        if (!name_of(b, t, key, slice_of(NULL, 0), &name))
            continue;
        s.kind = name.kind;
        try_selector(b, t, &s, key);
        s.name = name.name;
        s.name_space = name.name_space;
        try_selector(b, t, &s, key);
        s.kind = s.name = slice_of(NULL, 0);
        if (s.name_space.len > 0)
            try_selector(b, t, &s, key);
    }
}

/* --- reviews, and lack of memory ---------------------------------------------------- */

static t4_status
deny_scan(void *, struct t4_slice, struct t4_slice, t4_row_fn *, void *)
{
    return T4_E_DENIED;
}

static void
take_warning(void *arg, struct t4_slice key, const char *text)
{
    if (text == NULL || text[0] == '\0')
        complain_of(arg, key, "review() gives an empty warning");
}

static void
take_danger(void *arg, struct t4_slice key, const char *, const char *text)
{
    take_warning(arg, key, text);
}

static void
try_review(struct bench *b, const struct trial *t)
{
    struct t4_review review = {sizeof review, 0,    t->row,     t->n, b, deny_scan,
                               take_warning,  NULL, take_danger};

    bench_status(b, t->ops.review(bench_state(b), &(struct t4_call){0}, &review), T4_OK,
                 "review()");
    review.order = mem_zalloc(t->n * sizeof *review.order);
    bench_status(b, t->ops.review(bench_state(b), &(struct t4_call){0}, &review), T4_OK,
                 "review() with an order");
    mem_free(review.order);
}

static void
starve(struct bench *b, const struct trial *t, const struct t4_row *row)
{
    struct t4_selector selector = {.size = sizeof selector};
    struct buffer out = {0};
    struct t4_name name;

    if (name_of(b, t, row->key, row->value, &name))
        selector.kind = name.kind;
    for (size_t nth = 1; nth <= FAILURES_MAX; nth++) {
        struct t4_slice first, end;
        struct t4_selection *s;

        plugin_fail_allocation(b->plugin, nth);
        buffer_clear(&out);
        t->ops.render(bench_state(b), &(struct t4_call){0}, row, 0, buffer_sink, &out);
        if (t->ops.select && t->ops.select(bench_state(b), &(struct t4_call){0},
                                           &selector, &s, &first, &end) == T4_OK)
            t->ops.selection_free(s);
        if (plugin_fail_allocation(b->plugin, 0) > 0)
            break;
    }
    buffer_free(&out);
}

/* --- the part ----------------------------------------------------------------------- */

static void
try_all(struct bench *b, struct trial *t)
{
    size_t rendered = 0;

    for (size_t i = 0; i < t->n; i++)
        rendered += try_row(b, t, &t->row[i], &t->row[i > 0 ? i - 1 : 0]);
    if (b->check->options->n_samples == 0)
        check_note(b->check, "without --samples, the format sees none of its own values");
    else if (rendered == 0)
        bench_complain(b, "it decodes none of them");
    bench_line(b, "the samples give valid results; it decodes %zu of %zu", rendered,
               t->n);
    try_shared(b, t);
    bench_line(b, "keys that share a prefix have the same kind and namespace");
    bench_in_threads(b, try_damage, t);
    bench_line(b, "damaged keys and values give valid results, on several threads");
    if (t->ops.select != NULL) {
        try_selections(b, t);
        bench_line(b, "objects are selected by their names, and none is skipped");
    }
    if (t->ops.review != NULL) {
        try_review(b, t);
        bench_line(b, "a review succeeds without the right to scan");
    }
    for (size_t i = 0; i < t->n; i += 1 + t->n / 20)
        starve(b, t, &t->row[i]);
    bench_line(b, "it survives a lack of memory");
}

static void
format_part(struct bench *b)
{
    const struct check_options *o = b->check->options;
    struct trial t = {.n = o->n_samples + 1};
    struct error error = {0};

    if (!bench_load(b))
        return;
    if (formats_role(b->plugin, b->format_name, &t.ops, &error) != T4_OK)
        bench_complain(b, "%.250s", error.message);
    if (bench_line(b, "value format %s has the required functions", b->format_name)) {
        t.row = mem_alloc(t.n * sizeof *t.row);
        t.row[0] = (struct t4_row){
            key_make(&b->chance), value_make(b->chance.state), 1, 1, 1, 0};
        for (size_t i = 1; i < t.n; i++)
            t.row[i] = o->samples[i - 1];
        qsort(t.row, t.n, sizeof *t.row, slice_order); /* a row begins with its key */
        try_all(b, &t);
        mem_free(t.row);
    }
    bench_unload(b);
}

void
check_format(struct bench *b)
{
    b->chance.state = b->check->options->seed;
    check_note(b->check, "value format %s, seed %" PRIu64, b->format_name,
               b->chance.state);
    bench_part(b, "values", "plugin", format_part);
}
