/*
 * words.h - the command-line parser. As in etcdctl, flags may appear anywhere.
 *
 * Flags are written --name=value, --name value, -n value or -nvalue, and switches --name
 * or --name=false. "--" ends the flags. A flag overrides its variable, which overrides
 * the default.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_WORDS_H
#define CLI_WORDS_H

#include "cli/command.h"

/* The flags of every client command, which fill in a struct client_flags. */
extern const struct flag client_flags[];
/* The table that a command shares with others: client_flags, or only its first two rows. */
const struct flag *shared_flags(const struct command *c);
#define OUTPUT_FLAGS(forms, help)                                                        \
    SWITCH(client_flags, json, "json", "print JSON, one value per line"),                \
        FLAG(client_flags, write_out, "write-out", CHOICE, "FORM", help, .letter = 'w',  \
             .default_text = "simple", .valid = forms)

/*
 * Parses the words after a command's name. v->command, name and environment must be set.
 * On --help it sets *help and skips the rest. Returns INVALID for a usage error.
 */
t4_status words_parse(struct invocation *v, int argc, char *const *argv, bool *help,
                      struct error *error);

/* Do these words begin with --help, -h or --help=all?  Sets v->wants_all_help. */
bool words_ask_for_help(struct invocation *v, int argc, char *const *argv);

/* Sets a variable for this invocation only.  Returns its copy of the value. */
const char *words_set_variable(struct invocation *v, const char *name, const char *value);
/* After that, gives the command's own absent flags the values of their variables. */
t4_status words_reread_variables(struct invocation *v, struct error *error);
/* Sets a text or a switch of client_flags as a variable would.  NULL unsets it. */
void client_flag_set(struct invocation *v, const char *name, const char *text);
/* Its bit in v->client_given and the like. */
uint64_t client_flag_bit(const char *name);
/* The value of a setting of t4 run, from its flag or its variable; or NULL. */
const char *setting_word(const struct invocation *v, const char *name);

/* The row of a flag in a table, by "--name", "--name=value", "-n" or "-nvalue"; or NULL. */
const struct flag *flag_find(const struct flag *table, const char *word);

/* Was this flag given, on the command line or by its variable? */
bool flag_given(const struct invocation *v, const char *name);
/* Is this one of client_flags on the command line itself? */
bool client_flag_typed(const struct invocation *v, const char *name);
/* Is this flag of the command's own table, or this setting, on the command line? */
bool flag_typed(const struct invocation *v, const char *name);
/* t4 run reads all settings, and writes its warnings to its log. */
bool command_is_server(const struct command *c);
/* Does this setting of t4 run have an effect on the command? */
bool command_reads_setting(const struct command *c, const char *name);
/* Moves a secret from the argument list, which other users can read, into the pool. */
char *word_hide(struct pool *pool, const char *argument);
/* Formats etcdctl's variable for the flag, such as ETCDCTL_DIAL_TIMEOUT. */
void flag_etcdctl_variable(const struct flag *f, char *out, size_t n);

/* Parses a hexadecimal lease id, as strconv.ParseInt(text, 16, 64) does. */
bool word_parse_id(const char *text, int64_t *out);

#endif
