/*
 * joint.c - joins the local log with the chain.
 *
 * We read the chain from the remembered place, or from its beginning, and compare the
 * entries that both have. Our tail is *divergent* if an entry differs, or if another
 * directory fenced the chain before the tail was uploaded. We save and truncate a
 * divergent tail, but if it was acknowledged only on the user's request. Entries that we
 * lack are appended, so that watches, uploads and recovery need only the local log.
 *
 * Reset (I10): if the lock was LOCAL, we may be unable to prove that we have everything
 * its holder acknowledged. It may have issued up to 2^36 unknown revisions, so ours
 * continue above those. A cluster's leader does the same if members stay silent. Such a
 * latecomer's tail is saved and truncated without a request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "format/entry.h"
#include "format/epoch.h"
#include "format/jump.h"
#include "log/leadership/leadership_int.h"
#include "log/leadership/recovery.h"
#include "log/replication/replication.h"

#define RESTORED_TRIES 10u
#define RESTORED_PAUSE_NS UINT64_C(1000000000)
#define APPEND_BYTES (4u << 20)
/* Beyond this many entries, a checkpoint is faster than the log. */
#define FAR_BEHIND 200000u
#define NEVER_ACKNOWLEDGED "a divergent tail that was never acknowledged was cut off"

/* A tail that was saved to a file. */
struct saved_tail {
    uint64_t entries;
    int64_t first_revision, last_revision;
    char path[PATH_MAX_BYTES];
};

struct join {
    struct leadership *l;
    const struct previous_lock *joint;
    uint64_t had; /* the local log's end before the join */
    uint64_t term, generation;
    struct wal_reader *local; /* at the next entry to compare; NULL: not opened */
    bool knows_last_term;
    uint64_t last_term; /* cached for check_below_log() */
    bool wal_started;
    struct wal_group group;
    uint64_t appended;
    bool rebased;  /* begun from the newest checkpoint */
    bool is_alone; /* the reset entry is for silent members */
    /* A member's first applied entry that the chain contradicts, or 0. */
    uint64_t contradicted;
    bool may_be_late;        /* the chain has a jump of revisions that the log lacked */
    struct saved_tail saved; /* a member's, until we know what to say about it */
};

/* --- the local log -------------------------------------------------------------------------- */

/* The directory follows the store's data format, and the one that was asked for (I15). */
static t4_status
follow_format(struct leadership *l, uint32_t data_format, struct error *error)
{
    if (data_format > l->ids.data_format)
        l->ids.data_format = data_format;
    return l->options.raise_format(l->options.arg, l->ids.data_format, error);
}

/* True if the tail of the log is replicated, not the private writes of a single server. */
static bool
is_member(const struct leadership *l)
{
    return l->is_clustered && l->memory.rule == RULE_OBJECT;
}

struct newest {
    int64_t revision;
    uint64_t time_ms, term;
};

static t4_status
note_newest(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct newest *newest = arg;
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be decoded",
                         index);
    *newest = (struct newest){e.revision, e.time_ms, e.term};
    return T4_OK;
}

/* The term of the local log's last entry, or 0 if it has none. */
static uint64_t
last_term(const struct leadership *l)
{
    struct newest last = {0};

    wal_replay(l->wal, l->local_end - 1, l->local_end, note_newest, &last,
               &(struct error){0});
    return last.term;
}

static t4_status
start_log(struct join *j, struct error *error)
{
    t4_status status;

    if (j->wal_started)
        return T4_OK;
    status = wal_start(j->l->wal, j->generation, j->term, error);
    j->wal_started = status == T4_OK;
    return status;
}

static t4_status
flush_group(struct join *j, struct error *error)
{
    t4_status status = T4_OK;

    if (j->group.last_index != 0)
        status = wal_reserve(j->l->wal, j->group.frames.len, true);
    if (status == T4_OK && j->group.last_index != 0)
        status = wal_write(j->l->wal, &j->group, error);
    if (status == T4_OK && j->group.last_index != 0)
        status = wal_sync(j->l->wal, NULL, error);
    if (status == T4_OK && j->group.last_index != 0)
        j->l->local_end = j->group.last_index;
    if (status == T4_E_NOSPACE)
        error_set(error, status, "no room in %s for the log from the object store",
                  j->l->data_dir);
    wal_group_clear(&j->group);
    return status;
}

/*
 * Once we fill the gap, the log will look complete. Record that it was not, in case the
 * power fails before we write the reset entry.
 */
static t4_status
remember_gap(struct join *j, struct error *error)
{
    struct store_memory *m = &j->l->memory;

    if (j->appended > 0 || j->joint->rule != RULE_LOCAL || !j->joint->was_ours)
        return T4_OK;
    m->joining = true;
    m->taken = *j->joint;
    m->taken.was_ours = false;
    return store_memory_write(j->l, error);
}

static t4_status
append(struct join *j, uint64_t index, int64_t revision, struct t4_slice entry,
       struct error *error)
{
    t4_status status = remember_gap(j, error);

    if (status == T4_OK)
        status = start_log(j, error);
    if (status != T4_OK)
        return status;
    wal_group_add(&j->group, index, revision, entry);
    j->appended++;
    return j->group.frames.len >= APPEND_BYTES ? flush_group(j, error) : T4_OK;
}

/* --- a divergent tail ------------------------------------------------------------------------- */

struct tail_facts {
    struct buffer text;
    struct env_file *file;
    struct env *env;
    uint64_t offset;
    int64_t first_revision, last_revision;
    uint64_t first_ms, last_ms;
};

static t4_status
note_tail_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct tail_facts *f = arg;
    struct byte_reader r = reader_of(bytes);
    struct entry e;
    t4_status status;

    (void)index;
    if (!entry_decode_head(&r, &e))
        return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be decoded",
                         index);
    if (f->first_revision == 0) {
        f->first_revision = e.revision;
        f->first_ms = e.time_ms;
    }
    f->last_revision = e.revision;
    f->last_ms = e.time_ms;
    buffer_clear(&f->text);
    buffer_append_u32(&f->text, (uint32_t)bytes.len);
    buffer_append_slice(&f->text, bytes);
    if (f->file == NULL)
        return T4_OK;
    status = f->env->pwrite(f->env->state, f->file, f->text.data, f->text.len, f->offset,
                            error);
    f->offset += f->text.len;
    return status;
}

