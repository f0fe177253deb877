/*
 * endpoints.c - the table of own addresses, certificate names and client CAs.
 *
 * One hash table holds three kinds of keys: names, and the addresses and certificate names
 * that belong to them.  Records may arrive in any order, so for a while two names can have
 * the same key.  Such a certificate name is refused, and such an address is tried again.
 *
 * Locks: `changing` is held while sockets open and close, and `lock` is a leaf for lookups.
 * Changing the table needs both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/endpoints.h"

#include <stdio.h>

#include "base/env/lazy.h"
#include "base/hash_table.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/endpoints_int.h"
#include "fleet/fleet_int.h"
#include "fleet/hosts.h"
#include "fleet/network.h"
#include "format/branch_limits.h"

#define RETRY_MIN_NS (250 * MILLISECOND)
#define RETRY_MAX_NS (8 * SECOND)

enum key_kind { KEY_NAME, KEY_ADDRESS, KEY_CERTIFICATE };

struct key {
    struct hash_link link;
    struct key *owner; /* the name */
    struct key *next;  /* the name's further keys, in the order given */
    enum key_kind kind;
    bool has_failed;  /* [changing] ADDRESS: and the log has said so */
    void *socket;     /* [changing] ADDRESS: NULL unless it is open */
    uint64_t ca_hash; /* NAME */
    char text[];
};

struct endpoints {
    struct fleet_network network;
    endpoints_ca_fn *fetch_ca;
    void *fetch_arg;

    struct mutex changing;
    bool is_serving, must_retry; /* [changing] */
    uint64_t retry_ns;           /* [changing] the last pause, or 0 */
    struct lazy_thread retries;

    struct mutex lock;
    uint64_t seed;
    struct hash_table keys;
};

/* --- keys --------------------------------------------------------------------------- */

static uint64_t
hash_of(const struct endpoints *e, struct t4_slice text)
{
    return hash_bytes(e->seed, text.data, text.len);
}

/* The next match after `after`, or the first if that is NULL. */
static struct key *
find(const struct endpoints *e, enum key_kind kind, struct t4_slice text,
     const struct key *after)
{
    struct key *k = after != NULL ? hash_table_find_next(&after->link)
                                  : hash_table_find(&e->keys, hash_of(e, text));

    while (k != NULL && (k->kind != kind || !slice_equal(slice_str(k->text), text)))
        k = hash_table_find_next(&k->link);
    return k;
}

static struct key *
key_new(enum key_kind kind, const char *text)
{
    struct key *k = mem_zalloc(sizeof *k + strlen(text) + 1);

    k->owner = k;
    k->kind = kind;
    memcpy(k->text, text, strlen(text) + 1);
    return k;
}

static struct key *
find_in_set(struct key *name, enum key_kind kind, const char *text)
{
    while (name != NULL && (name->kind != kind || strcmp(name->text, text) != 0))
        name = name->next;
    return name;
}

static void
add_to_set(struct key *name, enum key_kind kind, const char *text)
{
    struct key *last = name;

    if (find_in_set(name, kind, text) != NULL)
        return;
    while (last->next != NULL)
        last = last->next;
    last->next = key_new(kind, text);
    last->next->owner = name;
}

static void
close_address(struct endpoints *e, struct key *k)
{
    if (k->socket != NULL)
        e->network.close(e->network.arg, k->socket);
    k->socket = NULL;
}

static void
free_set(struct endpoints *e, struct key *k)
{
    for (struct key *next; k != NULL; k = next) {
        next = k->next;
        close_address(e, k);
        mem_free(k);
    }
}

/* --- from a set to its keys --------------------------------------------------------- */

static uint64_t
hash_ca(const struct endpoints *e, struct t4_slice pem)
{
    return pem.len > 0 ? hash_bytes(e->seed, pem.data, pem.len) | 1 : 0;
}

/* A branch has the client CA of its database. */
static bool
has_client_ca(const struct fleet *f, const char *name, const struct key *own)
{
    const struct key *k = own;

    if (fleet_has_catalog(f) && name_branch(f, name) != NULL)
        k = find(f->endpoints, KEY_NAME, slice_of(name, strcspn(name, "/")), NULL);
    return k != NULL && k->ca_hash != 0;
}

static bool
is_served(const struct fleet *f, const char *name)
{
    return f->options.audience != FLEET_NOBODY || name_branch(f, name) == NULL;
}

