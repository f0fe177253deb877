/*
 * target.h - names the database that a command has changed, and writes commands that reach it.
 *
 * All texts are in the invocation's pool.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_TARGET_H
#define CLI_TARGET_H

#include "api/client/client.h"
#include "cli/command.h"
#include "plugin/object/object.h"

struct target {
    const struct invocation *v;
    const char *branch; /* the one that the command's flags reach; NULL: unknown */
    const char *place;  /* "at ENDPOINT" or "in STORE" */
    const char *flags;  /* that reach the server or the store; each follows a space */
    bool is_store;
    bool is_etcd;
};

/* Asks the server for its branch.  It cannot fail, so it may follow the change. */
struct target target_of_server(const struct invocation *v, struct client *client);
/* `data_dir` is the directory of a built-in store, or NULL. */
struct target target_of_store(const struct invocation *v, struct object_store *store,
                              const char *data_dir);

/* In these two, `branch` is the one that the request named, or NULL. */

/* "main at 127.0.0.1:3379", or "branch ci in s3://bucket/prod". */
const char *target_name(const struct target *t, const char *branch);
/* A whole t4 restore command for a shell, without any secret.  `flag` takes the revision. */
const char *target_restore_command(const struct target *t, const char *branch,
                                   const char *flag, int64_t revision);
/* The same for t4 undo, or any other words after "t4". */
const char *target_command(const struct target *t, const char *branch, const char *words);
/* The flags that reach its server, for a command that selects a branch itself. */
const char *target_flags_without_branch(const struct target *t);

/* Quotes a text for a shell, if it needs that. */
const char *shell_word(const struct invocation *v, const char *text);

/*
 * For the commands whose output is etcdctl's.  A note goes to standard error, unless that is
 * the same file or pipe as standard output, where a script would read it as a result.
 */
bool notes_are_shown(void);
/*
 * Says how many keys the command deleted at this revision, and how to bring them back.
 * `prefix` may be NULL.  It keeps the undo away from the keys that triggers wrote.
 */
void note_deleted(const struct invocation *v, struct client *client, int64_t keys,
                  int64_t revision, const char *prefix);
/* Says what the command has destroyed for good.  `advice` follows that. */
void note_destroyed(const struct invocation *v, struct client *client, const char *what,
                    const char *advice);
/* The same for one item: only on a terminal, and if the exit status is 0.  Returns that. */
int note_removed(const struct invocation *v, struct client *client, int status,
                 const char *what, const char *advice);

#endif
