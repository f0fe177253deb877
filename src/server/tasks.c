/*
 * tasks.c - the work of commands that a server also does for its REST clients.  See tasks.h.
 *
 * Each task opens its stores anew, as the command would, so it shares nothing with the databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/tasks.h"

#include "base/env/thread.h"
#include "base/memory.h"
#include "data/branch/branch.h"
#include "tools/backup/backup.h"
#include "tools/script/files.h"

/* One of each kind may run at a time. */
enum task_kind { TASK_SWITCHOVER, TASK_ABORT, TASK_BACKUP, TASK_KINDS };

struct server_tasks {
    struct rest_tasks table;
    const struct run_options *options;
    struct site_watch *role;
    struct mutex lock;
    bool runs[TASK_KINDS];                 /* [lock] */
    const struct sites *sites[TASK_KINDS]; /* [lock] for tasks_stop(), or NULL */
    struct backup *backup;                 /* [lock] the same */
    bool is_stopping, has_switched;        /* [lock] */
};

static struct server_tasks *
tasks_of(struct rest_tasks *table)
{
    return container_of(table, struct server_tasks, table);
}

static t4_status
begin_task(struct server_tasks *t, enum task_kind kind, struct error *error)
{
    static const char *const names[] = {"a switchover", "an abort", "a backup"};
    t4_status status = T4_OK;

    mutex_lock(&t->lock);
    if (t->is_stopping)
        status = error_set(error, T4_E_UNAVAILABLE,
                           "the server is stopping or reopening its databases");
    else if (t->runs[kind])
        status =
            error_set(error, T4_E_BUSY, "this server is already running %s", names[kind]);
    else
        t->runs[kind] = true;
    t->has_switched |= status == T4_OK && kind == TASK_SWITCHOVER;
    mutex_unlock(&t->lock);
    return status;
}

static void
end_task(struct server_tasks *t, enum task_kind kind)
{
    mutex_lock(&t->lock);
    ASSERT(t->runs[kind]);
    t->runs[kind] = false;
    mutex_unlock(&t->lock);
}

/* [lock] */
static void
cancel_tasks_if_stopping(struct server_tasks *t)
{
    if (!t->is_stopping)
        return;
    for (size_t i = 0; i < TASK_KINDS; i++) {
        if (t->sites[i] != NULL)
            object_cancel(t->sites[i]->own);
        if (t->sites[i] != NULL && t->sites[i]->other != NULL)
            object_cancel(t->sites[i]->other);
    }
    if (t->backup != NULL)
        backup_cancel(t->backup);
}

/* --- the switchover ----------------------------------------------------------------- */

static void
expose_sites(struct server_tasks *t, enum task_kind kind, const struct sites *sites)
{
    mutex_lock(&t->lock);
    t->sites[kind] = sites;
    cancel_tasks_if_stopping(t);
    mutex_unlock(&t->lock);
}

/* A branch has its own root, who has a say over the store only if the branch has replaced main. */
static t4_status
check_production(const struct sites *sites, struct rest_switchover *s,
                 struct error *error)
{
    const struct branch_options family = {
        .env = sites->env, .store = sites->own, .timeout_ns = sites->timeout_ns};
    char *name = mem_strdup(s->branch);
    t4_status status = T4_OK;

    while (status == T4_OK && strcmp(name, BRANCH_MAIN) != 0) {
        char *parent = branch_parent_name(name);
        struct object_store *store = NULL;
        struct branch_line line;

        status = branch_open_ready(&family, name, &store, &line, NULL, error);
        if (status == T4_OK && line.state != BRANCH_PROMOTED) {
            s->is_denied = true;
            error_set(error, T4_E_DENIED, "this server serves a branch");
            status = error_hint(error, "send the request to a server of main");
        }
        object_close(store);
        mem_free(name);
        name = parent;
    }
    mem_free(name);
    return status;
}

/* A failed switchover undoes itself if it can, and the last step of that makes us a standby. */
static t4_status
judge_failure(const struct sites *sites, const struct site_object *before,
              struct error *error)
{
    struct site_object now;

    if ((!site_follows(before) && before->role != SITE_OPENING) ||
        (error->status != T4_E_UNKNOWN &&
         role_read(sites, sites->own, &now, &(struct error){0}) == T4_OK &&
         now.role == SITE_STANDBY))
        return error->status;
    error_hint(error, "repeat the request, which finishes the work or finds it done");
    return error->status = T4_E_UNKNOWN;
}

static t4_status
change_roles(struct server_tasks *t, enum task_kind kind, const struct sites *sites,
             const struct site_object *site, struct rest_switchover *s,
             struct error *error)
{
    t4_status status;

    expose_sites(t, kind, sites);
    status = s->aborts ? switchover_abort(sites, error)
                       : switchover_run(sites, s->patience_ns, error);
    error->status = status;
    s->has_changed = status == T4_OK;
    if (status == T4_E_TIMEOUT && !s->aborts && site_follows(site))
        switchover_mention_recovery(error);
    if (status == (s->aborts ? T4_E_NOTFOUND : T4_E_EXISTS))
        status = T4_OK;
    else if (status != T4_OK && status != T4_E_EXISTS)
        status = judge_failure(sites, site, error);
    expose_sites(t, kind, NULL);
    return status;
}

