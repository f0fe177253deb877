/*
 * take.c - take-over, and the holder's changes to its lock.
 *
 * Take-over, step by step (contrib/models/chain.pml has the same names):
 *   1 CAS the next term into leader-lock
 *   2 list the slots, and CAS the term into manifest/latest.  From now on, no older
 *     leader can write a manifest.  A newer leader swaps it after this, so every slot
 *     that we listed was filled before that leader's fence (chain.pml: LISTLATE)
 *   3 put a fence into the first free slot from the floor of *that* version on, and pass
 *     over slots that lower terms hold.  A higher term in any of them ends the take-over.
 *     Under load, a second fence some slots ahead stops the older leader first
 *     (put_fence)
 *   4 read the manifest again.  If it no longer has our term, a newer leader may have
 *     moved the floor past our fence, which then fences nothing
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/crc32c.h"
#include "base/hints.h"
#include "log/objectlog/hosted.h"
#include "log/objectlog/objectlog_int.h"

static t4_status
deposed(struct objectlog *c, uint64_t term, struct error *error)
{
    return error_set(error, T4_E_PRECONDITION,
                     "another server leads %s (its term is %" PRIu64 ", ours %" PRIu64
                     ")",
                     object_url(c->options.store), term, c->term);
}

/* --- compare-and-swap --------------------------------------------------------------- */

t4_status
objectlog_refuse_members(struct objectlog *c, struct error *error)
{
    if (c->leader.n_members == 0)
        return T4_OK;
    if (lock_has_votes(&c->leader)) {
        error_set(
            error, T4_E_INVALID,
            "the store %s belongs to a cluster with --elections=majority (last "
            "leader: %s): its voters may have newer writes, even after a clean stop",
            object_url(c->options.store), c->leader.address);
        return error_hint(error, "restart its servers with --elections=lock, then stop "
                                 "them; if most are lost, " RECOVER_HINT);
    }
    error_set(error, T4_E_INVALID,
              "the store %s belongs to a cluster of %u servers (last leader: %s): its "
              "newest writes may be on their disks only",
              object_url(c->options.store), c->leader.n_members, c->leader.address);
    return error_hint(error,
                      "join it with --peer-listen, or stop all its servers with SIGTERM; "
                      "after a crash, start one of them with --peer-listen first; if "
                      "their disks are lost, " RECOVER_HINT);
}

t4_status
objectlog_swap_lock(struct objectlog *c, const struct lock_object *next,
                    enum persistence how, struct error *error)
{
    struct lock_object l = *next;
    struct tag tag;
    t4_status status;

    ONE_THREAD(&c->caller);
    if (c->leader.n_members > 0 &&
        (l.claimant == 0 || l.term != c->leader.term || l.move != MOVE_NONE))
        return objectlog_refuse_members(c, error);
    CHECK(l.term >= c->leader.term && l.data_format >= c->leader.data_format);
    l.counter = c->leader.counter + 1;
    if (c->revision > 0 && !l.released) {
        l.released_index = c->index;
        l.released_revision = c->revision;
    }
    objectlog_new_put_id(c, l.put_id);
    lock_encode(&c->scratch, &l);
    status = objectlog_put(c, LOCK_KEY, buffer_slice(&c->scratch), &c->leader_tag,
                           objectlog_is_my_lock, l.put_id, how, &c->object, &tag, error);
    if (status == T4_OK) {
        c->leader = l;
        c->leader_tag = tag;
    } else if (status == T4_E_PRECONDITION) {
        t4_status read = objectlog_adopt_lock(c, &tag, error);

        if (read != T4_OK)
            return read;
        error_set(error, T4_E_PRECONDITION,
                  "another server has taken the lock of %s (%s, term %" PRIu64 ")",
                  object_url(c->options.store),
                  c->leader.address[0] != '\0' ? c->leader.address : "no address",
                  c->leader.term);
    }
    return status;
}

#define SIGNATURE_AT (PUT_ID_BYTES - 4)

/* The rest of the put id stays random. */
static uint32_t
signature(const struct objectlog *c, const uint8_t id[PUT_ID_BYTES], uint64_t led_term)
{
    uint8_t signer[16];

    put_u64le(signer, c->options.incarnation);
    put_u64le(signer + 8, led_term);
    return crc32c(crc32c(0, id, SIGNATURE_AT), signer, sizeof signer);
}

bool
objectlog_manifest_is_signed(const struct objectlog *c, uint64_t led_term)
{
    const uint8_t *id = c->manifest.put_id;

    ASSERT(led_term != 0);
    return get_u32le(id + SIGNATURE_AT) == signature(c, id, led_term);
}

