/*
 * store_command.c - t4 store move.
 *
 * This file parses the arguments, opens both stores, locks the data directory of a
 * built-in store and reports progress. sites/move does the move.
 *
 * Both stores may use the same plugin with different credentials. If --to-plugin-option
 * names a plugin, the target gets only those settings for it. The source's credentials
 * thus never reach another service.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>

#include "base/memory.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/outside_notes.h"
#include "cli/server_task.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "node/node.h"
#include "plugin/object/seal.h"
#include "recover/reseed/reseed.h"
#include "server/progress.h"
#include "server/run.h"
#include "sites/move/move.h"

struct move_flags {
    const char *to;
    bool online, dry_run, abort;
    struct text_list to_option;
};

struct move {
    struct invocation *v;
    const struct move_flags *flags;
    struct run_options options;
    const char *to; /* without trailing slashes */
    struct object_options target;
    struct buffer from; /* URL of the source */
    struct node_directory directory;
};

/* --- source and target ------------------------------------------------------------------- */

/*
 * Refuses nested locations, which would copy a store into itself. A target with its own
 * settings is exempt: it may be a bucket of the same name at another service.
 */
static t4_status
check_places(const struct move *m, struct error *error)
{
    if (m->flags->to_option.n > 0 || !stores_overlap((const char *)m->from.data, m->to))
        return T4_OK;
    error_set(error, T4_E_INVALID, "--to: %s is the source, or one is inside the other",
              m->to);
    return error_hint(error, "move to another prefix%s",
                      m->options.backends.place.object_store != NULL
                          ? "; the source is --object-store, or T4_OBJECT_STORE"
                          : "");
}

static t4_status
open_store(const struct move *m, const char *url, const struct plugin_setting *settings,
           size_t n, struct object_store **out, struct error *error)
{
    struct object_options options = {.env = env_posix(),
                                     .plugin_dir = m->options.backends.place.plugin_dir,
                                     .settings = settings,
                                     .n_settings = n};

    return object_open(url, &options, out, error);
}

/* The URL of what is moved. */
static t4_status
find_source(struct move *m, struct error *error)
{
    const struct run_options *o = &m->options;
    t4_status status = T4_OK;

    if (o->backends.place.branch != NULL || o->backends.place.branch_prefix != NULL) {
        error_set(error, T4_E_INVALID, "a branch cannot move without its parent");
        return error_hint(error, "t4 restore --into copies it into a store of its own");
    }
    if (o->backends.place.object_store != NULL)
        buffer_append(&m->from, o->backends.place.object_store,
                      strlen(o->backends.place.object_store) + 1);
    else
        status = endpoints_find_store(m->v, o, false, &m->from, error);
    return status == T4_OK ? check_places(m, error) : status;
}

/* Locks the data directory, so that no server uses its built-in store during the move. */
static t4_status
hold_source(struct move *m, struct error *error)
{
    t4_status status;

    if (m->options.backends.place.object_store != NULL)
        return T4_OK;
    status = node_directory_hold(env_posix(), m->options.set.place.data_dir,
                                 &m->directory, error);
    if (status != T4_E_BUSY)
        return status;
    error_set(error, status,
              "the data directory %s is in use by a server or another move",
              m->options.set.place.data_dir);
    return error_hint(error, "stop the server cleanly (SIGTERM)");
}

/* --- the command ------------------------------------------------------------------------- */

static struct size_text
moved_size(uint64_t bytes)
{
    struct size_text s = size_text(bytes);

    if (!for_people())
        snprintf(s.text, sizeof s.text, "%.1f MiB", (double)bytes / (1 << 20));
    return s;
}

static void
print_moved(const struct move *m, const struct move_result *r)
{
    const char *from = (const char *)m->from.data;

    if (r->was_done)
        printf("%s was moved to %s: nothing is left to do\n", from, m->to);
    else
        printf("moved %" PRIu64 " objects, %s, from %s to %s\n", r->objects,
               moved_size(r->bytes).text, from, m->to);
    printf("start the server with --object-store=%s\n", m->to);
    if (m->options.backends.place.object_store == NULL)
        printf("the folder %s/store is no longer used and can be deleted\n",
               m->options.set.place.data_dir);
    else
        printf("%s is no longer used; its objects can be deleted\n", from);
}

static void
print_plan(const struct move *m, const struct move_result *r)
{
    if (r->was_done)
        printf("%s was moved to %s\n", (const char *)m->from.data, m->to);
    else
        printf("would copy %" PRIu64 " objects, %s, from %s to %s; %" PRIu64
               " of them are already there\n",
               r->objects, moved_size(r->bytes).text, (const char *)m->from.data, m->to,
               r->there);
}

