/*
 * pass.c - applies one step to every database of a site, and has what the steps share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "sites/switchover/pass.h"
#include "base/env/pause.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "log/leadership/recovery.h"

#define LOOK_NS (100 * MILLISECOND)
#define BRANCH_THREADS 32u
#define TENANT_BRANCH_THREADS 4u /* many tenants are visited at once */

static struct objectlog_options
options_for(const struct sites *s, struct object_store *store)
{
    return (struct objectlog_options){.env = s->env,
                                      .store = store,
                                      .address = "",
                                      .writer = BY_ROLES,
                                      .timeout_ns = s->timeout_ns,
                                      .use = USE_EXAMINE};
}

struct objectlog *
sites_handle(const struct sites *s, struct object_store *store)
{
    const struct objectlog_options options = options_for(s, store);

    return objectlog_new(&options);
}

const char *
url_of_log(const struct objectlog *c)
{
    return object_url(objectlog_options(c)->store);
}

uint64_t
sites_new_id(const struct sites *s)
{
    uint64_t id;

    s->env->random(s->env->state, &id, sizeof id);
    return id | 1;
}

void
sites_pause(const struct sites *s, uint64_t ns, const char *what)
{
    if (s->waiting != NULL)
        s->waiting(s->arg, what);
    thread_pause(ns);
}

/* --- the site ----------------------------------------------------------------------- */

t4_status
hold_open(const struct sites *s, struct object_store *store, struct site_hold *h,
          struct error *error)
{
    *h = (struct site_hold){.root = sites_handle(s, store)};
    return site_read(h->root, &h->site, error);
}

t4_status
hold_check(const struct site_hold *h, struct error *error)
{
    struct site_object now;
    t4_status status = site_read(h->root, &now, error);

    return status != T4_OK || site_is_same(&now, &h->site)
               ? status
               : error_set(error, T4_E_CANCELLED,
                           "another process has changed the role of %s to %s",
                           url_of_log(h->root), site_role_name(now.role));
}

t4_status
hold_set_role(struct site_hold *h, enum site_role role, struct error *error)
{
    struct site_object next = h->site;

    next.role = role;
    return site_swap(h->root, &h->site, &next, error);
}

t4_status
refuse_role(const struct site_hold *h, struct error *error)
{
    if (h->site.role == SITE_PRIMARY)
        return error_set(error, T4_E_EXISTS, "the store %s is already the primary",
                         url_of_log(h->root));
    error_set(error, T4_E_INVALID, "the role of the store %s is %s", url_of_log(h->root),
              site_role_name(h->site.role));
    return error_hint(error, "t4 standby status shows what it needs");
}

/* --- one database ------------------------------------------------------------------- */

t4_status
need_lock(struct objectlog *c, struct error *error)
{
    t4_status status = objectlog_look_at_lock(c, error);

    return status != T4_E_NOTFOUND
               ? status
               : error_set(error, T4_E_CORRUPT, "the store %s has no " LOCK_KEY,
                           url_of_log(c));
}

static t4_status
remove_holds(void *visit, struct registry *r, struct error *error)
{
    const struct visit *v = visit;

    for (size_t i = r->n; i-- > 0;)
        if (r->line[i].state == BRANCH_MAKING)
            registry_remove(r, &r->line[i]);
    return hold_check(v->pass->hold, error);
}

t4_status
drop_holds(struct visit *v, struct objectlog *c, bool always, struct error *error)
{
    t4_status status = objectlog_read_registry(c, &v->children, error);

    for (size_t i = 0; i < v->children->n; i++)
        always |= v->children->line[i].state == BRANCH_MAKING;
    return status == T4_OK && always ? objectlog_edit_registry(c, remove_holds, v, error)
                                     : status;
}

t4_status
seize(struct visit *v, struct objectlog *c, struct lock_object *next,
      struct objectlog **out, struct error *error)
{
    struct objectlog_options options = *objectlog_options(c);
    t4_status status = hold_check(v->pass->hold, error);
    enum objectlog_found found;

