/*
 * own_slots.c - notes what this directory has put into slots, and restores those that get damaged.
 *
 * A segment's bytes follow from its header and from entries of the local log.  So a note has the
 * header, and the SHA-256 that proves the result.  Nobody can tell a restored slot from one that
 * was never damaged: the places that other servers remember stay valid, and so does a standby's
 * copy.  That is why any server may do it at any time, without a term.
 *
 * <data>/store-slots is a ring of NOTES notes, with that of slot n at position n % NOTES.  It is
 * never synced.  A kill leaves it complete, but after a power cut it may lack the newest ones.
 *
 *    0  u64 slot · u64 boot · u64 generation · u64 term · u64 writer
 *   40  u64 first index · u64 last index · u64 committed
 *   64  16 bytes put id · 32 bytes hash of the previous segment · 32 bytes hash of the object
 *  144  u8 is a fence · u8 rule · u8 is known to be stored · u8 zero · u32 CRC-32C of the above
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/crc32c.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/codec/codec.h"
#include "format/epoch.h"
#include "log/leadership/leadership_int.h"

#define NAME "store-slots"
#define NOTES 4096u
#define CRC_OFFSET 148u
#define INTACT_RUN 32u /* so many intact slots in a row end the search for damage */
#define RETRY_NS (3 * SECOND)

/* --- the file ----------------------------------------------------------------------- */

void
slot_note_encode(uint8_t p[SLOT_NOTE_BYTES], const struct slot_note *n)
{
    const struct segment *s = &n->head;
    const uint64_t numbers[] = {n->slot,   n->boot,        s->generation, s->term,
                                s->writer, s->first_index, s->last_index, s->committed};

    for (size_t i = 0; i < 8; i++)
        put_u64le(p + 8 * i, numbers[i]);
    memcpy(p + 64, s->put_id, PUT_ID_BYTES);
    memcpy(p + 80, s->previous, HASH_BYTES);
    memcpy(p + 112, n->hash, HASH_BYTES);
    memcpy(p + 144, (uint8_t[]){s->fence, (uint8_t)s->rule, n->is_stored, 0}, 4);
    put_u32le(p + CRC_OFFSET, crc32c(0, p, CRC_OFFSET));
}

bool
slot_note_decode(const struct buffer *file, uint64_t position, struct slot_note *n)
{
    struct segment *s = &n->head;
    uint64_t *numbers[] = {&n->slot,   &n->boot,        &s->generation, &s->term,
                           &s->writer, &s->first_index, &s->last_index, &s->committed};
    const uint8_t *p;

    *n = (struct slot_note){0};
    if ((position + 1) * SLOT_NOTE_BYTES > file->len)
        return false;
    p = file->data + position * SLOT_NOTE_BYTES;
    for (size_t i = 0; i < 8; i++)
        *numbers[i] = get_u64le(p + 8 * i);
    memcpy(s->put_id, p + 64, PUT_ID_BYTES);
    memcpy(s->previous, p + 80, HASH_BYTES);
    memcpy(n->hash, p + 112, HASH_BYTES);
    s->fence = p[144] != 0;
    s->rule = (enum commit_rule)p[145];
    n->is_stored = p[146] != 0;
    return s->term != 0 && get_u32le(p + CRC_OFFSET) == crc32c(0, p, CRC_OFFSET);
}

void
own_slots_note(void *arg, uint64_t slot, const struct segment *head,
               const uint8_t hash[HASH_BYTES], bool is_stored)
{
    const struct leadership *l = arg;
    struct env *env = l->options.env;
    struct slot_note n = {slot, l->boot_id, *head, .is_stored = is_stored};
    char *path = env_path(l->data_dir, NAME);
    uint8_t bytes[SLOT_NOTE_BYTES];
    struct env_file *file;
    t4_status status =
        env->open(env->state, path, ENV_CREATE | ENV_IN_PLACE, &file, NULL);

    memcpy(n.hash, hash, HASH_BYTES);
    slot_note_encode(bytes, &n);
    if (status == T4_OK) {
        status = env->pwrite(env->state, file, bytes, sizeof bytes,
                             slot % NOTES * SLOT_NOTE_BYTES, NULL);
        env->close(env->state, file);
    }
    /* Without its newest note, the file would make this disk look older than the store. */
    if (status != T4_OK)
        env->unlink(env->state, path, NULL);
    mem_free(path);
}

