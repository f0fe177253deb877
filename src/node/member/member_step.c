/*
 * member_step.c - feeds the state machine, and performs or queues its actions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/bounds.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/entry.h"
#include "format/epoch.h"
#include "format/segment.h"
#include "node/commit/gather_int.h"
#include "node/keeper/erasure_int.h"
#include "node/member/member_int.h"

#define LAG_MAX_US 5000000u  /* a server that is further behind is not ready */
#define COPY_BYTES_PER_US 4u /* even a busy server copies a long write this fast */
#define BUFFER_KEEP (16u << 20)
#define PING_BYTES 10u
#define LARGE_PING_BYTES 1500u
#define READERS_MIN 8u /* fewer never wait for each other */

/* --- peers -------------------------------------------------------------------------- */

bool
member_peer_is_filling(struct member *m)
{
    const struct cluster *c = &m->machine;
    bool any = false;

    /* A frozen peer keeps its connection.  If it returns too late, it starts over. */
    mutex_lock(&m->lock);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        any |= m->peer[i].is_up && m->peer[i].is_filling &&
               c->now - c->peer[i].heard < c->o.stuck;
    mutex_unlock(&m->lock);
    return any;
}

/* --- sending ------------------------------------------------------------------------ */

static bool
has_room(const struct member *m, const struct member_peer *p)
{
    return p->sent_bytes + m->message.len < PEER_MESSAGE_FULL;
}

static t4_status
note_old_term(void *peer, uint64_t index, struct t4_slice bytes, struct error *)
{
    struct member_peer *p = peer;
    struct entry e;

    p->old_index = index;
    p->old_term = entry_head(bytes, &e) ? e.term : 0;
    return T4_OK;
}

static void
note_unreadable(struct member *m, uint64_t index)
{
    m->must_trim = true;
    if (index > m->unreadable)
        m->unreadable = index;
    m->machine.oldest = m->unreadable + 2;
}

/* The state machine knows no terms below log.start. */
static uint64_t
read_old_term(struct member *m, struct member_peer *p, uint64_t index)
{
    if (index > 0 && index != p->old_index &&
        wal_replay(m->core->wal, index - 1, index, note_old_term, p,
                   &(struct error){0}) != T4_OK)
        note_unreadable(m, index);
    return index == p->old_index ? p->old_term : 0;
}

/* These two add the entries after `sent` to the message, and return the last one added. */
static uint64_t
add_from_log(struct member *m, struct member_peer *p, uint64_t sent, uint64_t last)
{
    t4_status status = T4_OK;
    struct error error = {0};

    if (p->reader_next != sent + 1)
        member_close_reader(p);
    if (p->reader == NULL)
        status = wal_reader_open_at(m->core->wal, sent + 1, &p->reader, &error);
    for (uint32_t terms = 1;
         status == T4_OK && sent < last && has_room(m, p) && terms < CLUSTER_MSG_RUNS;) {
        uint64_t term = p->old_term;
        struct t4_slice entry;

        status = wal_reader_next(p->reader, last, &sent, &entry, &error);
        if (status == T4_OK)
            segment_entry_append(&m->message, entry);
        if (status == T4_OK && sent <= m->machine.log.start)
            note_old_term(p, sent, entry, NULL);
        terms += p->old_term != term;
    }
    p->reader_next = sent + 1;
    if (status != T4_OK)
        note_unreadable(m, sent + 1);
    return sent;
}

static uint64_t
add_from_memory(struct member *m, struct member_peer *p, uint64_t sent, uint64_t last)
{
    struct byte_reader r = reader_of(buffer_slice(&m->newest));
    struct t4_slice entry;

    member_close_reader(p);
    for (uint64_t i = m->newest_first;
         i <= last && has_room(m, p) && segment_entry_next(&r, &entry); i++)
        if (i > sent) {
            segment_entry_append(&m->message, entry);
            sent = i;
        }
    return sent;
}

