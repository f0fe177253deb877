/*
 * travel_ask.c - carries out a request on the store, or sends it to the server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/travel_ask.h"

#include <sys/stat.h>

#include "base/env/when.h"
#include "base/log.h"
#include "base/parse.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/kv_words.h"
#include "cli/server_task.h"
#include "cli/unused.h"
#include "cli/words.h"
#include "data/branch/branch.h"
#include "server/owner.h"
#include "server/progress.h"
#include "server/run.h"

/* --- arguments ---------------------------------------------------------------------- */

void
travel_set_prefix(struct invocation *v, struct travel_request *q, const char *prefix)
{
    ProtobufCBinaryData key, end;

    if (prefix == NULL)
        return;
    key = data_of_text(prefix);
    range_of_prefix(v->pool, &key, &end);
    q->key = slice_of(key.data, key.len);
    q->range_end = slice_of(end.data, end.len);
}

const struct t4_slice *
travel_key_list(struct invocation *v, struct text_list list)
{
    struct t4_slice *keys = pool_alloc(v->pool, (list.n + 1) * sizeof *keys);

    for (size_t i = 0; i < list.n; i++)
        keys[i] = slice_str(list.text[i]);
    return keys;
}

t4_status
travel_parse_moment(const char *text, t4_moment *out, const char **mark,
                    struct error *error)
{
    struct when_moment m = {0};
    t4_status status = strcmp(text, "now") == 0
                           ? T4_OK
                           : when_parse_moment(text, env_wall_ms(env_posix()), &m, error);

    *out = (t4_moment){m.revision, (int64_t)m.ms, 0};
    *mark = m.mark;
    return status;
}

/* A flag for a time takes no revision, because 1403 may be a slip for 14:03. */
static t4_status
parse_time(const char *text, struct when_moment *m, struct error *error)
{
    t4_status status = when_parse_moment(text, env_wall_ms(env_posix()), m, error);

    if (status != T4_OK || m->revision == 0)
        return status;
    m->revision = 0;
    return when_parse(text, env_wall_ms(env_posix()), &m->ms, error);
}

t4_status
travel_read_moment(const struct moment_flags *f, struct travel_request *q,
                   struct error *error)
{
    const char *checkpoint = f->checkpoint;
    struct when_moment m = {.revision = f->revision};
    t4_moment *out = &q->at;
    uint64_t term, index;
    int64_t revision;
    t4_status status = T4_OK;

    if (f->any != NULL)
        status = when_parse_moment(f->any, env_wall_ms(env_posix()), &m, error);
    else if (f->time != NULL)
        status = parse_time(f->time, &m, error);
    *out = (t4_moment){m.revision, (int64_t)m.ms, 0};
    q->at_mark = m.mark;
    if (status != T4_OK || checkpoint == NULL)
        return status;
    if (checkpoint_key_parse(slice_str(checkpoint), &term, &revision, &index))
        out->checkpoint = (int64_t)index;
    else
        value_parse_int(checkpoint, &out->checkpoint);
    if (out->checkpoint > 0)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "--checkpoint is neither a number nor a checkpoint's key");
    return error_hint(error, "t4 restore list shows the checkpoints");
}

/* --- the store ---------------------------------------------------------------------- */

void
travel_use_store(struct travel_link *l, const char *data_dir, bool is_built_in)
{
    const char *tmp = environment_value(l->v->environment, "TMPDIR");

    node_options_default(&l->node);
    node_options_take(&l->node, &l->options.set);
    l->node.env = env_posix();
    l->node.store_is_built_in = is_built_in;
    l->context = (struct travel_context){.env = l->node.env,
                                         .store = l->backends.store,
                                         .tmp = tmp != NULL ? tmp : "/tmp",
                                         .timeout_ns = l->node.lead.timeout_ns,
                                         .origin.via = VIA_COMMAND,
                                         .node_options = &l->node,
                                         .data_dir = data_dir,
                                         .say = progress_say};
    if (is_built_in) {
        size_t n = strlen(data_dir) + sizeof "/wal";
        char *wal = pool_alloc(l->v->pool, n);

        snprintf(wal, n, "%s/wal", data_dir);
        l->context.wal_dir = wal;
    }
}

