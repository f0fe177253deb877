/*
 * moved.c - remembers that a store was re-seeded at another URL, and fences the old one.
 *
 * A server may restart long before its flags are changed, so DATA/store-moved redirects them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/epoch.h"
#include "format/text.h"
#include "log/leadership/recovery.h"
#include "recover/reseed/donor_int.h"

static const struct text_line lines[] = {
    TEXT_LINE("first", TEXT_SENTENCE, struct moved, first),
    TEXT_LINE("from", TEXT_SENTENCE, struct moved, from),
    TEXT_LINE("to", TEXT_SENTENCE, struct moved, to),
};
const struct text_record moved_text = TEXT_RECORD("t4-store-moved", 1, lines);

/* --- URLs --------------------------------------------------------------------------- */

void
url_address(const char *url, bool is_catalog, char out[LOCATION_BYTES])
{
    size_t n, folder = is_catalog                  ? sizeof FLEET_CATALOG
                       : object_url_is_branch(url) ? BRANCH_FOLDER_BYTES - 1
                                                   : 0;

    url = object_url_inner(url);
    for (n = strcspn(url, "?"); n > 0 && url[n - 1] == '/';)
        n--;
    snprintf(out, LOCATION_BYTES, "%.*s", (int)(n > folder ? n - folder : n), url);
}

char *
url_readdress(const char *url, const char *from, const char *to)
{
    const char *inner = object_url_inner(url);
    size_t n = strlen(from);
    struct buffer out = {0};

    if (strncmp(inner, from, n) != 0 || strcspn(inner + n, "/?") > 0)
        return NULL;
    buffer_printf(&out, "%.*s%s%s", (int)(inner - url), url, to, inner + n);
    buffer_append_u8(&out, 0);
    return (char *)out.data;
}

bool
reseed_lies_in(const char *inner, const char *outer)
{
    char address[LOCATION_BYTES], *url;
    bool lies;

    url_address(outer, false, address);
    url = url_readdress(inner, address, address);
    lies = url != NULL;
    mem_free(url);
    return lies;
}

bool
url_is_directory(const char *url)
{
    return object_url_names(url, "dir", strlen("dir"));
}

/* --- the file ----------------------------------------------------------------------- */

static bool
read_file(struct env *env, const char *data_dir, struct moved *m)
{
    static _Atomic bool has_warned; /* a server with another site looks every second */
    struct buffer text = {0};
    t4_status status =
        env_read_file(env, data_dir, MOVED_FILE, OBJECT_TEXT_MAX, &text, NULL);

    if (status == T4_OK)
        status = text_decode(buffer_slice(&text), &moved_text, m);
    if (status == T4_E_CORRUPT && !atomic_exchange(&has_warned, true))
        LOG_WARN("ignoring the damaged file " MOVED_FILE, "data_dir", data_dir, "hint",
                 "check that --object-store names the new store, and delete it", NULL);
    buffer_free(&text);
    return status == T4_OK;
}

static void
fill(void *moved, const struct env_stat *st, struct buffer *text)
{
    (void)st;
    text_encode(text, &moved_text, moved);
}

t4_status
moved_record(const struct donor *d, struct error *error)
{
    struct moved m;

    if (!read_file(d->env, d->options.data_dir, &m))
        memcpy(m.first, d->from, sizeof m.first);
    memcpy(m.from, d->from, sizeof m.from);
    memcpy(m.to, d->to, sizeof m.to);
    return env_replace_file(d->env, d->options.data_dir, MOVED_FILE, fill, &m, error);
}

/* The old store has its marks, so there is none to watch. */
t4_status
moved_record_online(const struct donor *d, struct error *error)
{
    struct moved m;

    if (!d->options.has_followed || !read_file(d->env, d->options.data_dir, &m))
        url_address(d->options.set->place.object_store, false, m.first);
    url_address(d->options.stores->next_store, false, m.to);
    memcpy(m.from, m.to, sizeof m.from);
    return env_replace_file(d->env, d->options.data_dir, MOVED_FILE, fill, &m, error);
}

bool
moved_from(const struct donor *d, const char *to, char from[LOCATION_BYTES])
{
    struct moved m;

    if (!read_file(d->env, d->options.data_dir, &m) || strcmp(m.to, to) != 0 ||
        strcmp(m.from, to) == 0)
        return false;
    memcpy(from, m.from, sizeof m.from);
    return true;
}

char *
reseed_follow(struct env *env, const char *data_dir, const char *url)
{
    struct moved m;
    char *moved;

    if (url == NULL || !read_file(env, data_dir, &m))
        return NULL;
    moved = url_readdress(url, m.from, m.to);
    if (moved == NULL)
        moved = url_readdress(url, m.first, m.to);
    if (moved == NULL || strcmp(moved, url) != 0)
        return moved;
    mem_free(moved);
    return NULL;
}

