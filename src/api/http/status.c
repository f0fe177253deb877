/*
 * status.c - the page /status: who leads, how far the log has got, what a lost disk would lose.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/http/status.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/commit_rule.h"
#include "base/env/task.h"
#include "base/env/when.h"
#include "base/json_writer.h"
#include "base/report.h"
#include "node/cluster.h"
#include "node/restore.h"
#include "node/standby.h"
#include "plugin/object/place.h"
#include "service/conceal.h"
#include "service/member_health.h"
#include "service/service.h"
#include "service/stakes.h"

#define BAR 40 /* characters of a progress bar */

static const char *
state_of(const struct node_status *s, const struct node_health *h)
{
    if (!s->has_store)
        return "leading (no object store)";
    switch (s->leadership.state) {
    case LEADERSHIP_LEADING: return h->leads ? "leading" : "no leader";
    case LEADERSHIP_FOLLOWING: return "standby";
    case LEADERSHIP_DEPOSED: return "deposed";
    case LEADERSHIP_SEEKING: return "not leading yet";
    default: return "stopped";
    }
}

static void
store(struct report *r, const struct node_status *s, const char *rule)
{
    const struct leadership_view *v = &s->leadership;
    uint64_t entries =
        v->synced_index > v->object_index ? v->synced_index - v->object_index : 0;
    char seconds[32];

    if (v->url[0] != '\0')
        report_text(r, "object_store", "object store", v->url);
    report_bool(r, "built_in", "built-in store", s->store_is_built_in);
    report_bool(r, "store_lost", NULL, s->loss.level == LOSS_OF_RECOVERY);
    if (s->loss.level != LOSS_NONE)
        report_text(r, "store_loss", "lost in the store", s->loss.what);
    if (s->n_damaged_guests > 0)
        report_u64(r, "damaged_databases", "damaged databases", s->n_damaged_guests);
    if (s->disk_lasts_s > 0)
        report_u64(r, "disk_left_seconds", "disk full in, seconds", s->disk_lasts_s);
    if (rule == NULL) /* only the leader knows how far the store is */
        return;
    report_text(r, "commit_rule", NULL, rule);
    report_text(r, NULL, "acknowledged when", commit_rule_meaning(rule));
    report_i64(r, "durable_revision", "durable revision", v->object_revision);
    report_u64(r, "durable_index", "durable index", v->object_index);
    report_u64(r, "lag_entries", "lag, entries", entries);
    report_i64(r, "lag_revisions", "lag, revisions",
               entries > 0 && s->revision > v->object_revision
                   ? s->revision - v->object_revision
                   : 0);
    report_u64(r, "lag_bytes", "lag, bytes", v->waiting_bytes);
    snprintf(seconds, sizeof seconds, "%.1f", (double)v->waiting_ns / 1e9);
    report_u64(r, "lag_milliseconds", NULL, v->waiting_ns / 1000000);
    report_text(r, "lag_seconds", "lag, seconds", seconds);
    report_u64(r, "checkpoint_index", "checkpoint, index", s->checkpoint.index);
    report_i64(r, "checkpoint_revision", "checkpoint, revision", s->checkpoint.revision);
    report_u64(r, "checkpoint_runs", "checkpoint, parts", s->checkpoint.runs);
    report_u64(r, "checkpoint_bytes", "checkpoint, bytes", s->checkpoint.bytes);
    report_u64(r, "checkpoints_kept", "checkpoints kept", s->checkpoint.kept);
    report_u64(r, "archived_slots", "archived segments", s->checkpoint.archived);
    report_u64(r, "checkpoint_lag_bytes", "checkpoint lag, bytes",
               s->checkpoint.pending_bytes);
    snprintf(seconds, sizeof seconds, "%.1f", (double)s->checkpoint.recovery_ms / 1e3);
    report_u64(r, "recovery_milliseconds", NULL, s->checkpoint.recovery_ms);
    report_text(r, "recovery_seconds", "recovery, seconds", seconds);
    report_bool(r, "writes_paced", "writes slowed down", s->checkpoint.paces);
    if (s->checkpoint.failing)
        report_text(r, "checkpoint_reason", "checkpoints fail", s->checkpoint.why);
    report_bool(r, "degraded", "degraded", v->degraded);
    if (v->why[0] != '\0')
        report_text(r, "reason", "reason", v->why);
}

