/*
 * help.h - what the files of the help share.  command.h has its entry points.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_HELP_H
#define CLI_HELP_H

#include "base/settings/settings.h"
#include "cli/command.h"

/* --- help.c: the full help ---------------------------------------------------------- */

/* Does this stream get only the first screen? */
bool help_is_brief(const FILE *out, const struct invocation *v);
/* Prints `left`, and beside it `text` with line breaks. */
void help_print_pair(FILE *out, const char *left, const char *text);
/* The same, with `text` right behind `start`. */
void help_print_after(FILE *out, const char *start, const char *text);
/* To standard output, and wrapped only for people. */
void print_sentence(const char *start, const char *text);
/* A flag is listed unless it is hidden, or the table `overriding` (or NULL) redefines it. */
bool help_lists_flag(const struct flag *f, const struct flag *overriding);
void help_print_flag(FILE *out, const struct flag *f);
/* The command's summary, synopsis and description. */
void help_print_heading(FILE *out, const struct invocation *v);

/* --- help_brief.c: the first screen ------------------------------------------------- */

/* The word that selects each group in t4 help run GROUP. */
extern const char *const help_group_word[SETTINGS_GROUPS];

/* The heading under which the help lists a command. */
const char *help_topic(const struct command *c);
void help_brief_program(FILE *out, const struct command *c);
void help_brief_command(FILE *out, const struct invocation *v);
/* For a command with subcommands, it prints the first example of each. */
void help_print_examples(FILE *out, const char *name);
/* The examples of one command, or "". */
const char *help_examples(const char *name);
/* Prints a flag of t4 run with the first sentence of its help. */
void help_brief_setting(FILE *out, const struct setting *s);

#endif
