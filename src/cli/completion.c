/*
 * completion.c - t4 completion: shell completion for bash, zsh and fish.
 *
 * The scripts only call `t4 completion words WORD...`, which reads the command tables.
 * They therefore work with every version of the program.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/settings/settings.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/context.h"
#include "cli/context_file.h"
#include "cli/help.h"
#include "cli/output.h"
#include "cli/words.h"
#include "pb/t4pb/database.pb-c.h"
#include "server/run.h"

#define PATIENCE_NS INT64_C(2000000000) /* the shell is frozen meanwhile */

/* --- candidates ---------------------------------------------------------------------------- */

static const struct command any_client = {
    .name = "", .usage = "", .takes = TAKES_CLIENT_FLAGS};

/* What is being typed. */
struct typing {
    const char *word; /* the text so far */
    /* "--order=" in --order=DE, for shells that replace the whole word. */
    const char *prefix;
    const struct invocation *v;
    char **line; /* the words before it, joined again where bash has split them */
    int n;
};

static void
offer(const struct typing *t, const char *candidate, const char *end, const char *text)
{
    if (strncmp(candidate, t->word, strlen(t->word)) == 0 &&
        !PRINT_FACTS(TEXT_FACT("word", candidate), TEXT_FACT("text", text)))
        printf("%s%s%s\t%s\n", t->prefix, candidate, end, text);
}

static void
offer_flag(const struct typing *t, const char *name, const char *argument,
           const char *text)
{
    char whole[80];

    snprintf(whole, sizeof whole, "--%s", name);
    offer(t, whole, argument != NULL ? "=" : "", text);
}

/* Offers the choices in "a|b|c". Ignores any other form. */
static void
offer_choices(const struct typing *t, const char *valid)
{
    char one[64];

    if (valid == NULL || strchr(valid, '|') == NULL)
        return;
    for (size_t n; *valid != '\0'; valid += n + (valid[n] == '|')) {
        n = strcspn(valid, "|");
        snprintf(one, sizeof one, "%.*s", (int)n, valid);
        offer(t, one, "", "");
    }
}

static void
offer_flags(const struct typing *t, const struct command *c)
{
    char whole[80];

    for (const struct flag *f = c->flags; f != NULL && f->name != NULL; f++)
        if (f->help != NULL)
            offer_flag(t, f->name, f->argument, f->help);
    for (const struct flag *f = shared_flags(c); f->name != NULL; f++)
        if (help_lists_flag(f, c->flags))
            offer_flag(t, f->name, f->argument, f->help);
    for (size_t i = 0; (c->takes & TAKES_SETTINGS) != 0 && i < settings_count; i++) {
        const struct setting *s = &settings_table[i];

        snprintf(whole, sizeof whole, "--%s", s->name);
        if ((s->takers & SETTINGS_SERVER) != 0 && s->type != SETTING_SECRET &&
            s->group != SETTINGS_WITHOUT_EFFECT && flag_find(c->flags, whole) == NULL)
            offer_flag(t, s->name, s->argument, s->help);
    }
    offer(t, "--help", "", "print the flags");
}

static void
offer_contexts(const struct typing *t)
{
    struct contexts all;

    if (contexts_read(t->v, &all, &(struct error){0}) == T4_OK)
        for (const struct context *c = all.first; c != NULL; c = c->next)
            offer(t, c->name, "", c->value[CONTEXT_ENDPOINTS]);
}

