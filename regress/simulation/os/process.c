/*
 * process.c - machines, processes and signals.
 *
 * A process that is killed simply never runs again.  Its memory stays until the run ends.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <arpa/inet.h>
#include <signal.h>
#include <string.h>

#include "base/assert.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "os/disk.h"
#include "os/kernel_int.h"

#define FIRST_ADDRESS 0x0a000001u /* 10.0.0.1 */

/*
 * All of t4's global variables that would carry something from one process to another.  The
 * build makes them visible.
 */
extern volatile sig_atomic_t exit_status_on_signal, stops_unasked;
extern const char *volatile words_on_signal;
extern _Atomic int log_level;
extern struct timers *process_timers;
extern struct guard *process_guard;
extern bool json_was_chosen, is_for_people;

/* Only the main thread takes signals. */
struct signals {
    int (*main)(void *arg);
    void *arg;
    struct sim_task *main_task;
    sigset_t blocked, pending;
    pid_t senders[NSIG];
    void (*handlers[NSIG])(int number, siginfo_t *info,
                           void *context); /* NULL: it ends */
    struct waiters waiters;

    /* The variables above, while another process runs. */
    int exit_status_on_signal, stops_unasked, log_level;
    const char *words_on_signal;
    struct timers *timers;
    struct guard *guard;
    bool json_was_chosen, is_for_people;
    struct shortages shortages;
};

static struct machine *machines[SIM_MACHINES];
static unsigned n_machines;

/* --- machines ------------------------------------------------------------------------ */

struct machine *
machine_new(const char *name)
{
    struct machine *m = mem_zalloc(sizeof *m);

    CHECK(n_machines < SIM_MACHINES);
    m->index = n_machines;
    machines[n_machines++] = m;
    snprintf(m->name, sizeof m->name, "%s", name);
    machine_renumber(m);
    m->disk = disk_new();
    plugins_install(m);
    clock_boot(m);
    return m;
}

void
machine_renumber(struct machine *m)
{
    static uint32_t next = FIRST_ADDRESS;
    uint32_t on_the_wire = htonl(next);

    m->address = next++;
    inet_ntop(AF_INET, &on_the_wire, m->ip, sizeof m->ip);
}

struct machine *
machine_at(uint32_t address)
{
    for (unsigned i = 0; i < n_machines; i++)
        if (machines[i]->address == address)
            return machines[i];
    return NULL;
}

void
machine_lose_power(struct machine *m)
{
    CHECK(sim_self() == NULL || sim_self()->machine != m);
    m->is_off = true;
    sockets_vanish(m);
    for (struct sim_process *p = m->processes; p != NULL; p = p->next)
        sim_signal(p, SIGKILL);
    disk_lose_power(m->disk);
    clock_boot(m);
}

/* --- processes ----------------------------------------------------------------------- */

void
process_enter(struct sim_process *p)
{
    static struct signals *last;

    if (last == p->signals)
        return;
    if (last != NULL) {
        last->exit_status_on_signal = exit_status_on_signal;
        last->stops_unasked = stops_unasked;
        last->words_on_signal = words_on_signal;
        last->log_level = log_level;
        last->timers = process_timers;
        last->guard = process_guard;
        last->json_was_chosen = json_was_chosen;
        last->is_for_people = is_for_people;
        last->shortages = process_shortages;
    }
    last = p->signals;
    exit_status_on_signal = last->exit_status_on_signal;
    stops_unasked = last->stops_unasked;
    words_on_signal = last->words_on_signal;
    process_timers = last->timers;
    process_guard = last->guard;
    json_was_chosen = last->json_was_chosen;
    is_for_people = last->is_for_people;
    process_shortages = last->shortages;
    __atomic_store_n((int *)&log_level, last->log_level, __ATOMIC_RELAXED);
}

static void
end(struct sim_process *p, int status)
{
    p->has_ended = true;
    p->is_frozen = false;
    p->exit_status = status;
    while (p->tasks != NULL)
        sim_task_end(p->tasks);
    descriptors_end(p);
    sim_wake_all(&p->ended);
    if (p == sim_self())
        sim_task_leave();
}

static void *
process_main(void *arg)
{
    struct sim_process *p = arg;

    end(p, p->signals->main(p->signals->arg));
    return NULL;
}

struct sim_process *
sim_spawn(struct machine *m, int (*main)(void *arg), void *arg)
{
    static int last_pid = 100;
    struct sim_process *p = mem_zalloc(sizeof *p);

    p->machine = m;
    p->pid = ++last_pid;
    p->next = m->processes;
    m->processes = p;
    m->is_off = false;
    /* Not at the boot, because the disk may have gone back to an image since. */
    disk_put_file(m->disk, "/proc/sys/kernel/random/boot_id", m->boot_id,
                  strlen(m->boot_id), 0444);
    p->signals = mem_alloc(sizeof *p->signals);
    *p->signals = (struct signals){.main = main, .arg = arg};
    p->signals->main_task = sim_task_new(p, "main", process_main, p);
    descriptors_begin(p);
    return p;
}

bool
sim_wait_for_end(struct sim_process *p, uint64_t deadline)
{
    while (!p->has_ended && sim_wait(&p->ended, deadline))
        continue;
    return p->has_ended;
}

bool
sim_refuses(enum sim_resource what)
{
    static const int numbers[SIM_RESOURCES] = {EAGAIN, EMFILE, ENOMEM};
    const struct sim_process *p = sim_self();

    if (p == NULL || p->refusals[what] == 0 || sim_below(1000) >= p->refusals[what])
        return false;
    errno = numbers[what];
    return true;
}

