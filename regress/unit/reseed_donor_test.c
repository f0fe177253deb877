/*
 * reseed_donor_test.c - the steps of a re-seed on a stopped directory, for each state of the
 * directory, of the target and of the previous store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/env/file.h"
#include "engine_bed.h"
#include "format/epoch.h"
#include "format/servers.h"
#include "format/text.h"
#include "format/transit.h"
#include "holdings.h"
#include "include/t4.h"
#include "recover/reseed/donor_int.h"
#include "verify_bed.h"

#define PATH_BYTES (SCRATCH_ROOM + 64)
#define FOR_EACH_ROW(row, table)                                                         \
    for (__typeof__(&table[0]) row = table; row < (&table)[1]; row++)
#define EXPECT(row, table, condition)                                                    \
    if (!(condition))                                                                    \
    fail_msg("row %d: %s; %s", (int)(row - table), #condition, error.message)
#define ASK(url, name, ...)                                                              \
    ask(url, (T4__V1__ReseedRequest){.step = STEP(name), __VA_ARGS__})
#define EXAMINE(url) ASK(url, EXAMINE, .term = 0)

static char folder[SCRATCH_ROOM], data[PATH_BYTES], old[PATH_BYTES], new[PATH_BYTES];
static const char *engine;
static bool as_primary;
static T4__V1__ReseedResponse *r; /* to the last step */
static struct error error;
static struct stock at; /* only `store` is used */
static struct lock_object lock, last_lock;
static struct manifest_object last_manifest;

/* --- the directory and its donor ---------------------------------------------------- */

static void
shell(const char *script)
{
    char line[1024];

    snprintf(line, sizeof line, "set -e; cd '%s'; %s", folder, script);
    assert_int_equal(system(line), 0);
}

/* Puts one key n times, and returns its version. */
static int64_t
serve(const char *dir, const char *url, const char *format, unsigned n, size_t bytes)
{
    static char value[1 << 20] = "precious";
    /* Any other read fails if the store's thread stalls for 5 s. */
    const t4_read_options local = {.size = sizeof local, .flags = T4_SERIALIZABLE};
    t4_options *o = t4_options_new();
    t4_error why = {0};
    int64_t version;
    t4_db *db;
    t4_kv *kv;

    t4_options_set(o, "object_store", url);
    t4_options_set(o, "storage_engine", engine);
    t4_options_set(o, "data_format", format);
    t4_options_set(o, "reserve_size", "0");
    if (t4_open(dir, o, &db, &why) != T4_OK)
        fail_msg("%s", why.message);
    while (n-- > 0)
        assert_int_equal(
            t4_put(db, t4_text("key"), t4_bytes(value, bytes), NULL, NULL, NULL), T4_OK);
    assert_int_equal(t4_get(db, t4_text("key"), &local, &kv, NULL), T4_OK);
    version = kv->version;
    t4_free(kv);
    assert_int_equal(t4_close(db), T4_OK);
    t4_options_free(o);
    return version;
}

/* As in the command, the donor first examines its own database. */
static t4_status
ask(const char *url, T4__V1__ReseedRequest q)
{
    T4__V1__ReseedRequest own = T4__V1__RESEED_REQUEST__INIT;
    struct backends_options stores = {0};
    struct backends backends = {0};
    struct buffer out = {0};
    const long held = holdings();
    struct settings set;
    struct donor *d;
    t4_status status;

    settings_default(&set);
    set.place.object_store = url;
    set.place.storage_engine = engine;
    assert_null(backends_options_make(&set, &stores, &(const char *){NULL}));
    assert_int_equal(backends_load_engine(&backends, &stores, &error), T4_OK);
    assert_int_equal(
        donor_open(&(struct donor_options){&set, &stores, &backends, .data_dir = data,
                                           .is_primary = as_primary},
                   &d, &error),
        T4_OK);
    q.to = q.to != NULL ? q.to : own.to;
    q.name = q.name != NULL ? q.name : own.name;
    if (q.name[0] != '\0')
        donor_step(d, &own, &out, &error);
    buffer_clear(&out);
    status = donor_step(d, &q, &out, &error);
    t4__v1__reseed_response__free_unpacked(r, NULL);
    r = t4__v1__reseed_response__unpack(NULL, out.len, out.data);
    buffer_free(&out);
    donor_close(d);
    backends_close(&backends);
    backends_options_free(&stores);
    assert_true(holds_at_most(held));
    return status;
}

