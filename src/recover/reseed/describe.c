/*
 * describe.c - says what a data directory holds, without asking any store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "format/epoch.h"
#include "log/objectlog/site.h"
#include "node/cluster.h"
#include "recover/reseed/donor_int.h"

void
describe_copy(const struct subject *s, const struct copy *c, struct buffer *eras,
              T4__V1__ReseedResponse *r)
{
    const struct leadership_recollection *memory = &s->identity.memory;
    uint64_t known = memory->place.next_slot > memory->lock_counter
                         ? memory->place.next_slot
                         : memory->lock_counter;
    struct log_extent extent = extent_of(s, c);

    r->lineage = s->identity.lineage;
    r->leads = c->leads;
    r->follows = s->node != NULL && !c->leads && node_cluster_leader(s->node) != 0;
    r->is_copied = s->identity.copied;
    r->term = c->term;
    r->epoch =
        epoch_of(known > memory->manifest_counter ? known : memory->manifest_counter);
    r->committed = copy_committed(s, c);
    r->last_index = c->last_index;
    r->last_term = c->last_term;
    r->revision = c->last_revision;
    r->seen_index = extent.index;
    r->seen_term = extent.term;
    r->seen_revision = extent.revision;
    r->generation =
        c->generation > s->identity.generation ? c->generation : s->identity.generation;
    r->is_uncertain = extent.is_uncertain;
    if (c->eras.n > 0)
        eras_encode(eras, &c->eras);
    r->eras = (ProtobufCBinaryData){eras->len, eras->data};
}

/* Why the folder shows no identity, or OK. */
static t4_status
check_identity(const struct subject *s, struct error *error)
{
    return s->identity.lineage != 0
               ? T4_OK
               : node_directory_look(s->donor->env, s->dir,
                                     &(struct node_directory_view){0}, error);
}

/* A directory remembers its store only from the first upload on. */
static bool
has_built_in_store(const struct subject *s)
{
    return s->identity.memory.built_in || (s->node != NULL && !node_has_store(s->node));
}

const char *
describe_obstacle(const struct subject *s)
{
    struct node_status status = {};

    if (s->node == nullptr)
        return nullptr;
    if (!node_is_clustered(s->node) && !node_holds_term(s->node))
        return "it does not lead";
    /* Only a leader that has fenced the old chain can continue its term in a new one. */
    node_status(s->node, &status);
    return status.leadership.is_detached ? "it has run without its store since it started"
                                         : nullptr;
}

struct last_failure {
    char *text;
    bool is_damage;
};

static void
copy_failure(void *arg, const struct fleet_view *v)
{
    struct last_failure *failure = arg;

    if (v->last_failure != NULL)
        *failure = (struct last_failure){mem_strdup(v->last_failure), v->is_damaged};
}

/* Appends the database as `held` of the response. */
static t4_status
describe_database(struct subject *s, struct buffer *out, struct error *error)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT, state = r;
    T4__V1__HeldDatabase held = T4__V1__HELD_DATABASE__INIT, *list = &held;
    struct leadership_recollection *memory = &s->identity.memory;
    struct buffer eras = {0};
    struct last_failure failure = {0};
    struct copy c;
    t4_status identity = check_identity(s, error), status;

    if (identity == T4_E_IO && error->number == EACCES)
        return error->status = T4_E_DENIED; /* the copy may be intact */
    status = copy_open(s, false, &c, error);
    if (s->donor->options.fleet != NULL && s->request->name[0] != '\0')
        fleet_look(s->donor->options.fleet, s->request->name, copy_failure, &failure);
    if (failure.text != NULL)
        held.failure = failure.text;
    if (status == T4_OK && !c.leads)
        status = copy_check_has_entries(&c, &memory->place, error);
    if (status != T4_OK)
        state.defect = error->message;
    if (s->identity.lineage != 0)
        describe_copy(s, &c, &eras, &state);
    held.name = s->request->name;
    held.state = &state;
    held.directory = s->dir;
    held.store = memory->url;
    held.built_in_store = has_built_in_store(s);
    held.incarnation = s->identity.incarnation;
    held.lock_counter = memory->lock_counter;
    held.manifest_counter = memory->manifest_counter;
    held.asked_term = memory->term;
    held.stored_slot = memory->place.next_slot;
    held.stored_index = copy_stored_end(s, &c);
    held.oldest_index = c.oldest_index;
    held.last_damaged = c.last_damaged;
    held.time_ms = c.has_time ? c.last_time_ms : 0;
    held.is_damaged = c.is_damaged || identity == T4_E_CORRUPT ||
                      (status != T4_OK && failure.is_damage);
    held.lacks_engine = c.lacks_engine;
    held.is_diverged = c.is_diverged;
    held.has_lost_store = s->node != NULL && node_has_lost_store(s->node);
    held.reaches_store = s->node != NULL && node_reaches_store(s->node);
    r.n_held = 1;
    r.held = &list;
    append_response(out, &r);
    buffer_free(&eras);
    mem_free(failure.text);
    copy_close(&c);
    /* These say nothing about the copy, so nobody may give it up because of them. */
    return status == T4_E_TIMEOUT || status == T4_E_NOMEM || status == T4_E_DENIED ||
                   status == T4_E_UNSUPPORTED
               ? status
               : T4_OK;
}

