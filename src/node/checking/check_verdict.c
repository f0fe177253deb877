/*
 * check_verdict.c - decides whether this server is the wrong one, after hashes have differed.
 *
 * A majority of the hashes decides.  Without one, the server computes the right hash from the
 * object store: from a checkpoint and the chain, which every leader must adopt.  It does not
 * use its own log, because that may be what differs.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "data/history/history.h"
#include "node/checking/checking_int.h"

#define REPLAY_AGAIN_NS (SECOND / 4) /* it doubles up to the next */
#define REPLAY_AGAIN_MAX_NS (8 * SECOND)

/* --- the replay --------------------------------------------------------------------- */

struct interval {
    uint64_t after, sum;
    struct buffer ikey;
};

static t4_status
add_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct interval *in = arg;
    struct byte_reader r = reader_of(bytes);
    uint64_t versions = 0;
    uint32_t sub = 0;
    struct mutation m;
    struct version v;
    struct entry e;

    if (index <= in->after)
        return T4_OK;
    if (entry_decode_head(&r, &e)) {
        for (uint32_t i = 0; i < e.mutations && entry_next(&r, &m); i++) {
            mutation_version(&e, &m, &sub, &in->ikey, &v);
            versions += digest_version(buffer_slice(&in->ikey), &v);
        }
        in->sum += digest_entry(index, e.revision, versions);
        if (entry_end(&r))
            return T4_OK;
    }
    return error_set(error, T4_E_CORRUPT, "log entry %" PRIu64 " cannot be decoded",
                     index);
}

static t4_status
replay_entries(const struct history_options *o, const struct check_message *m,
               struct history_point *point, uint64_t *hash, struct error *error)
{
    struct checkpoint_object *base = mem_alloc(sizeof *base);
    struct interval in = {.after = m->after};
    t4_status status =
        history_base(o, &(struct history_moment){.index = m->after}, base, error);

    if (status == T4_OK)
        status = history_replay(o, &(struct history_moment){.index = m->slice.index},
                                base, add_entry, &in, point, error);
    *hash = in.sum;
    buffer_free(&in.ikey);
    mem_free(base);
    return status;
}

/* The source has only versions that can be read, or tombstones that do not count. */
static t4_status
add_records(struct sst_source records, const struct digest_slice *s, uint64_t *hash,
            struct error *error)
{
    struct buffer scratch = {0};
    struct t4_slice key, value, ikey;
    struct version v;
    t4_status status;

    while ((status = records.next(records.state, &key, &value, error)) == T4_OK &&
           slice_compare(key, s->hi) < 0) {
        if (!record_key_decode(key, &scratch, &ikey, &v.stamp) ||
            !record_value_decode(value, &v)) {
            status = error_set(error, T4_E_CORRUPT, "a checkpoint's record is damaged");
            break;
        }
        if (slice_compare(key, s->lo) >= 0)
            *hash += digest_in_slice(s, ikey, &v);
    }
    buffer_free(&scratch);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
replay_slice(struct history_options *o, const struct digest_slice *s,
             struct history_point *point, uint64_t *hash, struct error *error)
{
    struct buffer first = {0}, last = {0};
    struct history *h;
    uint64_t stamp;
    t4_status status;

    record_key_decode(s->lo, &first, &o->first, &stamp);
    record_key_decode(s->hi, &last, &o->last, &stamp);
    status = history_open(o, &(struct history_moment){.index = s->index}, &h, error);
    if (status == T4_OK)
        *point = *history_point(h);
    *hash = 0;
    if (status == T4_OK && point->index == s->index)
        status = add_records(history_records(h, s->compacted), s, hash, error);
    history_close(h);
    buffer_free(&first);
    buffer_free(&last);
    return status;
}

/* BUSY: the leader has not uploaded that far yet. */
static t4_status
replay(struct checking *k, const struct check_message *m, uint64_t *hash,
       struct error *error)
{
    const struct node_options *node = &k->core->options;
    struct history_options o = {.env = node->env, .tmp = k->temporary_dir};
    struct history_point point = {0};
    enum objectlog_found found;
    t4_status status =
        objectlog_open(&(struct objectlog_options){.env = node->env,
                                                   .store = node->store,
                                                   .address = "",
                                                   .timeout_ns = node->lead.timeout_ns},
                       &o.log, &found, error);