/*
 * Saves the entries after `keep` to a file, each preceded by its u32 length. `t4 wal
 * export --file` reads it (cli/wal_command.c).
 */
static t4_status
save_aside(struct join *j, uint64_t keep, struct error *error)
{
    struct leadership *l = j->l;
    struct env *env = l->options.env;
    struct tail_facts facts = {.env = env}, *f = &facts;
    char *path = j->saved.path;
    t4_status status;

    snprintf(path, sizeof j->saved.path, "%s/divergent-%" PRIu64 "-%" PRIu64 ".log",
             l->data_dir, keep + 1, l->local_end);
    env->unlink(env->state, path, NULL);
    status = env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, &f->file, error);
    if (status == T4_OK)
        status = wal_replay(l->wal, keep, l->local_end, note_tail_entry, f, error);
    if (status == T4_OK)
        status = env->sync(env->state, f->file, error);
    if (f->file != NULL)
        env->close(env->state, f->file);
    if (status == T4_OK)
        status = env->sync_dir(env->state, l->data_dir, error);
    buffer_free(&f->text);
    if (status == T4_OK) {
        j->saved.entries = l->local_end - keep;
        j->saved.first_revision = f->first_revision;
        j->saved.last_revision = f->last_revision;
    }
    return status;
}

static void
report_tail(struct join *j, const char *message)
{
    struct saved_tail *t = &j->saved;
    char count[24], revisions[48];

    if (t->entries == 0)
        return;
    snprintf(count, sizeof count, "%" PRIu64, t->entries);
    snprintf(revisions, sizeof revisions, "%" PRId64 "-%" PRId64, t->first_revision,
             t->last_revision);
    LOG_WARN(message, "entries", count, "saved", t->path, "revisions", revisions, "hint",
             "t4 wal export --file shows them", NULL);
    t->entries = 0;
}

static t4_status
refuse_tail(struct join *j, uint64_t keep, struct error *error)
{
    struct leadership *l = j->l;
    struct tail_facts f = {0};
    t4_status status = wal_replay(l->wal, keep, l->local_end, note_tail_entry, &f, error);

    buffer_free(&f.text);
    if (status != T4_OK)
        return status;
    error_set(error, T4_E_INVALID,
              "the disk of %s holds %" PRIu64 " acknowledged writes (revisions %" PRId64
              " to %" PRId64 ", unix times %" PRIu64 " to %" PRIu64
              ") that the history in %s does not contain",
              l->data_dir, l->local_end - keep, f.first_revision, f.last_revision,
              f.first_ms / 1000, f.last_ms / 1000, object_url(l->options.store));
    error_cause(error, CAUSE_DIVERGENT_TAIL);
    return error_hint(
        error,
        "another server took over meanwhile.  Keep a copy of the directory if they "
        "matter; --discard-divergent-tail saves them to a file there and continues "
        "with the store's history.  To see them: t4 wal export --data-dir=%s "
        "--from=%" PRIu64,
        l->data_dir, keep + 1);
}

/* Truncates the local log after `keep`, so that it can follow the chain. */
static t4_status
cut_tail(struct join *j, uint64_t keep, bool acknowledged, struct error *error)
{
    struct leadership *l = j->l;
    t4_status status;

    wal_reader_close(j->local);
    j->local = NULL;
    if (acknowledged && !l->options.set.discard_divergent_tail)
        return refuse_tail(j, keep, error);
    CHECK(!acknowledged || keep >= l->applied); /* that flag keeps the log unapplied */
    status = save_aside(j, keep, error);
    if (status != T4_OK)
        return status;
    if (acknowledged)
        report_tail(j,
                    "a divergent tail of acknowledged writes was cut off, as requested");
    else if (!is_member(l))
        report_tail(j, NEVER_ACKNOWLEDGED);
    status = wal_cut(l->wal, keep, error);
    l->local_end = keep;
    j->wal_started = false;
    return status;
}

/* The chain contradicts the entries after `keep`. */
static t4_status
diverge(struct join *j, uint64_t keep, struct error *error)
{
    return cut_tail(j, keep, j->l->memory.rule != RULE_OBJECT || keep < j->l->applied,
                    error);
}

/* --- reading the chain ---------------------------------------------------------------------------- */

/* For writes that we cannot find in the log, and so can neither save nor cut off. */
static t4_status
refuse_state(const struct leadership *l, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the disk of %s holds acknowledged writes that the history in %s does not "
              "contain",
              l->data_dir, object_url(l->options.store));
    error_cause(error, CAUSE_DIVERGENT_TAIL);
    return error_hint(error,
                      "the store went on from an older copy.  Use an empty --data-dir "
                      "to continue with the store's history; t4 inspect can still read "
                      "this one");
}

/*
 * An entry below the local log cannot be compared. But terms never fall, so it is not
 * ours if its term is above that of a later point in our history.
 */
static t4_status
check_below_log(struct join *j, uint64_t index, struct t4_slice entry,
                struct error *error)
{
    const struct leadership *l = j->l;
    struct newest theirs = {0};
    t4_status status = note_newest(&theirs, index, entry, error);
    uint64_t term;

    CHECK(index <= l->local_end);
    if (!j->knows_last_term)
        j->last_term = last_term(l);
    j->knows_last_term = true;
    term = j->last_term;
    if (term == 0 && index <= l->memory.place.last_index)
        term = l->memory.place.term;
    return term != 0 && theirs.term > term ? refuse_state(l, error) : status;
}

/* Is this the entry that the local log has at this index? */
static t4_status
compare(struct join *j, uint64_t index, struct t4_slice entry, bool *same,
        struct error *error)
{
    struct t4_slice own;
    uint64_t at;
    t4_status status = T4_OK;

    *same = true;
    if (j->local == NULL) {
        status = wal_reader_open_at(j->l->wal, index, &j->local, error);
        if (status == T4_E_NOTFOUND)
            return check_below_log(j, index, entry, error);
    }
    if (status == T4_OK)
        status = wal_reader_next(j->local, index, &at, &own, error);
    if (status != T4_OK)
        return status;
    *same = at == index && slice_equal(own, entry);
    return T4_OK;
}

static t4_status
restored_meanwhile(struct error *error)
{
    return error_set(error, T4_E_UNAVAILABLE,
                     "the database was restored while its log was being read");
}

