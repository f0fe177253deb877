/*
 * standby_command.c - t4 standby status, switchover, promote and rejoin.
 *
 * Threads: the main thread, and a fleet's workers in the callbacks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/stat.h>

#include "base/hints.h"
#include "base/memory.h"
#include "base/report.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/outside_notes.h"
#include "plugin/object/seal.h"
#include "recover/promotion/promotion.h"
#include "server/fleet_start.h"
#include "server/progress.h"
#include "server/role.h"
#include "server/run.h"
#include "server/site_tenants.h"
#include "sites/standby/standby.h"

struct standby_flags {
    bool json, abort, force, no_fence, accept_loss;
    int64_t timeout_ns;
    const char *save_to, *to;
    struct text_list data_dir;
};

struct site_job {
    const struct invocation *v;
    const struct standby_flags *flags;
    struct run_options options;
    struct sites sites;
    struct site_object site; /* of --object-store */
    _Atomic uint64_t n_files, n_problems;
    struct error error;
};

static void
show_site_wait(void *, const char *what)
{
    progress_show("waiting: %s", what);
}

static t4_status
read_role(struct site_job *j, struct object_store *store, struct site_object *out)
{
    return role_read(&j->sites, store, out, &j->error);
}

static t4_status
need_other(struct site_job *j)
{
    return role_reach_other(&j->options, &j->site, &j->sites.other, &j->error);
}

static t4_status
need_pair(struct site_job *j)
{
    if (j->site.counter > 0)
        return T4_OK;
    error_set(&j->error, T4_E_INVALID, "the store %s is not a standby",
              object_url(j->sites.own));
    return error_hint(&j->error, "use the --object-store of the standby's servers");
}

/* Messages name a fleet by its catalog, which must never change its role alone. */
static t4_status
enter_if_fleet(struct site_job *j)
{
    const char *last = strrchr(object_url(j->sites.own), '/') + 1;
    t4_status status;
    bool is_fleet = false;

    if (strncmp(last, FLEET_CATALOG, strlen(FLEET_CATALOG)) == 0 &&
        strcspn(last, "?") == strlen(FLEET_CATALOG))
        j->sites.each_tenant = site_each_tenant; /* it finds none in a single database */
    status = fleet_find_prefix(j->sites.own, j->sites.timeout_ns, &is_fleet, &j->error);
    if (!is_fleet)
        return status;
    role_close_sites(&j->sites);
    run_options_enter_fleet(&j->options);
    return role_open_sites(&j->options, &j->sites, &j->error);
}

static t4_status
print_new_role(struct site_job *j)
{
    if (read_role(j, j->sites.own, &j->site) != T4_OK)
        return error_wrap(&j->error,
                          "the command has succeeded, but cannot read the new role");
    PRINT_FACTS(TEXT_FACT("store", object_url(j->sites.own)),
                TEXT_FACT("role", site_role_name(j->site.role)),
                TEXT_FACT("other", j->site.other),
                BOOL_FACT("must_fence", j->site.must_fence));
    return T4_OK;
}

static int
with_site(struct invocation *v, t4_status (*work)(struct site_job *j))
{
    struct site_job j = {.v = v, .flags = v->flags};
    t4_status status = given_settings(v, j.flags->to, &j.options, &j.error);
    int failure = EXIT_USAGE;

    if (status == T4_OK && j.options.backends.place.object_store == NULL) {
        error_set(&j.error, T4_E_INVALID, "--object-store is missing");
        status = error_hint(&j.error, "t4 status shows the store of a running server");
    }
    if (status == T4_OK) {
        failure = EXIT_FAILED;
        umask(077);
        status = role_open_sites(&j.options, &j.sites, &j.error);
    }
    if (status == T4_OK)
        status = enter_if_fleet(&j);
    j.sites.waiting = show_site_wait;
    if (status == T4_OK)
        status = read_role(&j, j.sites.own, &j.site);
    if (status == T4_OK)
        status = work(&j);
    if (status == T4_OK && output_is_json() && (v->command->takes & GIVES_ADVICE) != 0)
        status = print_new_role(&j);
    role_close_sites(&j.sites);
    run_options_free(&j.options);
    return status == T4_OK ? EXIT_OK : complain(v, &j.error, failure);
}

