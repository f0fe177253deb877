/*
 * past.c - the history of a key, differences, who changed what, and activity.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/report_int.h"
#include "base/encode.h"
#include "base/json_writer.h"

#define HOUR_MS 3600000

static bool
read_range(struct rest_call *c, struct travel_request *q)
{
    struct rest_range range;

    if (!rest_range(c, c->in, &range))
        return false;
    q->key = range.key;
    q->range_end = range.end;
    return true;
}

static void
set_routine(struct rest_call *c, const t4_report *r)
{
    if (rest_bool(c->in, "skip_routine"))
        rest_set_int(c->out, "routine", r->routine);
    report_set_tallies(c->out, "routine_kinds", r);
}

/* --- history ------------------------------------------------------------------------ */

static void
add_version(struct rest_call *c, const t4_report *r, size_t i)
{
    const t4_difference *d = r->changes[i];
    const t4_kv *previous = i + 1 < r->n_changes ? r->changes[i + 1]->after : NULL;
    struct rest_item item = rest_item_begin(&c->view, &c->items, nullptr);

    jw_i64(item.out, "revision", d->revision);
    jw_text(item.out, "op", d->after != NULL ? "put" : "delete");
    jw_i64(item.out, "version", d->after != NULL ? d->after->version : 0);
    rest_write_id(item.out, "lease", d->after != NULL ? d->after->lease : 0);
    report_write_value(&item, "value", "decoded", d->after);
    rest_write_object(&item, d->key, d->after != NULL ? d->after : previous);
    rest_write_fields(&item, "fields", previous, d->after);
    if (d->after != NULL)
        rest_examine(&item, T4_WRITE_ROUTINE, previous, d->after);
    report_write_author(&item, report_author(r, d->revision));
    rest_item_end(&item);
}

/* With `decode`, the report's last version may be there only for comparison. */
static void
show_history(struct rest_call *c, const t4_report *r)
{
    size_t end = r->n_changes, i;

    if (c->view.decodes && end > 1 &&
        (r->more || (int64_t)end > rest_int(c->in, "limit")))
        end--;
    for (i = 0; i < end && !rest_view_is_full(&c->view); i++)
        add_version(c, r, i);
    if (r->more || i < r->n_changes)
        rest_set_next(c, (struct rest_page){.revision = r->changes[i - 1]->revision - 1});
}

static void
get_history(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_HISTORY,
                               .key = rest_bytes(c->in, "key"),
                               .limit =
                                   rest_int(c->in, "limit") + rest_bool(c->in, "decode"),
                               .with_origins = true,
                               .needs_no_time = true};
    struct rest_page page;

    if (!rest_source(c, &q) || !rest_page(c, &page))
        return;
    if (page.revision > 0) {
        q.at = (t4_moment){.revision = page.revision};
        q.at_mark = NULL;
    }
    report_ask(c, q, show_history);
}

/* --- differences -------------------------------------------------------------------- */

static void
add_difference(struct rest_call *c, const t4_difference *d, const t4_transaction *t)
{
    struct rest_item item = rest_item_begin(&c->view, &c->items, nullptr);

    report_name_change(&item, d);
    report_write_sides(&item, "before", "after", d);
    if (d->same)
        jw_bool(item.out, "same", true);
    if (d->writes > 0) {
        jw_number(item.out, "operations", d->writes);
        jw_i64(item.out, "last_revision", d->revision);
    }
    report_write_author(&item, t);
    rest_item_end(&item);
}

/* The name ends with a NUL, like all bytes of a report. */
static void
count_author(struct rest_call *c, struct t4_slice user)
{
    json_t *users = rest_object(c->out, "users");
    const char *name = (const char *)user.data;

    rest_set_int(users, name, rest_int(users, name) + 1);
}

