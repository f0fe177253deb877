/*
 * help.c - prints t4 help and --help from the command tables.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/help.h"

#include <string.h>
#include <unistd.h>

#include "cli/output.h"
#include "cli/words.h"
#include "server/options.h"
#include "server/values.h"

#define COLUMN 24 /* where the text of a flag begins */

void
help_print_after(FILE *out, const char *start, const char *text)
{
    int column = fprintf(out, "%s", start);

    print_wrapped(out, text, column, column);
}

void
print_sentence(const char *start, const char *text)
{
    if (for_people())
        help_print_after(stdout, start, text);
    else
        printf("%s%s\n", start, text);
}

/* "(T4_ENDPOINTS; default 5s)", or nothing. */
static void
append_facts(const struct flag *f, char *out, size_t n)
{
    size_t used = strlen(out);

    if (f->variable == NULL && f->default_text == NULL)
        return;
    snprintf(out + used, n - used, " (%s%s%s%s)", f->variable != NULL ? f->variable : "",
             f->variable != NULL && f->default_text != NULL ? "; " : "",
             f->default_text != NULL ? "default " : "",
             f->default_text != NULL ? f->default_text : "");
}

bool
help_lists_flag(const struct flag *f, const struct flag *overriding)
{
    for (; overriding != NULL && overriding->name != NULL; overriding++)
        if (strcmp(overriding->name, f->name) == 0)
            return false;
    return f->help != NULL;
}

void
help_print_pair(FILE *out, const char *left, const char *text)
{
    int column = fprintf(out, "  %s", left);

    if (column >= COLUMN) {
        fputc('\n', out);
        column = 0;
    }
    fprintf(out, "%*s", COLUMN - column, "");
    print_wrapped(out, text, COLUMN, COLUMN);
}

void
help_print_flag(FILE *out, const struct flag *f)
{
    char left[128], text[600], letter[] = "-x, ";

    letter[1] = f->letter;
    snprintf(left, sizeof left, "%s--%s%s%s", f->letter != 0 ? letter : "", f->name,
             f->argument != NULL ? "=" : "", f->argument != NULL ? f->argument : "");
    snprintf(text, sizeof text, "%s", f->help);
    append_facts(f, text, sizeof text);
    help_print_pair(out, left, text);
}

static void
print_flags(FILE *out, const struct flag *f, const struct flag *overriding)
{
    for (; f->name != NULL; f++)
        if (help_lists_flag(f, overriding))
            help_print_flag(out, f);
}

static void
print_usage(FILE *out, const char *name, const char *usage, bool first)
{
    while (true) {
        int n = (int)strcspn(usage, "\n");

        fprintf(out, "%s t4 %s%s%.*s\n", first ? "Usage:" : "      ", name,
                n > 0 ? " " : "", n, usage);
        first = false;
        if (usage[n] == '\0')
            return;
        usage += n + 1;
    }
}

static void
print_list(FILE *out, const struct command *c, bool has_topics)
{
    size_t width = 14;

    for (size_t i = 0; c->subcommand[i] != NULL; i++)
        if (strlen(c->subcommand[i]->name) > width)
            width = strlen(c->subcommand[i]->name);
    for (size_t i = 0; c->subcommand[i] != NULL; i++) {
        const struct command *sub = c->subcommand[i];

        if (has_topics && (i == 0 || help_topic(sub) != help_topic(c->subcommand[i - 1])))
            fprintf(out, "\n%s:\n", help_topic(sub));
        fprintf(out, "  %-*s %s", (int)width, sub->name, sub->what);
        if (sub->alias != NULL)
            fprintf(out, " (also: %s)", sub->alias);
        fputc('\n', out);
    }
}

static void
print_program(FILE *out, const struct command *c)
{
    fputs("t4 - a key-value database that speaks the etcd v3 API\n"
          "\n"
          "Usage: t4 COMMAND [--FLAG=VALUE]...\n",
          out);
    print_list(out, c, true);
    fputs("\nTry: t4 run --data-dir=./t4-data\n"
          "     t4 put greeting hello\n"
          "     t4 help run\n"
          "     t4 help --search WORD\n",
          out);
}

