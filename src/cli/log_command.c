/*
 * log_command.c - t4 log, t4 activity and t4 mark.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/answer_table.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/output.h"
#include "cli/period.h"
#include "cli/words.h"
#include "server/run.h"

#define BAR_WIDTH 40
#define GROUPS_KEPT 64
#define GROUPS_SHOWN 5

struct log_flags {
    const char *remove;
    struct period_flags period;
    int64_t limit, buckets, revision;
    bool reverse, skip_routine, deleted_only, list, json;
    struct decode_flags decode;
};

static void
print_pair_json(const char *name, int64_t value, const char *name2, int64_t value2)
{
    struct buffer out = {0};

    jw_object(&out, NULL);
    jw_number(&out, name, value);
    jw_number(&out, name2, value2);
    jw_object_end(&out);
    print_json(&out);
}

static int
read_selection(struct travel_link *link, struct travel_request *q)
{
    struct invocation *v = link->v;
    const struct log_flags *f = v->flags;
    int status;

    if (v->n > 0 && f->period.prefix != NULL)
        return misused(v, "remove one of them", "both a key and --prefix are given");
    if (v->n > 0)
        q->key = slice_str(v->word[0]);
    status = period_read(v, &f->period, q);
    return status == EXIT_OK ? travel_decode(link, &f->decode, q) : status;
}

/* --- the summary of routine changes ------------------------------------------------- */

struct folded_group {
    struct t4_slice name;
    int64_t count;
};
struct folded {
    int64_t count;
    size_t n;
    struct folded_group group[GROUPS_KEPT];
};

static void
add_folded(struct folded *f, struct pool *pool, const t4_report *r)
{
    f->count += r->routine;
    for (size_t i = 0; i < r->n_tallies; i++) {
        const t4_tally *t = r->tallies[i];
        struct t4_slice name = t->kind.len > 0 ? t->kind : t->prefix;
        size_t k = 0;

        while (k < f->n && !slice_equal(f->group[k].name, name))
            k++;
        if (k == GROUPS_KEPT)
            continue;
        if (k == f->n)
            f->group[f->n++].name = slice_of(pool_copy(pool, name), name.len);
        f->group[k].count += t->count;
    }
}

static int
compare_groups(const void *a, const void *b)
{
    const struct folded_group *x = a, *y = b;

    return x->count != y->count ? (x->count < y->count) - (x->count > y->count)
                                : slice_compare(x->name, y->name);
}

/* It goes to standard error, because programs read the list. */
static void
print_folded(struct folded *f, const char *what)
{
    struct buffer line = {0};
    int64_t rest = f->count;

    if (f->count == 0 || !notes_are_shown())
        return;
    qsort(f->group, f->n, sizeof *f->group, compare_groups);
    buffer_printf(&line, "%s %" PRId64 " routine %s", what, f->count,
                  f->count == 1 ? "change" : "changes");
    for (size_t i = 0; i < f->n && i < GROUPS_SHOWN; i++) {
        buffer_printf(&line, "%s %" PRId64 " ", i > 0 ? "," : ":", f->group[i].count);
        append_cell(&line, f->group[i].name);
        rest -= f->group[i].count;
    }
    if (rest > 0 && f->n > 0)
        buffer_printf(&line, ", %" PRId64 " other", rest);
    fflush(stdout);
    fprintf(stderr, "%.*s\n", (int)line.len, (const char *)line.data);
    buffer_free(&line);
}

/* --- the log and its activity ------------------------------------------------------- */

static int
print_pages(struct travel_link *link, struct travel_request q)
{
    int64_t left = q.limit > 0 ? q.limit : INT64_MAX;
    struct error error = {0};
    struct folded folded = {0};
    bool has_more = false;
    struct rows rows;
    t4_report *r;

    rows_begin_transactions(&rows, wants_json(link->v), link->decoding.decoder);
    while (left > 0 && !ferror(stdout)) {
        q.limit = left;
        if (travel_send(link, &q, &r, &error) != T4_OK)
            return travel_complain(link->v, &error);
        for (size_t i = 0; i < r->n_transactions; i++)
            rows_transaction(&rows, r->transactions[i]);
        if (r->n_transactions > 0)
            rows_end(&rows);
        add_folded(&folded, link->v->pool, r);
        has_more = r->more;
        left = r->more ? left - r->count : 0;
        q.before = r->before;
        q.at = r->at;
        q.at_mark = q.before_mark = NULL;
        owned_free(r);
    }
    print_folded(&folded, "Left out");
    if (rows.count > 0 && !rows.json && isatty(STDOUT_FILENO)) {
        struct target t = travel_target(link);

        fflush(stdout);
        fprintf(stderr, "To undo one of these: %s\n",
                target_command(&t, NULL, "undo REVISION"));
    }
    /* A script that sets a limit, or asks for JSON, may read both streams as one list. */
    has_more &= notes_are_shown() || !(rows.json || flag_given(link->v, "limit"));
    if (has_more && fflush(stdout) == 0 && !ferror(stdout))
        fprintf(stderr,
                "The list stops at its limit, and leaves out %s changes; --limit=0 lists "
                "them all\n",
                q.oldest_first ? "newer" : "older");
    return EXIT_OK;
}

