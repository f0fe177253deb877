/*
 * restored_objects.c - prints the objects of a restore by kind, and its warnings.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/json_writer.h"
#include "cli/inspect_rows.h"
#include "cli/quoted.h"
#include "cli/travel_ask.h"

#define NAMES_BYTES 48 /* a row takes no further name after this many */

enum change { CREATED, UPDATED, DELETED };

static void
append_plain(struct buffer *out, struct t4_slice text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < ' ' || text.data[i] > '~') {
            quoted_write(out, text);
            return;
        }
    buffer_append_slice(out, text);
}

static const char *
text_of(struct buffer *b)
{
    buffer_append_u8(b, 0);
    return (const char *)b->data;
}

/* --- kinds -------------------------------------------------------------------------- */

/* The report's list may be cut short, so it can have fewer names than `count`. */
static void
append_names(struct buffer *out, const struct travel_link *l,
             const struct travel_request *q, const t4_report *r, const t4_tally *kind,
             enum change change, int64_t count)
{
    int64_t named = 0;

    for (size_t i = 0; i < r->n_changes && out->len < NAMES_BYTES; i++) {
        const t4_difference *d = r->changes[i];
        const t4_kv *kv = d->after != NULL ? d->after : d->before;
        struct t4_name name;

        if (change != (d->before == NULL  ? CREATED
                       : d->after != NULL ? UPDATED
                                          : DELETED) ||
            kv == NULL ||
            formats_name(l->decoding.formats, d->key, kv->value, &name) == NULL ||
            !slice_equal(name.kind, kind->kind) || !slice_equal(name.group, kind->group))
            continue;
        buffer_append_text(out, named++ > 0 ? ", " : "");
        if (q->name_space.len == 0 && name.name_space.len > 0) {
            append_plain(out, name.name_space);
            buffer_append_u8(out, '/');
        }
        append_plain(out, name.name);
    }
    if (named == 0)
        buffer_append_u8(out, '-');
    else if (named < count)
        buffer_printf(out, " and %" PRId64 " more", count - named);
}

static int
compare_kinds(const void *left, const void *right)
{
    const t4_tally *a = *(const t4_tally *const *)left,
                   *b = *(const t4_tally *const *)right;
    int order = slice_compare(a->kind, b->kind);

    return order != 0 ? order : slice_compare(a->group, b->group);
}

/* The kinds are sorted.  Two groups may use the same name. */
static void
append_kind(struct buffer *out, const t4_report *r, size_t i)
{
    const t4_tally *t = r->tallies[i];

    append_plain(out, t->kind);
    if (t->group.len > 0 &&
        ((i > 0 && slice_equal(r->tallies[i - 1]->kind, t->kind)) ||
         (i + 1 < r->n_tallies && slice_equal(r->tallies[i + 1]->kind, t->kind)))) {
        buffer_append_u8(out, '.');
        append_plain(out, t->group);
    }
}

void
travel_print_kinds(const struct travel_link *l, const struct travel_request *q,
                   t4_report *r)
{
    static const char *const heading[] = {"KIND", "TYPE", "COUNT", "NAMES", NULL};
    static const char *const types[] = {"created", "updated", "deleted"};
    struct buffer cell = {0};
    struct rows rows;

    if (r->n_tallies == 0)
        return;
    qsort(r->tallies, r->n_tallies, sizeof *r->tallies, compare_kinds);
    rows_begin(&rows, false, heading);
    for (size_t i = 0; i < r->n_tallies; i++) {
        const t4_tally *t = r->tallies[i];
        const int64_t counts[] = {t->created, t->updated, t->deleted};

        for (enum change change = CREATED; change <= DELETED; change++) {
            char count[24];

            if (counts[change] == 0)
                continue;
            buffer_clear(&cell);
            append_kind(&cell, r, i);
            rows_cell_text(&rows, 0, text_of(&cell));
            rows_cell_text(&rows, 1, types[change]);
            snprintf(count, sizeof count, "%" PRId64, counts[change]);
            rows_cell_text(&rows, 2, count);
            buffer_clear(&cell);
            append_names(&cell, l, q, r, t, change, counts[change]);
            rows_cell_text(&rows, 3, text_of(&cell));
            rows_next(&rows);
        }
    }
    rows_end(&rows);
    buffer_free(&cell);
}

