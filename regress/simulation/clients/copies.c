/*
 * copies.c - forks, copies and snapshots, and the spare servers that serve them.
 *
 * Each must hold the state of its revision, whatever has happened to the database since.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "clients/clients.h"
#include "os/disk.h"
#include "os/store.h"

#define SNAPSHOT_FILE "/data/snapshot.db"

struct copy {
    struct span name; /* of a branch, or a store's URL */
    int64_t revision; /* 0: there is none */
};

/* One of each kind is kept until the end.  Starting a server costs too much for more. */
static struct copy fork_kept, copy_kept;
static bool has_snapshot;
static struct spare checker;

/* --- spare servers ------------------------------------------------------------------- */

struct machine *
spare_machine(struct spare *s, const char *name)
{
    if (s->server == NULL)
        s->server = server_new(name);
    return s->server->machine;
}

bool
spare_start(struct spare *s, const char *dir, const char *store, const char *flag)
{
    uint64_t deadline = sim_now() + 30 * SECOND;
    size_t n = 0;

    snprintf(s->flags[n++], sizeof s->flags[0], "--data-dir=/data/%s", dir);
    if (world.has_bucket)
        snprintf(s->flags[n++], sizeof s->flags[0], "--object-store=%s", store);
    if (flag != NULL)
        snprintf(s->flags[n++], sizeof s->flags[0], "%s", flag);
    /* The model compares a snapshot at its own revision. */
    if (flag != NULL && strstr(flag, "--from-snapshot=") == flag)
        snprintf(s->flags[n++], sizeof s->flags[0], "--keep-revisions");
    for (size_t i = 0; i < 5; i++)
        s->words[i] = i < n ? s->flags[i] : NULL;
    s->server->own_flags = s->words;
    server_start(s->server);
    /* It needs the store for its first start. */
    s->server->may_exit = !world.is_calm || s->may_be_refused;
    while (server_runs(s->server) && sim_now() < deadline) {
        sim_sleep(20 * MILLISECOND + 2 * usual_latency());
        if (server_page(s->server, "/readyz", NULL) == 200 &&
            (!clients.has_auth || s->is_for_guest || log_in(s->server, "root", s->token)))
            return true;
    }
    server_end(s->server, SIGKILL);
    return false;
}

static bool
stray_serves(const char *store, bool is_member)
{
    static struct spare stray = {.is_for_guest = true, .may_be_refused = true};
    struct machine *m = spare_machine(&stray, "stray");
    bool has_served =
        spare_start(&stray, "stray", store,
                    is_member ? text_of("--peer-listen=%s:%d", m->ip, PEER_PORT) : NULL);

    if (has_served)
        server_end(stray.server, SIGTERM);
    disk_remove(m->disk, "/data/stray");
    return has_served;
}

bool
spare_serves_empty(const char *store)
{
    return stray_serves(store, false);
}

void
spare_expect_refusal(const char *store, bool is_member)
{
    if (stray_serves(store, is_member))
        sim_fail("served-when-gone", "a server with an empty disk serves %s", store);
}

struct call
spare_call(struct spare *s)
{
    return (struct call){s->server, 10 * SECOND, .token = s->token};
}

/* --- making them --------------------------------------------------------------------- */

/* Returns the fork's revision, or 0. */
static int64_t
fork_by_command(const char *name)
{
    static const char label[] = "\"fork_revision\":";
    const struct sim_process *p = command_run_on(
        world.operator, MINUTE,
        (const char *[]){"branch", "fork", name, "--json", world.store_flag, NULL});
    const char *at =
        p->exit_status == 0 ? strstr((const char *)p->output.data, label) : NULL;

    return at != NULL ? strtoll(at + strlen(label), NULL, 10) : 0;
}

static int64_t
fork_by_request(const char *name)
{
    T4__V1__ForkRequest q = T4__V1__FORK_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 15 * SECOND};
    const T4__V1__Report *a;

    q.branch = field_of(name);
    q.revision = sim_percent(50) ? history_past() : 0;
    if ((a = ask(&c, "Branch/Fork", &q)) == NULL)
        return 0;
    if ((q.revision != 0 ? a->at->revision != q.revision : a->at->revision < c.floor) &&
        !may_have_lost(0))
        sim_fail("stale-fork", "%s forked at revision %" PRId64 " instead of %" PRId64,
                 c.name, a->at->revision, q.revision != 0 ? q.revision : c.floor);
    return a->at->revision;
}

bool
fork_branch(void)
{
    static unsigned n_forks;
    struct span name = span_of_key("b%u", ++n_forks), span = span_of_prefix("/r/");
    int64_t revision = world.has_bucket && sim_percent(25) ? fork_by_command(name.key)
                                                           : fork_by_request(name.key);
    T4__V1__ReadRequest read = T4__V1__READ_REQUEST__INIT;
    T4__V1__UnforkRequest unfork = T4__V1__UNFORK_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 10 * SECOND};
    const T4__V1__Report *a;

    if (revision == 0)
        return false;
    if (world.has_bucket && revision > clients.set_up_revision &&
        fork_kept.revision == 0) {
        fork_kept = (struct copy){name, revision};
        return true;
    }
    nap(0, 5000);
    read.branch = unfork.branch = name.key;
    read.key = bytes_of(span.key);
    read.range_end = bytes_of(span.end);
    if ((a = ask(&c, "Branch/Read", &read)) != NULL)
        check_page(&c, span, revision, a);
    ask(&(struct call){.server = client_server()}, "Branch/Unfork", &unfork);
    return true;
}

