/*
 * catchup_source.c - sends this server's engine and committed log to the peers that ask.
 *
 * A session holds one snapshot of the engine, and a reader that keeps the log from being
 * deleted.  It makes a part only when asked, and keeps the last one, which may have been lost.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/memory.h"
#include "data/mvcc/sweep.h"
#include "format/segment.h"
#include "node/core/limits_int.h"
#include "node/member/member_int.h"

struct copy_session {
    struct copy_session *next;
    uint64_t peer, id, number; /* of the part in `message` */
    uint64_t until_ns;
    struct buffer message;
    struct copy_description copy;
    struct mvcc_export *records; /* NULL: all are sent */
    bool engine_was_full;
    struct wal_reader *entries;
    uint64_t sent; /* the last entry */
};

bool
catchup_send(struct catchup *k, uint64_t peer, struct t4_slice message)
{
    struct member *m = k->core->member;
    uint32_t i;
    bool is_up;

    mutex_lock(&m->lock);
    i = member_find(m, peer);
    is_up = m->is_running && i < CLUSTER_MAX && m->peer[i].is_up;
    if (is_up)
        m->options.send(m->options.arg, peer, message);
    mutex_unlock(&m->lock);
    return is_up;
}

/* Brings the description up to date.  Invariant (1): the chain has only committed entries. */
static t4_status
describe_end(struct core *c, struct copy_description *d, struct error *error)
{
    uint64_t applied = publication_now(c->member->publication).index, generation;

    mutex_lock(&c->member->lock);
    generation = c->member->own.generation;
    mutex_unlock(&c->member->lock);
    if (d->generation != 0 && d->generation != generation)
        return error_set(error, T4_E_UNAVAILABLE, "the database was restored meanwhile");
    d->generation = generation;
    d->data_format = c->identity.format;
    d->last = applied > d->place.last_index ? applied : d->place.last_index;
    core_read_eras(c, &d->eras);
    if (applied < d->last)
        wal_replay(c->wal, applied, d->last, eras_note_entry, &d->eras,
                   &(struct error){0});
    eras_cut(&d->eras, d->last);
    return wal_has(c->wal, d->last)
               ? T4_OK
               : error_set(error, T4_E_UNAVAILABLE, "it has not caught up itself");
}

static t4_status
open_session(struct core *c, struct copy_session *s, struct t4_slice wish,
             struct error *error)
{
    struct copy_description wanted, *d = &s->copy;
    struct leadership_recollection memory;
    t4_status status = leadership_recall(c->options.env, c->data_dir, &memory, error);
    uint64_t first;

    if (status != T4_OK)
        return status;
    *d = (struct copy_description){.cluster_id = c->identity.cluster_id,
                                   .lineage = c->identity.lineage,
                                   .lock_counter = memory.lock_counter,
                                   .manifest_counter = memory.manifest_counter,
                                   .place = memory.place};
    s->engine_was_full = c->member->limits->engine_full;
    status = mvcc_export_open(c->mvcc, &s->records, &d->flushed, error);
    if (status == T4_OK)
        status = describe_end(c, d, error);
    if (status != T4_OK)
        return status;
    if (!copy_description_decode(wish, &wanted) || d->generation < wanted.generation ||
        (d->generation == wanted.generation && d->last < wanted.last))
        return error_set(error, T4_E_UNAVAILABLE, "it is too far behind itself");
    /* Invariant (2): whatever our log has dropped is in the chain.  One more entry gives a term. */
    first = d->flushed < d->place.last_index ? d->flushed : d->place.last_index;
    if (first < wal_first_index(c->wal))
        first = wal_first_index(c->wal);
    d->bytes = limits_used(c->member->limits) + wal_bytes_from(c->wal, first);
    s->sent = d->base = first - 1;
    LOG_INFO("sending this server's data to a peer", "member", log_hex(s->peer).text,
             NULL);
    return wal_reader_open_at(c->wal, first, &s->entries, error);
}

static t4_status
add_records(struct core *c, struct copy_session *s, struct error *error)
{
    t4_status status = T4_OK;

    /* The snapshot keeps the engine from reusing its space. */
    if (c->member->limits->engine_full && !s->engine_was_full)
        return error_set(error, T4_E_NOSPACE, "its storage engine has run out of space");
    while (status == T4_OK && s->message.len < PEER_MESSAGE_FULL)
        status = mvcc_export_next(s->records, &s->message, &s->copy.hash, error);
    if (status != T4_E_NOTFOUND)
        return status;
    mvcc_export_close(s->records);
    s->records = NULL;
    return describe_end(c, &s->copy, error);
}

