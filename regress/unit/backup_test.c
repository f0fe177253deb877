/*
 * backup_test.c - saves, checks and restores a small fleet in folders, also after damage.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "fleet/catalog/stored.h"
#include "format/servers.h"
#include "holdings.h"
#include "site_bed.h"
#include "tools/backup/backup.h"

#define BLUE "db/blue.00000000000000b1"
#define HIGH (INT64_C(1) << 55) /* no clock and no jump gets there */

static struct settings set;
static struct backup_options options;
static struct backup_result result;
static struct object_store *backups; /* that folder as a whole */
static struct db catalog;
static char told[200];
static struct error last_told;
static uint64_t attached_id, tick_ns;
static const char *more = "";        /* members of the next records */
static uint8_t era_id[ERA_ID_BYTES]; /* of the last restored database */

static void
note_progress(void *arg, const struct backup_progress *p)
{
    (void)arg, (void)p;
    now_ns += tick_ns;
}

/* Notes a failure as "NAME!", and a warning as "NAME?". */
static void
note_told(void *arg, const char *database, const struct error *what)
{
    (void)arg;
    last_told = *what;
    sprintf(strchr(told, '\0'), "%s%c", database != NULL ? database : "",
            what->status != T4_OK ? '!' : '?');
}

static void
note_index(void *arg, const struct backup_index *x)
{
    (void)arg;
    sprintf(strchr(told, '\0'), "%d:%d ", (int)x->number, (int)x->at[1].branches);
}

static t4_status
list(struct backup *b, struct error *why)
{
    return backup_list(b, note_index, why);
}

static t4_status
attach(void *arg, const struct record *r, struct error *why)
{
    (void)arg, (void)why;
    attached_id = r->tenant.id;
    if (json_object_get(r->json, "path") != NULL)
        return T4_E_INVALID;
    return member_int(r->json, "created") == 2 ? T4_OK : T4_E_INVALID;
}

static t4_status
restore_blue(struct backup *b, struct error *why)
{
    return backup_restore_one(b, &(struct backup_one){"blue", .attach = attach}, why);
}

static t4_status
run(t4_status (*command)(struct backup *, struct error *), const char *fleet,
    uint64_t number)
{
    char url[SCRATCH_ROOM + 32];
    const long held = holdings();
    struct backup *b;
    t4_status status;

    snprintf(url, sizeof url, "file://%s/%s", scratch, fleet != NULL ? fleet : "");
    options.fleet_url = fleet != NULL ? url : NULL;
    options.number = number;
    told[0] = '\0';
    if ((status = backup_open(&options, &b, &error)) == T4_OK)
        status = command(b, &error);
    backup_close(b, &result);
    assert_true(holds_at_most(held));
    return status;
}

static void
remove_folder(const char *name)
{
    char path[2 * SCRATCH_ROOM];

    snprintf(path, sizeof path, "%s/%s", scratch, name);
    scratch_remove(path);
}

static void
add_record(const char *key, const char *name, unsigned id, const char *state, int created)
{
    char json[200];

    snprintf(json, sizeof json,
             "{\"version\":1,\"name\":\"%s\",\"id\":\"%016x\",\"state\":\"%s\","
             "\"created\":%d,\"forced\":%s%s}",
             name, id, state, created, id != 0xb1 && state[0] == 'd' ? "true" : "false",
             more);
    db_write(&catalog, key, json);
}

static void
new_fleet(const char *story, uint32_t data_format)
{
    object_close(open_folder("fleet"));
    object_close(open_folder("fleet/db"));
    db_create(&catalog, open_folder("fleet/catalog"), 5, data_format);
    db_create(&family.main, open_folder("fleet/" BLUE), 9, data_format);
    add_record("databases/blue", "blue", 0xb1, "ready", 2);
    play(&family, story);
    backups = open_folder("backups");
    settings_default(&set);
    options = (struct backup_options){&set,
                                      object_url(backups),
                                      .objects = {&env, build_folder("plugins"), NULL, 0},
                                      .tmp = scratch,
                                      .progress = note_progress,
                                      .tell = note_told};
    options.fleet_objects = options.objects;
    tick_ns = attached_id = 0;
    more = "";
}

