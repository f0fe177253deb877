/*
 * copier.h - copies a store, which may be in use, to another place.
 *
 * It only reads the source.  One thread uses a copier, but any may make single requests.
 * object_cancel() of its stores ends its work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_COPIER_H
#define COPIER_COPIER_H

#include "data/copier/image.h"
#include "plugin/object/object.h"

struct copier_options {
    struct object_store *source;
    struct object_store *target; /* NULL: only read and check */
    uint64_t timeout_ns;         /* of one request */
    uint64_t memory_bytes;       /* for queued objects; 0: 256 MiB */
    const char *const
        *extras; /* NULL, or keys up to a NULL: a round puts these into its image */
    /* Optional.  Gets each object that is in place, from several threads at once. */
    void (*copied)(void *arg, uint64_t bytes);
    void *arg;
};

struct copier;
struct copier *copier_new(const struct copier_options *options);
void copier_free(struct copier *c); /* accepts NULL */

/* --- rounds ------------------------------------------------------------------------- */

/*
 * Brings the target up to the source and its branches, except for the locks.  `previous` is
 * the result of an earlier round to this target, or NULL.  Free *out in any case.
 * PRECONDITION: the target has another history.  CORRUPT: the source is damaged or empty.
 */
t4_status copier_round(struct copier *c, const struct store_image *previous,
                       struct store_image *out, struct error *error);
/* The same for an image that an earlier round to this copier's source has returned. */
t4_status copier_repeat(struct copier *c, const struct store_image *image,
                        struct error *error);

/* --- many objects ------------------------------------------------------------------- */

struct copier_object {
    struct t4_slice key;
    uint64_t bytes;               /* what the source should have */
    uint64_t cluster_id, lineage; /* of its database */
    bool is_at_target;            /* so it is compared */
    struct sync_entry *entry;     /* NULL, except in sync.c */
};
/* Checks as much as its kind allows. */
bool copier_object_is_good(const struct copier_object *o, struct t4_slice body);
/* Has a thread read, check and create it.  An error may be that of an earlier object. */
[[nodiscard]] t4_status copier_add(struct copier *c, const struct copier_object *o,
                                   struct error *error);
/* Waits for them, or drops them if `status` is a failure.  Returns the first failure. */
[[nodiscard]] t4_status copier_wait(struct copier *c, t4_status status,
                                    struct error *error);

/* --- single requests, repeated for about ten seconds -------------------------------- */

t4_status copier_get(struct copier *c, struct object_store *s, struct t4_slice key,
                     uint64_t limit, struct buffer *out, struct error *error);
t4_status copier_get_tagged(struct copier *c, struct object_store *s, struct t4_slice key,
                            uint64_t limit, struct buffer *out,
                            struct t4_object_info *info, struct error *error);
/* Creates it at the target, or compares it if it is `there`.  PRECONDITION: the bytes differ. */
[[nodiscard]] t4_status copier_create(struct copier *c, struct t4_slice key,
                                      struct t4_slice body, bool there,
                                      struct error *error);
/* Replaces whatever the target has.  PRECONDITION: it has changed meanwhile. */
[[nodiscard]] t4_status copier_replace(struct copier *c, struct t4_slice key,
                                       struct t4_slice body, struct error *error);
[[nodiscard]] t4_status copier_remove(struct copier *c, const struct t4_slice *keys,
                                      size_t n, struct error *error);
t4_status copier_list_next(struct copier *c, struct object_cursor *l,
                           struct error *error);

#endif
