/*
 * permit.c - the only place that asks for permission: who is the caller, and what does
 * the request need?  The rules and their errors are those of etcd 3.7.
 *
 * A request is checked on arrival, against the published accounts.  If the accounts then
 * change, it is checked again where it takes effect: a write at its place in the log, a
 * read after reading, a watch before the next event.
 *
 * Any thread.  Nothing here blocks, and a known token costs no allocation.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hash.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "plugin/plugin.h"
#include "service/predefined.h"
#include "service/service_int.h"
#include "travel/run.h"

#define NOTHING slice_of(NULL, 0)

/* One check of one request. */
struct inquiry {
    struct service *service;
    struct accounts *accounts;
    struct evaluation *evaluation; /* NULL unless it is the request's turn in the log */
    bool running;                  /* the age of the token no longer matters */
    bool arriving;                 /* the request's first check */
    bool rechecks_watch;           /* the accounts have changed under an open watch */
    bool is_dry_run;
    bool unchecked; /* authentication is off, but the audit log needs the keys */

    /* The caller. */
    bool logged_in;
    bool
        outdated; /* an expired token, or a JWT from before the last change of the accounts */
    struct t4_slice name;
    const struct auth_user *user;   /* NULL: anonymous or unknown */
    const struct t4_rights *rights; /* likewise */

    /* Findings. */
    bool needs_lease_keys; /* they can only be read in the log's order */
    uint32_t lease_access;
    struct t4_slice denied_key;
    struct buffer *checks; /* for the audit log, or NULL */
};

/* --- who is the caller? ------------------------------------------------------------- */

static enum etcd_error
become(struct inquiry *q, size_t user)
{
    const struct service_options *o = &q->service->options;
    struct error error;
    struct t4_call call = {.error = &error};

    q->logged_in = true;
    q->user = accounts_user(q->accounts, user);
    if (q->user == NULL)
        return ETCD_OK;
    q->name = q->user->name;
    if (o->auth_ops == NULL)
        return ETCD_NO_USERS;
    error_clear(&error);
    q->rights = accounts_rights(q->accounts, user, o->auth_ops, o->auth_plugin, &call);
    return q->rights != NULL ? ETCD_OK : service_plugin_failed(&error);
}

/* For an identity that has no record in the accounts. */
static enum etcd_error
assume_roles(struct inquiry *q, const struct auth_user *user)
{
    const struct service_options *o = &q->service->options;
    struct error error;

    q->logged_in = true;
    q->user = user;
    q->name = user->name;
    error_clear(&error);
    q->rights =
        accounts_rights_of_roles(q->accounts, q->user, o->auth_ops, o->auth_plugin,
                                 &(struct t4_call){.error = &error});
    if (q->rights != NULL)
        return ETCD_OK;
    return error.message[0] != '\0' ? service_plugin_failed(&error)
                                    : ETCD_TOO_MANY_REQUESTS;
}

/*
 * Takes over the reference.  The caller keeps its first identity, so the name and roles
 * outlive the token's cache entry.  If the token now maps to others, the call is refused.
 */
static enum etcd_error
become_foreign(struct inquiry *q, const struct caller *caller,
               struct foreign_identity *id)
{
    struct caller *owner = (struct caller *)(uintptr_t)caller;
    struct foreign_identity *first = NULL;

    if (!atomic_compare_exchange_strong(&owner->foreign, &first, id)) {
        bool same = slice_equal(first->user.name, id->user.name) &&
                    auth_users_have_same_roles(&first->user, &id->user);

        foreign_identity_unref(id);
        if (!same)
            return ETCD_INVALID_TOKEN;
        id = first;
    }
    return assume_roles(q, &id->user);
}

void
caller_release(struct caller *c)
{
    c->is_counted = false;
    if (c->foreign != NULL) {
        foreign_identity_unref(c->foreign);
        c->foreign = NULL;
    }
    if (c->address != NULL) {
        usage_account_unref(c->address);
        c->address = NULL;
    }
    if (c->account != NULL) {
        usage_account_unref(c->account);
        c->account = NULL;
    }
}

/* First tries where the name was last time: a search costs more than all the rest. */
static size_t
find_by_name(const struct inquiry *q)
{
    _Atomic uint32_t *hint =
        &q->service->user_hint[hash_bytes(0, q->name.data, q->name.len) % USER_HINTS];
    size_t number = *hint;
    const struct auth_user *user = accounts_user(q->accounts, number);

    if (user == NULL || !slice_equal(user->name, q->name)) {
        number = accounts_find_user(q->accounts, q->name);
        *hint = (uint32_t)number;
    }
    return number;
}