/* Reads the client flags that are typed so far.  False: they are wrong, or need a prompt. */
static bool
prepare_connection(const struct typing *t, struct invocation *v)
{
    char **argv = pool_alloc(v->pool, ((size_t)t->n + 1) * sizeof *argv);
    const struct client_flags *f = &v->client;
    struct error error = {0};
    int argc = 0;

    for (int i = 0; i < t->n; i++) {
        const struct flag *flag =
            t->line[i][0] == '-' ? flag_find(client_flags, t->line[i]) : NULL;

        if (flag == NULL || name_matches("database branch write-out", flag->name))
            continue;
        argv[argc++] = t->line[i];
        if (flag->type != FLAG_SWITCH && strchr(t->line[i], '=') == NULL && i + 1 < t->n)
            argv[argc++] = t->line[++i];
    }
    if (words_parse(v, argc, argv, &(bool){false}, &error) != T4_OK ||
        context_apply(v, &error) != T4_OK)
        return false;
    if (!flag_given(v, "command-timeout"))
        v->client.command_timeout_ns = PATIENCE_NS;
    if (!flag_given(v, "dial-timeout"))
        v->client.dial_timeout_ns = PATIENCE_NS / 4;
    if (f->password_file != NULL ? name_matches("- /dev/stdin /dev/tty", f->password_file)
                                 : f->user != NULL && strchr(f->user, ':') == NULL &&
                                       (f->password == NULL || f->password[0] == '\0'))
        return false;
    return client_credentials_load(v) == EXIT_OK;
}

/* Asks the fleet.  A shell inserts a name as it is, so we pass on only harmless ones. */
static void
offer_databases(const struct typing *t, bool dropped)
{
    struct invocation v = {.command = &any_client,
                           .name = "completion",
                           .environment = t->v->environment,
                           .pool = t->v->pool};
    struct client_session s = {.v = &v, .queue = client_queue_new()};
    T4__V1__DatabaseListRequest request = T4__V1__DATABASE_LIST_REQUEST__INIT;
    T4__V1__DatabaseListResponse *list = NULL;

    request.prefix = pool_printf(v.pool, "%s", t->word);
    request.dropped = dropped;
    if (prepare_connection(t, &v))
        list = client_session_ask(&s, "/t4.v1.Database/List", &request,
                                  &t4__v1__database_list_response__descriptor);
    for (size_t i = 0; list != NULL && i < list->n_items; i++)
        if (context_name_is_valid(list->items[i]->name))
            offer(t, list->items[i]->name, "", "");
    client_free_answer(list);
    client_free(s.client);
    client_queue_free(s.queue);
    tls_client_free(v.client.tls);
}

/* Offers a flag's values. If there are none, the shell completes file names. */
static void
offer_values(const struct typing *t, const struct command *c, const char *flag)
{
    const struct flag *f = flag_find(c->flags, flag);
    const struct setting *s = NULL;

    if (f == NULL)
        f = flag_find(shared_flags(c), flag);
    if ((c->takes & TAKES_SETTINGS) != 0 && strncmp(flag, "--", 2) == 0)
        s = setting_find(SETTINGS_SERVER, flag + 2, strcspn(flag + 2, "="));
    if (f != NULL && strcmp(f->name, "context") == 0)
        offer_contexts(t);
    else if (f != NULL && (name_matches("database template", f->name) ||
                           (strcmp(f->name, "only") == 0 && c != &restore_command)))
        offer_databases(t, false);
    else if (s != NULL && (s->type == SETTING_CHOICE || s->type == SETTING_LEVEL))
        offer_choices(t, s->valid);
    else if (f != NULL)
        offer_choices(t, f->valid);
}

/* True if the word after this flag is its value. */
static bool
wants_value(const struct command *c, const char *flag)
{
    const struct flag *f = flag[0] == '-' ? flag_find(c->flags, flag) : NULL;
    const struct setting *s = NULL;

    if (flag[0] != '-' || strchr(flag, '=') != NULL)
        return false;
    if (f == NULL)
        f = flag_find(shared_flags(c), flag);
    if ((c->takes & TAKES_SETTINGS) != 0 && strncmp(flag, "--", 2) == 0)
        s = setting_find(SETTINGS_SERVER, flag + 2, strlen(flag + 2));
    return s != NULL ? s->type != SETTING_BOOL : f != NULL && f->type != FLAG_SWITCH;
}

