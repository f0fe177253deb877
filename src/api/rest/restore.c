/*
 * restore.c - restore points, marks, and restores of some keys or of everything.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/report_int.h"

#define ON_CONFLICT "fail|keep|overwrite" /* in the order of T4_MERGE_* */

static void
set_mark(json_t *o, const t4_period *p)
{
    report_set_moment(o, p->last);
    rest_set_text(o, "text", p->text);
    if (p->user.len > 0)
        rest_set_bytes(o, "user", p->user);
}

static void
set_restore(json_t *o, const t4_period *p)
{
    report_set_moment(o, p->last);
    rest_set_int(o, "restored_revision", p->restored);
    rest_set_int(o, "previous_revision", p->first.revision);
}

static void
set_running(json_t *o, const t4_period *p)
{
    rest_set_int(o, "started", p->first.time_ms);
    if (p->restored > 0)
        rest_set_int(o, "restored_revision", p->restored);
}

static void
show_points(struct rest_call *c, const t4_report *r)
{
    report_set_moment(rest_object(c->out, "oldest"), r->before);
    report_set_moment(rest_object(c->out, "newest"), r->at);
    for (size_t i = r->n_periods; i-- > 0;) {
        const t4_period *p = r->periods[i];

        if (p->kind == T4_PERIOD_CHECKPOINT)
            report_set_checkpoint(rest_add(c->out, "checkpoints"), p);
        else if (p->kind == T4_PERIOD_MARK)
            set_mark(rest_add(c->out, "marks"), p);
        else if (p->kind == T4_PERIOD_RESTORE)
            set_restore(rest_add(c->out, "restores"), p);
        else if (p->kind == T4_PERIOD_RESTORING)
            set_running(rest_object(c->out, "restoring"), p);
    }
}

static void
get_restore_points(struct rest_call *c)
{
    report_ask(c, (struct travel_request){.op = TRAVEL_WINDOW}, show_points);
}

static void
show_marks(struct rest_call *c, const t4_report *r)
{
    for (size_t i = r->n_periods; i-- > 0;)
        if (r->periods[i]->kind == T4_PERIOD_MARK)
            set_mark(rest_add(c->out, "items"), r->periods[i]);
}

static void
list_marks(struct rest_call *c)
{
    report_ask(c, (struct travel_request){.op = TRAVEL_WINDOW}, show_marks);
}

static void
show_mark(struct rest_call *c, const t4_report *r)
{
    set_mark(c->out, r->periods[0]);
}

static void
add_mark(struct rest_call *c)
{
    report_ask(
        c, (struct travel_request){.op = TRAVEL_MARK, .text = rest_text(c->in, "text")},
        show_mark);
}

static void
remove_marks(struct rest_call *c)
{
    report_ask(c,
               (struct travel_request){.op = TRAVEL_UNMARK,
                                       .at.revision = rest_int(c->in, "revision"),
                                       .text = rest_text(c->in, "text")},
               show_marks);
}

static bool
read_target(struct rest_call *c, struct travel_request *q)
{
    bool has_to = rest_has(c->in, "to");

    q->at = has_to ? rest_moment(c->in, "to")
                   : (t4_moment){rest_int(c->in, "to_rev"), rest_int(c->in, "to_time"),
                                 rest_int(c->in, "to_checkpoint")};
    q->at_mark = rest_label(c->in, has_to ? "to" : "to_time");
    return !has_to ||
           !(rest_has(c->in, "to_rev") || rest_has(c->in, "to_time") ||
             rest_has(c->in, "to_checkpoint")) ||
           rest_fail(c, PROBLEM_INVALID,
                     "send only one of to, to_rev, to_time and to_checkpoint");
}

static bool
read_keys(struct rest_call *c, struct travel_request *q)
{
    bool has_range = rest_has(c->in, "prefix") || rest_has(c->in, "key") ||
                     rest_has(c->in, "range_end");
    bool has_list = rest_has(c->in, "keys");
    bool has_objects = rest_has(c->in, "object") || rest_has(c->in, "namespace");
    struct rest_range range = {0};

    q->keys = report_slices(c, "keys", &q->n_keys);
    /* Without any key, a restore would replace the whole database. */
    if (has_list ? has_range || has_objects || q->n_keys == 0
                 : !has_range && !has_objects && q->op == TRAVEL_RESTORE)
        return rest_fail(
            c, PROBLEM_INVALID,
            "send either a prefix, a range or objects, or at least one key in keys");
    if (has_range && !rest_range(c, c->in, &range))
        return false;
    q->key = range.key;
    q->range_end = range.end;
    q->deleted_only = rest_bool(c->in, "deleted_only");
    q->if_revision = rest_int(c->in, "if_rev");
    q->limit = rest_int(c->in, "limit");
    q->with_origins = true;
    return true;
}

