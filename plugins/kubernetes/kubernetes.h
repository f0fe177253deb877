/*
 * kubernetes.h - what the files of the kubernetes plugin share.
 *
 * Nothing changes after load(), so any thread may call any function.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_H
#define KUBERNETES_H

#include <jansson.h>
#include <stdbool.h>
#include <string.h>

#include "t4_plugin.h"

#define KUBE_PREFIXES_MAX 64
#define KUBE_COMPACTION_KEY "compact_rev_key" /* outside every prefix */
#define KUBE_LAST_APPLIED "kubectl.kubernetes.io/last-applied-configuration"

struct kubernetes {
    const struct t4_host *host;
    size_t n_prefixes;
    /* Sorted.  Each begins and ends with a slash, and none contains another. */
    struct t4_slice prefixes[KUBE_PREFIXES_MAX];
    uint8_t text[]; /* of the prefixes */
};

static inline struct t4_slice
kube_slice(const char *text)
{
    return (struct t4_slice){(const uint8_t *)text, strlen(text)};
}

static inline struct t4_slice
kube_after(struct t4_slice s, size_t n)
{
    return (struct t4_slice){s.data + n, s.len - n};
}

static inline bool
kube_begins(struct t4_slice s, struct t4_slice start)
{
    return s.len >= start.len &&
           (start.len == 0 || memcmp(s.data, start.data, start.len) == 0);
}

static inline bool
kube_is(struct t4_slice s, const char *text)
{
    return s.len == strlen(text) && kube_begins(s, kube_slice(text));
}

/* Empty unless `value` is a string. */
static inline struct t4_slice
kube_string(const json_t *value)
{
    return (struct t4_slice){(const uint8_t *)json_string_value(value),
                             json_string_length(value)};
}

static inline json_t *
kube_metadata(const json_t *object, const char *member)
{
    return json_object_get(json_object_get(object, "metadata"), member);
}

static inline bool
kube_is_terminating(const json_t *object)
{
    return json_is_string(kube_metadata(object, "deletionTimestamp"));
}

/* --- keys.c ------------------------------------------------------------------------- */

/* A built-in resource.  Its keys are PREFIX DIRECTORY/[NAMESPACE/]NAME. */
struct kube_resource {
    const char *directory; /* such as "pods", "minions" or "services/specs" */
    const char *kind, *group, *plural;
    const char *short_names; /* separated by spaces */
    bool is_namespaced;
};
/* Sorted by directory.  Of the groups that share one, the usual group comes first. */
extern const struct kube_resource kube_resources[];
extern const size_t kube_n_resources;

/* The parts of a key.  Slices point into the key or into kube_resources. */
struct kube_key {
    const struct kube_resource *resource; /* NULL: a custom resource, or a newer kind */
    struct t4_slice prefix;               /* "/registry/" */
    struct t4_slice directory;            /* "services/specs", or "example.com/widgets" */
    struct t4_slice group, plural;
    struct t4_slice name_space, name;
};

/* False: the key is outside the prefixes, or in no directory.  Does not allocate. */
bool kube_parse_key(const struct kubernetes *, struct t4_slice key, struct kube_key *);
/* The built-in resource of a kind, or NULL.  `group` is empty for the core group. */
const struct kube_resource *kube_resource_of(struct t4_slice group, struct t4_slice kind);
/* Orders as the database orders keys. */
int kube_compare(struct t4_slice a, struct t4_slice b);
/* Takes the text before the first `separator` off *rest.  False: *rest has none. */
bool kube_cut(struct t4_slice *rest, char separator, struct t4_slice *before);

static inline bool
kube_is_in(const struct kube_key *key, const char *directory)
{
    return kube_is(key->directory, directory);
}

/* --- inflate.c ---------------------------------------------------------------------- */

bool kube_is_compressed(struct t4_slice value);
/* Unpacks a compressed value, and leaves any other alone.  Always free() *to_free. */
t4_status kube_inflate(struct t4_slice *value, void **to_free);

/* --- decode.c ----------------------------------------------------------------------- */

/* Flags of kube_decode().  What they leave out is skipped without being decoded. */
#define KUBE_ONLY_METADATA 1u     /* only apiVersion, kind and metadata */
#define KUBE_NO_MANAGED_FIELDS 2u /* without metadata.managedFields */
#define KUBE_NO_FIELD_SETS 4u     /* managedFields without their large member fieldsV1 */

/*
 * Decodes a value in any encoding into a JSON object, which the caller releases.  Secrets
 * are not masked, and resourceVersion is not set.  An encrypted value has the member
 * "encrypted", and only the kind and metadata that its key reveals.
 *
 * NOTFOUND: the value is not from Kubernetes.  CORRUPT, NOMEM: *why is a constant text;
 * `why` may be NULL.  *out is NULL after any error.
 */
t4_status kube_decode(const struct kubernetes *, struct t4_slice key,
                      struct t4_slice value, uint32_t flags, json_t **out,
                      const char **why);
bool kube_is_encrypted(struct t4_slice value);
/* The kind that a value states, or an empty slice.  Does not allocate. */
struct t4_slice kube_kind_of(struct t4_slice value);

/* --- mask.c, render.c --------------------------------------------------------------- */

#define KUBE_MASK "(hidden)"

/* The annotations in which tools keep a copy of the object.  NULL ends the list. */
extern const char *const kube_copies[];

/* A Secret, or a list of them, in any version of the core group. */
bool kube_is_secret_kind(struct t4_slice api_version, struct t4_slice kind);
/*
 * Masks the secrets in a decoded value, unless `flags` has T4_RENDER_SECRETS.  False: out
 * of memory, and the value must not be shown.
 */
bool kube_mask(const struct kubernetes *, const struct t4_row *, json_t *object,
               uint32_t flags);
/* Removes what T4_RENDER_TO_COMPARE leaves out. */
void kube_remove_noise(json_t *object);

/* --- writes.c ----------------------------------------------------------------------- */

bool kube_has_controller(const json_t *object);
/* `old` is NULL for a new object.  Empty: the manager cannot be known. */
struct t4_slice kube_find_manager(json_t *old, json_t *new);

/* --- the role's functions; `plugin` is a struct kubernetes -------------------------- */

t4_status kube_name(void *plugin, struct t4_slice key, struct t4_slice value,
                    struct t4_name *);
t4_status kube_render(void *plugin, struct t4_call *, const struct t4_row *,
                      uint32_t flags, t4_sink_fn *, void *arg);
t4_status kube_links(void *plugin, const struct t4_row *, t4_link_fn *, void *arg);
t4_status kube_export(void *plugin, struct t4_call *, const struct t4_export *,
                      t4_sink_fn *, void *arg);
t4_status kube_select(void *plugin, struct t4_call *, const struct t4_selector *,
                      struct t4_selection **, struct t4_slice *key,
                      struct t4_slice *range_end);
t4_status kube_next(struct t4_selection *, struct t4_slice key, struct t4_slice *after);
void kube_selection_free(struct t4_selection *);
t4_status kube_examine(void *plugin, const struct t4_change *, uint32_t wanted,
                       struct t4_write *);
t4_status kube_match(void *plugin, struct t4_call *, const struct t4_filter *,
                     const struct t4_change *, uint32_t *verdict);
t4_status kube_reverse(void *plugin, struct t4_call *call, const struct t4_reversal *q,
                       t4_sink_fn *sink, void *arg, uint32_t *outcome);
t4_status kube_review(void *plugin, struct t4_call *, const struct t4_review *);

#endif
