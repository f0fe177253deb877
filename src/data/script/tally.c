/*
 * tally.c - counts the calls, errors and time of each function and trigger, and reports errors.
 *
 * A message may quote a user's value, so it stays in memory, for the retention at most, and for
 * those who may read what the script could.  The server's log gets only the place and the kind of an error.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/tally.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/env.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"

#define TALLIES_MAX 500u /* later names share one more */
#define SHARED_NAME "other"
#define ERASED "(the message is no longer kept)"
#define ERRORS_MAX 10u /* of one tally */
#define LOG_LINES_PER_SECOND 20u
#define SHOWN_BYTES 400
#define QUIET_NS (10 * SECOND) /* between two log lines about the same error */

/* All errors of one kind at one place. */
struct recent_error {
    struct recent_error *older;
    uint64_t version, time_ms, count, quiet_until_ns;
    enum failure_code code;
    char *name, *stack;
    char *message; /* NULL once it is erased */
    struct buffer
        reach; /* of the run that left it: counted keys=, and a trigger's counted range */
};

struct script_tally {
    struct script_tally *next; /* [const] */
    char *name;                /* [const] */
    _Atomic uint64_t calls, errors, ns;
    struct recent_error *newest; /* [runtime.lock] */
};

static struct script_tally *
tally_of(struct script_runtime *rt, const struct script_item *item)
{
    struct script_tally *t = item->tally;
    const char *name;

    if (t != NULL)
        return t;
    mutex_lock(&rt->lock);
    for (t = rt->tallies; t != NULL && strcmp(t->name, item->title) != 0;)
        t = t->next;
    if (t == NULL && rt->n_tallies <= TALLIES_MAX) {
        name = rt->n_tallies++ < TALLIES_MAX ? item->title : SHARED_NAME;
        t = mem_zalloc(sizeof *t);
        t->name = mem_strdup(name);
        t->next = rt->tallies;
        rt->tallies = t;
    }
    if (t == NULL)
        t = rt->tallies; /* the shared one came last */
    mutex_unlock(&rt->lock);
    return ((struct script_item *)(uintptr_t)item)->tally = t;
}

void
script_count_call(const struct script_work *w)
{
    if (w->function != NULL && !w->explains)
        tally_of(w->runtime, w->function)->calls++;
}

void
tally_run(const struct t4_session *s)
{
    struct script_tally *t;

    if (s->work->explains)
        return;
    t = tally_of(s->work->runtime, s->item);
    t->ns += s->ran_ns;
    if (s->item->is.kind == DECLARES_TRIGGER)
        t->calls++;
}

/* --- errors ------------------------------------------------------------------------- */

static _Atomic bool is_muted;

void
script_errors_mute(void)
{
    is_muted = true;
}

bool
runtime_may_log(struct script_runtime *rt)
{
    uint64_t first = posix_now_ns() / 1000000000 * LOG_LINES_PER_SECOND;
    uint64_t next = rt->log_window > first ? rt->log_window : first;

    if (next >= first + LOG_LINES_PER_SECOND)
        return false;
    rt->log_window = next + 1;
    return true;
}

static void
free_errors(struct recent_error **list)
{
    while (*list != NULL) {
        struct recent_error *e = *list;

        *list = e->older;
        mem_free(e->name);
        mem_free(e->stack);
        mem_free(e->message);
        buffer_free(&e->reach);
        mem_free(e);
    }
}