static void
print_facts(struct report *r)
{
    output_report(r);
    fflush(stdout);
    report_free(r);
}

/* --- status ------------------------------------------------------------------------- */

static void
report_copy(const struct site_job *j, struct report *r, const char *loss)
{
    const struct sites *s = &j->sites;
    struct standby_report copy;
    char text[256];

    if (standby_read_report(s->env, s->own, s->timeout_ns, &copy, &(struct error){0}) !=
        T4_OK) {
        report_text(r, NULL, loss, "all writes that were not copied; the lag is unknown");
        return;
    }
    report_text(r, "copier", "copied by", copy.holder != 0 ? copy.name : "none");
    report_bool(r, "complete", "first copy complete", copy.is_complete);
    report_i64(r, "revision", "copied revision", copy.revision);
    report_u64(r, "lag_ms", NULL, copy.lag_ms);
    if (copy.problem[0] != '\0')
        report_text(r, "problem", "problem", copy.problem);
    snprintf(text, sizeof text, "the writes of the last %.1f s at most%s",
             (double)copy.lag_ms / 1000,
             copy.uploads_later ? ", and those that the primary had not uploaded by then"
                                : "");
    report_text(r, NULL, loss,
                copy.is_complete ? text : "whatever the first copy still lacks");
}

static const char *
next_step(const struct site_object *site)
{
    switch (site->role) {
    case SITE_ASKED:
    case SITE_TAKING:
        return "a switchover to this site has begun; repeat it, or add --abort";
    case SITE_YIELDING:
        return "a switchover to the other site has begun; repeat it there, or add "
               "--abort";
    case SITE_OPENING:
        return "this site is becoming the primary; start a server, or repeat the command";
    case SITE_FENCED: return "the other site was promoted; " RECOVER_HINT;
    default:
        return site->must_fence ? "the old primary has not been told of the promotion, "
                                  "and may accept writes; keep clients away from it; if "
                                  "it will never return, " RECOVER_HINT
                                : NULL;
    }
}

static t4_status
print_site(struct site_job *j)
{
    struct report r = {0};

    if (j->site.counter == 0) {
        struct objectlog *root = sites_handle(&j->sites, j->sites.own);
        t4_status status = objectlog_look_at_lock(root, &j->error);

        objectlog_close(root);
        if (status == T4_E_NOTFOUND)
            error_set(&j->error, status, "there is no database in %s",
                      object_url(j->sites.own));
        if (status != T4_OK)
            return status;
    }
    report_text(&r, "store", "store", object_url(j->sites.own));
    report_text(&r, "role", "role", site_role_name(j->site.role));
    if (j->site.counter > 0)
        report_text(&r, "other", "other site", j->site.other);
    if (site_follows(&j->site))
        report_copy(j, &r, "a disaster would lose");
    report_bool(&r, "must_fence", NULL, j->site.must_fence);
    if (next_step(&j->site) != NULL)
        report_text(&r, "attention", "attention", next_step(&j->site));
    print_facts(&r);
    return T4_OK;
}

/* --- switchover --------------------------------------------------------------------- */

/* The commands change only the stores, and the servers notice that a little later. */
static void
advise_clients(const struct site_job *j)
{
    if (for_people())
        puts("point clients at this site; its servers need a few seconds to accept "
             "writes");
    warn_of_outside_branches(j->v,
                             find_outside_branches(j->sites.own, j->sites.timeout_ns),
                             object_url(j->sites.own));
}

