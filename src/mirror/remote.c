/*
 * remote.c - blocking calls to etcd, or to t4 on the way back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "mirror/remote.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/env/text.h"
#include "base/hash.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "format/wire/etcd_error.h"

static uint8_t zero_byte;
/* As a key it is the lowest one, and as a range end it means no limit. */
static const ProtobufCBinaryData zero_key = {1, &zero_byte};

/* --- access ------------------------------------------------------------------------- */

static char *
copy_text(struct buffer *to, const char *text)
{
    buffer_append(to, text, strlen(text) + 1);
    return (char *)to->data;
}

static t4_status
load_user(struct remote_access *a, const struct mirror_settings *set, struct error *error)
{
    char *password = copy_text(&a->user, set->user);

    a->options.user = strsep(&password, ":");
    if (password == NULL && set->password_file == NULL)
        return error_set(error, T4_E_INVALID,
                         "--mirror-user needs --mirror-password-file");
    if (password == NULL) {
        if (text_read_file(set->password_file, "--mirror-password-file", &a->password,
                           error) != T4_OK)
            return error->status;
        password = (char *)a->password.data;
        password[strcspn(password, "\n")] = '\0';
    }
    a->options.password = password;
    return T4_OK;
}

t4_status
remote_access_load(struct remote_access *a, const struct mirror_settings *set,
                   struct error *error)
{
    struct tls_client_options tls = {.cacert = set->cacert,
                                     .cert = set->cert,
                                     .key = set->key,
                                     .flag_prefix = "mirror-"};
    const size_t most = sizeof a->endpoint / sizeof a->endpoint[0];

    for (char *rest = copy_text(&a->list, set->endpoints); rest != NULL;) {
        if (a->n_endpoints == most)
            return error_set(error, T4_E_INVALID, "give at most %zu endpoints of etcd",
                             most);
        a->endpoint[a->n_endpoints++] = strsep(&rest, ",");
    }
    a->options.flag_prefix = tls.flag_prefix;
    a->options.keepalive_time_ns = CLIENT_KEEPALIVE_MIN_NS;
    a->options.keepalive_timeout_ns = a->options.setup_timeout_ns = REMOTE_TIMEOUT_NS;
    if ((tls.cacert != NULL || tls.cert != NULL || tls.key != NULL) &&
        tls_client_new(&tls, &a->options.tls, error) != T4_OK)
        return error->status;
    return set->user != NULL ? load_user(a, set, error) : T4_OK;
}

void
remote_access_free(struct remote_access *a)
{
    tls_client_free(a->options.tls);
    buffer_free(&a->list);
    buffer_free(&a->user);
    buffer_free(&a->password);
}

t4_status
remote_explain(struct error *error)
{
    if (etcd_error_in(error->message, ETCD_PERMISSION_DENIED))
        error_hint(error, "the mirror's user needs the role root in etcd");
    return error->status;
}

bool
remote_lacks_method(const struct error *error)
{
    return error->code == GRPC_STATUS_UNIMPLEMENTED ||
           (error->code == GRPC_STATUS_UNKNOWN &&
            strstr(error->message, " is not supported") != nullptr);
}

/* --- calls -------------------------------------------------------------------------- */

t4_status
remote_ask(struct client *c, const char *method, const void *request,
           const ProtobufCMessageDescriptor *type, void *out, struct error *error)
{
    if (client_ask(c, method, request, type, REMOTE_TIMEOUT_NS, out, error) == 0)
        return T4_OK;
    if (etcd_error_in(error->message, ETCD_COMPACTED))
        error->status = T4_E_COMPACTED;
    if (error->code != 0) /* the client's own errors name the endpoint */
        error_wrap(error, "%s", client_endpoint(c));
    return error->status;
}

void
remote_free(void *message)
{
    if (message != NULL)
        protobuf_c_message_free_unpacked(message, NULL);
}

/* Counts all keys if `count` is given, and otherwise reads next to nothing. */
static t4_status
range(struct client *c, int64_t revision, struct response_header *header, int64_t *count,
      struct error *error)
{
    Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *r;

