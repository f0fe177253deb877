/*
 * copying_test.c - rounds, followers and passes copy a database at each point of its story.
 *
 * They do so while it changes, while requests fail, and while objects are damaged.  After each
 * write of a follower, the target must have all that it names.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/copier/sync.h"
#include "site_bed.h"

#define STORY "wwcwlowawfWwcwagwrwWCFlwcwaSwXwcwagUsph"
#define STEPS (sizeof STORY - 1)
#define KEEP_NS (3600 * SECOND)

static const struct branch_folder folders[] = {{0}, {0, 0x51}, {0x51, 0xd1}};
/* After each step: the source, main's last entry, and what a follower and rounds have made of it. */
static struct items source[STEPS + 1], followed[STEPS + 1], rounded[STEPS + 1];
static struct entry last[STEPS + 1];
static struct store_image image[STEPS + 1];

/* --- what a target must be ---------------------------------------------------------- */

static bool
has(struct branch_folder folder, const char *key)
{
    return item_of(&west.items, KEY(folder, key)) != NULL;
}

/* Each story has one run with one file for each checkpoint. */
static bool
has_checkpoint(struct branch_folder folder, const struct checkpoint_name *name)
{
    struct checkpoint_object c;
    char key[CHECKPOINT_KEY_BYTES];
    uint8_t hash[HASH_BYTES];
    uint64_t term, index, n = 0;

    checkpoint_key(key, name->term, name->revision, name->index);
    if (checkpoint_decode(body_of(&west, KEY(folder, key)), &c) != T4_OK)
        return false;
    for (size_t i = 0; i < west.items.n; i++) {
        struct t4_slice k = branch_relative_key(slice_str(west.items.at[i]->key));

        n += (sst_key_parse(k, hash, &term, &index) ||
              run_key_parse(k, hash, &term, &index)) &&
             term == c.run[0].term && index == c.run[0].index;
    }
    return n == 2;
}

static const char *
flaw_of_log(struct branch_folder folder, const struct manifest_object *m,
            const struct lock_object *lock)
{
    uint64_t slot = m->archive.next_slot, first, end, archived = 0,
             reach = m->floor.last_index > m->newest.index ? m->floor.last_index
                                                           : m->newest.index;
    struct segment s;

    for (size_t i = 0; i < west.items.n; i++)
        if (archive_key_parse(slice_str(west.items.at[i]->key), &first, &end) &&
            first <= slot && slot <= end)
            slot = end + 1;
    if (folder.id == 0 && (archived = slot) < m->floor.next_slot)
        return "an archive is missing";
    for (slot = m->floor.next_slot;
         segment_decode(body_of(&west, KEY(folder, slot_name(slot))), &s) == T4_OK;
         slot++) {
        if (s.term > m->term || s.generation > m->generation)
            return "a slot is newer than the manifest";
        reach = s.last_index > reach ? s.last_index : reach;
    }
    if (folder.id == 0 && slot < archived)
        return "an archive has come before its slots";
    if (slot < m->newest.place.next_slot ||
        m->newest.place.next_slot < m->archive.next_slot)
        return "the log does not reach the checkpoint";

    return reach < lock->released_index ? "the lock promises too much" : NULL;
}

static const char *
flaw_of_database(struct branch_folder folder)
{
    static struct manifest_object m;
    struct registry r = {0};
    struct lock_object lock;
    const char *flaw = NULL;

    lock_decode(body_of(&west, KEY(folder, LOCK_KEY)), &lock);
    if (manifest_decode(body_of(&west, KEY(folder, MANIFEST_KEY)), &m) != T4_OK)
        return has(folder, MANIFEST_KEY) ? "the manifest is damaged" : NULL;
    if (m.newest.index != (m.n_checkpoints > 0 ? m.checkpoint[0].index : 0))
        return "the newest checkpoint is not listed";
    if (!has(folder, CLUSTER_KEY) || (folder.id != 0 && !has(folder, INHERITS_KEY)))
        return "the manifest has come too early";
    if (lock.term < m.term || lock.move == MOVE_NONE)
        return "the lock is wrong";
    if (lock.move == MOVE_REMOVED)
        return NULL;
    for (uint32_t i = 0; i < m.n_checkpoints; i++)
        flaw = has_checkpoint(folder, &m.checkpoint[i]) ? flaw
                                                        : "a checkpoint is incomplete";
    registry_decode(body_of(&west, KEY(folder, REGISTRY_KEY)), &r);
    for (size_t i = 0; i < r.n; i++)
        if (!has_checkpoint(folder, &r.line[i].checkpoint) ||
            (r.line[i].name[0] != '\0' &&
             !has((struct branch_folder){folder.id, r.line[i].id}, MANIFEST_KEY)))
            flaw = "the registry names something that is missing";
    registry_free(&r);
    return flaw != NULL ? flaw : flaw_of_log(folder, &m, &lock);
}

