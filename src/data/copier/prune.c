/*
 * prune.c - deletes what a standby has kept long enough.
 *
 * Each pruning saves the target's manifest, and collects garbage by the newest saved one that is old
 * enough.  So whatever the source deletes or gives up stays here for that long, and can repair it.
 * Only t4 forget cuts that time short.
 * A manifest never names an old object that an earlier one had dropped, so a late deletion is harmless.
 * The exception is a repair that brings history back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "data/checkpoint/checkpoint.h"
#include "data/checkpoint/forget.h"
#include "data/checkpoint/list.h"
#include "data/copier/follower_int.h"
#include "format/removals.h"
#include "log/objectlog/ages.h"

#define SAVED_PREFIX PROBE_PREFIX "manifest-"
#define SAVED_KEY_BYTES (sizeof SAVED_PREFIX + 20)
#define FORGET_NS (2 * SECOND)
#define AGES_OF_MANIFESTS AGES_PREFIX "manifests"
#define AGES_OF_UNFORKS AGES_PREFIX "unforks"

static void
add_age(struct age_list *l, uint64_t id)
{
    l->at = mem_realloc(l->at, (l->n + 1) * sizeof *l->at);
    l->at[l->n++] = (struct age){.id = id};
}

/* Never at first sight, because rounds go on meanwhile, and may be adding a branch. */
static bool
is_old_enough(const struct follower *f, struct age a)
{
    return a.ms > f->options.keep_ns / MILLISECOND;
}

static t4_status
may_remove(void *follower, struct error *error)
{
    return site_check_follows(((struct follower *)follower)->options.site, error);
}

static struct gc_options
gc_options_for(struct follower *f, struct objectlog *log)
{
    return (struct gc_options){.env = f->options.env,
                               .store = objectlog_options(log)->store,
                               .timeout_ns = f->options.timeout_ns,
                               .arg = f,
                               .may_remove = may_remove};
}

/* --- one database ------------------------------------------------------------------- */

static const char *
saved_key(char key[SAVED_KEY_BYTES], uint64_t counter)
{
    snprintf(key, SAVED_KEY_BYTES, SAVED_PREFIX "%020" PRIu64, counter);
    return key;
}

static t4_status
note_saved(void *list, struct t4_slice key, const struct t4_object_info *)
{
    char again[SAVED_KEY_BYTES];
    uint64_t counter = 0;

    for (size_t i = sizeof SAVED_PREFIX - 1; i < key.len; i++)
        counter = 10 * counter + (uint8_t)(key.data[i] - '0');
    if (slice_equal(key, slice_str(saved_key(again, counter))))
        add_age(list, counter);
    return T4_OK;
}

/* Lists the saved manifests, oldest first, after adding the present one. */
static t4_status
save_manifest(struct objectlog *log, struct age_list *saved, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(log);
    char key[SAVED_KEY_BYTES];
    struct buffer text = {0};
    t4_status status = objectlog_refresh_manifest(log, error);

    if (status == T4_OK)
        status = objectlog_walk(log, SAVED_PREFIX, NULL, note_saved, saved, error);
    if (status == T4_OK && (saved->n == 0 || saved->at[saved->n - 1].id < m->counter)) {
        manifest_encode(&text, m);
        add_age(saved, m->counter);
        status =
            objectlog_create(log, saved_key(key, m->counter), buffer_slice(&text), error);
    }
    buffer_free(&text);
    return status == T4_OK
               ? ages_measure(log, AGES_OF_MANIFESTS, saved->at, saved->n, error)
               : status;
}

/* Leaves *old empty if it is of no use.  Only the slots that archives hold are deleted then. */
static void
read_saved(struct objectlog *log, uint64_t counter, bool is_removed,
           struct manifest_object *old)
{
    char key[SAVED_KEY_BYTES];
    struct buffer text = {0};

