/*
 * main.c - runs seeds, each in a process of its own, and sums them up.  See README.md.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <execinfo.h>
#include <getopt.h>
#include <inttypes.h>
#include <malloc.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/assert.h"
#include "os/kernel_int.h"
#include "world/world_int.h"

#define JOBS_MOST 256
#define CPU_SECONDS_MOST 600 /* of one seed; only a loop that never waits takes so long */

static const char usage[] =
    "usage: simulation --seed=N [--verbose] [WISHES]\n"
    "       simulation [--first=N] [--count=N] [--seconds=N] [--hours=N] [--jobs=N]\n"
    "                  [--keep-going] [--list] [--messages=FILE] [WISHES]\n"
    "WISHES: [--servers=N] [--rate=N] [--guests=1] [--fleet=1] [--losses=PERCENT]\n"
    "        [--majority=1] [--standby=1] [--promise=1] [--outside=1] [--offline=1]\n"
    "        [--only=NAME,NAME...]\n";

static struct {
    uint64_t first, count, seconds, hours, jobs;
    bool replays, keeps_going, lists;
    struct buffer wishes; /* as they were given */
} options = {.first = 1, .count = UINT64_MAX, .jobs = 1};

static struct {
    uint64_t seeds, failures, ns;
    double cpu_seconds;
    struct count counts[COUNTS_MOST];
} total;

struct job {
    pid_t pid; /* 0: it is free */
    uint64_t seed;
    struct outcome outcome;
};

/* --- one seed ------------------------------------------------------------------------ */

static int
operate(void *arg)
{
    (void)arg;
    settings_choose();
    faults_before_start();
    for (unsigned i = 0; i < world.n_servers; i++)
        server_start(world.servers[i]);
    clients_begin();
    faults_run();
    if (!wishes.promise) {
        faults_cripple_minority();
        sick_server_check();
        faults_outlast_bucket();
    }
    sim_note("the faults and operations are over");
    world.is_calm = true;
    clients_end();
    run_pass();
}

static void
on_fault(int number)
{
    void *frames[32];

    if (options.replays)
        backtrace_symbols_fd(frames, backtrace(frames, 32), STDERR_FILENO);
    sim_fail("crash", "SIG%s in %s on %s", sigabbrev_np(number),
             current_task != NULL ? current_task->name : "a timer",
             current_task != NULL ? sim_self()->machine->name : "no machine");
}

static _Noreturn void
run_seed(struct job *j)
{
    static char signal_stack[65536];
    const struct sigaction action = {.sa_handler = on_fault, .sa_flags = SA_ONSTACK};
    FILE *timeline = options.replays ? stdout : NULL;

    setrlimit(RLIMIT_CPU, &(struct rlimit){CPU_SECONDS_MOST, CPU_SECONDS_MOST + 5});
    sigaction(SIGXCPU, &action, NULL);
    if (getenv("ASAN_OPTIONS") == NULL) { /* a sanitizer's report says more */
        sigaltstack(&(stack_t){.ss_sp = signal_stack, .ss_size = sizeof signal_stack},
                    NULL);
        sigaction(SIGSEGV, &action, NULL);
        sigaction(SIGABRT, &action, NULL);
    }
    run_begin(j->seed, &j->outcome, timeline);
    descriptors_take_streams();
    world.seed = j->seed;
    world.operator= machine_new("operator");
    sim_spawn(world.operator, operate, NULL);
    scheduler_run();
}

/* --- many ---------------------------------------------------------------------------- */

static void
start(struct job *j, uint64_t seed)
{
    pid_t pid;

    memset(j, 0, sizeof *j);
    j->seed = seed;
    fflush(stdout);
    pid = fork();
    CHECK(pid >= 0);
    if (pid == 0)
        run_seed(j);
    j->pid = pid;
}

static void
report(const struct job *j, int status)
{
    const struct outcome *o = &j->outcome;

    if (!o->has_passed && o->check[0] == '\0')
        printf("seed %" PRIu64 " failed: crash: wait status 0x%x\n", j->seed, status);
    else if (!o->has_passed)
        printf("seed %" PRIu64 " failed at %.3f s: %s: %s\n", j->seed,
               (double)o->ns / SECOND, o->check, o->text);
    if (!o->has_passed && !options.replays)
        printf("  replay it: make check-simulation SEED=%" PRIu64 "%s%.*s%s\n", j->seed,
               options.wishes.len > 0 ? " SIMULATION_FLAGS='" : "",
               (int)options.wishes.len,
               options.wishes.len > 0 ? (const char *)options.wishes.data : "",
               options.wishes.len > 0 ? "'" : "");
    if (options.replays || options.lists)
        printf("seed %" PRIu64 ": %.3f s, trace %016" PRIx64 "\n", j->seed,
               (double)o->ns / SECOND, o->hash);
}

