/*
 * options.c - reads the settings of `t4 run` from flags, environment and defaults.
 *
 * We first find each setting's text and source, and only then parse the texts. A bad
 * value is therefore refused the same way from any source. options_make.c then derives
 * whatever depends on several settings.
 *
 * Values of --plugin-option may be secrets, so no message prints them (I14).
 *
 * Entry points: run_options_make(), run_options_free(). Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/options_int.h"

#include <string.h>

#include "base/env/file.h"
#include "base/flag_names.h"
#include "base/log.h"
#include "base/memory.h"

/* --- helpers ------------------------------------------------------------------------ */

void
options_warn(struct run_options *o, const char *format, ...)
{
    char text[512];

    if (o->n_warnings == MAX_WARNINGS)
        return;
    format_arguments(text, format);
    o->warnings[o->n_warnings++] = mem_strdup(text);
}

static struct found *
options_found(struct options_reader *r, const struct setting *s)
{
    return &r->found[s - settings_table];
}

const struct setting *
options_named(const char *name)
{
    return setting_find(SETTINGS_SERVER, name, strlen(name));
}

bool
options_is_default(struct options_reader *r, const char *name)
{
    return options_found(r, options_named(name))->source == FROM_DEFAULT;
}

char *
options_keep(struct run_options *o, char *text)
{
    return o->texts[o->n_texts++] = text;
}

void
run_options_configure_log(const struct run_options *o)
{
    log_configure((enum log_level)o->set.process.log_level,
                  o->set.process.log_format == LOG_FORM_JSON ? LOG_FORMAT_JSON
                                                             : LOG_FORMAT_TEXT);
}

bool
directory_has(const char *dir, const char *name)
{
    return env_has_file(env_posix(), dir, name);
}

/* --- finding the texts -------------------------------------------------------------- */

/* List values may be secrets, so the error does not quote them. */
static t4_status
add_to_list(struct options_reader *r, const struct setting *s, const char *text)
{
    const char *why = setting_set(s, text, &r->out->set);

    if (why == NULL)
        return T4_OK;
    error_set(r->error, T4_E_INVALID, "--%s: %s", s->name, why);
    return error_hint(r->error, "give fewer");
}

static t4_status
read_given(struct options_reader *r, const struct given_settings *given)
{
    t4_status st = T4_OK;

    for (size_t i = 0; i < given->n && st == T4_OK; i++) {
        const struct given_setting *g = &given->at[i];
        const char *earlier = options_found(r, g->setting)->text;

        if (earlier != NULL && strcmp(earlier, g->value) != 0 &&
            g->setting->type != SETTING_LIST)
            options_warn(r->out,
                         "--%s is given more than once, and only the last value counts",
                         g->setting->name);
        *options_found(r, g->setting) = (struct found){g->value, FROM_FLAG};
        if (g->setting->type == SETTING_LIST)
            st = add_to_list(r, g->setting, g->value);
    }
    return st;
}

/* Orchestrators set T4_SERVICE_HOST, T4_PORT and the like for a service named t4. */
bool
options_is_service_link(const char *name, const char *value)
{
    return strstr(name, "_SERVICE_HOST") != NULL ||
           strstr(name, "_SERVICE_PORT") != NULL || strstr(name, "_PORT_") != NULL ||
           strncmp(value, "tcp://", 6) == 0 || strncmp(value, "udp://", 6) == 0;
}

bool
run_options_is_client_variable(const char *name)
{
    return name_matches(
        "T4_ENDPOINTS T4_CACERT T4_CERT T4_KEY T4_KEY_PASSWORD_FILE T4_USER "
        "T4_PASSWORD T4_PASSWORD_FILE T4_JWT_TOKEN T4_TOKEN_FILE T4_DATABASE "
        "T4_KUBEADM T4_KUBEADM_DIR T4_CONTEXT",
        name);
}

