/*
 * inspect_rows.c - rows of `t4 inspect`.  See inspect_rows.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/inspect_rows.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/command.h"
#include "cli/entry_lines.h"
#include "cli/output.h"

#define BATCH_ROWS 200
#define BATCH_BYTES (256u * 1024)
#define SHOWN_BYTES 64 /* of a value in the table */
#define WIDTH_MAX 120  /* a wider cell shifts its own row only */

/* --- bytes ----------------------------------------------------------------------------------- */

/* UTF-8 without control characters. */
static bool
is_printable(struct t4_slice s)
{
    for (size_t i = 0; i < s.len;) {
        size_t n = utf8_length(s.data + i, s.len - i);

        if (n == 0 || utf8_is_control(s.data + i))
            return false;
        i += n;
    }
    return true;
}

void
json_bytes_append(struct buffer *out, const char *name, struct t4_slice bytes)
{
    if (utf8_valid(bytes))
        jw_string(out, name, bytes);
    jw_bytes(out, name, bytes);
}

/* Writes "decoded" or "decode_error", and "value" if the stored bytes may be shown. */
static void
json_value_append(struct buffer *out, const struct decoder *decoder,
                  const struct t4_row *row)
{
    if (decoder == NULL || decoded_write_value(out, decoder, row))
        json_bytes_append(out, "value", row->value);
}

static void
end_json_row(struct rows *r, struct buffer *b)
{
    jw_object_end(b);
    print_json(b);
    r->count++;
}

/* --- the table ----------------------------------------------------------------------------------- */

/* Columns that a text takes on a terminal, nearly: characters. */
static size_t
width_of(const char *text)
{
    size_t n = 0;

    for (; *text != '\0'; text++)
        n += ((unsigned char)*text & 0xc0) != 0x80;
    return n;
}

static void
print_row(const struct rows *r, const char **cell)
{
    for (size_t c = 0; c < r->columns; c++) {
        size_t n = width_of(*cell);

        fputs(*cell, stdout);
        for (; c + 1 < r->columns && n < r->width[c] + 2; n++)
            putchar(' ');
        if (c + 1 < r->columns && n > r->width[c] + 2)
            putchar(' ');
        *cell += strlen(*cell) + 1;
    }
    putchar('\n');
}

static void
print_heading(struct rows *r)
{
    struct buffer line = {0};
    const char *cell;

    for (size_t c = 0; c < r->columns; c++)
        buffer_append(&line, r->heading[c], strlen(r->heading[c]) + 1);
    for (size_t i = 0; for_people() && i < line.len; i++)
        if (line.data[i] == '_')
            line.data[i] = ' ';
    cell = (const char *)line.data;
    print_row(r, &cell);
    buffer_free(&line);
    r->headed = true;
}

void
rows_end(struct rows *r)
{
    const char *cell = (const char *)r->cells.data;

    if (!r->json && !r->headed)
        print_heading(r);
    for (size_t i = 0; i < r->batch; i++) {
        print_row(r, &cell);
        fputs(cell, stdout);
        cell += strlen(cell) + 1;
    }
    buffer_free(&r->cells);
    r->batch = 0;
}

void
rows_begin(struct rows *r, bool json, const char *const *heading)
{
    *r = (struct rows){.json = json, .heading = heading};
    for (; heading[r->columns] != NULL; r->columns++)
        r->width[r->columns] = strlen(heading[r->columns]);
}

static void
cell_end(struct rows *r, size_t column, size_t start)
{
    size_t width;

    buffer_append_u8(&r->cells, 0);
    width = width_of((const char *)r->cells.data + start);
    if (width > WIDTH_MAX)
        width = WIDTH_MAX;
    if (width > r->width[column])
        r->width[column] = width;
}

void
rows_cell_text(struct rows *r, size_t column, const char *text)
{
    size_t start = r->cells.len;

    buffer_append_text(&r->cells, text);
    cell_end(r, column, start);
}

static void
cell_number(struct rows *r, size_t column, int64_t value)
{
    char text[32];

    snprintf(text, sizeof text, "%" PRId64, value);
    rows_cell_text(r, column, text);
}

