/*
 * change.c - changes a database's settings and its root's password, and puts it to sleep or wakes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/message.h"
#include "fleet/crashes.h"
#include "format/wire/fields.h"
#include "node/settle.h"

/* `field` is a setting, or a part such as labels.team. */
static t4_status
set_field(struct work *w, json_t *record, const json_t *asked, const char *field)
{
    const char *dot = strchr(field, '.');
    const char *whole = strncmp(field, "labels.", 7) == 0   ? "labels"
                        : strncmp(field, "limits.", 7) == 0 ? "limits"
                                                            : field;
    json_t *value = json_object_get(asked, whole),
           *parts = json_object_get(record, whole);

    if (!record_is_setting(whole))
        return error_set(&w->error, T4_E_INVALID, "%.64s is not a setting of a database",
                         field);
    if (dot == NULL) {
        member_set(record, whole, json_deep_copy(value));
        return T4_OK;
    }
    if (!json_is_object(parts))
        member_set(record, whole, parts = json_object());
    member_set(parts, dot + 1, json_deep_copy(json_object_get(value, dot + 1)));
    if (json_object_size(parts) == 0)
        member_set(record, whole, NULL);
    return T4_OK;
}

static const char *
encode_password(struct service_request *r, struct chain *out)
{
    wire_bytes_field(out, PB_AUTH_USER_CHANGE_PASSWORD_REQUEST_NAME,
                     r->node.accounts.user);
    wire_bytes_field(out, PB_AUTH_USER_CHANGE_PASSWORD_REQUEST_HASHED_PASSWORD,
                     r->auth.hash_in_base64);
    return "/etcdserverpb.Auth/UserChangePassword";
}

static t4_status
set_password(struct work *w, const struct record *r, const char *password)
{
    struct service_request q = {
        .op = SERVICE_ACCOUNTS, .object_durable = true, .encode = encode_password};
    json_t *o = json_object();
    t4_status status = create_hash(w, slice_str(password), o);

    q.node.accounts.op = ACCOUNTS_USER_CHANGE_PASSWORD;
    q.node.accounts.user = slice_str("root");
    q.auth.hash_in_base64 = slice_str(member_text(o, "root_hash"));
    if (status == T4_OK)
        status = family_ask(w->catalog, r, r->name, &q, NULL, &w->error);
    json_decref(o);
    if (status == T4_OK)
        LOG_INFO("set the password of a database's root", "name", r->name, NULL);
    if (q.node.error == ETCD_USER_NOT_FOUND)
        return error_set(&w->error, T4_E_PRECONDITION,
                         "database %s does not have a user root", r->name);
    if (q.node.error == ETCD_UNKNOWN_OUTCOME || q.node.error == ETCD_LEADER_LOST ||
        q.node.error == ETCD_TIMEOUT)
        return T4_E_UNKNOWN;
    return status;
}

/* Accepts an invalid record too, if it is valid without its settings. */
static t4_status
get_for_change(struct work *w, const T4__V1__DatabaseInfo *asked, struct record *out)
{
    t4_status status = keys_get_named(w, asked->name, asked->id, out);
    char key[CATALOG_KEY_BYTES];
    struct record bare = {0};
    struct buffer text = {0};

    if (status != T4_E_CORRUPT || !json_is_object(out->json))
        return status;
    record_copy(&bare, out);
    record_copy_settings(bare.json, NULL);
    record_encode(&text, &bare);
    snprintf(key, sizeof key, LIVE_PREFIX "%s", asked->name);
    if (keys_decode(w->catalog, slice_str(key), buffer_slice(&text), &bare,
                    &(struct error){0}) == T4_OK &&
        bare.state == RECORD_READY &&
        (asked->id[0] == '\0' || strcmp(asked->id, member_text(bare.json, "id")) == 0)) {
        memcpy(out->name, bare.name, sizeof out->name);
        out->state = bare.state;
        out->tenant = bare.tenant;
        w->error = (struct error){0};
        status = T4_OK;
    }
    buffer_free(&text);
    record_free(&bare);
    return status;
}

static bool
differ_in(const struct record *a, const struct record *b, const char *setting)
{
    return strcmp(member_text(a->json, setting), member_text(b->json, setting)) != 0;
}

static t4_status
check_change(struct work *w, const struct record *old, struct record *next)
{
    const struct settings *set = w->catalog->set;
    bool has_new_mode = differ_in(old, next, "auto_compaction_mode");

    if (differ_in(old, next, "seal_key")) {
        error_set(&w->error, T4_E_INVALID, "seal_key cannot be changed");
        return error_hint(&w->error, "to rotate the key, add a new one to its file");
    }
    record_set_unit(next->json, has_new_mode ? set->database.compaction_mode
                                             : old->tenant.compaction_mode);
    if (record_check(next, set, &w->error) != T4_OK)
        return w->error.status;
    /* gRPC cannot tell a reset from a value that is empty by mistake. */
    if (next->tenant.no_auth && differ_in(old, next, "client_ca") &&
        json_object_get(next->json, "client_ca") == NULL)
        member_set_text(w->out, "warning",
                        "without its client CA, the database is open to every client "
                        "while its authentication is off");
    return has_new_mode || differ_in(old, next, "auto_compaction_retention")
               ? record_check_mode(next, &w->error)
               : T4_OK;
}

