/*
 * promise.c - if t4 doctor is content, the next failure costs what the durability guide says.
 *
 * The clients have stopped by now, because a fault hides best in an idle cluster.  Nothing is
 * repaired afterwards, so the run ends here.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <jansson.h>
#include <signal.h>

#include "clients/clients.h"
#include "os/disk.h"
#include "os/kernel_int.h"
#include "world/storage.h"
#include "world/world_int.h"

#define EARLY_KEY "/promised"
#define LATE_KEY LEASED "promised" /* outside the keys that must survive every failure */
#define VALUE_BYTES 3000
#define UPLOAD_NS (10 * SECOND) /* the longest --upload-max-age */
#define QUIET_NS                                                                         \
    (7 * MINUTE) /* for findings to clear: disk_slow looks back five minutes */

static const char no_guest[] = "does not serve a tenant or a branch";
static const char *faults; /* the lasting ones, in words; NULL: there are none */
static json_t *answer;     /* doctor's newest */

/* --- asking -------------------------------------------------------------------------- */

/* What the seed's set-up deserves.  Ignoring it does not weaken the promise. */
static bool
is_about_set_up(const json_t *finding)
{
    const char *check = text_of(" %s ", text_in(finding, "check"));

    return strcmp(text_in(finding, "severity"), "note") == 0 ||
           strstr(" no_tls open_access catalog_open database_unprotected same_disk ",
                  check) != NULL ||
           (strstr(" one_member database_alone ", check) != NULL &&
            servers_that_may_vote() == 1) ||
           (strcmp(check, " few_voters ") == 0 && !world.may_have_votes) ||
           (strcmp(check, " clock ") == 0 &&
            (world.drift_ppm > 100 || trouble_since(TROUBLE_CLOCK, 0)));
}

/* Runs the real command.  Returns its other findings, worst first, until the next call. */
static const json_t *
ask_doctor(void)
{
    const char *endpoints = "--endpoints=n1", *start;
    const struct sim_process *p;
    json_t *list;

    for (unsigned i = 1; i < world.n_servers; i++)
        endpoints = text_of("%s,%s", endpoints, world.servers[i]->name);
    if (world.stray != NULL)
        endpoints = text_of("%s,%s", endpoints, world.stray->name);
    /* With that flag, even a single endpoint gets a client_connect(), which logs in. */
    p = command_run_on(workstation(), COMMAND_NS,
                       WORDS("doctor", "--json", "--dial-timeout=2s", endpoints));
    start = p->output.len > 0 ? strstr((const char *)p->output.data, "{\"") : NULL;
    json_decref(answer);
    answer = start != NULL ? json_loads(start, JSON_DISABLE_EOF_CHECK, NULL) : NULL;
    if (answer == NULL && p->exit_status != 1)
        sim_fail("exit", "t4 doctor has status %d: %s", p->exit_status, last_output(p));
    if (answer == NULL)
        answer =
            json_pack("{s[{ss ss ss}]}", "findings", "check", "no answer", "severity",
                      "critical", "text", text_of("%.200s", last_output(p)));
    list = json_object_get(answer, "findings");
    for (size_t i = json_array_size(list); i-- > 0;)
        if (is_about_set_up(json_array_get(list, i)))
            json_array_remove(list, i);
    return list;
}

static const char *
words_of(const json_t *f)
{
    return text_of("%s: %s (%s)", text_in(f, "check"), text_in(f, "text"),
                   text_in(f, "reason"));
}

/* --- all who are asked say the same -------------------------------------------------- */

static bool
is_reported(const json_t *findings, const struct server *s, const char *check)
{
    for (size_t i = 0; i < json_array_size(findings); i++) {
        const json_t *f = json_array_get(findings, i),
                     *by = json_object_get(f, "servers");

        for (size_t j = 0; j < json_array_size(by); j++)
            if (strcmp(json_string_value(json_array_get(by, j)), s->name) == 0 &&
                strcmp(text_in(f, "check"), check) == 0)
                return true;
    }
    return false;
}

