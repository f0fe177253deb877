/*
 * outside.c - gives an outside branch its object `inherits` back.
 *
 * Without that object, all inherited files look lost, and a repair would give up the history
 * that needs them.  Only the operator knows where the parent is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/sst/sst.h"
#include "plugin/object/parent.h"
#include "recover/repair/repair_int.h"

/* A standby's copy of an outside branch has the line of the fork too, but also its runs. */
static t4_status
lacks_all_of_fork(struct repair *r, const struct registry *registry, bool *lacks,
                  struct error *error)
{
    const struct branch_line *kept = registry_kept_line(registry);
    struct checkpoint_object first;
    t4_status status = T4_OK;

    *lacks = kept != NULL &&
             objectlog_fetch_checkpoint(r->log, &kept->checkpoint, &first,
                                        &(struct error){0}) == T4_OK &&
             first.n_runs > 0;
    for (uint32_t i = 0; status == T4_OK && *lacks && i < first.n_runs; i++) {
        char key[SST_KEY_BYTES];
        struct stored at;

        run_key(key, first.run[i].sha256, first.run[i].term, first.run[i].index);
        status = repair_read(r, key, RUN_OBJECT_MAX, &at, error);
        *lacks = at.state == STORED_MISSING;
    }
    return status;
}

static t4_status
has_lost_parent(struct repair *r, bool *has, struct error *error)
{
    struct registry registry = {0};
    struct stored at;
    t4_status status = repair_read(r, REGISTRY_KEY, BRANCH_OBJECT_MAX, &at, error);

    /* Without a registry, we go by the operator's word. */
    *has = r->options->objects->parent_url != NULL;
    if (status == T4_OK && registry_decode(buffer_slice(&r->text), &registry) == T4_OK)
        status = lacks_all_of_fork(r, &registry, has, error);
    registry_free(&registry);
    return status;
}

static t4_status
note_fork(void *wanted, struct t4_slice key, const struct t4_object_info *info)
{
    struct branch_folder *fork = wanted, listed;

    (void)info;
    if (!branch_folder_parse(key, &listed) || listed.id != fork->id)
        return T4_OK;
    *fork = listed;
    return OBJECT_ENOUGH;
}

static t4_status
encode_in_folder(struct repair *r, struct object_store *parent, struct branch_folder fork,
                 struct error *error)
{
    struct object_store *view = object_view(parent, fork);
    const struct ancestry *found;
    t4_status status = object_ancestry(view, &found, error);

    if (status == T4_OK) {
        struct ancestry a = *found;

        a.parent_url = (char *)(uintptr_t)object_url(parent);
        buffer_clear(&r->text);
        ancestry_encode_outside(&r->text, &a);
    }
    object_close(view);
    return status;
}

/* Most forks are children of main, which we find without the right to list that store. */
static t4_status
encode_from_parent(struct repair *r, struct object_store *parent, struct error *error)
{
    struct branch_folder fork = {0, r->ids.lineage};
    t4_status status = encode_in_folder(r, parent, fork, error);

    if (status == T4_E_NOTFOUND) {
        struct repair *root = repair_new(r->run, parent, (struct branch_folder){0});

        status = objectlog_walk(root->log, BRANCHES_PREFIX, "", note_fork, &fork, error);
        repair_free(root);
        if (status == T4_OK)
            status = encode_in_folder(r, parent, fork, error);
    }
    if (status != T4_E_NOTFOUND)
        return status;
    error_set(error, T4_E_INVALID, "%s does not have the fork of this database",
              object_url(parent));
    return error_hint(error, "check --parent-store; the branch may have expired there");
}

t4_status
repair_outside(struct repair *r, bool *is_missing, struct error *error)
{
    const char *url = r->options->objects->parent_url;
    struct object_store *parent = NULL;
    struct ancestry a = {0};
    struct stored at;
    t4_status status = repair_read(r, INHERITS_KEY, BRANCH_OBJECT_MAX, &at, error);
    bool is_lost;

    ASSERT(object_folder(r->store).id == 0 && r->ids.lineage != 0);
    *is_missing = false;
    if (status == T4_OK)
        status = repair_judge(r, &at, ancestry_decode(buffer_slice(&r->text), &a), error);
    ancestry_free(&a);
    if (status == T4_OK && at.state == STORED_INTACT) /* later steps ask for it */
        return object_find_parent(r->store, NULL, &(const struct object_parent *){0},
                                  error);
    is_lost = at.state == STORED_DAMAGED;
    if (status == T4_OK && at.state == STORED_MISSING && (url != NULL || !r->force))
        status = has_lost_parent(r, &is_lost, error);
    if (status != T4_OK || !is_lost)
        return status;
    if (url == NULL) {
        error_set(error, T4_E_CORRUPT,
                  INHERITS_KEY " is %s, so this outside branch cannot find its parent",
                  at.state == STORED_MISSING ? "missing" : "damaged");
        return error_hint(error,
                          "add --parent-store; if the parent is gone, %sadd --force",
                          at.state == STORED_MISSING ? "" : "delete that object and ");
    }
    status = object_open_parent(r->store, url, &parent, error);
    if (status == T4_OK)
        status = encode_from_parent(r, parent, error);
    object_close(parent);
    *is_missing = r->options->dry_run;
    return status == T4_OK ? repair_write(r, &at, buffer_slice(&r->text),
                                          "made anew from the parent's store", error)
                           : status;
}
