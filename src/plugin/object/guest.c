/*
 * guest.c - see guest.h.
 *
 *   seal       a handle for each guest, so that seal/names lies in the guest's prefix
 *   prefix     this file: puts the guest's path before every key
 *   s3         one handle for the whole bucket, with its connections and credentials
 *
 * Only in a bucket is a longer URL the same as a longer key.  In any other store, such as a
 * directory, each guest opens the plugin at its own URL.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "plugin/object/guest.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>

#include "base/memory.h"
#include "base/units.h"
#include "plugin/object/object_int.h"
#include "plugin/object/seal.h"

#define PATH_MAX_BYTES 512u
#define PLAIN "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-/"

/* The less urgent leave room for the more urgent, in the server and in each database. */
static const struct gate_class classes[] = {
    [URGENCY_LOCK] = {128, 128, 10},
    [URGENCY_COMMIT] = {112, 112, 8},
    [URGENCY_FETCH] = {96, 96, 7},
    [URGENCY_BACKGROUND] = {96, 32, 4},
};

struct object_host {
    struct object_store *own; /* [const] */
    const char *plugin_dir;   /* [const] */
    object_ranker *rank;      /* [const] */
    struct gate gate;
    struct mutex opening; /* held while the bucket is opened */
    struct layer bucket;  /* [opening] no handle until the first guest needs it */
};

struct object_host *
object_host(struct object_store *own, const char *plugin_dir, object_ranker *rank)
{
    struct object_store *owner = object_current(own->owner);
    struct object_host *h = owner->guests, *first = NULL;

    if (h != NULL)
        return h;
    h = mem_zalloc(sizeof *h);
    h->own = owner;
    h->plugin_dir = plugin_dir;
    h->rank = rank;
    gate_init(&h->gate, classes, sizeof classes / sizeof classes[0]);
    mutex_init(&h->opening);
    if (atomic_compare_exchange_strong(&h->own->guests, &first, h))
        return h;
    guest_free_host(h);
    return first;
}

void
guest_free_host(struct object_host *h)
{
    if (h == NULL)
        return;
    if (h->bucket.handle != NULL)
        h->bucket.ops.close(h->bucket.handle);
    mutex_destroy(&h->opening);
    gate_destroy(&h->gate);
    mem_free(h);
}

/* --- a prefix of the bucket --------------------------------------------------------- */

struct prefixed {
    const struct layer *bucket;
    char path[PATH_MAX_BYTES + 2]; /* ends with a slash */
};

static const struct prefixed *
prefixed_of(const struct t4_store *handle)
{
    return (const struct prefixed *)(const void *)handle;
}

static struct t4_slice
place(const struct prefixed *p, struct t4_slice key, struct buffer *room)
{
    buffer_append_slice(room, slice_str(p->path));
    buffer_append_slice(room, key);
    return buffer_slice(room);
}

static t4_status
prefixed_put(struct t4_store *handle, struct t4_call *call, const struct t4_put *put,
             struct t4_object_info *info)
{
    const struct prefixed *p = prefixed_of(handle);
    struct t4_put placed = *put;
    struct buffer room = {0};
    t4_status st;

    placed.key = place(p, put->key, &room);
    st = p->bucket->ops.put(p->bucket->handle, call, &placed, info);
    buffer_free(&room);
    return st;
}

static t4_status
prefixed_get(struct t4_store *handle, struct t4_call *call, struct t4_slice key,
             uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
             struct t4_object_info *info)
{
    const struct prefixed *p = prefixed_of(handle);
    struct buffer room = {0};
    t4_status st = p->bucket->ops.get(p->bucket->handle, call, place(p, key, &room),
                                      offset, length, sink, arg, info);

    buffer_free(&room);
    return st;
}

static t4_status
prefixed_head(struct t4_store *handle, struct t4_call *call, struct t4_slice key,
              struct t4_object_info *info)
{
    const struct prefixed *p = prefixed_of(handle);
    struct buffer room = {0};
    t4_status st =
        p->bucket->ops.head(p->bucket->handle, call, place(p, key, &room), info);

    buffer_free(&room);
    return st;
}

static t4_status
prefixed_remove(struct t4_store *handle, struct t4_call *call,
                const struct t4_slice *keys, size_t n)
{
    const struct prefixed *p = prefixed_of(handle);
    struct buffer *room = mem_zalloc((n + 1) * sizeof *room);
    struct t4_slice *placed = mem_zalloc((n + 1) * sizeof *placed);
    t4_status st;

    for (size_t i = 0; i < n; i++)
        placed[i] = place(p, keys[i], &room[i]);
    st = p->bucket->ops.remove(p->bucket->handle, call, placed, n);
    for (size_t i = 0; i < n; i++)
        buffer_free(&room[i]);
    mem_free(placed);
    mem_free(room);
    return st;
}