bool
travel_is_unstarted(const char *data_dir)
{
    return directory_has(data_dir, "store/" CLUSTER_KEY) &&
           !directory_has(data_dir, "identity") && !directory_has(data_dir, "wal");
}

/*
 * Treats --object-store=file://DIR/store as --data-dir=DIR.  Only the directory shows
 * whether main's server is running, and only its log has main's newest writes.
 */
static void
recognize_built_in(struct travel_link *l, struct place_settings *place)
{
    struct node_directory_view directory;
    const char *path = directory_around_store(l->v, place->object_store, &directory);

    if (path == NULL || place->branch_checkpoint != NULL)
        return;
    place->object_store = NULL;
    place->data_dir = path;
    l->options.data_dir_given = true;
}

static t4_status
open_place(struct travel_link *l, const struct place_settings *place, struct error *error)
{
    struct backends_options options = l->options.backends;
    struct object_options object_options = backends_object_options(&options);
    bool is_built_in = place->object_store == NULL;
    struct node_directory_view directory = {0};
    t4_status found = T4_E_NOTFOUND, status;

    if (l->options.data_dir_given)
        found =
            is_built_in && travel_is_unstarted(place->data_dir)
                ? T4_OK
                : node_directory_look(env_posix(), place->data_dir, &directory, error);
    status = is_built_in ? found : T4_OK;
    options.place = *place;
    if (status == T4_OK && is_built_in && !directory.memory.built_in &&
        directory.memory.url[0] != '\0') {
        error_set(error, T4_E_INVALID,
                  "the data directory %s keeps its history in an object store",
                  place->data_dir);
        return error_hint(error, "name that store instead: --object-store=%s",
                          directory.memory.url);
    }
    /* A server cannot run a branch in main's data directory, but we can look at one. */
    if (is_built_in)
        options.place.branch = NULL;
    if (status == T4_OK)
        status = backends_open_store(&l->backends, &options, error);
    if (status == T4_OK && !is_built_in)
        status = given_store_refuse_fleet(l->backends.store, error);
    if (status == T4_OK && is_built_in)
        status = branch_select(place, &object_options, &l->backends.store, error);
    if (status == T4_OK)
        travel_use_store(l, found == T4_OK ? place->data_dir : NULL, is_built_in);
    return status;
}

static t4_status
open_store(struct travel_link *l, struct error *error)
{
    struct place_settings place = l->options.backends.place;

    recognize_built_in(l, &place);
    return open_place(l, &place, error);
}

static t4_status
prepare_to_write(struct travel_link *l, struct error *error)
{
    struct backends *b = &l->backends;
    t4_status status =
        l->context.data_dir != NULL ? owner_require(l->context.data_dir, error) : T4_OK;

    umask(077);
    log_configure(LOG_LEVEL_ERROR,
                  LOG_FORMAT_TEXT); /* a node reports its start and stop */
    if (status == T4_OK && b->engine_plugin == NULL)
        status = backends_load_engine(b, &l->options.backends, error);
    if (status == T4_OK && b->engine_plugin != NULL) {
        l->node.engine_ops = &b->engine_ops;
        l->node.engine_plugin = plugin_state(b->engine_plugin);
    }
    return status;
}

static t4_status
run_on_store(struct travel_link *l, const struct travel_request *q, t4_report **out,
             struct error *error)
{
    t4_status status = travel_op_writes(q->op) ? prepare_to_write(l, error) : T4_OK;
    struct travel_context c = l->context;
    struct buffer hash = {0};

    if (status == T4_OK && l->backends.formats == NULL)
        status = backends_load_formats(&l->backends, &l->options.backends, error);
    l->node.formats = l->backends.formats;
    if (status == T4_OK && q->root_password.len > 0)
        status =
            backends_hash_password(&l->options.backends, q->root_password, &hash, error);
    c.root_hash = buffer_slice(&hash);
    *out = travel_report_new();
    if (status == T4_OK)
        status = travel_run(&c, q, *out, error);
    buffer_free(&hash);
    return status;
}

