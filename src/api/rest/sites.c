/*
 * sites.c - the switchover to a standby, and a fleet's backup.
 *
 * Both work on whole stores, so the server does them (struct rest_tasks).  No request names a
 * place: the stores are those of the server's settings.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/units.h"
#include "pb/t4pb/database.pb-c.h"
#include "plugin/object/object.h"
#include "plugin/object/place.h"

#define NOTES_MAX 100u /* problems of one backup, and as many warnings */

/* The request itself is valid, so a store's DENIED or INVALID must not become 403 or 400. */
static void
fail_task(struct rest_call *c, t4_status status, const struct error *error)
{
    rest_fail(c,
              status == T4_E_UNKNOWN ? PROBLEM_UNKNOWN_OUTCOME
              : status == T4_E_BUSY  ? PROBLEM_BUSY
              : status == T4_E_CANCELLED || object_is_passing(status)
                  ? PROBLEM_UNAVAILABLE
                  : PROBLEM_CONFLICT,
              "%s%s%s", error->message, error->hint[0] != '\0' ? "; " : "", error->hint);
}

/* --- the switchover ----------------------------------------------------------------- */

static void
ask_switchover(struct rest_call *c, struct rest_switchover *s)
{
    struct object_store *store = node_options_of(service_node(c->service))->store;
    struct rest_tasks *tasks = c->rest->options.tasks;
    struct error error = {0};
    t4_status status;

    s->branch = object_place(store).branch;
    if ((status = tasks->switch_over(tasks, s, &error)) == T4_OK)
        rest_set_bool(c->out, "changed", s->has_changed);
    else if (s->is_denied)
        rest_fail(c, PROBLEM_DENIED, "%s; %s", error.message, error.hint);
    else
        fail_task(c, status, &error);
}

static void
switch_to_standby(struct rest_call *c)
{
    ask_switchover(c, &(struct rest_switchover){
                          .patience_ns = (uint64_t)rest_int(c->in, "timeout") * SECOND});
}

static void
abort_standby_switchover(struct rest_call *c)
{
    ask_switchover(c, &(struct rest_switchover){.aborts = true});
}

/* --- a fleet's backup --------------------------------------------------------------- */

static void
note_backup_problem(void *call, const char *database, const struct error *what)
{
    struct rest_call *c = call;
    const char *list = what->status == T4_OK ? "warnings" : "problems";
    struct buffer text = {0};

    if (json_array_size(json_object_get(c->out, list)) >= NOTES_MAX)
        return;
    if (database != NULL)
        buffer_printf(&text, "%s: ", database);
    buffer_printf(&text, "%s%s%s", what->message, what->hint[0] != '\0' ? "; " : "",
                  what->hint);
    rest_add_bytes(c->out, list, buffer_slice(&text));
    buffer_free(&text);
}

/* Has the servers upload their writes, or with `saved` record the backup. */
static const T4__V1__DatabaseFlushResponse *
ask_flush(struct rest_call *c, bool saved)
{
    T4__V1__DatabaseFlushRequest q = T4__V1__DATABASE_FLUSH_REQUEST__INIT;

    q.saved = saved;
    return rest_rpc(c, "/t4.v1.Database/Flush", &q.base,
                    &t4__v1__database_flush_response__descriptor);
}

/* The backup exists by now, so a failure here is only a warning. */
static void
have_backup_recorded(struct rest_call *c)
{
    struct rest_call *copy = rest_call_copy(c);
    struct error warning = {0};

    if (ask_flush(copy, true) == NULL) {
        error_set(&warning, T4_E_UNAVAILABLE,
                  "the servers have not recorded this backup: %s",
                  rest_text(copy->out, "detail"));
        warning.status = T4_OK;
        note_backup_problem(c, NULL, &warning);
    }
    rest_call_free(copy);
}