/* A token wins over a certificate, even if it is invalid. */
static enum etcd_error
identify(struct inquiry *q, const struct caller *caller)
{
    const struct auth_state *state = accounts_state(q->accounts);
    /* In a trial no client is told to log in again, so an old token is not its fault. */
    bool age_matters = !q->running && state->enabled;
    struct t4_slice token = caller->token;
    struct bearer bearer;
    enum etcd_error error;

    if (token.data == NULL) {
        if (!caller->peer->names_user || caller->is_gateway)
            return ETCD_OK;
        q->name = slice_str(caller->peer->common_name);
        return become(q, find_by_name(q));
    }
    error = tokens_check(q->service->tokens, q->accounts, token, !q->running, &bearer);
    if (error != ETCD_OK)
        return error;
    /* We do not learn when another issuer revokes a token, so its expiry must end a watch. */
    if (bearer.foreign != NULL && q->rechecks_watch)
        age_matters = state->enabled;
    if (age_matters && bearer.expired) {
        foreign_identity_unref(bearer.foreign);
        q->outdated = true;
        return ETCD_INVALID_TOKEN;
    }
    if (bearer.foreign != NULL)
        return become_foreign(q, caller, bearer.foreign);
    q->outdated |= age_matters && bearer.revision < state->revision;
    return become(q, bearer.user);
}

/* --- single needs ------------------------------------------------------------------- */

static bool
has(const struct inquiry *q, uint32_t access, struct t4_slice key, struct t4_slice end)
{
    if (q->rights == NULL)
        return q->unchecked;
    return q->service->options.auth_ops->authorize(q->rights, access, key, end) == T4_OK;
}

static bool
noted(const struct inquiry *q, int32_t type, struct t4_slice key, struct t4_slice end,
      bool allowed)
{
    if (q->checks != NULL)
        audit_check(q->checks, q->accounts, q->user,
                    (struct auth_permission){type, key, end}, allowed);
    return allowed;
}

/* A certificate may name a user who does not exist, or no longer does. */
static enum etcd_error
need_login(const struct inquiry *q)
{
    if (q->rights != NULL || q->unchecked)
        return ETCD_OK;
    return q->logged_in ? ETCD_PERMISSION_DENIED : ETCD_USER_EMPTY;
}

static enum etcd_error
need_admin_for(const struct inquiry *q, int32_t type, struct t4_slice name)
{
    if (noted(q, type, name, NOTHING, has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING)))
        return ETCD_OK;
    if (q->user == NULL)
        return q->logged_in ? ETCD_USER_NOT_FOUND : ETCD_USER_EMPTY;
    return ETCD_PERMISSION_DENIED;
}

static enum etcd_error
need_admin(const struct inquiry *q)
{
    return need_admin_for(q, AUDIT_ADMIN, NOTHING);
}

/* Needs root, or one of a set of predefined roles. */
static enum etcd_error
need_role(const struct inquiry *q, uint32_t roles)
{
    roles &= predefined_roles_of(q->accounts, q->user);
    if (roles == 0)
        return need_admin(q);
    noted(q, AUDIT_PREDEFINED, slice_str(predefined_role_name(roles & -roles)), NOTHING,
          true);
    return ETCD_OK;
}

static enum etcd_error
need(struct inquiry *q, uint32_t access, struct t4_slice key, struct t4_slice end)
{
    if (noted(q, access == T4_ACCESS_READ ? PERMISSION_READ : PERMISSION_WRITE, key, end,
              !q->outdated && has(q, access, key, end)))
        return ETCD_OK;
    q->denied_key = key;
    if (!q->logged_in)
        return ETCD_USER_EMPTY;
    return q->outdated ? ETCD_AUTH_OLD_REVISION : ETCD_PERMISSION_DENIED;
}

static enum etcd_error
visit_lease_key(void *arg, struct t4_slice key, struct t4_slice *skip_to)
{
    struct inquiry *q = arg;
    const struct t4_auth_ops *ops = q->service->options.auth_ops;
    /* A lease may have any number of keys, so the audit log gets only a refused one. */
    enum etcd_error error = !q->outdated && has(q, q->lease_access, key, NOTHING)
                                ? ETCD_OK
                                : need(q, q->lease_access, key, NOTHING);

    q->denied_key = NOTHING; /* the key is only valid during this call */
    if (error == ETCD_OK && ops->extent != NULL)
        *skip_to = ops->extent(q->rights, q->lease_access, key);
    return error;
}

/* Needs `access` to every key of a lease, or of all leases if `id` is NULL. */
static enum etcd_error
need_lease(struct inquiry *q, uint32_t access, const int64_t *id)
{
    if (q->rights == NULL || has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING))
        return need_login(q);
    q->needs_lease_keys = true;
    q->lease_access = access;
    if (q->evaluation == NULL)
        return ETCD_OK;
    return id != NULL ? node_visit_lease(q->evaluation, *id, visit_lease_key, q)
                      : node_visit_all_leases(q->evaluation, visit_lease_key, q);
}

/* Anybody may attach a key to an empty lease.  That must not take it from its owner. */
static enum etcd_error
need_to_use_lease(struct inquiry *q, int64_t id)
{
    if (q->evaluation != NULL && q->rights != NULL && !q->outdated &&
        slice_equal(node_lease_owner(q->evaluation, id), q->name))
        return ETCD_OK;
    return need_lease(q, T4_ACCESS_WRITE, &id);
}

/* --- what does the request need? ---------------------------------------------------- */

static enum etcd_error
need_for_range(struct inquiry *q, const struct range_request *r)
{
    return need(q, T4_ACCESS_READ, r->key, r->range_end);
}

