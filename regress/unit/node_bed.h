/*
 * node_bed.h - a real node whose engine, clock and syncs a test controls, and calls to it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_NODE_BED_H
#define UNIT_NODE_BED_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "engine_bed.h"
#include "format/entry.h"
#include "log/wal/wal.h"
#include "node/node.h"
#include "pb/etcd/rpc.pb-c.h"
#include "scratch.h"

#define KIB 1024u

/* --- an engine that can stall or fill up -------------------------------------------- */

/* GATE_ONCE closes after one write. */
enum gate { GATE_OPEN, GATE_CLOSED, GATE_FULL, GATE_ONCE };

static struct {
    struct mutex lock;
    struct condition changed;
    enum gate gate; /* [lock] */
    t4_status (*write)(struct t4_engine *, struct t4_call *, const struct t4_op *, size_t,
                       uint64_t);
} engine_gate;

static inline void
gate_set(enum gate gate)
{
    mutex_lock(&engine_gate.lock);
    engine_gate.gate = gate;
    condition_broadcast(&engine_gate.changed);
    mutex_unlock(&engine_gate.lock);
}

static inline t4_status
gated_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops, size_t n,
            uint64_t flushed)
{
    bool full;

    mutex_lock(&engine_gate.lock);
    while (engine_gate.gate == GATE_CLOSED)
        condition_wait(&engine_gate.changed, &engine_gate.lock);
    full = engine_gate.gate == GATE_FULL;
    if (engine_gate.gate == GATE_ONCE)
        engine_gate.gate = GATE_CLOSED;
    mutex_unlock(&engine_gate.lock);
    return full ? T4_E_NOSPACE : engine_gate.write(e, call, ops, n, flushed);
}

/* --- an environment whose clock and syncs the test controls ------------------------- */

static _Atomic uint64_t clock_ahead, wall_ahead;
static _Atomic bool syncs_fail;
static struct env test_env;

static inline uint64_t
test_boot_ns(void *state)
{
    return env_posix()->boot_ns(state) + atomic_load(&clock_ahead);
}

static inline uint64_t
test_wall_ns(void *state)
{
    return env_posix()->wall_ns(state) + atomic_load(&clock_ahead) +
           atomic_load(&wall_ahead);
}

static inline t4_status
test_datasync(void *state, struct env_file *file, struct error *error)
{
    if (atomic_load(&syncs_fail))
        return error_set(error, T4_E_IO, "the test's disk has failed");
    return env_posix()->datasync(state, file, error);
}

/* --- a node in a folder of its own -------------------------------------------------- */

struct place {
    struct bed bed;
    struct t4_engine_ops ops;
    struct node_options options;
    struct node *node;
    _Atomic unsigned fatals;
};

static inline void
fatal_is_wrong(void *arg, const struct error *error)
{
    (void)arg;
    fail_msg("fatal: %s", error->message);
}

static inline void
fatal_is_counted(void *arg, const struct error *error)
{
    struct place *p = arg;

    (void)error;
    atomic_fetch_add(&p->fatals, 1);
}

static inline void
place_init_sized(struct place *p, const char *kind, const char *map_size)
{
    alarm(300); /* a request without an answer must not hang the suite */
    *p = (struct place){0};
    bed_init(&p->bed, kind, map_size);
    p->ops = p->bed.ops;
    engine_gate.write = p->ops.write;
    p->ops.write = gated_write;
    gate_set(GATE_OPEN);
    atomic_store(&clock_ahead, 0);
    atomic_store(&wall_ahead, 0);
    atomic_store(&syncs_fail, false);
    test_env = *env_posix();
    test_env.boot_ns = test_boot_ns;
    test_env.wall_ns = test_wall_ns;
    test_env.datasync = test_datasync;
    node_options_default(&p->options);
    p->options.env = &test_env;
    p->options.data_dir = p->bed.dir;
    p->options.engine_ops = &p->ops;
    p->options.engine_plugin = p->bed.plugin != NULL ? plugin_state(p->bed.plugin) : NULL;
    p->options.engine_name = kind;
    p->options.fatal = fatal_is_wrong;
    p->options.fatal_arg = p;
    p->options.database.memtable_bytes = 64 * KIB;
    p->options.wal.segment_bytes = 1024 * KIB;
    p->options.wal.reserve_bytes = 0;
}

static inline void
place_init(struct place *p, const char *kind)
{
    place_init_sized(p, kind, NULL);
}

static inline void
place_open(struct place *p)
{
    struct error error = {0};

    if (node_open(&p->options, &p->node, &error) != T4_OK)
        fail_msg("%s (%s)", error.message, error.hint);
}

static inline void
place_close(struct place *p)
{
    node_stop(p->node);
    node_close(p->node);
    p->node = NULL;
}

static inline void
place_remove(struct place *p, const char *what)
{
    char path[PATH_MAX + 32];

    snprintf(path, sizeof path, "%s%s", p->bed.dir, what);
    scratch_remove(path);
}

static inline void
place_destroy(struct place *p)
{
    if (p->node != NULL)
        place_close(p);
    bed_destroy(&p->bed);
}

static inline int64_t
metric(struct place *p, enum metric id)
{
    node_refresh_metrics(p->node);
    return metric_get(node_metrics(p->node), id);
}

/* --- calls -------------------------------------------------------------------------- */

struct call {
    struct node_request request;
    char key[32];
    char *value;
    struct mutex lock;
    struct condition changed;
    unsigned answers;
};

