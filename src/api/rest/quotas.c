/*
 * quotas.c - the quotas of users, roles and prefixes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/route.h"
#include "pb/t4pb/quota.pb-c.h"

static const T4__V1__QuotaResponse *
call_quota(struct rest_call *c, const char *method, const ProtobufCMessage *request)
{
    return rest_rpc(c, method, request, &t4__v1__quota_response__descriptor);
}

static void
describe_quota(json_t *out, const T4__V1__QuotaItem *q)
{
    static const char *const lists[] = {
        [QUOTA_PREFIX] = "prefixes", [QUOTA_ROLE] = "roles", [QUOTA_USER] = "users"};
    enum quota_subject subject = quota_subject_named(slice_str(q->subject));
    json_t *o = rest_add(out, lists[subject]);

    rest_set_bytes(o, subject == QUOTA_PREFIX ? "prefix" : "name", rest_from_pb(q->name));
    for (size_t i = 0; i < q->n_limits; i++) {
        const T4__V1__QuotaLimit *l = q->limits[i];

        rest_set_int(o, l->name, l->limit);
        if (subject == QUOTA_USER)
            rest_set_int(rest_object(o, "used"), l->name, l->used);
        else if (subject == QUOTA_PREFIX && l->used >= 0)
            rest_set_int(o, "used_bytes", l->used);
        else if (subject == QUOTA_PREFIX)
            rest_set_bool(o, "counting", true);
    }
}

static void
list_quotas(struct rest_call *c)
{
    T4__V1__QuotaListRequest q = T4__V1__QUOTA_LIST_REQUEST__INIT;
    const T4__V1__QuotaResponse *m = call_quota(c, "/t4.v1.Quota/List", &q.base);

    for (size_t i = 0; m != NULL && i < m->n_quotas; i++)
        describe_quota(c->out, m->quotas[i]);
}

static ProtobufCBinaryData
name_of(const struct rest_call *c)
{
    return rest_to_pb(rest_bytes(c->in, rest_has(c->in, "name") ? "name" : "prefix"));
}

static void
set_quota(struct rest_call *c, enum quota_subject subject)
{
    T4__V1__QuotaSetRequest q = T4__V1__QUOTA_SET_REQUEST__INIT;
    T4__V1__QuotaLimit limit[QUOTA_LIMITS], *limits[QUOTA_LIMITS];

    q.subject = (char *)(uintptr_t)quota_subject_names[subject];
    q.name = name_of(c);
    q.limits = limits;
    for (unsigned i = 0; i < QUOTA_LIMITS; i++) {
        if (!rest_has(c->in, quota_limit_names[i]))
            continue;
        t4__v1__quota_limit__init(&limit[i]);
        limit[i].name = (char *)(uintptr_t)quota_limit_names[i];
        limit[i].limit = rest_int(c->in, limit[i].name);
        limits[q.n_limits++] = &limit[i];
    }
    call_quota(c, "/t4.v1.Quota/Set", &q.base);
}

static void
remove_quota(struct rest_call *c, enum quota_subject subject)
{
    T4__V1__QuotaRemoveRequest q = T4__V1__QUOTA_REMOVE_REQUEST__INIT;

    q.subject = (char *)(uintptr_t)quota_subject_names[subject];
    q.name = name_of(c);
    call_quota(c, "/t4.v1.Quota/Remove", &q.base);
}

/* Each route needs a handler of its own name. */
#define HANDLERS(name, subject)                                                          \
    static void set_##name##_quota(struct rest_call *c)                                  \
    {                                                                                    \
        set_quota(c, subject);                                                           \
    }                                                                                    \
    static void remove_##name##_quota(struct rest_call *c)                               \
    {                                                                                    \
        remove_quota(c, subject);                                                        \
    }
HANDLERS(user, QUOTA_USER)
HANDLERS(role, QUOTA_ROLE)
HANDLERS(prefix, QUOTA_PREFIX)

/* clang-format off */
#define AS_NAME .min = 1, .max = ACCOUNT_NAME_MAX
#define USER_NAME REQUIRED("name", TEXT, "The user.", AS_NAME)
#define ROLE_NAME REQUIRED("name", TEXT, "The role.", AS_NAME)
#define PREFIX REQUIRED("prefix", BYTES, "The prefix. It may contain slashes.", AS_NAME)
#define LIMIT REQUIRED("bytes", INT, "The limit for all its keys and values together.", \
                       .max = QUOTA_VALUE_MAX)

static const struct rest_field limit_fields[] = {
    OPTIONAL("requests_per_second", INT, "Requests a second, on each server.",
             .min = 1, .max = QUOTA_VALUE_MAX),
    OPTIONAL("leases", INT, "Leases, in the whole cluster.", .max = QUOTA_VALUE_MAX),
    OPTIONAL("watchers", INT, "Watchers, on each server.", .max = QUOTA_VALUE_MAX),
    {0},
};

static const struct rest_field user_fields[] = {
    USER_NAME,
    INCLUDE(limit_fields),
    REQUIRED("used", OBJECT, "The current use of each limit, as this server sees it.",
             .of = limit_fields),
    {0},
};

static const struct rest_field role_fields[] = {ROLE_NAME, INCLUDE(limit_fields), {0}};

static const struct rest_field prefix_fields[] = {
    PREFIX,
    LIMIT,
    OPTIONAL("used_bytes", INT, "The current use. Missing while `counting`."),
    REQUIRED("counting", BOOL, "The leader is still adding up the keys."),
    {0},
};

const struct rest_route rest_quota_routes[] = {
    ROUTE(GET, "/quotas", list_quotas, "List quotas and their use",
          .roles = ROLE_MONITOR,
          .response = FIELDS(
              REQUIRED("users", OBJECT, "The users with a quota of their own.",
                       .list = true, .of = user_fields, .title = "UserQuota"),
              REQUIRED("roles", OBJECT, "The roles with a quota.",
                       .list = true, .of = role_fields, .title = "RoleQuota"),
              REQUIRED("prefixes", OBJECT, "The prefixes with a quota.",
                       .list = true, .of = prefix_fields, .title = "PrefixQuota"))),
    ROUTE(PUT, "/quotas/users/{name}", set_user_quota, "Set a user's quota",
          .doc = "It replaces all limits of the user. The roles supply those that are left out.",
          .params = FIELDS(USER_NAME), .body = limit_fields, .needs_body = true),
    ROUTE(DELETE, "/quotas/users/{name}", remove_user_quota, "Remove a user's quota",
          .params = FIELDS(USER_NAME)),
    ROUTE(PUT, "/quotas/roles/{name}", set_role_quota, "Set a role's quota",
          .doc = "It replaces all limits of the role. They apply to each member separately.",
          .params = FIELDS(ROLE_NAME), .body = limit_fields, .needs_body = true),
    ROUTE(DELETE, "/quotas/roles/{name}", remove_role_quota, "Remove a role's quota",
          .params = FIELDS(ROLE_NAME)),
    ROUTE(PUT, "/quotas/prefixes/{prefix*}", set_prefix_quota, "Set a prefix's quota",
          .params = FIELDS(PREFIX), .body = FIELDS(LIMIT)),
    ROUTE(DELETE, "/quotas/prefixes/{prefix*}", remove_prefix_quota,
          "Remove a prefix's quota", .params = FIELDS(PREFIX)),
    {0},
};
/* clang-format on */
