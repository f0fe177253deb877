/*
 * accounts.c - logins, users, roles, and questions about permission.
 *
 * Each change is one request to the service, so it is atomic.  A read first asks the
 * service, which checks the permission and brings a follower up to date.  It then takes the
 * details from this server's accounts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"
#include "service/heritage.h"

#define PERMISSION_NAMES "read|write|readwrite|call"

/* The type of a request of the Auth service, and its initial value. */
#define AUTH_REQUEST(Name, NAME)                                                         \
    Etcdserverpb__Auth##Name##Request q = ETCDSERVERPB__AUTH_##NAME##_REQUEST__INIT

/* Only the header of the response matters, and any response type can unpack that. */
static bool
call_auth(struct rest_call *c, const char *name, const ProtobufCMessage *request)
{
    char method[64];

    snprintf(method, sizeof method, "/etcdserverpb.Auth/%s", name);
    return rest_rpc(c, method, request,
                    &etcdserverpb__auth_enable_response__descriptor) != NULL;
}

/* The result replaces c->identity, and is valid until the call ends. */
static struct accounts *
read_accounts(struct rest_call *c, const char *name, const ProtobufCMessage *request)
{
    if (!call_auth(c, name, request))
        return NULL;
    c->origin.user = owned_copy(c->memory, c->origin.user);
    accounts_unref(c->identity.accounts);
    c->identity =
        (struct service_identity){.accounts = service_current_accounts(c->service)};
    return c->identity.accounts;
}

/* --- users -------------------------------------------------------------------------- */

static void
describe_user(json_t *o, const struct auth_user *user)
{
    rest_set_bytes(o, "name", user->name);
    rest_set_bool(o, "has_password", !user->no_password);
    for (size_t i = 0; i < user->n_roles; i++)
        rest_add_bytes(o, "roles", user->roles[i]);
}

static const struct auth_user *
find_user(struct rest_call *c, char *name)
{
    AUTH_REQUEST(UserGet, USER_GET);
    const struct auth_user *user;
    const struct accounts *a;

    q.name = name;
    if ((a = read_accounts(c, "UserGet", &q.base)) == NULL)
        return NULL;
    user = accounts_user(a, accounts_find_user(a, slice_str(name)));
    if (user == NULL)
        rest_fail_service(c, ETCD_USER_NOT_FOUND, NULL);
    return user;
}

static void
list_users(struct rest_call *c)
{
    AUTH_REQUEST(UserList, USER_LIST);
    const struct accounts *a = read_accounts(c, "UserList", &q.base);

    for (size_t i = 0; a != NULL && i < accounts_n_users(a); i++)
        describe_user(rest_add(c->out, "items"), accounts_user(a, i));
}

static void
get_user(struct rest_call *c)
{
    const struct auth_user *user = find_user(c, rest_text(c->in, "name"));

    if (user != NULL)
        describe_user(c->out, user);
}

static void
add_user(struct rest_call *c)
{
    AUTH_REQUEST(UserAdd, USER_ADD);
    Authpb__UserAddOptions options = AUTHPB__USER_ADD_OPTIONS__INIT;

    options.no_password = !rest_has(c->in, "password");
    q.name = rest_text(c->in, "name");
    q.password = rest_text(c->in, "password");
    q.options = &options;
    if (call_auth(c, "UserAdd", &q.base))
        describe_user(c->out, &(struct auth_user){.name = slice_str(q.name),
                                                  .no_password = options.no_password});
}

static void
delete_user(struct rest_call *c)
{
    AUTH_REQUEST(UserDelete, USER_DELETE);

    q.name = rest_text(c->in, "name");
    call_auth(c, "UserDelete", &q.base);
}

static void
set_password(struct rest_call *c)
{
    AUTH_REQUEST(UserChangePassword, USER_CHANGE_PASSWORD);
    const struct auth_user *user = find_user(c, rest_text(c->in, "name"));

    q.name = rest_text(c->in, "name");
    q.password = rest_text(c->in, "password");
    if (user != NULL && user->no_password) /* etcd's request would silently do nothing */
        rest_fail(c, PROBLEM_CONFLICT,
                  "this user cannot have a password; delete it, and add it with one");
    else if (user != NULL)
        call_auth(c, "UserChangePassword", &q.base);
}

static void
grant_role(struct rest_call *c)
{
    AUTH_REQUEST(UserGrantRole, USER_GRANT_ROLE);

    q.user = rest_text(c->in, "name");
    q.role = rest_text(c->in, "role");
    call_auth(c, "UserGrantRole", &q.base);
}

static void
revoke_role(struct rest_call *c)
{
    AUTH_REQUEST(UserRevokeRole, USER_REVOKE_ROLE);

    q.name = rest_text(c->in, "name");
    q.role = rest_text(c->in, "role");
    call_auth(c, "UserRevokeRole", &q.base);
}

