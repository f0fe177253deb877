/*
 * built_in_store.c - finds the built-in store of a data directory.
 *
 * Without --object-store, the plugin `dir` keeps the log's objects in <data>/store.
 *
 * Entry points: built_in_store_url(), built_in_store_find().  Main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/backends/built_in_store.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/env/env.h"

#define FOLDER "/store"

/* Escapes, as %xx, everything that has a meaning in a URL or is not allowed in one. */
static void
append_path(struct buffer *url, const char *path)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "0123456789-._~/";

    for (; *path != '\0'; path++)
        buffer_printf(url, strchr(plain, *path) != NULL ? "%c" : "%%%02X",
                      (uint8_t)*path);
}

t4_status
built_in_store_url(const char *data_dir, struct buffer *url, struct error *error)
{
    char here[4096];

    buffer_append(url, "file://", 7);
    if (data_dir[0] != '/') { /* the plugin needs an absolute path */
        if (getcwd(here, sizeof here) == NULL)
            return error_set(error, T4_E_IO, "cannot determine the working directory: %s",
                             strerror(errno));
        append_path(url, strcmp(here, "/") == 0 ? "" : here);
        buffer_append_u8(url, '/');
    }
    append_path(url, data_dir);
    append_path(url, FOLDER);
    buffer_append_u8(url, '\0');
    return T4_OK;
}

t4_status
built_in_store_find(const char *data_dir, struct buffer *url, struct error *error)
{
    struct env *env = env_posix();
    struct buffer folder = {0};
    struct env_stat st;
    t4_status status = T4_OK;

    buffer_append(&folder, data_dir, strlen(data_dir));
    buffer_append(&folder, FOLDER, sizeof FOLDER);
    if (env->stat(env->state, (const char *)folder.data, &st, NULL) != T4_OK) {
        error_set(error, T4_E_NOTFOUND, "there is no store in %s",
                  (const char *)folder.data);
        status =
            error_hint(error, "name a built-in store with --data-dir=DIR, or another "
                              "store with --object-store=URL");
    }
    buffer_free(&folder);
    return status == T4_OK ? built_in_store_url(data_dir, url, error) : status;
}
