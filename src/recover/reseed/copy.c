/*
 * copy.c - reads one server's copy of a database, whether it is open or not.
 *
 * The base is a committed state, so every other server can compare its log with what follows.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "log/objectlog/compare.h"
#include "node/cluster.h"
#include "node/eras.h"
#include "recover/reseed/donor_int.h"

void
subject_find_hosted(struct subject *s, uint64_t branch_id)
{
    const struct donor *d = s->donor;
    char name[32];

    snprintf(name, sizeof name, "db/%016" PRIx64, s->place.id ^ branch_id);
    s->dir = env_path(d->options.data_dir, name);
    if (node_directory_look(d->env, s->dir, &s->identity, &(struct error){0}) != T4_OK)
        s->identity = (struct node_directory_view){0};
    /* Another database may have got the name. */
    if (s->node != NULL && strcmp(node_options_of(s->node)->data_dir, s->dir) != 0) {
        fleet_leave(&s->use);
        s->node = NULL;
    }
}

void
subject_leave(struct subject *s)
{
    if (s->node != NULL)
        fleet_leave(&s->use);
    if (s->is_held) /* without a target, we have only looked */
        table_end_hold(s->donor->options.fleet, s->request->name, s->store != NULL);
    mem_free(s->dir);
}

t4_status
copy_read_log(const struct subject *s, uint64_t after, wal_replay_fn *take, void *arg,
              struct wal_inspection *found, struct error *error)
{
    char *dir = env_path(s->dir, "wal");
    t4_status status =
        wal_inspect_above(s->donor->env, dir, after, take, NULL, arg, found, error);

    mem_free(dir);
    return status;
}

static t4_status
note_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct copy *c = arg;
    struct voters_record list;
    struct entry e;

    (void)error;
    if (index > c->last_index + 1 || !entry_decode_head(&r, &e)) {
        c->is_damaged = true;
        return T4_OK;
    }
    if (c->last_term == 0)
        c->time_ms = e.time_ms;
    if (e.kind != ENTRY_NORMAL)
        c->last_compaction = index;
    if (e.kind == ENTRY_RESET && e.reset.generation > c->generation)
        c->generation = e.reset.generation;
    eras_of_entry(&r, &c->eras);
    if (voters_of_entry(r, &list))
        c->voters = list;
    c->last_index = index;
    c->last_term = e.term;
    c->last_revision = e.revision;
    c->last_time_ms = e.time_ms;
    c->has_time = true;
    return T4_OK;
}

static t4_status
scan_log(const struct subject *s, struct copy *c, struct error *error)
{
    struct env *env = s->donor->env;
    struct wal_inspection found = {0};
    struct version list;
    t4_status status;

    /* A damaged engine is found later. An incomplete one would ask the lost store. */
    if (c->reader->complete &&
        mvcc_get(c->reader, slice_str("s" VOTERS_KEY), STAMP_NEWEST, &list) == T4_OK &&
        !voters_decode(list.value, &c->voters))
        c->voters = (struct voters_record){0};
    if (!c->reader->complete ||
        mvcc_get(c->reader, slice_str("s" ERAS_KEY), STAMP_NEWEST, &list) != T4_OK ||
        !eras_decode(list.value, &c->eras))
        node_directory_eras(env, s->dir, &c->eras);
    c->last_index = c->base.index;
    c->last_revision = c->base.revision;
    c->generation = s->identity.generation;
    /* A log that began from a checkpoint may have no entry. */
    c->time_ms = c->last_time_ms = env->wall_ns(env->state) / 1000000;
    status = copy_read_log(s, c->base.index - (c->base.index > 0), note_entry, c, &found,
                           error);
    eras_cut(&c->eras, c->last_index);
    if (c->last_term == 0) /* the log has no entry, but each term has written this */
        c->last_term = c->eras.n > 0 ? c->eras.term : 0;
    /* A leader's engine has all that it has acknowledged, and its log is being written. */
    c->is_damaged =
        !c->leads && (c->is_damaged || found.damaged > 0 || found.end > c->last_index);
    c->term = found.term > c->last_term ? found.term : c->last_term;
    if (s->identity.memory.place.term > c->term)
        c->term = s->identity.memory.place.term;
    c->stored_index = found.object_frontier;
    c->oldest_index = found.oldest_index;
    c->last_damaged = found.last_damaged;
    if (found.generation > c->generation)
        c->generation = found.generation;
    return status;
}

