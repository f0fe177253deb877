/*
 * wal_command.c - t4 wal export.
 *
 * Shows the entries of <data>/wal, or of a file divergent-F-L.log that log/leadership/join_tail.c has
 * saved aside, one line per mutation.  Nothing is written but standard output and error.
 *
 * The directory's lock is not taken, so this works beside a running server and is never in the
 * way of one that starts.  That is safe: wal_inspect() opens for reading only and believes no
 * frame that is not whole, and nothing that it reads is ever written twice.  Of what the server
 * appends meanwhile the newest may be missing.  A divergent file is written and synced before
 * the log is cut; read earlier than that it ends short, which is said as damage.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <string.h>

#include "base/env/env.h"
#include "base/error.h"
#include "base/hints.h"
#include "cli/commands.h"
#include "cli/entry_lines.h"
#include "cli/given_store.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "format/entry.h"
#include "log/wal/wal.h"
#include "server/progress.h"
#include "server/run.h"
#include "tools/inspect/inspect.h"

#define PATH_BYTES 4096
#define LENGTH_BYTES 4u /* before each entry of a divergent file, see join_tail.c */

struct wal_flags {
    const char *data_dir, *file, *store;
    int64_t from, to; /* to 0: the newest */
    int64_t format, keys;
};

static uint64_t
last_wanted(const struct wal_flags *w)
{
    return w->to > 0 ? (uint64_t)w->to : UINT64_MAX;
}

/* --- showing ---------------------------------------------------------------------------- */

struct printing {
    const struct invocation *v;
    struct entry_style style;
    struct buffer lines;
    uint64_t shown, damaged;
    uint64_t first, last; /* that there are; 0: none */
};

/* What is found on the way; the rest is printed all the same. */
[[gnu::format(printf, 3, 4)]] static void
tell(const struct printing *x, const char *hint, const char *format, ...)
{
    struct error error = {0};

    format_arguments(error.message, format);
    snprintf(error.hint, sizeof error.hint, "%s", hint);
    complain(x->v, &error, EXIT_FAILED);
}

static t4_status
show(void *arg, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct printing *x = arg;
    bool written;

    buffer_clear(&x->lines);
    if (!entry_lines_append(&x->lines, entry, &x->style)) {
        tell(x, "", "entry %" PRIu64 " cannot be fully decoded", index);
        x->damaged++;
    }
    x->shown++;
    progress_show("entry %" PRIu64, index);
    progress_hold(true);
    written = fwrite(x->lines.data, 1, x->lines.len, stdout) == x->lines.len;
    progress_hold(false);
    if (written)
        return T4_OK;
    return error_set(error, T4_E_IO, "cannot write to standard output");
}

static void
remark(void *arg, bool damage, const struct error *what)
{
    struct printing *x = arg;

    x->damaged += damage;
    tell(x, "", "%s", what->message);
}

static t4_status
export_log(struct printing *x, struct env *env, struct error *error)
{
    const struct wal_flags *w = x->v->flags;
    struct wal_inspection found;
    char dir[PATH_BYTES];
    t4_status status;

    if (snprintf(dir, sizeof dir, "%s/wal", w->data_dir) >= (int)sizeof dir)
        return error_set(error, T4_E_INVALID,
                         "the path of the data directory is too long");
    status = wal_inspect(env, dir, (uint64_t)w->from, last_wanted(w), show, remark, x,
                         &found, error);
    if (status == T4_E_NOTFOUND) {
        error_set(error, status, "there is no log in %s: %s does not exist", w->data_dir,
                  dir);
        error_hint(error, "pass the same --data-dir that the server was started with");
    }
    x->first = found.first_index;
    x->last = found.last_index;
    return status;
}

/* --- the log in an object store ----------------------------------------------------- */

static t4_status
show_stored(void *arg, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct printing *x = arg;
    const struct wal_flags *w = x->v->flags;

    if (index > last_wanted(w))
        return T4_E_CANCELLED;
    return index >= (uint64_t)w->from ? show(x, index, entry, error) : T4_OK;
}

