/*
 * manage.c - turns a request about modules into a new catalog and a response.
 *
 * A change has two steps.  First the sources change.  Then we compile each changed module
 * and each that depends on one, and record what they now declare.  So the order of the
 * sources in a load does not matter, and a library cannot break its users unnoticed.
 *
 * Invariant: whoever changes code could do by hand whatever that code can do, whoever runs
 * it.  A run is confined to keys= of the called module and to the writes that its triggers
 * see.  So the caller needs both, before and after the change, for each module that changes
 * or depends on one that does.  And a deployer's module gains no trigger and no dependency
 * through a change of another module, which is checked against the rights of whoever made it.
 *
 * A load leaves a record of the versions that it replaced, so that it can be rolled back as a whole.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/script/manage.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/memory.h"
#include "data/script/script_int.h"
#include "format/codec/codec.h"
#include "format/wire/fields.h"

#define REGISTRY "/registry/"
#define WARNINGS_MAX 100u     /* in one response */
#define LACKS_BYTES_MAX 1500u /* of the message about missing permissions */

struct change {
    struct script_work *work;
    const struct script_request *request;
    struct catalog *old, *next;
    struct chain *out;
    struct buffer key, value;
    unsigned n_warnings;
    uint64_t now_ms;
    struct t4_slice
        wanted_back; /* a module that the request removes, but a source requires */

    /* The permissions that the caller lacks. */
    struct buffer lacks, lacks_text;
    const struct script_module *dependent; /* whose needs are being checked; or NULL */
    bool has_foreign_source; /* of a module that the caller may not even read */
    bool only_asks;          /* nothing is refused, so the audit log gets nothing */
};

/* --- responses ---------------------------------------------------------------------- */

static void
describe_item(struct chain *out, const struct script_item *item)
{
    const struct declaration *d = &item->is;
    struct chain one;

    chain_init(&one);
    if (d->kind == DECLARES_DEPENDENCY) {
        wire_bytes_field(out, PB_MODULE_DEPENDENCIES, d->name);
    } else if (d->kind == DECLARES_FUNCTION) {
        wire_bytes_field(&one, PB_FUNCTION_NAME, d->name);
        wire_varint_field(&one, PB_FUNCTION_READ_ONLY, d->flags & T4_FUNCTION_READ_ONLY);
        wire_message_field(out, PB_MODULE_FUNCTIONS, &one);
    } else {
        wire_bytes_field(&one, PB_TRIGGER_NAME, slice_str(item->title));
        wire_varint_field(&one, PB_TRIGGER_AFTER, d->flags & T4_TRIGGER_AFTER);
        for (uint32_t event = T4_ON_CREATE; event <= T4_ON_EXPIRE; event *= 2)
            if (d->events & event)
                wire_bytes_field(&one, PB_TRIGGER_EVENTS, slice_str(event_name(event)));
        wire_bytes_field(&one, PB_TRIGGER_KEY, d->key);
        wire_bytes_field(&one, PB_TRIGGER_RANGE_END, d->range_end);
        wire_varint_field(&one, PB_TRIGGER_MODE, d->mode);
        wire_message_field(out, PB_MODULE_TRIGGERS, &one);
    }
}

static bool
has_changed(const struct change *c, const struct script_module *m)
{
    const struct script_module *old = catalog_module(c->old, m->name);

    return old == NULL || old->version.source.data != m->version.source.data;
}

static void
describe(struct change *c, const struct script_module *m, const struct module_version *v)
{
    bool is_load =
        c->request->op == SCRIPT_LOAD || c->request->op == SCRIPT_ROLLBACK_LOAD;
    bool removed = is_load && catalog_module(c->next, m->name) == NULL;
    bool current = !removed && v->number == m->version.number;
    uint8_t digest[SHA256_BYTES];
    char hex[2 * SHA256_BYTES + 1];
    struct chain one;

    sha256(v->source, digest);
    sha256_hex(digest, hex);
    chain_init(&one);
    wire_bytes_field(&one, PB_MODULE_NAME, m->name);
    wire_varint_field(&one, PB_MODULE_VERSION, v->number);
    wire_varint_field(&one, PB_MODULE_CURRENT, current);
    wire_bytes_field(&one, PB_MODULE_SHA256, slice_str(hex));
    if (utf8_valid(v->author))
        wire_bytes_field(&one, PB_MODULE_AUTHOR, v->author);
    wire_varint_field(&one, PB_MODULE_TIME_MS, v->time_ms);
    if (c->request->op == SCRIPT_GET)
        wire_bytes_field(&one, PB_MODULE_SOURCE, v->source);
    for (size_t i = 0; current && i < m->n_items; i++)
        describe_item(&one, &m->items[i]);
    wire_varint_field(&one, PB_MODULE_UNCHANGED,
                      is_load && !removed && !has_changed(c, m));
    wire_varint_field(&one, PB_MODULE_REMOVED, removed);
    wire_message_field(c->out, PB_MODULES_RESPONSE_MODULES, &one);
}

static void
describe_result(struct change *c, struct t4_slice name)
{
    const struct script_module *m = catalog_module(c->next, name);

    describe(c, m, &m->version);
}

static void __attribute__((format(printf, 2, 3)))
warn(struct change *c, const char *format, ...)
{
    struct failure_report printable;
    char raw[512];

    format_arguments(raw, format);
    /* The field must be UTF-8, whatever a source or a plugin supplies. */
    failure_set(&printable, CODE_UNKNOWN, "%s",
                c->n_warnings < WARNINGS_MAX ? raw : "further warnings are not shown");
    if (c->n_warnings++ <= WARNINGS_MAX)
        wire_bytes_field(c->out, PB_MODULES_RESPONSE_WARNINGS, slice_str(printable.text));
}

/* --- permission --------------------------------------------------------------------- */

