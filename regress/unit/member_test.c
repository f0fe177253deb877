/*
 * member_test.c - one server of a cluster.  The test plays its peer, and changes its lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "commit_bed.h"

#include <glob.h>

#include "data/watch/watch_int.h"
#include "format/segment.h"
#include "log/leadership/prefix_guard.h"
#include "node/settle.h"

#define PEER 42u
#define FOREIGN_TERM 30000000u /* as after the promotion of a standby */

static struct peer_news news; /* what the peer tells */
static struct t4_slice value; /* of the keys that it puts */
static _Atomic uint64_t acknowledged, synced_term, read_id, announced;
static _Atomic unsigned elections;
static _Atomic bool is_invited;
static _Atomic int lost_entries; /* as in the last acknowledgement */
COUNTING(count_election, elections)
static void (*hear_of_copy)(uint64_t peer, struct catchup_message m);

/* --- the peer ----------------------------------------------------------------------- */

static uint64_t
position(uint64_t term, uint64_t index)
{
    return term * 1000 + index;
}

static void
hear(void *arg, uint64_t peer, struct t4_slice message)
{
    struct catchup_message part;
    struct peer_message m;

    (void)arg;
    if (catchup_message_decode(message, &part))
        hear_of_copy(peer, part);
    if (peer_message_decode(message, &m) != T4_OK)
        return;
    if (m.msg.kind == MSG_ACK && m.msg.matched)
        acknowledged = position(m.msg.term, m.msg.index);
    if (m.msg.kind == MSG_ACK) {
        lost_entries = m.msg.lost_entries;
        synced_term = m.msg.synced_term;
    }
    if (m.msg.kind == MSG_APPEND && m.msg.take_over)
        is_invited = true;
    if (m.msg.kind == MSG_APPEND && m.entries.len == 0 && m.msg.allowance > announced)
        announced = m.msg.allowance;
    if (m.msg.kind == MSG_READ)
        read_id = m.msg.id;
}

/* Adds n entries of the message's term.  Each puts a key that is named after its position. */
static void
say(struct cluster_msg m, unsigned n)
{
    static uint64_t seq;
    struct buffer message = {0}, entry = {0};

    m.inc = UINT64_C(7) << 32 | 1;
    m.seq = ++seq;
    m.able = true;
    peer_message_begin(&message, &m, &news);
    for (uint64_t i = m.prev + 1; i <= m.prev + n; i++) {
        char key[32];

        snprintf(key, sizeof key, "%u ", (unsigned)position(m.term, i));
        buffer_clear(&entry);
        entry_encode_head(&entry, &(struct entry){i, m.term, (int64_t)i + 1,
                                                  .kind = ENTRY_NORMAL, .mutations = 1});
        entry_add(&entry,
                  &(struct mutation){SPACE_KEYS, .key = slice_str(key), .value = value,
                                     .create_revision = (int64_t)i + 1, .version = 1});
        segment_entry_append(&message, buffer_slice(&entry));
    }
    assert_true(node_peer_message(here.node, PEER, buffer_slice(&message)));
    buffer_free(&message);
    buffer_free(&entry);
}

/* Sends n entries of this term, after the position `prev`. */
static void
append(uint64_t term, uint64_t prev, unsigned n, uint64_t commit)
{
    say((struct cluster_msg){MSG_APPEND, .term = term, .prev = prev % 1000,
                             .prev_term = prev / 1000, .commit = commit},
        n);
}

/* --- the server --------------------------------------------------------------------- */

static void
prepare_member(void)
{
    prepare(RULE_OBJECT);
    prefix_mark_ns = 0;
    here.options.clustered = true;
    here.options.vacant = count_vacancy;
    here.options.leading = count_election;
    acknowledged = read_id = elections = 0;
}

/* Its clock stands still, so only a server that `campaigns` ever looks at the lock. */
static void
join(bool campaigns)
{
    news = (struct peer_news){1, status_now().data_format, .accepts = true};
    node_cluster_start(here.node, &(struct node_cluster_options){
                                      .lets_others_campaign = !campaigns, .send = hear});
    node_peer_up(here.node, PEER);
}

/* The peer has not written the lock so far, which only a restart would notice. */
static void
stop_in_term(uint64_t term)
{
    struct lock_object lock = stored_lock();

    stop();
    lock.term = term;
    lock.holder = PEER;
    lock.released = false;
    store_lock(lock);
}

/* It follows term 5, and has applied the first of two entries. */
static void
start_follower(void)
{
    start();
    join(false);
    append(5, 0, 2, 1);
    AWAIT(acknowledged == 5002 && status_now().revision == 2);
}

static void
check_keys(const char *expected)
{
    struct range_request all = {.key = slice_of("", 1), .range_end = slice_of("", 1)};
    Etcdserverpb__RangeResponse *r;
    char keys[256] = "";
    struct chain out;

    chain_init(&out);
    assert_int_equal(node_range(here.node, &all, 0, &(bool){0}, NULL, &out), ETCD_OK);
    r = unpack(&etcdserverpb__range_response__descriptor, &out);
    for (size_t i = 0; i < r->n_kvs; i++)
        strncat(keys, (char *)r->kvs[i]->key.data, r->kvs[i]->key.len);
    assert_string_equal(keys, expected);
    protobuf_c_message_free_unpacked(&r->base, NULL);
    chain_free(&out);
}

/* --- following ---------------------------------------------------------------------- */

