/*
 * plugin_command.c - t4 plugin list and t4 plugin check.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <dirent.h>
#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>

#include "base/encode.h"
#include "base/env/env.h"
#include "base/env/text.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "base/settings/settings.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/words.h"
#include "plugin/object/object.h"
#include "plugin/plugin.h"
#include "server/run.h"
#include "tools/check/check.h"

#define MAX_PLUGINS 1024
#define MAX_LINE 65536

struct plugin_flags {
    const char *plugin_dir, *dir, *samples;
    struct text_list settings;
    int64_t rounds, seed;
    bool allow_refused_keys;
};

/* --- settings ----------------------------------------------------------------------- */

/* Reads the first line of a file or pipe, which keeps secrets off the command line. */
static char *
read_line(struct pool *pool, const char *path, struct error *error)
{
    struct text_reader r = {.in = fopen(path, "re"), .name = path, .most = MAX_LINE};
    struct buffer line = {0};
    char *text = NULL;
    t4_status status;

    if (r.in == NULL) {
        error_set(error, T4_E_INVALID, "cannot read %s: %s", path, strerror(errno));
        error_hint(error, "--set=PLUGIN.NAME=@FILE takes the first line of FILE");
        return NULL;
    }
    buffer_reserve(&line, MAX_LINE + 8); /* a realloc would leave the secret behind */
    status = text_next(&r, &line, error);
    if (status == T4_E_NOTFOUND)
        error_set(error, T4_E_INVALID, "%s is empty", path);
    if (status == T4_OK)
        text = pool_copy(pool, buffer_slice(&line));
    explicit_bzero(line.data, line.capacity);
    buffer_free(&line);
    fclose(r.in);
    return text;
}

/* Parses "s3.region=x". The value may be a secret. */
static t4_status
read_setting(struct pool *pool, const char *text, struct plugin_setting *out,
             struct error *error)
{
    const char *equals = strchr(text, '='), *dot = strchr(text, '.');
    char *name;

    if (equals == NULL || dot == NULL || dot > equals || dot == text) {
        error_set(error, T4_E_INVALID, "--set is not of the form PLUGIN.NAME=VALUE");
        return error_hint(error, "for example: --set=s3.region=eu-west-1");
    }
    name = pool_copy(pool, slice_of(text, (size_t)(equals - text)));
    *out = (struct plugin_setting){name, equals + 1};
    if (equals[1] == '@')
        out->value = read_line(pool, equals + 2, error);
    return out->value != NULL ? T4_OK : T4_E_INVALID;
}

/* Appends what the flags and variables of t4 run say about the plugins of `url`.  --set goes first. */
static void
add_store_settings(const struct invocation *v, const char *url,
                   struct plugin_setting *all, size_t *n)
{
    static const char seal[] = "object-store-encryption";

    for (const struct setting *s = settings_table; s < settings_table + settings_count;
         s++) {
        const char *value = setting_word(v, s->name);
        bool is_seal = strncmp(s->name, seal, strlen(seal)) == 0, is_used;
        char *name;

        if (value == NULL || s->type == SETTING_LIST ||
            !command_reads_setting(v->command, s->name) ||
            strcmp(s->name, "plugin-dir") == 0)
            continue;
        name = pool_printf(v->pool, "%s%s", is_seal ? "seal" : "",
                           s->name + (is_seal ? strlen(seal) : 0));
        for (char *dash, mark = '.'; (dash = strchr(name, '-')) != NULL; mark = '_')
            *dash = mark;
        is_used = object_url_names(url, name, strcspn(name, "."));
        for (size_t i = 0; i < *n; i++)
            is_used &= strcmp(all[i].name, name) != 0;
        if (is_used)
            all[(*n)++] = (struct plugin_setting){name, value};
        else if (flag_typed(v, s->name))
            command_warn(
                v, "--%s has no effect: --set replaces it, or its plugin is not checked",
                s->name);
    }
}

/* --- t4 plugin list ----------------------------------------------------------------- */

