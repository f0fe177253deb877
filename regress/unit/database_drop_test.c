/*
 * database_drop_test.c - dropping a fleet's database, bringing it back, and deleting its data.
 *
 * A real catalog runs in this process.  Its chores are off and no database can wake, so only the
 * test changes the store.  Each case has a new database "blue" with one branch.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <unistd.h>

#include "base/usage/usage.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/network.h"
#include "format/archive.h"
#include "format/servers.h"
#include "format/sst/sst.h"
#include "log/objectlog/ages.h"
#include "spy_store.h"

#define BRANCH BRANCHES_PREFIX "0000000000000000-0000000000000007/"
#define EACH_ROW(row, table)                                                             \
    for (__typeof__(&*table) row = table; row < table + sizeof table / sizeof *table;    \
         row++)

static char folder[SCRATCH_ROOM], fleet_url[SCRATCH_ROOM + 32];
static struct settings set;
static struct node_options options;
static struct node *node;
static struct catalog *catalog;
static struct object_store *store; /* of the newest database */
static struct record created;
static struct work work; /* the latest request */

static struct {
    struct mutex lock;
    struct condition changed;
    struct buffer text; /* [lock] what was logged, and which databases were to wake */
} events;

static void
note_event(void *unused, enum log_level level, const char *event)
{
    (void)unused, (void)level;
    mutex_lock(&events.lock);
    buffer_printf(&events.text, "%s\n", event);
    condition_broadcast(&events.changed);
    mutex_unlock(&events.lock);
}

static void
forget_events(void)
{
    mutex_lock(&events.lock);
    buffer_clear(&events.text);
    mutex_unlock(&events.lock);
}

static bool
has_event(const char *words, bool waits)
{
    bool has;

    mutex_lock(&events.lock);
    while (!(has = memmem(events.text.data, events.text.len, words, strlen(words))) &&
           waits)
        condition_wait(&events.changed, &events.lock);
    mutex_unlock(&events.lock);
    return has;
}

static t4_status
refuse_wake(void *unused, const char *name, struct tenant *t, struct object_store **s,
            struct error *error)
{
    char event[64];

    (void)unused, (void)t, (void)s;
    snprintf(event, sizeof event, "wake of %s", name);
    note_event(NULL, LOG_LEVEL_INFO, event);
    return error_set(error, T4_E_NOTFOUND, "it stays asleep");
}

/* The endpoints are never opened. */
static t4_status
name_address(void *unused, const char *name, const char *chosen, bool needs_tls,
             char address[ENDPOINT_BYTES], struct error *error)
{
    (void)unused, (void)chosen, (void)needs_tls, (void)error;
    snprintf(address, ENDPOINT_BYTES, "unix://%.200s/%.40s", folder, name);
    return T4_OK;
}

static t4_status
try_address(void *unused, const char *name, const char *address, void **socket,
            struct error *error)
{
    (void)unused, (void)name, (void)address, (void)socket, (void)error;
    return T4_OK;
}

static void
cut_nothing(void *unused, const char *name)
{
    (void)unused, (void)name;
}

static int
set_up(void **unused)
{
    static const struct log_sink sink = {.level = LOG_LEVEL_INFO, .write = note_event};
    static char own_dir[SCRATCH_ROOM + 32];
    struct service_options service;
    struct error error = {0};
    struct fleet *fleet;
    char *url;

    (void)unused;
    mutex_init(&events.lock);
    condition_init(&events.changed);
    note_event(NULL, LOG_LEVEL_INFO, "start");
    log_set_sink(&sink);
    scratch_make(folder, sizeof folder, "t4-database-drop-test");
    snprintf(fleet_url, sizeof fleet_url, "file://%s/fleet", folder);
    snprintf(own_dir, sizeof own_dir, "%s/" FLEET_CATALOG, folder);
    object_close(store_open(fleet_url, false));
    settings_default(&set);
    set.place.object_store = fleet_url;
    set.place.data_dir = folder;
    set.fleet.enabled = true;
    set.lead.sync_upload = false; /* so that no stall lets a lease run out */
    set.wal.segment_bytes = 1 << 20;
    set.wal.reserve_bytes = 0;
    node_options_default(&options);
    node_options_take(&options, &set);
    options.env = env_posix();
    options.usage = usage_new(1, posix_now_ns);
    options.data_dir = own_dir;
    options.store = store_open(url = catalog_url_below(fleet_url, FLEET_CATALOG), true);
    mem_free(url);
    options.store_grace_ns = MINUTE;
    if (node_open(&options, &node, &error) != T4_OK)
        fail_msg("%s", error.message);
    service_options_default(&service);
    service.node = node;
    fleet = fleet_new(
        &(struct fleet_options){&set, FLEET_NOBODY, options, service_new(&service)});
    endpoints_new(fleet, &(struct fleet_network){NULL, name_address, try_address,
                                                 .cut = cut_nothing});
    catalog = catalog_open(&(struct catalog_options){.set = &set, .fleet = fleet});
    catalog->for_fleet.find = refuse_wake;
    fleet_set_catalog(fleet, &catalog->for_fleet);
    for (size_t i = 0; i < N_CHORES; i++)
        catalog->chores[i].due_ns = UINT64_MAX;
    assert_int_equal(catalog_start(catalog, &error), T4_OK);
    fleet_start(fleet);
    return 0;
}

