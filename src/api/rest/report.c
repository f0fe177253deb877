/*
 * report.c - turns the parts of a t4_report into JSON.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "api/decoded/export.h"
#include "api/rest/report_int.h"
#include "base/json_writer.h"

#define SHOWN_KEY_BYTES 200u /* in a message */

/* clang-format off */
const struct rest_field report_branch_fields[] = {
    OPTIONAL("branch", TEXT, "A branch instead of this server's database. Needs the role root."),
    {0}};

const struct rest_field report_preview_fields[] = {
    OPTIONAL("preview", INT, "Return at most this many bytes of each value. 0 leaves values out."),
    INCLUDE(rest_decode_fields),
    {0}};

const struct rest_field report_listing_fields[] = {
    OPTIONAL("limit", INT, "List at most this many changes, and as many conflicts. It never limits the write.",
             .min = 1, .max = TRAVEL_LIST_MAX, .preset = "1000"),
    INCLUDE(report_preview_fields),
    {0}};

const struct rest_field report_source_fields[] = {
    OPTIONAL("rev", INT64, "Take the source at this revision instead of the present.", .min = 1),
    OPTIONAL("at", TIME, "Or at this time or mark. A number from 2 to 10^12 is a revision.", .min = 1),
    OPTIONAL("checkpoint", INT64, "Or at this checkpoint.", .min = 1),
    {0}};

const struct rest_field report_moment_fields[] = {
    REQUIRED("revision", INT64, "The revision."),
    OPTIONAL("time", TIME, "The time, if it is known."),
    {0}};

const struct rest_field report_checkpoint_fields[] = {
    REQUIRED("id", INT64, "The checkpoint's number."),
    INCLUDE(report_moment_fields),
    OPTIONAL("bytes", INT, "The size of its files, which other checkpoints may share."),
    OPTIONAL("runs", INT, "The number of its sorted runs."),
    {0}};

const struct rest_field report_author_fields[] = {
    OPTIONAL("time", TIME, "When it was written. Missing if that part of the log was not read."),
    OPTIONAL("user", TEXT, "The author. Without authentication, the name in the client's certificate."),
    OPTIONAL("via", TEXT, "How the write arrived: api, command, console, library, script, trigger or server."),
    OPTIONAL("name", TEXT, "The script, trigger or task that wrote."),
    OPTIONAL("request_id", TEXT, "The id that the client sent."),
    OPTIONAL("manager", TEXT, "With `decode`: the program that wrote, if a value format can tell."),
    {0}};

const struct rest_field report_tally_fields[] = {
    OPTIONAL("kind", TEXT, "A kind of object."),
    OPTIONAL("group", TEXT, "Its group."),
    OPTIONAL("prefix", BYTES, "Instead of a kind, for keys that no value format knows."),
    REQUIRED("count", INT, "The number of changes."),
    OPTIONAL("created", INT, "In a restore: how many of them create a key."),
    OPTIONAL("updated", INT, "How many replace a value."),
    OPTIONAL("deleted", INT, "How many delete a key."),
    {0}};

static const struct rest_field planned_fields[] = {
    REQUIRED("key", BYTES, "The key."),
    REQUIRED("type", TEXT, "What taking the source does to the target.", .choices = REPORT_TYPES),
    REQUIRED("conflict", BOOL, "The target changed it too. The author is the target's."),
    OPTIONAL("source", BYTES, "The value to be written. Missing for a deletion."),
    OPTIONAL("target", BYTES, "The present value, if the key exists."),
    OPTIONAL("base", BYTES, "In a conflict of a merge: the value in the base."),
    OPTIONAL("source_mod_revision", INT64, "In a conflict: the key's `mod_revision` in the source, if it exists there."),
    OPTIONAL("target_mod_revision", INT64, "And in the target."),
    OPTIONAL("truncated", BOOL, "`preview` cut a value short, or the response had no room to decode it."),
    INCLUDE(rest_decoded_fields), INCLUDE(rest_diff_fields),
    OPTIONAL("source_fields", OBJECT, "With `decode`, in a conflict: from the base to the source.", REST_CHANGED_FIELDS),
    OPTIONAL("target_fields", OBJECT, "And from the base to the target.", REST_CHANGED_FIELDS),
    INCLUDE(report_author_fields),
    {0}};