    *out = NULL;
    options.incarnation = next->holder = v->pass->hold->site.change;
    lock_sign(next, BY_ROLES, NULL);
    next->rule = RULE_OBJECT;
    next->released = next->is_watched = false;
    next->lease_ms = next->claimant = next->epoch = next->n_members = 0;
    if (next->data_format < DATA_FORMAT_STANDBY)
        next->data_format = DATA_FORMAT_STANDBY;
    if (status == T4_OK)
        status = site_force_lock(c, next, error);
    if (status == T4_OK)
        status = objectlog_open(&options, out, &found, error);
    if (status == T4_OK && found != OBJECTLOG_COMPLETE)
        return error_set(error, T4_E_NOTFOUND, "the store %s is empty or incomplete",
                         url_of_log(c));
    if (status == T4_OK && c == v->own && v->pass->sites->accepts_loss)
        status = recovery_give_up_damage(*out, &(struct recovery){0}, error);
    return status == T4_OK ? objectlog_fence(*out, next->term, error) : status;
}

static t4_status
visit_until_done(struct visit *v, const _Atomic bool *has_failed, struct error *error)
{
    const struct pass *p = v->pass;

    for (;;) {
        t4_status status = p->visit(v, error);

        if (status != T4_OK && v->branch != NULL)
            error_wrap(error, "branch %s", v->branch);
        if ((status != T4_E_BUSY && status != T4_E_PRECONDITION) || *has_failed)
            return status;
        if (env_now_ns(p->sites->env) >= p->deadline_ns)
            return error->status = T4_E_TIMEOUT;
        /* Two processes that depose each other must get out of step. */
        sites_pause(p->sites,
                    status == T4_E_BUSY ? LOOK_NS : sites_new_id(p->sites) % (3 * SECOND),
                    error->message);
        if ((status = hold_check(p->hold, error)) != T4_OK)
            return status;
    }
}

/* --- all of them -------------------------------------------------------------------- */

struct relative {
    struct branch_folder folder;
    char *name; /* NULL for main */
    bool is_production, is_final;
    struct registry children; /* as its visit has left them */
};

/* A database and its branches.  The threads share one generation at a time. */
struct family {
    const struct pass *pass;
    struct object_store *own, *other;
    struct relative *at;
    size_t n, generation; /* the first relative of the one that is being visited */
    _Atomic bool has_failed;
    struct error first; /* whoever sets has_failed writes it */
};

static bool
is_tenant(const struct family *f)
{
    return f->own != f->pass->sites->own;
}

/* The tenants' families are visited at the same time, so they do not use the list. */
static struct buffer *
finished_of(const struct family *f)
{
    return is_tenant(f) ? NULL : f->pass->finished;
}

static bool
needs_visit(const struct family *f, uint64_t id)
{
    const struct buffer *finished = finished_of(f);

    for (size_t i = 0; i < f->n; i++)
        if (f->at[i].folder.id == id)
            return false;
    for (size_t i = 0; finished != NULL && i < finished->len; i += sizeof id)
        if (memcmp(finished->data + i, &id, sizeof id) == 0)
            return false;
    return true;
}

static void
add_relative(struct family *f, struct relative r)
{
    f->at = mem_realloc(f->at, (f->n + 1) * sizeof r);
    f->at[f->n++] = r;
}

static void
add_children(struct family *f, size_t i)
{
    const struct relative parent = f->at[i];

    for (size_t k = 0; k < parent.children.n; k++) {
        const struct branch_line *line = &parent.children.line[k];
        struct buffer name = {0};

        if (!needs_visit(f, line->id))
            continue;
        if (parent.name != NULL)
            buffer_printf(&name, "%s/", parent.name);
        buffer_append(&name, line->name, strlen(line->name) + 1);
        add_relative(f,
                     (struct relative){.folder = {parent.folder.id, line->id},
                                       .name = mem_strdup((const char *)name.data),
                                       .is_production = parent.is_production &&
                                                        line->state == BRANCH_PROMOTED});
        buffer_free(&name);
    }
    /* Only a parent's visit leads to its children. */
    if (parent.is_final && parent.children.n == 0 && finished_of(f) != NULL)
        buffer_append(finished_of(f), &parent.folder.id, sizeof parent.folder.id);
}