static int
tear_down(void **unused)
{
    struct service *service = catalog->service;
    struct fleet *fleet = catalog->fleet;

    (void)unused;
    object_close(store);
    record_free(&created);
    json_decref(work.out);
    catalog_stop(catalog);
    fleet_stop(fleet);
    service_stop(service);
    node_stop(node);
    catalog_close(catalog);
    service_free(service);
    endpoints_free(fleet);
    fleet_free(fleet);
    node_close(node);
    usage_free(options.usage);
    object_close(options.store);
    scratch_remove(folder);
    return 0;
}

/* --- the catalog -------------------------------------------------------------------- */

static struct work *
new_work(void)
{
    assert_null(catalog->places); /* the last request has closed its stores */
    json_decref(work.out);
    work = (struct work){.catalog = catalog, .out = json_object()};
    return &work;
}

static t4_status
ask(t4_status (*action)(struct work *), const char *id, bool force, const char *new_name)
{
    T4__V1__DatabaseRequest q = {
        .name = "blue", .id = (char *)id, .force = force, .new_name = (char *)new_name};

    new_work()->in.named = &q;
    return action(&work);
}

#define drop(force) ask(drop_database, "", force, "")
#define undrop() ask(drop_undo, "", false, "")

static const char *
answered(const char *member)
{
    return member_text(json_object_get(work.out, "database"), member);
}

static void
submit(struct service_request *r)
{
    service_submit_and_wait(catalog->service, r);
    chain_free(&r->node.response);
    assert_int_equal(r->node.error, ETCD_OK);
}

static void
put_key(const char *key, struct t4_slice value)
{
    submit(&(struct service_request){
        .op = SERVICE_PUT, .node.put = {.key = slice_str(key), .value = value}});
}

static bool
take_own(void *out, struct t4_slice key, struct record *r, const struct error *why)
{
    (void)key;
    if (why == NULL && r->tenant.id == created.tenant.id) {
        record_free(out);
        *(struct record *)out = *r;
        *r = (struct record){0};
    }
    return true;
}

/* The newest database's record, in any state.  It is valid until the next call. */
static struct record *
record(void)
{
    static struct record r;

    record_free(&r);
    assert_int_equal(
        keys_scan(catalog, "d", slice_str(""), take_own, &r, NULL, &(struct error){0}),
        T4_OK);
    return &r;
}

static void
edit_record(const char *member, json_t *value)
{
    struct record *old = record(), next = {0};

    record_copy(&next, old);
    member_set(next.json, member, value);
    assert_int_equal(keys_replace(new_work(), old, &next, 0), T4_OK);
    record_free(&next);
}

static t4_status
purge(void)
{
    return drop_purge(new_work(), record());
}

/* --- the store ---------------------------------------------------------------------- */

/* The counter is 0 if it cannot be read. */
static struct lock_object
lock_at(const char *key)
{
    struct lock_object lock;

    return lock_decode(store_get(store, key), &lock) == T4_OK ? lock
                                                              : (struct lock_object){0};
}

static void
put_lock(const char *key, struct lock_object lock)
{
    struct buffer text = {0};

    lock_encode(&text, &lock);
    store_put(store, key, buffer_slice(&text));
    buffer_free(&text);
}

