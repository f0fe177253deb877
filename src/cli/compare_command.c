/*
 * compare_command.c - t4 branch diff and t4 branch merge.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/json_writer.h"
#include "cli/inspect_rows.h"
#include "cli/named_branch.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "server/progress.h"
#include "server/run.h"

static void
print_list(const t4_difference **list, size_t n, bool json, bool conflicts,
           const struct decoder *decoder)
{
    struct rows rows;

    if (n == 0)
        return;
    rows_begin_differences(&rows, json, conflicts, decoder);
    for (size_t i = 0; i < n; i++)
        rows_difference(&rows, list[i], conflicts);
    rows_end(&rows);
}

static void
print_totals(const t4_report *r, bool json)
{
    if (json) {
        struct buffer out = {0};

        jw_object(&out, NULL);
        jw_number(&out, "created", r->created);
        jw_number(&out, "updated", r->updated);
        jw_number(&out, "deleted", r->deleted);
        jw_number(&out, "conflicting", r->conflicting);
        jw_number(&out, "skipped", r->skipped);
        jw_bool(&out, "more", r->more);
        jw_number(&out, "revision", r->revision);
        jw_number(&out, "bytes_read", r->bytes_read);
        if (r->n_scripts > 0)
            travel_scripts_json(&out, r);
        travel_objects_json(&out, r);
        jw_object_end(&out);
        print_json(&out);
        return;
    }
    printf("%" PRId64 " created, %" PRId64 " updated, %" PRId64 " deleted", r->created,
           r->updated, r->deleted);
    if (r->conflicting > 0)
        printf(", %" PRId64 " in conflict", r->conflicting);
    if (r->skipped > 0)
        printf(", %" PRId64 " skipped (the lease does not exist)", r->skipped);
    if (r->leases > 0)
        printf(", %" PRId64 " %s granted again", r->leases,
               r->leases == 1 ? "lease" : "leases");
    puts(r->more ? "; not all of them are listed" : "");
}

void
travel_print_changes(const t4_report *r, bool json, const struct decoder *decoder)
{
    print_list(r->changes, r->n_changes, json, false, decoder);
    print_list(r->conflicts, r->n_conflicts, json, true, decoder);
    print_totals(r, json);
}

void
travel_print_scripts(const t4_report *r)
{
    if (r->n_scripts > 0)
        puts("Modules and triggers go back too (--keep-scripts keeps today's):");
    for (size_t i = 0; i < r->n_scripts; i++)
        printf("  %-7s  %s %s (%s)\n", r->scripts[i]->change, r->scripts[i]->kind,
               r->scripts[i]->name, r->scripts[i]->detail);
}

void
travel_scripts_json(struct buffer *out, const t4_report *r)
{
    jw_array(out, "scripts");
    for (size_t i = 0; i < r->n_scripts; i++) {
        jw_object(out, NULL);
        jw_text(out, "kind", r->scripts[i]->kind);
        jw_text(out, "name", r->scripts[i]->name);
        jw_text(out, "change", r->scripts[i]->change);
        jw_text(out, "detail", r->scripts[i]->detail);
        jw_object_end(out);
    }
    jw_array_end(out);
}

/* --- the commands ------------------------------------------------------------------- */

struct compare_flags {
    const char *prefix, *into, *from;
    int64_t limit, strategy, if_revision;
    struct text_list ours, theirs;
    bool json, stat, dry_run, skip_routine;
    struct decode_flags decode;
    struct change_flags change;
};

/* Reads NAME or NAME@MOMENT. */
static t4_status
read_side(struct invocation *v, const char *word, const char **name, t4_moment *at,
          const char **mark, struct error *error)
{
    size_t n = strcspn(word, "@");

    *name = memcpy(pool_alloc(v->pool, n + 1), word, n);
    return word[n] == '@' ? travel_parse_moment(word + n + 1, at, mark, error) : T4_OK;
}

/* It is most likely an unset shell variable, and a two-step fork would seem to have no changes. */
static int
refuse_empty_from(struct invocation *v)
{
    return misused(v, "give the URL of the outside branch's store", "--from is empty");
}

struct listing {
    t4_report totals;
    bool json;
    struct rows rows;
    struct decoding *decoding;
};

