/*
 * show.c - describes databases.  Nothing here wakes one, or asks the bucket.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/encode.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/quota.h"
#include "fleet/sleepers.h"
#include "node/cluster.h"
#include "plugin/object/guest.h"
#include "service/traffic.h"

#define TROUBLED_MAX 100u
#define PAGE_MAX 1000
#define PAGE_BYTES (2u << 20) /* of records; gRPC clients accept 4 MiB */

uint64_t
show_size(struct service *s)
{
    struct node_status status;

    node_status(service_node(s), &status);
    return status.quota_used_bytes;
}

static void
add_to(json_t *o, const char *name, int64_t more)
{
    member_set_int(o, name, member_int(o, name) + more);
}

static void
add_load(json_t *o, struct service *s)
{
    struct traffic_step *steps = mem_alloc(TRAFFIC_STEPS * sizeof *steps);
    struct object_spending spending;

    for (size_t i = service_traffic(s, steps); i-- > 0 && steps[i].age_ms <= 60000;)
        for (int kind = 0; kind < TRAFFIC_KINDS; kind++)
            add_to(o, "requests_per_minute", (int64_t)steps[i].of[kind].requests);
    mem_free(steps);
    object_spending(node_options_of(service_node(s))->store, &spending);
    add_to(o, "cost_cents_per_month", (int64_t)(spending.dollars_a_month * 100 + 0.5));
}

static void
add_view(void *o, const struct fleet_view *v)
{
    struct response_header header;
    struct node *n;

    member_set_text(o, "run_state", fleet_state_name(v->state));
    if (v->failure != NULL && utf8_valid(slice_str(v->failure->message)))
        member_set_text(o, "problem", v->failure->message);
    else if (v->last_failure != NULL)
        member_set(o, "last_failure", json_string(v->last_failure));
    if (v->service == NULL)
        return;
    n = service_node(v->service);
    node_header(n, &header);
    member_set_int(o, "size_bytes", (int64_t)show_size(v->service));
    member_set_int(o, "revision", header.revision);
    if (node_is_clustered(n) ? node_cluster_leader(n) != 0 : node_leads(n))
        member_set_id(o, "leader",
                      node_is_clustered(n) ? node_cluster_leader(n) : header.member_id);
    add_load(o, v->service);
}

/* A loss of one of its branches counts too. */
static void
add_loss(void *databases, const char *name, const struct store_loss *loss)
{
    char text[FLEET_NAME_BYTES + sizeof loss->what + 100];

    snprintf(text, sizeof text, "in the object store of %s, %s, so %s", name, loss->what,
             loss->level == LOSS_OF_RECOVERY ? "it cannot be recovered from there"
                                             : "history or a branch is incomplete");
    for (size_t i = 0; i < json_array_size(databases); i++) {
        json_t *o = json_array_get(databases, i);

        if (!tenant_owns(member_text(o, "name"), name) ||
            json_object_get(o, "run_state") == NULL)
            continue;
        member_set(o, "missing_data", json_true());
        if (utf8_valid(slice_str(text)) && json_object_get(o, "problem") == NULL)
            member_set_text(o, "problem", text);
    }
}

static double
share_of(int64_t quota, uint64_t bytes)
{
    return quota > 0 ? (double)bytes / (double)quota : 0;
}

static void
add_quota(struct catalog *c, const struct record *r, json_t *o)
{
    struct branch_totals branches;
    uint64_t used;

    fleet_branch_totals(c->fleet, r->name, &branches);
    used = (uint64_t)member_int(o, "size_bytes") + branches.bytes;
    member_set_int(o, "branches", branches.n);
    member_set_int(o, "uncounted_branches", branches.n_older);
    member_set_int(o, "branch_bytes", (int64_t)branches.bytes);
    member_set_int(o, "effective_quota_bytes", r->tenant.quota_bytes);
    member_set_int(o, "quota_used_percent",
                   (int64_t)(100 * share_of(r->tenant.quota_bytes, used)));
}