static bool
may(const struct change *c, uint32_t access, struct t4_slice key, struct t4_slice end)
{
    return c->work->hooks->permit_keys(
               c->work, access | (c->only_asks ? SCRIPT_ACCESS_QUESTION : 0), key, end) ==
           ETCD_OK;
}

static bool
may_use(const struct change *c, struct t4_slice name)
{
    return may(c, SCRIPT_ACCESS_MODULE, name, slice_of(NULL, 0));
}

static bool
is_deployer(const struct change *c)
{
    return !may(c, T4_ACCESS_ADMIN, slice_of(NULL, 0), slice_of(NULL, 0));
}

/* Notes a missing permission, unless the same `kind` was already noted for `object`. */
static void __attribute__((format(printf, 4, 5)))
lack(struct change *c, uint8_t kind, struct t4_slice object, const char *format, ...)
{
    char text[700];

    if (c->lacks_text.len > LACKS_BYTES_MAX)
        return;
    for (struct byte_reader r = reader_of(buffer_slice(&c->lacks));
         reader_left(&r) > 0;) {
        bool is_same_kind = reader_u8(&r) == kind;

        if (slice_equal(reader_counted(&r), object) && is_same_kind)
            return;
    }
    buffer_append_u8(&c->lacks, kind);
    buffer_append_counted(&c->lacks, object);
    format_arguments(text, format);
    if (c->lacks_text.len > 0)
        buffer_append_text(&c->lacks_text, "; ");
    if (c->dependent != NULL)
        buffer_printf(&c->lacks_text, "the module %.*s would run the changed code: ",
                      SLICE_ARGS(c->dependent->name));
    buffer_append_text(&c->lacks_text, text);
    if (c->lacks_text.len > LACKS_BYTES_MAX)
        buffer_append_text(&c->lacks_text, "; there may be more");
}

/* Refuses the request with all permissions that it has lacked so far, if any. */
static enum etcd_error
verdict(struct change *c)
{
    if (c->lacks.len == 0)
        return ETCD_OK;
    buffer_clear(&c->work->details);
    return WORK_FAIL(c->work, CODE_PERMISSION_DENIED, "%.*s",
                     SLICE_ARGS(buffer_slice(&c->lacks_text)));
}

static bool
need_name_for(struct change *c, const char *purpose, struct t4_slice name)
{
    struct t4_slice shown = abridged(name);

    if (may_use(c, name))
        return true;
    lack(c, 'n', shown, "%s %.*s needs the permission to call the prefix \"%.*s.\"",
         purpose, SLICE_ARGS(shown), SLICE_ARGS(shown));
    return false;
}

static bool
need_name(struct change *c, struct t4_slice name)
{
    return need_name_for(c, "the module", name);
}

static bool
may_read_and_write(const struct change *c, struct t4_slice key, struct t4_slice end)
{
    return may(c, T4_ACCESS_WRITE, key, end) && may(c, T4_ACCESS_READ, key, end);
}

/* Without keys=, a module reaches all keys.  Version 0 is left out of the message. */
static void
need_prefixes(struct change *c, struct t4_slice name, uint64_t version,
              struct t4_slice list)
{
    char which[48] = "";

    if (version != 0)
        snprintf(which, sizeof which, "version %" PRIu64 " of ", version);
    do {
        struct t4_slice prefix = script_split(&list, ','), shown = abridged(prefix);

        buffer_clear(&c->key);
        if (may_read_and_write(
                c, prefix,
                range_prefix_end(prefix, buffer_reserve(&c->key, prefix.len + 1))))
            continue;
        if (prefix.len == 0)
            lack(c, 'a', name,
                 "%sthe module %.*s can use all keys, and you cannot; it needs keys= in "
                 "its header",
                 which, SLICE_ARGS(name));
        else
            lack(
                c, 'p', prefix,
                "%sthe module %.*s has \"%.*s\" in keys=, so you need permission to read "
                "and write that prefix",
                which, SLICE_ARGS(name), SLICE_ARGS(shown));
    } while (list.len > 0);
}

/* `m` may be NULL.  Whoever may not read it learns nothing else about it. */
static void
need_to_change(struct change *c, const struct script_module *m)
{
    if (m == NULL || !need_name(c, m->name))
        return;
    /* A header that we cannot read may allow all keys. */
    need_prefixes(c, m->name, m->version.number,
                  m->problem == NULL ? m->header.keys : slice_str(""));
    for (const struct script_item *t = m->items; t < m->items + m->n_items; t++)
        if (t->is.kind == DECLARES_TRIGGER &&
            !may_read_and_write(c, t->is.key, t->is.range_end))
            lack(c, 't', slice_str(t->title),
                 "you need permission to read and write all keys that the trigger %s "
                 "covers",
                 t->title);
}

static enum etcd_error
permit_change(struct change *c, const struct script_module *m)
{
    need_to_change(c, m);
    return verdict(c);
}

static void
change_free(struct change *c)
{
    buffer_free(&c->key);
    buffer_free(&c->value);
    buffer_free(&c->lacks);
    buffer_free(&c->lacks_text);
}

static bool
may_change(struct script_work *w, const struct script_module *m)
{
    struct change question = {w, .only_asks = true};
    bool allowed;

    need_to_change(&question, m);
    allowed = question.lacks.len == 0;
    change_free(&question);
    return allowed;
}

/* --- records ------------------------------------------------------------------------ */

static void
put(struct change *c, struct t4_slice key)
{
    struct t4_slice value = buffer_slice(&c->value);
    bool applied = catalog_apply(&c->next, key, &value);

    CHECK(applied);
}

/* Writes a module's record with its old declarations.  `trigger` gets the requested mode. */
static void
put_module(struct change *c, struct t4_slice name, uint64_t version,
           const struct script_item *trigger)
{
    const struct script_module *old = catalog_module(c->old, name);

    module_begin(&c->value, version);
    for (size_t i = 0; old != NULL && i < old->n_items; i++) {
        struct declaration d = old->items[i].is;

        if (&old->items[i] == trigger)
            d.mode = (enum trigger_mode)c->request->mode;
        module_declare(&c->value, &d);
    }
    put(c, module_key(&c->key, name));
}

