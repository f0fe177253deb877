/*
 * users.c - logs changes of users and roles, and shows the service the keys of a lease.
 *
 * The node keeps the accounts but never decides about permission: see node_request.admit.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/accounts/signers.h"
#include "format/wire/fields.h"
#include "node/evaluation/evaluation_int.h"

#define ATTACHMENT_PREFIX 9 /* the space and the lease's id */

/* --- changes ------------------------------------------------------------------------ */

enum etcd_error
users_log(struct evaluation *e, const struct auth_records *records)
{
    /* Urgent: a full disk must not prevent taking a permission away. */
    struct effects f = {.extra = records->at, .n_extra = records->n, .urgent = true};
    enum etcd_error error =
        publication_can_stage(e->publication) ? apply_effects(e, &f) : ETCD_BACKLOG_FULL;

    if (error != ETCD_OK)
        return error;
    for (const struct mutation *m = records->at; m < records->at + records->n; m++) {
        const struct t4_slice *value = m->flags & MUTATION_TOMBSTONE ? NULL : &m->value;
        bool applied = accounts_apply(&e->accounts, m->key, value) &&
                       prefix_uses_apply(&e->prefixes, m->key, value);

        CHECK(applied);
    }
    publication_stage(e->publication, e->now.index, e->accounts);
    return ETCD_OK;
}

static enum etcd_error
log_quota(struct evaluation *e, const struct quota *q, const struct auth_records *records)
{
    enum etcd_error error = users_log(e, records);

    if (error == ETCD_OK && q->subject == QUOTA_PREFIX)
        quotas_begin_count(e, q->name);
    return error;
}

void
users_evaluate(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    struct auth_records records = {0};
    enum etcd_error error;

    wire_header_field(&r->response, PB_HEADER, &header);
    r->accounts.may_log_grants = e->core->identity.format >= DATA_FORMAT_GRANTS;
    error = accounts_evaluate(e->accounts, &r->accounts, e->core->options.env,
                              &r->response, &records);
    if (accounts_request_adds_signer(&r->accounts) &&
        e->core->identity.format < DATA_FORMAT_SIGNERS)
        error = ETCD_FORMAT_TOO_OLD;
    if (error == ETCD_OK && records.n > 0 && r->accounts.quota != NULL)
        error = log_quota(e, r->accounts.quota, &records);
    else if (error == ETCD_OK && records.n > 0)
        error = users_log(e, &records);
    else if (!core_is_proven(e->core)) /* it was only a read (I5) */
        error = ETCD_NO_LEADER;
    auth_records_free(&records);
    apply_answer(e, r, error);
}

/* --- for admit() -------------------------------------------------------------------- */

struct accounts *
node_evaluated_accounts(struct evaluation *e)
{
    return e->accounts;
}

bool
node_evaluated_has_lease(struct evaluation *e, int64_t id)
{
    return lease_is_alive(e->leases, id);
}

enum etcd_error
node_evaluated_read(struct evaluation *e, struct mvcc_reader *reader, int64_t *revision,
                    int64_t *compacted)
{
    *revision = e->now.revision;
    *compacted = e->now.compacted;
    return etcd_read_error(mvcc_read_begin(e->core->mvcc, reader));
}

/*
 * Replaces *at with the lease's first attachment from there on.  NOTFOUND: none.  It must
 * step over the keys that have left the lease since the last compaction.
 */
static t4_status
seek_attachment(struct mvcc_reader *reader, int64_t id, struct buffer *at,
                uint64_t *steps)
{
    uint8_t end[ATTACHMENT_PREFIX] = {SPACE_ATTACHMENTS};
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status;
    bool exists;

    put_u64be(end + 1, (uint64_t)id + 1);
    mvcc_walk_begin(&walk, reader, buffer_slice(at),
                    slice_of(end, (uint64_t)id == UINT64_MAX ? 0 : sizeof end),
                    STAMP_NEWEST);
    do
        ++*steps;
    while ((status = mvcc_walk_step(&walk, &ikey, &v, &exists)) == T4_OK && !exists);
    if (status == T4_OK) {
        buffer_assign(at, ikey);
    }
    mvcc_walk_end(&walk);
    return status;
}

static enum etcd_error
visit_attachments(struct mvcc_reader *reader, int64_t id, node_key_visitor *visit,
                  void *arg, uint64_t *steps)
{
    uint8_t prefix[ATTACHMENT_PREFIX] = {SPACE_ATTACHMENTS};
    enum etcd_error error = ETCD_OK;
    struct buffer at = {0};
    t4_status status;

    put_u64be(prefix + 1, (uint64_t)id);
    buffer_append(&at, prefix, sizeof prefix);
    while ((status = seek_attachment(reader, id, &at, steps)) == T4_OK) {
        struct t4_slice key = slice_of(at.data + sizeof prefix, at.len - sizeof prefix);
        struct t4_slice skip_to = {0};

        error = visit(arg, key, &skip_to);
        if (error != ETCD_OK || range_is_open(skip_to))
            break;
        if (slice_compare(skip_to, key) > 0) {
            at.len = sizeof prefix;
            buffer_append_slice(&at, skip_to);
        } else {
            buffer_append_u8(&at, 0); /* the next possible key */
        }
    }
    buffer_free(&at);
    return error != ETCD_OK ? error : etcd_read_error(status);
}

static enum etcd_error
visit_lease(struct evaluation *e, int64_t id, node_key_visitor *visit, void *arg,
            uint64_t *steps)
{
    struct mvcc_reader reader;
    enum etcd_error error;
    t4_status status;

    if (lease_find(e->leases, id) == NULL)
        return ETCD_OK;
    /* Keys that are still in the checkpoint must not pass for "no keys". */
    if (!filling_lease_ready(e->filling, id, false))
        return ETCD_NOT_HYDRATED;
    status = mvcc_read_begin(e->core->mvcc, &reader);
    if (status != T4_OK)
        return etcd_read_error(status);
    error = visit_attachments(&reader, id, visit, arg, steps);
    mvcc_read_end(&reader);
    return error;
}

struct t4_slice
node_lease_owner(struct evaluation *e, int64_t id)
{
    const struct lease *l = lease_find(e->leases, id);

    return l != NULL ? l->owner : slice_of(NULL, 0);
}

static enum etcd_error
count_steps(struct evaluation *e, enum etcd_error error, uint64_t steps)
{
    bool is_within = e->budget == NULL || budget_work(e->budget, steps);

    return error != ETCD_OK || is_within ? error : ETCD_TOO_MUCH_WORK;
}

enum etcd_error
node_visit_lease(struct evaluation *e, int64_t id, node_key_visitor *visit, void *arg)
{
    uint64_t steps = 0;
    enum etcd_error error = visit_lease(e, id, visit, arg, &steps);

    return count_steps(e, error, steps);
}

enum etcd_error
node_visit_all_leases(struct evaluation *e, node_key_visitor *visit, void *arg)
{
    enum etcd_error error = ETCD_OK;
    uint64_t count, steps = 0;
    int64_t *ids = lease_ids_by_expiry(e->leases, &count);

    for (uint64_t i = 0; i < count && error == ETCD_OK; i++)
        error = visit_lease(e, ids[i], visit, arg, &steps);
    mem_free(ids);
    return count_steps(e, error, steps);
}
