/*
 * losses.c - the bucket loses, damages and sets back objects, and is emptied (I16).
 *
 * There is one loss at a time.  One server, the keeper, has a whole copy when it begins, and no
 * fault damages that copy.  So the model of the clients allows no write to be lost.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>

#include "base/memory.h"
#include "clients/guests.h"
#include "format/branches.h"
#include "format/objects.h"
#include "os/disk.h"
#include "world/storage.h"

#define SELF_REPAIR_NS MINUTE
#define COMMAND_REPAIR_NS (2 * MINUTE) /* without other faults */
#define HISTORY_WAIT_NS                                                                  \
    (22 * MINUTE) /* before a leader gives up what it cannot rebuild */

struct loss {
    bool is_alone;        /* the other faults pause */
    const char *database; /* its URL */
    const char *object;   /* its URL; of many, the lock's */
    bool stops_elections;
    bool keeps_disks;      /* the keeper's may not be enough */
    bool is_rollback;      /* of the whole prefix, which only the disks can tell */
    bool meets_new_server; /* at once */
    bool is_served;        /* again, but its history may still have a gap */
    uint64_t began;
    bool (*command)(struct loss *l); /* the guide's; false: it has failed */
    const char *place;               /* that a re-seed fills */
    const char *flag;                /* for that command, or NULL */
    const char *why;                 /* it has not healed yet */
};

/* --- the keeper ---------------------------------------------------------------------- */

static bool
serves_all(struct server *s)
{
    return clients_are_served_by(s) && guests_are_served_by(s);
}

static bool
has_whole_copy(struct server *s)
{
    uint64_t began = sim_now();

    if (s->is_replica || s->is_damaged || !serves_all(s))
        return false;
    sim_sleep(20 * usual_latency()); /* for the downloads of those that have just woken */
    return metric_of(s, "t4_hydration_done_bytes") >=
               metric_of(s, "t4_hydration_bytes") &&
           store_has_been_well(s->machine, began) && !s->is_busy &&
           !trouble_since(TROUBLE_SILENCE, began) && !may_have_rewound(began);
}

static bool
end(bool result)
{
    world.keeper = NULL;
    faults_pause(false);
    bad_disk_release(result ? server_any() : NULL);
    return result;
}

/* Call end() or heal() if it succeeds. */
static bool
begin(struct loss *l)
{
    if (!bad_disk_take())
        return false;
    faults_pause(true);
    world.keeper = server_victim();
    l->is_alone |= sim_percent(30);
    for (int i = 0; i < 5; i++, nap(1000, 2000))
        if (guests_are_at_rest() && has_whole_copy(world.keeper))
            return true;
    return end(false);
}

/* --- noticing ------------------------------------------------------------------------ */

static bool
is_still_wrong(const struct loss *l)
{
    return store_written_at(l->object) < l->began;
}

static bool
is_about(const struct loss *l, const char *key)
{
    return strcmp(l->object, text_of("%s/%s", world.store_url, key)) == 0;
}

/* The leader must report a lost lock or manifest, unless it has just written it anyway. */
static void
expect_notice(const struct loss *l)
{
    uint64_t deadline = l->began + LOSS_NOTICE_NS + 20 * usual_latency();

    for (; is_still_wrong(l); nap(1000, 1000)) {
        for (unsigned i = 0; i < world.n_servers; i++) {
            if (metric_of(world.servers[i], "t4_store_lost") == 1 ||
                server_leader() == NULL) {
                sim_count("noticed losses");
                return;
            }
        }
        if (sim_now() > deadline)
            sim_fail("unnoticed-loss", "no server reports the loss of %s", l->object);
    }
}

