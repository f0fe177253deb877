/*
 * travel.c - the past and branches: each function builds one request for the service.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "lib/lib_int.h"

#define LIST_FLAGS (T4_KEYS_ONLY | T4_COUNT_ONLY)

/* The library loads no auth plugin until it needs one. */
static t4_status
hash_password(t4_db *db, struct t4_slice password, struct buffer *hash,
              struct error *error)
{
    struct backends_options o = {
        .place.plugin_dir = node_options_of(db->node)->plugin_dir, .auth_plugin = "rbac"};

    return password.len > 0 ? backends_hash_password(&o, password, hash, error) : T4_OK;
}

static t4_status
submit(t4_db *db, const struct travel_request *q, t4_report **out, t4_error *error)
{
    struct lib_request r = {.request.op = SERVICE_TRAVEL};
    struct buffer hash = {0};
    struct error why = {0};
    t4_report *report = NULL;
    enum etcd_error result = ETCD_FAILURE;

    if (hash_password(db, q->root_password, &hash, &why) == T4_OK) {
        r.request.travel = (struct service_travel){.request = q,
                                                   .root_hash = buffer_slice(&hash),
                                                   .report = &report,
                                                   .error = &why};
        result = lib_request_wait(db, &r);
    }
    buffer_free(&hash);
    if (out != NULL)
        *out = report;
    else
        t4_free(report);
    if (result == ETCD_OK)
        return T4_OK;
    return result == ETCD_FAILURE ? lib_fail_internal(error, &why)
                                  : lib_fail_request(error, result);
}

/* Completes the request from the options, which may have the `allowed` flags. */
static t4_status
ask(t4_db *db, struct travel_request q, const t4_travel_options *options,
    uint32_t allowed, t4_report **out, t4_error *error)
{
    t4_travel_options o;
    struct lib_call call;
    t4_status status =
        lib_take_struct(options, offsetof(t4_travel_options, at), &o, sizeof o, error);

    if (out != NULL)
        *out = NULL;
    if (status == T4_OK)
        status = lib_check_flags(o.flags, allowed | T4_OBJECTS, error);
    if (status == T4_OK &&
        ((o.flags & T4_OBJECTS) != 0) != (o.object.len + o.name_space.len > 0))
        status = lib_fail(error, T4_E_INVALID,
                          "the flag T4_OBJECTS does not match object and name_space",
                          "set the flag together with at least one of them");
    if (status == T4_OK)
        status = lib_enter(&call, db, error);
    if (status != T4_OK)
        return status;
    q.at = o.at;
    q.before = o.before;
    q.key = o.key;
    q.range_end = o.end;
    q.object = o.object;
    q.name_space = o.name_space;
    q.limit = o.limit;
    q.max_bytes = TRAVEL_PAGE_MAX;
    q.strategy = o.strategy;
    q.expires_ms = o.expires_ms;
    q.root_password = o.root_password;
    q.keys_only = o.flags & T4_KEYS_ONLY;
    q.count_only = o.flags & T4_COUNT_ONLY;
    q.count_writes = o.flags & T4_COUNT_WRITES;
    q.dry_run = o.flags & T4_DRY_RUN;
    q.with_users = o.flags & T4_WITH_USERS;
    q.keep_scripts = o.flags & T4_KEEP_SCRIPTS;
    q.force = o.flags & T4_FORCE;
    q.abort = o.flags & T4_ABORT;
    q.keep_files = o.flags & T4_KEEP_FILES;
    q.skip_routine = o.flags & T4_SKIP_ROUTINE;
    q.deleted_only = o.flags & T4_DELETED_ONLY;
    q.with_managers = o.flags & T4_WITH_MANAGERS;
    q.with_changes = o.flags & T4_WITH_CHANGES;
    q.change.accept = o.accept;
    q.change.one_revision = o.flags & T4_ONE_REVISION;
    q.change.no_dependents = o.flags & T4_NO_DEPENDENTS;
    return lib_leave(&call, submit(db, &q, out, error));
}

#define ONE_NAME(function, op_, flags)                                                   \
    t4_status function(t4_db *db, const char *branch, const t4_travel_options *options,  \
                       t4_report **out, t4_error *error)                                 \
    {                                                                                    \
        return ask(db, (struct travel_request){.op = op_, .branch = branch}, options,    \
                   flags, out, error);                                                   \
    }
ONE_NAME(t4_read_at, TRAVEL_READ, LIST_FLAGS)
ONE_NAME(t4_history, TRAVEL_HISTORY, T4_KEYS_ONLY)
ONE_NAME(t4_revisions, TRAVEL_REVISIONS,
         T4_SKIP_ROUTINE | T4_DELETED_ONLY | T4_WITH_MANAGERS | T4_WITH_CHANGES)
ONE_NAME(t4_restore_list, TRAVEL_WINDOW, 0)
ONE_NAME(t4_restore, TRAVEL_RESTORE,
         LIST_FLAGS | T4_DRY_RUN | T4_WITH_USERS | T4_KEEP_SCRIPTS | T4_DELETED_ONLY |
             T4_ONE_REVISION | T4_NO_DEPENDENTS)
ONE_NAME(t4_branch_list, TRAVEL_LIST, 0)
ONE_NAME(t4_branch_fork, TRAVEL_FORK, 0)
ONE_NAME(t4_branch_reset, TRAVEL_RESET, T4_WITH_USERS | T4_KEEP_SCRIPTS)
ONE_NAME(t4_branch_promote, TRAVEL_PROMOTE, T4_FORCE | T4_ABORT | T4_WITH_USERS)
ONE_NAME(t4_branch_unfork, TRAVEL_UNFORK, T4_FORCE | T4_KEEP_FILES)

t4_status
t4_diff(t4_db *db, const char *before, const char *after,
        const t4_travel_options *options, t4_report **out, t4_error *error)
{
    struct travel_request q = {.op = TRAVEL_DIFF, .branch = after, .other = before};

    return ask(db, q, options, LIST_FLAGS | T4_COUNT_WRITES | T4_SKIP_ROUTINE, out,
               error);
}

t4_status
t4_branch_merge(t4_db *db, const char *branch, const char *into,
                const t4_travel_options *options, t4_report **out, t4_error *error)
{
    struct travel_request q = {.op = TRAVEL_MERGE, .branch = branch, .other = into};

    return ask(db, q, options, LIST_FLAGS | T4_DRY_RUN | T4_ONE_REVISION, out, error);
}

t4_status
t4_mark(t4_db *db, const char *text, t4_report **out, t4_error *error)
{
    return ask(db, (struct travel_request){.op = TRAVEL_MARK, .text = text}, NULL, 0, out,
               error);
}
