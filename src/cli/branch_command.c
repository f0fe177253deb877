/*
 * branch_command.c - t4 branch.  compare_command.c has diff and merge.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <unistd.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "base/parse.h"
#include "base/report.h"
#include "cli/commands.h"
#include "cli/named_branch.h"
#include "cli/outside_branch.h"
#include "cli/password.h"
#include "cli/travel_ask.h"
#include "cli/words.h"
#include "data/branch/branch.h"
#include "server/run.h"

#define STATE_BYTES 300

struct branch_flags {
    const char *id, *password_file, *new_expiry, *into;
    struct moment_flags at;
    int64_t expires_ns, leases;
    struct text_list listen, certificate_names;
    bool print_endpoint;
    bool json, reset_users, with_users, keep_scripts, force, abort, keep_branches;
};

/* --- output ------------------------------------------------------------------------- */

static void
print_report(struct report *r)
{
    report_end(r);
    fwrite(r->json.data, 1, r->json.len, stdout);
    report_free(r);
}

static void
report_list(struct report *r, const char *key, const struct t4_slice *item, size_t n)
{
    struct buffer json = {0};

    jw_array(&json, NULL);
    for (size_t i = 0; i < n; i++)
        jw_string(&json, NULL, item[i]);
    jw_array_end(&json);
    if (n > 0)
        report_json(r, key, buffer_slice(&json));
    buffer_free(&json);
}

/* As --endpoints takes them. */
static void
print_endpoints(const t4_branch *b)
{
    const struct travel_branch *t = travel_branch_of(b);

    for (size_t i = 0; i < t->n_endpoints; i++)
        printf("%s%.*s", i > 0 ? "," : "", SLICE_ARGS(t->endpoints[i]));
    putchar('\n');
}

static void
print_branch_json(const t4_branch *b, int64_t inherited_leases)
{
    const struct travel_branch *t = travel_branch_of(b);
    struct report r = {0};

    report_text(&r, "name", NULL, b->name);
    report_text(&r, "parent", NULL, b->parent);
    report_hex(&r, "id", NULL, b->id);
    report_text(&r, "state", NULL, b->state);
    report_text(&r, "server", NULL, b->server);
    report_i64(&r, "fork_revision", NULL, b->fork_revision);
    report_i64(&r, "created_ms", NULL, b->created_ms);
    report_i64(&r, "expires_ms", NULL, b->expires_ms);
    if (b->checkpoint[0] != '\0')
        report_text(&r, "checkpoint", NULL, b->checkpoint);
    if (inherited_leases > 0)
        report_i64(&r, "inherited_leases", NULL, inherited_leases);
    report_list(&r, "endpoints", t->endpoints, t->n_endpoints);
    report_list(&r, "certificate_names", t->certificate_names, t->n_certificate_names);
    print_report(&r);
}

static const char *
time_or_dash(int64_t ms, char text[WHEN_BYTES])
{
    return ms != 0 ? when_format((uint64_t)ms, text) : "-";
}

static void
widen(int *width, const char *text)
{
    if ((int)strlen(text) > *width)
        *width = (int)strlen(text);
}

static const char *
state_text(const t4_branch *b, char text[STATE_BYTES])
{
    bool has_server = b->server[0] != '\0' && strcmp(b->state, "awake") != 0;

    snprintf(text, STATE_BYTES, "%s%s%s", b->state, has_server ? " by " : "",
             has_server ? b->server : "");
    return text;
}

static void
print_table(const t4_report *r)
{
    char created[WHEN_BYTES], expires[WHEN_BYTES], state[STATE_BYTES];
    int width[] = {strlen("NAME"), strlen("CREATED"), strlen("EXPIRES"), strlen("STATE")};
    bool has_endpoints = false;

    for (size_t i = 0; i < r->n_branches; i++) {
        widen(&width[0], r->branches[i]->name);
        widen(&width[1], time_or_dash(r->branches[i]->created_ms, created));
        widen(&width[2], time_or_dash(r->branches[i]->expires_ms, expires));
        widen(&width[3], state_text(r->branches[i], state));
        has_endpoints |= travel_branch_of(r->branches[i])->n_endpoints > 0;
    }
    printf("%-*s  FORK REVISION  %-*s  %-*s  %-*s%s\n", width[0], "NAME", width[1],
           "CREATED", width[2], "EXPIRES", has_endpoints ? width[3] + 2 : 0, "STATE",
           has_endpoints ? "ENDPOINT" : "");
    for (size_t i = 0; i < r->n_branches; i++) {
        const t4_branch *b = r->branches[i];
        char revision[24] = "-";

        if (b->fork_revision != 0)
            snprintf(revision, sizeof revision, "%" PRId64, b->fork_revision);
        printf("%-*s  %-13s  %-*s  %-*s  %-*s", width[0], b->name, revision, width[1],
               time_or_dash(b->created_ms, created), width[2],
               time_or_dash(b->expires_ms, expires),
               travel_branch_of(b)->n_endpoints > 0 ? width[3] + 2 : 0,
               state_text(b, state));
        print_endpoints(b);
    }
}

