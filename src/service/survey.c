/*
 * survey.c - lists who uses what, and runs that request and others on every server.
 *
 * The server that was asked does its own part, and forwards the request to all others at
 * once.  Each checks the caller again, and answers only for itself.  Nothing here waits in a
 * queue or needs a leader, because these requests matter most when the server is in trouble.
 *
 * proto/t4pb/usage.proto describes the response.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/survey.h"

#include <stdlib.h>

#include "base/memory.h"
#include "base/usage/guests.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/forward_int.h"

#define LIMIT_DEFAULT 100
#define LIMIT_MAX 1000
#define WAIT_NS (3 * SECOND) /* for another server, if the caller has no deadline */
#define WAIT_MAX_NS (60 * SECOND)

struct ranked {
    uint64_t weight;
    size_t position; /* breaks ties, so that the order is stable */
    union {
        struct usage_account *account;
        struct t4_slice encoded;
    };
};

static int
largest_first(const void *x, const void *y)
{
    const struct ranked *a = x, *b = y;

    if (a->weight != b->weight)
        return a->weight > b->weight ? -1 : 1;
    return (a->position > b->position) - (a->position < b->position);
}

/* Sorts a buffer of struct ranked, and returns how many of them the response has room for. */
static size_t
rank(const struct service_request *r, struct buffer *list)
{
    size_t n = list->len / sizeof(struct ranked);
    size_t limit = r->usage.limit > 0 ? (size_t)r->usage.limit : LIMIT_DEFAULT;

    if (n > 1)
        qsort(list->data, n, sizeof(struct ranked), largest_first);
    return n < limit ? n : limit;
}

/* USAGE_POOL_COUNT if there is none of this name. */
static enum usage_pool
find_pool(const char *name)
{
    int pool = 0;

    while (pool < USAGE_POOL_COUNT && strcmp(usage_pools[pool].name, name) != 0)
        pool++;
    return (enum usage_pool)pool;
}

enum etcd_error
service_check_usage(const struct service *, const struct service_request *r)
{
    if (r->usage.limit < 0 || r->usage.limit > LIMIT_MAX)
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: the limit must be between 1 and %d", LIMIT_MAX);
    if (r->usage.sort[0] != '\0' && find_pool(r->usage.sort) == USAGE_POOL_COUNT)
        return failure_set(
            r->node.failure, CODE_INVALID_ARGUMENT,
            "t4: there is no pool \"%.64s\" to sort by; use a name from the list",
            r->usage.sort);
    return ETCD_OK;
}

/* --- this server's accounts --------------------------------------------------------- */

/* Puts pools without a capacity on one scale: about what keeps a thread busy, or 1 GiB. */
static uint64_t
nominal_capacity(enum usage_pool pool)
{
    switch (usage_pools[pool].unit) {
    case USAGE_UNIT_NANOSECONDS: return SECOND;
    case USAGE_UNIT_BYTES: return 1u << 30;
    case USAGE_UNIT_COUNT: break;
    }
    return pool == USAGE_BUCKET_REQUESTS ? 1000 : 100000;
}

static uint64_t
current_use(struct usage_account *a, enum usage_pool pool)
{
    struct usage_figures f;

    usage_figures(a, pool, &f);
    return usage_pools[pool].is_spent ? f.per_second : f.amount;
}

/* In billionths. */
static uint64_t
largest_share(const struct service *s, struct usage_account *a)
{
    double largest = 0;

    for (enum usage_pool pool = 0; pool < USAGE_POOL_COUNT; pool++) {
        uint64_t capacity = usage_limit(s->clients, pool);
        double share;

        if (capacity == USAGE_UNLIMITED || capacity == 0)
            capacity = nominal_capacity(pool);
        share = (double)current_use(a, pool) / (double)capacity;
        largest = share > largest ? share : largest;
    }
    return (uint64_t)((largest < 1e6 ? largest : 1e6) * 1e9);
}

static void
write_pools(struct chain *out, struct usage_account *a, bool also_unused)
{
    static const char *const units[] = {[USAGE_UNIT_COUNT] = "count",
                                        [USAGE_UNIT_BYTES] = "bytes",
                                        [USAGE_UNIT_NANOSECONDS] = "nanoseconds"};

    for (enum usage_pool pool = 0; pool < USAGE_POOL_COUNT; pool++) {
        struct usage_figures f;
        struct chain one;

        usage_figures(a, pool, &f);
        if (!also_unused && f.amount == 0 && f.refusals == 0 &&
            f.limit == USAGE_UNLIMITED)
            continue;
        chain_init(&one);
        wire_bytes_field(&one, PB_POOL_USAGE_NAME, slice_str(usage_pools[pool].name));
        wire_bytes_field(&one, PB_POOL_USAGE_UNIT,
                         slice_str(units[usage_pools[pool].unit]));
        wire_varint_field(&one, PB_POOL_USAGE_SPENT, usage_pools[pool].is_spent);
        wire_varint_field(&one, PB_POOL_USAGE_AMOUNT, f.amount);
        wire_varint_field(&one, PB_POOL_USAGE_PER_SECOND, f.per_second);
        wire_varint_field(&one, PB_POOL_USAGE_LIMIT,
                          f.limit); /* USAGE_UNLIMITED reads as -1 */
        wire_varint_field(&one, PB_POOL_USAGE_REFUSALS, f.refusals);
        wire_message_field(out, PB_ACCOUNT_USAGE_POOLS, &one);
    }
}

