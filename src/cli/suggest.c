/*
 * suggest.c - what to say about a word that is not a command.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/distance.h"
#include "cli/command.h"
#include "server/run.h"
#include "server/values.h"

/* Words that people know from other tools. */
static const struct {
    const char *group, *words, *instead;
} usual[] = {
    {"", "serve server start", "t4 run starts a server"},
    {"", "stop shutdown restart", "a server stops cleanly on SIGTERM"},
    {"", "set write", "t4 put stores a value"},
    {"", "ls list keys scan read cat", "t4 get --prefix PREFIX reads keys"},
    {"", "rm delete remove", "t4 help del shows how to delete keys"},
    {"", "dump save",
     "t4 snapshot save FILE writes a backup, and t4 export FILE a readable one"},
    {"", "undelete revert rollback",
     "t4 log shows the changes, and t4 undo reverses them"},
    {"", "history changes blame", "t4 log shows who changed which keys"},
    {"", "tag label marks", "t4 mark labels the present moment"},
    {"", "fork clone branches", "t4 branch fork NAME creates a branch"},
    {"", "diff merge", "t4 help branch shows how to compare and merge branches"},
    {"", "cluster members nodes peers", "t4 member list shows the servers"},
    {"", "health ping info check",
     "t4 status shows the state of a server, and t4 doctor its problems"},
    {"", "failover switchover",
     "t4 help standby shows how to switch sites, and t4 move-leader changes the leader"},
    {"standby", "switch failover takeover",
     "t4 help standby switchover shows how to switch sites"},
    {"standby", "add create start", "t4 run --standby-of=URL starts a standby"},
    {"", "login logout connect use profile",
     "t4 context add saves a server and its login"},
    {"", "config configure settings",
     "t4 run --config=FILE reads a server's settings, and t4 context has a client's"},
    {"", "tenant tenants fleet", "t4 database manages the tenants of t4 run --fleet"},
    {"context", "create new set set-context edit",
     "t4 context add creates a context, or changes one with --update"},
    {"context", "switch select use-context unset",
     "t4 context use selects a context, or --none"},
    {"context", "current current-context get",
     "t4 context show prints the current context"},
    {"context", "delete delete-context del rm drop",
     "t4 help context remove shows how to remove a context"},
    {"context", "ls get-contexts", "t4 context list shows the contexts"},
    {"", "passwd password", "t4 help user shows how to manage users"},
    {"", "eval call lua trigger", "t4 help script shows how to run code in the server"},
    {"", "migrate make-mirror", "t4 help mirror shows how to move from etcd"},
    {"", "ui console web", "the web console is at /ui/ on the server's address"},
    {"branch", "new add clone", "t4 branch fork NAME creates a branch"},
    {"branch", "rm remove del drop",
     "t4 help branch delete shows how to delete a branch"},
    {"branch", "switch checkout use", "--branch=NAME or T4_BRANCH selects a branch"},
    {"snapshot", "create take backup", "t4 snapshot save FILE writes a snapshot"},
    {"snapshot", "load import", "t4 help snapshot restore shows how to restore one"},
    {"wal", "import dump show list", "t4 wal export prints the log"},
    {"user", "create new", "t4 user add NAME creates a user"},
    {"role", "create new", "t4 role add NAME creates a role"},
    {"lease", "create new add", "t4 lease grant SECONDS creates a lease"},
    {"lease", "ttl", "t4 lease timetolive ID shows how long a lease has left"},
    {"lease", "renew refresh", "t4 lease keep-alive ID renews a lease"},
};

/* People run what is suggested, so a guess is never one of these. */
static const char destructive[] =
    "del delete remove reset* unfork revoke* compact restore recover gc promote merge "
    "move* kill rollback disable disarm disconnect apply back";

static const char *
usual_word(const char *group, const char *word)
{
    for (size_t i = 0; i < sizeof usual / sizeof usual[0]; i++)
        if (strcmp(group, usual[i].group) == 0 && name_matches(usual[i].words, word))
            return usual[i].instead;
    return NULL;
}

/* A typo seldom changes the first letter and more; that is another word. */
static const char *
guess(const struct command *group, const char *word)
{
    struct nearest near = {.word = word};

    for (size_t i = 0; group->subcommand[i] != NULL; i++)
        nearest_offer(&near, group->subcommand[i]->name);
    if (near.best == NULL || (near.best[0] != word[0] && near.distance > 1))
        return NULL;
    return name_matches(destructive, near.best) ? NULL : near.best;
}

int
refuse_command(const struct invocation *v, const char *word)
{
    const char *space = v->name[0] != '\0' ? " " : "";
    const char *instead = usual_word(v->name, word), *meant = guess(v->command, word);
    int shown = (int)strcspn(word, "=:"); /* the rest may be a password */

    fprintf(stderr, "t4%s%s: \"%.*s\" is not a command\n  ", space, v->name,
            shown < 64 ? shown : 64, word);
    if (instead != NULL)
        fprintf(stderr, "%s; ", instead);
    else if (word[0] == '-' && v->name[0] == '\0')
        fprintf(stderr, "to serve, write t4 run %.*s%s; ", shown, word,
                word[shown] == '=' ? "=..." : "");
    else if (meant != NULL)
        fprintf(stderr, "did you mean t4%s%s %s?  ", space, v->name, meant);
    fprintf(stderr, "t4 help%s%s lists the commands\n", space, v->name);
    return EXIT_USAGE;
}