const struct rest_field report_change_fields[] = {
    OPTIONAL("accept", TEXT, "The `dangers` that do not stop it, separated by commas. Any other makes it fail with 428.", .max = 1024),
    OPTIONAL("one_revision", BOOL, "Write one transaction, even for several objects of a kind, or fail if that is too large. Watchers may then miss objects."),
    OPTIONAL("print", TEXT, "Write nothing, and return `text` for kubectl. Secrets need `show_secrets`.", .choices = EXPORT_FORMS),
    OPTIONAL("into_namespace", TEXT, "With `print`: make copies in this namespace.", .min = 1, .max = 63),
    {0}};

const struct rest_field report_plan_fields[] = {
    OPTIONAL("revision", INT64, "The new revision. Missing if nothing was written."),
    REQUIRED("source_revision", INT64, "The revision that the values come from."),
    REQUIRED("target_revision", INT64, "The revision that they were compared with."),
    REQUIRED("count", INT, "The number of keys that change."),
    REQUIRED("writes", INT, "How many of them get a value."),
    REQUIRED("deletes", INT, "How many of them are deleted."),
    REQUIRED("skipped", INT, "Keys that stay as they are, because they cannot have their lease, or it has ended only in a merge's source."),
    REQUIRED("conflicts", INT, "Keys that the target has changed too."),
    REQUIRED("unresolved", INT, "In a dry run: the conflicts that would prevent the write."),
    REQUIRED("items", OBJECT, "The changes and conflicts, by key.", .list = true,
             .of = planned_fields, .title = "PlannedChange"),
    REQUIRED("complete", BOOL, "`items` lists all of them. The counts are always complete."),
    OPTIONAL("steps", INT64, "The revisions of a change that took several transactions, up to 100,000. To reverse it, undo them.", .list = true),
    OPTIONAL("transactions", INT, "With `steps`: how many there were in all."),
    OPTIONAL("kinds", OBJECT, "The changes of objects, counted by kind.", REPORT_TALLIES),
    OPTIONAL("warnings", OBJECT, "What does not come back as it was.", .list = true,
             .title = "Warning", .of = FIELDS(
        REQUIRED("key", BYTES, "The key."),
        INCLUDE(rest_object_fields),
        OPTIONAL("danger", TEXT, "Its name, if it stops a request that does not accept it."),
        OPTIONAL("missing", BOOL, "The object does not come back."),
        REQUIRED("text", TEXT, "One sentence."))),
    OPTIONAL("dangers", TEXT, "In a dry run: the dangers that the request has not accepted.", .list = true),
    OPTIONAL("missing", INT, "The number of objects that do not come back. `warnings` says why."),
    OPTIONAL("dependents", INT, "The number of objects beyond the selection that come back with it."),
    OPTIONAL("text", TEXT, "With `print`, instead of `items`: YAML, or a shell script."),
    OPTIONAL("clock_warning", TEXT, "Why the given time may have selected the wrong revision."),
    OPTIONAL("warnings_omitted", INT, "The number of further warnings."),
    {0}};

const struct rest_field report_replaced_fields[] = {
    OPTIONAL("revision", INT64, "The new revision. Missing if nothing was written."),
    OPTIONAL("previous_revision", INT64, "The last revision before it. Restore that one to undo."),
    OPTIONAL("restored", OBJECT, "The moment that the keys come from.", REPORT_MOMENT),
    OPTIONAL("clock_warning", TEXT, "Why the given time may have selected the wrong revision."),
    OPTIONAL("scripts", OBJECT, "The modules and triggers that a restore or a reset changes.", .list = true, .of = FIELDS(
        REQUIRED("kind", TEXT, "`module` or `trigger`."),
        REQUIRED("name", TEXT, "Its name."),
        REQUIRED("change", TEXT, "`added`, `removed` or `changed`."),
        REQUIRED("detail", TEXT, "For people: versions, modes, and `rights=definer`."))),
    {0}};
/* clang-format on */

const struct t4_slice *
report_slices(struct rest_call *c, const char *name, size_t *n)
{
    const json_t *list = json_object_get(c->in, name);
    struct t4_slice *slices;

    *n = json_array_size(list);
    slices = owned_add(c->memory, (*n + 1) * sizeof *slices);
    for (size_t i = 0; i < *n; i++)
        slices[i] = rest_slice(json_array_get(list, i));
    return slices;
}

const int64_t *
report_numbers(struct rest_call *c, const char *name, size_t *n)
{
    const json_t *list = json_object_get(c->in, name);
    int64_t *numbers;

    *n = json_array_size(list);
    numbers = owned_add(c->memory, (*n + 1) * sizeof *numbers);
    for (size_t i = 0; i < *n; i++)
        numbers[i] = json_integer_value(json_array_get(list, i));
    return numbers;
}