static void
show_diff(struct rest_call *c, const t4_report *r)
{
    bool is_count = rest_bool(c->in, "count_only"), by_user = rest_has(c->in, "user");
    int64_t created = 0, updated = 0, deleted = 0;
    json_t *counts = rest_object(c->out, "counts");
    size_t i;

    report_set_moment(rest_object(c->out, "from"), r->before);
    report_set_moment(rest_object(c->out, "to"), r->at);
    for (i = 0; i < r->n_changes && !rest_view_is_full(&c->view); i++) {
        const t4_difference *d = r->changes[i];
        const t4_transaction *t = report_author(r, d->revision);
        struct t4_slice user = t != NULL ? t->user : slice_str("");

        if ((d->before == NULL && d->after == NULL) ||
            (by_user && !slice_equal(rest_bytes(c->in, "user"), user)))
            continue;
        add_difference(c, d, t);
        ++*(d->before == NULL ? &created : d->after == NULL ? &deleted : &updated);
        if (user.len > 0 && utf8_valid(user))
            count_author(c, user);
    }
    rest_set_int(counts, "created", is_count ? r->created : created);
    rest_set_int(counts, "updated", is_count ? r->updated : updated);
    rest_set_int(counts, "deleted", is_count ? r->deleted : deleted);
    set_routine(c, r);
    if (r->more || i < r->n_changes) {
        struct t4_slice next = owned_copy(c->memory, r->changes[i - 1]->key);

        next.len++; /* the copy ends with a NUL */
        rest_set_next(c, (struct rest_page){r->at.revision, r->before.revision, next});
    }
}

static void
get_diff(struct rest_call *c)
{
    bool two_branches = rest_has(c->in, "from_branch");
    struct travel_request q = {
        .op = TRAVEL_DIFF,
        .other = rest_text(c->in, two_branches ? "from_branch" : "branch"),
        .from_store = rest_text(c->in, "from_store"),
        .before = rest_moment(c->in, "from"),
        .at = rest_moment(c->in, "to"),
        .before_mark = rest_label(c->in, "from"),
        .at_mark = rest_label(c->in, "to"),
        .limit = rest_int(c->in, "limit"),
        .count_only = rest_bool(c->in, "count_only"),
        .count_writes = !two_branches,
        .skip_same = rest_bool(c->in, "skip_same"),
        .skip_routine = rest_bool(c->in, "skip_routine"),
        .with_origins = !two_branches};
    struct rest_page page;

    if (!read_range(c, &q) || !rest_page(c, &page))
        return;
    if (page.revision > 0) {
        q.at = (t4_moment){.revision = page.revision};
        q.before = (t4_moment){.revision = page.other};
        q.at_mark = q.before_mark = NULL;
        q.key = page.key;
    }
    if (rest_has(c->in, "user") && (two_branches || q.count_only))
        rest_fail(c, PROBLEM_INVALID,
                  "user cannot be combined with from_branch or count_only");
    else
        report_ask(c, q, show_diff);
}

/* --- revisions ---------------------------------------------------------------------- */

static bool
is_ascending(const struct rest_call *c)
{
    return rest_has(c->in, "order") ? rest_choice(c->in, "order", "asc|desc") == 0
                                    : rest_has(c->in, "after");
}

/* The log may lack the old values, and then a key only gets its name. */
static void
add_change(struct rest_call *c, const t4_transaction *t, struct t4_slice key)
{
    struct rest_item item = rest_item_begin(&c->view, &c->items, nullptr);
    size_t i = 0;

    while (i < t->n_changes && !slice_equal(t->changes[i]->key, key))
        i++;
    if (i < t->n_changes) {
        report_name_change(&item, t->changes[i]);
        rest_write_fields(&item, "fields", t->changes[i]->before, t->changes[i]->after);
    } else {
        jw_string_or_bytes(item.out, "key", key);
        rest_write_object(&item, key, NULL);
    }
    rest_item_end(&item);
}

static void
add_revision(struct rest_call *c, const t4_transaction *t)
{
    struct rest_item item = rest_item_begin(&c->view, &c->items, nullptr);
    struct t4_name name;

    jw_i64(item.out, "revision", t->revision);
    report_write_author(&item, t);
    jw_number(item.out, "count", t->count);
    jw_number(item.out, "deleted", t->deleted);
    rest_write_keys(item.out, t->keys, t->n_keys);
    if (t->n_keys > 0 &&
        (c->view.decodes || formats_name(c->view.decoder.formats, t->keys[0],
                                         slice_str(""), &name) != NULL)) {
        jw_array(item.out, "changes");
        for (size_t k = 0; k < t->n_keys; k++)
            add_change(c, t, t->keys[k]);
        jw_array_end(item.out);
    }
    if (t->restored > 0)
        jw_i64(item.out, "restored_revision", t->restored);
    rest_item_end(&item);
}

