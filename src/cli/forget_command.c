/*
 * forget_command.c - t4 forget.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <time.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/output.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "server/progress.h"
#include "server/run.h"

#define FIRST_POLL_NS (SECOND / 10)
#define LAST_POLL_NS (2 * SECOND)

struct forget_flags {
    const char *before;
    int64_t wait_ns;
    bool yes, status, with_unapplied, json;
};

/* --- output ------------------------------------------------------------------------- */

/* A restore or a fork needs the log, which may begin well after the moment. */
static bool
loses_mark(const t4_report *r, const t4_period *p)
{
    int64_t revision = p->first.revision;

    return p->kind == T4_PERIOD_MARK && revision >= r->before.revision &&
           (revision < r->at.revision || revision < r->periods[0]->first.revision);
}

static void
print_cost(const t4_report *r, bool is_done)
{
    const t4_period *kept = r->periods[0];
    char from[WHEN_BYTES], to[WHEN_BYTES];
    size_t marks = 0;

    for (size_t i = 0; i < r->n_periods; i++)
        marks += loses_mark(r, r->periods[i]);
    printf("%s all history before revision %" PRId64 " (%s)\n",
           is_done ? "Forgetting" : "Would forget", r->at.revision,
           when_format((uint64_t)r->at.time_ms, to));
    printf("  At present, the history begins at revision %" PRId64 " (%s).\n",
           r->before.revision, when_format((uint64_t)r->before.time_ms, from));
    if (kept->first.revision > r->at.revision)
        printf("  t4 log and restores of the whole database will only reach back to "
               "revision %" PRId64 " (%s).\n"
               "  Between these two revisions, you can read keys only at a revision that "
               "is not compacted.\n",
               kept->first.revision, when_format((uint64_t)kept->first.time_ms, from));
    printf("  Checkpoints to delete: %" PRId64
           ". Marks that can no longer be restored: %zu.\n",
           r->objects, marks);
    for (size_t i = 0; i < r->n_periods; i++)
        if (loses_mark(r, r->periods[i]))
            printf("    %s (revision %" PRId64 ")\n", r->periods[i]->text,
                   r->periods[i]->first.revision);
    if (r->n_scripts > 0)
        puts("  Replaced versions of modules to delete:");
    for (size_t i = 0; i < r->n_scripts; i++)
        printf("    %s\n", r->scripts[i]->name);
    printf("  The leader rewrites up to %s in the store, and each server rewrites its "
           "database file.\n",
           size_text((uint64_t)r->bytes).text);
}

static void
print_holders(const t4_report *r)
{
    static const char *const heading[] = {"STILL IN", "NAME", "DETAILS", NULL};
    struct rows rows;

    if (r->n_warnings == 0)
        return;
    rows_begin(&rows, false, heading);
    for (size_t i = 0; i < r->n_warnings; i++) {
        const t4_warning *w = r->warnings[i];

        rows_cell_text(&rows, 0, w->danger);
        rows_cell_bytes(&rows, 1, w->key.len > 0 ? w->key : slice_str("-"));
        rows_cell_bytes(&rows, 2, slice_str(w->text));
        rows_next(&rows);
    }
    rows_end(&rows);
}

static void
print_outcome(const t4_report *r)
{
    char time[WHEN_BYTES];

    if (r->at.revision == 0) {
        puts("Nothing has been forgotten");
        return;
    }
    printf("The history before revision %" PRId64 " (%s) %s\n", r->at.revision,
           when_format((uint64_t)r->at.time_ms, time),
           r->n_warnings == 0
               ? "is gone from this site's store and servers"
               : "can no longer be read, but these places still hold its bytes:");
    print_holders(r);
    puts(
        "Copies may remain in places that this server cannot see:\n"
        "  a standby           forgets it too; check with t4 forget --status there\n"
        "  backups, snapshots  make a new backup with --full, and delete the older ones\n"
        "  a versioned bucket  delete the noncurrent versions, at both sites\n"
        "  outside branches    delete their stores and disks, even after an unfork\n"
        "  old disks           erase those of servers that were removed or replaced");
}

/* `cost` may be NULL. */
static void
print_as_json(const t4_report *cost, const t4_report *r)
{
    struct buffer out = {0};

    jw_object(&out, NULL);
    jw_number(&out, "revision", r->at.revision);
    jw_number(&out, "time_ms", r->at.time_ms);
    if (cost != NULL) {
        jw_number(&out, "oldest_revision", cost->before.revision);
        jw_number(&out, "log_begins", cost->periods[0]->first.revision);
        jw_number(&out, "checkpoints", cost->objects);
        jw_number(&out, "rewritten_bytes", cost->bytes);
        jw_array(&out, "lost_marks");
        for (size_t i = 0; i < cost->n_periods; i++)
            if (loses_mark(cost, cost->periods[i]))
                jw_text(&out, NULL, cost->periods[i]->text);
        jw_array_end(&out);
        jw_array(&out, "lost_versions");
        for (size_t i = 0; i < cost->n_scripts; i++)
            jw_text(&out, NULL, cost->scripts[i]->name);
        jw_array_end(&out);
    }
    jw_bool(&out, "gone", r != cost && r->at.revision > 0 && r->n_warnings == 0);
    jw_array(&out, "still_in");
    for (size_t i = 0; i < r->n_warnings; i++) {
        jw_object(&out, NULL);
        jw_text(&out, "kind", r->warnings[i]->danger);
        jw_string(&out, "name", r->warnings[i]->key);
        jw_text(&out, "text", r->warnings[i]->text);
        jw_object_end(&out);
    }
    jw_array_end(&out);
    jw_object_end(&out);
    print_json(&out);
}

/* --- the command -------------------------------------------------------------------- */