    if (objectlog_fetch(log, saved_key(key, counter), OBJECT_TEXT_MAX, &text,
                        &(struct error){0}) != T4_OK ||
        manifest_decode(buffer_slice(&text), old) != T4_OK ||
        list_has_more_history(objectlog_manifest(log), old))
        memset(old, 0, sizeof *old);
    /* Checkpoints of the terms in between may have been on their way. */
    if (!is_removed)
        old->term = old->newest.term;
    buffer_free(&text);
}

/* Plans a pruning for when this is old enough. */
static void
await_age(struct follower *f, struct age a)
{
    uint64_t ns = f->options.keep_ns - a.ms * MILLISECOND + MILLISECOND;

    if (!is_old_enough(f, a) && ns < f->pruning.again_in_ns)
        f->pruning.again_in_ns = ns;
}

/* For doctor.  The log begins later than in `old`, by which this pruning goes. */
static void
note_kept(struct follower *f, const struct manifest_object *now,
          const struct manifest_object *old, const struct age_list *saved)
{
    struct age newest = saved->at[saved->n - 1];

    if (f->options.keeps_until_ns != NULL && f->options.keep_ns > 0 && saved->n > 1 &&
        !is_old_enough(f, newest) && now->archive.last_index > old->archive.last_index) {
        uint64_t until =
            env_now_ns(f->options.env) + f->options.keep_ns - newest.ms * MILLISECOND;

        if (until > *f->options.keeps_until_ns)
            *f->options.keeps_until_ns = until;
    }
}

static t4_status
prune_database(struct follower *f, struct live_folder *d, struct error *error)
{
    struct objectlog *log = follower_open_log(f, d->folder);
    struct manifest_object *old = mem_zalloc(sizeof *old);
    struct gc_options o = gc_options_for(f, log);
    struct age_list saved = {0};
    t4_status status = save_manifest(log, &saved, error);
    const struct forgetting forgetting = objectlog_manifest(log)->forgetting;
    bool forgets = forgetting.is_unlisted && forgetting.number == d->forget_number,
         is_pinned;
    size_t n_old = 0;

    while (status == T4_OK && n_old < saved.n &&
           (forgets || is_old_enough(f, saved.at[n_old])))
        n_old++;
    if (forgets) { /* a saved one of the same counter may be from before the files came */
        *old = *objectlog_manifest(log);
        old->term = old->newest.term;
    } else if (n_old > 0) {
        read_saved(log, saved.at[n_old - 1].id, d->is_removed, old);
    }
    if (status == T4_OK && n_old < saved.n) {
        await_age(f, saved.at[n_old]);
        note_kept(f, objectlog_manifest(log), old, &saved);
    }
    is_pinned = forgets && forget_is_pinned(log, &forgetting);
    if (status == T4_OK)
        status = checkpoint_gc_standby(&o, old, error);
    if (status == T4_E_BUSY) { /* the next pruning goes on */
        forgets = false;
        status = T4_OK;
    }
    if (status == T4_OK && forgets && !d->has_removed_child)
        d->has_forgotten =
            forget_write_report(log, &forgetting, "", is_pinned, error) == T4_OK;
    /* CORRUPT: this store has been a primary since then, and has deleted what it names. */
    for (size_t i = 0; i + (status != T4_E_CORRUPT && !forgets) < n_old; i++) {
        char key[SAVED_KEY_BYTES];
        struct t4_slice name = slice_str(saved_key(key, saved.at[i].id));

        (void)objectlog_remove(log, &name, 1, &(struct error){0});
    }
    mem_free(saved.at);
    mem_free(old);
    objectlog_close_with_view(log);
    return status;
}

/* --- removed branches --------------------------------------------------------------- */

static struct live_folder *
find_live(const struct pruning *j, uint64_t id)
{
    for (size_t i = 0; i < j->n_live; i++)
        if (j->live[i].folder.id == id)
            return &j->live[i];
    return NULL;
}

struct removed {
    const struct pruning *job;
    struct age_list ages;
    struct buffer parents; /* a u64 for each */
};

