/*
 * tenant.c - gives an open database of a fleet the settings of its record.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/fleet_int.h"
#include "format/objects.h"
#include "format/servers.h"
#include "plugin/formats/formats.h"
#include "plugin/object/guest.h"

#define CLAIM_WAIT_NS (3 * SECOND)
#define CLAIM_PAUSE_NS                                                                   \
    (30 * SECOND) /* after such a wait, clustered openings skip theirs */

void
fleet_set_catalog(struct fleet *f, const struct fleet_catalog *c)
{
    f->catalog = c;
}

t4_status
fleet_open_store(struct fleet *f, const char *url, const char *seal_key,
                 struct object_store **out, struct error *error)
{
    return stores_open(f, url, seal_key, out, error);
}

void
fleet_wake(struct fleet *f, const char *name)
{
    table_wake(f, name);
}

bool
fleet_has_log(struct fleet *f, uint64_t id, const struct lock_object *lock)
{
    for (uint32_t i = 0; f->cluster != NULL && i < lock->n_members; i++)
        if (cluster_lists(f, lock->member[i].id))
            return true;
    return lock->n_members == 0 && cache_is_unfinished(f, id);
}

bool
tenant_owns(const char *database, const char *name)
{
    size_t n = strlen(database);

    return strncmp(name, database, n) == 0 && (name[n] == '\0' || name[n] == '/');
}

/* The prefix only serves to name objects, so a wrong one must not stop the database. */
static void
use_prefix(struct instance *i)
{
    struct error error = {0};

    ASSERT(i->formats == NULL);
    if (formats_with_prefix(i->options.formats, slice_str(i->tenant.etcd_prefix),
                            &i->formats, &error) != T4_OK)
        LOG_WARN("ignoring the database's etcd_prefix", "reason", error.message, NULL);
    if (i->formats != NULL)
        i->options.formats = i->formats;
}

static void
apply(const struct tenant *t, struct node_options *o)
{
    o->database.quota_bytes = t->quota_bytes;
    o->database.compaction_mode = t->compaction_mode;
    o->database.compaction_retention = t->compaction_retention;
    o->checkpoint.retention_ns = t->retention_ns;
    o->lead.upload_age_ns = t->upload_age_ns;
}

static t4_status
refuse_missing_data(struct fleet_database *d, const char *name, struct error *error)
{
    if (d->instance->options.standby != NULL)
        return error_set(error, T4_E_UNAVAILABLE, "this standby has not copied it yet");
    sleepers_suspect(d->fleet->sleepers, name, 0, NULL);
    error_set(error, T4_E_CORRUPT, "its data is missing from the object store");
    return error_hint(error, "the fleet's administrator must " RECOVER_HINT);
}

t4_status
tenant_find(struct fleet_database *d, struct error *error)
{
    struct fleet *f = d->fleet;
    struct instance *i = d->instance;
    char database[FLEET_NAME_BYTES];
    struct tenant t = {0};

    snprintf(database, sizeof database, "%.*s", (int)strcspn(d->name, "/"), d->name);
    for (bool is_outdated = true; is_outdated;) {
        t4_status status;

        object_close(i->tenant_store);
        i->tenant_store = NULL;
        status = f->catalog->find(f->catalog->arg, database, &t, &i->tenant_store, error);
        mutex_lock(&f->lock);
        d->is_known |= t.id != 0 && strchr(d->name, '/') == NULL;
        mutex_unlock(&f->lock);
        if (status != T4_OK && object_lacks_folder(error))
            return refuse_missing_data(d, database, error);
        if (status != T4_OK)
            return status;
        share_limit(d, &t);
        mutex_lock(&f->lock);
        is_outdated = i->must_find_again;
        i->must_find_again = false;
        if (!is_outdated)
            i->tenant = t;
        i->requires_auth = !t.no_auth;
        mutex_unlock(&f->lock);
    }
    use_prefix(i);
    apply(&t, &i->options);
    i->options.wants_majority = f->options.node.wants_majority && tenant_stays_awake(d);
    return T4_OK;
}

/*
 * A drop or a detach does not wait for a server that is cut off.  That server then finds the
 * lock released, and would go on serving a database that has gone.
 */
t4_status
tenant_confirm(void *database, struct error *error)
{
    const struct fleet_database *d = database;
    struct fleet *f = d->fleet;
    struct object_store *store = NULL;
    char name[FLEET_NAME_BYTES];
    struct tenant t;
    t4_status status;

    snprintf(name, sizeof name, "%.*s", (int)strcspn(d->name, "/"), d->name);
    status = f->catalog->find(f->catalog->arg, name, &t, &store, error);
    object_close(store);
    mutex_lock(&f->lock);
    if (status == T4_OK && t.id != d->instance->tenant.id)
        status = error_set(error, T4_E_NOTFOUND, "database %s was replaced", name);
    mutex_unlock(&f->lock);
    return status;
}

