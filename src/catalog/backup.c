/*
 * backup.c - what the servers do before a backup.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "catalog/catalog_int.h"

#define FLUSH_NS (10 * SECOND) /* for one database */
#define NAMES_BYTES 300

struct flushing {
    struct catalog *catalog;
    struct buffer missed; /* names, for a warning */
};

/* A barrier would wait until its store works again. */
static bool
can_upload(struct service *s)
{
    struct node_status status;

    node_status(service_node(s), &status);
    return !status.leadership.degraded && status.loss.level != LOSS_OF_RECOVERY;
}

static void
flush_database(void *flushing, const struct fleet_view *view)
{
    struct flushing *f = flushing;
    struct service_request barrier = {
        .op = SERVICE_TXN, .object_durable = true, .encode = keys_encode_txn};
    struct failure_report failure;

    if (view->service != NULL && !f->catalog->is_stopping && can_upload(view->service)) {
        barrier.node.failure = &failure;
        barrier.deadline_ns = env_now_ns(f->catalog->env) + FLUSH_NS;
        service_submit_and_wait(view->service, &barrier);
        chain_free(&barrier.node.response);
        if (barrier.node.error == ETCD_OK)
            return;
    }
    if (view->state != FLEET_ASLEEP && f->missed.len < NAMES_BYTES)
        buffer_printf(&f->missed, " %s", view->name);
}

static void
note_open(void *names, const struct fleet_view *view)
{
    buffer_append(names, view->name, strlen(view->name) + 1);
}

/* A database is awake on all servers or on none, and a sleeper has everything in the bucket. */
t4_status
backup_flush(struct work *w)
{
    const char *url = fleet_store_url(w->catalog->fleet);
    struct flushing f = {w->catalog, {0}};
    struct buffer names = {0};
    t4_status status = keys_await_store(w);

    fleet_list(w->catalog->fleet, note_open, &names);
    for (size_t at = 0; status == T4_OK && at < names.len;
         at += strlen((char *)names.data + at) + 1)
        fleet_look(w->catalog->fleet, (char *)names.data + at, flush_database, &f);
    member_set(w->out, "url", json_stringn_nocheck(url, strcspn(url, "?")));
    if (f.missed.len > 0)
        member_set(w->out, "warning",
                   json_sprintf("the bucket may lack the newest writes of:%.*s%s",
                                SLICE_ARGS(buffer_slice(&f.missed)),
                                f.missed.len >= NAMES_BYTES ? " ..." : ""));
    buffer_free(&names);
    buffer_free(&f.missed);
    return status;
}
