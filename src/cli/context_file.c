/*
 * context_file.c - see context_file.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/context_file.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include <yaml.h>

#include "base/assert.h"
#include "base/distance.h"
#include "base/encode.h"
#include "base/env/file.h"
#include "base/parse.h"
#include "server/config_file.h"
#include "server/values.h"

const char *const context_field_name[CONTEXT_FIELDS] = {"endpoints",
                                                        "database",
                                                        "branch",
                                                        "cacert",
                                                        "insecure-skip-tls-verify",
                                                        "cert",
                                                        "key",
                                                        "key-password-file",
                                                        "user",
                                                        "password-file",
                                                        "token-file"};

bool
context_field_is_path(enum context_field field)
{
    return name_matches("*cert key *-file", context_field_name[field]);
}

bool
context_name_is_valid(const char *name)
{
    return isalnum((unsigned char)name[0]) && strlen(name) <= 64 &&
           !name_matches("*[!-A-Za-z0-9._]*", name);
}

static t4_status
check_field(enum context_field field, const char *value, struct error *error)
{
    const char *why = NULL;

    if (!utf8_valid(slice_str(value)) || name_matches("*[[:cntrl:]]*", value) ||
        strlen(value) >= PATH_MAX)
        why = "must be one line of UTF-8";
    else if ((field == CONTEXT_USER && strchr(value, ':') != NULL) ||
             (field == CONTEXT_ENDPOINTS && name_matches("*:*@*:[0-9]*", value)))
        why = "must not contain a password; use password-file";
    else if (field == CONTEXT_SKIP_VERIFY && !value_parse_bool(value, &(int64_t){0}))
        why = "must be true or false";
    return why != NULL
               ? error_set(error, T4_E_INVALID, "%s %s", context_field_name[field], why)
               : T4_OK;
}

t4_status
context_check(const struct context *c, struct error *error)
{
    if (c->value[CONTEXT_ENDPOINTS] == NULL)
        return error_set(error, T4_E_INVALID, "the context %s has no endpoints", c->name);
    if (c->value[CONTEXT_PASSWORD_FILE] != NULL && c->value[CONTEXT_USER] == NULL)
        return error_set(error, T4_E_INVALID,
                         "the context %s has a password file, but no user", c->name);
    if (c->value[CONTEXT_TOKEN_FILE] != NULL && c->value[CONTEXT_USER] != NULL)
        return error_set(error, T4_E_INVALID,
                         "the context %s has both a user and a token file", c->name);
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if (c->value[i] != NULL && check_field(i, c->value[i], error) != T4_OK)
            return T4_E_INVALID;
    return T4_OK;
}

struct context **
contexts_link(struct contexts *all, const char *name)
{
    struct context **link = &all->first;

    while (*link != NULL && strcmp((*link)->name, name) != 0)
        link = &(*link)->next;
    return link;
}

struct context *
contexts_find(struct contexts *all, const char *name, struct error *error)
{
    struct context *c = *contexts_link(all, name);

    if (c == NULL) {
        error_set(error, T4_E_NOTFOUND, "the context \"%.64s\" does not exist", name);
        error_hint(error,
                   "t4 context list shows the contexts, and t4 context add creates one");
    }
    return c;
}

/* --- reading ------------------------------------------------------------------------ */

static char *
folder_of_contexts(const struct contexts *all)
{
    return dirname(pool_printf(all->pool, "%s", all->path));
}

/* The file may be a link into a repository of dotfiles, which a rename must not replace. */
static struct contexts
locate_contexts(const struct invocation *v)
{
    const char *config = environment_value(v->environment, "XDG_CONFIG_HOME");
    const char *home = environment_value(v->environment, "HOME");
    const char *path = environment_value(v->environment, "T4CONTEXTS");
    char *real = pool_alloc(v->pool, PATH_MAX);

    if (path == NULL && config != NULL && config[0] == '/')
        path = pool_printf(v->pool, "%s/t4/contexts.yaml", config);
    else if (path == NULL && home != NULL)
        path = pool_printf(v->pool, "%s/.config/t4/contexts.yaml", home);
    if (path != NULL && realpath(path, real) != NULL)
        path = real;
    return (struct contexts){.pool = v->pool, .path = path, .lock = -1};
}

static bool
is_context_section(const struct config_entry *e)
{
    return e->section != NULL ? e->section->section == NULL
                              : strcmp(e->name, "contexts") == 0;
}

static t4_status
take_context_field(struct contexts *all, const struct config_entry *e,
                   struct error *error)
{
    struct context *c = *contexts_link(all, e->section->name);
    struct nearest near = {.word = e->name};
    enum context_field i = 0;
    int64_t is_on = 0;

