/*
 * branches.c - the branches that this server knows: their endpoints, expiry and removal.
 *
 * The registries say which branches exist.  The object `endpoints` of the server's own
 * database lists those that it serves, so that a start needs only one request, and
 * DATA/endpoints is a copy for outages.  Either may be out of date.  So we forget a branch,
 * and delete its directory, only when its own lock or its parent's store says that it is gone.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/array.h"
#include "base/env/file.h"
#include "base/env/lazy.h"
#include "base/hash.h"
#include "base/hints.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/endpoints.h"
#include "fleet/fleet_int.h"
#include "fleet/quota.h"
#include "format/branch_limits.h"
#include "node/standby.h"
#include "service/host.h"

#define COPY_FILE "endpoints"
#define LISTED_MAX 8000u /* beyond it, the store lists only those with chosen endpoints */
#define LOOKUPS_MAX 64u  /* of unknown names, in a burst */
#define LOOKUP_GROUPS 64u /* of a fleet's databases; each has that many */
#define LOOKUP_NS (SECOND / 2)
#define HAND_OVER_NS (3 * SECOND)
#define HAND_OVERS_AT_ONCE 32u
#define SYNC_WAIT_NS (2 * SECOND)
#define RETRY_MIN_MS UINT64_C(1000)
#define RETRY_MAX_MS UINT64_C(3600000)
#define STANDBY_SYNC_ROUNDS 10u
#define SYNC_RETRY_MAX_MS UINT64_C(60000)

struct known {
    struct hosted_branch branch;
    bool is_new; /* the store's list should get it */
    bool is_doubted;
    bool is_lost;              /* the store has gone back to before its fork */
    bool has_new_expiry;       /* the store's list should get that */
    bool was_removed;          /* a standby has kept it, so it has no chosen endpoints */
    uint64_t due_ms, pause_ms; /* of the next attempt to let it expire */
};

/* The open store of a database with branches. */
struct family {
    struct object_store *store;
    uint64_t id; /* of a fleet's database; otherwise 0 */
    struct family *next;
};

struct branches {
    struct fleet *fleet;
    struct object_store *store; /* the own database's, with a cancel of its own */
    struct family_host own;
    struct workers *hand_overs;
    struct buffer gone; /* [is_syncing] ids that the store's list should lose */

    struct mutex lock; /* comes before the locks of the table and of the endpoints */
    struct condition changed;
    struct family *families; /* [lock] a stop cancels them */
    struct known *known;     /* [lock] oldest first */
    size_t n;
    struct text_set returned;        /* [lock] databases whose branches we have to list */
    bool is_dirty, is_unsaved;       /* [lock] the store's list; the copy */
    bool is_syncing, is_saving;      /* [lock] */
    uint64_t sync_ms, sync_pause_ms; /* [lock] after a failure */
    uint64_t lookups_ns[LOOKUP_GROUPS]; /* [lock] when all lookups are available again */
    struct lazy_thread keeper;          /* runs only while something is due */
    bool is_started, is_stopping, keeper_runs; /* [lock] */
};

static uint64_t
doubled(uint64_t ms, uint64_t most)
{
    return ms == 0 ? RETRY_MIN_MS : 2 * ms < most ? 2 * ms : most;
}

static struct branch_options
options_for(const struct fleet *f, struct object_store *store)
{
    return (struct branch_options){.env = f->env,
                                   .store = store,
                                   .timeout_ns = f->options.node.lead.timeout_ns,
                                   .confined = true};
}

/* --- what we know; all with the lock ------------------------------------------------- */

static void
mark_dirty(struct branches *b)
{
    b->is_dirty = true;
    condition_broadcast(&b->changed);
    if (b->keeper_runs || !b->is_started || b->is_stopping)
        return;
    b->keeper_runs = true;
    lazy_wake(&b->keeper);
}

static struct known *
find_id(const struct branches *b, uint64_t id)
{
    for (size_t i = 0; i < b->n; i++)
        if (b->known[i].branch.folder.id == id)
            return &b->known[i];
    return NULL;
}

static struct known *
find_name(const struct branches *b, const char *name)
{
    for (size_t i = b->n; i-- > 0;)
        if (strcmp(b->known[i].branch.name, name) == 0)
            return &b->known[i];
    return NULL;
}

bool
branches_has(struct fleet *f, const char *name)
{
    bool has;

    mutex_lock(&f->branches->lock);
    has = find_name(f->branches, name) != NULL;
    mutex_unlock(&f->branches->lock);
    return has;
}

struct buffer
fleet_family_names(struct fleet *f, const char *database)
{
    struct branches *b = f->branches;
    char name[FLEET_NAME_BYTES] = "";
    struct branch_totals totals;
    struct buffer names = {0};

    snprintf(name, sizeof name, "%s", database);
    buffer_append(&names, name, sizeof name);
    fleet_branch_totals(f, database, &totals);
    if (totals.n == 0) /* most have none, and need no search */
        return names;
    mutex_lock(&b->lock);
    for (size_t i = 0; i < b->n; i++)
        if (tenant_owns(database, b->known[i].branch.name)) {
            snprintf(name, sizeof name, "%s", b->known[i].branch.name);
            buffer_append(&names, name, sizeof name);
        }
    mutex_unlock(&b->lock);
    return names;
}

static void
set_endpoints(struct branches *b, const struct hosted_branch *branch)
{
    struct endpoint_set *set = endpoint_set_of(branch);

    endpoints_set(b->fleet, branch->name, set);
    mem_free(set);
}