/* --- roles -------------------------------------------------------------------------- */

static const char *
permission_name(int32_t type)
{
    switch (type) {
    case PERMISSION_READ: return "read";
    case PERMISSION_WRITE: return "write";
    case PERMISSION_READWRITE: return "readwrite";
    case PERMISSION_CALL: return "call";
    default: return NULL;
    }
}

static bool
read_permission(struct rest_call *c, struct auth_permission *out)
{
    int type = rest_choice(c->in, "op", PERMISSION_NAMES);
    struct rest_range range;

    if (!rest_explicit_range(c, c->in, &range))
        return false;
    if (type < 0) /* "delete" */
        type = PERMISSION_WRITE;
    *out = (struct auth_permission){type > PERMISSION_READWRITE ? PERMISSION_CALL : type,
                                    range.key, range.end};
    return true;
}

static void
describe_permission(struct rest_call *c, json_t *o, const struct auth_permission *p)
{
    rest_set_text(o, "op", permission_name(p->type));
    rest_set_range(c, o, (struct rest_range){p->key, p->range_end});
}

static void
add_permissions(struct rest_call *c, json_t *o, struct t4_slice role_name)
{
    const struct accounts *a = c->identity.accounts;
    const struct auth_role *role = accounts_role(a, accounts_find_role(a, role_name));
    struct auth_permission all = {PERMISSION_READWRITE, slice_of("", 1), slice_of("", 1)};

    if (slice_equal(role_name, slice_str("root")))
        describe_permission(c, rest_add(o, "permissions"), &all);
    for (size_t i = 0; role != NULL && i < role->n_permissions; i++)
        if (permission_name(role->permissions[i].type) !=
            NULL) /* others permit nothing */
            describe_permission(c, rest_add(o, "permissions"), &role->permissions[i]);
}

static void
describe_role(struct rest_call *c, json_t *o, struct t4_slice name)
{
    rest_set_bytes(o, "name", name);
    add_permissions(c, o, name);
}

static void
list_roles(struct rest_call *c)
{
    AUTH_REQUEST(RoleList, ROLE_LIST);
    const struct accounts *a = read_accounts(c, "RoleList", &q.base);

    for (size_t i = 0; a != NULL && i < accounts_n_roles(a); i++)
        describe_role(c, rest_add(c->out, "items"), accounts_role(a, i)->name);
}

static void
get_role(struct rest_call *c)
{
    AUTH_REQUEST(RoleGet, ROLE_GET);

    q.role = rest_text(c->in, "name");
    if (read_accounts(c, "RoleGet", &q.base) != NULL)
        describe_role(c, c->out, slice_str(q.role));
}

static void
add_role(struct rest_call *c)
{
    AUTH_REQUEST(RoleAdd, ROLE_ADD);

    q.name = rest_text(c->in, "name");
    if (read_accounts(c, "RoleAdd", &q.base) != NULL)
        describe_role(c, c->out, slice_str(q.name));
}

static void
delete_role(struct rest_call *c)
{
    AUTH_REQUEST(RoleDelete, ROLE_DELETE);

    q.role = rest_text(c->in, "name");
    call_auth(c, "RoleDelete", &q.base);
}

static void
grant_permission(struct rest_call *c)
{
    AUTH_REQUEST(RoleGrantPermission, ROLE_GRANT_PERMISSION);
    Authpb__Permission message = AUTHPB__PERMISSION__INIT;
    struct auth_permission p;

    if (!read_permission(c, &p))
        return;
    message.permtype = p.type;
    message.key = rest_to_pb(p.key);
    message.range_end = rest_to_pb(p.range_end);
    q.name = rest_text(c->in, "name");
    q.perm = &message;
    call_auth(c, "RoleGrantPermission", &q.base);
}

static void
revoke_permission(struct rest_call *c)
{
    AUTH_REQUEST(RoleRevokePermission, ROLE_REVOKE_PERMISSION);
    struct rest_range range;

    if (!rest_explicit_range(c, c->in, &range))
        return;
    q.role = rest_text(c->in, "name");
    q.key = rest_to_pb(range.key);
    q.range_end = rest_to_pb(range.end);
    call_auth(c, "RoleRevokePermission", &q.base);
}

/* --- logins and permission ---------------------------------------------------------- */

struct login {
    struct service_request request;
    struct rest_call *call;
};

static void
logged_in(struct service_request *r)
{
    struct rest_call *c = container_of(r, struct login, request)->call;
    const Etcdserverpb__AuthenticateResponse *m = NULL;

    if (r->node.error == ETCD_OK)
        m = rest_unpack(c, &r->node.response,
                        &etcdserverpb__authenticate_response__descriptor);
    else
        rest_fail_service(c, r->node.error, NULL);
    if (m != NULL)
        rest_set_text(c->out, "token", m->token);
    rest_finish(c);
}

