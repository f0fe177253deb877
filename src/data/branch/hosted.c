/*
 * hosted.c - branches that the server of an ancestor serves on demand.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/hosted.h"

#include <inttypes.h>

#include "base/assert.h"
#include "base/hints.h"
#include "data/accounts/accounts.h"
#include "data/branch/branch_int.h"
#include "data/branch/users.h"
#include "format/removals.h"
#include "format/servers.h"

#define REWRITE_STEPS 1000000u
#define REMOVED_SWAPS_MAX 20u

t4_status
database_hold(struct database *d, struct error *error)
{
    const struct branch_host *host = d->options->host;
    t4_status status = host != NULL ? host->hold(host->arg, d->name, error) : T4_OK;

    if (status != T4_OK)
        return status;
    /* Another server may host it, too. */
    status = host != NULL ? objectlog_look_at_lock(d->log, error) : T4_OK;
    if (status == T4_OK)
        status = objectlog_await_handover(d->log, &(uint64_t){0}, error);
    if (status != T4_OK)
        database_release(d);
    return status;
}

void
database_release(const struct database *d)
{
    if (d->options->host != NULL)
        d->options->host->release(d->options->host->arg, d->name);
}

t4_status
database_check_detached(struct database *d, struct error *error)
{
    struct buffer fleet = {0};
    t4_status status = T4_OK;

    if (object_folder(d->store).id == 0)
        status = objectlog_fetch(d->log, FLEET_KEY, OBJECT_TEXT_MAX, &fleet, error);
    if (status == T4_OK && fleet.len > 0) {
        error_set(error, T4_E_PRECONDITION, "main belongs to a fleet");
        status = error_hint(error, "run t4 database drop or detach; if the fleet is "
                                   "gone, delete the object " FLEET_KEY);
    }
    buffer_free(&fleet);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static bool
remove_line(void *id, struct hosted_list *l)
{
    return hosted_list_remove(l, *(uint64_t *)id);
}

void
database_unlist(struct database *d)
{
    uint64_t id = object_folder(d->store).id;
    struct branch_folder folder = {0, 0};
    struct error ignored = {0};
    const struct ancestry *a;

    if (object_ancestry(d->store, &a, &ignored) != T4_OK)
        return;
    for (size_t i = 0; i < a->n; i++) {
        struct hosted_list list = {0};
        struct database above;

        database_at(d->options, folder, &above);
        (void)objectlog_edit_hosted(above.log, remove_line, &id, &list, &ignored);
        database_close(&above);
        hosted_list_free(&list);
        folder = (struct branch_folder){folder.id, a->step[i].id};
    }
}

struct removals {
    struct removed_ids ids;
    bool exists;
    struct t4_object_info version;
};

/* A missing or damaged object proves nothing, so it counts as empty. */
static t4_status
read_removals(struct database *parent, struct removals *r, struct error *error)
{
    struct buffer text = {};
    t4_status status = objectlog_fetch_version(parent->log, REMOVED_KEY, OBJECT_TEXT_MAX,
                                               &text, &r->version, error);

    r->ids.n = 0;
    r->exists = status != T4_E_NOTFOUND;
    if (status == T4_OK)
        removed_ids_decode(buffer_slice(&text), &r->ids);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT ? T4_OK : status;
}

t4_status
database_note_removal(struct database *parent, uint64_t id, struct error *error)
{
    t4_status status = T4_E_PRECONDITION;
    struct buffer text = {};
    struct removals r;

    for (unsigned tries = 0; status == T4_E_PRECONDITION && tries < REMOVED_SWAPS_MAX &&
                             (status = read_removals(parent, &r, error)) == T4_OK &&
                             !removed_ids_has(&r.ids, id);
         tries++) {
        if (r.ids.n == REMOVED_MAX)
            memmove(r.ids.id, r.ids.id + 1, --r.ids.n * sizeof id);
        r.ids.id[r.ids.n++] = id;
        removed_ids_encode(&text, &r.ids);
        status = objectlog_replace_version(parent->log, REMOVED_KEY,
                                           r.exists ? &r.version : nullptr,
                                           buffer_slice(&text), error);
    }
    buffer_free(&text);
    return status;
}

t4_status
branch_edit_hosted(const struct branch_options *o, hosted_edit_fn *edit, void *arg,
                   struct hosted_list *l, struct error *error)
{
    struct database d;
    t4_status status;

    database_at(o, object_folder(o->store), &d);
    status = objectlog_edit_hosted(d.log, edit, arg, l, error);
    database_close(&d);
    return status;
}

/* A store that was emptied, or is not mounted, looks as if every branch had been removed. */
static t4_status
check_not_empty(struct database *own, struct error *error)
{
    struct buffer text = {0};
    t4_status status = objectlog_fetch(own->log, LOCK_KEY, OBJECT_TEXT_MAX, &text, error);

    buffer_free(&text);
    return status != T4_E_NOTFOUND
               ? status
               : error_set(error, T4_E_UNAVAILABLE, "the store %s has lost its database",
                           object_url(own->store));
}

t4_status
branch_confirm_removal(const struct branch_options *o, const char *name, uint64_t id,
                       struct error *error)
{
    const struct registry *r = NULL;
    struct database own, d = {0};
    t4_status status = database_find(o, name, &d, error);

    if (status == T4_OK && object_folder(d.store).id == id)
        status = error_set(
            error, T4_E_UNAVAILABLE,
            "the branch %s is registered, but the store reports its objects missing",
            name);
    database_close(&d);
    if (status != T4_E_NOTFOUND)
        return status;
    database_at(o, object_folder(o->store), &own);
    status = check_not_empty(&own, error);
    if (status == T4_OK)
        status = objectlog_read_registry(own.log, &r, error);
    if (status == T4_OK && r->counter == 0)
        status = T4_E_NOTFOUND;
    database_close(&own);
    return status;
}

/*
 * The counter alone proves no removal, because forks raise it too.  A repair or a re-seed raises
 * it by millions.
 */
static t4_status
judge_absence(struct database *owner, const char *name, const struct trail_step *step,
              uint64_t counter, enum trail_verdict *verdict, struct error *error)
{
    struct removals removals;

    if (counter <= step->counter) {
        *verdict = TRAIL_GONE_BACK;
        error_set(error, T4_E_UNAVAILABLE,
                  "the store %s has gone back to before the fork of %s: the counter "
                  "of " REGISTRY_KEY " is %" PRIu64 ", but was %" PRIu64,
                  object_url(owner->store), name, counter, step->counter);
        return error_hint(error, RECOVER_HINT);
    }
    if (read_removals(owner, &removals, error) != T4_OK)
        return error->status;
    *verdict = removed_ids_has(&removals.ids, step->child) ? TRAIL_REMOVED
               : counter > step->counter + REWRITE_STEPS   ? TRAIL_REWRITTEN
                                                           : TRAIL_UNPROVEN;
    return T4_OK;
}

t4_status
branch_check_trail(const struct branch_options *o, const char *name,
                   const struct buffer *trail, enum trail_verdict *verdict,
                   struct error *error)
{
    const struct trail_step *step = (const void *)trail->data;
    t4_status status = T4_OK;
    bool is_listed = true;

    ASSERT(trail->len % sizeof *step == 0);
    *verdict = TRAIL_REMOVED;
    for (size_t i = 0; is_listed && i < trail->len / sizeof *step; i++) {
        const struct branch_line *line;
        const struct registry *r;
        struct database owner;

        database_at(o, step[i].owner, &owner);
        status = objectlog_read_registry(owner.log, &r, error);
        line = status == T4_OK ? registry_find(r, step[i].child) : NULL;
        is_listed = line != NULL && line->state != BRANCH_MAKING;
        if (status == T4_OK && !is_listed)
            status = judge_absence(&owner, name, &step[i], r->counter, verdict, error);
        database_close(&owner);
    }
    return status;
}

t4_status
branch_read_mark(const struct branch_options *o, struct branch_folder folder,
                 enum move_state *mark, struct error *error)
{
    struct buffer text = {0};
    struct database d;
    t4_status status;

    database_at(o, folder, &d);
    status = objectlog_look_at_lock(d.log, error);
    *mark = objectlog_lock(d.log)->move;
    if (status == T4_E_NOTFOUND) /* a leader puts a lost lock back */
        status = objectlog_fetch(d.log, CLUSTER_KEY, OBJECT_TEXT_MAX, &text, error);
    buffer_free(&text);
    database_close(&d);
    return status;
}

/* --- users -------------------------------------------------------------------------- */

/* Takes the records below `prefix` as if they were below ACCOUNTS_PREFIX. */
static t4_status
read_accounts(const struct branch_options *o, const struct history_moment *when,
              const char *prefix, struct accounts **out, struct error *error)
{
    struct buffer key = {};
    struct moment m = {0};
    struct database d;
    t4_status status;

    *out = accounts_new();
    database_at(o, object_folder(o->store), &d);
    status = database_read(&d, error);
    if (status == T4_OK)
        status = moment_open(&m, &(struct history_options){.env = o->env, .log = d.log},
                             when, error);
    for (size_t i = 0; status == T4_OK && i < m.system.n; i++) {
        const struct system_record *r = &m.system.at[i];

        if (!slice_has_prefix(r->key, slice_str(prefix)))
            continue;
        buffer_clear(&key);
        buffer_append_slice(&key, slice_str(ACCOUNTS_PREFIX));
        buffer_append(&key, r->key.data + strlen(prefix), r->key.len - strlen(prefix));
        if (!accounts_apply(out, buffer_slice(&key), &r->value))
            status =
                error_set(error, T4_E_CORRUPT, "a record of a user or role is damaged");
    }
    if (status == T4_OK && key.len == 0 && strcmp(prefix, ACCOUNTS_PREFIX) != 0)
        status = error_set(error, T4_E_NOTFOUND, "the branch has no record of its fork");
    buffer_free(&key);
    moment_close(&m);
    database_close(&d);
    if (status != T4_OK) {
        accounts_unref(*out);
        *out = NULL;
    }
    return status;
}

t4_status
branch_read_accounts(const struct branch_options *o, struct accounts **out,
                     struct error *error)
{
    return read_accounts(o, &(struct history_moment){0}, ACCOUNTS_PREFIX, out, error);
}

t4_status
branch_read_noted(const struct branch_options *o, struct accounts **out,
                  struct error *error)
{
    return read_accounts(o, &(struct history_moment){0}, ACCOUNTS_INHERITED_PREFIX, out,
                         error);
}

t4_status
branch_read_inherited(const struct branch_options *o, struct accounts **out,
                      struct error *error)
{
    struct checkpoint_name first;
    t4_status status = branch_base(o, &first, error);

    *out = NULL;
    if (status == T4_OK)
        status = read_accounts(o, &(struct history_moment){.kept = &first},
                               ACCOUNTS_PREFIX, out, error);
    /* A fork adds one to the auth revision, which is above 1 unless the users were reset. */
    if (status == T4_OK && accounts_state(*out)->revision == 2) {
        accounts_apply(out, slice_str(ACCOUNTS_USER_PREFIX "root"), NULL);
        accounts_apply(out, slice_str(ACCOUNTS_ROLE_PREFIX "root"), NULL);
    }
    return status;
}

t4_status
branch_has_auth(const struct branch_options *o, bool *has_auth, struct error *error)
{
    struct accounts *a;
    t4_status status = branch_read_accounts(o, &a, error);

    *has_auth = status != T4_OK || accounts_state(a)->enabled;
    accounts_unref(a);
    return status;
}
