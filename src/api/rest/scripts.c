/*
 * scripts.c - modules, calls and triggers: the routes of t4.v1.Script.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/parse.h"
#include "data/script/header.h"
#include "pb/t4pb/script.pb-c.h"

#define SCRIPT "/t4.v1.Script/"
/* In the order of their numbers in script.proto. */
#define MODES "on|off|log"
#define WRITES "put|delete|expire"

static ProtobufCBinaryData *
read_list(struct rest_call *c, const char *name, size_t *n)
{
    const json_t *list = json_object_get(c->in, name);
    ProtobufCBinaryData *all;

    *n = json_array_size(list);
    all = owned_add(c->memory, (*n + 1) * sizeof *all);
    for (size_t i = 0; i < *n; i++)
        all[i] = rest_to_pb(rest_slice(json_array_get(list, i)));
    return all;
}

/* Joins the path's module and name. */
static char *
full_name(struct rest_call *c, char separator)
{
    const char *module = rest_text(c->in, "module"), *name = rest_text(c->in, "name");
    size_t size = strlen(module) + 1 + strlen(name) + 1;
    char *text = owned_add(c->memory, size);

    snprintf(text, size, "%s%c%s", module, separator, name);
    return text;
}

/* --- modules ------------------------------------------------------------------------ */

static void
set_module(json_t *o, const T4__V1__Module *m)
{
    rest_set_text(o, "name", m->name);
    rest_set_int(o, "version", (int64_t)m->version);
    rest_set_bool(o, "current", m->current);
    rest_set_text(o, "sha256", m->sha256);
    rest_set_text(o, "author", m->author);
    rest_set_int(o, "time", m->time_ms);
    if (m->source.len > 0)
        rest_set_bytes(o, "source", rest_from_pb(m->source));
    if (m->unchanged)
        rest_set_bool(o, "unchanged", true);
    if (m->removed)
        rest_set_bool(o, "removed", true);
    for (size_t i = 0; i < m->n_functions; i++) {
        rest_add_bytes(o, "functions", slice_str(m->functions[i]->name));
        if (m->functions[i]->read_only)
            rest_add_bytes(o, "read_only", slice_str(m->functions[i]->name));
    }
    for (size_t i = 0; i < m->n_triggers; i++)
        rest_add_bytes(o, "triggers", slice_str(m->triggers[i]->name));
    for (size_t i = 0; i < m->n_dependencies; i++)
        rest_add_bytes(o, "dependencies", slice_str(m->dependencies[i]));
}

static void
show_warnings(struct rest_call *c, const T4__V1__ModulesResponse *r)
{
    if (r != NULL && r->load != 0)
        rest_set_int(c->out, "load", (int64_t)r->load);
    for (size_t i = 0; r != NULL && i < r->n_warnings; i++)
        rest_add_bytes(c->out, "warnings", slice_str(r->warnings[i]));
}

static void
show_one(struct rest_call *c, const T4__V1__ModulesResponse *r)
{
    if (r != NULL && r->n_modules > 0)
        set_module(c->out, r->modules[0]);
    show_warnings(c, r);
}

static void
show_all(struct rest_call *c, const T4__V1__ModulesResponse *r)
{
    for (size_t i = 0; r != NULL && i < r->n_modules; i++)
        set_module(rest_add(c->out, "items"), r->modules[i]);
    show_warnings(c, r);
}

static const T4__V1__ModulesResponse *
ask_modules(struct rest_call *c, const char *method)
{
    T4__V1__ModuleRequest q = T4__V1__MODULE_REQUEST__INIT;

    q.name = rest_text(c->in, "module");
    q.version = (uint64_t)rest_int(c->in, "version");
    q.if_version = (uint64_t)rest_int(c->in, "if_version");
    return rest_rpc(c, method, &q.base, &t4__v1__modules_response__descriptor);
}

/* The service has one code for this and for a missing dependency, so we look ourselves. */
static void
explain_conflict(struct rest_call *c, int64_t expected)
{
    struct rest_call *lookup;
    const T4__V1__ModulesResponse *r;

    if (c->problem != PROBLEM_CONFLICT || expected == 0)
        return;
    lookup = rest_call_copy(c);
    json_object_del(lookup->in, "version");
    json_object_del(lookup->in, "if_version");
    r = ask_modules(lookup, SCRIPT "Get");
    if (r != NULL ? (int64_t)r->modules[0]->version != expected
                  : lookup->problem == PROBLEM_NOT_FOUND && expected > 0)
        rest_retype(c, PROBLEM_PRECONDITION);
    rest_call_free(lookup);
}