static void
add_alarms(struct catalog *c, const struct record *r, json_t *o)
{
    json_t *alarms = alarms_find(c, r->name, json_object_get(r->json, "alarms"));
    json_t *list = json_array();

    for (void *i = json_object_iter(alarms); i != NULL;
         i = json_object_iter_next(alarms, i)) {
        const char *name = json_object_iter_key(i), *slash = strchr(name, '/');

        for (int bit = HAS_NOSPACE; bit <= HAS_CORRUPT; bit *= 2)
            if ((member_int(alarms, name) & bit) != 0 &&
                json_array_size(list) < RECORD_LIST_MAX)
                json_array_append_new(
                    list,
                    json_sprintf("%s%s%s", bit == HAS_NOSPACE ? "NOSPACE" : "CORRUPT",
                                 slash != NULL ? " in " : "",
                                 slash != NULL ? slash + 1 : ""));
    }
    member_set(o, "alarms", list);
    json_decref(alarms);
}

static json_t *
describe(struct catalog *c, const struct record *r)
{
    static const char *const shown[] = {"name",         "id",      "state",     "created",
                                        "delete_after", "problem", "size_bytes"};
    json_t *o = json_object();
    char *url = place_url(c, r);
    const struct listed *l;

    record_copy_settings(o, r->json);
    if (r->tenant.compaction_mode != c->set->database.compaction_mode ||
        json_object_get(o, "auto_compaction_mode") != NULL)
        member_set_text(o, "auto_compaction_mode",
                        r->tenant.compaction_mode == COMPACTION_REVISION ? "revision"
                                                                         : "periodic");
    for (size_t i = 0; i < sizeof shown / sizeof *shown; i++)
        member_set(o, shown[i], json_deep_copy(json_object_get(r->json, shown[i])));
    member_set_text(o, "sleep", r->tenant.never_sleeps ? "never" : "auto");
    member_set_text(o, "url", url);
    mem_free(url);
    if (r->state == RECORD_DETACHED) /* only its record expires */
        member_set(o, "delete_after", NULL);
    if (r->state != RECORD_READY)
        return o;
    mutex_lock(&c->lock);
    if ((l = follow_find(c, r->name)) != NULL && l->id == r->tenant.id)
        member_set_int(o, "size_bytes", (int64_t)l->size_bytes);
    mutex_unlock(&c->lock);
    member_set(o, "endpoints", reach_urls(c, r->name));
    fleet_look(c->fleet, r->name, add_view, o);
    add_quota(c, r, o);
    add_alarms(c, r, o);
    member_set(o, "auth_enabled",
               json_boolean(alarms_has_auth(
                   c, r->name, json_object_get(r->json, "alarms"), r->tenant.no_auth)));
    member_set(o, "missing_data", json_boolean(json_object_get(r->json, "lost") != NULL));
    return o;
}

void
show_answer(struct work *w, const struct record *r, bool is_repeated)
{
    json_t *o = describe(w->catalog, r), *alone = json_pack("[O]", o);

    fleet_list_losses(w->catalog->fleet, add_loss, alone);
    json_decref(alone);
    member_set(w->out, "database", o);
    member_set(w->out, "repeated", json_boolean(is_repeated));
}

static void
add_branch_name(void *o, const struct fleet_view *v)
{
    const char *name = strchr(v->name, '/') + 1;

    json_array_append_new(json_object_get(o, "branch_names"), json_string(name));
    if (v->state == FLEET_AWAKE)
        json_array_append_new(json_object_get(o, "awake_branches"), json_string(name));
}

static void
add_branch_names(struct catalog *c, const char *database, json_t *o)
{
    struct buffer names = fleet_family_names(c->fleet, database);

    member_set(o, "branch_names", json_array());
    member_set(o, "awake_branches", json_array());
    for (size_t at = FLEET_NAME_BYTES; at < names.len; at += FLEET_NAME_BYTES)
        fleet_look(c->fleet, (const char *)names.data + at, add_branch_name, o);
    buffer_free(&names);
}

