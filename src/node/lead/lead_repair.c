/*
 * lead_repair.c - gives the checkpointer what it needs from the node to repair the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/hydrate/engine_copy.h"
#include "node/commit/intake_int.h"
#include "node/lead/lead_int.h"

t4_status
lead_read_engine(void *lead, engine_state_fn *fn, void *arg, struct error *error)
{
    struct lead *l = lead;
    struct engine_records *records;
    struct mvcc_reader reader;
    struct published now;
    t4_status status;

    /* The engine keeps only the newest system records, so it must hold no later entry. */
    for (;;) {
        now = publication_now(l->publication);
        status = mvcc_read_begin(l->core->mvcc, &reader);
        if (status != T4_OK)
            return error_set(error, status, "the storage engine cannot be read: %s",
                             status_text(status));
        if (publication_now(l->publication).index == now.index)
            break;
        mvcc_read_end(&reader);
    }
    status = engine_records_open(&reader, now.index, now.revision, &records, error);
    if (status == T4_OK)
        status = fn(arg,
                    &(struct checkpoint_seed){.index = now.index,
                                              .revision = now.revision,
                                              .compacted = now.compacted},
                    engine_records_source(records), error);
    engine_records_close(records);
    mvcc_read_end(&reader);
    return status;
}

void
lead_advance(void *lead, uint64_t index)
{
    struct lead *l = lead;
    struct evaluation *e =
        role_try(l->role); /* its holder may be waiting for our caller */

    leadership_remember(l->core->leadership);
    if (e != NULL) {
        if (e->now.index < index && l->core->leading && !l->core->stopping) {
            e->origin = origin_of_task("repair");
            apply_effects(e, &(struct effects){.urgent = true});
            apply_hand_over(e);
        }
        log_buffer_kick(e->log_buffer);
        role_leave(l->role);
        intake_wake(l->intake);
    }
    leadership_hurry(l->core->leadership, index);
}
