/*
 * seed.c - writes one copy of a database into the target.
 *
 * Order: `cluster`, base, log, checkpoint object, manifest, lock.  The first keeps new databases
 * out of the prefix.  The lock comes last, because running servers act on it at once.  Until
 * then nothing counts, and another attempt takes a higher epoch.
 *
 * With --replace the target has a chain already.  We fence it, and write above it.  Then the swap of
 * the manifest decides, because no server takes a lock whose term is below the manifest's.
 * contrib/models/era.pml has that order.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/task.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint.h"
#include "data/hydrate/engine_copy.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "format/epoch.h"
#include "format/jump.h"
#include "format/site.h"
#include "log/replication/replication.h"
#include "node/cluster.h"
#include "plugin/object/clock.h"
#include "recover/reseed/donor_int.h"

/* Above any term that a server we have not seen may have.  Keys have ten digits for it. */
#define SKIPPED_TERMS 1000000u
#define RANDOM_EPOCHS 4096u
#define TERMS_PER_EPOCH 256u
#define ATTEMPTS_MAX 256u /* so many still leave a term within ten digits */
#define TERM_MAX UINT64_C(9000000000)
#define SEGMENT_BYTES (4u << 20)

struct seed {
    struct subject *subject;
    const T4__V1__ReseedRequest *request;
    struct target_state found;
    struct paused_leader leader;
    struct copy copy;
    struct sst_source records;
    uint64_t term, start;    /* start: of the new epoch */
    struct chain_floor end;  /* of the chain that is written */
    int64_t revision, above; /* above: what a jump must pass; 0: there is none */
    struct buffer raw, text; /* raw: the entries up to last_added */
    uint64_t last_added;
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
    struct engine_records *records;
    t4_status status;

    step("verifying the storage engine", TASK_UNCOUNTED, 0);
    status =
        engine_records_open(z->copy.reader, base->index, base->revision, &records, error);
    if (status != T4_OK)
        return status;
    step("writing the checkpoint", TASK_RECORDS, base->records);
    z->records = engine_records_source(records);
    status =
        checkpoint_write_base(z->subject->log, z->subject->identity.data_format,
                              (struct sst_source){next_record, z}, &z->checkpoint, error);
    engine_records_close(records);
    return status;
}

/* --- the log ------------------------------------------------------------------------ */

static t4_status
put_slot(struct seed *z, struct segment *s, struct error *error)
{
    char key[SLOT_KEY_BYTES];

    s->cluster_id = z->checkpoint.cluster_id;
    s->lineage = z->checkpoint.lineage;
    s->generation = z->checkpoint.generation;
    buffer_clear(&z->text);
    segment_encode(&z->text, s);
    slot_key(key, z->end.next_slot++);
    return create(z, key, error);
}

/* Without an entry there is no checkpoint, so the chain must begin at slot 0 again. */
static t4_status
write_fences(struct seed *z, struct error *error)
{
    const struct chain_floor *known =
        z->request->keeps_leading ? &z->leader.place : &z->subject->identity.memory.place;
    t4_status status = copy_check_has_entries(&z->copy, known, error);

    while (z->end.next_slot < known->next_slot &&
           (status == T4_OK || status == T4_E_EXISTS))
        status = put_slot(z, &(struct segment){.term = 1, .fence = true}, error);
    return status == T4_E_EXISTS ? T4_OK : status;
}

static t4_status
flush_segment(struct seed *z, struct error *error)
{
    struct segment s = {.term = z->term,
                        .rule = RULE_OBJECT,
                        .first_index = z->end.last_index + 1,
                        .last_index = z->last_added,
                        .committed = z->end.last_index,
                        .raw_bytes = (uint32_t)z->raw.len};
    struct buffer payload = {0};
    t4_status status;

    if (z->raw.len == 0)
        return T4_OK;
    memcpy(s.previous, z->end.hash, HASH_BYTES);
    compress_append(&payload, buffer_slice(&z->raw));
    s.payload = buffer_slice(&payload);
    status = put_slot(z, &s, error);
    sha256(buffer_slice(&z->text), z->end.hash);
    z->end.last_index = s.last_index;
    buffer_clear(&z->raw);
    buffer_free(&payload);
    return status;
}

