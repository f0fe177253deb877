/*
 * branches.c - lists, forks, resets, promotes and removes branches.
 *
 * data/branch changes the store.  Reset and promote also need a node, for a restore in place.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/memory.h"
#include "data/branch/branch.h"
#include "data/branch/outside.h"
#include "node/settle.h"
#include "plugin/object/place.h"
#include "travel/travel_int.h"

/* Every fork copies the log since the last checkpoint.  Above this size, we make one. */
#define COPIED_LOG_MAX (256u << 10)
#define CHECKPOINT_WAIT_NS UINT64_C(5000000000)
#define DROP_WAIT_NS UINT64_C(60000000000)
#define DROP_LOOK_NS UINT64_C(5000000)

static void
warn_about(t4_report *r, const char *branch, const char *predicate)
{
    t4_warning *w = travel_add_warning(r);
    struct buffer text = {0};

    buffer_printf(&text, "%s %s", branch, predicate);
    buffer_append_u8(&text, '\0');
    w->key = slice_str(travel_text(r, branch));
    w->text = travel_text(r, (const char *)text.data);
    r->warned++;
    buffer_free(&text);
}

static void
add_branch(void *report, const struct branch_info *info)
{
    t4_report *r = report;
    t4_branch *b = travel_add_branch(r);

    b->name = travel_text(r, info->name);
    b->parent = travel_text(r, info->parent);
    b->state = travel_text(r, info->state);
    b->server = travel_text(r, info->server);
    b->checkpoint = travel_text(r, info->checkpoint);
    b->id = info->id;
    travel_branch_of(b)->parent_id = info->parent_id;
    b->fork_revision = info->revision;
    b->created_ms = (int64_t)info->created_ms;
    b->expires_ms = (int64_t)info->expires_ms;
    r->leases += (int64_t)info->leases;
    if (info->moment_ms != 0)
        r->at =
            (t4_moment){.revision = info->revision, .time_ms = (int64_t)info->moment_ms};
    if (info->warning != NULL)
        warn_about(r, info->name, info->warning);
}

static void
add_branch_of_tenant(void *report, const struct branch_info *info)
{
    add_branch(report, info);
    if (info->predates_limits)
        warn_about(report, info->name,
                   "was forked by an older release, so it does not count against the "
                   "database's quota; replace it with a new fork");
}

static bool
is_in_fleet(const struct travel_context *c)
{
    return c->host != NULL && c->host->is_fleet;
}

/* A fleet cannot do without the main of a database or of its catalog. */
static t4_status
check_retirement(const struct travel_context *c, const char *name, struct error *error)
{
    if (!is_in_fleet(c) || name == NULL || strcmp(name, BRANCH_MAIN) != 0)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "in a fleet, main cannot be removed or replaced");
    return error_hint(error, "%s",
                      c->host->is_hosted
                          ? "the fleet's administrator can run t4 database drop"
                          : "to set the catalog back, use t4 restore");
}

static const char *
name_of(const struct travel_request *q)
{
    return q->branch != NULL ? q->branch : "";
}

t4_status
travel_branches(const struct travel_context *c, const struct travel_request *q,
                t4_report *report, struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    struct object_store *named = NULL;
    t4_status status =
        travel_has_name(q->branch) ? branch_open(&o, q->branch, &named, error) : T4_OK;
    bool is_main;

    if (status != T4_OK)
        return status;
    if (named != NULL)
        o.store = named;
    is_main = object_folder(o.store).id == 0;
    status = branch_list_path(&o, q->only_branch,
                              is_in_fleet(c) && c->host->is_hosted ? add_branch_of_tenant
                                                                   : add_branch,
                              report, error);
    object_close(named);
    if (status == T4_OK && c->host != NULL)
        c->host->listed(c->host->branches.arg, report, q->only_branch == NULL);
    if (status != T4_E_NOTFOUND || !is_main || (c->node == NULL && c->wal_dir == NULL))
        return status;
    /* A built-in store is empty until its first upload. */
    add_branch(report, &(struct branch_info){.name = BRANCH_MAIN,
                                             .parent = "",
                                             .state = c->node != NULL ? "in use" : "idle",
                                             .server = "",
                                             .checkpoint = ""});
    return T4_OK;
}

