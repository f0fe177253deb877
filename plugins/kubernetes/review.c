/*
 * review.c - warns of what a restore will not bring back as it was, and orders its writes.
 *
 * A restore bypasses the API server, so nothing checks that the old objects still fit the
 * cluster.  We note which other objects each of them refers to, and then look those up in
 * the order of their keys, which is the cheap way for the host.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include "review.h"

#define DEFINITIONS "apiextensions.k8s.io/customresourcedefinitions/"
#define SERVICES "services/specs/"
#define CLAIMS_DIRECTORY "persistentvolumeclaims"
#define VOLUME_LOSS                                                                      \
    "also deletes the data of its volume, unless the reclaim policy is Retain, and no "  \
    "undo brings that back"
#define STAGES_MAX 8   /* ends a cycle of owners */
#define NAME_BYTES 253 /* no valid group, kind or name is longer */
/* A value can list an owner or an address in a few bytes, and each takes us hundreds. */
#define LISTED_BASE 10000
#define LISTED_PER_ROW 2

/* --- helpers ------------------------------------------------------------------------ */

static bool
is_deleting(const json_t *object)
{
    return json_is_string(member(object, "metadata", "deletionTimestamp"));
}

static bool
is_encrypted(const json_t *object)
{
    return member(object, "encrypted", "provider") != NULL;
}

static bool
is_kind(const struct object *o, const char *kind)
{
    return key_is_of(&o->key, kind);
}

void
review_tell(const struct review *r, size_t row, const char *danger, const char *format,
            ...)
{
    char text[TEXT_BYTES];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    if (danger != NULL && r->host->danger != NULL)
        r->host->danger(r->host->arg, r->rows[row].key, danger, text);
    else
        r->host->warn(r->host->arg, r->rows[row].key, text);
}

static bool
removes(const struct review *r, size_t row)
{
    return r->rows[row].version == 0 || r->objects[row].is_deleting;
}

/*
 * Could the check have found a danger?  A missing namespace harms only the restored objects, and
 * few custom resources own claims.  So those two checks do not stop a user with narrow rights.
 */
static bool
may_hide_danger(const struct review *r, size_t row, enum relation relation, t4_status why)
{
    switch (relation) {
    case ADDRESS:
    case KEY:
    case UPDATES:
    case CONTENTS: return true;
    case CLAIMS: return why != T4_E_DENIED || r->objects[row].key.resource != NULL;
    case VERSIONS: return r->objects[row].drops_stored_version;
    case SELF:
        return why != T4_E_CORRUPT ||
               (removes(r, row) && is_kind(&r->objects[row], "PersistentVolumeClaim"));
    case NAMESPACE: return why != T4_E_DENIED && why != T4_E_CORRUPT;
    default: return false;
    }
}

/* Says that a kind of check is incomplete: once, and for each deletion that may be dangerous. */
static void
warn_unchecked(struct review *r, size_t row, enum relation relation, t4_status why)
{
    static const char *const what[RELATIONS] = {
        [SELF] = "the objects that the restore replaces",
        [NAMESPACE] = "namespaces",
        [DEFINITION] = "CustomResourceDefinitions",
        [OWNER] = "owners",
        [VOLUME] = "PersistentVolumes",
        [ADDRESS] = "Service addresses and node ports",
        [KEY] = "encryption keys",
        [CONTENTS] = "the objects that it holds",
        [CLAIMS] = "the claims that go with it",
        [VERSIONS] = "the versions of its objects",
        [UPDATES] = "the immutable fields of custom resources"};
    bool is_danger = r->is_cluster && may_hide_danger(r, row, relation, why);
    bool *has_told = is_danger && removes(r, row) ? &r->objects[row].is_unchecked
                                                  : &r->is_unchecked[relation][is_danger];

    if (!*has_told)
        review_tell(r, row, is_danger ? "unchecked" : NULL,
                    "%s were not checked, because %s", what[relation],
                    why == T4_E_DENIED        ? "you may not read all of them"
                    : why == T4_E_UNSUPPORTED ? "they are encrypted"
                    : why == T4_E_NOSPACE     ? "there is too much to read"
                                              : "they could not be read");
    *has_told = true;
}

t4_status
review_decode(const struct review *r, const struct t4_row *row, bool whole, json_t **out)
{
    return kube_decode(r->plugin, row->key, row->value,
                       KUBE_NO_MANAGED_FIELDS | (whole ? 0 : KUBE_ONLY_METADATA), out,
                       NULL);
}

static int
compare_row(const void *key, const void *row)
{
    return kube_compare(*(const struct t4_slice *)key, ((const struct t4_row *)row)->key);
}

static const struct t4_row *
find_row(const struct review *r, struct t4_slice key)
{
    return bsearch(&key, r->rows, r->n, sizeof *r->rows, compare_row);
}

/* Returns the key of something in this cluster, which the caller frees. */
static __attribute__((format(printf, 2, 3))) char *
make_key(struct review *r, const char *format, ...)
{
    char rest[TEXT_BYTES], *key;
    va_list args;

    va_start(args, format);
    vsnprintf(rest, sizeof rest, format, args);
    va_end(args);
    key = malloc(r->prefix.len + strlen(rest) + 1);
    if (key != NULL) {
        memcpy(key, r->prefix.data, r->prefix.len);
        memcpy(key + r->prefix.len, rest, strlen(rest) + 1);
    }
    r->is_out_of_memory |= key == NULL;
    return key;
}

static t4_status
scan_directory(struct review *r, const char *directory, t4_row_fn *visit, void *arg)
{
    char *key = make_key(r, "%s", directory), *end = make_key(r, "%s", directory);
    t4_status status = T4_E_NOMEM;

    if (key != NULL && end != NULL) {
        end[strlen(end) - 1]++;
        status =
            r->host->scan(r->host->arg, kube_slice(key), kube_slice(end), visit, arg);
    }
    free(key);
    free(end);
    return status;
}

/* For a user who may read a kind only in the row's namespace. */
static t4_status
scan_namespace(struct review *r, struct t4_slice kind, size_t row, t4_row_fn *visit,
               void *arg)
{
    char directory[TEXT_BYTES];

    snprintf(directory, sizeof directory, "%.*s/%.*s/", SHOWN(kind),
             SHOWN(r->objects[row].key.name_space));
    return scan_directory(r, directory, visit, arg);
}

static void
put(struct review *r, json_t *map, const char *name, json_t *value)
{
    r->is_out_of_memory |= json_object_set_new_nocheck(map, name, value) != 0;
}

