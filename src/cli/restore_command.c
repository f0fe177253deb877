/*
 * restore_command.c - t4 restore and t4 restore list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <sys/stat.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/given_store.h"
#include "cli/inspect_rows.h"
#include "cli/named_branch.h"
#include "cli/output.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "plugin/backends/built_in_store.h"
#include "server/progress.h"
#include "server/run.h"

#define COUNT_NS INT64_C(10000000000)

struct restore_flags {
    struct moment_flags to;
    int64_t undo, if_revision;
    struct text_list keys;
    const char *from, *into, *prefix, *branch;
    int64_t above_revision;
    bool in_place, deleted_only, with_users, keep_scripts, keep_revisions, dry_run, json;
    struct decode_flags decode;
    struct change_flags change;
    bool no_dependents;
};

/* --- arguments ---------------------------------------------------------------------- */

static size_t
count_setting(const struct invocation *v, const char *name)
{
    size_t n = 0;

    for (size_t i = 0; i < v->n_settings; i++)
        n += strcmp(v->setting[i].setting->name, name) == 0;
    return n;
}

/* Removes a flag of t4 run from the command line, and returns its value or NULL. */
static const char *
take_setting(struct invocation *v, const char *name)
{
    const char *value = NULL;
    size_t kept = 0;

    for (size_t i = 0; i < v->n_settings; i++)
        if (strcmp(v->setting[i].setting->name, name) == 0)
            value = v->setting[i].value;
        else
            v->setting[kept++] = v->setting[i];
    v->n_settings = kept;
    return value;
}

static void
ignore_variable(struct invocation *v, const char *setting)
{
    char name[64], **kept;
    size_t n = 0, length;

    setting_variable(setting, name, sizeof name);
    length = strlen(name);
    while (v->environment[n] != NULL)
        n++;
    kept = pool_alloc(v->pool, (n + 1) * sizeof *kept);
    for (size_t i = 0, k = 0; i < n; i++)
        if (strncmp(v->environment[i], name, length) != 0 ||
            v->environment[i][length] != '=')
            kept[k++] = v->environment[i];
    v->environment = kept;
}

/* Turns --from into a setting.  No variable may then redirect us to another database. */
static int
set_source(struct invocation *v, const char *from)
{
    static const char *const sources[] = {"data-dir",  "object-store", "s3-bucket",
                                          "s3-prefix", "gcs-bucket",   "gcs-prefix"};
    struct given_setting *all;
    const char *name;

    if (from == NULL)
        return EXIT_OK;
    for (size_t i = 0; i < sizeof sources / sizeof sources[0]; i++) {
        if (take_setting(v, sources[i]) != NULL)
            return misused(v, "remove one of them",
                           "--from and --%s both name the source", sources[i]);
        ignore_variable(v, sources[i]);
    }
    name = backends_is_url(from) ? "object-store" : "data-dir";
    all = pool_alloc(v->pool, (v->n_settings + 1) * sizeof *all);
    for (size_t i = 0; i < v->n_settings; i++)
        all[i] = v->setting[i];
    all[v->n_settings++] =
        (struct given_setting){setting_find(SETTINGS_SERVER, name, strlen(name)), from};
    v->setting = all;
    return EXIT_OK;
}

/* --- output ------------------------------------------------------------------------- */

static const char *
time_of(t4_moment m, char text[WHEN_BYTES])
{
    return m.time_ms > 0 ? when_format((uint64_t)m.time_ms, text) : "the beginning";
}

void
travel_moment_json(struct buffer *out, const char *name, t4_moment m)
{
    jw_object(out, name);
    jw_number(out, "revision", m.revision);
    jw_number(out, "time_ms", m.time_ms);
    jw_number(out, "checkpoint", m.checkpoint);
    jw_object_end(out);
}

static const char *
period_kind(const t4_period *p)
{
    static const char *const kinds[] = {"other",   "window", "gap",      "checkpoint",
                                        "restore", "mark",   "restoring"};

    return kinds[(uint64_t)p->kind <= T4_PERIOD_RESTORING ? p->kind : 0];
}

