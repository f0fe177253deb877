/*
 * object.c - makes calls to an object store: checks bounds before, and the contract
 * after.
 *
 * The plugin is trusted with the bytes, not with the protocol.  A listing out of order, a
 * short read without an error, or a status that does not say whether a put happened would
 * silently break the chain.  So they become errors that callers can handle (CORRUPT,
 * UNKNOWN).
 *
 * Entry points: the requests of object.h.  Runs on any thread; the only state that changes
 * is `cancelled`, the traits and that of clock.c.  retry.c decides when a try is repeated.
 *
 * Invariants:
 *  (1) a put that returns neither OK nor UNKNOWN had no effect, and will have none (but see
 *      may_arrive_twice for PRECONDITION)
 *  (2) a get that returns OK delivered exactly the bytes of the range
 *  (3) a list that returns OK delivered keys in strictly ascending order, all with the
 *      prefix and after `after`, however many pages and tries it took
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/encode.h"
#include "base/env/ending.h"
#include "base/env/env.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/slice.h"
#include "plugin/object/graft.h"
#include "plugin/object/object_int.h"
#include "plugin/object/redirect.h"
#include "plugin/store_requests.h"

#define SEAL_MAGIC "t4seal1\n" /* plugins/seal; must not be mistaken for damage */
#define MAX_BODY ((uint64_t)5 << 30)

const char *
object_url(const struct object_store *s)
{
    return object_current(s)->url;
}

void
object_cancel(struct object_store *s)
{
    __atomic_store_n(s->cancel, 1, __ATOMIC_RELEASE);
}

const struct t4_object_ops *
object_table(const struct object_store *s, struct t4_store **handle)
{
    s = object_current(s);
    *handle = s->layers[0].handle;
    return &s->layers[0].ops;
}

struct plugin *
object_plugin(const struct object_store *s, size_t i)
{
    return i < s->n_layers ? s->layers[i].plugin : NULL;
}

/* --- a call ------------------------------------------------------------------------- */

static struct t4_call
call_of(struct object_store *s, uint64_t timeout_ns, struct error *error)
{
    error_clear(error);
    if (timeout_ns == 0)
        timeout_ns = OBJECT_DEFAULT_TIMEOUT_NS;
    return (struct t4_call){.error = error,
                            .deadline_ns = posix_now_ns() + timeout_ns,
                            .renewal_ns = timeout_ns,
                            .cancelled = s->cancel,
                            .counts = &s->database->counts};
}

/* If the process ends, OpenSSL must stay usable until the plugin's call returns. */
static t4_status
begin_call(struct object_store *s, struct t4_call *call, uint32_t kind,
           struct t4_slice key, uint64_t bytes, int *turn)
{
    t4_status st = graft_check_time(s, call->error);

    if (st == T4_OK)
        st = guest_take_turn(s, call, kind, key, bytes, turn);
    if (st == T4_OK)
        ending_hold();
    return st;
}

static void
note_unsafe(struct object_store *s, const char *reason, const char *hint)
{
    struct store_traits *traits = traits_of(s);

    traits->unsafe_hint = hint != nullptr ? hint : "";
    if (atomic_exchange(&traits->unsafe_reason, reason) == nullptr)
        LOG_WARN("the object store is not safe for conditional writes", "url",
                 object_url(s), "reason", reason, "hint", traits->unsafe_hint, NULL);
}

bool
object_is_unsafe(const struct object_store *s, struct error *why)
{
    const struct store_traits *traits = traits_of(s);
    const char *reason = traits->unsafe_reason;

    if (reason == nullptr)
        return false;
    error_set(why, T4_E_UNSUPPORTED, "object store %s is not safe: %s", object_url(s),
              reason);
    error_hint(why, "%s", traits->unsafe_hint);
    return true;
}

