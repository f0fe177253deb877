/*
 * store.c - the log's requests, which report failures, and the two conditional writes.
 *
 * This is the only place with the rule for ambiguous answers (I7).  It sends the
 * identical request again until the store says that it is stored, or that the condition
 * is lost; then the put id in the existing object tells whose it is.  A read alone
 * settles nothing, because the lost request may still arrive.  (chain.pml -DASSUME shows
 * what would be lost.)
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/hints.h"
#include "base/log.h"
#include "log/objectlog/objectlog_int.h"

#define PACED_NS UINT64_C(600000000000) /* manifest writes, after one was throttled */
#define HIDDEN_TRIES 16u                /* about 35 seconds */

/* Some stores report an existing object as missing for minutes. */
#define GONE_HINT                                                                        \
    "a store may say so for some minutes after versioning was switched on; if it "       \
    "continues, the object was deleted; " RECOVER_HINT

/* The request certainly had no effect, and repeating it will not help soon. */
static bool
is_certain(t4_status status)
{
    return status != T4_E_UNKNOWN && status != T4_E_IO;
}

/*
 * The store is degraded from a request's first failure until a request is answered while
 * none is being repeated.  The callback runs under note_lock, so its last call always
 * tells the current state.  is_usual: this failure does not mean that anything is wrong
 * yet.
 */
static void
note_failure(struct objectlog *c, unsigned tries, bool is_usual,
             const struct error *error)
{
    mutex_lock(&c->note_lock);
    c->repeated += tries == 1;
    if (!is_usual && c->options.degraded != NULL)
        c->options.degraded(c->options.arg, error);
    c->is_degraded |= !is_usual;
    mutex_unlock(&c->note_lock);
}

/*
 * A request has ended after this many tries.  If it was answered after failures, the
 * pauses of other requests end: after an outage, a segment must not wait seconds longer
 * than the lease.
 */
static void
note_end(struct objectlog *c, unsigned tries, bool answered)
{
    mutex_lock(&c->note_lock);
    c->repeated -= tries > 1;
    if (answered && c->is_degraded && c->repeated == 0) {
        if (c->options.degraded != NULL)
            c->options.degraded(c->options.arg, NULL);
        c->is_degraded = false;
    }
    mutex_unlock(&c->note_lock);
    if (answered && tries > 1) {
        mutex_lock(&c->lock);
        condition_broadcast(&c->wake);
        mutex_unlock(&c->lock);
    }
}

/*
 * Waits until an object that was written at `since` may be replaced: some stores accept one
 * write per second to one object.  The answer to another request does not end this wait.
 */
static t4_status
wait_for_object(struct objectlog *c, uint64_t since, struct error *error)
{
    struct env *env = c->options.env;
    uint64_t now = env_now_ns(c->options.env), until = since + object_busy_ns(env);
    bool stop;

    if (c->options.first_pause_ns != 0)
        until = since + c->options.first_pause_ns;
    mutex_lock(&c->lock);
    for (; !c->stop && now < until; now = env_now_ns(c->options.env))
        condition_wait_for(&c->wake, &c->lock, until - now);
    stop = c->stop;
    mutex_unlock(&c->lock);
    return stop ? error_set(error, T4_E_CANCELLED, "stopped while the store was busy")
                : T4_OK;
}

static t4_status
pause_for(struct objectlog *c, uint64_t ns, struct error *error)
{
    bool stop;

    mutex_lock(&c->lock);
    if (!c->stop)
        condition_wait_for(&c->wake, &c->lock, ns);
    stop = c->stop;
    mutex_unlock(&c->lock);
    return stop ? error_set(error, T4_E_CANCELLED,
                            "stopped while the store did not answer")
                : T4_OK;
}

t4_status
objectlog_pause(struct objectlog *c, unsigned tries, struct error *error)
{
    return pause_for(c, object_pause_ns(c->options.env, c->options.first_pause_ns, tries),
                     error);
}

/*
 * Called after a failed put; OK means try again.  `open`: an earlier try may have had an
 * effect, so giving up would mean guessing.  `exists`: the request writes an object that
 * probably exists.
 */