static struct objectlog *
open_folder(const struct sites *s, struct object_store *main, struct branch_folder folder)
{
    return main != NULL ? sites_handle(s, object_view(main, folder)) : NULL;
}

static void
close_folder(struct objectlog *c)
{
    struct object_store *view = c != NULL ? objectlog_options(c)->store : NULL;

    objectlog_close(c);
    object_close(view);
}

static t4_status
pass_damage(const struct visit *v, t4_status status, const struct error *error)
{
    if (v->pass->n_damaged == NULL || (status != T4_E_CORRUPT && status != T4_E_NOTFOUND))
        return status;
    LOG_WARN("skipping a damaged database", "store",
             url_of_log(v->pass->side == SIDE_OWN ? v->own : v->other), "reason",
             error->message, "hint",
             "restore that object, and repeat t4 standby promote --force; "
             "otherwise " RECOVER_HINT,
             NULL);
    ++*v->pass->n_damaged;
    return T4_OK;
}

static t4_status
visit_relative(struct family *f, struct relative *r, struct error *error)
{
    const struct pass *p = f->pass;
    struct visit v = {.pass = p,
                      .own = open_folder(p->sites, f->own, r->folder),
                      .other = open_folder(p->sites, f->other, r->folder),
                      .branch = r->name,
                      .is_tenant = is_tenant(f),
                      .is_production = r->is_production,
                      .since_ns = env_now_ns(p->sites->env)};
    t4_status status = visit_until_done(&v, &f->has_failed, error);

    if (v.branch != NULL || v.is_tenant)
        status = pass_damage(&v, status, error);
    if (status == T4_OK && v.children == NULL)
        status =
            pass_damage(&v,
                        objectlog_read_registry(p->side == SIDE_OWN ? v.own : v.other,
                                                &v.children, error),
                        error);
    for (size_t k = 0; status == T4_OK && k < v.children->n; k++)
        if (v.children->line[k].name[0] != '\0')
            registry_add(&r->children, &v.children->line[k]);
    r->is_final = v.is_final;
    close_folder(v.own);
    close_folder(v.other);
    return status;
}

static void
visit_in_generation(void *family, size_t i)
{
    struct family *f = family;
    struct error error = {};

    if (!f->has_failed &&
        (error.status = visit_relative(f, &f->at[f->generation + i], &error)) != T4_OK &&
        !atomic_exchange(&f->has_failed, true))
        f->first = error;
}

static t4_status
visit_family(void *pass, struct object_store *own, struct object_store *other,
             struct error *error)
{
    struct family f = {.pass = pass, .own = own, .other = other};
    /* Each silent server takes many seconds to wait for. */
    uint32_t threads = !f.pass->sites->uses_threads ? 1
                       : is_tenant(&f)              ? TENANT_BRANCH_THREADS
                                                    : BRANCH_THREADS;

    add_relative(&f, (struct relative){.is_production = true});
    for (size_t i = 0; !f.has_failed && i < f.n;) {
        f.generation = i;
        workers_each("t4-site-branch", threads, f.n - i, visit_in_generation, &f);
        for (size_t end = f.n; !f.has_failed && i < end; i++)
            add_children(&f, i);
    }
    for (size_t i = 0; i < f.n; i++) {
        mem_free(f.at[i].name);
        registry_free(&f.at[i].children);
    }
    mem_free(f.at);
    return f.has_failed ? (*error = f.first).status : T4_OK;
}

t4_status
pass_run(const struct pass *p, struct error *error)
{
    const struct sites *s = p->sites;
    struct pass shared = *p;
    t4_status status = visit_family(&shared, s->own, s->other, error);

    return status == T4_OK && s->each_tenant != NULL && !p->skips_tenants
               ? s->each_tenant(s, p->side, visit_family, &shared, error)
               : status;
}
