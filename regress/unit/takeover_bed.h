/*
 * takeover_bed.h - servers without a node, for takeover_test.c: each is a leadership, a log on a
 * simulated disk, and a state that has one letter per entry.  They share a store in memory.
 *
 * The test's thread does the store thread's work, and pauses only move a simulated clock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TAKEOVER_BED_H
#define TAKEOVER_BED_H

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "log/leadership/leadership_int.h"
#include "plugin/object/object_int.h"
#include "simdisk.h"

#define OK(call) assert_int_equal(call, T4_OK)
#define IGNORED (&(struct error){0})
#define CLUSTER 7

/* In `text`, ^ is a reset entry, and @ a restore in place. */
struct state {
    char text[32];
    int64_t revision, jumped_to;
    uint64_t time_ms, generation;
    struct era_list eras;
    uint64_t base_term; /* not 0: this engine is still being filled from a checkpoint */
    int failures;       /* this checkpoint is damaged for so many more tries */
};
static const struct state empty_state = {.revision = 1, .generation = 1};

struct directory {
    struct simdisk *disk;
    struct state engine;
    struct era_list saved_eras;
    uint64_t incarnation, lineage, generation;
    uint32_t format; /* 0: it is new */
};

struct server {
    struct directory dir, snapshot;
    struct env env;
    struct object_store *store;
    struct leadership *l;
    struct wal *wal;
    struct metrics metrics;
    struct leadership_acquired acquired;
    struct error error;
    uint64_t applied, rebased_at, until_ns;
    char notes[64]; /* about this start */
};

struct bucket {
    struct object {
        char key[96];
        struct buffer body;
        uint64_t version, modified_ns;
    } at[48]; /* sorted; a version of 0 marks the end */
};

static struct {
    struct server server[4];
    struct bucket bucket, backup; /* requests never overlap */
    struct state checkpoint[4];
    unsigned n_checkpoints, format;
    int64_t issued; /* the highest revision that any server has written */
    _Atomic uint64_t now_ns, serial;
} world;

static struct server *_Atomic acting;
static _Thread_local bool is_test_thread, was_refused;

/* The test defines these.  A request is named like "put:leader-lock" or "get:slot3". */
static t4_status before_request(const char *name);
static void after_pause(void);
static void before_storing(const struct t4_put *put);

/* --- time, chance and disks --------------------------------------------------------- */

static _Thread_local struct timespec last_reading;

/* A wait's length follows from the reading that gave its deadline, whatever stalls come between. */
int
clock_gettime(clockid_t clock, struct timespec *now)
{
    int result = (int)syscall(SYS_clock_gettime, clock, now);

    if (clock == CLOCK_MONOTONIC)
        last_reading = *now;
    return result;
}

/* This too replaces the C library's function.  Only waits for another thread take real time. */
int
pthread_cond_timedwait(pthread_cond_t *c, pthread_mutex_t *m,
                       const struct timespec *until)
{
    struct server *s = is_test_thread || was_refused ? acting : NULL;
    bool is_pause = s != NULL && c == &s->l->wake.c;
    struct timespec now = last_reading;
    int64_t ms;

    if (s == NULL || (is_pause && s->l->sleeping))
        return pthread_cond_clockwait(c, m, CLOCK_MONOTONIC, until);
    ms = (until->tv_sec - now.tv_sec) * 1000 + (until->tv_nsec - now.tv_nsec) / 1000000;
    world.now_ns += (uint64_t)(ms > 0 ? ms : 1) * MILLISECOND;
    was_refused = false;
    if (is_pause && world.now_ns > s->until_ns) {
        s->l->stopping = s->l->finish = true;
    } else if (is_pause) {
        pthread_mutex_unlock(m);
        after_pause();
        pthread_mutex_lock(m);
    }
    return ETIMEDOUT;
}

static uint64_t
read_clock(void *unused)
{
    return (void)unused, world.now_ns;
}

