/*
 * collect_test.c - a round of removal deletes exactly what nothing needs, whatever goes wrong.
 *
 * All cases begin with one store that has garbage of every kind.  find_garbage() states the rule,
 * and each round is compared with it.  The last cases check which checkpoints the list gives up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "checkpoint_bed.h"
#include "log/objectlog/damage.h"
#include "spy_store.h"

#define BRANCH BRANCHES_PREFIX "0000000000000000-0000000000000001/"
#define LEFTOVER BRANCHES_PREFIX "0000000000000000-0000000000000009/"
#define GRANDCHILD BRANCHES_PREFIX "0000000000000001-0000000000000008/"

enum runner { BY_HAND, DRY_RUN, STANDBY, LEADER, ONLY_CHECKPOINTS, RUNNERS };

static struct object_store *store, *spied;
static struct objectlog *reader;
static json_t *littered, *tidied; /* images before and after the leader's own rounds */
static struct branch_line branches[3];
static struct collector leader;
static json_t *reported;
static struct gc_result result;
static struct error error;

static struct manifest_object
manifest(void)
{
    struct manifest_object m;

    assert_int_equal(manifest_decode(store_get(store, MANIFEST_KEY), &m), T4_OK);
    return m;
}

static void
put_manifest(struct manifest_object m)
{
    struct buffer text = {0};

    m.counter++;
    manifest_encode(&text, &m);
    store_put(store, MANIFEST_KEY, buffer_slice(&text));
    buffer_free(&text);
}

static void
put_registry(uint64_t counter, size_t n)
{
    struct buffer text = {0};

    registry_encode(&text, &(struct registry){counter, .line = branches, .n = n});
    store_put(store, REGISTRY_KEY, buffer_slice(&text));
    buffer_free(&text);
}

/* Writes only what differs.  The leader's collector starts again, too. */
static void
set_store(json_t *image)
{
    json_t *there = store_listing(store);

    EACH_KEY(key, there)
    {
        if (json_object_get(image, key) == NULL)
            store_remove(store, key);
    }
    EACH_KEY(key, image)
    {
        json_t *body = json_object_get(image, key);
        size_t n = json_string_length(body);

        if (strstr(key, "/latest") != NULL || key_begins(key, "log/") ||
            (size_t)json_integer_value(json_object_get(there, key)) != n)
            store_put(store, key, slice_of(json_string_value(body), n));
    }
    json_decref(there);
    collector_free(&leader);
}

static void
add_history(struct lead *l, unsigned checkpoints, unsigned work)
{
    while (checkpoints-- > 0) {
        for (unsigned i = 0; i <= checkpoints % 2; i++) {
            log_model_put(l->model, i == 0 ? "a" : "b", "value");
            assert_int_equal(lead_upload(l, l->model->n, &error), T4_OK);
        }
        lead_do(l, work | (checkpoints == 2 ? WORK_FOLD : 0));
    }
}