static void
print_roles(const struct t4_plugin *d)
{
    for (size_t i = 0; i < d->n_roles; i++) {
        const struct t4_role *r = &d->roles[i];

        switch (r->kind) {
        case T4_ROLE_OBJECT: {
            struct t4_object_ops ops = {0};
            uint32_t size;

            memcpy(&size, r->ops, sizeof size);
            memcpy(&ops, r->ops, size < sizeof ops ? size : sizeof ops);
            if (ops.caps & T4_OBJECT_WRAPS)
                printf("  object store, a wrapper: %s+URL\n", r->name);
            else
                printf("  object store: %s://...\n", r->name);
            break;
        }
        case T4_ROLE_ENGINE: printf("  storage engine: %s\n", r->name); break;
        case T4_ROLE_AUTH: printf("  auth: %s\n", r->name); break;
        case T4_ROLE_LANGUAGE: printf("  script language: %s\n", r->name); break;
        case T4_ROLE_FORMAT: printf("  value format: %s\n", r->name); break;
        default: printf("  role of kind %u: %s\n", r->kind, r->name);
        }
    }
}

static const char *
option_type(const struct t4_option *o)
{
    static const char *const types[] = {"", "TEXT", "BOOL", "NUMBER", "SIZE", "DURATION"};

    return types[o->type <= 5 ? o->type : 0];
}

static const char *
or_dash(const char *text)
{
    return text != NULL ? text : "-";
}

static void
print_options(const struct t4_plugin *d)
{
    for (size_t i = 0; i < d->n_options; i++) {
        const struct t4_option *o = &d->options[i];

        printf("  %s.%s=%s", d->name, o->name, option_type(o));
        if (o->flags & T4_OPTION_SECRET)
            fputs(" (secret)", stdout);
        if (o->flags & T4_OPTION_REQUIRED)
            fputs(" (required)", stdout);
        if (o->default_value != NULL && o->default_value[0] != '\0')
            printf(" (default %s)", o->default_value);
        printf("\n      %s\n", o->doc != NULL ? o->doc : "");
    }
}

static void
add_optional_text(struct buffer *b, const char *name, const char *text)
{
    if (text != NULL)
        jw_text(b, name, text);
}

static void
print_plugin_json(const char *dir, const struct t4_plugin *d)
{
    static const char *const kinds[] = {"other",
                                        [T4_ROLE_OBJECT] = "object_store",
                                        [T4_ROLE_ENGINE] = "storage_engine",
                                        [T4_ROLE_AUTH] = "auth",
                                        [T4_ROLE_LANGUAGE] = "language",
                                        [T4_ROLE_FORMAT] = "value_format"};
    struct buffer b = {0};

    jw_object(&b, NULL);
    jw_text(&b, "name", d->name);
    jw_text(&b, "dir", dir);
    jw_printf(&b, "abi", "%u.%u", d->abi_major, d->abi_minor);
    add_optional_text(&b, "version", d->version);
    add_optional_text(&b, "license", d->license);
    add_optional_text(&b, "summary", d->summary);
    jw_array(&b, "roles");
    for (size_t i = 0; i < d->n_roles; i++) {
        const struct t4_role *r = &d->roles[i];

        jw_object(&b, NULL);
        add_optional_text(&b, "kind",
                          kinds[r->kind < sizeof kinds / sizeof *kinds ? r->kind : 0]);
        add_optional_text(&b, "name", r->name);
        jw_object_end(&b);
    }
    jw_array_end(&b);
    jw_array(&b, "options");
    for (size_t i = 0; i < d->n_options; i++) {
        const struct t4_option *o = &d->options[i];

        jw_object(&b, NULL);
        jw_text(&b, "name", o->name);
        jw_text(&b, "type", option_type(o));
        jw_bool(&b, "secret", (o->flags & T4_OPTION_SECRET) != 0);
        jw_bool(&b, "required", (o->flags & T4_OPTION_REQUIRED) != 0);
        add_optional_text(&b, "default", o->default_value);
        add_optional_text(&b, "help", o->doc);
        jw_object_end(&b);
    }
    jw_array_end(&b);
    jw_object_end(&b);
    print_json(&b);
}

