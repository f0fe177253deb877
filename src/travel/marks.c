/*
 * marks.c - adds, lists and removes marks, and finds the moment of a label.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/encode.h"
#include "base/env/when.h"
#include "base/memory.h"
#include "travel/travel_int.h"

/* --- reading ------------------------------------------------------------------------ */

/* `key` is that of the mark's record.  Both are valid during the call. */
typedef void mark_fn(void *arg, struct t4_slice key, const struct mark *m);

static t4_status
each_mark(const struct travel_context *c, const struct past_database *d, mark_fn *fn,
          void *arg, struct error *error)
{
    struct past_view_options o = {.database = *d,
                                  .system = true,
                                  .key = slice_str(MARK_PREFIX),
                                  .range_end = slice_str(MARK_PREFIX_END)};
    struct past past = travel_past(c);
    struct past_view *view;
    t4_status status = past_open(&past, &o, &view, error);
    struct mark m;
    t4_kv kv;

    while (status == T4_OK && (status = past_next(view, &kv, error)) == T4_OK)
        if (mark_record_decode(kv.value, &m))
            fn(arg, kv.key, &m);
    past_close(view);
    return status == T4_DONE ? T4_OK : status;
}

static void
add_mark(void *report, struct t4_slice, const struct mark *m)
{
    t4_period *p = travel_add_period(report);

    p->kind = T4_PERIOD_MARK;
    p->first = p->last = (t4_moment){m->revision, (int64_t)m->time_ms, 0};
    p->text = (const char *)owned_copy(owned_of(report), m->text).data;
    p->user = owned_copy(owned_of(report), m->user);
}

t4_status
travel_list_marks(const struct travel_context *c, const struct past_database *d,
                  t4_report *report, struct error *error)
{
    t4_status status = each_mark(c, d, add_mark, report, error);

    /* With a damaged newest checkpoint, the list of older ones matters all the more. */
    return status == T4_E_CORRUPT ? T4_OK : status;
}

/* --- labels as moments -------------------------------------------------------------- */

static struct t4_slice
author(const struct travel_context *c)
{
    struct t4_slice user = c->origin.user;

    return user.len > ORIGIN_FIELD_MAX ? slice_of(user.data, ORIGIN_FIELD_MAX) : user;
}

struct search {
    struct t4_slice label, caller;
    bool only_own; /* or those from before authentication was on */
    t4_moment newest;
    struct buffer user;
    bool is_ambiguous, has_skipped;
};

/* Any user may add a mark.  That must not redirect another user's restore. */
static void
match_label(void *arg, struct t4_slice, const struct mark *m)
{
    struct search *s = arg;

    if (!slice_equal(m->text, s->label))
        return;
    if (s->only_own && m->user.len > 0 && !slice_equal(m->user, s->caller)) {
        s->has_skipped = true;
        return;
    }
    s->is_ambiguous |= !s->only_own && s->newest.revision > 0 &&
                       !slice_equal(m->user, buffer_slice(&s->user));
    s->newest = (t4_moment){m->revision, (int64_t)m->time_ms, 0};
    buffer_assign(&s->user, m->user);
}

static bool
log_has(const struct travel_context *c, const struct past_database *d, t4_moment at)
{
    struct history_options o = travel_history_options(c, d);
    struct history_moment moment = travel_moment(at);
    struct history_point point;

    return history_find(&o, &moment, &point, &(struct error){0}) == T4_OK &&
           point.revision == at.revision;
}

/*
 * Modules, users and leases change without a new revision.  With `exactly`, the moment also
 * has the mark's time, which leaves out such changes after the mark.
 */
static t4_status
find_label(const struct travel_context *c, const char *database, const char *label,
           bool exactly, bool writes, t4_moment *out, struct error *error)
{
    bool is_explicit = slice_has_prefix(slice_str(label), slice_str(WHEN_MARK_PREFIX));
    uint64_t ms = 0;
    bool is_age = when_parse_age(label, env_wall_ms(c->env), &ms);
    /* Without the prefix it may be a time, which somebody has made a label of. */
    struct search s = {
        .label = slice_str(is_explicit ? label + strlen(WHEN_MARK_PREFIX) : label),
        .caller = author(c),
        .only_own = is_age || (writes && !is_explicit)};
    struct past_database d;
    t4_status status = travel_open(c, database, &d, error);

    if (status == T4_OK)
        status = each_mark(c, &d, match_label, &s, error);
    if (status == T4_OK && s.newest.revision == 0 && s.has_skipped) {
        error_set(error, T4_E_INVALID, "the mark \"%s\" was made by another user", label);
        status = error_hint(error,
                            "check it with t4 mark --list, then put " WHEN_MARK_PREFIX
                            " before the label%s",
                            is_age ? "; for a time, put \"ago\" after it" : "");
    } else if (status == T4_OK && s.newest.revision == 0 && is_age) {
        s.newest.time_ms = (int64_t)ms;
    } else if (status == T4_OK && s.newest.revision == 0) {
        error_set(error, T4_E_INVALID,
                  "\"%.256s\" is not a time, a revision or the label of a mark", label);
        error_cause(error, CAUSE_UNKNOWN_MOMENT);
        status = error_hint(error,
                            "write a time as 14:03, \"yesterday 14:03\" or \"10m ago\"; "
                            "t4 mark --list shows the marks");
    } else if (status == T4_OK && s.is_ambiguous) {
        error_set(error, T4_E_INVALID, "different users have made marks called \"%s\"",
                  label);
        status = error_hint(error, "give the revision instead; t4 mark --list shows it");
    }
    *out = s.newest;
    if (status == T4_OK && s.newest.revision > 0 &&
        !(exactly && log_has(c, &d, s.newest)))
        out->time_ms = 0;
    travel_close(&d);
    buffer_free(&s.user);
    return status;
}

