/*
 * record.c - encodes and decodes the records that record.h describes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/accounts/record.h"

#include "base/memory.h"

#define RECORD_FORMAT 1

/* Makes room for element n of an array whose capacity doubles at powers of two. */
static void *
grow(void *array, size_t n, size_t element_size)
{
    return (n & (n - 1)) == 0 ? mem_realloc(array, (2 * n + 1) * element_size) : array;
}

/* --- encoding ----------------------------------------------------------------------- */

void
auth_records_add(struct auth_records *list, const char *prefix, struct t4_slice name,
                 const struct buffer *value)
{
    struct buffer key = {0};

    buffer_append_slice(&key, slice_str(prefix));
    buffer_append_slice(&key, name);
    list->at = grow(list->at, list->n, sizeof *list->at);
    list->at[list->n++] = (struct mutation){
        .space = SPACE_SYSTEM,
        .flags = value->len == 0 ? MUTATION_TOMBSTONE : 0,
        .key = buffer_slice(&key),
        .value = buffer_slice(value),
    };
}

void
auth_records_put_state(struct auth_records *list, const struct auth_state *state)
{
    struct buffer value = {0};

    buffer_append_u8(&value, RECORD_FORMAT);
    buffer_append_u8(&value, state->enabled);
    buffer_append_varint(&value, state->revision);
    buffer_append_varint(&value, state->tokens_since);
    buffer_append(&value, state->token_key, TOKEN_KEY_BYTES);
    auth_records_add(list, ACCOUNTS_STATE_KEY, slice_str(""), &value);
}

void
auth_records_put_user(struct auth_records *list, const struct auth_user *user)
{
    struct buffer value = {0};

    buffer_append_u8(&value, RECORD_FORMAT);
    buffer_append_u8(&value, user->no_password);
    buffer_append_varint(&value, user->tokens_since);
    buffer_append_counted(&value, user->password_hash);
    for (size_t i = 0; i < user->n_roles; i++)
        buffer_append_counted(&value, user->roles[i]);
    auth_records_add(list, ACCOUNTS_USER_PREFIX, user->name, &value);
}

static void
put_permissions(struct auth_records *list, const char *prefix,
                const struct auth_role *role)
{
    struct buffer value = {0};

    buffer_append_u8(&value, RECORD_FORMAT);
    for (size_t i = 0; i < role->n_permissions; i++) {
        buffer_append_varint(&value, (uint32_t)role->permissions[i].type);
        buffer_append_counted(&value, role->permissions[i].key);
        buffer_append_counted(&value, role->permissions[i].range_end);
    }
    auth_records_add(list, prefix, role->name, &value);
}

void
auth_records_put_role(struct auth_records *list, const struct auth_role *role)
{
    put_permissions(list, ACCOUNTS_ROLE_PREFIX, role);
}

void
auth_records_put_grant(struct auth_records *list, struct t4_slice role, uint64_t revision,
                       const struct auth_permission *p, bool revokes)
{
    struct auth_permission copy = *p;
    struct buffer name = {0};

    buffer_append_counted(&name, role);
    put_u64be(buffer_reserve(&name, 8), revision);
    name.len += 8;
    if (revokes)
        buffer_append_u8(&name, '-');
    put_permissions(list, ACCOUNTS_GRANT_PREFIX,
                    &(struct auth_role){buffer_slice(&name), &copy, 1});
    buffer_free(&name);
}

void
auth_records_put_revocation(struct auth_records *list, struct t4_slice name,
                            uint64_t time_ms)
{
    struct buffer value = {0};

    buffer_append_u8(&value, RECORD_FORMAT);
    buffer_append_varint(&value, time_ms);
    auth_records_add(list, ACCOUNTS_REVOKED_PREFIX, name, &value);
}

void
auth_records_delete(struct auth_records *list, const char *prefix, struct t4_slice name)
{
    auth_records_add(list, prefix, name, &(struct buffer){0});
}

void
auth_records_free(struct auth_records *list)
{
    for (size_t i = 0; i < list->n; i++) {
        mem_free((void *)list->at[i].key.data);
        mem_free((void *)list->at[i].value.data);
    }
    mem_free(list->at);
    *list = (struct auth_records){0};
}

/* --- decoding ----------------------------------------------------------------------- */

static struct byte_reader
begin(struct t4_slice value)
{
    struct byte_reader r = reader_of(value);

    if (reader_u8(&r) != RECORD_FORMAT)
        r.bad = true;
    return r;
}

bool
auth_state_decode(struct t4_slice value, struct auth_state *out)
{
    struct byte_reader r = begin(value);

    out->enabled = reader_u8(&r) != 0;
    out->revision = reader_varint(&r);
    out->tokens_since = reader_varint(&r);
    if (reader_left(&r) != TOKEN_KEY_BYTES)
        return false;
    memcpy(out->token_key, r.next, TOKEN_KEY_BYTES);
    return true;
}

bool
auth_user_decode(struct t4_slice name, struct t4_slice value, struct auth_user *out)
{
    struct byte_reader r = begin(value);

    *out = (struct auth_user){.name = name};
    out->no_password = reader_u8(&r) != 0;
    out->tokens_since = reader_varint(&r);
    out->password_hash = reader_counted(&r);
    while (reader_left(&r) > 0) {
        out->roles = grow(out->roles, out->n_roles, sizeof *out->roles);
        out->roles[out->n_roles++] = reader_counted(&r);
    }
    return !r.bad;
}

bool
auth_role_decode(struct t4_slice name, struct t4_slice value, struct auth_role *out)
{
    struct byte_reader r = begin(value);

    *out = (struct auth_role){.name = name};
    while (reader_left(&r) > 0) {
        struct auth_permission p;

        p.type = (int32_t)reader_varint(&r);
        p.key = reader_counted(&r);
        p.range_end = reader_counted(&r);
        out->permissions = grow(out->permissions, out->n_permissions, sizeof p);
        out->permissions[out->n_permissions++] = p;
    }
    return !r.bad;
}

bool
auth_grant_decode(struct t4_slice name, struct t4_slice value, struct auth_role *out,
                  bool *revokes)
{
    struct byte_reader r = reader_of(name);
    bool is_valid = auth_role_decode(reader_counted(&r), value, out);

    reader_u64(&r);
    *revokes = reader_left(&r) == 1 && *r.next == '-';
    return is_valid && !r.bad && reader_left(&r) == *revokes && out->n_permissions == 1;
}

bool
auth_revocation_decode(struct t4_slice value, uint64_t *time_ms)
{
    struct byte_reader r = begin(value);

    *time_ms = reader_varint(&r);
    return !r.bad && reader_left(&r) == 0;
}
