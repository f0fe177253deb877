/*
 * sync.c - the sync thread.
 *
 * Under the commit rule OBJECT it does not publish. It notifies the store thread, which
 * publishes after uploading (lead.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/member_int.h"
#include "node/sync_int.h"

static void
roll_old_segment(struct sync *s)
{
    uint64_t now = core_now(s->core), age = s->core->options.wal.segment_age_ns;

    if (age == 0 || now - s->segment_began_ns < age)
        return;
    s->segment_began_ns = now;
    wal_roll(s->core->wal);
}

/*
 * Writes and syncs one group. NOSPACE leaves the log in a known state. The group has been
 * evaluated and can no longer be refused, so we retry until there is space or we stop.
 */
static t4_status
write_group(struct sync *s, struct log_group *g, struct error *error)
{
    struct wal *wal = s->core->wal;
    uint64_t synced;
    t4_status status;

    roll_old_segment(s);
    while ((status = wal_write(wal, &g->wal, error)) == T4_E_NOSPACE) {
        atomic_store(&s->limits->wal_full, true);
        limits_settle_space(s->limits);
        intake_resume(s->intake); /* on a full disk deletes go on */
        if (!log_buffer_pause(s->log_buffer) || wal_prepare(wal, NULL) == T4_E_IO)
            break;
    }
    if (status == T4_OK)
        status = wal_sync(wal, &synced, error);
    if (status == T4_OK)
        publication_synced(s->publication, g->after.index);
    return status;
}

/* Reports a durable group, and publishes it if the local disk is enough to commit. */
static void
tell(struct sync *s, struct log_group *g)
{
    struct leadership *leadership = s->core->leadership;
    struct published after = g->after;
    size_t bytes = g->bytes;

    log_buffer_done(s->log_buffer, g);
    intake_resume(s->intake);
    defer_begin();
    if (leadership == NULL || s->core->options.commit_rule == RULE_LOCAL)
        publication_advance(s->publication, after);
    if (leadership != NULL)
        leadership_synced(leadership, after.index, bytes);
    defer_end();
}

/* A mark says where the log ends: it helps recovery, and nothing depends on it. */
static t4_status
mark_end(struct sync *s, struct error *error)
{
    t4_status status = wal_mark(s->core->wal, error);

    return status == T4_E_NOSPACE ? T4_OK : status;
}

/* In a cluster, writes a group or a mark (NULL) only while our term lasts. */
static t4_status
write_in_term(struct sync *s, struct log_group *g, struct error *error)
{
    if (member_begin_write(s->core->member, g)) {
        t4_status status = g != NULL ? write_group(s, g, error) : mark_end(s, error);

        if (status != T4_OK)
            return status;
        member_end_write(s->core->member, g);
    } else if (g != NULL) {
        wal_release(s->core->wal, g->bytes);
    }
    if (g != NULL)
        log_buffer_done(s->log_buffer, g);
    intake_resume(s->intake);
    return T4_OK;
}

static void *
sync_main(void *arg)
{
    struct sync *s = arg;
    bool marked = true; /* a log that was just started says where it ends */
    enum log_event event = LOG_QUIET;
    t4_status status = T4_OK;
    struct error error;

    while (status == T4_OK && event != LOG_STOPPED) {
        struct log_group *g;

        event = log_buffer_take(s->log_buffer, !marked, &g);
        if (s->core->member != NULL) {
            marked = event != LOG_GROUP;
            status = write_in_term(s, marked ? NULL : g, &error);
        } else if (event == LOG_GROUP) {
            status = write_group(s, g, &error);
            if (status == T4_OK)
                tell(s, g);
            marked = false;
        } else if (!marked) {
            status = mark_end(s, &error);
            marked = true;
        }
    }
    if (status != T4_OK) {
        /* The file's state is unknown, so the process must exit. */
        error_wrap(&error, "cannot write the log");
        core_fatal(s->core, &error);
    }
    return NULL;
}

void
sync_start(struct sync *s)
{
    s->segment_began_ns = core_now(s->core);
    log_buffer_start(s->log_buffer);
    thread_start(&s->thread, "t4-sync", sync_main, s);
}

void
sync_stop(struct sync *s)
{
    log_buffer_stop(s->log_buffer);
    thread_join(&s->thread);
}
