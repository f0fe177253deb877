/*
 * values.c - keys and their values in a response: stored, or decoded by a value format.
 *
 * With `decode`, stored bytes leave the server only if decoded_allows_raw() agrees.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "base/encode.h"
#include "base/json_writer.h"
#include "base/memory.h"

#define PAGE_BYTES (4u << 20)    /* that one response decodes and writes */
#define FIELDS_BYTES (1u << 20)  /* of one list of fields */
#define MEMORY_PER_BYTE 128u     /* while a value is rendered, parsed and compared */
#define CHARGE_BYTES (16u << 10) /* rest_hold() ignores small amounts */
#define FIELD_BYTES 100u         /* of a changed field, besides its path and values */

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

struct rest_item
rest_item_begin(struct rest_view *v, struct buffer *out, const char *name)
{
    jw_object(out, name);
    return (struct rest_item){.view = v, .out = out};
}

void
rest_item_end(struct rest_item *item)
{
    if (item->is_truncated)
        jw_bool(item->out, "truncated", true);
    if (item->is_masked)
        jw_bool(item->out, "masked", true);
    if (item->decode_error != nullptr) {
        jw_text(item->out, "decode_error", item->decode_error);
        mem_free(item->decode_error);
    }
    if (item->fields_omitted > 0)
        jw_number(item->out, "fields_omitted", item->fields_omitted);
    jw_object_end(item->out);
}

static void
note_error(struct rest_item *item, const struct error *error)
{
    mem_free(item->decode_error);
    item->decode_error = mem_strdup(error->message);
}

static void
write_json(struct rest_item *item, const char *name, struct t4_slice json)
{
    size_t start = item->out->len;
    struct buffer yaml = {};

    if (item->view->as_yaml) {
        decoded_append_yaml(&yaml, json);
        jw_string(item->out, name, buffer_slice(&yaml));
        buffer_free(&yaml);
    } else {
        rest_write_encoded(item->out, name, json);
    }
    count_output(item->view, item->out->len - start);
}

void
rest_write_object(struct rest_item *item, struct t4_slice key, const t4_kv *kv)
{
    size_t start = item->out->len;
    struct t4_name name;
    const char *format = formats_name(item->view->decoder.formats, key,
                                      kv != NULL ? kv->value : slice_str(""), &name);

    if (format == NULL)
        return;
    formats_write_name(item->out, "object", format, &name);
    count_output(item->view, item->out->len - start);
}

static bool
decode(struct rest_item *item, const char *name, const t4_kv *kv)
{
    struct rest_view *v = item->view;
    struct t4_row row = row_of(kv);
    struct buffer json = {0};
    struct error error = {0};
    enum decoded_as as;

    count_input(v, kv->value.len);
    as = decoded_value(&v->decoder, &row, v->flags, &json, &error);
    if (as == DECODED_FAILED)
        note_error(item, &error);
    else if (as != DECODED_NOTHING && name != NULL && json.len <= v->preview)
        write_json(item, name, buffer_slice(&json));
    else
        v->work += json.len;
    buffer_free(&json);
    if (!item->is_masked)
        item->is_masked = as == DECODED_FAILED ? !v->decoder.show_secrets
                                               : as == DECODED_FORMAT &&
                                                     decoded_is_masked(&v->decoder, &row);
    return decoded_allows_raw(&v->decoder, as);
}

bool
rest_decode(struct rest_item *item, const char *name, const t4_kv *kv)
{
    return !item->view->decodes || decode(item, name, kv);
}

static void
write_fields(struct rest_item *item, const char *name, struct t4_row old,
             struct t4_row new)
{
    struct field_diff diff = {0};
    struct error error = {0};
    t4_status status;

    count_input(item->view, old.value.len + new.value.len);
    status = decoded_diff(&item->view->decoder, &old, &new, FIELDS_BYTES, &diff, &error);
    if (status == T4_OK) {
        jw_array(item->out, name);
        for (size_t i = 0; i < diff.n; i++) {
            count_output(item->view, FIELD_BYTES + diff.at[i].path.len);
            jw_object(item->out, nullptr);
            jw_string(item->out, "path", diff.at[i].path);
            if (diff.at[i].before.len > 0)
                write_json(item, "before", diff.at[i].before);
            if (diff.at[i].after.len > 0)
                write_json(item, "after", diff.at[i].after);
            jw_object_end(item->out);
        }
        jw_array_end(item->out);
        item->fields_omitted += (int64_t)diff.omitted;
    } else if (status != T4_E_NOTFOUND) {
        note_error(item, &error);
    }
    field_diff_free(&diff);
}

void
rest_write_fields(struct rest_item *item, const char *name, const t4_kv *before,
                  const t4_kv *after)
{
    if (item->view->decodes && before != NULL && after != NULL)
        write_fields(item, name, row_of(before), row_of(after));
}

void
rest_examine(struct rest_item *item, uint32_t wanted, const t4_kv *previous,
             const t4_kv *kv)
{
    struct t4_change change = {.event = kv->version == 1 ? T4_ON_CREATE : T4_ON_UPDATE,
                               .cause = "client",
                               .key = kv->key,
                               .value = kv->value,
                               .lease = kv->lease};
    struct t4_write write;

    if (!item->view->decodes)
        return;
    if (kv->version == 0)
        change.event = T4_ON_DELETE;
    if (previous != NULL)
        change.old = row_of(previous);
    formats_examine(item->view->decoder.formats, &change, wanted, &write);
    if (write.flags & T4_WRITE_TOOL)
        jw_text(item->out, "manager", write.tool);
    if (write.flags & T4_WRITE_ROUTINE)
        jw_bool(item->out, "routine", true);
}

void
rest_write_id(struct buffer *out, const char *name, int64_t id)
{
    uint8_t bytes[8];
    char text[17];

    if (id == 0)
        return;
    put_u64be(bytes, (uint64_t)id);
    hex_write(text, bytes, sizeof bytes);
    jw_text(out, name, text);
}

void
rest_write_keys(struct buffer *out, const struct t4_slice *keys, size_t n)
{
    bool is_text = true;

    for (size_t i = 0; i < n; i++)
        is_text &= utf8_valid(keys[i]);
    jw_array(out, is_text ? "keys" : "keys_base64");
    for (size_t i = 0; i < n; i++)
        (is_text ? jw_string : jw_base64)(out, nullptr, keys[i]);
    jw_array_end(out);
}

void
rest_write_kv_members(struct rest_item *item, const t4_kv *kv)
{
    size_t preview = item->view->preview;
    struct buffer *out = item->out;

    jw_string_or_bytes(out, "key", kv->key);
    if (kv->version == 0) { /* a deletion */
        jw_i64(out, "mod_revision", kv->mod_revision);
    } else {
        if (preview != REST_NO_VALUE) {
            if (rest_decode(item, "decoded", kv))
                jw_string_or_bytes(out, "value", rest_shorten(kv->value, preview));
            jw_unsigned(out, "size", kv->value.len);
        }
        jw_i64(out, "create_revision", kv->create_revision);
        jw_i64(out, "mod_revision", kv->mod_revision);
        jw_i64(out, "version", kv->version);
        rest_write_id(out, "lease", kv->lease);
    }
    rest_write_object(item, kv->key, kv);
}

void
rest_write_kv(struct rest_view *v, struct buffer *out, const char *name, const t4_kv *kv)
{
    struct rest_item item = rest_item_begin(v, out, name);

    rest_write_kv_members(&item, kv);
    rest_item_end(&item);
}