static bool
is_remote_socket(struct t4_slice url)
{
    const char *text = (const char *)url.data, *path = strstr(text, "://");

    return strncmp(text, "unix", 4) == 0 && path != NULL && access(path + 3, F_OK) != 0;
}

static void
explain_access(const struct travel_link *link, const t4_branch *b,
               const struct object_store *into)
{
    const struct travel_branch *t = travel_branch_of(b);

    if (into != NULL) {
        printf("to serve it, start t4 run with --object-store=%s\n",
               shell_word(link->v, object_url(into)));
    } else if (t->n_endpoints > 0) {
        printf("endpoint: ");
        print_endpoints(b);
    } else if (link->client == NULL) {
        printf("to use it, add --branch=%s to a command for its parent's server, or to "
               "t4 run\n",
               b->name);
    } else {
        printf("to serve it, start t4 run with --branch=%s\n", b->name);
    }
    if (t->n_endpoints > 0 && is_remote_socket(t->endpoints[0]))
        printf("that socket is on the server's machine; from here, add --branch=%s to a "
               "command\n",
               b->name);
}

static void
explain_leases(int64_t choice, bool is_outside, int64_t n)
{
    static const char *const fate[] = {
        [LEASES_KEEP] =
            "resting until renewed here; --leases=run or drop would free their locks",
        [LEASES_RUN] = "running out once the branch is served",
        [LEASES_DROP] = "dropped with their keys"};

    if (n > 0)
        printf("inherited leases: %" PRId64 ", %s\n", n,
               is_outside && choice == LEASES_DROP
                   ? "ending with their keys in the first moments of its server"
                   : fate[choice]);
}

static void
print_expiry(const struct invocation *v, const t4_branch *b)
{
    char when[WHEN_BYTES];

    if (wants_json(v))
        print_branch_json(b, 0);
    else if (b->expires_ms == 0)
        printf("%s never expires\n", b->name);
    else
        printf("%s expires at %s\n", b->name, time_or_dash(b->expires_ms, when));
}

static void
print_fork(const struct travel_link *link, const t4_report *r, const t4_branch *b,
           const struct object_store *into)
{
    const struct invocation *v = link->v;
    const struct branch_flags *f = v->flags;
    char when[WHEN_BYTES];

    if (f->print_endpoint) {
        print_endpoints(b);
    } else if (wants_json(v)) {
        print_branch_json(b, r->leases);
    } else if (v->n == 0 && f->id != NULL) {
        puts(b->checkpoint);
    } else {
        printf("forked %s from %s at revision %" PRId64 " (%s)\n", b->name, b->parent,
               b->fork_revision, time_or_dash(r->at.time_ms, when));
        explain_access(link, b, into);
        explain_leases(f->leases, into != NULL, r->leases);
    }
}

static void
print_change(const struct invocation *v, const struct travel_request *q,
             const t4_report *r)
{
    if (wants_json(v)) {
        struct report json = {0};

        report_text(&json, "name", NULL, q->branch);
        report_i64(&json, "previous_revision", NULL, r->before.revision);
        report_i64(&json, "revision", NULL, r->revision);
        if (r->n_scripts > 0)
            travel_scripts_json(&json.json, r);
        print_report(&json);
    } else if (q->op == TRAVEL_UNFORK) {
        printf("removed %s\n", q->branch);
    } else if (q->op == TRAVEL_RESET) {
        travel_print_scripts(r);
        printf("reset %s to its fork point; it continues at revision %" PRId64 "\n",
               q->branch, r->revision);
    } else if (q->abort) {
        printf("%s is not promoted; its parent can start again\n", q->branch);
    } else {
        printf("%s has replaced its parent; start it with --branch=%s\n", q->branch,
               q->branch);
    }
}

/* The revisions that a branch has written itself; zeros if they cannot be read. */
struct own_revisions {
    int64_t fork, newest;
};