/* Anybody can send logins, and each is slow, so they must not occupy the workers. */
static void
log_in(struct rest_call *c)
{
    struct login *l = owned_add(c->memory, sizeof *l);
    struct service_request *r = &l->request;

    l->call = c;
    r->op = SERVICE_AUTHENTICATE;
    r->caller = &c->caller;
    r->node.origin = c->origin;
    r->node.accounts.user = rest_bytes(c->in, "user");
    r->auth.password = rest_bytes(c->in, "password");
    r->bytes = (uint32_t)(r->node.accounts.user.len + r->auth.password.len);
    r->done = logged_in;
    rest_defer(c);
    service_submit(c->service, r);
}

static void
set_authentication(struct rest_call *c)
{
    Etcdserverpb__AuthEnableRequest on = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;
    Etcdserverpb__AuthDisableRequest off = ETCDSERVERPB__AUTH_DISABLE_REQUEST__INIT;

    if (rest_bool(c->in, "enabled"))
        call_auth(c, "AuthEnable", &on.base);
    else
        call_auth(c, "AuthDisable", &off.base);
}

static void
whoami(struct rest_call *c)
{
    const struct auth_user *user = c->identity.user;

    rest_set_bool(c->out, "auth_enabled", accounts_state(c->identity.accounts)->enabled);
    rest_set_bool(c->out, "admin", c->is_admin);
    if (c->origin.user.len > 0)
        rest_set_bytes(c->out, "user", c->origin.user);
    for (size_t i = 0; user != NULL && i < user->n_roles; i++) {
        rest_add_bytes(c->out, "roles", user->roles[i]);
        add_permissions(c, c->out, user->roles[i]);
    }
}

static void
explain(struct rest_call *c, const struct auth_user *user,
        const struct service_verdict *v)
{
    rest_set_bool(c->out, "allowed", v->allowed);
    if (!v->allowed) {
        rest_set_format(c->out, "reason", "No role of %.*s allows this.",
                        SLICE_ARGS(user->name));
    } else if (auth_user_has_role(user, slice_str("root"))) {
        rest_set_text(c->out, "role", "root");
        rest_set_text(c->out, "reason", "The role root allows everything.");
    } else if (v->role != NULL) {
        rest_set_bytes(c->out, "role", v->role->name);
        describe_permission(c, rest_object(c->out, "rule"), v->rule);
        rest_set_format(c->out, "reason", "The role %.*s has %s permission for it.",
                        SLICE_ARGS(v->role->name), permission_name(v->rule->type));
    } else {
        rest_set_text(c->out, "reason", "The auth plugin allows this.");
    }
}

static void
check_permission(struct rest_call *c)
{
    const struct auth_user *user = c->identity.user;
    struct auth_permission wanted;
    struct service_verdict verdict;
    enum etcd_error error;

    if (!read_permission(c, &wanted) ||
        (rest_has(c->in, "user") &&
         (user = find_user(c, rest_text(c->in, "user"))) == NULL))
        return;
    if (wanted.type == PERMISSION_CALL && wanted.range_end.len > 0) {
        rest_fail(c, PROBLEM_INVALID,
                  "to check a call, send the name of one function as \"key\"");
        return;
    }
    if (user == NULL) {
        rest_set_bool(c->out, "allowed", c->is_admin);
        rest_set_text(c->out, "reason",
                      c->is_admin ? "Authentication is off."
                                  : "Your certificate names an unknown user.");
        return;
    }
    error =
        service_would_permit(c->service, c->identity.accounts, user, &wanted, &verdict);
    if (error == ETCD_OK)
        explain(c, user, &verdict);
    else
        rest_fail_service(c, error, NULL);
}

/* clang-format off */
#define AS_NAME .min = 1, .max = ACCOUNT_NAME_MAX
#define AS_PASSWORD .min = 1, .max = PASSWORD_BYTES_MAX
#define AS_PERMISSION .of = permission_fields, .title = "Permission"
#define USER_NAME REQUIRED("name", TEXT, "The user.", AS_NAME)
#define ROLE_NAME(name) REQUIRED(name, TEXT, "The role.", AS_NAME)

static const struct rest_field permission_fields[] = {
    REQUIRED("op", TEXT, "What it allows. For `call`, the keys are names of functions.",
             .choices = PERMISSION_NAMES),
    INCLUDE(rest_range_fields),
    {0},
};

static const struct rest_field user_fields[] = {
    USER_NAME,
    REQUIRED("roles", TEXT, "The user's roles.", .list = true),
    REQUIRED("has_password", BOOL, "Otherwise the user needs a client certificate."),
    {0},
};

static const struct rest_field role_fields[] = {
    ROLE_NAME("name"),
    REQUIRED("permissions", OBJECT, "What it allows.", .list = true, AS_PERMISSION),
    {0},
};

