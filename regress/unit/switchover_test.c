/*
 * switchover_test.c - switchovers, aborts, promotions, fences and rescues between two buckets.
 *
 * The west takes over from the east.  Each step meets each pair of roles, a failure of each of its
 * requests, and a rival process before each of them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"
#include "recover/promotion/promotion.h"
#include "site_bed.h"
#include "sites/switchover/switchover.h"

#define CHANGE 77u
#define PATIENCE_NS (40 * SECOND)
#define ROLES (SITE_FENCED + 1u)

static struct db *const databases[] = {&family.main, &family.side};
static struct sites sites;
static struct items saved[2];
static bool has_server, has_copier;
static uint64_t claimed_ns, seized_ns;

static t4_status
tend(uint64_t age_ns)
{
    struct site_object site = site_of(&west);

    return sites_tend(&sites, &site, age_ns, &error);
}

/* The standby's server works while the command waits. */
static void
meanwhile(void *arg, const char *what)
{
    (void)arg, (void)what;
    now_ns += 8 * SECOND;
    if (has_server && site_of(&west).role == SITE_ASKED)
        EXPECT(tend(0) == T4_OK);
    if (has_copier)
        follow(&(struct follower_progress){0});
}

static const char *
check_one_primary(const char *key)
{
    struct lock_object a, b;

    (void)key;
    for (size_t i = 0; i < COUNT(databases); i++)
        if (lock_decode(body_of(&west, KEY(databases[i]->folder, LOCK_KEY)), &b) ==
                T4_OK &&
            lock_decode(body_of(&east, KEY(databases[i]->folder, LOCK_KEY)), &a) ==
                T4_OK) {
            if (a.move == MOVE_NONE && b.move == MOVE_NONE)
                return "both locks are open";
            if (claimed_ns == 0 && a.claimant != 0)
                claimed_ns = now_ns;
            if (seized_ns == 0 && a.term > databases[i]->lock.term)
                seized_ns = now_ns;
        }
    return NULL;
}

static void
save(void)
{
    saved[0] = east.items;
    saved[1] = west.items;
}

static void
go_back(void)
{
    east.items = saved[0];
    west.items = saved[1];
    east.writes = west.writes = 0;
}

/* The standby has a copy after `story`, and the primary goes on with `rest`. */
static void
prepare(const char *story, const char *rest)
{
    begin(story);
    EXPECT(follow(&(struct follower_progress){0}) == T4_OK);
    play(&family, rest);
    sites = (struct sites){&env, west.store, east.store, object_url(west.store),
                           .waiting = meanwhile};
    has_server = has_copier = true;
    claimed_ns = seized_ns = 0;
    save();
}

static void
set_role(struct bucket *b, enum site_role role, uint64_t change)
{
    set_site(b,
             (struct site_object){.role = role, .change = change, .patience_ms = 2000});
}

static struct manifest_object *
manifest_of(const struct bucket *b, const struct db *d)
{
    static struct manifest_object m;

    EXPECT(manifest_decode(body_of(b, KEY(d->folder, MANIFEST_KEY)), &m) == T4_OK);
    return &m;
}

static bool
has_hold(const struct bucket *b)
{
    struct registry r = {0};
    bool has = registry_decode(body_of(b, REGISTRY_KEY), &r) != T4_OK ||
               registry_find(&r, 0x99) != NULL;

    registry_free(&r);
    return has;
}

static void
expect_primary(const struct bucket *b)
{
    const struct bucket *other = b == &east ? &west : &east;

    assert_string_equal(first_flaw, "");
    EXPECT(site_of(b).role == SITE_PRIMARY && site_of(other).role == SITE_STANDBY);
    EXPECT(strcmp(site_of(other).other, object_url(b->store)) == 0);
    for (size_t i = 0; i < COUNT(databases); i++) {
        const struct db *d = databases[i];
        struct lock_object open = lock_of(b->store, d->folder),
                           closed = lock_of(other->store, d->folder);
        uint64_t counter = manifest_of(other, d)->counter;

        EXPECT(open.move == d->lock.move &&
               closed.move == (lock_is_retired(&open) ? open.move : MOVE_STANDBY));
        if (b == &east || lock_is_retired(&open))
            continue;
        EXPECT(open.released && open.released_index == d->last.index &&
               open.term >= closed.term);
        EXPECT(open.holder != 0 && open.writer == BY_ROLES &&
               closed.data_format >= DATA_FORMAT_STANDBY);
        EXPECT(manifest_of(b, d)->counter >= counter + 1000);
        EXPECT(slice_equal(body_of(b, KEY(d->folder, REGISTRY_KEY)),
                           body_of(other, KEY(d->folder, REGISTRY_KEY))));
    }
}