bool
report_confirmed(struct rest_call *c, const char *consequence)
{
    return c->dry_run || rest_bool(c->in, "confirm") ||
           rest_fail(c, PROBLEM_UNCONFIRMED, "%s; send \"confirm\": true to go ahead",
                     consequence);
}

static t4_report *
ask_for_text(struct rest_call *c, struct travel_request q)
{
    struct export_options o = {
        (enum export_form)rest_choice(c->in, "print", EXPORT_FORMS),
        rest_bytes(c->in, "into_namespace"), 2 * REPORT_BYTES};
    struct buffer text = {0};
    struct error error = {0};
    t4_report *r;

    export_prepare(&q, &o);
    if ((r = rest_travel(c, &q)) == NULL)
        return NULL;
    if (export_report(&text, &c->view.decoder, &o, r, &error) == T4_E_DENIED)
        rest_fail(c, PROBLEM_UNCONFIRMED, "%s; add ?decode&show_secrets to get them",
                  error.message);
    else if (error.status != T4_OK)
        rest_fail_error(c, &error);
    else if (!rest_hold_memory(c, 3 * text.len))
        rest_fail(c, PROBLEM_BUSY, "the server has too little memory for the text");
    else
        rest_set_bytes(c->out, "text", buffer_slice(&text));
    buffer_free(&text);
    r->n_changes = r->n_conflicts = 0;
    if (c->problem == PROBLEM_NONE)
        return r;
    owned_free(r);
    return NULL;
}

void
report_ask(struct rest_call *c, struct travel_request q, report_show_fn *show)
{
    t4_report *r;

    if (!rest_read_view(c))
        return;
    if (rest_has(c->in, "into_namespace") && !rest_has(c->in, "print")) {
        rest_fail(c, PROBLEM_INVALID, "\"into_namespace\" needs \"print\"");
        return;
    }
    q.change.accept = rest_text(c->in, "accept");
    q.change.one_revision = rest_bool(c->in, "one_revision");
    q.change.no_dependents = rest_bool(c->in, "no_dependents");
    if (q.branch == NULL)
        q.branch = rest_text(c->in, "branch");
    if (q.limit > 0)
        q.max_bytes = REPORT_BYTES;
    q.object = rest_bytes(c->in, "object");
    q.name_space = rest_bytes(c->in, "namespace");
    q.keys_only = c->view.preview == REST_NO_VALUE && !c->view.decodes;
    q.dry_run = c->dry_run;
    q.with_managers = rest_bool(c->in, "decode") && !rest_has(c->in, "print") &&
                      (q.dry_run || !travel_op_writes(q.op));
    r = rest_has(c->in, "print") ? ask_for_text(c, q) : rest_travel(c, &q);
    if (r != NULL && show != NULL)
        show(c, r);
    owned_free(r);
}

void
report_set_moment(json_t *o, t4_moment m)
{
    rest_set_int(o, "revision", m.revision);
    if (m.time_ms > 0)
        rest_set_int(o, "time", m.time_ms);
}

void
report_set_checkpoint(json_t *o, const t4_period *p)
{
    rest_set_int(o, "id", p->last.checkpoint);
    report_set_moment(o, p->last);
    if (p->runs > 0) {
        rest_set_int(o, "bytes", p->bytes);
        rest_set_int(o, "runs", p->runs);
    }
}

static int
compare_revision(const void *revision, const void *transaction)
{
    int64_t a = *(const int64_t *)revision,
            b = (*(const t4_transaction *const *)transaction)->revision;

    return (a > b) - (a < b);
}

const t4_transaction *
report_author(const t4_report *r, int64_t revision)
{
    const t4_transaction **found = NULL;

    if (r->n_transactions > 0)
        found = bsearch(&revision, r->transactions, r->n_transactions, sizeof *found,
                        compare_revision);
    return found != NULL ? *found : NULL;
}

static void
set_unless_empty(json_t *o, const char *name, struct t4_slice text)
{
    if (text.len > 0)
        rest_set_bytes(o, name, text);
}

static void
write_unless_empty(struct rest_item *item, const char *name, struct t4_slice text)
{
    if (text.len > 0)
        jw_string(item->out, name, text);
}

void
report_write_author(struct rest_item *item, const t4_transaction *t)
{
    if (t == NULL)
        return;
    jw_number(item->out, "time", t->time_ms);
    write_unless_empty(item, "user", t->user);
    write_unless_empty(item, "via", slice_str(t->via));
    write_unless_empty(item, "name", t->name);
    write_unless_empty(item, "request_id", t->request_id);
    write_unless_empty(item, "manager", t->manager);
}