static int
set_up(void **unused)
{
    static const char *const others[] = {
        "wal/notes",       "log/notes",      "checkpoint/notes",
        "run/notes",       "sst/notes",      BRANCHES_PREFIX "0000000000000000-notes",
        BRANCH LOCK_KEY,   BRANCH "cluster", GRANDCHILD "cluster",
        LEFTOVER "wal/00", LEFTOVER "wal/01"};
    struct log_model model = {.keys = 2, .value_bytes = 5};
    char url[SCRATCH_ROOM + 32], key[ARCHIVE_KEY_BYTES];
    struct manifest_object m;
    struct lead l;

    (void)unused;
    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    lead_init(&l, "store", NULL, &model, 5);
    snprintf(url, sizeof url, "file://%s/store", lead_folder());
    store = store_open(url, false);
    spied = store_open(url, true);
    reader =
        objectlog_new(&(struct objectlog_options){.env = env_posix(), .store = store});
    for (int term = 1; term <= 2; term++) {
        assert_int_equal(lead_take(&l, &error), T4_OK);
        add_history(&l, 4, WORK_CHECKPOINT | WORK_ARCHIVE);
    }
    m = manifest();
    branches[0] =
        (struct branch_line){"b", 1, BRANCH_READY, .checkpoint = m.checkpoint[6]};
    branches[1] =
        (struct branch_line){"c", 2, BRANCH_READY, .checkpoint = m.checkpoint[3]};
    branches[2] = (struct branch_line){"d", 3, .state = BRANCH_REMOVING};
    put_registry(2, 3);
    for (size_t i = 0; i < sizeof others / sizeof *others; i++)
        store_put(store, others[i], slice_str("other"));
    archive_key(key, 0, 2); /* two archives may hold the same slots */
    store_put(store, "log/00000000000000000000-00000000000000000001",
              store_get(store, key));
    assert_int_equal(publish_retirement(l.checkpointer, &(struct window){0}, &error),
                     T4_OK);
    add_history(&l, 1, WORK_CHECKPOINT | WORK_ARCHIVE);
    m = manifest();
    add_history(&l, 1, WORK_ARCHIVE); /* the first image has it, but not its manifest */
    littered = store_image(store);
    lead_do(&l, WORK_COLLECT);
    lead_do(&l, WORK_COLLECT);
    tidied = store_image(store);
    set_store(littered);
    put_manifest(m);
    json_decref(littered);
    littered = store_image(store);
    lead_free(&l);
    log_model_free(&model);
    return 0;
}

static int
tear_down(void **unused)
{
    (void)unused;
    collector_free(&leader);
    json_decref(littered);
    json_decref(tidied);
    json_decref(reported);
    objectlog_close(reader);
    object_close(spied);
    object_close(store);
    scratch_remove(lead_folder());
    return 0;
}

/* --- the rule ----------------------------------------------------------------------- */

/* Adds all that a checkpoint consists of.  False: some of that cannot be read. */
static bool
add_parts(json_t *needed, const struct checkpoint_name *name)
{
    char key[SST_KEY_BYTES + CHECKPOINT_KEY_BYTES];
    struct checkpoint_object o;
    struct run_index run;

    checkpoint_key(key, name->term, name->revision, name->index);
    json_object_set_new(needed, key, json_true());
    if (objectlog_fetch_checkpoint(reader, name, &o, &error) != T4_OK)
        return false;
    for (const struct checkpoint_run *r = o.run; r < o.run + o.n_runs; r++) {
        if (run_fetch(reader, r, &run, &error) != T4_OK)
            return false;
        run_key(key, r->sha256, r->term, r->index);
        json_object_set_new(needed, key, json_true());
        for (size_t i = 0; i < run.n; i++) {
            sst_key(key, run.sst[i].info.sha256, run.sst[i].term, run.sst[i].index);
            json_object_set_new(needed, key, json_true());
        }
        run_index_free(&run);
    }
    return true;
}

/* Adds the raw segments that an archive replaces.  False: it is needed for that, but damaged. */
static bool
add_archived(json_t *garbage, json_t *all, const struct manifest_object *m,
             const char *archive, uint64_t first, uint64_t last)
{
    struct archive a = {0};
    bool is_whole =
             archive_decode(slice_str(archive), store_get(store, archive), &a) == T4_OK,
         has_raw = false;
    char key[SLOT_KEY_BYTES];

    for (uint64_t slot = first; slot <= last && slot < m->floor.next_slot; slot++) {
        slot_key(key, slot);
        has_raw |= json_object_get(all, key) != NULL;
    }
    for (size_t i = 0; is_whole && i < a.n && a.slot[i].slot < m->floor.next_slot; i++) {
        slot_key(key, a.slot[i].slot);
        if (a.cluster_id == m->cluster_id && a.lineage == m->lineage &&
            !a.slot[i].skipped && json_object_get(all, key) != NULL)
            json_object_set(garbage, key, json_object_get(all, key));
    }
    if (is_whole)
        archive_free(&a);
    return is_whole || !has_raw || last < m->archive.next_slot;
}