/* --- each pair of roles ------------------------------------------------------------- */

struct roles {
    enum site_role to, from;
    bool is_ours; /* the primary knows of this switchover */
};

static struct roles
roles_of(unsigned k)
{
    struct roles r = {k % ROLES, k / ROLES % ROLES, k / ROLES / ROLES % 2};

    CASE("%s and %s, %d, case %u", site_role_name(r.to), site_role_name(r.from),
         r.is_ours, k);
    go_back();
    set_role(&west, r.to, CHANGE);
    set_role(&east, r.from, r.is_ours ? CHANGE : 5);
    east.writes = west.writes = 0;
    return r;
}

static void
an_abort_in_each_state(void **state)
{
    (void)state;
    prepare("wcfWSs", "");
    for (unsigned k = 0; k < 2 * ROLES * ROLES; k++) {
        struct roles r = roles_of(k);
        bool is_begun = r.to == SITE_ASKED || r.to == SITE_TAKING,
             reopens = r.is_ours && (r.from == SITE_YIELDING || r.from == SITE_OPENING);
        t4_status expected = r.to == SITE_YIELDING || r.to == SITE_FENCED ? T4_E_INVALID
                             : r.to == SITE_PRIMARY || r.to == SITE_OPENING ||
                                     (is_begun && r.is_ours && r.from == SITE_STANDBY)
                                 ? T4_E_EXISTS
                             : is_begun || reopens ? T4_OK
                                                   : T4_E_NOTFOUND;
        /* The primary notes the id, so that a late command cannot make it yield. */
        bool tells = r.to == SITE_TAKING && r.from == SITE_PRIMARY && !r.is_ours;

        EXPECT(switchover_abort(&sites, &error) == expected);
        EXPECT(site_of(&west).role == (expected == T4_OK ? SITE_STANDBY : r.to));
        EXPECT(site_of(&east).role ==
               (expected == T4_OK && reopens ? SITE_PRIMARY : r.from));
        EXPECT((site_of(&east).change == CHANGE) == (r.is_ours || tells));
        EXPECT((east.writes > 0) == (expected == T4_OK && (reopens || tells)));
    }
}

static void
a_server_in_each_state(void **state)
{
    static const uint64_t ages_ms[] = {0, 2999, 3001, 4999, 5000};

    (void)state;
    prepare("ws", "");
    for (unsigned k = 0; k < 2 * ROLES * ROLES * COUNT(ages_ms); k++) {
        struct roles r = roles_of(k);
        uint64_t ms = ages_ms[k / (2 * ROLES * ROLES)];
        enum site_role next = r.to;

        if (r.to == SITE_ASKED)
            next = SITE_TAKING;
        else if (r.to == SITE_TAKING &&
                 (r.is_ours ? r.from == SITE_PRIMARY || r.from == SITE_OPENING
                            : ms > 3000))
            next = SITE_STANDBY;
        else if (r.to == SITE_TAKING ? r.is_ours && r.from == SITE_STANDBY
                                     : (r.to == SITE_YIELDING && ms > 3000) ||
                                           (r.to == SITE_OPENING && ms >= 5000))
            next = SITE_PRIMARY;
        EXPECT(tend(ms * MILLISECOND) == T4_OK && site_of(&west).role == next &&
               site_of(&east).role == r.from);
    }
    sites.other = NULL;
    roles_of(SITE_TAKING);
    EXPECT(tend(PATIENCE_NS) == T4_OK &&
           switchover_run(&sites, 0, &error) == T4_E_INVALID && west.writes == 0);
    roles_of(SITE_OPENING);
    EXPECT(switchover_run(&sites, 0, &error) == T4_OK);
}

