/*
 * help_command.c - t4 help: finds a command, a group of flags, a flag, or any word.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>

#include "base/json_writer.h"
#include "cli/commands.h"
#include "cli/help.h"
#include "cli/words.h"
#include "server/options.h"
#include "server/run.h"

#define MATCHES_MAX 16       /* on a terminal */
#define GROUP_IN_FULL_MAX 10 /* flags; on a terminal, more get one sentence each */

struct help_flags {
    bool table, all, search;
};

static const char *
name_below(struct pool *pool, const char *parent, const struct command *sub)
{
    return pool_printf(pool, "%s%s%s", parent, parent[0] != '\0' ? " " : "", sub->name);
}

/* --- search ------------------------------------------------------------------------- */

/* One pass for each, so that the best matches come first. */
enum match_kind { MATCH_COMMAND, MATCH_FLAG_NAME, MATCH_FLAG_TEXT, MATCH_KINDS };

struct help_search {
    struct pool *pool;
    FILE *out;
    const char *words; /* separated by spaces */
    enum match_kind kind;
    size_t found, most;
};

/* Each word must begin a word of the text. */
static bool
has_all_words(const char *text, const char *words)
{
    for (size_t n; *(words += strspn(words, " -")) != '\0'; words += n) {
        const char *p = text;

        n = strcspn(words, " =");
        while (*p != '\0' && (strncasecmp(p, words, n) != 0 ||
                              (p > text && isalnum((unsigned char)p[-1]))))
            p++;
        if (*p == '\0')
            return false;
        n = strcspn(words, " ");
    }
    return true;
}

/* `heading` is printed before the first match, and then cleared. */
static bool
shows_flag(struct help_search *s, const char **heading, const char *name,
           const char *help)
{
    if (s->kind != (has_all_words(name, s->words) ? MATCH_FLAG_NAME : MATCH_FLAG_TEXT) ||
        !has_all_words(pool_printf(s->pool, "%s %s", name, help), s->words) ||
        s->found++ >= s->most)
        return false;
    if (*heading != NULL)
        fprintf(s->out, "%s:\n", *heading);
    *heading = NULL;
    return true;
}

static void
search_flags(struct help_search *s, const char *heading, const struct flag *f)
{
    for (; f != NULL && f->name != NULL; f++)
        if (f->help != NULL && shows_flag(s, &heading, f->name, f->help))
            help_print_flag(s->out, f);
}

static void
search_settings(struct help_search *s, const char *heading, const struct command *c)
{
    for (const struct setting *t = settings_table; t < settings_table + settings_count;
         t++)
        if ((t->takers & SETTINGS_SERVER) != 0 && command_reads_setting(c, t->name) &&
            shows_flag(s, &heading, t->name, t->help))
            help_brief_setting(s->out, t);
}

/* Of the examples, only the comments say what the command is for. */
static const char *
searched_text(struct pool *pool, const struct command *c, const char *name)
{
    const char *text =
        pool_printf(pool, "%s %s %s", name, c->what, c->text != NULL ? c->text : "");

    for (const char *p = help_examples(name); (p = strchr(p, '#')) != NULL; p++)
        text = pool_printf(pool, "%s%.*s", text, (int)strcspn(p, "\n"), p);
    return text;
}

static void
search_below(struct help_search *s, const struct command *c, const char *name)
{
    const char *heading = pool_printf(s->pool, "t4 %s", name);

    if (command_is_server(c))
        search_settings(s, heading, c);
    search_flags(s, heading, c->flags);
    for (size_t i = 0; c->subcommand != NULL && c->subcommand[i] != NULL; i++) {
        const struct command *sub = c->subcommand[i];
        const char *full = name_below(s->pool, name, sub);

        if (s->kind == MATCH_COMMAND &&
            has_all_words(searched_text(s->pool, sub, full), s->words) &&
            s->found++ < s->most)
            fprintf(s->out, "t4 %s - %s\n", full, sub->what);
        search_below(s, sub, full);
    }
}

/* Searches about->command and its subcommands.  Returns whether anything matched. */
static bool
search_help(FILE *out, const struct invocation *about, const char *const *word)
{
    const struct command *c = about->command;
    struct help_search s = {.pool = about->pool,
                            .out = out,
                            .words = "",
                            .most = help_is_brief(out, about) ? MATCHES_MAX : SIZE_MAX};

    for (; *word != NULL; word++)
        s.words = pool_printf(s.pool, "%s %s", s.words, *word);
    for (; s.kind < MATCH_KINDS; s.kind++) {
        if (c == &program || (c->takes & TAKES_CLIENT_FLAGS) != 0)
            search_flags(&s, "All client commands", client_flags);
        search_below(&s, c, about->name);
        if (!command_is_server(c))
            search_settings(&s, "From t4 run", c);
    }
    if (s.found > s.most)
        fprintf(out, "\nAnd %zu more: add a word, or --all.\n", s.found - s.most);
    return s.found > 0;
}