/* --- warnings ----------------------------------------------------------------------- */

/* A custom resource's key lacks the name of its kind. */
static struct t4_slice
listed_value(const t4_report *r, struct t4_slice key)
{
    for (size_t i = 0; i < r->n_changes; i++)
        if (r->changes[i]->after != NULL && slice_equal(r->changes[i]->key, key))
            return r->changes[i]->after->value;
    return slice_of("", 0);
}

void
travel_print_warnings(const struct travel_link *l, const t4_report *r)
{
    struct buffer label = {0}, subject = {0};

    fflush(stdout);
    for (size_t i = 0; i < r->n_warnings; i++) {
        const t4_warning *w = r->warnings[i];
        bool is_danger = w->danger[0] != '\0';

        buffer_clear(&label);
        buffer_clear(&subject);
        append_label(&label, &l->decoding.own, w->key, listed_value(r, w->key));
        append_plain(&subject, buffer_slice(&label));
        command_warn(l->v, "%s%s%s%s%s%s", text_of(&subject), label.len > 0 ? ": " : "",
                     w->text, is_danger ? " [danger: " : "", w->danger,
                     is_danger ? "]" : "");
    }
    if (r->warned > (int64_t)r->n_warnings)
        command_warn(l->v, "%" PRId64 " more warnings are not listed",
                     r->warned - (int64_t)r->n_warnings);
    buffer_free(&label);
    buffer_free(&subject);
}

/* --- JSON --------------------------------------------------------------------------- */

static void
write_kinds(struct buffer *out, const t4_report *r)
{
    jw_array(out, "kinds");
    for (size_t i = 0; i < r->n_tallies; i++) {
        const t4_tally *t = r->tallies[i];

        jw_object(out, NULL);
        jw_string(out, "format", t->format);
        jw_string(out, "kind", t->kind);
        if (t->group.len > 0)
            jw_string(out, "group", t->group);
        jw_number(out, "created", t->created);
        jw_number(out, "updated", t->updated);
        jw_number(out, "deleted", t->deleted);
        jw_object_end(out);
    }
    jw_array_end(out);
}

void
travel_objects_json(struct buffer *out, const t4_report *r)
{
    if (r->selected || r->n_tallies > 0 || (r->revision > 0 && r->n_transactions > 1)) {
        travel_moment_json(out, "at", r->at);
        jw_number(out, "previous_revision", r->target_revision);
        jw_array(out, "revisions");
        for (size_t i = 0; i < r->n_transactions; i++)
            for (int64_t each = travel_first_revision(r->transactions[i]);
                 each <= r->transactions[i]->revision; each++)
                jw_number(out, NULL, each);
        jw_array_end(out);
        write_kinds(out, r);
    }
    if (!r->selected && r->warned == 0)
        return;
    jw_number(out, "warned", r->warned);
    jw_number(out, "missing", r->missing);
    jw_array(out, "dangers");
    for (size_t i = 0; i < r->n_dangers; i++)
        jw_string(out, NULL, r->dangers[i]);
    jw_array_end(out);
    jw_array(out, "warnings");
    for (size_t i = 0; i < r->n_warnings; i++) {
        jw_object(out, NULL);
        json_bytes_append(out, "key", r->warnings[i]->key);
        jw_text(out, "text", r->warnings[i]->text);
        if (r->warnings[i]->danger[0] != '\0')
            jw_text(out, "danger", r->warnings[i]->danger);
        if (r->warnings[i]->missing)
            jw_bool(out, "missing", true);
        jw_object_end(out);
    }
    jw_array_end(out);
}