static void
save_fleet_backup(struct rest_call *c)
{
    const struct fleet_settings *set = &c->rest->options.settings.values->fleet;
    struct rest_backup b = {
        .is_full = rest_bool(c->in, "full"), .tell = note_backup_problem, .arg = c};
    struct rest_tasks *tasks = c->rest->options.tasks;
    const T4__V1__DatabaseFlushResponse *flushed;
    struct error error = {0};
    t4_status status;

    if (!set->enabled || set->backup_store == NULL) {
        rest_fail(c, PROBLEM_CONFLICT,
                  set->enabled ? "this server has no place for backups; start it with "
                                 "--backup-store=URL, or use t4 backup save"
                               : "this server has no fleet; GET " REST_ROOT
                                 "/snapshot backs up a single database");
        return;
    }
    if ((flushed = ask_flush(c, false)) == NULL)
        return;
    b.is_flushed = flushed->warning[0] == '\0';
    if (!b.is_flushed)
        rest_add_bytes(c->out, "warnings", slice_str(flushed->warning));
    if ((status = tasks->save_backup(tasks, &b, &error)) != T4_OK) {
        fail_task(c, status, &error);
        return;
    }
    rest_set_bool(c->out, "complete", b.failed == 0);
    rest_set_int(c->out, "number", (int64_t)b.number);
    rest_set_int(c->out, "began", (int64_t)b.time_ms);
    rest_set_int(c->out, "databases", (int64_t)b.databases);
    rest_set_int(c->out, "unchanged", (int64_t)b.unchanged);
    rest_set_int(c->out, "failed", (int64_t)b.failed);
    rest_set_int(c->out, "objects", (int64_t)b.objects);
    rest_set_int(c->out, "bytes", (int64_t)b.bytes);
    if (b.failed == 0)
        have_backup_recorded(c);
}

/* clang-format off */
const struct rest_route rest_backup_routes[] = {
    ROUTE(POST, "/backups", save_fleet_backup, "Back up the fleet",
          .doc = "It does what `t4 backup save` does, with the server's `--backup-store` as the URL. A server runs one "
                 "backup at a time. After a failure or an unknown outcome, repeat the request: it reuses what has been copied.",
          .scope = REST_SERVER_ONLY, .roles = ROLE_BACKUP, .audited = true, .may_take_long = true,
          .body = FIELDS(OPTIONAL("full", BOOL, "Copy everything again, and share nothing with earlier backups.")),
          .response = FIELDS(
              REQUIRED("complete", BOOL, "Every database was saved. Check this: the status is 200 either way."),
              REQUIRED("number", INT, "The backup's number."),
              REQUIRED("began", TIME, "When it began."),
              REQUIRED("databases", INT, "The number of databases, without the catalog."),
              REQUIRED("unchanged", INT, "Those that had not changed since the previous backup."),
              REQUIRED("failed", INT, "Those that could not be saved. They keep their state of the previous backup."),
              REQUIRED("objects", INT, "The number of objects that were copied."),
              REQUIRED("bytes", INT, "Their size."),
              REQUIRED("problems", TEXT, "The reasons of the first 100 failures.", .list = true),
              REQUIRED("warnings", TEXT, "The first 100 warnings.", .list = true))),
    {0}};

const struct rest_route rest_standby_routes[] = {
    ROUTE(POST, "/standby:switchover", switch_to_standby, "Make this standby the primary, without loss",
          .doc = "It does what `t4 standby switchover` does. Send it to a server of the standby, which needs write access to "
                 "both stores. The servers of both sites then close their connections and reopen in their new roles. "
                 "After `unknown-outcome` or a broken connection, repeat the request: it finishes the switchover, or finds it done.",
          .scope = REST_SERVER_ONLY, .audited = true,
          .body = FIELDS(OPTIONAL("timeout", INT, "Abort if the copy lags, or writes pause, for this many seconds.",
                                  .min = 1, .max = 3600, .preset = "60")),
          .response = FIELDS(REQUIRED("changed", BOOL, "False if this site already was the primary."))),
    ROUTE(POST, "/standby:abort", abort_standby_switchover, "Undo an unfinished switchover",
          .doc = "It does what `t4 standby switchover --abort` does. It gives `conflict` once this site has taken over.",
          .scope = REST_SERVER_ONLY, .audited = true,
          .response = FIELDS(REQUIRED("changed", BOOL, "False if no switchover was in progress."))),
    {0}};
/* clang-format on */
