/*
 * lock.c - repairs `cluster`, the manifest and the lock, and decides who may lead next.
 *
 * We write the manifest, then a fence, then the lock.  Until the last step the lock has a
 * lower term than the manifest, so no server can lead, and another run starts over.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "base/units.h"
#include "data/checkpoint/aside.h"
#include "data/checkpoint/list.h"
#include "data/checkpoint/moment.h"
#include "data/history/history.h"
#include "format/epoch.h"
#include "format/voters.h"
#include "log/leadership/recovery.h"
#include "log/replication/replication.h"
#include "recover/repair/repair_int.h"

#define LOCK_TRIES 10u
#define RELEASED "released, so that any server may lead"

/* --- reading ------------------------------------------------------------------------ */

static t4_status
read_lock(struct repair *r, struct error *error)
{
    t4_status status = repair_read(r, LOCK_KEY, OBJECT_TEXT_MAX, &r->lock_at, error);

    if (status == T4_OK)
        status = repair_judge(r, &r->lock_at,
                              lock_decode(buffer_slice(&r->text), &r->lock), error);
    if (r->lock_at.state != STORED_INTACT)
        r->lock = (struct lock_object){0};
    return status;
}

t4_status
repair_read_roots(struct repair *r, struct error *error)
{
    struct roots found;
    t4_status status = survey_roots(r->log, &found, error);

    r->cluster_at = found.cluster;
    r->manifest_at = found.manifest;
    r->lock_at = found.lock;
    r->ids = found.ids;
    r->manifest = *objectlog_manifest(r->log);
    r->lock = *objectlog_lock(r->log);
    if (status != T4_OK ||
        ((r->manifest_at.state != STORED_INTACT ||
          repair_is_ours(r, r->manifest.cluster_id, r->manifest.lineage)) &&
         (r->lock_at.state != STORED_INTACT ||
          repair_is_ours(r, r->lock.cluster_id, r->lock.lineage))))
        return status;
    error_set(error, T4_E_INVALID, "%s, %s and %s belong to different databases",
              CLUSTER_KEY, LOCK_KEY, MANIFEST_KEY);
    return error_hint(error,
                      "delete those whose line `cluster` or `lineage` is not that of "
                      "the servers' file `identity`, and run the command again");
}

/* Without `cluster`, the prefix may just not be finished yet. */
static t4_status
refuse_unfinished(struct repair *r, struct error *error)
{
    static const char *const marks[] = {MOVING_KEY, RESTORING_KEY};

    for (size_t i = 0; i < sizeof marks / sizeof marks[0]; i++) {
        struct stored at;
        t4_status status = repair_read(r, marks[i], OBJECT_TEXT_MAX, &at, error);

        if (status != T4_OK)
            return status;
        if (at.state == STORED_MISSING)
            continue;
        error_set(
            error, T4_E_INVALID,
            "the object %s shows that a command has not finished filling this prefix",
            marks[i]);
        return error_hint(error, "repeat that command");
    }
    return T4_OK;
}

/* --- a new lock --------------------------------------------------------------------- */

static t4_status
raise_to_fit_run(struct repair *r, const struct checkpoint_run *name, uint32_t *format,
                 struct error *error)
{
    struct run_index run;
    t4_status status = run_fetch(r->log, name, &run, error);

    if (status != T4_OK)
        return status == T4_E_CORRUPT ? T4_OK : status;
    if (run.counted && *format < DATA_FORMAT_COUNTS)
        *format = DATA_FORMAT_COUNTS;
    if (run_has_continuations(&run) && *format < DATA_FORMAT_LARGE_RUNS)
        *format = DATA_FORMAT_LARGE_RUNS;
    run_index_free(&run);
    return T4_OK;
}