struct listing {
    struct t4_slice path;
    t4_list_fn *fn;
    void *arg;
};

/* Some consoles create an empty object for each folder. */
static t4_status
list_one(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    const struct listing *g = arg;

    if (!slice_has_prefix(key, g->path))
        return T4_E_CORRUPT;
    key = slice_of(key.data + g->path.len, key.len - g->path.len);
    return key.len > 0 ? g->fn(g->arg, key, info) : T4_OK;
}

static t4_status
prefixed_list(struct t4_store *handle, struct t4_call *call, struct t4_slice prefix,
              struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    const struct prefixed *p = prefixed_of(handle);
    struct listing g = {slice_str(p->path), fn, arg};
    struct buffer prefix_room = {0}, after_room = {0};
    t4_status st;

    if (after.len > 0 || prefix.len == 0) /* so that such an object takes no place */
        after = place(p, after, &after_room);
    st = p->bucket->ops.list(p->bucket->handle, call, place(p, prefix, &prefix_room),
                             after, max, list_one, &g);
    buffer_free(&prefix_room);
    buffer_free(&after_room);
    return st;
}

static void
prefixed_close(struct t4_store *handle)
{
    mem_free(handle);
}

/* --- opening ------------------------------------------------------------------------ */

static const char *
location_of(const char *url)
{
    return strstr(url, "://") + 3;
}

/* The length of "bucket" or "account/container" in a location.  0: the store has no buckets. */
static size_t
bucket_length(const char *scheme, const char *location)
{
    size_t n = strcspn(location, "/");

    if (strcmp(scheme, "az") == 0 && location[n] == '/')
        return n + 1 + strcspn(location + n + 1, "/");
    return strcmp(scheme, "s3") == 0 || strcmp(scheme, "gs") == 0 ? n : 0;
}

/* The same bucket, or the same parent directory.  One probe is good for all of that. */
static bool
is_near(const struct object_store *own, const char *location)
{
    const char *ours = location_of(own->url);
    size_t n = bucket_length(own->layers[own->n_layers - 1].scheme, ours);

    if (n == 0 && strrchr(ours, '/') != NULL)
        n = (size_t)(strrchr(ours, '/') - ours);
    return n > 0 && strncmp(location, ours, n) == 0 && location[n] == '/';
}

static bool
is_within(const char *inner, const char *outer)
{
    size_t n = strlen(outer);

    while (n > 0 && outer[n - 1] == '/')
        n--;
    return strncmp(inner, outer, n) == 0 && (inner[n] == '/' || inner[n] == '\0');
}

static bool
has_dots(const char *location)
{
    for (const char *p = location; (p = strstr(p, "/.")) != NULL; p++)
        if (strcspn(p + 1, "/") == strspn(p + 1, ".") && strspn(p + 1, ".") <= 2)
            return true;
    return false;
}

static t4_status
check_url(const struct object_store *own, const char *url, bool has_key, const char *verb,
          struct error *error)
{
    struct object_store given = {0};
    const char *scheme = own->layers[own->n_layers - 1].scheme, *why = NULL;
    t4_status st = open_read_url(&given, url, error);

    if (st != T4_OK)
        return st;
    if (strcmp(given.layers[given.n_layers - 1].scheme, scheme) != 0)
        why = "it is in another kind of store than the server's own";
    else if (strchr(url, '?') != NULL || has_dots(location_of(url)))
        why = "its URL has parameters, or . or .. in its path";
    else if (object_url_is_branch(url))
        why = "it is a branch";
    else if (is_within(location_of(url), location_of(own->url)) ||
             is_within(location_of(own->url), location_of(url)))
        why = "it overlaps the server's own database";
    else if (!has_key && seal_covers(url) && !seal_covers(own->url))
        why = "it is sealed, but neither it nor the server has a key";
    if (why == NULL)
        return T4_OK;
    return error_set(error, T4_E_INVALID, "cannot %s %.*s: %s", verb,
                     (int)strcspn(url, "?"), url, why);
}

/* Returns the layer that has the key file's plugin, or NULL. */
static struct layer *
copy_layers(struct object_store *s, const struct object_store *own, bool has_key)
{
    struct layer *sealing = NULL;

    if (has_key && !seal_covers(own->url) && own->n_layers < OBJECT_MAX_LAYERS)
        s->layers[s->n_layers++] = (struct layer){.scheme = "seal"};
    for (size_t i = 0; i < own->n_layers; i++) {
        s->layers[s->n_layers] = own->layers[i];
        s->layers[s->n_layers].handle = NULL;
        s->layers[s->n_layers++].is_borrowed = true;
    }
    for (size_t i = 0; has_key && sealing == NULL && i < s->n_layers; i++)
        if (strcmp(s->layers[i].scheme, "seal") == 0) {
            sealing = &s->layers[i];
            *sealing = (struct layer){.scheme = "seal"};
        }
    return sealing;
}

