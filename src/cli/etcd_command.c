/*
 * etcd_command.c - t4 etcd.  server/etcd_flags.c reads its words, by the rules of Go.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/tls/peer_names.h"
#include "base/log.h"
#include "cli/auth_command.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "cli/unused.h"
#include "node/node.h"
#include "server/etcd_flags.h"
#include "server/run.h"

static int
print_translation(const struct invocation *v, const struct given_settings *given)
{
    const struct etcd_flags *e = given->etcd;
    struct error error = {0};
    struct run_options o;
    t4_status st = run_options_make(given, v->environment, &o, &error);

    etcd_flags_log(e);
    for (size_t i = 0; i < o.n_warnings; i++)
        LOG_WARN(o.warnings[i], NULL);
    if (st == T4_OK &&
        !PRINT_FACTS(
            TEXT_FACT("settings", o.changed),
            TEXT_FACT("initial_cluster_state", e->is_joining ? "existing" : "new"),
            TEXT_FACT("initial_cluster", e->initial_cluster),
            TEXT_FACT("adopt_store", e->adopt_word),
            TEXT_FACT("reasons", (const char *)e->reasons.data))) {
        printf("settings: %s%s\nfirst start: --initial-cluster-state=%s", o.changed,
               e->peer_checks & PEER_CHECK_ADDRESS
                   ? ""
                   : " --peer-skip-client-san-verification=true",
               e->is_joining ? "existing" : "new");
        if (e->initial_cluster != NULL)
            printf(" --initial-cluster=%s", e->initial_cluster);
        if (e->adopt_word != NULL)
            printf(" --adopt-store=%s", e->adopt_word);
        printf("\n%s", (const char *)e->reasons.data);
    }
    run_options_free(&o);
    return st == T4_OK ? EXIT_OK : complain(v, &error, EXIT_USAGE);
}

static void
print_versions(void)
{
    if (!PRINT_FACTS(TEXT_FACT("t4", T4_VERSION),
                     TEXT_FACT("etcd_api", NODE_ETCD_VERSION)))
        printf("etcd Version: %s\nt4 Version: %s\n", NODE_ETCD_VERSION, T4_VERSION);
}

/* A server's output is its log. */
static const char **
translate_json(struct invocation *v)
{
    for (int i = 0; i < v->n; i++)
        if (strcmp(v->word[i], "--json") == 0) {
            v->word[i] = "--log-format=json";
            v->client.json = true;
        }
    output_begin(v);
    return v->word;
}

static int
run_as_etcd(struct invocation *v)
{
    struct error error = {0};
    struct etcd_flags e;
    t4_status st = etcd_flags_read(v->n, translate_json(v), v->environment, &e, &error);
    const struct given_settings given = {.at = e.settings, .n = e.n_settings, .etcd = &e};
    int status = EXIT_OK;

    if (st == T4_OK && !e.wants_help && !e.wants_version)
        st = refuse_empty_variables(v, &error);
    if (st != T4_OK)
        status = complain(v, &error, EXIT_USAGE);
    else if (e.wants_help)
        command_help(stdout, v);
    else if (e.wants_version)
        print_versions();
    else if (e.is_dry_run)
        status = print_translation(v, &given);
    else
        status = server_run(&given, v->environment, auth_apply_in_server);
    etcd_flags_free(&e);
    return status;
}

/* Only for the help and for completion. */
static const struct flag shown_flags[] = {
    SHOWN_SETTING("object-store", "URL",
                  "the store of all members; without it, this is a single server"),
    {.name = "config-file",
     .type = FLAG_PATH,
     .argument = "FILE",
     .help = "etcd's configuration file, which replaces etcd's flags and variables"},
    {.name = "initial-cluster",
     .type = FLAG_TEXT,
     .argument = "LIST",
     .help = "for an empty data directory: the members, as NAME=URL,..."},
    {.name = "initial-cluster-state",
     .type = FLAG_CHOICE,
     .argument = "STATE",
     .valid = "new|existing",
     .default_text = "new",
     .help =
         "for an empty data directory: create a new cluster, or join an existing one"},
    {.name = "adopt-store",
     .type = FLAG_TEXT,
     .argument = "WORD",
     .help = "continue the store's database after all members are lost; each word works "
             "once, and the flag alone means true"},
    {.name = "force-new-cluster",
     .help = "removes no member: if there are others, the log says how to go on without "
             "them"},
    {.name = "dry-run", .help = "check the flags, print what becomes of them, and exit"},
    {.name = "version", .help = "print the versions of the etcd API and of t4"},
    FLAGS_END,
};

const struct command etcd_command = {
    .name = "etcd",
    .what = "serve with etcd's flags, in place of etcd",
    .usage = "[--FLAG=VALUE]...",
    .text = "It takes the flags and ETCD_* variables of etcd 3.5 to 3.7, and those of t4 "
            "run.\n"
            "A link to t4 that is named etcd runs this command.\n",
    .flags = shown_flags,
    .takes = PARSES_ITSELF,
    .run = run_as_etcd,
};