static t4_status
add_entry(struct seed *z, struct t4_slice entry, struct error *error)
{
    t4_status status =
        z->raw.len + entry.len > SEGMENT_BYTES ? flush_segment(z, error) : T4_OK;

    segment_entry_append(&z->raw, entry);
    z->last_added++;
    task_advance(task_current(), TASK_ENTRIES, 1);
    return status;
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct seed *z = arg;

    return index == z->last_added + 1 && index <= z->copy.last_index
               ? add_entry(z, entry, error)
               : T4_OK;
}

static bool
has_voters(const struct seed *z)
{
    return voters_are_open(&z->copy.voters, z->checkpoint.lineage, z->copy.generation);
}

/* A branch or a tenant may have slept through a change of roles. */
static bool
was_standby(const struct subject *s)
{
    struct leadership_recollection own;

    leadership_recall(s->donor->env, s->donor->own_dir, &own, &(struct error){0});
    return own.was_standby || s->identity.memory.was_standby;
}

/* I10.  A member that returns with more entries then saves and reports them. */
static t4_status
add_reset(struct seed *z, struct error *error)
{
    const struct copy *c = &z->copy;
    uint64_t generation = c->generation + jump_generations(JUMP_RESEED);
    struct env *env = z->subject->donor->env;
    struct jump jump = {JUMP_RESEED,
                        .known = c->last_revision,
                        .above = z->above,
                        .had_voters = has_voters(z),
                        .was_standby = was_standby(z->subject),
                        .now_ms = env->wall_ns(env->state) / MILLISECOND};
    struct entry e = {.term = z->term,
                      .time_ms = c->last_time_ms,
                      .reset = {generation, c->last_index, c->last_revision}};
    struct new_era era = {&z->copy.eras, ERA_RESEED, .after_term = c->last_term,
                          .in_doubt = c->last_index - c->base.index, .slot = z->start};
    struct buffer entry = {0};
    t4_status status;

    env->random(env->state, era.id, sizeof era.id);
    if (z->subject->identity.data_format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task(ALONE_TASK);
    join_encode_reset(
        object_checked_time_ms(z->subject->store), &e, jump_revision(jump),
        eras_are_kept(era.eras, z->subject->identity.data_format) ? &era : NULL, &entry);
    z->revision = e.revision;
    status = add_entry(z, buffer_slice(&entry), error);
    buffer_free(&entry);
    return status;
}

static t4_status
write_log(struct seed *z, struct error *error)
{
    struct wal_inspection found;
    t4_status status;

    z->last_added = z->end.last_index;
    z->revision = z->copy.last_revision;
    step("writing the log", TASK_ENTRIES, z->copy.last_index - z->last_added);
    status = target_announce_epoch(z->subject, z->start, error);
    if (status == T4_OK)
        status = copy_read_log(z->subject, z->last_added, take_entry, z, &found, error);
    if (status == T4_OK && z->last_added != z->copy.last_index)
        status = has_changed(error);
    if (status == T4_OK && z->above != 0)
        status = add_reset(z, error);
    return status == T4_OK ? flush_segment(z, error) : status;
}

/* --- manifest and lock -------------------------------------------------------------- */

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
    z->manifest.eras = z->copy.eras;
    eras_cut(&z->manifest.eras, z->end.last_index);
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

/*
 * Voters may go on before they read the new lock, so it cannot count as released.  As after a
 * repair, its winner first compares their logs.
 */
static void
name_voters(const struct seed *z, struct lock_object *lock)
{
    const struct subject *s = z->subject;

    lock->released = false;
    lock->is_watched = true;
    lock->holder = s->identity.incarnation;
    lock_sign(lock, BY_REPAIR, NULL);
    if (z->request->name[0] != '\0')
        strcat(lock->address, HOSTED_SUFFIX);
    lock->n_members = z->copy.voters.n;
    for (uint32_t i = 0; i < lock->n_members; i++)
        lock->member[i] = (struct lock_member){z->copy.voters.voter[i].id,
                                               cluster_stand_in(lock->holder)};
}

static t4_status
publish(struct seed *z, enum move_state mark, struct error *error)
{
    struct lock_object *lock = &z->lock;
    t4_status status = write_manifest(z, error);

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
    } else if (has_voters(z) && z->above == 0) {
        name_voters(z, lock);
    }
    lock->term = z->term;
    lock->counter = z->start;
    lock->move = mark;
    if (mark != MOVE_NONE) /* a mark without a name does not decode */
        snprintf(lock->moved, sizeof lock->moved, "%s", z->request->name);
    lock->released_index = z->end.last_index;
    lock->released_revision = z->revision;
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
    if (z->above == 0)
        return error_set(error, T4_E_INVALID, "only a jump can replace a database");
    /* A copy that cannot replace the chain must leave it alone. */
    status = open_copy(z, error);
    copy_close(&z->copy);
    if (status == T4_OK)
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
    /* Even if every member is intact, their primary may have had later writes (I10). */
    if (z->above == 0 && !q->keeps_leading && was_standby(s))
        z->above = 1;
    if (z->found.is_replaced && (status = fence_old_chain(z, error)) != T4_OK)
        return status;
    z->term += SKIPPED_TERMS;
    /* A repair would take a late segment with a higher term for the last leader's. */
    z->term += epochs_of_earlier_attempts(z) * TERMS_PER_EPOCH;
    z->start = epoch_start((q->epoch > z->found.epoch ? q->epoch : z->found.epoch) + 1);
    z->checkpoint = (struct checkpoint_object){.cluster_id = s->identity.cluster_id,
                                               .lineage = s->identity.lineage,
                                               .generation = 1};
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
    buffer_free(&z->raw);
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
    t4_status status = open_copy(z, error);

    if (status != T4_OK)
        return status;
    if (z->start <= copy->voters.epoch) /* voters would take the lock for an old one */
        z->start = epoch_start(epoch_of(copy->voters.epoch) + 1);
    if (!z->request->keeps_leading)
        skip_random_epochs(z);
    c->generation = copy->generation;
    /* Every log with an entry of this term contains the base. */
    c->term = copy->last_term != 0 ? copy->last_term : copy->term;
    c->index = copy->base.index;
    c->revision = z->revision = copy->base.revision;
    c->compacted = copy->base.compacted;
    c->time_ms = copy->time_ms;
    if (c->index > 0)
        c->place = z->end = (struct chain_floor){
            .next_slot = z->start, .term = c->term, .last_index = c->index};
    status = c->index > 0 ? write_base(z, error) : write_fences(z, error);
    copy_close(copy);
    return status == T4_OK && !z->request->keeps_leading ? write_log(z, error) : status;
}

t4_status
seed_write(struct subject *s, int64_t *revision, struct error *error)
{
    struct seed *z = mem_zalloc(sizeof *z);
    bool leads = s->request->keeps_leading;
    t4_status status = begin(z, s, error);

    if (status == T4_OK && leads) {
        status = node_pause_uploads(s->node, &z->leader, error);
        z->term = z->leader.lock.term;
        if (z->start <= z->leader.lock.counter)
            z->start = epoch_start(epoch_of(z->leader.lock.counter) + 1);
    }
    if (status == T4_OK)
        status = write_data(z, error);
    if (status == T4_OK)
        status = confirm(z, error);
    if (status == T4_OK)
        status = publish(z, MOVE_NONE, error);
    *revision = z->revision;
    end(z);
    if (status != T4_OK || !leads)
        return status;
    step("uploading the newest writes", TASK_UNCOUNTED, 0);
    return node_resume_uploads(s->node, error);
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
