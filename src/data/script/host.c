/*
 * host.c - the database as a running script sees it: struct t4_script_host.
 *
 * Every access checks the module's prefixes, the caller's permission and the limits.  Outside
 * the commit role, every read that the script can observe is recorded for script_rebase().  So
 * is every read of a function that may wait.
 *
 * The helpers return false after they have set the session's error.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"
#include "plugin/formats/formats.h"

#define DEFAULT_KEYS 100000u       /* reads= and writes= */
#define KEY_MEMORY_MAX (64u << 20) /* for the read set, and for the keys of one scan */
#define LOG_BYTES_MAX (16u << 10)
#define LEASE_CHANGES_MAX 4096u
#define LEASE_POLL_US 1000000u /* no watch sees a lease, so its waiters look again */
#define NOTHING slice_of(NULL, 0)

#define REFUSE(s, ...) check(s, WORK_FAIL((s)->work, __VA_ARGS__))

static bool
check(struct t4_session *s, enum etcd_error error)
{
    if (s->error == ETCD_OK)
        s->error = error;
    return s->error == ETCD_OK;
}

static t4_status
status_of(const struct t4_session *s)
{
    return s->error == ETCD_OK ? T4_OK : T4_E_CANCELLED;
}

/* A script's bad revision must not look like the client's own: watchers would relist. */
static bool
check_read(struct t4_session *s, enum etcd_error error)
{
    if (error == ETCD_COMPACTED || error == ETCD_FUTURE_REVISION)
        return REFUSE(s, CODE_OUT_OF_RANGE, "the script read a %s revision",
                      error == ETCD_COMPACTED ? "compacted" : "future");
    return check(s, error);
}

/* --- permissions and limits --------------------------------------------------------- */

static bool
uses_callers_rights(const struct t4_session *s)
{
    return s->item->is.kind == DECLARES_FUNCTION && !s->module->header.definer;
}

static bool
may_write(struct t4_session *s)
{
    return s->item->is.kind == DECLARES_TRIGGER ||
           !(s->item->is.flags & T4_FUNCTION_READ_ONLY) ||
           REFUSE(s, CODE_FAILED_PRECONDITION, "a read-only function cannot write");
}

static bool
may_wait(const struct t4_session *s)
{
    return s->work->wait.is_allowed && s->item->is.kind == DECLARES_FUNCTION;
}

/* Checks the rights for a range, and that its data is on this disk. */
static bool
reach(struct t4_session *s, uint32_t access, struct t4_slice key, struct t4_slice end,
      int64_t revision)
{
    const char *verb = access == T4_ACCESS_READ ? "read" : "write";
    struct range_request range = {.key = key, .range_end = end, .revision = revision};
    struct t4_slice shown = abridged(key);
    struct script_work *w = s->work;

    if (access == T4_ACCESS_WRITE && !may_write(s))
        return false;
    if (range_is_single(end) && (key.len == 0 || key.len > KEY_BYTES_MAX))
        return REFUSE(s, CODE_INVALID_ARGUMENT, "a key must have 1 to %u bytes",
                      KEY_BYTES_MAX);
    s->left_its_keys = !script_header_covers(&s->module->header, key, end);
    if (s->left_its_keys)
        return REFUSE(s, CODE_PERMISSION_DENIED,
                      "the module may not %s \"%.*s\": it is outside keys= in its header",
                      verb, SLICE_ARGS(shown));
    if (uses_callers_rights(s) && w->hooks->permit_keys(w, access, key, end) != ETCD_OK)
        return REFUSE(s, CODE_PERMISSION_DENIED, "the caller may not %s \"%.*s\"", verb,
                      SLICE_ARGS(shown));
    return check(s, w->hooks->need_keys(w, &range));
}

static bool
count(struct t4_session *s, uint64_t *n, uint64_t limit, const char *option)
{
    limit = limit != 0 ? limit : DEFAULT_KEYS;
    if (++*n > limit)
        return REFUSE(s, CODE_RESOURCE_EXHAUSTED,
                      "the script exceeded its limit of %" PRIu64
                      " %s; raise %s= in the module's header",
                      limit, option, option);
    return !s->brief || *n <= BRIEF_KEYS ||
           check(s, work_retry(s->work, RETRY_ON_WORKER));
}

