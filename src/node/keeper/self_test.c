/*
 * self_test.c - see self_test.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/sort/sort.h"
#include "format/sst/sst.h"
#include "log/objectlog/newest.h"
#include "node/node_int.h"
#include "node/standby.h"
#include "plugin/object/probe.h"

#define EVERY_NS (6 * MINUTE) /* the costs of an idle cluster depend on it */
#define FOR_GUESTS_NS MINUTE  /* between the runs that tenants and branches ask for */
#define RETRY_NS (5 * SECOND)
#define OVERDUE_NS (3 * EVERY_NS)
/* One failure proves nothing: a leader may have deleted a file since we read the manifest. */
#define FAILURES_IN_A_ROW 2u
#define POLICY(t) OBJECT_RETRY((t)->core->options.lead.timeout_ns)

/* --- the requests ------------------------------------------------------------------- */

static t4_status
get(struct self_test *t, const char *key, uint64_t length, size_t limit,
    struct buffer *out, struct error *error)
{
    t4_status status;

    buffer_clear(out);
    status = object_get(t->store, slice_str(key), 0, length, limit, POLICY(t), out, NULL,
                        error);
    if (status != T4_OK)
        error_wrap(error, "cannot read %s", key);
    return status;
}

static t4_status
undecodable(const char *key, struct error *error)
{
    return error_set(error, T4_E_CORRUPT,
                     "%s is damaged, or a newer version of t4 wrote it", key);
}

static t4_status
read_lock(struct self_test *t, struct lock_object *lock, struct buffer *text,
          struct error *error)
{
    const struct object_version ours = {.cluster_id = t->core->identity.cluster_id,
                                        .lineage = t->core->identity.lineage};
    t4_status status = get(t, LOCK_KEY, T4_TO_THE_END, OBJECT_TEXT_MAX, text, error);

    if (status != T4_OK)
        return status;
    if (lock_decode(buffer_slice(text), lock) != T4_OK)
        return undecodable(LOCK_KEY, error);
    return version_check(LOCK_KEY, VERSION_OF(lock), ours, error);
}

/* An index can be large, so each is read whole only once. */
static t4_status
choose_files(struct self_test *t, const struct checkpoint_run *run, const char *key,
             struct buffer *text, struct error *error)
{
    t4_status status = get(t, key, T4_TO_THE_END, RUN_OBJECT_MAX, text, error);
    const struct run_sst *chosen[2];
    struct run_index index;

    if (status != T4_OK)
        return status;
    if (run_index_decode(buffer_slice(text), &index, error) != T4_OK)
        return undecodable(key, error);
    chosen[0] = chosen[1] = index.sst;
    for (size_t i = 1; i < index.n; i++) {
        if (index.sst[i].index < chosen[0]->index)
            chosen[0] = &index.sst[i];
        if (index.sst[i].info.object_bytes > chosen[1]->info.object_bytes)
            chosen[1] = &index.sst[i];
    }
    memset(t->file, 0, sizeof t->file);
    for (size_t i = 0; i < 2 && index.n > 0; i++)
        sst_key(t->file[i], chosen[i]->info.sha256, chosen[i]->term, chosen[i]->index);
    memcpy(t->run, run->sha256, sizeof t->run);
    run_index_free(&index);
    return T4_OK;
}

static t4_status
sample_checkpoint(struct self_test *t, const struct checkpoint_object *c,
                  struct buffer *text, struct error *error)
{
    const struct checkpoint_run *run = c->run;
    char key[SCRUB_KEY_BYTES];
    t4_status status;

    ASSERT(c->n_runs > 0);
    for (const struct checkpoint_run *r = c->run; r < c->run + c->n_runs; r++)
        if (r->bytes >= run->bytes)
            run = r;
    run_key(key, run->sha256, run->term, run->index);
    status = memcmp(t->run, run->sha256, sizeof t->run) == 0
                 ? get(t, key, 1, 1, text, error)
                 : choose_files(t, run, key, text, error);
    for (size_t i = 0; i < 2 && status == T4_OK && t->file[i][0] != '\0'; i++)
        status = get(t, t->file[i], 1, 1, text, error);
    return status;
}

