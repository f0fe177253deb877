/*
 * edit.c - see edit.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/roster/edit.h"
#include "base/parse.h"

#include <stdio.h>

/* --- peer URLs ---------------------------------------------------------------------- */

struct peer_url {
    struct t4_slice text;
    struct t4_slice host, port; /* empty for the path of a Unix socket */
};

/* Reads the next of several URLs, which the service has validated. */
static bool
next_url(const char **urls, struct peer_url *out)
{
    const char *url = *urls + strspn(*urls, " "), *host, *end, *colon;
    size_t n = strcspn(url, " ");

    *urls = url + n;
    *out = (struct peer_url){.text = slice_of(url, n)};
    host = memmem(url, n, "://", 3);
    if (host == NULL)
        return n > 0;
    host += 3;
    end = host + strcspn(host, " /?#");
    for (const char *p = host; p < end; p++)
        if (*p == '@')
            host = p + 1;
    colon = memrchr(host, ':', (size_t)(end - host));
    if (colon == NULL)
        return true;
    out->port = slice_of(colon + 1, (size_t)(end - colon - 1));
    if (colon - host >= 2 && host[0] == '[')
        out->host = slice_of(host + 1, (size_t)(colon - host - 2));
    else
        out->host = slice_of(host, (size_t)(colon - host));
    return true;
}

/* The scheme does not count, because peers always use TLS. */
static bool
points_to(const struct peer_url *u, struct t4_slice host, struct t4_slice port)
{
    bool same = host.len > 0 && u->host.len == host.len && slice_equal(u->port, port);

    for (size_t i = 0; same && i < host.len; i++)
        same = ascii_lower(u->host.data[i]) == ascii_lower(host.data[i]);
    return same;
}

static bool
points_to_server(const struct peer_url *u, const struct listed_server *s)
{
    return points_to(u, slice_str(s->host), slice_str(s->port)) ||
           points_to(u, slice_str(s->numeric.ip), slice_str(s->numeric.port));
}

static bool
any_points_to_server(const char *urls, const struct listed_server *s)
{
    for (struct peer_url u; next_url(&urls, &u);)
        if (points_to_server(&u, s))
            return true;
    return false;
}

/* Sets the server's host and port, unless the URL has none that fit. */
static bool
copy_address(const struct peer_url *u, struct listed_server *s)
{
    if (u->host.len == 0 || u->host.len >= sizeof s->host || u->port.len == 0 ||
        u->port.len >= sizeof s->port)
        return false;
    snprintf(s->host, sizeof s->host, "%.*s", (int)u->host.len, u->host.data);
    snprintf(s->port, sizeof s->port, "%.*s", (int)u->port.len, u->port.data);
    return true;
}

static bool
any_passes(const char *urls, roster_address_test *test, void *arg)
{
    struct listed_server s;

    for (struct peer_url u; next_url(&urls, &u);)
        if (copy_address(&u, &s) && test(arg, s.host, s.port))
            return true;
    return false;
}

static bool
have_common_url(const char *ours, const char *theirs)
{
    for (struct peer_url a, b; next_url(&ours, &a);)
        for (const char *rest = theirs; next_url(&rest, &b);)
            if (slice_equal(a.text, b.text) || points_to(&a, b.host, b.port))
                return true;
    return false;
}

/* Does a member other than `id` have one of the URLs? */
static bool
is_taken(const struct server_list *list, const char *urls, uint64_t id)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].id != id &&
            (any_points_to_server(urls, &list->server[i]) ||
             have_common_url(urls, list->server[i].peer_urls)))
            return true;
    for (uint32_t i = 0; i < list->n_announced; i++)
        if (list->announced[i].id != id &&
            have_common_url(urls, list->announced[i].peer_urls))
            return true;
    return false;
}

/* --- entries ------------------------------------------------------------------------ */

struct listed_server *
roster_resolve(struct server_list *list, uint64_t id)
{
    for (uint32_t i = 0; id != 0 && i < list->n; i++)
        if (list->server[i].id == id || list->server[i].announced_id == id)
            return &list->server[i];
    return NULL;
}