static bool
must_explain(const struct leadership *l, uint64_t contradicted)
{
    return is_member(l) && contradicted <= l->applied &&
           !l->options.set.discard_divergent_tail;
}

/*
 * The chain contradicts entries that this member has applied, and the next reset entry says
 * why. If a leader went on without us, we must start over. Otherwise the operator decides.
 */
static t4_status
explain_contradiction(struct join *j, const struct entry *e, struct error *error)
{
    if (e->kind != ENTRY_RESET)
        return T4_OK;
    if (!slice_equal(e->origin.name, slice_str(ALONE_TASK)))
        return refuse_tail(j, j->contradicted - 1, error);
    j->l->is_latecomer = true;
    return error_set(error, T4_E_UNAVAILABLE,
                     "the cluster went on without entries that this server has applied");
}

static void
report_jump(const char *why, const struct entry *reset)
{
    char from[24], to[24];

    snprintf(from, sizeof from, "%" PRId64, reset->reset.base_revision);
    snprintf(to, sizeof to, "%" PRId64, reset->revision);
    LOG_WARN(why, "newest_kept", from, "revision", to, NULL);
}

static t4_status
on_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *segment,
         struct error *error)
{
    struct join *j = arg;
    struct leadership *l = j->l;
    struct byte_reader r = reader_of(entry);
    struct entry e;
    bool same;
    t4_status status;

    if (!entry_decode_head(&r, &e)) /* objectlog has already checked this */
        return error_set(error, T4_E_CORRUPT,
                         "entry %" PRIu64 " in the store cannot be decoded", index);
    /* A lock that was restored from a backup may name a format that is too low. */
    if (entry_data_format(&e) > l->ids.data_format) {
        status = follow_format(l, entry_data_format(&e), error);
        if (status != T4_OK)
            return status;
    }
    if (index <= l->local_end && j->contradicted == 0) {
        status = compare(j, index, entry, &same, error);
        if (status == T4_OK && !same && must_explain(l, index))
            j->contradicted = index;
        else if (status == T4_OK && !same)
            status = diverge(j, index - 1, error);
        if (status != T4_OK)
            return status;
    }
    if (j->contradicted != 0)
        return explain_contradiction(j, &e, error);
    if (index > (j->group.last_index != 0 ? j->group.last_index : l->local_end) + 1)
        return restored_meanwhile(error);
    l->revision = e.revision;
    l->time_ms = e.time_ms;
    if (e.kind != ENTRY_NORMAL)
        l->compacted = e.compact_revision;
    /* Its writer may have crashed, or never have learned that the store accepted it. */
    if (e.kind == ENTRY_RESET && index > l->local_end) {
        j->may_be_late = true;
        report_jump(
            slice_equal(e.origin.name, slice_str(BACKUP_TASK))
                ? "the database was restored from a backup, so its revisions jump"
            : slice_equal(e.origin.name, slice_str(PROMOTION_TASK))
                ? "a standby was promoted, so the revisions jump"
                : "the store's log has a jump of revisions: a leader could not prove "
                  "that it had every acknowledged write",
            &e);
    }
    if (e.kind == ENTRY_RESET && e.reset.generation > j->generation)
        j->generation = e.reset.generation;
    if (l->is_clustered && segment->term > j->term)
        j->term = segment->term;
    return index > l->local_end ? append(j, index, e.revision, entry, error) : T4_OK;
}

/* The state after entry `index`, of the newest checkpoint or of the local log. */
static t4_status
newest_at(struct leadership *l, uint64_t index, struct newest *newest,
          struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);

    /* A log that starts after the checkpoint lacks the entry. */
    if (m->n_checkpoints > 0 && m->newest.index == index) {
        *newest = (struct newest){m->newest.revision, m->newest.time_ms, 0};
        return T4_OK;
    }
    return wal_replay(l->wal, index - 1, index, note_newest, newest, error);
}

/* --- reset -------------------------------------------------------------------------------------------- */

void
join_encode_reset(uint64_t now_ms, struct entry *e, int64_t revision, struct buffer *out)
{
    struct mutation m = {.space = SPACE_SYSTEM, .key = slice_str(COMPACTED_KEY)};
    struct buffer value = {0};

    CHECK(jump_lies_between(e->reset.base_revision, revision));
    e->kind = ENTRY_RESET;
    e->index = e->reset.base_index + 1;
    e->revision = e->compact_revision = revision;
    e->time_ms = now_ms > e->time_ms ? now_ms : e->time_ms;
    e->mutations = 1;
    buffer_append_varint(&value, (uint64_t)e->revision);
    m.value = buffer_slice(&value);
    entry_encode_head(out, e);
    entry_add(out, &m);
    buffer_free(&value);
}

static const char *
why_reset(const struct join *j)
{
    if (j->l->log_is_short)
        return "any writes that only the store's lost objects had are gone; revisions "
               "continue above all that may have been issued";
    if (j->is_alone)
        return "going on alone, because no member could vouch for its log: writes that "
               "only silent or damaged members have are lost; revisions continue above "
               "all that may have been issued";
    if (j->joint->was_ours)
        return "this directory's log may have lost its end (it is torn or damaged, or "
               "the disk went back to an earlier moment): writes it had acknowledged "
               "there and not uploaded are lost; revisions continue above all that it "
               "may have issued";
    return "took over from a server with asynchronous upload: writes it had acknowledged "
           "and not uploaded are lost; revisions continue above all that it may have "
           "issued";
}