/* Charges the most that the read set and a scan have taken.  Both grow by doubling. */
static bool
hold_keys(struct t4_session *s)
{
    struct script_work *w = s->work;
    uint64_t before = w->key_memory;
    uint64_t memory = 2 * (s->keys.len + s->rows.len + w->reads.len + hints_bytes(s));

    if (w->budget == NULL || memory <= before)
        return true;
    w->key_memory = memory;
    return budget_hold(w->budget, memory - before) || check(s, ETCD_OVER_LIMIT);
}

static bool
count_read(struct t4_session *s)
{
    if (s->keys.len > KEY_MEMORY_MAX || s->work->reads.len > KEY_MEMORY_MAX)
        return REFUSE(s, CODE_RESOURCE_EXHAUSTED,
                      "the script read more than %u MiB of keys; split the work",
                      KEY_MEMORY_MAX >> 20);
    return hold_keys(s) && count(s, &s->n_reads, s->module->header.reads, "reads");
}

/* --- reading ------------------------------------------------------------------------ */

/* The past never changes, and nothing can overtake the commit role. */
static void
record_read(struct t4_session *s, struct t4_slice key, struct t4_slice end,
            int64_t revision)
{
    bool may_conflict =
        s->work->leases == NULL && !(s->item->is.flags & T4_FUNCTION_READ_ONLY);

    if (revision > 0 || !(may_conflict || may_wait(s) || s->is_conditional))
        return;
    buffer_append_counted(&s->work->reads, key);
    buffer_append_counted(&s->work->reads, end);
}

/* Converts a key that the script is about to see. */
static struct t4_row
reveal(struct t4_session *s, const struct key_value *kv)
{
    s->work->knows_revision |= kv->mod_revision > s->work->revision;
    return (struct t4_row){kv->key,          kv->value,   kv->create_revision,
                           kv->mod_revision, kv->version, kv->lease};
}

static bool
look(struct t4_session *s, struct t4_slice key, int64_t revision, struct key_value *kv)
{
    record_read(s, key, NOTHING, revision);
    return count_read(s) && check_read(s, txn_get(s->work->txn, key, revision, kv));
}

static t4_status
host_get(struct t4_session *s, struct t4_slice key, int64_t revision, struct t4_row *row)
{
    struct key_value kv = {0};

    if (reach(s, T4_ACCESS_READ, key, NOTHING, revision))
        look(s, key, revision, &kv);
    *row = reveal(s, &kv);
    return status_of(s);
}

/* Collects keys in the session's buffers. */
struct collector {
    struct t4_session *session;
    uint32_t flags; /* T4_SCAN_* */
    bool hidden;    /* the script will not see the revisions */
    size_t limit, n;
    struct selection *selection; /* may be NULL */
    struct t4_slice skip_to;     /* where to go on after a key that is not selected */
    uint64_t *prepaid;           /* reads that were counted before; may be NULL */
};

static struct collector
collector_of(struct t4_session *s, uint32_t flags, bool hidden)
{
    buffer_clear(&s->rows);
    buffer_clear(&s->keys);
    return (struct collector){s, flags, hidden, .limit = SIZE_MAX};
}

static bool
collect(void *arg, const struct key_value *kv)
{
    struct collector *c = arg;
    struct t4_session *s = c->session;

    if (c->prepaid != NULL && *c->prepaid > 0)
        --*c->prepaid;
    else if (!count_read(s))
        return false;
    if (!selection_has(c->selection, kv->key)) {
        c->skip_to = selection_skip(c->selection, kv->key);
        return false;
    }
    if (!(c->flags & T4_SCAN_COUNT_ONLY)) {
        struct t4_row row = {.key = kv->key};

        if (!c->hidden)
            row = reveal(s, kv);
        if (c->flags & T4_SCAN_KEYS_ONLY)
            row.value = NOTHING;
        buffer_append(&s->rows, &row, sizeof row);
        buffer_append_slice(&s->keys, kv->key);
    }
    return ++c->n < c->limit;
}

/* Points the rows at their keys, which no longer move.  A zero byte follows the last. */
static struct t4_row *
collected(struct t4_session *s)
{
    struct t4_row *rows = (void *)s->rows.data;

    buffer_append_u8(&s->keys, 0);
    for (size_t i = 0, at = 0; i < s->rows.len / sizeof *rows; at += rows[i++].key.len)
        rows[i].key.data = s->keys.data + at;
    return rows;
}

static void
reverse(struct t4_row *rows, size_t n)
{
    for (size_t i = 0; i < n / 2; i++) {
        struct t4_row first = rows[i];

        rows[i] = rows[n - 1 - i];
        rows[n - 1 - i] = first;
    }
}