/* A lease, "-" if there is none. */
static void
cell_lease(struct rows *r, size_t column, int64_t lease)
{
    char text[32];

    snprintf(text, sizeof text, "%" PRIx64, (uint64_t)lease);
    rows_cell_text(r, column, lease == 0 ? "-" : text);
}

/* As it is, if it can be mistaken for nothing else; else in quotes with escapes. */
static void
cell_cut(struct rows *r, size_t column, struct t4_slice s, size_t most)
{
    size_t start = r->cells.len, shown = s.len < most ? s.len : most;
    bool plain;

    while (shown < s.len && shown > 0 && (s.data[shown] & 0xc0) == 0x80)
        shown--; /* no character is cut */
    plain = s.len > 0 && is_printable(slice_of(s.data, shown)) &&
            memchr(s.data, '"', shown) == NULL && s.data[0] != ' ' && s.data[0] != '-' &&
            s.data[shown - 1] != ' ';
    if (plain)
        buffer_append(&r->cells, s.data, shown);
    else
        buffer_append_u8(&r->cells, '"');
    for (size_t i = 0; !plain && i < shown;) {
        size_t n = utf8_length(s.data + i, shown - i);

        if (n > 0 && is_printable(slice_of(s.data + i, n))) {
            if (s.data[i] == '"' || s.data[i] == '\\')
                buffer_append_u8(&r->cells, '\\');
            buffer_append(&r->cells, s.data + i, n);
            i += n;
        } else {
            buffer_printf(&r->cells, "\\x%02x", s.data[i++]);
        }
    }
    if (!plain)
        buffer_append_u8(&r->cells, '"');
    if (shown < s.len)
        buffer_printf(&r->cells, "... (%s)", size_or_number(s.len, " bytes").text);
    cell_end(r, column, start);
}

void
rows_cell_bytes(struct rows *r, size_t column, struct t4_slice s)
{
    cell_cut(r, column, s, SHOWN_BYTES);
}

void
append_cell(struct buffer *out, struct t4_slice s)
{
    struct rows r = {0};

    rows_cell_bytes(&r, 0, s);
    buffer_append_text(out, (const char *)r.cells.data);
    buffer_free(&r.cells);
}

/* Keys are never cut, because they often differ only at the end. */
static void
cell_key(struct rows *r, size_t column, struct t4_slice key)
{
    cell_cut(r, column, key, key.len);
}

void
rows_cell_object(struct rows *r, size_t column, const struct decoder *decoder,
                 struct t4_slice key, struct t4_slice value)
{
    struct buffer label = {0};

    append_label(&label, decoder, key, value);
    cell_key(r, column, buffer_slice(&label));
    buffer_free(&label);
}

void
rows_next(struct rows *r)
{
    buffer_append_slice(&r->cells, buffer_slice(&r->below));
    buffer_append_u8(&r->cells, 0);
    buffer_free(&r->below);
    r->count++;
    r->batch++;
    if (!r->is_one_batch && (r->batch == BATCH_ROWS || r->cells.len >= BATCH_BYTES))
        rows_end(r);
}

/* --- versions ------------------------------------------------------------------------------------- */

const struct t4_row *
row_of_version(const struct inspected_version *v, struct t4_row *row)
{
    if (v == NULL || v->deleted)
        return NULL;
    *row = (struct t4_row){v->key,      v->value,   v->create_revision,
                           v->revision, v->version, v->lease};
    return row;
}

static void
version_json(struct rows *r, const struct inspected_version *v,
             const struct inspected_version *previous)
{
    struct t4_row old, new;
    const struct t4_row *before = row_of_version(previous, &old),
                        *after = row_of_version(v, &new);
    struct buffer b = {0};
    struct entry e;

    jw_object(&b, NULL);
    json_bytes_append(&b, "key", v->key);
    jw_number(&b, "revision", v->revision);
    jw_text(&b, "op", v->deleted ? "delete" : "put");
    if (!v->deleted) {
        jw_number(&b, "create_revision", v->create_revision);
        jw_number(&b, "version", v->version);
        jw_number(&b, "lease", v->lease);
        json_value_append(&b, r->decoder, after);
    }
    if (r->decoder != NULL) {
        struct t4_write write = manager_of(r->decoder, before, after);

        decoded_write_name(&b, r->decoder, v->key,
                           after == NULL && before != NULL ? before->value : v->value);
        write_fields(&b, r->decoder, before, after);
        if (write.tool[0] != '\0')
            jw_text(&b, "manager", write.tool);
    }
    if (r->origins != NULL && origins_get(r->origins, v->revision, &e))
        entry_origin_json(&b, &e);
    end_json_row(r, &b);
}