static void
fill_uniquely(void *unused, void *out, size_t n)
{
    uint64_t bits = ++world.serial * 0x9e3779b97f4a7c15u;

    (void)unused;
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)(bits >> i % 8 * 8);
}

struct names {
    char at[16][48];
    size_t n;
};

static void
note_name(void *arg, const char *name)
{
    struct names *names = arg;

    snprintf(names->at[names->n++], sizeof names->at[0], "%s", name);
}

/* The simulated disk would leave a folder's files behind. */
static t4_status
rename_with_files(void *disk, const char *from, const char *to, struct error *error)
{
    struct names names = {0};
    char old[128], new[128];
    t4_status status;

    simdisk_env(disk)->list(disk, from, note_name, &names, NULL);
    status = simdisk_env(disk)->rename(disk, from, to, error);
    for (size_t i = 0; i < names.n; i++) {
        snprintf(old, sizeof old, "%s/%s", from, names.at[i]);
        snprintf(new, sizeof new, "%s/%s", to, names.at[i]);
        OK(simdisk_env(disk)->rename(disk, old, new, error));
    }
    return status;
}

/* --- the store ---------------------------------------------------------------------- */

/* These replace ahead.c, whose threads would reorder the requests. */
/* clang-format off */
void ahead_init(struct ahead *a) { (void)a; }
void ahead_free(struct object_store *s) { (void)s; }
void object_ahead_end(struct object_store *s) { (void)s; }
void object_ahead(struct object_store *s, struct t4_slice key, size_t n) { (void)s, (void)key, (void)n; }
bool ahead_take(struct object_store *s, struct t4_slice key, size_t n, struct buffer *out,
                struct t4_object_info *i) { return (void)s, (void)key, (void)n, (void)out, (void)i, false; }
/* clang-format on */

static struct object *
find(struct bucket *b, struct t4_slice key)
{
    for (struct object *o = b->at; o->version != 0; o++)
        if (slice_equal(slice_str(o->key), key))
            return o;
    return NULL;
}

static void
drop(struct bucket *b, struct object *o)
{
    buffer_free(&o->body);
    memmove(o, o + 1, (size_t)((char *)(b + 1) - (char *)(o + 1)));
}

static struct object *
keep(struct bucket *b, struct t4_slice key, struct t4_slice body)
{
    struct object *o = find(b, key), new = {.version = ++world.serial};

    snprintf(new.key, sizeof new.key, "%.*s", (int)key.len, (const char *)key.data);
    buffer_append_slice(&new.body, body);
    new.modified_ns = world.now_ns;
    if (o != NULL)
        drop(b, o);
    CHECK(b->at[sizeof b->at / sizeof *o - 2].version == 0);
    for (o = b->at; o->version != 0 && strcmp(o->key, new.key) < 0;)
        o++;
    memmove(o + 1, o, (size_t)((char *)(b + 1) - (char *)(o + 1)));
    *o = new;
    return o;
}

static void
copy_bucket(struct bucket *to, const struct bucket *from)
{
    for (struct object *o = to->at; o->version != 0; o++)
        buffer_free(&o->body);
    *to = *from;
    for (size_t i = 0; to->at[i].version != 0; i++) {
        to->at[i].body = (struct buffer){0};
        buffer_append_slice(&to->at[i].body, buffer_slice(&from->at[i].body));
    }
}

static t4_status
ask(const char *verb, struct t4_slice key)
{
    char name[128];
    uint64_t slot;
    t4_status status;

    if (slot_key_parse(key, &slot))
        snprintf(name, sizeof name, "%s:slot%u", verb, (unsigned)slot);
    else
        snprintf(name, sizeof name, "%s:%.*s", verb, (int)key.len,
                 (const char *)key.data);
    status = before_request(name);
    was_refused = status != T4_OK && status != T4_E_CANCELLED;
    return status;
}

