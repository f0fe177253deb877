/*
 * export_range.c - see export_range.h.
 *
 * It reads the keys of one revision with Range, and then the leases and users.
 *
 * It asks for one first byte at a time, because such servers are made for Kubernetes' prefixes.
 * kine answers an open-ended range with too few keys and no error, and t4db/t4 loads its whole
 * database for each page of one.  Both count such a range correctly, so the count proves that we
 * have every key.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/export_range.h"

#include <inttypes.h>
#include <stdlib.h>

#include "api/client/login.h"
#include "cli/inspect_remote.h"
#include "cli/words.h"
#include "data/lease/lease.h"
#include "format/wire/etcd_error.h"
#include "mirror/remote.h"
#include "server/progress.h"
#include "tools/transfer/draft.h"

constexpr unsigned ATTEMPTS = 3; /* each at a newer revision, after a compaction */

struct reading {
    struct transfer_job *job;
    struct draft *draft;
    struct remote remote;
    uint64_t found, all;      /* keys */
    uint8_t first_byte;       /* of the keys that we have asked for */
    int64_t compact_key_seen; /* its mod_revision */
    struct buffer leases;     /* struct lease_record: the ids, with repetitions */
    struct error failure;     /* of take_key() */
};

/* --- keys --------------------------------------------------------------------------- */

static void
note_lease(struct reading *r, int64_t id)
{
    if (id != 0)
        buffer_append(&r->leases, &(struct lease_record){.id = id},
                      sizeof(struct lease_record));
}

static bool
take_key(void *arg, const struct inspected_version *v)
{
    struct reading *r = arg;
    struct revisions_record record = {
        .kv = {v->key, v->value, v->create_revision, v->revision, v->version, v->lease},
        .sub = (uint32_t)r->found};
    /*
     * kine lists two keys under this name.  Its own has no version.  The other is the API
     * server's.  That one is stored under a longer name, so the next page may repeat it.
     */
    bool is_compact_key = slice_equal(v->key, slice_str("compact_rev_key"));

    if (v->key.len == 0 || v->key.data[0] != r->first_byte)
        return false;
    if (is_compact_key && v->revision == r->compact_key_seen)
        return true;
    if (is_compact_key)
        r->compact_key_seen = v->revision;
    job_progress(r->job, "reading keys", ++r->found, r->all);
    if (is_compact_key && v->version == 0) {
        r->job->transfer.omitted[OMIT_INTERNAL]++;
        return true;
    }
    if (v->version == 0) /* kine does not count versions */
        record.kv.version = v->create_revision == v->revision ? 1 : 2;
    note_lease(r, v->lease);
    return draft_add_version(r->draft, &record, &r->failure) == T4_OK &&
           r->found <= r->all;
}

static t4_status
read_keys_from(struct reading *r, uint8_t first_byte, struct error *error)
{
    uint8_t next = first_byte + 1; /* after 255 it is 0, which means no limit */

    r->first_byte = first_byte;
    if (remote_keys(&r->remote, slice_of(&first_byte, 1), slice_of(&next, 1),
                    r->draft->revision, take_key, r, error) == T4_OK)
        *error = r->failure;
    return error->status;
}

static t4_status
read_keys(struct reading *r, struct error *error)
{
    const struct t4_slice open = {}, slash = slice_str("/"), after_slash = slice_str("0");
    bool has_only_slash;
    t4_status status;

    /* This only finds the revision.  A count is certain to belong to one only if it names it. */
    if (remote_count(&r->remote, slash, after_slash, 0, &(uint64_t){}, error) != T4_OK)
        return error->status;
    if (r->remote.header.revision < 1)
        return error_set(error, T4_E_INVALID, "the server does not report its revision");
    r->draft->revision = r->draft->compacted = r->remote.header.revision;
    status = remote_count(&r->remote, open, open, r->draft->revision, &r->all, error);
    /* Older releases of kine count no keys in an open-ended range, or fail on PostgreSQL. */
    has_only_slash = status == T4_OK
                         ? r->all == 0
                         : strstr(error->message, "invalid byte sequence") != nullptr;
    if (has_only_slash)
        status = remote_count(&r->remote, slash, after_slash, r->draft->revision, &r->all,
                              error);
    if (status == T4_OK)
        status = read_keys_from(r, '/', error);
    /* Stopping early spares kine on PostgreSQL, which refuses bounds that are not UTF-8. */
    for (unsigned i = 1; i <= 256 && status == T4_OK && r->found < r->all; i++)
        if (i != '/' && !has_only_slash)
            status = read_keys_from(r, (uint8_t)i, error);
    if (status == T4_OK && has_only_slash && r->found == r->all && r->all > 0) {
        progress_hold(true);
        command_warn(r->job->v,
                     "this server cannot list all its keys, so the export has only "
                     "those that begin with /, as all keys of Kubernetes do");
        progress_hold(false);
    }
    if (status != T4_OK || r->found == r->all)
        return status;
    error_set(error, T4_E_CORRUPT,
              "the server counts %" PRIu64 " keys at revision %" PRId64 ", but lists %s",
              r->all, r->draft->revision, r->found < r->all ? "fewer" : "more");
    return error_hint(
        error, "nothing was exported; stop its clients and try again, or upgrade it");
}