static t4_status
switch_over(struct site_job *j)
{
    const char *own = object_url(j->sites.own);
    t4_status status = need_pair(j);

    if (status == T4_OK && site_follows(&j->site) && (status = need_other(j)) != T4_OK) {
        error_wrap(&j->error, "a switchover needs the primary's store");
        return switchover_mention_recovery(&j->error);
    }
    if (status != T4_OK)
        return status;
    progress_begin("standby switchover",
                   "run the same command again to finish, or add --abort", NULL);
    status = j->flags->abort
                 ? switchover_abort(&j->sites, &j->error)
                 : switchover_run(&j->sites, (uint64_t)j->flags->timeout_ns, &j->error);
    progress_end();
    if (status == (j->flags->abort ? T4_E_NOTFOUND : T4_E_EXISTS))
        puts(j->error.message);
    else if (status != T4_OK && !j->flags->abort && site_follows(&j->site) &&
             (status == T4_E_TIMEOUT || status == T4_E_CORRUPT ||
              j->error.cause == CAUSE_STORE))
        return switchover_mention_recovery(&j->error);
    else if (status != T4_OK)
        return status;
    else if (j->flags->abort)
        printf("the switchover is aborted; %s stays the primary\n", j->site.other);
    else
        printf("%s is now the primary, and %s its standby\nno write was lost\n", own,
               j->site.other);
    if (status == T4_OK && !j->flags->abort)
        advise_clients(j);
    return T4_OK;
}

/* --- promote ------------------------------------------------------------------------ */

/* A failure here must not stand in the way of a promotion. */
static void
report_uncopied(const struct site_job *j, struct report *r)
{
    struct buffer names = {0};
    struct error why = {0};

    if (site_name_uncopied(&j->sites, &names, &why) != T4_OK)
        command_warn(j->v, "cannot check that every database has a copy: %s%s%s",
                     why.message, why.hint[0] != '\0' ? "; " : "", why.hint);
    if (names.len > 0) {
        buffer_append_u8(&names, 0);
        report_text(r, NULL, "and all data of", (const char *)names.data);
        report_text(r, NULL, "afterwards", RECOVER_HINT);
    }
    buffer_free(&names);
}

static void
print_promotion_loss(const struct site_job *j)
{
    struct report r = {0};

    report_text(&r, "standby", "standby", object_url(j->sites.own));
    report_text(&r, "primary", "primary", j->site.other);
    report_copy(j, &r, j->flags->force ? "this loses" : "this would lose");
    if (j->sites.each_tenant != NULL)
        report_uncopied(j, &r);
    print_facts(&r);
}

static void
print_gap(void *job, const char *url, enum gap_kind kind, int64_t revision)
{
    struct site_job *j = job;

    j->n_problems += kind == GAP_IN_SLOTS;
    if (kind == GAP_IN_SLOTS) {
        command_warn(j->v,
                     "the log in %s has a gap; a promotion loses all its writes after "
                     "revision %" PRId64,
                     url, revision);
    } else if (kind == GAP_IN_ARCHIVES) {
        command_warn(j->v,
                     "an archive of the log in %s is lost or damaged; a promotion leaves "
                     "that database closed",
                     url);
    } else { /* main is visited first, and alone */
        error_set(&j->error, T4_E_CORRUPT,
                  "an archive of the log in %s is lost or damaged; nothing was changed",
                  url);
        error_hint(&j->error, "if the primary's store can be read, run t4 store repair "
                              "--from-copy; otherwise " RECOVER_HINT);
    }
}

/* The lag says nothing about writes that were copied and then lost. */
static t4_status
refuse_gaps(struct site_job *j)
{
    struct error why = {0};

    error_clear(&j->error);
    if (promotion_find_gaps(&j->sites, print_gap, j, &why) != T4_OK)
        command_warn(j->v, "cannot check every log for gaps: %s", why.message);
    if (j->error.status != T4_OK || j->n_problems == 0 || j->flags->accept_loss)
        return j->error.status;
    error_set(&j->error, T4_E_INVALID,
              "the standby's store lacks more than its lag says; nothing was changed");
    return error_hint(&j->error, "other copies may have those writes, so " RECOVER_HINT
                                 "; to give them up, use --force --accept-loss");
}

static void
print_jump(const struct site_job *j)
{
    struct objectlog *root = sites_handle(&j->sites, j->sites.own);

    printf("%s is now the primary\n", object_url(j->sites.own));
    if (j->site.jump > 0 && objectlog_look_at_lock(root, &(struct error){0}) == T4_OK &&
        objectlog_lock(root)->promoted_index != 0)
        printf("revisions continue at %" PRId64 "; watchers must list again\n",
               objectlog_lock(root)->released_revision);
    advise_clients(j);
    fflush(stdout);
    objectlog_close(root);
}

