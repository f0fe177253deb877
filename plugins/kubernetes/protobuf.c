/*
 * protobuf.c - reads Kubernetes' protobuf, and gives the JSON that Go would write for it.
 *
 * A value is "k8s\0" and an envelope: 1 {1 apiVersion, 2 kind}, 2 the object, 3 its
 * compression.  messages.tbl describes the objects.
 *
 * Go writes every field that is not a pointer, even a zero, and leaves it out of JSON if
 * it is OMIT_EMPTY.  So a missing field is either nil, or newer than the writer.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "schema.h"
#include "times.h"
#include "tree.h"

#define BAD_PROTOBUF "its protobuf is damaged"
#define GUESS_DEPTH_MAX 32 /* each level of unknown messages reads the bytes again */

/* --- the wire format ---------------------------------------------------------------- */

struct wire {
    uint32_t number;
    enum wire_type type;
    uint64_t integer;
    struct t4_slice bytes;
};

static bool
take_varint(struct t4_slice *in, uint64_t *value)
{
    *value = 0;
    for (size_t i = 0; i < in->len && i < 10; i++) {
        *value |= (uint64_t)(in->data[i] & 0x7f) << 7 * i;
        if (in->data[i] < 0x80) {
            *in = kube_after(*in, i + 1);
            return true;
        }
    }
    return false;
}

static bool
take_payload(struct t4_slice *in, struct wire *w)
{
    uint64_t length = w->type == FIXED64 ? 8 : 4;

    if (w->type == VARINT)
        return take_varint(in, &w->integer);
    if (w->type == DELIMITED ? !take_varint(in, &length)
                             : w->type != FIXED64 && w->type != FIXED32)
        return false;
    if (length > in->len)
        return false;
    w->bytes = (struct t4_slice){in->data, (size_t)length};
    *in = kube_after(*in, w->bytes.len);
    for (w->integer = 0; w->type != DELIMITED && length > 0; length--)
        w->integer = w->integer << 8 | w->bytes.data[length - 1];
    return true;
}

static bool
take_field(struct t4_slice *in, struct wire *w)
{
    uint64_t tag;

    if (!take_varint(in, &tag) || tag < 8 || tag > UINT32_MAX)
        return false;
    *w = (struct wire){.number = (uint32_t)tag >> 3, .type = (enum wire_type)(tag & 7)};
    return take_payload(in, w);
}

/* Reads the fields 1 to 3 of a small message.  A missing one has the number 0. */
static bool
split(struct t4_slice in, struct wire field[4])
{
    struct wire w;

    memset(field, 0, 4 * sizeof *field);
    while (in.len > 0) {
        if (!take_field(&in, &w))
            return false;
        if (w.number < 4)
            field[w.number] = w;
    }
    return true;
}

/* --- values ------------------------------------------------------------------------- */

static json_t *read_message(struct reader *, int message, struct t4_slice, enum place);

static json_t *
read_time(struct reader *r, const struct wire *field, bool has_micros)
{
    int64_t seconds = (int64_t)field[1].integer;
    int micros = (int)((uint32_t)field[2].integer % 1000000000 / 1000);
    char text[TIME_TEXT_MAX];

    if (field[1].number == 0 && field[2].number == 0)
        return tree_new(r, json_null());
    if (!format_time(text, seconds, has_micros ? micros : -1))
        return tree_new(r, json_integer(seconds));
    return tree_text(r, kube_slice(text));
}

/* The messages that have a JSON form of their own. */
static json_t *
read_special(struct reader *r, int type, struct t4_slice bytes)
{
    struct wire field[4];
    char text[TIME_TEXT_MAX];

    if (!split(bytes, field))
        return tree_fail(r, BAD_PROTOBUF);
    switch (type) {
    case TIME:
    case MICRO_TIME: return read_time(r, field, type == MICRO_TIME);
    case DURATION:
        format_duration(text, (int64_t)field[1].integer);
        return tree_text(r, kube_slice(text));
    case QUANTITY:
        return tree_text(r, field[1].bytes.len > 0 ? field[1].bytes : kube_slice("0"));
    case INT_OR_STRING:
        return field[1].integer != 0
                   ? tree_text(r, field[3].bytes)
                   : tree_new(r, json_integer((int32_t)field[2].integer));
    default:
        return field[1].bytes.len > 0 ? read_any(r, field[1].bytes, ELSEWHERE)
                                      : tree_new(r, json_null());
    }
}

