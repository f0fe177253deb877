/*
 * undo_command.c - t4 undo.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/parse.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/named_branch.h"
#include "cli/period.h"
#include "server/run.h"
#include "travel/changes.h"

struct undo_flags {
    struct period_flags period;
    const char *branch;
    int64_t on_conflict; /* T4_MERGE_* */
    bool deleted_only, dry_run, json;
    struct decode_flags decode;
    struct change_flags change;
};

/* --- arguments ---------------------------------------------------------------------- */

/* Reads "12" or "12-15". */
static bool
read_range(struct invocation *v, const char *word, int64_t range[2])
{
    size_t n = strcspn(word, "-");

    return value_parse_int(memcpy(pool_alloc(v->pool, n + 1), word, n), &range[0]) &&
           value_parse_int(word[n] == '-' ? word + n + 1 : word, &range[1]) &&
           range[0] >= 2 && range[1] >= range[0];
}

/* Sorts the ranges, and joins those that overlap.  Returns how many numbers are left. */
static size_t
join_ranges(int64_t *range, size_t n)
{
    size_t kept = 2;

    qsort(range, n / 2, 2 * sizeof *range, i64_order);
    for (size_t i = 2; i < n; i += 2) {
        if (range[i] > range[kept - 1]) {
            range[kept++] = range[i];
            range[kept++] = range[i + 1];
        } else if (range[i + 1] > range[kept - 1]) {
            range[kept - 1] = range[i + 1];
        }
    }
    return kept;
}

static int
read_revisions(struct invocation *v, struct travel_request *q)
{
    size_t n = 2 * (size_t)v->n;
    int64_t *range = pool_alloc(v->pool, n * sizeof *range);

    for (size_t i = 0; i < n; i += 2)
        if (!read_range(v, v->word[i / 2], &range[i]))
            return misused(v,
                           "write 12 or 12-15, as t4 log [KEY] lists them; for a time or "
                           "a mark, use --since",
                           "\"%s\" is not the revision of a change", v->word[i / 2]);
    n = join_ranges(range, n);
    q->at.revision = range[n - 1];
    if (range[0] < range[n - 1]) {
        q->before.revision = range[0] - 1;
        q->ranges = range;
        q->n_ranges = n;
    }
    return EXIT_OK;
}

static int
read_changes(struct invocation *v, struct travel_request *q)
{
    const struct undo_flags *f = v->flags;
    int status;

    if (v->n > 0 ? f->period.since != NULL || f->period.until != NULL
                 : f->period.since == NULL)
        return misused(v, "t4 log lists the changes, and takes the same filters",
                       "name either revisions, or a period with --since");
    if (f->period.prefix != NULL && f->period.prefix[0] == '\0')
        return misused(v, "to undo the changes of all keys, leave it out",
                       "--prefix is empty");
    status = period_read(v, &f->period, q);
    if (status == EXIT_OK && f->branch != NULL)
        status = named_branch_check_arguments(v, f->branch, NULL);
    return status == EXIT_OK && v->n > 0 ? read_revisions(v, q) : status;
}

/* --- output ------------------------------------------------------------------------- */

static void
print_conflicts(const struct decoder *decoder, const t4_report *r)
{
    static const char *const heading[] = {"CONFLICT", "REASON", NULL};
    struct rows rows;

    if (r->n_conflicts == 0)
        return;
    rows_begin(&rows, false, heading);
    for (size_t i = 0; i < r->n_conflicts; i++) {
        const t4_difference *d = r->conflicts[i];
        const t4_kv *either = d->before != NULL ? d->before : d->after;

        rows_cell_object(&rows, 0, decoder, d->key,
                         either != NULL ? either->value : slice_str(""));
        rows_cell_text(&rows, 1,
                       d->before == NULL  ? "deleted since"
                       : d->after == NULL ? "changed since, and the undo would delete it"
                                          : "changed since (now → before the change)");
        if (d->before != NULL && d->after != NULL) {
            struct t4_row now = row_of_kv(d->key, d->before),
                          old = row_of_kv(d->key, d->after);

            append_changes(&rows.below, decoder, &now, &old, DECODE_INDENT);
        }
        rows_next(&rows);
    }
    rows_end(&rows);
}

static void
print_plan(const struct travel_link *l, const t4_report *r)
{
    t4_report changes = *r;

    print_conflicts(l->decoding.decoder, r);
    if (r->n_conflicts > 0 && r->n_changes > 0)
        putchar('\n');
    changes.n_conflicts = 0;
    travel_print_changes(&changes, false, l->decoding.decoder);
    travel_print_warnings(l, r);
    if (r->routine > 0)
        printf("Left out %" PRId64 " routine %s, such as status updates and heartbeats\n",
               r->routine, r->routine == 1 ? "change" : "changes");
}