    q.key = zero_key;
    q.count_only = true;
    q.revision = revision;
    if (count != NULL)
        q.range_end = zero_key;
    if (REMOTE_ASK(c, "KV/Range", &q, range, &r, error) != T4_OK)
        return error->status;
    if (header != NULL && r->header != NULL)
        *header = (struct response_header){.cluster_id = r->header->cluster_id,
                                           .revision = r->header->revision};
    if (count != NULL)
        *count = r->count;
    remote_free(r);
    return T4_OK;
}

t4_status
remote_header(struct client *c, struct response_header *out, struct error *error)
{
    *out = (struct response_header){0};
    return range(c, 0, out, NULL, error);
}

t4_status
remote_has(struct client *c, int64_t revision, struct error *error)
{
    return range(c, revision, NULL, NULL, error);
}

t4_status
remote_key_count(struct client *c, int64_t revision, int64_t *count, struct error *error)
{
    return range(c, revision, NULL, count, error);
}

/* No cheap call returns it, so we bisect.  Usually the first read settles it. */
t4_status
remote_compacted(struct client *c, int64_t *compacted, int64_t limit, struct error *error)
{
    for (int64_t at = *compacted > 1 ? *compacted : 1; at < limit;
         at = *compacted + (limit - *compacted) / 2) {
        t4_status status = remote_has(c, at, error);

        if (status == T4_E_COMPACTED)
            *compacted = at + 1;
        else if (status != T4_OK || at == 1)
            return status;
        else
            limit = at;
    }
    return T4_OK;
}

/* --- leases ------------------------------------------------------------------------- */

bool
lease_ids_contain(const struct lease_ids *ids, int64_t id)
{
    return ids->n > 0 && bsearch(&id, ids->id, ids->n, sizeof id, i64_order) != NULL;
}

t4_status
remote_leases(struct client *c, struct lease_ids *out, struct error *error)
{
    Etcdserverpb__LeaseLeasesRequest q = ETCDSERVERPB__LEASE_LEASES_REQUEST__INIT;
    Etcdserverpb__LeaseLeasesResponse *r;

    *out = (struct lease_ids){0};
    /* A member lists its own leases, so it must catch up first. */
    if (remote_has(c, 0, error) != T4_OK ||
        REMOTE_ASK(c, "Lease/LeaseLeases", &q, lease_leases, &r, error) != T4_OK)
        return error->status;
    out->id = mem_alloc((r->n_leases + 1) * sizeof *out->id);
    for (; out->n < r->n_leases; out->n++)
        out->id[out->n] = r->leases[out->n]->id;
    qsort(out->id, out->n, sizeof *out->id, i64_order);
    remote_free(r);
    return T4_OK;
}

t4_status
remote_lease_ttl(struct client *c, int64_t id, int64_t if_missing, int64_t *ttl,
                 struct error *error)
{
    Etcdserverpb__LeaseTimeToLiveRequest q =
        ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;
    Etcdserverpb__LeaseTimeToLiveResponse *r;

    q.id = id;
    *ttl = if_missing;
    if (REMOTE_ASK(c, "Lease/LeaseTimeToLive", &q, lease_time_to_live, &r, error) !=
        T4_OK)
        return error->status;
    if (r->grantedttl > 0 && r->grantedttl <= LEASE_TTL_MAX)
        *ttl = r->grantedttl;
    remote_free(r);
    return T4_OK;
}

/* --- the fence ---------------------------------------------------------------------- */

t4_status
remote_set_fence(struct client *c, uint64_t successor, bool up, struct error *error)
{
    Etcdserverpb__AlarmRequest q = ETCDSERVERPB__ALARM_REQUEST__INIT;
    Etcdserverpb__AlarmResponse *r;
    t4_status status;

    q.action = up ? ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE
                  : ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE;
    q.memberid = successor;
    q.alarm = ETCDSERVERPB__ALARM_TYPE__CORRUPT;
    status = REMOTE_ASK(c, "Maintenance/Alarm", &q, alarm, &r, error);
    remote_free(r);
    return status;
}

