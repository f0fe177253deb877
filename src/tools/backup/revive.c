/*
 * revive.c - turns copied objects into databases that servers accept.
 *
 * Each log ends with a jump of its revisions (I10), and each database gets a released lock,
 * main last.  The bytes depend only on the image and the mark, so a second run writes the same.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/entry.h"
#include "format/jump.h"
#include "log/leadership/reseed.h"
#include "log/objectlog/objectlog.h"
#include "tools/backup/backup_int.h"

#define SKIPPED_TERMS 10000000u /* above those that a surviving server may remember */
#define RECORDS_PER_ENTRY 32u

struct revival {
    struct copier *copier;
    struct database_image *image; /* it follows what is appended */
    struct buffer text, entry;
    struct era_list eras;
    struct new_era era; /* cause 0: the next entry begins none */
    struct error *error;
};

static t4_status
create_object(struct revival *v, const char *key)
{
    char room[IMAGE_KEY_BYTES];

    return copier_create(v->copier, image_key(room, v->image->folder, key),
                         buffer_slice(&v->text), false, v->error);
}

/* Appends v->entry, or a fence if that is empty. */
static t4_status
append_slot(struct revival *v)
{
    struct database_image *d = v->image;
    struct segment s = {.cluster_id = d->lock.cluster_id,
                        .lineage = d->lock.lineage,
                        .generation = d->manifest.generation,
                        .term = d->manifest.term,
                        .rule = RULE_OBJECT,
                        .fence = v->entry.len == 0};
    struct buffer raw = {0}, payload = {0};
    char key[SLOT_KEY_BYTES];

    if (!s.fence) {
        segment_entry_append(&raw, buffer_slice(&v->entry));
        compress_append(&payload, buffer_slice(&raw));
        s.raw_bytes = (uint32_t)raw.len;
        s.payload = buffer_slice(&payload);
        s.committed = d->end.last_index++;
        s.first_index = s.last_index = d->end.last_index;
        memcpy(s.previous, d->end.hash, HASH_BYTES);
    }
    objectlog_encode_segment(&v->text, &s);
    if (!s.fence)
        sha256(buffer_slice(&v->text), d->end.hash);
    buffer_free(&raw);
    buffer_free(&payload);
    buffer_clear(&v->entry);
    slot_key(key, d->end.next_slot++);
    return create_object(v, key);
}