/* bash splits "--endpoints=a:1" into five words, while other shells pass one. */
static void
join_words(struct typing *t, const char *const *word, int n)
{
    const char *home = environment_value(t->v->environment, "HOME");
    struct pool *pool = t->v->pool;

    t->line = pool_alloc(pool, ((size_t)n + 1) * sizeof *t->line);
    for (int i = 0; i < n; i++)
        if (i > 0 && (name_matches("= : :: =:", word[i]) ||
                      name_matches("= : :: =:", word[i - 1])))
            t->line[t->n - 1] = pool_printf(pool, "%s%s", t->line[t->n - 1], word[i]);
        else if (home != NULL && name_matches("~/*", word[i]))
            t->line[t->n++] = pool_printf(pool, "%s%s", home, word[i] + 1);
        else
            t->line[t->n++] = pool_printf(pool, "%s", word[i]);
    t->word = t->n > 0 ? t->line[--t->n] : "";
}

/* Offers the first argument of a command.  Its flags begin at t->line[first]. */
static void
offer_argument(const struct typing *t, const struct invocation *about, int first)
{
    for (int i = first; i < t->n; i += 1 + wants_value(about->command, t->line[i]))
        if (t->line[i][0] != '-')
            return;
    if (name_matches("context?*", about->name) && about->command->most > 0)
        offer_contexts(t);
    else if (name_matches("database?*", about->name) &&
             !name_matches("create attach", about->command->name))
        offer_databases(t, strcmp(about->command->name, "undrop") == 0);
    else if (about->command == &completion_command)
        offer_choices(t, "bash|zsh|fish");
}

/* Completes the last of the words after "t4". */
static int
offer_words(struct invocation *v, const char *const *word, int n)
{
    struct invocation about = {.pool = v->pool};
    char **before = pool_alloc(v->pool, ((size_t)n + 1) * sizeof *before);
    struct typing t = {.prefix = "", .v = v};
    const struct command *c;
    const char *last, *equals;
    int n_before = 0, found;
    bool is_help;

    join_words(&t, word, n);
    last = t.word;
    equals = strchr(last, '=');
    is_help = t.n > 0 && strcmp(t.line[0], "help") == 0 && (t.n > 1 || last[0] != '-');
    found = is_help + command_find(&about, &program, t.n - is_help, t.line + is_help,
                                   before, &n_before);
    /* Client flags may come before the command. */
    c = about.command->subcommand != NULL ? &any_client : about.command;
    if (last[0] == '-' && equals != NULL) {
        t.word = equals + 1;
        if (strcmp(last, word[n - 1]) == 0)
            t.prefix = pool_printf(v->pool, "%.*s", (int)(t.word - last), last);
        offer_values(&t, c, last);
    } else if (t.n > 0 && wants_value(c, t.line[t.n - 1])) {
        offer_values(&t, c, t.line[t.n - 1]);
    } else if (last[0] == '-') {
        offer_flags(&t, c);
    } else if (about.command->subcommand != NULL) {
        for (size_t i = 0; found == t.n && about.command->subcommand[i] != NULL; i++)
            offer(&t, about.command->subcommand[i]->name, "",
                  about.command->subcommand[i]->what);
        if (is_help && t.n == 1)
            offer(&t, "options", "", "the flags of all client commands");
    } else if (is_help) {
        for (size_t i = 0; command_is_server(c) && i < SETTINGS_GROUPS; i++)
            offer(&t, help_group_word[i], "", settings_group_title[i]);
    } else {
        offer_argument(&t, &about, found);
    }
    return EXIT_OK;
}

/* --- scripts ------------------------------------------------------------------------------- */