static bool
collect_range(struct collector *c, struct t4_slice from, struct t4_slice to,
              int64_t revision)
{
    struct t4_session *s = c->session;
    uint64_t before = txn_count_scanned(s->work->txn);
    struct buffer next = {0};

    while (check_read(s, txn_scan(s->work->txn, from, to, revision, collect, c)) &&
           c->skip_to.len > 0) {
        buffer_assign(&next, c->skip_to);
        from = buffer_slice(&next);
        c->skip_to = NOTHING;
    }
    buffer_free(&next);
    metric_add(s->work->runtime->options.metrics, METRIC_SCRIPT_SCANNED,
               (int64_t)(txn_count_scanned(s->work->txn) - before));
    return s->error == ETCD_OK;
}

/* Skips the deleted keys that an earlier scan has found at the start of the range. */
static bool
collect_first(struct collector *c, struct t4_slice from, struct t4_slice to,
              int64_t revision)
{
    struct t4_session *s = c->session;
    const struct range_hint *h = hint_find(s, from);
    uint64_t before = txn_count_scanned(s->work->txn), deleted;

    if (revision > 0 || range_is_single(to) || c->selection != NULL ||
        (c->flags & T4_SCAN_COUNT_ONLY))
        return collect_range(c, from, to, revision);
    if (!collect_range(
            c, h != NULL && h->gap_end.len > 0 ? buffer_slice(&h->gap_end) : from, to, 0))
        return false;
    deleted = txn_count_scanned(s->work->txn) - before - c->n;
    if (c->n > 0) {
        const struct t4_row *first = (const void *)s->rows.data;

        hint_note_gap(s, from, slice_of(s->keys.data, first->key.len), deleted);
    } else if (deleted > 0 && !range_is_open(to)) {
        hint_note_gap(s, from, to, deleted);
    }
    return true;
}

/*
 * Collects at least the last `limit` keys.  The engines only walk forward, so the first scan of
 * a range takes all.  Later ones start at the keys that it has seen.
 */
static bool
collect_last(struct collector *c, struct t4_slice from, struct t4_slice to,
             int64_t revision, size_t limit)
{
    struct t4_session *s = c->session;
    struct range_hint *h = range_is_single(to) ? NULL : hint_find(s, from);

    for (size_t n = limit; h != NULL && h->keys.len > 0; n *= 2) {
        struct t4_slice start = hint_step_back(h, to, n);

        c->prepaid = &h->prepaid;
        if (!collect_range(c, start, to, revision))
            return false;
        if (c->n >= limit || slice_equal(start, from))
            return true;
        buffer_clear(&s->rows);
        buffer_clear(&s->keys);
        c->n = 0;
    }
    return collect_range(c, from, to, revision);
}

static t4_status
scan_selected(struct t4_session *s, const struct t4_scan *q, struct selection *selection,
              const struct t4_row **out, size_t *n)
{
    struct collector c = collector_of(s, q->flags, false);
    bool has_rows = !(q->flags & T4_SCAN_COUNT_ONLY);
    bool descending = has_rows && (q->flags & T4_SCAN_DESCENDING);
    size_t limit = has_rows && q->limit > 0 ? (size_t)q->limit : SIZE_MAX;
    struct t4_slice from = q->key, to = q->range_end;
    struct t4_row *rows;

    c.limit = descending ? SIZE_MAX : limit;
    c.selection = selection;
    if (selection != NULL)
        selection_range(selection, &from, &to);
    if (!reach(s, T4_ACCESS_READ, from, to, q->revision) ||
        !(descending ? collect_last(&c, from, to, q->revision, limit)
                     : collect_first(&c, from, to, q->revision)) ||
        (c.n == 0 && !count_read(s)))
        return status_of(s);
    rows = collected(s);
    if (descending && c.n > limit && c.prepaid == NULL)
        hint_note_rows(s, from, rows, c.n - limit);
    if (descending)
        reverse(rows, c.n);
    /* Keys beyond the limit cause no conflict, so a queue's two ends are independent. */
    if (c.n >= limit && descending)
        from = rows[limit - 1].key;
    else if (c.n >= limit)
        to = slice_of(rows[limit - 1].key.data, rows[limit - 1].key.len + 1);
    record_read(s, from, to, q->revision);
    if (out != NULL)
        *out = rows;
    *n = c.n < limit ? c.n : limit;
    return T4_OK;
}

