/*
 * cache.c - deletes the directories of sleepers when the disk runs low.
 *
 * A directory may hold the only copy of a write.  So it is deleted only if the note
 * DATA/db/ID.closed exists.  A database leaves that note when it closes with all its writes
 * in the store, and durably removes it before it opens.  Meanwhile, ID.open says which of a
 * fleet's databases it belongs to, so that it can go when the catalog has deleted that one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "data/sort/sort.h"
#include "fleet/branches_int.h"
#include "fleet/fleet_int.h"
#include "format/places.h"
#include "node/erasure.h"

#define NOTE CLOSED_SUFFIX
#define OPEN_NOTE ".open"
#define TRAIL_FILE "trail"
#define TRAIL_BYTES_MAX 65536u
#define SPARE_FILE "spare"
#define UNLISTED ".unlisted"
#define DOOMED ".deleted"
#define ID_DIGITS 16
#define PATH_BYTES (SETTING_PATH_MAX + 64)
/* As parts of the volume, but at most that many bytes. */
#define LOW_PART 10u
#define LOW_BYTES (UINT64_C(8) << 30)
#define LOG_PART 8u /* disk_fit() makes a log's reserve no larger */
#define FULL_PART 50u
#define FULL_BYTES (UINT64_C(128) << 20)

struct listing {
    struct fleet *fleet;
    const char *suffix;
    struct buffer found; /* of struct cached */
};

static const char *
path_of(const struct fleet *f, uint64_t id, const char *suffix, char out[PATH_BYTES])
{
    snprintf(out, PATH_BYTES, "%s/db/%016" PRIx64 "%s", f->options.set->place.data_dir,
             id, suffix);
    return out;
}

static t4_status
sync_folder(const struct fleet *f, struct error *error)
{
    char *folder = env_path(f->options.set->place.data_dir, "db");
    t4_status status = f->env->sync_dir(f->env->state, folder, error);

    mem_free(folder);
    return status;
}

static bool
has_less_room_than(const struct fleet *f, uint64_t part, uint64_t most)
{
    const char *dir = f->options.set->place.data_dir;
    struct env_stat st;
    uint64_t room;

    return f->env->free_space(f->env->state, dir, &room, NULL) == T4_OK && room < most &&
           f->env->stat(f->env->state, dir, &st, NULL) == T4_OK &&
           room < st.volume_bytes / part;
}

bool
cache_is_full(const struct fleet *f)
{
    return has_less_room_than(f, FULL_PART, FULL_BYTES);
}

bool
cache_has(struct fleet *f, uint64_t id)
{
    char path[PATH_BYTES];
    struct env_stat st;

    return f->env->stat(f->env->state, path_of(f, id, "", path), &st, NULL) == T4_OK;
}

bool
cache_is_unfinished(struct fleet *f, uint64_t id)
{
    char path[PATH_BYTES];
    struct env_stat st;

    return f->env->stat(f->env->state, path_of(f, id, OPEN_NOTE, path), &st, NULL) ==
               T4_OK &&
           cache_has(f, id);
}

static void
note_saved_writes(void *has, const char *name)
{
    *(bool *)has |= place_of_file(slice_str(name)) == PLACE_UNAPPLIED;
}

/* The store has gone on without such writes, so only the operator may delete them. */
static bool
has_saved_writes(struct fleet *f, uint64_t id)
{
    char directory[PATH_BYTES];
    bool has = false;

    f->env->list(f->env->state, path_of(f, id, "", directory), note_saved_writes, &has,
                 nullptr);
    return has;
}

/* The rename keeps a crash from leaving half a directory under its old name. */
static void
evict(struct fleet *f, uint64_t id, const char *suffix)
{
    char note[PATH_BYTES], directory[PATH_BYTES], doomed[PATH_BYTES];
    struct env *env = f->env;
    bool is_doomed;

    mutex_lock(&f->cache_lock);
    is_doomed = env->unlink(env->state, path_of(f, id, suffix, note), NULL) == T4_OK &&
                env->rename(env->state, path_of(f, id, "", directory),
                            path_of(f, id, DOOMED, doomed), NULL) == T4_OK;
    mutex_unlock(&f->cache_lock);
    if (is_doomed && sync_folder(f, NULL) == T4_OK)
        temporary_remove(env, doomed);
}