static void
end_call(struct object_store *s, struct t4_call *call, uint32_t kind, int turn,
         t4_status result)
{
    ending_release();
    guest_end_turn(s, turn);
    store_requests_count_call(call, kind, result);
    if (call->unsafe_reason != nullptr)
        note_unsafe(s, call->unsafe_reason, call->unsafe_hint);
}

/* A plugin's lack of memory passes like an outage, which all callers know how to outlast. */
static t4_status
known(t4_status status)
{
    if (status == T4_E_NOMEM)
        return T4_E_UNAVAILABLE;
    return status <= T4_OK && status >= T4_E_IO ? status : T4_E_INTERNAL;
}

t4_status
object_blame(struct error *error, const char *scheme)
{
    error_wrap(error, "\"%s\"", scheme);
    error_cause(error, CAUSE_STORE);
    return error_prepend(error, OBJECT_ERROR_MARK);
}

/*
 * Reports what was attempted, then the plugin's own message or, without one, the status
 * in words.
 */
static t4_status
report(const struct object_store *s, struct error *error, t4_status status,
       const char *what, struct t4_slice key)
{
    if (error == NULL)
        return status;
    if (error->message[0] == '\0')
        error_set(error, status, "%s", status_text(status));
    error->status = status;
    error_wrap(error, "cannot %s \"%.*s%s\"", what, (int)(key.len < 160 ? key.len : 160),
               (const char *)key.data, key.len > 160 ? "..." : "");
    return object_blame(error, object_current(s)->layers[0].scheme);
}

/* --- bounds ------------------------------------------------------------------------- */

/* `part`: a prefix or an `after`, which may be empty, and may end within a character. */
static t4_status
check_key(struct t4_slice key, bool part, struct error *error)
{
    if ((key.len == 0 && !part) || key.len > MAX_KEY)
        return error_set(error, T4_E_INVALID,
                         "its key has %zu bytes; it must have 1 to %d", key.len, MAX_KEY);
    for (size_t i = 0; i < key.len;) {
        size_t n = utf8_length(key.data + i, key.len - i);

        if (n == 0 && part)
            return T4_OK;
        if (n == 0)
            return error_set(error, T4_E_INVALID,
                             "its key is not valid UTF-8 at byte %zu", i);
        if (key.data[i] < 0x20 || key.data[i] == 0x7f)
            return error_set(error, T4_E_INVALID,
                             "its key has a control character at byte %zu", i);
        i += n;
    }
    return T4_OK;
}

static t4_status
check_change(const struct object_store *s, struct t4_slice key, struct error *error)
{
    if (s->owner->is_read_only)
        return error_set(error, T4_E_DENIED, "this process only reads that store");
    return check_key(key, false, error);
}

static t4_status
check_put(const struct object_store *s, const struct t4_put *put, struct error *error)
{
    t4_status st = check_change(s, put->key, error);

    if (st != T4_OK)
        return st;
    if (put->body.len > MAX_BODY)
        return error_set(error, T4_E_INVALID,
                         "its body of %zu bytes is larger than 5 GiB", put->body.len);
    switch (put->condition) {
    case T4_PUT_ANY: return T4_OK;
    case T4_PUT_IF_ABSENT:
        if (!(s->caps & T4_OBJECT_IF_ABSENT))
            return error_set(error, T4_E_UNSUPPORTED,
                             "the store does not support create-if-absent");
        return T4_OK;
    case T4_PUT_IF_MATCH:
        if (!(s->caps & T4_OBJECT_IF_MATCH))
            return error_set(error, T4_E_UNSUPPORTED,
                             "the store does not support if-match");
        if (put->if_match.len == 0 || put->if_match.len > T4_TAG_MAX)
            return error_set(error, T4_E_INVALID,
                             "its if-match tag has %zu bytes; it must have 1 to %d",
                             put->if_match.len, T4_TAG_MAX);
        return T4_OK;
    }
    return error_set(error, T4_E_INVALID, "condition %u is unknown", put->condition);
}

