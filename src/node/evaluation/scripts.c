/*
 * scripts.c - commits calls, writes with triggers, and changes of modules.
 *
 * A call arrives with a finished attempt.  If what it read still holds, we copy its writes
 * into the role's transaction.  Otherwise it goes back to a script thread, or runs here,
 * where nothing can conflict with it.
 *
 * Runs in the commit role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/boot.h"
#include "base/units.h"
#include "data/script/receipt.h"
#include "format/unfinished.h"
#include "format/wire/fields.h"
#include "node/evaluation/evaluation_int.h"

#define OPTIMISTIC_ATTEMPTS 3u

/* What becomes of a request after its turn. */
enum sequel { SEQUEL_ANSWER, SEQUEL_RETRY, SEQUEL_NO_SPACE };

/* Answers the request, or resubmits it once the data that a script missed is here. */
static void
answer_or_wait(struct evaluation *e, struct node_request *r, const struct node_work *n,
               enum etcd_error error)
{
    enum hydration_answer answer;

    if (!n->has_missing && error == ETCD_PREFIX_FULL) {
        quotas_refuse(e, r);
        return;
    }
    if (!n->has_missing) {
        apply_answer(e, r, error);
        return;
    }
    chain_free(&r->response);
    budget_reset(&r->budget);
    answer = filling_range_ready(e->filling, &n->missing, &r->hydration);
    if (answer != HYDRATION_WAITS)
        r->hydration.done(&r->hydration,
                          answer == HYDRATION_READY ? T4_OK : r->hydration.status);
}

static void
retry(struct evaluation *e, struct node_request *r)
{
    enum etcd_error error = scripting_queue(e->scripting, r, &r->task->job);

    if (error != ETCD_OK)
        apply_answer(e, r, error);
}

struct receipt_clock
scripts_receipt_clock(struct evaluation *e)
{
    uint64_t time_ms = apply_next_time_ms(e), now = core_now(e->core);

    if (e->boot_id == 0)
        e->boot_id = env_boot_id(e->core->options.env);
    return (struct receipt_clock){time_ms, e->boot_id, now / MILLISECOND,
                                  (now - e->took_over_ns) / MILLISECOND};
}

static enum etcd_error
store_receipt(struct evaluation *e, struct node_work *n, struct receipt *receipt,
              struct buffer *records)
{
    struct receipt_clock now = scripts_receipt_clock(e);
    enum etcd_error error;

    receipt->account = n->request->account;
    error = receipt_store(&n->work, &e->reader, receipt, &now, records);
    if (e->receipts == RECEIPTS_NONE)
        e->receipts = RECEIPTS_YOUNG;
    n->request->refusal = receipt->refusal;
    return error;
}

/* --- ordinary writes ---------------------------------------------------------------- */

static enum etcd_error
find_write_receipt(struct evaluation *e, struct node_work *n, struct receipt *out)
{
    const struct idempotency *i = n->request->idempotency;
    struct script_request as_call = {.json = i->digest, .idempotency_key = i->key};

    return receipt_find(&n->work, &e->reader, &as_call, out);
}

bool
scripts_replay_write(struct evaluation *e, struct node_request *r)
{
    struct receipt receipt;
    enum etcd_error error;
    struct node_work n;

    scripting_begin(e->scripting, r, &n);
    error = find_write_receipt(e, &n, &receipt);
    if (error == ETCD_FAILURE)
        script_report(&n.work, r->failure);
    script_work_free(&n.work);
    if (error == ETCD_OK && receipt.revision == 0)
        return false;
    if (error == ETCD_OK && !budget_respond(&r->budget, 0, receipt.result.len))
        error = ETCD_OVER_LIMIT;
    if (error == ETCD_OK) {
        chain_append(&r->response, receipt.result.data, receipt.result.len);
        wire_varint_field(&r->response, TXN_REPLAYED_FIELD, true);
    }
    mvcc_read_end(&e->reader);
    apply_answer(e, r, error);
    return true;
}

