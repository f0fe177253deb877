/*
 * command.c - finds the requested command and runs it. See command.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/command.h"

#include <errno.h>
#include <string.h>

#include "cli/answer_print.h"
#include "cli/client_command.h"
#include "cli/context.h"
#include "cli/kubeadm.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/settings_file.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "fleet/catalog/catalog.h"
#include "server/progress.h"
#include "server/run.h"
#include "server/values.h"

/* --- error messages ------------------------------------------------------------------------ */

bool
wants_json(const struct invocation *v)
{
    return v->client.write_out == ANSWER_JSON;
}

void
print_hint(const struct error *error)
{
    const char *hint = error->hint[0] != '\0' ? error->hint : remedy_for(error);

    if (hint != NULL)
        fprintf(stderr, "  %s\n", hint);
}

int
complain(const struct invocation *v, const struct error *error, int status)
{
    fflush(stdout);
    progress_hold(true);
    fprintf(stderr, "t4 %s: %s\n", v->name, error->message);
    print_hint(error);
    if (status == EXIT_FAILED)
        context_remind(v);
    progress_hold(false);
    return status;
}

int
misused(const struct invocation *v, const char *hint, const char *format, ...)
{
    struct error error = {.status = T4_E_INVALID};

    format_arguments(error.message, format);
    snprintf(error.hint, sizeof error.hint, "%s", hint);
    return complain(v, &error, EXIT_USAGE);
}

/* --- finding ------------------------------------------------------------------------------- */

bool
program_is_named(const char *names)
{
    return name_matches(names, program_invocation_short_name);
}

static const struct command *
find_below(const struct command *c, const char *name)
{
    for (size_t i = 0; c->subcommand[i] != NULL; i++)
        if (strcmp(c->subcommand[i]->name, name) == 0 ||
            name_matches(c->subcommand[i]->alias, name))
            return c->subcommand[i];
    return NULL;
}

/* Finds a flag of this command or of one below it.  A switch is preferred. */
static const struct flag *
find_flag_below(const struct command *c, const char *word)
{
    const struct flag *f = flag_find(c->flags, word);

    for (size_t i = 0; c->subcommand != NULL && c->subcommand[i] != NULL; i++) {
        const struct flag *other = find_flag_below(c->subcommand[i], word);

        if (other != NULL && (f == NULL || other->argument == NULL))
            f = other;
    }
    return f;
}

/*
 * Returns how many words the flag at the start of argv has, or 0 if there is none.  Client flags
 * may precede a command's name.  In etcdctl any flag may, as in "endpoint --cluster status".
 */
static int
count_flag_words(const struct invocation *v, int argc, char *const *argv)
{
    const char *word = argv[0];
    const struct command *next;
    const struct flag *f;

    if (word[0] != '-')
        return 0;
    f = flag_find(client_flags, word);
    if (f == NULL && (!v->is_etcdctl || find_flag_below(v->command, word) == NULL))
        return 0;
    if (argc == 1 || (word[1] == '-' ? strchr(word, '=') != NULL : word[2] != '\0'))
        return 1;
    if (f != NULL)
        return f->type == FLAG_SWITCH ? 1 : 2;
    /* The same name may be a switch in one command, and take a value in another. */
    next = find_below(v->command, argv[1]);
    f = next != NULL ? find_flag_below(next, word) : NULL;
    return (f != NULL && f->argument == NULL) || strncmp(argv[1], "--", 2) == 0 ? 1 : 2;
}

int
command_find(struct invocation *v, const struct command *program, int argc,
             char *const *argv, char **before, int *n_before)
{
    int i = 0;

    v->command = program;
    while (v->command->subcommand != NULL && i < argc) {
        const struct command *next = find_below(v->command, argv[i]);
        int n = next == NULL ? count_flag_words(v, argc - i, argv + i) : 0;
        size_t used = strlen(v->name);

        if (n == 0 && next == NULL)
            break;
        if (next != NULL) {
            snprintf(v->name + used, sizeof v->name - used, "%s%s", used > 0 ? " " : "",
                     next->name);
            v->command = next;
            i++;
        }
        while (n-- > 0)
            before[(*n_before)++] = argv[i++];
    }
    return i;
}

/* --- running ------------------------------------------------------------------------------- */

/* Only a list may ignore these flags: "drop NAME --branch=B" must not drop NAME. */
static int
select_catalog(struct invocation *v, struct error *error)
{
    bool has_branch = name_matches(v->command->unused, "branch") &&
                      client_flag_typed(v, "branch") && named_branch_header(v) != NULL;
    bool has_database = client_flag_typed(v, "database") &&
                        strcmp(v->client.database, FLEET_CATALOG) != 0;

    /* A variable or a context selects the database for other commands. */
    if (name_matches("database* backup*", v->name) && v->client.database != NULL &&
        strcmp(v->client.database, FLEET_CATALOG) != 0)
        v->client.database = NULL;
    if (strcmp(v->command->name, "list") == 0) {
        v->branch_is_argument = name_matches(v->command->unused, "branch");
    } else if (has_database) {
        error_set(error, T4_E_INVALID, "this command cannot take --database");
        error_hint(error, (v->command->takes & TAKES_SETTINGS) != 0
                              ? "it works on the whole store; only t4 backup restore "
                                "--only=NAME picks a database"
                              : "give the database's name only as the argument");
        return complain(v, error, EXIT_FAILED); /* as when the server refuses it */
    } else if (has_branch) {
        return misused(v, "it works on a whole database; t4 branch manages branches",
                       "this command cannot take --branch");
    }
    return EXIT_OK;
}

static int
run_words(struct invocation *v, int argc, char *const *argv)
{
    struct error error = {0};
    bool help = false;
    int status;

    if ((v->command->takes & PARSES_ITSELF) != 0) {
        v->word = (const char **)(uintptr_t)argv;
        v->n = argc;
        return v->command->run(v);
    }
    if (words_parse(v, argc, argv, &help, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (help) {
        command_help(stdout, v);
        return EXIT_OK;
    }
    output_begin(v);
    if (refuse_empty_variables(v, &error) != T4_OK ||
        settings_file_apply(v, &error) != T4_OK || context_apply(v, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (name_matches(v->command->unused, "database") &&
        (status = select_catalog(v, &error)) != EXIT_OK)
        return status;
    warn_of_unused_flags(v);
    warn_of_unused_variables(v);
    if (kubeadm_fill_flags(v, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    return v->command->run != NULL ? v->command->run(v) : client_session_run(v);
}

int
command_run(const struct command *program, int argc, char *const *argv,
            char *const *environment)
{
    struct pool pool = {0};
    struct invocation v = {.environment = environment,
                           .pool = &pool,
                           .is_etcdctl = program_is_named("etcdctl etcdutl")};
    char **words = pool_alloc(&pool, ((size_t)argc + 1) * sizeof *words);
    int n = 0, i = command_find(&v, program, argc, argv, words, &n), status;

    if (v.command->subcommand == NULL) {
        memcpy(words + n, argv + i, (size_t)(argc - i) * sizeof *words);
        status = run_words(&v, n + argc - i, words);
        output_end();
    } else if (i == argc) {
        command_help(stderr, &v);
        status = EXIT_USAGE;
    } else if (words_ask_for_help(&v, argc - i, argv + i) ||
               strcmp(argv[i], "help") == 0) {
        command_help(stdout, &v);
        status = EXIT_OK;
    } else {
        status = refuse_command(&v, argv[i]);
    }
    tls_client_free(v.client.tls);
    pool_free(&pool);
    return status;
}