static void
look_at(void *arg, const char *file)
{
    struct listing *l = arg;
    struct fleet *f = l->fleet;
    char path[PATH_BYTES], *rest;
    uint64_t id = strtoull(file, &rest, 16);
    struct env_stat st;

    if (rest != file + ID_DIGITS)
        return;
    if (strcmp(rest, DOOMED) == 0 && sync_folder(f, NULL) == T4_OK)
        temporary_remove(f->env, path_of(f, id, DOOMED, path));
    if (strcmp(rest, l->suffix) == 0 &&
        f->env->stat(f->env->state, path_of(f, id, l->suffix, path), &st, NULL) ==
            T4_OK) {
        struct cached c = {id, st.modified_ns, 0};

        buffer_append(&l->found, &c, sizeof c);
    }
}

static int
by_age(const void *a, const void *b)
{
    const struct cached *x = a, *y = b;

    return (x->closed_ns > y->closed_ns) - (x->closed_ns < y->closed_ns);
}

/* Returns the directories that have such a note, oldest first.  Free them. */
static struct cached *
list_cached(struct fleet *f, const char *suffix, size_t *n)
{
    char *folder = env_path(f->options.set->place.data_dir, "db");
    struct listing l = {f, suffix, {0}};

    f->env->list(f->env->state, folder, look_at, &l, NULL);
    mem_free(folder);
    *n = l.found.len / sizeof(struct cached);
    if (*n > 0)
        qsort(l.found.data, *n, sizeof(struct cached), by_age);
    return (void *)l.found.data;
}

/* Returns the tenant's id.  The name is empty if a crash has lost it. */
static uint64_t
read_note(struct fleet *f, uint64_t id, const char *suffix, char name[FLEET_NAME_BYTES])
{
    char path[PATH_BYTES], text[ID_DIGITS + FLEET_NAME_BYTES + 1] = "";
    size_t got;

    env_read_start(f->env, path_of(f, id, suffix, path), text, sizeof text - 1, &got,
                   NULL);
    memcpy(name, text + ID_DIGITS + 1, FLEET_NAME_BYTES);
    name[text[ID_DIGITS] == ' ' ? strcspn(name, "\n") : 0] = '\0';
    return strtoull(text, NULL, 16);
}

struct cached *
cache_list(struct fleet *f, size_t *n)
{
    return list_cached(f, NOTE, n);
}

void
cache_list_names(struct fleet *f, fleet_name_fn *fn, void *arg)
{
    static const char *const suffixes[] = {NOTE, OPEN_NOTE};

    for (size_t k = 0; k < sizeof suffixes / sizeof *suffixes; k++) {
        size_t n;
        struct cached *all = list_cached(f, suffixes[k], &n);

        for (size_t i = 0; i < n; i++) {
            char name[FLEET_NAME_BYTES];

            read_note(f, all[i].id, suffixes[k], name);
            if (name[0] != '\0' && cache_has(f, all[i].id))
                fn(arg, name);
        }
        mem_free(all);
    }
}

bool
cache_name(struct fleet *f, uint64_t id, char name[FLEET_NAME_BYTES])
{
    read_note(f, id, NOTE, name);
    return name[0] != '\0';
}

uint64_t
cache_oldest_ms(struct fleet *f, uint64_t id, const struct manifest_object *m)
{
    char path[PATH_BYTES];

    return node_directory_oldest_ms(f->env, path_of(f, id, "", path), m);
}

/*
 * The store may have lost objects since the note was written, so it is checked first.  A store
 * that fails ends this attempt, and the next begins after that database.
 */