static void
create(void)
{
    T4__V1__DatabaseCreateRequest q = T4__V1__DATABASE_CREATE_REQUEST__INIT;
    T4__V1__DatabaseInfo info = T4__V1__DATABASE_INFO__INIT;
    struct branch_line line = {"b", 7, .state = BRANCH_READY};
    char key[sizeof BRANCH + CHECKPOINT_KEY_BYTES] = BRANCH;
    struct buffer text = {0};
    struct lock_object lock;

    info.name = "blue";
    info.no_auth = true;
    q.database = &info;
    new_work()->in.create = &q;
    if (create_database(&work) != T4_OK)
        fail_msg("%s", work.error.message);
    assert_int_equal(keys_get(catalog, LIVE_PREFIX, "blue", &created, &work.error),
                     T4_OK);
    if (store != NULL)
        object_close(store);
    store = store_open(answered("url"), false);
    registry_encode(&text, &(struct registry){1, .line = &line, .n = 1});
    store_put(store, REGISTRY_KEY, buffer_slice(&text));
    buffer_clear(&text);
    ancestry_encode(&text, &(struct ancestry){0}, &(struct ancestry_step){"b", 7, 1});
    store_put(store, BRANCH INHERITS_KEY, buffer_slice(&text));
    checkpoint_key(key + strlen(BRANCH), 1, 1, 1);
    store_put(store, key, store_get(store, key + strlen(BRANCH)));
    store_put(store, BRANCH MANIFEST_KEY, store_get(store, MANIFEST_KEY));
    lock = lock_at(LOCK_KEY);
    lock.released_revision = 0x77;
    put_lock(BRANCH LOCK_KEY, lock);
    buffer_free(&text);
}

/* Forgets all records and events, and creates the database. */
static void
begin(void)
{
    alarm(300); /* a wake that never comes must not hang the suite */
    spy = (struct spy){0};
    submit(&(struct service_request){
        .op = SERVICE_DELETE_RANGE,
        .node.delete_range = {.key = slice_str("d"), .range_end = slice_str("e")}});
    create();
    forget_events();
}

/* What may happen to a database. */
enum {
    USED = 1 << 0, /* a server has taken the lock, and released it again */
    HELD = 1 << 1,
    MEMBERS = 1 << 2,
    WRITTEN = 1 << 3,
    SWITCHED = 1 << 4, /* the sites have changed roles */
    COPY = 1 << 5,     /* this is the standby */
    MOVED = 1 << 6,
    UNFORKED = 1 << 7,
    OLD_FORMAT = 1 << 8,
    NO_LOCK = 1 << 9,
    BRANCH_USED = 1 << 10,
    NO_BRANCH_LOCK = 1 << 11,
    FOREIGN = 1 << 12, /* the claim */
    NO_CLAIM = 1 << 13,
    BAD_CLAIM = 1 << 14,
    HIDDEN_CLAIM = 1 << 15, /* the next read does not find it */
    NO_MANIFEST = 1 << 16,
    BAD_END = 1 << 17,
    BAD_HISTORY = 1 << 18,
    EMPTIED = 1 << 19,
};

static t4_status
hide_claim(char kind, struct t4_slice key)
{
    if (kind != 'g' || !slice_equal(key, slice_str(FLEET_KEY)))
        return T4_OK;
    spy.act = NULL;
    return T4_E_NOTFOUND;
}

static void
change_lock(const char *key, unsigned what)
{
    struct lock_object l = lock_at(key);

    l.counter += (what & (USED | SWITCHED)) != 0;
    l.released &= !(what & (HELD | MEMBERS));
    l.released_index += (what & WRITTEN) != 0;
    if (what & (USED | HELD | MEMBERS | SWITCHED))
        lock_sign(&l, what & SWITCHED ? BY_ROLES : BY_SERVER, "a server");
    for (; (what & MEMBERS) && l.n_members < 2; l.n_members++)
        l.member[l.n_members] = (struct lock_member){l.n_members + 1, 5};
    if (what & (COPY | MOVED | UNFORKED)) {
        l.move = what & COPY ? MOVE_STANDBY : what & MOVED ? MOVE_DONE : MOVE_REMOVED;
        l.data_format = DATA_FORMAT_STANDBY;
        strcpy(l.moved, "file:///elsewhere");
    }
    if (what & OLD_FORMAT)
        l.data_format = DATA_FORMAT_OLDEST;
    if (l.counter > 0)
        put_lock(key, l);
}

