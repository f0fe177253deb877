/*
 * ndjson_read.c - reads what t4 export wrote.  ref/t4-export.md describes the lines.
 *
 * People edit these files, so an unknown field is an error rather than a lost value.
 * Errors never quote a value, which may be a secret.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/encode.h"
#include "base/env/text.h"
#include "tools/transfer/transfer_int.h"

/* JSON may need six bytes for each byte of the largest value. */
#define LINE_BYTES_MAX (200u << 20)
/* A parsed value takes about 100 bytes.  This allows a role with 250,000 permissions. */
#define LINE_VALUES_MAX 1000000u
#define REQUIRED (-1)

/* Once `status` is an error, the field readers keep it and return empty values. */
struct parser {
    struct draft *draft;
    json_t *taken; /* keeps the current line's fields alive */
    struct buffer decoded, list;
    int64_t records;
    bool begun, ended, has_auth;
    t4_status status;
    struct error *error;
};

/* --- fields ------------------------------------------------------------------------- */

static void
reject(struct parser *p, const char *name, const char *why)
{
    int n = 0;

    while (n < 40 && name[n] >= ' ' && name[n] <= '~')
        n++;
    if (p->status == T4_OK)
        p->status = error_set(p->error, T4_E_INVALID, "\"%.*s\" %s", n, name, why);
}

/* Removes a field, so that only unknown ones remain in the end. */
static json_t *
take(struct parser *p, json_t *object, const char *name)
{
    json_t *value = json_object_get(object, name);

    if (value != NULL) {
        json_array_append(p->taken, value);
        json_object_del(object, name);
    }
    return value;
}

static bool
is_complete(struct parser *p, json_t *object)
{
    if (json_object_size(object) > 0)
        reject(p, json_object_iter_key(json_object_iter(object)), "is not expected here");
    return p->status == T4_OK;
}

static int64_t
number(struct parser *p, json_t *object, const char *name, int64_t fallback, int64_t most)
{
    json_t *value = take(p, object, name);
    int64_t n = json_integer_value(value), least = fallback == REQUIRED;
    char why[80];

    if (value == NULL && fallback != REQUIRED)
        return fallback;
    if (json_is_integer(value) && n >= least && n <= most)
        return n;
    snprintf(why, sizeof why, "must be an integer from %" PRId64 " to %" PRId64, least,
             most);
    reject(p, name, value == NULL ? "is missing" : why);
    return 0;
}

static bool
boolean(struct parser *p, json_t *object, const char *name)
{
    json_t *value = take(p, object, name);

    if (!json_is_boolean(value))
        reject(p, name, "must be true or false");
    return json_is_true(value);
}

static json_t *
array(struct parser *p, json_t *object, const char *name)
{
    json_t *value = take(p, object, name);

    if (!json_is_array(value))
        reject(p, name, "must be an array");
    buffer_clear(&p->list);
    return value;
}

/* Reads NAME or NAME_base64. */
static struct t4_slice
bytes(struct parser *p, json_t *object, const char *name)
{
    json_t *value = take(p, object, name);
    char other[32];

    if (value != NULL) {
        if (!json_is_string(value))
            reject(p, name, "must be a string");
        return slice_of_json(value);
    }
    snprintf(other, sizeof other, "%s_base64", name);
    value = take(p, object, other);
    buffer_clear(&p->decoded);
    buffer_reserve(&p->decoded, 1);
    if (value == NULL)
        reject(p, name, "is missing");
    else if (!json_is_string(value) || !base64_decode(&p->decoded, slice_of_json(value)))
        reject(p, other, "must be standard base64 with padding");
    value = json_stringn_nocheck((const char *)p->decoded.data, p->decoded.len);
    if (json_array_append_new(p->taken, value) == 0)
        return slice_of_json(value);
    reject(p, other, "does not fit into memory");
    return slice_str("");
}

/* A string, because jq and JavaScript round large numbers. */
static int64_t
lease_id(struct parser *p, json_t *object, const char *name)
{
    json_t *value = take(p, object, name);
    const char *text = json_string_value(value);
    size_t n = json_string_length(value);

    if (n >= 1 && n <= 16 && strspn(text, "0123456789abcdefABCDEF") == n)
        return (int64_t)strtoull(text, NULL, 16);
    if (value != NULL)
        reject(p, name, "must be a string of up to 16 hexadecimal digits");
    return 0;
}

static bool
is_word(const json_t *value, const char *word)
{
    return slice_equal(slice_of_json(value), slice_str(word));
}

/* --- lines -------------------------------------------------------------------------- */

