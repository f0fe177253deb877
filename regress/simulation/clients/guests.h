/*
 * guests.h - the model of the databases that sleep and wake: live branches, and tenants.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_GUESTS_H
#define SIMULATION_GUESTS_H

#include "clients/clients.h"

#define GUESTS_MOST 48
#define WRITES_MOST 1000 /* of all together */
#define NAME_BYTES 16

enum standing {
    UNBORN, /* it is being created, or was never finished */
    SERVED,
    CHANGING, /* a request is moving it between SERVED and the next two */
    DROPPED,
    DETACHED,
    DELETED,
    FORSAKEN /* the catalog may have lost its record */
};

/* What a guest must say about one write. */
struct expectation {
    enum { ABSENT, POSSIBLE, PRESENT } presence;
    uint64_t since;   /* of PRESENT */
    int64_t revision; /* 0: not known */
    bool is_uploaded;
    uint64_t undone_at; /* a reset had taken it back by then; 0: none has */
};

struct guest {
    /* A branch of a tenant has the standing, the URL and the password of that tenant. */
    struct guest *root;
    char name[NAME_BYTES]; /* of a tenant; others may have it before and after */
    char branch[NAME_BYTES];
    uint64_t branch_id;
    char path[80];             /* below world.fleet_url */
    char password[NAME_BYTES]; /* empty: its authentication is off */
    enum standing standing;
    uint64_t standing_since;
    bool has_given_up_name;
    unsigned n_calls; /* by its name, that are under way */

    bool is_taken; /* by a reset or a promotion */
    bool has_replaced_parent;
    /* A reset may have undone its own writes that began earlier. */
    uint64_t reset_until;

    /* The rest is private to guests.c. */
    char token[TOKEN_BYTES];
    struct expectation of[WRITES_MOST];
    uint64_t cluster_id;
    int64_t revision; /* the newest that a client has seen */
    uint64_t revision_seen_at;
    uint64_t rests_until;
};

extern struct guest guests[GUESTS_MOST];
extern unsigned n_guests;

#define EACH_GUEST(g) for (struct guest *g = guests; g < guests + n_guests; g++)

/* It is UNBORN.  `root` may be NULL.  Returns NULL if there are too many. */
struct guest *guest_new(struct guest *root);
void guest_set_standing(struct guest *g, enum standing standing);
/* Has it had that standing all the time since then? */
bool guest_has_been(const struct guest *g, enum standing standing, uint64_t since);
/* The copy was taken between `began` and now. */
void guest_inherit(struct guest *copy, const struct guest *source, uint64_t began);
/* A reset that began then has succeeded. */
void guest_note_reset(struct guest *g, uint64_t began);
/* It has replaced `parent`, so its revisions must be higher. */
void guest_note_promotion(struct guest *g, struct guest *parent);
/* Sends a request about a branch to the main database above it. */
void *guest_ask_main(struct guest *g, struct call *c, const char *method,
                     const void *request);
/* A branch has the URL of its main database. */
const char *guest_url(const struct guest *g);
/* Makes a live branch of `parent`, or of the server's own database if that is NULL. */
struct guest *guest_fork(struct guest *parent);
/* It has all writes that the tenant has acknowledged so far. */
bool guest_snapshot(struct guest *g, struct buffer *file);
/* Checks its keys on c->server, which is a standby.  False: that has not caught up. */
bool guest_is_copied(struct guest *g, struct call *c);
/* The bucket has all writes that it and its branches had acknowledged by then. */
void guest_note_upload(const struct guest *root, uint64_t when);
/* Its clients stop using its name, because another database may take their requests. */
void guest_give_up_name(struct guest *root);
/*
 * Serves it with `t4 run`, reads and writes, and ends that server with the signal.
 * False: its lock may still be taken.
 */
bool guest_visit(struct guest *g, int signal);

#endif
