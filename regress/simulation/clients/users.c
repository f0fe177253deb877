/*
 * users.c - a permission counts on every server from the moment of its grant or revocation.
 *
 * A server that cannot know must say "no leader", so that its client tries another one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "clients/clients.h"

static char token[TOKEN_BYTES]; /* of the user ann, whose role has the same name */

static void
add_user(const char *name)
{
    Etcdserverpb__AuthUserAddRequest user = ETCDSERVERPB__AUTH_USER_ADD_REQUEST__INIT;
    Etcdserverpb__AuthRoleAddRequest role = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;
    Etcdserverpb__AuthUserGrantRoleRequest grant =
        ETCDSERVERPB__AUTH_USER_GRANT_ROLE_REQUEST__INIT;

    user.name = role.name = grant.user = grant.role = field_of(name);
    user.password = field_of(PASSWORD);
    ask_or_fail("Auth/UserAdd", &user);
    ask_or_fail("Auth/RoleAdd", &role);
    ask_or_fail("Auth/UserGrantRole", &grant);
}

void
users_set_up(void)
{
    Etcdserverpb__AuthEnableRequest enable = ETCDSERVERPB__AUTH_ENABLE_REQUEST__INIT;

    add_user("root");
    add_user("ann");
    ask_or_fail("Auth/AuthEnable", &enable);
    clients.has_auth = true;
}

void
users_check_stranger(struct server *s)
{
    struct call c = {.server = s, .token = ""};

    if (clients.has_auth && get(&c, &(struct reading){.span = span_of_key("/u/")}, false))
        sim_fail("wrongly-allowed", "%s has no token", c.name);
}

static bool
set_permission(const char *key, bool allows)
{
    Authpb__Permission permission = AUTHPB__PERMISSION__INIT;
    Etcdserverpb__AuthRoleGrantPermissionRequest grant =
        ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST__INIT;
    Etcdserverpb__AuthRoleRevokePermissionRequest revoke =
        ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST__INIT;
    struct call c = {.server = client_server()};

    permission.permtype = AUTHPB__PERMISSION__TYPE__READWRITE;
    permission.key = revoke.key = bytes_of(key);
    grant.name = revoke.role = field_of("ann");
    grant.perm = &permission;
    return (allows ? ask(&c, "Auth/RoleGrantPermission", &grant)
                   : ask(&c, "Auth/RoleRevokePermission", &revoke)) != NULL;
}

static void
try_key(struct span key, bool is_allowed, uint64_t since)
{
    unsigned first = (unsigned)sim_below(world.n_servers);

    for (unsigned i = 0; i < world.n_servers; i++) {
        /* Long enough for a server to stop waiting for a leader. */
        struct call c = {.server = world.servers[(first + i) % world.n_servers],
                         .patience_ns = 6 * SECOND + 2 * world.election_ns,
                         .token = token};

        if (sim_percent(50))
            get(&c, &(struct reading){.span = key}, false);
        else
            delete_span(&c, key);
        if (c.code == CODE_UNAUTHENTICATED)
            token[0] = '\0';
        if (c.code == (is_allowed ? CODE_DENIED : CODE_OK) && !may_have_lost(since))
            sim_fail(is_allowed ? "wrongly-denied" : "wrongly-allowed", "%s of %s",
                     c.name, key.key);
        if (c.code == CODE_OK || c.code == CODE_DENIED)
            sim_count("checked permissions");
    }
}

void
permission_step(struct server *home)
{
    static unsigned n_keys;
    struct span key = span_of_key("/u/%u", ++n_keys);
    uint64_t began = sim_now();

    (void)home;
    if ((token[0] == '\0' && !log_in(client_server(), "ann", token)) ||
        !set_permission(key.key, true))
        return;
    nap(0, SIM_PICK(uint64_t, 0, 1000));
    try_key(key, true, began);
    if (!set_permission(key.key, false))
        return;
    nap(0, SIM_PICK(uint64_t, 0, 1000));
    try_key(key, false, began);
}
