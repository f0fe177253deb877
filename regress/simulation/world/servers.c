/*
 * servers.c - starts and ends servers and commands, and restarts a server as systemd would.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "base/memory.h"
#include "os/disk.h"
#include "os/sockets.h"
#include "os/store.h"
#include "world/world_int.h"

#define STOP_MOST_NS (60 * SECOND)
#define PAGE_MOST_NS SECOND

/* One process of a server. */
struct life {
    struct server *server;
    struct sim_process *process;
    uint64_t began;
    /* Its directory does not know the store yet, so it cannot start without. */
    bool is_first;
    bool has_reserve; /* at its start */
};

/* --- a server's life ----------------------------------------------------------------- */

struct server *
server_new(const char *name)
{
    struct server *s = mem_zalloc(sizeof *s);

    snprintf(s->name, sizeof s->name, "%s", name);
    s->machine = machine_new(name);
    settings_prepare(s->machine);
    return s;
}

bool
server_runs(const struct server *s)
{
    return s->process != NULL && !s->process->has_ended;
}

static bool
is_member(const struct server *s)
{
    for (unsigned i = 0; i < world.n_servers; i++)
        if (world.servers[i] == s)
            return true;
    return false;
}

static const char *
last_words(const struct sim_process *p)
{
    const char *text = (const char *)p->output.data, *error = NULL;

    for (const char *at = text; (at = strstr(at, " ERROR ")) != NULL; at++)
        error = at;
    return error != NULL ? error : text + (p->output.len > 300 ? p->output.len - 300 : 0);
}

/* Has it ended for a reason that a fault has given it? */
static bool
had_to_stop(const struct life *life)
{
    const struct server *s = life->server;
    const char *log = (const char *)life->process->output.data;
    const char *why = last_words(life->process);
    bool is_new = life->is_first || strstr(log, "as a new member") != NULL;
    /* A failed request takes as long as any other, and the exit may wait for the disk. */
    uint64_t asked_at = sim_now() - 2 * world.store_latency_ns - SECOND / 10;

    /* A start may refuse a bucket that lacks something. */
    if ((trouble_since(TROUBLE_BUCKET, life->began) ||
         trouble_since(TROUBLE_MISS, life->began)) &&
        strstr(log, " INFO ready ") == NULL && life->process->exit_status == 1)
        return true;
    /* Or a full disk, if it has missed more than the log's reserve holds. */
    if (trouble_since(TROUBLE_FULL_DISK, life->began) &&
        strstr(log, " INFO ready ") == NULL &&
        strstr(why, "for the log from the object store") != NULL)
        return true;
    /* The winner of an election refuses a bucket that was set back. */
    if (trouble_since(TROUBLE_BUCKET, asked_at) &&
        strstr(why, "is older than this data directory remembers") != NULL)
        return true;
    return s->is_damaged ||
           (trouble_during(TROUBLE_LISTING, life->began, sim_now()) > 0 &&
            strstr(why, "no archive below log/") != NULL) ||
           (s->twin != NULL && strstr(why, s->twin->machine->ip) != NULL) ||
           (!life->has_reserve && strstr(log, " INFO ready ") == NULL &&
            strstr(why, "store-memory.new: No space left") != NULL) ||
           (is_new && !store_has_been_well(s->machine, asked_at) &&
            strstr(why, "object store") != NULL);
}

static void
supervise(void *arg)
{
    struct life life = *(struct life *)arg;
    struct server *s = life.server;
    bool is_missed;

    mem_free(arg);
    sim_wait_for_end(life.process, SIM_NEVER);
    sim_note("%s has ended with status %d", s->machine->name, life.process->exit_status);
    if (s->process == life.process && !s->may_exit && !had_to_stop(&life))
        sim_fail("exit", "%s ended by itself: %.600s", s->machine->name,
                 last_words(s->process));

    /* It is silent until it serves again, or its next process ends. */
    is_missed = is_member(s);
    if (!s->may_exit && s->is_damaged && world.may_have_votes && world.waits_forever)
        for (unsigned i = 0; i < world.n_servers; i++)
            world.awaits_crippled |=
                world.servers[i] != s && world.servers[i]->is_crippled;
    if (is_missed) {
        trouble_begin(TROUBLE_ANY);
        trouble_begin(TROUBLE_SILENCE);
    }
    while (s->process == life.process && (is_missed || !s->may_exit)) {
        /* Refused starts would take most of the CPU time. */
        sim_wait(&s->restarted, sim_now() + (world.keeper != NULL ? 5 : 1) * SECOND);
        if (s->process == life.process && !s->may_exit && s != world.clone)
            server_start(s);
    }
    while (is_missed && is_member(s) && server_runs(s) &&
           server_page(s, "/readyz", NULL) != 200)
        sim_sleep(SECOND / 2);
    if (is_missed) {
        trouble_end(TROUBLE_SILENCE);
        trouble_end(TROUBLE_ANY);
    }
}

