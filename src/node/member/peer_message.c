/*
 * peer_message.c - encodes and decodes the messages between servers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stddef.h>

#include "format/entry.h"
#include "format/segment.h"
#include "node/member/peer_message_int.h"

#define AT(field) offsetof(struct peer_message, field)
#define COUNT(table) (sizeof(table) / sizeof(table)[0])
#define INDEX_MAX (UINT64_C(1) << 62)

/*
 * Each data format has its own range of kinds.  So a version that cannot read the database
 * ignores its messages, and never stores an entry that it would misread (I15).
 */
#define KINDS_PER_FORMAT 64u

/* Without these bits, t4 0.6.0 would ignore an ACK's last two numbers, and its pledge. */
#define SET_IN_ACK SIZE_MAX

/*
 * The header: u32 length, kind, these flags as bits, the chain's hash, these numbers. With one
 * of the flags `lacks_...`, a counted text follows, with `yields` a revision, and with `paces` a
 * rate.  From DATA_FORMAT_ERAS on, the tag of the eras and their counted list come next, and after
 * a list the applied index.  An allowance follows, unless it is 0 and last.  With `gives_up`, what
 * the store has given up is last.
 */
static const size_t flags[] = {AT(msg.abstains),       AT(msg.install),
                               AT(msg.take_over),      AT(msg.able),
                               AT(msg.member),         AT(msg.matched),
                               AT(news.accepts),       AT(news.is_filling),
                               AT(msg.is_notice),      SET_IN_ACK,
                               AT(msg.is_fetching),    AT(msg.lost_entries),
                               AT(news.lacks_history), AT(news.lacks_recovery),
                               AT(msg.by_votes),       AT(msg.wants_votes),
                               AT(msg.needs_lock),     AT(news.lacks_store),
                               AT(msg.prepare),        AT(msg.is_preparing),
                               AT(msg.yields),         AT(news.paces),
                               AT(msg.is_slow),        AT(msg.lacks_keys),
                               AT(msg.has_store),      SET_IN_ACK,
                               AT(msg.blames_leader),  AT(news.gives_up)};
static const size_t numbers[] = {AT(msg.inc),
                                 AT(msg.term),
                                 AT(msg.seq),
                                 AT(msg.prev),
                                 AT(msg.prev_term),
                                 AT(msg.commit),
                                 AT(msg.reset),
                                 AT(msg.index),
                                 AT(msg.end),
                                 AT(msg.id),
                                 AT(news.generation),
                                 AT(news.covered),
                                 AT(news.place.next_slot),
                                 AT(news.place.term),
                                 AT(news.place.last_index),
                                 AT(msg.synced),
                                 AT(msg.synced_term)};

/* Only an ACK has the last two numbers. */
static size_t
count_numbers(const struct cluster_msg *msg)
{
    return COUNT(numbers) - (msg->kind == MSG_ACK ? 0 : 2);
}

static void
append_given_up(struct buffer *out, const struct given_up *g)
{
    buffer_append_varint(out, g->index);
    buffer_append_varint(out, g->request.number);
    if (g->request.number == 0)
        return;
    buffer_append_varint(out, g->request.index);
    buffer_append_varint(out, g->request.time_ms);
    buffer_append_varint(out, (uint64_t)g->request.revision);
    buffer_append_varint(out, g->request.compacted_by);
    buffer_append_varint(out, g->request.with_unapplied);
}

static void
read_given_up(struct byte_reader *r, struct given_up *g)
{
    g->index = reader_varint(r);
    g->request.number = reader_varint(r);
    if (g->request.number == 0)
        return;
    g->request.index = reader_varint(r);
    g->request.time_ms = reader_varint(r);
    g->request.revision = (int64_t)reader_varint(r);
    g->request.compacted_by = reader_varint(r);
    g->request.with_unapplied = reader_varint(r) != 0;
    g->request.is_unlisted = true;
}

