/*
 * guests.c - clients of live branches and of tenants, which sleep and wake under faults.
 *
 * Each write has a key that no other write has, in any database.  Clients come in bursts,
 * so some of their requests meet a guest that is just closing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "clients/guests.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "os/disk.h"

#define PREFIX "/guest/"
#define WAKE_NS (15 * SECOND) /* a client's patience */

struct guest guests[GUESTS_MOST];
unsigned n_guests;

static struct write {
    const struct guest *guest;
    uint64_t began;
    uint64_t lease_until; /* its lease lasts at least that long; 0: it has none */
    bool may_stray;       /* it may be on its way while its guest's name is reused */
} writes[WRITES_MOST];
static unsigned n_writes;
static bool leases_are_over;

/* --- the model ----------------------------------------------------------------------- */

struct guest *
guest_new(struct guest *root)
{
    struct guest *g = &guests[n_guests];

    if (n_guests == GUESTS_MOST)
        return NULL;
    n_guests++;
    g->root = root != NULL ? root : g;
    return g;
}

static struct span
name_of(const struct guest *g)
{
    bool has_both = g->root->name[0] != '\0' && g->branch[0] != '\0';

    return span_of_key("%s%s%s", g->root->name, has_both ? "/" : "", g->branch);
}

const char *
guest_url(const struct guest *g)
{
    return text_of("%s%s", world.fleet_url, g->root->path);
}

void
guest_set_standing(struct guest *g, enum standing standing)
{
    if (g->standing == FORSAKEN)
        return;
    g->standing = standing;
    g->standing_since = sim_now();
}

bool
guest_has_been(const struct guest *g, enum standing standing, uint64_t since)
{
    return g->standing != UNBORN && g->root->standing == standing &&
           g->root->standing_since <= since;
}

static bool
has_been_gone(const struct guest *g, uint64_t since)
{
    return guest_has_been(g, DROPPED, since) || guest_has_been(g, DETACHED, since) ||
           guest_has_been(g, DELETED, since);
}

/* Must a linearizable read that began then, and ends now, find that write? */
static bool
must_have(const struct guest *g, unsigned i, uint64_t began)
{
    const struct expectation *e = &g->of[i];

    return e->presence == PRESENT && e->since < began &&
           (writes[i].guest != g || writes[i].began > g->reset_until) &&
           (writes[i].lease_until == 0 || sim_now() < writes[i].lease_until) &&
           (e->is_uploaded || !may_have_lost(writes[i].began));
}

void
guest_inherit(struct guest *copy, const struct guest *source, uint64_t began)
{
    for (unsigned i = 0; i < n_writes; i++)
        if (must_have(source, i, began) && writes[i].lease_until == 0)
            copy->of[i] = (struct expectation){PRESENT, .is_uploaded = true};
        else if (source->of[i].presence != ABSENT)
            copy->of[i].presence = POSSIBLE;
}

void
guest_note_upload(const struct guest *root, uint64_t when)
{
    EACH_GUEST (g)
        for (unsigned i = 0; g->root == root && i < n_writes; i++)
            g->of[i].is_uploaded |= must_have(g, i, when);
}

void
guest_note_reset(struct guest *g, uint64_t began)
{
    for (unsigned i = 0; i < n_writes; i++) {
        struct expectation *e = &g->of[i];

        if (writes[i].guest == g && e->presence == PRESENT && e->since < began &&
            e->undone_at == 0)
            e->undone_at = sim_now();
    }
}

void
guest_note_promotion(struct guest *g, struct guest *parent)
{
    guest_set_standing(parent, DELETED);
    g->has_replaced_parent = true;
    if (g->revision <= parent->revision) {
        g->revision = parent->revision + 1;
        g->revision_seen_at = parent->revision_seen_at;
    }
}

void
guest_give_up_name(struct guest *root)
{
    root->has_given_up_name = true;
    while (root->n_calls > 0)
        nap(50, 100);
    for (unsigned i = 0; i < n_writes; i++)
        writes[i].may_stray |=
            writes[i].guest->root == root && writes[i].guest->of[i].presence == POSSIBLE;
}

/* --- requests ------------------------------------------------------------------------ */

