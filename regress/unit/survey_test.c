/*
 * survey_test.c - the survey of a store's log, against a model that knows what was lost.
 *
 * The model writes every short history, and remembers what each slot held and when it was sent.
 * It then loses every object and every pair of objects, in every way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/entry.h"
#include "log/objectlog/survey.h"
#include "spy_store.h"

constexpr unsigned SLOTS = 6;

/* --- a store in memory -------------------------------------------------------------- */

enum { LOCK = SLOTS, ARCHIVE, MANIFEST, CLUSTER, OBJECTS };
enum fate { KEPT, DELETED, DAMAGED, STRAY };

static struct object {
    char key[ARCHIVE_KEY_BYTES];
    struct buffer bytes, stray;
    enum fate fate;
} object[OBJECTS];
static struct object_store *store;
static _Thread_local unsigned requests;

static bool
exists(const struct object *o)
{
    return o->bytes.len > 0 && o->fate != DELETED;
}

static t4_status
get(struct t4_store *, struct t4_call *, struct t4_slice key, uint64_t, uint64_t,
    t4_sink_fn *sink, void *arg, struct t4_object_info *info)
{
    requests++;
    for (const struct object *o = object; o < object + OBJECTS; o++)
        if (exists(o) && slice_equal(key, slice_str(o->key))) {
            struct t4_slice bytes =
                buffer_slice(o->fate == STRAY ? &o->stray : &o->bytes);

            info->length = bytes.len -= o->fate == DAMAGED ? 9 : 0;
            info->tag[0] = 'a';
            info->tag_length = 1;
            return sink(arg, bytes);
        }
    return T4_E_NOTFOUND;
}

static t4_status
list(struct t4_store *, struct t4_call *, struct t4_slice prefix, struct t4_slice after,
     uint32_t, t4_list_fn *fn, void *arg)
{
    t4_status status = T4_OK;

    requests++;
    for (const struct object *o = object; o < object + OBJECTS && status == T4_OK; o++)
        if (exists(o) && slice_has_prefix(slice_str(o->key), prefix) &&
            slice_compare(slice_str(o->key), after) > 0)
            status = fn(arg, slice_str(o->key),
                        &(struct t4_object_info){sizeof(struct t4_object_info),
                                                 .length = o->bytes.len});
    return status;
}

static struct objectlog *
open_log(struct roots *roots)
{
    struct objectlog *log = objectlog_new(&(struct objectlog_options){
        .env = env_posix(), .store = store, .timeout_ns = UINT64_C(60000000000)});

    assert_int_equal(survey_roots(log, roots, &(struct error){}), T4_OK);
    return log;
}

static void
close_log(struct objectlog *log)
{
    object_ahead_end(store);
    objectlog_close(log);
}

/* --- histories ---------------------------------------------------------------------- */

/*
 * A story has a letter for each slot:
 *   F  the fence of a new leader
 *   S  a segment that was sent after the slot before it had been filled
 *   P  a segment that was sent while the one before it was in flight
 *   L  a leftover that the last leader had in flight when it was fenced
 */
static struct history {
    const char *story;
    unsigned n;
    struct chain_floor place[SLOTS + 1]; /* before each slot */
    unsigned seen[SLOTS];       /* its sender knew the slots below to be filled */
    unsigned checkpoint, floor; /* slots; 0: there is none */
    struct lock_object lock;
    struct manifest_object manifest;
} h;

static int64_t
revision_of(uint64_t index)
{
    return (int64_t)index + 1;
}

static bool
has_entry(unsigned slot)
{
    return h.story[slot] == 'S' || h.story[slot] == 'P';
}

