/*
 * keys.c - walks over a sealed store and asks the plugin for each object's key.
 *
 * Resealing swaps an object for the same bytes.  The swap is conditional, so it never
 * undoes a server's write and never brings back a deleted object.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/keys/keys.h"

#include <stdio.h>

#include "base/memory.h"
#include "format/ages.h"
#include "format/branch_limits.h"
#include "format/objects.h"
#include "format/segment.h"

/* See plugins/seal/README.md. */
#define KEY_OF "seal/key-of/"
#define NAMES_OBJECT "seal/names"

#define OBJECT_BYTES_MAX ((size_t)512 << 20)

struct walk {
    struct object_store *store;
    bool reseal;
    void (*progress)(const struct key_census *);
    struct key_census *census;
    struct buffer body;
    struct error *error;
};

static t4_status
fetch(struct walk *w, const char *prefix, const char *name, struct t4_object_info *info)
{
    char key[1100];

    snprintf(key, sizeof key, "%s%s", prefix, name);
    buffer_clear(&w->body);
    return object_get(w->store, slice_str(key), 0, T4_TO_THE_END, OBJECT_BYTES_MAX, NULL,
                      &w->body, info, w->error);
}

static t4_status
find_key(struct walk *w, const char *name, struct key_use **out)
{
    struct key_census *c = w->census;
    t4_status status = fetch(w, KEY_OF, name, NULL);

    if (status != T4_OK)
        return status;
    for (*out = c->key; *out < c->key + c->n; ++*out)
        if (slice_equal(slice_str((*out)->id), buffer_slice(&w->body)))
            return T4_OK;
    if (c->n == KEYS_IN_USE_MAX)
        return error_set(w->error, T4_E_UNSUPPORTED, "the store uses more than %d keys",
                         KEYS_IN_USE_MAX);
    snprintf(c->key[c->n++].id, sizeof c->key->id, "%.*s", (int)w->body.len,
             (const char *)w->body.data);
    return T4_OK;
}

