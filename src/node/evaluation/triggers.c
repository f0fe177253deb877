/*
 * triggers.c - lets triggers work on the transaction that the commit role is evaluating.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/triggers.h"

#include "data/txn/stepwise.h"
#include "node/evaluation/evaluation_int.h"

static bool
are_allowed(const struct evaluation *e, const struct node_request *r)
{
    return !e->core->options.script.no_triggers && (r == NULL || !r->no_triggers);
}

static bool
are_enabled(const struct evaluation *e, const struct node_request *r)
{
    return e->catalog->n_triggers > 0 && are_allowed(e, r);
}

static bool
covers_operations(const struct catalog *c, const struct operation *o, uint32_t n)
{
    for (; n > 0; n--, o++)
        if ((o->kind == OPERATION_PUT && catalog_covers(c, o->put.key)) ||
            (o->kind == OPERATION_DELETE_RANGE &&
             catalog_covers(c, o->delete_range.key)) ||
            (o->kind == OPERATION_TXN &&
             (covers_operations(c, o->txn.success, o->txn.n_success) ||
              covers_operations(c, o->txn.failure, o->txn.n_failure))))
            return true;
    return false;
}

bool
triggers_may_fire(const struct evaluation *e, const struct node_request *r)
{
    const struct catalog *c = e->catalog;

    if (!are_enabled(e, r))
        return false;
    switch ((int)r->op) {
    case NODE_PUT: return catalog_covers(c, r->put.key);
    case NODE_DELETE_RANGE: return catalog_covers(c, r->delete_range.key);
    case NODE_TXN:
        return covers_operations(c, &(struct operation){OPERATION_TXN, .txn = r->txn}, 1);
    case NODE_SCRIPT: return script_triggers_cover(c, r->task->overlay, 0);
    case NODE_LEASE_KEEPALIVE: return c->events & T4_ON_EXPIRE; /* it may end the lease */
    default: return false;
    }
}

bool
node_evaluated_has_trigger(const struct evaluation *e, struct t4_slice key)
{
    return are_enabled(e, NULL) && catalog_covers(e->catalog, key);
}

bool
node_evaluated_has_expiry_trigger(const struct evaluation *e, struct t4_slice key)
{
    for (size_t i = 0; are_enabled(e, NULL) && i < e->catalog->n_triggers; i++) {
        const struct declaration *trigger = &e->catalog->triggers[i]->is;

        if ((trigger->events & T4_ON_EXPIRE) && trigger->mode != TRIGGER_LOG_ONLY &&
            (key.len == 0 || trigger_covers(trigger, key)))
            return true;
    }
    return false;
}

void
node_evaluated_observe(struct evaluation *e, node_observer_fn *fn, void *arg)
{
    e->observer = fn;
    e->observer_arg = arg;
}

enum etcd_error
triggers_show_writes(struct evaluation *e)
{
    for (size_t i = 0; e->observer != NULL && i < txn_count_writes(e->txn); i++) {
        const struct mutation *m = txn_write_at(e->txn, i);
        struct key_value before, after;
        enum etcd_error error;

        if (m == NULL)
            continue;
        if ((error = txn_get(e->txn, m->key, e->now.revision, &before)) != ETCD_OK ||
            (error = txn_get(e->txn, m->key, 0, &after)) != ETCD_OK)
            return error;
        before.key = after.key = m->key;
        e->observer(e->observer_arg, &before, &after);
    }
    return ETCD_OK;
}

bool
triggers_cover_writes(const struct evaluation *e, const struct node_request *r)
{
    return are_enabled(e, r) && script_triggers_cover(e->catalog, e->txn, 0);
}

void
triggers_attach(struct evaluation *e, struct node_work *n)
{
    txn_use_budget(e->txn, NULL); /* scripts have a limit on their time instead */
    n->evaluation = e;
    n->reader = &e->reader;
    n->work.catalog = n->work.draft != NULL ? n->work.draft : e->catalog;
    n->work.txn = e->txn;
    n->work.revision = e->now.revision;
    n->work.leases = e->leases;
    n->work.lease_now_ns = core_lease_now(e->core);
    n->work.is_filling = e->reader_is_filling;
}

enum etcd_error
triggers_fire(struct evaluation *e, struct node_work *n)
{
    bool fires = n->work.catalog->n_triggers > 0 && are_allowed(e, n->request);
    enum etcd_error error = fires ? script_fire(&n->work) : ETCD_OK;

    if (n->work.first_writer != NULL && e->origin.name.len == 0) {
        e->origin.via = VIA_TRIGGER;
        e->origin.name = slice_str(n->work.first_writer->origin);
    }
    return error;
}