static const char *
version_of(const json_t *object)
{
    const char *slash = strchr(text_at(object, "apiVersion"), '/');

    return slash != NULL && !is_encrypted(object) ? slash + 1 : "";
}

/* --- what the rows refer to --------------------------------------------------------- */

static bool
has_room(struct review *r, size_t row, enum relation relation)
{
    if (r->listed++ < LISTED_BASE + LISTED_PER_ROW * r->n)
        return true;
    warn_unchecked(r, row, relation, T4_E_NOSPACE);
    return false;
}

/* Takes over the key and the owner. */
static void
refer(struct review *r, enum relation relation, size_t row, char *key,
      struct owner *owner)
{
    if (r->n_references == r->capacity) {
        struct reference *grown =
            realloc(r->references, (2 * r->capacity + 64) * sizeof *grown);

        if (grown == NULL) {
            r->is_out_of_memory = true;
            free(key);
            free(owner);
            return;
        }
        r->references = grown;
        r->capacity = 2 * r->capacity + 64;
    }
    r->references[r->n_references++] =
        (struct reference){relation, row, key, owner, NONE, NULL};
}

static void
refer_to_owner(struct review *r, size_t row, const json_t *item)
{
    const char *version = text_at(item, "apiVersion"), *slash = strchr(version, '/');
    const char *part[] = {version, text_at(item, "kind"), text_at(item, "name"),
                          text_at(item, "uid")};
    size_t length[4], bytes = 0;
    struct owner *o;

    for (size_t i = 0; i < 4; i++) {
        size_t most = i > 0 ? NAME_BYTES : slash != NULL ? (size_t)(slash - version) : 0;

        length[i] = strnlen(part[i], most < NAME_BYTES ? most : NAME_BYTES);
        bytes += length[i] + 1;
    }
    if ((o = calloc(1, sizeof *o + bytes)) == NULL) {
        r->is_out_of_memory = true;
        return;
    }
    for (size_t i = 0, at = 0; i < 4; at += length[i++] + 1)
        part[i] = memcpy(o->text + at, part[i], length[i]);
    o->group = part[0];
    o->kind = part[1];
    o->name = part[2];
    o->uid = part[3];
    refer(r, OWNER, row, NULL, o);
}

typedef void address_fn(struct review *r, const char *address, void *arg);

static void
each_node_port(struct review *r, const json_t *port, address_fn *fn, void *arg)
{
    char text[48];

    snprintf(text, sizeof text, "node port %" JSON_INTEGER_FORMAT,
             json_integer_value(port));
    if (json_integer_value(port) > 0)
        fn(r, text, arg);
}

static void
each_ip(struct review *r, const json_t *ip, address_fn *fn, void *arg)
{
    char text[80];

    snprintf(text, sizeof text, "address %s", text_of(ip));
    if (!has_text(ip, "") && !has_text(ip, "None"))
        fn(r, text, arg);
}

static void
each_address(struct review *r, const json_t *service, address_fn *fn, void *arg)
{
    const json_t *ips = member(service, "spec", "clusterIPs");
    const json_t *ports = member(service, "spec", "ports");

    if (json_array_size(ips) == 0)
        each_ip(r, member(service, "spec", "clusterIP"), fn, arg);
    for (size_t i = 0; i < json_array_size(ips); i++)
        each_ip(r, json_array_get(ips, i), fn, arg);
    for (size_t i = 0; i < json_array_size(ports); i++)
        each_node_port(r, json_object_get(json_array_get(ports, i), "nodePort"), fn, arg);
    each_node_port(r, member(service, "spec", "healthCheckNodePort"), fn, arg);
}

/* The API server frees an address when it removes a Service, whoever else uses it. */
static void
warn_of_address(const struct review *r, size_t row, const char *address,
                struct t4_slice rival_key)
{
    struct t4_slice rival = kube_after(rival_key, r->prefix.len + strlen(SERVICES));
    const struct kube_key *key = &r->objects[row].key;

    if (r->objects[row].is_deleting)
        review_tell(
            r, row, "address-taken",
            "the end of its deletion would free its %s, which Service %.*s uses too; "
            "to remove it safely, run this on the same database: "
            "t4 restore --in-place --object=service/%.*s -n %.*s --to=%lld",
            address, SHOWN(rival), SHOWN(key->name), SHOWN(key->name_space),
            (long long)r->rows[row].create_revision - 1);
    else
        review_tell(
            r, row, "address-taken",
            "its %s is now used by Service %.*s, and deleting either with kubectl would "
            "free it for both; --print=manifests gets a new one, and t4 undo is the "
            "safe way back",
            address, SHOWN(rival));
}

static void
note_address(struct review *r, const char *address, void *arg)
{
    const json_t *known = json_object_get(r->addresses, address);
    size_t row = *(const size_t *)arg, other = (size_t)json_integer_value(known);

    if (known == NULL && has_room(r, row, ADDRESS))
        put(r, r->addresses, address, json_integer((json_int_t)row));
    else if (known != NULL && other != row)
        warn_of_address(r, row, address, r->rows[other].key);
}

/* A Service that keeps an address takes it from nobody. */
static void
forget_address(struct review *r, const char *address, void *row)
{
    if ((size_t)json_integer_value(json_object_get(r->addresses, address)) ==
        *(const size_t *)row)
        json_object_del(r->addresses, address);
}

/* Notes what an object holds outside Kubernetes, or in other objects. */
static void
note_resources(struct review *r, size_t row, const json_t *value)
{
    struct object *o = &r->objects[row];
    const char *volume = text_of(member(value, "spec", "volumeName"));

    if (is_kind(o, "PersistentVolumeClaim") && volume[0] != '\0')
        refer(r, VOLUME, row, make_key(r, "persistentvolumes/%s", volume), NULL);
    if (is_kind(o, "PersistentVolume"))
        o->warning_if_gone =
            "only the object comes back; check that its disk still exists";
    if (is_kind(o, "Service"))
        each_address(r, value, note_address, &row);
    if (is_kind(o, "Service") && has_text(member(value, "spec", "type"), "LoadBalancer"))
        o->warning_if_gone = "its load balancer was deleted with it, so its external "
                             "address may change";
}