const struct rest_route rest_login_routes[] = {
    ROUTE(POST, "/login", log_in, "Exchange a password for a token",
          .access = REST_PUBLIC, .scope = REST_SERVER_TOO,
          .body = FIELDS(
              REQUIRED("user", TEXT, "The user.", AS_NAME),
              REQUIRED("password", TEXT, "The password.")),
          .response = FIELDS(
              REQUIRED("token", TEXT, "Send it as `Authorization: Bearer TOKEN`."))),
    ROUTE(GET, "/whoami", whoami, "Show your name and permissions",
          .access = REST_USER, .scope = REST_SERVER_TOO,
          .response = FIELDS(
              REQUIRED("auth_enabled", BOOL, "Authentication is on."),
              OPTIONAL("user", TEXT, "Your name."),
              REQUIRED("admin", BOOL, "You may do everything."),
              REQUIRED("roles", TEXT, "Your roles.", .list = true),
              REQUIRED("permissions", OBJECT, "What they allow.",
                       .list = true, AS_PERMISSION))),
    ROUTE(POST, "/authz:check", check_permission, "Ask whether a user may do something",
          .doc = "Only root may ask about other users. For a named user, the result "
                 "assumes that authentication is on.",
          .access = REST_RIGHTS,
          .body = FIELDS(
              OPTIONAL("user", TEXT, "The user. The default is you.", AS_NAME),
              REQUIRED("op", TEXT, "The operation.", .choices = "read|write|delete|call"),
              INCLUDE(rest_range_fields)),
          .response = FIELDS(
              REQUIRED("allowed", BOOL, "The decision."),
              REQUIRED("reason", TEXT, "A sentence that explains it."),
              OPTIONAL("role", TEXT, "The role that allows it."),
              OPTIONAL("rule", OBJECT, "The permission that covers the first key.",
                       AS_PERMISSION))),
    ROUTE(PUT, "/auth", set_authentication, "Turn authentication on or off",
          .doc = "Turning it on needs a user root with the role root.",
          .body = FIELDS(REQUIRED("enabled", BOOL, "The new state."))),
    {0},
};

const struct rest_route rest_account_routes[] = {
    ROUTE(GET, "/users", list_users, "List users",
          .response = FIELDS(REQUIRED("items", OBJECT, "All users.",
                                      .list = true, .of = user_fields, .title = "User"))),
    ROUTE(POST, "/users", add_user, "Add a user",
          .body = FIELDS(
              USER_NAME,
              OPTIONAL("password", TEXT, "Leave it out for a user with a certificate.",
                       AS_PASSWORD)),
          .response = user_fields, .status = 201),
    ROUTE(GET, "/users/{name}", get_user, "Show a user",
          .doc = "Only root may see other users.",
          .access = REST_RIGHTS, .params = FIELDS(USER_NAME), .response = user_fields),
    ROUTE(DELETE, "/users/{name}", delete_user, "Delete a user",
          .params = FIELDS(USER_NAME)),
    ROUTE(PUT, "/users/{name}/password", set_password, "Change a user's password",
          .params = FIELDS(USER_NAME),
          .body = FIELDS(REQUIRED("password", TEXT, "The new password.", AS_PASSWORD))),
    ROUTE(PUT, "/users/{name}/roles/{role}", grant_role, "Give a role to a user",
          .params = FIELDS(USER_NAME, ROLE_NAME("role"))),
    ROUTE(DELETE, "/users/{name}/roles/{role}", revoke_role, "Take a role from a user",
          .params = FIELDS(USER_NAME, ROLE_NAME("role"))),

    ROUTE(GET, "/roles", list_roles, "List roles",
          .response = FIELDS(REQUIRED("items", OBJECT, "All roles.",
                                      .list = true, .of = role_fields, .title = "Role"))),
    ROUTE(POST, "/roles", add_role, "Add a role",
          .body = FIELDS(ROLE_NAME("name")), .response = role_fields, .status = 201),
    ROUTE(GET, "/roles/{name}", get_role, "Show a role",
          .doc = "Users may see their own roles, and root may see all.",
          .access = REST_RIGHTS, .params = FIELDS(ROLE_NAME("name")),
          .response = role_fields),
    ROUTE(DELETE, "/roles/{name}", delete_role, "Delete a role",
          .params = FIELDS(ROLE_NAME("name"))),
    ROUTE(POST, "/roles/{name}/permissions", grant_permission, "Grant a permission",
          .params = FIELDS(ROLE_NAME("name")), .body = permission_fields),
    ROUTE(DELETE, "/roles/{name}/permissions", revoke_permission, "Revoke a permission",
          .params = FIELDS(ROLE_NAME("name"), INCLUDE(rest_range_fields))),
    {0},
};
/* clang-format on */