static struct own_revisions
find_own_revisions(struct travel_link *link, const char *name)
{
    struct travel_request list = {.op = TRAVEL_LIST, .branch = name},
                          now = {
                              .op = TRAVEL_WINDOW, .branch = name, .moment_only = true};
    struct own_revisions own = {0};
    t4_report *listed, *found = NULL;
    struct error ignored = {0};

    if (travel_send(link, &list, &listed, &ignored) == T4_OK && listed->n_branches > 0 &&
        travel_send(link, &now, &found, &ignored) == T4_OK)
        own = (struct own_revisions){listed->branches[0]->fork_revision,
                                     found->at.revision};
    owned_free(listed);
    owned_free(found);
    return own;
}

static void
print_consequences(struct travel_link *link, const struct travel_request *q, t4_report *r,
                   struct own_revisions own)
{
    struct target t;

    if (q->op == TRAVEL_RESET) {
        if (travel_count_restored(link, q->branch, r))
            travel_print_changes(r, false, NULL);
        travel_print_undo(link, q, q->branch, r);
        return;
    }
    fflush(stdout);
    t = travel_target(link);
    fprintf(stderr, "Database: %s\n", target_name(&t, q->branch));
    if (q->op == TRAVEL_PROMOTE)
        fputs("This cannot be undone. The parent stays readable until you unfork it.\n",
              stderr);
    else if (own.newest > own.fork && own.fork > 0)
        fprintf(stderr,
                "This cannot be undone. Its changes after revision %" PRId64
                ", up to revision %" PRId64 ", are gone.\n",
                own.fork, own.newest);
    else
        fprintf(stderr, "This cannot be undone.%s\n",
                own.fork > 0 ? " It had changed no key in this store." : "");
}

/* --- requests ----------------------------------------------------------------------- */

static int
ask(struct invocation *v, struct travel_request q)
{
    const struct branch_flags *f = v->flags;
    struct travel_link link = {.v = v, .other_store = f->into};
    struct own_revisions own = {0};
    struct object_store *into = NULL;
    t4_report *r = NULL;
    bool is_relative;
    int status;

    q.branch = v->n > 0 ? v->word[0] : f->id;
    if (flag_typed(v, "branch-id") && strcmp(q.branch, f->id) != 0)
        return misused(v, "remove one of them",
                       "NAME and --branch-id name different branches");
    if (q.op != TRAVEL_LIST && !travel_has_name(q.branch))
        return misused(v, "t4 branch list shows the branches",
                       "the branch's name is missing");
    if (q.op == TRAVEL_LIST)
        q.branch = named_branch(v);
    /* A fork's short name is relative to the selected branch, unless it is that branch. */
    is_relative = q.op == TRAVEL_FORK && strchr(q.branch, '/') == NULL &&
                  !name_matches(named_branch(v), q.branch);
    status = is_relative ? EXIT_OK : named_branch_check_arguments(v, q.branch, NULL);
    if (status != EXIT_OK)
        return status;
    q.with_users = f->with_users;
    q.keep_scripts = f->keep_scripts;
    q.force = f->force;
    q.abort = f->abort;
    q.keep_files = f->keep_branches;
    status = travel_connect(&link);
    if (status == EXIT_OK && q.op == TRAVEL_UNFORK && !wants_json(v))
        own = find_own_revisions(&link, q.branch);
    if (status == EXIT_OK)
        status = q.is_outside ? outside_fork(&link, &q, f->into, &into, &r)
                              : travel_ask_over(&link, &q, &r);
    if (status != EXIT_OK) {
        object_close(into);
        travel_disconnect(&link);
        return status;
    }
    if (q.op == TRAVEL_LIST && wants_json(v)) {
        for (size_t i = 0; i < r->n_branches; i++)
            print_branch_json(r->branches[i], 0);
    } else if (q.op == TRAVEL_LIST) {
        print_table(r);
    } else if (q.op == TRAVEL_SET && r->n_branches > 0) {
        print_expiry(v, r->branches[0]);
    } else if (q.op != TRAVEL_FORK) {
        print_change(v, &q, r);
        if (!wants_json(v) && !q.abort)
            print_consequences(&link, &q, r, own);
    } else if (r->n_branches > 0) {
        print_fork(&link, r, r->branches[0], into);
    }
    for (size_t i = 0; i < r->n_warnings; i++)
        command_warn(v, "%s", r->warnings[i]->text);
    owned_free(r);
    object_close(into);
    travel_disconnect(&link);
    return EXIT_OK;
}

