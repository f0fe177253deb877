/*
 * keys.c - which object a key holds.
 *
 *   PREFIX/DIRECTORY/[NAMESPACE/]NAME      a built-in kind
 *   PREFIX/GROUP/PLURAL/[NAMESPACE/]NAME   a custom resource; its group has a dot
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "kubernetes.h"

const struct kube_resource kube_resources[] = {
#define RESOURCE(...) {__VA_ARGS__},
#include "resources.tbl"
#undef RESOURCE
};
const size_t kube_n_resources = sizeof kube_resources / sizeof kube_resources[0];

int
kube_compare(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int order = n > 0 ? memcmp(a.data, b.data, n) : 0;

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

bool
kube_cut(struct t4_slice *rest, char separator, struct t4_slice *before)
{
    const uint8_t *at = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;

    if (at == NULL)
        return false;
    *before = (struct t4_slice){rest->data, (size_t)(at - rest->data)};
    *rest = kube_after(*rest, before->len + 1);
    return true;
}

const struct kube_resource *
kube_resource_of(struct t4_slice group, struct t4_slice kind)
{
    for (size_t i = 0; i < kube_n_resources; i++)
        if (kube_is(kind, kube_resources[i].kind) &&
            kube_is(group, kube_resources[i].group))
            return &kube_resources[i];
    return NULL;
}

static const struct kube_resource *
resource_in(struct t4_slice directory)
{
    size_t low = 0, high = kube_n_resources;

    while (low < high) {
        size_t middle = (low + high) / 2;

        if (kube_compare(kube_slice(kube_resources[middle].directory), directory) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    if (low < kube_n_resources && kube_is(directory, kube_resources[low].directory))
        return &kube_resources[low];
    return NULL;
}

bool
kube_parse_key(const struct kubernetes *k, struct t4_slice key, struct kube_key *out)
{
    struct t4_slice rest;
    bool is_service;

    *out = (struct kube_key){0};
    for (size_t i = 0; i < k->n_prefixes && out->prefix.len == 0; i++)
        if (kube_begins(key, k->prefixes[i]))
            out->prefix = (struct t4_slice){key.data, k->prefixes[i].len};
    if (out->prefix.len == 0)
        return false;
    rest = kube_after(key, out->prefix.len);
    if (!kube_cut(&rest, '/', &out->plural) || out->plural.len == 0)
        return false;
    out->directory = out->plural;
    is_service = kube_is(out->plural, "services");
    if (is_service || memchr(out->plural.data, '.', out->plural.len) != NULL) {
        out->group = out->plural;
        if (!kube_cut(&rest, '/', &out->plural) || out->plural.len == 0)
            return false;
        out->directory.len += 1 + out->plural.len;
    }
    out->resource = resource_in(out->directory);
    if (out->resource != NULL) {
        out->group = kube_slice(out->resource->group);
        out->plural = kube_slice(out->resource->plural);
    } else if (is_service) {
        return false;
    }
    if (out->resource == NULL || out->resource->is_namespaced)
        kube_cut(&rest, '/', &out->name_space);
    out->name = rest;
    return true;
}

t4_status
kube_name(void *plugin, struct t4_slice key, struct t4_slice value, struct t4_name *out)
{
    struct kube_key parts;

    if (kube_is(key, KUBE_COMPACTION_KEY)) {
        out->kind = kube_slice("Compaction");
        out->name = key;
        return T4_OK;
    }
    if (!kube_parse_key(plugin, key, &parts))
        return T4_E_NOTFOUND;
    out->kind = parts.resource ? kube_slice(parts.resource->kind) : kube_kind_of(value);
    if (out->kind.len == 0)
        out->kind = parts.plural;
    out->group = parts.group;
    out->name_space = parts.name_space;
    out->name = parts.name;
    /* Without a namespace, only the table can tell that the neighbours have none. */
    if (parts.name_space.len > 0 || (parts.resource && !parts.resource->is_namespaced))
        out->shared = key.len - parts.name.len;
    if (kube_is_in(&parts, "namespaces"))
        out->flags |= T4_NAME_IS_NAMESPACE;
    return T4_OK;
}