/*
 * Checks what a plugin said about an object; a tag out of bounds could not be used later.
 */
static bool
info_is_good(const struct t4_object_info *info)
{
    return info->tag_length > 0 && info->tag_length <= T4_TAG_MAX;
}

static void
info_init(struct t4_object_info *info)
{
    memset(info, 0, sizeof *info);
    info->size = sizeof *info;
}

/* --- put ---------------------------------------------------------------------------- */

/* Invariant (1). */
static t4_status
put_status(t4_status st)
{
    switch (st) {
    case T4_OK:
    case T4_E_PRECONDITION:
    case T4_E_BUSY:
    case T4_E_TIMEOUT:
    case T4_E_CANCELLED:
    case T4_E_UNAVAILABLE:
    case T4_E_DENIED:
    case T4_E_INVALID:
    case T4_E_NOSPACE:
    case T4_E_UNSUPPORTED: return st;
    }
    return T4_E_UNKNOWN;
}

void
object_limit_puts(struct object_store *s, uint64_t (*room)(void *arg), void *arg)
{
    s->room = room;
    s->room_arg = arg;
}

void
object_guard_puts(struct object_store *s, object_guard_fn *guard, void *arg)
{
    s->guard = guard;
    s->guard_arg = arg;
}

t4_status
object_put(struct object_store *s, const struct t4_put *put,
           const struct object_policy *policy, struct t4_object_info *info,
           struct error *error)
{
    return object_put_hashed(s, put, NULL, policy, info, error);
}

/*
 * Other plugins get their tags exactly as they gave them.  So does a detour, which makes puts of
 * its own.  "" stays too, because a store may take an empty header for no condition at all.
 */
static bool
may_lose_quotes(const struct object_store *s, struct t4_slice tag)
{
    return tag.len > 2 && tag.data[0] == '"' && tag.data[tag.len - 1] == '"' &&
           object_detour_of(s) == nullptr && object_url_names(object_url(s), "s3", 2);
}

static struct t4_slice
tag_in_form(const struct object_store *s, struct t4_slice tag, enum tag_form form)
{
    return form == TAGS_BARE && may_lose_quotes(s, tag)
               ? slice_of(tag.data + 1, tag.len - 2)
               : tag;
}

struct t4_slice
object_tag_to_send(const struct object_store *s, struct t4_slice tag)
{
    return tag_in_form(s, tag, traits_of(s)->tags);
}

static t4_status
put_once(struct object_store *s, const struct t4_put *put, enum tag_form form,
         const uint8_t *sha256, uint64_t timeout_ns, struct t4_object_info *info,
         struct error *error)
{
    struct t4_call call = call_of(s, timeout_ns, error);
    struct store_traits *traits = traits_of(s);
    struct layer *l = object_first_layer(s);
    uint64_t sent_ns = env_now_ns(s->env);
    struct t4_object_info own;
    struct t4_put placed = *put;
    char room[VIEW_KEY_BYTES];
    int turn;
    t4_status st = check_put(s, put, error);

    if (st == T4_OK && s->room != NULL && put->body.len > s->room(s->room_arg))
        st = error_set(error, T4_E_NOSPACE,
                       "the remaining disk space is kept for deletes");
    if (st == T4_OK && s->guard != NULL)
        st = s->guard(s->guard_arg, error);
    if (st == T4_OK)
        st = begin_call(s, &call, T4_REQUEST_PUT, put->key, put->body.len, &turn);
    if (st != T4_OK)
        return report(s, error, st, "put", put->key);
    placed.key = view_key(s->prefix, put->key, room);
    if (put->condition == T4_PUT_IF_MATCH)
        placed.if_match = tag_in_form(s, put->if_match, form);
    call.body = put->body;
    call.sha256 = sha256;
    info_init(&own);
    st = put_status(l->ops.put(l->handle, &call, &placed, &own));
    end_call(s, &call, T4_REQUEST_PUT, turn, st);
    object_note_date(s, own.date_ms, sent_ns);
    if (st == T4_OK && !info_is_good(&own))
        st = error_set(error, T4_E_UNKNOWN, "the store's answer has a tag of %u bytes",
                       own.tag_length);
    if (st != T4_OK)
        return report(s, error, st, "put", put->key);
    if (form != TAGS_BARE && put->condition == T4_PUT_IF_MATCH &&
        may_lose_quotes(s, put->if_match))
        atomic_compare_exchange_strong(&traits->tags, &(enum tag_form){TAGS_UNKNOWN},
                                       TAGS_QUOTED);
    if (info != NULL)
        *info = own;
    return T4_OK;
}

