/*
 * sync.c - see sync.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/sync.h"

#include "data/copier/copier_int.h"

/* While it is queued, it belongs to the thread that copies it. */
struct sync_entry {
    struct copier_sync *sync;
    uint64_t listed, copied; /* versions, as hashes of their tags; 0: unknown */
    uint64_t bytes;          /* of the copy */
    bool is_listed, is_at_target;
    size_t length;
    uint8_t key[];
};

static struct sync_entry *
entry_at(const struct buffer *entries, size_t i)
{
    return i < entries->len / sizeof(void *)
               ? ((struct sync_entry **)(void *)entries->data)[i]
               : NULL;
}

static struct sync_entry *
new_sync_entry(struct copier_sync *s, struct t4_slice key, bool is_at_target)
{
    struct sync_entry *e = mem_alloc(sizeof *e + key.len);

    *e = (struct sync_entry){s, .is_at_target = is_at_target, .length = key.len};
    memcpy(e->key, key.data, key.len);
    return e;
}

/* --- one object --------------------------------------------------------------------- */

/* The version is read before the confirmation, so a late swap cannot hit the live store. */
static t4_status
bring_up_to_date(struct copier *c, struct sync_entry *e, struct t4_slice key,
                 struct t4_slice body, struct error *error)
{
    struct t4_object_info version;
    struct buffer old = {0};
    t4_status status =
        e->is_at_target ? T4_E_PRECONDITION : copier_create(c, key, body, false, error);

    e->is_at_target = true;
    if (status != T4_E_PRECONDITION)
        return status;
    status = copier_get_version(c, key, &old, &version, error);
    if (status == T4_OK &&
        (version.tag_length == 0 || !slice_equal(buffer_slice(&old), body)) &&
        (status = e->sync->confirm(e->sync->arg, key, buffer_slice(&old), error)) ==
            T4_OK)
        status = copier_swap(c, key, body, &version, error);
    buffer_free(&old);
    return status;
}

t4_status
sync_copy(struct copier *c, struct copier_object o, struct buffer *body,
          struct error *error)
{
    struct sync_entry *e = o.entry;
    struct copier_sync *s = e->sync;
    t4_status status =
        copier_get(c, c->options.source, o.key, STORE_OBJECT_MAX, body, error);
    bool is_as_listed =
        e->is_listed ? status == T4_OK && body->len == o.bytes : status == T4_E_NOTFOUND;

    e->copied = 0;
    if (!is_as_listed)
        s->is_inexact = true;
    if (status == T4_E_NOTFOUND) { /* the listing must agree (I8) */
        if (e->is_listed)
            return T4_OK;
        if ((status = s->confirm(s->arg, o.key, slice_str(""), error)) == T4_OK)
            status = copier_remove(c, &o.key, 1, error);
        e->is_at_target = status != T4_OK;
        return status;
    }
    o.bytes = body->len;
    if (status == T4_OK && o.cluster_id != 0)
        status = copier_check(c, &o, buffer_slice(body), error);
    if (status != T4_OK)
        return status;
    s->edit(s->arg, o.key, body);
    e->bytes = body->len;
    status = bring_up_to_date(c, e, o.key, buffer_slice(body), error);
    if (status == T4_OK && is_as_listed)
        e->copied = e->listed;
    if (status == T4_OK && c->options.copied != NULL)
        c->options.copied(c->options.arg, o.bytes);
    return status;
}

/* --- a pass ------------------------------------------------------------------------- */

static t4_status
next_selected(struct copier *c, struct copier_sync *s, struct object_cursor *l,
              struct error *error)
{
    t4_status status;

    while ((status = copier_list_next(c, l, error)) == T4_OK && !l->has_ended &&
           (status = s->select(s->arg, buffer_slice(&l->key), error)) == T4_E_NOTFOUND)
        continue;
    return status;
}

/* An earlier copy still counts if the target lists it with its size. */
static t4_status
learn_target(struct copier *c, struct copier_sync *s, struct error *error)
{
    struct object_cursor l = {.store = c->options.target};
    struct copier_sync before = {.entries = s->entries};
    t4_status status;

    s->entries = (struct buffer){};
    for (size_t i = 0;
         (status = next_selected(c, s, &l, error)) == T4_OK && !l.has_ended;) {
        struct sync_entry *e = new_sync_entry(s, buffer_slice(&l.key), true), *old;
        int order = -1;

        for (; order < 0 && (old = entry_at(&before.entries, i)) != nullptr;
             i += order <= 0)
            order = slice_compare(slice_of(old->key, old->length), buffer_slice(&l.key));
        e->bytes = l.bytes;
        e->copied = order == 0 && old->bytes == l.bytes ? old->copied : 0;
        buffer_append(&s->entries, &e, sizeof(void *));
    }
    copier_sync_free(&before);
    object_cursor_free(&l);
    s->knows_target = status == T4_OK;
    return status;
}