static void
period_json(struct buffer *out, const t4_period *p)
{
    jw_object(out, NULL);
    jw_text(out, "kind", period_kind(p));
    travel_moment_json(out, "first", p->first);
    travel_moment_json(out, "last", p->last);
    if (p->kind == T4_PERIOD_MARK) {
        json_bytes_append(out, "text", slice_str(p->text));
        json_bytes_append(out, "user", p->user);
    }
    jw_number(out, "restored", p->restored);
    jw_object_end(out);
}

static void
add_period(struct cells *c, const struct target *t, const char *branch,
           const t4_period *p)
{
    bool is_span = p->kind == T4_PERIOD_WINDOW || p->kind == T4_PERIOD_GAP;
    t4_moment at = is_span ? p->first : p->last;
    char time[WHEN_BYTES];

    cells_add(c, "%s", period_kind(p));
    cells_add(c, "%s", time_of(at, time));
    cells_add(c, "%" PRId64, at.revision);
    if (is_span)
        cells_add(c, "until %s, revision %" PRId64, time_of(p->last, time),
                  p->last.revision);
    else if (p->kind == T4_PERIOD_CHECKPOINT)
        cells_add(c, "--checkpoint=%" PRId64, p->last.checkpoint);
    else if (p->kind == T4_PERIOD_RESTORE)
        cells_add(c, "back to revision %" PRId64 "; to undo: %s", p->restored,
                  target_restore_command(t, branch, "--in-place --to-revision",
                                         p->first.revision));
    else if (p->restored > 0)
        cells_add(c, "back to revision %" PRId64, p->restored);
    else
        cells_add(c, "%s", p->kind == T4_PERIOD_MARK ? p->text : "");
}

static void
print_period(const struct target *t, const char *branch, const t4_period *p)
{
    char first[WHEN_BYTES], last[WHEN_BYTES];
    const char *from = time_of(p->first, first), *to = time_of(p->last, last);

    if (p->kind == T4_PERIOD_WINDOW || p->kind == T4_PERIOD_GAP)
        printf("%-10s  %s to %s, revisions %" PRId64 " to %" PRId64 "\n",
               p->kind == T4_PERIOD_GAP ? "gap" : "window", from, to, p->first.revision,
               p->last.revision);
    else if (p->kind == T4_PERIOD_CHECKPOINT)
        printf("checkpoint  %s, revision %" PRId64 ": --checkpoint=%" PRId64 "\n", to,
               p->last.revision, p->last.checkpoint);
    else if (p->kind == T4_PERIOD_MARK)
        printf("mark        %s, revision %" PRId64 ": %s\n", to, p->last.revision,
               p->text);
    else if (p->kind == T4_PERIOD_RESTORE)
        printf("restore     %s, back to revision %" PRId64 "; to undo: %s\n", to,
               p->restored,
               target_restore_command(t, branch, "--in-place --to-revision",
                                      p->first.revision));
    else if (p->kind == T4_PERIOD_RESTORING && p->restored > 0)
        printf("restoring   since %s, back to revision %" PRId64 "\n", to, p->restored);
    else if (p->kind == T4_PERIOD_RESTORING)
        printf("restoring   since %s\n", to);
}

static void
print_result(const struct invocation *v, const t4_report *r)
{
    const struct restore_flags *f = v->flags;
    char time[WHEN_BYTES];

    if (wants_json(v)) {
        struct buffer out = {0};

        jw_object(&out, NULL);
        travel_moment_json(&out, "at", r->at);
        jw_number(&out, "previous_revision", r->before.revision);
        jw_number(&out, "revision", r->revision);
        travel_scripts_json(&out, r);
        jw_object_end(&out);
        print_json(&out);
        return;
    }
    travel_print_scripts(r);
    printf("%s revision %" PRId64 " (%s)",
           r->missing > 0 ? (f->dry_run ? "Would bring back only a part of"
                                        : "Brought back only a part of")
                          : (f->dry_run ? "Would restore" : "Restored"),
           r->at.revision, time_of(r->at, time));
    if (selects_objects(&f->decode) && moment_flags_given(&f->to) == 0)
        printf(", the last before the deletion%s", r->revision > 0 ? "," : "");
    travel_print_written(r);
}

