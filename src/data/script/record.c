/*
 * record.c - encodes and decodes the records of modules.  See record.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/record.h"

#include "data/script/header.h"
#include "format/record.h"

#define RECORD_FORMAT 1
#define BY_DEPLOYER 1
#define NUMBER_SUFFIX 9u /* '/' and the version */
#define ALL_EVENTS (T4_ON_CREATE | T4_ON_UPDATE | T4_ON_DELETE | T4_ON_EXPIRE)

static struct t4_slice
make_key(struct buffer *out, const char *prefix, struct t4_slice name)
{
    buffer_clear(out);
    buffer_append_slice(out, slice_str(prefix));
    buffer_append_slice(out, name);
    return buffer_slice(out);
}

struct t4_slice
module_key(struct buffer *out, struct t4_slice name)
{
    return make_key(out, MODULE_PREFIX, name);
}

struct t4_slice
module_version_key(struct buffer *out, struct t4_slice name, uint64_t number)
{
    uint8_t suffix[NUMBER_SUFFIX] = {'/'};

    put_u64be(suffix + 1, number);
    make_key(out, VERSION_PREFIX, name);
    buffer_append(out, suffix, sizeof suffix);
    return buffer_slice(out);
}

struct t4_slice
module_version_encode(struct buffer *out, const struct module_version *v)
{
    buffer_clear(out);
    buffer_append_u8(out, RECORD_FORMAT);
    buffer_append_varint(out, v->time_ms);
    buffer_append_counted(out, v->author);
    buffer_append_counted(out, v->source);
    if (v->by_deployer)
        buffer_append_u8(out, BY_DEPLOYER);
    return buffer_slice(out);
}

struct t4_slice
module_begin(struct buffer *out, uint64_t version)
{
    buffer_clear(out);
    buffer_append_u8(out, RECORD_FORMAT);
    buffer_append_varint(out, version);
    return buffer_slice(out);
}

void
module_declare(struct buffer *out, const struct declaration *d)
{
    buffer_append_u8(out, d->kind);
    buffer_append_counted(out, d->name);
    if (d->kind != DECLARES_DEPENDENCY)
        buffer_append_varint(out, d->flags);
    if (d->kind != DECLARES_TRIGGER)
        return;
    buffer_append_varint(out, d->events);
    buffer_append_counted(out, d->key);
    buffer_append_counted(out, d->range_end);
    buffer_append_u8(out, (uint8_t)d->mode);
}

struct t4_slice
load_key(struct buffer *out, uint64_t number)
{
    uint8_t bytes[8];

    put_u64be(bytes, number);
    return make_key(out, LOAD_PREFIX, slice_of(bytes, sizeof bytes));
}

struct t4_slice
load_encode(struct buffer *out, const struct module_load *load)
{
    buffer_clear(out);
    buffer_append_u8(out, RECORD_FORMAT);
    buffer_append_u8(out, load->rolled_back);
    buffer_append_varint(out, load->time_ms);
    buffer_append_counted(out, load->author);
    buffer_append_slice(out, load->changes);
    return buffer_slice(out);
}

void
load_add_change(struct buffer *changes, const struct load_change *change)
{
    buffer_append_counted(changes, change->name);
    buffer_append_varint(changes, change->before.number);
    buffer_append_varint(changes, change->before.time_ms);
    buffer_append_varint(changes, change->after.number);
    buffer_append_varint(changes, change->after.time_ms);
    buffer_append_counted(changes, change->old_record);
}

/* True if the key is the prefix, a module's name, and `suffix` more bytes. */
static bool
has_form(struct t4_slice key, const char *prefix, size_t suffix)
{
    size_t n = strlen(prefix);

    return key.len > n + suffix && slice_has_prefix(key, slice_of(prefix, n)) &&
           script_name_is_valid(slice_of(key.data + n, key.len - n - suffix));
}

bool
module_version_decode(struct t4_slice key, struct t4_slice value,
                      struct module_version *out)
{
    struct byte_reader r = reader_of(value);