void
travel_print_undone(const struct travel_request *q, const t4_report *r)
{
    bool is_many = travel_undoes_many(q);

    travel_print_scripts(r);
    fputs(q->dry_run ? "Would undo" : "Undid", stdout);
    fputs(r->missing > 0 ? " only" : "", stdout);
    if (is_many && r->at.revision + 1 < r->before.revision)
        printf(" the selected changes from revision %" PRId64 " to", r->at.revision + 1);
    else
        fputs(" revision", stdout);
    printf(" %" PRId64, is_many ? r->before.revision : q->at.revision);
    if (r->conflicting > 0 && q->strategy == T4_MERGE_OURS)
        fputs(", except for the conflicts", stdout);
    if (r->n_transactions > 1)
        printf(" in %" PRId64 " transactions", travel_count_written(r));
    else if (r->revision > 0)
        printf(" as revision %" PRId64, r->revision);
    puts(r->whole         ? ", by restoring the whole database"
         : r->missing > 0 ? "; the warnings say what is left"
                          : "");
    if (!r->whole && r->n_periods > 0)
        puts("That revision restored the whole database. This undo covers its keys, but "
             "not its leases, modules and triggers.");
}

static int
print_outcome(struct travel_link *l, const struct travel_request *q, const t4_report *r)
{
    bool json = wants_json(l->v);
    struct error error = {0};

    if (json)
        travel_print_changes(r, true, l->decoding.decoder);
    else if (!r->whole || q->dry_run)
        print_plan(l, r);
    if (r->unresolved > 0) {
        fflush(stdout);
        error_set(&error, T4_E_PRECONDITION,
                  "later changes are in conflict, so nothing was undone");
        error_hint(&error, "add --on-conflict=keep to undo all the rest, or "
                           "--on-conflict=overwrite to replace them too");
        return complain(l->v, &error, EXIT_FAILED);
    }
    if (!json && r->count == 0 && !r->whole)
        puts("Nothing is left to undo");
    else if (!json)
        travel_print_undone(q, r);
    if (!json && r->revision > 0)
        travel_print_undo(l, q, q->branch, r);
    return r->missing > 0 && !q->dry_run ? EXIT_FAILED : EXIT_OK;
}

static int
run_undo(struct invocation *v)
{
    const struct undo_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_UNDO,
                               .branch = f->branch,
                               .strategy = f->on_conflict,
                               .deleted_only = f->deleted_only,
                               .dry_run = f->dry_run,
                               .max_bytes = TRAVEL_PAGE_MAX};
    struct decode_flags decode = f->decode;
    struct travel_link link = {.v = v};
    t4_report *r = NULL;
    int status = read_changes(v, &q);

    decode.decode = true;
    if (status == EXIT_OK)
        status = travel_decode(&link, &decode, &q);
    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK)
        status = travel_ask_change(&link, &f->change, &q, &r);
    if (status == EXIT_OK && r != NULL)
        status = print_outcome(&link, &q, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

static const struct flag undo_flags[] = {
    PERIOD_FLAGS(undo_flags, period),
    SELECT_FLAGS(undo_flags, decode),
    SWITCH(undo_flags, deleted_only, "deleted-only",
           "only bring back what was deleted and is still missing"),
    FLAG(undo_flags, on_conflict, "on-conflict", CHOICE, "HOW",
         "if the same field or key has changed since: fail, keep that change, or "
         "overwrite it",
         .default_text = "fail", .valid = "fail|keep|overwrite"),
    CHANGE_FLAGS(undo_flags, change),
    SWITCH(undo_flags, dry_run, "dry-run", "only show what would change"),
    SWITCH(undo_flags, decode.show_secrets, "show-secrets",
           "do not mask secrets in the output"),
    SWITCH(undo_flags, json, "json", "print one JSON object per line"),
    FLAG(undo_flags, branch, "on-branch", NAME, "NAME",
         "work on this branch of the server or the store"),
    SHOWN_SETTING("object-store", "URL", "work on this store instead of a server"),
    SHOWN_SETTING("data-dir", "DIR", "work on the built-in store of this data directory"),
    FLAGS_END,
};

const struct command undo_command = {
    .name = "undo",
    .what = "reverse changes from t4 log, and keep what others have done since",
    .usage = "[--FLAG=VALUE]... REVISION[-REVISION]...\n"
             "[--FLAG=VALUE]... --since=MOMENT [--until=MOMENT]",
    .text = "In a Kubernetes object, only the fields that those changes wrote go back.\n"
            "t4 log takes the same filters. Look first with --dry-run.\n",
    .flags = undo_flags,
    .flags_bytes = sizeof(struct undo_flags),
    .takes = TAKES_SETTINGS | TAKES_CLIENT_FLAGS | OPENS_DATABASE,
    .most = ANY_NUMBER,
    .run = run_undo,
};