static void
list_scripts(struct rest_call *c)
{
    show_all(c, ask_modules(c, SCRIPT "List"));
}

static void
list_script_versions(struct rest_call *c)
{
    list_scripts(c);
}

static void
get_script(struct rest_call *c)
{
    show_one(c, ask_modules(c, SCRIPT "Get"));
    if (c->problem == PROBLEM_NONE)
        rest_header(c, "ETag", "\"%lld\"", (long long)rest_int(c->out, "version"));
}

static void
roll_back_script(struct rest_call *c)
{
    show_one(c, ask_modules(c, SCRIPT "Rollback"));
    explain_conflict(c, rest_int(c->in, "if_version"));
}

static void
list_loads(struct rest_call *c)
{
    const T4__V1__ModulesResponse *r = ask_modules(c, SCRIPT "Loads");

    for (size_t i = 0; r != NULL && i < r->n_loads; i++) {
        const T4__V1__Load *load = r->loads[i];
        json_t *o = rest_add(c->out, "items");

        rest_set_int(o, "load", (int64_t)load->number);
        rest_set_text(o, "author", load->author);
        rest_set_int(o, "time", load->time_ms);
        rest_set_bool(o, "rolled_back", load->rolled_back);
        for (size_t k = 0; k < load->n_changes; k++) {
            json_t *change = rest_add(o, "changes");

            rest_set_text(change, "name", load->changes[k]->name);
            rest_set_int(change, "before", (int64_t)load->changes[k]->before);
            rest_set_int(change, "after", (int64_t)load->changes[k]->after);
        }
    }
}

static void
roll_back_load(struct rest_call *c)
{
    T4__V1__RollbackLoadRequest q = T4__V1__ROLLBACK_LOAD_REQUEST__INIT;

    if (rest_has(c->in, "load") == rest_bool(c->in, "last")) {
        rest_fail(c, PROBLEM_INVALID,
                  "send either the number of a load, or \"last\": true");
        return;
    }
    q.load = (uint64_t)rest_int(c->in, "load");
    q.dry_run = c->dry_run;
    show_all(c, rest_rpc(c, SCRIPT "RollbackLoad", &q.base,
                         &t4__v1__modules_response__descriptor));
}

static void
delete_script(struct rest_call *c)
{
    ask_modules(c, SCRIPT "Remove");
    explain_conflict(c, rest_int(c->in, "if_version"));
}

static void
add_source(void *call, struct t4_slice source)
{
    rest_add_bytes(((struct rest_call *)call)->in, "sources", source);
}

/* Turns the names in `library` into further `sources`. */
static bool
add_library_sources(struct rest_call *c)
{
    const json_t *list = json_object_get(c->in, "library");
    size_t n = json_array_size(list);
    struct t4_slice *names = owned_add(c->memory, (n + 1) * sizeof *names);
    struct error error = {0};

    for (size_t i = 0; i < n; i++)
        names[i] = rest_slice(json_array_get(list, i));
    return c->rest->options.tasks->read_library(names, n, add_source, c, &error) ==
               T4_OK ||
           rest_fail_error(c, &error);
}

static void
load_scripts(struct rest_call *c)
{
    T4__V1__LoadRequest q = T4__V1__LOAD_REQUEST__INIT;

    if (!rest_has(c->in, "sources") && !rest_has(c->in, "library")) {
        rest_fail(c, PROBLEM_INVALID, "send sources, library or both");
        return;
    }
    if (!add_library_sources(c))
        return;
    q.sources = read_list(c, "sources", &q.n_sources);
    q.prune = rest_bool(c->in, "prune");
    q.dry_run = c->dry_run;
    show_all(c,
             rest_rpc(c, SCRIPT "Load", &q.base, &t4__v1__modules_response__descriptor));
}