static void
add(struct branches *b, const struct hosted_branch *branch, bool is_new)
{
    struct known *k = find_name(b, branch->name);

    if (k != NULL) { /* one of the two has been removed */
        k->is_doubted = true;
        mark_dirty(b);
    }
    b->known = mem_realloc(b->known, (b->n + 1) * sizeof *b->known);
    b->known[b->n] = (struct known){
        .is_new = is_new, .is_doubted = k != NULL && !is_new, .due_ms = branch->until_ms};
    hosted_branch_copy(&b->known[b->n].branch, branch);
    set_endpoints(b, &b->known[b->n++].branch);
    quota_note_branch(b->fleet, branch, true);
    b->is_unsaved = true;
}

static bool
has_chosen(const struct hosted_branch *branch)
{
    return (branch->listen != NULL && branch->listen[0] != '\0') ||
           (branch->certificate_names != NULL && branch->certificate_names[0] != '\0');
}

static void
choose(struct branches *b, struct known *k, const struct hosted_branch *branch)
{
    mem_free(k->branch.listen);
    mem_free(k->branch.certificate_names);
    k->branch.listen = mem_strdup(branch->listen);
    k->branch.certificate_names = mem_strdup(branch->certificate_names);
    if (find_name(b, k->branch.name) == k)
        set_endpoints(b, &k->branch);
    b->is_unsaved = true;
}

/* A request or a listing may show us a branch before we learn its chosen endpoints. */
static bool
learn_chosen(struct branches *b, struct known *k, const struct hosted_branch *branch)
{
    if (has_chosen(&k->branch) || !has_chosen(branch) || k->was_removed)
        return false;
    choose(b, k, branch);
    return true;
}

static void
set_expiry(struct branches *b, struct known *k, uint64_t until_ms)
{
    k->due_ms = k->branch.until_ms = until_ms;
    k->pause_ms = 0;
    b->is_unsaved = true;
}

static bool
is_within(const char *name, const char *above)
{
    size_t n = strlen(above);

    return n == 0 ||
           (strncmp(name, above, n) == 0 && (name[n] == '\0' || name[n] == '/'));
}

static void
drop(struct branches *b, struct known *k)
{
    struct hosted_branch old = k->branch;

    memmove(k, k + 1, (size_t)(b->known + --b->n - k) * sizeof *k);
    k = find_name(b, old.name);
    if (k != NULL)
        set_endpoints(b, &k->branch);
    else
        endpoints_remove(b->fleet, old.name);
    k = find_id(b, old.folder.parent); /* its expiry may have waited for this one */
    if (k != NULL)
        k->due_ms = k->branch.until_ms;
    hosted_branch_free(&old);
    b->is_unsaved = true;
}

/* --- the same for other files -------------------------------------------------------- */

void
branches_add(struct fleet *f, const struct hosted_branch *branch)
{
    struct branches *b = f->branches;
    struct known *k;

    mutex_lock(&b->lock);
    k = find_id(b, branch->folder.id);
    if (k != NULL) /* its database may have left and come back */
        quota_note_branch(f, branch, true);
    if (k != NULL && k->branch.until_ms != branch->until_ms) {
        set_expiry(b, k, branch->until_ms);
        k->has_new_expiry = true;
        mark_dirty(b);
    }
    if (f->options.audience != FLEET_NOBODY && k == NULL) {
        add(b, branch, true);
        mark_dirty(b);
    } else if (k != NULL && learn_chosen(b, k, branch)) {
        k->is_new = true;
        mark_dirty(b);
    }
    mutex_unlock(&b->lock);
}

/* Without authentication, a bound certificate or a chosen address was what let its clients in. */
static void
note_removal(struct branches *b, uint64_t id, bool was_removed)
{
    char none[] = "";
    struct known *k;

    mutex_lock(&b->lock);
    if ((k = find_id(b, id)) != NULL)
        k->was_removed = was_removed;
    if (k != NULL && was_removed && has_chosen(&k->branch))
        choose(b, k, &(struct hosted_branch){.listen = none, .certificate_names = none});
    mutex_unlock(&b->lock);
}

char *
branches_certificate_names(struct fleet *f, uint64_t id)
{
    struct branches *b = f->branches;
    const struct known *k;
    char *names;

    mutex_lock(&b->lock);
    k = find_id(b, id);
    names = k != NULL ? mem_strdup(k->branch.certificate_names) : NULL;
    mutex_unlock(&b->lock);
    return names;
}

size_t
branches_count(struct fleet *f, const char *database)
{
    struct branches *b = f->branches;
    size_t n = 0;

    mutex_lock(&b->lock);
    for (size_t i = 0; i < b->n; i++)
        n += is_within(b->known[i].branch.name, database);
    mutex_unlock(&b->lock);
    return n;
}

static bool
is_reported(const t4_report *report, uint64_t id)
{
    for (size_t i = 0; report != NULL && i < report->n_branches; i++)
        if (report->branches[i]->id == id)
            return true;
    return false;
}

void
branches_doubt_missing(struct fleet *f, const char *name, const t4_report *report)
{
    struct branches *b = f->branches;

    mutex_lock(&b->lock);
    for (size_t i = 0; i < b->n; i++)
        if (is_within(b->known[i].branch.name, name) &&
            !is_reported(report, b->known[i].branch.folder.id)) {
            b->known[i].is_doubted = true;
            mark_dirty(b);
        }
    mutex_unlock(&b->lock);
}

void
branches_doubt(struct fleet *f, const char *name)
{
    branches_doubt_missing(f, name, NULL);
}