static enum etcd_error
store_write_receipt(struct evaluation *e, struct node_work *n, struct buffer *records)
{
    const struct chain *response = &n->request->response;
    struct buffer result = {0};
    struct receipt receipt;
    enum etcd_error error;

    /* There must be room for a conflicting value of the largest size. */
    if (response->length > 2 * (uint64_t)e->core->options.requests.max_bytes)
        return ETCD_REQUEST_TOO_LARGE;
    if ((error = find_write_receipt(e, n, &receipt)) != ETCD_OK)
        return error;
    chain_copy(response, buffer_reserve(&result, response->length));
    receipt.revision = e->now.revision + (txn_count_writes(e->txn) > 0);
    receipt.result = slice_of(result.data, response->length);
    error = store_receipt(e, n, &receipt, records);
    buffer_free(&result);
    return error;
}

/* Replaces the response with a CallResponse, which includes that of a transaction. */
static enum etcd_error
explain_write(struct evaluation *e, struct node_work *n, enum etcd_error error)
{
    struct node_request *r = n->request;
    struct chain original;

    chain_init(&original);
    chain_splice(&original, &r->response);
    error = scripting_respond(n, error, e->now.revision, 0);
    if (r->op == NODE_TXN)
        wire_message_field(&r->response, PB_CALL_RESPONSE_TXN, &original);
    chain_free(&original);
    return error;
}

void
scripts_finish_write(struct evaluation *e, struct node_request *r, bool urgent)
{
    struct buffer records = {0};
    enum etcd_error error;
    struct node_work n;

    scripting_begin(e->scripting, r, &n);
    triggers_attach(e, &n);
    n.work.expires = r->as_expiry;
    error = triggers_fire(e, &n);
    if (error == ETCD_OK && !urgent)
        error = quotas_check_writes(e, r);
    if (error == ETCD_OK)
        error = triggers_show_writes(e);
    if (error == ETCD_OK && r->idempotency != NULL) {
        urgent &= txn_count_writes(e->txn) > 0; /* a receipt alone frees no space */
        error = store_write_receipt(e, &n, &records);
    }
    if (r->record != NULL)
        buffer_append(&records, r->record, sizeof *r->record);
    if (error != ETCD_OK || r->dry_run)
        error = explain_write(e, &n, error);
    else
        error = leases_apply_work(e, &n.work, &records, urgent);
    if (error == ETCD_OK && !r->dry_run && r->record != NULL &&
        slice_equal(r->record->key, slice_str(UNFINISHED_KEY)))
        core_set_unfinished(e->core, &r->record->value);
    mvcc_read_end(&e->reader);
    script_work_free(&n.work);
    buffer_free(&records);
    answer_or_wait(e, r, &n, error);
}

/* --- calls -------------------------------------------------------------------------- */

static bool
has_effects(const struct script_work *w)
{
    return txn_count_writes(w->txn) > 0 || w->lease_changes.len > 0;
}

static bool
adds_data(const struct script_work *w)
{
    const struct lease_change *changes = (const void *)w->lease_changes.data;

    for (size_t i = 0; i < txn_count_writes(w->txn); i++) {
        const struct mutation *m = txn_write_at(w->txn, i);

        if (m != NULL && !(m->flags & MUTATION_TOMBSTONE))
            return true;
    }
    for (size_t i = 0; i < w->lease_changes.len / sizeof *changes; i++)
        if (changes[i].kind == LEASE_GRANTED)
            return true;
    return false;
}

/*
 * True if the attempt's outcome stands; its writes are then in the role's transaction.  An
 * attempt without effects needs no validation: it took place at its snapshot.
 */
static bool
adopt(struct evaluation *e, struct script_task *t)
{
    struct script_work *w = &t->attempt.work;
    bool conflict;

    if (t->catalog == NULL || w->retry != RETRY_NOT)
        return false;
    if (t->error == ETCD_FAILURE && w->failure->code == CODE_CANCELLED)
        return true;
    conflict = t->request->rights_changed || t->term != e->core->term ||
               t->epoch != e->filling->epoch || w->revision > e->now.revision;
    if (!conflict && (t->error != ETCD_OK || !has_effects(w)))
        return true;
    /* A compaction may have removed the tombstone that would show a conflict. */
    conflict |= t->catalog != e->catalog || e->now.compacted > w->revision;
    if (!conflict) {
        t->attempt.evaluation = e;
        t->error = script_rebase(w, e->txn, e->now.revision, e->leases, &conflict);
        triggers_attach(e, &t->attempt);
    }
    metric_add_alone(&e->core->metrics, METRIC_SCRIPT_CONFLICTS, conflict);
    return !conflict;
}