static bool
read_expected_version(struct rest_call *c, int64_t *version)
{
    struct t4_slice tag = rest_bytes(c->in, "If-Match");

    *version = rest_has(c->in, "If-None-Match") ? -1 : 0;
    if (!rest_has(c->in, "If-Match"))
        return true;
    if (tag.len > 2 && tag.data[0] == '"' && tag.data[tag.len - 1] == '"')
        tag = owned_copy(c->memory, slice_of(tag.data + 1, tag.len - 2));
    return (*version == 0 && value_parse_int((const char *)tag.data, version) &&
            *version > 0) ||
           rest_fail(c, PROBLEM_INVALID,
                     "send either If-Match with one version, such as \"3\", or "
                     "If-None-Match: *");
}

static void
put_script(struct rest_call *c)
{
    struct buffer room = {0};
    ProtobufCBinaryData source =
        rest_to_pb(script_source_clean(rest_bytes(c->in, "source"), &room));
    T4__V1__LoadRequest q = T4__V1__LOAD_REQUEST__INIT;
    struct script_header header;
    struct error error = {0};

    q.sources = &source;
    q.n_sources = 1;
    q.dry_run = c->dry_run;
    if (script_header_parse(rest_from_pb(source), &header, &error) != T4_OK)
        rest_fail_error(c, &error);
    else if (!slice_equal(header.name, rest_bytes(c->in, "module")))
        rest_fail(c, PROBLEM_INVALID,
                  "the source's first line names the module %.*s; use the same name in "
                  "the path",
                  SLICE_ARGS(header.name));
    else if (read_expected_version(c, &q.expect_version))
        show_one(c, rest_rpc(c, SCRIPT "Load", &q.base,
                             &t4__v1__modules_response__descriptor));
    explain_conflict(c, q.expect_version);
    buffer_free(&room);
}

/* --- calls -------------------------------------------------------------------------- */

/*
 * Keeps the text, because a parsed number would get other digits.  False if common parsers would
 * refuse it, for example for a string that is not UTF-8.
 */
static bool
set_json(json_t *o, const char *name, ProtobufCBinaryData data)
{
    struct t4_slice text = data.len > 0 ? rest_from_pb(data) : slice_str("null");
    json_t *value = json_loadb((const char *)text.data, text.len,
                               JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);

    if (value == NULL)
        return false;
    json_decref(value);
    rest_set_bytes(o, name, text);
    return true;
}

static void
show_log(struct rest_call *c, const T4__V1__CallResponse *r)
{
    for (size_t i = 0; i < r->n_log; i++) {
        json_t *line = rest_add(c->out, "log");

        rest_set_int(line, "level", r->log[i]->level);
        rest_set_bytes(line, "text", rest_from_pb(r->log[i]->text));
    }
}

static void
show_failure(struct rest_call *c, const T4__V1__CallResponse *r)
{
    const T4__V1__CallResponse__Failure *f = r->failure;
    struct failure_report failure;

    failure_set(&failure, (enum failure_code)f->code, "%s", f->message);
    failure.cause =
        f->key_reused ? CAUSE_KEY_REUSED : failure_cause_named(slice_str(f->cause));
    rest_fail_service(c, ETCD_FAILURE, &failure);
    /* Whatever a script causes has a cause. */
    if (f->code == CODE_FAILED_PRECONDITION && failure.cause == CAUSE_OTHER &&
        (rest_has(c->in, "if_rev") || rest_has(c->in, "if_version")))
        rest_retype(c, PROBLEM_PRECONDITION);
    rest_set_details(c, rest_from_pb(f->details));
    show_log(c, r);
}

static void
show_call(struct rest_call *c, const T4__V1__CallResponse *r)
{
    if (!set_json(c->out, "result", r->result))
        rest_set_bytes(c->out, "raw_result", rest_from_pb(r->result));
    rest_set_int(c->out, "revision", c->revision);
    rest_set_int(c->out, "version", (int64_t)r->version);
    rest_set_int(c->out, "fuel", (int64_t)r->fuel);
    rest_set_int(c->out, "attempts", r->attempts);
    rest_set_bool(c->out, "replayed", r->replayed);
    show_log(c, r);
    if (c->dry_run)
        rest_set_effects(c, &r->base);
}

static void
show_outcome(struct rest_call *c, const void *response)
{
    const T4__V1__CallResponse *r = response;

    if (r->failure != NULL && !c->dry_run)
        show_failure(c, r);
    else
        show_call(c, r);
}

