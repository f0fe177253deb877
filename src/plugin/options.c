/*
 * options.c - parsing and range-checking the settings of a plugin.
 *
 * A plugin lists its options as texts (name, type, default, least and greatest value);
 * the host does the reading (base/parse.h), so that every plugin's settings are written as
 * the server's flags are, and refused alike.  Default and bounds go through the same reader.
 *
 * Entry points: options_parse(), options_free().  Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/options.h"

#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/distance.h"
#include "base/memory.h"
#include "base/parse.h"
#include "base/slice.h"

#define MAX_NAME 64
#define MAX_TEXT 65536

/* --- reading one value -------------------------------------------------------------- */

static const char *
type_form(uint32_t type)
{
    switch (type) {
    case T4_OPTION_STRING: return "a text";
    case T4_OPTION_BOOL: return "true or false";
    case T4_OPTION_INT: return "a whole number";
    case T4_OPTION_SIZE:
        return "a size such as 64 MB (kB, MB, GB, TB; without a unit: bytes)";
    case T4_OPTION_DURATION: return "a duration such as 500 ms (ms, s, min, h, d)";
    }
    return NULL;
}

/* "; 1 MB to 64 TB", as far as there are bounds. */
static const char *
range_text(const struct t4_option *o, char *text, size_t n)
{
    if (o->min != NULL && o->max != NULL)
        snprintf(text, n, ", %s to %s", o->min, o->max);
    else if (o->min != NULL)
        snprintf(text, n, ", at least %s", o->min);
    else if (o->max != NULL)
        snprintf(text, n, ", at most %s", o->max);
    else
        text[0] = '\0';
    return text;
}

/* `text` from a setting, or the default when `given` is false. */
static t4_status
parse_one(const char *plugin, const struct t4_option *o, const char *text, bool given,
          struct t4_value *out, struct error *error)
{
    bool secret = (o->flags & T4_OPTION_SECRET) != 0;
    const char *why = NULL;
    char range[160];

    if (strlen(text) > MAX_TEXT)
        why = "is longer than 64 KiB";
    else if (o->type != T4_OPTION_STRING)
        why = value_read(o->type, text, o->min, o->max, &out->number);
    if (why != NULL) {
        error_set(error, T4_E_INVALID, "setting %s.%s: %s%s%s%s %s", plugin, o->name,
                  given ? "" : "its own default ", secret ? "" : "\"",
                  secret ? "the given value" : text, secret ? "" : "\"", why);
        error_hint(error, "it takes %s%s", type_form(o->type),
                   range_text(o, range, sizeof range));
        return T4_E_INVALID;
    }
    out->text = slice_of(mem_strdup(text), strlen(text));
    return T4_OK;
}

/* --- finding the option of a setting ------------------------------------------------ */

static t4_status
refuse_unknown(const char *plugin, const struct t4_option *options, size_t n,
               const char *name, struct error *error)
{
    const struct t4_option *nearest = NULL;

    error_set(error, T4_E_INVALID, "plugin \"%s\" has no setting \"%.*s\"", plugin,
              MAX_NAME, name);
    for (size_t i = 0; i < n; i++)
        if (nearest == NULL ||
            word_distance(name, options[i].name) < word_distance(name, nearest->name))
            nearest = &options[i];
    if (nearest == NULL)
        error_hint(error, "this plugin has no settings at all: leave it out");
    else
        error_hint(error, "the nearest is %s.%s: %s", plugin, nearest->name,
                   nearest->doc != NULL ? nearest->doc : type_form(nearest->type));
    return T4_E_INVALID;
}

static const struct plugin_setting *
find_setting(const struct plugin_setting *settings, size_t n, const char *name)
{
    for (size_t i = 0; i < n; i++)
        if (strcmp(settings[i].name, name) == 0)
            return &settings[i];
    return NULL;
}

static t4_status
check_settings(const char *plugin, const struct t4_option *options, size_t n_options,
               const struct plugin_setting *settings, size_t n, struct error *error)
{
    for (size_t i = 0; i < n; i++) {
        size_t o = 0;

        while (o < n_options && strcmp(options[o].name, settings[i].name) != 0)
            o++;
        if (o == n_options)
            return refuse_unknown(plugin, options, n_options, settings[i].name, error);
        if (find_setting(settings, i, settings[i].name) != NULL) {
            error_set(error, T4_E_INVALID, "setting %s.%s is given twice", plugin,
                      settings[i].name);
            error_hint(error, "keep one of them");
            return T4_E_INVALID;
        }
    }
    return T4_OK;
}

/* --- all options -------------------------------------------------------------------- */

t4_status
options_parse(const char *plugin, const struct t4_option *options, size_t n_options,
              const struct plugin_setting *settings, size_t n_settings,
              struct t4_values *out, struct error *error)
{
    struct t4_value *value;
    t4_status st;

    *out = (struct t4_values){.size = sizeof *out};
    st = check_settings(plugin, options, n_options, settings, n_settings, error);
    if (st != T4_OK)
        return st;

    value = mem_zalloc(n_options * sizeof *value);
    out->value = value;
    out->n = (uint32_t)n_options;
    for (size_t i = 0; i < n_options; i++) {
        const struct t4_option *o = &options[i];
        const struct plugin_setting *s = find_setting(settings, n_settings, o->name);
        const char *text = s != NULL ? s->value : o->default_value;

        if (type_form(o->type) == NULL) {
            st =
                error_set(error, T4_E_UNSUPPORTED,
                          "option %s.%s is of a type (%u) that this server does not know",
                          plugin, o->name, o->type);
            error_hint(error, "use a newer server or an older build of the plugin");
            goto fail_values;
        }
        if (s == NULL && (o->flags & T4_OPTION_REQUIRED)) {
            st = error_set(error, T4_E_INVALID, "setting %s.%s is missing", plugin,
                           o->name);
            error_hint(error, "it takes %s; %s", type_form(o->type),
                       o->doc != NULL ? o->doc : "it has no default");
            goto fail_values;
        }
        if (text == NULL)
            continue; /* optional and without a default: an empty slice without data */
        st = parse_one(plugin, o, text, s != NULL, &value[i], error);
        if (st != T4_OK)
            goto fail_values;
    }
    return T4_OK;

fail_values:
    options_free(out);
    return st;
}

void
options_free(struct t4_values *values)
{
    for (uint32_t i = 0; i < values->n; i++) {
        struct t4_slice text = values->value[i].text;

        if (text.data != NULL)
            explicit_bzero((void *)(uintptr_t)text.data, text.len);
        mem_free((void *)(uintptr_t)text.data);
    }
    mem_free((void *)(uintptr_t)values->value);
    *values = (struct t4_values){.size = sizeof *values};
}