/* Steps *v to the module's next stored version.  Start with zeros. */
static bool
next_version(const struct catalog *catalog, struct t4_slice name,
             struct module_version *v)
{
    return v->number < INT64_MAX && catalog_version_from(catalog, name, v->number + 1, v);
}

static uint64_t
newest_below(const struct catalog *catalog, struct t4_slice name, uint64_t limit)
{
    uint64_t number = 0;

    for (struct module_version v = {0};
         next_version(catalog, name, &v) && v.number < limit;)
        number = v.number;
    return number;
}

static void
delete_versions_up_to(struct change *c, struct t4_slice name, uint64_t last)
{
    for (struct module_version v = {0};
         next_version(c->old, name, &v) && v.number <= last;)
        catalog_apply(&c->next, module_version_key(&c->key, name, v.number), NULL);
}

/* --- compiling ---------------------------------------------------------------------- */

static bool
is_affected(const struct change *c, const struct catalog *draft,
            const struct script_module *m)
{
    for (size_t i = 0; i < m->n_items; i++) {
        const struct declaration *d = &m->items[i].is;
        const struct script_module *used =
            d->kind == DECLARES_DEPENDENCY ? catalog_module(draft, d->name) : NULL;

        if (used != NULL && has_changed(c, used))
            return true;
    }
    return false;
}

static void
on_warning(struct t4_session *s, uint32_t line, const char *message)
{
    struct change *c = container_of(s->declarations, struct change, value);

    warn(c, "%.*s:%" PRIu32 ": %s", SLICE_ARGS(s->module->name), line, message);
}

/*
 * Requiring a module shows what is in it, so it needs the same right as reading it.  The
 * compilation goes on without that module, to find what else is missing.
 */
static bool
may_require(struct t4_session *s, struct t4_slice name)
{
    struct change *c = container_of(s->declarations, struct change, value);
    const struct script_module *m = catalog_module(c->work->catalog, name);

    if (m == NULL && (m = catalog_module(c->old, name)) != NULL) {
        c->wanted_back = m->name;
        return true;
    }
    if (m == NULL || need_name_for(c, "requiring", name))
        return true;
    for (const struct script_item *d = m->items; d < m->items + m->n_items; d++)
        if (d->is.kind == DECLARES_DEPENDENCY)
            need_name_for(c, "requiring", d->is.name);
    return false;
}

static enum etcd_error
fail_as_required(struct change *c, struct t4_slice user, struct t4_slice used)
{
    return WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                     "the module %.*s requires %.*s; %s", SLICE_ARGS(user),
                     SLICE_ARGS(used),
                     c->request->prune ? "add that to the load, or it would be pruned"
                                       : "remove or change it first");
}

static enum etcd_error
check_dependencies(struct change *c, const struct script_module *m)
{
    for (const struct script_item *d = m->items; d < m->items + m->n_items; d++)
        if (d->is.kind == DECLARES_DEPENDENCY &&
            catalog_module(c->next, d->is.name) == NULL &&
            catalog_module(c->old, d->is.name) != NULL)
            return fail_as_required(c, m->name, d->is.name);
    return ETCD_OK;
}

/* A source that is already current is not compiled, but its mistakes are still there. */
static void
lint_unchanged(struct change *c, struct t4_slice name)
{
    struct t4_session s = {.work = c->work,
                           .module = catalog_module(c->next, name),
                           .declarations = &c->value,
                           .warning = on_warning,
                           .may_require = may_require};

    if (has_changed(c, s.module))
        return;
    c->work->catalog = c->next;
    module_begin(&c->value, s.module->version.number);
    (void)run_compile(&s); /* loading the same source succeeds even if it cannot run */
    c->work->catalog = c->old;
}

/* Whoever repairs a trigger expects it to run, but the operator's mode survives the load. */
static void
warn_of_idle_triggers(struct change *c, const struct script_module *m)
{
    for (const struct script_item *t = m->items; t < m->items + m->n_items; t++) {
        bool off = t->is.mode == TRIGGER_OFF;
        const char *quote;

        if (t->is.kind != DECLARES_TRIGGER || t->is.mode == TRIGGER_ON ||
            (t->is.flags & (off ? T4_TRIGGER_OFF : T4_TRIGGER_LOG_ONLY)))
            continue;
        quote = strpbrk(t->title, " !\"#$&()*;<>?[\\]^`{|}~") != NULL ? "'" : "";
        warn(c, "the trigger %s is still %s; to turn it on: t4 script trigger %s%s%s on",
             t->title, off ? "off" : "log-only", quote,
             strchr(t->title, '\'') != NULL ? "MODULE/NAME" : t->title, quote);
    }
}

static enum etcd_error
compile_module(struct change *c, const struct script_module *m)
{
    struct t4_session s = {.work = c->work,
                           .module = m,
                           .declarations = &c->value,
                           .may_require = may_require};
    struct script_work *w = c->work;
    enum etcd_error error;

    if (has_changed(c, m))
        s.warning = on_warning;
    module_begin(&c->value, m->version.number);
    error = run_compile(&s);
    if (error == ETCD_OK)
        put(c, module_key(&c->key, m->name));
    else if (error == ETCD_FAILURE && c->wanted_back.len > 0)
        fail_as_required(c, m->name, c->wanted_back);
    else if (error == ETCD_FAILURE && has_changed(c, m))
        WORK_FAIL(w, w->failure->code, "cannot load %.*s: %s", SLICE_ARGS(m->name),
                  w->failure->text);
    else if (error == ETCD_FAILURE)
        WORK_FAIL(w, CODE_FAILED_PRECONDITION,
                  "the change would break the module %.*s: %s", SLICE_ARGS(m->name),
                  w->failure->text);
    return error;
}

