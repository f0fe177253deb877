/*
 * options.h - the settings of `t4 run`, from flags, variables and a file.
 *
 * base/settings/settings.tbl lists them. --data-dir is also T4_DATA_DIR, and so on. A
 * flag overrides its variable, which overrides the file, which overrides the default. An
 * empty variable counts as unset.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_OPTIONS_H
#define SERVER_OPTIONS_H

#include <stdio.h>

#include "base/error.h"
#include "base/settings/shown.h"
#include "plugin/backends/backends.h"
#include "server/values.h"

#define MAX_LISTEN 16
#define MAX_WARNINGS 32

struct etcd_flags;

struct run_options {
    struct settings set;                      /* including defaults found at run time */
    enum setting_source source[SETTINGS_MAX]; /* indexed like settings_table */
    struct backends_options backends;
    struct object_options other_site; /* for the store of --standby-of, or its standby */
    struct object_options backups;    /* for --backup-store */
    const struct etcd_flags *etcd;    /* NULL unless this is t4 etcd */

    /* Derived from the settings. */
    bool data_dir_given;                             /* it is not the default */
    bool upload_segment_given, request_memory_given; /* so they are not scaled to fit */
    bool serve_branches_given;
    const char *own_dir; /* of the server's own database; in a fleet, DATA/catalog */
    struct address listen[MAX_LISTEN];
    size_t n_listen;
    bool metrics_off;
    struct address metrics[MAX_LISTEN];
    size_t n_metrics;
    struct address peer_listen, peer_advertised; /* with --peer-listen */

    char *warnings[MAX_WARNINGS]; /* to be logged once the log is set up */
    size_t n_warnings;
    char *changed; /* the settings that differ from the default, "--flag=value ..." */
    char *texts[5 * SETTING_LIST_MAX + 32]; /* owned strings that settings point into */
    size_t n_texts;
    char *followed[2]; /* the URLs of run_options_follow_store() */
};

/*
 * The file of --config. cli/settings_file.h has added its values to the environment, so this
 * only tells them from real variables.
 */
struct settings_file {
    const char *path;
    struct file_setting {
        const char *value; /* within its entry of the environment; NULL: absent */
        const char **item; /* of a list, which may contain commas; NULL ends them */
        size_t line;
    } setting[SETTINGS_MAX]; /* indexed like settings_table */
    bool is_public;          /* every user of the machine can read it */
};

/* The settings that say where a database is, for name_matches(). */
#define PLACE_SETTINGS                                                                   \
    "data-dir object-store *-bucket s3-prefix gcs-prefix s3-endpoint gcs-endpoint "      \
    "branch"

/* The flags from the command line, in order, as parsed by cli/words.h. */
struct given_setting {
    const struct setting *setting;
    const char *value;
};
struct given_settings {
    const struct given_setting *at;
    size_t n;
    /* The URL of a second store whose plugin also takes settings, or NULL. */
    const char *other_store;
    bool for_command;                 /* other than t4 run */
    bool own_store;                   /* ignore the variables that name a store */
    const struct etcd_flags *etcd;    /* or NULL */
    const struct settings_file *file; /* or NULL */
};

/*
 * Combines the flags with the environment (NULL-terminated "NAME=value" entries). Both
 * must outlive *out. INVALID reports the first bad flag or variable, with its value and
 * valid range. Call run_options_free() even after a failure.
 */
t4_status run_options_make(const struct given_settings *given, char *const *environment,
                           struct run_options *out, struct error *error);
/* Replaces the URL of a store that was re-seeded elsewhere. */
void run_options_follow_store(struct run_options *o);
void run_options_free(struct run_options *o);
/* Points the store and the other site at the catalogs of those two fleets. */
void run_options_enter_fleet(struct run_options *o);
/* Sets the level and the format of the log. */
void run_options_configure_log(const struct run_options *o);
/* The client commands read these, often from the same environment as the server. */
bool run_options_is_client_variable(const char *name);

/* The value of the setting's T4_* variable, or NULL. */
const char *options_variable(char *const *environment, const struct setting *s);

/* Does this file or folder exist? */
bool directory_has(const char *dir, const char *name);

/* Print the help, or one tab-separated line per flag for the documentation test. */
void run_options_help(FILE *out);
void run_options_table(FILE *out);
/* Prints the part of that help about one flag. */
void run_options_explain(FILE *out, const struct setting *s);

#endif