    for (; i < CONTEXT_FIELDS && strcmp(e->name, context_field_name[i]) != 0; i++)
        nearest_offer(&near, context_field_name[i]);
    if (i == CONTEXT_FIELDS)
        return config_refuse_name(e, "field of a context", near.best, error);
    if (config_check_value(e, c->value[i] != NULL, i == CONTEXT_ENDPOINTS, error) !=
            T4_OK ||
        check_field(i, e->value, error) != T4_OK)
        return T4_E_INVALID;
    if (context_field_is_path(i) && e->value[0] != '/')
        c->value[i] = pool_printf(all->pool, "%s/%s", folder_of_contexts(all), e->value);
    else if (i != CONTEXT_SKIP_VERIFY || (value_parse_bool(e->value, &is_on) && is_on))
        c->value[i] = pool_printf(all->pool, "%s", e->value);
    return T4_OK;
}

static t4_status
take_context_name(struct contexts *all, const struct config_entry *e, struct error *error)
{
    struct context **link = contexts_link(all, e->name);

    if (!context_name_is_valid(e->name))
        return config_refuse_name(e, "valid name for a context", NULL, error);
    if (*link != NULL)
        return error_set(error, T4_E_INVALID, "the context %s is given twice", e->name);
    *link = pool_alloc(all->pool, sizeof **link);
    (*link)->name = pool_printf(all->pool, "%s", e->name);
    return T4_OK;
}

static t4_status
take_context_entry(void *arg, const struct config_entry *e, struct error *error)
{
    struct contexts *all = arg;

    if (e->section != NULL)
        return e->is_section ? take_context_name(all, e, error)
                             : take_context_field(all, e, error);
    if (e->is_section)
        return T4_OK;
    if (strcmp(e->name, "current") != 0)
        return config_refuse_name(e, "field of this file", "current or contexts", error);
    if (config_check_value(e, all->current != NULL, false, error) != T4_OK)
        return T4_E_INVALID;
    all->current = pool_printf(all->pool, "%s", e->value);
    return T4_OK;
}

static const struct config_format contexts_format = {.max_bytes = 1 << 20,
                                                     .max_entries = 16384,
                                                     .is_section = is_context_section,
                                                     .take = take_context_entry};

t4_status
contexts_read(const struct invocation *v, struct contexts *out, struct error *error)
{
    t4_status status;

    *out = locate_contexts(v);
    /* After su, HOME may be the closed directory of another user. */
    if (out->path == NULL || (access(out->path, F_OK) != 0 &&
                              (errno == ENOENT || errno == ENOTDIR || errno == EACCES)))
        return T4_OK;
    status = config_read(out->path, &contexts_format, out, error);
    for (const struct context *c = out->first; status == T4_OK && c != NULL; c = c->next)
        status = context_check(c, error);
    if (status == T4_OK || status == T4_E_NOTFOUND) {
        error_clear(error);
        return T4_OK;
    }
    if (error->hint[0] == '\0')
        error_hint(error, "correct that file, or name the server with --endpoints");
    return error_wrap(error, "%s", out->path);
}

/* --- writing ------------------------------------------------------------------------ */

t4_status
contexts_lock(const struct invocation *v, struct contexts *out, struct error *error)
{
    struct stat st;
    t4_status status;
    const char *folder;
    int lock;

    *out = locate_contexts(v);
    if (out->path == NULL || (stat(out->path, &st) == 0 && !S_ISREG(st.st_mode))) {
        error_set(error, T4_E_INVALID, "cannot determine where to store contexts");
        return error_hint(error, "set HOME, or set T4CONTEXTS to the path of a file");
    }
    folder = folder_of_contexts(out);
    mkdir(dirname(folder_of_contexts(out)), 0700);
    mkdir(folder, 0700);
    out->lock = lock = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock < 0 || access(folder, W_OK) != 0)
        return error_system(error, T4_E_IO, errno, "cannot write to %s", folder);
    flock(lock, LOCK_EX); /* some network file systems cannot */
    status = contexts_read(v, out, error);
    out->lock = lock;
    return status;
}

void
contexts_unlock(struct contexts *all)
{
    if (all->lock >= 0)
        close(all->lock);
    all->lock = -1;
}

/* A new name leaves the old context intact until the file of contexts is replaced. */
static t4_status
save_content(const struct contexts *all, struct context *c, enum context_field field,
             struct error *error)
{
    const char *wanted = pool_printf(all->pool, "%s.secrets", all->path), *name;
    char folder[PATH_MAX];
    unsigned n = 0;

