/*
 * commands.c - runs t4's commands, also under crashes and late writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/commands.h"

#include <signal.h>

#include "base/log.h"
#include "os/store.h"
#include "world/world_int.h"

static int
t4(void *words)
{
    char *const *argv = words;
    int argc = 0;

    while (argv[argc] != NULL)
        argc++;
    log_configure(LOG_LEVEL_WARN, LOG_FORMAT_TEXT); /* as main() does */
    return command_run(&program, argc, argv, settings_environment());
}

struct sim_process *
t4_spawn(struct machine *m, const char *const *words)
{
    return sim_spawn(m, t4, (void *)(uintptr_t)words);
}

bool
process_said(const struct sim_process *p, const char *text)
{
    return p->output.len > 0 && strstr((const char *)p->output.data, text) != NULL;
}

const char *
last_output(const struct sim_process *p)
{
    return p->output.len == 0 ? ""
                              : (const char *)p->output.data +
                                    (p->output.len > 400 ? p->output.len - 400 : 0);
}

const struct sim_process *
command_run_on(struct machine *m, uint64_t limit_ns, const char *const *words)
{
    struct buffer line = {0};
    struct sim_process *p;

    for (const char *const *w = words; *w != NULL; w++)
        buffer_printf(&line, " %s", *w);
    sim_note("> t4%.*s", (int)line.len, (const char *)line.data);
    buffer_free(&line);
    p = t4_spawn(m, words);
    if (!sim_wait_for_end(p, sim_now() + limit_ns))
        sim_signal(p, SIGKILL);
    sim_note("< t4 %s: status %d", words[0], p->exit_status);
    return p;
}

struct machine *
workstation(void)
{
    static struct server *s;

    if (s == NULL)
        s = server_new("laptop");
    return s->machine;
}

static bool was_killed;

bool
command_was_killed(void)
{
    return was_killed;
}

const struct sim_process *
command_run_roughly(struct machine *m, const char *const *words)
{
    struct store_fault f = {m, .late = SIM_PICK(unsigned, 0, 10, 40)};
    const struct sim_process *p;

    f.lost = SIM_PICK(unsigned, 0, 0, 10);
    f.fatal = SIM_PICK(unsigned, 0, 3, 10, 30);
    store_add_fault(&f);
    p = command_run_on(
        m, sim_percent(25) ? sim_below(100 * world.store_latency_ns) : COMMAND_NS, words);
    store_remove_fault(&f);
    was_killed |= p->exit_status == 128 + SIGKILL;
    if (p->exit_status == 128 + SIGKILL)
        sim_count("killed commands");
    return p;
}

const struct sim_process *
command_finish(struct machine *m, const char *const *words)
{
    for (uint64_t n_rough = sim_below(4);; nap(0, 2000)) {
        uint64_t began = sim_now();
        const struct sim_process *p = n_rough > 0 ? command_run_roughly(m, words)
                                                  : command_run_on(m, COMMAND_NS, words);
        bool has_lost_power =
            p->exit_status == 128 + SIGKILL && sim_now() - began < COMMAND_NS;

        if (p->exit_status == 0 ||
            (n_rough == 0 && !has_lost_power && store_has_been_well(m, began)))
            return p;
        n_rough -= n_rough > 0;
    }
}

const struct sim_process *
command_insist(struct machine *m, const char *const *words)
{
    const struct sim_process *p = command_finish(m, words);

    if (p->exit_status != 0)
        sim_fail("not-repeatable", "t4 %s %s: %s", words[0], words[1], last_output(p));
    return p;
}