/*
 * The store has refused a tag in quotes, and has never accepted one.  If the object still has that
 * tag, the quotes may be the cause.  We cannot simply try without them, because a store might
 * ignore such a tag and overwrite the object.  So the probe decides, on its scratch objects.
 *
 * Returns OK if the put should be sent again.  Any other status says that it was not done.
 */
static t4_status
explain_refusal(struct object_store *s, const struct t4_put *put, uint64_t timeout_ns,
                struct error *error)
{
    struct t4_object_info now;
    struct error why = {};
    enum store_flaw flaw;
    t4_status st = object_head(s, put->key, OBJECT_ONCE(timeout_ns), &now, &why);

    if (st == T4_E_NOTFOUND ||
        (st == T4_OK && !slice_equal(slice_of(now.tag, now.tag_length), put->if_match)))
        return T4_E_PRECONDITION;
    if (st == T4_OK && traits_of(s)->tags == TAGS_UNKNOWN)
        st = probe_now(s, slice_str(PROBE_PREFIX), &flaw, &why);
    if (traits_of(s)->tags == TAGS_BARE)
        return T4_OK;
    if (st == T4_OK || traits_of(s)->tags == TAGS_QUOTED)
        return T4_E_PRECONDITION;
    why.status = put_status(st) == T4_E_UNKNOWN ? T4_E_UNAVAILABLE : st;
    if (error != nullptr)
        *error = why;
    return why.status;
}

/* One try.  With TAGS_UNKNOWN it uses the form that the store wants, and finds that out if need be. */
static t4_status
try_put(struct object_store *s, const struct t4_put *put, enum tag_form form,
        const uint8_t *sha256, uint64_t timeout_ns, struct t4_object_info *info,
        struct error *error)
{
    t4_status st;

    if (form == TAGS_UNKNOWN)
        form = traits_of(s)->tags;
    st = put_once(s, put, form, sha256, timeout_ns, info, error);
    if (st == T4_E_PRECONDITION && form == TAGS_UNKNOWN &&
        put->condition == T4_PUT_IF_MATCH && may_lose_quotes(s, put->if_match) &&
        (st = explain_refusal(s, put, timeout_ns, error)) == T4_OK)
        st = put_once(s, put, traits_of(s)->tags, sha256, timeout_ns, info, error);
    return st;
}

static t4_status
put_with_retries(struct object_store *s, const struct t4_put *put, enum tag_form form,
                 const uint8_t *sha256, const struct object_policy *policy,
                 struct t4_object_info *info, struct error *error)
{
    struct retry r = retry_begin(policy);
    bool is_open = false; /* a try may have had its effect, or may still have it */
    t4_status st;

    do {
        st = try_put(s, put, form, sha256, r.policy.timeout_ns, info, error);
        is_open |= st == T4_E_UNKNOWN;
    } while ((!is_open || r.policy.may_arrive_twice) && retry_again(s, &r, st, error));
    if (!is_open || st == T4_OK || st == T4_E_PRECONDITION)
        return st;
    if (error != NULL) /* invariant (1): a later refusal settles nothing */
        error->status = T4_E_UNKNOWN;
    return T4_E_UNKNOWN;
}