static void
encode(struct buffer *out, struct segment s)
{
    struct buffer entry = {}, raw = {}, packed = {};

    s.cluster_id = s.lineage = s.generation = s.writer = 1;
    if (!s.fence) {
        entry_encode_head(&entry, &(struct entry){s.first_index, s.term,
                                                  revision_of(s.first_index), 1,
                                                  .kind = ENTRY_NORMAL});
        segment_entry_append(&raw, buffer_slice(&entry));
        compress_append(&packed, buffer_slice(&raw));
        s.rule = RULE_OBJECT;
        s.last_index = s.first_index;
        s.raw_bytes = (uint32_t)raw.len;
        s.payload = buffer_slice(&packed);
    }
    buffer_clear(out);
    segment_encode(out, &s);
    buffer_free(&entry);
    buffer_free(&raw);
    buffer_free(&packed);
}

static void
write_slots(const char *story)
{
    unsigned fence = 0;

    h = (struct history){story, .n = (unsigned)strlen(story)};
    for (unsigned i = 0; i < OBJECTS; i++) {
        buffer_clear(&object[i].bytes);
        object[i].fate = KEPT;
    }
    for (unsigned i = 0; i < h.n; i++) {
        struct chain_floor at = h.place[i];
        struct segment s = {.term = at.term, .first_index = at.last_index + 1};

        h.seen[i] = story[i] == 'P' ? h.seen[i - 1] : story[i] == 'L' ? fence : i;
        s.committed = h.place[h.seen[i]].last_index;
        memcpy(s.previous, at.hash, HASH_BYTES);
        if (story[i] == 'F') {
            s = (struct segment){.term = ++at.term, .fence = true};
            fence = i;
        } else if (story[i] == 'L') {
            s.term--;
            s.first_index = s.committed + 1 + i - fence;
            s.previous[0] ^= 2;
        }
        slot_key(object[i].key, i);
        encode(&object[i].bytes, s);
        if (has_entry(i)) {
            s.previous[0] ^= 1;
            encode(&object[i].stray, s);
            sha256(buffer_slice(&object[i].bytes), at.hash);
            at.last_index++;
        }
        at.next_slot++;
        h.place[i + 1] = at;
    }
}

static void
write_archive(void)
{
    struct archive a = {1, 1, h.place[0], .end = h.place[h.floor]};
    struct buffer *out = &object[ARCHIVE].bytes;

    archive_begin(out, &a);
    for (unsigned i = 0; i < h.floor; i++) {
        struct archive_slot s = {.slot = i,
                                 .term = h.place[i + 1].term - (h.story[i] == 'L')};

        sha256(buffer_slice(&object[i].bytes), s.hash);
        s.first_index = has_entry(i) ? h.place[i + 1].last_index : 0;
        s.first_revision = has_entry(i) ? revision_of(s.first_index) : 0;
        if (has_entry(i))
            archive_add_segment(out, &a, &s, buffer_slice(&object[i].bytes));
        else
            archive_add_skipped(&a, &s);
    }
    archive_end(out, &a);
    archive_key(object[ARCHIVE].key, 0, h.floor - 1);
    archive_free(&a);
}

static void
encode_roots(void)
{
    strcpy(object[LOCK].key, LOCK_KEY);
    strcpy(object[MANIFEST].key, MANIFEST_KEY);
    strcpy(object[CLUSTER].key, CLUSTER_KEY);
    lock_encode(&object[LOCK].bytes, &h.lock);
    manifest_encode(&object[MANIFEST].bytes, &h.manifest);
    cluster_encode(&object[CLUSTER].bytes, &(struct cluster_object){1, 1, WINDOW_MAX});
}

/* The lock was last written when the log had `known` slots. */
static void
write_roots(unsigned known, unsigned checkpoint, unsigned floor)
{
    const struct chain_floor *at = &h.place[h.checkpoint = checkpoint];
    uint64_t term = h.place[h.n].term, index = h.place[known].last_index;

    h.floor = floor;
    h.lock = (struct lock_object){DATA_FORMAT_OLDEST,
                                  1,
                                  1,
                                  1,
                                  .term = term,
                                  .holder = 1,
                                  .rule = RULE_OBJECT,
                                  .released_index = index,
                                  .released_revision = revision_of(index)};
    h.manifest =
        (struct manifest_object){1, 1, 1, 1, .term = term, .floor = h.place[floor]};
    if (checkpoint > 0) {
        h.manifest.n_checkpoints = 1;
        h.manifest.newest = (struct checkpoint_object){
            1,  1, 1,           at->term, at->last_index, revision_of(at->last_index),
            -1, 1, .place = *at};
        h.manifest.checkpoint[0] = (struct checkpoint_name){
            at->term, at->last_index, 1, .revision = revision_of(at->last_index)};
    }
    if (floor > 0)
        write_archive();
    encode_roots();
}

