/*
 * manifest.c - chooses the checkpoints and the part of the log that a new manifest names.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "data/checkpoint/list.h"
#include "format/epoch.h"
#include "plugin/object/parent.h"
#include "recover/repair/repair_int.h"

static const struct checkpoint_name *
listed_as(const struct manifest_object *m, const struct found_checkpoint *c)
{
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (memcmp(m->checkpoint[i].sha256, c->name.sha256, HASH_BYTES) == 0)
            return &m->checkpoint[i];
    return NULL;
}

static bool
has_usable_at(const struct survey *s, uint64_t index)
{
    const struct found_checkpoint *c;

    EACH (c, s->checkpoints)
        if (c->name.index == index && !c->is_contradicted)
            return true;
    return false;
}

/* Nothing from before a restore may stay without it, or the abandoned state would return. */
static uint64_t
newest_lost_restore(const struct repair *r, const struct survey *s)
{
    const struct checkpoint_name *c = manifest_restore_after(&r->manifest, 0);
    const uint64_t *skipped;
    uint64_t lost = 0;

    for (; c != NULL; c = manifest_restore_after(&r->manifest, c->index))
        if (!has_usable_at(s, c->index))
            lost = c->index;
    EACH (skipped, s->restores)
        if (*skipped > lost && !has_usable_at(s, *skipped))
            lost = *skipped;
    return lost;
}

/* Returns the oldest checkpoint that the log continues, or NULL. */
static const struct found_checkpoint *
list_checkpoints(const struct repair *r, const struct survey *s, uint64_t above,
                 struct manifest_object *m)
{
    const struct found_checkpoint *c, *oldest = NULL;
    /* A manifest from before a re-seed knows nothing of this log, whose base may be an earlier state. */
    bool is_reseeded =
        epoch_of(s->kept_from) > epoch_of(r->manifest.newest.place.next_slot);

    EACH (c, s->checkpoints) {
        const struct checkpoint_name *listed = listed_as(&r->manifest, c);
        bool is_continued = c->object.place.next_slot >= s->kept_from;

        /* One that has left the list may be losing its files right now. */
        if (c->is_contradicted || c->name.index <= above ||
            (is_reseeded ? !is_continued
                         : listed == NULL && (!is_continued ||
                                              c->name.index <= r->manifest.newest.index)))
            continue;
        /* Of two restores at one place, the first was cancelled. */
        if (m->n_checkpoints > 0 && c->name.index == m->newest.index)
            list_take_off(m, 0);
        else if (c->name.term < m->newest.term)
            continue;
        list_add(m, &c->object, c->name.sha256);
        m->checkpoint[0].restore = (listed != NULL ? listed : &c->name)->restore;
        if (m->generation < c->object.generation)
            m->generation = c->object.generation;
        if (oldest == NULL && is_continued)
            oldest = c;
    }
    return oldest;
}

/* A fork or an import begins with a checkpoint, even before it has any entry. */
static bool
has_first_entry(const struct repair *r, const struct survey *s)
{
    return s->start.next_slot == 0 && s->start.last_index == 0 && s->end.next_slot > 0 &&
           (s->rule != 0 ||
            (s->end.last_index == 0 && r->lock.released_index == 0 &&
             r->manifest.n_checkpoints == 0 && s->known_index == 0 &&
             object_folder(r->store).id == 0 && object_known_parent(r->store) == NULL));
}

t4_status
manifest_from_survey(struct repair *r, const struct survey *s, struct manifest_object *m,
                     struct error *error)
{
    uint64_t lost_restore = newest_lost_restore(r, s);
    bool has_start = s->has_start && s->start.last_index >= lost_restore;
    const struct found_checkpoint *oldest;

    *m = (struct manifest_object){
        .cluster_id = r->ids.cluster_id,
        .lineage = r->ids.lineage,
        .generation = s->generation > r->manifest.generation ? s->generation
                                                             : r->manifest.generation,
        .barrier =
            s->last_slot > r->manifest.barrier ? s->last_slot : r->manifest.barrier};
    oldest = list_checkpoints(r, s, lost_restore, m);
    if (oldest == NULL && !(has_start && has_first_entry(r, s))) {
        error_set(error, T4_E_CORRUPT,
                  "too little is left: the log is complete only from segment %" PRIu64
                  " on, and no intact checkpoint leads up to it",
                  s->kept_from);
        return error_hint(error, RECOVER_HINT);
    }
    m->archive = oldest == NULL || (has_start &&
                                    s->start.next_slot < oldest->object.place.next_slot)
                     ? s->start
                     : oldest->object.place;
    /* The list may have old checkpoints again, so the next leader forgets once more. */
    m->forgetting = r->manifest.forgetting;
    m->forgetting.number += m->forgetting.number > 0;
    m->forgetting.is_unlisted = m->forgetting.with_unapplied = false;
    m->eras = r->manifest.eras;
    eras_cut(&m->eras, s->end.last_index);
    m->floor = s->floor.next_slot > m->archive.next_slot ? s->floor : m->archive;
    return T4_OK;
}