static json_t *
read_value(struct reader *r, int type, const struct wire *w, enum place place)
{
    double number;

    if (r->is_exact && type >= DOUBLE && type < 0)
        return tree_bytes(r, w->bytes);
    switch (type) {
    case BOOL: return tree_new(r, json_boolean(w->integer != 0));
    case INT32: return tree_new(r, json_integer((int32_t)w->integer));
    case INT64: return tree_new(r, json_integer((json_int_t)w->integer));
    case DOUBLE: memcpy(&number, &w->integer, sizeof number); return tree_real(r, number);
    case STRING: return tree_text(r, w->bytes);
    case BYTES: return tree_base64(r, w->bytes);
    default:
        return type < 0 ? read_special(r, type, w->bytes)
                        : read_message(r, type, w->bytes, place);
    }
}

/* --- unknown fields ----------------------------------------------------------------- */

static bool
is_readable(struct t4_slice s)
{
    while (s.len > 0) {
        size_t n = tree_character_length(s);

        if (n == 0 || (s.data[0] < ' ' && memchr("\t\r\n", s.data[0], 3) == NULL))
            return false;
        s = kube_after(s, n);
    }
    return true;
}

/* The wire format does not say whether bytes are text, a message or binary data. */
static json_t *
guess_value(struct reader *r, const struct wire *w)
{
    struct wire unused[4];
    bool is_message;

    if (w->type != DELIMITED)
        return tree_new(r, json_integer((json_int_t)w->integer));
    is_message = !r->is_secret && r->depth < GUESS_DEPTH_MAX && w->bytes.len > 0 &&
                 split(w->bytes, unused);
    /* A message that begins with a string in field 1 begins with a newline. */
    if (!(is_message && w->bytes.data[0] == '\n') && is_readable(w->bytes))
        return tree_text(r, w->bytes);
    return is_message ? read_message(r, UNKNOWN_MESSAGE, w->bytes, ELSEWHERE)
                      : tree_base64(r, w->bytes);
}

/* `inlined` keeps the numbers of an inlined message apart from its parent's. */
static void
add_unknown(struct reader *r, json_t *object, const char *inlined, const struct wire *w)
{
    json_t *earlier, *list;
    char name[80];

    snprintf(name, sizeof name, "%s%s%u", inlined, inlined[0] != '\0' ? "." : "",
             (unsigned)w->number);
    list = earlier = json_object_get(object, name);
    if (earlier == NULL) {
        tree_put(r, object, name, guess_value(r, w));
        return;
    }
    if (!json_is_array(earlier)) {
        list = tree_new(r, json_pack("[O]", earlier));
        if (!tree_put(r, object, name, list))
            return;
    }
    tree_append(r, list, guess_value(r, w));
}

/* Keeps the whole record, with its tag, in a list that write_protobuf() finds again. */
static void
keep_unknown(struct reader *r, json_t *object, int message, uint32_t number,
             struct t4_slice record)
{
    char name[32];

    snprintf(name, sizeof name, UNKNOWN_FIELD_PREFIX "%u", message, (unsigned)number);
    if (json_object_get(object, name) != NULL ||
        tree_put(r, object, name, tree_new(r, json_array())))
        tree_append(r, json_object_get(object, name), tree_bytes(r, record));
}

/* --- messages ----------------------------------------------------------------------- */

static bool
is_packed(const struct row *field, const struct wire *w)
{
    return (field->flags & LIST) && w->type == DELIMITED && field->type <= DOUBLE;
}

/* NULL also if the wire type is wrong: an alpha API may give a number a new meaning. */
static const struct row *
find_field(int message, const struct wire *w)
{
    const struct row *field = &schema_rows[message + 1];

    while (field->number != 0 && field->number != w->number)
        field++;
    if (field->number != 0 &&
        (w->type == (field->flags & MAP ? DELIMITED : wire_type_of(field->type)) ||
         is_packed(field, w)))
        return field;
    return NULL;
}

static void
add_item(struct reader *r, json_t *object, const struct row *field, const struct wire *w,
         enum place place)
{
    json_t *container = json_object_get(object, field->name);
    struct wire entry[4], item = {.type = wire_type_of(field->type)};
    struct t4_slice packed = w->bytes;