static void
check_header(struct guest *g, const struct call *c, const Etcdserverpb__ResponseHeader *h,
             int64_t floor, uint64_t floor_at)
{
    if (g->cluster_id != 0 && h->cluster_id != g->cluster_id)
        sim_fail("wrong-database", "%s for %s is answered by another database", c->name,
                 name_of(g).key);
    g->cluster_id = h->cluster_id;
    if (h->revision < floor && !may_have_lost(floor_at))
        sim_fail("stale", "%s has revision %" PRId64 " of %s after %" PRId64, c->name,
                 h->revision, name_of(g).key, floor);
    if (h->revision > g->revision) {
        g->revision = h->revision;
        g->revision_seen_at = c->began;
    }
}

/* Every response that it is used for begins with a header. */
static void *
ask_guest(struct guest *g, struct call *c, const char *method, const void *request)
{
    bool is_by_name = c->server->own_flags == NULL;
    struct span name = name_of(g);
    uint64_t began = sim_now(), floor_at = g->revision_seen_at;
    int64_t floor = g->revision;
    Etcdserverpb__PutResponse *response;

    if (is_by_name && g->root->has_given_up_name) {
        c->code = CODE_CANCELLED;
        return NULL;
    }
    c->patience_ns = WAKE_NS;
    c->guest = name.key;
    g->root->n_calls++;
    if (g->root->password[0] != '\0' && g->token[0] == '\0')
        log_in_by((struct call){c->server, .guest = name.key}, "root", g->root->password,
                  g->token);
    c->token = g->token;
    response = ask(c, method, request);
    g->root->n_calls--;
    c->guest = NULL;
    if (c->code == CODE_UNAUTHENTICATED)
        g->token[0] = '\0';
    if (is_by_name && response != NULL && has_been_gone(g, began))
        sim_fail("served-when-gone", "%s succeeds after %s was dropped or detached",
                 c->name, name.key);
    /* A re-seed says that it gives up the point to which a branch resets. */
    if (c->code == CODE_NOT_FOUND && !call_says(c, "lease not found") &&
        !(call_says(c, "the state of its fork") && trouble_since(TROUBLE_BUCKET, 0)) &&
        guest_has_been(g, SERVED, began))
        sim_fail("lost-database", "%s: %s", c->name, c->message);
    if (response != NULL)
        check_header(g, c, response->header, floor, floor_at);
    return response;
}

/* Returns 0 after a failure. */
static int64_t
grant_lease(struct guest *g, struct server *s, uint64_t *until)
{
    Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    struct call c = {.server = s};
    const Etcdserverpb__LeaseGrantResponse *a;

    q.ttl = (int64_t)sim_between(2, 8);
    if ((a = ask_guest(g, &c, "Lease/LeaseGrant", &q)) == NULL)
        return 0;
    *until = c.began + (uint64_t)a->ttl * (SECOND - 1000 * world.drift_ppm);
    return a->id;
}

static bool
write_to(struct guest *g, struct call *c, bool has_lease)
{
    Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
    unsigned i = n_writes++;
    struct span key = span_of_key(PREFIX "%04u", i);
    struct expectation *e = &g->of[i];
    const Etcdserverpb__PutResponse *a;

    writes[i] = (struct write){g, .began = sim_now()};
    if (has_lease && (q.lease = grant_lease(g, c->server, &writes[i].lease_until)) == 0)
        return false;
    q.key = bytes_of(key.key);
    c->wants_upload = sim_percent(10);
    e->presence = POSSIBLE;
    a = ask_guest(g, c, "KV/Put", &q);
    if (a != NULL && e->revision != 0 && e->revision != a->header->revision)
        sim_fail("applied-twice", "%s has another revision than a read", c->name);
    if (a != NULL)
        *e = (struct expectation){PRESENT, sim_now(), a->header->revision,
                                  .is_uploaded = c->wants_upload};
    else if (call_was_refused(c) && e->presence == PRESENT)
        sim_fail("refused-but-applied", "a read has found %s", c->name);
    else if (call_was_refused(c))
        e->presence = ABSENT;
    if (call_says(c, "lease not found") && sim_now() < writes[i].lease_until &&
        writes[i].began > g->reset_until && !may_have_lost(writes[i].began) &&
        guest_has_been(g, SERVED, writes[i].began))
        sim_fail("lease-early", "%s: %s", c->name, c->message);
    return a != NULL;
}

