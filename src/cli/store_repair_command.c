/*
 * store_repair_command.c - t4 store repair.  recover/repair does the work.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hints.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "node/node.h"
#include "plugin/object/probe.h"
#include "recover/repair/repair.h"
#include "server/descriptors.h"
#include "server/progress.h"
#include "server/run.h"

struct repair_flags {
    bool dry_run, force;
    const char *tmp, *copy;
};

static void
tell(void *last_database, const char *database, enum repair_news kind, const char *text)
{
    static const char *const label[] = {"repair", "note", "BAD", "BAD"};

    progress_hold(true);
    PRINT_FACTS(TEXT_FACT("database", database), TEXT_FACT("kind", label[kind]),
                TEXT_FACT("message", text));
    if (!slice_equal(buffer_slice(last_database), slice_str(database)))
        printf("%s\n", database);
    buffer_clear(last_database);
    buffer_append_text(last_database, database);
    printf("  %-7s ", label[kind]);
    for (; *text != '\0'; text++)
        putchar((unsigned char)*text < ' ' ? '?' : *text);
    putchar('\n');
    fflush(stdout);
    progress_hold(false);
}

static void
wait_second(unsigned seconds_left)
{
    progress_show("waiting for the last leader's lease to end: %u s left", seconds_left);
    sleep(1);
}

/* A built-in store's server never reads the lock, so only the directory's lock excludes it. */
static t4_status
hold_owner(const struct invocation *v, struct repair_options *o,
           struct node_directory *held, struct error *error)
{
    struct node_directory_view view;
    const char *dir = directory_around_store(v, o->url, &view);
    t4_status status = T4_OK;

    if (dir == NULL || !view.memory.built_in)
        return T4_OK;
    o->own_incarnation = view.incarnation;
    o->own_format = view.data_format;
    if (!o->dry_run && !view.copied)
        status = node_directory_hold(o->env, dir, held, error);
    return status == T4_E_BUSY ? error_hint(error, "stop its server first") : status;
}

static int
print_result(const struct repair_result *r, bool dry_run)
{
    PRINT_FACTS(BOOL_FACT("dry_run", dry_run), NUMBER_FACT("databases", r->databases),
                NUMBER_FACT("repairs", r->changes), NUMBER_FACT("problems", r->losses));
    printf("databases checked: %" PRIu64 ", repairs %s: %" PRIu64
           ", problems left: %" PRIu64 "\n",
           r->databases, dry_run ? "needed" : "made", r->changes, r->losses);
    if (r->losses > 0)
        puts("another copy may have what is missing, so " RECOVER_HINT);
    else if (r->changes == 0)
        puts("nothing to repair; if a server says that the store is older, add --force");
    if (dry_run)
        puts("nothing was changed");
    return r->losses > 0 ? EXIT_FAILED : EXIT_OK;
}

static int
repair_at(const struct invocation *v, const struct run_options *o, const char *url)
{
    const struct repair_flags *f = v->flags;
    struct object_options objects = backends_object_options(&o->backends);
    struct buffer last_database = {0};
    struct repair_options options = {.env = env_posix(),
                                     .set = &o->set,
                                     .objects = &objects,
                                     .url = url,
                                     .copy_url = f->copy,
                                     .copy_objects = &o->other_site,
                                     .tmp = f->tmp,
                                     .dry_run = f->dry_run,
                                     .force = f->force,
                                     .arg = &last_database,
                                     .tell = tell,
                                     .wait_second = wait_second};
    struct node_directory held = {0};
    struct object_store *store = NULL;
    struct repair_result result = {0};
    struct error error = {0};
    t4_status status = hold_owner(v, &options, &held, &error);
    int exit_status = EXIT_FAILED;

    descriptors_raise();
    if (status == T4_OK)
        status = object_open(url, &objects, &store, &error);
    if (status == T4_OK)
        status = backends_prepare_store(&o->backends, &objects, &store, &error);
    if (status == T4_OK) {
        progress_begin("store repair", "run the same command again", NULL);
        progress_show("reading the store");
        status = repair_store(&options, store, &result, &error);
        progress_end();
    }
    if (status == T4_OK)
        exit_status = print_result(&result, f->dry_run);
    if (status == T4_OK && f->dry_run && result.changes > 0)
        status = object_check_rights(store, PROBE_PREFIX, false, &error);
    object_close(store);
    if (held.lock != NULL)
        node_directory_release(&held);
    buffer_free(&last_database);
    return status == T4_OK ? exit_status : complain(v, &error, EXIT_FAILED);
}

static int
repair(struct invocation *v)
{
    const struct repair_flags *f = v->flags;
    struct run_options o;
    struct buffer found = {0};
    struct error error = {0};
    t4_status status = given_settings(v, f->copy, &o, &error);
    const char *url = o.backends.place.object_store;
    int result;

    if (status == T4_OK && url == NULL) {
        status = endpoints_find_store(v, &o, f->dry_run, &found, &error);
        url = (const char *)found.data;
    }
    if (status == T4_OK)
        status = given_check_copy(v, &o, f->copy, url, &error);
    umask(077);
    result = status == T4_OK ? repair_at(v, &o, url) : complain(v, &error, EXIT_USAGE);
    run_options_free(&o);
    buffer_free(&found);
    return result;
}

static const struct flag repair_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the store of a database or a fleet"),
    SHOWN_SETTING("data-dir", "DIR", "repair the built-in store of this data directory"),
    FLAG(repair_flags, copy, "from-copy", TEXT, "URL",
         "first take lost objects from this store's standby, or its primary"),
    SHOWN_SETTING("standby-plugin-option", "PLUGIN.NAME=VALUE",
                  "a setting for that store"),
    UNSEALED_FLAG,
    SWITCH(repair_flags, dry_run, "dry-run",
           "show what would be repaired, and write nothing"),
    SWITCH(repair_flags, force, "force",
           "make every lock, manifest and registry anew, even if it looks intact"),
    SHOWN_SETTING(
        "accept-loss", NULL,
        "let any server take a repaired lock, giving up writes that only disks hold, "
        "and history that is set aside"),
    SHOWN_SETTING("leadership-lease", "DURATION",
                  "the servers' setting, if they have a longer one"),
    SHOWN_SETTING("data-format", "N", "give a new lock at least this data format"),
    SHOWN_SETTING("database-key-dir", "DIR", "the seal keys of a fleet's databases"),
    FLAG(repair_flags, tmp, "tmp", PATH, "DIR", "directory for temporary files",
         .default_text = "/tmp", .variable = "TMPDIR"),
    FLAGS_END,
};

const struct command store_repair_command = {
    .name = "repair",
    .what = "repair a damaged store from what is left in it",
    .usage = "--object-store=URL [--dry-run] [--FLAG=VALUE]...\n"
             "--data-dir=DIR [--dry-run]",
    .text =
        "It covers all branches, and all databases of a fleet. Servers may be running.\n"
        "The exit status is 1 if a problem is left.\n",
    .flags = repair_flags,
    .flags_bytes = sizeof(struct repair_flags),
    .takes = TAKES_SETTINGS | GIVES_ADVICE,
    .run = repair,
};
