/*
 * jobs.c - see jobs.h.
 *
 * A job has one machine for its server and its commands, and may write only to its own prefix.
 * Its faults do not count as trouble, because production must not notice them.  Each of its
 * writes has a key of its own, outside the span that production's model covers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "clients/jobs.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>

#include "data/branch/outside.h"
#include "format/branches.h"
#include "os/disk.h"
#include "os/store.h"
#include "world/world_int.h"

#define JOBS_URL "sim://ci"
#define JOB_DIR "/data/job"
#define PREFIX "job/"
#define JOB_WRITES_MOST 500
#define SERVICE_NS (2 * MINUTE) /* from an empty disk, without a fault */

static struct job {
    const char *name, *url, *store_flag;
    const char *first_flags[2]; /* of the two-step form; NULL after --into */
    uint64_t began;
    int64_t fork_revision; /* zero while the job has no branch */
    int64_t revision;      /* the newest that its client has seen */
    bool has_served, has_missed, is_unforked, is_detached;
    bool has_lost_files; /* perhaps, because it was unforked before it was detached */
    unsigned n_writes;
    struct {
        enum { ABSENT, POSSIBLE, PRESENT } presence;
        int64_t revision; /* 0: not known */
    } writes[JOB_WRITES_MOST];
} job;

static struct spare runner;
static uint64_t end_ns, started_at;
static bool is_running, is_working, may_be_refused;
static unsigned n_workers;

static struct machine *
machine(void)
{
    return runner.server->machine;
}

static bool
has_object(const char *key)
{
    return store_written_at(text_of("%s/%s", job.url, key)) != 0;
}

/* Production's repairs know nothing of files that only the job needs. */
static bool
may_lack_files(void)
{
    return job.has_lost_files || trouble_since(TROUBLE_BUCKET, job.began);
}

bool
job_may_miss_objects(const struct server *s)
{
    return s == runner.server && (job.has_missed || job.has_lost_files);
}

/* --- its server ---------------------------------------------------------------------- */

/* Once the prefix is claimed, a start that forgets the flags must not found a database. */
static void
start(void)
{
    static const char *words[5] = {"--data-dir=" JOB_DIR};
    bool has_flags = job.first_flags[0] != NULL &&
                     ((!has_object(INHERITS_KEY) && !job.has_served) || sim_percent(60));

    words[1] = job.store_flag;
    words[2] = has_flags ? job.first_flags[0] : NULL;
    words[3] = job.first_flags[1];
    may_be_refused = !has_flags && !has_object(CLUSTER_KEY);
    runner.server->own_flags = words;
    runner.token[0] = '\0';
    started_at = sim_now();
    server_start(runner.server);
    runner.server->may_exit = true;
}

static void
keep_running(void)
{
    const struct sim_process *p = runner.server->process;

    if (server_runs(runner.server))
        return;
    if (p->exit_status != 128 + SIGKILL && !may_be_refused && !may_lack_files() &&
        store_has_been_well(machine(), started_at))
        sim_fail("exit", "the job's server ended by itself: %s", last_output(p));
    start();
}

static void
lose_disk(void)
{
    server_end(runner.server, SIGKILL);
    disk_remove(machine()->disk, JOB_DIR);
    sim_count("lost disks of a job");
}

/* --- its client ---------------------------------------------------------------------- */

static void *
ask_job(struct call *c, const char *method, const void *request)
{
    void *response;

    *c = spare_call(&runner);
    if (clients.has_auth && runner.token[0] == '\0')
        log_in(runner.server, "root", runner.token);
    grpc_begin(c, method, request);
    grpc_wait(c, SIM_NEVER);
    response = grpc_end(c);
    if (c->code == CODE_UNAUTHENTICATED || call_says(c, "user name is empty"))
        runner.token[0] = '\0';
    if (c->code == CODE_DATA_LOSS && !job.has_missed && !may_lack_files() &&
        !trouble_since(TROUBLE_LISTING, job.began))
        sim_fail("unexplained-error", "%s: %s", c->name, c->message);
    job.has_served |= response != NULL;
    return response;
}

static void
see_revision(const struct call *c, int64_t revision, bool has_written)
{
    if (revision < job.revision + has_written)
        sim_fail("stale", "%s has revision %" PRId64 " after %" PRId64, c->name, revision,
                 job.revision);
    job.revision = revision;
}