/*
 * A built-in store is created by its first upload.  If the server has never written, a lease
 * that is granted and revoked gives it something to upload, and changes no revision.
 */
static t4_status
create_built_in_store(const struct travel_context *c, struct error *error)
{
    struct travel_write w = {.request = {.op = NODE_LEASE_GRANT, .origin = c->origin}};
    t4_status status;

    if (c->node == NULL || !c->node_options->store_is_built_in ||
        object_head(c->store, slice_str(CLUSTER_KEY), OBJECT_RETRY(c->timeout_ns), NULL,
                    NULL) != T4_E_NOTFOUND)
        return T4_OK;
    w.request.lease_grant.ttl = 60;
    status = travel_submit(c, c->node, &w, error);
    chain_free(&w.request.response);
    if (status != T4_OK)
        return status;
    w.request = (struct node_request){.op = NODE_LEASE_REVOKE,
                                      .origin = c->origin,
                                      .lease.id = w.request.lease_grant.id,
                                      .object_durable = true};
    status = travel_submit(c, c->node, &w, error);
    chain_free(&w.request.response);
    return status;
}

/* `name` is as in struct branch_fork. */
static t4_status
check_endpoints(const struct travel_context *c, const struct travel_request *q,
                const char *name, struct error *error)
{
    const struct ancestry *own;
    struct buffer full = {0};
    t4_status status;

    if (q->is_outside &&
        (q->needs_endpoint || q->n_listen + q->n_certificate_names > 0)) {
        error_set(error, T4_E_INVALID,
                  "a branch in a store of its own gets no endpoint from its parent");
        return error_hint(error, "give the address to its own t4 run");
    }
    if (c->host == NULL &&
        (q->needs_endpoint || q->n_listen + q->n_certificate_names > 0)) {
        error_set(error, T4_E_PRECONDITION,
                  "only a server can give a branch an endpoint");
        return error_hint(error,
                          "send the request to the parent's server with --endpoints");
    }
    if (c->host == NULL)
        return T4_OK;
    status = object_ancestry(c->store, &own, error);
    if (status != T4_OK)
        return status;
    if (strchr(name, '/') == NULL)
        buffer_printf(&full, "%s/", own->name);
    buffer_append(&full, name, strlen(name) + 1);
    status = c->host->check_fork(c->host->branches.arg, (char *)full.data, q, error);
    buffer_free(&full);
    return status;
}

/* A fork reads only the store, and opening a hosted parent makes it upload its writes. */
static t4_status
flush_parent(const struct travel_context *c, const char *name, t4_moment at,
             uint64_t *stored_index, struct error *error)
{
    struct past_database d = {0};
    char *parent = branch_parent_name(name);
    t4_status status = T4_OK;

    if (c->host != NULL && strchr(name, '/') != NULL)
        status = travel_open(c, parent, &d, error);
    else
        status = travel_open_store(c, strchr(name, '/') != NULL ? parent : NULL, &d.store,
                                   error);
    if (status == T4_OK && (at.revision | at.checkpoint) == 0)
        status = travel_await_uploads(c, at, &d, error);
    if (status == T4_OK &&
        (*stored_index = travel_stored_index(c, parent, d.store)) == 0 && d.wal == NULL)
        *stored_index = d.committed;
    travel_close(&d);
    mem_free(parent);
    return status;
}

/* Waits until the store has the deletion of the keys whose leases have no time left. */
static t4_status
await_dropped_leases(const struct travel_context *c, struct travel_leader *l,
                     struct error *error)
{
    struct travel_write w = {.request = {.op = NODE_BARRIER, .object_durable = true}};
    uint64_t end = env_now_ns(c->env) + DROP_WAIT_NS;
    t4_status status;

    mutex_lock(&l->lock);
    while (node_has_ending_lease(l->node) && env_now_ns(c->env) < end && !l->must_stop &&
           (c->cancelled == NULL || !*c->cancelled))
        condition_wait_for(&l->changed, &l->lock, DROP_LOOK_NS);
    mutex_unlock(&l->lock);
    if (node_has_ending_lease(l->node))
        return error_set(error, T4_E_UNAVAILABLE, "the leases have not all ended");
    status = travel_submit(c, l->node, &w, error);
    chain_free(&w.request.response);
    return status;
}

