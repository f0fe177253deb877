/*
 * settings_file.c - see settings_file.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/settings_file.h"

#include <ctype.h>
#include <sys/stat.h>

#include "cli/words.h"
#include "server/config_file.h"

struct settings_reader {
    struct pool *pool;
    struct settings_file *out;
};

/* People also write the names of flags and variables. */
static t4_status
refuse_setting(const struct config_entry *e, struct error *error)
{
    char name[CONFIG_NAME_MAX + 1];
    struct nearest near = {.word = name};
    const char *needs;

    snprintf(name, sizeof name, "%s",
             e->name + (strncmp(e->name, "T4_", 3) == 0 ? 3 : strspn(e->name, "-")));
    for (char *c = name; *c != '\0'; c++)
        *c = *c == '_' ? '-' : (char)tolower((unsigned char)*c);
    settings_offer(SETTINGS_SERVER, &near);
    needs = near.best == NULL || near.distance > 2 ? setting_refusal(name) : NULL;
    config_refuse_name(e, "setting", near.best, error);
    return needs != NULL ? error_hint(error, "it needs %s", needs) : T4_E_INVALID;
}

static t4_status
take_file_setting(void *arg, const struct config_entry *e, struct error *error)
{
    const struct settings_reader *r = arg;
    const struct setting *s = setting_find(SETTINGS_SERVER, e->name, strlen(e->name));
    const char *item = e->items;
    struct file_setting *f;
    bool takes_list;

    if (s == NULL)
        return refuse_setting(e, error);
    if (strcmp(s->name, "config") == 0)
        return error_set(error, T4_E_INVALID, "a settings file cannot include another");
    f = &r->out->setting[s - settings_table];
    takes_list =
        s->type == SETTING_LIST ||
        (s->argument != NULL && name_matches("*,* URLS NAMES ORIGINS", s->argument));
    if (takes_list && e->n_items == 0)
        return T4_OK;
    if (config_check_value(e, f->value != NULL, takes_list, error) != T4_OK)
        return T4_E_INVALID;
    /* Taken literally, it would name a new and empty database. */
    if (name_matches(PLACE_SETTINGS, s->name) && name_matches("*$[{(A-Z]*", e->value))
        return error_set(
            error, T4_E_INVALID,
            "%s contains a variable, which only a shell expands; write its value",
            s->name);
    f->line = e->line;
    f->value = pool_printf(r->pool, "%s", e->value);
    f->item = pool_alloc(r->pool, (e->n_items + 1) * sizeof *f->item);
    for (size_t i = 0; s->type == SETTING_LIST && i < e->n_items; i++) {
        if (!name_matches("?*.?*=*", item))
            return error_set(error, T4_E_INVALID, "%s takes values of the form %s",
                             s->name, s->argument);
        f->item[i] = pool_printf(r->pool, "%s", item);
        item += strlen(item) + 1;
    }
    return T4_OK;
}

t4_status
settings_file_read(struct pool *pool, const char *path, struct settings_file *out,
                   struct error *error)
{
    static const struct config_format format = {
        .max_bytes = 64 << 10, .max_entries = SETTINGS_MAX, .take = take_file_setting};
    struct stat st;

    *out = (struct settings_file){.path = path};
    out->is_public = stat(path, &st) == 0 && (st.st_mode & S_IROTH) != 0;
    if (config_read(path, &format, &(struct settings_reader){pool, out}, error) == T4_OK)
        return T4_OK;
    if (error->hint[0] == '\0')
        error_hint(error,
                   "--config takes a YAML file with lines such as \"log-level: warn\"; "
                   "t4 help run lists the names");
    return error_wrap(error, "%s", path);
}

/* Whoever types --config expects to work on that file's database. */
static void
warn_of_other_place(const struct invocation *v, const struct setting *s,
                    const char *variable)
{
    const char *value = options_variable(v->environment, s);
    const char *in_file = v->settings_file->setting[s - settings_table].value;

    if (flag_typed(v, "config") && !command_is_server(v->command) &&
        name_matches(PLACE_SETTINGS, s->name) && !flag_typed(v, s->name) &&
        value != NULL && (in_file == NULL || strcmp(value, in_file) != 0))
        command_warn(v, "%s overrides %s; unset it to work on that file's database",
                     variable, v->settings_file->path);
}

t4_status
settings_file_apply(struct invocation *v, struct error *error)
{
    const char *path = setting_word(v, "config");
    struct settings_file *file;

    if (path == NULL || path[0] == '\0' || !command_reads_setting(v->command, "config"))
        return T4_OK;
    v->settings_file = file = pool_alloc(v->pool, sizeof *file);
    if (settings_file_read(v->pool, path, file, error) != T4_OK)
        return error->status;
    for (size_t i = 0; i < settings_count; i++) {
        struct file_setting *f = &file->setting[i];
        char variable[SETTING_NAME_BYTES];

        setting_variable(settings_table[i].name, variable, sizeof variable);
        warn_of_other_place(v, &settings_table[i], variable);
        if (f->value != NULL &&
            options_variable(v->environment, &settings_table[i]) == NULL)
            f->value = words_set_variable(v, variable, f->value);
    }
    return words_reread_variables(v, error);
}
