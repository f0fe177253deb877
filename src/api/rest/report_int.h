/*
 * report_int.h - what the routes about the past and about branches share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_REPORT_INT_H
#define API_REST_REPORT_INT_H

#include "api/rest/route.h"

#define REPORT_BYTES (8 << 20) /* of keys and values in one list */

extern const struct rest_field report_branch_fields[];  /* branch */
extern const struct rest_field report_preview_fields[]; /* preview, decode, ... */
extern const struct rest_field report_listing_fields[]; /* limit, and those */
extern const struct rest_field report_source_fields[];  /* rev, at, checkpoint */

/* Returns the elements of a list of BYTES in the request. */
const struct t4_slice *report_slices(struct rest_call *c, const char *name, size_t *n);
const int64_t *report_numbers(struct rest_call *c, const char *name,
                              size_t *n); /* of INT64 */
/* False if a call that is not a dry run lacks "confirm": true. */
bool report_confirmed(struct rest_call *c, const char *consequence);

/* Runs the request, and lets show() fill the response.  show may be NULL. */
typedef void report_show_fn(struct rest_call *c, const t4_report *r);
void report_ask(struct rest_call *c, struct travel_request q, report_show_fn *show);

extern const struct rest_field report_moment_fields[];
#define REPORT_MOMENT .of = report_moment_fields, .title = "Moment"
void report_set_moment(json_t *o, t4_moment m);

extern const struct rest_field report_checkpoint_fields[];
#define REPORT_CHECKPOINT .of = report_checkpoint_fields, .title = "Checkpoint"
void report_set_checkpoint(json_t *o, const t4_period *p);

extern const struct rest_field report_author_fields[];
/* Searches a report with origins.  NULL: the log no longer has this revision. */
const t4_transaction *report_author(const t4_report *r, int64_t revision);
void report_write_author(struct rest_item *item,
                         const t4_transaction *t); /* t may be NULL */

#define REPORT_TYPES "created|updated|deleted"
const char *report_type(const t4_difference *d);
/*
 * Writes the stored value up to the view's `preview`, and `truncated` if it is longer.  With
 * `decode`, writes the member `decoded` unless that is NULL.  kv may be NULL.
 */
void report_write_value(struct rest_item *item, const char *name, const char *decoded,
                        const t4_kv *kv);
/* Writes `key`, `type` and `object`. */
void report_name_change(struct rest_item *item, const t4_difference *d);
/* Writes both values, and `fields`.  Only a key that is created or deleted gets `decoded`. */
void report_write_sides(struct rest_item *item, const char *before, const char *after,
                        const t4_difference *d);

extern const struct rest_field report_tally_fields[];
#define REPORT_TALLIES .list = true, .of = report_tally_fields, .title = "Tally"
void report_set_tallies(json_t *o, const char *name, const t4_report *r);

/* The result of a merge or a restore.  Unresolved conflicts fail, except in a dry run. */
extern const struct rest_field report_plan_fields[];
report_show_fn report_show_plan;
/* The result of replacing a whole database. */
extern const struct rest_field report_replaced_fields[];
report_show_fn report_show_replaced;

extern const struct rest_field report_filter_fields[]; /* in past.c */
/* For the body of a restore of keys, an undo or a merge.  report_ask() reads them. */
extern const struct rest_field report_change_fields[];

#endif
