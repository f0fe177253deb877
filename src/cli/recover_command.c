/*
 * recover_command.c - t4 recover: shows or carries out a plan, or frees a lock.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <unistd.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/recover_command.h"
#include "cli/target.h"
#include "cli/words.h"
#include "log/leadership/recovery.h"
#include "plugin/object/fate.h"
#include "server/progress.h"
#include "server/run.h"

/* --- one store ---------------------------------------------------------------------- */

static void
wait_second(unsigned seconds_left)
{
    progress_show("checking that no leader is alive: %u s left", seconds_left);
    sleep(1);
}

static void
print_store(const struct target *t, const struct recovery *r)
{
    char time[WHEN_BYTES], when[WHEN_BYTES + 3] = "";

    if (r->last.index > 0)
        snprintf(when, sizeof when, " (%s)", when_format(r->last.time_ms, time));
    printf("database: %s\nmembers:", target_name(t, NULL));
    for (uint32_t i = 0; i < r->lock.n_members; i++)
        printf(" %" PRIx64, r->lock.member[i].id);
    printf("\nlast leader: %s\n", r->lock.address);
    printf("kept: everything up to revision %" PRId64 "%s\n", r->last.revision, when);
}

static void
print_alone(const struct target *t, const struct recovery *r)
{
    print_store(t, r);
    puts("also kept: every later write that a surviving member has\n"
         "may be lost: acknowledged writes that only the other members have\n"
         "the survivors continue after --member-wait, and revisions jump; start all of "
         "them now\n"
         "keep the others stopped: without the store, they could still elect a leader\n"
         "if no data directory survives, run t4 recover --accept-loss");
}

/* `data_dir` is the directory around a built-in store, or NULL. */
static void
print_loss(const struct target *t, const struct recovery *r, const char *data_dir)
{
    print_store(t, r);
    printf("lost: all later writes, if there were any\n"
           "revisions continue at %" PRId64 "; start the %s%s\n"
           "this cannot be undone\n",
           r->new_revision,
           data_dir != NULL ? "server on " : "servers with empty data directories",
           data_dir != NULL ? data_dir : "");
}

static void
print_outcome_json(const char *url, const struct recovery *r, bool is_alone)
{
    struct buffer json = {0};

    jw_object(&json, NULL);
    jw_text(&json, "store", url);
    jw_bool(&json, "needed", r->is_needed);
    jw_bool(&json, "alone", is_alone);
    jw_bool(&json, "loss_accepted", r->is_needed && !is_alone);
    jw_text(&json, "last_leader", r->lock.address);
    jw_number(&json, "kept_revision", r->last.revision);
    jw_unsigned(&json, "kept_time_ms", r->last.time_ms);
    jw_number(&json, "new_revision", r->new_revision);
    jw_object_end(&json);
    print_json(&json);
}

/* The log of an outside branch may be whole, although its inherited files are not. */
static bool
doubts_parent(struct object_store *store)
{
    struct parent_report r;

    return object_look_at_parent(store, NULL, &r, &(struct error){0}) == T4_OK &&
           r.fate > PARENT_KEEPS;
}

static int
recover_store(const struct invocation *v, const struct run_options *o,
              struct object_store *store)
{
    const struct lead_settings *set = &o->set.lead;
    const struct recover_flags *flags = v->flags;
    struct recovery_options options = {.env = env_posix(),
                                       .store = store,
                                       .timeout_ns = set->timeout_ns,
                                       .is_alone = flags->alone,
                                       .accept_loss = set->accept_loss,
                                       .gives_up_lost_end = !flags->alone,
                                       .above = flags->above_revision,
                                       .wait_second =
                                           set->take_over_now ? NULL : wait_second};
    struct error error = {0};
    struct node_directory_view view;
    struct target target;
    struct recovery r = {0};
    t4_status status;

    if (flags->alone && set->accept_loss)
        return misused(
            v, "use --alone if a data directory survives, and --accept-loss if none does",
            "--alone and --accept-loss exclude each other");
    progress_begin("recover", "run the same command again", NULL);
    progress_show("reading the log in the store");
    status = recovery_run(&options, &r, &error);
    if (r.meets_lost_archive && r.last.index > 0 && set->accept_loss &&
        (status = recovery_await_silence(&options, &error)) == T4_OK)
        status = store_pass_archive(&o->set, flags->tmp, &options, &r, &error);
    progress_end();
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    target = target_of_store(v, store, NULL);
    if (flags->alone && r.lock.n_members > 0)
        print_alone(&target, &r);
    else if (flags->alone && r.is_needed)
        puts("nothing was changed, because the lock has no members; run t4 recover "
             "without --alone");
    else if (r.is_needed)
        print_loss(&target, &r, directory_around_store(v, object_url(store), &view));
    else if (r.lock.rule == RULE_LOCAL && !r.lock.released)
        puts("the lock has no members; if its holder is lost, start one server with "
             "--take-over-now");
    else if (!doubts_parent(store))
        puts("nothing to recover: the store shows no sign of a lost write");
    if (output_is_json())
        print_outcome_json(object_url(store), &r, flags->alone);
    return EXIT_OK;
}

