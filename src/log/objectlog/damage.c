/*
 * damage.c - replaces damaged slots.  See damage.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/damage.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/crc32c.h"
#include "log/objectlog/objectlog_int.h"
#include "log/objectlog/survey.h"

#define MARK "lost-end" /* the first half of a marked fence's put id */
#define MARK_BYTES (sizeof MARK - 1)

void
objectlog_new_fence_id(struct objectlog *c, uint8_t id[PUT_ID_BYTES])
{
    objectlog_new_put_id(c, id);
    if (c->loss.has_damaged_end)
        memcpy(id, MARK, MARK_BYTES);
}

bool
fence_is_marked(const struct segment *fence)
{
    return memcmp(fence->put_id, MARK, MARK_BYTES) == 0;
}

static t4_status
keep_copy(struct objectlog *c, uint64_t slot, struct t4_slice bytes, struct error *error)
{
    char key[sizeof DAMAGED_SLOT_PREFIX + 32];
    t4_status status;

    snprintf(key, sizeof key, DAMAGED_SLOT_PREFIX "%020" PRIu64 "-%08" PRIx32, slot,
             crc32c(0, bytes.data, bytes.len));
    status = objectlog_create(c, key, bytes, error);
    return status == T4_E_EXISTS ? objectlog_replace(c, key, bytes, error) : status;
}

bool
saved_slot_key_parse(struct t4_slice key, uint64_t *slot)
{
    size_t n = sizeof DAMAGED_SLOT_PREFIX - 1;
    char name[SLOT_KEY_BYTES];

    if (key.len <= n + 20 || !slice_has_prefix(key, slice_str(DAMAGED_SLOT_PREFIX)))
        return false;
    snprintf(name, sizeof name, "wal/%.20s", (const char *)key.data + n);
    return slot_key_parse(slice_str(name), slot);
}

/* A new leader writes the manifest first, so what we saw before `term` there is not its object. */
t4_status
objectlog_mend_slot(struct objectlog *c, uint64_t term, uint64_t slot,
                    struct t4_slice body, bool *is_swapped, struct error *error)
{
    struct t4_object_info version;
    struct buffer old = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status;
    bool has_bytes; /* a plugin with checksums of its own returns none */

    *is_swapped = false;
    slot_key(key, slot);
    status = objectlog_fetch_version(c, key, SEGMENT_OBJECT_MAX, &old, &version, error);
    has_bytes = status == T4_OK;
    if (has_bytes)
        status = segment_decode(buffer_slice(&old), &(struct segment){0});
    if (status == T4_OK && slot != 0 && slot == c->loss.stray_slot)
        status = T4_E_CORRUPT;
    if (status != T4_E_CORRUPT) {
        buffer_free(&old);
        return has_bytes || status == T4_E_NOTFOUND ? T4_OK : status;
    }
    status = has_bytes ? keep_copy(c, slot, buffer_slice(&old), error) : T4_OK;
    buffer_free(&old);
    if (status == T4_OK)
        status = objectlog_check_term(c, term, error);
    if (status != T4_OK)
        return status;
    status = objectlog_replace_version(c, key, &version, body, error);
    *is_swapped = status == T4_OK;
    return status == T4_E_PRECONDITION || status == T4_E_CORRUPT
               ? (error->status = T4_E_UNAVAILABLE)
               : status;
}

/*
 * The fence has the highest term below the log's beginning.  So the writer of a leftover, if it
 * still repeats its request, learns that it is deposed.
 */
t4_status
objectlog_fence_old_slot(struct objectlog *c, uint64_t slot, struct error *error)
{
    const struct manifest_object *m = &c->manifest;
    struct t4_object_info version;
    struct buffer object = {0};
    char key[SLOT_KEY_BYTES];
    struct segment old = {0};
    t4_status status;

    CHECK(slot < m->archive.next_slot);
    slot_key(key, slot);
    status =
        objectlog_fetch_version(c, key, SEGMENT_OBJECT_MAX, &object, &version, error);
    if (status == T4_OK)
        status = segment_decode(buffer_slice(&object), &old);
    if (status == T4_E_CORRUPT ||
        (status == T4_OK && !old.fence && old.cluster_id == m->cluster_id &&
         old.lineage == m->lineage)) {
        buffer_clear(&object);
        segment_encode(&object, &(struct segment){.cluster_id = m->cluster_id,
                                                  .lineage = m->lineage,
                                                  .generation = m->generation,
                                                  .term = m->archive.term,
                                                  .fence = true});
        ASSERT(object.len == FENCE_OBJECT_BYTES);
        status =
            objectlog_replace_version(c, key, &version, buffer_slice(&object), error);
    }
    buffer_free(&object);
    if (status == T4_E_NOTFOUND || status == T4_E_UNSUPPORTED)
        return T4_OK;
    return status == T4_E_PRECONDITION || status == T4_E_CORRUPT
               ? (error->status = T4_E_UNAVAILABLE)
               : status;
}

/*
 * From the last slot down.  A member that restores slots meanwhile goes upwards, so what it has
 * restored lies before all marks.
 */
t4_status
objectlog_give_up_end(struct objectlog *c, struct segment *fence, struct error *error)
{
    struct buffer object = {0};
    t4_status status = T4_OK;

    CHECK(c->loss.has_damaged_end && fence->fence && fence->term == c->term);
    for (uint64_t slot = c->loss.last_slot + 1;
         status == T4_OK && slot-- > c->loss.damaged_from;) {
        bool is_swapped;

        objectlog_new_fence_id(c, fence->put_id);
        buffer_clear(&object);
        segment_encode(&object, fence);
        status = objectlog_mend_slot(c, c->term, slot, buffer_slice(&object), &is_swapped,
                                     error);
        if (is_swapped)
            objectlog_note_slot(c, slot, fence, buffer_slice(&object));
    }
    buffer_free(&object);
    return status;
}

t4_status
objectlog_mend_archives(struct objectlog *c, struct error *error)
{
    for (uint64_t mended = UINT64_MAX;;) {
        struct log_survey s = {};
        t4_status status = survey_log(c, nullptr, nullptr, &s, error);
        bool is_lost = status == T4_OK && s.end == END_LOST_ARCHIVE;

        if (is_lost)
            status = s.has_archived_slots && s.tail.next_slot != mended
                         ? objectlog_replace_archive(c, &s.tail, error)
                         : T4_E_CORRUPT;
        else if (status == T4_OK && mended == UINT64_MAX)
            status = T4_E_NOTFOUND;
        mended = s.tail.next_slot;
        log_survey_free(&s);
        if (status != T4_OK || !is_lost)
            return status;
    }
}
