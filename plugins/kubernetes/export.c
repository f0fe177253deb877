/*
 * export.c - a change as a manifest, or as commands for kubectl.
 *
 * An update is a JSON patch that first tests the values it replaces.  So it keeps later work on
 * other fields, and fails after later work on the same ones.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "members.h"
#include "tree.h"

#define LINE_BYTES 1024

struct exporter {
    const struct kubernetes *plugin;
    const struct t4_export *change;
    struct kube_key key;
    json_t *before, *after; /* NULL: it does not exist */
    json_t *managers;       /* the managedFields of `after`; may be NULL */
    bool has_failed;        /* for lack of memory */
};

/* --- what the API server must not get ----------------------------------------------- */

/* `names` are separated by spaces. */
static void
drop(json_t *object, const char *names)
{
    char name[64];

    for (const char *p = names; *p != '\0'; p += strlen(name), p += *p == ' ') {
        snprintf(name, sizeof name, "%.*s", (int)strcspn(p, " "), p);
        json_object_del(object, name);
    }
}

bool
kube_is_made_by_cluster(const struct kube_key *key, const json_t *object)
{
    static const char *const kinds[] = {"Event", "IPAddress", "RangeAllocation",
                                        "MasterLease", "PeerServerLease"};
    const json_t *metadata = json_object_get(object, "metadata");

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++)
        if (key_is_of(key, kinds[i]))
            return true;
    if (kube_has_controller(object))
        return true;
    if (key_is_of(key, "Endpoints"))
        return member(metadata, "labels", "endpoints.kubernetes.io/managed-by") != NULL ||
               member(metadata, "annotations",
                      "endpoints.kubernetes.io/last-change-trigger-time") != NULL;
    return key_is_of(key, "ConfigMap") && kube_is(key->name, "kube-root-ca.crt");
}

static void
drop_bookkeeping(struct exporter *x, json_t *object)
{
    drop(object, "status");
    drop(json_object_get(object, "metadata"),
         "uid resourceVersion generation selfLink managedFields "
         "creationTimestamp deletionTimestamp deletionGracePeriodSeconds");
    x->has_failed |= !convert_definition(object);
}

/* A new object gets a new UID, new addresses and a new node. */
static void
drop_assignments(const struct kube_key *key, json_t *object)
{
    static const char job_labels[] = "controller-uid batch.kubernetes.io/controller-uid";
    json_t *metadata = json_object_get(object, "metadata"),
           *spec = json_object_get(object, "spec");
    json_t *ports = json_object_get(spec, "ports");

    drop(metadata, "ownerReferences");
    drop(json_object_get(metadata, "annotations"),
         "deployment.kubernetes.io/revision kubernetes.io/service-account.uid "
         "pv.kubernetes.io/bind-completed pv.kubernetes.io/bound-by-controller "
         "volume.kubernetes.io/selected-node");
    if (key_is_of(key, "Service") &&
        !has_text(json_object_get(spec, "clusterIP"), "None")) {
        drop(spec, "clusterIP clusterIPs healthCheckNodePort");
        for (size_t i = 0; i < json_array_size(ports); i++)
            drop(json_array_get(ports, i), "nodePort");
    } else if (key_is_of(key, "Job") &&
               !json_is_true(json_object_get(spec, "manualSelector"))) {
        drop(spec, "selector");
        drop(json_object_get(metadata, "labels"), job_labels);
        drop(json_object_get(member(spec, "template", "metadata"), "labels"), job_labels);
    } else if (key_is_of(key, "Pod")) {
        drop(spec, "nodeName ephemeralContainers");
    } else if (key_is_of(key, "PersistentVolume")) {
        drop(json_object_get(spec, "claimRef"), "uid resourceVersion");
    } else if (has_text(json_object_get(object, "type"),
                        "kubernetes.io/service-account-token")) {
        drop(object, "data");
    }
}

static void
set_namespace(struct exporter *x, json_t *object, const char *name)
{
    struct t4_slice to = x->change->name_space;

    x->has_failed |= json_object_set_new(
                         object, name, json_stringn((const char *)to.data, to.len)) != 0;
}