t4_status
show_database(struct work *w)
{
    struct record r = {0};
    t4_status status = keys_get_named(w, w->in.named->name, w->in.named->id, &r);

    if (status == T4_E_UNAVAILABLE && r.name[0] != '\0') /* it is being created */
        status = T4_OK;
    if (status == T4_OK)
        show_answer(w, &r, false);
    if (status == T4_OK && r.state == RECORD_READY)
        add_branch_names(w->catalog, r.name, json_object_get(w->out, "database"));
    if (member_int(json_object_get(w->out, "database"), "uncounted_branches") > 0 &&
        json_object_get(w->out, "warning") == NULL)
        member_set_text(w->out, "warning",
                        "it has branches from t4 0.4.0 or older, which do not count "
                        "against its quota");
    record_free(&r);
    return status;
}

/* --- the list ----------------------------------------------------------------------- */

struct page {
    struct work *work;
    json_t *items;
    size_t limit, bytes, skip;
};

/* Keys and messages may hold any bytes. */
static void
set_ascii(json_t *o, const char *name, struct t4_slice bytes)
{
    char text[256];
    size_t n = 0;

    for (; n < bytes.len && n < sizeof text - 1; n++)
        text[n] =
            bytes.data[n] >= ' ' && bytes.data[n] <= '~' ? (char)bytes.data[n] : '?';
    text[n] = '\0';
    member_set_text(o, name, text);
}

static bool
add_item(void *page, struct t4_slice key, struct record *r, const struct error *why)
{
    struct page *p = page;
    json_t *item;

    if (json_array_size(p->items) == p->limit || p->bytes > PAGE_BYTES) {
        struct buffer token = {0};

        base64url_append(&token, key);
        buffer_append_u8(&token, 0);
        member_set_text(p->work->out, "next", (const char *)token.data);
        buffer_free(&token);
        return false;
    }
    item = why == NULL ? describe(p->work->catalog, r) : json_object();
    if (why != NULL) {
        set_ascii(item, "name", slice_of(key.data + p->skip, key.len - p->skip));
        member_set_text(item, "state", "invalid");
        set_ascii(item, "problem", slice_str(why->message));
    }
    p->bytes += r->stored.len +
                json_array_size(json_object_get(item, "alarms")) * FLEET_NAME_BYTES;
    CHECK(json_array_append_new(p->items, item) == 0);
    return true;
}

t4_status
show_list(struct work *w)
{
    const char *top = w->in.list->dropped ? DROPPED_PREFIX : LIVE_PREFIX;
    const char *start = w->in.list->prefix;
    int64_t limit = w->in.list->limit;
    struct page p = {w, NULL, limit > 0 ? (size_t)limit : PAGE_MAX, 0, strlen(top)};
    char prefix[CATALOG_KEY_BYTES];
    struct buffer first = {0};
    t4_status status;

    snprintf(prefix, sizeof prefix, "%s%s", top, start);
    if (limit < 0 || limit > PAGE_MAX || strlen(start) >= TENANT_NAME_BYTES)
        return error_set(&w->error, T4_E_INVALID,
                         "limit must be at most 1000, and prefix at most 40 bytes");
    if (!base64url_decode(&first, slice_str(w->in.list->token)) ||
        (first.len > 0 && !slice_has_prefix(buffer_slice(&first), slice_str(prefix)))) {
        status = error_set(&w->error, T4_E_INVALID, "the token is not from this listing");
    } else {
        member_set(w->out, "items", p.items = json_array());
        status = keys_scan(w->catalog, prefix, buffer_slice(&first), add_item, &p, NULL,
                           &w->error);
        fleet_list_losses(w->catalog->fleet, add_loss, p.items);
    }
    buffer_free(&first);
    return status;
}

/* --- the summary -------------------------------------------------------------------- */

struct sighting {
    uint64_t size;
    bool has_failed;
};

static void
note_sighting(void *sighting, const struct fleet_view *v)
{
    struct sighting *s = sighting;

    s->has_failed = v->failure != NULL || v->last_failure != NULL;
    if (v->service != NULL)
        s->size = show_size(v->service);
}