/* --- leases ------------------------------------------------------------------------- */

/* No client can renew its lease during the move, so each one gets its full TTL. */
static t4_status
add_lease(struct reading *r, int64_t id, struct error *error)
{
    /* If it has ended since our revision, its keys must still expire. */
    int64_t ttl = 1;
    t4_status status = remote_lease_ttl(r->remote.client, id, ttl, &ttl, error);

    if (status != T4_OK && status != T4_E_NOTFOUND && !remote_lacks_method(error))
        return status;
    if (status != T4_OK && error->code == GRPC_STATUS_UNKNOWN)
        ttl = id; /* that is all there is to a lease of kine */
    error_clear(error);
    if (status == T4_E_UNSUPPORTED || ttl < 1 || ttl > LEASE_TTL_MAX)
        return T4_OK; /* the draft reports the keys that have lost their lease */
    r->job->transfer.omitted[OMIT_DEADLINES]++;
    return draft_add_lease(r->draft, (struct lease_record){id, ttl, ttl}, error);
}

static t4_status
read_leases(struct reading *r, struct error *error)
{
    Etcdserverpb__LeaseLeasesRequest q = ETCDSERVERPB__LEASE_LEASES_REQUEST__INIT;
    Etcdserverpb__LeaseLeasesResponse *listed;
    struct lease_record *lease;
    size_t n;
    t4_status status = REMOTE_ASK(r->remote.client, "Lease/LeaseLeases", &q, lease_leases,
                                  &listed, error);

    if (status != T4_OK && !remote_lacks_method(error))
        return status;
    error_clear(error);
    for (size_t i = 0; status == T4_OK && i < listed->n_leases; i++)
        note_lease(r, listed->leases[i]->id);
    remote_free(listed);
    lease = (void *)r->leases.data;
    n = r->leases.len / sizeof *lease;
    if (n > 1)
        qsort(lease, n, sizeof *lease, lease_record_compare);
    for (size_t i = 0; i < n; i++) {
        job_progress(r->job, "reading leases", 0, 0);
        if ((i == 0 || lease[i].id != lease[i - 1].id) &&
            add_lease(r, lease[i].id, error) != T4_OK)
            return error->status;
    }
    return T4_OK;
}

/* --- users and roles ---------------------------------------------------------------- */

static t4_status
read_role(struct reading *r, char *name, struct error *error)
{
    Etcdserverpb__AuthRoleGetRequest q = ETCDSERVERPB__AUTH_ROLE_GET_REQUEST__INIT;
    Etcdserverpb__AuthRoleGetResponse *a;
    struct auth_role role = {.name = slice_str(name)};
    t4_status status;

    q.role = name;
    if (REMOTE_ASK(r->remote.client, "Auth/RoleGet", &q, auth_role_get, &a, error) !=
        T4_OK)
        return error->status;
    role.permissions =
        pool_alloc(r->job->v->pool, (a->n_perm + 1) * sizeof *role.permissions);
    for (size_t i = 0; i < a->n_perm; i++)
        role.permissions[role.n_permissions++] = (struct auth_permission){
            a->perm[i]->permtype, slice_of_data(&a->perm[i]->key),
            slice_of_data(&a->perm[i]->range_end)};
    status = draft_add_role(r->draft, role, error);
    remote_free(a);
    return status;
}