/* A new manifest may make a lost object needless. */
static void
expect_no_upload(const struct loss *l)
{
    /* A synchronous server promises the upload without being asked. */
    struct call c = {server_leader(), .wants_upload = !world.commits_by_upload};
    int64_t n_losses;
    const char *manifest = text_of("%s/" MANIFEST_KEY, l->database);

    if (c.server == NULL || strcmp(l->database, world.store_url) != 0 ||
        metric_of(c.server, "t4_store_lost") != 1)
        return;
    n_losses = metric_of(c.server, "t4_store_losses_total");
    if (put(&c, "/uploaded", 0, 0) != 0 && is_still_wrong(l) &&
        (store_written_at(manifest) < l->began ||
         (metric_of(c.server, "t4_store_lost") == 1 &&
          metric_of(c.server, "t4_store_losses_total") == n_losses && l->is_alone)))
        sim_fail("false-upload",
                 "%s counts as uploaded, although the loss of %s is known", c.name,
                 l->object);
    sim_count("checked uploads during a loss");
}

/* Most repairs follow the notice within milliseconds. */
static void
delay_repair(const struct loss *l)
{
    struct store_fault f = {.part = strstr(l->object, "://") + 3,
                            .latency_ns = 3 * SECOND};

    store_add_fault(&f);
    for (int i = 0; i < 50 && is_still_wrong(l); i++, nap(1000, 1000))
        expect_no_upload(l);
    store_remove_fault(&f);
}

/* --- healing ------------------------------------------------------------------------- */

static const char *
store_at(const char *place)
{
    return world.is_fleet ? place : text_of("%s" OWN_PATH, place);
}

static bool
repair(struct loss *l)
{
    const struct sim_process *p = command_finish(
        workstation(),
        WORDS("store", "repair", text_of("--object-store=%s", store_at(world.fleet_url)),
              l->flag));

    l->why = last_output(p);
    return p->exit_status == 0;
}

static bool
has_healed(struct loss *l)
{
    const struct sim_process *p;

    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        l->why = text_of("%s does not serve, or reports a loss", s->name);
        if (metric_of(s, "t4_store_lost") != 0 || !serves_all(s) ||
            /* A leader meets the fence of a repair only when it uploads. */
            put(&(struct call){s, .wants_upload = true}, "/uploaded", 0, 0) == 0)
            return false;
    }
    p = command_run_on(
        world.operator, COMMAND_NS,
        WORDS("verify", "--deep", text_of("--object-store=%s", l->database)));
    l->is_served = true;
    l->why = process_said(p, "BAD ") ? strstr((const char *)p->output.data, "BAD ")
                                     : last_output(p);
    return p->exit_status == 0;
}

static bool
heals_within(struct loss *l, uint64_t ns)
{
    uint64_t deadline = sim_now() + ns;

    for (uint64_t pause_ns = SECOND; sim_now() < deadline; pause_ns += pause_ns / 2) {
        sim_sleep(pause_ns);
        expect_no_upload(l);
        if (pause_ns > 2 * SECOND && has_healed(l))
            return true;
    }
    return false;
}

/* A server crashes, or loses its own copy. */
static void
strike_again(void)
{
    struct server *s = server_victim();

    nap(0, SIM_PICK(uint64_t, 0, 3000, 20000));
    if (!server_take(s))
        return;
    /* Other faults may keep every server with the data from marking an emptied prefix. */
    if (s != world.keeper &&
        store_written_at(text_of("%s/" CLUSTER_KEY, world.store_url)) != 0 &&
        sim_percent(70)) {
        bad_disk_lose_copy(s);
        sim_count("losses in the bucket and on a disk");
    } else {
        server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
        nap(0, 10000);
        server_start(s);
    }
    s->is_busy = false;
}

static struct backup {
    const char *key;
    struct store_image *image;
    struct backup *next;
} * backups;

static void
keep_backup(const struct loss *l)
{
    struct backup *b = mem_alloc(sizeof *b);

    *b = (struct backup){l->object + strlen(l->database) + 1, store_copy(l->object),
                         backups};
    backups = b;
}

bool
losses_restore_named(const char *message)
{
    for (struct backup *b = backups; b != NULL; b = b->next)
        if (b->image != NULL && strstr(message, b->key) != NULL) {
            sim_note("%s is restored from a backup", b->key);
            store_put_back(b->image);
            store_free_image(b->image);
            b->image = NULL;
            return true;
        }
    return false;
}