static void
a_switchover_in_each_state(void **state)
{
    (void)state;
    prepare("wcfWSs", "");
    for (unsigned k = 0; k < 2 * ROLES * ROLES; k++) {
        struct roles r = roles_of(k);
        bool follows = r.to >= SITE_STANDBY && r.to <= SITE_TAKING,
             is_decided = r.to == SITE_OPENING ||
                          (r.is_ours && r.from == SITE_STANDBY && r.to == SITE_TAKING),
             yields =
                 follows &&
                 (r.from == SITE_PRIMARY ||
                  (r.is_ours && (r.from == SITE_OPENING || r.from == SITE_YIELDING)));
        t4_status status;

        /* The primary learns the id after the answer, and gives it up before the standby does. */
        if (r.is_ours &&
            (r.to == SITE_ASKED || (r.to == SITE_STANDBY && r.from == SITE_YIELDING)))
            continue;
        status = switchover_run(&sites, PATIENCE_NS, &error);
        if (yields)
            expect_primary(&west);
        if (yields || is_decided)
            EXPECT(status == T4_OK && site_of(&west).role == SITE_PRIMARY);
        else
            EXPECT(status == (r.to == SITE_PRIMARY ? T4_E_EXISTS : T4_E_INVALID) &&
                   east.writes == 0 &&
                   site_of(&west).role == (follows ? SITE_STANDBY : r.to));
        /* An id that was aborted is not used again, and one that is under way is not replaced. */
        if (yields && r.to != SITE_STANDBY)
            EXPECT((site_of(&west).change != CHANGE) ==
                   (r.is_ours && r.from != SITE_YIELDING));
    }
}

/* --- obstacles ---------------------------------------------------------------------- */

static void
a_switchover_succeeds_after_any_story(void **state)
{
    static const char *const stories[][2] = {
        {"wcfWS", "wwcwaws"}, {"wcfS", "hs"},  {"wcfS", "lwes"}, {"wcfS", "wrs"},
        {"wcfWS", "p"},       {"wcfWS", "xs"}, {"wc", "fWSs"},   {"wcfWS", "w"}};

    (void)state;
    for (size_t k = 0; k < COUNT(stories); k++) {
        const char *rest = stories[k][1];

        CASE("%s", rest);
        prepare(stories[k][0], rest);
        family.main.lock.lease_ms = 8000;
        family.main.lock.data_format = k == 1 ? DATA_FORMAT_STANDBY : DATA_FORMAT_NEWEST;
        db_put_lock(&family.main);
        if (k == 1) { /* a branch at rest may have an older format */
            family.side.lock.data_format = DATA_FORMAT_STANDBY - 1;
            db_put_lock(&family.side);
        }
        set_role(&west, k % 3 == 1 || k == 5 ? SITE_STANDBY : SITE_TAKING, CHANGE);
        east.check = west.check = check_one_primary;
        EXPECT(switchover_run(&sites, 2 * PATIENCE_NS, &error) == T4_OK);
        expect_primary(&west);
        EXPECT(verified(west.store, MAIN).last_index >=
               family.main.last.index - (strchr(rest, 'r') != NULL));
        EXPECT(!has_hold(&west));
        if (strchr(rest, 'e') != NULL)
            EXPECT(body_of(&west, slot_name(family.main.end.next_slot + 1)).len > 0);
        /* A silent holder may still believe in its lease. */
        EXPECT(strcmp(rest, "w") == 0
                   ? claimed_ns != 0 && seized_ns >= claimed_ns + 25 * SECOND
                   : seized_ns == 0);
    }
}

enum obstacle {
    LACKS_SLOT,
    LACKS_SLOT_OF_BRANCH,
    LACKS_CHECKPOINT,
    LACKS_BRANCH,
    OTHER_SLOT,
    OTHER_REGISTRY,
    LOST_END,
    LOST_HELD_END,
    LOCAL_RULE,
    MEMBERS,
    REPAIRED,
    NO_SERVER, /* these are waited for */
    MOVING,
    MUST_FENCE,
    STRANGER,
    OBSTACLES
};