SYS(pid_t, getpid, void)
{
    return sim_self()->pid;
}

SYS(void, _exit, int status)
{
    end(sim_self(), status);
}

SYS(void, abort, void)
{
    struct sim_process *p = sim_self();
    const char *text = (const char *)p->output.data;
    const char *before =
        p->output.len > 0 ? memrchr(text, '\n', p->output.len - 1) : NULL;

    sim_fail("abort", "%s on %s: %.400s", current_task->name, p->machine->name,
             before != NULL ? before + 1 : text);
}

/* --- signals ------------------------------------------------------------------------- */

static siginfo_t
take_signal(struct signals *s, int number)
{
    siginfo_t info = {.si_signo = number, .si_code = SI_USER};

    info.si_pid = s->senders[number];
    sigdelset(&s->pending, number);
    return info;
}

static bool
term_is_due(const struct signals *s)
{
    return sigismember(&s->pending, SIGTERM) && !sigismember(&s->blocked, SIGTERM);
}

/* The main task may be waiting anywhere, so this also runs in a task of its own. */
static void *
handle_term(void *arg)
{
    struct sim_process *p = arg;
    siginfo_t info;

    if (!term_is_due(p->signals))
        return NULL;
    info = take_signal(p->signals, SIGTERM);
    if (p->signals->handlers[SIGTERM] == NULL)
        end(p, 128 + SIGTERM);
    else
        p->signals->handlers[SIGTERM](SIGTERM, &info, NULL);
    return NULL;
}

void
sim_signal(struct sim_process *p, int number)
{
    struct signals *s = p->signals;

    if (p->has_ended)
        return;
    if (number == SIGKILL) {
        end(p, 128 + SIGKILL);
    } else if (number == SIGSTOP) {
        p->is_frozen = true;
        if (p == sim_self())
            sim_task_pause();
    } else if (number == SIGCONT) {
        p->is_frozen = false;
        sim_wake_all(&p->parked);
    } else {
        sigaddset(&s->pending, number);
        s->senders[number] = sim_self() != NULL ? sim_self()->pid : 0;
        sim_wake_all(&s->waiters);
        if (term_is_due(s))
            sim_task_new(p, "handler", handle_term, p);
    }
}

void
sim_signal_at_step(struct sim_process *p, uint64_t n, int number)
{
    p->steps_left = n;
    p->step_signal = number;
}

/* It runs on the stack of the task that has faulted, so t4's handler may do I/O. */
static void
take_fault(int number)
{
    struct sim_process *p = sim_self();
    siginfo_t info = {.si_signo = number, .si_code = SI_KERNEL};

    if (p == NULL || !p->maps_damage)
        sim_fail("crash", "SIG%s in %s", sigabbrev_np(number),
                 p != NULL ? current_task->name : "a timer");
    sim_count("crashes on damage");
    if (p->signals->handlers[number] != NULL)
        p->signals->handlers[number](number, &info, NULL);
    end(p, 128 + number);
}

void
sim_expect_faults(struct sim_process *p)
{
    const struct sigaction action = {.sa_handler = take_fault, .sa_flags = SA_NODEFER};

    p->maps_damage = true;
    sigaction(SIGSEGV, &action, NULL);
    sigaction(SIGFPE, &action, NULL);
}

/* That is how an assertion of LMDB ends. */
SYS(int, raise, int number)
{
    take_fault(number);
    return 0;
}

SYS(int, kill, pid_t pid, int number)
{
    CHECK(pid == sim_self()->pid);
    sim_signal(sim_self(), number);
    return 0;
}

SYS(int, sigaction, int number, const struct sigaction *action, struct sigaction *old)
{
    if (old != NULL)
        memset(old, 0, sizeof *old);
    if (action != NULL)
        sim_self()->signals->handlers[number] =
            action->sa_flags & SA_SIGINFO ? action->sa_sigaction : NULL;
    return 0;
}

SYS(sighandler_t, signal, int number, sighandler_t handler)
{
    (void)number;
    (void)handler;
    return SIG_DFL;
}

SYS(int, pthread_sigmask, int how, const sigset_t *set, sigset_t *old)
{
    struct signals *s = sim_self()->signals;

    if (old != NULL)
        *old = s->blocked;
    if (current_task != s->main_task || set == NULL)
        return 0;
    for (int number = 1; number < NSIG; number++)
        if (sigismember(set, number) == 1 && how != SIG_UNBLOCK)
            sigaddset(&s->blocked, number);
        else if (sigismember(set, number) == 1 || how == SIG_SETMASK)
            sigdelset(&s->blocked, number);
    handle_term(sim_self());
    return 0;
}

SYS(int, sigpending, sigset_t *out)
{
    *out = sim_self()->signals->pending;
    return 0;
}

static int
await_signal(const sigset_t *set, siginfo_t *info, uint64_t deadline)
{
    struct signals *s = sim_self()->signals;

    for (;; sim_wait(&s->waiters, deadline)) {
        for (int number = 1; number < NSIG; number++)
            if (sigismember(set, number) == 1 && sigismember(&s->pending, number) == 1) {
                *info = take_signal(s, number);
                return number;
            }
        if (sim_now() >= deadline) {
            errno = EAGAIN;
            return -1;
        }
    }
}

SYS(int, sigwaitinfo, const sigset_t *set, siginfo_t *info)
{
    return await_signal(set, info, SIM_NEVER);
}

SYS(int, sigtimedwait, const sigset_t *set, siginfo_t *info, const struct timespec *wait)
{
    return await_signal(
        set, info,
        clock_after((uint64_t)wait->tv_sec * SECOND + (uint64_t)wait->tv_nsec));
}