static void
read_header(struct parser *p, json_t *line, const json_t *type)
{
    p->begun = true;
    if (!is_word(type, NDJSON_TYPE)) {
        p->status =
            error_set(p->error, T4_E_INVALID, "the header of t4 export is missing");
        if (json_object_get(line, "term") != NULL)
            error_hint(p->error,
                       "t4 wal export shows only part of a database; use t4 export");
    }
    if (number(p, line, "format", REQUIRED, INT64_MAX) > NDJSON_FORMAT)
        reject(p, "format", "needs a newer t4");
    p->draft->revision = number(p, line, "revision", REQUIRED, REVISION_HIGHEST);
    p->draft->compacted = number(p, line, "compact_revision", 0, p->draft->revision);
}

static void
read_end(struct parser *p, json_t *line)
{
    int64_t records = number(p, line, "records", p->records, INT64_MAX);

    p->ended = true;
    if (is_complete(p, line) && records != p->records) {
        error_set(p->error, T4_E_INVALID,
                  "the export had %" PRId64 " records, but the file has %" PRId64,
                  records, p->records);
        p->status = error_hint(
            p->error, "if you added or removed lines, remove \"records\" from this one");
    }
}

static void
read_version(struct parser *p, json_t *line, bool tombstone)
{
    struct revisions_record r = {.tombstone = tombstone, .kv.key = bytes(p, line, "key")};

    r.kv.mod_revision = number(p, line, "revision", REQUIRED, p->draft->revision);
    r.sub = (uint32_t)number(p, line, "sub", 0, UINT32_MAX);
    if (!tombstone) {
        r.kv.value = bytes(p, line, "value");
        r.kv.create_revision =
            number(p, line, "create_revision", REQUIRED, r.kv.mod_revision);
        r.kv.version = number(p, line, "version", REQUIRED, REVISION_HIGHEST);
        r.kv.lease = lease_id(p, line, "lease");
        r.is_by_trigger = json_object_get(line, "by_trigger") != nullptr &&
                          boolean(p, line, "by_trigger");
    }
    if (is_complete(p, line))
        p->status = draft_add_version(p->draft, &r, p->error);
}

static void
read_lease(struct parser *p, json_t *line)
{
    struct lease_record lease = {.id = lease_id(p, line, "id")};

    lease.ttl = number(p, line, "ttl", REQUIRED, INT64_MAX);
    lease.remaining = number(p, line, "remaining", lease.ttl, lease.ttl);
    if (is_complete(p, line))
        p->status = draft_add_lease(p->draft, lease, p->error);
}

static void
read_auth(struct parser *p, json_t *line)
{
    if (p->has_auth)
        reject(p, "auth", "appears twice");
    p->has_auth = true;
    p->draft->auth.enabled = boolean(p, line, "enabled");
    p->draft->auth.revision =
        (uint64_t)number(p, line, "auth_revision", REQUIRED, REVISION_HIGHEST);
}

static void
read_user(struct parser *p, json_t *line)
{
    struct auth_user user = {.name = bytes(p, line, "name")};
    json_t *roles = array(p, line, "roles");

    user.password_hash = bytes(p, line, "password_hash");
    user.no_password = boolean(p, line, "no_password");
    for (; user.n_roles < json_array_size(roles); user.n_roles++) {
        json_t *role = json_array_get(roles, user.n_roles);
        struct t4_slice name = bytes(p, role, "name");

        if (!is_complete(p, role))
            return;
        buffer_append(&p->list, &name, sizeof name);
    }
    user.roles = (void *)p->list.data;
    if (is_complete(p, line))
        p->status = draft_add_user(p->draft, user, p->error);
}

/* etcd stores any number as a type. */
static int32_t
permission_type(struct parser *p, const json_t *access)
{
    static const char *const names[] = PERMISSION_NAMES;
    json_int_t n = json_integer_value(access);

    for (int32_t type = 0; type <= PERMISSION_READWRITE; type++)
        if (is_word(access, names[type]))
            return type;
    if (is_word(access, "call"))
        return PERMISSION_CALL;
    if (!json_is_integer(access) || n < INT32_MIN || n > INT32_MAX)
        reject(p, "access", "must be read, write, readwrite or call");
    return (int32_t)n;
}

static void
read_role(struct parser *p, json_t *line)
{
    struct auth_role role = {.name = bytes(p, line, "name")};
    json_t *permissions = array(p, line, "permissions");

    for (; role.n_permissions < json_array_size(permissions); role.n_permissions++) {
        json_t *item = json_array_get(permissions, role.n_permissions);
        struct auth_permission permission = {.key = bytes(p, item, "key")};

        permission.range_end = bytes(p, item, "range_end");
        permission.type = permission_type(p, take(p, item, "access"));
        if (!is_complete(p, item))
            return;
        buffer_append(&p->list, &permission, sizeof permission);
    }
    role.permissions = (void *)p->list.data;
    if (is_complete(p, line))
        p->status = draft_add_role(p->draft, role, p->error);
}

