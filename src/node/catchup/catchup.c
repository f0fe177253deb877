/*
 * catchup.c - decides when to copy a peer's data, and from whom.
 *
 * The store comes first, because it costs the other servers nothing, and its checkpoints can be
 * served while they load.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/log.h"
#include "node/core/disk_int.h"
#include "node/lead/lead_int.h"
#include "node/member/member_int.h"
#include "node/reseed.h"

#define LOOK_NS (SECOND / 2)
#define RECENT_NS (3 * SECOND)
#define PAUSE_MAX_NS (64 * SECOND)
#define FAILED_FETCHES_MAX 3u /* from a store that answers */
#define COPY_REQUEST_MAX 4096u

/* --- the receiver's thread ---------------------------------------------------------- */

/* Returns the connected peers: the leader first, and the one that has failed us last. */
static uint32_t
list_sources(struct catchup *k, uint64_t source[CLUSTER_MAX])
{
    struct member *m = k->core->member;
    uint32_t n = 0;

    mutex_lock(&m->lock);
    for (int rank = 0; rank < 3; rank++)
        for (uint32_t i = 0; i < m->machine.o.nodes; i++)
            if (m->peer[i].is_up && rank == (m->peer[i].id == k->failed_peer   ? 2
                                             : m->peer[i].id == m->last_leader ? 0
                                                                               : 1))
                source[n++] = m->peer[i].id;
    mutex_unlock(&m->lock);
    return n;
}

/*
 * The old engine is outdated or damaged, and a peer has just offered a whole one.  Returns true
 * if the node must reopen without it.  The log stays, and a whole log would only refill it.
 */
static bool
give_up_engine(struct catchup *k, uint64_t lacking)
{
    struct core *c = k->core;

    if (disk_folder_bytes(c, "engine") < lacking)
        return false;
    k->needs_room = true;
    if (c->awaits_copy || wal_has(c->wal, 1) || core_has_file(c, NODE_ENGINE_ASIDE))
        return false;
    LOG_WARN("the disk has no room for two storage engines; giving up the old one", NULL);
    return core_doom_engine(c);
}

static void
report_failed_copy(struct catchup *k, const struct error *error)
{
    bool is_news;

    mutex_lock(&k->lock);
    is_news = strncmp(k->state, error->message, sizeof k->state - 1) != 0;
    snprintf(k->state, sizeof k->state, "%.*s", (int)sizeof k->state - 1, error->message);
    k->is_copying = false;
    mutex_unlock(&k->lock);
    if (is_news && error->status != T4_E_CANCELLED)
        LOG_WARN("cannot catch up without the object store yet; retrying", "reason",
                 error->message, NULL);
}

/* Returns true if the node must reopen. */
static bool
copy_from_peers(struct catchup *k, bool is_behind)
{
    struct core *c = k->core;
    uint64_t source[CLUSTER_MAX], least, lacking = 0;
    uint32_t n = c->options.engine_ops != NULL ? list_sources(k, source) : 0;
    struct error error = {0};
    t4_status status = error_set(&error, T4_E_NOTFOUND, "%s",
                                 c->options.engine_ops != NULL
                                     ? "waiting for the object store, or for a peer"
                                     : "the memory engine cannot keep a peer's data");

    if (is_behind)
        least = publication_now(c->member->publication).index + 1;
    else if ((least = wal_first_index(c->wal)) > wal_last_index(c->wal))
        least--; /* our log must continue the copy, but it is empty */
    for (uint32_t i = 0; i < n && status == T4_E_NOTFOUND && !c->stopping; i++) {
        status = catchup_receive(k, source[i], least, &lacking, &error);
        if (status != T4_E_NOTFOUND)
            k->failed_peer = source[i];
    }
    if (status == T4_OK || (lacking > 0 && give_up_engine(k, lacking)))
        return true;
    if (status != T4_E_NOTFOUND) { /* each attempt may read all of a peer's data */
        k->retry_ns = core_now(c) + k->pause_ns;
        k->pause_ns *= k->pause_ns < PAUSE_MAX_NS ? 2 : 1;
    }
    report_failed_copy(k, &error);
    return false;
}

static bool
lags_behind(struct catchup *k, bool has_other_needs)
{
    bool is_behind;

    mutex_lock(&k->lock);
    is_behind = k->is_fetching || core_now(k->core) < k->behind_until_ns;
    if (!is_behind && !has_other_needs) {
        k->state[0] = '\0';
        k->needs_room = false;
    }
    mutex_unlock(&k->lock);
    return is_behind;
}

