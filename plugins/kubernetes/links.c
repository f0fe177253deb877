/*
 * links.c - which deletions take an object with them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stdio.h>

#include "members.h"

struct linker {
    struct kube_key key;
    t4_link_fn *fn;
    void *arg;
};

/* Each name ends with the prefix, because a copied cluster has the same names and UIDs. */
static __attribute__((format(printf, 3, 4))) void
emit(const struct linker *l, uint32_t link, const char *format, ...)
{
    char name[1024];
    va_list args;

    va_start(args, format);
    vsnprintf(name, sizeof name / 2, format, args);
    va_end(args);
    snprintf(name + strlen(name), sizeof name / 2, "%.*s", SHOWN(l->key.prefix));
    l->fn(l->arg, link, kube_slice(name));
}

static void
emit_uid(const struct linker *l, uint32_t link, const json_t *holder)
{
    if (text_at(holder, "uid")[0] != '\0')
        emit(l, link, "uid %s", text_at(holder, "uid"));
}

t4_status
kube_links(void *plugin, const struct t4_row *row, t4_link_fn *fn, void *arg)
{
    struct linker l = {.fn = fn, .arg = arg};
    const json_t *owners;
    t4_status status;
    json_t *value;

    if (!kube_parse_key(plugin, row->key, &l.key))
        return T4_E_NOTFOUND;
    status =
        kube_decode(plugin, row->key, row->value,
                    KUBE_NO_MANAGED_FIELDS |
                        (key_is_of(&l.key, "PersistentVolume") ? 0 : KUBE_ONLY_METADATA),
                    &value, NULL);
    emit_uid(&l, T4_LINK_IS, json_object_get(value, "metadata"));
    if (key_is_of(&l.key, "Namespace"))
        emit(&l, T4_LINK_HOLDS, "namespace %.*s", SHOWN(l.key.name));
    if (key_is_of(&l.key, "CustomResourceDefinition"))
        emit(&l, T4_LINK_HOLDS, "kind %.*s", SHOWN(l.key.name));
    owners = member(value, "metadata", "ownerReferences");
    for (size_t i = 0; i < json_array_size(owners); i++)
        emit_uid(&l, T4_LINK_NEEDS, json_array_get(owners, i));
    if (l.key.resource == NULL)
        emit(&l, T4_LINK_NEEDS, "kind %.*s.%.*s", SHOWN(l.key.plural),
             SHOWN(l.key.group));
    if (l.key.name_space.len > 0)
        emit(&l, T4_LINK_NEEDS, "namespace %.*s", SHOWN(l.key.name_space));
    if (has_text(member(value, "spec", "persistentVolumeReclaimPolicy"), "Delete"))
        emit_uid(&l, T4_LINK_LOST_WITH, member(value, "spec", "claimRef"));
    json_decref(value);
    return kube_is_encrypted(row->value) ? T4_E_UNSUPPORTED : status;
}
