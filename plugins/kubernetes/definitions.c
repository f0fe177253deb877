/*
 * definitions.c - converts a CustomResourceDefinition from v1beta1 to v1.
 *
 * An API server still stores v1beta1, but has served only v1 since Kubernetes 1.22.  In
 * v1beta1, what all versions have in common is written once, beside them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tree.h"

/* Each version gets a copy of the schema, and the output must stay in proportion. */
#define VERSIONS_MAX 8

/* Moves a member, if it is there.  False: out of memory. */
static bool
move(json_t *from, const char *old_name, json_t *to, const char *new_name)
{
    json_t *value = json_object_get(from, old_name);

    return value == NULL || (json_object_set(to, new_name, value) == 0 &&
                             json_object_del(from, old_name) == 0);
}

static bool
convert_version(json_t *version, const json_t *spec)
{
    static const char *const common[][2] = {
        {"validation", "schema"},
        {"subresources", "subresources"},
        {"additionalPrinterColumns", "additionalPrinterColumns"},
        {"selectableFields", "selectableFields"}};
    json_t *columns;
    bool is_done = true;

    for (size_t i = 0; i < sizeof common / sizeof common[0]; i++)
        if (json_object_get(spec, common[i][0]) != NULL)
            is_done &= json_object_set(version, common[i][1],
                                       json_object_get(spec, common[i][0])) == 0;
    columns = json_object_get(version, "additionalPrinterColumns");
    for (size_t i = 0; i < json_array_size(columns); i++)
        is_done &= move(json_array_get(columns, i), "JSONPath",
                        json_array_get(columns, i), "jsonPath");
    return is_done;
}

static bool
convert_webhook(json_t *conversion)
{
    json_t *webhook = json_object();
    bool is_done =
        move(conversion, "webhookClientConfig", webhook, "clientConfig") &&
        move(conversion, "conversionReviewVersions", webhook, "conversionReviewVersions");

    if (json_object_size(webhook) > 0)
        is_done &= json_object_set(conversion, "webhook", webhook) == 0;
    json_decref(webhook);
    return is_done;
}

bool
convert_definition(json_t *object)
{
    json_t *spec = json_object_get(object, "spec");
    json_t *versions = json_object_get(spec, "versions");
    size_t n = json_array_size(versions);
    bool is_done = true;

    if (!kube_is(kube_string(json_object_get(object, "apiVersion")),
                 "apiextensions.k8s.io/v1beta1") ||
        n == 0 || n > VERSIONS_MAX)
        return true;
    for (size_t i = 0; i < n; i++)
        if (json_is_object(json_array_get(versions, i)))
            is_done &= convert_version(json_array_get(versions, i), spec);
    json_object_del(spec, "version");
    json_object_del(spec, "validation");
    json_object_del(spec, "subresources");
    json_object_del(spec, "additionalPrinterColumns");
    json_object_del(spec, "selectableFields");
    if (json_is_false(json_object_get(spec, "preserveUnknownFields")))
        json_object_del(spec, "preserveUnknownFields");
    return is_done && convert_webhook(json_object_get(spec, "conversion")) &&
           json_object_set_new(object, "apiVersion",
                               json_string("apiextensions.k8s.io/v1")) == 0;
}