static void
call_function(struct rest_call *c)
{
    T4__V1__CallRequest q = T4__V1__CALL_REQUEST__INIT;
    const T4__V1__CallResponse *r;

    q.name = full_name(c, '.');
    q.json = rest_to_pb(rest_bytes(c->in, "args"));
    q.strings = read_list(c, "strings", &q.n_strings);
    q.source = rest_to_pb(rest_bytes(c->in, "source"));
    q.idempotency_key = rest_to_pb(c->idempotency_key);
    q.serializable = rest_bool(c->in, "serializable");
    q.dry_run = c->dry_run;
    q.inline_failure = true;
    q.if_revision = rest_int(c->in, "if_rev");
    q.if_version = (uint64_t)rest_int(c->in, "if_version");
    q.wait_ms = (uint64_t)rest_int(c->in, "wait_ms");
    if (q.wait_ms > 0 && !c->dry_run) {
        rest_call_waiting(c, &q.base, show_outcome);
        return;
    }
    r = rest_rpc(c, SCRIPT "Call", &q.base, &t4__v1__call_response__descriptor);
    if (r != NULL)
        show_outcome(c, r);
}

static void
list_script_errors(struct rest_call *c)
{
    T4__V1__ModuleRequest q = T4__V1__MODULE_REQUEST__INIT;
    const T4__V1__ErrorsResponse *r;

    q.name = rest_text(c->in, "name");
    r = rest_rpc(c, SCRIPT "Errors", &q.base, &t4__v1__errors_response__descriptor);
    for (size_t i = 0; r != NULL && i < r->n_errors; i++) {
        json_t *o = rest_add(c->out, "items");

        rest_set_text(o, "name", r->errors[i]->name);
        rest_set_int(o, "version", (int64_t)r->errors[i]->version);
        rest_set_int(o, "time", r->errors[i]->time_ms);
        rest_set_int(o, "count", (int64_t)r->errors[i]->count);
        rest_set_text(o, "message", r->errors[i]->message);
        rest_set_text(o, "stack", r->errors[i]->stack);
    }
}

static void
ask_running(struct rest_call *c, const char *method)
{
    T4__V1__RunningRequest q = T4__V1__RUNNING_REQUEST__INIT;
    const T4__V1__RunningResponse *r;

    q.id = (uint64_t)rest_int(c->in, "id");
    r = rest_rpc(c, method, &q.base, &t4__v1__running_response__descriptor);
    for (size_t i = 0; r != NULL && i < r->n_scripts; i++) {
        json_t *o = rest_add(c->out, "items");

        rest_set_int(o, "id", (int64_t)r->scripts[i]->id);
        rest_set_text(o, "name", r->scripts[i]->name);
        rest_set_text(o, "user", r->scripts[i]->user);
        rest_set_int(o, "ms", (int64_t)r->scripts[i]->elapsed_ms);
    }
}

static void
list_calls(struct rest_call *c)
{
    ask_running(c, SCRIPT "Running");
}

static void
kill_call(struct rest_call *c)
{
    ask_running(c, SCRIPT "Kill");
    if (c->problem == PROBLEM_NONE && !rest_has(c->out, "items"))
        rest_fail(c, PROBLEM_NOT_FOUND,
                  "no script with this id is running; it may have ended");
}

/* --- triggers ----------------------------------------------------------------------- */

static void
set_trigger(struct rest_call *c, json_t *o, const T4__V1__Trigger *t)
{
    rest_set_text(o, "name", t->name);
    rest_set_text(o, "when", t->after ? "after" : "before");
    for (size_t i = 0; i < t->n_events; i++)
        rest_add_bytes(o, "events", slice_str(t->events[i]));
    rest_set_range(
        c, o,
        (struct rest_range){t->key.len > 0 ? rest_from_pb(t->key) : slice_of("", 1),
                            rest_from_pb(t->range_end)});
    if (t->mode == T4__V1__TRIGGER__MODE__LOG_ONLY)
        rest_set_text(o, "enabled", "log");
    else
        rest_set_text(o, "enabled", t->mode == T4__V1__TRIGGER__MODE__ON ? "on" : "off");
}