static int
remove_fleet(void **state)
{
    (void)state;
    object_close(catalog.store);
    object_close(family.main.store);
    object_close(backups);
    remove_folder("fleet");
    remove_folder("backups");
    remove_folder("new");
    return 0;
}

/* The log ends with one reset entry after the saved ones. */
static void
expect_restored(const char *path, const struct db *d)
{
    struct object_store *s = open_folder(path);
    struct lock_object l = lock_of(s, d->folder);
    struct verify_result v = verified(s, d->folder);
    struct manifest_object m;

    EXPECT(l.released && l.move == d->lock.move &&
           l.released_index == d->last.index + 1 && l.term > d->lock.term + 1000000);
    EXPECT(v.last_index == l.released_index && v.last_revision == l.released_revision &&
           v.last_revision > result.revision);
    EXPECT(manifest_decode(fetch(s, KEY(d->folder, MANIFEST_KEY)), &m) == T4_OK);
    EXPECT(m.eras.n == d->m.eras.n + (d->m.eras.n > 0) &&
           l.data_format == d->lock.data_format);
    if (m.eras.n > 0) {
        EXPECT(memcmp(era_id, m.eras.era[m.eras.n - 1].id, ERA_ID_BYTES) != 0);
        memcpy(era_id, m.eras.era[m.eras.n - 1].id, ERA_ID_BYTES);
    }
    EXPECT(fetch(s, RESTORING_KEY).len == 0 &&
           (fetch(s, FLEET_KEY).len > 0) == (path[0] == 'n'));
    object_close(s);
}

static void
each_backup_restores_its_own_state(void **state)
{
    static const struct {
        const char *story;
        uint64_t unchanged;
    } steps[] = {{"wcw", 0}, {"wa", 0},  {"s", 0}, {"", 1},         {"fWS", 0},
                 {"", 1},    {"LWS", 0}, {"h", 0}, {"lwrwcwagp", 0}};
    static struct family then[COUNT(steps)];
    int64_t before = 0;

    (void)state;
    new_fleet("", DATA_FORMAT_NEWEST);
    for (size_t i = 0; i < COUNT(steps); i++) {
        CASE("step %zu", i);
        family.main.last.revision += i + 1 == COUNT(steps) ? HIGH : 0;
        play(&family, steps[i].story);
        then[i] = family;
        EXPECT(run(backup_save, "fleet", 0) == T4_OK && told[0] == '\0' &&
               result.number == i + 1);
        EXPECT(result.counts.unchanged == steps[i].unchanged && result.counts.done == 1 &&
               result.requests > 0);
    }
    for (size_t i = 0; i < COUNT(steps); i += 2 - (i < 2)) {
        CASE("backup %zu", i + 1);
        remove_folder("new");
        EXPECT(run(backup_restore, "new", i + 1) == T4_OK && told[0] == '\0');
        EXPECT(result.revision > before && (before = result.revision) > HIGH);
        expect_restored("new/" BLUE, &then[i].main);
        if (i >= 4)
            expect_restored("new/" BLUE, &then[i].side);
    }
    EXPECT(run(backup_restore, "new", 0) == T4_E_EXISTS);
}

