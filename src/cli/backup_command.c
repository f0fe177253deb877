/*
 * backup_command.c - t4 backup.  tools/backup does the work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/env/when.h"
#include "base/memory.h"
#include "base/units.h"
#include "cli/answer_table.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/target.h"
#include "cli/words.h"
#include "fleet/catalog/catalog.h"
#include "fleet/catalog/message.h"
#include "pb/t4pb/database.pb-c.h"
#include "plugin/object/seal.h"
#include "server/progress.h"
#include "server/run.h"
#include "tools/backup/backup.h"

#define CALL_NS (10 * MINUTE)
#define LINE_EVERY_NS (10 * SECOND)

struct backup_flags {
    const char *only, *as, *tmp;
    int64_t number, above_revision;
    bool full, dry_run;
    struct text_list options;
};

enum backup_action { SAVE, LIST, VERIFY, RESTORE };

struct backup_job {
    struct invocation *v;
    const struct backup_flags *flags;
    struct client_session *session;
    struct run_options settings;
    struct backup_options options;
    const char *served_url; /* the fleet's, as its servers write it */
    struct backup_one one;
    const char *new_id; /* of the database that the servers have attached */
    uint64_t told_ns;
    bool has_heading;
    struct cells table;
};

/* --- output ------------------------------------------------------------------------- */

static void
show_counts(void *job, const struct backup_progress *p)
{
    struct backup_job *j = job;
    char text[128];

    snprintf(text, sizeof text,
             "%" PRIu64 " of %" PRIu64 " databases, %" PRIu64 " objects", p->done, p->all,
             p->objects);
    progress_show("%s, %s", text, size_text(p->bytes).text);
    if (posix_now_ns() < j->told_ns + LINE_EVERY_NS)
        return;
    j->told_ns = posix_now_ns();
    if (!isatty(STDERR_FILENO))
        fprintf(stderr, "t4 %s: %s, %.1f MB\n", j->v->name, text, (double)p->bytes / 1e6);
}

static void
tell_problem(void *job, const char *database, const struct error *what)
{
    const struct backup_job *j = job;
    struct error e = *what;

    if (database != NULL)
        error_wrap(&e, "%s", database);
    progress_hold(true);
    if (what->status == T4_OK)
        command_warn(j->v, "%s", e.message);
    else
        complain(j->v, &e, EXIT_FAILED);
    progress_hold(false);
}

static void
print_saved_database(struct cells *table, const struct backup_entry *e)
{
    const char *note = e->is_dropped ? " (dropped)" : "";

    if (for_people()) {
        cells_add(table, "%s%s", e->name, note);
        cells_add(table, "%016" PRIx64, e->id);
        cells_add(table, "%" PRId64, e->revision);
        cells_add(table, "%" PRIu64, e->branches);
        cells_add(table, "%" PRIu64, e->saved_in);
    } else if (!PRINT_FACTS(TEXT_FACT("name", e->name), ID_FACT("id", e->id),
                            NUMBER_FACT("revision", e->revision),
                            NUMBER_FACT("branches", e->branches),
                            NUMBER_FACT("saved_in", e->saved_in),
                            BOOL_FACT("dropped", e->is_dropped))) {
        printf("%016" PRIx64 "  %16" PRId64 "  %8" PRIu64 "  %8" PRIu64 "  %s%s\n", e->id,
               e->revision, e->branches, e->saved_in, e->name, note);
    }
}

static void
print_databases(void *job, const struct backup_index *x)
{
    struct backup_job *j = job;

    if (for_pipes())
        printf("%-16s  %16s  %8s  %8s  NAME\n", "ID", "REVISION", "BRANCHES", "SAVED IN");
    for (const struct backup_entry *e = x->at + 1; e < x->at + x->n; e++)
        print_saved_database(&j->table, e);
    if (for_people())
        cells_print_columns(&j->table, (const char *[]){"NAME", "ID", "REVISION",
                                                        "BRANCHES", "SAVED IN", NULL});
}

static void
print_backup(void *job, const struct backup_index *x)
{
    struct backup_job *j = job;
    char time[WHEN_BYTES];
    size_t failed = 0;

    if (!j->has_heading && for_pipes())
        puts("NUMBER  DATABASES  FAILED  BEGAN");
    j->has_heading = true;
    for (size_t i = 0; i < x->n; i++)
        failed += x->at[i].saved_in != x->number && !x->at[i].is_dropped;
    if (for_people()) {
        cells_add(&j->table, "%" PRIu64, x->number);
        cells_add(&j->table, "%zu", x->n - 1);
        cells_add(&j->table, "%zu", failed);
        cells_add(&j->table, "%s", when_format(x->time_ms, time));
    } else if (!PRINT_FACTS(
                   NUMBER_FACT("number", x->number), NUMBER_FACT("databases", x->n - 1),
                   NUMBER_FACT("failed", failed), NUMBER_FACT("time_ms", x->time_ms))) {
        printf("%6" PRIu64 "  %9zu  %6zu  %s\n", x->number, x->n - 1, failed,
               when_format(x->time_ms, time));
    }
}

