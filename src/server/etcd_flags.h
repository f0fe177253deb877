/*
 * etcd_flags.h - turns etcd's flags, variables and configuration file into settings of `t4 run`.
 *
 * A flag overrides its ETCD_* variable, which overrides the T4_* variable, which overrides
 * etcd's default.  As in etcd, a configuration file replaces etcd's flags and variables.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_ETCD_FLAGS_H
#define SERVER_ETCD_FLAGS_H

#include "server/options.h"

struct etcd_flags {
    struct given_setting *settings;
    size_t n_settings;
    const char *initial_cluster; /* "NAME=URL,...", or NULL */
    bool is_joining;             /* --initial-cluster-state=existing */
    const char *adopt_word;      /* --adopt-store, or NULL */
    bool forces_new_cluster;
    const char *peer_url;     /* as advertised, even by a server without peers */
    const char *peer_urls;    /* the same with all its other URLs, separated by spaces */
    const char *http_urls;    /* --listen-client-http-urls, also in --listen; or NULL */
    const char *auto_tls_dir; /* for the files of --auto-tls, or NULL */
    unsigned peer_checks;     /* a set of enum peer_check */
    bool wants_help, wants_version, is_dry_run;

    struct buffer ignored;  /* "--flag --flag" */
    struct buffer reasons;  /* a line for each of them */
    struct buffer warnings; /* strings, each with its NUL */
    char **texts;           /* owned strings that the rest points into */
    size_t n_texts;
};

/*
 * The arguments must outlive *out.  Call etcd_flags_free() even after a failure.  Call this only
 * once: from then on, the process's messages use etcd's names for flags.
 */
t4_status etcd_flags_read(int argc, const char *const *argv, char *const *environment,
                          struct etcd_flags *out, struct error *error);
void etcd_flags_log(const struct etcd_flags *e);
void etcd_flags_free(struct etcd_flags *e);

/* Takes the next NAME=URL from *rest, which starts as `initial_cluster`. */
bool etcd_flags_next_member(const char **rest, struct t4_slice *name,
                            struct t4_slice *url);
/* Does --initial-cluster list a member with this name?  One with another name? */
bool etcd_flags_list(const struct etcd_flags *e, const char *name);
bool etcd_flags_list_others(const struct etcd_flags *e, const char *name);

#endif
