/*
 * seed.c - writes one copy of a database into the target.
 *
 * Order: `cluster`, base, log, checkpoint object, manifest, lock.  The first keeps new databases
 * out of the prefix.  The lock comes last, because running servers act on it at once.  Until
 * then nothing counts, and another attempt takes a higher epoch.
 *
 * With --replace the target has a chain already.  We continue it if the copy's log does.  Otherwise
 * we fence it, and write above it.  Then the swap of the manifest decides, because no server takes a
 * lock whose term is below the manifest's.  contrib/models/era.pml has that order.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/task.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint.h"
#include "data/history/history.h"
#include "data/hydrate/engine_copy.h"
#include "format/entry.h"
#include "format/epoch.h"
#include "format/jump.h"
#include "format/site.h"
#include "format/transit.h"
#include "log/leadership/recovery.h"
#include "node/cluster.h"
#include "recover/reseed/donor_int.h"

#define RANDOM_EPOCHS 4096u
#define TERMS_PER_EPOCH 256u
#define ATTEMPTS_MAX 256u /* so many still leave a term within ten digits */
#define TERM_MAX UINT64_C(9000000000)

struct seed {
    struct subject *subject;
    const T4__V1__ReseedRequest *request;
    struct target_state found;
    struct paused_leader leader;
    struct copy copy;
    struct sst_source records;
    uint64_t term, start; /* start: of the new epoch */
    struct new_chain chain;
    struct last_entry last;
    int64_t above; /* what the jump must pass */
    struct buffer text;
    struct checkpoint_object checkpoint;
    struct manifest_object manifest;
    struct lock_object lock;
};

static void
step(const char *what, enum task_unit unit, uint64_t total)
{
    task_step(task_current(), what, unit, total);
}

static t4_status
create(struct seed *z, const char *key, struct error *error)
{
    return objectlog_create(z->subject->log, key, buffer_slice(&z->text), error);
}

static t4_status
replace(struct seed *z, const struct old_object *old, struct error *error)
{
    return old->exists
               ? objectlog_replace_version(z->subject->log, old->key, &old->version,
                                           buffer_slice(&z->text), error)
               : create(z, old->key, error);
}

static t4_status
has_changed(struct error *error)
{
    error_set(error, T4_E_BUSY, "its leader or its log has changed meanwhile");
    return error_hint(error, "name all running servers, and run the command again");
}

/* --- the base ----------------------------------------------------------------------- */

static t4_status
next_record(void *state, struct t4_slice *key, struct t4_slice *value,
            struct error *error)
{
    struct seed *z = state;

    task_advance(task_current(), TASK_RECORDS, 1);
    return z->records.next(z->records.state, key, value, error);
}

static t4_status
write_base(struct seed *z, struct error *error)
{
    const struct node_copy *base = &z->copy.base;
    struct engine_records *records = nullptr;
    t4_status status;

    if (z->copy.reader != nullptr) {
        step("verifying the storage engine", TASK_UNCOUNTED, 0);
        if (engine_records_open(z->copy.reader, base->index, base->revision, &records,
                                error) != T4_OK)
            return error->status;
        z->records = engine_records_source(records);
    }
    step("writing the checkpoint", TASK_RECORDS, base->records);
    status =
        checkpoint_write_base(z->subject->log, z->subject->identity.data_format,
                              (struct sst_source){next_record, z}, &z->checkpoint, error);
    if (records != nullptr)
        engine_records_close(records);
    return status;
}

/* --- the log ------------------------------------------------------------------------ */

/* Without an entry there is no checkpoint, so the chain must begin at slot 0 again. */
static t4_status
write_fences(struct seed *z, struct error *error)
{
    const struct chain_floor *known =
        z->request->keeps_leading ? &z->leader.place : &z->subject->identity.memory.place;
    t4_status status = copy_check_has_entries(&z->copy, known, error);

    z->lock.term = 1;
    while (z->chain.end.next_slot < known->next_slot &&
           (status == T4_OK || status == T4_E_EXISTS))
        status =
            new_chain_append(z->subject->log, &z->chain, 0, (struct t4_slice){}, error);
    return status == T4_E_EXISTS ? T4_OK : status;
}