static enum etcd_error
need_for_put(struct inquiry *q, const struct put_request *r)
{
    enum etcd_error error = need(q, T4_ACCESS_WRITE, r->key, NOTHING);

    /* A dry run would tell whether the key exists, and leave no trace. */
    if (error == ETCD_OK &&
        (r->prev_kv || (q->is_dry_run && (r->ignore_value || r->ignore_lease))))
        error = need(q, T4_ACCESS_READ, r->key, NOTHING);
    /* Otherwise one user's key could keep another user from revoking a lease. */
    if (error == ETCD_OK && r->lease != 0)
        error = need_to_use_lease(q, r->lease);
    return error;
}

static enum etcd_error
need_for_delete(struct inquiry *q, const struct delete_range_request *r)
{
    enum etcd_error error = need(q, T4_ACCESS_WRITE, r->key, r->range_end);

    if (error == ETCD_OK && (r->prev_kv || q->is_dry_run)) /* it counts the keys */
        error = need(q, T4_ACCESS_READ, r->key, r->range_end);
    return error;
}

static enum etcd_error need_for_txn(struct inquiry *q, const struct txn_request *r);

static enum etcd_error
need_for_operation(struct inquiry *q, const struct operation *o)
{
    switch (o->kind) {
    case OPERATION_NONE: return ETCD_OK;
    case OPERATION_RANGE: return need_for_range(q, &o->range);
    case OPERATION_PUT: return need_for_put(q, &o->put);
    case OPERATION_DELETE_RANGE: return need_for_delete(q, &o->delete_range);
    case OPERATION_TXN: return need_for_txn(q, &o->txn);
    }
    return ETCD_PERMISSION_DENIED;
}

/* Both branches count, whichever is taken. */
static enum etcd_error
need_for_txn(struct inquiry *q, const struct txn_request *r)
{
    enum etcd_error error = ETCD_OK;

    for (uint32_t i = 0; i < r->n_compare && error == ETCD_OK; i++)
        error = need(q, T4_ACCESS_READ, r->compare[i].key, r->compare[i].range_end);
    for (uint32_t i = 0; i < r->n_success && error == ETCD_OK; i++)
        error = need_for_operation(q, &r->success[i]);
    for (uint32_t i = 0; i < r->n_failure && error == ETCD_OK; i++)
        error = need_for_operation(q, &r->failure[i]);
    return error;
}

/* Users may look at themselves and at their own roles. */
static enum etcd_error
need_for_accounts(const struct inquiry *q, const struct accounts_request *r)
{
    if (r->op == ACCOUNTS_STATUS ||
        (r->op == ACCOUNTS_USER_GET && slice_equal(r->user, q->name)) ||
        (r->op == ACCOUNTS_ROLE_GET && q->user != NULL &&
         auth_user_has_role(q->user, r->role)))
        return ETCD_OK;
    return r->op == ACCOUNTS_QUOTA_LIST ? need_role(q, ROLE_MONITOR) : need_admin(q);
}

static enum etcd_error
need_read_write(struct inquiry *q, struct t4_slice key, struct t4_slice end)
{
    enum etcd_error error = need(q, T4_ACCESS_WRITE, key, end);

    return error == ETCD_OK ? need(q, T4_ACCESS_READ, key, end) : error;
}

static enum etcd_error
need_for_restore(struct inquiry *q, const struct travel_request *r)
{
    enum etcd_error error =
        r->key.len > 0 ? need_read_write(q, r->key, r->range_end) : ETCD_OK;

    for (size_t i = 0; i < r->n_keys && error == ETCD_OK; i++)
        error = need_read_write(q, r->keys[i], NOTHING);
    return error;
}

/* An undo or a restore may find any number of keys, so the audit log gets only a refused one. */
static enum etcd_error
need_for_found(struct inquiry *q, const struct service_travel *t)
{
    enum etcd_error error = q->user != NULL ? ETCD_OK : need_admin(q);

    for (size_t i = 0; i < t->n_found && error == ETCD_OK; i++)
        if (q->outdated || !has(q, T4_ACCESS_READ, t->found[i], NOTHING) ||
            !has(q, T4_ACCESS_WRITE, t->found[i], NOTHING))
            error = need_read_write(q, t->found[i], NOTHING);
    return error;
}

/*
 * Today's permissions apply to the past.  Another branch has other users, so it needs root.
 * Only the operation can tell whether it reaches below the compacted revision (travel.c).
 */
