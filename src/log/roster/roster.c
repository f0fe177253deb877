/*
 * roster.c - see roster.h.
 *
 * Every update reads the list, edits it, and swaps it in if it differs. Edits are
 * idempotent, so an update with an unknown outcome can simply run again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/roster/roster.h"

#include "base/env/file.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"

#define IDLE_NS (60000 * MILLISECOND) /* between reads while nothing happens */
#define RETRY_NS (2000 * MILLISECOND)
#define SPACING_NS (200 * MILLISECOND) /* between reads, which any connection can cause */
#define ATTEMPTS (2 * SERVERS_MAX)     /* all servers may start at once */
#define UNKNOWN_ATTEMPTS 3

struct change {
    enum roster_action action;
    uint64_t id;
    roster_done *done;
    void *arg;
    struct change *next;
};

struct roster {
    struct roster_options options; /* [const] */
    struct thread thread;
    bool started;

    struct mutex lock; /* protects the rest */
    struct condition changed;
    struct server_list list;
    struct change *changes, **last_change;
    uint64_t requested, served; /* counts of refreshes */
    bool stopping;
};

static uint64_t
now_ns(const struct roster *r)
{
    return r->options.env->boot_ns(r->options.env->state);
}

/* [lock] Waits for a change. Returns false once the time has come or the roster stops. */
static bool
wait_until(struct roster *r, uint64_t until)
{
    uint64_t now = now_ns(r);

    if (r->stopping || now >= until)
        return false;
    condition_wait_for(&r->changed, &r->lock, until - now);
    return true;
}

static void
sleep_for(struct roster *r, uint64_t ns)
{
    uint64_t until = now_ns(r) + ns;

    mutex_lock(&r->lock);
    while (wait_until(r, until))
        continue;
    mutex_unlock(&r->lock);
}

/* --- edits -------------------------------------------------------------------------- */

static bool
was_removed(const struct server_list *list, uint64_t id)
{
    for (uint32_t i = 0; i < list->n_removed; i++)
        if (list->removed[i] == id)
            return true;
    return false;
}

static void
erase(struct server_list *list, struct listed_server *s)
{
    list->n--;
    memmove(s, s + 1, (size_t)(list->server + list->n - s) * sizeof *s);
}

/* A starting server has just bound its address, so other entries for it are outdated. */
static void
erase_same_address(struct server_list *list, const struct listed_server *self)
{
    for (uint32_t i = list->n; i-- > 0;) {
        struct listed_server *s = &list->server[i];

        if (s->id != self->id && strcmp(s->host, self->host) == 0 &&
            strcmp(s->port, self->port) == 0)
            erase(list, s);
    }
}

static t4_status
add_self(const struct roster *r, struct server_list *list, struct error *error)
{
    struct listed_server self = r->options.self, *entry;

    if (was_removed(list, self.id))
        return T4_OK;
    if (!r->started)
        erase_same_address(list, &self);
    entry = servers_find(list, self.id);
    if (entry == NULL && list->n == SERVERS_MAX) {
        error_set(error, T4_E_INVALID, "the cluster already has %u servers", SERVERS_MAX);
        return error_hint(error, "remove one with etcdctl member remove; if none is "
                                 "running, delete the object \"" SERVERS_KEY "\"");
    }
    self.was_promoted = self.is_replica && entry != NULL && entry->was_promoted;
    self.is_replica = self.is_replica && !self.was_promoted;
    if (entry == NULL)
        entry = &list->server[list->n++];
    *entry = self;
    return T4_OK;
}

static t4_status
apply(struct server_list *list, const struct change *c, struct error *error)
{
    struct listed_server *s = servers_find(list, c->id);

    if (s == NULL)
        return T4_OK;
    if (c->action == ROSTER_PROMOTE) {
        s->is_replica = false;
        s->was_promoted = true;
        return T4_OK;
    }
    erase(list, s);
    if (c->action == ROSTER_FORGET)
        return T4_OK;
    if (list->n_removed == SERVERS_REMOVED_MAX)
        memmove(list->removed, list->removed + 1, --list->n_removed * sizeof c->id);
    list->removed[list->n_removed++] = c->id;
    for (uint32_t i = 0; i < list->n; i++)
        if (!list->server[i].is_replica)
            return T4_OK;
    return error_set(error, T4_E_INVALID, "no other server could lead");
}

static bool
lists_equal(const struct server_list *a, const struct server_list *b)
{
    struct buffer x = {0}, y = {0};
    bool equal;

    servers_encode(&x, a);
    servers_encode(&y, b);
    equal = slice_equal(buffer_slice(&x), buffer_slice(&y));
    buffer_free(&x);
    buffer_free(&y);
    return equal;
}

