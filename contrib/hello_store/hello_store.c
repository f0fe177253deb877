/*
 * hello_store.c - a complete object store for t4 in one file: objects in memory.
 *
 * Use it as a starting point. It builds outside t4's tree and needs only t4_plugin.h (see
 * Makefile, and "Writing an object store" in the documentation). Its URL is
 * hello_store://PATH. The objects last as long as the plugin is loaded.
 *
 * t4 may open one URL several times, and URLs below it. So all stores share one table, in which
 * an object's name is PATH/KEY: "a/b" in hello_store://x is "b" in hello_store://x/a.
 *
 * One lock guards a sorted array. A conditional put checks and writes under that lock,
 * which makes it atomic. Tags are numbers that never repeat.
 *
 * Entry point: t4_plugin_v1().  Runs on: any thread of the host, many at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "t4_plugin.h"

#define NAME_BYTES 4096

struct object {
    struct t4_slice name, body; /* both are stored after the struct */
    struct t4_object_info info;
    unsigned readers; /* calls that are reading the body */
    bool removed;     /* free it with its last reader */
    uint8_t bytes[];
};

struct hello { /* what load() makes: the plugin */
    const struct t4_host *host;
    uint64_t max_bytes;
};

struct t4_store { /* what open() makes: one store */
    const struct t4_host *host;
    uint64_t max_bytes;
    size_t prefix_length;
    uint8_t prefix[]; /* the URL's path, and a slash */
};

/*
 * This stands for the storage service. It outlives each load(), so it uses malloc() and not
 * host->alloc().
 */
