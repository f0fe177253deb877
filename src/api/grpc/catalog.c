/*
 * catalog.c - the service t4.v1.Database.  The catalog reads the messages itself.
 *
 * Threads: polling threads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "format/wire/fields.h"
#include "pb/t4pb/database.pb-c.h"

static const struct wire_schema info_schema[] = {
    {PB_DATABASE_INFO_LABELS, wire_schema_flat},
    {PB_DATABASE_INFO_LIMITS, wire_schema_flat},
    {0, 0}};
/* The three requests with a DatabaseInfo have it in the same field. */
const struct wire_schema wire_schema_database[] = {
    {PB_DATABASE_CREATE_REQUEST_DATABASE, info_schema}, {0, 0}};

/* For the audit log. */
static const char *
name_in(const ProtobufCMessage *m)
{
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(m->descriptor, "database");
    const T4__V1__DatabaseInfo *info;

    if (m->descriptor == &t4__v1__database_request__descriptor)
        return ((const T4__V1__DatabaseRequest *)m)->name;
    if (f == NULL)
        return "";
    memcpy(&info, (const char *)m + f->offset, sizeof info);
    return info != NULL ? info->name : "";
}

void
database_call(struct call *c, const ProtobufCMessage *m)
{
    const char *action = strrchr(c->method->path, '/') + 1;

    c->request.database = (struct service_database){
        .action = action,
        .name = name_in(m),
        .store = m->descriptor == &t4__v1__database_attach_request__descriptor
                     ? ((const T4__V1__DatabaseAttachRequest *)m)->url
                     : NULL,
        .writes = strcmp(action, "List") != 0 && strcmp(action, "Show") != 0 &&
                  strcmp(action, "Summary") != 0,
        .message = m};
    call_submit(c, SERVICE_DATABASE);
}