static t4_status
seed(const char *url)
{
    assert_int_equal(EXAMINE(url), T4_OK);
    return ASK(url, SEED, .term = r->term, .last_index = r->last_index,
               .jump_above = r->revision);
}

/* --- stores ------------------------------------------------------------------------- */

static void
look_at(const char *url)
{
    object_close(at.store);
    assert_int_equal(
        object_open(url, &(struct object_options){.env = env_posix()}, &at.store, &error),
        T4_OK);
}

static struct t4_slice
get(const char *key)
{
    static char text[OBJECT_TEXT_MAX];
    struct buffer b = {0};
    size_t n = object_get(at.store, slice_str(key), 0, T4_TO_THE_END, sizeof text, 0, &b,
                          NULL, NULL) == T4_OK
                   ? b.len
                   : 0;

    if (n > 0)
        memcpy(text, b.data, n);
    buffer_free(&b);
    return slice_of(text, n);
}

static bool
read_lock(void)
{
    return lock_decode(get(LOCK_KEY), &lock) == T4_OK;
}

static void
put(const char *key, struct buffer *body)
{
    stock_put(&at, key, buffer_slice(body));
    buffer_free(body);
}

static void
remove_all(void)
{
    struct buffer keys = {0};

    stock_keys(&at, &keys);
    for (size_t i = 0; i < keys.len; i += strlen((char *)keys.data + i) + 1)
        stock_remove(&at, (char *)keys.data + i);
    buffer_free(&keys);
}

/* The numbers are added to those of the store as its server has left it. */
struct remains {
    const char
        *has; /* [c]luster, [l]ock, [m]anifest, a [s]egment, a [b]ranch's cluster */
    const char *junk, *moved;
    uint64_t cluster_id, lineage, epoch, term, index;
    int64_t lock_counter, manifest_counter;
    enum move_state move;
    bool has_no_writer;
};

static void
leave(const struct remains *x)
{
    struct cluster_object c = {last_lock.cluster_id + x->cluster_id,
                               last_lock.lineage + x->lineage, WINDOW_MAX};
    struct manifest_object m = last_manifest;
    struct lock_object l = last_lock;
    struct buffer b = {0};
    char key[SLOT_KEY_BYTES];

    remove_all();
    l.cluster_id = m.cluster_id = c.cluster_id;
    l.lineage = m.lineage = c.lineage;
    l.counter += (uint64_t)x->lock_counter + epoch_start(x->epoch);
    m.counter += (uint64_t)x->manifest_counter;
    if ((l.move = x->move) != MOVE_NONE)
        strcpy(l.moved, x->moved != NULL ? x->moved : "x");
    slot_key(key, epoch_start(x->epoch) + 1);
    for (const char *p = x->has; *p != '\0'; p++) {
        if (*p == 'l')
            lock_encode(&b, &l);
        else if (*p == 'm')
            manifest_encode(&b, &m);
        else if (*p == 's')
            segment_encode(&b,
                           &(struct segment){c.cluster_id, c.lineage, 1, l.term + x->term,
                                             !x->has_no_writer, .rule = RULE_OBJECT,
                                             .first_index = 1,
                                             .last_index = l.released_index + x->index,
                                             .raw_bytes = 1, .payload = slice_str("x")});
        else
            cluster_encode(&b, &c);
        put(*p == 'l'   ? LOCK_KEY
            : *p == 'm' ? MANIFEST_KEY
            : *p == 's' ? key
            : *p == 'c' ? CLUSTER_KEY
                        : "branches/0000000000000000-0000000000000005/cluster",
            &b);
    }
    if (x->junk != NULL)
        stock_put(&at, x->junk, slice_str("junk"));
}

