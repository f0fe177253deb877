/*
 * repair.c - visits each database below a URL, parents first, and orders the steps.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/resource.h>

#include "base/env/file.h"
#include "base/units.h"
#include "base/usage/workers.h"
#include "data/history/history.h"
#include "data/verify/verify.h"
#include "fleet/catalog/catalog.h"
#include "fleet/catalog/record.h"
#include "format/entry.h"
#include "format/record.h"
#include "plugin/object/guest.h"
#include "plugin/object/seal.h"
#include "recover/repair/repair_int.h"

#define ATTEMPTS 5u /* against other writers */

/* Main and its branches. */
struct family {
    struct repair_run *run;
    struct object_store *store, *copy; /* the second may be NULL */
    const struct server_list *fleet;   /* its servers, if it serves main */
    const char *claim;                 /* what the object `fleet` must say, or NULL */
    struct server_list servers;        /* that host the branches */
    struct buffer folders, level;      /* struct branch_folder: all, and those in hand */
    struct buffer queue;               /* [run's lock] the children of those */
    struct registry outside; /* [run's lock] the lines of its outside branches */
};

/* A reader has up to 17 requests under way, and libcurl takes three descriptors for each. */
uint32_t
repair_at_once(void)
{
    struct rlimit limit = {};

    getrlimit(RLIMIT_NOFILE, &limit);
    return limit.rlim_cur / 64 >= 160 ? 160
           : limit.rlim_cur < 128     ? 1
                                      : (uint32_t)(limit.rlim_cur / 64) - 1;
}

/* --- objects that servers write again ----------------------------------------------- */

static t4_status
read_servers(struct repair *r, struct stored *at, struct error *error)
{
    t4_status status = repair_read(r, SERVERS_KEY, SERVERS_TEXT_MAX, at, error);

    if (status == T4_OK)
        status = repair_judge(r, at, servers_decode(buffer_slice(&r->text), &r->servers),
                              error);
    if (at->state != STORED_INTACT)
        r->servers.n = 0;
    return status;
}

/* Servers replace these themselves, unless the store refuses to return them. */
static t4_status
remove_unreadable(struct repair *r, struct error *error)
{
    static const char *const keys[] = {ADDRESSES_KEY, ENDPOINTS_KEY};
    t4_status status = T4_OK;

    for (size_t i = 0; i < sizeof keys / sizeof keys[0] && status == T4_OK; i++) {
        struct stored at;

        status = repair_read(r, keys[i], BRANCH_OBJECT_MAX, &at, error);
        if (status == T4_OK && at.state == STORED_DAMAGED)
            status = repair_remove(r, keys[i], "the servers write it again", error);
    }
    return status;
}

/* An empty claim, or another fleet's, may be newer than the catalog. */
static t4_status
check_claim(struct repair *r, const char *claim, struct error *error)
{
    struct stored at;
    t4_status status = repair_read(r, FLEET_KEY, OBJECT_TEXT_MAX, &at, error);

    if (status != T4_OK || catalog_is_claim(buffer_slice(&r->text), slice_str(claim)))
        return status;
    if (at.state == STORED_INTACT && !catalog_claim_is_damaged(buffer_slice(&r->text))) {
        error_set(error, T4_E_INVALID,
                  "the object " FLEET_KEY " says that the database has left this fleet");
        return error_hint(error,
                          "if that is wrong, delete the object and run the command "
                          "again; otherwise run t4 database detach");
    }
    if (at.state == STORED_INTACT)
        at.state = STORED_DAMAGED;
    return repair_write(r, &at, slice_str(claim), "made anew from the catalog", error);
}

/* --- one database ------------------------------------------------------------------- */

static t4_status
find_servers(struct family *f, struct repair *r, struct stored *at, struct error *error)
{
    bool is_main = object_folder(r->store).id == 0;
    t4_status status = read_servers(r, at, error);

    r->is_hosted = is_main ? f->fleet != NULL : at->state == STORED_MISSING;
    if (r->is_hosted)
        r->servers = is_main ? *f->fleet : f->servers;
    if (is_main)
        f->servers = r->servers;
    return status;
}

/* A change of roles skips a damaged database, which keeps its standby's lock in a primary's store. */
static bool
is_left_closed(const struct repair *r)
{
    const struct site_object *site = &r->run->site;

    return r->lock.move == MOVE_STANDBY && site->counter > 0 &&
           (site->role == SITE_PRIMARY || site->role == SITE_OPENING);
}

