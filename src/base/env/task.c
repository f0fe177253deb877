/*
 * task.c - see task.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/task.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/units.h"

#define LOG_EVERY_NS (10 * SECOND)

static _Thread_local struct task *current;

void
task_list_init(struct task_list *l, struct env *env, bool logs)
{
    *l = (struct task_list){.env = env, .logs = logs};
    mutex_init(&l->lock);
}

void
task_list_destroy(struct task_list *l)
{
    ASSERT(l->first == NULL);
    mutex_destroy(&l->lock);
}

size_t
task_list_look(struct task_list *l, struct task_view *out, size_t most)
{
    size_t n = 0;

    mutex_lock(&l->lock);
    for (const struct task *t = l->first; t != NULL && n < most; t = t->next)
        if (t->view.step[0] != '\0')
            out[n++] = t->view;
    mutex_unlock(&l->lock);
    return n;
}

/* Returns the pointer to `t` in the list, or the list's end for NULL. */
static struct task **
link_to(struct task_list *l, const struct task *t)
{
    struct task **link = &l->first;

    while (*link != t)
        link = &(*link)->next;
    return link;
}

void
task_begin(struct task *t, struct task_list *l, const char *name)
{
    uint64_t now = env_now_ns(l->env);

    *t = (struct task){
        .list = l, .view = {.name = name, .began_ns = now}, .logged_ns = now};
    mutex_lock(&l->lock);
    *link_to(l, NULL) = t;
    mutex_unlock(&l->lock);
    current = t;
}

void
task_end(struct task *t)
{
    mutex_lock(&t->list->lock);
    *link_to(t->list, t) = t->next;
    mutex_unlock(&t->list->lock);
    if (current == t)
        current = NULL;
}

struct task *
task_current(void)
{
    return current;
}

void
task_step(struct task *t, const char *step, enum task_unit unit, uint64_t total)
{
    if (t == NULL)
        return;
    mutex_lock(&t->list->lock);
    snprintf(t->view.step, sizeof t->view.step, "%s", step);
    t->view.unit = unit;
    t->view.done = 0;
    t->view.total = total;
    mutex_unlock(&t->list->lock);
}

void
task_advance(struct task *t, enum task_unit unit, uint64_t n)
{
    char text[TASK_TEXT_BYTES];
    uint64_t now;
    bool is_due;

    if (t == NULL)
        return;
    now = t->list->logs ? env_now_ns(t->list->env) : 0;
    mutex_lock(&t->list->lock);
    if (t->view.unit == unit)
        t->view.done += n;
    if (t->view.total > 0 && t->view.done > t->view.total)
        t->view.total = t->view.done;
    is_due = now >= t->logged_ns + LOG_EVERY_NS && t->view.step[0] != '\0';
    if (is_due) {
        t->logged_ns = now;
        task_describe(&t->view, text);
    }
    mutex_unlock(&t->list->lock);
    if (!is_due)
        return;
    LOG_INFO("still working", "task", t->view.name, "step", text, "seconds",
             log_u64((now - t->view.began_ns) / SECOND).text, NULL);
}

const char *
task_unit_name(enum task_unit unit)
{
    static const char *const name[] = {[TASK_UNCOUNTED] = "",
                                       [TASK_BYTES] = "bytes",
                                       [TASK_RECORDS] = "records",
                                       [TASK_ENTRIES] = "entries",
                                       [TASK_OBJECTS] = "objects"};

    return name[unit];
}

int
task_percent(const struct task_view *v)
{
    return v->total > 0 ? (int)(100.0 * (double)v->done / (double)v->total) : -1;
}

void
task_describe(const struct task_view *v, char text[TASK_TEXT_BYTES])
{
    int shift = v->unit == TASK_BYTES ? 20 : 0;
    const char *unit = shift > 0 ? "MiB" : task_unit_name(v->unit);

    if (v->unit == TASK_UNCOUNTED)
        snprintf(text, TASK_TEXT_BYTES, "%s", v->step);
    else if (v->total == 0)
        snprintf(text, TASK_TEXT_BYTES, "%s: %" PRIu64 " %s", v->step, v->done >> shift,
                 unit);
    else
        snprintf(text, TASK_TEXT_BYTES, "%s: %" PRIu64 " of %" PRIu64 " %s, %d%%",
                 v->step, v->done >> shift, v->total >> shift, unit, task_percent(v));
}
