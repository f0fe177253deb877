/*
 * inspect_command.c - t4 inspect meta, list, get, count, history, diff.
 *
 * Of a data directory (inspect/), also while a server has it open, or of a server by its API
 * (inspect_remote.c).  Nothing is written but standard output and error.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#include "base/encode.h"
#include "base/env/file.h"
#include "base/json_writer.h"
#include "base/report.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/inspect_past.h"
#include "cli/inspect_remote.h"
#include "cli/inspect_rows.h"
#include "cli/kv_words.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/unused.h"
#include "node/reseed.h"
#include "plugin/backends/built_in_store.h"
#include "plugin/plugin.h"
#include "server/progress.h"
#include "server/run.h"
#include "server/values.h"
#include "tools/inspect/inspect.h"

struct inspect_flags {
    const char *data_dir, *endpoints, *engine, *plugin_dir, *prefix, *store;
    const char *at, *since, *until;
    int64_t revision, from, to, limit;
    bool json, base64, origin;
    struct decode_flags decode;
};

struct look {
    struct invocation *v;
    struct inspect_flags f;

    /* One of the two. */
    struct inspection *inspection;
    struct plugin *plugin;
    struct client_queue *queue;
    struct remote remote;

    struct travel_link past; /* for what is compacted; opened on demand */
    bool
        only_store; /* the engine is missing or incomplete, so `past` answers everything */
    struct error no_past; /* why a history ends at the compacted revision */

    int64_t current, compacted;
    struct origins origins;
    struct rows rows;
    struct decoding decoding;
    struct documents documents;
    /* A decoded history prints a version once it has seen the one before. */
    struct inspected_version held; /* revision 0: none */
    struct buffer held_value;
    struct inspected_change change; /* that a diff is summing up */
    bool takes_deleted; /* a selection may mean an object that has been deleted */
    bool cut;           /* there was more than --limit */
};

/* --- words -------------------------------------------------------------------------------------- */

/* A flag beats a variable, unless the store only adds the past to what the variable names. */
static void
choose_source(struct look *l)
{
    struct inspect_flags *f = &l->f;
    const char *dir = environment_value(l->v->environment, "T4_DATA_DIR");

    if (f->data_dir == NULL && f->endpoints == NULL) {
        if (dir != NULL && (f->store == NULL || !directory_has_own_store(dir)))
            f->data_dir = dir;
        else if (f->store != NULL)
            l->only_store = !f->origin || !endpoints_are_named(l->v->environment);
    } else if (f->store != NULL && !f->origin &&
               (f->endpoints != NULL || directory_has_own_store(f->data_dir))) {
        command_warn(l->v,
                     "--object-store has no effect with %s, except for history --origin",
                     f->endpoints != NULL ? "--endpoints" : "this --data-dir");
    }
}

/* What the flags say together. */
static t4_status
check_flags(struct look *l, struct error *error)
{
    struct invocation *v = l->v;
    struct inspect_flags *f = &l->f;

    if (f->data_dir != NULL && f->endpoints != NULL) {
        error_set(error, T4_E_INVALID,
                  "--data-dir and --endpoints are mutually exclusive");
        return error_hint(error, "choose one");
    }
    if (given_store_flags(v, &f->store, error) != T4_OK)
        return error->status;
    choose_source(l);
    if (f->endpoints != NULL)
        v->client.endpoints = f->endpoints;
    if (f->origin && f->data_dir == NULL && f->store == NULL) {
        error_set(error, T4_E_INVALID, "--origin needs direct access to the log");
        return error_hint(
            error, "use --data-dir, add the server's --object-store, or run t4 log KEY");
    }
    if (f->at != NULL && f->revision != 0) {
        error_set(error, T4_E_INVALID, "--at and --rev are mutually exclusive");
        return error_hint(error, "choose one");
    }
    if (f->limit < 0) {
        error_set(error, T4_E_INVALID, "invalid value \"%" PRId64 "\" for --limit",
                  f->limit);
        return error_hint(error, "valid: a number of rows; 0: all");
    }
    if (v->client.write_out > ANSWER_JSON || v->client.hex) {
        error_set(error, T4_E_INVALID, "t4 inspect prints only a table or JSON");
        return error_hint(
            error,
            "for binary keys and values, use --json, which includes them in base64");
    }
    f->json = f->json || v->client.write_out == ANSWER_JSON;
    return T4_OK;
}

/* A key or prefix as it was written; in base64 with --base64.  False: it is none. */
static bool
read_bytes(struct look *l, const char *text, struct t4_slice *out)
{
    struct buffer digits = {}, bytes = {};
    size_t n = strlen(text), missing;
    bool is_valid;

    *out = slice_str(text);
    if (!l->f.base64)
        return true;
    while (n > 0 && text[n - 1] == '=')
        n--;
    /* A prefix may end anywhere, so we complete the last group with zeros. */
    missing = -n % 4;
    buffer_printf(&digits, "%.*s%.*s", (int)n, text, (int)missing, "AAA");
    is_valid = missing < 3 && base64_decode(&bytes, buffer_slice(&digits));
    if (is_valid && n > 0)
        text = memcpy(pool_alloc(l->v->pool, bytes.len), bytes.data, bytes.len);
    *out = slice_of(text, n * 3 / 4);
    buffer_free(&digits);
    buffer_free(&bytes);
    return is_valid;
}

static t4_status
bytes_of(struct look *l, const char *text, struct t4_slice *out, struct error *error)
{
    if (read_bytes(l, text, out))
        return T4_OK;
    error_set(error, T4_E_INVALID, "\"%.64s\" is not valid base64", text);
    return error_hint(error, "with --base64, keys and prefixes must be base64-encoded");
}

static struct t4_slice
pool_slice(struct pool *pool, struct t4_slice s)
{
    return slice_of(pool_copy(pool, s), s.len);
}

/* Narrows [lo, hi) to the selected objects. */
static t4_status
select_objects(struct look *l, struct t4_slice *lo, struct t4_slice *hi,
               struct error *error)
{
    struct decoding *d = &l->decoding;
    struct t4_slice end = hi->len > 0 ? *hi : slice_of("", 1);
    t4_status status = selection_new(d->formats, slice_of_flag(l->f.decode.object),
                                     slice_of_flag(l->f.decode.name_space), *lo, end,
                                     &d->selection, error);