/* Returns the listing of what must go, or NULL if damage hides what is needed. */
static json_t *
find_garbage(enum runner runner, json_t *all)
{
    json_t *needed = json_object(), *garbage = json_object();
    struct manifest_object m = manifest();
    struct registry r = {0};
    uint64_t lost_pin = 0, term, index;
    bool is_known = true;

    registry_decode(store_get(store, REGISTRY_KEY), &r);
    for (uint32_t i = 0; i < m.n_checkpoints; i++)
        is_known &= add_parts(needed, &m.checkpoint[i]);
    for (size_t i = 0; i < r.n; i++) /* the pins are in the order of their indexes */
        if (r.line[i].checkpoint.index != 0 && !add_parts(needed, &r.line[i].checkpoint))
            lost_pin = r.line[i].checkpoint.index;
    is_known &= lost_pin == 0 || runner == LEADER;
    EACH_KEY(key, all)
    {
        struct t4_slice name = slice_str(key);
        uint8_t hash[SHA256_BYTES];
        bool goes = key_begins(key, LEFTOVER) && runner != STANDBY;

        if (archive_key_parse(name, &term, &index)) {
            is_known &= add_archived(garbage, all, &m, key, term, index);
            goes = index < m.archive.next_slot && runner != ONLY_CHECKPOINTS;
        } else if (checkpoint_key_parse(name, &term, &(int64_t){0}, &index) ||
                   (runner != ONLY_CHECKPOINTS &&
                    (run_key_parse(name, hash, &term, &index) ||
                     sst_key_parse(name, hash, &term, &index)))) {
            bool is_of_fold =
                !key_begins(key, "checkpoint/") && term == m.term &&
                (runner == STANDBY ? index > m.newest.run[m.newest.n_runs - 1].index
                                   : runner == LEADER && index == m.newest.index - 1);

            goes = json_object_get(needed, key) == NULL && !is_of_fold &&
                   index > lost_pin &&
                   (term < m.term || (term == m.newest.term && index <= m.newest.index));
        }
        if (goes)
            json_object_set(garbage, key, json_object_get(all, key));
    }
    registry_free(&r);
    json_decref(needed);
    if (!is_known)
        json_decref(garbage);
    return is_known ? garbage : NULL;
}

/* --- rounds ------------------------------------------------------------------------- */

static void
note_removal(void *unused, const char *key, uint64_t bytes)
{
    (void)unused;
    json_object_set_new(reported, key, json_integer((json_int_t)bytes));
}

static t4_status
run_round(enum runner runner)
{
    struct gc_options o = {env_posix(), spied, .dry_run = runner == DRY_RUN,
                           .removing = note_removal};
    struct manifest_object m = manifest();
    t4_status status;

    json_decref(reported);
    reported = json_object();
    if (runner == BY_HAND || runner == DRY_RUN)
        return checkpoint_gc(&o, &result, &error);
    if (runner == STANDBY)
        return checkpoint_gc_standby(&o, &m, &error);
    leader.log = objectlog_new(&(struct objectlog_options){.env = o.env, .store = spied});
    leader.term = m.term;
    leader.removing = note_removal;
    leader.passes_lost_pins = runner == LEADER;
    leader.spared[0] = m.newest.index - 1;
    leader.n_spared = 1;
    leader.only_checkpoints = runner == ONLY_CHECKPOINTS;
    leader.result = (struct gc_result){0};
    status = collect(&leader, true, &error);
    objectlog_close(leader.log);
    result = leader.result;
    return status;
}

static void
leave_out(json_t *listing, json_t *keys)
{
    EACH_KEY(key, keys)
    {
        json_object_del(listing, key);
    }
}

/* Counts the objects whose keys begin with one of these letters. */
static uint64_t
count_in(json_t *listing, const char *letters, uint64_t *bytes)
{
    uint64_t n = *bytes = 0;

    EACH_KEY(key, listing)
    {
        if (strchr(letters, key[0]) != NULL && strchr(key, '/') != NULL) {
            *bytes += (uint64_t)json_integer_value(json_object_get(listing, key));
            n++;
        }
    }
    return n;
}

