/*
 * stored_log.c - reads the log that an object store keeps: archives, then segments.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/survey.h"
#include "tools/inspect/inspect.h"

#define TIMEOUT_NS UINT64_C(30000000000)

struct delivery {
    wal_replay_fn *take;
    void *arg;
};

static t4_status
deliver(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
        struct error *error)
{
    const struct delivery *d = arg;

    return d->take(d->arg, index, entry, error);
}

/* The newest checkpoint before the wanted entries says where they begin. */
static void
seek(struct objectlog *log, const struct stored_log *s)
{
    const struct manifest_object *m = objectlog_manifest(log);

    objectlog_begin_at(log, &m->archive);
    for (uint32_t i = 0; i < m->n_checkpoints; i++) {
        const struct checkpoint_name *name = &m->checkpoint[i];
        struct checkpoint_object c;
        struct error ignored; /* without the checkpoint, reading only takes longer */

        if (name->index >= s->from_index && name->revision >= s->from_revision)
            continue;
        if (objectlog_fetch_checkpoint(log, name, &c, &ignored) == T4_OK &&
            c.place.next_slot >= m->archive.next_slot)
            objectlog_begin_at(log, &c.place);
        return;
    }
}

static uint64_t
last_index_of(const struct manifest_object *m, const struct objectlog_tail *tail)
{
    return m->n_checkpoints > 0 && m->checkpoint[0].index > tail->last_index
               ? m->checkpoint[0].index
               : tail->last_index;
}

t4_status
stored_log_read(const struct stored_log *s, wal_replay_fn *take, void *arg,
                struct error *error)
{
    struct objectlog_options options = {
        .env = s->env, .store = s->store, .address = "", .timeout_ns = TIMEOUT_NS};
    struct delivery d = {take, arg};
    struct objectlog_tail tail;
    enum objectlog_found found;
    struct objectlog *log;
    uint64_t lost_to;
    t4_status status = objectlog_open(&options, &log, &found, error);

    if (status != T4_OK)
        return status;
    if (found != OBJECTLOG_COMPLETE)
        status = error_set(error, T4_E_INVALID, "the store %s holds no database",
                           object_url(s->store));
    else
        status = store_role_check(&(struct role_facts){.url = object_url(s->store),
                                                       .wanted = {s->cluster_id, 0},
                                                       .lock = objectlog_lock(log)},
                                  USE_READ, error);
    if (status != T4_OK) {
        error_hint(error, "use the --object-store that the server was started with");
    } else {
        seek(log, s);
        status = objectlog_read_to_end(log, deliver, &d, &tail, &lost_to, error);
        if (status == T4_OK && s->last_index != NULL)
            *s->last_index = last_index_of(objectlog_manifest(log), &tail);
        if (status == T4_OK && lost_to > 0)
            status = objectlog_refuse_gap(log, &tail, error);
    }
    objectlog_close(log);
    return status == T4_E_CANCELLED ? T4_OK : status;
}