/* Two later leaders replace entries while the disk hangs, so all their work is done in one turn. */
static void
test_replaced_entries_are_never_applied(void **unused)
{
    (void)unused;
    prepare_member();
    start_follower();
    AWAIT(!waits_for_disk());
    disk.hangs = true;
    append(5, 5002, 1, 1);
    AWAIT(waits_for_disk());
    append(5, 5003, 2, 1);
    append(6, 5002, 3, 1);
    append(7, 6004, 2, 5);
    assert_int_equal(acknowledged % 1000, 2);
    disk.hangs = false;
    AWAIT(acknowledged == 7006 && status_now().revision == 6);
    check_keys("5001 5002 6003 6004 7005 ");
    assert_int_equal(status_now().term, 7);
    assert_int_equal(here.node->core.hub->term, 7);
    stop_in_term(7);

    start(); /* the promise, the entries and their terms are on the disk */
    join(false);
    assert_int_equal(status_now().term, 7);
    append(7, 7006, 1, 7);
    AWAIT(acknowledged == 7007 && status_now().revision == 8);
    check_keys("5001 5002 6003 6004 7005 7006 7007 ");
    clean_up(0);
}

/* Nothing is acknowledged that the disk has not taken. */
static void
test_a_follower_with_a_bad_disk(void **unused)
{
    enum { PROMISE, ENTRY, MARK, WRITES };
    enum { HANGS, IS_FULL, FULL_AT_STOP, FAILS, FAULTS };

    (void)unused;
    for (int n = 0; n < WRITES * FAULTS; n++) {
        int write = n / FAULTS, fault = n % FAULTS;
        uint64_t term = write == PROMISE ? 6 : 5;
        bool is_full = fault == IS_FULL || fault == FULL_AT_STOP;

        if (write == MARK && is_full) /* the log does without it */
            continue;
        prepare_member();
        start_follower();
        AWAIT(!waits_for_disk() && !wal_wants_segment(here.node->core.wal));
        disk.awaits_mark = write == MARK;
        disk.hangs = fault == HANGS;
        disk.is_full = is_full;
        syncs_fail = fault == FAILS;
        append(term, 5002, write != PROMISE, 1);
        AWAIT(fault == FAILS
                  ? here.fatals > 0
                  : !disk.awaits_mark && waits_for_disk() && nospace(&here) == is_full);
        assert_true(acknowledged % 1000 == 2 || write == MARK);
        if (fault == FULL_AT_STOP)
            stop();
        disk.hangs = disk.is_full = false;
        if (fault <= IS_FULL)
            AWAIT(acknowledged == position(term, 2 + (write != PROMISE)) &&
                  !waits_for_disk());
        clean_up(fault == FAILS);
    }
}

static bool
has_leader_after(uint64_t ns)
{
    struct member *m = here.node->core.member;

    clock_ahead += ns;
    mutex_lock(&m->lock);
    member_step(m, (struct cluster_event){.kind = EV_TICK}, NULL);
    mutex_unlock(&m->lock);
    return node_cluster_leader(here.node) == PEER;
}

static void
test_a_follower_waits_for_a_long_write(void **unused)
{
    const struct cluster_msg notice = {MSG_APPEND,     .term = 5,   .prev = 2,
                                       .prev_term = 5, .commit = 1, .allowance = 5000000};

    (void)unused;
    prepare_member();
    start_follower();
    store_control("denied"); /* or it could take the lock from its silent leader */
    say(notice, 0);
    assert_true(has_leader_after(4 * SECOND));
    assert_false(has_leader_after(2 * SECOND));
    say(notice, 0);
    node_peer_down(here.node, PEER); /* a leader that has died is not busy */
    node_peer_up(here.node, PEER);
    assert_false(has_leader_after(SECOND));
    clean_up(0);
}

static bool
has_looked_at_progress(struct member *m)
{
    bool has;

    mutex_lock(&m->lock);
    has = m->progress_seen_at == core_now(m->core) / 1000;
    mutex_unlock(&m->lock);
    timer_set(&m->timer, 0);
    return has;
}

/* The leader says that it has committed this much, time passes, and the server looks at itself. */
static bool
stalls_after(uint64_t ns, uint64_t last, uint64_t commit)
{
    struct member *m = here.node->core.member;

    append(5, last, 0, commit);
    AWAIT(status_now().index == last % 1000 && !m->is_applying && !waits_for_disk());
    clock_ahead += ns;
    AWAIT(has_looked_at_progress(m));
    return node_is_stalled(here.node);
}

static void
test_a_follower_stalls_only_without_progress(void **unused)
{
    const uint64_t step = SECOND / 2;
    struct node_cluster_view view;
    uint64_t last = 5002;

    (void)unused;
    prepare_member();
    start_follower();
    store_control("denied");     /* or it could take the lock after a long silence */
    for (int i = 0; i < 15; i++) /* idle */
        assert_false(stalls_after(step, last, 2));
    for (int i = 0; i < 15; i++) { /* far behind, and catching up */
        if (i % 5 == 0)
            append(5, last++, 1, 900);
        assert_false(stalls_after(step, last, 900));
    }
    append(5, last++, 1, 900);
    for (int i = 0; i < 9; i++) /* only heartbeats arrive */
        assert_false(stalls_after(step, last, 900));
    stalls_after(step, last, 900); /* the first step may have counted, or not */
    assert_true(stalls_after(step, last, 900));
    append(5, last, 0, 900);
    node_cluster_look(here.node, &view);
    assert_false(view.is_ready);
    assert_non_null(strstr(view.why, "without progress"));

    append(5, last++, 1, 900);
    assert_false(stalls_after(step, last, 900));
    assert_false(stalls_after(60 * SECOND, last, 900)); /* the process was starved */
    clean_up(0);
}

static bool
soon_reports(const char *trouble, struct disk_view *view)
{
    clock_ahead += SECOND;
    node_look_at_disk(here.node, view);
    return view->trouble != NULL && strcmp(view->trouble, trouble) == 0;
}

/* systemd's watchdog goes by this, and a restart makes no room. */
static void
test_a_full_disk_is_not_hung(void **unused)
{
    struct disk_view view;

    (void)unused;
    for (int is_full = 0; is_full <= 1; is_full++) {
        prepare_member();
        start_follower();
        store_control("denied");
        AWAIT(!waits_for_disk() && !wal_wants_segment(here.node->core.wal));
        disk.is_full = is_full;
        disk.hangs = !is_full;
        append(5, 5002, 1, 1);
        /* The keeper may clear the alarm for a moment, because the next segment is ready. */
        AWAIT(soon_reports(is_full ? "the disk is full" : "the disk does not respond",
                           &view));
        assert_int_equal(view.is_hung, !is_full);
        assert_int_equal(view.pending_ns > 0, !is_full);
        disk.hangs = disk.is_full = false;
        clean_up(0);
    }
}