/* Returns the listing of what fences must replace: the rest below the log and its archives. */
static json_t *
find_unfenced(json_t *all, json_t *garbage)
{
    uint64_t begins = manifest().archive.next_slot, below = begins, first, last;
    json_t *unfenced = json_object();

    EACH_KEY(key, all)
    {
        if (archive_key_parse(slice_str(key), &first, &last) && last >= begins &&
            first < below)
            below = first;
    }
    EACH_KEY(key, all)
    {
        if (garbage != NULL && slot_key_parse(slice_str(key), &first) && first < below &&
            json_object_get(garbage, key) == NULL &&
            json_integer_value(json_object_get(all, key)) != FENCE_OBJECT_BYTES)
            json_object_set(unfenced, key, json_object_get(all, key));
    }
    return unfenced;
}

/* Compares a round's status, effect and report with the rule. */
static void
check_round(enum runner runner)
{
    json_t *all = store_listing(store), *garbage = find_garbage(runner, all);
    json_t *unfenced = find_unfenced(all, garbage);
    uint64_t bytes;

    spy = (struct spy){0};
    assert_int_equal(run_round(runner), garbage != NULL ? T4_OK : T4_E_CORRUPT);
    assert_int_equal(spy.puts, runner != DRY_RUN ? json_object_size(unfenced) : 0);
    if (garbage == NULL) {
        json_decref(unfenced);
        assert_true(strstr(error.message, "nothing is deleted") != NULL ||
                    strstr(error.message, "log/") != NULL);
        json_object_del(all, LEFTOVER "wal/00"); /* only the registry decides on these */
        json_object_del(all, LEFTOVER "wal/01");
        assert_same_objects(store_listing(store), all);
        return;
    }
    if (runner == DRY_RUN)
        assert_same_objects(store_listing(store), json_copy(all));
    leave_out(all, garbage);
    json_object_update(garbage, unfenced);
    EACH_KEY(key, unfenced)
    {
        json_object_set_new(all, key, json_integer(FENCE_OBJECT_BYTES));
    }
    json_decref(unfenced);
    if (runner != STANDBY) {
        assert_int_equal(result.paused, GC_RUNS);
        assert_int_equal(result.objects, count_in(garbage, "bclrsw", &bytes));
        assert_int_equal(result.bytes, bytes);
        assert_int_equal(
            result.kept,
            count_in(all, runner == ONLY_CHECKPOINTS ? "c" : "clrs", &bytes));
        assert_int_equal(result.kept_bytes, bytes);
        assert_same_objects(json_copy(reported), json_copy(garbage));
    }
    if (runner != DRY_RUN)
        assert_same_objects(store_listing(store), json_copy(all));
    json_decref(all);
    json_decref(garbage);
}

/* Adds objects that nothing names, as failed attempts of any term leave them. */
static void
add_orphans(uint64_t index, int64_t revision)
{
    char key[SST_KEY_BYTES + CHECKPOINT_KEY_BYTES];
    const uint8_t hash[SHA256_BYTES] = {1};
    uint64_t newest = manifest().newest.term;

    for (uint64_t term = newest - 1; term <= newest + 1; term++) {
        checkpoint_key(key, term, revision, index);
        if (store_get(store, key).len == 0)
            store_put(store, key, slice_str("orphan"));
        run_key(key, hash, term, index);
        store_put(store, key, slice_str("orphan"));
        sst_key(key, hash, term, index);
        store_put(store, key, slice_str("orphan"));
    }
}

static void
test_exactly_the_garbage_goes(void **unused)
{
    (void)unused;
    for (unsigned i = 0; i < 2 * RUNNERS; i++) {
        struct manifest_object m;

        set_store(littered);
        m = manifest();
        m.term += i / RUNNERS; /* a new leader has no checkpoint yet */
        put_manifest(m);
        add_orphans(branches[0].checkpoint.index, branches[0].checkpoint.revision);
        for (uint64_t index = m.newest.index - 1; index <= m.newest.index + 1; index++)
            add_orphans(index, m.newest.revision);
        check_round(i % RUNNERS);
        assert_true(i % RUNNERS == STANDBY || result.objects > 10);
    }
}