static t4_status
swap_manifest(struct objectlog *c, const struct manifest_object *next,
              struct error *error)
{
    struct manifest_object m = *next;
    struct object_version known = newest_manifest_version(c->options.newest);
    struct tag tag;
    t4_status status;

    ONE_THREAD(&c->caller);
    /* What lies below the floor may be gone, and an older term's writes must stay void (I6). */
    CHECK(m.term >= c->manifest.term && m.floor.next_slot >= c->manifest.floor.next_slot);
    m.counter = (m.counter > c->manifest.counter ? m.counter : c->manifest.counter) + 1;
    objectlog_new_put_id(c, m.put_id);
    if (c->loss.led_term != 0)
        put_u32le(m.put_id + SIGNATURE_AT, signature(c, m.put_id, c->loss.led_term));
    manifest_encode(&c->scratch, &m);
    status =
        objectlog_put(c, MANIFEST_KEY, buffer_slice(&c->scratch), &c->manifest_tag,
                      objectlog_is_my_manifest, m.put_id, TRY, &c->object, &tag, error);
    if (status == T4_OK) {
        c->manifest = m;
        c->manifest_tag = tag;
        newest_manifest_note(c->options.newest, &m);
    } else if (status == T4_E_PRECONDITION) {
        t4_status read = objectlog_adopt_manifest(c, &tag, known, error);

        if (read != T4_OK)
            return read;
    }
    return status;
}

#define BARRIER_AFTER 3u /* put a barrier after this many filled slots */
#define BARRIER_AHEAD 8u /* put it this many slots ahead */

/* --- the steps ---------------------------------------------------------------------- */

/*
 * Sets what the lock says about its holder's lease.  Only the rule OBJECT has a lease,
 * because nobody waits for a lock of rule LOCAL to become free.  Every change of the lock
 * also answers a claim.
 */
static void
set_lease(struct lock_object *l, uint64_t lease_ms)
{
    bool has_lease = l->rule == RULE_OBJECT && !l->released;

    l->is_watched = has_lease && l->data_format >= DATA_FORMAT_CLAIMS;
    l->lease_ms = has_lease ? lease_ms : 0;
    l->claimant = 0;
}

static t4_status
take_lock(struct objectlog *c, uint64_t least, struct error *error)
{
    struct lock_object next = c->leader;

    next.term = c->leader.term + 1 > least ? c->leader.term + 1 : least;
    next.holder = c->options.incarnation;
    lock_sign(&next, c->options.writer, c->options.address);
    next.released = false;
    if (c->wanted_format > next.data_format)
        next.data_format = c->wanted_format;
    if (c->loss.index > next.released_index)
        next.released_index = c->loss.index;
    if (c->loss.revision > next.released_revision)
        next.released_revision = c->loss.revision;
    set_lease(&next, c->options.lease_ms);
    c->term = next.term;
    return objectlog_swap_lock(c, &next, TRY, error);
}

/* *lowest is the first slot that was not listed so far. */
static t4_status
pass_listed(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    uint64_t *lowest = arg, slot;

    if (!slot_key_parse(key, &slot))
        return T4_OK;
    *lowest += slot == *lowest;
    return slot > *lowest ? OBJECT_ENOUGH : T4_OK;
}

t4_status
objectlog_find_free_slot(struct objectlog *c, uint64_t floor, uint64_t *slot,
                         struct error *error)
{
    char after[SLOT_KEY_BYTES] = "wal/";

    if (floor > 0)
        slot_key(after, floor - 1);
    *slot = floor;
    return objectlog_walk(c, "wal/", after, pass_listed, slot, error);
}

