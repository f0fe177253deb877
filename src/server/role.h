/*
 * role.h - keeps a server in the role that its store has: primary or standby.
 *
 * A server that knows of no other site sends no request for this, and has no thread.  Otherwise the
 * thread "t4-site" reads the object `site` every second, and DATA/site keeps a copy for a start
 * without the store.  On a primary with --standby-of, "t4-other-site" looks for a promotion there,
 * which may never fence this store: after a re-seed, it knows only the old URL.  The main thread calls these, except where noted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_ROLE_H
#define SERVER_ROLE_H

#include "base/metrics.h"
#include "server/options.h"
#include "sites/switchover/switchover.h"

#define ROLE_LOOK_NS UINT64_C(1000000000)

/* The first runs on the main thread, the others on "t4-site". */
struct role_events {
    void (*waiting)(void *arg, const char *what);
    void (*outdated)(void *arg); /* close the databases, and call role_settle() again */
    void (*fenced)(void *arg, const struct error *why);
    void *arg;
};

struct fleet;
struct format_holds;
struct node;
struct site_watch;
/* It keeps holds->by_standby up to date. */
struct site_watch *role_new(const struct run_options *o, struct format_holds *holds,
                            const struct role_events *events);
void role_free(struct site_watch *w);

/* Waits until the site is a primary or a standby.  INVALID: it is fenced. */
t4_status role_settle(struct site_watch *w, struct site_object *out, struct error *error);
/* Call it once the databases are open in that role, and with NULL before they close. */
void role_watch(struct site_watch *w, struct node *node);
/* After that, once the hosted databases can be opened.  role_watch() forgets it. */
void role_watch_fleet(struct site_watch *w, struct fleet *fleet);
/* The newest version that was read.  True: the server must reopen.  Any thread. */
bool role_is_outdated(struct site_watch *w, struct site_object *out);
/* After a failed start.  True: the site has another role than role_settle() has assumed. */
bool role_explains_failure(struct site_watch *w);
/* The role may have changed.  Any thread; it does not block. */
void role_doubt(struct site_watch *w);
/* Passes on the marked lock of the store that a re-seed has replaced.  Any thread. */
void role_note_former_lock(void *watch, const struct lock_object *lock);
/* The store's URL after any move, which the caller frees, and its options.  Any thread. */
char *role_own_url(struct site_watch *w, struct object_options *objects);

/* --- also for commands -------------------------------------------------------------- */

/* The URL of the other site, from --standby-of if that names it.  Valid as long as both. */
t4_status role_other_url(const struct run_options *o, const struct site_object *site,
                         const char **out, struct error *error);
/* Opens main of the other site.  It creates no missing folder, which may be a lost mount. */
t4_status role_open_other(const struct run_options *o, const char *url,
                          struct object_store **out, struct error *error);
/* Both, and it fails unless that store answers within five seconds.  A fence follows its moves. */
t4_status role_reach_other(const struct run_options *o, const struct site_object *site,
                           struct object_store **out, struct error *error);
/* Fills *out, and opens `own`.  Call role_close_sites() in any case. */
t4_status role_open_sites(const struct run_options *o, struct sites *out,
                          struct error *error);
t4_status role_open_sites_at(const struct run_options *o, const char *url,
                             struct object_options options, struct sites *out,
                             struct error *error);
/* For a standby that copies.  Points *store at --branch, once that has been copied. */
t4_status role_await_branch(const struct run_options *o, const struct site_object *site,
                            struct object_store **store,
                            void (*waiting)(void *, const char *), void *arg,
                            struct error *error);
void role_close_sites(struct sites *s);
/* Reads the object `site` of one of those stores, and restores it if it was lost. */
t4_status role_read(const struct sites *s, struct object_store *store,
                    struct site_object *out, struct error *error);

#endif