static t4_status
describe(const struct object *o, struct t4_object_info *info)
{
    if (o == NULL)
        return T4_E_NOTFOUND;
    info->tag_length = (uint32_t)sprintf(info->tag, "%u", (unsigned)o->version);
    info->length = o->body.len;
    info->modified_ms = (int64_t)(o->modified_ns / MILLISECOND);
    info->date_ms = (int64_t)(world.now_ns / MILLISECOND);
    return T4_OK;
}

static t4_status
store_put(struct t4_store *s, struct t4_call *c, const struct t4_put *put,
          struct t4_object_info *info)
{
    t4_status status = ((void)s, (void)c, ask("put", put->key));
    bool exists = describe(find(&world.bucket, put->key), info) == T4_OK;

    if (status != T4_OK)
        return status;
    if (put->condition == T4_PUT_IF_MATCH
            ? !exists || !slice_equal(put->if_match, slice_str(info->tag))
            : exists && put->condition == T4_PUT_IF_ABSENT)
        return T4_E_PRECONDITION;
    before_storing(put);
    return describe(keep(&world.bucket, put->key, put->body), info);
}

static t4_status
store_head(struct t4_store *s, struct t4_call *c, struct t4_slice key,
           struct t4_object_info *info)
{
    t4_status status = ((void)s, (void)c, ask("get", key));

    return status == T4_OK ? describe(find(&world.bucket, key), info) : status;
}

static t4_status
store_get(struct t4_store *s, struct t4_call *c, struct t4_slice key, uint64_t offset,
          uint64_t length, t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    t4_status status = store_head(s, c, key, info);

    CHECK(offset == 0 && length == T4_TO_THE_END);
    return status == T4_OK ? sink(arg, buffer_slice(&find(&world.bucket, key)->body))
                           : status;
}

static t4_status
store_list(struct t4_store *s, struct t4_call *c, struct t4_slice prefix,
           struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    t4_status status = ((void)s, (void)c, (void)max, ask("list", prefix));

    for (struct object *o = world.bucket.at; status == T4_OK && o->version != 0; o++) {
        struct t4_slice key = slice_str(o->key);

        if (slice_has_prefix(key, prefix) && slice_compare(key, after) > 0 &&
            ask("show", key) == T4_OK)
            status = fn(arg, key, &(struct t4_object_info){0});
    }
    return status;
}

static struct object_store *
open_bucket(struct env *env, const char *url)
{
    struct object_store *s = object_new(env);

    s->layers[s->n_layers++] = (struct layer){"memory", .ops = {.put = store_put,
                                                                .get = store_get,
                                                                .head = store_head,
                                                                .list = store_list}};
    s->caps = T4_OBJECT_IF_ABSENT | T4_OBJECT_IF_MATCH;
    s->url = mem_strdup(url);
    return s;
}

/* --- what a node would do ----------------------------------------------------------- */

static int64_t
compacted_by(struct byte_reader r)
{
    struct mutation m = {0};

    while (!slice_equal(m.key, slice_str(COMPACTED_KEY)))
        assert_true(entry_next(&r, &m));
    r = reader_of(m.value);
    return (int64_t)reader_varint(&r);
}

static t4_status
apply_entry(void *state, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct state *t = state;
    struct entry e;

    (void)error;
    assert_true(entry_decode_head(&r, &e) && index == strlen(t->text) + 1);
    assert_true(e.time_ms >= t->time_ms && e.revision > t->revision);
    t->text[index - 1] = e.kind == ENTRY_RESET ? '^' : (char)bytes.data[bytes.len - 1];
    if (e.kind == ENTRY_RESET) {
        assert_int_equal(e.reset.base_revision, t->revision);
        assert_int_equal(e.origin.via != VIA_NONE, world.format >= DATA_FORMAT_ORIGINS);
        assert_true(e.reset.generation > 1 && e.reset.generation >= t->generation);
        assert_true(e.compact_revision == e.revision && compacted_by(r) == e.revision);
        t->generation = e.reset.generation;
        t->jumped_to = e.revision;
    }
    t->revision = e.revision;
    t->time_ms = e.time_ms;
    eras_of_entry(&r, &t->eras);
    return T4_OK;
}

