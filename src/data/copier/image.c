/*
 * image.c - see image.h.  internals/formats.md has the bytes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/image.h"

#include <stdio.h>

#include "base/memory.h"

#define MAGIC "t4image1"

struct database_image *
image_add(struct store_image *image, struct branch_folder folder)
{
    struct database_image *d = mem_zalloc(sizeof *d);

    d->folder = folder;
    image->at = mem_realloc(image->at, (image->n + 1) * sizeof *image->at);
    image->at[image->n++] = d;
    return d;
}

const struct database_image *
image_find(const struct store_image *image, uint64_t id)
{
    for (size_t i = 0; image != NULL && i < image->n; i++)
        if (image->at[i]->folder.id == id)
            return image->at[i];
    return NULL;
}

void
image_free(struct store_image *image)
{
    for (size_t i = 0; i < image->n; i++) {
        buffer_free(&image->at[i]->registry);
        buffer_free(&image->at[i]->archives);
        mem_free(image->at[i]);
    }
    mem_free(image->at);
    buffer_free(&image->extras);
    *image = (struct store_image){0};
}

struct t4_slice
image_key(char room[IMAGE_KEY_BYTES], struct branch_folder folder, const char *key)
{
    char prefix[BRANCH_FOLDER_BYTES];

    branch_folder_key(prefix, folder);
    snprintf(room, IMAGE_KEY_BYTES, "%s%s", prefix, key);
    return slice_str(room);
}

struct copy_summary
image_describe(const struct database_image *d, const struct manifest_object *m,
               struct era_list *eras)
{
    struct copy_summary s = {eras,
                             d->end.last_index,
                             d->end.last_index,
                             .term = d->end.term,
                             .generation = d->generation > m->generation ? d->generation
                                                                         : m->generation,
                             .slot = d->end.next_slot};
    const struct era *read = eras_newest(&d->eras);

    /* The manifest has the eras of all entries that a copier skips. */
    *eras = m->eras;
    eras_cut(eras, s.last_index);
    if (read != NULL && read->after < s.last_index &&
        (eras->n == 0 || read->after >= eras_newest(eras)->after))
        *eras = d->eras;
    if (d->sample.index == s.last_index) {
        s.sample = d->sample;
        s.last_term = d->sample_term;
    } else if (m->n_checkpoints > 0 && m->newest.index == s.last_index) {
        s.sample = copy_of_checkpoint(m).sample;
    }
    return s;
}

/* In data format 6, the eras follow as a counted record, which may be empty. */
void
image_encode(struct buffer *out, const struct store_image *image)
{
    struct buffer text = {0};

    buffer_append_text(out, MAGIC);
    buffer_append_counted(out, buffer_slice(&image->extras));
    for (size_t i = 0; i < image->n; i++) {
        const struct database_image *d = image->at[i];
        const uint64_t numbers[] = {
            d->folder.parent,  d->folder.id,          d->end.next_slot, d->end.term,
            d->end.last_index, (uint64_t)d->revision, d->time_ms,       d->generation};

        for (size_t k = 0; k < sizeof numbers / sizeof *numbers; k++)
            buffer_append_u64(out, numbers[k]);
        buffer_append(out, d->end.hash, HASH_BYTES);
        buffer_append(out, d->last_slot, HASH_BYTES);
        lock_encode(&text, &d->lock);
        buffer_append_counted(out, buffer_slice(&text));
        manifest_encode(&text, &d->manifest);
        buffer_append_counted(out, buffer_slice(&text));
        buffer_append_counted(out, buffer_slice(&d->registry));
        buffer_append_counted(out, buffer_slice(&d->archives));
        buffer_clear(&text);
        if (d->eras.n > 0)
            eras_encode(&text, &d->eras);
        if (d->lock.data_format >= DATA_FORMAT_ERAS)
            buffer_append_counted(out, buffer_slice(&text));
    }
    buffer_free(&text);
}

static t4_status
decode_database(struct byte_reader *r, struct database_image *d)
{
    struct t4_slice hashes, lock, manifest;
    t4_status status;

    d->folder.parent = reader_u64(r);
    d->folder.id = reader_u64(r);
    d->end.next_slot = reader_u64(r);
    d->end.term = reader_u64(r);
    d->end.last_index = reader_u64(r);
    d->revision = (int64_t)reader_u64(r);
    d->time_ms = reader_u64(r);
    d->generation = reader_u64(r);
    hashes = reader_bytes(r, 2 * HASH_BYTES);
    lock = reader_counted(r);
    manifest = reader_counted(r);
    buffer_append_slice(&d->registry, reader_counted(r));
    buffer_append_slice(&d->archives, reader_counted(r));
    if (r->bad)
        return T4_E_CORRUPT;
    memcpy(d->end.hash, hashes.data, HASH_BYTES);
    memcpy(d->last_slot, hashes.data + HASH_BYTES, HASH_BYTES);
    status = lock_decode(lock, &d->lock);
    if (status == T4_OK && d->lock.data_format >= DATA_FORMAT_ERAS) {
        struct t4_slice eras = reader_counted(r);

        if (r->bad || (eras.len > 0 && !eras_decode(eras, &d->eras)))
            return T4_E_CORRUPT;
    }
    return status == T4_OK ? manifest_decode(manifest, &d->manifest) : status;
}

t4_status
image_decode(struct t4_slice bytes, struct store_image *out)
{
    struct byte_reader r = reader_of(bytes);
    t4_status status;

    image_free(out);
    if (!slice_equal(reader_bytes(&r, strlen(MAGIC)), slice_str(MAGIC)))
        return T4_E_UNSUPPORTED;
    buffer_append_slice(&out->extras, reader_counted(&r));
    do
        status = decode_database(&r, image_add(out, (struct branch_folder){0}));
    while (status == T4_OK && reader_left(&r) > 0);
    return status;
}
