/*
 * site.c - reads and swaps the object `site`, and the locks of a standby.  See site.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/site.h"

#include "base/env/file.h"
#include "log/objectlog/objectlog_int.h"

#define MIRROR_TRIES 8u

/* These use no buffer of the handle, so several threads may share `root`. */
static t4_status
read_version(struct objectlog *root, struct site_object *out, struct tag *tag,
             struct error *error)
{
    struct buffer text = {0};
    struct site_object s = {0};
    t4_status status =
        objectlog_get(root, SITE_KEY, OBJECT_TEXT_MAX, &text, tag, TRY, error);

    if (status == T4_E_NOTFOUND)
        status = T4_OK;
    else if (status == T4_OK && (status = site_decode(buffer_slice(&text), &s)) != T4_OK)
        objectlog_damaged(SITE_KEY, status, error);
    if (status == T4_E_CORRUPT)
        error_hint(error, "delete that object; the lock then tells the role");
    if (status == T4_OK)
        *out = s;
    buffer_free(&text);
    return status;
}

t4_status
site_read(struct objectlog *root, struct site_object *out, struct error *error)
{
    return read_version(root, out, NULL, error);
}

t4_status
site_read_copy(struct env *env, const char *data_dir, struct site_object *out,
               struct error *error)
{
    struct buffer text = {0};
    t4_status status =
        env_read_file(env, data_dir, SITE_KEY, OBJECT_TEXT_MAX, &text, error);

    /* A server that finds no object in its store saves a copy with counter 0. */
    if (status != T4_OK || site_decode(buffer_slice(&text), out) != T4_OK)
        *out = (struct site_object){0};
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
site_swap(struct objectlog *root, struct site_object *site,
          const struct site_object *next, struct error *error)
{
    struct site_object old = *site, ours = *next;
    struct buffer text = {0}, there = {0};
    struct tag tag;
    t4_status status = read_version(root, site, &tag, error);

    ours.counter = old.counter + 1;
    objectlog_new_put_id(root, ours.put_id);
    site_encode(&text, &ours);
    if (status == T4_OK && !site_is_same(site, &old))
        status = T4_E_PRECONDITION;
    if (status == T4_OK)
        status = objectlog_put(root, SITE_KEY, buffer_slice(&text),
                               old.counter > 0 ? &tag : NULL, objectlog_is_buffer, &text,
                               TRY, &there, NULL, error);
    if (status == T4_OK || (status == T4_E_PRECONDITION && there.len > 0 &&
                            site_decode(buffer_slice(&there), &ours) == T4_OK))
        *site = ours;
    if (status == T4_E_PRECONDITION)
        error_set(error, status, "another process has just changed the role of %s",
                  object_url(root->options.store));
    buffer_free(&text);
    buffer_free(&there);
    return status;
}

t4_status
site_create(struct objectlog *root, const char *source, struct site_object *out,
            struct error *error)
{
    struct site_object first = {.role = SITE_STANDBY};
    uint32_t n = 0;
    t4_status status = objectlog_list(root, "", "", objectlog_count_objects, &n, error);