/* NULL: there is none. */
static const char *
contradiction_on(struct server *s, const json_t *findings)
{
    json_t *status = rest_get(s, "/status");
    const json_t *alarms = json_object_get(status, "alarms");
    const char *said = "", *alarm = "", *page, *found = NULL;
    struct buffer body = {0};
    int code = server_page(s, "/readyz", &body);
    bool is_ok = code == 200 && slice_has_prefix(buffer_slice(&body), slice_str("ok"));

    page = text_of("%.*s", (int)body.len, body.len > 0 ? (const char *)body.data : "");
    for (size_t i = 0; i < json_array_size(alarms); i++)
        if (strstr(text_in(json_array_get(alarms, i), "reason"), "clock") == NULL &&
            strcmp(text_in(json_array_get(alarms, i), "name"), "CLOCK") != 0)
            alarm = text_of("%s %s", alarm, text_in(json_array_get(alarms, i), "name"));
    if (json_array_size(findings) > 0)
        said = words_of(json_array_get(findings, 0));
    if ((said[0] == '\0' && alarm[0] != '\0') ||
        (said[0] == '\0' && !is_ok && strstr(page, "clock") == NULL) ||
        (status != NULL && (code == 503) != (strstr(alarm, "NOT_READY") != NULL)) ||
        (is_ok && (strstr(alarm, "STORE") != NULL || strstr(alarm, "NOSPACE") != NULL)) ||
        (code == 200 && is_reported(findings, s, "not_ready")) ||
        (is_ok && is_reported(findings, s, "self_test_failing")))
        found = text_of("%s has the alarms [%s ], doctor says [%s], and /readyz %d %s",
                        s->name, alarm, said, code, page);
    buffer_free(&body);
    json_decref(status);
    return found;
}

/* The answers are not of one instant, so only a contradiction that stays counts. */
static const json_t *
ask_everybody(void)
{
    for (int looks = 1;; looks++, nap(1000, 5000)) {
        const json_t *findings = ask_doctor();
        const char *found = NULL;

        for (unsigned i = 0; i < world.n_servers && found == NULL; i++)
            if (server_runs(world.servers[i]) && !world.servers[i]->is_crippled)
                found = contradiction_on(world.servers[i], findings);
        if (found == NULL)
            return findings;
        if (looks == 5)
            sim_fail("health-disagrees", "%s; %s", faults != NULL ? faults : "no fault",
                     found);
    }
}

/* --- no false alarms ----------------------------------------------------------------- */

static void
expect_content(const char *after_what)
{
    uint64_t deadline = sim_now() + QUIET_NS;

    for (const json_t *f; (f = json_array_get(ask_everybody(), 0)) != NULL;
         nap(2000, 20000)) {
        if (sim_now() > deadline)
            sim_fail("false-alarm", "long after %s, doctor says %s", after_what,
                     words_of(f));
        /* That one stays until the database is woken, as its advice says. */
        for (unsigned i = 0; i < world.n_servers; i++)
            if (is_reported(json_object_get(answer, "findings"), world.servers[i],
                            "database_failed"))
                guests_are_served_by(world.servers[i]);
    }
}

/* A warning that a server is missing is right.  An election may be critical for a moment. */
static void
expect_nothing_critical(const struct server *restarted)
{
    uint64_t deadline = sim_now() + 5 * SECOND + failover_ns();

    for (const json_t *f; (f = json_array_get(ask_doctor(), 0)) != NULL &&
                          strcmp(text_in(f, "severity"), "critical") == 0;
         nap(500, 1500))
        if (sim_now() > deadline)
            sim_fail("false-alarm", "in a rolling restart, at %s, doctor says %s",
                     restarted->name, words_of(f));
}

static void
restart_in_turn(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        server_end(s, SIGTERM);
        nap(0, 3000);
        if (servers_that_may_vote() > 1)
            expect_nothing_critical(s);
        server_start(s);
        clients_expect_service("a rolling restart");
        expect_nothing_critical(s);
    }
    expect_content("a rolling restart");
    sim_count("quiet rolling restarts");
}

