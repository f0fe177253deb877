/*
 * database.c - which database a call or a stream is for, and the streams of each database.
 *
 * A database that opens, closes or loses its leader concerns only its own streams.  So they
 * are listed by the hash of its name, which a sleeping database has too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "base/hash.h"
#include "base/memory.h"

/* --- choosing ----------------------------------------------------------------------- */

static bool
is_health(const struct method *m)
{
    return m->handle == health_check || m->handle == health_list ||
           m->kind == &health_stream_kind;
}

static bool
is_for_server(const struct method *m)
{
    return is_health(m) || m->handle == auth_authenticate || m->handle == database_call ||
           m->handle == maintenance_status || m->handle == server_describe ||
           m->handle == store_reseed_call || m->handle == server_diagnose ||
           slice_has_prefix(slice_str(m->path), slice_str("/t4.v1.Database/"));
}

/* An empty header most likely comes from an unset variable, so it must not mean main. */
static enum etcd_error
read_header(const grpc_metadata_array *metadata, const char *name, struct t4_slice *out,
            struct failure_report *failure)
{
    for (size_t i = 0; i < metadata->count; i++) {
        struct t4_slice value = slice_of_core(&metadata->metadata[i].value);

        if (!slice_equal(slice_of_core(&metadata->metadata[i].key), slice_str(name)))
            continue;
        if (value.len == 0 || (out->len > 0 && !slice_equal(*out, value)))
            return failure_set(failure, CODE_INVALID_ARGUMENT, "t4: the header %s %s",
                               name, value.len == 0 ? "is empty" : "has several values");
        *out = value;
    }
    return ETCD_OK;
}

enum fleet_entry
database_enter(struct queue *q, const struct method *m, grpc_call *core,
               const grpc_metadata_array *metadata, struct caller *caller,
               struct destination *to)
{
    struct fleet_selectors s = {.is_for_server = is_for_server(m)};
    struct failure_report *failure = to->use.failure;
    char name[FLEET_NAME_BYTES];

    to->use.peer = caller->peer;
    to->use.service = q->api->service;
    to->use.error = ETCD_OK;
    if (q == q->api->gateway) {
        gateway_enter(core, caller, &to->use);
        return FLEET_ANSWERED;
    }
    if (q->transport->host_of != NULL)
        s.host = q->transport->host_of(core);
    /* Each proxy may add one, and the first is the client's.  So we allow several. */
    (void)read_header(metadata, "x-forwarded-host", &s.first_host, NULL);
    if (read_header(metadata, HEADER_DATABASE, &s.database, failure) != ETCD_OK ||
        read_header(metadata, HEADER_BRANCH, &s.branch, failure) != ETCD_OK ||
        (s.host.len == 0 && read_header(metadata, "host", &s.host, failure) != ETCD_OK) ||
        fleet_select_for(q->api->fleet, caller, &s, name, failure) != ETCD_OK) {
        to->use.error = ETCD_FAILURE;
        return FLEET_ANSWERED;
    }
    if (!is_health(m))
        return fleet_enter(q->api->fleet, name, &to->use);
    to->probed = mem_strdup(name);
    return FLEET_ANSWERED;
}

/* An empty batch is the only way to post an event to a queue. */
void
database_resume(struct queue *q, grpc_call *core, struct tag *tag)
{
    grpc_call_error e;

    TAG_STARTS(tag);
    e = q->transport->start_batch(core, NULL, 0, tag, NULL);
    CHECK(e == GRPC_CALL_OK);
}

/* --- the streams of one database ---------------------------------------------------- */

static const char *
name_of(const struct stream *s)
{
    if (s->to.use.database != NULL)
        return fleet_name(s->to.use.database);
    return s->to.probed != NULL ? s->to.probed : "";
}