static t4_status
note_removed(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct removed *r = arg;
    const struct live_folder *live;
    struct branch_folder folder;

    if (!branch_folder_parse(key, &folder) ||
        (r->ages.n > 0 && r->ages.at[r->ages.n - 1].id == folder.id))
        return T4_OK;
    if ((live = find_live(r->job, folder.id)) == NULL || live->is_removed) {
        add_age(&r->ages, folder.id);
        buffer_append_u64(&r->parents, folder.parent);
    }
    return T4_OK;
}

/* A missing branch stays, and so does all below it. */
static bool
is_missing(const struct removed *r, uint64_t id)
{
    const struct buffer *missing = &r->job->missing;

    for (size_t depth = 0; missing->len > 0 && depth < r->ages.n; depth++) {
        size_t i = 0;

        for (size_t at = 0; at < missing->len; at += sizeof id)
            if (get_u64le(missing->data + at) == id)
                return true;
        while (i < r->ages.n && r->ages.at[i].id != id)
            i++;
        if (i == r->ages.n)
            break;
        id = get_u64le(r->parents.data + 8 * i);
    }
    return false;
}

/* A round drops its line first.  The registry of a removed parent goes with that parent's folder. */
static t4_status
erase_if_unlisted(struct follower *f, const struct removed *r,
                  struct branch_folder folder, struct error *error)
{
    const struct live_folder *parent = find_live(&f->pruning, folder.parent);
    bool is_listed = find_live(&f->pruning, folder.id) != NULL;
    struct objectlog *log;
    struct gc_options o;
    t4_status status = T4_OK;

    for (size_t i = 0; parent == NULL && i < r->ages.n; i++)
        is_listed |= r->ages.at[i].id == folder.parent;
    if (parent != NULL && !is_listed) {
        const struct registry *registry;

        log = follower_open_log(f, parent->folder);
        status = objectlog_read_registry(log, &registry, error);
        is_listed = status != T4_OK || registry->counter == 0 ||
                    registry_find(registry, folder.id) != NULL;
        objectlog_close_with_view(log);
    }
    if (is_listed)
        return status;
    log = follower_open_log(f, folder);
    o = gc_options_for(f, log);
    status = checkpoint_erase(&o, error);
    objectlog_close_with_view(log);
    return status;
}

static t4_status
prune_branches(struct follower *f, struct error *error)
{
    struct objectlog *log = follower_open_log(f, (struct branch_folder){0});
    struct removed r = {.job = &f->pruning};
    t4_status status =
        objectlog_walk(log, BRANCHES_PREFIX, NULL, note_removed, &r, error);

    if (status == T4_OK && r.ages.n > 0)
        status = ages_measure(log, AGES_OF_UNFORKS, r.ages.at, r.ages.n, error);
    for (size_t i = 0; status == T4_OK && i < r.ages.n; i++) {
        struct branch_folder folder = {get_u64le(r.parents.data + 8 * i),
                                       r.ages.at[i].id};
        struct live_folder *parent = find_live(&f->pruning, folder.parent);
        bool is_forgotten;

        if (is_missing(&r, folder.id))
            continue;
        if (parent == NULL) /* it was removed too */
            parent = &f->pruning.live[0];
        is_forgotten =
            parent->forget_number != 0 && find_live(&f->pruning, folder.id) == NULL;
        parent->has_removed_child |= is_forgotten;
        await_age(f, r.ages.at[i]);
        if (is_forgotten ? r.ages.at[i].ms == 0 : !is_old_enough(f, r.ages.at[i]))
            continue;
        buffer_append_u64(&f->pruning.expired, folder.id);
        status = erase_if_unlisted(f, &r, folder, error);
    }
    mem_free(r.ages.at);
    buffer_free(&r.parents);
    objectlog_close_with_view(log);
    return status;
}

static t4_status
prune_all(struct follower *f, struct error *error)
{
    t4_status status = prune_branches(f, error);

    for (size_t i = 0; status != T4_OK && i < f->pruning.n_live; i++)
        f->pruning.live[i].has_removed_child = true; /* nothing shows that it has none */
    for (size_t i = 0; status != T4_E_CANCELLED && i < f->pruning.n_live; i++) {
        struct error why = {0};

        if ((why.status = prune_database(f, &f->pruning.live[i], &why)) != T4_OK)
            status = (*error = why).status;
    }
    return status;
}

