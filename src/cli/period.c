/*
 * period.c - turns a period and its filters into a request.  See period.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/period.h"

#include "server/run.h"

int
period_read(struct invocation *v, const struct period_flags *f, struct travel_request *q)
{
    struct error error = {0};

    travel_set_prefix(v, q, f->prefix);
    q->user = slice_of_flag(f->author);
    q->manager = slice_of_flag(f->manager);
    q->labels = slice_of_flag(f->selector);
    if ((f->since != NULL &&
         travel_parse_moment(f->since, &q->before, &q->before_mark, &error) != T4_OK) ||
        (f->until != NULL &&
         travel_parse_moment(f->until, &q->at, &q->at_mark, &error) != T4_OK))
        return complain(v, &error, EXIT_USAGE);
    if (f->since != NULL && (q->before.revision | q->before.time_ms) == 0 &&
        q->before_mark == NULL)
        return misused(v, "t4 watch shows future changes", "--since must be in the past");
    return EXIT_OK;
}
