/*
 * archive.c - moves raw slots of the chain into archives, so that a start has few objects
 * to read.
 *
 * An archive is stored, read back and compared (objectlog_archive()).  Then the
 * manifest's floor moves above it, and a later round of collect.c deletes its raw
 * segments.  So a reader of the chain always finds each entry in at least one of the two
 * places.
 *
 * An archive goes as a whole.  So it ends at a checkpoint rather than reach far beyond one,
 * or old entries would stay for the sake of new ones.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/scale.h"
#include "data/checkpoint/checkpoint_int.h"
#include "log/objectlog/own_segments.h"

#define DUE_SLOTS 64u
#define LEFT_SLOTS 16u              /* of earlier terms */
#define DUE_BYTES scaled(16u << 20) /* of entries: about 4 MiB of objects */
#define USUAL_BYTES (4u << 20)      /* of an archive */
#define MOST_SLOTS 512u             /* per archive, if many slots wait */

bool
archive_is_due_locked(const struct checkpointer *c)
{
    /* Only archived log can be deleted, so a store that is short of room archives early. */
    uint64_t due_bytes = c->space.room != UINT64_MAX ? c->space.due_bytes : DUE_BYTES;

    if (c->space.room < c->raw_bytes && c->space.room < USUAL_BYTES)
        return false;
    /* A busy leader has left these, and an idle successor would keep them raw for ever. */
    if (c->floor_slot > 0 && c->first_slot >= c->floor_slot + LEFT_SLOTS)
        return true;
    /* floor_slot has passed over fences that no entry followed, but they are still raw. */
    if (c->is_settling && c->mark.place.next_slot > c->floor_slot &&
        c->mark.place.next_slot >= c->view.archived + SETTLED_SLOTS)
        return true;
    return c->mark.place.next_slot >= c->floor_slot + DUE_SLOTS ||
           (c->raw_bytes >= due_bytes && c->mark.place.next_slot > c->floor_slot);
}

void
archive_note_floor(struct checkpointer *c)
{
    c->dirty = true;
    mutex_lock(&c->lock);
    c->floor_slot = c->view.archived = objectlog_manifest(c->log)->floor.next_slot;
    /*
     * The exact number of bytes above it is unknown: either none, or the next archive is
     * due.
     */
    if (c->mark.place.next_slot <= c->floor_slot + 1)
        c->raw_bytes = 0;
    else if (c->raw_bytes > DUE_BYTES)
        c->raw_bytes -= DUE_BYTES;
    else if (c->space.room == UINT64_MAX)
        c->raw_bytes = 0;
    mutex_unlock(&c->lock);
}

struct chain_floor
archive_place_after(void *arg, uint64_t slot)
{
    struct checkpointer *c = arg;
    struct chain_floor place;

    mutex_lock(&c->lock);
    place = c->known[(slot + 1) % KNOWN_SLOTS];
    mutex_unlock(&c->lock);
    return place;
}

/*
 * The checkpoint that the next archive must not pass, or NULL.  It may pass those that expire
 * within a step of each other, but none with a higher index than `most`.
 */
static const struct checkpoint_name *
find_boundary(const struct checkpointer *c, uint64_t most)
{
    const struct manifest_object *m = collector_manifest(&c->collector);
    uint32_t present = list_find_present(m, c->changed), i = m->n_checkpoints;
    uint64_t until_ms;

    while (i > 0 && list_is_reached(&m->checkpoint[i - 1], &m->floor))
        i--;
    if (i-- == 0 || (i < present && most == UINT64_MAX))
        return NULL;
    until_ms = m->checkpoint[i].time_ms + window_step_ms(c);
    while (i > 0 && i != present && m->checkpoint[i - 1].time_ms <= until_ms &&
           m->checkpoint[i - 1].index <= most)
        i--;
    return &m->checkpoint[i];
}

static t4_status
find_end(struct checkpointer *c, uint64_t most, struct chain_floor *end,
         struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_name *boundary = find_boundary(c, most);
    struct checkpoint_object o = m->newest;
    t4_status status = T4_OK;

    *end = checkpointer_newest_mark(c).place;
    if (boundary != NULL && boundary != m->checkpoint)
        status = objectlog_fetch_checkpoint(c->log, boundary, &o, error);
    if (boundary != NULL && status == T4_OK)
        *end = o.place;
    /* A damaged checkpoint must not stop the archives. */
    return status == T4_E_CORRUPT && most == UINT64_MAX ? T4_OK : status;
}

static t4_status
plan_archive(struct checkpointer *c, const struct chain_floor *end, struct error *error)
{
    struct retirement_plan *plan = c->collector.plan;
    struct planned_archive p = {.next = plan->archives};
    t4_status status = objectlog_plan_archive(c->log, &plan->manifest.floor, end,
                                              MOST_SLOTS, &p.archive, &p.bytes, error);

    if (status != T4_OK)
        return status;
    archive_key(p.key, p.archive.begin.next_slot, p.archive.end.next_slot - 1);
    plan->manifest.floor = p.archive.end;
    plan->archives = mem_alloc(sizeof p);
    *plan->archives = p;
    return T4_OK;
}

t4_status
archive_up_to(struct checkpointer *c, uint64_t index, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    uint64_t floor = m->floor.next_slot, bytes;
    struct manifest_object next;
    struct chain_floor end;
    struct archive a;
    t4_status status = find_end(c, index, &end, error);

    objectlog_know_own_segments(c->log, archive_place_after, c);
    if (status == T4_OK && c->collector.plan != NULL)
        return plan_archive(c, &end, error);
    if (status == T4_OK)
        status = objectlog_archive(c->log, &end, MOST_SLOTS, &a, &bytes, error);
    /* `t4 gc --retire` may have archived these slots, and deleted them. */
    if (status == T4_E_CORRUPT &&
        objectlog_check_term(c->log, c->options.term, &(struct error){0}) == T4_OK &&
        m->floor.next_slot > floor) {
        archive_note_floor(c);
        return T4_OK;
    }
    if (status != T4_OK)
        return status;
    next = *objectlog_manifest(c->log);
    next.floor = a.end;
    status = publish_manifest(c, &next, error);
    if (status == T4_OK) {
        collector_add_slots(&c->collector, &a);
        archive_note_floor(c);
        if (c->options.metrics != NULL) {
            metric_add(c->options.metrics, METRIC_CHECKPOINT_ARCHIVES, 1 + a.joined);
            metric_add(c->options.metrics, METRIC_CHECKPOINT_UPLOADED, (int64_t)bytes);
        }
    }
    archive_free(&a);
    return status;
}

/* True if the last archive has ended early, at a checkpoint. */
static bool
was_cut_short(const struct manifest_object *m, const struct chain_floor *newest)
{
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].index ==
            m->floor.last_index + checkpoint_is_restored(&m->checkpoint[i]))
            return m->floor.last_index < newest->last_index;
    return false;
}

t4_status
archive_step(struct checkpointer *c, struct error *error)
{
    struct chain_floor newest = checkpointer_newest_mark(c).place;
    t4_status status;

    do
        status = archive_up_to(c, UINT64_MAX, error);
    while (status == T4_OK && was_cut_short(objectlog_manifest(c->log), &newest) &&
           checkpointer_between(c, NULL) == T4_OK);
    if (status != T4_E_NOTFOUND)
        return status;
    /* Only fences and leftovers: archive them with later slots. */
    mutex_lock(&c->lock);
    c->raw_bytes = 0;
    c->floor_slot = newest.next_slot;
    mutex_unlock(&c->lock);
    return T4_OK;
}
