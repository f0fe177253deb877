/*
 * evaluate.c - turns a validated request into writes and its response.
 *
 * A transaction takes three steps, as in etcd.  First it evaluates the comparisons of all
 * levels on the path taken, on the state before the request.  Then it checks what that
 * path will do (leases, keys that must exist, revisions), on the same state.  Then it
 * carries out the operations in order, and each sees the writes before it.  An error in
 * the first two steps leaves nothing behind.  In the third, only the storage engine or
 * the budget can fail.
 *
 * Headers of nested responses contain only a revision; that of a nested transaction is
 * empty.
 *
 * Runs in the commit role, or on any thread for a read-only transaction.  Recursion is bounded
 * by TXN_DEPTH_MAX.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "data/txn/txn_int.h"
#include "format/wire/fields.h"

/*
 * Responses of operations up to this size are copied into the answer; larger ones are
 * linked.
 */
#define COPY_MAX 1024u

/* After any failure, neither writes nor a response remain. */
static enum etcd_error
give_up(struct txn *t, enum etcd_error e, struct chain *out)
{
    txn_drop_writes(t);
    chain_free(out);
    return e;
}

static bool
lease_exists(const struct txn *t, int64_t lease)
{
    return t->leases->exists(t->leases->arg, lease);
}

/* Counts a key that the response is about to get. */
static bool
may_return(struct txn *t, struct t4_slice key, const struct version *v)
{
    return budget_respond(t->budget, 1, KEY_VALUE_OVERHEAD + key.len + v->value.len);
}

/* --- operations: each appends a whole response with the given header ---------------- */

static enum etcd_error
do_put(struct txn *t, const struct put_request *r, const struct response_header *header,
       struct chain *out)
{
    struct mutation m = {
        .space = SPACE_KEYS, .key = r->key, .value = r->value, .lease = r->lease};
    struct version old;
    bool live;
    int64_t write;
    enum key_part part = r->prev_kv || r->ignore_value ? KEY_WHOLE : KEY_HEAD;
    enum etcd_error e = txn_look(t, r->key, part, &old, &live, &write);

    if (e != ETCD_OK)
        return e;
    if (!live && (r->ignore_value || r->ignore_lease))
        return ETCD_KEY_NOT_FOUND;
    /* Other values come with the request, and were counted with it. */
    if ((r->ignore_value && !budget_hold(t->budget, write_memory(old.value.len))) ||
        (r->prev_kv && live && !may_return(t, r->key, &old)))
        return ETCD_OVER_LIMIT;
    /* Copy the old value: the reader's copy may be gone when the mutations are used. */
    if (r->ignore_value)
        m.value = txn_keep(t, old.value);
    if (r->ignore_lease)
        m.lease = old.lease;
    m.version = live ? old.version + 1 : 1;
    m.create_revision = live ? old.create_revision : txn_next_revision(t);
    txn_add_write(t, &m, &old, live, write);
    wire_header_field(out, PB_HEADER, header);
    if (r->prev_kv && live) {
        struct key_value kv = key_value_of(r->key, &old, txn_next_revision(t));

        wire_key_value_field(out, PB_PUT_RESPONSE_PREV_KV, &kv);
    }
    return ETCD_OK;
}

static void
delete_key(struct txn *t, struct t4_slice key, const struct version *old, int64_t write)
{
    struct mutation m = {.space = SPACE_KEYS, .flags = MUTATION_TOMBSTONE, .key = key};

    txn_add_write(t, &m, old, true, write);
}

/*
 * Deletes everything in the range.  `previous` gets DeleteRangeResponse.prev_kvs if
 * requested.
 */
