/*
 * era_test.c - begins eras in small stores, and reads back what servers would find.
 *
 * A disk has up to three entries that the store lacks.  Each request of the command meets a failure
 * in one run, and a late upload of the old leader in another.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/copies.h"
#include "log/leadership/recovery.h"
#include "site_bed.h"

constexpr int64_t ABOVE = INT64_C(1) << 50; /* a copy that was given up has reached it */

static const char *const stories[] = {"w", "wwlw", "wwcw", "wwc", "wwwcawl", "wwws"};
static struct entry stored; /* the last one of the store, before the era */
static uint64_t tail_length;

static void
encode_of_disk(struct buffer *out, uint64_t index)
{
    uint64_t n = index - stored.index;
    const struct entry e = {
        index,        stored.term,   stored.revision + (int64_t)n, stored.time_ms + n,
        ENTRY_NORMAL, .mutations = 1};

    entry_encode_head(out, &e);
    entry_add(out, &(struct mutation){SPACE_KEYS, 0, slice_str("disk"), slice_str("v"),
                                      e.revision, 1, 0});
}

static t4_status
read_disk(void *, const struct last_entry *last, wal_replay_fn *take, void *state,
          struct error *why)
{
    t4_status status = T4_OK;

    for (uint64_t i = last->index + 1;
         take != nullptr && status == T4_OK && i <= stored.index + tail_length; i++) {
        struct buffer entry = {};

        encode_of_disk(&entry, i);
        status = take(state, i, buffer_slice(&entry), why);
        buffer_free(&entry);
    }
    return status;
}

static t4_status
recover(struct recovery *out)
{
    const struct era_start start = {
        ERA_RESEED, {.cause = JUMP_RESEED}, .tail = read_disk};

    return recovery_run(&(struct recovery_options){&env, east.store, SECOND,
                                                   .accept_loss = true,
                                                   .gives_up_lost_end = true,
                                                   .above = ABOVE, .reseed = &start},
                        out, &error);
}

struct reading {
    struct last_entry last;
    uint64_t of_disk, jumps;
};

static t4_status
check_entry(void *reading, uint64_t index, struct t4_slice bytes, const struct segment *,
            struct error *why)
{
    struct byte_reader reader = reader_of(bytes);
    struct reading *r = reading;
    struct buffer expected = {};
    struct entry e;

    EXPECT(entry_decode_head(&reader, &e));
    if (e.kind == ENTRY_RESET) {
        EXPECT(r->of_disk == tail_length && e.reset.base_revision == r->last.revision);
        EXPECT(jump_lies_between(ABOVE, e.revision) && e.compact_revision == e.revision);
        EXPECT(e.reset.generation > r->last.generation);
        r->jumps++;
    } else if (index > stored.index) {
        encode_of_disk(&expected, index);
        EXPECT(r->jumps == 0 && slice_equal(bytes, buffer_slice(&expected)));
        r->of_disk++;
    }
    buffer_free(&expected);
    return last_entry_advance(&r->last, index, bytes, why);
}

/* The log is the chosen copy's and then jumps, and the lock and the manifest say so. */
static void
expect_era(const struct recovery *done)
{
    struct reading r = {.last.generation = family.main.m.generation};
    struct era_list before = family.main.m.eras;
    const struct lock_object *lock;
    struct copy_summary store;
    struct copy_comparison c;
    struct objectlog *log;

    EXPECT(objectlog_open(&(struct objectlog_options){.env = &env, .store = east.store},
                          &log, &(enum objectlog_found){}, &error) == T4_OK);
    EXPECT(objectlog_read(log, check_entry, &r, &(struct objectlog_tail){}, &error) ==
           T4_OK);
    lock = objectlog_lock(log);
    EXPECT(r.jumps > 0 && lock->released && lock->term > family.main.lock.term);
    EXPECT(lock->released_index == r.last.index &&
           lock->released_revision == r.last.revision &&
           done->new_revision == r.last.revision);
    EXPECT(eras_tag(&objectlog_manifest(log)->eras) == eras_tag(&r.last.eras));
    store = copy_of_manifest(objectlog_manifest(log));
    /* The chosen disk is behind it, and one with another entry has been left behind. */
    for (uint64_t more = 0; more < 2; more++) {
        uint64_t end = stored.index + tail_length + more;

        c = copies_compare(
            &(struct copy_summary){&before, end, end, stored.term, .term = stored.term},
            &store);
        EXPECT(c.relation == (more == 0 ? COPY_BEHIND : COPY_FORKED));
        EXPECT(c.other_causes == ERA_BIT(ERA_RESEED));
    }
    objectlog_close(log);
    verified(east.store, MAIN);
}

static const char *
check_release_is_last(const char *)
{
    static struct manifest_object m;
    struct lock_object lock;

    return lock_decode(body_of(&east, LOCK_KEY), &lock) == T4_OK &&
                   manifest_decode(body_of(&east, MANIFEST_KEY), &m) == T4_OK &&
                   lock.writer == BY_RECOVERY && lock.released &&
                   eras_newest(&m.eras)->cause != ERA_RESEED
               ? "servers may lead before the era is published"
               : nullptr;
}

static void
prepare(const char *story, uint64_t length)
{
    begin(story);
    stored = family.main.last;
    tail_length = length;
    east.check = check_release_is_last;
}

static void
the_log_is_that_of_the_chosen_disk(void **)
{
    for (size_t i = 0; i < COUNT(stories); i++)
        for (uint64_t length = 0; length <= 3; length++) {
            struct recovery done;

            CASE("%s and %d", stories[i], (int)length);
            prepare(stories[i], length);
            EXPECT(recover(&done) == T4_OK);
            EXPECT(done.last.revision == stored.revision + (int64_t)length);
            expect_era(&done);
            assert_string_equal(first_flaw, "");
        }
}

static void
a_second_run_finishes_after_any_failure(void **)
{
    for (unsigned at = 1;; at++) {
        struct recovery done;
        t4_status status;

        CASE("request %u", at);
        prepare("wwcw", 2);
        set_trap((struct trap){at, .status = T4_E_CANCELLED});
        status = recover(&done);
        if (!trap_was_hit())
            break;
        EXPECT(status == T4_OK || recover(&done) == T4_OK);
        expect_era(&done);
        assert_string_equal(first_flaw, "");
    }
}

static void
upload_late(void)
{
    if (item_of(&east.items, slot_name(family.main.end.next_slot)) != nullptr)
        return; /* it has met the fence, and acknowledges nothing */
    play(&family, "w");
    stored = family.main.last;
}

static void
a_write_that_beats_the_fence_is_kept(void **)
{
    for (unsigned at = 1;; at++) {
        struct recovery done;

        CASE("request %u", at);
        prepare("wwlw", 0);
        set_trap((struct trap){at, .act = upload_late});
        EXPECT(recover(&done) == T4_OK);
        if (!trap_was_hit())
            break;
        EXPECT(done.last.revision == stored.revision);
        expect_era(&done);
    }
}

int
main(int, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_log_is_that_of_the_chosen_disk),
        cmocka_unit_test(a_second_run_finishes_after_any_failure),
        cmocka_unit_test(a_write_that_beats_the_fence_is_kept),
    };

    return RUN_TESTS(tests, argv);
}