static void
happen(unsigned what)
{
    static const char too_long[OBJECT_TEXT_MAX + 1];
    json_t *all = what & EMPTIED ? store_listing(store) : NULL;
    struct buffer text = {0};
    struct manifest_object m;
    char key[SLOT_KEY_BYTES];

    if (what & (NO_LOCK - 1))
        change_lock(LOCK_KEY, what);
    if (what & BRANCH_USED)
        change_lock(BRANCH LOCK_KEY, USED);
    if (what & (NO_LOCK | NO_BRANCH_LOCK))
        store_remove(store, what & NO_LOCK ? LOCK_KEY : BRANCH LOCK_KEY);
    if (what & (FOREIGN | BAD_CLAIM))
        store_put(store, FLEET_KEY,
                  what & FOREIGN ? slice_str("file:///another/fleet")
                                 : slice_of(too_long, sizeof too_long));
    if (what & NO_CLAIM)
        store_remove(store, FLEET_KEY);
    if (what & HIDDEN_CLAIM)
        spy.act = hide_claim;
    if (what & NO_MANIFEST)
        store_remove(store, MANIFEST_KEY);
    if (what & (BAD_END | BAD_HISTORY)) {
        assert_int_equal(manifest_decode(store_get(store, MANIFEST_KEY), &m), T4_OK);
        slot_key(key, m.floor.next_slot);
        if (what & BAD_END)
            store_put(store, key, slice_str("?"));
        else /* no archive has the slots in between */
            m.floor.next_slot += 5;
        manifest_encode(&text, &m);
        store_put(store, MANIFEST_KEY, buffer_slice(&text));
    }
    EACH_KEY(name, all)
    {
        store_remove(store, name);
    }
    json_decref(all);
    buffer_free(&text);
}

/* Moves the folder of all databases away, or back. */
static void
hide_folder(bool hides)
{
    char path[2][SCRATCH_ROOM + 32];

    snprintf(path[0], sizeof path[0], "%s/fleet/db", folder);
    snprintf(path[1], sizeof path[1], "%s/away", folder);
    assert_int_equal(rename(path[!hides], path[hides]), 0);
}

/* Only the locks are left, and they are marked.  The record knows the last revision (I10). */
static void
assert_deleted(void)
{
    json_t *left = store_listing(store);

    assert_int_equal(record()->state, RECORD_DELETED);
    assert_string_equal(member_text(record()->json, "first_revision"),
                        "0000000000000077");
    EACH_KEY(key, left)
    {
        assert_non_null(strstr(key, LOCK_KEY));
        assert_int_equal(lock_at(key).move, MOVE_REMOVED);
        assert_true(lock_at(key).data_format >= DATA_FORMAT_BRANCHES);
    }
    json_decref(left);
}

/* --- drop --------------------------------------------------------------------------- */

static void
test_what_a_drop_accepts(void **unused)
{
    static const unsigned states[] = {0, HELD, NO_LOCK, NO_MANIFEST, BAD_END};
    static const unsigned claims[] = {0, FOREIGN, NO_CLAIM, BAD_CLAIM};

    (void)unused;
    for (unsigned i = 0; i < 5 * 4; i++) {
        unsigned state = states[i / 4], claim = claims[i % 4];
        json_t *before;

        begin();
        happen(state | claim);
        before = store_image(store);
        if (claim != 0 || (state & (HELD | NO_LOCK))) {
            assert_int_equal(drop(false),
                             state == NO_LOCK ? T4_E_CORRUPT : T4_E_PRECONDITION);
            assert_non_null(strstr(work.error.hint, claim == FOREIGN && state != NO_LOCK
                                                        ? "drop it there"
                                                        : "--force to drop it anyway"));
            assert_int_equal(record()->state, RECORD_READY);
        }
        assert_int_equal(drop(true), claim == FOREIGN ? T4_E_PRECONDITION : T4_OK);
        assert_string_equal(answered("state"), claim == FOREIGN ? "" : "dropped");
        assert_int_equal(record()->state,
                         claim == FOREIGN ? RECORD_READY : RECORD_DROPPED);
        assert_int_equal(member_bool(record()->json, "forced"),
                         claim != FOREIGN && state != 0);
        assert_same_objects(store_image(store), before);
    }
    begin();
    edit_record("seal_key", json_string("gone"));
    assert_int_equal(drop(true), T4_E_INVALID);
    assert_non_null(strstr(work.error.hint, "detach --force"));
}