static enum etcd_error
check_triggers(struct change *c, const struct script_module *m)
{
    for (const struct script_item *t = m->items; t < m->items + m->n_items; t++) {
        if (t->is.kind != DECLARES_TRIGGER || m->problem != NULL)
            continue;
        if (module_item(m, DECLARES_TRIGGER, t->is.name) != t)
            return WORK_FAIL(c->work, CODE_INVALID_ARGUMENT, "two triggers are named %s",
                             t->title);
        if (!m->header.allow_registry &&
            (trigger_covers(&t->is, slice_str(REGISTRY)) ||
             slice_has_prefix(t->is.key, slice_str(REGISTRY))))
            return WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                             "trigger %s covers keys in " REGISTRY
                             ", where a mistake can stop Kubernetes; narrow it, or add "
                             "allow-registry to the header",
                             t->title);
    }
    return ETCD_OK;
}

/* A request that does not grow the catalog always passes. */
static enum etcd_error
seal_within_limits(struct change *c)
{
    const struct catalog *a = c->old, *b = c->next;

    catalog_seal(c->next);
    if ((b->bytes > CATALOG_BYTES_MAX && b->bytes > a->bytes) ||
        (b->n_modules > CATALOG_MODULES_MAX && b->n_modules > a->n_modules) ||
        (b->n_triggers > CATALOG_TRIGGERS_MAX && b->n_triggers > a->n_triggers))
        return WORK_FAIL(c->work, CODE_RESOURCE_EXHAUSTED,
                         "a database holds at most %u modules, %u active triggers and %u "
                         "MiB of sources; remove some first",
                         CATALOG_MODULES_MAX, CATALOG_TRIGGERS_MAX,
                         CATALOG_BYTES_MAX >> 20);
    return ETCD_OK;
}

/* Checks the modules of `catalog` whose code the request changes. */
static void
need_for_changes(struct change *c, const struct catalog *catalog)
{
    for (size_t i = 0; i < c->next->n_modules; i++) {
        const struct script_module *m = &c->next->modules[i];
        const struct script_module *old = catalog_module(c->old, m->name);

        if (!has_changed(c, m) &&
            (c->has_foreign_source || !is_affected(c, c->next, old)))
            continue;
        c->dependent = has_changed(c, m) ? NULL : m;
        need_to_change(c, catalog_module(catalog, m->name));
    }
    c->dependent = NULL;
}

static bool
had_range(const struct script_module *old, const struct declaration *d)
{
    for (const struct script_item *t = old->items; t < old->items + old->n_items; t++)
        if (t->is.kind == DECLARES_TRIGGER && slice_equal(t->is.key, d->key) &&
            slice_equal(t->is.range_end, d->range_end))
            return true;
    return false;
}

/* True if `old` required the module, or one that now does. */
static bool
had_dependency(const struct change *c, const struct script_module *old,
               struct t4_slice name)
{
    for (const struct script_item *d = old->items; d < old->items + old->n_items; d++) {
        const struct script_module *used = d->is.kind == DECLARES_DEPENDENCY
                                               ? catalog_module(c->next, d->is.name)
                                               : NULL;

        if (used != NULL && (slice_equal(used->name, name) ||
                             module_item(used, DECLARES_DEPENDENCY, name) != NULL))
            return true;
    }
    return false;
}

/* What a module declares may depend on what its libraries return. */
static enum etcd_error
check_gains(struct change *c, const struct script_module *m)
{
    const struct script_module *old = catalog_module(c->old, m->name);

    if (!m->version.by_deployer || has_changed(c, m) || !is_affected(c, c->next, old))
        return ETCD_OK;
    for (const struct script_item *t = m->items; t < m->items + m->n_items; t++) {
        bool is_trigger = t->is.kind == DECLARES_TRIGGER;

        if (is_trigger ? !had_range(old, &t->is)
                       : t->is.kind == DECLARES_DEPENDENCY &&
                             !had_dependency(c, old, t->is.name))
            return WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                             "the change would give the module %.*s, which a deployer "
                             "loaded, %s %.*s; change or remove that module first",
                             SLICE_ARGS(m->name),
                             is_trigger ? "new keys for the trigger"
                                        : "the new dependency",
                             SLICE_ARGS(t->is.name));
    }
    return ETCD_OK;
}

static enum etcd_error
compile_changes(struct change *c)
{
    enum etcd_error error = seal_within_limits(c);
    struct catalog *draft = c->work->catalog = catalog_ref(c->next);
    const struct script_module *m, *end = draft->modules + draft->n_modules;

    if (error == ETCD_OK)
        need_for_changes(c, c->old);
    /* The changed modules go first, so that a syntax error is blamed on its own file. */
    for (m = draft->modules; error == ETCD_OK && m < end; m++)
        if (has_changed(c, m))
            error = compile_module(c, m);
    for (m = draft->modules; error == ETCD_OK && c->lacks.len == 0 && m < end; m++)
        if (!has_changed(c, m) && is_affected(c, draft, m))
            error = compile_module(c, m);
    c->work->catalog = c->old;
    catalog_unref(draft);
    if (error == ETCD_OK)
        error = seal_within_limits(c);
    catalog_seal(c->next);
    /* A missing permission may have caused the failure. */
    if (error == ETCD_OK || (error == ETCD_FAILURE && c->lacks.len > 0)) {
        need_for_changes(c, c->next);
        error = verdict(c);
    }
    for (size_t i = 0; error == ETCD_OK && i < c->next->n_modules; i++)
        error = check_dependencies(c, &c->next->modules[i]);
    for (size_t i = 0; error == ETCD_OK && i < c->next->n_modules; i++)
        error = check_gains(c, &c->next->modules[i]);
    for (size_t i = 0; error == ETCD_OK && i < c->next->n_modules; i++)
        error = check_triggers(c, &c->next->modules[i]);
    return error;
}