void
rows_begin_versions(struct rows *r, bool json)
{
    static const char *const heading[] = {"KEY",   "REVISION", "CREATED", "VERSION",
                                          "LEASE", "VALUE",    NULL};

    rows_begin(r, json, heading);
}

void
rows_version(struct rows *r, const struct inspected_version *v)
{
    if (r->json) {
        version_json(r, v, NULL);
        return;
    }
    cell_key(r, 0, v->key);
    cell_number(r, 1, v->revision);
    cell_number(r, 2, v->create_revision);
    cell_number(r, 3, v->version);
    cell_lease(r, 4, v->lease);
    rows_cell_bytes(r, 5, v->value);
    rows_next(r);
}

void
rows_begin_history(struct rows *r, bool json, const struct origins *origins,
                   const struct decoder *decoder)
{
    static const char *const heading[] = {"REVISION", "OP",   "VERSION", "LEASE",
                                          "VALUE",    "TIME", "VIA",     "USER",
                                          "REQUEST",  NULL};
    static const char *const decoded[] = {"REVISION", "OP",   "VERSION", "LEASE",
                                          "MANAGER",  "TIME", "VIA",     "USER",
                                          "REQUEST",  NULL};

    rows_begin(r, json, decoder != NULL ? decoded : heading);
    r->origins = origins;
    r->decoder = decoder;
    if (origins == NULL)
        r->columns -= 4;
}

void
rows_cell_optional(struct rows *r, size_t column, struct t4_slice s)
{
    if (s.len > 0)
        rows_cell_bytes(r, column, s);
    else
        rows_cell_text(r, column, "-");
}

static void
author_cells(struct rows *r, size_t column, const t4_transaction *t)
{
    char time[WHEN_BYTES] = "";
    struct buffer via = {0};

    if (t->time_ms > 0)
        when_format((uint64_t)t->time_ms, time);
    buffer_append_text(&via, t->via);
    if (t->name.len > 0) {
        buffer_append_text(&via, ":");
        buffer_append_slice(&via, t->name);
    }
    rows_cell_optional(r, column, slice_str(time));
    rows_cell_optional(r, column + 1, buffer_slice(&via));
    rows_cell_optional(r, column + 2, t->user);
    rows_cell_optional(r, column + 3, t->request_id);
    buffer_free(&via);
}

static void
origin_cells(struct rows *r, size_t column, int64_t revision)
{
    struct entry e = {0};

    origins_get(r->origins, revision, &e);
    author_cells(r, column,
                 &(t4_transaction){.time_ms = (int64_t)e.time_ms,
                                   .via = origin_via_name(e.origin.via),
                                   .user = e.origin.user,
                                   .request_id = e.origin.request_id,
                                   .name = e.origin.name});
}

void
rows_history(struct rows *r, const struct inspected_version *v,
             const struct inspected_version *previous)
{
    struct t4_row old, new;
    const struct t4_row *before = row_of_version(previous, &old),
                        *after = row_of_version(v, &new);

    if (r->json) {
        version_json(r, v, previous);
        return;
    }
    cell_number(r, 0, v->revision);
    rows_cell_text(r, 1, v->deleted ? "delete" : "put");
    if (v->deleted) {
        for (size_t c = 2; c < 5; c++)
            rows_cell_text(r, c, "-");
    } else {
        cell_number(r, 2, v->version);
        cell_lease(r, 3, v->lease);
        if (r->decoder != NULL) {
            struct t4_write write = manager_of(r->decoder, before, after);

            rows_cell_optional(r, 4, slice_str(write.tool));
            append_version(&r->below, r->decoder, before, after);
        } else {
            rows_cell_bytes(r, 4, v->value);
        }
    }
    if (r->origins != NULL)
        origin_cells(r, 5, v->revision);
    rows_next(r);
}