static int
set_up(void **state)
{
    scratch_make_in_memory(folder, sizeof folder, "t4-reseed");
    snprintf(data, sizeof data, "%s/data", folder);
    snprintf(old, sizeof old, "file://%s/old", folder);
    snprintf(new, sizeof new, "file://%s/new", folder);
    as_primary = false;
    engine = *state != NULL ? "memory" : "lmdb";
    serve(data, old, *state != NULL ? *state : "6", 3, 1);
    look_at(old);
    assert_int_equal(lock_decode(get(LOCK_KEY), &last_lock), T4_OK);
    return manifest_decode(get(MANIFEST_KEY), &last_manifest);
}

static int
tear_down(void **state)
{
    (void)state;
    object_close(at.store);
    t4__v1__reseed_response__free_unpacked(r, NULL);
    at.store = NULL;
    r = NULL;
    scratch_remove(folder);
    return 0;
}

/* --- the cases ---------------------------------------------------------------------- */

static void
only_a_lost_store_is_filled_and_above_all_its_remains(void **state)
{
    enum verdict { FREE, HAS_MORE, STORED, TAKEN };
    static const struct {
        struct remains remains;
        enum verdict verdict;
        bool is_elsewhere;
        uint64_t epoch; /* not 0: the test seeds it, and expects a higher one */
    } rows[] = {
        {{.has = "clm"}, .verdict = STORED},
        {{"l", .move = MOVE_PROMOTED}, .verdict = STORED},
        {{"l", .move = MOVE_PROMOTED, .cluster_id = 1}, .verdict = TAKEN},
        {{"clm", .lock_counter = -1}, .verdict = TAKEN},
        {{"clm", .manifest_counter = -1}, .verdict = TAKEN},
        {{"clm", .move = MOVE_DONE}, .verdict = TAKEN},
        {{"lm", .lineage = 1}, .verdict = TAKEN},
        {{"c", .cluster_id = 1}, .verdict = TAKEN},
        {{.has = "m"}, .verdict = TAKEN},
        {{"cl", .junk = MANIFEST_KEY}, .verdict = TAKEN},
        {{"c", .junk = MANIFEST_KEY}, .verdict = TAKEN},
        {{"cm", .junk = LOCK_KEY}, .verdict = TAKEN},
        {{"s", .cluster_id = 1}, .verdict = TAKEN},
        {{"s", .index = 1}, .verdict = HAS_MORE},
        {{"s", .term = 1}, .verdict = HAS_MORE},
        {{"s", .index = 1, .has_no_writer = true}, .verdict = FREE},
        {{"", .junk = "wal/00000000000000000001"}, .verdict = FREE},
        {{"s", .epoch = 9000}, .epoch = 9000},
        {{"s", .epoch = 1000000}, .epoch = 1000000}, /* ahead of the clock */
        {{"", .junk = "probe/reseed-0001000000"}, .epoch = 1000000},
        {{"s", .epoch = 1, .junk = "probe/reseed-9999999999"}, .epoch = 1},
        {{"s", .epoch = 1, .junk = "probe/reseed-00010000000"}, .epoch = 1},
        {{"", .junk = "other"}, TAKEN, .is_elsewhere = true},
        {{"c", .junk = "other"}, FREE, .is_elsewhere = true},
        {{"b", .lineage = 1, .junk = "branches/0"}, FREE, .is_elsewhere = true},
        {{"b", .cluster_id = 1, .junk = "branches/0"}, TAKEN, .is_elsewhere = true},
    };
    bool has_skipped = false;

    (void)state;
    FOR_EACH_ROW(row, rows)
    {
        const char *url = row->is_elsewhere ? new : old;
        uint64_t now = epoch_of((uint64_t)time(NULL) * 1000000);
        uint64_t passed = row->epoch > now ? row->epoch : now;

        look_at(url);
        leave(&row->remains);
        EXPECT(row, rows, EXAMINE(url) == (row->verdict == TAKEN ? T4_E_EXISTS : T4_OK));
        EXPECT(row, rows, r->is_stored == (row->verdict == STORED));
        EXPECT(row, rows, (r->lack[0] != '\0') == (row->verdict == HAS_MORE));
        if (row->verdict == STORED)
            EXPECT(row, rows,
                   seed(url) == T4_E_EXISTS && strstr(error.message, "not lost") != NULL);
        if (row->epoch == 0)
            continue;
        EXPECT(row, rows, seed(url) == T4_OK && read_lock());
        assert_true(lock.term > last_lock.term + 1000000 + row->epoch);
        assert_in_range(epoch_of(lock.counter), passed + 1,
                        passed + 4096 + (passed == now));
        has_skipped |= epoch_of(lock.counter) > passed + 2;
    }
    assert_true(has_skipped); /* or two seeds from one copy would share their slots */
    look_at(old);
    assert_int_equal(manifest_decode(get(MANIFEST_KEY), &last_manifest), T4_OK);
    assert_int_equal(ASK(old, DESCRIBE, .term = 0), T4_OK);
    assert_in_range(last_manifest.newest.time_ms, 1, r->held[0]->time_ms);
}