/* A database lists its own clients, and each of its guests as one. */
static bool
is_client(const struct service *s, struct usage_account *a)
{
    enum usage_kind kind = usage_account_kind(a);

    if (usage_account_parent(a) != s->clients || usage_is_replaced(a))
        return false;
    if (kind == USAGE_USER || kind == USAGE_ADDRESS || kind == USAGE_DATABASE)
        return true;
    /* These two always exist. */
    return (kind == USAGE_LOCAL || kind == USAGE_OTHERS) &&
           (usage_held(a, USAGE_CONNECTIONS) > 0 || usage_recent(a, USAGE_REQUESTS) > 0);
}

/* Appends the largest accounts to the response, and the totals to `server`. */
static void
list_accounts(struct service_request *r, const char *name, struct chain *server)
{
    enum usage_pool sort = find_pool(r->usage.sort);
    struct service *s = r->service;
    struct buffer list = {0};
    size_t n_all, n;
    struct usage_account **all = usage_list(node_usage(s->node), &n_all);

    for (size_t i = 0; i < n_all; i++) {
        struct ranked one = {.position = i, .account = all[i]};

        if (!is_client(s, all[i]))
            continue;
        one.weight = sort != USAGE_POOL_COUNT ? current_use(all[i], sort)
                                              : largest_share(s, all[i]);
        buffer_append(&list, &one, sizeof one);
    }
    n = rank(r, &list);
    for (size_t i = 0; i < n; i++) {
        const struct ranked *one = (const struct ranked *)(void *)list.data + i;
        struct chain row;

        chain_init(&row);
        wire_varint_field(&row, PB_ACCOUNT_USAGE_WEIGHT, one->weight);
        wire_bytes_field(&row, PB_ACCOUNT_USAGE_KIND,
                         slice_str(usage_kind_name(usage_account_kind(one->account))));
        wire_bytes_field(&row, PB_ACCOUNT_USAGE_NAME, usage_account_name(one->account));
        wire_bytes_field(&row, PB_ACCOUNT_USAGE_SERVER, slice_str(name));
        write_pools(&row, one->account, false);
        wire_message_field(&r->node.response, PB_USAGE_RESPONSE_ACCOUNTS, &row);
    }
    wire_varint_field(server, PB_SERVER_USAGE_ACCOUNTS, list.len / sizeof(struct ranked));
    write_pools(server, s->clients, true);
    usage_list_free(all, n_all);
    buffer_free(&list);
}

static void
answer_for_this_server(struct service_request *r)
{
    struct node_status status;
    struct chain server;

    node_status(r->service->node, &status);
    chain_init(&server);
    wire_varint_field(&server, PB_SERVER_USAGE_ID, status.member_id);
    wire_bytes_field(&server, PB_SERVER_USAGE_NAME, slice_str(status.name));
    if (r->op == SERVICE_DISCONNECT)
        wire_varint_field(&server, PB_SERVER_USAGE_CLOSED, service_disconnect(r));
    else
        list_accounts(r, status.name, &server);
    wire_message_field(&r->node.response, PB_USAGE_RESPONSE_SERVERS, &server);
}

/* --- the other servers -------------------------------------------------------------- */

struct question {
    struct service_request request;
    struct survey *survey;
    struct failure_report failure;
    struct listed_server server;
};

struct survey {
    struct service_request *request;
    survey_merge_fn *merge;
    struct server_answer own;
    _Atomic uint32_t pending; /* one more while the questions are being sent */
    uint32_t n;
    struct question question[];
};

static uint64_t
weight_of(struct t4_slice account)
{
    struct byte_reader in = reader_of(account);
    struct wire_field f;

    return wire_next_field(&in, &f) && f.number == PB_ACCOUNT_USAGE_WEIGHT ? f.v : 0;
}

/* Copies one server's ServerUsage to `out`, and ranks its accounts. */
static void
take_response(struct t4_slice response, struct chain *out, struct buffer *list)
{
    struct wire_field f;

    for (struct byte_reader in = reader_of(response); wire_next_field(&in, &f);) {
        struct ranked one = {.position = list->len, .encoded = f.bytes};

        if (f.number == PB_USAGE_RESPONSE_SERVERS)
            wire_bytes_field(out, PB_USAGE_RESPONSE_SERVERS, f.bytes);
        if (f.number != PB_USAGE_RESPONSE_ACCOUNTS)
            continue;
        one.weight = weight_of(f.bytes);
        buffer_append(list, &one, sizeof one);
    }
}