    if (!has_form(key, VERSION_PREFIX, NUMBER_SUFFIX) ||
        key.data[key.len - NUMBER_SUFFIX] != '/' || reader_u8(&r) != RECORD_FORMAT)
        return false;
    out->number = get_u64be(key.data + key.len - 8);
    out->time_ms = reader_varint(&r);
    out->author = reader_counted(&r);
    out->source = reader_counted(&r);
    out->by_deployer = reader_left(&r) > 0;
    return (!out->by_deployer || reader_u8(&r) == BY_DEPLOYER) && !r.bad &&
           reader_left(&r) == 0;
}

bool
module_read_begin(struct byte_reader *r, uint64_t *version)
{
    bool known = reader_u8(r) == RECORD_FORMAT;

    *version = reader_varint(r);
    return known && !r->bad;
}

bool
declaration_is_valid(const struct declaration *d)
{
    for (size_t i = 0; i < d->name.len; i++)
        if (d->name.data[i] < ' ' || d->name.data[i] > '~')
            return false;
    if (d->name.len == 0 || d->name.len > DECLARED_NAME_MAX)
        return false;
    if (d->kind != DECLARES_TRIGGER)
        return d->kind == DECLARES_DEPENDENCY || d->kind == DECLARES_FUNCTION;
    return d->events != 0 && (d->events & ~ALL_EVENTS) == 0 &&
           d->mode <= TRIGGER_LOG_ONLY && d->key.len <= KEY_BYTES_MAX &&
           d->range_end.len <= KEY_BYTES_MAX;
}

bool
module_read_next(struct byte_reader *r, struct declaration *out)
{
    *out = (struct declaration){.kind = reader_u8(r)};
    out->name = reader_counted(r);
    if (out->kind != DECLARES_DEPENDENCY)
        out->flags = (uint32_t)reader_varint(r);
    if (out->kind == DECLARES_TRIGGER) {
        out->events = (uint32_t)reader_varint(r);
        out->key = reader_counted(r);
        out->range_end = reader_counted(r);
        out->mode = (enum trigger_mode)reader_u8(r);
    }
    return !r->bad && declaration_is_valid(out);
}

struct t4_slice
module_of_version_key(struct t4_slice key)
{
    size_t skip = strlen(VERSION_PREFIX);

    return slice_of(key.data + skip, key.len - skip - NUMBER_SUFFIX);
}

bool
load_decode(struct t4_slice key, struct t4_slice value, struct module_load *out)
{
    struct byte_reader r = reader_of(value);
    uint8_t rolled_back;

    if (key.len != strlen(LOAD_PREFIX) + 8 ||
        !slice_has_prefix(key, slice_str(LOAD_PREFIX)) || reader_u8(&r) != RECORD_FORMAT)
        return false;
    out->number = get_u64be(key.data + key.len - 8);
    rolled_back = reader_u8(&r);
    out->rolled_back = rolled_back == 1;
    out->time_ms = reader_varint(&r);
    out->author = reader_counted(&r);
    out->changes = slice_of(r.next, reader_left(&r));
    return !r.bad && rolled_back <= 1 && out->number < INT64_MAX;
}

bool
load_read_change(struct byte_reader *r, struct load_change *out)
{
    if (reader_left(r) == 0)
        return false;
    out->name = reader_counted(r);
    out->before.number = reader_varint(r);
    out->before.time_ms = reader_varint(r);
    out->after.number = reader_varint(r);
    out->after.time_ms = reader_varint(r);
    out->old_record = reader_counted(r);
    return !r->bad;
}

static bool
module_record_is_valid(struct t4_slice value)
{
    struct byte_reader r = reader_of(value);
    struct declaration d;
    uint64_t version;

    if (!module_read_begin(&r, &version))
        return false;
    while (reader_left(&r) > 0)
        if (!module_read_next(&r, &d))
            return false;
    return true;
}

bool
script_record_is_valid(struct t4_slice key, struct t4_slice value)
{
    struct module_version v;
    struct module_load load;
    struct load_change change;
    struct byte_reader r;

    if (has_form(key, MODULE_PREFIX, 0))
        return module_record_is_valid(value);
    if (!load_decode(key, value, &load))
        return module_version_decode(key, value, &v);
    for (r = reader_of(load.changes); load_read_change(&r, &change);)
        if (!script_name_is_valid(change.name) ||
            (change.old_record.len > 0 && !module_record_is_valid(change.old_record)))
            return false;
    return !r.bad;
}