static void
read_quota(struct parser *p, json_t *line)
{
    enum quota_subject subject =
        quota_subject_named(slice_of_json(take(p, line, "subject")));
    struct quota quota = quota_without_limits(subject, bytes(p, line, "name"));

    if (subject == QUOTA_SUBJECTS)
        reject(p, "subject", "must be user, role or prefix");
    for (unsigned i = 0; i < QUOTA_LIMITS; i++)
        if (json_object_get(line, quota_limit_names[i]) != NULL)
            quota.limit[i] =
                (uint64_t)number(p, line, quota_limit_names[i], 0, QUOTA_VALUE_MAX);
    if (is_complete(p, line))
        p->status = draft_add_quota(p->draft, &quota, p->error);
}

static void
read_revocation(struct parser *p, json_t *line)
{
    struct t4_slice name = bytes(p, line, "name");
    int64_t time_ms = number(p, line, "time_ms", REQUIRED, INT64_MAX);

    if (is_complete(p, line))
        p->status = draft_add_revocation(p->draft, name, (uint64_t)time_ms, p->error);
}

static void
read_script(struct parser *p, json_t *line)
{
    struct t4_slice name = bytes(p, line, "name");
    struct t4_slice record = bytes(p, line, "record");

    if (is_complete(p, line))
        p->status = draft_add_script(p->draft, name, record, p->error);
}

static void
read_record(struct parser *p, json_t *line, const json_t *type)
{
    p->records++;
    if (is_word(type, "put") || is_word(type, "delete"))
        read_version(p, line, is_word(type, "delete"));
    else if (is_word(type, "lease"))
        read_lease(p, line);
    else if (is_word(type, "auth"))
        read_auth(p, line);
    else if (is_word(type, "user"))
        read_user(p, line);
    else if (is_word(type, "role"))
        read_role(p, line);
    else if (is_word(type, "quota"))
        read_quota(p, line);
    else if (is_word(type, "revocation"))
        read_revocation(p, line);
    else if (is_word(type, "script"))
        read_script(p, line);
    else
        reject(p, "type", "is missing or unknown");
}

static void
reject_syntax(struct parser *p, const json_error_t *why)
{
    enum json_error_code code = json_error_code(why);

    error_set(p->error, T4_E_INVALID, "%s at column %d",
              code == json_error_invalid_utf8    ? "invalid UTF-8"
              : code == json_error_duplicate_key ? "a repeated field"
                                                 : "invalid JSON",
              why->column);
    p->status = error_hint(
        p->error, "each line must be one whole JSON object in UTF-8, as jq -c writes it");
}

static void
read_line(struct parser *p, const char *text, size_t n)
{
    json_error_t why;
    json_t *line = json_loadb(text, n, JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES, &why);
    const json_t *type = take(p, line, "type");

    if (line == NULL)
        reject_syntax(p, &why);
    else if (p->ended)
        reject(p, "end", "must be the last line");
    else if (!p->begun)
        read_header(p, line, type);
    else if (is_word(type, "end"))
        read_end(p, line);
    else
        read_record(p, line, type);
    is_complete(p, line);
    json_array_clear(p->taken);
    json_decref(line);
}

t4_status
ndjson_read(struct draft *d, FILE *in, struct error *error)
{
    struct text_reader reader = {.in = in, .name = "NDJSON", .most = LINE_BYTES_MAX};
    struct parser p = {.draft = d, .taken = json_array(), .error = error};
    struct buffer text = {0};

    while (p.status == T4_OK && (p.status = text_next(&reader, &text, error)) == T4_OK) {
        *buffer_reserve(&text, 1) = '\0';
        if (text.len > LINE_VALUES_MAX &&
            json_count_values(buffer_slice(&text)) > LINE_VALUES_MAX)
            p.status = error_set(error, T4_E_INVALID, "it has more than %u JSON values",
                                 LINE_VALUES_MAX);
        else if (strspn((const char *)text.data, " \t\r") < text.len)
            read_line(&p, (const char *)text.data, text.len);
        if (p.status != T4_OK)
            error_wrap(error, "line %u", reader.line);
        show_progress(d->transfer, "reading lines", reader.line, 0);
        buffer_clear(&text);
    }
    buffer_free(&text);
    buffer_free(&p.decoded);
    buffer_free(&p.list);
    json_decref(p.taken);
    if (p.status != T4_E_NOTFOUND)
        return p.status;
    if (p.ended)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the file is incomplete: it has no \"end\" line");
    return error_hint(error, "copy or export it again");
}