/* Backups leave a database out once it is forced, so only lost data may cause that. */
static void
test_a_loss_after_the_drop(void **unused)
{
    static const unsigned losses[] = {0,           NO_LOCK,          NO_BRANCH_LOCK,
                                      NO_MANIFEST, BAD_END,          BAD_HISTORY,
                                      EMPTIED,     NO_LOCK | FOREIGN};

    (void)unused;
    EACH_ROW(loss, losses)
    {
        bool is_kept = *loss != 0 && !(*loss & (NO_BRANCH_LOCK | EMPTIED));

        begin();
        assert_int_equal(drop(false), T4_OK);
        happen(*loss);
        assert_int_equal(drop(false), T4_OK);
        assert_true(member_bool(work.out, "repeated"));
        spy = (struct spy){.act = spy_deny, .at = 1};
        assert_int_equal(drop(true), T4_E_DENIED);
        spy.requests = 0;
        assert_int_equal(drop_force_if_empty(new_work(), record()), T4_E_DENIED);
        assert_int_equal(drop_force_if_empty(new_work(), record()), T4_OK);
        assert_int_equal(member_bool(record()->json, "forced"), *loss == EMPTIED);
        assert_int_equal(has_event("has no data", false), *loss == EMPTIED);
        assert_int_equal(drop(true), *loss & FOREIGN ? T4_E_PRECONDITION : T4_OK);
        assert_int_equal(member_bool(record()->json, "forced"),
                         *loss && !(*loss & FOREIGN));
        if (*loss & FOREIGN)
            continue;
        if (is_kept) { /* a use after that still keeps the data */
            happen(BRANCH_USED);
            assert_int_equal(drop(true), T4_OK);
        }
        assert_int_equal(purge(), T4_OK);
        assert_int_equal(record()->state, is_kept ? RECORD_DROPPED : RECORD_DELETED);
    }
    for (int by_hand = 0; by_hand < 2; by_hand++) {
        begin();
        assert_int_equal(drop(false), T4_OK);
        hide_folder(true);
        assert_int_equal(by_hand ? drop(true) : drop_force_if_empty(new_work(), record()),
                         T4_OK);
        hide_folder(false);
        assert_true(member_bool(record()->json, "forced"));
        assert_int_equal(purge(), T4_OK);
        assert_deleted();
    }
}

/* --- deletion ----------------------------------------------------------------------- */

static void
test_only_unused_data_is_deleted(void **unused)
{
    static const struct {
        unsigned before, after; /* the drop */
        bool has_begun;         /* a deletion, just after the drop */
        bool goes;
    } cases[] = {
        {0, 0, false, true},
        {0, USED, false, false},
        {0, HELD, false, false},
        {0, BRANCH_USED, false, false},
        {0, USED | UNFORKED, false, false},
        {0, NO_LOCK, false, false},
        {0, SWITCHED, false, true},
        {0, SWITCHED | WRITTEN, false, false},
        {0, COPY, false, false},
        {0, FOREIGN, false, false},
        {0, NO_CLAIM, false, true},
        {0, BAD_CLAIM, false, true},
        {0, NO_MANIFEST, false, true},
        {OLD_FORMAT, 0, false, true},
        {HELD, 0, false, true},
        {HELD, FOREIGN, false, false},
        {HELD, FOREIGN | HIDDEN_CLAIM, false, false},
        {HELD, NO_CLAIM, false, true},
        {HELD, BAD_CLAIM, false, true},
        {MEMBERS, 0, false, true},
        {HELD | MOVED, NO_MANIFEST, false, true},
        {NO_LOCK, NO_MANIFEST | NO_CLAIM, false, true},
        {0, 0, true, true},
        {0, BRANCH_USED, true, true},
        {0, USED, true, false},
        {0, USED | HELD, true, false},
        {0, USED | COPY, true, true},
    };

    (void)unused;
    EACH_ROW(c, cases)
    {
        bool is_held = c->before == HELD || c->before == MEMBERS;
        struct lock_object lock;
        json_t *before;

        print_message("# before %#x, after %#x\n", c->before, c->after);
        begin();
        happen(c->before);
        assert_int_equal(drop(c->before != 0), T4_OK);
        lock = lock_at(LOCK_KEY);
        if (c->has_begun) {
            edit_record("deleting", json_true());
            edit_record("counter", json_integer((json_int_t)lock.counter));
        }
        happen(c->after);
        before = store_image(store);
        spy.puts = 0;
        if (purge() != T4_OK)
            fail_msg("%s", work.error.message);
        if (!c->goes) {
            assert_same_objects(store_image(store), before);
            assert_non_null(strstr(member_text(record()->json, "problem"), "kept"));
            assert_false(member_bool(record()->json, "deleting"));
            continue;
        }
        json_decref(before);
        assert_deleted();
        assert_false(has_event("kept objects", false));
        /* A holder is fenced.  Otherwise only the marks need room in the bucket. */
        assert_int_equal(lock_at(LOCK_KEY).term > lock.term, is_held);
        assert_true(is_held || spy.puts == 1u + (lock.counter > 0));
    }
}