    if (d->selection != NULL) {
        selection_range(d->selection, lo, &end);
        *lo = pool_slice(l->v->pool, *lo); /* it may outlast the selection */
        *hi = range_limit(l->v->pool, *lo, end);
        l->remote.selection = d->selection;
        l->remote.subject = *lo;
    }
    return status;
}

/* [lo, hi) of --prefix. */
static t4_status
range_of(struct look *l, struct t4_slice *lo, struct t4_slice *hi, struct error *error)
{
    ProtobufCBinaryData key, end;
    t4_status status;

    *lo = *hi = slice_of(NULL, 0);
    if (l->f.prefix == NULL || l->f.prefix[0] == '\0')
        return T4_OK;
    status = bytes_of(l, l->f.prefix, lo, error);
    if (status != T4_OK)
        return status;
    key = (ProtobufCBinaryData){lo->len, (uint8_t *)(uintptr_t)lo->data};
    range_of_prefix(l->v->pool, &key, &end);
    if (end.len > 1 || end.data[0] != 0)
        *hi = slice_of(end.data, end.len);
    return T4_OK;
}

/* --- the source ------------------------------------------------------------------------------------ */

static t4_status
open_directory(struct look *l, struct error *error)
{
    struct t4_engine_ops ops;
    struct inspection_options options = {
        .env = env_posix(), .data_dir = l->f.data_dir, .engine_name = l->f.engine};
    t4_status status = T4_OK;

    if (strcmp(l->f.engine, "memory") != 0) {
        status = plugin_load(l->f.plugin_dir, l->f.engine, NULL, 0, &l->plugin, error);
        if (status == T4_OK)
            status = plugin_role(l->plugin, T4_ROLE_ENGINE, l->f.engine, &ops, sizeof ops,
                                 error);
        if (status != T4_OK)
            return status;
        options.engine_ops = &ops;
        options.engine_plugin = plugin_state(l->plugin);
    }
    status = inspection_open(&options, &l->inspection, error);
    /* A start that was refused may have left the only copy of the older entries there. */
    if ((status == T4_E_BUSY ||
         (status == T4_OK && inspection_facts(l->inspection)->index == 0)) &&
        env_has_file(options.env, options.data_dir, NODE_ASIDE_IS_SOUND)) {
        inspection_close(l->inspection);
        options.engine_folder = NODE_ENGINE_ASIDE;
        status = inspection_open(&options, &l->inspection, error);
    }
    if (status == T4_OK) {
        l->current = inspection_facts(l->inspection)->revision;
        l->compacted = inspection_facts(l->inspection)->compacted;
        l->only_store = inspection_facts(l->inspection)->hydrating &&
                        inspection_facts(l->inspection)->directory.memory.built_in;
    }
    return status;
}

static t4_status
open_server(struct look *l, struct error *error)
{
    const char *subject = l->v->n > 0 ? l->v->word[0] : l->f.prefix;
    t4_status status;

    l->queue = client_queue_new();
    status = endpoints_connect(l->v, l->queue, &l->remote.client, error);
    if (status != T4_OK)
        return status;
    l->remote.timeout_ns = (uint64_t)l->v->client.command_timeout_ns;
    if (subject != NULL && l->remote.subject.len == 0)
        read_bytes(l, subject, &l->remote.subject);
    status = remote_begin(&l->remote, error);
    l->current = l->remote.revision;
    l->compacted = l->remote.compacted;
    return status;
}

static t4_status
open_store(struct look *l, struct error *error)
{
    const struct leadership_recollection *memory =
        l->only_store ? NULL : &inspection_facts(l->inspection)->directory.memory;
    bool is_built_in = memory == NULL ? l->f.data_dir != NULL
                                      : memory->built_in || memory->url[0] == '\0';
    struct buffer url = {0};
    t4_status status = T4_OK;

    if (is_built_in) {
        status = built_in_store_find(l->f.data_dir, &url, error);
    } else if (memory != NULL && l->f.store == NULL) {
        error_set(error, T4_E_INVALID,
                  "the history before the compacted revision %" PRId64
                  " is in the object store",
                  l->compacted);
        return error_hint(error, "add --object-store=%s", memory->url);
    }
    if (status == T4_OK)
        status = given_store_open(l->v, is_built_in ? (const char *)url.data : l->f.store,
                                  l->f.plugin_dir, &l->past.options,
                                  &l->past.backends.store, error);
    if (l->f.plugin_dir != NULL) /* for its value formats */
        l->past.options.backends.place.plugin_dir = l->f.plugin_dir;
    if (status == T4_OK)
        travel_use_store(&l->past, l->f.data_dir, is_built_in);
    buffer_free(&url);
    return status;
}

/* A command that reads one state needs no later part of the log, and an abandoned store has no present. */
static t4_status
open_only_store(struct look *l, struct error *error)
{
    struct travel_request q = {.op = TRAVEL_WINDOW};
    t4_report *found = NULL;
    t4_status status;

    l->only_store = true;
    status = open_store(l, error);
    if (name_matches("list get count history", l->v->command->name))
        q = (struct travel_request){.op = TRAVEL_READ,
                                    .at.revision = l->f.revision > 0 ? l->f.revision : 0,
                                    .key = slice_of("", 1),
                                    .keys_only = true};
    if (status == T4_OK && q.op == TRAVEL_READ && l->f.at != NULL)
        status = travel_parse_moment(l->f.at, &q.at, &q.at_mark, error);
    if (status == T4_OK)
        status = travel_send(&l->past, &q, &found, error);
    if (status == T4_OK) {
        l->current = l->compacted = found->at.revision;
        owned_free(found);
    }
    return status;
}

static t4_status
open_past(struct look *l, struct error *error)
{
    l->past.client = l->remote.client;
    return l->inspection != NULL && l->past.backends.store == NULL ? open_store(l, error)
                                                                   : T4_OK;
}

