/*
 * repair_runs.c - rebuilds checkpoint objects, run indexes and files, and finds the
 * checkpoints that stay incomplete.
 *
 * The manifest or the key has the hash of each, so no other leader can want other bytes
 * there.  A pass reads only the files that were reported, or that a listing lacks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "data/checkpoint/checkpoint_int.h"

#define TURN_NS (30 * SECOND) /* then other work goes before more repairs of history */
#define PATIENCE_NS MINUTE    /* with failed requests; then a new base is written */

/*
 * A request of a rebuild has failed, so the next pass tries again.  But one source may be out of
 * reach for good, and then the present state must not wait for it.  History does (I8).
 */
static t4_status
put_off(struct repair_pass *p, t4_status status, const struct error *why,
        struct error *error)
{
    struct repair_state *r = &p->c->repair;
    uint64_t now = checkpointer_now(p->c);

    ASSERT(rebuild_may_succeed_later(status));
    if (!p->in_history && r->patient_until_ns == 0)
        r->patient_until_ns = now + PATIENCE_NS;
    if (!p->in_history && now >= r->patient_until_ns)
        return T4_E_CORRUPT;
    *error = *why;
    return error->status = status;
}

/* --- files -------------------------------------------------------------------------- */

static t4_status
note_file(void *listed, struct t4_slice key, const struct t4_object_info *)
{
    struct file_name f;

    if (sst_key_parse(key, f.sha256, &f.term, &f.index))
        file_set_add(listed, f.sha256, f.term, f.index);
    return T4_OK;
}

static bool
is_listed(struct repair_pass *p, const struct run_sst *f)
{
    char key[SST_KEY_BYTES];

    sst_key(key, f->info.sha256, f->term, f->index);
    return file_set_has(&p->listed, f->info.sha256, f->term, f->index) ||
           (p->listing_has_failed && objectlog_would_list(p->c->log, key));
}

static bool
is_suspect(struct repair_pass *p, const struct run_sst *f)
{
    struct repair_state *r = &p->c->repair;
    bool is_reported;

    mutex_lock(&p->c->lock);
    is_reported = file_set_has(&r->suspects, f->info.sha256, f->term, f->index);
    mutex_unlock(&p->c->lock);
    is_reported |= p->aside != NULL && aside_names_file(p->aside, f->info.sha256);
    return is_reported || p->is_manual || (!p->in_history && p->reports.newest_files) ||
           (f->term > p->inherited && !is_listed(p, f));
}

static t4_status
read_file(struct repair_pass *p, const struct run_sst *f, struct error *error)
{
    char key[SST_KEY_BYTES];
    t4_status status;

    sst_key(key, f->info.sha256, f->term, f->index);
    status = repair_fetch(p->c, key, sst_fetch_limit(&f->info), &p->object, error);
    if (status == T4_OK &&
        (status = sst_check_object(buffer_slice(&p->object), &f->info, error)) != T4_OK)
        error_wrap(error, "the object %s", key);
    return status;
}

static t4_status
repair_file(struct repair_pass *p, const struct run_index *run, size_t which,
            struct error *error)
{
    struct checkpointer *c = p->c;
    const struct run_sst *f = &run->sst[which];
    t4_status status = read_file(p, f, error);
    struct error why = {0};

    if (status != T4_E_CORRUPT || p->aside != NULL ||
        file_set_has(&c->repair.hopeless, f->info.sha256, f->term, f->index))
        return status;
    if (!rebuild_from_copy(c->log, c->options.copy, run, which, &p->object) &&
        (status = rebuild_file(c->log, run, which, &p->object, &why)) != T4_OK) {
        mutex_lock(&c->lock);
        file_set_insert(&c->repair.suspects, f->info.sha256, f->term, f->index);
        mutex_unlock(&c->lock);
        if (rebuild_may_succeed_later(status))
            return put_off(p, status, &why, error);
        file_set_insert(&c->repair.hopeless, f->info.sha256, f->term, f->index);
        return T4_E_CORRUPT;
    }
    status = read_file(p, f, error);
    if (status == T4_E_CORRUPT) /* the store has not taken it, but it is not lost */
        return error->status = T4_E_UNAVAILABLE;
    p->yields = status == T4_OK && p->in_history && !p->is_manual &&
                checkpointer_now(c) - p->began_ns > TURN_NS;
    return p->yields ? T4_E_BUSY : status;
}

