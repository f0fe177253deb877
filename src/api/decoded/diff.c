/*
 * diff.c - the fields in which two values differ.  See decoded.h.
 *
 * An item's `text` is what we compare, and its `source` is what we show.  For a secret,
 * the first is the real string and the second is its mask.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "api/decoded/decoded_int.h"
#include "base/json_writer.h"
#include "base/memory.h"

#define PATH_BYTES_MAX (256u << 10) /* of all listed fields; paths repeat long names */
#define SHOWN_BYTES 160             /* of a value in a line of text */
#define CONTEXT_BYTES 24

/* --- the two sides ------------------------------------------------------------------ */

struct side {
    struct buffer shown_json, secret_json;
    struct tree shown, secret;
};

static void
unmask(struct item *shown, const struct item *secret)
{
    if (shown->type != secret->type || shown->n != secret->n)
        return; /* the format broke its contract */
    if (shown->type == ITEM_STRING)
        shown->text = secret->text;
    for (uint32_t i = 0; i < shown->n; i++)
        unmask(&shown->at[i], &secret->at[i]);
}

static t4_status
side_read(struct side *s, const struct decoder *d, const struct t4_row *row,
          struct error *error)
{
    const struct decoder open = {d->formats, true};
    enum decoded_as as =
        decoded_value(d, row, T4_RENDER_TO_COMPARE, &s->shown_json, error);

    if (as == DECODED_NOTHING)
        return error_set(error, T4_E_NOTFOUND, "the value has no fields");
    if (as == DECODED_FAILED)
        return T4_E_CORRUPT;
    if (!tree_parse(&s->shown, buffer_slice(&s->shown_json)))
        return error_set(error, T4_E_CORRUPT,
                         "the value has more than %d fields, too many to compare",
                         TREE_VALUES_MAX);
    if (as != DECODED_FORMAT || d->show_secrets)
        return T4_OK;
    if (decoded_value(&open, row, T4_RENDER_TO_COMPARE, &s->secret_json, error) ==
        DECODED_FAILED)
        return T4_E_CORRUPT;
    if (!slice_equal(buffer_slice(&s->shown_json), buffer_slice(&s->secret_json)) &&
        tree_parse(&s->secret, buffer_slice(&s->secret_json)))
        unmask(s->shown.items, s->secret.items);
    return T4_OK;
}

static void
side_free(struct side *s)
{
    tree_free(&s->shown);
    tree_free(&s->secret);
    buffer_free(&s->shown_json);
    buffer_free(&s->secret_json);
}

/* --- paths -------------------------------------------------------------------------- */

struct walk {
    struct field_diff *out;
    struct buffer path;
    size_t max_bytes, path_bytes;
};

static bool
is_word(struct t4_slice s, const char *punctuation)
{
    for (size_t i = 0; i < s.len; i++)
        if (!isalnum(s.data[i]) && (s.data[i] == 0 || !strchr(punctuation, s.data[i])))
            return false;
    return s.len > 0;
}

/* Strips the quotes from a JSON string that cannot be mistaken for anything else. */
static struct t4_slice
unquoted(struct t4_slice json)
{
    struct t4_slice text = slice_of(json.data + 1, json.len > 2 ? json.len - 2 : 0);
    bool is_plain = json.data[0] == '"' && is_word(text, "-_./:@+=*<>") &&
                    !(is_word(text, "-+.") && strchr("-0123456789", text.data[0]) &&
                      isdigit(text.data[text.len - 1])) &&
                    !slice_equal(text, slice_str("true")) &&
                    !slice_equal(text, slice_str("false")) &&
                    !slice_equal(text, slice_str("null"));

    return is_plain ? text : json;
}

static void
enter_member(struct buffer *path, struct t4_slice name)
{
    if (is_word(name, "-_")) {
        buffer_append_text(path, path->len > 0 ? "." : "");
        buffer_append_slice(path, name);
    } else {
        buffer_append_u8(path, '[');
        jw_string(path, NULL, name);
        buffer_append_u8(path, ']');
    }
}

/* The text has the three parts in a row; decoded_diff() sets the pointers at the end. */
static void
report(struct walk *w, struct t4_slice before, struct t4_slice after)
{
    struct field_diff *out = w->out;
    struct t4_slice path = w->path.len > 0 ? buffer_slice(&w->path) : slice_str(".");

    if (out->n == DECODED_FIELDS_MAX || w->path_bytes > PATH_BYTES_MAX ||
        (w->max_bytes > 0 && out->text.len >= w->max_bytes)) {
        out->omitted++;
        return;
    }
    if (out->n % 16 == 0)
        out->at = mem_realloc(out->at, (out->n + 16) * sizeof *out->at);
    out->at[out->n++] = (struct field_change){path, before, after};
    w->path_bytes += path.len;
    buffer_append_slice(&out->text, path);
    buffer_append_slice(&out->text, before);
    buffer_append_slice(&out->text, after);
}