t4_status
object_put_hashed(struct object_store *s, const struct t4_put *put, const uint8_t *sha256,
                  const struct object_policy *policy, struct t4_object_info *info,
                  struct error *error)
{
    return put_with_retries(s, put, TAGS_UNKNOWN, sha256, policy, info, error);
}

t4_status
object_put_in_form(struct object_store *s, const struct t4_put *put, enum tag_form form,
                   const struct object_policy *policy, struct t4_object_info *info,
                   struct error *error)
{
    ASSERT(form != TAGS_UNKNOWN);
    return put_with_retries(s, put, form, nullptr, policy, info, error);
}

/* --- get and head ------------------------------------------------------------------- */

struct collector {
    struct buffer *out;
    size_t start, limit;
    bool overflow;
};

static t4_status
collect(void *arg, struct t4_slice part)
{
    struct collector *c = arg;

    if (part.len > c->limit - (c->out->len - c->start)) {
        c->overflow = true;
        return T4_E_CORRUPT;
    }
    buffer_append_slice(c->out, part);
    return T4_OK;
}

t4_status
object_get(struct object_store *s, struct t4_slice key, uint64_t offset, uint64_t length,
           size_t limit, const struct object_policy *policy, struct buffer *out,
           struct t4_object_info *info, struct error *error)
{
    bool is_whole = offset == 0 && length == T4_TO_THE_END;
    size_t before = out->len;
    t4_status status = T4_OK;

    if (!is_whole || !ahead_take(s, key, limit, out, info)) {
        struct retry r = retry_begin(policy);

        do
            status = object_get_now(s, key, offset, length, limit, r.policy.timeout_ns,
                                    out, info, error);
        while (retry_again(s, &r, status, error));
    }
    if (is_whole && status == T4_OK)
        s->ahead.last_bytes = out->len - before;
    return status;
}

/* One try of a get, or of a head if `out` is NULL. */
struct read {
    struct t4_slice name; /* the caller's key */
    uint64_t offset, length, timeout_ns;
    size_t limit;
    struct buffer *out;
    struct t4_object_info *info;
};

/* The request counts as one of `s`, but goes to the plugins of `from`. */
static t4_status
get_from(struct object_store *s, struct object_store *from, struct t4_slice key,
         const struct read *r, struct error *error)
{
    struct t4_call call = call_of(s, r->timeout_ns, error);
    struct buffer *out = r->out;
    struct collector c = {.out = out, .start = out->len, .limit = r->limit};
    struct layer *l = object_first_layer(from);
    uint64_t sent_ns = env_now_ns(s->env), offset = r->offset, expected;
    struct t4_object_info own;
    int turn;
    t4_status st = begin_call(s, &call, T4_REQUEST_GET, r->name, 0, &turn);

    if (st != T4_OK)
        return report(from, error, st, "get", key);
    info_init(&own);
    st = known(l->ops.get(l->handle, &call, key, offset, r->length, collect, &c, &own));
    end_call(s, &call, T4_REQUEST_GET, turn, st);
    object_note_date(from, own.date_ms, sent_ns);
    /* collect() has stopped the call then, and the plugin's status only reflects that. */
    if (c.overflow)
        st = error_set(error, T4_E_CORRUPT, "it is larger than the expected %zu bytes",
                       r->limit);
    if (st == T4_OK && !info_is_good(&own))
        st = error_set(error, T4_E_INTERNAL, "the store's answer has a tag of %u bytes",
                       own.tag_length);
    expected = offset < own.length ? own.length - offset : 0;
    if (expected > r->length)
        expected = r->length;
    if (st == T4_OK && out->len - c.start != expected) /* invariant (2) */
        st = error_set(error, T4_E_CORRUPT, "%zu bytes arrived instead of %llu",
                       out->len - c.start, (unsigned long long)expected);
    if (st == T4_OK && offset == 0 && expected > 0 &&
        slice_has_prefix(slice_of(out->data + c.start, expected),
                         slice_str(SEAL_MAGIC))) {
        st = error_set(error, T4_E_INVALID, "it is sealed");
        error_hint(error, "give its keys with --object-store-encryption-key-file; in a "
                          "command with two stores, also write seal+ before its URL");
    }
    if (st != T4_OK) {
        out->len = c.start;
        return report(from, error, st, "get", key);
    }
    if (r->info != NULL)
        *r->info = own;
    return T4_OK;
}

