/*
 * keys.c - clients that read and write keys.
 *
 * /r/ has a few keys that change often, /s/ a set that grows and shrinks, and a trigger
 * counts the puts below /t/.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"

#define REGISTERS 20
#define SET_SIZE 1000
#define MANY 100
#define PAGE_KEYS 24 /* of the largest size fit into a response */

static Etcdserverpb__PutRequest
put_request(const char *key, const struct value *v)
{
    Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;

    q.key = bytes_of(key);
    q.value = v->bytes;
    return q;
}

Etcdserverpb__RangeRequest
range_request(const struct reading *r)
{
    Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;

    q.key = bytes_of(r->span.key);
    q.range_end = bytes_of(r->span.end);
    q.revision = r->revision;
    q.limit = r->limit;
    q.count_only = r->count_only;
    q.keys_only = r->keys_only;
    return q;
}

Etcdserverpb__RequestOp
put_op(Etcdserverpb__PutRequest *q)
{
    Etcdserverpb__RequestOp op = ETCDSERVERPB__REQUEST_OP__INIT;

    op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
    op.request_put = q;
    return op;
}

static Etcdserverpb__RequestOp
range_op(Etcdserverpb__RangeRequest *q)
{
    Etcdserverpb__RequestOp op = ETCDSERVERPB__REQUEST_OP__INIT;

    op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_RANGE;
    op.request_range = q;
    return op;
}

static void
check_range(const struct call *c, struct reading *r, const Etcdserverpb__RangeResponse *a,
            int64_t revision)
{
    r->revision = revision;
    r->kvs = a->kvs;
    r->n = a->n_kvs;
    r->count = a->count;
    history_read(c, r);
}

/* For value_settle(). */
static int64_t
outcome_of_failure(const struct call *c)
{
    return call_was_refused(c) ? -1 : 0;
}

/* --- single requests ----------------------------------------------------------------- */

struct value
put_begin(struct call *c, const char *key, size_t padding, int64_t lease)
{
    struct value v = value_new(key, padding);
    Etcdserverpb__PutRequest q = put_request(key, &v);

    q.lease = lease;
    q.prev_kv = true;
    ask_begin(c, "KV/Put", &q);
    return v;
}

int64_t
put_end(struct call *c, const char *key, struct value *v)
{
    const Etcdserverpb__PutResponse *a = ask_end(c);

    if (a == NULL) {
        value_settle(c, v, outcome_of_failure(c));
        return 0;
    }
    history_saw_newest(c, a->header, true);
    value_settle(c, v, a->header->revision);
    history_read(c, &(struct reading){span_of_key("%s", key),
                                      .revision = a->header->revision - 1,
                                      .count = a->prev_kv != NULL, .kvs = &a->prev_kv,
                                      .n = a->prev_kv != NULL});
    return a->header->revision;
}

int64_t
put(struct call *c, const char *key, size_t padding, int64_t lease)
{
    struct value v = put_begin(c, key, padding, lease);

    grpc_wait(c, SIM_NEVER);
    return put_end(c, key, &v);
}

bool
get_pages(struct call *c, struct reading *r, bool is_serializable)
{
    static struct buffer kept;
    struct buffer rows = {0}, next = {0};
    Etcdserverpb__RangeRequest q = range_request(r);
    const Etcdserverpb__RangeResponse *a;

    q.serializable = is_serializable;
    q.limit = PAGE_KEYS;
    for (;;) {
        *c = (struct call){c->server, c->patience_ns, .token = c->token};
        if ((a = ask(c, "KV/Range", &q)) == NULL)
            break;
        r->revision = q.revision = q.revision != 0 ? q.revision : a->header->revision;
        for (size_t i = 0; i < a->n_kvs; i++)
            buffer_append(&rows, (struct row[]){row_of(a->kvs[i])}, sizeof(struct row));
        if (!a->more)
            break;
        buffer_clear(&next);
        buffer_append(&next, a->kvs[a->n_kvs - 1]->key.data,
                      a->kvs[a->n_kvs - 1]->key.len);
        buffer_append_u8(&next, 0);
        q.key = (ProtobufCBinaryData){next.len, next.data};
    }
    buffer_free(&next);
    buffer_free(&kept);
    kept = rows;
    r->rows = (const void *)rows.data;
    r->count = (int64_t)(r->n = rows.len / sizeof *r->rows);
    return a != NULL;
}

