/*
 * help_brief.c - the first screen of the help, which is all that a terminal gets at first.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/help.h"
#include "server/values.h"

#define EXAMPLES_MAX 8 /* for a command with subcommands */

static const struct first_screen {
    const char *command, *usual, *examples;
} screens[] = {
#define HELP(command, usual, examples) {command, usual, examples},
#include "cli/help.tbl"
    {NULL, "*", ""},
};

const char *const help_group_word[SETTINGS_GROUPS] = {
    [SETTINGS_DATA] = "data",
    [SETTINGS_STORE] = "store",
    [SETTINGS_CLIENTS] = "clients",
    [SETTINGS_TLS] = "tls",
    [SETTINGS_CLUSTER] = "cluster",
    [SETTINGS_FLEET] = "fleet",
    [SETTINGS_AUTH] = "users",
    [SETTINGS_SCRIPTS] = "scripts",
    [SETTINGS_LIMITS] = "limits",
    [SETTINGS_KEEPALIVE] = "keepalive",
    [SETTINGS_OPERATION] = "operation",
    [SETTINGS_OTHER_NAMES] = "go",
    [SETTINGS_WITHOUT_EFFECT] = "ignored",
};

/* A command is in the first one that matches. */
static const struct {
    const char *title, *commands;
} topics[] = {
    {"Every day", "run put get del watch log undo status doctor context"},
    {"More about keys", "txn apply lease script"},
    {"History", "activity mark restore branch compact forget"},
    {"Health and space", "endpoint alarm usage defrag"},
    {"Users and tenants", "user role quota auth database cert"},
    {"Clusters", "member move-leader standby"},
    {"Backup and recovery", "snapshot backup export import recover"},
    {"Moving from etcd", "etcd mirror"},
    {"Buckets and disks", "store verify gc inspect wal"},
    {"Other", "*"},
};

const char *
help_topic(const struct command *c)
{
    size_t i = 0;

    while (!name_matches(topics[i].commands, c->name))
        i++;
    return topics[i].title;
}

static void
append_listed(struct buffer *list, const char *prefix, const char *word)
{
    buffer_printf(list, "%s%s%s", list->len > 0 ? ", " : "", prefix, word);
}

/* Frees the list. */
static void
print_listed(FILE *out, const char *left, struct buffer *list)
{
    buffer_append_u8(list, '\0');
    help_print_pair(out, left, (const char *)list->data);
    buffer_free(list);
}

void
help_brief_program(FILE *out, const struct command *c)
{
    fputs("t4 - a key-value database that speaks the etcd v3 API\n"
          "\n"
          "Usage: t4 COMMAND [--FLAG=VALUE]...\n"
          "\n"
          "Examples:\n"
          "  t4 run --data-dir=./t4-data\n"
          "  t4 put greeting hello\n"
          "  t4 get greeting\n"
          "\n"
          "Commands, which all take --json:\n",
          out);
    for (size_t topic = 0; topic < sizeof topics / sizeof *topics; topic++) {
        struct buffer list = {0};

        for (size_t i = 0; c->subcommand[i] != NULL; i++)
            if (help_topic(c->subcommand[i]) == topics[topic].title)
                append_listed(&list, "", c->subcommand[i]->name);
        print_listed(out, topics[topic].title, &list);
    }
    fputs("\n"
          "How to:\n"
          "  start a cluster on a bucket       t4 help run\n"
          "  name a server only once           t4 help context add\n"
          "  create a tenant, and connect      t4 help database create\n"
          "  see what needs attention          t4 help doctor\n"
          "  undo a bad change                 t4 help undo\n"
          "  replace a dead server             t4 help member remove\n"
          "  recover a lost disk or bucket     t4 help recover\n"
          "  switch to a standby               t4 help standby switchover\n"
          "\n"
          "More:\n"
          "  t4 help COMMAND       its examples and usual flags\n"
          "  t4 help WORD          search the commands and flags\n"
          "  t4 help options       the flags of all client commands\n"
          "  t4 help --all         what each command does\n",
          out);
}