static void
a_request_that_does_not_fit_stores_no_lock(void **state)
{
    static char x[] = "x", elsewhere[] = "file:///elsewhere",
                long_name[FLEET_NAME_BYTES + 1];
    const uint64_t term = last_lock.term, end = last_lock.released_index;
    const struct {
        T4__V1__ReseedRequest q;
        t4_status status;
    } rows[] = {
        {{.step = STEP(SEED), .term = term - 1, .last_index = end}, T4_E_BUSY},
        {{.step = STEP(SEED), .term = term, .last_index = end - 1}, T4_E_BUSY},
        {{.step = STEP(SEED), .term = UINT64_C(9999999999)}, T4_E_INVALID},
        {{.step = STEP(SEED), .epoch = UINT32_MAX}, T4_E_INVALID},
        {{.step = STEP(SEED), .jump_above = -1}, T4_E_INVALID},
        {{.step = STEP(SEED), .jump_above = INT64_MAX - 1}, T4_E_INVALID},
        {{.step = STEP(SEED), .keeps_leading = true}, T4_E_INVALID},
        {{.step = STEP(SEED), .name = x}, T4_E_INVALID},
        {{.step = STEP(LIST), .name = x}, T4_E_INVALID},
        {{.step = STEP(FENCE), .name = x}, T4_E_INVALID},
        {{.step = STEP(BURY)}, T4_E_INVALID},
        {{.step = STEP(RETIRE_PARENT)}, T4_E_INVALID},
        {{.step = STEP(REGISTER), .name = long_name}, T4_E_INVALID},
        {{.step = STEP(REGISTER), .name = x, .inherits = {1, (uint8_t *)x}},
         T4_E_INVALID},
        {{.step = STEP(REGISTER), .name = x, .to = elsewhere}, T4_E_PRECONDITION},
    };
    static const char *const paths[] = {"", "/old/below", "/a\x7f"};
    char url[PATH_BYTES];

    (void)state;
    memset(long_name, 'x', FLEET_NAME_BYTES);
    FOR_EACH_ROW(row, rows)
    {
        remove_all();
        EXPECT(row, rows, ask(old, row->q) == row->status && get(LOCK_KEY).len == 0);
    }
    FOR_EACH_ROW(path, paths)
    {
        snprintf(url, sizeof url, "file://%s%s", folder, *path);
        EXPECT(path, paths,
               EXAMINE(url) == T4_E_INVALID &&
                   strstr(error.message, path == &paths[2] ? "plain" : "inside") != NULL);
    }
}