static void
test_a_read_waits_for_its_index(void **unused)
{
    struct proof read, revision = {.wait.done = proof_done}, late[4];

    (void)unused;
    prepare_member();
    start_follower();
    proof_begin(&read);
    assert_true(node_when_applied(here.node, 5, &revision.wait));
    AWAIT(read_id != 0);
    say((struct cluster_msg){MSG_READ_OK, .term = 5, .id = read_id, .index = 3}, 0);
    AWAIT(status_now().revision == 3);
    append(5, 5002, 2, 2);
    AWAIT(acknowledged == 5004);
    assert_int_equal(read.outcome, PENDING);
    append(5, 5004, 0, 3);
    assert_true(proof_end(&read));
    append(5, 5004, 1, 3);
    AWAIT(acknowledged == 5005);
    assert_int_equal(revision.outcome, PENDING);
    append(5, 5005, 0, 4);
    assert_true(proof_end(&revision));

    store_control("denied"); /* or it could take the lock from its silent leader */

    /* Wherever it waits, it ends after five seconds, or with a stop. */
    for (int stops = 0; stops <= 1; stops++) {
        proof_begin(&late[0]);
        proof_begin(&late[1]);
        late[2] = (struct proof){.wait.done = proof_done};
        assert_true(node_when_applied(here.node, 99, &late[2].wait));
        if (stops)
            stop();
        else
            clock_ahead += 5 * SECOND;
        for (int i = 0; i < 3; i++)
            assert_false(proof_end(&late[i]));
    }
    clean_up(0);
}

/* The log is trimmed by these, so they count only once their entries are applied. */
static void
test_a_follower_takes_the_leaders_news(void **unused)
{
    struct leadership_recollection memory;

    (void)unused;
    prepare_member();
    here.options.database.data_format = 6;
    start();
    join(false);
    append(5, 0, 2, 1);
    news.place = (struct chain_floor){.next_slot = 9, .term = 5, .last_index = 2};
    news.covered = 2;
    news.data_format = 7;
    for (unsigned i = 2; i < 4; i++) {
        append(5, 5000 + i, 1, 1);
        AWAIT(acknowledged == 5001 + i);
    }
    assert_int_equal(status_now().data_format, 7);
    assert_int_equal(here.node->publication.covered, 0);
    append(5, 5004, 0, 2);
    AWAIT(here.node->publication.covered == 2);
    assert_int_equal(leadership_recall(env_posix(), here.bed.dir, &memory, NULL), T4_OK);
    assert_int_equal(memory.place.next_slot, 9);

    /* After a restart with nothing to apply, elections still need its last entry's term. */
    news.place.last_index = news.covered = 4;
    append(5, 5004, 0, 4);
    AWAIT(here.node->publication.covered == 4);
    append(6, 5004, 0, 4);
    AWAIT(status_now().term == 6);
    stop_in_term(6);
    synced_term = 0;
    start();
    join(false);
    append(6, 5004, 0, 4);
    assert_int_equal(synced_term, 5);
    assert_int_equal(vacancies, 0);
    say((struct cluster_msg){MSG_APPEND, .term = 6,
                             .reset = here.node->core.member->machine.inc},
        0);
    AWAIT(vacancies == 1);
    clean_up(0);
}

/* Just after a start, the node may not be ready to make one. */
static bool
has_made_checkpoint(void)
{
    bool has_file = false;

    node_settle(here.node, SECOND);
    object_list(bucket, slice_str("sst/"), slice_str(""), OBJECT_PAGE, 0, object_note_any,
                &has_file, NULL);
    return has_file;
}

/* A single server leaves a key in a checkpoint.  Then a member starts on an empty disk. */
static void
start_on_new_disk(const char *faults)
{
    prepare_member();
    here.options.clustered = false;
    here.options.checkpoint.interval_ns = HOUR;
    start();
    assert_int_equal(put(&here, 1, 10, 0), ETCD_OK);
    AWAIT(has_made_checkpoint());
    stop();
    place_remove(&here, "");
    here.options.clustered = true;
    store_control(faults);
    elections = is_invited = 0;
    start();
}

/* A re-seed distrusts such a log, but to elections it is whole. */
static void
test_a_new_log_has_lost_nothing(void **unused)
{
    (void)unused;
    start_on_new_disk("");
    assert_true(core_has_file(&here.node->core, WAL_NEW));
    lost_entries = -1;
    join(false);
    append(5, 9009, 0, 9);
    AWAIT(lost_entries != -1);
    assert_false(lost_entries);
    clean_up(0);
}

/* --- leading ------------------------------------------------------------------------ */

static void
test_a_long_write_is_announced(void **unused)
{
    (void)unused;
    prepare_member();
    start();
    join(true);
    AWAIT(elections == 1);
    say((struct cluster_msg){MSG_ACK, .term = status_now().term, .abstains = true}, 0);
    assert_int_equal(put(&here, 1, 100000, 0), ETCD_OK);
    assert_int_equal(announced, 0);
    assert_int_equal(put(&here, 2, 5000000, 0), ETCD_OK);
    assert_in_range(announced, 100000, 1000000);
    clean_up(0);
}

