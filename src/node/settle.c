/*
 * settle.c - makes the next start cheap.  See settle.h.
 *
 * Each start leaves a fence in the chain (I6), and a start on an empty disk reads them all.  An
 * archive can only end at an entry, so a database that nobody writes to logs an empty one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/settle.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "log/objectlog/ages.h"
#include "node/node_int.h"

#define BRIEF_NS SECOND

static void
pause_briefly(struct node *n)
{
    mutex_lock(&n->restoring.lock);
    condition_wait_for(&n->restoring.ended, &n->restoring.lock, 10 * MILLISECOND);
    mutex_unlock(&n->restoring.lock);
}

static void
logged(struct node_request *r)
{
    chain_free(&r->response);
    mem_free(r);
}

/* The request may outlast our wait, if the store does not answer. */
static void
log_empty_entry(struct node *n, struct checkpointer *c, uint64_t timeout_ns)
{
    struct node_request *r = mem_alloc(sizeof *r);
    uint64_t until = core_now(&n->core) + timeout_ns;
    uint64_t index = publication_now(&n->publication).index + 1;
    struct checkpoint_view view;

    *r = (struct node_request){.op = NODE_UNMARK, .object_durable = true, .done = logged};
    r->origin = origin_of_task("sleep");
    node_submit(n, r);
    for (checkpointer_look(c, &view);
         view.pending_bytes == 0 && view.index < index && core_now(&n->core) < until;
         checkpointer_look(c, &view))
        pause_briefly(n);
}

void
node_settle(struct node *n, uint64_t timeout_ns)
{
    struct checkpointer *c = lead_hold_checkpoints(&n->lead);
    struct checkpoint_view view;

    if (c != NULL && node_leads(n)) {
        checkpointer_settle(c, timeout_ns); /* a new one first has to read the store */
        checkpointer_look(c, &view);
        if (view.raw_slots >= SETTLED_SLOTS && view.pending_bytes == 0)
            log_empty_entry(n, c, timeout_ns);
        checkpointer_hurry(c, 1, timeout_ns);
        checkpointer_settle(c, timeout_ns);
    }
    lead_release_checkpoints(&n->lead);
}

bool
node_has_running_lease(struct node *n)
{
    return n->core.options.standby == NULL &&
           atomic_load(&n->evaluation.next_expiry_ns) != 0;
}

bool
node_has_ending_lease(struct node *n)
{
    return atomic_load(&n->evaluation.has_ending_lease);
}

static struct objectlog_options
briefly(const struct node *n)
{
    return (struct objectlog_options){.env = n->core.options.env,
                                      .store = n->core.options.store,
                                      .timeout_ns = BRIEF_NS};
}

static void
await_compaction(struct node *n, int64_t due)
{
    uint64_t until = core_now(&n->core) + BRIEF_NS;

    lazy_wake(&n->core.keeper);
    while (due > 0 && node_leads(n) && publication_now(&n->publication).compacted < due &&
           core_now(&n->core) < until)
        pause_briefly(n);
}

void
node_suspend_compaction(struct node *n)
{
    struct published at = publication_now(&n->publication);
    struct objectlog_options o = briefly(n);
    struct error error = {0};
    struct compactor *c = &n->keeper.compactor;
    struct age_list ages;
    int64_t due;

    if (!node_leads(n) || n->core.options.database.compaction_retention == 0)
        return;
    mutex_lock(&n->keeper.lock);
    ages = compactor_ages(c, core_now(&n->core), at.revision, at.compacted);
    mutex_unlock(&n->keeper.lock);
    if (ages.n > 0 && ages_store(&o, AGES_OF_REVISIONS, &ages, &error) != T4_OK)
        LOG_WARN("cannot record the ages of revisions; they may be compacted later",
                 "reason", error.message, NULL);
    /* However briefly it has led, it sleeps with nothing due. */
    mutex_lock(&n->keeper.lock);
    due = compactor_resume(c, ages, core_now(&n->core), at.revision, at.compacted);
    mutex_unlock(&n->keeper.lock);
    await_compaction(n, due);
}

void
node_resume_compaction(struct node *n)
{
    const struct database_settings *set = &n->core.options.database;
    struct objectlog_options o = briefly(n);
    struct age_list ages = {0};
    struct published at;
    uint64_t now;
    int64_t due;

    if (set->compaction_retention == 0)
        return;
    if (set->compaction_mode != COMPACTION_REVISION)
        ages = ages_recall(&o, AGES_OF_REVISIONS);
    at = publication_now(&n->publication);
    now = core_now(&n->core);
    mutex_lock(&n->keeper.lock);
    n->keeper.keeps_ages = true;
    due = compactor_resume(&n->keeper.compactor, ages, now, at.revision, at.compacted);
    mutex_unlock(&n->keeper.lock);
    await_compaction(n, due); /* the first write may need the room */
}