/* The schemes from layer `first` on, the location, and perhaps the server's parameters. */
static char *
url_from(const struct object_store *s, size_t first, struct t4_slice location,
         const char *query)
{
    struct buffer url = {0};
    char *copy;

    for (size_t i = first; i < s->n_layers; i++)
        buffer_printf(&url, "%s%s", s->layers[i].scheme,
                      i + 1 < s->n_layers ? "+" : "://");
    buffer_append_slice(&url, location);
    buffer_append(&url, query, strlen(query) + 1);
    copy = mem_strdup((const char *)url.data);
    buffer_free(&url);
    return copy;
}

static t4_status
open_prefix(struct object_host *h, struct object_store *s, struct t4_slice location,
            size_t bucket, struct error *error)
{
    struct layer *l = &s->layers[s->n_layers - 1];
    char *url =
        url_from(s, s->n_layers - 1, slice_of(location.data, bucket), h->own->query);
    struct prefixed *p;
    t4_status st = T4_OK;

    mutex_lock(&h->opening);
    if (h->bucket.handle == NULL) {
        h->bucket = *l;
        st = open_handle(&h->bucket, NULL, url, h->own->cancel, error);
    }
    mutex_unlock(&h->opening);
    mem_free(url);
    if (st != T4_OK)
        return st;
    p = mem_alloc(sizeof *p);
    p->bucket = &h->bucket;
    snprintf(p->path, sizeof p->path, "%.*s/", (int)(location.len - bucket - 1),
             (const char *)location.data + bucket + 1);
    l->handle = (struct t4_store *)(void *)p;
    l->ops.put = prefixed_put;
    l->ops.get = prefixed_get;
    l->ops.head = prefixed_head;
    l->ops.remove = prefixed_remove;
    l->ops.list = prefixed_list;
    l->ops.close = prefixed_close;
    return T4_OK;
}

/* Opens the outer `n` layers, from the inside out. */
static t4_status
open_handles(struct object_store *s, size_t n, struct t4_slice location,
             const char *query, struct error *error)
{
    size_t last = s->n_layers - 1;
    t4_status st = T4_OK;

    for (size_t i = n; st == T4_OK && i-- > 0;) {
        char *url = url_from(s, i == last ? i : i + 1, location, query);

        st = open_handle(&s->layers[i], i == last ? NULL : &s->layers[i + 1], url,
                         s->cancel, error);
        mem_free(url);
    }
    return st;
}

static struct t4_slice
trimmed_location(const char *url)
{
    struct t4_slice location = slice_str(location_of(url));

    while (location.len > 1 && location.data[location.len - 1] == '/')
        location.len--;
    return location;
}

static t4_status
open_layers(struct object_host *h, struct object_store *s, struct t4_slice location,
            struct error *error)
{
    const char *text = (const char *)location.data;
    size_t last = s->n_layers - 1, bucket = bucket_length(s->layers[last].scheme, text);
    bool is_prefix = bucket > 0 && is_near(h->own, text) && location.len > bucket + 1 &&
                     location.len - bucket <= PATH_MAX_BYTES &&
                     strspn(text, PLAIN) >= location.len && strstr(text, "//") == NULL;
    t4_status st = is_prefix ? open_prefix(h, s, location, bucket, error) : T4_OK;

    return st == T4_OK
               ? open_handles(s, s->n_layers - is_prefix, location, h->own->query, error)
               : st;
}

t4_status
guest_open_alike(struct object_store *beside, const char *url, struct object_store **out,
                 struct error *error)
{
    const struct object_store *own = object_current(beside->owner);
    t4_status st = check_url(own, url, false, "read", error);
    struct object_store *s;

    *out = NULL;
    if (st != T4_OK)
        return st;
    s = object_new(own->env);
    copy_layers(s, own, false);
    s->url = url_from(s, 0, trimmed_location(url), "");
    s->cancel = beside->cancel;
    st = open_handles(s, s->n_layers, trimmed_location(url),
                      own->query != NULL ? own->query : "", error);
    if (st == T4_OK)
        *out = s;
    else
        object_close(s);
    return st;
}