static t4_status
fence_or_forget(struct site_job *j)
{
    t4_status status;

    if (j->flags->no_fence) {
        if ((status = promotion_forget(&j->sites, &j->error)) == T4_OK)
            puts("this site will not tell the old primary of the promotion; never start "
                 "its servers again");
        return status;
    }
    if (need_other(j) == T4_OK && promotion_fence(&j->sites, &j->error) == T4_OK)
        puts("the old primary is fenced: a mark in its store stops its servers\nto save "
             "the writes that only it has, " RECOVER_HINT);
    else
        printf("the old primary is not fenced, and may accept writes: %s\n"
               "this site's servers keep trying to leave a mark in its store that stops "
               "it; until then, keep clients away from it\n",
               j->error.message);
    return T4_OK;
}

static t4_status
promote_site(struct site_job *j)
{
    t4_status status = need_pair(j);

    if (status != T4_OK)
        return status;
    if (site_follows(&j->site)) {
        print_promotion_loss(j);
        if ((status = refuse_gaps(j)) != T4_OK)
            return status;
    }
    if (!j->flags->force) {
        error_set(&j->error, T4_E_INVALID, "nothing was changed");
        return error_hint(&j->error,
                          "add --force; if the primary still works, t4 standby "
                          "switchover loses nothing");
    }
    progress_begin("standby promote", "run the same command again to finish", NULL);
    progress_show("promoting the standby");
    j->sites.accepts_loss = j->flags->accept_loss;
    status = promotion_run(&j->sites, &j->error);
    progress_end();
    if (status == T4_E_EXISTS)
        puts(j->error.message);
    else if (status != T4_OK || (status = read_role(j, j->sites.own, &j->site)) != T4_OK)
        return status;
    else
        print_jump(j);
    return j->site.must_fence || (status == T4_OK && j->site.jump > 0)
               ? fence_or_forget(j)
               : T4_OK;
}

/* --- rejoin ------------------------------------------------------------------------- */

static void
print_lost_writes(void *job, const struct lost_writes *w)
{
    struct site_job *j = job;

    j->n_files += w->path != NULL;
    j->n_problems += w->path == NULL;
    PRINT_FACTS(TEXT_FACT("source", w->source), TEXT_FACT("file", w->path),
                TEXT_FACT("problem", w->path == NULL ? w->problem : NULL),
                NUMBER_FACT("entries", w->entries),
                NUMBER_FACT("first_revision", w->first_revision),
                NUMBER_FACT("last_revision", w->last_revision));
    if (w->path == NULL)
        command_warn(j->v, "%s: %s", w->source, w->problem);
    else
        printf("saved %" PRIu64 " %s (revisions %" PRId64 " to %" PRId64
               ") of %s in %s\n",
               w->entries, w->entries == 1 ? "entry" : "entries", w->first_revision,
               w->last_revision, w->source, w->path);
}

/* The old site must write nothing more.  An empty store cannot be fenced any further. */
static t4_status
fence_before_rescue(struct site_job *j, const struct sites *promoted)
{
    struct site_object primary;
    t4_status status = read_role(j, promoted->own, &primary);

    if (status == T4_OK && primary.must_fence &&
        (status = promotion_fence(promoted, &j->error)) != T4_OK &&
        status != T4_E_INVALID && status != T4_E_NOTFOUND && status != T4_E_CORRUPT)
        return status;
    if ((status = read_role(j, j->sites.own, &j->site)) != T4_OK)
        return status;
    if (j->site.role ==
        SITE_FENCED) { /* a server that fences its own store may end too soon */
        status = promotion_fence_own(&j->sites, &j->site, j->site.other, &j->error);
        return status == T4_E_INVALID || status == T4_E_NOTFOUND || status == T4_E_CORRUPT
                   ? T4_OK
                   : status;
    }
    error_set(&j->error, T4_E_INVALID, "no promotion has replaced %s: its role is %s",
              object_url(j->sites.own), site_role_name(j->site.role));
    return error_hint(&j->error, "--object-store must name the old primary");
}