static t4_status
repair_once(struct family *f, struct repair *r, struct registry *children,
            struct error *error)
{
    bool is_main = object_folder(r->store).id == 0, is_usable = false,
         lacks_parent = false;
    struct stored servers;
    t4_status status = repair_read_roots(r, error);
    bool has_claim = is_main && f->claim != NULL, had_roots = r->ids.cluster_id != 0;
    const struct role_facts facts = repair_role_facts(r);

    if (status == T4_OK && !is_left_closed(r) &&
        store_role_check(&facts, USE_MAINTAIN, error) != T4_OK) {
        if (store_role_of(&facts) != STORE_IS_STANDBY)
            return T4_E_INVALID;
        if (facts.lock == NULL) /* a new one would make it a second primary */
            return error_hint(error,
                              "restart the standby's servers, which copy what is "
                              "missing; first delete " LOCK_KEY " if it is damaged");
        /* A standby takes no repair but from its primary. */
        return f->copy != NULL
                   ? T4_OK
                   : error_hint(error, "add --from-copy with the primary's URL");
    }
    if (status == T4_OK && has_claim && had_roots)
        status = check_claim(r, f->claim, error);
    if (status == T4_OK && is_main && f->fleet == NULL && r->ids.lineage != 0)
        status = repair_outside(r, &lacks_parent, error);
    if (status == T4_OK && lacks_parent) {
        repair_tell(r, REPAIR_NOTE, "the rest cannot be checked without that object");
        return T4_OK;
    }
    if (status == T4_OK)
        status = find_servers(f, r, &servers, error);
    if (status == T4_OK && r->lock.move != MOVE_REMOVED)
        status = repair_roots(r, &is_usable, error);
    /* Only now do we know that the store is t4's, and that we have its seal. */
    if (status == T4_OK && has_claim && !had_roots)
        status = check_claim(r, f->claim, error);
    if (status == T4_OK && servers.state == STORED_DAMAGED)
        status = repair_remove(r, SERVERS_KEY, "the servers register again", error);
    if (status == T4_OK)
        status = remove_unreadable(r, error);
    if (status == T4_OK)
        status = repair_registry(r, &f->folders, children, error);
    if (status == T4_OK && is_usable)
        status = repair_files(r, error);
    return status;
}

static void
repair_database(struct family *f, struct repair *r)
{
    uint64_t id = object_folder(r->store).id;
    struct registry children = {0};
    struct branch_line outside = {0};
    struct error error = {0};
    t4_status status = T4_E_PRECONDITION;

    f->run->result->databases++;
    if (r->options->dry_run && f->run->result->changes > 0 &&
        object_ancestry(objectlog_options(r->log)->store,
                        &(const struct ancestry *){NULL}, &error) != T4_OK) {
        repair_tell(r, REPAIR_NOTE,
                    "it cannot be checked without its object " INHERITS_KEY);
        return;
    }
    /* A store that takes one write a second to a name shows another writer by throttling us. */
    for (unsigned i = 0;
         i < ATTEMPTS && (status == T4_E_PRECONDITION || status == T4_E_BUSY); i++) {
        /* A leader that goes on writing manifests has found nothing older. */
        r->force = r->options->force && i + 1 < ATTEMPTS;
        if (r->force != r->options->force)
            repair_tell(r, REPAIR_NOTE,
                        "--force is left out here, because a leader is at work");
        status = repair_once(f, r, &children, &error);
    }
    if (status == T4_E_PRECONDITION)
        error_hint(&error, "a server keeps changing the store; run the command again");
    if (status != T4_OK)
        repair_tell_error(r, &error);
    mutex_lock(&f->run->lock);
    if (r->has_losses && registry_find(&f->outside, id) != NULL)
        outside = *registry_find(&f->outside, id);
    for (size_t i = 0; i < children.n; i++) {
        struct branch_folder child = {id, children.line[i].id};
        const struct branch_folder *other;
        bool is_needed = branch_is_ready(&children.line[i]);

        EACH (other, f->folders)
            is_needed |=
                children.line[i].state == BRANCH_REMOVING && other->parent == child.id;
        if (is_needed)
            buffer_append(&f->queue, &child, sizeof child);
        if (is_needed && children.line[i].is_outside)
            registry_add(&f->outside, &children.line[i]);
    }
    mutex_unlock(&f->run->lock);
    if (outside.id != 0)
        repair_tell(
            r, REPAIR_NOTE,
            "the outside branch %s reads these files; --from-copy takes them from a "
            "standby, and t4 store reseed saves that branch from its own disks",
            outside.name);
    registry_free(&children);
}