/* The restore has happened, so a slow or failed count is only left out. */
bool
travel_count_restored(struct travel_link *l, const char *branch, t4_report *r)
{
    struct travel_request q = {.op = TRAVEL_DIFF,
                               .branch = branch,
                               .other = branch,
                               .before.revision = r->before.revision,
                               .at.revision = r->revision,
                               .count_only = true};
    t4_report *counted;

    fflush(stdout);
    l->timeout_ns = COUNT_NS;
    if (travel_send(l, &q, &counted, &(struct error){0}) != T4_OK)
        return false;
    r->created = counted->created;
    r->updated = counted->updated;
    r->deleted = counted->deleted;
    owned_free(counted);
    return true;
}

static bool
is_whole(const struct travel_request *q, const t4_report *r)
{
    return q->op == TRAVEL_RESET || r->whole ||
           (q->op == TRAVEL_RESTORE && !travel_restores_keys(q));
}

/* The longest prefix that all keys of the request's range have. */
static const char *
common_prefix(const struct invocation *v, const struct travel_request *q)
{
    struct t4_slice key = q->key, end = q->range_end;
    char *prefix = pool_alloc(v->pool, key.len + 1);
    size_t n = end.len == 0 ? key.len : 0;

    while (n < key.len && n < end.len && key.data[n] == end.data[n])
        n++;
    if (n < key.len && n + 1 == end.len && key.data[n] + 1 == end.data[n])
        n++;
    return n > 0 ? memcpy(prefix, key.data, n) : prefix;
}

static void
append_etcd_prefix(struct buffer *flags, const struct travel_link *l)
{
    if (l->decoding.etcd_prefix != NULL)
        buffer_printf(flags, " --plugin-option=" FORMATS_DEFAULT ".prefix=%s",
                      shell_word(l->v, l->decoding.etcd_prefix));
}

/* False: others' writes have split the change into more ranges than an undo takes. */
static bool
print_undo_command(FILE *out, const struct travel_link *l, const struct target *t,
                   const char *branch, const t4_report *r)
{
    struct buffer words = {0};
    bool fits = true;

    if (r->n_transactions > 1) {
        buffer_append_text(&words, "undo");
        fits = travel_append_revisions(&words, r);
    } else {
        buffer_printf(&words, "restore --undo=%" PRId64, r->revision);
    }
    append_etcd_prefix(&words, l);
    buffer_append_u8(&words, 0);
    if (fits)
        fprintf(out, "To undo this: %s\n",
                target_command(t, branch, (const char *)words.data));
    buffer_free(&words);
    return fits;
}

/* Unlike an undo, this also removes what controllers have added to a namespace since. */
static void
print_way_back(const struct travel_link *l, const struct target *t,
               const struct travel_request *q, const char *branch, const t4_report *r)
{
    const struct decode_flags *f = &((const struct restore_flags *)l->v->flags)->decode;
    const char *prefix = common_prefix(l->v, q);
    struct buffer flags = {0};

    buffer_append_text(&flags, "--in-place");
    if (f->object != NULL)
        buffer_printf(&flags, " --object=%s", shell_word(l->v, f->object));
    if (f->name_space != NULL)
        buffer_printf(&flags, " --namespace=%s", shell_word(l->v, f->name_space));
    if (prefix[0] != '\0')
        buffer_printf(&flags, " --prefix=%s", shell_word(l->v, prefix));
    append_etcd_prefix(&flags, l);
    buffer_append(&flags, " --to", sizeof " --to");
    printf(
        "To undo this and later changes to these objects: %s\n",
        target_restore_command(t, branch, (const char *)flags.data, r->target_revision));
    buffer_free(&flags);
}

