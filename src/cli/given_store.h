/*
 * given_store.h - opens a command's object store from the settings of t4 run.
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_GIVEN_STORE_H
#define CLI_GIVEN_STORE_H

#include "cli/command.h"
#include "node/node.h"
#include "plugin/object/object.h"
#include "server/options.h"

/* other_store is a second store's URL, or NULL. Always call run_options_free(out). */
t4_status given_settings(const struct invocation *v, const char *other_store,
                         struct run_options *out, struct error *error);

/* Returns a copy in which this setting has that value, unless it is NULL. */
struct invocation given_with_setting(const struct invocation *v, const char *name,
                                     const char *value);

/* What a command does with the store; returns the exit status. */
typedef int use_store_fn(const struct invocation *v, const struct run_options *o,
                         struct object_store *store);
int use_store_at(const struct invocation *v, const struct run_options *o, const char *url,
                 use_store_fn *use);
/* Takes --object-store, or else what endpoints_find_store() finds.  Returns an exit status; always free *o and *url. */
int given_store_find(const struct invocation *v, bool only_reads, struct run_options *o,
                     struct buffer *url);
/* Opens that store. */
int use_given_store(const struct invocation *v, bool only_reads, use_store_fn *use);

/* INVALID: the store is a whole fleet's, which would look like an empty or damaged database. */
t4_status given_store_refuse_fleet(struct object_store *store, struct error *error);

/*
 * Opens the selected branch of the store at `url`, for a command that names it with a flag of its own.  A
 * plugin_dir other than NULL overrides the setting.  The caller closes the store, and then
 * calls run_options_free(o), also after a failure.
 */
t4_status given_store_open(const struct invocation *v, const char *url,
                           const char *plugin_dir, struct run_options *o,
                           struct object_store **out, struct error *error);

/* For such a command: checks the settings on its command line, where a bucket sets *url. */
t4_status given_store_flags(const struct invocation *v, const char **url,
                            struct error *error);

/* For a second store.  A plugin with options in `own`, the values of `flag`, gets only those. */
t4_status given_second_store(const struct invocation *v, const struct run_options *o,
                             const char *flag, const struct text_list *own,
                             const char *url, struct object_options *out,
                             struct error *error);
/* True if the two URLs name the same place, or one is inside the other. */
bool stores_overlap(const char *a, const char *b);
/* Warns if a copy of this database could be taken for a copy of its fleet. */
void warn_of_catalog_copy(const struct invocation *v, const char *source);

/* Does the directory hold a database with a built-in store? */
bool directory_has_own_store(const char *data_dir);
/* Returns DIR if the URL is file://DIR/store, and DIR is a data directory with no other store. */
const char *directory_around_store(const struct invocation *v, const char *url,
                                   struct node_directory_view *view);
/* Warns if a sealed store is copied to a store that is not, or to files (`target` is NULL). */
void warn_of_clear_copy(const struct invocation *v, const char *source,
                        const char *target);
/* These apply the rule of plugin/object/seal.h, and tell the user.  The URL lasts as long as `v`. */
const char *given_copy_url(const struct invocation *v, const struct run_options *o,
                           const char *source, const char *target);
t4_status given_check_copy(const struct invocation *v, const struct run_options *o,
                           const char *source, const char *target, struct error *error);
#define UNSEALED_FLAG                                                                    \
    SHOWN_SETTING("standby-unsealed", NULL,                                              \
                  "allow a copy of a sealed store in plain text")

/* True if opening this URL or data directory would create a folder, which a dry run must not. */
bool given_place_is_new(const char *place);

static inline bool
is_url(const char *word)
{
    return word != NULL && strstr(word, "://") != NULL;
}

#endif