/* --- run indexes -------------------------------------------------------------------- */

static t4_status
read_hashed(struct repair_pass *p, const char *key, size_t limit,
            const uint8_t sha[SHA256_BYTES], struct error *error)
{
    t4_status status = repair_fetch(p->c, key, limit, &p->object, error);

    if (status == T4_OK && !sha256_is(buffer_slice(&p->object), sha))
        return error_set(error, T4_E_CORRUPT, "the object %s is damaged", key);
    return status;
}

/*
 * Repeats the work that may have written run `which` of `o`: the checkpoint with its index, or
 * the fold that began just below.  Other results than the lost one are orphans.
 */
static t4_status
write_run_again(struct checkpointer *c, const struct checkpoint_object *o, uint32_t which,
                bool as_fold, struct run_target *target, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->log);
    const struct checkpoint_run *run = &o->run[which];
    struct checkpoint_object from = {0}, to;
    struct run_list list = {0};
    struct builder b;
    t4_status status = T4_OK;
    uint32_t i = 0, below = o->n_runs - which - 1;

    target->term = run->term;
    target->between = checkpointer_between;
    target->arg = c;
    while (i < m->n_checkpoints && m->checkpoint[i].index >= run->index)
        i++;
    if (i < m->n_checkpoints)
        status = objectlog_fetch_checkpoint(c->log, &m->checkpoint[i], &from, error);
    if (status != T4_OK)
        return status;
    if (as_fold && from.index + 1 == run->index && from.n_runs > below) {
        target->compacted = from.compacted;
        list.n = from.n_runs;
        memcpy(list.run, from.run, sizeof list.run);
        status = fold_list(target, &list, list.n - below, error);
    } else if (!as_fold && i > 0 && m->checkpoint[i - 1].index == run->index &&
               (status = objectlog_fetch_checkpoint(c->log, &m->checkpoint[i - 1], &to,
                                                    error)) == T4_OK) {
        builder_begin(&b, target, &list, from.index, to.index, to.compacted,
                      c->options.build_bytes);
        status = log_read(c->log, c->options.wal, &from.place, from.index, to.index,
                          builder_entry, &b, error);
        if (status == T4_OK)
            status = builder_end(&b, error);
        builder_free(&b);
    }
    return status;
}

/* Leaves the index in p->object. */
static t4_status
repair_index(struct repair_pass *p, const struct checkpoint_object *o, uint32_t which,
             struct error *error)
{
    struct file_set *hopeless = &p->c->repair.hopeless;
    const struct checkpoint_run *run = &o->run[which];
    char key[SST_KEY_BYTES];
    struct error why = {0};
    t4_status status, written = T4_OK;

