/*
 * go_objects.c - lists and fetches the objects of a bucket or of its copy.
 *
 * A saved download ends with its SHA-256 and is never synced.  If a crash damages it, we
 * download it again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "log/objectlog/objectlog.h"
#include "tools/transfer/go_int.h"

#define OBJECT_BYTES_MAX ((size_t)2 << 30)

/* --- listing ------------------------------------------------------------------------ */

static t4_status
add_listed(void *list, struct t4_slice key, const struct t4_object_info *info)
{
    if (key.len == 0 ||
        key.data[key.len - 1] == '/') /* some tools create folder markers */
        return T4_OK;
    return json_array_append_new(
               list,
               json_pack("[oIo]", json_stringn_nocheck((const char *)key.data, key.len),
                         (json_int_t)info->length,
                         json_stringn_nocheck(info->tag, info->tag_length))) == 0
               ? T4_OK
               : T4_E_IO;
}

static int
is_visible(const struct dirent *entry)
{
    return entry->d_name[0] != '.';
}

static t4_status
list_folder(const char *root, const char *key, json_t *list, struct error *error)
{
    char *path = env_path(root, key);
    struct dirent **entries = NULL;
    int n = scandir(path, &entries, is_visible, alphasort);
    t4_status status = T4_OK;
    struct stat st;

    if (n < 0 && errno == ENOTDIR && stat(path, &st) == 0)
        status = add_listed(list, slice_str(key),
                            &(struct t4_object_info){.length = (uint64_t)st.st_size});
    else if (n < 0 && errno != ENOENT)
        status = error_set(error, T4_E_IO, "cannot list %s: %s", path, strerror(errno));
    for (int i = 0; i < n; i++) {
        char *child = env_path(key, entries[i]->d_name);

        if (status == T4_OK)
            status = list_folder(root, child, list, error);
        mem_free(child);
        free(entries[i]);
    }
    free(entries);
    mem_free(path);
    return status;
}

t4_status
go_list(struct go_objects *o, const char *prefix, json_t *list, struct error *error)
{
    char with_slash[32];

    snprintf(with_slash, sizeof with_slash, "%s/", prefix);
    return o->store != NULL
               ? objectlog_walk(o->store, with_slash, "", add_listed, list, error)
               : list_folder(o->folder, prefix, list, error);
}

/* --- fetching ----------------------------------------------------------------------- */

static t4_status
read_file(const char *path, struct buffer *out, struct error *error)
{
    struct env *env = env_posix();
    struct env_stat st;
    t4_status status = env->stat(env->state, path, &st, error);

    if (status == T4_OK && st.size > OBJECT_BYTES_MAX)
        status = error_set(error, T4_E_INVALID, "%s is larger than 2 GiB", path);
    if (status != T4_OK)
        return status;
    buffer_clear(out);
    return env_read_start(env, path, buffer_reserve(out, st.size + 1), st.size, &out->len,
                          error);
}

static char *
saved_path(const struct go_objects *o, const char *key, const char *version)
{
    char name[2 * SHA256_BYTES + 1];
    uint8_t hash[SHA256_BYTES];
    struct buffer text = {0};

    buffer_printf(&text, "%s\n%s", key, version);
    sha256(buffer_slice(&text), hash);
    sha256_hex(hash, name);
    buffer_free(&text);
    return env_path(o->transfer->options.work_dir, name);
}

static t4_status
download(struct go_objects *o, const char *key, const char *path, struct buffer *out,
         struct error *error)
{
    struct env *env = env_posix();
    struct env_file *file = NULL;
    t4_status status;

    if (read_file(path, out, NULL) == T4_OK && out->len >= SHA256_BYTES) {
        out->len -= SHA256_BYTES;
        if (sha256_is(buffer_slice(out), out->data + out->len)) {
            o->transfer->reused++;
            return T4_OK;
        }
    }
    buffer_clear(out);
    status = objectlog_fetch(o->store, key, OBJECT_BYTES_MAX, out, error);
    if (status == T4_OK)
        status = env->open(env->state, path, ENV_CREATE, &file, error);
    if (status != T4_OK)
        return status;
    buffer_reserve(out, SHA256_BYTES);
    sha256(buffer_slice(out), out->data + out->len);
    status = env->pwrite(env->state, file, out->data, out->len + SHA256_BYTES, 0, error);
    env->close(env->state, file);
    return status;
}

t4_status
go_fetch(struct go_objects *o, const char *key, const char *version, struct buffer *out,
         struct error *error)
{
    char *path = NULL;
    t4_status status;

    if (key == NULL || strstr(key, "..") != NULL)
        return error_set(error, T4_E_CORRUPT, "the checkpoint names an invalid object");
    buffer_clear(out);
    if (o->store == NULL)
        status = read_file(path = env_path(o->folder, key), out, error);
    else if (version != NULL)
        status = download(o, key, path = saved_path(o, key, version), out, error);
    else
        status = objectlog_fetch(o->store, key, OBJECT_BYTES_MAX, out, error);
    mem_free(path);
    if (status != T4_OK || (o->key != NULL ? go_decrypt(out, key, o->key)
                                           : !go_is_encrypted(buffer_slice(out))))
        return status;
    if (o->key != NULL)
        return error_set(error, T4_E_CORRUPT,
                         "cannot decrypt %s: the key is wrong, or the object is damaged "
                         "or not encrypted",
                         key);
    error_set(error, T4_E_INVALID, "the bucket is encrypted");
    return error_hint(error, "give its key with --source-key-file");
}

void
go_prefetch(struct go_objects *o, const char *key, const char *version)
{
    char *path = saved_path(o, key, version);

    if (o->store != NULL && access(path, F_OK) != 0)
        objectlog_prefetch(o->store, key, OBJECT_BYTES_MAX);
    mem_free(path);
}

void
go_forget(struct go_objects *o, const char *key, const char *version)
{
    char *path = saved_path(o, key, version);

    unlink(path);
    mem_free(path);
}