/* --- the truth ---------------------------------------------------------------------- */

struct truth {
    unsigned slot; /* at which a reader stops */
    enum log_end end;
    bool may_be_unproven; /* the loss left just what a killed leader can leave */
    unsigned successor;
    bool has_archived_slots;
};

static bool
is_readable(unsigned slot)
{
    return object[slot].fate == KEPT || object[slot].fate == STRAY;
}

/* Only a survivor that has seen the slot filled can tell of it. */
static void
ask_survivors(struct truth *t)
{
    if (object[LOCK].fate == KEPT && h.lock.released_index > h.place[t->slot].last_index)
        t->end = END_LOST_SLOT;
    t->may_be_unproven = t->end == END_TRUE;
    for (unsigned i = t->slot + 1; i < h.n; i++)
        if (is_readable(i) && h.story[i] != 'F' && h.seen[i] > t->slot) {
            t->end = END_LOST_SLOT;
            /* A lost leftover looks like one more segment in flight. */
            t->may_be_unproven &= h.story[t->slot] == 'L' && h.story[i] != 'S';
        }
}

static struct truth
find_truth(void)
{
    struct truth t = {.slot = h.checkpoint, .has_archived_slots = true};
    unsigned next;

    if (h.floor > t.slot && object[ARCHIVE].fate != KEPT) {
        for (unsigned i = t.slot; i < h.floor; i++)
            t.has_archived_slots &= object[i].fate == KEPT;
        t.end = END_LOST_ARCHIVE;
        return t;
    }
    t = (struct truth){.slot = h.floor > t.slot ? h.floor : t.slot};
    while (t.slot < h.n && object[t.slot].fate == KEPT)
        t.slot++;
    if (t.slot == h.n)
        return t;
    if (object[t.slot].fate == DELETED)
        ask_survivors(&t);
    else
        t.end = object[t.slot].fate == DAMAGED ? END_DAMAGED_SLOT : END_STRAY_SLOT;
    for (next = t.slot; next < h.n && !has_entry(next);)
        next++;
    if (next < h.n && object[next].fate == KEPT)
        t.successor = next;
    return t;
}

