/*
 * find.c - resolves names, opens the databases of a family, and lists them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "base/owned.h"
#include "base/usage/workers.h"
#include "data/branch/branch_int.h"
#include "format/branch_limits.h"
#include "format/removals.h"
#include "plugin/object/fate.h"

#define WORD_CHARACTERS                                                                  \
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

bool
branch_is_confined(const struct branch_options *o)
{
    return o->confined && object_folder(o->store).id != 0;
}

/* --- names -------------------------------------------------------------------------- */

t4_status
branch_check_name(const char *name, struct error *error)
{
    for (;;) {
        size_t n = strspn(name, WORD_CHARACTERS);

        if (n == 0 || n >= BRANCH_WORD_BYTES || name[0] == '.' || name[0] == '-' ||
            (name[n] != '\0' && name[n] != '/'))
            break;
        if (name[n] == '\0')
            return T4_OK;
        name += n + 1;
    }
    error_set(error, T4_E_INVALID, "the branch name is not valid");
    error_hint(error,
               "use 1 to %d letters, digits, '.', '_' and '-', and do not begin with '.' "
               "or '-'; a/b is a branch of a",
               BRANCH_WORD_BYTES - 1);
    return T4_E_INVALID;
}

const char *
branch_last_word(const char *name)
{
    const char *slash = strrchr(name, '/');

    return slash != NULL ? slash + 1 : name;
}

char *
branch_parent_name(const char *name)
{
    char *parent;

    if (strchr(name, '/') == NULL)
        return strcmp(name, BRANCH_MAIN) == 0 ? NULL : mem_strdup(BRANCH_MAIN);
    parent = mem_strdup(name);
    *strrchr(parent, '/') = '\0';
    return parent;
}

/* Skips `ancestor` at the start of *name.  False: the name does not begin with it. */
static bool
skip_ancestor(const char **name, const char *ancestor)
{
    size_t n = strlen(ancestor);

    if (strncmp(*name, ancestor, n) != 0 || ((*name)[n] != '\0' && (*name)[n] != '/'))
        return false;
    *name += n + ((*name)[n] == '/');
    return true;
}

t4_status
branch_missing(const char *name, struct error *error)
{
    error_set(error, T4_E_NOTFOUND, "there is no branch %s", name);
    error_hint(error, "t4 branch list shows the branches");
    return T4_E_NOTFOUND;
}

/* --- databases ---------------------------------------------------------------------- */

void
database_at(const struct branch_options *o, struct branch_folder folder,
            struct database *d)
{
    struct objectlog_options options = {.env = o->env,
                                        .store = object_view(o->store, folder),
                                        .incarnation = env_random_id(o->env),
                                        .address = "t4 branch",
                                        .timeout_ns = o->timeout_ns,
                                        .use = USE_EXAMINE};

    *d = (struct database){
        .options = o, .store = options.store, .log = objectlog_new(&options)};
}

t4_status
database_self(const struct branch_options *o, struct database *d, struct error *error)
{
    const struct ancestry *a;
    t4_status status = object_ancestry(o->store, &a, error); /* usually cached */

    database_at(o, object_folder(o->store), d);
    if (status != T4_OK)
        status = object_ancestry(objectlog_options(d->log)->store, &a, error);
    if (status == T4_OK)
        d->name = mem_strdup(a->name);
    return status;
}

void
database_child(const struct database *parent, const struct branch_line *line,
               struct database *d)
{
    struct branch_folder folder = {object_folder(parent->store).id, line->id};
    size_t size = strlen(parent->name) + 1 + sizeof line->name;

    database_at(parent->options, folder, d);
    d->all_were_removed =
        parent->all_were_removed ||
        (branch_was_removed(line) && line->until_ms == UNTIL_ALL_REMOVED);
    d->is_outside = line->is_outside;
    d->name = mem_alloc(size);
    if (folder.parent == 0)
        snprintf(d->name, size, "%s", line->name);
    else
        snprintf(d->name, size, "%s/%s", parent->name, line->name);
}

void
database_close(struct database *d)
{
    objectlog_close(d->log);
    object_close(d->store);
    mem_free(d->name);
    buffer_free(&d->trail);
    *d = (struct database){0};
}

t4_status
database_check_inside(const struct database *d, struct error *error)
{
    if (!d->is_outside)
        return T4_OK;
    error_set(error, T4_E_INVALID, "the branch %s lives in a store of its own", d->name);
    error_hint(error,
               "use its own server, or give its store as --object-store, without "
               "--branch; t4 branch merge and t4 branch diff read it with --from=URL");
    return T4_E_INVALID;
}