static t4_status
append_reset(struct join *j, uint64_t tail_end, struct error *error)
{
    struct leadership *l = j->l;
    struct newest base = {l->revision, l->time_ms, 0}; /* of the chain's end ... */
    struct buffer entry = {0};
    struct entry e = {.term = j->term};
    struct jump jump = {JUMP_LOST_TAIL, .above = l->loss.revision};
    t4_status status = T4_OK;

    if (l->local_end > tail_end) /* ... or of our own tail above it */
        status = newest_at(l, l->local_end, &base, error);
    if (status != T4_OK)
        return status;
    e.time_ms = base.time_ms;
    e.reset.generation = ++j->generation;
    e.reset.base_index = l->local_end;
    e.reset.base_revision = base.revision;
    if (l->ids.data_format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task(j->is_alone ? ALONE_TASK : "reset");
    jump.known = base.revision;
    jump.had_voters = lock_has_former_voters(objectlog_lock(l->chain));
    join_encode_reset(l->options.now_ms(l->options.arg), &e, jump_revision(jump), &entry);
    /*
     * In a member's log alone, the entry would make that log the best one after a crash. The
     * others would then give up their tails without a word.
     */
    if (l->is_clustered)
        status = upload_with_reset(l, &e, buffer_slice(&entry), error);
    if (status == T4_OK) { /* first, because a restart would not report our own entry */
        report_jump(why_reset(j), &e);
        status = append(j, e.index, e.revision, buffer_slice(&entry), error);
    }
    if (status == T4_OK)
        status = flush_group(j, error);
    buffer_free(&entry);
    return status;
}

/* --- joining -------------------------------------------------------------------------------------------- */

/* Reconciles the lock's commit rule with ours, before we acknowledge anything. */
static t4_status
settle_rule(struct leadership *l, const struct previous_lock *j, struct error *error)
{
    bool all_uploaded = l->local_end <= l->uploaded;
    t4_status status;

    if (l->options.rule == RULE_OBJECT) {
        /* Entries acknowledged under LOCAL keep that rule until uploaded: see lead(). */
        if (all_uploaded || (j->rule == RULE_OBJECT && l->memory.rule == RULE_OBJECT))
            l->memory.rule = RULE_OBJECT;
        else
            l->memory.rule = RULE_LOCAL;
        return store_memory_write(l, error);
    }
    l->memory.rule = RULE_LOCAL;
    status = store_memory_write(l, error);
    if (status == T4_OK && j->rule != RULE_LOCAL)
        status = objectlog_change_rule(l->chain, RULE_LOCAL, error);
    return status;
}

/*
 * The built-in store is no safer than the synced log, so we upload nothing now. A full
 * disk must not prevent a start. The price is that a later loss of the log would go
 * unnoticed.
 */
static t4_status
settle_built_in(struct leadership *l, struct error *error)
{
    t4_status status;

    l->memory.rule = RULE_LOCAL;
    l->memory.incarnation = l->options.incarnation;
    status = store_memory_write(l, error);
    return status == T4_E_NOSPACE ? T4_OK : status;
}

static t4_status
settle(struct leadership *l, const struct previous_lock *joint, struct error *error)
{
    if (l->options.built_in)
        return settle_built_in(l, error);
    wal_set_object_frontier(l->wal, l->uploaded);
    return settle_rule(l, joint, error);
}

/*
 * True if we read the lost chain further than a checkpoint of the re-seeded one reaches,
 * and the entries that would show where they part have been collected.
 */
static bool
has_outrun_new_chain(const struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);

    return epoch_of(l->memory.place.next_slot) < epoch_of(m->archive.next_slot) &&
           !epoch_begins_at(m->archive.next_slot) &&
           l->memory.place.last_index > m->newest.index && l->local_end > m->newest.index;
}

/* True if the store was re-seeded since we last read it, from a state that our log contains. */
static bool
contains_seed(const struct leadership *l)
{
    const struct chain_floor *first = &objectlog_manifest(l->chain)->archive;

    if (!epoch_begins_at(first->next_slot) ||
        first->next_slot <= l->memory.place.next_slot || first->last_index > l->local_end)
        return false;
    if (first->last_index <= l->applied)
        return l->recovered_term >= first->term;
    return last_term(l) >= first->term;
}

/*
 * True if the local log contains the chain up to the newest checkpoint, and remembers no
 * better place. The leader of that checkpoint had this part, and so had all later ones.
 */
static bool
contains_checkpoint(const struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct checkpoint_object *c = &m->newest;
    /* A log that has lost its end no longer reaches the place that we remember. */
    bool knows_better = l->memory.place.next_slot >= c->place.next_slot &&
                        l->memory.place.last_index <= l->local_end;

    if (m->n_checkpoints == 0 || knows_better || c->index > l->local_end ||
        c->generation > l->ids.generation || has_outrun_new_chain(l) ||
        (l->is_clustered && c->generation < l->ids.generation))
        return false;
    /* A repaired log may begin right after the checkpoint, and have no entry to ask. */
    if (!l->is_clustered && l->log_begins == c->index + 1)
        return true;
    /* A re-seed from an older copy gives up applied entries, even within a generation. */
    if (c->index <= l->applied && !contains_seed(l))
        return true;
    return last_term(l) >= c->term;
}

/* True if the log once agreed with this chain beyond its present end. */
static bool
has_lost_its_end(const struct leadership *l)
{
    return l->memory.cluster_id == l->ids.cluster_id &&
           l->memory.lineage == l->ids.lineage &&
           l->memory.place.last_index > l->local_end;
}

/* The last place where our log and the chain are known to agree, or zeros. */
static struct chain_floor
known_place(const struct leadership *l)
{
    const struct chain_floor *first = &objectlog_manifest(l->chain)->archive;
    struct chain_floor place = {0};

    /* In a store restored from a snapshot, the first slot follows the checkpoint. */
    if (first->next_slot == 0 && first->last_index <= l->local_end)
        place = *first;
    if (l->memory.cluster_id == l->ids.cluster_id &&
        l->memory.lineage == l->ids.lineage &&
        l->memory.place.last_index <= l->local_end &&
        l->memory.place.last_index >= place.last_index)
        place = l->memory.place;
    if (!l->is_clustered && has_lost_its_end(l) && contains_checkpoint(l))
        place = objectlog_manifest(l->chain)->newest.place;
    if (contains_seed(l) && l->begun.next_slot < first->next_slot)
        return *first;
    /* `begun` reaches the memory only after the log has passed it. */
    return l->begun.last_index > place.last_index ? l->begun : place;
}

/*
 * Returns the first restore in place that the local log has not followed.  The index alone
 * cannot tell, because a deposed leader's tail may be longer.
 */
static const struct checkpoint_name *
missed_restore(const struct leadership *l)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    const struct checkpoint_name *c = manifest_restore_after(m, l->begun.last_index);

    while (c != NULL && l->local_end >= c->index && l->recovered_term >= c->term &&
           !wal_has(l->wal, c->index))
        c = manifest_restore_after(m, c->index);
    return c;
}

struct agreement {
    struct join *join;
    uint64_t limit, last; /* compare up to `limit`; the logs agree up to `last` */
    uint64_t end;         /* the entry before the restore */
    bool is_known;
};