void
branches_save_names(struct fleet *f)
{
    if (bound_names_are_stored(f->bound_names))
        return;
    mutex_lock(&f->branches->lock);
    mark_dirty(f->branches);
    mutex_unlock(&f->branches->lock);
}

void
branches_forget_trouble(struct fleet *f, const char *name)
{
    crashes_forget_here(f, name);
    sleepers_take(f->sleepers, name, 0, &(struct store_loss){0});
}

/* --- the copy on the disk ------------------------------------------------------------ */

bool
branches_write_file(struct fleet *f, const char *name, struct buffer *text)
{
    struct error error = {0};

    if (env_replace_file(f->env, f->options.set->place.data_dir, name, env_fill_slice,
                         &(struct t4_slice){text->data, text->len}, &error) == T4_OK)
        return true;
    LOG_WARN("cannot save the endpoints of the branches on the disk", "reason",
             error.message, NULL);
    return false;
}

void
branches_save(struct fleet *f)
{
    struct branches *b = f->branches;
    struct hosted_list list = {0};
    struct buffer text = {0};

    mutex_lock(&b->lock);
    while (b->is_saving)
        condition_wait(&b->changed, &b->lock);
    if (b->is_unsaved) {
        bool is_saved;

        b->is_unsaved = false;
        b->is_saving = true;
        for (size_t i = 0; i < b->n; i++)
            hosted_list_add(&list, &b->known[i].branch);
        mutex_unlock(&b->lock);
        hosted_list_encode(&text, &list);
        is_saved = branches_write_file(f, COPY_FILE, &text);
        mutex_lock(&b->lock);
        b->is_unsaved |= !is_saved;
        b->is_saving = false;
        condition_broadcast(&b->changed);
    }
    mutex_unlock(&b->lock);
    hosted_list_free(&list);
    buffer_free(&text);
}

/* NOTFOUND: the server has never had a branch on this disk. */
static t4_status
read_copy(const struct fleet *f, struct hosted_list *list)
{
    struct buffer text = {0};
    t4_status status = env_read_file(f->env, f->options.set->place.data_dir, COPY_FILE,
                                     SIZE_MAX, &text, NULL);

    if (status == T4_OK)
        status = hosted_list_decode(buffer_slice(&text), list);
    if (status != T4_OK)
        hosted_list_free(list);
    buffer_free(&text);
    return status;
}

/* --- branches that are gone ---------------------------------------------------------- */

/* Opens the store of the database that the branch belongs to.  Close it after a failure too. */
static t4_status
family_open(struct branches *b, const char *name, struct family *out, struct error *error)
{
    const struct fleet_catalog *catalog = b->fleet->catalog;
    char database[FLEET_NAME_BYTES];
    struct tenant tenant = {0};
    t4_status status = T4_OK;

    *out = (struct family){0};
    snprintf(database, sizeof database, "%.*s", (int)strcspn(name, "/"), name);
    if (catalog == NULL || strcmp(database, FLEET_CATALOG) == 0)
        out->store = object_view(b->store, object_folder(b->store));
    else
        status = catalog->find(catalog->arg, database, &tenant, &out->store, error);
    if (status != T4_OK) {
        out->store = NULL;
        return status;
    }
    out->id = tenant.id;
    mutex_lock(&b->lock);
    out->next = b->families;
    b->families = out;
    if (b->is_stopping)
        object_cancel(out->store);
    mutex_unlock(&b->lock);
    return T4_OK;
}

static void
family_close(struct branches *b, struct family *family)
{
    if (family->store == NULL)
        return;
    mutex_lock(&b->lock);
    list_remove(&b->families, family, next);
    mutex_unlock(&b->lock);
    object_close(family->store);
}

static void
note_open_id(void *id, const struct fleet_view *view)
{
    if (view->service != NULL)
        *(uint64_t *)id =
            object_folder(node_options_of(service_node(view->service))->store).id;
}

static t4_status
delete_directory(struct fleet *f, const struct hosted_branch *branch, uint64_t family_id,
                 struct error *error)
{
    uint64_t open_id = branch->folder.id; /* its name may be in use again */

    fleet_look(f, branch->name, note_open_id, &open_id);
    if (open_id == branch->folder.id && fleet_hold(f, branch->name, error) != T4_OK)
        return error->status;
    cache_delete(f, family_id ^ branch->folder.id);
    if (open_id == branch->folder.id)
        fleet_release(f, branch->name);
    return T4_OK;
}

/* A standby's store gets no record of a removal, and its directories are not the only copy. */
bool
branches_is_proven(const struct fleet *f, enum trail_verdict verdict)
{
    return verdict == TRAIL_REMOVED ||
           (verdict == TRAIL_UNPROVEN && f->options.node.standby != NULL);
}

static void
note_loss(struct branches *b, uint64_t id, bool is_lost)
{
    struct known *k;

    mutex_lock(&b->lock);
    if ((k = find_id(b, id)) != NULL)
        k->is_lost = is_lost;
    mutex_unlock(&b->lock);
}

/*
 * A branch without objects counts as removed only if the rest of the store agrees.  A store
 * that went back to before the fork agrees too, and then our directory is the only copy (I16).
 * So without a proof of the removal, we set it aside.
 */
static t4_status
read_mark(struct fleet *f, const struct branch_options *o, const char *name,
          struct branch_folder folder, uint64_t family_id, enum move_state *mark,
          struct error *error)
{
    t4_status status = branch_read_mark(o, folder, mark, error);
    enum trail_verdict verdict = TRAIL_REMOVED;
    struct buffer trail = {0};
    struct error why = {0};