/* The API never reveals a password's hash.  With an empty one, every login fails. */
static t4_status
read_user(struct reading *r, char *name, struct error *error)
{
    Etcdserverpb__AuthUserGetRequest q = ETCDSERVERPB__AUTH_USER_GET_REQUEST__INIT;
    Etcdserverpb__AuthUserGetResponse *a;
    struct auth_user user = {.name = slice_str(name)};
    uint64_t *omitted = r->job->transfer.omitted;
    t4_status status;

    q.name = name;
    if (REMOTE_ASK(r->remote.client, "Auth/UserGet", &q, auth_user_get, &a, error) !=
        T4_OK)
        return error->status;
    user.roles = pool_alloc(r->job->v->pool, (a->n_roles + 1) * sizeof *user.roles);
    for (size_t i = 0; i < a->n_roles; i++)
        if (strcmp(a->roles[i], "root") == 0 || /* it needs no record */
            accounts_find_role(r->draft->accounts, slice_str(a->roles[i])) !=
                ACCOUNT_NONE)
            user.roles[user.n_roles++] = slice_str(a->roles[i]);
    omitted[OMIT_GRANTS] += a->n_roles - user.n_roles;
    omitted[OMIT_PASSWORDS] += !r->job->flags->filter.no_users;
    status = draft_add_user(r->draft, user, error);
    remote_free(a);
    return status;
}

static t4_status
read_accounts(struct reading *r, struct error *error)
{
    struct client *c = r->remote.client;
    /* All three requests are empty. */
    Etcdserverpb__AuthStatusRequest q = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *state = nullptr;
    Etcdserverpb__AuthRoleListResponse *roles = nullptr;
    Etcdserverpb__AuthUserListResponse *users = nullptr;
    t4_status status = REMOTE_ASK(c, "Auth/AuthStatus", &q, auth_status, &state, error);

    if (status != T4_OK && !remote_lacks_method(error))
        return status;
    error_clear(error);
    /* Without AuthStatus, our login shows that authentication is on. */
    if (status != T4_OK && !client_has_token(c))
        return T4_OK;
    r->draft->auth.enabled = status != T4_OK || state->enabled;
    status = REMOTE_ASK(c, "Auth/RoleList", &q, auth_role_list, &roles, error);
    for (size_t i = 0; status == T4_OK && i < roles->n_roles; i++)
        status = read_role(r, roles->roles[i], error);
    if (status == T4_OK)
        status = REMOTE_ASK(c, "Auth/UserList", &q, auth_user_list, &users, error);
    for (size_t i = 0; status == T4_OK && i < users->n_users; i++)
        status = read_user(r, users->users[i], error);
    remote_free(state);
    remote_free(roles);
    remote_free(users);
    return status;
}

/* --- the whole database ------------------------------------------------------------- */

static t4_status
read_once(struct transfer_job *j, struct remote remote, struct error *error)
{
    struct transfer *t = &j->transfer;
    struct reading r = {.job = j, .remote = remote};
    t4_status status;

    error_clear(error);
    memset(t->omitted, 0, sizeof t->omitted);
    draft_free(t->draft);
    r.draft = t->draft = draft_new(t);
    r.draft->renumbers = true;
    status = read_keys(&r, error);
    if (status != T4_OK && error->code != 0)
        error_wrap(error, "%s", client_endpoint(remote.client));
    if (status == T4_OK)
        status = read_leases(&r, error);
    if (status == T4_OK)
        status = read_accounts(&r, error);
    buffer_free(&r.leases);
    return status;
}

t4_status
export_range(struct client_session *s, struct transfer_job *j, bool may_be_stale,
             struct error *error)
{
    /* Each page makes the server count all remaining keys, which may take long. */
    struct remote remote = {.client = s->client,
                            .timeout_ns = flag_given(s->v, "command-timeout")
                                              ? (uint64_t)s->v->client.command_timeout_ns
                                              : CLIENT_FOREVER,
                            .serializable = may_be_stale};

    j->used_range = true;
    for (unsigned i = 0; i < ATTEMPTS; i++) {
        if (read_once(j, remote, error) == T4_OK)
            return draft_finish(j->transfer.draft, error);
        if (!etcd_error_in(error->message, ETCD_COMPACTED))
            return error->status;
    }
    error_set(error, T4_E_COMPACTED,
              "%s compacted its history past the export's revision, %u times in a row",
              client_endpoint(s->client), ATTEMPTS);
    return error_hint(error,
                      "stop its clients, or make it compact less often, and try again");
}
