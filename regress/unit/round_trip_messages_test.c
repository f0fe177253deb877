/*
 * round_trip_messages_test.c - every message between servers decodes to what was encoded, with
 * every combination of its optional parts.  round_trip.h explains how a case is written.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "round_trip.h"

#include "api/peer/process_int.h"
#include "base/memory.h"
#include "base/owned.h"
#include "base/trace/trace.h"
#include "base/units.h"
#include "base/usage/budget.h"
#include "base/usage/usage.h"
#include "fleet/cluster_message_int.h"
#include "format/segment.h"
#include "format/travel/travel.h"
#include "node/catchup/catchup_message_int.h"
#include "node/checking/check_message_int.h"
#include "node/member/peer_message_int.h"
#include "service/forward_int.h"
#include "service/member_health.h"

/* --- between servers ---------------------------------------------------------------- */

static void
peer_message(void)
{
    struct peer_message *m = SOME(struct peer_message), got;
    struct cluster_msg *msg = &m->msg;
    struct peer_news *news = &m->news;
    struct forgetting *request = &news->given_up.request;
    bool has_eras;

    msg->kind = ANY_OF(MSG_APPEND, MSG_LEADER_GONE);
    FLAGS(&msg->abstains, &msg->install, &msg->take_over, &msg->prepare, &msg->able,
          &msg->member, &msg->by_votes, &msg->is_notice, &msg->matched, &msg->is_fetching,
          &msg->lost_entries, &msg->wants_votes, &msg->needs_lock, &msg->is_preparing,
          &msg->is_slow, &msg->lacks_keys, &msg->has_store, &msg->blames_leader,
          &news->accepts, &news->is_filling, &news->lacks_store,
          &request->with_unapplied);
    UNSENT(msg->from), UNSENT(msg->to), UNSENT(msg->is_outdated); /* the receiver's */
    ONLY_IF(msg->kind == MSG_ACK, msg->synced);
    ONLY_IF(msg->kind == MSG_ACK, msg->synced_term);
    news->lacks_history = OPTION();
    news->lacks_recovery = OPTION();
    news->lost = bytes_if(news->lacks_history || news->lacks_recovery);
    ONLY_IF(msg->yields = OPTION(), news->stored_revision);
    ONLY_IF(news->paces = OPTION(), news->watch_rate);
    news->data_format = EACH_OF(DATA_FORMAT_MEMBERS, DATA_FORMAT_NEWEST);
    ONLY_IF(has_eras = news->data_format >= DATA_FORMAT_ERAS, news->era_tag);
    news->eras = bytes_if(has_eras && OPTION());
    ONLY_IF(news->eras.len > 0, news->applied);
    ONLY_IF(OPTION(), msg->allowance);
    request->is_unlisted = true;
    ONLY_IF(news->gives_up = OPTION(), news->given_up);
    ONLY_IF(news->gives_up && OPTION(), *request);
    peer_message_begin(&wire, msg, news);

    /* The decoder derives these from the entries. */
    UNSENT(m->entries);
    msg->nruns = NONE_FEW_OR(CLUSTER_MSG_RUNS);
    USED(msg->run, msg->nruns);
    msg->last = msg->prev;
    for (struct cluster_run *run = msg->run; run < msg->run + msg->nruns; run++) {
        struct buffer entry = {0};

        *run = (struct cluster_run){++msg->last, run->term};
        entry_encode_head(&entry,
                          &(struct entry){msg->last, run->term, .kind = ENTRY_NORMAL});
        segment_entry_append(&wire, buffer_slice(&entry));
        buffer_free(&entry);
    }
    OK(peer_message_decode(WIRE, &got));
    SAME(m, &got);
}