/* The ids keep both commands away from any database that gets the name later. */
static const char *
format_undo(const struct backup_job *j)
{
    const struct backup_one *one = &j->one;
    const char *flags = target_flags_without_branch(&(struct target){.v = j->v});

    if (one->dropped.id == 0 || one->dropped.is_damaged || one->is_dry_run)
        return NULL;
    return pool_printf(
        j->v->pool,
        "t4 database drop %s --id=%s%s && t4 database undrop %s --id=%016" PRIx64 "%s",
        one->name, j->new_id, flags, one->name, one->dropped.id, flags);
}

static void
print_plan(const struct backup_one *one)
{
    if (one->as != NULL)
        printf("It would create the independent database %s from revision %" PRId64
               " of %s\n",
               one->as, one->saved_revision, one->name);
    else
        printf("It would restore %s as it was at revision %" PRId64
               ", with its branches\n",
               one->name, one->saved_revision);
    if (one->dropped.id != 0)
        printf("It would drop the live database %s with the id %016" PRIx64
               "; --as=NAME leaves that one alone\n",
               one->name, one->dropped.id);
    puts("Nothing was changed");
}

static void
print_one(const struct backup_job *j, const struct backup_result *r)
{
    const struct backup_one *one = &j->one;
    char time[WHEN_BYTES];

    if (one->was_restored) {
        printf("Database %s was already restored from this backup, and stays as it is\n",
               one->as);
        return;
    }
    if (one->is_dry_run) {
        print_plan(one);
        return;
    }
    printf("Revisions continue above %" PRId64 "\n", r->revision);
    if (one->as != NULL)
        printf("Database %s is an independent copy of revision %" PRId64 " of %s\n",
               one->as, one->saved_revision, one->name);
    if (one->dropped.id == 0)
        return;
    printf("Dropped the live database %s with the id %016" PRIx64 "%s%s\n", one->name,
           one->dropped.id, one->dropped.until_ms != 0 ? ", which is kept until " : "",
           one->dropped.until_ms != 0 ? when_format(one->dropped.until_ms, time) : "");
    if (one->dropped.is_damaged)
        puts("It was damaged or not closed cleanly, so t4 database undrop may not bring "
             "it back");
    else
        printf("To undo this: %s\n", format_undo(j));
}

static int
print_outcome(const struct backup_job *j, enum backup_action action,
              const struct backup_result *r)
{
    const struct backup_progress *n = &r->counts;
    const char *const done[] = {[SAVE] = n->failed > 0 ? "saved only in part" : "saved",
                                [VERIFY] = n->failed > 0 ? "is not intact" : "is intact",
                                [RESTORE] = j->one.is_dry_run ? "can be restored"
                                            : n->failed > 0   ? "restored in part"
                                                              : "restored"};
    const char *dropped_id =
        j->one.dropped.id == 0
            ? NULL
            : pool_printf(j->v->pool, "%016" PRIx64, j->one.dropped.id);
    char time[WHEN_BYTES];

    if (action != LIST) {
        PRINT_FACTS(
            NUMBER_FACT("number", r->number), NUMBER_FACT("time_ms", r->time_ms),
            NUMBER_FACT("databases", n->all), NUMBER_FACT("unchanged", n->unchanged),
            NUMBER_FACT("failed", n->failed), NUMBER_FACT("objects", n->objects),
            NUMBER_FACT("bytes", n->bytes), NUMBER_FACT("store_requests", r->requests),
            NUMBER_FACT("above_revision", r->revision), TEXT_FACT("id", j->new_id),
            TEXT_FACT("dropped_id", dropped_id), TEXT_FACT("undo", format_undo(j)));
        printf("Backup %" PRIu64 " of %s %s\ndatabases: %" PRIu64, r->number,
               when_format(r->time_ms, time), done[action], n->all);
        if (action == SAVE)
            printf(", unchanged: %" PRIu64, n->unchanged);
        printf(", failed: %" PRIu64 ", objects: %" PRIu64
               ", %s: %s, store requests: %" PRIu64 "\n",
               n->failed, n->objects, for_people() ? "size" : "bytes",
               size_or_number(n->bytes, "").text, r->requests);
    }
    if (action == VERIFY && n->failed > 0)
        puts("Later backups share its objects; t4 backup save --full makes one that does "
             "not");
    if (j->flags->only != NULL)
        print_one(j, r);
    else if (action == RESTORE)
        printf("Revisions continue above %" PRId64 "\nStart the servers with this "
               "--object-store and empty data directories\n",
               r->revision);
    if (j->one.refusal.status != T4_OK)
        return complain(j->v, &j->one.refusal, EXIT_FAILED);
    return n->failed > 0 && action != RESTORE ? EXIT_FAILED : EXIT_OK;
}

