/*
 * progress.c - a thread that shows the latest progress message. See progress.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/progress.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/env/task.h"
#include "base/log.h"
#include "base/units.h"

#define QUIET_NS (2 * SECOND) /* quick commands show nothing */
#define TICK_NS (SECOND / 4)
#define LOG_EVERY_NS (10 * SECOND)

static struct {
    struct mutex lock;
    struct condition ended;
    struct thread thread;
    struct task_list tasks;
    struct task task;
    void (*ask)(void *arg, char *text, size_t n); /* [lock] */
    void *arg;                                    /* [lock] */

    char answer[TASK_TEXT_BYTES]; /* [thread] */
    uint64_t asked_ns;            /* [thread] */

    bool end, held;    /* [lock] */
    bool line;         /* [lock] a progress line is on the terminal */
    uint64_t shown_ns; /* [lock] */
    bool in_log;       /* [const] */
    bool running;      /* of the main thread */
} progress;

/* For the signal handler. */
static char last_words[5000];
static char unfinished_file[4096];

/* --- showing ---------------------------------------------------------------------------- */

static void
clear_line(void)
{
    if (progress.line) /* the stream stderr would escape it */
        dprintf(STDERR_FILENO, "\r\033[K");
    progress.line = false;
}

/* Releases the lock meanwhile, because the answer comes over the network. */
static void
refresh_answer(uint64_t now)
{
    void (*ask)(void *arg, char *text, size_t n) = progress.ask;
    void *arg = progress.arg;

    if (ask == NULL || now - progress.asked_ns < SECOND)
        return;
    progress.asked_ns = now;
    progress.answer[0] = '\0';
    mutex_unlock(&progress.lock);
    ask(arg, progress.answer, sizeof progress.answer);
    mutex_lock(&progress.lock);
}

static void
draw(const struct task_view *task, uint64_t now)
{
    uint64_t seconds = (now - task->began_ns) / SECOND;
    char own[TASK_TEXT_BYTES];
    const char *text = own;

    task_describe(task, own);
    if (task->unit == TASK_UNCOUNTED) {
        refresh_answer(now);
        if (progress.answer[0] != '\0')
            text = progress.answer;
    }
    if (progress.held)
        return;
    if (progress.in_log) {
        if (progress.shown_ns != 0 && now - progress.shown_ns < LOG_EVERY_NS)
            return;
        LOG_INFO("still starting", "step", text, "seconds", log_u64(seconds).text, NULL);
    } else {
        clear_line();
        fprintf(stderr, "%s (%" PRIu64 ":%02" PRIu64 ")", text, seconds / 60,
                seconds % 60);
        progress.line = true;
    }
    progress.shown_ns = now;
}

static void *
tick(void *arg)
{
    struct env *env = env_posix();

    mutex_lock(&progress.lock);
    while (!progress.end) {
        uint64_t now = env->boot_ns(env->state);
        struct task_view task;

        if (task_list_look(&progress.tasks, &task, 1) == 1 &&
            now >= task.began_ns + QUIET_NS)
            draw(&task, now);
        if (!progress.end)
            condition_wait_for(&progress.ended, &progress.lock, TICK_NS);
    }
    clear_line();
    mutex_unlock(&progress.lock);
    return arg;
}

static void
begin(bool in_log)
{
    progress.in_log = in_log;
    progress.shown_ns = 0;
    progress.end = progress.held = false;
    progress.ask = NULL;
    progress.answer[0] = '\0';
    task_list_init(&progress.tasks, env_posix(), false);
    task_begin(&progress.task, &progress.tasks, "");
    mutex_init(&progress.lock);
    condition_init(&progress.ended);
    thread_start(&progress.thread, "t4-progress", tick, NULL);
    progress.running = true;
}

/* --- signals ---------------------------------------------------------------------------- */

/* SA_RESETHAND has removed the handler, so raise() kills the process as usual. */
static void
say_interrupted(int number)
{
    ssize_t ignored = write(STDERR_FILENO, last_words, strlen(last_words));

    (void)ignored;
    if (unfinished_file[0] != '\0')
        unlink(unfinished_file);
    raise(number);
}

/* An ignored signal stays ignored, as nohup(1) expects. */
static void
catch_signal(int number, void (*handler)(int))
{
    const struct sigaction action = {.sa_handler = handler,
                                     .sa_flags = (int)SA_RESETHAND};
    struct sigaction old;

    if (sigaction(number, NULL, &old) == 0 && old.sa_handler != SIG_IGN)
        sigaction(number, &action, NULL);
}

/* --- for commands ----------------------------------------------------------------------- */

void
progress_begin(const char *command, const char *interrupted, const char *unfinished)
{
    bool terminal = isatty(STDERR_FILENO) == 1;

    snprintf(last_words, sizeof last_words, "%st4 %s: interrupted: %s\n",
             terminal ? "\r\033[K" : "", command, interrupted);
    snprintf(unfinished_file, sizeof unfinished_file, "%s",
             unfinished != NULL ? unfinished : "");
    catch_signal(SIGINT, say_interrupted);
    catch_signal(SIGTERM, say_interrupted);
    if (terminal)
        begin(false);
}

bool
progress_begin_wait(void)
{
    if (progress.running || isatty(STDERR_FILENO) != 1)
        return false;
    begin(false);
    progress_show("waiting for the server");
    return true;
}

void
progress_begin_start(void)
{
    begin(true);
}

void
progress_show(const char *format, ...)
{
    char text[TASK_STEP_BYTES];

    if (!progress.running)
        return;
    format_arguments(text, format);
    task_step(&progress.task, text, TASK_UNCOUNTED, 0);
}

void
progress_ask(void (*ask)(void *arg, char *text, size_t n), void *arg)
{
    if (!progress.running)
        return;
    mutex_lock(&progress.lock);
    progress.ask = ask;
    progress.arg = arg;
    mutex_unlock(&progress.lock);
}

void
progress_hold(bool hold)
{
    if (!progress.running)
        return;
    mutex_lock(&progress.lock);
    if (hold)
        clear_line();
    progress.held = hold;
    mutex_unlock(&progress.lock);
}

void
progress_say(const char *text)
{
    progress_hold(true);
    fprintf(stderr, "%s\n", text);
    progress_hold(false);
}

void
progress_end(void)
{
    if (last_words[0] != '\0') {
        catch_signal(SIGINT, SIG_DFL);
        catch_signal(SIGTERM, SIG_DFL);
        last_words[0] = '\0';
    }
    if (!progress.running)
        return;
    mutex_lock(&progress.lock);
    progress.end = true;
    condition_signal(&progress.ended);
    mutex_unlock(&progress.lock);
    thread_join(&progress.thread);
    task_end(&progress.task);
    task_list_destroy(&progress.tasks);
    condition_destroy(&progress.ended);
    mutex_destroy(&progress.lock);
    progress.running = false;
}