/* The key that is overwritten gives the folds and the collector some work. */
static bool
write_key(struct call *c)
{
    static uint8_t padding[PADDING_MOST];
    Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
    bool is_new = job.n_writes < JOB_WRITES_MOST && sim_percent(70);
    unsigned i = job.n_writes;
    struct span key = is_new ? span_of_key(PREFIX "%u", i) : span_of_key("garbage");
    const Etcdserverpb__PutResponse *a;

    q.key = bytes_of(key.key);
    q.value = (ProtobufCBinaryData){is_new ? 8 : sim_below(clients.padding), padding};
    sim_random_bytes(padding, q.value.len);
    if (is_new)
        job.writes[job.n_writes++].presence = POSSIBLE;
    if ((a = ask_job(c, "KV/Put", &q)) == NULL)
        return false;
    see_revision(c, a->header->revision, true);
    if (is_new) {
        job.writes[i].presence = PRESENT;
        job.writes[i].revision = a->header->revision;
    }
    return true;
}

static bool
read_own_keys(struct call *c)
{
    struct reading all = {.span = span_of_prefix(PREFIX)};
    Etcdserverpb__RangeRequest q = range_request(&all);
    const Etcdserverpb__RangeResponse *a = ask_job(c, "KV/Range", &q);
    bool is_there[JOB_WRITES_MOST] = {false};

    if (a == NULL)
        return false;
    see_revision(c, a->header->revision, false);
    for (size_t k = 0; k < a->n_kvs; k++) {
        struct row r = row_of(a->kvs[k]);
        unsigned i = (unsigned)atoi(r.key + strlen(PREFIX));

        if (i >= job.n_writes || job.writes[i].presence == ABSENT)
            sim_fail("invented-write", "%s finds %s", c->name, r.key);
        if (r.version != 1 ||
            (job.writes[i].revision != 0 && job.writes[i].revision != r.mod))
            sim_fail("applied-twice", "%s finds %s at another revision", c->name, r.key);
        job.writes[i].presence = PRESENT;
        job.writes[i].revision = r.mod;
        is_there[i] = true;
    }
    for (unsigned i = 0; i < job.n_writes; i++)
        if (!is_there[i] && job.writes[i].presence == PRESENT)
            sim_fail("lost-write", "%s does not find write %u of %s", c->name, i,
                     job.name);
    sim_count("checked reads of a job");
    return true;
}

/* The job never changes these keys, so they must stay as production had them at the fork. */
static bool
read_inherited_keys(struct call *c)
{
    struct reading r = {.span = {"/", LEASED}};
    Etcdserverpb__RangeRequest q = range_request(&r);
    const Etcdserverpb__RangeResponse *a = ask_job(c, "KV/Range", &q);

    if (a == NULL)
        return false;
    see_revision(c, a->header->revision, false);
    history_read(c, &(struct reading){r.span, job.fork_revision, .count = a->count,
                                      .kvs = a->kvs, .n = a->n_kvs});
    sim_count("checked forks of a job");
    return true;
}

/* A reset without an answer could still happen later, unless its server ends. */
static void
reset(struct call *c)
{
    T4__V1__ResetRequest q = T4__V1__RESET_REQUEST__INIT;
    bool is_done;

    q.branch = field_of("main");
    is_done = ask_job(c, "Branch/Reset", &q) != NULL;
    for (unsigned i = 0; i < job.n_writes; i++)
        if (job.writes[i].presence == PRESENT)
            job.writes[i].presence = is_done ? ABSENT : POSSIBLE;
    if (is_done)
        sim_count("resets of a job");
    else
        server_end(runner.server, SIGKILL);
}

static void
run_client(void *unused)
{
    T4__V1__BranchRequest checkpoint = T4__V1__BRANCH_REQUEST__INIT;
    Etcdserverpb__CompactionRequest compaction = ETCDSERVERPB__COMPACTION_REQUEST__INIT;
    unsigned resets = SIM_PICK(unsigned, 0, 1, 4);

    (void)unused;
    for (struct call c = {0}; is_working; nap(0, c.code == CODE_OK ? 300 : 1500)) {
        uint64_t draw = sim_below(100);

        compaction.revision = job.revision;
        if (draw < resets && job.has_served)
            reset(&c);
        else if (draw < 15)
            ask_job(&c, "Branch/Checkpoint", &checkpoint);
        else if (draw < 18)
            ask_job(&c, "KV/Compact", &compaction);
        else if (draw < 23)
            read_inherited_keys(&c);
        else if (draw < 35)
            read_own_keys(&c);
        else
            write_key(&c);
    }
    n_workers--;
}

/* --- its faults ---------------------------------------------------------------------- */