/* A round trip would not notice if both sides changed.  These bytes are those of t4 0.6.0. */
static void
handover_of_earlier_release(void **state)
{
    static const uint8_t bytes[] = {56,
                                    0,
                                    0,
                                    0,
                                    MSG_ACK,
                                    0x80,
                                    0x84,
                                    0xc0,
                                    0x11,
                                    [9 + HASH_BYTES] = 1,
                                    [26 + HASH_BYTES] = 77,
                                    5};
    struct buffer again = {0};
    struct peer_message m;

    (void)state;
    OK(peer_message_decode(slice_of(bytes, sizeof bytes), &m));
    assert_true(m.msg.yields && m.news.paces);
    assert_int_equal(m.news.stored_revision, 77);
    assert_int_equal(m.news.watch_rate, 5);
    peer_message_begin(&again, &m.msg, &m.news);
    assert_true(slice_equal(buffer_slice(&again), slice_of(bytes, sizeof bytes)));
    buffer_free(&again);
}

static void
catchup_message(void)
{
    struct catchup_message *m = SOME(struct catchup_message);

    m->kind = EACH_OF(CATCHUP_ASK, CATCHUP_END);
    m->body = bytes_if(OPTION());
    THERE_AND_BACK(catchup_message, m, true);
}

static void
copy_description(void)
{
    struct copy_description *d = SOME(struct copy_description), got;

    d->data_format = ANY_OF(DATA_FORMAT_OLDEST, DATA_FORMAT_NEWEST);
    d->place.last_index %= d->last;
    d->flushed %= d->last;
    d->base %= d->flushed;
    fill_eras(&d->eras, NONE_FEW_OR(ERAS_MAX), true);
    FLAGS(&d->saves_log, &d->is_switching);
    copy_description_append(&wire, d);
    assert_true(copy_description_decode(WIRE, &got));
    SAME(d, &got);
}

static void
check_message(void)
{
    struct check_message *m = SOME(struct check_message);
    bool is_of_slice = OPTION();

    m->kind = EACH_OF(CHECK_WISH, CHECK_TALLY);
    FLAGS(&m->is_urgent, &m->is_overtaken);
    m->after %= m->slice.index;
    m->slice.compacted %= m->slice.revision;
    m->slice.lo = is_of_slice ? record_key("ka") : bytes_if(false);
    m->slice.hi = is_of_slice ? record_key("kb") : bytes_if(false);
    m->n_votes = m->kind == CHECK_TALLY ? ANY_OF(2, CHECK_VOTES_MAX)
                                        : m->kind == CHECK_QUESTION || OPTION();
    USED(m->vote, m->n_votes);
    THERE_AND_BACK(check_message, m, T4_OK);
}

static void
process_of_hello(void)
{
    struct process_info *p = SOME(struct process_info), got;
    struct byte_reader r;

    FLAGS(&p->is_starting);
    SENTENCE(p->name), SENTENCE(p->host), SENTENCE(p->port);
    process_encode(&wire, p);
    r = reader_of(WIRE);
    assert_true(process_decode(&r, &got) && reader_left(&r) == 0);
    SAME(p, &got);
}

static void
health_report(void)
{
    struct member_health *m = SOME(struct member_health), got = {0};
    struct node_progress *p = SOME(struct node_progress), got_progress;

    /* The receiver has these from the list of servers, or from the leader's rows. */
    UNSENT(m->id), UNSENT(m->name), UNSENT(m->role), UNSENT(m->is_replica);
    UNSENT(m->is_syncing), UNSENT(m->lag);
    m->state = EACH_OF(MEMBER_HEALTHY, MEMBER_NOT_READY);
    SENTENCE(m->reason);
    FLAGS(&m->holds_writes, &m->has_all_keys, &m->blames_clock, &m->is_leaderless);
    p->is_leaderless = m->is_leaderless;
    p->n = NONE_FEW_OR(NODE_PROGRESS_MAX);
    USED(p->server, p->n);
    p->server[0].lag = -1;
    for (uint32_t i = 0; i < p->n; i++)
        FLAGS(&p->server[i].is_syncing);
    member_report_encode(&wire, m, p);
    member_report_decode(WIRE, &got, &got_progress);
    SAME(m, &got);
    SAME(p, &got_progress);
}

