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
#include "cli/target.h"
#include "log/leadership/recovery.h"
#include "server/progress.h"
#include "server/run.h"

static void
wait_second(unsigned seconds_left)
{
    progress_show("checking that no leader is alive: %u s left", seconds_left);
    sleep(1);
}

static void
print_loss(const struct target *t, const struct recovery *r, bool is_accepted)
{
    char time[WHEN_BYTES], when[WHEN_BYTES + 3] = "";

    if (r->index > 0)
        snprintf(when, sizeof when, " (%s)", when_format(r->time_ms, time));
    printf("database: %s\nmembers:", target_name(t, NULL));
    for (uint32_t i = 0; i < r->lock.n_members; i++)
        printf(" %" PRIx64, r->lock.member[i].id);
    printf("\nlast leader: %s\n", r->lock.address);
    printf("kept: everything up to revision %" PRId64 "%s\n", r->revision, when);
    printf("%s: all later writes, if there were any\n",
           is_accepted ? "lost" : "would be lost");
    if (is_accepted)
        printf("revisions continue at %" PRId64
               "; start the servers with empty data directories\n"
               "this cannot be undone\n",
               r->new_revision);
    else
        puts("nothing was changed; start any member to keep all writes, or add "
             "--accept-loss");
}

static int
recover_store(const struct invocation *v, const struct run_options *o,
              struct object_store *store)
{
    const struct lead_settings *set = &o->set.lead;
    struct recovery_options options = {.env = env_posix(),
                                       .store = store,
                                       .timeout_ns = set->timeout_ns,
                                       .accept_loss = set->accept_loss,
                                       .wait_second =
                                           set->take_over_now ? NULL : wait_second};
    struct error error = {0};
    struct target target;
    struct recovery r;
    t4_status status;

    progress_begin("recover", "run the same command again", NULL);
    progress_show("reading the log in the store");
    status = recovery_run(&options, &r, &error);
    progress_end();
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    target = target_of_store(v, store, NULL);
    if (r.is_needed)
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
    SHOWN_SETTING("accept-loss", NULL, "give up the writes that the store lacks"),
    SHOWN_SETTING("take-over-now", NULL,
                  "skip the 75-second check that no leader is alive"),
    FLAGS_END,
};

const struct command recover_command = {
    .name = "recover",
    .what = "continue after a cluster has lost all its members",
    .usage = "--object-store=URL [--accept-loss] [--FLAG=VALUE]...",
    .text = "Without --accept-loss, it only prints what would be lost.\n",
    .flags = recover_flags,
    .takes = TAKES_SETTINGS,
    .run = run,
};