/* The lowest format that fits what is stored.  A server raises it to its directory's. */
static t4_status
find_format(struct repair *r, const struct survey *s, const struct manifest_object *m,
            uint32_t *format, struct error *error)
{
    t4_status status = T4_OK;
    const uint32_t least[] = {s->data_format,
                              m->eras.n > 0 ? DATA_FORMAT_ERAS : 0,
                              r->lock.data_format,
                              r->options->own_format,
                              (uint32_t)r->options->set->database.data_format,
                              r->is_hosted || r->servers.n > 0 ? DATA_FORMAT_MEMBERS : 0,
                              s->rule == 0 && m->n_checkpoints > 0 ? DATA_FORMAT_SEEDS
                                                                   : 0};

    for (size_t i = 0; i < sizeof least / sizeof least[0]; i++)
        if (*format < least[i])
            *format = least[i];
    for (uint32_t i = 0; i < m->newest.n_runs && status == T4_OK; i++)
        status = raise_to_fit_run(r, &m->newest.run[i], format, error);
    return status;
}

/* An unfinished repair has raised the term everywhere else. */
static bool
has_newest_holder(const struct repair *r, uint64_t newest_term)
{
    return r->lock_at.state == STORED_INTACT && !r->lock.released &&
           (r->lock.term >= newest_term || term_is_repair_of(newest_term, r->lock.term));
}

/* New servers list themselves while they wait for the members that have the newest writes. */
static bool
awaits_unlisted_members(struct repair *r, uint64_t newest_term)
{
    if (!has_newest_holder(r, newest_term))
        return false;
    for (uint32_t i = 0; i < r->lock.n_members; i++)
        if (servers_find(&r->servers, r->lock.member[i].id) == NULL)
            return true;
    return false;
}

static void
name_members(struct repair *r, uint64_t newest_term, struct lock_object *l)
{
    if (awaits_unlisted_members(r, newest_term)) {
        for (uint32_t i = 0; i < r->lock.n_members; i++)
            l->member[l->n_members++] =
                (struct lock_member){r->lock.member[i].id, cluster_stand_in(l->holder)};
        return;
    }
    for (uint32_t i = 0; i < r->servers.n; i++) {
        const struct listed_server *s = &r->servers.server[i];

        if (!s->is_replica)
            l->member[l->n_members++] =
                (struct lock_member){s->id, cluster_stand_in(l->holder)};
    }
    if (l->n_members < 2)
        l->n_members = 0;
}

/* The parent's registry is the only other record of a promotion. */
static t4_status
mark_promotion(struct repair *r, struct lock_object *l, struct error *error)
{
    const struct registry *children;
    const struct ancestry *a;
    t4_status status = object_ancestry(objectlog_options(r->log)->store, &a, error);

    if (status != T4_OK)
        return status;
    status = objectlog_read_registry(r->log, &children, error);
    for (size_t i = 0; status == T4_OK && i < children->n; i++)
        if (children->line[i].state == BRANCH_PROMOTED) {
            l->move = MOVE_PROMOTED;
            snprintf(l->moved, sizeof l->moved, "%.900s%s%s", a->n > 0 ? a->name : "",
                     a->n > 0 ? "/" : "", children->line[i].name);
        }
    return status == T4_E_CORRUPT ? T4_OK : status;
}

/*
 * The bucket cannot show that its last segments are the last ones; only a disk can.  So the
 * lock makes any server jump that cannot prove this with the last leader's log (I10).
 */
static t4_status
invent_lock(struct repair *r, const struct survey *s, const struct manifest_object *m,
            struct lock_object *l, struct error *error)
{
    uint64_t own = r->options->own_incarnation;
    /* The log does not show an asynchronous leader that has uploaded nothing yet. */
    bool holds_tail = has_newest_holder(r, s->term) && r->lock.rule == RULE_LOCAL &&
                      r->lock.lease_ms == 0 && r->lock.move == MOVE_NONE &&
                      !lock_is_half_taken(&r->lock);
    bool is_async = holds_tail || s->rule == RULE_LOCAL || (own != 0 && !r->is_hosted);
    struct stored skipped = {0};
    t4_status status;