/* --- the servers -------------------------------------------------------------------- */

static t4_status
ask_fleet(struct backup_job *j, const char *method, const void *request,
          const ProtobufCMessageDescriptor *type, void *response, struct error *error)
{
    struct client_session *s = j->session;

    if (s->client == NULL &&
        endpoints_connect(s->v, s->queue, &s->client, error) != T4_OK)
        return error->status;
    if (!flag_given(s->v, "command-timeout"))
        s->v->client.command_timeout_ns = (int64_t)CALL_NS;
    return client_session_call(s, s->client, method, request, type, response, error) == 0
               ? T4_OK
               : error->status;
}

static t4_status
flush_fleet(struct backup_job *j, struct error *error)
{
    T4__V1__DatabaseFlushRequest request = T4__V1__DATABASE_FLUSH_REQUEST__INIT;
    T4__V1__DatabaseFlushResponse *r;

    if (ask_fleet(j, "/t4.v1.Database/Flush", &request,
                  &t4__v1__database_flush_response__descriptor, &r, error) != T4_OK)
        return error_wrap(error, "cannot have the servers upload their writes");
    j->options.is_flushed = r->warning[0] == '\0';
    if (!j->options.is_flushed)
        command_warn(j->v, "%s", r->warning);
    j->served_url = pool_printf(j->v->pool, "%s", r->url);
    client_free_answer(r);
    return T4_OK;
}

/* The job may have no right to write to the bucket, so the servers keep the record. */
static void
report_saved(struct backup_job *j)
{
    T4__V1__DatabaseFlushRequest request = T4__V1__DATABASE_FLUSH_REQUEST__INIT;
    struct error error = {0};
    void *response;

    request.saved = true;
    if (ask_fleet(j, "/t4.v1.Database/Flush", &request,
                  &t4__v1__database_flush_response__descriptor, &response,
                  &error) == T4_OK)
        client_free_answer(response);
    else
        command_warn(j->v, "the servers have not recorded this backup: %s",
                     error.message);
}

/* This needs root, as the last step does. */
static t4_status
find_fleet(struct backup_job *j, struct error *error)
{
    T4__V1__DatabaseSummaryRequest request = T4__V1__DATABASE_SUMMARY_REQUEST__INIT;
    T4__V1__DatabaseSummaryResponse *r;

    if (ask_fleet(j, "/t4.v1.Database/Summary", &request,
                  &t4__v1__database_summary_response__descriptor, &r, error) != T4_OK)
        return error->status;
    j->served_url = pool_printf(j->v->pool, "%s", r->url);
    client_free_answer(r);
    return T4_OK;
}

static t4_status
attach_restored(void *job, const struct record *r, struct error *error)
{
    struct backup_job *j = job;
    T4__V1__DatabaseAttachRequest request = T4__V1__DATABASE_ATTACH_REQUEST__INIT;
    T4__V1__DatabaseResponse *response;
    struct owned *memory;
    void *root = owned_new(1, &memory);
    t4_status status;

    request.database =
        message_from_json(&t4__v1__database_info__descriptor, r->json, memory);
    request.dry_run = j->one.is_dry_run;
    request.url = request.dry_run ? mem_strdup("") : catalog_url_of(j->served_url, r);
    request.replace = j->flags->as == NULL;
    status = ask_fleet(j, "/t4.v1.Database/Attach", &request,
                       &t4__v1__database_response__descriptor, &response, error);
    if (status == T4_OK) {
        if (response->database != NULL)
            j->new_id = pool_printf(j->v->pool, "%s", response->database->id);
        client_free_answer(response);
    }
    mem_free(request.url);
    owned_free(root);
    return status;
}

/* --- the stores --------------------------------------------------------------------- */

/* Keys imply seal+, as for a server.  Here they are meant for both stores. */
static const char *
with_seal(const struct backup_job *j, const char *url)
{
    const struct backends_options *o = &j->settings.backends;

    for (size_t i = 0; i < o->n_store_settings && !seal_covers(url); i++)
        if (name_matches("seal.key*", o->store_settings[i].name))
            return pool_printf(j->v->pool, "seal+%s", url);
    return url;
}