/* Refuses a T4_* variable for a feature that we lack, and warns about unknown ones. */
static t4_status
check_variable(struct options_reader *r, const char *entry)
{
    const char *equals = strchr(entry, '=');
    char name[SETTING_NAME_BYTES], variable[SETTING_NAME_BYTES + 4];
    struct nearest near = {.word = name};
    const char *needs;
    size_t n;

    if (strncmp(entry, "T4_", 3) != 0 || equals == NULL || equals[1] == '\0' ||
        strncmp(entry, "T4_TEST_", 8) == 0)
        return T4_OK;
    n = (size_t)(equals - entry) - 3;
    if (n >= sizeof name)
        return T4_OK;
    for (size_t i = 0; i < n; i++) {
        char c = entry[3 + i];

        name[i] = c == '_' ? '-' : c >= 'A' && c <= 'Z' ? (char)(c - 'A' + 'a') : c;
    }
    name[n] = '\0';
    snprintf(variable, sizeof variable, "%.*s", (int)(equals - entry), entry);
    if (options_named(name) != NULL || run_options_is_client_variable(variable) ||
        options_is_service_link(variable, equals + 1))
        return T4_OK;
    needs = setting_refusal(name);
    if (needs != NULL) {
        error_set(r->error, T4_E_INVALID, "the variable %s needs %s", variable, needs);
        return error_hint(r->error, "unset %s", variable);
    }
    if (r->out->backends.for_command) /* it knows its own variables */
        return T4_OK;
    settings_offer(SETTINGS_SERVER, &near);
    if (near.best != NULL) {
        char meant[SETTING_NAME_BYTES];

        setting_variable(near.best, meant, sizeof meant);
        options_warn(r->out,
                     "the variable %s is not known and has no effect; did you mean %s?",
                     variable, meant);
    } else {
        options_warn(r->out, "the variable %s is not known and has no effect", variable);
    }
    return T4_OK;
}

/* In a variable, commas separate the values of a list. */
static t4_status
read_list_variable(struct options_reader *r, const struct setting *s, const char *text)
{
    char *rest = options_keep(r->out, mem_strdup(text)), *one;
    t4_status st = T4_OK;

    while (st == T4_OK && (one = strsep(&rest, ",")) != NULL)
        st = add_to_list(r, s, value_trim(one));
    return st;
}

const char *
options_variable(char *const *environment, const struct setting *s)
{
    const char *names[] = {s->name, setting_alias(SETTINGS_SERVER, s)}, *value = NULL;
    char variable[SETTING_NAME_BYTES];

    for (size_t i = 0; i < 2 && value == NULL && names[i] != NULL; i++) {
        setting_variable(names[i], variable, sizeof variable);
        value = environment_value(environment, variable);
    }
    return value;
}

static t4_status
read_from_file(struct options_reader *r, const struct setting *s,
               const struct file_setting *f)
{
    t4_status st = T4_OK;

    *options_found(r, s) = (struct found){f->value, FROM_FILE};
    for (size_t i = 0; s->type == SETTING_LIST && st == T4_OK && f->item[i] != NULL; i++)
        st = add_to_list(r, s, f->item[i]);
    return st;
}

static t4_status
read_variables(struct options_reader *r, const struct given_settings *given)
{
    const struct setting *url =
        setting_find(SETTINGS_SERVER, "object-store", strlen("object-store"));
    /* A command gets its server's variables, and t4 recover prints commands with a URL. */
    bool has_url = given->for_command && options_found(r, url)->source == FROM_FLAG;
    t4_status st = T4_OK;

    for (char *const *entry = r->environment; *entry != NULL && st == T4_OK; entry++)
        st = check_variable(r, *entry);
    for (size_t i = 0; i < settings_count && st == T4_OK; i++) {
        const struct setting *s = &settings_table[i];
        const char *value = options_variable(r->environment, s);
        bool is_in_file = r->file != NULL && r->file->setting[i].value == value;

        if (r->found[i].source == FROM_FLAG || value == NULL ||
            (s->takers & SETTINGS_SERVER) == 0)
            continue;
        if (has_url && name_matches("s3-bucket s3-prefix gcs-bucket gcs-prefix", s->name))
            continue;
        if (given->own_store &&
            name_matches("object-store s3-bucket s3-prefix gcs-bucket gcs-prefix",
                         s->name)) {
            options_warn(r->out,
                         "--data-dir has its own store, so the %s for --%s has no effect",
                         is_in_file ? "file's value" : "variable", s->name);
            continue;
        }
        if (is_in_file) {
            st = read_from_file(r, s, &r->file->setting[i]);
            continue;
        }
        r->found[i] = (struct found){value, FROM_VARIABLE};
        if (s->type == SETTING_LIST)
            st = read_list_variable(r, s, value);
    }
    return st;
}