static struct state
state_at(const struct server *s, uint64_t index)
{
    struct state t = s->dir.engine;

    if (!simdisk_crashed(s->dir.disk))
        OK(wal_replay(s->wal, strlen(t.text), index, apply_entry, &t, IGNORED));
    return t;
}

static void
on_read_eras(void *server, struct era_list *out)
{
    struct server *s = server;

    *out = state_at(s, s->applied).eras;
    if (out->n == 0)
        *out = s->dir.saved_eras;
}

static t4_status
on_raise_format(void *server, uint32_t format, struct error *error)
{
    struct directory *d = &((struct server *)server)->dir;

    d->format = format > d->format ? format : d->format;
    return (void)error, T4_OK;
}

static t4_status
on_rebase(void *server, const struct checkpoint_object *c, bool keeps_old,
          struct error *error)
{
    struct state *t = world.checkpoint;
    struct server *s = server;

    while (t->time_ms != c->time_ms || t->revision != c->revision)
        assert_true(++t < world.checkpoint + world.n_checkpoints);
    if (t->failures > 0 && t->failures--)
        return error_set(error, T4_E_CORRUPT, "checkpoint %s is damaged", t->text);
    if (keeps_old)
        strcat(s->notes, " keeps-engine");
    s->dir.engine = *t;
    s->dir.engine.base_term = c->term;
    s->dir.saved_eras = t->eras;
    s->applied = s->rebased_at = c->index;
    return T4_OK;
}

static t4_status
on_followed(void *server, const struct leadership_acquired *a, uint64_t covered,
            struct error *error)
{
    struct server *s = server;

    s->acquired = *a;
    leadership_set_applied(s->l, s->applied = a->object_frontier);
    return (void)covered, (void)error, T4_OK;
}

static void
on_attached(void *server, const struct leadership_acquired *a)
{
    struct server *s = server;

    s->acquired = *a;
    s->error.status = T4_OK;
    leadership_abandon(s->l, false);
}

/* clang-format off */
static void on_end(void *s, const struct error *why) { ((struct server *)s)->error = *why; }
static void on_event(void *s) { (void)s; }
static uint64_t on_now_ms(void *s) { return (void)s, 1; } /* a clock that is behind the log */
static void on_uploaded(void *s, uint64_t i, int64_t r, int64_t c) { (void)s, (void)i, (void)r, (void)c; }
static void on_accepted(void *s, uint64_t i, int64_t c, uint64_t n, const struct chain_floor *p)
    { (void)s, (void)i, (void)c, (void)n, (void)p; }
/* A voter's store thread calls this before it asks the store, so its pauses are simulated too. */
static void on_voter_eras(void *s, struct era_list *out) { is_test_thread = true; on_read_eras(s, out); }
/* clang-format on */

static void
kill_server(struct server *s)
{
    leadership_free(s->l);
    wal_close(s->wal);
    object_close(s->store);
    s->l = NULL, s->wal = NULL, s->store = NULL;
    assert_int_equal(s->dir.disk != NULL ? simdisk_open_files(s->dir.disk) : 0, 0);
}

static void
copy_directory(struct directory *to, const struct directory *from)
{
    simdisk_free(to->disk);
    *to = *from;
    to->disk = from->disk != NULL ? simdisk_kill(from->disk) : NULL;
}

static bool
has(const char *words, const char *word)
{
    return strstr(words, word) != NULL;
}

