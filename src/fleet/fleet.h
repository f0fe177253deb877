/*
 * fleet.h - the databases of one process: which one a client means, and which are open.
 *
 * The server's own database is always open: main, or the catalog of a fleet.  Every other
 * one sleeps until a request needs it.  A name is "preview" or "preview/fix" on a plain
 * server, and "blue" or "blue/preview" in a fleet.
 *
 * Any thread may call any function.  None blocks, unless it says so.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_FLEET_H
#define FLEET_FLEET_H

#include "service/service.h"

#define FLEET_NAME_BYTES 256 /* with the NUL; a longer name cannot be selected */
#define FLEET_CATALOG "catalog"

struct fleet;
struct fleet_database;
struct forwarded;

/* Which clients may select a branch. */
enum fleet_audience { FLEET_NOBODY, FLEET_THIS_MACHINE, FLEET_EVERYBODY };

/* What they point to must outlive the fleet. */
struct fleet_options {
    const struct settings *set;
    enum fleet_audience audience;
    /* Those of the server's own database.  The others begin with copies of them. */
    struct node_options node;
    struct service *own;
};

/* What a transport does for the databases other than the server's own.  Any may be NULL. */
struct fleet_transport {
    void *arg;
    /*
     * The database closes: end its streams.  This is repeated until its last use has ended.
     * With `is_overdue`, also cut off the clients that do not read.
     */
    void (*closing)(void *arg, struct fleet_database *d, bool is_overdue);
    void (*health_changed)(void *arg, struct fleet_database *d);
    /* In a cluster, as in service/forward.h. */
    void (*leaderless)(void *arg, struct fleet_database *d);
    void (*serve_forwarded)(void *arg, struct fleet_database *d, struct forwarded *f);
};

struct fleet *fleet_new(const struct fleet_options *o);
/* Before fleet_start().  The transport must work until fleet_stop() has returned. */
void fleet_add_transport(struct fleet *f, const struct fleet_transport *t);
/* Wakes the databases that were awake when the server last ran. */
void fleet_start(struct fleet *f);
/* Closes them all, and refuses to wake any.  It blocks, and may be repeated.  Accepts NULL. */
void fleet_stop(struct fleet *f);
/* After fleet_stop(), when no transport can call any more.  Accepts NULL. */
void fleet_free(struct fleet *f);
/* Another server has taken over the own database, so it must get the others too. */
void fleet_depose(struct fleet *f);
/*
 * While branches rest, they close and refuse their clients.  Those that were in use wake again
 * afterwards, or at the next start.  It does not block.
 */
void fleet_rest_branches(struct fleet *f, bool must);
/* Makes them rest, and waits for that long at most until they are closed. */
void fleet_close_branches(struct fleet *f, uint64_t timeout_ns);

bool fleet_has_catalog(const struct fleet *f);
struct service *fleet_own_service(const struct fleet *f);

/* --- choosing a database ------------------------------------------------------------ */

/* What a client has sent.  An empty slice says nothing. */
struct fleet_selectors {
    struct t4_slice listener;    /* the database whose own address it connected to */
    struct t4_slice server_name; /* of TLS */
    struct t4_slice host;        /* :authority or Host, perhaps with a port */
    struct t4_slice first_host;  /* X-Forwarded-Host */
    struct t4_slice certificate; /* the database that its certificate is tied to */
    struct t4_slice database;    /* the header t4-database */
    struct t4_slice branch;      /* the header t4-branch */
    struct t4_slice path;        /* NAME in /db/NAME/, decoded */
    bool is_local;               /* it is on this machine */
    bool is_unix;                /* it uses a Unix socket */
    bool is_for_server; /* its request makes sense without a database, even in a fleet */
};

/*
 * Writes the name that the selectors agree on, or "" for the server's own database.  It does
 * not check that the database exists.  Returns ETCD_OK or ETCD_FAILURE.
 */
enum etcd_error fleet_select(struct fleet *f, const struct fleet_selectors *s,
                             char name[FLEET_NAME_BYTES], struct failure_report *failure);

/* --- using one ---------------------------------------------------------------------- */

