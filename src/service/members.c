/*
 * members.c - the member requests of a clustered server.
 *
 * The roster lists the members. A replica is what etcd calls a learner. The leader carries out
 * changes, and the roster judges them against the list in the store.
 *
 * Threads: any; nothing here blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "format/data_format.h"
#include "format/wire/fields.h"
#include "node/cluster.h"
#include "service/forward_int.h"
#include "service/member_health.h"

void
members_write(struct service_request *r, uint32_t field)
{
    bool is_guest = r->service->options.is_guest;
    struct server_list list;

    roster_list(r->service->router->peers.roster, &list);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++) {
        char url[PEER_URLS_BYTES];

        /* Some clients tell members apart by this URL, but none connects to it. */
        if (is_guest)
            snprintf(url, sizeof url, "https://%" PRIx64 ".invalid:2380", s->id);
        else if (s->peer_urls[0] != '\0')
            memcpy(url, s->peer_urls, sizeof url);
        else
            servers_plain_url(s, url);
        service_write_member(r, field, s->id, s->name, url, s->client_urls,
                             s->is_replica);
    }
    /* As in etcd, a member that has not started has no name and no client URLs. */
    for (uint32_t i = 0; i < list.n_announced && !is_guest; i++)
        service_write_member(r, field, list.announced[i].id, "",
                             list.announced[i].peer_urls, "",
                             list.announced[i].is_learner);
}

static enum etcd_error
error_of(enum roster_outcome outcome)
{
    switch (outcome) {
    case ROSTER_DONE: return ETCD_OK;
    case ROSTER_NOT_FOUND: return ETCD_MEMBER_NOT_FOUND;
    case ROSTER_LAST_VOTER: return ETCD_NOT_ENOUGH_MEMBERS;
    case ROSTER_NOT_A_LEARNER: return ETCD_NOT_A_LEARNER;
    case ROSTER_NOT_STARTED: return ETCD_LEARNER_NOT_READY;
    case ROSTER_BAD_URLS: return ETCD_MEMBER_URLS;
    case ROSTER_URL_EXISTS: return ETCD_PEER_URL_EXISTS;
    case ROSTER_RUNS_ELSEWHERE: return ETCD_JOINS_BY_ITSELF;
    case ROSTER_TOO_MANY_LEARNERS: return ETCD_TOO_MANY_LEARNERS;
    case ROSTER_FULL: return ETCD_TOO_MANY_MEMBERS;
    case ROSTER_BUSY: return ETCD_TOO_MANY_REQUESTS;
    case ROSTER_UNKNOWN: break;
    }
    return ETCD_TIMEOUT;
}

/* The request's member, with empty URLs if they are invalid or too long. */
static struct announced_server
member_of(const struct service_request *r)
{
    struct announced_server m = {.id = r->member.id, .is_learner = r->member.is_learner};

    if (!service_join_peer_urls(r, m.peer_urls, sizeof m.peer_urls))
        m.peer_urls[0] = '\0';
    return m;
}

static void
changed(void *arg, enum roster_outcome outcome)
{
    struct service_request *r = arg;

    if (outcome != ROSTER_DONE) {
        service_refuse(r, error_of(outcome));
        return;
    }
    service_members_write(r);
    if (r->op == SERVICE_MEMBER_ADD) {
        struct announced_server m = member_of(r);

        service_write_member(r, PB_MEMBER_ADD_RESPONSE_MEMBER, m.id, "", m.peer_urls, "",
                             m.is_learner);
    }
    service_answer(r, ETCD_OK);
}

static bool
is_running(const struct router *t, uint64_t id)
{
    const struct listed_server *s;
    struct server_list list;

    roster_list(t->peers.roster, &list);
    s = roster_resolve(&list, id);
    if (s != NULL)
        id = s->id;
    return id == t->self || t->peers.is_connected(t->peers.arg, id);
}

/*
 * This server leads, so it serves. A member that lacks only a leader is about to follow it, and
 * one in the sync set has caught up since its last report.
 */
static void
list_serving(const struct service *s, uint64_t ids[SERVERS_MAX])
{
    struct cluster_health c;

    service_cluster_health(s, &c);
    for (const struct member_health *m = c.member; m < c.member + c.n; m++)
        if (m->id == s->router->self ||
            (m->state != MEMBER_UNREACHABLE &&
             (m->state != MEMBER_NOT_READY || m->is_leaderless || m->is_syncing)))
            *ids++ = m->id;
}