    if (status == T4_OK)
        note_loss(f->branches, folder.id, false);
    if (status != T4_E_NOTFOUND)
        return status;
    *mark = MOVE_REMOVED;
    status = branch_confirm_removal(o, name, folder.id, error);
    if ((status == T4_OK || status == T4_E_NOTFOUND) &&
        (cache_read_trail(f, family_id ^ folder.id, &trail, &why) != T4_OK ||
         branch_check_trail(o, name, &trail, &verdict, &why) != T4_OK ||
         (!branches_is_proven(f, trail.len > 0 ? verdict : TRAIL_UNPROVEN) &&
          cache_spare(f, family_id ^ folder.id, &why) != T4_OK))) {
        *error = why;
        status = why.status;
    }
    if (verdict == TRAIL_GONE_BACK)
        note_loss(f->branches, folder.id, true);
    buffer_free(&trail);
    return status;
}

static bool
find_lost(struct branches *b, const char *database, char name[FLEET_NAME_BYTES])
{
    name[0] = '\0';
    mutex_lock(&b->lock);
    for (size_t i = 0; i < b->n; i++)
        if (b->known[i].is_lost && is_within(b->known[i].branch.name, database))
            snprintf(name, FLEET_NAME_BYTES, "%s", b->known[i].branch.name);
    mutex_unlock(&b->lock);
    return name[0] != '\0';
}

t4_status
branches_check_none_lost(struct fleet *f, const char *database, struct error *error)
{
    char name[FLEET_NAME_BYTES];

    if (find_lost(f->branches, database, name)) /* the store may have been put right */
        branches_sync(f, &(struct error){0});
    if (!find_lost(f->branches, database, name))
        return T4_OK;
    error_set(error, T4_E_PRECONDITION,
              "cannot fork, because the store has gone back to before the fork of %s",
              name_branch(f, name));
    return error_hint(error, RECOVER_HINT);
}

/* A standby's registry marks, renames or drops a removed branch, and leaves its lock alone. */
static t4_status
check_standbys_line(struct branches *b, const struct branch_options *o,
                    const struct hosted_branch *branch, enum move_state *mark,
                    struct error *error)
{
    struct object_store *store;
    struct branch_line line;
    t4_status status = branch_open_ready(o, name_branch(b->fleet, branch->name), &store,
                                         &line, NULL, error);

    object_close(store);
    if (status == T4_E_NOTFOUND || (status == T4_OK && line.id != branch->folder.id)) {
        *mark = MOVE_REMOVED;
    } else if (status == T4_OK) {
        note_removal(b, line.id, branch_was_removed(&line));
        table_note_removal(b->fleet, branch->name, branch_was_removed(&line));
    }
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* A branch whose database was dropped or detached keeps its directory: it may come back. */
static t4_status
check_exists(struct branches *b, const struct hosted_branch *branch, bool *exists,
             struct error *error)
{
    struct family family;
    struct branch_options o;
    enum move_state mark;
    t4_status status = family_open(b, branch->name, &family, error);

