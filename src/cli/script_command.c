/*
 * script_command.c - t4 script: the commands that manage modules and triggers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/script_command.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/assert.h"
#include "base/env/when.h"
#include "base/parse.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/quoted.h"
#include "cli/target.h"
#include "cli/words.h"
#include "data/script/header.h"
#include "server/run.h"
#include "tools/script/diff.h"

struct module_flags {
    bool dry_run, exit_code, prune;
    const char *load;
    int64_t expect_version;
};

static const char *const mode_names[] = {"on", "off", "log"};

void *
script_ask(struct client_session *s, const char *method, const void *request)
{
    char path[64];

    if (s->style.form == ANSWER_FIELDS) {
        s->status = misused(s->v, "choose another format",
                            "this command does not support --write-out=fields");
        return NULL;
    }
    snprintf(path, sizeof path, "/t4.v1.Script/%s", method);
    return client_session_ask(s, path, request,
                              protobuf_c_service_descriptor_get_method_by_name(
                                  &t4__v1__script__descriptor, method)
                                  ->output);
}

bool
script_prints_simple(const struct client_session *s, const void *response)
{
    if (s->style.form != ANSWER_SIMPLE)
        print_message(&s->style, response);
    return s->style.form == ANSWER_SIMPLE;
}

t4_status
script_read_arguments(const struct invocation *v, unsigned kinds,
                      struct script_files *files, struct error *error)
{
    t4_status status = v->n == 0 ? script_files_add(files, ".", kinds, error) : T4_OK;

    for (int i = 0; status == T4_OK && i < v->n; i++)
        status = script_files_add(files, v->word[i], kinds, error);
    return status;
}

void
script_print_quoted(ProtobufCBinaryData bytes)
{
    struct buffer text = {0};

    quoted_write(&text, slice_of(bytes.data, bytes.len));
    fwrite(text.data, 1, text.len, stdout);
    buffer_free(&text);
}

void
script_print_user(const char *user)
{
    if (user[0] != '\0') {
        fputs("  by ", stdout);
        script_print_quoted(data_of(slice_str(user)));
    }
    putchar('\n');
}

typedef void module_printer(const struct invocation *v, const T4__V1__Module *m);

/* Prints and frees a response, which may be NULL.  Returns the exit status. */
static int
print_modules(struct client_session *s, T4__V1__ModulesResponse *response,
              module_printer *print)
{
    if (response == NULL)
        return s->status;
    if (script_prints_simple(s, response))
        for (size_t i = 0; i < response->n_modules; i++)
            print(s->v, response->modules[i]);
    fflush(stdout);
    for (size_t i = 0; i < response->n_warnings; i++)
        command_warn(s->v, "%s", response->warnings[i]);
    client_free_answer(response);
    return EXIT_OK;
}

/* `version` is the user's text, or NULL. */
static T4__V1__ModulesResponse *
ask_about(struct client_session *s, const char *method, const char *name,
          const char *version)
{
    T4__V1__ModuleRequest request = T4__V1__MODULE_REQUEST__INIT;
    int64_t number = 0;

    if (version != NULL && (!value_parse_int(version, &number) || number < 1)) {
        s->status = misused(s->v, "t4 script log NAME lists the versions",
                            "\"%.64s\" is not a version number", version);
        return NULL;
    }
    request.name = (char *)name;
    request.version = (uint64_t)number;
    return script_ask(s, method, &request);
}

/* For the commands whose arguments are [NAME [VERSION]]. */
static int
ask_and_print(struct client_session *s, const char *method, module_printer *print)
{
    const struct invocation *v = s->v;

    return print_modules(
        s, ask_about(s, method, v->n > 0 ? v->word[0] : "", v->n > 1 ? v->word[1] : NULL),
        print);
}

/* --- load --------------------------------------------------------------------------- */

static void
print_loaded(const struct invocation *v, const T4__V1__Module *m)
{
    const struct module_flags *f = v->flags;

    printf("%s: version %" PRIu64 " %s\n", m->name, m->version,
           m->unchanged ? "is unchanged"
           : m->removed ? (f->dry_run ? "would be pruned" : "pruned")
           : f->dry_run ? "would be loaded"
                        : "loaded");
}

