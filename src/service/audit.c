/*
 * audit.c - describes the decisions of permit.c as lines of the audit log.
 *
 * A line has names and keys.  Nothing here reads a value, a password, a token or the
 * arguments of a script.
 *
 * No check is ever left out, or padding could hide a key.  Instead, keys are shortened
 * once a line is long, and in refusals, which anybody can cause.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/json_writer.h"
#include "base/usage/usage.h"
#include "data/script/header.h"
#include "format/codec/codec.h"
#include "service/operation_int.h"
#include "service/predefined.h"
#include "service/service_int.h"

#define TEXT_BYTES_MAX 16384u /* the longest key that can be stored */
#define SHORT_BYTES 256u
#define FULL_CHECKS_BYTES (1u << 20) /* later checks of the same line are shortened */
#define MODULES_MAX 1024u            /* no valid load has more */

static const char *const accounts_names[] = {
    [ACCOUNTS_STATUS] = "AuthStatus",
    [ACCOUNTS_USER_GET] = "UserGet",
    [ACCOUNTS_USER_LIST] = "UserList",
    [ACCOUNTS_ROLE_GET] = "RoleGet",
    [ACCOUNTS_ROLE_LIST] = "RoleList",
    [ACCOUNTS_QUOTA_LIST] = "QuotaList",
    [ACCOUNTS_QUOTA_SET] = "QuotaSet",
    [ACCOUNTS_QUOTA_REMOVE] = "QuotaRemove",
    [ACCOUNTS_ENABLE] = "AuthEnable",
    [ACCOUNTS_DISABLE] = "AuthDisable",
    [ACCOUNTS_USER_ADD] = "UserAdd",
    [ACCOUNTS_USER_DELETE] = "UserDelete",
    [ACCOUNTS_USER_CHANGE_PASSWORD] = "UserChangePassword",
    [ACCOUNTS_USER_RESET_PASSWORD] = "UserChangePassword",
    [ACCOUNTS_USER_GRANT_ROLE] = "UserGrantRole",
    [ACCOUNTS_USER_REVOKE_ROLE] = "UserRevokeRole",
    [ACCOUNTS_ROLE_ADD] = "RoleAdd",
    [ACCOUNTS_ROLE_DELETE] = "RoleDelete",
    [ACCOUNTS_ROLE_GRANT_PERMISSION] = "RoleGrantPermission",
    [ACCOUNTS_ROLE_REVOKE_PERMISSION] = "RoleRevokePermission",
    [ACCOUNTS_REVOKE_TOKENS] = "RevokeTokens",
    [ACCOUNTS_UNDO_REVOCATION] = "UndoRevocation",
};

static const char *const script_names[] = {
    [SCRIPT_CALL] = "Call",
    [SCRIPT_LOAD] = "Load",
    [SCRIPT_LIST] = "List",
    [SCRIPT_GET] = "Get",
    [SCRIPT_ROLLBACK] = "Rollback",
    [SCRIPT_REMOVE] = "Remove",
    [SCRIPT_SET_TRIGGER] = "SetTrigger",
    [SCRIPT_LOADS] = "Loads",
    [SCRIPT_ROLLBACK_LOAD] = "RollbackLoad",
    [SCRIPT_ERRORS] = "Errors",
    [SCRIPT_RUNNING] = "Running",
    [SCRIPT_KILL] = "Kill",
};

static struct t4_slice
tenant_of(const struct service *s)
{
    return s->options.is_guest ? usage_account_name(usage_tenant(s->clients))
                               : slice_str("");
}

/* Moving the lead stays possible, because it is a way out. */
bool
audit_stops(const struct service *s, const struct service_request *r)
{
    return s->options.auth.audit_stops_writes && !operation_is(r, OP_READ_ONLY) &&
           r->op != SERVICE_MOVE_LEADER &&
           (audit_file_is_failing(s->options.audit) ||
            audit_file_is_crowded(s->options.audit, tenant_of(s)));
}

/* --- members of a JSON object ------------------------------------------------------- */