    if (container == NULL) {
        container = tree_new(r, field->flags & MAP ? json_object() : json_array());
        if (!tree_put(r, object, field->name, container))
            return;
    }
    if (field->flags & MAP) {
        if (split(w->bytes, entry))
            tree_set(r, container, entry[1].bytes,
                     read_value(r, field->type, &entry[2], ELSEWHERE));
        else
            tree_fail(r, BAD_PROTOBUF);
    } else if (!is_packed(field, w)) {
        tree_append(r, container, read_value(r, field->type, w, place));
    } else {
        while (packed.len > 0 && r->status == T4_OK)
            tree_append(r, container,
                        take_payload(&packed, &item)
                            ? read_value(r, field->type, &item, place)
                            : tree_fail(r, BAD_PROTOBUF));
    }
}

static void
add_fields(struct reader *r, json_t *object, int message, const char *inlined,
           struct t4_slice in, enum place parent)
{
    const struct row *field;
    struct wire w;

    while (in.len > 0 && r->status == T4_OK) {
        struct t4_slice record = in;
        enum place place;

        if (!take_field(&in, &w)) {
            tree_fail(r, BAD_PROTOBUF);
            return;
        }
        field = find_field(message, &w);
        place = tree_place_of(r, parent, kube_slice(field != NULL ? field->name : ""));
        if (place == SKIPPED)
            continue;
        record.len -= in.len;
        if (field == NULL && r->is_exact)
            keep_unknown(r, object, message, w.number, record);
        else if (field == NULL)
            add_unknown(r, object, inlined, &w);
        else if (field->flags & INLINE)
            add_fields(r, object, field->type, field->name, w.bytes, place);
        else if (field->flags & (LIST | MAP))
            add_item(r, object, field, &w, place);
        else if (r->is_exact || !(field->flags & OMIT_EMPTY) ||
                 (w.type == DELIMITED ? w.bytes.len : w.integer) != 0)
            tree_put(r, object, field->name, read_value(r, field->type, &w, place));
    }
}

static void
add_nulls(struct reader *r, json_t *object, int message, enum place place)
{
    for (const struct row *field = &schema_rows[message + 1]; field->number != 0; field++)
        if (field->flags & INLINE)
            add_nulls(r, object, field->type, place);
        else if ((field->flags & OR_NULL) && !json_object_get(object, field->name) &&
                 tree_place_of(r, place, kube_slice(field->name)) != SKIPPED)
            tree_put(r, object, field->name, tree_new(r, json_null()));
}

static json_t *
resolve_union(struct reader *r, json_t *object, int message)
{
    const struct row *first = &schema_rows[message + 1];
    json_t *chosen = NULL;

    for (const struct row *field = first; field->number != 0; field++)
        if (json_object_get(object, field->name) != NULL)
            chosen = json_object_get(object, field->name);
    json_incref(chosen);
    json_decref(object);
    if (chosen != NULL)
        return chosen;
    return tree_new(r, first->flags & LIST ? json_array() : json_null());
}

static json_t *
read_message(struct reader *r, int message, struct t4_slice in, enum place place)
{
    json_t *object = tree_new(r, json_object());

    if (tree_enter(r))
        add_fields(r, object, message, "", in, place);
    if (r->is_exact)
        return tree_leave(r, object);
    if (r->status == T4_OK)
        add_nulls(r, object, message, place);
    object = tree_leave(r, object);
    if (object != NULL && (schema_rows[message].flags & UNION))
        return resolve_union(r, object, message);
    return object;
}

/* --- the envelope ------------------------------------------------------------------- */

static json_t *
read_content(struct reader *r, int message, struct t4_slice in, enum place place)
{
    struct reader before = *r;
    json_t *object;

    /* Neither can begin a message.  A kind without protobuf is wrapped like this. */
    if (kube_begins(in, kube_slice("{")) || kube_begins(in, kube_slice(CBOR_MAGIC)))
        return r->is_exact ? tree_fail(r, "it is not protobuf inside")
                           : read_any(r, in, place);
    object = read_message(r, message, in, place);
    if (message != UNKNOWN_KIND || r->status != T4_E_CORRUPT || place != AT_TOP)
        return object;
    *r = before; /* field 1 is not the metadata after all */
    return read_message(r, UNKNOWN_MESSAGE, in, place);
}

