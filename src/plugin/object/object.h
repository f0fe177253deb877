/*
 * object.h - an object store as the server sees it: a plugin's table, probed, with retries,
 * paging, and rules for ambiguous answers.
 *
 * Calls block, so threads that must not wait leave them to workers.  Any thread may call
 * any function, many at a time on one store.  Errors are those of the contract in
 * include/t4_plugin.h, with the store's own words in *error.  `error` and `info` may be NULL.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECT_OBJECT_H
#define OBJECT_OBJECT_H

#include "base/buffer.h"
#include "base/env/env.h"
#include "base/error.h"
#include "format/branches.h"
#include "plugin/plugin.h"

struct object_store;

struct object_options {
    struct env *env;
    const char *plugin_dir;                /* searched first; NULL: see plugin_load() */
    const struct plugin_setting *settings; /* "s3.region", ...: of all plugins */
    size_t n_settings;
    /* If the store turns out to be an outside branch's (parent.h).  Both may be NULL. */
    const char *parent_url;              /* replaces the URL that the store names */
    const struct object_options *parent; /* has other settings for that store */
};

/*
 * How a call asks the store.  NULL and zeros mean the default: a passing failure is tried
 * OBJECT_TRIES times within a second, and BUSY for up to about 3 s.  No try begins once the
 * timeout has passed, or 5 s unless the store is BUSY.  So a call to a store that hangs or is
 * absent ends about as soon as a single try.
 */
struct object_policy {
    uint64_t timeout_ns;     /* of each try; progress renews it; 0: 60 s */
    unsigned tries;          /* if set, so many, however long they take */
    uint64_t first_pause_ns; /* see object_pause_ns() */
    uint64_t busy_pause_ns;  /* if set, only BUSY is tried again, after this pause */
    bool is_scratch;  /* a write that tests the store; see object_pace() in probe.h */
    bool doubts_loss; /* NOTFOUND and CORRUPT may pass too */
    /*
     * A put is sent again even after UNKNOWN.  The caller knows that a late copy does no harm,
     * and that PRECONDITION may then come from its own write.
     */
    bool may_arrive_twice;
    /* Optional.  Waits `ns` after so many tries.  If it returns false, the last failure stands. */
    bool (*pause)(void *arg, unsigned tries, uint64_t ns, struct error *error);
    void *arg;
};
#define OBJECT_TRIES 5u
/* As `tries`: outlasts every failure, even DENIED, until an answer or a cancellation comes. */
#define OBJECT_UNTIL_ANSWERED (~0u)
#define OBJECT_RETRY(ns) (&(const struct object_policy){.timeout_ns = (ns)})
#define OBJECT_ONCE(ns) (&(const struct object_policy){.timeout_ns = (ns), .tries = 1})

/* May the same request succeed a moment later? */
bool object_is_passing(t4_status status);
/* The pause after so many tries.  It doubles from first_ns (0: 50 ms) to 5 s, less a jitter. */
uint64_t object_pause_ns(struct env *env, uint64_t first_ns, unsigned tries);

/*
 * Opens "file:///path", "s3://bucket/prefix", "gs://bucket/prefix",
 * "az://account/container/prefix", or one of them behind a wrapper ("fault+file:///path").
 * Loads the plugins that the schemes name (file: dir, gs: gcs, az: azure, otherwise the
 * scheme itself), and opens the stores from the inside out.
 */
t4_status object_open(const char *url, const struct object_options *options,
                      struct object_store **out, struct error *error);
/* Does one of the URL's schemes belong to the plugin of that name (n bytes)? */
bool object_url_names(const char *url, const char *plugin, size_t n);
/* Does the URL end in a branch's folder? */
bool object_url_is_branch(const char *url);
bool object_url_has_user(const char *url); /* object_open() refuses such a URL */
/* No call may be running.  Returns how many allocations the plugins did not free (0). */
size_t object_close(struct object_store *s);
const char *object_url(const struct object_store *s); /* without secrets */
/*
 * From now on, all calls end with CANCELLED as soon as they can, including those in
 * progress.
 */
void object_cancel(struct object_store *s);
/*
 * For a store that shares a disk with something more important: a put larger than what
 * room() returns fails with NOSPACE.  NULL: no limit.  No put may be in progress.
 */
void object_limit_puts(struct object_store *s, uint64_t (*room)(void *arg), void *arg);
/*
 * Each put, also of later views, first asks guard(), which may block.  Its error fails the
 * put without effect.  No put may be in progress.
 */
typedef t4_status object_guard_fn(void *arg, struct error *error);
void object_guard_puts(struct object_store *s, object_guard_fn *guard, void *arg);
/*
 * The outermost table and its handle; the plugins, with 0 the outermost (NULL: no more).
 */
const struct t4_object_ops *object_table(const struct object_store *s,
                                         struct t4_store **handle);
struct plugin *object_plugin(const struct object_store *s, size_t i);

/*
 * A branch is a store of its own (view.c), and object_open() accepts its URL.
 * object_view() returns another database of the same family without a request.  The view
 * shares the plugins and object_cancel() of the store that was opened, so close it first.
 * object_enter() redirects the store itself; no call may be running.
 */
