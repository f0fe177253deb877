/*
 * erasure.c - see erasure_int.h and erasure.h.
 *
 * Each turn looks at what is left to do, so a restart needs only the request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/erasure.h"

#include <stdio.h>

#include "base/crc32c.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "format/entry.h"
#include "format/text.h"
#include "node/core/request_int.h"
#include "node/keeper/remains_int.h"
#include "node/node_int.h"

#define FILE_NAME "forgotten"
#define FILE_BYTES 4096u
#define LOOK_NS (SECOND / 4)
#define PATIENCE_NS MINUTE /* a longer wait without progress is a problem */
#define SKEW_MS 60000u     /* between the leader's clock and ours */
#define PAUSE_MAX_NS MINUTE

#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct erasure_record, member)

static const struct text_line lines[] = {
    LINE(NUMBER, "number", request.number),
    LINE(NUMBER, "index", request.index),
    LINE(NUMBER, "revision", request.revision),
    LINE(NUMBER, "time-ms", request.time_ms),
    LINE(NUMBER, "compacted-by", request.compacted_by),
    LINE(NUMBER, "unapplied", request.with_unapplied),
    LINE(NUMBER, "phase", phase),
    LINE(NUMBER, "deleter", deleter),
    LINE(SENTENCE, "doomed", doomed),
};
const struct text_record erasure_text = TEXT_RECORD("t4-forgetting", 1, lines);

/* --- the record --------------------------------------------------------------------- */

/* A store that was set back or filled anew uses a number again, so that alone says little. */
static uint32_t
tag_of(const struct forgetting *r)
{
    const uint64_t fields[] = {r->number,       r->index,          r->time_ms,
                               r->compacted_by, r->with_unapplied, (uint64_t)r->revision};
    uint8_t bytes[sizeof fields];

    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        put_u64le(bytes + 8 * i, fields[i]);
    return r->number != 0 ? crc32c(0, bytes, sizeof bytes) | 1 : 0;
}

/* Without a readable record, the request is carried out again. */
static void
read_record(struct env *env, const char *dir, struct erasure_record *out)
{
    struct buffer text = {0};
    t4_status status =
        env_read_file(env, dir, FILE_NAME, FILE_BYTES, &text, &(struct error){0});

    memset(out, 0, sizeof *out);
    if (status == T4_OK && text_decode(buffer_slice(&text), &erasure_text, out) != T4_OK)
        memset(out, 0, sizeof *out);
    buffer_free(&text);
}

static void
record_text(void *record, const struct env_stat *, struct buffer *out)
{
    text_encode(out, &erasure_text, record);
}

/* I2 */
static t4_status
check_sync(struct erasure *x, t4_status status, const struct error *error)
{
    if (status == T4_E_IO && error->op == FILE_OP_SYNC)
        core_fatal(x->core, error);
    return status;
}

static t4_status
save_record(struct erasure *x, struct error *error)
{
    t4_status status = x->is_saved
                           ? T4_OK
                           : env_replace_file(x->core->options.env, x->core->data_dir,
                                              FILE_NAME, record_text, &x->record, error);

    x->is_saved = status == T4_OK;
    return check_sync(x, status, error);
}

static void
enter(struct erasure *x, enum erasure_phase phase)
{
    x->record.phase = phase;
    x->is_saved = false;
}

/* --- what the store has given up ---------------------------------------------------- */

void
erasure_hear(struct erasure *x, const struct given_up *news)
{
    uint32_t tag = tag_of(&news->request);
    bool is_news, is_new_request;

    if (x->store == NULL)
        return;
    mutex_lock(&x->lock);
    is_new_request = tag != 0 && tag != x->tag;
    is_news = is_new_request || news->index != x->given_up.index;
    x->given_up.index = news->index;
    x->has_heard = true;
    x->is_named = tag != 0;
    if (tag != 0) { /* a leader that could not read the manifest may not know of it */
        x->given_up.request = news->request;
        x->tag = tag;
    }
    if (is_new_request) {
        x->is_open = true;
        x->is_stuck = false;
        x->holds_clients |= !x->has_served;
    }
    mutex_unlock(&x->lock);
    if (is_new_request)
        lazy_wake(&x->thread);
    if (is_news)
        core_stir(x->core);
}

struct given_up
erasure_given_up(struct erasure *x)
{
    struct given_up now;

    mutex_lock(&x->lock);
    now = x->given_up;
    mutex_unlock(&x->lock);
    return now;
}

