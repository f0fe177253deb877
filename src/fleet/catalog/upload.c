/*
 * upload.c - receives a snapshot in pieces, so that a client never names a server's file.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/env/file.h"
#include "fleet/catalog/catalog_int.h"

#define IDLE_NS (10 * MINUTE)

char *
upload_folder(const struct catalog *c)
{
    return env_path(c->set->place.data_dir, "uploads");
}

/* temporary_clean() removes such names at the next start. */
static char *
path_of(const struct catalog *c, uint64_t id)
{
    char name[32], *folder = upload_folder(c), *path;

    snprintf(name, sizeof name, "tmp-%016" PRIx64, id);
    path = env_path(folder, name);
    mem_free(folder);
    return path;
}

static void
remove_file(struct catalog *c, uint64_t id)
{
    char *path = path_of(c, id);

    c->env->unlink(c->env->state, path, NULL);
    mem_free(path);
}

/* [lock] Id 0 finds a free slot. */
static struct upload *
slot_of(struct catalog *c, uint64_t id)
{
    for (struct upload *u = c->uploads; u < c->uploads + UPLOADS_MAX; u++)
        if (u->id == id)
            return u;
    return NULL;
}

t4_status
upload_take(struct work *w, const char *id, char **path)
{
    struct catalog *c = w->catalog;
    uint64_t number = strtoull(id, NULL, 16);
    struct upload *u;

    mutex_lock(&c->lock);
    u = number != 0 ? slot_of(c, number) : NULL;
    if (u != NULL)
        u->n_users++;
    mutex_unlock(&c->lock);
    *path = u != NULL ? path_of(c, number) : NULL;
    if (u != NULL)
        return T4_OK;
    error_set(&w->error, T4_E_NOTFOUND, "this server does not have that snapshot");
    return error_hint(&w->error, "upload it again, and send all requests to one server");
}

void
upload_release(struct catalog *c, const char *id, bool is_used_up)
{
    uint64_t number = strtoull(id, NULL, 16);
    struct upload *u;

    mutex_lock(&c->lock);
    u = slot_of(c, number);
    u->used_ns = env_now_ns(c->env);
    is_used_up &= --u->n_users == 0;
    if (is_used_up)
        u->id = 0;
    mutex_unlock(&c->lock);
    if (is_used_up)
        remove_file(c, number);
}

void
upload_expire(struct catalog *c)
{
    for (struct upload *u = c->uploads; u < c->uploads + UPLOADS_MAX; u++) {
        uint64_t id = 0;

        mutex_lock(&c->lock);
        if (u->n_users == 0 && env_now_ns(c->env) - u->used_ns > IDLE_NS) {
            id = u->id;
            u->id = 0;
        }
        mutex_unlock(&c->lock);
        if (id != 0)
            remove_file(c, id);
    }
}

static t4_status
begin(struct work *w)
{
    struct catalog *c = w->catalog;
    uint64_t id = env_random_id(c->env);
    struct upload *u;

    mutex_lock(&c->lock);
    if ((u = slot_of(c, 0)) != NULL) {
        u->id = id;
        u->used_ns = env_now_ns(c->env);
    }
    mutex_unlock(&c->lock);
    member_set_id(w->out, "snapshot", id);
    if (u != NULL)
        return T4_OK;
    error_set(&w->error, T4_E_UNAVAILABLE, "too many snapshots are being uploaded");
    return error_hint(&w->error, "an unused one expires after ten minutes");
}

/* The open databases need the disk more, and the restore sorts on it too. */
static t4_status
write_piece(struct work *w, const char *path, uint64_t offset, struct t4_slice data)
{
    struct env *env = w->catalog->env;
    struct env_stat st = {0};
    struct env_file *file;
    uint64_t room;
    t4_status status = env->open(env->state, path, ENV_CREATE, &file, &w->error);

    if (status != T4_OK)
        return status;
    status = env->stat(env->state, path, &st, &w->error);
    if (status == T4_OK && offset > st.size)
        status = error_set(&w->error, T4_E_INVALID, "offset must be at most %" PRIu64,
                           st.size);
    if (status == T4_OK)
        status = env->free_space(env->state, path, &room, &w->error);
    if (status == T4_OK && room < 2 * (offset + data.len))
        status = error_set(&w->error, T4_E_NOSPACE,
                           "the server's disk has too little room for the snapshot");
    if (status == T4_OK && data.len > 0)
        status = env->pwrite(env->state, file, data.data, data.len, offset, &w->error);
    env->close(env->state, file);
    member_set_int(w->out, "size_bytes",
                   (int64_t)(st.size > offset + data.len ? st.size : offset + data.len));
    return status;
}

t4_status
upload_piece(struct work *w)
{
    const T4__V1__DatabaseUploadRequest *m = w->in.upload;
    bool is_first = m->snapshot[0] == '\0';
    t4_status status = is_first ? begin(w) : T4_OK;
    char *path;

    if (!is_first)
        member_set_text(w->out, "snapshot", m->snapshot);
    if (status == T4_OK)
        status = upload_take(w, member_text(w->out, "snapshot"), &path);
    if (status != T4_OK)
        return status;
    status =
        write_piece(w, path, (uint64_t)m->offset, slice_of(m->data.data, m->data.len));
    upload_release(w->catalog, member_text(w->out, "snapshot"),
                   status == T4_E_NOSPACE || (is_first && status != T4_OK));
    mem_free(path);
    return status;
}