/*
 * Describes the named modules, and those that the request removes.  It also warns for those that
 * run their changed code.
 */
static void
describe_changes(struct change *c, const struct t4_slice *names, size_t n)
{
    c->n_warnings = 0; /* mistakes in the sources must not crowd these out */
    for (const struct script_module *m = c->next->modules;
         m < c->next->modules + c->next->n_modules; m++) {
        bool concerned = is_affected(c, c->next, m);

        for (size_t i = 0; i < n; i++)
            concerned = concerned || slice_equal(names[i], m->name);
        if (concerned)
            warn_of_idle_triggers(c, m);
    }
    for (size_t i = 0; i < n; i++)
        describe_result(c, names[i]);
    for (const struct script_module *m = c->old->modules;
         m < c->old->modules + c->old->n_modules; m++)
        if (catalog_module(c->next, m->name) == NULL)
            describe(c, m, &m->version);
}

/* --- records of loads --------------------------------------------------------------- */

static struct version_id
id_of(const struct script_module *m)
{
    return m != NULL ? (struct version_id){m->version.number, m->version.time_ms}
                     : (struct version_id){};
}

static bool
is_same_version(struct version_id a, struct version_id b)
{
    return a.number == b.number && a.time_ms == b.time_ms;
}

/* Steps *load to the next older one.  Start with the number UINT64_MAX. */
static bool
older_load(const struct catalog *catalog, struct module_load *load)
{
    return catalog_load_below(catalog, load->number, load);
}

static void
put_load(struct change *c, const struct module_load *load)
{
    load_encode(&c->value, load);
    put(c, load_key(&c->key, load->number));
}

static bool
any_load_names(const struct catalog *catalog, struct t4_slice name)
{
    struct load_change change;

    for (struct module_load load = {.number = UINT64_MAX}; older_load(catalog, &load);)
        for (struct byte_reader r = reader_of(load.changes);
             load_read_change(&r, &change);)
            if (slice_equal(change.name, name))
                return true;
    return false;
}

/* Deletes the records up to `last`, and the sources that only they could have brought back. */
static void
delete_loads_up_to(struct change *c, uint64_t last)
{
    struct load_change change;

    for (struct module_load load = {.number = last + 1}; older_load(c->old, &load);) {
        catalog_apply(&c->next, load_key(&c->key, load.number), NULL);
        catalog_seal(c->next);
        for (struct byte_reader r = reader_of(load.changes);
             load_read_change(&r, &change); catalog_seal(c->next))
            if (catalog_module(c->next, change.name) == NULL &&
                !any_load_names(c->next, change.name))
                delete_versions_up_to(c, change.name, UINT64_MAX);
    }
}

static void
note_change(struct change *c, struct t4_slice name, struct buffer *changes)
{
    const struct script_module *old = catalog_module(c->old, name);
    struct load_change change = {name, id_of(old),
                                 .after = id_of(catalog_module(c->next, name))};

    if (is_same_version(change.before, change.after))
        return;
    if (old != NULL) { /* a rollback needs the modes of its triggers */
        module_begin(&c->value, old->version.number);
        for (size_t i = 0; i < old->n_items; i++)
            if (old->items[i].is.kind == DECLARES_TRIGGER)
                module_declare(&c->value, &old->items[i].is);
        change.old_record = buffer_slice(&c->value);
    }
    load_add_change(changes, &change);
}

/* A load that changes nothing leaves no record. */
static void
record_load(struct change *c)
{
    struct module_load load = {.number = UINT64_MAX};
    struct buffer changes = {0};

    for (size_t i = 0; i < c->next->n_modules; i++)
        note_change(c, c->next->modules[i].name, &changes);
    for (size_t i = 0; i < c->old->n_modules; i++)
        if (catalog_module(c->next, c->old->modules[i].name) == NULL)
            note_change(c, c->old->modules[i].name, &changes);
    if (changes.len == 0)
        return;
    load =
        (struct module_load){older_load(c->old, &load) ? load.number + 1 : 1, c->now_ms,
                             .author = c->work->user, .changes = buffer_slice(&changes)};
    put_load(c, &load);
    if (load.number > CATALOG_LOADS_MAX)
        delete_loads_up_to(c, load.number - CATALOG_LOADS_MAX);
    catalog_seal(c->next);
    if (!c->work->explains)
        wire_varint_field(c->out, PB_MODULES_RESPONSE_LOAD, load.number);
    buffer_free(&changes);
}

static bool
may_see_load(struct change *c, const struct module_load *load)
{
    struct load_change change;

    for (struct byte_reader r = reader_of(load->changes); load_read_change(&r, &change);)
        if (!work_caller_may(c->work, SCRIPT_ACCESS_MODULE, change.name,
                             slice_of(NULL, 0)))
            return false;
    return true;
}

static void
list_loads(struct change *c)
{
    for (struct module_load load = {.number = UINT64_MAX}; older_load(c->old, &load);) {
        struct load_change change;
        struct chain one, part;

        if (!may_see_load(c, &load))
            continue;
        chain_init(&one);
        wire_varint_field(&one, PB_LOAD_NUMBER, load.number);
        if (utf8_valid(load.author))
            wire_bytes_field(&one, PB_LOAD_AUTHOR, load.author);
        wire_varint_field(&one, PB_LOAD_TIME_MS, load.time_ms);
        wire_varint_field(&one, PB_LOAD_ROLLED_BACK, load.rolled_back);
        for (struct byte_reader r = reader_of(load.changes);
             load_read_change(&r, &change);) {
            chain_init(&part);
            wire_bytes_field(&part, PB_CHANGE_NAME, change.name);
            wire_varint_field(&part, PB_CHANGE_BEFORE, change.before.number);
            wire_varint_field(&part, PB_CHANGE_AFTER, change.after.number);
            wire_message_field(&one, PB_LOAD_CHANGES, &part);
        }
        wire_message_field(c->out, PB_MODULES_RESPONSE_LOADS, &one);
    }
}

