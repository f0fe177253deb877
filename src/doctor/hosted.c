/*
 * hosted.c - the checks of a server's tenants and live branches.
 *
 * They use what the catalog and the table of open databases know, so they wake none.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/parse.h"
#include "doctor/doctor_int.h"
#include "fleet/metrics.h"
#include "fleet/sleepers.h"
#include "fleet/tenant.h"
#include "format/unreadable.h"
#include "node/cluster.h"
#include "service/forward.h"

#define MEBIBYTE (INT64_C(1) << 20)
#define QUOTA_MAX (INT64_C(1) << 50)

struct suspect {
    enum check_id check;
    int64_t percent, quota_bytes;
    char name[FLEET_NAME_BYTES];
};

struct suspects {
    struct fleet *fleet;
    struct buffer list; /* struct suspect */
    bool has_catalog, has_protected;
};

static const char *const problem_texts[N_HEALTH_CHECKS] = {
    [FOUND_DATABASE_DAMAGED] = "has lost objects in the store",
    [FOUND_DATABASE_FAILED] = "has failed",
    [FOUND_DATABASE_LEADERLESS] = "has no leader",
    [FOUND_DATABASE_CORRUPT] = "has a corruption alarm, and refuses writes",
    [FOUND_DATABASE_FULL] = "has run out of space, and refuses puts",
    [FOUND_DATABASE_LOCKED] =
        "refuses all clients, because its authentication is required but off",
    [FOUND_DATABASE_UPLOADS] = "cannot upload",
    [FOUND_DATABASE_ALONE] = "has no follower, so each commit costs a store request",
    [FOUND_DATABASE_NEARLY_FULL] = "is nearly full",
    [FOUND_DATABASE_UNPROTECTED] = "does not require authentication"};

/* `h` is NULL unless the problem is about the quota. */
static void
add_suspect(struct suspects *all, enum check_id check, const char *name,
            const struct tenant_health *h)
{
    struct suspect s = {.check = check};

    if (h != NULL) {
        s.percent = (int64_t)(100 * h->quota_share);
        s.quota_bytes = h->quota_bytes;
    }
    snprintf(s.name, sizeof s.name, "%s", name);
    buffer_append(&all->list, &s, sizeof s);
}

static void
examine_tenant(void *all, const char *name, const struct tenant_health *h)
{
    if (h->has[TENANT_MISSING_DATA])
        add_suspect(all, FOUND_DATABASE_DAMAGED, name, NULL);
    if (h->has_failed)
        add_suspect(all, FOUND_DATABASE_FAILED, name, NULL);
    if (h->has[TENANT_CORRUPT])
        add_suspect(all, FOUND_DATABASE_CORRUPT, name, NULL);
    if (h->has[TENANT_NO_SPACE])
        add_suspect(all, FOUND_DATABASE_FULL, name, h);
    else if (h->quota_share > health_checks[FOUND_DATABASE_NEARLY_FULL].limit)
        add_suspect(all, FOUND_DATABASE_NEARLY_FULL, name, h);
    if (h->has[TENANT_LOCKED])
        add_suspect(all, FOUND_DATABASE_LOCKED, name, nullptr);
    if (h->is_unprotected)
        add_suspect(all, FOUND_DATABASE_UNPROTECTED, name, NULL);
    else
        ((struct suspects *)all)->has_protected = true;
}

static void
add_failed_branch(void *all, const struct fleet_view *v)
{
    add_suspect(all, FOUND_DATABASE_FAILED, v->name, NULL);
}

static void
examine_open(void *arg, const struct fleet_view *v)
{
    struct suspects *all = arg;
    struct open_troubles t;

    if (v->state == FLEET_WAKING && fleet_wakes_without_leader(all->fleet, v->name, NULL))
        add_suspect(all, FOUND_DATABASE_LEADERLESS, v->name, NULL);
    if (v->service == NULL)
        return;
    t = fleet_troubles_of(service_node(v->service));
    /* A database has no leader for a moment when its lead returns to a restarted server. */
    if (t.no_leader && (!node_is_clustered(service_node(v->service)) ||
                        service_is_leaderless(v->service)))
        add_suspect(all, FOUND_DATABASE_LEADERLESS, v->name, NULL);
    if (t.no_space && !all->has_catalog)
        add_suspect(all, FOUND_DATABASE_FULL, v->name, NULL);
    if (t.store_fails)
        add_suspect(all, FOUND_DATABASE_UPLOADS, v->name, NULL);
    if (t.bucket_commits && all->has_catalog)
        add_suspect(all, FOUND_DATABASE_ALONE, v->name, NULL);
}

static int
worst_suspect_first(const void *x, const void *y)
{
    const struct suspect *a = x, *b = y;

    if (a->check != b->check)
        return a->check < b->check ? -1 : 1;
    if (a->percent != b->percent)
        return a->percent > b->percent ? -1 : 1;
    return strcmp(a->name, b->name);
}