static void
make_room_except_for(struct fleet *f, uint64_t kept)
{
    struct cached *all = NULL;
    size_t n = 0, first = atomic_exchange(&f->evicts_from, 0);

    if (has_less_room_than(f, LOW_PART, LOW_BYTES))
        all = list_cached(f, NOTE, &n);
    for (size_t i = 0; i < n && has_less_room_than(f, LOW_PART, LOW_BYTES); i++) {
        uint64_t id = all[(first + i) % n].id;
        char name[FLEET_NAME_BYTES];
        t4_status status;

        if (id == kept || has_saved_writes(f, id))
            continue;
        read_note(f, id, NOTE, name);
        if (mark_is_set(f, name)) /* it is about to open, and a new log may not fit */
            continue;
        status = name[0] != '\0' ? sleepers_check(f->sleepers, name, id) : T4_OK;
        if (status == T4_OK) {
            evict(f, id, NOTE);
        } else if (status != T4_E_CORRUPT) {
            f->evicts_from = (first + i) % n + 1;
            break;
        }
    }
    mem_free(all);
}

static bool
cannot_wake(const struct fleet *f)
{
    return cache_is_full(f) || has_less_room_than(f, LOG_PART, share_log_bytes(f));
}

void
fleet_make_room(struct fleet *f)
{
    make_room_except_for(f, 0);
    f->lacks_room = cannot_wake(f);
}

bool
fleet_lacks_room_for_branches(struct fleet *f)
{
    return f->catalog == NULL && branches_count(f, "") > 0 && cannot_wake(f);
}

bool
fleet_lacks_room(const struct fleet *f)
{
    return f->lacks_room;
}

static enum tenant_fate
fate_by_note(struct fleet *f, uint64_t id, const char *suffix, tenant_fate_fn *fate_of,
             void *arg)
{
    char name[FLEET_NAME_BYTES];
    uint64_t tenant = read_note(f, id, suffix, name);

    name[strcspn(name, "/")] = '\0';
    return name[0] != '\0' ? fate_of(arg, name, tenant) : TENANT_LISTED;
}

static bool
is_open(struct fleet *f, uint64_t id)
{
    const struct fleet_database *d;

    mutex_lock(&f->lock);
    for (d = f->busy; d != NULL; d = d->next)
        if (d->instance != NULL && d->instance->store != NULL && d->instance->id == id)
            break;
    mutex_unlock(&f->lock);
    return d != NULL;
}

static void
prune(struct fleet *f, uint64_t id, const char *suffix)
{
    char path[PATH_BYTES];

    temporary_remove(f->env, path_of(f, id, DAMAGED_SUFFIX, path));
    evict(f, id, suffix);
}

bool
fleet_prune(struct fleet *f, tenant_fate_fn *fate_of, void *arg)
{
    size_t n;
    struct cached *all = list_cached(f, OPEN_NOTE, &n);
    bool is_done = true;

    for (size_t i = 0; i < n; i++) {
        enum tenant_fate fate = fate_by_note(f, all[i].id, OPEN_NOTE, fate_of, arg);

        if (fate == TENANT_DELETED && !is_open(f, all[i].id))
            prune(f, all[i].id, OPEN_NOTE);
        else
            is_done &= fate == TENANT_LISTED;
    }
    mem_free(all);
    all = list_cached(f, NOTE, &n);
    for (size_t i = 0; i < n; i++)
        if (fate_by_note(f, all[i].id, NOTE, fate_of, arg) != TENANT_LISTED)
            prune(f, all[i].id, NOTE);
    mem_free(all);
    return is_done;
}

/* A note that a crash loses only keeps the directory. */
static bool
write_note(const struct instance *i, const char *suffix)
{
    char path[PATH_BYTES], text[ID_DIGITS + FLEET_NAME_BYTES + 2];
    struct env *env = i->options.env;
    struct env_file *note;
    t4_status status;

    snprintf(path, sizeof path, "%s%s", i->directory, suffix);
    snprintf(text, sizeof text, "%016" PRIx64 " %s\n", i->tenant.id, i->sink.database);
    if (env->open(env->state, path, ENV_CREATE, &note, NULL) != T4_OK)
        return false;
    status = env->pwrite(env->state, note, text, strlen(text), 0, NULL);
    env->close(env->state, note);
    return status == T4_OK;
}