/* A leader reports its newest lock.  Without one, nothing may have been committed since. */
static t4_status
confirm(struct seed *z, struct error *error)
{
    struct node *n = z->subject->node;
    uint64_t committed;

    if (n == NULL)
        return T4_OK;
    if (z->request->keeps_leading)
        return node_pause_uploads(n, &z->leader, error) == T4_OK &&
                       z->leader.lock.term == z->term &&
                       z->leader.place.last_index <= z->checkpoint.index
                   ? T4_OK
                   : has_changed(error);
    return wal_last_index(node_log(n, &committed)) == z->copy.last_index &&
                   node_cluster_leader(n) == 0
               ? T4_OK
               : has_changed(error);
}

struct tail {
    const struct last_entry *after;
    uint64_t next, end;
    bool is_joined; /* the copy has the very entry that the chain ends with */
    wal_replay_fn *take;
    void *state;
};

static t4_status
pass_entry(void *tail, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct tail *t = tail;
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    if (index + 1 == t->next && !t->is_joined)
        t->is_joined = entry_decode_head(&r, &e) && e.revision == t->after->revision &&
                       e.time_ms == t->after->time_ms;
    if (!t->is_joined || index != t->next || index > t->end)
        return T4_OK;
    t->next++;
    task_advance(task_current(), TASK_ENTRIES, t->take != nullptr);
    return t->take != nullptr ? t->take(t->state, index, bytes, error) : T4_OK;
}

/* An era_tail_fn.  NOTFOUND: the copy's log does not continue the chain. */
static t4_status
read_tail(void *seed, const struct last_entry *last, wal_replay_fn *take, void *state,
          struct error *error)
{
    struct seed *z = seed;
    struct tail t = {last,
                     last->index + 1,
                     z->copy.last_index,
                     .is_joined = last == &z->last || last->index == 0,
                     take,
                     state};
    t4_status status;

    if (last->index <= t.end)
        step("writing the log", TASK_ENTRIES, t.end - last->index);
    status = copy_read_log(z->subject, last->index - !t.is_joined, pass_entry, &t,
                           &(struct wal_inspection){}, error);
    if (status != T4_OK)
        return status;
    if (t.is_joined && t.next == t.end + 1) /* voters may elect a leader at any moment */
        return confirm(z, error);
    return take != nullptr
               ? has_changed(error)
               : error_set(error, T4_E_NOTFOUND, "its log does not continue the store's");
}

/* A branch or a tenant may have slept through a change of roles. */
static bool
was_standby(const struct subject *s)
{
    struct leadership_recollection own;

    if (s->dir == nullptr)
        return false;
    leadership_recall(s->donor->env, s->donor->own_dir, &own, &(struct error){0});
    return own.was_standby || s->identity.memory.was_standby;
}

static struct era_start
era_of(struct seed *z)
{
    const struct subject *s = z->subject;
    const struct copy *c = &z->copy;
    struct env *env = s->donor->env;

    return (struct era_start){
        ERA_RESEED,
        {JUMP_RESEED, .above = z->above,
         .had_voters = s->dir == nullptr ||
                       voters_are_open(&c->voters, s->identity.lineage, c->generation),
         .was_standby = was_standby(s), .now_ms = env->wall_ns(env->state) / MILLISECOND},
        s->dir != nullptr ? read_tail : nullptr,
        .arg = z};
}

static t4_status
write_log(struct seed *z, struct error *error)
{
    struct era_start start = era_of(z);
    t4_status status = target_announce_epoch(z->subject, z->start, error);

    start.chain = &z->chain;
    z->lock.term = z->term;
    return status == T4_OK ? begin_era(z->subject->log, &start, &z->last, nullptr, error)
                           : status;
}

/* --- manifest and lock -------------------------------------------------------------- */