static void
fleet_message(void)
{
    struct said *s = SOME(struct said), got;
    bool has_name;

    s->kind = (uint8_t)EACH_OF(SAY_DATA, SAY_SUSPECT);
    has_name = s->kind == SAY_OPEN || s->kind == SAY_WAKE || s->kind == SAY_CLOSE ||
               s->kind == SAY_HOLD || s->kind == SAY_RETRY || s->kind == SAY_SUSPECT;
    ONLY_IF(s->kind == SAY_OPEN, s->session);
    said_encode_head(buffer_reserve(&wire, SAY_HEAD_BYTES), s->kind, s->number);
    wire.len = SAY_HEAD_BYTES;
    if (has_name) {
        said_encode_name(&wire, s->session, WORDS(s->name));
        UNSENT(s->body);
    } else {
        write_sentence(s->name, 1, 0);
        USED(s->name, 1);
        buffer_append_slice(&wire, s->body = bytes_if(OPTION()));
    }
    assert_true(said_decode(WIRE, &got));
    SAME(s, &got);
}

/* --- forwarded requests ------------------------------------------------------------- */

static struct caller *
some_caller(void)
{
    struct caller *c = SOME(struct caller);
    struct peer *p = SOME(struct peer);

    /* These belong to the connection, or to the server that has it. */
    UNSENT(c->trace), UNSENT(c->has_gone), UNSENT(c->foreign), UNSENT(c->account);
    UNSENT(c->address), UNSENT(c->disconnects), UNSENT(c->is_counted);
    UNSENT(p->references), UNSENT(p->closed), UNSENT(p->origin), UNSENT(p->was_bound);
    UNSENT(p->is_stale), UNSENT(p->fd), UNSENT(p->inode), UNSENT(p->address_account);
    UNSENT(p->user_account), UNSENT(p->guest_account), UNSENT(p->database);
    UNSENT(p->on_free), UNSENT(p->assured);
    c->peer = p;
    c->token = bytes_if(OPTION());
    ONLY_IF(c->token.len > 0 || OPTION(), c->token);
    c->form = EACH_OF(FORM_PROTOBUF, FORM_REST);
    FLAGS(&c->is_gateway, &p->tls, &p->names_user);
    SENTENCE(p->host), SENTENCE(p->port);
    p->common_name = TEXT();
    ONLY_IF(p->has_uid = OPTION(), p->uid);
    return c;
}

static const char *
message_of(struct service_request *r, struct chain *out)
{
    chain_append(out, r->range.key.data, r->range.key.len);
    return "/a.B/C";
}

static void
forwarded_request(void)
{
    struct service_request r = {.encode = message_of, .range.key = BYTES()}, got = {0};
    struct trace trace = {.parent = {.trace_high = 1}, .span = 2, .n_steps = 1};
    struct origin *origin = SOME(struct origin);
    struct idempotency *idempotency = SOME(struct idempotency);
    char traceparent[TRACEPARENT_LENGTH + 1] = "";
    uint64_t timeout_ns = chance_next(&dice);
    struct forwarded *f;

    r.route.id = chance_next(&dice);
    r.caller = OPTION() ? some_caller() : NULL;
    FLAGS(&r.object_durable, &r.node.no_triggers, &r.node.dry_run);
    ABSENT(origin->user),
        ABSENT(origin->certified); /* the leader finds them out itself */
    origin->request_id = bytes_if(OPTION());
    origin->name = bytes_if(r.caller == NULL && OPTION());
    r.route.has_id = OPTION();
    ABSENT(origin->id.is_cutoff); /* that is a ping */
    ONLY_IF(r.route.has_id, origin->id.sender);
    ONLY_IF(r.route.has_id, origin->id.serial);
    ONLY_IF(r.route.has_id, origin->id.term);
    r.route.outcome.id = origin->id;
    r.node.origin = *origin;
    idempotency->key = BYTES();
    idempotency->digest = BYTES();
    r.node.idempotency = OPTION() ? idempotency : NULL;
    if (OPTION())
        trace_propagate(r.node.trace = &trace, traceparent);
    envelope_write_request(&wire, &r, timeout_ns);

    f = envelope_read_request(slice_of(wire.data + 1, wire.len - 1));
    assert_true(f != NULL && f->id == r.route.id && f->timeout_ns == timeout_ns);
    assert_true(slice_equal(f->method, slice_str("/a.B/C")) &&
                slice_equal(f->message, r.range.key) &&
                slice_equal(f->traceparent, slice_str(traceparent)));
    f->timeout_ns = 0; /* that would need a clock */
    service_forwarded_prepare(f, &got);
    assert_true(got.object_durable == r.object_durable &&
                got.node.no_triggers == r.node.no_triggers &&
                got.node.dry_run == r.node.dry_run);
    SAME(origin, &got.node.origin);
    SAME(r.caller, got.caller);
    SAME(r.node.idempotency, got.node.idempotency);
    peer_unref(f->peer);
    mem_free(f);
}