/* --- topics of a command ------------------------------------------------------------ */

static bool
is_in_group(const struct setting *s, size_t group)
{
    return s->group == group && (s->takers & SETTINGS_SERVER) != 0;
}

/* The flags of the store would fill two screens, so its first one leaves these to a search. */
static const char *const store_topics[] = {"s3",         "gcs",     "encryption",
                                           "parent",     "standby", "upload",
                                           "checkpoint", "scrub",   NULL};

static bool
has_own_topic(const struct setting *s)
{
    for (size_t i = 0; s->group == SETTINGS_STORE && store_topics[i] != NULL; i++)
        if (has_all_words(s->name, store_topics[i]))
            return true;
    return false;
}

static bool
explain_group(const struct invocation *about, const char *word)
{
    size_t group = 0, n = 0;
    bool is_brief;

    while (group < SETTINGS_GROUPS && strcasecmp(word, help_group_word[group]) != 0)
        group++;
    if (group == SETTINGS_GROUPS || !command_is_server(about->command))
        return false;
    for (size_t i = 0; i < settings_count; i++)
        n += is_in_group(&settings_table[i], group);
    is_brief = n > GROUP_IN_FULL_MAX && help_is_brief(stdout, about);
    puts(settings_group_title[group]);
    for (size_t i = 0; i < settings_count; i++)
        if (is_in_group(&settings_table[i], group) &&
            !(is_brief && has_own_topic(&settings_table[i])))
            (is_brief ? help_brief_setting : run_options_explain)(stdout,
                                                                  &settings_table[i]);
    for (size_t i = 0; is_brief && group == SETTINGS_STORE && store_topics[i] != NULL;
         i++)
        printf("%s  t4 help run %s\n", i == 0 ? "\nMore flags:\n" : "", store_topics[i]);
    if (is_brief)
        puts("\nFor the details, try t4 help run FLAG, or add --all.");
    return true;
}

/* `word` is a flag, with or without dashes, or a setting's variable. */
static bool
explain_flag(const struct invocation *about, const char *word)
{
    const struct command *c = about->command;
    char *flag = pool_printf(about->pool, "%s%s", word[0] == '-' ? "" : "--",
                             word + (name_matches("T4_*", word) ? 3 : 0));
    const char *name = flag + strspn(flag, "-");
    const struct setting *s;
    const struct flag *f;

    for (char *p = flag; *p != '\0'; p++)
        *p = *p == '_' ? '-' : (char)tolower((unsigned char)*p);
    s = setting_find(SETTINGS_SERVER, name, strcspn(name, "="));
    f = flag_find(c->flags, flag);
    if (f == NULL)
        f = flag_find(shared_flags(c), flag);
    if (f != NULL && f->help != NULL)
        help_print_flag(stdout, f);
    else if (s != NULL && command_reads_setting(c, s->name))
        run_options_explain(stdout, s);
    else
        return false;
    return true;
}

static int
refuse_topic(const struct invocation *v, const struct invocation *about, const char *word)
{
    struct nearest near = {.word = word + strspn(word, "-")};

    for (size_t i = 0; command_is_server(about->command) && i < SETTINGS_GROUPS; i++)
        nearest_offer(&near, help_group_word[i]);
    for (const struct flag *f = about->command->flags; f != NULL && f->name != NULL; f++)
        nearest_offer(&near, f->name);
    if (command_is_server(about->command))
        settings_offer(SETTINGS_SERVER, &near);
    return misused(
        v,
        near.best != NULL
            ? pool_printf(v->pool, "did you mean t4 help %s %s?", about->name, near.best)
            : "try fewer or shorter words; t4 help lists the commands",
        "nothing matches \"%.*s\"", (int)strcspn(word, "="), word);
}

/* Scripts run t4 help COMMAND to see whether it exists, so in a pipe it must still fail. */
static int
search_instead(const struct invocation *about, const char *const *word)
{
    if (help_is_brief(stdout, &(struct invocation){0}) || about->wants_all_help)
        return search_help(stdout, about, word) ? EXIT_OK
                                                : refuse_command(about, word[0]);
    refuse_command(about, word[0]);
    search_help(stderr, about, word);
    return EXIT_USAGE;
}

