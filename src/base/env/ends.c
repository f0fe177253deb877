/*
 * ends.c - see ends.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/ends.h"

#include <stdio.h>
#include <string.h>

#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/units.h"

/* The process, the server's clients and the tenants' clients cannot crowd each other out. */
#define OWN_SLOTS 16
#define CLIENT_SLOTS 512
#define SLOTS (OWN_SLOTS + 2 * CLIENT_SLOTS)
#define SLOTS_PER_TENANT 16
#define SLOTS_PER_NAME 4

#define DAILY_S (25 * 3600) /* a daily job stays in use */
#define BRIEF_S 600         /* too short to raise an alert, unless the client returns */

struct end_slot {
    struct known_end end;
    uint64_t ticket;  /* modulo SLOTS, the slot's index; 0: it is free */
    uint32_t n_open;  /* connections */
    int64_t used_at;  /* when one of them last began or ended */
    int64_t linger_s; /* it stays in use for so long after that */
};

static pthread_mutex_t ends_lock = PTHREAD_MUTEX_INITIALIZER;
static struct end_slot end_slots[SLOTS]; /* [ends_lock] */
static _Atomic uint64_t n_tickets;       /* written under ends_lock */

static int64_t
wall_seconds(void)
{
    return (int64_t)(env_posix()->wall_ns(env_posix()->state) / SECOND);
}

static bool
is_in_use(const struct end_slot *s, int64_t now)
{
    return s->ticket != 0 && (s->n_open > 0 || now - s->used_at < s->linger_s);
}

/* [ends_lock] */
static void
occupy_slot(struct end_slot *s, const struct known_end *end)
{
    ASSERT(end->at != END_NEVER);
    *s =
        (struct end_slot){*end, ++n_tickets * SLOTS + (uint64_t)(s - end_slots), 0, 0, 0};
}

void
ends_announce(const char *name, int64_t at)
{
    struct known_end end = {.at = at};
    struct end_slot *vacant = NULL;

    snprintf(end.name, sizeof end.name, "%s", name);
    pthread_mutex_lock(&ends_lock);
    for (struct end_slot *s = end_slots; s < end_slots + OWN_SLOTS; s++)
        if (s->ticket == 0 || strcmp(s->end.name, end.name) == 0) {
            s->ticket = 0;
            vacant = s;
        }
    if (vacant != NULL && at != END_NEVER) {
        occupy_slot(vacant, &end);
        vacant->n_open = 1;
    }
    pthread_mutex_unlock(&ends_lock);
}

/*
 * From the same address, a later end means a renewal.  From another, it may be a second instance
 * of the client, so the old certificate counts for as long as it is really in use.
 */
static void
outdate_slot(struct end_slot *s, const struct known_end *newer)
{
    if (strcmp(s->end.host, newer->host) == 0)
        s->ticket = 0;
    s->linger_s = BRIEF_S;
}

struct slot_group {
    unsigned n;
    struct end_slot *latest;
};

static void
join_group(struct slot_group *g, struct end_slot *s)
{
    if (g->n++ == 0 || s->end.at > g->latest->end.at)
        g->latest = s;
}

/* [ends_lock]  Returns NULL if there is nothing to keep, or no room for so late an end. */
static struct end_slot *
slot_for_client(const struct known_end *end, int64_t now)
{
    bool is_tenants = end->tenant[0] != '\0';
    struct end_slot *first = end_slots + OWN_SLOTS + (is_tenants ? CLIENT_SLOTS : 0);
    struct end_slot *same = NULL, *vacant = NULL, *victim;
    struct slot_group all = {0}, tenant = {0}, name = {0};

    for (struct end_slot *s = first; s < first + CLIENT_SLOTS; s++) {
        bool has_tenant = s->ticket != 0 && strcmp(s->end.tenant, end->tenant) == 0;
        bool has_name = has_tenant && strcmp(s->end.name, end->name) == 0;

        if (has_tenant && s->end.ca_hash != end->ca_hash)
            s->ticket = 0;
        else if (has_name && s->end.at < end->at)
            outdate_slot(s, end);
        if (!is_in_use(s, now)) {
            vacant = vacant != NULL ? vacant : s;
            continue;
        }
        join_group(&all, s);
        if (has_tenant && is_tenants)
            join_group(&tenant, s);
        if (has_name)
            join_group(&name, s);
        if (has_name && s->end.at == end->at)
            same = s;
    }
    if (same != NULL || end->at == END_NEVER)
        return same;
    victim = name.n >= SLOTS_PER_NAME       ? name.latest
             : tenant.n >= SLOTS_PER_TENANT ? tenant.latest
             : vacant == NULL               ? all.latest
                                            : vacant;
    if (victim != vacant && victim->end.at <= end->at)
        return NULL;
    occupy_slot(victim, end);
    return victim;
}

uint64_t
ends_present(const struct known_end *end, bool was_refused)
{
    int64_t now = wall_seconds();
    uint64_t ticket = 0;
    struct end_slot *s;

    ASSERT(end->is_clients);
    pthread_mutex_lock(&ends_lock);
    if ((s = slot_for_client(end, now)) != NULL) {
        s->end = *end;
        s->used_at = now;
        s->linger_s = was_refused ? BRIEF_S : DAILY_S;
        s->n_open += !was_refused;
        ticket = was_refused ? 0 : s->ticket;
    }
    pthread_mutex_unlock(&ends_lock);
    return ticket;
}

void
ends_release(uint64_t ticket)
{
    struct end_slot *s = &end_slots[ticket % SLOTS];

    if (ticket == 0)
        return;
    pthread_mutex_lock(&ends_lock);
    if (s->ticket == ticket) {
        ASSERT(s->n_open > 0);
        s->n_open--;
        s->used_at = wall_seconds();
    }
    pthread_mutex_unlock(&ends_lock);
}

void
ends_list(int64_t before, struct buffer *out)
{
    int64_t now;

    if (n_tickets == 0)
        return;
    now = wall_seconds();
    /* An allocation may wait, so it must not hold up handshakes. */
    for (const struct end_slot *s = end_slots; s < end_slots + SLOTS; s++) {
        struct known_end end;
        bool is_wanted;

        pthread_mutex_lock(&ends_lock);
        end = s->end;
        is_wanted = is_in_use(s, now) && end.at < before;
        pthread_mutex_unlock(&ends_lock);
        if (is_wanted)
            buffer_append(out, &end, sizeof end);
    }
}
