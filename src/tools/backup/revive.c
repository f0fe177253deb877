/*
 * revive.c - turns copied objects into databases that servers accept.
 *
 * Each log ends with a jump of its revisions (I10), and each database gets a released lock,
 * main last.  The bytes depend only on the image and the mark, so a second run writes the same.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/codec/codec.h"
#include "log/leadership/era.h"
#include "tools/backup/backup_int.h"

#define RECORDS_PER_ENTRY 32u

struct revival {
    struct copier *copier;
    struct database_image *image;
    struct objectlog *log; /* of its folder in the target */
    struct new_chain chain;
    struct last_entry last;
    struct buffer text;
    struct error *error;
};

static t4_status
append_records(struct revival *v, const struct stored_record *first, size_t n)
{
    struct entry e = {.index = v->last.index + 1,
                      .term = v->image->lock.term,
                      .time_ms = v->last.time_ms,
                      .revision = v->last.revision + 1,
                      .kind = ENTRY_NORMAL};
    struct buffer entry = {}, raw = {};
    t4_status status;

    for (size_t i = 0; i < n; i++)
        e.mutations += first[i].is_changed;
    if (e.mutations == 0)
        return T4_OK;
    if (v->image->lock.data_format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task(BACKUP_TASK);
    entry_encode_head(&entry, &e);
    for (const struct stored_record *r = first; r < first + n; r++) {
        if (!r->is_changed)
            continue;
        buffer_clear(&v->text);
        record_encode(&v->text, &r->record);
        entry_add(&entry, &(struct mutation){.space = SPACE_KEYS,
                                             .key = r->key,
                                             .value = buffer_slice(&v->text),
                                             .create_revision = r->create_revision,
                                             .version = r->version + 1});
    }
    v->last.index = e.index;
    v->last.revision = e.revision;
    segment_entry_append(&raw, buffer_slice(&entry));
    status = new_chain_append(v->log, &v->chain, 1, buffer_slice(&raw), v->error);
    buffer_free(&entry);
    buffer_free(&raw);
    return status;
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
    uint8_t id[HASH_BYTES];
    const struct era_start start = {ERA_BACKUP,
                                    {JUMP_LOST_TAIL, .above = (int64_t)mark->holder},
                                    .chain = &v->chain,
                                    .id = id};
    t4_status status;

    /* The mark is random, and the same in a second run. */
    restoring_encode(&v->text, mark);
    buffer_append_u64(&v->text, d->lock.lineage);
    sha256(buffer_slice(&v->text), id);
    image_describe(d, &d->manifest, &v->last.eras);
    v->last.eras.term = 0; /* the copier may not have read the last entry */
    v->chain = (struct new_chain){&d->lock, d->manifest.generation, d->end};
    d->lock.term = d->manifest.term = d->lock.term + BACKUP_TERMS;
    status = replace_manifest(v);
    if (status == T4_OK)
        status = new_chain_append(v->log, &v->chain, 0, (struct t4_slice){}, v->error);
    if (status == T4_OK)
        status = begin_era(v->log, &start, &v->last, nullptr, v->error);
    for (size_t i = 0; status == T4_OK && changed != NULL && i < changed->n;
         i += RECORDS_PER_ENTRY)
        status = append_records(v, &changed->at[i],
                                changed->n - i < RECORDS_PER_ENTRY ? changed->n - i
                                                                   : RECORDS_PER_ENTRY);
    d->manifest.eras = v->last.eras;
    return status == T4_OK && v->last.eras.n > 0 ? replace_manifest(v) : status;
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
                               .released_index = v->last.index,
                               .released_revision = v->last.revision};

    lock_sign(&lock, BY_BACKUP, NULL);
    /* The other marks concern only the old place. */
    if (d->lock.move == MOVE_PROMOTING || lock_is_retired(&d->lock)) {
        lock.move = d->lock.move;
        memcpy(lock.moved, d->lock.moved, sizeof lock.moved);
    }
    lock_encode(&v->text, &lock);
    return objectlog_create(v->log, LOCK_KEY, buffer_slice(&v->text), v->error);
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
        struct database_image *d = v.image = p->image.at[i];
        struct object_store *store = object_view(p->live, d->folder);

        v.log = objectlog_new(&(struct objectlog_options){
            .env = p->backup->options.objects.env,
            .store = store,
            .timeout_ns = p->backup->options.set->lead.timeout_ns});
        v.last = (struct last_entry){d->end.last_index, d->generation, d->time_ms,
                                     .revision = d->revision};
        if (v.image->lock.move != MOVE_REMOVED)
            status = extend_log(&v, mark, i == 0 ? changed : NULL);
        if (status == T4_OK)
            status = create_lock(&v, mark);
        objectlog_close(v.log);
        object_close(store);
    }
    buffer_free(&v.text);
    return status;
}