static unsigned
check_key(struct guest *g, const struct call *c, const Mvccpb__KeyValue *kv)
{
    unsigned i = (unsigned)atoi(row_of(kv).key + strlen(PREFIX));
    struct expectation *e = &g->of[i];

    if (e->presence == ABSENT && !(writes[i].may_stray && g->root->password[0] == '\0'))
        sim_fail(writes[i].guest == g ? "refused-but-applied" : "wrong-database",
                 "%s finds write %u of %s in %s", c->name, i,
                 name_of(writes[i].guest).key, name_of(g).key);
    if (e->undone_at != 0 && e->undone_at < c->began)
        sim_fail("bad-restore", "%s finds write %u in %s after its reset", c->name, i,
                 name_of(g).key);
    if (kv->version != 1 || (e->revision != 0 && kv->mod_revision != e->revision))
        sim_fail("applied-twice", "%s finds write %u again in %s", c->name, i,
                 name_of(g).key);
    /* A lease that a branch has inherited runs only after it is renewed there. */
    if (writes[i].lease_until != 0 && leases_are_over && writes[i].guest == g)
        sim_fail("lease-late", "%s finds write %u in %s after it has slept", c->name, i,
                 name_of(g).key);
    if (e->presence != PRESENT)
        *e = (struct expectation){PRESENT, sim_now(), .revision = kv->mod_revision};
    return i;
}

static void
check_all_keys(struct guest *g, const struct call *c,
               const Etcdserverpb__RangeResponse *a)
{
    bool is_there[WRITES_MOST] = {false};

    for (size_t k = 0; k < a->n_kvs; k++)
        is_there[check_key(g, c, a->kvs[k])] = true;
    for (unsigned i = 0; i < n_writes; i++)
        if (!is_there[i] && must_have(g, i, c->began))
            sim_fail(writes[i].lease_until != 0 ? "lease-early" : "lost-write",
                     "%s does not find write %u in %s", c->name, i, name_of(g).key);
    sim_count("checked reads of guests");
}

static bool
read_from(struct guest *g, struct call *c)
{
    struct reading all = {.span = span_of_prefix(PREFIX)};
    Etcdserverpb__RangeRequest q = range_request(&all);
    const Etcdserverpb__RangeResponse *a = ask_guest(g, c, "KV/Range", &q);

    if (a != NULL)
        check_all_keys(g, c, a);
    return a != NULL;
}

bool
guest_is_copied(struct guest *g, struct call *c)
{
    struct reading all = {.span = span_of_prefix(PREFIX)};
    Etcdserverpb__RangeRequest q = range_request(&all);
    const Etcdserverpb__RangeResponse *a;
    struct span name = name_of(g);
    char token[TOKEN_BYTES] = "";

    *c = (struct call){c->server, .patience_ns = WAKE_NS, .guest = name.key};
    if (g->root->password[0] != '\0')
        log_in_by(*c, "root", g->root->password, token);
    c->token = token;
    q.serializable = true;
    a = ask(c, "KV/Range", &q);
    c->guest = c->token = NULL;
    if (a == NULL || a->header->cluster_id != g->cluster_id ||
        a->header->revision < g->revision)
        return false;
    check_all_keys(g, c, a);
    sim_count("checked guests of a standby");
    return true;
}

/* Does c->server take a read and a write?  Otherwise `c` is the call that has failed. */
static bool
is_served(struct guest *g, struct call *c)
{
    Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;

    *c = (struct call){.server = c->server};
    /* After an expired token, the next request logs in again. */
    if (!read_from(g, c) && (c->code != CODE_UNAUTHENTICATED ||
                             !read_from(g, &(struct call){.server = c->server})))
        return false;
    *c = (struct call){.server = c->server};
    q.key = bytes_of("/alive");
    return n_writes < WRITES_MOST ? write_to(g, c, false)
                                  : ask_guest(g, c, "KV/Put", &q) != NULL;
}

