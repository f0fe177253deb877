/*
 * initial_users.c - see initial_users.h.
 *
 * A follower forwards the requests, so the leader need not have the flag.  Several servers
 * may do all this at once, because each step is idempotent.
 *
 * A database is new if nothing was ever written to it, and this server has not served it
 * from this directory.  So an upgrade, a restore and a lost disk change nothing.  The file
 * PROPOSAL_FILE records the second condition: a server writes it into an empty directory,
 * and keeps it until it may serve, so a start after a crash finishes the work.
 *
 * That file also has the password that this server proposes for root.  The first proposal
 * in the log wins, and was on its server's disk before.  The others are deleted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/initial_users.h"

#include "api/grpc/grpc.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/accounts/accounts.h"
#include "format/jump.h"
#include "format/wire/failure.h"
#include "node/mirror.h"
#include "server/exposure.h"
#include "service/catalog.h"
#include "service/service.h"

#define PROPOSAL_FILE "proposed-password"
#define AUTH "/etcdserverpb.Auth/"
/* The auth revision after root has been added and given its role. */
#define AUTH_REVISION_WITH_ROOT 3

/* `harmless` is an error that counts as success. */
static t4_status
call(struct service *service, const char *method, const ProtobufCMessage *request,
     bool object_durable, enum etcd_error harmless, struct buffer *response,
     struct error *error)
{
    struct failure_report failure;
    struct service_request r = {.may_keep_thread = true,
                                .node = {.origin = origin_of_task("initial-users"),
                                         .failure = &failure,
                                         .object_durable = object_durable}};
    bool has_report, may_pass;
    int code;

    grpc_call_direct(service, method, request, &r);
    chain_flatten(&r.node.response, response);
    chain_free(&r.node.response);
    if (r.node.error == ETCD_OK || r.node.error == harmless)
        return T4_OK;
    has_report = r.node.error == ETCD_FAILURE;
    code = has_report ? (int)failure.code : etcd_error_code(r.node.error);
    may_pass = code == CODE_UNAVAILABLE || code == CODE_DEADLINE_EXCEEDED;
    return error_set(error, may_pass ? T4_E_UNAVAILABLE : T4_E_PRECONDITION, "%s",
                     has_report ? failure.text : etcd_error_text(r.node.error));
}

t4_status
server_call(struct service *service, const char *method,
            const struct ProtobufCMessage *request, struct buffer *response,
            struct error *error)
{
    return call(service, method, request, false, ETCD_OK, response, error);
}

/* Takes the outcome of requests after which the leader has authentication on. */
static t4_status
await_authentication(struct service *service, t4_status st, struct error *error)
{
    if (st == T4_OK && !node_auth_is_enabled(service_node(service)))
        return error_set(error, T4_E_BUSY, "waiting for the leader's users and roles");
    return st;
}

/* --- a generated password ----------------------------------------------------------- */

static bool
wants_password(const struct run_options *o)
{
    uint32_t access = o->set.auth.initial_access;

    /* A mirror gets the users of its etcd. */
    if (o->set.auth.initial_users != NULL || o->set.mirror.endpoints != NULL)
        return false;
    /* A certificate does not protect a catalog, because its tenants have them too. */
    return o->set.fleet.enabled
               ? access != INITIAL_ACCESS_OPEN
               : access == INITIAL_ACCESS_CLOSED && !requires_certificates(o);
}

static bool
has_proposal(const struct run_options *o)
{
    return directory_has(o->set.place.data_dir, PROPOSAL_FILE);
}

static void
fill_proposal(void *env, const struct env_stat *, struct buffer *text)
{
    auth_generate_password(env, text);
    buffer_printf(text, "\n");
}

t4_status
initial_users_prepare(const struct run_options *o, struct error *error)
{
    const char *dir = o->set.place.data_dir;
    struct env *env = env_posix();
    t4_status st;

    if (!wants_password(o) || directory_has(o->own_dir, "identity") || has_proposal(o))
        return T4_OK;
    if ((st = env->mkdir(env->state, dir, error)) != T4_OK)
        return error_hint(error,
                          "create the directory, or choose another data directory");
    return env_replace_file(env, dir, PROPOSAL_FILE, fill_proposal, env, error);
}

/* The result is a C string, whose length leaves out the line break. */
static t4_status
read_proposal(const struct run_options *o, struct buffer *password, struct error *error)
{
    t4_status st = env_read_file(env_posix(), o->set.place.data_dir, PROPOSAL_FILE,
                                 PASSWORD_BYTES_MAX, password, error);

    if (st == T4_OK && (password->len < 2 || password->data[password->len - 1] != '\n')) {
        error_set(error, T4_E_CORRUPT, "%s/" PROPOSAL_FILE " is damaged",
                  o->set.place.data_dir);
        return error_hint(error, "start with an empty data directory");
    }
    if (st == T4_OK)
        password->data[--password->len] = '\0';
    return st;
}

/*
 * A jump raises the revision without a write, and compacts all before it.  Nothing then shows
 * whether an empty database once had keys, so it counts as new, which is the safe mistake.
 */
static t4_status
ask_if_unwritten(struct service *service, int64_t revision, bool *is_unwritten,
                 struct error *error)
{
    Etcdserverpb__RangeRequest get = ETCDSERVERPB__RANGE_REQUEST__INIT;
    Etcdserverpb__RangeResponse *keys;
    struct buffer bytes = {0};
    struct node_status own;
    uint8_t all = 0;
    t4_status st;

