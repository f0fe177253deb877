/*
 * render.c - a stored value as the API server would return it, or as a diff needs it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "tree.h"

const char *const kube_copies[] = {KUBE_LAST_APPLIED, "banzaicloud.com/last-applied",
                                   "kapp.k14s.io/original",
                                   "objectset.rio.cattle.io/applied", NULL};

void
kube_remove_noise(json_t *object)
{
    json_t *metadata = json_object_get(object, "metadata");
    json_t *annotations = json_object_get(metadata, "annotations");
    json_t *status = json_object_get(object, "status");
    json_t *conditions = json_object_get(status, "conditions");

    json_object_del(metadata, "managedFields");
    json_object_del(metadata, "resourceVersion");
    json_object_del(metadata, "generation");
    json_object_del(metadata, "selfLink");
    for (const char *const *name = kube_copies; *name != NULL; name++)
        json_object_del(annotations, *name);
    json_object_del(annotations, "endpoints.kubernetes.io/last-change-trigger-time");
    json_object_del(annotations, "kapp.k14s.io/original-diff-md5");
    if (json_is_object(annotations) && json_object_size(annotations) == 0)
        json_object_del(metadata, "annotations");
    json_object_del(status, "observedGeneration");
    for (size_t i = 0; i < json_array_size(conditions); i++) {
        json_t *condition = json_array_get(conditions, i);

        json_object_del(condition, "lastHeartbeatTime");
        json_object_del(condition, "lastProbeTime");
        json_object_del(condition, "lastUpdateTime");
        json_object_del(condition, "observedGeneration");
    }
}

/* An API server does not store the resourceVersion: it is the key's mod_revision. */
static bool
set_resource_version(json_t *object, int64_t revision)
{
    json_t *metadata = json_object_get(object, "metadata");
    char text[24];

    snprintf(text, sizeof text, "%" PRId64, revision);
    return revision == 0 || !json_is_object(metadata) ||
           json_object_set_new(metadata, "resourceVersion", json_string(text)) == 0;
}

t4_status
kube_render(void *plugin, struct t4_call *call, const struct t4_row *row, uint32_t flags,
            t4_sink_fn *sink, void *arg)
{
    const struct kubernetes *k = plugin;
    bool compares = flags & T4_RENDER_TO_COMPARE;
    const char *why;
    json_t *object;
    t4_status st = kube_decode(k, row->key, row->value,
                               compares ? KUBE_NO_MANAGED_FIELDS : 0, &object, &why);

    if (st != T4_OK)
        return st == T4_E_NOTFOUND ? st : k->host->fail(call, st, why, NULL, NULL);
    if (compares)
        kube_remove_noise(object);
    if (kube_mask(k, row, object, flags) && convert_definition(object) &&
        (compares || set_resource_version(object, row->mod_revision)))
        st = print_json(object, sink, arg);
    else
        st = k->host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    json_decref(object);
    return st;
}
