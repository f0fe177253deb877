/*
 * round_trip_test.c - every message and stored record decodes to what was encoded, with every
 * combination of its optional parts.  round_trip.h explains how a case is written.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "round_trip.h"

#include "format/entry.h"
#include "format/segment.h"
#include "node/peer_message_int.h"

#define WIRE buffer_slice(&wire)
#define OK(status) assert_int_equal(status, T4_OK)

/* --- between servers ---------------------------------------------------------------- */

static void
peer_message(void)
{
    struct peer_message *m = SOME(struct peer_message), got;
    struct cluster_msg *msg = &m->msg;
    struct peer_news *news = &m->news;
    struct forgetting *request = &news->given_up.request;
    bool has_eras;

    msg->kind = ANY_OF(MSG_APPEND, MSG_VOTE);
    FLAGS(&msg->abstains, &msg->install, &msg->take_over, &msg->prepare, &msg->able,
          &msg->member, &msg->by_votes, &msg->is_notice, &msg->matched, &msg->is_fetching,
          &msg->lost_entries, &msg->wants_votes, &msg->needs_lock, &msg->is_preparing,
          &msg->can_pledge, &msg->is_slow, &msg->lacks_keys, &msg->has_store,
          &msg->blames_leader, &news->accepts, &news->is_filling, &news->lacks_store,
          &request->with_unapplied);
    UNSENT(msg->from), UNSENT(msg->to), UNSENT(msg->is_outdated); /* the receiver's */
    ONLY_IF(msg->compares = OPTION(), msg->synced);
    ONLY_IF(msg->compares, msg->synced_term);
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
    static const uint8_t bytes[] = {54, 0, 0, 0, MSG_ACK, 0x80, 0x80, 0xc0, 0x01,
                                    [9 + HASH_BYTES] = 1, [24 + HASH_BYTES] = 77, 5};
    struct peer_message m;

    (void)state;
    OK(peer_message_decode(slice_of(bytes, sizeof bytes), &m));
    assert_true(m.msg.yields && m.news.paces);
    assert_int_equal(m.news.stored_revision, 77);
    assert_int_equal(m.news.watch_rate, 5);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(peer_message),
        cmocka_unit_test(handover_of_earlier_release),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