static t4_status
task_switch_over(struct rest_tasks *table, struct rest_switchover *s, struct error *error)
{
    struct server_tasks *t = tasks_of(table);
    enum task_kind kind = s->aborts ? TASK_ABORT : TASK_SWITCHOVER;
    struct object_options objects;
    struct site_object site;
    struct sites sites;
    t4_status status;
    char *url;

    if (t->options->backends.place.object_store == NULL)
        return error_set(error, T4_E_INVALID,
                         "this server is not a standby, and has no --object-store");
    if (begin_task(t, kind, error) != T4_OK)
        return error->status;
    url = role_own_url(t->role, &objects);
    status = role_open_sites_at(t->options, url, objects, &sites, error);
    if (status == T4_OK)
        status = check_production(&sites, s, error);
    if (status == T4_OK)
        status = role_read(&sites, sites.own, &site, error);
    if (status == T4_OK && site.counter == 0) {
        error_set(error, T4_E_INVALID, "this server is not a standby");
        status = error_hint(error, "send the request to a server of the standby");
    }
    if (status == T4_OK && site_follows(&site) &&
        (status = role_reach_other(t->options, &site, &sites.other, error)) != T4_OK)
        error_wrap(error, "a switchover needs the primary's store");
    if (status == T4_OK)
        status = change_roles(t, kind, &sites, &site, s, error);
    role_close_sites(&sites);
    mem_free(url);
    end_task(t, kind);
    return status;
}

/* --- a fleet's backup --------------------------------------------------------------- */

static void
expose_backup(struct server_tasks *t, struct backup *b)
{
    mutex_lock(&t->lock);
    t->backup = b;
    cancel_tasks_if_stopping(t);
    mutex_unlock(&t->lock);
}

static void
ignore_progress(void *, const struct backup_progress *)
{
}

/* The URL of a fleet is that of its catalog without the last folder. */
static void
leave_catalog(char *url)
{
    char *query = url + strcspn(url, "?"), *folder = query - strlen("/" FLEET_CATALOG);

    CHECK(folder > url && *folder == '/');
    memmove(folder, query, strlen(query) + 1);
}

static t4_status
task_save_backup(struct rest_tasks *table, struct rest_backup *r, struct error *error)
{
    struct server_tasks *t = tasks_of(table);
    const struct settings *set = &t->options->set;
    struct backup_options o = {.set = set,
                               .url = set->fleet.backup_store,
                               .objects = t->options->backups,
                               .tmp = t->options->own_dir,
                               .is_full = r->is_full,
                               .is_flushed = r->is_flushed,
                               .progress = ignore_progress,
                               .tell = r->tell,
                               .arg = r->arg};
    struct backup_result result;
    struct backup *b;
    t4_status status;
    char *fleet_url;

    ASSERT(set->fleet.enabled && o.url != NULL);
    if (begin_task(t, TASK_BACKUP, error) != T4_OK)
        return error->status;
    o.fleet_url = fleet_url = role_own_url(t->role, &o.fleet_objects);
    leave_catalog(fleet_url);
    if ((status = backup_open(&o, &b, error)) == T4_OK) {
        expose_backup(t, b);
        status = backup_save(b, error);
        expose_backup(t, NULL);
    }
    backup_close(b, &result);
    mem_free(fleet_url);
    end_task(t, TASK_BACKUP);
    r->number = result.number;
    r->time_ms = result.time_ms;
    r->databases = result.counts.all;
    r->unchanged = result.counts.unchanged;
    r->failed = result.counts.failed;
    r->objects = result.counts.objects;
    r->bytes = result.counts.bytes;
    return status;
}

/* --- the library of modules --------------------------------------------------------- */

static t4_status
task_read_library(const struct t4_slice *names, size_t n,
                  void (*fn)(void *arg, struct t4_slice source), void *arg,
                  struct error *error)
{
    struct script_files files = {0};
    t4_status status = T4_OK;

    for (size_t i = 0; status == T4_OK && i < n; i++)
        status = script_files_add_library(&files, names[i], error);
    for (size_t i = 0; status == T4_OK && i < files.n; i++)
        fn(arg, buffer_slice(&files.file[i].text));
    script_files_free(&files);
    return status;
}

/* --- the main thread ---------------------------------------------------------------- */

struct rest_tasks *
tasks_new(const struct run_options *o, struct site_watch *role)
{
    struct server_tasks *t = mem_zalloc(sizeof *t);

    t->table = (struct rest_tasks){task_switch_over, task_save_backup, task_read_library};
    t->options = o;
    t->role = role;
    mutex_init(&t->lock);
    return &t->table;
}

void
tasks_stop(struct rest_tasks *tasks)
{
    struct server_tasks *t;
    struct site_object site;
    bool has_taken_over;

    if (tasks == NULL)
        return;
    t = tasks_of(tasks);
    has_taken_over = role_is_outdated(t->role, &site) && site.role == SITE_PRIMARY;
    mutex_lock(&t->lock);
    t->is_stopping = true;
    if (has_taken_over) /* the switchover has succeeded, and is about to say so */
        t->sites[TASK_SWITCHOVER] = NULL;
    cancel_tasks_if_stopping(t);
    mutex_unlock(&t->lock);
}

bool
tasks_have_switched(struct rest_tasks *tasks)
{
    bool have;

    if (tasks == NULL)
        return false;
    mutex_lock(&tasks_of(tasks)->lock);
    have = tasks_of(tasks)->has_switched;
    mutex_unlock(&tasks_of(tasks)->lock);
    return have;
}

void
tasks_free(struct rest_tasks *tasks)
{
    if (tasks == NULL)
        return;
    mutex_destroy(&tasks_of(tasks)->lock);
    mem_free(tasks_of(tasks));
}