static enum etcd_error
need_for_travel(struct inquiry *q, const struct service_travel *t,
                const struct travel_request *r)
{
    struct t4_slice all = slice_of("", 1);
    enum etcd_error error;

    if (travel_has_name(r->branch) || travel_has_name(r->other) ||
        travel_has_name(r->from_store))
        return need_admin(q);
    switch (travel_operations[r->op].right) {
    case OPEN_TO_ROOT: break;
    case OPEN_TO_USERS:
        if (r->with_sizes)
            return need_role(q, ROLE_MONITOR | ROLE_BACKUP);
        return q->user != NULL ? ETCD_OK : need_admin(q);
    case OPEN_TO_READERS:
        return r->key.len > 0 ? need(q, T4_ACCESS_READ, r->key, r->range_end)
                              : need(q, T4_ACCESS_READ, all, all);
    case OPEN_TO_WRITERS:
        if (!travel_names_keys(r))
            return r->op == TRAVEL_UNDO ? need_for_found(q, t) : need_admin(q);
        error = need_for_restore(q, r);
        return error == ETCD_OK && t->n_found > 0 ? need_for_found(q, t) : error;
    case OPEN_TO_MONITORS: return need_role(q, ROLE_MONITOR);
    case OPEN_TO_BACKUPS: return need_role(q, ROLE_BACKUP);
    }
    return need_admin(q);
}

/* Objects need the right for the range that holds them. */
static enum etcd_error
need_for_selection(struct inquiry *q, const struct service_travel *t)
{
    struct travel_request r = *t->request;
    const struct formats *formats = node_options_of(q->service->node)->formats;
    struct formats *own;
    struct error why = {0};
    t4_status status = formats_with_prefix(formats, r.etcd_prefix, &own, &why);
    enum etcd_error error;

    if (status == T4_OK)
        status = travel_select(own != NULL ? own : formats, &r, &why);
    /* travel_run() refuses an invalid one too.  Another failure might not happen again. */
    if (status != T4_OK)
        error = status == T4_E_INVALID && q->user != NULL ? ETCD_OK : need_admin(q);
    else
        error = need_for_travel(q, t, &r);
    if (r.selection != NULL && q->denied_key.len > 0) /* it points into the selection */
        q->denied_key = r.object.len > 0 ? r.object : r.name_space;
    selection_free(r.selection);
    formats_free(own);
    return error;
}

/* True if one permission has the function, and all further ones before `end`, if any. */
static bool
may_call(const struct accounts *a, const struct auth_user *user, struct t4_slice function,
         struct t4_slice end)
{
    for (size_t i = 0; user != NULL && i < user->n_roles; i++) {
        const struct auth_role *role =
            accounts_role(a, accounts_find_role(a, user->roles[i]));

        for (size_t k = 0; role != NULL && k < role->n_permissions; k++) {
            const struct auth_permission *p = &role->permissions[k];

            if (p->type == PERMISSION_CALL &&
                range_contains(p->key, p->range_end, function) &&
                (range_is_open(p->range_end) || slice_compare(end, p->range_end) <= 0))
                return true;
        }
    }
    return false;
}

static enum etcd_error
need_call(const struct inquiry *q, struct t4_slice function)
{
    if (q->outdated)
        return ETCD_AUTH_OLD_REVISION;
    if (!may_call(q->accounts, q->user, function, NOTHING))
        return need_admin_for(q, PERMISSION_CALL, function);
    noted(q, PERMISSION_CALL, function, NOTHING, true);
    return ETCD_OK;
}

/* A deployer's request is checked further for each module (data/script/manage.c). */
static enum etcd_error
need_for_script(const struct inquiry *q, const struct script_request *r)
{
    switch (r->op) {
    case SCRIPT_CALL: {
        /* if_revision tells when keys changed that only the function may read. */
        enum etcd_error error =
            q->is_dry_run || r->if_revision != 0 ? need_role(q, ROLE_DEPLOY) : ETCD_OK;

        return error == ETCD_OK ? need_call(q, r->name) : error;
    }
    case SCRIPT_RUNNING: return need_role(q, ROLE_MONITOR | ROLE_DEPLOY);
    case SCRIPT_LOAD:
    case SCRIPT_LIST:
    case SCRIPT_GET:
    case SCRIPT_ROLLBACK:
    case SCRIPT_LOADS:
    case SCRIPT_ROLLBACK_LOAD:
    case SCRIPT_ERRORS:
    case SCRIPT_REMOVE:
    case SCRIPT_SET_TRIGGER: return need_role(q, ROLE_DEPLOY);
    case SCRIPT_KILL: break;
    }
    return need_admin(q);
}