/* Adds the hash of the whole text, which tells apart keys with the same beginning. */
static struct t4_slice
shorten(struct buffer *out, const char *name, struct t4_slice text, size_t max)
{
    uint8_t hash[SHA256_BYTES];
    char member[32], hex[2 * SHA256_BYTES + 1];

    sha256(text, hash);
    sha256_hex(hash, hex);
    snprintf(member, sizeof member, "%s_sha256", name);
    jw_text(out, member, hex);
    for (int i = 0; i < 3 && (text.data[max] & 0xc0) == 0x80; i++)
        max--; /* not within a character */
    return slice_of(text.data, max);
}

static void
add_bytes(struct buffer *out, const char *name, struct t4_slice text, size_t max)
{
    if (text.len == 0)
        return;
    if (text.len > max)
        text = shorten(out, name, text, max);
    jw_string_or_bytes(out, name, text);
}

static void
add_text(struct buffer *out, const char *name, const char *text)
{
    if (text != NULL)
        add_bytes(out, name, slice_str(text), SHORT_BYTES);
}

/*
 * No store accepts a URL with credentials, but we see it first.  A password may contain a slash.
 * Any other '@' belongs to the prefix, and must not hide the bucket.
 */
static void
add_store(struct buffer *out, const char *url, size_t max)
{
    const char *host, *at;
    struct buffer shown = {0};

    if (url == NULL || url[0] == '\0')
        return;
    host = strstr(url, "://");
    host = host != NULL ? host + strlen("://") : url;
    at = strrchr(host, '@');
    buffer_append(&shown, url, (size_t)(host - url));
    if (at != NULL && strcspn(host, ":@") < strcspn(host, "/")) {
        buffer_append_text(&shown, "***");
        host = at;
    }
    buffer_append(&shown, host, strcspn(host, "?"));
    if (strchr(host, '?') != NULL)
        buffer_append_text(&shown, "?***");
    add_bytes(out, "store", buffer_slice(&shown), max);
    buffer_free(&shown);
}

static void
add_range(struct buffer *out, struct t4_slice key, struct t4_slice end, size_t max)
{
    add_bytes(out, "key", key, max);
    add_bytes(out, "range_end", end, max);
}

static const char *
type_name(int32_t type)
{
    switch (type) {
    case PERMISSION_READ: return "read";
    case PERMISSION_WRITE: return "write";
    case PERMISSION_READWRITE: return "readwrite";
    case PERMISSION_CALL: return "call";
    case AUDIT_ADMIN:
    case AUDIT_PREDEFINED: return "admin";
    default: return "unknown";
    }
}

static void
add_permission(struct buffer *out, const struct auth_permission *p, size_t max)
{
    jw_object(out, "permission");
    jw_text(out, "access", type_name(p->type));
    add_range(out, p->key, p->range_end, max);
    jw_object_end(out);
}

/* A limit that the request removes is null. */
static void
add_quota(struct buffer *out, const struct quota *q, bool with_limits, size_t max)
{
    if (q->subject >= QUOTA_SUBJECTS)
        return;
    jw_object(out, "quota");
    jw_text(out, "subject", quota_subject_names[q->subject]);
    add_bytes(out, "name", q->name, max);
    for (unsigned i = 0; with_limits && i < QUOTA_LIMITS; i++) {
        if (q->limit[i] == QUOTA_UNCHANGED || !quota_limit_applies(q->subject, i))
            continue;
        if (q->limit[i] == QUOTA_NONE)
            jw_null(out, quota_limit_names[i]);
        else
            jw_unsigned(out, quota_limit_names[i], q->limit[i]);
    }
    jw_object_end(out);
}

/* --- checks ------------------------------------------------------------------------- */

static bool
grants(const struct auth_permission *p, const struct auth_permission *need)
{
    bool is_keys = need->type == PERMISSION_READ || need->type == PERMISSION_WRITE;

    return (p->type == need->type || (is_keys && p->type == PERMISSION_READWRITE)) &&
           range_contains(p->key, p->range_end, need->key);
}