static t4_status
after_failure(struct objectlog *c, enum persistence how, t4_status status, bool open,
              bool exists, unsigned tries, struct error *error)
{
    bool is_object_busy = status == T4_E_BUSY && exists;

    note_failure(c, tries, is_object_busy && tries == 1, error);
    if (status == T4_E_CANCELLED) /* object_cancel() is final, so no retry can succeed */
        return status;
    if (how == TRY && !open && is_certain(status) &&
        (tries >= TRIES || status == T4_E_INVALID || status == T4_E_DENIED))
        return status;
    /* This may go on for ever, and the caller cannot report it meanwhile. */
    if (open && tries == TRIES && c->options.degraded == NULL && error != NULL)
        LOG_WARN("a write to the object store keeps failing; retrying", "reason",
                 error->message, "hint", error->hint, NULL);
    return is_object_busy ? wait_for_object(c, env_now_ns(c->options.env), error)
                          : objectlog_pause(c, tries, error);
}

/* A request that does no harm if carried out twice, so a lost answer leaves nothing open. */
struct request {
    struct objectlog *log;
    struct object_policy policy;
    unsigned failures;
    bool is_stopped;
    t4_list_fn *fn; /* of a listing */
    void *arg;
};

static bool
note_and_pause(void *request, unsigned, uint64_t ns, struct error *error)
{
    struct request *r = request;

    note_failure(r->log, ++r->failures, false, error);
    r->is_stopped = pause_for(r->log, ns, error) != T4_OK;
    return !r->is_stopped;
}

static void
begin(struct request *r, struct objectlog *c, enum persistence how)
{
    *r = (struct request){
        .log = c,
        .policy = {.timeout_ns = c->options.timeout_ns,
                   .tries = how == SETTLE ? OBJECT_UNTIL_ANSWERED : TRIES,
                   .first_pause_ns = c->options.first_pause_ns,
                   .may_arrive_twice = true,
                   .pause = note_and_pause,
                   .arg = r}};
}

/* Ends the request.  `is_about_object`: NOTFOUND and CORRUPT are answers, not failures. */
static t4_status
conclude(struct request *r, t4_status status, bool is_about_object, struct error *error)
{
    bool is_answer = status == T4_OK || (is_about_object && status == T4_E_NOTFOUND);

    if (!is_answer && !(is_about_object && status == T4_E_CORRUPT) && !r->is_stopped)
        note_failure(r->log, ++r->failures, false, error);
    note_end(r->log, r->failures + 1, is_answer && !r->is_stopped);
    if (!r->is_stopped && status != T4_E_IO)
        return status;
    /* The callers must not take the store's IO for a failure of their own disk. */
    status = r->is_stopped ? T4_E_CANCELLED : T4_E_UNAVAILABLE;
    if (error != NULL)
        error->status = status;
    return status;
}

t4_status
objectlog_head(struct objectlog *c, const char *key, struct t4_object_info *info,
               struct error *error)
{
    struct request r;

    begin(&r, c, TRY);
    return conclude(&r,
                    object_head(c->options.store, slice_str(key), &r.policy, info, error),
                    true, error);
}

static void
keep_tag(struct tag *tag, const struct t4_object_info *info)
{
    if (tag == NULL)
        return;
    tag->length = info->tag_length <= T4_TAG_MAX ? info->tag_length : 0;
    memcpy(tag->bytes, info->tag, tag->length);
}

t4_status
objectlog_get(struct objectlog *c, const char *key, size_t limit, struct buffer *out,
              struct tag *tag, enum persistence how, struct error *error)
{
    struct t4_object_info info = {.size = sizeof info};
    struct request r;
    t4_status status;

    begin(&r, c, how);
    buffer_clear(out);
    status = object_get(c->options.store, slice_str(key), 0, T4_TO_THE_END, limit,
                        &r.policy, out, &info, error);
    if (status == T4_OK) /* otherwise the last known tag may still be right */
        keep_tag(tag, &info);
    return conclude(&r, status, true, error);
}

/*
 * Sends one put.  The manifest is the only object that a running server replaces in bursts:
 * archive, checkpoint, retirement.  A store that throttles this gets one write a second.
 */
static t4_status
put_paced(struct objectlog *c, const struct t4_put *put, const uint8_t *hash,
          struct t4_object_info *info, struct error *error)
{
    bool is_manifest = slice_equal(put->key, slice_str(MANIFEST_KEY));
    t4_status status = T4_OK;