static void
restore_keys(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_RESTORE};

    if (read_target(c, &q) && read_keys(c, &q))
        report_ask(c, q, report_show_plan);
}

static void
show_undone(struct rest_call *c, const t4_report *r)
{
    report_show_plan(c, r);
    if (c->problem != PROBLEM_NONE)
        return;
    rest_set_int(c->out, "leases", r->leases);
    if (r->whole)
        rest_set_bool(c->out, "whole", true);
}

static void
undo(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_UNDO,
                               .before = rest_moment(c->in, "since"),
                               .before_mark = rest_label(c->in, "since"),
                               .at = rest_moment(c->in, "until"),
                               .at_mark = rest_label(c->in, "until"),
                               .user = rest_bytes(c->in, "user"),
                               .manager = rest_bytes(c->in, "manager"),
                               .labels = rest_bytes(c->in, "labels")};

    q.revisions = report_numbers(c, "revisions", &q.n_revisions);
    if (rest_has(c->in, "revision"))
        q.at.revision = rest_int(c->in, "revision");
    if (rest_has(c->in, "on_conflict"))
        q.strategy = rest_choice(c->in, "on_conflict", ON_CONFLICT);
    if (rest_has(c->in, "revision") + rest_has(c->in, "revisions") +
                rest_has(c->in, "since") !=
            1 ||
        (rest_has(c->in, "until") &&
         !(rest_has(c->in, "since") && travel_undoes_many(&q))))
        rest_fail(c, PROBLEM_INVALID,
                  "send either revision, revisions, or a period with since");
    else if (read_keys(c, &q))
        report_ask(c, q, show_undone);
}

static void
show_restored(struct rest_call *c, const t4_report *r)
{
    report_show_replaced(c, r);
    if (c->dry_run) {
        rest_set_int(c->out, "writes", r->created + r->updated);
        rest_set_int(c->out, "deletes", r->deleted);
    }
}

static void
restore_database(struct rest_call *c)
{
    struct travel_request q = {.op = TRAVEL_RESTORE};

    q.with_users = rest_bool(c->in, "with_users");
    q.keep_scripts = rest_bool(c->in, "keep_scripts");
    q.count_only = true;
    if (read_target(c, &q) &&
        report_confirmed(
            c, "this replaces all keys, leases and scripts, and cancels all watches"))
        report_ask(c, q, show_restored);
}

/* clang-format off */
static const struct rest_field mark_fields[] = {
    INCLUDE(report_moment_fields),
    REQUIRED("text", TEXT, "The label."),
    OPTIONAL("user", TEXT, "Its author."),
    {0}};

static const struct rest_field to_fields[] = {
    OPTIONAL("to", MOMENT, "Go back to this revision, time or mark.", .min = 1),
    OPTIONAL("to_rev", INT64, "Or to this revision.", .min = 1),
    OPTIONAL("to_time", TIME, "Or to this time.", .min = 1),
    OPTIONAL("to_checkpoint", INT64, "Or to this checkpoint.", .min = 1),
    {0}};

static const struct rest_field which_keys_fields[] = {
    OPTIONAL("keys", BYTES, "Up to 10,000 keys, instead of a range.", .list = true, .min = 1),
    INCLUDE(rest_range_fields), INCLUDE(rest_selection_fields),
    OPTIONAL("deleted_only", BOOL, "Only bring back keys that are missing now, and leave all others alone."),
    OPTIONAL("if_rev", INT64, "Fail with 412 if a key to be written changed after this revision.", .min = 1),
    INCLUDE(report_change_fields),
    {0}};

