/*
 * decoded.h - values as people read them: JSON, YAML, and differences by field.
 *
 * Any thread.  Time and output are in proportion to the rendered values.  Beside those, a
 * call holds at most DECODED_MEMORY_MAX.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_DECODED_DECODED_H
#define API_DECODED_DECODED_H

#include "plugin/formats/formats.h"

#define DECODED_MEMORY_MAX (64u << 20)
#define DECODED_FIELDS_MAX 1000

struct decoder {
    const struct formats *formats; /* may be NULL */
    bool show_secrets;
};

enum decoded_as {
    DECODED_NOTHING, /* no format knows the value */
    DECODED_JSON,    /* the same, but it is a JSON object or array */
    DECODED_FORMAT,
    DECODED_FAILED, /* the error says why */
};

/* Appends the value as compact JSON, if it can.  `flags` may be T4_RENDER_TO_COMPARE. */
enum decoded_as decoded_value(const struct decoder *d, const struct t4_row *row,
                              uint32_t flags, struct buffer *out, struct error *error);
/* May the stored bytes be shown?  Otherwise they may hold a secret, or add nothing. */
bool decoded_allows_raw(const struct decoder *d, enum decoded_as as);
/* Does decoded_value() mask anything?  This renders the value twice. */
bool decoded_is_masked(const struct decoder *d, const struct t4_row *row);

/* --- members of a JSON object, with json_writer.h ----------------------------------- */

/* Writes "object" if a format knows the key.  `value` may be empty. */
void decoded_write_name(struct buffer *out, const struct decoder *d, struct t4_slice key,
                        struct t4_slice value);
/* Writes "decoded", "decode_error" or nothing.  Returns decoded_allows_raw(). */
bool decoded_write_value(struct buffer *out, const struct decoder *d,
                         const struct t4_row *row);

/* --- differences -------------------------------------------------------------------- */

struct field_change {
    struct t4_slice path; /* spec.containers[name=web].image; "." is the whole value */
    struct t4_slice before, after; /* compact JSON; empty if the field is absent */
};

struct field_diff {
    struct field_change *at;
    size_t n;
    size_t omitted; /* further fields that differ */
    struct buffer text;
};

/*
 * Lists at most DECODED_FIELDS_MAX fields, and none that begins after max_bytes (0: no
 * limit).  A changed secret is listed, with its mask on both sides.  NOTFOUND: one of the
 * values is neither JSON nor a format's.  CORRUPT: it is damaged, or too large to compare.
 * Always call field_diff_free().
 */
t4_status decoded_diff(const struct decoder *d, const struct t4_row *before,
                       const struct t4_row *after, size_t max_bytes,
                       struct field_diff *out, struct error *error);
void field_diff_free(struct field_diff *diff);
/* Writes the array `member`, normally "fields", and MEMBER_omitted unless that is 0. */
void field_diff_write(struct buffer *out, const char *member,
                      const struct field_diff *diff);
/* Appends "spec.replicas: 3 → 0" as one line without its end.  Long values are cut. */
void field_change_append(struct buffer *out, const struct field_change *c);

/* --- printing ----------------------------------------------------------------------- */

/*
 * These append valid JSON as kubectl prints it, with a final line end.  JSON that has more
 * than 200,000 values, or would grow more than 16 times, is appended as it is.
 */
void decoded_append_yaml(struct buffer *out, struct t4_slice json);
void decoded_append_indented(struct buffer *out, struct t4_slice json);

#endif
