/*
 * share.c - what a hosted database gets of the server: its account, memory and disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/usage/guests.h"
#include "fleet/fleet_int.h"

#define MEMTABLE_BYTES                                                                   \
    (2u << 20) /* its hash table and its cache are outside the budget */
#define SEGMENT_BYTES (4u << 20)
#define RESERVE_BYTES (16u << 20) /* for five memtables and a segment */
#define KEEP_BYTES (16u << 20)
#define HYDRATION_PART 16u
#define WATCH_PART 4u

/* Takes over the reference. */
static void
set_account(struct fleet_database *d, struct usage_account *a)
{
    struct instance *i = d->instance;
    struct usage_account *old = i->account;

    mutex_lock(&d->fleet->lock);
    i->options.guest = i->account = a;
    mutex_unlock(&d->fleet->lock);
    usage_account_unref(old);
}

/* The defaults suit one database on a disk.  What the operator has chosen stays. */
static void
share_disk(struct wal_settings *wal)
{
    struct settings defaults;

    settings_default(&defaults);
    if (wal->segment_bytes == defaults.wal.segment_bytes)
        wal->segment_bytes = SEGMENT_BYTES;
    if (wal->segment_bytes <= SEGMENT_BYTES)
        wal->reserve_bytes = RESERVE_BYTES;
    if (wal->keep_bytes == defaults.wal.keep_bytes)
        wal->keep_bytes = KEEP_BYTES;
}

uint64_t
share_log_bytes(const struct fleet *f)
{
    struct wal_settings wal = f->options.node.wal;

    share_disk(&wal);
    return (uint64_t)(wal.reserve_bytes + 2 * wal.segment_bytes);
}

void
share_open(struct fleet_database *d)
{
    struct instance *i = d->instance;
    struct node_options *o = &i->options;

    o->sink = &i->sink;
    o->watch = node_options_of(service_node(d->fleet->options.own))->watch;
    o->clock = node_options_of(service_node(d->fleet->options.own))->clock;
    if (o->database.memtable_bytes > MEMTABLE_BYTES)
        o->database.memtable_bytes = MEMTABLE_BYTES;
    share_disk(&o->wal);
    /* It is in the same bucket as the server's own database, which has checked that. */
    o->store_is_probed =
        !d->fleet->options.node.store_is_built_in &&
        (o->clustered || node_leads(service_node(d->fleet->options.own)));
    o->hydration_bytes /= HYDRATION_PART;
    o->watch_bytes /= WATCH_PART;
    i->service_options.is_guest = true;
    i->service_options.database = d->name;
    if (fleet_has_catalog(d->fleet))
        i->service_options.tenant = fleet_tenant_name(d);
    i->service_options.host = d->fleet->options.own;
}

/*
 * A tenant's branch must leave room for as many databases as the tenant then has open, so one
 * tenant gets at most half.  One that was awake may have writes to upload.
 */
static uint64_t
room_to_leave(struct fleet_database *d, uint64_t *n_open)
{
    struct fleet *f = d->fleet;
    char tenant[FLEET_NAME_BYTES];
    uint64_t n = 0;

    if (!fleet_has_catalog(f) || name_branch(f, d->name) == NULL ||
        mark_is_set(f, d->name))
        return 0;
    snprintf(tenant, sizeof tenant, "%.*s", SLICE_ARGS(fleet_tenant_name(d)));
    mutex_lock(&f->lock);
    for (const struct fleet_database *e = f->busy; e != NULL; e = e->next)
        n += e == d || (e->is_open && tenant_owns(tenant, e->name));
    *n_open = f->n_open;
    mutex_unlock(&f->lock);
    return n;
}

t4_status
share_admit(struct fleet_database *d, struct error *error)
{
    const struct fleet_options *own = &d->fleet->options;
    uint64_t most = own->set->fleet.max_awake, n_open = 0;
    uint64_t spare = room_to_leave(d, &n_open);
    const char *lacks = most != 0 && n_open + spare > most
                            ? "their number (--max-awake)"
                            : usage_open_guest(own->node.usage, most != 0, spare);

    d->instance->is_admitted = lacks == NULL;
    if (lacks == NULL)
        return T4_OK;
    error_set(error, T4_E_UNAVAILABLE,
              "too many databases are awake for this server's limit on %s", lacks);
    return error_hint(error, "let others sleep, or raise that limit");
}

void
share_limit(struct fleet_database *d, const struct tenant *t)
{
    struct instance *i = d->instance;

    set_account(
        d, usage_guest_get(usage_server(i->options.usage), fleet_tenant_name(d), t->id));
    usage_set_guest_limits(i->account, &t->limits);
    i->options.forbids_scripts = !t->lua;
}

/* A tenant's branches are below it, whether it is awake or not. */
void
share_identify(struct fleet_database *d)
{
    struct instance *i = d->instance;

    i->sink.database_id = i->id;
    if (name_branch(d->fleet, d->name) != NULL)
        set_account(d, usage_guest_get(usage_clients(i->options.usage, i->account),
                                       slice_str(d->name), i->id));
    /* What this server remembers under the name may be about an earlier database. */
    if (d->last_id != 0 && d->last_id != i->id) {
        d->has_bad_file = false;
        sleepers_take(d->fleet->sleepers, d->name, 0, &(struct store_loss){0});
    }
    d->last_id = i->id;
}

void
share_close(struct instance *i)
{
    if (i->id != 0)
        usage_hold_memtables(i->account, 0);
    if (i->is_admitted)
        usage_close_guest(i->options.usage);
    usage_account_unref(i->account);
}
