/*
 * follow.c - the thread that makes the first copy, and then follows etcd's revisions.
 *
 * Each watch starts at the revision that we already have.  Comparing it exposes a restored
 * etcd, which keeps its cluster id.  It also keeps us from starting exactly at a compacted
 * revision, whose deletions older versions of etcd drop.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/encode.h"
#include "base/log.h"
#include "mirror/mirror_int.h"

/* One commit takes about this much.  A revision is never split. */
#define BATCH_EVENTS 4096u
#define BATCH_BYTES (4u << 20)
#define RETRY_NS (100 * MILLISECOND)
#define RETRY_MAX_NS (2 * SECOND)

struct following {
    struct mirror *mirror;
    struct line *line;
    struct client_stream *watch;
    int64_t start, received; /* revisions */
    struct buffer responses; /* of pointers; the events borrow from them */
    struct buffer events;    /* of struct mirror_event */
    size_t bytes;
    struct mirror_lease fetched; /* the last lease that we asked etcd about */
};

/* --- events ------------------------------------------------------------------------- */

static t4_status
commit_events(struct following *f, struct error *error)
{
    struct mirror_change change = {.events = (const void *)f->events.data,
                                   .n_events = f->events.len / sizeof *change.events,
                                   .only_compare = f->received == f->start};
    t4_status status;

    if (change.n_events == 0)
        return T4_OK;
    status = mirror_commit(f->mirror, &change, error);
    mirror_note_applied(f->mirror);
    buffer_clear(&f->events);
    f->bytes = 0;
    return status;
}

/* The mirror cannot skip a revision, but it starts again from a snapshot after a compaction. */
static t4_status
refuse_key(const struct key_value *kv, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "etcd's revision %" PRId64 " has a key above 16 KiB, the limit of t4: %s",
              kv->mod_revision, excerpt_of(kv->key).text);
    return error_hint(error, "delete that key in etcd, write any other, and compact to "
                             "the newest revision");
}

static t4_status
add_event(struct following *f, struct key_value kv, struct error *error)
{
    struct mirror_event event = {.kv = kv};
    bool is_full =
        f->bytes >= BATCH_BYTES || f->events.len >= BATCH_EVENTS * sizeof event;
    t4_status status = T4_OK;

    if (kv.mod_revision != f->received &&
        (is_full || f->received == f->start || kv.key.len > KEY_BYTES_MAX))
        status = commit_events(f, error);
    if (status == T4_OK && kv.key.len > KEY_BYTES_MAX)
        return refuse_key(&kv, error);
    if (kv.lease != 0)
        event.ttl = kv.lease == f->fetched.id ? f->fetched.ttl
                                              : node_lease_ttl(f->mirror->node, kv.lease);
    if (status == T4_OK && kv.lease != 0 && event.ttl == 0) {
        status = remote_lease_ttl(f->line->client, kv.lease, ENDED_LEASE_TTL, &event.ttl,
                                  error);
        f->fetched = (struct mirror_lease){kv.lease, event.ttl};
    }
    buffer_append(&f->events, &event, sizeof event);
    f->bytes += kv.key.len + kv.value.len;
    f->received = kv.mod_revision;
    return status;
}

/* Waits briefly for events, and commits all that have arrived. */
static t4_status
follow_batch(struct following *f, struct error *error)
{
    int64_t before = f->mirror->applied;
    uint64_t timeout_ns = REMOTE_POLL_NS, until = mirror_now(f->mirror) + REMOTE_POLL_NS;
    Etcdserverpb__WatchResponse *r;
    t4_status status;

    do {
        status = remote_watch_next(f->watch, timeout_ns, &r, error);
        if (r == NULL)
            break;
        timeout_ns = 0;
        buffer_append(&f->responses, &r, sizeof(void *));
        for (size_t i = 0; i < r->n_events && status == T4_OK; i++)
            status = add_event(f, remote_key_value(r->events[i]->kv), error);
        if (r->header != NULL)
            mirror_heard(f->mirror, r->header->revision);
    } while (status == T4_OK && f->mirror->applied == before &&
             mirror_now(f->mirror) < until);
    if (status == T4_OK)
        status = commit_events(f, error);
    for (size_t i = 0; i < f->responses.len / sizeof(void *); i++)
        remote_free(((void **)f->responses.data)[i]);
    buffer_clear(&f->responses);
    f->fetched.id = 0;
    return status;
}