static t4_status
fetch_of_catalog(const struct fleet *f, const char *key, struct buffer *text)
{
    buffer_clear(text);
    return object_get(f->options.node.store, slice_str(key), 0, T4_TO_THE_END,
                      OBJECT_TEXT_MAX, OBJECT_ONCE(CLAIM_WAIT_NS), text, NULL,
                      &(struct error){0});
}

/*
 * The catalog's leader notices a rollback only at its next check, and a voter may remember an old
 * counter, so we ask both.  If only the lock is gone, the manifest still has the present term.
 */
static bool
catalog_seems_rolled_back(const struct fleet *f)
{
    struct node *own = service_node(f->options.own);
    struct leadership_recollection memory = {0};
    struct manifest_object manifest;
    struct response_header now;
    struct buffer text = {0};
    struct lock_object lock;
    struct store_loss loss;
    bool seems = node_store_loss(own, &loss) == LOSS_OF_RECOVERY;
    t4_status status;

    node_header(own, &now);
    leadership_recall(f->env, f->options.node.data_dir, &memory, &(struct error){0});
    status = fetch_of_catalog(f, LOCK_KEY, &text);
    if (status == T4_OK && lock_decode(buffer_slice(&text), &lock) == T4_OK)
        seems |= lock.counter < memory.lock_counter;
    else if (seems && status == T4_E_NOTFOUND &&
             fetch_of_catalog(f, MANIFEST_KEY, &text) == T4_OK &&
             manifest_decode(buffer_slice(&text), &manifest) == T4_OK)
        seems =
            manifest.term < now.raft_term || manifest.counter < memory.manifest_counter;
    buffer_free(&text);
    return seems;
}

/*
 * A server without a copy of a database cannot tell that it was rolled back, and might lead it
 * before a server that can (I16).  But the catalog has usually gone back with it.
 */
static t4_status
check_catalog(const struct fleet *f, struct error *error)
{
    if (!catalog_seems_rolled_back(f))
        return T4_OK;
    error_set(error, T4_E_UNAVAILABLE,
              "the store has lost data of the catalog, so its copy of this database may "
              "be older than another server's");
    return error_hint(error, "the fleet's administrator must " RECOVER_HINT);
}

/* A node would set an empty prefix up.  One with a directory notices the loss itself. */
t4_status
tenant_check_store(struct fleet_database *d, struct error *error)
{
    const struct instance *i = d->instance;
    struct env *env = d->fleet->env;
    char *identity = env_path(i->directory, "identity");
    struct env_stat st;
    t4_status status = env->stat(env->state, identity, &st, error);

    mem_free(identity);
    if (status != T4_OK && i->options.wants_majority &&
        !leadership_store_answers(i->store))
        return T4_OK; /* it copies a peer's data */
    if (status == T4_OK)
        return T4_OK;
    status = object_head(
        i->store, slice_str(i->options.standby != NULL ? MANIFEST_KEY : CLUSTER_KEY),
        OBJECT_RETRY(i->options.lead.timeout_ns), NULL, error);
    if (status == T4_OK && i->options.clustered)
        return check_catalog(d->fleet, error);
    return status == T4_E_NOTFOUND ? refuse_missing_data(d, d->name, error) : status;
}

