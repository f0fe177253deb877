/*
 * values.c - keys and their values in a response: stored, or decoded by a value format.
 *
 * With `decode`, stored bytes leave the server only if decoded_allows_raw() agrees.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/route.h"
#include "base/encode.h"
#include "base/json_writer.h"

#define PAGE_BYTES (4u << 20)    /* that one response decodes and writes */
#define FIELDS_BYTES (1u << 20)  /* of one list of fields */
#define MEMORY_PER_BYTE 128u     /* while a value is rendered, parsed and compared */
#define CHARGE_BYTES (16u << 10) /* rest_hold() ignores small amounts */
#define FIELD_BYTES 100u         /* stands for a field's part of the plain tree */

/* clang-format off */
const struct rest_field rest_decode_fields[] = {
    OPTIONAL("decode", BOOL, "Return values as a value format decodes them, with secrets masked."),
    OPTIONAL("show_secrets", BOOL, "With `decode`: do not mask secrets."),
    OPTIONAL("yaml", BOOL, "With `decode`: each decoded value or field is a string of YAML."),
    OPTIONAL("brief", BOOL, "With `decode`: leave out what changes with every write, as `fields` does."),
    {0}};

const struct rest_field rest_object_fields[] = {
    OPTIONAL("object", OBJECT, "The object in this key, if a value format knows it.", .is_encoded = true,
             .title = "ObjectName", .of = FIELDS(
        REQUIRED("format", TEXT, "The value format."),
        REQUIRED("kind", TEXT, "Such as `Deployment`."),
        OPTIONAL("group", TEXT, "Tells kinds of the same name apart."),
        OPTIONAL("namespace", TEXT, "The namespace that it is in."),
        REQUIRED("name", TEXT, "Its name."),
        OPTIONAL("is_namespace", BOOL, "The object is itself a namespace."))),
    {0}};

const struct rest_field rest_decoded_fields[] = {
    INCLUDE(rest_object_fields),
    OPTIONAL("decoded", ANY, "With `decode`: the value, unless that is longer than `preview`. "
             "If a value format decoded it, the stored bytes are left out.", .is_encoded = true),
    OPTIONAL("masked", BOOL, "With `decode`: `show_secrets` would show more."),
    OPTIONAL("decode_error", TEXT, "Why decoding failed. The stored bytes then need `show_secrets`."),
    {0}};

const struct rest_field rest_changed_field_fields[] = {
    REQUIRED("path", TEXT, "Such as `spec.replicas`."),
    OPTIONAL("before", ANY, "Missing if the field was added.", .is_encoded = true),
    OPTIONAL("after", ANY, "Missing if it was removed. A changed secret has its mask on both sides.",
             .is_encoded = true),
    {0}};

const struct rest_field rest_diff_fields[] = {
    OPTIONAL("fields", OBJECT, "With `decode`: the fields that differ, if both values can be decoded.",
             REST_CHANGED_FIELDS),
    OPTIONAL("fields_omitted", INT, "The number of further fields that differ."),
    {0}};

const struct rest_field rest_kv_fields[] = {
    OPTIONAL("key", BYTES, "The key."),
    OPTIONAL("value", BYTES, "The value. With `preview`, only its start."),
    OPTIONAL("size", INT, "The bytes of the whole value."),
    OPTIONAL("create_revision", INT64, "The revision that created the key."),
    OPTIONAL("mod_revision", INT64, "The revision of its last change."),
    OPTIONAL("version", INT64, "1 for a new key. Each put adds 1."),
    OPTIONAL("lease", ID, "Its lease, if it has one."),
    INCLUDE(rest_decoded_fields),
    {0}};

const struct rest_field rest_preview_fields[] = {
    OPTIONAL("preview", INT, "Return at most this many bytes of each value.", .min = 1, .max = INT32_MAX),
    OPTIONAL("keys_only", BOOL, "Leave out the values."),
    {0}};
/* clang-format on */

size_t
rest_preview(const json_t *o)
{
    if (rest_bool(o, "keys_only"))
        return REST_NO_VALUE;
    return rest_has(o, "preview") ? (size_t)rest_int(o, "preview") : REST_WHOLE_VALUE;
}