/* --- comparing ---------------------------------------------------------------------- */

static void compare(struct walk *w, const struct item *a, const struct item *b);

static void
compare_objects(struct walk *w, const struct item *a, const struct item *b)
{
    size_t length = w->path.len;

    for (uint32_t i = 0, k = 0; i < a->n || k < b->n; w->path.len = length) {
        int order = i == a->n   ? 1
                    : k == b->n ? -1
                                : slice_compare(a->at[i].name, b->at[k].name);

        enter_member(&w->path, order <= 0 ? a->at[i].name : b->at[k].name);
        compare(w, order <= 0 ? &a->at[i] : NULL, order >= 0 ? &b->at[k] : NULL);
        i += order <= 0;
        k += order >= 0;
    }
}

static bool
is_equal(const struct item *a, const struct item *b)
{
    if (a->type != b->type || a->n != b->n)
        return false;
    for (uint32_t i = 0; i < a->n; i++)
        if ((a->type == ITEM_OBJECT && !slice_equal(a->at[i].name, b->at[i].name)) ||
            !is_equal(&a->at[i], &b->at[i]))
            return false;
    return a->n > 0 || slice_equal(a->text, b->text);
}

/* Equal elements at the end are left out, so that one insertion is one change. */
static void
compare_by_index(struct walk *w, const struct item *a, const struct item *b)
{
    size_t length = w->path.len;
    uint32_t n = a->n, m = b->n;

    while (n != m && n > 0 && m > 0 && is_equal(&a->at[n - 1], &b->at[m - 1])) {
        n--;
        m--;
    }
    for (uint32_t i = 0; i < n || i < m; i++, w->path.len = length) {
        buffer_printf(&w->path, "[%u]", i);
        compare(w, i < n ? &a->at[i] : NULL, i < m ? &b->at[i] : NULL);
    }
}

/* The elements of a list, sorted by the member that names them. */
struct named {
    struct t4_slice name; /* first, for slice_order() */
    const struct item *element;
};

/* Returns NULL unless that member is a different scalar in each element. */
static struct named *
index_by(const struct item *list, struct t4_slice member)
{
    struct named *index = mem_alloc((list->n + 1) * sizeof *index);
    bool is_good = true;

    for (uint32_t i = 0; is_good && i < list->n; i++) {
        const struct item *name = item_member(&list->at[i], member);

        is_good = name != NULL && name->type <= ITEM_STRING;
        if (is_good)
            index[i] = (struct named){name->source, &list->at[i]};
    }
    if (is_good)
        qsort(index, list->n, sizeof *index, slice_order);
    for (uint32_t i = 1; is_good && i < list->n; i++)
        is_good = !slice_equal(index[i - 1].name, index[i].name);
    if (is_good)
        return index;
    mem_free(index);
    return NULL;
}

/*
 * Reports the elements of list[own] that the other list lacks.  The second list also
 * reports the changes in all others.  Appends the names of those to `order`.
 */
static void
compare_named(struct walk *w, const struct item *const list[2],
              struct named *const index[2], int own, const char *member,
              struct buffer *order)
{
    size_t length = w->path.len;

    jw_array(order, NULL);
    for (uint32_t i = 0; i < list[own]->n; i++, w->path.len = length) {
        const struct item *element = &list[own]->at[i];
        struct t4_slice name = item_member(element, slice_str(member))->source;
        const struct named *twin =
            bsearch(&name, index[!own], list[!own]->n, sizeof *twin, slice_order);

        buffer_printf(&w->path, "[%s=", member);
        buffer_append_slice(&w->path, unquoted(name));
        buffer_append_u8(&w->path, ']');
        if (twin != NULL)
            jw_raw(order, NULL, name);
        if (own == 1)
            compare(w, twin != NULL ? twin->element : NULL, element);
        else if (twin == NULL)
            compare(w, element, NULL);
    }
    jw_array_end(order);
}

/* False: this member does not name the elements. */
static bool
compare_by_name(struct walk *w, const struct item *a, const struct item *b,
                const char *member)
{
    const struct item *const list[2] = {a, b};
    struct named *const index[2] = {index_by(a, slice_str(member)),
                                    index_by(b, slice_str(member))};
    struct buffer order[2] = {{0}};
    bool is_named = index[0] != NULL && index[1] != NULL;

    for (int own = 0; is_named && own < 2; own++)
        compare_named(w, list, index, own, member, &order[own]);
    if (!slice_equal(buffer_slice(&order[0]), buffer_slice(&order[1]))) {
        buffer_printf(&w->path, "[*].%s", member); /* the caller restores the path */
        report(w, buffer_slice(&order[0]), buffer_slice(&order[1]));
    }
    for (int own = 0; own < 2; own++) {
        mem_free(index[own]);
        buffer_free(&order[own]);
    }
    return is_named;
}