static const char *
check_target(const char *key)
{
    struct branch_folder folder = {0};
    bool is_branch = branch_folder_parse(slice_str(key), &folder);

    /* A removed branch is deleted in any order, and nobody reads probe/. */
    if (strstr(key, PROBE_PREFIX) != NULL ||
        (is_branch && item_of(&west.items, key) == NULL &&
         item_of(&east.items, KEY(folder, LOCK_KEY)) == NULL))
        return NULL;
    return flaw_of_database(folder);
}

/* Each site has its own locks, and needs no fences of a log that is gone. */
static bool
must_be_copied(const char *key)
{
    static struct manifest_object m;
    uint64_t slot;

    if (slot_key_parse(slice_str(key), &slot) &&
        manifest_decode(body_of(&east, MANIFEST_KEY), &m) == T4_OK)
        return slot >= m.archive.next_slot;
    return strstr(key, LOCK_KEY) == NULL && strstr(key, PROBE_PREFIX) == NULL &&
           strcmp(key, SITE_KEY) != 0;
}

static void
expect_within(const struct bucket *part, const struct bucket *whole)
{
    assert_string_equal(first_flaw[0] != '\0' ? current_case : "", first_flaw);
    for (size_t i = 0; i < part->items.n; i++) {
        const struct item *o = part->items.at[i];

        if (!slice_equal(o->body, body_of(whole, o->key)) && must_be_copied(o->key))
            fail_msg("%s: the buckets differ in %s", current_case, o->key);
    }
}

static void
expect_followed(size_t step, const struct follower_progress *p)
{
    bool is_in_use = false;

    expect_within(&east, &west);
    for (size_t i = 0;
         i < COUNT(folders) && item_of(&east.items, KEY(folders[i], LOCK_KEY)) != NULL;
         i++) {
        struct lock_object a = lock_of(east.store, folders[i]),
                           b = lock_of(west.store, folders[i]);

        EXPECT(b.term == a.term && b.data_format == a.data_format);
        EXPECT(b.move == (a.move == MOVE_NONE ? MOVE_STANDBY : a.move));
        EXPECT(a.move == MOVE_REMOVED || b.released_index == a.released_index);
        is_in_use |= !a.released;
    }
    EXPECT(p->is_settled && p->fresh_ns == now_ns && p->is_in_use == is_in_use);
    EXPECT(p->revision == last[step].revision);
}

static void
go_to(const struct items *from, const struct items *to, bool follows)
{
    east.items = *from;
    west.items = *to;
    west.check = follows ? check_target : NULL;
}

static t4_status
round_to(const struct store_image *previous, struct store_image *out)
{
    struct copier *c =
        copier_new(&(struct copier_options){.source = east.store, .target = west.store});
    t4_status status = copier_round(c, previous, out, &error);

    copier_free(c);
    return status;
}

static void
expect_image(size_t step, const struct store_image *x)
{
    const struct database_image *d = x->at[0];

    expect_within(&east, &west);
    EXPECT(d->end.last_index == last[step].index && d->revision == last[step].revision);
    EXPECT(d->time_ms == last[step].time_ms && d->generation == d->manifest.generation);
    EXPECT(!has(MAIN, LOCK_KEY));
}

/* Copies from one step of the story to another.  Only a success is checked. */
static t4_status
copy(bool follows, size_t from, size_t *to)
{
    struct follower_progress p;
    struct store_image x = {0};
    t4_status status = follows ? follow(&p) : round_to(&image[from], &x);
    struct trap armed = trap;

    set_trap((struct trap){0});
    if (status == T4_OK && to != NULL)
        follows ? expect_followed(*to, &p) : expect_image(*to, &x);
    image_free(&x);
    set_trap(armed);
    return status;
}

/* Step 0 stands for an empty target. */
static void
go_between(bool follows, size_t from, size_t to)
{
    go_to(&source[to], follows ? &followed[from] : &rounded[from], follows);
}

static int
record_story(void **state)
{
    bed_begin(state);
    begin("");
    followed[0] = west.items;
    for (size_t i = 1; i <= STEPS; i++) {
        play(&family, (char[]){STORY[i - 1], '\0'});
        source[i] = east.items;
        last[i] = family.main.last;
    }
    return 0;
}