/* Returns false if nothing has been recorded.  The caller must always free *out. */
static bool
read_notes(struct env *env, const char *data_dir, struct buffer *out,
           struct slot_note *newest)
{
    char *path = env_path(data_dir, NAME);
    struct env_file *file;
    struct slot_note n;

    if (env->open(env->state, path, ENV_READONLY, &file, NULL) == T4_OK) {
        uint8_t part[64 * SLOT_NOTE_BYTES];
        size_t got = sizeof part;

        while (got == sizeof part && out->len < NOTES * SLOT_NOTE_BYTES &&
               env->pread(env->state, file, part, sizeof part, out->len, &got, NULL) ==
                   T4_OK)
            buffer_append(out, part, got);
        env->close(env->state, file);
    }
    mem_free(path);
    *newest = (struct slot_note){0};
    for (uint64_t i = 0; i < NOTES; i++)
        if (slot_note_decode(out, i, &n) &&
            (n.head.term != newest->head.term ? n.head.term > newest->head.term
                                              : n.slot > newest->slot))
            *newest = n;
    return newest->head.term != 0;
}

bool
own_slots_are_older(const struct leadership *l, uint64_t slot)
{
    struct buffer notes = {0};
    struct slot_note newest;
    bool is_older = read_notes(l->options.env, l->data_dir, &notes, &newest) &&
                    newest.head.term >= l->memory.led_term &&
                    (newest.head.last_index > l->local_end ||
                     (newest.boot == l->boot_id && newest.slot < slot));

    buffer_free(&notes);
    return is_older;
}

void
own_slots_forget(struct env *env, const char *data_dir)
{
    env_remove_file(env, data_dir, NAME, NULL);
}

/* A term can outlast a re-seed. */
static bool
is_segment_beside(const struct slot_note *n, const struct slot_note *newest)
{
    return !n->head.fence && n->head.term == newest->head.term &&
           epoch_of(n->slot) == epoch_of(newest->slot);
}

/* A segment that overtook an unanswered one proves nothing, because a kill leaves such gaps. */
struct chain_floor
leadership_last_upload(struct env *env, const char *data_dir)
{
    struct chain_floor end = {0};
    uint64_t unanswered = UINT64_MAX;
    struct buffer notes = {0};
    struct slot_note newest, n;

    read_notes(env, data_dir, &notes, &newest);
    for (uint64_t i = 0; i < notes.len / SLOT_NOTE_BYTES; i++)
        if (slot_note_decode(&notes, i, &n) && is_segment_beside(&n, &newest) &&
            !n.is_stored && n.slot < unanswered)
            unanswered = n.slot;
    for (uint64_t i = 0; i < notes.len / SLOT_NOTE_BYTES; i++)
        if (slot_note_decode(&notes, i, &n) && is_segment_beside(&n, &newest) &&
            n.slot < unanswered && n.slot >= end.next_slot)
            end = (struct chain_floor){.next_slot = n.slot + 1,
                                       .term = n.head.term,
                                       .last_index = n.head.last_index};
    buffer_free(&notes);
    return end;
}

/* --- restoring ---------------------------------------------------------------------- */

static t4_status
add_entry(void *raw, uint64_t, struct t4_slice entry, struct error *)
{
    segment_entry_append(raw, entry);
    return T4_OK;
}