    *exists = false;
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    o = options_for(b->fleet, family.store);
    status = read_mark(b->fleet, &o, name_branch(b->fleet, branch->name), branch->folder,
                       family.id, &mark, error);
    if (status == T4_OK && mark == MOVE_STANDBY)
        status = check_standbys_line(b, &o, branch, &mark, error);
    family_close(b, &family);
    if (status != T4_OK) /* without a registry we forget the branch, but delete nothing */
        return status == T4_E_NOTFOUND ? T4_OK : status;
    if (mark == MOVE_PROMOTING)
        return error_set(error, T4_E_BUSY, "a branch is replacing %s", branch->name);
    *exists = mark != MOVE_REMOVED && mark != MOVE_PROMOTED;
    quota_note_branch(b->fleet, branch, *exists);
    return *exists ? T4_OK : delete_directory(b->fleet, branch, family.id, error);
}

/* [lock, released meanwhile] Only we remove entries.  One failure must not stop the rest. */
static t4_status
settle_doubts(struct branches *b, struct error *error)
{
    t4_status status = T4_OK;

    for (size_t i = b->n; i-- > 0 && !b->is_stopping;) {
        struct hosted_branch branch = b->known[i].branch;
        struct error why = {0};
        t4_status result;
        bool exists;

        if (!b->known[i].is_doubted)
            continue;
        b->known[i].is_doubted = false;
        mutex_unlock(&b->lock);
        result = check_exists(b, &branch, &exists, &why);
        if (result == T4_OK && !exists)
            branches_forget_trouble(b->fleet, branch.name);
        mutex_lock(&b->lock);
        if (result != T4_OK) {
            b->known[i].is_doubted = true;
            status = result;
            *error = why;
        } else if (exists) {
            b->known[i].is_new = true;
        } else {
            buffer_append(&b->gone, &branch.folder.id, sizeof branch.folder.id);
            drop(b, &b->known[i]);
        }
    }
    return status;
}

/* --- the branches of a database that has come back ----------------------------------- */

void
fleet_find_branches(struct fleet *f, const char *database)
{
    struct branches *b = f->branches;

    if (f->options.audience == FLEET_NOBODY)
        return;
    mutex_lock(&b->lock);
    text_set_add(&b->returned, database);
    mark_dirty(b);
    mutex_unlock(&b->lock);
}

t4_status
fleet_store_branches(struct fleet *f, const char *database, struct error *error)
{
    t4_status status;

    fleet_find_branches(f, database);
    status = branches_sync(f, error);
    mutex_lock(&f->branches->lock);
    if (status == T4_OK && text_set_has(&f->branches->returned, database))
        status = error_set(error, T4_E_UNAVAILABLE, "cannot list its branches");
    mutex_unlock(&f->branches->lock);
    return status;
}

static void
add_listed(void *host, const struct branch_info *info)
{
    const struct family_host *h = host;
    char name[FLEET_NAME_BYTES];

    if (info->id != 0 && strcmp(info->state, "removed") != 0 &&
        strcmp(info->state, "replaced") != 0 &&
        strcmp(info->state, BRANCH_STATE_OUTSIDE) != 0 &&
        snprintf(name, sizeof name, "%s/%s", h->database, info->name) < (int)sizeof name)
        branches_add(h->fleet,
                     &(struct hosted_branch){.name = name,
                                             .folder = {info->parent_id, info->id},
                                             .until_ms = info->expires_ms});
}

/* [lock, released meanwhile] Sets *error if one of them has to be tried again. */
static void
list_returned(struct branches *b, struct error *error)
{
    struct text_set due = b->returned;

    b->returned = (struct text_set){0};
    for (size_t i = 0; i < due.n; i++) {
        struct family_host host;
        struct family family;
        struct branch_options o;
        struct error why = {0};
        t4_status status;

        mutex_unlock(&b->lock);
        family_host_init(&host, b->fleet, due.name[i]);
        status = family_open(b, due.name[i], &family, &why);
        o = options_for(b->fleet, family.store);
        if (status == T4_OK)
            status = branch_list(&o, add_listed, &host, &why);
        family_close(b, &family);
        mutex_lock(&b->lock);
        if (status != T4_OK && status != T4_E_NOTFOUND) {
            text_set_add(&b->returned, due.name[i]);
            *error = why;
        }
    }
    text_set_free(&due);
}

/* --- the list in the store ----------------------------------------------------------- */

struct exchange {
    struct branches *branches;
    bool has_changed;
};

static bool
edit_list(void *arg, struct hosted_list *list)
{
    struct exchange *x = arg;
    struct branches *b = x->branches;
    bool changed = false;

    if (b->fleet->options.node.standby != NULL) /* its list is a copy of the primary's */
        return false;
    for (size_t at = 0; at < b->gone.len; at += sizeof(uint64_t)) {
        uint64_t id;

        memcpy(&id, b->gone.data + at, sizeof id);
        changed |= hosted_list_remove(list, id);
    }
    mutex_lock(&b->lock);
    for (size_t i = 0; i < b->n; i++) {
        const struct hosted_branch *branch = &b->known[i].branch;
        struct hosted_branch *line = hosted_list_find(list, branch->folder.id);

        if (line != NULL
                ? has_chosen(branch) && !has_chosen(line)
                : b->known[i].is_new && (list->n < LISTED_MAX || has_chosen(branch))) {
            hosted_list_remove(list, branch->folder.id);
            hosted_list_add(list, branch);
            changed = true;
        } else if (line != NULL && b->known[i].has_new_expiry &&
                   line->until_ms != branch->until_ms) {
            line->until_ms = branch->until_ms;
            changed = true;
        }
    }
    mutex_unlock(&b->lock);
    x->has_changed |= changed;
    return changed;
}

/* [lock, released meanwhile] Sets *has_doubts if the list has lost a branch. */
static t4_status
exchange(struct exchange *x, bool *has_doubts, struct error *error)
{
    struct branches *b = x->branches;
    struct branch_options o = options_for(b->fleet, b->store);
    struct hosted_list list = {0};
    t4_status status;

    mutex_unlock(&b->lock);
    status = branch_edit_hosted(&o, edit_list, x, &list, error);
    mutex_lock(&b->lock);
    x->has_changed |= status == T4_OK && b->gone.len > 0;
    for (size_t i = 0; status == T4_OK && i < b->n; i++) {
        struct known *k = &b->known[i];
        const struct hosted_branch *line = hosted_list_find(&list, k->branch.folder.id);

        if (line != NULL) {
            k->is_new = false;
            learn_chosen(b, k, line);
            if (line->until_ms == k->branch.until_ms)
                k->has_new_expiry = false;
            else if (!k->has_new_expiry)
                set_expiry(b, k, line->until_ms);
        } else if (!k->is_new && !k->is_doubted) {
            *has_doubts = k->is_doubted = true;
        }
    }
    for (size_t i = 0; status == T4_OK && i < list.n; i++)
        if (find_id(b, list.line[i].folder.id) == NULL)
            add(b, &list.line[i], false);
    if (status == T4_OK)
        buffer_clear(&b->gone);
    hosted_list_free(&list);
    return status;
}

/* [lock, released meanwhile] */
static t4_status
sync_names(struct branches *b, struct error *error)
{
    t4_status status;

    mutex_unlock(&b->lock);
    status = bound_names_sync(b->fleet->bound_names, b->store, error);
    mutex_lock(&b->lock);
    return status;
}

t4_status
branches_sync(struct fleet *f, struct error *error)
{
    struct branches *b = f->branches;
    struct exchange x = {.branches = b};
    struct error doubt = {0}, names = {0};
    bool has_doubts = f->options.audience != FLEET_NOBODY;
    t4_status status = T4_OK;

    mutex_lock(&b->lock);
    while (b->is_syncing)
        condition_wait(&b->changed, &b->lock);
    b->is_syncing = true;
    b->is_dirty = false;
    while (has_doubts && status == T4_OK) {
        has_doubts = false;
        doubt.status = settle_doubts(b, &doubt);
        list_returned(b, &doubt);
        status = exchange(&x, &has_doubts, error);
    }
    if (sync_names(b, &names) != T4_OK && status == T4_OK) {
        *error = names;
        status = names.status;
    }
    if (status == T4_OK && doubt.status == T4_OK) {
        b->sync_ms = b->sync_pause_ms = 0;
    } else {
        if (b->sync_pause_ms == 0 && b->n > 0 && !b->is_stopping)
            LOG_WARN("cannot update the list of branches and their endpoints; retrying",
                     "reason", status != T4_OK ? error->message : doubt.message, NULL);
        b->sync_pause_ms = doubled(b->sync_pause_ms, SYNC_RETRY_MAX_MS);
        b->sync_ms = env_wall_ms(b->fleet->env) + b->sync_pause_ms;
    }
    /* New entries may expire, so the keeper has to look at them in any case. */
    has_doubts = b->is_dirty || b->sync_pause_ms != 0;
    /* Nobody announces what a copier brings.  One branch's failure must not hide another's removal. */
    if (f->options.node.standby != NULL && (!has_doubts || b->sync_pause_ms != 0)) {
        has_doubts = true;
        b->sync_ms =
            env_wall_ms(b->fleet->env) +
            STANDBY_SYNC_ROUNDS * f->options.node.standby->interval_ns / MILLISECOND;
        for (size_t i = 0; i < b->n; i++) {
            uint64_t open_id = 0;

            fleet_look(f, b->known[i].branch.name, note_open_id, &open_id);
            b->known[i].is_doubted |= b->known[i].is_new || open_id != 0;
        }
    }
    mark_dirty(b);
    b->is_dirty = has_doubts;
    b->is_syncing = false;
    mutex_unlock(&b->lock);
    branches_save(f);
    if (x.has_changed)
        fleet_announce(f);
    return status;
}

/* --- expiry -------------------------------------------------------------------------- */

static t4_status
expire(struct branches *b, const char *name, struct error *error)
{
    char *parent = branch_parent_name(name_branch(b->fleet, name));
    struct object_store *above = NULL;
    struct family family;
    struct family_host host;
    struct branch_options o;
    t4_status status = family_open(b, name, &family, error);

    family_host_init(&host, b->fleet, name);
    o = options_for(b->fleet, family.store);
    o.host = &host.travel.branches;
    if (status == T4_OK && parent != NULL)
        status = branch_open(&o, parent, &above, error);
    if (above != NULL) {
        o.store = above;
        status = branch_expire(&o, &(struct branch_expiry){}, error);
        object_close(above);
        o.store = family.store;
        if (strcmp(parent, BRANCH_MAIN) != 0) /* it may have expired first */
            branch_unfork(&o,
                          &(struct branch_unfork){.name = parent, .only_resume = true},
                          &(struct error){0});
    }
    family_close(b, &family);
    mem_free(parent);
    return status;
}

/* A retry that lies further ahead than its pause was planned while the clock was ahead. */
static bool
is_due(const struct known *k, uint64_t now)
{
    return k->due_ms != 0 && (k->due_ms <= now || (k->due_ms > k->branch.until_ms &&
                                                   k->due_ms - now > 2 * k->pause_ms));
}

/* [lock, released meanwhile] Its parent's other expired branches go with it. */
static void
try_to_expire(struct branches *b, const struct known *due, uint64_t now)
{
    char name[FLEET_NAME_BYTES];
    uint64_t parent = due->branch.folder.parent;
    struct family_host family;
    struct error error = {0};
    t4_status status = T4_OK;

    snprintf(name, sizeof name, "%s", due->branch.name);
    family_host_init(&family, b->fleet, name);
    mutex_unlock(&b->lock);
    if (node_leads(service_node(b->fleet->options.own)))
        status = expire(b, name, &error);
    if (status != T4_OK && status != T4_E_CANCELLED && status != T4_E_NOTFOUND)
        LOG_WARN("cannot remove an expired branch", "branch", name, "reason",
                 error.message, NULL);
    mutex_lock(&b->lock);
    for (struct known *k = b->known; b->n > 0 && k < b->known + b->n; k++)
        if (k->branch.folder.parent == parent && is_due(k, now) &&
            is_within(k->branch.name, family.database)) {
            k->pause_ms = doubled(k->pause_ms, RETRY_MAX_MS);
            k->due_ms = env_wall_ms(b->fleet->env) + k->pause_ms;
            if (k->due_ms < k->branch.until_ms)
                k->due_ms = k->branch.until_ms;
            b->is_dirty = k->is_doubted = true;
        }
}

static const struct known *
first_due(const struct branches *b)
{
    const struct known *first = NULL;

    for (size_t i = 0; i < b->n; i++)
        if (b->known[i].due_ms != 0 &&
            (first == NULL || b->known[i].due_ms < first->due_ms))
            first = &b->known[i];
    return first;
}

static uint64_t
keep(void *arg)
{
    struct branches *b = arg;

    mutex_lock(&b->lock);
    while (!b->is_stopping) {
        const struct known *due = first_due(b);
        uint64_t now = env_wall_ms(b->fleet->env),
                 wait_ms = SYNC_RETRY_MAX_MS; /* the clock may jump */

        if (b->is_dirty && (now >= b->sync_ms || b->sync_ms - now > wait_ms)) {
            mutex_unlock(&b->lock);
            branches_sync(b->fleet, &(struct error){0});
            mutex_lock(&b->lock);
        } else if (due != NULL && is_due(due, now)) {
            try_to_expire(b, due, now);
        } else if (due != NULL || b->is_dirty) {
            if (b->is_dirty)
                wait_ms = b->sync_ms - now;
            if (due != NULL && due->due_ms - now < wait_ms)
                wait_ms = due->due_ms - now;
            condition_wait_for(&b->changed, &b->lock, wait_ms * MILLISECOND);
        } else {
            break;
        }
    }
    b->keeper_runs = false;
    condition_broadcast(&b->changed);
    mutex_unlock(&b->lock);
    return UNTIL_WOKEN;
}

/* --- waking -------------------------------------------------------------------------- */

static uint64_t *
lookups_of(struct branches *b, const char *name)
{
    size_t n = fleet_has_catalog(b->fleet) ? strcspn(name, "/") : 0;

    return &b->lookups_ns[hash_bytes(0, name, n) % LOOKUP_GROUPS];
}

/* Anybody can send a name, and each unknown one costs a request to the store. */
static bool
may_look_up(struct branches *b, const char *name, bool *is_charged)
{
    uint64_t now = env_now_ns(b->fleet->env), *lookups_ns = lookups_of(b, name);
    bool is_free = mark_is_set(b->fleet, name);

    mutex_lock(&b->lock);
    is_free |= find_name(b, name) != NULL;
    if (*lookups_ns < now)
        *lookups_ns = now;
    *is_charged = !is_free && *lookups_ns < now + LOOKUPS_MAX * LOOKUP_NS;
    *lookups_ns += *is_charged ? LOOKUP_NS : 0;
    mutex_unlock(&b->lock);
    return is_free || *is_charged;
}

/* A replaced parent stays in its registry.  We forget it, so a known branch costs no read. */
static bool
was_replaced(struct branches *b, const struct branch_options *o,
             struct branch_folder folder)
{
    enum move_state mark;
    bool is_known;

