/*
 * alarms.c - knows the alarms of the databases and their branches, and ends them.
 *
 * An awake one is asked directly.  For the time that it sleeps, its leader copies its alarms
 * into the record, where every server finds them.  Only the database's own log decides
 * whether it takes writes.  Whether its authentication is on travels the same way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "fleet/catalog/catalog_int.h"
#include "format/wire/fields.h"
#include "node/shared_quota.h"

#define MAIN "main"
#define AUTH_BITS (AUTH_ON | AUTH_OFF)
#define RECORDED_MAX 64u
#define SAVE_EVERY_NS MINUTE /* a tenant must not be able to flood the catalog */
#define SAVE_WAIT_NS (3 * SECOND)
#define DISARM_NS (10 * SECOND)
#define ROOM_PART 20u /* of the quota; with less, the alarm would return at once */

/* Records name a branch without its database, which undrop may rename. */
static const char *
key_in_record(const char *name)
{
    const char *slash = strchr(name, '/');

    return slash != NULL ? slash + 1 : MAIN;
}

static int64_t
bits_of(const struct node_status *s)
{
    return (s->nospace ? HAS_NOSPACE : 0) | (s->corrupt ? HAS_CORRUPT : 0);
}

static bool
is_half_empty(uint64_t size, int64_t quota)
{
    return quota < 0 || size <= (uint64_t)quota / 2;
}

/* --- finding them ------------------------------------------------------------------- */

static void
ask_awake(void *alarms, const struct fleet_view *view)
{
    struct node_status status;

    if (view->service == NULL)
        return;
    node_status(service_node(view->service), &status);
    member_set_int(alarms, view->name, bits_of(&status));
}

json_t *
alarms_find(struct catalog *c, const char *database, json_t *recorded)
{
    struct buffer names = fleet_family_names(c->fleet, database);
    json_t *alarms = json_object();

    for (size_t at = 0; at < names.len; at += FLEET_NAME_BYTES) {
        const char *name = (const char *)names.data + at;

        member_set_int(alarms, name,
                       member_int(recorded, key_in_record(name)) & ~AUTH_BITS);
        fleet_look(c->fleet, name, ask_awake, alarms);
    }
    buffer_free(&names);
    return alarms;
}

static bool
says_auth(int64_t bits, bool no_auth)
{
    return (bits & AUTH_BITS) != 0 ? (bits & AUTH_ON) != 0 : !no_auth;
}

static void
ask_for_auth(void *has_auth, const struct fleet_view *view)
{
    if (view->service != nullptr)
        *(bool *)has_auth = node_auth_is_enabled(service_node(view->service));
}

bool
alarms_has_auth(struct catalog *c, const char *database, const json_t *recorded,
                bool no_auth)
{
    bool has_auth = says_auth(member_int(recorded, MAIN), no_auth);

    fleet_look(c->fleet, database, ask_for_auth, &has_auth);
    return has_auth;
}

void
alarms_keep_auth(struct catalog *c, const struct record *old, struct record *next)
{
    json_t *alarms = json_object_get(next->json, "alarms");
    bool has_auth;

    if (old->tenant.no_auth == next->tenant.no_auth)
        return;
    has_auth = alarms_has_auth(c, old->name, alarms, old->tenant.no_auth);
    if (alarms == nullptr)
        member_set(next->json, "alarms", alarms = json_object());
    member_set_int(alarms, MAIN,
                   (member_int(alarms, MAIN) & ~AUTH_BITS) |
                       (has_auth ? AUTH_ON : AUTH_OFF));
}

/* --- recording them ----------------------------------------------------------------- */

/* Returns true if the quota has raised an alarm, and is now half empty. */
static bool
observe(struct catalog *c, const char *name, struct node *n)
{
    const char *key = key_in_record(name);
    struct node_size size = node_size(n);
    struct node_status status;
    struct listed *l;
    int64_t bits;
    bool has_room, has_auth = node_auth_is_enabled(n);

    node_status(n, &status);
    bits = bits_of(&status);
    has_room = is_half_empty(size.used, status.quota_bytes);
    mutex_lock(&c->lock);
    if ((l = follow_find_owner(c, name)) != NULL) {
        int64_t before = member_int(
            json_object_get(l->new_alarms, key) != NULL ? l->new_alarms : l->alarms, key);

        if (status.disk_full) /* that alarm is this server's, and ends by itself */
            bits = (bits & HAS_CORRUPT) | (before & ~HAS_CORRUPT);
        else if (status.nospace)
            bits |= has_room ? before & WAS_FULL : WAS_FULL;
        bits = (bits & ~AUTH_BITS) | (before & AUTH_BITS);
        if (strchr(name, '/') == nullptr && says_auth(bits, l->no_auth) != has_auth)
            bits = (bits & ~AUTH_BITS) | (has_auth ? AUTH_ON : AUTH_OFF);
        if (!node_leads(n)) {
            json_object_del(l->new_alarms, key);
        } else if (bits != before) {
            if (l->new_alarms == NULL)
                l->new_alarms = json_object();
            member_set(l->new_alarms, key, json_integer(bits));
            if (strchr(name, '/') == NULL)
                l->size_bytes = size.used;
        }
    }
    mutex_unlock(&c->lock);
    return (bits & WAS_FULL) != 0 && has_room && !size.is_estimate && !status.disk_full &&
           node_leads(n);
}