static void
damage_in_a_backup_is_found(void **state)
{
    struct buffer keys = {0}, body = {0};

    (void)state;
    new_fleet("wcwafWws", DATA_FORMAT_STANDBY);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK);
    for (int i = 0; i < 2; i++) {
        struct object_store *s = open_folder(i == 0 ? "backups/db/0000000000000000.1"
                                                    : "backups/db/00000000000000b1.1");

        buffer_clear(&keys);
        EXPECT(object_list(s, slice_str(""), slice_str(""), 1000, 0, note_key, &keys,
                           &error) == T4_OK &&
               keys.len > 0);
        for (const char *key = (char *)keys.data; key < (char *)keys.data + keys.len;
             key += strlen(key) + 1)
            for (int cuts = 0; cuts < 2 && strstr(key, "/latest") == NULL;
                 cuts++) { /* an image has those */
                CASE("%s, %d", key, cuts);
                buffer_clear(&body);
                buffer_append_slice(&body, fetch(s, key));
                cuts ? put(s, key, slice_of(body.data, body.len - 1)) : erase(s, key);
                EXPECT(run(backup_verify, NULL, 0) == T4_E_CORRUPT ||
                       (result.counts.failed == 1 &&
                        strcmp(told, i == 0 ? "catalog!" : "blue!") == 0));
                put(s, key, buffer_slice(&body));
            }
        object_close(s);
    }
    EXPECT(run(backup_restore, "new", 0) == T4_OK);
    expect_restored("new/" BLUE, &family.main);
    buffer_free(&keys);
    buffer_free(&body);
}

static void
a_bad_index_costs_only_its_own_backup(void **state)
{
    struct object_store *index;

    (void)state;
    new_fleet("wcs", DATA_FORMAT_NEWEST);
    index = open_folder("backups/index");
    EXPECT(run(list, NULL, 0) == T4_E_NOTFOUND &&
           run(backup_save, "new", 0) == T4_E_INVALID);
    for (int i = 0; i < 3; i++)
        EXPECT(run(backup_save, "fleet", 0) == T4_OK);
    erase(index, "backups/0000000002");
    put(index, "backups/0000000003", slice_str("junk"));
    EXPECT(run(backup_save, "fleet", 0) == T4_OK && result.number == 4 &&
           result.counts.unchanged == 1);
    EXPECT(run(list, NULL, 0) == T4_OK && strcmp(told, "1:0 !!4:0 ") == 0);
    EXPECT(run(list, NULL, 2) == T4_E_NOTFOUND && run(list, NULL, 3) == T4_E_CORRUPT);

    /* A long run leaves notes, which serve only its own repetition. */
    tick_ns = 11 * SECOND;
    options.is_full = true;
    EXPECT(run(backup_save, "fleet", 0) == T4_OK && result.counts.unchanged == 0);
    erase(index, "backups/0000000005");
    EXPECT(run(backup_save, "fleet", 0) == T4_OK && result.counts.unchanged == 1);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK && result.counts.unchanged == 0);
    object_close(index);

    /* A copy that has lost its state is made anew. */
    erase_below(index = open_folder("backups/db/00000000000000b1.6"), "states/", 0);
    options.is_full = false;
    play(&family, "lws");
    EXPECT(run(backup_save, "fleet", 0) == T4_OK && strcmp(told, "blue?") == 0);
    EXPECT(run(backup_verify, NULL, 0) == T4_OK && told[0] == '\0');
    object_close(index);
}