static void
test_a_leader_follows_the_registry(void **unused)
{
    (void)unused;
    set_store(littered);
    branches[2].state = BRANCH_MAKING;
    put_registry(3, 3);
    branches[2].state = BRANCH_REMOVING;
    assert_int_equal(run_round(LEADER), T4_OK);
    assert_int_equal(result.paused, GC_HELD);
    assert_int_equal(result.objects, 2); /* only the leftover folder */
    for (size_t n = 3; n > 0; n--) {     /* what a branch has pinned goes after it */
        put_registry(10 - n, n);
        check_round(LEADER);
    }
    store_remove(store, BRANCH "cluster"); /* so that only the counter tells */
    put_registry(8, 0);
    for (int i = 0; i < 2; i++) { /* it does not get used to an older version */
        assert_int_equal(run_round(LEADER), T4_OK);
        assert_int_equal(result.paused, GC_REGISTRY_LOST);
        assert_int_equal(result.objects, 0);
    }
}

enum harm { LOST, DAMAGED, OF_OTHER_CLUSTER, OF_OTHER_LINEAGE, HARMS };

static void
do_harm(const char *key, enum harm harm)
{
    struct t4_slice old = store_get(store, key);
    struct archive a, other = {0};
    struct buffer object = {0};

    if (harm == LOST)
        store_remove(store, key);
    else if (harm == DAMAGED)
        store_put(store, key, slice_str("?"));
    if (harm <= DAMAGED)
        return;
    assert_int_equal(archive_decode(slice_str(key), old, &a), T4_OK);
    other.cluster_id = a.cluster_id + (harm == OF_OTHER_CLUSTER);
    other.lineage = a.lineage + (harm == OF_OTHER_LINEAGE);
    other.begin = a.begin;
    other.end = a.end;
    archive_begin(&object, &other);
    for (struct archive_slot *s = a.slot; s < a.slot + a.n; s++)
        if (s->skipped)
            archive_add_skipped(&other, s);
        else
            archive_add_segment(&object, &other, s,
                                slice_of(old.data + s->offset, s->length));
    archive_end(&object, &other);
    store_put(store, key, buffer_slice(&object));
    archive_free(&a);
    archive_free(&other);
    buffer_free(&object);
}

static void
test_each_object_may_be_lost_damaged_or_foreign(void **unused)
{
    (void)unused;
    EACH_KEY(key, littered)
    {
        bool is_archive = key_begins(key, "log/0"), is_slot = key_begins(key, "wal/0");
        unsigned harms = is_archive ? HARMS : is_slot ? 1 : DAMAGED + 1;
        uint64_t first, last;

        if (!is_archive && !is_slot && !key_begins(key, "checkpoint/0") &&
            (!key_begins(key, "run/") || json_object_get(tidied, key) == NULL))
            continue;
        for (enum harm harm = LOST; harm < harms; harm++) {
            set_store(littered);
            do_harm(key, harm);
            check_round(harm == DAMAGED ? LEADER : BY_HAND);
        }
        if (archive_key_parse(slice_str(key), &first, &last)) {
            set_store(littered);
            for (char slot[SLOT_KEY_BYTES]; first <= last; first++) {
                slot_key(slot, first); /* without its raw slots, no round needs it */
                store_remove(store, slot);
            }
            do_harm(key, DAMAGED);
            check_round(BY_HAND);
        }
    }
}

/* --- something happens before the Nth request ----------------------------------------- */

static t4_status
take_over(char kind, struct t4_slice key)
{
    struct manifest_object m = manifest();

    (void)key;
    m.term++;
    put_manifest(m);
    spy.removes = kind == 'r';
    return T4_OK;
}

static t4_status
let_server_tidy(char kind, struct t4_slice key)
{
    (void)kind, (void)key;
    set_store(tidied);
    return T4_OK;
}