static void
a_switchover_that_could_lose_writes_is_undone(void **state)
{
    static const char *const rests[OBSTACLES] = {
        "lws", "LWS", "lwcs", "FS", [LOST_HELD_END] = "l", "l", "l"};
    struct db *d = &family.main;

    (void)state;
    for (enum obstacle k = 0; k < OBSTACLES; k++) {
        CASE("obstacle %d", k);
        prepare("wcfWCSws", rests[k] != NULL ? rests[k] : "");
        has_copier = k >= LOST_HELD_END;
        has_server = k != NO_SERVER;
        if (k == OTHER_SLOT)
            put(west.store, slot_name(2), slice_str("other bytes"));
        if (k == OTHER_REGISTRY)
            db_put_registry(d);
        for (int i = 0; i < 2 && (k == LOST_END || k == LOST_HELD_END); i++)
            erase(i == 0 ? east.store : west.store, slot_name(2));
        d->lock.rule = k == LOCAL_RULE ? RULE_LOCAL : RULE_OBJECT;
        d->lock.n_members = k == MEMBERS ? 2 : 0;
        d->lock.member[0] = d->lock.member[1] = (struct lock_member){1, 1};
        d->lock.data_format = DATA_FORMAT_NEWEST;
        d->lock.cluster_id += k == STRANGER;
        lock_sign(&d->lock, k == REPAIRED ? BY_REPAIR : BY_SERVER, "a:1");
        k == MOVING ? db_mark(d, MOVE_BEGUN) : db_put_lock(d);
        set_site(&east, (struct site_object){.must_fence = k == MUST_FENCE});
        if (k < NO_SERVER || k == MOVING)
            set_role(&west, SITE_TAKING, CHANGE);
        east.check = west.check = check_one_primary;
        EXPECT(switchover_run(&sites,
                              k < LOST_HELD_END || k > MEMBERS ? SECOND : PATIENCE_NS,
                              &error) == (k <= NO_SERVER ? T4_E_TIMEOUT : T4_E_INVALID));
        expect_primary(&east);
        EXPECT(k == LOST_HELD_END || seized_ns == 0);
    }
}

/* --- branches ----------------------------------------------------------------------- */

static unsigned waits_in_pause; /* for a branch */
static bool was_paused;

/* The first version of `site` spares main if there is a note. */
static const char *
note_pause(const char *key)
{
    struct site_object site, note;

    if (site_decode(body_of(&east, SITE_KEY), &site) == T4_OK &&
        site.role == SITE_YIELDING)
        was_paused |= site_decode(body_of(&east, "probe/spared"), &note) != T4_OK ||
                      note.counter != site.counter;
    return check_one_primary(key);
}

static void
count_waits(void *arg, const char *what)
{
    waits_in_pause += was_paused && strstr(what, "branch") != NULL;
    meanwhile(arg, what);
}

static void
watch_pause(void)
{
    was_paused = false;
    waits_in_pause = 0;
    sites.waiting = count_waits;
    east.check = west.check = note_pause;
}

static void
a_branch_is_settled_or_named_before_the_pause(void **state)
{
    enum { SILENT, UPLOADS_LATER, CLUSTER, IS_REPAIRED, HOLDERS };

    (void)state;
    for (unsigned k = 0; k < 4 * HOLDERS; k++) {
        unsigned holder = k % HOLDERS;
        bool is_deep = k / HOLDERS % 2, is_hosted = k / HOLDERS / 2;
        struct db *d = is_deep ? &family.deep : &family.side;
        const char *name = is_deep ? "side/deep" : "side";
        char words[100];
        t4_status status;

        CASE("holder %u of %s, %d", holder, name, is_hosted);
        prepare(is_deep ? "wcfWCFSs" : "wcfWs", "");
        d->lock.lease_ms = 8000;
        d->lock.rule = holder == UPLOADS_LATER ? RULE_LOCAL : RULE_OBJECT;
        d->lock.n_members = holder == CLUSTER ? 2 : 0;
        d->lock.member[0] = d->lock.member[1] = (struct lock_member){1, 1};
        d->lock.released = holder == IS_REPAIRED;
        lock_sign(&d->lock, holder == IS_REPAIRED ? BY_REPAIR : BY_SERVER,
                  is_hosted ? "a:1" HOSTED_SUFFIX : "a:1");
        db_put_lock(d);
        set_role(&west, SITE_TAKING, CHANGE);
        watch_pause();
        status = switchover_run(&sites, 2 * PATIENCE_NS, &error);
        EXPECT((status == T4_OK) == (holder == SILENT) &&
               was_paused == (status == T4_OK));
        EXPECT(waits_in_pause == 0);
        snprintf(words, sizeof words, "branch %s: ", name);
        EXPECT(status == T4_OK ||
               (strstr(error.message, words) && !strstr(error.message, BRANCHES_PREFIX)));
        snprintf(words, sizeof words, "t4 branch unfork %s --force", name);
        EXPECT(status == T4_OK || strstr(error.hint, words) != NULL);
        expect_primary(status == T4_OK ? &west : &east);
    }
}

