/*
 * rbac.c - the descriptor of the rbac plugin, and its setting.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "rbac.h"

static const struct t4_option options[] = {
    {"bcrypt_cost", T4_OPTION_INT, 0, "10", "4", "31",
     "cost of new password hashes; each step doubles the time of a login"},
};

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct rbac *p = host->alloc(host, sizeof *p);

    if (p == NULL)
        return host->fail(call, T4_E_NOMEM, "out of memory", NULL, NULL);
    *p = (struct rbac){host, (unsigned long)values->value[0].number};
    *plugin = p;
    return T4_OK;
}

static void
unload(void *plugin)
{
    struct rbac *p = plugin;

    p->host->free(p->host, p);
}

static const struct t4_auth_ops ops = {
    .size = sizeof ops,
    .min_minor = 2,
    .hash_password = rbac_hash_password,
    .authenticate = rbac_authenticate,
    .rights_open = rbac_rights_open,
    .rights_close = rbac_rights_close,
    .authorize = rbac_authorize,
    .extent = rbac_extent,
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_role roles[] = {
        {.kind = T4_ROLE_AUTH, .name = "rbac", .ops = &ops}};
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("rbac", "0.1.0", 6),
        .license = "Apache-2.0",
        .summary = "etcd's access control: bcrypt passwords, roles with ranges of keys",
        .options = options,
        .n_options = sizeof options / sizeof options[0],
        .roles = roles,
        .n_roles = 1,
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