/* Returns false if our log does not have the entries that the slot had. */
static bool
rebuild(const struct leadership *l, const struct manifest_object *m,
        const struct slot_note *n, bool may_skim, struct buffer *object)
{
    struct buffer raw = {0}, payload = {0};
    struct segment s = n->head;

    s.cluster_id = m->cluster_id;
    s.lineage = m->lineage;
    if (!s.fence && wal_has(l->wal, s.first_index) &&
        wal_replay(l->wal, s.first_index - 1, s.last_index, add_entry, &raw,
                   &(struct error){0}) == T4_OK)
        compress_or_skim(&payload, buffer_slice(&raw), may_skim);
    s.raw_bytes = (uint32_t)raw.len;
    s.payload = buffer_slice(&payload);
    buffer_clear(object);
    segment_encode(object, &s);
    buffer_free(&payload);
    buffer_free(&raw);
    return sha256_is(buffer_slice(object), n->hash);
}

/* True if another history has taken a slot that we once filled. */
static bool
is_replaced(struct objectlog *chain, const struct buffer *notes, uint64_t slot)
{
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    struct slot_note n;
    bool is_other;

    slot_key(key, slot);
    is_other = slot_note_decode(notes, slot % NOTES, &n) && n.slot == slot &&
               n.is_stored && !n.head.fence &&
               objectlog_fetch(chain, key, SEGMENT_OBJECT_MAX, &object,
                               &(struct error){0}) == T4_OK &&
               !sha256_is(buffer_slice(&object), n.hash);
    buffer_free(&object);
    return is_other;
}

/*
 * Adds the notes of damaged slots to *found, highest first.  A marked fence voids the notes below
 * it, so the search begins a little above ours.  *others_end gets the slot after the highest damaged
 * one that is not ours.
 */
static t4_status
find_damaged(struct objectlog *chain, const struct buffer *notes, uint64_t newest,
             struct buffer *found, uint64_t *others_end, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(chain);
    uint64_t slot = newest + 1;
    enum slot_state state = SLOT_DAMAGED;
    t4_status status = T4_OK;

    while (status == T4_OK && state == SLOT_DAMAGED && slot - newest <= NOTES)
        status = objectlog_read_slot(chain, slot++, &state, error);
    slot = newest + 1;
    for (unsigned intact = 0; status == T4_OK && state != SLOT_MARKED &&
                              intact < INTACT_RUN && slot-- > m->floor.next_slot &&
                              newest - slot < NOTES;) {
        struct slot_note n;

        status = objectlog_read_slot(chain, slot, &state, error);
        intact = state == SLOT_DAMAGED ? 0 : intact + 1;
        if (status == T4_OK && found->len > 0 && intact == 1 && state == SLOT_SEGMENT &&
            is_replaced(chain, notes, slot)) {
            buffer_clear(found);
            break;
        }
        /* If we never saw the response, the slot may have gone to a later leader. */
        if (status == T4_OK && state == SLOT_DAMAGED &&
            slot_note_decode(notes, slot % NOTES, &n) && n.slot == slot &&
            (n.is_stored || n.head.term == m->term))
            buffer_append(found, &n, sizeof n);
        else if (status == T4_OK && state == SLOT_DAMAGED && *others_end == 0)
            *others_end = slot + 1;
    }
    return status;
}

/* Lowest first, so that the next start sees in the last slot that this was interrupted. */
t4_status
own_slots_restore(const struct leadership *l, struct objectlog *chain,
                  struct slots_restored *out, struct error *error)
{
    uint64_t term = objectlog_manifest(chain)->term, n_restored = 0;
    struct buffer notes = {0}, found = {0}, object = {0};
    t4_status status = T4_OK;
    struct slot_note n;