/* It can neither fetch its checkpoint nor finish its last write. */
static void
test_a_leader_without_its_keys_hands_over(void **unused)
{
    struct call unstored;
    struct member *m;
    uint64_t last;

    (void)unused;
    start_on_new_disk("fail get sst/ 1000000 denied");
    m = here.node->core.member;
    join(true);
    AWAIT(elections == 1 && filling_fails(&here.node->filling, NULL, 0));
    assert_int_equal(put(&here, 2, 10, 0), ETCD_OK);
    last = status_now().index;
    store_control("fail get sst/ 1000000 denied\nhold put wal/");
    put_begin(&unstored, 3, false);
    AWAIT(status_now().leadership.synced_index > last && !waits_for_disk());
    for (int i = 0; i < 60 && !is_invited; i++) {
        say((struct cluster_msg){MSG_ACK, .term = status_now().term, .matched = true,
                                 .index = last + 1, .end = last + 1, .has_store = true},
            0);
        clock_ahead += SECOND / 10;
        AWAIT(has_looked_at_progress(m));
    }
    assert_true(is_invited);
    assert_false(call_is_done(&unstored));
    store_control("");
    call_end(&unstored);
    clean_up(0);
}

/* Its requests wait for a confirmation, for the store, and for the disk. */
static void
test_a_leader_steps_down(void **unused)
{
    struct call barrier = {.request.op = NODE_BARRIER}, unstored, unwritten;
    uint64_t last, term;
    char keys[64];

    (void)unused;
    prepare_member();
    start();
    join(true);
    AWAIT(elections == 1);
    assert_int_equal(put(&here, 1, 10, 0), ETCD_OK);
    last = status_now().index;
    term = status_now().term;
    store_control("hold any *");
    call_start(&here, &barrier);
    put_begin(&unstored, 2, false);
    AWAIT(status_now().leadership.synced_index > last && !waits_for_disk());
    node_hold_sync(here.node, true);
    put_begin(&unwritten, 3, false);
    AWAIT(here.node->log_buffer.unsynced_bytes > 0);
    append(term + 1, position(term, last), 1, last + 1);
    assert_int_equal(call_end(&unstored), ETCD_UNKNOWN_OUTCOME);
    assert_int_equal(call_end(&unwritten), ETCD_UNKNOWN_OUTCOME);
    assert_int_equal(call_end(&barrier), ETCD_NO_LEADER);
    assert_false(node_leads(here.node));
    assert_int_equal(put(&here, 4, 10, 0), ETCD_NO_LEADER);
    node_hold_sync(here.node, false);
    AWAIT(status_now().index == last + 1);
    snprintf(keys, sizeof keys, "%u key000001", (unsigned)position(term + 1, last + 1));
    check_keys(keys);
    clean_up(0);
}

/* Returns true if the server still leads after the peer has refused it with a higher term. */
static bool
outlasts_refusal(bool has_forked)
{
    struct buffer encoded = {0};
    struct era_list eras;

    core_read_eras(&here.node->core, &eras);
    assert_true(eras.n > 0);
    news.applied = status_now().index + 5;
    eras.era[eras.n++] = (struct era){.id = {1}, .cause = ERA_PROMOTION};
    eras.era[eras.n - 1].after = eras.era[eras.n - 1].committed =
        has_forked ? 1 : status_now().index;
    eras_encode(&encoded, &eras);
    news.eras = buffer_slice(&encoded);
    say((struct cluster_msg){MSG_ACK, .term = FOREIGN_TERM, .end = news.applied,
                             .synced = news.applied, .synced_term = FOREIGN_TERM},
        0);
    news.eras = (struct t4_slice){0};
    buffer_free(&encoded);
    return member_accepts(here.node->core.member);
}

static void
await_election(unsigned n)
{
    for (int i = 0; i < 11; i++) { /* one long step would count as a pause */
        clock_ahead += SECOND / 10;
        AWAIT(has_looked_at_progress(here.node->core.member));
    }
    AWAIT(elections == n);
}

/* An old disk has promised a term that the lock of a restored database never reaches. */
static void
test_another_history_deposes_a_leader_only_once(void **unused)
{
    (void)unused;
    for (uint64_t generation = 0; generation <= 2; generation += 2) {
        prepare_member();
        start();
        join(true);
        AWAIT(elections == 1);
        assert_int_equal(put(&here, 1, 10, 0), ETCD_OK);
        news.generation = generation;
        assert_false(outlasts_refusal(true));
        await_election(2);
        assert_true(outlasts_refusal(true));
        assert_int_equal(put(&here, 2, 10, 0), ETCD_OK);
        /* A peer that is merely ahead may have what a store that was set back lacks. */
        assert_false(outlasts_refusal(false));
        clean_up(0);
    }
}

/* The old disk has discarded its own history, but not its promise. */
static void
test_a_leader_goes_above_a_promise_without_entries(void **unused)
{
    enum { SAME, LONGER, LATER_ENTRY, UNSYNCED, LOGS };

    (void)unused;
    for (int log = SAME; log < LOGS; log++) {
        struct cluster_msg refusal = {MSG_ACK, .term = FOREIGN_TERM};
        uint64_t term;

        prepare_member();
        start();
        join(true);
        AWAIT(elections == 1);
        assert_int_equal(put(&here, 1, 10, 0), ETCD_OK);
        term = stored_lock().term;
        for (unsigned n = 2; n <= 3; n++) {
            AWAIT(put(&here, n, 10, 0) == ETCD_OK);
            refusal.end = status_now().index + (log == LONGER);
            refusal.synced = refusal.end - (log == UNSYNCED);
            refusal.synced_term = log == LATER_ENTRY ? FOREIGN_TERM : term;
            say(refusal, 0);
            await_election(n);
            term = (log == SAME && n == 3 ? FOREIGN_TERM : term) + 1;
            assert_int_equal(stored_lock().term, term);
        }
        clean_up(0);
    }
}

static _Atomic unsigned election_warnings;

static void
count_election_warning(void *arg, enum log_level level, const char *event)
{
    (void)arg, (void)level;
    election_warnings += strstr(event, "--elections yet") != NULL;
}

static bool
has_warned_a_second_later(void)
{
    clock_ahead += SECOND;
    AWAIT(has_looked_at_progress(here.node->core.member));
    AWAIT(put(&here, 1, 10, 0) == ETCD_OK); /* so it stays ready */
    return election_warnings > 0;
}