struct object_store *object_view(struct object_store *s, struct branch_folder folder);
/* Gives an unused view an object_cancel() of its own. */
void object_cancel_alone(struct object_store *view);
void object_enter(struct object_store *s, struct branch_folder folder);
struct branch_folder object_folder(const struct object_store *s);
/* A branch reads its ancestry once.  *out belongs to the store. */
t4_status object_ancestry(struct object_store *s, const struct ancestry **out,
                          struct error *error);
/* Gives an unused view the text of `inherits`, for a fork that has not stored it yet. */
t4_status object_set_ancestry(struct object_store *s, struct t4_slice text,
                              struct error *error);

/*
 * A put is either done (OK), certainly not done (PRECONDITION, BUSY, TIMEOUT, CANCELLED,
 * UNAVAILABLE, DENIED, INVALID, NOSPACE, UNSUPPORTED), or UNKNOWN; any other status of a
 * plugin becomes UNKNOWN.  Only a put that was certainly not done is tried again.
 */
[[nodiscard]] t4_status object_put(struct object_store *s, const struct t4_put *put,
                                   const struct object_policy *policy,
                                   struct t4_object_info *info, struct error *error);
/* The same with the body's SHA-256 or NULL, which a store may need for its signature. */
[[nodiscard]] t4_status object_put_hashed(struct object_store *s,
                                          const struct t4_put *put, const uint8_t *sha256,
                                          const struct object_policy *policy,
                                          struct t4_object_info *info,
                                          struct error *error);
/* Appends the bytes to *out.  More than `limit` bytes are CORRUPT. */
t4_status object_get(struct object_store *s, struct t4_slice key, uint64_t offset,
                     uint64_t length, size_t limit, const struct object_policy *policy,
                     struct buffer *out, struct t4_object_info *info,
                     struct error *error);
/*
 * Announces that the whole object will soon be needed, so that it can be fetched
 * meanwhile (up to 64 at a time).  Only for objects that never change.
 * object_ahead_end() discards what nobody used.
 */
void object_ahead(struct object_store *s, struct t4_slice key, size_t limit);
void object_ahead_end(struct object_store *s);
t4_status object_head(struct object_store *s, struct t4_slice key,
                      const struct object_policy *policy, struct t4_object_info *info,
                      struct error *error);
[[nodiscard]] t4_status object_remove(struct object_store *s, const struct t4_slice *keys,
                                      size_t n, const struct object_policy *policy,
                                      struct error *error);
/*
 * Passes the first `max` keys after `after` to fn, each once, and fewer only if the listing
 * ends.  Even so, a key that is not listed may exist (I8).  fn may end the call with
 * OBJECT_ENOUGH, which is a success, or with an error.  It runs within a request, so it must
 * not take long.  Each page has all of the policy's tries.
 */
#define OBJECT_ENOUGH 1
#define OBJECT_ALL UINT32_MAX
/* Ask for no less: some stores count deleted objects against the limit. */
#define OBJECT_PAGE 1000u
t4_status object_list(struct object_store *s, struct t4_slice prefix,
                      struct t4_slice after, uint32_t max,
                      const struct object_policy *policy, t4_list_fn *fn, void *arg,
                      struct error *error);

/* A `fn` that sets the bool *found. */
t4_status object_note_any(void *found, struct t4_slice key,
                          const struct t4_object_info *info);

/* A listing for callers that work between its keys.  Start with zeros, the store and the prefix. */
struct object_cursor {
    struct object_store *store;
    struct t4_slice prefix;
    /* The current one, or the last; at first, the one to start after. */
    struct buffer key;
    uint64_t bytes;
    struct t4_slice tag;
    bool has_ended;
    struct buffer page; /* private from here on */
    size_t at, n;
};
/* Moves to the next key, or sets has_ended. */
t4_status object_cursor_next(struct object_cursor *c, const struct object_policy *policy,
                             struct error *error);
void object_cursor_free(struct object_cursor *c);

/* Reports, as INVALID, that a whole listing has left out this existing object. */
t4_status object_listing_lacks(const struct object_store *s, const char *key,
                               struct error *error);

/*
 * How long to wait after BUSY before trying again.  Google Cloud Storage and Cloudflare
 * R2 accept one write per second to one object, so an earlier attempt would be refused
 * again.
 */
uint64_t object_busy_ns(struct env *env);

#define PROBE_PREFIX "probe/" /* of the scratch objects in a server's store */
/*
 * The probe at start (I9), with random scratch keys below `prefix`: create-if-absent
 * twice, fresh and stale If-Match, read-after-write, list-after-write, and competing
 * writers.  Returns OK, or UNSUPPORTED and what failed.  Any other error means that the
 * store could not be tested.
 */
t4_status object_probe(struct object_store *s, struct t4_slice prefix,
                       struct error *error);

/* In a message, the scheme in quotes and the plugin's words follow.  Older servers use it too. */
#define OBJECT_ERROR_MARK "object store "
/* Completes the error of a plugin's call, and gives it CAUSE_STORE.  Returns its status. */
t4_status object_blame(struct error *error, const char *scheme);

#endif