static t4_status
note_segment(void *found, struct t4_slice key, const struct t4_object_info *info)
{
    uint64_t slot;

    if (info->length > 0 && slot_key_parse(key, &slot))
        slot_key(found, slot);
    return OBJECT_ENOUGH;
}

/* Reads the first segment from `slot` on, or else the one before. */
static t4_status
sample_log(struct self_test *t, uint64_t slot, struct buffer *text, struct error *error)
{
    char after[SLOT_KEY_BYTES] = "", key[SLOT_KEY_BYTES] = "";
    t4_status status;

    if (slot > 0)
        slot_key(after, slot - 1);
    status = object_list(t->store, slice_str("wal/"), slice_str(after), 1, POLICY(t),
                         note_segment, key, error);
    if (status != T4_OK)
        return error_wrap(error, "cannot list wal/"), status;
    if (key[0] != '\0' || slot == 0)
        return key[0] != '\0' ? get(t, key, 1, 1, text, error) : T4_OK;
    status = get(t, after, 1, 1, text, error);
    return status == T4_E_NOTFOUND ? T4_OK : status; /* an archive has replaced it */
}

static t4_status
sample_recovery(struct self_test *t, struct buffer *text, struct error *error)
{
    /* That has a finding of its own, and must not end the test of our store. */
    bool lacks_parent = parent_watch_refresh(&t->parent) == PARENT_UNREADABLE;
    struct manifest_object *m = mem_alloc(sizeof *m);
    t4_status status = get(t, MANIFEST_KEY, T4_TO_THE_END, OBJECT_TEXT_MAX, text, error);

    if (status == T4_OK && manifest_decode(buffer_slice(text), m) != T4_OK)
        status = undecodable(MANIFEST_KEY, error);
    if (status == T4_OK && m->n_checkpoints > 0 && m->newest.n_runs > 0 && !lacks_parent)
        status = sample_checkpoint(t, &m->newest, text, error);
    if (status == T4_OK)
        status = sample_log(t, m->n_checkpoints > 0 ? m->newest.place.next_slot : 0, text,
                            error);
    mem_free(m);
    return status;
}

t4_status
self_test_write(const struct core *c, struct object_store *store, const char *suffix,
                struct object_policy policy, struct error *error)
{
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_IF_ABSENT, .body = slice_str("test")};
    char key[64];
    t4_status status;

    snprintf(key, sizeof key, PROBE_PREFIX "member-%" PRIx64 "%s", c->identity.member_id,
             suffix);
    put.key = slice_str(key);
    policy.is_scratch = true;
    status = object_put(store, &put, &policy, NULL, error);
    if (status == T4_OK || status == T4_E_PRECONDITION) { /* a failed test has left it */
        object_pace(store);
        status = object_remove(store, &put.key, 1, &policy, error);
    }
    if (status != T4_OK)
        error_wrap(error, "cannot write or delete %s", key);
    return status;
}

/* An idle follower writes nothing, so it would first meet a hung disk in a failover. */
static t4_status
write_to_disk(struct self_test *t, struct error *error)
{
    struct env *env = t->core->options.env;
    char *dir = env_path(t->core->data_dir, "tmp");
    struct env_file *file = NULL;
    t4_status status;

    env->mkdir(env->state, dir, NULL);
    status = temporary_open(env, dir, &file, error);
    if (status == T4_OK)
        status = env->pwrite(env->state, file, "test", 4, 0, error);
    if (status == T4_OK)
        status = env->datasync(env->state, file, error);
    if (file != NULL)
        env->close(env->state, file);
    mem_free(dir);
    /* Once a client's write has met the full disk, the alarm NOSPACE says more. */
    if (status == T4_E_NOSPACE &&
        container_of(t, struct node, self_test)->limits.disk_full)
        return T4_OK;
    return status;
}

