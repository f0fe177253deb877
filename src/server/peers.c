/*
 * peers.c - see peers.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/peers.h"

#include <signal.h>
#include <unistd.h>

#include "api/listen/listen.h"
#include "api/peer/network.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/cluster.h"
#include "format/data_format.h"
#include "node/cluster.h"
#include "node/self_test.h"
#include "server/empty_disk.h"
#include "server/etcd_flags.h"
#include "server/initial_members.h"
#include "server/own_address.h"
#include "server/progress.h"
#include "service/forward.h"

#define GREETING_NS (5000 * MILLISECOND)
#define LOOKUPS_NS (12000 * MILLISECOND)
#define LEAVE_NS (10000 * MILLISECOND)

_Static_assert(SERVERS_MAX <= NODE_SERVERS_MAX, "the node has room for every server");
_Static_assert((int)FLEET_REQUESTS == (int)CHANNEL_REQUESTS &&
                   (int)FLEET_CHANNELS == (int)CHANNELS &&
                   FLEET_SERVER_STREAM == STREAM_SERVER,
               "the fleet and the network count alike");

struct peers {
    uint64_t lookups_ns; /* how much longer the start may wait for name servers */
    const struct run_options *options;
    struct peers_parts parts;
    struct node *node;
    struct listed_server self;
    struct listen *listen;
    struct mutual_tls *tls;
    struct roster *roster;
    struct network *network;
    struct initial_members *initial_members;
    uint64_t welcomed_cluster, welcomed_member; /* the ids that a peer has sent, or 0 */
    bool has_joined; /* the protocol and the threads have started */
    _Atomic bool leads, leaving;
};

/* --- from the network --------------------------------------------------------------- */

static void
on_accept(void *arg, enum listen_for, int fd)
{
    struct peers *p = arg;

    network_accept(p->network, fd);
}

static bool
on_up(void *arg, uint64_t peer, enum channel channel)
{
    struct peers *p = arg;

    if (channel == CHANNEL_REPLICATION && !node_peer_up(p->node, peer))
        return false;
    fleet_peer_up(p->parts.fleet, peer, (enum fleet_channel)channel);
    return true;
}

static bool
on_message(void *arg, uint64_t peer, enum channel channel, struct t4_slice bytes)
{
    struct peers *p = arg;

    return channel == CHANNEL_REPLICATION
               ? node_peer_message(p->node, peer, bytes)
               : service_peer_message(p->parts.service, peer, bytes);
}

static void
on_receiving(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    node_peer_receiving(p->node, peer);
}

static void
on_down(void *arg, uint64_t peer, enum channel channel)
{
    struct peers *p = arg;

    if (channel == CHANNEL_REPLICATION)
        node_peer_down(p->node, peer);
    else
        service_peer_down(p->parts.service, peer);
    fleet_peer_down(p->parts.fleet, peer, (enum fleet_channel)channel);
}

static void
on_gone(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    node_peer_gone(p->node, peer);
    fleet_peer_gone(p->parts.fleet, peer);
}

static bool
on_stream_message(void *arg, uint64_t peer, enum channel channel, uint64_t stream,
                  struct t4_slice bytes)
{
    const struct fleet_address from = {peer, (enum fleet_channel)channel, stream};
    struct peers *p = arg;

    return fleet_peer_message(p->parts.fleet, from, bytes);
}

static void
on_stream_receiving(void *arg, uint64_t peer, uint64_t stream)
{
    struct peers *p = arg;

    fleet_peer_receiving(p->parts.fleet, peer, stream);
}

static uint64_t
term_with_leader(void *arg)
{
    struct peers *p = arg;
    struct node_cluster_view view;

    node_cluster_look(p->node, &view);
    return view.leader != 0 ? view.term : 0;
}

/* An orderly stop would hand over the lead or leave the sync set in another's name. */
static void
end_at_once(void *arg, const struct error *why)
{
    struct peers *p = arg;

    p->parts.fatal(p->parts.arg, why);
}

static void
on_refused(void *arg)
{
    node_peer_refused(((struct peers *)arg)->node);
}

/* --- from the node ------------------------------------------------------------------ */

static void
send_replication(void *arg, uint64_t peer, struct t4_slice message)
{
    struct peers *p = arg;

    network_send(p->network, peer, CHANNEL_REPLICATION, message);
}

static void
send_notice(void *arg, uint64_t peer, struct t4_slice message)
{
    struct peers *p = arg;

    network_send_notice(p->network, peer, message);
}

