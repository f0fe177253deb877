/*
 * reset_root.c - sets root's password in a database whose server is stopped.
 *
 * We open the database like a server, but without listeners, and write one ordinary log
 * entry.  The authority for this is write access to the data directory and the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/reset_root.h"

#include <sys/stat.h>
#include <unistd.h>

#include "base/env/ending.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "node/blocking.h"
#include "server/from_snapshot.h"
#include "server/owner.h"
#include "server/run.h"

struct reset {
    const struct run_options *options;
    struct backends backends;
    struct buffer hash;
    struct blocking_request write;
};

/* --- checks before anything is written ---------------------------------------------- */

/* A mistyped path or URL must not create a new database. */
static t4_status
open_existing_store(struct reset *r, struct error *error)
{
    const struct settings *set = &r->options->set;
    struct node_directory_view directory;
    char *built_in = env_path(set->place.data_dir, "store");
    /* Until its first start, an imported database is only in the built-in store. */
    bool needs_directory =
        set->place.object_store == NULL &&
        !(data_dir_is_unused(set->place.data_dir) && access(built_in, F_OK) == 0);
    t4_status status = T4_OK;

    mem_free(built_in);
    if (needs_directory)
        status = node_directory_look(env_posix(), set->place.data_dir, &directory, error);
    if (status == T4_OK)
        status = backends_open_store(&r->backends, &r->options->backends, error);
    if (status != T4_OK || needs_directory)
        return status;
    status = object_head(r->backends.store, slice_str(CLUSTER_KEY),
                         OBJECT_RETRY(set->lead.timeout_ns), NULL, error);
    if (status != T4_E_NOTFOUND)
        return status;
    error_set(error, status, "there is no database in %s", object_url(r->backends.store));
    return error_hint(error, "use the --object-store that the server was started with");
}

/* --- the change --------------------------------------------------------------------- */

static void
fatal(void *, const struct error *error)
{
    LOG_ERROR("stopped; the password may or may not have changed", "reason",
              error->message, "hint", error->hint, NULL);
    ending_now(EXIT_FAILED);
}

static t4_status
open_node(struct reset *r, struct node **out, struct error *error)
{
    struct node_options o;
    t4_status status;

    node_options_default(&o);
    node_options_take(&o, &r->options->set);
    o.env = env_posix();
    node_options_for_one_task(&o, "t4 auth reset-root");
    o.store = r->backends.store;
    o.fatal = fatal;
    if (r->backends.engine_plugin != NULL) {
        o.engine_ops = &r->backends.engine_ops;
        o.engine_plugin = plugin_state(r->backends.engine_plugin);
    }
    status = node_open(&o, out, error);
    return status == T4_E_BUSY ? error_hint(error, "stop that server first") : status;
}

static t4_status
write_password(struct reset *r, struct node *node, struct error *error)
{
    r->write.request = (struct node_request){
        .op = NODE_ACCOUNTS,
        .accounts = {.op = ACCOUNTS_USER_RESET_PASSWORD,
                     .user = slice_str("root"),
                     .password_hash = buffer_slice(&r->hash)},
        .origin = {.via = VIA_COMMAND, .name = slice_str("reset-root")},
        .object_durable = true,
    };
    node_submit_and_wait(node, &r->write);
    if (r->write.request.error == ETCD_OK)
        return T4_OK;
    if (r->write.request.error == ETCD_USER_NOT_FOUND) {
        error_set(error, T4_E_NOTFOUND, "the database has no user root");
        return error_hint(error, "authentication is off, so clients need no password");
    }
    error_set(error, T4_E_UNKNOWN, "the password may or may not have changed: %s",
              etcd_error_text(r->write.request.error));
    return error_hint(error, "it is safe to run the command again");
}

t4_status
reset_root(const struct run_options *o, struct t4_slice password, struct error *error)
{
    struct reset r = {.options = o};
    struct node *node = NULL;
    t4_status status = owner_require(o->set.place.data_dir, error);

    umask(077);
    if (status == T4_OK && password.len > PASSWORD_BYTES_MAX)
        status = error_set(error, T4_E_INVALID, "the password is longer than %d bytes",
                           PASSWORD_BYTES_MAX);
    if (status == T4_OK)
        status = backends_hash_password(&o->backends, password, &r.hash, error);
    if (status == T4_OK)
        status = backends_load_engine(&r.backends, &o->backends, error);
    if (status == T4_OK)
        status = open_existing_store(&r, error);
    if (status == T4_OK)
        status = open_node(&r, &node, error);
    if (status == T4_OK) {
        status = write_password(&r, node, error);
        node_stop(node);
        node_close(node);
    }
    backends_close(&r.backends);
    buffer_free(&r.hash);
    return status;
}
