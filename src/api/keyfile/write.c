/*
 * write.c - writes keys as one flat mapping in YAML or JSON, with a line for each.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <jansson.h>
#include <strings.h>
#include <yaml.h>

#include "api/keyfile/keyfile.h"
#include "base/assert.h"
#include "base/encode.h"
#include "format/travel/content.h"

/* --- JSON --------------------------------------------------------------------------- */

static int
take_json(const char *bytes, size_t n, void *out)
{
    buffer_append(out, bytes, n);
    return 0;
}

static void
append_string(struct buffer *out, struct t4_slice text)
{
    json_t *string = json_stringn((const char *)text.data, text.len);

    CHECK(json_dump_callback(string, take_json, out, JSON_ENCODE_ANY) == 0);
    json_decref(string);
}

static t4_status
write_json(struct buffer *out, const struct keyfile *k, struct error *error)
{
    size_t n, i;
    const struct keyfile_pair *pair = keyfile_pairs(k, &n);

    buffer_append_u8(out, '{');
    for (i = 0; i < n && utf8_valid(pair[i].name); i++) {
        buffer_append_text(out, i > 0 ? ",\n  " : "\n  ");
        append_string(out, pair[i].name);
        buffer_append_text(out, ": ");
        if (utf8_valid(pair[i].value)) {
            append_string(out, pair[i].value);
        } else {
            buffer_append_text(out, "{\"" KEYFILE_BASE64 "\": \"");
            base64_append(out, pair[i].value);
            buffer_append_text(out, "\"}");
        }
    }
    buffer_append_text(out, n > 0 ? "\n}\n" : "}\n");
    if (i == n)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the key %s is not UTF-8, so JSON cannot hold it",
              excerpt_of(pair[i].name).text);
    return error_hint(error, "use YAML or a folder");
}

/* --- YAML --------------------------------------------------------------------------- */

static bool
contains(struct t4_slice text, const char *part)
{
    return memmem(text.data, text.len, part, strlen(part)) != NULL;
}

/* Other programs must read the same text, so whatever they might convert gets quotes. */
static yaml_scalar_style_t
style_of(struct t4_slice text)
{
    static const char *const words[] = {"y",   "n",    "yes",   "no",  "on",
                                        "off", "true", "false", "null"};

    /* YAML has three more line breaks, which only an escape preserves. */
    if (text.len == 0 || contains(text, "\xc2\x85") || contains(text, "\u2028") ||
        contains(text, "\u2029"))
        return YAML_DOUBLE_QUOTED_SCALAR_STYLE;
    if (contains(text, "\n"))
        return YAML_LITERAL_SCALAR_STYLE;
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++)
        if (text.len == strlen(words[i]) &&
            strncasecmp((const char *)text.data, words[i], text.len) == 0)
            return YAML_DOUBLE_QUOTED_SCALAR_STYLE;
    return isalpha(text.data[0]) || text.data[0] == '/' || text.data[0] >= 0x80
               ? YAML_PLAIN_SCALAR_STYLE
               : YAML_DOUBLE_QUOTED_SCALAR_STYLE;
}

static bool
emit_scalar(yaml_emitter_t *e, struct t4_slice bytes)
{
    bool is_text = utf8_valid(bytes), ok;
    struct buffer base64 = {};
    yaml_event_t event;

    if (!is_text) {
        base64_append(&base64, bytes);
        bytes = buffer_slice(&base64);
    }
    ok = yaml_scalar_event_initialize(
             &event, NULL,
             is_text ? NULL : (const yaml_char_t *)"tag:yaml.org,2002:binary", bytes.data,
             (int)bytes.len, is_text, is_text,
             is_text ? style_of(bytes) : YAML_PLAIN_SCALAR_STYLE) &&
         yaml_emitter_emit(e, &event);
    buffer_free(&base64);
    return ok;
}

static int
take_output(void *out, unsigned char *bytes, size_t n)
{
    buffer_append(out, bytes, n);
    return 1;
}

static t4_status
write_yaml(struct buffer *out, const struct keyfile *k, struct error *error)
{
    const struct keyfile_pair *pair;
    yaml_emitter_t e;
    yaml_event_t event;
    bool ok;

    CHECK(yaml_emitter_initialize(&e));
    yaml_emitter_set_output(&e, take_output, out);
    yaml_emitter_set_unicode(&e, 1);
    yaml_emitter_set_width(&e, -1);
    ok = yaml_stream_start_event_initialize(&event, YAML_UTF8_ENCODING) &&
         yaml_emitter_emit(&e, &event) &&
         yaml_document_start_event_initialize(&event, NULL, NULL, NULL, 1) &&
         yaml_emitter_emit(&e, &event) &&
         yaml_mapping_start_event_initialize(&event, NULL, NULL, 1,
                                             YAML_BLOCK_MAPPING_STYLE) &&
         yaml_emitter_emit(&e, &event);
    EACH (pair, k->pairs)
        ok = ok && emit_scalar(&e, pair->name) && emit_scalar(&e, pair->value);
    ok = ok && yaml_mapping_end_event_initialize(&event) &&
         yaml_emitter_emit(&e, &event) && yaml_document_end_event_initialize(&event, 1) &&
         yaml_emitter_emit(&e, &event) && yaml_emitter_flush(&e);
    yaml_emitter_delete(&e);
    return ok ? T4_OK : error_set(error, T4_E_NOMEM, "out of memory while writing YAML");
}

t4_status
keyfile_write(struct buffer *out, const struct keyfile *k, enum keyfile_form form,
              struct error *error)
{
    t4_status status =
        form == KEYFILE_JSON ? write_json(out, k, error) : write_yaml(out, k, error);

    if (status != T4_OK || out->len <= CONTENT_TEXT_MAX)
        return status;
    error_set(error, T4_E_NOSPACE, "the text would be longer than t4 apply reads");
    return error_hint(error, "export to a folder, or use longer prefixes");
}