static t4_status
still_loading(struct error *error)
{
    return error_set(error, T4_E_UNAVAILABLE,
                     "it had not finished loading the data from the store");
}

static t4_status
inspect(const struct subject *s, const struct inspection_options *o, struct copy *c,
        struct error *error)
{
    const struct inspection_facts *facts;
    t4_status status;

    copy_close(c);
    *c = (struct copy){0};
    status = inspection_open(o, &c->inspection, error);
    if (status != T4_OK)
        return status;
    facts = inspection_facts(c->inspection);
    c->reader = inspection_reader(c->inspection);
    c->base = (struct node_copy){facts->index, facts->engine.records, facts->revision,
                                 facts->compacted};
    status = scan_log(s, c, error);
    return status == T4_OK && facts->hydrating ? still_loading(error) : status;
}

static bool
has_file(const struct subject *s, const char *name)
{
    struct env *env = s->donor->env;
    char *path = env_path(s->dir, name);
    bool has = env->stat(env->state, path, &(struct env_stat){0}, NULL) == T4_OK;

    mem_free(path);
    return has;
}

/* A restore in place leaves a gap in the log, which only the engine that was set aside bridges. */
static bool
aside_reaches_further(const struct subject *s, struct inspection_options o,
                      const struct copy *c)
{
    struct copy aside = {0};
    bool does;

    o.ignores_engine = false;
    o.engine_folder = NODE_ENGINE_ASIDE;
    does = c->base.index == 1 && c->is_damaged &&
           inspect(s, &o, &aside, &(struct error){0}) == T4_OK &&
           aside.last_index > c->last_index;
    copy_close(&aside);
    return does;
}

static t4_status
open_directory(const struct subject *s, bool applies_log, struct copy *c,
               struct error *error)
{
    const struct backends *b = s->donor->options.backends;
    /* A checkpoint needs an entry, even if the engine has none yet. */
    struct inspection_options o = {.env = s->donor->env,
                                   .data_dir = s->dir,
                                   .engine_name =
                                       s->donor->options.set->place.storage_engine,
                                   .last_index = 1};
    bool lacks_engine = false;
    t4_status status = T4_E_NOTFOUND;

    if (b->engine_plugin != NULL) {
        o.engine_ops = &b->engine_ops;
        o.engine_plugin = plugin_state(b->engine_plugin);
        if (s->node == NULL) /* a process must not open an engine twice */
            status = inspect(s, &o, c, error);
    }
    if (status != T4_OK && c->inspection == NULL) { /* the log may have everything */
        struct error why = {0};

        o.ignores_engine = true;
        if (inspect(s, &o, c, &why) == T4_OK && c->base.index == 1)
            status = T4_OK;
        else if (b->engine_plugin == NULL)
            error_set(error, status, "its log does not begin with the first entry");
    }
    if (b->engine_plugin != NULL && has_file(s, NODE_ASIDE_IS_SOUND) &&
        (status != T4_OK || c->base.index == 0 || aside_reaches_further(s, o, c))) {
        lacks_engine = c->base.index == 0 || status == T4_OK;
        o.ignores_engine = false;
        o.engine_folder = NODE_ENGINE_ASIDE;
        status = inspect(s, &o, c, error);
    }
    /* The engine may have carried out a compaction that only the log records. */
    o.last_index = applies_log         ? c->last_index
                   : c->base.index > 1 ? c->last_compaction
                                       : 0;
    if (status == T4_OK && o.last_index > c->base.index)
        status = inspect(s, &o, c, error);
    c->lacks_engine = lacks_engine;
    return status;
}

