/*
 * review.h - the state of one review, which its checks share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef KUBERNETES_REVIEW_H
#define KUBERNETES_REVIEW_H

#include "members.h"
#include "tree.h"

#define UID_BYTES 64
#define VERSION_BYTES 64
#define TEXT_BYTES 1024
#define NONE SIZE_MAX

/* What we remember about a row. */
struct object {
    struct kube_key key;
    char uid[UID_BYTES];
    char version[VERSION_BYTES]; /* in which it is stored; empty: unknown */
    json_t *versions;            /* of a definition: see list_versions() */
    bool
        drops_stored_version; /* of a definition: objects may be stored in one that goes */
    json_t *fixed_fields; /* of a custom resource: paths that cannot change, or NULL */
    bool is_deleting;
    bool is_opaque;                /* its value is encrypted, or cannot be decoded */
    bool is_unchecked;             /* a check for a danger has failed */
    bool has_leftovers;            /* it is deleted, and some of its objects are not */
    bool is_in_restored_namespace; /* whose value shows that no deletion had begun */
    bool is_gone;                  /* its key does not exist now */
    bool exists;                   /* now, with this UID */
    size_t owners, lost_owners;
    const char *warning_if_gone; /* if it has been deleted; may be NULL */
};

enum relation {
    SELF,
    NAMESPACE,
    DEFINITION,
    OWNER,
    VOLUME,
    ADDRESS,
    KEY,
    CONTENTS,
    CLAIMS,
    VERSIONS,
    UPDATES,
    RELATIONS
};

/* An item of ownerReferences. */
struct owner {
    const char *group, *kind, *name, *uid;
    char text[];
};

/* A row refers to another object. */
struct reference {
    enum relation relation;
    size_t row;
    char *key;           /* of that object; NULL: unknown */
    struct owner *owner; /* OWNER */
    size_t owner_row;    /* OWNER: its row, if it comes back too; or NONE */
    const char *loss;    /* what has become of it; NULL: nothing */
};

/* The rows of one cluster. */
struct review {
    const struct kubernetes *plugin;
    const struct t4_review *host;
    struct t4_slice prefix;
    const struct t4_row *rows;
    struct t4_order *order; /* may be NULL */
    struct object *objects;
    size_t n;
    struct reference *references;
    size_t n_references, capacity;
    /* These map a UID, or a Service's address or node port, to a row. */
    json_t *uids, *addresses;
    json_t *doomed; /* the same for the UIDs that go, if their objects may own claims */
    json_t *kinds;  /* maps the group of an owner to the definitions of its kinds */
    json_t *
        narrowed; /* maps the directory of a kind to its definition's row, if that may lack a version */
    size_t listed;                   /* owners and addresses */
    bool is_cluster;                 /* the database has at least one namespace */
    bool is_unchecked[RELATIONS][2]; /* reported as a warning, and as a danger */
    bool is_out_of_memory;
};

/* --- review.c ----------------------------------------------------------------------- */

/* `danger` is NULL for a mere warning.  An older host has only those. */
__attribute__((format(printf, 4, 5))) void review_tell(const struct review *, size_t row,
                                                       const char *danger,
                                                       const char *format, ...);
#define WARN(r, row, ...) review_tell(r, row, NULL, __VA_ARGS__)
/* Decodes only the metadata, unless `whole` is set. */
t4_status review_decode(const struct review *, const struct t4_row *, bool whole,
                        json_t **out);

/* --- updates.c ---------------------------------------------------------------------- */

/* Applies updates.tbl to a row whose key holds `now`. */
void review_update(struct review *, size_t row, const struct t4_row *now);
/* Maps the versions of a definition to their fixed_fields, if they have any.  Release it. */
json_t *review_fixed_fields(struct review *, const json_t *definition);
/* Reads the row's key again if it has fixed_fields, and compares those. */
t4_status review_custom_update(struct review *, size_t row);

#endif
