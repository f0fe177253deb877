/*
 * donor.c - carries out one step on one data directory.
 *
 * A client may send a running server to another store only while its own is lost, and only
 * to one of the same kind.  The server keeps its wrappers, keys and credentials.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/servers.h"
#include "log/objectlog/site.h"
#include "log/route/route.h"
#include "node/cluster.h"
#include "node/store_loss.h"
#include "plugin/object/seal.h"
#include "recover/reseed/donor_int.h"

#define GLANCES 5u

static bool
is_own(const struct subject *s)
{
    return s->request->name[0] == '\0';
}

static bool
moves(const struct donor *d)
{
    return d->from[0] != '\0' && strcmp(d->from, d->to) != 0;
}

void
donor_set_store(struct donor *d, struct object_store **slot, struct object_store *store)
{
    struct object_store *old = *slot;

    mutex_lock(&d->lock);
    *slot = store;
    if (d->is_stopping && store != NULL)
        object_cancel(store);
    mutex_unlock(&d->lock);
    object_close(old);
}

/* --- the target --------------------------------------------------------------------- */

/* Otherwise reseed_lies_in() misjudges it, or the file store-moved cannot hold it. */
static bool
is_plain(const char *address)
{
    for (const char *p = address; *p != '\0'; p++) {
        size_t dots = *p == '/' ? strspn(p + 1, ".") : 0;

        if ((unsigned char)*p < ' ' || *p == 0x7f ||
            (dots > 0 && dots == strcspn(p + 1, "/")))
            return false;
    }
    return true;
}

/* A healthy store also fails a request now and then. */
static bool
is_lost(const struct subject *own)
{
    struct env *env = own->donor->env;
    uint64_t until_ns = env_now_ns(env) + GLANCE_NS * 3 / 2;

    /* Only the leader reads the lock often enough to know that it has gone back. */
    if (node_store_loss(own->node, NULL) == LOSS_OF_RECOVERY)
        return true;
    for (unsigned i = 0; i < GLANCES && env_now_ns(env) < until_ns; i++)
        if (target_is_usable(own, own->donor->options.backends->store))
            return false;
    return true;
}

static t4_status
check_move(const struct subject *own, struct error *error)
{
    const struct donor *d = own->donor;
    const char *to = own->request->to;

    if (!is_plain(d->to))
        return error_set(error, T4_E_INVALID,
                         "the URL must be plain, without . or .. or control characters");
    if (reseed_lies_in(d->from, d->to) || reseed_lies_in(d->to, d->from))
        return error_set(error, T4_E_INVALID, "one of %s and %s lies inside the other",
                         d->from, d->to);
    if (own->node == NULL)
        return T4_OK;
    if (!backends_is_url(to) || strpbrk(to, "?#") != NULL ||
        strncmp(d->from, d->to, strcspn(d->from, "/") + 2) != 0 ||
        (seal_covers(to) && !seal_covers(d->options.set->place.object_store))) {
        error_set(error, T4_E_INVALID,
                  "a running server keeps the kind and the settings of its store, %s",
                  d->from);
        return error_hint(error, "to change them, stop the servers and use --data-dir");
    }
    if (is_lost(own))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "its store %s is not lost", d->from);
    return error_hint(error,
                      "t4 store move moves a store; if it is damaged, " RECOVER_HINT);
}

static t4_status
open_below(const struct donor *d, const char *path, struct object_store **out,
           struct error *error)
{
    char *url = d->is_fleet ? catalog_url_below(d->url, path) : mem_strdup(d->url);
    t4_status status = object_open(url, &d->plugins, out, error);

    mem_free(url);
    return status;
}

/* A directory store creates only the last folder of its path. */
static t4_status
open_target(struct donor *d, struct error *error)
{
    static const char *const paths[] = {"", "db", FLEET_CATALOG};
    t4_status status = T4_OK;

    for (size_t i = d->is_fleet && url_is_directory(d->url) ? 0 : 2;
         i < 3 && status == T4_OK; i++) {
        struct object_store *store;

        status = open_below(d, paths[i], &store, error);
        donor_set_store(d, &d->target, store);
    }
    return status;
}

static t4_status
check_server(const struct subject *s, struct error *error)
{
    const char *obstacle = describe_obstacle(s);

    if (obstacle == nullptr)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s", obstacle);
    return error_hint(error, "stop that server, and name its directory with --data-dir");
}

