/*
 * run_command.c - t4 run, and its --check.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <unistd.h>

#include "base/json_writer.h"
#include "cli/answer_table.h"
#include "cli/auth_command.h"
#include "cli/commands.h"
#include "cli/users_file.h"
#include "server/preflight.h"
#include "server/run.h"

struct run_flags {
    bool check;
};

/* The error leaves out the path, in whose place somebody may have written the key. */
static t4_status
check_readable(const struct run_options *o, struct error *error)
{
    static const char files[] =
        "client-tls-* client-crl-file peer-tls-* *-key-file s3-ca-bundle "
        "gcs-credentials-file initial-users script-dir";

    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const void *member = (const char *)&o->set + s->offset;

        if (o->source[i] != FROM_DEFAULT && name_matches(files, s->name) &&
            (s->type == SETTING_TEXT || s->type == SETTING_PATH) &&
            access(*(const char *const *)member, R_OK) != 0) {
            error_system(error, T4_E_IO, errno, "cannot read the file that %s names",
                         s->name);
            return error_hint(error,
                              "correct the path, or run the check as the server's user");
        }
    }
    return T4_OK;
}

/* `line` is that of the setting in the file, or 0. */
static const char *
source_text(const struct invocation *v, const struct setting *s,
            enum setting_source source, size_t line)
{
    const char *place =
        line > 0 ? pool_printf(v->pool, "%s:%zu", v->settings_file->path, line) : "";
    char name[SETTING_NAME_BYTES] = "flag";

    if (source == FROM_DEFAULT || source == FROM_FILE)
        return source == FROM_FILE ? place : "default";
    if (source == FROM_VARIABLE)
        setting_variable(s->name, name, sizeof name);
    return pool_printf(v->pool, "%s%s%s", name, line > 0 ? ", overrides " : "", place);
}

/* Of the defaults, only those that say where the server is. */
static void
print_sources(const struct invocation *v, const struct run_options *o)
{
    static const char *const heading[] = {"SETTING", "VALUE", "SOURCE", NULL};
    static const char *const sources[] = {[FROM_DEFAULT] = "default",
                                          [FROM_FILE] = "file",
                                          [FROM_VARIABLE] = "env",
                                          [FROM_FLAG] = "flag"};
    struct cells cells = {0};

    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        size_t line = v->settings_file != NULL ? v->settings_file->setting[i].line : 0;
        struct buffer value = {0}, json = {0};

        if (o->source[i] == FROM_DEFAULT &&
            !name_matches("data-dir listen metrics-addr", s->name))
            continue;
        setting_show(s, &o->set, &value);
        if (wants_json(v)) {
            jw_object(&json, NULL);
            jw_text(&json, "name", s->name);
            jw_string(&json, "value", buffer_slice(&value));
            jw_text(&json, "source", sources[o->source[i]]);
            if (line > 0)
                jw_unsigned(&json, "line", line);
            jw_object_end(&json);
            print_json(&json);
        } else {
            cells_add(&cells, "%s", s->name);
            buffer_append_u8(&value, '\0');
            cells_add(&cells, "%s", (const char *)value.data);
            cells_add(&cells, "%s", source_text(v, s, o->source[i], line));
        }
        buffer_free(&value);
    }
    if (!wants_json(v)) {
        cells_print_columns(&cells, heading);
        puts("The settings are valid. All others have their defaults.\n"
             "The store was not contacted; t4 plugin check URL tests it.");
    }
}

static int
check_only(const struct invocation *v, const struct given_settings *given)
{
    struct error error = {0};
    struct run_options o;
    t4_status status = run_options_make(given, v->environment, &o, &error);

    for (size_t i = 0; i < o.n_warnings; i++)
        command_warn(v, "%s", o.warnings[i]);
    if (status == T4_OK)
        status = check_readable(&o, &error);
    if (status == T4_OK)
        status = preflight_run(&o, &error);
    if (status == T4_OK && o.set.auth.initial_users != NULL)
        status = users_file_read(v->pool, o.set.auth.initial_users,
                                 &(struct users_file){0}, &error);
    if (status == T4_OK)
        print_sources(v, &o);
    run_options_free(&o);
    return status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_USAGE);
}

static int
run(struct invocation *v)
{
    const struct run_flags *f = v->flags;
    struct given_settings given = {
        .at = v->setting, .n = v->n_settings, .file = v->settings_file};

    if (!f->check && wants_json(v)) /* a server prints only its log */
        v->setting[given.n++] = (struct given_setting){
            setting_find(SETTINGS_SERVER, "log-format", strlen("log-format")), "json"};
    return f->check ? check_only(v, &given)
                    : server_run(&given, v->environment, auth_apply_in_server);
}

static const struct flag run_flags[] = {
    SWITCH(run_flags, check, "check",
           "validate the settings, print their sources, and exit"),
    FLAGS_END,
};

const struct command run_command = {
    .name = "run",
    .what = "serve one data directory to etcd clients",
    .usage = "[--FLAG=VALUE]...",
    .flags = run_flags,
    .flags_bytes = sizeof(struct run_flags),
    .takes = TAKES_SETTINGS,
    .run = run,
};