static void
test_only_own_objects_are_deleted(void **unused)
{
    static const char *const foreign[] = {
        "a.csv", "branches/notes", "inner/cluster",  "log/app.log",
        "notes", "probe/A",        "probe/a.csv",    "probe/cluster",
        "sst/1", "wal/1",          BRANCH "cluster2"};
    char own[][SST_KEY_BYTES] = {"",
                                 "",
                                 "",
                                 "",
                                 "",
                                 PROBE_PREFIX "a-1",
                                 SERVERS_KEY,
                                 ADDRESSES_KEY,
                                 ADOPTED_KEY,
                                 MOVING_KEY,
                                 RESTORING_KEY,
                                 INHERITS_KEY,
                                 ALIAS_KEY,
                                 ENDPOINTS_KEY};
    const uint8_t hash[SHA256_BYTES] = {1};
    char key[BRANCH_FOLDER_BYTES + SST_KEY_BYTES];

    (void)unused;
    begin();
    assert_int_equal(drop(false), T4_OK);
    slot_key(own[0], 9);
    archive_key(own[1], 1, 9);
    checkpoint_key(own[2], 1, 2, 3);
    sst_key(own[3], hash, 1, 3);
    run_key(own[4], hash, 1, 3);
    for (size_t i = 0; i < 2 * sizeof own / sizeof *own; i++) {
        snprintf(key, sizeof key, "%s%s", i % 2 ? BRANCH : "", own[i / 2]);
        store_put(store, key, slice_str("own"));
    }
    EACH_ROW(name, foreign)
    {
        store_put(store, *name, slice_str("foreign"));
    }
    assert_int_equal(purge(), T4_OK);
    assert_true(has_event("objects=11 first=a.csv", false));
    EACH_ROW(name, foreign)
    {
        assert_true(slice_equal(store_get(store, *name), slice_str("foreign")));
        store_remove(store, *name);
    }
    assert_deleted();
}

/* A failure is reported and loses nothing, and the next try ends well. */
static void
test_each_request_may_fail(void **unused)
{
    (void)unused;
    for (unsigned state = 0; state <= HELD; state += HELD)
        for (unsigned n = 1, most = 1; n <= most; n++) {
            uint64_t counter;
            json_t *before;

            begin();
            happen(state);
            counter = lock_at(LOCK_KEY).counter;
            spy = (struct spy){.act = spy_deny, .at = n};
            if (drop(state == HELD) != T4_OK) {
                assert_int_equal(record()->state, RECORD_READY);
                assert_int_equal(drop(state == HELD), T4_OK);
            }
            spy = (struct spy){.act = spy_deny, .at = n};
            if (undrop() != T4_OK) {
                assert_int_equal(record()->state, RECORD_DROPPED);
                assert_int_equal(undrop(), T4_OK);
            }
            assert_int_equal(lock_at(LOCK_KEY).counter, counter + (state != HELD));
            spy = (struct spy){0};
            assert_int_equal(drop(state == HELD), T4_OK);
            before = store_image(store);
            spy = (struct spy){.act = spy_deny, .at = n};
            if (purge() != T4_OK) {
                if (member_bool(record()->json, "deleting"))
                    assert_int_equal(undrop(), T4_E_NOTFOUND);
                else
                    assert_same_objects(store_image(store), json_copy(before));
                assert_int_equal(purge(), T4_OK);
            }
            most += spy.requests >= n;
            assert_deleted();
            json_decref(before);
        }
}

static t4_status
remove_only_registry(char kind, struct t4_slice key)
{
    (void)key;
    if (kind == 'r')
        store_remove(store, REGISTRY_KEY);
    return kind == 'r' ? T4_E_DENIED : T4_OK;
}

