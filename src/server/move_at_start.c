/*
 * move_at_start.c - see move_at_start.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/move_at_start.h"

#include "base/encode.h"
#include "base/env/file.h"
#include "base/env/tree.h"
#include "base/log.h"
#include "base/memory.h"
#include "node/blocking.h"
#include "server/adopt.h"
#include "server/from_snapshot.h"
#include "sites/move/move.h"

/* All zero for a directory that no server has used. */
static struct leadership_recollection
memory_of(const struct run_options *o)
{
    struct node_directory_view directory;

    node_directory_look(env_posix(), o->own_dir, &directory, &(struct error){0});
    return directory.memory;
}

bool
move_at_start_is_of_snapshot(const struct run_options *o)
{
    uint8_t sha256[SHA256_BYTES];

    return o->set.place.object_store != NULL && o->set.mirror.endpoints == NULL &&
           !directory_has(o->own_dir, "identity") &&
           directory_has(o->own_dir, "store/" CLUSTER_KEY) &&
           from_snapshot_origin(o, sha256);
}

bool
move_at_start_is_due(const struct run_options *o)
{
    struct leadership_recollection memory = memory_of(o);

    if (o->set.place.object_store == NULL || move_at_start_is_of_snapshot(o))
        return false;
    if (memory.url[0] != '\0')
        return memory.built_in;
    /* Nothing has been uploaded yet, or an import has made the directory. */
    return memory.rule == RULE_LOCAL || directory_has(o->own_dir, "store/" CLUSTER_KEY);
}

static t4_status
open_built_in_store(const struct run_options *o, struct backends *out,
                    struct error *error)
{
    const struct backends_options options = {
        .place = {.data_dir = o->own_dir, .plugin_dir = o->set.place.plugin_dir}};

    return backends_open_store(out, &options, error);
}

/* After a crash, the log has writes that the built-in store lacks.  A clean stop adds them. */
static t4_status
start_and_stop(const struct run_options *o, const struct backends *b,
               void (*fatal)(void *arg, const struct error *error), struct error *error)
{
    struct settings set = o->set;
    struct backends source = {0};
    struct node_options options;
    struct node *node;
    t4_status st = open_built_in_store(o, &source, error);

    set.place.object_store = NULL;
    node_options_default(&options);
    node_options_take(&options, &set);
    node_options_for_one_task(&options, "t4 store move");
    options.env = env_posix();
    options.store = source.store;
    options.fatal = fatal;
    if (b->engine_plugin != NULL) {
        options.engine_ops = &b->engine_ops;
        options.engine_plugin = plugin_state(b->engine_plugin);
    }
    if (st == T4_OK)
        st = node_open(&options, &node, error);
    if (st == T4_OK) {
        struct blocking_request lease = {.request = {.op = NODE_LEASE_GRANT}};

        /* Only a write creates the store.  This one takes no revision, and expires. */
        if (!directory_has(o->own_dir, "store/" CLUSTER_KEY))
            node_submit_and_wait(node, &lease);
        node_stop(node);
        node_close(node);
    }
    backends_close(&source);
    return st;
}

t4_status
move_at_start(const struct run_options *o, const struct backends *b,
              void (*fatal)(void *arg, const struct error *error), struct error *error)
{
    struct node_directory directory = {0};
    struct backends source = {0};
    struct move_result result;
    t4_status st = memory_of(o).all_in_store ? T4_OK : start_and_stop(o, b, fatal, error);

    if (st == T4_OK && !directory_has(o->own_dir, "store/" CLUSTER_KEY))
        return T4_OK; /* it was moved by hand */
    if (st == T4_OK)
        st = node_directory_hold(env_posix(), o->own_dir, &directory, error);
    if (st == T4_OK)
        st = open_built_in_store(o, &source, error);
    if (st == T4_OK)
        st = move_store(&(struct move_options){.env = env_posix(),
                                               .source = source.store,
                                               .target = b->store,
                                               .timeout_ns = o->set.lead.timeout_ns,
                                               .built_in = &directory.memory},
                        &result, error);
    backends_close(&source);
    node_directory_release(&directory);
    if (st != T4_OK)
        return error_wrap(error, "cannot move the database in %s to --object-store",
                          o->own_dir);
    LOG_INFO(
        "moved the database to the object store", "store", object_url(b->store), "hint",
        "the data directory's folder store is no longer used and can be deleted", NULL);
    return T4_OK;
}

/* --- a restored snapshot ------------------------------------------------------------ */

/* It is longer than any value of --adopt-store. */
struct snapshot_line {
    char text[sizeof "snapshot " + 2 * SHA256_BYTES];
};

static t4_status
line_of_snapshot(const struct run_options *o, struct snapshot_line *out,
                 struct error *error)
{
    uint8_t sha256[SHA256_BYTES];
    size_t n = (size_t)snprintf(out->text, sizeof out->text, "snapshot ");

    if (!from_snapshot_origin(o, sha256))
        return error_set(error, T4_E_IO, "cannot read the file restored in %s",
                         o->own_dir);
    hex_write(out->text + n, sha256, SHA256_BYTES);
    return T4_OK;
}

/* Another server may have used the directory while this one was waiting. */
static t4_status
hold_unserved(const struct run_options *o, struct node_directory *out,
              struct error *error)
{
    t4_status st = node_directory_hold(env_posix(), o->own_dir, out, error);

    if (st != T4_OK || !directory_has(o->own_dir, "identity"))
        return st;
    error_set(error, T4_E_EXISTS, "another server has used %s during this start",
              o->own_dir);
    return error_hint(error, "start again");
}

t4_status
move_snapshot(const struct first_start *f, struct error *error)
{
    const struct run_options *o = f->options;
    struct node_directory directory = {0};
    struct backends source = {0};
    const struct leadership_recollection unserved = {.all_in_store = true};
    struct snapshot_line line;
    struct move_result result;
    t4_status st = hold_unserved(o, &directory, error);

    if (st == T4_OK)
        st = line_of_snapshot(o, &line, error);
    if (st == T4_OK)
        st = open_built_in_store(o, &source, error);
    /* The line is moved with the database, which therefore never appears in the bucket without it. */
    if (st == T4_OK)
        st = adopt_add_line(
            &(struct first_start){.options = f->options, .store = source.store},
            line.text, error);
    if (st == T4_OK)
        st = move_store(&(struct move_options){.env = env_posix(),
                                               .source = source.store,
                                               .target = f->store,
                                               .timeout_ns = o->set.lead.timeout_ns,
                                               .built_in = &unserved},
                        &result, error);
    backends_close(&source);
    node_directory_release(&directory);
    return st;
}

t4_status
move_find_snapshot(const struct first_start *f, bool *is_found, struct error *error)
{
    struct snapshot_line line;
    t4_status st = line_of_snapshot(f->options, &line, error);

    return st == T4_OK ? adopt_find_line(f, line.text, is_found, error) : st;
}

/* The rename comes first, so that a crash leaves no part of a store in its place. */
t4_status
move_drop_snapshot(const struct run_options *o, struct error *error)
{
    struct env *env = env_posix();
    char *from = env_path(o->own_dir, "store"), *to = env_path(o->own_dir, "store.old");
    struct node_directory directory = {0};
    t4_status st = hold_unserved(o, &directory, error);

    if (st == T4_OK)
        st = env->rename(env->state, from, to, error);
    if (st == T4_OK)
        st = env->sync_dir(env->state, o->own_dir, error);
    if (st == T4_OK)
        env_remove_tree(to);
    node_directory_release(&directory);
    mem_free(from);
    mem_free(to);
    return st;
}