static uint64_t
receiver_turn(void *catchup)
{
    struct catchup *k = catchup;
    struct core *c = k->core;
    const struct filling *f = c->member->lead->filling;
    bool is_filling = !filling_is_complete(f), answers, copies;
    bool lacks_keys =
        c->awaits_copy || (is_filling && core_now(c) > f->advanced_ns + RECENT_NS);
    bool is_behind = lags_behind(k, lacks_keys);

    if (k->is_copying) /* the node is about to reopen */
        return UNTIL_WOKEN;
    if (!is_behind && !lacks_keys)
        return is_filling ? RECENT_NS : UNTIL_WOKEN;
    answers = leadership_store_answers(c->options.store);
    mutex_lock(&k->lock);
    k->store_until_ns = answers ? core_now(c) + RECENT_NS : 0;
    if (k->is_fetching && !answers) /* under the lock, so that it hits no later fetch */
        leadership_abandon(c->leadership, false);
    copies = !k->is_fetching && core_now(c) >= k->retry_ns &&
             (!answers || k->failed_fetches >= FAILED_FETCHES_MAX);
    k->is_copying = copies || (answers && c->awaits_copy);
    mutex_unlock(&k->lock);
    if (copies ? !copy_from_peers(k, is_behind) : !k->is_copying)
        return answers ? RECENT_NS / 2 : LOOK_NS;
    if (!c->stopping)
        c->options.vacant(c->options.deposed_arg);
    return UNTIL_WOKEN;
}

/* --- other threads ------------------------------------------------------------------ */

static bool
may_copy(const struct core *c)
{
    return c->options.wants_majority && c->options.vacant != NULL;
}

bool
catchup_begin_fetch(struct catchup *k)
{
    uint64_t now = core_now(k->core);
    bool fetches, is_news;

    mutex_lock(&k->lock);
    is_news = now >= k->behind_until_ns;
    k->behind_until_ns = now + RECENT_NS;
    fetches = k->is_fetching =
        !may_copy(k->core) || (!k->is_copying && now < k->store_until_ns);
    mutex_unlock(&k->lock);
    if (is_news)
        lazy_wake(&k->receiver);
    return fetches;
}

void
catchup_end_fetch(struct catchup *k, bool is_done)
{
    mutex_lock(&k->lock);
    k->is_fetching = false;
    k->failed_fetches = is_done ? 0 : k->failed_fetches + 1;
    k->store_until_ns = 0;
    k->behind_until_ns = is_done ? 0 : core_now(k->core) + RECENT_NS;
    mutex_unlock(&k->lock);
    lazy_wake(&k->receiver);
}

/* [lock] A peer's newer request replaces its older one. */
static void
queue_copy_request(struct catchup *k, uint64_t peer, struct t4_slice message)
{
    struct copy_request *place = NULL;

    for (struct copy_request *r = k->request; r < k->request + NODE_SERVERS_MAX; r++)
        if (r->peer == peer || (r->peer == 0 && place == NULL))
            place = r;
    if (place != NULL && message.len <= COPY_REQUEST_MAX) {
        place->peer = peer;
        buffer_assign(&place->message, message);
        lazy_wake(&k->source);
    }
}

bool
catchup_deliver(struct catchup *k, uint64_t peer, struct t4_slice message)
{
    struct catchup_message m;

    if (!catchup_message_decode(message, &m))
        return false;
    mutex_lock(&k->lock);
    if (peer == k->peer && m.id == k->id && m.number == k->number) {
        buffer_assign(&k->part, message);
        condition_signal(&k->arrived);
    } else if (m.kind <= CATCHUP_CLOSE && m.id != k->id) {
        queue_copy_request(k, peer, message);
    }
    mutex_unlock(&k->lock);
    return true;
}

void
catchup_explain(struct catchup *k, char *out, size_t size)
{
    mutex_lock(&k->lock);
    if (k->state[0] != '\0')
        snprintf(out, size, "%s", k->state);
    mutex_unlock(&k->lock);
}

void
catchup_init(struct catchup *k, struct core *c)
{
    k->core = c;
    k->pause_ns = SECOND;
    mutex_init(&k->lock);
    condition_init(&k->arrived);
    lazy_init(&k->source);
    lazy_init(&k->receiver);
}

void
catchup_start(struct catchup *k)
{
    lazy_start(&k->source, "t4-copy", catchup_source_turn, k);
    if (may_copy(k->core))
        lazy_start(&k->receiver, "t4-copy", receiver_turn, k);
    if (k->core->awaits_copy || !mvcc_is_complete(k->core->mvcc))
        lazy_wake(&k->receiver);
}

void
catchup_stop(struct catchup *k)
{
    lazy_stop(&k->source);
    catchup_source_close(k);
    lazy_stop(&k->receiver);
}

void
catchup_free(struct catchup *k)
{
    for (uint32_t i = 0; i < NODE_SERVERS_MAX; i++)
        buffer_free(&k->request[i].message);
    buffer_free(&k->part);
    lazy_destroy(&k->source);
    lazy_destroy(&k->receiver);
    condition_destroy(&k->arrived);
    mutex_destroy(&k->lock);
}