/* There is no default, so the compiler reports an operation without a rule. */
static enum etcd_error
need_for_request(struct inquiry *q, const struct service_request *r)
{
    const struct node_request *n = &r->node;
    enum etcd_error error = n->no_triggers ? need_admin(q) : ETCD_OK;

    if (error != ETCD_OK)
        return error;
    q->is_dry_run =
        n->dry_run; /* data/script/work.c leaves out what the caller may not read */
    switch (r->op) {
    case SERVICE_RANGE:
    case SERVICE_RANGE_PIECE:
    case SERVICE_WATCH: return need_for_range(q, &r->range);
    case SERVICE_PUT: return need_for_put(q, &n->put);
    case SERVICE_DELETE_RANGE: return need_for_delete(q, &n->delete_range);
    case SERVICE_TXN: return need_for_txn(q, &n->txn);

    case SERVICE_LEASE_REVOKE: return need_lease(q, T4_ACCESS_WRITE, &n->lease.id);
    case SERVICE_LEASE_KEEPALIVE: return need_to_use_lease(q, n->lease.id);
    case SERVICE_LEASE_LEASES: return need_lease(q, T4_ACCESS_READ, NULL);
    case SERVICE_LEASE_TIME_TO_LIVE:
        return n->lease.keys ? need_lease(q, T4_ACCESS_READ, &n->lease.id)
                             : need_login(q);

    case SERVICE_TRAVEL: return need_for_selection(q, &r->travel);
    case SERVICE_REST:
        return r->rest.needs_admin ? need_role(q, r->rest.roles) : need_login(q);
    case SERVICE_AUTHENTICATE: return ETCD_OK;
    case SERVICE_ACCOUNTS: return need_for_accounts(q, &n->accounts);
    case SERVICE_SCRIPT: return need_for_script(q, &n->script);
    case SERVICE_ALARM:
        return n->alarm.action == NODE_ALARM_GET ? need_login(q) : need_admin(q);

    case SERVICE_LEASE_GRANT:
    case SERVICE_BARRIER:
    case SERVICE_STATUS:
    case SERVICE_DESCRIBE:
    case SERVICE_MEMBER_LIST: return need_login(q);

    case SERVICE_DIAGNOSE:
    case SERVICE_USAGE: return need_role(q, ROLE_MONITOR);
    case SERVICE_MIRROR: return need_role(q, r->mirror.promote ? 0 : ROLE_MONITOR);

    /* Hashes are not for monitors: those of two revisions reveal a short value. */
    case SERVICE_HASH:
    case SERVICE_HASH_KV:
    case SERVICE_SNAPSHOT: return need_role(q, ROLE_BACKUP);
    case SERVICE_DATABASE:
        return strcmp(r->database.action, "Flush") == 0 ? need_role(q, ROLE_BACKUP)
                                                        : need_admin(q);

    case SERVICE_COMPACT:
    case SERVICE_DEFRAGMENT:
    case SERVICE_DISCONNECT:
    case SERVICE_RESEED:
    case SERVICE_MEMBER_ADD:
    case SERVICE_MEMBER_REMOVE:
    case SERVICE_MEMBER_UPDATE:
    case SERVICE_MEMBER_PROMOTE:
    case SERVICE_MOVE_LEADER:
    case SERVICE_DOWNGRADE: return need_admin(q);
    }
    return ETCD_PERMISSION_DENIED;
}

/* --- the decision ------------------------------------------------------------------- */

static void
pin(const struct inquiry *q, struct service_request *r)
{
    struct accounts *old = r->script.accounts;

    r->script.accounts = accounts_ref(q->accounts);
    r->script.rights = accounts_state(q->accounts)->enabled ? q->rights : NULL;
    r->node.rights_changed = true;
    accounts_unref(old);
}

/*
 * Copies what the users and roles say about the caller into its account, unless another thread
 * has already copied a newer version.
 */
static __attribute__((noinline)) void
describe_account(const struct inquiry *q, struct usage_account *account)
{
    struct service *s = q->service;
    uint64_t serial = accounts_serial(q->accounts);
    bool is_privileged = has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING);

    mutex_lock(&s->describing);
    if (serial >= usage_stamp(account) || serial == service_accounts_serial(s)) {
        usage_set_privileged(account, is_privileged);
        service_apply_quotas(account, q->accounts, q->user);
        usage_set_stamp(account, serial);
    }
    mutex_unlock(&s->describing);
}

/* A foreign user's roles come with each token, so no stamp covers them. */
static struct usage_account *
account_of_user(const struct inquiry *q, const struct caller *caller)
{
    struct usage_account *account = service_user_account(q->service, caller, q->name);

    if (usage_stamp(account) != accounts_serial(q->accounts) || caller->foreign != NULL)
        describe_account(q, account);
    return account;
}

static enum etcd_error
judge(struct inquiry *q, struct service_request *r)
{
    struct service *s = q->service;
    bool enabled = accounts_state(q->accounts)->enabled;
    enum etcd_error error = ETCD_OK;

    if (enabled || s->trial != NULL) {
        error = identify(q, r->caller);
        if (error == ETCD_OK && enabled && q->arriving && q->user != NULL)
            r->node.account = account_of_user(q, r->caller);
        if (error == ETCD_OK)
            error = need_for_request(q, r);
    }
    r->permitted_by = accounts_serial(q->accounts);
    r->outdated = q->outdated;
    r->node.admit_reads_leases = q->needs_lease_keys && error == ETCD_OK;
    /* A local name lies in the accounts.  Evaluation has the same, or decides again. */
    r->node.origin.user = q->name;
    if (r->op == SERVICE_TRAVEL)
        r->travel.is_limited = enabled && !has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING);
    if (r->op == SERVICE_MIRROR)
        r->mirror.is_limited = enabled && !has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING);
    /* A REST request is already running when it arrives, but may never reach a script. */
    if (r->op == SERVICE_SCRIPT && q->running && !q->arriving)
        pin(q, r);
    if (error == ETCD_OK)
        return ETCD_OK;
    if (enabled) {
        metric_add(s->metrics, METRIC_AUTH_REFUSED, 1);
        return error;
    }
    trial_note(s->trial,
               &(struct trial_refusal){r->caller->peer->host, q->name,
                                       service_op_name(r->op), error, q->denied_key});
    return ETCD_OK;
}