void
roster_erase(struct server_list *list, struct listed_server *s)
{
    list->n--;
    memmove(s, s + 1, (size_t)(list->server + list->n - s) * sizeof *s);
}

static struct announced_server *
find_announced(struct server_list *list, uint64_t id)
{
    for (uint32_t i = 0; i < list->n_announced; i++)
        if (list->announced[i].id == id)
            return &list->announced[i];
    return NULL;
}

/* A server that returns to its listed address is not new, even with an empty disk. */
static bool
is_new(const struct server_list *list, const struct listed_server *s)
{
    for (uint32_t i = 0; i < list->n; i++)
        if (servers_advertise_alike(&list->server[i], s))
            return false;
    return true;
}

struct announced_server *
roster_announcement_of(struct server_list *list, const struct listed_server *s,
                       roster_address_test *test, void *arg)
{
    struct announced_server *a = find_announced(list, s->id);

    for (uint32_t i = 0; a == NULL && i < list->n_announced; i++)
        if (any_points_to_server(list->announced[i].peer_urls, s))
            a = &list->announced[i];
    for (uint32_t i = 0; a == NULL && test != NULL && i < list->n_announced; i++)
        if (is_new(list, s) && any_passes(list->announced[i].peer_urls, test, arg))
            a = &list->announced[i];
    return a;
}

void
roster_withdraw(struct server_list *list, struct announced_server *a)
{
    list->n_announced--;
    memmove(a, a + 1, (size_t)(list->announced + list->n_announced - a) * sizeof *a);
}

bool
roster_was_removed(const struct server_list *list, uint64_t id)
{
    for (uint32_t i = 0; i < list->n_removed; i++)
        if (list->removed[i] == id)
            return true;
    return false;
}

/*
 * We ignore replicas, or one could promote itself.  We also ignore a list that just omits us:
 * we could not register again, and would take it for our removal.
 */
bool
roster_may_take(struct server_list *own, struct server_list *offered, uint64_t self,
                uint64_t sender)
{
    const struct listed_server *s = servers_find(own, sender);

    if (s == NULL || s->is_replica || offered->version <= own->version)
        return false;
    /* A successor of our list forgets a removal only to make room for another. */
    for (uint32_t i = 0; i < own->n_removed; i++)
        if (servers_find(offered, own->removed[i]) != NULL ||
            (!roster_was_removed(offered, own->removed[i]) &&
             offered->n_removed < SERVERS_REMOVED_MAX))
            return false;
    return servers_find(offered, self) != NULL || roster_was_removed(offered, self);
}

/* --- edits -------------------------------------------------------------------------- */

/* Servers that are replicas only by their own flag do not count. */
static uint64_t
count_learners(const struct server_list *list)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < list->n; i++)
        n += list->server[i].was_learner && list->server[i].is_replica;
    for (uint32_t i = 0; i < list->n_announced; i++)
        n += list->announced[i].is_learner;
    return n;
}

static enum roster_outcome
announce(struct server_list *list, const struct roster_edit *e)
{
    if (is_taken(list, e->member.peer_urls, 0))
        return ROSTER_URL_EXISTS;
    if (e->member.is_learner && count_learners(list) >= e->max_learners)
        return ROSTER_TOO_MANY_LEARNERS;
    if (list->n + list->n_announced >= SERVERS_MAX)
        return ROSTER_FULL;
    list->announced[list->n_announced++] = e->member;
    return ROSTER_DONE;
}

/* A server has one address.  A stopped one may come back at another, and confirms it then. */
static enum roster_outcome
move_server(struct listed_server *s, const struct roster_edit *e)
{
    const char *urls = e->member.peer_urls;
    struct peer_url first, u;

    if (e->is_running)
        return ROSTER_RUNS_ELSEWHERE;
    next_url(&urls, &first);
    if (next_url(&urls, &u) || !copy_address(&first, s))
        return ROSTER_BAD_URLS;
    s->numeric = (struct numeric_address){0};
    return ROSTER_DONE;
}