/* A member also needs to know whether the cluster went on without its tail. */
static t4_status
look_for_jump(struct agreement *a, uint64_t index, struct t4_slice entry,
              struct error *error)
{
    struct join *j = a->join;
    struct byte_reader r = reader_of(entry);
    struct entry e;

    if (!is_member(j->l) || a->last >= j->l->local_end || index > a->end ||
        !entry_decode_head(&r, &e))
        return T4_E_CANCELLED;
    if (e.kind != ENTRY_RESET)
        return T4_OK;
    j->may_be_late = true;
    j->contradicted = must_explain(j->l, a->last + 1) ? a->last + 1 : 0;
    return j->contradicted != 0 ? explain_contradiction(j, &e, error) : T4_E_CANCELLED;
}

static t4_status
extend_agreement(void *arg, uint64_t index, struct t4_slice entry,
                 const struct segment *segment, struct error *error)
{
    struct agreement *a = arg;
    bool same = false;
    t4_status status;

    (void)segment;
    if (a->is_known)
        return look_for_jump(a, index, entry, error);
    status = index <= a->limit ? compare(a->join, index, entry, &same, error) : T4_OK;
    if (status != T4_OK)
        return status;
    a->last = same ? index : index > a->limit ? a->limit : index - 1;
    a->is_known = !same;
    return same ? T4_OK : look_for_jump(a, index, entry, error);
}

/* Calls `diverged` if the local log has entries that the chain before the restore lacks. */
static t4_status
check_before_restore(struct join *j, const struct chain_floor *place,
                     t4_status (*diverged)(struct join *, uint64_t keep, struct error *),
                     struct error *error)
{
    struct leadership *l = j->l;
    uint64_t end = missed_restore(l)->index - 1;
    struct agreement a = {j, end < l->local_end ? end : l->local_end, place->last_index,
                          end, false};
    struct objectlog_tail tail;
    t4_status status;

    objectlog_begin_at(l->chain, place);
    status = objectlog_read(l->chain, extend_agreement, &a, &tail, error);
    wal_reader_close(j->local);
    j->local = NULL;
    /* A member must have read as far as it wanted to. */
    if (status != T4_OK && (!a.is_known || (is_member(l) && status != T4_E_CANCELLED)))
        return status;
    return a.last < l->local_end ? diverged(j, a.last, error) : T4_OK;
}

/* Where a join starts. */
enum beginning {
    BEGIN_BY_LOG,        /* read the chain from *place on */
    BEGIN_BY_CHECKPOINT, /* the newest one, then the chain after it */
    BEGIN_RESTORED,      /* the same, after comparing our tail */
    BEGIN_UNPROVEN       /* the same, but our tail can no longer be compared */
};

static enum beginning
choose_beginning(const struct leadership *l, struct chain_floor *place)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    bool behind, clean, readable, base_is_gone;

    *place = known_place(l);
    if (m->n_checkpoints == 0)
        return BEGIN_BY_LOG;
    clean = place->last_index == l->local_end; /* no local entries past that place */
    behind = l->local_end < m->newest.index;
    readable = place->next_slot >= m->archive.next_slot &&
               place->last_index >= m->archive.last_index &&
               (is_member(l) || !behind || place->next_slot >= l->gap_end);
    if (missed_restore(l) != NULL && readable)
        return clean ? BEGIN_BY_CHECKPOINT : BEGIN_RESTORED;
    /* What is left of such a log is all in the checkpoint. */
    clean |= !l->is_clustered && has_lost_its_end(l) && behind;
    /* With a longer log, node/filling.c starts over once it misses a file of the base. */
    base_is_gone = l->base_index != 0 && !manifest_lists(m, l->base_term, l->base_index);
    if ((clean || is_member(l)) && behind &&
        (l->local_end == 0 || !readable || base_is_gone ||
         place->next_slot < l->gap_end || m->newest.index - l->local_end > FAR_BEHIND))
        return BEGIN_BY_CHECKPOINT;
    return readable ? BEGIN_BY_LOG : BEGIN_UNPROVEN;
}

static t4_status
look_at_entry(void *arg, uint64_t index, struct t4_slice entry,
              const struct segment *segment, struct error *error)
{
    struct join *j = arg;
    bool same = true;
    t4_status status = T4_OK;

    (void)segment;
    if (index <= j->l->local_end)
        status = compare(j, index, entry, &same, error);
    return status == T4_OK && !same ? refuse_tail(j, index - 1, error) : status;
}

/* A log that has lost its end may not reach back to the only place that is still known. */
static uint64_t
last_proven(const struct leadership *l, const struct chain_floor *place)
{
    uint64_t kept = l->log_begins > l->applied ? l->log_begins - 1 : l->applied;

    return !l->is_clustered && has_lost_its_end(l) && kept > place->last_index &&
                   kept < objectlog_manifest(l->chain)->newest.index
               ? kept
               : place->last_index;
}

/* A start that will be refused must not depose the leader. */
t4_status
check_tail(struct leadership *l, struct error *error)
{
    struct join j = {.l = l};
    struct chain_floor place;
    struct objectlog_tail tail;
    t4_status status;

    if (has_outrun_new_chain(l))
        return refuse_state(l, error);
    if (l->memory.rule == RULE_OBJECT || l->options.set.discard_divergent_tail ||
        l->local_end == 0)
        return T4_OK;
    switch (choose_beginning(l, &place)) {
    case BEGIN_BY_CHECKPOINT: return T4_OK;
    case BEGIN_RESTORED: return check_before_restore(&j, &place, refuse_tail, error);
    case BEGIN_UNPROVEN: return refuse_tail(&j, last_proven(l, &place), error);
    default: break;
    }
    objectlog_begin_at(l->chain, &place);
    status = objectlog_read(l->chain, look_at_entry, &j, &tail, error);
    wal_reader_close(j.local);
    if (status == T4_OK && l->local_end > tail.last_index && tail.foreign_fence)
        status = refuse_tail(&j, tail.last_index, error);
    return status;
}

/*
 * Starts from the newest checkpoint or, if it is damaged, from an older one that the
 * chain still continues. Returns the one used in *out.
 */
