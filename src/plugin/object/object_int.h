/*
 * object_int.h - shared by the files of this folder: an open chain of stores.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_OBJECT_INT_H
#define OBJECT_OBJECT_INT_H

#include "base/env/thread.h"
#include "plugin/object/object.h"

#define MAX_KEY 1024
#define OBJECT_MAX_LAYERS 8
#define OBJECT_DEFAULT_TIMEOUT_NS (60 * (uint64_t)1000000000)

/* One plugin of the chain.  Nothing changes after open. */
struct layer {
    char scheme[33];
    struct plugin *plugin;
    struct t4_object_ops ops; /* complete: every member is set */
    struct t4_store *handle;
};

/* Objects fetched before they are asked for: ahead.c. */
struct ahead_item;
struct ahead {
    struct mutex lock; /* leaf */
    struct condition came;
    struct ahead_item *items;  /* [lock] */
    uint32_t n;                /* [lock] */
    uint64_t reserved;         /* [lock] the limits of the items that have started */
    _Atomic size_t last_bytes; /* of the last whole object that was read */
};

struct object_store {
    struct env *env;                        /* [const] */
    struct layer layers[OBJECT_MAX_LAYERS]; /* [const] the outermost wrapper first */
    size_t n_layers;                        /* [const] */
    uint64_t caps;                          /* [const] claimed by every layer */
    char *url;                              /* [const] without secrets */
    int32_t cancelled;                      /* atomic; set once */
    int32_t *cancel;                        /* [const] our own flag, or another store's */
    uint64_t (*room)(void *arg);            /* see object_limit_puts() */
    void *room_arg;
    struct ahead ahead;

    struct object_store *owner;       /* [const] of the layers; itself unless a view */
    struct branch_folder folder;      /* [const] */
    char prefix[BRANCH_FOLDER_BYTES]; /* [const] of all keys; empty for main */
    struct mutex ancestry_lock;       /* held during the request that reads it */
    struct ancestry ancestry;         /* [ancestry_lock] until it has a name */
    const char *_Atomic branch;       /* that name, for threads that must not wait */
    bool shares_disk;                 /* [const] see place.h */
};

struct object_store *object_new(struct env *env);

/* view.c.  Returns the length of main's URL within `url`. */
size_t view_split_url(const char *url, struct branch_folder *folder);
t4_status view_read_ancestry(struct object_store *s, uint64_t timeout_ns,
                             struct error *error);
#define VIEW_KEY_BYTES (BRANCH_FOLDER_BYTES + MAX_KEY)
struct t4_slice view_key(const char *prefix, struct t4_slice key,
                         char room[VIEW_KEY_BYTES]);
/* Replaces *key with the key to read, which may be an ancestor's. */
t4_status view_locate(struct object_store *s, struct t4_slice *key,
                      char room[VIEW_KEY_BYTES], struct error *error);

/* object_get() without ahead.c. */
t4_status object_get_now(struct object_store *s, struct t4_slice key, uint64_t offset,
                         uint64_t length, size_t limit, uint64_t timeout_ns,
                         struct buffer *out, struct t4_object_info *info,
                         struct error *error);
void ahead_init(struct ahead *a);
void ahead_free(struct object_store *s);
/* Returns true if the object was fetched ahead; waits if the fetch is still running. */
bool ahead_take(struct object_store *s, struct t4_slice key, size_t limit,
                struct buffer *out, struct t4_object_info *info);

/*
 * race.c: lets writers compete for objects whose names begin with `name`.  Returns NULL
 * if two never won, otherwise what went wrong, as a static string.
 */
const char *object_race(struct object_store *s, struct t4_slice name);

#endif