    *l = (struct lock_object){.cluster_id = r->ids.cluster_id,
                              .lineage = r->ids.lineage,
                              .holder = own != 0 && !r->is_hosted ? own
                                        : holds_tail              ? r->lock.holder
                                                                  : s->writer,
                              .rule = RULE_LOCAL,
                              .released_index = s->end.last_index,
                              .released_revision = s->revision,
                              .move = r->lock.move};
    memcpy(l->moved, r->lock.moved, sizeof l->moved);
    if (l->released_index < s->known_index)
        l->released_index = s->known_index;
    status = find_format(r, s, m, &l->data_format, error);
    if (status == T4_OK && l->move == MOVE_NONE)
        status = mark_promotion(r, l, error);
    if (status == T4_OK && r->run->site.jump > 0)
        status = repair_read(r, SKIPPED_KEY, OBJECT_TEXT_MAX, &skipped, error);
    /* Only the mark makes a promotion jump that is unfinished, or has skipped us (I10). */
    if (l->move == MOVE_NONE && r->lock_at.state != STORED_INTACT &&
        r->run->site.jump > 0 &&
        (r->run->site.role == SITE_OPENING || skipped.state != STORED_MISSING)) {
        l->move = MOVE_STANDBY;
        memcpy(l->moved, r->run->site.other, sizeof l->moved);
    }
    if (!is_async && l->move == MOVE_NONE)
        name_members(r, s->term, l);
    if (l->n_members > 0) {
        l->rule = RULE_OBJECT;
        l->is_watched = true;
    } else if (s->rule == 0 && s->writer != 0 && !r->is_hosted) {
        is_async = true; /* it may just not have uploaded yet */
    }
    /* Under the rule LOCAL, a lease tells repair_release() that any server may follow. */
    if (!is_async)
        l->lease_ms = r->options->set->lead.lease_ns / MILLISECOND;
    return status;
}

static void
explain_lock(struct repair *r, const struct lock_object *l)
{
    if (l->move == MOVE_STANDBY && r->run->site.role == SITE_PRIMARY &&
        r->run->site.jump > 0)
        repair_tell(r, REPAIR_NOTE,
                    "the promotion has skipped this database; to open it, repeat t4 "
                    "standby promote --force");
    if (l->move != MOVE_NONE)
        return;
    if (lock_has_votes(l))
        repair_tell(r, REPAIR_NOTE,
                    "a majority of the %u voters still elects the leader; if most are "
                    "lost, run t4 recover",
                    l->n_members);
    else if (l->n_members > 0)
        repair_tell(r, REPAIR_NOTE,
                    "start most of the %u servers, or run t4 recover --alone; revisions "
                    "jump unless all answer; writes that only a replaced disk has are "
                    "lost; if all their disks are lost, add --accept-loss",
                    l->n_members);
    else if (l->lease_ms > 0)
        repair_tell(
            r, REPAIR_NOTE,
            "revisions will jump, unless the next server has the last leader's data "
            "directory; start the servers that still have their disks first, or writes "
            "that the store lacks are lost");
    else if (r->options->own_incarnation == 0)
        repair_tell(r, REPAIR_NOTE,
                    "only the last leader's data directory may lead, because it may have "
                    "writes that the store lacks; if it is lost, add --accept-loss");
}

static t4_status
write_lock(struct repair *r, struct lock_object l, const char *how, struct error *error)
{
    struct env *env = r->options->env;

    l.claimant = 0;
    env->random(env->state, l.put_id, sizeof l.put_id);
    lock_encode(&r->text, &l);
    return repair_write(r, &r->lock_at, buffer_slice(&r->text), how, error);
}

/* Servers may still swap the old lock, although none can lead with it any more. */
static t4_status
commit_lock(struct repair *r, struct lock_object l, bool is_trusted, struct error *error)
{
    uint64_t term = l.term;
    t4_status status = T4_E_PRECONDITION;
    char how[100];

    for (unsigned i = 0; i < LOCK_TRIES && status == T4_E_PRECONDITION; i++) {
        status = read_lock(r, error);
        if (status != T4_OK || r->lock.term >= term) /* another run was faster */
            return status;
        if (r->lock_at.state == STORED_INTACT &&
            (is_trusted || r->lock.move != MOVE_NONE))
            l = r->lock;
        if (!l.released) {
            bool is_hosted = is_trusted ? lock_is_hosted(&l) : r->is_hosted;

            lock_sign(&l, BY_REPAIR, NULL);
            if (is_hosted)
                strcat(l.address, HOSTED_SUFFIX);
        }
        l.term = l.repaired_term = term;
        snprintf(how, sizeof how, "%s term %" PRIu64 " and data format %u",
                 is_trusted ? "kept, with" : "made anew, with", term, l.data_format);
        l.counter = repair_counter(r, r->lock.counter);
        status = write_lock(r, l, how, error);
    }
    if (status == T4_OK && !is_trusted)
        explain_lock(r, &l);
    return status;
}