/* Follows node/evaluation/recover.c. */
static t4_status
open_log(struct server *s, const char *flags)
{
    bool is_sync = leadership_last_rule(s->l) == RULE_OBJECT, is_short = false, keeps;
    struct wal_options o = {&s->env,
                            "/d/wal",
                            CLUSTER,
                            s->dir.lineage,
                            65536,
                            .cuts_damaged_tail = true,
                            .is_only_copy = s->l->options.rule == RULE_LOCAL};
    struct state *engine = &s->dir.engine;
    struct wal_recovered r;
    uint64_t flushed;
    char *folder;
    t4_status status;

    for (int i = 0; i < 3; i++) {
        flushed = strlen(engine->text);
        o.begins_anywhere = flushed == 0;
        status = wal_open(&o, flushed, NULL, NULL, &s->wal, &r, &s->error);
        if (status == T4_OK)
            status = leadership_check_log(s->l, s->wal, flushed, &s->error);
        if (status == T4_OK ? r.last_index >= flushed : status != T4_E_CORRUPT)
            break;
        wal_close(s->wal);
        s->wal = NULL;
        keeps = false;
        if (status == T4_OK) {
            is_short |= engine->base_term == 0;
        } else {
            status = leadership_heal_log(s->l, &o, flushed, &keeps, &folder, &s->error);
            mem_free(folder);
            if (status != T4_OK)
                break;
            strcat(s->notes, keeps ? " mended" : " replaced");
        }
        if (!keeps)
            *engine = empty_state;
    }
    if (status != T4_OK)
        return status;
    if (r.damaged) {
        OK(wal_save_tail(s->wal, "/d", &folder, IGNORED));
        mem_free(folder);
    }
    s->applied =
        is_sync && r.object_frontier < r.last_index ? r.object_frontier : r.last_index;
    if (s->applied < flushed || r.begins > 0 || has(flags, "discard") ||
        has(s->notes, "late"))
        s->applied = flushed;
    leadership_need_base(s->l, r.begins);
    if (engine->base_term != 0)
        leadership_set_base(s->l, &(struct checkpoint_object){.term = engine->base_term,
                                                              .index = flushed});
    leadership_set_applied(s->l, s->applied);
    if (has(flags, "member") && r.generation > s->l->ids.generation)
        s->l->ids.generation = r.generation;
    leadership_set_log(s->l, s->wal, &r,
                       !is_short && !r.damaged && (is_sync || !r.may_be_short));
    return T4_OK;
}

static t4_status
boot(struct server *s, const char *flags)
{
    struct directory *d = &s->dir;
    struct leadership_ids ids = {0};
    bool is_host = has(flags, "host"), is_built_in = has(flags, "built-in");
    char address[ADDRESS_BYTES];
    t4_status status = T4_OK;

    snprintf(address, sizeof address, "server-%c%s", (int)('A' + (s - world.server)),
             is_host ? HOSTED_SUFFIX : "");
    s->env = *simdisk_env(d->disk);
    s->env.boot_ns = s->env.wall_ns = read_clock;
    s->env.random = fill_uniquely;
    s->env.rename = rename_with_files;
    s->store =
        open_bucket(&s->env, has(flags, "elsewhere") ? "memory://2" : "memory://1");
    OK(leadership_new(
        &(struct leadership_options){
            &s->env,
            s->store,
            "/d",
            has(flags, "command") ? TEMPORARY_HOLDER : address,
            has(flags, "local") || is_built_in ? RULE_LOCAL : RULE_OBJECT,
            d->incarnation,
            .set = {.window = 1,
                    .segment_bytes = 1 << 20,
                    .lease_ns = 6 * SECOND,
                    .take_over_now = has(flags, "now"),
                    .accept_loss = has(flags, "accept"),
                    .discard_divergent_tail = has(flags, "discard")},
            .returns = has(flags, "returns") || has(flags, "yields") || is_host,
            .yields = has(flags, "yields") || is_host,
            .built_in = is_built_in,
            .wants_majority = has(flags, "votes"),
            .follow_ns = has(flags, "standby") ? 10 * SECOND : 0,
            .metrics = &s->metrics,
            .arg = s,
            .now_ms = on_now_ms,
            .raise_format = on_raise_format,
            .read_eras = has(flags, "votes") ? on_voter_eras : on_read_eras,
            .rebase = on_rebase,
            .followed = on_followed,
            .uploaded = on_uploaded,
            .accepted = on_accepted,
            .attached = on_attached,
            .diverged = on_end,
            .failed = on_end,
            .deposed = on_end,
            .hand_over = is_host ? on_event : NULL,
            .vacant = has(flags, "library") ? NULL : on_event},
        &s->l, &s->error));
    s->l->probed = true; /* the probe and the check of our slots would run beside us */
    s->l->own_check.store = object_view(s->store, object_folder(s->store));
    if (has(flags, "discard") || has(s->notes, "late"))
        d->engine = empty_state;
    if (d->format == 0 &&
        (status = leadership_identify(s->l, &ids, &s->error)) == T4_OK) {
        d->lineage = ids.found ? ids.lineage : ++world.serial;
        d->generation = ids.found ? ids.generation : 1;
        d->format = ids.found ? ids.data_format : world.format;
    }
    ids = (struct leadership_ids){true, CLUSTER, d->lineage, d->generation,
                                  .data_format =
                                      has(flags, "raise") ? world.format : d->format};
    leadership_set_ids(s->l, &ids, d->incarnation);
    return status == T4_OK ? open_log(s, flags) : status;
}