static bool
has_host_name(const struct fleet *f, const char *name, bool needs_tls)
{
    const struct settings *set = f->options.set;
    struct buffer urls = {0};
    bool has;

    hosts_append_names(set, name, set->clients.advertise_urls, needs_tls, &urls);
    has = urls.len > 0;
    buffer_free(&urls);
    return has;
}

/* Leaves out the addresses that this server does not allow, and reports the last of them. */
static t4_status
make_set(struct fleet *f, const char *name, const struct endpoint_set *set,
         struct key **out, struct error *error)
{
    const struct fleet_network *net = &f->endpoints->network;
    struct key *k = *out = key_new(KEY_NAME, name);
    char address[ENDPOINT_BYTES];
    t4_status status = T4_OK;
    size_t n = set->n_listen;
    bool needs_tls;

    if (set->client_ca != NULL)
        k->ca_hash = hash_ca(f->endpoints, slice_str(set->client_ca));
    if (!is_served(f, name))
        return T4_OK;
    needs_tls = has_client_ca(f, name, k);
    if (n == 0 && !needs_tls && !has_host_name(f, name, false))
        n = 1;
    for (size_t i = 0; i < n && i < ENDPOINT_ADDRESSES_MAX; i++) {
        t4_status one =
            net->resolve(net->arg, name, set->n_listen > 0 ? set->listen[i] : NULL,
                         needs_tls, address, error);

        if (one == T4_OK)
            add_to_set(k, KEY_ADDRESS, address);
        else
            status = one;
    }
    for (size_t i = 0; i < set->n_certificate_names && i < ENDPOINT_CERTIFICATES_MAX; i++)
        add_to_set(k, KEY_CERTIFICATE, set->certificate_names[i]);
    return status;
}

/* --- checking ----------------------------------------------------------------------- */

static t4_status
check_form(struct fleet *f, const char *name, const struct endpoint_set *set,
           struct error *error)
{
    const struct fleet_network *net = &f->endpoints->network;

    if (!is_served(f, name) && set->n_listen + set->n_certificate_names > 0) {
        error_set(error, T4_E_INVALID, "this server does not serve branches");
        return error_hint(error, "start it with --serve-branches");
    }
    if (set->n_listen > ENDPOINT_ADDRESSES_MAX ||
        set->n_certificate_names > ENDPOINT_CERTIFICATES_MAX)
        return error_set(error, T4_E_INVALID, "%s can have " ENDPOINT_LIMITS_TEXT, name);
    for (size_t i = 0; i < set->n_certificate_names; i++) {
        const char *text = set->certificate_names[i];

        if (text[0] == '\0' || strlen(text) > COMMON_NAME_MAX)
            return error_set(error, T4_E_INVALID,
                             "a certificate name must have 1 to %u bytes",
                             COMMON_NAME_MAX);
        if (strcmp(text, "root") == 0) {
            error_set(error, T4_E_INVALID,
                      "the certificate name root belongs to the server's administrator");
            return error_hint(error,
                              "choose another name, and give its user the role root");
        }
        if (bound_names_check_room(f->bound_names, text, error) != T4_OK)
            return error->status;
    }
    if (set->client_ca == NULL || set->client_ca[0] == '\0')
        return T4_OK;
    return net->check_ca(net->arg, set->client_ca, error);
}

/* "http://HOST:PORT" and "https://HOST:PORT" cannot both be bound; the trial finds that out. */
static t4_status
check_key(struct endpoints *e, const struct key *k, struct error *error)
{
    const struct key *old = find(e, KEY_NAME, slice_str(k->owner->text), NULL),
                     *other = NULL;

    while ((other = find(e, k->kind, slice_str(k->text), other)) != NULL)
        if (other->owner != old)
            return error_set(error, T4_E_EXISTS, "the %s %s already belongs to %s",
                             k->kind == KEY_ADDRESS ? "address" : "certificate name",
                             k->text, other->owner->text);
    if (k->kind != KEY_ADDRESS)
        return T4_OK;
    for (; old != NULL; old = old->next) /* its own socket would be in the way */
        if (old->socket != NULL &&
            strcmp(strrchr(old->text, ':'), strrchr(k->text, ':')) == 0)
            return T4_OK;
    return e->network.open(e->network.arg, k->owner->text, k->text, NULL, error);
}

t4_status
endpoints_check(struct fleet *f, const char *name, const struct endpoint_set *set,
                struct error *error)
{
    struct endpoints *e = f->endpoints;
    struct key *made = NULL;
    t4_status status;

