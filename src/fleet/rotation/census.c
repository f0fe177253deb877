/*
 * census.c - walks over a sealed store and asks the plugin for each object's key.
 *
 * Resealing swaps an object for the same bytes.  The swap is conditional, so it never
 * undoes a server's write and never brings back a deleted object.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/rotation/census.h"

#include <stdio.h>

#include "base/bounds.h"
#include "base/hash.h"
#include "base/memory.h"
#include "format/objects.h"
#include "format/segment.h"
#include "plugin/object/probe.h"

#define OLD_KEYS_MAX 16384u
#define NAMES_SHOWN 5u
#define MORE_BYTES 32 /* " and N more" */

struct walk {
    struct object_store *store;
    const char *name;
    char current[SEAL_ID_BYTES];
    struct key_census *census;
    struct buffer body;
    struct error *error;
};

/* --- names -------------------------------------------------------------------------- */

void
name_list_add(struct name_list *l, const char *name)
{
    size_t used = strlen(l->text), room = sizeof l->text - MORE_BYTES - used;

    if (l->n == 0 || (l->n_shown < NAMES_SHOWN && strlen(name) + 2 < room)) {
        snprintf(l->text + used, room, "%s%s", l->n > 0 ? ", " : "", name);
        l->n_shown++;
    }
    l->n++;
}

struct name_list
name_list_closed(struct name_list l)
{
    ASSERT(strlen(l.text) + MORE_BYTES < sizeof l.text);
    if (l.n > l.n_shown)
        snprintf(l.text + strlen(l.text), MORE_BYTES, " and %zu more", l.n - l.n_shown);
    return l;
}

/* A branch that is being made or removed may have no name. */
static void
add_branch_name(const struct walk *w, struct branch_folder branch, struct name_list *l)
{
    struct object_store *view = object_view(w->store, branch);
    char name[sizeof l->text], folder[BRANCH_FOLDER_BYTES];
    const struct ancestry *a;

    branch_folder_key(folder, branch);
    snprintf(name, sizeof name, "branch %s of %s",
             object_ancestry(view, &a, &(struct error){0}) == T4_OK ? a->name : folder,
             w->name);
    name_list_add(l, name);
    object_close(view);
}

/* --- one object --------------------------------------------------------------------- */

static t4_status
fetch(struct walk *w, const char *prefix, const char *name, struct t4_object_info *info)
{
    char key[1100];

    snprintf(key, sizeof key, "%s%s", prefix, name);
    buffer_clear(&w->body);
    return object_get(w->store, slice_str(key), 0, T4_TO_THE_END, STORE_OBJECT_MAX, NULL,
                      &w->body, info, w->error);
}

static t4_status
find_old_key(struct walk *w, const char id[SEAL_ID_BYTES], struct key_use **out)
{
    struct key_census *c = w->census;

    for (size_t i = 0; i < c->n_old; i++)
        if (strcmp((*out = &c->old[i])->id, id) == 0)
            return T4_OK;
    if (c->n_old == OLD_KEYS_MAX)
        return error_set(w->error, T4_E_UNSUPPORTED, "more than %u keys are in use",
                         OLD_KEYS_MAX);
    c->old = mem_realloc(c->old, (c->n_old + 1) * sizeof *c->old);
    *(*out = &c->old[c->n_old++]) = (struct key_use){0};
    memcpy((*out)->id, id, SEAL_ID_BYTES);
    return T4_OK;
}

/* A listing has the objects of a branch in a row. */
static void
note_user(struct walk *w, struct key_use *key, const struct branch_folder *branch)
{
    if (branch == NULL) {
        if (!key->is_in_main)
            name_list_add(&key->users, w->name);
        key->is_in_main = true;
    } else if (key->branch_id != branch->id) {
        key->branch_id = branch->id;
        add_branch_name(w, *branch, &key->users);
    }
}