static t4_status
read_with(struct database *d, const struct objectlog_options *options,
          struct error *error)
{
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status = objectlog_open(options, &log, &found, error);

    if (status != T4_OK)
        return status;
    objectlog_close(d->log);
    d->log = log;
    if (found == OBJECTLOG_COMPLETE)
        return T4_OK;
    /* A store may miss an object for a while, and a server's own database has been set up. */
    if (found == OBJECTLOG_UNFINISHED && objectlog_lock(log)->term > 1 &&
        d->options->confined &&
        object_folder(d->store).id == object_folder(d->options->store).id)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the store %s reports that the object %s is missing",
                         object_url(d->store), CLUSTER_KEY);
    error_set(error, T4_E_NOTFOUND, "there is no database in %s", object_url(d->store));
    error_hint(error,
               "check the bucket and the prefix, or ask the server with --endpoints");
    return T4_E_NOTFOUND;
}

t4_status
database_read(struct database *d, struct error *error)
{
    return read_with(d, objectlog_options(d->log), error);
}

t4_status
database_read_unordered(struct database *d, struct error *error)
{
    struct objectlog_options options = *objectlog_options(d->log);

    options.overlaps_reads = true;
    return read_with(d, &options, error);
}

t4_status
database_check_no_folders(struct database *d, struct error *error)
{
    char prefix[BRANCH_FOLDER_BYTES];
    struct database root;
    bool found = false;
    t4_status status;

    branch_folder_key(prefix, (struct branch_folder){object_folder(d->store).id, 1});
    strchr(prefix, '-')[1] = '\0';
    database_at(d->options, (struct branch_folder){0, 0}, &root);
    status = objectlog_list(root.log, prefix, "", object_note_any, &found, error);
    database_close(&root);
    return found ? branch_registry_lost(d, error) : status;
}

static t4_status
find_child(struct database *parent, struct t4_slice word, struct branch_line *line,
           struct database *d, struct error *error)
{
    const struct registry *r;
    t4_status status = objectlog_read_registry(parent->log, &r, error);
    const struct branch_line *found;
    struct trail_step step;

    if (status == T4_OK && r->counter == 0 &&
        (status = database_check_no_folders(parent, error)) == T4_E_CORRUPT) {
        /* The first fork may have made both meanwhile. */
        status = objectlog_read_registry(parent->log, &r, error);
        if (status == T4_OK && r->counter == 0)
            return branch_registry_lost(parent, error);
    }
    found = registry_find_name(r, word);
    if (status != T4_OK || found == NULL)
        return status != T4_OK ? status : T4_E_NOTFOUND;
    *line = *found;
    database_child(parent, line, d);
    step = (struct trail_step){object_folder(parent->store), r->counter, line->id};
    buffer_append_slice(&d->trail, buffer_slice(&parent->trail));
    buffer_append(&d->trail, &step, sizeof step);
    return T4_OK;
}

t4_status
database_find(const struct branch_options *o, const char *name, struct database *d,
              struct error *error)
{
    const char *rest = name;
    t4_status status = branch_check_name(name, error);

    if (status == T4_OK)
        status = database_self(o, d, error);
    if (status != T4_OK)
        return status;
    skip_ancestor(&rest, BRANCH_MAIN);
    if (object_folder(d->store).id != 0 && !skip_ancestor(&rest, d->name)) {
        if (o->confined) {
            error_set(error, T4_E_DENIED, "the server of the branch %s cannot reach %s",
                      d->name, name);
            error_hint(error, "ask the server of main, or use --object-store");
            return T4_E_DENIED;
        }
        database_close(d);
        database_at(o, (struct branch_folder){0, 0}, d);
        d->name = mem_strdup(BRANCH_MAIN);
    }
    while (*rest != '\0') {
        size_t n = strcspn(rest, "/");
        struct branch_line line;
        struct database child;

        status = find_child(d, slice_of(rest, n), &line, &child, error);
        if (status != T4_OK)
            return status == T4_E_NOTFOUND ? branch_missing(name, error) : status;
        database_close(d);
        *d = child;
        rest += n + (rest[n] == '/');
    }
    return T4_OK;
}

t4_status
branch_expand_name(const struct branch_options *o, const char *name, char **full,
                   struct error *error)
{
    struct database own = {0}, child = {0};
    struct branch_line line;
    t4_status status;