static enum etcd_error
delete_walk(struct txn *t, const struct delete_range_request *r, struct chain *previous,
            int64_t *deleted)
{
    struct range_walk walk;
    struct t4_slice key;
    struct version v;
    enum etcd_error e;

    txn_walk_begin(t);
    range_walk_begin(&walk, t->reader, r->key, r->range_end, t->revision);
    while (range_walk_next(&walk, &key, &v)) {
        bool own = v.stamp > (uint64_t)t->revision;

        if (!budget_delete(t->budget, write_memory(key.len)) ||
            (r->prev_kv && !may_return(t, key, &v)))
            break;
        /* A key can be deleted only once, so its put has paid for these steps. */
        walk.work -= steps_of(1 + key.len + v.value.len);
        key = txn_keep(t, key); /* the walk's key is only valid until its next step */
        if (r->prev_kv) {
            struct key_value kv = key_value_of(key, &v, txn_next_revision(t));

            wire_key_value_field(previous, PB_DELETE_RANGE_RESPONSE_PREV_KVS, &kv);
        }
        delete_key(t, key, &v, own ? txn_find_write(t, key) : -1);
        ++*deleted;
    }
    txn_walk_end(t);
    e = range_walk_end(&walk);
    if (e == ETCD_OK && t->budget->refusal != NULL)
        e = ETCD_OVER_LIMIT;
    return e == ETCD_OK ? txn_spend(t, walk.work) : e;
}

static enum etcd_error
delete_single(struct txn *t, const struct delete_range_request *r, struct chain *previous,
              int64_t *deleted)
{
    struct version old;
    bool live;
    int64_t write;
    enum etcd_error e =
        txn_look(t, r->key, r->prev_kv ? KEY_WHOLE : KEY_HEAD, &old, &live, &write);

    if (e != ETCD_OK || !live)
        return e;
    if (r->prev_kv && !may_return(t, r->key, &old))
        return ETCD_OVER_LIMIT;
    if (r->prev_kv) {
        struct key_value kv = key_value_of(r->key, &old, txn_next_revision(t));

        wire_key_value_field(previous, PB_DELETE_RANGE_RESPONSE_PREV_KVS, &kv);
    }
    delete_key(t, r->key, &old, write);
    *deleted = 1;
    return ETCD_OK;
}

static enum etcd_error
do_delete_range(struct txn *t, const struct delete_range_request *r,
                struct response_header *header, struct chain *out)
{
    struct chain previous;
    int64_t deleted = 0;
    enum etcd_error e;

    chain_init(&previous);
    if (range_is_single(r->range_end))
        e = delete_single(t, r, &previous, &deleted);
    else
        e = delete_walk(t, r, &previous, &deleted);
    if (e == ETCD_OK) {
        header->revision = txn_seen_revision(t);
        wire_header_field(out, PB_HEADER, header);
        wire_varint_field(out, PB_DELETE_RANGE_RESPONSE_DELETED, (uint64_t)deleted);
        chain_splice(out, &previous);
    }
    chain_free(&previous);
    return e;
}

static enum etcd_error
do_range(struct txn *t, const struct range_request *r,
         const struct response_header *header, struct chain *out)
{
    struct range_source source = {t->reader, r->revision > 0 ? r->revision : t->revision,
                                  txn_seen_revision(t), t->budget, NULL};
    struct key_value kv;
    struct version v;
    bool live, too_long = false;
    int64_t write;
    enum etcd_error e;

    if (!range_is_single(r->range_end)) {
        if (r->revision <= 0) /* a read in the past does not see the request's writes */
            txn_walk_begin(t);
        e = range_encode(&source, r, header, t->reads.max_keys, &too_long, out);
        txn_walk_end(t);
        return too_long ? ETCD_TOO_MUCH_WORK : e;
    }
    if (r->revision > 0)
        e = key_read(t->reader, r->key, (uint64_t)r->revision, KEY_WHOLE, &v, &live);
    else
        e = txn_look(t, r->key, KEY_WHOLE, &v, &live, &write);
    if (e == ETCD_OK && r->revision > 0)
        e = txn_spend(t, SEEK_STEPS + (live ? steps_of(v.value.len) : 0));
    if (e != ETCD_OK)
        return e;
    if (live && !r->count_only &&
        !budget_respond(t->budget, 1,
                        KEY_VALUE_OVERHEAD + r->key.len +
                            (r->keys_only ? 0 : v.value.len)))
        return ETCD_OVER_LIMIT;
    if (live)
        kv = key_value_of(r->key, &v, source.newest);
    range_encode_single(r, live ? &kv : NULL, header, out);
    return ETCD_OK;
}

