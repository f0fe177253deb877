/*
 * context_file.h - the user's file of contexts: named sets of client flags.
 *
 * The file holds only the paths of secrets.  All texts are in the pool.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_CONTEXT_FILE_H
#define CLI_CONTEXT_FILE_H

#include "cli/command.h"

enum context_field {
    CONTEXT_ENDPOINTS,
    CONTEXT_DATABASE,
    CONTEXT_BRANCH,
    CONTEXT_CACERT,
    CONTEXT_SKIP_VERIFY,
    CONTEXT_CERT,
    CONTEXT_KEY,
    CONTEXT_KEY_PASSWORD_FILE,
    CONTEXT_USER,
    CONTEXT_PASSWORD_FILE,
    CONTEXT_TOKEN_FILE,
    CONTEXT_FIELDS
};
/* These are also the names of the client flags. */
extern const char *const context_field_name[CONTEXT_FIELDS];
bool context_field_is_path(enum context_field field);

struct context {
    const char *name;
    const char *value[CONTEXT_FIELDS]; /* NULL: absent */
    struct t4_slice
        content[CONTEXT_FIELDS]; /* for contexts_save() to put into a private file */
    struct context *next;
};

struct contexts {
    struct pool *pool;
    const char *path;    /* NULL: the user has no home */
    const char *current; /* or NULL */
    struct context *first;
    int lock; /* a descriptor, or -1 */
};

/* A missing file has no contexts. */
t4_status contexts_read(const struct invocation *v, struct contexts *out,
                        struct error *error);
/* The same, and other writers wait until contexts_unlock().  Call that after a failure too. */
t4_status contexts_lock(const struct invocation *v, struct contexts *out,
                        struct error *error);
void contexts_unlock(struct contexts *all);
/* Replaces the file atomically. */
[[nodiscard]] t4_status contexts_save(struct contexts *all, struct error *error);
/* After that, deletes the private files of `old` that no context uses, except a password. */
void contexts_delete_files(const struct contexts *all, const struct context *old);

/* The link that leads to this context, or the NULL at the end of the list. */
struct context **contexts_link(struct contexts *all, const char *name);
/* NULL: *error says that it does not exist. */
struct context *contexts_find(struct contexts *all, const char *name,
                              struct error *error);

/* Is it short, and safe in a file name and in a shell? */
bool context_name_is_valid(const char *name);
/* INVALID: it is incomplete, or contains a secret. */
t4_status context_check(const struct context *c, struct error *error);

#endif