static int
forget_story(void **state)
{
    for (size_t i = 0; i <= STEPS; i++)
        image_free(&image[i]);
    return bed_end(state);
}

/* --- the story ---------------------------------------------------------------------- */

/* The later tests begin with these copies. */
static void
each_step_is_copied(void **state)
{
    struct follower *f = new_follower(0);
    struct follower_progress p;

    (void)state;
    for (size_t i = 1; i <= STEPS; i++) {
        CASE("step %zu", i);
        go_between(true, i - 1, i);
        now_ns += 11 * SECOND;
        EXPECT(follower_round(f, false, &p, &error) == T4_OK);
        expect_followed(i, &p);
        followed[i] = west.items;
        west.writes = 0;
        now_ns += SECOND;
        EXPECT(follower_round(f, false, &p, &error) == T4_OK && p.fresh_ns == now_ns &&
               west.writes == 0);

        go_between(false, i - 1, i);
        EXPECT(round_to(&image[i - 1], &image[i]) == T4_OK);
        expect_image(i, &image[i]);
        rounded[i] = west.items;
        west.writes = 0;
        EXPECT(copy(false, i, &i) == T4_OK && west.writes == 0);
    }
    follower_free(f);
}

static void
a_copy_catches_up_from_any_step(void **state)
{
    (void)state;
    for (size_t from = 0; from < STEPS; from++)
        for (size_t to = from + 1 + from % 2; to <= STEPS;
             to += from == 0 ? 2 : to - from + 2)
            for (int follows = 0; follows < 2; follows++) {
                CASE("%s from step %zu to %zu", follows ? "a follower" : "a round", from,
                     to);
                go_between(follows, from, to);
                EXPECT(copy(follows, from, &to) == T4_OK);
            }
}

static void
the_last_copy_can_repeat_each_earlier_image(void **state)
{
    (void)state;
    for (size_t i = 1; i <= STEPS; i++) {
        struct copier *c = copier_new(
            &(struct copier_options){.source = east.store, .target = west.store});
        struct store_image x = {0};

        CASE("step %zu", i);
        go_to(&rounded[STEPS], &rounded[0], false);
        buffer_clear(&text);
        image_encode(&text, &image[i]);
        EXPECT(image_decode(buffer_slice(&text), &x) == T4_OK &&
               copier_repeat(c, &x, &error) == T4_OK);
        east.items = source[i];
        expect_within(&east, &west);
        expect_within(&west, &east);
        image_free(&x);
        copier_free(c);
    }
}

/* Only a first copy, a restore and a lost log wait for files. */
static void
the_log_does_not_wait_for_files(void **state)
{
    (void)state;
    for (size_t from = 0; from + 4 <= STEPS; from++) {
        size_t to = from + 4;
        struct follower_progress p;
        struct follower *f;

        if (strcspn(STORY + from, "cCr") >= 4)
            continue;
        CASE("from step %zu", from);
        go_between(true, from, to);
        f = new_follower(0);
        set_trap((struct trap){.kinds = "g", "sst/", T4_E_DENIED});
        EXPECT(follower_round(f, false, &p, &error) == T4_E_DENIED && !p.is_settled);
        EXPECT(trap_was_hit() && !follower_prune(f));
        if (from == 0 || strcspn(STORY + from, "r") < 4)
            EXPECT(p.fresh_ns == 0);
        else if (strcspn(STORY + from, "g") >= 4)
            EXPECT(p.revision == last[to].revision);
        now_ns += SECOND;
        EXPECT(follower_round(f, false, &p, &error) == T4_OK);
        expect_followed(to, &p);
        follower_free(f);
    }
}

/* --- trouble ------------------------------------------------------------------------ */

/* A first copy, one through archives, one through a restore, and one past a lost log. */
static const size_t spans[][2] = {{0, 10}, {4, 9}, {16, 19}, {8, 16}};

static void
a_failed_request_is_reported_or_harmless(void **state)
{
    (void)state;
    for (size_t k = 0; k < 2 * COUNT(spans); k += k < 3 ? 1 : 2) {
        size_t from = spans[k / 2][0], to = spans[k / 2][1];

        for (unsigned n = 1, was_hit = true; was_hit; n++) {
            struct follower *f = new_follower(0);
            struct follower_progress p;
            t4_status status;

            CASE("span %zu, request %u", k, n);
            go_between(k % 2, from, to);
            set_trap((struct trap){n, .status = T4_E_DENIED});
            status =
                k % 2 ? follower_round(f, false, &p, &error) : copy(false, from, &to);
            was_hit = trap_was_hit();
            now_ns += SECOND;
            EXPECT(status == T4_OK || status == T4_E_DENIED);
            if (status != T4_OK)
                EXPECT((k % 2 ? follower_round(f, false, &p, &error)
                              : copy(false, from, &to)) == T4_OK);
            p.fresh_ns += status == T4_OK ? SECOND : 0;
            if (k % 2)
                expect_followed(to, &p);
            follower_free(f);
        }
    }
}