static void
test_an_interrupted_deletion_knows_the_revisions_of_branches(void **unused)
{
    (void)unused;
    begin();
    assert_int_equal(drop(false), T4_OK);
    spy.act = remove_only_registry;
    assert_int_equal(purge(), T4_E_DENIED);
    spy.act = NULL;
    assert_int_equal(purge(), T4_OK);
    assert_deleted();
}

/* --- undrop ------------------------------------------------------------------------- */

static void
test_what_comes_back(void **unused)
{
    static const struct {
        unsigned before, after; /* the drop */
        int deleting;           /* 1: with the lock's counter in the record; 2: without */
        t4_status status;
    } cases[] = {
        {0, 0, 0, T4_OK},
        {NO_LOCK, 0, 0, T4_OK},
        {0, UNFORKED, 0, T4_OK},
        {0, NO_CLAIM, 0, T4_OK},
        {0, FOREIGN, 0, T4_E_PRECONDITION},
        {0, 0, 1, T4_E_NOTFOUND},
        {0, USED, 1, T4_OK},
        {0, USED, 2, T4_E_NOTFOUND},
        {0, USED | HELD, 1, T4_E_NOTFOUND},
        {0, USED | NO_BRANCH_LOCK, 1, T4_E_NOTFOUND},
    };

    (void)unused;
    EACH_ROW(c, cases)
    {
        begin();
        happen(c->before);
        assert_int_equal(drop(true), T4_OK);
        /* Late news of the drop would cancel the wake, and a request waits only 5 s for it. */
        while (!follow_await(catalog, record()->revision))
            continue;
        forget_events();
        if (c->deleting > 0)
            edit_record("deleting", json_true());
        if (c->deleting == 1)
            edit_record("counter", json_integer((json_int_t)lock_at(LOCK_KEY).counter));
        happen(c->after);
        assert_int_equal(undrop(), c->status);
        assert_int_equal(record()->state,
                         c->status == T4_OK ? RECORD_READY : RECORD_DROPPED);
        if (c->status != T4_OK)
            continue;
        assert_string_equal(answered("state"), "ready");
        assert_string_equal(member_text(work.out, "warning"), "");
        member_set(created.json, "undropped", json_true());
        member_set(created.json, "arrived", json_true());
        assert_true(json_equal(record()->json, created.json));
        has_event("wake of blue", true);
        assert_int_equal(undrop(), T4_OK);
        assert_true(member_bool(work.out, "repeated"));
    }
}

/* A restored catalog has the record from before the deletion. */
static void
test_deleted_data_does_not_come_back(void **unused)
{
    struct record dropped = {0};

    (void)unused;
    begin();
    assert_int_equal(drop(false), T4_OK);
    record_copy(&dropped, record());
    assert_int_equal(purge(), T4_OK);
    assert_int_equal(keys_replace(new_work(), record(), &dropped, 0), T4_OK);
    assert_int_equal(undrop(), T4_E_NOTFOUND);
    spy.puts = 0;
    assert_int_equal(purge(), T4_OK);
    assert_int_equal(spy.puts, 0);
    assert_deleted();
    record_free(&dropped);
}

static void
test_which_database_a_request_means(void **unused)
{
    char id[3][17], url[SCRATCH_ROOM + 96];

    (void)unused;
    begin();
    assert_int_equal(undrop(), T4_E_NOTFOUND); /* it was never dropped */
    assert_non_null(strstr(work.error.message, "not a dropped database"));
    for (int i = 0; i < 3; i++) {
        if (i > 0)
            create();
        strcpy(id[i], member_text(created.json, "id"));
        assert_int_equal(ask(drop_undo, id[i], false, ""), T4_OK);
        assert_true(member_bool(work.out, "repeated"));
        assert_int_equal(drop(false), T4_OK);
    }
    assert_int_equal(ask(drop_database, "0000000000000001", false, ""), T4_E_NOTFOUND);
    put_key(DROPPED_PREFIX "blue.invalid", buffer_slice(&record()->stored));
    put_key(LIVE_PREFIX "blue", slice_str("{}")); /* a drop must not pass over it */
    assert_int_equal(drop(false), T4_E_CORRUPT);
    submit(&(struct service_request){.op = SERVICE_DELETE_RANGE,
                                     .node.delete_range.key =
                                         slice_str(LIVE_PREFIX "blue")});
    for (int i = 0; i < 3;
         i++) { /* whatever the order of the ids, the newest key counts */
        struct record *r;

        created.tenant.id = strtoull(id[i], NULL, 16);
        assert_int_equal(keys_replace(new_work(), r = record(), NULL, 0), T4_OK);
        assert_int_equal(keys_replace(new_work(), NULL, r, 0), T4_OK);
        assert_int_equal(drop(false), T4_OK);
        assert_string_equal(answered("id"), id[i]);
        assert_non_null(strstr(member_text(work.out, "warning"), "3 dropped databases"));
    }
    assert_int_equal(ask(drop_database, id[1], false, ""), T4_OK);
    strcpy(url, answered("url"));
    for (int i = 0; i < 2; i++) {
        assert_int_equal(ask(drop_undo, i == 0 ? id[1] : "", false, i == 0 ? "red" : ""),
                         T4_OK);
        assert_string_equal(answered("id"), id[1 + i]);
        assert_string_equal(answered("url"), i == 0 ? url : object_url(store));
    }
    assert_int_equal(undrop(), T4_E_EXISTS);
}

