/*
 * role_command.c - t4 role add, delete, get, list, grant-permission and revoke-permission.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/parse.h"
#include "cli/auth_command.h"
#include "cli/commands.h"
#include "cli/kv_words.h"
#include "cli/target.h"
#include "server/run.h"

#define OPEN_ENDED "<open ended>"

struct range_flags {
    bool prefix, from_key;
};

/* --- permissions -------------------------------------------------------------------- */

bool
permission_type_parse(const char *word, Authpb__Permission__Type *out)
{
    int64_t type;

    /* The first three are in the API's order. */
    if (!value_parse_choice("read|write|readwrite|call", word, &type))
        return false;
    *out = type > AUTHPB__PERMISSION__TYPE__READWRITE ? AUTH_CALL
                                                      : (Authpb__Permission__Type)type;
    return true;
}

static bool
is_prefix(struct pool *pool, const Authpb__Permission *p)
{
    ProtobufCBinaryData key = p->key, end;

    range_of_prefix(pool, &key, &end);
    return p->key.len > 0 && end.len == p->range_end.len &&
           memcmp(end.data, p->range_end.data, end.len) == 0;
}

static void
print_key(const char *before, ProtobufCBinaryData key, const char *after)
{
    fputs(before, stdout);
    if (key.len > 0)
        fwrite(key.data, 1, key.len, stdout);
    fputs(after, stdout);
}

static void
print_permissions(struct pool *pool, const Etcdserverpb__AuthRoleGetResponse *r,
                  Authpb__Permission__Type type)
{
    for (size_t i = 0; i < r->n_perm; i++) {
        const Authpb__Permission *p = r->perm[i];

        if (p->permtype != type &&
            (type == AUTH_CALL || p->permtype != AUTHPB__PERMISSION__TYPE__READWRITE))
            continue;
        if (p->range_end.len == 0) {
            print_key("\t", p->key, "");
        } else if (range_is_open(slice_of_data(&p->range_end))) {
            print_key("\t[", p->key, ", " OPEN_ENDED);
        } else {
            print_key("\t[", p->key, "");
            print_key(", ", p->range_end, ")");
        }
        if (is_prefix(pool, p))
            print_key(" (prefix ", p->key, ")");
        putchar('\n');
    }
}

/* A role without such permissions prints as in etcdctl. */
static void
print_calls(struct pool *pool, const Etcdserverpb__AuthRoleGetResponse *r)
{
    for (size_t i = 0; i < r->n_perm; i++)
        if (r->perm[i]->permtype == AUTH_CALL) {
            puts("Call:");
            print_permissions(pool, r, AUTH_CALL);
            return;
        }
}

int
role_show(struct client_session *s, char *name)
{
    Etcdserverpb__AuthRoleGetRequest request = ETCDSERVERPB__AUTH_ROLE_GET_REQUEST__INIT;
    Etcdserverpb__AuthRoleGetResponse *r;

    request.role = name;
    r = auth_ask(s, &request);
    if (r == NULL)
        return s->status;
    if (s->style.form == ANSWER_SIMPLE) {
        /* Older servers list nothing for root, which may do everything. */
        const char *all =
            r->n_perm == 0 && strcmp(name, "root") == 0 ? "\t[, " OPEN_ENDED "\n" : "";

        printf("Role %s\nKV Read:\n%s", name, all);
        print_permissions(s->v->pool, r, AUTHPB__PERMISSION__TYPE__READ);
        printf("KV Write:\n%s", all);
        print_permissions(s->v->pool, r, AUTHPB__PERMISSION__TYPE__WRITE);
        print_calls(s->v->pool, r);
    } else {
        print_message(&s->style, r);
    }
    client_free_answer(r);
    return EXIT_OK;
}