/* Each run begins with the own database.  Older handles may refer to a deleted folder or key. */
static t4_status
choose_target(struct subject *own, struct error *error)
{
    struct donor *d = own->donor;
    const struct leadership_recollection *memory = &own->identity.memory;
    const char *url = d->options.set->place.object_store, *to = own->request->to;
    const char *used =
        own->node != NULL ? object_url(d->options.backends->store) : memory->url;
    char configured[LOCATION_BYTES];
    struct route_view route;

    donor_set_store(d, &d->target, NULL);
    if (own->node != NULL && route_look(d->options.backends->store, &route) &&
        route.has_moved) {
        url = d->options.stores->next_store;
        d->plugins = d->options.stores->next;
    }
    if (url == nullptr) {
        error_set(error, T4_E_PRECONDITION, "it uses the built-in store");
        return error_hint(error, "stop it, and use --data-dir");
    }
    if (check_server(own, error) != T4_OK)
        return error->status;
    if (seal_check_copy(used, url, false, error) != T4_OK)
        return error_hint(error, "add --object-store-encryption-key-file");
    url_address(url, false, configured);
    url_address(memory->built_in ? "" : used, d->is_fleet, d->from);
    url_address(own->node == NULL ? url : to[0] != '\0' ? to : d->from, false, d->to);
    if (moves(d) && check_move(own, error) != T4_OK)
        return error->status;
    mem_free(d->url);
    d->url = url_readdress(url, configured, d->to);
    return open_target(d, error);
}

/* --- the database of a step --------------------------------------------------------- */

static t4_status
find_own(struct subject *s, struct branch_folder *folder, struct error *error)
{
    const char *url = s->identity.memory.url;
    t4_status status;

    s->dir = mem_strdup(s->donor->own_dir);
    status = node_directory_look(s->donor->env, s->dir, &s->identity, error);
    if (object_url_is_branch(url))
        branch_folder_parse(slice_str(url + strlen(url) - (BRANCH_FOLDER_BYTES - 2)),
                            folder);
    return status == T4_OK ? choose_target(s, error) : status;
}

static t4_status
open_tenant(const struct subject *s, struct object_store *beside,
            struct object_store **out, struct error *error)
{
    return fleet_open_store_beside(beside, s->donor->options.set, s->place.url,
                                   s->place.seal_key, out, error);
}

static t4_status
find_hosted(struct subject *s, struct branch_folder *folder, struct error *error)
{
    const ProtobufCBinaryData *record = &s->request->record;
    struct donor *d = s->donor;
    struct object_store *tenant = NULL;
    char name[LOCATION_BYTES];
    t4_status status = T4_OK;

    url_address(s->request->to, false, name);
    if (d->target == NULL || (name[0] != '\0' ? strcmp(name, d->to) != 0
                                              : moves(d) && d->options.fleet != NULL)) {
        error_set(error, T4_E_PRECONDITION,
                  "it has restarted, or another command is running");
        return error_hint(error, "run the command again");
    }
    if (s->ancestry.n > 0)
        *folder = ancestry_owner(&s->ancestry, UINT64_MAX);
    if (record->len > 0 && d->is_fleet) {
        status = catalog_locate(d->options.set, d->url,
                                slice_of(record->data, record->len), &s->place, error);
        if (status == T4_OK)
            status = open_tenant(s, d->target, &tenant, error);
        donor_set_store(d, &d->tenant, tenant);
    }
    subject_find_hosted(s, folder->id);
    /* A single server that waits for its store has to start over anyway. */
    if (s->node != NULL && !node_is_clustered(s->node) && !node_holds_term(s->node)) {
        fleet_leave(&s->use);
        s->node = NULL;
    }
    return status == T4_OK ? check_server(s, error) : status;
}

static t4_status
subject_open(struct subject *s, struct error *error)
{
    const T4__V1__ReseedRequest *q = s->request;
    struct donor *d = s->donor;
    struct branch_folder folder = {0, 0};
    t4_status status;

    if (strlen(q->name) >= FLEET_NAME_BYTES ||
        (q->inherits.len > 0 &&
         ancestry_decode(slice_of(q->inherits.data, q->inherits.len), &s->ancestry) !=
             T4_OK))
        return error_set(error, T4_E_INVALID, "the name or the ancestry is not valid");
    if (d->options.fleet != NULL)
        s->node = fleet_borrow_node(d->options.fleet, q->name, &s->use);
    status = is_own(s) ? find_own(s, &folder, error) : find_hosted(s, &folder, error);
    if (status != T4_OK)
        return status;
    s->store = object_view(d->tenant != NULL ? d->tenant : d->target, folder);
    s->log = objectlog_new(
        &(struct objectlog_options){.env = d->env,
                                    .store = s->store,
                                    .address = "",
                                    .timeout_ns = d->options.set->lead.timeout_ns});
    return T4_OK;
}