static void
add_entries(struct member *m, const struct cluster_msg *msg)
{
    struct member_peer *p = &m->peer[msg->to];
    uint64_t sent = msg->prev, start = m->machine.log.start;

    if (m->machine.peer[msg->to].match >= sent)
        p->sent_bytes = 0;
    if (sent <
        start) /* their terms would add to those that the state machine has counted */
        sent = add_from_log(m, p, sent, msg->last < start ? msg->last : start);
    else if (sent + 1 < m->newest_first)
        sent = add_from_log(
            m, p, sent, msg->last < m->newest_first ? msg->last : m->newest_first - 1);
    if (msg->prev >= start && sent < msg->last && sent + 1 >= m->newest_first)
        sent = add_from_memory(m, p, sent, msg->last);
    if (sent < msg->last || !has_room(m, p))
        cluster_pause_peer(&m->machine, msg->to, sent);
    p->sent_bytes = has_room(m, p) ? p->sent_bytes + m->message.len : 0;
}

/* Our list of terms may not reach back that far, so the entries themselves must tell. */
static void
add_pulled_entries(struct member *m, const struct cluster_msg *msg)
{
    struct wal_reader *reader = NULL;
    struct error error = {0};
    uint64_t index = msg->prev, term = 0;
    t4_status status = wal_reader_open_at(m->core->wal, index + 1, &reader, &error);

    while (status == T4_OK && index < msg->last && m->message.len < PEER_MESSAGE_FULL) {
        struct t4_slice bytes = {0};
        struct entry e;

        status = wal_reader_next(reader, msg->last, &index, &bytes, &error);
        if (status != T4_OK || !entry_head(bytes, &e) || (term != 0 && e.term != term))
            break;
        term = e.term;
        segment_entry_append(&m->message, bytes);
    }
    wal_reader_close(reader);
}

static const char *
explain_trouble(const struct cluster *c, uint32_t trouble)
{
    return trouble & TROUBLE_UNABLE ? "it has no room or no threads, or is not a voter"
           : trouble & TROUBLE_KEYS ? "it cannot fetch all keys"
           : cluster_is_blamed(c)   ? "it answers far more slowly than the others; check "
                                      "its network and its load"
           : trouble & TROUBLE_SLOW ? "its disk is far slower than those of the others"
                                    : "only it cannot write to the object store";
}

static void
log_invitation(struct member *m)
{
    uint32_t trouble = cluster_trouble(&m->machine, SELF);

    if (trouble == 0 || m->fitness.gave_way_in == m->machine.term)
        return;
    m->fitness.gave_way_in = m->machine.term;
    LOG_WARN("this server hands over the lead", "reason",
             explain_trouble(&m->machine, trouble), NULL);
}

/*
 * It waits behind the forwarded requests, so it shows what they meet on their way.  A large one
 * finds a link that loses only large packets.  Small ones show other losses better, because TCP
 * is slowest to repeat a lone packet.
 */
static void
send_ping(struct member *m, const struct cluster_msg *msg)
{
    uint8_t bytes[LARGE_PING_BYTES] = {NODE_PING, msg->kind == MSG_PONG};
    bool is_large = msg->kind == MSG_PING && !cluster_doubts_leader(&m->machine);

    put_u64le(bytes + 2, msg->id);
    m->options.send_request(m->options.arg, m->peer[msg->to].id,
                            slice_of(bytes, is_large ? LARGE_PING_BYTES : PING_BYTES));
}

