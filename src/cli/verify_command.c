/*
 * verify_command.c - the arguments and output of t4 verify. data/verify does the work.
 *
 * We print each problem as it is found, and a summary at the end. With --json we print a
 * single object at the end. Progress goes to standard error if that is a terminal.
 *
 * Threads: the main thread. Callbacks run as verify.h says, never two at once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/env.h"
#include "base/hints.h"
#include "base/json_writer.h"
#include "base/report.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/output.h"
#include "data/verify/verify.h"
#include "plugin/object/object.h"
#include "server/progress.h"
#include "server/run.h"

#define TIMEOUT_NS UINT64_C(60000000000)

struct verify_flags {
    bool json, deep;
    int64_t revision, parallel; /* revision 0 means all checkpoints */
    const char *tmp;
};

/* --- output --------------------------------------------------------------------------------- */

struct printing {
    bool json;
    struct buffer problems, notes; /* for JSON */
};

/* Prints one line, with "?" for unprintable characters. */
static void
print_line(const char *kind, const char *object, const char *what)
{
    struct report r = {0};
    char text[2048];

    snprintf(text, sizeof text, "%s%s%s", object, object[0] != '\0' ? " " : "", what);
    report_text(&r, "text", kind, text);
    progress_hold(true);
    fwrite(r.lines.data, 1, r.lines.len, stdout);
    fflush(stdout);
    progress_hold(false);
    report_free(&r);
}

static void
on_bad(void *arg, const char *object, const char *what)
{
    struct printing *p = arg;

    if (!p->json) {
        print_line("BAD", object, what);
        return;
    }
    jw_object(&p->problems, NULL);
    jw_text(&p->problems, "object", object);
    jw_text(&p->problems, "what", what);
    jw_object_end(&p->problems);
}

static void
on_note(void *arg, const char *what)
{
    struct printing *p = arg;

    if (p->json)
        jw_text(&p->notes, NULL, what);
    else
        print_line("note", "", what);
}

static void
report_array(struct report *r, const char *key, const struct buffer *items)
{
    struct buffer all = {0};

    jw_array(&all, NULL);
    buffer_append_slice(&all, buffer_slice(items));
    jw_array_end(&all);
    report_json(r, key, buffer_slice(&all));
    buffer_free(&all);
}

static void
report_checkpoints(struct report *r, const struct verify_result *x)
{
    report_u64(r, "checkpoints", "good checkpoints", x->checkpoints);
    if (x->retired > 0)
        report_u64(r, "retired", "retired during check", x->retired);
    report_u64(r, "runs", "good checkpoint parts", x->runs);
    report_u64(r, "ssts", "good data files", x->files);
    report_u64(r, "records", "records", x->records);
}

static void
report_chain(struct report *r, const struct verify_result *x)
{
    report_u64(r, "archives", "archives", x->archives);
    report_u64(r, "segments", "segments", x->segments);
    report_u64(r, "fences_and_leftovers", "skipped segments", x->skipped);
    report_u64(r, "entries", "log entries", x->entries);
    report_u64(r, "first_index", "from index", x->first_index);
    report_u64(r, "last_index", "to index", x->last_index);
    report_i64(r, "last_revision", "newest revision", x->last_revision);
}

static void
report_rest(struct report *r, const struct verify_result *x)
{
    report_u64(r, "late_objects", NULL, x->late);
    report_u64(r, "orphan_objects", "orphans", x->orphans);
    report_u64(r, "orphan_bytes", "orphans, bytes", x->orphan_bytes);
    report_u64(r, "unfinished_objects", NULL, x->unfinished);
    report_u64(r, "unfinished_bytes", NULL, x->unfinished_bytes);
    report_u64(r, "unknown_objects", "unknown keys", x->unknown);
    report_u64(r, "objects_read", "objects read", x->objects);
    report_u64(r, "bytes_read", "bytes read", x->bytes);
}

static void
report_deep(struct report *r, const struct verify_result *x)
{
    report_u64(r, "replayed", "checkpoints replayed", x->replayed);
    report_u64(r, "compared", "records compared", x->compared);
    if (!x->has_final)
        return;
    report_u64(r, "final_index", "replayed to index", x->final_index);
    report_i64(r, "final_revision", "replayed to revision", x->final_revision);
    report_u64(r, "final_keys", "keys after replay", x->final_keys);
}

