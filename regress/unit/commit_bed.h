/*
 * commit_bed.h - a real node with a store and a disk that fail on request, and a clock that
 * moves only when the test says so.  So no timeout passes by itself, however slow the machine is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef UNIT_COMMIT_BED_H
#define UNIT_COMMIT_BED_H

#include "node_bed.h"

#include "node/member/member_int.h"
#include "node/node_int.h"

#define MARK_BYTES 32u
#define AWAIT(condition)                                                                 \
    do {                                                                                 \
        for (uint64_t began = posix_now_ns(); !(condition); usleep(500))                 \
            if (posix_now_ns() - began > 60 * SECOND)                                    \
                fail_msg("waited in vain for %s", #condition);                           \
    } while (0)

static struct place here;
static const char *engine_kind = "memory";
static struct object_store *bucket; /* the node's store, without its faults */
static _Atomic unsigned deposals, vacancies, handovers, lock_wishes;

static struct test_disk {
    _Atomic bool is_full, hangs, garbles;
    _Atomic bool awaits_mark; /* syncs are spared until the log gets its next mark */
} disk;

/* --- the clock and the disk --------------------------------------------------------- */

static inline uint64_t
still_boot_ns(void *state)
{
    (void)state;
    return 6000 * SECOND + clock_ahead;
}

/* Zeros still fit, or the log could not take back a refused write. */
static inline t4_status
faulty_pwrite(void *state, struct env_file *file, const void *data, size_t n, uint64_t at,
              struct error *error)
{
    if (n == MARK_BYTES)
        disk.awaits_mark = false;
    if (!disk.is_full || (n > 0 && *(const char *)data == 0 &&
                          memcmp(data, (const char *)data + 1, n - 1) == 0))
        return env_posix()->pwrite(state, file, data, n, at, error);
    return error_set(error, T4_E_NOSPACE, "the test's disk is full");
}

static inline t4_status
faulty_pread(void *state, struct env_file *file, void *data, size_t n, uint64_t at,
             size_t *got, struct error *error)
{
    t4_status status = env_posix()->pread(state, file, data, n, at, got, error);
    char *key =
        status == T4_OK && disk.garbles ? memmem(data, *got, "key000666", 9) : NULL;

    if (key != NULL)
        *key ^= 1;
    return status;
}

static inline t4_status
faulty_datasync(void *state, struct env_file *file, struct error *error)
{
    while (disk.hangs && !disk.awaits_mark)
        usleep(500);
    if (disk.awaits_mark)
        return env_posix()->datasync(state, file, error);
    return test_datasync(state, file, error);
}

/* --- the store ---------------------------------------------------------------------- */

static inline const char *
beside_data(char path[PATH_MAX + 32], const char *name)
{
    snprintf(path, PATH_MAX + 32, "%s-%s", here.bed.dir, name);
    return path;
}

/* Takes lines of plugins/fault. */
static inline void
store_control(const char *lines)
{
    char path[PATH_MAX + 32], other[PATH_MAX + 32];
    FILE *f = fopen(beside_data(other, "next"), "w");

    assert_true(f != NULL && fprintf(f, "%s\n", lines) > 0 && fclose(f) == 0);
    assert_int_equal(rename(other, beside_data(path, "control")), 0);
}

/* How many of the node's finished requests begin like this, for example "put wal/". */
static inline unsigned
requests(const char *start)
{
    char path[PATH_MAX + 32], line[256];
    FILE *f = fopen(beside_data(path, "requests"), "r");
    unsigned n = 0;

    while (f != NULL && fgets(line, sizeof line, f) != NULL)
        n += strncmp(line, start, strlen(start)) == 0;
    if (f != NULL)
        fclose(f);
    return n;
}

static inline struct object_store *
store_open(const char *wrapper)
{
    char path[PATH_MAX + 32], control[PATH_MAX + 32], log[PATH_MAX + 32];
    char url[PATH_MAX + 64];
    struct plugin_setting settings[] = {
        {"fault.control", beside_data(control, "control")},
        {"fault.log", beside_data(log, "requests")}};
    struct object_options o = {.env = env_posix(),
                               .plugin_dir = build_folder("plugins"),
                               .settings = settings,
                               .n_settings = *wrapper != '\0' ? 2 : 0};
    struct object_store *s;
    struct error error;

    snprintf(url, sizeof url, "%sfile://%s", wrapper, beside_data(path, "bucket"));
    if (object_open(url, &o, &s, &error) != T4_OK)
        fail_msg("%s", error.message);
    return s;
}

/* The deadlines of requests are in real time, so these wrappers take them away. */
static struct t4_object_ops timed;
#define UNTIMED(name, arguments, ...)                                                    \
    static inline t4_status untimed_##name(struct t4_store *s, struct t4_call *call,     \
                                           __VA_ARGS__)                                  \
    {                                                                                    \
        call->deadline_ns = call->renewal_ns = 0;                                        \
        return timed.name arguments;                                                     \
    }
