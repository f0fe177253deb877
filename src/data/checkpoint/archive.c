/*
 * archive.c - moves raw slots of the chain into archives, so that a start has few objects
 * to read.
 *
 * An archive is stored, read back and compared (objectlog_archive()).  Then the
 * manifest's floor moves above it, and a later round of collect.c deletes its raw
 * segments.  So a reader of the chain always finds each entry in at least one of the two
 * places.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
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

t4_status
archive_up_to(struct checkpointer *c, const struct chain_floor *newest,
              struct error *error)
{
    struct manifest_object next;
    struct archive a;
    uint64_t bytes;
    t4_status status;

    objectlog_know_own_segments(c->log, archive_place_after, c);
    status = objectlog_archive(c->log, newest, MOST_SLOTS, &a, &bytes, error);
    /* Only fences and leftovers: archive them with later slots. */
    if (status == T4_E_NOTFOUND) {
        mutex_lock(&c->lock);
        c->raw_bytes = 0;
        c->floor_slot = newest->next_slot;
        mutex_unlock(&c->lock);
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
            metric_add(c->options.metrics, METRIC_CHECKPOINT_ARCHIVES, 1);
            metric_add(c->options.metrics, METRIC_CHECKPOINT_UPLOADED, (int64_t)bytes);
        }
    }
    archive_free(&a);
    return status;
}

t4_status
archive_step(struct checkpointer *c, struct error *error)
{
    struct checkpoint_mark mark = checkpointer_newest_mark(c);

    return archive_up_to(c, &mark.place, error);
}