static struct entry
next_head(const struct database_image *d)
{
    struct entry e = {.index = d->end.last_index + 1,
                      .term = d->manifest.term,
                      .time_ms = d->time_ms,
                      .revision = d->revision + 1,
                      .kind = ENTRY_NORMAL};

    if (d->lock.data_format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task(BACKUP_TASK);
    return e;
}

/* The mark is random, and the same in a second run. */
static void
plan_era(struct revival *v, const struct restoring_object *mark)
{
    const struct database_image *d = v->image;
    uint8_t hash[HASH_BYTES];

    image_describe(d, &d->manifest, &v->eras);
    v->era = (struct new_era){&v->eras, .slot = d->end.next_slot};
    if (!eras_are_kept(&v->eras, d->lock.data_format))
        return;
    v->era.cause = ERA_BACKUP;
    restoring_encode(&v->text, mark);
    buffer_append_u64(&v->text, d->lock.lineage);
    sha256(buffer_slice(&v->text), hash);
    memcpy(v->era.id, hash, ERA_ID_BYTES);
}

static t4_status
append_records(struct revival *v, const struct stored_record *first, size_t n)
{
    struct entry e = next_head(v->image);

    for (size_t i = 0; i < n; i++)
        e.mutations += first[i].is_changed;
    if (e.mutations == 0)
        return T4_OK;
    e.mutations += v->era.cause != 0;
    entry_encode_head(&v->entry, &e);
    if (v->era.cause != 0)
        eras_add_to_entry(&v->entry, eras_begin_with(&v->era, &e));
    v->era.cause = 0;
    for (const struct stored_record *r = first; r < first + n; r++) {
        if (!r->is_changed)
            continue;
        buffer_clear(&v->text);
        record_encode(&v->text, &r->record);
        entry_add(&v->entry, &(struct mutation){.space = SPACE_KEYS,
                                                .key = r->key,
                                                .value = buffer_slice(&v->text),
                                                .create_revision = r->create_revision,
                                                .version = r->version + 1});
    }
    v->image->revision = e.revision;
    return append_slot(v);
}

static t4_status
replace_manifest(struct revival *v)
{
    char room[IMAGE_KEY_BYTES];

    manifest_encode(&v->text, &v->image->manifest);
    return copier_replace(v->copier, image_key(room, v->image->folder, MANIFEST_KEY),
                          buffer_slice(&v->text), v->error);
}

static t4_status
extend_log(struct revival *v, const struct restoring_object *mark,
           const struct stored_records *changed)
{
    struct database_image *d = v->image;
    struct entry e;
    t4_status status;

    plan_era(v, mark);
    d->lock.term = d->manifest.term = d->lock.term + SKIPPED_TERMS;
    status = replace_manifest(v);
    if (status == T4_OK)
        status = append_slot(v);
    for (size_t i = 0; status == T4_OK && changed != NULL && i < changed->n;
         i += RECORDS_PER_ENTRY)
        status = append_records(v, &changed->at[i],
                                changed->n - i < RECORDS_PER_ENTRY ? changed->n - i
                                                                   : RECORDS_PER_ENTRY);
    e = next_head(d);
    e.reset = (struct entry_reset){d->generation + 1, d->end.last_index, d->revision};
    join_encode_reset(d->time_ms + 1, &e,
                      jump_revision((struct jump){JUMP_LOST_TAIL, .known = d->revision,
                                                  .above = (int64_t)mark->holder}),
                      v->era.cause != 0 ? &v->era : NULL, &v->entry);
    d->revision = e.revision;
    if (status == T4_OK)
        status = append_slot(v);
    d->manifest.eras = v->eras;
    return status == T4_OK && v->eras.n > 0 ? replace_manifest(v) : status;
}

/* The counter stays, or the fleet would never delete a database that was dropped. */
static t4_status
create_lock(struct revival *v, const struct restoring_object *mark)
{
    const struct database_image *d = v->image;
    struct lock_object lock = {.data_format = d->lock.data_format,
                               .cluster_id = d->lock.cluster_id,
                               .lineage = d->lock.lineage,
                               .counter = d->lock.counter,
                               .term = d->lock.term,
                               .holder = mark->holder,
                               .rule = RULE_OBJECT,
                               .released = true,
                               .released_index = d->end.last_index,
                               .released_revision = d->revision};

    lock_sign(&lock, BY_BACKUP, NULL);
    /* The other marks concern only the old place. */
    if (d->lock.move == MOVE_PROMOTING || lock_is_retired(&d->lock)) {
        lock.move = d->lock.move;
        memcpy(lock.moved, d->lock.moved, sizeof lock.moved);
    }
    lock_encode(&v->text, &lock);
    return create_object(v, LOCK_KEY);
}

t4_status
backup_revive(struct backup_pair *p, const struct restoring_object *mark,
              const struct stored_records *changed, struct error *error)
{
    struct byte_reader extras = reader_of(buffer_slice(&p->image.extras));
    struct revival v = {.copier = p->copier, .error = error};
    t4_status status = T4_OK;

    while (status == T4_OK && reader_left(&extras) > 0) {
        struct t4_slice key = reader_counted(&extras);

        status = copier_create(p->copier, key, reader_counted(&extras), false, error);
    }
    for (size_t i = p->image.n; status == T4_OK && i-- > 0;) {
        v.image = p->image.at[i];
        if (v.image->lock.move != MOVE_REMOVED)
            status = extend_log(&v, mark, i == 0 ? changed : NULL);
        if (status == T4_OK)
            status = create_lock(&v, mark);
    }
    buffer_free(&v.text);
    buffer_free(&v.entry);
    return status;
}