/* *slot: where to put the fence, if no other writer is faster. */
static t4_status
freeze_manifest(struct objectlog *c, uint64_t *slot, struct error *error)
{
    /*
     * Use the version from when the store was opened; the swap notices if it has changed.
     */
    t4_status status = c->has_manifest ? T4_OK : objectlog_read_manifest(c, error);

    while (status == T4_OK) {
        struct manifest_object next = c->manifest;

        if (next.term > c->term)
            return deposed(c, next.term, error);
        if (c->loss.begins.next_slot > next.floor.next_slot)
            next.floor = next.archive = c->loss.begins;
        /* Everything after the gap is a leftover now, so treat it like a barrier. */
        if (c->loss.last_slot > next.barrier)
            next.barrier = c->loss.last_slot;
        /* A free slot below the newest checkpoint is a lost segment, not the end. */
        *slot = next.floor.next_slot > c->loss.gap_end ? next.floor.next_slot
                                                       : c->loss.gap_end;
        if (next.n_checkpoints > 0 && next.newest.place.next_slot > *slot)
            *slot = next.newest.place.next_slot;
        status = objectlog_find_free_slot(c, *slot, slot, error);
        if (status != T4_OK)
            return status;
        next.term = c->term;
        status = swap_manifest(c, &next, error);
        if (status != T4_E_PRECONDITION)
            return status;
        status = T4_OK; /* an older leader was faster, so start from its version */
        if (c->loss.led_term != 0 && !objectlog_manifest_is_signed(c, c->loss.led_term))
            c->loss.led_term = 0;
    }
    return status;
}

/*
 * Tries one slot.  PRECONDITION: it is filled; *higher: the higher term that filled it,
 * or 0.
 */
static t4_status
put_fence_at(struct objectlog *c, struct segment *fence, uint64_t slot, uint64_t *higher,
             struct error *error)
{
    char key[SLOT_KEY_BYTES];
    struct segment there;
    t4_status status;

    objectlog_new_fence_id(c, fence->put_id);
    buffer_clear(&c->scratch);
    segment_encode(&c->scratch, fence);
    slot_key(key, slot);
    status =
        objectlog_put(c, key, buffer_slice(&c->scratch), NULL, objectlog_is_my_segment,
                      fence->put_id, TRY, &c->object, NULL, error);
    if (status == T4_OK)
        objectlog_note_slot(c, slot, fence, buffer_slice(&c->scratch));
    if (status != T4_E_PRECONDITION)
        return status;
    status = segment_decode(buffer_slice(&c->object), &there);
    if (status != T4_OK)
        return objectlog_damaged(key, status, error);
    if (there.term > c->term)
        *higher = there.term;
    if (there.term == c->term && there.fence && there.writer == c->options.incarnation)
        return T4_OK; /* our own barrier */
    return T4_E_PRECONDITION;
}

/*
 * Puts a fence `ahead` slots above the first free one.  The manifest announces it first.
 * A newer leader swaps the manifest after us, so it knows which slots our fence may still
 * reach (chain.pml: SILENT).  *slot: where the search continues; the slots below were
 * filled before any newer leader's fence.  PRECONDITION without *higher: the slot was
 * already filled.
 */
static t4_status
put_barrier(struct objectlog *c, struct segment *fence, uint64_t *slot, uint64_t ahead,
            uint64_t *higher, struct error *error)
{
    struct manifest_object next = c->manifest;
    t4_status status = objectlog_find_free_slot(c, *slot, slot, error);

    if (status != T4_OK)
        return status;
    next.barrier = *slot + ahead > next.barrier ? *slot + ahead : next.barrier;
    status = swap_manifest(c, &next, error);
    /* Only a newer leader can change a manifest that has our term. */
    if (status == T4_E_PRECONDITION)
        *higher = c->manifest.term;
    return status == T4_OK ? put_fence_at(c, fence, *slot + ahead, higher, error)
                           : status;
}

/*
 * Puts the fence into the first free slot.  A leader under load fills slots faster than
 * we find them filled.  So after a few of those, a fence some slots ahead, the *barrier*,
 * stops it, and the search ends.  The search continues slot by slot, so segments that the
 * old leader still puts below the barrier are read as usual.  The first fence that finds
 * its slot free counts, or the barrier.
 */
static t4_status
put_fence(struct objectlog *c, uint64_t slot, struct error *error)
{
    struct segment fence = {.cluster_id = c->leader.cluster_id,
                            .lineage = c->leader.lineage,
                            .generation = c->manifest.generation,
                            .term = c->term,
                            .writer = c->options.incarnation,
                            .fence = true};
    uint64_t ahead = BARRIER_AHEAD, higher = 0;
    bool barrier = false;
    unsigned lost = 0;

    CHECK(c->manifest.term == c->term); /* from then on older leaders are harmless */
    for (;; slot++) {
        t4_status status = put_fence_at(c, &fence, slot, &higher, error);

        if (status == T4_OK)
            c->fence_slot = slot;
        if (status == T4_OK && c->loss.has_damaged_end)
            return objectlog_give_up_end(c, &fence, error);
        if (status != T4_E_PRECONDITION)
            return status;
        if (higher != 0)
            return deposed(c, higher, error);
        if (barrier || ++lost < BARRIER_AFTER)
            continue;
        status = put_barrier(c, &fence, &slot, ahead, &higher, error);
        barrier = status == T4_OK;
        ahead *= 4; /* it was too close if that slot was already filled */
        slot--;     /* the loop continues with the slot that was free a moment ago */
        if (higher != 0)
            return deposed(c, higher, error);
        if (status != T4_OK && status != T4_E_PRECONDITION)
            return status;
    }
}

