/*
 * tree.c - builds a jansson tree of bounded size from untrusted bytes.  See tree.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tree.h"

#include <math.h>
#include <openssl/asn1.h>
#include <openssl/evp.h>
#include <stdlib.h>

json_t *
tree_fail(struct reader *r, const char *why)
{
    if (r->status == T4_OK) {
        r->status = T4_E_CORRUPT;
        r->why = why;
    }
    return NULL;
}

json_t *
tree_new(struct reader *r, json_t *value)
{
    if (value == NULL && r->status == T4_OK) {
        r->status = T4_E_NOMEM;
        r->why = "out of memory";
    }
    if (value == NULL || ++r->n_values <= TREE_VALUES_MAX)
        return value;
    json_decref(value);
    return tree_fail(r, "it has more than 200,000 fields");
}

size_t
tree_character_length(struct t4_slice s)
{
    unsigned long c;
    int length = UTF8_getc(s.data, s.len < 4 ? (int)s.len : 4, &c);

    return length > 0 && c <= 0x10ffff ? (size_t)length : 0;
}

/* Returns valid UTF-8 with a NUL at the end, to be freed.  A name cannot hold a NUL. */
static char *
repair(struct t4_slice s, bool is_name, size_t *length)
{
    char *text = malloc(3 * s.len + 1);
    size_t used = 0;

    if (text == NULL)
        return NULL;
    while (s.len > 0) {
        size_t n = is_name && s.data[0] == 0 ? 0 : tree_character_length(s);

        memcpy(text + used, n > 0 ? (const char *)s.data : "\xef\xbf\xbd", n > 0 ? n : 3);
        used += n > 0 ? n : 3;
        s = kube_after(s, n > 0 ? n : 1);
    }
    text[used] = '\0';
    *length = used;
    return text;
}

json_t *
tree_bytes(struct reader *r, struct t4_slice s)
{
    return tree_new(r,
                    json_stringn_nocheck(s.len > 0 ? (const char *)s.data : "", s.len));
}

json_t *
tree_text(struct reader *r, struct t4_slice s)
{
    json_t *value = json_stringn(s.len > 0 ? (const char *)s.data : "", s.len);
    size_t length;
    char *text;

    if (value == NULL && r->is_exact)
        return tree_bytes(r, s);
    if (value == NULL && (text = repair(s, false, &length)) != NULL) {
        value = json_stringn(text, length);
        free(text);
    }
    return tree_new(r, value);
}

json_t *
tree_base64(struct reader *r, struct t4_slice s)
{
    char *text = malloc(s.len / 3 * 4 + 5);
    json_t *value;

    if (text == NULL)
        return tree_new(r, NULL);
    value = json_stringn_nocheck(
        text, (size_t)EVP_EncodeBlock((uint8_t *)text, s.data, (int)s.len));
    free(text);
    return tree_new(r, value);
}

json_t *
tree_real(struct reader *r, double number)
{
    if (isfinite(number))
        return tree_new(r, json_real(number));
    return tree_text(r, kube_slice(isnan(number) ? "NaN" : number > 0 ? "+Inf" : "-Inf"));
}

bool
tree_put(struct reader *r, json_t *object, const char *name, json_t *value)
{
    return (value != NULL && json_object_set_new_nocheck(object, name, value) == 0) ||
           tree_new(r, NULL) != NULL;
}

bool
tree_set(struct reader *r, json_t *object, struct t4_slice name, json_t *value)
{
    size_t length = name.len;
    char *text = repair(name, true, &length);
    bool is_done = tree_put(r, object, text, value); /* jansson refuses a NULL name */

    free(text);
    if (r->is_exact && length != name.len)
        return tree_fail(r, "a field's name is not text") != NULL;
    return is_done;
}

bool
tree_append(struct reader *r, json_t *array, json_t *value)
{
    return (value != NULL && json_array_append_new(array, value) == 0) ||
           tree_new(r, NULL) != NULL;
}

bool
tree_enter(struct reader *r)
{
    if (++r->depth > TREE_DEPTH_MAX)
        tree_fail(r, "it is nested more than 200 levels deep");
    return r->status == T4_OK;
}

json_t *
tree_leave(struct reader *r, json_t *container)
{
    r->depth--;
    if (r->status == T4_OK)
        return container;
    json_decref(container);
    return NULL;
}

enum place
tree_place_of(const struct reader *r, enum place parent, struct t4_slice name)
{
    if (parent == AT_TOP && kube_is(name, "metadata"))
        return IN_METADATA;
    if (parent == AT_TOP && (r->flags & KUBE_ONLY_METADATA))
        return kube_is(name, "kind") || kube_is(name, "apiVersion") ? ELSEWHERE : SKIPPED;
    if (parent == IN_METADATA && kube_is(name, "managedFields"))
        return r->flags & KUBE_NO_MANAGED_FIELDS ? SKIPPED : IN_MANAGED_FIELDS;
    if (parent == IN_MANAGED_FIELDS && (r->flags & KUBE_NO_FIELD_SETS))
        return kube_is(name, "fieldsV1") ? SKIPPED : ELSEWHERE;
    return parent == SKIPPED ? SKIPPED : ELSEWHERE;
}

bool
tree_is_complete(const struct reader *r, enum place place, const json_t *object)
{
    return place == AT_TOP && (r->flags & KUBE_ONLY_METADATA) &&
           json_object_size(object) == 3;
}

t4_status
output_append(void *arg, struct t4_slice part)
{
    struct output *out = arg;

    if (out->reader->status != T4_OK || part.len == 0)
        return out->reader->status;
    if (part.len > out->capacity - out->len) {
        size_t capacity = 2 * (out->len + part.len) + 64;
        uint8_t *larger = realloc(out->data, capacity);

        if (larger == NULL) {
            tree_new(out->reader, NULL);
            return T4_E_NOMEM;
        }
        out->data = larger;
        out->capacity = capacity;
    }
    memcpy(out->data + out->len, part.data, part.len);
    out->len += part.len;
    return T4_OK;
}