static void
list_triggers(struct rest_call *c)
{
    const T4__V1__ModulesResponse *r = ask_modules(c, SCRIPT "List");

    for (size_t i = 0; r != NULL && i < r->n_modules; i++)
        for (size_t k = 0; k < r->modules[i]->n_triggers; k++)
            set_trigger(c, rest_add(c->out, "items"), r->modules[i]->triggers[k]);
}

static void
switch_trigger(struct rest_call *c)
{
    T4__V1__SetTriggerRequest q = T4__V1__SET_TRIGGER_REQUEST__INIT;
    const T4__V1__ModulesResponse *r;

    q.name = full_name(c, '/');
    q.mode = (T4__V1__Trigger__Mode)rest_choice(c->in, "enabled", MODES);
    r = rest_rpc(c, SCRIPT "SetTrigger", &q.base, &t4__v1__modules_response__descriptor);
    for (size_t k = 0; r != NULL && k < r->modules[0]->n_triggers; k++)
        if (strcmp(r->modules[0]->triggers[k]->name, q.name) == 0)
            set_trigger(c, c->out, r->modules[0]->triggers[k]);
}

static void
explain_triggers(struct rest_call *c)
{
    T4__V1__ExplainRequest q = T4__V1__EXPLAIN_REQUEST__INIT;
    const ProtobufCMessage *r;

    q.kind = (T4__V1__ExplainRequest__Kind)rest_choice(c->in, "op", WRITES);
    q.key = rest_to_pb(rest_bytes(c->in, "key"));
    q.range_end = rest_to_pb(rest_bytes(c->in, "range_end"));
    q.value = rest_to_pb(rest_bytes(c->in, "value"));
    q.lease = rest_int(c->in, "lease");
    r = rest_rpc(c, SCRIPT "Explain", &q.base, &t4__v1__call_response__descriptor);
    if (r != NULL)
        rest_set_effects(c, r);
}

/* clang-format off */
static const struct rest_field name_fields[] = {REQUIRED("module", TEXT, "The module.", .min = 1), {0}};

#define IF_VERSION OPTIONAL("if_version", INT, "Fail with 412 unless this is the module's current version. Needs data format 7.", .min = 1)

#define WARNINGS OPTIONAL("warnings", TEXT, "After a load or rollback: likely mistakes, and triggers that are still off.", .list = true), \
    OPTIONAL("load", INT, "After a load that changed something, or its rollback: the load's number.")

const struct rest_field rest_log_fields[] = {
    REQUIRED("level", INT, "1 error, 2 warning, 3 info, 4 debug."),
    REQUIRED("text", TEXT, "The line."),
    {0}};

static const struct rest_field module_fields[] = {
    REQUIRED("name", TEXT, "The module's name."),
    REQUIRED("version", INT, "The version, counted from 1."),
    REQUIRED("current", BOOL, "Calls use this version."),
    REQUIRED("sha256", TEXT, "The hash of its source."),
    REQUIRED("author", TEXT, "The user who loaded it, or empty."),
    REQUIRED("time", TIME, "When it was loaded."),
    OPTIONAL("source", BYTES, "Only when you read a single module."),
    OPTIONAL("unchanged", BOOL, "After a load: this source was already current."),
    OPTIONAL("removed", BOOL, "Whether this load or rollback removed the module."),
    REQUIRED("functions", TEXT, "Its functions. Only the current version fills these lists.", .list = true),
    REQUIRED("read_only", TEXT, "Those that never write.", .list = true),
    REQUIRED("triggers", TEXT, "Its triggers.", .list = true),
    REQUIRED("dependencies", TEXT, "The modules that it requires.", .list = true),
    WARNINGS,
    {0}};

static const struct rest_field modules_fields[] = {
    REQUIRED("items", OBJECT, "The modules.", .list = true, .of = module_fields, .title = "Module"),
    WARNINGS,
    {0}};

static const struct rest_field trigger_fields[] = {
    REQUIRED("name", TEXT, "`module/name`."),
    REQUIRED("when", TEXT, "Whether it runs before or after the write.", .choices = "before|after"),
    REQUIRED("events", TEXT, "Some of create, update, delete and expire.", .list = true),
    INCLUDE(rest_range_fields),
    REQUIRED("enabled", TEXT, "With `log`, it runs but has no effect.", .choices = MODES),
    {0}};