/* --- changes -------------------------------------------------------------------------------------- */

/* One side of a change, as a JSON object with "decoded".  `base` adds its "fields". */
static void
side_json(struct rows *r, struct buffer *b, const char *name, const struct t4_row *row,
          const struct t4_row *base)
{
    if (row == NULL)
        return;
    if (r->decoder == NULL) {
        json_bytes_append(b, name, row->value);
        return;
    }
    jw_object(b, name);
    json_value_append(b, r->decoder, row);
    write_fields(b, r->decoder, base, row);
    jw_object_end(b);
}

/* The value from which to tell an object's kind. */
static struct t4_slice
either_value(const struct t4_row *before, const struct t4_row *after)
{
    return after != NULL ? after->value : before != NULL ? before->value : slice_str("");
}

static void
end_change_json(struct rows *r, struct buffer *b, struct t4_slice key,
                const struct t4_row *before, const struct t4_row *after)
{
    if (r->decoder != NULL) {
        decoded_write_name(b, r->decoder, key, either_value(before, after));
        write_fields(b, r->decoder, before, after);
    }
    end_json_row(r, b);
}

void
rows_begin_changes(struct rows *r, bool json, const struct decoder *decoder)
{
    static const char *const heading[] = {"KEY", "TYPE",   "FIRST_REV", "LAST_REV",
                                          "OPS", "BEFORE", "AFTER",     NULL};
    static const char *const decoded[] = {"OBJECT",   "TYPE", "FIRST_REV",
                                          "LAST_REV", "OPS",  NULL};

    rows_begin(r, json, decoder != NULL ? decoded : heading);
    r->decoder = decoder;
}

static void
change_json(struct rows *r, const struct inspected_change *c, const struct t4_row *before,
            const struct t4_row *after)
{
    struct buffer b = {0};

    jw_object(&b, NULL);
    json_bytes_append(&b, "key", c->key);
    jw_text(&b, "type", change_kind_name(change_kind(c)));
    jw_number(&b, "first_revision", c->first);
    jw_number(&b, "last_revision", c->last);
    jw_number(&b, "operations", (int64_t)c->operations);
    side_json(r, &b, "before", before, NULL);
    side_json(r, &b, "after", after, NULL);
    end_change_json(r, &b, c->key, before, after);
}

static void
cell_value(struct rows *r, size_t column, const struct t4_row *row)
{
    if (row != NULL)
        rows_cell_bytes(r, column, row->value);
    else
        rows_cell_text(r, column, "-");
}

void
rows_change(struct rows *r, const struct inspected_change *c)
{
    /* Neither version number is known, nor the older revision. */
    const struct t4_row old = {c->key, c->before, c->was_created, .version = 1},
                        new = {c->key, c->after, c->is_created, c->last, .version = 1};
    const struct t4_row *before = c->was ? &old : NULL, *after = c->is ? &new : NULL;

    if (r->json) {
        change_json(r, c, before, after);
        return;
    }
    if (r->decoder != NULL)
        rows_cell_object(r, 0, r->decoder, c->key, either_value(before, after));
    else
        cell_key(r, 0, c->key);
    rows_cell_text(r, 1, change_kind_name(change_kind(c)));
    cell_number(r, 2, c->first);
    cell_number(r, 3, c->last);
    cell_number(r, 4, (int64_t)c->operations);
    if (r->decoder != NULL) {
        append_changes(&r->below, r->decoder, before, after, DECODE_INDENT);
    } else {
        cell_value(r, 5, before);
        cell_value(r, 6, after);
    }
    rows_next(r);
}

/* --- differences between two states ------------------------------------------------- */