static void
send_message(struct member *m, const struct cluster_msg *msg)
{
    struct cluster_msg head = *msg;

    if (!m->peer[msg->to].is_up)
        return;
    if (msg->kind >= MSG_PING) {
        if (m->options.send_request != NULL)
            send_ping(m, msg);
        return;
    }
    if (msg->kind == MSG_APPEND && msg->prev > 0 && msg->prev < m->machine.log.start) {
        head.prev_term = read_old_term(m, &m->peer[msg->to], msg->prev);
        if (head.prev_term == 0)
            return;
    }
    if (msg->take_over)
        log_invitation(m);
    head.needs_lock |= m->machine.now < m->suspended_until;
    if (msg->yields)
        m->own.stored_revision = (uint64_t)m->publication->stored_revision;
    member_begin_message(m, &head);
    if (msg->kind == MSG_ENTRIES)
        add_pulled_entries(m, msg);
    else if (msg->last > msg->prev)
        add_entries(m, msg);
    (msg->is_notice ? m->options.send_notice : m->options.send)(
        m->options.arg, m->peer[msg->to].id, buffer_slice(&m->message));
    if (m->message.capacity > BUFFER_KEEP)
        buffer_free(&m->message);
}

/* --- work for other threads --------------------------------------------------------- */

/*
 * Consecutive appends share a task, and so a write.  A write needs all of its room at once,
 * so a task holds at most a segment, or one entry.  `bytes`: what the caller will add.
 */
static struct log_task *
queue_task(struct member *m, const struct cluster_action *a, size_t bytes)
{
    struct log_task *t = m->last_task;

    if (t == NULL || t->kind != ACT_APPEND || a->kind != ACT_APPEND ||
        t->entries.frames.len + bytes > m->core->options.wal.segment_bytes) {
        t = mem_zalloc(sizeof *t);
        *(m->last_task != NULL ? &m->last_task->next : &m->tasks) = t;
        m->last_task = t;
    }
    t->kind = a->kind;
    t->seq = a->seq;
    t->term = a->term;
    t->index = a->index;
    t->alone = a->alone;
    t->in_doubt = a->in_doubt;
    return t;
}

static void
queue_entries(struct member *m, const struct cluster_action *a,
              const struct peer_message *from)
{
    struct byte_reader all = reader_of(from->entries);
    struct t4_slice bytes;

    while (segment_entry_next(&all, &bytes)) {
        struct byte_reader r = reader_of(bytes);
        struct entry e;

        if (!entry_decode_head(&r, &e) || e.index < a->first)
            continue;
        wal_group_add(&queue_task(m, a, bytes.len)->entries, e.index, e.revision, bytes);
        member_note_voters(m, r);
        if (entry_needs_large_segment(bytes) &&
            m->own.data_format < DATA_FORMAT_LARGE_ENTRIES)
            m->own.data_format = DATA_FORMAT_LARGE_ENTRIES;
    }
}

/* Fills in the holder's part of the lock. */
static void
describe_holder(const struct member *m, const struct cluster_lock *want,
                struct lock_object *l)
{
    l->term = want->term;
    l->holder = want->holder;
    l->epoch = want->epoch;
    lock_sign(l, BY_SERVER, m->core->lock_address);
    l->rule = RULE_OBJECT;
    l->lease_ms = want->lease / 1000;
    l->released = want->lease == 0;
    l->is_watched = !l->released;
    l->n_members = 0;
    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        if (want->set.inc[i] != 0)
            l->member[l->n_members++] =
                (struct lock_member){m->peer[i].id, want->set.inc[i]};
    /* Evidence for leadership/loss.c. */
    if (m->machine.role == CLUSTER_LEADER && !m->must_attach &&
        leadership_state(m->core->leadership) == LEADERSHIP_LEADING) {
        struct leadership_view stored;

        leadership_look(m->core->leadership, &stored);
        l->released_index = stored.object_index;
        l->released_revision = stored.object_revision;
    }
}

void
member_describe_lock(const struct member *m, struct lock_object *out)
{
    const struct cluster *c = &m->machine;
    const struct cluster_lock want = {.term = c->term,
                                      .holder = c->o.directory,
                                      .lease = c->o.lock_lease,
                                      .epoch = c->electors.epoch,
                                      .set = c->set};

    *out = (struct lock_object){.data_format = m->own.data_format,
                                .cluster_id = m->core->identity.cluster_id,
                                .lineage = m->core->identity.lineage,
                                .counter = c->lock.version > want.epoch ? c->lock.version
                                                                        : want.epoch};
    /* A follower does not read the lock, so it may have missed an earlier re-seeding. */
    if (out->counter < m->own.place.next_slot)
        out->counter = m->own.place.next_slot;
    out->counter += epoch_start(1);
    describe_holder(m, &want, out);
}