static t4_status
read_store_flags(struct backup_job *j, struct error *error)
{
    const char *url = j->v->word[0];
    t4_status status;

    if (!backends_is_url(url)) {
        error_set(error, T4_E_INVALID, "the backup's place is not a URL");
        return error_hint(error, "write it as s3://bucket/prefix or file:///path");
    }
    /* Only a server may know which of these plugins its fleet uses. */
    status = given_settings(j->v, pool_printf(j->v->pool, "seal+s3+gs+az+file+%s", url),
                            &j->settings, error);
    j->options = (struct backup_options){
        .set = &j->settings.set,
        .url = with_seal(j, url),
        .fleet_objects = backends_object_options(&j->settings.backends),
        .tmp = j->flags->tmp,
        .number = (uint64_t)j->flags->number,
        .is_full = j->flags->full,
        .accepts_loss = j->settings.set.lead.accept_loss,
        .above_revision = j->flags->above_revision,
        .progress = show_counts,
        .tell = tell_problem,
        .arg = j};
    return status != T4_OK
               ? status
               : given_second_store(j->v, &j->settings, "backup-plugin-option",
                                    &j->flags->options, j->options.url,
                                    &j->options.objects, error);
}

static t4_status
choose_fleet(struct backup_job *j, enum backup_action action, struct error *error)
{
    const char *url = j->settings.backends.place.object_store;
    bool names_servers =
        client_flag_typed(j->v, "endpoints") || endpoints_are_named(j->v->environment);

    if (action == SAVE && (url == NULL || names_servers) &&
        flush_fleet(j, error) != T4_OK) {
        if (url == NULL)
            return error->status;
        command_warn(j->v, "%s; asking them through the bucket", error->message);
    }
    if (j->flags->only != NULL && find_fleet(j, error) != T4_OK)
        return error->status;
    if (url == NULL && (url = j->served_url) == NULL) {
        error_set(error, T4_E_INVALID, "the target is missing");
        return error_hint(
            error,
            "give --object-store an empty prefix, or restore one database with --only");
    }
    j->options.fleet_url = with_seal(j, url);
    if (given_check_copy(
            j->v, &j->settings, action == SAVE ? j->options.fleet_url : j->options.url,
            action == SAVE ? j->options.url : j->options.fleet_url, error) != T4_OK)
        return error->status;
    if (j->flags->options.n > 0 || !stores_overlap(url, j->options.url))
        return T4_OK;
    error_set(
        error, T4_E_INVALID,
        "the backup and the fleet are in the same place, or one is inside the other");
    return error_hint(error, "keep backups in another bucket");
}

/* --object-store may name another fleet than the endpoints. */
static bool
saves_served(const struct backup_job *j)
{
    return j->served_url != NULL && stores_overlap(j->served_url, j->options.fleet_url);
}

static t4_status
perform(struct backup_job *j, struct backup *b, enum backup_action action,
        struct error *error)
{
    const char *only = j->flags->only;
    t4_status status;

    if (action == LIST)
        return backup_list(b, j->flags->number > 0 ? print_databases : print_backup,
                           error);
    j->one = (struct backup_one){only, j->flags->as, j->flags->dry_run,
                                 .attach = attach_restored};
    progress_begin(j->v->name,
                   action == VERIFY || j->flags->dry_run
                       ? "nothing was changed"
                       : "run the same command again to continue",
                   NULL);
    status = action == SAVE     ? backup_save(b, error)
             : action == VERIFY ? backup_verify(b, error)
             : only != NULL     ? backup_restore_one(b, &j->one, error)
                                : backup_restore(b, error);
    progress_end();
    return status;
}

static int
run_action(struct invocation *v, struct client_session *s, enum backup_action action)
{
    struct backup_job j = {
        .v = v, .flags = v->flags, .session = s, .told_ns = posix_now_ns()};
    struct backup_result result = {0};
    struct error error = {0};
    struct backup *b;
    t4_status status = read_store_flags(&j, &error);
    int failure = status == T4_OK ? EXIT_FAILED : EXIT_USAGE;

    umask(077);
    if (status == T4_OK && s != NULL)
        status = choose_fleet(&j, action, &error);
    if (status == T4_OK) {
        j.options.is_flushed = j.options.is_flushed && saves_served(&j);
        if ((status = backup_open(&j.options, &b, &error)) == T4_OK)
            status = perform(&j, b, action, &error);
        backup_close(b, &result);
    }
    if (status == T4_OK && action == SAVE && result.counts.failed == 0 &&
        saves_served(&j))
        report_saved(&j);
    if (j.table.text.len > 0)
        cells_print_columns(
            &j.table, (const char *[]){"NUMBER", "DATABASES", "FAILED", "BEGAN", NULL});
    run_options_free(&j.settings);
    return status == T4_OK ? print_outcome(&j, action, &result)
                           : complain(v, &error, failure);
}

