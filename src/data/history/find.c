/*
 * find.c - finds a moment: the checkpoint below it, and the entries from there on.
 *
 * A restore in place is a listed checkpoint, so the nearest checkpoint is always on the
 * same side of every restore as the moment (history.pml).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/usage/usage.h"
#include "base/usage/workers.h"
#include "data/history/history.h"
#include "format/entry.h"
#include "log/objectlog/survey.h"

static bool
is_within(const struct history_moment *m, uint64_t index, int64_t revision,
          uint64_t time_ms)
{
    return (m->index == 0 || index <= m->index) &&
           (m->revision == 0 || revision <= m->revision) &&
           (m->time_ms == 0 || time_ms <= m->time_ms);
}

static t4_status
point_to_list(struct error *error)
{
    return error_hint(
        error, "t4 restore list shows what is kept; --history-retention keeps more");
}

static t4_status
refuse_forgotten(const struct manifest_object *m, uint64_t index, struct error *error)
{
    if (index >= m->forgetting.index)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "t4 forget has given up the history before revision %" PRId64,
              m->forgetting.revision);
    return error_hint(error, "t4 restore list shows what is kept");
}

/* The oldest checkpoint whose following log is kept.  The list must not be empty. */
static const struct checkpoint_name *
oldest_with_log(const struct manifest_object *m)
{
    uint32_t i = m->n_checkpoints - 1;

    while (i > 0 && m->checkpoint[i].index < m->archive.last_index)
        i--;
    return &m->checkpoint[i];
}

/* --- history that expires under a reader -------------------------------------------- */

typedef bool keeps_fn(const struct manifest_object *m, uint64_t index);

static bool
keeps_checkpoint(const struct manifest_object *m, uint64_t index)
{
    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].index == index)
            return true;
    return false;
}

static bool
keeps_log_after(const struct manifest_object *m, uint64_t index)
{
    return m->n_checkpoints == 0 || index >= m->archive.last_index;
}

/* It reads with a handle of its own, because callers point into the manifest of theirs. */
static t4_status
doubt_damage(const struct objectlog *log, keeps_fn *keeps, uint64_t index,
             t4_status status, struct error *error)
{
    const struct manifest_object *now;
    struct objectlog *fresh;

    if (status != T4_E_CORRUPT)
        return status;
    fresh = objectlog_new(objectlog_options(log));
    now = objectlog_manifest(fresh);
    if (objectlog_refresh_manifest(fresh, &(struct error){0}) == T4_OK &&
        now->counter >= objectlog_manifest(log)->counter && !keeps(now, index)) {
        error_set(error, T4_E_UNAVAILABLE,
                  "that part of the history expired while it was being read");
        status = error_hint(error, "try again; --history-retention keeps more");
    }
    objectlog_close(fresh);
    return status;
}

t4_status
history_doubt_damage(const struct objectlog *log, uint64_t checkpoint, t4_status status,
                     struct error *error)
{
    return checkpoint != 0
               ? doubt_damage(log, keeps_checkpoint, checkpoint, status, error)
               : status;
}

/* --- the checkpoint ----------------------------------------------------------------- */

t4_status
history_base(const struct history_options *o, const struct history_moment *moment,
             struct checkpoint_object *base, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(o->log);
    const struct checkpoint_name *chosen = NULL;

    *base = (struct checkpoint_object){.revision = 1, .compacted = -1};
    if (moment->kept != NULL)
        return objectlog_fetch_checkpoint(o->log, moment->kept, base, error);
    for (uint32_t i = 0; i < m->n_checkpoints; i++) {
        const struct checkpoint_name *c = &m->checkpoint[i];

        if (!is_within(moment, c->index, c->revision, c->time_ms))
            continue;
        chosen = c;
        if (!o->from_oldest || checkpoint_is_restored(c))
            break;
    }
    if (moment->is_checkpoint && (chosen == NULL || chosen->index != moment->index)) {
        error_set(error, T4_E_INVALID, "there is no checkpoint %" PRIu64, moment->index);
        return point_to_list(error);
    }
    if (chosen == &m->checkpoint[0])
        *base = m->newest;
    else if (chosen != NULL)
        return history_doubt_damage(
            o->log, chosen->index,
            objectlog_fetch_checkpoint(o->log, chosen, base, error), error);
    return T4_OK;
}

/* --- the log ------------------------------------------------------------------------ */

struct replay {
    const struct history_moment *moment;
    struct history_point *point;
    log_entry_fn *fn;
    void *arg;
    bool passed;     /* no later entry can belong to the moment */
    bool has_failed; /* an entry was read, but could not be taken */
};