/* --- the local copy ----------------------------------------------------------------- */

static void
fill_copy(void *list, const struct env_stat *st, struct buffer *text)
{
    (void)st;
    servers_encode(text, list);
}

static void
load_copy(struct roster *r)
{
    struct env *env = r->options.env;
    char *path = env_path(r->options.data_dir, SERVERS_KEY);
    uint8_t *text = mem_alloc(SERVERS_TEXT_MAX);
    struct env_file *file;
    size_t n;

    if (env->open(env->state, path, ENV_READONLY, &file, NULL) == T4_OK) {
        if (env->pread(env->state, file, text, SERVERS_TEXT_MAX, 0, &n, NULL) != T4_OK ||
            servers_decode(slice_of(text, n), &r->list) != T4_OK)
            memset(&r->list, 0, sizeof r->list);
        env->close(env->state, file);
    }
    mem_free(text);
    mem_free(path);
}

static void
publish(struct roster *r, struct server_list *list)
{
    struct error error = {0};

    if (lists_equal(list, &r->list)) /* only this thread writes r->list */
        return;
    mutex_lock(&r->lock);
    r->list = *list;
    mutex_unlock(&r->lock);
    if (r->started)
        r->options.changed(r->options.arg);
    if (env_replace_file(r->options.env, r->options.data_dir, SERVERS_KEY, fill_copy,
                         list, &error) != T4_OK)
        LOG_WARN("cannot save a copy of the list of servers", "reason", error.message,
                 NULL);
}

/* --- the store ---------------------------------------------------------------------- */

/* A store that hangs must not delay a start that the local copy allows. */
static uint64_t
timeout_ns(const struct roster *r)
{
    return !r->started && r->list.n > 0 ? RETRY_NS : r->options.timeout_ns;
}

/* A missing object reads as an empty list without a tag. */
static t4_status
fetch(struct roster *r, struct server_list *list, struct t4_object_info *info,
      struct error *error)
{
    struct buffer text = {0};
    t4_status st = object_get(r->options.store, slice_str(SERVERS_KEY), 0, T4_TO_THE_END,
                              SERVERS_TEXT_MAX, timeout_ns(r), &text, info, error);

    if (st == T4_E_NOTFOUND) {
        *list = (struct server_list){.version = r->list.version};
        info->tag_length = 0;
        st = T4_OK;
    } else if (st == T4_OK && servers_decode(buffer_slice(&text), list) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the object \"" SERVERS_KEY "\" of %s is damaged",
                  object_url(r->options.store));
        st = error_hint(error, "delete it; the servers will register again");
    }
    buffer_free(&text);
    return st;
}

static t4_status
swap(struct roster *r, struct server_list *list, const struct t4_object_info *old,
     struct error *error)
{
    struct t4_object_info info = {.size = sizeof info};
    struct t4_put put = {.size = sizeof put,
                         .condition =
                             old->tag_length > 0 ? T4_PUT_IF_MATCH : T4_PUT_IF_ABSENT,
                         .key = slice_str(SERVERS_KEY),
                         .if_match = slice_of(old->tag, old->tag_length)};
    struct buffer text = {0};
    t4_status st;

    list->version++;
    servers_encode(&text, list);
    put.body = buffer_slice(&text);
    st = object_put(r->options.store, &put, timeout_ns(r), &info, error);
    buffer_free(&text);
    return st;
}

static t4_status
try_update(struct roster *r, const struct change *change, struct error *error)
{
    struct t4_object_info info = {.size = sizeof info};
    struct server_list stored, wanted;
    t4_status st = fetch(r, &stored, &info, error);

    if (st != T4_OK)
        return st;
    wanted = stored;
    st = add_self(r, &wanted, error);
    if (st == T4_OK && change != NULL)
        st = apply(&wanted, change, error);
    if (st == T4_OK && !lists_equal(&stored, &wanted))
        st = swap(r, &wanted, &info, error);
    if (st == T4_OK)
        publish(r, &wanted);
    return st;
}

/* Without a change, this only makes sure that our own entry is current. */
static t4_status
update(struct roster *r, const struct change *change, struct error *error)
{
    for (uint32_t attempt = 1;; attempt++) {
        t4_status st = try_update(r, change, error);

        if (attempt >= (st == T4_E_UNKNOWN ? UNKNOWN_ATTEMPTS : ATTEMPTS) ||
            (st != T4_E_PRECONDITION && st != T4_E_BUSY && st != T4_E_UNKNOWN))
            return st;
        if (st != T4_E_PRECONDITION)
            sleep_for(r, object_busy_ns(r->options.env));
    }
}

/* --- the thread --------------------------------------------------------------------- */