static void
see_line(void *arg, const char *line)
{
    clients_see_log(arg, line);
}

void
server_start(struct server *s)
{
    struct life *life = mem_alloc(sizeof *life);
    unsigned failures = disk_health(s->machine->disk)->failures;

    CHECK(!server_runs(s));
    s->may_exit = false;
    if (s->machine->is_off || s->disk_failures != failures)
        world.torn_at = sim_now();
    s->disk_failures = failures;
    s->process = t4_spawn(s->machine, settings_command(s));
    s->process->on_line = see_line;
    s->process->on_line_arg = s;
    *life = (struct life){s, .process = s->process, .began = sim_now()};
    life->is_first =
        s->own_flags != NULL ||
        !disk_get_file(s->machine->disk,
                       world.is_cluster ? DATA_DIR "/servers" : DATA_DIR "/store-memory",
                       NULL);
    life->has_reserve = disk_get_file(s->machine->disk, DATA_DIR "/wal/reserve", NULL);
    sim_start("supervisor", supervise, life);
    sim_wake_all(&s->restarted);
}

void
server_end(struct server *s, int signal)
{
    s->may_exit = true;
    if (!server_runs(s))
        return;
    sim_note("%s gets SIG%s", s->machine->name, sigabbrev_np(signal));
    sim_signal(s->process, signal);
    sim_signal(s->process, SIGCONT);
    if (!sim_wait_for_end(s->process, sim_now() + STOP_MOST_NS))
        sim_fail("stop-hangs", "%s still runs a minute after SIGTERM", s->machine->name);
}

void
server_lose_power(struct server *s)
{
    s->may_exit = true;
    sim_note("%s loses power", s->machine->name);
    machine_lose_power(s->machine);
}

/* --- choosing one -------------------------------------------------------------------- */

bool
server_take(struct server *s)
{
    if (s->is_busy)
        return false;
    return s->is_busy = true;
}

bool
servers_take(void)
{
    uint64_t deadline = sim_now() + 10 * SECOND;
    unsigned n = 0;

    while (n < world.n_servers && sim_now() < deadline)
        if (server_take(world.servers[n]))
            n++;
        else
            sim_sleep(SECOND / 10);
    if (n == world.n_servers)
        return true;
    while (n-- > 0)
        world.servers[n]->is_busy = false;
    return false;
}

void
servers_release(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        if (!server_runs(world.servers[i]))
            server_start(world.servers[i]);
        world.servers[i]->is_busy = false;
    }
}

unsigned
servers_that_may_vote(void)
{
    return world.n_servers - world.servers[world.n_servers - 1]->is_replica;
}

struct server *
server_any(void)
{
    return world.servers[sim_below(world.n_servers)];
}

int
server_exchange(struct server *s, int port, uint64_t deadline, struct buffer *text,
                const struct sim_process **peer)
{
    int fd = socket_dial(s->machine, port, deadline);
    ssize_t n = 1;

    /* The server may have restarted while we waited for its machine. */
    if (peer != NULL)
        *peer = s->process;
    if (fd < 0)
        return 0;
    sys_write(fd, text->data, text->len);
    text->len = 0;
    while (n > 0 && socket_wait(fd, POLLIN, deadline))
        if ((n = sys_read(fd, buffer_reserve(text, 16384), 16384)) > 0)
            text->len += (size_t)n;
    sys_close(fd);
    buffer_append_u8(text, '\0');
    return n == 0 && strstr((const char *)text->data, "\r\n\r\n") != NULL
               ? atoi((const char *)text->data + strlen("HTTP/1.1 "))
               : 0;
}

int
server_page(struct server *s, const char *path, struct buffer *body)
{
    struct buffer text = {0};
    int status;

    buffer_printf(&text, "GET %s HTTP/1.0\r\nHost: %s\r\n\r\n", path, s->machine->ip);
    status = server_exchange(s, PROBE_PORT, sim_now() + PAGE_MOST_NS, &text, NULL);
    if (status != 0 && body != NULL)
        buffer_append_text(body, strstr((const char *)text.data, "\r\n\r\n") + 4);
    buffer_free(&text);
    return status;
}

struct server *
server_leader(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (server_runs(s) && !s->process->is_frozen &&
            server_page(s, "/healthz/leader", NULL) == 200)
            return s;
    }
    return NULL;
}

struct server *
server_victim(void)
{
    struct server *leader = sim_percent(50) ? server_leader() : NULL;

    return leader != NULL ? leader : server_any();
}
