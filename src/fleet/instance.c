/*
 * instance.c - opens and closes the node and the service of one database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/branch/branch.h"
#include "fleet/fleet_int.h"
#include "fleet/network.h"
#include "node/cluster.h"
#include "node/erasure.h"
#include "node/settle.h"
#include "plugin/formats/formats.h"
#include "plugin/object/seal.h"
#include "service/heritage.h"
#include "service/host.h"

#define CHECKPOINT_WAIT_NS (10 * SECOND)

/*
 * Only find() can tell that a database has gone.  A missing object does not prove it (I8), and
 * NOTFOUND would also keep the database from waking to upload its last writes.
 */
static t4_status
doubt_absence(t4_status status, struct error *error)
{
    if (status != T4_E_NOTFOUND)
        return status;
    if (error->op == FILE_OP_NONE)
        error_hint(error, "if this lasts, " RECOVER_HINT);
    return error->status = T4_E_UNAVAILABLE;
}

/* --- the node's events -------------------------------------------------------------- */

static void
on_fatal(void *arg, const struct error *error)
{
    struct fleet_database *d = arg;
    const struct node_options *own = &d->fleet->options.node;
    struct error shown = *error;

    if (damage_ends_server(d, error))
        own->fatal(own->fatal_arg, error);
    damage_note(d, error);
    damage_adapt_hint(&shown); /* a slow store gives its verdict after the opening */
    doubt_absence(shown.status, &shown);
    LOG_ERROR("the database has failed", "reason", shown.message, "hint", shown.hint,
              NULL);
    table_fail(d, &shown);
}

static void
on_hand_over(void *arg)
{
    struct fleet_database *d = arg;

    if (!atomic_exchange(&d->instance->is_handing_over, true))
        branches_hand_over(d->fleet, d->name);
}

static void
on_deposed(void *arg, const struct error *why)
{
    struct fleet_database *d = arg;

    LOG_INFO("another server has taken over", "reason", why->message, NULL);
    if (d->instance->options.clustered)
        table_close(d->fleet, d->name);
    else
        on_hand_over(d);
}

/* A clustered node must start over.  It cannot leave, so its mark wakes it again. */
static void
on_vacant(void *arg)
{
    struct fleet_database *d = arg;

    table_close(d->fleet, d->name);
}

void
instance_tell_health(void *arg)
{
    struct fleet_database *d = arg;
    const struct fleet *f = d->fleet;

    for (size_t i = 0; i < f->n_transports; i++)
        if (f->transports[i].health_changed != NULL)
            f->transports[i].health_changed(f->transports[i].arg, d);
}

/* --- opening ------------------------------------------------------------------------ */

struct instance *
instance_new(struct fleet_database *d)
{
    struct instance *i = mem_zalloc(sizeof *i);

    i->database = d;
    i->sink.database = d->name;
    return i;
}

/* The server's settings, without those that are only for its own database or its start. */
static void
inherit(struct fleet_database *d)
{
    const struct fleet_options *own = &d->fleet->options;
    struct node_options *o = &d->instance->options;
    struct service_options *s = &d->instance->service_options;

    *o = own->node;
    o->fatal = on_fatal;
    o->deposed = on_deposed;
    o->leading = NULL;
    o->new_cluster_id = 0;
    o->wants_majority = false;
    o->vacant = o->clustered || o->standby != NULL ? on_vacant : NULL;
    o->hand_over = on_hand_over;
    o->lock_wanted = NULL; /* the server's would get our argument */
    o->may_take_lock = d->fleet->catalog != NULL ? tenant_confirm : NULL;
    o->fatal_arg = o->deposed_arg = d;
    o->returns = o->yields = true;
    o->lead.discard_divergent_tail = o->lead.accept_loss = false;
    o->lead.take_over_now &= !o->clustered; /* it applies only to the locks of hosts */
    /* Its directory lies in the server's, whose start has refused a copy or been told so. */
    o->database.moved = true;
    o->script.dir = NULL;
    if (o->store_is_built_in) /* to a branch it is a store like any other */
        o->commit_rule = RULE_OBJECT;
    o->store_is_built_in = false;
    *s = *service_limits(own->own);
    s->awaits_users = false;
    s->client_urls = endpoints_member_urls;
    s->client_urls_arg = d;
    share_open(d);
}

