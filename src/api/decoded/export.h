/*
 * export.h - a restore, an undo or a merge as text for the application's own tools.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_DECODED_EXPORT_H
#define API_DECODED_EXPORT_H

#include "api/decoded/decoded.h"
#include "format/travel/travel.h"

#define EXPORT_FORMS "manifests|kubectl"
enum export_form { EXPORT_MANIFESTS, EXPORT_COMMANDS };

struct export_options {
    enum export_form form;
    struct t4_slice name_space; /* not empty: make copies there */
    size_t max_bytes;
};

/* Turns a request into one that writes nothing, and lists all that export_report() needs. */
void export_prepare(struct travel_request *q, const struct export_options *o);
/*
 * Appends the text, and keeps only the report's warnings that apply to it.  Each change that the
 * text cannot make counts as missing.  Nothing is ever masked: DENIED if the decoder would.
 */
t4_status export_report(struct buffer *out, const struct decoder *d,
                        const struct export_options *o, t4_report *r,
                        struct error *error);

#endif