static void
on_view_changed(void *arg)
{
    struct peers *p = arg;
    bool leads = node_cluster_leader(p->node) == p->self.id;

    /* The last leader may have changed the list, and crashed before it told anybody. */
    if (!atomic_exchange(&p->leads, leads) && leads)
        roster_outdate(p->roster);
    service_leader_changed(p->parts.service);
    grpc_api_health_changed(p->parts.api);
    if (service_is_ready(p->parts.service))
        p->parts.ready(p->parts.arg);
}

/* --- from the service --------------------------------------------------------------- */

static bool
send_request(void *arg, uint64_t peer, struct t4_slice message)
{
    struct peers *p = arg;

    return network_send(p->network, peer, CHANNEL_REQUESTS, message);
}

static void
reset_requests(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    network_reset(p->network, peer, CHANNEL_REQUESTS);
}

static uint64_t
unsent_requests(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    return network_unsent(p->network, peer, CHANNEL_REQUESTS, STREAM_OWN);
}

static uint64_t
silence_ms(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    return network_silence_ms(p->network, peer);
}

static bool
is_connected(void *arg, uint64_t peer)
{
    struct peers *p = arg;

    return network_is_connected(p->network, peer);
}

static void
broadcast_report(void *arg, struct t4_slice report)
{
    struct peers *p = arg;

    network_broadcast_report(p->network, report);
}

static bool
last_report(void *arg, uint64_t peer, struct buffer *report, uint64_t *silent_ms)
{
    struct peers *p = arg;

    return network_last_report(p->network, peer, report, silent_ms);
}

static void
serve_forwarded(void *arg, struct forwarded *f)
{
    struct peers *p = arg;

    grpc_api_serve_forwarded(p->parts.api, f);
}

static void
on_leaderless(void *arg)
{
    struct peers *p = arg;

    grpc_api_leaderless(p->parts.api);
}

/* --- from the other databases ------------------------------------------------------- */

static bool
send_in_stream(void *arg, struct fleet_address to, struct t4_slice head,
               struct t4_slice body, bool is_exempt)
{
    const struct stream_send message = {to.stream, head, body, is_exempt};
    struct peers *p = arg;

    return network_send_stream(p->network, to.peer, (enum channel)to.channel, &message);
}

static uint64_t
unsent_in_stream(void *arg, struct fleet_address to)
{
    struct peers *p = arg;

    return network_unsent(p->network, to.peer, (enum channel)to.channel, to.stream);
}

static uint64_t
server_silence_ms(void *arg, uint64_t peer)
{
    struct peers *p = arg;
    uint64_t ms;

    return network_last_report(p->network, peer, NULL, &ms) ? ms : UINT64_MAX;
}

/* --- the roster --------------------------------------------------------------------- */

static void
on_roster_changed(void *arg)
{
    struct peers *p = arg;
    struct listed_server self;

    network_roster_changed(p->network);
    service_roster_changed(p->parts.service);
    fleet_roster_changed(p->parts.fleet);
    if (roster_find(p->roster, p->self.id, &self)) {
        if (self.was_promoted) {
            node_cluster_promote(p->node);
            fleet_promote(p->parts.fleet);
        }
    } else if (!atomic_exchange(&p->leaving, true)) {
        LOG_WARN("this server was removed from the cluster", NULL);
        kill(getpid(), SIGTERM);
    }
}

static void
on_cannot_redial(void *arg, const char *name)
{
    node_self_test_note_peer(((struct peers *)arg)->node, name);
}

static void
on_store_asked(void *arg, const struct error *failure)
{
    node_cluster_note_store(((struct peers *)arg)->node, failure);
}

/*
 * Such a leader's one read a minute goes to the lock. Its followers watch the list.  After a
 * loss it reads too, because the store may hold another database.
 */
static bool
leads_followers(void *arg)
{
    struct peers *p = arg;
    struct node_cluster_view view;
    struct node_status status;

    node_cluster_look(p->node, &view);
    node_status(p->node, &status);
    return view.leader == p->self.id && view.n_members > 0 && !status.leadership.is_lost;
}

static bool
has_leader(void *arg)
{
    return term_with_leader(arg) != 0;
}

static bool
is_own_address(void *arg, const char *host, const char *port)
{
    struct peers *p = arg;

    return own_address_matches(p->options, host, port, &p->lookups_ns);
}

