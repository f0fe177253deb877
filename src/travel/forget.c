/*
 * forget.c - gives up the history before a moment, and reports what still holds it.
 *
 * The request ends once the manifest has it.  The leader's checkpointer and each server do the
 * rest by themselves, and leave their reports in the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/when.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/checkpoint/forget.h"
#include "data/checkpoint/moment.h"
#include "data/script/record.h"
#include "format/places.h"
#include "format/site.h"
#include "node/erasure.h"
#include "plugin/object/parent.h"
#include "travel/travel_int.h"

#define STORE_WAIT_NS (60 * SECOND)
#define POLL_NS (SECOND / 10)
#define BRANCHES_MAX 100u /* that are examined one by one */
#define REPORTS_MAX 64u
#define NAMES_BYTES 512u /* of the unknown objects that are named */

/* --- what holds the past ------------------------------------------------------------ */

/* `count` is the number of holders that are still at work. */
static void
add_holder(t4_report *r, const char *kind, const char *name, bool is_at_work,
           const char *text)
{
    t4_warning *w = travel_add_warning(r);

    w->danger = kind;
    w->key = slice_str(travel_text(r, name));
    w->text = travel_text(r, text);
    r->warned++;
    r->count += is_at_work;
}

static t4_status
add_origin(struct objectlog *log, t4_report *r, struct error *error)
{
    struct object_store *store = objectlog_options(log)->store;
    const struct object_parent *parent = NULL;
    t4_status status = object_folder(store).id == 0
                           ? object_find_parent(store, NULL, &parent, error)
                           : T4_OK;

    if (parent != NULL)
        add_holder(r, "parent", parent->url, false,
                   "it keeps the values that this branch has inherited; run t4 branch "
                   "detach here, unfork the branch there, then run t4 forget in both");
    else if (status == T4_OK)
        add_holder(
            r, "origin", "", false,
            "this database began as a branch, and keeps the state from which it was "
            "forked; copy the database with t4 restore --into, and remove the original");
    return status;
}

static t4_status
add_branches(struct objectlog *log, const struct forgetting *f, t4_report *r,
             struct error *error)
{
    const struct registry *registry;
    t4_status status = objectlog_read_registry(log, &registry, error);
    uint32_t examined = 0;

    for (size_t i = 0; status == T4_OK && i < registry->n; i++) {
        const struct branch_line *line = &registry->line[i];

        if (examined++ < BRANCHES_MAX && forget_pin_is_clean(log, f, line))
            continue;
        if (line->state == BRANCH_KEPT)
            status = add_origin(log, r, error);
        else if (line->is_outside && r->warned < TRAVEL_LIST_MAX)
            add_holder(
                r, "outside branch", line->name, false,
                "its own store and disks have copies that this server cannot reach; "
                "delete them, unfork it, then run t4 forget again");
        else if (line->state != BRANCH_MAKING && r->warned < TRAVEL_LIST_MAX)
            add_holder(r, "branch", line->name, false,
                       "remove it with t4 branch unfork, then run t4 forget again");
    }
    return status;
}