    mutex_lock(&e->changing);
    status = check_form(f, name, set, error);
    if (status == T4_OK)
        status = make_set(f, name, set, &made, error);
    for (struct key *k = made; status == T4_OK && (k = k->next) != NULL;)
        status = check_key(e, k, error);
    free_set(e, made);
    mutex_unlock(&e->changing);
    return status;
}

/* --- opening addresses -------------------------------------------------------------- */

static void
open_address(struct endpoints *e, struct key *k)
{
    const char *name = k->owner->text;
    const struct log_sink *sink;
    struct error error = {0};

    if (k->kind != KEY_ADDRESS || k->socket != NULL || !e->is_serving)
        return;
    sink = log_set_sink(NULL); /* the caller's may be a tenant's */
    if (e->network.open(e->network.arg, name, k->text, &k->socket, &error) == T4_OK) {
        if (k->has_failed)
            LOG_INFO("opened an endpoint", "name", name, "address", k->text, NULL);
        k->has_failed = false;
    } else {
        if (!k->has_failed)
            LOG_WARN("cannot open an endpoint; trying again until it works", "name", name,
                     "reason", error.message, NULL);
        k->has_failed = e->must_retry = true;
        if (e->retry_ns == 0)
            lazy_wake(&e->retries);
    }
    log_set_sink(sink);
}

static void
each_key(struct endpoints *e, void (*fn)(struct endpoints *e, struct key *k))
{
    for (struct key *k = NULL; (k = hash_table_after(&e->keys, k)) != NULL;)
        fn(e, k);
}

static uint64_t
retry(void *arg)
{
    struct endpoints *e = arg;
    uint64_t ns;

    mutex_lock(&e->changing);
    if (e->retry_ns < RETRY_MAX_NS)
        e->retry_ns = e->retry_ns > 0 ? 2 * e->retry_ns : RETRY_MIN_NS;
    e->must_retry = false;
    each_key(e, open_address);
    ns = e->retry_ns = e->must_retry ? e->retry_ns : 0;
    mutex_unlock(&e->changing);
    return ns > 0 ? ns : UNTIL_WOKEN;
}

/* --- changing ----------------------------------------------------------------------- */

/* `made` may be NULL.  Sockets that both sets have stay open. */
static void
replace(struct fleet *f, const char *name, struct key *made)
{
    struct endpoints *e = f->endpoints;
    struct key *old = find(e, KEY_NAME, slice_str(name), NULL);
    bool must_cut = old != NULL && (made == NULL || made->ca_hash != old->ca_hash);

    mutex_lock(&e->lock);
    for (struct key *k = old; k != NULL; k = k->next)
        hash_table_remove(&e->keys, &k->link);
    for (struct key *k = made; k != NULL; k = k->next) {
        struct key *same = find_in_set(old, k->kind, k->text);

        hash_table_add(&e->keys, k, hash_of(e, slice_str(k->text)));
        if (same != NULL) {
            k->socket = same->socket;
            k->has_failed = same->has_failed;
            same->socket = NULL;
        }
    }
    mutex_unlock(&e->lock);
    for (const struct key *k = made; k != NULL; k = k->next)
        if (k->kind == KEY_CERTIFICATE)
            bound_names_add(f->bound_names, k->text);
    free_set(e, old);
    if (must_cut)
        e->network.cut(e->network.arg, name);
    for (struct key *k = made; k != NULL; k = k->next)
        open_address(e, k);
}

void
endpoints_set(struct fleet *f, const char *name, const struct endpoint_set *set)
{
    struct error error = {0};
    struct key *made;

    mutex_lock(&f->endpoints->changing);
    if (make_set(f, name, set, &made, &error) != T4_OK) {
        const struct log_sink *sink = log_set_sink(NULL);

        LOG_WARN("an endpoint stays closed", "name", name, "reason", error.message,
                 "hint", error.hint, NULL);
        log_set_sink(sink);
    }
    replace(f, name, made);
    mutex_unlock(&f->endpoints->changing);
}

void
endpoints_remove(struct fleet *f, const char *name)
{
    mutex_lock(&f->endpoints->changing);
    replace(f, name, NULL);
    mutex_unlock(&f->endpoints->changing);
}

/* --- looking up --------------------------------------------------------------------- */

bool
endpoints_find(struct fleet *f, struct t4_slice name, uint64_t *ca_hash)
{
    struct endpoints *e = f->endpoints;
    const struct key *k;

    mutex_lock(&e->lock);
    k = find(e, KEY_NAME, name, NULL);
    *ca_hash = k != NULL ? k->ca_hash : 0;
    mutex_unlock(&e->lock);
    return k != NULL;
}