static t4_status
append_entry(void *server, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct server *s = server;
    struct byte_reader r = reader_of(bytes);
    struct wal_group group = {0};
    struct entry e;

    assert_true(entry_decode_head(&r, &e));
    world.issued = e.revision > world.issued ? e.revision : world.issued;
    wal_group_add(&group, index, e.revision, bytes);
    OK(wal_reserve(s->wal, group.frames.len, true));
    OK(wal_write(s->wal, &group, error));
    wal_group_free(&group);
    return wal_sync(s->wal, NULL, error);
}

static uint64_t
log_end(const struct server *s)
{
    uint64_t last = wal_last_index(s->wal), flushed = strlen(s->dir.engine.text);

    return last > flushed ? last : flushed;
}

/* The entry ends with "entry " and its letter.  Its eras follow node/core/eras.c. */
static void
write_entry(struct server *s, char letter)
{
    struct state t = state_at(s, log_end(s));
    struct entry e = {log_end(s) + 1, s->acquired.term, t.revision + 1, ++world.serial,
                      .kind = ENTRY_NORMAL};
    struct new_era era = {&t.eras, ERA_ADOPTION, .after_term = t.eras.term};
    bool has_eras = s->dir.format >= DATA_FORMAT_ERAS && t.eras.term != e.term;
    struct buffer bytes = {0};
    char value[8];

    fill_uniquely(NULL, era.id, sizeof era.id);
    if (has_eras && t.eras.n == 0)
        eras_found(&t.eras, CLUSTER, s->dir.lineage, e.revision, e.time_ms);
    else if (has_eras && t.eras.writer != s->dir.incarnation && !s->l->is_clustered)
        eras_begin_with(&era, &e);
    t.eras.term = e.term;
    t.eras.writer = s->dir.incarnation;
    e.mutations = 1 + has_eras;
    if (s->dir.format >= DATA_FORMAT_ORIGINS)
        e.origin = origin_of_task("test");
    entry_encode_head(&bytes, &e);
    if (has_eras)
        eras_add_to_entry(&bytes, &t.eras);
    sprintf(value, "entry %c", letter);
    entry_add(&bytes, &(struct mutation){SPACE_SYSTEM, 0, slice_str("k"),
                                         slice_str(value), .lease = 0});
    OK(append_entry(s, e.index, buffer_slice(&bytes), IGNORED));
    buffer_free(&bytes);
    s->l->synced = e.index;
    if (s->l->options.rule == RULE_LOCAL)
        s->applied = e.index;
}

#endif