/* --- the failure --------------------------------------------------------------------- */

static struct {
    const char *text;
    int64_t early, late; /* the revisions of two writes; 0: that one may be lost */
} failure;

static _Noreturn void
break_promise(const char *who, const char *what)
{
    sim_fail("broken-promise", "doctor was content%s%s, but %s, %s %s",
             faults != NULL ? " although " : "", faults != NULL ? faults : "",
             failure.text, who, what);
}

/* As systemd would. */
static void
keep_running(struct server *s)
{
    if (!server_runs(s))
        server_start(s);
    s->may_exit = faults != NULL;
}

static int64_t
write_somewhere(const char *key)
{
    for (uint64_t end = sim_now() + 20 * SECOND + failover_ns();; nap(200, 1000)) {
        struct call c = {server_any(), .patience_ns = PATIENCE + 4 * usual_latency()};
        int64_t revision = put(&c, key, VALUE_BYTES, 0);

        if (revision != 0)
            return revision;
        if (sim_now() > end)
            break_promise("writes fail:", c.message);
    }
}

/* NULL: it does all that clients expect.  The model checks the values. */
static const char *
shortcoming_of(struct server *s)
{
    struct call read = {s, .patience_ns = 20 * SECOND}, write = read;
    struct reading all = {.span = {"/", LEASED}}, late = {.span = span_of_key(LATE_KEY)};
    static struct buffer why;
    const char *key;

    if (!server_runs(s))
        return text_of("exits: %s", last_output(s->process));
    if (!server_serves(s, &why))
        return text_of("does not serve: %.*s", (int)why.len, (const char *)why.data);
    if (!get(&read, &all, false))
        return text_of("cannot read all keys: %s", read.message);
    if (!history_await(all.revision, 5 * SECOND))
        return "has a revision that no watch gets";
    for (const char *const *p = WORDS("/p", "/r/", "/s/", "/t"); *p != NULL; p++) {
        struct span span = span_of_prefix("%s", *p);

        if ((key = history_difference(&span, failure.early, all.revision, false)) != NULL)
            break_promise(s->name, text_of("has lost a write of %s", key));
    }
    if (failure.late != 0 &&
        history_difference(&late.span, failure.late, all.revision, false) != NULL)
        break_promise(s->name, "has lost the last write");
    if (put(&write, "/large", VALUE_BYTES, 0) == 0)
        return text_of("refuses a write: %s", write.message);
    return guests_are_served_by(s) ? NULL : no_guest;
}

static void
expect_service_without(const struct server *lost, uint64_t within_ns)
{
    uint64_t deadline = sim_now() + within_ns;

    for (unsigned i = 0; i < world.n_servers; i++)
        for (const char *what; world.servers[i] != lost &&
                               (what = shortcoming_of(world.servers[i])) != NULL;
             nap(200, 1000)) {
            if (sim_now() >
                deadline + (what == no_guest && command_was_killed() ? 30 * SECOND : 0))
                break_promise(world.servers[i]->name, what);
            for (unsigned j = 0; j < world.n_servers; j++)
                if (world.servers[j] != lost)
                    keep_running(world.servers[j]);
        }
    /* Clients turn to every endpoint that doctor was given. */
    if (world.stray != NULL)
        break_promise(world.stray->name,
                      server_runs(world.stray) ? "has other data" : "does not serve");
}

static void
lose_with_disk(struct server *s)
{
    struct disk_health *h = disk_health(s->machine->disk);

    server_lose_power(s);
    h->foreign_bytes = h->failing_writes = 0;
    disk_resume(s->machine->disk);
    bad_disk_wipe(s);
}

static void
accept_loss(const char *store_flag)
{
    command_run_on(world.operator, COMMAND_NS,
                   WORDS("recover", store_flag, "--accept-loss", "--take-over-now"));
}

