/*
 * sync.c - the sync thread.
 *
 * Under the commit rule OBJECT it does not publish. It notifies the store thread, which
 * publishes after uploading (lead.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pace.h"
#include "base/memory.h"
#include "node/commit/gather_int.h"
#include "node/commit/sync_int.h"
#include "node/keeper/outage_int.h"
#include "node/member/member_int.h"

static void
roll_old_segment(struct sync *s, uint64_t now)
{
    const struct node_options *o = &s->core->options;
    uint64_t age = o->wal.segment_age_ns;

    if (age == 0 || now - s->segment_began_ns < age)
        return;
    s->segment_began_ns = now;
    /* Each segment takes its full size, and none can be deleted before it is uploaded. */
    if (!(o->wants_majority || o->lead.start_without_store) || !outage_is_known(s->core))
        wal_roll(s->core->wal);
}

/*
 * Returns true once the log's missing folder is back.  An exit would lose the last copy of the
 * data.  Returns false if we stop, or if the folder was not what is missing.
 */
static bool
await_folder(struct sync *s)
{
    bool has_waited = false;

    for (; limits_lacks_log(s->limits); has_waited = true) {
        core_stir(s->core); /* the keeper reports it, and refuses further writes */
        if (!log_buffer_pause(s->log_buffer))
            return false;
    }
    return has_waited;
}

static t4_status
write_to_folder(struct sync *s, struct log_group *g, struct error *error)
{
    t4_status status;

    do
        status = wal_write(s->core->wal, &g->wal, error);
    while (status == T4_E_NOTFOUND && await_folder(s));
    return status;
}

/*
 * Writes and syncs one group. NOSPACE leaves the log in a known state. The group has been
 * evaluated and can no longer be refused, so we retry until there is space or we stop.
 */
static t4_status
write_group(struct sync *s, struct log_group *g, struct error *error)
{
    struct wal *wal = s->core->wal;
    uint64_t began = core_now(s->core);
    t4_status status;

    core_note_write(s->core);
    roll_old_segment(s, began);
    while ((status = write_to_folder(s, g, error)) == T4_E_NOSPACE) {
        atomic_store(&s->limits->wal_full, true);
        limits_settle_space(s->limits);
        intake_resume(s->intake); /* on a full disk deletes go on */
        if (!log_buffer_pause(s->log_buffer) || wal_prepare(wal, NULL) == T4_E_IO)
            break;
    }
    if (status == T4_OK)
        status = limits_sync_log(s->limits, error);
    if (status == T4_OK)
        publication_synced(s->publication, g->after.index);
    s->took_ns = core_now(s->core) - began;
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
write_in_term(struct sync *s, struct log_group *g, bool *leads, struct error *error)
{
    member_announce_write(s->core->member, g);
    defer_begin(); /* so that the group goes to the peers without the member's lock */
    *leads = member_begin_write(s->core->member, g);
    defer_end();
    if (!*leads)
        return T4_OK;
    return g != NULL ? write_group(s, g, error) : mark_end(s, error);
}

static void
tell_member(struct sync *s, struct log_group *g, bool was_written)
{
    defer_begin();
    if (was_written)
        member_end_write(s->core->member, g);
    else if (g != NULL)
        wal_release(s->core->wal, g->bytes);
    if (g != NULL)
        log_buffer_done(s->log_buffer, g);
    intake_resume(s->intake);
    defer_end();
}

static t4_status
zero_ahead(struct sync *s, struct error *error)
{
    struct member *member = s->core->member;
    t4_status status;

    if (member != NULL && !member_begin_write(member, NULL))
        return T4_OK;
    status = wal_zero_ahead(s->core->wal, error);
    if (member != NULL && status == T4_OK)
        member_end_write(member, NULL);
    return status;
}

/* The file's state is unknown, so the process must exit. */
static void
fail(struct sync *s, struct error *error)
{
    error_wrap(error, "cannot write the log");
    core_fatal(s->core, error);
}

static uint64_t
gather_ns(const struct sync *s)
{
    return gather_writes_ns(s->log_buffer->writers, s->took_ns,
                            s->core->options.database.commit_delay_ns);
}

static void *
sync_main(void *arg)
{
    struct sync *s = arg;
    bool marked = true; /* a log that was just started says where it ends */
    enum log_event event = LOG_QUIET;
    struct pace pace = {0};
    t4_status status = T4_OK;
    struct error error;

    while (status == T4_OK && event != LOG_STOPPED) {
        struct log_group *g;

        event = log_buffer_take(s->log_buffer, gather_ns(s), !marked, &g);
        limits_wait_for_disk(s->limits, DISK_WAITER_LOG, true);
        if (event == LOG_GROUP)
            pace_note(&pace, g->wal.entries);
        if (s->core->member != NULL) {
            bool leads;

            marked = event != LOG_GROUP;
            status = write_in_term(s, marked ? NULL : g, &leads, &error);
            if (status == T4_OK)
                tell_member(s, marked ? NULL : g, leads);
        } else if (event == LOG_GROUP) {
            status = write_group(s, g, &error);
            if (status == T4_OK)
                tell(s, g);
            marked = false;
        } else if (!marked) {
            status = mark_end(s, &error);
            marked = true;
        }
        if (status == T4_OK && event == LOG_GROUP && wal_wants_zeros(s->core->wal))
            status = zero_ahead(s, &error);
        limits_wait_for_disk(s->limits, DISK_WAITER_LOG, false);
    }
    if (status != T4_OK)
        fail(s, &error);
    return NULL;
}

/* Commits a group on the thread that has evaluated it, if that thread can wait. */
static t4_status
commit_here(struct sync *s)
{
    bool is_member = s->core->member != NULL, leads = false;
    struct log_group *g;
    struct error error;
    t4_status status;

    if (!defer_step_out())
        return T4_OK;
    g = log_buffer_take_borrowed(s->log_buffer);
    limits_wait_for_disk(s->limits, DISK_WAITER_LOG, true);
    status = is_member ? write_in_term(s, g, &leads, &error) : write_group(s, g, &error);
    limits_wait_for_disk(s->limits, DISK_WAITER_LOG, false);
    if (status != T4_OK)
        fail(s, &error);
    defer_step_in();
    if (status == T4_OK && is_member)
        tell_member(s, g, leads);
    else if (status == T4_OK)
        tell(s, g);
    return status;
}

/*
 * Runs after a batch of requests. Waking the sync thread costs more than a small write, but
 * only that thread can write zeros ahead after the responses have left.
 */
static void
commit(struct deferred *d)
{
    struct sync *s = container_of(d, struct sync, commit);

    if (!wal_wants_zeros(s->core->wal) && log_buffer_borrow(s->log_buffer))
        log_buffer_give_back(s->log_buffer, commit_here(s) != T4_OK);
    else if (log_buffer_expects_many(s->log_buffer))
        defer_report_slack(gather_ns(s) / 4);
    intake_kick(s->intake);
}

void
sync_init(struct sync *s)
{
    s->commit.run = commit;
    s->intake->commit = &s->commit;
}

void
sync_start(struct sync *s)
{
    s->segment_began_ns = core_now(s->core);
    s->log_buffer->quiet_ns = core_quiet_ns(s->core);
    log_buffer_start(s->log_buffer);
    thread_start(&s->thread, "t4-sync", sync_main, s);
}

void
sync_stop(struct sync *s)
{
    log_buffer_stop(s->log_buffer);
    thread_join(&s->thread);
}
