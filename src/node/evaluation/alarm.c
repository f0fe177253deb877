/*
 * alarm.c - alarms as state of the log, and the quota that raises one of them.
 *
 * An alarm is a record of space 's' under
 *
 *   "alarm/" · member id, u64 big endian · kind, u32 big endian   ->   u8 format (1)
 *
 * so that it survives a restart and the loss of the disk.  limits.c has the table of
 * active alarms.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "format/wire/fields.h"
#include "node/evaluation/evaluation_int.h"
#include "node/shared_quota.h"

#define PREFIX_BYTES (sizeof ALARM_PREFIX - 1)
#define KEY_BYTES (PREFIX_BYTES + 8 + 4)
#define RECORD_FORMAT 1
#define WRITE_OVERHEAD 256u /* per key in the engine; etcd assumes the same */

/* --- records -------------------------------------------------------------------------------- */

static void
encode_key(uint8_t key[KEY_BYTES], uint64_t member, int32_t kind)
{
    memcpy(key, ALARM_PREFIX, PREFIX_BYTES);
    put_u64be(key + PREFIX_BYTES, member);
    for (int i = 0; i < 4; i++)
        key[PREFIX_BYTES + 8 + (size_t)i] = (uint8_t)((uint32_t)kind >> (24 - 8 * i));
}

bool
alarm_is_key(struct t4_slice key)
{
    return key.len == KEY_BYTES && memcmp(key.data, ALARM_PREFIX, PREFIX_BYTES) == 0;
}

bool
alarm_record(struct evaluation *e, struct t4_slice key, const struct t4_slice *value)
{
    uint64_t member = get_u64be(key.data + PREFIX_BYTES);
    uint32_t kind = 0;

    for (size_t i = PREFIX_BYTES + 8; i < KEY_BYTES; i++)
        kind = kind << 8 | key.data[i];
    if (value != NULL && (value->len != 1 || value->data[0] != RECORD_FORMAT))
        return false;
    return limits_set_alarm(e->limits, member, (int32_t)kind, value != NULL,
                            e->now.index);
}

/* Logs and applies the raising or clearing of an alarm. */
static enum etcd_error
log_change(struct evaluation *e, uint64_t member, int32_t kind, bool up)
{
    static const uint8_t format = RECORD_FORMAT;
    uint8_t key[KEY_BYTES];
    struct mutation record = {.space = SPACE_SYSTEM};
    enum etcd_error error;

    encode_key(key, member, kind);
    record.key = slice_of(key, sizeof key);
    if (up)
        record.value = slice_of(&format, 1);
    else
        record.flags = MUTATION_TOMBSTONE;
    error = apply_record(e, &record, true);
    if (error == ETCD_OK)
        limits_set_alarm(e->limits, member, kind, up, e->now.index);
    return error;
}

/* --- the quota ------------------------------------------------------------------------------ */

static bool
exceeds_quota(struct evaluation *e, const struct node_request *r)
{
    int64_t quota = e->core->options.database.quota_bytes;
    /* While a checkpoint is loading, what the log has deleted since may count twice. */
    uint64_t used = limits_used(e->limits) / (e->limits->is_estimate ? 2 : 1);

    return quota >= 0 && used + r->bytes + WRITE_OVERHEAD >= (uint64_t)quota;
}

static void
raise_over_quota(struct evaluation *e, struct node_request *r)
{
    e->origin = origin_of_task("quota");

    /* If that finds no room in the log either, the next request tries again. */
    log_change(e, e->core->identity.member_id, ALARM_NOSPACE, true);
    LOG_ERROR(
        "the quota is used up: alarm NOSPACE raised, puts and grants are refused; "
        "reads, watches, deletes and compaction go on",
        "quota_bytes", log_i64(e->core->options.database.quota_bytes).text, "used_bytes",
        log_u64(limits_used(e->limits)).text, "hint",
        e->core->options.shared_quota != NULL
            ? "delete keys and compact, or raise the quota with t4 database set --quota"
            : "delete keys and compact, or restart with a larger --quota-backend-bytes; "
              "then run etcdctl alarm disarm",
        NULL);
    /* The refusal waits for the alarm to commit, so the client can then list it. */
    apply_answer(e, r, ETCD_NO_SPACE);
}

static bool
has_space_alarm(const struct limits *l)
{
    return atomic_load_explicit(&l->nospace, memory_order_relaxed) ||
           atomic_load_explicit(&l->disk_full, memory_order_relaxed);
}