static t4_status
begin_from_checkpoint(struct join *j, struct checkpoint_object *out, struct error *error)
{
    struct leadership *l = j->l;
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct error other;
    t4_status status;

    *out = m->newest;
    l->tried_to_rebase = true;
    status = l->options.rebase(l->options.arg, out, error);
    /* All members need a restore's checkpoint at once, so wrong 404s would end them all. */
    if (l->is_clustered && j->had > 0 && checkpoint_is_restored(&m->checkpoint[0]))
        for (unsigned i = 0; i < RESTORED_TRIES && status == T4_E_CORRUPT; i++)
            if ((status = leadership_pause(l, RESTORED_PAUSE_NS, error)) == T4_OK)
                status = l->options.rebase(l->options.arg, out, error);
    for (uint32_t i = 1; i < m->n_checkpoints && status == T4_E_CORRUPT; i++) {
        char revision[24];

        if (checkpoint_is_restored(&m->checkpoint[i - 1]))
            break; /* an older one would undo the restore */
        if (objectlog_fetch_checkpoint(l->chain, &m->checkpoint[i], out, &other) !=
                T4_OK ||
            out->place.next_slot < m->archive.next_slot)
            continue;
        snprintf(revision, sizeof revision, "%" PRId64, out->revision);
        LOG_WARN("the newest checkpoint is damaged; beginning from an older one",
                 "reason", error->message, "revision", revision, NULL);
        status = l->options.rebase(l->options.arg, out, &other);
        if (status != T4_OK && status != T4_E_CORRUPT)
            *error = other;
    }
    return status;
}

/*
 * Starts from a checkpoint, changing the engine before the log. After a power failure the
 * next start then finds an engine ahead of its log, or a log without its base, but never
 * an unexplained hole.
 */
static t4_status
rebase(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    struct checkpoint_object *c = mem_alloc(sizeof *c);
    t4_status status = begin_from_checkpoint(j, c, error);

    if (status == T4_OK) {
        /* A server that crashed during its own restore has lost no entry. */
        if (c->index == j->had + 1 && missed_restore(l) != NULL)
            j->had = c->index;
        wal_skip(l->wal, c->index);
        l->local_end = c->index;
        l->revision = c->revision;
        l->compacted = c->compacted;
        l->time_ms = c->time_ms;
        j->rebased = true;
        l->begun = c->place;
        l->base_term = c->term;
        l->base_index = c->index;
        objectlog_begin_at(l->chain, &c->place);
    }
    mem_free(c);
    return status;
}

/* Gives up the entries that the store can no longer confirm. */
static t4_status
drop_unproven(struct join *j, uint64_t proven, struct error *error)
{
    const struct leadership *l = j->l;
    const struct lock_object *lock = objectlog_lock(l->chain);

    /* With synchronous upload, the checkpoint has whatever a single server acknowledged. */
    if (!is_member(l))
        return cut_tail(j, proven, l->memory.rule != RULE_OBJECT, error);
    if (l->options.set.discard_divergent_tail)
        return diverge(j, proven, error);
    for (uint32_t i = 0; i < lock->n_members && !lock_has_votes(lock); i++)
        if (cluster_same_directory(lock->member[i].incarnation, l->options.incarnation))
            return refuse_tail(j, proven, error); /* they may be committed */
    return l->applied < objectlog_manifest(l->chain)->newest.index
               ? T4_OK
               : refuse_tail(j, proven, error);
}

static t4_status
begin_reading(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    struct chain_floor place;
    enum beginning beginning = choose_beginning(l, &place);
    t4_status status = T4_OK;

    if (has_outrun_new_chain(l))
        return refuse_state(l, error);
    switch (beginning) {
    case BEGIN_BY_LOG: objectlog_begin_at(l->chain, &place); return T4_OK;
    case BEGIN_RESTORED: status = check_before_restore(j, &place, diverge, error); break;
    case BEGIN_UNPROVEN: status = drop_unproven(j, last_proven(l, &place), error); break;
    default: break;
    }
    /* After a jump of revisions, the checkpoint may lack them. */
    if (status == T4_OK && is_member(l) && l->local_end > place.last_index &&
        objectlog_manifest(l->chain)->generation > l->ids.generation &&
        beginning != BEGIN_RESTORED && wal_has(l->wal, place.last_index + 1)) {
        j->may_be_late = true;
        status = save_aside(j, place.last_index, error);
    }
    /* A watch must not read entries that were never compared with the chain. */
    if (status == T4_OK && is_member(l) && l->log_begins == 0)
        status = wal_cut(
            l->wal, place.last_index > l->applied ? place.last_index : l->applied, error);
    return status == T4_OK ? rebase(j, error) : status;
}

/* Replaces a lost engine. The newest checkpoint supplies everything before log_begins. */
static t4_status
replace_engine(struct join *j, struct error *error)
{
    struct leadership *l = j->l;
    const struct manifest_object *m = objectlog_manifest(l->chain);
    t4_status status;

    if (l->log_begins == 0 || j->rebased)
        return T4_OK;
    if (m->n_checkpoints == 0 || l->log_begins > m->newest.index + 1 ||
        l->local_end < m->newest.index) {
        error_set(
            error, T4_E_CORRUPT,
            "the storage engine of %s is missing, and its log begins at entry %" PRIu64
            ": the store %s has no checkpoint that reaches that entry",
            l->data_dir, l->log_begins, object_url(l->options.store));
        error_at(error, FILE_OP_READ, l->data_dir);
        error_cause(error, CAUSE_WRONG_DIRECTORY);
        return error_hint(error, "put the engine's folder back; or use an empty "
                                 "--data-dir to continue with what the store holds");
    }
    status = l->options.rebase(l->options.arg, &m->newest, error);
    if (status == T4_OK)
        l->log_begins = 0;
    return status;
}

/*
 * A new directory's log is about to get entries that are all in the store. Without this
 * record, a start after a crash would take them for writes that only this disk has.
 */
static t4_status
remember_origin(struct join *j, struct error *error)
{
    struct leadership *l = j->l;

    if (j->had > 0 || l->memory.rule != 0 || l->options.built_in ||
        objectlog_manifest(l->chain)->n_checkpoints == 0)
        return T4_OK;
    l->memory.rule = RULE_OBJECT;
    l->memory.place = l->begun;
    return acquire_note_counters(l, error);
}