static inline void
call_done(struct node_request *r)
{
    struct call *c = container_of(r, struct call, request);

    mutex_lock(&c->lock);
    c->answers++;
    condition_signal(&c->changed);
    mutex_unlock(&c->lock);
}

static inline void
call_start(struct place *p, struct call *c)
{
    mutex_init(&c->lock);
    condition_init(&c->changed);
    c->request.done = call_done;
    if (c->request.bytes == 0)
        c->request.bytes = 64;
    node_submit(p->node, &c->request);
}

static inline bool
call_is_done(struct call *c)
{
    bool done;

    mutex_lock(&c->lock);
    done = c->answers > 0;
    mutex_unlock(&c->lock);
    return done;
}

static inline enum etcd_error
call_wait(struct call *c)
{
    mutex_lock(&c->lock);
    while (c->answers == 0)
        condition_wait(&c->changed, &c->lock);
    assert_int_equal(c->answers, 1);
    mutex_unlock(&c->lock);
    return c->request.error;
}

static inline void
call_free(struct call *c)
{
    condition_destroy(&c->changed);
    mutex_destroy(&c->lock);
    chain_free(&c->request.response);
    mem_free(c->value);
}

static inline enum etcd_error
call_now(struct place *p, struct call *c)
{
    call_start(p, c);
    return call_wait(c);
}

static inline void
put_prepare(struct call *c, unsigned key, size_t bytes)
{
    *c = (struct call){.request.op = NODE_PUT};
    snprintf(c->key, sizeof c->key, "key%06u", key);
    c->value = mem_zalloc(bytes);
    c->request.put.key = slice_str(c->key);
    c->request.put.value = slice_of(c->value, bytes);
    c->request.bytes = (uint32_t)bytes + 16;
}

static inline enum etcd_error
put(struct place *p, unsigned key, size_t bytes, int64_t lease)
{
    enum etcd_error error;
    struct call c;

    put_prepare(&c, key, bytes);
    c.request.put.lease = lease;
    error = call_now(p, &c);
    call_free(&c);
    return error;
}

static inline void
compact_prepare(struct call *c, int64_t revision)
{
    *c = (struct call){.request.op = NODE_COMPACT};
    c->request.compact.revision = revision;
    c->request.compact.physical = true;
}

static inline enum etcd_error
compact(struct place *p, int64_t revision)
{
    enum etcd_error error;
    struct call c;

    compact_prepare(&c, revision);
    error = call_now(p, &c);
    call_free(&c);
    return error;
}

static inline void *
unpack(const ProtobufCMessageDescriptor *type, struct chain *chain)
{
    uint8_t *bytes = mem_alloc(chain->length);
    void *message;

    chain_copy(chain, bytes);
    message = protobuf_c_message_unpack(type, NULL, chain->length, bytes);
    mem_free(bytes);
    assert_non_null(message);
    return message;
}

static inline enum etcd_error
grant(struct place *p, int64_t id, int64_t ttl)
{
    struct call c = {.request.op = NODE_LEASE_GRANT};
    enum etcd_error error;

    c.request.lease_grant.id = id;
    c.request.lease_grant.ttl = ttl;
    error = call_now(p, &c);
    call_free(&c);
    return error;
}

static inline int64_t
keepalive_answer(struct call *c)
{
    Etcdserverpb__LeaseKeepAliveResponse *r;
    int64_t ttl;

    assert_int_equal(call_wait(c), ETCD_OK);
    r = unpack(&etcdserverpb__lease_keep_alive_response__descriptor,
               &c->request.response);
    ttl = r->ttl;
    protobuf_c_message_free_unpacked(&r->base, NULL);
    call_free(c);
    return ttl;
}

static inline int64_t
keepalive(struct place *p, int64_t id)
{
    struct call c = {.request.op = NODE_LEASE_KEEPALIVE};

    c.request.lease.id = id;
    call_start(p, &c);
    return keepalive_answer(&c);
}

static inline int64_t
time_to_live(struct place *p, int64_t id)
{
    struct call c = {.request.op = NODE_LEASE_TIME_TO_LIVE};
    Etcdserverpb__LeaseTimeToLiveResponse *r;
    int64_t ttl;

    c.request.lease.id = id;
    assert_int_equal(call_now(p, &c), ETCD_OK);
    r = unpack(&etcdserverpb__lease_time_to_live_response__descriptor,
               &c.request.response);
    ttl = r->ttl;
    protobuf_c_message_free_unpacked(&r->base, NULL);
    call_free(&c);
    return ttl;
}

static inline int64_t
count_all(struct place *p)
{
    struct range_request q = {
        .key = slice_of("", 1), .range_end = slice_of("", 1), .count_only = true};
    Etcdserverpb__RangeResponse *r;
    struct chain out;
    bool too_long = false;
    int64_t count;

    chain_init(&out);
    assert_int_equal(node_range(p->node, &q, 0, &too_long, NULL, &out), ETCD_OK);
    r = unpack(&etcdserverpb__range_response__descriptor, &out);
    chain_free(&out);
    count = r->count;
    protobuf_c_message_free_unpacked(&r->base, NULL);
    return count;
}

static inline bool
nospace(struct place *p)
{
    struct node_status status;

    node_status(p->node, &status);
    return status.nospace;
}

static inline void
node_bed_init(void)
{
    log_configure((enum log_level)0, LOG_FORMAT_TEXT); /* alarms are expected here */
    mutex_init(&engine_gate.lock);
    condition_init(&engine_gate.changed);
}

#endif