static void
suffer(struct store_fault f, const char *what)
{
    f.machine = machine();
    if (f.part == NULL)
        f.part = SIM_PICK(const char *, "", job.url + strlen("sim://"),
                          world.store_url + strlen("sim://"));
    sim_note("the store %s for the job, for keys with \"%s\"", what, f.part);
    store_add_fault(&f);
    if (sim_percent(40))
        lose_disk();
    for (uint64_t n = sim_between(1, 6); n > 0; n--, nap(200, 1500))
        keep_running();
    store_remove_fault(&f);
    sim_note("the store no longer %s for the job", what);
}

/* One object is missed at a time.  A store that hides them all looks like a new one. */
static void
miss_objects(const char *part, unsigned percent)
{
    job.has_missed = true;
    suffer((struct store_fault){.part = part, .missed = percent}, "misses objects");
    sim_count("wrong 404s for a job");
}

static void
miss_any_objects(void)
{
    unsigned percent = SIM_PICK(unsigned, 30, 100);

    miss_objects(SIM_PICK(const char *, INHERITS_KEY, REGISTRY_KEY, "/" CLUSTER_KEY,
                          LOCK_KEY, MANIFEST_KEY, "sst/", "run/", "checkpoint/"),
                 percent);
}

static void
disturb(void)
{
    switch (sim_below(10)) {
    case 0: lose_disk(); break;
    case 1: server_lose_power(runner.server); break;
    case 2:
        server_end(runner.server, SIGTERM);
        start();
        break;
    case 3: suffer((struct store_fault){.failed = 100}, "fails"); break;
    case 4: suffer((struct store_fault){.hangs = true}, "hangs"); break;
    case 5:
    case 6:
        suffer((struct store_fault){.lost = 20, .late = 20, .fatal = 15},
               "loses answers");
        break;
    case 7:
    case 8: miss_any_objects(); break;
    default: break;
    }
}

/* The first fault often meets the beginning of the job's store. */
static void
run_faults(void *unused)
{
    uint64_t most_ms = SIM_PICK(uint64_t, 2000, 6000, 15000);

    (void)unused;
    start();
    /* Only a first start reads the fork's registry, and only if it has found the parent's. */
    if (job.first_flags[0] != NULL && sim_percent(20))
        miss_objects(REGISTRY_KEY, 50);
    for (; is_working; keep_running()) {
        disturb();
        keep_running();
        nap(0, most_ms);
    }
    n_workers--;
}

/* --- its operator -------------------------------------------------------------------- */

static bool
fork_by_command(void)
{
    static const char label[] = "\"fork_revision\":";
    const struct sim_process *p =
        command_run_on(world.operator, COMMAND_NS,
                       WORDS("branch", "fork", job.name, text_of("--into=%s", job.url),
                             "--json", world.store_flag));

    if (p->exit_status != 0)
        return false;
    job.fork_revision =
        strtoll(strstr((const char *)p->output.data, label) + strlen(label), NULL, 10);
    return true;
}

/* A repair may take the lock of an ordinary branch, which then has to stay in its parent. */
static bool
fork_by_request(void)
{
    T4__V1__ForkRequest q = T4__V1__FORK_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 15 * SECOND};
    const T4__V1__Report *a;

    q.branch = field_of(job.name);
    q.outside = world.has_losses || sim_percent(60);
    q.revision = sim_percent(30) ? history_past() : 0;
    if ((a = ask(&c, "Branch/Fork", &q)) == NULL)
        return false;
    job.fork_revision = a->at->revision;
    job.first_flags[0] =
        text_of("--branch-prefix=%s%s", settings_seal_prefix(), world.store_url);
    job.first_flags[1] = text_of("--branch-checkpoint=%s", a->branches[0]->checkpoint);
    return true;
}

static bool
fork_job(void)
{
    static unsigned n_jobs;

    job = (struct job){text_of("j%u", ++n_jobs), .began = sim_now()};
    job.url = text_of(JOBS_URL "/%s", job.name);
    job.store_flag = text_of("--object-store=%s", job.url);
    store_confine(machine(), text_of("%s/", job.url));
    disk_remove(machine()->disk, JOB_DIR);
    if (!(sim_percent(30) ? fork_by_command() : fork_by_request()))
        return false;
    job.revision = job.fork_revision;
    sim_note("the job %s begins at revision %" PRId64, job.name, job.fork_revision);
    sim_count("outside branches");
    return true;
}

static void
unfork(void)
{
    T4__V1__UnforkRequest q = T4__V1__UNFORK_REQUEST__INIT;

    q.branch = field_of(job.name);
    job.is_unforked = true;
    job.has_lost_files |= !job.is_detached;
    if (ask(&(struct call){.server = client_server()}, "Branch/Unfork", &q) != NULL)
        sim_count(job.is_detached ? "unforks after a detach" : "unforks under a job");
}