#define KEYS_REMAIN                                                                      \
    "may still have keys of the dropped leases; its server deletes them by itself"

/*
 * The leases end like any others, so history, counts and triggers need no special case.  Any
 * leader would end them, but we lead the branch now so that its first client sees no such key.
 */
static void
drop_leases(const struct travel_context *c, const char *name, t4_report *report)
{
    struct travel_context own = *c;
    struct travel_leader leader;
    struct error error = {0};

    own.refusal = NULL; /* the fork has succeeded, whatever happens here */
    if (travel_lead(&own, name, &leader, &error) != T4_OK ||
        await_dropped_leases(&own, &leader, &error) != T4_OK)
        warn_about(report, name, KEYS_REMAIN);
    travel_release(&leader);
}

t4_status
travel_fork(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    const char *parent = travel_has_name(q->other) ? q->other : "";
    size_t size = strlen(parent) + 1 + strlen(name_of(q)) + 1;
    char *name = mem_alloc(size);
    struct branch_options o = travel_branch_options(c);
    struct branch_fork fork = {.name = name,
                               .moment = travel_moment(q->at),
                               .expires_ms = (uint64_t)q->expires_ms,
                               .wal_dir = c->wal_dir,
                               .data_format = travel_directory_format(c),
                               .is_outside = q->is_outside,
                               .is_two_step = q->is_two_step,
                               .root_hash = c->root_hash,
                               .leases = (enum branch_leases)q->leases};
    uint64_t stored = 0;
    t4_status status = create_built_in_store(c, error);

    snprintf(name, size, "%s%s%s", parent, parent[0] != '\0' ? "/" : "", name_of(q));
    if (status == T4_OK)
        status = check_endpoints(c, q, name, error);
    if (status == T4_OK)
        status = flush_parent(c, name, q->at, &stored, error);
    if (c->node != NULL && (q->at.revision | q->at.time_ms | q->at.checkpoint) == 0)
        node_checkpoint(c->node, COPIED_LOG_MAX, CHECKPOINT_WAIT_NS);
    if (status == T4_OK)
        status = branch_fork(&o, &fork, stored, add_branch, report, error);
    /* Tenants and the users of a branch do not learn the URL of the server's store. */
    if (status == T4_OK && q->is_outside && (c->host == NULL || !c->host->is_hosted))
        travel_branch_of(report->branches[0])->parent_store =
            (const char *)owned_copy(owned_of(report), object_place(c->store).main_url)
                .data;
    if (status == T4_OK && c->host != NULL)
        status = c->host->forked(c->host->branches.arg, q, report, error);
    if (status == T4_OK && fork.leases == LEASES_DROP && report->leases > 0 &&
        !q->is_outside && !q->is_two_step)
        drop_leases(c, report->branches[0]->name, report);
    mem_free(name);
    return status;
}

t4_status
travel_set(const struct travel_context *c, const struct travel_request *q,
           t4_report *report, struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    t4_status status = branch_set_expiry(&o, name_of(q), (uint64_t)q->expires_ms,
                                         add_branch, report, error);

    if (status == T4_OK && c->host != NULL)
        status = c->host->forked(c->host->branches.arg, q, report, error);
    return status;
}

/*
 * The server of a built-in store takes the store's lock only when it uploads.  So before we
 * retire main, its data directory must prove that it has stopped.
 */
static t4_status
hold_if_built_in(const struct travel_context *c, const char *name,
                 struct node_directory *held, struct error *error)
{
    t4_status status;

    if (!c->node_options->store_is_built_in || name == NULL ||
        strcmp(name, BRANCH_MAIN) != 0)
        return T4_OK;
    status = c->node != NULL ? T4_E_BUSY
                             : node_directory_hold(c->env, c->data_dir, held, error);
    if (status != T4_E_BUSY)
        return status;
    error_set(error, T4_E_PRECONDITION, "main is in use, and has a built-in store");
    return error_hint(error, "stop its server, and run the command with --data-dir");
}

t4_status
travel_unfork(const struct travel_context *c, const struct travel_request *q, t4_report *,
              struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    struct branch_unfork unfork = {
        .name = name_of(q), .force = q->force, .keep_branches = q->keep_files};
    t4_status status = check_retirement(c, unfork.name, error);

    if (status == T4_OK)
        status = branch_unfork(&o, &unfork, error);
    if (status == T4_OK && c->host != NULL)
        c->host->retired(c->host->branches.arg, unfork.name);
    return status;
}