/* Sets the instance's store and id. */
static t4_status
find(struct fleet_database *d, struct error *error)
{
    const char *branch = name_branch(d->fleet, d->name);
    struct instance *i = d->instance;
    struct object_store *family = d->fleet->options.node.store, *store;
    t4_status status = T4_OK;

    if (d->fleet->catalog != NULL) {
        status = tenant_find(d, error);
        family = i->tenant_store;
    }
    if (status == T4_OK && branch != NULL)
        status = branches_open(d, family, &store, error);
    if (status != T4_OK)
        return status;
    if (branch == NULL)
        store = object_view(family, object_folder(family));
    stores_adopt(d->fleet, store); /* node_stop() cancels it */
    object_limit_puts(store, NULL, NULL);
    /* A copy of a prefix has branches with the same ids. */
    i->id = i->tenant.id ^ object_folder(store).id;
    share_identify(d);
    mutex_lock(&d->fleet->lock);
    i->store = store;
    mutex_unlock(&d->fleet->lock);
    return T4_OK;
}

static t4_status
make_directory(struct fleet_database *d, struct error *error)
{
    struct fleet *f = d->fleet;
    char *folder = env_path(f->options.set->place.data_dir, "db"), id[17];
    t4_status status = f->env->mkdir(f->env->state, folder, error);

    snprintf(id, sizeof id, "%016" PRIx64, d->instance->id);
    d->instance->directory = env_path(folder, id);
    mem_free(folder);
    return status;
}

/* A database that may go without authentication may still have turned it on since the fork. */
static t4_status
look_at_parent(struct fleet_database *d, struct error *error)
{
    struct instance *i = d->instance;
    struct branch_options parent = {.env = i->options.env,
                                    .store = i->tenant_store,
                                    .timeout_ns = i->options.lead.timeout_ns};
    bool has_auth = false;
    t4_status status = T4_OK;

    if (d->fleet->catalog != NULL && name_branch(d->fleet, d->name) != NULL &&
        i->tenant.no_auth)
        status = branch_has_auth(&parent, &has_auth, error);
    i->parent_has_auth = has_auth;
    return doubt_absence(status, error);
}

/* A node that fails to open may have cancelled its store. */
static void
renew_store(struct fleet_database *d)
{
    struct instance *i = d->instance;
    struct object_store *old = i->store, *fresh = object_view(old, object_folder(old));

    stores_adopt(d->fleet, fresh);
    mutex_lock(&d->fleet->lock);
    i->options.store = i->store = fresh;
    mutex_unlock(&d->fleet->lock);
    if (table_must_close(d))
        object_cancel(fresh);
    object_cancel(old);
    object_close(i->claim_store);
    object_close(old);
    if (d->fleet->catalog != NULL)
        tenant_guard_store(d);
}

/* An opening has acknowledged nothing, so none of its errors ends the process. */
static t4_status
open_node(struct fleet_database *d, struct error *error)
{
    struct instance *i = d->instance;
    struct error earlier = {.status = T4_E_CORRUPT,
                            .message = "one of its files could not be read or written"};
    t4_status status;

    ASSERT(d->fleet->catalog == NULL || i->claim_store != NULL); /* invariant 7 */
    if (damage_is_noted(d) && !damage_set_aside(d, &earlier))
        LOG_WARN("opening the database with its damaged directory", "hint", earlier.hint,
                 NULL);
    status = node_open(&i->options, &i->node, error);
    if (status != T4_OK && damage_is_in_directory(d, error)) {
        renew_store(d);
        if (damage_set_aside(d, error))
            status = node_open(&i->options, &i->node, error);
    }
    /* After another error, the files may be intact. */
    d->is_damaged = status == T4_E_CORRUPT && damage_is_in_directory(d, error);
    if (status != T4_OK)
        damage_adapt_hint(error);
    return status;
}

