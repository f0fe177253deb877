/*
 * foreign.c - asks the stack of auth plugins who is behind a token.  See foreign.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth/foreign.h"

#include <stdlib.h>

#include "auth/tokens.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "plugin/plugin.h"

#define REFRESH_NS 1000000000u

struct verifiers {
    const struct auth_layer *stack, *end;
    _Atomic uint64_t generation;
    _Atomic uint64_t warned_at; /* in seconds */
    struct thread refresher;
    struct mutex lock; /* a leaf */
    struct condition stop;
    bool stopping; /* [lock] */
};

/* --- identities --------------------------------------------------------------------- */

void
foreign_identity_unref(struct foreign_identity *id)
{
    if (id != NULL && --id->references == 0)
        mem_free(id);
}

static bool
is_name(struct t4_slice name, size_t max)
{
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] < ' ' || name.data[i] == 0x7f)
            return false;
    return name.len > 0 && name.len <= max;
}

static struct t4_slice
copy_to(uint8_t **at, struct t4_slice text)
{
    struct t4_slice copy = slice_of(memcpy(*at, text.data, text.len), text.len);

    *at += text.len;
    return copy;
}

struct answer {
    struct t4_slice plugin, database;
    struct foreign_identity *identity; /* NULL: none, or a malformed one */
    bool is_misdirected;
};

static bool
is_for(const struct t4_identity *given, struct t4_slice database)
{
    if (given->n_databases == 0)
        return database.len == 0;
    for (size_t i = 0; i < given->n_databases; i++)
        if (slice_equal(given->databases[i], database))
            return true;
    return false;
}

static void
accept_identity(void *arg, const struct t4_identity *given)
{
    struct answer *a = arg;
    struct foreign_identity *id;
    struct auth_user *user;
    size_t name_bytes = a->plugin.len + 1 + given->name.len;
    size_t size = sizeof *id + name_bytes;
    uint8_t *at;

    a->is_misdirected = !is_for(given, a->database);
    if (a->is_misdirected || a->identity != NULL ||
        !is_name(given->name, T4_IDENTITY_NAME_MAX) ||
        given->n_roles > T4_IDENTITY_ROLES_MAX)
        return;
    for (size_t i = 0; i < given->n_roles; i++) {
        if (!is_name(given->roles[i], ACCOUNT_NAME_MAX))
            return;
        size += sizeof given->roles[i] + given->roles[i].len;
    }
    a->identity = id = mem_zalloc(size);
    id->references = 1;
    id->expires_ms = given->expires_ms;
    id->issued_ms = given->issued_ms;
    id->size = size;
    user = &id->user;
    user->roles = (struct t4_slice *)(id + 1);
    user->n_roles = given->n_roles;
    at = (uint8_t *)(user->roles + user->n_roles);
    user->name = slice_of(at, name_bytes);
    copy_to(&at, a->plugin);
    *at++ = ':';
    copy_to(&at, given->name);
    for (size_t i = 0; i < user->n_roles; i++)
        user->roles[i] = copy_to(&at, given->roles[i]);
    qsort(user->roles, user->n_roles, sizeof *user->roles, slice_order);
}

/* --- the stack ---------------------------------------------------------------------- */

/* Anybody can send bad tokens, so only one per second gets a warning. */
void
verifiers_log_refusal(struct verifiers *v, const char *reason)
{
    uint64_t now = token_system_clock() / 1000;
    bool is_first = atomic_exchange(&v->warned_at, now) != now;

    log_printf(is_first ? LOG_LEVEL_WARN : LOG_LEVEL_DEBUG, "refused a token: %s",
               reason);
}

struct foreign_identity *
verifiers_ask(struct verifiers *v, struct t4_slice token, const char *guest)
{
    /* Read it first, so that a refresh during the check outdates the result. */
    uint64_t generation = v->generation;
    struct error error = {0};
    t4_status status = T4_E_NOTFOUND;

    for (const struct auth_layer *l = v->stack; l < v->end && status == T4_E_NOTFOUND;
         l++) {
        struct answer a = {.plugin = slice_str(plugin_descriptor(l->plugin)->name),
                           .database = slice_str(guest != NULL ? guest : "")};

        if (l->ops.verify_token == NULL)
            continue;
        status = l->ops.verify_token(plugin_state(l->plugin),
                                     &(struct t4_call){.error = &error}, token,
                                     accept_identity, &a);
        if (status == T4_OK && a.identity != NULL) {
            a.identity->generation = generation;
            return a.identity;
        }
        foreign_identity_unref(a.identity);
        if (status == T4_OK && a.is_misdirected)
            status = error_set(&error, T4_E_DENIED, "it is for another database");
    }
    if (status == T4_OK)
        verifiers_log_refusal(
            v, "its name or a role is empty, too long or has a control character");
    else if (error.message[0] != '\0')
        verifiers_log_refusal(v, error.message);
    else /* also a token of this server from before a change of the password */
        log_printf(LOG_LEVEL_DEBUG, "refused a token: no auth plugin recognizes it");
    return NULL;
}

bool
verifiers_still_accept(const struct verifiers *v, const struct foreign_identity *id)
{
    return id->generation == v->generation;
}

static bool
wait_for_next_refresh(struct verifiers *v)
{
    bool stopping;

    mutex_lock(&v->lock);
    if (!v->stopping)
        condition_wait_for(&v->stop, &v->lock, REFRESH_NS);
    stopping = v->stopping;
    mutex_unlock(&v->lock);
    return !stopping;
}

static void *
keep_refreshing(void *arg)
{
    struct verifiers *v = arg;
    struct error last[AUTH_STACK_MAX] = {0};

    while (wait_for_next_refresh(v)) {
        for (const struct auth_layer *l = v->stack; l < v->end; l++) {
            struct error error = {0};
            int32_t changed = 0;

            if (l->ops.refresh == NULL)
                continue;
            if (l->ops.refresh(plugin_state(l->plugin),
                               &(struct t4_call){.error = &error}, &changed) != T4_OK &&
                strcmp(error.message, last[l - v->stack].message) != 0)
                log_printf(LOG_LEVEL_WARN, "auth plugin %s keeps what it last loaded: %s",
                           plugin_descriptor(l->plugin)->name, error.message);
            last[l - v->stack] = error;
            if (changed)
                v->generation++;
        }
    }
    return NULL;
}

struct verifiers *
verifiers_new(const struct auth_layer *stack, size_t n)
{
    struct verifiers *v;

    /* Only the first plugin may lack the function. */
    if (n == 0 || stack[n - 1].ops.verify_token == NULL)
        return NULL;
    v = mem_zalloc(sizeof *v);
    v->stack = stack;
    v->end = stack + n;
    mutex_init(&v->lock);
    condition_init(&v->stop);
    thread_start(&v->refresher, "t4-auth-keys", keep_refreshing, v);
    return v;
}

void
verifiers_free(struct verifiers *v)
{
    if (v == NULL)
        return;
    mutex_lock(&v->lock);
    v->stopping = true;
    condition_signal(&v->stop);
    mutex_unlock(&v->lock);
    thread_join(&v->refresher);
    condition_destroy(&v->stop);
    mutex_destroy(&v->lock);
    mem_free(v);
}
