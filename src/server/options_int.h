/*
 * options_int.h - what the files that read the settings of `t4 run` share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_OPTIONS_INT_H
#define SERVER_OPTIONS_INT_H

#include "server/options.h"

/* One setting's text, borrowed from argv or the environment. */
struct found {
    const char *text;
    enum setting_source source;
};

struct options_reader {
    struct run_options *out;
    char *const *environment;
    const struct settings_file *file; /* or NULL */
    struct found found[SETTINGS_MAX]; /* indexed like settings_table */
    struct error *error;
};

const struct setting *options_named(const char *name);
bool options_is_default(struct options_reader *r, const char *name);
bool options_is_service_link(const char *name, const char *value);
/* Takes ownership of a string that settings point into. */
char *options_keep(struct run_options *o, char *text);
void options_warn(struct run_options *o, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Returns INVALID for this setting. The message is its source, its value and `why`. */
t4_status options_refuse(struct options_reader *r, const char *name, const char *why);

/* options_unused.c: warns of settings that have no effect beside the others. */
void options_warn_unused(struct options_reader *r);
/* Warns of secrets in a file that all can read.  That matters even if the settings are refused. */
void options_warn_public(struct options_reader *r);
/* options_make.c: fills in the rest of *r->out. */
t4_status options_make(struct options_reader *r);

#endif