static const struct first_screen *
screen_of(const char *name)
{
    const struct first_screen *s = screens;

    while (s->command != NULL && strcmp(s->command, name) != 0)
        s++;
    return s;
}

const char *
help_examples(const char *name)
{
    return screen_of(name)->examples;
}

/* Deeper than lists of commands, which scripts find by their two spaces. */
static const char *
print_example(FILE *out, const char *line)
{
    int n = (int)strcspn(line, "\n") + 1;

    fprintf(out, "    %.*s", n, line);
    return line + n;
}

void
help_print_examples(FILE *out, const char *name)
{
    size_t n = strlen(name), shown = 0;

    fputs("\nExamples:\n", out);
    for (const char *line = help_examples(name); *line != '\0';)
        line = print_example(out, line);
    for (const struct first_screen *s = screens; s->command != NULL; s++)
        if (strncmp(s->command, name, n) == 0 && s->command[n] == ' ' &&
            shown++ < EXAMPLES_MAX)
            print_example(out, s->examples);
}

void
help_brief_setting(FILE *out, const struct setting *s)
{
    const char *end = strstr(s->help, ". ");
    char text[400], argument[40] = "";
    struct flag f = {.name = s->name, .help = text};

    snprintf(text, sizeof text, "%.*s",
             end != NULL ? (int)(end - s->help) + (end[-1] == '.')
                         : (int)strlen(s->help) - name_matches("*.", s->help),
             s->help);
    if (s->argument != NULL) {
        snprintf(argument, sizeof argument, "%.*s", (int)strcspn(s->argument, "["),
                 s->argument);
        f.argument = argument;
        f.default_text = s->default_text;
    }
    help_print_flag(out, &f);
}

static void
print_more_of_server(FILE *out)
{
    struct buffer list = {0};

    for (size_t i = 0; i < SETTINGS_GROUPS; i++)
        append_listed(&list, "", help_group_word[i]);
    print_listed(out, "t4 help run GROUP", &list);
    help_print_pair(out, "t4 help run FLAG",
                    "one flag, with its variable and valid values");
    help_print_pair(out, "t4 help run WORD", "search the flags");
    help_print_pair(out, "t4 help run --all", "everything");
}

void
help_brief_command(FILE *out, const struct invocation *v)
{
    const struct command *c = v->command;
    const char *usual = screen_of(v->name)->usual;
    bool is_server = strcmp(v->name, "run") == 0;
    struct buffer others = {0};
    char all[sizeof v->name + 16];

    help_print_heading(out, v);
    help_print_examples(out, v->name);
    if (c->flags != NULL)
        fputs(strcmp(usual, "*") == 0 ? "\nFlags:\n" : "\nUsual flags:\n", out);
    for (size_t i = 0; is_server && i < settings_count; i++)
        if (name_matches(usual, settings_table[i].name))
            help_brief_setting(out, &settings_table[i]);
    for (const struct flag *f = c->flags; f != NULL && f->name != NULL; f++)
        if (f->help != NULL && name_matches(usual, f->name))
            help_print_flag(out, f);
        else if (f->help != NULL)
            append_listed(&others, "--", f->name);
    fputs("\nMore:\n", out);
    if (is_server) {
        print_more_of_server(out);
        buffer_free(&others);
        return;
    }
    if ((c->takes & TAKES_CLIENT_FLAGS) != 0)
        help_print_pair(out, "t4 help options",
                        "--context, --endpoints, --user, --json, TLS and more");
    if ((c->takes & TAKES_SETTINGS) != 0)
        help_print_pair(out, "t4 help run store",
                        "the flags that open a store; --config also works");
    snprintf(all, sizeof all, "t4 help %s --all", v->name);
    if (others.len == 0)
        buffer_append_text(&others, "everything");
    print_listed(out, all, &others);
}