/* Returns false if the voters have yet to follow an earlier removal. */
static bool
list_voters(const struct service *s, uint64_t ids[SERVERS_MAX])
{
    struct node_cluster_view view;
    struct server_list list;
    uint32_t listed = 0;

    _Static_assert(NODE_SERVERS_MAX <= SERVERS_MAX, "every voter fits");
    node_cluster_look(s->node, &view);
    memcpy(ids, view.voter, view.n_voters * sizeof *ids);
    roster_list(s->router->peers.roster, &list);
    for (uint32_t i = 0; i < list.n; i++)
        listed += !list.server[i].is_replica;
    return listed >= view.n_voters;
}

/* Voters elect during an outage too, and a silent store would hold a request too long. */
static bool
leads_without_store(const struct service *s)
{
    struct node_cluster_view view;
    struct node_status status;

    node_cluster_look(s->node, &view);
    node_status(s->node, &status);
    return view.by_majority && status.leadership.degraded;
}

static void
change_member(struct service_request *r, enum roster_action action)
{
    const struct router *t = r->service->router;
    struct roster_edit edit = {.action = action,
                               .member = member_of(r),
                               .max_learners = t->peers.max_learners,
                               .is_running = action == ROSTER_UPDATE &&
                                             is_running(t, r->member.id)};
    struct node_status status;

    node_status(r->service->node, &status);
    edit.may_list_urls = status.data_format >= DATA_FORMAT_PEER_URLS;
    if (action == ROSTER_REMOVE)
        list_serving(r->service, edit.serving);
    if (t->peers.borrows_roster)
        service_refuse(r, ETCD_PERMISSION_DENIED);
    else if (leads_without_store(r->service))
        service_refuse(r, ETCD_MEMBERS_NEED_STORE);
    else if (action == ROSTER_REMOVE && !list_voters(r->service, edit.voters))
        service_answer(r, ETCD_NO_LEADER); /* the router tries again */
    else
        roster_change(t->peers.roster, &edit, changed, r);
}

static void
add_member(struct service_request *r)
{
    struct env *env = env_posix();

    for (r->member.id = 0; r->member.id == 0;)
        env->random(env->state, &r->member.id, sizeof r->member.id);
    if (member_of(r).peer_urls[0] == '\0')
        service_refuse(r, ETCD_MEMBER_URLS);
    else
        change_member(r, ROSTER_ANNOUNCE);
}

/* ETCD_NO_LEADER makes the router call this again, until the handover is complete. */
static enum etcd_error
move_leader(const struct service_request *r)
{
    struct node *n = r->service->node;
    uint64_t leader = node_cluster_leader(n);
    enum etcd_error not_leader =
        r->asks_leader || r->is_forwarded ? ETCD_NO_LEADER : ETCD_NOT_LEADER;

    if (r->route.is_retry)
        return leader == r->transferee ? ETCD_OK : ETCD_NO_LEADER;
    if (leader != r->service->router->self)
        return not_leader;
    if (leader == r->transferee)
        return ETCD_OK;
    switch (node_cluster_move_leader(n, r->transferee)) {
    case T4_OK: return ETCD_NO_LEADER;
    case T4_E_PRECONDITION: return not_leader;
    default: return ETCD_BAD_TRANSFEREE;
    }
}

/* If the store did not answer, the copy has to do, as in any outage. */
static void
list_now(void *r, enum roster_outcome)
{
    service_read(r);
}

/* A new leader may not have read its predecessor's last changes yet. */
static bool
waits_for_list(struct service_request *r)
{
    struct roster *roster = r->service->router->peers.roster;
    struct node_cluster_view view;

    if (!r->linearizable || !roster_is_outdated(roster) ||
        leads_without_store(r->service))
        return false;
    node_cluster_look(r->service->node, &view);
    if (view.by_majority) {
        service_answer(r, ETCD_NO_LEADER); /* the router tries again */
        return true;
    }
    r->may_keep_thread = false;
    roster_change(roster, &(struct roster_edit){.action = ROSTER_READ}, list_now, r);
    return true;
}

bool
members_carry_out(struct service_request *r)
{
    switch (r->op) {
    case SERVICE_MEMBER_LIST: return waits_for_list(r);
    case SERVICE_MEMBER_ADD: add_member(r); return true;
    case SERVICE_MEMBER_REMOVE: change_member(r, ROSTER_REMOVE); return true;
    case SERVICE_MEMBER_UPDATE: change_member(r, ROSTER_UPDATE); return true;
    case SERVICE_MEMBER_PROMOTE: change_member(r, ROSTER_PROMOTE); return true;
    case SERVICE_MOVE_LEADER: service_answer(r, move_leader(r)); return true;
    default: return false;
    }
}