/* Reads KEY [END], starting at argument `first`.  Returns the exit status. */
static int
read_range(struct invocation *v, int first, ProtobufCBinaryData *key,
           ProtobufCBinaryData *end)
{
    const struct range_flags *f = v->flags;
    struct error error = {0};

    if (range_of_words(v, first, f->prefix, f->from_key, key, end, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (key->len == 0) { /* like etcdctl: only the smallest key, whatever END is */
        range_from_key(key, end);
        end->len = 0;
    }
    return EXIT_OK;
}

/* --- subcommands -------------------------------------------------------------------- */

static int
add(struct client_session *s)
{
    Etcdserverpb__AuthRoleAddRequest request = ETCDSERVERPB__AUTH_ROLE_ADD_REQUEST__INIT;

    request.name = auth_argument(s, 0);
    return auth_change(s, &request, "Role %s created", request.name);
}

static int
delete_role(struct client_session *s)
{
    Etcdserverpb__AuthRoleDeleteRequest request =
        ETCDSERVERPB__AUTH_ROLE_DELETE_REQUEST__INIT;
    int status;

    request.role = auth_argument(s, 0);
    status = auth_change(s, &request, "Role %s deleted", request.role);
    return note_removed(s->v, s->client, status, "1 role",
                        "add the role and its permissions, and grant it again");
}

static int
get(struct client_session *s)
{
    return role_show(s, auth_argument(s, 0));
}

static int
list(struct client_session *s)
{
    Etcdserverpb__AuthRoleListRequest request =
        ETCDSERVERPB__AUTH_ROLE_LIST_REQUEST__INIT;
    Etcdserverpb__AuthRoleListResponse *r = auth_ask(s, &request);

    return r == NULL ? s->status : auth_print_names(s, r, r->roles, r->n_roles);
}

void
warn_of_star(const struct invocation *v, const char *key)
{
    if (strchr(key, '*') != NULL)
        command_warn(v,
                     "the * in \"%s\" is not a wildcard; for all keys that begin with "
                     "\"%.*s\", grant that as a prefix (--prefix)",
                     key, (int)strcspn(key, "*"), key);
}

static int
grant(struct client_session *s)
{
    Etcdserverpb__AuthRoleGrantPermissionRequest request =
        ETCDSERVERPB__AUTH_ROLE_GRANT_PERMISSION_REQUEST__INIT;
    Authpb__Permission permission = AUTHPB__PERMISSION__INIT;
    int status = read_range(s->v, 2, &permission.key, &permission.range_end);

    if (status != EXIT_OK)
        return status;
    if (!permission_type_parse(s->v->word[1], &permission.permtype))
        return misused(s->v, "valid: read, write, readwrite or call",
                       "\"%.64s\" is not a permission type", s->v->word[1]);
    request.name = auth_argument(s, 0);
    request.perm = &permission;
    warn_of_star(s->v, s->v->word[2]);
    return auth_change(s, &request, "Role %s updated", request.name);
}

static int
revoke(struct client_session *s)
{
    Etcdserverpb__AuthRoleRevokePermissionRequest r =
        ETCDSERVERPB__AUTH_ROLE_REVOKE_PERMISSION_REQUEST__INIT;
    int status = read_range(s->v, 1, &r.key, &r.range_end);
    const char *key = s->v->word[1];

    if (status != EXIT_OK)
        return status;
    r.role = auth_argument(s, 0);
    if (r.range_end.len == 0)
        return auth_change(s, &r, "Permission of key %s is revoked from role %s", key,
                           r.role);
    if (range_is_open(slice_of_data(&r.range_end)))
        return auth_change(
            s, &r, "Permission of range [%s, " OPEN_ENDED " is revoked from role %s", key,
            r.role);
    return auth_change(s, &r, "Permission of range [%s, %.*s) is revoked from role %s",
                       key, (int)r.range_end.len, (const char *)r.range_end.data, r.role);
}

static const struct flag range_flags[] = {
    SWITCH(range_flags, prefix, "prefix", "all keys that begin with KEY"),
    SWITCH(range_flags, from_key, "from-key", "all keys from KEY on"),
    FLAGS_END,
};

#define WITH_RANGE .flags = range_flags, .flags_bytes = sizeof(struct range_flags)

const struct command role_command = {
    .name = "role",
    .what = "manage roles and their permissions",
    .subcommand =
        (const struct command *const[]){
            AUTH_SUBCOMMAND(add, "add", "[--FLAG=VALUE]... ROLE", 1, 1, "create a role"),
            AUTH_SUBCOMMAND(delete_role, "delete", "[--FLAG=VALUE]... ROLE", 1, 1,
                            "delete a role"),
            AUTH_SUBCOMMAND(get, "get", "[--FLAG=VALUE]... ROLE", 1, 1,
                            "show a role's permissions"),
            AUTH_SUBCOMMAND(list, "list", "[--FLAG=VALUE]...", 0, 0, "list the roles"),
            AUTH_SUBCOMMAND(grant, "grant-permission",
                            "[--FLAG=VALUE]... ROLE TYPE KEY [END]", 3, 4,
                            "let a role read or write keys", WITH_RANGE,
                            .text = "TYPE is read, write, readwrite or call.  With call, "
                                    "KEY is a function.\n"),
            AUTH_SUBCOMMAND(revoke, "revoke-permission",
                            "[--FLAG=VALUE]... ROLE KEY [END]", 2, 3,
                            "revoke a permission from a role", WITH_RANGE),
            NULL},
};