size_t
endpoints_bound(struct fleet *f, const char *common_name, char name[FLEET_NAME_BYTES])
{
    struct endpoints *e = f->endpoints;
    const struct key *k = NULL;
    size_t n = 0;

    mutex_lock(&e->lock);
    for (; (k = find(e, KEY_CERTIFICATE, slice_str(common_name), k)) != NULL; n++)
        snprintf(name, FLEET_NAME_BYTES, "%s", k->owner->text);
    mutex_unlock(&e->lock);
    return n;
}

void
endpoints_list(struct fleet *f, void (*fn)(void *arg, const char *name), void *arg)
{
    struct endpoints *e = f->endpoints;
    struct buffer names = {0};

    mutex_lock(&e->lock);
    for (const struct key *k = NULL; (k = hash_table_after(&e->keys, k)) != NULL;)
        if (k->kind == KEY_NAME)
            buffer_append(&names, k->text, strlen(k->text) + 1);
    mutex_unlock(&e->lock);
    for (size_t at = 0; at < names.len; at += strlen((const char *)names.data + at) + 1)
        fn(arg, (const char *)names.data + at);
    buffer_free(&names);
}

/* `other` has the URLs of another server, whose unix sockets are of no use here; or NULL. */
static char *
urls_on(struct fleet *f, const char *name, const char *other)
{
    const char *server = other != NULL ? other : f->options.set->clients.advertise_urls;
    struct endpoints *e = f->endpoints;
    struct buffer urls = {0};
    const struct key *own;

    mutex_lock(&e->lock);
    own = find(e, KEY_NAME, slice_str(name), NULL);
    for (const struct key *k = own; k != NULL; k = k->next)
        if (k->kind == KEY_ADDRESS &&
            (other == NULL || strncmp(k->text, "unix:", 5) != 0))
            hosts_append_address(k->text, server, &urls);
    if (is_served(f, name))
        hosts_append_names(f->options.set, name, server, has_client_ca(f, name, own),
                           &urls);
    mutex_unlock(&e->lock);
    buffer_append_u8(&urls, '\0');
    return (char *)urls.data;
}

char *
endpoints_urls(struct fleet *f, const char *name)
{
    return urls_on(f, name, NULL);
}

char *
endpoints_member_urls(void *database, const char *urls)
{
    const struct fleet_database *d = database;

    return urls_on(d->fleet, d->name, urls);
}

void
endpoints_fetch_cas(struct fleet *f, endpoints_ca_fn *fn, void *arg)
{
    f->endpoints->fetch_ca = fn;
    f->endpoints->fetch_arg = arg;
}

bool
endpoints_read_ca(struct fleet *f, const char *owner, uint64_t hash, struct buffer *pem)
{
    const struct endpoints *e = f->endpoints;

    if (e->fetch_ca == NULL || !e->fetch_ca(e->fetch_arg, owner, pem))
        return false;
    pem->len -= pem->len > 0 && pem->data[pem->len - 1] == '\0';
    return hash_ca(e, buffer_slice(pem)) == hash;
}

/* --- start and stop ----------------------------------------------------------------- */

void
endpoints_new(struct fleet *f, const struct fleet_network *network)
{
    struct endpoints *e = f->endpoints = mem_zalloc(sizeof *e);

    e->network = *network;
    e->seed = f->seed;
    mutex_init(&e->changing);
    mutex_init(&e->lock);
    lazy_init(&e->retries);
    lazy_start(&e->retries, "t4-endpoints", retry, e);
}

void
endpoints_start(struct fleet *f)
{
    struct endpoints *e = f->endpoints;

    mutex_lock(&e->changing);
    e->is_serving = true;
    each_key(e, open_address);
    mutex_unlock(&e->changing);
}

void
endpoints_stop(struct fleet *f)
{
    struct endpoints *e = f->endpoints;

    mutex_lock(&e->changing);
    e->is_serving = false;
    each_key(e, close_address);
    mutex_unlock(&e->changing);
}

void
endpoints_free(struct fleet *f)
{
    struct endpoints *e = f->endpoints;

    lazy_destroy(&e->retries);
    hash_table_free(&e->keys, mem_free);
    mutex_destroy(&e->lock);
    mutex_destroy(&e->changing);
    mem_free(e);
}