/* --- fencing ------------------------------------------------------------------------ */

bool
url_lacks_folder(struct env *env, const char *url)
{
    const char *path = strstr(url, ":///");
    struct env_stat st;

    return url_is_directory(url) && path != NULL && strpbrk(path, "%?#") == NULL &&
           env->stat(env->state, path + 3, &st, NULL) == T4_E_NOTFOUND;
}

t4_status
moved_open(const struct donor *d, const char *url, struct object_store **out,
           struct error *error)
{
    *out = NULL;
    return url_lacks_folder(d->env, url)
               ? error_set(error, T4_E_NOTFOUND, "%s does not exist", url)
               : object_open(url, &d->plugins, out, error);
}

t4_status
moved_get_lock(struct object_store *store, struct lock_object *lock,
               struct t4_object_info *info, struct error *error)
{
    struct buffer text = {0};
    t4_status status = object_get(store, slice_str(LOCK_KEY), 0, T4_TO_THE_END,
                                  OBJECT_TEXT_MAX, GLANCE, &text, info, error);

    if (status == T4_OK && lock_decode(buffer_slice(&text), lock) != T4_OK)
        status = error_set(error, T4_E_CORRUPT, "%s is damaged", LOCK_KEY);
    buffer_free(&text);
    return status;
}

static t4_status
put_mark(struct env *env, struct object_store *old, const struct lock_object *ours,
         const char *to, struct error *error)
{
    struct t4_put put = {.size = sizeof put, .key = slice_str(LOCK_KEY)};
    struct t4_object_info info = {.size = sizeof info};
    struct lock_object there = {0}, mark = {.data_format = ours->data_format,
                                            .cluster_id = ours->cluster_id,
                                            .lineage = ours->lineage,
                                            .counter = ours->counter,
                                            .rule = RULE_OBJECT,
                                            .released = true,
                                            .move = MOVE_DONE};
    struct buffer text = {0};
    t4_status status = moved_get_lock(old, &there, &info, error);

    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    objectlog_mark_prefix(old, ours->cluster_id, ours->lineage, GLANCE_NS);
    mark.term = (there.term > ours->term ? there.term : ours->term) + 1;
    snprintf(mark.moved, sizeof mark.moved, "%s", to);
    env->random(env->state, mark.put_id, sizeof mark.put_id);
    lock_encode(&text, &mark);
    put.condition = status == T4_OK ? T4_PUT_IF_MATCH : T4_PUT_IF_ABSENT;
    put.if_match = slice_of(info.tag, info.tag_length);
    put.body = buffer_slice(&text);
    status = object_put(old, &put, GLANCE, NULL, error);
    buffer_free(&text);
    return status;
}

t4_status
moved_fence(const struct donor *d, struct object_store *old, struct object_store *current,
            const char *to, bool creates, struct lock_object *found, struct error *error)
{
    struct lock_object there = {0}, ours = {0};
    t4_status status = moved_get_lock(old, &there, NULL, error);
    bool has_lock = status == T4_OK;

    if (has_lock && found != NULL)
        *found = there;
    if (has_lock ? there.move != MOVE_NONE : status != T4_E_NOTFOUND || !creates)
        return status;
    status = moved_get_lock(current, &ours, NULL, error);
    /* The prefix may have been given to another database, or to this one again. */
    if (status != T4_OK ||
        (has_lock && (store_role_of(&(struct role_facts){
                          .wanted = IDS_OF(&ours), .lock = &there}) == STORE_IS_FOREIGN ||
                      epoch_of(there.counter) >= epoch_of(ours.counter))))
        return status;
    if (has_lock) {
        LOG_WARN("the previous object store has a lock again; marking it as moved",
                 "store", object_url(old), NULL);
        /* A writer that does not read the lock must meet a fence. */
        (void)recovery_fence(d->env, old, GLANCE_NS, &(uint64_t){0}, &(struct error){0});
    }
    return put_mark(d->env, old, &ours, to, error);
}

t4_status
store_retire(struct env *env, struct object_store *store, const char *to,
             struct error *error)
{
    struct lock_object lock;
    t4_status status = recovery_fence(env, store, GLANCE_NS, &(uint64_t){0}, error);

    if (status == T4_OK || status == T4_E_CORRUPT || status == T4_E_INVALID)
        status = moved_get_lock(store, &lock, NULL, error);
    if (status != T4_OK || (lock.move != MOVE_NONE && lock.move != MOVE_STANDBY))
        return status;
    lock.counter++;
    return put_mark(env, store, &lock, to, error);
}