bool
audit_find_rule(const struct accounts *a, const struct auth_user *user,
                const struct auth_permission *need, struct service_verdict *out)
{
    for (size_t i = 0; i < user->n_roles; i++) {
        const struct auth_role *role =
            accounts_role(a, accounts_find_role(a, user->roles[i]));

        for (size_t k = 0; role != NULL && k < role->n_permissions; k++) {
            if (!grants(&role->permissions[k], need))
                continue;
            out->role = role;
            out->rule = &role->permissions[k];
            return true;
        }
    }
    return false;
}

static void
add_rule(struct buffer *out, const struct accounts *a, const struct auth_user *user,
         const struct auth_permission *need)
{
    struct service_verdict found;

    if (auth_user_has_role(user, slice_str("root"))) {
        add_text(out, "rule", "root");
    } else if (audit_find_rule(a, user, need, &found)) {
        add_text(out, "rule", "role");
        add_bytes(out, "role", found.role->name, TEXT_BYTES_MAX);
        add_permission(out, found.rule, TEXT_BYTES_MAX);
    } else {
        add_text(out, "rule", "auth plugin");
    }
}

void
audit_check(struct buffer *checks, const struct accounts *a, const struct auth_user *user,
            struct auth_permission need, bool allowed)
{
    bool in_full = allowed && checks->len < FULL_CHECKS_BYTES;

    jw_object(checks, NULL);
    jw_text(checks, "access", type_name(need.type));
    if (need.type == AUDIT_PREDEFINED) {
        add_text(checks, "rule", "role");
        add_bytes(checks, "role", need.key, SHORT_BYTES);
        jw_object_end(checks);
        return;
    }
    add_range(checks, need.key, need.range_end, in_full ? TEXT_BYTES_MAX : SHORT_BYTES);
    if (!allowed)
        add_text(checks, "rule", "none");
    else if (in_full && user == NULL)
        add_text(checks, "rule", "auth off");
    else if (in_full)
        add_rule(checks, a, user, &need);
    jw_object_end(checks);
}

/* --- lines -------------------------------------------------------------------------- */

static void
add_modules(struct buffer *out, const struct script_request *r)
{
    jw_array(out, "modules");
    for (size_t i = 0; i < r->n_strings && i < MODULES_MAX; i++) {
        struct script_header header;
        struct buffer room = {0};
        struct error unused;

        if (script_header_parse(script_source_clean(r->strings[i], &room), &header,
                                &unused) == T4_OK)
            jw_string(out, NULL, header.name);
        buffer_free(&room);
    }
    jw_array_end(out);
}

static void
add_script(struct buffer *out, const struct script_request *r, size_t max)
{
    static const char *const modes[] = {
        [TRIGGER_ON] = "on", [TRIGGER_OFF] = "off", [TRIGGER_LOG_ONLY] = "log"};

    add_text(out, "action", script_names[r->op]);
    add_bytes(out, "name", r->name, max);
    if (r->prune)
        jw_bool(out, "prune", true);
    if (r->op == SCRIPT_ROLLBACK_LOAD && r->number != 0)
        jw_number(out, "load", r->number);
    if (r->op == SCRIPT_SET_TRIGGER && (uint32_t)r->mode <= TRIGGER_LOG_ONLY)
        add_text(out, "mode", modes[r->mode]);
}

/* Without any of the first three, it is the present. */
static void
add_forgetting(struct buffer *out, const struct travel_request *q)
{
    if (q->at.revision > 0)
        jw_number(out, "revision", q->at.revision);
    if (q->at.time_ms > 0)
        jw_number(out, "time_ms", q->at.time_ms);
    add_text(out, "mark", q->at_mark);
    if (q->force)
        jw_bool(out, "with_unapplied", true);
}