/* --- reading the texts -------------------------------------------------------------- */

/* Reports an invalid value with its source, the reason and the valid values. */
static t4_status
refuse_value(struct options_reader *r, const struct setting *s, const char *why)
{
    const struct found *f = options_found(r, s);
    const char *text = f->text != NULL ? f->text : s->default_text;
    /* t4 etcd has etcd's defaults for these. */
    const char *usual =
        r->out->etcd != NULL &&
                name_matches("data-dir listen metrics-addr elections", s->name)
            ? NULL
            : s->default_text;
    char where[SETTING_NAME_BYTES + 4], valid[160];
    struct buffer shown = {0};

    if (f->source == FROM_VARIABLE)
        setting_variable(s->name, where, sizeof where);
    else
        snprintf(where, sizeof where, "%s%s", f->source == FROM_FILE ? "" : "--",
                 s->name);
    setting_valid(s, valid, sizeof valid);
    if (text != NULL && text[0] != '\0')
        setting_show_text(s, text, &shown);
    buffer_append_u8(&shown, '\0');
    error_set(r->error, T4_E_INVALID, "%s: \"%.160s\" %s", where,
              (const char *)shown.data, why);
    buffer_free(&shown);
    if (f->source == FROM_FILE)
        error_wrap(r->error, "%s: line %zu", r->file->path,
                   r->file->setting[s - settings_table].line);
    return error_hint(r->error, "valid: %s%s%s", valid, usual != NULL ? "; default " : "",
                      usual != NULL ? usual : "");
}

t4_status
options_refuse(struct options_reader *r, const char *name, const char *why)
{
    return refuse_value(r, options_named(name), why);
}

static t4_status
read_values(struct options_reader *r)
{
    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        const char *why;

        r->out->source[i] = r->found[i].source;
        if (r->found[i].source == FROM_DEFAULT || s->type == SETTING_LIST)
            continue;
        why = setting_set(s, r->found[i].text, &r->out->set);
        if (why != NULL)
            return refuse_value(r, s, why);
    }
    return T4_OK;
}

/* A refusal is printed, so the log does not do this for it. */
static void
rename_flags(struct error *error)
{
    const struct error old = *error;
    struct renamed_text room;

    snprintf(error->message, sizeof error->message, "%.511s",
             flag_names_apply(old.message, &room));
    error_hint(error, "%s", flag_names_apply(old.hint, &room));
}

t4_status
run_options_make(const struct given_settings *given, char *const *environment,
                 struct run_options *out, struct error *error)
{
    struct options_reader r = {
        .out = out, .environment = environment, .file = given->file, .error = error};
    t4_status st;

    *out = (struct run_options){.backends.other_store = given->other_store,
                                .backends.for_command = given->for_command,
                                .etcd = given->etcd};
    settings_default(&out->set);
    options_warn_public(&r);
    st = read_given(&r, given);
    if (st == T4_OK)
        st = read_variables(&r, given);
    if (st == T4_OK)
        st = read_values(&r);
    if (st == T4_OK && given->etcd != NULL && out->set.process.config != NULL)
        st =
            options_refuse(&r, "config", "is only for t4 run; t4 etcd has --config-file");
    if (st == T4_OK)
        st = options_make(&r);
    if (st != T4_OK)
        rename_flags(error);
    return st;
}

void
run_options_free(struct run_options *o)
{
    mem_free(o->followed[0]);
    mem_free(o->followed[1]);
    for (size_t i = 0; i < o->n_warnings; i++)
        mem_free(o->warnings[i]);
    for (size_t i = 0; i < o->n_texts; i++)
        mem_free(o->texts[i]);
    mem_free(o->changed);
    backends_options_free(&o->backends);
    *o = (struct run_options){0};
}