/* --- the server --------------------------------------------------------------------- */

static bool
writes_keys(const struct travel_request *q)
{
    return q->op == TRAVEL_UNDO || q->op == TRAVEL_MERGE || q->op == TRAVEL_APPLY ||
           travel_restores_keys(q);
}

#define WHAT_IS_LEFT                                                                     \
    "--dry-run shows what is left, and repeating the command writes only that"

static t4_status
ask_server(struct travel_link *l, const struct travel_request *q, t4_report **out,
           struct error *error)
{
    struct client_session session = {.v = l->v};
    int64_t timeout_ns = l->v->client.command_timeout_ns;
    struct buffer bytes = {0}, answer = {0};
    struct t4_slice request;
    char path[64];
    int code;

    travel_request_encode(&bytes, q);
    request = buffer_slice(&bytes);
    snprintf(path, sizeof path, "/t4.v1.Branch/%s", travel_op_name(q->op));
    /* The work grows with the data, so the default of a few seconds does not apply. */
    if (!flag_given(l->v, "command-timeout"))
        l->v->client.command_timeout_ns =
            l->timeout_ns > 0 ? l->timeout_ns : (int64_t)CLIENT_FOREVER;
    code = client_session_call(&session, l->client, path, &request, NULL, &answer, error);
    l->v->client.command_timeout_ns = timeout_ns;
    if (code == 0)
        *out = travel_report_decode(buffer_slice(&answer));
    buffer_free(&answer);
    buffer_free(&bytes);
    if (travel_op_writes(q->op) && !q->dry_run &&
        (code == GRPC_STATUS_UNAVAILABLE || code == GRPC_STATUS_DEADLINE_EXCEEDED)) {
        struct error before = *error;

        error_hint(error,
                   "%s%sif the request reached the server, it may have taken effect%s",
                   before.hint, before.hint[0] != '\0' ? "\n  " : "",
                   writes_keys(q) ? "; " WHAT_IS_LEFT : "");
    }
    if (code == GRPC_STATUS_UNIMPLEMENTED)
        error_hint(error, "that server is " NOT_OUR_SERVER);
    if (code == GRPC_STATUS_OUT_OF_RANGE)
        error->status = T4_E_COMPACTED;
    if (code != 0 && l->decoding.has_options && error->cause == CAUSE_OUTSIDE_RANGE)
        error_hint(
            error,
            "the server selects the objects, so it needs this --plugin-option too");
    if (code != 0)
        return error->status;
    return *out != NULL
               ? T4_OK
               : error_set(error, T4_E_INTERNAL, "the server sent a malformed response");
}

/* Repeats a denied request if the source's manifest has changed meanwhile. */
static t4_status
ask_with_proof(struct travel_link *l, struct travel_request q, t4_report **out,
               struct error *error)
{
    uint8_t proof[PUT_ID_BYTES], sent[PUT_ID_BYTES] = {0};
    t4_status status = T4_E_DENIED;

    q.source_proof = slice_of(sent, sizeof sent);
    for (int tries = 0; tries < 20 && status == T4_E_DENIED; tries++) {
        struct error why = {0};

        if (travel_prove_access(&l->context, q.branch, proof, &why) != T4_OK) {
            *error = why;
            return why.status;
        }
        if (tries > 0 && memcmp(proof, sent, sizeof sent) == 0)
            break;
        memcpy(sent, proof, sizeof sent);
        status = ask_server(l, &q, out, error);
    }
    return status;
}

/* --- either ------------------------------------------------------------------------- */

int
travel_decode(struct travel_link *l, const struct decode_flags *f,
              struct travel_request *q)
{
    int status = decoding_begin(&l->decoding, l->v, f);

    q->object = slice_of_flag(f->object);
    q->name_space = slice_of_flag(f->name_space);
    q->etcd_prefix = slice_of_flag(l->decoding.etcd_prefix);
    return status;
}