/* A read changes nothing, so it may be left to another evaluation (notes.h). */
static enum etcd_error
do_read(struct txn *t, const struct range_request *r,
        const struct response_header *header, struct chain *out)
{
    uint64_t before = t->budget->steps;
    enum etcd_error e;

    t->reads.has_omitted = t->reads.may_omit;
    if (t->reads.may_omit)
        return ETCD_OK;
    if (txn_reads_too_much(t, 0))
        return ETCD_TOO_MUCH_WORK;
    e = do_range(t, r, header, out);
    t->reads.steps += t->budget->steps - before + out->length / STEP_BYTES;
    return e;
}

/* --- transactions ------------------------------------------------------------------- */

static const struct operation *
branch_of(const struct txn_request *r, bool taken, uint32_t *n)
{
    *n = taken ? r->n_success : r->n_failure;
    return taken ? r->success : r->failure;
}

static void
extend_path(struct txn *t, bool taken)
{
    array_make_room(t->path, t->n_path, t->path_capacity);
    t->path[t->n_path++] = taken;
}

/* Decides which branch this transaction takes, and those nested in that branch. */
static enum etcd_error
decide_path(struct txn *t, const struct txn_request *r)
{
    const struct operation *ops;
    uint32_t n;
    bool taken;
    enum etcd_error e = txn_compares_hold(t, r->compare, r->n_compare, &taken);

    extend_path(t, taken);
    ops = branch_of(r, taken, &n);
    for (uint32_t i = 0; i < n && e == ETCD_OK; i++)
        if (ops[i].kind == OPERATION_TXN)
            e = decide_path(t, &ops[i].txn);
    return e;
}

/*
 * In a transaction, a missing key is reported before a missing lease; outside of one,
 * after it.
 */
static enum etcd_error
check_put(struct txn *t, const struct put_request *r)
{
    if (r->ignore_value || r->ignore_lease) {
        struct version old;
        bool live;
        enum etcd_error e = txn_look_before(t, r->key, KEY_HEAD, &old, &live);

        if (e != ETCD_OK)
            return e;
        if (!live)
            return ETCD_KEY_NOT_FOUND;
    }
    if (r->lease != 0 && !lease_exists(t, r->lease))
        return ETCD_LEASE_NOT_FOUND;
    return ETCD_OK;
}

static enum etcd_error
check_range(const struct txn *t, const struct range_request *r)
{
    if (r->revision > t->revision)
        return ETCD_FUTURE_REVISION;
    /*
     * Elsewhere a negative revision means the newest; here etcd treats it as compacted.
     */
    if (r->revision != 0 && r->revision < t->compacted)
        return ETCD_COMPACTED;
    return ETCD_OK;
}

static enum etcd_error
check_path(struct txn *t, const struct txn_request *r, size_t *at)
{
    enum etcd_error e = ETCD_OK;
    uint32_t n;
    const struct operation *ops = branch_of(r, t->path[(*at)++], &n);

    for (uint32_t i = 0; i < n && e == ETCD_OK; i++) {
        if (ops[i].kind == OPERATION_RANGE)
            e = check_range(t, &ops[i].range);
        else if (ops[i].kind == OPERATION_PUT)
            e = check_put(t, &ops[i].put);
        else if (ops[i].kind == OPERATION_TXN)
            e = check_path(t, &ops[i].txn, at);
    }
    return e;
}

/* Adds `body` to TxnResponse.responses as a ResponseOp, and leaves it empty. */
static void
add_response(struct chain *out, uint32_t field, struct chain *body)
{
    wire_message_head(out, PB_TXN_RESPONSE_RESPONSES,
                      1 + varint_size(body->length) + body->length);
    wire_message_head(out, field, body->length);
    /* Linking thousands of mostly empty blocks would take many times the counted memory. */
    if (body->length > (out->length < CHAIN_BLOCK_MAX ? COPY_MAX : CHAIN_BLOCK_MAX)) {
        chain_splice(out, body);
        return;
    }
    for (uint32_t i = 0; i < body->n_links; i++) {
        const struct link *l = &body->links[i];

        chain_append(out, l->block->data + l->start, l->length);
    }
    chain_clear(body);
}

