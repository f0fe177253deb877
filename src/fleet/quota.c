/*
 * quota.c - counts what a tenant's branches add against its quota.
 *
 * A family is a database with its branches.  It uses the size of main, plus what each branch has
 * grown since its fork.  An open member is measured directly: it is open on every server.  The
 * sizes of the others are in the object probe/sizes of the database.  Any server may write that,
 * and the figure of the higher revision wins.  A database without branches has no such object,
 * and its writes take no lock here.
 *
 * Locks: families.lock comes before family.lock.  Under those, only node_size() is called.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/quota.h"

#include <stdio.h>

#include "base/env/lazy.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/units.h"
#include "fleet/fleet_int.h"
#include "format/branch_limits.h"
#include "format/servers.h"
#include "node/shared_quota.h"

#define SLOTS 256u
#define REQUEST_NS (3 * SECOND)
#define RETRY_MAX_NS (60 * SECOND)
#define WARN_EVERY_NS (60 * SECOND)
#define UNSAVED_PART                                                                     \
    16u /* of the quota; a lost disk forgets at most this much of a member */

enum standing {
    UNCHECKED, /* only its stored size counts, until we know more */
    COUNTED,
    OLDER, /* see branch_predates_limits() */
    REMOVED
};

struct member {
    struct branch_size size, stored;
    enum standing standing;
    bool is_known;     /* to branches.c, which will report its removal */
    bool is_measured;  /* `size` is ours, and the store may lack it */
    struct seat *seat; /* while it is open */
};

struct family {
    struct families *all;
    struct family *next; /* [families.lock] in its slot */
    uint32_t references; /* [families.lock] */
    _Atomic bool has_branches;
    _Atomic uint64_t
        read_at;         /* the value of `doubts` before the last read of the store */
    _Atomic bool is_due; /* for the thread */

    struct mutex lock;
    uint64_t id;           /* [families.lock] of the database; 0: not known yet */
    struct member *member; /* [lock] main is the first */
    size_t n;
    uint64_t warns_from_ns; /* [lock] */
    char database[TENANT_NAME_BYTES];
};

/* The place of an open node in its family. */
struct seat {
    struct shared_quota quota;
    struct family *family;
    const struct instance *instance;
    struct branch_folder folder;
    uint64_t added_before; /* when it joined */
    struct node *node;     /* [family.lock] */
};

struct families {
    struct fleet *fleet;
    struct lazy_thread thread;
    uint64_t pause_ns; /* [thread] after a failure */
    struct mutex lock;
    struct family *slot[SLOTS]; /* [lock] */
    struct object_store *store; /* [lock] that the thread uses */
    _Atomic uint64_t doubts;    /* counts from 1 */
    _Atomic bool is_stopping;
};

/* --- members; all with the family's lock --------------------------------------------- */

/* Adding one moves the others. */
static struct member *
member_at(struct family *y, struct branch_folder folder)
{
    for (size_t i = 0; i < y->n; i++)
        if (y->member[i].size.folder.id == folder.id)
            return &y->member[i];
    y->member = mem_realloc(y->member, (y->n + 1) * sizeof *y->member);
    y->member[y->n] = (struct member){.size.folder = folder,
                                      .standing = folder.id == 0 ? COUNTED : UNCHECKED};
    y->has_branches = y->n > 0;
    return &y->member[y->n++];
}