static int
print_client_flags(void)
{
    puts("Flags common to all client commands:");
    for (const struct flag *f = client_flags; f->name != NULL; f++)
        if (f->help != NULL)
            help_print_flag(stdout, f);
    return EXIT_OK;
}

static void
add_flag_json(struct buffer *out, const struct flag *f)
{
    const char *const members[][2] = {
        {"name", f->name},         {"argument", f->argument},
        {"variable", f->variable}, {"default", f->default_text},
        {"valid", f->valid},       {"text", f->help}};

    jw_object(out, NULL);
    for (size_t i = 0; i < sizeof members / sizeof *members; i++)
        if (members[i][1] != NULL)
            jw_text(out, members[i][0], members[i][1]);
    jw_object_end(out);
}

/* One line for the command, or for each command below it. */
static void
print_help_json(struct pool *pool, const struct command *c, const char *name)
{
    char variable[SETTING_NAME_BYTES];
    struct buffer out = {0};

    for (size_t i = 0; c->subcommand != NULL && c->subcommand[i] != NULL; i++)
        print_help_json(pool, c->subcommand[i], name_below(pool, name, c->subcommand[i]));
    if (c->subcommand != NULL)
        return;
    jw_object(&out, NULL);
    jw_text(&out, "command", name);
    jw_text(&out, "summary", c->what);
    jw_text(&out, "usage", c->usage);
    jw_text(&out, "examples", help_examples(name));
    jw_array(&out, "flags");
    for (const struct flag *f = c->flags; f != NULL && f->name != NULL; f++)
        if (f->help != NULL)
            add_flag_json(&out, f);
    for (const struct flag *f = shared_flags(c); f->name != NULL; f++)
        if (help_lists_flag(f, c->flags))
            add_flag_json(&out, f);
    for (size_t i = 0; command_is_server(c) && i < settings_count; i++) {
        const struct setting *s = &settings_table[i];

        setting_variable(s->name, variable, sizeof variable);
        if ((s->takers & SETTINGS_SERVER) != 0)
            add_flag_json(&out, &(struct flag){.name = s->name,
                                               .argument = s->argument,
                                               .variable = variable,
                                               .default_text = s->default_text,
                                               .valid = s->valid,
                                               .help = s->help});
    }
    jw_array_end(&out);
    jw_object_end(&out);
    print_json(&out);
}

static int
help(struct invocation *v)
{
    const struct help_flags *f = v->flags;
    struct invocation about = {.pool = v->pool, .wants_all_help = f->all};
    const char *const *rest;
    int n = 0;

    while (!f->search && n < v->n && v->word[n][0] != '-')
        n++;
    rest = v->word + command_find(&about, &program, n, (char *const *)(uintptr_t)v->word,
                                  NULL, NULL);
    if (f->search && v->n == 0)
        return misused(v, "write t4 help --search WORD", "WORD is missing");
    if (wants_json(v) && rest[0] != NULL)
        return misused(v, "give only a command, or remove --json",
                       "--json describes whole commands");
    if (wants_json(v)) {
        print_help_json(v->pool, about.command, about.name);
        return EXIT_OK;
    }
    /* "restore list" looks like a subcommand, but is a form in the synopsis. */
    if (rest[0] == NULL ||
        (about.command == &restore_command && strcmp(rest[0], "list") == 0)) {
        (f->table ? command_table : command_help)(stdout, &about);
        return EXIT_OK;
    }
    if (!f->search && strcmp(rest[0], "options") == 0 && about.command == &program)
        return print_client_flags();
    if (!f->search && about.command->subcommand != NULL)
        return search_instead(&about, rest);
    if (rest[1] == NULL &&
        (explain_group(&about, rest[0]) || explain_flag(&about, rest[0])))
        return EXIT_OK;
    return search_help(stdout, &about, rest) ? EXIT_OK : refuse_topic(v, &about, rest[0]);
}

static const struct flag help_flags[] = {
    SWITCH(help_flags, all, "all", "print everything on a terminal too, as into a pipe"),
    SWITCH(help_flags, search, "search",
           "list the commands and flags that mention all the words", .letter = 'k'),
    SWITCH(help_flags, table, "table",
           "for programs: print one tab-separated line per flag",
           .not_with = "search json"),
    FLAGS_END,
};

const struct command help_command = {
    .name = "help",
    .what = "list the commands, or show the help for one",
    .usage = "[--all] [COMMAND...]\nCOMMAND... FLAG|WORD\nrun GROUP\noptions\n--search "
             "WORD...",
    .flags = help_flags,
    .flags_bytes = sizeof(struct help_flags),
    .takes = NAMES_FLAGS,
    .most = 16,
    .run = help,
};