/* Reads the chain into the local log; *tail is where it ends. */
static t4_status
read_chain(struct join *j, struct objectlog_tail *tail, struct error *error)
{
    struct leadership *l = j->l;
    t4_status status;

    *tail = (struct objectlog_tail){0};
    if (l->found == OBJECTLOG_EMPTY || l->found == OBJECTLOG_UNFINISHED)
        return T4_OK; /* the built-in store, before its first segment */
    if (objectlog_manifest(l->chain)->generation > j->generation)
        j->generation = objectlog_manifest(l->chain)->generation;
    status = begin_reading(j, error);
    if (status == T4_OK)
        status = remember_origin(j, error);
    if (status == T4_OK)
        status = objectlog_read(l->chain, on_entry, j, tail, error);
    if (status == T4_OK && j->contradicted != 0)
        status = refuse_tail(j, j->contradicted - 1, error);
    if (status == T4_OK)
        status = flush_group(j, error);
    if (status == T4_OK && l->local_end > tail->last_index && !is_member(l) &&
        (tail->foreign_fence || l->is_clustered))
        status = diverge(j, tail->last_index, error);
    /* Only a reader without a fence can be overtaken by a restore. */
    if (status == T4_OK && missed_restore(l) != NULL)
        status = restored_meanwhile(error);
    if (status == T4_OK && tail->last_index > 0 && !j->rebased &&
        (tail->segments == 0 ||
         tail->last_index == objectlog_manifest(l->chain)->newest.index)) {
        struct newest newest = {l->revision, l->time_ms, 0};

        status = newest_at(l, tail->last_index, &newest, error);
        l->revision = newest.revision;
        l->time_ms = newest.time_ms;
    }
    if (status == T4_OK)
        status = replace_engine(j, error);
    if (status == T4_OK)
        objectlog_place(l->chain, &l->memory.place);
    return status;
}

/*
 * True if the local log has every acknowledged write. We sync before uploading, so a
 * chain that is ahead of our own log means that the disk was rolled back. It may then
 * have lost other entries too.
 */
static bool
is_whole(const struct join *j, const struct previous_lock *joint,
         const struct objectlog_tail *tail)
{
    const struct leadership *l = j->l;

    if (!l->log_is_short &&
        (joint->rule != RULE_LOCAL ||
         (joint->released && joint->released_index == tail->last_index)))
        return true;
    return joint->was_ours && l->log_is_whole && tail->last_index <= j->had &&
           l->loss.index <= j->had;
}

/*
 * Uploads our tail before we acknowledge anything. It may hold a reset entry, from this
 * start or an earlier one, that the next leader must see. For the built-in store we wait
 * only in that case, because writes are refused until the reset is stored.
 */
static t4_status
upload_tail(struct leadership *l, struct error *error)
{
    struct newest end = {l->revision, l->time_ms, 0};
    t4_status status = T4_OK;

    if (l->options.built_in && l->local_end > l->uploaded)
        status = newest_at(l, l->local_end, &end, error);
    if (status != T4_OK || (l->options.built_in && !l->loss_accepted &&
                            !jump_lies_between(l->revision, end.revision)))
        return status;
    if (l->options.built_in)
        status = built_in_take(l, error);
    if (status == T4_E_BUSY) /* a full disk must not prevent a start */
        return T4_OK;
    if (status == T4_OK)
        status = upload_all(l, l->local_end, error);
    /* From now on the lock records the log's actual end, not the lost one. */
    objectlog_comes_to(l->chain, l->uploaded, l->revision);
    if (status == T4_OK && l->loss_accepted)
        status = objectlog_renew(l->chain, 0, error);
    return status;
}

static void
describe_join(const struct join *j, bool was_reset, struct leadership_acquired *out)
{
    *out = (struct leadership_acquired){.term = j->term,
                                        .generation = j->generation,
                                        .object_frontier = j->l->uploaded,
                                        .object_revision = j->l->revision,
                                        .place = j->l->memory.place,
                                        .gap_end = j->l->gap_end,
                                        .all_leases_full = was_reset};
}

t4_status
join_logs(struct leadership *l, const struct previous_lock *joint, uint64_t term,
          struct leadership_acquired *out, struct error *error)
{
    struct join j = {.l = l,
                     .joint = joint,
                     .had = l->local_end,
                     .term = term,
                     .generation = l->ids.generation};
    struct objectlog_tail tail;
    bool whole;
    t4_status status;

    status = follow_format(l, objectlog_lock(l->chain)->data_format, error);
    if (status != T4_OK)
        return status;
    l->revision = 1; /* of an empty store */
    l->compacted = -1;
    status = read_chain(&j, &tail, error);
    whole = is_whole(&j, joint, &tail);
    if (status == T4_OK && !whole)
        status = append_reset(&j, tail.last_index, error);
    if (status == T4_OK)
        status = start_log(&j, error);
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    if (status != T4_OK)
        return status;
    upload_from(l, tail.last_index);
    status = upload_tail(l, error);
    if (status != T4_OK)
        return status;
    l->memory.led_term = term;
    l->memory.joining = false;
    status = settle(l, joint, error);
    if (status == T4_OK && j.appended > 0) {
        char count[24];

        snprintf(count, sizeof count, "%" PRIu64, j.appended);
        LOG_INFO("the log was fetched from the object store", "entries", count, NULL);
    }
    l->ids.generation = j.generation;
    describe_join(&j, !whole, out);
    return status;
}

t4_status
join_unless_overtaken(struct leadership *l, uint64_t counter, t4_status status)
{
    if ((status == T4_E_INVALID || status == T4_E_CORRUPT) &&
        (objectlog_refresh_manifest(l->chain, &(struct error){0}) != T4_OK ||
         objectlog_manifest(l->chain)->counter != counter))
        return T4_E_UNAVAILABLE;
    return status;
}