static t4_status
add_log(struct copy_session *s, struct error *error)
{
    while (s->sent < s->copy.last && s->message.len < PEER_MESSAGE_FULL) {
        struct t4_slice entry;
        t4_status status =
            wal_reader_next(s->entries, s->copy.last, &s->sent, &entry, error);

        if (status != T4_OK)
            return status;
        segment_entry_append(&s->message, entry);
    }
    return T4_OK;
}

static const char *
why_unfit(struct catchup *k)
{
    bool is_fetching;

    mutex_lock(&k->lock);
    is_fetching = k->is_fetching; /* that may have to replace the engine */
    mutex_unlock(&k->lock);
    if (k->core->awaits_copy || is_fetching)
        return "it has not caught up itself";
    if (k->core->identity.format < DATA_FORMAT_VOTES)
        return "its data format is too old";
    return k->core->divergence.is_raised ? "its own data is in doubt" : NULL;
}

static t4_status
make_part(struct catchup *k, struct copy_session *s, const struct catchup_message *ask,
          struct error *error)
{
    const struct catchup_message part = {ask->number == 0         ? CATCHUP_OFFER
                                         : s->records != NULL     ? CATCHUP_RECORDS
                                         : s->sent < s->copy.last ? CATCHUP_ENTRIES
                                                                  : CATCHUP_END,
                                         .id = s->id, .number = ask->number};
    const char *why = why_unfit(k);
    t4_status status;

    if (why == NULL && ask->number != (s->entries != NULL ? s->number + 1 : 0))
        why = "it has restarted, or has given this copy up";
    if (why != NULL)
        return error_set(error, T4_E_UNAVAILABLE, "%s", why);
    s->number = ask->number;
    catchup_message_encode(&s->message, &part);
    if (part.kind == CATCHUP_RECORDS)
        return add_records(k->core, s, error);
    if (part.kind == CATCHUP_ENTRIES)
        return add_log(s, error);
    status = ask->number == 0 ? open_session(k->core, s, ask->body, error) : T4_OK;
    copy_description_append(&s->message, &s->copy);
    return status;
}

/* Also ends the peer's earlier session. */
static struct copy_session *
find_session(struct catchup *k, uint64_t peer, uint64_t id)
{
    struct copy_session *s;

    for (s = k->sessions; s != NULL; s = s->next) {
        if (s->peer == peer && s->id == id)
            return s;
        if (s->peer == peer)
            s->until_ns = 0;
    }
    s = mem_alloc(sizeof *s);
    *s = (struct copy_session){.next = k->sessions, .peer = peer, .id = id};
    return k->sessions = s;
}

static void
answer_peer(struct catchup *k, uint64_t peer, struct catchup_message *m)
{
    struct copy_session *s = find_session(k, peer, m->id);
    struct error error = {0};

    s->until_ns = 0;
    if (m->kind == CATCHUP_CLOSE)
        return;
    if ((s->message.len > 0 && m->number == s->number) ||
        make_part(k, s, m, &error) == T4_OK) {
        s->until_ns = core_now(k->core) + CATCHUP_SILENCE_NS;
    } else {
        m->kind = CATCHUP_CLOSE;
        m->body = slice_str(error.message);
        catchup_message_encode(&s->message, m);
    }
    catchup_send(k, peer, buffer_slice(&s->message));
}

static void
end_sessions(struct catchup *k, uint64_t now)
{
    for (struct copy_session **at = &k->sessions, *s; (s = *at) != NULL;) {
        if (now < s->until_ns) {
            at = &s->next;
            continue;
        }
        *at = s->next;
        mvcc_export_close(s->records);
        wal_reader_close(s->entries);
        buffer_free(&s->message);
        mem_free(s);
    }
}

uint64_t
catchup_source_turn(void *catchup)
{
    struct catchup *k = catchup;

    for (uint32_t i = 0; i < NODE_SERVERS_MAX; i++) {
        struct catchup_message m;
        struct copy_request r;

        mutex_lock(&k->lock);
        r = k->request[i];
        k->request[i] = (struct copy_request){0};
        mutex_unlock(&k->lock);
        if (r.peer != 0 && catchup_message_decode(buffer_slice(&r.message), &m))
            answer_peer(k, r.peer, &m);
        buffer_free(&r.message);
        end_sessions(k, core_now(k->core));
    }
    return k->sessions != NULL ? SECOND : UNTIL_WOKEN;
}

void
catchup_source_close(struct catchup *k)
{
    end_sessions(k, UINT64_MAX);
}
