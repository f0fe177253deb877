/*
 * copies.c - decides which databases a standby's copier visits.  See copies.h.
 *
 * It follows those that are in use, and those that the primary announces (awake.c).  A sweep of
 * all finds what has changed without a server.  Without announcements it sweeps all the time,
 * and every database counts for the lag.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "fleet/catalog/copies_int.h"
#include "fleet/catalog/stored.h"
#include "log/objectlog/site.h"

#define BUSY_THREADS 64u
#define RESTING_THREADS 32u
#define SWEEP_NS HOUR
#define QUICK_SWEEP_ROUNDS 10u /* of --standby-interval, without announcements */
#define EXACT_SWEEP_NS (10 * SECOND)
#define RETRY_MAX_NS (10 * SECOND)

struct tenant_copies *
tenant_copies_new(struct catalog *c, const struct follower_options *o)
{
    struct tenant_copies *k = mem_zalloc(sizeof *k);

    k->catalog = c;
    k->options = *o;
    k->busy = workers_new("t4-copy-db", BUSY_THREADS);
    k->resting = workers_new("t4-copy-sweep", RESTING_THREADS);
    mutex_init(&k->lock);
    return k;
}

static void
free_copy(struct tenant_copy *t)
{
    tenant_copy_close(t);
    record_free(&t->record);
    mem_free(t->failure);
    mem_free(t->result);
    mem_free(t);
}

void
tenant_copies_free(struct tenant_copies *k)
{
    if (k == NULL)
        return;
    mutex_lock(&k->lock);
    k->is_stopping = true;
    for (size_t i = 0; i < k->n; i++)
        tenant_copy_cancel(k->at[i]);
    mutex_unlock(&k->lock);
    workers_free(k->busy);
    workers_free(k->resting);
    for (size_t i = 0; i < k->n; i++)
        free_copy(k->at[i]);
    json_decref(k->awake);
    json_decref(k->copied_open);
    mutex_destroy(&k->lock);
    mem_free(k->at);
    mem_free(k);
}

/* --- the list ----------------------------------------------------------------------- */

static size_t
first_named(const struct tenant_copies *k, const char *name)
{
    size_t first = 0;

    for (size_t n = k->n; n > 0; n /= 2)
        if (strcmp(k->at[first + n / 2]->record.name, name) < 0)
            first += n-- / 2 + 1;
    return first;
}

static bool
is_named(const struct tenant_copies *k, size_t i, const char *name)
{
    return i < k->n && strcmp(k->at[i]->record.name, name) == 0;
}

/* A drop, an undrop and an attach change the store without a wake, but each makes a new key. */
static bool
list_record(void *copies, struct t4_slice, struct record *r, const struct error *why)
{
    struct tenant_copies *k = copies;
    struct tenant_copy *t;
    size_t i;

    if (why != NULL || !stored_is_at_both_sites(r))
        return true;
    for (i = first_named(k, r->name); is_named(k, i, r->name); i++)
        if (k->at[i]->record.tenant.id == r->tenant.id &&
            k->at[i]->record.state == r->state &&
            k->at[i]->record.key_created == r->key_created) {
            k->at[i]->is_listed = true;
            return true;
        }
    t = mem_alloc(sizeof *t);
    *t = (struct tenant_copy){.all = k,
                              .job.run = tenant_copy_run,
                              .is_listed = true,
                              .is_behind = true,
                              .fresh_ns = k->listed_ns};
    record_copy(&t->record, r);
    k->at = mem_realloc(k->at, (k->n + 1) * sizeof(struct tenant_copy *));
    memmove(k->at + i + 1, k->at + i, (k->n++ - i) * sizeof(struct tenant_copy *));
    k->at[i] = t;
    return true;
}

/* This server's catalog is a little behind the copy in the store. */
static t4_status
follow_records(struct tenant_copies *k, const struct follower_progress *p,
               struct error *error)
{
    struct response_header now;

    node_header(service_node(k->catalog->service), &now);
    if (now.revision != k->listed_revision) {
        for (size_t i = 0; i < k->n; i++)
            k->at[i]->is_listed = false;
        k->listed_revision = 0;
        if (keys_scan(k->catalog, LIVE_PREFIX, slice_str(""), list_record, k, NULL,
                      error) != T4_OK ||
            keys_scan(k->catalog, DROPPED_PREFIX, slice_str(""), list_record, k, NULL,
                      error) != T4_OK)
            return error->status;
        k->listed_revision = now.revision;
    }
    if (now.revision >= k->awaited_revision) {
        k->listed_ns = now.revision >= p->revision ? p->fresh_ns : k->awaited_ns;
        k->awaited_revision = p->revision;
        k->awaited_ns = p->fresh_ns;
    }
    return T4_OK;
}

/* --- announcements ------------------------------------------------------------------ */

static void
note_announced(struct tenant_copies *k, const char *name, bool is_open)
{
    char database[FLEET_NAME_BYTES];

    if (name == NULL)
        return;
    snprintf(database, sizeof database, "%.*s", (int)strcspn(name, "/"), name);
    for (size_t i = first_named(k, database); is_named(k, i, database); i++)
        if (k->at[i]->record.state == RECORD_READY) {
            k->at[i]->is_behind = true;
            k->at[i]->is_announced |= is_open;
        }
}

static bool
has_announcements(const struct tenant_copies *k)
{
    return member_text(k->awake, "series")[0] != '\0';
}