    run_key(key, run->sha256, run->term, run->index);
    status = read_hashed(p, key, RUN_OBJECT_MAX, run->sha256, error);
    if (status != T4_E_CORRUPT || run->term <= p->inherited || p->aside != NULL ||
        file_set_has(hopeless, run->sha256, run->term, run->index))
        return status;
    for (int as_fold = 0; as_fold < 2 && status == T4_E_CORRUPT; as_fold++) {
        struct run_target target = checkpointer_target(p->c, p->c->log, run->index);
        struct error last = {0};
        t4_status result = write_run_again(p->c, o, which, as_fold, &target, &last);

        /* The run may be older than the store's format. */
        if (result == T4_OK && target.differs_from_format_6 &&
            read_hashed(p, key, RUN_OBJECT_MAX, run->sha256, error) != T4_OK) {
            target.as_in_format_6 = true;
            result = write_run_again(p->c, o, which, as_fold, &target, &last);
        }
        if (rebuild_may_succeed_later(result)) {
            written = result;
            why = last;
        }
        status = read_hashed(p, key, RUN_OBJECT_MAX, run->sha256, error);
    }
    if (status == T4_OK)
        LOG_WARN("a run index was missing or damaged, and was rebuilt", "object", key,
                 NULL);
    else if (status == T4_E_CORRUPT && rebuild_may_succeed_later(written))
        status = put_off(p, written, &why, error);
    else if (status == T4_E_CORRUPT)
        file_set_insert(hopeless, run->sha256, run->term, run->index);
    return status;
}

static t4_status
repair_run(struct repair_pass *p, const struct checkpoint_object *o, uint32_t which,
           struct error *error)
{
    const struct checkpoint_run *name = &o->run[which];
    struct run_index run = {0};
    t4_status status;

    if (file_set_has(&p->whole, name->sha256, name->term, name->index))
        return T4_OK;
    if (file_set_has(&p->broken, name->sha256, name->term, name->index))
        return *error = p->broken_why, T4_E_CORRUPT;
    status = repair_index(p, o, which, error);
    if (status == T4_OK)
        status = run_index_decode(buffer_slice(&p->object), &run, error);
    if (status == T4_OK) {
        for (size_t i = 0; i < run.n && status == T4_OK; i++)
            if (is_suspect(p, &run.sst[i]))
                status = repair_file(p, &run, i, error);
        run_index_free(&run);
    }
    file_set_insert(status == T4_OK ? &p->whole : &p->broken, name->sha256, name->term,
                    name->index);
    if (status != T4_OK)
        p->broken_why = *error;
    return status;
}

/* --- checkpoints -------------------------------------------------------------------- */

/* The manifest has a copy of the newest one, and the collector of those that branches keep. */
static t4_status
rewrite_object(struct repair_pass *p, const struct checkpoint_name *name,
               struct error *error)
{
    struct checkpoint_object o = objectlog_manifest(p->c->log)->newest;
    char key[CHECKPOINT_KEY_BYTES];
    uint8_t sha[SHA256_BYTES];
    t4_status status;

    for (const struct known_pin *pin = p->c->collector.pins; pin != NULL; pin = pin->next)
        if (memcmp(pin->sha256, name->sha256, sizeof sha) == 0)
            o = pin->checkpoint;
    /* The manifest's generation may have grown since. */
    do {
        buffer_clear(&p->object);
        checkpoint_pack(&o, key, &p->object, sha);
    } while (memcmp(sha, name->sha256, sizeof sha) != 0 && o.index == name->index &&
             o.generation-- > 1);
    if (memcmp(sha, name->sha256, sizeof sha) != 0)
        return T4_E_CORRUPT;
    status = objectlog_replace(p->c->log, key, buffer_slice(&p->object), error);
    if (status == T4_OK)
        LOG_WARN("a checkpoint object was missing or damaged, and was written again",
                 "object", key, NULL);
    return status;
}

/* CORRUPT: it stays incomplete. */
static t4_status
repair_checkpoint(struct repair_pass *p, struct checkpoint_name name, struct error *error)
{
    char key[CHECKPOINT_KEY_BYTES];
    struct checkpoint_object o = {0};
    t4_status status;

    checkpoint_key(key, name.term, name.revision, name.index);
    status = read_hashed(p, key, OBJECT_TEXT_MAX, name.sha256, error);
    if (status == T4_E_CORRUPT)
        status = rewrite_object(p, &name, error);
    if (status == T4_OK && checkpoint_decode(buffer_slice(&p->object), &o) != T4_OK)
        return error_set(error, T4_E_UNSUPPORTED, "the object %s cannot be decoded", key);
    for (uint32_t i = o.n_runs; status == T4_OK && i-- > 0;)
        status = repair_run(p, &o, i, error);
    return status;
}