static t4_status
open_node(struct subject *s, bool applies_log, struct copy *c, struct error *error)
{
    struct node_cluster_view view;
    struct copy files = {0};
    bool is_own = s->request == NULL || s->request->name[0] == '\0';
    t4_status status = node_read_copy(s->node, &c->own, &c->base, error);

    if (status != T4_OK)
        return status;
    c->reader = &c->own;
    c->leads = node_holds_term(s->node);
    /*
     * A server that has had no leader may have applied nothing of what its disk has.  The re-seed
     * of a branch does not finish from such a copy, so only the server's own database gives one.
     */
    if (c->base.index == 0 && !c->leads && is_own &&
        open_directory(s, applies_log, &files, &(struct error){0}) == T4_OK) {
        copy_close(c);
        *c = files;
    } else {
        copy_close(&files);
        status = scan_log(s, c, error);
    }
    node_cluster_look(s->node, &view);
    if (view.term > c->term)
        c->term = view.term;
    return status == T4_OK && !c->reader->complete ? still_loading(error) : status;
}

t4_status
copy_open(struct subject *s, bool applies_log, struct copy *out, struct error *error)
{
    struct fleet *fleet = s->donor->options.fleet;

    *out = (struct copy){0};
    if (s->identity.lineage == 0)
        return error_set(error, T4_E_NOTFOUND, "it has no copy");
    out->is_diverged = s->node != NULL
                           ? node_is_diverged(s->node)
                           : node_directory_is_diverged(s->donor->env, s->dir);
    if (out->is_diverged)
        return error_set(error, T4_E_CORRUPT, "its data differs from the other servers'");
    if (s->node != NULL)
        return open_node(s, applies_log, out, error);
    if (fleet != NULL && !s->is_held) {
        if (table_hold(fleet, s->request->name, error) != T4_OK)
            return error->status = T4_E_TIMEOUT;
        s->is_held = true;
    }
    return open_directory(s, applies_log, out, error);
}

void
copy_close(struct copy *c)
{
    if (c->reader == &c->own)
        mvcc_read_end(&c->own);
    inspection_close(c->inspection);
    c->reader = NULL;
    c->inspection = NULL;
}

t4_status
copy_check_has_entries(const struct copy *c, const struct chain_floor *known,
                       struct error *error)
{
    return c->base.index == 0 && known->last_index > 0
               ? error_set(error, T4_E_CORRUPT,
                           "its storage engine and its log are empty")
               : T4_OK;
}

uint64_t
copy_stored_end(const struct subject *s, const struct copy *c)
{
    struct chain_floor filled = leadership_last_upload(s->donor->env, s->dir);
    uint64_t end = s->identity.memory.place.last_index;

    /* As at a start, its notes count only for entries that its log has lost. */
    if (filled.term == s->identity.memory.term && filled.term >= c->term &&
        filled.last_index > c->last_index && filled.last_index > end)
        end = filled.last_index;
    return c->stored_index > end ? c->stored_index : end;
}

uint64_t
copy_committed(const struct subject *s, const struct copy *c)
{
    uint64_t stored = copy_stored_end(s, c);

    if (stored > c->last_index)
        return c->last_index;
    return stored > c->base.index ? stored : c->base.index;
}

/* --- comparing it with a re-seeded target ------------------------------------------- */

static const char *
explain_lack(const struct subject *s, const struct copy *c, struct objectlog *log,
             enum copy_relation relation)
{
    /* Not the counters: a directory notes those even if it then cannot join the chain. */
    bool has_followed = s->identity.memory.place.next_slot >=
                            objectlog_manifest(log)->archive.next_slot ||
                        c->last_term == objectlog_lock(log)->term;

    if (relation == COPY_FORKED || (relation == COPY_AHEAD && !has_followed))
        return "the store was re-seeded from a copy that lacks them";
    return relation == COPY_UNKNOWN && !has_followed
               ? "the store was re-seeded too long ago to show that it has them"
               : "";
}

t4_status
copy_compare(const struct subject *s, const struct copy *c, const char **lack,
             struct error *error)
{
    struct objectlog_options options = *objectlog_options(s->log);
    const struct copy_summary own = {
        &c->eras,
        c->last_index,
        copy_committed(s, c),
        c->last_term,
        c->term,
        .sample = {c->last_index, c->last_revision, c->last_time_ms},
        .generation = c->generation,
        .slot = s->identity.memory.place.next_slot};
    enum copy_relation relation;
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status;

    options.use = USE_EXAMINE;
    status = objectlog_open(&options, &log, &found, error);
    if (status != T4_OK)
        return status;
    status = objectlog_compare(log, &own, &relation, error);
    if (status == T4_OK)
        *lack = explain_lack(s, c, log, relation);
    objectlog_close(log);
    return status;
}