t4_status
travel_reset(const struct travel_context *c, const struct travel_request *q,
             t4_report *report, struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    struct checkpoint_name first;
    struct branch_hold *hold = NULL;
    struct travel_scripts scripts = {report, q->keep_scripts};
    struct node_restore_request request = {.moment.kept = &first,
                                           .with_users = q->with_users,
                                           .review = travel_choose_scripts,
                                           .review_arg = &scripts};
    struct travel_leader leader;
    t4_status status = travel_lead(c, q->branch, &leader, error);

    o.store = leader.store;
    if (status == T4_OK)
        status = outside_begin_reset(&o, &first, &hold, error);
    if (status == T4_OK)
        status = travel_restore_node(c, &leader, &request, report, error);
    outside_end_reset(hold, status);
    /* The first checkpoint still has the keys of the leases that the fork dropped. */
    if (status == T4_OK && node_has_ending_lease(leader.node) &&
        await_dropped_leases(c, &leader, &(struct error){0}) != T4_OK)
        warn_about(report, name_of(q), KEYS_REMAIN);
    travel_release(&leader);
    return status;
}

struct raising {
    const struct travel_context *context;
    struct travel_leader leader;
    t4_report *report;
};

static t4_status
raise_revision(void *arg, int64_t min_revision, branch_edit_fn *edit, void *edit_arg,
               struct error *error)
{
    struct raising *r = arg;
    struct node_restore_request request = {
        .min_revision = min_revision, .edit = edit, .arg = edit_arg};

    return travel_restore_node(r->context, &r->leader, &request, r->report, error);
}

static bool
keep_waiting(void *arg, const char *news)
{
    struct travel_context c = *((struct raising *)arg)->context;

    return travel_keep_waiting(&c, news);
}

/* A hosted database cannot close while it serves the request that would retire it. */
static t4_status
check_parent(const struct travel_context *c, const char *parent, struct error *error)
{
    struct object_store *store;
    bool is_own;

    if (c->host == NULL || !c->host->is_hosted || parent == NULL)
        return T4_OK;
    if (travel_open_store(c, parent, &store, error) != T4_OK)
        return error->status;
    is_own = travel_is_own(c, store);
    object_close(store);
    if (!is_own)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION,
              "%s cannot be replaced by a request that it serves", parent);
    return error_hint(error, "%s",
                      object_folder(c->store).id != 0
                          ? "send the request to main instead"
                          : "detach the database, and promote with --object-store");
}

t4_status
travel_promote(const struct travel_context *c, const struct travel_request *q,
               t4_report *report, struct error *error)
{
    struct branch_options o = travel_branch_options(c);
    struct travel_context leading = *c;
    struct raising r = {.context = c, .report = report};
    struct branch_promote promote = {.name = name_of(q),
                                     .force = q->force,
                                     .with_users = q->with_users,
                                     .abort = q->abort,
                                     .wal_dir = c->wal_dir,
                                     .raise = raise_revision,
                                     .arg = &r};
    struct node_directory held = {0};
    char *parent;
    t4_status status;

    if (q->abort)
        return branch_promote(&o, &promote, error);
    parent = branch_parent_name(promote.name);
    if (check_parent(c, parent, error) != T4_OK ||
        check_retirement(c, parent, error) != T4_OK) {
        mem_free(parent);
        return error->status;
    }
    /* One of the parent's servers cannot wait for its own stop. */
    if (c->node == NULL || object_folder(c->store).id != 0)
        promote.waiting = keep_waiting;
    /* Lead the branch first: if that fails, the parent keeps running. */
    leading.takes_over = q->force;
    status = travel_lead_alone(&leading, q->branch, &r.leader, error);
    if (status == T4_E_BUSY)
        error_hint(error, "stop the branch's server first");
    if (status == T4_OK)
        status = hold_if_built_in(c, parent, &held, error);
    if (status == T4_OK)
        status = branch_promote(&o, &promote, error);
    node_directory_release(&held);
    travel_release(&r.leader);
    if (status == T4_OK && c->host != NULL)
        c->host->retired(c->host->branches.arg, parent);
    mem_free(parent);
    return status;
}