/* Only the lock's holder raises the data format: when it takes a term, or while it leads. */
static void
raise_format(const struct member *m, struct lock_object *l)
{
    uint32_t wanted = identity_wanted_format(m->core);

    if (wanted < m->own.data_format) /* the lock was restored from a backup */
        wanted = m->own.data_format;
    if (lock_has_votes(l) && l->data_format < DATA_FORMAT_VOTES)
        l->data_format = DATA_FORMAT_VOTES;
    if ((l->term != m->known.body.term || member_leads(m)) && wanted > l->data_format)
        l->data_format = wanted;
}

static void
queue_request(struct lock_worker *w, uint64_t id)
{
    w->id = id;
    w->is_due = true;
    lazy_wake(&w->thread);
}

static void
queue_swap(struct member *m, const struct cluster_action *a)
{
    struct lock_object *l = &m->swap.body;

    if (a->id != m->swapper.id) { /* a retry must send the same bytes */
        CHECK(a->etag == m->known.body.counter);
        m->swap = m->known;
        m->swap_needs_consent =
            m->core->options.may_take_lock != NULL && !lock_is_hosted(l);
        l->counter = a->lock.version;
        put_u64le(l->put_id, a->lock.put_id);
        put_u64le(l->put_id + 8, m->machine.inc);
        l->claimant = a->lock.for_majority ? MAJORITY_CLAIMANT
                      : a->lock.claimed    ? m->machine.inc
                                           : 0;
        if (a->lock.claimed && lock_is_hosted(l) && m->core->options.hand_over == NULL)
            l->claimant = HANDOVER_CLAIMANT;
        if (!a->lock.claimed)
            describe_holder(m, &a->lock, l);
        raise_format(m, l);
    }
    queue_request(&m->swapper, a->id);
}

/* --- reads -------------------------------------------------------------------------- */

static void
wait_list_move(struct wait_list *to, struct wait_list *from)
{
    if (from->head == NULL)
        return;
    *to->tail = from->head;
    to->tail = from->tail;
    *from = (struct wait_list){.tail = &from->head};
}

/*
 * A round costs as much as dozens of gets. Many busy readers would split into small rounds, so
 * the next one waits briefly for those that this one releases, as a group of writes does.
 */
static void
gather_readers(struct member *m)
{
    const struct cluster *c = &m->machine;
    uint64_t most = m->core->options.database.commit_delay_ns;
    uint64_t took_ns = (c->now - m->read_sent) * 1000;

    m->readers = m->n_asked + m->n_unasked;
    m->n_asked = 0;
    if (m->readers >= READERS_MIN && most > 0)
        m->gather_until_ns = c->now * 1000 + gather_briefly_ns(took_ns, most);
}

bool
member_round_is_due(const struct member *m, uint64_t now_ns)
{
    return m->asked.head == NULL && m->unasked.head != NULL &&
           (m->n_unasked >= m->readers || now_ns >= m->gather_until_ns);
}

static void
confirm_reads(struct member *m, const struct cluster_action *a)
{
    if (a->id != m->read_id || m->asked.head == NULL)
        return;
    for (struct leadership_wait *w = m->asked.head; w != NULL; w = w->next) {
        bool is_valid = w->term == 0 || (member_leads(m) && w->term == m->led_term);

        w->index = !is_valid ? UINT64_MAX : w->term != 0 ? 0 : a->index;
    }
    wait_list_move(&m->confirmed, &m->asked);
    m->has_confirmed = true;
    gather_readers(m);
}

/* --- stepping ----------------------------------------------------------------------- */

bool
member_leads(const struct member *m)
{
    return m->machine.role == CLUSTER_LEADER && m->machine.term == m->led_term;
}