bool
rest_read_view(struct rest_call *c)
{
    c->view = (struct rest_view){
        .call = c,
        .decoder = {node_options_of(service_node(c->service))->formats,
                    rest_bool(c->in, "show_secrets")},
        .preview = rest_preview(c->in),
        .decodes = rest_bool(c->in, "decode") && !rest_bool(c->in, "keys_only"),
        .flags = rest_bool(c->in, "brief") ? T4_RENDER_TO_COMPARE : 0,
        .as_yaml = rest_bool(c->in, "yaml")};
    if (!rest_bool(c->in, "decode"))
        return !(c->view.decoder.show_secrets || c->view.as_yaml || c->view.flags != 0) ||
               rest_fail(c, PROBLEM_INVALID,
                         "\"show_secrets\", \"yaml\" and \"brief\" need decode=true");
    return !rest_bool(c->in, "raw") ||
           rest_fail(c, PROBLEM_INVALID, "send either \"raw\" or \"decode\", not both");
}

/* Does not split a character, so that the preview of a text is text. */
struct t4_slice
rest_shorten(struct t4_slice value, size_t n)
{
    if (n >= value.len)
        return value;
    for (size_t back = 1; back <= 3 && back <= n; back++)
        if (utf8_length(value.data + n - back, value.len - (n - back)) > back)
            return slice_of(value.data, n - back);
    return slice_of(value.data, n);
}

/* --- limits ------------------------------------------------------------------------- */

/* Values are decoded one at a time, so only the largest needs working memory. */
static void
count_input(struct rest_view *v, size_t bytes)
{
    uint64_t memory = (uint64_t)bytes * MEMORY_PER_BYTE;
    uint64_t most = DECODED_MEMORY_MAX + formats_render_bound(bytes);

    v->work += bytes;
    if (memory > most)
        memory = most;
    if (v->call != NULL && memory > v->working_memory + 4 * CHARGE_BYTES) {
        v->lacks_memory |= !rest_hold_memory(v->call, memory - v->working_memory);
        v->working_memory = memory;
    }
}

static void
count_output(struct rest_view *v, size_t bytes)
{
    v->work += v->decodes ? bytes : 0;
    v->uncharged += bytes;
    if (v->call != NULL && v->uncharged >= CHARGE_BYTES) {
        v->lacks_memory |= !rest_hold(v->call, 0, v->uncharged);
        v->uncharged = 0;
    }
}

bool
rest_view_is_full(const struct rest_view *v)
{
    return v->decodes && (v->work >= PAGE_BYTES || v->lacks_memory);
}

/* --- members ------------------------------------------------------------------------ */

static struct t4_row
row_of(const t4_kv *kv)
{
    return (struct t4_row){kv->key,          kv->value,   kv->create_revision,
                           kv->mod_revision, kv->version, kv->lease};
}

static void
set_json(struct rest_view *v, json_t *o, const char *name, struct t4_slice json)
{
    struct buffer yaml = {0}, quoted = {0};

    if (v->as_yaml) {
        decoded_append_yaml(&yaml, json);
        jw_string(&quoted, NULL, buffer_slice(&yaml));
        json = buffer_slice(&quoted);
    }
    count_output(v, json.len);
    rest_set_bytes(o, name, json);
    buffer_free(&yaml);
    buffer_free(&quoted);
}

void
rest_set_object(struct rest_view *v, json_t *o, struct t4_slice key, const t4_kv *kv)
{
    struct t4_name name;
    struct buffer json = {0};
    const char *format = formats_name(v->decoder.formats, key,
                                      kv != NULL ? kv->value : slice_str(""), &name);

    if (format == NULL)
        return;
    formats_write_name(&json, NULL, format, &name);
    count_output(v, json.len);
    rest_set_bytes(o, "object", buffer_slice(&json));
    buffer_free(&json);
}

bool
rest_decode(struct rest_view *v, json_t *o, const char *name, const t4_kv *kv)
{
    struct t4_row row = row_of(kv);
    struct buffer json = {0};
    struct error error = {0};
    enum decoded_as as;

    if (!v->decodes)
        return true;
    count_input(v, kv->value.len);
    as = decoded_value(&v->decoder, &row, v->flags, &json, &error);
    if (as == DECODED_FAILED)
        rest_set_text(o, "decode_error", error.message);
    else if (as != DECODED_NOTHING && name != NULL && json.len <= v->preview)
        set_json(v, o, name, buffer_slice(&json));
    else
        v->work += json.len;
    buffer_free(&json);
    if (as == DECODED_FAILED ? !v->decoder.show_secrets
                             : as == DECODED_FORMAT && !rest_has(o, "masked") &&
                                   decoded_is_masked(&v->decoder, &row))
        rest_set_bool(o, "masked", true);
    return decoded_allows_raw(&v->decoder, as);
}