t4_status
instance_open(struct fleet_database *d, struct error *error)
{
    struct instance *i = d->instance;
    struct response_header own;
    t4_status status;

    inherit(d);
    status = share_admit(d, error);
    if (status == T4_OK)
        status = node_reserve(0, error); /* run_wake() releases the rest */
    if (status == T4_OK)
        status = find(d, error);
    if (status == T4_OK)
        status = make_directory(d, error);
    if (status == T4_OK)
        status = cache_open(d, error);
    if (status == T4_OK && d->fleet->catalog != NULL)
        status = tenant_check_store(d, error);
    if (status == T4_OK && d->fleet->catalog != NULL && !i->options.wants_majority)
        status = stores_check_key(i->store, error);
    if (status == T4_OK)
        status = look_at_parent(d, error);
    if (status == T4_OK)
        status = ancestors_find(d, error);
    if (status == T4_OK)
        status = crashes_check(d, error);
    if (status == T4_OK)
        status = mark_set(d->fleet, d->name, &i->has_new_mark, error);
    if (status == T4_OK && table_must_close(d))
        status = error_set(error, T4_E_CANCELLED, "it was closed");
    if (status != T4_OK)
        return status;
    i->options.store = i->store;
    i->options.data_dir = i->directory;
    node_header(service_node(d->fleet->options.own), &own);
    i->options.new_member_id = own.member_id;
    i->options.host_id =
        d->fleet->cluster != NULL ? cluster_hosts_id(d->fleet) : own.member_id;
    if (d->fleet->catalog != NULL)
        tenant_guard_store(d);
    sleepers_take(d->fleet->sleepers, d->name, i->id, &i->options.known_loss);
    i->options.shared_quota = quota_join(i, object_folder(i->store));
    status = open_node(d, error);
    if (status != T4_OK && i->options.known_loss.level != LOSS_NONE)
        sleepers_suspect(d->fleet->sleepers, d->name, i->id, &i->options.known_loss);
    if (d->fleet->catalog != NULL)
        status = tenant_check_claim(d, status, error);
    if ((status == T4_E_INVALID || status == T4_E_NOTFOUND) &&
        name_branch(d->fleet, d->name) != NULL)
        branches_doubt(d->fleet, d->name); /* it may have been removed or replaced */
    if (status != T4_OK)
        return doubt_absence(status, error);
    if (i->trail.len > 0)
        cache_save_trail(d->fleet, i);
    node_resume_compaction(i->node);
    i->service_options.node = i->node;
    i->service = service_new(&i->service_options);
    service_inherit(i->service, i->heritage);
    family_host_init(&i->host, d->fleet, d->name);
    service_set_host(i->service, &i->host.travel);
    service_require_auth(i->service, &i->requires_auth);
    node_on_lead_change(i->node, instance_tell_health, d);
    if (d->fleet->cluster != NULL && table_commit_to_open(d))
        link_open(d);
    return T4_OK;
}

const char *
instance_refusal(const struct fleet_database *d)
{
    bool is_tenant = d->fleet->catalog != NULL;

    if (node_auth_is_enabled(d->instance->node) && d->instance->was_removed)
        return "it was removed, and is kept only for recovery" HINT_MARK
               "its parent's root can read it with t4 branch diff";
    if (node_auth_is_enabled(d->instance->node))
        return NULL;
    if (is_tenant ? !d->instance->parent_has_auth
                  : !node_auth_is_enabled(service_node(d->fleet->options.own)))
        return is_tenant ? tenant_refusal(d) : NULL;
    return "authentication is off in this branch, but on in main" HINT_MARK
           "unfork it and fork it again, or serve it with t4 run --branch and enable "
           "authentication there";
}

/* In a cluster it is awake only after it has caught up, or to show that it has diverged. */
bool
instance_may_be_behind(const struct instance *i)
{
    if (i->options.standby != NULL)
        return !service_is_ready(i->service);
    return i->options.clustered ? node_is_diverged(i->node) : !node_leads(i->node);
}