/* --- sessions ----------------------------------------------------------------------- */

static t4_status
follow_until(struct following *f, int64_t revision, struct error *error)
{
    t4_status status = T4_OK;

    while (status == T4_OK && f->received < revision) {
        if (mirror_is_over(f->mirror) || f->line->session != f->mirror->session)
            return error_set(error, T4_E_CANCELLED, "the session has ended");
        status = follow_batch(f, error);
    }
    return status;
}

/*
 * Without this record, a restarted mirror would replace its data with that of a diverged
 * etcd that has compacted past it.  If the write fails, the next session repeats it.
 */
static void
store_divergence(struct mirror *m)
{
    struct error ignored;

    if (!mirror_is_over(m) && node_mirror_record(m->node).has_diverged != m->has_diverged)
        (void)mirror_set_phase(m, MIRROR_FOLLOWING, &ignored);
}

/* Returns why the session has ended. */
static t4_status
follow(struct mirror *m, int64_t target, struct error *error)
{
    struct following f = {.mirror = m, .line = &m->follower_line, .start = m->applied};
    t4_status status =
        remote_watch(f.line->client, f.start, &f.watch, &f.received, error);

    if (status == T4_OK)
        status = follow_until(&f, target, error);
    if (status == T4_OK)
        status = mirror_copy_rest(m, f.line->client, false, error);
    if (status == T4_OK) {
        mirror_session_ready(m, f.line);
        store_divergence(m);
        status = follow_until(&f, INT64_MAX, error);
    }
    client_stream_close(f.watch);
    buffer_free(&f.events);
    buffer_free(&f.responses);
    return status;
}

static t4_status
run_session(struct mirror *m, struct error *error)
{
    struct line *line = &m->follower_line;
    struct response_header theirs;
    t4_status status;
    bool fenced;

    if (line_open(m, line, m->session, error) != T4_OK ||
        mirror_check(m, line->client, &theirs, error) != T4_OK ||
        remote_is_fenced(line->client, m->self, &fenced, error) != T4_OK)
        return error->status;
    m->etcd_revision = 0; /* the last session's may be from a different history */
    mirror_heard(m, theirs.revision);
    status = remote_has(line->client, m->applied, error);
    if (status == T4_E_COMPACTED && m->has_diverged) {
        error_set(error, T4_E_CORRUPT,
                  "etcd had a different history, and has compacted it");
        return mirror_diverged(error);
    }
    if (status == T4_E_COMPACTED) {
        LOG_WARN("etcd has compacted past this mirror; starting again from a snapshot",
                 NULL);
        status = mirror_copy(m, line->client, COPY_EVERYTHING, error);
    }
    return status == T4_OK ? follow(m, theirs.revision, error) : status;
}

/* --- the start ---------------------------------------------------------------------- */

static t4_status
copy_first(struct mirror *m, struct error *error)
{
    struct line *line = &m->follower_line;
    struct response_header theirs;
    t4_status status;
    bool fenced;

    if (line_open(m, line, m->session, error) != T4_OK ||
        remote_header(line->client, &theirs, error) != T4_OK ||
        remote_is_fenced(line->client, m->self, &fenced, error) != T4_OK)
        return error->status;
    m->etcd = theirs.cluster_id;
    status = mirror_set_phase(m, MIRROR_COPYING, error);
    if (status == T4_E_PRECONDITION) {
        error_set(error, status,
                  "this database has data of its own, so it cannot become a mirror");
        return error_hint(error,
                          "leave out --mirror, or use an empty data directory and store");
    }
    return status == T4_OK ? mirror_copy(m, line->client, COPY_EVERYTHING, error)
                           : status;
}