static t4_status
prepare_new_standby(struct site_job *j, const char *primary)
{
    const struct object_options options = backends_object_options(&j->options.backends);
    struct object_store *store;
    struct site_object site, given = {0};
    struct objectlog *root;
    t4_status status = object_open(j->flags->to, &options, &store, &j->error);

    site_set_other(&given, j->flags->to);
    if (status == T4_OK && j->options.set.fleet.enabled) {
        char *url = catalog_url_below(j->flags->to, FLEET_CATALOG);

        object_close(store);
        status = object_open(url, &options, &store, &j->error);
        mem_free(url);
    }
    if (status != T4_OK)
        return status;
    root = sites_handle(&j->sites, store);
    status = site_create(root, primary, &site, &j->error);
    if (status == T4_OK && !site_follows(&site))
        status =
            error_set(&j->error, T4_E_INVALID,
                      "--to needs an empty prefix, and %s is not", object_url(store));
    if (status == T4_OK)
        printf("start this site's servers with empty data directories, and with\n"
               "  --object-store=%s --standby-of=%s\n",
               given.other, site.other);
    objectlog_close(root);
    object_close(store);
    return status;
}

static t4_status
rejoin_site(struct site_job *j)
{
    const struct rescue_options rescue = {j->flags->save_to, j->flags->data_dir.text,
                                          j->flags->data_dir.n, print_lost_writes, j};
    const struct site_object found = j->site;
    t4_status status = need_other(j);
    struct sites promoted = j->sites;

    promoted.own = j->sites.other;
    promoted.other = j->sites.own;
    if (status == T4_OK)
        status = role_other_url(&j->options, &found, &promoted.own_url, &j->error);
    if (status == T4_OK && j->flags->to != NULL &&
        (stores_overlap(j->flags->to, promoted.own_url) ||
         stores_overlap(j->flags->to, j->sites.own_url)))
        return error_set(&j->error, T4_E_INVALID,
                         "--to must lie outside the old store and the primary's");
    if (status == T4_OK && j->flags->to != NULL)
        status = seal_check_copy(promoted.own_url, j->flags->to,
                                 j->options.set.standby.unsealed, &j->error);
    if (status == T4_OK)
        status = fence_before_rescue(j, &promoted);
    if (status == T4_OK)
        status = promotion_rescue(&promoted, &rescue, &j->error);
    if (status != T4_OK)
        return status;
    if (j->n_files > 0)
        puts("t4 wal export --file shows them; they are not applied");
    else if (j->n_problems == 0)
        puts("found no entries that the primary lacks");
    if (j->n_problems > 0)
        command_warn(j->v, "some changes may be in no file; before you delete the old "
                           "store or a directory, read its last state with t4 inspect; "
                           "for the store, give --rev the newest revision of t4 restore "
                           "list");
    if (rescue.n_data_dirs == 0)
        command_warn(j->v, "the old servers' disks may have more writes; add --data-dir "
                           "for each before you empty them");
    return j->flags->to != NULL ? prepare_new_standby(j, promoted.own_url) : T4_OK;
}

/* --- the commands ------------------------------------------------------------------- */

static int
run_site_status(struct invocation *v)
{
    return with_site(v, print_site);
}

static int
run_switchover(struct invocation *v)
{
    const struct standby_flags *f = v->flags;

    return f->timeout_ns > 0 ? with_site(v, switch_over)
                             : misused(v, "write --timeout=60s, for example",
                                       "--timeout must be positive");
}

static int
run_promotion(struct invocation *v)
{
    return with_site(v, promote_site);
}

static int
run_rejoin(struct invocation *v)
{
    const struct standby_flags *f = v->flags;

    return f->to == NULL || backends_is_url(f->to)
               ? with_site(v, rejoin_site)
               : misused(v, "write --to=s3://bucket/prefix, for example",
                         "--to is not a URL of at most 1000 bytes");
}