void
travel_print_undo(struct travel_link *l, const struct travel_request *q,
                  const char *branch, const t4_report *r)
{
    struct target t = travel_target(l);
    /* An undo keeps today's users. */
    bool can_undo = !q->with_users;
    /* Scripts read the last line of a merge's output. */
    FILE *out = q->op == TRAVEL_MERGE ? stderr : stdout;

    fflush(stdout);
    fprintf(out, "Database: %s\n", target_name(&t, branch));
    if (q->op == TRAVEL_RESTORE && r->n_transactions > 1 && travel_names_objects(q) &&
        (q->object.len == 0 || r->dependents == 0))
        print_way_back(l, &t, q, branch, r);
    else if (can_undo)
        can_undo = print_undo_command(out, l, &t, branch, r);
    if (is_whole(q, r))
        fprintf(out, "To undo this%s: %s\n", can_undo ? " and all later changes" : "",
                target_restore_command(&t, branch,
                                       q->with_users
                                           ? "--in-place --with-users --to-revision"
                                           : "--in-place --to-revision",
                                       r->before.revision));
    else if (!can_undo)
        fprintf(out,
                "To undo this, restore the same keys with --to-revision=%" PRId64
                " --if-revision=%" PRId64 "\n",
                (r->n_transactions > 1 ? r->transactions[0]->revision : r->revision) - 1,
                r->revision);
}

/* --- the three forms ---------------------------------------------------------------- */