t4_status
cache_open(struct fleet_database *d, struct error *error)
{
    struct fleet *f = d->fleet;
    char note[PATH_BYTES];
    struct env_stat st;
    t4_status status;

    make_room_except_for(f, d->instance->id);
    /* One that was awake may have writes to upload. */
    if (cache_is_full(f) && !mark_is_set(f, d->name)) {
        error_set(error, T4_E_NOSPACE, "the server's disk is nearly full");
        return error_hint(error, "free some space, or let other databases sleep");
    }
    mutex_lock(&f->cache_lock);
    status =
        f->env->unlink(f->env->state, path_of(f, d->instance->id, NOTE, note), error);
    mutex_unlock(&f->cache_lock);
    d->instance->was_stored =
        status == T4_OK ||
        f->env->stat(f->env->state, d->instance->directory, &st, NULL) == T4_E_NOTFOUND;
    if (status == T4_E_NOTFOUND) /* an earlier attempt may have failed to sync */
        status = T4_OK;
    if (f->catalog != NULL)
        write_note(d->instance, OPEN_NOTE);
    return status == T4_OK ? sync_folder(f, error) : status;
}

void
cache_close(const struct instance *i)
{
    char path[PATH_BYTES];
    /* A full disk leaves the note without the name that leads to its mark. */
    bool may_go = write_note(i, NOTE) || !i->keeps_mark;

    snprintf(path, sizeof path, "%s%s", i->directory, may_go ? OPEN_NOTE : NOTE);
    i->options.env->unlink(i->options.env->state, path, NULL);
}

static void
fill_trail(void *trail, const struct env_stat *, struct buffer *out)
{
    trail_encode(out, trail);
}

t4_status
cache_read_trail(struct fleet *f, uint64_t id, struct buffer *trail, struct error *error)
{
    char path[PATH_BYTES];
    struct buffer text = {0};
    t4_status status = env_read_file(f->env, path_of(f, id, "", path), TRAIL_FILE,
                                     TRAIL_BYTES_MAX, &text, error);

    if (status != T4_OK || trail_decode(buffer_slice(&text), trail) != T4_OK)
        buffer_clear(trail);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

/* Most wakes find it unchanged, and need no sync.  After a failure the next one tries again. */
void
cache_save_trail(struct fleet *f, struct instance *i)
{
    struct buffer saved = {0};
    struct error error = {0};

    cache_read_trail(f, i->id, &saved, &error);
    if (!slice_equal(buffer_slice(&saved), buffer_slice(&i->trail)) &&
        env_replace_file(f->env, i->directory, TRAIL_FILE, fill_trail, &i->trail,
                         &error) != T4_OK)
        LOG_WARN("cannot note in a branch's directory which registries list it", "reason",
                 error.message, NULL);
    buffer_free(&saved);
}

t4_status
cache_spare(struct fleet *f, uint64_t id, struct error *error)
{
    char directory[PATH_BYTES];
    t4_status status = env_create_empty_file(f->env, path_of(f, id, "", directory),
                                             SPARE_FILE, 0, error);

    return status == T4_E_NOTFOUND ? T4_OK : status; /* it has never woken here */
}

/* Returns false if the directory may be deleted. */
static bool
set_aside_if_spared(struct fleet *f, uint64_t id)
{
    char directory[PATH_BYTES], aside[PATH_BYTES];
    char *path = env_path(path_of(f, id, "", directory), SPARE_FILE);
    struct env_stat st;
    bool is_spared = f->env->stat(f->env->state, path, &st, NULL) != T4_E_NOTFOUND;

    mem_free(path);
    if (is_spared && f->env->rename(f->env->state, directory,
                                    path_of(f, id, UNLISTED, aside), NULL) == T4_OK)
        LOG_WARN("the store lacks a branch, and has no record of its removal; keeping "
                 "its directory",
                 "saved", aside, "hint",
                 "delete it if you have removed that branch; t4 wal export can read it",
                 NULL);
    return is_spared;
}

void
cache_delete(struct fleet *f, uint64_t id)
{
    char path[PATH_BYTES];

    if (is_open(f, id)) /* a standby serves a removed branch under a new name */
        return;
    f->env->unlink(f->env->state, path_of(f, id, NOTE, path), NULL);
    if (!set_aside_if_spared(f, id)) {
        temporary_remove(f->env, path_of(f, id, "", path));
        temporary_remove(f->env, path_of(f, id, DAMAGED_SUFFIX, path));
    }
    f->env->unlink(f->env->state, path_of(f, id, OPEN_NOTE, path), NULL);
}
