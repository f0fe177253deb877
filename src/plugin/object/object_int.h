/*
 * object_int.h - shared by the files of this folder: an open chain of stores.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_OBJECT_INT_H
#define OBJECT_OBJECT_INT_H

#include "base/env/thread.h"
#include "base/usage/gate.h"
#include "plugin/object/probe.h"
#include "plugin/store_requests.h"

#define MAX_KEY 1024
#define OBJECT_MAX_LAYERS 8
#define OBJECT_DEFAULT_TIMEOUT_NS (60 * (uint64_t)1000000000)

/* One plugin of the chain.  Nothing changes after open. */
struct layer {
    char scheme[33];
    struct plugin *plugin;
    struct t4_object_ops ops; /* complete: every member is set */
    struct t4_store *handle;
    bool is_borrowed; /* the plugin belongs to the server's own store */
};

/* What the stores of one database have in common. */
struct store_database {
    struct gate_party party;
    struct store_counts counts;
    uint64_t since_ns; /* [const] */
};

/* How the store wants an entity tag in If-Match.  Only S3 services differ in that. */
enum tag_form { TAGS_UNKNOWN, TAGS_QUOTED, TAGS_BARE };

/* What this process has learned about a bucket.  Views, and the guests in one bucket, share it. */
struct store_traits {
    _Atomic bool is_probed;
    _Atomic bool limits_writes; /* it has throttled a write of a scratch object */
    _Atomic enum tag_form tags;
    const char *_Atomic unsafe_hint, *_Atomic unsafe_reason; /* set in this order */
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

/* See graft.h.  Any other store has zeros. */
struct graft {
    struct object_store *registered;
    uint64_t term; /* the highest of an inherited file */
    size_t run_bytes;
    uint64_t until_ns;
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
    object_guard_fn *guard; /* see object_guard_puts() */
    void *guard_arg;
    struct ahead ahead;
    char *
        query; /* [const] the URL's parameters, with the "?"; only if object_open() made it */

    struct object_host *host; /* [const] NULL unless it is a guest's */
    struct store_database
        *database; /* [const] our own, or that of the store we are a view of */
    struct store_database own_database;
    struct object_host *_Atomic guests; /* of the server's own store, once it has any */
    struct store_traits *traits, own_traits;

    /* The owner's: the store's time minus our boot clock, and when we saw it (0: never). */
    _Atomic int64_t date_at_boot_ms;
    _Atomic uint64_t dated_ns;

    struct object_store *owner;       /* [const] of the layers; itself unless a view */
    struct branch_folder folder;      /* [const] */
    char prefix[BRANCH_FOLDER_BYTES]; /* [const] of all keys; empty for main */
    struct mutex ancestry_lock;       /* held during the request that reads it */
    struct ancestry ancestry;         /* [ancestry_lock] until it has a name */
    const char *_Atomic branch;       /* that name, for threads that must not wait */
    bool shares_disk;                 /* [const] see place.h */

    struct parent_link
        *link;          /* [const] the owner's, if object_open() made it; parent.c */
    bool is_read_only;  /* [const] the owner's */
    struct graft graft; /* [const] the owner's */