/* `l` is NULL for an object that the source no longer lists. */
static t4_status
queue_if_changed(struct copier *c, struct sync_entry *e, const struct object_cursor *l,
                 struct error *error)
{
    struct copier_sync *s = e->sync;
    struct copier_object o = {slice_of(e->key, e->length),
                              l != NULL ? l->bytes : 0,
                              s->cluster_id,
                              s->lineage,
                              e->is_at_target,
                              e};
    struct branch_folder folder;
    uint8_t hash[SHA256_BYTES] = {0};

    if (l != NULL && l->tag.len > 0)
        sha256(l->tag, hash);
    e->listed = get_u64le(hash);
    e->is_listed = l != NULL;
    s->objects += e->is_listed;
    s->bytes += o.bytes;
    if (e->listed != 0 && e->listed == e->copied)
        return T4_OK;
    if (branch_folder_parse(o.key, &folder))
        o.lineage = folder.id;
    s->changes++;
    return copier_add(c, &o, error);
}

t4_status
copier_sync(struct copier *c, struct copier_sync *s, struct error *error)
{
    struct object_cursor l = {.store = c->options.source};
    t4_status status = s->knows_target ? T4_OK : learn_target(c, s, error);
    struct buffer old = s->entries;

    s->entries = (struct buffer){0};
    s->objects = s->bytes = s->changes = 0;
    s->is_inexact = false;
    if (status == T4_OK)
        status = next_selected(c, s, &l, error);
    /* After a failure, this only carries the old entries over. */
    for (size_t i = 0; entry_at(&old, i) != NULL || (status == T4_OK && !l.has_ended);) {
        struct sync_entry *e = entry_at(&old, i);
        int order = status != T4_OK || l.has_ended ? 1
                    : e == NULL                    ? -1
                                                   : slice_compare(buffer_slice(&l.key),
                                                                   slice_of(e->key, e->length));

        i += order >= 0;
        if (order < 0)
            e = new_sync_entry(s, buffer_slice(&l.key), false);
        if (order > 0 && !e->is_at_target) {
            mem_free(e);
            continue;
        }
        buffer_append(&s->entries, &e, sizeof(void *));
        if (status == T4_OK)
            status = queue_if_changed(c, e, order <= 0 ? &l : NULL, error);
        if (status == T4_OK && order <= 0)
            status = next_selected(c, s, &l, error);
    }
    buffer_clear(&s->last);
    buffer_append_slice(&s->last, buffer_slice(&l.key));
    buffer_free(&old);
    object_cursor_free(&l);
    return copier_wait(c, status, error);
}

void
copier_sync_free(struct copier_sync *s)
{
    for (size_t i = 0; entry_at(&s->entries, i) != NULL; i++)
        mem_free(entry_at(&s->entries, i));
    buffer_free(&s->entries);
    buffer_free(&s->last);
}

/*
 * Some stores end a listing early (I8).  The log's slots come last, so we ask for those that
 * would follow: the first fence, the first slot that no archive has, and the next one.
 */
t4_status
copier_check_end(struct copier *c, struct t4_slice last, uint64_t floor,
                 struct error *error)
{
    char key[4][SLOT_KEY_BYTES] = {[3] = MANIFEST_KEY};
    struct buffer body = {0};
    t4_status status = T4_E_NOTFOUND;
    uint64_t slot;
    size_t i;

    slot_key(key[0], 0);
    slot_key(key[1], floor);
    if (slot_key_parse(last, &slot))
        slot_key(key[2], slot + 1);
    for (i = 0; i < sizeof key / sizeof *key && status == T4_E_NOTFOUND; i++)
        if (slice_compare(slice_str(key[i]), last) > 0)
            status = copier_get(c, c->options.source, slice_str(key[i]), STORE_OBJECT_MAX,
                                &body, error);
    buffer_free(&body);
    if (status == T4_OK)
        return object_listing_lacks(c->options.source, key[i - 1], error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}
