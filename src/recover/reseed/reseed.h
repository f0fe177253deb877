/*
 * reseed.h - fills a lost store from the disks of running or stopped servers.
 *
 * A *donor* is one server's data directory.  It carries out the steps of t4.v1.Store/Reseed, in
 * that server or, if it has stopped, in the command.  reseed_run() decides on the steps.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef RESEED_RESEED_H
#define RESEED_RESEED_H

#include "fleet/fleet.h"
#include "log/leadership/recovery.h"
#include "pb/t4pb/store.pb-c.h"
#include "plugin/backends/backends.h"

#define RESEED_MARK_PREFIX                                                               \
    PROBE_PREFIX "reseed-"       /* and the epoch that an attempt has begun */
#define MOVED_FILE "store-moved" /* in a data directory */
#define OWN_DATABASE "main"      /* for --replace; a fleet's is FLEET_CATALOG */
#define STEP(name) T4__V1__RESEED_REQUEST__STEP__##name

struct donor;

/* What they point to must outlive the donor. */
struct donor_options {
    const struct settings *set; /* for a stopped server, with the target's URL */
    const struct backends_options *stores;
    const struct backends *backends; /* the engine, and a running server's store */
    const char *data_dir;
    struct fleet *fleet;     /* NULL: the server has stopped */
    struct catalog *catalog; /* of a running fleet */
    bool has_followed;       /* the URL in `set` comes from reseed_follow() */
    /* Of a running server: the other site has marked the store that a re-seed has replaced. */
    void (*saw_former_lock)(void *arg, const struct lock_object *lock);
    void *arg;
    bool is_primary;     /* the operator says so, whatever its role was */
    bool only_describes; /* it takes no lock, so a server may have the directory open */
};

/*
 * Locks the directory of a stopped server, and refuses one that is not a primary's.  Close the
 * donor after a failure too.
 */
t4_status donor_open(const struct donor_options *o, struct donor **out,
                     struct error *error);
/* Appends an encoded ReseedResponse.  One thread at a time; it blocks. */
t4_status donor_step(struct donor *d, const T4__V1__ReseedRequest *q, struct buffer *out,
                     struct error *error);
void donor_close(struct donor *d); /* accepts NULL */

/* --- in a server -------------------------------------------------------------------- */

/* Returns the URL that has replaced this one for the directory, or NULL.  Free it. */
char *reseed_follow(struct env *env, const char *data_dir, const char *url);
/* True if the first URL names the same place as the second, or one below it. */
bool reseed_lies_in(const char *inner, const char *outer);

struct reseeder;
/* Answers the own service's requests, and keeps a previous store fenced. */
struct reseeder *reseeder_start(const struct donor_options *o);
/* Before fleet_stop(), and after the service's last request.  Both accept NULL. */
void reseeder_stop(struct reseeder *r);
void reseeder_free(struct reseeder *r);

/* --- the command -------------------------------------------------------------------- */

#define DONORS_MAX 64u

struct reseed_options {
    size_t n_donors;
    const char *const *names; /* of the donors, for messages */
    const char *to;           /* or NULL */
    bool accept_loss;
    void *arg;
    t4_status (*ask)(void *arg, size_t donor, const T4__V1__ReseedRequest *q,
                     T4__V1__ReseedResponse **out, struct error *error);
    void (*say)(void *arg, const char *line);
    /* Only the lost store recorded promotions, so the user names those branches. */
    const char *const *promoted;
    size_t n_promoted;
    bool none_promoted;
    int64_t above_revision; /* that a copy which is not named has reached; 0: none */
    /* The databases whose state in the target gives way to a donor's copy. */
    const char *const *replaces;
    size_t n_replaces;
};

t4_status reseed_run(const struct reseed_options *o, struct error *error);

/* After recovery_run() has set r->meets_lost_archive: begins an era from the part before it. */
[[nodiscard]] t4_status store_pass_archive(const struct settings *set, const char *tmp,
                                           const struct recovery_options *o,
                                           struct recovery *r, struct error *error);

/* Fences a store that was given up, and marks it as moved to the address `to`.  It deletes nothing. */
[[nodiscard]] t4_status store_retire(struct env *env, struct object_store *store,
                                     const char *to, struct error *error);

/* An *address* is the URL of a server's store without wrappers, parameters and folders. */
void url_address(const char *url, bool is_catalog, char out[LOCATION_BYTES]);
/* Returns the URL with another address, or NULL if it does not lie at `from`.  Free it. */
char *url_readdress(const char *url, const char *from, const char *to);
/* True for a directory store whose folder is missing.  Opening it would create that. */
bool url_lacks_folder(struct env *env, const char *url);

#endif