static t4_status
export_store(struct printing *x, struct env *env, struct error *error)
{
    const struct wal_flags *w = x->v->flags;
    struct stored_log log = {.env = env, .from_index = (uint64_t)w->from};
    struct run_options options;
    t4_status status =
        given_store_open(x->v, w->store, NULL, &options, &log.store, error);

    if (status == T4_OK) {
        status = stored_log_read(&log, show_stored, x, error);
        object_close(log.store);
    }
    run_options_free(&options);
    return status;
}

/* --- entries that were saved aside ------------------------------------------------------ */

static void
damaged_file(struct printing *x, const char *path, uint64_t offset, const char *why)
{
    tell(x, "", "%s is damaged at offset %" PRIu64 ": %s", path, offset, why);
    x->damaged++;
}

/*
 * The entry at *offset, which is moved on.  False: the end, or nothing behind it can be found.
 * There are no checksums, so what can be noticed is what does not decode and what is not in order.
 */
static t4_status
next_saved(struct printing *x, struct env *env, struct env_file *file, const char *path,
           uint64_t size, uint64_t *offset, struct buffer *bytes, struct entry *e,
           bool *more, struct error *error)
{
    uint8_t length[LENGTH_BYTES] = {0};
    uint64_t at = *offset;
    size_t got, n;
    t4_status status =
        env->pread(env->state, file, length, sizeof length, at, &got, error);

    *more = false;
    if (status != T4_OK || at == size)
        return status;
    n = get_u32le(length);
    if (got < sizeof length || n == 0 || n > size - at - sizeof length) {
        damaged_file(x, path, at,
                     "the entry's length is invalid or runs past the end of the file");
        return T4_OK;
    }
    buffer_clear(bytes);
    status = env->pread(env->state, file, buffer_reserve(bytes, n), n, at + sizeof length,
                        &got, error);
    bytes->len = got;
    if (status != T4_OK)
        return status;
    *more = true;
    *offset = at + sizeof length + n;
    if (!entry_head(buffer_slice(bytes), e)) {
        damaged_file(x, path, at, "the entry cannot be decoded");
        e->index = 0;
    } else if (x->last != 0 && e->index != x->last + 1) {
        damaged_file(x, path, at, "the entry's index is out of sequence");
    }
    return T4_OK;
}

static t4_status
show_saved(struct printing *x, struct env *env, struct env_file *file, const char *path,
           uint64_t size, struct error *error)
{
    const struct wal_flags *w = x->v->flags;
    struct buffer bytes = {0};
    uint64_t offset = 0;
    bool more = true;
    t4_status status = T4_OK;

    while (status == T4_OK && more) {
        struct entry e;

        status = next_saved(x, env, file, path, size, &offset, &bytes, &e, &more, error);
        if (status != T4_OK || !more || e.index == 0)
            continue;
        if (x->first == 0)
            x->first = e.index;
        x->last = e.index;
        if (e.index >= (uint64_t)w->from && e.index <= last_wanted(w))
            status = show(x, e.index, buffer_slice(&bytes), error);
    }
    buffer_free(&bytes);
    return status;
}

static t4_status
export_file(struct printing *x, struct env *env, struct error *error)
{
    const struct wal_flags *w = x->v->flags;
    bool in_dir = strchr(w->file, '/') == NULL;
    struct env_file *file;
    struct env_stat st;
    char path[PATH_BYTES];
    t4_status status;

    if (snprintf(path, sizeof path, "%s%s%s", in_dir ? w->data_dir : "",
                 in_dir ? "/" : "", w->file) >= (int)sizeof path)
        return error_set(error, T4_E_INVALID, "the path of --file is too long");
    status = env->open(env->state, path, ENV_READONLY, &file, error);
    if (status == T4_E_NOTFOUND)
        error_hint(error, "a --file name without a slash is relative to --data-dir");
    if (status != T4_OK)
        return status;
    status = env->stat(env->state, path, &st, error);
    if (status == T4_OK)
        status = show_saved(x, env, file, path, st.size, error);
    env->close(env->state, file);
    return status;
}

/* --- the command ------------------------------------------------------------------------- */

static void
nothing_there(const struct printing *x)
{
    char hint[160] = "";

    if (x->first != 0)
        snprintf(hint, sizeof hint, "the available indexes are %" PRIu64 " to %" PRIu64,
                 x->first, x->last);
    tell(x, hint, "there are no entries to show");
}