static int
show_log(struct invocation *v)
{
    const struct log_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_REVISIONS,
                               .limit = f->limit,
                               .oldest_first = f->reverse,
                               .skip_routine = f->skip_routine,
                               .deleted_only = f->deleted_only,
                               .with_managers = f->decode.decode,
                               .with_changes = f->decode.decode};
    struct travel_link link = {.v = v};
    int status = read_selection(&link, &q);

    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK)
        status = print_pages(&link, q);
    travel_disconnect(&link);
    return status;
}

struct bucket {
    int64_t time_ms, count, routine, deleted;
    int64_t shown; /* the routine part of `count` */
};

static struct bucket
bucket_of(const struct travel_request *q, const t4_report *r, size_t i, bool skip_routine)
{
    int64_t span = q->at.time_ms - q->before.time_ms;
    struct bucket b = {.time_ms = q->before.time_ms + span * (int64_t)i / q->buckets,
                       .routine = i < r->n_routine_buckets ? r->routine_buckets[i] : 0,
                       .deleted = i < r->n_deleted_buckets ? r->deleted_buckets[i] : 0};

    b.shown = skip_routine ? 0 : b.routine;
    b.count = r->buckets[i] - b.routine + b.shown;
    return b;
}

static void
print_bucket_json(struct bucket b)
{
    struct buffer out = {0};

    jw_object(&out, NULL);
    jw_number(&out, "time_ms", b.time_ms);
    jw_number(&out, "count", b.count);
    if (b.routine > 0)
        jw_number(&out, "routine", b.routine);
    if (b.deleted > 0)
        jw_number(&out, "deleted", b.deleted);
    jw_object_end(&out);
    print_json(&out);
}

/* Lengths are rounded up, so a few changes among many heartbeats still show. */
static void
print_bar(struct cells *table, struct bucket b, int64_t top)
{
    char time[WHEN_BYTES], bar[BAR_WIDTH + 1] = "";

    when_format((uint64_t)b.time_ms, time);
    for (int64_t i = 0; i < BAR_WIDTH && i * top < b.count * BAR_WIDTH; i++)
        bar[i] = i * top < (b.count - b.shown) * BAR_WIDTH ? '#' : '.';
    if (for_people()) {
        cells_add(table, "%s", time);
        cells_add(table, "%" PRId64, b.count);
        cells_add(table, "%" PRId64, b.deleted);
        cells_add(table, "%s", bar);
        return;
    }
    printf("%s %9" PRId64 " %s", time, b.count, bar);
    if (b.deleted > 0)
        printf(" %" PRId64 " deleted", b.deleted);
    putchar('\n');
}

static void
print_buckets(struct invocation *v, const struct travel_request *q, const t4_report *r)
{
    const struct log_flags *f = v->flags;
    struct folded folded = {0};
    char time[WHEN_BYTES];
    struct cells table = {0};
    int64_t top = 1;

    for (size_t i = 0; i < r->n_buckets; i++) {
        int64_t count = bucket_of(q, r, i, f->skip_routine).count;

        top = count > top ? count : top;
    }
    for (size_t i = 0; i < r->n_buckets; i++) {
        if (wants_json(v))
            print_bucket_json(bucket_of(q, r, i, f->skip_routine));
        else
            print_bar(&table, bucket_of(q, r, i, f->skip_routine), top);
    }
    if (for_people())
        cells_print_columns(
            &table, (const char *[]){"TIME", "CHANGES", "DELETED", "ACTIVITY", NULL});
    add_folded(&folded, v->pool, r);
    if (f->skip_routine || !wants_json(v))
        print_folded(&folded, f->skip_routine ? "Left out" : "The dots are");
    if (r->more)
        fprintf(stderr,
                "t4 activity: the log is too long for one request; for older changes, "
                "add --until=%s\n",
                when_format((uint64_t)r->before.time_ms, time));
}