/* Look before a new quota closes the database.  NULL: the request ends no alarm. */
static json_t *
alarms_to_end(struct work *w, const struct record *r)
{
    const T4__V1__DatabaseSetRequest *q = w->in.set;
    bool is_asked = q->disarm;
    json_t *alarms;

    for (size_t i = 0; i < q->n_fields; i++)
        is_asked |= strcmp(q->fields[i], "quota_bytes") == 0;
    if (!is_asked)
        return NULL;
    alarms = alarms_find(w->catalog, r->name, json_object_get(r->json, "alarms"));
    if (q->disarm) /* it may have fallen asleep under a release that recorded none */
        member_set_int(alarms, r->name, HAS_NOSPACE);
    return alarms;
}

/* A new quota is set even if an alarm stays. */
static t4_status
end_alarms(struct work *w, const struct record *r, json_t *alarms)
{
    t4_status status = alarms_end(w, r, alarms, w->in.set->disarm);

    if (status == T4_OK || w->in.set->disarm)
        return status;
    if (status != T4_E_PRECONDITION)
        error_wrap(&w->error, "repeat the command to end the NOSPACE alarm");
    member_set(w->out, "warning", json_string(w->error.message));
    return T4_OK;
}

t4_status
change_settings(struct work *w)
{
    const T4__V1__DatabaseSetRequest *q = w->in.set;
    const char *password = q->root_password;
    struct record old = {0}, next = {0};
    int64_t revision = 0;
    t4_status status;
    json_t *asked, *alarms = NULL;
    bool is_same;

    if (q->database == NULL)
        return record_check_name("", &w->error);
    status = get_for_change(w, q->database, &old);
    if (status == T4_OK)
        record_copy(&next, &old);
    asked = message_to_json(&q->database->base);
    for (size_t i = 0; status == T4_OK && i < q->n_fields; i++)
        status = set_field(w, next.json, asked, q->fields[i]);
    json_decref(asked);
    if (status == T4_OK && strcmp(member_text(next.json, "sleep"), "auto") == 0)
        member_set(next.json, "sleep", NULL);
    if (status == T4_OK)
        status = check_change(w, &old, &next);
    is_same = status == T4_OK && record_has_same_settings(old.json, next.json);
    if (status == T4_OK && !is_same)
        status = reach_check(w, &next, &revision);
    /* First, because new settings may reopen the database. */
    if (status == T4_OK && password[0] != '\0')
        status = set_password(w, &old, password);
    if (status == T4_OK)
        alarms = alarms_to_end(w, &old);
    if (status == T4_OK && !is_same) {
        alarms_keep_auth(w->catalog, &old, &next);
        status = keys_replace(w, &old, &next, revision);
    }
    if (status == T4_OK)
        status = end_alarms(w, &next, alarms);
    if (status == T4_OK)
        show_answer(w, &next,
                    is_same && password[0] == '\0' && json_object_size(alarms) == 0);
    json_decref(alarms);
    record_free(&old);
    record_free(&next);
    return status;
}

struct relatives {
    const char *database;
    struct buffer names; /* each with a NUL */
    json_t *warning;
};

static void
note_open(void *relatives, const struct fleet_view *view)
{
    struct relatives *r = relatives;

    if (!tenant_owns(r->database, view->name))
        return;
    if (view->service != NULL && node_has_running_lease(service_node(view->service))) {
        json_decref(r->warning);
        r->warning =
            json_sprintf("%s stays awake until its leases have ended, because they "
                         "cannot expire while it sleeps",
                         view->name);
    } else
        buffer_append(&r->names, view->name, strlen(view->name) + 1);
}

t4_status
change_sleep(struct work *w)
{
    struct fleet *f = w->catalog->fleet;
    struct record r = {0};
    struct relatives open = {.database = r.name};
    t4_status status = keys_get_named(w, w->in.named->name, w->in.named->id, &r);

    if (status == T4_OK && r.tenant.never_sleeps) {
        error_set(&w->error, T4_E_PRECONDITION, "database %s never sleeps", r.name);
        status = error_hint(&w->error, "first run t4 database set --sleep=auto");
    }
    if (status == T4_OK)
        fleet_list(f, note_open, &open);
    for (size_t at = 0; status == T4_OK && at < open.names.len;) {
        const char *name = (const char *)open.names.data + at;

        if ((status = family_hold(f, name, &w->error)) == T4_OK)
            fleet_release(f, name);
        at += strlen(name) + 1;
    }
    if (status == T4_OK)
        show_answer(w, &r, open.names.len == 0 && open.warning == NULL);
    member_set(w->out, "warning", open.warning);
    buffer_free(&open.names);
    record_free(&r);
    return status;
}

t4_status
change_wake(struct work *w)
{
    struct record r = {0};
    t4_status status = keys_get_named(w, w->in.named->name, w->in.named->id, &r);

    if (status == T4_OK) {
        crashes_forget(w->catalog->fleet, r.name);
        status = family_ask(w->catalog, &r, r.name, NULL, NULL, &w->error);
    }
    if (status == T4_OK)
        show_answer(w, &r, false);
    record_free(&r);
    return status;
}