static t4_status
host_scan(struct t4_session *s, const struct t4_scan *q, const struct t4_row **out,
          size_t *n)
{
    struct selection *selection;
    struct error error;
    t4_status status = T4_OK;

    if (q->object.len + q->name_space.len == 0)
        return scan_selected(s, q, NULL, out, n);
    *n = 0;
    error = (struct error){0};
    if (selection_new(s->work->runtime->options.formats, q->object, q->name_space,
                      NOTHING, NOTHING, &selection, &error) != T4_OK) {
        REFUSE(s, CODE_INVALID_ARGUMENT, "%s", error.message);
        return status_of(s);
    }
    if (selection_narrow(selection, q->key, q->range_end))
        status = scan_selected(s, q, selection, out, n);
    selection_free(selection);
    return status;
}

static t4_status
host_decode(struct t4_session *s, const struct t4_row *row, uint32_t flags,
            struct t4_slice *name, struct t4_slice *value)
{
    const struct formats *formats = s->work->runtime->options.formats;
    struct t4_name parts;
    const char *format = formats_name(formats, row->key, row->value, &parts);
    size_t length;

    buffer_clear(&s->keys);
    if (format != NULL)
        formats_write_name(&s->keys, NULL, format, &parts);
    length = s->keys.len;
    formats_render(formats, row, flags, &s->keys, NULL);
    buffer_append_u8(&s->keys, 0);
    *name = slice_of(s->keys.data, length);
    *value = slice_of(s->keys.data + length, s->keys.len - 1 - length);
    hold_keys(s);
    return status_of(s);
}

static t4_status
host_history(struct t4_session *s, struct t4_slice key, int64_t limit,
             const struct t4_row **rows, size_t *n)
{
    struct collector c = collector_of(s, 0, false);
    struct key_value kv = {0};

    c.limit = limit > 0 ? (size_t)limit : SIZE_MAX;
    /* Asking for revision 1 fetches the key's older versions, too. */
    if (reach(s, T4_ACCESS_READ, key, NOTHING, 1))
        look(s, key, 0, &kv);
    while (kv.version > 0 && collect(&c, &kv) && kv.version > 1) {
        enum etcd_error error = txn_get(s->work->txn, key, kv.mod_revision - 1, &kv);

        check(s, error == ETCD_COMPACTED ? ETCD_OK : error);
    }
    *rows = collected(s);
    *n = c.n;
    return status_of(s);
}

/* --- writing ------------------------------------------------------------------------ */

static bool
write_key(struct t4_session *s, struct t4_slice key, const struct t4_slice *value,
          int64_t lease)
{
    struct txn *txn = s->work->txn;
    struct t4_slice copy = value != NULL ? *value : NOTHING;

    if (!count(s, &s->n_writes, s->module->header.writes, "writes") ||
        !check(s, work_charge(s->work, key.len, copy.len)))
        return false;
    if (value != NULL)
        hint_note_put(s, key);
    copy = txn_keep(txn, copy);
    return check(s,
                 txn_write(txn, txn_keep(txn, key), value != NULL ? &copy : NULL, lease));
}

static bool
permit_lease(struct t4_session *s, uint32_t access, int64_t id)
{
    return !uses_callers_rights(s) ||
           check(s, s->work->hooks->permit_lease(s->work, access, id));
}

static bool
may_attach(struct t4_session *s, int64_t id)
{
    struct script_work *w = s->work;

    if (w->leases == NULL) {
        buffer_append_u64(&w->used_leases, (uint64_t)id);
        return true;
    }
    if (!script_lease_exists(w, id))
        return REFUSE(s, CODE_NOT_FOUND, "lease %" PRId64 " does not exist", id);
    return permit_lease(s, T4_ACCESS_WRITE, id);
}

static bool
lease_key_is_covered(void *arg, const struct key_value *kv)
{
    struct t4_session *s = arg;

    return count_read(s) &&
           (script_header_covers(&s->module->header, kv->key, NOTHING) ||
            REFUSE(s, CODE_PERMISSION_DENIED,
                   "lease %" PRId64 " has a key outside keys= in the module's header",
                   kv->lease));
}

/*
 * A deployer's key must not keep another user from revoking a lease.  This may replace the
 * reader, so call it before any other read.
 */