/* kubeadm begins with one machine, and t4 etcd asks for elections by majority there too. */
static void
test_a_lone_server_does_not_warn_of_its_elections(void **unused)
{
    static const struct log_sink sink = {.level = LOG_LEVEL_WARN,
                                         .write = count_election_warning};
    const struct log_sink *before = log_set_sink(&sink);

    (void)unused;
    for (uint32_t listed = 1; listed <= 2; listed++) {
        prepare_member();
        start();
        node_cluster_start(here.node, &(struct node_cluster_options){
                                          .wants_majority = true, .send = hear});
        node_cluster_set_servers(
            here.node, (uint64_t[]){here.node->core.identity.member_id, PEER}, listed);
        AWAIT(elections == 1 && put(&here, 1, 10, 0) == ETCD_OK);
        for (int i = 0; i < 20 && listed == 1; i++)
            assert_false(has_warned_a_second_later());
        AWAIT(listed == 1 || has_warned_a_second_later());
        clean_up(0);
    }
    log_set_sink(before);
}

/* --- the lock ----------------------------------------------------------------------- */

enum trait {
    REPAIRED = 1 << 0, /* by t4 store repair, which leaves the rule LOCAL */
    SINGLE = 1 << 1,   /* the rule is LOCAL */
    FOREIGN = 1 << 2,  /* another directory holds it */
    RELEASED = 1 << 3,
    LATER_TERM = 1 << 4, /* than the last one that this server knows */
    MOVING = 1 << 5,
    STANDBY = 1 << 6,
    OTHER_CLUSTER = 1 << 7,
    HOSTED = 1 << 8,
    ASKED = 1 << 9, /* for a handover */
    /* of the server */
    LOST_ENTRIES = 1 << 10,
    WANTS_VOTES = 1 << 11,
    IS_HOST = 1 << 12,
    EXPECTS_MARK = 1 << 13,
    NO_CONSENT = 1 << 14
};
enum reaction { WAITS, TAKES, REOPENS, EXITS, HANDS_OVER };

static t4_status
refuse_consent(void *arg, struct error *error)
{
    (void)arg;
    return error_set(error, T4_E_DENIED, "the database was dropped");
}

static void
plant_lock(unsigned traits)
{
    struct lock_object lock = stored_lock();

    lock.term = 5 + (traits & REPAIRED ? REPAIR_TERMS : 0) + !!(traits & LATER_TERM);
    lock.holder =
        here.node->core.identity.incarnation ^ (traits & FOREIGN ? UINT64_MAX : 0);
    lock_sign(&lock, traits & REPAIRED ? BY_REPAIR : BY_SERVER,
              traits & HOSTED ? "a" HOSTED_SUFFIX : "a");
    lock.rule = traits & (REPAIRED | SINGLE) ? RULE_LOCAL : RULE_OBJECT;
    lock.released = traits & RELEASED;
    lock.move = traits & MOVING    ? MOVE_BEGUN
                : traits & STANDBY ? MOVE_STANDBY
                                   : MOVE_NONE;
    strcpy(lock.moved, lock.move != MOVE_NONE ? "s3://other/site" : "");
    lock.cluster_id += !!(traits & OTHER_CLUSTER);
    lock.claimant = traits & ASKED ? HANDOVER_CLAIMANT : 0;
    store_lock(lock);
}

/* Returns false until the server has judged the lock.  *out is TAKES, REOPENS or WAITS. */
static bool
has_judged(struct member *m, enum reaction *out)
{
    bool has;

    mutex_lock(&m->lock);
    has = (m->known.body.counter != 0 || m->store_error.status != T4_OK) &&
          !m->machine.swap.open;
    *out = !m->is_running ? REOPENS : m->machine.role != CLUSTER_FOLLOWER ? TAKES : WAITS;
    mutex_unlock(&m->lock);
    return has;
}

static void
test_what_a_server_makes_of_the_lock(void **unused)
{
    static const struct {
        unsigned traits;
        enum reaction reaction;
    } cases[] = {
        {FOREIGN, WAITS},
        {FOREIGN | RELEASED, TAKES},
        {FOREIGN | RELEASED | OTHER_CLUSTER, WAITS},
        {FOREIGN | RELEASED | NO_CONSENT, WAITS},
        {SINGLE, WAITS},
        {SINGLE | FOREIGN | RELEASED, TAKES},
        {REPAIRED | RELEASED, TAKES},
        {REPAIRED | RELEASED | FOREIGN, REOPENS},
        {REPAIRED | RELEASED | LATER_TERM, REOPENS},
        {REPAIRED | RELEASED | LOST_ENTRIES, REOPENS},
        {REPAIRED | RELEASED | FOREIGN | WANTS_VOTES, WAITS},
        {REPAIRED | FOREIGN, WAITS},
        {REPAIRED | RELEASED | MOVING, EXITS},
        {RELEASED | MOVING | EXPECTS_MARK, EXITS},
        {RELEASED | STANDBY, EXITS},
        {RELEASED | STANDBY | EXPECTS_MARK, WAITS},
        {FOREIGN | ASKED, WAITS},
        {FOREIGN | IS_HOST, WAITS},
        {FOREIGN | ASKED | IS_HOST, HANDS_OVER},
        {FOREIGN | ASKED | IS_HOST | HOSTED, WAITS}, /* only a leader can release it */
    };

    (void)unused;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        enum reaction expected = cases[i].reaction, seen;
        unsigned traits = cases[i].traits;

        prepare_member();
        here.options.wants_majority = traits & WANTS_VOTES;
        here.options.hand_over = traits & IS_HOST ? count_handover : NULL;
        here.options.lock_wanted = traits & EXPECTS_MARK ? count_lock_wish : NULL;
        here.options.may_take_lock = traits & NO_CONSENT ? refuse_consent : NULL;
        start_follower();
        stop_in_term(5);
        start();
        if (traits & LOST_ENTRIES)
            assert_int_equal(identity_renew(&here.node->core, 0, NULL), T4_OK);
        plant_lock(traits);
        join(true);
        AWAIT(has_judged(here.node->core.member, &seen));
        if (seen != (expected <= REOPENS ? expected : WAITS))
            fail_msg("the reaction in case %zu is %d", i, seen);
        AWAIT(vacancies == (expected == REOPENS));
        assert_int_equal(handovers, expected == HANDS_OVER);
        AWAIT(elections == (expected == TAKES));
        assert_int_equal(stored_lock().released, traits & RELEASED && elections == 0);
        clean_up(expected == EXITS);
    }
}