    mutex_lock(&b->lock);
    is_known = find_id(b, folder.id) != NULL;
    mutex_unlock(&b->lock);
    return !is_known && branch_read_mark(o, folder, &mark, &(struct error){0}) == T4_OK &&
           mark == MOVE_PROMOTED;
}

/* The registry lacks that name.  Only its own lock proves that a branch we know has gone (I8). */
static t4_status
confirm_absence(struct branches *b, const struct branch_options *o, const char *name,
                uint64_t family_id, struct error *error)
{
    struct branch_folder folder = {0};
    const struct known *k;
    enum move_state mark;
    t4_status status;

    mutex_lock(&b->lock);
    if ((k = find_name(b, name)) != NULL)
        folder = k->branch.folder;
    mutex_unlock(&b->lock);
    branches_doubt(b->fleet, name);
    if (folder.id == 0)
        return T4_E_NOTFOUND;
    status = read_mark(b->fleet, o, name_branch(b->fleet, name), folder, family_id, &mark,
                       &(struct error){0});
    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && mark != MOVE_NONE && mark != MOVE_STANDBY))
        return T4_E_NOTFOUND;
    error_set(error, T4_E_UNAVAILABLE, "the store's list of branches lacks %s",
              name_branch(b->fleet, name));
    return error_hint(error, "if this lasts, " RECOVER_HINT);
}