static int
send_files(struct client_session *s, const struct script_files *files)
{
    const struct module_flags *f = s->v->flags;
    T4__V1__LoadRequest request = T4__V1__LOAD_REQUEST__INIT;
    T4__V1__ModulesResponse *response;
    uint64_t number;
    bool pruned;
    int status;

    request.dry_run = f->dry_run;
    request.prune = f->prune;
    if (flag_given(s->v, "expect-version"))
        request.expect_version = f->expect_version > 0 ? f->expect_version : -1;
    request.sources = pool_alloc(s->v->pool, files->n * sizeof *request.sources);
    for (size_t i = 0; i < files->n; i++) {
        struct t4_slice source = buffer_slice(&files->file[i].text);
        struct script_header header;
        struct error error = {0};

        /* Only we know the file's name.  The server, which may be newer, judges the rest. */
        if (script_header_parse(source, &header, &error) != T4_OK &&
            !script_name_is_valid(header.name)) {
            error_wrap(&error, "%s", files->file[i].path);
            return complain(s->v, &error, EXIT_FAILED);
        }
        request.sources[request.n_sources++] = data_of(source);
    }
    if ((response = script_ask(s, "Load", &request)) == NULL)
        return s->status;
    number = response->load;
    pruned = response->pruned;
    status = print_modules(s, response, print_loaded);
    if (number != 0 && for_people())
        printf("To take this back: t4 script rollback --load=%" PRIu64 "\n", number);
    if (f->prune && !pruned) {
        struct error error = {0};

        error_set(&error, T4_E_UNSUPPORTED, "the server is too old to prune modules");
        error_hint(&error, "upgrade it, or use t4 script remove");
        return complain(s->v, &error, EXIT_FAILED);
    }
    return status;
}

static int
load(struct client_session *s)
{
    struct script_files files = {0};
    struct error error = {0};
    int status = script_read_arguments(s->v, SCRIPT_MODULES, &files, &error) == T4_OK
                     ? send_files(s, &files)
                     : complain(s->v, &error, EXIT_FAILED);

    script_files_free(&files);
    return status;
}

/* --- list, show, log, rollback, remove, trigger -------------------------------------- */

static void
print_trigger(const T4__V1__Trigger *t)
{
    printf("  trigger %s (%s): %s", t->name,
           (unsigned)t->mode < 3 ? mode_names[t->mode] : "?",
           t->after ? "after" : "before");
    for (size_t i = 0; i < t->n_events; i++)
        printf("%s%s", i > 0 ? ", " : " ", t->events[i]);
    fputs(t->range_end.len > 0 ? " in [" : " of ", stdout);
    script_print_quoted(t->key);
    if (t->range_end.len > 0) {
        fputs(", ", stdout);
        script_print_quoted(t->range_end);
        putchar(')');
    }
    putchar('\n');
}

static void
print_contents(const struct invocation *, const T4__V1__Module *m)
{
    printf("%s: version %" PRIu64 "\n", m->name, m->version);
    for (size_t i = 0; i < m->n_dependencies; i++)
        printf("  requires %s\n", m->dependencies[i]);
    for (size_t i = 0; i < m->n_functions; i++)
        printf("  function %s%s\n", m->functions[i]->name,
               m->functions[i]->read_only ? " (read-only)" : "");
    for (size_t i = 0; i < m->n_triggers; i++)
        print_trigger(m->triggers[i]);
}

static int
list(struct client_session *s)
{
    return ask_and_print(s, s->v->n > 0 ? "Get" : "List", print_contents);
}

static void
print_source(const struct invocation *, const T4__V1__Module *m)
{
    fwrite(m->source.data, 1, m->source.len, stdout);
}

static int
show(struct client_session *s)
{
    return ask_and_print(s, "Get", print_source);
}

