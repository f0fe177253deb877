/*
 * gc_command.c - t4 gc.
 *
 * The leader collects garbage on its own. This command is for stores without a leader,
 * and for previewing a round. It takes no lock of this database. It therefore deletes
 * only objects that the manifest does not reach and that are also older than its newest
 * checkpoint or from a lower term. No server, however slow, can need those again.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/env.h"
#include "base/env/when.h"
#include "base/hints.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/target.h"
#include "data/branch/branch.h"
#include "data/checkpoint/checkpoint.h"
#include "plugin/object/probe.h"
#include "server/progress.h"
#include "server/run.h"

struct gc_flags {
    bool dry_run, drop_holds, retire;
    const char *keep;
};

struct gc_output {
    bool dry_run, retires;
    bool has_changes; /* or a real run would have */
};

/* --- output ------------------------------------------------------------------------------- */

static void
print_object(void *arg, const char *key, uint64_t bytes)
{
    struct gc_output *out = arg;

    out->has_changes = true;
    progress_hold(true);
    if (!PRINT_FACTS(TEXT_FACT("object", key), NUMBER_FACT("bytes", bytes)))
        printf("%s %s\n", out->dry_run ? "would delete" : "deleting", key);
    progress_hold(false);
}

static void
print_checkpoint(void *arg, const struct checkpoint_name *c)
{
    struct gc_output *out = arg;
    char time[WHEN_BYTES];

    out->has_changes |= out->retires;
    if (PRINT_FACTS(NUMBER_FACT("checkpoint", c->index),
                    NUMBER_FACT("revision", c->revision),
                    NUMBER_FACT("time_ms", c->time_ms)))
        return;
    printf("%s the checkpoint at index %" PRIu64 ", revision %" PRId64,
           out->dry_run ? "would retire" : "retiring", c->index, c->revision);
    if (!for_people())
        printf(", unix ms %" PRIu64, c->time_ms);
    printf(" (%s)\n", when_format(c->time_ms, time));
}

static void
print_branch(void *arg, const char *name, uint64_t objects, uint64_t bytes)
{
    struct gc_output *out = arg;

    out->has_changes = true;
    progress_hold(true);
    if (!PRINT_FACTS(TEXT_FACT("expired_branch", name), NUMBER_FACT("objects", objects),
                     NUMBER_FACT("bytes", bytes)))
        printf("%s the expired branch %s with %" PRIu64 " objects, %s\n",
               out->dry_run ? "would remove" : "removed", name, objects,
               size_or_number(bytes, " bytes").text);
    progress_hold(false);
}

static void
print_result(const struct gc_result *r, bool dry_run)
{
    PRINT_FACTS(BOOL_FACT("dry_run", dry_run), BOOL_FACT("paused", r->paused != GC_RUNS),
                NUMBER_FACT("deleted_objects", r->objects),
                NUMBER_FACT("deleted_bytes", r->bytes),
                NUMBER_FACT("kept_objects", r->kept),
                NUMBER_FACT("kept_bytes", r->kept_bytes));
    if (r->paused != GC_RUNS) {
        printf("nothing deleted: %s\n",
               r->paused == GC_HELD ? "another command is reading the store; if it was "
                                      "killed, add --drop-holds"
                                    : REGISTRY_KEY
                   " is missing or out of date; " RECOVER_HINT);
        return;
    }
    printf("%s %" PRIu64 " objects, %s\n", dry_run ? "would delete" : "deleted",
           r->objects, size_or_number(r->bytes, " bytes").text);
    printf("left %" PRIu64 " objects, %s (checkpoints, runs, files and archives that are "
           "needed or too new to delete)\n",
           r->kept, size_or_number(r->kept_bytes, " bytes").text);
}

/* --- the command --------------------------------------------------------------------------- */

static int
collect(const struct invocation *v, const struct run_options *o,
        struct object_store *store)
{
    const struct gc_flags *f = v->flags;
    bool dry_run = f->dry_run;
    struct gc_output out = {.dry_run = dry_run, .retires = f->retire};
    struct registry leaving = {};
    struct branch_expiry expiry = {.deep = true,
                                   .leaving = dry_run ? &leaving : NULL,
                                   .removed = print_branch,
                                   .arg = &out};
    struct gc_options gc = {.env = env_posix(),
                            .store = store,
                            .timeout_ns = o->set.lead.timeout_ns,
                            .dry_run = dry_run,
                            .leaving = expiry.leaving,
                            .retires = f->retire,
                            .retention_ns = o->set.checkpoint.retention_ns,
                            .arg = &out,
                            .removing = print_object,
                            .retiring = print_checkpoint};
    struct branch_options branches = {
        .env = gc.env, .store = store, .timeout_ns = gc.timeout_ns};
    struct gc_result result;
    struct error error = {0}, expiry_error = {0};
    t4_status status, expired = T4_OK;

    progress_begin(
        "gc",
        dry_run
            ? "nothing was changed"
            : "only unneeded objects were deleted; run the same command again to resume",
        NULL);
    progress_show("looking for unneeded objects");
    status = f->drop_holds && !dry_run ? branch_drop_holds(&branches, &error) : T4_OK;
    if (status == T4_OK) /* a damaged branch must not stop the collection */
        expired = branch_expire(&branches, &expiry, &expiry_error);
    if (status == T4_OK)
        status = checkpoint_gc(&gc, &result, &error);
    progress_end();
    registry_free(&leaving);
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    print_result(&result, dry_run);
    if (dry_run && out.has_changes &&
        object_check_rights(store, PROBE_PREFIX, true, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    if (!dry_run && result.objects > 0) {
        struct target t = target_of_store(v, store, NULL);

        fflush(stdout);
        fprintf(
            stderr,
            "Database: %s\nThis cannot be undone. No moment that t4 restore list shows "
            "needed these objects.\n",
            target_name(&t, NULL));
    }
    return expired == T4_OK ? EXIT_OK : complain(v, &expiry_error, EXIT_FAILED);
}

static int
gc(struct invocation *v)
{
    const struct gc_flags *f = v->flags;

    if (f->keep != NULL)
        fputs("t4 gc: --keep has no effect: the leader keeps checkpoints by "
              "--history-retention\n",
              stderr);
    return use_given_store(v, f->dry_run, collect);
}

static const struct flag gc_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the store"),
    SHOWN_SETTING("data-dir", "DIR", "the built-in store of this data directory"),
    SWITCH(gc_flags, dry_run, "dry-run",
           "only print what would be deleted, and which checkpoints the leader would "
           "retire next under --history-retention"),
    SWITCH(gc_flags, retire, "retire",
           "also give up the history that is older than --history-retention, even if the "
           "bucket is full"),
    SWITCH(gc_flags, drop_holds, "drop-holds",
           "do not wait for forks and copies; any that are still running will fail",
           .not_with = "dry-run"),
    FLAG(gc_flags, keep, "keep", TEXT, "N",
         "ignored; accepted for compatibility with the Go implementation"),
    FLAGS_END,
};

const struct command gc_command = {
    .name = "gc",
    .what = "delete unneeded objects from an object store",
    .usage = "--object-store=URL [--dry-run] [--FLAG=VALUE]...\n"
             "--data-dir=DIR [--dry-run]",
    .text =
        "A running leader does this automatically. The command takes no lock, and gives\n"
        "up history only with --retire.\n",
    .flags = gc_flags,
    .flags_bytes = sizeof(struct gc_flags),
    .takes = TAKES_SETTINGS | GIVES_ADVICE,
    .settings = "history-retention",
    .run = gc,
};