static void
show_revisions(struct rest_call *c, const t4_report *r)
{
    int64_t next = is_ascending(c) ? r->before.revision : r->at.revision;
    size_t i;

    for (i = 0; i < r->n_transactions && !rest_view_is_full(&c->view); i++)
        add_revision(c, r->transactions[i]);
    if (i < r->n_transactions)
        next = r->transactions[i - 1]->revision - !is_ascending(c);
    if (r->more || i < r->n_transactions)
        rest_set_next(c, (struct rest_page){.revision = next});
    set_routine(c, r);
}

static void
list_revisions(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_REVISIONS,
                               .before = rest_moment(c->in, "after"),
                               .at = rest_moment(c->in, "before"),
                               .before_mark = rest_label(c->in, "after"),
                               .at_mark = rest_label(c->in, "before"),
                               .limit = rest_int(c->in, "limit"),
                               .user = rest_bytes(c->in, "user"),
                               .manager = rest_bytes(c->in, "manager"),
                               .labels = rest_bytes(c->in, "labels"),
                               .text = rest_text(c->in, "match"),
                               .oldest_first = is_ascending(c),
                               .deleted_only = rest_bool(c->in, "deleted_only"),
                               .with_changes = rest_bool(c->in, "decode"),
                               .skip_routine = rest_bool(c->in, "skip_routine")};
    struct rest_page page;

    if (!read_range(c, &q) || !rest_page(c, &page))
        return;
    q.revisions = report_numbers(c, "revs", &q.n_revisions);
    if (q.at.revision > 1) /* revision 1 is the empty database */
        q.at.revision--;
    if (page.revision > 0) {
        *(q.oldest_first ? &q.before : &q.at) = (t4_moment){.revision = page.revision};
        *(q.oldest_first ? &q.before_mark : &q.at_mark) = NULL;
    }
    report_ask(c, q, show_revisions);
}

/* --- time --------------------------------------------------------------------------- */

static void
show_activity(struct rest_call *c, const t4_report *r)
{
    for (size_t i = 0; i < r->n_buckets; i++)
        rest_add_int(c->out, "buckets", r->buckets[i]);
    for (size_t i = 0; i < r->n_routine_buckets; i++)
        rest_add_int(c->out, "routine_buckets", r->routine_buckets[i]);
    for (size_t i = 0; i < r->n_deleted_buckets; i++)
        rest_add_int(c->out, "deleted_buckets", r->deleted_buckets[i]);
    report_set_tallies(c->out, "routine_kinds", r);
    rest_set_bool(c->out, "complete", !r->more);
    rest_set_int(c->out, "counted_from", r->before.time_ms);
}

static void
get_activity(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_ACTIVITY,
                               .buckets = rest_int(c->in, "buckets")};
    struct env *env = node_env(service_node(c->service));

    q.at.time_ms = rest_has(c->in, "to") ? rest_int(c->in, "to")
                                         : (int64_t)(env->wall_ns(env->state) / 1000000);
    if (!rest_find_label(c, "to", &q.at))
        return;
    q.before.time_ms =
        rest_has(c->in, "from") ? rest_int(c->in, "from") : q.at.time_ms - HOUR_MS;
    if (!rest_find_label(c, "from", &q.before))
        return;
    q.at.revision = q.before.revision = 0;
    rest_set_int(c->out, "from", q.before.time_ms);
    rest_set_int(c->out, "to", q.at.time_ms);
    if (read_range(c, &q))
        report_ask(c, q, show_activity);
}

static void
show_moment(struct rest_call *c, const t4_report *r)
{
    report_set_moment(c->out, r->at);
}

static void
get_moment(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_WINDOW, .moment_only = true};

    if (rest_source(c, &q))
        report_ask(c, q, show_moment);
}

/* clang-format off */
static const struct rest_field version_fields[] = {
    REQUIRED("revision", INT64, "The revision of the change."),
    REQUIRED("op", TEXT, "What happened.", .choices = "put|delete"),
    REQUIRED("version", INT64, "The key's version afterwards; 0 after a deletion."),
    OPTIONAL("lease", ID, "Its lease."),
    OPTIONAL("value", BYTES, "The new value."),
    OPTIONAL("truncated", BOOL, "`preview` cut the value short."),
    OPTIONAL("routine", BOOL, "With `decode`: a format calls the write routine, such as a heartbeat."),
    INCLUDE(rest_decoded_fields), INCLUDE(rest_diff_fields),
    INCLUDE(report_author_fields),
    {0}};

