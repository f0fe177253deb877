/*
 * members.h - short ways to read a decoded object.  A missing member is NULL or "".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_MEMBERS_H
#define KUBERNETES_MEMBERS_H

#include "kubernetes.h"

#define SHOWN(s) (int)(s).len, (s).len > 0 ? (const char *)(s).data : ""

static inline json_t *
member(const json_t *object, const char *outer, const char *inner)
{
    return json_object_get(json_object_get(object, outer), inner);
}

static inline const char *
text_of(const json_t *value)
{
    return json_is_string(value) ? json_string_value(value) : "";
}

static inline const char *
text_at(const json_t *object, const char *name)
{
    return text_of(json_object_get(object, name));
}

static inline bool
has_text(const json_t *value, const char *text)
{
    return strcmp(text_of(value), text) == 0;
}

static inline bool
key_is_of(const struct kube_key *key, const char *kind)
{
    return key->resource != NULL && strcmp(key->resource->kind, kind) == 0;
}

/* export.c.  True if controllers create and remove this object by themselves. */
bool kube_is_made_by_cluster(const struct kube_key *key, const json_t *object);

#endif