/*
 * Returns the first slot that no object of a lower term can reach.  An older leader stops
 * at our fence, so its segments in flight are less than its window above it (ATONCE,
 * SHORT).  An older candidate's fence is below ours, because it listed the slots before
 * it swapped the manifest (LISTLATE).  Its barrier is where it announced it, and so is
 * our own.
 */
static uint64_t
settled_from(const struct objectlog *c)
{
    uint64_t slot = c->fence_slot + c->cluster.window_max;

    return c->manifest.barrier >= slot ? c->manifest.barrier + 1 : slot;
}

static t4_status
look_again(struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_refresh_manifest(c, error);

    if (status == T4_E_CORRUPT) /* we have just written it; the next opening decides */
        return error->status = T4_E_UNAVAILABLE;
    if (status == T4_OK && c->manifest.term != c->term)
        return deposed(c, c->manifest.term, error);
    return status;
}

/* A member or a new branch usually has nothing to read but its own fence. */
static void
prefetch_fence(struct objectlog *c)
{
    char key[SLOT_KEY_BYTES];

    slot_key(key, c->fence_slot);
    object_ahead(c->options.store, slice_str(key), SEGMENT_OBJECT_MAX);
}

void
objectlog_want_format(struct objectlog *c, uint32_t data_format)
{
    c->wanted_format = data_format;
}

t4_status
objectlog_fence(struct objectlog *c, uint64_t term, struct error *error)
{
    uint64_t slot;
    t4_status status;

    c->term = term;
    if (c->leader.term != term || c->leader.holder != c->options.incarnation)
        return deposed(c, c->leader.term, error);
    status = freeze_manifest(c, &slot, error);
    if (status == T4_OK)
        status = put_fence(c, slot, error);
    c->loss.led_term = 0;
    if (status == T4_OK &&
        (c->options.overlaps_reads || object_folder(c->options.store).id != 0))
        prefetch_fence(c);
    /* A late request of the fork can bring back the lock of a removed branch. */
    if (status == T4_OK)
        status = objectlog_check_registered(c, look_again, error);
    c->settled = settled_from(c);
    return status;
}

/* A term enters the lock first, so a lock that is read after the manifest cannot be behind. */
t4_status
objectlog_refuse_old_lock(struct objectlog *c, struct error *error)
{
    t4_status status;

    if (c->manifest.term <= c->leader.term)
        return T4_OK;
    status = objectlog_read_lock(c, error);
    if (status != T4_OK)
        return status;
    if (c->manifest.term <= c->leader.term)
        return deposed(c, c->leader.term, error);
    error_set(error, T4_E_CORRUPT,
              "%s in %s was replaced by an older version: it has term %" PRIu64
              ", and the manifest %" PRIu64,
              LOCK_KEY, object_url(c->options.store), c->leader.term, c->manifest.term);
    return error_hint(error, RECOVER_HINT);
}

t4_status
objectlog_take_over(struct objectlog *c, uint64_t *term, struct error *error)
{
    t4_status status;

    ONE_THREAD(&c->caller);
    c->positioned = false;
    /* A move may have marked it since the open. */
    status = objectlog_check_role(c, USE_WRITE, error);
    if (status == T4_OK)
        status = objectlog_refuse_old_lock(c, error);
    if (status == T4_OK)
        status = take_lock(c, *term, error);
    if (status == T4_OK)
        status = objectlog_fence(c, c->term, error);
    if (status != T4_OK) {
        c->term = 0;
        return status;
    }
    *term = c->term;
    return T4_OK;
}

t4_status
objectlog_take_from_members(struct objectlog *c, uint64_t *term, struct error *error)
{
    if (lock_has_votes(&c->leader) && *term < c->leader.term + VOTERS_TERMS)
        *term = c->leader.term + VOTERS_TERMS;
    c->leader.n_members = 0;
    c->leader.rule = RULE_LOCAL;
    return objectlog_take_over(c, term, error);
}

