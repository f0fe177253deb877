/*
 * apply_command.c - t4 apply: makes the keys under a prefix match a file or a folder.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <inttypes.h>
#include <sys/stat.h>

#include "base/encode.h"
#include "base/json_writer.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/key_folder.h"
#include "cli/quoted.h"
#include "cli/travel_ask.h"
#include "server/run.h"
#include "server/values.h"
#include "tools/script/diff.h"

#define EXIT_DIFFERENT 3 /* a job must be able to tell drift from a failure */
#define QUOTED_BYTES_MAX 1024u

struct apply_flags {
    const char *prefix;
    int64_t if_revision, limit;
    bool prune, dry_run, exit_code, keys_only, json;
    struct text_list accept;
};

/* --- input -------------------------------------------------------------------------- */

static t4_status
read_input(const struct invocation *v, struct keyfile *k, struct error *error)
{
    const char *path = v->word[0];
    struct stat st;
    t4_status status;
    FILE *in;

    if (strcmp(path, "-") == 0)
        return keyfile_read(k, stdin, "the standard input", KEYFILE_EITHER, error);
    if (key_path_check(path, error) != T4_OK)
        return error->status;
    if (stat(path, &st) == 0 && S_ISDIR(st.st_mode))
        return key_folder_read(v, path, k, error);
    if ((in = fopen(path, "re")) == NULL)
        return error_file(error, FILE_OP_OPEN, errno, "open", path);
    status = keyfile_read(k, in, path,
                          name_matches("*.json", path)         ? KEYFILE_JSON
                          : name_matches("*.yaml *.yml", path) ? KEYFILE_YAML
                                                               : KEYFILE_EITHER,
                          error);
    fclose(in);
    return status;
}

static void
warn_of_whole_keys(const struct invocation *v, const struct keyfile *k)
{
    const struct keyfile_pair *pair;

    EACH (pair, k->pairs)
        if (slice_has_prefix(pair->name, k->prefix)) {
            command_warn(v, "the name %s begins with the prefix, so its key has it twice",
                         excerpt_of(pair->name).text);
            return;
        }
}

/* --- output ------------------------------------------------------------------------- */

/* Can a terminal show it as it is? */
static bool
is_plain(struct t4_slice text, bool has_lines)
{
    for (size_t i = 0, n; i < text.len; i += n) {
        const uint8_t *p = text.data + i;

        if ((n = utf8_length(p, text.len - i)) == 0)
            return false;
        if (utf8_is_control(p) &&
            !(has_lines && (*p == '\n' || *p == '\t' ||
                            (*p == '\r' && i + 1 < text.len && p[1] == '\n'))))
            return false;
    }
    return true;
}

/* Quotes show what would be invisible: spaces at the ends, line ends and byte-order marks. */
static void
print_line(const char *lead, struct t4_slice text)
{
    struct buffer quoted = {};

    quoted_write(&quoted, text);
    if (text.len == 0 || quoted.len != text.len + 2 || text.data[0] == ' ' ||
        text.data[text.len - 1] == ' ')
        text = buffer_slice(&quoted);
    printf("%s%.*s\n", lead, SLICE_ARGS(text));
    buffer_free(&quoted);
}

static void
print_value(const char *lead, const t4_kv *kv)
{
    if (kv == NULL)
        return;
    if (kv->value.len <= QUOTED_BYTES_MAX || is_plain(kv->value, false))
        print_line(lead, kv->value);
    else
        printf("%s(%zu bytes)\n", lead, kv->value.len);
}

static bool
has_several_lines(struct t4_slice text)
{
    return text.len > 1 && memchr(text.data, '\n', text.len - 1) != NULL;
}