static t4_status
add_other_site(const struct travel_context *c, t4_report *r, struct error *error)
{
    struct buffer text = {0};
    struct site_object site = {0};
    struct past_database root = {.store =
                                     object_view(c->store, (struct branch_folder){0})};
    t4_status status;

    root.log = objectlog_new(&(struct objectlog_options){
        .env = c->env, .store = root.store, .timeout_ns = c->timeout_ns});
    status = objectlog_fetch(root.log, SITE_KEY, OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK && site_decode(buffer_slice(&text), &site) == T4_OK &&
        site.replaced[0] != '\0')
        add_holder(
            r, "old site", site.replaced, false,
            "a promotion has replaced it; delete that store and its servers' disks");
    buffer_free(&text);
    travel_close(&root);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static void
add_reported(t4_report *r, const char *kind, const char *name, bool is_at_work,
             const struct forgotten_report *f)
{
    struct buffer text = {0};

    if (f->problem[0] != '\0')
        add_holder(r, kind, name, is_at_work, f->problem);
    if (f->n_unapplied == 0)
        return;
    buffer_printf(
        &text,
        "%" PRIu64 " file(s) may hold old values (%s); delete them, then run t4 "
        "forget again. --with-unapplied deletes those that a recovery has saved, "
        "which t4 wal export can read",
        f->n_unapplied, f->unapplied);
    buffer_append_u8(&text, '\0');
    add_holder(r, "files", name, false, (const char *)text.data);
    buffer_free(&text);
}

struct strangers {
    struct buffer names;
    uint64_t n;
};

static t4_status
note_stranger(void *strangers, struct t4_slice key, const struct t4_object_info *info)
{
    struct strangers *s = strangers;

    if (info->length == 0 || place_of_object(branch_relative_key(key)) != PLACE_FOREIGN)
        return T4_OK;
    if (s->n++ > 0 && s->names.len + key.len > NAMES_BYTES)
        return T4_OK;
    buffer_append_text(&s->names, s->n > 1 ? " " : "");
    for (size_t i = 0; i < key.len; i++)
        buffer_append_u8(&s->names,
                         key.data[i] > ' ' && key.data[i] <= '~' ? key.data[i] : '?');
    return T4_OK;
}

/* It lists the whole store.  An object that t4 does not know may be a copy of anything. */
static t4_status
add_strangers(const struct travel_context *c, struct objectlog *log, t4_report *r,
              struct error *error)
{
    struct strangers s = {0};
    struct buffer text = {0};
    struct error why = {0};
    t4_status status = objectlog_walk(log, "", NULL, note_stranger, &s, &why);

    if (status == T4_E_CORRUPT || status == T4_E_DENIED)
        buffer_printf(&text, "they cannot be listed: %s%c", why.message, '\0');
    else if (status != T4_OK)
        *error = why;
    else if (s.n > 0)
        buffer_printf(&text,
                      "%" PRIu64 " object(s) are not part of the database, and may hold "
                      "old values (%.*s); delete or move them%c",
                      s.n, SLICE_ARGS(buffer_slice(&s.names)), '\0');
    if (text.len > 0) {
        add_holder(r, "objects", object_url(c->store), false, (const char *)text.data);
        status = T4_OK;
    }
    buffer_free(&text);
    buffer_free(&s.names);
    return status;
}

/* Those that the cluster lists, and then those that have ever reported. */
struct known_servers {
    struct travel_server at[REPORTS_MAX];
    uint32_t n;
};

static t4_status
note_reporter(void *arg, struct t4_slice key, const struct t4_object_info *)
{
    struct known_servers *s = arg;
    uint64_t id = 0;
    bool is_known = !forgotten_key_parse(key, &id) || id == FORGOTTEN_STORE;

    for (uint32_t i = 0; i < s->n; i++)
        is_known |= s->at[i].id == id;
    if (!is_known && s->n < REPORTS_MAX)
        s->at[s->n++] = (struct travel_server){.id = id};
    return T4_OK;
}

static t4_status
add_servers(const struct travel_context *c, struct objectlog *log, t4_report *r,
            struct error *error)
{
    struct known_servers *s = mem_zalloc(sizeof *s);
    uint32_t n_listed = s->n = c->list_servers(c->arg, s->at);
    t4_status status =
        objectlog_walk(log, FORGOTTEN_PREFIX, NULL, note_reporter, s, error);

    for (uint32_t i = 0; status == T4_OK && i < s->n; i++) {
        const struct travel_server *server = &s->at[i];
        struct forgotten_report f;

        status = forget_read_report(log, server->id, &f, error);
        if (status == T4_OK && (f.problem[0] == '\0' || server->is_reachable))
            add_reported(r, "server", i < n_listed ? server->name : f.name, !f.is_pinned,
                         &f);
        else if (status == T4_OK)
            add_holder(r, "server", f.name, false, f.problem);
        else if (status == T4_E_NOTFOUND && server->is_reachable)
            add_holder(r, "server", server->name, true,
                       "it is erasing the history from its disk");
        else if (status == T4_E_NOTFOUND && i < n_listed)
            add_holder(r, "server", server->name, false,
                       "it cannot be reached, and erases the history when it returns; if "
                       "it never returns, erase its disk");
        if (status == T4_E_NOTFOUND)
            status = T4_OK;
    }
    mem_free(s);
    return status;
}

static t4_status
add_store(const struct travel_context *c, struct objectlog *log, bool has_branches,
          t4_report *r, struct error *error)
{
    struct forgotten_report f;
    t4_status status = forget_read_report(log, FORGOTTEN_STORE, &f, error);
    const char *url = object_url(c->store);

    if (status == T4_OK && f.is_pinned && !has_branches)
        add_holder(r, "store", url, false,
                   "old files were kept for a branch that has since been removed; run t4 "
                   "forget again");
    if (status == T4_OK)
        add_reported(r, "store", url, true, &f);
    else if (status == T4_E_NOTFOUND)
        add_holder(r, "store", url, true,
                   objectlog_manifest(log)->forgetting.is_unlisted
                       ? "deleting the old objects"
                   : c->node_options->standby != NULL
                       ? "waiting for the primary's new checkpoint"
                       : "writing and reading a new checkpoint");
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
open_own(const struct travel_context *c, const struct travel_request *q,
         struct past_database *d, struct error *error)
{
    *d = (struct past_database){0};
    if (c->node != NULL && c->list_servers != NULL && !travel_has_name(q->branch))
        return travel_open(c, NULL, d, error);
    error_set(error, T4_E_INVALID,
              "only a running server forgets, and only for the "
              "database that receives the request");
    return error_hint(error, "name the server with --endpoints");
}

t4_status
travel_forgotten(const struct travel_context *c, const struct travel_request *q,
                 t4_report *report, struct error *error)
{
    struct past_database d;
    t4_status status = open_own(c, q, &d, error);
    struct forgetting f =
        status == T4_OK ? objectlog_manifest(d.log)->forgetting : (struct forgetting){0};

    report->at = (t4_moment){f.revision, (int64_t)f.time_ms, 0};
    if (f.is_unlisted)
        status = add_branches(d.log, &f, report, error);
    if (status == T4_OK && f.number > 0)
        status = add_store(c, d.log, report->warned > 0, report, error);
    if (status == T4_OK && f.is_unlisted)
        status = add_servers(c, d.log, report, error);
    if (status == T4_OK && f.is_unlisted)
        status = add_other_site(c, report, error);
    if (status == T4_OK && f.is_unlisted && report->count == 0) /* not at every poll */
        status = add_strangers(c, d.log, report, error);
    travel_close(&d);
    return status;
}

/* --- the request -------------------------------------------------------------------- */

/* The versions below the window have no times, and may be only just older than its beginning. */
static t4_status
refuse_early_time(const struct manifest_object *m, const struct history_point *oldest,
                  struct error *error)
{
    char time[WHEN_BYTES];

    if (m->archive.last_index == 0 && m->forgetting.number == 0)
        return error_set(error, T4_E_INVALID, "there is no history before that time");
    error_set(error, T4_E_INVALID,
              "cannot tell which revisions are older than that time, because the kept "
              "history begins later, at revision %" PRId64 " (%s)",
              oldest->revision, when_format(oldest->time_ms, time));
    if (m->forgetting.number > 0)
        return error_hint(error,
                          "give a revision: --before=%" PRId64 " repeats the last t4 "
                          "forget, and --before=%" PRId64 " covers all that is older "
                          "than the kept history",
                          m->forgetting.revision, oldest->revision);
    return error_hint(error,
                      "give a revision: --before=%" PRId64
                      " covers all that is older than the kept history",
                      oldest->revision);
}

/* A revision below the window still matters, because the checkpoints may have older versions. */
static t4_status
find_moment(const struct travel_context *c, const struct past_database *d, t4_moment at,
            const struct history_window *w, struct forgetting *f, struct error *error)
{
    struct history_options o = travel_history_options(c, d);
    struct history_moment moment = travel_moment(at);
    struct history_point point = w->oldest;
    t4_status status = T4_OK;
    bool is_below = at.revision > 0 && at.revision < point.revision;

    if (is_below)
        point.revision = at.revision;
    else if (at.time_ms == 0 || (uint64_t)at.time_ms >= point.time_ms)
        status = history_find(&o, &moment, &point, error);
    else
        status = refuse_early_time(objectlog_manifest(d->log), &point, error);
    *f = (struct forgetting){.index = point.index,
                             .revision = point.revision,
                             .time_ms = point.time_ms,
                             .compacted_by = is_below ? 0 : point.index};
    return status;
}

/*
 * True unless the state at the moment is known to have no stored response and no replaced module.
 * Such a record may have been deleted since, and then only checkpoints still show it.
 */
static bool
may_have_old_records(const struct travel_context *c, const struct past_database *d,
                     const struct forgetting *f)
{
    const struct forgetting *earlier = &objectlog_manifest(d->log)->forgetting;
    struct history_options o = travel_history_options(c, d);
    size_t n_modules = 0, n_records = 0;
    struct moment *m;
    t4_status status;

    if (f->index == 0 || (earlier->index >= f->index && earlier->revision >= f->revision))
        return false;
    m = mem_alloc(sizeof *m);
    status = moment_open(m, &o, &(struct history_moment){.index = f->index},
                         &(struct error){0});
    for (size_t i = 0; status == T4_OK && i < m->system.n; i++) {
        struct t4_slice key = m->system.at[i].key;

        n_modules += slice_has_prefix(key, slice_str(MODULE_PREFIX));
        n_records += slice_has_prefix(key, slice_str(VERSION_PREFIX)) ||
                     slice_has_prefix(key, slice_str(RECEIPT_PREFIX "id/"));
    }
    moment_close(m);
    mem_free(m);
    return status != T4_OK || n_records > n_modules;
}

static void
add_versions(t4_report *r, const struct buffer *names)
{
    for (size_t at = 0; at < names->len; at += strlen((const char *)names->data + at) + 1)
        *travel_add_script_change(r) =
            (t4_script_change){.kind = "module",
                               .name = travel_text(r, (const char *)names->data + at),
                               .change = "removed",
                               .detail = ""};
}

/* With a report, it only finds out what it would do. */
static t4_status
log_compaction(const struct travel_context *c, bool must_cut_now, struct forgetting *f,
               t4_report *preview, struct error *error)
{
    struct forget_work work = {
        .step = {.revision = f->revision, .index = f->compacted_by},
        .moment = f->index,
        .must_cut_now = must_cut_now};
    t4_status status = T4_OK;

    while (status == T4_OK && !work.step.is_done) {
        struct travel_write w = {.request = {.op = NODE_FORGET,
                                             .forget = &work.step,
                                             .origin = c->origin,
                                             .dry_run = preview != NULL,
                                             .admit = travel_admit_write}};

        status = travel_submit(c, c->node, &w, error);
    }
    if (preview != NULL)
        add_versions(preview, &work.versions);
    buffer_free(&work.versions);
    buffer_free(&work.step.after);
    f->compacted_by = work.step.index;
    return status == T4_OK && preview == NULL ? travel_wait_for_store(c, error) : status;
}

/* The other servers tell of their disks only once they have tried. */
static t4_status
foresee_remains(const struct travel_context *c, const struct past_database *d,
                t4_report *r, struct error *error)
{
    struct forgotten_report own;

    node_foresee_erasure(c->node, &own);
    add_reported(r, "server", own.name, false, &own);
    return add_strangers(c, d->log, r, error);
}

static t4_status
describe_cost(const struct travel_context *c, const struct past_database *d,
              const struct forgetting *f, const struct history_window *w, t4_report *r,
              struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(d->log);
    t4_period *kept = travel_add_period(r);
    struct forget_cut cut;
    struct node_status s;
    t4_status status = forget_find_cut(d->log, f, &cut, error);

    r->before = (t4_moment){w->oldest.revision, (int64_t)w->oldest.time_ms, 0};
    r->at = (t4_moment){f->revision, (int64_t)f->time_ms, 0};
    kept->kind = T4_PERIOD_WINDOW;
    kept->first = kept->last =
        (t4_moment){w->newest.revision, (int64_t)w->newest.time_ms, 0};
    if (cut.n_kept > 0)
        kept->first = (t4_moment){cut.first.revision, (int64_t)cut.first.time_ms, 0};
    r->objects = m->n_checkpoints - cut.n_kept;
    node_status(c->node, &s);
    if (cut.n_clean == 0)
        r->bytes = (int64_t)s.checkpoint.pending_bytes;
    for (uint32_t i = 0; cut.n_clean == 0 && i < m->newest.n_runs; i++)
        r->bytes += (int64_t)m->newest.run[i].bytes;
    if (status == T4_OK)
        status = travel_list_marks(c, d, r, error);
    return status == T4_OK ? add_branches(d->log, f, r, error) : status;
}

static t4_status
store_request(const struct travel_context *c, struct objectlog *log, struct forgetting *f,
              struct error *error)
{
    uint64_t now_ms = env_wall_ms(c->env), until_ns = env_now_ns(c->env) + STORE_WAIT_NS;
    const struct forgetting *stored = &objectlog_manifest(log)->forgetting;
    struct node_status s;

    /* A repair or a re-seed resets the number, and an old report must not pass for a new one. */
    f->number = stored->number < now_ms ? now_ms : stored->number + 1;
    do {
        node_forget(c->node, f);
        travel_pause(c, POLL_NS);
        if (objectlog_refresh_manifest(log, error) == T4_OK &&
            stored->number == f->number)
            return T4_OK;
    } while (env_now_ns(c->env) < until_ns && node_leads(c->node) && !*c->cancelled);
    node_status(c->node, &s);
    error_set(error, T4_E_UNKNOWN, "the store may not have the request yet%s%s",
              s.checkpoint.failing ? ": " : "",
              s.checkpoint.failing ? s.checkpoint.why : "");
    return error_hint(error, "run the command again");
}

static t4_status
check_server(const struct travel_context *c, struct error *error)
{
    struct node_status s;

    node_status(c->node, &s);
    if (s.data_format < DATA_FORMAT_FORGETTING) {
        error_set(error, T4_E_PRECONDITION, "forgetting needs data format %u",
                  DATA_FORMAT_FORGETTING);
        return error_hint(error, "upgrade all servers; the leader raises the format as "
                                 "soon as it reaches the object store");
    }
    if (c->node_options->checkpoint.interval_ns > 0)
        return T4_OK;
    error_set(error, T4_E_PRECONDITION, "forgetting needs checkpoints");
    return error_hint(error, "start without --checkpoint-interval=0");
}

t4_status
travel_forget(const struct travel_context *c, const struct travel_request *q,
              t4_report *report, struct error *error)
{
    struct history_options o;
    struct history_window window;
    struct past_database d;
    struct forgetting f = {0}, planned;
    bool must_cut_now;
    t4_status status = open_own(c, q, &d, error);

    o = travel_history_options(c, &d);
    if (status == T4_OK)
        status = check_server(c, error);
    if (status == T4_OK)
        status = history_window(&o, &window, error);
    if (status == T4_OK)
        status = find_moment(c, &d, q->at, &window, &f, error);
    planned = f;
    must_cut_now = status == T4_OK && may_have_old_records(c, &d, &f);
    if (status == T4_OK)
        status = log_compaction(c, must_cut_now, &planned, report, error);
    if (status == T4_OK)
        status = describe_cost(c, &d, &planned, &window, report, error);
    if (status == T4_OK)
        status = q->dry_run ? foresee_remains(c, &d, report, error)
                            : log_compaction(c, must_cut_now, &f, NULL, error);
    f.with_unapplied = q->force;
    if (status == T4_OK && !q->dry_run)
        status = store_request(c, d.log, &f, error);
    travel_close(&d);
    return status;
}