    if (status != T4_OK)
        return status;
    status = check_is_of_slice(m) ? replay_slice(&o, &m->slice, &point, hash, error)
                                  : replay_entries(&o, m, &point, hash, error);
    objectlog_close(o.log);
    if (status == T4_OK && point.index != m->slice.index)
        return error_set(error, T4_E_BUSY, "the object store lacks entry %" PRIu64,
                         m->slice.index);
    return status;
}

static bool
may_pass(t4_status status)
{
    return status == T4_E_BUSY || status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT;
}

/* False: this difference can no longer be settled.  If it lasts, a sweep finds it again. */
static bool
replay_until_known(struct checking *k, const struct check_message *m, uint64_t *hash)
{
    for (uint64_t pause = REPLAY_AGAIN_NS;;
         pause = pause < REPLAY_AGAIN_MAX_NS ? 2 * pause : pause) {
        struct error error = {0};
        t4_status status;

        if (atomic_load(&k->core->leading))
            leadership_hurry(k->core->leadership, m->slice.index);
        status = replay(k, m, hash, &error);
        if (check_look(k).generation != m->generation || atomic_load(&k->core->stopping))
            return false;
        if (status == T4_OK)
            return true;
        if (status != T4_E_BUSY || pause >= REPLAY_AGAIN_MAX_NS)
            LOG_ERROR("cannot replay the log to find the server whose data is wrong",
                      "reason", error.message, NULL);
        /* It is no longer kept, or the store is damaged. A third server may still decide. */
        if (status == T4_E_INVALID ||
            (pause >= REPLAY_AGAIN_MAX_NS && !may_pass(status)) || !check_pause(k, pause))
            return false;
    }
}

/* --- the verdict -------------------------------------------------------------------- */

static bool
find_majority(const struct check_message *m, uint64_t *hash, uint32_t *size)
{
    for (uint32_t i = 0; i < m->n_votes; i++) {
        *hash = m->vote[i].hash;
        *size = 0;
        for (uint32_t j = 0; j < m->n_votes; j++)
            *size += m->vote[j].hash == *hash;
        if (2 * *size > m->n_votes)
            return true;
    }
    return false;
}

/* It names no key, because more people read logs and status pages than may read keys. */
static void
describe(const struct check_message *m, char *out, size_t size)
{
    if (!check_is_of_slice(m))
        snprintf(out, size, "log entries %" PRIu64 " to %" PRIu64, m->after + 1,
                 m->slice.index);
    else
        snprintf(out, size, "%s at revision %" PRId64,
                 m->slice.lo.data[0] == SPACE_KEYS          ? "keys"
                 : m->slice.lo.data[0] == SPACE_ATTACHMENTS ? "lists of leased keys"
                                                            : "leases, users or modules",
                 m->slice.revision);
}

static void
set_undecided(struct core *c, bool is_undecided)
{
    atomic_store(&c->divergence.is_undecided, is_undecided);
    metric_set(&c->metrics, METRIC_CHECK_UNDECIDED, is_undecided);
}

static void
pronounce(struct checking *k, const struct check_message *m, const char *subject,
          uint64_t right, const char *judge)
{
    char text[200];

    for (uint32_t i = 0; i < m->n_votes; i++) {
        if (m->vote[i].hash == right)
            continue;
        if (m->vote[i].server != k->core->identity.member_id) {
            snprintf(text, sizeof text, "%" PRIx64, m->vote[i].server);
            LOG_WARN("another server's data is wrong", "server", text, "in", subject,
                     "according_to", judge, NULL);
            continue;
        }
        snprintf(text, sizeof text, "its %s are wrong, according to %s", subject, judge);
        if (check_is_of_slice(m))
            divergence_raise(k->core, text, true);
        else
            divergence_raise_for_log(k->core, text);
    }
}

void
check_judge(struct checking *k, const struct check_message *tally)
{
    char subject[80], judge[48];
    uint64_t right = 0;
    uint32_t size;

    describe(tally, subject, sizeof subject);
    metric_add(&k->core->metrics, METRIC_CHECK_DIFFERENCES, 1);
    if (find_majority(tally, &right, &size)) {
        snprintf(judge, sizeof judge, "%u of %u servers", size, tally->n_votes);
        pronounce(k, tally, subject, right, judge);
        return;
    }
    set_undecided(k->core, true);
    LOG_WARN("servers differ, and there is no majority; checkpoints wait until a replay "
             "of the log has decided",
             "in", subject, NULL);
    if (replay_until_known(k, tally, &right))
        pronounce(k, tally, subject, right, "a replay of the log");
    set_undecided(k->core, false);
}