static void
note_value(struct review *r, size_t row, const json_t *value)
{
    const json_t *owners = member(value, "metadata", "ownerReferences");
    struct object *o = &r->objects[row];

    snprintf(o->uid, sizeof o->uid, "%s", text_of(member(value, "metadata", "uid")));
    if (o->uid[0] != '\0')
        put(r, r->uids, o->uid, json_integer((json_int_t)row));
    snprintf(o->version, sizeof o->version, "%s", version_of(value));
    o->is_deleting = is_deleting(value);
    o->owners = json_array_size(owners);
    for (size_t i = 0; i < o->owners && has_room(r, row, OWNER); i++)
        refer_to_owner(r, row, json_array_get(owners, i));
    note_resources(r, row, value);
}

/* Neighbouring rows have the same kind and namespace, so one warning covers them all. */
static void
note_encrypted(struct review *r, size_t row, const json_t *value, char last[TEXT_BYTES])
{
    const struct kube_key *key = &r->objects[row].key;
    const char *name = text_of(member(value, "encrypted", "key"));
    char text[TEXT_BYTES];

    snprintf(text, sizeof text,
             "%.*s are encrypted, so their owners were not checked; the API server still "
             "needs the %s key%s%s",
             SHOWN(key->plural), text_of(member(value, "encrypted", "provider")),
             name[0] != '\0' ? " " : "", name);
    if (strcmp(text, last) != 0)
        WARN(r, row, "%s", text);
    memcpy(last, text, sizeof text);
}

static void
note_place(struct review *r, size_t row)
{
    const struct kube_key *key = &r->objects[row].key;

    if (key->name_space.len > 0)
        refer(r, NAMESPACE, row, make_key(r, "namespaces/%.*s", SHOWN(key->name_space)),
              NULL);
    if (key->resource == NULL && key->group.len > 0)
        refer(r, DEFINITION, row,
              make_key(r, DEFINITIONS "%.*s.%.*s", SHOWN(key->plural), SHOWN(key->group)),
              NULL);
}

static void
note_rows(struct review *r)
{
    char encrypted[TEXT_BYTES] = "";

    for (size_t i = 0; i < r->n; i++) {
        const struct t4_row *row = &r->rows[i];
        struct object *o = &r->objects[i];
        json_t *value = NULL;
        t4_status status = T4_OK;
        bool whole;

        /* Nothing depends on an Event, and there may be thousands. */
        if (!kube_parse_key(r->plugin, row->key, &o->key) || is_kind(o, "Event"))
            continue;
        whole = is_kind(o, "Service") || is_kind(o, "PersistentVolumeClaim");
        if (row->version > 0)
            status = review_decode(r, row, whole, &value);
        if (status == T4_E_NOTFOUND)
            continue;
        refer(r, SELF, i, make_key(r, "%.*s", SHOWN(kube_after(row->key, r->prefix.len))),
              NULL);
        if (row->version > 0)
            note_place(r, i);
        o->is_opaque = status != T4_OK || is_encrypted(value);
        if (status != T4_OK)
            WARN(r, i, "its value cannot be decoded, so it was not checked");
        else if (is_encrypted(value))
            note_encrypted(r, i, value, encrypted);
        else if (value != NULL)
            note_value(r, i, value);
        json_decref(value);
    }
}

/* --- where owners are stored -------------------------------------------------------- */

static char *
owner_key(struct review *r, const struct reference *to, const char *directory,
          bool is_namespaced)
{
    struct t4_slice name_space = r->objects[to->row].key.name_space;
    const char *name = to->owner->name;

    return is_namespaced ? make_key(r, "%s/%.*s/%s", directory, SHOWN(name_space), name)
                         : make_key(r, "%s/%s", directory, name);
}

/* Definitions are large, so we decode only those of the groups that we need. */
static t4_status
note_definition(void *arg, const struct t4_row *row)
{
    struct review *r = arg;
    struct t4_slice group = kube_after(row->key, r->prefix.len + strlen(DEFINITIONS)),
                    plural;
    json_t *kinds = NULL, *value;
    char text[TEXT_BYTES];

    if (kube_cut(&group, '.', &plural)) {
        snprintf(text, sizeof text, "%.*s", SHOWN(group));
        kinds = json_object_get(r->kinds, text);
    }
    if (kinds == NULL)
        return T4_OK;
    if (kube_is_encrypted(row->value))
        return T4_E_UNSUPPORTED;
    if (review_decode(r, row, true, &value) != T4_OK)
        return T4_E_CORRUPT;
    snprintf(text, sizeof text, "%.*s/%.*s", SHOWN(group), SHOWN(plural));
    put(r, kinds, text_at(member(value, "spec", "names"), "kind"),
        json_pack("[ob]", json_string_nocheck(text),
                  has_text(member(value, "spec", "scope"), "Namespaced")));
    json_decref(value);
    return T4_OK;
}

static bool
is_unlocated(const struct reference *to)
{
    return to->relation == OWNER && to->key == NULL && to->owner_row == NONE;
}

static void
locate_owners(struct review *r)
{
    struct reference *end = r->references + r->n_references;
    t4_status status = T4_OK;

    for (struct reference *to = r->references; to < end; to++) {
        const json_t *row;
        const struct kube_resource *resource;

        if (to->relation != OWNER)
            continue;
        row = json_object_get(r->uids, to->owner->uid);
        if (row != NULL)
            to->owner_row = (size_t)json_integer_value(row);
        else if ((resource = kube_resource_of(kube_slice(to->owner->group),
                                              kube_slice(to->owner->kind))) != NULL)
            to->key = owner_key(r, to, resource->directory, resource->is_namespaced);
        else
            put(r, r->kinds, to->owner->group, json_object());
    }
    if (json_object_size(r->kinds) > 0)
        status = scan_directory(r, DEFINITIONS, note_definition, r);
    for (struct reference *to = r->references; to < end; to++) {
        const json_t *kind;

        if (!is_unlocated(to))
            continue;
        kind = member(r->kinds, to->owner->group, to->owner->kind);
        if (kind != NULL)
            to->key = owner_key(r, to, text_of(json_array_get(kind, 0)),
                                json_is_true(json_array_get(kind, 1)));
        else if (status != T4_OK)
            warn_unchecked(r, to->row, OWNER, status);
        else
            WARN(r, to->row,
                 "the kind of its owner %s %s has no CustomResourceDefinition",
                 to->owner->kind, to->owner->name);
    }
}

/* --- comparing with the cluster ----------------------------------------------------- */

/* In these functions, `now` is NULL if the object does not exist. */