static void
fork_and_lead(void)
{
    if (lock_of(east.store, MAIN).move == MOVE_NONE)
        play(&family, "f");
}

static void
the_pause_waits_for_no_server_that_starts_late(void **state)
{
    unsigned n_refused = 0;

    (void)state;
    for (unsigned n = 1, is_late = false; !is_late; n++) {
        t4_status status;

        CASE("request %u", n);
        prepare("wcs", "");
        set_role(&west, SITE_TAKING, CHANGE);
        watch_pause();
        east.check = west.check = NULL; /* the branch may not exist */
        was_paused = true;
        set_trap((struct trap){n, "gp", .act = fork_and_lead});
        status = switchover_run(&sites, PATIENCE_NS, &error);
        is_late = body_of(&east, KEY(SIDE, LOCK_KEY)).len == 0;
        if (status == T4_OK)
            continue;
        n_refused++;
        EXPECT(strstr(error.message, "branch side: ") != NULL && waits_in_pause == 0);
        EXPECT(site_of(&east).role == SITE_PRIMARY &&
               lock_of(east.store, MAIN).move == MOVE_NONE);
    }
    EXPECT(n_refused > 0);
}

/* --- failures and rivals ------------------------------------------------------------ */

static t4_status rival_status;

static void
rival_switches(void)
{
    rival_status = switchover_run(&sites, PATIENCE_NS, &error);
}

static void
rival_aborts(void)
{
    rival_status = switchover_abort(&sites, &error);
}

static void
rival_tends(void)
{
    rival_status = tend(PATIENCE_NS);
}

static void
a_switchover_meets_trouble_at_each_request(void **state)
{
    static void (*const rivals[])(void) = {NULL, rival_switches, rival_aborts,
                                           rival_tends};

    (void)state;
    prepare("wcfWSws", "");
    set_role(&west, SITE_TAKING, CHANGE);
    east.check = west.check = check_one_primary;
    save();
    for (size_t k = 0; k < COUNT(rivals); k++)
        for (unsigned n = 1, was_hit = true; was_hit; n++) {
            t4_status status;

            CASE("rival %zu, request %u", k, n);
            go_back();
            set_trap((struct trap){n, .status = k == 0 ? T4_E_DENIED : T4_OK, rivals[k]});
            status = switchover_run(&sites, PATIENCE_NS, &error);
            was_hit = trap_was_hit();
            if (rivals[k] == rival_switches && was_hit)
                EXPECT(rival_status == T4_OK &&
                       (status == T4_OK || status == T4_E_EXISTS));
            else if (status != T4_OK && k == 0 && site_of(&west).role != SITE_STANDBY)
                EXPECT(strstr(error.message, "aborted") == NULL &&
                       (status = switchover_run(&sites, PATIENCE_NS, &error)) == T4_OK);
            expect_primary(status == T4_OK || status == T4_E_EXISTS ? &west : &east);
        }
}

static void
expect_promoted(int64_t jump)
{
    struct site_object site = site_of(&west);

    EXPECT(site.role == SITE_PRIMARY && site.must_fence && site.jump == jump);
    for (size_t i = 0; i < COUNT(databases); i++) {
        const struct db *d = databases[i];
        struct lock_object l = lock_of(west.store, d->folder);
        const struct manifest_object *m = manifest_of(&west, d);

        EXPECT(l.move == MOVE_NONE && l.released && l.term >= d->lock.term + 30000000 &&
               l.term < 60000000);
        EXPECT(l.released_index == d->last.index + 1 &&
               l.promoted_index == l.released_index);
        EXPECT(l.released_revision > d->last.revision + jump &&
               l.released_revision < 2 * jump);
        EXPECT(m->barrier >= d->end.next_slot + SITE_SLOTS_AHEAD &&
               eras_newest(&m->eras)->cause == ERA_PROMOTION);
    }
    EXPECT(!has_hold(&west));
}