static int
retire_store(const struct invocation *v, const struct run_options *o,
             struct object_store *store)
{
    const struct recover_flags *f = v->flags;
    char to[LOCATION_BYTES], own[LOCATION_BYTES];
    struct error error = {0};

    if (!url_may_be_shown(f->replaced_by))
        return misused(v, "name the store that goes on", "--replaced-by is not a URL");
    url_address(f->replaced_by, false, to);
    url_address(object_url(store), false, own);
    if (reseed_lies_in(own, to))
        return misused(v, "name the store that goes on", "a store cannot replace itself");
    if (url_lacks_folder(env_posix(), f->replaced_by))
        return misused(v, "name the store that goes on", "%s does not exist", to);
    if (recovery_await_silence(
            &(struct recovery_options){
                env_posix(), store, o->set.lead.timeout_ns,
                .wait_second = o->set.lead.take_over_now ? nullptr : wait_second},
            &error) != T4_OK ||
        store_retire(env_posix(), store, to, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    if (!PRINT_FACTS(TEXT_FACT("store", own), TEXT_FACT("replaced_by", to)))
        printf("no server can use %s any more; its objects stay\n", own);
    return EXIT_OK;
}

static bool
accepts_loss(const struct invocation *v)
{
    const char *word = setting_word(v, "accept-loss");
    int64_t is_on;

    /* Reading the settings reports a wrong value. */
    return word != NULL && (!value_parse_bool(word, &is_on) || is_on);
}

static int
free_lock(const struct invocation *given)
{
    const struct recover_flags *f = given->flags;
    bool retires = f->replaced_by != NULL && accepts_loss(given);
    struct invocation v;

    if (given->n > 0 || f->data_dir.n > 1 || f->backup.n > 0 || f->keep != NULL ||
        f->to != NULL || f->apply != NULL || client_flag_typed(given, "endpoints"))
        return misused(given, "name it with --object-store, and nothing else",
                       "--alone and --accept-loss work on one store");
    v = given_with_setting(given, "data-dir",
                           f->data_dir.n > 0 ? f->data_dir.text[0] : NULL);
    v = given_with_setting(&v, "branch",
                           client_flag_typed(given, "branch") ? v.client.branch : NULL);
    return use_given_store(&v, false, retires ? retire_store : recover_store);
}

/* --- a plan ------------------------------------------------------------------------- */

static t4_status
find_kept(const struct inventory *i, const char *name, const struct found_copy **out,
          struct error *error)
{
    char address[LOCATION_BYTES];

    url_address(name, false, address);
    EACH_COPY (c, i) {
        if (strcmp(c->name, name) != 0 &&
            (c->endpoint == NULL || strcmp(c->endpoint, name) != 0) &&
            (c->kind == KIND_DIRECTORY || strcmp(c->address, address) != 0))
            continue;
        *out = c;
        EACH_DATABASE (d, c)
            if (d->has_state)
                return T4_OK;
        return error_set(error, T4_E_INVALID, "--keep: %s has no data that can be read",
                         c->name);
    }
    error_set(error, T4_E_INVALID, "--keep: %.*s is not among the copies",
              (int)strcspn(name, "?"), name);
    return error_hint(
        error, "name it as an argument too, and spell it as the list of copies does");
}

static int
run_step(struct invocation *v, const struct plan_step *s)
{
    const char **words = recover_step_words(v, s, true);
    char **argv;
    int n = 0, status;

    printf("Running: t4");
    for (const char **word = recover_step_words(v, s, false); *word != NULL; word++)
        printf(" %s", shell_word(v, *word));
    putchar('\n');
    fflush(stdout);
    for (n = 0; words[n] != NULL;)
        n++;
    argv = pool_alloc(v->pool, ((size_t)n + 2) * sizeof *argv);
    for (int k = 0; k < n; k++) /* a command wipes the secrets among its words */
        argv[k] = pool_printf(v->pool, "%s", words[k]);
    if (output_is_json())
        argv[n++] = pool_printf(v->pool, "--json");
    output_end();
    status = command_run(&program, n, argv, v->environment);
    output_begin(v);
    return status;
}

static int
apply(struct invocation *v, const struct recovery_plan *p, const char *id)
{
    size_t n = recover_count_runnable(p);
    struct error error = {0};

    if (accepts_loss(v) || named_branch(v) != NULL)
        return misused(v, "remove it from the variables and from the settings file",
                       "the setting %s would change what the plan's commands do",
                       accepts_loss(v) ? "accept-loss" : "branch");
    if (n == 0 || strcmp(id, p->id) != 0) {
        error_set(&error, T4_E_PRECONDITION,
                  "nothing was done, because %s is not the plan for these copies as they "
                  "are now",
                  id);
        error_hint(&error, "run the command without --apply, and read the new plan");
        return complain(v, &error, EXIT_FAILED);
    }
    for (size_t k = 0; k < n; k++)
        if (run_step(v, ((struct plan_step *const *)(const void *)p->steps.data)[k]) !=
            EXIT_OK) {
            error_set(&error, T4_E_IO,
                      "step %zu has failed or left a problem, so the plan ends here",
                      k + 1);
            error_hint(&error,
                       "run the command without --apply to see what is needed now");
            return complain(v, &error, EXIT_FAILED);
        }
    printf("\nDone.%s\n",
           n * sizeof(void *) < p->steps.len ? " The other steps are yours:" : "");
    recover_print_steps(v, p, n);
    return EXIT_OK;
}

static int
show(const struct invocation *v, const struct recovery_plan *p)
{
    struct buffer json = {0};

    if (!output_is_json()) {
        recover_print(v, p);
        return EXIT_OK;
    }
    jw_object(&json, NULL);
    recover_write_json(v, p, &json);
    jw_object_end(&json);
    print_json(&json);
    return EXIT_OK;
}

static int
look(struct invocation *v)
{
    const struct recover_flags *f = v->flags;
    struct gathering g = {.v = v};
    struct recovery_plan plan = {.inventory = &g.inventory, .to = f->to};
    const struct found_copy *keep = NULL;
    struct error error = {0};
    int status;

    if (f->to != NULL && !backends_is_url(f->to))
        return misused(v, "write --to=s3://bucket/prefix, for example",
                       "--to is not a URL of at most 1000 bytes");
    progress_begin("recover", "nothing was changed", NULL);
    status = recover_gather(&g);
    if (status == EXIT_OK && f->keep != NULL &&
        find_kept(&g.inventory, f->keep, &keep, &error) != T4_OK)
        status = complain(v, &error, EXIT_USAGE);
    if (status == EXIT_OK)
        plan_make(&plan, keep);
    progress_end();
    if (status == EXIT_OK)
        status = f->apply != NULL ? apply(v, &plan, f->apply) : show(v, &plan);
    plan_discard(&plan);
    recover_gather_free(&g);
    return status;
}

/* A server's settings may still have the flag from one start, and must not make a look destroy data. */
static int
run(struct invocation *v)
{
    const struct recover_flags *f = v->flags;
    bool is_meant = flag_typed(v, "accept-loss") || flag_typed(v, "object-store");

    if (f->alone || (accepts_loss(v) && is_meant))
        return free_lock(v);
    if (accepts_loss(v))
        command_warn(
            v, "ignoring the setting accept-loss; to give up writes, type --accept-loss");
    return look(v);
}

static const struct flag recover_flags[] = {
    SHOWN_SETTING("object-store", "URL", "a store, like an argument"),
    FLAG(recover_flags, data_dir, "data-dir", LIST, "DIR",
         "a data directory, like an argument"),
    FLAG(recover_flags, backup, "backup", LIST, "URL",
         "a copy that t4 restore --into has made; repeat it for each"),
    FLAG(recover_flags, keep, "keep", NAME, "COPY",
         "go on with this copy's history, and give up the others"),
    FLAG(recover_flags, to, "to", TEXT, "URL",
         "an empty prefix, if the plan needs a new store"),
    FLAG(recover_flags, apply, "apply", NAME, "PLAN",
         "carry out the commands of this plan, unless something has changed"),
    SWITCH(recover_flags, alone, "alone",
           "let the survivors continue without a majority, or with damaged logs"),
    SHOWN_SETTING("accept-loss", NULL, "give up the writes that the store lacks"),
    FLAG(recover_flags, above_revision, "above-revision", NUMBER, "REVISION",
         "continue above this revision, even if the store shows no loss",
         .valid = "1 to 1000000000000000000", .only_with = "accept-loss"),
    FLAG(recover_flags, replaced_by, "replaced-by", TEXT, "URL",
         "give up the whole store, because this one goes on instead",
         .only_with = "accept-loss"),
    SHOWN_SETTING("take-over-now", NULL,
                  "skip the 75-second check that no leader is alive"),
    SHOWN_SETTING("standby-of", "URL",
                  "the other site's store, if its URL has parameters"),
    SHOWN_SETTING("standby-plugin-option", "PLUGIN.NAME=VALUE",
                  "a setting for that store"),
    SHOWN_SETTING("database-key-dir", "DIR", "the seal keys of a fleet's databases"),
    FLAG(recover_flags, tmp, "tmp", PATH, "DIR", "directory for temporary files",
         .default_text = "/tmp", .variable = "TMPDIR"),
    FLAGS_END,
};

const struct command recover_command = {
    .name = "recover",
    .what =
        "after any loss: show what is left, what each way out costs, and what to type",
    .usage =
        "[COPY]... [--endpoints=SERVER,...] [--keep=COPY] [--to=URL] [--apply=PLAN]\n"
        "--object-store=URL --alone | --accept-loss [--FLAG=VALUE]...",
    .text =
        "A COPY is a store's URL, a data directory, a fleet's backup or a snapshot. Name "
        "all\n"
        "that you have. Without --apply, --alone or --accept-loss, nothing is changed.\n",
    .flags = recover_flags,
    .flags_bytes = sizeof(struct recover_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | HAS_OWN_FORMS | GIVES_ADVICE,
    .settings = "storage-engine",
    .most = COPIES_MAX,
    .run = run,
};