bool
member_has_drained(const struct member *m)
{
    const struct cluster *c = &m->machine;
    /* Its requests would fail at our exit anyway.  Voters hand over without the store. */
    bool gives_up_upload =
        (c->leaving && c->now - c->yield_at >= c->o.able) ||
        (c->by_votes && metric_get(&m->core->metrics, METRIC_STORE_DEGRADED) != 0);

    return member_leads(m) && !m->own.accepts && !c->drained &&
           c->log.last >= m->drain_to &&
           (c->chain_match >= m->upload_to || gives_up_upload);
}

bool
member_log_has_work(const struct member *m)
{
    const struct cluster *c = &m->machine;
    struct published first;

    if (m->tasks != NULL || m->has_confirmed || m->must_reset || m->must_record)
        return true;
    if (m->led_term == 0)
        return c->commit > m->applied || m->own.data_format > m->core->identity.format ||
               (m->heard.place.last_index <= m->applied &&
                (m->heard.place.next_slot != m->followed_slot ||
                 m->heard.covered != m->followed_covered));
    if (!member_leads(m) || m->must_list || m->must_raise ||
        m->own.accepts != cluster_accepts(c))
        return true;
    if (m->marks.len == 0)
        return member_has_drained(m);
    memcpy(&first, m->marks.data, sizeof first);
    return first.index <= m->led_commit;
}

void
member_update_view(struct member *m)
{
    const struct cluster *c = &m->machine;
    bool leads = c->role != CLUSTER_FOLLOWER && cluster_is_able(c), is_ready;
    bool follows = c->role == CLUSTER_FOLLOWER && c->leader < CLUSTER_MAX &&
                   m->heard_term == c->term && c->starved_at == 0 &&
                   (c->now - m->heard_at < c->o.wait || c->now < c->allowed_until);
    uint64_t leader = 0;

    if (leads ? member_leads(m) && m->own.accepts
              : follows && m->heard.accepts && m->peer[c->leader].is_up)
        leader = m->peer[c->leader].id;
    /* A rolling restart must not stop the next voter before this one counts. */
    if (m->catch_up_to != 0 && m->applied >= m->catch_up_to &&
        !cluster_awaits_naming(c)) {
        m->has_caught_up = true;
        m->must_record = !m->is_recorded;
        m->catch_up_to = 0;
    } else if (m->catch_up_to != 0 && c->now - m->catch_up_since > LAG_MAX_US) {
        m->has_caught_up = false;
    }
    is_ready = m->has_caught_up && ((follows && !m->is_stalled) || leads);
    m->may_serve |= is_ready;
    m->witness = is_ready ? 0 : m->witness;
    if (is_ready && !m->is_ready)
        m->core->erasure->has_served = true;
    if (leader != 0 && m->counted_term != c->term) {
        m->counted_term = c->term;
        metric_add(&m->core->metrics, METRIC_LEADER_CHANGES, 1);
    }
    if (leader == atomic_load(&m->leader) && is_ready == m->is_ready)
        return;
    atomic_store(&m->leader, leader);
    m->is_ready = is_ready;
    m->has_changed = true;
    m->read_sent = 0; /* ask the new leader at once */
    if (m->is_running)
        timer_set(&m->timer, 0);
}

static void
report_conflict(struct member *m, const struct cluster_action *a)
{
    char reason[128];

    snprintf(reason, sizeof reason,
             "the leader of term %" PRIu64 " contradicts entry %" PRIu64
             ", which was committed here",
             a->term, a->index);
    divergence_raise(m->core, reason, false);
}