/* --- closing ------------------------------------------------------------------------ */

/* Until it has led, it does not know which entries of its log the store lacks. */
static bool
is_stored(struct node *n)
{
    struct node_status status;

    node_status(n, &status);
    return status.leadership.term != 0 && !status.leadership.degraded &&
           status.loss.level != LOSS_OF_RECOVERY &&
           status.leadership.object_index >= status.leadership.synced_index;
}

/* A wake would restart the wait before lost history is given up, and a fold of garbage. */
static bool
awaits_upkeep(struct node *n)
{
    struct node_status status;

    node_status(n, &status);
    return status.checkpoint.repairs || status.checkpoint.purges;
}

/* A start gives each lease its time again, so sleep would keep leases alive. */
/* Its key file would not wake it again, so its memory may have the only copy of the keys. */
static bool
has_lost_keys(const struct fleet_database *d)
{
    const struct fleet *f = d->fleet;
    struct object_store *store = NULL;
    char name[FLEET_NAME_BYTES];
    struct error error = {};
    struct tenant t;
    t4_status status;
    bool is_lost;

    if (f->catalog == NULL || f->options.set->fleet.key_dir == NULL ||
        !seal_covers(object_url(d->instance->store)))
        return false;
    snprintf(name, sizeof name, "%.*s", (int)strcspn(d->name, "/"), d->name);
    status = f->catalog->find(f->catalog->arg, name, &t, &store, &error);
    is_lost = status == T4_OK ? stores_check_key(store, &error) != T4_OK
                              : status == T4_E_INVALID;
    object_close(store);
    return is_lost;
}

bool
instance_prepare_sleep(struct fleet_database *d)
{
    struct node *n = d->instance->node;

    if (tenant_stays_awake(d))
        return false;
    if (node_has_running_lease(n) || !is_stored(n) || has_lost_keys(d))
        return false;
    node_settle(n, CHECKPOINT_WAIT_NS);
    return !node_has_running_lease(n) && is_stored(n) && !awaits_upkeep(n) &&
           !node_is_erasing(n);
}

bool
instance_stop(struct fleet_database *d)
{
    struct instance *i = d->instance;
    struct store_loss loss;
    bool has_failed, has_left;

    mutex_lock(&d->fleet->lock);
    has_failed = d->failure != NULL;
    mutex_unlock(&d->fleet->lock);
    if (!has_failed) /* a failed node must write nothing more (I2) */
        node_suspend_compaction(i->node);
    if (d->fleet->catalog != NULL)
        d->fleet->catalog->closing(d->fleet->catalog->arg, d->name, i->service);
    has_left = i->link != NULL && link_withdraw(i->link);
    node_on_lead_change(i->node, NULL, NULL);
    service_stop(i->service);
    node_stop(i->node);
    if (i->link != NULL)
        link_close(i->link);
    if (node_store_loss(i->node, &loss) != LOSS_NONE)
        sleepers_suspect(d->fleet->sleepers, d->name, i->id, &loss);
    expirer_note(d->fleet->expirer, d->name, i->options.checkpoint.retention_ns, false);
    /* Invariant 7: a single server has stored its log only after it read the claim. */
    ASSERT(d->fleet->catalog == NULL || d->fleet->cluster != NULL || i->is_claimed ||
           !is_stored(i->node));
    return d->fleet->cluster != NULL ? has_left && loss.level != LOSS_OF_RECOVERY
                                     : is_stored(i->node);
}

void
instance_free(struct instance *i)
{
    service_free(i->service);
    heritage_free(i->heritage);
    if (i->node != NULL)
        node_close(i->node);
    quota_leave(i->options.shared_quota);
    link_free(i->link);
    formats_free(i->formats);
    object_close(i->claim_store);
    object_close(i->store);
    object_close(i->tenant_store);
    if (i->is_stored)
        cache_close(i);
    share_close(i);
    mem_free(i->directory);
    buffer_free(&i->trail);
    mem_free(i);
}