#define EXPECT(condition)                                                                \
    do {                                                                                 \
        if (!(condition))                                                                \
            report(#condition);                                                          \
    } while (0)

static void
report(const char *condition)
{
    char fates[OBJECTS + 1] = "";

    for (unsigned i = 0; i < OBJECTS; i++)
        fates[i] = ".-ds"[object[i].fate];
    fail_msg("%s: story %s, fates %s, lock at entry %d, checkpoint %u, floor %u",
             condition, h.story, fates, (int)h.lock.released_index, h.checkpoint,
             h.floor);
}

/* A jump must pass every revision that a later segment shows. */
static void
check_rest(const struct chain_end *e, unsigned from)
{
    uint64_t damaged = 0, entries = 0;

    for (unsigned i = from; i < h.n; i++) {
        EXPECT(!is_readable(i) || !has_entry(i) || i < e->intact.next_slot ||
               e->known_revision >= revision_of(h.place[i + 1].last_index));
        if (object[i].fate == DAMAGED && i >= e->intact.next_slot) {
            EXPECT(e->first <= i && i <= e->last_damaged);
            damaged++;
            entries += h.story[i] != 'F';
        }
        EXPECT(object[i].fate != DELETED || e->first <= i);
    }
    EXPECT(e->n_damaged == damaged && chain_end_entries(e, h.lock.term) <= entries);
}

static void
check_survey(void)
{
    const struct truth t = find_truth();
    uint64_t index = h.place[t.slot].last_index, lost_to;
    struct objectlog *log = open_log(&(struct roots){});
    struct objectlog_tail tail;
    struct log_survey s = {};
    struct error error;

    EXPECT(survey_log(log, nullptr, nullptr, &s, &error) == T4_OK);
    EXPECT(s.tail.next_slot == t.slot && s.tail.last_index == index);
    EXPECT(s.tail.revision == revision_of(index) && s.tail.term == h.place[t.slot].term);
    EXPECT(s.end == t.end || (s.end == END_TRUE && t.may_be_unproven));
    EXPECT(s.successor.number == t.successor);
    EXPECT(s.has_archived_slots == t.has_archived_slots);
    EXPECT(s.voided.slot == 0 || t.end != END_TRUE);
    check_rest(&s.rest, (unsigned)first_needed_slot(&h.manifest));
    if (!log_is_broken(&s) && t.slot < h.n) { /* a reader agrees */
        objectlog_begin_at(log, &h.place[t.slot]);
        EXPECT(objectlog_read_to_end(log, nullptr, nullptr, &tail, &lost_to, &error) ==
               T4_OK);
        EXPECT(s.end == END_TRUE ? lost_to == 0 : lost_to > index);
    }
    log_survey_free(&s);
    close_log(log);
}

static void
lose_objects(unsigned from, unsigned most)
{
    check_survey();
    for (unsigned i = from; most > 0 && i <= ARCHIVE; i++) {
        enum fate worst = i < h.n && has_entry(i) ? STRAY : i == LOCK ? DELETED : DAMAGED;

        if (object[i].bytes.len == 0)
            continue;
        for (object[i].fate = DELETED; object[i].fate <= worst; object[i].fate++)
            lose_objects(i + 1, most - 1);
        object[i].fate = KEPT;
    }
}

static void
try_stories(char *story, unsigned n, unsigned length)
{
    const char *fence = strrchr(story, 'F');

    if (n == length) {
        write_slots(story);
        write_roots(0, 0, 0);
        lose_objects(0, 2);
        write_roots(n - 1, 0, 0);
        lose_objects(0, 2);
        if (has_entry(1) && has_entry(3)) {
            write_roots(2, 2, 4);
            lose_objects(0, 2);
        }
        return;
    }
    for (const char *next = "FSPL"; *next != '\0'; next++) {
        if ((*next == 'P' && (!strchr("SP", story[n - 1]) ||
                              (n > 3 && !strncmp(story + n - 3, "PPP", 3)))) ||
            (*next == 'L' && (fence == story || story + n - fence >= WINDOW_MAX)))
            continue;
        story[n] = *next;
        try_stories(story, n + 1, length);
        story[n] = '\0';
    }
}

static void
test_every_loss_in_every_short_log(void **)
{
    try_stories((char[SLOTS + 1]){"F"}, 1,
                getenv("T4_EXHAUSTIVE") != nullptr ? SLOTS : SLOTS - 1);
}

/* --- what the model leaves out ------------------------------------------------------ */

static struct log_survey
survey(void)
{
    struct objectlog *log = open_log(&(struct roots){});
    struct log_survey s = {};

    assert_int_equal(survey_log(log, nullptr, nullptr, &s, &(struct error){}), T4_OK);
    log_survey_free(&s);
    close_log(log);
    return s;
}

static void
test_segments_that_were_given_up(void **)
{
    write_slots("FSFS");
    write_roots(0, 0, 0);
    h.n = SLOTS;
    slot_key(object[5].key, 5);
    encode(&object[5].bytes,
           (struct segment){.term = 1, .first_index = 9, .committed = 8});
    /* The old leader went on after the store was set back. */
    assert_true(survey().end == END_TRUE && survey().voided.index == 9);
    /* A take-over has accepted that loss. */
    h.manifest.barrier = 5;
    encode_roots();
    assert_true(survey().voided.index == 0 && survey().rest.known_index == 9);
    /* It was interrupted after its fence. */
    object[3].fate = DELETED;
    assert_int_equal(survey().voided.index, 9);
}

static void
test_a_lock_from_before_a_reset(void **)
{
    write_slots("FSS");
    write_roots(0, 0, 0);
    h.lock.released_index = 9;
    h.lock.released_revision = revision_of(2);
    encode_roots();
    assert_true(survey().end == END_LOST_SLOT && survey().by_lock.index == 9);
    h.lock.released_revision--;
    encode_roots();
    assert_int_equal(survey().end, END_TRUE);
}

static void
test_a_loss_below_the_checkpoint(void **)
{
    struct objectlog *log;

    write_slots("FSS");
    write_roots(0, 3, 0);
    object[2].fate = DELETED;
    assert_int_equal(survey().end, END_TRUE);
    log = open_log(&(struct roots){});
    assert_int_equal(objectlog_check_chain(log, &(struct error){}), T4_E_CORRUPT);
    close_log(log);
}

static void
test_roots_in_any_state(void **)
{
    static const enum stored_state state[] = {STORED_INTACT, STORED_MISSING,
                                              STORED_DAMAGED};

    write_slots("FSF");
    write_roots(0, 0, 0);
    h.lock.term--;
    encode_roots();
    for (unsigned fates = 0; fates < 27; fates++) {
        struct objectlog *log;
        struct roots r;

        object[CLUSTER].fate = fates % 3;
        object[MANIFEST].fate = fates / 3 % 3;
        object[LOCK].fate = fates / 9;
        log = open_log(&r);
        EXPECT(r.cluster.state == state[fates % 3] && r.ids.lineage == (fates % 3 == 0));
        EXPECT(r.manifest.state == state[fates / 3 % 3] &&
               r.lock.state == state[fates / 9]);
        EXPECT(objectlog_manifest(log)->term == (fates / 3 % 3 == 0 ? 2 : 0));
        EXPECT(objectlog_lock(log)->term == (fates / 9 == 0));
        EXPECT(r.has_old_lock == (fates == 0) && (r.lost == nullptr) == (fates == 0));
        close_log(log);
    }
}

/* The free slot, the manifest, and one listing. */
static void
test_a_reader_of_a_sound_log_only_adds_a_listing(void **)
{
    struct objectlog *log;
    uint64_t lost_to;

    write_slots("FSS");
    write_roots(3, 0, 0);
    log = open_log(&(struct roots){});
    objectlog_begin_at(log, &h.place[3]);
    requests = 0;
    assert_int_equal(objectlog_read_to_end(log, nullptr, nullptr,
                                           &(struct objectlog_tail){}, &lost_to,
                                           &(struct error){}),
                     T4_OK);
    assert_int_equal(requests, 3);
    close_log(log);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_loss_in_every_short_log),
        cmocka_unit_test(test_segments_that_were_given_up),
        cmocka_unit_test(test_a_lock_from_before_a_reset),
        cmocka_unit_test(test_a_loss_below_the_checkpoint),
        cmocka_unit_test(test_roots_in_any_state),
        cmocka_unit_test(test_a_reader_of_a_sound_log_only_adds_a_listing),
    };
    char folder[SCRATCH_ROOM], url[SCRATCH_ROOM + 8];
    struct t4_object_ops *ops;
    int failed;

    scratch_make_in_memory(folder, sizeof folder, "t4-survey");
    snprintf(url, sizeof url, "file://%s", folder);
    store = store_open(url, false);
    ops = (struct t4_object_ops *)object_table(store, &(struct t4_store *){});
    ops->get = get;
    ops->list = list;
    failed = cmocka_run_group_tests(tests, nullptr, nullptr);
    object_close(store);
    scratch_remove(folder);
    for (unsigned i = 0; i < OBJECTS; i++) {
        buffer_free(&object[i].bytes);
        buffer_free(&object[i].stray);
    }
    return failed;
}
