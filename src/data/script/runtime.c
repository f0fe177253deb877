/*
 * runtime.c - loads languages, pools interpreters, and tracks running scripts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/array.h"
#include "base/encode.h"
#include "base/env/env.h"
#include "base/memory.h"
#include "data/script/script_int.h"
#include "format/wire/fields.h"

struct script_runtime *
script_runtime_new(const struct script_options *o)
{
    struct script_runtime *rt = mem_zalloc(sizeof *rt);

    rt->options = *o;
    rt->plugin_dir = o->plugin_dir != NULL ? mem_strdup(o->plugin_dir) : NULL;
    o->env->random(o->env->state, &rt->salt, sizeof rt->salt);
    /* A follower passes Kill on to the leader, so their ids must differ. */
    rt->last_id = rt->salt >> 20;
    mutex_init(&rt->loading);
    mutex_init(&rt->lock);
    return rt;
}

void
runtime_free_program(struct interpreter *i, struct program *p)
{
    if (p->code != NULL)
        i->language->ops.program_free(i->vm, p->code);
    mem_free(p->entries);
    *p = (struct program){0};
}

void
script_runtime_free(struct script_runtime *rt)
{
    CHECK(rt->running == NULL);
    for (struct language *l = rt->languages; l < rt->languages + rt->n_languages; l++) {
        for (struct interpreter *i = l->idle, *next; i != NULL; i = next) {
            next = i->next;
            for (size_t k = 0; k < PROGRAMS_MAX; k++)
                runtime_free_program(i, &i->programs[k]);
            l->ops.vm_close(i->vm);
            mem_free(i);
        }
        plugin_unload(l->plugin);
    }
    tallies_free(rt);
    mutex_destroy(&rt->lock);
    mutex_destroy(&rt->loading);
    mem_free(rt->plugin_dir);
    mem_free(rt);
}

/* --- languages ---------------------------------------------------------------------- */

static struct language *
find_language(struct script_runtime *rt, struct t4_slice name)
{
    for (uint32_t i = 0; i < rt->n_languages; i++)
        if (slice_equal(name, slice_str(rt->languages[i].name)))
            return &rt->languages[i];
    return NULL;
}

/* [loading] */
static struct language *
add_language(struct script_runtime *rt, struct t4_slice name, struct error *error)
{
    struct language *l = rt->languages + rt->n_languages;

    if (rt->options.is_forbidden) {
        error_set(error, T4_E_DENIED, "scripts are turned off in this database");
        error_hint(error,
                   "ask the server's administrator for t4 database set NAME --lua");
        return NULL;
    }
    if (rt->n_languages == LANGUAGES_MAX) {
        error_set(error, T4_E_INVALID, "a server runs at most %u languages",
                  LANGUAGES_MAX);
        return NULL;
    }
    snprintf(l->name, sizeof l->name, "%.*s", SLICE_ARGS(name));
    if (plugin_load_language(rt->plugin_dir, l->name, &l->plugin, &l->ops, error) !=
        T4_OK)
        return NULL;
    rt->n_languages++;
    return l;
}

static enum etcd_error
load_language(struct t4_session *s, struct language **out)
{
    struct script_runtime *rt = s->work->runtime;
    struct error error = {0};

    if (s->brief)
        return work_retry(s->work, RETRY_ON_WORKER);
    mutex_lock(&rt->loading);
    *out = find_language(rt, s->module->header.language);
    if (*out == NULL)
        *out = add_language(rt, s->module->header.language, &error);
    mutex_unlock(&rt->loading);
    if (*out != NULL)
        return ETCD_OK;
    return WORK_FAIL(s->work, CODE_FAILED_PRECONDITION, "%s%s%s", error.message,
                     error.hint[0] != '\0' ? "; " : "", error.hint);
}

/* --- tickets ------------------------------------------------------------------------ */

/* [lock] */
static void
open_ticket(struct script_runtime *rt, struct script_ticket *t,
            const struct t4_session *s)
{
    t->is_open = true;
    t->id = ++rt->last_id;
    t->began_ns = s->began_ns;
    t->module_len = s->module->name.len;
    if (s->work->user.len > 0) /* a change of accounts may release the original */
        buffer_append_slice(&t->user, s->work->user);
    t->link = &rt->tickets;
    t->next = rt->tickets;
    if (t->next != NULL)
        t->next->link = &t->next;
    rt->tickets = t;
}

static enum etcd_error
fail_as_killed(struct script_work *w)
{
    w->retry = RETRY_NOT;
    buffer_clear(&w->details);
    return w->runtime->stopped ? ETCD_STOPPED
                               : WORK_FAIL(w, CODE_CANCELLED, "the script was killed");
}

enum etcd_error
script_close_ticket(struct script_work *w)
{
    struct script_ticket *t = w->ticket;

    if (t == NULL || !t->is_open)
        return ETCD_OK;
    mutex_lock(&w->runtime->lock);
    *t->link = t->next;
    if (t->next != NULL)
        t->next->link = t->link;
    mutex_unlock(&w->runtime->lock);
    t->is_open = false;
    buffer_free(&t->user);
    return t->killed ? fail_as_killed(w) : ETCD_OK;
}

/* --- sessions ----------------------------------------------------------------------- */