static t4_status
count_object(struct walk *w, const char *name, uint64_t bytes,
             const char id[SEAL_ID_BYTES])
{
    struct key_census *c = w->census;
    struct key_use *key = &c->current;
    struct branch_folder folder;
    bool is_in_branch = branch_folder_parse(slice_str(name), &folder);

    c->examined++;
    if (strcmp(id, w->current) != 0) {
        if (find_old_key(w, id, &key) != T4_OK)
            return w->error->status;
        note_user(w, key, is_in_branch ? &folder : NULL);
    }
    if (strcmp(id, key->id) == 0) { /* not a tenant's own current key */
        key->objects++;
        key->bytes += bytes;
        key->in_branches += is_in_branch;
    }
    if (c->progress != NULL)
        c->progress(c);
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
        *owned = lock_decode(buffer_slice(&w->body), &lock) != T4_OK ||
                 !(lock.released || lock.move == MOVE_STANDBY || lock_is_retired(&lock));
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

static bool
has_prefix(const char *name, const char *prefix)
{
    return slice_has_prefix(branch_relative_key(slice_str(name)), slice_str(prefix));
}

/* Without the registry's key we miss them, but the count then shows that key. */
static void
note_outside_branches(struct walk *w, const char *key)
{
    char name[sizeof w->census->outside.text];
    struct registry r = {0};

    if (fetch(w, "", key, NULL) != T4_OK ||
        registry_decode(buffer_slice(&w->body), &r) != T4_OK)
        registry_free(&r);
    for (size_t i = 0; i < r.n; i++) {
        if (!r.line[i].is_outside || !branch_is_ready(&r.line[i]))
            continue;
        snprintf(name, sizeof name, "%s of %s", r.line[i].name, w->name);
        name_list_add(&w->census->outside, name);
    }
    registry_free(&r);
}

static t4_status
visit(struct walk *w, const char *name, uint64_t bytes)
{
    char id[SEAL_ID_BYTES];
    t4_status status = seal_key_of(w->store, name, id, w->error);

    if (status == T4_OK && w->census->reseal && strcmp(id, w->current) != 0) {
        status = reseal_object(w, name);
        if (status == T4_OK)
            status = seal_key_of(w->store, name, id, w->error);
        /* Older releases left these under keys that are gone.  The count still shows them. */
        if (status == T4_E_DENIED && has_prefix(name, PROBE_PREFIX))
            status = seal_key_of(w->store, name, id, w->error);
    }
    /* A damaged one has no key that would open it, and is no reason to stop. */
    if ((status == T4_E_CORRUPT || status == T4_E_INVALID) &&
        has_prefix(name, PROBE_PREFIX))
        return T4_OK;
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status; /* deleted meanwhile */
    if (w->census->finds_outside && has_prefix(name, REGISTRY_KEY))
        note_outside_branches(w, name);
    w->census->has_parent |= strcmp(name, INHERITS_KEY) == 0;
    return count_object(w, name, bytes, id);
}

/* --- one store ---------------------------------------------------------------------- */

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
        /* A test of the store would fail if we swapped its objects.  They hold nothing. */
        if (!object_is_scratch(branch_relative_key(slice_str(name))) &&
            nested_store_prefix(slice_str(name)) == 0 &&
            (status = visit(w, name, listed.bytes)) != T4_OK)
            break;
    }
    object_cursor_free(&listed);
    if (status == T4_OK)
        status = check_end(w, name);
    return status == T4_OK ? visit(w, SEAL_NAMES_KEY, 0) : status;
}

bool
census_has_several_keys(struct object_store *store, uint64_t *stamp)
{
    struct buffer ids = {0};
    bool has = seal_covers(object_url(store)) &&
               seal_list_keys(store, &ids, &(struct error){0}) == T4_OK && ids.len > 0 &&
               memchr(ids.data, ',', ids.len) != NULL;

    *stamp += hash_bytes(0, ids.data, ids.len);
    buffer_free(&ids);
    return has;
}

t4_status
census_add(struct key_census *c, struct object_store *store, const char *name,
           struct error *error)
{
    struct walk w = {.name = name, .census = c, .error = error};
    const uint64_t before = c->examined;
    t4_status status;

    ASSERT(seal_covers(object_url(store)));
    for (size_t i = 0; i < c->n_old; i++) {
        c->old[i].is_in_main = false;
        c->old[i].branch_id = 0;
    }
    w.store = object_view(store, (struct branch_folder){0, 0});
    status = seal_key_of(w.store, "", w.current, error);
    c->has_several_keys |= census_has_several_keys(w.store, &(uint64_t){0});
    if (c->current.id[0] == '\0')
        memcpy(c->current.id, w.current, sizeof w.current);
    if (status == T4_OK)
        status = visit_all(&w);
    /* A typo in the URL must not look as if no old key were needed. */
    if (status == T4_OK && c->examined == before) {
        error_set(error, T4_E_NOTFOUND, "the store %s is empty", object_url(store));
        status = error_hint(error, "check the bucket and the prefix");
    }
    buffer_free(&w.body);
    object_close(w.store);
    return status;
}

void
census_add_unknown(struct key_census *c, const char *name, const struct error *why)
{
    if (c->unknown.n == 0)
        c->failure = *why;
    name_list_add(&c->unknown, name);
}

void
census_free(struct key_census *c)
{
    mem_free(c->old);
}
