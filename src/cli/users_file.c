/*
 * users_file.c - reads and checks the file of t4 auth apply.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/users_file.h"

#include <jansson.h>
#include <string.h>

#include "base/env/text.h"
#include "base/parse.h"
#include "cli/kv_words.h"
#include "cli/password.h"
#include "server/values.h"

struct reader {
    struct pool *pool;
    const char *path;
    struct users_file *file;
    struct error *error;
};

bool
name_listed(struct name_list list, const char *name)
{
    for (size_t i = 0; i < list.n; i++)
        if (strcmp(list.name[i], name) == 0)
            return true;
    return false;
}

bool
permission_same_range(const Authpb__Permission *a, const Authpb__Permission *b)
{
    return slice_equal(slice_of_data(&a->key), slice_of_data(&b->key)) &&
           slice_equal(slice_of_data(&a->range_end), slice_of_data(&b->range_end));
}

static t4_status
invalid(struct reader *r, const char *reason)
{
    return error_set(r->error, T4_E_INVALID, "%s", reason);
}

/* Checks that `json` is an object with only these members. */
static t4_status
check_members(struct reader *r, json_t *json, const char *names)
{
    if (!json_is_object(json))
        return invalid(r, "expected an object");
    for (void *at = json_object_iter(json); at != NULL;
         at = json_object_iter_next(json, at)) {
        const char *name = json_object_iter_key(at);

        if (name_matches(names, name))
            continue;
        error_set(r->error, T4_E_INVALID, "\"%.64s\" is not a valid field", name);
        if (strcmp(name, "password") == 0)
            return error_hint(r->error, "this file holds no passwords: put each in its "
                                        "own file, and name that with \"password_file\"");
        return error_hint(r->error, "valid: %s", names);
    }
    return T4_OK;
}

static t4_status
read_permission(struct reader *r, json_t *json, Authpb__Permission *p)
{
    const char *access, *prefix = NULL, *key = NULL, *end = NULL;
    json_error_t why;

    authpb__permission__init(p);
    if (check_members(r, json, "access prefix key range_end") != T4_OK)
        return T4_E_INVALID;
    if (json_unpack_ex(json, &why, JSON_STRICT, "{s:s, s?s, s?s, s?s}", "access", &access,
                       "prefix", &prefix, "key", &key, "range_end", &end) != 0)
        return invalid(r, why.text);
    if (!permission_type_parse(access, &p->permtype))
        return invalid(r, "access must be read, write, readwrite or call");
    if (prefix != NULL ? key != NULL || end != NULL : key == NULL || key[0] == '\0')
        return invalid(r, "a permission needs either a prefix or a key");
    if (end != NULL && strcmp(end, key) <= 0)
        return invalid(r, "range_end must sort after key");
    p->key = data_of_text(pool_copy(r->pool, slice_str(prefix != NULL ? prefix : key)));
    if (prefix != NULL)
        range_of_prefix(r->pool, &p->key, &p->range_end);
    else if (end != NULL)
        p->range_end = data_of_text(pool_copy(r->pool, slice_str(end)));
    return T4_OK;
}

static t4_status
read_role(struct reader *r, json_t *json, size_t role)
{
    size_t n = json_array_size(json);
    Authpb__Permission **list = pool_alloc(r->pool, n * sizeof *list);

    if (strcmp(r->file->roles.name[role], "root") == 0)
        return invalid(r, "this role is built in; remove it from the file");
    if (!json_is_array(json))
        return invalid(r, "expected an array of permissions");
    for (size_t i = 0; i < n; i++) {
        list[i] = pool_alloc(r->pool, sizeof **list);
        if (read_permission(r, json_array_get(json, i), list[i]) != T4_OK)
            return r->error->status;
        /* The second grant would replace the first. */
        for (size_t j = 0; j < i; j++)
            if (permission_same_range(list[i], list[j]) &&
                (list[i]->permtype == AUTH_CALL) == (list[j]->permtype == AUTH_CALL))
                return invalid(r, "two permissions have the same range; merge them");
    }
    r->file->permissions[role] = (struct permission_list){list, n};
    return T4_OK;
}