/* An attempt that was killed may have finished, and the next one then finds no parent. */
static void
detach(void)
{
    const char *const *words = WORDS("branch", "detach", job.store_flag);
    struct store_fault f = {machine(), .missed = SIM_PICK(unsigned, 30, 100)};
    const struct sim_process *p;

    if (sim_percent(40)) {
        f.part = SIM_PICK(const char *, REGISTRY_KEY, "sst/", "run/", "checkpoint/");
        job.has_missed = true;
        store_add_fault(&f);
        command_run_on(machine(), COMMAND_NS, words);
        store_remove_fault(&f);
    }
    p = command_finish(machine(), words);
    job.is_detached = p->exit_status == 0 || !has_object(INHERITS_KEY);
    if (job.is_detached)
        sim_count("detached jobs");
    else if (!may_lack_files())
        sim_fail("not-repeatable", "t4 branch detach: %s", last_output(p));
}

static void
collect(void *unused)
{
    (void)unused;
    for (nap(0, 8000); is_working; nap(0, 8000))
        command_run_on(machine(), COMMAND_NS, WORDS("gc", job.store_flag));
    n_workers--;
}

static void
work(void)
{
    uint64_t until = sim_now() + sim_between(5, 40) * SECOND;

    is_working = true;
    n_workers = 3;
    sim_start("job's faults", run_faults, NULL);
    sim_start("job's client", run_client, NULL);
    sim_start("job's collector", collect, NULL);
    if (job.first_flags[0] != NULL && sim_percent(50)) /* a second caller */
        command_run_roughly(machine(), WORDS("branch", "list", job.store_flag,
                                             job.first_flags[0], job.first_flags[1]));
    for (; sim_now() < until; nap(500, 5000))
        if (job.has_served && !job.is_detached && sim_percent(job.is_unforked ? 30 : 8))
            detach();
        else if (job.has_served && !job.is_unforked &&
                 sim_percent(job.is_detached ? 50 : 3))
            unfork();
    for (is_working = false; n_workers > 0;)
        nap(100, 100);
}

/* --- the checks ---------------------------------------------------------------------- */

static void
expect_service(void)
{
    uint64_t well_since = sim_now();

    lose_disk();
    start();
    for (struct call c; !read_inherited_keys(&c) || !read_own_keys(&c) || !write_key(&c);
         keep_running()) {
        if (!store_has_been_well(machine(), well_since))
            well_since = sim_now();
        if (may_lack_files() && !job.is_detached)
            break;
        if (sim_now() > well_since + SERVICE_NS)
            sim_fail("does-not-serve", "%s on an empty disk: %s; it said: %s", job.name,
                     c.message, last_output(runner.server->process));
        nap(500, 2000);
    }
    server_end(runner.server, SIGKILL);
}

/* A detach that has succeeded vouches for the present, whatever the parent has lost. */
static void
check_job(void)
{
    const struct sim_process *p;

    expect_service();
    if (may_lack_files())
        return;
    p = command_finish(machine(), WORDS("verify", "--deep", job.store_flag));
    if (p->exit_status != 0 && !may_lack_files())
        sim_fail("verify", "t4 verify --deep of %s: %s", job.name, last_output(p));
    p = command_finish(machine(), WORDS("gc", job.store_flag));
    if (p->exit_status != 0 && !may_lack_files())
        sim_fail("gc", "t4 gc of %s: %s", job.name, last_output(p));
    sim_count(job.is_detached ? "verified detached jobs" : "verified jobs");
}

static void
run_jobs(void *unused)
{
    (void)unused;
    for (;;) {
        /* A seed that lasts long has few requests, to save CPU time. */
        nap(0, world.chaos_ns / MILLISECOND / 2);
        if (sim_now() >= end_ns)
            break;
        if (job.fork_revision != 0 && !job.is_unforked)
            unfork();
        if (stored_format() < DATA_FORMAT_OUTSIDE || !fork_job())
            continue;
        work();
        check_job();
    }
    is_running = false;
}

void
jobs_set_up(void)
{
    if (!world.has_bucket || world.tests_promise ||
        !(wishes.outside || (wishes.only == NULL && sim_percent(20))))
        return;
    disk_health(spare_machine(&runner, "job")->disk)->volume_bytes = UINT64_C(1) << 30;
    end_ns = sim_now() + world.chaos_ns;
    is_running = true;
    sim_start("jobs", run_jobs, NULL);
}

void
jobs_wait(void)
{
    while (is_running)
        nap(200, 1000);
}

void
jobs_check_end(void)
{
    if (job.fork_revision != 0)
        check_job();
}