t4_status
objectlog_end_votes(struct objectlog *c, struct error *error)
{
    struct lock_object next = c->leader;

    CHECK(next.n_members > 0);
    next.term += VOTERS_TERMS;
    next.epoch = next.claimant = 0;
    for (uint32_t i = 0; i < next.n_members; i++)
        next.member[i].incarnation = FORMER_VOTER;
    c->leader.n_members = 0; /* the operator has answered for them */
    return objectlog_swap_lock(c, &next, TRY, error);
}

/* --- the leader's manifests --------------------------------------------------------- */

t4_status
objectlog_refresh_manifest(struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_read_manifest(c, error);

    if (status != T4_E_NOTFOUND)
        return status;
    error_set(error, T4_E_CORRUPT, "the object %s is missing", MANIFEST_KEY);
    return error_hint(error, RECOVER_HINT);
}

t4_status
objectlog_check_term(struct objectlog *c, uint64_t term, struct error *error)
{
    t4_status status = objectlog_refresh_manifest(c, error);

    if (status == T4_OK && c->manifest.term != term)
        return error_set(error, T4_E_PRECONDITION,
                         "the manifest now has term %" PRIu64 " instead of %" PRIu64
                         ": another server leads",
                         c->manifest.term, term);
    return status;
}

t4_status
objectlog_write_manifest(struct objectlog *c, uint64_t term,
                         const struct manifest_object *next, struct error *error)
{
    uint64_t counter = c->manifest.counter;
    t4_status status = T4_E_PRECONDITION;

    if (c->manifest.term == term)
        status = swap_manifest(c, next, error);
    /* The same version with another tag: it was lost, and has been written again. */
    if (status == T4_E_PRECONDITION && c->manifest.term == term &&
        c->manifest.counter == counter)
        status = swap_manifest(c, next, error);
    if (status == T4_E_PRECONDITION)
        error_set(error, T4_E_PRECONDITION,
                  "the manifest of %s has term %" PRIu64 ", not ours (%" PRIu64
                  "): another server leads",
                  object_url(c->options.store), c->manifest.term, term);
    return status;
}

/* --- the holder's changes ----------------------------------------------------------- */

static bool
is_held(const struct objectlog *c)
{
    return c->leader.term == c->term && c->leader.holder == c->options.incarnation &&
           c->leader.move == MOVE_NONE;
}

/*
 * If the precondition fails but the lock is still our own, a claim was made: try once
 * more.
 */
static t4_status
change(struct objectlog *c, const struct lock_object *next, struct error *error)
{
    t4_status status = T4_E_PRECONDITION;

    if (!is_held(c))
        return deposed(c, c->leader.term, error);
    while (status == T4_E_PRECONDITION && is_held(c))
        status = objectlog_swap_lock(c, next, SETTLE, error);
    if (status == T4_E_CORRUPT) /* like a missing lock, it must not end the holder */
        status = error->status = T4_E_UNAVAILABLE;
    return status;
}

t4_status
objectlog_look_at_lock(struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_read_lock(c, error);

    if (status == T4_OK && c->term != 0 &&
        (c->leader.term != c->term || c->leader.holder != c->options.incarnation))
        return deposed(c, c->leader.term, error);
    return status;
}

t4_status
objectlog_renew(struct objectlog *c, uint64_t lease_ms, struct error *error)
{
    struct lock_object next = c->leader;

    set_lease(&next, lease_ms);
    return change(c, &next, error);
}

t4_status
objectlog_keep_hosted(struct objectlog *c, bool *is_asked, struct error *error)
{
    t4_status status = objectlog_look_at_lock(c, error);
    /* Without claims, other servers take an unchanged lock for an expired lease. */
    bool must_write =
        c->leader.is_watched ? c->leader.claimant != 0 : c->leader.lease_ms > 0;

    *is_asked = status == T4_OK && c->leader.claimant == HANDOVER_CLAIMANT;
    return status == T4_OK && (must_write || *is_asked)
               ? objectlog_renew(c, c->leader.lease_ms, error)
               : status;
}

t4_status
objectlog_keep(struct objectlog *c, struct error *error)
{
    return objectlog_keep_hosted(c, &(bool){false}, error);
}

t4_status
objectlog_claim(struct objectlog *c, struct error *error)
{
    struct lock_object next = c->leader;

    next.claimant = c->options.incarnation;
    return objectlog_swap_lock(c, &next, TRY, error);
}

/* Stores c->scratch.  After an unknown outcome, the caller's next read decides anew. */
static t4_status
replace_lost(struct objectlog *c, const char *key, const struct t4_object_info *old,
             struct error *error)
{
    struct t4_put put = {.size = sizeof put,
                         .condition = T4_PUT_IF_ABSENT,
                         .key = slice_str(key),
                         .body = buffer_slice(&c->scratch)};
    t4_status status;