    if (is_manifest && c->manifest_throttled_ns != 0 &&
        env_now_ns(c->options.env) - c->manifest_throttled_ns < PACED_NS)
        status = wait_for_object(c, c->manifest_written_ns, error);
    if (status == T4_OK)
        status = object_put_hashed(c->options.store, put, hash,
                                   OBJECT_ONCE(c->options.timeout_ns), info, error);
    if (is_manifest && status == T4_OK)
        c->manifest_written_ns = env_now_ns(c->options.env);
    if (is_manifest && status == T4_E_BUSY)
        c->manifest_throttled_ns = env_now_ns(c->options.env);
    return status;
}

static bool
is_same_body(struct t4_slice object, void *arg)
{
    const struct t4_slice *body = arg;

    return slice_equal(object, *body);
}

static t4_status
report_hidden(const char *key, struct error *error)
{
    error_set(error, T4_E_UNAVAILABLE, "the store has %s, but does not return it", key);
    return error_hint(error, "try again in a few minutes");
}

static t4_status
put_until_decided(struct objectlog *c, const char *key, struct t4_slice body,
                  const uint8_t *hash, const struct tag *tag,
                  bool (*mine)(struct t4_slice object, void *arg), void *arg,
                  enum persistence how, struct buffer *current, struct tag *new_tag,
                  unsigned *tries, struct error *error)
{
    struct t4_put put = {
        .size = sizeof put,
        .condition = tag != NULL ? T4_PUT_IF_MATCH : T4_PUT_IF_ABSENT,
        .key = slice_str(key),
        .body = body,
        .if_match = tag != NULL ? slice_of(tag->bytes, tag->length) : slice_of(NULL, 0),
    };
    unsigned gone = 0;
    bool open = false; /* an earlier try may have had its effect, or may still have it */

    for (*tries = 1;; ++*tries) {
        struct t4_object_info info = {.size = sizeof info};
        t4_status status = put_paced(c, &put, hash, &info, error), next;

        if (status == T4_OK) {
            keep_tag(new_tag, &info);
            return T4_OK;
        }
        if (status == T4_E_PRECONDITION) {
            status = objectlog_get(c, key, ARCHIVE_OBJECT_MAX, current, new_tag,
                                   open ? SETTLE : how, error);
            /* The condition may be lost to our own earlier try: the put id tells. */
            if (status == T4_OK && mine(buffer_slice(current), arg))
                return T4_OK;
            if (status == T4_OK)
                return T4_E_PRECONDITION;
            if (status != T4_E_NOTFOUND)
                return status;
            if (tag != NULL && ++gone >= TRIES) {
                /* A restore must know if an earlier try may have swapped the manifest. */
                bool in_doubt = open && strcmp(key, MANIFEST_KEY) == 0;

                error_set(error, in_doubt ? T4_E_UNKNOWN : T4_E_UNAVAILABLE,
                          "the store %s says that %s is gone",
                          object_url(c->options.store), key);
                return error_hint(error, GONE_HINT);
            }
            /* Every try was refused, and the caller can repeat it with the same bytes. */
            if (tag == NULL && how == TRY && mine == is_same_body && ++gone == *tries &&
                gone >= HIDDEN_TRIES)
                return report_hidden(key, error);
            /* The precondition failed, but the object is missing: ask again. */
            error_set(error, T4_E_UNKNOWN,
                      "%s: the precondition failed, but the object does not exist", key);
        }
        open |= !is_certain(status) || status == T4_E_NOTFOUND;
        /*
         * A store also throttles the creation of an object that another server has just
         * created, and only then reports the conflict.  A leader's slot has no such rival.
         */
        next = after_failure(c, how, status, open,
                             tag != NULL || (how == TRY && *tries > 1), *tries, error);
        if (next != T4_OK) {
            ++*tries;
            return next;
        }
    }
}

t4_status
objectlog_put(struct objectlog *c, const char *key, struct t4_slice body,
              const struct tag *tag, bool (*mine)(struct t4_slice object, void *arg),
              void *arg, enum persistence how, struct buffer *current,
              struct tag *new_tag, struct error *error)
{
    unsigned tries;
    t4_status status = put_until_decided(c, key, body, NULL, tag, mine, arg, how, current,
                                         new_tag, &tries, error);

    note_end(c, tries, status == T4_OK || status == T4_E_PRECONDITION);
    return status;
}

t4_status
objectlog_put_new(struct objectlog *c, const char *key, struct t4_slice body,
                  const uint8_t *hash, enum persistence how, struct buffer *current,
                  struct error *error)
{
    unsigned tries;
    t4_status status;

