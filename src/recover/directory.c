/*
 * directory.c - reads a data directory, or a running server's description of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <limits.h>
#include <stdlib.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "node/node.h"
#include "plugin/backends/built_in_store.h"
#include "plugin/object/redirect.h"
#include "recover/recover_int.h"

/* Turns the URL of a catalog or a branch into that of --object-store. */
static const char *
servers_url(struct inventory *i, const char *url, bool is_fleet)
{
    char address[LOCATION_BYTES];

    url_address(url, is_fleet, address);
    return inventory_text(i, "%.*s%s", (int)(object_url_inner(url) - url), url, address);
}

static const char *
built_in_url(struct inventory *i, const char *data_dir)
{
    struct buffer text = {0};
    const char *url = built_in_store_url(data_dir, &text, &(struct error){0}) == T4_OK
                          ? inventory_text(i, "%s", (const char *)text.data)
                          : "";

    buffer_free(&text);
    return url;
}

const char *
inventory_store_of(struct inventory *i, const char *data_dir)
{
    const char *catalog = inventory_text(i, "%s/" FLEET_CATALOG, data_dir), *url;
    struct node_directory_view view;
    struct error ignored = {0};
    bool is_fleet = node_directory_look(i->env, catalog, &view, &ignored) == T4_OK;
    char *moved;

    if ((!is_fleet && node_directory_look(i->env, data_dir, &view, &ignored) != T4_OK) ||
        view.memory.url[0] == '\0')
        return NULL;
    if (view.memory.built_in)
        return built_in_url(i, data_dir);
    moved = reseed_follow(i->env, data_dir, view.memory.url);
    url = servers_url(i, moved != NULL ? moved : view.memory.url, is_fleet);
    mem_free(moved);
    return url;
}

static void
take_database(struct inventory *i, struct found_copy *c, const T4__V1__HeldDatabase *h)
{
    const T4__V1__ReseedResponse *r = h->state;
    struct found_database *d = copy_add(i, c, h->name);
    uint64_t committed = r->committed > h->stored_index ? r->committed : h->stored_index;

    d->place = inventory_text(i, "%s", h->directory);
    d->lineage = r->lineage;
    if (r->lineage != 0 && r->defect[0] != '\0')
        d->problem = inventory_text(i, "%s", r->defect);
    d->lock_counter = h->lock_counter;
    d->manifest_counter = h->manifest_counter;
    d->stored_index = h->stored_index;
    d->oldest_index = h->oldest_index;
    d->last_damaged = h->last_damaged;
    d->incarnation = h->incarnation;
    d->asked_term = h->asked_term > r->term ? h->asked_term : r->term;
    d->leads = r->leads;
    d->follows = r->follows;
    d->is_copied = r->is_copied;
    d->is_uncertain = r->is_uncertain;
    d->has_seen_more = r->seen_index > r->last_index || r->seen_term > r->last_term;
    d->is_damaged = h->is_damaged;
    d->lacks_engine = h->lacks_engine;
    d->is_diverged = h->is_diverged;
    d->has_lost_store = h->has_lost_store;
    d->reaches_store = h->reaches_store;
    if (h->failure[0] != '\0')
        d->failure = inventory_text(i, "%s", h->failure);
    if (r->lineage == 0 && d->is_damaged)
        d->problem = "its file identity is damaged";
    d->has_state = r->lineage != 0 && d->problem == NULL;
    if (!d->has_state)
        return;
    d->summary = (struct copy_summary){
        .last_index = r->last_index,
        .committed = committed < r->last_index ? committed : r->last_index,
        .last_term = r->last_term,
        .term = r->is_uncertain ? 0 : r->term,
        .sample = {r->last_index, r->revision, h->time_ms},
        .generation = r->generation,
        .slot = h->stored_slot};
    buffer_append(&d->eras, r->eras.data, r->eras.len);
    d->revision = r->revision;
    d->time_ms = h->time_ms;
    if (d->is_damaged)
        d->problem = "its log is damaged, so it may have had later writes";
}

void
inventory_describe(struct inventory *i, struct found_copy *c,
                   const T4__V1__ReseedResponse *answer)
{
    const T4__V1__HeldDatabase *own = answer->n_held > 0 ? answer->held[0] : NULL;

    if (own == NULL || own->name[0] != '\0' || own->state == NULL) {
        c->problem = "its answer is not valid";
        c->blocks = true;
        return;
    }
    c->member_id = answer->member_id;
    c->peer_address = inventory_text(i, "%s", answer->peer_address);
    c->is_fleet = answer->is_fleet;
    c->refuses_reseed = answer->obstacle[0] != '\0';
    c->is_built_in = own->built_in_store;
    c->is_branch_server = object_url_is_branch(own->store);
    c->site.role = answer->site_role <= SITE_FENCED ? answer->site_role : SITE_PRIMARY;
    for (; c->n_servers < answer->n_members && c->n_servers < SERVERS_MAX; c->n_servers++)
        c->server_id[c->n_servers] = answer->members[c->n_servers];
    if (c->is_built_in && c->endpoint == NULL)
        c->url = built_in_url(i, c->path);
    else if (answer->target[0] != '\0' || (own->store[0] != '\0' && !c->is_built_in))
        c->url = servers_url(i, answer->target[0] != '\0' ? answer->target : own->store,
                             c->is_fleet);
    if (c->url != NULL)
        url_address(c->url, false, c->address);
    url_address(own->store, c->is_fleet, c->moved_from);
    if (c->is_built_in || strcmp(c->moved_from, c->address) == 0)
        c->moved_from[0] = '\0';
    for (size_t k = 0; k < (c->is_branch_server ? 1 : answer->n_held); k++)
        if (answer->held[k]->state != NULL)
            take_database(i, c, answer->held[k]);
    copy_sort(c);
}