static t4_status
head_from(struct object_store *s, struct object_store *from, struct t4_slice key,
          const struct read *r, struct error *error)
{
    struct t4_call call = call_of(s, r->timeout_ns, error);
    struct layer *l = object_first_layer(from);
    uint64_t sent_ns = env_now_ns(s->env);
    struct t4_object_info own;
    int turn;
    t4_status st = begin_call(s, &call, T4_REQUEST_HEAD, r->name, 0, &turn);

    if (st != T4_OK)
        return report(from, error, st, "examine", key);
    info_init(&own);
    st = known(l->ops.head(l->handle, &call, key, &own));
    end_call(s, &call, T4_REQUEST_HEAD, turn, st);
    object_note_date(from, own.date_ms, sent_ns);
    if (st == T4_OK && !info_is_good(&own))
        st = error_set(error, T4_E_INTERNAL, "the store's answer has a tag of %u bytes",
                       own.tag_length);
    if (st != T4_OK)
        return report(from, error, st, "examine", key);
    if (r->info != NULL)
        *r->info = own;
    return T4_OK;
}

/* Finds the store and the folder that have the object. */
static t4_status
read_once(struct object_store *s, const struct read *r, struct error *error)
{
    struct object_store *parent;
    struct t4_slice key = r->name;
    char room[VIEW_KEY_BYTES];
    t4_status st;

    error_clear(error);
    st = check_key(key, false, error);
    if (st == T4_OK && object_is_graft(s)) {
        struct read limited = *r;

        parent = graft_locate(s, key, &limited.limit);
        return parent != NULL
                   ? read_once(parent, r, error)
                   : (r->out != NULL ? get_from : head_from)(s, s, key, &limited, error);
    }
    if (st == T4_OK)
        st = view_locate(s, &key, room, error);
    if (st != T4_OK)
        return report(s, error, st, r->out != NULL ? "get" : "examine", key);
    st = (r->out != NULL ? get_from : head_from)(s, s, key, r, error);
    if (st != T4_E_NOTFOUND ||
        (st = parent_locate(s, &key, room, r->timeout_ns, &parent, error)) != T4_OK)
        return st;
    st = (r->out != NULL ? get_from : head_from)(s, parent, key, r, error);
    return st == T4_OK ? st : parent_explain(s, st, r->timeout_ns, error);
}

t4_status
object_get_now(struct object_store *s, struct t4_slice key, uint64_t offset,
               uint64_t length, size_t limit, uint64_t timeout_ns, struct buffer *out,
               struct t4_object_info *info, struct error *error)
{
    return read_once(s, &(struct read){key, offset, length, timeout_ns, limit, out, info},
                     error);
}

t4_status
object_head(struct object_store *s, struct t4_slice key,
            const struct object_policy *policy, struct t4_object_info *info,
            struct error *error)
{
    struct retry r = retry_begin(policy);
    t4_status st;

    do
        st = read_once(
            s,
            &(struct read){.name = key, .timeout_ns = r.policy.timeout_ns, .info = info},
            error);
    while (retry_again(s, &r, st, error));
    return st;
}

/* --- remove and list ---------------------------------------------------------------- */