bool
erasure_has_outlived_retention(struct erasure *x)
{
    const struct node_options *o = &x->core->options;
    uint64_t began_ms;

    mutex_lock(&x->lock);
    began_ms = x->began_ms;
    mutex_unlock(&x->lock);
    return began_ms != 0 && began_ms * MILLISECOND + o->checkpoint.retention_ns <=
                                o->env->wall_ns(o->env->state);
}

/* Invariant (1). */
static uint64_t
last_unwanted(struct erasure *x)
{
    uint64_t applied = publication_now(x->publication).index;

    return smaller(erasure_given_up(x).index, applied - (applied > 0));
}

static bool
log_is_due(struct erasure *x)
{
    return wal_first_index(x->core->wal) <= last_unwanted(x);
}

/* The built-in store gets its checkpointer only with the first write after a start. */
static void
stand_in_for_checkpointer(struct erasure *x)
{
    uint64_t index, none = 0;

    mutex_lock(&x->lock);
    index = x->checkpointed;
    mutex_unlock(&x->lock);
    if (index <= publication_now(x->publication).index && log_is_due(x))
        atomic_compare_exchange_strong(&x->publication->covered, &none, index);
}

void
erasure_read_manifest(struct erasure *x)
{
    struct newest_manifest *newest;
    uint64_t changes;
    bool is_news;

    if (x->store == NULL)
        return;
    newest = leadership_manifest(x->core->leadership);
    changes = newest->changes;
    mutex_lock(&x->lock);
    is_news = x->seen < changes;
    if (is_news)
        x->seen = changes;
    mutex_unlock(&x->lock);
    if (is_news) {
        struct manifest_object *m = mem_alloc(sizeof *m);
        struct given_up news = {0};

        newest_manifest_copy(newest, m);
        news.index = m->archive.last_index;
        if (m->forgetting.is_unlisted)
            news.request = m->forgetting;
        mutex_lock(&x->lock);
        x->checkpointed = m->newest.index;
        for (uint32_t i = 0; i < m->n_checkpoints; i++)
            if (x->began_ms == 0 || m->checkpoint[i].time_ms < x->began_ms)
                x->began_ms = m->checkpoint[i].time_ms;
        mutex_unlock(&x->lock);
        erasure_hear(x, &news);
        mem_free(m);
    }
    if (x->core->options.store_is_built_in && x->core->leading)
        stand_in_for_checkpointer(x);
}

/* --- the log and the engine --------------------------------------------------------- */

/*
 * Each step returns OK if it is complete.  BUSY: it makes progress.  UNAVAILABLE: it waits for
 * something that should not take long.  Anything else is a problem.
 */

const char *
erasure_log_hold(struct core *c, bool disk_is_low)
{
    if (c->options.engine_ops == NULL)
        return "the memory engine needs the whole log";
    if (c->loss.level == LOSS_OF_RECOVERY)
        return "the object store has lost data, so the log stays; run t4 doctor";
    if (divergence_holds_logs(c, disk_is_low))
        return "the servers' data differ, so the log stays; run t4 doctor";
    return NULL;
}

uint64_t
erasure_allow(struct erasure *x, uint64_t index)
{
    x->droppable = index;
    if (log_is_due(x))
        lazy_wake(&x->thread);
    return smaller(index, last_unwanted(x));
}

static void
freeze_done(struct node_request *r)
{
    struct erasure *x = container_of(r, struct erasure, freeze.request);

    own_request_over(&x->freeze);
    engine_work_poke(x->intake->engine_work);
}

static bool
is_flushed(struct erasure *x, uint64_t index)
{
    if (mvcc_flushed_index(x->core->mvcc) >= index)
        return true;
    if (mvcc_frozen_count(x->core->mvcc) == 0 && request_local_is_taken(x->core))
        intake_submit_own(x->intake, &x->freeze, NODE_INTERNAL_FREEZE, freeze_done);
    return false;
}