static bool
heals_from_backup(struct loss *l)
{
    return strstr(l->why, "only a branch can need it") != NULL &&
           losses_restore_named(l->why) && heals_within(l, COMMAND_REPAIR_NS);
}

/* The first command meets the other faults.  Once they pause, one command must be enough. */
static void
call_operator(struct loss *l)
{
    trouble_begin(TROUBLE_JUMP);
    trouble_begin(TROUBLE_LOCK);
    if (l->is_alone || !l->command(l) || !heals_within(l, 10 * SECOND)) {
        faults_pause(true);
        l->command(l);
        if (!heals_within(l, COMMAND_REPAIR_NS) &&
            !(l->is_served && heals_within(l, HISTORY_WAIT_NS)) && !heals_from_backup(l))
            sim_fail("no-repair", "after the loss of %s: %.*s", l->object,
                     (int)strcspn(l->why, "\n"), l->why);
    }
    trouble_end(TROUBLE_LOCK);
    trouble_end(TROUBLE_JUMP);
    sim_count("losses that a command repaired");
}

static void
set_trouble(const struct loss *l, void (*begin_or_end)(enum trouble kind))
{
    begin_or_end(TROUBLE_ANY);
    begin_or_end(TROUBLE_BUCKET);
    if (l->stops_elections)
        begin_or_end(TROUBLE_LOCK);
}

static uint64_t lock_recreated_at;

void
losses_see_log(const struct server *s, const char *line)
{
    if (s == world.keeper && strstr(line, "this server recreated it") != NULL)
        lock_recreated_at = sim_now();
}

/*
 * No new server may take an older lock.  But a single server may replace that lock first, and if
 * it uploads before it answers, any server may then take over.
 */
static void
meet_new_server(const struct loss *l)
{
    if (spare_serves_empty(l->database) &&
        (!world.commits_by_upload || lock_recreated_at < l->began))
        sim_fail("served-when-gone", "a server with an empty disk serves %s",
                 l->database);
}

static bool
heal(struct loss *l)
{
    l->began = sim_now();
    sim_note("%s keeps a copy%s", world.keeper->name,
             l->is_alone ? ", and the faults pause" : "");
    set_trouble(l, trouble_begin);
    faults_pause(l->is_alone);
    if (l->meets_new_server)
        meet_new_server(l);
    /* A new cluster must wait for the mark, even if no running server knows of it. */
    if (l->is_alone && l->place != NULL && !l->is_rollback && sim_percent(70)) {
        spare_expect_refusal(l->database, true);
        sim_count("new clusters on an emptied prefix");
    }
    if (!l->stops_elections && sim_percent(30))
        delay_repair(l);
    if (l->is_alone && !l->is_rollback &&
        (is_about(l, LOCK_KEY) || is_about(l, MANIFEST_KEY)))
        expect_notice(l);
    if (l->is_alone && l->place != NULL && !l->is_rollback)
        spare_expect_refusal(l->database, false);
    if (!l->is_rollback && !l->keeps_disks && sim_percent(50))
        strike_again();
    if (!l->is_rollback &&
        heals_within(l, l->stops_elections && !l->keeps_disks ? sim_below(20 * SECOND)
                                                              : SELF_REPAIR_NS))
        sim_count("losses that the servers repaired");
    else
        call_operator(l);
    sim_note("the bucket has healed");
    times_forget();
    /* After --force, only the servers may lead the fork next. */
    if (l->command != repair || !l->stops_elections || l->flag != NULL)
        copies_forget_fork();
    set_trouble(l, trouble_end);
    return end(true);
}

/* --- single objects ------------------------------------------------------------------ */

/* The servers' own, or a tenant. */
static const char *
some_database(void)
{
    const struct guest *g =
        n_guests > 0 && sim_percent(50) ? &guests[sim_below(n_guests)] : NULL;

    return g != NULL && guest_has_been(g, SERVED, SIM_NEVER) ? guest_url(g)
                                                             : world.store_url;
}