void
rest_set_fields(struct rest_view *v, json_t *o, const char *name, const t4_kv *before,
                const t4_kv *after)
{
    struct field_diff diff = {0};
    struct error error = {0};
    struct t4_row old, new;
    t4_status status;

    if (!v->decodes || before == NULL || after == NULL)
        return;
    old = row_of(before);
    new = row_of(after);
    count_input(v, old.value.len + new.value.len);
    status = decoded_diff(&v->decoder, &old, &new, FIELDS_BYTES, &diff, &error);
    if (status == T4_OK)
        rest_set(o, name, json_array());
    else if (status != T4_E_NOTFOUND)
        rest_set_text(o, "decode_error", error.message);
    for (size_t i = 0; status == T4_OK && i < diff.n; i++) {
        json_t *field = rest_add(o, name);

        count_output(v, FIELD_BYTES + diff.at[i].path.len);
        rest_set_bytes(field, "path", diff.at[i].path);
        if (diff.at[i].before.len > 0)
            set_json(v, field, "before", diff.at[i].before);
        if (diff.at[i].after.len > 0)
            set_json(v, field, "after", diff.at[i].after);
    }
    if (status == T4_OK && diff.omitted > 0)
        rest_set_int(o, "fields_omitted",
                     rest_int(o, "fields_omitted") + (int64_t)diff.omitted);
    field_diff_free(&diff);
}

void
rest_examine(const struct rest_view *v, json_t *o, uint32_t wanted, const t4_kv *previous,
             const t4_kv *kv)
{
    struct t4_change change = {.event = kv->version == 1 ? T4_ON_CREATE : T4_ON_UPDATE,
                               .cause = "client",
                               .key = kv->key,
                               .value = kv->value,
                               .lease = kv->lease};
    struct t4_write write;

    if (!v->decodes)
        return;
    if (kv->version == 0)
        change.event = T4_ON_DELETE;
    if (previous != NULL)
        change.old = row_of(previous);
    formats_examine(v->decoder.formats, &change, wanted, &write);
    if (write.flags & T4_WRITE_TOOL)
        rest_set_text(o, "manager", write.tool);
    if (write.flags & T4_WRITE_ROUTINE)
        rest_set_bool(o, "routine", true);
}

void
rest_set_kv(struct rest_view *v, json_t *o, const t4_kv *kv)
{
    rest_set_bytes(o, "key", kv->key);
    rest_set_int(o, "mod_revision", kv->mod_revision);
    rest_set_object(v, o, kv->key, kv);
    if (kv->version == 0) /* a deletion */
        return;
    if (v->preview != REST_NO_VALUE) {
        if (rest_decode(v, o, "decoded", kv))
            rest_set_bytes(o, "value", rest_shorten(kv->value, v->preview));
        rest_set_int(o, "size", (int64_t)kv->value.len);
    }
    rest_set_int(o, "create_revision", kv->create_revision);
    rest_set_int(o, "version", kv->version);
    if (kv->lease != 0)
        rest_set_int(o, "lease", kv->lease);
}

static void
write_bytes(struct buffer *out, const char *name, struct t4_slice bytes)
{
    (utf8_valid(bytes) ? jw_string : jw_bytes)(out, name, bytes);
}

bool
rest_write_kv(const struct rest_view *v, struct buffer *out, const t4_kv *kv)
{
    struct t4_name name;

    if (v->decodes || formats_name(v->decoder.formats, kv->key, kv->value, &name) != NULL)
        return false;
    jw_object(out, NULL);
    write_bytes(out, "key", kv->key);
    if (v->preview != REST_NO_VALUE) {
        write_bytes(out, "value", rest_shorten(kv->value, v->preview));
        jw_unsigned(out, "size", kv->value.len);
    }
    jw_i64(out, "create_revision", kv->create_revision);
    jw_i64(out, "mod_revision", kv->mod_revision);
    jw_i64(out, "version", kv->version);
    if (kv->lease != 0)
        jw_printf(out, "lease", "%016" PRIx64, (uint64_t)kv->lease);
    jw_object_end(out);
    return true;
}