/* A relative path starts at the file's folder. */
static const char *
resolve(struct reader *r, const char *path)
{
    const char *slash = strrchr(r->path, '/');
    size_t n = slash == NULL || path[0] == '/' ? 0 : (size_t)(slash + 1 - r->path);

    return pool_printf(r->pool, "%.*s%s", (int)n, r->path, path);
}

static t4_status
read_user(struct reader *r, json_t *json, size_t user)
{
    struct name_list *grants = &r->file->grants[user];
    const char *password_file = NULL;
    json_t *roles = NULL;
    json_error_t why;

    if (check_members(r, json, "roles password_file") != T4_OK)
        return T4_E_INVALID;
    if (json_unpack_ex(json, &why, JSON_STRICT, "{s?o, s?s}", "roles", &roles,
                       "password_file", &password_file) != 0)
        return invalid(r, why.text);
    if (roles != NULL && !json_is_array(roles))
        return invalid(r, "roles must be an array");
    grants->name = pool_alloc(r->pool, json_array_size(roles) * sizeof(char *));
    while (grants->n < json_array_size(roles)) {
        const char *role = json_string_value(json_array_get(roles, grants->n));

        if (role == NULL)
            return invalid(r, "roles must contain strings");
        if (strcmp(role, "root") != 0 && !name_listed(r->file->roles, role))
            return error_set(r->error, T4_E_INVALID, "the file has no role %s", role);
        grants->name[grants->n++] = pool_copy(r->pool, slice_str(role));
    }
    if (strcmp(r->file->users.name[user], "root") == 0 && !name_listed(*grants, "root"))
        return invalid(r, "this user needs the role root");
    if (password_file == NULL)
        return T4_OK;
    return password_read(r->pool, resolve(r, password_file), &r->file->passwords[user],
                         r->error);
}

static t4_status
read_each(struct reader *r, const char *kind, json_t *object, struct name_list *names,
          t4_status (*read_one)(struct reader *, json_t *, size_t))
{
    if (object != NULL && !json_is_object(object))
        return error_set(r->error, T4_E_INVALID, "%ss must be an object", kind);
    names->name = pool_alloc(r->pool, json_object_size(object) * sizeof(char *));
    for (void *at = json_object_iter(object); at != NULL;
         at = json_object_iter_next(object, at)) {
        const char *name = names->name[names->n] =
            pool_copy(r->pool, slice_str(json_object_iter_key(at)));

        if (name[0] == '\0')
            return error_set(r->error, T4_E_INVALID, "a %s has an empty name", kind);
        if (read_one(r, json_object_iter_value(at), names->n++) != T4_OK)
            return error_wrap(r->error, "%s %s", kind, name);
    }
    return T4_OK;
}

static t4_status
read_limits(struct reader *r, json_t *json, struct quota *q)
{
    for (void *at = json_object_iter(json); at != NULL;
         at = json_object_iter_next(json, at)) {
        const char *name = json_object_iter_key(at);
        enum quota_limit i = quota_limit_named(slice_str(name));
        json_t *value = json_object_iter_value(at);
        int64_t n = json_is_integer(value) ? json_integer_value(value) : -1;

        if (i == QUOTA_LIMITS || !quota_limit_applies(q->subject, i))
            return error_set(r->error, T4_E_INVALID, "it cannot have the limit %s", name);
        if (i == QUOTA_BYTES && json_is_string(value) &&
            !value_parse_size(json_string_value(value), &n))
            n = -1;
        if (n < 0 || n > QUOTA_VALUE_MAX || (n == 0 && i == QUOTA_REQUESTS))
            return error_set(r->error, T4_E_INVALID, "%s has an invalid value", name);
        q->limit[i] = (uint64_t)n;
    }
    return quota_has_limits(q) ? T4_OK : invalid(r, "expected an object with limits");
}

static t4_status
read_quota(struct reader *r, json_t *json, enum quota_subject subject, const char *name)
{
    struct users_file *f = r->file;
    struct quota *q = &f->quotas.quota[f->quotas.n++];

    *q = quota_without_limits(subject, slice_str(pool_copy(r->pool, slice_str(name))));
    if (!quota_is_valid(q))
        return invalid(r, "the name must have 1 to 1024 bytes");
    if (subject != QUOTA_PREFIX && strcmp(name, "root") == 0)
        return invalid(r, "root is never limited");
    if (subject != QUOTA_PREFIX &&
        !name_listed(subject == QUOTA_USER ? f->users : f->roles, name))
        return error_set(r->error, T4_E_INVALID, "the file has no such %s",
                         quota_subject_names[subject]);
    return read_limits(r, json, q);
}

