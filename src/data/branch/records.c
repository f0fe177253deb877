/*
 * records.c - adapts leases and users when a branch begins, or replaces its parent.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/accounts/record.h"
#include "data/branch/branch_int.h"
#include "data/branch/users.h"
#include "data/lease/lease.h"
#include "format/codec/codec.h"

uint64_t
records_set_leases(struct system_records *s, enum branch_leases how)
{
    struct system_records leases = {0};
    struct buffer value = {0};
    uint64_t n = 0;

    system_records_sort(s);
    for (size_t i = 0; i < s->n; i++) {
        int64_t id, ttl, remaining;

        if (!lease_key_decode(s->at[i].key, &id) ||
            !lease_value_decode(s->at[i].value, &ttl, &remaining) ||
            remaining == 0) /* some of its keys are gone, so the rest must follow */
            continue;
        buffer_clear(&value);
        n++;
        if (how == LEASES_KEEP)
            lease_value_encode_resting(&value, ttl, lease_value_owner(s->at[i].value));
        else
            lease_value_encode(&value, ttl, how == LEASES_RUN ? ttl : 0,
                               lease_value_owner(s->at[i].value));
        system_records_put(&leases, s->at[i].key,
                           &(struct t4_slice){value.data, value.len});
    }
    records_copy(s, &leases, "");
    system_records_free(&leases);
    buffer_free(&value);
    return n;
}

void
records_copy(struct system_records *to, struct system_records *from, const char *prefix)
{
    system_records_sort(from);
    for (size_t i = 0; i < from->n; i++)
        if (slice_has_prefix(from->at[i].key, slice_str(prefix)))
            system_records_put(to, from->at[i].key, &from->at[i].value);
}

static uint64_t
revocation_time(const struct t4_slice *value)
{
    uint64_t time_ms;

    return value != NULL && auth_revocation_decode(*value, &time_ms) ? time_ms : 0;
}

void
records_merge_revocations(struct system_records *to, struct system_records *from)
{
    struct system_records later = {0}; /* a put would make each lookup sort `to` again */

    system_records_sort(from);
    for (size_t i = 0; i < from->n; i++) {
        const struct system_record *r = &from->at[i];

        if (slice_has_prefix(r->key, slice_str(ACCOUNTS_REVOKED_PREFIX)) &&
            revocation_time(&r->value) > revocation_time(system_records_get(to, r->key)))
            system_records_put(&later, r->key, &r->value);
    }
    records_copy(to, &later, "");
    system_records_free(&later);
}

static void
put_accounts(struct system_records *s, struct auth_records *list)
{
    for (size_t i = 0; i < list->n; i++)
        system_records_put(s, list->at[i].key, &list->at[i].value);
    auth_records_free(list);
}

void
records_reset_users(struct system_records *s, struct t4_slice root_hash)
{
    struct t4_slice root = slice_str("root");
    struct auth_records list = {0};
    struct system_records revoked = {0};

    /* Other issuers' tokens do not depend on our users, and would work again. */
    records_copy(&revoked, s, ACCOUNTS_REVOKED_PREFIX);
    system_records_delete_prefix(s, ACCOUNTS_PREFIX);
    records_copy(s, &revoked, "");
    system_records_free(&revoked);
    auth_records_put_state(&list, &(struct auth_state){.enabled = true, .revision = 1});
    auth_records_put_role(&list, &(struct auth_role){.name = root});
    auth_records_put_user(&list, &(struct auth_user){.name = root,
                                                     .password_hash = root_hash,
                                                     .no_password = root_hash.len == 0,
                                                     .roles = &root,
                                                     .n_roles = 1});
    put_accounts(s, &list);
}

bool
records_auth_state(struct system_records *s, struct auth_state *out)
{
    const struct t4_slice *value = system_records_get(s, slice_str(ACCOUNTS_STATE_KEY));

    *out = (struct auth_state){0};
    return value != NULL && auth_state_decode(*value, out);
}

void
records_void_tokens(struct system_records *s, struct env *env, uint64_t above)
{
    struct auth_records list = {0};
    struct auth_state state;

    if (!records_auth_state(s, &state))
        return;
    state.revision = (state.revision > above ? state.revision : above) + 1;
    state.tokens_since = state.revision;
    env->random(env->state, state.token_key, sizeof state.token_key);
    auth_records_put_state(&list, &state);
    put_accounts(s, &list);
}

/* A password that the branch replaces must not stay behind, even as a hash. */
static void
put_with_digest(struct auth_records *list, const struct system_record *r)
{
    size_t prefix = strlen(ACCOUNTS_USER_PREFIX);
    uint8_t digest[SHA256_BYTES];
    struct auth_user user;

    if (auth_user_decode(slice_of(r->key.data + prefix, r->key.len - prefix), r->value,
                         &user)) {
        sha256(user.password_hash, digest);
        user.password_hash = slice_of(digest, sizeof digest);
        auth_records_put_user(list, &user);
    }
    mem_free(user.roles);
}

static void
put_inherited(struct system_records *s, struct t4_slice key, struct t4_slice value)
{
    size_t prefix = strlen(ACCOUNTS_PREFIX);
    struct buffer name = {};

    buffer_append_slice(&name, slice_str(ACCOUNTS_INHERITED_PREFIX));
    buffer_append(&name, key.data + prefix, key.len - prefix);
    system_records_put(s, buffer_slice(&name), &value);
    buffer_free(&name);
}

void
records_note_inherited(struct system_records *s, bool is_reset)
{
    struct system_records notes = {};
    struct auth_records list = {};
    struct auth_state state;
    uint64_t revision = records_auth_state(s, &state) ? state.revision : 1;

    system_records_sort(s);
    auth_records_put_state(&list, &(struct auth_state){.revision = revision});
    for (const struct system_record *r = s->at; !is_reset && r < s->at + s->n; r++) {
        if (slice_has_prefix(r->key, slice_str(ACCOUNTS_USER_PREFIX)))
            put_with_digest(&list, r);
        else if (slice_has_prefix(r->key, slice_str(ACCOUNTS_ROLE_PREFIX)) ||
                 slice_has_prefix(r->key, slice_str(ACCOUNTS_GRANT_PREFIX)))
            put_inherited(&notes, r->key, r->value);
    }
    for (size_t i = 0; i < list.n; i++)
        put_inherited(&notes, list.at[i].key, list.at[i].value);
    records_copy(s, &notes, "");
    system_records_free(&notes);
    auth_records_free(&list);
}

void
branch_first_users(struct system_records *s, struct env *env, struct t4_slice root_hash)
{
    records_reset_users(s, root_hash);
    records_void_tokens(s, env, 0);
}

void
branch_run_leases(struct system_records *s)
{
    records_set_leases(s, LEASES_RUN);
}