static void
print_change(const t4_difference *d, bool with_values)
{
    struct t4_slice before = d->before != NULL ? d->before->value : slice_str("");
    struct t4_slice after = d->after != NULL ? d->after->value : slice_str("");

    print_line(d->before == NULL  ? "created "
               : d->after == NULL ? "deleted "
                                  : "updated ",
               d->key);
    if (d->before != NULL && d->after != NULL && d->before->lease != d->after->lease)
        puts("  its lease changes, or is removed");
    if (!with_values ||
        (d->before != NULL && d->after != NULL && slice_equal(before, after)))
        return;
    if ((has_several_lines(before) || has_several_lines(after)) &&
        is_plain(before, true) && is_plain(after, true)) {
        diff_print_hunks(stdout, before, after);
    } else {
        print_value("- ", d->before);
        print_value("+ ", d->after);
    }
}

static void
print_text(struct travel_link *l, const struct travel_request *q, const t4_report *r)
{
    for (size_t i = 0; i < r->n_changes; i++)
        print_change(r->changes[i], !q->keys_only);
    for (size_t i = 0; i < r->n_conflicts; i++)
        print_line("conflict ", r->conflicts[i]->key);
    if (r->more)
        puts("Not all keys are listed; raise --limit to see more");
    travel_print_warnings(l, r);
    if (r->unresolved > 0)
        return;
    if (r->count == 0)
        printf("Nothing to change at revision %" PRId64,
               r->revision > 0 ? r->revision : r->target_revision);
    else
        printf("%" PRId64 " created, %" PRId64 " updated, %" PRId64 " deleted",
               r->created, r->updated, r->deleted);
    /* A plan without differences must also stop a job from overwriting a later change. */
    if (q->dry_run) {
        printf("\nNothing was written. To write only this, add --if-revision=%" PRId64
               "\n",
               r->target_revision);
    } else if (r->count == 0) {
        putchar('\n');
    } else {
        struct target t = travel_target(l);

        travel_print_written(r);
        printf("To undo this: %s\n",
               target_command(&t, NULL,
                              pool_printf(l->v->pool, "undo %" PRId64, r->revision)));
    }
}

static void
add_changes(struct buffer *out, const char *name, const t4_difference **list, size_t n,
            bool with_values)
{
    jw_array(out, name);
    for (size_t i = 0; i < n; i++) {
        const t4_difference *d = list[i];

        jw_object(out, NULL);
        json_bytes_append(out, "key", d->key);
        jw_text(out, "type",
                d->before == NULL  ? "created"
                : d->after == NULL ? "deleted"
                                   : "updated");
        if (with_values && d->before != NULL)
            json_bytes_append(out, "before", d->before->value);
        if (with_values && d->after != NULL)
            json_bytes_append(out, "after", d->after->value);
        jw_object_end(out);
    }
    jw_array_end(out);
}

static void
print_object(const struct travel_request *q, const t4_report *r)
{
    struct buffer out = {};

    jw_object(&out, NULL);
    jw_number(&out, "revision", r->revision);
    jw_number(&out, "target_revision", r->target_revision);
    jw_number(&out, "created", r->created);
    jw_number(&out, "updated", r->updated);
    jw_number(&out, "deleted", r->deleted);
    jw_number(&out, "conflicting", r->conflicting);
    jw_bool(&out, "more", r->more);
    add_changes(&out, "changes", r->changes, r->n_changes, !q->keys_only);
    add_changes(&out, "conflicts", r->conflicts, r->n_conflicts, !q->keys_only);
    travel_objects_json(&out, r);
    jw_object_end(&out);
    print_json(&out);
}

static int
print_outcome(struct travel_link *l, const struct travel_request *q, const t4_report *r)
{
    const struct apply_flags *f = l->v->flags;
    struct error error = {};

    if (wants_json(l->v))
        print_object(q, r);
    else
        print_text(l, q, r);
    if (r->unresolved == 0)
        return f->exit_code && q->dry_run && r->count > 0 ? EXIT_DIFFERENT : EXIT_OK;
    fflush(stdout);
    error_set(&error, T4_E_PRECONDITION,
              "%" PRId64 " of the keys to be written changed after revision %" PRId64
              ", so nothing was written",
              r->unresolved, q->if_revision);
    error_hint(&error, "review the changes again with --dry-run, without --if-revision");
    return complain(l->v, &error, EXIT_FAILED);
}