/* Keeps a database open for one request or stream. */
struct fleet_use {
    /* Probes and metrics neither wake a database nor keep it awake.  They never wait. */
    bool is_passive;
    struct failure_report *failure; /* explains ETCD_FAILURE; may be NULL */
    const struct peer *peer;        /* if set, it must satisfy the database's client CA */
    /* After FLEET_WAITS.  It runs once, on another thread, and must not block. */
    void (*done)(struct fleet_use *u);

    /* The result.  Unless `error` is ETCD_OK, the other two are NULL. */
    enum etcd_error error;
    struct service *service;
    struct fleet_database *database; /* NULL: the server's own */

    /* Private. */
    struct fleet_use *next;
    uint64_t until_ns;
};

enum fleet_entry {
    FLEET_ANSWERED, /* the result is in the use */
    FLEET_WAITS,    /* it will be when done() runs, which may be at once */
    FLEET_SLEEPS    /* only for a passive use */
};

/* `name` comes from fleet_select().  The use must not move until fleet_leave(). */
enum fleet_entry fleet_enter(struct fleet *f, const char *name, struct fleet_use *u);
/* The same, but blocks until there is a result. */
enum etcd_error fleet_enter_and_wait(struct fleet *f, const char *name,
                                     struct fleet_use *u);
/* Begins a second use while `from` lasts.  It neither waits nor fails. */
void fleet_share(const struct fleet_use *from, struct fleet_use *to);
void fleet_leave_database(struct fleet_use *u);

/* Call it when nothing touches the service any more.  It is harmless after an error. */
static inline void
fleet_leave(struct fleet_use *u)
{
    if (u->database != NULL)
        fleet_leave_database(u);
}

/* These two are valid during a use, and during a call of a transport's function. */
const char *fleet_name(const struct fleet_database *d);
struct service *fleet_service(const struct fleet_database *d);

/* In a fleet: "blue" for blue and its branches, and "catalog" for NULL. */
static inline struct t4_slice
fleet_tenant_name(const struct fleet_database *d)
{
    const char *name = d != NULL ? fleet_name(d) : FLEET_CATALOG;

    return slice_of(name, strcspn(name, "/"));
}

/* --- closing one -------------------------------------------------------------------- */

/* Begins to close it on all servers.  The next request wakes it again. */
void fleet_close(struct fleet *f, const char *name);
/*
 * Closes it on all servers, and keeps it closed until fleet_release().  Requests wait
 * meanwhile.  It blocks.  After an error nothing is held.  A server that is out of reach or
 * stuck may still have it open, so the lock in the store may not be released.
 */
t4_status fleet_hold(struct fleet *f, const char *name, struct error *error);
void fleet_release(struct fleet *f, const char *name);

/* --- in a cluster ------------------------------------------------------------------- */

/* Tells the other servers that the endpoints of branches have changed. */
void fleet_announce(struct fleet *f);
/*
 * fn runs after another server's announcement, and whenever a server has connected.  It runs
 * on a thread of its own, may block, and has ended when fleet_stop() returns.
 */
void fleet_on_announcement(struct fleet *f, void (*fn)(void *arg), void *arg);

/* --- for operators ------------------------------------------------------------------ */

enum fleet_state { FLEET_ASLEEP, FLEET_WAKING, FLEET_AWAKE, FLEET_CLOSING, FLEET_FAILED };
const char *fleet_state_name(enum fleet_state state);

struct fleet_view {
    const char *name;
    enum fleet_state state;
    const struct error *failure; /* only if it has failed */
    struct service *service;     /* only if it is awake */
    const char *last_failure;    /* if it has failed since it was last awake; or NULL */
    bool is_damaged;             /* that was due to damage in its directory */
};
typedef void fleet_view_fn(void *arg, const struct fleet_view *view);
/* Calls fn once, without a lock. */
void fleet_look(struct fleet *f, const char *name, fleet_view_fn *fn, void *arg);
/* The same for each database that is not asleep, except the server's own. */
void fleet_list(struct fleet *f, fleet_view_fn *fn, void *arg);
/* The same for each branch that has a last_failure, even if it is asleep. */
void fleet_list_failed_branches(struct fleet *f, fleet_view_fn *fn, void *arg);
/* Names a database whose directory was refused for writes that the store lacks, and retries it. */
bool fleet_find_forked(struct fleet *f, char name[FLEET_NAME_BYTES]);

#endif