static const struct items *later;

static void
source_moves_on(void)
{
    mutex_lock(&bed_lock);
    east.items = *later;
    mutex_unlock(&bed_lock);
}

static void
the_source_moves_on_during_any_request(void **state)
{
    static const size_t steps[][3] = {{2, 4, 9}, {11, 13, 16}, {15, 17, 19}};

    (void)state;
    for (size_t k = 0; k < 2 * COUNT(steps); k++)
        for (unsigned n = 1, was_hit = true; was_hit; n++) {
            size_t from = steps[k / 2][0], to = steps[k / 2][2];
            struct follower_progress p;
            struct store_image x = {0}, y = {0};

            CASE("steps %zu, request %u", k, n);
            go_between(k % 2, from, steps[k / 2][1]);
            later = &source[to];
            set_trap((struct trap){n, "ghl", .act = source_moves_on});
            EXPECT((k % 2 ? follow(&p) : round_to(&image[from], &x)) == T4_OK);
            was_hit = trap_was_hit();
            source_moves_on();
            EXPECT((k % 2 ? follow(&p) : round_to(&x, &y)) == T4_OK);
            k % 2 ? expect_followed(to, &p) : expect_image(to, &y);
            image_free(&x);
            image_free(&y);
        }
}

/* An object of the same kind, but with other bytes. */
static struct t4_slice
namesake(const struct items *all, const struct item *o)
{
    struct t4_slice key = branch_relative_key(slice_str(o->key));

    for (size_t i = all->n; i-- > 0;)
        if (memcmp(branch_relative_key(slice_str(all->at[i]->key)).data, key.data, 3) ==
                0 &&
            !slice_equal(all->at[i]->body, o->body) &&
            strstr(o->key, REGISTRY_KEY) == NULL && strstr(o->key, CLUSTER_KEY) == NULL)
            return all->at[i]->body;
    return slice_str("junk");
}

static void
damage_is_reported_and_not_copied(void **state)
{
    struct items whole;

    (void)state;
    begin("wcwlowawfWSwcrwws");
    whole = east.items;
    for (size_t k = 0; k < 6 * whole.n; k++) {
        const struct item *o = whole.at[k / 6];
        bool follows = k % 2;

        CASE("%s, variant %zu", o->key, k % 6);
        go_to(&whole, follows ? &followed[0] : &rounded[0], follows);
        if (k % 6 < 2)
            erase(east.store, o->key);
        else
            put(east.store, o->key,
                k % 6 < 4 ? slice_of(o->body.data, o->body.len - 1)
                          : namesake(&whole, o));
        /* An archive does not say which slot a fence was written for. */
        if (k % 6 >= 4 &&
            (strcmp(o->key, slot_name(0)) == 0 || strcmp(o->key, slot_name(3)) == 0 ||
             strcmp(o->key, slot_name(4)) == 0))
            continue;
        EXPECT(copy(follows, 0, NULL) == T4_E_CORRUPT);
        for (size_t i = 0; i < west.items.n; i++)
            EXPECT(item_of(&whole, west.items.at[i]->key) != o ||
                   strstr(o->key, "latest") != NULL || !must_be_copied(o->key) ||
                   slice_equal(west.items.at[i]->body, o->body));
        assert_string_equal(first_flaw, "");
    }
}

static void
a_lost_slot_is_not_the_end(void **state)
{
    static const char *const stories[] = {"www", "wwlw", "wws"};

    (void)state;
    for (size_t k = 0; k < 2 * COUNT(stories); k++) {
        CASE("%s", stories[k / 2]);
        begin(stories[k / 2]);
        erase(east.store, slot_name(2));
        EXPECT(copy(k % 2, 0, NULL) == T4_E_CORRUPT && !has(MAIN, slot_name(4)));
    }
    begin("wwle");
    EXPECT(copy(false, 0, NULL) == T4_OK && !has(MAIN, slot_name(6)));
    EXPECT(copy(true, 0, NULL) == T4_OK && has(MAIN, slot_name(6)));
}