static void
perform(struct member *m, const struct cluster_action *a, const struct peer_message *from)
{
    switch (a->kind) {
    case ACT_INSTALL:
        m->has_caught_up = false;
        m->catch_up_to = 0;
        queue_task(m, a, 0);
        break;
    case ACT_CUT:
        member_cut_voters(m, a->index);
        queue_task(m, a, 0);
        break;
    case ACT_VOTERS:
        m->must_list = true;
        m->must_jump = a->alone;
        break;
    case ACT_BEGIN_UNFENCED:
        queue_task(m, a, 0)->stored_revision = from != NULL && from->msg.yields
                                                   ? (int64_t)from->news.stored_revision
                                                   : m->publication->stored_revision;
        break;
    case ACT_PROMISE:
    case ACT_CHAIN_TAKE:
    case ACT_BEGIN: queue_task(m, a, 0); break;
    case ACT_APPEND: queue_entries(m, a, from); break;
    case ACT_WRITE: m->sync_seq = a->seq; break;
    case ACT_LOCK_READ: queue_request(&m->reader, a->id); break;
    case ACT_LOCK_SWAP: queue_swap(m, a); break;
    case ACT_SEND: send_message(m, &a->msg); break;
    case ACT_COMMIT:
        m->refusing_generation = 0;
        if (member_leads(m)) {
            m->led_commit = a->index;
            defer(&m->nudge); /* before the notices leave, so that responses join them */
        }
        break;
    case ACT_ROLE:
        if (a->role == CLUSTER_FOLLOWER)
            leadership_abandon(m->core->leadership, false);
        break;
    case ACT_READ: confirm_reads(m, a); break;
    case ACT_RESET: m->must_reset = true; break;
    case ACT_CONFLICT: report_conflict(m, a); break;
    case ACT_LEFT:
        m->is_needed = a->alone;
        m->has_changed |= !m->has_left;
        m->has_left = true;
        condition_broadcast(&m->left);
        break;
    }
}

static void
step_once(struct member *m, struct cluster_event event, const struct peer_message *from)
{
    event.now = core_now(m->core) / 1000;
    cluster_step(&m->machine, &event, &m->actions);
    if (m->arriving != NULL && m->arriving->body.counter == m->machine.etag)
        m->known = *m->arriving;
    m->arriving = NULL;
    for (uint32_t i = 0; i < m->actions.n; i++)
        perform(m, &m->actions.a[i], from);
}

/* One request for a read index is out at a time. It serves the reads that came before it. */
static void
ask_for_read_index(struct member *m)
{
    const struct cluster *c = &m->machine;

    if (m->gather_until_ns != 0 && core_now(m->core) >= m->gather_until_ns)
        m->gather_until_ns = 0;
    if (member_round_is_due(m, 0)) {
        wait_list_move(&m->asked, &m->unasked);
        m->n_asked = m->n_unasked;
        m->n_unasked = 0;
        m->gather_until_ns = 0;
        m->read_id++;
    } else if (m->asked.head == NULL || c->now - m->read_sent < 2 * c->o.heartbeat) {
        return;
    }
    step_once(m, (struct cluster_event){.kind = EV_READ, .id = m->read_id}, NULL);
    m->read_sent = c->now;
}

static void
offer_for_upload(struct member *m)
{
    uint64_t index = cluster_uploadable(&m->machine);

    if (!member_leads(m) || index <= m->offered)
        return;
    leadership_synced(m->core->leadership, index, m->unoffered_bytes);
    m->offered = index;
    m->unoffered_bytes = 0;
}

/* If a leader has raised the lock while it serves, no join raises its directory. */
static void
follow_own_lock(struct member *m)
{
    if (m->known.body.data_format <= m->own.data_format ||
        m->known.body.term != m->led_term || !member_leads(m))
        return;
    m->own.data_format = m->known.body.data_format;
    m->must_raise = true;
}

/* Voters upload in the background, even if there is only one. */
static void
note_solitude(struct member *m)
{
    bool is_alone = m->machine.role == CLUSTER_LEADER && !m->machine.by_votes &&
                    cluster_set_is_empty(&m->machine.set);

    if (m->core->leads_alone == is_alone)
        return;
    m->core->leads_alone = is_alone;
    if (m->core->loss.level == LOSS_OF_RECOVERY)
        core_stir(m->core);
}