static void
subject_close(struct subject *s)
{
    subject_leave(s);
    objectlog_close(s->log);
    object_close(s->store);
    donor_set_store(s->donor, &s->donor->tenant, NULL);
    ancestry_free(&s->ancestry);
}

/* --- the steps ---------------------------------------------------------------------- */

/* Its wrappers and parameters are taken to be the target's. */
static t4_status
open_previous(const struct subject *own, const char *from, struct object_store **out,
              struct error *error)
{
    const struct donor *d = own->donor;
    char *url = url_readdress(object_url(own->store), d->to, from);
    t4_status status = moved_open(d, url, out, error);

    mem_free(url);
    return status;
}

/* The directory may have stopped before its store got another role. */
static t4_status
examine_previous(const struct subject *own, bool *is_usable, struct error *error)
{
    const struct donor *d = own->donor;
    struct object_store *old = NULL;
    struct error ignored = {0};
    struct lock_object lock;
    t4_status status = T4_OK;

    *is_usable = false;
    if (own->node != NULL || d->from[0] == '\0')
        return T4_OK;
    if (open_previous(own, d->from, &old, &ignored) == T4_OK &&
        moved_get_lock(old, &lock, NULL, &ignored) == T4_OK) {
        if (!d->options.is_primary)
            status = store_role_check(
                &(struct role_facts){
                    .url = d->from, .wanted = IDS_OF(&own->identity), .lock = &lock},
                USE_RESEED, error);
        *is_usable = moves(d) && target_is_usable(own, old);
    }
    object_close(old);
    return status;
}

static void
examine_own(const struct subject *own, bool previous_is_usable, struct buffer *out)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    struct donor *d = own->donor;

    r.member_id = own->identity.member_id;
    r.target = d->to;
    if (moves(d))
        r.previous = d->from;
    r.previous_is_usable = previous_is_usable;
    append_response(out, &r);
    list_servers(own, out);
}

static t4_status
examine_copy(struct subject *s, const struct target_state *found, struct buffer *out,
             struct error *error)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    const struct leadership_recollection *memory = &s->identity.memory;
    const char *lack = "";
    struct buffer eras = {0};
    struct copy c;
    t4_status status = copy_open(s, false, &c, error), compared = T4_OK;

    if (status != T4_OK)
        r.defect = error->message;
    if (status == T4_OK && found->was_reseeded)
        compared = copy_compare(s, &c, &lack, error);
    else if (!found->is_stored &&
             (c.is_damaged || c.last_index < memory->place.last_index))
        lack = "its log is damaged after that";
    else if (found->last_index > c.last_index || found->term > c.term)
        lack = "the store shows that another server got further";
    r.lack = (char *)(uintptr_t)lack;
    describe_copy(s, &c, &eras, &r);
    r.leads &= found->term <= c.term;
    r.term = c.term > found->term ? c.term : found->term;
    append_response(out, &r);
    buffer_free(&eras);
    copy_close(&c);
    /* These say nothing about the copy, so nobody may give it up because of them. */
    return status == T4_E_TIMEOUT || status == T4_E_NOMEM || status == T4_E_DENIED
               ? status
               : compared;
}

static t4_status
examine(struct subject *s, struct buffer *out, struct error *error)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    struct target_state found;
    bool previous_is_usable = false;
    t4_status status =
        is_own(s) ? examine_previous(s, &previous_is_usable, error) : T4_OK;

    if (status != T4_OK)
        return status;
    status = target_examine(s, &found, error);
    if (status == T4_OK && is_own(s) && moves(s->donor))
        status = target_check_empty(s, error);
    if (status == T4_OK && is_own(s) && moves(s->donor))
        status = target_check_family(s, error);
    if (status != T4_OK)
        return status;
    r.is_stored = found.is_stored;
    r.successor = found.successor;
    append_response(out, &r);
    if (is_own(s))
        examine_own(s, previous_is_usable, out);
    return !found.is_stored || found.was_reseeded || is_own(s)
               ? examine_copy(s, &found, out, error)
               : T4_OK;
}

/* Files that have survived need the old key of their names.  Without it, a new one is made. */
static void
restore_seal(struct object_store *store)
{
    struct object_store *root = object_view(store, (struct branch_folder){0, 0});
    struct t4_put put = {.size = sizeof put, .key = slice_str(SEAL_NAMES_KEY)};

    if (object_head(root, put.key, OBJECT_RETRY(GLANCE_NS), NULL, NULL) == T4_E_NOTFOUND)
        (void)object_put(root, &put, OBJECT_RETRY(GLANCE_NS), NULL, NULL);
    object_close(root);
}