/* The audit log gets a request's first decision, and a later one only if it is a refusal. */
static enum etcd_error
judge_audited(struct inquiry *q, struct service_request *r)
{
    bool enabled = accounts_state(q->accounts)->enabled;
    bool continues =
        q->running && (r->op == SERVICE_WATCH || r->op == SERVICE_RANGE_PIECE ||
                       r->op == SERVICE_SNAPSHOT);
    struct buffer checks = {0};
    struct inquiry unchecked = {
        .service = q->service, .unchecked = true, .checks = &checks};
    enum etcd_error error;

    q->checks = enabled ? &checks : NULL;
    error = judge(q, r);
    if (!enabled)
        need_for_request(&unchecked, r);
    if (error == ETCD_OK && !q->running && audit_stops(q->service, r))
        error = ETCD_AUDIT_FAILING;
    if (error != ETCD_OK || (q->arriving && !continues))
        audit_decision(q->service, r, q->name, buffer_slice(&checks), error);
    q->checks = NULL;
    buffer_free(&checks);
    return error;
}

static enum etcd_error
decide(struct inquiry *q, struct service_request *r)
{
    return q->service->options.audit != NULL ? judge_audited(q, r) : judge(q, r);
}

static enum etcd_error
decide_as_published(struct service *s, struct service_request *r, bool again)
{
    struct inquiry q = {.service = s,
                        .accounts = service_current_accounts(s),
                        .running = again || r->running,
                        .arriving = !again,
                        .rechecks_watch = again && r->op == SERVICE_WATCH};
    enum etcd_error error = decide(&q, r);

    accounts_unref(q.accounts);
    return error;
}

/* All databases share the servers, and the host spreads the leaders over them. */
static bool
is_for_host(const struct service_request *r)
{
    switch (r->op) {
    case SERVICE_MEMBER_ADD:
    case SERVICE_MEMBER_REMOVE:
    case SERVICE_MEMBER_UPDATE:
    case SERVICE_MEMBER_PROMOTE:
    case SERVICE_MOVE_LEADER:
    case SERVICE_RESEED:
    case SERVICE_DOWNGRADE: return true;
    default: return false;
    }
}

enum etcd_error
service_permit(struct service *s, struct service_request *r)
{
    r->node.admit_reads_leases = r->outdated = false;
    r->node.account = service_address_account(s, r->caller);
    if (r->op == SERVICE_MIRROR)
        r->mirror.is_limited = false;
    /* A client that logs in again still sends its expired token. */
    if (r->caller == NULL || r->op == SERVICE_AUTHENTICATE)
        return ETCD_OK;
    r->node.origin.user = NOTHING;
    if (!r->caller->is_gateway)
        r->node.origin.certified = slice_str(r->caller->peer->common_name);
    r->permitted_by = service_accounts_serial(s);
    if (s->options.is_guest && is_for_host(r)) /* even if authentication is off */
        return ETCD_PERMISSION_DENIED;
    if (service_check_connected(s, r) != ETCD_OK)
        return ETCD_DISCONNECTED;
    if (!node_auth_is_enabled(s->node) && s->trial == NULL && s->options.audit == NULL)
        return ETCD_OK;
    return decide_as_published(s, r, false);
}

enum etcd_error
service_withhold_denial(const struct service_request *r, enum etcd_error error)
{
    switch (error) {
    case ETCD_INVALID_TOKEN: /* an expired one stays so, and its client must log in again */
        return r->outdated ? error : ETCD_NO_LEADER;
    case ETCD_USER_EMPTY: /* an operator must be asked to log in, to see what is wrong */
        return r->op == SERVICE_STATUS || r->op == SERVICE_REST ||
                       r->op == SERVICE_RESEED || r->op == SERVICE_DIAGNOSE
                   ? error
                   : ETCD_NO_LEADER;
    case ETCD_PERMISSION_DENIED:
    case ETCD_USER_NOT_FOUND:
    case ETCD_AUTH_FAILED:
    case ETCD_NO_PASSWORD_USER: return ETCD_NO_LEADER;
    default: return error;
    }
}

enum etcd_error
service_permit_now(struct service *s, struct service_request *r)
{
    enum etcd_error error = service_permit(s, r);

    return error == ETCD_OK || service_is_ready(s) ? error
                                                   : service_withhold_denial(r, error);
}

enum etcd_error
service_permit_after_read(struct service_request *r)
{
    if (service_check_connected(r->service, r) != ETCD_OK)
        return ETCD_DISCONNECTED;
    if (r->caller == NULL || r->permitted_by == service_accounts_serial(r->service))
        return ETCD_OK;
    return decide_as_published(r->service, r, true);
}

enum etcd_error
service_permit_again(struct service_request *r)
{
    return decide_as_published(r->service, r, true);
}

