/*
 * requests.c - the catalog's life, and the way of a request through it.
 *
 * Any server carries a request out itself, on a worker.  Only its transactions go to the
 * catalog's leader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/sort/sort.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/message.h"

#define REQUESTS_MAX 256u
#define READERS 2u
#define CHANGERS 8u
#define ATTEMPTS_MAX 8

#define ANSWERS(type) &t4__v1__database_##type##response__descriptor
static const struct action {
    const char *name;
    t4_status (*run)(struct work *w);
    const ProtobufCMessageDescriptor *response;
    bool changes_records;
} actions[] = {
    {"Create", create_database, ANSWERS(), true},
    {"List", show_list, ANSWERS(list_), false},
    {"Show", show_database, ANSWERS(), false},
    {"Set", change_settings, ANSWERS(), true},
    {"Drop", drop_database, ANSWERS(), true},
    {"Undrop", drop_undo, ANSWERS(), true},
    {"Sleep", change_sleep, ANSWERS(), false},
    {"Wake", change_wake, ANSWERS(), false},
    {"Attach", attach_database, ANSWERS(), true},
    {"Detach", attach_undo, ANSWERS(), true},
    {"Flush", backup_flush, ANSWERS(flush_), false},
    {"Upload", upload_piece, ANSWERS(upload_), false},
    {"Summary", show_summary, ANSWERS(summary_), false},
};

struct queued {
    struct job job;
    struct catalog *catalog;
    struct service_request *request;
};

/* Operators need a listing most while the bucket is down, so it makes do with this copy. */
static t4_status
catch_up(struct work *w)
{
    struct catalog *c = w->catalog;

    if (w->request->database.writes)
        return keys_catch_up(c, &w->error);
    if (!service_is_ready(c->service) || keys_catch_up(c, &w->error) != T4_OK)
        member_set_text(w->out, "warning",
                        "this server's copy of the catalog may be out of date");
    return T4_OK;
}

static enum etcd_error
fail(struct work *w, t4_status status)
{
    /* A client would take the store's own 404 to mean that the database has gone. */
    bool may_pass = status == T4_E_BUSY || status == T4_E_CANCELLED ||
                    (status == T4_E_NOTFOUND && w->error.cause == CAUSE_STORE);

    if (status == T4_E_UNKNOWN)
        return ETCD_UNKNOWN_OUTCOME;
    return failure_from_error(w->request->node.failure,
                              may_pass ? CODE_UNAVAILABLE : failure_code_of(status),
                              &w->error);
}

static enum etcd_error
attempt(struct work *w, const struct action *a, struct accounts **held)
{
    enum etcd_error refusal;
    t4_status status;

    w->has_lost_race = w->is_stored = false;
    w->error = (struct error){0};
    json_object_clear(w->out);
    if (w->catalog->is_stopping)
        return ETCD_STOPPED;
    if ((status = catch_up(w)) != T4_OK)
        return fail(w, status);
    accounts_unref(*held);
    *held = NULL;
    if ((refusal = service_catalog_admit(w->request, held)) != ETCD_OK)
        return refusal;
    home_check(w->catalog, a->changes_records);
    status = a->run(w);
    if (status == T4_OK && a->changes_records &&
        (w->in.attach == NULL || !w->in.attach->dry_run))
        status = keys_await_store(w);
    return status == T4_OK ? ETCD_OK : fail(w, status);
}

#define IF_IT_IS(m, type)                                                                \
    ((m)->descriptor == &t4__v1__database_##type##__descriptor ? (const void *)(m) : NULL)

static struct catalog_request
typed(const ProtobufCMessage *m)
{
    return (struct catalog_request){.named = IF_IT_IS(m, request),
                                    .create = IF_IT_IS(m, create_request),
                                    .set = IF_IT_IS(m, set_request),
                                    .attach = IF_IT_IS(m, attach_request),
                                    .list = IF_IT_IS(m, list_request),
                                    .upload = IF_IT_IS(m, upload_request),
                                    .flush = IF_IT_IS(m, flush_request)};
}

static void
run(struct job *job)
{
    struct queued *q = container_of(job, struct queued, job);
    struct service_request *r = q->request;
    const ProtobufCMessage *m = r->database.message;
    struct work w = {
        .catalog = q->catalog, .request = r, .in = typed(m), .out = json_object()};
    const struct action *a = actions;
    struct accounts *held = NULL;
    struct buffer fields = {0};
    enum etcd_error error;
    struct owned *memory;
    void *root = owned_new(1, &memory);

    while (strcmp(a->name, r->database.action) != 0)
        a++;
    /* Ignoring a later version's safeguard would do damage. */
    error = m->n_unknown_fields > 0 ? failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                                                  "t4: the request has an unknown field")
                                    : attempt(&w, a, &held);
    for (int i = 1; error != ETCD_OK && w.has_lost_race && i < ATTEMPTS_MAX; i++)
        error = attempt(&w, a, &held);
    if (error == ETCD_OK) {
        m = message_from_json(a->response, w.out, memory);
        fields.len = protobuf_c_message_pack(
            m, buffer_reserve(&fields, protobuf_c_message_get_packed_size(m) + 1));
    }
    mutex_lock(&w.catalog->lock);
    w.catalog->n_requests--;
    mutex_unlock(&w.catalog->lock);
    service_catalog_answer(r, error, buffer_slice(&fields));
    accounts_unref(held);
    buffer_free(&fields);
    owned_free(root);
    json_decref(w.out);
    mem_free(q);
}

