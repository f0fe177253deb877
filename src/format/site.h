/*
 * site.h - the object `site`, which says whether a store is a primary or a standby.
 *
 * It lies beside main's lock, or the catalog's, and covers all databases there.  A store
 * without it is a primary.  sql-like-docs/internals/object-log.md, "Two sites", has the
 * protocol.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_SITE_H
#define FORMAT_SITE_H

#include "format/objects.h"

#define SITE_KEY "site"
/* A copier may write this many slots at once, from the first that it has not confirmed. */
#define SITE_SLOTS_AHEAD 32u

enum site_role {
    SITE_PRIMARY,
    SITE_STANDBY,
    SITE_ASKED,    /* a standby; a switchover waits for one of its servers to answer */
    SITE_TAKING,   /* a standby; it opens as soon as the other site has decided */
    SITE_YIELDING, /* a primary whose servers stop, and whose locks get marks */
    SITE_OPENING,  /* its locks lose their marks, and then it is a primary */
    SITE_FENCED    /* a promotion has replaced it, for good */
};

/* An empty object in a database that a promotion has skipped, and that still needs its jump. */
#define SKIPPED_KEY "probe/skipped"

struct site_object {
    uint64_t counter; /* 0: the store has no such object */
    uint8_t put_id[PUT_ID_BYTES];
    enum site_role role;
    char other[LOCATION_BYTES]; /* the other site's store, without secrets */
    bool has_parameters; /* its URL has some, so `other` is not enough to open it */
    /* The site that this one has fenced before.  A --standby-of that names it is stale. */
    char replaced[LOCATION_BYTES];
    uint64_t change; /* the id of the newest switchover or promotion */
    uint64_t
        patience_ms; /* YIELDING: after this long, its servers abort the switchover */
    int64_t jump;    /* of the revisions, if that change is a promotion */
    bool must_fence; /* the other site may still accept writes */
};

/* True if a copier fills the store, and its servers only read. */
static inline bool
site_follows(const struct site_object *s)
{
    return s->role == SITE_STANDBY || s->role == SITE_ASKED || s->role == SITE_TAKING;
}

/* True if both are one version. */
bool site_is_same(const struct site_object *a, const struct site_object *b);
/* Leaves out the URL's parameters, which may be secret. */
void site_set_other(struct site_object *s, const char *url);
const char *site_role_name(enum site_role role);
void site_encode(struct buffer *out, const struct site_object *s);
/* Returns OK, CORRUPT, or UNSUPPORTED: a newer version wrote it. */
t4_status site_decode(struct t4_slice text, struct site_object *s);

#endif