static void
each_trace_of_later_writes_is_reported(void **state)
{
    static const struct {
        const char *script; /* `data` is as it was before the writes that `late` has */
        bool has_all, has_seen_all, is_uncertain, lacks, is_unusable;
    } rows[] = {
        {.script = ":"},
        {"cp -r late/wal data", .has_all = true, true},
        {"cp -r late/wal data; rm -r data/engine", .has_all = true, true},
        {"cp -r late/wal data/wal-diverged-1", .has_seen_all = true},
        {"mkdir data/damaged-1; cp -r late/wal data/damaged-1", .has_seen_all = true,
         true},
        {"cp late/store-memory data", .has_seen_all = true, true, true},
        {"cp -r late/wal data; LC_ALL=C sed -i s/precious/prectous/ data/wal/0*",
         .has_seen_all = true, true, true},
        {"touch data/log-incomplete", .is_uncertain = true},
        {"touch data/diverged", .is_unusable = true},
    };
    static char x[] = "x";
    struct era_list eras;
    uint64_t early = last_lock.released_index, late;

    (void)state;
    shell("cp -r data early");
    serve(data, old, "6", 1, 8);
    serve(data, old, "6", 2, 1);
    shell("cp -r data late");
    assert_true(read_lock());
    late = lock.released_index;
    remove_all();
    FOR_EACH_ROW(row, rows)
    {
        shell("rm -rf data/wal* data/engine data/d* data/log-*; cp -r early/wal "
              "early/engine early/store-* data");
        shell(row->script);
        EXPECT(row, rows,
               EXAMINE(old) == T4_OK && (r->defect[0] != '\0') == row->is_unusable);
        EXPECT(row, rows, row->is_unusable || r->last_index / late == row->has_all);
        EXPECT(row, rows, row->is_unusable || (r->lack[0] != '\0') == row->lacks);
        EXPECT(row, rows, row->is_unusable || r->is_uncertain == row->is_uncertain);
        EXPECT(row, rows, !row->lacks || r->term == lock.term);
        EXPECT(row, rows,
               !row->has_all ||
                   (eras_decode(slice_of(r->eras.data, r->eras.len), &eras) &&
                    eras.term == lock.term));
        EXPECT(row, rows, r->seen_index == (row->has_seen_all ? late : early));
        EXPECT(row, rows,
               r->seen_term == (row->has_seen_all ? lock.term : last_lock.term));
    }
    shell("mkdir -p data/db/0000000000000000.damaged; cp -r late/wal data/db/*");
    assert_int_equal(ASK(old, EXAMINE, .name = x), T4_OK);
    assert_true(r->seen_index == late && r->seen_revision == lock.released_revision);
}

static void
write_file(const char *name, struct buffer *body)
{
    char path[2 * PATH_BYTES];
    FILE *f;

    snprintf(path, sizeof path, "%s/%s", data, name);
    assert_non_null(f = fopen(path, "w"));
    assert_true(fwrite(body->data, body->len, 1, f) == 1 && fclose(f) == 0);
    buffer_free(body);
}

static void
a_description_names_its_servers_and_branches(void **state)
{
    static struct server_list servers = {
        1, 3,
        .server = {{0, "a", "a", "1"},
                   {2, "b", "b", "2"},
                   {3, "c", "c", "3", .is_replica = true}}};
    static char name[] = "x/y", none[] = "";
    struct hosted_branch branch = {name, {4, 5}, 6, none, none};
    const T4__V1__ReseedResponse *own;
    struct buffer b = {0};

    (void)state;
    assert_int_equal(EXAMINE(old), T4_OK);
    servers.server[0].id = r->member_id;
    servers_encode(&b, &servers);
    write_file(SERVERS_KEY, &b);
    hosted_list_encode(&b, &(struct hosted_list){&branch, 1});
    write_file(ENDPOINTS_KEY, &b);
    assert_true(ASK(old, LIST, .term = 0) == T4_OK && r->n_databases == 1);
    assert_string_equal(r->databases[0]->branch, name);
    for (int describes = 0; describes < 2; describes++) {
        assert_int_equal(describes ? ASK(old, DESCRIBE, .term = 0) : EXAMINE(old), T4_OK);
        assert_true(r->n_members == 2 && r->members[0] == r->member_id &&
                    r->members[1] == 2);
        assert_string_equal(r->peer_address, "a:1");
        own = describes ? r->held[0]->state : r;
        assert_true(own->lineage == last_lock.lineage && own->generation == 1 &&
                    own->committed == last_lock.released_index &&
                    own->revision == last_lock.released_revision && own->eras.len > 0);
    }
    assert_true(r->n_held == 2 && r->held[0]->stored_index == last_lock.released_index);
    assert_true(strstr(r->held[1]->directory, "db/0000000000000005") != NULL &&
                strstr(r->held[1]->state->defect, "no copy") != NULL);
    buffer_append_text(&b, "damage");
    write_file(ENDPOINTS_KEY, &b);
    assert_int_equal(ASK(old, LIST, .term = 0), T4_E_CORRUPT);
}