    *full = NULL;
    if (!branch_is_confined(o) || name[0] == '\0' || strchr(name, '/') != NULL)
        return T4_OK;
    status = database_self(o, &own, error);
    if (status == T4_OK && strcmp(name, own.name) != 0 && strcmp(name, BRANCH_MAIN) != 0)
        status = find_child(&own, slice_str(name), &line, &child, error);
    if (child.name != NULL)
        *full = mem_strdup(child.name);
    database_close(&child);
    database_close(&own);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
refuse_main(struct error *error)
{
    error_set(error, T4_E_INVALID, "main was not forked from another database");
    error_hint(error, "name a branch; t4 branch list shows them");
    return T4_E_INVALID;
}

t4_status
database_find_pair(const struct branch_options *o, const char *name,
                   struct database *parent, struct branch_line *line, struct database *d,
                   struct error *error)
{
    char *above = branch_parent_name(name);
    t4_status status =
        above != NULL ? branch_check_name(name, error) : refuse_main(error);

    if (status == T4_OK)
        status = database_find(o, above, parent, error);
    if (status == T4_OK)
        status = find_child(parent, slice_str(branch_last_word(name)), line, d, error);
    mem_free(above);
    return status == T4_E_NOTFOUND ? branch_missing(name, error) : status;
}

t4_status
branch_open(const struct branch_options *o, const char *name, struct object_store **out,
            struct error *error)
{
    struct database d = {0};
    t4_status status = database_find(o, name, &d, error);

    if (status == T4_OK)
        status = database_check_inside(&d, error);
    *out = status == T4_OK ? object_view(d.store, object_folder(d.store)) : NULL;
    database_close(&d);
    return status;
}

t4_status
branch_open_ready(const struct branch_options *o, const char *name,
                  struct object_store **out, struct branch_line *line,
                  struct buffer *trail, struct error *error)
{
    struct database parent = {0}, d = {0};
    t4_status status = database_find_pair(o, name, &parent, line, &d, error);

    if (status == T4_OK && !branch_is_ready(line))
        status = branch_missing(name, error);
    if (status == T4_OK)
        status = database_check_inside(&d, error);
    if (status == T4_OK && d.all_were_removed) {
        line->state = BRANCH_READY;
        line->until_ms = UNTIL_ALL_REMOVED;
    }
    if (status == T4_OK && trail != NULL)
        buffer_append_slice(trail, buffer_slice(&d.trail));
    *out = status == T4_OK ? object_view(d.store, object_folder(d.store)) : NULL;
    database_close(&d);
    database_close(&parent);
    return status;
}

bool
registry_is_within_limits(const struct registry *own)
{
    const struct branch_line *kept = registry_kept_line(own);

    return kept != NULL && kept->until_ms == KEPT_WITHIN_LIMITS;
}

/* A re-seeded branch has no such line, so its age is unknown. */
static bool
predates_limits(const struct registry *own)
{
    return registry_kept_line(own) != NULL && !registry_is_within_limits(own);
}

t4_status
branch_predates_limits(const struct branch_options *o, struct branch_folder folder,
                       bool *predates, struct error *error)
{
    const struct registry *r;
    struct database d;
    t4_status status;

    database_at(o, folder, &d);
    status = objectlog_read_registry(d.log, &r, error);
    if (status == T4_OK && r->counter == 0)
        status = branch_missing(object_url(d.store), error);
    *predates = status == T4_OK && predates_limits(r);
    database_close(&d);
    return status;
}

t4_status
branch_base(const struct branch_options *o, struct checkpoint_name *out,
            struct error *error)
{
    const struct registry *r;
    struct database d;
    t4_status status;