/* --- rolling back a load ------------------------------------------------------------ */

static enum etcd_error
find_load(struct change *c, struct module_load *load)
{
    uint64_t number = (uint64_t)c->request->number;

    for (load->number = UINT64_MAX; older_load(c->old, load);)
        if ((number != 0 ? load->number == number : !load->rolled_back) &&
            may_see_load(c, load))
            return ETCD_OK;
    if (number == 0)
        return WORK_FAIL(c->work, CODE_NOT_FOUND,
                         "there is no load to roll back; t4 script log lists the loads");
    return WORK_FAIL(c->work, CODE_NOT_FOUND,
                     "there is no load %" PRIu64 "; t4 script log lists the loads",
                     number);
}

/*
 * Makes a stored version current.  A trigger whose mode would not survive that, because it is gone
 * or its source has another mode, gets the one in `old_record`.  The first declaration counts.
 */
static void
put_earlier_module(struct change *c, struct t4_slice name, uint64_t version,
                   struct t4_slice old_record)
{
    const struct script_module *m = catalog_module(c->old, name);
    struct byte_reader r = reader_of(old_record);
    bool has_record = module_read_begin(&r, &(uint64_t){});
    struct declaration d;

    module_begin(&c->value, version);
    while (has_record && module_read_next(&r, &d)) {
        const struct script_item *now = module_item(m, d.kind, d.name);

        if (now == NULL ||
            ((now->is.flags ^ d.flags) & (T4_TRIGGER_OFF | T4_TRIGGER_LOG_ONLY)))
            module_declare(&c->value, &d);
    }
    for (size_t i = 0; m != NULL && i < m->n_items; i++)
        module_declare(&c->value, &m->items[i].is);
    put(c, module_key(&c->key, name));
}

/* Returns the record that a version had when a load last replaced it.  It may be empty. */
static struct t4_slice
last_record_of(const struct catalog *catalog, struct t4_slice name, struct version_id id)
{
    struct load_change change;

    for (struct module_load load = {.number = UINT64_MAX}; older_load(catalog, &load);)
        for (struct byte_reader r = reader_of(load.changes);
             load_read_change(&r, &change);)
            if (slice_equal(change.name, name) && is_same_version(change.before, id))
                return change.old_record;
    return slice_str("");
}

static enum etcd_error
undo_change(struct change *c, const struct module_load *load,
            const struct load_change *change)
{
    const struct script_module *m = catalog_module(c->old, change->name);
    struct module_version v;

    if (is_same_version(id_of(m), change->before))
        return ETCD_OK;
    if (load->rolled_back || !is_same_version(id_of(m), change->after))
        return WORK_FAIL(
            c->work, CODE_FAILED_PRECONDITION,
            "cannot roll back load %" PRIu64 ": the module %.*s has changed since%s",
            load->number, SLICE_ARGS(change->name),
            load->rolled_back ? " that load was rolled back"
                              : "; roll back the later load first, or single modules");
    if (change->before.number == 0) {
        need_to_change(c, m);
        catalog_apply(&c->next, module_key(&c->key, change->name), NULL);
        return ETCD_OK;
    }
    if (!catalog_version_from(c->old, change->name, change->before.number, &v) ||
        !is_same_version((struct version_id){v.number, v.time_ms}, change->before))
        return WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                         "cannot roll back load %" PRIu64 ": version %" PRIu64
                         " of the module %.*s is no longer stored; load the old files "
                         "instead",
                         load->number, change->before.number, SLICE_ARGS(change->name));
    put_earlier_module(c, change->name, v.number, change->old_record);
    return ETCD_OK;
}

/* Repeating it for the same number changes nothing, so a lost response does no harm. */
static enum etcd_error
roll_back_load(struct change *c)
{
    struct buffer names = {0};
    struct load_change change;
    struct module_load load;
    enum etcd_error error = find_load(c, &load);

    if (error != ETCD_OK)
        return error;
    for (struct byte_reader r = reader_of(load.changes);
         error == ETCD_OK && load_read_change(&r, &change);) {
        error = undo_change(c, &load, &change);
        if (change.before.number != 0)
            buffer_append(&names, &change.name, sizeof change.name);
    }
    if (error == ETCD_OK) {
        load.rolled_back = true;
        put_load(c, &load);
        error = compile_changes(c);
    }
    if (error == ETCD_OK) {
        describe_changes(c, (const void *)names.data, names.len / sizeof change.name);
        wire_varint_field(c->out, PB_MODULES_RESPONSE_LOAD, load.number);
    }
    buffer_free(&names);
    return error;
}

/* --- loading ------------------------------------------------------------------------ */

static enum etcd_error
read_header(struct change *c, size_t i, struct t4_slice source, struct script_header *h)
{
    const struct script_settings *set = &c->work->runtime->options.set;
    struct error error;
    t4_status status = script_header_parse(source, h, &error);
    enum failure_code code =
        status == T4_E_INVALID ? CODE_INVALID_ARGUMENT : CODE_FAILED_PRECONDITION;
    const char *excess = h->fuel > set->max_fuel        ? "fuel"
                         : h->memory > set->max_memory  ? "memory"
                         : h->cpu_ns > set->max_time_ns ? "timeout"
                                                        : NULL;

    if (status == T4_OK && excess == NULL)
        return ETCD_OK;
    if (status == T4_OK)
        error_set(&error, T4_E_INVALID, "its %s= exceeds the server's --script-max-%s",
                  excess, excess);
    if (!script_name_is_valid(h->name))
        return WORK_FAIL(c->work, code, "cannot load source %zu: %s", i + 1,
                         error.message);
    return WORK_FAIL(c->work, code, "cannot load %.*s: %s", SLICE_ARGS(h->name),
                     error.message);
}

