/*
 * decode.c - loads a command's value formats, and describes changes.  See decode.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/decode.h"

#include <inttypes.h>
#include <unistd.h>

#include "base/encode.h"
#include "base/json_writer.h"
#include "base/parse.h"
#include "cli/answer_print.h"
#include "cli/client_command.h"
#include "cli/words.h"
#include "server/run.h"

#define NOTICED_MAX 1000 /* binary values that we look at for a hint */

/* --- loading ------------------------------------------------------------------------ */

bool
is_format_setting(const char *name)
{
    return name_matches("value-formats plugin-dir plugin-option", name);
}

/* The command's own flag, or else the setting of t4 run, or else the variable. */
static const char *
setting_text(const struct invocation *v, const char *own, const char *name,
             const char *variable)
{
    for (size_t i = v->n_settings; own == NULL && i-- > 0;)
        if (strcmp(v->setting[i].setting->name, name) == 0)
            own = v->setting[i].value;
    return own != NULL ? own : environment_value(v->environment, variable);
}

static struct text_list
plugin_options(const struct invocation *v, const struct decode_flags *f)
{
    const char *variable = environment_value(v->environment, "T4_PLUGIN_OPTION");
    struct text_list list = {0};
    char *rest = variable != NULL ? pool_copy(v->pool, slice_str(variable)) : NULL;

    if (f->plugin_options.n > 0)
        return f->plugin_options;
    list.text = pool_alloc(v->pool, (v->n_settings + slice_of_flag(variable).len + 1) *
                                        sizeof *list.text);
    for (size_t i = 0; i < v->n_settings; i++)
        if (strcmp(v->setting[i].setting->name, "plugin-option") == 0)
            list.text[list.n++] = v->setting[i].value;
    if (list.n == 0)
        while (rest != NULL)
            list.text[list.n++] = value_trim(strsep(&rest, ","));
    return list;
}

static bool
is_for_format(const char *option, const char *names)
{
    size_t n = strcspn(option, ".");

    return value_list_has(names, slice_of(option, n)) && option[n] == '.' &&
           strchr(option, '=') != NULL;
}

static const char *
format_names(const struct decoding *d)
{
    return setting_text(d->v, d->flags->formats, "value-formats", "T4_VALUE_FORMATS");
}

static t4_status
load(struct decoding *d, struct error *error)
{
    const struct invocation *v = d->v;
    const struct decode_flags *f = d->flags;
    const char *names = format_names(d);
    struct text_list options = plugin_options(v, f);
    struct plugin_setting *settings =
        pool_alloc(v->pool, (options.n + 1) * sizeof *settings);
    size_t n = 0;

    for (size_t i = 0; i < options.n; i++) {
        char *text = pool_copy(v->pool, slice_str(options.text[i])),
             *name = strsep(&text, "=");

        /* The variable and the settings may also be meant for a store's plugin. */
        if (is_for_format(options.text[i], names != NULL ? names : FORMATS_DEFAULT)) {
            settings[n++] = (struct plugin_setting){name, text};
            if (strcmp(strchr(name, '.'), ".prefix") == 0)
                d->etcd_prefix = text;
        } else if (f->plugin_options.n > 0 && flag_typed(v, "plugin-option")) {
            error_set(error, T4_E_INVALID,
                      "\"%.64s\" does not set an option of a value format", name);
            return error_hint(error, "write --plugin-option=FORMAT.NAME=VALUE");
        }
    }
    d->has_options = n > 0;
    return formats_load(setting_text(v, f->plugin_dir, "plugin-dir", "T4_PLUGIN_DIR"),
                        names, settings, n, &d->formats, error);
}

/* Even a request for plain keys needs it, to know which of them are objects. */
static bool
names_prefix(const struct invocation *v, const struct decode_flags *f)
{
    struct text_list options = plugin_options(v, f);

    for (size_t i = 0; i < options.n; i++)
        if (slice_has_prefix(slice_str(options.text[i]),
                             slice_str(FORMATS_DEFAULT ".prefix=")))
            return true;
    return false;
}

void
decoding_use_prefix(struct decoding *d, struct t4_slice prefix)
{
    struct formats *own = NULL;

    if (d->formats != NULL && d->loaded == NULL)
        formats_with_prefix(d->formats, prefix, &own, &(struct error){0});
    if (own == NULL)
        return;
    d->loaded = d->formats;
    d->own.formats = d->formats = own;
}

/* etcd and some proxies refuse the call.  But a slow server may have a prefix, which masks need. */
int
decoding_ask_prefix(struct decoding *d, struct client_session *s)
{
    T4__V1__DescribeResponse *answer;
    struct error error = {0};

    if (d->formats == NULL || d->etcd_prefix != NULL)
        return EXIT_OK;
    if (!client_session_connect(s))
        return s->status;
    if (client_describe(s->client, (uint64_t)s->v->client.command_timeout_ns, &answer,
                        &error) != 0)
        return error.status == T4_E_TIMEOUT ? complain(s->v, &error, EXIT_FAILED)
                                            : EXIT_OK;
    decoding_use_prefix(d, slice_str(answer->etcd_prefix));
    client_free_answer(answer);
    return EXIT_OK;
}