/* --- a new term --------------------------------------------------------------------- */

/*
 * Voters may be running without the store, so no server may take the new lock alone.  A closing
 * entry is uploaded before votes end.  If the log cannot be read, the servers compare theirs.
 */
static void
keep_votes(struct moment *present, uint64_t generation, struct lock_object *l)
{
    const struct t4_slice *value =
        system_records_get(&present->system, slice_str(VOTERS_KEY));
    struct voters_record list;

    /* Each term of voters begins with a list.  A recovery's term does not. */
    if (value != NULL && voters_decode(*value, &list) &&
        list.term == present->point.term &&
        voters_are_open(&list, l->lineage, generation)) {
        l->rule = RULE_OBJECT;
        l->is_watched = true;
        l->epoch = list.epoch;
        l->n_members = list.n;
        for (uint32_t i = 0; i < list.n; i++)
            l->member[i] =
                (struct lock_member){list.voter[i].id, list.voter[i].incarnation};
        if (l->data_format < DATA_FORMAT_VOTES)
            l->data_format = DATA_FORMAT_VOTES;
    }
}

/* A new manifest, or one that was set back, must get the eras of its checkpoints again. */
static t4_status
keep_eras(struct moment *present, struct objectlog *log, struct lock_object *l,
          struct error *error)
{
    const struct t4_slice *value =
        system_records_get(&present->system, slice_str(ERAS_KEY));
    struct manifest_object next = *objectlog_manifest(log);
    uint64_t tag = eras_tag(&next.eras);

    if (value == NULL || !eras_decode(*value, &next.eras))
        return T4_OK;
    if (l->data_format < DATA_FORMAT_ERAS)
        l->data_format = DATA_FORMAT_ERAS;
    return eras_tag(&next.eras) == tag
               ? T4_OK
               : objectlog_write_manifest(log, l->term, &next, error);
}

static bool
is_unreadable(t4_status status)
{
    return status == T4_E_CORRUPT || status == T4_E_NOTFOUND || status == T4_E_INVALID;
}

/* Takes the eras from the end of the log if that can be read, and else from the newest checkpoint. */
static t4_status
keep_records(struct repair *r, struct objectlog *log, struct lock_object *l,
             bool is_trusted, bool has_end, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct history_options source = {
        .env = r->options->env, .tmp = r->options->tmp, .log = log};
    struct moment newest = {0};
    t4_status status =
        has_end ? moment_open(&newest, &source, &(struct history_moment){0}, error)
                : T4_E_NOTFOUND;

    if (status == T4_OK && !is_trusted)
        keep_votes(&newest, m->generation, l);
    if (is_unreadable(status) && m->n_checkpoints > 0) {
        moment_close(&newest);
        status = moment_open(
            &newest, &source,
            &(struct history_moment){.index = m->newest.index, .is_checkpoint = true},
            error);
    }
    if (status == T4_OK)
        status = keep_eras(&newest, log, l, error);
    else if (is_unreadable(status)) /* the next leader has both in its own records */
        status = T4_OK;
    moment_close(&newest);
    return status;
}

/* The fence is in the holder's name, or that server would have to give up its tail. */
static t4_status
settle_log(struct repair *r, struct lock_object *l, bool is_trusted, bool fences,
           struct error *error)
{
    struct objectlog_options options = *objectlog_options(r->log);
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status;