static t4_status
describe_hosted(struct donor *d, const T4__V1__ReseedResponse *list,
                const T4__V1__ReseedDatabase *h, struct buffer *out, struct error *error)
{
    const ProtobufCBinaryData *record =
        h->id == 0 ? &h->record : list_record_of(list, h->name);
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    struct subject s = {.donor = d, .request = &q};
    t4_status status;

    q.name = h->name;
    if (record != NULL)
        list_locate(d->options.set, slice_of(record->data, record->len), &s.place);
    if (d->options.fleet != NULL)
        s.node = fleet_borrow_node(d->options.fleet, h->name, &s.use);
    subject_find_hosted(&s, h->id);
    status = describe_database(&s, out, error);
    subject_leave(&s);
    return status == T4_OK ? status : error_wrap(error, "%s", h->name);
}

static void
describe_server(const struct subject *own, struct buffer *out)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    const struct donor *d = own->donor;
    char *moved = reseed_follow(d->env, d->options.data_dir, own->identity.memory.url);
    const char *obstacle = describe_obstacle(own);
    struct site_object site;

    if (obstacle != nullptr)
        r.obstacle = (char *)(uintptr_t)obstacle;
    site_read_copy(d->env, d->options.data_dir, &site, &(struct error){0});
    r.member_id = own->identity.member_id;
    r.is_fleet = d->is_fleet;
    r.site_role = site.role;
    if (own->node != NULL && !has_built_in_store(own))
        r.target = (char *)(uintptr_t)object_url(d->options.backends->store);
    else if (moved != NULL)
        r.target = moved;
    append_response(out, &r);
    list_servers(own, out);
    mem_free(moved);
}

t4_status
describe_directory(struct donor *d, struct buffer *out, struct error *error)
{
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    struct subject own = {.donor = d, .request = &q, .dir = mem_strdup(d->own_dir)};
    T4__V1__ReseedResponse *list = NULL;
    struct buffer listed = {0};
    t4_status status = node_directory_look(d->env, own.dir, &own.identity, error);

    if (d->options.fleet != NULL)
        own.node = fleet_borrow_node(d->options.fleet, "", &own.use);
    if (status == T4_OK)
        status = describe_database(&own, out, error);
    if (status == T4_OK) {
        describe_server(&own, out);
        list_databases(&own, &listed,
                       &(struct error){0}); /* the copy's defect says why */
    }
    subject_leave(&own);
    if (listed.len > 0 &&
        (list = t4__v1__reseed_response__unpack(NULL, listed.len, listed.data)) == NULL)
        status = error_set(error, T4_E_NOMEM, "out of memory");
    for (size_t i = 0; list != NULL && i < list->n_databases && status == T4_OK; i++)
        if (!list->databases[i]->is_unlisted && list->databases[i]->name[0] != '\0')
            status = describe_hosted(d, list, list->databases[i], out, error);
    if (list != NULL)
        protobuf_c_message_free_unpacked(&list->base, NULL);
    buffer_free(&listed);
    return status;
}