    database_at(o, object_folder(o->store), &d);
    status = objectlog_read_registry(d.log, &r, error);
    if (status == T4_OK && registry_kept_line(r) == NULL &&
        object_folder(o->store).id == 0) {
        status = refuse_main(error);
    } else if (status == T4_OK && registry_kept_line(r) == NULL) {
        status = branch_missing(object_url(o->store), error);
        if (r->counter > 0) {
            error_set(error, status,
                      "the branch at %s no longer has the state of its fork",
                      object_url(o->store));
            error_hint(error,
                       "it was removed or re-seeded, so it cannot be merged or reset; "
                       "copy what t4 branch diff shows, or promote it");
        }
    }
    if (status == T4_OK)
        *out = registry_kept_line(r)->checkpoint;
    database_close(&d);
    return status;
}

/* --- listing ------------------------------------------------------------------------ */

static const char *
state_of(const struct lock_object *lock)
{
    switch (lock->move) {
    case MOVE_NONE:
        return lock->released ? "idle" : lock_is_hosted(lock) ? "awake" : "in use";
    case MOVE_PROMOTING: return "promoting";
    case MOVE_PROMOTED: return "replaced";
    case MOVE_REMOVED: return "removed";
    case MOVE_STANDBY: return "standby";
    case MOVE_FENCED: return "fenced";
    default: return "moved";
    }
}

bool
registry_has_child_after(const struct registry *r, uint64_t ms)
{
    for (size_t i = 0; i < r->n; i++)
        if (branch_is_ready(&r->line[i]) &&
            (r->line[i].until_ms == 0 || r->line[i].until_ms > ms))
            return true;
    return false;
}

/* The expiry of an outside branch is in its parent's store.  A server looks there by itself. */
static void
report_outside(const struct database *d, struct branch_info *info, char *text,
               size_t size)
{
    const struct object_parent *parent;
    struct parent_report r;

    object_recall_parent(d->store, &r);
    if (r.fate == PARENT_NONE)
        object_look_at_parent(d->store, OBJECT_ONCE(d->options->timeout_ns), &r,
                              &(struct error){0});
    if ((parent = object_present_parent(d->store)) == NULL)
        return;
    snprintf(text, size, "is the outside branch %s of %s%s", parent->ancestry.name,
             parent->url,
             r.fate == PARENT_RELEASED ? ", and has expired there or was unforked"
             : r.fate != PARENT_KEEPS  ? ", where its expiry cannot be read"
                                       : "");
    info->warning = text;
    info->expires_ms = r.until_ms;
}

void
database_report(const struct database *d, const struct branch_line *line,
                const struct registry *own, branch_info_fn *fn, void *arg)
{
    const struct lock_object *lock = objectlog_lock(d->log);
    char *parent = branch_parent_name(d->name), host[ADDRESS_BYTES];
    char outside[2 * LOCATION_BYTES];
    struct branch_info info = {
        .name = d->name,
        .parent = parent != NULL ? parent : "",
        .id = object_folder(d->store).id,
        .parent_id = object_folder(d->store).parent,
        .state = own != NULL ? state_of(lock) : "damaged",
        .server = lock->move == MOVE_NONE && !lock->released ? lock->address : "",
        .checkpoint = ""};

    if (d->is_outside && own != NULL && lock->move != MOVE_REMOVED)
        info.state = BRANCH_STATE_OUTSIDE;
    if (lock_is_hosted(lock)) {
        snprintf(host, sizeof host, "%.*s",
                 (int)(strlen(lock->address) - strlen(HOSTED_SUFFIX)), lock->address);
        info.server = host;
    }
    if (line != NULL) {
        info.revision = line->revision;
        info.created_ms = line->created_ms;
        info.expires_ms = line->state == BRANCH_READY ? line->until_ms : 0;
    }
    info.predates_limits = own != NULL && predates_limits(own);
    if (info.predates_limits && info.expires_ms != 0 &&
        registry_has_child_after(own, info.expires_ms))
        info.warning = "was forked by an older release, so it does not expire while it "
                       "has branches; unfork them";
    if (d->all_were_removed || (line != NULL && branch_was_removed(line))) {
        info.expires_ms = 0;
        info.warning = line != NULL && branch_is_missing(line)
                           ? "vanished from the primary without a record of its removal, "
                             "so this may be its only copy; " MISSING_HINT
                           : "was removed, and is kept only for recovery";
    }
    if (info.id == 0 && own != NULL && registry_kept_line(own) != NULL)
        report_outside(d, &info, outside, sizeof outside);
    fn(arg, &info);
    mem_free(parent);
}

/* One database of a list.  It is the root of its memory. */
struct relative {
    struct relative *parent; /* NULL: the first one */
    struct branch_line line; /* in the parent's registry */
    struct database d;       /* stays open only if it has children */
    struct registry children;
    size_t first_child; /* in the family */
    struct branch_info info;
};

/* The databases of one generation are read side by side. */
struct family {
    const char *only;
    struct buffer relatives; /* an array of pointers */
    size_t generation;       /* where the present one begins */
    _Atomic bool has_failed;
    struct error failure; /* whoever sets has_failed writes it */
};

static struct relative *
relative_at(const struct family *f, size_t i)
{
    return ((struct relative **)f->relatives.data)[i];
}

static size_t
family_size(const struct family *f)
{
    return f->relatives.len / sizeof(struct relative *);
}

static struct relative *
add_relative(struct family *f)
{
    struct relative *r = owned_new(sizeof *r, NULL);

    buffer_append(&f->relatives, &r, sizeof r);
    return r;
}

static void
keep_info(void *relative, const struct branch_info *info)
{
    struct relative *r = relative;
    const char **text[] = {&r->info.name, &r->info.parent, &r->info.server,
                           &r->info.warning};

    r->info = *info;
    for (size_t i = 0; i < sizeof text / sizeof text[0]; i++)
        if (*text[i] != NULL)
            *text[i] = (const char *)owned_copy(owned_of(r), slice_str(*text[i])).data;
}

/* A child of the first database also has its short name. */
static bool
leads_to(const char *name, const struct relative *r, const struct branch_line *child)
{
    if (r->parent == NULL && strcmp(name, child->name) == 0)
        return true;
    return (object_folder(r->d.store).id == 0 || skip_ancestor(&name, r->d.name)) &&
           skip_ancestor(&name, child->name);
}

static void
read_relative(void *family, size_t i)
{
    struct family *f = family;
    struct relative *r = relative_at(f, f->generation + i);
    const struct registry *own;
    struct error error = {0};
    t4_status status;

    if (f->has_failed)
        return;
    if (r->parent != NULL)
        database_child(&r->parent->d, &r->line, &r->d);
    status = objectlog_read_registry(r->d.log, &own, &error);
    if (status == T4_OK)
        status = objectlog_look_at_lock(r->d.log, &error);
    if (status != T4_OK && status != T4_E_NOTFOUND && status != T4_E_CORRUPT) {
        error.status = status;
        if (!atomic_exchange(&f->has_failed, true))
            f->failure = error;
        return;
    }
    database_report(&r->d, r->parent != NULL ? &r->line : registry_kept_line(own),
                    status == T4_OK ? own : NULL, keep_info, r);
    for (size_t k = 0; k < own->n; k++)
        if (own->line[k].name[0] != '\0' &&
            (f->only == NULL || leads_to(f->only, r, &own->line[k])))
            registry_add(&r->children, &own->line[k]);
    if (r->children.n > 0)
        qsort(r->children.line, r->children.n, sizeof *r->children.line, text_order);
    else
        database_close(&r->d);
}

static t4_status
read_family(struct family *f, struct error *error)
{
    while (f->generation < family_size(f) && !f->has_failed) {
        size_t end = family_size(f);

        workers_each("t4-branches", BRANCHES_AT_ONCE, end - f->generation, read_relative,
                     f);
        for (; f->generation < end; f->generation++) {
            struct relative *r = relative_at(f, f->generation);

            r->first_child = family_size(f);
            for (size_t k = 0; k < r->children.n; k++)
                *add_relative(f) =
                    (struct relative){.parent = r, .line = r->children.line[k]};
        }
    }
    return f->has_failed ? (*error = f->failure).status : T4_OK;
}

static void
report_from(const struct family *f, const struct relative *r, branch_info_fn *fn,
            void *arg)
{
    fn(arg, &r->info);
    for (size_t k = 0; k < r->children.n; k++)
        report_from(f, relative_at(f, r->first_child + k), fn, arg);
}

t4_status
branch_list_path(const struct branch_options *o, const char *name, branch_info_fn *fn,
                 void *arg, struct error *error)
{
    struct family f = {.only = name};
    struct relative *first = add_relative(&f);
    t4_status status = database_self(o, &first->d, error);

    if (status == T4_OK)
        status = database_read(&first->d, error);
    if (status == T4_OK)
        status = read_family(&f, error);
    if (status == T4_OK)
        report_from(&f, first, fn, arg);
    for (size_t i = family_size(&f); i-- > 0;) {
        database_close(&relative_at(&f, i)->d);
        registry_free(&relative_at(&f, i)->children);
        owned_free(relative_at(&f, i));
    }
    buffer_free(&f.relatives);
    return status;
}

t4_status
branch_list(const struct branch_options *o, branch_info_fn *fn, void *arg,
            struct error *error)
{
    return branch_list_path(o, NULL, fn, arg, error);
}