static void
expect_fenced(void)
{
    EXPECT(site_of(&east).role == SITE_FENCED &&
           strcmp(site_of(&east).other, object_url(west.store)) == 0);
    for (size_t i = 0; i < COUNT(databases); i++) {
        const struct db *d = databases[i];
        struct lock_object l = lock_of(east.store, d->folder);
        struct segment s;

        EXPECT(l.move == MOVE_FENCED && l.released && l.term > d->lock.term);
        EXPECT(segment_decode(body_of(&east, KEY(d->folder, slot_name(d->end.next_slot))),
                              &s) == T4_OK);
        EXPECT(s.fence && s.term > d->lock.term && l.data_format >= DATA_FORMAT_STANDBY &&
               !has_hold(&east));
    }
}

static t4_status (*step)(const struct sites *, struct error *);

static void
rival_steps(void)
{
    rival_status = step(&sites, &error);
}

static void
a_promotion_and_its_fence_meet_trouble_at_each_request(void **state)
{
    (void)state;
    prepare("wcfWwh", "");
    for (unsigned k = 0; k < 4; k++) {
        step = k < 2 ? promotion_run : promotion_fence;
        if (k == 2)
            save();
        for (unsigned n = 1, was_hit = true; was_hit; n++) {
            t4_status status;

            CASE("variant %u, request %u", k, n);
            go_back();
            rival_status = T4_OK;
            set_trap((struct trap){n, .status = k % 2 ? T4_OK : T4_E_DENIED,
                                   k % 2 ? rival_steps : NULL});
            status = step(&sites, &error);
            was_hit = trap_was_hit();
            if (k % 2 == 0 && status != T4_OK)
                status = step(&sites, &error);
            EXPECT(rival_status == T4_OK &&
                   (status == T4_OK || (k == 1 && status == T4_E_EXISTS)));
            k < 2 ? expect_promoted(INT64_C(1) << 44) : expect_fenced();
            EXPECT(site_of(&west).must_fence == (k < 2) &&
                   lock_of(east.store, MAIN).term < lock_of(west.store, MAIN).term);
        }
    }
    east.writes = west.writes = 0;
    EXPECT(promotion_run(&sites, &error) == T4_E_EXISTS &&
           promotion_fence(&sites, &error) == T4_OK);
    EXPECT(promotion_fence_own(&(struct sites){&env, east.store, .own_url = ""},
                               (struct site_object[]){site_of(&east)}, "x",
                               &error) == T4_OK);
    EXPECT(east.writes + west.writes == 0 &&
           verified(west.store, MAIN).last_index == family.main.last.index + 1);
}

static void
a_promotion_in_each_state(void **state)
{
    (void)state;
    prepare("wcfW", "");
    for (unsigned k = 0; k < ROLES; k++) {
        struct roles r = roles_of(k);
        bool follows = r.to >= SITE_STANDBY && r.to <= SITE_TAKING;

        EXPECT(promotion_forget(&sites, &error) ==
               (r.to == SITE_PRIMARY ? T4_OK : T4_E_INVALID));
        EXPECT(promotion_run(&sites, &error) == (follows || r.to == SITE_OPENING ? T4_OK
                                                 : r.to == SITE_PRIMARY ? T4_E_EXISTS
                                                                        : T4_E_INVALID));
        if (follows)
            expect_promoted(INT64_C(1) << (r.to == SITE_TAKING ? 43 : 44));
        else
            EXPECT(r.to == SITE_OPENING || west.writes == 0);
    }
    for (int k = 0; k < 3; k++) {
        const char *key = k == 0 ? CLUSTER_KEY : KEY(k == 1 ? MAIN : SIDE, MANIFEST_KEY);

        go_back();
        erase(west.store, key);
        EXPECT(promotion_run(&sites, &error) == (k < 2 ? T4_E_NOTFOUND : T4_OK));
        EXPECT(site_of(&west).role == (k < 2 ? SITE_STANDBY : SITE_PRIMARY));
    }
    put(west.store, KEY(SIDE, MANIFEST_KEY),
        item_of(&saved[1], KEY(SIDE, MANIFEST_KEY))->body);
    EXPECT(promotion_run(&sites, &error) == T4_E_EXISTS);
    expect_promoted(INT64_C(1) << 44);
}