static t4_status
write_manifest(struct seed *z, struct error *error)
{
    const struct subject *s = z->subject;
    struct env *env = s->donor->env;
    char key[CHECKPOINT_KEY_BYTES];
    uint8_t hash[HASH_BYTES];
    t4_status status =
        z->found.lock.exists ? T4_E_NOTFOUND : objectlog_look_at_lock(s->log, error);

    if (status != T4_E_NOTFOUND)
        return status == T4_OK ? T4_E_EXISTS : status;
    buffer_clear(&z->text);
    checkpoint_pack(&z->checkpoint, key, &z->text, hash);
    checkpoint_first_objects(&z->checkpoint, hash, s->identity.data_format, &z->lock,
                             &z->manifest);
    z->manifest.n_checkpoints = z->checkpoint.index > 0;
    z->manifest.eras = z->last.eras;
    eras_cut(&z->manifest.eras, z->chain.end.last_index);
    z->manifest.term = z->term;
    z->manifest.counter = z->start;
    env->random(env->state, z->manifest.put_id, PUT_ID_BYTES);
    /* An earlier attempt may have left the same key, with another slot in it. */
    if (z->manifest.n_checkpoints > 0 &&
        objectlog_replace(s->log, key, buffer_slice(&z->text), error) != T4_OK)
        return error->status;
    manifest_encode(&z->text, &z->manifest);
    return replace(z, &z->found.manifest, error);
}

static t4_status
publish(struct seed *z, enum move_state mark, struct error *error)
{
    struct lock_object *lock = &z->lock;
    enum move_state old_mark = objectlog_lock(z->subject->log)->move;
    t4_status status = write_manifest(z, error);

    /* Otherwise servers and later moves would still follow the old move. */
    if (status == T4_OK && (old_mark == MOVE_BEGUN || old_mark == MOVE_DONE))
        status = objectlog_remove(z->subject->log,
                                  (struct t4_slice[]){slice_str(TRANSIT_KEY)}, 1, error);
    if (status == T4_OK) /* after the manifest, which tells the next attempt this epoch */
        status = target_raise_registry(z->subject, z->start, error);
    if (status == T4_OK) /* or a later repair would close the database */
        status = objectlog_remove(z->subject->log,
                                  (struct t4_slice[]){slice_str(SKIPPED_KEY)}, 1, error);
    if (z->request->keeps_leading) {
        if (z->leader.lock.data_format < lock->data_format)
            z->leader.lock.data_format = lock->data_format;
        *lock = z->leader.lock;
        lock->claimant = 0;
    }
    lock->term = z->term;
    lock->counter = z->start;
    lock->move = mark;
    if (mark != MOVE_NONE) /* a mark without a name does not decode */
        snprintf(lock->moved, sizeof lock->moved, "%s", z->request->name);
    lock->released_index = z->chain.end.last_index;
    lock->released_revision = z->last.revision;
    memcpy(lock->put_id, z->manifest.put_id, PUT_ID_BYTES);
    if (status == T4_OK) {
        lock_encode(&z->text, lock);
        status = replace(z, &z->found.lock, error);
    }
    if (status != T4_E_EXISTS && status != T4_E_PRECONDITION)
        return status;
    error_set(error, T4_E_EXISTS, "%s has got a lock or a manifest meanwhile",
              object_url(z->subject->store));
    return error_hint(error, "the store has returned, or another command is filling it");
}

/* --- the whole ---------------------------------------------------------------------- */

/* A repair takes its counters from the clock. */
static uint64_t
epoch_of_clock(const struct seed *z)
{
    struct env *env = z->subject->donor->env;

    return epoch_of(env->wall_ns(env->state) / 1000);
}

/* Their step up to the clock's epoch does not count, or they would add more terms than a promotion. */
static uint64_t
epochs_of_earlier_attempts(const struct seed *z)
{
    uint64_t from = z->request->epoch, now = epoch_of_clock(z), found = z->found.epoch;

    if (now > from + RANDOM_EPOCHS && found > now - RANDOM_EPOCHS)
        from = now - RANDOM_EPOCHS;
    return found > from && found - from < ATTEMPTS_MAX * RANDOM_EPOCHS ? found - from : 0;
}