/* Finds this directory's own entry in its copy of the list. */
static bool
find_earlier_self(const struct run_options *o, struct listed_server *out)
{
    struct node_directory_view directory;
    const struct listed_server *s = NULL;
    struct server_list list;

    roster_read_copy(env_posix(), o->own_dir, &list);
    if (list.n > 0 && node_directory_look(env_posix(), o->own_dir, &directory,
                                          &(struct error){0}) == T4_OK)
        s = servers_find(&list, directory.member_id);
    if (s != NULL)
        *out = *s;
    return s != NULL;
}

static bool
is_loopback(const struct listed_server *s)
{
    char url[PEER_URLS_BYTES];
    struct address a;

    servers_plain_url(s, url);
    return address_parse(url, &a) == NULL && a.is_private;
}

static t4_status
describe_self(struct peers *p, struct error *error)
{
    const struct run_options *o = p->options;
    struct listed_server *self = &p->self, earlier;
    /* etcd needs the advertised URL only once, so Talos leaves it out at later starts. */
    bool stays = o->etcd != NULL && o->peer_advertised.is_wildcard &&
                 find_earlier_self(o, &earlier) && !is_loopback(&earlier) &&
                 is_own_address(p, earlier.host, earlier.port);

    self->is_replica = o->set.peers.replica;
    snprintf(self->name, sizeof self->name, "%s", o->set.clients.node_id);
    own_address_find(o, stays ? earlier.host : NULL, self);
    if (snprintf(self->client_urls, sizeof self->client_urls, "%s",
                 o->set.clients.advertise_urls) < (int)sizeof self->client_urls)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the client URLs exceed %zu bytes",
              sizeof self->client_urls - 1);
    return error_hint(error, "list fewer in --advertise-client-urls");
}

/* Tools that manage etcd look for the very URLs that they have given it. */
static void
list_own_urls(struct peers *p)
{
    const struct run_options *o = p->options;
    struct node_status status;

    /* It learns the data format only with its copy, and its entry already has its URLs. */
    if (p->welcomed_member != 0)
        return;
    node_status(p->node, &status);
    if (o->etcd != NULL && (o->peer_advertised.http || o->peer_advertised.https) &&
        !o->peer_advertised.is_wildcard && status.data_format >= DATA_FORMAT_PEER_URLS)
        servers_set_urls(&p->self, o->etcd->peer_urls);
}

static bool
may_wait_for_list(void *arg)
{
    const struct peers *p = arg;

    progress_show("waiting for the object store to return the current list of servers");
    return !p->parts.stop_is_pending();
}

static t4_status
open_roster(struct peers *p, struct error *error)
{
    const struct settings *set = &p->options->set;
    struct response_header header;
    struct listed_server earlier;
    t4_status st = T4_OK;

    node_header(p->node, &header);
    p->self.id = header.member_id;
    list_own_urls(p);
    if (!mutual_has_ca(p->tls))
        st = mutual_use_own_key(p->tls, p->options->own_dir, p->self.fingerprint, error);
    else
        mutual_begin_change(p->tls, p->options->own_dir,
                            find_earlier_self(p->options, &earlier) &&
                                servers_has_key(&earlier),
                            p->self.fingerprint);
    if (st == T4_OK)
        st = roster_open(&(struct roster_options){.env = env_posix(),
                                                  .store = p->parts.store,
                                                  .data_dir = p->options->own_dir,
                                                  .timeout_ns = set->lead.timeout_ns,
                                                  .self = p->self,
                                                  .cluster_id = header.cluster_id,
                                                  .refused = end_at_once,
                                                  .is_voter = set->peers.elections ==
                                                              NODE_ELECTIONS_MAJORITY,
                                                  .changed = on_roster_changed,
                                                  .asked = on_store_asked,
                                                  .may_skip_read = leads_followers,
                                                  .has_leader = has_leader,
                                                  .is_own_address = is_own_address,
                                                  .may_wait = may_wait_for_list,
                                                  .arg = p},
                         &p->roster, error);
    return st;
}

/* With etcd's flags, we admit no certificate that etcd would refuse. */
static unsigned
checks_of(const struct peers *p)
{
    return p->options->etcd != NULL ? p->options->etcd->peer_checks : 0;
}

