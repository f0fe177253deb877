/*
 * store.c - the service t4.v1.Store.  recover/reseed reads the messages itself.
 *
 * Threads: polling threads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "pb/t4pb/store.pb-c.h"

void
store_reseed_call(struct call *c, const ProtobufCMessage *m)
{
    const T4__V1__ReseedRequest *q = (const void *)m;
    const ProtobufCEnumValue *step = protobuf_c_enum_descriptor_get_value(
        &t4__v1__reseed_request__step__descriptor, (int)q->step);

    if (step == NULL || m->n_unknown_fields > 0) {
        call_refuse(
            c, GRPC_STATUS_INVALID_ARGUMENT,
            "t4: the request has a step or a field that this server does not know");
        return;
    }
    c->request.database = (struct service_database){
        .action = step->name,
        .name = q->name,
        .store = q->to,
        .writes = q->step != T4__V1__RESEED_REQUEST__STEP__DESCRIBE,
        .message = m};
    call_submit(c, SERVICE_RESEED);
}
