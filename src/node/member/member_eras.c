/*
 * member_eras.c - shows this server's eras to its peers, and keeps out those of another history.
 *
 * The protocol takes two entries with one index and term for the same.  Across a fork that is not
 * so.  Each message has the tag of its sender's eras, and the whole list while the tags differ.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "format/copies.h"
#include "node/member/member_int.h"

/* The index comes first, because the list has all that is published, and perhaps more. */
static uint64_t
read_applied_eras(struct member *m, struct era_list *out)
{
    uint64_t applied = publication_now(m->publication).index;

    core_read_eras(m->core, out);
    eras_cut(out, applied);
    return applied;
}

static void
begin_with_list(struct member *m, const struct cluster_msg *msg)
{
    struct peer_news news = m->own;
    struct buffer encoded = {0};
    struct era_list eras;

    news.applied = read_applied_eras(m, &eras);
    if (eras.n > 0)
        eras_encode(&encoded, &eras);
    news.eras = buffer_slice(&encoded);
    peer_message_begin(&m->message, msg, &news);
    buffer_free(&encoded);
}

void
member_begin_message(struct member *m, const struct cluster_msg *msg)
{
    m->own.era_tag = m->core->eras.tag;
    if (m->own.era_tag == m->peer[msg->to].era_tag)
        peer_message_begin(&m->message, msg, &m->own);
    else
        begin_with_list(m, msg);
}

static bool
names_term(const struct cluster_msg *msg, uint64_t term)
{
    for (uint32_t i = 0; i < msg->nruns; i++)
        if (msg->run[i].term == term)
            return true;
    return msg->prev_term == term;
}

struct term_start {
    uint64_t term;
    struct era_list *eras;
    bool is_found;
};

static t4_status
note_term_start(void *start, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct term_start *s = start;
    struct entry e;

    /* A cut may still wait for the log's thread. */
    s->is_found = entry_head(entry, &e) && e.term == s->term;
    return s->is_found ? eras_note_entry(s->eras, index, entry, error) : T4_OK;
}

/*
 * An earlier process may have left entries that are not applied yet.  If the leader has their term
 * too, it is about to commit them, so their eras count.  Returns the last entry that *eras covers.
 */
static uint64_t
add_inherited_eras(struct member *m, const struct cluster_msg *msg, uint64_t applied,
                   struct era_list *eras)
{
    const struct cluster_log *log = &m->machine.log;

    for (uint32_t i = log->n; msg->kind == MSG_APPEND && i-- > 0;) {
        const struct cluster_run *run = &log->run[i];
        struct term_start start = {run->term, eras, false};

        if (run->first <= applied || run->first > m->inherited_end ||
            !names_term(msg, run->term) || !wal_has(m->core->wal, run->first))
            continue;
        wal_replay(m->core->wal, run->first - 1, run->first, note_term_start, &start,
                   &(struct error){0});
        if (start.is_found)
            return run->first;
    }
    return applied;
}

static bool
has_forked(struct member *m, const struct peer_message *p, uint64_t *fork)
{
    const struct peer_news *news = &p->news;
    struct era_list ours, theirs;
    uint64_t end = read_applied_eras(m, &ours);
    struct copy_comparison c;

    if (ours.n == 0 || !eras_decode(news->eras, &theirs))
        return false;
    end = add_inherited_eras(m, &p->msg, end, &ours);
    c = copies_compare(
        &(struct copy_summary){&ours, end, .committed = end},
        &(struct copy_summary){&theirs, news->applied, .committed = news->applied});
    *fork = c.fork;
    return c.relation == COPY_FORKED;
}

/* True if our own log contradicts the engine, so that a rebuild gives up none of our writes. */
static bool
has_foreign_engine(struct member *m, uint64_t fork)
{
    struct era_list of_engine, of_log;

    core_read_eras(m->core, &of_engine);
    eras_cut(&of_engine, fork + 1);
    of_log = of_engine;
    eras_cut(&of_log, fork);
    return fork < publication_now(m->publication).index &&
           wal_has(m->core->wal, fork + 1) &&
           wal_replay(m->core->wal, fork, fork + 1, eras_note_entry, &of_log,
                      &(struct error){0}) == T4_OK &&
           eras_tag(&of_log) != eras_tag(&of_engine);
}

/*
 * A higher term deposes us once, because ours may be the history that was given up.  If we have
 * won a lower term since, the peer's term is not from our lock, and would depose us for ever.
 */
static bool
repeats_refusal(const struct cluster *c, const struct cluster_msg *msg)
{
    return msg->kind == MSG_ACK && c->role != CLUSTER_FOLLOWER && msg->term > c->term &&
           msg->term <= c->outbid;
}

/* A leader of another generation sends us to the store, where a join decides. */
bool
member_admit_history(struct member *m, const struct peer_message *p)
{
    char reason[160];
    uint64_t fork;

    m->peer[p->msg.from].era_tag = p->news.era_tag;
    if (p->news.eras.len == 0 ||
        (p->news.generation != m->own.generation &&
         !repeats_refusal(&m->machine, &p->msg)) ||
        !has_forked(m, p, &fork))
        return true;
    /* Once we have followed another leader, a deposed one says nothing about our data. */
    if (!m->has_met_fork && p->msg.kind == MSG_APPEND &&
        m->machine.role == CLUSTER_FOLLOWER &&
        (p->msg.term >= m->machine.promise || m->last_leader == 0)) {
        snprintf(reason, sizeof reason,
                 "the leader of term %" PRIu64
                 " has another history after entry %" PRIu64,
                 p->msg.term, fork);
        m->has_met_fork = true;
        divergence_raise(m->core, reason, has_foreign_engine(m, fork));
    }
    return false;
}
