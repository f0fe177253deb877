/*
 * system_records.c - the set of system records, and what a restore or fork keeps of it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "data/accounts/accounts.h"
#include "data/checkpoint/system_records.h"
#include "data/lease/lease.h"
#include "format/codec/codec.h"
#include "format/mirror_record.h"
#include "format/unfinished.h"

/* --- the set ------------------------------------------------------------------------ */

static int
by_key_and_order(const void *a, const void *b)
{
    const struct system_record *x = a, *y = b;
    int order = slice_order(a, b);

    return order != 0 ? order : (x->order > y->order) - (x->order < y->order);
}

static void
free_record(const struct system_record *r)
{
    mem_free((void *)(uintptr_t)r->key.data); /* the value follows the key */
}

void
system_records_sort(struct system_records *s)
{
    size_t kept = 0;

    if (s->sorted == s->n)
        return;
    qsort(s->at, s->n, sizeof *s->at, by_key_and_order);
    for (size_t i = 0; i < s->n; i++) {
        struct system_record *r = &s->at[i];

        r->order = 0;
        if (r->is_deleted || (i + 1 < s->n && slice_order(r, r + 1) == 0))
            free_record(r);
        else
            s->at[kept++] = *r;
    }
    s->n = s->sorted = kept;
}

void
system_records_put(struct system_records *s, struct t4_slice key,
                   const struct t4_slice *value)
{
    size_t length = value != NULL ? value->len : 0;
    uint8_t *bytes = mem_alloc(key.len + length + 1);

    memcpy(bytes, key.data, key.len);
    if (length > 0)
        memcpy(bytes + key.len, value->data, length);
    /* Sorting first keeps the set small while a log grants and revokes many leases. */
    if (s->n == s->capacity) {
        system_records_sort(s);
        s->capacity = 2 * s->n + 64;
        s->at = mem_realloc(s->at, s->capacity * sizeof *s->at);
    }
    s->at[s->n] = (struct system_record){
        slice_of(bytes, key.len), slice_of(bytes + key.len, length), value == NULL, s->n};
    s->n++;
}

void
system_records_delete_prefix(struct system_records *s, const char *prefix)
{
    for (size_t i = 0; i < s->n; i++)
        s->at[i].is_deleted |= slice_has_prefix(s->at[i].key, slice_str(prefix));
    s->sorted = 0;
}

const struct t4_slice *
system_records_get(struct system_records *s, struct t4_slice key)
{
    const struct system_record wanted = {.key = key}, *found;

    system_records_sort(s);
    found = s->n > 0 ? bsearch(&wanted, s->at, s->n, sizeof *s->at, slice_order) : NULL;
    return found != NULL ? &found->value : NULL;
}

void
system_records_free(struct system_records *s)
{
    for (size_t i = 0; i < s->n; i++)
        free_record(&s->at[i]);
    mem_free(s->at);
    *s = (struct system_records){0};
}

/* --- carrying over ------------------------------------------------------------------ */

static bool
has_root(struct system_records *s)
{
    const struct t4_slice *value =
        system_records_get(s, slice_str(ACCOUNTS_USER_PREFIX "root"));
    struct auth_user root = {0};
    bool found = value != NULL && auth_user_decode(slice_str("root"), *value, &root) &&
                 auth_user_has_role(&root, slice_str("root"));

    mem_free(root.roles);
    return found;
}

/* `out` holds the users of the past.  Gives it a state that follows the present one. */
static t4_status
continue_auth_state(struct system_records *present, struct system_records *out,
                    struct error *error)
{
    struct t4_slice key = slice_str(ACCOUNTS_STATE_KEY);
    const struct t4_slice *now = system_records_get(present, key),
                          *then = system_records_get(out, key);
    struct auth_state state, old = {0};
    struct auth_records encoded = {0};