const struct rest_route rest_restore_routes[] = {
    ROUTE(GET, "/restore/points", get_restore_points, "List what can be restored",
          .doc = "Every moment from `oldest` on can be restored, and so can older checkpoints. "
                 "The lists start with the newest item.",
          .access = REST_USER, .params = report_branch_fields,
          .response = FIELDS(
              REQUIRED("oldest", OBJECT, "The start of the kept log.", REPORT_MOMENT),
              REQUIRED("newest", OBJECT, "The last write.", REPORT_MOMENT),
              REQUIRED("checkpoints", OBJECT, "The checkpoints, without sizes.", .list = true, REPORT_CHECKPOINT),
              REQUIRED("marks", OBJECT, "The marks.", .list = true, .of = mark_fields, .title = "Mark"),
              REQUIRED("restores", OBJECT, "Earlier restores of the whole database.", .list = true, .of = FIELDS(
                  INCLUDE(report_moment_fields),
                  REQUIRED("restored_revision", INT64, "The revision that it brought back."),
                  REQUIRED("previous_revision", INT64, "The revision that undoes it."))),
              OPTIONAL("restoring", OBJECT, "A restore of the whole database that is in progress.", .of = FIELDS(
                  REQUIRED("started", TIME, "When it began."),
                  OPTIONAL("restored_revision", INT64, "The revision that it brings back, once that is known."))))),
    ROUTE(GET, "/marks", list_marks, "List the marks",
          .access = REST_USER, .params = report_branch_fields,
          .response = FIELDS(REQUIRED("items", OBJECT, "The last 1,000 marks, newest first.", .list = true,
                                      .of = mark_fields, .title = "Mark"))),
    ROUTE(POST, "/marks", add_mark, "Label the present moment",
          .access = REST_USER, .status = 201, .params = report_branch_fields,
          .body = FIELDS(REQUIRED("text", TEXT, "One line, which every user can read.", .min = 1,
                                  .max = MARK_TEXT_MAX)),
          .response = mark_fields),
    ROUTE(DELETE, "/marks", remove_marks, "Remove the marks with a label",
          .doc = "You can remove your own marks. The role root can remove everybody's.",
          .access = REST_USER,
          .params = FIELDS(REQUIRED("text", TEXT, "The label.", .min = 1, .max = MARK_TEXT_MAX),
              OPTIONAL("revision", INT64, "Only the marks of this revision.", .min = 1),
              INCLUDE(report_branch_fields)),
          .response = FIELDS(REQUIRED("items", OBJECT, "The removed marks, newest first.", .list = true,
                                      .of = mark_fields, .title = "Mark"))),
    ROUTE(POST, "/undo", undo, "Undo changes",
          .doc = "Reverses one revision, several, or a period, as `t4 undo` does. It fails with 412 if one of their keys "
                 "has changed since or, in an object, one of their fields. You need read and write permission "
                 "on the keys. To undo a part, name a range or keys.",
          .access = REST_RIGHTS, .dry_run = true,
          .params = FIELDS(INCLUDE(report_listing_fields), INCLUDE(report_branch_fields)),
          .body = FIELDS(OPTIONAL("revision", INT64, "The revision of the change.", .min = 2),
              OPTIONAL("revisions", INT64, "Or up to 10,000 revisions.", .list = true, .min = 2),
              OPTIONAL("since", MOMENT, "Or the changes after this moment, except routine ones.", .min = 1),
              OPTIONAL("until", MOMENT, "With `since`: up to and including this moment.", .min = 1),
              OPTIONAL("user", TEXT, "Only this user's changes.", .min = 1),
              INCLUDE(report_filter_fields),
              OPTIONAL("on_conflict", TEXT, "What happens to later changes of the same field or key. The default is `fail`.",
                       .choices = ON_CONFLICT),
              INCLUDE(which_keys_fields)),
          .response = FIELDS(INCLUDE(report_plan_fields),
              REQUIRED("leases", INT, "The leases that the change had ended, and that were granted again."),
              OPTIONAL("whole", BOOL, "The change was a restore of the whole database, and nothing followed it. "
                       "So another such restore reverses it. Only a dry run counts the keys."))),
    ROUTE(POST, "/keys:restore", restore_keys, "Restore some keys",
          .doc = "The keys get their old values in one transaction, which `--max-txn-ops` does not limit, or in several `steps` if they are too large for one. "
                 "You need read and write permission on them. If `revision` is missing, no key differed. "
                 "With `object` or `namespace` and without a moment, deleted objects come back as they were "
                 "before their deletion began, with their dependents. Several objects of a kind also take `steps`.",
          .access = REST_RIGHTS, .dry_run = true,
          .params = FIELDS(INCLUDE(report_listing_fields), INCLUDE(report_branch_fields)),
          .body = FIELDS(
              INCLUDE(which_keys_fields), INCLUDE(to_fields),
              OPTIONAL("no_dependents", BOOL, "Only list what was deleted with the selected objects.")),
          .response = report_plan_fields),
    ROUTE(POST, "/restore", restore_database, "Restore the whole database in place",
          .doc = "It deletes no history, so another restore undoes it. To look at the past first, "
                 "create a branch.",
          .dry_run = true, .may_take_long = true, .params = report_branch_fields,
          .body = FIELDS(INCLUDE(to_fields),
              OPTIONAL("with_users", BOOL, "Also restore users and roles. Everyone must log in again."),
              OPTIONAL("keep_scripts", BOOL, "Keep today's modules and triggers."),
              OPTIONAL("confirm", BOOL, "Must be true, except in a dry run.")),
          .response = FIELDS(INCLUDE(report_replaced_fields),
              OPTIONAL("writes", INT, "In a dry run: the keys that would get another value."),
              OPTIONAL("deletes", INT, "In a dry run: the keys that would be deleted."))),
    {0}};
/* clang-format on */