static void
test_each_request_may_be_disturbed(void **unused)
{
    json_t *clean, *found;
    unsigned requests;

    (void)unused;
    set_store(littered);
    check_round(BY_HAND);
    requests = spy.requests;
    clean = store_listing(store);
    for (unsigned n = 1; n <= requests; n++) {
        set_store(littered);
        spy = (struct spy){.act = spy_deny, .at = n};
        assert_int_equal(run_round(BY_HAND), T4_E_DENIED);
        assert_int_equal(run_round(BY_HAND), T4_OK);
        assert_same_objects(store_listing(store), json_copy(clean));

        set_store(littered);
        spy = (struct spy){.act = let_server_tidy, .at = n};
        assert_int_equal(run_round(BY_HAND), T4_OK);
        found = store_listing(store);
        assert_int_equal(json_object_size(found), json_object_size(tidied));
        json_decref(found);

        set_store(littered); /* only a removal that is on its way follows a takeover */
        spy = (struct spy){.act = take_over, .at = n};
        assert_true(run_round(LEADER) == T4_E_PRECONDITION || spy.requests <= n);
        assert_true(spy.removes <= 1 || spy.requests < n);
    }
    json_decref(clean);
}

static t4_status
rewrite_manifest(char kind, struct t4_slice key)
{
    if (kind == 'g' && slice_equal(key, slice_str(MANIFEST_KEY)))
        put_manifest(manifest());
    return spy.requests < 1000 ? T4_OK : T4_E_DENIED;
}

static void
test_damage_is_reported_beside_a_busy_server(void **unused)
{
    struct checkpoint_name pin = branches[0].checkpoint;
    char key[CHECKPOINT_KEY_BYTES];

    (void)unused;
    set_store(tidied);
    checkpoint_key(key, pin.term, pin.revision, pin.index);
    store_remove(store, key);
    spy = (struct spy){.act = rewrite_manifest};
    assert_int_equal(run_round(BY_HAND), T4_E_CORRUPT);
    assert_true(spy.requests < 1000);
}

/* --- a registry that seems not to exist (I8) ------------------------------------------ */

static struct absence {
    enum runner runner;
    int lines;             /* -1: it really does not exist */
    unsigned hidden_reads; /* the store says so this many times */
    t4_status put, status;
    unsigned puts;
    int paused;
} absence;

static t4_status
hide_registry(char kind, struct t4_slice key)
{
    if (!slice_has_prefix(key, slice_str(BRANCHES_PREFIX)))
        return T4_OK;
    if (kind == 'g' && absence.hidden_reads > 0)
        return absence.hidden_reads--, T4_E_NOTFOUND;
    return kind == 'l' ? SPY_NOTHING : kind == 'p' ? absence.put : T4_OK;
}

static void
test_a_missing_registry_is_confirmed(void **unused)
{
    static const struct absence cases[] = {
        {BY_HAND, -1, .puts = 1},
        {BY_HAND, -1, .put = T4_E_NOSPACE, .puts = 1},
        {BY_HAND, -1, .put = T4_E_DENIED, .status = T4_E_DENIED, .puts = 1},
        {DRY_RUN, -1, .puts = 0},
        {STANDBY, -1, .puts = 0},
        {BY_HAND, 0, 1, .puts = 1},
        {BY_HAND, 1, 1, .puts = 1, .paused = GC_HELD},
        {BY_HAND, 1, 2, .puts = 1, .paused = GC_REGISTRY_LOST},
    };

    (void)unused;
    for (const struct absence *c = cases; c < cases + sizeof cases / sizeof *c; c++) {
        bool goes = c->status == T4_OK && c->paused == GC_RUNS && c->runner != DRY_RUN;
        size_t before;

        set_store(littered);
        before = count_objects(store, "checkpoint/");
        if (c->lines < 0)
            store_remove(store, REGISTRY_KEY);
        else
            put_registry(2, (size_t)c->lines);
        absence = *c;
        spy = (struct spy){.act = hide_registry};
        result.paused = GC_RUNS;
        assert_int_equal(run_round(c->runner), c->status);
        assert_int_equal(result.paused, c->paused);
        assert_int_equal(count_objects(store, "checkpoint/") < before, goes);
        if (goes) { /* a round without garbage needs no proof */
            store_remove(store, REGISTRY_KEY);
            assert_int_equal(run_round(c->runner), T4_OK);
        }
        assert_int_equal(spy.puts, c->puts);
    }
}