static void
keep_open_names(struct tenant_copies *k, json_t *open)
{
    struct error ignored = {0}; /* the next round tries again */
    json_t *copy;

    if (open == NULL || json_equal(open, k->copied_open))
        return;
    copy = json_object();
    member_set(copy, "is_copy", json_true());
    member_set(copy, "open", json_incref(open));
    if (site_check_follows(k->options.site, &ignored) == T4_OK &&
        awake_write(k->options.target, copy, &ignored) == T4_OK) {
        json_decref(k->copied_open);
        k->copied_open = json_incref(open);
    }
    json_decref(copy);
}

static t4_status
read_announcements(struct tenant_copies *k, uint64_t now, struct error *error)
{
    json_t *next, *open, *closed;
    t4_status status = awake_read(k->options.source, &next, error);
    uint64_t n_new =
        (uint64_t)member_int(next, "count") - (uint64_t)member_int(k->awake, "count");
    bool has_gap;

    if (status != T4_OK)
        return status;
    open = json_object_get(next, "open");
    closed = json_object_get(next, "closed");
    has_gap = n_new > json_array_size(closed) ||
              strcmp(member_text(next, "series"), member_text(k->awake, "series")) != 0;
    for (size_t i = 0; i < k->n; i++) {
        k->at[i]->is_behind |= has_gap || k->at[i]->is_announced;
        k->at[i]->is_announced = false;
    }
    for (size_t i = 1; !has_gap && i <= n_new; i++)
        note_announced(
            k, json_string_value(json_array_get(closed, json_array_size(closed) - i)),
            false);
    for (void *i = json_object_iter(open); i != NULL; i = json_object_iter_next(open, i))
        note_announced(k, json_object_iter_key(i), true);
    json_decref(k->awake);
    k->awake = next;
    k->awake_ns = now;
    keep_open_names(k, open);
    return T4_OK;
}

/* --- a round ------------------------------------------------------------------------ */

static void
take_result(struct tenant_copy *t, uint64_t now)
{
    t->has_result = t->is_urgent = false;
    mem_free(t->failure);
    t->failure = t->result;
    t->result = NULL;
    if (t->reached_ns > t->fresh_ns)
        t->fresh_ns = t->reached_ns;
    t->is_behind |= !t->is_at_rest || t->follower != NULL;
    t->pause_ns = t->failure == NULL               ? 0
                  : t->pause_ns < RETRY_MAX_NS / 2 ? 2 * t->pause_ns + SECOND / 2
                                                   : RETRY_MAX_NS;
    if (t->failure != NULL)
        t->due_ns = now + t->pause_ns;
}

static void
start_if_due(struct tenant_copies *k, struct tenant_copy *t, bool is_exact, uint64_t now)
{
    bool must_prune = !is_exact && t->prune_ns != 0 && now >= t->prune_ns;

    if (now < t->due_ns || !(t->is_behind || t->needs_check || must_prune))
        return;
    t->due_ns = now + k->catalog->set->standby.interval_ns / 2;
    t->is_exact = is_exact;
    /* A switchover that still waits may have filled a hole in a log, which changes no manifest. */
    t->is_thorough = must_prune || k->n_exact_sweeps > 2;
    t->stays_open = t->is_announced;
    t->is_urgent = t->is_behind;
    t->is_behind = t->needs_check = false;
    t->has_result = t->is_running = true;
    workers_submit(t->is_announced || t->follower != NULL ? k->busy : k->resting,
                   &t->job);
}

/* A switchover gets one at its start, and one when no database can wake any more. */
static bool
begins_sweep(struct tenant_copies *k, bool is_exact, const struct lock_object *catalog,
             uint64_t now)
{
    uint64_t every_ns = is_exact ? EXACT_SWEEP_NS
                        : has_announcements(k)
                            ? SWEEP_NS
                            : QUICK_SWEEP_ROUNDS * k->catalog->set->standby.interval_ns;
    bool is_due = now - k->sweep_ns >= every_ns;

    if (is_exact && k->n_exact_sweeps < 2)
        is_due = k->n_exact_sweeps == 0 || catalog->move != MOVE_NONE;
    k->n_exact_sweeps = is_exact ? k->n_exact_sweeps + is_due : 0;
    if (is_due)
        k->sweep_ns = now;
    return is_due;
}

t4_status
tenant_copies_round(struct tenant_copies *k, bool is_exact, struct follower_progress *p,
                    struct error *error)
{
    uint64_t now = env_now_ns(k->options.env);
    t4_status status = follow_records(k, p, error);
    bool sweeps;
    size_t n = 0;

    if (status != T4_OK) {
        p->fresh_ns = 0;
        p->is_settled = false;
        return status;
    }
    status = read_announcements(k, now, error);
    sweeps = begins_sweep(k, is_exact, &p->lock, now);
    p->fresh_ns = k->listed_ns;
    for (size_t i = 0; i < k->n; i++) {
        struct tenant_copy *t = k->at[i];
        bool is_idle = !t->is_running;

        if (is_idle && !t->is_listed) {
            free_copy(t);
            continue;
        }
        k->at[n++] = t;
        t->needs_check |= sweeps;
        if (is_idle && t->has_result)
            take_result(t, now);
        if (is_idle)
            start_if_due(k, t, is_exact, now);
        if (!t->is_behind && !t->is_urgent && has_announcements(k))
            t->fresh_ns = k->awake_ns;
        if (t->fresh_ns < p->fresh_ns)
            p->fresh_ns = t->fresh_ns;
        p->is_settled &= t->fresh_ns != 0 && t->failure == NULL;
        if (status == T4_OK && t->pause_ns > SECOND) /* one failure may be a race */
            status = (*error = *t->failure).status;
    }
    k->n = n;
    return status;
}