/* The server's own database may have most of the streams, so it shares its list with none. */
static struct stream_list *
list_of(struct grpc_api *api, const char *name)
{
    if (name[0] == '\0')
        return &api->by_database[0];
    return &api->by_database[1 + hash_bytes(0, name, strlen(name)) % (STREAM_LISTS - 1)];
}

void
database_add_stream(struct grpc_api *api, struct stream *s)
{
    struct stream_list *list = list_of(api, name_of(s));

    mutex_lock(&api->lock);
    LIST_INSERT_HEAD(list, s, same_database);
    mutex_unlock(&api->lock);
}

void
database_remove_stream(struct grpc_api *api, struct stream *s)
{
    mutex_lock(&api->lock);
    LIST_REMOVE(s, same_database);
    mutex_unlock(&api->lock);
}

/* Calls fn, without a lock, for either the health streams or all the others. */
static void
each_stream(struct grpc_api *api, const char *name, bool of_health,
            void (*fn)(struct stream *s))
{
    struct buffer found = {0};
    struct stream *s;

    mutex_lock(&api->lock);
    for (s = LIST_FIRST(list_of(api, name)); s != NULL; s = LIST_NEXT(s, same_database))
        if (is_health(s->method) == of_health && strcmp(name_of(s), name) == 0 &&
            stream_try_ref(s))
            buffer_append(&found, &s, sizeof s);
    mutex_unlock(&api->lock);
    for (size_t at = 0; at < found.len; at += sizeof s) {
        memcpy(&s, found.data + at, sizeof s);
        fn(s);
        stream_unref(s);
    }
    buffer_free(&found);
}

/*
 * Clients open such a stream again.  But etcd's client gives up all its watches after "no
 * leader", so only those that asked for that error get it.  A write is left to end by itself.
 */
static void
end_unless_write(struct stream *s)
{
    if (s->method->kind == &watch_stream_kind && !requires_leader(&s->metadata))
        stream_fail(s, ETCD_STOPPED);
    else if (!s->method->kind->is_write)
        stream_fail(s, ETCD_NO_LEADER);
}

static void
end_any(struct stream *s)
{
    if (s->method->kind->is_write)
        stream_fail(s, ETCD_UNKNOWN_OUTCOME);
    else
        end_unless_write(s);
}

static void
end_if_leader_is_required(struct stream *s)
{
    if (requires_leader(&s->metadata))
        end_unless_write(s);
}

static void
tell_leaderless(struct grpc_api *api, const char *name)
{
    each_stream(api, name, false, end_if_leader_is_required);
    each_stream(api, name, true, end_if_leader_is_required);
}

void
grpc_api_leaderless(struct grpc_api *api)
{
    tell_leaderless(api, "");
}

void
grpc_api_health_changed(void *api)
{
    each_stream(api, "", true, health_tell);
}

/* --- what the fleet reports --------------------------------------------------------- */

/* An ended stream leaves its database at once, so no client has to be cut off. */
static void
on_closing(void *api, struct fleet_database *d, bool is_overdue)
{
    each_stream(api, fleet_name(d), false, is_overdue ? end_any : end_unless_write);
    answers_refuse_waiting(api, fleet_service(d), ETCD_NO_LEADER);
    service_end_waits(fleet_service(d));
}

static void
on_health_changed(void *api, struct fleet_database *d)
{
    each_stream(api, fleet_name(d), true, health_tell);
}

static void
on_leaderless(void *api, struct fleet_database *d)
{
    tell_leaderless(api, fleet_name(d));
}

static void
on_forwarded(void *api, struct fleet_database *d, struct forwarded *f)
{
    (void)d; /* `f` has its service */
    grpc_api_serve_forwarded(api, f);
}

void
database_follow_fleet(struct grpc_api *api)
{
    const struct fleet_transport transport = {.arg = api,
                                              .closing = on_closing,
                                              .health_changed = on_health_changed,
                                              .leaderless = on_leaderless,
                                              .serve_forwarded = on_forwarded};

    fleet_add_transport(api->fleet, &transport);
}