static const struct rest_field difference_fields[] = {
    REQUIRED("key", BYTES, "The key."),
    REQUIRED("type", TEXT, "The net change.", .choices = REPORT_TYPES),
    OPTIONAL("before", BYTES, "The value at `from`."),
    OPTIONAL("after", BYTES, "The value at `to`."),
    OPTIONAL("truncated", BOOL, "`preview` cut a value short."),
    INCLUDE(rest_decoded_fields), INCLUDE(rest_diff_fields),
    OPTIONAL("same", BOOL, "It was written, but has the same value and lease on both sides."),
    OPTIONAL("operations", INT, "The number of writes in between."),
    OPTIONAL("last_revision", INT64, "The last of them. The author is that write's."),
    INCLUDE(report_author_fields),
    {0}};

static const struct rest_field revision_fields[] = {
    REQUIRED("revision", INT64, "The revision."),
    INCLUDE(report_author_fields),
    REQUIRED("count", INT, "The number of keys that it changed within the range."),
    REQUIRED("deleted", INT, "How many of them it deleted."),
    REQUIRED("keys", BYTES, "Up to three of them, deletions first.", .list = true),
    OPTIONAL("changes", OBJECT, "One for each of `keys`, with `decode` or if the first is an object.", .list = true, .of = FIELDS(
        REQUIRED("key", BYTES, "The key."),
        INCLUDE(rest_object_fields),
        OPTIONAL("type", TEXT, "With `decode`: what happened, if the old value is still kept.", .choices = REPORT_TYPES),
        INCLUDE(rest_diff_fields),
        OPTIONAL("decode_error", TEXT, "Why the values cannot be compared."))),
    OPTIONAL("restored_revision", INT64, "For a restore of the whole database, which counts no keys: "
             "the revision that it brought back."),
    {0}};

const struct rest_field report_filter_fields[] = {
    OPTIONAL("manager", TEXT, "Only changes by these field managers, such as `helm,kubectl*`.", .min = 1),
    OPTIONAL("labels", TEXT, "Only objects with these labels, such as `app=web`.", .min = 1),
    {0}};

static const struct rest_field routine_fields[] = {
    OPTIONAL("routine", INT, "With `skip_routine`: the changes that this page left out."),
    OPTIONAL("routine_kinds", OBJECT, "The largest groups among them.", REPORT_TALLIES),
    {0}};