static void
print_taken_back(const struct move *m, const struct move_result *r)
{
    if (r->unmarked)
        printf("%s can be used again\n", (const char *)m->from.data);
    if (r->removed > 0)
        printf("%" PRIu64 " objects were removed from %s\n", r->removed, m->to);
    if (r->left > 0)
        printf("%" PRIu64 " objects were left at %s: they may not belong to this move\n",
               r->left, m->to);
}

static t4_status
move_between(struct move *m, struct object_store *source, struct object_store *target,
             struct error *error)
{
    struct move_options options = {
        .env = env_posix(),
        .source = source,
        .target = target,
        .timeout_ns = m->options.set.lead.timeout_ns,
        .action = m->flags->dry_run ? MOVE_DRY_RUN
                  : m->flags->abort ? MOVE_ABORT
                                    : MOVE_IT,
        .built_in = m->options.backends.place.object_store == NULL ? &m->directory.memory
                                                                   : nullptr,
        .say = progress_say,
    };
    struct move_result result = {0};
    t4_status status;

    progress_begin(
        "store move",
        m->flags->dry_run ? "nothing was changed"
        : m->flags->abort
            ? "run the same command again to resume"
            : "run the same command again to resume, or add --abort to undo the move",
        NULL);
    progress_show("comparing source and target");
    status = move_store(&options, &result, error);
    progress_end();
    if (m->flags->abort) {
        print_taken_back(m, &result);
    } else if (status == T4_OK && m->flags->dry_run) {
        print_plan(m, &result);
    } else if (status == T4_OK) {
        print_moved(m, &result);
        warn_of_outside_branches(m->v, find_outside_branches(target, options.timeout_ns),
                                 object_url(target));
    }
    if (status == T4_OK)
        PRINT_FACTS(
            TEXT_FACT("from", object_url(source)), TEXT_FACT("to", object_url(target)),
            BOOL_FACT("dry_run", m->flags->dry_run),
            BOOL_FACT("aborted", m->flags->abort),
            BOOL_FACT("already_moved", result.was_done),
            NUMBER_FACT("objects", result.objects), NUMBER_FACT("bytes", result.bytes),
            NUMBER_FACT("removed_objects", result.removed));
    return status;
}

static int
move_with_options(struct move *m)
{
    const struct backends_options *o = &m->options.backends;
    struct object_store *source = NULL, *target = NULL;
    struct error error = {0};
    t4_status status;

    m->to = given_copy_url(m->v, &m->options, o->place.object_store, m->to);
    status = given_second_store(m->v, &m->options, "to-plugin-option",
                                &m->flags->to_option, m->to, &m->target, &error);
    if (status == T4_OK)
        status = find_source(m, &error);
    if (status == T4_OK) /* a data directory may have named the source */
        status = seal_check_copy((const char *)m->from.data, m->to,
                                 m->options.set.standby.unsealed, &error);
    if (status != T4_OK)
        return complain(m->v, &error, EXIT_USAGE);
    status = hold_source(m, &error);
    if (status == T4_OK)
        status = open_store(m, (const char *)m->from.data, o->store_settings,
                            o->n_store_settings, &source, &error);
    if (status == T4_OK)
        status = given_store_refuse_fleet(source, &error);
    if (status == T4_OK)
        status = open_store(m, m->to, m->target.settings, m->target.n_settings, &target,
                            &error);
    if (status == T4_OK)
        status = move_between(m, source, target, &error);
    object_close(target);
    object_close(source);
    node_directory_release(&m->directory);
    return status == T4_OK ? EXIT_OK : complain(m->v, &error, EXIT_FAILED);
}

static void
print_moved_online(const struct invocation *v, const T4__V1__ReseedResponse *r)
{
    struct name_list outside = {0};
    bool has_tenants = false;

    printf("%s %s\n", r->is_stored ? "this server already uses" : "all servers now use",
           r->target);
    puts("make it their --object-store, and remove --next-object-store; only then delete "
         "the old store");
    if (r->detached > 0)
        printf("detached databases that have stayed in the old store: %" PRIu32 "\n",
               r->detached);
    for (size_t i = 0; i < r->n_databases; i++) {
        const T4__V1__ReseedDatabase *b = r->databases[i];

        has_tenants |= b->name[0] != '\0';
        name_list_add(&outside, b->name[0] == '\0' ? b->branch
                                                   : pool_printf(v->pool, "%s of %s",
                                                                 b->branch, b->name));
    }
    warn_of_outside_branches(
        v, outside, has_tenants ? "URL, which t4 database show prints" : r->target);
}