static void
other_site(struct report *r, struct service *service, bool is_monitor)
{
    struct node *node = service_node(service);
    struct standby_report v;
    char seconds[24];

    if (metric_get(node_metrics(node), METRIC_STANDBY_UNFENCED) != 0)
        report_bool(r, "old_primary_not_fenced", "old primary may accept writes", true);
    if (!node_standby_look(node, &v))
        return;
    snprintf(seconds, sizeof seconds, "%.1f", (double)v.lag_ms / 1e3);
    service_conceal_unless(service, is_monitor, v.problem);
    if (is_monitor && !service_limits(service)->is_guest)
        report_text(r, "standby_of", "standby of",
                    node_options_of(node)->standby->primary);
    if (v.leader[0] != '\0')
        report_text(r, "primary_leader", "primary's leader", v.leader);
    report_text(r, "copier", "copied by", v.name);
    report_u64(r, "standby_lag_milliseconds", NULL, v.lag_ms);
    report_text(r, "standby_lag_seconds", "standby lag, seconds", seconds);
    if (v.problem[0] != '\0')
        report_text(r, "standby_reason", NULL, v.problem);
}

static void
progress_bar(const struct hydration_view *v, char *out, size_t n)
{
    char bar[BAR + 1];
    size_t done = v->bytes > 0 ? v->bytes_done * BAR / v->bytes : 0;

    memset(bar, '.', BAR);
    memset(bar, '#', done < BAR ? done : BAR);
    bar[BAR] = '\0';
    snprintf(out, n, "[%s] %" PRIu64 " of %" PRIu64 " MiB", bar, v->bytes_done >> 20,
             v->bytes >> 20);
}

/* Reports progress in filling the disk from the initial checkpoint. */
static void
hydration(struct report *r, const struct hydration_view *v)
{
    char text[BAR + 64];

    report_bool(r, "hydrated", "download complete", v->complete);
    if (v->complete)
        return;
    progress_bar(v, text, sizeof text);
    report_u64(r, "hydration_percent", "download, percent",
               v->bytes > 0 ? v->bytes_done * 100 / v->bytes : 0);
    report_text(r, "hydration_progress", "download", text);
    report_u64(r, "hydration_bytes", NULL, v->bytes);
    report_u64(r, "hydration_done_bytes", NULL, v->bytes_done);
    report_u64(r, "hydration_fetched_bytes", NULL, v->fetched);
    report_u64(r, "hydration_milliseconds", NULL, v->elapsed_ns / 1000000);
    report_u64(r, "hydration_failed_units", NULL, v->failed);
    if (v->bytes_done > 0)
        report_u64(
            r, "hydration_seconds_left", "seconds left",
            (uint64_t)((double)v->elapsed_ns / 1e9 * (double)(v->bytes - v->bytes_done) /
                       (double)v->bytes_done));
    if (v->why[0] != '\0')
        report_text(r, "hydration_reason", "download, reason", v->why);
}

static void
restore(struct report *r, struct node *node)
{
    struct node_restore_view v;

    node_restore_look(node, &v);
    if (!v.is_running)
        return;
    report_text(r, "restore", "restore in progress",
                v.holds_writes ? "writes wait" : "writes continue");
    if (v.revision > 0)
        report_i64(r, "restore_revision", "restore, revision", v.revision);
}

