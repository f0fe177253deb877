/*
 * run.c - compiles and runs one script through its language, and interprets the outcome.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/env.h"
#include "base/memory.h"
#include "data/script/script_int.h"

#define DEFAULT_FUEL 1000000u
#define DEFAULT_MEMORY (16u << 20)
#define DEFAULT_CPU_NS 250000000u
#define RESULT_BYTES_MAX (1u << 20)
#define DECLARATIONS_BYTES_MAX (64u << 10) /* of one module */

/* --- limits and outcomes ------------------------------------------------------------ */

static uint64_t
limit_of(uint64_t asked, uint64_t usual, uint64_t most)
{
    asked = asked != 0 ? asked : usual;
    return asked < most ? asked : most;
}

static struct t4_script_limits
limits_of(const struct t4_session *s)
{
    const struct script_options *o = &s->work->runtime->options;
    const struct script_header *h = &s->module->header;
    bool is_trigger = s->item != NULL && s->item->is.kind == DECLARES_TRIGGER;
    struct t4_script_limits limits = {
        .fuel = limit_of(h->fuel, DEFAULT_FUEL, o->set.max_fuel),
        .memory = limit_of(h->memory, DEFAULT_MEMORY, o->set.max_memory),
        .cpu_ns = limit_of(h->cpu_ns, DEFAULT_CPU_NS, o->set.max_time_ns),
        .result = is_trigger ? o->max_value_bytes : RESULT_BYTES_MAX,
    };

    return limits;
}

static enum etcd_error
check_deadline(struct t4_session *s, uint64_t now)
{
    if (s->call.deadline_ns == 0 || now < s->call.deadline_ns)
        return ETCD_OK;
    return WORK_FAIL(s->work,
                     s->item == NULL || s->item->is.kind == DECLARES_FUNCTION
                         ? CODE_ABORTED
                         : CODE_RESOURCE_EXHAUSTED,
                     "scripts delayed all other writes for longer than "
                     "--script-exclusive-timeout; do less in one request");
}

/* Clients retry some codes or log in again after them, so a script cannot choose those. */
static enum failure_code
refusal_code(uint32_t code)
{
    switch (code) {
    case CODE_INVALID_ARGUMENT:
    case CODE_NOT_FOUND:
    case CODE_ALREADY_EXISTS:
    case CODE_PERMISSION_DENIED:
    case CODE_RESOURCE_EXHAUSTED:
    case CODE_OUT_OF_RANGE: return (enum failure_code)code;
    default: return CODE_FAILED_PRECONDITION;
    }
}

static enum etcd_error
interpret(struct t4_session *s, const struct t4_outcome *o)
{
    enum failure_code code = CODE_RESOURCE_EXHAUSTED;
    struct script_work *w = s->work;

    if (s->error == ETCD_FAILURE && o->end == T4_END_HOST)
        buffer_append_slice(&w->details, o->details);
    if (s->error != ETCD_OK || o->end == T4_END_OK)
        return s->error;
    if (s->brief && (o->end == T4_END_FUEL || o->end == T4_END_TIME))
        return work_retry(w, RETRY_ON_WORKER);
    if (o->end == T4_END_TIME && check_deadline(s, posix_now_ns()) != ETCD_OK)
        return ETCD_FAILURE;
    if (o->end == T4_END_FAIL)
        code = refusal_code(o->code);
    else if (o->end == T4_END_ARGUMENTS)
        code = CODE_INVALID_ARGUMENT;
    else if (o->end == T4_END_ERROR)
        code = s->item != NULL ? CODE_UNKNOWN : CODE_INVALID_ARGUMENT;
    w->details_are_json = s->refused = o->end == T4_END_FAIL;
    buffer_append_slice(&w->details, o->details);
    return WORK_FAIL(w, code, "%.*s", SLICE_ARGS(o->message));
}

/*
 * Tells a script's refusal from its own fault, and both from the caller's.  Whatever else stops a
 * trigger is its fault, and gets a code that etcd's clients neither retry nor blame on the write.
 */
static void
judge_failure(struct t4_session *s)
{
    struct failure_report *f = s->work->failure;
    bool is_trigger = s->item->is.kind == DECLARES_TRIGGER;

    s->work->details_are_json = s->refused;
    if (s->refused) {
        f->cause = CAUSE_SCRIPT_REFUSAL;
        return;
    }
    if (f->code == CODE_RESOURCE_EXHAUSTED) {
        f->cause = CAUSE_SCRIPT_LIMIT;
    } else if (is_trigger ? f->code != CODE_CANCELLED
                          : s->left_its_keys || f->code == CODE_UNKNOWN ||
                                f->code == CODE_FAILED_PRECONDITION) {
        f->cause = CAUSE_SCRIPT_ERROR;
        f->code = is_trigger ? CODE_UNKNOWN : f->code;
    } else {
        buffer_clear(&s->work->details);
        return;
    }
    tally_error(s);
    if (!work_shows_run(s))
        buffer_clear(&s->work->details);
}