static t4_status
read_password(struct invocation *v, struct travel_request *q, struct error *error)
{
    const struct branch_flags *f = v->flags;
    const char *password = "";
    t4_status status = f->password_file != NULL
                           ? password_read_new(v, f->password_file, &password, error)
                           : password_prompt_twice(v->pool, "root", &password, error);

    if (status != T4_OK)
        return status;
    q->root_password = slice_str(password);
    return password[0] != '\0'
               ? T4_OK
               : error_set(error, T4_E_INVALID, "the new password is empty");
}

/* As in t4 run's --listen, commas separate addresses. */
static const struct t4_slice *
split_list(struct invocation *v, struct text_list list, size_t *n)
{
    size_t most = 1;
    struct t4_slice *item;

    for (size_t i = 0; i < list.n; i++)
        most += strlen(list.text[i]) + 1;
    item = pool_alloc(v->pool, most * sizeof *item);
    for (size_t i = 0; i < list.n; i++)
        for (const char *p = list.text[i];; p++) {
            item[(*n)++] = slice_of(p, strcspn(p, ","));
            if (*(p += strcspn(p, ",")) == '\0')
                break;
        }
    return item;
}

static int
fork_branch(struct invocation *v)
{
    const struct branch_flags *f = v->flags;
    struct travel_request q = {
        .op = TRAVEL_FORK, .expires_ms = f->expires_ns / 1000000, .leases = f->leases};
    struct error error = {0};
    char when[WHEN_BYTES];

    if (moment_flags_given(&f->at) > 1)
        return misused(
            v, "give one of them, or none for the present",
            "--at, --revision, --time and --checkpoint are mutually exclusive");
    if (f->print_endpoint && wants_json(v))
        return misused(v, "the JSON has the endpoints too",
                       "--print-endpoint and --json are mutually exclusive");
    q.needs_endpoint = f->print_endpoint;
    q.is_outside = f->into != NULL;
    q.is_two_step = v->n == 0 && f->id != NULL;
    q.listen = split_list(v, f->listen, &q.n_listen);
    q.certificate_names = split_list(v, f->certificate_names, &q.n_certificate_names);
    if (f->password_file != NULL && !f->reset_users)
        return misused(v, "add --reset-users", "--new-user-password-file has no effect");
    if (travel_read_moment(&f->at, &q, &error) != T4_OK ||
        (f->reset_users && read_password(v, &q, &error) != T4_OK))
        return complain(v, &error, EXIT_USAGE);
    if (q.at.time_ms > 0)
        fprintf(stderr, "forking the state of %s\n", time_or_dash(q.at.time_ms, when));
    return ask(v, q);
}

static int
list(struct invocation *v)
{
    return ask(v, (struct travel_request){.op = TRAVEL_LIST});
}

static int
set(struct invocation *v)
{
    const char *text = ((const struct branch_flags *)v->flags)->new_expiry;
    struct travel_request q = {.op = TRAVEL_SET};
    int64_t ns = 0;

    if (text == NULL)
        return misused(v, "add --expires=DURATION or --expires=never",
                       "there is nothing to change");
    q.never_expires = strcmp(text, "never") == 0;
    if (!q.never_expires && value_parse_duration(text, &ns))
        q.expires_ms = ns / 1000000;
    if (!q.never_expires && (q.expires_ms < 1 || q.expires_ms > BRANCH_LIFETIME_MAX_MS))
        return misused(v, "give a duration from 1ms to 87600h, such as 7d, or never",
                       "--expires is not valid");
    return ask(v, q);
}

static int
reset(struct invocation *v)
{
    return ask(v, (struct travel_request){.op = TRAVEL_RESET});
}

static int
promote(struct invocation *v)
{
    return ask(v, (struct travel_request){.op = TRAVEL_PROMOTE});
}

static int
unfork(struct invocation *v)
{
    return ask(v, (struct travel_request){.op = TRAVEL_UNFORK});
}

/* --- the commands ------------------------------------------------------------------- */

#define COMMON_FLAGS                                                                     \
    SWITCH(branch_flags, json, "json", "print one JSON object per line"),                \
        SHOWN_SETTING("object-store", "URL", "work on this store instead of a server"),  \
        SHOWN_SETTING("data-dir", "DIR",                                                 \
                      "work on the built-in store of this data directory"),              \
        FLAGS_END