/* Makes the last attempt if it is due.  False: the call goes back to a script thread. */
static bool
run_exclusively(struct evaluation *e, struct script_task *t)
{
    struct script_work *w = &t->attempt.work;
    bool brief = t->is_light;

    /* Repeating a short call here costs less than handing it to another thread. */
    if (!brief && w->retry != RETRY_IN_ROLE && t->attempts < OPTIMISTIC_ATTEMPTS)
        return false;
    scripting_forget(t);
    budget_reset(&t->request->budget);
    scripting_begin(e->scripting, t->request, &t->attempt);
    triggers_attach(e, &t->attempt);
    leases_catch_up(e);
    w->ticket = &t->ticket;
    w->brief = brief;
    t->error = script_call(w, &t->request->script);
    if (t->error == ETCD_OK && !budget_respond(&t->request->budget, 0, w->result.len))
        t->error = ETCD_OVER_LIMIT;
    if (w->retry != RETRY_NOT || (brief && triggers_cover_writes(e, t->request)))
        return false;
    t->attempts++;
    metric_add_alone(&e->core->metrics, METRIC_SCRIPT_EXCLUSIVE, 1);
    return true;
}

/* Sets e->result for a follower's request.  It lasts as long as `room`. */
static void
log_result(struct evaluation *e, int64_t revision, const struct chain *body,
           struct buffer *room)
{
    buffer_append_varint(room, (uint64_t)revision);
    chain_flatten(body, room);
    e->result = buffer_slice(room);
}

static void
log_call_result(struct evaluation *e, struct script_task *t, int64_t revision,
                struct buffer *room)
{
    struct chain body;

    chain_init(&body);
    wire_varint_field(&body, PB_CALL_RESPONSE_ATTEMPTS, t->attempts);
    script_respond(&t->attempt.work, ETCD_OK, &body);
    log_result(e, revision, &body, room);
    chain_free(&body);
}

/* Logs the call's writes, those of its triggers, and its receipt, which may be NULL. */
static enum etcd_error
commit_call(struct evaluation *e, struct script_task *t, struct receipt *receipt)
{
    struct script_work *w = &t->attempt.work;
    uint64_t version = w->function->module->version.number;
    bool writes = txn_count_writes(e->txn) > 0, adds = adds_data(w);
    struct buffer records = {0}, result = {0};
    enum etcd_error error;

    e->origin.via = VIA_SCRIPT;
    e->origin.name = slice_str(w->function->origin);
    error = writes ? triggers_fire(e, &t->attempt) : ETCD_OK;
    if (error == ETCD_OK && adds)
        error = quotas_check_writes(e, t->request);
    if (error == ETCD_OK)
        error = script_close_ticket(w);
    if (error != ETCD_OK || t->request->dry_run)
        return error;
    if (receipt != NULL) {
        receipt->revision = w->revision + writes;
        receipt->version = version;
        receipt->result = buffer_slice(&w->result);
        error = store_receipt(e, &t->attempt, receipt, &records);
    }
    if (error == ETCD_OK && e->origin.id.sender != 0)
        log_call_result(e, t, w->revision + writes, &result);
    if (error == ETCD_OK)
        error = leases_apply_work(e, w, &records, !t->needs_space);
    w->revision += error == ETCD_OK && writes;
    e->result = (struct t4_slice){};
    buffer_free(&result);
    buffer_free(&records);
    return error;
}

static void
replay(struct evaluation *e, struct node_request *r, const struct receipt *receipt)
{
    struct response_header header = core_header(e->core, receipt->revision);

    metric_add_alone(&e->core->metrics, METRIC_SCRIPT_REPLAYS, 1);
    wire_header_field(&r->response, PB_HEADER, &header);
    wire_bytes_field(&r->response, PB_CALL_RESPONSE_RESULT, receipt->result);
    wire_varint_field(&r->response, PB_CALL_RESPONSE_VERSION, receipt->version);
    wire_varint_field(&r->response, PB_CALL_RESPONSE_REPLAYED, true);
}

