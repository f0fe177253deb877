/*
 * edit.h - what etcd's member requests do to a list of servers.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROSTER_EDIT_H
#define ROSTER_EDIT_H

#include "format/servers.h"

enum roster_action {
    ROSTER_READ, /* changes nothing */
    ROSTER_ANNOUNCE,
    ROSTER_UPDATE,
    ROSTER_PROMOTE,
    ROSTER_REMOVE, /* the server may not return */
    ROSTER_FORGET  /* the server may register again */
};

struct roster_edit {
    enum roster_action action;
    /* Only ANNOUNCE and UPDATE use more than the id.  Empty URLs stand for invalid ones. */
    struct announced_server member;
    uint64_t max_learners; /* ANNOUNCE */
    bool is_running;       /* UPDATE: a server with this id is known to run */
    bool may_list_urls;    /* UPDATE: the data format has room for a server's URLs */
    uint64_t
        serving[SERVERS_MAX]; /* REMOVE: the servers that could carry on; the rest is 0 */
    uint64_t voters[SERVERS_MAX]; /* REMOVE: most of these must carry on; likewise */
};

enum roster_outcome {
    ROSTER_DONE,
    /* These leave the list unchanged. */
    ROSTER_NOT_FOUND,
    ROSTER_LAST_VOTER,
    ROSTER_NOT_A_LEARNER,
    ROSTER_NOT_STARTED,
    ROSTER_BAD_URLS,
    ROSTER_URL_EXISTS,
    ROSTER_RUNS_ELSEWHERE,
    ROSTER_TOO_MANY_LEARNERS,
    ROSTER_FULL,
    ROSTER_BUSY,
    /* The store did not answer, so the edit may or may not take effect. */
    ROSTER_UNKNOWN
};

/* `is_repeat`: an earlier attempt may have made the edit, which then counts as done. */
enum roster_outcome roster_apply(struct server_list *list, const struct roster_edit *e,
                                 bool is_repeat);

/* Also finds a server by the id that was announced for it.  NULL: there is none. */
struct listed_server *roster_resolve(struct server_list *list, uint64_t id);
void roster_erase(struct server_list *list, struct listed_server *s);
/* Removes every server and announcement.  None of them may return. */
void roster_remove_all(struct server_list *list);
bool roster_was_removed(const struct server_list *list, uint64_t id);

/* May the server `self` replace its list with the one that the peer `sender` has offered? */
bool roster_may_take(struct server_list *own, struct server_list *offered, uint64_t self,
                     uint64_t sender);

/* Do this host and port lead to the server in question? It may wait for a name server. */
typedef bool roster_address_test(void *arg, const char *host, const char *port);

/*
 * The announcement with this server's id or else its peer address, or NULL. For a new server,
 * `test` recognizes other spellings of the address; it may be NULL.
 */
struct announced_server *roster_announcement_of(struct server_list *list,
                                                const struct listed_server *s,
                                                roster_address_test *test, void *arg);
void roster_withdraw(struct server_list *list, struct announced_server *a);

#endif
