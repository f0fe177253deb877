/*
 * task.h - the progress of long work, such as a snapshot or a restore.
 *
 * Whoever starts the work begins a task, which becomes the thread's current one.  The code
 * that does the work names its steps and counts, without knowing who is watching.  A command
 * shows its task on the terminal.  A server lists its tasks in its status, and logs them.
 *
 * Any thread may report on a task, and a NULL task is ignored.  The list's lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_TASK_H
#define ENV_TASK_H

#include <stddef.h>

#include "base/env/env.h"
#include "base/env/thread.h"

#define TASK_STEP_BYTES 200
#define TASK_TEXT_BYTES (TASK_STEP_BYTES + 80)
#define TASKS_SHOWN 8

enum task_unit { TASK_UNCOUNTED, TASK_BYTES, TASK_RECORDS, TASK_ENTRIES, TASK_OBJECTS };

struct task_view {
    const char *name;           /* a constant */
    char step[TASK_STEP_BYTES]; /* such as "sorting the history"; never a user's key */
    enum task_unit unit;
    uint64_t done, total; /* total: an estimate; 0: unknown */
    uint64_t began_ns;
};

struct task_list {
    struct env *env;
    bool logs; /* each task that advances writes a log line every 10 seconds */
    struct mutex lock;
    struct task *first; /* [lock] */
};

struct task {
    struct task_list *list;
    struct task *next;     /* [list.lock] */
    struct task_view view; /* [list.lock] */
    uint64_t logged_ns;    /* [list.lock] */
};

void task_list_init(struct task_list *l, struct env *env, bool logs);
void task_list_destroy(struct task_list *l);
/* Copies up to `most` tasks that have a step, oldest first.  Returns their number. */
size_t task_list_look(struct task_list *l, struct task_view *out, size_t most);

/* Call both on the same thread, unless the first one has ended. */
void task_begin(struct task *t, struct task_list *l, const char *name);
void task_end(struct task *t);
struct task *task_current(void); /* or NULL */

/* Starts a step.  `step` continues "The server is ...", and is copied. */
void task_step(struct task *t, const char *step, enum task_unit unit, uint64_t total);
/* Ignored unless the step counts this unit, so that shared code can always report. */
void task_advance(struct task *t, enum task_unit unit, uint64_t n);

const char *task_unit_name(enum task_unit unit);
int task_percent(const struct task_view *v); /* -1: unknown */
/* Such as "sorting the history: 120 of 400 records, 30%". */
void task_describe(const struct task_view *v, char text[TASK_TEXT_BYTES]);

#endif