static void
print_version(const struct invocation *, const T4__V1__Module *m)
{
    char when[WHEN_BYTES];

    printf("%c %" PRIu64 "  %s  %.12s", m->current ? '*' : ' ', m->version,
           when_format((uint64_t)m->time_ms, when), m->sha256);
    script_print_user(m->author);
}

static void
print_load(const T4__V1__Load *load)
{
    char when[WHEN_BYTES];

    printf("load %" PRIu64 "  %s%s", load->number,
           when_format((uint64_t)load->time_ms, when),
           load->rolled_back ? "  (rolled back)" : "");
    script_print_user(load->author);
    for (size_t i = 0; i < load->n_changes; i++) {
        const T4__V1__Load__Change *c = load->changes[i];

        if (c->after == 0)
            printf("  %s: version %" PRIu64 " pruned\n", c->name, c->before);
        else if (c->before == 0)
            printf("  %s: version %" PRIu64 " added\n", c->name, c->after);
        else
            printf("  %s: version %" PRIu64 " replaced %" PRIu64 "\n", c->name, c->after,
                   c->before);
    }
}

static int
list_loads(struct client_session *s)
{
    T4__V1__ModulesResponse *r = ask_about(s, "Loads", "", NULL);

    if (r == NULL)
        return s->status;
    if (script_prints_simple(s, r))
        for (size_t i = 0; i < r->n_loads; i++)
            print_load(r->loads[i]);
    client_free_answer(r);
    return EXIT_OK;
}

static int
list_versions(struct client_session *s)
{
    T4__V1__ModulesResponse *r = ask_about(s, "List", s->v->word[0], NULL);
    struct cells table = {0};
    char when[WHEN_BYTES];

    if (r == NULL || !for_people())
        return print_modules(s, r, print_version);
    for (size_t i = 0; i < r->n_modules; i++) {
        const T4__V1__Module *m = r->modules[i];

        cells_add(&table, "%" PRIu64 "%s", m->version, m->current ? " (current)" : "");
        cells_add(&table, "%s", when_format((uint64_t)m->time_ms, when));
        cells_add(&table, "%.12s", m->sha256);
        cells_add_name(&table, m->author);
    }
    cells_print_columns(&table,
                        (const char *[]){"VERSION", "TIME", "SHA-256", "USER", NULL});
    client_free_answer(r);
    return EXIT_OK;
}

static int
show_log(struct client_session *s)
{
    return s->v->n > 0 ? list_versions(s) : list_loads(s);
}

static void
print_current(const struct invocation *v, const T4__V1__Module *m)
{
    const struct module_flags *f = v->flags;

    printf("%s: version %" PRIu64 " %s %s\n", m->name, m->version,
           f->dry_run && !m->unchanged ? "would be" : "is",
           m->removed ? "removed" : "current");
}

static int
rollback(struct client_session *s)
{
    const struct module_flags *f = s->v->flags;
    T4__V1__RollbackLoadRequest request = T4__V1__ROLLBACK_LOAD_REQUEST__INIT;
    int64_t number = 0;

    if ((f->load != NULL) == (s->v->n > 0))
        return misused(s->v, "t4 script log lists the loads",
                       "give either a module or --load");
    if (f->load == NULL && f->dry_run)
        return misused(s->v, "t4 script diff NAME VERSION shows what would change",
                       "--dry-run needs --load");
    if (f->load == NULL)
        return ask_and_print(s, "Rollback", print_current);
    if (strcmp(f->load, "last") != 0 &&
        (!value_parse_int(f->load, &number) || number < 1))
        return misused(s->v, "give a number from t4 script log, or last",
                       "\"%.64s\" is not a load", f->load);
    request.load = (uint64_t)number;
    request.dry_run = f->dry_run;
    return print_modules(s, script_ask(s, "RollbackLoad", &request), print_current);
}

static int
confirm(struct client_session *s, T4__V1__ModulesResponse *response, const char *state)
{
    if (response == NULL)
        return s->status;
    if (script_prints_simple(s, response))
        printf("%s: %s\n", s->v->word[0], state);
    client_free_answer(response);
    return EXIT_OK;
}

