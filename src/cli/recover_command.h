/*
 * recover_command.h - what the files of t4 recover share.  src/recover makes the plan.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_RECOVER_COMMAND_H
#define CLI_RECOVER_COMMAND_H

#include "cli/command.h"
#include "recover/plan.h"
#include "server/options.h"

struct recover_flags {
    struct text_list data_dir, backup;
    const char *keep, *to, *apply, *tmp;
    int64_t above_revision;
    const char *replaced_by;
    bool alone;
};

/* recover_gather.c */
struct gathering {
    struct invocation *v;
    struct inventory inventory;
    struct run_options options;
    struct backends backends;
    struct client_queue *queue;
    bool is_full; /* the inventory could not take a copy */
};
/* Looks at everything that the command names.  Returns the exit status.  Always free *g. */
int recover_gather(struct gathering *g);
void recover_gather_free(struct gathering *g);

/* recover_print.c */
/* Adds the members "copies" to "plan" to a JSON object. */
void recover_write_json(const struct invocation *v, const struct recovery_plan *p,
                        struct buffer *json);
void recover_print(const struct invocation *v, const struct recovery_plan *p);
/* The steps from this one on, and what follows them. */
void recover_print_steps(const struct invocation *v, const struct recovery_plan *p,
                         size_t first);
/* How many steps --apply would carry out. */
size_t recover_count_runnable(const struct recovery_plan *p);
/* The words of a command after "t4", with the flags of `v` that it needs.  NULL ends them. */
const char **recover_step_words(const struct invocation *v, const struct plan_step *s,
                                bool with_secrets);

#endif