enum etcd_error
service_permit_and_hold(struct service_request *r, struct accounts **held)
{
    struct inquiry q = {.service = r->service,
                        .accounts = service_current_accounts(r->service),
                        .running = true};

    *held = q.accounts;
    if (service_check_connected(r->service, r) != ETCD_OK)
        return ETCD_DISCONNECTED;
    return r->caller != NULL ? decide(&q, r) : ETCD_OK;
}

static enum etcd_error
permit_at(struct service_request *r, struct evaluation *e, struct accounts *accounts)
{
    if (service_check_connected(r->service, r) != ETCD_OK)
        return ETCD_DISCONNECTED;
    if (r->caller == NULL ||
        (r->permitted_by == accounts_serial(accounts) && !r->node.admit_reads_leases))
        return ETCD_OK;
    return decide(&(struct inquiry){.service = r->service,
                                    .accounts = accounts,
                                    .evaluation = e,
                                    .running = true,
                                    .outdated = r->outdated},
                  r);
}

enum etcd_error
service_permit_in_log(struct node_request *node, struct evaluation *e)
{
    struct service_request *r = container_of(node, struct service_request, node);
    struct accounts *accounts = node_evaluated_accounts(e);
    enum etcd_error error;

    if (r->service->heritage == NULL)
        return permit_at(r, e, accounts);
    accounts = heritage_apply(r->service->heritage, accounts);
    error = permit_at(r, e, accounts);
    /* A trigger must see the roles that remain, and they must outlive a parent's change. */
    accounts_unref(r->service->admitted);
    r->service->admitted = accounts;
    return error;
}

/* --- questions about permission ----------------------------------------------------- */

struct usage_account *
service_account_of(struct service *s, const struct caller *c)
{
    struct usage_account *account = service_address_account(s, c);
    struct inquiry q = {.service = s, .running = true};

    if (c == NULL || !node_auth_is_enabled(s->node))
        return account;
    q.accounts = service_current_accounts(s);
    if (identify(&q, c) == ETCD_OK && q.user != NULL)
        account = account_of_user(&q, c);
    accounts_unref(q.accounts);
    return account;
}

bool
service_may_access(const struct service_request *r, uint32_t access, struct t4_slice key,
                   struct t4_slice range_end)
{
    struct inquiry q = {.service = r->service,
                        .accounts = service_current_accounts(r->service),
                        .running = true};
    bool may = identify(&q, r->caller) == ETCD_OK && has(&q, access, key, range_end);

    accounts_unref(q.accounts);
    return may;
}

bool
service_caller_has_role(struct service *s, const struct caller *c, uint32_t roles)
{
    struct inquiry q = {
        .service = s, .accounts = service_current_accounts(s), .running = true};
    bool has_role = c == NULL || !accounts_state(q.accounts)->enabled ||
                    (identify(&q, c) == ETCD_OK && need_role(&q, roles) == ETCD_OK);

    accounts_unref(q.accounts);
    return has_role;
}

void
service_identify(struct service_request *r)
{
    struct inquiry q = {.service = r->service,
                        .accounts = service_current_accounts(r->service),
                        .running = true};
    bool enabled = accounts_state(q.accounts)->enabled;
    enum etcd_error error = enabled ? decide(&q, r) : ETCD_OK;

    if (!enabled)
        r->node.origin.user = NOTHING;
    *r->rest.identity = (struct service_identity){
        q.accounts, q.user, !enabled || has(&q, T4_ACCESS_ADMIN, NOTHING, NOTHING)};
    service_answer(r, error);
}

enum etcd_error
service_would_permit(struct service *s, struct accounts *a, const struct auth_user *user,
                     const struct auth_permission *wanted, struct service_verdict *out)
{
    struct inquiry q = {.service = s, .accounts = a};
    size_t number = accounts_find_user(a, user->name);
    enum etcd_error error =
        accounts_user(a, number) == user ? become(&q, number) : assume_roles(&q, user);

    *out = (struct service_verdict){0};
    if (error != ETCD_OK)
        return error;
    out->allowed =
        wanted->type == PERMISSION_CALL
            ? need_call(&q, wanted->key) == ETCD_OK
            : has(&q, wanted->type == PERMISSION_READ ? T4_ACCESS_READ : T4_ACCESS_WRITE,
                  wanted->key, wanted->range_end);
    if (out->allowed)
        audit_find_rule(a, user, wanted, out);
    return ETCD_OK;
}

/* --- scripts ------------------------------------------------------------------------ */

enum etcd_error
service_pin_rights(struct service_request *r)
{
    r->script.rights = NULL;
    /* Without a user, authentication was off.  The later checks notice if that changes. */
    if (r->caller == NULL || r->node.origin.user.len == 0)
        return ETCD_OK;
    return decide_as_published(r->service, r, true);
}

/* The user of a request that was permitted under this name.  `a` may be NULL. */
static const struct auth_user *
user_of(const struct service_request *r, const struct accounts *a, struct t4_slice name)
{
    const struct foreign_identity *foreign = r->caller->foreign;

    if (foreign != NULL && name.len > 0)
        return &foreign->user;
    return a != NULL ? accounts_user(a, accounts_find_user(a, name)) : NULL;
}