static void
fence_manifest(uint64_t term)
{
    struct manifest_object manifest;
    struct buffer text = {0};

    assert_int_equal(object_get(bucket, slice_str(MANIFEST_KEY), 0, T4_TO_THE_END,
                                OBJECT_TEXT_MAX, 0, &text, NULL, NULL),
                     T4_OK);
    assert_int_equal(manifest_decode(buffer_slice(&text), &manifest), T4_OK);
    manifest.term = term;
    manifest.counter++;
    buffer_clear(&text);
    manifest_encode(&text, &manifest);
    store_object(MANIFEST_KEY, buffer_slice(&text));
    buffer_free(&text);
}

/* It has promised a term above the lock's.  Only a promise from another history lets it campaign. */
static void
test_an_old_disk_goes_above_its_own_promise(void **unused)
{
    enum { OTHER_HISTORY, OLD_LOCK, OLD_STORE, STILL_RUNS, CASES };

    (void)unused;
    for (int n = OTHER_HISTORY; n < CASES; n++) {
        struct lock_object lock;
        enum reaction seen;
        uint64_t last;

        prepare_member();
        start();
        join(true);
        AWAIT(elections == 1 && put(&here, 1, 10, 0) == ETCD_OK);
        last = position(status_now().term, status_now().index);
        append(FOREIGN_TERM, last, n == OLD_STORE, 0);
        AWAIT(acknowledged == position(FOREIGN_TERM, last % 1000 + (n == OLD_STORE)) &&
              status_now().term == FOREIGN_TERM);
        lock = stored_lock();
        stop_in_term(lock.term);
        start();
        lock = stored_lock();
        lock.released = true;
        store_lock(lock);
        if (n == OLD_LOCK)
            fence_manifest(FOREIGN_TERM);
        join(n != STILL_RUNS);
        if (n == STILL_RUNS) {
            append(FOREIGN_TERM, last, 0, 0);
            await_election(1);
        }
        AWAIT(has_judged(here.node->core.member, &seen));
        assert_int_equal(seen, n == OTHER_HISTORY ? TAKES : WAITS);
        AWAIT(seen != TAKES || put(&here, 2, 10, 0) == ETCD_OK);
        assert_int_equal(stored_lock().term,
                         seen == TAKES ? FOREIGN_TERM + 1 : lock.term);
        clean_up(0);
    }
}

/* --- copying a peer's data ---------------------------------------------------------- */

enum { OFFER, RECORDS, ENTRIES, END, PARTS, OTHER = 41 };
/* The first test records their bodies for the others.  Then comes that of the last answer. */
static struct buffer part[PARTS + 1];
static struct copy_description copy;
static _Atomic enum catchup_kind last_kind;
static _Thread_local uint8_t seed, time_flies;

static void
deliver(uint64_t peer, struct catchup_message m)
{
    struct buffer message = {0};

    catchup_message_encode(&message, &m);
    CHECK(node_peer_message(here.node, peer, buffer_slice(&message)));
    buffer_free(&message);
}

static void
keep_answer(uint64_t peer, struct catchup_message m)
{
    (void)peer, last_kind = m.kind;
    buffer_assign(&part[PARTS], m.body);
}

/* Returns the number of the part that answers, or -1 for a refusal. */
static int
ask(uint64_t peer, uint64_t id, uint64_t number, uint64_t generation, uint64_t least)
{
    struct buffer wish = {0};

    copy_description_append(
        &wish, &(struct copy_description){.generation = generation, .last = least});
    deliver(peer, (struct catchup_message){CATCHUP_ASK, id, number, buffer_slice(&wish)});
    buffer_free(&wish);
    last_kind = 0;
    catchup_source_turn(&here.node->core.member->catchup);
    return (int)last_kind - CATCHUP_OFFER;
}

/* It gives each new database the same ids. */
static void
seeded_random(void *state, void *out, size_t n)
{
    env_posix()->random(state, out, n);
    if (seed != 0)
        memset(out, seed++, n);
}

static void
prepare_voter(void)
{
    engine_kind = "lmdb";
    prepare_member();
    engine_kind = "memory";
    test_env.random = seeded_random;
    seed = 1;
    here.options.wants_majority = true;
    here.options.database.data_format = DATA_FORMAT_VOTES - 1;
}

