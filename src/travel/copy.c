/*
 * copy.c - restores a moment into another store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/copy.h"
#include "travel/travel_int.h"

t4_status
travel_copy(const struct travel_context *c, const struct travel_request *asked,
            struct object_store *target, bool keep_revisions, int64_t above_revision,
            t4_report *report, struct error *error)
{
    struct travel_request resolved = *asked, *q = &resolved;
    struct copy_result done = {0};
    struct travel_scripts scripts = {report, q->keep_scripts};
    struct past_database d = {0};
    t4_status status = travel_find_marks(c, q, error);

    if (status == T4_OK)
        status = travel_open_at(c, q->branch, q->at, &d, error);
    if (status == T4_OK) {
        struct copy_request request = {.source = travel_history_options(c, &d),
                                       .source_name = object_url(d.store),
                                       .moment = travel_moment(q->at),
                                       .target = target,
                                       .dry_run = q->dry_run,
                                       .data_format = travel_directory_format(c),
                                       .timeout_ns = c->timeout_ns,
                                       .with_users = q->with_users,
                                       .keep_revisions = keep_revisions,
                                       .jump = {JUMP_COPY, .above = above_revision},
                                       .review = travel_choose_scripts,
                                       .review_arg = &scripts,
                                       .keep_scripts = q->keep_scripts};

        status = checkpoint_copy(&request, &done, error);
    }
    report->at = (t4_moment){done.point.revision, (int64_t)done.point.time_ms, 0};
    report->revision = done.revision;
    travel_close(&d);
    if (status == T4_OK)
        travel_check_times(c, asked, report);
    return status;
}