static struct {
    pthread_mutex_t lock;
    struct object **objects; /* [lock] in the order of their names */
    size_t n, capacity;      /* [lock] */
    uint64_t bytes;          /* [lock] of all bodies */
    uint64_t last_tag;       /* [lock] */
    unsigned loads;          /* [lock] */
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* --- helpers ------------------------------------------------------------------------ */

static int64_t
wall_ms(void)
{
    struct timespec t;

    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

/* Every call starts here: an expired or cancelled call must have no effect. */
static t4_status
check_call(const struct t4_store *s, struct t4_call *call)
{
    uint64_t deadline = s->host->deadline_ns(call);

    if (s->host->cancelled(call))
        return T4_E_CANCELLED;
    if (deadline != 0 && s->host->now_ns() >= deadline)
        return T4_E_TIMEOUT;
    return T4_OK;
}

static int
compare(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int r = n > 0 ? memcmp(a.data, b.data, n) : 0;

    return r != 0 ? r : a.len < b.len ? -1 : a.len > b.len;
}

/* Turns *key into the object's name, which it writes to `room`. */
static t4_status
add_prefix(const struct t4_store *s, struct t4_slice *key, uint8_t room[NAME_BYTES])
{
    if (s->prefix_length + key->len > NAME_BYTES)
        return T4_E_INVALID;
    memcpy(room, s->prefix, s->prefix_length);
    if (key->len > 0)
        memcpy(room + s->prefix_length, key->data, key->len);
    *key = (struct t4_slice){room, s->prefix_length + key->len};
    return T4_OK;
}

/* Index of the first object whose name is not below `name`; lock held. */
static size_t
lower_bound(struct t4_slice name)
{
    size_t low = 0, high = table.n;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (compare(table.objects[middle]->name, name) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns the object with this name or NULL, and its position in *at. Call with the lock held. */
static struct object *
find(struct t4_slice name, size_t *at)
{
    *at = lower_bound(name);
    if (*at < table.n && compare(table.objects[*at]->name, name) == 0)
        return table.objects[*at];
    return NULL;
}

/* Releases an object that has left the array. Call with the lock held. */
static void
drop(struct object *o)
{
    table.bytes -= o->body.len;
    o->removed = true;
    if (o->readers == 0)
        free(o);
}

/* --- put ---------------------------------------------------------------------------- */

static struct object *
make_object(struct t4_slice name, const struct t4_put *put)
{
    struct object *o = malloc(sizeof *o + name.len + put->body.len);

    if (o == NULL)
        return NULL;
    memset(o, 0, sizeof *o);
    o->name = (struct t4_slice){o->bytes, name.len};
    o->body = (struct t4_slice){o->bytes + name.len, put->body.len};
    memcpy(o->bytes, name.data, name.len);
    if (put->body.len > 0)
        memcpy(o->bytes + name.len, put->body.data, put->body.len);
    o->info.size = sizeof o->info;
    o->info.length = put->body.len;
    o->info.modified_ms = wall_ms();
    return o;
}

/* Checks the put's condition against the current object. Call with the lock held. */
static t4_status
check_condition(const struct t4_put *put, const struct object *there)
{
    switch (put->condition) {
    case T4_PUT_ANY: return T4_OK;
    case T4_PUT_IF_ABSENT: return there == NULL ? T4_OK : T4_E_PRECONDITION;
    case T4_PUT_IF_MATCH:
        if (there == NULL || put->if_match.len != there->info.tag_length ||
            memcmp(put->if_match.data, there->info.tag, put->if_match.len) != 0)
            return T4_E_PRECONDITION;
        return T4_OK;
    }
    return T4_E_UNSUPPORTED;
}

/* Makes room for one more object. Call with the lock held. */
static t4_status
grow(void)
{
    size_t capacity = table.capacity > 0 ? 2 * table.capacity : 64;
    struct object **more;

    if (table.n < table.capacity)
        return T4_OK;
    more = realloc(table.objects, capacity * sizeof(struct object *));
    if (more == NULL)
        return T4_E_NOMEM;
    table.objects = more;
    table.capacity = capacity;
    return T4_OK;
}

static t4_status
hello_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
          struct t4_object_info *info)
{
    t4_status st = check_call(s, call);
    struct t4_slice name = put->key;
    uint8_t room[NAME_BYTES];
    struct object *o, *there;
    size_t at;

    if (st != T4_OK || (st = add_prefix(s, &name, room)) != T4_OK)
        return st;
    o = make_object(name, put);
    if (o == NULL)
        return T4_E_NOMEM;
    pthread_mutex_lock(&table.lock);
    there = find(name, &at);
    st = check_condition(put, there);
    if (st == T4_OK && table.bytes + put->body.len > s->max_bytes)
        st = s->host->fail(call, T4_E_NOSPACE, "the store is full", NULL,
                           "raise hello_store.max_bytes or remove something");
    if (st == T4_OK)
        st = grow();
    if (st == T4_OK) {
        o->info.tag_length =
            (uint32_t)snprintf(o->info.tag, sizeof o->info.tag, "\"%llu\"",
                               (unsigned long long)++table.last_tag);
        if (there != NULL) {
            drop(there);
        } else {
            memmove(table.objects + at + 1, table.objects + at,
                    (table.n - at) * sizeof(struct object *));
            table.n++;
        }
        table.objects[at] = o;
        table.bytes += put->body.len;
        *info = o->info;
        info->date_ms = wall_ms();
    }
    pthread_mutex_unlock(&table.lock);
    if (st != T4_OK)
        free(o);
    return st;
}

/* --- get, head ---------------------------------------------------------------------- */

static t4_status
hello_get(struct t4_store *s, struct t4_call *call, struct t4_slice key, uint64_t offset,
          uint64_t length, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    t4_status st = check_call(s, call);
    uint8_t room[NAME_BYTES];
    struct object *o;
    size_t at;

    if (st != T4_OK || (st = add_prefix(s, &key, room)) != T4_OK)
        return st;
    pthread_mutex_lock(&table.lock);
    o = find(key, &at);
    if (o != NULL)
        o->readers++;
    pthread_mutex_unlock(&table.lock);
    if (o == NULL)
        return T4_E_NOTFOUND;
    *info = o->info;
    info->date_ms = wall_ms();
    /* Call the sink without the lock, because it may be slow. */
    if (offset < o->body.len && length > 0) {
        uint64_t left = o->body.len - offset;

        if (length < left)
            left = length;
        st = sink(arg, (struct t4_slice){o->body.data + offset, (size_t)left});
    }
    pthread_mutex_lock(&table.lock);
    o->readers--;
    if (o->removed && o->readers == 0)
        free(o);
    pthread_mutex_unlock(&table.lock);
    return st;
}

static t4_status
hello_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
           struct t4_object_info *info)
{
    t4_status st = check_call(s, call);
    uint8_t room[NAME_BYTES];
    struct object *o;
    size_t at;

    if (st != T4_OK || (st = add_prefix(s, &key, room)) != T4_OK)
        return st;
    pthread_mutex_lock(&table.lock);
    o = find(key, &at);
    if (o != NULL) {
        *info = o->info;
        info->date_ms = wall_ms();
    }
    pthread_mutex_unlock(&table.lock);
    return o != NULL ? T4_OK : T4_E_NOTFOUND;
}

/* --- remove, list ------------------------------------------------------------------- */

static t4_status
hello_remove(struct t4_store *s, struct t4_call *call, const struct t4_slice *keys,
             size_t n)
{
    t4_status st = check_call(s, call);

    for (size_t i = 0; i < n && st == T4_OK; i++) {
        struct t4_slice name = keys[i];
        uint8_t room[NAME_BYTES];
        struct object *o;
        size_t at;

        if ((st = add_prefix(s, &name, room)) != T4_OK)
            break;
        pthread_mutex_lock(&table.lock);
        o = find(name, &at);
        if (o != NULL) {
            memmove(table.objects + at, table.objects + at + 1,
                    (table.n - at - 1) * sizeof(struct object *));
            table.n--;
            drop(o);
        }
        pthread_mutex_unlock(&table.lock);
    }
    return st;
}

/*
 * The callback runs without the lock, so the array may change. We find each object from a
 * copy of the previous key.
 */
static t4_status
hello_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
           struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    t4_status st = check_call(s, call);
    uint8_t room[NAME_BYTES], last[NAME_BYTES], next[NAME_BYTES];

    if (add_prefix(s, &prefix, room) != T4_OK || add_prefix(s, &after, last) != T4_OK)
        return T4_E_INVALID;
    for (uint32_t given = 0; given < max && st == T4_OK; given++) {
        struct t4_slice key = {0};
        struct t4_object_info info;
        size_t at;

        pthread_mutex_lock(&table.lock);
        at = lower_bound(compare(after, prefix) < 0 ? prefix : after);
        if (at < table.n && compare(table.objects[at]->name, after) == 0)
            at++;
        if (at < table.n && table.objects[at]->name.len >= prefix.len &&
            memcmp(table.objects[at]->name.data, prefix.data, prefix.len) == 0) {
            key = (struct t4_slice){next, table.objects[at]->name.len};
            memcpy(next, table.objects[at]->name.data, key.len);
            info = table.objects[at]->info;
            info.date_ms = wall_ms();
        }
        pthread_mutex_unlock(&table.lock);
        if (key.data == NULL)
            break;
        st = fn(arg,
                (struct t4_slice){next + s->prefix_length, key.len - s->prefix_length},
                &info);
        memcpy(last, next, key.len);
        after = (struct t4_slice){last, key.len};
        if (st == T4_OK)
            st = check_call(s, call);
    }
    return st;
}

/* --- open, close -------------------------------------------------------------------- */

static t4_status
hello_open(void *plugin, struct t4_call *call, const struct t4_store_open *arguments,
           struct t4_store **out)
{
    struct hello *hello = plugin;
    const uint8_t *path = arguments->url.data + strlen("hello_store://");
    size_t n = arguments->url.len - strlen("hello_store://");
    struct t4_store *s = hello->host->alloc(hello->host, sizeof *s + n + 1);