static int
save(struct client_session *s)
{
    return run_action(s->v, s, SAVE);
}

static int
list(struct invocation *v)
{
    return run_action(v, NULL, LIST);
}

static int
verify(struct invocation *v)
{
    return run_action(v, NULL, VERIFY);
}

static int
restore(struct client_session *s)
{
    const struct backup_flags *f = s->v->flags;

    /* A warning would let the whole fleet be restored. */
    if (f->only == NULL && (f->as != NULL || f->dry_run))
        return misused(
            s->v, "name the database with --only; t4 backup verify checks a whole backup",
            "--%s is for the restore of one database", f->as != NULL ? "as" : "dry-run");
    return run_action(s->v, s, RESTORE);
}

/* clang-format off */
#define WHICH(help) FLAG(backup_flags, number, "number", NUMBER, "N", help, .valid = "1 to 9999999999")
#define OPTIONS FLAG(backup_flags, options, "backup-plugin-option", LIST, "PLUGIN.NAME=VALUE", \
                     "a setting for the backup's store; that plugin then gets none of the fleet's", \
                     .variable = "T4_BACKUP_PLUGIN_OPTION")
#define KEYS SHOWN_SETTING("database-key-dir", "DIR", "the seal keys of the fleet's databases")
#define TMP FLAG(backup_flags, tmp, "tmp", PATH, "DIR", "directory for temporary files", .default_text = "/tmp", .variable = "TMPDIR")

static const struct flag save_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the fleet's store; default: ask its servers"),
    SWITCH(backup_flags, full, "full", "copy everything again, and share nothing with earlier backups"),
    SHOWN_SETTING("accept-loss", NULL, "save what the bucket has, even if a leader has not uploaded its newest writes"),
    KEYS, OPTIONS, TMP, FLAGS_END};
static const struct flag list_flags[] = {WHICH("list the databases of this backup"), OPTIONS, FLAGS_END};
static const struct flag verify_flags[] = {WHICH("this backup; default: the newest"), KEYS, OPTIONS, FLAGS_END};
static const struct flag restore_flags[] = {
    SHOWN_SETTING("object-store", "URL", "an empty prefix for the fleet"),
    FLAG(backup_flags, only, "only", NAME, "NAME", "restore this database into the running fleet, in place of the live one"),
    FLAG(backup_flags, as, "as", NAME, "NAME", "with --only: make an independent database with this name, and leave the live one alone"),
    SWITCH(backup_flags, dry_run, "dry-run", "with --only: check the backup, say what would happen, and change nothing"),
    WHICH("this backup; default: the newest"),
    FLAG(backup_flags, above_revision, "above-revision", NUMBER, "REVISION",
         "continue above this revision too; the backup may then be read-only", .valid = "1 to 1000000000000000000"),
    SHOWN_SETTING("accept-loss", NULL, "go on without the databases that cannot be restored"),
    UNSEALED_FLAG,
    KEYS, OPTIONS, TMP, FLAGS_END};

#define SUBCOMMAND(word, what_, ...) \
    &(const struct command){.name = #word, .what = what_, .usage = "[--FLAG=VALUE]... URL", .least = 1, .most = 1, \
                            .flags = word##_flags, .flags_bytes = sizeof(struct backup_flags), __VA_ARGS__}
#define WITH_SERVERS .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | HAS_OWN_FORMS | GIVES_ADVICE, .unused = "database branch* data-dir"
#define ALONE .takes = TAKES_SETTINGS | GIVES_ADVICE, .unused = "object-store branch* data-dir"

const struct command backup_command = {
    .name = "backup",
    .what = "back up a whole fleet, and restore it or one of its databases",
    .text = "For a single database, use t4 snapshot save.\n",
    .subcommand = (const struct command *const[]){
        SUBCOMMAND(save, "copy what is new in the catalog and in every database", WITH_SERVERS, .ask = save),
        SUBCOMMAND(list, "list the backups, or the databases of one", ALONE, .run = list),
        SUBCOMMAND(verify, "read and check everything that a restore needs", ALONE, .run = verify),
        SUBCOMMAND(restore, "bring the fleet back, or one database", WITH_SERVERS, .ask = restore),
        NULL},
};
/* clang-format on */
