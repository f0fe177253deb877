/*
 * branch.c - the Branch service: converts its messages to requests of the service.
 *
 * One decoder serves all methods (format/travel), so protobuf-c never unpacks them.
 *
 * Threads: polling threads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "format/wire/decode.h"

static bool
has_unknown_field(const ProtobufCMessageDescriptor *type, struct t4_slice bytes)
{
    struct wire_field f;

    for (struct byte_reader r = reader_of(bytes); wire_next_field(&r, &f);)
        if (protobuf_c_message_descriptor_get_field(type, f.number) == NULL)
            return true;
    return false;
}

ProtobufCMessage *
branch_decode(const struct method *method, struct t4_slice bytes, struct arena *arena)
{
    struct branch_message *m = arena_alloc(arena, sizeof *m + bytes.len);

    *m = (struct branch_message){.base.descriptor = method->type, .length = bytes.len};
    if (bytes.len > 0)
        memcpy(m->bytes, bytes.data, bytes.len);
    /* Ignoring a field could turn a dry run, or a partial restore, into the real thing. */
    if (has_unknown_field(method->type, bytes))
        return &m->base;
    ASSERT(arena->owned == NULL);
    m->request = arena->owned =
        travel_request_decode(method->travel_op, slice_of(m->bytes, m->length));
    return m->request != NULL ? &m->base : NULL;
}

void
branch_call(struct call *c, const ProtobufCMessage *message)
{
    const struct branch_message *m = (const void *)message;

    if (m->request == NULL) {
        c->cause = CAUSE_UNKNOWN_FIELD;
        call_refuse(c, GRPC_STATUS_INVALID_ARGUMENT,
                    "t4: the request has a field that this server does not know");
        return;
    }
    c->request.travel = (struct service_travel){.request = m->request};
    call_submit(c, SERVICE_TRAVEL);
}