static void
tasks(struct report *r, struct node *node)
{
    struct task_view task[TASKS_SHOWN];
    size_t n = task_list_look(node_tasks(node), task, TASKS_SHOWN);
    uint64_t now = env_now_ns(node_env(node));
    struct buffer list = {0};

    jw_array(&list, NULL);
    for (const struct task_view *t = task; t < task + n; t++) {
        char text[TASK_TEXT_BYTES], line[TASK_TEXT_BYTES + 40];

        task_describe(t, text);
        snprintf(line, sizeof line, "%s: %s", t->name, text);
        report_text(r, NULL, "working on", line);
        jw_object(&list, NULL);
        jw_text(&list, "method", t->name);
        jw_text(&list, "step", t->step);
        jw_text(&list, "unit", task_unit_name(t->unit));
        jw_unsigned(&list, "done", t->done);
        jw_unsigned(&list, "total", t->total);
        jw_unsigned(&list, "milliseconds", (now - t->began_ns) / 1000000);
        jw_object_end(&list);
    }
    jw_array_end(&list);
    if (n > 0)
        report_json(r, "tasks", buffer_slice(&list));
    buffer_free(&list);
}

/* Returns the commit rule, or NULL on a follower. */
static const char *
cluster(struct report *r, const struct service *service, bool is_monitor,
        const struct node_health *h)
{
    struct node_cluster_view v;

    node_cluster_look(service_node(service), &v);
    service_conceal_unless(service, is_monitor, v.why);
    report_text(r, "state", "state",
                h->leads         ? "leading"
                : h->leader != 0 ? "following"
                                 : "no leader");
    report_hex(r, "leader_id", "leader", h->leader);
    report_bool(r, "replica", "replica", v.is_replica);
    report_text(r, "elections", "elections", v.by_majority ? "majority" : "lock");
    if (v.by_majority)
        report_u64(r, "voters", "voters", v.n_voters);
    if (h->leads)
        report_u64(r, "sync_members", "servers that sync", v.n_members);
    if (v.why[0] != '\0')
        report_text(r, "cluster_reason", "cluster, reason", v.why);
    if (!h->leads)
        return NULL;
    return v.n_members > 0 ? "replicated" : "object";
}

static void
member(struct report *r, struct buffer *list, const struct member_health *m,
       const struct cluster_health *c)
{
    struct buffer line = {0};

    buffer_printf(&line, "%s: %s, %s", m->name, m->role, member_state_name(m->state));
    jw_object(list, NULL);
    jw_printf(list, "id", "%016" PRIx64, m->id);
    jw_text(list, "name", m->name);
    jw_text(list, "role", m->role);
    jw_bool(list, "reachable", m->state != MEMBER_UNREACHABLE);
    jw_text(list, "state", member_state_name(m->state));
    if (m->reason[0] != '\0') {
        buffer_printf(&line, " (%s)", m->reason);
        jw_text(list, "reason", m->reason);
    }
    if (c->knows_sync_set) {
        buffer_printf(&line, ", %s%s", m->is_syncing ? "" : "not ",
                      c->by_majority ? "a voter" : "confirming writes");
        jw_bool(list, "in_sync_set", m->is_syncing);
    }
    if (c->by_majority)
        jw_bool(list, "voter", m->is_syncing);
    if (m->lag >= 0) {
        buffer_printf(&line, ", lag %" PRId64, m->lag);
        jw_number(list, "lag", m->lag);
    }
    if (m->revision > 0)
        jw_number(list, "revision", m->revision);
    jw_object_end(list);
    buffer_append_u8(&line, '\0');
    report_text(r, NULL, "", (const char *)line.data);
    buffer_free(&line);
}

static void
members(struct report *r, const struct service *service)
{
    struct cluster_health c;
    struct buffer list = {0};

    service_cluster_health(service, &c);
    report_text(r, "members_summary", "members", c.summary);
    report_u64(r, "members_total", NULL, c.n);
    report_u64(r, "members_reachable", NULL, c.n_reachable);
    jw_array(&list, NULL);
    for (uint32_t i = 0; i < c.n; i++)
        member(r, &list, &c.member[i], &c);
    jw_array_end(&list);
    report_json(r, "members", buffer_slice(&list));
    buffer_free(&list);
}

static void
findings(struct report *r, const struct doctor_summary *found)
{
    struct buffer list = {0}, line = {0};

    jw_array(&list, NULL);
    for (size_t i = 0; i < found->n; i++) {
        jw_text(&list, NULL, found->check[i]);
        buffer_printf(&line, "%s%s", found->check[i],
                      i + 1 < found->n ? ", " : "; run t4 doctor");
    }
    jw_array_end(&list);
    buffer_append_u8(&line, '\0');
    report_json(r, "findings", buffer_slice(&list));
    if (found->n > 0)
        report_text(r, NULL, "needs attention", (const char *)line.data);
    buffer_free(&line);
    buffer_free(&list);
}