static t4_status
open_copy(struct seed *z, struct error *error)
{
    const struct copy *copy = &z->copy;
    t4_status status = copy_open(z->subject, false, &z->copy, error);

    if (status != T4_OK)
        return status;
    if (copy->term > z->request->term ||
        (!z->request->keeps_leading && copy->last_index != z->request->last_index))
        return has_changed(error);
    /* Without a checkpoint the chain would begin at slot 0, where the old one is. */
    if (z->found.is_replaced && copy->base.index == 0)
        return error_set(error, T4_E_CORRUPT,
                         "it is empty, so it cannot replace anything");
    return T4_OK;
}

/*
 * The old chain may be in term 9 at revision 500, and our copy in term 7 at revision 300.  We then
 * fence it with term 10, take a term far above that, and jump from 500.  A running leader instead
 * has the highest term, and has written all that the chain has.
 */
static t4_status
fence_old_chain(struct seed *z, struct error *error)
{
    uint64_t term = z->found.term > z->term ? z->found.term : z->term;
    t4_status status;

    if (z->request->keeps_leading)
        return z->found.term > z->term ? has_changed(error) : T4_OK;
    status = target_fence(z->subject, &term, &z->above, error);
    if (status == T4_OK)
        status = target_examine(z->subject, &z->found, error);
    z->term = term;
    /* Whoever has taken the lock from us may have acknowledged writes since. */
    return status == T4_OK && z->found.term > term ? has_changed(error) : status;
}

static t4_status
begin(struct seed *z, struct subject *s, struct error *error)
{
    const T4__V1__ReseedRequest *q = s->request;
    t4_status status = target_examine(s, &z->found, error);

    z->subject = s;
    z->request = q;
    if (status != T4_OK)
        return status;
    if (z->found.is_stored)
        return error_set(error, T4_E_EXISTS, "%s is not lost", object_url(s->store));
    if (q->term > TERM_MAX || q->epoch > EPOCH_MAX || q->jump_above < 0 ||
        q->jump_above > INT64_MAX / 2 || (q->keeps_leading && s->node == NULL))
        return error_set(error, T4_E_INVALID, "the request does not fit this copy");
    z->term = q->term;
    z->above = q->jump_above;
    return T4_OK;
}

/* Reads all records of the newest checkpoint, from which an empty disk would begin. */
static t4_status
check_checkpoint(const struct subject *s, struct error *error)
{
    struct history_options o = {.env = s->donor->env, .tmp = s->dir};
    struct history *h = nullptr;
    struct t4_slice key, value;
    t4_status status = objectlog_open(objectlog_options(s->log), &o.log,
                                      &(enum objectlog_found){}, error);

    step("checking the store's checkpoint", TASK_RECORDS, 0);
    if (status == T4_OK && objectlog_manifest(o.log)->n_checkpoints > 0)
        status =
            history_open(&o,
                         &(struct history_moment){objectlog_manifest(o.log)->newest.index,
                                                  .is_checkpoint = true},
                         &h, error);
    if (h != nullptr) {
        const struct sst_source records = history_records(h, 0);

        while ((status = records.next(records.state, &key, &value, error)) == T4_OK)
            task_advance(task_current(), TASK_RECORDS, 1);
        status = status == T4_E_NOTFOUND ? T4_OK : status;
    }
    history_close(h);
    objectlog_close(o.log);
    return status;
}

/*
 * If the store's log can be read up to entry 40 and the copy has 38 to 45, only five entries are
 * missing.  We then append those, and the store keeps its history.  A store that was set back needs
 * a new epoch instead, because others may have read what its next slots once held.  NOTFOUND: the
 * log cannot be continued, and the store is unchanged.
 */