void
copies_forget_fork(void)
{
    fork_kept.revision = 0;
}

bool
copy_database(void)
{
    static unsigned n_copies;
    int64_t revision = history_past();
    char to[40], into[48];
    struct span url = span_of_key(BUCKET_URL "/copy%u", ++n_copies);

    if (!world.has_bucket || revision == 0)
        return false;
    nap(0, 10000); /* the command reads only what has been uploaded */
    snprintf(to, sizeof to, "--to-revision=%" PRId64, revision);
    snprintf(into, sizeof into, "--into=%s", url.key);
    if (command_run_on(world.operator, MINUTE,
                       (const char *[]){"restore", to,
                                        text_of("--from=%s", world.store_url), into,
                                        NULL})
                ->exit_status != 0 ||
        may_have_lost(0))
        return false;
    copy_kept = (struct copy){url, revision};
    return true;
}

bool
snapshot_fetch(struct call *c, struct buffer *file)
{
    Etcdserverpb__SnapshotRequest q = ETCDSERVERPB__SNAPSHOT_REQUEST__INIT;
    const Etcdserverpb__SnapshotResponse *a;

    c->patience_ns = 15 * SECOND;
    ask_begin(c, "Maintenance/Snapshot", &q);
    while ((a = grpc_next(c)) != NULL)
        buffer_append(file, a->blob.data, a->blob.len);
    ask_end(c);
    if (c->code != CODE_OK)
        buffer_free(file);
    return c->code == CODE_OK;
}

bool
save_snapshot(void)
{
    struct buffer file = {0};

    if (!snapshot_fetch(&(struct call){.server = client_server()}, &file))
        return false;
    disk_put_file(spare_machine(&checker, "checker")->disk, SNAPSHOT_FILE, file.data,
                  file.len, 0600);
    has_snapshot = true;
    buffer_free(&file);
    return true;
}

/* --- checking them ------------------------------------------------------------------- */

/* Returns the server's revision.  `revision` 0: compare at that one. */
static int64_t
serve_and_compare(const char *dir, const char *store, const char *flag, int64_t revision)
{
    struct reading r = {.span = {"/", LEASED}}, large = {.span = span_of_prefix(LARGE)};
    Etcdserverpb__RangeRequest q = range_request(&r);
    const Etcdserverpb__RangeResponse *a;
    struct call c;
    const char *ready;
    int64_t newest;

    spare_machine(&checker, "checker");
    if (!spare_start(&checker, dir, store, flag))
        sim_fail("does-not-serve", "the server of the %s does not become ready", dir);
    c = spare_call(&checker);
    c.patience_ns = MINUTE; /* it may have to fetch a thousand tiny files first */
    if ((a = ask(&c, "KV/Range", &q)) == NULL)
        sim_fail("does-not-serve", "the server of the %s answers \"%s\"", dir, c.message);
    /* A lease may have expired here since, which the model does not know. */
    ready = strstr((const char *)checker.server->process->output.data, " INFO ready ");
    newest = strtoll(strstr(ready, " revision=") + strlen(" revision="), NULL, 10);
    history_read(&c, &(struct reading){r.span, revision != 0 ? revision : newest,
                                       .count = a->count, .kvs = a->kvs, .n = a->n_kvs});
    if (!get_pages(&c, &large, false))
        sim_fail("does-not-serve", "the server of the %s answers \"%s\"", dir, c.message);
    large.revision = revision != 0 ? revision : newest;
    history_read(&c, &large);
    server_end(checker.server, SIGKILL);
    disk_remove(checker.server->machine->disk, span_of_key("/data/%s", dir).key);
    sim_count("checked copies");
    return newest;
}

void
copies_check(void)
{
    int64_t revision;

    if (fork_kept.revision != 0) {
        struct span flag = span_of_key("--branch=%s", fork_kept.name.key);

        verify_deeply(flag.key);
        serve_and_compare("fork", world.store_url, flag.key, fork_kept.revision);
    }
    if (copy_kept.revision != 0)
        serve_and_compare("copy", copy_kept.name.key, NULL, copy_kept.revision);
    if (has_snapshot)
        serve_and_compare("snapshot", BUCKET_URL "/snapshot",
                          "--from-snapshot=" SNAPSHOT_FILE, 0);
    if (world.has_bucket && (revision = serve_and_compare("bucket", world.store_url, NULL,
                                                          0)) < history_floor())
        sim_fail("lost-write",
                 "after a clean stop, the bucket ends at revision %" PRId64
                 " of %" PRId64,
                 revision, history_floor());
}

/* --- promoting the fork -------------------------------------------------------------- */

/* The checker was killed while it held both locks, so this needs --force. */
void
copies_promote_fork(void)
{
    const char *name = fork_kept.name.key, *flag = text_of("--branch=%s", name);
    int64_t revision;

    if (fork_kept.revision == 0)
        return;
    command_insist(workstation(),
                   WORDS("branch", "promote", name, world.store_flag, "--force"));
    store_await_late_writes(workstation());
    spare_expect_refusal(world.store_url, false);
    command_run_roughly(workstation(), WORDS("gc", world.store_flag));
    verify_deeply(flag);
    revision = serve_and_compare("promoted", world.store_url, flag, fork_kept.revision);
    if (revision <= history_floor())
        sim_fail("stale", "%s replaces revision %" PRId64 " of main with %" PRId64, name,
                 history_floor(), revision);
    sim_count("promotions over main");
}