/* Prints the help for a command that has subcommands. */
static void
print_group(FILE *out, const struct invocation *v)
{
    const struct command *c = v->command;
    char name[2 * sizeof v->name];

    fprintf(out, "t4 %s - %s\n\n", v->name, c->what);
    for (size_t i = 0; c->subcommand[i] != NULL; i++) {
        snprintf(name, sizeof name, "%s %s", v->name, c->subcommand[i]->name);
        print_usage(out, name, c->subcommand[i]->usage, i == 0);
    }
    fputc('\n', out);
    print_list(out, c, false);
    if (v->command->text != NULL)
        fprintf(out, "\n%s", v->command->text);
    help_print_examples(out, v->name);
    fprintf(out,
            "\n"
            "For a subcommand's flags, try t4 help %s %s.\n",
            v->name, c->subcommand[0]->name);
}

bool
help_is_brief(const FILE *out, const struct invocation *v)
{
    return !v->wants_all_help && isatty(out == stderr ? STDERR_FILENO : STDOUT_FILENO);
}

void
help_print_heading(FILE *out, const struct invocation *v)
{
    fprintf(out, "t4 %s - %s\n\n", v->name, v->command->what);
    print_usage(out, v->name, v->command->usage, true);
    if (v->command->text != NULL)
        fprintf(out, "\n%s", v->command->text);
}

void
command_help(FILE *out, const struct invocation *v)
{
    const struct command *c = v->command;

    if (v->name[0] == '\0') {
        (help_is_brief(out, v) ? help_brief_program : print_program)(out, c);
        return;
    }
    if (c->subcommand != NULL && c->subcommand[1] == NULL) { /* a single subcommand */
        struct invocation only = *v;

        only.command = c->subcommand[0];
        snprintf(only.name, sizeof only.name, "%s %s", c->name, only.command->name);
        command_help(out, &only);
        return;
    }
    if (c->subcommand == NULL && help_is_brief(out, v)) {
        help_brief_command(out, v);
        return;
    }
    if (strcmp(v->name, "run") == 0) {
        run_options_help(out);
        help_print_examples(out, v->name);
        return;
    }
    if (c->subcommand != NULL) {
        print_group(out, v);
        return;
    }
    help_print_heading(out, v);
    if (c->flags != NULL) {
        fputc('\n', out);
        print_flags(out, c->flags, NULL);
    }
    if ((c->takes & TAKES_SETTINGS) != 0)
        fputs("\n"
              "The flags and variables of t4 run that open a store also apply: --s3-*, "
              "--gcs-*,\n"
              "--plugin-option, --plugin-dir and others. t4 help run lists them.\n",
              out);
    if ((c->takes & TAKES_CLIENT_FLAGS) != 0) {
        fputs("\n"
              "Flags common to all client commands:\n",
              out);
        print_flags(out, client_flags, c->flags);
    }
    fputs("\n"
          "Exit status: 0 on success, 1 on failure, 2 on a usage error.\n",
          out);
    if ((c->takes & TAKES_CLIENT_FLAGS) == 0)
        fputs("Like every command, it takes --json.\n", out);
    help_print_examples(out, v->name);
}

static void
print_rows(FILE *out, const struct flag *f, const struct flag *overriding,
           const char *whose)
{
    for (; f != NULL && f->name != NULL; f++)
        if (help_lists_flag(f, overriding))
            fprintf(out, "--%s\t%s\t%s\t%s\t%s\t%.1s\t%s\t%s\n", f->name,
                    f->argument != NULL ? f->argument : "",
                    f->variable != NULL ? f->variable : "",
                    f->default_text != NULL ? f->default_text : "",
                    f->valid != NULL ? f->valid : "", &f->letter, whose, f->help);
}

void
command_table(FILE *out, const struct invocation *v)
{
    if (strcmp(v->name, "run") == 0) {
        run_options_table(out);
        return;
    }
    print_rows(out, v->command->flags, NULL, "own");
    if ((v->command->takes & TAKES_CLIENT_FLAGS) != 0)
        print_rows(out, client_flags, v->command->flags, "client");
}