/* A close need not write the engine's file, but a defragmentation does. */
static void
flush_engine(void)
{
    t4_options *o = t4_options_new();
    t4_db *db;

    t4_options_set(o, "object_store", old);
    t4_options_set(o, "reserve_size", "0");
    assert_int_equal(t4_open(data, o, &db, NULL), T4_OK);
    assert_int_equal(t4_defragment(db, NULL), T4_OK);
    assert_int_equal(t4_close(db), T4_OK);
    t4_options_free(o);
}

/* `early` is the directory before the writes that `late` has. */
static void
a_copy_is_told_whether_a_reseeded_store_has_its_writes(void **state)
{
    static const char *const copies[] = {"rm -r data; cp -r early data",
                                         "rm -r data; cp -r late data"};
    struct era_list eras;
    int reseeds = 0;

    (void)state;
    flush_engine(); /* the log may lose its first entry later */
    shell("cp -r data early");
    serve(data, old, "6", 2, 1);
    shell("cp -r data late");

    /* The jump and its era count even if only the log has them. */
    remove_all();
    assert_int_equal(seed(old), T4_OK);
    serve(data, old, "6", 1, 1);
    shell("rm -r data/engine data/store-*; cp -r early/engine early/store-* data");
    assert_true(EXAMINE(old) == T4_OK && r->generation > 1 && r->lack[0] == '\0');
    assert_true(eras_decode(slice_of(r->eras.data, r->eras.len), &eras));
    for (size_t i = 0; i < eras.n; i++)
        reseeds += eras.era[i].cause == ERA_RESEED;
    assert_int_equal(reseeds, 1);

    for (int source = 1; source >= 0; source--) {
        shell(copies[source]);
        remove_all();
        assert_true(seed(old) == T4_OK && read_lock() &&
                    r->revision == lock.released_revision);
        for (int i = 0; i < 2; i++) {
            shell(copies[i]);
            assert_true(EXAMINE(old) == T4_OK && r->is_stored);
            assert_int_equal(r->lack[0] != '\0', i > source);
        }
    }
}

/* A standby would take a lower counter for damage. */
static void
assert_registry_is_in_epoch(void)
{
    struct registry registry = {0};

    assert_int_equal(registry_decode(get(REGISTRY_KEY), &registry), T4_OK);
    assert_int_equal(epoch_of(registry.counter), epoch_of(lock.counter));
    registry_free(&registry);
}

static void
note_problem(void *arg, const char *object, const char *what)
{
    (void)arg;
    print_error("%s %s\n", object, what);
}

static void
a_log_of_several_segments_arrives_whole(void **state)
{
    struct verify_result result;

    serve(data, old, *state, 5, 1 << 20);
    remove_all();
    assert_int_equal(seed(old), T4_OK);
    assert_int_equal(
        verify_store(&(struct verify_options){env_posix(), at.store, .parallel = 1,
                                              .bad = note_problem},
                     &result, &error),
        T4_OK);
    assert_true(result.bad == 0 && result.segments > 1 && read_lock());
    assert_true(lock.released && lock.data_format == last_lock.data_format);
    assert_registry_is_in_epoch();
    strcat(data, "-empty");
    assert_int_equal(serve(data, old, *state, 1, 1), 9);
}

static void
assert_follows(const char *url, const char *wanted)
{
    char *found = reseed_follow(env_posix(), data, url);

    assert_string_equal(found != NULL ? found : "", wanted);
    mem_free(found);
}