/* --- the list ----------------------------------------------------------------------- */

static void
note_retired(void *sum, const struct checkpoint_name *checkpoint)
{
    *(uint64_t *)sum += checkpoint->index;
}

static void
test_retiring_by_hand(void **unused)
{
    (void)unused;
    spy = (struct spy){0};
    for (unsigned i = 0; i < 4; i++) {
        uint64_t shown = 0, oldest;
        struct gc_options o = {env_posix(),      spied,         .dry_run = i & 1,
                               .retires = i & 2, .arg = &shown, .retiring = note_retired};

        set_store(littered);
        oldest = manifest().checkpoint[2].index;
        assert_int_equal(checkpoint_gc(&o, &result, &error), T4_OK);
        assert_int_equal(shown, o.dry_run || o.retires ? oldest : 0);
        assert_int_equal(manifest().n_checkpoints, o.retires && !o.dry_run ? 2 : 3);
    }
}

/* Checkpoint i has index i, and was made at second i.  Bit i - 1 makes it a restored one. */
static struct manifest_object
list_of(uint32_t n, uint64_t restored)
{
    struct manifest_object m = {0};

    for (uint64_t i = 1; i <= n; i++) {
        list_add(&m, &(struct checkpoint_object){.index = i, .time_ms = i * 1000},
                 (uint8_t[HASH_BYTES]){0});
        m.checkpoint[0].restore.revision = restored >> (i - 1) % 64 & 1;
    }
    return m;
}

/* Without a retention, two stay.  A restored one stays while the log reaches back beyond it. */
static void
test_which_checkpoints_may_go(void **unused)
{
    (void)unused;
    for (unsigned i = 0; i < 6 * 8 * 4 * 4; i++) {
        uint32_t n = i % 6, restored = i / 6 % 8, cut = i / 48 % 4, asked = i / 192,
                 may = 0;
        struct manifest_object m = list_of(n, restored), copy;

        while (may + 2 < n && (!(restored >> may & 1) || may < cut))
            may++;
        m.archive.last_index = cut;
        copy = m;
        assert_int_equal(list_oldest_serves(&m, 2000, 999 + asked), n >= 1 && asked <= 1);
        assert_int_equal(list_oldest_serves(&m, 2000, 0), n >= 2);
        assert_int_equal(list_trim(&m, asked), may > 0 && asked > 0);
        assert_int_equal(m.n_checkpoints, n - (asked < may ? asked : may));
        assert_int_equal(list_retire(&copy, 9000, 0), may > 0);
        assert_int_equal(copy.n_checkpoints, n - may);
        assert_true(n == 0 || copy.checkpoint[n - may - 1].index == may + 1);
    }
}

static void
test_a_full_list_keeps_its_restores(void **unused)
{
    struct manifest_object m = list_of(3 * 64, UINT64_C(0x3333333333333333));

    (void)unused;
    assert_int_equal(m.n_checkpoints, MANIFEST_CHECKPOINTS_MAX);
    assert_int_equal(list_count_restores(&m), 3 * 32);
    m = list_of(5, 0);
    list_begin_at(&m, 2, &(struct checkpoint_object){.index = 3});
    assert_true(m.n_checkpoints == 3 && m.checkpoint[0].index == 3 &&
                m.newest.index == 3);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_which_checkpoints_may_go),
        cmocka_unit_test(test_a_full_list_keeps_its_restores),
        cmocka_unit_test(test_exactly_the_garbage_goes),
        cmocka_unit_test(test_a_leader_follows_the_registry),
        cmocka_unit_test(test_a_missing_registry_is_confirmed),
        cmocka_unit_test(test_retiring_by_hand),
        cmocka_unit_test(test_damage_is_reported_beside_a_busy_server),
        cmocka_unit_test(test_each_object_may_be_lost_damaged_or_foreign),
        cmocka_unit_test(test_each_request_may_be_disturbed),
    };

    return cmocka_run_group_tests_name("collect", tests, set_up, tear_down);
}