/* The only way to test the lock is to take it, so we hold it briefly. */
static bool
is_in_use(struct env *env, const char *own_dir)
{
    char *path = env_path(own_dir, "lock");
    struct error ignored = {0};
    struct env_file *file;
    t4_status status = env->open(env->state, path, ENV_READONLY, &file, &ignored);

    if (status == T4_OK) {
        status = env->lock(env->state, file, &ignored);
        env->close(env->state, file);
    }
    mem_free(path);
    return status == T4_E_BUSY;
}

static bool
is_read_only(struct env *env, const char *own_dir)
{
    char *path = env_path(own_dir, "lock");
    struct error why = {0};
    struct env_file *file;

    if (env->open(env->state, path, 0, &file, &why) == T4_OK)
        env->close(env->state, file);
    mem_free(path);
    return why.number == EROFS || why.number == EACCES;
}

/* Not by inode, because the snapshot of a volume has the same ones and the same id. */
static bool
is_same_directory(const char *a, const char *b)
{
    char x[PATH_MAX], y[PATH_MAX];

    return strcmp(a, b) == 0 ||
           (realpath(a, x) != NULL && realpath(b, y) != NULL && strcmp(x, y) == 0);
}

/* The same directory may have been named twice, or through its server. */
static struct found_copy *
find_known(const struct inventory *i, const struct node_directory_view *view,
           const char *path, bool is_running)
{
    EACH_COPY (c, i) {
        const struct found_database *own = own_database(c);

        if (c->kind == KIND_DIRECTORY &&
            (c->path != NULL
                 ? is_same_directory(c->path, path)
                 : is_running && own != NULL && own->incarnation == view->incarnation))
            return c;
    }
    return NULL;
}

/* Before its first upload, or after damage, only that folder shows that the server has no bucket. */
static bool
has_store_folder(const char *data_dir)
{
    struct buffer url = {0};
    t4_status status = built_in_store_find(data_dir, &url, &(struct error){0});

    buffer_free(&url);
    return status == T4_OK;
}

static void
read_directory(struct inventory *i, struct found_copy *c)
{
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    T4__V1__ReseedResponse *answer = NULL;
    struct buffer text = {0};
    struct error error = {0};
    struct donor *donor;
    t4_status status = donor_open(&(struct donor_options){.set = i->set,
                                                          .stores = i->stores,
                                                          .backends = i->backends,
                                                          .data_dir = c->path,
                                                          .only_describes = true},
                                  &donor, &error);

    q.step = STEP(DESCRIBE);
    if (status == T4_OK)
        status = donor_step(donor, &q, &text, &error);
    donor_close(donor);
    if (status == T4_OK &&
        (answer = t4__v1__reseed_response__unpack(NULL, text.len, text.data)) == NULL)
        status = error_set(&error, T4_E_NOMEM, "out of memory");
    if (status == T4_OK) {
        if (answer->n_held > 0 && answer->held[0]->store[0] == '\0')
            answer->held[0]->built_in_store = has_store_folder(c->path);
        inventory_describe(i, c, answer);
        protobuf_c_message_free_unpacked(&answer->base, NULL);
    } else {
        c->problem = inventory_text(i, "%s", error.message);
        c->blocks =
            status != T4_E_NOTFOUND && status != T4_E_CORRUPT && status != T4_E_IO;
        c->is_built_in = !c->blocks && has_store_folder(c->path);
        if (c->is_built_in)
            url_address(c->url = built_in_url(i, c->path), false, c->address);
    }
    buffer_free(&text);
}

bool
inventory_add_directory(struct inventory *i, const char *path)
{
    const char *catalog = inventory_text(i, "%s/" FLEET_CATALOG, path);
    bool is_running = is_in_use(i->env, path) || is_in_use(i->env, catalog);
    struct node_directory_view view;
    struct found_copy *c;

    if (node_directory_look(i->env, catalog, &view, &(struct error){0}) != T4_OK)
        node_directory_look(i->env, path, &view, &(struct error){0});
    c = find_known(i, &view, path, is_running);
    if (c == NULL && (c = inventory_add(i, KIND_DIRECTORY, path)) == NULL)
        return false;
    if (c->path != NULL)
        return true;
    c->name = c->path = inventory_text(i, "%s", path);
    c->is_running |= is_running;
    c->is_read_only = is_read_only(i->env, path) || is_read_only(i->env, catalog);
    i->looking(path);
    if (c->endpoint == NULL)
        read_directory(i, c);
    else if (c->is_built_in)
        url_address(c->url = built_in_url(i, path), false, c->address);
    return true;
}

void
inventory_add_built_in_stores(struct inventory *i)
{
    EACH_COPY (c, i) {
        const struct found_database *own = own_database(c);
        struct node_directory_view view;

        /* On another machine, that path may be another server's, or a copy. */
        if (c->is_built_in && c->path == NULL && own != NULL &&
            node_directory_look(i->env, own->place, &view, &(struct error){0}) == T4_OK &&
            view.incarnation == own->incarnation && is_in_use(i->env, own->place))
            inventory_add_directory(i, own->place);
    }
}