/* The engine has three entries, the store two, and the log six, of which five are committed. */
static void
test_a_source_sends_what_is_committed(void **unused)
{
    enum { GOES_ON, SKIPS, CLOSES, BEGINS_ANEW, IS_SILENT, RESTORED, FETCHES, EVENTS };
    static char large[65536 + 1024]; /* it fills the memtable */
    struct member *m;

    (void)unused;
    prepare_voter();
    hear_of_copy = keep_answer;
    start_follower();
    m = here.node->core.member;
    lazy_stop(&m->catchup.source); /* ask() takes its turns */
    assert_int_equal(ask(PEER, 1, 0, 1, 1), -1);
    news.data_format = DATA_FORMAT_VOTES;
    news.place = (struct chain_floor){.next_slot = 9, .term = 5, .last_index = 2};
    news.covered = 1;
    value = slice_of(large, sizeof large);
    append(5, 5002, 1, 3);
    value = (struct t4_slice){0};
    AWAIT(mvcc_flushed_index(m->core->mvcc) == 3 && m->publication->covered == 1);
    node_peer_up(here.node, OTHER);
    append(5, 5003, 3, 5);
    AWAIT(acknowledged == 5006 && status_now().index == 5);
    for (int i = 0; i < 2 * PARTS; i++) { /* each answer is lost once */
        assert_int_equal(ask(PEER, 1, i / 2, 1, 5), i / 2);
        buffer_assign(&part[i / 2], buffer_slice(&part[PARTS]));
        assert_int_equal(ask(OTHER, 1, 0, 0, 99), OFFER);
    }
    assert_true(copy_description_decode(buffer_slice(&part[END]), &copy));
    assert_true(copy.base == 1 && copy.flushed == 3 && copy.last == 5);

    store_control("outage"); /* or it could take the lock from its silent leader */
    assert_true(ask(PEER, 2, 0, 1, 6) == -1 && ask(PEER, 2, 0, 2, 1) == -1);
    assert_int_equal(ask(PEER, 2, 0, 0, UINT64_MAX), -1); /* malformed */
    for (int event = 0; event < EVENTS; event++) {
        assert_int_equal(ask(PEER, 10 + event, 0, 1, 5), OFFER);
        if (event == CLOSES)
            deliver(PEER, (struct catchup_message){CATCHUP_CLOSE, .id = 10 + event});
        if (event == BEGINS_ANEW)
            assert_int_equal(ask(PEER, 3, 0, 1, 5), OFFER);
        clock_ahead += CATCHUP_SILENCE_NS - (event != IS_SILENT);
        catchup_source_turn(&m->catchup);
        mutex_lock(&m->lock);
        m->own.generation += event == RESTORED;
        mutex_unlock(&m->lock);
        m->catchup.is_fetching = event == FETCHES;
        assert_int_equal(ask(PEER, 10 + event, 1 + (event == SKIPS), 0, 0),
                         event == GOES_ON ? RECORDS : -1);
    }
    clean_up(0);
}

/* The flaws of any part, and then those of a description. */
enum { WHOLE, REFUSED, LOST_ONCE, SILENT, CUT, MISPLACED, NO_ROOM, CLUSTER };
enum { LINEAGE = CLUSTER + 1, FORMAT, BASE, FLUSHED, PLACE, TERM, SWITCHING, HASH, LONG };
static _Atomic unsigned flaw, flawed_part, attempts[2], questions;

static uint64_t
flying_boot_ns(void *state)
{
    clock_ahead += time_flies ? 4 * SECOND : 0;
    return still_boot_ns(state);
}

static t4_status
scarce_space(void *state, const char *path, uint64_t *bytes, struct error *error)
{
    *bytes = copy.bytes + copy.bytes / 8 - 1;
    return flaw == NO_ROOM && strcmp(strrchr(path, '/'), "/engine") == 0
               ? T4_OK
               : env_posix()->free_space(state, path, bytes, error);
}

/* Plays the source of the test above.  Refusals that concern something else follow each part. */
static void
send_part(uint64_t peer, struct catchup_message m)
{
    unsigned f = m.number == flawed_part ? flaw : WHOLE;
    struct copy_description d = copy;
    struct buffer text = {0};

    last_kind = m.kind;
    time_flies =
        m.kind == CATCHUP_ASK && (f == SILENT || (f == LOST_ONCE && questions++ == 0));
    if (m.kind != CATCHUP_ASK || time_flies)
        return;
    attempts[peer == OTHER] += m.number == 0;
    d.cluster_id += f == CLUSTER;
    d.lineage += f == LINEAGE;
    d.data_format += f == FORMAT ? 100 : 0;
    d.base += f == BASE ? 3 : 0;
    d.place.last_index += f == PLACE ? 4 : 0;
    d.flushed += f == FLUSHED ? 3 : 0;
    d.last_term = f == TERM;
    d.is_switching = f == SWITCHING;
    d.hash += f == HASH;
    d.last += f == LONG;
    copy_description_append(&text, &d);
    m.kind = f == REFUSED ? CATCHUP_CLOSE
                          : CATCHUP_OFFER + (m.number + (f == MISPLACED)) % PARTS;
    m.body = buffer_slice(m.number == OFFER || m.number == END ? &text : &part[m.number]);
    m.body.len -= f == CUT;
    deliver(peer, m);
    deliver(peer + 9, (struct catchup_message){CATCHUP_CLOSE, m.id, .number = m.number});
    deliver(peer, (struct catchup_message){CATCHUP_CLOSE, m.id + 2, .number = m.number});
    deliver(peer, (struct catchup_message){CATCHUP_CLOSE, m.id, .number = m.number + 1});
    buffer_free(&text);
}

/* It has n entries of one term, and has lost its leader and the store. */
static void
start_receiver(uint64_t term, unsigned n, uint64_t commit)
{
    prepare_voter();
    test_env.boot_ns = flying_boot_ns;
    test_env.free_space = scarce_space;
    hear_of_copy = send_part;
    flaw = attempts[0] = attempts[1] = 0;
    start();
    join(false);
    append(term, 0, n, commit);
    AWAIT(acknowledged == position(term, n) && status_now().index == commit);
    store_control("outage");
    clock_ahead += 9 * SECOND;
    say((struct cluster_msg){MSG_READ_OK, .term = term}, 0);
}

static t4_status
receive(void)
{
    return catchup_receive(&here.node->core.member->catchup, PEER, 2, &(uint64_t){0},
                           &(struct error){0});
}

static size_t
count_files(const char *pattern)
{
    char path[PATH_MAX + 32];
    glob_t found = {0};
    size_t n;

    snprintf(path, sizeof path, "%s/%s", here.bed.dir, pattern);
    n = glob(path, 0, NULL, &found) == 0 ? found.gl_pathc : 0;
    globfree(&found);
    return n;
}