static void
move_to_namespace(struct exporter *x)
{
    json_t *metadata = json_object_get(x->after, "metadata");
    json_t *subjects =
        key_is_of(&x->key, "RoleBinding") ? json_object_get(x->after, "subjects") : NULL;

    set_namespace(x, metadata, key_is_of(&x->key, "Namespace") ? "name" : "namespace");
    drop(json_object_get(metadata, "labels"), "kubernetes.io/metadata.name");
    if (key_is_of(&x->key, "PersistentVolumeClaim")) /* the volume is the original's */
        drop(json_object_get(x->after, "spec"), "volumeName");
    for (size_t i = 0; i < json_array_size(subjects); i++)
        if (kube_is(x->key.name_space, text_at(json_array_get(subjects, i), "namespace")))
            set_namespace(x, json_array_get(subjects, i), "namespace");
}

/* --- patches ------------------------------------------------------------------------ */

/* Returns a JSON pointer that is one step longer, or NULL. */
static json_t *
extend_path(const json_t *path, const char *name)
{
    char escaped[LINE_BYTES];
    size_t n = 0;

    for (; *name != '\0' && n + 2 < sizeof escaped; name++) {
        escaped[n++] = *name == '/' ? '~' : *name;
        if (*name == '/' || *name == '~')
            escaped[n++] = *name == '/' ? '1' : '0';
    }
    if (path == NULL || *name != '\0' || json_string_length(path) > LINE_BYTES)
        return NULL;
    return json_sprintf("%s/%.*s", text_of(path), (int)n, escaped);
}

static void
add_step(struct exporter *x, json_t *patch, const char *op, json_t *path, json_t *value)
{
    x->has_failed |= json_array_append_new(patch, json_pack("{sssOsO*}", "op", op, "path",
                                                            path, "value", value)) != 0;
}

/* Takes over the path. */
static void
add_differences(struct exporter *x, json_t *patch, json_t *path, json_t *from, json_t *to)
{
    const char *name;
    json_t *value;

    if (x->has_failed || json_equal(from, to)) {
        /* nothing to add */
    } else if (json_is_object(from) && json_is_object(to)) {
        /* The path may have an index, and the list may be reordered before the patch runs. */
        if (json_is_string(value = json_object_get(from, "name"))) {
            json_t *own = extend_path(path, "name");

            add_step(x, patch, "test", own, value);
            json_decref(own);
        }
        json_object_foreach(from, name, value)
        {
            add_differences(x, patch, extend_path(path, name), value,
                            json_object_get(to, name));
        }
        json_object_foreach(to, name, value)
        {
            if (json_object_get(from, name) == NULL)
                add_differences(x, patch, extend_path(path, name), NULL, value);
        }
    } else if (json_array_size(from) > 0 &&
               json_array_size(from) == json_array_size(to)) {
        for (size_t i = 0; i < json_array_size(from); i++)
            add_differences(
                x, patch, path != NULL ? json_sprintf("%s/%zu", text_of(path), i) : NULL,
                json_array_get(from, i), json_array_get(to, i));
    } else {
        if (from != NULL)
            add_step(x, patch, "test", path, from);
        add_step(x, patch,
                 from == NULL ? "add"
                 : to == NULL ? "remove"
                              : "replace",
                 path, to);
    }
    json_decref(path);
}

/* --- output ------------------------------------------------------------------------- */

static bool
is_patch(const struct exporter *x)
{
    return x->before != NULL && (x->change->flags & T4_EXPORT_COMMAND);
}

/* Returns the patch or the manifest.  It shares nothing with the objects. */
static json_t *
make_document(struct exporter *x)
{
    json_t *patch = json_array(), *document;

    if (is_patch(x))
        add_differences(x, patch, json_string(""), x->before, x->after);
    document = json_deep_copy(is_patch(x) ? patch : x->after);
    x->has_failed |= document == NULL;
    json_decref(patch);
    return document;
}

