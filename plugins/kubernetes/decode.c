/*
 * decode.c - recognises what an API server stores, and passes it to the right reader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "tree.h"

#define ENCRYPTED_MAGIC "k8s:enc:"
#define LABEL_MAX 253

static bool
consists_of(struct t4_slice s, uint8_t least, uint8_t most)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] < least || s.data[i] > most)
            return false;
    return s.len > 0 && s.len <= LABEL_MAX;
}

bool
kube_is_encrypted(struct t4_slice value)
{
    return kube_begins(value, kube_slice(ENCRYPTED_MAGIC));
}

json_t *
read_any(struct reader *r, struct t4_slice value, enum place place)
{
    if (kube_begins(value, PROTOBUF_MAGIC))
        return read_protobuf(r, value, place);
    if (kube_begins(value, kube_slice(CBOR_MAGIC)))
        return read_cbor(r, value, place);
    return read_json(r, value, place);
}

struct t4_slice
kube_kind_of(struct t4_slice value)
{
    struct t4_slice kind = kube_begins(value, PROTOBUF_MAGIC) ? kind_in_protobuf(value)
                           : kube_begins(value, kube_slice(CBOR_MAGIC))
                               ? kind_in_cbor(value)
                               : kind_in_json(value);

    return consists_of(kind, '-', 'z') ? kind : (struct t4_slice){0};
}

/* Adds an empty object.  The parent owns it. */
static json_t *
add_object(struct reader *r, json_t *parent, const char *name)
{
    json_t *object = tree_new(r, json_object());

    return tree_put(r, parent, name, object) ? object : NULL;
}

/*
 * "k8s:enc:PROVIDER:VERSION:KEY:CIPHERTEXT".  With KMS, KEY is the plugin's name.  In KMS
 * v2 the rest is a message, whose field 2 names the key.
 */
static json_t *
read_encrypted(struct reader *r, const struct kube_key *key, struct t4_slice value)
{
    static const char *const labels[] = {"provider", "version", "key"};
    struct t4_slice rest = kube_after(value, strlen(ENCRYPTED_MAGIC)), label;
    json_t *object = tree_new(r, json_object());
    json_t *about = tree_enter(r) ? add_object(r, object, "encrypted") : NULL, *metadata;

    for (size_t i = 0; i < 3 && r->status == T4_OK; i++)
        tree_put(r, about, labels[i],
                 kube_cut(&rest, ':', &label) && consists_of(label, ' ', 0xff)
                     ? tree_text(r, label)
                     : tree_fail(r, "it is encrypted, and its header is damaged"));
    if (kube_begins(value, kube_slice(ENCRYPTED_MAGIC "kms:v2:")))
        tree_put(r, about, "keyID", tree_text(r, protobuf_field(rest, 2)));
    if (!(r->flags & KUBE_ONLY_METADATA))
        tree_put(r, about, "ciphertext", tree_base64(r, rest));
    if (key != NULL && key->resource != NULL)
        tree_put(r, object, "kind", tree_text(r, kube_slice(key->resource->kind)));
    if (key != NULL && (metadata = add_object(r, object, "metadata")) != NULL) {
        tree_put(r, metadata, "name", tree_text(r, key->name));
        if (key->name_space.len > 0)
            tree_put(r, metadata, "namespace", tree_text(r, key->name_space));
    }
    return tree_leave(r, object);
}

/* The value is the revision that an API server last compacted to. */
static json_t *
read_compaction(struct reader *r, struct t4_slice value)
{
    json_int_t revision = 0;

    for (size_t i = 0; i < value.len; i++)
        revision = revision * 10 + (value.data[i] - '0');
    return tree_new(r, json_pack("{sssI}", "kind", "Compaction", "revision", revision));
}

/*
 * Outside the prefixes, JSON and CBOR may be anybody's.  But a Secret must stay masked for
 * a user who has not set the prefix.
 */
static bool
is_api_object(const struct kube_key *key, struct t4_slice value)
{
    if (kube_begins(value, PROTOBUF_MAGIC))
        return true;
    return (kube_begins(value, kube_slice("{")) ||
            kube_begins(value, kube_slice(CBOR_MAGIC))) &&
           (key->prefix.len > 0 || kube_is(kube_kind_of(value), "Secret"));
}

t4_status
kube_decode(const struct kubernetes *k, struct t4_slice key, struct t4_slice value,
            uint32_t flags, json_t **out, const char **why)
{
    struct kube_key parts;
    bool is_object = kube_parse_key(k, key, &parts);
    struct reader r = {flags, .is_secret = is_object && kube_is_in(&parts, "secrets")};
    void *inflated;

    *out = NULL;
    if ((r.status = kube_inflate(&value, &inflated)) != T4_OK)
        r.why = r.status == T4_E_NOMEM ? "out of memory"
                                       : "its compression is damaged or unknown";
    else if (kube_is_encrypted(value))
        *out = read_encrypted(&r, is_object ? &parts : NULL, value);
    else if (is_api_object(&parts, value))
        *out = read_any(&r, value, AT_TOP);
    else if (kube_is(key, KUBE_COMPACTION_KEY) && consists_of(value, '0', '9') &&
             value.len <= 18)
        *out = read_compaction(&r, value);
    else if (r.is_secret && value.len > 0) /* the host would show the bytes instead */
        tree_fail(&r, "it is a Secret in an unknown encoding");
    else if (is_object && value.len > 0)
        tree_fail(&r, "its encoding is unknown");
    else
        r.status = T4_E_NOTFOUND;
    free(inflated);
    if (r.status == T4_OK && !json_is_object(*out)) {
        json_decref(*out);
        *out = tree_fail(&r, "it is not an object");
    }
    if (why != NULL)
        *why = r.why;
    return r.status;
}
