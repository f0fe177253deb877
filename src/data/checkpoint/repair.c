/*
 * repair.c - gets past lost segments and checkpoint objects.
 *
 * What a hash proves is written again at once.  Giving something up costs history, so that
 * waits until the loss has lasted (I8).  It is then a swap of the manifest, which fails if
 * another server leads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "data/checkpoint/checkpoint_int.h"

#define WAIT_INTERVALS 20u /* of least_interval_ns: 20 minutes by default */
#define WAIT_LEAST_NS (10 * SECOND)
#define GAP_SLOTS 64u /* losses this near to the first one count as one gap */

/* --- is it lost? -------------------------------------------------------------------- */

/* `id` names what this look has found lost; 0: nothing.  Any change restarts the wait. */
static bool
may_give_up(struct checkpointer *c, struct lasting_loss *loss, uint64_t id)
{
    uint64_t now = checkpointer_now(c);

    if (id != loss->id)
        *loss = (struct lasting_loss){id, now};
    return id != 0 && now - loss->since_ns >= WAIT_LEAST_NS &&
           now - loss->since_ns >= WAIT_INTERVALS * c->options.least_interval_ns &&
           (c->options.filling == NULL || !c->options.filling(c->options.arg));
}

static t4_status
note_listed(void *is_listed, struct t4_slice key, const struct t4_object_info *info)
{
    (void)key, (void)info;
    *(bool *)is_listed = true;
    return T4_OK;
}

/* CORRUPT: it is too long, fails its seal, or neither a read nor a listing finds it. */
static t4_status
fetch_or_confirm_loss(struct checkpointer *c, const char *key, size_t limit,
                      struct buffer *object)
{
    struct error ignored;
    bool is_listed = false;
    t4_status status = objectlog_fetch(c->log, key, limit, object, &ignored);

    if (status == T4_E_NOTFOUND &&
        objectlog_list(c->log, key, "", note_listed, &is_listed, &ignored) == T4_OK &&
        !is_listed)
        return T4_E_CORRUPT;
    return status;
}

/* --- segments ----------------------------------------------------------------------- */

/* Returns the slot after the first gap below `end`, or 0. */
static uint64_t
find_gap(struct checkpointer *c, uint64_t end)
{
    uint64_t slot = objectlog_manifest(c->log)->floor.next_slot, gap_end = 0;
    struct buffer object = {0};
    t4_status status = T4_OK;

    while (status == T4_OK && slot < end && checkpointer_between(c, NULL) == T4_OK) {
        char key[SLOT_KEY_BYTES];
        struct segment segment;

        slot_key(key, slot++);
        status = fetch_or_confirm_loss(c, key, SEGMENT_OBJECT_MAX, &object);
        if (status == T4_OK)
            status = segment_decode(buffer_slice(&object), &segment);
        if (status == T4_E_CORRUPT) {
            end = slot + GAP_SLOTS < end ? slot + GAP_SLOTS : end;
            gap_end = slot;
            status = T4_OK;
        }
    }
    buffer_free(&object);
    return gap_end;
}

/* Finds the oldest readable checkpoint that covers the gap. */
static bool
find_checkpoint_after(struct checkpointer *c, uint64_t gap_end,
                      struct checkpoint_object *out)
{
    const struct manifest_object *m = objectlog_manifest(c->log);

    for (uint32_t i = m->n_checkpoints; i-- > 1;)
        if (m->checkpoint[i].index > m->floor.last_index &&
            objectlog_fetch_checkpoint(c->log, &m->checkpoint[i], out,
                                       &(struct error){0}) == T4_OK &&
            out->place.next_slot >= gap_end)
            return true;
    *out = m->newest;
    return m->n_checkpoints > 0 && out->place.next_slot >= gap_end;
}

/* Reads every file, and rebuilds those that are lost. */
static t4_status
check_files(struct checkpointer *c, const struct checkpoint_object *o,
            struct error *error)
{
    struct buffer object = {0};
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < o->n_runs && status == T4_OK; i++) {
        struct run_index run;

        status = run_fetch(c->log, &o->run[i], &run, error);
        if (status != T4_OK)
            break;
        for (size_t k = 0; k < run.n && status == T4_OK; k++) {
            status = run_fetch_file(c->log, &run, k, false, &object, error);
            /* The second read shows whether the store has taken the rebuilt file. */
            if (status == T4_E_CORRUPT &&
                (rebuild_file(c->log, &run, k, &object, &(struct error){0}) == T4_OK ||
                 rebuild_from_copy(c->log, c->options.copy, &run, k, &object)))
                status = run_fetch_file(c->log, &run, k, false, &object, error);
            if (status == T4_OK)
                status = checkpointer_between(c, error);
        }
        run_index_free(&run);
    }
    buffer_free(&object);
    return status;
}