/* Turns --at into --rev. */
static t4_status
find_revision(struct look *l, struct error *error)
{
    const char *mark;
    t4_moment at;
    t4_status status = travel_parse_moment(l->f.at, &at, &mark, error);

    if (status == T4_OK && (at.time_ms > 0 || mark != NULL) &&
        (status = open_past(l, error)) == T4_OK)
        status = travel_find_moment(&l->past, &at, mark, error);
    l->f.revision = at.revision;
    return status;
}

static t4_status
open_source(struct look *l, struct error *error)
{
    t4_status status;

    if (l->f.data_dir != NULL &&
        named_branch_check_directory(l->v, l->f.data_dir, error) != T4_OK)
        return error->status;
    if (l->only_store || (l->f.data_dir != NULL && travel_is_unstarted(l->f.data_dir)))
        status = open_only_store(l, error);
    else
        status = l->f.data_dir != NULL ? open_directory(l, error) : open_server(l, error);
    return status == T4_OK && l->f.at != NULL ? find_revision(l, error) : status;
}

static void
close_source(struct look *l)
{
    travel_disconnect(&l->past);
    origins_free(&l->origins);
    decoding_end(&l->decoding);
    buffer_free(&l->held_value);
    inspection_close(l->inspection);
    plugin_unload(l->plugin);
    remote_end(&l->remote);
    client_free(l->remote.client);
    client_queue_free(l->queue);
}

/* Of a command that takes a range by --prefix. */
static t4_status
begin_with_range(struct look *l, struct t4_slice *lo, struct t4_slice *hi,
                 struct error *error)
{
    t4_status status = range_of(l, lo, hi, error);

    if (status == T4_OK)
        status = select_objects(l, lo, hi, error);
    return status == T4_OK ? open_source(l, error) : status;
}

/* Entries that others may not have agreed to are shown, but not silently. */
static void
warn_uncommitted(const struct look *l)
{
    const struct inspection_facts *f;

    if (l->inspection == NULL)
        return;
    f = inspection_facts(l->inspection);
    if (f->uncommitted_from > 0)
        fprintf(stderr,
                "t4 %s: log entries %" PRIu64 " to %" PRIu64
                " are included; they may be uncommitted, which only the object store can "
                "tell\n",
                l->v->name, f->uncommitted_from, f->index);
}

/* Asks for one row more than --limit.  UNSUPPORTED: the server is etcd. */
static t4_status
ask_past(struct look *l, struct past_query *q, struct error *error)
{
    t4_status status = open_past(l, error);

    if (l->decoding.selection != NULL) {
        q->request.object = slice_of_flag(l->f.decode.object);
        q->request.name_space = slice_of_flag(l->f.decode.name_space);
    }
    q->request.limit = l->f.limit > 0 && l->f.limit < INT64_MAX ? l->f.limit + 1 : 0;
    return status == T4_OK ? past_query_run(&l->past, q, error) : status;
}

static bool
needs_store(const struct look *l, int64_t revision)
{
    return l->only_store || (revision > 0 && revision < l->compacted);
}

/* Replaces 0 with the current revision. */
static t4_status
check_revision(const struct look *l, const char *flag, int64_t *revision,
               struct error *error)
{
    if (*revision <= 0)
        *revision = l->current;
    if (*revision < l->compacted) {
        error_set(error, T4_E_INVALID,
                  "revision %lld (%s) is compacted and can no longer be read",
                  (long long)*revision, flag);
        return error_hint(error, "the oldest revision is %lld", (long long)l->compacted);
    }
    if (*revision > l->current) {
        error_set(error, T4_E_INVALID, "revision %lld (%s) is in the future",
                  (long long)*revision, flag);
        return error_hint(error, "the current revision is %lld", (long long)l->current);
    }
    return T4_OK;
}

static t4_status
scan(struct look *l, const struct version_scan *q, struct error *error)
{
    return l->inspection != NULL ? inspection_scan(l->inspection, q, error)
                                 : remote_scan(&l->remote, q, error);
}

/* Passes on the selected keys, and stops a scan where it can skip ahead. */
struct key_filter {
    struct selection *selection;
    inspect_version_fn *give;
    void *arg;
    struct t4_slice skip_to; /* empty: the scan is over */
};

static bool
filter_key(void *arg, const struct inspected_version *v)
{
    struct key_filter *f = arg;

    if (selection_has(f->selection, v->key))
        return f->give(f->arg, v);
    f->skip_to = selection_skip(f->selection, v->key);
    return false;
}

static t4_status
directory_keys(struct look *l, struct t4_slice lo, struct t4_slice hi,
               struct key_filter f, struct error *error)
{
    struct version_scan q = {
        lo, hi, l->f.revision, l->f.revision, .give = filter_key, .arg = &f};
    struct buffer next = {0};
    t4_status status;

    do {
        f.skip_to = slice_of(NULL, 0);
        status = inspection_scan(l->inspection, &q, error);
        buffer_assign(&next, f.skip_to);
        q.lo = buffer_slice(&next);
    } while (status == T4_OK && q.lo.len > 0);
    buffer_free(&next);
    return status;
}

static t4_status
keys(struct look *l, struct t4_slice lo, struct t4_slice hi, inspect_version_fn *give,
     void *arg, struct error *error)
{
    struct past_query q = {
        {.op = TRAVEL_READ, .at.revision = l->f.revision}, .version = give, .arg = arg};
    t4_status status;

    if (l->only_store && l->f.revision <= 0)
        l->f.revision = q.request.at.revision = l->current;
    past_query_range(&q, lo, hi);
    if (needs_store(l, l->f.revision) &&
        ((status = ask_past(l, &q, error)) != T4_E_UNSUPPORTED || l->only_store))
        return status;
    status = check_revision(l, "--rev", &l->f.revision, error);
    if (status != T4_OK)
        return status;
    return l->inspection != NULL
               ? directory_keys(
                     l, lo, hi,
                     (struct key_filter){l->decoding.selection, give, arg, {0}}, error)
               : remote_keys(&l->remote, lo, hi, l->f.revision, give, arg, error);
}

#define DELETIONS_PER_PAGE 100

/* Finds the only selected key. */
struct key_search {
    struct pool *pool;
    struct selection *selection;
    struct t4_slice key;
    int n;
};