static void
the_previous_store_is_fenced_unless_another_uses_it(void **state)
{
    static const struct {
        struct remains remains;
        bool is_marked;
    } rows[] = {{{.has = ""}, true},
                {{.has = "l"}, true},
                {{"clm", .cluster_id = 1}, false},
                {{"clm", .epoch = 1000000}, false},
                {{"clm", .move = MOVE_PROMOTED}, false},
                {{"", .junk = LOCK_KEY}, false}};
    struct buffer before = {0}, after = {0};
    char third[PATH_BYTES];

    (void)state;
    assert_true(EXAMINE(new) == T4_OK && r->previous_is_usable);
    assert_string_equal(r->previous, old);
    assert_int_equal(ASK(new, SWITCH, .term = 0), T4_OK);
    look_at(new);
    assert_true(get(CLUSTER_KEY).len > 0); /* so no server makes a new database there */
    look_at(old);
    assert_int_equal(seed(new), T4_OK);
    stock_keys(&at, &before);
    assert_int_equal(ASK(new, FENCE, .term = 0), T4_OK);
    stock_keys(&at, &after);
    assert_true(after.len > before.len && read_lock() &&
                lock.move == MOVE_DONE); /* a new slot */
    FOR_EACH_ROW(row, rows)
    {
        leave(&row->remains);
        EXPECT(row, rows, ASK(new, FENCE, .term = 0) == T4_OK);
        EXPECT(row, rows, r->previous_is_usable == (row->remains.junk != NULL));
        EXPECT(row, rows,
               (read_lock() && strcmp(lock.moved, new) == 0) == row->is_marked);
        EXPECT(row, rows, row != rows || get(CLUSTER_KEY).len > 0);
    }
    assert_true(ASK(new, DESCRIBE, .term = 0) == T4_OK && strcmp(r->target, new) == 0);
    serve(data, new, "6", 1, 1);
    snprintf(third, sizeof third, "file://%s/third", folder);
    assert_true(ASK(third, FENCE, .term = 0) == T4_OK && r->previous[0] == '\0');
    assert_int_equal(ASK(third, SWITCH, .term = 0), T4_OK);
    assert_follows(old, third);
    assert_follows(new, third);
    assert_follows(third, "");

    /* A file of a later format may mean something else. */
    buffer_clear(&after);
    assert_int_equal(
        env_read_file(env_posix(), data, "store-moved", SIZE_MAX, &after, &error), T4_OK);
    after.data[strlen("t4-store-moved ")]++;
    after.len -= strlen("crc 12345678\n");
    text_end(&after);
    write_file("store-moved", &after);
    assert_true(ASK(third, FENCE, .term = 0) == T4_OK && r->previous[0] == '\0');
    assert_follows(new, "");
    buffer_free(&before);
    buffer_free(&after);
}

static t4_status
ask_branch(T4__V1__ReseedRequest__Step step, uint64_t id, uint64_t until_ms)
{
    static char x[] = "x";
    struct buffer b = {0};
    t4_status status;

    ancestry_encode(&b, &(struct ancestry){0}, &(struct ancestry_step){"x", id, 1});
    status = ask(old, (T4__V1__ReseedRequest){.step = step,
                                              .name = x,
                                              .inherits = {b.len, b.data},
                                              .until_ms = until_ms});
    buffer_free(&b);
    return status;
}

static struct branch_line
only_branch(void)
{
    struct registry registry = {0};
    struct branch_line line;

    assert_true(registry_decode(get(REGISTRY_KEY), &registry) == T4_OK &&
                registry.n == 1);
    line = registry.line[0];
    registry_free(&registry);
    return line;
}

