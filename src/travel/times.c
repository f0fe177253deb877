/*
 * times.c - warns a request that names a time if the log's times may be wrong.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/health.h"
#include "travel/travel_int.h"

/* Without a server, only the store's clock and the newest entry can tell. */
static void
look_at_store(const struct travel_context *c, const char *branch, struct clock_view *out)
{
    struct travel_request q = {
        .op = TRAVEL_WINDOW, .branch = branch, .moment_only = true};
    t4_report *newest = travel_report_new();
    struct server_clock clock;

    travel_window(c, &q, newest, &(struct error){0});
    server_clock_init(&clock, c->env, c->store);
    server_clock_look(&clock, (uint64_t)newest->at.time_ms, out);
    server_clock_free(&clock);
    owned_free(newest);
}

void
travel_check_times(const struct travel_context *c, const struct travel_request *q,
                   t4_report *report)
{
    int64_t earliest = q->at.time_ms;
    struct node_health h;
    char text[CLOCK_WARNING_BYTES];

    if (earliest == 0 || (q->before.time_ms != 0 && q->before.time_ms < earliest))
        earliest = q->before.time_ms;
    if (earliest == 0)
        return;
    if (c->node != NULL)
        node_health(c->node, &h);
    else
        look_at_store(c, q->branch, &h.clock);
    if (clock_warning(&h.clock, earliest, c->node != NULL, text))
        travel_add_problem(report, slice_str(text));
}