static t4_status
list_folder(void *arg, struct t4_slice key, const struct t4_object_info *info)
{
    struct buffer *all = arg;
    struct branch_folder f;

    (void)info;
    if (branch_folder_parse(key, &f) &&
        (all->len == 0 || memcmp(all->data + all->len - sizeof f, &f, sizeof f) != 0))
        buffer_append(all, &f, sizeof f);
    return T4_OK;
}

static void
visit_folder(void *family, size_t i)
{
    struct family *f = family;
    struct repair *r =
        repair_new(f->run, f->store, ((struct branch_folder *)(void *)f->level.data)[i]);
    struct error error = {0};
    t4_status status;

    if (!f->run->only_releases)
        repair_database(f, r);
    status = repair_release(r, &error);
    if (status != T4_OK && status != T4_E_PRECONDITION && !r->has_losses)
        repair_tell_error(r, &error);
    repair_free(r);
}

static void
repair_family(struct family *f)
{
    struct branch_folder folder = object_folder(f->store);
    struct repair *r = repair_new(f->run, f->store, (struct branch_folder){0});
    struct error error = {0};
    struct stored at;

    if (f->copy != NULL)
        repair_from_copy(f->run, f->store, f->copy, folder);
    if (objectlog_walk(r->log, BRANCHES_PREFIX, "", list_folder, &f->folders, &error) ==
            T4_OK &&
        (folder.id == 0 || find_servers(f, r, &at, &error) == T4_OK))
        buffer_append(&f->queue, &folder, sizeof folder);
    else
        repair_tell_error(r, &error);
    repair_free(r);
    while (f->queue.len > 0) {
        bool is_first = f->level.len == 0;

        buffer_free(&f->level);
        f->level = f->queue;
        f->queue = (struct buffer){0};
        /* A fleet's tenants already run side by side. */
        workers_each("t4-repair", f->claim != NULL ? 2 : repair_at_once(),
                     f->level.len / sizeof folder, visit_folder, f);
        if (is_first && f->run->only_releases)
            buffer_append_slice(&f->queue, buffer_slice(&f->folders));
    }
    buffer_free(&f->level);
    buffer_free(&f->folders);
    buffer_free(&f->queue);
    registry_free(&f->outside);
}

/* --- a fleet ------------------------------------------------------------------------ */

static enum object_urgency
rank_alike(uint32_t kind, struct t4_slice key, uint64_t bytes)
{
    (void)kind, (void)key, (void)bytes;
    return URGENCY_FETCH;
}

static t4_status
repair_tenant(const struct family *catalog, const struct record *record,
              struct error *error)
{
    const struct repair_options *o = catalog->run->options;
    const char *key = member_text(record->json, "seal_key"),
               *folder = o->set->fleet.key_dir;
    struct family f = {.run = catalog->run, .fleet = &catalog->servers};
    char *url, *key_file, claim[LOCATION_BYTES];
    t4_status status;

    if (key[0] != '\0' && folder == NULL) {
        error_set(error, T4_E_INVALID, "it has a seal key of its own");
        return error_hint(error, "add --database-key-dir");
    }
    url = catalog_url_of(o->url, record);
    key_file = key[0] != '\0' ? env_path(folder, key) : NULL;
    status =
        object_open_guest(object_host(catalog->store, o->objects->plugin_dir, rank_alike),
                          url, key_file, &f.store, error);
    if (status != T4_OK && object_lacks_folder(error) && catalog->copy != NULL)
        status = stored_create_beside(o->set, catalog->store, record, &f.store, error);
    if (status == T4_OK && catalog->copy != NULL) {
        mem_free(url);
        url = catalog_url_of(o->copy_url, record);
        status = object_open_guest(
            object_host(catalog->copy, o->objects->plugin_dir, rank_alike), url, key_file,
            &f.copy, error);
    }
    if (status == T4_OK) {
        snprintf(claim, sizeof claim, "%.*s", SLICE_ARGS(catalog_claim(o->url, f.store)));
        f.claim = claim;
        repair_family(&f);
    }
    object_close(f.store);
    object_close(f.copy);
    mem_free(key_file);
    mem_free(url);
    return status;
}