static bool
is_bound_claim(const json_t *claim)
{
    return !is_deleting(claim) &&
           json_object_get(kube_metadata(claim, "annotations"),
                           "pv.kubernetes.io/bind-completed") != NULL;
}

/* The present object is deleted, or replaced by another. */
static void
check_removal(struct review *r, size_t row, const json_t *now)
{
    const struct object *o = &r->objects[row];
    bool is_claim = is_kind(o, "PersistentVolumeClaim");
    bool may_own_claims = is_kind(o, "StatefulSet") || o->key.resource == NULL;

    if ((is_claim || may_own_claims) && is_encrypted(now))
        warn_unchecked(r, row, CLAIMS, T4_E_UNSUPPORTED);
    else if (is_claim && is_bound_claim(now))
        review_tell(r, row, "volume-deleted", "%s this claim " VOLUME_LOSS,
                    removes(r, row) ? "deleting" : "replacing");
    else if (may_own_claims)
        put(r, r->doomed, text_of(member(now, "metadata", "uid")),
            json_integer((json_int_t)row));
}

/* Returns the names in spec.versions, as the members of an object. */
static json_t *
list_versions(struct review *r, const json_t *definition)
{
    const json_t *versions = member(definition, "spec", "versions");
    json_t *names = json_object();

    for (size_t i = 0; i < json_array_size(versions); i++)
        put(r, names, text_at(json_array_get(versions, i), "name"), json_null());
    return names;
}

/* A valid definition has a version, so an empty list is one that we cannot read. */
static bool
lacks_version(const json_t *names, const char *version)
{
    return json_object_size(names) > 0 && version[0] != '\0' &&
           json_object_get(names, version) == NULL;
}

/* Notes a definition whose present objects check_stored_version() must read. */
static void
check_definition(struct review *r, size_t row, const json_t *now)
{
    const json_t *had = member(now, "spec", "versions");
    const json_t *stored = member(now, "status", "storedVersions");
    struct object *o = &r->objects[row];
    struct t4_slice group = o->key.name, plural;
    bool may_lack = now == NULL; /* objects can outlive their definition */
    char directory[TEXT_BYTES];
    json_t *wanted;

    o->is_opaque |= review_decode(r, &r->rows[row], true, &wanted) != T4_OK;
    o->versions = list_versions(r, wanted);
    json_decref(wanted);
    o->drops_stored_version = now != NULL && (o->is_opaque || is_encrypted(now));
    for (size_t i = 0; i < json_array_size(stored); i++)
        o->drops_stored_version |=
            lacks_version(o->versions, text_of(json_array_get(stored, i)));
    for (size_t i = 0; i < json_array_size(had); i++)
        may_lack |= lacks_version(o->versions, text_at(json_array_get(had, i), "name"));
    if ((may_lack || o->drops_stored_version) && kube_cut(&group, '.', &plural)) {
        snprintf(directory, sizeof directory, "%.*s/%.*s/", SHOWN(group), SHOWN(plural));
        put(r, r->narrowed, directory, json_integer((json_int_t)row));
    }
}

static void
check_self(struct review *r, size_t row, const json_t *now)
{
    const char *uid = text_of(member(now, "metadata", "uid"));
    const json_t *finalizers = member(now, "metadata", "finalizers");
    struct object *o = &r->objects[row];

    o->is_gone = now == NULL;
    o->exists = now != NULL && strncmp(uid, o->uid, sizeof o->uid - 1) == 0;
    if (o->is_deleting)
        WARN(r, row, "%s",
             o->exists && !is_deleting(now)
                 ? "its deletion begins, and ends when its finalizers have run"
                 : "its deletion had already begun at that moment, and will continue");
    if (now != NULL && (removes(r, row) || (!o->exists && !o->is_opaque)))
        check_removal(r, row, now);
    if (is_kind(o, "CustomResourceDefinition") && !removes(r, row))
        check_definition(r, row, now);
    if (is_kind(o, "Service") && o->is_opaque && o->is_gone)
        warn_unchecked(r, row, ADDRESS,
                       kube_is_encrypted(r->rows[row].value) ? T4_E_UNSUPPORTED
                                                             : T4_E_CORRUPT);
    else if (is_kind(o, "Service") && !o->is_deleting)
        each_address(r, now, forget_address, &row);
    if (r->rows[row].version == 0) {
        if (json_array_size(finalizers) > 0)
            WARN(r, row, "the restore deletes it without waiting for its finalizer %s",
                 text_of(json_array_get(finalizers, 0)));
    } else if (now == NULL) {
        if (o->warning_if_gone != NULL)
            WARN(r, row, "%s", o->warning_if_gone);
    } else if (!o->exists && uid[0] != '\0' && o->uid[0] != '\0') {
        WARN(r, row,
             "it replaces an object with another UID, whose dependents the garbage "
             "collector may delete");
    }
    if (r->rows[row].version > 0 && is_deleting(now) && !o->is_deleting)
        WARN(r, row, "it is being deleted, and %s",
             is_kind(o, "Namespace") || is_kind(o, "CustomResourceDefinition")
                 ? "its controller may delete the restored objects again"
                 : "what controllers have already removed does not come back with it");
}

static void
check_volume(struct review *r, const struct reference *to, const json_t *now)
{
    const char *name = to->key + r->prefix.len + strlen("persistentvolumes/");
    const json_t *claim = member(now, "spec", "claimRef");
    const char *uid = text_at(claim, "uid");
    const char *policy = text_of(member(now, "spec", "persistentVolumeReclaimPolicy"));

    if (now == NULL)
        WARN(r, to->row,
             "its PersistentVolume %s does not exist; the volume's data does not come "
             "back",
             name);
    else if (is_encrypted(now))
        warn_unchecked(r, to->row, VOLUME, T4_E_UNSUPPORTED);
    else if (uid[0] != '\0' && strcmp(uid, r->objects[to->row].uid) != 0)
        WARN(r, to->row, "its PersistentVolume %s is now bound to another claim, %s/%s",
             name, text_at(claim, "namespace"), text_at(claim, "name"));
    else if (is_deleting(now))
        WARN(r, to->row, "its PersistentVolume %s is being deleted", name);
    else if (!has_text(member(now, "status", "phase"), "Bound"))
        WARN(r, to->row, "its PersistentVolume %s has been released; %s", name,
             strcmp(policy, "Retain") == 0
                 ? "check that it is bound again"
                 : "its reclaim policy is not Retain, so its data may be gone");
}

