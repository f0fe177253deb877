/*
 * mirror_int.h - what the threads of a mirror share.
 *
 * A session is one attempt to follow one member of etcd.  Any thread that loses the member
 * ends the session.  Only the follower begins the next one.
 *
 * Invariants
 *  (1) Clients' requests go only to a member that continues this database's history.
 *  (2) A forwarded write is acknowledged only after it is committed here.
 *  (3) The mirror never removes its fence.  Whenever it finds the fence, it completes the
 *      promotion.
 *
 * Lock order: snapshot_lock, then the commit role, then lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MIRROR_MIRROR_INT_H
#define MIRROR_MIRROR_INT_H

#include "base/env/thread.h"
#include "mirror/mirror.h"
#include "mirror/remote.h"
#include "node/mirror.h"
#include "service/mirror.h"

/* One thread's connection. */
struct line {
    struct client_queue *queue;
    struct client *client;
    uint64_t session;
};

struct mirror {
    struct node *node;
    const struct mirror_settings *set;
    void (*promoted)(void *);
    struct service_mirror hook;
    uint64_t self;               /* our cluster id, which names the fence */
    uint64_t etcd;               /* its cluster id; constant once has_begun */
    struct remote_access access; /* likewise */
    struct forwarder *forwarder;
    struct thread follower, upkeep;
    struct line follower_line, upkeep_line;

    _Atomic bool stopping;
    _Atomic bool is_copying, has_diverged;
    _Atomic bool holds_writes;
    _Atomic uint64_t session;       /* changed under the lock */
    _Atomic int64_t applied;        /* etcd's newest revision that is committed here */
    _Atomic int64_t etcd_revision;  /* the newest that etcd has reported */
    _Atomic uint64_t heard_ns;      /* when it last did */
    _Atomic uint64_t users_version; /* our users are at least this new */
    _Atomic bool has_exact_users;   /* see struct users_version */
    _Atomic uint64_t copied_bytes;  /* of the current snapshot */
    struct mutex snapshot_lock;     /* held while a snapshot is copied */

    struct mutex lock;         /* protects the rest */
    struct condition changed;  /* a session or a request to promote */
    struct condition advanced; /* for the forwarder */
    bool has_advanced, has_begun;
    struct error begin_error, problem;
    struct service_request *promotion; /* waiting or running */
};

/* state.c */
uint64_t mirror_now(const struct mirror *m);
bool mirror_is_over(const struct mirror *m);
/* Sleeps, but not past a stop or a promotion. */
void mirror_pause(struct mirror *m, uint64_t ns);
void mirror_wake_forwarder(struct mirror *m);
void mirror_wake_all(struct mirror *m);
void mirror_heard(struct mirror *m, int64_t revision);
/* Publishes the node's revision as `applied`, unless a promotion may have changed it. */
void mirror_note_applied(struct mirror *m);
void mirror_session_ready(struct mirror *m, const struct line *line);
void mirror_session_failed(struct mirror *m, const struct line *line,
                           struct error *error);
/* Reads etcd's header.  CORRUPT: this is another cluster, or it has lost revisions. */
t4_status mirror_check(struct mirror *m, struct client *c, struct response_header *header,
                       struct error *error);
t4_status mirror_diverged(struct error *error);
/* Replaces the line's client with one for this session. */
t4_status line_open(struct mirror *m, struct line *line, uint64_t session,
                    struct error *error);
void line_close(struct line *line);
/* Waits for the commit.  PRECONDITION stands for ETCD_NOT_LEADER of struct mirror_change. */
[[nodiscard]] t4_status mirror_commit(struct mirror *m, struct mirror_change *change,
                                      struct error *error);
[[nodiscard]] t4_status mirror_set_phase(struct mirror *m, enum mirror_phase phase,
                                         struct error *error);

/* copy.c */
enum copy_what { COPY_CHANGED_USERS, COPY_PASSWORDS, COPY_EVERYTHING };
t4_status mirror_copy(struct mirror *m, struct client *c, enum copy_what what,
                      struct error *error);
/* Copies what watches do not show.  `thorough` adds the checks that are too slow to repeat. */
t4_status mirror_copy_rest(struct mirror *m, struct client *c, bool thorough,
                           struct error *error);

/* follow.c and promote.c: the two threads, whose argument is the mirror. */
void *follower_main(void *arg);
void *upkeep_main(void *arg);

/* forward.c */
struct forwarder *forwarder_start(struct mirror *m);
void forwarder_submit(struct forwarder *f, struct service_request *r,
                      enum mirror_way way);
/* Waits until the forwarder has seen `stopping`, and so starts nothing more in the node. */
void forwarder_stop(struct forwarder *f);
void forwarder_join(struct forwarder *f);
void forwarder_free(struct forwarder *f);

#endif