/* The buckets are intervals of time, so a revision or a mark stands for its time. */
static t4_status
find_time(struct travel_link *link, t4_moment *at, const char **mark, struct error *error)
{
    struct env *env = env_posix();
    uint64_t ms = 0;
    bool is_age = *mark != NULL && when_parse_age(*mark, env_wall_ms(env), &ms);
    const char *label =
        is_age ? pool_printf(link->v->pool, WHEN_MARK_PREFIX "%s", *mark) : *mark;
    t4_status status = at->revision > 0 || label != NULL
                           ? travel_find_moment(link, at, label, error)
                           : T4_OK;

    /* The server would answer "1h" with the time of a revision, which need not exist. */
    if (is_age && status != T4_OK && error->cause == CAUSE_UNKNOWN_MOMENT) {
        error_clear(error);
        at->time_ms = (int64_t)ms;
        status = T4_OK;
    }
    /* The empty database has no time. */
    *at = (t4_moment){.time_ms = at->time_ms > 0 ? at->time_ms : 1};
    *mark = NULL;
    return status;
}

static int
activity(struct invocation *v)
{
    const struct log_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_ACTIVITY, .buckets = f->buckets};
    struct travel_link link = {.v = v};
    struct env *env = env_posix();
    struct error error = {0};
    t4_report *r = NULL;
    int status = read_selection(&link, &q);

    if ((q.at.revision | q.at.time_ms) == 0 && q.at_mark == NULL)
        q.at.time_ms = (int64_t)env_wall_ms(env);
    if (status == EXIT_OK)
        status = travel_connect(&link);
    if (status == EXIT_OK &&
        (find_time(&link, &q.before, &q.before_mark, &error) != T4_OK ||
         find_time(&link, &q.at, &q.at_mark, &error) != T4_OK))
        status = travel_complain(v, &error);
    if (status == EXIT_OK)
        status = travel_ask_over(&link, &q, &r);
    if (status == EXIT_OK)
        print_buckets(v, &q, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

/* --- marks -------------------------------------------------------------------------- */

static void
print_mark_json(const t4_period *p)
{
    struct buffer b = {0};

    jw_object(&b, NULL);
    jw_number(&b, "revision", p->last.revision);
    jw_number(&b, "time_ms", p->last.time_ms);
    json_bytes_append(&b, "text", slice_str(p->text));
    json_bytes_append(&b, "user", p->user);
    jw_object_end(&b);
    print_json(&b);
}

static void
print_marks(const t4_report *r, bool json)
{
    static const char *const heading[] = {"REVISION", "TIME", "USER", "LABEL", NULL};
    char text[WHEN_BYTES];
    struct rows rows;

    rows_begin(&rows, json, heading);
    for (size_t i = 0; i < r->n_periods; i++) {
        const t4_period *p = r->periods[i];

        if (p->kind != T4_PERIOD_MARK)
            continue;
        if (json) {
            print_mark_json(p);
            continue;
        }
        snprintf(text, sizeof text, "%" PRId64, p->last.revision);
        rows_cell_text(&rows, 0, text);
        rows_cell_text(&rows, 1, when_format((uint64_t)p->last.time_ms, text));
        if (p->user.len > 0)
            rows_cell_bytes(&rows, 2, p->user);
        else
            rows_cell_text(&rows, 2, "-");
        rows_cell_text(&rows, 3, p->text);
        rows_next(&rows);
    }
    rows_end(&rows);
}

static void
print_removed(struct travel_link *link, const t4_report *r)
{
    struct target t = travel_target(link);

    printf("Removed %zu %s from %s. This cannot be undone, but a revision names the same "
           "moment.\n",
           r->n_periods, r->n_periods == 1 ? "mark" : "marks", target_name(&t, NULL));
}

static bool
is_one_of(const char *word, const char *const *list)
{
    while (*list != NULL && strcmp(*list, word) != 0)
        list++;
    return *list != NULL;
}

static void
advise_on_label(struct invocation *v, const char *label)
{
    static const char *const verbs[] = {"list", "ls",     "show", "remove",
                                        "rm",   "delete", NULL};
    const char *read_as;
    t4_moment unused;

    fflush(stdout);
    if (is_one_of(label, verbs))
        fprintf(
            stderr,
            "t4 mark: this made a mark called \"%s\"\n"
            "  t4 mark --list shows the marks; t4 mark --remove=%s removes this one\n",
            label, label);
    travel_parse_moment(label, &unused, &read_as, &(struct error){0});
    if ((read_as == NULL ||
         slice_has_prefix(slice_str(label), slice_str(WHEN_MARK_PREFIX))) &&
        notes_are_shown())
        fprintf(stderr,
                "t4 mark: this label looks like another moment, so name it as %s%s\n",
                WHEN_MARK_PREFIX, shell_word(v, label));
}

static void
print_added(struct invocation *v, const t4_report *r)
{
    char time[WHEN_BYTES];

    if (wants_json(v))
        print_pair_json("revision", r->at.revision, "time_ms", r->at.time_ms);
    else
        printf("Marked revision %" PRId64 " at %s\n", r->at.revision,
               when_format((uint64_t)r->at.time_ms, time));
    advise_on_label(v, v->word[0]);
}

static int
mark(struct invocation *v)
{
    const struct log_flags *f = v->flags;
    struct travel_request q = {.op = f->list             ? TRAVEL_WINDOW
                                     : f->remove != NULL ? TRAVEL_UNMARK
                                                         : TRAVEL_MARK,
                               .text = v->n > 0 ? v->word[0] : f->remove,
                               .at.revision = f->revision};
    struct travel_link link = {.v = v};
    t4_report *r = NULL;
    int status;

    if (v->n + f->list + (f->remove != NULL) != 1)
        return misused(v, "quote a label that has spaces",
                       "give one label, or --list, or --remove=LABEL");
    if (f->revision > 0 && f->remove == NULL)
        return misused(v, "a new mark always labels the present",
                       "--revision needs --remove");
    status = travel_connect(&link);
    if (status == EXIT_OK)
        status = travel_ask_over(&link, &q, &r);
    if (status == EXIT_OK && q.op == TRAVEL_MARK)
        print_added(v, r);
    else if (status == EXIT_OK)
        print_marks(r, wants_json(v));
    if (status == EXIT_OK && q.op == TRAVEL_UNMARK && !wants_json(v))
        print_removed(&link, r);
    owned_free(r);
    travel_disconnect(&link);
    return status;
}

#define COMMON_FLAGS                                                                     \
    SWITCH(log_flags, json, "json", "print one JSON object per line"),                   \
        SHOWN_SETTING("object-store", "URL", "work on this store instead of a server"),  \
        SHOWN_SETTING("data-dir", "DIR",                                                 \
                      "work on the built-in store of this data directory")

#define SKIP_ROUTINE_FLAG                                                                \
    SWITCH(log_flags, skip_routine, "skip-routine",                                      \
           "leave out heartbeats and other routine changes, and summarize them")

static const struct flag log_flags[] = {
    PERIOD_FLAGS(log_flags, period),
    SELECT_FLAGS(log_flags, decode),
    SKIP_ROUTINE_FLAG,
    SWITCH(log_flags, deleted_only, "deleted-only", "list only deletions"),
    DECODE_FLAGS(log_flags, decode,
                 "name each object, the fields that changed, and the program that wrote"),
    SWITCH(log_flags, reverse, "reverse", "start with the oldest"),
    FLAG(log_flags, limit, "limit", NUMBER, "N", "list at most N revisions; 0: all",
         .default_text = "20", .valid = "0 to 9223372036854775807"),
    COMMON_FLAGS,
    FLAGS_END,
};

static const struct flag activity_flags[] = {
    FLAG(log_flags, period.prefix, "prefix", TEXT, "PREFIX",
         "only keys with this prefix"),
    SELECT_FLAGS(log_flags, decode),
    FLAG(log_flags, period.since, "since", TEXT, "MOMENT", "start of the period",
         .default_text = "1h ago"),
    FLAG(log_flags, period.until, "until", TEXT, "MOMENT", "end of the period",
         .default_text = "now"),
    FLAG(log_flags, buckets, "buckets", NUMBER, "N", "the number of intervals",
         .default_text = "20", .valid = "1 to 10000"),
    SKIP_ROUTINE_FLAG,
    COMMON_FLAGS,
    FLAGS_END,
};

static const struct flag mark_flags[] = {
    SWITCH(log_flags, list, "list", "show the marks, oldest first"),
    FLAG(log_flags, remove, "remove", NAME, "LABEL",
         "remove your marks with this label; root removes everybody's"),
    FLAG(log_flags, revision, "revision", NUMBER, "N",
         "with --remove: only the marks of this revision",
         .valid = "1 to 9223372036854775807"),
    COMMON_FLAGS,
    FLAGS_END,
};

const struct command log_command = {
    .name = "log",
    .what = "show who changed which keys, when, and in which revision",
    .usage = "[--FLAG=VALUE]... [KEY]",
    .flags = log_flags,
    .flags_bytes = sizeof(struct log_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS,
    .most = 1,
    .run = show_log,
};

const struct command activity_command = {
    .name = "activity",
    .what = "count the changes over time",
    .usage = "[--FLAG=VALUE]... [KEY]",
    .flags = activity_flags,
    .flags_bytes = sizeof(struct log_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS,
    .most = 1,
    .run = activity,
};

const struct command mark_command = {
    .name = "mark",
    .what = "label the present moment, to find it again later",
    .usage = "[--FLAG=VALUE]... LABEL\n"
             "--list\n"
             "--remove=LABEL [--revision=N]",
    .text = "A label names its moment in other commands, as in t4 restore --to=LABEL.\n",
    .flags = mark_flags,
    .flags_bytes = sizeof(struct log_flags),
    .takes = TAKES_CLIENT_FLAGS | TAKES_SETTINGS | OPENS_DATABASE,
    .most = 2, /* so that `mark remove LABEL` can be pointed to the flag */
    .run = mark,
};