/* A server does the work, because it has the credentials and the keys of both stores. */
static int
ask_for_move(struct client_session *s)
{
    const struct move_flags *f = s->v->flags;
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    T4__V1__ReseedResponse *r = NULL;
    struct server_task task = {0};
    struct error error = {0};
    int code;

    for (size_t i = 0; i < s->v->n_settings; i++)
        command_warn(s->v, "--%s has no effect with --online",
                     s->v->setting[i].setting->name);
    s->v->client.database = s->v->client.branch = NULL;
    if (!client_session_connect(s))
        return s->status;
    q.step = f->abort ? STEP(ABORT_MOVE) : STEP(MOVE);
    q.to = (char *)(uintptr_t)f->to;
    progress_begin(
        "store move",
        "the server goes on; run the same command again to wait for it, or add --abort",
        NULL);
    progress_show("waiting for the server");
    server_task_follow(&task, s->v, s->client, "Move");
    code = client_ask(s->client, "/t4.v1.Store/Reseed", &q,
                      &t4__v1__reseed_response__descriptor, CLIENT_FOREVER, &r, &error);
    progress_end();
    server_task_free(&task);
    if (code != 0)
        return complain(s->v, &error, EXIT_FAILED);
    PRINT_FACTS(TEXT_FACT("to", r->target), BOOL_FACT("aborted", f->abort),
                BOOL_FACT("already_moved", r->is_stored),
                NUMBER_FACT("detached_databases", r->detached));
    if (f->abort)
        printf("the servers keep their store; the objects in %s can be deleted\n",
               r->target);
    else
        print_moved_online(s->v, r);
    client_free_answer(r);
    return EXIT_OK;
}

/* The lock records the URL, so s3://bucket/prefix/ and s3://bucket/prefix must match. */
static void
strip_slashes(char *url)
{
    const char *path = strstr(url, "://") + 3;

    for (char *end = url + strlen(url); end > path + 1 && end[-1] == '/';)
        *--end = '\0';
}

static int
move(struct invocation *v)
{
    const struct move_flags *f = v->flags;
    struct move m = {.v = v, .flags = f};
    struct error error = {0};
    char *to;
    int status;

    if (f->to == NULL || !backends_is_url(f->to))
        return misused(v,
                       "write --to=s3://bucket/prefix, gs://bucket/prefix, "
                       "az://account/container/prefix or file:///path",
                       f->to == NULL ? "--to is missing: the move needs a target"
                                     : "--to is not a URL of at most 1000 bytes");
    if (f->dry_run && f->abort)
        return misused(v, "remove one of them",
                       "--dry-run and --abort are mutually exclusive");
    if (f->dry_run && f->online)
        return misused(v, "remove one of them",
                       "--dry-run and --online are mutually exclusive");
    if (f->online && named_branch_header(v) != NULL)
        return misused(v, "it moves the whole store, with all branches",
                       "--online cannot take --branch");
    if (f->online)
        return client_session_run(v);
    if (client_flag_typed(v, "endpoints"))
        return misused(v, "add it, or name the store of a stopped server",
                       "--endpoints needs --online");
    warn_of_unused_format(v);
    warn_of_unused_connection(v);
    m.to = to = mem_strdup(f->to);
    strip_slashes(to);
    if (given_settings(v, m.to, &m.options, &error) != T4_OK) {
        status = complain(v, &error, EXIT_USAGE);
    } else {
        umask(077);
        status = move_with_options(&m);
    }
    run_options_free(&m.options);
    buffer_free(&m.from);
    mem_free(to);
    return status;
}

static const struct flag move_flags[] = {
    SHOWN_SETTING("data-dir", "DIR", "move the built-in store of this data directory"),
    SHOWN_SETTING("object-store", "URL", "move this store instead"),
    FLAG(move_flags, to, "to", TEXT, "URL",
         "the target: an empty bucket prefix or directory"),
    SWITCH(move_flags, online, "online",
           "move the store of running servers, which need --next-object-store"),
    SWITCH(move_flags, dry_run, "dry-run",
           "make the same checks, show what would be copied, and change nothing"),
    SWITCH(move_flags, abort, "abort", "undo an unfinished move"),
    FLAG(move_flags, to_option, "to-plugin-option", LIST, "PLUGIN.NAME=VALUE",
         "a plugin setting for the target, replacing all shared settings of that plugin; "
         "repeat the flag, or use commas in the variable",
         .variable = "T4_TO_PLUGIN_OPTION", .not_with = "online"),
    UNSEALED_FLAG,
    FLAGS_END,
};

static const struct command move_command = {
    .name = "move",
    .what = "move a store to another location",
    .usage = "--to=URL [--dry-run | --abort] [--FLAG=VALUE]...\n"
             "--online --to=URL [--endpoints=SERVER,...] [--abort]",
    .text = "To resume an interrupted move, run the same command again.\n",
    .flags = move_flags,
    .flags_bytes = sizeof(struct move_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | HAS_OWN_FORMS | GIVES_ADVICE,
    .unused = "database command-timeout next-*",
    .run = move,
    .ask = ask_for_move,
};

const struct command store_command = {
    .name = "store",
    .what = "move, repair or re-seed an object store, or list the keys that seal it",
    .subcommand =
        (const struct command *const[]){&move_command, &store_repair_command,
                                        &store_reseed_command, &store_keys_command, NULL},
};