t4_status
object_open_guest(struct object_host *h, const char *url, const char *key_file,
                  struct object_store **out, struct error *error)
{
    const struct plugin_setting key = {"seal.key_file", key_file};
    const struct object_options options = {.env = h->own->env,
                                           .plugin_dir = h->plugin_dir,
                                           .settings = &key,
                                           .n_settings = 1};
    t4_status st = check_url(h->own, url, key_file != NULL, "serve", error);
    struct object_store *s;
    struct t4_slice location;
    struct layer *sealing;

    *out = NULL;
    if (st != T4_OK)
        return st;
    s = object_new(h->own->env);
    sealing = copy_layers(s, h->own, key_file != NULL);
    location = trimmed_location(url);
    s->url = url_from(s, 0, location, "");
    s->caps = h->own->caps;
    if (key_file != NULL)
        st = sealing != NULL
                 ? open_plugin(sealing, &options, false, error)
                 : error_set(error, T4_E_INVALID, "the store has too many wrappers");
    if (st == T4_OK && (st = open_layers(h, s, location, error)) == T4_E_NOTFOUND &&
        error != NULL)
        error->number = ENOENT;
    if (st != T4_OK) {
        object_close(s);
        /* NOTFOUND would say that the database does not exist. */
        if (st == T4_E_NOTFOUND && error != NULL)
            error->status = T4_E_INVALID;
        return st == T4_E_NOTFOUND ? T4_E_INVALID : st;
    }
    if (is_near(h->own, location_of(url)))
        s->traits = h->own->traits;
    object_make_guest(h, s);
    *out = s;
    return T4_OK;
}

void
object_cancel_with_host(struct object_store *guest)
{
    guest->cancel = guest->host->own->cancel;
}

bool
object_lacks_folder(const struct error *error)
{
    return error->status == T4_E_INVALID && error->cause == CAUSE_STORE &&
           error->number == ENOENT;
}

void
object_make_guest(struct object_host *h, struct object_store *view)
{
    object_cancel_alone(view);
    view->shares_disk = h->own->shares_disk;
    view->host = h;
    view->database = &view->own_database;
}

/* --- turns -------------------------------------------------------------------------- */

static _Thread_local bool works_in_background;
static _Thread_local bool has_turn; /* a listing's callback may make further requests */

void
object_work_in_background(bool is_background)
{
    works_in_background = is_background;
}

static bool
is_over(const void *arg)
{
    const struct t4_call *call = arg;

    return __atomic_load_n(call->cancelled, __ATOMIC_ACQUIRE) != 0 ||
           posix_now_ns() >= call->deadline_ns;
}

t4_status
guest_take_turn(struct object_store *s, struct t4_call *call, uint32_t kind,
                struct t4_slice key, uint64_t bytes, int *turn)
{
    enum object_urgency urgency;

    *turn = -1;
    if (s->host == NULL || has_turn)
        return T4_OK;
    urgency = works_in_background ? URGENCY_BACKGROUND : s->host->rank(kind, key, bytes);
    if (!gate_admit(&s->host->gate, &s->database->party, urgency, is_over, call))
        return __atomic_load_n(call->cancelled, __ATOMIC_ACQUIRE) != 0
                   ? T4_E_CANCELLED
                   : error_set(call->error, T4_E_TIMEOUT,
                               "it waited too long behind the server's other requests");
    has_turn = true;
    *turn = (int)urgency;
    return T4_OK;
}

void
guest_end_turn(struct object_store *s, int turn)
{
    if (turn < 0)
        return;
    has_turn = false;
    gate_release(&s->host->gate, &s->database->party, (uint32_t)turn);
}

/* --- the bill ----------------------------------------------------------------------- */

#define DOLLARS_A_WRITE 0.000005
#define DOLLARS_A_READ 0.0000004
#define MINUTES_A_MONTH (30.4 * 24 * 60)
#define MINUTES_LEAST 5.0 /* or the requests of a start would pass for the steady rate */

void
object_spending(const struct object_store *s, struct object_spending *out)
{
    const _Atomic uint64_t *n = s->database->counts.of_kind;
    double minutes =
        (double)(env_now_ns(s->env) - s->database->since_ns) / (double)(60 * SECOND);

    if (minutes < MINUTES_LEAST)
        minutes = MINUTES_LEAST;
    *out = (struct object_spending){.writes = n[T4_REQUEST_PUT] + n[T4_REQUEST_LIST],
                                    .reads = n[T4_REQUEST_GET] + n[T4_REQUEST_HEAD],
                                    .deletes = n[T4_REQUEST_DELETE]};
    out->dollars_a_month =
        ((double)out->writes * DOLLARS_A_WRITE + (double)out->reads * DOLLARS_A_READ) /
        minutes * MINUTES_A_MONTH;
}