static void
finish(struct change *c, t4_status st)
{
    if (c->done != NULL)
        c->done(c->arg, st == T4_OK || st == T4_E_INVALID ? st : T4_E_UNKNOWN);
    mem_free(c);
}

static void *
roster_main(void *arg)
{
    struct roster *r = arg;
    uint64_t last = now_ns(r);
    bool failing = false;

    mutex_lock(&r->lock);
    while (!r->stopping || r->changes != NULL) {
        uint64_t requested = r->requested;
        uint64_t pause = requested != r->served ? SPACING_NS
                         : failing              ? RETRY_NS
                                                : IDLE_NS;
        struct change *change = r->changes;
        struct error error = {0};
        t4_status st = T4_OK;

        if (change == NULL && wait_until(r, last + pause))
            continue;
        if (change != NULL && (r->changes = change->next) == NULL)
            r->last_change = &r->changes;
        mutex_unlock(&r->lock);
        if (change != NULL || pause != IDLE_NS ||
            !r->options.may_skip_read(r->options.arg))
            st = update(r, change, &error);
        if (st != T4_OK && st != T4_E_CANCELLED && !failing)
            LOG_WARN("cannot update the list of servers", "reason", error.message, "hint",
                     error.hint, NULL);
        failing = st != T4_OK;
        last = now_ns(r);
        if (change != NULL)
            finish(change, st);
        mutex_lock(&r->lock);
        r->served = requested;
        condition_broadcast(&r->changed);
    }
    mutex_unlock(&r->lock);
    return NULL;
}

/* --- the interface ------------------------------------------------------------------ */

t4_status
roster_open(const struct roster_options *o, struct roster **out, struct error *error)
{
    struct roster *r = mem_zalloc(sizeof *r);
    t4_status st;

    r->options = *o;
    r->last_change = &r->changes;
    mutex_init(&r->lock);
    condition_init(&r->changed);
    load_copy(r);
    st = update(r, NULL, error);
    if (was_removed(&r->list, o->self.id)) {
        error_set(error, T4_E_INVALID, "this server was removed from the cluster");
        st = error_hint(error, "to add it again, start it with an empty data directory");
    } else if (st != T4_OK && st != T4_E_INVALID &&
               servers_find(&r->list, o->self.id) != NULL) {
        r->requested++; /* the thread keeps trying */
        st = T4_OK;
    }
    *out = st == T4_OK ? r : NULL;
    if (st != T4_OK)
        roster_free(r);
    return st;
}

void
roster_start(struct roster *r)
{
    r->started = true;
    thread_start(&r->thread, "t4-roster", roster_main, r);
}

void
roster_stop(struct roster *r)
{
    mutex_lock(&r->lock);
    r->stopping = true;
    condition_broadcast(&r->changed);
    mutex_unlock(&r->lock);
    if (r->started)
        thread_join(&r->thread);
}

void
roster_free(struct roster *r)
{
    if (r == NULL)
        return;
    condition_destroy(&r->changed);
    mutex_destroy(&r->lock);
    mem_free(r);
}

void
roster_list(struct roster *r, struct server_list *out)
{
    mutex_lock(&r->lock);
    *out = r->list;
    mutex_unlock(&r->lock);
}

bool
roster_find(struct roster *r, uint64_t id, struct listed_server *out)
{
    const struct listed_server *s;

    mutex_lock(&r->lock);
    s = servers_find(&r->list, id);
    if (s != NULL)
        *out = *s;
    mutex_unlock(&r->lock);
    return s != NULL;
}

uint64_t
roster_version(struct roster *r)
{
    uint64_t version;

    mutex_lock(&r->lock);
    version = r->list.version;
    mutex_unlock(&r->lock);
    return version;
}

void
roster_refresh(struct roster *r, uint64_t wait_ns)
{
    uint64_t until = now_ns(r) + wait_ns, ticket;

    mutex_lock(&r->lock);
    ticket = ++r->requested;
    condition_broadcast(&r->changed);
    while (r->served < ticket && wait_until(r, until))
        continue;
    mutex_unlock(&r->lock);
}

void
roster_change(struct roster *r, enum roster_action action, uint64_t id, roster_done *done,
              void *arg)
{
    struct change *c = mem_alloc(sizeof *c);
    bool stopping;

    *c = (struct change){action, id, done, arg, NULL};
    mutex_lock(&r->lock);
    stopping = r->stopping;
    if (!stopping) {
        *r->last_change = c;
        r->last_change = &c->next;
        condition_broadcast(&r->changed);
    }
    mutex_unlock(&r->lock);
    if (stopping)
        finish(c, T4_E_CANCELLED);
}
