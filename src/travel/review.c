/*
 * review.c - lets the value formats warn about a restore, and shows them the present.
 *
 * Only a danger stops the request.  A review that fails is a danger too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/encode.h"
#include "base/parse.h"
#include "travel/plan_int.h"

#define WARNINGS_MAX 1000u
#define WARNINGS_BYTES (256u << 10)
#define WARNING_BYTES 1024u
#define SCANNED_BYTES (UINT64_C(512) << 20)
#define ROW_BYTES 256u /* also bounds the number of rows */
#define VIEWS_MAX 32u
#define DANGERS_MAX 16u
#define DANGER_BYTES 32u
#define MISSING_LISTED 200 /* more would crowd out the other warnings */

struct reviewer {
    const struct travel_context *context;
    t4_report *report;
    const char *accept;
    bool is_partial; /* other parts of the change have their own reviews */
    const t4_warning *first_danger;
    struct past past;
    struct past_view_options options;
    struct past_view *view;
    unsigned views;
    uint64_t bytes;
};

/* --- warnings ----------------------------------------------------------------------- */

bool
travel_append_label(struct buffer *out, const struct formats *formats,
                    struct t4_slice key, struct t4_name *name)
{
    bool is_known = formats_name(formats, key, slice_of("", 0), name) != NULL;

    if (is_known)
        formats_write_label(out, name);
    else
        buffer_append_slice(out, key);
    return is_known;
}

static bool
has_room(const t4_report *r)
{
    size_t bytes = 0;

    if (r->n_warnings >= WARNINGS_MAX)
        return false;
    for (size_t i = 0; i < r->n_warnings; i++)
        bytes += r->warnings[i]->key.len + strlen(r->warnings[i]->text);
    return bytes < WARNINGS_BYTES;
}

/* The text may quote values, and must be one line of UTF-8 for the wire. */
static t4_warning *
add_warning(t4_report *r, struct t4_slice key, const char *text, bool is_listed)
{
    const uint8_t *p = (const uint8_t *)text, *end = p + strnlen(text, WARNING_BYTES);
    struct buffer plain = {0};
    t4_warning *w;

    r->warned++;
    if (!is_listed)
        return NULL;
    while (p < end) {
        size_t n = utf8_length(p, (size_t)(end - p));

        if (n == 0 || utf8_is_control(p))
            buffer_append_u8(&plain, '?');
        else
            buffer_append(&plain, p, n);
        p += n > 0 ? n : 1;
    }
    buffer_append_u8(&plain, 0);
    w = travel_add_warning(r);
    w->key = owned_copy(owned_of(r), key);
    w->text = travel_text(r, (const char *)plain.data);
    buffer_free(&plain);
    return w;
}

void
travel_warn(t4_report *r, struct t4_slice key, const char *text)
{
    add_warning(r, key, text, has_room(r));
}

void
travel_warn_once(t4_report *r, const char *text)
{
    for (size_t i = 0; i < r->n_warnings; i++)
        if (strcmp(r->warnings[i]->text, text) == 0)
            return;
    add_warning(r, slice_of("", 0), text, true);
}

void
travel_warn_missing(t4_report *r, struct t4_slice key, const char *text)
{
    t4_warning *w =
        add_warning(r, key, text, r->missing++ < MISSING_LISTED && has_room(r));

    if (w != NULL)
        w->missing = true;
}

void
travel_warn_if_terminating(const struct travel_context *c, struct travel_turn turn,
                           const t4_kv *wanted, t4_report *r)
{
    if (turn.place > 0 && travel_is_deleting(c->node_options->formats, wanted))
        travel_warn_missing(r, wanted->key,
                            "the objects that it had lost by then stay missing; t4 "
                            "restore --in-place --namespace brings back all of it");
}

/* The first warning with each name is always listed. */
static void
note_danger(void *arg, struct t4_slice key, const char *word, const char *text)
{
    struct reviewer *r = arg;
    t4_report *report = r->report;
    size_t n = strspn(word, "abcdefghijklmnopqrstuvwxyz-");
    struct t4_slice name =
        n > 0 && n <= DANGER_BYTES ? slice_of(word, n) : slice_str("other");
    bool is_new = !value_list_has(r->accept, name) && report->n_dangers < DANGERS_MAX;
    t4_warning *w;

    for (size_t i = 0; i < report->n_warnings && r->is_partial; i++)
        if (slice_equal(report->warnings[i]->key, key) &&
            strcmp(report->warnings[i]->text, text) == 0)
            return;
    for (size_t i = 0; i < report->n_dangers; i++)
        is_new &= !slice_equal(report->dangers[i], name);
    w = add_warning(report, key, text, is_new || has_room(report));
    if (w != NULL)
        w->danger = (const char *)owned_copy(owned_of(report), name).data;
    if (is_new)
        travel_add_danger(report, name);
    if (is_new && r->first_danger == NULL)
        r->first_danger = w;
}

