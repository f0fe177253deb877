/*
 * files.c - finds and reads module files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/script/files.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/file.h"
#include "base/env/text.h"
#include "base/memory.h"
#include "data/script/header.h"
#include "format/wire/failure.h"

const char *
script_extension(const char *path)
{
    const char *dot = strrchr(basename(path), '.');

    return dot != NULL ? dot + 1 : "";
}

struct t4_slice
script_tested_module(const char *path)
{
    const char *name = basename(path), *suffix = strstr(name, "_test.");
    bool is_test = suffix != NULL && suffix + strlen("_test.") == script_extension(name);

    return slice_of(name, is_test ? (size_t)(suffix - name) : 0);
}

static bool
is_directory(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISDIR(st.st_mode);
}

/* A build tree has the library beside the program. */
static const char *
library_dir(char buffer[PATH_MAX])
{
    ssize_t n = readlink("/proc/self/exe", buffer, PATH_MAX - sizeof "lua");
    char *slash = n > 0 ? memrchr(buffer, '/', (size_t)n) : NULL;

    if (slash == NULL)
        return T4_LIBRARY_DIR;
    strcpy(slash + 1, "lua");
    return is_directory(buffer) ? buffer : T4_LIBRARY_DIR;
}

static t4_status
add_file(struct script_files *files, const char *path, struct error *error)
{
    struct buffer text = {0};
    t4_status status = text_read_file(path, path, &text, error);

    if (status != T4_OK) {
        buffer_free(&text);
        return status;
    }
    files->file = mem_realloc(files->file, (files->n + 1) * sizeof *files->file);
    files->file[files->n++] = (struct script_file){mem_strdup(path), text};
    return T4_OK;
}

static void
drop_last(struct script_files *files)
{
    files->n--;
    mem_free(files->file[files->n].path);
    buffer_free(&files->file[files->n].text);
}

/* A directory may hold other files too.  A module's extension is its language. */
static t4_status
add_if_script(struct script_files *files, const char *path, struct error *error)
{
    char start[NAME_MAX + 8];

    if (strcmp(script_extension(path), "lua") == 0)
        return add_file(files, path, error);
    snprintf(start, sizeof start, "#!t4 %s ", script_extension(path));
    if (add_file(files, path, NULL) == T4_OK &&
        !slice_has_prefix(buffer_slice(&files->file[files->n - 1].text),
                          slice_str(start)))
        drop_last(files);
    return T4_OK;
}

static t4_status
add_directory(struct script_files *files, const char *dir, unsigned kinds,
              struct error *error)
{
    struct dirent **entries;
    int n = scandir(dir, &entries, NULL, alphasort);
    size_t before = files->n;
    t4_status status = T4_OK;

    if (n < 0)
        return error_set(error, T4_E_IO, "cannot read %s: %s", dir, strerror(errno));
    for (int i = 0; i < n; i++) {
        char *path = env_path(dir, entries[i]->d_name);
        unsigned kind =
            script_tested_module(path).len > 0 ? SCRIPT_TESTS : SCRIPT_MODULES;

        if (status == T4_OK && entries[i]->d_name[0] != '.' && (kinds & kind) != 0)
            status = add_if_script(files, path, error);
        mem_free(path);
        free(entries[i]);
    }
    free(entries);
    if (status == T4_OK && files->n == before)
        return error_set(error, T4_E_NOTFOUND, "the directory %s has no %s", dir,
                         kinds == SCRIPT_TESTS ? "test files (*_test.lua)"
                                               : "modules (*.lua)");
    return status;
}

/* This also keeps a script or a client from naming a file elsewhere. */
static t4_status
check_module_name(struct t4_slice name, struct error *error)
{
    return script_name_is_valid(name)
               ? T4_OK
               : error_set(error, T4_E_NOTFOUND, "\"%.*s\" is not a module name",
                           SLICE_ARGS(name));
}

static t4_status
add_from_library(struct script_files *files, struct t4_slice name, struct error *error)
{
    char buffer[PATH_MAX], path[2 * PATH_MAX];
    const char *dir = library_dir(buffer);

    snprintf(path, sizeof path, "%s/%.*s.lua", dir, SLICE_ARGS(name));
    if (access(path, F_OK) == 0)
        return add_file(files, path, error);
    error_set(error, T4_E_NOTFOUND, "there is no file or library module \"%.*s\"",
              SLICE_ARGS(name));
    return error_hint(error, "the library is in %s", dir);
}

static bool
has_file_named(const struct script_files *files, const char *name)
{
    for (size_t i = 0; i < files->n; i++)
        if (strcmp(basename(files->file[i].path), name) == 0)
            return true;
    return false;
}

/* Every module of the library requires t4lib, and nothing else. */
t4_status
script_files_add_library(struct script_files *files, struct t4_slice name,
                         struct error *error)
{
    char buffer[PATH_MAX], path[2 * PATH_MAX];
    t4_status status = check_module_name(name, error);
    bool is_there = slice_equal(name, slice_str("t4lib"));

    /* A name that is repeated must not multiply the memory. */
    snprintf(path, sizeof path, "%s/%.*s.lua", library_dir(buffer), SLICE_ARGS(name));
    for (size_t i = 0; i < files->n; i++)
        is_there |= strcmp(files->file[i].path, path) == 0;
    if (status == T4_OK && !is_there)
        status = add_from_library(files, name, error);
    if (status != T4_OK || has_file_named(files, "t4lib.lua"))
        return status;
    return add_from_library(files, slice_str("t4lib"), error);
}

t4_status
script_files_add(struct script_files *files, const char *path, unsigned kinds,
                 struct error *error)
{
    if (is_directory(path))
        return add_directory(files, path, kinds, error);
    if ((kinds & SCRIPT_MODULES) && access(path, F_OK) != 0 &&
        script_name_is_valid(slice_str(path)))
        return script_files_add_library(files, slice_str(path), error);
    return add_file(files, path, error);
}

t4_status
script_files_add_module(struct script_files *files, const char *neighbor,
                        struct t4_slice name, struct error *error)
{
    char path[2 * PATH_MAX];

    if (check_module_name(name, error) != T4_OK)
        return T4_E_NOTFOUND;
    snprintf(path, sizeof path, "%.*s%.*s.%s", (int)(basename(neighbor) - neighbor),
             neighbor, SLICE_ARGS(name), script_extension(neighbor));
    return access(path, F_OK) == 0 ? add_file(files, path, error)
                                   : add_from_library(files, name, error);
}

void
script_files_free(struct script_files *files)
{
    while (files->n > 0)
        drop_last(files);
    mem_free(files->file);
    files->file = NULL;
}