static t4_status
restored_meanwhile(struct error *error)
{
    error_set(error, T4_E_PRECONDITION,
              "the database was restored while its history was being read");
    return error_hint(error, "try again");
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct replay *r = arg;
    struct history_point *p = r->point;
    struct byte_reader reader = reader_of(bytes);
    struct entry e;

    if (!entry_decode_head(&reader, &e))
        return error_set(error, T4_E_CORRUPT, "log entry %" PRIu64 " cannot be decoded",
                         index);
    r->passed = !is_within(r->moment, index, e.revision, e.time_ms);
    if (r->passed)
        return T4_E_CANCELLED;
    if (index != p->index + 1)
        return restored_meanwhile(error);
    p->term = e.term;
    p->index = index;
    p->revision = e.revision;
    p->time_ms = e.time_ms;
    if (e.kind != ENTRY_NORMAL)
        p->compacted = e.compact_revision;
    return r->fn != NULL ? r->fn(r->arg, index, bytes, error) : T4_OK;
}

static t4_status
take_stored(void *arg, uint64_t index, struct t4_slice bytes,
            const struct segment *segment, struct error *error)
{
    struct replay *r = arg;
    /* read_running() may have delivered some entries before it gave up. */
    t4_status status =
        index > r->point->index ? take_entry(arg, index, bytes, error) : T4_OK;

    (void)segment;
    r->has_failed = status != T4_OK;
    return status;
}

/*
 * The store needs one request for each segment, so the server's own log is much faster.
 * Returns false if the store must supply the rest.
 */
static bool
read_running(const struct history_options *o, struct replay *r, t4_status *status,
             struct error *error)
{
    struct usage_holding memory = {0}; /* the reader's buffer */
    struct wal_reader *reader;
    struct t4_slice bytes;
    struct error ignored;
    uint64_t index = r->point->index;

    *status = T4_OK;
    if (o->wal == NULL || index > o->committed ||
        manifest_restore_after(objectlog_manifest(o->log), index) != NULL ||
        wal_reader_open_at(o->wal, index + 1, &reader, &ignored) != T4_OK)
        return false;
    while (*status == T4_OK &&
           wal_reader_next(reader, o->committed, &index, &bytes, &ignored) == T4_OK) {
        if (bytes.len > memory.amount)
            usage_hold(&memory, workers_account(), USAGE_WORK_MEMORY, bytes.len);
        *status = take_entry(r, index, bytes, error);
    }
    wal_reader_close(reader);
    usage_hold(&memory, NULL, USAGE_WORK_MEMORY, 0);
    if (r->passed)
        *status = T4_OK;
    return r->passed || *status != T4_OK || index == o->committed;
}

struct local_replay {
    struct replay replay; /* first: take_entry() gets the same argument */
    struct error damage;
};

static void
note_damage(void *arg, bool damage, const struct error *what)
{
    if (damage)
        ((struct local_replay *)arg)->damage = *what;
}

