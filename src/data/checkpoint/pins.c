/*
 * pins.c - decides whether the registry of branches allows a round of removal.
 *
 * A hold pauses removal.  So does a registry that was lost or rolled back, because it no
 * longer says what the branches need (I8).  We notice that by its counter, or by a branch
 * that has been served but is not registered.  Other unregistered folders are leftovers of
 * interrupted commands, and are deleted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"

#define PARENT_PART (sizeof BRANCHES_PREFIX - 1 + 17) /* "branches/PARENT-" */

struct folders {
    struct branch_folder *at;
    size_t n;
    char after[LOCATION_BYTES + 1];
    bool has_more;
};

static t4_status
note_folder(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct folders *f = arg;
    struct branch_folder folder;

    if (slice_compare(key, slice_str(f->after)) <= 0)
        return T4_OK;
    f->has_more = true;
    snprintf(f->after, sizeof f->after, "%.*s", (int)key.len, (const char *)key.data);
    if (!branch_folder_parse(key, &folder))
        return T4_OK;
    strcpy(f->after + BRANCH_FOLDER_BYTES - 2, "0"); /* follows '/': skips the folder */
    f->at = mem_realloc(f->at, (f->n + 1) * sizeof folder);
    f->at[f->n++] = folder;
    return T4_OK;
}

static t4_status
list_children(struct objectlog *root, uint64_t parent, struct folders *f,
              struct error *error)
{
    char prefix[BRANCH_FOLDER_BYTES], after[sizeof f->after];
    t4_status status;

    branch_folder_key(prefix, (struct branch_folder){parent, 1});
    prefix[PARENT_PART] = '\0';
    do {
        f->has_more = false;
        memcpy(after, f->after, sizeof after);
        status = objectlog_list(root, prefix, after, note_folder, f, error);
    } while (status == T4_OK && f->has_more);
    return status;
}

/* Sets *served if a server has led the branch in this folder, and nobody removed it. */
static t4_status
check_served(struct objectlog *root, const char *folder, bool *served,
             struct error *error)
{
    char key[BRANCH_FOLDER_BYTES + sizeof LOCK_KEY];
    struct buffer text = {0};
    struct lock_object lock;
    t4_status status;

    snprintf(key, sizeof key, "%s" CLUSTER_KEY, folder);
    status = objectlog_fetch(root, key, OBJECT_TEXT_MAX, &text, error);
    snprintf(key, sizeof key, "%s" LOCK_KEY, folder);
    if (status == T4_OK)
        status = objectlog_fetch(root, key, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK &&
        (lock_decode(buffer_slice(&text), &lock) != T4_OK ||
         (lock.counter > 1 && lock.move != MOVE_REMOVED && lock.move != MOVE_STANDBY)))
        *served = true;
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Lists first and reads the registry second, so a new fork cannot look like a leftover. */
static t4_status
sweep_folders(struct collector *g, bool *lost, struct error *error)
{
    struct objectlog_options options = *objectlog_options(g->log);
    uint64_t parent = object_folder(options.store).id;
    const struct registry *r = NULL;
    char key[BRANCH_FOLDER_BYTES];
    struct folders f = {0};
    struct objectlog *root;
    t4_status status;

    options.store = object_view(options.store, (struct branch_folder){0, 0});
    root = objectlog_new(&options);
    status = list_children(root, parent, &f, error);
    if (status == T4_OK)
        status = objectlog_read_registry(g->log, &r, error);
    *lost = status == T4_OK && r->counter < g->registry_counter;
    for (size_t i = 0; i < f.n && status == T4_OK; i++) {
        branch_folder_key(key, f.at[i]);
        if (registry_find(r, f.at[i].id) == NULL)
            status = check_served(root, key, lost, error);
    }
    for (size_t i = 0; i < f.n && status == T4_OK && !*lost; i++) {
        branch_folder_key(key, f.at[i]);
        if (registry_find(r, f.at[i].id) == NULL)
            status = collect_prefix(g, root, key, error);
    }
    objectlog_close(root);
    object_close(options.store);
    mem_free(f.at);
    return status;
}

t4_status
pins_read(struct collector *g, bool thorough, const struct registry **out,
          struct error *error)
{
    static const struct registry none = {0};
    bool had_branches = g->registry_counter > 0 ||
                        object_folder(objectlog_options(g->log)->store).id != 0,
         lost;
    t4_status status;

    *out = &none;
    g->result.paused = GC_RUNS;
    /* The listing only tells a lost registry from one that never existed. */
    if (!had_branches) {
        struct folders any = {0};

        status = objectlog_list(g->log, BRANCHES_PREFIX, "", note_folder, &any, error);
        mem_free(any.at);
        if (status != T4_OK)
            return status;
        had_branches = any.has_more;
    }
    status = objectlog_read_registry(g->log, out, error);
    if (status != T4_OK || (!had_branches && (*out)->counter == 0))
        return status;
    lost = (*out)->counter == 0 || (*out)->counter < g->registry_counter;
    if (!lost && ((*out)->counter > 1 || (*out)->n > 0)) /* else nothing can be lost */
        g->registry_counter = (*out)->counter;
    if (!lost && !g->is_standby && (thorough || !g->registry_is_trusted))
        status = sweep_folders(g, &lost, error);
    g->registry_is_trusted = status == T4_OK && !lost;
    for (size_t i = 0; i < (*out)->n; i++)
        if ((*out)->line[i].state == BRANCH_MAKING &&
            collector_heeds(g, &(*out)->line[i]))
            g->result.paused = GC_HELD;
    if (lost)
        g->result.paused = GC_REGISTRY_LOST;
    return status;
}

/* An unknown outcome need not be settled: a late empty registry replaces nothing. */
static t4_status
create_registry(const struct objectlog_options *o, struct error *error)
{
    struct t4_put put = {sizeof put, T4_PUT_IF_ABSENT, .key = slice_str(REGISTRY_KEY)};
    struct registry empty = {.counter = 1};
    struct buffer text = {0};
    const struct object_policy policy = {.timeout_ns = o->timeout_ns,
                                         .first_pause_ns = o->first_pause_ns,
                                         .may_arrive_twice = true};
    t4_status status;

    o->env->random(o->env->state, empty.put_id, sizeof empty.put_id);
    registry_encode(&text, &empty);
    put.body = buffer_slice(&text);
    status = object_put(o->store, &put, &policy, NULL, error);
    buffer_free(&text);
    return status;
}

t4_status
pins_prove_none(struct collector *g, struct error *error)
{
    t4_status status = create_registry(objectlog_options(g->log), error);
    const struct registry *r;

    if (status != T4_E_PRECONDITION) /* only deletion can make room in a full bucket */
        return status == T4_E_NOSPACE ? T4_OK : status;
    status = objectlog_read_registry(g->log, &r, error);
    if (status == T4_OK && (r->counter == 0 || r->n > 0))
        g->result.paused = r->counter == 0 ? GC_REGISTRY_LOST : GC_HELD;
    return status;
}