const struct rest_route rest_script_routes[] = {
    ROUTE(GET, "/scripts", list_scripts, "List the modules", .roles = ROLE_DEPLOY, .response = modules_fields),
    ROUTE(POST, "/scripts", load_scripts, "Load several modules atomically",
          .roles = ROLE_DEPLOY, .dry_run = true,
          .body = FIELDS(
              OPTIONAL("sources", BYTES, "Each names its module in its first line.", .list = true),
              OPTIONAL("library", TEXT, "Names of modules in the server's library, such as `queue`. `t4lib` is loaded with them.",
                       .list = true),
              OPTIONAL("prune", BOOL, "Remove all other modules that you may change.")),
          .response = modules_fields),
    ROUTE(GET, "/loads", list_loads, "List the loads of modules", .roles = ROLE_DEPLOY,
          .response = FIELDS(REQUIRED("items", OBJECT, "The last 100 that changed something, newest first.", .list = true,
              .of = FIELDS(
                  REQUIRED("load", INT, "The load's number."),
                  REQUIRED("author", TEXT, "The user who made it, or empty."),
                  REQUIRED("time", TIME, "When it was made."),
                  REQUIRED("rolled_back", BOOL, "It has been rolled back."),
                  REQUIRED("changes", OBJECT, "The modules that it changed.", .list = true, .of = FIELDS(
                      REQUIRED("name", TEXT, "The module."),
                      REQUIRED("before", INT, "Its version before the load, or 0 if it was added."),
                      REQUIRED("after", INT, "Its version after the load, or 0 if it was pruned."))))))),
    ROUTE(POST, "/loads:rollback", roll_back_load, "Roll back a whole load", .roles = ROLE_DEPLOY,
          .doc = "This removes the modules that the load added, and brings back those that it replaced or pruned. "
                 "Repeating it with the same `load` changes nothing.",
          .dry_run = true,
          .body = FIELDS(
              OPTIONAL("load", INT, "The load's number.", .min = 1),
              OPTIONAL("last", BOOL, "Instead: the newest load that has not been rolled back.")),
          .response = modules_fields),
    ROUTE(GET, "/scripts/{module}", get_script, "Read a module", .roles = ROLE_DEPLOY,
          .params = FIELDS(INCLUDE(name_fields),
              OPTIONAL("version", INT, "A stored version instead of the current one.", .min = 1)),
          .response = module_fields),
    ROUTE(PUT, "/scripts/{module}", put_script, "Load a module", .roles = ROLE_DEPLOY,
          .doc = "Send the source itself, as with `curl -T FILE`, or JSON. Loading the same source again "
                 "changes nothing.",
          .dry_run = true, .params = name_fields, .raw_body = "source",
          .headers = FIELDS(
              OPTIONAL("If-Match", TEXT, "Only if this is the current version, as in the `ETag`."),
              OPTIONAL("If-None-Match", TEXT, "Only if the module does not exist.", .choices = "*")),
          .body = FIELDS(REQUIRED("source", BYTES, "The source.")),
          .response = module_fields),
    ROUTE(DELETE, "/scripts/{module}", delete_script, "Remove a module", .roles = ROLE_DEPLOY,
          .params = FIELDS(INCLUDE(name_fields), IF_VERSION)),
    ROUTE(GET, "/scripts/{module}/versions", list_script_versions, "List a module's stored versions",
          .roles = ROLE_DEPLOY, .params = name_fields, .response = modules_fields),
    ROUTE(POST, "/scripts/{module}:rollback", roll_back_script, "Make a stored version the current one", .roles = ROLE_DEPLOY,
          .params = name_fields,
          .body = FIELDS(OPTIONAL("version", INT, "The default is the one before the current one.", .min = 1), IF_VERSION),
          .response = module_fields),
    ROUTE(POST, "/scripts/{module}/functions/{name}:call", call_function, "Call a function",
          .doc = "The call is one transaction. You need the permission to call it, and for a dry run the right "
                 "to deploy its module. If it fails, the problem has its message, `details` and `log`.",
          .access = REST_RIGHTS, .dry_run = true, .idempotent = true,
          .params = FIELDS(INCLUDE(name_fields), REQUIRED("name", TEXT, "The function.", .min = 1),
              OPTIONAL("wait_ms", INT, "How long the function may wait for something to do.", .max = SERVICE_WAIT_MS_MAX),
              OPTIONAL("serializable", BOOL, "A read-only function may see stale data.")),
          .body = FIELDS(
              OPTIONAL("args", ANY, "The first argument.", .is_encoded = true),
              OPTIONAL("strings", BYTES, "Further arguments.", .list = true),
              OPTIONAL("source", BYTES, "With `dry_run`: run as if this module had been loaded.", .min = 1),
              OPTIONAL("if_rev", INT64, "Fail with 412 if a key that it reads or writes changed after this revision, "
                       "such as that of a dry run. Needs the role t4:deploy, and data format 7.", .min = 1),
              IF_VERSION),
          .response = FIELDS(
              OPTIONAL("result", ANY, "What the function returned.", .is_encoded = true),
              OPTIONAL("raw_result", BYTES, "Instead of `result`: its text, if the server cannot embed it."),
              REQUIRED("revision", INT64, "The revision after the call."),
              REQUIRED("version", INT, "The module's version."),
              REQUIRED("fuel", INT, "The fuel that it used."),
              REQUIRED("attempts", INT, "How often it ran, because of concurrent writes."),
              REQUIRED("replayed", BOOL, "This is the stored response for the idempotency key."),
              REQUIRED("log", OBJECT, "What it logged.", .list = true, .of = rest_log_fields, .title = "LogLine"),
              INCLUDE(rest_effects_fields))),
    ROUTE(GET, "/script-errors", list_script_errors, "List recent errors of functions and triggers", .roles = ROLE_DEPLOY,
          .doc = "You see those of the modules that you may change. A refusal by `fail()` is not an error.",
          .params = FIELDS(OPTIONAL("name", TEXT, "Only this `module`, `module.function` or `module/trigger`.")),
          .response = FIELDS(REQUIRED("items", OBJECT, "Up to 10 for each, from this server and from the leader.", .list = true,
              .of = FIELDS(
                  REQUIRED("name", TEXT, "The function or trigger."),
                  REQUIRED("version", INT, "The module's version."),
                  REQUIRED("time", TIME, "When it last happened."),
                  REQUIRED("count", INT, "How often it has happened at this place."),
                  REQUIRED("message", TEXT, "Its last message."),
                  REQUIRED("stack", TEXT, "Where it happened, such as `shop:2, called from shop:9`, or empty."))))),
    ROUTE(GET, "/calls", list_calls, "List the running scripts", .roles = ROLE_MONITOR | ROLE_DEPLOY,
          .response = FIELDS(REQUIRED("items", OBJECT, "Those on this server and on the leader.", .list = true,
              .of = FIELDS(
                  REQUIRED("id", INT64, "The run's id."),
                  REQUIRED("name", TEXT, "The function or trigger."),
                  REQUIRED("user", TEXT, "The caller, or empty."),
                  REQUIRED("ms", INT, "How long it has been running."))))),
    ROUTE(DELETE, "/calls/{id}", kill_call, "Stop a running script",
          .params = FIELDS(REQUIRED("id", INT64, "The run's id.", .min = 1))),
    ROUTE(GET, "/triggers", list_triggers, "List the triggers", .roles = ROLE_DEPLOY,
          .response = FIELDS(REQUIRED("items", OBJECT, "The triggers, by module.", .list = true,
                                      .of = trigger_fields, .title = "Trigger"))),
    ROUTE(PATCH, "/triggers/{module}/{name}", switch_trigger, "Switch a trigger on or off", .roles = ROLE_DEPLOY,
          .params = FIELDS(INCLUDE(name_fields), REQUIRED("name", TEXT, "The trigger.", .min = 1)),
          .body = FIELDS(REQUIRED("enabled", TEXT, "The new mode.", .choices = MODES)),
          .response = trigger_fields),
    ROUTE(POST, "/triggers:explain", explain_triggers, "Show what the triggers would do with a write",
          .body = FIELDS(
              OPTIONAL("op", TEXT, "The kind of write.", .choices = WRITES, .preset = "put"),
              REQUIRED("key", BYTES, "The key.", .min = 1),
              OPTIONAL("range_end", BYTES, "The end of the range to delete."),
              OPTIONAL("value", BYTES, "The value to put."),
              OPTIONAL("lease", ID, "Its lease.")),
          .response = rest_effects_fields),
    {0}};
/* clang-format on */