/* --- the command -------------------------------------------------------------------- */

static int
send_content(struct invocation *v, struct t4_slice content)
{
    const struct apply_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_APPLY,
                               .content = content,
                               .prune = f->prune,
                               .dry_run = f->dry_run,
                               .if_revision = f->if_revision,
                               .keys_only = f->keys_only || !f->dry_run,
                               .limit = f->limit,
                               .max_bytes = TRAVEL_PAGE_MAX};
    struct travel_link link = {.v = v};
    t4_report *r = NULL;
    int status = travel_connect_server(&link);

    travel_set_prefix(v, &q, f->prefix);
    if (status == EXIT_OK)
        status = travel_ask_accepting(&link, f->accept, &q, &r);
    if (status == EXIT_OK)
        status = print_outcome(&link, &q, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

static int
run_apply(struct invocation *v)
{
    const struct apply_flags *f = v->flags;
    struct buffer content = {};
    struct error error = {};
    struct keyfile *k;
    int status;

    if (f->prefix == NULL)
        return misused(v, "say where the keys belong, as in --prefix=/app/",
                       "--prefix is missing");
    /* A job that only meant to check must not write. */
    if (f->exit_code && !f->dry_run)
        return misused(v, "add --dry-run", "--exit-code is only for a dry run");
    if (keyfile_new(slice_str(f->prefix), &k, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (read_input(v, k, &error) != T4_OK) {
        keyfile_free(k);
        return complain(v, &error, EXIT_FAILED);
    }
    warn_of_whole_keys(v, k);
    keyfile_encode(&content, k);
    keyfile_free(k);
    status = send_content(v, buffer_slice(&content));
    buffer_free(&content);
    return status;
}

static const struct flag apply_flags[] = {
    FLAG(apply_flags, prefix, "prefix", NAME, "PREFIX",
         "where the keys belong, such as /app/; it precedes each name in PATH"),
    SWITCH(
        apply_flags, prune, "prune",
        "delete the other keys under the prefix, unless a lease or a trigger owns them"),
    SWITCH(apply_flags, dry_run, "dry-run",
           "show the differences, run the triggers, and write nothing"),
    SWITCH(apply_flags, exit_code, "exit-code",
           "with --dry-run: exit with 3 if there are differences"),
    SWITCH(apply_flags, keys_only, "keys-only",
           "leave the values out of a dry run's output", .only_with = "dry-run"),
    FLAG(apply_flags, if_revision, "if-revision", NUMBER, "N",
         "write nothing if a change after this revision would be overwritten",
         .valid = "1 to 9223372036854775807"),
    FLAG(apply_flags, limit, "limit", NUMBER, "N", "list at most N keys; 0: all",
         .default_text = "1000"),
    FLAG(apply_flags, accept, "accept", LIST, "DANGER",
         "go ahead despite this danger, such as leased-key; may be repeated"),
    SWITCH(apply_flags, json, "json",
           "print the changes and the totals as one JSON object"),
    FLAGS_END,
};

const struct command apply_command = {
    .name = "apply",
    .what = "make the keys under a prefix match a file or a folder",
    .usage = "--prefix=PREFIX [--FLAG=VALUE]... PATH",
    .text = "PATH is a YAML or JSON file, a folder with one file for each key, or - for\n"
            "standard input. Only the differences are written, in one revision.\n",
    .flags = apply_flags,
    .flags_bytes = sizeof(struct apply_flags),
    .takes = TAKES_CLIENT_FLAGS | HAS_OWN_FORMS,
    .least = 1,
    .most = 1,
    .run = run_apply,
};
