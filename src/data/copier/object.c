/*
 * object.c - reads one object, and checks it as far as its kind allows.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/copier_int.h"

/* The name of a checkpoint's file contains the hash of its bytes. */
static bool
has_its_hash(struct t4_slice key, struct t4_slice body)
{
    char text[2 * SHA256_BYTES + 1];
    uint8_t named[SHA256_BYTES], digest[SHA256_BYTES];
    struct t4_slice name = slice_of(key.data + 4, key.len - 4); /* after sst/ or run/ */

    if (name.len < 2 * SHA256_BYTES)
        return false;
    memcpy(text, name.data, 2 * SHA256_BYTES);
    text[2 * SHA256_BYTES] = '\0';
    sha256(body, digest);
    return sha256_parse(text, named) && memcmp(named, digest, sizeof named) == 0;
}

static bool
is_good_checkpoint(const struct copier_object *o, struct t4_slice body)
{
    struct checkpoint_object *c = mem_alloc(sizeof *c);
    bool good = checkpoint_decode(body, c) == T4_OK && c->cluster_id == o->cluster_id &&
                c->lineage == o->lineage;

    mem_free(c);
    return good;
}

static bool
is_good_archive(const struct copier_object *o, struct t4_slice key, struct t4_slice body)
{
    struct archive a;
    bool good = archive_decode(key, body, &a) == T4_OK;

    if (!good)
        return false;
    good = a.cluster_id == o->cluster_id && a.lineage == o->lineage &&
           archive_has_its_hashes(&a, body);
    archive_free(&a);
    return good;
}

static bool
is_good_segment(const struct copier_object *o, struct t4_slice body)
{
    struct segment s;

    return segment_decode(body, &s) == T4_OK && s.cluster_id == o->cluster_id &&
           s.lineage == o->lineage;
}

/* Objects of newer kinds always pass. */
bool
copier_object_is_good(const struct copier_object *o, struct t4_slice body)
{
    struct t4_slice key = o->key;
    struct branch_folder folder;

    if (branch_folder_parse(key, &folder) && folder.id == o->lineage &&
        key.len >= BRANCH_FOLDER_BYTES)
        key = slice_of(key.data + BRANCH_FOLDER_BYTES - 1,
                       key.len - (BRANCH_FOLDER_BYTES - 1));
    if (slice_has_prefix(key, slice_str("sst/")) ||
        slice_has_prefix(key, slice_str("run/")))
        return has_its_hash(key, body);
    if (slice_has_prefix(key, slice_str("wal/")))
        return is_good_segment(o, body);
    if (slice_has_prefix(key, slice_str("log/")))
        return is_good_archive(o, key, body);
    if (slice_has_prefix(key, slice_str("checkpoint/")))
        return is_good_checkpoint(o, body);
    return true;
}

static t4_status
damaged(const struct copier *c, struct t4_slice key, struct error *error)
{
    return error_set(error, T4_E_CORRUPT, "the object %.*s of %s is damaged",
                     (int)key.len, (const char *)key.data, object_url(c->options.source));
}

t4_status
copier_check(const struct copier *c, const struct copier_object *o, struct t4_slice body,
             struct error *error)
{
    return body.len == o->bytes && copier_object_is_good(o, body)
               ? T4_OK
               : damaged(c, o->key, error);
}

t4_status
round_damaged(const struct round *r, const char *key)
{
    char room[IMAGE_KEY_BYTES];

    return damaged(r->copier, image_key(room, r->image->folder, key), r->error);
}

t4_status
round_diverged(const struct round *r)
{
    return error_set(r->error, T4_E_PRECONDITION,
                     "%s does not continue the history of its copy",
                     object_url(r->copier->options.source));
}

enum presence
round_presence(const struct round *r, const char *key)
{
    char room[IMAGE_KEY_BYTES];

    return known_get(r->copier, image_key(room, r->image->folder, key));
}

t4_status
round_get(struct round *r, struct branch_folder folder, const char *key)
{
    struct copier *c = r->copier;
    char room[IMAGE_KEY_BYTES];
    struct copier_object o = {.key = slice_str(key),
                              .cluster_id = r->image->lock.cluster_id,
                              .lineage = r->image->lock.lineage};
    t4_status status = copier_get(c, c->options.source, image_key(room, folder, key),
                                  STORE_OBJECT_MAX, &r->body, r->error);

    if (status == T4_E_NOTFOUND)
        return error_set(r->error, status, "the object %s of %s is missing", room,
                         object_url(c->options.source));
    return status != T4_OK || copier_object_is_good(&o, buffer_slice(&r->body))
               ? status
               : damaged(c, slice_str(room), r->error);
}

t4_status
round_put(struct round *r, struct branch_folder folder, const char *key)
{
    char room[IMAGE_KEY_BYTES];
    struct copier_object o = {.key = image_key(room, folder, key), .bytes = r->body.len};
    enum presence found = known_get(r->copier, o.key);

    o.is_at_target = found == OBJECT_LISTED;
    return found == OBJECT_CHECKED ? T4_OK
                                   : copier_add_body(r->copier, &o, &r->body, r->error);
}

t4_status
round_copy(struct round *r, const char *key)
{
    t4_status status = round_get(r, r->image->folder, key);

    return status == T4_OK ? round_put(r, r->image->folder, key) : status;
}