uint64_t
follower_pruning_turn(void *follower)
{
    struct follower *f = follower;
    struct error error = {0};
    t4_status status;

    if (f->pruning.state != JOB_RUNS)
        return UNTIL_WOKEN;
    f->pruning.again_in_ns = UINT64_MAX;
    if ((status = prune_all(f, &error)) != T4_OK)
        f->pruning.again_in_ns = 0;
    if (status != T4_OK && status != T4_E_CANCELLED)
        LOG_WARN("cannot delete old objects of the standby", "reason", error.message,
                 NULL);
    f->pruning.state = JOB_DONE;
    return UNTIL_WOKEN;
}

void
follower_finish_pruning(struct follower *f)
{
    if (f->pruning.state != JOB_DONE)
        return;
    buffer_free(&f->expired);
    f->expired = f->pruning.expired;
    f->must_list = true;
    for (size_t i = 0; i < f->pruning.n_live; i++) {
        const struct live_folder *d = &f->pruning.live[i];
        struct followed *b = follower_find(f, d->folder.id);

        if (b != NULL && d->has_forgotten)
            b->forgotten_number = d->forget_number;
    }
    mem_free(f->pruning.live);
    buffer_free(&f->pruning.missing);
    f->pruning = (struct pruning){0};
}

/* Returns the number of a request that the target has not carried out, or 0. */
static uint64_t
open_request(const struct follower *f, struct followed *b)
{
    const struct forgetting *r = &b->stored.forgetting;

    if (!r->is_unlisted || b->image.lock.move == MOVE_REMOVED)
        return 0;
    if (b->asked_number != r->number) {
        struct objectlog *log = follower_open_log(f, b->image.folder);

        if (objectlog_refresh_manifest(log, &(struct error){0}) == T4_OK &&
            forget_is_done(log))
            b->forgotten_number = objectlog_manifest(log)->forgetting.number;
        b->asked_number = r->number;
        objectlog_close_with_view(log);
    }
    return b->forgotten_number != r->number ? r->number : 0;
}

uint64_t
follower_prunes_again_in(const struct follower *f)
{
    return f->pruning.state == JOB_DONE ? f->pruning.again_in_ns : 0;
}

bool
follower_prune(struct follower *f)
{
    struct pruning *j = &f->pruning;

    follower_finish_pruning(f);
    /* A branch that we do not know of yet would count as removed. */
    for (size_t i = 0; i < f->n; i++)
        if (f->at[i]->stored.counter == 0 || f->at[i]->visited_ns == 0 ||
            f->at[i]->failure.status != T4_OK ||
            f->at[i]->ready_registry.counter != f->at[i]->registry.counter)
            return false;
    if (j->state != JOB_NONE)
        return false;
    j->n_live = f->n;
    j->live = mem_alloc(f->n * sizeof *j->live);
    for (size_t i = 0; i < f->n; i++)
        j->live[i] = (struct live_folder){f->at[i]->image.folder,
                                          f->at[i]->image.lock.move == MOVE_REMOVED,
                                          .forget_number = open_request(f, f->at[i])};
    for (size_t i = 0; i < f->n; i++)
        for (size_t k = 0; k < f->at[i]->stored_registry.n; k++)
            if (branch_is_missing(&f->at[i]->stored_registry.line[k]))
                buffer_append_u64(&j->missing, f->at[i]->stored_registry.line[k].id);
    j->state = JOB_RUNS;
    if (f->options.wake != NULL)
        lazy_wake(&f->pruner);
    else
        follower_pruning_turn(f);
    return true;
}

bool
follower_forget(struct follower *f)
{
    uint64_t now = env_now_ns(f->options.env);
    bool is_open = false;

    follower_finish_pruning(f);
    for (size_t i = 0; i < f->n; i++)
        is_open |= open_request(f, f->at[i]) != 0;
    if (is_open && now >= f->forget_ns && follower_prune(f))
        f->forget_ns = now + FORGET_NS;
    return is_open;
}