static t4_status
run_test(struct self_test *t, struct error *error)
{
    const struct node_options *o = &t->core->options;
    struct buffer text = {0};
    struct lock_object lock;
    t4_status status = read_lock(t, &lock, &text, error);
    /* A store that is being moved or was replaced has no leader, and must get no object. */
    bool is_in_use =
        status == T4_OK && (lock.move == MOVE_NONE || lock.move == MOVE_STANDBY);

    if (is_in_use)
        status = sample_recovery(t, &text, error);
    buffer_free(&text);
    if (is_in_use && status == T4_OK)
        status = self_test_write(t->core, t->store, "", *POLICY(t), error);
    if (is_in_use && status == T4_OK && o->standby != NULL)
        status = o->standby->test_primary(o->standby, error);
    t->is_at_disk = status == T4_OK;
    if (status == T4_OK && (status = write_to_disk(t, error)) == T4_OK)
        t->is_at_disk = false;
    return status;
}

/* --- the thread --------------------------------------------------------------------- */

static uint64_t
interval_of(const struct self_test *t)
{
    uint64_t ns = t->core->options.scrub.interval_ns;

    return ns > 0 && ns < EVERY_NS ? ns : EVERY_NS;
}

static bool
blames_objects(const struct error *failure)
{
    return failure->status == T4_E_NOTFOUND || failure->status == T4_E_CORRUPT;
}

static uint64_t
take_turn(void *self_test)
{
    struct self_test *t = self_test;
    struct error error = {0};
    unsigned before, after;
    uint64_t run = ++t->n_runs;

    error.status = run_test(t, &error);
    if (t->core->stopping)
        return UNTIL_WOKEN;
    mutex_lock(&t->lock);
    before = t->n_failures;
    after = t->n_failures = error.status == T4_OK ? 0 : before + 1;
    t->failure = error;
    if (after == 0)
        t->overdue_ns = timer_now_ns() + OVERDUE_NS;
    if (after == 0 || after >= FAILURES_IN_A_ROW) {
        t->judged_run = run;
        condition_broadcast(&t->ended);
    }
    mutex_unlock(&t->lock);
    if (after == FAILURES_IN_A_ROW && blames_objects(&error) && !t->is_at_disk)
        t->suspect_loss(t->arg);
    if (after == FAILURES_IN_A_ROW)
        LOG_WARN("this server fails its self-test, so it may not survive a failure",
                 "reason", error.message, "remedy", "run t4 doctor", NULL);
    else if (after == 0 && before >= FAILURES_IN_A_ROW)
        LOG_INFO("this server passes its self-test again", NULL);
    object_pace(t->store); /* the next run may be due at once */
    return after == 0 ? interval_of(t) : after < FAILURES_IN_A_ROW ? 0 : RETRY_NS;
}

static void
on_first_turn(struct timer *timer)
{
    lazy_wake(&container_of(timer, struct self_test, delay)->thread);
}

void
self_test_init(struct self_test *t)
{
    const struct node_options *o = &t->core->options;

    if (o->store == NULL || o->store_is_built_in || o->guest != NULL)
        return;
    mutex_init(&t->lock);
    condition_init(&t->ended);
    o->watch->self_test = t;
    t->store = object_view(o->store, object_folder(o->store));
    object_cancel_alone(t->store);
    lazy_init(&t->thread);
    lazy_start(&t->thread, "t4-self-test", take_turn, t);
    timer_init(&t->delay, on_first_turn);
    t->parent = (struct parent_watch){.core = t->core,
                                      .store = t->store,
                                      .suspect_loss = t->suspect_loss,
                                      .arg = t->arg};
    parent_watch_init(&t->parent);
}

void
node_self_test_begin(struct node *n)
{
    struct self_test *t = &n->self_test;

    if (t->store == NULL)
        return;
    mutex_lock(&t->lock);
    t->overdue_ns = timer_now_ns() + OVERDUE_NS;
    mutex_unlock(&t->lock);
    timer_set(&t->delay, interval_of(t));
    parent_watch_begin(&t->parent);
}