bool
alarm_lacks_space(struct evaluation *e, const struct node_request *r)
{
    struct shared_quota *shared = e->core->options.shared_quota;

    return has_space_alarm(e->limits) || exceeds_quota(e, r) ||
           (shared != NULL &&
            !shared->admits(shared, (uint64_t)r->bytes + WRITE_OVERHEAD, r->dry_run));
}

/*
 * A compaction may have made room that the engine has yet to free, and until its flush, a large
 * deletion counts as growth.  Only the engine thread knows when that is measured.  A write waits
 * once, so a stream of compactions cannot hold it.
 */
static bool
awaits_engine(struct evaluation *e, struct node_request *r)
{
    int64_t compacted = mvcc_compacted(e->core->mvcc);

    if (r->awaited_compaction != 0)
        return false;
    chain_free(&r->response);
    r->awaited_compaction = compacted > 0 ? compacted : -1;
    if (!engine_work_add_write(e->engine_work, r, e->core->options.backlog_bytes))
        apply_answer(e, r, ETCD_BACKLOG_FULL);
    return true;
}

void
alarm_refuse_space(struct evaluation *e, struct node_request *r)
{
    bool has_alarm = has_space_alarm(e->limits);

    if (!has_alarm && awaits_engine(e, r))
        return;
    if (!has_alarm && !r->dry_run && exceeds_quota(e, r))
        raise_over_quota(e, r);
    else
        apply_answer(e, r, ETCD_NO_SPACE);
}

bool
alarm_refuses(struct evaluation *e, struct node_request *r)
{
    const struct limits *l = e->limits;

    if (atomic_load_explicit(&l->corrupt, memory_order_relaxed) &&
        request_changes_data(r)) {
        apply_answer(e, r, ETCD_CORRUPT);
        return true;
    }
    if (!request_needs_space(r) || !alarm_lacks_space(e, r))
        return false;
    alarm_refuse_space(e, r);
    return true;
}

/* --- the request ---------------------------------------------------------------------------- */

static void
log_request(uint64_t member, int32_t kind, bool up)
{
    char text[16];

    snprintf(text, sizeof text, "%" PRId32, kind);
    LOG_WARN(up ? "an alarm was raised by request" : "an alarm was disarmed by request",
             "member", log_hex(member).text, "alarm",
             kind == ALARM_NOSPACE   ? "NOSPACE"
             : kind == ALARM_CORRUPT ? "CORRUPT"
                                     : text,
             NULL);
}

static enum etcd_error
alarm_get(struct evaluation *e, struct node_request *r)
{
    struct node_alarm up[NODE_ALARMS_MAX + 1];
    uint32_t count = limits_look(e->limits, UINT64_MAX, up);

    for (uint32_t i = 0; i < count; i++) /* of all members, as in etcd */
        if (r->alarm.kind == ALARM_NONE || up[i].kind == r->alarm.kind)
            request_list_alarm(r, up[i].member_id, up[i].kind);
    /* As for leases, this read is valid only if this server still leads afterwards. */
    return core_is_proven(e->core) ? ETCD_OK : ETCD_NO_LEADER;
}

/* Raising an active alarm or clearing an absent one changes nothing. */
static enum etcd_error
alarm_change(struct evaluation *e, struct node_request *r, bool up)
{
    uint64_t member = r->alarm.member;
    int32_t kind = r->alarm.kind;
    bool there = limits_has_alarm(e->limits, member, kind);
    enum etcd_error error = ETCD_OK;

    if (up && !there && limits_alarms_are_full(e->limits))
        error = ETCD_TOO_MANY_ALARMS;
    else if (up != there)
        error = log_change(e, member, kind, up);
    if (up != there && error == ETCD_OK)
        log_request(member, kind, up);
    /* A full disk's alarm is not listed here: only free space clears it. */
    if (up || there)
        request_list_alarm(r, member, kind);
    return error;
}

void
alarm_evaluate(struct evaluation *e, struct node_request *r)
{
    struct response_header header = core_header(e->core, e->now.revision);
    enum etcd_error error = ETCD_OK;

    wire_header_field(&r->response, PB_HEADER, &header);
    switch (r->alarm.action) {
    case NODE_ALARM_GET: error = alarm_get(e, r); break;
    case NODE_ALARM_ACTIVATE:
        if (r->alarm.kind != ALARM_NONE)
            error = alarm_change(e, r, true);
        break;
    case NODE_ALARM_DEACTIVATE: error = alarm_change(e, r, false); break;
    }
    apply_answer(e, r, error);
}