bool
get(struct call *c, struct reading *r, bool is_serializable)
{
    Etcdserverpb__RangeRequest q = range_request(r);
    const Etcdserverpb__RangeResponse *a;

    q.serializable = is_serializable;
    a = ask(c, "KV/Range", &q);
    if (call_says(c, "future revision") && !is_serializable && r->revision <= c->floor &&
        !may_have_lost(0))
        sim_fail("stale", "%s does not have revision %" PRId64, c->name, r->revision);
    if (call_says(c, "response would exceed") && r->limit == 0 &&
        get_pages(c, r, is_serializable)) {
        history_saw(c, r->revision);
        history_read(c, r);
        return true;
    }
    if (a == NULL)
        return false;
    if (is_serializable)
        history_saw(c, a->header->revision);
    else
        history_saw_newest(c, a->header, false);
    check_range(c, r, a, r->revision > 0 ? r->revision : a->header->revision);
    return true;
}

bool
delete_span(struct call *c, struct span span)
{
    Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
    const Etcdserverpb__DeleteRangeResponse *a;

    q.key = bytes_of(span.key);
    q.range_end = bytes_of(span.end);
    q.prev_kv = true;
    a = ask(c, "KV/DeleteRange", &q);
    if (a == NULL)
        return false;
    history_saw_newest(c, a->header, a->deleted > 0);
    history_read(c, &(struct reading){span, .revision = a->header->revision});
    if (a->deleted > 0)
        history_read(c, &(struct reading){span, .revision = a->header->revision - 1,
                                          .count = a->deleted, .kvs = a->prev_kvs,
                                          .n = a->n_prev_kvs});
    return true;
}

/* --- transactions -------------------------------------------------------------------- */

/* Adds to the set, and counts it in the same transaction. */
static void
add_and_count(struct call *c)
{
    struct span key = span_of_key("/s/%03u", (unsigned)sim_below(SET_SIZE));
    struct value v = value_new(key.key, SIM_PICK(size_t, 0, 0, 600));
    struct reading r = {span_of_prefix("/s/"), .limit = 1};
    Etcdserverpb__PutRequest write = put_request(key.key, &v);
    Etcdserverpb__RangeRequest count = range_request(&r);
    Etcdserverpb__RequestOp ops[] = {put_op(&write), range_op(&count)};
    Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
    const Etcdserverpb__TxnResponse *a;

    q.success = (Etcdserverpb__RequestOp *[]){&ops[0], &ops[1]};
    q.n_success = 2;
    a = ask(c, "KV/Txn", &q);
    value_settle(c, &v, a != NULL ? a->header->revision : outcome_of_failure(c));
    if (a == NULL)
        return;
    history_saw_newest(c, a->header, true);
    check_range(c, &r, a->responses[1]->response_range, a->header->revision);
}

static void
swap_if_unchanged(struct call *c, struct reading *r, int64_t mod)
{
    struct value v = value_new(r->span.key, 0);
    Etcdserverpb__PutRequest write = put_request(r->span.key, &v);
    Etcdserverpb__RangeRequest read = range_request(r);
    Etcdserverpb__RequestOp ops[] = {put_op(&write), range_op(&read)};
    Etcdserverpb__Compare unchanged = ETCDSERVERPB__COMPARE__INIT;
    Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
    const Etcdserverpb__TxnResponse *a;

    write.prev_kv = true;
    unchanged.key = write.key;
    unchanged.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__MOD;
    unchanged.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_MOD_REVISION;
    unchanged.mod_revision = mod;
    q.compare = (Etcdserverpb__Compare *[]){&unchanged};
    q.success = (Etcdserverpb__RequestOp *[]){&ops[0]};
    q.failure = (Etcdserverpb__RequestOp *[]){&ops[1]};
    q.n_compare = q.n_success = q.n_failure = 1;
    a = ask(c, "KV/Txn", &q);
    if (a == NULL) {
        value_settle(c, &v, outcome_of_failure(c));
        return;
    }
    history_saw_newest(c, a->header, a->succeeded);
    value_settle(c, &v, a->succeeded ? a->header->revision : -1);
    if (a->succeeded) {
        r->kvs = &a->responses[0]->response_put->prev_kv;
        r->count = (int64_t)(r->n = r->kvs[0] != NULL);
        r->revision = a->header->revision - 1;
        history_read(c, r);
    } else {
        check_range(c, r, a->responses[0]->response_range, a->header->revision);
    }
    if (((r->n > 0 ? r->kvs[0]->mod_revision : 0) == mod) != (bool)a->succeeded)
        sim_fail("bad-comparison", "%s has misjudged mod_revision %" PRId64 " of %s",
                 c->name, mod, r->span.key);
}

static void
compare_and_swap(struct call *c, struct span key)
{
    struct reading r = {.span = key};

    if (get(&(struct call){.server = c->server}, &r, true))
        swap_if_unchanged(c, &(struct reading){.span = key},
                          r.n > 0 ? r.kvs[0]->mod_revision : 0);
}