static enum etcd_error execute(struct txn *t, const struct txn_request *r, size_t *at,
                               struct chain *out);

static enum etcd_error
execute_nested(struct txn *t, const struct txn_request *r, size_t *at, struct chain *out)
{
    struct chain body;
    enum etcd_error e;

    chain_init(&body);
    wire_message_head(&body, PB_HEADER, 0);
    wire_varint_field(&body, PB_TXN_RESPONSE_SUCCEEDED, t->path[*at]);
    e = execute(t, r, at, &body);
    if (e == ETCD_OK)
        add_response(out, PB_RESPONSE_OP_RESPONSE_TXN, &body);
    chain_free(&body);
    return e;
}

/*
 * Carries out the branch taken, and appends its responses.  *at: index of its outcome in
 * `path`.
 */
static enum etcd_error
execute(struct txn *t, const struct txn_request *r, size_t *at, struct chain *out)
{
    struct chain *body = &t->scratch;
    enum etcd_error e = ETCD_OK;
    uint32_t n;
    const struct operation *ops = branch_of(r, t->path[(*at)++], &n);

    for (uint32_t i = 0; i < n && e == ETCD_OK; i++) {
        /* Each response shows the revision as of its own operation, as in etcd. */
        struct response_header header = {.revision = txn_seen_revision(t)};

        switch (ops[i].kind) {
        case OPERATION_RANGE:
            e = do_read(t, &ops[i].range, &header, body);
            if (e == ETCD_OK)
                add_response(out, PB_RESPONSE_OP_RESPONSE_RANGE, body);
            break;
        case OPERATION_PUT:
            header.revision = txn_next_revision(t);
            e = do_put(t, &ops[i].put, &header, body);
            if (e == ETCD_OK)
                add_response(out, PB_RESPONSE_OP_RESPONSE_PUT, body);
            break;
        case OPERATION_DELETE_RANGE:
            e = do_delete_range(t, &ops[i].delete_range, &header, body);
            if (e == ETCD_OK)
                add_response(out, PB_RESPONSE_OP_RESPONSE_DELETE_RANGE, body);
            break;
        case OPERATION_TXN: e = execute_nested(t, &ops[i].txn, at, out); break;
        case OPERATION_NONE: /* refused by txn_validate_txn() */ break;
        }
    }
    if (e != ETCD_OK)
        chain_free(body);
    return e;
}

/*
 * The header comes first in the message, but its revision is only known at the end.  So
 * we leave room for the longer of the two possible revisions.  Only if nothing was
 * written, and the shorter one takes one byte less, does the message have to be rebuilt.
 */
static void
fill_header(struct txn *t, uint8_t *place, size_t size, struct chain *out)
{
    struct response_header header = t->header;
    struct chain rest;

    header.revision = txn_seen_revision(t);
    if (wire_header_field_size(&header) == size) {
        wire_header_field_write(place, PB_HEADER, &header);
        return;
    }
    chain_init(&rest);
    chain_splice(&rest, out);
    wire_header_field(out, PB_HEADER, &header);
    for (uint32_t i = 0; i < rest.n_links; i++) {
        const struct link *l = &rest.links[i];
        uint32_t skip = i == 0 ? (uint32_t)size : 0;

        chain_append_block(out, l->block, l->start + skip, l->length - skip);
    }
    chain_free(&rest);
}

/* --- entry points ------------------------------------------------------------------- */

enum etcd_error
txn_put(struct txn *t, const struct put_request *r, struct chain *out)
{
    struct response_header header = t->header;
    enum etcd_error e;

    if (r->lease != 0 && !lease_exists(t, r->lease))
        return give_up(t, ETCD_LEASE_NOT_FOUND, out);
    header.revision = txn_next_revision(t);
    e = do_put(t, r, &header, out);
    return e == ETCD_OK ? e : give_up(t, e, out);
}