static bool
may_share_lease(struct t4_session *s, int64_t id)
{
    struct script_work *w = s->work;
    const struct lease_change *change;

    if (id == 0 || id == s->usable_lease || !s->module->version.by_deployer ||
        s->module->header.keys.len == 0)
        return true;
    if (w->leases == NULL) { /* no other request can have used a lease that is ours */
        change = script_lease_change(w, id);
        return (change != NULL && change->kind == LEASE_GRANTED) ||
               check(s, work_retry(w, RETRY_IN_ROLE));
    }
    if (!script_lease_exists(w, id)) /* may_attach() reports it */
        return true;
    s->usable_lease = id;
    return check(s, w->hooks->need_lease_keys(w, id)) &&
           check(s, txn_scan_lease(w->txn, id, lease_key_is_covered, s));
}

/* A caller who may only write a key can do so, but learns nothing about its old value. */
static bool
read_previous(struct t4_session *s, struct t4_slice key, struct t4_row *previous)
{
    struct script_work *w = s->work;
    struct key_value kv = {0};

    if (previous == NULL)
        return true;
    if (!uses_callers_rights(s) ||
        w->hooks->permit_keys(w, T4_ACCESS_READ, key, NOTHING) == ETCD_OK)
        look(s, key, 0, &kv);
    *previous = reveal(s, &kv);
    return s->error == ETCD_OK;
}

static t4_status
host_put(struct t4_session *s, struct t4_slice key, struct t4_slice value, int64_t lease,
         uint32_t flags, struct t4_row *previous)
{
    const char *reserved = s->work->runtime->options.set.call_prefix;
    struct t4_slice shown = abridged(key);
    struct key_value old = {0};

    if (!reach(s, T4_ACCESS_WRITE, key, NOTHING, 0) ||
        (!(flags & T4_KEEP_LEASE) && !may_share_lease(s, lease)) ||
        !read_previous(s, key, previous) || (flags != 0 && !look(s, key, 0, &old)))
        return status_of(s);
    value = flags & T4_KEEP_VALUE ? old.value : value;
    lease = flags & T4_KEEP_LEASE ? old.lease : lease;
    if (flags != 0 && old.version == 0)
        REFUSE(s, CODE_NOT_FOUND,
               "cannot keep the value or lease of \"%.*s\": no such key",
               SLICE_ARGS(shown));
    else if (reserved != NULL && slice_has_prefix(key, slice_str(reserved)))
        REFUSE(s, CODE_INVALID_ARGUMENT, "keys below %s are reserved for calls",
               reserved);
    else if (lease == 0 || may_attach(s, lease))
        write_key(s, key, &value, lease);
    return status_of(s);
}

static void
delete_rows(struct t4_session *s, const struct t4_row *rows, size_t n)
{
    for (size_t i = 0; i < n && s->error == ETCD_OK; i++)
        write_key(s, rows[i].key, NULL, 0);
}

static t4_status
host_remove(struct t4_session *s, struct t4_slice key, struct t4_slice range_end,
            int64_t *deleted, struct t4_row *previous)
{
    struct collector c = collector_of(s, 0, true);

    record_read(s, key, range_end, 0);
    if (reach(s, T4_ACCESS_WRITE, key, range_end, 0) &&
        (!range_is_single(range_end) || read_previous(s, key, previous)) &&
        check(s, txn_scan(s->work->txn, key, range_end, 0, collect, &c)) &&
        (c.n > 0 || count_read(s)))
        delete_rows(s, collected(s), c.n);
    if (deleted != NULL)
        *deleted = (int64_t)c.n;
    return status_of(s);
}

/* --- leases ------------------------------------------------------------------------- */

static t4_status
change_lease(struct t4_session *s, struct lease_change change)
{
    struct buffer *changes = &s->work->lease_changes;

    if (changes->len >= LEASE_CHANGES_MAX * sizeof change)
        REFUSE(s, CODE_RESOURCE_EXHAUSTED,
               "scripts changed more than %u leases in one request; share a lease",
               LEASE_CHANGES_MAX);
    else
        buffer_append(changes, &change, sizeof change);
    return status_of(s);
}

