/*
 * bench.c - checks a plugin by name, with each part in a child process.
 *
 * The first process has one thread and never loads the plugin, because a library's
 * threads do not survive a fork.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tools/check/bench_int.h"

#define PART_SECONDS 600 /* a part that takes longer is considered hung */
#define MAX_SETTINGS 256

/* --- differences -------------------------------------------------------------------- */

bool
bench_complain(struct bench *b, const char *format, ...)
{
    if (b->complaint[0] != '\0')
        return false;
    format_arguments(b->complaint, format);
    return false;
}

bool
bench_status(struct bench *b, t4_status got, t4_status due, const char *call)
{
    if (got == due)
        return true;
    return bench_complain(b, "%s returns %s (%d) instead of %s", call, status_text(got),
                          got, due == T4_OK ? "OK" : status_text(due));
}

bool
bench_line(struct bench *b, const char *format, ...)
{
    bool good = b->complaint[0] == '\0';
    char text[512];

    format_arguments(text, format);
    check_ok(b->check, good, "%s", text);
    if (!good)
        check_note(b->check, "%s", b->complaint);
    b->complaint[0] = '\0';
    return good;
}

/* --- processes ---------------------------------------------------------------------- */

int
bench_child_start(struct bench *b, void (*fn)(struct bench *))
{
    int pid;

    fflush(NULL);
    pid = fork();
    if (pid != 0)
        return pid;
    signal(SIGALRM, SIG_DFL);
    alarm(PART_SECONDS);
    fn(b);
    fflush(NULL);
    _exit(0);
}

bool
bench_child(struct bench *b, void (*fn)(struct bench *), int *killed)
{
    int status = 0, pid = bench_child_start(b, fn);

    *killed = 0;
    if (pid < 0)
        return false;
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    if (WIFSIGNALED(status))
        *killed = WTERMSIG(status);
    return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

void
bench_part(struct bench *b, const char *what, const char *subject,
           void (*part)(struct bench *))
{
    int killed;

    if (bench_child(b, part, &killed))
        return;
    check_ok(b->check, false, "%s: the %s survives it", what, subject);
    if (killed != 0)
        check_note(b->check, "signal %d (%s) ended it%s", killed, strsignal(killed),
                   killed == SIGALRM ? ": it took more than 600 s" : "");
}

void
bench_unload(struct bench *b)
{
    size_t left = plugin_unload(b->plugin);

    b->plugin = NULL;
    if (!check_ok(b->check, left == 0, "plugin %s unloads and frees all memory",
                  b->plugin_name))
        check_note(b->check, "%zu allocations are left", left);
}

/* --- a plugin by name --------------------------------------------------------------- */

/* Runs in a child, for what can only be checked by loading the plugin. */
static void
descriptor_part(struct bench *b)
{
    struct check *c = b->check;
    const struct t4_plugin *d;

    if (!bench_load(b)) /* engine_name is NULL, so this loads no engine's table yet */
        return;
    check_ok(c, true, "plugin %s loads", b->plugin_name);
    check_descriptor(c, b->plugin);
    d = plugin_descriptor(b->plugin);
    for (size_t i = 0; i < d->n_roles && i < ROLES_MAX; i++) {
        struct shared_role *role = &b->shared->roles[b->shared->n_roles++];
        struct t4_language_ops ops;

        if (d->roles[i].kind == T4_ROLE_LANGUAGE)
            check_ok(
                c, plugin_language_role(b->plugin, d->roles[i].name, &ops, NULL) == T4_OK,
                "language %s has every function of its table", d->roles[i].name);
        role->kind = d->roles[i].kind;
        snprintf(role->name, sizeof role->name, "%s", d->roles[i].name);
    }
    bench_unload(b);
}

static struct shared *
shared_make(const struct check_options *o)
{
    struct shared *s =
        mmap(NULL, sizeof *s, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);

    if (s == MAP_FAILED)
        return NULL;
    s->check.options = o;
    return s;
}

static bool
shared_done(struct shared *s)
{
    bool good = check_done(&s->check);

    munmap(s, sizeof *s);
    return good;
}

static bool
no_memory(const struct check_options *o)
{
    fprintf(o->json ? stderr : o->out, "Bail out! no memory\n");
    return false;
}

bool
check_memory_engine(const struct check_options *o)
{
    struct shared *s = shared_make(o);
    struct bench b = {
        .shared = s, .check = s != NULL ? &s->check : NULL, .engine_name = "memory"};

    if (s == NULL)
        return no_memory(o);
    check_engine(&b);
    return shared_done(s);
}

/* A store needs a URL.  If the plugin has no other role, then nothing has been tested. */
static void
report_untested_stores(struct shared *s)
{
    unsigned stores = 0;

    for (unsigned i = 0; i < s->n_roles; i++)
        stores += s->roles[i].kind == T4_ROLE_OBJECT;
    for (unsigned i = 0; i < s->n_roles; i++) {
        if (s->roles[i].kind != T4_ROLE_OBJECT)
            continue;
        if (stores < s->n_roles)
            check_skip(&s->check, "the object store is tested", "it needs a URL");
        else
            check_ok(&s->check, false, "the object store is tested");
        check_note(
            &s->check,
            "no request was sent to the object store \"%s\"; give its URL instead of "
            "the plugin, as in t4 plugin check --plugin-dir=. %s://PLACE, or %s+URL "
            "for a wrapper",
            s->roles[i].name, s->roles[i].name, s->roles[i].name);
    }
}

bool
check_plugin(const char *name, const struct check_options *o)
{
    struct plugin_setting settings[MAX_SETTINGS];
    struct shared *s = shared_make(o);
    struct bench b = {.shared = s, .plugin_name = name, .settings = settings};
    size_t length = strlen(name);
    int killed;

    if (s == NULL)
        return no_memory(o);
    b.check = &s->check;
    for (size_t i = 0; i < o->n_settings && b.n_settings < MAX_SETTINGS; i++) {
        const char *dot = strchr(o->settings[i].name, '.');

        if (dot != NULL && (size_t)(dot - o->settings[i].name) == length &&
            memcmp(o->settings[i].name, name, length) == 0)
            settings[b.n_settings++] =
                (struct plugin_setting){dot + 1, o->settings[i].value};
        else
            check_ok(b.check, false, "setting %s belongs to plugin %s",
                     o->settings[i].name, name);
    }
    if (!bench_child(&b, descriptor_part, &killed)) {
        check_ok(b.check, false, "plugin %s loads and unloads", name);
        if (killed != 0)
            check_note(b.check, "signal %d (%s) ended it", killed, strsignal(killed));
    }
    for (unsigned i = 0; i < s->n_roles; i++) {
        b.engine_name = s->roles[i].kind == T4_ROLE_ENGINE ? s->roles[i].name : NULL;
        b.auth_name = s->roles[i].kind == T4_ROLE_AUTH ? s->roles[i].name : NULL;
        b.format_name = s->roles[i].kind == T4_ROLE_FORMAT ? s->roles[i].name : NULL;
        if (b.engine_name != NULL)
            check_engine(&b);
        if (b.auth_name != NULL)
            check_auth(&b);
        if (b.format_name != NULL)
            check_format(&b);
    }
    report_untested_stores(s);
    return shared_done(s);
}