/* Even at the same URL, the old handle may hold a deleted directory or a lost key. */
static t4_status
redirect(struct subject *s, struct error *error)
{
    struct donor *d = s->donor;
    struct object_store *store = node_options_of(s->node)->store, *successor;
    char used[LOCATION_BYTES], wanted[LOCATION_BYTES];
    t4_status status;

    url_address(object_url(store), false, used);
    url_address(object_url(s->store), false, wanted);
    if (strcmp(used, wanted) == 0) {
        if (target_is_usable(s, store) && target_is_usable(s, s->store))
            return T4_OK;
        if (seal_covers(object_url(store)))
            restore_seal(store);
        else if (!url_is_directory(d->url))
            return T4_OK;
    }
    if (!is_own(s) && d->tenant == NULL) /* it shares the store of the own database */
        return T4_OK;
    status = is_own(s) ? open_below(d, FLEET_CATALOG, &successor, error)
                       : open_tenant(s, d->options.backends->store, &successor, error);
    if (status == T4_OK)
        object_redirect(store, successor);
    return status;
}

/* A new server must find the running ones, whose roster may not look for a long time. */
static t4_status
restore_servers(const struct subject *own, struct error *error)
{
    struct buffer text = {0};
    t4_status status = env_read_file(own->donor->env, own->dir, SERVERS_KEY,
                                     SERVERS_TEXT_MAX, &text, error);

    if (status == T4_OK)
        status = objectlog_create(own->log, SERVERS_KEY, buffer_slice(&text), error);
    buffer_free(&text);
    return status == T4_E_NOTFOUND || status == T4_E_EXISTS ? T4_OK : status;
}

static t4_status
begin_move(struct subject *own, struct error *error)
{
    struct buffer unused = {0};
    t4_status status = examine(own, &unused, error);

    buffer_free(&unused);
    if (status == T4_OK)
        status = object_probe(own->store, slice_str(PROBE_PREFIX), error);
    if (status != T4_OK)
        return status;
    objectlog_mark_prefix(own->store, own->identity.cluster_id, own->identity.lineage,
                          own->donor->options.set->lead.timeout_ns);
    return moved_record(own->donor, error);
}

/* A server would otherwise start in the role that the directory remembers. */
static t4_status
forget_role(const struct donor *d, struct error *error)
{
    const char *dir = d->options.data_dir;
    char *path = env_path(dir, SITE_KEY);
    t4_status status = d->env->unlink(d->env->state, path, error);

    mem_free(path);
    return status == T4_OK || status == T4_E_NOTFOUND
               ? d->env->sync_dir(d->env->state, dir, error)
               : status;
}

static t4_status
switch_own(struct subject *own, struct error *error)
{
    struct donor *d = own->donor;
    t4_status status = moves(d) ? begin_move(own, error) : T4_OK;

    if (status == T4_OK && d->options.is_primary)
        status = forget_role(d, error);
    if (status != T4_OK || own->node == NULL)
        return status;
    status = redirect(own, error);
    if (status == T4_OK && moves(d)) {
        char *url = mem_strdup(d->url);

        buffer_append(&d->lent, &url, sizeof url);
        fleet_set_store_url(d->options.fleet, url);
        LOG_WARN("switching to another object store", "from", d->from, "to", d->to,
                 "hint", "change --object-store", NULL);
        memcpy(d->from, d->to, sizeof d->from);
    }
    return status == T4_OK ? restore_servers(own, error) : status;
}

static void
fence(const struct subject *own, struct buffer *out)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    const struct donor *d = own->donor;
    char from[LOCATION_BYTES];
    struct object_store *old;
    struct error error = {0};
    struct lock_object lock;

    if (!moved_from(d, d->to, from))
        return;
    r.previous = from;
    r.previous_is_usable =
        open_previous(own, from, &old, &error) != T4_OK ||
        moved_fence(d, old, own->store, d->to, true, NULL, &error) != T4_OK ||
        moved_get_lock(old, &lock, NULL, &error) != T4_OK;
    if (!r.previous_is_usable && lock.move == MOVE_NONE)
        r.obstacle = "now holds another database, or a newer copy of this one";
    object_close(old);
    append_response(out, &r);
}