static void
compare_arrays(struct walk *w, const struct item *a, const struct item *b)
{
    static const char *const members[] = {"name", "id", "key", "type"};

    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++)
        if (compare_by_name(w, a, b, members[i]))
            return;
    compare_by_index(w, a, b);
}

/* One of the two may be NULL. */
static void
compare(struct walk *w, const struct item *a, const struct item *b)
{
    const struct t4_slice absent = {0};

    if (a == NULL || b == NULL)
        report(w, a != NULL ? a->source : absent, b != NULL ? b->source : absent);
    else if (a->type == ITEM_OBJECT && b->type == ITEM_OBJECT)
        compare_objects(w, a, b);
    else if (a->type == ITEM_ARRAY && b->type == ITEM_ARRAY)
        compare_arrays(w, a, b);
    else if (!is_equal(a, b))
        report(w, a->source, b->source);
}

t4_status
decoded_diff(const struct decoder *d, const struct t4_row *before,
             const struct t4_row *after, size_t max_bytes, struct field_diff *out,
             struct error *error)
{
    struct walk w = {.out = out, .max_bytes = max_bytes};
    struct side a = {0}, b = {0};
    t4_status status = side_read(&a, d, before, error);
    size_t used = 0;

    *out = (struct field_diff){0};
    if (status == T4_OK)
        status = side_read(&b, d, after, error);
    if (status == T4_OK)
        compare(&w, a.shown.items, b.shown.items);
    for (size_t i = 0; i < out->n; i++) {
        struct t4_slice *part[] = {&out->at[i].path, &out->at[i].before,
                                   &out->at[i].after};

        for (size_t k = 0; k < 3; used += part[k++]->len)
            part[k]->data = out->text.data + used;
    }
    buffer_free(&w.path);
    side_free(&a);
    side_free(&b);
    return status;
}

void
field_diff_free(struct field_diff *diff)
{
    mem_free(diff->at);
    buffer_free(&diff->text);
    *diff = (struct field_diff){0};
}

/* --- output ------------------------------------------------------------------------- */

void
field_diff_write(struct buffer *out, const char *member, const struct field_diff *diff)
{
    char name[64];

    jw_array(out, member);
    for (size_t i = 0; i < diff->n; i++) {
        const struct field_change *c = &diff->at[i];

        jw_object(out, NULL);
        jw_string(out, "path", c->path);
        if (c->before.len > 0)
            jw_raw(out, "before", c->before);
        if (c->after.len > 0)
            jw_raw(out, "after", c->after);
        jw_object_end(out);
    }
    jw_array_end(out);
    snprintf(name, sizeof name, "%s_omitted", member);
    if (diff->omitted > 0)
        jw_unsigned(out, name, diff->omitted);
}

static size_t
character_start(struct t4_slice s, size_t at)
{
    while (at > 0 && at < s.len && (s.data[at] & 0xc0) == 0x80)
        at--;
    return at;
}

/* Appends up to SHOWN_BYTES of the value from `from` on. */
static void
append_side(struct buffer *out, struct t4_slice json, size_t from)
{
    size_t to = json.len - from > SHOWN_BYTES ? character_start(json, from + SHOWN_BYTES)
                                              : json.len;

    if (json.len == 0) {
        buffer_append_text(out, "(none)");
    } else if (from == 0 && to == json.len) {
        buffer_append_slice(out, unquoted(json));
    } else {
        buffer_append_text(out, from > 0 ? "..." : "");
        buffer_append(out, json.data + from, to - from);
        buffer_append_text(out, to < json.len ? "..." : "");
    }
}

void
field_change_append(struct buffer *out, const struct field_change *c)
{
    size_t same = 0, from = 0;

    while (same < c->before.len && same < c->after.len &&
           c->before.data[same] == c->after.data[same])
        same++;
    /* The cut must not hide the first difference. */
    if (same > SHOWN_BYTES - CONTEXT_BYTES &&
        (c->before.len > SHOWN_BYTES || c->after.len > SHOWN_BYTES))
        from = character_start(c->before, same - CONTEXT_BYTES);
    buffer_append_slice(out, c->path);
    buffer_append_text(out, ": ");
    append_side(out, c->before, from);
    buffer_append_text(out, " → ");
    append_side(out, c->after, from);
}