static void
forwarded_response(void)
{
    struct envelope_response *e = SOME(struct envelope_response), got;
    struct failure_report failure = {CODE_NOT_FOUND, CAUSE_OTHER, "t4: no such thing"};
    struct node_request r = {.failure = &failure};

    e->error = r.error = ONE_OF(ETCD_OK, ETCD_OVER_LIMIT, ETCD_FAILURE);
    e->code = r.error == ETCD_FAILURE ? (int)failure.code : (int)etcd_error_code(r.error);
    if (r.error == ETCD_FAILURE)
        failure.cause = ANY_OF(CAUSE_OTHER, CAUSE_PUBLIC_COUNT - 1);
    if (r.error != ETCD_OK)
        r.refusal = ONE_OF(&budget_too_large, NULL,
                           usage_refusal_of(ANY_OF(0, USAGE_POOL_COUNT - 1), OPTION()));
    e->cause = failure.cause;
    e->refusal = r.refusal;
    e->body = r.error == ETCD_OK ? bytes_if(OPTION()) : copy_of(node_error_text(&r));
    chain_init(&r.response);
    chain_append(&r.response, e->body.data, e->body.len);
    envelope_write_response(&wire, e->id, &r);
    chain_free(&r.response);
    assert_true(envelope_read_response(slice_of(wire.data + 1, wire.len - 1), &got));
    SAME(e, &got);
}

/* --- requests about the past -------------------------------------------------------- */

