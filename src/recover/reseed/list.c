/*
 * list.c - lists the databases and the servers that a data directory knows of.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "format/servers.h"
#include "plugin/object/place.h"
#include "recover/reseed/donor_int.h"
#include "service/member_health.h"

/* Encoded messages merge when they follow each other. */
void
append_response(struct buffer *out, const T4__V1__ReseedResponse *r)
{
    uint8_t *room = buffer_reserve(out, protobuf_c_message_get_packed_size(&r->base) + 1);

    out->len += protobuf_c_message_pack(&r->base, room);
}

static void
append_database(struct buffer *out, T4__V1__ReseedDatabase *database)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;

    r.n_databases = 1;
    r.databases = &database;
    append_response(out, &r);
}

void
list_locate(const struct settings *set, struct t4_slice record, struct catalog_place *out)
{
    const char *url = set->place.object_store;

    catalog_locate(set, url != NULL ? url : "file:///", record, out, &(struct error){0});
}

struct tenant_list {
    const struct settings *set;
    struct buffer *out;
};

static t4_status
append_tenant(void *list, struct t4_slice record, struct error *error)
{
    const struct tenant_list *l = list;
    T4__V1__ReseedDatabase tenant = T4__V1__RESEED_DATABASE__INIT;
    struct catalog_place place;

    list_locate(l->set, record, &place);
    (void)error;
    tenant.name = place.name;
    tenant.record = (ProtobufCBinaryData){record.len, (uint8_t *)(uintptr_t)record.data};
    tenant.is_unlisted = place.is_unlisted;
    tenant.is_outside = place.is_outside;
    if (place.is_ready || place.is_unlisted)
        append_database(l->out, &tenant);
    return T4_OK;
}

t4_status
list_records(struct subject *own, list_record_fn *fn, void *arg, struct error *error)
{
    struct mvcc_walk walk;
    struct t4_slice key;
    struct version v;
    struct copy c;
    t4_status status = copy_open(own, true, &c, error), read = T4_OK;

    if (status == T4_OK) {
        mvcc_walk_begin(&walk, c.reader, slice_of(&(const uint8_t){SPACE_KEYS}, 1),
                        (struct t4_slice){0}, (uint64_t)c.base.revision);
        while (status == T4_OK && (read = mvcc_walk_next(&walk, &key, &v)) == T4_OK)
            status = fn(arg, v.value, error);
        mvcc_walk_end(&walk);
        if (read != T4_OK && read != T4_E_NOTFOUND)
            status =
                error_set(error, read, "cannot read the catalog: %s", status_text(read));
    }
    copy_close(&c);
    return status;
}

static void
append_branch(struct buffer *out, const struct hosted_branch *line, char *full_name)
{
    T4__V1__ReseedDatabase branch = T4__V1__RESEED_DATABASE__INIT;

    branch.name = line->name;
    branch.branch = full_name;
    branch.id = line->folder.id;
    branch.parent = line->folder.parent;
    branch.until_ms = line->until_ms;
    append_database(out, &branch);
}

static t4_status
list_branches(const struct donor *d, struct buffer *out, struct error *error)
{
    struct hosted_list list = {0};
    struct buffer text = {0};
    t4_status status =
        env_read_file(d->env, d->options.data_dir, ENDPOINTS_KEY, SIZE_MAX, &text, error);

    if (status == T4_OK && hosted_list_decode(buffer_slice(&text), &list) != T4_OK) {
        error_set(error, T4_E_CORRUPT, "the list of branches, %s/%s, is damaged",
                  d->options.data_dir, ENDPOINTS_KEY);
        status = error_hint(error, "delete it; only branches that others list are saved");
    }
    for (size_t i = 0; status == T4_OK && i < list.n; i++) {
        char *name = list.line[i].name, *slash = strchr(name, '/');

        append_branch(out, &list.line[i],
                      d->is_fleet && slash != NULL ? slash + 1 : name);
    }
    hosted_list_free(&list);
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* The directory of a server with --branch has the branch's id, but not its name. */
static t4_status
list_own_branch(const struct subject *own, struct buffer *out, struct error *error)
{
    const struct donor_options *o = &own->donor->options;
    const char *name = own->node != NULL ? object_place(o->backends->store).branch
                                         : o->set->place.branch;
    char none[] = "", copy[FLEET_NAME_BYTES];

    if (name == NULL) {
        error_set(error, T4_E_INVALID, "it belongs to a branch");
        return error_hint(error, "add --branch with the branch's name");
    }
    snprintf(copy, sizeof copy, "%s", name);
    append_branch(
        out, &(struct hosted_branch){.name = none, .folder = object_folder(own->store)},
        copy);
    return T4_OK;
}

t4_status
list_databases(struct subject *own, struct buffer *out, struct error *error)
{
    struct tenant_list list = {own->donor->options.set, out};
    t4_status status = own->donor->is_fleet
                           ? list_records(own, append_tenant, &list, error)
                       : own->store != NULL && object_folder(own->store).id != 0
                           ? list_own_branch(own, out, error)
                           : T4_OK;

    return status == T4_OK ? list_branches(own->donor, out, error) : status;
}

const ProtobufCBinaryData *
list_record_of(const T4__V1__ReseedResponse *list, const char *name)
{
    for (size_t i = 0; i < list->n_databases; i++) {
        const T4__V1__ReseedDatabase *t = list->databases[i];

        if (t->id == 0 && !t->is_unlisted &&
            slice_equal(slice_str(t->name), slice_of(name, strcspn(name, "/"))))
            return &t->record;
    }
    return NULL;
}

void
list_servers(const struct subject *own, struct buffer *out)
{
    T4__V1__ReseedResponse r = T4__V1__RESEED_RESPONSE__INIT;
    struct cluster_health *health = mem_zalloc(sizeof *health);
    struct server_list *list = mem_zalloc(sizeof *list);
    uint64_t members[SERVERS_MAX], reachable[SERVERS_MAX];
    const struct listed_server *self;
    char address[sizeof self->host + sizeof self->port];
    struct buffer text = {0};

    if (env_read_file(own->donor->env, own->dir, SERVERS_KEY, SERVERS_TEXT_MAX, &text,
                      NULL) != T4_OK ||
        servers_decode(buffer_slice(&text), list) != T4_OK)
        list->n = 0;
    if ((self = servers_find(list, own->identity.member_id)) != NULL) {
        snprintf(address, sizeof address, "%s:%s", self->host, self->port);
        r.peer_address = address;
    }
    for (uint32_t i = 0; i < list->n; i++)
        if (!list->server[i].is_replica)
            members[r.n_members++] = list->server[i].id;
    if (own->node != NULL)
        service_cluster_health(own->use.service, health);
    for (uint32_t i = 0; i < health->n; i++)
        if (health->member[i].state != MEMBER_UNREACHABLE)
            reachable[r.n_reachable++] = health->member[i].id;
    r.members = members;
    r.reachable = reachable;
    append_response(out, &r);
    buffer_free(&text);
    mem_free(list);
    mem_free(health);
}
