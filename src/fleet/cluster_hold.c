/*
 * cluster_hold.c - keeps a database closed on all servers.
 *
 * A hold ends with its holder's connection, and does not wait for a server that is out of
 * reach, nor long for a minority that cannot close the database.  So a hold is not a lock: only
 * the store's lock makes the holder's work safe.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "fleet/cluster_int.h"

#define HOLD_NS (30 * SECOND)
#define OVERDUE_NS (15 * SECOND) /* after that, a majority is enough */
#define LOOK_NS (100 * MILLISECOND)
#define FROZEN_MS 30000u /* a holder that is silent this long loses its holds */

struct hold {
    struct hold *next;
    uint32_t number;
    uint64_t holder;         /* of a granted one */
    bool is_confirmed;       /* likewise: we have said that it is closed */
    struct peer_ids waiting; /* of an own one: the peers that have not */
    uint32_t n_servers;      /* likewise: those that were asked, and this one */
    uint64_t overdue_ns;     /* likewise */
    char name[];
};

static struct hold *
add_hold(struct hold **list, uint32_t number, const char *name)
{
    size_t size = strlen(name) + 1;
    struct hold *h = mem_zalloc(sizeof *h + size);

    memcpy(h->name, name, size);
    h->number = number;
    h->next = *list;
    *list = h;
    return h;
}

static void
remove_id(struct peer_ids *ids, uint64_t id)
{
    for (uint32_t i = 0; i < ids->n; i++)
        if (ids->id[i] == id)
            ids->id[i] = ids->id[--ids->n];
}

/* The hold itself must close it.  An opening that ends before a hold counts keeps its mark. */
static void
hold_here(struct fleet_cluster *c, const char *name)
{
    cluster_note_closing(c, name);
    table_begin_hold(c->fleet, name);
}

/* --- this server's holds ------------------------------------------------------------ */

/* [lock] */
static bool
is_held_by_peers(const struct fleet_cluster *c, const struct hold *h)
{
    if (cluster_now(c) >= h->overdue_ns && 2 * h->waiting.n < h->n_servers)
        return true;
    for (uint32_t i = 0; i < h->waiting.n && !c->is_stopped; i++)
        if (cluster_hears(c, h->waiting.id[i]))
            return false;
    return true;
}

bool
holds_are_overdue(struct fleet_cluster *c)
{
    bool are = false;

    mutex_lock(&c->lock);
    for (const struct hold *h = c->own; h != NULL; h = h->next)
        are |= h->waiting.n > 0 && cluster_now(c) >= h->overdue_ns;
    mutex_unlock(&c->lock);
    return are;
}

/* [lock] */
static struct hold *
find_own(const struct fleet_cluster *c, uint32_t number)
{
    struct hold *h = c->own;

    while (h != NULL && h->number != number)
        h = h->next;
    return h;
}

static void
release_peers(struct fleet_cluster *c, const char *name)
{
    struct hold **at, **oldest = NULL, *h;
    struct peer_ids peers;

    mutex_lock(&c->lock);
    for (at = &c->own; *at != NULL; at = &(*at)->next)
        if (strcmp((*at)->name, name) == 0)
            oldest = at;
    CHECK(oldest != NULL);
    h = *oldest;
    *oldest = h->next;
    cluster_peers(c, FLEET_REPLICATION, &peers);
    for (uint32_t i = 0; i < peers.n; i++)
        cluster_tell(c, peers.id[i], SAY_RELEASE, h->number, NULL);
    mutex_unlock(&c->lock);
    mem_free(h);
}