    if (old != NULL) {
        put.condition = T4_PUT_IF_MATCH;
        put.if_match = slice_of(old->tag, old->tag_length);
    }
    status = object_put(c->options.store, &put, OBJECT_ONCE(c->options.timeout_ns), NULL,
                        error);
    return status == T4_E_PRECONDITION
               ? error_set(error, T4_E_EXISTS, "%s in %s has changed meanwhile", key,
                           object_url(c->options.store))
               : status;
}

/* A new leader writes the manifest first.  So a version that we saw before our term there is not its. */
t4_status
objectlog_refill(struct objectlog *c, uint64_t term, const char *key,
                 struct t4_slice body, struct error *error)
{
    struct t4_object_info old = {.size = sizeof old};
    t4_status status = objectlog_head(c, key, &old, error);
    bool exists = status == T4_OK, has_no_version = status == T4_E_CORRUPT;

    if (exists || has_no_version || status == T4_E_NOTFOUND)
        status = objectlog_check_term(c, term, error);
    if (status == T4_OK && has_no_version) {
        status =
            objectlog_replace_version(c, key, &(struct t4_object_info){0}, body, error);
    } else if (status == T4_OK) {
        buffer_assign(&c->scratch, body);
        status = replace_lost(c, key, exists ? &old : NULL, error);
        buffer_free(&c->scratch);
    }
    if (status == T4_E_EXISTS || status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
        return error->status = T4_E_UNAVAILABLE;
    return status;
}

static t4_status
replace_lost_lock(struct objectlog *c, const struct t4_object_info *old,
                  struct lock_object *l, struct error *error)
{
    l->counter++;
    set_lease(l, 0);
    objectlog_new_put_id(c, l->put_id);
    lock_encode(&c->scratch, l);
    return replace_lost(c, LOCK_KEY, old, error);
}

/*
 * Another server may have taken the lock before it was lost, and may be about to write the
 * manifest.  So terms are skipped, and two leaders never have the same one.
 */
t4_status
objectlog_put_lock_back(struct objectlog *c, const struct t4_object_info *old,
                        uint64_t last_index, int64_t last_revision, struct error *error)
{
    struct lock_object l = c->leader;

    l.term += LOST_LOCK_TERMS;
    l.released = true;
    l.released_index = last_index;
    l.released_revision = last_revision;
    return replace_lost_lock(c, old, &l, error);
}

t4_status
objectlog_rewrite_lock(struct objectlog *c, const struct t4_object_info *old,
                       struct error *error)
{
    struct lock_object l = c->leader;

    return replace_lost_lock(c, old, &l, error);
}

/*
 * The counter stays, so a swap whose response is still on its way remains the newer version.
 * The tag changes, so a late request cannot match it.
 */
t4_status
objectlog_rewrite_manifest(struct objectlog *c, const struct t4_object_info *old,
                           struct manifest_object *m, struct error *error)
{
    CHECK(m->term == c->term || c->term == 0); /* a built-in store takes its term late */
    objectlog_new_put_id(c, m->put_id);
    manifest_encode(&c->scratch, m);
    return replace_lost(c, MANIFEST_KEY, old, error);
}

t4_status
objectlog_change_rule(struct objectlog *c, enum commit_rule rule, struct error *error)
{
    struct lock_object next = c->leader;

    next.rule = rule;
    /* As after a take-over.  Without a lease, others wait minutes for a holder that has died. */
    set_lease(&next, c->options.lease_ms);
    return change(c, &next, error);
}

t4_status
objectlog_raise_format(struct objectlog *c, uint32_t data_format, struct error *error)
{
    struct lock_object next;

    if (data_format <= c->leader.data_format)
        return T4_OK;
    next = c->leader;
    next.data_format = data_format;
    set_lease(&next, next.lease_ms);
    return change(c, &next, error);
}

t4_status
objectlog_release(struct objectlog *c, uint64_t last_index, int64_t last_revision,
                  struct error *error)
{
    struct lock_object next = c->leader;

    next.released = true;
    next.released_index = last_index;
    next.released_revision = last_revision;
    set_lease(&next, 0);
    return change(c, &next, error);
}

t4_status
objectlog_write_lock(struct objectlog *c, const struct lock_object *next,
                     struct error *error)
{
    return objectlog_swap_lock(c, next, TRY, error);
}
