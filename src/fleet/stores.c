/*
 * stores.c - opens the stores of hosted databases, and says which requests are urgent.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/fleet_int.h"
#include "format/objects.h"
#include "log/route/route.h"
#include "plugin/object/guest.h"
#include "plugin/object/seal.h"

#define KEY_CHECK_NS (3 * SECOND)
#define EDIT_NS (3 * SECOND)
#define EDIT_TRIES 8u
#define FENCE_BYTES 140u /* a segment without a payload */

static bool
begins(struct t4_slice key, const char *prefix)
{
    return slice_has_prefix(key, slice_str(prefix));
}

/* An election swaps the lock and the manifest, and then writes a fence. */
static enum object_urgency
rank(uint32_t kind, struct t4_slice key, uint64_t bytes)
{
    if (kind == T4_REQUEST_DELETE)
        return URGENCY_BACKGROUND;
    if (begins(key, LOCK_KEY) || begins(key, MANIFEST_KEY))
        return URGENCY_LOCK;
    if (begins(key, "wal/"))
        return kind == T4_REQUEST_PUT && bytes <= FENCE_BYTES ? URGENCY_LOCK
                                                              : URGENCY_COMMIT;
    if (kind != T4_REQUEST_PUT)
        return URGENCY_FETCH;
    return begins(key, "sst/") || begins(key, "run/") || begins(key, "log/")
               ? URGENCY_BACKGROUND
               : URGENCY_COMMIT;
}

static struct object_host *
host_of(const struct fleet *f)
{
    return object_host(f->options.node.store, f->options.set->place.plugin_dir, rank);
}

void
stores_adopt(struct fleet *f, struct object_store *view)
{
    object_make_guest(host_of(f), view);
}

struct tenant_key {
    const struct settings *set;
    const char *name;
};

static t4_status
open_with_key(void *arg, struct object_store *beside, const char *url,
              struct object_store **out, struct error *error)
{
    const struct tenant_key *key = arg;

    return fleet_open_store_beside(beside, key->set, url, key->name, out, error);
}

t4_status
stores_open(struct fleet *f, const char *url, const char *seal_key,
            struct object_store **out, struct error *error)
{
    return route_open_tenant(f->options.node.store, url, open_with_key,
                             &(struct tenant_key){f->options.set, seal_key}, out, error);
}

struct object_store *
fleet_own_store(const struct fleet *f)
{
    return f->options.node.store;
}

const char *
fleet_store_url(const struct fleet *f)
{
    return f->new_url != NULL ? f->new_url : f->options.set->place.object_store;
}

void
fleet_set_store_url(struct fleet *f, const char *url)
{
    f->new_url = url;
}

t4_status
fleet_open_store_beside(struct object_store *own, const struct settings *set,
                        const char *url, const char *seal_key, struct object_store **out,
                        struct error *error)
{
    struct object_host *host = object_host(own, set->place.plugin_dir, rank);
    const char *folder = set->fleet.key_dir;
    char *path;
    t4_status status;

    *out = NULL;
    if (seal_key == NULL || seal_key[0] == '\0')
        return object_open_guest(host, url, NULL, out, error);
    if (seal_key[0] == '.' || strchr(seal_key, '/') != NULL) {
        error_set(error, T4_E_INVALID, "a seal key must be a file's name, not a path");
        return error_hint(error, "put the file into --database-key-dir");
    }
    if (folder == NULL) {
        error_set(error, T4_E_INVALID, "its seal key needs --database-key-dir");
        return error_hint(error, "add that flag, with the folder of the key files");
    }
    path = env_path(folder, seal_key);
    status = object_open_guest(host, url, path, out, error);
    mem_free(path);
    return status;
}

/* A node with a directory would open anyway, and wait for the store without telling clients why. */
t4_status
stores_check_key(struct object_store *store, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    if (!seal_covers(object_url(store)))
        return T4_OK;
    status = object_get(store, slice_str(CLUSTER_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                        OBJECT_ONCE(KEY_CHECK_NS), &text, NULL, error);
    buffer_free(&text);
    if (status != T4_E_DENIED)
        return T4_OK;
    error->status = T4_E_UNAVAILABLE; /* the client is not at fault, and may try again */
    return error->status;
}

t4_status
stores_edit(struct object_store *store, const char *key, stores_edit_fn *edit, void *arg,
            struct error *error)
{
    struct buffer text = {0};
    t4_status status = T4_E_PRECONDITION;

    for (unsigned i = 0; i < EDIT_TRIES && status == T4_E_PRECONDITION; i++) {
        struct t4_object_info info = {.size = sizeof info};
        struct t4_put put = {.size = sizeof put, .key = slice_str(key)};

        buffer_clear(&text);
        status = object_get(store, put.key, 0, T4_TO_THE_END, BRANCH_OBJECT_MAX,
                            OBJECT_ONCE(EDIT_NS), &text, &info, error);
        if (status == T4_OK) {
            put.condition = T4_PUT_IF_MATCH;
            put.if_match = slice_of(info.tag, info.tag_length);
        } else if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT) {
            put.condition = status == T4_E_NOTFOUND ? T4_PUT_IF_ABSENT : T4_PUT_ANY;
            buffer_clear(&text);
        } else {
            break;
        }
        status = T4_OK;
        if (edit(arg, &text)) {
            put.body = buffer_slice(&text);
            status = object_put(store, &put, OBJECT_ONCE(EDIT_NS), NULL, error);
        }
    }
    buffer_free(&text);
    return status;
}
