/*
 * cluster_int.h - what the cluster*.c files share.
 *
 * Lock order: cluster.lock or a lock of the node or the service, then link.lock, then the
 * network's.  fleet.lock is never held with the first two.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_CLUSTER_INT_H
#define FLEET_CLUSTER_INT_H

#include "base/units.h"
#include "fleet/cluster.h"
#include "fleet/cluster_message_int.h"
#include "fleet/fleet_int.h"

#define LINK_SLOTS 1024u
#define LEAVE_NS (10 * SECOND)
#define PEERS_MAX (2 * SERVERS_MAX) /* removed servers stay connected for a while */

/* A connected server that has said hello. */
struct fleet_peer {
    uint64_t id;
    bool is_up[FLEET_CHANNELS]; /* neither: the entry is free */
    bool is_leaving;
    uint32_t data_format; /* the newest that it agrees to */
    uint64_t opened_ns;   /* when it last opened a database that is open here */
};

/* How long peers have been opening a database. */
struct opening_wait {
    uint64_t since_ns; /* 0: none has said so since a peer last opened it */
    size_t n_renewals;
};

struct peer_ids {
    uint64_t id[PEERS_MAX];
    uint32_t n;
};

/* A server that has the same database open. */
struct link_peer {
    struct link_peer *next;
    uint64_t id;
    uint32_t session[FLEET_CHANNELS]; /* 0: it is down on that channel */
    uint64_t up_ns, heard_ns;
    struct buffer report;
};

/* Connects an open database to its nodes on the other servers. */
struct fleet_link {
    struct fleet_cluster *cluster; /* [const], like the next five */
    struct fleet_database *database;
    struct instance *instance;
    uint64_t id;
    uint32_t session; /* tells this opening from earlier ones */
    const char *name;

    struct fleet_link *same_slot; /* [cluster.lock] */
    uint32_t n_calls;             /* [cluster.lock] they keep the instance */
    bool is_listed;               /* [cluster.lock] */
    struct opening_wait opening;  /* [cluster.lock] */

    _Atomic bool closes_everywhere;
    _Atomic bool
        may_return_lead;      /* a peer has come up, and may be the preferred leader */
    _Atomic uint64_t leader;  /* the last one */
    _Atomic uint64_t told_ns; /* the last use that the leader was told of */

    struct mutex lock;
    struct condition peer_left;
    struct link_peer *peers; /* [lock] */
};

struct fleet_cluster {
    struct fleet *fleet;          /* [const] */
    struct fleet_network network; /* [const] */
    struct job announcement;

    struct mutex lock; /* protects the rest */
    struct condition changed;
    struct fleet_peer peer[PEERS_MAX];
    struct fleet_link *slot[LINK_SLOTS]; /* by id */
    size_t n_links;
    uint32_t serial;            /* of sessions and holds */
    uint64_t leave_until_ns;    /* 0: this server is not leaving */
    struct hold *own, *granted; /* holds on the peers, and theirs on this server */
    struct question *questions; /* of cluster_peer_leads() */
    struct workers *announcer;
    bool is_announcing, is_stopped;
};

static inline uint64_t
cluster_now(const struct fleet_cluster *c)
{
    return env_now_ns(c->fleet->env);
}

/* --- cluster.c ---------------------------------------------------------------------- */

/* Sends a short message that is never dropped while the connection lasts. */
void cluster_say(struct fleet_cluster *c, struct fleet_address to, enum say kind,
                 uint32_t number, struct t4_slice body);
/* The same in the server's stream.  `name` may be NULL. */
void cluster_tell(struct fleet_cluster *c, uint64_t peer, enum say kind, uint32_t number,
                  const char *name);
/* [lock] */
void cluster_peers(const struct fleet_cluster *c, enum fleet_channel channel,
                   struct peer_ids *out);
uint32_t cluster_next_serial(struct fleet_cluster *c); /* [lock] never 0 */
/* A frozen server keeps its connections, but nothing should wait for it. */
bool cluster_hears(const struct fleet_cluster *c, uint64_t peer);
/* The server that should lead the database, among this one and those that it hears. */
uint64_t cluster_preferred(struct fleet_cluster *c, const char *name);
void cluster_note_opened(struct fleet_link *l, uint64_t peer);
/* The peer says that it is still opening the database.  True: that is worth waiting for. */
bool cluster_awaits_opening(struct fleet_link *l, uint64_t peer);
/* The rule of that function. */
bool opening_wait_lasts(struct opening_wait *w, uint64_t now, uint64_t opened_ns,
                        size_t n_databases, uint64_t member_wait_ns);
/* Call this before a database closes here if the other servers close it too. */
void cluster_note_closing(struct fleet_cluster *c, const char *name);
/* Adds the link, and tells the peers.  Returns true if this server is leaving. */
bool cluster_add_link(struct fleet_link *l);
/* Waits for the calls that use the link, and tells the peers. */
void cluster_remove_link(struct fleet_link *l);

/* --- cluster_link.c: the caller counts in n_calls ----------------------------------- */

void link_say(struct fleet_link *l, uint64_t peer, enum say kind);
void link_say_open(struct fleet_link *l, uint64_t peer, enum fleet_channel channel,
                   uint32_t their_session);

void link_receive(struct fleet_link *l, struct fleet_address from, const struct said *m);
void link_receiving(struct fleet_link *l, uint64_t peer);
void link_down(struct fleet_link *l, uint64_t peer, enum fleet_channel channel);
/* Hands over the lead and leaves the sync set.  It blocks.  False: its log is still needed. */
bool link_leave(struct fleet_link *l);
/* Tells the table what the node's view means for it. */
void link_look(struct fleet_link *l);
/* The peers that have it open. */
void link_peers(struct fleet_link *l, struct peer_ids *out);

/* --- cluster_sleep.c ---------------------------------------------------------------- */

/* The leader wants the database to sleep. */
void link_on_sleep(struct fleet_link *l, uint64_t leader);
/* *n_moves limits the handovers of one tick. */
void link_tick(struct fleet_link *l, const struct peer_ids *connected, uint32_t *n_moves);

/* --- cluster_hold.c ----------------------------------------------------------------- */

void holds_receive(struct fleet_cluster *c, uint64_t peer, const struct said *m);
/* Whether a peer has taken so long to close a database that a hold no longer waits for it. */
bool holds_are_overdue(struct fleet_cluster *c);
void holds_peer_up(struct fleet_cluster *c, uint64_t peer); /* [lock] */
/* Ends the holds of this peer, or with 0 those of all that have long been silent. */
void holds_end(struct fleet_cluster *c, uint64_t peer);
void holds_free(struct fleet_cluster *c);

#endif
