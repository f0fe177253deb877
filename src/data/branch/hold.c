/*
 * hold.c - pauses garbage collection with a line in the registry.
 *
 * A holder registers and then reads the manifest.  The collector reads the manifest and
 * then the registry.  So either the collector sees the hold, or the holder sees a manifest
 * that no longer reaches what will be deleted (contrib/models/fork.pml).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "base/memory.h"
#include "data/branch/branch_int.h"

#define HOLD_MS UINT64_C(3600000)

t4_status
hold_lapsed(struct error *error)
{
    error_set(error, T4_E_PRECONDITION,
              "the command lost its hold on the database's files");
    error_hint(error,
               "it stalled for an hour, or the database was removed; run it again");
    return T4_E_PRECONDITION;
}

t4_status
hold_check_name(const struct branch_hold *h, const struct registry *r,
                struct error *error)
{
    const struct branch_line *line =
        h->name != NULL ? registry_find_name(r, slice_str(h->name)) : NULL;

    if (line == NULL)
        return T4_OK;
    error_set(error, T4_E_EXISTS, "%s already has a branch %s", h->database.name,
              h->name);
    error_hint(error, "choose another name, or unfork %s first",
               branch_is_ready(line) ? "it" : "its remaining branches");
    return T4_E_EXISTS;
}

t4_status
branch_registry_lost(const struct database *d, struct error *error)
{
    error_set(error, T4_E_CORRUPT, "the object %s of %s is missing", REGISTRY_KEY,
              object_url(d->store));
    error_hint(error, RECOVER_HINT);
    return T4_E_CORRUPT;
}

static t4_status
note_branch(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    *(bool *)arg |= !slice_equal(key, slice_str(REGISTRY_KEY));
    return T4_OK;
}

/* A mistyped URL must not get a registry, and a lost one must not be replaced. */
static t4_status
check_first_use(struct database *d, struct error *error)
{
    bool has_branches = object_folder(d->store).id != 0;
    struct buffer text = {0};
    const struct registry *r;
    t4_status status;

    objectlog_prefetch(d->log, CLUSTER_KEY, OBJECT_TEXT_MAX);
    status =
        objectlog_list(d->log, BRANCHES_PREFIX, "", note_branch, &has_branches, error);
    if (status != T4_OK)
        return status;
    status = objectlog_fetch(d->log, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);
    buffer_free(&text);
    if (status == T4_E_NOTFOUND)
        status = database_read(d, error); /* for its message */
    if (status != T4_OK || !has_branches)
        return status;
    status = objectlog_read_registry(d->log, &r, error);
    return status != T4_OK || r->counter > 0 ? status : branch_registry_lost(d, error);
}

t4_status
database_check_role(const struct database *d, enum store_use use, struct error *error)
{
    struct buffer text = {0};
    struct lock_object lock;
    t4_status status = objectlog_fetch(d->log, LOCK_KEY, OBJECT_TEXT_MAX, &text, error);

    if (status == T4_OK && lock_decode(buffer_slice(&text), &lock) == T4_OK)
        status = store_role_check(
            &(struct role_facts){.url = object_url(d->store), .lock = &lock}, use, error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

static t4_status
add_hold(void *arg, struct registry *r, struct error *error)
{
    struct branch_hold *h = arg;
    uint64_t now = env_wall_ms(h->options.env);

    if (registry_find(r, h->id) != NULL)
        return T4_OK;
    /* The swap that we have lost may have been a copier's, after a switchover. */
    if (h->id != 0 && database_check_role(&h->database, USE_FORK, error) != T4_OK)
        return error->status;
    if (r->n >= REGISTRY_LINES_MAX) {
        error_set(error, T4_E_NOSPACE, "%s has reached the limit of %u branches",
                  h->database.name, REGISTRY_LINES_MAX);
        error_hint(error, "unfork some of them");
        return T4_E_NOSPACE;
    }
    /* An earlier attempt may have been registered and removed, so never reuse its id. */
    h->id = env_random_id(h->options.env);
    registry_add(r, &(struct branch_line){
                        .id = h->id, .created_ms = now, .until_ms = now + HOLD_MS});
    return hold_check_name(h, r, error);
}

void
hold_free(struct branch_hold *h)
{
    database_close(&h->database);
    mem_free(h);
}

t4_status
hold_begin(const struct branch_options *o, const char *name, struct branch_hold **out,
           struct error *error)
{
    struct branch_hold *h = mem_zalloc(sizeof *h);
    const struct registry *r = NULL;
    t4_status status;

    h->options = *o;
    h->name = name;
    status = database_self(&h->options, &h->database, error);
    if (status == T4_OK) {
        objectlog_prefetch(h->database.log, LOCK_KEY, OBJECT_TEXT_MAX);
        status = objectlog_read_registry(h->database.log, &r, error);
    }
    if (status == T4_OK)
        status = database_check_role(&h->database, USE_FORK, error);
    if (status == T4_OK && r->counter == 0)
        status = check_first_use(&h->database, error);
    if (status == T4_OK)
        status = objectlog_edit_registry(h->database.log, add_hold, h, error);
    *out = status == T4_OK ? h : NULL;
    if (status != T4_OK)
        hold_free(h);
    return status;
}

static t4_status
remove_hold(void *arg, struct registry *r, struct error *error)
{
    struct branch_hold *h = arg;
    struct branch_line *line = registry_find(r, h->id);

    if (line == NULL || line->state != BRANCH_MAKING)
        return hold_lapsed(error);
    registry_remove(r, line);
    return T4_OK;
}

void
hold_release(struct branch_hold *h)
{
    if (h == NULL)
        return;
    /* If this fails, the hold lapses by itself. */
    (void)objectlog_edit_registry(h->database.log, remove_hold, h, &(struct error){0});
    hold_free(h);
}