static t4_status
carry_out(struct subject *s, T4__V1__ReseedResponse *r, struct buffer *out,
          struct error *error)
{
    T4__V1__ReseedRequest__Step step = s->request->step;
    t4_status status;

    if (step == STEP(EXAMINE))
        return examine(s, out, error);
    if (step == STEP(LIST) && is_own(s))
        return list_databases(s, out, error);
    /* The new store's lock is released, so any server may take it without a jump. */
    if (s->donor->lock_file != NULL &&
        (status = leadership_disown_lock(s->donor->env, s->donor->own_dir, error)) !=
            T4_OK)
        return status;
    if (step == STEP(SWITCH) && is_own(s))
        return switch_own(s, error);
    if (moves(s->donor) && s->donor->options.fleet != NULL)
        return error_set(error, T4_E_PRECONDITION, "it has not switched to the target");
    if (step == STEP(SWITCH))
        return s->node != NULL ? redirect(s, error) : T4_OK;
    if (step == STEP(REGISTER))
        return target_register(s, BRANCH_READY, error);
    if (step == STEP(SEED) && s->identity.lineage != 0)
        return seed_write(s, r, error);
    if (step == STEP(BURY) && s->ancestry.n > 0 && !s->request->keeps_leading)
        return seed_bury(s, error);
    if (step == STEP(RETIRE_PARENT) && s->ancestry.n > 0)
        return seed_retire_parent(s, error);
    if (step != STEP(FENCE) || !is_own(s))
        return error_set(error, T4_E_INVALID,
                         "that step does not apply to this database");
    fence(s, out);
    return T4_OK;
}

t4_status
donor_step(struct donor *d, const T4__V1__ReseedRequest *q, struct buffer *out,
           struct error *error)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    struct subject s = {.donor = d, .request = q};
    t4_status status;

    if (q->step == STEP(DESCRIBE))
        return describe_directory(d, out, error);
    CHECK(!d->options.only_describes);
    status = subject_open(&s, error);
    if (status == T4_OK)
        status = carry_out(&s, &r, out, error);
    subject_close(&s);
    /* One database or one bad disk must not keep the others from being saved. */
    if (q->step == STEP(EXAMINE) && !is_own(&s) &&
        (status == T4_E_EXISTS || status == T4_E_INVALID || status == T4_E_CORRUPT))
        r.obstacle = error->message;
    else if (q->step == STEP(SEED) && status == T4_E_CORRUPT)
        r.defect = error->message;
    else if (status != T4_OK)
        return error->status = status;
    append_response(out, &r);
    return T4_OK;
}

/* --- lifetime ----------------------------------------------------------------------- */

t4_status
donor_open(const struct donor_options *o, struct donor **out, struct error *error)
{
    struct donor *d = *out = mem_zalloc(sizeof *d);
    struct node_directory_view view;
    struct site_object site;
    t4_status status;

    d->options = *o;
    d->plugins = backends_object_options(o->stores);
    d->env = d->plugins.env;
    mutex_init(&d->lock);
    d->own_dir = env_path(o->data_dir, FLEET_CATALOG);
    d->is_fleet = o->fleet != NULL ? o->set->fleet.enabled
                                   : node_directory_look(d->env, d->own_dir, &view,
                                                         error) != T4_E_NOTFOUND;
    if (!d->is_fleet)
        d->own_dir[strlen(o->data_dir)] = '\0';
    if (o->fleet != NULL || o->only_describes)
        return T4_OK;
    status = node_directory_look(d->env, d->own_dir, &view, error);
    if (status == T4_OK)
        status = node_directory_lock(d->env, d->own_dir, &d->lock_file, error);
    if (status == T4_OK && o->is_primary)
        return T4_OK;
    if (status == T4_OK)
        status = site_read_copy(d->env, o->data_dir, &site, error);
    if (status == T4_OK)
        status =
            store_role_check(&(struct role_facts){.data_dir = o->data_dir, .site = &site},
                             USE_RESEED, error);
    return status == T4_E_BUSY
               ? error_hint(error, "name a running server with --endpoints")
               : status;
}

void
donor_close(struct donor *d)
{
    if (d == NULL)
        return;
    for (size_t i = 0; i < d->lent.len / sizeof(char *); i++)
        mem_free(((char **)(void *)d->lent.data)[i]);
    if (d->lock_file != NULL)
        d->env->close(d->env->state, d->lock_file);
    object_close(d->target);
    mutex_destroy(&d->lock);
    buffer_free(&d->lent);
    mem_free(d->own_dir);
    mem_free(d->url);
    mem_free(d);
}
