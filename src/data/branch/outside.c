/*
 * outside.c - begins a branch in a store of its own.  See outside.h.
 *
 * Every object follows from the fork's first checkpoint, so all who do this write the same bytes.
 * The manifest comes before the lock, because a server would complete a lone lock to an empty
 * database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/branch/outside.h"

#include "base/assert.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "data/branch/branch_int.h"
#include "data/checkpoint/checkpoint.h"
#include "plugin/object/parent.h"
#include "plugin/object/redirect.h"
#include "plugin/object/seal.h"

struct beginning {
    struct database own, fork; /* the second is in the parent's store */
    struct branch_options there;
    struct branch_line kept;
    struct checkpoint_object first;
    struct buffer inherits;
    uint32_t data_format;
    t4_status emptiness; /* what check_empty() has said about `own` */
    struct error not_empty;
};

static t4_status
note_foreign(void *is_used, struct t4_slice key, const struct t4_object_info *)
{
    *(bool *)is_used |= !slice_has_prefix(key, slice_str(PROBE_PREFIX));
    return T4_OK;
}

static t4_status
refuse_used(const struct database *own, struct error *error)
{
    error_set(error, T4_E_INVALID, "%s is not empty, so a branch cannot begin there",
              object_url(own->store));
    return error_hint(error, "use a new prefix, or delete all objects of this one");
}

static t4_status
check_empty(struct database *own, struct error *error)
{
    struct buffer lock = {0};
    bool is_used = false;
    t4_status status = objectlog_list(own->log, "", "", note_foreign, &is_used, error);

    if (status == T4_OK && !is_used) { /* the listing may be short */
        status = objectlog_fetch(own->log, LOCK_KEY, OBJECT_TEXT_MAX, &lock, error);
        is_used = status == T4_OK;
        status = status == T4_E_NOTFOUND ? T4_OK : status;
        buffer_free(&lock);
    }
    return status == T4_OK && is_used ? refuse_used(own, error) : status;
}

/* --- reading the fork --------------------------------------------------------------- */

static t4_status
stays_inside(struct beginning *b, const char *why, struct error *error)
{
    return error_set(error, T4_E_UNSUPPORTED, "the branch %s cannot leave %s, because %s",
                     b->fork.name, object_url(b->there.store), why);
}