static void
check_owner(struct review *r, struct reference *to, const json_t *now)
{
    if (now == NULL)
        to->loss = "does not exist";
    else if (is_encrypted(now))
        warn_unchecked(r, to->row, OWNER, T4_E_UNSUPPORTED);
    else if (!has_text(member(now, "metadata", "uid"), to->owner->uid))
        to->loss = "now has another UID";
    else if (is_deleting(now))
        to->loss = "is being deleted";
    r->objects[to->row].lost_owners += to->loss != NULL;
}

/* Neighbouring rows have the same kind, so one warning covers those of a version. */
static void
check_own_version(struct review *r, size_t row, const json_t *definition)
{
    const struct object *o = &r->objects[row];
    json_t *names = list_versions(r, definition);

    if (lacks_version(names, o->version) &&
        (row == 0 || strcmp(o[-1].version, o->version) != 0 ||
         kube_compare(o[-1].key.directory, o->key.directory) != 0))
        review_tell(
            r, row, "retired-version",
            "it is stored in version %s, which its CustomResourceDefinition lacks, so "
            "every list of %.*s will fail",
            o->version, SHOWN(o->key.plural));
    json_decref(names);
}

static void
check_place(struct review *r, struct reference *to, const json_t *now)
{
    if (to->relation == DEFINITION)
        check_own_version(r, to->row, now);
    if (is_deleting(now))
        to->loss = "is being deleted, so its objects will be deleted again";
    else if (now == NULL && to->relation == NAMESPACE)
        to->loss =
            "does not exist, so its objects cannot be changed until it is restored too";
    else if (now == NULL)
        to->loss =
            "does not exist, so its objects are invisible until it is restored too";
    else if (to->relation == NAMESPACE && !is_encrypted(now))
        r->objects[to->row].is_in_restored_namespace =
            find_row(r, kube_slice(to->key)) != NULL;
}

struct lookup {
    struct review *review;
    const struct reference *to;
    bool whole;
    json_t *value;
};

static t4_status
take_value(void *arg, const struct t4_row *row)
{
    struct lookup *l = arg;
    t4_status status = review_decode(l->review, row, l->whole, &l->value);

    if (status == T4_OK && l->to->relation == SELF)
        review_update(l->review, l->to->row, row);
    return status == T4_OK || status == T4_E_NOMEM ? status : T4_E_CORRUPT;
}

/* Finds what a key holds now or, for all relations but SELF, after the restore. */
static t4_status
look_up(struct review *r, const struct reference *to, json_t **out)
{
    const struct object *o = &r->objects[to->row];
    struct lookup l = {
        r, to,
        to->relation == VOLUME || to->relation == DEFINITION ||
            (to->relation == SELF &&
             (is_kind(o, "Service") || is_kind(o, "CustomResourceDefinition"))),
        NULL};
    struct t4_slice key = kube_slice(to->key);
    const struct t4_row *row = to->relation != SELF ? find_row(r, key) : NULL;
    t4_status status = T4_OK;

    if (row == NULL)
        status = r->host->scan(r->host->arg, key, kube_slice(""), take_value, &l);
    else if (row->version > 0)
        status = take_value(&l, row);
    *out = l.value;
    return status;
}

/* References without a key come first. */
static int
compare_references(const void *left, const void *right)
{
    const struct reference *a = left, *b = right;
    int order = strcmp(a->key != NULL ? a->key : "", b->key != NULL ? b->key : "");

    if (order != 0)
        return order;
    if (a->relation != b->relation)
        return a->relation < b->relation ? -1 : 1;
    return (a->row > b->row) - (a->row < b->row);
}

static void
check_references(struct review *r)
{
    const struct reference *previous = NULL;
    t4_status status = T4_OK;
    json_t *now = NULL, *fixed = NULL;

    qsort(r->references, r->n_references, sizeof *r->references, compare_references);
    for (size_t i = 0; i < r->n_references; i++) {
        struct reference *to = &r->references[i];
        bool is_new;

        if (to->key == NULL)
            continue;
        is_new = previous == NULL || previous->relation != to->relation ||
                 strcmp(previous->key, to->key) != 0;
        previous = to;
        if (is_new) {
            json_decref(now);
            json_decref(fixed);
            status = look_up(r, to, &now);
            fixed = to->relation == DEFINITION ? review_fixed_fields(r, now) : NULL;
        }
        if (fixed != NULL)
            r->objects[to->row].fixed_fields =
                json_incref(json_object_get(fixed, r->objects[to->row].version));
        if (status != T4_OK)
            warn_unchecked(r, to->row, to->relation, status);
        else if (to->relation == SELF)
            check_self(r, to->row, now);
        else if (to->relation == OWNER)
            check_owner(r, to, now);
        else if (to->relation == VOLUME)
            check_volume(r, to, now);
        else
            check_place(r, to, now);
    }
    json_decref(now);
    json_decref(fixed);
}

/* A definition may follow its objects in the order of the keys, so they need a second pass. */
static void
check_custom_updates(struct review *r)
{
    for (size_t i = 0; i < r->n; i++) {
        t4_status status = review_custom_update(r, i);

        if (status != T4_OK)
            warn_unchecked(r, i, UPDATES, status);
    }
}

/* The garbage collector spares an object that has another owner left. */
static void
warn_of_owners(const struct review *r)
{
    for (size_t i = 0; i < r->n_references; i++) {
        const struct reference *to = &r->references[i];
        const struct object *o = &r->objects[to->row];

        if (to->relation == OWNER && to->loss != NULL)
            WARN(r, to->row, "its owner %s %s %s%s", to->owner->kind, to->owner->name,
                 to->loss,
                 o->lost_owners == o->owners
                     ? ", so the garbage collector will delete it again"
                     : "");
    }
}

static t4_status
stop_at_first(void *arg, const struct t4_row *row)
{
    (void)arg, (void)row;
    return T4_E_CANCELLED;
}

/* Updating an existing object does no new harm, so it only gets a warning. */
static void
warn_of_places(struct review *r)
{
    const char *last = "";
    bool was_danger = false;

    for (size_t i = 0; i < r->n_references; i++) {
        const struct reference *to = &r->references[i];
        bool is_namespace = to->relation == NAMESPACE;
        bool is_danger = is_namespace && r->is_cluster && r->objects[to->row].is_gone;

        if (to->relation == OWNER || to->loss == NULL ||
            (strcmp(last, to->key) == 0 && (was_danger || !is_danger)))
            continue;
        last = to->key;
        was_danger = is_danger;
        review_tell(r, to->row, is_danger ? "missing-namespace" : NULL, "the %s %s %s",
                    is_namespace ? "namespace" : "CustomResourceDefinition",
                    strrchr(to->key, '/') + 1, to->loss);
    }
}

