/*
 * watch.c - opens watch streams, checks the permission of their watchers, and lists them.
 *
 * The hub asks on its own thread: when it creates a watcher, and for every watcher after
 * the accounts have changed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/usage/usage.h"
#include "data/watch/survey.h"
#include "service/service_int.h"

/* etcd sends the text that Go prints for a gRPC error, and clients compare it. */
static const char *
cancel_reason(enum etcd_error error)
{
#define GO_ERROR(code, text) "rpc error: code = " code " desc = etcdserver: " text
    switch (error) {
    case ETCD_INVALID_TOKEN: return GO_ERROR("Unauthenticated", "invalid auth token");
    case ETCD_USER_EMPTY: return GO_ERROR("InvalidArgument", "user name is empty");
    case ETCD_AUTH_OLD_REVISION:
        return GO_ERROR("InvalidArgument", "revision of auth store is old");
    case ETCD_PERMISSION_DENIED: return GO_ERROR("PermissionDenied", "permission denied");
    case ETCD_NO_LEADER: return GO_ERROR("Unavailable", "no leader");
    default: return etcd_error_text(error);
    }
}

/* The hub charges the watcher once it exists.  Only its thread adds to these pools. */
static enum etcd_error
admit_watcher(struct watch_guard *guard, struct service_request *r)
{
    struct usage_account *a = guard->account = r->node.account;

    r->node.refusal = usage_check(a, USAGE_WATCHERS, 1);
    if (r->node.refusal == NULL)
        r->node.refusal =
            usage_check(a, USAGE_WATCH_MEMORY,
                        WATCHER_BYTES + r->range.key.len + r->range.range_end.len);
    return r->node.refusal == NULL ? ETCD_OK : ETCD_OVER_LIMIT;
}

static const char *
refusal(struct watch_guard *guard, struct t4_slice key, struct t4_slice range_end,
        bool running)
{
    struct service_watch *w = container_of(guard, struct service_watch, guard);
    struct service_request r = {
        .op = SERVICE_WATCH,
        .caller = w->caller,
        .service = w->service,
        .running = running || w->running,
        .range = {.key = key.len > 0 ? key : slice_of("", 1), .range_end = range_end},
    };
    /* A running watcher is only asked about after a change that really happened. */
    enum etcd_error error =
        running ? service_permit_after_read(&r) : service_permit_now(w->service, &r);

    if (error == ETCD_OK && !running && !w->is_counted)
        error = service_count_request(&r);
    if (error == ETCD_OK && !running)
        error = admit_watcher(guard, &r);
    if (error == ETCD_OK)
        return NULL;
    /* etcd's Go client never resumes a cancelled watcher, but it logs in for a new stream. */
    if (running && error == ETCD_INVALID_TOKEN &&
        tokens_is_of_old_key(w->service->tokens, w->caller->token))
        guard->ends_with = ETCD_TOKEN_KEY_REPLACED;
    w->refusal = error;
    w->limit = r.node.refusal;
    return error == ETCD_OVER_LIMIT ? r.node.refusal->text : cancel_reason(error);
}

struct watch_stream *
service_watch_open(struct service *s, struct service_watch *w,
                   const struct watch_transport *transport, void *arg)
{
    w->service = s;
    w->guard.refusal = refusal;
    w->guard.ends_with = 0;
    w->guard.account = service_account_of(s, w->caller);
    return watch_stream_open_guarded(node_watch_hub(s->node), &w->guard, transport, arg);
}

void
service_watch_survey(struct service *s, struct watch_survey *survey)
{
    watch_hub_survey(node_watch_hub(s->node), survey);
}

const struct caller *
service_watch_caller(const struct watcher_view *view)
{
    return view->guard != NULL
               ? container_of(view->guard, struct service_watch, guard)->caller
               : NULL;
}