/* A restored catalog may list a database that has left this fleet. */
static t4_status
check_claim(void *instance, struct error *error)
{
    struct instance *i = instance;
    const struct fleet_catalog *catalog = i->database->fleet->catalog;
    struct buffer text = {0};
    struct error why = {0};
    t4_status status;

    if (i->is_claimed)
        return T4_OK;
    status = object_get(i->claim_store, slice_str(FLEET_KEY), 0, T4_TO_THE_END,
                        OBJECT_TEXT_MAX, OBJECT_ONCE(CLAIM_WAIT_NS), &text, NULL, &why);
    if (status == T4_OK || status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
        status =
            catalog->check_claim(catalog->arg, i->claim_store, buffer_slice(&text), &why);
    buffer_free(&text);
    if (status == T4_OK) {
        i->is_claimed = true;
        return T4_OK;
    }
    if (status != T4_E_PRECONDITION)
        return error_set(error, status == T4_E_CANCELLED ? status : T4_E_UNAVAILABLE,
                         "%s", why.message);
    if (!atomic_exchange(&i->is_disowned, true))
        LOG_ERROR("cannot open the database", "reason", why.message, "hint", why.hint,
                  NULL);
    table_fail(i->database, &why);
    return error_set(error, T4_E_CANCELLED, "%s", why.message);
}

/*
 * The read runs beside the node's first ones, so it does not slow a wake down.  But then it has
 * no short timeout, which a server needs to rejoin its cluster while the store hangs.
 */
void
tenant_guard_store(struct fleet_database *d)
{
    struct instance *i = d->instance;

    i->claim_store = object_view(i->store, object_folder(i->tenant_store));
    if (!i->options.clustered)
        object_ahead(i->claim_store, slice_str(FLEET_KEY), OBJECT_TEXT_MAX);
    object_guard_puts(i->store, check_claim, i);
}

/* A server may rejoin its cluster without the store.  The guard then checks later. */
t4_status
tenant_check_claim(struct fleet_database *d, t4_status status, struct error *error)
{
    struct instance *i = d->instance;
    struct fleet *f = d->fleet;
    uint64_t now = env_now_ns(f->env);
    bool skips = i->options.wants_majority ||
                 (i->options.clustered && now < f->skips_claims_until_ns);

    if (((status == T4_OK && !skips) || status == T4_E_REFUSED ||
         status == T4_E_INVALID) &&
        check_claim(i, &(struct error){0}) != T4_OK &&
        env_now_ns(f->env) - now >= CLAIM_WAIT_NS)
        f->skips_claims_until_ns = now + CLAIM_PAUSE_NS;
    if (!i->is_disowned)
        return status;
    if (status == T4_OK)
        node_stop(i->node);
    /* It has taken no write, so its directory may still go. */
    i->is_stored = i->was_stored;
    return error_set(error, T4_E_REFUSED, "it has left this fleet");
}

const char *
tenant_refusal(const struct fleet_database *d)
{
    if (d->instance->tenant.no_auth || node_auth_is_enabled(d->instance->node))
        return NULL;
    return "its authentication is off" HINT_MARK
           "the fleet's administrator can allow that with t4 database set --no-auth";
}

bool
tenant_stays_awake(struct fleet_database *d)
{
    bool stays;

    mutex_lock(&d->fleet->lock);
    stays = d->instance->tenant.never_sleeps && strchr(d->name, '/') == NULL;
    mutex_unlock(&d->fleet->lock);
    return stays;
}

/* A node reads its options once. */
static bool
needs_new_node(const struct tenant *a, const struct tenant *b)
{
    return a->id != b->id || a->quota_bytes != b->quota_bytes ||
           a->retention_ns != b->retention_ns || a->upload_age_ns != b->upload_age_ns ||
           a->compaction_mode != b->compaction_mode ||
           a->compaction_retention != b->compaction_retention || a->lua != b->lua ||
           strcmp(a->etcd_prefix, b->etcd_prefix) != 0;
}

void
fleet_retune(struct fleet *f, const char *database, const struct tenant *t)
{
    struct usage_account *account = NULL;
    struct buffer names = {0};

    mutex_lock(&f->lock);
    for (struct fleet_database *d = f->busy; d != NULL; d = d->next) {
        struct instance *i = d->instance;

        if (i == NULL || d->state == FLEET_CLOSING || !tenant_owns(database, d->name))
            continue;
        if (i->tenant.id == 0) {
            i->must_find_again = true;
        } else if (t == NULL || needs_new_node(&i->tenant, t) ||
                   (f->options.node.wants_majority &&
                    i->tenant.never_sleeps != t->never_sleeps) ||
                   (i->tenant.no_auth && !t->no_auth)) { /* anonymous streams must end */
            buffer_append(&names, d->name, strlen(d->name) + 1);
        } else {
            i->tenant.never_sleeps = t->never_sleeps;
            i->tenant.no_auth = t->no_auth;
            i->requires_auth = !t->no_auth;
            if (account == NULL)
                account = usage_account_ref(usage_tenant(i->account));
        }
    }
    mutex_unlock(&f->lock);
    if (account != NULL) {
        usage_set_guest_limits(account, &t->limits);
        usage_account_unref(account);
    }
    for (size_t at = 0; at < names.len; at += strlen((char *)names.data + at) + 1) {
        fleet_close(f, (char *)names.data + at);
        if (t != NULL) /* its leases must run on */
            table_wake(f, (char *)names.data + at);
    }
    buffer_free(&names);
    if (t != NULL) {
        expirer_note(f->expirer, database, t->retention_ns, true);
        branches_save_names(f);
        return;
    }
    expirer_note(f->expirer, database, 0, false);
    quota_forget(f, database);
    branches_doubt(f, database);
    branches_forget_trouble(f, database);
}