static enum roster_outcome
update(struct server_list *list, struct listed_server *s, struct announced_server *a,
       const struct roster_edit *e)
{
    enum roster_outcome outcome = ROSTER_DONE;

    if (e->member.peer_urls[0] == '\0')
        return ROSTER_BAD_URLS;
    if (is_taken(list, e->member.peer_urls, s != NULL ? s->id : a->id))
        return ROSTER_URL_EXISTS;
    if (s == NULL) {
        memcpy(a->peer_urls, e->member.peer_urls, sizeof a->peer_urls);
        return ROSTER_DONE;
    }
    if (!any_points_to_server(e->member.peer_urls, s))
        outcome = move_server(s, e);
    /* Even a plain URL is stored, so that it overrides the server's own flags. */
    if (outcome == ROSTER_DONE && e->may_list_urls)
        memcpy(s->peer_urls, e->member.peer_urls, sizeof s->peer_urls);
    else if (outcome == ROSTER_DONE)
        s->peer_urls[0] = '\0';
    return outcome;
}

static enum roster_outcome
promote(struct listed_server *s, const struct announced_server *a, bool is_repeat)
{
    if (s == NULL)
        return a->is_learner ? ROSTER_NOT_STARTED : ROSTER_NOT_A_LEARNER;
    if (!s->is_replica)
        return is_repeat ? ROSTER_DONE : ROSTER_NOT_A_LEARNER;
    s->is_replica = false;
    s->was_promoted = true;
    return ROSTER_DONE;
}

/* The stored list decides, so two removals at once cannot each count on the other's server. */
static bool
others_carry_on(struct server_list *list, const struct listed_server *s,
                const struct roster_edit *e)
{
    uint32_t servers = 0, votes = 0, voters = 0;

    for (uint32_t i = 0; i < SERVERS_MAX; i++) {
        const struct listed_server *other = roster_resolve(list, e->serving[i]);

        voters += e->voters[i] != 0;
        if (other == NULL || other == s || other->is_replica)
            continue;
        servers++;
        for (uint32_t k = 0; k < SERVERS_MAX; k++)
            votes += e->voters[k] == other->id;
    }
    return voters > 0 ? 2 * votes > voters : servers > 0;
}

static void
bar_id(struct server_list *list, uint64_t id)
{
    if (list->n_removed == SERVERS_REMOVED_MAX)
        memmove(list->removed, list->removed + 1,
                --list->n_removed * sizeof list->removed[0]);
    list->removed[list->n_removed++] = id;
}

void
roster_remove_all(struct server_list *list)
{
    while (list->n > 0)
        bar_id(list, list->server[--list->n].id);
    while (list->n_announced > 0)
        bar_id(list, list->announced[--list->n_announced].id);
}

/* An announced id is barred too, because a server that is starting may have adopted it. */
static enum roster_outcome
remove_member(struct server_list *list, struct listed_server *s,
              struct announced_server *a, const struct roster_edit *e)
{
    if (s != NULL && !others_carry_on(list, s, e))
        return ROSTER_LAST_VOTER;
    bar_id(list, s != NULL ? s->id : a->id);
    if (s != NULL)
        roster_erase(list, s);
    else
        roster_withdraw(list, a);
    return ROSTER_DONE;
}

enum roster_outcome
roster_apply(struct server_list *list, const struct roster_edit *e, bool is_repeat)
{
    struct listed_server *s = roster_resolve(list, e->member.id);
    struct announced_server *a = find_announced(list, e->member.id);

    if (s == NULL && a == NULL && e->action != ROSTER_READ) {
        if (e->action == ROSTER_ANNOUNCE)
            return announce(list, e);
        return is_repeat && e->action == ROSTER_REMOVE ? ROSTER_DONE : ROSTER_NOT_FOUND;
    }
    switch (e->action) {
    case ROSTER_READ:
    case ROSTER_ANNOUNCE: break; /* the id is random, so this is a repeat */
    case ROSTER_UPDATE: return update(list, s, a, e);
    case ROSTER_PROMOTE: return promote(s, a, is_repeat);
    case ROSTER_REMOVE: return remove_member(list, s, a, e);
    case ROSTER_FORGET:
        if (s != NULL)
            roster_erase(list, s);
        break;
    }
    return ROSTER_DONE;
}