static void
another_history_changes_nothing(void **state)
{
    /* After "wcw", what the copy has, and what the source has instead. */
    static const char *const stories[][2] = {
        {"ww", "w"}, {"ww", "lw"}, {"www", "lwa"},      {"ww", "lwwa"},
        {"cw", ""},  {"r", "wc"},  {"wrw", "wwrwcwag"}, {"wwa", "lwa"}};

    (void)state;
    for (size_t k = 0; k < 2 * COUNT(stories); k++) {
        struct store_image x = {0}, y = {0};
        struct follower_progress p;
        struct items copied;

        CASE("%s and %s, %zu", stories[k / 2][0], stories[k / 2][1], k % 2);
        begin("wcw");
        play(&family, stories[k / 2][0]);
        EXPECT((k % 2 ? follow(&p) : round_to(NULL, &x)) == T4_OK);
        copied = west.items;
        begin("wcw");
        play(&family, stories[k / 2][1]);
        west.items = copied;
        west.writes = 0;
        /* A backup keeps its earlier states, so it may go on where no slots collide. */
        if (k % 2 || strchr(stories[k / 2][1], 'g') == NULL)
            EXPECT((k % 2 ? follow(&p) : round_to(&x, &y)) == T4_E_PRECONDITION &&
                   west.writes == 0);
        image_free(&x);
        image_free(&y);
    }
    for (uint64_t k = 0; k < 2; k++) {
        begin("w");
        EXPECT(copy(false, 0, NULL) == T4_OK);
        family.main.lock.cluster_id = family.main.m.cluster_id += k;
        family.main.lock.lineage = family.main.m.lineage += 1 - k;
        play(&family, "l");
        west.writes = 0;
        EXPECT(copy(false, 0, NULL) == T4_E_PRECONDITION && west.writes == 0);
    }
}

static void
a_follower_replaces_nothing_in_a_primary(void **state)
{
    (void)state;
    for (size_t to = 3; to <= STEPS; to++) {
        CASE("step %zu", to);
        go_between(true, to - 1, to);
        set_site(&west, (struct site_object){.role = SITE_PRIMARY});
        EXPECT(copy(true, 0, NULL) ==
               (strchr("wWo", STORY[to - 1]) != NULL ? T4_OK : T4_E_CANCELLED));
        for (size_t i = 0; i < followed[to - 1].n; i++) {
            const struct item *o = followed[to - 1].at[i];

            EXPECT(item_of(&west.items, o->key) == o || strcmp(o->key, SITE_KEY) == 0);
        }
    }
}

static t4_status
round_after(struct follower *f, uint64_t ns)
{
    now_ns += ns;
    return follower_round(f, false, &(struct follower_progress){0}, &error);
}

/* A lost slot looks like an idle source, and an older registry like an unfork. */
static void
a_running_follower_notices_a_loss(void **state)
{
    (void)state;
    for (int k = 0; k < 3; k++) {
        struct follower *f = new_follower(0);
        struct t4_slice older = (begin("wch"), body_of(&east, REGISTRY_KEY));

        CASE("loss %d", k);
        play(&family, "f");
        EXPECT(round_after(f, SECOND) == T4_OK);
        play(&family, k == 0 ? "ws" : "ww");
        k < 2 ? erase(east.store, slot_name(2)) : put(east.store, REGISTRY_KEY, older);
        EXPECT(round_after(f, k == 1 ? 30 * SECOND : SECOND) == T4_E_CORRUPT);
        follower_free(f);
    }
}

static void
never_mind(void *arg)
{
    (void)arg;
}

static void
take_seconds(void)
{
    now_ns += 3 * SECOND;
}

static void
resting_branches_are_checked_together_or_count_for_the_lag(void **state)
{
    struct follower *f = follower_new(&(struct follower_options){
        &env, east.store, west.store, west_site, .wake = never_mind});
    struct follower_progress p;
    uint64_t checked_ns;

    (void)state;
    begin("wcfWCFS");
    db_release(&family.deep);
    EXPECT(follow(&p) == T4_OK && round_after(f, SECOND) == T4_OK);
    /* Main's thread waits for no request to a single branch. */
    set_trap((struct trap){.word = BRANCHES_PREFIX "0", .act = take_seconds});
    checked_ns = now_ns += 11 * SECOND;
    EXPECT(follower_round(f, false, &p, &error) == T4_OK && !trap_was_hit() &&
           p.fresh_ns == checked_ns);

    play(&family, "LWS");
    EXPECT(round_after(f, 11 * SECOND) == T4_OK &&
           has(SIDE, slot_name(family.side.end.next_slot - 1)));

    /* This round has no time left for the branches. */
    checked_ns = now_ns;
    now_ns += 60 * SECOND;
    set_trap((struct trap){.word = BOUND_NAMES_KEY, .act = take_seconds});
    EXPECT(follower_round(f, false, &p, &error) == T4_OK && trap_was_hit() &&
           p.fresh_ns == checked_ns + 10 * SECOND);
    EXPECT(follower_round(f, false, &p, &error) == T4_OK && p.fresh_ns == now_ns);
    follower_free(f);
}