    (void)call;
    *out = s;
    if (s == NULL)
        return T4_E_NOMEM;
    memset(s, 0, sizeof *s);
    s->host = hello->host;
    s->max_bytes = hello->max_bytes;
    while (n > 0 && path[n - 1] == '/')
        n--;
    memcpy(s->prefix, path, n);
    s->prefix[n] = '/';
    s->prefix_length = n + 1;
    return T4_OK;
}

static void
hello_close(struct t4_store *s)
{
    s->host->free(s->host, s);
}

/* --- the plugin --------------------------------------------------------------------- */

enum { MAX_BYTES };
static const struct t4_option options[] = {
    [MAX_BYTES] = {"max_bytes", T4_OPTION_SIZE, 0, "1 GB", "1 MB", "1 TB",
                   "limit on the total size of all objects"},
};

static t4_status
load(const struct t4_host *host, struct t4_call *call, const struct t4_values *values,
     void **plugin)
{
    struct hello *hello = host->alloc(host, sizeof *hello);

    (void)call;
    if (hello == NULL)
        return T4_E_NOMEM;
    hello->host = host;
    hello->max_bytes = (uint64_t)values->value[MAX_BYTES].number;
    *plugin = hello;
    pthread_mutex_lock(&table.lock);
    table.loads++;
    pthread_mutex_unlock(&table.lock);
    return T4_OK;
}

static void
unload(void *plugin)
{
    struct hello *hello = plugin;

    pthread_mutex_lock(&table.lock);
    if (--table.loads == 0) {
        while (table.n > 0)
            drop(table.objects[--table.n]);
        free(table.objects);
        table.objects = NULL;
        table.capacity = 0;
    }
    pthread_mutex_unlock(&table.lock);
    hello->host->free(hello->host, hello);
}

static const struct t4_object_ops ops = {
    .size = sizeof ops,
    .caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH,
    .open = hello_open,
    .close = hello_close,
    .put = hello_put,
    .get = hello_get,
    .head = hello_head,
    .remove = hello_remove,
    .list = hello_list,
};

static const struct t4_role roles[] = {
    {.kind = T4_ROLE_OBJECT, .name = "hello_store", .ops = &ops},
};

const struct t4_plugin *
t4_plugin_v1(void)
{
    static const struct t4_plugin plugin = {
        T4_PLUGIN_HEAD("hello_store", "0.1", 0),
        .license = "Apache-2.0",
        .summary = "an example: object store in memory (hello_store://x)",
        .options = options,
        .n_options = sizeof options / sizeof options[0],
        .roles = roles,
        .n_roles = sizeof roles / sizeof roles[0],
        .load = load,
        .unload = unload,
    };

    return &plugin;
}