/* [lock] Moves the entry for this error to the front.  A new one may displace the oldest. */
static struct recent_error *
remember(struct script_tally *t, const struct t4_session *s, const char *stack)
{
    uint64_t version = s->module->version.number;
    enum failure_code code = s->work->failure->code;
    struct recent_error **at = &t->newest, *e;

    for (unsigned n = 1; (e = *at) != NULL; at = &e->older, n++) {
        if (e->version == version && e->code == code && strcmp(e->stack, stack) == 0 &&
            strcmp(e->name, s->item->title) == 0) {
            *at = e->older;
            break;
        }
        if (n == ERRORS_MAX) {
            free_errors(at);
            e = NULL;
            break;
        }
    }
    if (e == NULL) {
        e = mem_alloc(sizeof *e);
        *e = (struct recent_error){.version = version,
                                   .code = code,
                                   .name = mem_strdup(s->item->title),
                                   .stack = mem_strdup(stack)};
    }
    e->older = t->newest;
    return t->newest = e;
}

/* A later module of the same name may have other keys, and another author. */
static void
note_reach(struct recent_error *e, const struct t4_session *s)
{
    const struct declaration *d = &s->item->is;

    buffer_clear(&e->reach);
    buffer_append_counted(&e->reach, s->module->header.keys);
    buffer_append_counted(&e->reach,
                          d->kind == DECLARES_TRIGGER ? d->key : slice_str(""));
    buffer_append_counted(&e->reach,
                          d->kind == DECLARES_TRIGGER ? d->range_end : slice_str(""));
}

static void
erase_messages(struct script_runtime *rt, uint64_t before_ms)
{
    mutex_lock(&rt->lock);
    for (struct script_tally *t = rt->tallies; t != NULL; t = t->next)
        for (struct recent_error *e = t->newest; e != NULL; e = e->older)
            if (e->time_ms < before_ms) {
                mem_free(e->message);
                e->message = NULL;
            }
    mutex_unlock(&rt->lock);
}

void
script_erase_messages(struct script_runtime *rt)
{
    erase_messages(rt, UINT64_MAX);
}

static const char *
reason_for_log(const struct t4_session *s)
{
    if (s->work->failure->cause == CAUSE_SCRIPT_LIMIT) /* these quote only numbers */
        return s->work->failure->text;
    if (s->module->problem != NULL)
        return s->module->problem;
    return s->left_its_keys ? "it used a key outside keys= in its header"
                            : "an error; t4 script errors shows the message";
}

void
tally_error(const struct t4_session *s)
{
    struct script_work *w = s->work;
    struct script_runtime *rt = w->runtime;
    struct env *env = rt->options.env;
    struct failure_report stack, message;
    uint64_t now = posix_now_ns();
    char count[24];
    struct script_tally *t;
    struct recent_error *e;
    bool logs;

    if (w->explains)
        return;
    t = tally_of(rt, s->item);
    t->errors++;
    failure_set(&stack, CODE_UNKNOWN, "%.*s",
                (int)(w->details.len < SHOWN_BYTES ? w->details.len : SHOWN_BYTES),
                w->details.len > 0 ? (const char *)w->details.data : "");
    failure_set(&message, CODE_UNKNOWN, "%.*s", SHOWN_BYTES, w->failure->text);
    mutex_lock(&rt->lock);
    e = remember(t, s, stack.text);
    mem_free(e->message);
    e->message = mem_strdup(message.text);
    note_reach(e, s);
    e->time_ms = env_wall_ms(env);
    snprintf(count, sizeof count, "%" PRIu64, ++e->count);
    logs = !is_muted && now >= e->quiet_until_ns && runtime_may_log(rt);
    if (logs)
        e->quiet_until_ns = now + QUIET_NS;
    mutex_unlock(&rt->lock);
    if (!logs)
        return;
    LOG_WARN("a script has failed",
             s->item->is.kind == DECLARES_TRIGGER ? "trigger" : "function",
             s->item->title, "version", log_u64(s->module->version.number).text, "at",
             stack.text[0] != '\0' ? stack.text : "unknown", "reason", reason_for_log(s),
             "count", count, NULL);
}

void
tally_list_errors(struct script_runtime *rt,
                  bool (*is_wanted)(void *, const struct error_origin *), void *arg,
                  struct chain *out)
{
    struct env *env = rt->options.env;
    uint64_t now = env->wall_ns(env->state), retention = rt->options.retention_ns;
    struct buffer all = {0};