t4_status
fleet_hold(struct fleet *f, const char *name, struct error *error)
{
    struct fleet_cluster *c = f->cluster;
    uint32_t number;
    struct hold *h;
    uint64_t until;
    t4_status status;
    bool is_held;

    if (c == NULL)
        return table_hold(f, name, error);
    until = cluster_now(c) + HOLD_NS;
    hold_here(c, name);
    mutex_lock(&c->lock);
    number = cluster_next_serial(c);
    h = add_hold(&c->own, number, name);
    cluster_peers(c, FLEET_REPLICATION, &h->waiting);
    h->n_servers = h->waiting.n + 1;
    h->overdue_ns = cluster_now(c) + OVERDUE_NS;
    for (uint32_t i = 0; i < h->waiting.n; i++)
        cluster_tell(c, h->waiting.id[i], SAY_HOLD, number, name);
    mutex_unlock(&c->lock);
    status = table_finish_hold(f, name, error);
    if (status != T4_OK) {
        release_peers(c, name);
        return status;
    }
    /* Holds of one name are alike.  If ours has gone, a later one has already succeeded. */
    mutex_lock(&c->lock);
    while (!(is_held = (h = find_own(c, number)) == NULL || is_held_by_peers(c, h)) &&
           cluster_now(c) < until)
        condition_wait_for(&c->changed, &c->lock, LOOK_NS);
    mutex_unlock(&c->lock);
    if (is_held)
        return T4_OK;
    fleet_release(f, name);
    error_set(error, T4_E_UNAVAILABLE, "%s did not close in time on another server",
              name);
    return error_hint(error,
                      "check that all servers reach the object store, and try again");
}

void
fleet_release(struct fleet *f, const char *name)
{
    if (f->cluster != NULL)
        release_peers(f->cluster, name);
    table_release(f, name);
}

void
holds_peer_up(struct fleet_cluster *c, uint64_t peer)
{
    for (const struct hold *h = c->own; h != NULL; h = h->next)
        cluster_tell(c, peer, SAY_HOLD, h->number, h->name);
}

/* --- the peers' holds --------------------------------------------------------------- */

void
cluster_on_closed(struct fleet *f, const char *name)
{
    struct fleet_cluster *c = f->cluster;

    mutex_lock(&c->lock);
    for (struct hold *h = c->granted; h != NULL && !c->is_stopped; h = h->next)
        if (!h->is_confirmed && strcmp(h->name, name) == 0) {
            h->is_confirmed = true;
            cluster_tell(c, h->holder, SAY_HELD, h->number, NULL);
        }
    mutex_unlock(&c->lock);
}

/* Peer 0 stands for the frozen ones, and number 0 for all holds. */
static void
end_granted(struct fleet_cluster *c, uint64_t peer, uint32_t number)
{
    struct hold *ended = NULL, *h;

    mutex_lock(&c->lock);
    for (struct hold **at = &c->granted; (h = *at) != NULL;) {
        if (peer != 0 ? h->holder == peer && (number == 0 || h->number == number)
                      : !c->is_stopped && c->network.silence_ms(c->network.arg,
                                                                h->holder) >= FROZEN_MS) {
            *at = h->next;
            h->next = ended;
            ended = h;
        } else {
            at = &h->next;
        }
    }
    mutex_unlock(&c->lock);
    while ((h = ended) != NULL) {
        ended = h->next;
        table_release(c->fleet, h->name);
        mem_free(h);
    }
}

void
holds_end(struct fleet_cluster *c, uint64_t peer)
{
    end_granted(c, peer, 0);
}

static void
grant(struct fleet_cluster *c, uint64_t peer, const struct said *m)
{
    hold_here(c, m->name);
    mutex_lock(&c->lock);
    add_hold(&c->granted, m->number, m->name)->holder = peer;
    mutex_unlock(&c->lock);
    if (table_is_closed(c->fleet, m->name))
        cluster_on_closed(c->fleet, m->name);
}

void
holds_receive(struct fleet_cluster *c, uint64_t peer, const struct said *m)
{
    struct hold *h;

    if (m->kind == SAY_HOLD) {
        grant(c, peer, m);
    } else if (m->kind == SAY_RELEASE) {
        end_granted(c, peer, m->number);
    } else {
        mutex_lock(&c->lock);
        if ((h = find_own(c, m->number)) != NULL)
            remove_id(&h->waiting, peer);
        condition_broadcast(&c->changed);
        mutex_unlock(&c->lock);
    }
}

void
holds_free(struct fleet_cluster *c)
{
    for (struct hold *h; (h = c->granted) != NULL; mem_free(h))
        c->granted = h->next;
    for (struct hold *h; (h = c->own) != NULL; mem_free(h))
        c->own = h->next;
}