/* It is still marked as awake, so a crash before the record is written loses nothing. */
void
alarms_note_closing(struct catalog *c, const char *name, struct service *service)
{
    uint64_t now = env_now_ns(c->env), end = now + SAVE_WAIT_NS;
    struct listed *l;

    observe(c, name, service_node(service));
    mutex_lock(&c->lock);
    while ((l = follow_find_owner(c, name)) != NULL && !c->is_stopping && now < end &&
           json_object_get(l->new_alarms, key_in_record(name)) != NULL) {
        l->alarms_due_ns = 0;
        condition_wait_for(&c->changed, &c->lock, end - now);
        now = env_now_ns(c->env);
    }
    mutex_unlock(&c->lock);
}

static bool
has_new_alarms(struct catalog *, struct listed *l, void *now)
{
    return json_object_size(l->new_alarms) > 0 && *(uint64_t *)now >= l->alarms_due_ns;
}

/* It drops the alarms of branches that have gone. */
static void
merge_alarms(struct catalog *c, struct record *r, const json_t *news)
{
    struct buffer names = fleet_family_names(c->fleet, r->name);
    const json_t *old = json_object_get(r->json, "alarms");
    json_t *merged = json_object();

    for (size_t at = 0; at < names.len && json_object_size(merged) < RECORDED_MAX;
         at += FLEET_NAME_BYTES) {
        const char *key = key_in_record((const char *)names.data + at);

        member_set_int(merged, key,
                       member_int(json_object_get(news, key) != NULL ? news : old, key));
    }
    member_set(r->json, "alarms", merged);
    if (json_object_size(merged) == 0)
        member_set(r->json, "alarms", NULL);
    buffer_free(&names);
}

static t4_status
save_alarms(struct work *w, const char *name)
{
    struct catalog *c = w->catalog;
    struct record r = {0}, next = {0};
    t4_status status = keys_get(c, LIVE_PREFIX, name, &r, &w->error);
    json_t *news = NULL;
    int64_t size = 0;
    struct listed *l;

    mutex_lock(&c->lock);
    if (status == T4_OK && (l = follow_find(c, name)) != NULL && l->id == r.tenant.id) {
        news = json_deep_copy(l->new_alarms);
        size = (int64_t)l->size_bytes;
    }
    mutex_unlock(&c->lock);
    if (news != NULL) {
        record_copy(&next, &r);
        merge_alarms(c, &next, news);
        member_set_int(next.json, "size_bytes", size);
        if (!json_equal(r.json, next.json))
            status = keys_replace(w, &r, &next, 0);
    }
    mutex_lock(&c->lock);
    if ((l = follow_find(c, name)) != NULL && !w->has_lost_race &&
        json_equal(news, l->new_alarms)) {
        l->alarms_due_ns = env_now_ns(c->env) + SAVE_EVERY_NS;
        if (status == T4_OK)
            json_object_clear(l->new_alarms);
    }
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
    json_decref(news);
    record_free(&r);
    record_free(&next);
    return status;
}

void
alarms_save(struct catalog *c)
{
    uint64_t now = env_now_ns(c->env);

    chores_for_each(c, "cannot record the alarms of a database", has_new_alarms, &now,
                    save_alarms);
}

/* --- ending them -------------------------------------------------------------------- */

static const char *
encode_disarm(struct service_request *r, struct chain *out)
{
    wire_varint_field(out, PB_ALARM_REQUEST_ACTION, NODE_ALARM_DEACTIVATE);
    wire_varint_field(out, PB_ALARM_REQUEST_MEMBER_ID, r->node.alarm.member);
    wire_varint_field(out, PB_ALARM_REQUEST_ALARM, (uint64_t)r->node.alarm.kind);
    return "/etcdserverpb.Maintenance/Alarm";
}