static t4_status
remove_once(struct object_store *s, const struct t4_slice *keys, size_t n,
            uint64_t timeout_ns, struct error *error)
{
    struct t4_call call = call_of(s, timeout_ns, error);
    struct layer *l = object_first_layer(s);
    char(*room)[VIEW_KEY_BYTES];
    struct t4_slice *placed;
    int turn;
    t4_status st;

    for (size_t i = 0; i < n; i++) {
        st = check_change(s, keys[i], error);
        if (st != T4_OK)
            return report(s, error, st, "remove", keys[i]);
    }
    if (n == 0)
        return T4_OK;
    st = begin_call(s, &call, T4_REQUEST_DELETE, keys[0], 0, &turn);
    if (st != T4_OK)
        return report(s, error, st, "remove", keys[0]);
    room = mem_alloc(n * sizeof *room);
    placed = mem_alloc(n * sizeof *placed);
    for (size_t i = 0; i < n; i++)
        placed[i] = view_key(s->prefix, keys[i], room[i]);
    st = known(l->ops.remove(l->handle, &call, placed, n));
    end_call(s, &call, T4_REQUEST_DELETE, turn, st);
    mem_free(placed);
    mem_free(room);
    return st == T4_OK ? T4_OK : report(s, error, st, "remove", keys[0]);
}

t4_status
object_remove(struct object_store *s, const struct t4_slice *keys, size_t n,
              const struct object_policy *policy, struct error *error)
{
    struct retry r = retry_begin(policy);
    t4_status st;

    do
        st = remove_once(s, keys, n, r.policy.timeout_ns, error);
    while (retry_again(s, &r, st, error));
    return st;
}

struct listing {
    struct t4_slice prefix;
    size_t hidden;   /* the length of a view's folder */
    uint32_t wanted; /* keys that fn still takes, or OBJECT_ALL */
    uint32_t page;   /* keys that each request asks for */
    uint32_t left;   /* of those, in this request */
    t4_list_fn *fn;
    void *arg;
    t4_status refusal; /* fn's error */
    uint8_t last[VIEW_KEY_BYTES];
    size_t last_length;
    const char *wrong; /* how the plugin broke the contract */
};

/*
 * Invariant (3).  An empty tag is accepted: nobody uses tags from a listing, and some
 * stores (versitygw) list an object just before it has one.
 */
static t4_status
check_listed(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct listing *g = arg;
    t4_status st;

    if (key.len == 0 || key.len > MAX_KEY)
        g->wrong = "a key of invalid length";
    else if (!slice_has_prefix(key, g->prefix))
        g->wrong = "a key without the prefix";
    else if (slice_compare(key, slice_of(g->last, g->last_length)) <= 0)
        g->wrong = "keys out of order";
    else if (g->left == 0)
        g->wrong = "more keys than requested";
    else if (info->tag_length > T4_TAG_MAX)
        g->wrong = "an object with an invalid tag";
    if (g->wrong != NULL)
        return T4_E_CORRUPT;
    memcpy(g->last, key.data, key.len);
    g->last_length = key.len;
    g->left--;
    key = slice_of(key.data + g->hidden, key.len - g->hidden);
    if (key.len == 0 || g->wanted == 0)
        return T4_OK;
    g->wanted -= g->wanted != OBJECT_ALL;
    st = g->fn(g->arg, key, info);
    if (st == OBJECT_ENOUGH) /* ending the request early would cost its connection */
        g->wanted = 0;
    else
        g->refusal = st;
    return g->refusal;
}

/* Asks for the page after the last key that has arrived, be it from a try that then failed. */
static t4_status
list_once(struct object_store *s, struct t4_slice prefix, struct listing *g,
          uint64_t timeout_ns, struct error *error)
{
    struct t4_call call = call_of(s, timeout_ns, error);
    struct layer *l = object_first_layer(s);
    uint8_t after[sizeof g->last];
    int turn;
    t4_status st = begin_call(s, &call, T4_REQUEST_LIST, prefix, 0, &turn);

    ASSERT(g->refusal == T4_OK && g->wrong == NULL);
    if (st != T4_OK)
        return report(s, error, st, "list", prefix);
    memcpy(after, g->last, g->last_length);
    g->left = g->page;
    st = known(l->ops.list(l->handle, &call, g->prefix, slice_of(after, g->last_length),
                           g->page, check_listed, g));
    end_call(s, &call, T4_REQUEST_LIST, turn, st);
    if (g->refusal != T4_OK)
        st = known(g->refusal);

    if (g->wrong != NULL)
        st = error_set(error, T4_E_CORRUPT, "the store returned %s", g->wrong);
    return st == T4_OK ? T4_OK : report(s, error, st, "list", g->prefix);
}