void
self_test_stop(struct self_test *t)
{
    if (t->store == NULL)
        return;
    object_cancel(t->store);
    lazy_stop(&t->thread);
    parent_watch_stop(&t->parent);
}

void
self_test_free(struct self_test *t)
{
    if (t->store == NULL)
        return;
    timer_destroy(&t->delay);
    lazy_destroy(&t->thread);
    parent_watch_free(&t->parent);
    object_close(t->store);
    condition_destroy(&t->ended);
    mutex_destroy(&t->lock);
}

/* --- its result --------------------------------------------------------------------- */

uint64_t
node_self_test_ask(struct node *n)
{
    struct self_test *t = n->core.options.watch->self_test;
    uint64_t now = core_now(&n->core), run;
    bool is_guest = t != &n->self_test, is_new;

    if (t == NULL)
        return 0;
    mutex_lock(&t->lock);
    is_new = !is_guest || now >= t->guests_wait_until_ns;
    run = is_new ? t->n_runs + 1 : t->guests_run;
    if (is_guest && is_new) {
        t->guests_wait_until_ns = now + FOR_GUESTS_NS;
        t->guests_run = run;
    }
    mutex_unlock(&t->lock);
    if (is_new)
        lazy_wake(&t->thread);
    return run;
}

bool
node_self_test_await(struct node *n, uint64_t run, uint64_t until_ns)
{
    struct self_test *t = n->core.options.watch->self_test;
    uint64_t now;
    bool has_verdict;

    ASSERT(run > 0 && t != NULL);
    mutex_lock(&t->lock);
    while (t->judged_run < run && (now = core_now(t->core)) < until_ns)
        condition_wait_for(&t->ended, &t->lock, until_ns - now);
    has_verdict = t->judged_run >= run || t->n_failures >= FAILURES_IN_A_ROW;
    mutex_unlock(&t->lock);
    return has_verdict;
}

void
node_self_test_note_peer(struct node *n, const char *name)
{
    struct self_test *t = &n->self_test;

    ASSERT(t->store != NULL);
    mutex_lock(&t->lock);
    snprintf(t->peer, sizeof t->peer, "%s", name != NULL ? name : "");
    mutex_unlock(&t->lock);
}

bool
node_self_test_fails(struct node *n, struct self_test_view *out)
{
    struct self_test *t = n->core.options.watch->self_test;
    char why[sizeof out->why - 64];

    *out = (struct self_test_view){0};
    if (t == NULL)
        return false;
    mutex_lock(&t->lock);
    if (t->n_failures >= FAILURES_IN_A_ROW) {
        out->blames = t->is_at_disk                 ? BLAMES_DISK
                      : blames_objects(&t->failure) ? BLAMES_OBJECTS
                                                    : BLAMES_STORE;
        snprintf(out->why, sizeof out->why, "%.500s", t->failure.message);
    } else if (t->overdue_ns != 0 && timer_now_ns() > t->overdue_ns) {
        out->blames = t->is_at_disk ? BLAMES_DISK : BLAMES_STORE;
        snprintf(out->why, sizeof out->why, "the self-test does not finish");
    } else if (t->peer[0] != '\0') {
        out->blames = BLAMES_PEER;
        snprintf(out->why, sizeof out->why,
                 "new connections between this server and %s fail", t->peer);
    }
    mutex_unlock(&t->lock);
    /* A follower reads that list far more often than it runs the test. */
    if (out->why[0] == '\0' && t->core->member != NULL && !t->core->leading &&
        leadership_follower_fails(t->core->leadership, why, sizeof why))
        snprintf(out->why, sizeof out->why,
                 "this server cannot refresh the list of servers: %s", why);
    if (out->why[0] != '\0' && t != &n->self_test)
        snprintf(out->why, sizeof out->why, "this server fails its self-test");
    return out->why[0] != '\0';
}
