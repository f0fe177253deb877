/*
 * site_tenants.c - see site_tenants.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/site_tenants.h"

#include <stdlib.h>

#include "base/hints.h"
#include "base/log.h"
#include "base/usage/workers.h"
#include "fleet/catalog/stored.h"
#include "log/leadership/recovery.h"

#define WALKERS 64u

struct tenant_walk {
    const struct sites *sites;
    enum site_side side;
    family_fn *fn;
    void *fn_arg;
    struct buffer *uncopied; /* or NULL: log them */
    struct stored_records records;
    _Atomic bool has_failed, gives_up;
    struct error first; /* whoever sets has_failed writes it */
};

static bool
is_lost(t4_status status)
{
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND;
}

/* A restored catalog may list a database that another fleet serves, which is none of our business. */
static t4_status
reach_tenant(const struct tenant_walk *w, const struct record *r, struct error *error)
{
    const struct sites *s = w->sites;
    struct object_store *own, *other = NULL;
    t4_status status = stored_create_beside(s->set, s->own, r, &own, error);

    if (status == T4_OK && w->side == SIDE_OTHER)
        status = stored_open_beside(s->set, s->other, r, &other, error);
    if (status == T4_OK)
        status = other != NULL ? stored_check_claim(s->set, s->other, other, error)
                               : stored_check_claim(s->set, s->own, own, error);
    if (status == T4_OK)
        status = w->fn(w->fn_arg, own, other, error);
    else if (status == T4_E_PRECONDITION)
        status = T4_OK;
    else if (member_text(r->json, "seal_key")[0] != '\0')
        error_hint(error, "it has a seal key of its own; check --database-key-dir");
    object_close(own);
    object_close(other);
    return status;
}

static void
walk_tenant(void *walk, size_t i)
{
    struct tenant_walk *w = walk;
    const struct record *r = &w->records.at[i].record;
    struct error error = {0};

    if (w->gives_up || !w->records.at[i].is_valid || !stored_is_at_both_sites(r))
        return;
    if (is_lost(error.status = reach_tenant(w, r, &error))) /* I8 */
        error.status = reach_tenant(w, r, &error);
    if (is_lost(error.status) && w->uncopied != NULL) {
        w->records.at[i].is_changed = true;
    } else if (is_lost(error.status) && w->side == SIDE_OWN) {
        /* One that was created just before a disaster must not keep the others closed. */
        LOG_WARN("this site lacks a complete copy of a database, and cannot serve it",
                 "name", r->name, "reason", error.message, "hint", RECOVER_HINT, NULL);
    } else if (error.status != T4_OK) {
        error_wrap(&error, "database %s", r->name);
        if (!atomic_exchange(&w->has_failed, true))
            w->first = error;
        if (!is_lost(error.status) && error.status != T4_E_INVALID) /* all would fail */
            w->gives_up = true;
    }
}

/* Returns 0 if it is not known. */
static uint64_t
last_intact_entry(const struct sites *s)
{
    struct objectlog *handle = sites_handle(s, s->own), *log;
    struct recovery end = {0};
    struct error ignored = {0};

    if (objectlog_open(objectlog_options(handle), &log, &(enum objectlog_found){0},
                       &ignored) == T4_OK) {
        recovery_find_end(log, &end, &ignored);
        objectlog_close(log);
    }
    objectlog_close(handle);
    return end.last.index;
}

static t4_status
read_records(struct tenant_walk *w, uint64_t index, struct error *error)
{
    const struct sites *s = w->sites;
    const char *tmp = getenv("TMPDIR"); /* only for a huge catalog */

    stored_records_free(&w->records);
    w->records = (struct stored_records){0};
    return stored_records_read(s->set, w->side == SIDE_OWN ? s->own : s->other,
                               tmp != NULL ? tmp : "/tmp", index, &w->records, error);
}

static t4_status
walk_catalog(struct tenant_walk *w, struct error *error)
{
    t4_status status = read_records(w, 0, error);

    if (status == T4_E_CORRUPT && w->side == SIDE_OWN && w->sites->accepts_loss)
        status = read_records(w, last_intact_entry(w->sites), error);
    if (status == T4_OK)
        workers_each("t4-site-db", WALKERS, w->records.n, walk_tenant, w);
    for (size_t i = 0; w->uncopied != NULL && i < w->records.n; i++) {
        const struct record *r = &w->records.at[i].record;

        if (w->records.at[i].is_changed)
            buffer_printf(w->uncopied, "%s%s%s", w->uncopied->len > 0 ? ", " : "",
                          r->name, r->state == RECORD_DROPPED ? " (dropped)" : "");
    }
    stored_records_free(&w->records);
    return w->has_failed ? (*error = w->first).status : status;
}

t4_status
site_each_tenant(const struct sites *s, enum site_side side, family_fn *fn, void *fn_arg,
                 struct error *error)
{
    return walk_catalog(
        &(struct tenant_walk){.sites = s, .side = side, .fn = fn, .fn_arg = fn_arg},
        error);
}

/* A first copy writes the manifest last. */
static t4_status
look_for_copy(void *walk, struct object_store *own, struct object_store *,
              struct error *error)
{
    struct objectlog *log = sites_handle(((struct tenant_walk *)walk)->sites, own);
    t4_status status = objectlog_refresh_manifest(log, error);

    objectlog_close(log);
    return status;
}

t4_status
site_name_uncopied(const struct sites *s, struct buffer *names, struct error *error)
{
    struct tenant_walk w = {.sites = s,
                            .side = SIDE_OWN,
                            .fn = look_for_copy,
                            .fn_arg = &w,
                            .uncopied = names};

    return walk_catalog(&w, error);
}