static t4_status
clean_log(struct erasure *x, uint64_t index, struct error *error)
{
    const char *hold = erasure_log_hold(x->core, x->limits->disk_low);
    t4_status status = T4_E_BUSY;

    if (hold != NULL)
        return error_set(error, T4_E_PRECONDITION, "%s", hold);
    if (wal_first_index(x->core->wal) <= index && x->publication->covered < index)
        return error_set(
            error, T4_E_UNAVAILABLE,
            "this server has not heard of a checkpoint that replaces its log");
    if (!is_flushed(x, index))
        return error_set(error, T4_E_BUSY, "the storage engine is behind the log");
    if (x->droppable >= index || wal_first_index(x->core->wal) > index)
        status = check_sync(x, wal_trim(x->core->wal, index, error), error);
    if (wal_wants_segment(x->core->wal))
        core_stir(x->core);
    if (status == T4_E_BUSY)
        return error_set(error, T4_E_UNAVAILABLE, "the old log is still in use");
    return status;
}

static void
defragment_done(struct node_request *r)
{
    struct erasure *x = container_of(r, struct erasure, defragment.request);

    own_request_over(&x->defragment);
    lazy_wake(&x->thread);
}

bool
erasure_can_defragment(const struct core *c)
{
    const struct t4_engine_ops *ops = c->options.engine_ops;

    return ops == NULL || !(ops->caps & T4_ENGINE_DURABLE) ||
           (ops->size > offsetof(struct t4_engine_ops, defragment) &&
            ops->defragment != NULL);
}

/* UNSUPPORTED: no wait lets this server finish. */
static t4_status
find_obstacle(const struct core *c, struct error *error)
{
    if (c->options.engine_ops == NULL)
        return error_set(error, T4_E_UNSUPPORTED,
                         "the memory engine needs the whole log; restart the server with "
                         "--storage-engine=lmdb");
    if (!erasure_can_defragment(c))
        return error_set(error, T4_E_UNSUPPORTED,
                         "the storage engine %s cannot defragment its files; stop the "
                         "server, delete its folder engine, and start it with "
                         "--storage-engine=lmdb",
                         c->engine_name);
    return T4_OK;
}

/* Free pages keep their bytes, so the file is written anew. */
static t4_status
defragment(struct erasure *x, struct error *error)
{
    if (own_request_is_under_way(&x->defragment))
        return T4_E_BUSY;
    if (!x->is_defragmenting) {
        x->is_defragmenting = true;
        intake_submit_own(x->intake, &x->defragment, NODE_DEFRAGMENT, defragment_done);
        return T4_E_BUSY;
    }
    x->is_defragmenting = false;
    x->is_defragmented = x->defragment.request.error == ETCD_OK;
    if (x->is_defragmented)
        return T4_OK;
    return error_set(error,
                     x->defragment.request.error == ETCD_STOPPED ? T4_E_UNAVAILABLE
                                                                 : T4_E_NOSPACE,
                     "%s", etcd_error_text(x->defragment.request.error));
}

static t4_status
clean_engine(struct erasure *x, struct error *error)
{
    const struct forgetting *r = &x->record.request;
    char why[256];

    if (x->is_defragmented)
        return T4_OK;
    if (filling_fails(x->filling, why, sizeof why))
        return error_set(error, T4_E_NOTFOUND, "the checkpoint cannot be fetched: %s",
                         why);
    if (!is_flushed(x, r->compacted_by) || !mvcc_is_complete(x->core->mvcc) ||
        mvcc_compacted_physically(x->core->mvcc) < r->revision)
        return T4_E_BUSY;
    return erasure_can_defragment(x->core) ? defragment(x, error) : T4_OK;
}

/* --- other files -------------------------------------------------------------------- */

/* A host sets a database's directory aside under its name with one of these. */
#define DAMAGED_TWIN ".damaged" /* only if its writes are elsewhere too */
#define UNLISTED_TWIN ".unlisted"

static const char *
name_twin(const struct core *c, const char *suffix, char out[64])
{
    const char *slash = strrchr(c->data_dir, '/');

    snprintf(out, 64, "../%.32s%s", slash != NULL ? slash + 1 : "", suffix);
    return c->options.guest != NULL && core_has_file(c, out) ? out : NULL;
}

/*
 * A directory that is new, or has lost its record, carries out an old request again.  Its number
 * is the time at which it was made, so it shows which files came later.  Those must stay.
 */
static bool
is_newer(const struct core *c, const char *name, const struct forgetting *request)
{
    struct env *env = c->options.env;
    char *path = env_path(c->data_dir, name);
    struct env_stat st;
    bool is_old = env->stat(env->state, path, &st, NULL) == T4_OK &&
                  st.modified_ns / MILLISECOND <= request->number + SKEW_MS;

    mem_free(path);
    return !is_old;
}