    options.incarnation = l->holder;
    options.assumed_lock = l;
    status = objectlog_open(&options, &log, &found, error);
    if (status == T4_OK && fences)
        status = objectlog_fence(log, l->term, error);
    if (status == T4_OK && (!is_trusted || l->data_format >= DATA_FORMAT_ERAS))
        status = keep_records(r, log, l, is_trusted, fences, error);
    objectlog_close(log);
    return status;
}

static t4_status
write_cluster(struct repair *r, struct error *error)
{
    if (r->cluster_at.state == STORED_INTACT)
        return T4_OK;
    cluster_encode(&r->text, &r->ids);
    return repair_write(r, &r->cluster_at, buffer_slice(&r->text),
                        "made anew from the ids in the other objects", error);
}

static bool
has_lost_end(const struct survey *s, const struct lock_object *l)
{
    return s->known_index > s->end.last_index ||
           lock_shows_more(l, s->end.last_index, s->revision);
}

/* A new manifest begins after the log's last gap. */
static t4_status
set_history_aside(struct repair *r, const struct survey *s,
                  const struct manifest_object *next, struct error *error)
{
    struct manifest_object before = r->manifest;

    /* After a re-seed, the old manifest describes another log. */
    if (r->options->dry_run || r->manifest_at.state != STORED_INTACT ||
        before.archive.next_slot >= next->archive.next_slot ||
        epoch_of(before.archive.next_slot) != epoch_of(next->archive.next_slot))
        return T4_OK;
    /* The log may have gone on from another state than theirs. */
    for (uint32_t i = before.n_checkpoints; i-- > 0;)
        if (!checkpoint_is_restored(&before.checkpoint[i]) &&
            before.checkpoint[i].index > next->archive.last_index)
            list_take_off(&before, i);
    return aside_add(r->log, &before, next, s->kept_from, NULL, error);
}

t4_status
repair_take_term(struct repair *r, const struct survey *s, struct manifest_object *next,
                 const char *how, bool force, struct error *error)
{
    uint64_t term = s->term > r->manifest.term ? s->term : r->manifest.term;
    bool is_trusted = r->lock_at.state == STORED_INTACT && !force &&
                      (r->lock.term >= term || term_is_repair_of(term, r->lock.term));
    struct env *env = r->options->env;
    struct lock_object l = r->lock;
    t4_status status = is_trusted ? T4_OK : invent_lock(r, s, next, &l, error);

    if (status == T4_OK)
        status = write_cluster(r, error);
    if (status == T4_OK)
        status = set_history_aside(r, s, next, error);
    if (status != T4_OK)
        return status;
    /* Even an older lock is a witness of how far the log has come. */
    if (has_lost_end(s, &r->lock) && l.released_index < r->lock.released_index) {
        l.released_index = r->lock.released_index;
        l.released_revision = r->lock.released_revision;
    }
    l.term = next->term = (r->lock.term > term ? r->lock.term : term) + REPAIR_TERMS;
    r->least_counter = next->floor.next_slot;
    next->counter = repair_counter(r, r->manifest.counter);
    env->random(env->state, next->put_id, sizeof next->put_id);
    manifest_encode(&r->text, next);
    status = repair_write(r, &r->manifest_at, buffer_slice(&r->text), how, error);
    /* A fence would take the slot of a segment that a disk or a backup may still have. */
    if (status == T4_OK && has_lost_end(s, &l))
        repair_tell(r, REPAIR_LOSS,
                    "the log breaks off at segment %" PRIu64 ", after revision %" PRId64,
                    s->end.next_slot, s->revision);
    if (status == T4_OK && !r->options->dry_run)
        status = settle_log(r, &l, is_trusted,
                            !has_lost_end(s, &l) && l.move == MOVE_NONE, error);
    return status == T4_OK ? commit_lock(r, l, is_trusted, error) : status;
}

/* After t4 forget, only the fence with which its term began may name the last leader. */
static t4_status
find_last_writer(struct repair *r, struct survey *s, struct error *error)
{
    struct survey all = {0};
    t4_status status = survey_make(r, 0, &all, error);

    if (status == T4_OK && all.writer_term >= s->writer_term)
        s->writer = all.writer;
    survey_free(&all);
    return status;
}

