/*
 * image.h - the state of a database and its branches that one round has copied.
 *
 * An image has the objects that change, and names the others.  So a target that deletes nothing
 * keeps every earlier state.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_IMAGE_H
#define COPIER_IMAGE_H

#include "format/branches.h"
#include "format/copies.h"

struct database_image {
    struct branch_folder folder;
    struct lock_object lock; /* the source's */
    struct manifest_object manifest;
    struct buffer registry; /* empty: it has none */
    struct buffer archives; /* the first and the last slot of each, as two u64 */
    struct chain_floor end;
    uint8_t
        last_slot[HASH_BYTES]; /* the hash of the object before the end; zeros: unknown */
    int64_t revision;          /* these three are of the last entry */
    uint64_t time_ms, generation;
    /* The newest entry and the newest record of eras that were read.  The end may have skipped on. */
    struct copy_sample sample;
    uint64_t sample_term;
    struct era_list eras;
};

/* Describes the chain up to d->end, which belongs to the manifest `m`.  It refers to *eras. */
struct copy_summary image_describe(const struct database_image *d,
                                   const struct manifest_object *m,
                                   struct era_list *eras);

/* Start with zeros. */
struct store_image {
    struct database_image **at; /* main first, and each parent before its children */
    size_t n;
    struct buffer extras; /* keys and bodies, each after its length */
};

struct database_image *image_add(struct store_image *image, struct branch_folder folder);
/* NULL if there is no such database, or no image. */
const struct database_image *image_find(const struct store_image *image, uint64_t id);
void image_encode(struct buffer *out, const struct store_image *image);
/* OK, CORRUPT or UNSUPPORTED.  Free *out in any case. */
t4_status image_decode(struct t4_slice bytes, struct store_image *out);
void image_free(struct store_image *image);

/* The key of one of that database's objects, as main's store sees it. */
#define IMAGE_KEY_BYTES 256
struct t4_slice image_key(char room[IMAGE_KEY_BYTES], struct branch_folder folder,
                          const char *key);

#endif