    if (status == T4_OK)
        status = site_read(root, out, error);
    if (status != T4_OK || out->counter > 0 || n > 0)
        return status;
    if ((status = objectlog_read_lock(root, error)) != T4_E_NOTFOUND) /* I8 */
        return status;
    site_set_other(&first, source);
    status = site_swap(root, out, &first, error);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

t4_status
site_restore(struct objectlog *root, struct site_object *site, struct error *error)
{
    /* The lock does not tell whether the URL is complete. */
    struct site_object again = {.role = SITE_STANDBY, .has_parameters = true};
    t4_status status;

    if (site->counter > 0 || objectlog_read_lock(root, &(struct error){0}) != T4_OK ||
        root->leader.move != MOVE_STANDBY)
        return T4_OK;
    memcpy(again.other, root->leader.moved, sizeof again.other);
    status = site_swap(root, site, &again, error);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

static t4_status
read_standby(struct objectlog *root, struct site_object *site, struct error *error)
{
    t4_status status = site_read(root, site, error);

    return status != T4_OK || site_follows(site)
               ? status
               : error_set(error, T4_E_CANCELLED, "the store %s is no longer a standby",
                           object_url(root->options.store));
}

t4_status
site_check_follows(struct objectlog *root, struct error *error)
{
    return read_standby(root, &(struct site_object){0}, error);
}

t4_status
site_force_lock(struct objectlog *c, const struct lock_object *next, struct error *error)
{
    if (!c->has_leader)
        return objectlog_create_lock(c, next, error);
    c->leader.n_members = 0;
    return objectlog_swap_lock(c, next, TRY, error);
}

/* Nothing goes down, so the order of two writers does not matter.  False: nothing changes. */
static bool
follow_lock(struct lock_object *l, const struct lock_object *source, bool is_complete)
{
    const struct lock_object old = *l;

    if (source->data_format > l->data_format)
        l->data_format = source->data_format;
    if (source->term > l->term)
        l->term = source->term;
    if (is_complete && source->released_index > l->released_index) {
        l->released_index = source->released_index;
        l->released_revision = source->released_revision;
    }
    if (lock_is_retired(source) && l->move != MOVE_REMOVED) {
        l->move = source->move;
        l->released = true;
        memcpy(l->moved, source->moved, sizeof l->moved);
    }
    return l->data_format != old.data_format || l->term != old.term ||
           l->released_index != old.released_index || l->move != old.move;
}

static t4_status
mirror_once(struct objectlog *root, struct objectlog *c, const struct lock_object *source,
            bool is_complete, struct error *error)
{
    struct lock_object next = {.data_format = DATA_FORMAT_STANDBY,
                               .cluster_id = source->cluster_id,
                               .lineage = source->lineage,
                               .rule = RULE_OBJECT,
                               .move = MOVE_STANDBY};
    struct site_object site;
    t4_status status = objectlog_read_lock(c, error);

    if (status == T4_OK)
        next = c->leader;
    else if (status != T4_E_NOTFOUND)
        return status;
    if (next.move != MOVE_STANDBY && !lock_is_retired(&next))
        return error_set(error, T4_E_CANCELLED, "the database in %s is not a standby",
                         object_url(c->options.store));
    if (store_role_check(&(struct role_facts){.url = object_url(c->options.store),
                                              .wanted = IDS_OF(source),
                                              .lock = &next},
                         USE_EXAMINE, error) != T4_OK)
        return T4_E_INVALID;
    if (!follow_lock(&next, source, is_complete) && status == T4_OK)
        return T4_OK;
    if ((status = read_standby(root, &site, error)) != T4_OK)
        return status;
    if (next.move == MOVE_STANDBY)
        memcpy(next.moved, site.other, sizeof next.moved);
    return site_force_lock(c, &next, error);
}

t4_status
site_mirror_lock(struct objectlog *root, struct objectlog *c,
                 const struct lock_object *source, bool is_complete, struct error *error)
{
    t4_status status = T4_E_PRECONDITION;

    for (unsigned i = 0; i < MIRROR_TRIES && status == T4_E_PRECONDITION; i++)
        status = mirror_once(root, c, source, is_complete, error);
    return status;
}

static t4_status
mirror_endpoints_once(struct objectlog *root, struct objectlog *source,
                      struct error *error)
{
    struct buffer *text = &source->object;
    struct hosted_list list = {0};
    struct tag tag;
    t4_status status =
        objectlog_get(source, ENDPOINTS_KEY, BRANCH_OBJECT_MAX, text, NULL, TRY, error);
    bool exists;

    if (status == T4_OK && hosted_list_decode(buffer_slice(text), &list) != T4_OK)
        status = T4_E_CORRUPT;
    hosted_list_free(&list);
    if (status != T4_OK)
        return status;
    status = objectlog_get(root, ENDPOINTS_KEY, BRANCH_OBJECT_MAX, &root->object, &tag,
                           TRY, error);
    exists = status == T4_OK;
    if ((exists ? slice_equal(buffer_slice(text), buffer_slice(&root->object))
                : status != T4_E_NOTFOUND) ||
        (status = site_check_follows(root, error)) != T4_OK)
        return status;
    return objectlog_put(root, ENDPOINTS_KEY, buffer_slice(text), exists ? &tag : NULL,
                         objectlog_is_buffer, text, TRY, &root->object, NULL, error);
}

/* A lost list must stop neither the copy of the data nor a switchover. */
t4_status
site_mirror_endpoints(struct objectlog *root, struct objectlog *source,
                      struct error *error)
{
    t4_status status = T4_E_PRECONDITION;

    for (unsigned i = 0; i < MIRROR_TRIES && status == T4_E_PRECONDITION; i++)
        status = mirror_endpoints_once(root, source, error);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}
