/*
 * ancestors.c - finds the users of a waking branch's ancestors, for service/heritage.h.
 *
 * Whatever is lost errs on the closed side.  Without the state of a fork or a record of it, all of
 * the branch's users count as inherited.  An ancestor that cannot be read has no users until it opens.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "data/branch/users.h"
#include "fleet/fleet_int.h"
#include "service/heritage.h"

static struct branch_options
options_of(const struct fleet *f, struct object_store *store)
{
    return (struct branch_options){.env = f->env,
                                   .store = store,
                                   .timeout_ns = f->options.node.lead.timeout_ns,
                                   .confined = true};
}

/* Another attempt would not help. */
static bool
is_lost(t4_status status)
{
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT || status == T4_E_INVALID;
}

static t4_status
read_inherited(const struct fleet *f, struct object_store *store, struct accounts **out,
               struct error *error)
{
    struct branch_options o = options_of(f, store);
    struct error why = {0};
    t4_status status = branch_read_inherited(&o, out, &why);

    if (is_lost(status)) { /* as after a re-seed */
        why = (struct error){};
        status = branch_read_noted(&o, out, &why);
    }
    if (status == T4_OK || is_lost(status))
        return T4_OK;
    *error = why;
    return status;
}

static void
take_accounts(void *out, const struct fleet_view *view)
{
    if (view->service != NULL)
        *(struct accounts **)out = node_accounts(service_node(view->service));
}

/* Returns NULL unless it is awake, or wakes now because the store may lack its last writes. */
static struct accounts *
ask_ancestor(struct fleet *f, const char *name)
{
    struct accounts *a = NULL;
    struct fleet_use use = {0};

    if (name[0] == '\0')
        return node_accounts(service_node(f->options.own));
    fleet_look(f, name, take_accounts, &a);
    if (a == NULL && mark_is_set(f, name)) {
        fleet_enter_and_wait(f, name, &use);
        fleet_look(f, name, take_accounts, &a);
        fleet_leave(&use);
    }
    return a;
}

/* Takes over `at_fork`. */
static t4_status
add_ancestor(struct fleet_database *d, const char *name, struct object_store *store,
             struct accounts *at_fork, struct error *error)
{
    struct branch_options o = options_of(d->fleet, store);
    struct error why = {.message = "it may have writes that the store lacks"};
    struct accounts *now;
    t4_status status = T4_OK;

    heritage_add(d->instance->heritage, name,
                 at_fork); /* first, so that no change is missed */
    now = ask_ancestor(d->fleet, name);
    if (now == NULL && !mark_is_set(d->fleet, name))
        status = branch_read_accounts(&o, &now, &why);
    if (status != T4_OK && !is_lost(status)) {
        *error = why;
        return status;
    }
    if (now != NULL)
        heritage_offer(d->instance->heritage, now);
    else
        LOG_WARN("inherited users are refused until an ancestor of this branch opens",
                 "ancestor", name, "reason", why.message, NULL);
    accounts_unref(now);
    return T4_OK;
}

t4_status
ancestors_find(struct fleet_database *d, struct error *error)
{
    struct fleet *f = d->fleet;
    struct instance *i = d->instance;
    struct object_store *family =
        f->catalog != NULL ? i->tenant_store : f->options.node.store;
    struct branch_options o = options_of(f, family);
    struct branch_folder folder = object_folder(i->store);
    char name[FLEET_NAME_BYTES], *slash;
    struct accounts *at_fork;
    t4_status status;

    if (name_branch(f, d->name) == NULL || i->replaces_main)
        return T4_OK;
    if ((status = read_inherited(f, i->store, &at_fork, error)) != T4_OK)
        return status;
    if (at_fork != NULL && accounts_state(at_fork)->revision == 1) { /* it had no users */
        accounts_unref(at_fork);
        return T4_OK;
    }
    i->heritage = heritage_new(f->options.own);
    snprintf(name, sizeof name, "%s", d->name);
    while (folder.parent != object_folder(family).id &&
           (slash = strrchr(name_branch(f, name), '/')) != NULL) {
        struct object_store *store;
        struct branch_line line;
        bool is_main;

        *slash = '\0';
        status = branch_open_ready(&o, name_branch(f, name), &store, &line, NULL, error);
        if (status == T4_E_NOTFOUND) { /* it was removed, so its parent takes its place */
            *error = (struct error){0};
            continue;
        }
        if (status != T4_OK) {
            accounts_unref(at_fork);
            return status;
        }
        folder = object_folder(store);
        is_main = line.state == BRANCH_PROMOTED && folder.parent == 0;
        status = add_ancestor(d, name, store, at_fork, error);
        if (status == T4_OK && !is_main)
            status = read_inherited(f, store, &at_fork, error);
        object_close(store);
        if (status != T4_OK || is_main)
            return status;
    }
    name[f->catalog != NULL ? strcspn(name, "/") : 0] = '\0';
    return add_ancestor(d, strcmp(name, FLEET_CATALOG) == 0 ? "" : name, family, at_fork,
                        error);
}