/* The names that fit, with a space after each. */
struct listing {
    char *names;
    size_t size;
    uint64_t n;
};

static void
add_name(struct listing *l, const char *name)
{
    size_t at = strlen(l->names), n = strlen(name);

    l->n++;
    if (at + n + 1 >= l->size)
        return;
    for (size_t i = 0; i < n; i++) /* the altered name is only shown, never deleted */
        l->names[at + i] = name[i] > ' ' && name[i] <= '~' ? name[i] : '?';
    memcpy(l->names + at + n, " ", 2);
}

static void
add_if_unapplied(void *listing, enum place_kind kind, const char *name)
{
    if (kind == PLACE_UNAPPLIED)
        add_name(listing, name);
}

static void
add_if_lasting(void *listing, enum place_kind kind, const char *name)
{
    if (kind != PLACE_TEMPORARY)
        add_name(listing, name);
}

/* Finds the files with writes that were never applied. */
static void
list_unapplied(struct core *c, struct listing *l)
{
    char twin[64];

    if (name_twin(c, UNLISTED_TWIN, twin) != NULL)
        add_name(l, twin);
    remains_walk(c, add_if_unapplied, l, &(struct error){0}); /* the report looks again */
}

/* Names the files that stay until the operator decides. */
static t4_status
list_lasting(const struct core *c, struct forgotten_report *r, struct error *error)
{
    struct listing l = {.names = r->unapplied, .size = sizeof r->unapplied};
    char twin[64];
    t4_status status;

    if (name_twin(c, DAMAGED_TWIN, twin) != NULL)
        add_name(&l, twin);
    status = remains_walk(c, add_if_lasting, &l, error);
    r->n_unapplied = l.n;
    if (r->unapplied[0] != '\0')
        r->unapplied[strlen(r->unapplied) - 1] = '\0';
    return status;
}

static void
await_if_temporary(void *error, enum place_kind kind, const char *name)
{
    if (kind == PLACE_TEMPORARY)
        error_set(error, T4_E_UNAVAILABLE,
                  "%s is still needed, or stays until the next start", name);
}

static t4_status
remove_durably(struct erasure *x, const char *name, struct error *error)
{
    const char *slash = strrchr(name, '/');
    char folder[16];

    core_remove_file(x->core, name);
    if (core_has_file(x->core, name))
        return error_set(error, T4_E_IO, "cannot delete %s/%s", x->core->data_dir, name);
    snprintf(folder, sizeof folder, "%.*s", slash != NULL ? (int)(slash - name) : 0,
             name);
    return check_sync(x, core_sync_folder(x->core, slash != NULL ? folder : NULL, error),
                      error);
}

/* It comes last, because until then those files may be the best copy of something (I16). */
static t4_status
clean_files(struct erasure *x, struct error *error)
{
    char name[sizeof x->record.doomed];
    struct error waits = {0};
    t4_status status = remains_walk(x->core, await_if_temporary, &waits, error);

    if (status != T4_OK)
        return status;
    if (waits.status != T4_OK) {
        *error = waits;
        return waits.status;
    }
    if (name_twin(x->core, DAMAGED_TWIN, name) != NULL &&
        !is_newer(x->core, "identity", &x->record.request))
        status = remove_durably(x, name, error);
    for (const char *at = x->record.doomed, *end;
         status == T4_OK && (end = strchr(at, ' ')) != NULL; at = end + 1) {
        snprintf(name, sizeof name, "%.*s", (int)(end - at), at);
        if (is_newer(x->core, name, &x->record.request))
            continue;
        status = remove_durably(x, name, error);
        if (status == T4_OK)
            LOG_INFO("deleted writes that were never applied, as t4 forget has asked",
                     "file", name, NULL);
    }
    return status;
}

/* --- a request ---------------------------------------------------------------------- */

/*
 * A lower number may be an old request in a manifest that was set back, and newer files must
 * outlast that one.  If it is a new request, the operator sees them listed, and asks again.
 */