static void
copy_status(void *status, const struct fleet_view *view)
{
    if (view->service != NULL)
        node_status(service_node(view->service), status);
}

/* PRECONDITION: NOSPACE stays, because there is no room. */
static t4_status
disarm(struct work *w, const struct record *r, const char *name, bool ends_all)
{
    struct catalog *c = w->catalog;
    struct node_status s = {.stopping = true};
    uint64_t quota = (uint64_t)r->tenant.quota_bytes; /* none: huge */
    struct service_request catch_up = {.op = SERVICE_MEMBER_LIST, .linearizable = true};
    t4_status status = family_ask(c, r, name, &catch_up, NULL, &w->error);
    bool has_room;

    fleet_look(c->fleet, name, copy_status, &s);
    if (status == T4_OK && s.stopping)
        return error_set(&w->error, T4_E_UNAVAILABLE, "%s is closing; try again", name);
    has_room = !s.disk_full && s.quota_used_bytes < quota - quota / ROOM_PART;
    for (uint32_t i = 0; status == T4_OK && i < s.n_alarms; i++) {
        struct service_request q = {.op = SERVICE_ALARM, .encode = encode_disarm};

        q.node.alarm.action = NODE_ALARM_DEACTIVATE;
        q.node.alarm.member = s.alarm[i].member_id;
        q.node.alarm.kind = s.alarm[i].kind;
        if (s.alarm[i].kind == ALARM_NOSPACE ? has_room : ends_all)
            status = family_ask(c, r, name, &q, NULL, &w->error);
    }
    if (status != T4_OK || has_room || !s.nospace)
        return status;
    return error_set(&w->error, T4_E_PRECONDITION, "%s keeps its NOSPACE alarm: %s", name,
                     s.disk_full ? "the server's disk is full; free some space"
                                 : "it uses over 95 % of its quota; raise the quota, or "
                                   "have its owner delete keys and compact");
}

/* A new quota reopens the database on each server, which may interrupt a request. */
t4_status
alarms_end(struct work *w, const struct record *r, json_t *alarms, bool ends_all)
{
    struct catalog *c = w->catalog;
    uint64_t end = env_now_ns(c->env) + DISARM_NS;
    struct error first = {0};

    for (void *i = json_object_iter(alarms); i != NULL;
         i = json_object_iter_next(alarms, i)) {
        const char *name = json_object_iter_key(i);
        t4_status status;

        if (!ends_all && (member_int(alarms, name) & HAS_NOSPACE) == 0)
            continue;
        do
            status = disarm(w, r, name, ends_all);
        while (status != T4_OK && status != T4_E_PRECONDITION && follow_pause(c, end));
        if (status != T4_OK && first.status == T4_OK)
            first = w->error;
        if (status != T4_OK && status != T4_E_PRECONDITION)
            break;
    }
    w->error = first;
    return first.status;
}

struct alarm_survey {
    struct catalog *catalog;
    struct buffer with_room; /* names, each with a NUL */
};

static void
survey_awake(void *survey, const struct fleet_view *view)
{
    struct alarm_survey *s = survey;

    if (view->service != NULL &&
        observe(s->catalog, view->name, service_node(view->service)))
        buffer_append(&s->with_room, view->name, strlen(view->name) + 1);
}

/* A server's flag may have raised the quota of a sleeper.  One wake for each quota is enough. */
static bool
has_gained_room(struct catalog *, struct listed *l, void *)
{
    if ((member_int(l->alarms, MAIN) & WAS_FULL) == 0 || l->size_bytes == 0 ||
        l->woken_for_quota == l->quota_bytes ||
        !is_half_empty(l->size_bytes, l->quota_bytes))
        return false;
    l->woken_for_quota = l->quota_bytes;
    return true;
}

void
alarms_watch(struct catalog *c)
{
    struct alarm_survey s = {.catalog = c};

    fleet_list(c->fleet, survey_awake, &s);
    for (size_t at = 0; at < s.with_room.len && !c->is_stopping;) {
        const char *name = (const char *)s.with_room.data + at;
        struct work w = {.catalog = c};
        struct record r = {0};

        if (keys_get_owner(&w, name, "", &r) == T4_OK &&
            disarm(&w, &r, name, false) == T4_OK)
            LOG_INFO("ended the NOSPACE alarm, because the quota has room", "name", name,
                     NULL);
        record_free(&r);
        at += strlen(name) + 1;
    }
    buffer_free(&s.with_room);
    if (node_leads(service_node(c->service)))
        chores_for_each(c, "cannot wake a database", has_gained_room, NULL, chores_wake);
}