/* The URL of a live branch of the servers' own database, or else `database`. */
static const char *
some_branch(const char *database)
{
    const struct guest *g =
        world.has_guests && !world.is_fleet ? &guests[sim_below(n_guests)] : NULL;
    const char *key, *id;
    uint64_t at;

    if (g == NULL || g->standing != SERVED)
        return database;
    id = text_of("-%016" PRIx64 "/", g->branch_id);
    for (size_t i = 0; (key = store_key_below(database, i, &at)) != NULL; i++)
        if (strstr(key, id) != NULL)
            return text_of("%s/%.*s", database, (int)(strchr(strstr(key, id), '/') - key),
                           key);
    return database;
}

/* Any object whose key begins like that, or one of the newest.  NULL: there is none. */
static const char *
some_object(const char *database, const char *prefix)
{
    uint64_t spread = SIM_PICK(uint64_t, SECOND, 10 * SECOND, 1000 * MINUTE), at,
             best = 0;
    const char *key, *chosen = NULL;

    for (size_t i = 0; (key = store_key_below(database, i, &at)) != NULL; i++) {
        if (strncmp(key, prefix, strlen(prefix)) == 0 &&
            (at += sim_below(spread)) > best) {
            best = at;
            chosen = key;
        }
    }
    return chosen != NULL ? text_of("%s/%s", database, chosen) : NULL;
}

static bool
harm(const char *prefix, bool stops_elections)
{
    struct loss l = {.stops_elections = stops_elections, .command = repair};
    bool is_lost = sim_percent(50);

    if (!begin(&l))
        return false;
    l.database = some_database();
    if (sim_percent(50))
        l.database = some_branch(l.database);
    if ((l.object = some_object(l.database, prefix)) == NULL)
        return end(false);
    /* Nothing has a copy of a branch's first checkpoint, so t4 verify would name it for good. */
    is_lost |= !stops_elections && strstr(l.database, BRANCHES_PREFIX) != NULL &&
               store_written_at(l.object) <=
                   store_written_at(text_of("%s/" CLUSTER_KEY, l.database)) + SECOND;
    sim_note("the bucket %s %s", is_lost ? "loses" : "damages", l.object);
    keep_backup(&l);
    (is_lost ? store_lose : store_damage)(l.object);
    return heal(&l);
}

static bool
lost_segment(void)
{
    return harm(SIM_PICK(const char *, "wal/", "wal/", "log/"), false);
}

static bool
lost_file(void)
{
    return harm(SIM_PICK(const char *, "sst/", "sst/", "run/", "checkpoint/"), false);
}

static bool
lost_lock(void)
{
    return harm(SIM_PICK(const char *, LOCK_KEY, LOCK_KEY, MANIFEST_KEY, MANIFEST_KEY,
                         CLUSTER_KEY, "branches/latest"),
                true);
}

/* --- the end of the log -------------------------------------------------------------- */

/* Damages up to n of the last slots.  Returns the URL of the last one, or NULL. */
static const char *
damage_last_slots(const char *database, size_t n)
{
    const char *slots = text_of("%s/wal", database), *url = NULL;
    size_t end = 0;
    uint64_t at;

    while (store_key_below(slots, end, &at) != NULL)
        end++;
    for (size_t i = end > n ? end - n : 0; i < end; i++) {
        url = text_of("%s/%s", slots, store_key_below(slots, i, &at));
        sim_note("the bucket damages %s", url);
        store_wreck(url);
    }
    return url;
}