static void
a_promotion_rebuilds_all_of_an_archive_that_passes_the_checkpoint(void **state)
{
    static const char *const stories[] = {"wwcww", "wwawwcww"};

    (void)state;
    for (size_t k = 0; k < 2 * COUNT(stories); k++) {
        const struct manifest_object *m = &family.main.m;
        char key[ARCHIVE_KEY_BYTES];
        uint64_t first;

        CASE("variant %zu", k);
        prepare(stories[k / 2], "");
        first = m->floor.next_slot;
        play(&family, "a");
        EXPECT(follow(&(struct follower_progress){}) == T4_OK);
        archive_key(key, first, m->floor.next_slot - 1);
        for (uint64_t slot = first; slot < m->floor.next_slot; slot++)
            put(west.store, slot_name(slot), item_of(&saved[1], slot_name(slot))->body);
        put(west.store, key, slice_str("damaged"));
        if (k % 2 == 1) /* only the part after the checkpoint can be saved */
            erase(west.store, slot_name(m->newest.place.next_slot - 1));
        EXPECT(promotion_run(&sites, &error) == T4_OK);
        if (k % 2 == 0)
            EXPECT(verified(west.store, MAIN).last_index == family.main.last.index + 1);
    }
}

static void
only_the_old_site_is_fenced(void **state)
{
    enum {
        FOLLOWS,
        PROMOTED_TOO,
        ANOTHER,
        HAS_MOVED,
        NO_LOCK,
        DAMAGED,
        RETIRED,
        PROMOTED_BEFORE,
        OLD,
        KINDS
    };
    static const t4_status expected[KINDS] = {T4_OK, T4_E_INVALID, T4_E_INVALID,
                                              T4_E_INVALID, [DAMAGED] = T4_E_CORRUPT};
    struct db *d = &family.main;

    (void)state;
    for (int k = 0; k < KINDS; k++) {
        CASE("kind %d", k);
        prepare("wcfWCF", k == RETIRED ? "p" : "");
        set_role(&west, k == PROMOTED_BEFORE ? SITE_STANDBY : SITE_TAKING, CHANGE);
        EXPECT(promotion_run(&sites, &error) == T4_OK);
        set_site(&east, (struct site_object){
                            .role = k == FOLLOWS ? SITE_STANDBY : SITE_PRIMARY,
                            .jump = INT64_C(1) << 44,
                            .must_fence = k == PROMOTED_TOO || k == PROMOTED_BEFORE});
        d->lock.cluster_id += k == ANOTHER;
        d->lock.data_format -= k == OLD ? 2 : 0;
        k == HAS_MOVED ? db_mark(d, MOVE_DONE) : db_put_lock(d);
        if (k == NO_LOCK || k == DAMAGED)
            erase(east.store, k == NO_LOCK ? LOCK_KEY : KEY(SIDE, MANIFEST_KEY));
        east.writes = 0;
        EXPECT(promotion_fence(&sites, &error) == expected[k] &&
               site_of(&west).must_fence == (expected[k] != T4_OK));
        if (k <= ANOTHER)
            EXPECT(east.writes == 0);
        else if (k == DAMAGED) /* it does not shield the databases after it */
            EXPECT(lock_of(east.store, DEEP).move == MOVE_FENCED);
        else if (k == RETIRED)
            EXPECT(lock_of(east.store, MAIN).move == MOVE_PROMOTED &&
                   lock_of(east.store, SIDE).move == MOVE_FENCED);
        else if (expected[k] == T4_OK)
            expect_fenced();
    }
}

/* --- the lost writes ---------------------------------------------------------------- */

static char findings[200];

/* Notes the revisions in each file, and a problem as "!". */
static void
note_lost(void *arg, const struct lost_writes *w)
{
    struct buffer bytes = {0};
    struct entry e = {0};
    uint64_t n = 0;

    (void)arg;
    if (w->path != NULL)
        EXPECT(env_read_file(&env, scratch, w->path + strlen(scratch) + 1, 9999, &bytes,
                             &error) == T4_OK);
    for (struct byte_reader r = reader_of(buffer_slice(&bytes)); reader_left(&r) > 0;
         n++) {
        struct byte_reader entry = reader_of(reader_bytes(&r, reader_u32(&r)));

        EXPECT(entry_decode_head(&entry, &e) &&
               e.revision == w->first_revision + (int64_t)n);
        sprintf(strchr(findings, '\0'), "%d ", (int)e.revision);
    }
    EXPECT(n == w->entries && e.revision == w->last_revision);
    strcat(findings, w->path != NULL ? "| " : "! ");
    buffer_free(&bytes);
}