/* The reads of the source in ten minutes of rounds. */
static unsigned
reads_while_idle(struct follower *f)
{
    unsigned before = east.reads;

    for (int i = 0; i < 60; i++)
        EXPECT(round_after(f, 10 * SECOND + 1) == T4_OK);
    return east.reads - before;
}

static void
a_long_sleep_costs_few_reads_and_hides_no_change(void **state)
{
    struct follower *f = new_follower(0);
    unsigned for_main;

    (void)state;
    begin("wc");
    reads_while_idle(f);
    for_main = reads_while_idle(f);
    play(&family, "fWCS");
    reads_while_idle(f);
    EXPECT(reads_while_idle(f) - for_main <= 100); /* 60 of them read its lock */

    play(&family, "LWS");
    EXPECT(round_after(f, 11 * SECOND) == T4_OK &&
           has(SIDE, slot_name(family.side.end.next_slot - 1)));
    reads_while_idle(f);
    play(&family, "F");
    for (int i = 0; i < 4; i++)
        EXPECT(round_after(f, 11 * SECOND) == T4_OK);
    EXPECT(has(DEEP, MANIFEST_KEY));
    follower_free(f);
}

static void
the_data_format_and_the_bound_names_only_grow(void **state)
{
    struct follower *f = new_follower(0);
    struct text_set names = {0};

    (void)state;
    begin("");
    for (uint32_t i = 0; i < 2; i++) {
        text_set_add(&names, i == 0 ? "old" : "new");
        PUT(east.store, BOUND_NAMES_KEY, text_set_encode, &names);
        text_set_free(&names);
        family.main.lock.data_format = DATA_FORMAT_ERAS - 1 + i;
        db_put_lock(&family.main);
        EXPECT(round_after(f, 11 * SECOND) == T4_OK);
        EXPECT(lock_of(west.store, MAIN).data_format == family.main.lock.data_format);
    }
    EXPECT(text_set_decode(body_of(&west, BOUND_NAMES_KEY), &names) == T4_OK &&
           names.n == 2);
    text_set_free(&names);
    play(&family, "w");
    for (int newer = 0; newer < 2;
         newer++) { /* too old for the entry, or too new for us */
        family.main.lock.data_format =
            newer ? DATA_FORMAT_NEWEST + 1 : DATA_FORMAT_ERAS - 1;
        db_put_lock(&family.main);
        EXPECT(round_after(f, SECOND) == (newer ? T4_E_UNSUPPORTED : T4_E_CORRUPT) &&
               !has(MAIN, slot_name(1)));
    }
    follower_free(f);
}

/* --- pruning ------------------------------------------------------------------------ */

static void
prune_after(struct follower *f, uint64_t ns)
{
    EXPECT(round_after(f, ns) == T4_OK && follower_prune(f));
}

/* After a rollback or a re-seed, the source may lack a branch that nobody has removed. */
static void
a_branch_goes_only_with_proof(void **state)
{
    (void)state;
    for (int k = 0; k < 4; k++) {
        struct follower *f = new_follower(k % 2 * KEEP_NS);
        struct db *d = &family.main;
        struct follower_progress p;

        CASE("%d", k);
        begin("wcfWCF");
        prune_after(f, SECOND);
        if (k < 2) {
            play(&family, "v");
        } else { /* only the hold of its fork is left */
            d->line[0] =
                (struct branch_line){.id = SIDE.id, .checkpoint = d->line[0].checkpoint};
            db_put_registry(d);
        }
        for (int i = 0; i < 4; i++) {
            EXPECT(follower_round(f, true, &p, &error) == T4_OK);
            prune_after(f, 2 * KEEP_NS);
        }
        EXPECT(verified(west.store, SIDE).checkpoints > 0 &&
               verified(west.store, DEEP).checkpoints > 0);

        DB_PUT(d, REMOVED_KEY, removed_ids_encode, (&(struct removed_ids){{SIDE.id}, 1}));
        d->registry.n = 0;
        db_put_registry(d);
        for (int i = 0; i < 4; i++)
            prune_after(f, 2 * KEEP_NS);
        EXPECT(!has(SIDE, MANIFEST_KEY) && !has(DEEP, MANIFEST_KEY));
        follower_free(f);
    }
}