static void
test_a_flawed_copy_leaves_nothing_behind(void **unused)
{
    t4_status status;

    (void)unused;
    start_receiver(5, 2, 1);
    for (flaw = REFUSED; flaw <= LONG; flaw++)
        for (flawed_part = 0; flawed_part < PARTS; flawed_part++) {
            if ((flaw >= CLUSTER && flawed_part != END) ||
                ((flaw == LOST_ONCE || flaw == SILENT) && flawed_part != RECORDS))
                continue;
            status = receive();
            assert_int_equal(last_kind, CATCHUP_CLOSE);
            assert_int_equal(status == T4_OK, flaw == LOST_ONCE);
            assert_int_equal(status == T4_E_NOTFOUND,
                             flaw == REFUSED && flawed_part == OFFER);
            if (flaw == LOST_ONCE)
                catchup_discard(&here.node->core);
            assert_int_equal(count_files("*incoming") + count_files(ENGINE_INCOMING), 0);
        }
    for (int fd = 0; fd < 256; fd++) {
        char link[32], file[PATH_MAX] = "";

        snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
        CHECK(readlink(link, file, PATH_MAX - 1) < 0 || !strstr(file, "incoming"));
    }
    assert_int_equal(status_now().data_format, DATA_FORMAT_VOTES);
    clean_up(0);
}

static void
test_what_stays_of_the_old_log(void **unused)
{
    static const struct {
        unsigned term, entries, commit, last, is_saved;
        const char *lost; /* before the restart */
    } cases[] = {
        {5, 2, 1, 5, false, "/wal"},
        {5, 7, 1, 7, false, NULL}, /* its entries continue the copy */
        {4, 7, 0, 5, true, NULL},  /* they belong to another leader */
        {9, 2, 0, 5, false, NULL}, /* its promise stays */
        {5, 2, 1, 2, false, "/wal.incoming"},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        unsigned term = cases[i].term > 5 ? cases[i].term : 5, last = cases[i].last;
        char keys[] = "5001 5002 5003 5004 5005 5006 5007 ";

        start_receiver(cases[i].term, cases[i].entries, cases[i].commit);
        assert_int_equal(receive(), T4_OK);
        stop_in_term(term);
        if (cases[i].lost != NULL)
            place_remove(&here, cases[i].lost);
        store_control("");
        start();
        assert_int_equal(wal_last_index(here.node->core.wal), last);
        assert_int_equal(status_now().term, term);
        assert_int_equal(count_files("*/wal"), cases[i].is_saved);
        assert_int_equal(count_files("*incoming") + count_files(WAL_INCOMPLETE), 0);
        join(false);
        append(term, 5000 + last, 0, last);
        AWAIT(status_now().index == last);
        keys[5 * last] = '\0';
        check_keys(keys);
        clean_up(0);
    }
}

/* The leader says again that it lacks our next entry.  True once the server gives this reason. */
static bool
is_behind_because(const char *why)
{
    struct cluster_msg m = {MSG_APPEND, .term = 5, .prev = 9, .install = true};
    struct node_cluster_view view;

    say(m, 0);
    node_cluster_look(here.node, &view);
    return strstr(view.why, why) != NULL;
}

static void
test_a_server_that_is_behind_picks_a_source(void **unused)
{
    (void)unused;
    start_receiver(5, 2, 1);
    node_peer_up(here.node, OTHER);
    flaw = NO_ROOM;
    AWAIT(is_behind_because("MiB more"));
    flaw = WHOLE;
    for (unsigned looks = requests("head"), i = 1; i <= 2; i++)
        AWAIT(requests("head") >= looks + i); /* it pauses, and then asks the other */
    assert_true(attempts[0] == 1 && attempts[1] == 0 && vacancies == 0);
    clock_ahead += SECOND;
    AWAIT(vacancies == 1);
    assert_true(attempts[0] == 1 && attempts[1] == 1 && count_files("incoming") == 1);
    clean_up(0);
}

/* A leader adopts it.  A follower that must fetch from a store of an unknown format exits. */
static void
test_the_lock_gets_a_newer_format(void **unused)
{
    (void)unused;
    for (int leads = 0; leads <= 1; leads++) {
        struct lock_object lock;

        prepare_member();
        here.options.database.data_format = 6;
        start();
        join(leads);
        AWAIT(!leads || (elections == 1 && put(&here, 1, 10, 0) == ETCD_OK &&
                         has_judged(here.node->core.member, &(enum reaction){0})));
        lock = stored_lock();
        lock.data_format = leads ? 7 : 100;
        store_lock(lock);
        clock_ahead += leads ? 3 * SECOND : 0;
        AWAIT(leads ? status_now().data_format == 7
                    : is_behind_because("") && here.fatals == 1);
        clean_up(!leads);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_replaced_entries_are_never_applied),
        cmocka_unit_test(test_a_follower_with_a_bad_disk),
        cmocka_unit_test(test_a_follower_stalls_only_without_progress),
        cmocka_unit_test(test_a_full_disk_is_not_hung),
        cmocka_unit_test(test_a_read_waits_for_its_index),
        cmocka_unit_test(test_a_follower_takes_the_leaders_news),
        cmocka_unit_test(test_a_follower_waits_for_a_long_write),
        cmocka_unit_test(test_a_new_log_has_lost_nothing),
        cmocka_unit_test(test_a_long_write_is_announced),
        cmocka_unit_test(test_a_leader_without_its_keys_hands_over),
        cmocka_unit_test(test_a_leader_steps_down),
        cmocka_unit_test(test_another_history_deposes_a_leader_only_once),
        cmocka_unit_test(test_a_leader_goes_above_a_promise_without_entries),
        cmocka_unit_test(test_a_lone_server_does_not_warn_of_its_elections),
        cmocka_unit_test(test_what_a_server_makes_of_the_lock),
        cmocka_unit_test(test_an_old_disk_goes_above_its_own_promise),
        cmocka_unit_test(test_a_source_sends_what_is_committed),
        cmocka_unit_test(test_a_flawed_copy_leaves_nothing_behind),
        cmocka_unit_test(test_what_stays_of_the_old_log),
        cmocka_unit_test(test_a_server_that_is_behind_picks_a_source),
        cmocka_unit_test(test_the_lock_gets_a_newer_format),
    };

    node_bed_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