static bool
note_key(struct key_search *s, struct t4_slice key)
{
    if (selection_has(s->selection, key) && (s->n == 0 || !slice_equal(key, s->key))) {
        s->key = pool_slice(s->pool, key);
        s->n++;
    }
    return s->n < 2;
}

static bool
take_key(void *arg, const struct inspected_version *v)
{
    return note_key(arg, v->key);
}

/* UNSUPPORTED: the server is etcd. */
static t4_status
search_log(struct look *l, struct t4_slice lo, struct t4_slice hi, struct key_search *s,
           struct error *error)
{
    struct travel_request q = {.op = TRAVEL_REVISIONS,
                               .at.revision = l->only_store ? l->current : 0,
                               .key = lo,
                               .range_end = hi.len > 0 ? hi : slice_of("", 1),
                               .object = slice_of_flag(l->f.decode.object),
                               .name_space = slice_of_flag(l->f.decode.name_space),
                               .deleted_only = true,
                               .limit = DELETIONS_PER_PAGE};
    t4_status status = open_past(l, error);
    t4_report *r;

    for (bool more = true; more && s->n < 2 && status == T4_OK;) {
        if ((status = travel_send(&l->past, &q, &r, error)) != T4_OK)
            break;
        for (size_t i = 0; i < r->n_transactions; i++) {
            const t4_transaction *t = r->transactions[i];

            for (size_t k = 0; k < t->n_keys && (int64_t)k < t->deleted; k++)
                note_key(s, t->keys[k]);
        }
        more = r->more;
        q.before = r->before;
        q.at = r->at;
        owned_free(r);
    }
    return status;
}

/* A directory may be ahead of its store, or out of its reach.  etcd has no log. */
static t4_status
find_deleted(struct look *l, struct t4_slice lo, struct t4_slice hi, struct key_search *s,
             struct error *error)
{
    const struct version_scan q = {lo,
                                   hi,
                                   l->compacted > 1 ? l->compacted : 1,
                                   l->current,
                                   .only_changed = true,
                                   .most = 1,
                                   .give = take_key,
                                   .arg = s};
    t4_status status;

    if (l->inspection == NULL) {
        status = search_log(l, lo, hi, s, error);
        return status != T4_E_UNSUPPORTED || l->only_store ? status : scan(l, &q, error);
    }
    status = scan(l, &q, error);
    return status == T4_OK && s->n == 0 && l->compacted > 0
               ? search_log(l, lo, hi, s, error)
               : status;
}

static t4_status
find_key(struct look *l, struct t4_slice lo, struct t4_slice hi, struct t4_slice *key,
         struct error *error)
{
    struct key_search s = {l->v->pool, l->decoding.selection, lo, 0};
    t4_status status = T4_OK;

    if (slice_equal(hi, range_limit(s.pool, lo, slice_of(NULL, 0)))) {
        s.n = selection_has(l->decoding.selection, lo); /* it need not exist now */
    } else {
        l->remote.keys_only = true;
        status = keys(l, lo, hi, take_key, &s, error);
        if (status == T4_OK && s.n == 0 && l->takes_deleted)
            status = find_deleted(l, lo, hi, &s, error);
    }
    *key = s.key;
    selection_free(l->decoding.selection);
    l->remote.selection = l->decoding.selection = NULL;
    if (status != T4_OK || s.n == 1)
        return status;
    error_set(error, s.n == 0 ? T4_E_NOTFOUND : T4_E_INVALID, "%s the selection",
              s.n == 0 ? "no object matches" : "several objects match");
    return error_hint(error, "name one with its plural, group and namespace, as in "
                             "--object=deployments.apps/web -n shop; "
                             "t4 inspect list and t4 log take several");
}

/* Of a command that takes one KEY or object: reads it, and opens the source. */
static t4_status
begin_with_key(struct look *l, struct t4_slice *key, struct error *error)
{
    struct t4_slice lo = {0}, hi = {0};
    t4_status status = T4_OK;

    if (l->v->n > 0 && (status = bytes_of(l, l->v->word[0], &lo, error)) == T4_OK)
        hi = range_limit(l->v->pool, lo, slice_of(NULL, 0));
    *key = lo;
    if (status == T4_OK)
        status = select_objects(l, &lo, &hi, error);
    if (status == T4_OK)
        status = open_source(l, error);
    return status == T4_OK && l->decoding.selection != NULL
               ? find_key(l, lo, hi, key, error)
               : status;
}

/* Rows on a terminal say enough; behind a pipe or in a file nobody sees them. */
static void
before_rows(void)
{
    if (isatty(STDOUT_FILENO) == 1)
        progress_end();
}

/* --- list and get ------------------------------------------------------------------------------------- */

/* True: one more may come.  --limit rows, and one more to know that there is more. */
static bool
may_give(struct look *l)
{
    l->cut = l->f.limit > 0 && l->rows.count == (uint64_t)l->f.limit;
    return !l->cut && !ferror(stdout);
}

static bool
give_version(void *arg, const struct inspected_version *v)
{
    struct look *l = arg;

    if (!may_give(l))
        return false;
    if (l->decoding.decoder != NULL) {
        documents_print(&l->documents, row_of_version(v, &(struct t4_row){0}));
        l->rows.count++;
    } else {
        decoding_notice(&l->decoding, v->key, v->value);
        rows_version(&l->rows, v);
    }
    return true;
}

static void
end_rows(struct look *l)
{
    rows_end(&l->rows);
    fflush(stdout);
    progress_end();
    if (l->cut)
        fprintf(stderr, "t4 %s: output truncated; --limit=0 shows all rows\n",
                l->v->name);
}

static t4_status
list(struct look *l, struct error *error)
{
    struct t4_slice lo, hi;
    t4_status status;

    if (l->v->n == 1 && l->f.prefix != NULL) {
        error_set(error, T4_E_INVALID, "the prefix is given twice");
        return error_hint(error, "remove either \"%.64s\" or --prefix", l->v->word[0]);
    }
    if (l->v->n == 1)
        l->f.prefix = l->v->word[0];
    status = begin_with_range(l, &lo, &hi, error);
    if (status != T4_OK)
        return status;
    before_rows();
    rows_begin_versions(&l->rows, l->f.json);
    l->rows.headed = l->decoding.decoder != NULL; /* documents have no heading */
    status = keys(l, lo, hi, give_version, l, error);
    if (status == T4_OK)
        end_rows(l);
    return status;
}