/* A leader takes any foreign write to its lock or manifest for a takeover. */
static t4_status
is_owned_by_server(struct walk *w, const char *name, bool *owned)
{
    char prefix[BRANCH_FOLDER_BYTES] = "";
    struct branch_folder folder;
    struct lock_object lock;
    t4_status status;

    if (branch_folder_parse(slice_str(name), &folder))
        branch_folder_key(prefix, folder);
    name += strnlen(name, strlen(prefix));
    *owned = false;
    if (strcmp(name, LOCK_KEY) != 0 && strcmp(name, MANIFEST_KEY) != 0)
        return T4_OK;
    status = fetch(w, prefix, LOCK_KEY, NULL);
    if (status == T4_OK)
        *owned = lock_decode(buffer_slice(&w->body), &lock) != T4_OK || !lock.released;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
reseal_object(struct walk *w, const char *name)
{
    struct t4_put put = {sizeof put, T4_PUT_IF_MATCH, .key = slice_str(name)};
    const struct object_policy policy = {.may_arrive_twice = true};
    struct t4_object_info info;
    t4_status status = fetch(w, "", name, &info);
    struct buffer body = w->body;
    bool owned = false;

    /* Look at the lock second: a server that starts later makes the swap fail. */
    w->body = (struct buffer){0};
    if (status == T4_OK)
        status = is_owned_by_server(w, name, &owned);
    w->census->left_to_servers += owned;
    if (status == T4_OK && !owned) {
        put.body = buffer_slice(&body);
        put.if_match = slice_of(info.tag, info.tag_length);
        status = object_put(w->store, &put, &policy, NULL, w->error);
        w->census->resealed += status == T4_OK;
    }
    buffer_free(&body);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

static t4_status
visit(struct walk *w, const char *name, uint64_t bytes)
{
    struct branch_folder folder;
    struct key_use *key = NULL;
    t4_status status = find_key(w, name, &key);

    if (status == T4_OK && w->reseal && key != w->census->key) {
        status = reseal_object(w, name);
        if (status == T4_OK)
            status = find_key(w, name, &key);
    }
    /* Older releases do not reseal ages.  Unreadable ones are replaced at their next use. */
    if (strstr(name, AGES_PREFIX) != NULL &&
        (status == T4_E_DENIED || status == T4_E_CORRUPT || status == T4_E_INVALID))
        return T4_OK;
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status; /* deleted meanwhile */
    key->objects++;
    key->bytes += bytes;
    key->in_branches += branch_folder_parse(slice_str(name), &folder);
    w->census->examined++;
    w->progress(w->census);
    return T4_OK;
}

/* Fails if this slot exists, although listings end before it. */
static t4_status
check_slot(struct walk *w, uint64_t slot, const char *last)
{
    char key[SLOT_KEY_BYTES];
    bool is_new = false;
    t4_status status;

    slot_key(key, slot);
    if (strcmp(last, key) >= 0)
        return T4_OK;
    status = object_head(w->store, slice_str(key), NULL, NULL, w->error);
    if (status == T4_OK && slot > 0) /* a server may have added it meanwhile */
        status = object_list(w->store, slice_str(""), slice_str(last), OBJECT_PAGE, NULL,
                             object_note_any, &is_new, w->error);
    if (status == T4_OK && !is_new)
        return object_listing_lacks(w->store, key, w->error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/*
 * The operator will destroy the keys that we do not find in use (I8).  The log's slots are
 * listed last, so we ask for the next one, and for the first that no archive has.
 */
static t4_status
check_end(struct walk *w, const char *last)
{
    struct manifest_object *m = mem_zalloc(sizeof *m);
    uint64_t slot;
    t4_status status =
        check_slot(w, slot_key_parse(slice_str(last), &slot) ? slot + 1 : 0, last);

    if (status == T4_OK)
        status = fetch(w, "", MANIFEST_KEY, NULL);
    if (status == T4_OK && manifest_decode(buffer_slice(&w->body), m) == T4_OK)
        status = check_slot(w, m->floor.next_slot, last);
    mem_free(m);
    /* The count must also work without the manifest's key, to tell which one that is. */
    return status == T4_E_NOTFOUND || status == T4_E_DENIED || status == T4_E_CORRUPT
               ? T4_OK
               : status;
}

static t4_status
visit_all(struct walk *w)
{
    struct object_cursor listed = {.store = w->store};
    char name[1025] = "";
    t4_status status;

    while ((status = object_cursor_next(&listed, NULL, w->error)) == T4_OK &&
           !listed.has_ended) {
        snprintf(name, sizeof name, "%.*s", (int)listed.key.len,
                 (const char *)listed.key.data);
        /* A refused start may leave a scratch object under a key that nothing needs. */
        if ((strstr(name, PROBE_PREFIX) == NULL || strstr(name, AGES_PREFIX) != NULL ||
             strstr(name, SIZES_KEY) != NULL || strstr(name, BOUND_NAMES_KEY) != NULL) &&
            nested_store_prefix(slice_str(name)) == 0 &&
            (status = visit(w, name, listed.bytes)) != T4_OK)
            break;
    }
    object_cursor_free(&listed);
    if (status == T4_OK)
        status = check_end(w, name);
    return status == T4_OK ? visit(w, NAMES_OBJECT, 0) : status;
}

t4_status
keys_count(struct object_store *store, bool reseal,
           void (*progress)(const struct key_census *), struct key_census *out,
           struct error *error)
{
    struct walk w = {
        .reseal = reseal, .progress = progress, .census = out, .error = error};
    struct key_use *current;
    t4_status status;

    memset(out, 0, sizeof *out);
    if (!object_url_names(object_url(store), "seal", strlen("seal"))) {
        error_set(error, T4_E_INVALID, "%s does not name a sealed store",
                  object_url(store));
        return error_hint(error, "give its keys with --object-store-encryption-key-file");
    }
    w.store = object_view(store, (struct branch_folder){0, 0});
    status = find_key(&w, "", &current);
    if (status == T4_OK)
        status = visit_all(&w);
    /* A typo in the URL must not look as if no old key were needed. */
    if (status == T4_OK && out->examined == 0) {
        error_set(error, T4_E_NOTFOUND, "the store %s is empty", object_url(store));
        status = error_hint(error, "check the bucket and the prefix");
    }
    buffer_free(&w.body);
    object_close(w.store);
    return status;
}