json_t *
read_protobuf(struct reader *r, struct t4_slice in, enum place place)
{
    struct wire envelope[4], type[4];
    bool was_secret = r->is_secret;
    json_t *object;

    if (!split(kube_after(in, PROTOBUF_MAGIC.len), envelope) ||
        !split(envelope[1].bytes, type) || type[2].bytes.len == 0 ||
        envelope[2].type != DELIMITED)
        return tree_fail(r, BAD_PROTOBUF);
    if (envelope[3].bytes.len > 0)
        return tree_fail(r, "it is compressed in an unknown way");
    r->is_secret |= kube_is_secret_kind(type[1].bytes, type[2].bytes);
    object = read_content(r, schema_message_of(type[1].bytes, type[2].bytes),
                          envelope[2].bytes, place);
    r->is_secret = was_secret;
    if (object != NULL && !json_is_object(object))
        tree_fail(r, BAD_PROTOBUF);
    if (r->status == T4_OK &&
        tree_put(r, object, "apiVersion", tree_text(r, type[1].bytes)) &&
        tree_put(r, object, "kind", tree_text(r, type[2].bytes)))
        return object;
    json_decref(object);
    return NULL;
}

struct t4_slice
protobuf_field(struct t4_slice message, int number)
{
    struct wire field[4];

    return split(message, field) ? field[number].bytes : (struct t4_slice){0};
}

struct t4_slice
kind_in_protobuf(struct t4_slice in)
{
    return protobuf_field(protobuf_field(kube_after(in, PROTOBUF_MAGIC.len), 1), 2);
}

/* --- status updates, which are most writes of a busy cluster ------------------------ */

enum { ENVELOPE_OBJECT = 2 };
enum { OBJECT_METADATA = 1, OBJECT_STATUS = 3 }; /* of every kind that has a status */
enum { METADATA_MANAGED_FIELDS = 17 };
enum { MANAGED_SUBRESOURCE = 8 };

/* Takes the fields up to the next one with this number. */
static bool
find_bytes(struct t4_slice *in, uint32_t number, struct t4_slice *bytes)
{
    struct wire w;

    while (take_field(in, &w)) {
        if (w.number == number) {
            *bytes = w.bytes;
            return true;
        }
    }
    return false;
}

static struct t4_slice
bytes_of(struct t4_slice message, uint32_t number)
{
    struct t4_slice bytes = {0};

    find_bytes(&message, number, &bytes);
    return bytes;
}

/* Bit n of `ignored` stands for field n.  At the end, w->number is 0.  False: damaged. */
static bool
take_unignored(struct t4_slice *in, uint32_t ignored, struct wire *w)
{
    while (in->len > 0) {
        if (!take_field(in, w))
            return false;
        if (w->number >= 32 || !(ignored >> w->number & 1))
            return true;
    }
    *w = (struct wire){0};
    return true;
}

static bool
same_fields(struct t4_slice a, struct t4_slice b, uint32_t ignored)
{
    struct wire x, y;

    do {
        if (!take_unignored(&a, ignored, &x) || !take_unignored(&b, ignored, &y) ||
            x.number != y.number || x.integer != y.integer ||
            kube_compare(x.bytes, y.bytes) != 0)
            return false;
    } while (x.number != 0);
    return true;
}

bool
changes_only_status(struct t4_slice old, struct t4_slice new)
{
    struct t4_slice rest, entry;
    bool has_status = false; /* otherwise that field is something else */

    if (!kube_begins(old, PROTOBUF_MAGIC) || !kube_begins(new, PROTOBUF_MAGIC))
        return false;
    old = bytes_of(kube_after(old, PROTOBUF_MAGIC.len), ENVELOPE_OBJECT);
    new = bytes_of(kube_after(new, PROTOBUF_MAGIC.len), ENVELOPE_OBJECT);
    rest = bytes_of(new, OBJECT_METADATA);
    while (!has_status && find_bytes(&rest, METADATA_MANAGED_FIELDS, &entry))
        has_status = kube_is(bytes_of(entry, MANAGED_SUBRESOURCE), "status");
    return has_status &&
           same_fields(old, new, 1u << OBJECT_METADATA | 1u << OBJECT_STATUS) &&
           same_fields(bytes_of(old, OBJECT_METADATA), bytes_of(new, OBJECT_METADATA),
                       1u << METADATA_MANAGED_FIELDS);
}