/* --- compiling ---------------------------------------------------------------------- */

static t4_status
declare(struct t4_session *s, const struct declaration *d, uint32_t entry)
{
    struct t4_slice shown = abridged(d->name);

    if (s->entries != NULL) {
        const struct script_item *item = module_item(s->module, d->kind, d->name);

        if (item != NULL)
            s->entries[item - s->module->items] = entry;
    } else if (!declaration_is_valid(d)) {
        s->error = WORK_FAIL(s->work, CODE_INVALID_ARGUMENT,
                             "\"%.*s\" is not valid: a name has 1 to %u printable ASCII "
                             "characters, and a trigger's key at most %u bytes",
                             SLICE_ARGS(shown), DECLARED_NAME_MAX, KEY_BYTES_MAX);
    } else if (s->declarations->len > DECLARATIONS_BYTES_MAX) {
        s->error = WORK_FAIL(s->work, CODE_RESOURCE_EXHAUSTED,
                             "it declares too many functions and triggers; split it");
    } else {
        module_declare(s->declarations, d);
    }
    return s->error == ETCD_OK ? T4_OK : T4_E_INVALID;
}

static t4_status
on_require(struct t4_session *s, struct t4_slice name, struct t4_slice *source)
{
    const struct script_module *m = catalog_module(s->work->catalog, name);

    if (s->may_require != NULL && !s->may_require(s, name)) {
        *source = slice_str("");
        return T4_OK;
    }
    if (m == NULL)
        return T4_E_NOTFOUND;
    if (m->problem != NULL ||
        !slice_equal(m->header.language, s->module->header.language)) {
        s->error =
            WORK_FAIL(s->work, CODE_FAILED_PRECONDITION, "cannot require %.*s: %s",
                      SLICE_ARGS(name),
                      m->problem != NULL ? m->problem : "it is in another language");
        return T4_E_INVALID;
    }
    *source = m->version.source;
    return declare(s, &(struct declaration){DECLARES_DEPENDENCY, .name = name}, 0);
}

static t4_status
on_function(struct t4_session *s, struct t4_slice name, uint32_t flags, uint32_t entry)
{
    if (s->module->header.read_only)
        flags |= T4_FUNCTION_READ_ONLY;
    return declare(
        s, &(struct declaration){DECLARES_FUNCTION, .flags = flags, .name = name}, entry);
}

/* A mode that the operator set survives a load, unless the source changes its own. */
static t4_status
on_trigger(struct t4_session *s, const struct t4_trigger *t)
{
    const struct script_item *old = module_item(s->module, DECLARES_TRIGGER, t->name);
    struct declaration d = {DECLARES_TRIGGER, TRIGGER_ON, t->flags,    t->events,
                            t->name,          t->key,     t->range_end};

    if (old != NULL &&
        !((old->is.flags ^ t->flags) & (T4_TRIGGER_OFF | T4_TRIGGER_LOG_ONLY)))
        d.mode = old->is.mode;
    else if (t->flags & T4_TRIGGER_OFF)
        d.mode = TRIGGER_OFF;
    else if (t->flags & T4_TRIGGER_LOG_ONLY)
        d.mode = TRIGGER_LOG_ONLY;
    return declare(s, &d, t->entry);
}

static enum etcd_error
compile(struct t4_session *s, struct program *p)
{
    const struct language *l = s->interpreter->language;
    struct t4_outcome outcome = {.size = sizeof outcome};
    struct t4_compile request = {
        .size = sizeof request,
        .session = s,
        .name = s->module->name,
        .source = s->module->version.source,
        .limits = limits_of(s),
        .require = on_require,
        .function = on_function,
        .trigger = on_trigger,
        .warning = s->warning,
    };

    if (s->module->header.api > l->ops.api)
        return WORK_FAIL(s->work, CODE_FAILED_PRECONDITION,
                         "the module needs api=%" PRIu64
                         ", but this server's %s has api=%" PRIu32 "; upgrade the server",
                         s->module->header.api, l->name, l->ops.api);
    l->ops.compile(s->interpreter->vm, &s->call, &request, &p->code, &outcome);
    return interpret(s, &outcome);
}