static enum etcd_error
open_interpreter(struct t4_session *s, struct language *l)
{
    const struct script_settings *set = &s->work->runtime->options.set;
    struct t4_vm_options options = {sizeof options, (int32_t)set->signal,
                                    set->max_memory};
    struct error error = {0};
    struct t4_call call = {.error = &error};
    struct t4_vm *vm;

    if (l->ops.vm_open(plugin_state(l->plugin), &call, &options, &vm) != T4_OK)
        return WORK_FAIL(s->work, CODE_RESOURCE_EXHAUSTED,
                         "cannot start an interpreter for %s: %s", l->name,
                         error.message);
    s->interpreter = mem_zalloc(sizeof *s->interpreter);
    s->interpreter->language = l;
    s->interpreter->vm = vm;
    return ETCD_OK;
}

enum etcd_error
runtime_enter(struct t4_session *s)
{
    struct script_runtime *rt = s->work->runtime;
    struct language *l = find_language(rt, s->module->header.language);
    enum etcd_error error = l != NULL ? ETCD_OK : load_language(s, &l);
    struct script_ticket *ticket = s->work->ticket;

    if (l == NULL)
        return error;
    s->began_ns = posix_now_ns();
    s->call.cancelled = &s->killed;
    mutex_lock(&rt->lock);
    s->interpreter = l->idle;
    if (l->idle != NULL)
        l->idle = l->idle->next;
    if (ticket != NULL) {
        if (!ticket->is_open)
            open_ticket(rt, ticket, s);
        ticket->session = s;
        s->killed = ticket->killed;
        s->work->id = ticket->id;
    } else if (s->work->id == 0) {
        s->work->id = ++rt->last_id;
    }
    s->next = rt->running;
    rt->running = s;
    mutex_unlock(&rt->lock);
    if (rt->stopped)
        error = ETCD_STOPPED;
    else if (s->interpreter == NULL)
        error = open_interpreter(s, l);
    return error == ETCD_OK ? error : runtime_leave(s, error);
}

enum etcd_error
runtime_leave(struct t4_session *s, enum etcd_error error)
{
    struct script_runtime *rt = s->work->runtime;

    mutex_lock(&rt->lock);
    list_remove(&rt->running, s, next);
    if (s->work->ticket != NULL)
        s->work->ticket->session = NULL;
    if (s->interpreter != NULL) {
        s->interpreter->next = s->interpreter->language->idle;
        s->interpreter->language->idle = s->interpreter;
    }
    mutex_unlock(&rt->lock);
    if (!s->killed)
        return error;
    s->refused = false;
    return fail_as_killed(s->work);
}

/* --- listing and killing ------------------------------------------------------------ */

static void
kill_session(struct t4_session *s)
{
    __atomic_store_n(&s->killed, 1, __ATOMIC_RELEASE);
}

void
script_runtime_stop(struct script_runtime *rt)
{
    mutex_lock(&rt->lock);
    rt->stopped = true;
    for (struct t4_session *s = rt->running; s != NULL; s = s->next)
        kill_session(s);
    mutex_unlock(&rt->lock);
}

struct listed {
    uint64_t id, began_ns;
    struct t4_slice title, module, user;
};

/* Appends the script if the request selects it.  True: the caller must kill it. */
static bool
list_one(const struct script_request *r, const struct listed *l, struct buffer *out)
{
    struct chain one;

    if ((r->number != 0 && (uint64_t)r->number != l->id) ||
        (r->name.len > 0 && !slice_equal(r->name, l->title) &&
         !slice_equal(r->name, l->module)))
        return false;
    chain_init(&one);
    wire_varint_field(&one, PB_SCRIPT_ID, l->id);
    wire_bytes_field(&one, PB_SCRIPT_NAME, l->title);
    if (utf8_valid(l->user))
        wire_bytes_field(&one, PB_SCRIPT_USER, l->user);
    wire_varint_field(&one, PB_SCRIPT_ELAPSED_MS,
                      (posix_now_ns() - l->began_ns) / 1000000);
    work_add_field(out, PB_RUNNING_RESPONSE_SCRIPTS, &one);
    return r->op == SCRIPT_KILL;
}

void
script_runtime_list(struct script_runtime *rt, const struct script_request *r,
                    struct chain *out)
{
    struct buffer fields = {0};

    mutex_lock(&rt->lock);
    for (struct t4_session *s = rt->running; s != NULL; s = s->next) {
        struct listed l = {s->work->id, s->began_ns, s->module->name, s->module->name,
                           s->work->user};

        if (s->item != NULL) {
            if (s->work->ticket != NULL && s->item->is.kind == DECLARES_FUNCTION)
                continue; /* its ticket stands for it */
            l.title = slice_str(s->item->title);
        }
        if (list_one(r, &l, &fields))
            kill_session(s);
    }
    for (struct script_ticket *t = rt->tickets; t != NULL; t = t->next) {
        struct listed l = {t->id, t->began_ns, t->name,
                           slice_of(t->name.data, t->module_len), buffer_slice(&t->user)};

        if (list_one(r, &l, &fields)) {
            t->killed = true;
            if (t->session != NULL)
                kill_session(t->session);
        }
    }
    mutex_unlock(&rt->lock);
    chain_append(out, fields.data, fields.len);
    buffer_free(&fields);
}