bool
guests_are_served_by(struct server *s)
{
    EACH_GUEST (g) {
        uint64_t deadline = sim_now() + WAKE_NS;

        while (guest_has_been(g, CHANGING, SIM_NEVER) && sim_now() < deadline)
            nap(100, 300);
        if (guest_has_been(g, CHANGING, SIM_NEVER) ||
            (guest_has_been(g, SERVED, SIM_NEVER) &&
             !is_served(g, &(struct call){.server = s})))
            return false;
    }
    return true;
}

/* Some clients have not heard that their database has gone. */
static struct guest *
some_guest(void)
{
    unsigned first = (unsigned)sim_below(n_guests);
    bool may_be_gone = sim_percent(15);

    for (unsigned i = 0; i < n_guests; i++) {
        struct guest *g = &guests[(first + i) % n_guests];

        if (guest_has_been(g, SERVED, SIM_NEVER) ||
            guest_has_been(g, CHANGING, SIM_NEVER) ||
            (may_be_gone && has_been_gone(g, SIM_NEVER)))
            return g;
    }
    return NULL;
}

void
guest_step(struct server *home)
{
    struct guest *g = some_guest();
    struct call c = {.server = client_server()};

    (void)home;
    if (g == NULL || sim_now() < g->rests_until)
        return;
    if (sim_percent(45) || n_writes == WRITES_MOST)
        read_from(g, &c);
    else
        write_to(g, &c, sim_percent(5));
    if (sim_percent(20))
        g->rests_until =
            sim_now() + world.sleep_after_ns * SIM_PICK(uint64_t, 1, 1, 2, 4, 14);
}

/* --- the operator -------------------------------------------------------------------- */

void *
guest_ask_main(struct guest *g, struct call *c, const char *method, const void *request)
{
    return world.is_fleet ? ask_guest(g->root, c, method, request)
                          : ask(c, method, request);
}

struct guest *
guest_fork(struct guest *parent)
{
    T4__V1__ForkRequest q = T4__V1__FORK_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = MINUTE};
    struct guest *g = guest_new(world.is_fleet ? parent : NULL);
    const char *above = parent != NULL ? parent->branch : "";
    const T4__V1__Report *a;

    if (g == NULL || snprintf(g->branch, sizeof g->branch, "%s%sl%u", above,
                              above[0] != '\0' ? "/" : "", n_guests) >= NAME_BYTES)
        return NULL;
    q.branch = g->branch;
    if ((a = guest_ask_main(g, &c, "Branch/Fork", &q)) == NULL)
        return NULL;
    g->branch_id = a->branches[0]->id;
    if (parent != NULL)
        guest_inherit(g, parent, c.began);
    if (g->root == g) {
        strcpy(g->path, OWN_PATH);
        strcpy(g->password, clients.has_auth ? PASSWORD : "");
    }
    guest_set_standing(g, SERVED);
    return g;
}

/* The read brings that server up to date. */
bool
guest_snapshot(struct guest *g, struct buffer *file)
{
    struct call c = {server_any(), .guest = g->name, .token = g->token};

    return read_from(g, &(struct call){.server = c.server}) && snapshot_fetch(&c, file);
}

void
guests_set_up(void)
{
    for (unsigned n = 0; n < 2; nap(0, 500))
        if (guest_fork(NULL) != NULL)
            n++;
        else if (!trouble_since(TROUBLE_CLOCK, 0) ||
                 n_guests == GUESTS_MOST) /* see ask_or_fail() */
            sim_fail("set-up", "a fork has failed");
}

bool
guest_visit(struct guest *g, int signal)
{
    static struct spare spare = {.is_for_guest = true};
    struct machine *m = spare_machine(&spare, "guest");
    struct span flag = span_of_key("--branch=%s", g->branch);
    uint64_t began = sim_now();
    bool serves;

    if (!server_take(spare.server))
        return true;
    serves = spare_start(&spare, "guest", guest_url(g),
                         g->branch[0] != '\0' ? flag.key : NULL);
    g->token[0] = '\0';
    serves = serves && is_served(g, &(struct call){.server = spare.server});
    if (!serves && trouble_during(TROUBLE_ANY, began, sim_now()) == 0)
        sim_fail("does-not-serve", "t4 run does not serve %s alone", name_of(g).key);
    server_end(spare.server, signal);
    disk_remove(m->disk, "/data/guest");
    spare.server->is_busy = false;
    return signal == SIGTERM && trouble_during(TROUBLE_ANY, began, sim_now()) == 0;
}