const struct rest_route rest_past_routes[] = {
    ROUTE(GET, "/history/{key*}", get_history, "List the versions of a key",
          .doc = "The history reaches below the compacted revision, as far as `--history-retention`.",
          .access = REST_RIGHTS,
          .params = FIELDS(REQUIRED("key", BYTES, "The key.", .min = 1), INCLUDE(rest_when_fields),
              INCLUDE(report_preview_fields), INCLUDE(report_branch_fields), INCLUDE(rest_page_fields)),
          .response = FIELDS(
              REQUIRED("items", OBJECT, "The changes, newest first.", .list = true, .of = version_fields),
              INCLUDE(rest_next_fields))),
    ROUTE(GET, "/diff", get_diff, "Compare two moments or two branches",
          .doc = "Within one database, a key counts as updated if it was written, even with the same value. "
                 "A page can be short or empty and still have `next`.",
          .access = REST_RIGHTS,
          .params = FIELDS(
              OPTIONAL("from", MOMENT, "The earlier side. The default is the present.", .min = 1),
              OPTIONAL("to", MOMENT, "The later side. The default is the present.", .min = 1),
              INCLUDE(rest_range_fields), INCLUDE(rest_selection_fields),
              OPTIONAL("user", TEXT, "Only keys that this user wrote last."),
              OPTIONAL("preview", INT, "Return up to this many bytes of each value.", .preset = "0"),
              INCLUDE(rest_decode_fields),
              OPTIONAL("keys_only", BOOL, "Leave out values and fields. `decode` then only adds `manager`."),
              OPTIONAL("skip_routine", BOOL, "Leave out keys that only had routine writes."),
              OPTIONAL("skip_same", BOOL, "Leave out keys that were written but ended up the same."),
              OPTIONAL("count_only", BOOL, "Count the whole range, and list nothing."),
              INCLUDE(report_branch_fields),
              OPTIONAL("from_branch", TEXT, "Take `from` in this branch. The items then have no authors."),
              OPTIONAL("from_store", TEXT, "The URL of the side that is an outside branch. Only main's root may give it.",
                       .min = 1),
              INCLUDE(rest_page_fields)),
          .response = FIELDS(
              REQUIRED("from", OBJECT, "The earlier side.", REPORT_MOMENT),
              REQUIRED("to", OBJECT, "The later side.", REPORT_MOMENT),
              REQUIRED("items", OBJECT, "The changes, by key.", .list = true, .of = difference_fields),
              REQUIRED("counts", OBJECT, "This page's items by type.", .of = FIELDS(
                  REQUIRED("created", INT, "New keys."),
                  REQUIRED("updated", INT, "Changed keys."),
                  REQUIRED("deleted", INT, "Deleted keys."))),
              REQUIRED("users", INT, "This page's items by author.", .map = true),
              INCLUDE(routine_fields),
              INCLUDE(rest_next_fields))),
    ROUTE(GET, "/revisions", list_revisions, "List who changed what",
          .doc = "Keys outside the range are neither listed nor counted. The server limits the work of "
                 "one request, so a page can be short or empty and still have `next`.",
          .access = REST_RIGHTS,
          .params = FIELDS(INCLUDE(rest_range_fields), INCLUDE(rest_selection_fields),
              OPTIONAL("after", MOMENT, "Only after this moment."),
              OPTIONAL("before", MOMENT, "Only before this revision, or up to this time or mark.", .min = 1),
              OPTIONAL("revs", INT64, "Only these revisions.", .list = true),
              OPTIONAL("user", TEXT, "Only this user's changes."),
              OPTIONAL("match", TEXT, "Only keys that contain this text, in any case of A to Z.", .max = 256),
              INCLUDE(report_filter_fields),
              OPTIONAL("skip_routine", BOOL, "Only count routine writes, such as heartbeats."),
              OPTIONAL("deleted_only", BOOL, "Only deletions."),
              INCLUDE(rest_decode_fields),
              OPTIONAL("order", TEXT, "The default is `asc` with `after`, and otherwise `desc`.",
                       .choices = "asc|desc"),
              INCLUDE(report_branch_fields), INCLUDE(rest_page_fields)),
          .response = FIELDS(
              REQUIRED("items", OBJECT, "The transactions.", .list = true, .of = revision_fields),
              INCLUDE(routine_fields),
              INCLUDE(rest_next_fields))),
    ROUTE(GET, "/activity", get_activity, "Count the changes over time",
          .access = REST_RIGHTS,
          .params = FIELDS(INCLUDE(rest_range_fields), INCLUDE(rest_selection_fields),
              OPTIONAL("from", TIME, "The start. The default is an hour before `to`.", .min = 1),
              OPTIONAL("to", TIME, "The end. The default is now.", .min = 1),
              OPTIONAL("buckets", INT, "The number of equal intervals.", .min = 1, .max = TRAVEL_LIST_MAX,
                       .preset = "60"),
              INCLUDE(report_branch_fields)),
          .response = FIELDS(
              REQUIRED("from", TIME, "The start."),
              REQUIRED("to", TIME, "The end."),
              REQUIRED("buckets", INT, "Puts and deletions in each interval, oldest first.", .list = true),
              OPTIONAL("routine_buckets", INT, "How many of them are routine.", .list = true),
              OPTIONAL("deleted_buckets", INT, "How many of them are deletions that are not routine.", .list = true),
              OPTIONAL("routine_kinds", OBJECT, "The largest groups of routine changes.", REPORT_TALLIES),
              REQUIRED("complete", BOOL, "False if the log was too long for one request."),
              REQUIRED("counted_from", TIME, "Changes before this time were not counted."))),
    ROUTE(GET, "/moment", get_moment, "Find the revision and the time of a moment",
          .access = REST_USER,
          .params = FIELDS(INCLUDE(rest_when_fields), INCLUDE(report_branch_fields)),
          .response = report_moment_fields),
    {0}};
/* clang-format on */