/* It caches the UIDs of deleted owners, and trusts that cache when it next examines a dependent. */
static void
warn_of_collector(const struct review *r)
{
    static const char *const owners[] = {"Deployment", "ReplicaSet", "StatefulSet",
                                         "DaemonSet",  "Job",        "CronJob"};
    size_t row = NONE;

    for (size_t i = 0; i < r->n && row == NONE; i++)
        for (size_t k = 0; k < sizeof owners / sizeof owners[0]; k++)
            if (r->objects[i].is_gone && is_kind(&r->objects[i], owners[k]))
                row = i;
    for (size_t i = 0; i < r->n_references && row == NONE; i++)
        if (r->references[i].owner_row != NONE &&
            !r->objects[r->references[i].owner_row].exists)
            row = r->references[i].owner_row;
    if (row != NONE)
        WARN(r, row,
             "restart kube-controller-manager afterwards: its garbage collector "
             "remembers deleted "
             "owners, and may later delete their dependents although they are back");
}

static void
warn_if_wanted(struct review *r, const char *address, void *service)
{
    const json_t *row = json_object_get(r->addresses, address);

    if (row == NULL)
        return;
    warn_of_address(r, (size_t)json_integer_value(row), address,
                    *(const struct t4_slice *)service);
    json_object_del(r->addresses, address); /* TCP and UDP may share a node port */
}

static t4_status
check_service(void *arg, const struct t4_row *row)
{
    struct review *r = arg;
    struct t4_slice key = row->key;
    json_t *value;

    if (find_row(r, row->key) != NULL) /* the restore replaces it */
        return T4_OK;
    if (kube_is_encrypted(row->value))
        return T4_E_UNSUPPORTED;
    if (review_decode(r, row, true, &value) == T4_OK)
        each_address(r, value, warn_if_wanted, &key);
    json_decref(value);
    return T4_OK;
}

static void
check_addresses(struct review *r)
{
    const json_t *first = json_object_iter_value(json_object_iter(r->addresses));
    size_t row = (size_t)json_integer_value(first);
    t4_status status =
        first != NULL ? scan_directory(r, SERVICES, check_service, r) : T4_OK;

    if (status != T4_OK)
        warn_unchecked(r, row, ADDRESS, status);
}

/* --- what a deletion leaves behind -------------------------------------------------- */

static t4_status
check_claim(void *arg, const struct t4_row *row)
{
    struct review *r = arg;
    const json_t *owners, *doomed = NULL;
    json_t *claim;

    if (kube_is_encrypted(row->value))
        return T4_E_UNSUPPORTED;
    if (find_row(r, row->key) != NULL || review_decode(r, row, false, &claim) != T4_OK)
        return T4_OK;
    owners = member(claim, "metadata", "ownerReferences");
    for (size_t i = 0; i < json_array_size(owners) && (i == 0 || doomed != NULL); i++)
        doomed = json_object_get(r->doomed, text_at(json_array_get(owners, i), "uid"));
    if (doomed != NULL && is_bound_claim(claim))
        review_tell(r, (size_t)json_integer_value(doomed), "volume-deleted",
                    "the garbage collector will delete its claim %s, which " VOLUME_LOSS,
                    text_of(member(claim, "metadata", "name")));
    json_decref(claim);
    return T4_OK;
}

/* StatefulSets and operators may own their claims. */
static void
check_owned_claims(struct review *r)
{
    t4_status status = json_object_size(r->doomed) > 0
                           ? scan_directory(r, CLAIMS_DIRECTORY "/", check_claim, r)
                           : T4_OK;

    for (void *at = json_object_iter(r->doomed); at != NULL && status != T4_OK;
         at = json_object_iter_next(r->doomed, at)) {
        size_t row = (size_t)json_integer_value(json_object_iter_value(at));
        t4_status own =
            status == T4_E_DENIED
                ? scan_namespace(r, kube_slice(CLAIMS_DIRECTORY), row, check_claim, r)
                : status;

        if (own != T4_OK)
            warn_unchecked(r, row, CLAIMS, own);
    }
}

static bool
deletes_namespace(const struct review *r, size_t row)
{
    return r->rows[row].version == 0 && is_kind(&r->objects[row], "Namespace");
}

struct leftovers {
    struct review *review;
    size_t row; /* of a Namespace or a CustomResourceDefinition */
};

/* The garbage collector removes owned objects, and nobody misses what the cluster makes. */
static t4_status
note_leftover(void *arg, const struct t4_row *row)
{
    const struct leftovers *l = arg;
    struct review *r = l->review;
    bool is_namespace = deletes_namespace(r, l->row), matters;
    struct kube_key key;
    json_t *value;

    if (find_row(r, row->key) != NULL || !kube_parse_key(r->plugin, row->key, &key))
        return T4_OK;
    review_decode(r, row, false, &value);
    r->objects[l->row].has_leftovers |= !key_is_of(&key, "Event");
    matters = !is_namespace ||
              !(kube_is_made_by_cluster(&key, value) ||
                (key_is_of(&key, "ServiceAccount") && kube_is(key.name, "default")));
    json_decref(value);
    if (!matters)
        return T4_OK;
    review_tell(r, l->row, is_namespace ? "missing-namespace" : "missing-definition",
                "it is deleted, but %.*s such as %.*s stay behind without it",
                SHOWN(key.plural), SHOWN(key.name));
    return T4_E_CANCELLED;
}

/* `children` maps directories below `parent` to rows.  Their order differs from that of the rows. */
static void
scan_children(struct review *r, const char *parent, json_t *children,
              enum relation relation, t4_row_fn *visit)
{
    const char **sorted = sorted_names(children);
    char directory[TEXT_BYTES];

    r->is_out_of_memory |= sorted == NULL;
    for (size_t i = 0; sorted != NULL && i < json_object_size(children); i++) {
        size_t row = (size_t)json_integer_value(json_object_get(children, sorted[i]));
        t4_status status;

        snprintf(directory, sizeof directory, "%s%s", parent, sorted[i]);
        status = scan_directory(r, directory, visit, &(struct leftovers){r, row});
        if (status != T4_OK && status != T4_E_CANCELLED)
            warn_unchecked(r, row, relation, status);
    }
    free(sorted);
}