static bool
give_one(void *arg, const struct inspected_version *v)
{
    struct look *l = arg;
    struct report r = {0};
    struct rows row;

    progress_end();
    decoding_notice(&l->decoding, v->key, v->value);
    if (l->decoding.decoder != NULL) {
        documents_print(&l->documents, row_of_version(v, &(struct t4_row){0}));
    } else if (l->f.json) {
        rows_begin_versions(&row, true);
        rows_version(&row, v);
    } else {
        report_i64(&r, "revision", "revision", v->revision);
        report_i64(&r, "create_revision", "create revision", v->create_revision);
        report_i64(&r, "version", "version", v->version);
        report_hex(&r, "lease", "lease", (uint64_t)v->lease);
        report_u64(&r, "bytes", "value's bytes", v->value.len);
        output_lines(buffer_slice(&r.lines));
        fputs("value\n", stdout);
        if (v->value.len > 0)
            fwrite(v->value.data, 1, v->value.len, stdout);
        putchar('\n');
        report_free(&r);
    }
    l->rows.count++;
    return false;
}

static t4_status
get(struct look *l, struct error *error)
{
    struct t4_slice key;
    t4_status status = begin_with_key(l, &key, error);

    if (status != T4_OK)
        return status;
    status =
        keys(l, key, range_limit(l->v->pool, key, slice_of(NULL, 0)), give_one, l, error);
    if (status != T4_OK || l->rows.count > 0)
        return status;
    if (l->v->n > 0)
        key = slice_str(l->v->word[0]); /* as it was typed */
    error_set(error, T4_E_NOTFOUND, "key \"%.*s\" does not exist at revision %lld",
              key.len < 128 ? (int)key.len : 128, (const char *)key.data,
              (long long)l->f.revision);
    return error_hint(error,
                      "t4 inspect history shows whether it existed at another revision");
}

/* --- count --------------------------------------------------------------------------------------------- */

static bool
count_one(void *arg, const struct inspected_version *)
{
    uint64_t *n = arg;

    ++*n;
    return true;
}

static t4_status
count(struct look *l, struct error *error)
{
    struct t4_slice lo, hi;
    uint64_t n = 0;
    t4_status status = begin_with_range(l, &lo, &hi, error);

    l->f.limit = 0;
    l->remote.keys_only = true;
    if (status == T4_OK && (l->inspection != NULL || l->decoding.selection != NULL ||
                            needs_store(l, l->f.revision)))
        status = keys(l, lo, hi, count_one, &n, error);
    else if (status == T4_OK) {
        status = check_revision(l, "--rev", &l->f.revision, error);
        if (status == T4_OK)
            status = remote_count(&l->remote, lo, hi, l->f.revision, &n, error);
    }
    progress_end();
    if (status == T4_OK && l->f.json) {
        struct buffer json = {0};

        jw_object(&json, NULL);
        jw_unsigned(&json, "count", n);
        jw_number(&json, "revision", l->f.revision);
        jw_object_end(&json);
        print_json(&json);
    } else if (status == T4_OK) {
        printf("%" PRIu64 "\n", n);
    }
    return status;
}

/* --- history and diff ---------------------------------------------------------------------------------- */

static void
print_held(struct look *l, const struct inspected_version *previous)
{
    if (l->held.revision > 0)
        rows_history(&l->rows, &l->held, previous);
    l->held.revision = 0;
}

static bool
give_history(void *arg, const struct inspected_version *v)
{
    struct look *l = arg;
    struct t4_slice key; /* v->key does not last */

    print_held(l, v);
    if (!may_give(l))
        return false;
    if (l->decoding.decoder == NULL) {
        decoding_notice(&l->decoding, v->key, v->value);
        rows_history(&l->rows, v, NULL);
        return true;
    }
    buffer_assign(&l->held_value, v->value);
    key = l->held.key;
    l->held = *v;
    l->held.key = key;
    l->held.value = buffer_slice(&l->held_value);
    return true;
}

/* Passes on the versions with revisions above `above`, each once. */
struct version_filter {
    struct look *look;
    inspect_version_fn *give;
    int64_t above, oldest;
    bool wants_more;
};

static bool
filter_version(void *arg, const struct inspected_version *v)
{
    struct version_filter *f = arg;

    if (v->revision > f->above && v->revision < f->oldest) {
        f->oldest = v->revision;
        f->wants_more = f->give(f->look, v);
    }
    return f->wants_more;
}

static t4_status
uncompacted_versions(struct look *l, struct t4_slice key, struct version_filter *f,
                     struct error *error)
{
    struct version_scan q = {key,
                             range_limit(l->v->pool, key, slice_of(NULL, 0)),
                             l->compacted,
                             l->current,
                             .give = filter_version,
                             .arg = f};

    /* One more than the limit shows whether there are more. */
    if (l->f.limit > 0 && f->oldest > l->current)
        q.most = (uint64_t)l->f.limit + 1;
    return scan(l, &q, error);
}

/* The engine has the versions after the compacted revision, and the store has the rest. */
static t4_status
versions(struct look *l, struct t4_slice key, inspect_version_fn *give,
         struct error *error)
{
    struct version_filter f = {l, give, l->compacted, INT64_MAX, true};
    struct past_query q = {
        {.op = TRAVEL_HISTORY, .at.revision = l->compacted, .key = key},
        .version = filter_version,
        .arg = &f};
    struct error why = {0};
    t4_status status;

    if (l->f.revision > 0 && l->f.revision < l->current)
        f.oldest = l->f.revision + 1;
    if (l->only_store) {
        f.above = 0;
        return ask_past(l, &q, error);
    }
    status = uncompacted_versions(l, key, &f, error);
    f.above = 0;
    if (status != T4_OK || !f.wants_more || l->compacted <= 0)
        return status;
    if (l->no_past.status == T4_OK) {
        l->past.timeout_ns = INT64_C(60000000000); /* the store may be down */
        if (ask_past(l, &q, &why) == T4_OK)
            return T4_OK;
        l->no_past = why;
    }
    return uncompacted_versions(l, key, &f, error);
}

