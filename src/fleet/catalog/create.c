/*
 * create.c - creates a database: the record as creating, the prefix, the record as ready.
 *
 * Only one attempt ever writes to a prefix.  Whoever finishes an interrupted creation keeps
 * a complete prefix, because a restored catalog may not know that it was served.  Otherwise
 * it first gives the record a new id, so that the earlier attempt cannot make it ready.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/array.h"
#include "base/encode.h"
#include "data/snapshot/restore.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/message.h"
#include "node/health.h"

#define WAIT_NS (15 * SECOND) /* for another attempt */

static const char *const source_members[] = {"template", "template_revision",
                                             "template_time", "keep_users"};
#define N_SOURCE_MEMBERS (sizeof source_members / sizeof *source_members)

/* Returns false if this server is already creating that name. */
static bool
begin_creation(struct catalog *c, struct creation *mine)
{
    const struct creation *other;

    mutex_lock(&c->lock);
    for (other = c->creations; other != NULL && strcmp(other->name, mine->name) != 0;)
        other = other->next;
    if (other == NULL) {
        mine->next = c->creations;
        c->creations = mine;
    }
    mutex_unlock(&c->lock);
    return other == NULL;
}

static void
end_creation(struct catalog *c, struct creation *mine)
{
    mutex_lock(&c->lock);
    list_remove(&c->creations, mine, next);
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
}

/* --- the prefix --------------------------------------------------------------------- */

static t4_status
make_ready(struct work *w, struct record *r, struct place *p)
{
    struct record next = {0};
    t4_status status = place_claim_first(p, &w->error);

    record_copy(&next, r);
    if (status == T4_OK && json_object_get(next.json, "lineage") == NULL)
        status = place_read_lineage(p, next.json, &w->error);
    member_set_text(next.json, "state", "ready");
    member_set(next.json, "creator", NULL);
    if (status == T4_OK)
        status = keys_replace(w, r, &next, 0);
    else if (status == T4_E_PRECONDITION) /* a restored record; it has moved on since */
        (void)keys_replace(&(struct work){.catalog = w->catalog}, r, NULL, 0);
    record_free(r);
    *r = next;
    return status;
}

/* Replaces the record if its prefix is incomplete, and then deletes what is there. */
static t4_status
abandon(struct work *w, const struct record *r, struct place *p, struct record *next)
{
    t4_status status = place_check_complete(p, &w->error);

    if (status != T4_E_NOTFOUND)
        return status == T4_OK ? T4_E_EXISTS : status;
    status = keys_replace(w, r, next, 0);
    if (status == T4_OK && place_erase(p, false, &w->error) != T4_OK)
        LOG_WARN("cannot delete the objects of an unfinished database", "url",
                 object_url(p->store), "reason", w->error.message, NULL);
    return status;
}

/* On a file system, opening a store creates only the last folder of its path. */
static void
make_parent_folder(struct catalog *c)
{
    char *url = catalog_url_below(fleet_store_url(c->fleet), "db");
    struct object_store *store;
    struct error ignored = {0};

    url[strcspn(url, "?")] = '\0';
    if (fleet_open_store(c->fleet, url, NULL, &store, &ignored) == T4_OK)
        object_close(store);
    mem_free(url);
}

/* The record is in the catalog.  After a failure it is removed, or left to a chore. */
static t4_status
fill(struct work *w, struct record *r, struct snapshot_file *snapshot)
{
    struct work own = {.catalog = w->catalog};
    struct place p = {0};
    t4_status status = place_open(w->catalog, r, &p, &w->error);

    if (status != T4_OK)
        (void)keys_replace(&own, r, NULL, 0);
    else if ((status = seed_database(w, r, &p, snapshot)) == T4_OK)
        status = make_ready(w, r, &p);
    else if (!w->catalog->is_stopping)
        abandon(&own, r, &p, NULL);
    /* To a client, NOTFOUND says that its template does not exist. */
    if (status == T4_E_NOTFOUND && w->error.cause == CAUSE_STORE && p.store != NULL)
        status = w->error.status = T4_E_UNAVAILABLE;
    place_close(&p);
    return status;
}

static t4_status
resume(struct work *w, struct record *r)
{
    bool needs_client = json_object_get(r->json, "snapshot") != NULL;
    struct record next = {0};
    struct place p = {0};
    t4_status status = place_open(w->catalog, r, &p, &w->error);

    record_copy(&next, r);
    member_set_id(next.json, "id", env_random_id(w->catalog->env));
    member_set_id(next.json, "creator", w->catalog->member_id);
    if (status == T4_OK)
        status = abandon(w, r, &p, needs_client ? NULL : &next);
    if (status == T4_E_EXISTS)
        status = make_ready(w, r, &p);
    else if (status == T4_OK && !needs_client)
        status = fill(w, &next, NULL);
    place_close(&p);
    record_free(&next);
    return status;
}