static struct tenant_health
health_of(struct catalog *c, const struct listed *l, const json_t *losses)
{
    json_t *alarms = alarms_find(c, l->name, l->alarms);
    bool has_auth = alarms_has_auth(c, l->name, l->alarms, l->no_auth);
    struct tenant_health h = {.has[TENANT_LOCKED] = !has_auth && !l->no_auth,
                              .quota_bytes = l->quota_bytes,
                              .is_unprotected =
                                  !has_auth && l->no_auth && !l->has_client_ca};
    struct branch_totals branches;
    struct sighting seen = {.size = l->size_bytes};

    fleet_look(c->fleet, l->name, note_sighting, &seen);
    h.has_failed = seen.has_failed;
    fleet_branch_totals(c->fleet, l->name, &branches);
    h.quota_share = share_of(l->quota_bytes, seen.size + branches.bytes);
    h.has[TENANT_NO_SPACE] = h.quota_share >= 1;
    h.has[TENANT_MISSING_DATA] = l->has_loss || json_object_get(losses, l->name) != NULL;
    for (void *i = json_object_iter(alarms); i != NULL;
         i = json_object_iter_next(alarms, i)) {
        int64_t bits = json_integer_value(json_object_iter_value(i));

        h.has[TENANT_NO_SPACE] |= (bits & HAS_NOSPACE) != 0;
        h.has[TENANT_CORRUPT] |= (bits & HAS_CORRUPT) != 0;
    }
    json_decref(alarms);
    return h;
}

void
show_health(void *catalog, tenant_health_fn *fn, void *arg)
{
    struct catalog *c = catalog;
    json_t *losses = losses_find(c);
    struct listed *copies;
    size_t n = 0;

    mutex_lock(&c->lock);
    copies = mem_alloc((c->n_listed + 1) * sizeof *copies);
    for (size_t i = 0; i < c->n_listed; i++)
        if (c->listed[i]->is_ready) {
            copies[n] = *c->listed[i];
            copies[n++].alarms = json_deep_copy(c->listed[i]->alarms);
        }
    mutex_unlock(&c->lock);
    for (size_t i = 0; i < n; i++) {
        struct tenant_health h = health_of(c, &copies[i], losses);

        fn(arg, copies[i].name, &h);
        json_decref(copies[i].alarms);
    }
    mem_free(copies);
    json_decref(losses);
}

static void
add_troubled(void *names, const char *database, const struct tenant_health *h)
{
    if ((h->has[TENANT_NO_SPACE] || h->has[TENANT_CORRUPT] ||
         h->has[TENANT_MISSING_DATA]) &&
        json_array_size(names) < TROUBLED_MAX)
        CHECK(json_array_append_new(names, json_string(database)) == 0);
}

static void
count_open(void *work, const struct fleet_view *v)
{
    struct work *w = work;
    const struct listed *l;
    int64_t size;

    add_to(w->out, v->state == FLEET_FAILED ? "failed" : "awake", 1);
    if (v->service == NULL)
        return;
    add_load(w->out, v->service);
    size = (int64_t)show_size(v->service);
    mutex_lock(&w->catalog->lock);
    if ((l = follow_find(w->catalog, v->name)) != NULL)
        add_to(w->out, "size_bytes", size - (int64_t)l->size_bytes);
    mutex_unlock(&w->catalog->lock);
}

static bool
count_dropped(void *out, struct t4_slice, struct record *, const struct error *why)
{
    add_to(out, "dropped", why == NULL);
    return true;
}

t4_status
show_summary(struct work *w)
{
    struct catalog *c = w->catalog;
    const char *url = fleet_store_url(c->fleet);
    uint64_t size = 0;

    member_set(w->out, "url", json_stringn_nocheck(url, strcspn(url, "?")));
    mutex_lock(&c->lock);
    for (size_t i = 0; i < c->n_listed; i++)
        size += c->listed[i]->size_bytes;
    member_set_int(w->out, "databases", (int64_t)c->n_listed);
    mutex_unlock(&c->lock);
    member_set_int(w->out, "size_bytes", (int64_t)(size & (INT64_MAX >> 1)));
    fleet_list(c->fleet, count_open, w);
    backup_show(w);
    member_set(w->out, "troubled", json_array());
    show_health(c, add_troubled, json_object_get(w->out, "troubled"));
    return keys_scan(c, DROPPED_PREFIX, slice_str(""), count_dropped, w->out, NULL,
                     &w->error);
}