void
member_step(struct member *m, struct cluster_event event, const struct peer_message *from)
{
    ASSERT(mutex_is_held(&m->lock));
    if (!m->is_running || m->core->awaits_copy)
        return;
    if (from != NULL && from->news.data_format > m->own.data_format)
        m->own.data_format = from->news.data_format;
    if (event.kind != EV_READ)
        step_once(m, event, from);
    follow_own_lock(m);
    if (m->must_trim) {
        m->must_trim = false;
        step_once(m,
                  (struct cluster_event){.kind = EV_TRIMMED, .index = m->machine.commit},
                  NULL);
    }
    note_solitude(m);
    offer_for_upload(m);
    member_update_view(m);
    ask_for_read_index(m);
    if (m->machine.role == CLUSTER_LEADER)
        leadership_delay_uploads(m->core->leadership, !cluster_needs_chain(&m->machine));
    if (member_log_has_work(m) && !defer(&m->nudge) && !m->log_is_lent)
        condition_signal(&m->log_wake);
}

/* --- events of the leader's other threads ------------------------------------------- */

static void
propose(struct member *m, const struct log_group *g)
{
    struct t4_slice entry;

    CHECK(g->wal.first_index == m->machine.log.last + 1);
    if (m->newest.capacity > BUFFER_KEEP)
        buffer_free(&m->newest);
    buffer_clear(&m->newest);
    m->newest_first = g->wal.first_index;
    for (size_t at = 0; wal_group_next(&g->wal, &at, &entry);) {
        struct byte_reader r = reader_of(entry);
        struct entry e;

        segment_entry_append(&m->newest, entry);
        if (m->machine.has_next && entry_decode_head(&r, &e))
            member_note_voters(m, r);
    }
    buffer_append(&m->marks, &g->after, sizeof g->after);
    member_step(m, (struct cluster_event){.kind = EV_PROPOSE, .count = g->wal.entries},
                NULL);
}

void
member_announce_write(struct member *m, const struct log_group *g)
{
    if (g == NULL || g->bytes <= PEER_MESSAGE_FULL)
        return;
    defer_begin();
    mutex_lock(&m->lock);
    member_step(
        m,
        (struct cluster_event){.kind = EV_LONG_WRITE,
                               .count = g->wal.entries,
                               .id = (g->bytes - PEER_MESSAGE_FULL) / COPY_BYTES_PER_US},
        NULL);
    mutex_unlock(&m->lock);
    defer_end();
}

bool
member_begin_write(struct member *m, const struct log_group *g)
{
    bool leads;

    mutex_lock(&m->lock);
    leads = m->sync_writes = m->is_running && member_leads(m);
    if (leads && g != NULL)
        propose(m, g);
    mutex_unlock(&m->lock);
    return leads;
}

void
member_end_write(struct member *m, const struct log_group *g)
{
    mutex_lock(&m->lock);
    m->sync_writes = false;
    if (g != NULL && member_leads(m))
        m->unoffered_bytes += g->bytes;
    if (g != NULL)
        member_step(m,
                    (struct cluster_event){
                        .kind = EV_SYNCED, .seq = m->sync_seq, .index = g->after.index},
                    NULL);
    mutex_unlock(&m->lock);
}

void
member_stored(struct member *m, uint64_t term, const struct chain_floor *place)
{
    struct cluster_event event = {
        .kind = EV_CHAIN_STORED, .term = term, .status = STORE_REFUSED};

    mutex_lock(&m->lock);
    if (place != NULL) {
        m->own.place = *place;
        event.status = STORE_DONE;
        event.index = place->last_index;
    }
    member_step(m, event, NULL);
    mutex_unlock(&m->lock);
}

bool
member_accepts(struct member *m)
{
    bool accepts;

    mutex_lock(&m->lock);
    accepts = member_leads(m) && cluster_accepts(&m->machine);
    mutex_unlock(&m->lock);
    return accepts;
}

void
member_resign(struct member *m)
{
    mutex_lock(&m->lock);
    member_step(m, (struct cluster_event){.kind = EV_RESIGN}, NULL);
    mutex_unlock(&m->lock);
}