static void
visit_record(void *family, size_t i)
{
    const struct family *catalog = family;
    struct repair_run *run = catalog->run;
    const struct stored_record *stored = &run->records.at[i];
    /* A new lock keeps a dropped database from being deleted, so --force leaves those out. */
    bool takes_dropped = run->options->copy_url != NULL && !run->options->force;
    struct error error = {0};
    t4_status status = T4_OK;
    struct repair *r;

    if (!stored->is_valid)
        status = error_set(&error, T4_E_INVALID, "the record %.*s is invalid",
                           SLICE_ARGS(stored->key));
    else if (stored->record.state == RECORD_READY ||
             (takes_dropped && stored_is_at_both_sites(&stored->record)))
        status = repair_tenant(catalog, &stored->record, &error);
    if (status == T4_OK || run->only_releases)
        return;
    if (stored->is_valid)
        error_wrap(&error, "the database %s", stored->record.name);
    r = repair_new(run, catalog->store, (struct branch_folder){0});
    repair_tell_error(r, &error);
    repair_free(r);
}

static void
repair_fleet(struct family *catalog)
{
    struct repair_run *run = catalog->run;
    struct repair *r = repair_new(run, catalog->store, (struct branch_folder){0});
    struct error error = {0};

    repair_family(catalog);
    if (!run->only_releases &&
        stored_records_read(run->options->set, r->store, run->options->tmp, 0,
                            &run->records, &error) != T4_OK)
        repair_tell(
            r,
            run->options->dry_run && run->result->changes > 0 ? REPAIR_NOTE : REPAIR_LOSS,
            "the databases were not checked, because the catalog cannot be read: %s",
            error.message);
    workers_each("t4-repair", repair_at_once(), run->records.n, visit_record, catalog);
    repair_free(r);
}

/* --- what the URL names ------------------------------------------------------------- */

/* Every database that was ever served has a fence, and any other one a checkpoint. */
static t4_status
has_database(struct repair *r, bool *has, struct error *error)
{
    static const char *const prefixes[] = {CLUSTER_KEY, "wal/", "checkpoint/"};
    t4_status status = T4_OK;

    for (size_t i = 0;
         i < sizeof prefixes / sizeof prefixes[0] && status == T4_OK && !*has; i++)
        status = objectlog_list(r->log, prefixes[i], "", object_note_any, has, error);
    *has |= status == T4_E_CORRUPT; /* a directory store has met a truncated file */
    return *has ? T4_OK : status;
}

/* *catalog stays NULL if there is none. */
static t4_status
open_catalog(struct repair_run *run, const char *fleet_url,
             const struct object_options *objects, struct object_store **catalog,
             struct server_list *servers, struct error *error)
{
    char *url = catalog_url_below(fleet_url, FLEET_CATALOG);
    const char *path = strstr(url, "file://");
    struct env *env = run->options->env;
    t4_status status = T4_OK;
    bool exists = false;
    struct repair *r;
    struct stored at;

    /* Opening a directory store creates it, and the prefix would then look like a fleet's. */
    if (path == NULL || env->stat(env->state, path + strlen("file://"),
                                  &(struct env_stat){0}, NULL) == T4_OK)
        status = object_open(url, objects, catalog, error);
    mem_free(url);
    if (status != T4_OK || *catalog == NULL)
        return status;
    r = repair_new(run, *catalog, (struct branch_folder){0});
    status = has_database(r, &exists, error);
    if (status == T4_OK)
        status = read_servers(r, &at, error);
    *servers = r->servers;
    repair_free(r);
    if (status != T4_OK || !exists) {
        object_close(*catalog);
        *catalog = NULL;
    }
    return status;
}

/* If `site` is damaged, the locks tell the role. */
static t4_status
read_site(struct repair_run *run, struct object_store *store, struct error *error)
{
    struct repair *r = repair_new(run, store, (struct branch_folder){0});
    t4_status status = site_read(r->log, &run->site, error);

    repair_free(r);
    return status == T4_E_CORRUPT ? T4_OK : status;
}