void
rows_begin_differences(struct rows *r, bool json, bool conflicts,
                       const struct decoder *decoder)
{
    static const char *const changes[] = {"KEY", "TYPE", "BEFORE", "AFTER", NULL};
    static const char *const three[] = {"KEY", "TYPE", "BASE", "OURS", "THEIRS", NULL};
    static const char *const decoded[] = {"OBJECT", "TYPE", NULL};

    rows_begin(r, json, decoder != NULL ? decoded : conflicts ? three : changes);
    r->decoder = decoder;
}

/* What each side has made of the base.  If both have created the key, how they differ. */
static void
describe_conflict(struct rows *r, const struct t4_row *const side[3])
{
    static const char *const indent[] = {
        DECODE_INDENT "ours → theirs: ", DECODE_INDENT "ours:   ",
        DECODE_INDENT "theirs: "};

    if (side[0] == NULL && side[1] != NULL && side[2] != NULL) {
        append_changes(&r->below, r->decoder, side[1], side[2], indent[0]);
        return;
    }
    for (size_t i = 1; i < 3; i++) {
        if (side[0] != NULL && side[i] != NULL)
            append_changes(&r->below, r->decoder, side[0], side[i], indent[i]);
        else
            buffer_printf(&r->below, "%s%s\n", indent[i],
                          side[i] != NULL   ? "created"
                          : side[0] != NULL ? "deleted"
                                            : "does not exist");
    }
}

void
rows_difference(struct rows *r, const t4_difference *d, bool conflict)
{
    const char *name[] = {"base", conflict ? "ours" : "before",
                          conflict ? "theirs" : "after"};
    const t4_kv *kv[] = {conflict ? d->base : NULL, d->before, d->after};
    const char *type = conflict            ? "conflict"
                       : d->before == NULL ? "created"
                       : d->after == NULL  ? "deleted"
                                           : "updated";
    const struct t4_row *side[3] = {NULL};
    struct t4_row row[3];
    struct buffer b = {0};

    for (size_t i = 0; i < 3; i++) {
        if (kv[i] != NULL) {
            row[i] = row_of_kv(d->key, kv[i]);
            side[i] = &row[i];
        }
    }
    if (r->json) {
        jw_object(&b, NULL);
        json_bytes_append(&b, "key", d->key);
        jw_text(&b, "type", type);
        for (size_t i = 0; i < 3; i++)
            side_json(r, &b, name[i], side[i], i > 0 ? side[0] : NULL);
        end_change_json(r, &b, d->key, side[1], side[2]);
        return;
    }
    if (r->decoder != NULL)
        rows_cell_object(r, 0, r->decoder, d->key, either_value(side[1], side[2]));
    else
        cell_key(r, 0, d->key);
    rows_cell_text(r, 1, type);
    if (r->decoder == NULL)
        for (size_t i = !conflict, column = 2; i < 3; i++, column++)
            cell_value(r, column, side[i]);
    else if (conflict)
        describe_conflict(r, side);
    else
        append_changes(&r->below, r->decoder, side[1], side[2], DECODE_INDENT);
    rows_next(r);
}

/* --- transactions ------------------------------------------------------------------- */

void
rows_begin_transactions(struct rows *r, bool json, const struct decoder *decoder)
{
    static const char *const heading[] = {"REVISION",  "TIME",    "VIA",
                                          "USER",      "REQUEST", "KEYS",
                                          "FIRST_KEY", "CHANGE",  NULL};
    static const char *const decoded[] = {"REVISION", "TIME",    "VIA",
                                          "USER",     "REQUEST", "MANAGER",
                                          "OBJECT",   "CHANGE",  NULL};

    rows_begin(r, json, decoder != NULL ? decoded : heading);
    r->decoder = decoder;
}

/* What a transaction did to one of its keys. */
struct sampled_key {
    const char *type;
    const struct t4_row *before, *after; /* both NULL if the values are not kept */
    struct t4_row row[2];
};