static enum etcd_error
enter(struct t4_session *s)
{
    buffer_clear(&s->work->details);
    if (s->module->problem != NULL)
        return WORK_FAIL(s->work, CODE_FAILED_PRECONDITION, "%s", s->module->problem);
    return runtime_enter(s);
}

/* In the commit role, all scripts of the request share one deadline. */
static enum etcd_error
set_deadline(struct t4_session *s)
{
    struct script_work *w = s->work;

    if (w->leases != NULL && w->deadline_ns == 0)
        w->deadline_ns = s->began_ns + w->runtime->options.set.exclusive_ns;
    s->call.deadline_ns = w->deadline_ns;
    return check_deadline(s, s->began_ns);
}

enum etcd_error
run_compile(struct t4_session *s)
{
    struct program p = {0};
    enum etcd_error error = enter(s);

    if (error != ETCD_OK)
        return error;
    if ((error = set_deadline(s)) == ETCD_OK)
        error = compile(s, &p);
    runtime_free_program(s->interpreter, &p);
    return runtime_leave(s, error);
}

/* --- running ------------------------------------------------------------------------ */

/* Any change of the catalog makes all programs stale, which covers dependencies. */
static enum etcd_error
find_program(struct t4_session *s, struct program **out)
{
    const struct catalog *c = s->work->catalog;
    size_t module = (size_t)(s->module - c->modules);
    struct program *p = *out = &s->interpreter->programs[module % PROGRAMS_MAX];
    enum etcd_error error;

    if (p->serial == c->serial && p->module == module)
        return ETCD_OK;
    if (s->brief)
        return work_retry(s->work, RETRY_ON_WORKER);
    runtime_free_program(s->interpreter, p);
    s->entries = p->entries = mem_alloc(s->module->n_items * sizeof *p->entries);
    for (size_t i = 0; i < s->module->n_items; i++)
        p->entries[i] = -1;
    error = compile(s, p);
    p->serial = error == ETCD_OK ? c->serial : 0;
    p->module = module;
    return error;
}

static enum etcd_error
run_program(struct t4_session *s, const struct program *p, struct t4_run *run)
{
    int64_t entry = p->entries[s->item - s->module->items];
    struct t4_outcome outcome = {.size = sizeof outcome};
    struct script_work *w = s->work;
    enum etcd_error error;

    if (entry < 0)
        return WORK_FAIL(w, CODE_FAILED_PRECONDITION,
                         "the module no longer declares it; load a new version");
    run->size = sizeof *run;
    run->entry = (uint32_t)entry;
    run->host = &script_host;
    run->session = s;
    run->limits = limits_of(s);
    if (s->brief) {
        run->fuel_withheld =
            run->limits.fuel > BRIEF_FUEL ? run->limits.fuel - BRIEF_FUEL : 0;
        run->limits.fuel -= run->fuel_withheld;
        run->limits.cpu_ns = BRIEF_NS;
    }
    s->interpreter->language->ops.run(s->interpreter->vm, &s->call, p->code, run,
                                      &outcome);
    w->fuel += s->fuel = outcome.fuel;
    metric_add(w->runtime->options.metrics, METRIC_SCRIPT_FUEL, (int64_t)outcome.fuel);
    /* Copy the results now: the interpreter's next user overwrites them. */
    error = interpret(s, &outcome);
    if (error == ETCD_OK && s->item->is.kind == DECLARES_FUNCTION) {
        buffer_append_slice(&w->result, outcome.result);
    } else if (error == ETCD_OK && outcome.changed) {
        error = work_charge(w, 0, outcome.result.len);
        s->changed = error == ETCD_OK;
        if (s->changed)
            s->value = txn_keep(w->txn, outcome.result);
    }
    return error;
}

static enum etcd_error
enter_and_run(struct t4_session *s, struct t4_run *run)
{
    enum etcd_error error = enter(s);
    struct program *p;

    if (error != ETCD_OK)
        return error;
    error = set_deadline(s);
    if (error == ETCD_OK && (error = find_program(s, &p)) == ETCD_OK)
        error = run_program(s, p, run);
    buffer_free(&s->rows);
    buffer_free(&s->keys);
    hints_free(s);
    s->ran_ns = posix_now_ns() - s->began_ns;
    return runtime_leave(s, error);
}

enum etcd_error
run_item(struct t4_session *s, struct t4_run *run)
{
    enum etcd_error error = enter_and_run(s, run);

    tally_run(s);
    if (error == ETCD_FAILURE)
        judge_failure(s);
    return error;
}