    struct object_store *_Atomic successor; /* set once; see redirect.h */
    struct layer detour;                    /* [const] the owner's, if it has a handle */
    bool is_direct;                         /* [const] see object_direct() */
};

/* redirect.c.  Returns the store whose layers and URL stand for those of `s`. */
struct object_store *object_current(const struct object_store *s);
/* Returns the layer that gets its calls. */
struct layer *object_first_layer(const struct object_store *s);

static inline struct store_traits *
traits_of(const struct object_store *s)
{
    return object_current(s)->traits;
}

/* object_put() with its tag in this form, whatever the store is known to want. */
[[nodiscard]] t4_status object_put_in_form(struct object_store *s,
                                           const struct t4_put *put, enum tag_form form,
                                           const struct object_policy *policy,
                                           struct t4_object_info *info,
                                           struct error *error);
/* probe.c.  Like object_find_flaw(), but it does not trust an earlier result. */
t4_status probe_now(struct object_store *s, struct t4_slice prefix,
                    enum store_flaw *worst, struct error *error);
#define SCRATCH_TRIES 3u /* of one write, while the store is too busy */
/* A probe must not wait for a store that may be gone, so it only retries after BUSY. */
#define SCRATCH_POLICY                                                                   \
    (&(const struct object_policy){                                                      \
        .tries = SCRATCH_TRIES, .busy_pause_ns = 1, .is_scratch = true})

/* retry.c.  The tries of one request. */
struct retry {
    struct object_policy policy; /* with its timeout filled in */
    uint64_t began_ns;
    unsigned tries;
};
struct retry retry_begin(const struct object_policy *policy);
/* Call it after each try.  If another one should follow, it pauses and returns true. */
bool retry_again(const struct object_store *s, struct retry *r, t4_status status,
                 struct error *error);

/* clock.c */
void object_note_date(struct object_store *s, int64_t date_ms, uint64_t sent_ns);

/* open.c */
struct object_store *object_new(struct env *env);
/* Fills in the schemes of the layers. */
t4_status open_read_url(struct object_store *s, const char *url, struct error *error);
t4_status open_plugin(struct layer *l, const struct object_options *o, bool innermost,
                      struct error *error);
/* `inner` is NULL for the innermost layer. */
t4_status open_handle(struct layer *l, const struct layer *inner, const char *url,
                      const int32_t *cancelled, struct error *error);

/* guest.c.  A guest waits for its turn before each call.  Otherwise these do nothing. */
t4_status guest_take_turn(struct object_store *s, struct t4_call *call, uint32_t kind,
                          struct t4_slice key, uint64_t bytes, int *turn);
void guest_end_turn(struct object_store *s, int turn);
void guest_free_host(struct object_host *h); /* accepts NULL */
/* Opens a URL as object_open_guest() would, but with a client of its own, and without turns. */
t4_status guest_open_alike(struct object_store *beside, const char *url,
                           struct object_store **out, struct error *error);

/* graft.c.  Returns the view that has an inherited object.  Otherwise it may lower *limit. */
struct object_store *graft_locate(const struct object_store *s, struct t4_slice key,
                                  size_t *limit);

/* view.c.  Returns the length of main's URL within `url`. */
size_t view_split_url(const char *url, struct branch_folder *folder);
t4_status view_read_ancestry(struct object_store *s, const struct object_policy *policy,
                             struct error *error);
t4_status view_ancestry_damaged(const struct object_store *s, struct error *error);
#define VIEW_KEY_BYTES (BRANCH_FOLDER_BYTES + MAX_KEY)
struct t4_slice view_key(const char *prefix, struct t4_slice key,
                         char room[VIEW_KEY_BYTES]);
/* Replaces *key with the key to read, which may be an ancestor's. */
t4_status view_locate(struct object_store *s, struct t4_slice *key,
                      char room[VIEW_KEY_BYTES], struct error *error);

/* parent.c */
struct parent_link *parent_link_new(const struct object_options *own);
size_t parent_link_free(struct parent_link *link); /* as object_close() */
/*
 * For a located key that `s` lacks.  Replaces *key with the key to read in *from, or returns
 * NOTFOUND and leaves *error alone.
 */
t4_status parent_locate(struct object_store *s, struct t4_slice *key,
                        char room[VIEW_KEY_BYTES], uint64_t timeout_ns,
                        struct object_store **from, struct error *error);
/* fate.c: says why a read of the parent's store has failed, and returns the status to report. */
t4_status parent_explain(struct object_store *s, t4_status status, uint64_t timeout_ns,
                         struct error *error);

/* One try of object_get(), without ahead.c. */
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
 * if two never won, otherwise what went wrong, as a static string.  Sets *lacks_threads if a
 * race could not be run.
 */
const char *object_race(struct object_store *s, struct t4_slice name, enum tag_form form,
                        bool *lacks_threads);

#endif