t4_status
remote_is_fenced(struct client *c, uint64_t successor, bool *fenced, struct error *error)
{
    Etcdserverpb__AlarmRequest q = ETCDSERVERPB__ALARM_REQUEST__INIT;
    Etcdserverpb__AlarmResponse *r;
    t4_status status = REMOTE_ASK(c, "Maintenance/Alarm", &q, alarm, &r, error);

    *fenced = false;
    for (size_t i = 0; r != NULL && i < r->n_alarms; i++) {
        if (r->alarms[i]->alarm != ETCDSERVERPB__ALARM_TYPE__CORRUPT)
            continue;
        if (r->alarms[i]->memberid == successor) {
            *fenced = true;
            continue;
        }
        status = error_set(error, T4_E_REFUSED,
                           "%s has a CORRUPT alarm (member %" PRIu64
                           "): another database has taken over from it, or it is damaged",
                           client_endpoint(c), r->alarms[i]->memberid);
        error_hint(error,
                   "if its data is sound and up to date, run etcdctl alarm disarm");
    }
    remote_free(r);
    return status;
}

/* --- users -------------------------------------------------------------------------- */

static void
mix(uint64_t *hash, const void *data, size_t n)
{
    *hash = hash_bytes(*hash, data, n);
}

static t4_status
hash_user(struct client *c, char *name, uint64_t *hash, struct error *error)
{
    Etcdserverpb__AuthUserGetRequest q = ETCDSERVERPB__AUTH_USER_GET_REQUEST__INIT;
    Etcdserverpb__AuthUserGetResponse *r;

    q.name = name;
    if (REMOTE_ASK(c, "Auth/UserGet", &q, auth_user_get, &r, error) != T4_OK)
        return error->status;
    mix(hash, name, strlen(name) + 1);
    for (size_t i = 0; i < r->n_roles; i++)
        mix(hash, r->roles[i], strlen(r->roles[i]));
    remote_free(r);
    return T4_OK;
}

static t4_status
hash_role(struct client *c, char *name, uint64_t *hash, struct error *error)
{
    Etcdserverpb__AuthRoleGetRequest q = ETCDSERVERPB__AUTH_ROLE_GET_REQUEST__INIT;
    Etcdserverpb__AuthRoleGetResponse *r;

    q.role = name;
    if (REMOTE_ASK(c, "Auth/RoleGet", &q, auth_role_get, &r, error) != T4_OK)
        return error->status;
    mix(hash, name, strlen(name));
    for (size_t i = 0; i < r->n_perm; i++) {
        mix(hash, &r->perm[i]->permtype, sizeof r->perm[i]->permtype);
        mix(hash, r->perm[i]->key.data, r->perm[i]->key.len);
        mix(hash, r->perm[i]->range_end.data, r->perm[i]->range_end.len);
    }
    remote_free(r);
    return T4_OK;
}

/* A login without a name always fails, and its error shows whether authentication is on. */
static t4_status
hash_enabled(struct client *c, uint64_t *hash, struct error *error)
{
    Etcdserverpb__AuthenticateRequest q = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
    Etcdserverpb__AuthenticateResponse *r;
    t4_status status = REMOTE_ASK(c, "Auth/Authenticate", &q, authenticate, &r, error);

    remote_free(r);
    mix(hash, &status, sizeof status);
    return status == T4_E_INVALID || status == T4_E_PRECONDITION ? T4_OK : status;
}

