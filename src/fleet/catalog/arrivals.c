/*
 * arrivals.c - settles a database that has come into the fleet with data.
 *
 * Its branches need their endpoints, and its leases must run although no client wakes it.  The
 * record has the member `arrived` until both are done, so a crash only delays them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/moment.h"
#include "data/lease/lease.h"
#include "fleet/catalog/catalog_int.h"

static t4_status
find_running_lease(struct work *w, const struct relative *r, bool *is_found)
{
    struct history_options source = {.env = w->catalog->env};
    struct moment *now = mem_zalloc(sizeof *now);
    enum objectlog_found found;
    t4_status status =
        objectlog_open(objectlog_options(r->log), &source.log, &found, &w->error);

    if (status == T4_OK)
        status = moment_open(now, &source, &(struct history_moment){0}, &w->error);
    system_records_sort(&now->system);
    for (size_t i = 0; status == T4_OK && i < now->system.n; i++)
        *is_found |= lease_key_decode(now->system.at[i].key, &(int64_t){0}) &&
                     !lease_value_rests(now->system.at[i].value);
    moment_close(now);
    mem_free(now);
    objectlog_close(source.log);
    return status;
}

/* Once it is open, the servers' disks remember to wake it.  The scrub reports damage. */
static t4_status
wake_if_needed(struct work *w, const struct record *record, const struct relative *r)
{
    const struct lock_object *lock = objectlog_lock(r->log);
    bool is_needed = !lock->released;
    t4_status status;

    if (lock->counter == 0 || lock->move != MOVE_NONE ||
        strlen(r->name) >= FLEET_NAME_BYTES)
        return T4_OK;
    status = is_needed ? T4_OK : find_running_lease(w, r, &is_needed);
    if (is_needed &&
        family_ask(w->catalog, record, r->name, NULL, NULL, &w->error) != T4_OK)
        LOG_WARN("cannot wake a database whose leases should run", "name", r->name,
                 "reason", w->error.message, NULL);
    return status == T4_E_CORRUPT ? T4_OK : status;
}

static t4_status
settle_arrival(struct work *w, const char *name)
{
    struct record r = {0}, next = {0};
    struct family f = {0};
    t4_status status = keys_get_named(w, name, "", &r);

    if (status == T4_OK)
        status = family_open(w->catalog, &r, false, &f, &w->error);
    if (status == T4_E_CORRUPT && f.n > 0)
        status = T4_OK;
    /* An attach writes the claim after the record. */
    if (status == T4_OK && place_check_claim(&f.place, &w->error) != T4_OK)
        status = T4_E_NOTFOUND;
    if (status == T4_OK && f.n > 1)
        status = fleet_store_branches(w->catalog->fleet, name, &w->error);
    for (size_t i = 0; status == T4_OK && i < f.n; i++)
        status = wake_if_needed(w, &r, &f.at[i]);
    family_close(&f);
    if (status == T4_OK && !w->catalog->is_stopping) {
        record_copy(&next, &r);
        member_set(next.json, "arrived", NULL);
        status = keys_replace(w, &r, &next, 0);
    }
    record_free(&r);
    record_free(&next);
    return status;
}

/* The pauses grow with the time for which it has failed. */
static bool
is_unsettled(struct catalog *c, struct listed *l, void *)
{
    uint64_t now = env_now_ns(c->env), pause_ns = now - l->seen_ns;

    if (!l->has_arrived || now < l->arrival_due_ns)
        return false;
    l->arrival_due_ns = now + (pause_ns < HOUR ? pause_ns : HOUR);
    return true;
}

void
arrivals_settle(struct catalog *c)
{
    if (node_leads(service_node(c->service)))
        chores_for_each(c, "cannot start the leases and branches of a database yet",
                        is_unsettled, NULL, settle_arrival);
}