static struct network *
new_network(struct peers *p)
{
    uint64_t election_ms = p->options->set.peers.election_ms;
    struct response_header header;

    node_header(p->node, &header);
    return network_new(&(struct network_options){
        .self = p->self,
        .roster = p->roster,
        .tls = p->tls,
        .checks = checks_of(p),
        .metrics = node_metrics(p->node),
        .queue_bytes = p->parts.queue_bytes,
        .timeout_ms = 3 * (election_ms > 1000 ? election_ms : 1000),
        .up = on_up,
        .message = on_message,
        .down = on_down,
        .gone = on_gone,
        .receiving = on_receiving,
        .stream_message = on_stream_message,
        .stream_receiving = on_stream_receiving,
        .term = term_with_leader,
        .outranked = end_at_once,
        .refused = on_refused,
        .cannot_redial = on_cannot_redial,
        .test_ms = 60 * election_ms,
        .welcomes = p->options->set.peers.elections == NODE_ELECTIONS_MAJORITY,
        .cluster_id = header.cluster_id,
        .arg = p,
    });
}

/* Removing either of the two servers would not lock its key out. */
static void
warn_of_shared_key(struct peers *p)
{
    struct server_list list;

    roster_list(p->roster, &list);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++)
        if (!mutual_has_ca(p->tls) && s->id != p->self.id &&
            memcmp(s->fingerprint, p->self.fingerprint, FINGERPRINT_BYTES) == 0)
            LOG_WARN("this server shares its peer key with another", "name", s->name,
                     "remedy",
                     "while the object store answers, stop this server, delete its "
                     "peer.key, and start it again",
                     NULL);
}

/* A copy must find its original before it takes over the original's entry. */
static t4_status
register_self(struct peers *p, struct error *error)
{
    t4_status st = initial_members_note(p->options, error);

    if (st == T4_OK)
        st = open_roster(p, error);
    if (st == T4_OK) {
        p->network = new_network(p);
        st = network_look_for_twin(p->network, error);
    }
    if (st == T4_OK)
        st = roster_register(p->roster, error);
    if (st != T4_OK)
        return error_wrap(error, "cannot join the cluster");
    warn_of_shared_key(p);
    roster_find(p->roster, p->self.id, &p->self); /* it may have been promoted */
    LOG_INFO("joining the cluster", "peer_host", p->self.host, "peer_port", p->self.port,
             NULL);
    return T4_OK;
}

/* --- start and stop ----------------------------------------------------------------- */

/* Peers have their own listener, so clients cannot use up their connections. */
static t4_status
open_peer_listener(struct peers *p, struct error *error)
{
    const struct run_options *o = p->options;
    const struct listen_options limits = {.max_connections = NETWORK_CONNECTIONS_MAX,
                                          .greeting_ns = GREETING_NS,
                                          .silence_ns = GREETING_NS};
    const struct listen_address address = {o->peer_listen.host, o->peer_listen.port,
                                           .fd = -1, .tls = true, .tls_only = true};
    t4_status st = listen_start(&limits, &p->listen, error);

    return st == T4_OK ? listen_open(p->listen, LISTEN_FOR_CLIENTS, &address,
                                     "peer-listen", error)
                       : st;
}

t4_status
peers_open(const struct run_options *o, struct peers **out, struct error *error)
{
    struct peers *p = *out = mem_zalloc(sizeof *p);
    t4_status st;

    p->options = o;
    p->lookups_ns = LOOKUPS_NS;
    st = describe_self(p, error);
    if (st == T4_OK)
        st = mutual_open(&o->set.peers, &p->tls, error);
    return st == T4_OK ? open_peer_listener(p, error) : st;
}

t4_status
peers_ask_for_welcome(struct peers *p, struct object_store *store, bool *is_welcome,
                      struct error *error)
{
    struct empty_disk d = {p->options->own_dir, store,          p->listen, p->tls,
                           checks_of(p),        .self = p->self};
    t4_status st = T4_OK;

    if (p->welcomed_member == 0 &&
        p->options->set.peers.elections == NODE_ELECTIONS_MAJORITY &&
        !leadership_store_answers(store)) {
        p->listen = NULL;
        st = empty_disk_ask_peers(&d, error);
        if (st == T4_OK)
            st = open_peer_listener(p, error);
        p->welcomed_cluster = d.cluster_id;
        p->welcomed_member = d.member_id;
    }
    *is_welcome = p->welcomed_member != 0;
    return st;
}

t4_status
peers_identify(struct peers *p, struct node_options *node, struct error *error)
{
    const struct run_options *o = p->options;
    struct node_directory_view directory;
    bool is_welcome;
    t4_status st;

    if (node_directory_look(env_posix(), o->own_dir, &directory, &(struct error){0}) !=
        T4_E_NOTFOUND)
        return T4_OK;
    st = peers_ask_for_welcome(p, node->store, &is_welcome, error);
    node->new_cluster_id = p->welcomed_cluster;
    node->new_member_id =
        is_welcome || st != T4_OK
            ? p->welcomed_member
            : roster_announced_id(node->store, o->set.lead.timeout_ns,
                                  node->new_member_id, &p->self, is_own_address, p);
    return st;
}

