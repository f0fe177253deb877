/*
 * succession.c - a data directory steps aside for an era that an operator has begun without it.
 *
 * An example: a disk has the entries up to 45, and is away while t4 recover continues from entry 40.
 * When it returns, its log no longer fits the store's.  The store has an era that the disk lacks, and
 * the disk has begun none of its own, so the operator has decided already.  The server moves the
 * database's files into a folder, and starts as on an empty disk.  If the disk has given up writes
 * too, nobody has chosen between the two, and the server keeps refusing.
 *
 * The folder is a whole data directory, so t4 recover can still choose it.  Its first name marks
 * the decision, so a start after a crash finishes the move.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/copies.h"
#include "log/objectlog/objectlog.h"
#include "node/core/core_int.h"

#define UNFINISHED "replaced-new"

constexpr uint32_t DECISIONS = ERA_BIT(ERA_RECOVERY) | ERAS_OF_NEW_STORE;

/* --- deciding ----------------------------------------------------------------------- */

/* Returns false if damage may hide some. */
static bool
read_own_eras(struct core *c, struct era_list *out)
{
    char *dir = env_path(c->data_dir, "wal");
    struct wal_inspection found = {};
    t4_status status;

    core_recall_eras(c, out);
    status = wal_inspect_above(c->options.env, dir, 0, eras_note_entry, nullptr, out,
                               &found, &(struct error){});
    mem_free(dir);
    return status == T4_OK && found.damaged == 0;
}

static struct copy_comparison
compare_eras(const struct era_list *a, const struct era_list *b)
{
    return copies_compare(
        &(struct copy_summary){a, .last_index = eras_newest(a)->after + 1},
        &(struct copy_summary){b, .last_index = eras_newest(b)->after + 1});
}

static bool
is_succeeded_by(struct core *c, const struct lock_object *lock,
                const struct manifest_object *m)
{
    struct leadership_recollection memory;
    struct era_list own;
    bool is_intact = read_own_eras(c, &own);
    struct copy_comparison since;

    if (m->cluster_id != c->identity.cluster_id || m->lineage != c->identity.lineage ||
        own.n == 0 || m->eras.n == 0 ||
        leadership_recall(c->options.env, c->data_dir, &memory, &(struct error){}) !=
            T4_OK)
        return false;
    since = compare_eras(&own, &m->eras);
    if ((since.other_causes & DECISIONS) == 0 ||
        (compare_eras(&m->eras, &own).other_causes & ERAS_WITH_LOSS) != 0)
        return false;
    /* It has read the store beyond the fork, so the damage may hide that very era. */
    if (!is_intact && memory.place.last_index > since.other_next->after &&
        memory.place.term > since.other_next->after_term)
        return false;
    /*
     * Another URL may be a mistake, and lead to a copy that replaces nothing.  And only a backup
     * lowers the counters, so otherwise this directory is the witness of a rollback (I16).
     */
    return strcmp(memory.url, object_url(c->options.store)) == 0 &&
           ((since.other_causes & ERA_BIT(ERA_BACKUP)) != 0 ||
            (lock->counter >= memory.lock_counter &&
             m->counter >= memory.manifest_counter));
}

bool
succession_accept(struct core *c, const struct error *refusal)
{
    const struct node_options *o = &c->options;
    char *folder = env_path(c->data_dir, UNFINISHED);
    struct objectlog *log = nullptr;
    struct error error = {};
    bool accepts =
        c->leadership != nullptr && !o->store_is_built_in &&
        (refusal->cause == CAUSE_DIVERGENT_TAIL || refusal->cause == CAUSE_LOG_LOST ||
         refusal->cause == CAUSE_WRONG_DIRECTORY ||
         (refusal->status == T4_E_CORRUPT && error_is_in(refusal, c->data_dir))) &&
        objectlog_open(&(struct objectlog_options){.env = o->env,
                                                   .store = o->store,
                                                   .timeout_ns = o->lead.timeout_ns,
                                                   .use = o->standby != nullptr
                                                              ? USE_FOLLOW
                                                              : USE_WRITE},
                       &log, &(enum objectlog_found){}, &error) == T4_OK &&
        is_succeeded_by(c, objectlog_lock(log), objectlog_manifest(log)) &&
        o->env->mkdir(o->env->state, folder, &error) == T4_OK;

    if (accepts)
        LOG_WARN("a recovery has gone on without this data directory", "reason",
                 refusal->message, nullptr);
    objectlog_close(log);
    mem_free(folder);
    return accepts;
}

/* --- moving ------------------------------------------------------------------------- */

static t4_status
move_files(struct env *env, const char *data_dir, const char *folder, struct error *error)
{
    /* The others are the server's, or those of the databases that it hosts. */
    static const char *const names[] = {
        "wal",         "engine",     "eras",         "forgotten",      "kept-lock",
        "store-slots", "store-loss", "store-memory", "store-refused",  "log-incomplete",
        "log-new",     "log-behind", "latecomer",    "engine-damaged", "keep-engine",
        "incoming",    "diverged",   "place",        "identity"};
    t4_status status = env->sync_dir(env->state, data_dir, error);

    for (size_t i = 0; i < sizeof names / sizeof names[0] && status == T4_OK; i++) {
        char *from = env_path(data_dir, names[i]), *to = env_path(folder, names[i]);

        status = env->rename(env->state, from, to, error);
        status = status == T4_E_NOTFOUND ? T4_OK : status;
        mem_free(from);
        mem_free(to);
    }
    if (status == T4_OK)
        status = env->sync_dir(env->state, folder, error);
    return status == T4_OK ? env->sync_dir(env->state, data_dir, error) : status;
}

t4_status
succession_finish(struct core *c, struct error *error)
{
    struct env *env = c->options.env;
    char name[40], *folder = env_path(c->data_dir, UNFINISHED), *saved;
    t4_status status = T4_OK;

    snprintf(name, sizeof name, "replaced-%" PRIu64, env_wall_ms(env));
    saved = env_path(c->data_dir, name);
    if (env->stat(env->state, folder, &(struct env_stat){}, nullptr) == T4_OK &&
        (status = move_files(env, c->data_dir, folder, error)) == T4_OK &&
        (status = env->rename(env->state, folder, saved, error)) == T4_OK &&
        (status = env->sync_dir(env->state, c->data_dir, error)) == T4_OK)
        LOG_WARN("set the old data aside; loading the database from the object store",
                 "saved", saved, "hint",
                 "t4 wal export --data-dir shows the writes in that folder; delete it "
                 "when you are sure that you do not need them",
                 nullptr);
    mem_free(folder);
    mem_free(saved);
    return status;
}
