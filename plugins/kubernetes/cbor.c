/*
 * cbor.c - reads CBOR (RFC 8949) as Kubernetes writes it.
 *
 * Kubernetes stores text as byte strings, because Go's strings need not be UTF-8.  Real
 * bytes have the tag "expected conversion to base64".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <math.h>
#include <stdlib.h>

#include "tree.h"

#define BAD_CBOR "its CBOR is damaged"
#define TAG_BASE64 22
#define INDEFINITE 31
#define BREAK 0xff

enum major { UNSIGNED, NEGATIVE, BYTE_STRING, TEXT_STRING, ARRAY, PAIRS, TAG, SIMPLE };

struct head {
    enum major major;
    uint8_t info;
    uint64_t argument;
    bool is_base64;
};

/* Takes the head of an item, and the tags before it. */
static bool
take_head(struct t4_slice *in, struct head *h)
{
    h->is_base64 = false;
    do {
        size_t n;

        if (in->len == 0)
            return false;
        h->major = (enum major)(in->data[0] >> 5);
        h->info = in->data[0] & 31;
        n = h->info >= 24 && h->info <= 27 ? (size_t)1 << (h->info - 24) : 0;
        if (n >= in->len ||
            (h->info > 27 &&
             (h->info != INDEFINITE || h->major < BYTE_STRING || h->major > PAIRS)))
            return false;
        h->argument = h->info < 24 ? h->info : 0;
        for (size_t i = 1; i <= n; i++)
            h->argument = h->argument << 8 | in->data[i];
        *in = kube_after(*in, n + 1);
        h->is_base64 |= h->major == TAG && h->argument == TAG_BASE64;
    } while (h->major == TAG);
    return true;
}

/* Does another item follow in a container? */
static bool
has_item(struct t4_slice *in, struct head *h)
{
    if (h->info != INDEFINITE)
        return h->argument-- > 0;
    if (in->len == 0 || in->data[0] != BREAK)
        return true;
    *in = kube_after(*in, 1);
    return false;
}

/* Takes the content of a string with a definite length. */
static bool
take_content(struct t4_slice *in, const struct head *h, struct t4_slice *content)
{
    if ((h->major != BYTE_STRING && h->major != TEXT_STRING) || h->info == INDEFINITE ||
        h->argument > in->len)
        return false;
    *content = (struct t4_slice){in->data, (size_t)h->argument};
    *in = kube_after(*in, content->len);
    return true;
}

static bool
take_text(struct t4_slice *in, struct t4_slice *text)
{
    struct head h;

    return take_head(in, &h) && take_content(in, &h, text);
}

/* Joins the chunks of a string with an indefinite length.  `to` may be NULL. */
static bool
take_chunks(struct t4_slice *in, struct head *h, uint8_t *to, size_t *length)
{
    struct t4_slice chunk;

    for (*length = 0; has_item(in, h); *length += chunk.len) {
        if (!take_text(in, &chunk))
            return false;
        if (to != NULL)
            memcpy(to + *length, chunk.data, chunk.len);
    }
    return true;
}

static json_t *
cbor_string(struct reader *r, struct t4_slice *in, struct head *h)
{
    struct t4_slice text, ahead = *in;
    uint8_t *joined = NULL;
    json_t *value;

    if (h->info == INDEFINITE ? !take_chunks(&ahead, h, NULL, &text.len)
                              : !take_content(in, h, &text))
        return tree_fail(r, BAD_CBOR);
    if (h->info == INDEFINITE) {
        if ((joined = malloc(text.len + 1)) == NULL)
            return tree_new(r, NULL);
        take_chunks(in, h, joined, &text.len);
        text.data = joined;
    }
    value = h->is_base64 && h->major == BYTE_STRING ? tree_base64(r, text)
                                                    : tree_text(r, text);
    free(joined);
    return value;
}

static double
half_float(uint64_t bits)
{
    unsigned exponent = bits >> 10 & 31, fraction = bits & 1023;
    double size = exponent == 31  ? (fraction == 0 ? INFINITY : NAN)
                  : exponent == 0 ? fraction * 0x1p-24
                                  : (1024 + fraction) * 0x1p-25 * (1u << exponent);

    return bits & 0x8000 ? -size : size;
}