/* The first setting on the command line that is for a store and not in `except`, or NULL. */
static const char *
store_setting(const struct travel_link *l, const char *except)
{
    for (size_t i = 0; i < l->v->n_settings; i++) {
        const char *name = l->v->setting[i].setting->name;

        if (name_matches(except, name))
            continue;
        /* A fork through a server needs the other settings for its target. */
        if (l->other_store != NULL && !l->server_opens_other &&
            !name_matches("object-store data-dir *-bucket branch branch-*", name))
            continue;
        if (!is_format_setting(name) ||
            (l->decoding.decoder == NULL && !l->decoding.has_options))
            return name;
    }
    return NULL;
}

/* A flag beats a variable.  Otherwise the server wins, because it knows the present. */
static bool
wants_store(const struct travel_link *l)
{
    return (l->options.backends.place.object_store != NULL ||
            l->options.data_dir_given) &&
           !client_flag_typed(l->v, "endpoints") &&
           (l->needs_store || store_setting(l, NULL) != NULL ||
            !flag_given(l->v, "endpoints"));
}

static int
connect_to_server(struct travel_link *l)
{
    struct error error = {0};
    int status = client_credentials_load(l->v);

    if (status != EXIT_OK)
        return status;
    l->queue = client_queue_new();
    if (endpoints_connect(l->v, l->queue, &l->client, &error) != T4_OK)
        return complain(l->v, &error,
                        error.status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
    return EXIT_OK;
}

int
travel_connect_server(struct travel_link *l)
{
    int status = client_flags_check(l->v);

    return status == EXIT_OK ? connect_to_server(l) : status;
}

int
travel_connect(struct travel_link *l)
{
    struct invocation *v = l->v;
    struct error error = {0};
    int status = client_flags_check(v);

    if (status != EXIT_OK)
        return status;
    if (given_settings(v, l->other_store, &l->options, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (wants_store(l)) {
        warn_of_unused_connection(v);
        if (l->needs_store)
            warn_of_catalog_copy(v, l->options.backends.place.object_store);
        return open_store(l, &error) == T4_OK ? EXIT_OK
                                              : complain(v, &error, EXIT_FAILED);
    }
    if (l->needs_store)
        return misused(
            v, "name it with --from=DIR or --from=URL; its server may keep running",
            "this needs direct access to the source");
    if (l->may_use_both && store_setting(l, NULL) != NULL &&
        l->options.backends.place.object_store != NULL && open_store(l, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    /* Ignoring --object-store could change the wrong database. */
    if (store_setting(l, "branch") != NULL && l->backends.store == NULL)
        return misused(v,
                       "name either a server with --endpoints, or a store with "
                       "--object-store or --data-dir",
                       "--%s does not apply to a request to a server",
                       store_setting(l, "branch"));
    return connect_to_server(l);
}

void
travel_disconnect(struct travel_link *l)
{
    if (l->queue != NULL) {
        client_free(l->client);
        client_queue_free(l->queue);
    }
    decoding_end(&l->decoding);
    backends_close(&l->backends);
    run_options_free(&l->options);
}

void
travel_warn_of_clock(struct travel_link *l, const t4_report *r)
{
    if (r->n_problems == 0 || l->has_warned)
        return;
    l->has_warned = true;
    command_warn(l->v, "%.*s", (int)r->problems[0].len,
                 (const char *)r->problems[0].data);
}

/* The only warning of such a list says that the caller may not see its beginning. */
static void
warn_of_omission(struct travel_link *l, const struct travel_request *q,
                 const t4_report *r)
{
    if ((q->op != TRAVEL_HISTORY && q->op != TRAVEL_REVISIONS &&
         q->op != TRAVEL_CONTENTS) ||
        r->n_warnings == 0 || l->has_warned)
        return;
    l->has_warned = true;
    command_warn(l->v, "%s", r->warnings[0]->text);
}

t4_status
travel_send(struct travel_link *l, const struct travel_request *q, t4_report **out,
            struct error *error)
{
    t4_status status;

    *out = NULL;
    if (l->client == NULL)
        status = run_on_store(l, q, out, error);
    else if (l->backends.store == NULL)
        status = ask_server(l, q, out, error);
    else
        status = ask_with_proof(l, *q, out, error);
    if (status == T4_OK)
        decoding_use_prefix(&l->decoding, (*out)->etcd_prefix);
    if (status != T4_OK) {
        owned_free(*out);
        *out = NULL;
    } else if (q->op != TRAVEL_VERIFY) {
        travel_warn_of_clock(l, *out);
        warn_of_omission(l, q, *out);
    }
    return status;
}

/* Later pages name their moments by revision, so that all pages show the same state. */
static void
turn_page(struct pool *pool, struct travel_request *q, const t4_report *r)
{
    struct t4_slice last =
        r->n_kvs > 0 ? r->kvs[r->n_kvs - 1]->key : r->changes[r->n_changes - 1]->key;

    q->at_mark = q->before_mark = NULL;
    if (q->limit > 0)
        q->limit -= r->count;
    if (q->op == TRAVEL_HISTORY) {
        q->at = (t4_moment){.revision = r->changes[r->n_changes - 1]->revision - 1};
        return;
    }
    q->at = (t4_moment){.revision = r->at.revision};
    q->before = (t4_moment){.revision = r->before.revision};
    if (q->key.len == 0)
        q->range_end = slice_of("", 1);
    q->key = slice_of(pool_copy(pool, last), last.len + 1);
}

t4_status
travel_send_pages(struct travel_link *l, struct travel_request q, travel_page_fn *fn,
                  void *arg, struct error *error)
{
    int64_t most = l->v->client.max_receive_bytes;
    bool more = true;

    q.max_bytes = most > 0 ? most : TRAVEL_PAGE_MAX;
    while (more) {
        t4_report *r;
        t4_status status = travel_send(l, &q, &r, error);

        if (status != T4_OK)
            return status;
        more =
            fn(arg, r) && r->more && r->n_kvs + r->n_changes > 0 && r->count != q.limit;
        if (more)
            turn_page(l->v->pool, &q, r);
        owned_free(r);
    }
    return T4_OK;
}

t4_status
travel_find_moment(struct travel_link *l, t4_moment *at, const char *mark,
                   struct error *error)
{
    struct travel_request q = {
        .op = TRAVEL_WINDOW, .at = *at, .at_mark = mark, .moment_only = true};
    t4_report *r;
    t4_status status = travel_send(l, &q, &r, error);

    if (status == T4_OK)
        *at = r->at;
    owned_free(r);
    return status;
}

int
travel_complain(const struct invocation *v, const struct error *error)
{
    bool is_typo = error->cause == CAUSE_UNKNOWN_MOMENT;

    return complain(v, error, is_typo ? EXIT_USAGE : EXIT_FAILED);
}

t4_status
travel_await(struct travel_link *l, const struct travel_request *q, t4_report **out,
             struct error *error)
{
    t4_status status;
    struct server_task task = {0};

    progress_begin(
        l->v->name,
        !travel_op_writes(q->op) || q->dry_run ? "nothing was changed"
        : writes_keys(q)
            ? "the change may still have been made; " WHAT_IS_LEFT
            : "the change may still have been made; check before you repeat it",
        NULL);
    progress_show("waiting for the %s", l->client != NULL ? "server" : "store");
    if (l->client != NULL)
        server_task_follow(&task, l->v, l->client, travel_op_name(q->op));
    status = travel_send(l, q, out, error);
    progress_end();
    server_task_free(&task);
    return status;
}

int
travel_ask_over(struct travel_link *l, const struct travel_request *q, t4_report **out)
{
    struct error error = {0};

    return travel_await(l, q, out, &error) == T4_OK ? EXIT_OK
                                                    : travel_complain(l->v, &error);
}

int
travel_ask(struct invocation *v, const struct travel_request *q, t4_report **out)
{
    struct travel_link link = {.v = v};
    int status = travel_connect(&link);

    *out = NULL;
    if (status == EXIT_OK)
        status = travel_ask_over(&link, q, out);
    travel_disconnect(&link);
    return status;
}

struct target
travel_target(struct travel_link *l)
{
    if (l->client != NULL)
        return target_of_server(l->v, l->client);
    return target_of_store(l->v, l->backends.store,
                           l->node.store_is_built_in ? l->context.data_dir : NULL);
}
