/*
 * recover_command.c - t4 recover.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <unistd.h>

#include "base/env/when.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "cli/target.h"
#include "log/leadership/recovery.h"
#include "server/progress.h"
#include "server/run.h"

struct recover_flags {
    bool alone;
};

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

    if (r->index > 0)
        snprintf(when, sizeof when, " (%s)", when_format(r->time_ms, time));
    printf("database: %s\nmembers:", target_name(t, NULL));
    for (uint32_t i = 0; i < r->lock.n_members; i++)
        printf(" %" PRIx64, r->lock.member[i].id);
    printf("\nlast leader: %s\n", r->lock.address);
    printf("kept: everything up to revision %" PRId64 "%s\n", r->revision, when);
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

static void
print_loss(const struct target *t, const struct recovery *r, bool is_accepted)
{
    print_store(t, r);
    printf("%s: all later writes, if there were any\n",
           is_accepted ? "lost" : "would be lost");
    if (is_accepted)
        printf("revisions continue at %" PRId64
               "; start the servers with empty data directories\n"
               "this cannot be undone\n",
               r->new_revision);
    else if (lock_has_votes(&r->lock))
        puts("nothing was changed; start most members to keep all writes, add --alone to "
             "keep those that the survivors have, or add --accept-loss if none survives");
    else if (lock_has_former_voters(&r->lock))
        puts("nothing was changed; start the surviving members to keep their writes, or "
             "add --accept-loss");
    else
        puts("nothing was changed; start any member to keep all writes, add --alone if "
             "the "
             "only survivors have damaged logs, or add --accept-loss if none survives");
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
                                       .wait_second =
                                           set->take_over_now ? NULL : wait_second};
    struct error error = {0};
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
    progress_end();
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    target = target_of_store(v, store, NULL);
    PRINT_FACTS(TEXT_FACT("store", object_url(store)), BOOL_FACT("needed", r.is_needed),
                BOOL_FACT("alone", flags->alone),
                BOOL_FACT("loss_accepted", r.is_needed && set->accept_loss),
                TEXT_FACT("last_leader", r.lock.address),
                NUMBER_FACT("kept_revision", r.revision),
                NUMBER_FACT("kept_time_ms", r.time_ms),
                NUMBER_FACT("new_revision", r.new_revision));
    if (flags->alone && r.lock.n_members > 0)
        print_alone(&target, &r);
    else if (r.is_needed)
        print_loss(&target, &r, set->accept_loss);
    else if (r.lock.rule == RULE_LOCAL && !r.lock.released)
        puts("the lock has no members; if its holder is lost, start one server with "
             "--take-over-now");
    else
        puts("nothing to recover: the store has every acknowledged write");
    return EXIT_OK;
}

static int
run(struct invocation *v)
{
    return use_given_store(v, false, recover_store);
}

static const struct flag recover_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the store"),
    SWITCH(recover_flags, alone, "alone",
           "let the survivors continue without a majority, or with damaged logs"),
    SHOWN_SETTING("accept-loss", NULL, "give up the writes that the store lacks"),
    SHOWN_SETTING("take-over-now", NULL,
                  "skip the 75-second check that no leader is alive"),
    FLAGS_END,
};

const struct command recover_command = {
    .name = "recover",
    .what = "continue after a cluster has lost its members or its majority",
    .usage = "--object-store=URL [--alone | --accept-loss] [--FLAG=VALUE]...",
    .text = "Without --alone or --accept-loss, it only prints what would be lost.\n",
    .flags = recover_flags,
    .flags_bytes = sizeof(struct recover_flags),
    .takes = TAKES_SETTINGS | GIVES_ADVICE,
    .run = run,
};