static void
deleted_objects_stay_for_a_while(void **state)
{
    struct follower *f = new_follower(KEEP_NS);
    struct registry r = {0};

    (void)state;
    go_between(true, 0, 1);
    for (size_t i = 1; i < STEPS; i++) { /* an unfinished fork would keep more */
        struct items before = west.items;

        CASE("step %zu", i);
        east.items = source[i];
        prune_after(f, 11 * SECOND);
        for (size_t k = 0; k < before.n; k++)
            EXPECT(item_of(&west.items, before.at[k]->key) != NULL ||
                   strncmp(before.at[k]->key, "wal/", 4) == 0);
    }
    EXPECT(registry_decode(body_of(&west, KEY(SIDE, REGISTRY_KEY)), &r) == T4_OK &&
           r.n == 1 && branch_is_ready(r.line));
    registry_free(&r);
    EXPECT(lock_of(west.store, DEEP).move == MOVE_STANDBY &&
           verified(west.store, DEEP).checkpoints == 1);
    for (int i = 0; i < 3; i++)
        prune_after(f, KEEP_NS);
    expect_within(&east, &west);
    expect_within(&west, &east);
    follower_free(f);
}

static void
pruning_keeps_what_the_source_has(void **state)
{
    (void)state;
    for (size_t stride = 1; stride <= 4; stride += 3) {
        struct follower *f = new_follower(0);

        go_between(true, 0, 1);
        for (size_t i = stride; i <= STEPS; i += stride) {
            CASE("step %zu, stride %zu", i, stride);
            east.items = source[i];
            prune_after(f, 11 * SECOND);
            expect_within(&east, &west);
        }
        follower_free(f);
    }
}

/* The saved manifests have given that history up. */
static void
history_that_a_repair_brings_back_is_not_pruned(void **state)
{
    struct follower *f = new_follower(0);
    struct manifest_object *m = &family.main.m, whole;

    (void)state;
    for (int lost = 0; lost < 2; lost++) {
        begin("wcwawcwa");
        whole = *m;
        m->n_checkpoints = 1u + (unsigned)lost;
        if (lost == 0)
            m->archive = m->newest.place;
        else
            m->checkpoint[1] = m->checkpoint[--m->n_checkpoints];
        db_put_manifest(&family.main);
        prune_after(f, SECOND);
        whole.counter = m->counter;
        *m = whole;
        db_put_manifest(&family.main);
        prune_after(f, SECOND);
        expect_within(&east, &west);
        follower_free(f);
        f = lost == 0 ? new_follower(0) : NULL;
    }
}

/* --- passes and requests ------------------------------------------------------------ */

static t4_status permission;

static t4_status
select_data(void *arg, struct t4_slice key, struct error *why)
{
    (void)arg, (void)why;
    return slice_equal(key, slice_str(SITE_KEY)) ? T4_E_NOTFOUND : T4_OK;
}

static void
edit_nothing(void *arg, struct t4_slice key, struct buffer *body)
{
    (void)arg, (void)key, (void)body;
}

static t4_status
confirm(void *, struct t4_slice, struct t4_slice, struct error *)
{
    return permission;
}

static void
passes_make_the_target_equal(void **state)
{
    struct copier *c =
        copier_new(&(struct copier_options){.source = east.store, .target = west.store});
    struct copier_sync s = {.cluster_id = 7, 9, select_data, edit_nothing, confirm};

    (void)state;
    go_between(true, 3, 1);
    west.check = NULL;
    for (size_t i = 4; i <= STEPS; i += 3) {
        struct items before = west.items;

        CASE("step %zu", i);
        east.items = source[i];
        permission = T4_E_DENIED;
        copier_sync(c, &s, &error);
        for (size_t k = 0; k < before.n; k++)
            EXPECT(item_of(&west.items, before.at[k]->key) == before.at[k]);
        permission = T4_OK;
        set_trap((struct trap){1 + (unsigned)i % 5, .status = T4_E_DENIED});
        EXPECT(copier_sync(c, &s, &error) != T4_OK ? trap_was_hit() : !trap_was_hit());
        EXPECT(copier_sync(c, &s, &error) == T4_OK && !s.is_inexact &&
               s.objects == east.items.n);
        expect_within(&east, &west);
        EXPECT(west.items.n == east.items.n + 1);
        EXPECT(copier_sync(c, &s, &error) == T4_OK && s.changes == 0);
    }
    put(east.store, LOCK_KEY, slice_str("newer"));
    set_trap((struct trap){1, "g", LOCK_KEY,
                           .status = T4_E_NOTFOUND}); /* that may be wrong (I8) */
    EXPECT(copier_sync(c, &s, &error) == T4_OK && s.is_inexact && has(MAIN, LOCK_KEY));
    EXPECT(copier_sync(c, &s, &error) == T4_OK && body_of(&west, LOCK_KEY).len == 5);
    copier_sync_free(&s);
    copier_free(c);
}