static bool
write_many_to(struct server *s, size_t padding)
{
    struct call c = {.server = s};
    unsigned first = (unsigned)sim_below(SET_SIZE);
    struct span keys[MANY];
    struct value values[MANY];
    Etcdserverpb__PutRequest puts[MANY];
    Etcdserverpb__RequestOp ops[MANY], *list[MANY];
    Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
    const Etcdserverpb__TxnResponse *a;

    for (unsigned i = 0; i < MANY; i++) {
        keys[i] = span_of_key("/s/%03u", (first + 7 * i) % SET_SIZE);
        values[i] = value_new(keys[i].key, padding);
        puts[i] = put_request(keys[i].key, &values[i]);
        ops[i] = put_op(&puts[i]);
        list[i] = &ops[i];
    }
    q.success = list;
    q.n_success = MANY;
    a = ask(&c, "KV/Txn", &q);
    if (a != NULL)
        history_saw_newest(&c, a->header, true);
    for (unsigned i = 0; i < MANY; i++)
        value_settle(&c, &values[i],
                     a != NULL ? a->header->revision : outcome_of_failure(&c));
    return a != NULL;
}

/* Enough for flushes and folds. */
bool
write_many(void)
{
    size_t padding = SIM_PICK(size_t, 10, 10, 700);

    return write_many_to(client_server(), padding);
}

void
clients_fill_engine(struct server *s)
{
    static unsigned n_fills;
    bool is_served =
        sim_below(++n_fills) > 1 || (write_many_to(s, 600) && overwrite_and_compact(s));

    /* More changes than these would not wait in the journal. */
    for (int i = 0; i < 4 && is_served; i++) {
        struct span key = span_of_key("/s/%03u", (unsigned)sim_below(SET_SIZE));

        is_served = put(&(struct call){.server = s}, key.key, 600, 0) != 0;
    }
}

/* A get takes another way through the engine than a list does. */
static bool
get_many(struct server *s, unsigned first)
{
    struct call c = {.server = s};
    struct reading readings[MANY];
    Etcdserverpb__RangeRequest gets[MANY];
    Etcdserverpb__RequestOp ops[MANY], *list[MANY];
    Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
    const Etcdserverpb__TxnResponse *a;

    for (unsigned i = 0; i < MANY; i++) {
        readings[i] = (struct reading){.span = span_of_key("/s/%03u", first + i)};
        gets[i] = range_request(&readings[i]);
        ops[i] = range_op(&gets[i]);
        list[i] = &ops[i];
    }
    q.success = list;
    q.n_success = MANY;
    if ((a = ask(&c, "KV/Txn", &q)) == NULL)
        return false;
    history_saw_newest(&c, a->header, false);
    for (unsigned i = 0; i < MANY; i++)
        check_range(&c, &readings[i], a->responses[i]->response_range,
                    a->header->revision);
    return true;
}

void
clients_read_all(struct server *s)
{
    users_check_stranger(s);
    /* Whichever comes first may find the damage, and have it repaired. */
    for (unsigned i = sim_percent(70) ? 0 : SET_SIZE; i < SET_SIZE && get_many(s, i);)
        i += MANY;
    get(&(struct call){.server = s}, &(struct reading){.span = span_of_prefix("/")},
        false);
}

/* --- workloads ----------------------------------------------------------------------- */

static struct span
any_register(void)
{
    return span_of_key("/r/%02u", (unsigned)sim_below(REGISTERS));
}

void
writer_step(struct server *home)
{
    struct call c = {.server = home};
    struct span key = any_register();
    uint64_t dice = sim_below(100);

    c.patience_ns = SIM_PICK(uint64_t, 300 * MILLISECOND, PATIENCE, PATIENCE);
    c.wants_upload = world.has_bucket && sim_percent(2);
    if (dice < 35)
        put(&c, key.key,
            dice < 2 ? clients.padding
                     : SIM_PICK(size_t, 0, 0, 100, clients.padding / 10),
            0);
    else if (dice < 43)
        put(&c, span_of_key("/t/%u", (unsigned)sim_below(4)).key, 0, 0);
    else if (dice < 70)
        add_and_count(&c);
    else if (dice < 88)
        compare_and_swap(&c, key);
    else if (dice < 95)
        delete_span(&c, key);
    else
        delete_span(&c, span_of_prefix("/s/%02u", (unsigned)sim_below(SET_SIZE / 10)));
}

void
reader_step(struct server *home)
{
    struct reading r = {.span = any_register()};

    switch (sim_below(8)) {
    case 0:
        r.span = span_of_prefix("/r/");
        r.keys_only = sim_percent(50);
        break;
    case 1: r = (struct reading){span_of_prefix("/s/"), .count_only = true}; break;
    case 2:
        r = (struct reading){span_of_key("/s/%03u", (unsigned)sim_below(SET_SIZE)),
                             .limit = 5};
        strcpy(r.span.end, "/s0");
        break;
    case 3: r = (struct reading){span_of_prefix("/"), .limit = 3}; break;
    }
    if (sim_percent(20))
        r.revision = history_past();
    get(&(struct call){.server = home}, &r, sim_percent(35));
}