    erase_messages(rt, now > retention ? (now - retention) / MILLISECOND : 0);
    mutex_lock(&rt->lock);
    for (const struct script_tally *t = rt->tallies; t != NULL; t = t->next) {
        for (const struct recent_error *e = t->newest; e != NULL; e = e->older) {
            struct chain one;

            chain_init(&one);
            wire_bytes_field(&one, PB_SCRIPT_ERROR_NAME, slice_str(e->name));
            wire_varint_field(&one, PB_SCRIPT_ERROR_VERSION, e->version);
            wire_varint_field(&one, PB_SCRIPT_ERROR_TIME_MS, e->time_ms);
            wire_varint_field(&one, PB_SCRIPT_ERROR_COUNT, e->count);
            wire_bytes_field(&one, PB_SCRIPT_ERROR_MESSAGE,
                             slice_str(e->message != NULL ? e->message : ERASED));
            wire_bytes_field(&one, PB_SCRIPT_ERROR_STACK, slice_str(e->stack));
            buffer_append_counted(&all, slice_str(e->name));
            buffer_append_slice(&all, buffer_slice(&e->reach));
            work_add_field(&all, PB_ERRORS_RESPONSE_ERRORS, &one);
        }
    }
    mutex_unlock(&rt->lock);
    /* The callback must not run under the lock. */
    for (struct byte_reader r = reader_of(buffer_slice(&all)); reader_left(&r) > 0;) {
        struct error_origin origin = {.title = reader_counted(&r)};
        struct t4_slice error;

        origin.keys = reader_counted(&r);
        origin.key = reader_counted(&r);
        origin.range_end = reader_counted(&r);
        reader_varint(&r);
        error = reader_counted(&r);
        if (is_wanted(arg, &origin))
            wire_bytes_field(out, PB_ERRORS_RESPONSE_ERRORS, error);
    }
    buffer_free(&all);
}

/* --- metrics ------------------------------------------------------------------------ */

static void
begin_sample(struct buffer *out, const char *metric, const struct script_tally *t)
{
    buffer_printf(out, "%s{name=\"", metric);
    for (const char *p = t->name; *p != '\0'; p++) {
        if (*p == '"' || *p == '\\')
            buffer_append_u8(out, '\\');
        buffer_append_u8(out, (uint8_t)*p);
    }
    buffer_append_text(out, "\"} ");
}

void
script_runtime_render(struct script_runtime *rt, struct buffer *out)
{
    const struct script_tally *first, *t;

    mutex_lock(&rt->lock);
    first = rt->tallies;
    mutex_unlock(&rt->lock);
    metrics_head(out, "t4_function_calls_total", "counter",
                 "Calls of this function, or runs of this trigger");
    for (t = first; t != NULL; t = t->next) {
        begin_sample(out, "t4_function_calls_total", t);
        buffer_printf(out, "%" PRIu64 "\n", t->calls);
    }
    metrics_head(out, "t4_function_errors_total", "counter",
                 "Its bugs and exceeded limits, without refusals by fail()");
    for (t = first; t != NULL; t = t->next) {
        begin_sample(out, "t4_function_errors_total", t);
        buffer_printf(out, "%" PRIu64 "\n", t->errors);
    }
    metrics_head(out, "t4_function_seconds_total", "counter",
                 "Time that it has run, including repeated attempts");
    for (t = first; t != NULL; t = t->next) {
        begin_sample(out, "t4_function_seconds_total", t);
        buffer_printf(out, "%.9f\n", (double)t->ns / SECOND);
    }
}

void
tallies_free(struct script_runtime *rt)
{
    while (rt->tallies != NULL) {
        struct script_tally *t = rt->tallies;

        rt->tallies = t->next;
        free_errors(&t->newest);
        mem_free(t->name);
        mem_free(t);
    }
}