UNTIMED(put, (s, call, p, info), const struct t4_put *p, struct t4_object_info *info)
UNTIMED(head, (s, call, key, info), struct t4_slice key, struct t4_object_info *info)
UNTIMED(get, (s, call, key, at, n, sink, arg, info), struct t4_slice key, uint64_t at,
        uint64_t n, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
UNTIMED(list, (s, call, prefix, after, max, fn, arg), struct t4_slice prefix,
        struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)

static inline struct lock_object
stored_lock(void)
{
    struct t4_object_info info = {.size = sizeof info};
    struct buffer text = {0};
    struct lock_object lock;

    assert_int_equal(object_get(bucket, slice_str(LOCK_KEY), 0, T4_TO_THE_END,
                                OBJECT_TEXT_MAX, 0, &text, &info, NULL),
                     T4_OK);
    assert_int_equal(lock_decode(buffer_slice(&text), &lock), T4_OK);
    buffer_free(&text);
    return lock;
}

static inline void
store_object(const char *key, struct t4_slice body)
{
    struct t4_put put = {.size = sizeof put, .key = slice_str(key), .body = body};

    assert_int_equal(object_put(bucket, &put, 0, NULL, NULL), T4_OK);
}

/* Writes the lock's next version, as another process would. */
static inline void
store_lock(struct lock_object lock)
{
    struct buffer text = {0};

    lock.counter++;
    lock.put_id[0]++;
    lock_encode(&text, &lock);
    store_object(LOCK_KEY, buffer_slice(&text));
    buffer_free(&text);
}

/* --- the node ----------------------------------------------------------------------- */

#define COUNTING(name, counter)                                                          \
    static inline void name(void *arg)                                                   \
    {                                                                                    \
        (void)arg, counter++;                                                            \
    }
COUNTING(count_vacancy, vacancies)
COUNTING(count_handover, handovers)
COUNTING(count_lock_wish, lock_wishes)

static inline void
count_deposal(void *arg, const struct error *why)
{
    (void)arg, (void)why, deposals++;
}

/* Prepares the options of a node without checkpoints. */
static inline void
prepare(enum commit_rule rule)
{
    place_init(&here, engine_kind);
    disk = (struct test_disk){0};
    deposals = vacancies = handovers = lock_wishes = 0;
    test_env.boot_ns = still_boot_ns;
    test_env.pwrite = faulty_pwrite;
    test_env.pread = faulty_pread;
    test_env.datasync = faulty_datasync;
    here.options.commit_rule = rule;
    here.options.store_is_built_in = false;
    here.options.store_is_probed = true;
    here.options.checkpoint.interval_ns = here.options.scrub.interval_ns = 0;
    here.options.fatal = fatal_is_counted;
    here.options.deposed = count_deposal;
    bucket = store_open("");
}

static inline void
start(void)
{
    struct t4_object_ops *ops;

    here.options.store = store_open("fault+");
    ops = (struct t4_object_ops *)object_table(here.options.store,
                                               &(struct t4_store *){NULL});
    timed = *ops;
    ops->put = untimed_put;
    ops->head = untimed_head;
    ops->get = untimed_get;
    ops->list = untimed_list;
    place_open(&here);
}

static inline void
stop(void)
{
    place_close(&here);
    object_close(here.options.store);
}

static inline void
clean_up(unsigned fatals)
{
    if (here.node != NULL)
        stop();
    assert_int_equal(here.fatals, fatals);
    object_close(bucket);
    place_destroy(&here);
}

static inline struct node_status
status_now(void)
{
    struct node_status status;

    node_status(here.node, &status);
    return status;
}

static inline void
put_begin(struct call *c, unsigned key, bool is_durable)
{
    put_prepare(c, key, 10);
    c->request.object_durable = is_durable;
    call_start(&here, c);
}

static inline enum etcd_error
call_end(struct call *c)
{
    AWAIT(call_is_done(c));
    call_wait(c);
    call_free(c);
    return c->request.error;
}

/* True if the node will report a stuck disk, unless the present write or sync returns. */
static inline bool
waits_for_disk(void)
{
    return here.node->limits.disk_wait_ns[DISK_WAITER_LOG] != 0 ||
           here.node->limits.disk_wait_ns[DISK_WAITER_FOLLOWER] != 0;
}

/* --- waits for proof ---------------------------------------------------------------- */

struct proof {
    struct leadership_wait wait;
    _Atomic enum { PENDING, PROVEN, FAILED } outcome;
};

static inline void
proof_done(struct leadership_wait *w, bool proven)
{
    container_of(w, struct proof, wait)->outcome = proven ? PROVEN : FAILED;
}

static inline void
proof_begin(struct proof *p)
{
    *p = (struct proof){.wait.done = proof_done};
    assert_true(node_when_proven(here.node, &p->wait));
}

static inline bool
proof_end(struct proof *p)
{
    AWAIT(p->outcome != PENDING);
    return p->outcome == PROVEN;
}

#endif