/* Masks the objects to find out. */
static bool
has_secret(struct exporter *x, const json_t *document)
{
    json_t *masked;
    bool differs;

    x->has_failed |=
        !kube_mask(x->plugin, &x->change->after, x->after, 0) ||
        (x->before != NULL && !kube_mask(x->plugin, &x->change->before, x->before, 0));
    masked = make_document(x);
    differs = !json_equal(masked, document);
    json_decref(masked);
    return differs;
}

/* Writes kubectl's arguments for the object.  False: they cannot be quoted for a shell. */
static bool
name_for_shell(const struct exporter *x, char out[LINE_BYTES])
{
    const struct kube_key *k = &x->key;
    const char *version =
        strchr(text_at(x->before != NULL ? x->before : x->after, "apiVersion"), '/');
    bool has_group = k->group.len > 0 && version != NULL;
    int quotes = 0,
        n = snprintf(out, LINE_BYTES, "'%.*s%s%s%s%.*s/%.*s%s%.*s'", SHOWN(k->plural),
                     has_group ? "." : "", has_group ? version + 1 : "",
                     k->group.len > 0 ? "." : "", SHOWN(k->group), SHOWN(k->name),
                     k->name_space.len > 0 ? "' -n '" : "", SHOWN(k->name_space));

    if (n >= LINE_BYTES || out[1] == '-' ||
        memchr(x->change->after.key.data, 0, x->change->after.key.len) != NULL)
        return false;
    for (int i = 0; i < n; i++) {
        if (out[i] < ' ' || out[i] > '~')
            return false;
        quotes += out[i] == '\'';
    }
    return quotes == (k->name_space.len > 0 ? 4 : 2);
}

/* The document is one line of JSON, so it cannot end the here-document. */
static t4_status
print_command(const char *line, json_t *document, t4_sink_fn *sink, void *arg)
{
    t4_status status = sink(arg, kube_slice(line));

    if (status == T4_OK && document != NULL &&
        (status = print_json(document, sink, arg)) == T4_OK)
        status = sink(arg, kube_slice("\nEOF\n"));
    return status;
}

/* kubectl now owns what it wrote, so the next server-side apply, such as Helm's, would conflict. */
static t4_status
print_managers(const struct exporter *x, const char *name, t4_sink_fn *sink, void *arg)
{
    char line[2 * LINE_BYTES];
    bool is_applied = false;
    t4_status status;
    json_t *patch;

    for (size_t i = 0; i < json_array_size(x->managers); i++)
        is_applied |= has_text(
            json_object_get(json_array_get(x->managers, i), "operation"), "Apply");
    if (!is_applied || x->change->name_space.len > 0)
        return T4_OK;
    snprintf(line, sizeof line,
             "kubectl patch %s --type=merge --patch-file=/dev/stdin <<'EOF'\n", name);
    patch = json_pack("{s{sO}}", "metadata", "managedFields", x->managers);
    status = patch != NULL ? print_command(line, patch, sink, arg) : T4_E_NOMEM;
    json_decref(patch);
    return status;
}

static t4_status
print_commands(const struct exporter *x, const char *name, json_t *document,
               t4_sink_fn *sink, void *arg)
{
    char line[2 * LINE_BYTES] = "kubectl apply --server-side -f - <<'EOF'\n";
    t4_status status;

    if (x->after == NULL)
        snprintf(line, sizeof line, "kubectl delete %s --ignore-not-found --wait=false\n",
                 name);
    else if (x->before != NULL)
        snprintf(line, sizeof line,
                 "kubectl patch %s --type=json --patch-file=/dev/stdin <<'EOF'\n", name);
    status = print_command(line, document, sink, arg);
    if (status == T4_OK)
        status = print_managers(x, name, sink, arg);
    if (status != T4_OK || x->before != NULL ||
        !key_is_of(&x->key, "CustomResourceDefinition"))
        return status;
    snprintf(line, sizeof line, "kubectl wait %s --for=condition=Established\n", name);
    return sink(arg, kube_slice(line));
}