t4_status
repair_gap(struct checkpointer *c, uint64_t slots, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    struct manifest_object next = *m;
    struct checkpoint_object after;
    uint64_t gap_end = find_gap(c, m->floor.next_slot + slots);
    char key[SLOT_KEY_BYTES], revision[24];
    t4_status status;

    if (gap_end != 0)
        error_hint(error, "restore the object to keep all history; otherwise the server "
                          "will give up the log up to the next checkpoint");
    if (!may_give_up(c, &c->lost_slot, gap_end))
        return T4_E_CORRUPT;
    /* Our own next start must still find its place in the log. */
    if (!find_checkpoint_after(c, gap_end, &after) ||
        (c->options.remembered != NULL &&
         c->options.remembered(c->options.arg) < after.place.last_index))
        return T4_E_CORRUPT;
    /* The log that goes may be the last source of a file that was lost too. */
    status = check_files(c, &next.newest, error);
    if (status != T4_OK)
        return status;
    next.floor = next.archive = after.place;
    status = publish_manifest(c, &next, error);
    if (status != T4_OK)
        return status;
    slot_key(key, gap_end - 1);
    snprintf(revision, sizeof revision, "%" PRId64, after.revision);
    LOG_WARN("gave up the log before a checkpoint, because a segment is lost; of earlier "
             "moments, only checkpoints can be restored",
             "object", key, "revision", revision, NULL);
    return T4_OK;
}

/* --- checkpoint objects ------------------------------------------------------------- */

static bool
is_lost(struct checkpointer *c, const struct checkpoint_name *name)
{
    char key[CHECKPOINT_KEY_BYTES];
    struct buffer object = {0};
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    status = fetch_or_confirm_loss(c, key, OBJECT_TEXT_MAX, &object);
    if (status == T4_OK && !sha256_is(buffer_slice(&object), name->sha256))
        status = T4_E_CORRUPT;
    buffer_free(&object);
    return status == T4_E_CORRUPT;
}

/* The key contains the term, so no newer leader has put anything else there. */
static void
rewrite_newest(struct checkpointer *c, const struct manifest_object *m)
{
    char key[CHECKPOINT_KEY_BYTES];
    uint8_t sha[SHA256_BYTES];
    struct buffer object = {0};

    checkpoint_pack(&m->newest, key, &object, sha);
    if (memcmp(sha, m->checkpoint[0].sha256, sizeof sha) == 0 &&
        objectlog_replace(c->log, key, buffer_slice(&object), &(struct error){0}) ==
            T4_OK)
        LOG_WARN("a checkpoint object was missing or damaged, and was written again from "
                 "the manifest",
                 "object", key, NULL);
    buffer_free(&object);
}

void
repair_checkpoints(struct checkpointer *c)
{
    struct manifest_object next = *objectlog_manifest(c->log);
    uint32_t listed = next.n_checkpoints;
    uint64_t id = 0;
    char count[24];

    if (listed == 0)
        return;
    if (is_lost(c, &next.checkpoint[0]))
        rewrite_newest(c, &next);
    for (uint32_t i = listed - 1; i > 0; i--) {
        const struct checkpoint_name *name = &next.checkpoint[i];

        if (checkpointer_between(c, NULL) != T4_OK)
            return;
        if (!checkpoint_is_restored(name) && is_lost(c, name)) { /* see retire.c */
            id ^= get_u64be(name->sha256);
            list_take_off(&next, i);
        }
    }
    if (!may_give_up(c, &c->lost_checkpoints, id) ||
        publish_manifest(c, &next, &(struct error){0}) != T4_OK)
        return;
    snprintf(count, sizeof count, "%" PRIu32, listed - next.n_checkpoints);
    LOG_WARN("gave up older checkpoints whose objects are missing or damaged",
             "checkpoints", count, NULL);
}