/* The API server must convert every stored object for a list, and fails at the first that it cannot. */
static t4_status
check_stored_version(void *arg, const struct t4_row *row)
{
    const struct leftovers *l = arg;
    struct review *r = l->review;
    const struct object *o = &r->objects[l->row];
    t4_status status;
    json_t *value;

    if (find_row(r, row->key) != NULL) /* check_own_version() has seen it */
        return T4_OK;
    if (kube_is_encrypted(row->value) || kube_is_encrypted(r->rows[l->row].value))
        return T4_E_UNSUPPORTED;
    if (o->is_opaque)
        return T4_E_CORRUPT;
    status = review_decode(r, row, false, &value);
    if (status == T4_OK && lacks_version(o->versions, version_of(value))) {
        review_tell(
            r, l->row, "retired-version",
            "it would lack the version %s, in which objects such as %s are stored, so "
            "every list of them will fail; first store them in a version that stays",
            version_of(value), text_of(member(value, "metadata", "name")));
        status = T4_E_CANCELLED;
    }
    json_decref(value);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

struct directories {
    struct review *review;
    json_t *names; /* as the members of an object; each ends with a slash */
};

static t4_status
note_directory(void *arg, const struct t4_row *row)
{
    struct directories *d = arg;
    struct t4_slice group =
                        kube_after(row->key, d->review->prefix.len + strlen(DEFINITIONS)),
                    plural;
    char name[TEXT_BYTES];

    if (kube_cut(&group, '.', &plural)) {
        snprintf(name, sizeof name, "%.*s/%.*s/", SHOWN(group), SHOWN(plural));
        put(d->review, d->names, name, json_null());
    }
    return json_object_size(d->names) < LISTED_BASE ? T4_OK : T4_E_NOSPACE;
}

/* Looks at each kind, built in or custom, in the order of the keys. */
static void
check_namespaces(struct review *r, json_t *namespaces)
{
    struct directories d = {r, json_object()};
    t4_status status = scan_directory(r, DEFINITIONS, note_directory, &d);
    char name[TEXT_BYTES];
    const char **sorted;

    for (size_t i = 0; i < r->n && status != T4_OK; i++)
        if (deletes_namespace(r, i))
            warn_unchecked(r, i, CONTENTS, status);
    for (size_t k = 0; k < kube_n_resources; k++) {
        snprintf(name, sizeof name, "%s/", kube_resources[k].directory);
        if (kube_resources[k].is_namespaced)
            put(r, d.names, name, json_null());
    }
    r->is_out_of_memory |= (sorted = sorted_names(d.names)) == NULL;
    for (size_t k = 0; sorted != NULL && k < json_object_size(d.names); k++)
        scan_children(r, sorted[k], namespaces, CONTENTS, note_leftover);
    free(sorted);
    json_decref(d.names);
}

/* Only the API server's own deletion empties a namespace or a kind. */
static void
check_contents(struct review *r)
{
    json_t *namespaces = json_object(), *kinds = json_object();
    char name[TEXT_BYTES];

    for (size_t i = 0; i < r->n; i++) {
        struct t4_slice group = r->objects[i].key.name, plural;

        if (deletes_namespace(r, i)) {
            snprintf(name, sizeof name, "%.*s/", SHOWN(r->objects[i].key.name));
            put(r, namespaces, name, json_integer((json_int_t)i));
        } else if (removes(r, i) && is_kind(&r->objects[i], "CustomResourceDefinition") &&
                   kube_cut(&group, '.', &plural)) {
            snprintf(name, sizeof name, "%.*s/%.*s/", SHOWN(group), SHOWN(plural));
            put(r, kinds, name, json_integer((json_int_t)i));
        }
    }
    if (json_object_size(namespaces) > 0)
        check_namespaces(r, namespaces);
    for (size_t i = 0; i < r->n; i++)
        if (r->objects[i].has_leftovers)
            WARN(r, i,
                 "to remove what stays in it, create it again with kubectl, and delete "
                 "it");
    scan_children(r, "", kinds, CONTENTS, note_leftover);
    json_decref(namespaces);
    json_decref(kinds);
}

/* --- encryption --------------------------------------------------------------------- */

/* The keys that the rows of one kind need, each with the first such row. */
struct key_search {
    struct review *review;
    json_t *unused;
};

static bool
name_key(const struct review *r, const struct t4_row *row, char text[TEXT_BYTES])
{
    const json_t *about;
    json_t *value;

    if (!kube_is_encrypted(row->value) || review_decode(r, row, false, &value) != T4_OK)
        return false;
    about = json_object_get(value, "encrypted");
    snprintf(text, TEXT_BYTES, "%s key %s%s%s", text_at(about, "provider"),
             text_at(about, "key"), text_at(about, "keyID")[0] != '\0' ? " " : "",
             text_at(about, "keyID"));
    json_decref(value);
    return true;
}

static t4_status
note_used_key(void *arg, const struct t4_row *row)
{
    struct key_search *s = arg;
    char name[TEXT_BYTES];

    if (name_key(s->review, row, name))
        json_object_del(s->unused, name);
    return json_object_size(s->unused) > 0 ? T4_OK : T4_E_CANCELLED;
}

/* We cannot see the API server's keys, but it must have those of the objects that it serves. */
static void
warn_of_unused_keys(struct key_search *s, size_t last)
{
    const struct kube_key *kind = &s->review->objects[last].key;
    char directory[TEXT_BYTES];
    const char *name;
    t4_status status;
    json_t *row;

    snprintf(directory, sizeof directory, "%.*s/", SHOWN(kind->directory));
    status = scan_directory(s->review, directory, note_used_key, s);
    if (status == T4_E_DENIED)
        scan_namespace(s->review, kind->directory, last, note_used_key, s);
    json_object_foreach(s->unused, name, row)
    {
        if (status != T4_OK)
            warn_unchecked(s->review, (size_t)json_integer_value(row), KEY, status);
        else
            review_tell(
                s->review, (size_t)json_integer_value(row), "retired-key",
                "none of the current %.*s uses its %s; if the API server has lost that "
                "key, every "
                "list of them will fail, and only t4 undo can remove this one",
                SHOWN(kind->plural), name);
    }
    json_object_clear(s->unused);
}

static void
check_encryption(struct review *r)
{
    struct key_search s = {r, json_object()};
    char name[TEXT_BYTES];

    for (size_t i = 0; i < r->n; i++) {
        const struct object *o = &r->objects[i];
        bool has_key = o->key.directory.len > 0 && name_key(r, &r->rows[i], name);

        if (has_key && json_object_get(s.unused, name) == NULL)
            put(r, s.unused, name, json_integer((json_int_t)i));
        if (has_key && o->is_gone && r->rows[i].version > 1 &&
            !o->is_in_restored_namespace)
            WARN(r, i,
                 "encryption hides whether its deletion had already begun; if it comes "
                 "back terminating, "
                 "restore the version before with --to=%lld",
                 (long long)r->rows[i].mod_revision - 1);
        if (json_object_size(s.unused) > 0 &&
            (i + 1 == r->n || kube_compare(o[1].key.directory, o->key.directory) != 0))
            warn_of_unused_keys(&s, i);
    }
    json_decref(s.unused);
}

/* --- the order of the writes -------------------------------------------------------- */

/*
 * The garbage collector watches each kind separately, so even the objects of one transaction
 * reach it in any order.  If it sees a Pod before its ReplicaSet, it checks the ReplicaSet's
 * owners.  It remembers that the Deployment's UID was deleted, does not look again, and
 * deletes the ReplicaSet.  So an owner that has owners needs an earlier stage.
 */
static bool
follow_owner(struct review *r, const struct reference *to)
{
    struct t4_order *owner = &r->order[to->owner_row], *own = &r->order[to->row];
    uint32_t stage = owner->stage + (r->objects[to->owner_row].owners > 0 ||
                                     is_kind(&r->objects[to->owner_row], "Namespace"));
    bool has_moved;

    /* Dependents come right after their owner, before its controller replaces them. */
    if (r->objects[to->owner_row].owners == 0)
        owner->rank = 2 * ((uint32_t)to->owner_row + 1);
    has_moved = own->rank < (owner->rank | 1);
    if (has_moved)
        own->rank = owner->rank | 1;
    if (stage <= own->stage || stage > STAGES_MAX)
        return has_moved;
    own->stage = stage;
    return true;
}

/* Returns the number of stages that the dependents need. */
static uint32_t
follow_owners(struct review *r, bool with_namespaces)
{
    uint32_t stages = 0;

    for (bool has_moved = true; has_moved;) {
        has_moved = false;
        for (size_t i = 0; i < r->n_references; i++) {
            const struct reference *to = &r->references[i];

            if (to->owner_row == NONE || r->objects[to->owner_row].exists ||
                (!with_namespaces && is_kind(&r->objects[to->owner_row], "Namespace")))
                continue;
            has_moved |= follow_owner(r, to);
            if (r->order[to->row].stage >= stages)
                stages = r->order[to->row].stage + 1;
        }
    }
    return stages;
}

/*
 * Without their namespace, controllers cannot create replacements for missing objects.  So it
 * comes after its contents, though before what it owns, and it goes first.
 */
static void
order_writes(struct review *r)
{
    uint32_t stages = follow_owners(r, false);
    bool must_wait = false;

    for (size_t i = 0; i < r->n; i++) {
        if (r->objects[i].is_gone && is_kind(&r->objects[i], "Namespace"))
            r->order[i].stage = stages;
        must_wait |= deletes_namespace(r, i);
    }
    follow_owners(r, true);
    for (size_t i = 0; i < r->n && must_wait; i++)
        r->order[i].stage += !deletes_namespace(r, i);
}

static void
warn_of_order(const struct review *r)
{
    for (size_t i = 0; i < r->n_references; i++) {
        const struct reference *to = &r->references[i];

        if (to->owner_row == NONE || r->objects[to->owner_row].exists ||
            r->objects[to->owner_row].owners == 0)
            continue;
        WARN(r, to->owner_row,
             "the garbage collector may delete again an owned object that comes back "
             "together with its dependents; leave out --one-revision to avoid that");
        return;
    }
}

/* --- the role's function ------------------------------------------------------------ */

static bool
review_cluster(struct review *r)
{
    r->objects = calloc(r->n, sizeof *r->objects);
    r->uids = json_object();
    r->addresses = json_object();
    r->kinds = json_object();
    r->doomed = json_object();
    r->narrowed = json_object();
    r->is_out_of_memory = r->objects == NULL || r->uids == NULL || r->addresses == NULL ||
                          r->kinds == NULL || r->doomed == NULL || r->narrowed == NULL;
    r->is_cluster = scan_directory(r, "namespaces/", stop_at_first, NULL) != T4_OK;
    if (!r->is_out_of_memory)
        note_rows(r);
    if (!r->is_out_of_memory && r->n_references > 0) {
        locate_owners(r);
        check_references(r);
        warn_of_owners(r);
        warn_of_places(r);
        warn_of_collector(r);
        check_addresses(r);
        check_encryption(r);
        check_owned_claims(r);
        check_contents(r);
        scan_children(r, "", r->narrowed, VERSIONS, check_stored_version);
        check_custom_updates(r);
        if (r->order != NULL)
            order_writes(r);
        else
            warn_of_order(r);
    }
    for (size_t i = 0; i < r->n_references; i++) {
        free(r->references[i].key);
        free(r->references[i].owner);
    }
    for (size_t i = 0; r->objects != NULL && i < r->n; i++) {
        json_decref(r->objects[i].versions);
        json_decref(r->objects[i].fixed_fields);
    }
    free(r->references);
    free(r->objects);
    json_decref(r->uids);
    json_decref(r->addresses);
    json_decref(r->kinds);
    json_decref(r->doomed);
    json_decref(r->narrowed);
    return !r->is_out_of_memory;
}

t4_status
kube_review(void *plugin, struct t4_call *call, const struct t4_review *host)
{
    const struct kubernetes *k = plugin;
    size_t next = 0;

    (void)call;
    for (size_t i = 0; i < k->n_prefixes; i++) {
        struct review r = {.plugin = k, .host = host, .prefix = k->prefixes[i]};
        size_t first;

        while (next < host->n_rows && kube_compare(host->rows[next].key, r.prefix) < 0)
            next++;
        first = next;
        while (next < host->n_rows && kube_begins(host->rows[next].key, r.prefix))
            next++;
        if (next == first)
            continue;
        r.rows = host->rows + first;
        r.order = host->order != NULL ? host->order + first : NULL;
        r.n = next - first;
        if (!review_cluster(&r))
            return T4_E_NOMEM;
    }
    return T4_OK;
}