static json_t *
prepare_document(struct exporter *x)
{
    json_t *metadata = json_object_get(x->after, "metadata");

    x->managers = json_incref(json_object_get(metadata, "managedFields"));
    drop_bookkeeping(x, x->before);
    drop_bookkeeping(x, x->after);
    if (x->before == NULL)
        drop_assignments(&x->key, x->after);
    if (x->change->name_space.len > 0)
        move_to_namespace(x);
    if (!is_patch(x))
        drop(json_object_get(metadata, "annotations"), KUBE_LAST_APPLIED);
    if (!is_patch(x) && json_object_size(json_object_get(metadata, "annotations")) == 0)
        drop(metadata, "annotations");
    return make_document(x);
}

static t4_status
print_change(struct exporter *x, t4_sink_fn *sink, void *arg, const char **why)
{
    bool cancels = kube_is_terminating(x->before) && x->after != NULL &&
                   !kube_is_terminating(x->after);
    json_t *document = x->after != NULL ? prepare_document(x) : NULL;
    uint32_t flags = x->change->flags;
    bool is_secret =
        document != NULL && !(flags & T4_EXPORT_SECRETS) && has_secret(x, document);
    t4_status status = is_secret ? T4_E_DENIED : T4_E_UNSUPPORTED;
    char name[LINE_BYTES];

    if (is_secret)
        *why = "it has a secret";
    else if (cancels)
        *why = "the API server cannot cancel its deletion; wait until it is gone";
    else if (x->has_failed)
        *why = "it is too large, or not a valid object";
    else if (!(flags & T4_EXPORT_COMMAND) && document == NULL)
        *why = "a manifest cannot delete it; print commands for kubectl instead";
    else if (!(flags & T4_EXPORT_COMMAND))
        status = print_json(document, sink, arg);
    else if (json_is_array(document) && json_array_size(document) == 0)
        status = T4_OK;
    else if (!name_for_shell(x, name))
        *why = "its name cannot be written in a command";
    else
        status = print_commands(x, name, document, sink, arg);
    json_decref(document);
    return status;
}

static t4_status
read_side(const struct exporter *x, const struct t4_row *row, json_t **out,
          const char **why)
{
    if (row->version == 0)
        return T4_OK;
    if (!kube_is_encrypted(row->value) || x->change->after.version == 0)
        return kube_decode(x->plugin, row->key, row->value, 0, out, why);
    *why = "it is encrypted, so only a restore in place can bring it back";
    return T4_E_UNSUPPORTED;
}

t4_status
kube_export(void *plugin, struct t4_call *call, const struct t4_export *change,
            t4_sink_fn *sink, void *arg)
{
    struct exporter x = {.plugin = plugin, .change = change};
    bool copies = change->name_space.len > 0;
    const char *why = NULL;
    t4_status status;

    if (!kube_parse_key(plugin, change->after.key, &x.key))
        return kube_is(change->after.key, KUBE_COMPACTION_KEY) ? T4_OK : T4_E_NOTFOUND;
    if (copies && (change->after.version == 0 ||
                   (x.key.name_space.len == 0 && !key_is_of(&x.key, "Namespace"))))
        return T4_OK;
    status = read_side(&x, &change->after, &x.after, &why);
    if (status == T4_OK && !copies)
        status = read_side(&x, &change->before, &x.before, &why);
    /* An undo leaves an object with finalizers to its controllers. */
    if (x.before != NULL && kube_is_terminating(x.after) &&
        !kube_is_terminating(x.before)) {
        json_decref(x.after);
        x.after = NULL;
    }
    if (status == T4_OK &&
        !kube_is_made_by_cluster(&x.key, x.after != NULL ? x.after : x.before))
        status = print_change(&x, sink, arg, &why);
    json_decref(x.managers);
    json_decref(x.before);
    json_decref(x.after);
    return why != NULL ? x.plugin->host->fail(call, status, why, NULL, NULL) : status;
}
