/*
 * watches.c - the watches that give the history, and others that roam between servers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"

struct watch {
    struct span span;
    int64_t next;      /* the first revision that it has not had */
    int64_t compacted; /* if that has ended it */
    bool is_roaming;
};

static void
take_events(const struct call *c, struct watch *w, const Etcdserverpb__WatchResponse *a)
{
    int64_t to = a->n_events > 0 ? w->next : a->header->revision;

    if (to < w->next - 1)
        sim_fail("progress-goes-back", "%s reports revision %" PRId64 " after %" PRId64,
                 c->name, to, w->next - 1);
    for (size_t i = 0; i < a->n_events; i++) {
        const Mvccpb__Event *e = a->events[i];

        if (e->kv->mod_revision < to)
            sim_fail("watch-order",
                     "%s has revision %" PRId64 " where %" PRId64 " is due", c->name,
                     e->kv->mod_revision, to);
        to = e->kv->mod_revision;
        if (e->prev_kv != NULL)
            history_read(c, &(struct reading){span_of_key("%s", row_of(e->kv).key),
                                              .revision = to - 1, .count = 1,
                                              .kvs = &e->prev_kv, .n = 1});
    }
    history_saw(c, to);
    history_watched(c, &w->span, w->next, to, a->events, a->n_events);
    w->next = to + 1;
}

static void
ask_for_progress(struct call *c)
{
    Etcdserverpb__WatchProgressRequest progress =
        ETCDSERVERPB__WATCH_PROGRESS_REQUEST__INIT;
    Etcdserverpb__WatchRequest q = ETCDSERVERPB__WATCH_REQUEST__INIT;

    q.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST;
    q.progress_request = &progress;
    grpc_send(c, &q);
}

static bool
is_late(const struct watch *w, uint64_t most)
{
    return sim_now() > history_added_at(w->next) + most &&
           trouble_during(TROUBLE_ANY, sim_now() - most, sim_now()) == 0;
}

/* Reading the missed log from the bucket may be little faster than the writers. */
static bool
admits_lag(struct server *s)
{
    struct buffer page = {0};
    bool is_not_ready = server_page(s, "/readyz", &page) == 503;

    buffer_free(&page);
    return is_not_ready;
}

/* The other servers' watches would hide one that is stuck. */
static void
check_keeps_up(const struct call *c, const struct watch *w)
{
    if (is_late(w, 4 * SECOND) && (is_late(w, 20 * SECOND) || !admits_lag(c->server)))
        sim_fail("watch-stuck", "%s still waits for revision %" PRId64, c->name, w->next);
}

/* Follows a watch on one server, until either side ends it. */
static void
follow(struct watch *w, struct server *s, uint64_t duration_ns)
{
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    Etcdserverpb__WatchRequest q = ETCDSERVERPB__WATCH_REQUEST__INIT;
    struct call c = {.server = s, .patience_ns = duration_ns, .hides_deadline = true};
    const Etcdserverpb__WatchResponse *a;

    create.key = bytes_of(w->span.key);
    create.range_end = bytes_of(w->span.end);
    create.start_revision = w->next;
    create.prev_kv = create.progress_notify = w->is_roaming;
    q.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    q.create_request = &create;
    ask_begin(&c, "Watch/Watch", &q);
    while ((a = grpc_next(&c)) != NULL && !a->canceled) {
        if (!a->created)
            take_events(&c, w, a);
        if (w->is_roaming && sim_percent(10))
            ask_for_progress(&c);
        if (w->is_roaming && sim_percent(3))
            nap(0, 1000);
    }
    w->compacted = a != NULL ? a->compact_revision : 0;
    if (w->compacted != 0 && w->compacted <= w->next)
        sim_fail("watch-cancelled",
                 "%s was due at revision %" PRId64 ", and only %" PRId64 " is compacted",
                 c.name, w->next, w->compacted);
    if (c.code == CODE_DEADLINE && !w->is_roaming)
        check_keeps_up(&c, w);
    ask_end(&c);
}

void
watch_everything(void *server)
{
    struct watch w = {{"/", "~"}, .next = 2}; /* with the records of a catalog */
    uint64_t pause_ms = 0;

    while (!clients.watches_are_stopping) {
        int64_t before = w.next;

        follow(&w, server, sim_between(5, 30) * SECOND);
        /* Clients compact only what the model has, so this is a restore or a jump. */
        if (w.compacted > history_known()) {
            struct call c = {.server = server};
            struct reading r = {w.span, .revision = w.compacted};

            if (get(&c, &r, true) && w.compacted > history_known())
                history_add_base(&c, &r);
        }
        if (w.compacted != 0 && w.compacted <= history_known())
            w.next = w.compacted;
        pause_ms = w.next > before ? 0 : pause_ms < 400 ? pause_ms + 100 : pause_ms;
        nap(0, pause_ms);
    }
}

int64_t
watch_with_previous(struct span span, int64_t from, uint64_t duration_ns)
{
    struct watch w = {span, from, .is_roaming = true};

    follow(&w, client_server(), duration_ns);
    return w.compacted;
}

void
watcher_step(struct server *home)
{
    const char *prefix = SIM_PICK(const char *, "/r/", "/r/0", "/s/", LEASED, "/t/1");
    struct watch w = {span_of_prefix("%s", prefix), history_past(), .is_roaming = true};

    (void)home;
    for (int i = 0; i < 4 && w.next != 0 && !clients.are_stopping; i++) {
        struct server *s = client_server();

        follow(&w, s, sim_between(200, 3000) * MILLISECOND);
        if (w.compacted != 0)
            w.next = w.compacted;
    }
}
