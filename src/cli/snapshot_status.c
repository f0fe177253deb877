/*
 * snapshot_status.c - t4 snapshot status: summarizes a t4 or etcd snapshot file.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/env.h"
#include "base/report.h"
#include "cli/answer_print.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/output.h"
#include "data/snapshot/restore.h"
#include "server/progress.h"
#include "server/run.h"

struct snapshot_status_flags {
    const char *tmp;
    bool json, skip_hash_check;
};

static void
print_summary(const struct snapshot_status *sum, bool json)
{
    struct report r = {0};

    if (!json) { /* hexadecimal, like etcdutl */
        char hash[16];

        snprintf(hash, sizeof hash, "%08" PRIx32, sum->hash);
        report_text(&r, "hash", "hash", hash);
    } else {
        report_u64(&r, "hash", NULL, sum->hash);
    }
    report_i64(&r, "revision", "revision", sum->revision);
    report_u64(&r, "totalKey", "keys", sum->keys);
    report_u64(&r, "totalSize", "bytes", sum->bytes);
    report_text(&r, "version", "storage version", sum->version);
    report_end(&r);
    output_lines(buffer_slice(json ? &r.json : &r.lines));
    report_free(&r);
}

static void
print_as_etcdutl(const struct snapshot_status *sum, int64_t form)
{
    static const char *const heading[] = {"HASH",       "REVISION", "TOTAL KEYS",
                                          "TOTAL SIZE", "VERSION",  NULL};
    struct cells cells = {0};

    if (form == ANSWER_FIELDS) {
        printf("\"Hash\" : %" PRIu32 "\n\"Revision\" : %" PRId64 "\n\"Keys\" : %" PRIu64
               "\n\"Size\" : %" PRIu64 "\n\"Version\" : %s\n",
               sum->hash, sum->revision, sum->keys, sum->bytes, sum->version);
        return;
    }
    cells_add(&cells, "%" PRIx32, sum->hash);
    cells_add(&cells, "%" PRId64, sum->revision);
    cells_add(&cells, "%" PRIu64, sum->keys);
    cells_add_size(&cells, sum->bytes);
    cells_add(&cells, "%s", sum->version);
    if (form == ANSWER_TABLE)
        cells_print_table(&cells, heading);
    else
        cells_print_line(&cells);
}

static int
status(struct invocation *v)
{
    const struct snapshot_status_flags *w = v->flags;
    const char *file = v->word[0];
    struct snapshot_status sum = {0};
    struct snapshot_file *f;
    struct error error = {0}, refusal = {0};
    bool usable = false;
    t4_status st;

    progress_begin("snapshot status", "nothing was changed", NULL);
    progress_show("checking %s", file);
    st = snapshot_open(env_posix(), file, w->skip_hash_check, &f, &error);
    if (st == T4_OK)
        st = snapshot_status(f, w->tmp, &sum, &error);
    if (st == T4_OK)
        usable = snapshot_check(f, &refusal) == T4_OK;
    snapshot_close(f);
    progress_end();
    if (st != T4_OK) {
        error_wrap(&error, "%s", file);
        return complain(v, &error, EXIT_FAILED);
    }
    if (v->is_etcdctl && !wants_json(v))
        print_as_etcdutl(&sum, v->client.write_out);
    else
        print_summary(&sum, wants_json(v));
    if (usable)
        return EXIT_OK;
    error_wrap(&refusal, "t4 run --from-snapshot would refuse %s", file);
    return complain(v, &refusal, EXIT_FAILED);
}

static const struct flag status_flags[] = {
    SWITCH(snapshot_status_flags, json, "json",
           "print one JSON object, like etcdutl snapshot status -w json"),
    SWITCH(snapshot_status_flags, skip_hash_check, "skip-hash-check",
           "accept a missing or wrong hash, as in the database file of an etcd member"),
    FLAG(snapshot_status_flags, tmp, "tmp", PATH, "DIR", "folder for temporary files",
         .default_text = "/tmp", .variable = "TMPDIR"),
    FLAGS_END,
};

const struct command snapshot_status_command = {
    .name = "status",
    .what = "summarize a snapshot file from t4 or etcd 3.4 to 3.7",
    .usage = "[--FLAG=VALUE]... FILE",
    .text = "Every page and record is checked.  It needs no server, and exits with 1 if\n"
            "t4 run --from-snapshot would refuse the file.\n",
    .flags = status_flags,
    .flags_bytes = sizeof(struct snapshot_status_flags),
    .least = 1,
    .most = 1,
    .run = status,
};