/* Writes to an ordinary branch would be left behind.  Only its lock can rule them out. */
static t4_status
check_unused(struct beginning *b, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(b->fork.log);
    struct buffer alias = {0};
    t4_status status;

    if (!lock->released || lock->released_revision != b->kept.revision)
        return stays_inside(b, "it has been used there", error);
    status = objectlog_fetch(b->fork.log, ALIAS_KEY, LOCATION_BYTES, &alias, error);
    buffer_free(&alias);
    if (status == T4_OK)
        return stays_inside(b, "another prefix stands for it", error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* An inherited file is looked for in one more store, not in a chain of them. */
static t4_status
check_not_outside(struct beginning *b, struct error *error)
{
    struct buffer text = {0};
    struct database root;
    t4_status status;

    database_at(&b->there, (struct branch_folder){0, 0}, &root);
    status = objectlog_fetch(root.log, INHERITS_KEY, BRANCH_OBJECT_MAX, &text, error);
    database_close(&root);
    buffer_free(&text);
    if (status == T4_OK)
        return stays_inside(b, "that store has a parent itself", error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
find_line(struct beginning *b, struct branch_line *line, struct error *error)
{
    struct database parent = {0}, again = {0};
    t4_status status =
        database_find_pair(&b->there, b->fork.name, &parent, line, &again, error);

    if (status == T4_OK &&
        (line->id != object_folder(b->fork.store).id || !branch_is_ready(line)))
        status = branch_missing(b->fork.name, error);
    database_close(&again);
    database_close(&parent);
    return status;
}

static t4_status
read_fork(struct beginning *b, struct branch_folder folder, struct error *error)
{
    const struct ancestry *a;
    const struct registry *r;
    struct branch_line line;
    struct ancestry stored;
    t4_status status;

    database_at(&b->there, folder, &b->fork);
    objectlog_prefetch(b->fork.log, LOCK_KEY, OBJECT_TEXT_MAX);
    objectlog_prefetch(b->fork.log, REGISTRY_KEY, BRANCH_OBJECT_MAX);
    status = object_ancestry(b->fork.store, &a, error);
    if (status != T4_OK)
        return status;
    b->fork.name = mem_strdup(a->name);
    status = find_line(b, &line, error);
    if (status == T4_OK)
        status = objectlog_look_at_lock(b->fork.log, error);
    if (status == T4_OK)
        status = objectlog_read_registry(b->fork.log, &r, error);
    if (status != T4_OK)
        return status;
    b->data_format = objectlog_lock(b->fork.log)->data_format;
    if (b->data_format < DATA_FORMAT_OUTSIDE)
        return stays_inside(b, "it was forked in an older data format", error);
    if (r->counter == 0) /* one 404 must not make the job write to its parent (I8) */
        return branch_registry_lost(&b->fork, error);
    if (registry_kept_line(r) == NULL)
        return stays_inside(b, "it no longer has the state of its fork", error);
    b->kept = *registry_kept_line(r);
    b->kept.is_outside = false;
    if (!line.is_outside)
        status = check_unused(b, error);
    if (status == T4_OK && !line.is_outside) /* otherwise the fork has checked that */
        status = check_not_outside(b, error);
    if (status == T4_OK)
        status = objectlog_fetch_checkpoint(b->fork.log, &b->kept.checkpoint, &b->first,
                                            error);
    stored = *a;
    stored.parent_url = (char *)(uintptr_t)object_url(b->there.store);
    ancestry_encode_outside(&b->inherits, &stored);
    return status;
}

static void *
check_empty_main(void *beginning)
{
    struct beginning *b = beginning;

    b->emptiness = check_empty(&b->own, &b->not_empty);
    return NULL;
}

/* A job waits for every round trip, so the two stores are read at the same time. */
static t4_status
read_both(struct beginning *b, struct branch_folder folder, struct error *error)
{
    struct thread thread;
    t4_status status;

    thread_start_or_run(&thread, "t4-fork", check_empty_main, b);
    status = read_fork(b, folder, error);
    thread_join(&thread);
    return status;
}

/* --- writing the database ----------------------------------------------------------- */

/* `inherits` claims the prefix.  Another caller's may spell the parent's URL differently. */
static t4_status
claim(struct beginning *b, struct error *error)
{
    const struct object_parent *parent;
    t4_status status = b->emptiness;

    if (status == T4_OK)
        status =
            objectlog_create(b->own.log, INHERITS_KEY, buffer_slice(&b->inherits), error);
    else if (status != T4_E_INVALID)
        *error = b->not_empty;
    if (status != T4_E_INVALID && status != T4_E_EXISTS)
        return status;
    status = object_find_parent(b->own.store, NULL, &parent, error);
    if (status == T4_OK &&
        (parent == NULL || ancestry_id(&parent->ancestry) != b->first.lineage))
        return refuse_used(&b->own, error);
    return status;
}

static t4_status
create(struct beginning *b, const char *key, struct buffer *text, struct error *error)
{
    t4_status status = objectlog_create(b->own.log, key, buffer_slice(text), error);

    buffer_clear(text);
    return status;
}

/* Another caller has been faster, and its server may have changed these objects already. */
static t4_status
unless_overtaken(struct beginning *b, t4_status status, struct error *error)
{
    if (status != T4_E_EXISTS || objectlog_look_at_lock(b->own.log, error) != T4_OK)
        return status;
    return objectlog_lock(b->own.log)->lineage == b->first.lineage
               ? T4_OK
               : refuse_used(&b->own, error);
}

static t4_status
write_database(struct beginning *b, struct error *error)
{
    const struct checkpoint_object *c = &b->first;
    struct manifest_object *manifest = mem_alloc(sizeof *manifest);
    struct lock_object lock;
    struct buffer text = {0};
    uint8_t sha256[SHA256_BYTES];
    char key[CHECKPOINT_KEY_BYTES];
    t4_status status;

    checkpoint_pack(c, key, &text, sha256);
    memcpy(b->kept.checkpoint.sha256, sha256, sizeof sha256);
    status = create(b, key, &text, error);
    checkpoint_first_objects(c, sha256, b->data_format, &lock, manifest);
    checkpoint_found_eras(c, &manifest->eras);
    registry_encode(&text, &(struct registry){.counter = 1, .line = &b->kept, .n = 1});
    if (status == T4_OK)
        status = create(b, REGISTRY_KEY, &text, error);
    manifest_encode(&text, manifest);
    if (status == T4_OK)
        status = create(b, MANIFEST_KEY, &text, error);
    lock_encode(&text, &lock);
    if (status == T4_OK)
        status = create(b, LOCK_KEY, &text, error);
    cluster_encode(&text,
                   &(struct cluster_object){c->cluster_id, c->lineage, WINDOW_MAX});
    if (status == T4_OK)
        status = create(b, CLUSTER_KEY, &text, error);
    buffer_free(&text);
    mem_free(manifest);
    return unless_overtaken(b, status, error);
}

/* The listings of the outer store would show the objects of the inner one. */
static bool
lies_in(const char *inner, const char *outer)
{
    size_t n;

    inner = object_url_inner(inner);
    outer = object_url_inner(outer);
    for (n = strcspn(outer, "?"); n > 0 && outer[n - 1] == '/';)
        n--;
    return strncmp(inner, outer, n) == 0 && inner[n] == '/';
}

t4_status
outside_begin(const struct branch_options *o, const char *parent_url,
              struct branch_folder folder, struct error *error)
{
    struct beginning *b = mem_zalloc(sizeof *b);
    t4_status status;

    CHECK(folder.id != 0 && object_folder(o->store).id == 0);
    b->there = (struct branch_options){.env = o->env, .timeout_ns = o->timeout_ns};
    database_at(o, object_folder(o->store), &b->own);
    status = object_open_parent(o->store, parent_url, &b->there.store, error);
    if (status == T4_OK)
        status = read_both(b, folder, error);
    if (status == T4_E_DENIED)
        error_hint(error, "this branch must be allowed to read its parent's store; "
                          "--parent-plugin-option gives it other credentials");
    if (status == T4_OK && (lies_in(object_url(o->store), parent_url) ||
                            lies_in(parent_url, object_url(o->store))))
        status = stays_inside(b, "the two prefixes overlap", error);
    if (status == T4_OK && seal_covers(parent_url) &&
        !seal_covers(object_url(o->store))) {
        error_set(error, T4_E_INVALID, "the parent is sealed, but %s is not",
                  object_url(o->store));
        status = error_hint(error, "add --object-store-encryption-key-file");
    }
    if (status == T4_OK)
        status = claim(b, error);
    if (status == T4_OK)
        status = write_database(b, error);
    buffer_free(&b->inherits);
    database_close(&b->fork);
    database_close(&b->own);
    object_close(b->there.store);
    mem_free(b);
    return status;
}
