/*
 * store_requests.c - requests to object stores, by kind and result.
 *
 * The counts belong to the process. A server makes requests before its database is open,
 * and it opens more stores to reach other branches. All of them are on the bill.
 * Each also counts for its database (object_spending()).
 * Those that a worker makes for a client are also charged to the client's account.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/store_requests.h"

#include <inttypes.h>

#include "base/env/env.h"
#include "base/metrics.h"
#include "base/usage/usage.h"
#include "base/usage/workers.h"

static const char *const kinds[] = {
    [T4_REQUEST_PUT] = "put",       [T4_REQUEST_GET] = "get",
    [T4_REQUEST_HEAD] = "head",     [T4_REQUEST_LIST] = "list",
    [T4_REQUEST_DELETE] = "delete",
};
#define N_KINDS (sizeof kinds / sizeof kinds[0])

static const struct {
    t4_status status;
    const char *name;
} results[] = {
    {T4_OK, "ok"},
    {T4_E_NOTFOUND, "not_found"},
    {T4_E_PRECONDITION, "conflict"},
    {T4_E_BUSY, "throttled"},
    {T4_E_DENIED, "denied"},
    {T4_E_UNKNOWN, "no_response"},
    {T4_E_UNAVAILABLE, "not_sent"},
    {T4_E_INTERNAL, "error"}, /* and every other status */
};
#define N_RESULTS (sizeof results / sizeof results[0])

static _Atomic uint64_t counts[N_KINDS][N_RESULTS];

/* Only so many pages of a listing count, because a store could send empty ones for ever. */
#define TIMED_PAGES 1000u

static bool
is_progress(struct t4_call *call, uint32_t kind, t4_status result)
{
    return (result == T4_OK &&
            (kind != T4_REQUEST_LIST || call->pages++ < TIMED_PAGES)) ||
           (result == T4_E_NOTFOUND && kind == T4_REQUEST_DELETE);
}

void
store_requests_count(struct t4_call *call, uint32_t kind, t4_status result)
{
    size_t i = 0;

    if (kind >= N_KINDS)
        return;
    while (i + 1 < N_RESULTS && results[i].status != result)
        i++;
    counts[kind][i]++;
    usage_spend(workers_account(), USAGE_BUCKET_REQUESTS, 1);
    if (call == NULL)
        return;
    call->is_counted = true;
    if (call->renewal_ns != 0 && is_progress(call, kind, result))
        call->deadline_ns = posix_now_ns() + call->renewal_ns;
    if (call->counts != NULL && result != T4_E_UNAVAILABLE)
        call->counts->of_kind[kind]++;
}

void
store_requests_count_call(struct t4_call *call, uint32_t kind, t4_status result)
{
    if (!call->is_counted && result != T4_E_CANCELLED)
        store_requests_count(call, kind, result);
}

void
store_requests_render(void *, struct buffer *out)
{
    metrics_head(out, "t4_store_requests_total", "counter",
                 "Requests to the object store, including retries, pages and parts");
    for (size_t k = 0; k < N_KINDS; k++)
        for (size_t r = 0; r < N_RESULTS; r++)
            buffer_printf(
                out, "t4_store_requests_total{kind=\"%s\",result=\"%s\"} %" PRIu64 "\n",
                kinds[k], results[r].name, atomic_load(&counts[k][r]));
}
