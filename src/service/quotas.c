/*
 * quotas.c - turns quotas into the limits of accounts, and lists them with their use.
 *
 * base/usage enforces the limits of users.  node/evaluation/quotas.c enforces those of prefixes.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/quotas.h"

#include "base/usage/usage.h"
#include "format/wire/fields.h"
#include "service/service_int.h"

static const enum usage_pool pool_of[] = {[QUOTA_REQUESTS] = USAGE_REQUESTS,
                                          [QUOTA_LEASES] = USAGE_LEASES,
                                          [QUOTA_WATCHERS] = USAGE_WATCHERS};

void
service_apply_quotas(struct usage_account *account, const struct accounts *a,
                     const struct auth_user *user)
{
    struct quota q = accounts_quota_of(a, user);

    for (unsigned i = 0; i < sizeof pool_of / sizeof *pool_of; i++)
        usage_set_limit(account, pool_of[i],
                        q.limit[i] == QUOTA_NONE ? USAGE_UNLIMITED : q.limit[i]);
}

/* --- the list ----------------------------------------------------------------------- */

static int64_t
use_of_user(struct service *s, struct t4_slice name, enum usage_pool pool)
{
    struct usage_account *account = usage_account_find(s->clients, USAGE_USER, name);
    struct usage_figures f;

    if (account == NULL)
        return 0;
    usage_figures(account, pool, &f);
    usage_account_unref(account);
    return (int64_t)(usage_pools[pool].is_spent ? f.per_second : f.amount);
}

/* Appends a t4.v1.QuotaLimit. */
static enum etcd_error
write_limit(struct service *s, const struct quota *q, enum quota_limit which,
            struct chain *item)
{
    enum etcd_error error = ETCD_OK;
    struct chain limit;
    int64_t used = -1;

    if (q->subject == QUOTA_PREFIX)
        error = node_prefix_bytes(s->node, q->name, &used);
    else if (q->subject == QUOTA_USER)
        used = use_of_user(s, q->name, pool_of[which]);
    chain_init(&limit);
    wire_bytes_field(&limit, PB_QUOTA_LIMIT_NAME, slice_str(quota_limit_names[which]));
    wire_varint_field(&limit, PB_QUOTA_LIMIT_LIMIT, q->limit[which]);
    wire_varint_field(&limit, PB_QUOTA_LIMIT_USED, (uint64_t)used);
    wire_message_field(item, PB_QUOTA_ITEM_LIMITS, &limit);
    return error;
}

enum etcd_error
service_quotas_write(struct service_request *r)
{
    struct accounts *a = service_current_accounts(r->service);
    enum etcd_error error = ETCD_OK;
    struct response_header header;

    service_begin_answer(r, &header);
    for (size_t i = 0; i < accounts_n_quotas(a) && error == ETCD_OK; i++) {
        const struct quota *q = accounts_quota(a, i);
        struct chain item;

        chain_init(&item);
        wire_bytes_field(&item, PB_QUOTA_ITEM_SUBJECT,
                         slice_str(quota_subject_names[q->subject]));
        wire_bytes_field(&item, PB_QUOTA_ITEM_NAME, q->name);
        for (unsigned k = 0; k < QUOTA_LIMITS && error == ETCD_OK; k++)
            if (q->limit[k] != QUOTA_NONE)
                error = write_limit(r->service, q, k, &item);
        wire_message_field(&r->node.response, PB_QUOTA_RESPONSE_QUOTAS, &item);
    }
    accounts_unref(a);
    return error;
}