static int
compare_names(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Names of the .so files; the caller frees each. */
static size_t
find_plugins(const char *dir, char *names[MAX_PLUGINS])
{
    DIR *folder = opendir(dir);
    struct dirent *entry;
    size_t n = 0;

    if (folder == NULL)
        return 0;
    while ((entry = readdir(folder)) != NULL && n < MAX_PLUGINS) {
        size_t length = strlen(entry->d_name);

        if (length <= 3 || strcmp(entry->d_name + length - 3, ".so") != 0)
            continue;
        names[n] = mem_strdup(entry->d_name);
        names[n++][length - 3] = '\0';
    }
    closedir(folder);
    qsort(names, n, sizeof names[0], compare_names);
    return n;
}

/* Describes the plugin without starting it, because it may have required settings. */
static bool
print_plugin(const char *dir, const char *name)
{
    struct error error = {0};
    struct plugin *p;

    if (plugin_describe(dir, name, &p, &error) != T4_OK) {
        if (PRINT_FACTS(TEXT_FACT("name", name), TEXT_FACT("error", error.message)))
            return false;
        printf("%s: %s\n", name, error.message);
        if (error.hint[0] != '\0')
            printf("  %s\n", error.hint);
        return false;
    }
    if (output_is_json()) {
        print_plugin_json(dir, plugin_descriptor(p));
    } else {
        printf("%s %s (ABI %u.%u, %s): %s\n", name,
               or_dash(plugin_descriptor(p)->version), plugin_descriptor(p)->abi_major,
               plugin_descriptor(p)->abi_minor, or_dash(plugin_descriptor(p)->license),
               or_dash(plugin_descriptor(p)->summary));
        print_roles(plugin_descriptor(p));
        print_options(plugin_descriptor(p));
    }
    plugin_unload(p);
    return true;
}

static int
list_plugins(struct invocation *v)
{
    const struct plugin_flags *w = v->flags;
    char folder[4096];
    const char *dir = plugin_folder(w->plugin_dir, folder, sizeof folder);
    char *names[MAX_PLUGINS];
    size_t n = find_plugins(dir, names);
    int status = EXIT_OK;

    if (!output_is_json())
        printf("plugins in %s\n", dir);
    if (n == 0) {
        fprintf(stderr,
                "t4 plugin list: no plugin in %s\n  --plugin-dir names another "
                "folder\n",
                dir);
        status = EXIT_FAILED;
    }
    for (size_t i = 0; i < n; i++) {
        if (!print_plugin(dir, names[i]))
            status = EXIT_FAILED;
        mem_free(names[i]);
    }
    return status;
}

/* --- t4 plugin check ---------------------------------------------------------------- */

/*
 * Splits "DIR/NAME.so" or "NAME.so" into a name and a folder, which the caller frees.
 * Returns NULL if `target` has neither form.
 */
static char *
name_of_file(const char *target, char **dir)
{
    size_t n = strlen(target);
    const char *slash = strrchr(target, '/');
    char *name;

    *dir = NULL;
    if (n <= 3 || strcmp(target + n - 3, ".so") != 0)
        return NULL;
    name = mem_strdup(slash != NULL ? slash + 1 : target);
    name[strlen(name) - 3] = '\0';
    *dir = mem_strdup(slash != NULL ? target : ".");
    if (slash != NULL)
        (*dir)[slash == target ? 1 : slash - target] = '\0';
    return name;
}

/* A plugin by its name, or by its file. */
static int
check_named(const struct invocation *v, struct check_options *options)
{
    const char *target = v->word[0];
    char *dir, *name = name_of_file(target, &dir);
    int status;

    if (name == NULL && strchr(target, '/') != NULL)
        status = misused(v, "give the plugin's name, or its file NAME.so",
                         "no plugin is called \"%.128s\"", target);
    else if (name != NULL && options->plugin_dir != NULL)
        status =
            misused(v, "remove one of them",
                    "a folder is given twice, by --plugin-dir and by \"%.128s\"", target);
    else {
        if (name != NULL)
            options->plugin_dir = dir;
        status =
            check_plugin(name != NULL ? name : target, options) ? EXIT_OK : EXIT_FAILED;
    }
    mem_free(name);
    mem_free(dir);
    return status;
}

/* A missing member is empty, as in protobuf's JSON. */
static bool
read_bytes(struct pool *pool, const json_t *text, struct t4_slice *out)
{
    struct buffer bytes = {0};
    bool is_valid =
        text == NULL || (json_is_string(text) &&
                         base64_decode(&bytes, slice_str(json_string_value(text))));

    *out = slice_of(pool_copy(pool, buffer_slice(&bytes)), bytes.len);
    buffer_free(&bytes);
    return is_valid;
}

static t4_status
read_samples(struct pool *pool, const char *path, struct check_options *options,
             struct error *error)
{
    struct buffer text = {0};
    t4_status status = text_read_file(path, path, &text, error) == T4_OK
                           ? text_check_json(buffer_slice(&text), path, error)
                           : error->status;
    /* The header's IDs are unsigned, and may be too large for jansson's integers. */
    json_t *all = status == T4_OK ? json_loadb((const char *)text.data, text.len,
                                               JSON_DECODE_INT_AS_REAL, NULL)
                                  : NULL;
    const json_t *kvs = json_object_get(all, "kvs");
    size_t n = json_array_size(kvs);
    struct t4_row *rows = pool_alloc(pool, (n + 1) * sizeof *rows);
    bool is_valid = n > 0;

    for (size_t i = 0; i < n && is_valid; i++) {
        const json_t *kv = json_array_get(kvs, i);

        rows[i] = (struct t4_row){.create_revision = 2, .mod_revision = 2, .version = 1};
        is_valid = read_bytes(pool, json_object_get(kv, "key"), &rows[i].key) &&
                   read_bytes(pool, json_object_get(kv, "value"), &rows[i].value) &&
                   rows[i].key.len > 0;
    }
    json_decref(all);
    buffer_free(&text);
    options->samples = rows;
    options->n_samples = n;
    if (status != T4_OK || is_valid)
        return status;
    error_set(error, T4_E_INVALID, "%s is not a list of keys and values", path);
    return error_hint(error, "make it with t4 get --prefix --write-out=json PREFIX");
}

static int
check(struct invocation *v)
{
    const struct plugin_flags *w = v->flags;
    struct env *env = env_posix();
    struct plugin_setting *settings =
        pool_alloc(v->pool, (w->settings.n + settings_count) * sizeof *settings);
    struct check_options options = {.env = env,
                                    .out = stdout,
                                    .json = output_is_json(),
                                    .plugin_dir = w->plugin_dir,
                                    .settings = settings,
                                    .n_settings = w->settings.n,
                                    .rounds = (unsigned)w->rounds,
                                    .dir = w->dir,
                                    .seed = (uint64_t)w->seed,
                                    .allow_refused_keys = w->allow_refused_keys};
    struct error error = {0};

    if (w->dir != NULL && w->dir[0] != '/')
        return misused(v, "valid: an absolute path", "invalid value \"%.128s\" for --dir",
                       w->dir);
    for (size_t i = 0; i < w->settings.n; i++)
        if (read_setting(v->pool, w->settings.text[i], &settings[i], &error) != T4_OK)
            return complain(v, &error, EXIT_USAGE);
    add_store_settings(v, v->word[0], settings, &options.n_settings);
    if (w->samples != NULL &&
        read_samples(v->pool, w->samples, &options, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (!flag_given(v, "seed")) {
        env->random(env->state, &options.seed, sizeof options.seed);
        options.seed >>= 33;
    }
    if (strstr(v->word[0], "://") != NULL)
        return check_object_store(v->word[0], &options) ? EXIT_OK : EXIT_FAILED;
    if (strcmp(v->word[0], "memory") == 0)
        return check_memory_engine(&options) ? EXIT_OK : EXIT_FAILED;
    return check_named(v, &options);
}

/* --- the commands ------------------------------------------------------------------- */

static const struct flag list_flags[] = {
    FLAG(plugin_flags, plugin_dir, "plugin-dir", PATH, "DIR",
         "plugin folder (T4_PLUGIN_DIR); the default is that of t4 run"),
    FLAGS_END,
};

static const struct command list_command = {
    .name = "list",
    .what = "print each plugin with its version, roles and settings",
    .usage = "[--plugin-dir=DIR]",
    .text =
        "Only each plugin's descriptor function runs. The exit status is 1 if a plugin\n"
        "cannot be loaded, or there is none.\n",
    .flags = list_flags,
    .flags_bytes = sizeof(struct plugin_flags),
    .run = list_plugins,
};

static const struct flag check_flags[] = {
    FLAG(plugin_flags, plugin_dir, "plugin-dir", PATH, "DIR",
         "folder to search for plugins before that of t4 run"),
    FLAG(plugin_flags, settings, "set", LIST, "PLUGIN.NAME=VALUE",
         "a plugin setting; may be repeated. For secrets, a VALUE of @FILE reads the "
         "first line of that file"),
    FLAG(plugin_flags, settings, "plugin-option", LIST, "PLUGIN.NAME=VALUE", NULL),
    FLAG(plugin_flags, rounds, "rounds", NUMBER, "N",
         "rounds of each race; also scales an engine's random history and crash tests",
         .default_text = "50", .valid = "1 to 100000"),
    FLAG(plugin_flags, dir, "dir", PATH, "DIR",
         "absolute path under which to create a storage engine's folder; the default is "
         "TMPDIR, or /tmp"),
    FLAG(plugin_flags, seed, "seed", NUMBER, "N",
         "seed for random histories and permissions; by default a new one is chosen and "
         "printed",
         .valid = "0 or more"),
    FLAG(plugin_flags, samples, "samples", PATH, "FILE",
         "keys and values for a value format, as t4 get --write-out=json prints them"),
    SWITCH(
        plugin_flags, allow_refused_keys, "allow-refused-keys",
        "an object store may refuse awkward keys, such as an \"a\" beside an \"a/b\", as "
        "long as it says so"),
    FLAGS_END,
};

static const struct command check_command = {
    .name = "check",
    .what = "check that a plugin keeps the contract of t4_plugin.h",
    .usage = "[--FLAG=VALUE]... URL|NAME|FILE",
    .text =
        "Give an object store by its URL (file:///path, s3://bucket/prefix,\n"
        "gs://bucket/prefix, az://account/container/prefix, fault+URL). The checks\n"
        "run under a random prefix t4-check-.../ and clean up afterwards.\n\n"
        "Give a plugin by its NAME or FILE (./name.so). The checks cover its "
        "descriptor,\n"
        "its exported symbols, its auth roles, value formats and storage engines.\n"
        "The NAME memory means the built-in engine.\n\n"
        "Prints one TAP line per rule. The exit status is 1 if any rule fails. For an\n"
        "object store, the last line says whether it is safe for a cluster, for one\n"
        "server only, or not at all.\n",
    .flags = check_flags,
    .flags_bytes = sizeof(struct plugin_flags),
    .takes = TAKES_SETTINGS,
    .unused = "data-dir object-store object-store-timeout branch* parent-* next-* "
              "*-bucket *-prefix config",
    .least = 1,
    .most = 1,
    .run = check,
};

const struct command plugin_command = {
    .name = "plugin",
    .what = "list plugins, or check one (t4 plugin check)",
    .subcommand = (const struct command *const[]){&list_command, &check_command, NULL},
};
