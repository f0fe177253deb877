/*
 * admit.c - charges calls and streams to their accounts.
 *
 * A connection always gets a few calls, so that its client can log in even if its address has
 * used its share.  It also gets a few streams for keepalives and probes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"

#define ASSURED 4u

static bool
assure(const struct caller *caller, enum usage_pool pool, struct admission *a)
{
    _Atomic uint8_t *n =
        &((struct peer *)(uintptr_t)caller->peer)->assured[pool == USAGE_STREAMS];

    if (atomic_fetch_add(n, 1) >= ASSURED) {
        atomic_fetch_sub(n, 1);
        return false;
    }
    a->assured = n;
    return true;
}

static __attribute__((noinline)) const struct usage_refusal *
admit(struct service *service, const struct caller *caller, enum usage_pool pool,
      bool may_assure, struct admission *out)
{
    const struct usage_refusal *refusal = NULL;

    *out = (struct admission){.account = service_account_of(service, caller)};
    if (may_assure && !usage_has_room(out->account, pool, 1) && assure(caller, pool, out))
        usage_force(out->account, pool, 1);
    else if ((refusal = usage_charge(out->account, pool, 1)) != NULL)
        out->account = NULL;
    return refusal;
}

/*
 * While the pool has room, the connection's account saves checking the token twice.  That
 * account says nothing about a call to another database.
 */
const struct usage_refusal *
admit_call(struct grpc_api *api, struct service *service, const struct caller *caller,
           struct admission *out)
{
    if (service != api->service ||
        usage_held(api->clients, USAGE_CALLS) >= api->options.max_calls)
        return admit(service, caller, USAGE_CALLS, true, out);
    *out = (struct admission){.account = usage_of_connection(api->clients, caller->peer)};
    usage_force(out->account, USAGE_CALLS, 1);
    return NULL;
}

const struct usage_refusal *
admit_stream(struct service *service, const struct caller *caller, bool is_vital,
             struct admission *out)
{
    return admit(service, caller, USAGE_STREAMS, is_vital, out);
}

void
admission_end(struct admission *a, enum usage_pool pool)
{
    usage_release(a->account, pool, 1);
    if (a->assured != NULL)
        atomic_fetch_sub(a->assured, 1);
}

void
add_trailer(grpc_op *status, grpc_metadata *memory, const char *name, const char *value)
{
    status->data.send_status_from_server.trailing_metadata = memory;
    memory[status->data.send_status_from_server.trailing_metadata_count++] =
        (grpc_metadata){.key = grpc_slice_from_static_string(name),
                        .value = grpc_slice_from_static_string(value)};
}