static t4_status
continue_old_chain(struct seed *z, struct error *error)
{
    const struct subject *s = z->subject;
    struct era_start start;
    const struct recovery_options o = {.env = s->donor->env,
                                       .store = s->store,
                                       .timeout_ns =
                                           s->donor->options.set->lead.timeout_ns,
                                       .accept_loss = true,
                                       .gives_up_lost_end = true,
                                       .above = z->above > 0 ? z->above : 1,
                                       .reseed = &start,
                                       .data_format = s->identity.data_format};
    struct recovery done = {};
    t4_status status = open_copy(z, error);

    copy_close(&z->copy);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? error->status = T4_E_CORRUPT : status;
    if (z->found.term < z->term || was_standby(s) || !target_is_usable(s, s->store))
        return T4_E_NOTFOUND;
    start = era_of(z);
    status = check_checkpoint(s, error);
    if (status == T4_OK)
        status = recovery_run(&o, &done, error);
    z->last.revision = done.new_revision;
    return status == T4_E_CORRUPT || status == T4_E_INVALID ? T4_E_NOTFOUND : status;
}

static t4_status
claim_prefix(struct seed *z, struct error *error)
{
    const struct subject *s = z->subject;
    const T4__V1__ReseedRequest *q = z->request;

    if (z->found.is_replaced && fence_old_chain(z, error) != T4_OK)
        return error->status;
    z->term += RESEED_TERMS;
    /* A repair would take a late segment with a higher term for the last leader's. */
    z->term += epochs_of_earlier_attempts(z) * TERMS_PER_EPOCH;
    z->start = epoch_start((q->epoch > z->found.epoch ? q->epoch : z->found.epoch) + 1);
    z->checkpoint = (struct checkpoint_object){.cluster_id = s->identity.cluster_id,
                                               .lineage = s->identity.lineage,
                                               .generation = 1};
    z->lock = (struct lock_object){s->identity.data_format, s->identity.cluster_id,
                                   .lineage = s->identity.lineage};
    z->chain.lock = &z->lock;
    cluster_encode(&z->text, &(struct cluster_object){s->identity.cluster_id,
                                                      s->identity.lineage, WINDOW_MAX});
    return z->found.is_replaced
               ? objectlog_replace(s->log, CLUSTER_KEY, buffer_slice(&z->text), error)
               : create(z, CLUSTER_KEY, error);
}

static void
end(struct seed *z)
{
    copy_close(&z->copy);
    buffer_free(&z->text);
    mem_free(z);
}

/*
 * The same copy may have been a seed before.  Late uploads for that chain must miss this one, and
 * in formats without eras nothing else tells the two apart.
 */
static void
skip_random_epochs(struct seed *z)
{
    struct env *env = z->subject->donor->env;
    uint64_t skipped, now = epoch_of_clock(z);

    /* A standby may have seen a repair that this copy has not. */
    if (epoch_of(z->start) <= now)
        z->start = epoch_start(now + 1);
    env->random(env->state, &skipped, sizeof skipped);
    skipped %= RANDOM_EPOCHS;
    z->start += epoch_start(skipped);
    z->term += skipped * TERMS_PER_EPOCH;
}

static t4_status
write_data(struct seed *z, struct error *error)
{
    struct checkpoint_object *c = &z->checkpoint;
    struct copy *copy = &z->copy;
    t4_status status = z->subject->dir != nullptr ? open_copy(z, error) : T4_OK;

    if (status != T4_OK)
        return status;
    if (z->start <= copy->voters.epoch) /* voters would take the lock for an old one */
        z->start = epoch_start(epoch_of(copy->voters.epoch) + 1);
    if (!z->request->keeps_leading)
        skip_random_epochs(z);
    c->generation = z->chain.generation = copy->generation;
    /* Every log with an entry of this term contains the base. */
    c->term = copy->last_term != 0 ? copy->last_term : copy->term;
    c->index = copy->base.index;
    c->revision = copy->base.revision;
    c->compacted = copy->base.compacted;
    c->time_ms = copy->time_ms;
    z->last = (struct last_entry){c->index, c->generation, copy->last_time_ms,
                                  c->revision, copy->eras};
    z->last.eras.term = copy->last_term;
    if (c->index > 0)
        c->place = z->chain.end = (struct chain_floor){
            .next_slot = z->start, .term = c->term, .last_index = c->index};
    status = c->index > 0 ? write_base(z, error) : write_fences(z, error);
    copy_close(copy);
    return status == T4_OK && !z->request->keeps_leading ? write_log(z, error) : status;
}