static int
list(struct invocation *v, const char *branch)
{
    struct buffer out = {0};
    struct travel_link link = {.v = v};
    t4_report *r = NULL;
    int status = travel_connect(&link);

    if (status == EXIT_OK)
        status = travel_ask_over(
            &link, &(struct travel_request){.op = TRAVEL_WINDOW, .branch = branch}, &r);
    if (status == EXIT_OK && wants_json(v)) {
        jw_array(&out, NULL);
        for (size_t i = 0; i < r->n_periods; i++)
            period_json(&out, r->periods[i]);
        jw_array_end(&out);
        print_json(&out);
    } else if (status == EXIT_OK) {
        struct target t = travel_target(&link);
        struct cells table = {0};

        for (size_t i = 0; i < r->n_periods; i++) {
            if (for_people())
                add_period(&table, &t, branch, r->periods[i]);
            else
                print_period(&t, branch, r->periods[i]);
        }
        if (for_people())
            cells_print_columns(
                &table, (const char *[]){"KIND", "TIME", "REVISION", "DETAILS", NULL});
    }
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

/* Also true if that cannot be found out. */
static bool
had_keys(struct travel_link *l, const struct travel_request *q, int64_t revision)
{
    struct travel_request read = {.op = TRAVEL_READ,
                                  .branch = q->branch,
                                  .at.revision = revision,
                                  .key = q->n_keys > 0 ? q->keys[0] : q->key,
                                  .range_end = q->range_end,
                                  .object = q->object,
                                  .name_space = q->name_space,
                                  .limit = 1,
                                  .keys_only = true};
    t4_report *r = NULL;
    bool had = q->n_keys > 1 || travel_send(l, &read, &r, &(struct error){0}) != T4_OK ||
               r->n_kvs > 0;

    owned_free(r);
    return had;
}

static void
explain_no_change(struct travel_link *l, const struct travel_request *q,
                  const t4_report *r)
{
    const struct restore_flags *f = l->v->flags;
    FILE *out = wants_json(l->v) ? stderr : stdout;
    struct target t = travel_target(l);

    fprintf(out, "Nothing to %s in %s: ", q->op == TRAVEL_UNDO ? "undo" : "restore",
            target_name(&t, q->branch));
    if (r->missing > 0)
        fputs("the warnings say what cannot come back\n", out);
    else if (r->skipped > 0)
        fputs("the keys that differ cannot have their leases\n", out);
    else if (travel_names_objects(q) && q->op == TRAVEL_RESTORE &&
             !had_keys(l, q, r->at.revision))
        fprintf(out, "nothing matched the selection at revision %" PRId64 "\n",
                r->at.revision);
    else if ((f->prefix != NULL || f->keys.n > 0) && q->op == TRAVEL_RESTORE &&
             !had_keys(l, q, r->at.revision))
        fprintf(out, "nothing matched --%s=%s at revision %" PRId64 "\n",
                f->prefix != NULL ? "prefix" : "only",
                shell_word(l->v, f->prefix != NULL ? f->prefix : f->keys.text[0]),
                r->at.revision);
    else if (q->deleted_only ||
             (q->op == TRAVEL_RESTORE && moment_flags_given(&f->to) == 0))
        fprintf(out, "no key of revision %" PRId64 " is missing\n", r->at.revision);
    else
        fprintf(out, "the keys are already as they were at revision %" PRId64 "\n",
                r->at.revision);
}

static int
refuse_conflicts(const struct invocation *v, const struct travel_request *q)
{
    bool is_undo = q->op == TRAVEL_UNDO;
    int64_t since = is_undo ? q->at.revision : q->if_revision;
    struct error error = {0};

    fflush(stdout);
    error_set(&error, T4_E_PRECONDITION,
              "some keys changed after revision %" PRId64 ", so nothing was %s", since,
              is_undo ? "undone" : "restored");
    error_hint(
        &error, "t4 log --since=%" PRId64 " shows who changed them%s", since,
        is_undo
            ? "; to leave them alone, add --deleted-only, or name other keys "
              "with --prefix or --only; t4 undo shows the fields, and has --on-conflict"
            : "");
    return complain(v, &error, EXIT_FAILED);
}

/* A list of objects never shows stored bytes, which may be secret. */
static void
print_objects(const struct travel_link *l, const struct travel_request *q, t4_report *r)
{
    t4_report rest;

    travel_print_kinds(l, q, r);
    rest = *r;
    if (l->decoding.decoder == NULL) {
        rest.n_changes = 0;
        rest.more = r->conflicting > (int64_t)r->n_conflicts;
    }
    if (r->n_tallies > 0 && rest.n_changes + rest.n_conflicts > 0)
        putchar('\n');
    travel_print_changes(&rest, false, &l->decoding.own);
}

static int
print_in_place(struct travel_link *l, const struct travel_request *q, t4_report *r)
{
    const struct restore_flags *f = l->v->flags;
    bool has_changes = q->dry_run || !is_whole(q, r), json = wants_json(l->v);

    if (travel_names_objects(q) && !json)
        print_objects(l, q, r);
    else if (has_changes)
        travel_print_changes(r, json, l->decoding.decoder);
    if (!json)
        travel_print_warnings(l, r);
    if (r->unresolved > 0)
        return refuse_conflicts(l->v, q);
    if (!is_whole(q, r) && r->count == 0) {
        explain_no_change(l, q, r);
    } else if (json) {
        if (!has_changes)
            print_result(l->v, r);
    } else {
        if (q->op == TRAVEL_UNDO)
            travel_print_undone(q, r);
        else
            print_result(l->v, r);
        if (!has_changes && travel_count_restored(l, q->branch, r))
            travel_print_changes(r, false, NULL);
        if (r->revision > 0)
            travel_print_undo(l, q, q->branch, r);
    }
    return r->missing > 0 && !q->dry_run && !f->no_dependents ? EXIT_FAILED : EXIT_OK;
}

static int
in_place(struct invocation *v, struct travel_request *q)
{
    const struct restore_flags *f = v->flags;
    struct travel_link link = {.v = v};
    t4_report *r = NULL;
    struct decode_flags decode = f->decode;
    int status;

    decode.decode |= flag_given(v, "print");
    status = travel_decode(&link, &decode, q);
    if (travel_names_objects(q))
        q->max_bytes = TRAVEL_PAGE_MAX;
    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK)
        status = travel_ask_change(&link, &f->change, q, &r);
    if (r != NULL)
        status = print_in_place(&link, q, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

/* In a dry run, `url` may be NULL. */
static t4_status
copy_to_url(struct travel_link *l, const struct travel_request *q, const char *url,
            t4_report *r, struct error *error)
{
    const struct restore_flags *f = l->v->flags;
    struct object_options options = backends_object_options(&l->options.backends);
    struct object_store *target = NULL;
    t4_status status = url == NULL || (q->dry_run && given_place_is_new(url))
                           ? T4_OK
                           : object_open(url, &options, &target, error);

    l->context.needs_no_lock = true;
    if (status == T4_OK)
        status = travel_copy(&l->context, q, target, f->keep_revisions, f->above_revision,
                             r, error);
    travel_warn_of_clock(l, r);
    object_close(target);
    return status;
}

/* Fills only the built-in store.  The first start does the rest, as after a lost disk. */
static t4_status
copy_to_directory(struct travel_link *l, const struct travel_request *q, const char *path,
                  t4_report *r, struct error *error)
{
    struct env *env = l->context.env;
    struct node_directory_view existing;
    struct buffer url = {0};
    t4_status status = node_directory_look(env, path, &existing, error);

    if (status == T4_OK) {
        error_set(error, T4_E_EXISTS, "the directory %s already holds a database", path);
        return error_hint(
            error, "name a new directory, or use --in-place to change that database");
    }
    if (status == T4_E_NOTFOUND)
        status = q->dry_run ? T4_OK : env->mkdir(env->state, path, error);
    if (status == T4_OK)
        status = built_in_store_url(path, &url, error);
    if (status == T4_OK)
        status = copy_to_url(
            l, q, q->dry_run && given_place_is_new(path) ? NULL : (const char *)url.data,
            r, error);
    buffer_free(&url);
    return status;
}

static int
copy(struct invocation *v, const struct travel_request *q, const char *directory)
{
    const struct restore_flags *f = v->flags;
    struct travel_link link = {.v = v, .needs_store = true, .other_store = f->into};
    struct error error = {0};
    t4_report *r = travel_report_new();
    int status = travel_connect(&link);

    if (status == EXIT_OK) {
        const char *from = object_url(link.backends.store),
                   *into = directory == NULL
                               ? given_copy_url(v, &link.options, from, f->into)
                               : NULL;
        t4_status copied;

        if (directory != NULL)
            warn_of_clear_copy(v, from, NULL);
        umask(077);
        progress_begin(v->name, "repeat the command to finish the restore", NULL);
        progress_show("copying");
        copied = directory != NULL ? copy_to_directory(&link, q, directory, r, &error)
                                   : copy_to_url(&link, q, into, r, &error);
        progress_end();
        status = copied == T4_OK ? EXIT_OK : travel_complain(v, &error);
    }
    if (status == EXIT_OK)
        print_result(v, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

/* --- choosing one ------------------------------------------------------------------- */

static int
read_moment(const struct invocation *v, struct travel_request *q)
{
    const struct restore_flags *f = v->flags;
    struct error error = {0};
    char time[WHEN_BYTES];

    if (travel_read_moment(&f->to, q, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (q->at.time_ms > 0 && !wants_json(v) && !flag_given(v, "print")) {
        printf("Target time: %s\n", time_of(q->at, time));
        fflush(stdout);
    }
    return EXIT_OK;
}

static bool
is_partial(const struct restore_flags *f)
{
    return f->prefix != NULL || f->keys.n > 0 || f->deleted_only ||
           selects_objects(&f->decode);
}

/* These return what is wrong with the combination of flags, or NULL. */

static const char *
conflict_of_keys(const struct restore_flags *f, int copies)
{
    if (selects_objects(&f->decode) && (copies > 0 || f->with_users || f->keys.n > 0))
        return "--object and --namespace restore only objects, and only with --in-place";
    if (f->decode.decode && copies > 0)
        return "--decode shows changes, and a copy makes none";
    if (f->prefix != NULL && f->prefix[0] == '\0')
        return "--prefix is empty; to restore all keys, leave it out";
    if (f->prefix != NULL && (copies > 0 || f->with_users))
        return "--prefix restores only keys, and only with --in-place";
    if (f->keys.n > 0 && (copies > 0 || f->with_users || f->prefix != NULL))
        return "--only restores only the named keys, and only with --in-place";
    if (f->deleted_only && (copies > 0 || f->with_users))
        return "--deleted-only restores only keys, and only with --in-place";
    if (f->keep_scripts && is_partial(f))
        return "--keep-scripts is for the whole database; restoring keys changes no "
               "script";
    return f->if_revision > 0 && !is_partial(f) ? "--if-revision needs --prefix or --only"
                                                : NULL;
}

static const char *
conflict(const struct restore_flags *f, bool is_list, bool has_directory, bool only_looks)
{
    int moments = moment_flags_given(&f->to);
    int copies = has_directory + (f->into != NULL), targets = copies + f->in_place;
    bool has_options = f->with_users || f->keep_scripts || f->keep_revisions ||
                       f->above_revision > 0 || f->if_revision > 0;
    const char *wrong = conflict_of_keys(f, copies);

    if (is_list && (moments + targets > 0 || f->undo > 0))
        return "list takes no moment and no target";
    if (is_list)
        return has_options || is_partial(f) || f->dry_run || f->decode.decode
                   ? "list takes only a source and --json"
                   : NULL;
    if (f->undo > 0)
        return moments + copies > 0 || has_options
                   ? "--undo reverses one change in place; it goes only with --prefix, "
                     "--only, --object, --namespace, --deleted-only and --dry-run"
                   : wrong;
    if (moments > 1 || (moments + copies == 0 && !selects_objects(&f->decode)))
        return "name one moment with --to=MOMENT, or one change with --undo=REVISION; t4 "
               "log "
               "lists the changes";
    if (wrong != NULL)
        return wrong;
    if (targets == 0 && !only_looks && is_partial(f))
        return "this would change the live database: add --in-place, or --dry-run to "
               "look first";
    if (targets > 1 || (targets == 0 && !only_looks))
        return "name one target: --in-place, --data-dir=NEW or --into=URL";
    if (f->keep_revisions && copies == 0)
        return "--keep-revisions needs --data-dir=NEW or --into=URL";
    if (f->above_revision > 0 && (copies == 0 || f->keep_revisions))
        return "--above-revision needs --data-dir=NEW or --into=URL, and excludes "
               "--keep-revisions";
    return f->into != NULL && !backends_is_url(f->into)
               ? "--into needs a URL; for a directory, use --data-dir"
               : NULL;
}

static int
restore(struct invocation *v)
{
    const struct restore_flags *f = v->flags;
    struct travel_request q = {.op = f->undo > 0 ? TRAVEL_UNDO : TRAVEL_RESTORE,
                               .branch = f->branch,
                               .at.revision = f->undo,
                               .dry_run = f->dry_run,
                               .deleted_only = f->deleted_only,
                               .change.no_dependents = f->no_dependents,
                               .with_users = f->with_users,
                               .keep_scripts = f->keep_scripts,
                               .if_revision = f->if_revision,
                               .keys = travel_key_list(v, f->keys),
                               .n_keys = f->keys.n};
    bool is_list = v->n > 0 && strcmp(v->word[0], "list") == 0;
    bool has_two_directories = count_setting(v, "data-dir") > 1;
    /* --data-dir is the target, unless the other flags have one. */
    const char *directory = is_list || f->in_place || f->undo > 0 || f->into != NULL
                                ? NULL
                                : take_setting(v, "data-dir");
    bool prints = flag_given(v, "print");
    const char *wrong = conflict(f, is_list, directory != NULL, f->dry_run || prints);
    int status;

    if ((prints || f->change.accept.n > 0 || f->change.one_revision) && !is_partial(f) &&
        f->undo == 0)
        wrong = "--print, --accept and --one-revision need --object, --namespace, "
                "--prefix, --only or --undo";
    if (has_two_directories)
        wrong = "--data-dir is given twice; name the source with --from";
    /* `t4 restore checkpoint` is the Go implementation's name for this command. */
    if (v->n > 0 && !is_list && strcmp(v->word[0], "checkpoint") != 0)
        wrong = "the only subcommand is list; for a snapshot file, use t4 run "
                "--from-snapshot=FILE";
    if (wrong != NULL)
        return misused(v, "t4 help restore shows the forms", "%s", wrong);
    status =
        f->branch != NULL ? named_branch_check_arguments(v, f->branch, NULL) : EXIT_OK;
    if (status == EXIT_OK)
        status = set_source(v, f->from);
    if (status == EXIT_OK && f->undo == 0)
        status = read_moment(v, &q);
    if (status != EXIT_OK)
        return status;
    if (is_list)
        return list(v, f->branch);
    travel_set_prefix(v, &q, f->prefix);
    if (q.op == TRAVEL_RESTORE && f->deleted_only && !travel_names_keys(&q) &&
        !selects_objects(&f->decode))
        travel_set_prefix(v, &q, "");
    return directory != NULL || f->into != NULL ? copy(v, &q, directory)
                                                : in_place(v, &q);
}

static const struct flag restore_flags[] = {
    FLAG(restore_flags, undo, "undo", NUMBER, "REVISION",
         "reverse the change with this revision in t4 log, unless its keys have changed "
         "since",
         .valid = "2 to 9223372036854775807"),
    FLAG(restore_flags, to.any, "to", TEXT, "MOMENT", "go back to " MOMENT_HELP),
    FLAG(restore_flags, to.time, "to-time", TEXT, "TIME",
         "14:03, \"yesterday 14:03\", \"10m ago\" or RFC 3339"),
    FLAG(restore_flags, to.revision, "to-revision", NUMBER, "N",
         "go back to this revision", .valid = "1 to 9223372036854775807"),
    FLAG(restore_flags, to.checkpoint, "checkpoint", TEXT, "K",
         "go back to this checkpoint, which t4 restore list shows"),
    SWITCH(restore_flags, in_place, "in-place",
           "change the live database instead of making a copy"),
    SHOWN_SETTING(
        "data-dir", "DIR",
        "write a new data directory; with list, --in-place, --undo or --into, this is "
        "the source"),
    FLAG(restore_flags, into, "into", TEXT, "URL",
         "write to an empty prefix of an object store"),
    UNSEALED_FLAG,
    FLAG(restore_flags, from, "from", PATH, "DIR|URL",
         "the source: a data directory or an object store"),
    SHOWN_SETTING("object-store", "URL", "same as --from=URL"),
    FLAG(restore_flags, prefix, "prefix", TEXT, "PREFIX", "restore only these keys"),
    FLAG(restore_flags, keys, "only", LIST, "KEY",
         "restore only this key; may be repeated"),
    SELECT_FLAGS(restore_flags, decode),
    SWITCH(restore_flags, no_dependents, "no-dependents",
           "list the objects that were deleted along with the selected ones, but do not "
           "restore them",
           .only_with = "object namespace", .not_with = "undo"),
    CHANGE_FLAGS(restore_flags, change),
    SWITCH(restore_flags, deleted_only, "deleted-only",
           "only bring back keys that are missing now, and leave all others alone"),
    FLAG(restore_flags, branch, "on-branch", NAME, "NAME",
         "restore this branch; if it has a server of its own, stop that server first"),
    FLAG(restore_flags, if_revision, "if-revision", NUMBER, "N",
         "stop without writing if the restore would overwrite a change made after this "
         "revision",
         .valid = "1 to 9223372036854775807"),
    SWITCH(restore_flags, with_users, "with-users", "also restore users and roles"),
    SWITCH(restore_flags, keep_scripts, "keep-scripts",
           "keep the current Lua modules and triggers instead of restoring them"),
    SWITCH(restore_flags, keep_revisions, "keep-revisions",
           "continue a new database at the restored revision, instead of far above it"),
    FLAG(restore_flags, above_revision, "above-revision", NUMBER, "REVISION",
         "make a new database's revisions higher than this one, which clients may have "
         "seen",
         .valid = "1 to 1000000000000000000"),
    SWITCH(restore_flags, dry_run, "dry-run", "only show what would change"),
    DECODE_FLAGS(restore_flags, decode, "name the objects, and show changes by field"),
    SWITCH(restore_flags, json, "json", "print JSON"),
    FLAGS_END,
};

const struct command restore_command = {
    .name = "restore",
    .what = "undo a change from t4 log (--undo=REVISION), or go back in time",
    .usage = "--undo=REVISION [--prefix=PREFIX] [--deleted-only]\n"
             "--to=MOMENT --in-place [--prefix=PREFIX] [--deleted-only]\n"
             "[--to=MOMENT] --in-place [--object=KIND[/NAME]] [--namespace=NAME]\n"
             "[--to=MOMENT] --print=FORM [--object=KIND[/NAME]] [--namespace=NAME]\n"
             "[--to=MOMENT] --from=DIR|URL --data-dir=NEW|--into=URL\n"
             "list [--from=DIR|URL]",
    .text =
        "To get deleted keys back, find the revision of the deletion with t4 log, and\n"
        "give it to --undo. --to-time, --to-revision or --checkpoint may replace --to.\n"
        "Without a moment, --object and --namespace bring back what was deleted last.\n"
        "Without --from, the command asks the running server.\n",
    .flags = restore_flags,
    .flags_bytes = sizeof(struct restore_flags),
    .takes = TAKES_SETTINGS | TAKES_CLIENT_FLAGS | OPENS_DATABASE,
    .most = 1,
    .run = restore,
};