/* The bucket loses power, and all servers end with it.  Every disk counts, so none is harmed. */
static bool
damaged_end(void)
{
    struct loss l = {.is_alone = true,
                     .keeps_disks = true,
                     .stops_elections = true,
                     .command = repair};
    bool loses_power = sim_percent(30), may_jump, has_struck;
    int signal = SIM_PICK(int, SIGKILL, SIGKILL, SIGTERM);

    if (!begin(&l))
        return false;
    if (!servers_take())
        return end(false);
    l.database = sim_percent(30) ? some_branch(some_database()) : some_database();
    for (unsigned i = 0; i < world.n_servers; i++)
        if (loses_power)
            server_lose_power(world.servers[i]);
        else
            server_end(world.servers[i], signal);
    l.object = damage_last_slots(l.database, SIM_PICK(size_t, 1, 2, 3, 5, 12));
    /* A server that has lost its notes cannot prove what those slots held. */
    may_jump = loses_power || world.is_cluster || world.torn_at != 0;
    if (may_jump)
        trouble_begin(TROUBLE_JUMP);
    servers_release();
    has_struck = l.object != NULL ? heal(&l) : end(false);
    if (may_jump)
        trouble_end(TROUBLE_JUMP);
    return has_struck;
}

/* --- older versions ------------------------------------------------------------------ */

static unsigned
count_promotions(void)
{
    unsigned n = 0;

    EACH_GUEST (g)
        n += g->has_replaced_parent;
    return n;
}

/*
 * It includes begin(), and frees the image.  No disk remembers a database that was replaced, so
 * the store does not go back across a promotion (I16).
 */
static bool
set_back(struct loss *l, const char *url, struct store_image *image)
{
    unsigned promotions = count_promotions();
    bool has_changed;

    l->database = world.store_url;
    /* Only a server that has seen the newer version can tell, so no fault strikes before. */
    l->is_alone = l->stops_elections = true;
    nap(0, SIM_PICK(uint64_t, 3000, 20000));
    has_changed =
        begin(l) && ((l->database == world.store_url &&
                      promotions == count_promotions() && store_set_back(image)) ||
                     end(false));
    store_free_image(image);
    if (has_changed)
        sim_note("the bucket sets %s back", url);
    return has_changed;
}

static bool
old_lock(void)
{
    struct loss l = {.command = repair, .flag = "--force"};

    l.object =
        text_of("%s/%s", world.store_url, SIM_PICK(const char *, LOCK_KEY, MANIFEST_KEY));
    return set_back(&l, l.object, store_copy(l.object)) && heal(&l);
}

/* Such a lock invites any server to take the running leader's own term. */
static bool
released_lock(void)
{
    struct loss l = {.command = repair, .flag = "--force"};
    struct store_image *image;

    if (!servers_take())
        return false;
    for (unsigned i = 0; i < world.n_servers; i++)
        server_end(world.servers[i], SIGTERM);
    l.object = text_of("%s/" LOCK_KEY, world.store_url);
    image = store_copy(l.object);
    servers_release();
    l.meets_new_server = true;
    return set_back(&l, l.object, image) && heal(&l);
}

/* --- everything ---------------------------------------------------------------------- */

/* Returns its --data-dir for the workstation, or NULL if it has none. */
static const char *
stop_and_mount(struct server *s)
{
    const char *path = text_of("/mnt/%s", s->name);

    server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
    disk_mount(workstation()->disk, path, s->machine->disk);
    return disk_get_file(s->machine->disk, DATA_DIR "/identity", NULL)
               ? text_of("--data-dir=%s%s", path, world.is_fleet ? FLEET_DIR : DATA_DIR)
               : NULL;
}

/* Only the store knew them.  Appends the flags that tell the truth. */
static void
name_promotions(const char **words)
{
    size_t n = 0;

    EACH_GUEST (g)
        if (g->has_replaced_parent && g->standing != DELETED && g->standing != FORSAKEN)
            words[n++] = text_of("--promoted=%s", g->branch);
    sim_count(n > 0 ? "re-seeds with --promoted" : "re-seeds with --none-promoted");
    if (n == 0)
        words[0] = "--none-promoted";
}