static enum etcd_error
add_version(struct change *c, struct t4_slice name, struct t4_slice source)
{
    const struct script_module *old = catalog_module(c->old, name);
    int64_t current = old != NULL ? (int64_t)old->version.number : -1;
    struct module_version v = {newest_below(c->old, name, INT64_MAX) + 1, c->now_ms,
                               c->work->user, source, is_deployer(c)};

    if (c->request->number != 0 && c->request->number != current)
        return old == NULL ? WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                                       "cannot load %.*s: a version was expected, but it "
                                       "does not exist",
                                       SLICE_ARGS(name))
                           : WORK_FAIL(c->work, CODE_FAILED_PRECONDITION,
                                       "cannot load %.*s: it is at version %" PRId64
                                       ", which was not expected",
                                       SLICE_ARGS(name), current);
    if (old != NULL && script_sources_equal(old->version.source, source))
        return ETCD_OK;
    module_version_encode(&c->value, &v);
    put(c, module_version_key(&c->key, name, v.number));
    if (v.number > MODULE_VERSIONS_MAX)
        delete_versions_up_to(c, name, v.number - MODULE_VERSIONS_MAX);
    put_module(c, name, v.number, NULL);
    return ETCD_OK;
}

/* `names` has counted strings. */
static bool
is_among(const struct buffer *names, struct t4_slice name)
{
    for (struct byte_reader r = reader_of(buffer_slice(names)); reader_left(&r) > 0;)
        if (slice_equal(reader_counted(&r), name))
            return true;
    return false;
}

/* Appends the module's name to `names`. */
static enum etcd_error
add_source(struct change *c, size_t i, struct t4_slice source, struct buffer *names)
{
    struct buffer room = {0};
    struct script_header h;
    enum etcd_error error;

    source = script_source_clean(source, &room);
    error = read_header(c, i, source, &h);
    if (error == ETCD_OK && is_among(names, h.name))
        error = WORK_FAIL(c->work, CODE_INVALID_ARGUMENT, "two sources are named %.*s",
                          SLICE_ARGS(h.name));
    if (error == ETCD_OK && need_name(c, h.name)) {
        error = add_version(c, h.name, source);
    } else if (error == ETCD_OK) {
        c->has_foreign_source = true;
        need_prefixes(c, h.name, 0, h.keys);
    }
    buffer_append_counted(names, h.name);
    buffer_free(&room);
    return error;
}

/* The sources stay, for a rollback. */
static void
prune(struct change *c, const struct buffer *names)
{
    for (const struct script_module *m = c->old->modules;
         m < c->old->modules + c->old->n_modules; m++)
        if (!is_among(names, m->name) && may_change(c->work, m)) {
            need_to_change(c, m); /* by the rights that the request is bound to */
            catalog_apply(&c->next, module_key(&c->key, m->name), NULL);
        }
    wire_varint_field(c->out, PB_MODULES_RESPONSE_PRUNED, true);
}

static enum etcd_error
load(struct change *c)
{
    struct t4_slice list[CATALOG_MODULES_MAX];
    size_t n = c->request->n_strings;
    enum etcd_error error = ETCD_OK;
    struct buffer names = {0};
    struct byte_reader r;

    if (n == 0 || n > CATALOG_MODULES_MAX || (n > 1 && c->request->number != 0))
        return WORK_FAIL(
            c->work, CODE_INVALID_ARGUMENT,
            "a load takes 1 to %u sources, and only one with an expected version",
            CATALOG_MODULES_MAX);
    for (size_t i = 0; error == ETCD_OK && i < n; i++)
        error = add_source(c, i, c->request->strings[i], &names);
    if (error == ETCD_OK && c->request->prune)
        prune(c, &names);
    if (error == ETCD_OK)
        error = compile_changes(c);
    if (error == ETCD_OK && c->work->records_loads)
        record_load(c);
    r = reader_of(buffer_slice(&names));
    for (size_t i = 0; error == ETCD_OK && i < n; i++)
        lint_unchanged(c, list[i] = reader_counted(&r));
    if (error == ETCD_OK)
        describe_changes(c, list, n);
    buffer_free(&names);
    return error;
}

/* --- the other requests ------------------------------------------------------------- */

static enum etcd_error
not_found(struct change *c, const char *what)
{
    struct t4_slice shown = abridged(c->request->name);

    return WORK_FAIL(c->work, CODE_NOT_FOUND,
                     "there is no %s \"%.*s\"; t4 script list shows the modules", what,
                     SLICE_ARGS(shown));
}

/* Serves GET and ROLLBACK. */
static enum etcd_error
use_version(struct change *c, const struct script_module *m)
{
    uint64_t number = (uint64_t)c->request->number;
    bool rolls_back = c->request->op == SCRIPT_ROLLBACK;
    struct module_version v;
    enum etcd_error error;

    if (number == 0)
        number = rolls_back ? newest_below(c->old, m->name, m->version.number)
                            : m->version.number;
    if (!catalog_version_from(c->old, m->name, number, &v) || v.number != number)
        return WORK_FAIL(
            c->work, CODE_NOT_FOUND,
            "the module %.*s has no %s version; t4 script log shows the stored ones",
            SLICE_ARGS(m->name), number == 0 ? "older" : "such");
    if (!rolls_back) {
        describe(c, m, &v);
        return ETCD_OK;
    }
    put_earlier_module(
        c, m->name, number,
        number == m->version.number
            ? slice_str("")
            : last_record_of(c->old, m->name, (struct version_id){number, v.time_ms}));
    error = compile_changes(c);
    if (error == ETCD_OK)
        describe_changes(c, &m->name, 1);
    return error;
}