static void
describe_caller(struct node_request *node, struct evaluation *e, struct t4_caller *out)
{
    struct service_request *r = container_of(node, struct service_request, node);
    const struct accounts *a = e == NULL ? r->script.accounts
                               : r->service->admitted != NULL
                                   ? r->service->admitted
                                   : node_evaluated_accounts(e);
    const struct auth_user *user = user_of(r, a, out->user);

    out->address = slice_str(r->caller->peer->host);
    out->method = slice_str(r->op == SERVICE_SCRIPT ? "Call" : service_op_name(r->op));
    if (user != NULL) {
        out->roles = user->roles;
        out->n_roles = user->n_roles;
    }
}

static struct inquiry
pinned(struct node_request *node, struct evaluation *e)
{
    struct service_request *r = container_of(node, struct service_request, node);

    return (struct inquiry){.service = r->service,
                            .evaluation = e,
                            .logged_in = true,
                            .rights = r->script.rights};
}

/* The call already has its line in the audit log, so only a refusal adds one. */
static enum etcd_error
guarded(struct node_request *node, uint32_t access, struct t4_slice key,
        struct t4_slice end, enum etcd_error error)
{
    struct service_request *r = container_of(node, struct service_request, node);
    struct buffer checks = {0};

    if (error != ETCD_OK && r->service->options.audit != NULL) {
        need(&(struct inquiry){.checks = &checks}, access, key, end);
        audit_decision(r->service, r, node->origin.user, buffer_slice(&checks), error);
        buffer_free(&checks);
    }
    return error;
}

/* Needs CALL for the prefix "MODULE.". */
static enum etcd_error
guard_module(struct inquiry *q, struct service_request *r, const struct accounts *a,
             struct t4_slice module, bool is_question)
{
    struct buffer first = {0}, end = {0}, checks = {0};
    bool allowed;

    if (q->rights == NULL || has(q, T4_ACCESS_ADMIN, NOTHING, NOTHING))
        return ETCD_OK;
    buffer_append_slice(&first, module);
    buffer_append_u8(&first, '.');
    buffer_append_slice(&end, module);
    buffer_append_u8(&end, '.' + 1);
    allowed = may_call(a, user_of(r, a, r->node.origin.user), buffer_slice(&first),
                       buffer_slice(&end));
    if (!allowed && !is_question) {
        struct inquiry audited = *q;

        audited.checks = &checks;
        noted(&audited, PERMISSION_CALL, buffer_slice(&first), buffer_slice(&end), false);
        audit_decision(r->service, r, r->node.origin.user, buffer_slice(&checks),
                       ETCD_PERMISSION_DENIED);
    }
    buffer_free(&first);
    buffer_free(&end);
    buffer_free(&checks);
    return allowed ? ETCD_OK : ETCD_PERMISSION_DENIED;
}

/* Only calls have pinned rights, so this asks the published accounts. */
static enum etcd_error
answer_question(struct service_request *r, uint32_t access, struct t4_slice key,
                struct t4_slice end)
{
    struct inquiry q = {.service = r->service,
                        .accounts = service_current_accounts(r->service),
                        .running = true};
    bool may = !accounts_state(q.accounts)->enabled;

    if (!may && identify(&q, r->caller) == ETCD_OK && q.rights != NULL)
        may = access == SCRIPT_ACCESS_MODULE
                  ? guard_module(&q, r, q.accounts, key, true) == ETCD_OK
                  : has(&q, access, key, end);
    accounts_unref(q.accounts);
    return may ? ETCD_OK : ETCD_PERMISSION_DENIED;
}

static enum etcd_error
guard_keys(struct node_request *node, uint32_t access, struct t4_slice key,
           struct t4_slice end)
{
    struct service_request *r = container_of(node, struct service_request, node);
    struct inquiry q;

    /* A script's range may start at the empty key, which a client's cannot. */
    if (key.len == 0 && (access & ~SCRIPT_ACCESS_QUESTION) != SCRIPT_ACCESS_MODULE)
        key = slice_of("", 1);
    if (access & SCRIPT_ACCESS_QUESTION)
        return answer_question(r, access & ~SCRIPT_ACCESS_QUESTION, key, end);
    q = pinned(node, NULL);
    if (access == SCRIPT_ACCESS_MODULE) /* a list only leaves the module out */
        return guard_module(&q, r, r->script.accounts, key,
                            node->script.op == SCRIPT_LIST);
    if (access == T4_ACCESS_ADMIN) /* never a refusal, so the audit log gets nothing */
        return q.rights == NULL || has(&q, access, NOTHING, NOTHING)
                   ? ETCD_OK
                   : ETCD_PERMISSION_DENIED;
    return q.rights != NULL ? guarded(node, access, key, end, need(&q, access, key, end))
                            : ETCD_OK;
}

static enum etcd_error
guard_lease(struct node_request *node, struct evaluation *e, uint32_t access, int64_t id)
{
    struct inquiry q = pinned(node, e);

    return q.rights != NULL
               ? guarded(node, access, NOTHING, NOTHING, need_lease(&q, access, &id))
               : ETCD_OK;
}

const struct node_guard service_guard = {describe_caller, guard_keys, guard_lease};