    *out = (struct slots_restored){0};
    if (l->options.follow_ns == 0 && read_notes(l->options.env, l->data_dir, &notes, &n))
        status = find_damaged(chain, &notes, n.slot, &found, &out->left_end, error);
    for (; status == T4_OK && found.len > 0; found.len -= sizeof n) {
        bool is_swapped;

        memcpy(&n, found.data + found.len - sizeof n, sizeof n);
        if (!rebuild(l, objectlog_manifest(chain), &n, true, &object) &&
            !rebuild(l, objectlog_manifest(chain), &n, false, &object)) {
            out->left_end = n.slot < out->left_end ? out->left_end : n.slot + 1;
            continue;
        }
        status = objectlog_mend_slot(chain, term, n.slot, buffer_slice(&object),
                                     &is_swapped, error);
        n_restored += is_swapped;
    }
    out->has_restored = n_restored > 0;
    if (out->has_restored)
        LOG_WARN(
            "objects of the store's log were damaged, and were uploaded again from "
            "this disk",
            "objects", log_u64(n_restored).text, "hint",
            "find out whether the store syncs what it acknowledges, and run t4 verify",
            NULL);
    buffer_free(&object);
    buffer_free(&found);
    buffer_free(&notes);
    return status == T4_E_PRECONDITION ? (error->status = T4_E_UNAVAILABLE) : status;
}

/* --- in a cluster ------------------------------------------------------------------- */

static t4_status
check_once(struct leadership *l, const struct slot_note *newest)
{
    struct objectlog_options options = {.env = l->options.env,
                                        .store = l->own_check.store,
                                        .incarnation = l->options.incarnation,
                                        .timeout_ns = l->options.set.timeout_ns};
    struct objectlog *chain = objectlog_new(&options);
    enum slot_state state = SLOT_FREE;
    enum objectlog_found found;
    struct error error = {0};
    t4_status status = T4_OK;

    /* The slots of segments that were in flight may be free. */
    for (uint64_t i = 0; status == T4_OK && state == SLOT_FREE && i <= newest->slot &&
                         i <= (newest->is_stored ? 0 : WINDOW_MAX);
         i++)
        status = objectlog_read_slot(chain, newest->slot - i, &state, &error);
    objectlog_close(chain);
    if (status != T4_OK || state != SLOT_DAMAGED)
        return status;
    status = objectlog_open(&options, &chain, &found, &error);
    if (status != T4_OK)
        return status;
    if (found == OBJECTLOG_COMPLETE)
        status = own_slots_restore(l, chain, &(struct slots_restored){0}, &error);
    objectlog_close(chain);
    return status;
}

static bool
pause_check(struct leadership *l)
{
    uint64_t until = env_now_ns(l->options.env) + RETRY_NS, now;
    bool must_end;

    mutex_lock(&l->lock);
    while (!l->own_check.must_end && (now = env_now_ns(l->options.env)) < until)
        condition_wait_for(&l->changed, &l->lock, until - now);
    must_end = l->own_check.must_end;
    mutex_unlock(&l->lock);
    return !must_end;
}

static void *
check_main(void *arg)
{
    struct leadership *l = arg;
    struct buffer notes = {0};
    struct slot_note newest;
    bool has_notes = read_notes(l->options.env, l->data_dir, &notes, &newest);

    buffer_free(&notes);
    while (has_notes && acquire_is_passing(check_once(l, &newest)) && pause_check(l))
        continue;
    return NULL;
}

void
own_slots_begin_check(struct leadership *l)
{
    struct own_check *k = &l->own_check;

    if (k->store != NULL || l->memory.led_term == 0)
        return;
    k->store = object_view(l->options.store, object_folder(l->options.store));
    object_cancel_alone(k->store);
    k->runs = thread_try_start(&k->thread, "t4-slots", check_main, l, THREAD_STACK_BYTES);
}

void
own_slots_end_check(struct leadership *l)
{
    struct own_check *k = &l->own_check;

    if (k->runs) {
        mutex_lock(&l->lock);
        k->must_end = true;
        condition_broadcast(&l->changed);
        mutex_unlock(&l->lock);
        object_cancel(k->store);
        thread_join(&k->thread);
    }
    object_close(k->store);
}
