/*
 * roster.h - keeps this server in the store's list of servers, and a copy of that list.
 *
 * Threads: any. The roster's own thread makes the store requests and runs the callbacks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROSTER_ROSTER_H
#define ROSTER_ROSTER_H

#include "log/roster/edit.h"
#include "plugin/object/object.h"

struct roster;

struct roster_options {
    struct env *env;
    struct object_store *store;
    const char *data_dir;
    uint64_t timeout_ns; /* of one store request */
    struct listed_server self;
    uint64_t
        cluster_id; /* the list in another database's store is never used or changed */
    /* It serves without the store.  If the copy lists `self` as it is, the start asks none. */
    bool is_voter;
    /* The store holds another database, and this server must end. */
    void (*refused)(void *arg, const struct error *why);
    /* The list changed. This server is missing from it only if it was removed. */
    void (*changed)(void *arg);
    /* The thread has asked the store. NULL: it could read and update the list. */
    void (*asked)(void *arg, const struct error *failure);
    bool (*may_skip_read)(void *arg);    /* asked before each periodic read */
    bool (*has_leader)(void *arg);       /* this server leads, or follows a leader */
    roster_address_test *is_own_address; /* asked only by roster_register() */
    bool (*may_wait)(void *arg);         /* likewise; false makes it return CANCELLED */
    void *arg;
};

/*
 * The id for a new data directory: the server's `earlier` one, unless that is 0 or was removed.
 * Otherwise the one that MemberAdd has announced for its address. 0: none, or no answer.
 */
uint64_t roster_announced_id(struct object_store *store, uint64_t timeout_ns,
                             uint64_t earlier, const struct listed_server *self,
                             roster_address_test *is_own_address, void *arg);

/* Gives a new data directory the list that a peer has sent. */
[[nodiscard]] t4_status roster_save_copy(struct env *env, const char *data_dir,
                                         struct server_list *list, struct error *error);

/* Reads the copy in the data directory.  A missing or damaged one reads as empty. */
void roster_read_copy(struct env *env, const char *data_dir, struct server_list *out);

/* Reads the list. If the store is down, the copy in the data directory will do. */
t4_status roster_open(const struct roster_options *o, struct roster **out,
                      struct error *error);
/*
 * Adds this server to the list, or replaces its entry. If the store is down, a listed
 * server leaves that to the thread. INVALID: this server was removed, the list is full, or the
 * store holds another database.
 */
[[nodiscard]] t4_status roster_register(struct roster *r, struct error *error);
/* Starts the thread. */
void roster_start(struct roster *r);
/* Ends the thread and fails further changes. Cancel the store first. */
void roster_stop(struct roster *r);
void roster_free(struct roster *r);

void roster_list(struct roster *r, struct server_list *out);
bool roster_find(struct roster *r, uint64_t id, struct listed_server *out);
/*
 * The entry that another process wrote under this server's id, until a minute after it was
 * last seen. That process is a twin if it still runs.
 */
bool roster_find_rival(struct roster *r, struct listed_server *out);
uint64_t roster_version(struct roster *r);
/* Reads the list again, and waits up to wait_ns for the result. */
void roster_refresh(struct roster *r, uint64_t wait_ns);
/*
 * Keeps the list of an authenticated peer, in case the next read fails. Then it replaces ours,
 * if roster_may_take() allows that. Call roster_refresh() next.
 */
void roster_offer(struct roster *r, uint64_t sender, struct server_list *list);

typedef void roster_done(void *arg, enum roster_outcome outcome);
/* Queues a copy of the edit. `done` may be NULL. */
void roster_change(struct roster *r, const struct roster_edit *edit, roster_done *done,
                   void *arg);
/* Reads the list at once. Until that has ended, roster_is_outdated() is true. */
void roster_outdate(struct roster *r);
bool roster_is_outdated(struct roster *r);

#endif