    *is_unwritten = revision <= 1;
    if (!jump_lies_between(1, revision))
        return T4_OK;
    node_status(service_node(service), &own);
    if (own.revision > 1 && own.revision > own.compacted_revision)
        return T4_OK;
    if (own.revision < revision)
        return error_set(error, T4_E_BUSY, "waiting for the leader's keys");
    get.key = get.range_end = (ProtobufCBinaryData){1, &all};
    get.count_only = true;
    st = server_call(service, "/etcdserverpb.KV/Range", &get.base, &bytes, error);
    if (st == T4_OK) {
        keys = etcdserverpb__range_response__unpack(NULL, bytes.len, bytes.data);
        CHECK(keys != NULL);
        *is_unwritten = keys->count == 0;
        etcdserverpb__range_response__free_unpacked(keys, NULL);
    }
    buffer_free(&bytes);
    return st;
}

/* It asks the leader, because this server may still be catching up. */
static t4_status
ask_if_unused(struct service *service, bool *is_unused, struct error *error)
{
    Etcdserverpb__AuthStatusRequest get = ETCDSERVERPB__AUTH_STATUS_REQUEST__INIT;
    Etcdserverpb__AuthStatusResponse *auth;
    struct buffer bytes = {0};
    t4_status st = server_call(service, AUTH "AuthStatus", &get.base, &bytes, error);

    if (st == T4_OK) {
        auth = etcdserverpb__auth_status_response__unpack(NULL, bytes.len, bytes.data);
        CHECK(auth != NULL && auth->header != NULL);
        *is_unused = false;
        if (auth->enabled)
            st = await_authentication(service, st, error);
        else if (auth->authrevision <= AUTH_REVISION_WITH_ROOT)
            st = ask_if_unwritten(service, auth->header->revision, is_unused, error);
        etcdserverpb__auth_status_response__free_unpacked(auth, NULL);
    }
    buffer_free(&bytes);
    return st;
}

static t4_status
close_if_new(struct service *service, char *password, struct error *error)
{
    Etcdserverpb__AuthUserAddRequest add = ETCDSERVERPB__AUTH_USER_ADD_REQUEST__INIT;
    Etcdserverpb__AuthUserGrantRoleRequest grant =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;
    Etcdserverpb__AuthEnableRequest enable = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;
    struct buffer ignored = {0};
    char root[] = "root";
    bool is_new = false;
    t4_status st = ask_if_unused(service, &is_new, error);

    if (st != T4_OK || !is_new)
        return st;
    add.name = grant.user = grant.role = root;
    add.password = password;
    st = call(service, AUTH "UserAdd", &add.base, false, ETCD_USER_EXISTS, &ignored,
              error);
    if (st == T4_OK)
        st = server_call(service, AUTH "UserGrantRole", &grant.base, &ignored, error);
    /* Otherwise a recovery from the bucket could bring the database back open. */
    if (st == T4_OK)
        st = call(service, AUTH "AuthEnable", &enable.base, true, ETCD_OK, &ignored,
                  error);
    buffer_free(&ignored);
    return await_authentication(service, st, error);
}

static bool
is_password_of_root(struct service *service, struct t4_slice password)
{
    struct accounts *a = node_accounts(service_node(service));
    const struct auth_user *root =
        accounts_user(a, accounts_find_user(a, slice_str("root")));
    bool is_right = root != NULL && !root->no_password &&
                    service_catalog_is_hash_of(service, root->password_hash, password);

    accounts_unref(a);
    return is_right;
}

static t4_status
settle_proposal(const struct run_options *o, bool has_won, struct error *error)
{
    const char *dir = o->set.place.data_dir;
    char *from = env_path(dir, PROPOSAL_FILE), *to = env_path(dir, INITIAL_PASSWORD_FILE);
    struct env *env = env_posix();
    t4_status st = has_won ? env->rename(env->state, from, to, error)
                           : env->unlink(env->state, from, error);

    if (st == T4_OK)
        st = env->sync_dir(env->state, dir, error);
    if (st == T4_OK && has_won)
        LOG_INFO("generated a password for the user root", "file", to, "hint",
                 "t4 auth initial-password prints it; keep it elsewhere, and then "
                 "run that command with --delete",
                 NULL);
    mem_free(from);
    mem_free(to);
    return st;
}

static t4_status
use_proposal(struct service *service, const struct run_options *o, struct error *error)
{
    struct buffer password = {0};
    t4_status st = read_proposal(o, &password, error);

    if (st == T4_OK && wants_password(o) && !node_auth_is_enabled(service_node(service)))
        st = close_if_new(service, (char *)password.data, error);
    if (st == T4_OK)
        st = settle_proposal(o, is_password_of_root(service, buffer_slice(&password)),
                             error);
    buffer_free(&password);
    return st;
}

/* --- the step of a start ------------------------------------------------------------ */

bool
initial_users_are_due(const struct run_options *o)
{
    return o->set.auth.initial_users != NULL || (wants_password(o) && has_proposal(o));
}

t4_status
initial_users_step(struct service *service, users_applier *apply,
                   const struct run_options *o, struct error *error)
{
    const char *path = o->set.auth.initial_users;
    struct node *node = service_node(service);
    t4_status st = T4_OK;

    if (path != NULL && !node_auth_is_enabled(node) &&
        !mirror_is_active(node_mirror_record(node).phase))
        st = await_authentication(service, apply(service, path, error), error);
    if (st == T4_OK && has_proposal(o))
        st = use_proposal(service, o, error);
    if (st == T4_OK || st == T4_E_BUSY)
        return st;
    if (st == T4_E_UNAVAILABLE)
        error->status = T4_E_BUSY;
    return path != NULL ? error_wrap(error, "cannot apply --initial-users=%s", path)
                        : error_wrap(error, "cannot give root its first password");
}