    if (now == NULL)
        return T4_OK;
    if (!auth_state_decode(*now, &state) ||
        (then != NULL && !auth_state_decode(*then, &old)))
        return error_set(error, T4_E_CORRUPT, "the record %s is damaged",
                         ACCOUNTS_STATE_KEY);
    state.enabled |= old.enabled;
    if (state.enabled && !has_root(out)) {
        error_set(
            error, T4_E_INVALID,
            "authentication is on, but the database had no root user at that moment");
        return error_hint(error, "leave out --with-users, or choose a later moment");
    }
    state.revision = (state.revision > old.revision ? state.revision : old.revision) + 1;
    state.tokens_since = state.revision; /* for JWTs; simple tokens depend on the key */
    /* The new key is derived, so that a repeated copy writes the same bytes. */
    sha256(*now, state.token_key);
    auth_records_put_state(&encoded, &state);
    system_records_put(out, key, &encoded.at[0].value);
    auth_records_free(&encoded);
    return T4_OK;
}

/*
 * A client may have renewed a lease since then, and was promised its full time.  But nobody can
 * have renewed one that had begun to expire.
 */
static void
copy_with_full_time(const struct system_record *r, struct system_records *out)
{
    struct t4_slice value = r->value;
    struct buffer renewed = {0};
    int64_t id, ttl, remaining;

    if (lease_key_decode(r->key, &id) && lease_value_decode(value, &ttl, &remaining) &&
        remaining > 0 && remaining < ttl) {
        lease_value_encode(&renewed, ttl, ttl, lease_value_owner(value));
        value = buffer_slice(&renewed);
    }
    system_records_put(out, r->key, &value);
    buffer_free(&renewed);
}

/* A copy of a mirror is an ordinary database, and no restore undoes a promotion. */
static void
carry_promotion(struct system_records *present, struct system_records *out)
{
    const struct t4_slice *value = system_records_get(present, slice_str(MIRROR_KEY));
    struct mirror_record record;
    bool promoted = value != NULL && mirror_record_decode(*value, &record) &&
                    !mirror_is_active(record.phase);

    system_records_put(out, slice_str(MIRROR_KEY), promoted ? value : NULL);
}

void
system_records_continue(struct system_records *s, const struct merged_state *from,
                        uint64_t lineage)
{
    struct t4_slice key = slice_str(MERGES_KEY);
    struct buffer value = {0};

    merge_record_continue(&value, system_records_get(s, key), *from, lineage);
    system_records_put(s, key, &(struct t4_slice){value.data, value.len});
    buffer_free(&value);
}

void
system_records_put_eras(struct system_records *s, const struct era_list *eras)
{
    struct buffer value = {0};

    if (eras->n == 0)
        return;
    eras_encode(&value, eras);
    system_records_put(s, slice_str(ERAS_KEY), &(struct t4_slice){value.data, value.len});
    buffer_free(&value);
}

static void
keep_present(struct system_records *present, const char *prefix,
             struct system_records *out)
{
    system_records_delete_prefix(out, prefix);
    for (size_t i = 0; i < present->n; i++)
        if (slice_has_prefix(present->at[i].key, slice_str(prefix)))
            system_records_put(out, present->at[i].key, &present->at[i].value);
}

t4_status
system_records_carry_over(struct system_records *past, struct system_records *present,
                          bool with_users, struct system_records *out,
                          struct error *error)
{
    system_records_sort(past);
    system_records_sort(present);
    for (size_t i = 0; i < past->n; i++)
        copy_with_full_time(&past->at[i], out);
    system_records_delete_prefix(out, ALARM_PREFIX);
    system_records_put(out, slice_str(UNFINISHED_KEY),
                       NULL); /* the moment stays as it was */
    carry_promotion(present, out);
    if (!with_users) {
        keep_present(present, ACCOUNTS_PREFIX, out);
        return T4_OK;
    }
    /* Even with the users of the past, revoked tokens and inherited rights must not return. */
    keep_present(present, ACCOUNTS_REVOKED_PREFIX, out);
    keep_present(present, ACCOUNTS_INHERITED_PREFIX, out);
    return continue_auth_state(present, out, error);
}