/* The registry has just listed it, so a missing object does not prove that it has gone (I8). */
static t4_status
read_ancestry(struct object_store *branch, const char *name, struct error *error)
{
    const struct ancestry *ancestry;
    t4_status status = object_ancestry(branch, &ancestry, error);

    if (status != T4_E_NOTFOUND)
        return status;
    error_set(error, T4_E_UNAVAILABLE, "the store lacks the object %s of the branch %s",
              INHERITS_KEY, name);
    return error_hint(error, "if this lasts, " RECOVER_HINT);
}

t4_status
branches_open(struct fleet_database *d, struct object_store *database,
              struct object_store **out, struct error *error)
{
    struct fleet *f = d->fleet;
    struct branches *b = f->branches;
    struct branch_options o = options_for(f, database);
    const char *name = name_branch(f, d->name);
    struct branch_line line;
    bool is_charged;
    t4_status status;

    if (!may_look_up(b, d->name, &is_charged)) {
        error_set(error, T4_E_NOTFOUND, "this server does not know a branch %s", name);
        return error_hint(error, "if it was forked without this server, run t4 branch "
                                 "list once");
    }
    status = branch_open_ready(&o, name, out, &line, &d->instance->trail, error);
    if (status == T4_E_NOTFOUND)
        status = confirm_absence(b, &o, d->name, d->instance->tenant.id, error);
    /* Retrying cannot help, and the table keeps nothing for a name that is not found. */
    if (status == T4_E_DENIED && object_folder(database).id != 0)
        status = error->status = T4_E_NOTFOUND;
    if (status == T4_E_INVALID)
        status = error->status = T4_E_NOTFOUND;
    if (status != T4_OK)
        return status;
    if (was_replaced(b, &o, object_folder(*out))) {
        object_close(*out);
        error_set(error, T4_E_NOTFOUND, "%s was replaced by one of its branches", name);
        return error_hint(error, "use that branch; t4 branch list shows it");
    }
    /* A follower may need nothing else from the store, but Describe needs its name. */
    if (f->options.node.clustered && read_ancestry(*out, name, error) != T4_OK) {
        object_close(*out);
        return error->status;
    }
    mutex_lock(&b->lock);
    *lookups_of(b, d->name) -= is_charged ? LOOKUP_NS : 0;
    mutex_unlock(&b->lock);
    branches_add(f, &(struct hosted_branch){
                        .name = d->name,
                        .folder = object_folder(*out),
                        .until_ms = line.state == BRANCH_READY ? line.until_ms : 0});
    d->instance->replaces_main =
        line.state == BRANCH_PROMOTED && object_folder(*out).parent == 0;
    d->instance->was_removed = branch_was_removed(&line);
    note_removal(b, line.id, d->instance->was_removed);
    return T4_OK;
}