const char *
report_type(const t4_difference *d)
{
    if (d->before == NULL)
        return "created";
    return d->after == NULL ? "deleted" : "updated";
}

void
report_write_value(struct rest_item *item, const char *name, const char *decoded,
                   const t4_kv *kv)
{
    struct t4_slice value;

    if (kv == NULL || !rest_decode(item, decoded, kv) ||
        item->view->preview == REST_NO_VALUE)
        return;
    value = rest_shorten(kv->value, item->view->preview);
    jw_string_or_bytes(item->out, name, value);
    item->is_truncated |= value.len < kv->value.len;
}

void
report_name_change(struct rest_item *item, const t4_difference *d)
{
    jw_string_or_bytes(item->out, "key", d->key);
    jw_text(item->out, "type", report_type(d));
    rest_write_object(item, d->key, d->after != NULL ? d->after : d->before);
}

void
report_write_sides(struct rest_item *item, const char *before, const char *after,
                   const t4_difference *d)
{
    report_write_value(item, before, d->after == NULL ? "decoded" : NULL, d->before);
    report_write_value(item, after, d->before == NULL ? "decoded" : NULL, d->after);
    rest_write_fields(item, "fields", d->before, d->after);
}

static void
set_unless_zero(json_t *o, const char *name, int64_t n)
{
    if (n != 0)
        rest_set_int(o, name, n);
}

void
report_set_tallies(json_t *o, const char *name, const t4_report *r)
{
    for (size_t i = 0; i < r->n_tallies; i++) {
        const t4_tally *t = r->tallies[i];
        json_t *item = rest_add(o, name);

        if (t->kind.len > 0)
            rest_set_bytes(item, "kind", t->kind);
        else
            rest_set_bytes(item, "prefix", t->prefix);
        set_unless_empty(item, "group", t->group);
        rest_set_int(item, "count", t->count);
        set_unless_zero(item, "created", t->created);
        set_unless_zero(item, "updated", t->updated);
        set_unless_zero(item, "deleted", t->deleted);
    }
}

/* --- merges and restores ------------------------------------------------------------ */

static void
add_planned(struct rest_call *c, const t4_report *r, const t4_difference *d,
            bool conflict)
{
    struct rest_item item = rest_item_begin(&c->view, &c->items, nullptr);

    report_name_change(&item, d);
    jw_bool(item.out, "conflict", conflict);
    if (conflict && d->after != nullptr && d->after->mod_revision > 0)
        jw_i64(item.out, "source_mod_revision", d->after->mod_revision);
    if (conflict && d->before != nullptr && d->before->mod_revision > 0)
        jw_i64(item.out, "target_mod_revision", d->before->mod_revision);
    /* A plan has no next page, and the caller needs all keys to decide about them. */
    item.is_truncated = rest_view_is_full(&c->view);
    if (!item.is_truncated) {
        report_write_sides(&item, "target", "source", d);
        report_write_value(&item, "base", NULL, d->base);
        rest_write_fields(&item, "source_fields", d->base, d->after);
        rest_write_fields(&item, "target_fields", d->base, d->before);
    }
    report_write_author(&item, report_author(r, d->revision));
    rest_item_end(&item);
}

static void
warn_of_clock(struct rest_call *c, const t4_report *r)
{
    if (r->n_problems > 0)
        rest_set_bytes(c->out, "clock_warning", r->problems[0]);
}

static void
list_warnings(struct rest_call *c, const t4_report *r)
{
    struct buffer json = {};

    for (size_t i = 0; i < r->n_warnings; i++) {
        const t4_warning *w = r->warnings[i];
        struct rest_item item = rest_item_begin(&c->view, &json, nullptr);

        jw_string_or_bytes(&json, "key", w->key);
        rest_write_object(&item, w->key, NULL);
        write_unless_empty(&item, "danger", slice_str(w->danger));
        if (w->missing)
            jw_bool(&json, "missing", true);
        jw_text(&json, "text", w->text);
        rest_item_end(&item);
    }
    if (json.len > 0)
        rest_add_bytes(c->out, "warnings", buffer_slice(&json));
    buffer_free(&json);
    for (size_t i = 0; i < r->n_dangers; i++)
        rest_add_bytes(c->out, "dangers", r->dangers[i]);
    set_unless_zero(c->out, "missing", r->missing);
    set_unless_zero(c->out, "dependents", r->dependents);
    set_unless_zero(c->out, "warnings_omitted", r->warned - (int64_t)r->n_warnings);
}

