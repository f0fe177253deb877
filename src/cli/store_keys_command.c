/*
 * store_keys_command.c - t4 store keys.  tools/keys does the work.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "server/progress.h"
#include "server/run.h"
#include "tools/keys/keys.h"

struct keys_flags {
    bool reseal;
};

static void
show_progress(const struct key_census *c)
{
    progress_show("%" PRIu64 " objects examined, %" PRIu64 " resealed", c->examined,
                  c->resealed);
}

static void
print_key_use(struct cells *table, const struct key_use *k, const char *state)
{
    if (for_people()) {
        cells_add(table, "%s", k->id);
        cells_add(table, "%s", state);
        cells_add(table, "%" PRIu64, k->objects);
        cells_add(table, "%" PRIu64, k->in_branches);
        cells_add(table, "%s", size_text(k->bytes).text);
    } else if (!PRINT_FACTS(TEXT_FACT("key", k->id), TEXT_FACT("state", state),
                            NUMBER_FACT("objects", k->objects),
                            NUMBER_FACT("in_branches", k->in_branches),
                            NUMBER_FACT("bytes", k->bytes))) {
        printf("%-16s  %-7s  %9" PRIu64 "  %11" PRIu64 "  %14" PRIu64 "\n", k->id, state,
               k->objects, k->in_branches, k->bytes);
    }
}

static void
print_census(const struct key_census *c)
{
    struct cells table = {0};

    if (for_pipes())
        printf("%-16s  %-7s  %9s  %11s  %14s\n", "KEY", "STATE", "OBJECTS", "IN BRANCHES",
               "BYTES");
    for (const struct key_use *k = c->key; k < c->key + c->n; k++)
        if (k == c->key || k->objects > 0)
            print_key_use(&table, k, k == c->key ? "current" : "needed");
    if (for_people())
        cells_print_columns(&table, (const char *[]){"KEY", "STATE", "OBJECTS",
                                                     "IN BRANCHES", "SIZE", NULL});
    if (c->left_to_servers > 0)
        fputs(
            "t4 store keys: a lock or manifest still has an old key, and only its server "
            "may rewrite it\n  run the command again later, or restart that server\n",
            stderr);
}

static int
count(const struct invocation *v, const struct run_options *o, struct object_store *store)
{
    const struct keys_flags *f = v->flags;
    struct key_census census;
    struct error error = {0};
    t4_status status;

    (void)o;
    progress_begin(
        "store keys",
        f->reseal ? "run the same command again to resume" : "nothing was changed", NULL);
    status = keys_count(store, f->reseal, show_progress, &census, &error);
    progress_end();
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    print_census(&census);
    return EXIT_OK;
}

static int
keys(struct invocation *v)
{
    const struct keys_flags *f = v->flags;

    return use_given_store(v, !f->reseal, count);
}

static const struct flag keys_flags[] = {
    SHOWN_SETTING("object-store", "URL", "the sealed store"),
    SWITCH(keys_flags, reseal, "reseal",
           "first rewrite old objects with the current key"),
    FLAGS_END,
};

const struct command store_keys_command = {
    .name = "keys",
    .what = "list the keys that a sealed store needs",
    .usage = "--object-store=seal+URL [--reseal] [--FLAG=VALUE]...",
    .text = "The list covers all checkpoints and branches. Servers may be running.\n",
    .flags = keys_flags,
    .flags_bytes = sizeof(struct keys_flags),
    .takes = TAKES_SETTINGS,
    .unused = "object-store-timeout",
    .run = keys,
};