static t4_status
refuse_dangers(const struct reviewer *r, struct error *error)
{
    struct buffer text = {0};

    travel_append_label(&text, r->context->node_options->formats, r->first_danger->key,
                        &(struct t4_name){0});
    error_set(
        error, T4_E_PRECONDITION, "nothing was written, because of a danger: %.*s%s%s",
        SLICE_ARGS(buffer_slice(&text)), text.len > 0 ? ": " : "", r->first_danger->text);
    error_cause(error, CAUSE_DANGER);
    buffer_clear(&text);
    for (size_t i = 0; i < r->report->n_dangers; i++)
        buffer_printf(&text, "%s%.*s", i > 0 ? "," : "",
                      SLICE_ARGS(r->report->dangers[i]));
    error_hint(error, "a dry run lists all dangers; to go ahead, accept %.*s",
               SLICE_ARGS(buffer_slice(&text)));
    buffer_free(&text);
    return T4_E_PRECONDITION;
}

t4_status
plan_add_danger(const struct travel_context *c, const struct travel_request *q,
                t4_report *report, const char *name, const char *text,
                struct error *error)
{
    struct reviewer r = {
        .context = c, .report = report, .accept = q->change.accept, .is_partial = true};

    note_danger(&r, slice_of("", 0), name, text);
    if (r.first_danger == NULL || q->dry_run || c->progress->has_begun)
        return T4_OK;
    return refuse_dangers(&r, error);
}

static void
warn(void *arg, struct t4_slice key, const char *text)
{
    const struct reviewer *r = arg;

    if (!r->is_partial)
        travel_warn(r->report, key, text);
}

/* --- the present -------------------------------------------------------------------- */

bool
travel_may_read(const struct travel_context *c, struct t4_slice key,
                struct t4_slice range_end)
{
    return !travel_is_limited(c) || c->may_access(c->arg, T4_ACCESS_READ, key, range_end);
}

/* The caller of a resumed change may have lost the role root since. */
bool
travel_may_change(const struct travel_context *c, struct t4_slice key)
{
    return (!travel_is_limited(c) && c->progress->present == 0) ||
           (c->may_access(c->arg, T4_ACCESS_READ, key, slice_of("", 0)) &&
            c->may_access(c->arg, T4_ACCESS_WRITE, key, slice_of("", 0)));
}

struct t4_row
travel_row(const t4_kv *kv)
{
    return (struct t4_row){kv->key,          kv->value,   kv->create_revision,
                           kv->mod_revision, kv->version, kv->lease};
}

/* A view only moves forward, so going back takes a new one of the same moment. */
static t4_status
move_to(struct reviewer *r, struct t4_slice key, struct t4_slice range_end,
        struct error *error)
{
    struct past_view *old = r->view;
    t4_status status = T4_E_NOSPACE;

    if (old != NULL && past_narrow(old, key, range_end))
        return T4_OK;
    r->view = NULL;
    if (r->views++ < VIEWS_MAX)
        status = past_open(&r->past, &r->options, &r->view, error);
    past_close(old); /* only now, because the two share their runs */
    if (status == T4_E_NOMEM && old != NULL) /* one alone may fit */
        status = past_open(&r->past, &r->options, &r->view, error);
    if (status != T4_OK)
        return status;
    r->options.moment.revision = past_moment(r->view).revision;
    past_narrow(r->view, key, range_end);
    return T4_OK;
}

static t4_status
scan(void *arg, struct t4_slice key, struct t4_slice range_end, t4_row_fn *visit,
     void *visit_arg)
{
    struct reviewer *r = arg;
    struct error error = {0};
    t4_status status;
    t4_kv kv;

    if (key.len == 0 || key.len > KEY_BYTES_MAX || range_end.len > KEY_BYTES_MAX + 1)
        return T4_E_INVALID;
    if (!travel_may_read(r->context, key, range_end))
        return T4_E_DENIED;
    r->bytes += ROW_BYTES;
    status = r->bytes > SCANNED_BYTES ? T4_E_NOSPACE : move_to(r, key, range_end, &error);
    while (status == T4_OK && (status = past_next(r->view, &kv, &error)) == T4_OK) {
        struct t4_row row = travel_row(&kv);

        r->bytes += kv.key.len + kv.value.len + ROW_BYTES;
        status = r->bytes > SCANNED_BYTES ? T4_E_NOSPACE : visit(visit_arg, &row);
    }
    return status == T4_DONE ? T4_OK : status;
}

t4_status
travel_review(const struct travel_context *c, const struct travel_request *q,
              const struct past_database *d, const struct t4_row *rows, size_t n,
              struct t4_order *order, t4_report *report, struct error *error)
{
    struct reviewer r = {.context = c,
                         .report = report,
                         .accept = q->change.accept,
                         .is_partial = order == NULL,
                         .past = travel_past(c),
                         .options = {.database = *d,
                                     .moment.revision = c->progress->present,
                                     .is_for_lookups = true}};
    struct t4_review review = {.size = sizeof review,
                               .rows = rows,
                               .n_rows = n,
                               .arg = &r,
                               .scan = scan,
                               .warn = warn,
                               .order = q->change.one_revision ? NULL : order,
                               .danger = note_danger};

    r.past.refusal = &(const struct usage_refusal *){NULL}; /* it is not the request's */
    if (formats_review(c->node_options->formats, &review, &(struct error){0}) != T4_OK)
        note_danger(&r, slice_of("", 0), "unchecked",
                    "the restored objects could not be checked against the present");
    report->bytes_read += (int64_t)r.past.bytes_read;
    past_close(r.view);
    if (r.first_danger == NULL || q->dry_run || c->progress->has_begun)
        return T4_OK;
    return refuse_dangers(&r, error);
}