static void
a_listing_that_ends_early_is_noticed(void **state)
{
    struct copier *c = copier_new(&(struct copier_options){.source = east.store});

    (void)state;
    for (int k = 0; k < 3; k++) {
        begin(k == 0 ? "wcwaww" : "ww");
        erase_below(east.store, k == 1 ? "wal/" : k == 2 ? "manifest/" : "nothing", 0);
        for (size_t i = 0; i < east.items.n; i++)
            assert_int_equal(copier_check_end(c, slice_str(east.items.at[i]->key),
                                              family.main.m.floor.next_slot, &error),
                             i + 1 < east.items.n ? T4_E_INVALID : T4_OK);
    }
    copier_free(c);
}

static void
only_passing_failures_are_retried(void **state)
{
    static const t4_status passing[] = {T4_E_UNAVAILABLE, T4_E_BUSY, T4_E_TIMEOUT,
                                        T4_E_UNKNOWN, T4_E_IO};
    struct copier *c = copier_new(&(struct copier_options){.target = west.store});
    struct t4_slice key = slice_str(SITE_KEY);

    (void)state;
    begin("");
    for (size_t i = 0; i < COUNT(passing); i++) {
        set_trap((struct trap){1, .status = passing[i]});
        EXPECT(copier_get(c, west.store, key, 9999, &text, &error) == T4_OK);
    }
    for (int there = 0; there < 2; there++) {
        EXPECT(copier_create(c, key, body_of(&west, SITE_KEY), there, &error) == T4_OK);
        EXPECT(copier_create(c, key, slice_str("other"), there, &error) ==
               T4_E_PRECONDITION);
        set_trap((struct trap){1, "g", .status = T4_E_CORRUPT});
        EXPECT(copier_create(c, key, slice_str("other"), there, &error) ==
               T4_E_PRECONDITION);
    }
    copier_free(c);
}

static void
a_round_notices_a_lost_end_that_an_unreleased_lock_shows(void **state)
{
    struct db *d = &family.main;
    struct store_image copy = {};

    (void)state;
    begin("wwa");
    d->lock.released_index = d->last.index + 1;
    for (int64_t more = -1; more <= 1; more += 2) { /* less: a reset has given it up */
        d->lock.released_revision = d->last.revision + more;
        db_put_lock(d);
        EXPECT((round_to(nullptr, &copy) == T4_OK) == (more < 0));
        image_free(&copy);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_round_notices_a_lost_end_that_an_unreleased_lock_shows),
        cmocka_unit_test(each_step_is_copied),
        cmocka_unit_test(a_copy_catches_up_from_any_step),
        cmocka_unit_test(the_last_copy_can_repeat_each_earlier_image),
        cmocka_unit_test(the_log_does_not_wait_for_files),
        cmocka_unit_test(damage_is_reported_and_not_copied),
        cmocka_unit_test(a_lost_slot_is_not_the_end),
        cmocka_unit_test(another_history_changes_nothing),
        cmocka_unit_test(a_follower_replaces_nothing_in_a_primary),
        cmocka_unit_test(a_running_follower_notices_a_loss),
        cmocka_unit_test(resting_branches_are_checked_together_or_count_for_the_lag),
        cmocka_unit_test(a_long_sleep_costs_few_reads_and_hides_no_change),
        cmocka_unit_test(the_data_format_and_the_bound_names_only_grow),
        cmocka_unit_test(a_branch_goes_only_with_proof),
        cmocka_unit_test(deleted_objects_stay_for_a_while),
        cmocka_unit_test(pruning_keeps_what_the_source_has),
        cmocka_unit_test(history_that_a_repair_brings_back_is_not_pruned),
        cmocka_unit_test(passes_make_the_target_equal),
        cmocka_unit_test(a_listing_that_ends_early_is_noticed),
        cmocka_unit_test(the_source_moves_on_during_any_request),
        cmocka_unit_test(a_failed_request_is_reported_or_harmless),
        cmocka_unit_test(only_passing_failures_are_retried)};

    return cmocka_run_group_tests(tests, record_story, forget_story);
}