static uint64_t
excess(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* False: its size cannot be measured now. */
static bool
measure(struct member *m)
{
    struct branch_size *s = &m->size;
    struct node_size now;

    if (m->seat == NULL || m->seat->node == NULL || m->standing != COUNTED)
        return false;
    now = node_size(m->seat->node);
    if ((uint64_t)now.revision < s->revision && !node_leads(m->seat->node))
        return false; /* it is catching up */
    if ((uint64_t)now.revision > s->revision)
        s->revision = (uint64_t)now.revision;
    m->is_measured = true;
    if (now.is_estimate) {
        if (s->folder.id == 0 && now.used > s->added)
            s->added = now.used;
        return false;
    }
    if (s->folder.id != 0 && s->base == 0) {
        uint64_t before = m->seat->added_before;

        s->base = 1 + excess(now.used, now.written > before ? now.written : before);
    }
    s->added = excess(now.used, s->base);
    return true;
}

/* A removed branch keeps its files for its children. */
static bool
counts(const struct family *y, const struct member *m)
{
    for (size_t i = 1; m->standing == REMOVED && i < y->n; i++)
        if (y->member[i].size.folder.parent == m->size.folder.id)
            return true;
    return m->standing == UNCHECKED || m->standing == COUNTED;
}

static struct branch_totals
add_up(struct family *y)
{
    struct branch_totals t = {0};

    for (struct member *m = y->member + 1; m < y->member + y->n; m++) {
        t.n += m->standing != REMOVED;
        t.n_older += m->standing == OLDER;
        if (counts(y, m)) {
            measure(m);
            t.bytes += m->size.added;
        }
    }
    return t;
}

/* If main has slept since its first fork, it is still as large as that fork was. */
static uint64_t
size_of_main(struct family *y, const struct member *asker)
{
    measure(y->member);
    return y->member->size.revision != 0 ? y->member->size.added : asker->size.base;
}

static bool
differs_by(const struct member *m, uint64_t bytes)
{
    return m->is_measured && (m->size.base != m->stored.base ||
                              excess(m->size.added, m->stored.added) > bytes ||
                              excess(m->stored.added, m->size.added) > bytes);
}

/* --- the table of families ----------------------------------------------------------- */

/* [families.lock] `name` may be a branch's. */
static struct family **
link_to(struct families *all, const char *name)
{
    struct family **link =
        &all->slot[hash_bytes(all->fleet->seed, name, strcspn(name, "/")) % SLOTS];

    while (*link != NULL && !tenant_owns((*link)->database, name))
        link = &(*link)->next;
    return link;
}

/* [families.lock] */
static void
unref(struct family *y)
{
    if (--y->references > 0)
        return;
    mutex_destroy(&y->lock);
    mem_free(y->member);
    mem_free(y);
}

/* [families.lock] Its open members keep it until they close. */
static void
unlist(struct family **link)
{
    struct family *y = *link;

    *link = y->next;
    unref(y);
}

/* `id` 0: whichever database has that name. */
static struct family *
family_get(struct families *all, const char *name, uint64_t id)
{
    struct family **link, *y;

    mutex_lock(&all->lock);
    link = link_to(all, name);
    if (*link != NULL && id != 0 && (*link)->id != 0 && (*link)->id != id) {
        unlist(link);
        link = link_to(all, name);
    }
    if ((y = *link) == NULL) {
        y = *link = mem_zalloc(sizeof *y);
        y->all = all;
        y->references = 1;
        snprintf(y->database, sizeof y->database, "%.*s", (int)strcspn(name, "/"), name);
        mutex_init(&y->lock);
        member_at(y, (struct branch_folder){0, 0});
    }
    if (id != 0)
        y->id = id;
    y->references++;
    mutex_unlock(&all->lock);
    return y;
}

static void
family_put(struct family *y)
{
    struct families *all = y->all;
    struct family **link;

    mutex_lock(&all->lock);
    link = link_to(all, y->database);
    if (*link == y && y->references == 2 && !y->has_branches) {
        *link = y->next;
        y->references--;
    }
    unref(y);
    mutex_unlock(&all->lock);
}

/* True if the store may have newer sizes. */
static bool
is_stale(const struct family *y)
{
    return y->read_at != y->all->doubts;
}

static void
sync_soon(struct family *y)
{
    if (!atomic_exchange(&y->is_due, true))
        lazy_wake(&y->all->thread);
}

/* --- the store ----------------------------------------------------------------------- */

struct size_swap {
    struct family *family;
    struct object_store *store;
    struct buffer sizes; /* what the store has, once the swap has succeeded */
    struct error refusal;
};

/* [family.lock] The first base that was stored holds for all servers. */
static void
learn_sizes(struct family *y, const struct buffer *sizes)
{
    const struct branch_size *s = (const void *)sizes->data;

    for (size_t i = 0; i < y->n; i++)
        y->member[i].stored = (struct branch_size){.base = 0};
    for (size_t i = 0; i < sizes->len / sizeof *s; i++) {
        struct member *m = member_at(y, s[i].folder);

        m->stored = s[i];
        if (s[i].revision > m->size.revision ||
            (s[i].revision == m->size.revision && !differs_by(m, 0))) {
            m->size = s[i];
            m->is_measured = false;
        } else if (s[i].base != 0) {
            if (m->size.base != 0)
                m->size.added = excess(m->size.base + m->size.added, s[i].base);
            m->size.base = s[i].base;
        }
    }
}

/* A fleet writes only to its own databases. */
static t4_status
check_ownership(const struct size_swap *w, struct error *error)
{
    const struct fleet_catalog *catalog = w->family->all->fleet->catalog;
    struct buffer text = {0};
    t4_status status =
        object_get(w->store, slice_str(FLEET_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_ONCE(REQUEST_NS), &text, NULL, error);

    if (status == T4_OK)
        status = catalog->check_claim(catalog->arg, w->store, buffer_slice(&text), error);
    buffer_free(&text);
    return status;
}

static bool
merge_sizes(void *arg, struct buffer *text)
{
    struct size_swap *w = arg;
    struct family *y = w->family;
    bool has_news = false;

    if (branch_sizes_decode(buffer_slice(text), &w->sizes) == T4_E_UNSUPPORTED)
        return false;
    mutex_lock(&y->lock);
    learn_sizes(y, &w->sizes);
    buffer_clear(&w->sizes);
    for (struct member *m = y->member; m < y->member + y->n; m++) {
        /* Main's size would go out of date while it has no branches. */
        bool is_kept = m == y->member ? add_up(y).n > 0 : counts(y, m);

        if (is_kept)
            measure(m);
        is_kept &= m->size.revision != 0;
        has_news |= is_kept != (m->stored.revision != 0) || (is_kept && differs_by(m, 0));
        if (is_kept)
            buffer_append(&w->sizes, &m->size, sizeof m->size);
    }
    mutex_unlock(&y->lock);
    branch_sizes_encode(text, &w->sizes);
    return has_news && check_ownership(w, &w->refusal) == T4_OK;
}

/* Several may run at once. */
static t4_status
swap_sizes(struct family *y, struct object_store *store, struct error *error)
{
    struct size_swap w = {.family = y, .store = store};
    uint64_t doubts = y->all->doubts;
    t4_status status = stores_edit(store, SIZES_KEY, merge_sizes, &w, error);

    if (status == T4_OK && (status = w.refusal.status) != T4_OK)
        *error = w.refusal;
    mutex_lock(&y->lock);
    if (status == T4_OK)
        learn_sizes(y, &w.sizes);
    y->read_at = status == T4_OK ? doubts : 0;
    for (size_t i = y->n; status == T4_OK && i-- > 1;) {
        struct member *m = &y->member[i];

        if (m->standing == REMOVED && m->seat == NULL && m->stored.revision == 0 &&
            !counts(y, m))
            *m = y->member[--y->n];
    }
    y->has_branches = y->n > 1;
    mutex_unlock(&y->lock);
    buffer_free(&w.sizes);
    return status;
}

/* Finds out whether a member counts.  `copy` was taken under the lock. */
static t4_status
check_member(struct family *y, struct object_store *store, const struct member *copy,
             struct error *error)
{
    struct branch_options o = {
        .env = y->all->fleet->env, .store = store, .timeout_ns = REQUEST_NS};
    enum move_state mark = MOVE_NONE;
    bool is_older = false;
    struct member *m;
    t4_status status =
        copy->is_known ? T4_OK : branch_read_mark(&o, copy->size.folder, &mark, error);

    if (status == T4_OK && copy->stored.revision == 0)
        status = branch_predates_limits(&o, copy->size.folder, &is_older, error);
    if (status != T4_OK && status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
        return status;
    mutex_lock(&y->lock);
    m = member_at(y, copy->size.folder);
    if (m->standing == UNCHECKED)
        m->standing = (status == T4_E_NOTFOUND && m->seat == NULL) ||
                              mark == MOVE_REMOVED || mark == MOVE_PROMOTED
                          ? REMOVED
                      : is_older ? OLDER
                                 : COUNTED;
    mutex_unlock(&y->lock);
    return T4_OK;
}

static bool
find_unchecked(struct family *y, struct member *copy)
{
    bool is_found = false;

    mutex_lock(&y->lock);
    for (size_t i = 1; i < y->n && !is_found; i++) {
        *copy = y->member[i];
        is_found = copy->standing == UNCHECKED;
    }
    mutex_unlock(&y->lock);
    return is_found;
}

/* --- the thread ---------------------------------------------------------------------- */

static t4_status
sync_family(struct family *y, struct error *error)
{
    struct families *all = y->all;
    const struct fleet_catalog *catalog = all->fleet->catalog;
    struct object_store *store = NULL;
    struct member copy;
    struct tenant t;
    t4_status status = catalog->find(catalog->arg, y->database, &t, &store, error);

    if (status != T4_OK)
        return status;
    mutex_lock(&all->lock);
    if (y->id == 0)
        y->id = t.id;
    if (y->id != t.id || all->is_stopping)
        status = T4_E_NOTFOUND;
    all->store = store;
    mutex_unlock(&all->lock);
    if (status == T4_OK)
        status = swap_sizes(y, store, error);
    while (status == T4_OK && find_unchecked(y, &copy))
        status = check_member(y, store, &copy, error);
    mutex_lock(&all->lock);
    all->store = NULL;
    mutex_unlock(&all->lock);
    object_close(store);
    return status;
}

static uint64_t
sync_due(void *arg)
{
    struct families *all = arg;
    struct family **due = NULL;
    bool has_failed = false;
    size_t n = 0;

    mutex_lock(&all->lock);
    for (size_t i = 0; i < SLOTS; i++)
        for (struct family *y = all->slot[i]; y != NULL; y = y->next)
            if (y->is_due) {
                due = mem_realloc(due, (n + 1) * sizeof(struct family *));
                due[n++] = y;
                y->references++;
            }
    mutex_unlock(&all->lock);
    for (size_t i = 0; i < n; i++) {
        struct error error = {0};
        t4_status status;

        due[i]->is_due = false;
        status = all->is_stopping ? T4_OK : sync_family(due[i], &error);
        if (status != T4_OK && status != T4_E_NOTFOUND) {
            LOG_DEBUG("cannot update the sizes of a database's branches; retrying",
                      "name", due[i]->database, "reason", error.message, NULL);
            due[i]->is_due = has_failed = true;
        }
        family_put(due[i]);
    }
    mem_free(due);
    all->pause_ns = !has_failed                        ? 0
                    : all->pause_ns < RETRY_MAX_NS / 2 ? 2 * all->pause_ns + SECOND
                                                       : RETRY_MAX_NS;
    return has_failed ? all->pause_ns : UNTIL_WOKEN;
}

/* --- open nodes ---------------------------------------------------------------------- */

static void
attach_node(struct shared_quota *q, struct node *n)
{
    struct seat *s = container_of(q, struct seat, quota);
    struct member *m;

    mutex_lock(&s->family->lock);
    m = member_at(s->family, s->folder);
    measure(m); /* for the last time, if it closes */
    s->node = n;
    mutex_unlock(&s->family->lock);
}

static bool
admits_write(struct shared_quota *q, uint64_t bytes, bool is_dry_run)
{
    struct seat *s = container_of(q, struct seat, quota);
    struct family *y = s->family;
    uint64_t quota = (uint64_t)s->instance->options.database.quota_bytes; /* none: huge */
    bool fits = true, must_sync = false, must_warn = false;
    struct member *m;

    if (!y->has_branches)
        return true;
    mutex_lock(&y->lock);
    m = member_at(y, s->folder);
    if (m->standing == COUNTED) {
        bool is_exact = measure(m);

        fits = add_up(y).bytes + size_of_main(y, m) + bytes < quota;
        if (fits && !is_exact && !is_dry_run)
            m->size.added += bytes;
        must_sync = is_stale(y) || differs_by(m, quota / UNSAVED_PART);
    }
    if (!fits && env_now_ns(y->all->fleet->env) >= y->warns_from_ns) {
        y->warns_from_ns = env_now_ns(y->all->fleet->env) + WARN_EVERY_NS;
        must_warn = true;
    }
    mutex_unlock(&y->lock);
    if (must_sync)
        sync_soon(y);
    if (must_warn)
        LOG_WARN("the database and its branches have used up their quota: puts and "
                 "grants are refused",
                 "hint",
                 "unfork a branch, delete keys and compact, or have the quota raised",
                 NULL);
    return fits;
}

static bool
shares_quota(const struct fleet *f, const char *name)
{
    return f->catalog != NULL && !tenant_owns(FLEET_CATALOG, name);
}

/* A wake does not fail for this: a server may rejoin its cluster without the store. */
struct shared_quota *
quota_join(const struct instance *i, struct branch_folder folder)
{
    const struct fleet_database *d = i->database;
    struct error error = {0};
    struct member *m, copy;
    struct family *y;
    struct seat *s;
    t4_status status = T4_OK;

    if (!shares_quota(d->fleet, d->name))
        return NULL;
    y = family_get(d->fleet->families, d->name, i->tenant.id);
    if (is_stale(y) && (y->has_branches || folder.id != 0))
        status = swap_sizes(y, i->tenant_store, &error);
    s = mem_alloc(sizeof *s);
    mutex_lock(&y->lock);
    m = member_at(y, folder);
    *s = (struct seat){{attach_node, admits_write}, y, i, folder, m->size.added, NULL};
    m->seat = s;
    m->is_known = true;
    if (m->standing == REMOVED) /* an absence has misled us */
        m->standing = UNCHECKED;
    copy = *m;
    mutex_unlock(&y->lock);
    if (status == T4_OK && copy.standing == UNCHECKED)
        status = check_member(y, i->tenant_store, &copy, &error);
    if (status != T4_OK || find_unchecked(y, &copy))
        sync_soon(y);
    return &s->quota;
}

void
quota_leave(struct shared_quota *q)
{
    struct seat *s;
    struct family *y;
    struct member *m;
    bool must_save;

    if (q == NULL)
        return;
    s = container_of(q, struct seat, quota);
    y = s->family;
    mutex_lock(&y->lock);
    ASSERT(s->node == NULL);
    m = member_at(y, s->folder);
    if (m->seat == s)
        m->seat = NULL;
    must_save = y->has_branches && counts(y, m) && differs_by(m, 0);
    mutex_unlock(&y->lock);
    if (must_save &&
        swap_sizes(y, s->instance->tenant_store, &(struct error){0}) != T4_OK)
        sync_soon(y);
    /* The other servers have not seen the writes of a temporary node. */
    if (q != s->instance->options.shared_quota)
        fleet_announce(y->all->fleet);
    family_put(y);
    mem_free(s);
}

/* --- for the rest of the fleet ------------------------------------------------------- */

void
quota_note_branch(struct fleet *f, const struct hosted_branch *branch, bool exists)
{
    struct family *y;
    struct member *m;
    bool is_news;

    if (!shares_quota(f, branch->name))
        return;
    y = family_get(f->families, branch->name, 0);
    mutex_lock(&y->lock);
    m = member_at(y, branch->folder);
    is_news = !exists || !m->is_known;
    m->is_known = exists;
    if (!exists)
        m->standing = REMOVED;
    mutex_unlock(&y->lock);
    if (is_news)
        sync_soon(y);
    family_put(y);
}

void
quota_forget(struct fleet *f, const char *database)
{
    struct family **link;

    mutex_lock(&f->families->lock);
    if (*(link = link_to(f->families, database)) != NULL)
        unlist(link);
    mutex_unlock(&f->families->lock);
}

void
quota_doubt(struct fleet *f)
{
    f->families->doubts++;
}

void
fleet_branch_totals(struct fleet *f, const char *database, struct branch_totals *out)
{
    struct family *y = family_get(f->families, database, 0);

    mutex_lock(&y->lock);
    *out = add_up(y);
    mutex_unlock(&y->lock);
    if (y->has_branches && is_stale(y))
        sync_soon(y);
    family_put(y);
}

struct families *
families_new(struct fleet *f)
{
    struct families *all = mem_zalloc(sizeof *all);

    all->fleet = f;
    all->doubts = 1;
    mutex_init(&all->lock);
    lazy_init(&all->thread);
    lazy_start(&all->thread, "t4-sizes", sync_due, all);
    return all;
}

void
families_stop(struct families *all)
{
    mutex_lock(&all->lock);
    all->is_stopping = true;
    if (all->store != NULL)
        object_cancel(all->store);
    mutex_unlock(&all->lock);
    lazy_stop(&all->thread);
}

void
families_free(struct families *all)
{
    lazy_destroy(&all->thread);
    for (size_t i = 0; i < SLOTS; i++)
        while (all->slot[i] != NULL)
            unlist(&all->slot[i]);
    mutex_destroy(&all->lock);
    mem_free(all);
}
