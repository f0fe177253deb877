/*
 * kept_lock.c - the directory's record that the store's lock is still its own, <data>/kept-lock.
 *
 * With --start-without-store a server does not release its lock when it stops.  The lock has the
 * rule LOCAL, so only the operator can give it to another directory, and that one jumps its
 * revisions (I5, I10).  A stopped server thus has the same claim as a running one that is cut off.
 *
 * The record is written once the lock is ours, and removed before we release the lock or act on
 * any sign that it is gone.  Removing it needs no disk space.  It also expires when the directory
 * leads in a later term, because older releases do not know this file.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "base/log.h"
#include "format/text.h"
#include "log/leadership/leadership_int.h"

#define FILE_MAX 1024u

static const struct text_line kept_lines[] = {
    TEXT_LINE("incarnation", TEXT_ID, struct kept_lock, incarnation),
    TEXT_LINE("term", TEXT_NUMBER, struct kept_lock, term),
    TEXT_LINE("revision", TEXT_NUMBER, struct kept_lock, revision),
};
const struct text_record kept_lock_text = TEXT_RECORD("t4-kept-lock", 1, kept_lines);

/* Hosted databases and commands inherit the server's settings, but must give their locks back. */
bool
kept_lock_is_wanted(const struct leadership *l)
{
    const struct leadership_options *o = &l->options;

    return o->set.start_without_store && o->rule == RULE_LOCAL && !o->built_in &&
           o->hand_over == NULL && !o->yields && o->follow_ns == 0 &&
           object_folder(o->store).id == 0;
}

bool
kept_lock_is_valid(const struct leadership *l)
{
    return l->kept.term != 0 && l->kept.term >= l->stored.led_term &&
           l->kept.incarnation == l->options.incarnation;
}

bool
kept_lock_is_in_store(const struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    return l->found == OBJECTLOG_COMPLETE && turn_is_ours(l) && !lock->released &&
           lock->rule == RULE_LOCAL && lock->n_members == 0 && !lock_is_repaired(lock);
}

/* --- the file ----------------------------------------------------------------------- */

void
kept_lock_read(struct leadership *l)
{
    struct buffer text = {0};
    t4_status status = env_read_file(l->options.env, l->data_dir, KEPT_LOCK_FILE,
                                     FILE_MAX, &text, &(struct error){0});

    if (status != T4_OK ||
        text_decode(buffer_slice(&text), &kept_lock_text, &l->kept) != T4_OK)
        l->kept = (struct kept_lock){0};
    l->kept.may_exist = status != T4_E_NOTFOUND;
    buffer_free(&text);
}

static void
kept_text(void *kept, const struct env_stat *, struct buffer *out)
{
    text_encode(out, &kept_lock_text, kept);
}

/* A failure only makes the next start wait for the store, and kept_lock_tend() tries again. */
static void
write_record(struct leadership *l, uint64_t term, int64_t revision)
{
    struct kept_lock next = {l->options.incarnation, term, revision, .may_exist = true};
    struct error error = {0};

    ASSERT(kept_lock_is_wanted(l));
    l->kept.may_exist = true;
    if (env_replace_file(l->options.env, l->data_dir, KEPT_LOCK_FILE, kept_text, &next,
                         &error) == T4_OK) {
        l->kept = next;
    } else if (!l->kept.has_failed) {
        l->kept.has_failed = true;
        LOG_WARN("this server cannot restart without the object store for now", "reason",
                 error.message, NULL);
    }
}

t4_status
leadership_disown_lock(struct env *env, const char *data_dir, struct error *error)
{
    t4_status status = env_remove_file(env, data_dir, KEPT_LOCK_FILE, error);

    if (status == T4_OK)
        return env->sync_dir(env->state, data_dir, error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
kept_lock_drop(struct leadership *l, struct error *error)
{
    t4_status status = l->kept.may_exist
                           ? leadership_disown_lock(l->options.env, l->data_dir, error)
                           : T4_OK;

    l->kept = (struct kept_lock){.may_exist = status != T4_OK};
    return status;
}

void
kept_lock_forget(struct leadership *l)
{
    struct error error = {0};

    if (kept_lock_drop(l, &error) != T4_OK)
        LOG_ERROR("cannot record that this directory may have lost the store's lock",
                  "reason", error.message, "hint",
                  "remove --start-without-store before you start this server again",
                  NULL);
}

/* --- events ------------------------------------------------------------------------- */

static bool
has_usual_url(const struct leadership *l)
{
    return strcmp(l->stored.url, object_url(l->options.store)) == 0;
}

/* A mistyped URL says nothing about our lock. */
void
kept_lock_meet_store(struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    bool is_our_database = l->found != OBJECTLOG_EMPTY &&
                           lock->cluster_id == l->stored.cluster_id &&
                           lock->lineage == l->stored.lineage;

    if ((is_our_database || has_usual_url(l)) &&
        !(kept_lock_is_wanted(l) && kept_lock_is_in_store(l)))
        kept_lock_forget(l);
}

/* A failed request says nothing either, and neither does a full or failing disk. */
void
kept_lock_meet_end(struct leadership *l, t4_status status, const struct error *why)
{
    bool is_refusal =
        status == T4_E_INVALID || status == T4_E_CORRUPT || status == T4_E_UNSUPPORTED;

    if (status == T4_E_PRECONDITION ||
        (is_refusal && why->cause != CAUSE_STORE && has_usual_url(l)))
        kept_lock_forget(l);
}

void
kept_lock_extend(struct leadership *l, uint64_t term)
{
    if (kept_lock_is_valid(l))
        write_record(l, term, l->kept.revision);
}

void
kept_lock_tend(struct leadership *l)
{
    if (!kept_lock_is_wanted(l) || l->expects_restore)
        return;
    if (leadership_store_is_lost(l))
        kept_lock_forget(l);
    else if (!kept_lock_is_valid(l) && kept_lock_is_in_store(l))
        write_record(l, l->memory.led_term, l->revision);
}

void
leadership_release_at_stop(struct leadership *l)
{
    atomic_store(&l->must_release, true);
}