/* A running or killed server has entries that its built-in store lacks. */
static t4_status
read_local(const struct history_options *o, struct replay *r, struct error *error)
{
    struct local_replay local = {.replay = *r};
    struct wal_inspection found;
    t4_status status = wal_inspect_above(o->env, o->wal_dir, r->point->index, take_entry,
                                         note_damage, &local, &found, error);

    *r = local.replay;
    if (local.damage.message[0] != '\0')
        return error_set(error, T4_E_CORRUPT, "%s", local.damage.message);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static bool
has_arrived(const struct replay *r)
{
    return (r->moment->revision != 0 && r->moment->revision == r->point->revision) ||
           (r->moment->index != 0 && r->moment->index == r->point->index);
}

static t4_status
read_log(const struct history_options *o, const struct checkpoint_object *base,
         struct replay *r, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(o->log);
    const struct checkpoint_name *restore;
    uint64_t known_end = m->newest.place.next_slot, lost_to = 0;
    struct objectlog_tail tail = {0};
    t4_status status = T4_OK;
    bool is_short = false;

    objectlog_begin_at(o->log, &base->place);
    /* A caller that knows where the log ends needs no listing. */
    if (m->counter > 0) /* a built-in store is empty until its first upload */
        status = o->committed > 0 ? objectlog_read(o->log, take_stored, r, &tail, error)
                                  : objectlog_read_to_end(o->log, take_stored, r, &tail,
                                                          &lost_to, error);
    /* Damage after the moment does not concern it. */
    if (status == T4_E_CORRUPT && !r->has_failed && has_arrived(r)) {
        r->passed = true;
        status = T4_E_CANCELLED;
    }
    restore = manifest_restore_after(m, base->index);
    if (restore != NULL &&
        is_within(r->moment, restore->index, restore->revision, restore->time_ms))
        return restored_meanwhile(error);
    /* The state before a mirror's snapshot must not pass for the revisions it skipped. */
    if (restore != NULL && r->moment->revision > restore->restore.previous &&
        r->moment->revision < restore->restore.revision) {
        error_set(error, T4_E_INVALID,
                  "revision %" PRId64
                  " is not in the log: the mirror skipped to revision %" PRId64
                  " with a snapshot of etcd",
                  r->moment->revision, restore->revision);
        return point_to_list(error);
    }
    /* What the caller knows as committed must be in the store, or follow in the local log. */
    if (status == T4_OK && o->wal_dir == NULL && read_running(o, r, &status, error))
        return status;
    if (status == T4_OK && restore == NULL && o->wal_dir != NULL)
        status = read_local(o, r, error);
    else
        is_short = tail.next_slot < known_end;
    if (restore == NULL)
        is_short |= r->point->index < lost_to || r->point->index < o->committed;
    /* Otherwise a missing segment would pass for the log's end, and give an earlier state. */
    if (status == T4_OK && is_short && !has_arrived(r)) {
        tail.revision = r->point->revision;
        return objectlog_refuse_gap(o->log, &tail, error);
    }
    r->passed |= status == T4_OK && restore != NULL;
    return status == T4_E_CANCELLED && r->passed ? T4_OK : status;
}

t4_status
history_replay(const struct history_options *o, const struct history_moment *moment,
               const struct checkpoint_object *base, log_entry_fn *fn, void *arg,
               struct history_point *point, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(o->log);
    struct replay r = {moment, point, fn, arg, false, false};
    bool has_log = keeps_log_after(m, base->index);
    t4_status status;

    *point = (struct history_point){.term = base->term,
                                    .index = base->index,
                                    .time_ms = base->time_ms,
                                    .revision = base->revision,
                                    .compacted = base->compacted,
                                    .checkpoint = base->index};
    if (base->index > 0 && (moment->kept != NULL || moment->index == base->index ||
                            (!has_log && moment->revision == base->revision)))
        return moment->kept != NULL ? T4_OK : refuse_forgotten(m, base->index, error);
    if (!has_log) {
        error_set(error, T4_E_INVALID,
                  "the history that is kept begins at revision %" PRId64
                  ", which is after this moment",
                  oldest_with_log(m)->revision);
        return point_to_list(error);
    }
    if (!read_running(o, &r, &status, error))
        status = read_log(o, base, &r, error);
    if (status != T4_OK)
        return doubt_damage(o->log, keeps_log_after, base->index, status, error);
    /* A typing error must not pass for "now", or for the empty database. */
    if (!r.passed && moment->revision > point->revision)
        error_set(error, T4_E_INVALID,
                  "revision %" PRId64 " is in the future: the newest one is %" PRId64,
                  moment->revision, point->revision);
    else if (r.passed && point->index == 0 && moment->time_ms > 0)
        error_set(error, T4_E_INVALID, "the database did not exist yet at that time");
    else /* the present is never refused, even if a loss has shortened the log */
        return r.passed ? refuse_forgotten(m, point->index, error) : T4_OK;
    return error_hint(error, "t4 restore list shows what is kept");
}

t4_status
history_read_after(const struct history_options *o, const struct checkpoint_name *after,
                   const struct history_moment *moment, log_entry_fn *fn, void *arg,
                   struct error *error)
{
    struct history_point point = {.index = after->index};
    struct replay r = {moment, &point, fn, arg, false, false};
    struct checkpoint_object base = {0};
    t4_status status;

    if (read_running(o, &r, &status, error))
        return status;
    if (after->index > 0)
        status = objectlog_fetch_checkpoint(o->log, after, &base, error);
    if (status != T4_OK)
        return history_doubt_damage(o->log, after->index, status, error);
    status = read_log(o, &base, &r, error);
    return doubt_damage(o->log, keeps_log_after, after->index, status, error);
}

t4_status
history_find(const struct history_options *o, const struct history_moment *moment,
             struct history_point *point, struct error *error)
{
    struct checkpoint_object base;
    t4_status status = history_base(o, moment, &base, error);

    return status == T4_OK ? history_replay(o, moment, &base, NULL, NULL, point, error)
                           : status;
}

t4_status
history_window(const struct history_options *o, struct history_window *out,
               struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(o->log);
    struct history_moment moment = {0};
    t4_status status = history_find(o, &moment, &out->newest, error);

    moment.index =
        m->archive.last_index > 0 && m->n_checkpoints > 0 ? oldest_with_log(m)->index : 1;
    if (moment.index < m->forgetting.index)
        moment.index = m->forgetting.index;
    return status == T4_OK ? history_find(o, &moment, &out->oldest, error) : status;
}