static void
adopt(struct erasure *x, const struct forgetting *request)
{
    struct erasure_record *r = &x->record;

    r->doomed[0] = '\0';
    if (request->with_unapplied && request->number > r->request.number &&
        r->deleter != tag_of(request)) {
        r->deleter = tag_of(request);
        list_unapplied(x->core,
                       &(struct listing){.names = r->doomed, .size = sizeof r->doomed});
    }
    script_erase_messages(x->scripting->runtime); /* even if the rest gets stuck */
    r->request = *request;
    enter(x, x->holds_clients ? ERASURE_HOLDS_CLIENTS : ERASURE_BEGUN);
    x->is_defragmenting = x->is_defragmented = false;
    x->progress_ns = core_now(x->core);
    x->retry_ns = x->pause_ns = 0;
    memset(&x->told, 0, sizeof x->told);
}

static bool
is_problem(t4_status status)
{
    return status != T4_OK && status != T4_E_BUSY && status != T4_E_UNAVAILABLE;
}

static bool
lacks_compaction(struct erasure *x)
{
    struct published now = publication_now(x->publication);

    return now.index < x->record.request.compacted_by ||
           now.compacted < x->record.request.revision;
}

static t4_status
clean(struct erasure *x, struct error *error)
{
    const struct forgetting *r = &x->record.request;
    uint64_t applied = publication_now(x->publication).index;
    t4_status of_log = T4_OK, status;
    struct error log_error = {0};

    if (lacks_compaction(x) || !request_local_is_taken(x->core))
        return error_set(error, x->has_served ? T4_E_UNAVAILABLE : T4_E_BUSY,
                         "this server has not caught up");
    if (x->core->options.engine_ops != NULL)
        of_log = clean_log(x, smaller(r->index, applied - (applied > 0)), &log_error);
    status = clean_engine(x, error); /* it need not wait for the log */
    if (of_log != T4_OK &&
        (status == T4_OK || (is_problem(of_log) && status != T4_E_BUSY))) {
        *error = log_error;
        status = of_log;
    }
    if (status != T4_OK && !is_problem(status) && x->limits->disk_full)
        return error_set(error, T4_E_NOSPACE, "the disk is full");
    if (status == T4_OK)
        status = save_record(x, error); /* invariant (3) */
    if (status == T4_OK)
        status = clean_files(x, error);
    /* This comes last, because the command stops waiting when it hears of it. */
    return status == T4_OK ? find_obstacle(x->core, error) : status;
}

static void
describe(const struct core *c, t4_status status, const struct error *problem,
         struct forgotten_report *r)
{
    snprintf(r->name, sizeof r->name, "%s", c->name);
    if (status != T4_OK)
        snprintf(r->problem, sizeof r->problem, "%.*s", (int)sizeof r->problem - 1,
                 problem->message);
    r->is_pinned = status == T4_E_UNSUPPORTED;
}

static t4_status
report(struct erasure *x, t4_status outcome, const struct error *problem,
       struct error *error)
{
    struct core *c = x->core;
    struct forgotten_report r = {.lineage = c->identity.lineage,
                                 .member_id = c->identity.member_id,
                                 .number = x->record.request.number};
    struct t4_put put = {.size = sizeof put};
    char key[FORGOTTEN_KEY_BYTES];
    struct buffer text = {0};
    t4_status status;

    describe(c, outcome, problem, &r);
    if (x->told.number == r.number && strcmp(x->told.problem, r.problem) == 0)
        return T4_OK;
    status = list_lasting(c, &r, error);
    if (status != T4_OK && outcome == T4_OK) /* a problem is worth telling anyway */
        return status;
    forgotten_key(key, r.member_id);
    forgotten_encode(&text, &r);
    put.key = slice_str(key);
    put.body = buffer_slice(&text);
    status =
        object_put(x->store, &put, OBJECT_ONCE(c->options.lead.timeout_ns), NULL, error);
    buffer_free(&text);
    if (status == T4_OK)
        x->told = r;
    return status;
}

/* A later request has its own reasons to hold them. */
static void
let_clients_in(struct erasure *x)
{
    mutex_lock(&x->lock);
    if (x->tag == tag_of(&x->record.request) && atomic_exchange(&x->holds_clients, false))
        x->has_let_in = x->has_served = true;
    mutex_unlock(&x->lock);
}

/*
 * Drops a request that was made in a history which has been given up, and so can never be carried
 * out.  If the store has it after all, we hear of it again.
 */