static void
inflict_failure(void)
{
    const json_t *promise = json_object_get(answer, "promise");
    bool survives = servers_that_may_vote() > 1;
    /* The test holds doctor to its own last line, wherever that says more than the guide. */
    bool loses_nothing = strcmp(text_in(promise, "all_disks_lose"), "nothing") == 0 ||
                         world.commits_by_upload ||
                         (world.is_cluster && !world.may_have_votes &&
                          strcmp(world.wait_mode, "none") == 0);
    struct server *one = NULL;

    if (survives != json_is_true(json_object_get(promise, "survives_one_server")))
        sim_fail("broken-promise", "with %u full members, doctor says: %s",
                 servers_that_may_vote(), text_in(promise, "text"));

    failure.text = "even without a failure";
    failure.early = write_somewhere(EARLY_KEY);
    if (survives && sim_percent(60))
        one = server_victim();
    else
        sim_sleep(UPLOAD_NS + 2 * SECOND + 10 * usual_latency());
    failure.late = write_somewhere(LATE_KEY);
    history_await(failure.late, PATIENCE);
    failure.text = text_of("after the loss of %s", one != NULL ? one->name : "all disks");
    sim_count(one != NULL ? "promises tested by one loss"
                          : "promises tested by all disks");
    trouble_begin(TROUBLE_SILENCE);
    if (one != NULL) {
        lose_with_disk(one);
        expect_service_without(one, 15 * SECOND + failover_ns());
    } else {
        if (!loses_nothing)
            failure.late = 0;
        trouble_begin(TROUBLE_JUMP);
        trouble_begin(TROUBLE_LOSS);
        for (unsigned i = 0; i < world.n_servers; i++)
            lose_with_disk(world.servers[i]);
        sim_sleep(world.store_latency_ns); /* their last writes arrive */
        if (world.is_cluster)
            for_each_lock(accept_loss);
        else if (!world.commits_by_upload)
            world.servers[0]->odd_flag = "--take-over-now";
    }
    for (unsigned i = 0; i < world.n_servers; i++)
        keep_running(world.servers[i]);
    expect_service_without(NULL, 45 * SECOND + world.member_wait_ns);
}

/* --- the check ----------------------------------------------------------------------- */

/* Returns the seconds that it has taken. */
static unsigned
let_checks_settle(void)
{
    unsigned seconds =
        !world.awaits_scrub && sim_percent(93) ? (unsigned)sim_between(20, 90) : 330;
    uint64_t end = sim_now() + seconds * SECOND;
    bool has_writes = sim_percent(40);

    while (sim_now() < end) {
        for (unsigned i = 0; i < world.n_servers; i++)
            if (!world.servers[i]->is_crippled)
                keep_running(world.servers[i]);
        if (has_writes)
            put(&(struct call){.server = server_any()}, "/trickle", 100, 0);
        nap(1000, 5000);
    }
    return seconds;
}

void
promise_check(void)
{
    const json_t *finding = NULL;

    clocks_correct();
    faults_settle();
    trouble_begin(TROUBLE_ANY);
    trouble_begin(TROUBLE_SILENCE);
    for (unsigned n = SIM_PICK(unsigned, 0, 1, 1, 1, 2); n > 0; n--) {
        const char *text = lasting_fault_begin();

        if (text != NULL)
            faults = faults != NULL ? text_of("%s, and %s", faults, text) : text;
    }
    if (faults != NULL) {
        unsigned seconds = let_checks_settle();

        faults = text_of("for %u s, %s", seconds, faults);
        finding = json_array_get(ask_everybody(), 0);
        sim_note("doctor says %s", finding != NULL ? words_of(finding) : "nothing");
        sim_count(finding != NULL ? "lasting faults that doctor reported"
                                  : "lasting faults that left doctor content");
    } else {
        if (sim_percent(30))
            let_checks_settle();
        expect_content("the faults");
        if (sim_percent(50))
            restart_in_turn();
    }
    if (finding == NULL && world.has_bucket)
        inflict_failure();
    sim_count("promise");
    run_pass();
}
