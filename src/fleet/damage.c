/*
 * damage.c - decides whom a bad file stops, and lets a database start over from the store.
 *
 * An error that names no file never sets a directory aside.  If it is an I/O error, it may hide
 * a failed sync, and counts as one.
 *
 * A failed sync ends the node, and only a full recovery reads its files again.  Ending the
 * process as well protects the other databases from a bad disk.  But one bad file must not end
 * it again and again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/memory.h"
#include "fleet/fleet_int.h"
#include "log/objectlog/objectlog.h"
#include "log/replication/replication.h"

#define TEXT_BYTES (SETTING_PATH_MAX + 128)
#define ENDED_SERVER "ended-server"
#define BAD_FILE "bad-file"

static bool
failed_to_read(const struct error *error)
{
    return error->op == FILE_OP_OPEN || error->op == FILE_OP_READ;
}

/* True if it existed.  A marker need not be durable: it only has to outlive the process. */
static bool
leave_marker(const struct instance *i, const char *name)
{
    return env_create_empty_file(i->options.env, i->directory, name, ENV_EXCLUSIVE,
                                 nullptr) == T4_E_EXISTS;
}

bool
damage_ends_server(const struct fleet_database *d, const struct error *error)
{
    bool is_waking;

    if (error->status != T4_E_IO || error_is_shortage(error) ||
        error->cause == CAUSE_STORE ||
        (failed_to_read(error) && error_is_in(error, d->instance->directory)))
        return false;
    mutex_lock(&d->fleet->lock);
    is_waking = d->state == FLEET_WAKING;
    mutex_unlock(&d->fleet->lock);
    return !is_waking && !leave_marker(d->instance, ENDED_SERVER);
}

/* A volume that is full or read-only fails writes too, but a new directory would not help. */
static bool
failed_to_write(const struct error *error)
{
    return error->status == T4_E_IO && error->number == EIO && !failed_to_read(error);
}

bool
damage_is_in_directory(const struct fleet_database *d, const struct error *error)
{
    return error_is_in(error, d->instance->directory) && !error_is_shortage(error) &&
           (error->status == T4_E_CORRUPT || failed_to_write(error) ||
            (error->status == T4_E_IO && failed_to_read(error)));
}

void
damage_note(struct fleet_database *d, const struct error *error)
{
    char *log = env_path(d->instance->directory, "wal");

    if (damage_is_in_directory(d, error) &&
        (error_is_in(error, log) || failed_to_write(error))) {
        d->has_bad_file = true;
        leave_marker(d->instance, BAD_FILE);
    }
    mem_free(log);
}

bool
damage_is_noted(const struct fleet_database *d)
{
    return d->has_bad_file ||
           env_has_file(d->fleet->env, d->instance->directory, BAD_FILE);
}

void
damage_adapt_hint(struct error *error)
{
    if (error->cause == CAUSE_WRONG_DIRECTORY || error->cause == CAUSE_LOG_LOST ||
        error->cause == CAUSE_DIVERGENT_TAIL)
        error_hint(error, "the server's administrator must " RECOVER_HINT);
}

/* --- starting over ------------------------------------------------------------------ */

/* A leader has every committed entry.  But the lock's holder may have lost its disk since. */
static bool
is_led_by_peer(const struct instance *i, const struct lock_object *lock)
{
    for (const struct lock_member *m = lock->member; m < lock->member + lock->n_members;
         m++)
        if (cluster_same_directory(m->incarnation, lock->holder))
            return m->id != i->options.new_member_id &&
                   cluster_peer_leads(i->database->fleet, m->id, i->id);
    return false;
}

/* Unless it returns true, it gives the error a hint. */
static bool
has_writes_elsewhere(const struct instance *i, struct error *error)
{
    struct objectlog *log = objectlog_new(
        &(struct objectlog_options){.env = i->options.env,
                                    .store = i->store,
                                    .timeout_ns = i->options.lead.timeout_ns});
    t4_status status = objectlog_look_at_lock(log, &(struct error){0});
    const struct lock_object *lock = objectlog_lock(log);
    bool has = status == T4_OK &&
               (lock->released || (lock->rule == RULE_OBJECT && lock->n_members == 0) ||
                (i->database->fleet->cluster != NULL && is_led_by_peer(i, lock)));

    if (status != T4_OK)
        error_hint(error, "its lock cannot be read; check that the object store answers");
    else if (!has && lock->n_members > 0)
        error_hint(error, "this server repairs itself once another one leads the "
                          "database; if none can, " RECOVER_HINT);
    else if (!has)
        error_hint(error, "its newest writes may exist only on this disk, so the "
                          "server's administrator must " RECOVER_HINT);
    objectlog_close(log);
    return has;
}

/* Only one is kept, so that a bad disk does not fill up with copies. */
bool
damage_set_aside(struct fleet_database *d, struct error *error)
{
    const struct instance *i = d->instance;
    struct env *env = d->fleet->env;
    char aside[TEXT_BYTES], folder[TEXT_BYTES];
    struct error why = {0};
    struct env_stat st;

    ASSERT(i->node == NULL); /* invariant 6: nothing is written after the proof below */
    snprintf(aside, sizeof aside, "%s" DAMAGED_SUFFIX, i->directory);
    snprintf(folder, sizeof folder, "%s/db", d->fleet->options.set->place.data_dir);
    if (!has_writes_elsewhere(i, error))
        return false;
    if (env->stat(env->state, aside, &st, NULL) == T4_OK) {
        error_hint(
            error,
            "it was damaged before; the server's administrator must check the disk "
            "and delete %s, and then it is rebuilt from the object store",
            aside);
        return false;
    }
    /* If the whole disk fails, the directory is not to blame. */
    if (env->sync_dir(env->state, folder, &why) != T4_OK) {
        error_hint(error, "the server's administrator must check the disk");
        return false;
    }
    if (env->rename(env->state, i->directory, aside, &why) != T4_OK) {
        error_hint(error,
                   "the server's administrator must move %s away, and then it is rebuilt "
                   "from the object store",
                   i->directory);
        return false;
    }
    d->has_bad_file = false;
    if (env->sync_dir(env->state, folder, &why) != T4_OK) {
        *error = why;
        return false;
    }
    LOG_ERROR("the database's directory is damaged; rebuilding it from the object store",
              "reason", error->message, "saved", aside, "hint",
              "have the disk checked, and then delete the saved directory", NULL);
    return true;
}