t4_status
create_resume(struct work *w, const char *name)
{
    struct creation mine = {name, NULL};
    struct record r = {0};
    t4_status status;

    if (!begin_creation(w->catalog, &mine))
        return T4_OK;
    status = keys_catch_up(w->catalog, &w->error);
    if (status == T4_OK)
        status = keys_get(w->catalog, LIVE_PREFIX, name, &r, &w->error);
    if (status == T4_OK && r.state == RECORD_CREATING)
        status = resume(w, &r);
    end_creation(w->catalog, &mine);
    record_free(&r);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* --- the request -------------------------------------------------------------------- */

t4_status
create_record(struct work *w, const T4__V1__DatabaseInfo *asked, uint64_t id,
              struct record *out)
{
    json_t *settings;

    if (asked == NULL)
        return record_check_name("", &w->error);
    out->json = json_object();
    member_set_int(out->json, "version", RECORD_VERSION);
    member_set_text(out->json, "name", asked->name);
    member_set_id(out->json, "id", id);
    member_set_text(out->json, "state", "ready");
    member_set_int(out->json, "created", (int64_t)env_wall_ms(w->catalog->env));
    settings = message_to_json(&asked->base);
    record_copy_settings(out->json, settings);
    json_decref(settings);
    if (strcmp(asked->sleep, "auto") == 0)
        member_set(out->json, "sleep", NULL);
    record_set_unit(out->json, w->catalog->set->database.compaction_mode);
    if (record_check(out, w->catalog->set, &w->error) != T4_OK)
        return w->error.status;
    return record_check_mode(out, &w->error);
}

static t4_status
describe_request(struct work *w, struct record *r)
{
    const T4__V1__DatabaseCreateRequest *q = w->in.create;
    const char *template = q->template_;
    bool has_snapshot = q->snapshot[0] != '\0';
    bool has_revision = q->template_revision != 0;
    bool has_time = q->template_time != 0;
    t4_status status = create_record(w, q->database, env_random_id(w->catalog->env), r);
    const char *why = NULL;

    if (status != T4_OK)
        return status;
    if (template[0] != '\0' && has_snapshot)
        why = "give either a template or a snapshot";
    else if (has_revision + has_time > (template[0] != '\0'))
        why = "a moment needs a template, and is either a revision or a time";
    else if (q->keep_users && template[0] == '\0' && !has_snapshot)
        why = "keep_users needs a template or a snapshot";
    else if (q->root_password[0] != '\0' && (q->keep_users || r->tenant.no_auth))
        why = "a root password cannot be combined with keep_users or no_auth";
    else if ((q->replace || q->keep_revisions) &&
             (!has_snapshot || q->replace == q->keep_revisions))
        why = "replace and keep_revisions each need a snapshot, and exclude each other";
    else if (q->replace && !record_has_same_settings(r->json, NULL))
        why = "replace keeps the settings, so give none";
    else if (strlen(template) >= FLEET_NAME_BYTES)
        why = "the template's name is too long";
    if (why != NULL)
        return error_set(&w->error, T4_E_INVALID, "%s", why);
    member_set_text(r->json, "template", template);
    member_set_int(r->json, "template_revision", q->template_revision);
    member_set_int(r->json, "template_time", q->template_time);
    member_set(r->json, "keep_users", q->keep_users ? json_true() : NULL);
    member_set_text(r->json, "snapshot", q->snapshot);
    member_set(r->json, "arrived",
               has_snapshot || template[0] != '\0' ? json_true() : NULL);
    member_set_text(r->json, "state", "creating");
    member_set_id(r->json, "creator", w->catalog->member_id);
    return record_check(r, w->catalog->set, &w->error);
}

static void
set_base64(json_t *o, const char *name, struct t4_slice bytes)
{
    struct buffer text = {0};

    base64_append(&text, bytes);
    member_set(o, name, json_stringn_nocheck((const char *)text.data, text.len));
    buffer_free(&text);
}

t4_status
create_hash(struct work *w, struct t4_slice password, json_t *o)
{
    struct buffer hash = {0};
    enum etcd_error e = service_catalog_hash(w->catalog->service, password, &hash);

    if (e == ETCD_OK)
        set_base64(o, "root_hash", buffer_slice(&hash));
    buffer_free(&hash);
    return e == ETCD_OK ? T4_OK
                        : error_set(&w->error, T4_E_INVALID,
                                    "cannot set the password: %s", etcd_error_text(e));
}

static bool
generates_password(const struct work *w, const struct record *r)
{
    return w->in.create->root_password[0] == '\0' && !r->tenant.no_auth &&
           !member_bool(r->json, "keep_users") &&
           json_object_get(r->json, "client_ca") == NULL;
}

static t4_status
choose_password(struct work *w, struct record *r)
{
    struct buffer password = {0};
    t4_status status = T4_OK;

    buffer_append_slice(&password, slice_str(w->in.create->root_password));
    if (generates_password(w, r)) {
        auth_generate_password(w->catalog->env, &password);
        member_set(w->out, "root_password",
                   json_stringn_nocheck((const char *)password.data, password.len));
    }
    if (password.len > 0)
        status = create_hash(w, buffer_slice(&password), r->json);
    buffer_free(&password);
    return status;
}

static bool
is_same_request(struct work *w, const struct record *asked, const struct record *there)
{
    const char *password = w->in.create->root_password;
    const char *by = json_object_get(asked->json, "snapshot_sha256") != NULL
                         ? "snapshot_sha256"
                         : "snapshot";
    bool is_same =
        record_has_same_settings(asked->json, there->json) && !place_is_chosen(there) &&
        strcmp(member_text(asked->json, by), member_text(there->json, by)) == 0;
    struct buffer hash = {0};

    for (size_t i = 0; i < N_SOURCE_MEMBERS; i++) {
        const json_t *a = json_object_get(asked->json, source_members[i]);
        const json_t *b = json_object_get(there->json, source_members[i]);

        is_same &= a == b || json_equal(a, b);
    }
    if (is_same && password[0] != '\0')
        is_same =
            base64_decode(&hash, slice_str(member_text(there->json, "root_hash"))) &&
            hash.len > 0 &&
            service_catalog_is_hash_of(w->catalog->service, buffer_slice(&hash),
                                       slice_str(password));
    buffer_free(&hash);
    return is_same;
}

/* Another attempt is at work.  The request starts again when that has ended. */
static t4_status
wait_for_other(struct work *w, const char *name)
{
    struct catalog *c = w->catalog;
    uint64_t now = env_now_ns(c->env), end = now + WAIT_NS;

    mutex_lock(&c->lock);
    for (; !w->has_lost_race && !c->is_stopping && now < end; now = env_now_ns(c->env)) {
        const struct listed *l = follow_find(c, name);

        w->has_lost_race = l == NULL || l->is_ready;
        for (const struct creation *k = c->creations; k != NULL; k = k->next)
            w->has_lost_race &= strcmp(k->name, name) != 0;
        if (!w->has_lost_race)
            condition_wait_for(&c->changed, &c->lock, end - now);
    }
    mutex_unlock(&c->lock);
    error_set(&w->error, T4_E_UNAVAILABLE, "database %s is still being created", name);
    return error_hint(&w->error, "repeat the request later");
}

static t4_status
repeat(struct work *w, const struct record *asked, const struct record *there)
{
    if (!is_same_request(w, asked, there)) {
        error_set(&w->error, T4_E_EXISTS,
                  "database %s already exists, and differs from this request",
                  there->name);
        return error_hint(&w->error, "choose another name, or use t4 database set");
    }
    if (there->state == RECORD_CREATING)
        return wait_for_other(w, there->name);
    show_answer(w, there, true);
    if (generates_password(w, asked))
        member_set(w->out, "warning",
                   json_sprintf("only the first response had root's password; if it was "
                                "lost, run t4 database set %s --root-password-file=FILE",
                                there->name));
    return T4_OK;
}

/* A chore must copy the same database, even if its name is reused. */
static t4_status
pin_template(struct work *w, struct record *r)
{
    const char *name = member_text(r->json, "template");
    struct record template = {0};
    t4_status status = T4_OK;

    if (name[0] != '\0' && (status = keys_get_owner(w, name, "", &template)) == T4_OK)
        member_set_id(r->json, "template_id", template.tenant.id);
    if (status == T4_OK && json_object_get(template.json, "seal_key") != NULL &&
        json_object_get(r->json, "seal_key") == NULL) {
        error_set(&w->error, T4_E_INVALID,
                  "the template has its own seal key, so its copy needs one too");
        status = error_hint(&w->error, "add --seal-key, with the same file or another");
    }
    record_free(&template);
    return status;
}

static void
warn_creator(struct work *w)
{
    struct node *node = service_node(w->catalog->service);
    int64_t time_ms = w->in.create->template_time;
    const char *first = member_text(w->out, "warning");
    char text[CLOCK_WARNING_BYTES];
    const char *open =
        node_auth_is_enabled(node)
            ? ""
            : "the catalog has authentication off, so every client of this "
              "server can take over or drop this database";
    struct node_health h;

    node_health(node, &h);
    if (time_ms != 0 && clock_warning(&h.clock, time_ms, true, text))
        first = text;
    if (first[0] != '\0')
        member_set(
            w->out, "warning",
            json_sprintf("%s%s%s", first, open[0] != '\0' ? "; also, " : "", open));
    else
        member_set_text(w->out, "warning", open);
}

static t4_status
create_new(struct work *w, struct record *r, struct snapshot_file *snapshot)
{
    struct creation mine;
    char name[TENANT_NAME_BYTES];
    int64_t revision;
    t4_status status = pin_template(w, r);

    memcpy(name, r->name, sizeof name);
    mine.name = name;
    if (status == T4_OK)
        status = reach_check(w, r, &revision);
    if (status == T4_OK)
        status = choose_password(w, r);
    if (status != T4_OK)
        return status;
    if (!begin_creation(w->catalog, &mine))
        return wait_for_other(w, name);
    make_parent_folder(w->catalog);
    status = keys_replace(w, NULL, r, revision);
    if (status == T4_OK)
        status = fill(w, r, snapshot);
    end_creation(w->catalog, &mine);
    if (status != T4_OK)
        return status;
    LOG_INFO("created a database", "name", name, NULL);
    show_answer(w, r, false);
    warn_creator(w);
    return T4_OK;
}

void
create_inherit(struct record *r, const struct record *old)
{
    uint64_t id = r->tenant.id;

    record_copy_settings(r->json, old->json);
    member_set(r->json, "auto_compaction_unit", NULL);
    record_set_unit(r->json, old->tenant.compaction_mode);
    r->tenant = old->tenant;
    r->tenant.id = id;
}

/* The old database is served until the new prefix is complete. */
static t4_status
create_instead(struct work *w, struct record *r, const struct record *old,
               struct snapshot_file *snapshot)
{
    struct place p = {0};
    t4_status status;

    if (old->state != RECORD_READY)
        return wait_for_other(w, old->name);
    if (snapshot == NULL) { /* it came from this very upload */
        show_answer(w, old, true);
        return T4_OK;
    }
    create_inherit(r, old);
    member_set_text(r->json, "state", "ready");
    member_set(r->json, "creator", NULL);
    make_parent_folder(w->catalog);
    if ((status = choose_password(w, r)) == T4_OK)
        status = place_open(w->catalog, r, &p, &w->error);
    if (status == T4_OK)
        status = seed_database(w, r, &p, snapshot);
    if (status == T4_OK)
        status = place_claim(&p, false, &w->error);
    if (status == T4_OK)
        status = place_read_lineage(&p, r->json, &w->error);
    if (status == T4_OK)
        status = drop_record(w, old, r, 0);
    /* Once its record was sent, only a lost race proves that nothing names the prefix. */
    if (status != T4_OK && p.store != NULL && (r->stored.len == 0 || w->has_lost_race))
        (void)place_erase(&p, false, &(struct error){0});
    place_close(&p);
    return status;
}

static t4_status
open_snapshot(struct work *w, const char *path, struct record *r,
              struct snapshot_file **out)
{
    t4_status status = snapshot_open(w->catalog->env, path, false, out, &w->error);

    if (status == T4_OK)
        status = snapshot_check(*out, &w->error);
    if (status == T4_OK) {
        set_base64(r->json, "snapshot_sha256",
                   slice_of(snapshot_sha256(*out), SHA256_BYTES));
        return T4_OK;
    }
    if (status == T4_E_CORRUPT) /* the client's file, not our data */
        w->error.status = T4_E_INVALID;
    return error_wrap(&w->error, "the snapshot");
}

t4_status
create_database(struct work *w)
{
    const char *upload = w->in.create->snapshot;
    struct record asked = {0}, there = {0};
    struct snapshot_file *snapshot = NULL;
    t4_status status = describe_request(w, &asked);
    char *path = NULL;
    bool exists = false;

    if (status == T4_OK) {
        status = keys_get(w->catalog, LIVE_PREFIX, asked.name, &there, &w->error);
        exists = status == T4_OK;
        status = status == T4_E_NOTFOUND && !w->in.create->replace ? T4_OK : status;
    }
    if (status == T4_OK && upload[0] != '\0' &&
        strcmp(upload, member_text(there.json, "snapshot")) != 0 &&
        (status = upload_take(w, upload, &path)) == T4_OK)
        status = open_snapshot(w, path, &asked, &snapshot);
    if (status == T4_OK && w->in.create->replace)
        status = create_instead(w, &asked, &there, snapshot);
    else if (status == T4_OK)
        status = exists ? repeat(w, &asked, &there) : create_new(w, &asked, snapshot);
    snapshot_close(snapshot);
    if (path != NULL)
        upload_release(w->catalog, upload,
                       status != T4_E_UNAVAILABLE && status != T4_E_UNKNOWN);
    mem_free(path);
    record_free(&asked);
    record_free(&there);
    return status;
}
