/*
 * members.c - moves the leader, and removes, adds and promotes members.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>

#include "clients/clients.h"
#include "world/storage.h"

#define CHANGE_NS (2 * MINUTE)
#define NOTICE_NS (20 * SECOND) /* the operator looks into an outage after this time */

static const Etcdserverpb__StatusResponse *
status_of(struct server *s)
{
    Etcdserverpb__StatusRequest q = ETCDSERVERPB__STATUS_REQUEST__INIT;

    return ask(&(struct call){.server = s}, "Maintenance/Status", &q);
}

static uint64_t
member_id(struct server *s)
{
    const Etcdserverpb__StatusResponse *a = status_of(s);

    return a != NULL ? a->header->member_id : 0;
}

bool
move_leader(void)
{
    Etcdserverpb__MoveLeaderRequest q = ETCDSERVERPB__MOVE_LEADER_REQUEST__INIT;
    struct server *to = server_any();
    struct call c = {.server = world.n_servers > 1 ? server_leader() : NULL};

    if (c.server == NULL || c.server == to || (q.targetid = member_id(to)) == 0)
        return false;
    sim_note("%s is asked to hand over to %s", c.server->name, to->name);
    c.patience_ns = 10 * SECOND;
    trouble_begin(TROUBLE_ANY);
    ask(&c, "Maintenance/MoveLeader", &q);
    trouble_end(TROUBLE_ANY);
    return c.code == CODE_OK;
}

void
clients_expect_handover(void)
{
    struct call c = {server_leader(), .patience_ns = 5 * MINUTE, .wants_upload = true};
    uint64_t deadline = sim_now() + 2 * MINUTE;
    struct value v;

    if (c.server == NULL)
        return;
    v = put_begin(&c, "/uploaded", 0, 0);
    do {
        nap(200, 1000);
        if (sim_now() > deadline)
            sim_fail("no-failover", "%s does not hand over without the bucket",
                     c.server->name);
    } while (!move_leader());
    put_end(&c, "/uploaded", &v);
}

/* After an unknown outcome, it repeats the request until it knows. */
static bool
remove_member(struct server *s, uint64_t id)
{
    Etcdserverpb__MemberRemoveRequest q = ETCDSERVERPB__MEMBER_REMOVE_REQUEST__INIT;
    uint64_t deadline = sim_now() + CHANGE_NS;

    if ((q.id = id) == 0)
        return false;
    for (bool is_open = false; sim_now() < deadline; nap(200, 1000)) {
        struct call c = {.server = server_any(), .patience_ns = 10 * SECOND};

        if (ask(&c, "Cluster/MemberRemove", &q) != NULL)
            return true;
        if (call_says(&c, "member not found"))
            return is_open;
        if (!(is_open |= !call_was_refused(&c)))
            return false;
    }
    return !server_runs(s);
}

static bool
all_are_served(void)
{
    struct server *s = server_any();

    return clients_are_served_by(s) && guests_are_served_by(s);
}

/* Only the log tells this about a branch or a tenant. */
static bool
waits_for(struct server *s, uint64_t id)
{
    struct buffer page = {0};
    char text[48];
    bool waits;

    snprintf(text, sizeof text, "waiting for member %" PRIx64, id);
    waits = server_page(s, "/readyz", &page) == 503 &&
            memmem(page.data, page.len, text, strlen(text)) != NULL;
    buffer_free(&page);
    for (const char *at = (const char *)s->process->output.data;
         at != NULL && (at = strstr(at, " cannot serve all requests database=")) != NULL;
         at++)
        waits |= memmem(at, strcspn(at, "\n"), text, strlen(text)) != NULL;
    return waits;
}

/* What the manual says to do if the cluster waits forever for a member that is gone. */
static void
end_wait_for(const struct server *gone)
{
    sim_note("the others are restarted with a short --member-wait");
    settings_limit_member_wait();
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (s == gone)
            continue;
        while (!server_take(s))
            nap(200, 1000);
        server_end(s, SIGTERM);
        server_start(s);
        s->is_busy = false;
    }
    sim_count("ended waits for a removed member");
}

static bool has_set_aside; /* a server has replaced a hosted database's directory */

#define PLEA "t4 recover --alone "

/* What a process has last logged about one database, if that names the command. */
static struct plea {
    const struct sim_process *process; /* NULL: unused */
    char database[100], line[800];
    uint64_t at;
} pleas[64];

static void
note_plea(const struct server *s, const char *line)
{
    const char *name = strstr(line, " database=");
    struct plea said = {s->process, .at = sim_now()}, *unused = NULL;

    if (name != NULL)
        snprintf(said.database, sizeof said.database, "%.*s",
                 (int)strcspn(name + 1, " \n"), name + 1);
    for (struct plea *p = pleas; p < pleas + sizeof pleas / sizeof *p; p++) {
        if (p->process != NULL &&
            (p->process->has_ended ||
             (p->process == s->process && strcmp(p->database, said.database) == 0)))
            p->process = NULL;
        if (p->process == NULL)
            unused = p;
    }
    if (strstr(line, PLEA) != NULL && unused != NULL) {
        snprintf(said.line, sizeof said.line, "%s", line);
        *unused = said;
    }
}

void
members_see_log(const struct server *s, const char *line)
{
    has_set_aside |= strstr(line, " directory is damaged; rebuilding it ") != NULL;
    if (s->own_flags == NULL && s != world.clone &&
        (strstr(line, " cannot serve all requests ") != NULL ||
         strstr(line, " INFO writes commit ") != NULL ||
         strstr(line, " INFO following ") != NULL))
        note_plea(s, line);
}