static const struct flag fork_flags[] = {
    FLAG(branch_flags, at.any, "at", TEXT, "MOMENT", "fork at " MOMENT_HELP),
    FLAG(branch_flags, at.revision, "revision", NUMBER, "R", "or at this revision",
         .valid = "1 to 9223372036854775807"),
    FLAG(branch_flags, at.time, "time", TEXT, "TIME",
         "or at a time, such as 14:03 or '10m ago'"),
    FLAG(branch_flags, at.checkpoint, "checkpoint", TEXT, "K",
         "or at a checkpoint that t4 restore list shows"),
    FLAG(branch_flags, expires_ns, "expires", DURATION, "DURATION",
         "remove the branch after this time, such as 7d, once nothing needs it",
         .valid = "1ms to 87600h"),
    FLAG(branch_flags, into, "into", TEXT, "URL",
         "let the branch live in this empty prefix, and only read its parent's"),
    FLAG(branch_flags, leases, "leases", CHOICE, "HOW",
         "inherited leases rest until renewed (keep), run out (run), or end at once with "
         "their keys (drop)",
         .default_text = "keep", .valid = BRANCH_LEASES_CHOICES),
    FLAG(branch_flags, listen, "listen", LIST, "ADDRESS",
         "serve the branch at this address, written as for t4 run; may be repeated"),
    FLAG(branch_flags, certificate_names, "certificate-name", LIST, "NAME",
         "send clients with this certificate name to the branch; may be repeated"),
    SWITCH(branch_flags, print_endpoint, "print-endpoint",
           "print only the branch's endpoint, for --endpoints or ETCDCTL_ENDPOINTS"),
    SWITCH(branch_flags, reset_users, "reset-users",
           "make root the only user, with a new password, and enable authentication"),
    FLAG(branch_flags, password_file, "new-user-password-file", PATH, "FILE",
         "read that password from this file instead of asking; - is standard input"),
    FLAG(branch_flags, id, "branch-id", TEXT, "NAME",
         "the name; prints only the key for t4 run --branch-checkpoint",
         .variable = "T4_BRANCH_ID"),
    COMMON_FLAGS,
};
static const struct flag list_flags[] = {COMMON_FLAGS};
static const struct flag set_flags[] = {
    FLAG(branch_flags, new_expiry, "expires", TEXT, "DURATION",
         "remove the branch this long from now, such as 7d, or never"),
    COMMON_FLAGS,
};
static const struct flag reset_flags[] = {
    SWITCH(branch_flags, with_users, "with-users", "also reset users and roles"),
    SWITCH(branch_flags, keep_scripts, "keep-scripts",
           "keep today's modules and triggers"),
    COMMON_FLAGS,
};
static const struct flag promote_flags[] = {
    SWITCH(branch_flags, force, "force", "even if a server holds the parent's lock",
           .not_with = "abort"),
    SWITCH(branch_flags, with_users, "with-users",
           "keep the branch's users and roles instead of taking the parent's",
           .not_with = "abort"),
    SWITCH(branch_flags, abort, "abort", "undo a promotion that was interrupted"),
    COMMON_FLAGS,
};
static const struct flag unfork_flags[] = {
    SWITCH(branch_flags, force, "force", "even if it is in use, or was promoted"),
    SWITCH(branch_flags, keep_branches, "keep-branches",
           "even if it has branches; they keep the files that they need"),
    FLAG(branch_flags, id, "branch-id", TEXT, "NAME", "the name",
         .variable = "T4_BRANCH_ID"),
    COMMON_FLAGS,
};

#define SUBCOMMAND(word, function, least_, most_, takes_, what_, ...)                    \
    &(const struct command)                                                              \
    {                                                                                    \
        .name = #word, .what = what_,                                                    \
        .usage = most_ > 0 ? "[--FLAG=VALUE]... NAME" : "[--FLAG=VALUE]...",             \
        .flags = word##_flags, .flags_bytes = sizeof(struct branch_flags),               \
        .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | (takes_), .least = least_,        \
        .most = most_, .run = function, __VA_ARGS__                                      \
    }

static const struct command *const subcommands[] = {
    SUBCOMMAND(fork, fork_branch, 0, 1, OPENS_DATABASE,
               "create a branch; a/b is a branch of a", .alias = "create"),
    SUBCOMMAND(list, list, 0, 0, 0, "show the branches"),
    SUBCOMMAND(set, set, 1, 1, 0, "change when a branch expires"),
    &branch_diff_command,
    &branch_merge_command,
    SUBCOMMAND(reset, reset, 1, 1, OPENS_DATABASE,
               "discard everything written since the fork"),
    SUBCOMMAND(promote, promote, 1, 1, OPENS_DATABASE, "let a branch replace its parent"),
    &branch_detach_command,
    SUBCOMMAND(unfork, unfork, 0, 1, 0, "delete a branch", .alias = "delete"),
    NULL,
};

const struct command branch_command = {
    .name = "branch",
    .what = "fork, compare, merge and delete branches of a database",
    .subcommand = subcommands,
};