static int
print_entries(struct invocation *v)
{
    const struct wal_flags *w = v->flags;
    struct printing x = {.v = v,
                         .style = {.json = w->format == 0 || wants_json(v),
                                   .base64 = w->keys == 1,
                                   .local_time = for_people()}};
    struct error error = {0};
    t4_status status;

    progress_begin("wal export",
                   "nothing was changed; to resume, set --from to the index after the "
                   "last entry printed",
                   NULL);
    progress_show("reading the log");
    status = w->store != NULL  ? export_store(&x, env_posix(), &error)
             : w->file != NULL ? export_file(&x, env_posix(), &error)
                               : export_log(&x, env_posix(), &error);
    progress_end();
    buffer_free(&x.lines);
    if (status != T4_OK)
        complain(v, &error, EXIT_FAILED);
    else if (x.shown == 0)
        nothing_there(&x);
    if (x.damaged > 0)
        tell(&x, "another copy may have them, so " RECOVER_HINT,
             "some entries could not be read; see above");
    return status == T4_OK && x.damaged == 0 ? EXIT_OK : EXIT_FAILED;
}

static int export(struct invocation *v)
{
    struct wal_flags *w = memcpy(pool_alloc(v->pool, sizeof *w), v->flags, sizeof *w);
    struct error error = {0};

    v->flags = w;
    if (given_store_flags(v, &w->store, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);

    if ((uint64_t)w->from > last_wanted(w))
        return misused(v, "swap the two indexes",
                       "--from=%" PRId64 " is greater than --to=%" PRId64, w->from,
                       w->to);
    if (w->store != NULL && w->file != NULL)
        return misused(v, "choose one",
                       "--object-store and --file are mutually exclusive");
    if (w->store == NULL && w->data_dir == NULL &&
        (w->file == NULL || strchr(w->file, '/') == NULL))
        return misused(v,
                       "write --data-dir=DIR, or --file with a path such as "
                       "./divergent-5-7.log",
                       "--data-dir is missing");
    if (w->store == NULL && w->data_dir != NULL &&
        named_branch_check_directory(v, w->data_dir, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    return print_entries(v);
}

#define INDEXES "1 or more"
static const struct flag wal_flags[] = {
    FLAG(wal_flags, data_dir, "data-dir", PATH, "DIR",
         "read the log in this data directory", .variable = "T4_DATA_DIR",
         .not_with = "object-store"),
    FLAG(wal_flags, store, "object-store", TEXT, "URL",
         "read the log in this store instead, archives included"),
    FLAG(wal_flags, file, "file", PATH, "FILE",
         "read entries that were cut from the log and saved as divergent-FIRST-LAST.log; "
         "a name without a slash is relative to --data-dir"),
    FLAG(wal_flags, from, "from", NUMBER, "INDEX", "first entry to show",
         .default_text = "1", .valid = INDEXES),
    FLAG(wal_flags, to, "to", NUMBER, "INDEX",
         "last entry to show; the default is the newest", .valid = INDEXES),
    FLAG(wal_flags, format, "format", CHOICE, "FORM",
         "json: one object per line; text: name=value pairs", .default_text = "json",
         .valid = "json|text"),
    FLAG(wal_flags, keys, "keys", CHOICE, "FORM",
         "utf8: print keys and values as text if they are valid UTF-8; base64: always "
         "print them in base64",
         .default_text = "utf8", .valid = "utf8|base64"),
    FLAGS_END,
};

static const struct command wal_export_command = {
    .name = "export",
    .what = "print the changes in the log, one per line",
    .usage = "--data-dir=DIR [--FLAG=VALUE]...\n--object-store=URL [--FLAG=VALUE]...\n"
             "--file=FILE [--FLAG=VALUE]...",
    .text =
        "It only reads, so the server may be running. If the log is damaged, it prints\n"
        "the readable entries and exits with status 1.\n",
    .flags = wal_flags,
    .flags_bytes = sizeof(struct wal_flags),
    .takes = TAKES_SETTINGS,
    .unused = "object-store-timeout",
    .run = export,
};

const struct command wal_command = {
    .name = "wal",
    .what = "print the write-ahead log (t4 wal export)",
    .subcommand = (const struct command *const[]){&wal_export_command, NULL},
};