static bool
want_origin(void *arg, const struct inspected_version *v)
{
    struct look *l = arg;

    origins_want(&l->origins, v->revision);
    return l->origins.n != (uint64_t)l->f.limit;
}

static t4_status
origins_from_store(struct look *l, const char *url, struct error *error)
{
    struct stored_log log = {.env = env_posix()};
    struct run_options options;
    t4_status status =
        given_store_open(l->v, url, l->f.plugin_dir, &options, &log.store, error);

    if (l->inspection != NULL)
        log.cluster_id = inspection_facts(l->inspection)->directory.cluster_id;
    else if (!l->only_store && l->remote.status->header != NULL)
        log.cluster_id = l->remote.status->header->cluster_id;
    if (status == T4_OK) {
        status = origins_read_store(&l->origins, &log, error);
        object_close(log.store);
    }
    run_options_free(&options);
    return status;
}

/* Searches the local log first, and the store only for what is still missing. */
static t4_status
find_origins(struct look *l, struct t4_slice key, struct error *error)
{
    struct buffer url = {0};
    t4_status status = versions(l, key, want_origin, error);

    if (status == T4_OK && l->inspection != NULL && l->origins.missing > 0)
        status = origins_read_directory(&l->origins, env_posix(), l->f.data_dir, error);
    if (status != T4_OK || l->origins.missing == 0)
        return status;
    if (l->f.store != NULL)
        return origins_from_store(l, l->f.store, error);
    if (!l->only_store && !inspection_facts(l->inspection)->directory.memory.built_in)
        return T4_OK;
    status = built_in_store_url(l->f.data_dir, &url, error);
    if (status == T4_OK)
        status = origins_from_store(l, (const char *)url.data, error);
    buffer_free(&url);
    return status;
}

static t4_status
history(struct look *l, struct error *error)
{
    struct t4_slice key;
    t4_status status;

    l->takes_deleted = true;
    status = begin_with_key(l, &key, error);
    if (status == T4_OK && l->f.origin)
        status = find_origins(l, key, error);
    if (status != T4_OK)
        return status;
    before_rows();
    rows_begin_history(&l->rows, l->f.json, l->f.origin ? &l->origins : NULL,
                       l->decoding.decoder);
    l->held.key = key;
    status = versions(l, key, give_history, error);
    print_held(l, NULL);
    if (status == T4_OK)
        end_rows(l);
    if (l->no_past.status != T4_OK && l->no_past.status != T4_E_UNSUPPORTED) {
        error_wrap(&l->no_past, "older versions may be missing");
        complain(l->v, &l->no_past, EXIT_OK);
    }
    if (status == T4_OK && l->origins.missing > 0)
        fprintf(stderr, "t4 %s: the log has no entry for %zu of these versions%s\n",
                l->v->name, l->origins.missing,
                l->f.store == NULL ? "; if the server has a bucket, add --object-store"
                                   : "");
    return status;
}

static bool
give_change(void *arg, const struct inspected_change *c)
{
    struct look *l = arg;

    if (!selection_has(l->decoding.selection, c->key))
        return true;
    if (!may_give(l))
        return false;
    decoding_notice(&l->decoding, c->key, c->is ? c->after : c->before);
    rows_change(&l->rows, c);
    return true;
}

/* Sums up the versions of a key, which come newest first. */
static bool
add_to_change(void *arg, const struct inspected_version *v)
{
    struct look *l = arg;
    struct inspected_change *c = &l->change;

    if (v->revision <= l->f.from) {
        c->was = true;
        c->was_created = v->create_revision;
        c->before = v->value;
        return true;
    }
    if (c->operations == 0)
        *c = (struct inspected_change){.key = v->key,
                                       .last = v->revision,
                                       .is = !v->deleted,
                                       .is_created = v->create_revision,
                                       .after = v->value};
    c->operations += 1 + v->skipped;
    c->first = v->skipped > 0 ? v->first_skipped : v->revision;
    return true;
}

static bool
end_change(void *arg)
{
    struct look *l = arg;
    bool wants_more = l->change.operations == 0 || give_change(l, &l->change);

    l->change.operations = 0;
    return wants_more;
}

static t4_status
changes_in_past(struct look *l, struct t4_slice lo, struct t4_slice hi,
                struct error *error)
{
    struct past_query q = {{.op = TRAVEL_DIFF,
                            .before.revision = l->f.from,
                            .at.revision = l->f.to,
                            .count_writes = true},
                           .change = give_change,
                           .arg = l};
    t4_status status = T4_OK;

    if (l->f.since != NULL)
        status = travel_parse_moment(l->f.since, &q.request.before,
                                     &q.request.before_mark, error);
    if (status == T4_OK && l->f.until != NULL)
        status =
            travel_parse_moment(l->f.until, &q.request.at, &q.request.at_mark, error);
    past_query_range(&q, lo, hi);
    return status == T4_OK ? ask_past(l, &q, error) : status;
}

static t4_status
changes(struct look *l, struct t4_slice lo, struct t4_slice hi, struct error *error)
{
    bool needs_past = l->only_store || l->f.since != NULL || l->f.until != NULL;
    t4_status status;

    if (l->f.from <= 0)
        l->f.from = l->compacted > 1 ? l->compacted : 1;
    if ((needs_past || needs_store(l, l->f.from)) &&
        ((status = changes_in_past(l, lo, hi, error)) != T4_E_UNSUPPORTED || needs_past))
        return status;
    if (check_revision(l, "--from-rev", &l->f.from, error) != T4_OK ||
        check_revision(l, "--to-rev", &l->f.to, error) != T4_OK)
        return error->status;
    if (l->f.from > l->f.to) {
        error_set(error, T4_E_INVALID, "--from-rev=%lld is greater than --to-rev=%lld",
                  (long long)l->f.from, (long long)l->f.to);
        return error_hint(error, "swap the two revisions");
    }
    return scan(l,
                &(struct version_scan){lo, hi, l->f.from, l->f.to, .only_changed = true,
                                       .most = 1, .give = add_to_change,
                                       .end_key = end_change, .arg = l},
                error);
}