t4_status
join_clustered(struct leadership *l, uint64_t term, struct leadership_acquired *out,
               struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct join j = {.l = l, .joint = &joint, .generation = l->ids.generation};
    uint64_t counter = m->counter;
    struct objectlog_tail tail = {0};
    t4_status status;

    /* Only an election raises a cluster's format, whatever this server was asked for. */
    l->ids.data_format = objectlog_lock(l->chain)->data_format;
    status = follow_format(l, l->ids.data_format, error);
    l->recovered_term = term > l->recovered_term ? term : l->recovered_term;
    j.term = m->term > l->recovered_term ? m->term : l->recovered_term;
    l->local_end = wal_last_index(l->wal);
    if (l->local_end <
        l->begun.last_index) /* a failed attempt got as far as wal_skip() */
        l->local_end = l->begun.last_index;
    j.had = l->local_end;
    if (is_member(l) && contains_checkpoint(l))
        l->memory.place = m->newest.place;
    l->revision = 1;
    l->compacted = -1;
    if (status == T4_OK)
        status = read_chain(&j, &tail, error);
    /* Without a fence, a lost segment looks like the end.  The checkpoint knows better. */
    if (status == T4_OK && m->counter == counter && l->local_end < m->newest.index &&
        l->gap_end <= tail.next_slot)
        l->gap_end = m->newest.place.next_slot;
    if (status != T4_OK)
        object_ahead_end(l->options.store);
    status = join_unless_overtaken(l, counter, status);
    /* Only a jump of revisions gives up committed entries. */
    if (status == T4_OK && !j.may_be_late)
        report_tail(&j, NEVER_ACKNOWLEDGED);
    metric_add(l->options.metrics, METRIC_ENTRIES_GIVEN_UP, (int64_t)j.saved.entries);
    report_tail(&j, "the cluster went on without this server; its divergent tail was cut "
                    "off, and may hold acknowledged writes");
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    out->term = j.term; /* entries of a newer leader may have raised it */
    if (status == T4_OK)
        status = wal_start(l->wal, j.generation, j.term, error);
    if (status != T4_OK)
        return status;
    upload_from(l, tail.last_index);
    l->ids.generation = j.generation;
    l->log_begins = 0;
    l->options.set.discard_divergent_tail = false; /* it applies to the start only */
    describe_join(&j, false, out);
    return T4_OK;
}

t4_status
join_more(struct leadership *l, struct leadership_acquired *a, struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    struct join j = {.l = l,
                     .joint = &joint,
                     .term = a->term,
                     .generation = a->generation,
                     .wal_started = true};
    struct objectlog_tail tail = {0};
    t4_status status;

    objectlog_begin_at(l->chain, &l->memory.place);
    status = objectlog_read(l->chain, on_entry, &j, &tail, error);
    if (status == T4_OK)
        status = flush_group(&j, error);
    if (status == T4_OK &&
        (j.contradicted != 0 ||
         manifest_restore_after(objectlog_manifest(l->chain), l->uploaded) != NULL))
        status = restored_meanwhile(error);
    if (status == T4_OK && (j.term != a->term || j.generation != a->generation))
        status = wal_start(l->wal, j.generation, j.term, error);
    report_tail(&j, NEVER_ACKNOWLEDGED);
    wal_reader_close(j.local);
    wal_group_free(&j.group);
    if (status != T4_OK) {
        object_ahead_end(l->options.store);
        return status;
    }
    objectlog_place(l->chain, &l->memory.place);
    upload_from(l, tail.last_index);
    l->ids.generation = j.generation;
    describe_join(&j, false, a);
    return T4_OK;
}

t4_status
join_begin_term(struct leadership *l, uint64_t term, bool alone,
                struct leadership_acquired *out, struct error *error)
{
    const struct previous_lock joint = {.rule = RULE_OBJECT};
    struct join j = {.l = l,
                     .joint = &joint,
                     .term = term,
                     .generation = l->ids.generation,
                     .is_alone = alone};
    bool jumps = alone || l->log_is_short;
    t4_status status;

    l->local_end = wal_last_index(l->wal);
    /* Invariants (3) and (4) of replication.h. */
    CHECK(l->memory.led_term == term && l->local_end >= l->uploaded);
    status = jumps ? append_reset(&j, l->uploaded, error) : T4_OK;
    wal_group_free(&j.group);
    if (status != T4_OK)
        return status;
    l->ids.generation = j.generation;
    l->options.set.accept_loss = false; /* it applies to the start only */
    describe_join(&j, jumps, out);
    return T4_OK;
}

/* --- a late fence ------------------------------------------------------------------- */

static t4_status
not_in_log(uint64_t index, struct error *error)
{
    return error_set(
        error, T4_E_EXISTS,
        "the object store has an entry %" PRIu64 " that the leader's log lacks", index);
}

static t4_status
expect_entry(void *arg, uint64_t index, struct t4_slice entry,
             const struct segment *segment, struct error *error)
{
    struct join *j = arg;
    bool same = false;
    t4_status status =
        index <= j->l->local_end ? compare(j, index, entry, &same, error) : T4_OK;

    (void)segment;
    if (status == T4_OK ? !same : error->cause == CAUSE_DIVERGENT_TAIL)
        return not_in_log(index, error);
    return status;
}

/* A checkpoint may cover entries that a jump has given up. Ours there have a later term. */
static bool
contradicts_checkpoint(struct leadership *l, const struct checkpoint_object *c)
{
    struct newest own = {c->revision, c->time_ms, 0};

    if (c->index > l->local_end)
        return true;
    if (wal_has(l->wal, c->index))
        wal_replay(l->wal, c->index - 1, c->index, note_newest, &own, &(struct error){0});
    return own.term > c->term;
}

t4_status
join_late(struct leadership *l, uint64_t term, struct leadership_acquired *out,
          struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct join j = {.l = l, .term = term, .generation = l->ids.generation};
    struct newest end = {.revision = 1};
    struct objectlog_tail tail;
    struct chain_floor place;
    t4_status status;

    if (m->n_checkpoints > 0 && contradicts_checkpoint(l, &m->newest))
        return not_in_log(m->newest.index, error);
    l->recovered_term = term;
    l->ids.data_format = objectlog_lock(l->chain)->data_format;
    if (contains_checkpoint(l))
        l->memory.place = m->newest.place;
    place = known_place(l);
    objectlog_begin_at(l->chain, &place);
    status = objectlog_read(l->chain, expect_entry, &j, &tail, error);
    wal_reader_close(j.local);
    if (status == T4_OK && tail.last_index < l->local_end &&
        !wal_has(l->wal, tail.last_index + 1))
        status =
            error_set(error, T4_E_UNAVAILABLE,
                      "the store's log ends at entry %" PRIu64
                      ", and this server's begins later; make another server the leader",
                      tail.last_index);
    if (status == T4_OK && tail.last_index > 0)
        status = newest_at(l, tail.last_index, &end, error);
    if (status != T4_OK) {
        object_ahead_end(l->options.store);
        return status;
    }
    l->revision = end.revision;
    l->time_ms = end.time_ms;
    l->compacted = -1;
    objectlog_place(l->chain, &l->memory.place);
    upload_from(l, tail.last_index);
    describe_join(&j, false, out);
    return T4_OK;
}