static t4_status
write_new_chain(struct seed *z, struct error *error)
{
    t4_status status = claim_prefix(z, error);

    if (status == T4_OK && z->request->keeps_leading) {
        status = node_pause_uploads(z->subject->node, &z->leader, error);
        z->term = z->leader.lock.term;
        if (z->start <= z->leader.lock.counter)
            z->start = epoch_start(epoch_of(z->leader.lock.counter) + 1);
    }
    if (status == T4_OK)
        status = write_data(z, error);
    if (status == T4_OK)
        status = confirm(z, error);
    return status == T4_OK ? publish(z, MOVE_NONE, error) : status;
}

t4_status
seed_write(struct subject *s, T4__V1__ReseedResponse *r, struct error *error)
{
    struct seed *z = mem_zalloc(sizeof *z);
    bool leads = s->request->keeps_leading;
    t4_status status = begin(z, s, error);

    if (status == T4_OK && z->found.is_replaced && !leads) {
        status = continue_old_chain(z, error);
        r->is_stored = status == T4_OK;
        status = status == T4_E_NOTFOUND ? T4_OK : status;
    }
    if (status == T4_OK && !r->is_stored)
        status = write_new_chain(z, error);
    r->revision = z->last.revision;
    end(z);
    if (status != T4_OK || !leads)
        return status;
    step("uploading the newest writes", TASK_UNCOUNTED, 0);
    return node_resume_uploads(s->node, error);
}

/* The store's own log, as far as it can be read, stands in for a disk. */
t4_status
store_pass_archive(const struct settings *set, const char *tmp,
                   const struct recovery_options *o, struct recovery *r,
                   struct error *error)
{
    const struct objectlog_options options = {
        o->env, o->store, .address = "", .timeout_ns = o->timeout_ns, .use = USE_WRITE};
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    struct subject s = {&(struct donor){.options.set = set, .env = o->env}, &q,
                        .store = o->store, .log = objectlog_new(&options),
                        .identity = {.cluster_id = r->lock.cluster_id,
                                     .lineage = r->lock.lineage,
                                     .data_format = r->lock.data_format}};
    struct history_options source = {o->env, .tmp = tmp};
    struct seed *z = mem_zalloc(sizeof *z);
    struct history *h = nullptr;
    t4_status status =
        objectlog_open(&options, &source.log, &(enum objectlog_found){}, error);

    if (status == T4_OK)
        status = history_open(&source, &(struct history_moment){.index = r->last.index},
                              &h, error);
    if (status == T4_OK) {
        const struct history_point *at = history_point(h);
        const struct era *newest = eras_newest(&objectlog_manifest(source.log)->eras);

        z->records = history_records(h, 0);
        z->copy = (struct copy){.base = {at->index, 0, at->revision, at->compacted},
                                .time_ms = at->time_ms,
                                .last_time_ms = at->time_ms,
                                .last_term = at->term,
                                .generation = r->last.generation,
                                .eras = r->last.eras};
        q.replaces = (char *[]){(char *)(uintptr_t)OWN_DATABASE};
        q.n_replaces = 1;
        q.term = r->lock.term + VOTERS_TERMS * lock_has_votes(&r->lock);
        /* The lost part may have jumps. */
        q.jump_above = newest != nullptr && newest->revision > o->above ? newest->revision
                                                                        : o->above;
        status = begin(z, &s, error);
        if (status == T4_OK)
            status = write_new_chain(z, error);
    }
    r->is_needed = true;
    r->new_revision = z->last.revision;
    end(z);
    history_close(h);
    objectlog_close(source.log);
    objectlog_close(s.log);
    return status;
}