/* No disk has a fork that was never served, so this needs --accept-loss. */
static bool
reseed_from(struct loss *l, bool stops_all)
{
    const char *words[6 + SERVERS_MOST + GUESTS_MOST] = {
        "store", "reseed", "--accept-loss", text_of("--to=%s", store_at(l->place))};
    const char *endpoints = NULL;
    const struct sim_process *p;
    size_t n = 4;

    /* An operation may hold a server while it waits for a leader. */
    while (!servers_take())
        if (sim_now() > l->began + COMMAND_NS)
            return false;
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (stops_all || server_page(s, "/readyz", NULL) != 200) {
            words[n] = stop_and_mount(s);
            n += words[n] != NULL;
        } else {
            endpoints = endpoints != NULL ? text_of("%s,%s", endpoints, s->name)
                                          : text_of("--endpoints=%s", s->name);
        }
    }
    words[n] = endpoints;
    n += endpoints != NULL;
    p = command_finish(workstation(), words);
    for (int hints = 0; hints < 2 && p->exit_status != 0; hints++) { /* in either order */
        if (process_said(p, "damaged or from another store"))
            store_lose(text_of("%s/", l->place));
        else if (process_said(p, "--none-promoted"))
            name_promotions(&words[n]);
        else
            break;
        p = command_finish(workstation(), words);
    }
    rewinds_see_reseed(buffer_slice(&p->output));
    if (p->exit_status == 0) {
        settings_use_place(l->place);
        l->database = world.store_url;
        l->object = text_of("%s/" LOCK_KEY, l->database);
        sim_count(endpoints != NULL ? "re-seeds from running servers"
                                    : "re-seeds from directories");
    }
    servers_release();
    if (p->exit_status != 0 && !stops_all && process_said(p, "--data-dir"))
        return reseed_from(l, true);
    return p->exit_status == 0;
}

static bool
reseed(struct loss *l)
{
    return reseed_from(l, sim_percent(40));
}

/* Servers forget a replaced branch, and a re-seed infers only one that lay right below main. */
static bool
has_unknown_ancestor(const struct guest *g)
{
    EACH_GUEST (a) {
        size_t n = strlen(a->branch);

        if (!world.is_fleet && (a->standing == DELETED || a->standing == FORSAKEN) &&
            strchr(a->branch, '/') != NULL && strncmp(a->branch, g->branch, n) == 0 &&
            g->branch[n] == '/')
            return true;
    }
    return false;
}

static bool
lose_everything(struct loss *l)
{
    l->command = reseed;
    l->database = world.store_url;
    l->object = text_of("%s/" LOCK_KEY, l->database);
    l->place = sim_percent(50) ? world.fleet_url : settings_new_place();
    EACH_GUEST (g) /* no server keeps a copy of these */
        if (g->standing == DROPPED || g->standing == DETACHED || g->standing == DELETED ||
            has_unknown_ancestor(g))
            guest_set_standing(g, FORSAKEN);
    sim_note("the bucket loses everything");
    store_lose(text_of("%s/", world.fleet_url));
    return heal(l);
}

static bool
emptied_bucket(void)
{
    struct loss l = {.stops_elections = true};

    return begin(&l) && lose_everything(&l);
}

/* The disks are newer, so the operator empties the prefix and re-seeds it. */
static bool
old_bucket(void)
{
    struct loss l = {.is_rollback = true};
    const char *url = text_of("%s/", world.fleet_url);

    if (!set_back(&l, url, store_copy(url)))
        return false;
    world.set_back_at = sim_now();
    set_trouble(&l, trouble_begin);
    nap(0, 20000);
    set_trouble(&l, trouble_end);
    return lose_everything(&l);
}

static bool
missed_objects(void)
{
    trouble_begin(TROUBLE_ANY);
    store_miss_objects();
    trouble_end(TROUBLE_ANY);
    return true;
}

const struct action losses[] = {
    {"missed-objects", 3, missed_objects}, {"lost-segment", 3, lost_segment},
    {"damaged-end", 3, damaged_end},       {"lost-file", 3, lost_file},
    {"lost-lock", 3, lost_lock},           {"old-lock", 2, old_lock},
    {"released-lock", 1, released_lock},   {"old-bucket", 1, old_bucket},
    {"emptied-bucket", 3, emptied_bucket}, {NULL, 0, NULL},
};