static void
a_database_without_a_copy_is_told(void **state)
{
    struct stored_records r = {0};
    struct object_store *s;

    (void)state;
    new_fleet("wcfWxs", DATA_FORMAT_NEWEST);
    add_record("dropped/lost.00000000000000c1", "lost", 0xc1, "dropped", 1);
    add_record("databases/empty", "empty", 0xe1, "ready", 1);
    add_record("databases/twin", "twin", 0xb1, "ready", 1);
    db_write(&catalog, "databases/wrong", "{}");
    EXPECT(run(backup_save, "fleet", 0) == T4_OK &&
           strcmp(told, "catalog!catalog!empty!") == 0);
    EXPECT(run(backup_verify, NULL, 0) == T4_OK && strcmp(told, "empty!") == 0);
    EXPECT(run(backup_restore, "new", 0) == T4_E_CORRUPT && strcmp(told, "empty!") == 0);
    s = open_folder("new/catalog");
    EXPECT(fetch(s, LOCK_KEY).len == 0);

    /* Only the same restore may continue. */
    set.lead.accept_loss = true;
    EXPECT(run(backup_save, "fleet", 0) == T4_OK &&
           run(backup_restore, "new", 2) == T4_E_EXISTS);
    options.above_revision = HIGH;
    EXPECT(run(backup_restore, "new", 1) == T4_E_EXISTS);
    options.above_revision = 0;
    EXPECT(run(backup_restore, "new", 1) == T4_OK && fetch(s, RESTORING_KEY).len == 0 &&
           fetch(s, FLEET_KEY).len == 0);
    EXPECT(strcmp(told, "empty!") == 0); /* the first run has finished the other one */
    EXPECT(stored_records_read(&set, s, scratch, 0, &r, &error) == T4_OK && r.n == 5);
    for (size_t i = 0; i < r.n; i++) {
        bool is_ready = r.at[i].is_valid && r.at[i].record.state == RECORD_READY;

        EXPECT(member_bool(r.at[i].record.json, "arrived") == is_ready &&
               r.at[i].version == 1 + is_ready);
    }
    stored_records_free(&r);
    EXPECT(verified(s, MAIN).last_index == catalog.last.index + 2);
    object_close(s);
    expect_restored("new/" BLUE, &family.main);
    EXPECT(lock_of(s = open_folder("new/" BLUE), SIDE).move == MOVE_REMOVED);
    object_close(s);
    remove_folder("new");
    options.above_revision = REVISION_HIGHEST;
    EXPECT(run(backup_restore, "new", 1) == T4_E_INVALID);
}

/* A newer version may list a database whose record this one does not understand. */
static void
a_database_without_a_readable_record_is_told(void **state)
{
    static const char key[] = "backups/0000000001";
    struct object_store *index;
    struct backup_index x = {0};
    struct buffer body = {0};

    (void)state;
    new_fleet("wcs", DATA_FORMAT_NEWEST);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK);
    index = open_folder("backups/index");
    EXPECT(backup_index_decode(fetch(index, key), &x) == T4_OK && x.n == 2);
    x.at[1].id++; /* no record has that id */
    backup_index_encode(&body, &x);
    put(index, key, buffer_slice(&body));
    object_close(index);
    EXPECT(run(backup_restore, "new", 0) == T4_E_CORRUPT && strcmp(told, "blue!") == 0);
    EXPECT(last_told.status == T4_E_UNSUPPORTED && result.counts.failed == 1);
    backup_index_free(&x);
    buffer_free(&body);
}

static void
one_database_continues_above_its_namesakes(void **state)
{
    char path[64];

    (void)state;
    new_fleet("wcws", DATA_FORMAT_NEWEST);
    add_record("dropped/blue.00000000000000a1", "blue", 0xa1, "dropped", 1);
    add_record("dropped/blue.00000000000000c1", "blue", 0xc1, "dropped", 3);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK);
    for (int k = 0; k < 3; k++) {
        struct db saved = family.main;
        uint64_t taken = attached_id;

        family.main.last.revision = k * HIGH;
        db_release(&family.main);
        family.main = saved;
        if (k == 2)
            add_record("databases/blue", "blue", 0xb1, "detached", 2);
        EXPECT(run(restore_blue, "fleet", 0) == T4_OK && attached_id != 0xb1 &&
               attached_id != taken);
        EXPECT(result.revision > k * HIGH && result.revision < (k + 1) * HIGH);
        snprintf(path, sizeof path, "fleet/db/blue.%016" PRIx64, attached_id);
        expect_restored(path, &family.main);
    }
}