/* --- the end ------------------------------------------------------------------------- */

static void
expect_service(struct guest *g, struct server *s, uint64_t *deadline)
{
    for (struct call c = {.server = s}; !is_served(g, &c); nap(1000, 1000)) {
        if (sim_now() <= *deadline)
            continue;
        if (!members_end_wait_for_directory())
            sim_fail("no-healing", "%s does not serve %s: %s", s->name, name_of(g).key,
                     c.message);
        *deadline = sim_now() + 2 * MINUTE + world.member_wait_ns;
    }
}

static bool awaits_operator, has_doubted_history;

/* The operator recovers no tenant that the model has given up, even if its members are lost. */
void
guests_see_log(const char *line)
{
    has_doubted_history |= strstr(line, "history cannot be rebuilt") != NULL;
    if (!world.is_calm || strstr(line, "members that have the newest writes") == NULL)
        return;
    EACH_GUEST (g)
        awaits_operator |= g->standing == FORSAKEN &&
                           strstr(line, text_of(" database=%s ", name_of(g).key)) != NULL;
}

static const struct server *
server_with_awake_guest(void)
{
    const char *marks = world.is_fleet ? FLEET_DIR "/awake" : DATA_DIR "/awake";
    const char *name;

    for (unsigned i = 0; i < world.n_servers; i++)
        for (unsigned k = 0;
             (name = disk_name_in(world.servers[i]->machine->disk, marks, k)) != NULL;
             k++)
            if (strchr(name, '.') == NULL) /* not the rest of an unfinished write */
                return world.servers[i];
    return NULL;
}

void
guests_check_end(void)
{
    uint64_t deadline = sim_now() + 2 * MINUTE + world.member_wait_ns;

    EACH_GUEST (g)
        for (unsigned i = 0; guest_has_been(g, SERVED, SIM_NEVER) && i < world.n_servers;
             i++)
            expect_service(g, world.servers[i], &deadline);
    /* After a miss, a database stays awake until it has looked again, four minutes later. */
    deadline =
        sim_now() + 12 * world.sleep_after_ns + (has_doubted_history ? 6 : 2) * MINUTE;
    while (server_with_awake_guest() != NULL) {
        if (sim_now() > deadline && awaits_operator)
            return;
        if (sim_now() > deadline)
            sim_fail("no-sleep", "%s keeps an idle database awake",
                     server_with_awake_guest()->name);
        nap(1000, 1000);
    }
}

/* Returns the output of a command that must succeed. */
static const char *
run_on_guest(const struct guest *g, const char *command, const char *flag)
{
    struct span branch = span_of_key("--branch=%s", g->branch);
    const struct sim_process *p;
    const char *store = text_of("--object-store=%s", guest_url(g));

    p = command_run_on(world.operator, 30 * MINUTE,
                       (const char *[]){command, store, flag,
                                        g->branch[0] != '\0' ? branch.key : NULL, NULL});
    if (p->exit_status != 0)
        sim_fail("verify", "t4 %s of %s: %.400s", command, name_of(g).key,
                 (const char *)p->output.data);
    return (const char *)p->output.data;
}

/* All of them slept before the servers stopped, so the bucket has everything. */
void
guests_check_bucket(void)
{
    struct guest *chosen = some_guest();

    if (!world.has_bucket)
        return;
    EACH_GUEST (g)
        if (guest_has_been(g, SERVED, SIM_NEVER) &&
            strstr(run_on_guest(g, "status", "--json"), "\"released\":true") == NULL)
            sim_fail("no-sleep", "%s sleeps, but its lock is not released",
                     name_of(g).key);
    if (chosen == NULL || !guest_has_been(chosen, SERVED, SIM_NEVER))
        return;
    run_on_guest(chosen, "verify", "--deep");
    leases_are_over = true;
    guest_visit(chosen, SIGKILL);
}
