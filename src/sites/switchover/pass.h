/*
 * pass.h - one step of a change of roles, for all databases of a site.  recover/promotion uses it too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SWITCHOVER_PASS_H
#define SWITCHOVER_PASS_H

#include "sites/switchover/switchover.h"

/* A store, and the version of its `site` that allows the work. */
struct site_hold {
    struct objectlog *root;
    struct site_object site;
};

struct visit;
/* BUSY and PRECONDITION mean "not yet": it is called again, until the deadline. */
typedef t4_status visit_fn(struct visit *v, struct error *error);

/* One step of the protocol, for all databases. */
struct pass {
    const struct sites *sites;
    const struct site_hold *hold;
    enum site_side side;
    visit_fn *visit;
    /* Optional.  A damaged branch or tenant is then logged and counted, and the pass goes on. */
    _Atomic uint64_t *n_damaged;
    /* Optional.  The ids of the branches to skip, to which the pass adds the final ones. */
    struct buffer *finished;
    bool skips_tenants;
    uint64_t deadline_ns;
    void *arg;
};

/* One database during a pass. */
struct visit {
    const struct pass *pass;
    struct objectlog *own, *other;
    const char *branch; /* its full name; NULL for main */
    bool is_tenant;     /* it is a fleet's database, or a branch of one */
    bool is_production; /* it is main, or has been promoted in main's place */
    bool is_final;      /* set it if no later step needs this branch */
    const struct registry *children;       /* set it if you have read it last */
    uint64_t since_ns, noted, noted_index; /* for the step; they last across its calls */
    unsigned n_claims;
};

/* --- pass.c --- */

/* Parents come before their children, and the catalog before the tenants. */
t4_status pass_run(const struct pass *p, struct error *error);
/* Close h->root, also after a failure. */
t4_status hold_open(const struct sites *s, struct object_store *store,
                    struct site_hold *h, struct error *error);
/* CANCELLED: the site has changed.  Call it between the read of an object and its swap. */
t4_status hold_check(const struct site_hold *h, struct error *error);
[[nodiscard]] t4_status hold_set_role(struct site_hold *h, enum site_role role,
                                      struct error *error);
/* Says that the site is not a standby.  EXISTS: it is a primary. */
t4_status refuse_role(const struct site_hold *h, struct error *error);
void sites_pause(const struct sites *s, uint64_t ns, const char *what);
uint64_t sites_new_id(const struct sites *s);
const char *url_of_log(const struct objectlog *c);
/* Reads the lock.  A missing one is CORRUPT. */
t4_status need_lock(struct objectlog *c, struct error *error);
/* Makes forks in progress fail.  With `always`, it also fails late swaps of the registry. */
t4_status drop_holds(struct visit *v, struct objectlog *c, bool always,
                     struct error *error);
/* Takes the lock as *next says, and fences the chain.  Close *out, also after a failure. */
t4_status seize(struct visit *v, struct objectlog *c, struct lock_object *next,
                struct objectlog **out, struct error *error);

/* --- yield.c: the steps of a switchover --- */

struct slot_range {
    uint64_t first; /* the slot after the newest checkpoint */
    uint64_t free;  /* the first free one */
    uint64_t after; /* the one after the last that is filled */
};

/* Reads the manifest, and lists the slots. */
t4_status find_chain_end(struct objectlog *c, struct slot_range *e, struct error *error);

/* What a pass learns about the primary. */
struct outlook {
    _Atomic bool has_branches;
    struct branch_folder production; /* main, or the branch that has replaced it */
};

/* The pass's `arg` is an outlook. */
visit_fn find_production, await_recent_copy;
/* The pass's `arg` is the standby's hold. */
visit_fn close_branch, close_database, await_exact_copy;

/* --- sparing.c --- */

/* Lets the primary's database in `folder` serve during that version of its `site`. */
t4_status sites_spare(const struct sites *s, struct branch_folder folder,
                      const struct site_object *version, struct error *error);

/* --- opening.c --- */

/* Gives the jump to each database of a promoted site that still lacks it. */
t4_status open_rest(const struct sites *s, const struct site_hold *h,
                    struct error *error);
/* Opens all databases of that side, whose role is SITE_OPENING, and makes it the primary. */
t4_status open_site(const struct sites *s, enum site_side side, struct site_hold *h,
                    struct error *error);

#endif