/* For etcd 3.4, which has no AuthStatus. */
static t4_status
hash_users(struct client *c, uint64_t *hash, struct error *error)
{
    Etcdserverpb__AuthUserListRequest q =
        ETCDSERVERPB__AUTH_USER_LIST_REQUEST__INIT; /* both requests are empty */
    Etcdserverpb__AuthUserListResponse *users;
    Etcdserverpb__AuthRoleListResponse *roles = NULL;
    t4_status status = REMOTE_ASK(c, "Auth/UserList", &q, auth_user_list, &users, error);

    *hash = NO_USERS;
    if (status == T4_OK && users->n_users > 0)
        status = hash_enabled(c, hash, error);
    if (status == T4_OK)
        status = REMOTE_ASK(c, "Auth/RoleList", &q, auth_role_list, &roles, error);
    for (size_t i = 0; status == T4_OK && i < users->n_users; i++)
        status = hash_user(c, users->users[i], hash, error);
    for (size_t i = 0; status == T4_OK && i < roles->n_roles; i++)
        status = hash_role(c, roles->roles[i], hash, error);
    remote_free(users);
    remote_free(roles);
    return status;
}

t4_status
remote_users_version(struct client *c, struct users_version *out, struct error *error)
{
    Etcdserverpb__AuthStatusRequest q = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *r;
    t4_status status = REMOTE_ASK(c, "Auth/AuthStatus", &q, auth_status, &r, error);

    *out = (struct users_version){.is_exact = status == T4_OK};
    if (status == T4_OK)
        out->value = exact_users_version(r->authrevision, r->enabled);
    remote_free(r);
    return status == T4_E_UNSUPPORTED ? hash_users(c, &out->value, error) : status;
}

/* --- watches ------------------------------------------------------------------------ */

t4_status
remote_watch(struct client *c, int64_t from, struct client_stream **out, int64_t *before,
             struct error *error)
{
    Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
    Etcdserverpb__WatchRequest q = ETCDSERVERPB__WATCH_REQUEST__INIT;
    /* Revision 1 has no events, and a compacted revision may have lost them. */
    t4_status status = from > 1 ? remote_has(c, from - 1, error) : T4_E_COMPACTED;

    if (status != T4_OK && status != T4_E_COMPACTED)
        return status;
    *before = status == T4_OK ? from - 1 : from;
    create.key = create.range_end = zero_key;
    create.start_revision = from;
    q.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
    q.create_request = &create;
    if (client_stream_open(c, "/etcdserverpb.Watch/Watch", CLIENT_FOREVER, out, error) !=
        0)
        return error->status;
    if (*out == NULL)
        return error_set(error, T4_E_UNAVAILABLE, "the server ended the watch");
    return client_stream_send(*out, &q, error) == 0 ? T4_OK : error->status;
}

static t4_status
check_events(const Etcdserverpb__WatchResponse *r, struct error *error)
{
    if (r->compact_revision != 0)
        return error_set(error, T4_E_COMPACTED,
                         "the history up to revision %" PRId64 " is compacted",
                         r->compact_revision);
    if (r->canceled)
        return error_set(error, T4_E_UNAVAILABLE, "the server cancelled the watch: %s",
                         r->cancel_reason);
    for (size_t i = 0; i < r->n_events; i++)
        if (r->events[i]->kv == NULL)
            return error_set(error, T4_E_INTERNAL,
                             "the server sent an event without a key");
    return T4_OK;
}

t4_status
remote_watch_next(struct client_stream *s, uint64_t timeout_ns,
                  Etcdserverpb__WatchResponse **out, struct error *error)
{
    int code = client_stream_receive(s, &etcdserverpb__watch_response__descriptor,
                                     timeout_ns, out, error);

    if (code == CLIENT_TIMEOUT && !client_stream_ended(s))
        return T4_OK;
    if (code != 0)
        return error->status;
    if (*out == NULL)
        return error_set(error, T4_E_UNAVAILABLE, "the server ended the watch");
    if (check_events(*out, error) == T4_OK)
        return T4_OK;
    remote_free(*out);
    *out = NULL;
    return error->status;
}

struct key_value
remote_key_value(const Mvccpb__KeyValue *kv)
{
    return (struct key_value){slice_of(kv->key.data, kv->key.len),
                              slice_of(kv->value.data, kv->value.len),
                              kv->create_revision,
                              kv->mod_revision,
                              kv->version,
                              kv->lease};
}