static int
remove_module(struct client_session *s)
{
    int status = confirm(s, ask_about(s, "Remove", s->v->word[0], NULL), "removed");

    return note_removed(s->v, s->client, status, "1 module",
                        "load its file again with t4 script load");
}

static int
set_trigger(struct client_session *s)
{
    T4__V1__SetTriggerRequest request = T4__V1__SET_TRIGGER_REQUEST__INIT;

    request.name = (char *)s->v->word[0];
    for (; request.mode <= T4__V1__TRIGGER__MODE__LOG_ONLY; request.mode++)
        if (strcmp(s->v->word[1], mode_names[request.mode]) == 0)
            return confirm(s, script_ask(s, "SetTrigger", &request), s->v->word[1]);
    return misused(s->v, "valid: on, off or log", "\"%.64s\" is not a trigger mode",
                   s->v->word[1]);
}

/* --- diff --------------------------------------------------------------------------- */

/* Its memory is in the invocation's pool. */
struct diff_side {
    const char *label;
    struct t4_slice source;
};

static bool
fetch_side(struct client_session *s, const char *name, const char *version,
           struct diff_side *side)
{
    T4__V1__ModulesResponse *response = ask_about(s, "Get", name, version);

    if (response == NULL)
        return false;
    if (response->n_modules > 0) {
        const T4__V1__Module *m = response->modules[0];
        char label[128];

        snprintf(label, sizeof label, "%.64s@%" PRIu64, m->name, m->version);
        side->label = pool_copy(s->v->pool, slice_str(label));
        side->source =
            slice_of(pool_copy(s->v->pool, slice_of(m->source.data, m->source.len)),
                     m->source.len);
    }
    client_free_answer(response);
    return true;
}

static void
print_diff_json(struct diff_side before, struct diff_side after)
{
    char *hunks = NULL;
    size_t n;
    FILE *text = open_memstream(&hunks, &n);

    CHECK(text != NULL);
    diff_print_hunks(text, before.source, after.source);
    fclose(text);
    PRINT_FACTS(TEXT_FACT("before", before.label), TEXT_FACT("after", after.label),
                TEXT_FACT("diff", hunks));
    free(hunks);
}

/* Compares a stored version, or the current one, with `after`. */
static int
print_diff(struct client_session *s, const char *name, const char *version,
           struct diff_side after)
{
    const struct module_flags *f = s->v->flags;
    struct diff_side before = {.label = name};

    if (!fetch_side(s, name, version, &before))
        return s->status;
    if (script_sources_equal(before.source, after.source))
        return EXIT_OK;
    if (output_is_json()) {
        print_diff_json(before, after);
    } else {
        printf("--- %s\n+++ %s\n", before.label, after.label);
        diff_print_hunks(stdout, before.source, after.source);
    }
    return f->exit_code ? EXIT_FAILED : EXIT_OK;
}

static int
diff_file(struct client_session *s, const struct script_file *file)
{
    struct diff_side side = {file->path, buffer_slice(&file->text)};
    struct script_header header;
    struct error error = {0};

    if (script_header_parse(side.source, &header, &error) == T4_OK)
        return print_diff(s, pool_copy(s->v->pool, header.name), NULL, side);
    error_wrap(&error, "%s", file->path);
    return complain(s->v, &error, EXIT_FAILED);
}

static int
diff_files(struct client_session *s)
{
    struct script_files files = {0};
    struct error error = {0};
    int status = EXIT_OK;

    if (script_read_arguments(s->v, SCRIPT_MODULES, &files, &error) != T4_OK) {
        error_hint(&error, "to compare stored versions, use t4 script diff NAME VERSION");
        status = complain(s->v, &error, EXIT_FAILED);
    }
    for (size_t i = 0; i < files.n; i++)
        if (diff_file(s, &files.file[i]) != EXIT_OK)
            status = EXIT_FAILED;
    script_files_free(&files);
    return status;
}