t4_status
repair_roots(struct repair *r, bool *is_usable, struct error *error)
{
    struct manifest_object next = r->manifest;
    uint64_t slot = next.newest.place.next_slot;
    bool keeps_manifest = r->manifest_at.state == STORED_INTACT && !r->force;
    struct survey s = {0};
    t4_status status =
        r->cluster_at.state == STORED_MISSING ? refuse_unfinished(r, error) : T4_OK;

    *is_usable = !r->options->dry_run;
    if (status != T4_OK)
        return status;
    if (keeps_manifest && r->lock_at.state == STORED_INTACT &&
        r->lock.term >= next.term) {
        *is_usable |= r->cluster_at.state == STORED_INTACT;
        return write_cluster(r, error);
    }
    if (keeps_manifest) { /* then we only need the last segment */
        status = survey_make(r, slot > 0 ? slot - 1 : 0, &s, error);
        keeps_manifest = s.term <= next.term;
    }
    if (status == T4_OK && keeps_manifest && s.writer == 0 && slot > 1)
        status = find_last_writer(r, &s, error);
    if (status == T4_OK && !keeps_manifest)
        status = survey_make(r, 0, &s, error);
    if (status == T4_OK && s.term == 0 && !keeps_manifest) {
        error_set(error, T4_E_NOTFOUND, "the prefix has no readable log or checkpoint");
        status = error_hint(
            error,
            "check the URL, and whether it needs seal+; if it is right, " RECOVER_HINT);
    }
    if (status == T4_OK && !keeps_manifest)
        status = manifest_from_survey(r, &s, &next, error);
    if (status == T4_OK)
        status = repair_take_term(r, &s, &next,
                                  keeps_manifest
                                      ? "kept, with a higher term"
                                      : "made anew from the checkpoints and the log",
                                  r->force, error);
    survey_free(&s);
    return status;
}

/* --- opening the lock to other servers ---------------------------------------------- */

static t4_status
give_up_members(struct repair *r, struct error *error)
{
    struct recovery done;
    t4_status status = recovery_run(
        &(struct recovery_options){.env = r->options->env,
                                   .store = r->store,
                                   .timeout_ns = r->options->set->lead.timeout_ns,
                                   .accept_loss = true},
        &done, error);

    if (status == T4_OK)
        repair_tell(r, REPAIR_CHANGE,
                    LOCK_KEY ": released; any writes after revision %" PRId64
                             " are given up, and revisions continue at %" PRId64,
                    done.last.revision, done.new_revision);
    return status;
}

/* The last leader may answer reads until its lease has run out (I5), so this takes two passes. */
t4_status
repair_release(struct repair *r, struct error *error)
{
    t4_status status = read_lock(r, error);
    struct lock_object l = r->lock;
    bool is_due = l.rule == RULE_LOCAL && l.lease_ms > 0;
    const struct lock_seen *seen;

    if (r->options->set->lead.accept_loss)
        is_due = l.rule == RULE_LOCAL || l.n_members > 0;
    if (status != T4_OK || !lock_is_repaired(&l) || l.released || l.move != MOVE_NONE ||
        !is_due)
        return status;
    if (r->options->dry_run) /* an earlier run was killed while it waited */
        return write_lock(r, l, RELEASED, error);
    if (!r->run->only_releases) {
        mutex_lock(&r->run->lock);
        buffer_append(&r->run->unreleased,
                      &(struct lock_seen){l.lineage, l.term, r->has_losses},
                      sizeof *seen);
        mutex_unlock(&r->run->lock);
        return T4_OK;
    }
    EACH (seen, r->run->unreleased) {
        if (seen->lineage != l.lineage || seen->term != l.term)
            continue;
        if (l.n_members > 0)
            return give_up_members(r, error);
        l.counter++;
        l.released = true;
        l.lease_ms = 0;
        /* Releases up to 0.4.0 jump only if the lock does not name the chain's last entry. */
        l.released_index -= l.released_index > 0 && !seen->has_losses;
        return write_lock(r, l, RELEASED, error);
    }
    return T4_OK;
}