t4_status
travel_find_marks(const struct travel_context *c, struct travel_request *q,
                  struct error *error)
{
    bool exactly = q->op == TRAVEL_FORK || q->op == TRAVEL_WINDOW ||
                   (q->op == TRAVEL_RESTORE && !travel_restores_keys(q));
    t4_status status = T4_OK;

    if (travel_has_name(q->at_mark))
        status = find_label(
            c, q->op == TRAVEL_FORK ? q->other : q->branch, q->at_mark, exactly,
            q->op == TRAVEL_RESTORE || q->op == TRAVEL_MERGE || q->op == TRAVEL_FORGET,
            &q->at, error);
    if (status == T4_OK && travel_has_name(q->before_mark))
        status = find_label(c, q->op == TRAVEL_DIFF ? q->other : q->branch,
                            q->before_mark, false, false, &q->before, error);
    q->at_mark = q->before_mark = NULL;
    return status;
}

/* --- adding and removing ------------------------------------------------------------ */

static t4_status
submit(const struct travel_context *c, const char *database, struct travel_write *w,
       struct error *error)
{
    struct travel_leader leader;
    t4_status status = travel_lead(c, database, &leader, error);

    w->request.origin = c->origin;
    w->request.object_durable = true;
    if (status == T4_OK)
        status = travel_submit(c, leader.node, w, error);
    travel_release(&leader);
    return status;
}

/* Any user may add a mark, and root's terminal prints it. */
static bool
is_plain_line(struct t4_slice text)
{
    if (!utf8_valid(text))
        return false;
    for (const uint8_t *p = text.data; p < text.data + text.len; p++)
        if (*p < 0x20 || *p == 0x7f || (*p == 0xc2 && p[1] < 0xa0))
            return false;
    return true;
}

t4_status
travel_mark(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    struct mark m = {.user = author(c),
                     .text = slice_str(q->text != NULL ? q->text : "")};
    struct travel_write w = {
        .request = {.op = NODE_MARK, .mark = &m, .admit = travel_admit_write}};
    t4_status status;

    if (m.text.len == 0 || m.text.len > MARK_TEXT_MAX || !is_plain_line(m.text))
        return error_set(
            error, T4_E_INVALID,
            "a mark must be 1 to %u bytes of UTF-8 without control characters",
            MARK_TEXT_MAX);
    status = submit(c, q->branch, &w, error);
    if (status == T4_OK) {
        add_mark(report, slice_str(""), &m);
        report->at = report->periods[0]->first;
    }
    return status;
}

struct removal {
    struct travel_write write;
    const struct travel_context *context;
    const struct travel_request *request;
    t4_report *report;
    struct buffer keys;               /* an array of struct t4_slice */
    bool spares_others, takes_others; /* other users' marks with this label */
};

static void
choose_mark(void *arg, struct t4_slice key, const struct mark *m)
{
    struct removal *r = arg;
    const struct travel_request *q = r->request;
    bool is_own = slice_equal(m->user, author(r->context));

    if (!slice_equal(m->text, slice_str(q->text)) ||
        (q->at.revision > 0 && q->at.revision != m->revision))
        return;
    if (!is_own && travel_is_limited(r->context)) {
        r->spares_others = true;
        return;
    }
    r->takes_others |= !is_own;
    key = owned_copy(owned_of(r->report), key);
    buffer_append(&r->keys, &key, sizeof key);
    add_mark(r->report, key, m);
}

static enum etcd_error
admit_removal(struct node_request *request, struct evaluation *e)
{
    const struct removal *r = container_of(request, struct removal, write.request);
    enum etcd_error refusal = travel_admit_write(request, e);

    return refusal == ETCD_OK && r->takes_others && travel_is_limited(r->context)
               ? ETCD_PERMISSION_DENIED
               : refusal;
}

/* A record's key is never used again, so it does not matter what happens after we look. */
t4_status
travel_unmark(const struct travel_context *c, const struct travel_request *q,
              t4_report *report, struct error *error)
{
    struct removal r = {.context = c, .request = q, .report = report};
    struct past_database d;
    t4_status status;

    if (!travel_has_name(q->text))
        return error_set(error, T4_E_INVALID, "the label of the mark is missing");
    status = travel_open(c, q->branch, &d, error);
    if (status == T4_OK)
        status = each_mark(c, &d, choose_mark, &r, error);
    travel_close(&d);
    if (status == T4_OK && r.keys.len == 0) {
        error_set(error, r.spares_others ? T4_E_DENIED : T4_E_NOTFOUND,
                  r.spares_others
                      ? "only its author or root can remove the mark \"%.256s\""
                      : "the mark \"%.256s\" does not exist",
                  q->text);
        status = error_hint(error, "t4 mark --list shows the marks and their authors");
    }
    r.write.request =
        (struct node_request){.op = NODE_UNMARK,
                              .unmark = {(const void *)r.keys.data, report->n_periods},
                              .admit = admit_removal};
    if (status == T4_OK)
        status = submit(c, q->branch, &r.write, error);
    report->count = (int64_t)report->n_periods;
    buffer_free(&r.keys);
    return status;
}