/* Waits for one of them.  Returns NULL if none runs. */
static struct job *
finish(struct job *jobs)
{
    struct rusage used;
    int status;
    pid_t pid = wait4(-1, &status, 0, &used);
    struct job *j = jobs;

    if (pid < 0)
        return NULL;
    while (j->pid != pid)
        j++;
    j->pid = 0;
    report(j, status);
    total.seeds++;
    total.failures += !j->outcome.has_passed;
    total.ns += j->outcome.ns;
    total.cpu_seconds += (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) +
                         (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    for (const struct count *c = j->outcome.counts; c->name != NULL; c++)
        counts_add(total.counts, c->name, c->n);
    return j;
}

static bool
is_enough(void)
{
    return (total.failures > 0 && !options.keeps_going) ||
           (options.seconds > 0 && total.cpu_seconds >= (double)options.seconds) ||
           (options.hours > 0 && total.ns >= options.hours * 3600 * SECOND);
}

static int
by_name(const void *a, const void *b)
{
    return strcmp(((const struct count *)a)->name, ((const struct count *)b)->name);
}

static void
sum_up(void)
{
    size_t n = 0;

    while (total.counts[n].name != NULL)
        n++;
    qsort(total.counts, n, sizeof total.counts[0], by_name);
    for (size_t i = 0; i < n; i++)
        printf("%s %" PRIu64 "%s", total.counts[i].name, total.counts[i].n,
               i + 1 < n ? ", " : "\n");
    printf("%" PRIu64 " seeds, %" PRIu64 " failed: %.2f simulated hours in %.0f s of CPU "
           "time, %.0f times as fast as real time\n",
           total.seeds, total.failures, (double)total.ns / SECOND / 3600,
           total.cpu_seconds, (double)total.ns / SECOND / total.cpu_seconds);
}

/* --- the command line ---------------------------------------------------------------- */

static _Noreturn void
refuse(const char *word)
{
    fprintf(stderr, "simulation: \"%s\" is not valid here\n%s", word, usage);
    exit(2);
}

static uint64_t
number(uint64_t least, uint64_t most)
{
    char *end;
    uint64_t n = strtoull(optarg, &end, 10);

    if (end == optarg || *end != '\0' || n < least || n > most)
        refuse(optarg);
    return n;
}

static const char *
names(void)
{
    char *list;

    CHECK(asprintf(&list, ",%s,", optarg) > 0);
    for (const char *name; (name = strsep(&optarg, ",")) != NULL;)
        if (!faults_know(name))
            refuse(name);
    return list;
}

static void
parse(int argc, char **argv)
{
    static const struct option known[] = {
        {"seed", 1, NULL, 's'},     {"verbose", 0, NULL, 'v'},
        {"first", 1, NULL, 'f'},    {"count", 1, NULL, 'c'},
        {"seconds", 1, NULL, 't'},  {"hours", 1, NULL, 'h'},
        {"jobs", 1, NULL, 'j'},     {"keep-going", 0, NULL, 'k'},
        {"list", 0, NULL, 'l'},     {"servers", 1, NULL, 'N'},
        {"rate", 1, NULL, 'R'},     {"only", 1, NULL, 'O'},
        {"guests", 1, NULL, 'G'},   {"fleet", 1, NULL, 'F'},
        {"losses", 1, NULL, 'L'},   {"messages", 1, NULL, 'm'},
        {"majority", 1, NULL, 'M'}, {"standby", 1, NULL, 'S'},
        {"promise", 1, NULL, 'P'},  {"outside", 1, NULL, 'B'},
        {"offline", 1, NULL, 'W'},  {NULL, 0, NULL, 0}};

    opterr = 0;
    for (int c, i; (c = getopt_long(argc, argv, "", known, &i)) != -1;) {
        if (c >= 'A' && c <= 'Z')
            buffer_printf(&options.wishes, "%s--%s=%s", options.wishes.len > 0 ? " " : "",
                          known[i].name, optarg);
        switch (c) {
        case 's':
            options.first = number(0, UINT64_MAX);
            options.replays = true;
            break;
        case 'v': sim_is_verbose = true; break;
        case 'f': options.first = number(0, UINT64_MAX); break;
        case 'c': options.count = number(1, UINT64_MAX); break;
        case 't': options.seconds = number(1, UINT32_MAX); break;
        case 'h': options.hours = number(1, 1000000); break;
        case 'j': options.jobs = number(1, JOBS_MOST); break;
        case 'k': options.keeps_going = true; break;
        case 'l': options.lists = true; break;
        case 'm':
            if (!messages_open(optarg))
                refuse(optarg);
            break;
        case 'N': wishes.servers = (unsigned)number(1, SERVERS_MOST); break;
        case 'R': wishes.rate = (unsigned)number(1, 100000); break;
        case 'G': wishes.guests = number(1, 1); break;
        case 'F': wishes.fleet = number(1, 1); break;
        case 'M': wishes.majority = number(1, 1); break;
        case 'W': wishes.offline = number(1, 1); break;
        case 'S': wishes.standby = number(1, 1); break;
        case 'P': wishes.promise = number(1, 1); break;
        case 'B': wishes.outside = number(1, 1); break;
        case 'L': wishes.losses = (unsigned)number(0, 100); break;
        case 'O': wishes.only = names(); break;
        default: refuse(argv[optind - 1]);
        }
    }
    if (optind < argc)
        refuse(argv[optind]);
    if (options.replays)
        options.count = 1;
}

int
main(int argc, char **argv)
{
    struct job *jobs, *j;

    parse(argc, argv);
    /* Fresh pages would cost more than all else. */
    mallopt(M_MMAP_THRESHOLD, 32 << 20);
    mallopt(M_TRIM_THRESHOLD, 1 << 30);
    jobs = mmap(NULL, options.jobs * sizeof *jobs, PROT_READ | PROT_WRITE,
                MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CHECK(jobs != MAP_FAILED);
    for (uint64_t i = 0; i < options.count; i++) {
        j = i < options.jobs ? &jobs[i] : finish(jobs);
        if (is_enough())
            break;
        start(j, options.first + i);
    }
    while (finish(jobs) != NULL)
        continue;
    if (!options.replays)
        sum_up();
    return total.failures > 0;
}