static void
drop_if_abandoned(struct erasure *x)
{
    struct erasure_record *r = &x->record;
    const struct core *c = x->core;
    bool is_abandoned =
        r->phase >= ERASURE_BEGUN &&
        (c->leading || c->follows || (c->member != NULL && x->has_served)) &&
        lacks_compaction(x);

    mutex_lock(&x->lock);
    is_abandoned &= !x->is_named && x->tag == tag_of(&r->request);
    if (is_abandoned) {
        x->given_up.request = (struct forgetting){0};
        x->tag = 0;
        x->is_open = false;
        x->has_let_in |= atomic_exchange(&x->holds_clients, false);
    }
    mutex_unlock(&x->lock);
    if (!is_abandoned)
        return;
    LOG_WARN("an unfinished t4 forget belongs to a history that was given up", "hint",
             "run t4 forget again", NULL);
    r->request = (struct forgetting){.number = r->request.number};
    r->doomed[0] = '\0';
    enter(x, ERASURE_REPORTED);
    save_record(x, &(struct error){0});
    core_stir(x->core);
}

/* A store that was filled anew does not know the request, and makes no checkpoint for it. */
static bool
awaits_ordinary_checkpoint(struct erasure *x)
{
    bool is_unknown;

    mutex_lock(&x->lock);
    is_unknown = x->has_heard && !x->is_named;
    mutex_unlock(&x->lock);
    return is_unknown && x->is_defragmented &&
           x->publication->covered < x->record.request.index;
}

/* Returns false if it must pause. */
static bool
carry_out(struct erasure *x)
{
    struct erasure_record *r = &x->record;
    uint64_t now = core_now(x->core);
    struct error error = {0}, ignored;
    t4_status status = T4_OK;

    save_record(x, &ignored); /* a full disk must not stop what makes room */
    if (r->phase >= ERASURE_BEGUN)
        status = clean(x, &error);
    if (status == T4_E_BUSY)
        x->progress_ns = now;
    if (x->core->leading || awaits_ordinary_checkpoint(x))
        let_clients_in(x);
    if (status != T4_OK && !is_problem(status) && now - x->progress_ns < PATIENCE_NS) {
        core_stir(x->core); /* the keeper has its part */
        return true;
    }
    let_clients_in(x);
    if (status == T4_OK && r->phase >= ERASURE_BEGUN) {
        /* Until the compaction reached this server, a script could still read old values. */
        script_erase_messages(x->scripting->runtime);
        r->doomed[0] = '\0';
        enter(x, ERASURE_CLEAN);
        save_record(x, &ignored);
        LOG_INFO("this disk no longer has the history that t4 forget has given up", NULL);
    }
    if (status != T4_OK && !x->is_stuck && !x->core->stopping)
        LOG_WARN("cannot remove the history that t4 forget has given up; retrying",
                 "reason", error.message, NULL);
    if (report(x, status, &error, &ignored) != T4_OK || status != T4_OK)
        return false;
    enter(x, ERASURE_REPORTED);
    save_record(x, &ignored); /* otherwise the next start repeats some work */
    mutex_lock(&x->lock);
    x->is_open = x->tag != tag_of(&r->request);
    mutex_unlock(&x->lock);
    return true;
}

/* --- the thread --------------------------------------------------------------------- */

/* The keeper wakes us for as long as it is due.  Returns false if it must pause. */
static bool
follow_retention(struct erasure *x)
{
    struct error error = {0};
    t4_status status = log_is_due(x) ? clean_log(x, last_unwanted(x), &error) : T4_OK;

    if (is_problem(status) && status != T4_E_PRECONDITION && !x->is_stuck)
        LOG_WARN("cannot delete the log beyond the retention; retrying", "reason",
                 error.message, NULL);
    return status == T4_OK || !(is_problem(status) || x->limits->disk_full);
}

static uint64_t
turn(void *erasure)
{
    struct erasure *x = erasure;
    struct forgetting request = erasure_given_up(x).request;
    uint64_t now = core_now(x->core);
    bool goes_on;

    if (x->core->failed) /* I2 */
        return UNTIL_WOKEN;
    if (request.number != 0 && tag_of(&request) != tag_of(&x->record.request))
        adopt(x, &request);
    drop_if_abandoned(x);
    if (now < x->retry_ns)
        return x->retry_ns - now;
    goes_on = x->record.phase == ERASURE_REPORTED || carry_out(x);
    goes_on &= follow_retention(x);
    x->is_stuck = !goes_on;
    x->pause_ns = goes_on ? x->pause_ns : smaller(2 * x->pause_ns + SECOND, PAUSE_MAX_NS);
    x->retry_ns = goes_on ? 0 : core_now(x->core) + x->pause_ns;
    return x->record.phase == ERASURE_REPORTED ? UNTIL_WOKEN
           : goes_on                           ? LOOK_NS
                                               : x->pause_ns;
}