/* A conflict that the source wins is in both lists.  An undo's has only the disputed fields. */
static void
list_planned(struct rest_call *c, const t4_report *r)
{
    size_t i = 0;

    for (size_t k = 0; k < r->n_conflicts; k++) {
        struct t4_slice key = r->conflicts[k]->key;

        for (; i < r->n_changes && slice_compare(r->changes[i]->key, key) <= 0; i++)
            if (!slice_equal(r->changes[i]->key, key) || rest_has(c->in, "on_conflict"))
                add_planned(c, r, r->changes[i], false);
        add_planned(c, r, r->conflicts[k], true);
    }
    for (; i < r->n_changes; i++)
        add_planned(c, r, r->changes[i], false);
}

static void
refuse_plan(struct rest_call *c, const t4_report *r)
{
    const t4_transaction *t = report_author(r, r->conflicts[0]->revision);
    struct t4_slice user = t != NULL && t->user.len > 0 ? t->user : slice_str("someone");
    struct t4_slice key = rest_shorten(r->conflicts[0]->key, SHOWN_KEY_BYTES);

    if (rest_has(c->in, "strategy")) /* only a merge has one */
        rest_fail(
            c, PROBLEM_CONFLICT,
            "nothing was merged: %" PRId64
            " of the conflicts lack a decision or are newer than if_rev"
            "; list them with ?dry_run, then name each key in take_source or keep_target",
            r->unresolved);
    else if (rest_has(c->in, "since") || rest_has(c->in, "revisions"))
        rest_fail(c, PROBLEM_PRECONDITION,
                  "%.*s has changed again, so nothing was undone; ?dry_run lists all "
                  "conflicts, "
                  "and on_conflict decides them",
                  SLICE_ARGS(key));
    else
        rest_fail(c, PROBLEM_PRECONDITION,
                  "%.*s changed %.*s after revision %" PRId64
                  ", so nothing was restored; ?dry_run lists all such keys",
                  SLICE_ARGS(user), SLICE_ARGS(key),
                  rest_int(c->in, rest_has(c->in, "if_rev") ? "if_rev" : "revision"));
    rest_set_text(c->out, "cause",
                  rest_has(c->in, "strategy") ? "undecided-conflicts" : "changed-since");
}

#define STEPS_LISTED 100000 /* more than an undo takes, so nobody undoes only a part */

static void
list_steps(struct rest_call *c, const t4_report *r)
{
    int64_t listed = 0;

    for (size_t i = 0; i < r->n_transactions; i++)
        for (int64_t each = travel_first_revision(r->transactions[i]);
             each <= r->transactions[i]->revision && listed++ < STEPS_LISTED; each++)
            rest_add_int(c->out, "steps", each);
    rest_set_int(c->out, "transactions", travel_count_written(r));
}

void
report_show_plan(struct rest_call *c, const t4_report *r)
{
    if (r->unresolved > 0 && !c->dry_run) {
        refuse_plan(c, r);
        return;
    }
    if (r->revision > 0)
        rest_set_int(c->out, "revision", r->revision);
    rest_set_int(c->out, "source_revision", r->at.revision);
    rest_set_int(c->out, "target_revision", r->target_revision);
    rest_set_int(c->out, "count", r->count);
    rest_set_int(c->out, "writes", r->created + r->updated);
    rest_set_int(c->out, "deletes", r->deleted);
    rest_set_int(c->out, "skipped", r->skipped);
    rest_set_int(c->out, "conflicts", r->conflicting);
    rest_set_int(c->out, "unresolved", r->unresolved);
    rest_set_bool(c->out, "complete", !r->more);
    if (r->revision > 0 && r->n_transactions > 1)
        list_steps(c, r);
    report_set_tallies(c->out, "kinds", r);
    list_warnings(c, r);
    warn_of_clock(c, r);
    list_planned(c, r);
}

void
report_show_replaced(struct rest_call *c, const t4_report *r)
{
    warn_of_clock(c, r);
    if (r->at.revision > 0)
        report_set_moment(rest_object(c->out, "restored"), r->at);
    if (r->revision > 0) {
        rest_set_int(c->out, "revision", r->revision);
        rest_set_int(c->out, "previous_revision", r->before.revision);
    }
    for (size_t i = 0; i < r->n_scripts; i++) {
        json_t *o = rest_add(c->out, "scripts");

        rest_set_text(o, "kind", r->scripts[i]->kind);
        rest_set_text(o, "name", r->scripts[i]->name);
        rest_set_text(o, "change", r->scripts[i]->change);
        rest_set_text(o, "detail", r->scripts[i]->detail);
    }
}