static bool
list_page(void *arg, const t4_report *page)
{
    struct listing *l = arg;

    progress_hold(true);
    for (size_t i = 0; i < page->n_changes; i++) {
        const t4_difference *d = page->changes[i];
        const t4_kv *kv = d->after != NULL ? d->after : d->before;

        rows_difference(&l->rows, d, false);
        if (kv != NULL)
            decoding_notice(l->decoding, d->key, kv->value);
    }
    if (page->n_changes > 0)
        rows_end(&l->rows);
    progress_hold(false);
    l->totals.created += page->created;
    l->totals.updated += page->updated;
    l->totals.deleted += page->deleted;
    l->totals.bytes_read += page->bytes_read;
    l->totals.more = page->more;
    return !ferror(stdout);
}

static int
diff(struct invocation *v)
{
    const struct compare_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_DIFF,
                               .limit = f->limit,
                               .from_store = f->from,
                               .count_only = f->stat,
                               .skip_routine = f->skip_routine};
    struct listing l = {.json = f->json || v->client.write_out == ANSWER_JSON};
    struct travel_link link = {
        .v = v, .other_store = f->from, .server_opens_other = true};
    struct error error = {0};
    int status;

    if (f->from != NULL && f->from[0] == '\0')
        return refuse_empty_from(v);
    if (read_side(v, v->word[0], &q.other, &q.before, &q.before_mark, &error) != T4_OK ||
        read_side(v, v->word[1], &q.branch, &q.at, &q.at_mark, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    travel_set_prefix(v, &q, f->prefix);
    status = travel_decode(&link, &f->decode, &q);
    l.decoding = &link.decoding;
    rows_begin_differences(&l.rows, l.json, false, link.decoding.decoder);
    if (status == EXIT_OK)
        status = named_branch_check_arguments(v, q.branch, q.other);
    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK) {
        t4_status result;

        progress_begin(v->name, "nothing was changed", NULL);
        progress_show("comparing");
        result = travel_send_pages(&link, q, list_page, &l, &error);
        progress_end();
        if (result == T4_OK)
            print_totals(&l.totals, l.json);
        else
            status = travel_complain(v, &error);
    }
    travel_disconnect(&link);
    return status;
}