static void
add_subject(struct buffer *out, const struct service_request *r, size_t max)
{
    const struct node_request *n = &r->node;

    switch (r->op) {
    case SERVICE_ACCOUNTS:
        add_text(out, "action", accounts_names[n->accounts.op]);
        add_bytes(out, "name", n->accounts.user, max);
        add_bytes(out, "role", n->accounts.role, max);
        if (n->accounts.permission != NULL)
            add_permission(out, n->accounts.permission, max);
        if (n->accounts.quota != NULL)
            add_quota(out, n->accounts.quota, n->accounts.op == ACCOUNTS_QUOTA_SET, max);
        break;
    case SERVICE_DISCONNECT:
        add_bytes(out, "name", r->usage.user, max);
        add_bytes(out, "address", r->usage.address, max);
        break;
    case SERVICE_RESEED:
    case SERVICE_DATABASE:
        add_text(out, "action", r->database.action);
        add_text(out, "name", r->database.name);
        add_store(out, r->database.store, max);
        break;
    case SERVICE_REST: add_text(out, "action", r->rest.action); break;
    case SERVICE_SCRIPT: add_script(out, &n->script, max); break;
    case SERVICE_TRAVEL:
        add_text(out, "action", travel_op_name(r->travel.request->op));
        add_text(out, "name", r->travel.request->branch);
        add_text(out, "other", r->travel.request->other);
        add_store(out, r->travel.request->from_store, max);
        add_range(out, r->travel.request->key, r->travel.request->range_end, max);
        add_bytes(out, "object", r->travel.request->object, max);
        add_bytes(out, "namespace", r->travel.request->name_space, max);
        if (r->travel.request->op == TRAVEL_FORGET)
            add_forgetting(out, r->travel.request);
        if (r->travel.request->expires_ms > 0)
            jw_number(out, "expires_ms", r->travel.request->expires_ms);
        if (r->travel.request->never_expires)
            jw_bool(out, "never_expires", true);
        break;
    case SERVICE_LEASE_REVOKE:
    case SERVICE_LEASE_KEEPALIVE:
    case SERVICE_LEASE_TIME_TO_LIVE:
        jw_printf(out, "lease", "%" PRIx64, (uint64_t)n->lease.id);
        break;
    case SERVICE_MEMBER_REMOVE:
    case SERVICE_MEMBER_UPDATE:
    case SERVICE_MEMBER_PROMOTE:
        jw_printf(out, "member", "%" PRIx64, r->member.id);
        break;
    case SERVICE_COMPACT: jw_number(out, "revision", n->compact.revision); break;
    default: break;
    }
    if (n->dry_run || (r->op == SERVICE_TRAVEL && r->travel.request->dry_run))
        jw_bool(out, "dry_run", true);
    if (n->no_triggers)
        jw_bool(out, "skip_triggers", true);
}

void
audit_decision(const struct service *s, const struct service_request *r,
               struct t4_slice user, struct t4_slice checks, enum etcd_error refusal)
{
    struct buffer line = {0};

    if (s->options.audit == NULL || r->caller == NULL ||
        (!s->options.auth.audit_reads && refusal == ETCD_OK &&
         operation_is(r, OP_READ_ONLY) && !operation_is(r, OP_ALWAYS_AUDITED)))
        return;
    add_text(&line, "database", s->options.database);
    jw_text(&line, "request", service_op_name(r->op));
    add_subject(&line, r, refusal == ETCD_OK ? TEXT_BYTES_MAX : SHORT_BYTES);
    /* Only a permitted load may make us parse sources. */
    if (r->op == SERVICE_SCRIPT && r->node.script.op == SCRIPT_LOAD && refusal == ETCD_OK)
        add_modules(&line, &r->node.script);
    add_bytes(&line, "user", user, TEXT_BYTES_MAX);
    add_text(&line, "client", r->caller->peer->host);
    add_text(&line, "certificate", r->caller->peer->common_name);
    add_bytes(&line, "request_id", r->node.origin.request_id, SHORT_BYTES);
    if (r->is_forwarded)
        jw_bool(&line, "forwarded", true);
    jw_bool(&line, "allowed", refusal == ETCD_OK);
    if (refusal != ETCD_OK)
        add_text(&line, "error", etcd_error_text(refusal));
    if (checks.len >= FULL_CHECKS_BYTES)
        jw_bool(&line, "truncated", true);
    jw_array(&line, "checks");
    buffer_append_slice(&line, checks);
    jw_array_end(&line);
    audit_file_append(s->options.audit, tenant_of(s), buffer_slice(&line));
    buffer_free(&line);
}