static t4_status
host_lease_grant(struct t4_session *s, int64_t ttl, int64_t *id)
{
    struct script_work *w = s->work;
    struct env *env = w->runtime->options.env;

    if (ttl > LEASE_TTL_MAX)
        REFUSE(s, CODE_OUT_OF_RANGE, "a lease's TTL is at most 9000000000 seconds");
    if (s->error != ETCD_OK || !may_write(s))
        return status_of(s);
    do {
        env->random(env->state, id, sizeof *id);
        *id &= (INT64_C(1) << 53) - 1; /* exact as a double, and so in JSON */
    } while (*id == 0 || script_lease_change(w, *id) != NULL ||
             (w->leases != NULL && lease_find(w->leases, *id) != NULL));
    return change_lease(s,
                        (struct lease_change){LEASE_GRANTED, *id,
                                              ttl > LEASE_TTL_MIN ? ttl : LEASE_TTL_MIN});
}

/* Copies a lease as this work sees it.  Only the commit role knows the leases. */
static t4_status
find_lease(struct t4_session *s, int64_t id, struct lease *out, uint64_t *now)
{
    struct script_work *w = s->work;
    const struct lease_change *change = script_lease_change(w, id);

    if (w->leases == NULL) {
        check(s, work_retry(w, RETRY_IN_ROLE));
        return T4_E_CANCELLED;
    }
    wait_at_most(w, LEASE_POLL_US);
    if (!script_lease_exists(w, id))
        return T4_E_NOTFOUND;
    *now = w->lease_now_ns;
    *out = change == NULL
               ? *lease_find(w->leases, id)
               : (struct lease){.ttl = change->ttl,
                                .expires_ns = *now + (uint64_t)change->ttl * 1000000000};
    return T4_OK;
}

static t4_status
host_lease_ttl(struct t4_session *s, int64_t id, int64_t *left, int64_t *granted)
{
    struct lease lease;
    uint64_t now;
    t4_status status = find_lease(s, id, &lease, &now);

    if (status == T4_OK) {
        *left = lease_remaining(&lease, now);
        *granted = lease.ttl;
    }
    return status;
}

/* Collects the keys of a lease in order.  The script needs `access` to all of them. */
static t4_status
reach_lease(struct t4_session *s, uint32_t access, int64_t id, struct t4_row **rows,
            size_t *n)
{
    struct collector c = collector_of(s, 0, true);
    struct script_work *w = s->work;
    struct lease lease;
    uint64_t now;
    t4_status status = find_lease(s, id, &lease, &now);

    if (status != T4_OK)
        return status;
    if ((access == T4_ACCESS_READ || may_write(s)) &&
        check(s, w->hooks->need_lease_keys(w, id)) && permit_lease(s, access, id))
        check(s, txn_scan_lease(w->txn, id, collect, &c));
    *rows = collected(s);
    *n = c.n;
    for (size_t i = 0; i < c.n && s->error == ETCD_OK; i++)
        if (!script_header_covers(&s->module->header, (*rows)[i].key, NOTHING))
            REFUSE(s, CODE_PERMISSION_DENIED,
                   "lease %" PRId64 " has a key outside keys= in the module's header",
                   id);
    if (c.n > 1)
        qsort(*rows, c.n, sizeof **rows, slice_order);
    return status_of(s);
}

static t4_status
host_lease_revoke(struct t4_session *s, int64_t id)
{
    struct t4_row *rows;
    size_t n;
    t4_status status = reach_lease(s, T4_ACCESS_WRITE, id, &rows, &n);

    if (status != T4_OK)
        return status;
    delete_rows(s, rows, n);
    return change_lease(s, (struct lease_change){LEASE_REVOKED, id, 0});
}

static t4_status
host_lease_keepalive(struct t4_session *s, int64_t id, int64_t *ttl)
{
    struct t4_row *rows;
    struct lease lease;
    uint64_t now;
    size_t n;
    t4_status status = reach_lease(s, T4_ACCESS_WRITE, id, &rows, &n);

    if (status != T4_OK || (status = find_lease(s, id, &lease, &now)) != T4_OK)
        return status;
    if (lease.is_ending ||
        lease.expires_ns <= now) /* an expired lease is never revived */
        return T4_E_NOTFOUND;
    *ttl = lease.ttl;
    return change_lease(s, (struct lease_change){LEASE_RENEWED, id, lease.ttl});
}

static t4_status
host_lease_keys(struct t4_session *s, int64_t id, const struct t4_slice **keys, size_t *n)
{
    struct t4_row *rows;
    t4_status status = reach_lease(s, T4_ACCESS_READ, id, &rows, n);

    /* Pack the keys at the front of the rows' memory. */
    for (size_t i = 0; status == T4_OK && i < *n; i++)
        memmove(s->rows.data + i * sizeof **keys, &rows[i].key, sizeof **keys);
    *keys = (const void *)s->rows.data;
    return status;
}