/* All servers answer, and none of them is awaited.  So no start can end that wait. */
static bool
awaits_lost_disks(const struct plea *p)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        uint64_t id = member_id(world.servers[i]);
        char text[48];

        snprintf(text, sizeof text, "waiting for member %" PRIx64, id);
        if (id == 0 || strstr(p->line, text) != NULL)
            return false;
    }
    return true;
}

static void
answer_plea(struct plea *p)
{
    const char *flag = strstr(p->line, PLEA) + strlen(PLEA);

    flag = text_of("%.*s", (int)strcspn(flag, "\" \n"), flag);
    trouble_begin(TROUBLE_JUMP);
    trouble_begin(TROUBLE_LOSS);
    p->at = sim_now() + MINUTE; /* if it is still there then, the command has failed */
    command_run_on(world.operator, MINUTE,
                   WORDS("recover", flag, "--alone", "--take-over-now"));
    trouble_end(TROUBLE_LOSS);
    trouble_end(TROUBLE_JUMP);
    sim_count("members given up");
}

void
members_attend(void *unused)
{
    (void)unused;
    for (; !clients.watches_are_stopping; sim_sleep(SECOND))
        for (struct plea *p = pleas; p < pleas + sizeof pleas / sizeof *p; p++) {
            uint64_t at = p->at;

            if (p->process != NULL && !p->process->has_ended &&
                sim_now() > at + 3 * SECOND && awaits_lost_disks(p) &&
                p->process != NULL && p->at == at)
                answer_plea(p);
        }
}

bool
members_end_wait_for_directory(void)
{
    bool waits = false;

    for (unsigned i = 0; i < world.n_servers; i++)
        waits |= process_said(world.servers[i]->process, "too few voters have kept");
    if (!waits || !has_set_aside || !world.waits_forever)
        return false;
    end_wait_for(NULL);
    return true;
}

static bool
may_still_vote(const struct server *gone)
{
    struct server *s = world.servers[world.servers[0] == gone];
    int64_t n = metric_of(s, "t4_cluster_voters");

    return n < 0 || n >= servers_that_may_vote() || !clients_are_served_by(s);
}

/* A removed server exits by itself.  A single SIGTERM must not cut that short. */
static void
see_off(struct server *s, uint64_t id)
{
    uint64_t began = sim_now();
    bool is_well = disk_is_well(s->machine) && !s->is_damaged && server_runs(s);

    sim_note("%s has been removed", s->name);
    sim_wait_for_end(s->process, began + sim_below(SIM_PICK(uint64_t, SECOND / 10, SECOND,
                                                            MINUTE, MINUTE)));
    server_end(s, SIGTERM);
    if (is_well && s->process->exit_status != 0)
        sim_fail("exit", "%s ended with status %d after its removal", s->name,
                 s->process->exit_status);
    /* A cluster may serve and yet list it as a voter, in a fleet also for a tenant. */
    if (world.may_have_votes && world.waits_forever &&
        (world.is_fleet || may_still_vote(s)))
        end_wait_for(s);
    /* Until a write succeeds without it, it may be in the sync set. */
    while (sim_now() < began + CHANGE_NS && !all_are_served()) {
        if (world.waits_forever && sim_now() > began + NOTICE_NS &&
            waits_for(server_any(), id))
            end_wait_for(s);
        nap(200, 1000);
    }
}

static void
add_learner(const struct server *s)
{
    Etcdserverpb__MemberAddRequest q = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
    char url[40];

    snprintf(url, sizeof url, "https://%s:%d", s->machine->ip, PEER_PORT);
    q.peerurls = (char *[]){url};
    q.n_peerurls = 1;
    q.islearner = true;
    ask(&(struct call){.server = server_any()}, "Cluster/MemberAdd", &q);
}

static void
promote(struct server *s)
{
    Etcdserverpb__MemberPromoteRequest q = ETCDSERVERPB__MEMBER_PROMOTE_REQUEST__INIT;

    for (uint64_t deadline = sim_now() + CHANGE_NS; sim_now() < deadline;
         nap(200, 1000)) {
        const Etcdserverpb__StatusResponse *a =
            clients_are_served_by(s) ? status_of(s) : NULL;

        if (a == NULL)
            continue;
        if (!a->islearner)
            return;
        q.id = a->header->member_id;
        if (ask(&(struct call){.server = server_any()}, "Cluster/MemberPromote", &q) !=
            NULL)
            sim_count("promoted learners");
    }
}

/* A first start has more steps than any other. */
static void
interrupt_first_start(struct server *s)
{
    while (sim_percent(50)) {
        server_start(s);
        s->may_exit = true;
        sim_sleep(sim_below(20 * world.store_latency_ns + 20 * world.disk_latency_ns));
        server_end(s, SIGKILL);
    }
}

bool
replace_member(void)
{
    struct server *s = world.n_servers > 1 ? server_victim() : NULL;
    bool is_removed, is_learner;
    uint64_t id;

    if (s == NULL || s->is_busy || !server_runs(s) || !bad_disk_take())
        return false;
    s->is_busy = s->may_exit = true;
    trouble_begin(TROUBLE_ANY);
    id = member_id(s);
    is_removed = remove_member(s, id);
    if (is_removed) {
        see_off(s, id);
        bad_disk_wipe(s);
    }
    is_learner = is_removed && !s->is_replica && sim_percent(50);
    if (is_learner)
        add_learner(s);
    if (is_removed)
        interrupt_first_start(s);
    if (!server_runs(s))
        server_start(s);
    s->may_exit = false;
    if (is_learner)
        promote(s);
    s->is_busy = false;
    bad_disk_release(is_removed ? s : NULL);
    trouble_end(TROUBLE_ANY);
    return is_removed;
}