void
peer_message_begin(struct buffer *out, const struct cluster_msg *msg,
                   const struct peer_news *news)
{
    const struct peer_message m = {.msg = *msg, .news = *news};
    const char *base = (const char *)&m;
    uint64_t bits = 0, number, kind = msg->kind;

    for (size_t i = 0; i < COUNT(flags); i++)
        if (flags[i] == SET_IN_ACK ? kind == MSG_ACK : *(const bool *)(base + flags[i]))
            bits |= UINT64_C(1) << i;
    if (news->data_format > DATA_FORMAT_MEMBERS)
        kind += (uint64_t)(news->data_format - DATA_FORMAT_MEMBERS) * KINDS_PER_FORMAT;
    buffer_clear(out);
    buffer_append_u32(out, 0);
    buffer_append_varint(out, kind);
    buffer_append_varint(out, bits);
    buffer_append(out, news->place.hash, HASH_BYTES);
    for (size_t i = 0; i < count_numbers(msg); i++) {
        memcpy(&number, base + numbers[i], sizeof number);
        buffer_append_varint(out, number);
    }
    if (news->lacks_history || news->lacks_recovery)
        buffer_append_counted(out, news->lost);
    if (msg->yields)
        buffer_append_varint(out, news->stored_revision);
    if (news->paces)
        buffer_append_varint(out, news->watch_rate);
    if (news->data_format >= DATA_FORMAT_ERAS) {
        buffer_append_varint(out, news->era_tag);
        buffer_append_counted(out, news->eras);
        if (news->eras.len > 0)
            buffer_append_varint(out, news->applied);
    }
    if (msg->allowance != 0 || news->gives_up)
        buffer_append_varint(out, msg->allowance);
    if (news->gives_up)
        append_given_up(out, &news->given_up);
    put_u32le(out->data, (uint32_t)out->len - 4);
}

static bool
read_terms(struct t4_slice entries, struct cluster_msg *m)
{
    struct byte_reader all = reader_of(entries);
    struct t4_slice bytes;

    m->last = m->prev;
    while (segment_entry_next(&all, &bytes)) {
        struct entry e;

        if (!entry_head(bytes, &e) || e.index != ++m->last || e.term == 0)
            return false;
        if (m->nruns > 0 && m->run[m->nruns - 1].term == e.term)
            continue;
        if (m->nruns == CLUSTER_MSG_RUNS)
            return false;
        m->run[m->nruns++] = (struct cluster_run){e.index, e.term};
    }
    return !all.bad && reader_left(&all) == 0;
}

t4_status
peer_message_decode(struct t4_slice bytes, struct peer_message *out)
{
    struct byte_reader all = reader_of(bytes), r;
    struct t4_slice header = reader_bytes(&all, reader_u32(&all)), hash;
    char *base = (char *)out;
    uint64_t kind, bits;

    *out = (struct peer_message){0};
    if (all.bad)
        return T4_E_CORRUPT;
    r = reader_of(header);
    kind = reader_varint(&r);
    if (kind / KINDS_PER_FORMAT > DATA_FORMAT_NEWEST - DATA_FORMAT_MEMBERS)
        return T4_E_UNSUPPORTED;
    out->news.data_format = DATA_FORMAT_MEMBERS + (uint32_t)(kind / KINDS_PER_FORMAT);
    kind %= KINDS_PER_FORMAT;
    if (kind > MSG_LEADER_GONE)
        return T4_E_UNSUPPORTED;
    out->msg.kind = (enum cluster_msg_kind)kind;
    bits = reader_varint(&r);
    for (size_t i = 0; i < COUNT(flags); i++)
        if (flags[i] != SET_IN_ACK)
            *(bool *)(base + flags[i]) = bits >> i & 1;
    hash = reader_bytes(&r, HASH_BYTES);
    for (size_t i = 0; i < count_numbers(&out->msg); i++) {
        uint64_t number = reader_varint(&r);

        memcpy(base + numbers[i], &number, sizeof number);
    }
    if (out->news.lacks_history || out->news.lacks_recovery)
        out->news.lost = reader_counted(&r);
    if (out->msg.yields)
        out->news.stored_revision = reader_varint(&r);
    if (out->news.paces)
        out->news.watch_rate = reader_varint(&r);
    if (out->news.data_format >= DATA_FORMAT_ERAS) {
        out->news.era_tag = reader_varint(&r);
        out->news.eras = reader_counted(&r);
        if (out->news.eras.len > 0)
            out->news.applied = reader_varint(&r);
    }
    if (reader_left(&r) > 0)
        out->msg.allowance = reader_varint(&r);
    if (out->news.gives_up)
        read_given_up(&r, &out->news.given_up);
    if (r.bad || out->msg.inc == 0 || out->news.stored_revision > INT64_MAX ||
        out->msg.prev > INDEX_MAX)
        return T4_E_CORRUPT;
    memcpy(out->news.place.hash, hash.data, HASH_BYTES);
    out->entries = slice_of(all.next, reader_left(&all));
    return read_terms(out->entries, &out->msg) ? T4_OK : T4_E_CORRUPT;
}