/* --- everything else ---------------------------------------------------------------- */

static int64_t
host_revision(struct t4_session *s)
{
    return s->work->revision;
}

/* Raises *clock to `now`, and by at least `step`.  Returns the new value. */
static int64_t
advance(_Atomic int64_t *clock, int64_t now, int64_t step)
{
    int64_t old = *clock, next;

    do
        next = now > old + step ? now : old + step;
    while (!atomic_compare_exchange_weak(clock, &old, next));
    return next;
}

static int64_t
host_now_us(struct t4_session *s)
{
    struct script_work *w = s->work;
    struct env *env = w->runtime->options.env;

    if (w->now_us == 0)
        w->now_us =
            advance(&w->runtime->clock_us, (int64_t)(env->wall_ns(env->state) / 1000), 0);
    return w->now_us;
}

/* The revision comes first, so the order survives a restart with a wrong clock. */
static t4_status
host_unique_id(struct t4_session *s, struct t4_slice *id)
{
    struct script_runtime *rt = s->work->runtime;

    snprintf(s->text, sizeof s->text, "%016" PRIx64 "%016" PRIx64 "%08" PRIx32,
             (uint64_t)s->work->revision,
             (uint64_t)advance(&rt->last_id_us, host_now_us(s), 1), (uint32_t)rt->salt);
    *id = slice_str(s->text);
    return T4_OK;
}

/* The token is the revision itself: the call commits at that revision, or runs again. */
static t4_status
host_revision_token(struct t4_session *s, struct t4_slice *token)
{
    s->work->knows_revision = true;
    snprintf(s->text, sizeof s->text, "%019" PRId64, s->work->revision + 1);
    *token = slice_str(s->text);
    return T4_OK;
}

static t4_status
host_caller(struct t4_session *s, struct t4_caller *out)
{
    *out = (struct t4_caller){.size = sizeof *out, .user = s->work->user};
    s->work->wait.knows_caller = true;
    s->work->hooks->describe_caller(s->work, out);
    return T4_OK;
}

static t4_status
host_log(struct t4_session *s, int32_t level, struct t4_slice message)
{
    struct script_work *w = s->work;
    size_t room = w->log.len < LOG_BYTES_MAX ? LOG_BYTES_MAX - w->log.len : 0;
    struct chain line;

    if (room == 0 || level < T4_LOG_ERROR || level > T4_LOG_DEBUG)
        return T4_OK;
    message.len = message.len < room ? message.len : room;
    /* A trigger may read what the writer may not, so its lines go to the operator. */
    if (s->item->is.kind == DECLARES_TRIGGER && !w->explains) {
        char text[512];

        snprintf(text, sizeof text, "%.*s", SLICE_ARGS(message));
        if (log_enabled((enum log_level)level) && runtime_may_log(w->runtime))
            log_write((enum log_level)level, "message from a trigger", "trigger",
                      s->item->title, "text", text, NULL);
        return T4_OK;
    }
    if (!work_shows_run(s))
        return T4_OK;
    chain_init(&line);
    wire_varint_field(&line, PB_LOG_LINE_LEVEL, (uint64_t)level);
    wire_bytes_field(&line, PB_LOG_LINE_TEXT, message);
    work_add_field(&w->log, PB_CALL_RESPONSE_LOG, &line);
    return T4_OK;
}

static int32_t
host_wait(struct t4_session *s, int64_t us)
{
    if (!may_wait(s))
        return 0;
    s->work->wait.is_wanted = true;
    if (us >= 0)
        wait_at_most(s->work, (uint64_t)us);
    return 1;
}

const struct t4_script_host script_host = {
    .size = sizeof script_host,
    .get = host_get,
    .scan = host_scan,
    .history = host_history,
    .put = host_put,
    .remove = host_remove,
    .lease_grant = host_lease_grant,
    .lease_revoke = host_lease_revoke,
    .lease_keepalive = host_lease_keepalive,
    .lease_ttl = host_lease_ttl,
    .lease_keys = host_lease_keys,
    .revision = host_revision,
    .now_us = host_now_us,
    .unique_id = host_unique_id,
    .revision_token = host_revision_token,
    .caller = host_caller,
    .log = host_log,
    .decode = host_decode,
    .wait = host_wait,
};