t4_status
object_list(struct object_store *s, struct t4_slice prefix, struct t4_slice after,
            uint32_t max, const struct object_policy *policy, t4_list_fn *fn, void *arg,
            struct error *error)
{
    struct listing g = {.hidden = strlen(s->prefix),
                        .wanted = max,
                        .page = max == OBJECT_ALL ? OBJECT_PAGE : max,
                        .fn = fn,
                        .arg = arg};
    char prefix_room[VIEW_KEY_BYTES], after_room[VIEW_KEY_BYTES];
    t4_status st;

    error_clear(error);
    if ((st = check_key(prefix, true, error)) != T4_OK ||
        (st = check_key(after, true, error)) != T4_OK)
        return report(s, error, st, "list", prefix);
    g.prefix = view_key(s->prefix, prefix, prefix_room);
    if (after.len > 0) { /* as if that had been listed last */
        after = view_key(s->prefix, after, after_room);
        memcpy(g.last, after.data, after.len);
        g.last_length = after.len;
    }
    while (st == T4_OK && g.wanted > 0 && g.left == 0) {
        struct retry r = retry_begin(policy);

        /* After keys out of order, going on from the last one could skip others. */
        do
            st = list_once(s, prefix, &g, r.policy.timeout_ns, error);
        while (g.refusal == T4_OK && g.wrong == NULL && retry_again(s, &r, st, error));
    }
    return st;
}

t4_status
object_note_any(void *found, struct t4_slice, const struct t4_object_info *)
{
    *(bool *)found = true;
    return OBJECT_ENOUGH;
}

static t4_status
add_to_page(void *cursor, struct t4_slice key, const struct t4_object_info *info)
{
    struct object_cursor *c = cursor;

    buffer_append_counted(&c->page, key);
    buffer_append_u64(&c->page, info->length);
    buffer_append_counted(&c->page, slice_of(info->tag, info->tag_length));
    c->n++;
    return T4_OK;
}

t4_status
object_cursor_next(struct object_cursor *c, const struct object_policy *policy,
                   struct error *error)
{
    t4_status status = T4_OK;
    struct byte_reader r;

    if (c->at == c->page.len && (c->n == 0 || c->n == OBJECT_PAGE)) {
        c->at = c->n = c->page.len = 0;
        status = object_list(c->store, c->prefix, buffer_slice(&c->key), OBJECT_PAGE,
                             policy, add_to_page, c, error);
    }
    c->has_ended = status != T4_OK || c->at == c->page.len;
    if (c->has_ended)
        return status;
    r = reader_of(slice_of(c->page.data + c->at, c->page.len - c->at));
    buffer_assign(&c->key, reader_counted(&r));
    c->bytes = reader_u64(&r);
    c->tag = reader_counted(&r);
    c->at = c->page.len - reader_left(&r);
    return T4_OK;
}

void
object_cursor_free(struct object_cursor *c)
{
    buffer_free(&c->key);
    buffer_free(&c->page);
}

t4_status
object_listing_lacks(const struct object_store *s, const char *key, struct error *error)
{
    error_set(error, T4_E_INVALID, "the listing of %s is incomplete: it lacks %s",
              object_url(s), key);
    error_hint(
        error,
        "in a versioned bucket, purge the deleted objects; then run the command again");
    return T4_E_INVALID;
}