/* `r` is NULL if no server has answered. */
static void
show_wait(const t4_report *r)
{
    for (size_t i = 0; r != NULL && i < r->n_warnings; i++) {
        const t4_warning *w = r->warnings[i];

        if (strcmp(w->danger, "store") == 0 || strcmp(w->danger, "server") == 0) {
            progress_show("%s %.*s: %s", w->danger, SLICE_ARGS(w->key), w->text);
            return;
        }
    }
    progress_show("waiting for the store and the servers");
}

/* Keeps waiting through a failover or a restart, because the servers carry on. */
static t4_status
await_holders(struct travel_link *l, uint64_t wait_ns, t4_report **out,
              struct error *error)
{
    uint64_t until_ns = env_now_ns(env_posix()) + wait_ns, pause_ns = FIRST_POLL_NS;
    t4_status status;

    progress_begin(
        l->v->name,
        "the servers go on forgetting; t4 forget --status shows how far they are", NULL);
    for (;;) {
        *error = (struct error){0};
        status =
            travel_send(l, &(struct travel_request){.op = TRAVEL_FORGOTTEN}, out, error);
        if ((status == T4_OK ? (*out)->count == 0 : status != T4_E_UNAVAILABLE) ||
            env_now_ns(env_posix()) >= until_ns)
            break;
        show_wait(status == T4_OK ? *out : NULL);
        owned_free(*out);
        nanosleep(
            &(struct timespec){(time_t)(pause_ns / SECOND), (long)(pause_ns % SECOND)},
            NULL);
        pause_ns = pause_ns * 2 < LAST_POLL_NS ? pause_ns * 2 : LAST_POLL_NS;
    }
    progress_end();
    return status;
}

static int
report_outcome(struct travel_link *l, const t4_report *cost)
{
    const struct forget_flags *f = l->v->flags;
    bool waits = cost != NULL || flag_given(l->v, "wait");
    struct error error;
    t4_report *r;
    int status;

    fflush(stdout);
    if (await_holders(l, waits ? (uint64_t)f->wait_ns : 0, &r, &error) != T4_OK)
        return travel_complain(l->v, &error);
    if (cost != NULL && r->at.revision < cost->at.revision) {
        owned_free(r);
        error_set(&error, T4_E_UNAVAILABLE,
                  "the object store was repaired meanwhile, and has lost the request to "
                  "forget");
        error_hint(&error, "run the command again");
        return complain(l->v, &error, EXIT_FAILED);
    }
    if (wants_json(l->v))
        print_as_json(cost, r);
    else
        print_outcome(r);
    status = r->n_warnings == 0 ? EXIT_OK : EXIT_FAILED;
    owned_free(r);
    return status;
}

static int
request(struct travel_link *l, const struct travel_request *q)
{
    bool json = wants_json(l->v);
    t4_report *cost;
    int status = travel_ask_over(l, q, &cost);

    if (status == EXIT_OK && cost->n_periods == 0)
        status = complain(
            l->v, &(struct error){.message = "the server sent a malformed response"},
            EXIT_FAILED);
    if (status == EXIT_OK && !json)
        print_cost(cost, !q->dry_run);
    if (status == EXIT_OK && !q->dry_run) {
        status = report_outcome(l, cost);
    } else if (status == EXIT_OK && json) {
        print_as_json(cost, cost);
    } else if (status == EXIT_OK) {
        print_holders(cost);
        puts("Nothing has changed. To forget for good, add --yes.");
    }
    owned_free(cost);
    return status;
}

static int
run_forget(struct invocation *v)
{
    const struct forget_flags *f = v->flags;
    struct travel_request q = {
        .op = TRAVEL_FORGET, .dry_run = !f->yes, .force = f->with_unapplied};
    struct travel_link link = {.v = v};
    struct error error = {0};
    int status;

    if (!f->status && f->before == NULL)
        return misused(v, "for example, --before=now gives up all history",
                       "name a moment with --before");
    if (!f->status && !f->yes && flag_given(v, "wait"))
        return misused(v, "without one of them, the command only shows a preview",
                       "--wait needs --yes or --status");
    if (f->before != NULL &&
        travel_parse_moment(f->before, &q.at, &q.at_mark, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    status = travel_connect_server(&link);
    if (status == EXIT_OK)
        status = f->status ? report_outcome(&link, NULL) : request(&link, &q);
    travel_disconnect(&link);
    return status;
}

static const struct flag forget_flags[] = {
    FLAG(forget_flags, before, "before", TEXT, "MOMENT",
         "the oldest state to keep: now, " MOMENT_HELP, .not_with = "status"),
    SWITCH(forget_flags, yes, "yes",
           "forget for good; without this flag, only show what would be lost",
           .not_with = "status"),
    SWITCH(forget_flags, with_unapplied, "with-unapplied",
           "also delete the files in which servers have set aside writes that they never "
           "applied",
           .only_with = "yes"),
    SWITCH(forget_flags, status, "status",
           "only show which places still hold forgotten history"),
    FLAG(forget_flags, wait_ns, "wait", DURATION, "DURATION",
         "wait this long for the store and the servers to finish; --status waits only "
         "with this flag",
         .default_text = "1h"),
    SWITCH(forget_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

const struct command forget_command = {
    .name = "forget",
    .what = "give up all history before a moment, and delete its bytes",
    .usage = "[--FLAG=VALUE]... --before=MOMENT [--yes]\n"
             "[--FLAG=VALUE]... --status",
    .text =
        "It erases deleted and overwritten values. The current keys and values stay.\n"
        "You cannot undo it. If authentication is on, it needs the role root.\n",
    .flags = forget_flags,
    .flags_bytes = sizeof(struct forget_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .run = run_forget,
};