static t4_status
diff(struct look *l, struct error *error)
{
    struct t4_slice lo, hi;
    t4_status status = begin_with_range(l, &lo, &hi, error);

    if (status != T4_OK)
        return status;
    before_rows();
    rows_begin_changes(&l->rows, l->f.json, l->decoding.decoder);
    status = changes(l, lo, hi, error);
    if (status == T4_OK)
        end_rows(l);
    return status;
}

/* --- meta ------------------------------------------------------------------------------------------------ */

/* It includes deletions, and the versions that compaction has not removed yet. */
struct census {
    uint64_t keys, versions;
    bool is_within_key;
};

static bool
count_version(void *census, const struct inspected_version *v)
{
    struct census *c = census;

    c->keys += !c->is_within_key && !v->deleted;
    c->versions++;
    c->is_within_key = true;
    return true;
}

static bool
leave_key(void *census)
{
    ((struct census *)census)->is_within_key = false;
    return true;
}

static t4_status
report_directory(struct look *l, struct report *r, struct error *error)
{
    const struct inspection_facts *f = inspection_facts(l->inspection);
    const struct node_directory_view *d = &f->directory;
    struct census n = {0};
    t4_status status = T4_OK;

    report_text(r, "data_dir", "data directory", l->f.data_dir);
    report_hex(r, "cluster_id", "cluster", d->cluster_id);
    report_hex(r, "member_id", "member", d->member_id);
    report_hex(r, "lineage", "history id", d->lineage);
    report_u64(r, "generation", "history generation", f->generation);
    report_u64(r, "data_format", "data format", d->data_format);
    report_bool(r, "copied", d->copied ? "is a copy" : NULL, d->copied);
    report_u64(r, "term", "term", f->term);
    report_u64(r, "index", "index", f->index);
    report_i64(r, "revision", "revision", f->revision);
    report_i64(r, "compacted_revision", "compacted revision",
               f->compacted > 0 ? f->compacted : 0);
    report_bool(r, "complete", f->hydrating ? "complete" : NULL, !f->hydrating);
    if (f->hydrating) {
        report_i64(r, "checkpoint_revision", "checkpoint revision",
                   f->checkpoint_revision);
        report_u64(r, "parts", "checkpoint parts", f->units);
        report_u64(r, "parts_there", "parts on disk", f->units_done);
    } else {
        status = scan(
            l,
            &(struct version_scan){
                .to = l->current, .give = count_version, .end_key = leave_key, .arg = &n},
            error);
        report_u64(r, "keys", "keys", n.keys);
        report_u64(r, "versions", "versions", n.versions);
    }
    if (f->uncommitted_from > 0)
        report_u64(r, "uncommitted_from_index", "possibly uncommitted from",
                   f->uncommitted_from);
    report_text(r, "engine", "storage engine", l->f.engine);
    report_u64(r, "engine_index", "engine index", f->flushed);
    report_u64(r, "engine_bytes", "engine bytes", f->engine.file_bytes);
    report_u64(r, "engine_bytes_in_use", "engine bytes in use", f->engine.in_use_bytes);
    report_u64(r, "log_segments", "log segments", f->log_segments);
    report_u64(r, "log_bytes", "log bytes", f->log_bytes);
    if (d->memory.built_in)
        report_text(r, "object_store", "object store", "built in");
    else
        report_text(r, "object_store", "object store",
                    d->memory.url[0] != '\0' ? d->memory.url : "built in, not used yet");
    return status;
}

static t4_status
report_store(struct look *l, struct report *r, struct error *error)
{
    uint64_t n_keys = 0;
    t4_status status;

    l->f.limit = l->f.revision = 0;
    status = keys(l, slice_of(NULL, 0), slice_of(NULL, 0), count_one, &n_keys, error);
    if (l->f.data_dir != NULL)
        report_text(r, "data_dir", "data directory", l->f.data_dir);
    report_i64(r, "revision", "revision", l->current);
    report_u64(r, "keys", "keys", n_keys);
    report_text(r, "object_store", "object store",
                l->f.data_dir != NULL ? "built in" : object_url(l->past.backends.store));
    return status;
}

static t4_status
report_server(struct look *l, struct report *r, struct error *error)
{
    const Etcdserverpb__StatusResponse *s = l->remote.status;
    const Etcdserverpb__ResponseHeader *h = s->header;
    uint64_t n_keys = 0;
    t4_status status = remote_count(&l->remote, slice_of(NULL, 0), slice_of(NULL, 0),
                                    l->current, &n_keys, error);

    report_text(r, "endpoint", "endpoint", client_endpoint(l->remote.client));
    report_text(r, "version", "etcd API", s->version);
    report_hex(r, "cluster_id", "cluster", h != NULL ? h->cluster_id : 0);
    report_hex(r, "member_id", "member", h != NULL ? h->member_id : 0);
    report_hex(r, "leader_id", "leader", s->leader);
    report_u64(r, "term", "term", s->raftterm);
    report_u64(r, "index", "index", s->raftindex);
    report_i64(r, "revision", "revision", l->current);
    report_i64(r, "compacted_revision", "compacted revision",
               l->compacted > 0 ? l->compacted : 0);
    report_u64(r, "keys", "keys", n_keys);
    report_i64(r, "bytes", "bytes", s->dbsize);
    report_i64(r, "bytes_in_use", "bytes in use", s->dbsizeinuse);
    for (size_t i = 0; i < s->n_errors; i++)
        report_text(r, i == 0 ? "error" : "other_error", "error", s->errors[i]);
    return status;
}

static t4_status
meta(struct look *l, struct error *error)
{
    struct report r = {0};
    t4_status status = open_source(l, error);

    if (status == T4_OK)
        status = l->inspection != NULL ? report_directory(l, &r, error)
                 : l->only_store       ? report_store(l, &r, error)
                                       : report_server(l, &r, error);
    progress_end();
    if (status == T4_OK)
        output_report(&r);
    report_free(&r);
    return status;
}

/* --- the command ------------------------------------------------------------------------------------------ */