/* A fleet's database has the catalog's servers, and only the fleet's URL leads to those. */
static t4_status
find_fleet_of(struct repair *r, struct server_list *servers, struct error *error)
{
    const char *own = object_url(r->store), *claim;
    struct object_store *catalog = NULL;
    char url[2 * LOCATION_BYTES];
    t4_status status;

    buffer_append_u8(&r->text, 0);
    claim = (const char *)r->text.data;
    snprintf(url, sizeof url, "%s", own);
    for (size_t n = strlen(url); n > 0 && url[n - 1] == '/';)
        url[--n] = '\0';
    for (; strncmp(claim, "..", 2) == 0 && strrchr(url, '/') != NULL;
         claim += claim[2] == '/' ? 3 : 2)
        *strrchr(url, '/') = '\0';
    /* We follow no URL that an object gives us. */
    status = *claim == '\0' ? open_catalog(r->run, url, r->options->objects, &catalog,
                                           servers, error)
                            : T4_OK;
    if (status == T4_OK && catalog != NULL && (servers->n > 0 || !seal_covers(own))) {
        status = read_site(r->run, catalog, error);
        object_close(catalog);
        return status;
    }
    object_close(catalog);
    error_set(error, T4_E_INVALID, "the database %s belongs to a fleet", own);
    return error_hint(error, "run the command with the fleet's --object-store");
}

/* If the store is empty, only the copy shows that it was a fleet's.  That sets *catalog. */
static t4_status
open_copy(struct family *f, bool is_database, struct object_store **catalog,
          struct error *error)
{
    const struct repair_options *o = f->run->options;
    t4_status status = is_database
                           ? T4_OK
                           : open_catalog(f->run, o->copy_url, o->copy_objects, &f->copy,
                                          &(struct server_list){0}, error);
    char *url;

    if (status != T4_OK || (f->copy != NULL && *catalog != NULL))
        return status;
    if (*catalog != NULL)
        return error_set(error, T4_E_INVALID, "--from-copy is not the URL of a fleet");
    if (f->copy == NULL)
        return object_open(o->copy_url, o->copy_objects, &f->copy, error);
    url = catalog_url_below(o->url, FLEET_CATALOG);
    status = object_open(url, o->objects, catalog, error);
    mem_free(url);
    return status;
}

static t4_status
repair_all(struct repair_run *run, struct object_store *store, struct error *error)
{
    struct repair *r = repair_new(run, store, (struct branch_folder){0});
    struct family f = {.run = run, .store = store};
    struct object_store *catalog = NULL;
    struct server_list fleet;
    struct stored claim;
    bool exists = false;
    t4_status status = has_database(r, &exists, error);

    if (status == T4_OK)
        status = exists ? repair_read(r, FLEET_KEY, OBJECT_TEXT_MAX, &claim, error)
                        : open_catalog(run, run->options->url, run->options->objects,
                                       &catalog, &fleet, error);
    if (status == T4_OK && r->text.len > 0) {
        status = find_fleet_of(r, &fleet, error);
        f.fleet = &fleet;
    }
    repair_free(r);
    if (status == T4_OK && f.fleet == NULL)
        status = read_site(run, catalog != NULL ? catalog : store, error);
    if (status == T4_OK && run->options->copy_url != NULL && !run->only_releases)
        status = open_copy(&f, exists, &catalog, error);
    if (status == T4_OK && catalog != NULL) {
        f.store = catalog;
        repair_fleet(&f);
    } else if (status == T4_OK) {
        repair_family(&f);
    }
    object_close(catalog);
    object_close(f.copy);
    return status;
}

t4_status
repair_store(const struct repair_options *o, struct object_store *store,
             struct repair_result *out, struct error *error)
{
    struct repair_run run = {.options = o, .result = out, .team = verify_team_new()};
    t4_status status;

    *out = (struct repair_result){0};
    mutex_init(&run.lock);
    status = repair_all(&run, store, error);
    if (status == T4_OK && run.unreleased.len > 0) {
        for (uint64_t left = (o->set->lead.lease_ns * 5 / 4 + SECOND - 1) / SECOND;
             left > 0; left--)
            o->wait_second((unsigned)left);
        run.only_releases = true;
        status = repair_all(&run, store, error);
    }
    verify_team_free(run.team);
    mutex_destroy(&run.lock);
    buffer_free(&run.unreleased);
    stored_records_free(&run.records);
    return status;
}
