/*
 * backup.c - what the servers do before a backup, and what they remember of it.
 *
 * Nobody tells us the schedule, so the next backup is expected within the longest recent gap.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/param.h>

#include "fleet/backups.h"
#include "fleet/catalog/catalog_int.h"

#define FLUSH_NS (10 * SECOND) /* for one database */
#define NAMES_BYTES 300
#define BACKUP_KEY "backup"
#define PERIOD_MS                                                                        \
    (8 * 24 * HOUR / MILLISECOND)           /* it covers a weekend, and a weekly job */
#define SLACK_MS (HOUR / MILLISECOND)       /* some backups take longer than others */
#define LEAST_GAP_MS (MINUTE / MILLISECOND) /* bounds what the role t4:backup can write */

struct backup_record {
    uint64_t last_ms;
    uint64_t period_ms;              /* when the present period began */
    uint64_t gap_ms, earlier_gap_ms; /* the longest in it, and in the one before; or 0 */
};

static uint64_t
time_in(const json_t *o, const char *name)
{
    int64_t ms = member_int(o, name);

    return ms > 0 && ms < INT64_C(1) << 50 ? (uint64_t)ms : 0;
}

/* A missing or invalid one has zeros. */
static t4_status
read_backup_record(struct catalog *c, struct backup_record *out, struct error *error)
{
    struct buffer text = {0};
    t4_status status = keys_get_plain(c, BACKUP_KEY, &text, error);
    json_t *o =
        text.len > 0 ? json_loadb((const char *)text.data, text.len, 0, NULL) : NULL;

    *out = (struct backup_record){time_in(o, "last"), time_in(o, "period"),
                                  time_in(o, "gap"), time_in(o, "earlier_gap")};
    json_decref(o);
    buffer_free(&text);
    return status;
}

/* One backup may fail.  Until a whole period has passed, the job may still be a weekly one. */
static struct backup_times
times_of(const struct backup_record *r)
{
    uint64_t gap_ms = r->gap_ms > r->earlier_gap_ms ? r->gap_ms : r->earlier_gap_ms;
    uint64_t allowed_ms = 2 * gap_ms + SLACK_MS;

    if (r->earlier_gap_ms == 0 && allowed_ms < PERIOD_MS)
        allowed_ms = PERIOD_MS;
    return (struct backup_times){r->last_ms,
                                 r->last_ms > 0 ? r->last_ms + allowed_ms : 0};
}

/* The server writes it in its own name, because the caller may not write any key. */
static t4_status
record_backup(struct catalog *c, struct error *error)
{
    uint64_t now = env_wall_ms(c->env), gap_ms;
    struct work own = {.catalog = c};
    struct backup_record r;
    struct buffer text = {0};
    t4_status status = read_backup_record(c, &r, error);

    if (status != T4_OK ||
        (now < r.last_ms + LEAST_GAP_MS && r.last_ms < now + LEAST_GAP_MS))
        return status;
    if (r.last_ms == 0 || r.last_ms > now) /* the first one, or a clock was wrong */
        r = (struct backup_record){.last_ms = now, .period_ms = now};
    /* A late one tells of an outage, so it must not teach us a long gap at once. */
    gap_ms = MIN(now, times_of(&r).overdue_ms) - r.last_ms;
    r.gap_ms = MAX(r.gap_ms, gap_ms);
    if (now >= r.period_ms + PERIOD_MS)
        r = (struct backup_record){.period_ms = now, .earlier_gap_ms = r.gap_ms};
    buffer_printf(&text,
                  "{\"last\":%" PRIu64 ",\"period\":%" PRIu64 ",\"gap\":%" PRIu64
                  ",\"earlier_gap\":%" PRIu64 "}",
                  now, r.period_ms, r.gap_ms, r.earlier_gap_ms);
    if ((status = keys_put_plain(&own, BACKUP_KEY, buffer_slice(&text))) != T4_OK)
        *error = own.error;
    buffer_free(&text);
    return status;
}

void
backup_show(struct work *w)
{
    struct backup_record r;

    if (read_backup_record(w->catalog, &r, &(struct error){0}) == T4_OK)
        member_set_int(w->out, "last_backup", (int64_t)r.last_ms);
}

void
backup_watch(struct catalog *c)
{
    struct response_header now;
    struct backup_record r;

    node_header(service_node(c->service), &now);
    if (now.revision == c->backup_revision ||
        read_backup_record(c, &r, &(struct error){0}) != T4_OK)
        return;
    c->backup_revision = now.revision;
    fleet_set_backup_times(c->fleet, times_of(&r));
}

struct flushing {
    struct catalog *catalog;
    struct buffer missed; /* names, for a warning */
};

/* A barrier would wait until its store works again. */
static bool
can_upload(struct service *s)
{
    struct node_status status;

    node_status(service_node(s), &status);
    return !status.leadership.degraded && status.loss.level != LOSS_OF_RECOVERY;
}

static void
flush_database(void *flushing, const struct fleet_view *view)
{
    struct flushing *f = flushing;
    struct service_request barrier = {
        .op = SERVICE_TXN, .object_durable = true, .encode = keys_encode_txn};
    struct failure_report failure;

    if (view->service != NULL && !f->catalog->is_stopping && can_upload(view->service)) {
        barrier.node.failure = &failure;
        barrier.deadline_ns = env_now_ns(f->catalog->env) + FLUSH_NS;
        service_submit_and_wait(view->service, &barrier);
        chain_free(&barrier.node.response);
        if (barrier.node.error == ETCD_OK)
            return;
    }
    if (view->state != FLEET_ASLEEP && f->missed.len < NAMES_BYTES)
        buffer_printf(&f->missed, " %s", view->name);
}

static void
note_open(void *names, const struct fleet_view *view)
{
    buffer_append(names, view->name, strlen(view->name) + 1);
}

/* A database is awake on all servers or on none, and a sleeper has everything in the bucket. */
static t4_status
flush_all(struct work *w)
{
    const char *url = fleet_store_url(w->catalog->fleet);
    struct flushing f = {w->catalog, {0}};
    struct buffer names = {0};
    t4_status status = keys_await_store(w);

    fleet_list(w->catalog->fleet, note_open, &names);
    for (size_t at = 0; status == T4_OK && at < names.len;
         at += strlen((char *)names.data + at) + 1)
        fleet_look(w->catalog->fleet, (char *)names.data + at, flush_database, &f);
    member_set(w->out, "url", json_stringn_nocheck(url, strcspn(url, "?")));
    if (f.missed.len > 0)
        member_set(w->out, "warning",
                   json_sprintf("the bucket may lack the newest writes of:%.*s%s",
                                SLICE_ARGS(buffer_slice(&f.missed)),
                                f.missed.len >= NAMES_BYTES ? " ..." : ""));
    buffer_free(&names);
    buffer_free(&f.missed);
    return status;
}

t4_status
backup_flush(struct work *w)
{
    return w->in.flush->saved ? record_backup(w->catalog, &w->error) : flush_all(w);
}