static int
run(struct invocation *v, t4_status (*look)(struct look *, struct error *))
{
    struct look l = {.v = v, .past.v = v, .f = *(const struct inspect_flags *)v->flags};
    struct error error = {0};
    t4_status status;
    int code;

    if (check_flags(&l, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    code = client_flags_check(v);
    if (code != EXIT_OK)
        return code;
    if (l.f.data_dir != NULL || l.only_store)
        warn_of_unused_connection(v);
    else if ((code = client_credentials_load(v)) != EXIT_OK)
        return code;
    l.f.decode.plugin_dir = l.f.plugin_dir;
    if ((code = decoding_begin(&l.decoding, v, &l.f.decode)) != EXIT_OK)
        return code;
    l.documents = (struct documents){
        .decoder = l.decoding.decoder, .json = l.f.json, .brief = l.f.decode.brief};
    progress_begin(v->name, "nothing was changed", NULL);
    progress_show("reading %s", l.f.data_dir != NULL ? l.f.data_dir
                                : l.only_store       ? "the store"
                                                     : "from the server");
    status = look(&l, &error);
    progress_end();
    if (status == T4_OK)
        status = documents_end(&l.documents, v, &error);
    /* What is wrong with the words themselves is found before anything was opened. */
    if (status != T4_OK)
        code =
            complain(v, &error,
                     !l.only_store && l.inspection == NULL && l.remote.client == NULL &&
                             l.plugin == NULL && status == T4_E_INVALID
                         ? EXIT_USAGE
                         : EXIT_FAILED);
    else
        warn_uncommitted(&l);
    close_source(&l);
    return code;
}

/* All of them accept all of these, and each lists those that it does not use. */
static const struct flag inspect_flags[] = {
    FLAG(inspect_flags, data_dir, "data-dir", PATH, "DIR",
         "inspect this data directory (T4_DATA_DIR), even while a server is using it"),
    FLAG(inspect_flags, endpoints, "endpoints", TEXT, "LIST",
         "inspect this server (T4_ENDPOINTS); the default without --data-dir"),
    FLAG(inspect_flags, prefix, "prefix", TEXT, "PREFIX", "only keys with this prefix"),
    SELECT_FLAGS(inspect_flags, decode),
    DECODE_FLAGS(inspect_flags, decode,
                 "print values as YAML or JSON, and changes by field"),
    BRIEF_FLAG(inspect_flags, decode),
    FLAG(inspect_flags, revision, "rev", NUMBER, "REVISION",
         "read at this revision instead of the current one"),
    FLAG(inspect_flags, at, "at", TEXT, "MOMENT",
         "like --rev, but also takes a time or a mark"),
    FLAG(inspect_flags, from, "from-rev", NUMBER, "REVISION",
         "diff: show changes after this revision; the default is the compacted revision",
         .not_with = "since"),
    FLAG(inspect_flags, to, "to-rev", NUMBER, "REVISION",
         "diff: show changes up to this revision; the default is the current revision",
         .not_with = "until"),
    FLAG(inspect_flags, since, "since", TEXT, "MOMENT",
         "diff: like --from-rev, but also takes a time or a mark"),
    FLAG(inspect_flags, until, "until", TEXT, "MOMENT",
         "diff: like --to-rev, but also takes a time or a mark"),
    FLAG(inspect_flags, limit, "limit", NUMBER, "N", "print at most N rows; 0: all",
         .default_text = "100"),
    SWITCH(inspect_flags, origin, "origin",
           "history: also show when, how and by whom each version was written"),
    FLAG(inspect_flags, store, "object-store", TEXT, "URL",
         "inspect this store; with another source, it provides --origin and compacted "
         "revisions"),
    SWITCH(inspect_flags, base64, "base64", "KEY and PREFIX are base64-encoded"),
    SWITCH(inspect_flags, json, "json",
           "print one JSON object per line instead of a table"),
    FLAG(inspect_flags, engine, "storage-engine", TEXT, "NAME",
         "the storage engine that wrote the data directory", .default_text = "lmdb",
         .not_with = "endpoint*", .variable = "T4_STORAGE_ENGINE"),
    FLAG(inspect_flags, plugin_dir, "plugin-dir", PATH, "DIR",
         "directory that contains the engine's plugin and the value formats"),
    FLAGS_END,
};

#define SUBCOMMAND(name_, what_, usage_, least_, most_, unused_)                         \
    static int run_##name_(struct invocation *v)                                         \
    {                                                                                    \
        return run(v, name_);                                                            \
    }                                                                                    \
    static const struct command inspect_##name_ = {                                      \
        .name = #name_,                                                                  \
        .what = what_,                                                                   \
        .usage = usage_,                                                                 \
        .flags = inspect_flags,                                                          \
        .flags_bytes = sizeof(struct inspect_flags),                                     \
        .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS,                                    \
        .unused = "debug " unused_,                                                      \
        .least = least_,                                                                 \
        .most = most_,                                                                   \
        .run = run_##name_,                                                              \
    };
SUBCOMMAND(meta, "show the database's identity, revisions and sizes", "[--FLAG=VALUE]...",
           0, 0,
           "prefix *rev at since until limit origin base64 object namespace decode "
           "show-secrets brief")
SUBCOMMAND(list, "list keys with their values",
           "[--rev=R] [--limit=N] [--FLAG=VALUE]... [PREFIX]", 0, 1,
           "*-rev since until origin")
SUBCOMMAND(get, "show one key", "[--rev=R] [--FLAG=VALUE]... KEY", 1, 1,
           "prefix *-rev since until limit origin")
SUBCOMMAND(count, "count keys", "[--prefix=P] [--rev=R] [--FLAG=VALUE]...", 0, 0,
           "*-rev since until limit origin decode show-secrets brief")
SUBCOMMAND(history, "show all retained versions of a key",
           "[--rev=R] [--limit=N] [--FLAG=VALUE]... KEY", 1, 1,
           "prefix *-rev since until brief")
SUBCOMMAND(diff, "show what changed between two revisions",
           "[--prefix=P] [--from-rev=A] [--to-rev=B] [--FLAG=VALUE]...", 0, 0,
           "rev at origin brief")

const struct command inspect_command = {
    .name = "inspect",
    .what = "show keys, history and changes in a directory, store or server",
    .subcommand = (const struct command *const[]){&inspect_meta, &inspect_list,
                                                  &inspect_get, &inspect_count,
                                                  &inspect_history, &inspect_diff, NULL},
};