static void
a_branch_keeps_its_line_and_retires_only_a_lost_parent(void **state)
{
    static const struct {
        struct remains parent;
        t4_status status;
    } rows[] = {{{.has = ""}, T4_OK},
                {{"l", .move = MOVE_REMOVED, .moved = "main"}, T4_OK},
                {{"l", .move = MOVE_PROMOTED}, T4_OK},
                {{"l", .move = MOVE_PROMOTED, .moved = "y"}, T4_E_PRECONDITION},
                {{"l", .move = MOVE_PROMOTING}, T4_E_PRECONDITION},
                {{.has = "m"}, T4_E_EXISTS}};
    const uint64_t far_ms = UINT64_C(1) << 45;
    struct buffer b = {0};

    (void)state;
    FOR_EACH_ROW(row, rows)
    {
        leave(&row->parent);
        lock_encode(&b, &last_lock);
        put("branches/0000000000000000-0000000000000005/" LOCK_KEY, &b);
        EXPECT(row, rows, ask_branch(STEP(REGISTER), 5, far_ms) == T4_OK);
        EXPECT(row, rows, ask_branch(STEP(RETIRE_PARENT), 5, 0) == row->status);
        EXPECT(row, rows,
               row->status != T4_OK || (read_lock() && lock_is_retired(&lock)));
        EXPECT(row, rows, ask_branch(STEP(REGISTER), 5, 0) == T4_OK);
        EXPECT(row, rows,
               only_branch().state ==
                   (row->status == T4_OK ? BRANCH_PROMOTED : BRANCH_READY));
        assert_int_equal(only_branch().until_ms, far_ms);
    }
    leave(&(struct remains){.has = "clm"});
    assert_true(ask_branch(STEP(REGISTER), 5, 0) == T4_OK && only_branch().until_ms == 0);
    assert_int_equal(ask_branch(STEP(REGISTER), 6, 0), T4_E_EXISTS);
    leave(&(struct remains){.has = "clm"});
    assert_int_equal(ask_branch(STEP(BURY), 5, 0), T4_OK);
    assert_true(only_branch().state == BRANCH_REMOVING && only_branch().until_ms == 0);
    object_enter(at.store, (struct branch_folder){0, 5});
    assert_true(read_lock() && lock.move == MOVE_REMOVED && get(INHERITS_KEY).len > 0);
    assert_registry_is_in_epoch();
}

static void
a_moved_store_that_is_filled_again_forgets_its_move(void **state)
{
    char *names[] = {(char[]){OWN_DATABASE}};
    struct buffer b = {};

    (void)state;
    leave(&(struct remains){"clm", .move = MOVE_DONE});
    transit_encode(&b, &(struct transit){3, 1, TRANSIT_MOVED, .to = "x"});
    put(TRANSIT_KEY, &b);
    assert_int_equal(ASK(old, EXAMINE, .n_replaces = 1, .replaces = names), T4_E_EXISTS);
    as_primary = true;
    assert_int_equal(ASK(old, EXAMINE, .n_replaces = 1, .replaces = names), T4_OK);
    assert_int_equal(ASK(old, SEED, .term = r->term, .last_index = r->last_index,
                         .jump_above = r->revision, .n_replaces = 1, .replaces = names),
                     T4_OK);
    assert_true(read_lock() && lock.move == MOVE_NONE);
    assert_int_equal(get(TRANSIT_KEY).len, 0);
}

#define CASE(name, format)                                                               \
    cmocka_unit_test_prestate_setup_teardown(name, set_up, tear_down, format)

int
main(int argc, char **argv)
{
    static char newest[] = "7"; /* a format, which also selects the memory engine */
    const struct CMUnitTest tests[] = {
        CASE(only_a_lost_store_is_filled_and_above_all_its_remains, NULL),
        CASE(a_request_that_does_not_fit_stores_no_lock, NULL),
        CASE(each_trace_of_later_writes_is_reported, NULL),
        CASE(a_description_names_its_servers_and_branches, NULL),
        CASE(a_copy_is_told_whether_a_reseeded_store_has_its_writes, NULL),
        CASE(a_log_of_several_segments_arrives_whole, newest),
        CASE(the_previous_store_is_fenced_unless_another_uses_it, NULL),
        CASE(a_moved_store_that_is_filled_again_forgets_its_move, NULL),
        CASE(a_branch_keeps_its_line_and_retires_only_a_lost_parent, NULL)};

    cmocka_set_test_filter(argc > 1 ? argv[1] : NULL);
    setenv("T4_PLUGIN_DIR", build_folder("plugins"), 0);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