/* Leaves the request's result in t->error. */
static enum sequel
decide_call(struct evaluation *e, struct script_task *t)
{
    struct node_request *r = t->request;
    struct script_work *w = &t->attempt.work;
    bool is_keyed = r->script.idempotency_key.len > 0 && !r->dry_run;
    enum etcd_error error = ETCD_OK;
    struct receipt receipt = {0};

    w->user = r->origin.user; /* admit() may have released the old bytes */
    if (is_keyed)
        error = receipt_find(w, &e->reader, &r->script, &receipt);
    if (error == ETCD_OK && receipt.revision > 0) {
        replay(e, r, &receipt);
        t->error = ETCD_OK;
        return SEQUEL_ANSWER;
    }
    if (error == ETCD_OK) {
        if (!adopt(e, t) && !run_exclusively(e, t))
            return SEQUEL_RETRY;
        error = t->error;
        is_keyed &= !script_waits(w); /* only the run that answers stores its result */
    }
    if (error == ETCD_OK) {
        t->needs_space = !r->dry_run && (has_effects(w) ? adds_data(w) : is_keyed);
        r->bytes = (uint32_t)w->written_bytes;
        if (t->needs_space && alarm_lacks_space(e, r))
            return SEQUEL_NO_SPACE;
        error = commit_call(e, t, is_keyed ? &receipt : NULL);
    }
    if (!e->has_entry && !core_is_proven(e->core)) /* it was only a read (I5) */
        error = ETCD_NO_LEADER;
    if (!t->attempt.has_missing)
        t->error = scripting_respond(&t->attempt, error, w->revision, t->attempts);
    return SEQUEL_ANSWER;
}

static void
evaluate_call(struct evaluation *e, struct node_request *r)
{
    struct script_task *t = r->task;
    enum etcd_error error = leases_begin_txn(e);
    enum sequel sequel = SEQUEL_ANSWER;

    t->attempt.has_missing = false;
    if (error == ETCD_OK) {
        sequel = decide_call(e, t);
        error = t->error;
        mvcc_read_end(&e->reader);
    }
    scripting_forget(t);
    if (sequel == SEQUEL_RETRY)
        retry(e, r);
    else if (sequel == SEQUEL_NO_SPACE)
        alarm_refuse_space(e, r);
    else
        answer_or_wait(e, r, &t->attempt, error);
}

/* --- modules ------------------------------------------------------------------------ */

enum etcd_error
scripts_log_catalog(struct evaluation *e, struct catalog *next)
{
    /* Urgent: a full disk must not prevent repairing a trigger that blocks deletes. */
    struct effects f = {.urgent = true};
    enum etcd_error error;
    struct buffer records = {0};

    catalog_diff(e->catalog, next, &records);
    f.extra = (const void *)records.data;
    f.n_extra = records.len / sizeof *f.extra;
    if (f.n_extra == 0)
        return ETCD_OK;
    error = scripting_can_stage(e->scripting) ? apply_effects(e, &f) : ETCD_BACKLOG_FULL;
    buffer_free(&records);
    if (error == ETCD_OK) {
        catalog_unref(e->catalog);
        e->catalog = catalog_ref(next);
        scripting_stage(e->scripting, e->now.index, false, next);
    }
    return error;
}

static void
evaluate_modules(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    struct script_task *t = r->task;
    bool changes = t->error == ETCD_OK && t->next != t->catalog && !r->dry_run;
    enum etcd_error error = t->error;
    struct buffer result = {0};

    /*
     * The caller has other rights now, another change came first, or an election rolled
     * back the catalog that we read.
     */
    if (r->rights_changed ||
        ((changes || t->term != e->core->term) && t->catalog != e->catalog)) {
        retry(e, r);
        return;
    }
    if (changes && e->origin.id.sender != 0)
        log_result(e, header.revision, &t->modules, &result);
    if (changes)
        error = scripts_log_catalog(e, t->next);
    else if (error == ETCD_FAILURE)
        script_report(&t->attempt.work, r->failure);
    e->result = (struct t4_slice){};
    buffer_free(&result);
    if (!e->has_entry && !core_is_proven(e->core))
        error = ETCD_NO_LEADER;
    wire_header_field(&r->response, PB_HEADER, &header);
    chain_splice(&r->response, &t->modules);
    apply_answer(e, r, error);
}

void
scripts_evaluate(struct evaluation *e, struct node_request *r)
{
    if (r->script.op == SCRIPT_CALL)
        evaluate_call(e, r);
    else
        evaluate_modules(e, r);
}