/* --- handing over -------------------------------------------------------------------- */

struct hand_over {
    struct job job;
    struct branches *branches;
    char name[FLEET_NAME_BYTES];
};

/* Without the pause, a busy client would wake it again before the other process looks. */
static void
run_hand_over(struct job *job)
{
    struct hand_over *h = container_of(job, struct hand_over, job);
    struct branches *b = h->branches;
    struct fleet *f = b->fleet;

    log_set_sink(NULL);
    if (fleet_hold(f, h->name, &(struct error){0}) == T4_OK) {
        uint64_t now = env_now_ns(f->env), end = now + HAND_OVER_NS;

        mutex_lock(&b->lock);
        for (; now < end && !b->is_stopping; now = env_now_ns(f->env))
            condition_wait_for(&b->changed, &b->lock, end - now);
        mutex_unlock(&b->lock);
        fleet_release(f, h->name);
    }
    branches_doubt(f, h->name); /* that process may have removed it */
    mem_free(h);
}

void
branches_hand_over(struct fleet *f, const char *name)
{
    struct hand_over *h = mem_zalloc(sizeof *h);

    h->job.run = run_hand_over;
    h->branches = f->branches;
    snprintf(h->name, sizeof h->name, "%s", name);
    workers_submit(f->branches->hand_overs, &h->job);
}

/* --- start and stop ------------------------------------------------------------------ */

static void
on_announcement(void *arg)
{
    struct branches *b = arg;

    quota_doubt(b->fleet);
    mutex_lock(&b->lock);
    mark_dirty(b);
    mutex_unlock(&b->lock);
}

struct branches *
branches_new(struct fleet *f)
{
    struct branches *b = mem_zalloc(sizeof *b);
    struct object_store *own = f->options.node.store;

    b->fleet = f;
    f->bound_names = bound_names_new(f);
    f->families = families_new(f);
    b->hand_overs = workers_new("t4-hand-over", HAND_OVERS_AT_ONCE);
    mutex_init(&b->lock);
    condition_init(&b->changed);
    lazy_init(&b->keeper);
    lazy_start(&b->keeper, "t4-branches", keep, b);
    if (own == NULL)
        return b;
    b->store = object_view(own, object_folder(own));
    object_cancel_alone(b->store);
    object_limit_puts(b->store, NULL, NULL);
    family_host_init(&b->own, f, "");
    service_set_host(f->options.own, &b->own.travel);
    fleet_on_announcement(f, on_announcement, b);
    return b;
}

/* [lock] Waits briefly, so that a store that is down holds up neither a start nor a stop. */
static void
await_sync(struct branches *b)
{
    struct env *env = b->fleet->env;

    for (uint64_t now = env_now_ns(env), end = now + SYNC_WAIT_NS;
         b->keeper_runs && (b->is_dirty || b->is_syncing) && b->sync_ms == 0 && now < end;
         now = env_now_ns(env))
        condition_wait_for(&b->changed, &b->lock, end - now);
}

void
branches_start(struct fleet *f)
{
    struct branches *b = f->branches;
    struct hosted_list copy = {0};
    t4_status status;

    if (b->store == NULL)
        return;
    status = f->options.audience != FLEET_NOBODY ? read_copy(f, &copy) : T4_E_NOTFOUND;
    mutex_lock(&b->lock);
    for (size_t i = 0; i < copy.n; i++)
        if (find_id(b, copy.line[i].folder.id) == NULL)
            add(b, &copy.line[i], false);
    b->is_unsaved = b->n > copy.n;
    b->is_started = true;
    /* A built-in store is on the same disk as the copy. */
    if (status != T4_E_NOTFOUND || !f->options.node.store_is_built_in || b->is_dirty)
        mark_dirty(b);
    /* Until we have the list, a certificate that is bound to a branch would select main. */
    if (f->options.set->tls.ca_file != NULL)
        await_sync(b);
    mutex_unlock(&b->lock);
    hosted_list_free(&copy);
}

void
branches_stop(struct fleet *f)
{
    struct branches *b = f->branches;

    mutex_lock(&b->lock);
    /* The list should have the last fork, because this disk may not come back. */
    if (b->n > 0 || b->returned.n > 0 || !bound_names_are_stored(f->bound_names))
        await_sync(b);
    b->is_stopping = true;
    for (struct family *family = b->families; family != NULL; family = family->next)
        object_cancel(family->store);
    condition_broadcast(&b->changed);
    mutex_unlock(&b->lock);
    if (b->store != NULL)
        object_cancel(b->store);
    lazy_stop(&b->keeper);
    families_stop(f->families);
}

void
branches_join(struct fleet *f)
{
    if (f->branches->hand_overs != NULL)
        workers_free(f->branches->hand_overs);
    f->branches->hand_overs = NULL;
}

void
branches_free(struct branches *b)
{
    branches_join(b->fleet);
    lazy_destroy(&b->keeper);
    for (size_t i = 0; i < b->n; i++)
        hosted_branch_free(&b->known[i].branch);
    mem_free(b->known);
    buffer_free(&b->gone);
    text_set_free(&b->returned);
    bound_names_free(b->fleet->bound_names);
    families_free(b->fleet->families);
    object_close(b->store);
    condition_destroy(&b->changed);
    mutex_destroy(&b->lock);
    mem_free(b);
}