/* Twice what it has or uses, in whole mebibytes. */
static void
suggest_quota(json_t *f, const struct suspect *s)
{
    double wanted =
        (double)s->quota_bytes * (s->percent > 150 ? (double)s->percent / 50 : 2);
    int64_t bytes = wanted < (double)QUOTA_MAX ? (int64_t)wanted : QUOTA_MAX;
    char size[48];

    value_format_size((bytes + MEBIBYTE - 1) / MEBIBYTE * MEBIBYTE, size, sizeof size);
    finding_command(f, "t4 database set %s --quota=%s", s->name, size);
}

static void
suggest_for_tenant(json_t *f, const struct suspect *s)
{
    if (s->percent > 50)
        suggest_quota(f, s);
    else if (s->check == FOUND_DATABASE_FULL || s->check == FOUND_DATABASE_CORRUPT)
        finding_command(f, "t4 database set %s --disarm", s->name);
    else if (s->check == FOUND_DATABASE_UNPROTECTED)
        finding_command(f, "t4 database set %s --no-auth=false", s->name);
    else if (s->check == FOUND_DATABASE_LOCKED)
        finding_command(f, "t4 database set %s --no-auth", s->name);
    else if (s->check == FOUND_DATABASE_DAMAGED)
        finding_command(f, "t4 recover");
    else
        finding_command(f, "t4 database %s %s",
                        s->check == FOUND_DATABASE_FAILED ? "wake" : "show",
                        member_text(f, "database"));
}

static void
copy_failure(void *error, const struct fleet_view *v)
{
    if (v->failure != NULL || v->last_failure != NULL)
        error_set(error, T4_E_IO, "%s",
                  v->failure != NULL ? v->failure->message : v->last_failure);
}

static void
report_suspect(struct exam *e, struct fleet *fleet, const struct suspect *s)
{
    struct error failure = {0};
    char share[64] = "";
    json_t *f;

    if (s->check == FOUND_DATABASE_FAILED)
        fleet_look(fleet, s->name, copy_failure, &failure);
    else if (s->check == FOUND_DATABASE_LEADERLESS)
        fleet_wakes_without_leader(fleet, s->name, &failure);
    if (s->percent > 0)
        snprintf(share, sizeof share, " It uses %" PRId64 " %% of its quota.",
                 s->percent);
    f = finding_add(e, s->check, failure.message, "The %s %s %s.%s",
                    fleet_has_catalog(fleet) ? "database" : "branch", s->name,
                    problem_texts[s->check], share);
    finding_about(f, s->name, s->percent);
    if (!fleet_has_catalog(fleet)) {
        finding_command(f, "t4 doctor --branch=%s", s->name);
        return;
    }
    member_set(f, "database", doctor_string(slice_of(s->name, strcspn(s->name, "/"))));
    suggest_for_tenant(f, s);
}

static void
count_loss(void *counts, const char *, const struct store_loss *loss)
{
    ((size_t *)counts)[store_loss_is_unreadable(loss)]++;
}

/* t4 recover stays the advice for as long as it has anything to repair. */
static void
advise_on_hosted_losses(struct exam *e, struct fleet *fleet)
{
    size_t n[2] = {0};

    fleet_list_losses(fleet, count_loss, n);
    for (size_t i = 0; n[0] == 0 && n[1] > 0 && i < json_array_size(e->findings); i++) {
        json_t *f = json_array_get(e->findings, i);
        enum check_id id = finding_check(f);

        if (id == FOUND_HOSTED_DAMAGED || id == FOUND_DATABASE_DAMAGED) {
            member_set_text(f, "advice",
                            "As the store still has the data, " UNREADABLE_HINT ".");
            member_set_text(f, "command",
                            fleet_has_catalog(fleet) ? "t4 database list"
                                                     : "t4 branch list");
        }
    }
}

void
examine_fleet(struct exam *e, struct fleet *fleet, size_t limit)
{
    struct suspects all = {fleet, .has_catalog = fleet_has_catalog(fleet)};
    size_t n, count[N_HEALTH_CHECKS] = {0};
    struct suspect *list;

    CHECK(!service_limits(e->service)->is_guest);
    examine_room(e, fleet_lacks_room_for_branches(fleet));
    fleet_list_health(fleet, examine_tenant, &all);
    e->has_protected_tenants = all.has_protected;
    fleet_list(fleet, examine_open, &all);
    fleet_list_failed_branches(fleet, add_failed_branch, &all);
    list = (struct suspect *)(void *)all.list.data;
    n = all.list.len / sizeof *list;
    if (n > 1)
        qsort(list, n, sizeof *list, worst_suspect_first);
    for (size_t i = 0; i < n; i++)
        if (count[list[i].check]++ < limit)
            report_suspect(e, fleet, &list[i]);
    advise_on_hosted_losses(e, fleet);
    for (enum check_id id = 0; id < N_HEALTH_CHECKS; id++)
        if (count[id] > limit) {
            json_t *f =
                finding_add(e, id, "", "The same goes for %zu more.", count[id] - limit);

            member_set_text(f, "advice", "List the others.");
            finding_about(f, "", (int64_t)(count[id] - limit));
            if (limit < DOCTOR_LIMIT_MAX)
                finding_command(f, "t4 doctor --limit=%d", DOCTOR_LIMIT_MAX);
            else
                finding_command(f, "t4 %s list --json",
                                all.has_catalog ? "database" : "branch");
        }
    buffer_free(&all.list);
}