    if ((mkdir(wanted, 0700) != 0 && errno != EEXIST) || realpath(wanted, folder) == NULL)
        return error_system(error, T4_E_IO, errno, "cannot create %s", wanted);
    do {
        name =
            pool_printf(all->pool, "%s.%s.%u", c->name, context_field_name[field], ++n);
        c->value[field] = pool_printf(all->pool, "%s/%s", folder, name);
    } while (access(c->value[field], F_OK) == 0);
    return env_replace_file(env_posix(), folder, name, env_fill_slice, &c->content[field],
                            error);
}

static int
add_yaml_text(yaml_document_t *d, const char *text)
{
    bool is_null = strcmp(text, "~") == 0 || strcasecmp(text, "null") == 0;
    int node = yaml_document_add_scalar(d, NULL, (const yaml_char_t *)text, -1,
                                        is_null ? YAML_DOUBLE_QUOTED_SCALAR_STYLE
                                                : YAML_ANY_SCALAR_STYLE);

    CHECK(node != 0);
    return node;
}

/* Without a text, the value is a new mapping.  Returns the value's node. */
static int
add_yaml_pair(yaml_document_t *d, int mapping, const char *name, const char *text)
{
    int value = text != NULL
                    ? add_yaml_text(d, text)
                    : yaml_document_add_mapping(d, NULL, YAML_BLOCK_MAPPING_STYLE);

    CHECK(yaml_document_append_mapping_pair(d, mapping, add_yaml_text(d, name), value));
    return value;
}

/* Returns an empty text if it would be too large. */
static struct t4_slice
encode_contexts(const struct contexts *all)
{
    uint8_t *text = pool_alloc(all->pool, contexts_format.max_bytes);
    yaml_emitter_t emitter;
    yaml_document_t d;
    size_t n = 0;
    int root, list;

    CHECK(yaml_document_initialize(&d, NULL, NULL, NULL, 1, 1) &&
          yaml_emitter_initialize(&emitter));
    root = yaml_document_add_mapping(&d, NULL, YAML_BLOCK_MAPPING_STYLE);
    if (all->current != NULL)
        add_yaml_pair(&d, root, "current", all->current);
    list = add_yaml_pair(&d, root, "contexts", NULL);
    for (const struct context *c = all->first; c != NULL; c = c->next) {
        int fields = add_yaml_pair(&d, list, c->name, NULL);

        for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
            if (c->value[i] != NULL)
                add_yaml_pair(&d, fields, context_field_name[i], c->value[i]);
    }
    yaml_emitter_set_output_string(&emitter, text, contexts_format.max_bytes, &n);
    yaml_emitter_set_unicode(&emitter, 1);
    yaml_emitter_set_width(&emitter, -1);
    if (!yaml_emitter_dump(&emitter, &d)) /* it deletes the document */
        n = 0;
    yaml_emitter_delete(&emitter);
    return slice_of(text, n);
}

t4_status
contexts_save(struct contexts *all, struct error *error)
{
    struct contexts copy = {.pool = all->pool, .path = all->path};
    struct t4_slice text;

    for (struct context *c = all->first; c != NULL; c = c->next) {
        for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
            if (c->content[i].len > 0 && save_content(all, c, i, error) != T4_OK)
                return error->status;
        if (context_check(c, error) != T4_OK)
            return error->status;
    }
    text = encode_contexts(all);
    if (text.len == 0)
        return error_set(error, T4_E_INVALID, "%s is full; remove some contexts",
                         all->path);
    /* A file that we cannot read back would stop every client command. */
    if (config_parse(text, &contexts_format, &copy, error) != T4_OK)
        return error_wrap(error, "cannot save %s", all->path);
    return env_replace_file(env_posix(), folder_of_contexts(all),
                            basename(pool_printf(all->pool, "%s", all->path)),
                            env_fill_slice, &text, error);
}

static bool
is_path_used(const struct contexts *all, const char *path)
{
    for (const struct context *c = all->first; c != NULL; c = c->next)
        for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
            if (c->value[i] != NULL && strcmp(c->value[i], path) == 0)
                return true;
    return false;
}

void
contexts_delete_files(const struct contexts *all, const struct context *old)
{
    const char *ours = pool_printf(all->pool, "%s.secrets", all->path);

    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++) {
        const char *path = old->value[i];

        if (path == NULL || is_path_used(all, path) ||
            strcmp(dirname(pool_printf(all->pool, "%s", path)), ours) != 0)
            continue;
        if (i != CONTEXT_PASSWORD_FILE)
            unlink(path);
        else if (access(path, F_OK) == 0)
            fprintf(stderr,
                    "The saved password stays in %s, because it may be the only copy\n"
                    "  delete that file when you no longer need it\n",
                    path);
    }
}
