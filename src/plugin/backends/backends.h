/*
 * backends.h - finds and opens the storage engine and the object store of a database by
 * their names.
 *
 * The server and the library share this.  In a server it runs on the main thread, in the
 * library on the thread that opens or closes the database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BACKENDS_BACKENDS_H
#define BACKENDS_BACKENDS_H

#include "base/settings/settings.h"
#include "plugin/formats/formats.h"
#include "plugin/object/object.h"
#include "plugin/plugin.h"

/*
 * How to open them.  The strings belong to the settings, which must outlive the options.
 * Free them with backends_options_free().
 */
struct backends_options {
    struct place_settings place; /* no object store: the built-in one, <data_dir>/store */
    /* URL of a second store, whose plugins have settings, too; or NULL. */
    const char *other_store;
    const char *other_site; /* likewise, but it changes nothing about seals */
    bool
        for_command; /* it creates no database, so it may ignore keys that it cannot use */
    const char *next_store;                 /* of an online move, or NULL */
    struct object_options next;             /* for that */
    const struct object_options *parent;    /* for an outside branch's parent, or NULL */
    bool is_fleet;                          /* so `next_store` is above the catalog */
    struct plugin_setting *engine_settings; /* for the engine, such as "map_size" */
    struct plugin_setting *store_settings;  /* for other plugins, such as "s3.region" */
    struct plugin_setting *auth_settings;   /* such as "rbac.bcrypt_cost" */
    struct plugin_setting *format_settings; /* such as "kubernetes.prefix" */
    size_t n_engine_settings, n_store_settings, n_auth_settings, n_format_settings;
    const char *auth_plugin; /* names, separated by commas */
    char *url;               /* made from a bucket and a prefix; or NULL */
};

/*
 * The caller sets `other_store` and `for_command`; this fills the rest.  Returns NULL, or
 * what is wrong with the setting *name, in words that follow its value.
 */
const char *backends_options_make(const struct settings *s, struct backends_options *out,
                                  const char **name);
/* Adds a setting, such as "s3.region".  False: no plugin of that name is in use. */
bool backends_options_add(struct backends_options *o, const char *name,
                          const char *value);
void backends_options_free(struct backends_options *o);
/* For callers that open a store themselves. */
struct object_options backends_object_options(const struct backends_options *o);
/*
 * The same for a second store.  `all` begins with its n own settings, and has room for those of the
 * first store.  A plugin gets these only if it has none of its own.
 */
struct object_options backends_second_options(const struct backends_options *first,
                                              struct plugin_setting *all, size_t n);
/* Is it a URL, and short enough for the lock and the directory's memory? */
bool backends_is_url(const char *text);

struct backends {
    struct plugin *engine_plugin; /* NULL: the memory engine */
    struct t4_engine_ops engine_ops;
    struct auth_layer auth[AUTH_STACK_MAX];
    size_t n_auth;              /* 0: not loaded */
    struct formats *formats;    /* NULL: none */
    struct object_store *store; /* NULL: not open */
};

/* Each fills its part of *b, which must start as zeros.  The plugins report errors. */
t4_status backends_load_engine(struct backends *b, const struct backends_options *o,
                               struct error *error);
t4_status backends_load_auth(struct backends *b, const struct backends_options *o,
                             struct error *error);
t4_status backends_load_formats(struct backends *b, const struct backends_options *o,
                                struct error *error);
/* Loads the first auth plugin just to hash one password.  *hash must be empty. */
t4_status backends_hash_password(const struct backends_options *o,
                                 struct t4_slice password, struct buffer *hash,
                                 struct error *error);
/* Prepares a store that the caller has just opened for `next_store`, and selects the branch. */
t4_status backends_prepare_store(const struct backends_options *o,
                                 const struct object_options *options,
                                 struct object_store **store, struct error *error);
/* Creates the data directory if the store is built in. */
t4_status backends_open_store(struct backends *b, const struct backends_options *o,
                              struct error *error);
/* Closes whatever is open.  No database may use it any more. */
void backends_close(struct backends *b);

#endif