static t4_status
read_quotas(struct reader *r, json_t *json)
{
    json_t *group[QUOTA_SUBJECTS] = {0};
    json_error_t why;
    size_t n = 0;

    if (check_members(r, json, "users roles prefixes") != T4_OK)
        return error_wrap(r->error, "quotas");
    if (json_unpack_ex(json, &why, JSON_STRICT, "{s?o, s?o, s?o}", "users",
                       &group[QUOTA_USER], "roles", &group[QUOTA_ROLE], "prefixes",
                       &group[QUOTA_PREFIX]) != 0)
        return error_set(r->error, T4_E_INVALID, "quotas: %s", why.text);
    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++) {
        if (group[i] != NULL && !json_is_object(group[i]))
            return invalid(r, "quotas: users, roles and prefixes must be objects");
        n += json_object_size(group[i]);
    }
    r->file->has_quotas = true;
    r->file->quotas.quota = pool_alloc(r->pool, n * sizeof(struct quota));
    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++)
        for (void *at = json_object_iter(group[i]); at != NULL;
             at = json_object_iter_next(group[i], at))
            if (read_quota(r, json_object_iter_value(at), i, json_object_iter_key(at)) !=
                T4_OK)
                return error_wrap(r->error, "quota of %s %s", quota_subject_names[i],
                                  json_object_iter_key(at));
    return T4_OK;
}

static t4_status
read_document(struct reader *r, json_t *json)
{
    struct users_file *f = r->file;
    json_t *users, *roles = NULL, *quotas = NULL;
    json_error_t why;

    if (check_members(r, json, "users roles quotas") != T4_OK)
        return T4_E_INVALID;
    if (json_unpack_ex(json, &why, JSON_STRICT, "{s:o, s?o, s?o}", "users", &users,
                       "roles", &roles, "quotas", &quotas) != 0)
        return invalid(r, why.text);
    *f = (struct users_file){
        .permissions =
            pool_alloc(r->pool, json_object_size(roles) * sizeof *f->permissions),
        .grants = pool_alloc(r->pool, json_object_size(users) * sizeof *f->grants),
        .passwords = pool_alloc(r->pool, json_object_size(users) * sizeof *f->passwords),
    };
    if (read_each(r, "role", roles, &f->roles, read_role) != T4_OK ||
        read_each(r, "user", users, &f->users, read_user) != T4_OK ||
        (quotas != NULL && read_quotas(r, quotas) != T4_OK))
        return r->error->status;
    return name_listed(f->users, "root") ? T4_OK : invalid(r, "the user root is missing");
}

t4_status
users_file_read(struct pool *pool, const char *path, struct users_file *out,
                struct error *error)
{
    struct reader r = {pool, path, out, error};
    struct buffer text = {0};
    t4_status status = text_read_file(path, path, &text, error);

    if (status == T4_OK)
        status = text_check_json(buffer_slice(&text), path, error);
    if (status == T4_OK) {
        json_error_t why;
        json_t *json = json_loads((const char *)text.data, JSON_REJECT_DUPLICATES, &why);

        if (json == NULL) { /* why.text quotes the input, which may be a password file */
            status = error_set(
                error, T4_E_INVALID, "%s:%d:%d: %s", path, why.line, why.column,
                json_error_code(&why) == json_error_duplicate_key    ? "duplicate name"
                : json_error_code(&why) == json_error_stack_overflow ? "nested too deeply"
                                                                     : "invalid JSON");
            if (json_error_code(&why) == json_error_invalid_syntax)
                error_hint(
                    error,
                    "JSON allows no comments, and no comma before a closing bracket");
        } else if (read_document(&r, json) != T4_OK) {
            status = error_wrap(error, "%s", path);
        }
        json_decref(json);
    }
    buffer_free(&text);
    return status;
}