/* --- the copy of a standby ------------------------------------------------------------ */

/* The catalog says that the primary has deleted the database. */
static void
begin_copy(unsigned what)
{
    begin();
    happen(what);
    edit_record("state", json_string("deleted"));
    set.standby.keep_ns = 0;
}

/* Returns true if nothing is left. */
static bool
prune(void)
{
    json_t *left;
    size_t n;

    catalog->copies_prune_ns = 0;
    copies_prune(new_work()->catalog);
    assert_null(catalog->places);
    n = json_object_size(left = store_listing(store));
    json_decref(left);
    return n == 0;
}

static void
test_which_copies_are_deleted(void **unused)
{
    struct objectlog_options o = {.env = env_posix(), .store = options.store};
    struct age age = {.ms = HOUR / MILLISECOND};

    (void)unused;
    for (int i = 0; i < 5; i++) {
        json_t *before;

        begin_copy(i == 0 ? 0 : COPY);
        if (i == 1)
            edit_record("lineage", json_string("of another database"));
        if (i == 2)
            edit_record("seal_key", json_string("gone"));
        if (i == 3) { /* only a valid record counts */
            edit_record("state", json_string("ready"));
            put_key(DELETED_PREFIX "invalid", buffer_slice(&record()->stored));
        }
        set.standby.keep_ns = i == 4 ? HOUR : 0;
        before = store_image(store);
        prune();
        assert_same_objects(store_image(store), before);
    }
    age.id = created.tenant.id;
    assert_int_equal(ages_store(&o, AGES_PREFIX "deleted-copies",
                                &(struct age_list){.at = &age, .n = 1}, &work.error),
                     T4_OK);
    spy.requests = 0;
    copies_prune(catalog); /* the next look is not due yet */
    assert_int_equal(spy.requests, 0);
    assert_true(prune());
    assert_false(has_event("cannot delete", false));
}

static void
test_a_failed_deletion_of_a_copy_is_finished(void **unused)
{
    (void)unused;
    for (unsigned n = 1, most = 1; n <= most; n++) {
        bool is_gone;

        begin_copy(COPY);
        spy = (struct spy){.act = spy_deny, .at = n};
        is_gone = prune();
        most = spy.requests >= n ? n + 1 : n;
        assert_int_equal(has_event("deleted the copy", false), is_gone);
        assert_int_equal(has_event("cannot delete the copy", false), !is_gone);
        assert_true(prune());
        assert_int_equal(spy.last_removed, 2); /* the locks, which identify it, go last */
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_a_drop_accepts),
        cmocka_unit_test(test_a_loss_after_the_drop),
        cmocka_unit_test(test_only_unused_data_is_deleted),
        cmocka_unit_test(test_only_own_objects_are_deleted),
        cmocka_unit_test(test_an_interrupted_deletion_knows_the_revisions_of_branches),
        cmocka_unit_test(test_what_comes_back),
        cmocka_unit_test(test_deleted_data_does_not_come_back),
        cmocka_unit_test(test_which_database_a_request_means),
        cmocka_unit_test(test_which_copies_are_deleted),
        cmocka_unit_test(test_a_failed_deletion_of_a_copy_is_finished),
        cmocka_unit_test(test_each_request_may_fail),
    };

    return cmocka_run_group_tests_name("database_drop", tests, set_up, tear_down);
}