/* A malformed endpoint must fail the start, not a failover. */
static t4_status
load_access(struct mirror *m, struct error *error)
{
    t4_status status = remote_access_load(&m->access, m->set, error);

    m->access.options.stopping = &m->stopping;
    for (size_t i = 0; i < m->access.n_endpoints && status == T4_OK; i++)
        status = line_open(m, &m->follower_line, i, error);
    return status;
}

static t4_status
begin_without_etcd(struct mirror *m, enum mirror_phase phase, struct error *error)
{
    if (phase == MIRROR_COPYING) {
        error_set(error, T4_E_INVALID, "this database is an unfinished copy of etcd");
        return error_hint(error, "start with --mirror to finish it");
    }
    mutex_lock(&m->lock);
    error_set(&m->problem, T4_E_INVALID,
              "this database mirrors etcd, but the server was started without --mirror");
    error_hint(&m->problem,
               "restart with --mirror; if etcd is gone, run t4 mirror promote --force");
    LOG_ERROR(m->problem.message, "hint", m->problem.hint, NULL);
    mutex_unlock(&m->lock);
    return T4_OK;
}

static t4_status
begin(struct mirror *m, struct error *error)
{
    struct response_header ours;
    struct mirror_record record;
    struct accounts *accounts;

    /* The object store may hold a promotion that this disk lacks. */
    while (!node_leads(m->node) && !m->stopping)
        mirror_pause(m, RETRY_NS);
    record = node_mirror_record(m->node);
    m->hook.is_promoted = record.phase >= MIRROR_PROMOTED;
    if (mirror_is_over(m))
        return T4_OK;
    node_header(m->node, &ours);
    m->self = ours.cluster_id;
    m->etcd = record.cluster_id;
    m->has_diverged = record.has_diverged && m->set->endpoints != NULL;
    m->applied = ours.revision;
    mirror_heard(m, ours.revision);
    accounts = node_accounts(m->node);
    m->users_version = exact_users_version(accounts_state(accounts)->revision,
                                           accounts_state(accounts)->enabled);
    accounts_unref(accounts);
    if (m->set->endpoints == NULL)
        return begin_without_etcd(m, record.phase, error);
    if (load_access(m, error) != T4_OK)
        return remote_explain(error);
    while (record.phase != MIRROR_FOLLOWING && copy_first(m, error) != T4_OK)
        if (++m->session == m->access.n_endpoints || m->stopping ||
            error->status == T4_E_PRECONDITION)
            return remote_lacks_method(error)
                       ? error_hint(error,
                                    "only etcd can be mirrored; from kine or t4db/t4, "
                                    "move with t4 export FILE, and t4 import FILE into "
                                    "an empty directory and store")
                       : remote_explain(error);
    return T4_OK;
}

void *
follower_main(void *arg)
{
    struct mirror *m = arg;
    struct error error = {0};
    bool failed = begin(m, &error) != T4_OK;
    uint64_t pause_ns = RETRY_NS;

    mutex_lock(&m->lock);
    m->has_begun = true;
    if (failed)
        m->begin_error = error;
    mutex_unlock(&m->lock);
    mirror_wake_all(m);
    while (!failed && m->access.n_endpoints > 0 && !mirror_is_over(m)) {
        uint64_t began_ns = mirror_now(m), took_ns;
        t4_status status = run_session(m, &error);
        bool was_ready = status == T4_E_CANCELLED || m->hook.is_connected;

        took_ns = mirror_now(m) - began_ns;
        if (status == T4_E_CORRUPT)
            m->has_diverged = true;
        mirror_session_failed(m, &m->follower_line, &error);
        store_divergence(m);
        if (was_ready)
            pause_ns = RETRY_NS;
        else if (m->session % m->access.n_endpoints == 0 && 2 * pause_ns < RETRY_MAX_NS)
            pause_ns *= 2;
        /* Snapshots that keep failing must leave etcd time for its clients. */
        mirror_pause(m, pause_ns + (status == T4_E_IO && !was_ready ? took_ns : 0));
    }
    line_close(&m->follower_line);
    return NULL;
}