static void
records_decide_what_is_saved_and_where_it_returns(void **state)
{
    struct stored_records r = {0};
    struct object_store *s;

    (void)state;
    new_fleet("wcwfW", DATA_FORMAT_NEWEST);
    db_mark(&family.main, MOVE_PROMOTING);
    add_record("databases/blue", "other", 0xb1, "ready", 2);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK &&
           run(restore_blue, "fleet", 0) == T4_E_NOTFOUND);

    /* The order of the names is not that of the ids.  Two places are not allowed. */
    more = ",\"path\":\"" BLUE "\"";
    add_record("databases/blue", "blue", 0xb1, "ready", 2);
    more = ",\"path\":\"catalog\"";
    add_record("databases/alien", "alien", 0xf1, "ready", 1);
    add_record("dropped/old.00000000000000f2", "old", 0xf2, "dropped", 1);
    db_release(&catalog);
    for (int i = 0; i < 2; i++)
        EXPECT(run(backup_save, "fleet", 0) == T4_OK && result.counts.failed == 2 &&
               strstr(last_told.message, "overlaps") != NULL);

    /* One database returns to a new place, above the first revision of its namesake. */
    more = ",\"first_revision\":\"0080000000000000\"";
    add_record("dropped/blue.00000000000000a1", "blue", 0xa1, "dropped", 1);
    EXPECT(run(restore_blue, "fleet", 0) == T4_OK && result.revision > HIGH);

    set.lead.accept_loss = true;
    EXPECT(run(backup_restore, "new", 0) == T4_OK);
    EXPECT(lock_of(s = open_folder("new/" BLUE), MAIN).move == MOVE_PROMOTING);
    object_close(s);
    EXPECT(stored_records_read(&set, s = open_folder("new/catalog"), scratch, 0, &r,
                               &error) == T4_OK &&
           r.n == 3);
    for (size_t i = 0; i < r.n; i++)
        EXPECT(json_object_get(r.at[i].record.json, "path") == NULL);
    stored_records_free(&r);
    object_close(s);

    /* A database that has got a seal key since then must not return without a seal. */
    more = ",\"seal_key\":\"own\"";
    add_record("databases/blue", "blue", 0xb1, "ready", 2);
    EXPECT(run(restore_blue, "fleet", 0) == T4_E_INVALID &&
           strstr(error.message, "seal key") != NULL);
}

/* Each command must refuse, and leave the object that is in its way as it is. */
static void
nothing_that_is_in_the_way_is_replaced(void **state)
{
    static const struct {
        const char *folder, *key;
        t4_status (*command)(struct backup *, struct error *);
        t4_status status;
    } rows[] = {{"new/catalog", "notes", backup_restore, T4_E_EXISTS},
                {"new/catalog", RESTORING_KEY, backup_restore, T4_E_EXISTS},
                {"new/" BLUE, LOCK_KEY, backup_restore, T4_E_CORRUPT},
                {"fleet/catalog", CLUSTER_KEY, backup_save, T4_E_INVALID}};

    (void)state;
    new_fleet("wcs", DATA_FORMAT_NEWEST);
    EXPECT(run(backup_save, "fleet", 0) == T4_OK);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct object_store *s;

        CASE("%s of %s", rows[i].key, rows[i].folder);
        remove_folder("new");
        object_close(open_folder("new"));
        object_close(open_folder("new/db"));
        put(s = open_folder(rows[i].folder), rows[i].key, slice_str("mine"));
        EXPECT(run(rows[i].command, i < 3 ? "new" : "fleet", 0) == rows[i].status);
        EXPECT(strstr(error.message, "another fleet") == NULL);
        EXPECT(slice_equal(fetch(s, rows[i].key), slice_str("mine")));
        EXPECT(i == 3 || fetch(s, MANIFEST_KEY).len == 0);
        object_close(s);
    }
}

int
main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(records_decide_what_is_saved_and_where_it_returns,
                                  remove_fleet),
        cmocka_unit_test_teardown(nothing_that_is_in_the_way_is_replaced, remove_fleet),
        cmocka_unit_test_teardown(a_database_without_a_copy_is_told, remove_fleet),
        cmocka_unit_test_teardown(one_database_continues_above_its_namesakes,
                                  remove_fleet),
        cmocka_unit_test_teardown(a_database_without_a_readable_record_is_told,
                                  remove_fleet),
        cmocka_unit_test_teardown(a_bad_index_costs_only_its_own_backup, remove_fleet),
        cmocka_unit_test_teardown(each_backup_restores_its_own_state, remove_fleet),
        cmocka_unit_test_teardown(damage_in_a_backup_is_found, remove_fleet)};

    (void)argc;
    return RUN_TESTS(tests, argv);
}