    ASSERT(hash == NULL || sha256_is(body, hash));
    status = put_until_decided(c, key, body, hash, NULL, is_same_body, &body, how,
                               current, NULL, &tries, error);
    note_end(c, tries, status == T4_OK || status == T4_E_PRECONDITION);
    return status;
}

/* The store counts as degraded until it answers, not until a long listing ends. */
static t4_status
note_listed(void *request, struct t4_slice key, const struct t4_object_info *info)
{
    struct request *r = request;

    if (r->failures > 0)
        note_end(r->log, r->failures + 1, true);
    r->failures = 0;
    return r->fn(r->arg, key, info);
}

static t4_status
list(struct objectlog *c, const char *prefix, const char *after, uint32_t max,
     t4_list_fn *fn, void *arg, struct error *error)
{
    struct request r;

    begin(&r, c, TRY);
    r.policy.doubts_loss = true; /* a page may have been garbled on its way */
    r.fn = fn;
    r.arg = arg;
    return conclude(&r,
                    object_list(c->options.store, slice_str(prefix), slice_str(after),
                                max, &r.policy, note_listed, &r, error),
                    false, error);
}

t4_status
objectlog_list(struct objectlog *c, const char *prefix, const char *after, t4_list_fn *fn,
               void *arg, struct error *error)
{
    return list(c, prefix, after, OBJECT_PAGE, fn, arg, error);
}

t4_status
objectlog_walk(struct objectlog *c, const char *prefix, const char *after, t4_list_fn *fn,
               void *arg, struct error *error)
{
    return list(c, prefix, after != NULL ? after : "", OBJECT_ALL, fn, arg, error);
}

/* --- objects that are written once -------------------------------------------------- */

t4_status
objectlog_fetch(struct objectlog *c, const char *key, size_t limit, struct buffer *out,
                struct error *error)
{
    t4_status status = objectlog_get(c, key, limit, out, NULL, TRY, error);

    if (status == T4_E_NOTFOUND)
        error_set(error, status, "there is no object %s in %s", key,
                  object_url(c->options.store));
    return status;
}

t4_status
objectlog_fetch_checkpoint(struct objectlog *c, const struct checkpoint_name *name,
                           struct checkpoint_object *out, struct error *error)
{
    struct buffer object = {0};
    char key[CHECKPOINT_KEY_BYTES];
    t4_status status;

    checkpoint_key(key, name->term, name->revision, name->index);
    status = objectlog_fetch(c, key, OBJECT_TEXT_MAX, &object, error);
    if (status == T4_OK) {
        status = sha256_is(buffer_slice(&object), name->sha256)
                     ? checkpoint_decode(buffer_slice(&object), out)
                     : T4_E_CORRUPT;
        if (status != T4_OK)
            error_set(error, status,
                      "the object %s is not the one that the manifest lists", key);
    } else if (status == T4_E_NOTFOUND) {
        status = error_set(error, T4_E_CORRUPT,
                           "the object %s is gone, although the manifest lists it", key);
    }
    if (status == T4_E_CORRUPT)
        error_hint(error, LOST_OBJECT_HINT);
    buffer_free(&object);
    return status;
}

t4_status
objectlog_create(struct objectlog *c, const char *key, struct t4_slice body,
                 struct error *error)
{
    return objectlog_create_hashed(c, key, body, NULL, error);
}

t4_status
objectlog_create_hashed(struct objectlog *c, const char *key, struct t4_slice body,
                        const uint8_t *hash, struct error *error)
{
    struct buffer there = {0}; /* not the handle's, since several threads may call this */
    t4_status status = objectlog_put_new(c, key, body, hash, TRY, &there, error);

    buffer_free(&there);
    /* CORRUPT: a sealed store does not return the bytes of a damaged object. */
    if (status == T4_E_PRECONDITION || status == T4_E_CORRUPT)
        return error_set(error, T4_E_EXISTS,
                         "the object %s already exists in %s, with other content", key,
                         object_url(c->options.store));
    return status;
}

t4_status
objectlog_exchange(struct objectlog *c, const char *key, struct t4_slice old,
                   struct t4_slice body, struct error *error)
{
    struct tag tag;
    t4_status status =
        objectlog_get(c, key, OBJECT_TEXT_MAX, &c->object, &tag, TRY, error);