static enum etcd_error
remove_module(struct change *c, const struct script_module *m)
{
    if (permit_change(c, m) != ETCD_OK)
        return ETCD_FAILURE;
    for (size_t i = 0; i < c->old->n_modules; i++) {
        const struct script_module *user = &c->old->modules[i];

        if (user != m && module_item(user, DECLARES_DEPENDENCY, m->name) != NULL)
            return fail_as_required(c, user->name, m->name);
    }
    delete_versions_up_to(c, m->name, UINT64_MAX);
    catalog_apply(&c->next, module_key(&c->key, m->name), NULL);
    describe(c, m, &m->version);
    return ETCD_OK;
}

/* This compiles nothing, so it also works for a module that cannot run. */
static enum etcd_error
set_trigger(struct change *c)
{
    const struct script_item *t =
        catalog_item(c->old, DECLARES_TRIGGER, c->request->name);
    struct t4_slice title = c->request->name;
    enum etcd_error error;

    if (!need_name(c, script_split(&title, '/')))
        return verdict(c);
    if (t == NULL)
        return not_found(c, "trigger");
    if ((error = permit_change(c, t->module)) != ETCD_OK)
        return error;
    if ((uint32_t)c->request->mode > TRIGGER_LOG_ONLY)
        return WORK_FAIL(c->work, CODE_INVALID_ARGUMENT,
                         "a trigger's mode is ON, OFF or LOG_ONLY");
    put_module(c, t->module->name, t->module->version.number, t);
    error = seal_within_limits(c);
    describe_result(c, t->module->name);
    return error;
}

/* A message may quote whatever the version that failed could see. */
static bool
may_see_reach(struct script_work *w, const struct error_origin *e)
{
    struct change question = {w, .only_asks = true};
    bool allowed;

    need_prefixes(&question, e->title, 0, e->keys);
    allowed =
        question.lacks.len == 0 && (e->key.len + e->range_end.len == 0 ||
                                    may(&question, T4_ACCESS_READ, e->key, e->range_end));
    change_free(&question);
    return allowed;
}

static bool
wants_errors_of(void *change, const struct error_origin *e)
{
    struct change *c = change;
    struct t4_slice wanted = c->request->name, title = e->title, module = title;
    const struct script_module *m;

    for (module.len = 0; module.len < title.len; module.len++)
        if (title.data[module.len] == '.' || title.data[module.len] == '/')
            break;
    if (wanted.len > 0 && !slice_equal(wanted, title) && !slice_equal(wanted, module))
        return false;
    m = catalog_module(c->old, module);
    return m != NULL ? may_change(c->work, m) && may_see_reach(c->work, e)
                     : !is_deployer(c);
}

enum etcd_error
manage_check_version(struct script_work *w, const struct script_request *r,
                     const struct script_module *m)
{
    if (r->if_version == 0 || r->if_version == m->version.number)
        return ETCD_OK;
    return WORK_FAIL(w, CODE_FAILED_PRECONDITION,
                     "the module %.*s is at version %" PRIu64 ", which was not expected",
                     SLICE_ARGS(m->name), m->version.number);
}

static enum etcd_error
dispatch(struct change *c)
{
    const struct script_request *r = c->request;
    const struct script_module *m = catalog_module(c->old, r->name);

    if (r->op == SCRIPT_LOAD)
        return load(c);
    if (r->op == SCRIPT_ROLLBACK_LOAD)
        return roll_back_load(c);
    if (r->op == SCRIPT_LOADS) {
        list_loads(c);
        return ETCD_OK;
    }
    if (r->op == SCRIPT_ERRORS) {
        tally_list_errors(c->work->runtime, wants_errors_of, c, c->out);
        return ETCD_OK;
    }
    if (r->op == SCRIPT_SET_TRIGGER)
        return set_trigger(c);
    if (r->op == SCRIPT_LIST && r->name.len == 0) {
        for (size_t i = 0; i < c->old->n_modules; i++)
            if (may_use(c, c->old->modules[i].name))
                describe_result(c, c->old->modules[i].name);
        return ETCD_OK;
    }
    if (!need_name(c, r->name))
        return verdict(c);
    if (m == NULL)
        return not_found(c, "module");
    if (manage_check_version(c->work, r, m) != ETCD_OK)
        return ETCD_FAILURE;
    if (r->op != SCRIPT_LIST)
        return r->op == SCRIPT_REMOVE ? remove_module(c, m) : use_version(c, m);
    for (struct module_version v = {0}; next_version(c->old, m->name, &v);)
        describe(c, m, &v);
    return ETCD_OK;
}

static struct change
begin_change(struct script_work *w, const struct script_request *r, struct chain *out)
{
    struct env *env = w->runtime->options.env;

    return (struct change){
        w, r, w->catalog, catalog_ref(w->catalog), out, .now_ms = env_wall_ms(env)};
}

enum etcd_error
script_manage(struct script_work *w, const struct script_request *r, struct chain *out,
              struct catalog **next)
{
    struct change c = begin_change(w, r, out);
    enum etcd_error error = dispatch(&c);

    catalog_seal(c.next);
    *next = c.next;
    change_free(&c);
    return error;
}

/* A dry run could try out a function's secrets without a trace, so it is for its deployers. */
enum etcd_error
manage_prepare_dry_run(struct script_work *w, const struct script_request *r)
{
    struct t4_slice title = r->name;
    struct buffer names = {0};
    enum etcd_error error = ETCD_OK;
    struct chain warnings;
    struct change c;

    if (r->source.len > 0 && w->brief)
        return work_retry(w, RETRY_ON_WORKER);
    chain_init(&warnings);
    c = begin_change(w, r, &warnings);
    if (r->source.len > 0 && (error = add_source(&c, 0, r->source, &names)) == ETCD_OK &&
        (error = compile_changes(&c)) == ETCD_OK)
        w->catalog = w->draft = catalog_ref(c.next);
    if (error == ETCD_OK && w->is_limited)
        error = permit_change(&c, catalog_module(w->catalog, script_split(&title, '.')));
    catalog_unref(c.next);
    change_free(&c);
    chain_free(&warnings);
    buffer_free(&names);
    return error;
}