static const char *
why_silent(const struct question *q)
{
    switch (q->request.node.error) {
    case ETCD_NO_LEADER: return "it is not connected, or cannot check your rights";
    case ETCD_LEADER_LOST: return "it did not respond in time";
    case ETCD_FAILURE:
        return q->failure.code == CODE_UNIMPLEMENTED ? "it runs an older version of t4"
                                                     : q->failure.text;
    default: return etcd_error_text(q->request.node.error);
    }
}

static void
write_silent(struct chain *out, const struct server_answer *a)
{
    struct chain server;

    chain_init(&server);
    wire_varint_field(&server, PB_SERVER_USAGE_ID, a->id);
    wire_bytes_field(&server, PB_SERVER_USAGE_NAME, slice_str(a->name));
    wire_bytes_field(&server, PB_SERVER_USAGE_ERROR, slice_str(a->failure));
    wire_message_field(out, PB_USAGE_RESPONSE_SERVERS, &server);
}

static void
merge_usage(struct service_request *r, const struct server_answer *answers, size_t n)
{
    struct buffer list = {0};

    for (size_t i = 0; i < n; i++)
        if (answers[i].failure == NULL)
            take_response(answers[i].response, &r->node.response, &list);
        else
            write_silent(&r->node.response, &answers[i]);
    n = rank(r, &list);
    for (size_t i = 0; i < n; i++)
        wire_bytes_field(&r->node.response, PB_USAGE_RESPONSE_ACCOUNTS,
                         ((const struct ranked *)(void *)list.data)[i].encoded);
    buffer_free(&list);
}

static struct t4_slice
move_response(struct chain *response, struct buffer *bytes)
{
    chain_flatten(response, bytes);
    chain_free(response);
    return buffer_slice(bytes);
}

static void
conclude(struct survey *v)
{
    struct service_request *r = v->request;
    struct server_answer answers[SERVERS_MAX + 1] = {v->own};
    struct buffer bytes[SERVERS_MAX + 1] = {{0}};
    struct response_header header;

    answers[0].response = move_response(&r->node.response, &bytes[0]);
    for (uint32_t i = 1; i <= v->n; i++) {
        struct question *q = &v->question[i - 1];

        answers[i] = (struct server_answer){.id = q->server.id, .name = q->server.name};
        if (q->request.node.error == ETCD_OK)
            answers[i].response = move_response(&q->request.node.response, &bytes[i]);
        else
            answers[i].failure = why_silent(q);
    }
    service_begin_answer(r, &header);
    v->merge(r, answers, v->n + 1);
    for (uint32_t i = 0; i <= v->n; i++)
        buffer_free(&bytes[i]);
    mem_free(v);
    service_answer(r, ETCD_OK);
}

static void
count_down(struct survey *v)
{
    if (--v->pending == 0)
        conclude(v);
}

static void
answered(struct service_request *r)
{
    count_down(container_of(r, struct question, request)->survey);
}

static const char *
encode(struct service_request *r, struct chain *out)
{
    return envelope_message(container_of(r, struct question, request)->survey->request,
                            out);
}

/* Half of the caller's time, so that a silent server does not cost it the whole response. */
static uint64_t
deadline_for_others(const struct router *t, const struct service_request *r)
{
    uint64_t now = router_now(t);
    uint64_t half = r->deadline_ns > now ? (r->deadline_ns - now) / 2 : 0;

    return now + (r->deadline_ns == 0  ? WAIT_NS
                  : half < WAIT_MAX_NS ? half
                                       : WAIT_MAX_NS);
}

void
service_ask_others(struct service_request *r, survey_merge_fn *merge)
{
    struct router *t = r->service->router;
    struct server_list *list = mem_zalloc(sizeof *list);
    struct node_status status;
    struct survey *v;

    if (t != NULL && !r->is_forwarded)
        roster_list(t->peers.roster, list);
    node_status(r->service->node, &status);
    v = mem_zalloc(sizeof *v + list->n * sizeof *v->question);
    v->request = r;
    v->merge = merge;
    v->own = (struct server_answer){.id = status.member_id, .name = status.name};
    for (uint32_t i = 0; i < list->n; i++)
        if (list->server[i].id != status.member_id)
            v->question[v->n++].server = list->server[i];
    mem_free(list);
    v->pending = v->n + 1;
    for (struct question *q = v->question; q < v->question + v->n; q++) {
        q->survey = v;
        q->request = (struct service_request){
            .op = r->op,
            .caller = r->caller,
            .node = {.origin = {.via = r->node.origin.via,
                                .request_id = r->node.origin.request_id},
                     .failure = &q->failure},
            .deadline_ns = deadline_for_others(t, r),
            .encode = encode,
            .done = answered,
            .service = r->service};
        chain_init(&q->request.node.response);
        route_to_server(t, &q->request, q->server.id);
    }
    count_down(v);
}

void
service_survey(struct service_request *r)
{
    answer_for_this_server(r);
    service_ask_others(r, merge_usage);
}