void
erasure_init(struct erasure *x)
{
    const struct node_options *o = &x->core->options;

    x->core->erasure = x;
    x->is_saved = true;
    mutex_init(&x->lock);
    lazy_init(&x->thread);
    if (o->store == NULL || o->checkpoint.interval_ns == 0) /* a node for one task */
        return;
    x->store = object_view(o->store, object_folder(o->store));
    object_cancel_alone(x->store);
}

void
erasure_load(struct erasure *x)
{
    const struct core *c = x->core;

    if (x->store == NULL)
        return;
    read_record(c->options.env, c->data_dir, &x->record);
    x->tag = tag_of(&x->record.request);
    x->is_open = x->record.phase != ERASURE_REPORTED;
    x->given_up.index = x->is_open ? x->record.request.index : 0;
    x->progress_ns = core_now(c);
    /* A new directory has nothing old, and nobody could serve in a single server's place. */
    x->has_served =
        c->identity.fresh || (c->member == NULL && c->options.standby == NULL);
    x->holds_clients = !x->has_served && x->record.phase == ERASURE_HOLDS_CLIENTS;
}

void
erasure_start(struct erasure *x)
{
    bool is_open;

    if (x->store == NULL)
        return;
    lazy_start(&x->thread, "t4-erase", turn, x);
    mutex_lock(&x->lock);
    is_open = x->is_open;
    mutex_unlock(&x->lock);
    if (is_open)
        lazy_wake(&x->thread);
}

void
erasure_stop(struct erasure *x)
{
    if (x->store != NULL)
        object_cancel(x->store);
    lazy_stop(&x->thread);
}

void
erasure_free(struct erasure *x)
{
    lazy_destroy(&x->thread);
    object_close(x->store);
    mutex_destroy(&x->lock);
}

/* --- for others --------------------------------------------------------------------- */

bool
erasure_holds_clients(const struct erasure *x)
{
    return atomic_load_explicit(&x->holds_clients, memory_order_relaxed) &&
           !x->core->leading;
}

bool
node_erases_first(const struct node *n)
{
    return erasure_holds_clients(&n->erasure);
}

void
node_foresee_erasure(struct node *n, struct forgotten_report *out)
{
    struct error error = {0};
    t4_status status;

    *out = (struct forgotten_report){0};
    status = list_lasting(&n->core, out, &error);
    describe(&n->core, status == T4_OK ? find_obstacle(&n->core, &error) : status, &error,
             out);
}

bool
node_is_erasing(struct node *n)
{
    struct erasure *x = &n->erasure;
    bool is_open;

    erasure_read_manifest(x);
    mutex_lock(&x->lock);
    is_open = x->is_open;
    mutex_unlock(&x->lock);
    return !x->is_stuck &&
           (is_open || (log_is_due(x) && x->publication->covered >= last_unwanted(x) &&
                        erasure_log_hold(x->core, x->limits->disk_low) == NULL));
}

static t4_status
take_first(void *head, uint64_t, struct t4_slice entry, struct error *)
{
    return entry_head(entry, head) ? T4_E_CANCELLED : T4_OK;
}

uint64_t
node_directory_oldest_ms(struct env *env, const char *dir,
                         const struct manifest_object *m)
{
    struct entry oldest = {0};
    struct erasure_record r;
    char *log;

    read_record(env, dir, &r);
    if (m->forgetting.is_unlisted &&
        (tag_of(&r.request) != tag_of(&m->forgetting) || r.phase != ERASURE_REPORTED))
        return 0;
    log = env_path(dir, "wal");
    wal_inspect(env, log, 1, UINT64_MAX, take_first, NULL, &oldest,
                &(struct wal_inspection){0}, &(struct error){0});
    mem_free(log);
    /* A wake may log an entry, which must not be the reason for the next one. */
    if (oldest.index == 0 || oldest.revision >= m->newest.revision)
        return UINT64_MAX;
    return oldest.index <= m->archive.last_index ? 0 : oldest.time_ms + 1;
}