int
decoding_begin(struct decoding *d, const struct invocation *v,
               const struct decode_flags *f)
{
    struct error error = {0};

    *d = (struct decoding){.v = v, .flags = f};
    if (!f->decode && !selects_objects(f) && !names_prefix(v, f))
        return EXIT_OK;
    if (load(d, &error) != T4_OK)
        return complain(v, &error,
                        error.status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
    if (f->decode && d->formats == NULL && format_names(d) == NULL)
        command_warn(v,
                     "the plugin " FORMATS_DEFAULT " is not installed, so only JSON is "
                     "decoded and nothing is masked");
    d->own = (struct decoder){d->formats, f->show_secrets};
    d->decoder = f->decode ? &d->own : NULL;
    return EXIT_OK;
}

int
decoding_select(struct decoding *d, struct t4_slice *key, struct t4_slice *range_end)
{
    struct error error = {0};

    if (selection_new(d->formats, slice_of_flag(d->flags->object),
                      slice_of_flag(d->flags->name_space), *key, *range_end,
                      &d->selection, &error) != T4_OK)
        return complain(d->v, &error, EXIT_USAGE);
    if (d->selection != NULL)
        selection_range(d->selection, key, range_end);
    return EXIT_OK;
}

int
decoding_check_form(const struct decoding *d)
{
    if (d->decoder == NULL ||
        (d->v->client.write_out <= ANSWER_JSON && !d->v->client.hex))
        return EXIT_OK;
    return misused(
        d->v, "remove --decode to get the stored bytes",
        "--decode works only with --write-out=simple or json, and without --hex");
}

void
decoding_notice(struct decoding *d, struct t4_slice key, struct t4_slice value)
{
    struct t4_name name;

    if (d->decoder != NULL || d->would_decode || d->n_noticed == NOTICED_MAX ||
        value.len == 0 || (utf8_valid(value) && memchr(value.data, 0, value.len) == NULL))
        return;
    if (d->n_noticed++ == 0 && (isatty(STDOUT_FILENO) != 1 || isatty(STDERR_FILENO) != 1))
        d->n_noticed = NOTICED_MAX;
    else if (d->n_noticed == 1 && d->formats == NULL)
        load(d, &(struct error){0}); /* without them, we just give no hint */
    d->would_decode =
        d->n_noticed < NOTICED_MAX && formats_name(d->formats, key, value, &name) != NULL;
}

void
decoding_end(struct decoding *d)
{
    if (d->would_decode) {
        fflush(stdout);
        fprintf(stderr, "t4 %s: add --decode to read these values\n", d->v->name);
    }
    selection_free(d->selection);
    formats_free(d->formats);
    formats_free(d->loaded);
    *d = (struct decoding){0};
}

/* --- text --------------------------------------------------------------------------- */

void
append_label(struct buffer *out, const struct decoder *d, struct t4_slice key,
             struct t4_slice value)
{
    struct t4_name name;

    if (formats_name(d->formats, key, value, &name) != NULL)
        formats_write_label(out, &name);
    else
        buffer_append_slice(out, key);
}

/* Appends the whole value as JSON or, if it cannot be shown, a remark. */
static enum decoded_as
append_whole(struct buffer *out, const struct decoder *d, const struct t4_row *row)
{
    struct error error = {0};
    enum decoded_as as;

    if (row == NULL)
        return DECODED_NOTHING;
    as = decoded_value(d, row, T4_RENDER_TO_COMPARE, out, &error);
    if (as == DECODED_FAILED)
        buffer_printf(out, "(%s)", error.message);
    else if (as == DECODED_NOTHING && utf8_valid(row->value))
        jw_string(out, NULL, row->value);
    else if (as == DECODED_NOTHING)
        buffer_printf(out, "(%zu bytes of binary data)", row->value.len);
    return as;
}

static void
append_line(struct buffer *out, const char *indent, const struct field_change *c)
{
    buffer_append_text(out, indent);
    field_change_append(out, c);
    buffer_append_u8(out, '\n');
}

void
append_changes(struct buffer *out, const struct decoder *d, const struct t4_row *before,
               const struct t4_row *after, const char *indent)
{
    struct field_diff diff = {0};
    struct error error = {0};

    if (before != NULL && after != NULL &&
        decoded_diff(d, before, after, 0, &diff, &error) == T4_OK) {
        for (size_t i = 0; i < diff.n; i++)
            append_line(out, indent, &diff.at[i]);
        if (diff.omitted > 0)
            buffer_printf(out, "%s(and %zu more)\n", indent, diff.omitted);
        if (diff.n == 0)
            buffer_printf(out, "%s(no field changed)\n", indent);
    } else if (before != NULL || after != NULL) {
        struct buffer a = {0}, b = {0};
        enum decoded_as was = append_whole(&a, d, before),
                        is = append_whole(&b, d, after);

        if ((after != NULL || was != DECODED_FORMAT) &&
            (before != NULL || is != DECODED_FORMAT))
            append_line(out, indent,
                        &(struct field_change){slice_str("value"), buffer_slice(&a),
                                               buffer_slice(&b)});
        buffer_free(&a);
        buffer_free(&b);
    }
    field_diff_free(&diff);
}

void
append_version(struct buffer *out, const struct decoder *d, const struct t4_row *before,
               const struct t4_row *after)
{
    struct buffer json = {0}, yaml = {0};
    enum decoded_as as = before == NULL ? append_whole(&json, d, after) : DECODED_NOTHING;

    if (as == DECODED_FORMAT || as == DECODED_JSON)
        decoded_append_yaml(&yaml, buffer_slice(&json));
    else
        append_changes(out, d, before, after, DECODE_INDENT);
    for (size_t i = 0; i < yaml.len; i++) {
        if (i == 0 || yaml.data[i - 1] == '\n')
            buffer_append_text(out, DECODE_INDENT);
        buffer_append_u8(out, yaml.data[i]);
    }
    buffer_free(&json);
    buffer_free(&yaml);
}

struct t4_write
manager_of(const struct decoder *d, const struct t4_row *before,
           const struct t4_row *after)
{
    struct t4_write write = {0};
    struct t4_change change = {.cause = "client"};

    if (after == NULL)
        return write;
    change.event = after->version == 1 ? T4_ON_CREATE : T4_ON_UPDATE;
    change.key = after->key;
    change.value = after->value;
    change.lease = after->lease;
    if (before != NULL)
        change.old = *before;
    formats_examine(d->formats, &change, T4_WRITE_TOOL, &write);
    return write;
}

/* --- documents ---------------------------------------------------------------------- */

/* An object names itself.  Any other value needs its key beside it. */
static enum decoded_as
append_document(struct buffer *json, const struct documents *out,
                const struct t4_row *row)
{
    struct buffer value = {0};
    struct error error = {0};
    enum decoded_as as = decoded_value(
        out->decoder, row, out->brief ? T4_RENDER_TO_COMPARE : 0, &value, &error);

    if (as == DECODED_FORMAT || (as == DECODED_JSON && out->value_only)) {
        *json = value;
        return as;
    }
    jw_object(json, NULL);
    if (!out->value_only || as == DECODED_FAILED)
        jw_string_or_bytes(json, "key", row->key);
    decoded_write_name(json, out->decoder, row->key, row->value);
    if (as == DECODED_FAILED)
        jw_text(json, "decode_error", error.message);
    if (as == DECODED_JSON)
        jw_raw(json, "decoded", buffer_slice(&value));
    else if (decoded_allows_raw(out->decoder, as))
        jw_string_or_bytes(json, "value", row->value);
    jw_object_end(json);
    buffer_free(&value);
    return as;
}

void
documents_print(struct documents *out, const struct t4_row *row)
{
    struct buffer json = {0}, text = {0};

    out->failed += append_document(&json, out, row) == DECODED_FAILED;
    if (out->json) {
        decoded_append_indented(&text, buffer_slice(&json));
    } else {
        buffer_append_text(&text, out->count > 0 ? "---\n" : "");
        decoded_append_yaml(&text, buffer_slice(&json));
    }
    fwrite(text.data, 1, text.len, stdout);
    out->count++;
    if (!out->has_masked)
        out->has_masked = decoded_is_masked(out->decoder, row);
    buffer_free(&json);
    buffer_free(&text);
}

t4_status
documents_end(const struct documents *out, const struct invocation *v,
              struct error *error)
{
    fflush(stdout);
    if (out->has_masked)
        fprintf(stderr, "t4 %s: secrets are masked; --show-secrets shows them\n",
                v->name);
    if (out->failed == 0)
        return T4_OK;
    error_set(error, T4_E_CORRUPT, "%" PRIu64 " %s could not be decoded", out->failed,
              out->failed == 1 ? "value" : "values");
    return error_hint(
        error, "see decode_error in the output%s",
        out->decoder->show_secrets ? "" : "; --show-secrets adds the stored bytes");
}

/* --- JSON --------------------------------------------------------------------------- */

void
write_fields(struct buffer *out, const struct decoder *d, const struct t4_row *before,
             const struct t4_row *after)
{
    struct field_diff diff = {0};

    if (before != NULL && after != NULL &&
        decoded_diff(d, before, after, 0, &diff, &(struct error){0}) == T4_OK)
        field_diff_write(out, "fields", &diff);
    field_diff_free(&diff);
}