static t4_status
failing_sync(void *state, struct env_file *file, struct error *why)
{
    (void)state, (void)file;
    return error_set(why, T4_E_IO, "the disk has failed");
}

static t4_status write_status;

static t4_status
failing_write(void *state, struct env_file *file, const void *data, size_t n, uint64_t at,
              struct error *why)
{
    (void)state, (void)file, (void)data, (void)n, (void)at;
    return error_set(why, write_status, "the file cannot be written");
}

static void
a_rescue_saves_exactly_the_lost_writes(void **state)
{
    static const char *const stories[][3] = {{"wcw", "", ""},
                                             {"wcfW", "wwWlw", "3 4 5 | 4 | "},
                                             {"wcw", "wrww", "! 4 | 1005 1006 | "},
                                             {"wcw", "fWW", "3 4 | "},
                                             {"wcfW", "Wx", ""},
                                             {"wcfWp", "W", "4 | "},
                                             {"wcw", "wr", "! 4 | "},
                                             {"wcw", "wwcag", "! "},
                                             {"wcw", "wwcwag", "! 6 | "}};
    char folder[SCRATCH_ROOM + 8];
    const struct rescue_options o = {folder, .found = note_lost};
    struct env failing = env;

    (void)state;
    snprintf(folder, sizeof folder, "%s/lost", scratch);
    for (size_t k = 0; k < COUNT(stories); k++) {
        CASE("%s", stories[k][1]);
        prepare(stories[k][0], stories[k][1]);
        findings[0] = '\0';
        scratch_remove(folder);
        EXPECT(promotion_run(&sites, &error) == T4_OK &&
               promotion_fence(&sites, &error) == T4_OK);
        EXPECT(promotion_rescue(&sites, &o, &error) == T4_OK);
        assert_string_equal(findings, stories[k][2]);
    }
    for (unsigned n = 1, was_hit = true; was_hit; n++) {
        findings[0] = '\0';
        set_trap((struct trap){n, .status = T4_E_DENIED});
        EXPECT(promotion_rescue(&sites, &o, &error) != T4_OK ||
               strcmp(findings, "! 6 | ") == 0);
        was_hit = trap_was_hit();
    }
    sites.env = &failing;
    failing.sync = failing_sync;
    EXPECT(promotion_rescue(&sites, &o, &error) == T4_E_IO);
    failing.sync = env.sync;
    failing.pwrite = failing_write;
    write_status = T4_E_NOSPACE;
    EXPECT(promotion_rescue(&sites, &o, &error) == T4_E_NOSPACE);
    write_status = T4_E_NOTFOUND; /* of a log, that would only be a warning */
    EXPECT(promotion_rescue(&sites, &o, &error) == T4_E_NOTFOUND);
}

int
main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_abort_in_each_state),
        cmocka_unit_test(a_server_in_each_state),
        cmocka_unit_test(a_promotion_in_each_state),
        cmocka_unit_test(
            a_promotion_rebuilds_all_of_an_archive_that_passes_the_checkpoint),
        cmocka_unit_test(only_the_old_site_is_fenced),
        cmocka_unit_test(a_rescue_saves_exactly_the_lost_writes),
        cmocka_unit_test(a_promotion_and_its_fence_meet_trouble_at_each_request),
        cmocka_unit_test(a_switchover_in_each_state),
        cmocka_unit_test(a_switchover_succeeds_after_any_story),
        cmocka_unit_test(a_switchover_that_could_lose_writes_is_undone),
        cmocka_unit_test(a_branch_is_settled_or_named_before_the_pause),
        cmocka_unit_test(the_pause_waits_for_no_server_that_starts_late),
        cmocka_unit_test(a_switchover_meets_trouble_at_each_request)};

    (void)argc;
    return RUN_TESTS(tests, argv);
}