/* Protocol buffers tag each field, so one's absence cannot disturb another. */
#define TEXTS(...) set_texts((const char **[]){__VA_ARGS__, NULL})
#define NUMBERS(s, list) ((s)->list = MANY(int64_t, (s)->n_##list = ANY_OF(0, 3)))
#define LIST(s, list, make)                                                              \
    (s)->list = MANY(typeof(*(s)->list), (s)->n_##list = ANY_OF(0, 3));                  \
    for (size_t i = 0; i < (s)->n_##list; i++)                                           \
    (s)->list[i] = make()

static void
set_texts(const char ***text)
{
    for (; *text != NULL; text++)
        **text = TEXT();
}

static void
travel_request(void)
{
    struct travel_request *q = SOME(struct travel_request), *got;

    q->op = ANY_OF(TRAVEL_READ, TRAVEL_APPLY);
    UNSENT(q->selection);
    UNSENT(q->only_branch);
    UNSENT(q->needs_no_time);
    UNSENT(q->is_batch);
    TEXTS(&q->branch, &q->other, &q->at_mark, &q->before_mark, &q->from_store,
          &q->change.accept, &q->text);
    SLICES(&q->key, &q->range_end, &q->object, &q->name_space, &q->etcd_prefix,
           &q->manager, &q->labels, &q->root_password, &q->source_proof, &q->user,
           &q->content);
    FLAGS(&q->keys_only, &q->count_only, &q->count_writes, &q->skip_same, &q->dry_run,
          &q->with_users, &q->keep_scripts, &q->force, &q->abort, &q->keep_files,
          &q->deleted_only, &q->change.one_revision, &q->change.no_dependents,
          &q->oldest_first, &q->with_changes, &q->skip_routine, &q->with_managers,
          &q->with_origins, &q->with_sizes, &q->moment_only, &q->deep, &q->needs_endpoint,
          &q->is_outside, &q->is_two_step, &q->never_expires, &q->prune);
    SLICE_LIST(q, keys), SLICE_LIST(q, ours), SLICE_LIST(q, theirs);
    SLICE_LIST(q, listen), SLICE_LIST(q, certificate_names);
    NUMBERS(q, revisions), NUMBERS(q, ranges);
    travel_request_encode(&wire, q);
    SAME(q, got = travel_request_decode(q->op, WIRE));
    owned_free(got);
}

/* Defines some_NAME(), whose statements complete `x`. */
#define MAKER(name, type, ...)                                                           \
    static void *some_##name(void)                                                       \
    {                                                                                    \
        type *x = SOME(type);                                                            \
                                                                                         \
        __VA_ARGS__;                                                                     \
        return x;                                                                        \
    }
#define PERHAPS(make) (chance_below(&dice, 2) ? make() : NULL)

/* clang-format off */
MAKER(kv, t4_kv, SLICES(&x->key, &x->value); x->lease = -x->lease)
MAKER(difference, t4_difference, SLICES(&x->key);
      x->before = PERHAPS(some_kv); x->after = PERHAPS(some_kv); x->base = PERHAPS(some_kv))
MAKER(branch, struct travel_branch, UNSENT(x->parent_id);
      TEXTS(&x->common.name, &x->common.parent, &x->common.state, &x->common.server,
            &x->common.checkpoint, &x->parent_store);
      SLICE_LIST(x, endpoints); SLICE_LIST(x, certificate_names))
MAKER(period, t4_period, TEXTS(&x->text); SLICES(&x->user))
MAKER(transaction, t4_transaction, TEXTS(&x->via); SLICE_LIST(x, keys);
      SLICES(&x->user, &x->request_id, &x->name, &x->manager); LIST(x, changes, some_difference))
MAKER(tally, t4_tally, SLICES(&x->format, &x->kind, &x->group, &x->prefix))
MAKER(contents, t4_contents, SLICES(&x->kind, &x->group, &x->name_space, &x->prefix, &x->user,
                                    &x->manager, &x->busiest_key))
MAKER(warning, t4_warning, SLICES(&x->key); TEXTS(&x->text, &x->danger))
MAKER(script_change, t4_script_change, TEXTS(&x->kind, &x->name, &x->change, &x->detail))
/* clang-format on */

static void
travel_report(void)
{
    t4_report *r = SOME(t4_report), *got;

    LIST(r, kvs, some_kv);
    LIST(r, changes, some_difference);
    LIST(r, conflicts, some_difference);
    LIST(r, branches, some_branch);
    LIST(r, periods, some_period);
    LIST(r, transactions, some_transaction);
    LIST(r, scripts, some_script_change);
    LIST(r, tallies, some_tally);
    LIST(r, warnings, some_warning);
    LIST(r, contents, some_contents);
    r->total = PERHAPS(some_contents);
    NUMBERS(r, buckets), NUMBERS(r, routine_buckets), NUMBERS(r, deleted_buckets);
    SLICE_LIST(r, problems), SLICE_LIST(r, dangers);
    SLICES(&r->etcd_prefix);
    travel_report_encode(&wire, r);
    SAME(r, got = travel_report_decode(WIRE));
    owned_free(got);
}

int
main(void)
{
    /* clang-format off */
    const struct CMUnitTest tests[] = {
        CASE(peer_message), cmocka_unit_test(handover_of_earlier_release),
        CASE(catchup_message), CASE(copy_description), CASE(check_message),
        CASE(process_of_hello), CASE(health_report), CASE(fleet_message),
        CASE(forwarded_request), CASE(forwarded_response),
        CASE(travel_request), CASE(travel_report),
    };
    /* clang-format on */

    return cmocka_run_group_tests(tests, NULL, NULL);
}