t4_status
repair_newest_checkpoint(struct repair_pass *p, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(p->c->log);
    const struct ancestry *ancestry;
    t4_status status =
        object_ancestry(objectlog_options(p->c->log)->store, &ancestry, error);

    if (status == T4_OK) {
        status = objectlog_walk(p->c->log, "sst/", NULL, note_file, &p->listed, error);
        p->listing_has_failed = status == T4_E_CORRUPT;
    }
    if (status != T4_OK && !p->listing_has_failed) /* a new base would not help */
        return error->status = status == T4_E_CORRUPT ? T4_E_UNAVAILABLE : status;
    file_set_sort(&p->listed);
    p->inherited = ancestry_inherited(ancestry);
    return m->n_checkpoints > 0 ? repair_checkpoint(p, m->checkpoint[0], error) : T4_OK;
}

/* The checkpoint that a branch began with cannot be given up, but must not stop all removal. */
static t4_status
repair_pins(struct repair_pass *p, struct error *error)
{
    const struct registry *registry;
    struct registry copy = {0}; /* a rebuild may read the registry again */
    t4_status status = objectlog_read_registry(p->c->log, &registry, error);

    for (size_t i = 0; status == T4_OK && i < registry->n; i++)
        if (registry->line[i].checkpoint.index != 0)
            registry_add(&copy, &registry->line[i]);
    for (size_t i = 0; status == T4_OK && i < copy.n; i++) {
        status = repair_checkpoint(p, copy.line[i].checkpoint, error);
        if (status == T4_E_CORRUPT) {
            p->c->collector.passes_lost_pins = true;
            status = T4_OK;
        }
    }
    registry_free(&copy);
    return status == T4_E_CORRUPT ? T4_OK
                                  : status; /* the collector reports a bad registry */
}

t4_status
repair_older_checkpoints(struct repair_pass *p, struct error *error)
{
    struct manifest_object *m = &p->next;

    p->in_history = true;
    /* Oldest first, because a fold is rebuilt from older runs. */
    for (uint32_t i = m->n_checkpoints; i-- > 1;) {
        t4_status status = repair_checkpoint(p, m->checkpoint[i], error);

        if (status != T4_OK && status != T4_E_CORRUPT)
            return status;
        if (status == T4_OK ||
            !repair_may_give_up(p, get_u64be(m->checkpoint[i].sha256), error))
            continue;
        /* Nothing from before a restore may outlast its checkpoint: see retire.c. */
        if (checkpoint_is_restored(&m->checkpoint[i])) {
            p->drops_restore = true;
            while (m->n_checkpoints > i + 1)
                list_take_off(m, i + 1);
        }
        list_take_off(m, i);
    }
    return repair_pins(p, error);
}

t4_status
repair_aside_checkpoints(struct repair_pass *p, struct error *error)
{
    struct manifest_object *aside = &p->aside->history;
    t4_status status = repair_newest_checkpoint(p, error);

    p->in_history = true;
    for (uint32_t i = 0;
         status == T4_OK && !p->drops_restore && i < aside->n_checkpoints;) {
        const struct checkpoint_name name = aside->checkpoint[i];

        if (name.index >= p->next.newest.index && !list_has(&p->next, &name))
            status = T4_E_CORRUPT; /* the list has gone back since */
        else if (!list_has(&p->next, &name))
            status = repair_checkpoint(p, name, error);
        if (status == T4_OK)
            list_insert(&p->next, &name);
        /* A restore stays in the record, to guard what is older. */
        if (status == T4_OK && !checkpoint_is_restored(&name))
            list_take_off(aside, i);
        else
            i++;
        if (status == T4_E_CORRUPT) {
            p->drops_restore = checkpoint_is_restored(&name);
            status = T4_OK;
        }
    }
    return status;
}