enum etcd_error
txn_delete_range(struct txn *t, const struct delete_range_request *r, struct chain *out)
{
    struct response_header header = t->header;
    enum etcd_error e = do_delete_range(t, r, &header, out);

    return e == ETCD_OK ? e : give_up(t, e, out);
}

static enum etcd_error
follow_path(struct txn *t, const struct txn_request *r, struct chain *out)
{
    struct response_header longest = t->header;
    size_t at = 0, size;
    uint8_t *place;
    enum etcd_error e;

    longest.revision = txn_next_revision(t);
    size = wire_header_field_size(&longest);
    place = chain_reserve(out, size);
    chain_commit(out, size);
    wire_varint_field(out, PB_TXN_RESPONSE_SUCCEEDED, t->path[0]);
    e = execute(t, r, &at, out);
    if (e != ETCD_OK)
        return give_up(t, e, out);
    fill_header(t, place, size, out);
    return ETCD_OK;
}

enum etcd_error
txn_txn(struct txn *t, const struct txn_request *r, struct chain *out)
{
    size_t at = 0;
    enum etcd_error e = decide_path(t, r);

    if (e == ETCD_OK)
        e = check_path(t, r, &at);
    if (e != ETCD_OK)
        return give_up(t, e, out);
    txn_note_path(t);
    return follow_path(t, r, out);
}

enum etcd_error
txn_respond(struct txn *t, const struct txn_notes *notes, const struct txn_request *r,
            struct chain *out)
{
    for (size_t i = 0; i < notes->path.len; i += sizeof *t->path)
        extend_path(t, *(const bool *)(notes->path.data + i));
    return follow_path(t, r, out);
}

enum etcd_error
txn_attached_keys(struct txn *t, int64_t lease, struct t4_slice **keys, size_t *n)
{
    uint8_t lo[9] = {SPACE_ATTACHMENTS}, hi[9] = {SPACE_ATTACHMENTS};
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    size_t capacity = 0;
    t4_status status;

    *keys = NULL;
    *n = 0;
    put_u64be(lo + 1, (uint64_t)lease);
    put_u64be(hi + 1, (uint64_t)lease + 1);
    mvcc_walk_begin(&walk, t->reader, slice_of(lo, sizeof lo),
                    slice_of(hi, lease == -1 ? 0 : sizeof hi), STAMP_NEWEST);
    while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK) {
        if (!budget_delete(t->budget,
                           2 * write_memory(ikey.len))) /* with its attachment */
            break;
        array_make_room(*keys, *n, capacity);
        (*keys)[(*n)++] =
            txn_keep(t, slice_of(ikey.data + sizeof lo, ikey.len - sizeof lo));
    }
    mvcc_walk_end(&walk);
    return status == T4_OK ? ETCD_OVER_LIMIT : etcd_read_error(status);
}

static enum etcd_error
delete_attached(struct txn *t, int64_t lease, bool *is_partial)
{
    struct t4_slice *keys;
    size_t n;
    enum etcd_error e = txn_attached_keys(t, lease, &keys, &n);

    if (is_partial != NULL && (*is_partial = e == ETCD_OVER_LIMIT && n > 0))
        e = ETCD_OK;
    for (size_t i = 0; i < n && e == ETCD_OK; i++) {
        struct version old;
        bool live;

        e = key_read(t->reader, keys[i], (uint64_t)t->revision, KEY_HEAD, &old, &live);
        if (e == ETCD_OK && live && old.lease == lease)
            delete_key(t, keys[i], &old, -1);
    }
    mem_free(keys);
    if (e != ETCD_OK)
        txn_drop_writes(t);
    return e;
}

enum etcd_error
txn_revoke(struct txn *t, int64_t lease)
{
    return delete_attached(t, lease, NULL);
}

enum etcd_error
txn_expire(struct txn *t, int64_t lease, bool *is_partial)
{
    return delete_attached(t, lease, is_partial);
}

uint64_t
txn_memory_within(uint64_t entry_bytes)
{
    return write_memory(entry_bytes - HEAD_ROOM);
}

uint64_t
txn_memory_of_one_key(void)
{
    return 2 * write_memory(1 + 8 + KEY_BYTES_MAX);
}