/* It looks like a branch that was unforked while it had children. */
t4_status
seed_bury(struct subject *s, struct error *error)
{
    struct objectlog_options options = *objectlog_options(s->log);
    struct seed *z = mem_zalloc(sizeof *z);
    struct objectlog *root;
    t4_status status;

    options.store = object_view(s->store, (struct branch_folder){0, 0});
    root = objectlog_new(&options);
    status = objectlog_look_at_lock(root, error);
    s->identity =
        (struct node_directory_view){.cluster_id = objectlog_lock(root)->cluster_id,
                                     .lineage = object_folder(s->store).id};
    objectlog_close(root);
    object_close(options.store);
    if (status == T4_OK)
        status = begin(z, s, error);
    if (status == T4_OK)
        status = claim_prefix(z, error);
    if (status == T4_OK)
        status = target_register(s, BRANCH_REMOVING, error);
    if (status == T4_OK)
        status = publish(z, MOVE_REMOVED, error);
    end(z);
    return status == T4_E_NOTFOUND ? T4_OK : status; /* main is lost too */
}

/* The parent gets no data, only the lock that keeps its servers out. */
static t4_status
write_retired(struct subject *parent, struct error *error)
{
    struct seed *z = mem_zalloc(sizeof *z);
    t4_status status = begin(z, parent, error);

    if (status == T4_OK)
        status = claim_prefix(z, error);
    if (status == T4_OK)
        status = publish(z, MOVE_PROMOTED, error);
    end(z);
    if (status != T4_E_EXISTS)
        return status;
    error_set(error, status,
              "%s is saved, but not as promoted: the store has objects of its parent",
              parent->request->name);
    return error_hint(error, "re-seed or repair the parent, and repeat this command");
}

/* A parent that could be served may have issued revisions, which takes a real promotion (I10). */
static t4_status
check_retired(const struct lock_object *parent, const char *name, struct error *error)
{
    if (!lock_is_retired(parent)) {
        error_set(error, T4_E_PRECONDITION,
                  "%s is saved, but not as promoted: its parent is in the store, and can "
                  "be served",
                  name);
        return error_hint(
            error, "stop the servers of both, and run t4 branch promote %s --with-users",
            name);
    }
    if (parent->move == MOVE_REMOVED || strcmp(parent->moved, name) == 0)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "%s is saved, but %s has replaced its parent",
              name, parent->moved);
    return error_hint(error, "leave out --promoted=%s", name);
}

t4_status
seed_retire_parent(struct subject *s, struct error *error)
{
    const struct ancestry *a = &s->ancestry;
    struct branch_folder folder = ancestry_owner(a, ancestry_inherited(a));
    struct objectlog_options options = *objectlog_options(s->log);
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    struct subject parent = {.donor = s->donor, .request = &q};
    t4_status status = objectlog_look_at_lock(s->log, error);
    const struct lock_object *own = objectlog_lock(s->log);

    CHECK(a->n > 0);
    if (status != T4_OK)
        return status;
    q.name = s->ancestry.name;
    /* Main's lineage is lost.  Its substitute must be the same in every attempt. */
    parent.identity = (struct node_directory_view){
        .cluster_id = own->cluster_id,
        .lineage = folder.id != 0 ? folder.id : own->cluster_id,
        .data_format = own->data_format};
    parent.store = options.store = object_view(s->store, folder);
    parent.log = objectlog_new(&options);
    status = objectlog_look_at_lock(parent.log, error);
    if (status == T4_OK)
        status = check_retired(objectlog_lock(parent.log), a->name, error);
    else if (status == T4_E_NOTFOUND)
        status = write_retired(&parent, error);
    objectlog_close(parent.log);
    object_close(parent.store);
    return status == T4_OK ? target_register(s, BRANCH_PROMOTED, error) : status;
}