/* A flag that takes a value ends in "=", and no space may follow it. */
static const char bash[] =
    "# Completion of t4 for bash: source it, or put it where bash-completion looks.\n"
    "_t4() {\n"
    "    local word text\n"
    "    COMPREPLY=()\n"
    "    while IFS=$'\\t' read -r word text; do\n"
    "        COMPREPLY+=(\"$word\")\n"
    "    done < <(\"${COMP_WORDS[0]}\" completion words -- "
    "\"${COMP_WORDS[@]:1:COMP_CWORD}\" "
    "2>/dev/null)\n"
    "    if [[ ${#COMPREPLY[@]} -eq 1 && ${COMPREPLY[0]} == *= ]]; then\n"
    "        compopt -o nospace\n"
    "    fi\n"
    "}\n"
    "complete -o default -F _t4 t4\n";

static const char zsh[] =
    "#compdef t4\n"
    "# Completion of t4 for zsh: save it as _t4 in a folder of $fpath.\n"
    "_t4() {\n"
    "    local word text\n"
    "    local -a plain open\n"
    "    while IFS=$'\\t' read -r word text; do\n"
    "        text=${word//:/\\\\:}:${text//\\\\/\\\\\\\\}\n"
    "        if [[ $word == *= ]]; then open+=(\"$text\"); else plain+=(\"$text\"); fi\n"
    "    done < <(\"${words[1]}\" completion words -- \"${(@)words[2,CURRENT]}\" "
    "2>/dev/null)\n"
    "    if (( ${#plain} + ${#open} == 0 )); then\n"
    "        compset -P '--*='\n"
    "        _files\n"
    "        return\n"
    "    fi\n"
    "    (( ${#open} )) && _describe 'flag' open -S ''\n"
    "    (( ${#plain} )) && _describe 'word' plain\n"
    "}\n"
    "if [[ ${funcstack[1]} == _t4 ]]; then _t4 \"$@\"; else compdef _t4 t4; fi\n";

static const char fish[] =
    "# Completion of t4 for fish: save it as t4.fish in a completions folder.\n"
    "function __t4_words\n"
    "    set -l typed (commandline -opc) (commandline -ct)\n"
    "    set -l found ($typed[1] completion words -- $typed[2..-1] 2>/dev/null)\n"
    "    if test (count $found) -gt 0\n"
    "        printf '%s\\n' $found\n"
    "    else\n"
    "        set -l flag (string match -r -- '^--[^=]*=' $typed[-1])\n"
    "        set -l path (string replace -r -- '^--[^=]*=' '' $typed[-1])\n"
    "        string join -- \\n \"$flag\"(__fish_complete_path \"$path\")\n"
    "    end\n"
    "end\n"
    "complete -c t4 -f -a '(__t4_words)'\n";

static int
complete(struct invocation *v)
{
    const char *shell = v->word[0], *script;

    if (strcmp(shell, "words") == 0)
        return offer_words(v, v->word + 1, v->n - 1);
    if (v->n > 1)
        return misused(v, "write t4 completion bash, zsh or fish",
                       "unexpected argument \"%.64s\"", v->word[1]);
    if (strcmp(shell, "bash") == 0)
        script = bash;
    else if (strcmp(shell, "zsh") == 0)
        script = zsh;
    else if (strcmp(shell, "fish") == 0)
        script = fish;
    else
        return misused(v, "write t4 completion bash, zsh or fish",
                       "there is no completion for \"%.64s\"", shell);
    if (!PRINT_FACTS(TEXT_FACT("shell", shell), TEXT_FACT("script", script)))
        fputs(script, stdout);
    return EXIT_OK;
}

const struct command completion_command = {
    .name = "completion",
    .what = "print a shell completion script",
    .usage = "SHELL\nwords -- WORD...",
    .text =
        "SHELL is bash, zsh or fish.  For one session: source <(t4 completion bash)\n\n"
        "The scripts call the second form. It prints the completions of the last WORD,\n"
        "one per line, each followed by a tab and a description.\n",
    .least = 1,
    .most = ANY_NUMBER,
    .run = complete,
};