static void
find_change(const t4_transaction *t, size_t which, struct sampled_key *c)
{
    *c = (struct sampled_key){.type = (int64_t)which < t->deleted ? "deleted" : "put"};
    for (size_t i = 0; i < t->n_changes; i++) {
        const t4_difference *d = t->changes[i];

        if (!slice_equal(d->key, t->keys[which]))
            continue;
        if (d->before != NULL) {
            c->row[0] = row_of_kv(d->key, d->before);
            c->before = &c->row[0];
        }
        if (d->after != NULL) {
            c->row[1] = row_of_kv(d->key, d->after);
            c->after = &c->row[1];
            c->type = d->before != NULL ? "updated" : "created";
        }
    }
}

static void
json_optional(struct buffer *b, const char *name, struct t4_slice bytes)
{
    if (bytes.len > 0)
        json_bytes_append(b, name, bytes);
}

static void
transaction_json(struct rows *r, const t4_transaction *t)
{
    struct buffer b = {0};

    jw_object(&b, NULL);
    jw_number(&b, "revision", t->revision);
    jw_text(&b, "via", t->via);
    jw_number(&b, "time_ms", t->time_ms);
    json_optional(&b, "name", t->name);
    json_optional(&b, "user", t->user);
    json_optional(&b, "request_id", t->request_id);
    jw_number(&b, "count", t->count);
    jw_number(&b, "deleted", t->deleted);
    if (t->restored > 0)
        jw_number(&b, "restored", t->restored);
    json_optional(&b, "manager", t->manager);
    jw_array(&b, "keys");
    for (size_t i = 0; i < t->n_keys; i++) {
        struct sampled_key c;

        jw_object(&b, NULL);
        json_bytes_append(&b, "key", t->keys[i]);
        if (r->decoder != NULL) {
            find_change(t, i, &c);
            jw_text(&b, "type", c.type);
            decoded_write_name(&b, r->decoder, t->keys[i],
                               either_value(c.before, c.after));
            write_fields(&b, r->decoder, c.before, c.after);
        }
        jw_object_end(&b);
    }
    jw_array_end(&b);
    end_json_row(r, &b);
}

static void
change_cell(struct rows *r, size_t column, const t4_transaction *t)
{
    char text[64];

    if (t->restored > 0)
        snprintf(text, sizeof text, "restore to revision %" PRId64, t->restored);
    else if (t->deleted > 0 && t->deleted < t->count)
        snprintf(text, sizeof text, "put %" PRId64 ", delete %" PRId64,
                 t->count - t->deleted, t->deleted);
    else
        snprintf(text, sizeof text, "%s", t->deleted > 0 ? "delete" : "put");
    rows_cell_text(r, column, text);
}

/* Further keys get rows of their own, without the revision and its author. */
static void
object_rows(struct rows *r, const t4_transaction *t)
{
    for (size_t i = 0; i < t->n_keys; i++) {
        struct sampled_key c;

        for (size_t column = 0; i > 0 && column < 6; column++)
            rows_cell_text(r, column, "");
        find_change(t, i, &c);
        rows_cell_object(r, 6, r->decoder, t->keys[i], either_value(c.before, c.after));
        rows_cell_text(r, 7, c.type);
        append_changes(&r->below, r->decoder, c.before, c.after, DECODE_INDENT);
        if (i + 1 == t->n_keys && t->count > (int64_t)t->n_keys)
            buffer_printf(&r->below,
                          DECODE_INDENT "(%" PRId64 " keys in all, %" PRId64
                                        " of them deleted)\n",
                          t->count, t->deleted);
        rows_next(r);
    }
}

void
rows_transaction(struct rows *r, const t4_transaction *t)
{
    if (r->json) {
        transaction_json(r, t);
        return;
    }
    cell_number(r, 0, t->revision);
    author_cells(r, 1, t);
    if (r->decoder != NULL)
        rows_cell_optional(r, 5, t->manager);
    if (r->decoder != NULL && t->n_keys > 0) {
        object_rows(r, t);
        return;
    }
    if (t->restored > 0)
        rows_cell_text(r, 5 + (r->decoder != NULL), "all");
    else
        cell_number(r, 5, t->count);
    if (t->n_keys > 0)
        cell_key(r, 6, t->keys[0]);
    else if (r->decoder == NULL)
        rows_cell_text(r, 6, "-");
    change_cell(r, 7, t);
    rows_next(r);
}