static json_t *
cbor_simple(struct reader *r, const struct head *h)
{
    uint32_t bits = (uint32_t)h->argument;
    float single;
    double number;

    switch (h->info) {
    case 20:
    case 21: return tree_new(r, json_boolean(h->info == 21));
    case 22:
    case 23: return tree_new(r, json_null());
    case 25: return tree_real(r, half_float(h->argument));
    case 26: memcpy(&single, &bits, sizeof single); return tree_real(r, single);
    case 27: memcpy(&number, &h->argument, sizeof number); return tree_real(r, number);
    default: return tree_fail(r, BAD_CBOR);
    }
}

static bool
skip_item(struct t4_slice *in, int depth)
{
    struct t4_slice unused;
    struct head h;

    if (depth > TREE_DEPTH_MAX || !take_head(in, &h))
        return false;
    if (h.major == BYTE_STRING || h.major == TEXT_STRING)
        return h.info == INDEFINITE ? take_chunks(in, &h, NULL, &unused.len)
                                    : take_content(in, &h, &unused);
    while ((h.major == ARRAY || h.major == PAIRS) && has_item(in, &h))
        if (!skip_item(in, depth + 1) || (h.major == PAIRS && !skip_item(in, depth + 1)))
            return false;
    return true;
}

static json_t *cbor_item(struct reader *, struct t4_slice *in, enum place);

static bool
cbor_member(struct reader *r, struct t4_slice *in, enum place place, json_t *object)
{
    struct t4_slice name;

    if (!take_text(in, &name))
        return tree_fail(r, BAD_CBOR) != NULL;
    place = tree_place_of(r, place, name);
    if (place != SKIPPED)
        return tree_set(r, object, name, cbor_item(r, in, place));
    return skip_item(in, r->depth) || tree_fail(r, BAD_CBOR) != NULL;
}

static json_t *
cbor_container(struct reader *r, struct t4_slice *in, struct head *h, enum place place)
{
    json_t *container = tree_new(r, h->major == PAIRS ? json_object() : json_array());
    bool goes_on = tree_enter(r);

    while (goes_on && has_item(in, h)) {
        goes_on = h->major == PAIRS ? cbor_member(r, in, place, container)
                                    : tree_append(r, container, cbor_item(r, in, place));
        if (tree_is_complete(r, place, container)) {
            in->len = 0;
            break;
        }
    }
    return tree_leave(r, container);
}

static json_t *
cbor_item(struct reader *r, struct t4_slice *in, enum place place)
{
    struct head h;

    if (!take_head(in, &h))
        return tree_fail(r, BAD_CBOR);
    if (h.major == ARRAY || h.major == PAIRS)
        return cbor_container(r, in, &h, place);
    if (h.major == BYTE_STRING || h.major == TEXT_STRING)
        return cbor_string(r, in, &h);
    if (h.major == SIMPLE)
        return cbor_simple(r, &h);
    if (h.argument > INT64_MAX)
        return tree_real(r, h.major == NEGATIVE ? -1 - (double)h.argument
                                                : (double)h.argument);
    return tree_new(r, json_integer(h.major == NEGATIVE ? -1 - (json_int_t)h.argument
                                                        : (json_int_t)h.argument));
}

json_t *
read_cbor(struct reader *r, struct t4_slice in, enum place place)
{
    json_t *value = cbor_item(r, &in, place);

    if (in.len == 0)
        return value;
    json_decref(value);
    return tree_fail(r, BAD_CBOR);
}

struct t4_slice
kind_in_cbor(struct t4_slice in)
{
    struct t4_slice name, kind;
    struct head h;
    bool goes_on = take_head(&in, &h) && h.major == PAIRS;

    while (goes_on && has_item(&in, &h) && take_text(&in, &name)) {
        if (kube_is(name, "kind") && take_text(&in, &kind))
            return kind;
        goes_on = skip_item(&in, 1);
    }
    return (struct t4_slice){0};
}