    if (status != T4_OK)
        return status;
    if (!slice_equal(buffer_slice(&c->object), old))
        return T4_E_PRECONDITION;
    return objectlog_put(c, key, body, &tag, is_same_body, &body, TRY, &c->object, NULL,
                         error);
}

t4_status
objectlog_replace(struct objectlog *c, const char *key, struct t4_slice body,
                  struct error *error)
{
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_ANY, .key = slice_str(key), .body = body};
    struct request r;

    begin(&r, c, TRY);
    return conclude(&r, object_put(c->options.store, &put, &r.policy, NULL, error), false,
                    error);
}

static t4_status
strike_if_listed(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct t4_slice *wanted = arg;

    if (slice_equal(key, *wanted))
        wanted->len = 0;
    return T4_OK;
}

t4_status
objectlog_fetch_version(struct objectlog *c, const char *key, size_t limit,
                        struct buffer *out, struct t4_object_info *version,
                        struct error *error)
{
    struct t4_slice unlisted = slice_str(key);
    struct tag tag = {0};
    t4_status status = objectlog_get(c, key, limit, out, &tag, TRY, error);

    *version = (struct t4_object_info){.size = sizeof *version};
    if (status == T4_E_NOTFOUND) {
        status = objectlog_list(c, key, "", strike_if_listed, &unlisted, error);
        if (status != T4_OK || unlisted.len > 0)
            return status == T4_OK ? T4_E_NOTFOUND : status;
    } else if (status == T4_E_CORRUPT) {
        status = objectlog_head(c, key, version, error);
        if (status != T4_OK)
            return status;
    } else if (status != T4_OK) {
        return status;
    }
    /* It may have been written between the two requests. */
    if (tag.length == 0)
        status = objectlog_get(c, key, limit, out, &tag, TRY, error);
    if (status == T4_E_NOTFOUND)
        return report_hidden(key, error);
    if (status == T4_OK) {
        version->tag_length = tag.length;
        memcpy(version->tag, tag.bytes, tag.length);
    }
    return status;
}

t4_status
objectlog_replace_version(struct objectlog *c, const char *key,
                          const struct t4_object_info *old, struct t4_slice body,
                          struct error *error)
{
    struct tag tag;
    t4_status status;

    /* A directory store cannot read the tag of a truncated file, so no server can swap it. */
    if (old != NULL && old->tag_length == 0)
        return objectlog_replace(c, key, body, error);
    if (old != NULL)
        keep_tag(&tag, old);
    status = objectlog_put(c, key, body, old != NULL ? &tag : NULL, is_same_body, &body,
                           TRY, &c->object, NULL, error);
    return status == T4_E_PRECONDITION
               ? error_set(error, status, "%s has changed meanwhile", key)
               : status;
}

bool
objectlog_would_list(struct objectlog *c, const char *key)
{
    return object_head(c->options.store, slice_str(key),
                       OBJECT_ONCE(c->options.timeout_ns), NULL,
                       &(struct error){0}) == T4_OK;
}

t4_status
objectlog_remove(struct objectlog *c, const struct t4_slice *keys, size_t n,
                 struct error *error)
{
    struct request r;

    begin(&r, c, TRY);
    return conclude(&r, object_remove(c->options.store, keys, n, &r.policy, error), false,
                    error);
}

/*
 * --- is this our own body?
 * -------------------------------------------------------------------
 */

bool
objectlog_is_my_lock(struct t4_slice object, void *put_id)
{
    struct lock_object l;

    return lock_decode(object, &l) == T4_OK &&
           memcmp(l.put_id, put_id, PUT_ID_BYTES) == 0;
}

bool
objectlog_is_my_manifest(struct t4_slice object, void *put_id)
{
    struct manifest_object m;

    return manifest_decode(object, &m) == T4_OK &&
           memcmp(m.put_id, put_id, PUT_ID_BYTES) == 0;
}

bool
objectlog_is_my_segment(struct t4_slice object, void *put_id)
{
    struct segment s;

    return segment_decode(object, &s) == T4_OK &&
           memcmp(s.put_id, put_id, PUT_ID_BYTES) == 0;
}

void
objectlog_new_put_id(struct objectlog *c, uint8_t id[PUT_ID_BYTES])
{
    c->options.env->random(c->options.env->state, id, PUT_ID_BYTES);
}

void
objectlog_stop(struct objectlog *c)
{
    mutex_lock(&c->lock);
    c->stop = true;
    condition_broadcast(&c->wake);
    mutex_unlock(&c->lock);
}