static void
submit(void *catalog, struct service_request *r)
{
    struct catalog *c = catalog;
    enum etcd_error error = ETCD_OK;

    mutex_lock(&c->lock);
    if (c->is_stopping) {
        error = ETCD_STOPPED;
    } else if (c->n_requests >= REQUESTS_MAX) {
        error = ETCD_TOO_MANY_REQUESTS;
    } else {
        struct queued *q = mem_zalloc(sizeof *q);

        q->job.run = run;
        q->catalog = c;
        q->request = r;
        c->n_requests++;
        workers_submit(r->database.writes ? c->changers : c->readers, &q->job);
    }
    mutex_unlock(&c->lock);
    if (error != ETCD_OK)
        service_catalog_answer(r, error, slice_str(""));
}

/* --- for the table of open databases ------------------------------------------------ */

static t4_status
find(void *catalog, const char *database, struct tenant *out, struct object_store **store,
     struct error *error)
{
    struct catalog *c = catalog;
    struct record r = {0};
    t4_status status = keys_catch_up(c, error);

    home_check(c, false);
    if (status == T4_OK)
        status = keys_get(c, LIVE_PREFIX, database, &r, error);
    if (status == T4_E_NOTFOUND || status == T4_E_INVALID ||
        (status == T4_OK && r.state != RECORD_READY))
        status = error_set(error, T4_E_NOTFOUND, "database %s does not exist", database);
    /* Its endpoints decide which certificates it accepts. */
    if (status == T4_OK && !follow_await(c, r.revision))
        status = error_set(error, T4_E_UNAVAILABLE, "this server is behind the catalog");
    if (status == T4_OK)
        status = place_open_store(c, &r, store, error);
    *out = r.tenant;
    record_free(&r);
    return status;
}

static void
closing(void *catalog, const char *name, struct service *service)
{
    struct catalog *c = catalog;
    uint64_t size = show_size(service);
    struct listed *l;

    mutex_lock(&c->lock);
    awake_note_closing(c, name);
    if ((l = follow_find(c, name)) != NULL) {
        l->has_new_size |= size != l->size_bytes;
        l->size_bytes = size;
    }
    mutex_unlock(&c->lock);
    alarms_note_closing(c, name, service);
}

/* --- start and stop ----------------------------------------------------------------- */

struct catalog *
catalog_open(const struct catalog_options *o)
{
    struct catalog *c = mem_zalloc(sizeof *c);
    struct response_header header;

    json_object_seed(0); /* before two threads race to do it */
    c->options = *o;
    if (o->look_ns == 0)
        c->options.look_ns = 24 * HOUR;
    c->set = o->set;
    c->fleet = o->fleet;
    c->service = fleet_own_service(o->fleet);
    c->env = node_env(service_node(c->service));
    node_header(service_node(c->service), &header);
    c->member_id = header.member_id;
    c->readers = workers_new("t4-db-read", READERS);
    c->changers = workers_new("t4-db-change", CHANGERS);
    c->chore_workers = workers_new("t4-db-chore", N_CHORES);
    c->must_prune = true;
    c->is_standby = node_options_of(service_node(c->service))->standby != NULL;
    mutex_init(&c->lock);
    condition_init(&c->changed);
    c->for_service = (struct service_catalog){submit, c};
    c->for_fleet =
        (struct fleet_catalog){c, find, closing, place_judge_claim, show_health};
    service_attach_catalog(c->service, &c->for_service);
    fleet_set_catalog(c->fleet, &c->for_fleet);
    return c;
}

t4_status
catalog_start(struct catalog *c, struct error *error)
{
    char *folder = upload_folder(c);
    t4_status status = temporary_clean(c->env, folder, error);

    mem_free(folder);
    reach_start(c);
    if (status == T4_OK)
        status = follow_start(c, error);
    c->is_started = status == T4_OK;
    home_check(c, false);
    if (c->is_started && !node_auth_is_enabled(service_node(c->service)))
        LOG_WARN("the catalog has authentication off, so every client that reaches this "
                 "server can create, take over and drop every database",
                 "remedy",
                 "run t4 user add root and t4 auth enable, with --database=catalog",
                 NULL);
    return status;
}

void
catalog_stop(struct catalog *c)
{
    if (c == NULL)
        return;
    mutex_lock(&c->lock);
    c->is_stopping = true;
    for (struct place *p = c->places; p != NULL; p = p->next)
        object_cancel(p->store);
    condition_broadcast(&c->changed);
    mutex_unlock(&c->lock);
    if (c->is_started)
        thread_join(&c->follower);
}

void
catalog_close(struct catalog *c)
{
    if (c == NULL)
        return;
    workers_free(c->readers);
    workers_free(c->changers);
    workers_free(c->chore_workers);
    if (c->purgers != NULL)
        workers_free(c->purgers);
    for (size_t i = 0; i < c->n_listed; i++)
        follow_free(c->listed[i]);
    mem_free(c->listed);
    json_decref(c->awake);
    json_decref(c->stored_awake);
    condition_destroy(&c->changed);
    mutex_destroy(&c->lock);
    mem_free(c);
}