static void
print_summary(const struct printing *p, const char *url, bool deep,
              const struct verify_result *x)
{
    struct report r = {0};
    char text[200];

    report_text(&r, "object_store", "object store", url);
    report_hex(&r, "cluster_id", "cluster", x->cluster_id);
    report_hex(&r, "lineage", "history id", x->lineage);
    report_checkpoints(&r, x);
    report_chain(&r, x);
    report_rest(&r, x);
    if (deep)
        report_deep(&r, x);
    report_bool(&r, "good", NULL, x->bad == 0);
    report_array(&r, "problems", &p->problems);
    report_array(&r, "notes", &p->notes);
    if (x->bad > 0)
        snprintf(text, sizeof text,
                 "%" PRIu64
                 " problems: see the BAD lines above; delete nothing, " RECOVER_HINT,
                 x->bad);
    else
        snprintf(text, sizeof text, "%s",
                 x->doubts_parent ? "the data is intact, but this branch cannot rely on "
                                    "its parent: see the notes above"
                                  : "no problems found");
    report_line(&r, text);
    output_report(&r);
    report_free(&r);
}

/* --- the command ------------------------------------------------------------------------------ */

static int
verify_opened(const struct invocation *v, const struct run_options *,
              struct object_store *store)
{
    const struct verify_flags *f = v->flags;
    struct printing p = {.json = f->json};
    struct verify_options options = {.env = env_posix(),
                                     .store = store,
                                     .timeout_ns = TIMEOUT_NS,
                                     .parallel = (uint32_t)f->parallel,
                                     .deep = f->deep,
                                     .one_checkpoint = f->revision > 0,
                                     .revision = f->revision,
                                     .tmp = f->tmp,
                                     .arg = &p,
                                     .bad = on_bad,
                                     .note = on_note};
    struct verify_result result;
    struct error error = {0};
    t4_status status;

    progress_begin("verify",
                   "nothing was changed; the next run starts from the beginning", NULL);
    progress_show("reading the store");
    status = verify_store(&options, &result, &error);
    progress_end();
    if (status == T4_OK)
        print_summary(&p, object_url(store), f->deep, &result);
    buffer_free(&p.problems);
    buffer_free(&p.notes);
    if (status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    return result.bad == 0 ? EXIT_OK : EXIT_FAILED;
}

static int
verify(struct invocation *v)
{
    const struct verify_flags *f = v->flags;

    if (f->revision > 0 && !f->deep)
        return misused(v, "add --deep", "--checkpoint needs --deep");
    return use_given_store(v, true, verify_opened);
}

static const struct flag verify_flags[] = {
    SHOWN_SETTING("object-store", "URL", "verify this store"),
    SHOWN_SETTING("data-dir", "DIR", "verify the built-in store of this data directory"),
    SWITCH(verify_flags, deep, "deep",
           "also replay the log and compare the result with each checkpoint"),
    FLAG(verify_flags, revision, "checkpoint", NUMBER, "REVISION",
         "with --deep: replay only from the checkpoint at this revision to the next one",
         .valid = "1 or more"),
    FLAG(verify_flags, tmp, "tmp", PATH, "DIR",
         "with --deep: directory for the temporary files that sort the log",
         .default_text = "/tmp", .variable = "TMPDIR", .only_with = "deep"),
    FLAG(verify_flags, parallel, "parallel", NUMBER, "N",
         "concurrent requests to the store, of which four may be for objects above 1 MiB",
         .default_text = "32", .valid = "1 to 64"),
    SWITCH(verify_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

const struct command verify_command = {
    .name = "verify",
    .what = "check that an object store's data is complete and intact",
    .usage = "--object-store=URL [--deep] [--json] [--FLAG=VALUE]...\n"
             "--data-dir=DIR [--deep] [--json]",
    .text = "It reads the whole store and writes nothing, so a server may be using the "
            "store.\n"
            "The exit status is 1 if data is missing or damaged.\n",
    .flags = verify_flags,
    .flags_bytes = sizeof(struct verify_flags),
    .takes = TAKES_SETTINGS,
    .unused = "object-store-timeout",
    .run = verify,
};