static int
diff(struct client_session *s)
{
    const struct invocation *v = s->v;
    struct diff_side after = {.label = v->word[0]};

    if (s->style.form > ANSWER_JSON)
        return misused(v, "leave out --write-out",
                       "this command prints only a unified diff or JSON");
    if (v->n == 1)
        return diff_files(s);
    if (!fetch_side(s, v->word[0], v->n > 2 ? v->word[2] : NULL, &after))
        return s->status;
    return print_diff(s, v->word[0], v->word[1], after);
}

/* --- the commands ------------------------------------------------------------------- */

static const struct flag load_flags[] = {
    SWITCH(module_flags, dry_run, "dry-run", "check everything, and store nothing"),
    SWITCH(module_flags, prune, "prune", "remove all other modules that you may change"),
    FLAG(module_flags, expect_version, "expect-version", NUMBER, "N",
         "fail unless this version is current; 0: fail if the module exists"),
    FLAGS_END,
};

static const struct flag rollback_flags[] = {
    FLAG(module_flags, load, "load", TEXT, "N|last",
         "take back this whole load, or the newest one that still stands"),
    SWITCH(module_flags, dry_run, "dry-run",
           "with --load: check everything, and change nothing"),
    FLAGS_END,
};

static const struct flag diff_flags[] = {
    SWITCH(module_flags, exit_code, "exit-code", "exit with 1 if there are differences"),
    FLAGS_END,
};

static const struct command load_command = {
    .name = "load",
    .what = "store new versions of modules: all of them, or none",
    .usage = "[--FLAG=VALUE]... PATH...",
    .text =
        "A PATH is a file, a directory, or the name of a library module such as queue.",
    .flags = load_flags,
    .flags_bytes = sizeof(struct module_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = ANY_NUMBER,
    .ask = load,
};

static const struct command list_command = {
    .name = "list",
    .what = "list the modules with their functions and triggers",
    .usage = "[--FLAG=VALUE]... [NAME]",
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = list,
};

static const struct command show_command = {
    .name = "show",
    .what = "print the source of a module",
    .usage = "[--FLAG=VALUE]... NAME [VERSION]",
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 2,
    .ask = show,
};

static const struct command diff_command = {
    .name = "diff",
    .what = "compare a module with a file, or with another version",
    .usage = "[--FLAG=VALUE]... PATH\n[--FLAG=VALUE]... NAME VERSION [VERSION]",
    .flags = diff_flags,
    .flags_bytes = sizeof(struct module_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 3,
    .ask = diff,
};

static const struct command script_log_command = {
    .name = "log",
    .what = "list the loads, or the stored versions of a module",
    .usage = "[--FLAG=VALUE]... [NAME]",
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = show_log,
};

static const struct command rollback_command = {
    .name = "rollback",
    .what = "take back a whole load, or a version of one module",
    .usage = "[--FLAG=VALUE]... --load=N|last\n[--FLAG=VALUE]... NAME [VERSION]",
    .flags = rollback_flags,
    .flags_bytes = sizeof(struct module_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .most = 2,
    .ask = rollback,
};

static const struct command remove_command = {
    .name = "remove",
    .what = "remove a module with all its versions",
    .usage = "[--FLAG=VALUE]... NAME",
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = remove_module,
};

static const struct command trigger_command = {
    .name = "trigger",
    .what = "turn a trigger on or off, or let it only log",
    .usage = "[--FLAG=VALUE]... MODULE/NAME on|off|log",
    .takes = TAKES_CLIENT_FLAGS,
    .least = 2,
    .most = 2,
    .ask = set_trigger,
};

const struct command script_command = {
    .name = "script",
    .what = "load, call and test scripts and triggers",
    .subcommand =
        (const struct command *const[]){
            &load_command, &list_command, &show_command, &diff_command,
            &script_log_command, &rollback_command, &remove_command, &script_call_command,
            &script_errors_command, &script_running_command, &script_kill_command,
            &trigger_command, &script_explain_command, &script_test_command,
            &script_lint_command, NULL},
};