t4_status
peers_start(struct peers *p, const struct peers_parts *parts, struct error *error)
{
    const struct peers_settings *set = &p->options->set.peers;
    t4_status st;

    p->parts = *parts;
    p->node = service_node(parts->service);
    st = register_self(p, error);
    if (st != T4_OK)
        return st;
    p->has_joined = true;
    service_join(parts->service,
                 &(struct service_peers){.roster = p->roster,
                                         .election_ns = set->election_ms * MILLISECOND,
                                         .arg = p,
                                         .backlog_bytes = parts->queue_bytes,
                                         .send = send_request,
                                         .reset = reset_requests,
                                         .unsent = unsent_requests,
                                         .silence_ms = silence_ms,
                                         .is_connected = is_connected,
                                         .broadcast_report = broadcast_report,
                                         .last_report = last_report,
                                         .max_learners = set->max_learners,
                                         .serve = serve_forwarded,
                                         .leaderless = on_leaderless});
    node_cluster_start(p->node,
                       &(struct node_cluster_options){
                           .wait_mode = (enum node_wait_mode)set->wait_mode,
                           .wants_majority = set->elections == NODE_ELECTIONS_MAJORITY,
                           .is_replica = p->self.is_replica,
                           .member_wait_ns = set->member_wait_ns,
                           .election_ns = set->election_ms * MILLISECOND,
                           .check_ns = set->check_ns,
                           .arg = p,
                           .send = send_replication,
                           .send_notice = send_notice,
                           .send_request = send_request,
                           .changed = on_view_changed});
    fleet_join(parts->fleet, &(struct fleet_network){.roster = p->roster,
                                                     .self = p->self.id,
                                                     .backlog_bytes = parts->queue_bytes,
                                                     .arg = p,
                                                     .send = send_in_stream,
                                                     .unsent = unsent_in_stream,
                                                     .silence_ms = server_silence_ms});
    service_roster_changed(parts->service);
    fleet_roster_changed(parts->fleet);
    roster_start(p->roster);
    network_start(p->network);
    listen_serve_tls(p->listen, on_accept, p);
    st = listen_begin(p->listen, LISTEN_FOR_CLIENTS, error);
    if (st == T4_OK) /* after that, so that of two members at least one finds the other */
        p->initial_members = initial_members_watch(&(struct initial_members_options){
            p->options, p->roster, p->network, parts->fatal, parts->arg});
    return st;
}

bool
peers_self_is_listed(const struct peers *p, const struct server_list *list)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (servers_advertise_alike(&list->server[i], &p->self))
            return true;
    return false;
}

bool
peers_self_is_announced(struct peers *p, struct server_list *list)
{
    p->lookups_ns = LOOKUPS_NS;
    return roster_announcement_of(list, &p->self, is_own_address, p) != NULL;
}

t4_status
peers_probe(struct peers *p, const struct listed_server *server)
{
    return servers_advertise_alike(server, &p->self) ? T4_E_UNAVAILABLE
                                                     : network_probe(p->tls, server);
}

void
peers_render_metrics(void *arg, struct buffer *out)
{
    struct peers *p = arg;

    network_render_metrics(p->network, out);
    mutual_render_metrics(p->tls, out);
}

void
peers_leave(struct peers *p)
{
    bool has_left;

    p->leaving = true;
    if (!p->has_joined)
        return;
    fleet_begin_leaving(p->parts.fleet);
    has_left = node_cluster_leave(p->node, LEAVE_NS);
    if (!fleet_finish_leaving(p->parts.fleet) || !has_left)
        LOG_WARN("could not leave the cluster in time; keep this data directory, because "
                 "it may have writes that the object store lacks",
                 NULL);
}

void
peers_leave_together(struct peers *p)
{
    if (p->has_joined) { /* voters never release a lock */
        node_cluster_hold_lock(p->node, LEAVE_NS, &(struct error){0});
        fleet_suspend_votes(p->parts.fleet);
    }
    peers_leave(p);
}

void
peers_close(struct peers *p)
{
    initial_members_free(p->initial_members);
    listen_stop(p->listen);
    if (p->has_joined) {
        roster_stop(p->roster);
        service_depart(p->parts.service);
        network_stop(p->network);
    }
    network_free(p->network);
    roster_free(p->roster);
    mutual_free(p->tls);
    mem_free(p);
}
