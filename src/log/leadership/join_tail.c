/*
 * join_tail.c - saves, reports, refuses and cuts off a divergent tail.
 *
 * Our tail is *divergent* if the store has other entries there, or if another directory fenced
 * the chain before the tail was uploaded.  It is always saved before it is truncated.  If it was
 * acknowledged, that takes the user's request, or a cluster that has gone on without it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "log/leadership/join_int.h"
#include "log/leadership/voter.h"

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
    struct entry e;
    t4_status status;

    if (!entry_head(bytes, &e))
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

/* Forks use the same indexes, so the usual name may belong to an earlier tail. */
static void
name_saved_tail(struct join *j, uint64_t keep, uint64_t end, uint64_t last_ms)
{
    const struct leadership *l = j->l;
    struct env *env = l->options.env;
    char time[24] = "";

    for (int i = 0; i < 2; i++) {
        snprintf(j->saved.path, sizeof j->saved.path,
                 "%s/divergent-%" PRIu64 "-%" PRIu64 "%s.log", l->data_dir, keep + 1, end,
                 time);
        if (env->stat(env->state, j->saved.path, &(struct env_stat){0}, NULL) ==
            T4_E_NOTFOUND)
            return;
        snprintf(time, sizeof time, "-%" PRIu64, last_ms);
    }
}

/*
 * Saves the entries after `keep` to a file, each preceded by its u32 length. `t4 wal
 * export --file` reads it (cli/wal_command.c).
 */
static t4_status
save_entries(struct join *j, uint64_t keep, uint64_t end, struct error *error)
{
    struct leadership *l = j->l;
    struct env *env = l->options.env;
    struct tail_facts facts = {.env = env}, *f = &facts;
    char *path =
        env_path(l->data_dir, "divergent.tmp"); /* a part would pass for the whole */
    t4_status status;

    env->unlink(env->state, path, NULL);
    status = env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, &f->file, error);
    if (status == T4_OK)
        status = wal_replay(l->wal, keep, end, note_tail_entry, f, error);
    if (status == T4_OK)
        status = env->sync(env->state, f->file, error);
    if (f->file != NULL)
        env->close(env->state, f->file);
    name_saved_tail(j, keep, end, f->last_ms);
    if (status == T4_OK)
        status = env->rename(env->state, path, j->saved.path, error);
    if (status != T4_OK)
        env->unlink(env->state, path, NULL);
    mem_free(path);
    if (status == T4_OK)
        status = env->sync_dir(env->state, l->data_dir, error);
    buffer_free(&f->text);
    if (status == T4_OK) {
        j->saved.entries = end - keep;
        j->saved.first_revision = f->first_revision;
        j->saved.last_revision = f->last_revision;
        return T4_OK;
    }
    if (status == T4_E_NOSPACE)
        error_hint(error, "make room for a copy of this directory's log");
    return status;
}

t4_status
join_save_tail(struct join *j, uint64_t keep, struct error *error)
{
    return save_entries(j, keep, j->l->local_end, error);
}

void
join_report_tail(struct join *j, const char *message)
{
    struct saved_tail *t = &j->saved;
    char revisions[48];

    if (t->entries == 0)
        return;
    snprintf(revisions, sizeof revisions, "%" PRId64 "-%" PRId64, t->first_revision,
             t->last_revision);
    LOG_WARN(message, "entries", log_u64(t->entries).text, "saved", t->path, "revisions",
             revisions, "hint", "t4 wal export --file shows them", NULL);
    t->entries = 0;
}

void
join_report_given_up(struct join *j)
{
    metric_add(j->l->options.metrics, METRIC_ENTRIES_GIVEN_UP, (int64_t)j->saved.entries);
    join_report_tail(j, "the cluster went on without this server; its divergent tail was "
                        "cut off, and may hold acknowledged writes");
}

t4_status
leadership_save_tail(struct leadership *l, uint64_t keep, struct error *error)
{
    struct join j = {.l = l};
    t4_status status = save_entries(&j, keep, wal_last_index(l->wal), error);

    join_report_given_up(&j);
    return status;
}

t4_status
join_refuse_tail(struct join *j, uint64_t keep, struct error *error)
{
    struct leadership *l = j->l;
    struct tail_facts f = {0};
    t4_status status = wal_replay(l->wal, keep, l->local_end, note_tail_entry, &f, error);

    buffer_free(&f.text);
    /* After a trim, only the engine has the first of them. */
    if (status == T4_E_NOTFOUND && !wal_has(l->wal, keep + 1))
        return join_refuse_state(l, error);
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
        RECOVER_HINT
        "; to see those writes, run t4 wal export --data-dir=%s --from=%" PRIu64,
        l->data_dir, keep + 1);
}

t4_status
join_cut_tail(struct join *j, uint64_t keep, bool acknowledged, struct error *error)
{
    struct leadership *l = j->l;
    t4_status status;

    wal_reader_close(j->local);
    j->local = NULL;
    if (acknowledged && !l->options.set.discard_divergent_tail)
        return join_refuse_tail(j, keep, error);
    CHECK(!acknowledged || keep >= l->applied); /* that flag keeps the log unapplied */
    j->may_be_late |= keep < l->was_uploaded;
    status = join_save_tail(j, keep, error);
    if (status == T4_E_NOTFOUND && !wal_has(l->wal, keep + 1))
        return join_refuse_state(l, error);
    if (status != T4_OK)
        return status;
    if (acknowledged)
        join_report_tail(
            j, "a divergent tail of acknowledged writes was cut off, as requested");
    else if (!join_is_member(
                 l)) /* a repair's lock does not name the members that had it */
        join_report_tail(
            j, j->joint != NULL && j->joint->rule == RULE_LOCAL
                   ? "a divergent tail was cut off, and may hold acknowledged writes"
                   : NEVER_ACKNOWLEDGED);
    if (acknowledged || l->options.set.discard_divergent_tail)
        own_slots_forget(l->options.env, l->data_dir);
    status = wal_cut(l->wal, keep, error);
    l->local_end = keep;
    l->eras_end = 0;
    if (l->was_uploaded > keep)
        l->was_uploaded = keep;
    /* The entries that take these indexes next are neither uploaded nor committed. */
    if (l->recovered_frontier > keep)
        l->recovered_frontier = keep;
    wal_set_object_frontier(l->wal, l->recovered_frontier);
    j->wal_started = false;
    return status;
}

/* A member that has not applied them reports them later, once it knows why they differ. */
bool
join_tail_was_acknowledged(const struct leadership *l, uint64_t keep)
{
    /* That flag keeps the log unapplied. */
    bool was_committed =
        l->options.set.discard_divergent_tail && keep < l->recovered_frontier;

    return l->memory.rule != RULE_OBJECT || keep < l->applied ||
           (!l->is_clustered && (keep < l->was_uploaded || was_committed));
}

t4_status
join_diverge(struct join *j, uint64_t keep, struct error *error)
{
    return join_cut_tail(j, keep, join_tail_was_acknowledged(j->l, keep), error);
}

t4_status
join_refuse_state(const struct leadership *l, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the disk of %s holds acknowledged writes that the history in %s does not "
              "contain",
              l->data_dir, object_url(l->options.store));
    error_cause(error, CAUSE_DIVERGENT_TAIL);
    return error_hint(error, "%s; " RECOVER_HINT,
                      l->options.set.discard_divergent_tail
                          ? "they are not discarded, because they cannot be saved first"
                          : "the store went on from an older copy");
}