static int
merge(struct invocation *v)
{
    const struct compare_flags *f = v->flags;
    struct decode_flags decode = f->decode;
    struct travel_request q = {.op = TRAVEL_MERGE,
                               .other = f->into,
                               .from_store = f->from,
                               .limit = f->limit,
                               .max_bytes = TRAVEL_PAGE_MAX,
                               .strategy = f->strategy,
                               .if_revision = f->if_revision,
                               .ours = travel_key_list(v, f->ours),
                               .n_ours = f->ours.n,
                               .theirs = travel_key_list(v, f->theirs),
                               .n_theirs = f->theirs.n,
                               .dry_run = f->dry_run};
    bool json = f->json || v->client.write_out == ANSWER_JSON;
    struct travel_link link = {.v = v,
                               .other_store = f->from,
                               .server_opens_other = true,
                               .may_use_both = f->from == NULL};
    struct error error = {0};
    t4_report *r = NULL;
    int status;

    /* A list of objects never shows stored bytes, which may be secret. */
    decode.decode |= flag_given(v, "print") || (selects_objects(&f->decode) && !json);
    if (!travel_has_name(f->into))
        return misused(v, "name the branch to change, as in --into=main",
                       "--into is missing");
    if (f->prefix != NULL &&
        f->prefix[0] == '\0') /* most likely an unset shell variable */
        return misused(v, "to merge all keys, leave out --prefix", "--prefix is empty");
    if (f->from != NULL && f->from[0] == '\0')
        return refuse_empty_from(v);
    if (read_side(v, v->word[0], &q.branch, &q.at, &q.at_mark, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    travel_set_prefix(v, &q, f->prefix);
    status = travel_decode(&link, &decode, &q);
    if (status == EXIT_OK)
        status = named_branch_check_arguments(v, q.other, q.branch);
    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK)
        status = travel_ask_change(&link, &f->change, &q, &r);
    if (r == NULL) {
        travel_disconnect(&link);
        return status;
    }
    travel_print_changes(r, json, link.decoding.decoder);
    if (!json)
        travel_print_warnings(&link, r);
    if (r->unresolved > 0) {
        fflush(stdout);
        error_set(&error, T4_E_PRECONDITION,
                  "the branches conflict, so nothing %s merged",
                  f->dry_run ? "would be" : "was");
        error_hint(&error,
                   "--strategy=ours keeps the values of %s; --strategy=theirs takes "
                   "those of %s; --ours=KEY and --theirs=KEY decide for one key%s",
                   f->into, q.branch,
                   q.if_revision > 0 ? "; none of them overrides --if-revision" : "");
        status = complain(v, &error, EXIT_FAILED);
    } else if (!json && r->revision > 0) {
        if (r->n_transactions > 1) {
            fputs("wrote the objects", stdout);
            travel_print_written(r);
        }
        printf("merged %s@%" PRId64 " into %s at revision %" PRId64 "\n", q.branch,
               r->at.revision, f->into, r->revision);
        travel_print_undo(&link, &q, f->into, r);
    } else if (!json && f->dry_run) {
        printf("dry run of %s@%" PRId64 ": nothing was written\n", q.branch,
               r->at.revision);
    }
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

#define COMMON_FLAGS(limit_)                                                             \
    FLAG(compare_flags, prefix, "prefix", TEXT, "PREFIX", "only keys with this prefix"), \
        FLAG(compare_flags, from, "from", TEXT, "URL",                                   \
             "read an outside branch from this store"),                                  \
        FLAG(compare_flags, limit, "limit", NUMBER, "N", "list at most N keys; 0: all",  \
             .default_text = limit_, .not_with = "stat"),                                \
        DECODE_FLAGS(compare_flags, decode,                                              \
                     "name the objects, and show changes by field", .not_with = "stat"), \
        SWITCH(compare_flags, json, "json", "print one JSON object per line"),           \
        SHOWN_SETTING("object-store", "URL", "work on this store instead of a server"),  \
        SHOWN_SETTING("data-dir", "DIR",                                                 \
                      "work on the built-in store of this data directory")

static const struct flag diff_flags[] = {
    SWITCH(compare_flags, stat, "stat", "print only the totals"),
    SWITCH(compare_flags, skip_routine, "skip-routine",
           "leave out heartbeats, Events and changes of status"),
    SELECT_FLAGS(compare_flags, decode),
    COMMON_FLAGS("0"),
    FLAGS_END,
};

const struct command branch_diff_command = {
    .name = "diff",
    .what = "show the keys that differ between two branches or moments",
    .usage = "[--FLAG=VALUE]... A[@MOMENT] B[@MOMENT]",
    .flags = diff_flags,
    .flags_bytes = sizeof(struct compare_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS,
    .least = 2,
    .most = 2,
    .run = diff,
};

static const struct flag merge_flags[] = {
    FLAG(compare_flags, into, "into", TEXT, "NAME", "the branch to change"),
    /* In the order of T4_MERGE_*. */
    FLAG(compare_flags, strategy, "strategy", CHOICE, "HOW",
         "on a conflict: fail, keep the target's value (ours), or take the source's "
         "(theirs)",
         .default_text = "fail", .valid = "fail|ours|theirs"),
    FLAG(compare_flags, ours, "ours", LIST, "KEY",
         "on a conflict in this key, keep the target's value"),
    FLAG(compare_flags, theirs, "theirs", LIST, "KEY",
         "on a conflict in this key, take the source's value"),
    FLAG(compare_flags, if_revision, "if-revision", NUMBER, "N",
         "write nothing if a change after this revision would be overwritten",
         .valid = "1 to 9223372036854775807"),
    SWITCH(compare_flags, dry_run, "dry-run",
           "show the changes, including those of triggers, and write nothing"),
    SELECT_FLAGS(compare_flags, decode),
    CHANGE_FLAGS(compare_flags, change),
    COMMON_FLAGS("1000"),
    FLAGS_END,
};

const struct command branch_merge_command = {
    .name = "merge",
    .what = "apply a branch's changes to another one",
    .usage = "--into=NAME [--FLAG=VALUE]... NAME[@MOMENT]",
    .flags = merge_flags,
    .flags_bytes = sizeof(struct compare_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | OPENS_DATABASE,
    .least = 1,
    .most = 1,
    .run = merge,
};
