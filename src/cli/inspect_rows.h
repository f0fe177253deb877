/*
 * inspect_rows.h - versions and changes as a table for people, or as JSON lines.
 *
 * The table's columns are aligned by batches of rows, so that nothing is held that grows with the
 * database.  Keys and values that are not printable are quoted and escaped, long ones are cut;
 * JSON has all of them: as text where they are valid UTF-8, and in base64 always.
 *
 * With a decoder, a row names its object, and the changed fields follow on lines of their own.
 *
 * Main thread only.  Writes to standard output.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_INSPECT_ROWS_H
#define CLI_INSPECT_ROWS_H

#include "base/buffer.h"
#include "cli/decode.h"
#include "include/t4.h"
#include "tools/inspect/inspect.h"

#define ROWS_COLUMNS_MAX 12

struct rows {
    bool json;
    bool is_one_batch;             /* the caller has all rows in memory anyway */
    const struct origins *origins; /* NULL: not shown */
    const struct decoder *decoder; /* NULL: the stored bytes are shown */
    struct buffer below;           /* whole lines, which rows_next() puts below the row */
    const char *const *heading;    /* ended by NULL; of the table */
    uint64_t count;                /* rows given so far */
    /* the rest is the table's */
    struct buffer cells; /* of the batch, each row with its `below`: each ends with NUL */
    size_t batch, columns;
    size_t width[ROWS_COLUMNS_MAX];
    bool headed;
};

/* KEY REVISION CREATED VERSION LEASE VALUE */
void rows_begin_versions(struct rows *r, bool json);
void rows_version(struct rows *r, const struct inspected_version *v);
/* REVISION OP VERSION LEASE VALUE, of one key; with origins also TIME VIA USER REQUEST */
void rows_begin_history(struct rows *r, bool json, const struct origins *origins,
                        const struct decoder *decoder);
/* Only a decoder needs the previous version, which may be NULL. */
void rows_history(struct rows *r, const struct inspected_version *v,
                  const struct inspected_version *previous);
/* KEY TYPE FIRST_REV LAST_REV OPS BEFORE AFTER */
void rows_begin_changes(struct rows *r, bool json, const struct decoder *decoder);
void rows_change(struct rows *r, const struct inspected_change *c);
/* KEY TYPE BEFORE AFTER; for conflicts KEY TYPE BASE OURS THEIRS */
void rows_begin_differences(struct rows *r, bool json, bool conflicts,
                            const struct decoder *decoder);
void rows_difference(struct rows *r, const t4_difference *d, bool conflict);
/* REVISION TIME VIA USER REQUEST KEYS FIRST_KEY CHANGE; a decoder ends in MANAGER OBJECT CHANGE */
void rows_begin_transactions(struct rows *r, bool json, const struct decoder *decoder);
void rows_transaction(struct rows *r, const t4_transaction *t);
/* For any other table: add a cell to each column in order, then call rows_next(). */
void rows_begin(struct rows *r, bool json, const char *const *heading);
void rows_cell_text(struct rows *r, size_t column, const char *text);
void rows_cell_bytes(struct rows *r, size_t column, struct t4_slice s); /* escapes them */
void rows_cell_optional(struct rows *r, size_t column, struct t4_slice s); /* or "-" */
/* The object's label, or the key.  `value` may be empty. */
void rows_cell_object(struct rows *r, size_t column, const struct decoder *decoder,
                      struct t4_slice key, struct t4_slice value);
/* Appends what rows_cell_bytes() would show. */
void append_cell(struct buffer *out, struct t4_slice s);
void rows_next(struct rows *r);
/* Prints what is left of the last batch. */
void rows_end(struct rows *r);

/* "name":"text","name_base64":"..." (the first only if it is valid UTF-8). */
void json_bytes_append(struct buffer *out, const char *name, struct t4_slice bytes);
/* Sets *row, and returns it; or NULL if `v` is NULL or a deletion. */
const struct t4_row *row_of_version(const struct inspected_version *v,
                                    struct t4_row *row);

#endif
