/*
 * adopt.c - reads a snapshot for a database that is already running.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/snapshot/adopt.h"

#include "base/assert.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "data/snapshot/restore_int.h"

/* --- keys and leases ---------------------------------------------------------------- */

struct adoption {
    struct foreign_state state;
    struct load *load;
    struct buffer scratch;
};

static t4_status
next_record(void *arg, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct adoption *a = arg;
    struct sst_source all = load_source(a->load);
    t4_status status;

    while ((status = all.next(all.state, key, value, error)) == T4_OK &&
           key->data[0] == SPACE_SYSTEM) {
        struct t4_slice name;
        struct version v;
        int64_t id;
        bool decoded = record_value_decode(*value, &v) &&
                       record_key_decode(*key, &a->scratch, &name, &v.stamp);

        CHECK(decoded);
        name = slice_of(name.data + 1, name.len - 1);
        if (lease_key_decode(name, &id))
            system_records_put(&a->state.system, name, &v.value);
    }
    return status;
}

t4_status
snapshot_state_open(struct snapshot_file *f, const char *dir, struct foreign_state **out,
                    struct error *error)
{
    struct snapshot_restored facts;
    struct adoption *a;
    struct load *load;
    t4_status status = load_new(f, dir, &load, error);

    *out = NULL;
    if (status != T4_OK)
        return status;
    load_describe(load, &facts);
    a = mem_zalloc(sizeof *a);
    a->load = load;
    a->state = (struct foreign_state){.records = {next_record, a},
                                      .revision = facts.revision,
                                      .compacted = facts.compacted};
    *out = &a->state;
    return T4_OK;
}

void
snapshot_state_close(struct foreign_state *state)
{
    struct adoption *a;

    if (state == NULL)
        return;
    a = container_of(state, struct adoption, state);
    system_records_free(&state->system);
    load_free(a->load);
    buffer_free(&a->scratch);
    mem_free(a);
}

/* --- users and roles ---------------------------------------------------------------- */

static void
change_users(const struct accounts *from, const struct accounts *to, uint64_t revision,
             struct auth_records *out)
{
    for (size_t i = 0; i < accounts_n_users(to); i++) {
        struct auth_user user = *accounts_user(to, i);
        const struct auth_user *old =
            accounts_user(from, accounts_find_user(from, user.name));

        user.tokens_since =
            old != NULL && slice_equal(old->password_hash, user.password_hash)
                ? old->tokens_since
                : revision;
        auth_records_put_user(out, &user);
    }
    for (size_t i = 0; i < accounts_n_users(from); i++)
        if (accounts_find_user(to, accounts_user(from, i)->name) == ACCOUNT_NONE)
            auth_records_delete(out, ACCOUNTS_USER_PREFIX, accounts_user(from, i)->name);
}

static void
change_roles(const struct accounts *from, const struct accounts *to,
             struct auth_records *out)
{
    for (size_t i = 0; i < accounts_n_roles(from); i++)
        accounts_delete_grants(from, accounts_role(from, i)->name, out);
    for (size_t i = 0; i < accounts_n_roles(to); i++)
        auth_records_put_role(out, accounts_role(to, i));
    for (size_t i = 0; i < accounts_n_roles(from); i++)
        if (accounts_find_role(to, accounts_role(from, i)->name) == ACCOUNT_NONE)
            auth_records_delete(out, ACCOUNTS_ROLE_PREFIX, accounts_role(from, i)->name);
}

t4_status
snapshot_account_changes(struct snapshot_file *f, const struct accounts *present,
                         struct auth_records *out, struct error *error)
{
    const struct auth_state *old = accounts_state(present);
    struct loaded_accounts loaded = {0};
    struct auth_state *state = &loaded.state;
    t4_status status = loaded_accounts_read(f, &loaded, error);

    if (status == T4_OK &&
        (state->revision != old->revision || state->enabled != old->enabled)) {
        struct accounts *next = accounts_new();
        const struct mutation *m;

        while ((m = loaded_accounts_next(&loaded)) != NULL)
            accounts_apply(&next, m->key, &m->value);
        if (old->enabled) {
            state->tokens_since = old->tokens_since;
            memcpy(state->token_key, old->token_key, TOKEN_KEY_BYTES);
        } else {
            f->env->random(f->env->state, state->token_key, TOKEN_KEY_BYTES);
        }
        auth_records_put_state(out, state);
        change_roles(present, next, out);
        change_users(present, next, state->revision, out);
        accounts_unref(next);
    }
    loaded_accounts_free(&loaded);
    return status;
}
