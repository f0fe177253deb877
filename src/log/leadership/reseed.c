/*
 * reseed.c - a leader continues its term in a re-seeded store.  See reseed.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "format/entry.h"
#include "log/leadership/leadership_int.h"

/* Only a database without a checkpoint keeps its slots, and may find its own uploads there. */
static t4_status
note_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
           struct error *)
{
    struct batch *end = arg;
    struct entry e;

    if (entry_head(entry, &e))
        *end = (struct batch){.last = index,
                              .revision = e.revision,
                              .compacted = e.kind != ENTRY_NORMAL ? e.compact_revision
                                                                  : end->compacted};
    return T4_OK;
}

static t4_status
open_chain(struct leadership *l, struct objectlog **out, struct batch *end,
           struct error *error)
{
    const struct checkpoint_object *c;
    struct objectlog_tail tail;
    enum objectlog_found found;
    t4_status status = objectlog_open(objectlog_options(l->chain), out, &found, error);

    if (status == T4_OK && found != OBJECTLOG_COMPLETE)
        status = error_set(error, T4_E_NOTFOUND, "%s is missing", CLUSTER_KEY);
    if (status == T4_OK)
        status = objectlog_fence(*out, l->check.term, error);
    if (status != T4_OK)
        return status;
    c = &objectlog_manifest(*out)->newest;
    if (c->index > 0)
        *end = (struct batch){
            .last = c->index, .revision = c->revision, .compacted = c->compacted};
    objectlog_begin_at(*out, &c->place);
    return objectlog_read(*out, note_entry, end, &tail, error);
}

static void
use_chain(struct leadership *l, struct objectlog *chain, const struct batch *end)
{
    struct objectlog *old = l->chain;

    mutex_lock(&l->lock);
    l->chain = chain;
    if (l->stopping)
        objectlog_stop(chain);
    l->object_index = end->last;
    l->object_revision = end->revision;
    l->hurry_to = l->synced;
    l->waiting_bytes = l->unsent_bytes = 0;
    l->waiting_since_ns = l->unsent_since_ns =
        l->synced > end->last ? env_now_ns(l->options.env) : 0;
    mutex_unlock(&l->lock);
    objectlog_close(old);
    upload_from(l, end->last);
    l->revision = end->revision;
    l->compacted = end->compacted;
    objectlog_place(chain, &l->memory.place);
    objectlog_comes_to(chain, end->last, end->revision);
    wal_set_object_frontier(l->wal, end->last);
    metric_set(l->options.metrics, METRIC_OBJECT_INDEX, (int64_t)end->last);
    metric_set(l->options.metrics, METRIC_OBJECT_REVISION, end->revision);
}

t4_status
reseed_continue(struct leadership *l, struct error *error)
{
    struct batch end = {.revision = 1, .compacted = -1};
    struct objectlog *chain = NULL;
    t4_status status = open_chain(l, &chain, &end, error);

    if (status != T4_OK) {
        objectlog_close(chain);
        LOG_WARN("cannot continue in the re-seeded store", "reason", error->message,
                 NULL);
        return status == T4_E_PRECONDITION ? status : T4_OK;
    }
    CHECK(end.last >= l->uploaded);
    l->options.reseeding(l->options.arg);
    use_chain(l, chain, &end);
    (void)acquire_note_counters(l, NULL); /* a start can do without */
    leadership_note_degraded(l, NULL);
    store_check_begin(l);
    LOG_INFO("the object store was re-seeded; uploads resume", "store",
             object_url(l->options.store), NULL);
    l->options.uploaded(l->options.arg, end.last, end.revision, end.compacted);
    l->options.accepted(l->options.arg, end.last, end.compacted, 0, &l->memory.place);
    return T4_OK;
}