#define OTHER_SITE                                                                       \
    SHOWN_SETTING("standby-of", "URL",                                                   \
                  "the primary's store; by default, the one that this store names"),     \
        SHOWN_SETTING("standby-plugin-option", "PLUGIN.NAME=VALUE",                      \
                      "a plugin setting for the primary's store"),                       \
        SHOWN_SETTING("database-key-dir", "DIR", "the seal keys of a fleet's databases")
#define OF_A_SITE(more)                                                                  \
    .flags_bytes = sizeof(struct standby_flags), .takes = TAKES_SETTINGS | (more),       \
    .settings = "standby-of standby-plugin-option"

static const struct flag site_status_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the store of either site"),
    SWITCH(standby_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

static const struct command site_status_command = {
    .name = "status",
    .what = "show a site's role, and what a disaster would lose",
    .usage = "--object-store=URL [--json] [--FLAG=VALUE]...",
    .flags = site_status_flags,
    .run = run_site_status,
    OF_A_SITE(0),
};

static const struct flag switchover_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the standby's store"),
    OTHER_SITE,
    FLAG(standby_flags, timeout_ns, "timeout", DURATION, "DURATION",
         "abort if the copy lags, or writes pause, for this long", .default_text = "60s",
         .not_with = "abort"),
    SWITCH(standby_flags, abort, "abort", "undo an unfinished switchover"),
    FLAGS_END,
};

static const struct command switchover_command = {
    .name = "switchover",
    .what = "swap the roles of a standby and its primary, without loss",
    .usage = "--object-store=URL [--timeout=DURATION | --abort] [--FLAG=VALUE]...",
    .text =
        "To resume, run the same command again. To go back, run it on the other store.\n",
    .flags = switchover_flags,
    .run = run_switchover,
    OF_A_SITE(GIVES_ADVICE),
};

static const struct flag promotion_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the standby's store"),
    OTHER_SITE,
    SWITCH(standby_flags, force, "force", "give up the writes that the standby lacks"),
    SWITCH(standby_flags, accept_loss, "accept-loss",
           "also give up the writes after a gap or damage in the standby's log",
           .only_with = "force"),
    SWITCH(standby_flags, no_fence, "no-fence",
           "stop trying to mark the old primary's store as replaced, because it will "
           "never return",
           .only_with = "force"),
    FLAGS_END,
};

static const struct command promotion_command = {
    .name = "promote",
    .what = "make a standby the primary after a disaster",
    .usage =
        "--object-store=URL [--force [--accept-loss] [--no-fence]] [--FLAG=VALUE]...",
    .text = "Without --force, it only prints what would be lost.\n",
    .flags = promotion_flags,
    .run = run_promotion,
    OF_A_SITE(GIVES_ADVICE),
};

static const struct flag rejoin_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the old primary's store"),
    OTHER_SITE,
    FLAG(standby_flags, data_dir, "data-dir", LIST, "DIR",
         "the data directory of an old server; repeat it for each"),
    FLAG(standby_flags, save_to, "save-to", PATH, "DIR",
         "the folder for the saved writes", .default_text = "."),
    FLAG(standby_flags, to, "to", TEXT, "URL", "make this empty prefix the new standby"),
    SHOWN_SETTING("standby-unsealed", NULL,
                  "allow a prefix that is not sealed, although the primary's store is"),
    FLAGS_END,
};

static const struct command rejoin_command = {
    .name = "rejoin",
    .what = "save the old primary's extra writes, and make its site a standby",
    .usage = "--object-store=URL [--data-dir=DIR]... [--to=URL] [--FLAG=VALUE]...",
    .text = "It deletes nothing, and leaves the data directories unchanged.\n",
    .flags = rejoin_flags,
    .run = run_rejoin,
    OF_A_SITE(GIVES_ADVICE),
};

const struct command standby_command = {
    .name = "standby",
    .what = "switch between a primary and its standby",
    .subcommand =
        (const struct command *const[]){&site_status_command, &switchover_command,
                                        &promotion_command, &rejoin_command, NULL},
};