void
status_render(struct service *service, bool is_monitor, const char *database,
              const struct doctor_summary *found, uint64_t backup_ms, bool text,
              struct buffer *out)
{
    struct node *node = service_node(service);
    struct object_place place = object_place(node_options_of(node)->store);
    struct node_health health;
    struct report r = {0};
    struct node_status s;
    struct stakes stakes;
    char id[NODE_DATABASE_ID_BYTES];
    const char *rule;

    node_status(node, &s);
    service_conceal_status(service, is_monitor, &s);
    service_health(service, &health);
    service_conceal_unless(service, is_monitor, health.why);
    rule = s.leadership.rule == RULE_OBJECT ? "object" : "local";
    service_stakes(service, &stakes);
    report_text(&r, "version", "version", T4_VERSION);
    report_text(&r, "name", "name", s.name);
    if (database[0] != '\0')
        report_text(&r, "database", "database", database);
    report_text(&r, "branch", "branch", place.branch);
    if (place.outside_name != NULL && !service_limits(service)->is_guest) {
        report_text(&r, "outside_branch", "outside branch", place.outside_name);
        if (is_monitor)
            report_text(&r, "parent_store", "parent's store", place.parent_url);
    }
    node_database_id(node, id);
    report_text(&r, "database_id", NULL, id);
    report_hex(&r, "cluster_id", "cluster", s.cluster_id);
    report_hex(&r, "member_id", "member", s.member_id);
    if (node_is_clustered(node))
        rule = cluster(&r, service, is_monitor, &health);
    else
        report_text(&r, "state", "state", state_of(&s, &health));
    report_bool(&r, "ready", "ready", health.is_ready && !s.corrupt);
    if (health.why[0] != '\0')
        report_text(&r, "ready_reason", health.is_ready ? "but" : "because", health.why);
    else if (found->degraded[0] != '\0')
        report_text(&r, "ready_reason", "but", found->degraded);
    findings(&r, found);
    report_u64(&r, "data_format", "data format", s.data_format);
    report_u64(&r, "term", "term", s.term);
    report_i64(&r, "revision", "revision", s.revision);
    report_i64(&r, "compacted_revision", "compacted revision",
               s.compacted_revision > 0 ? s.compacted_revision : 0);
    report_u64(&r, "index", "index", s.index);
    if (node_is_clustered(node))
        members(&r, service);
    if (s.has_store) {
        report_bool(&r, "same_disk", NULL, place.shares_disk || s.store_is_built_in);
        store(&r, &s, node_is_standby(node) ? NULL : rule);
    }
    other_site(&r, service, is_monitor);
    if (backup_ms > 0) {
        char time[WHEN_BYTES];

        report_text(&r, "last_backup", "last backup", when_format(backup_ms, time));
    }
    if (s.began_from_checkpoint)
        hydration(&r, &s.hydration);
    restore(&r, node);
    tasks(&r, node);
    report_text(&r, "engine", "engine", s.engine_name);
    report_u64(&r, "engine_bytes", "engine, bytes", s.db_bytes);
    report_u64(&r, "engine_in_use_bytes", "engine, bytes in use", s.db_in_use_bytes);
    report_u64(&r, "engine_records", "engine, records", s.db_records);
    report_i64(&r, "quota_bytes", "quota, bytes", s.quota_bytes);
    report_u64(&r, "quota_used_bytes", "quota, bytes used", s.quota_used_bytes);
    report_u64(&r, "alarms", "alarms", s.n_alarms);
    report_bool(&r, "nospace", "NOSPACE alarm", s.nospace);
    report_bool(&r, "disk_full", "disk full", s.disk_full);
    report_text(&r, "at_stake", NULL, stakes.now);
    report_line(&r, stakes.now);
    report_end(&r);
    buffer_append_slice(out, buffer_slice(text ? &r.lines : &r.json));
    report_free(&r);
}
