/*
 * database_command.c - t4 database: manages the databases of a fleet.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <string.h>
#include <sys/stat.h>

#include "base/encode.h"
#include "base/env/env.h"
#include "base/env/task.h"
#include "base/env/when.h"
#include "base/parse.h"
#include "base/units.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/context_import.h"
#include "cli/database_print.h"
#include "cli/database_select.h"
#include "cli/password.h"
#include "cli/words.h"
#include "fleet/catalog/message.h"
#include "fleet/catalog/record.h"
#include "pb/t4pb/database.pb-c.h"
#include "server/progress.h"
#include "server/run.h"

#define PIECE_BYTES (512u << 10) /* fits with the smallest --max-request-bytes */
#define CA_BYTES_MAX 65536u
#define CHANGE_NS (10 * MINUTE) /* a copy takes long, and so does closing many branches */

struct database_flags {
    struct text_list labels;
    int64_t order;
    bool reverse;
    const char *quota, *history_retention, *compaction_mode, *compaction_retention;
    const char *upload_max_age, *sleep, *listen, *certificate_names, *client_ca,
        *seal_key;
    const char *connections, *watchers, *requests, *bytes_in_flight;
    const char *password_file, *template, *at, *snapshot, *id, *new_name;
    const char *etcd_prefix, *save_context;
    bool disarm, lua, no_auth, keep_users, force, dry_run, dropped, urls, json;
    bool replace, keep_revisions;
};

/* --- requests ----------------------------------------------------------------------- */

/* Takes the request over.  NULL: it has printed the reason, and set s->status. */
static json_t *
call(struct client_session *s, const char *action, json_t *request, struct t4_slice data)
{
    const ProtobufCMethodDescriptor *m = protobuf_c_service_descriptor_get_method_by_name(
        &t4__v1__database__descriptor, action);
    struct owned *memory;
    void *root = owned_new(1, &memory), *response;
    void *message = message_from_json(m->input, request, memory);
    json_t *tree = NULL;
    char path[64];

    if (data.len > 0)
        ((T4__V1__DatabaseUploadRequest *)message)->data =
            (ProtobufCBinaryData){data.len, (uint8_t *)(uintptr_t)data.data};
    snprintf(path, sizeof path, "/t4.v1.Database/%s", action);
    if ((response = client_session_ask(s, path, message, m->output)) != NULL) {
        tree = message_to_json(response);
        client_free_answer(response);
    }
    /* A dry run's warning is the refusal that the request itself would meet. */
    if (json_object_get(tree, "warning") != NULL && member_bool(request, "dry_run")) {
        struct error refusal = {0};

        error_set(&refusal, T4_E_PRECONDITION, "%s", member_text(tree, "warning"));
        s->status = complain(s->v, &refusal, EXIT_FAILED);
        json_decref(tree);
        tree = NULL;
    } else if (json_object_get(tree, "warning") != NULL)
        command_warn(s->v, "%s", member_text(tree, "warning"));
    owned_free(root);
    json_decref(request);
    return tree;
}

static void
set_text(json_t *o, const char *name, const char *text)
{
    member_set_text(o, name, text != NULL ? text : "");
}

/* The members that the other flags give a request, whatever its type. */
static json_t *
request_of(const struct invocation *v)
{
    const struct database_flags *f = v->flags;
    json_t *o = json_object();

    set_text(o, "name", v->word[0]);
    set_text(o, "id", f->id);
    set_text(o, "new_name", f->new_name);
    set_text(o, "template", f->template);
    member_set(o, "keep_users", json_boolean(f->keep_users));
    member_set(o, "disarm", json_boolean(f->disarm));
    member_set(o, "replace", json_boolean(f->replace));
    member_set(o, "keep_revisions", json_boolean(f->keep_revisions));
    member_set(o, "force", json_boolean(f->force));
    member_set(o, "dry_run", json_boolean(f->dry_run));
    return o;
}

static int
unreadable(const struct invocation *v, const char *path)
{
    struct error error = {0};

    error_set(&error, T4_E_IO, "cannot read %s: %s", path, strerror(errno));
    return complain(v, &error, EXIT_FAILED);
}

/* --- settings; each function returns an exit status --------------------------------- */

struct settings_request {
    const struct invocation *v;
    json_t *database, *fields;
};

/* Takes the value over.  NULL resets the setting. */
static void
change(struct settings_request *r, const char *whole, const char *part, json_t *value)
{
    json_t *parent = r->database;

    json_array_append_new(
        r->fields,
        json_sprintf("%s%s%s", whole, part != NULL ? "." : "", part != NULL ? part : ""));
    if (part != NULL && (parent = json_object_get(r->database, whole)) == NULL)
        member_set(r->database, whole, parent = json_object());
    member_set(parent, part != NULL ? part : whole, value);
}

static bool
resets(const char *text)
{
    return strcmp(text, "default") == 0;
}

static void
change_text(struct settings_request *r, const char *name, const char *text)
{
    if (text != NULL)
        change(r, name, NULL, resets(text) ? NULL : json_string_nocheck(text));
}

static void
change_list(struct settings_request *r, const char *name, const char *text)
{
    json_t *list = text != NULL ? json_array() : NULL;

    for (const char *p = text; p != NULL && !resets(text) && *p != '\0'; p += *p == ',') {
        json_array_append_new(list, json_stringn_nocheck(p, strcspn(p, ",")));
        p += strcspn(p, ",");
    }
    if (text != NULL)
        change(r, name, NULL, list);
}

static int
change_number(struct settings_request *r, const char *flag, const char *limit,
              const char *text)
{
    int64_t n = 0;

    if (text == NULL)
        return EXIT_OK;
    if (strcmp(text, "none") == 0)
        n = limit == NULL ? -1 : 0;
    else if (!resets(text) && (!value_parse_size(text, &n) || n <= 0))
        return misused(r->v, "to remove the limit, write none",
                       "--%s must be a number or a size above 0", flag);
    change(r, limit != NULL ? "limits" : "quota_bytes", limit, json_integer(n));
    return EXIT_OK;
}

static int
change_ca(struct settings_request *r, const char *path)
{
    char *pem = pool_alloc(r->v->pool, CA_BYTES_MAX + 2);
    FILE *file = path != NULL && !resets(path) ? fopen(path, "re") : NULL;
    size_t n = file != NULL ? fread(pem, 1, CA_BYTES_MAX + 1, file) : 0;

    if (file != NULL)
        fclose(file);
    else if (path != NULL && !resets(path))
        return unreadable(r->v, path);
    if (file != NULL &&
        (n == 0 || n > CA_BYTES_MAX || strstr(pem, "PRIVATE KEY") != NULL))
        return misused(
            r->v, "give it the CA's certificate, not its key",
            "--client-ca must name a file with at most 64 KiB of certificates");
    if (path != NULL)
        change_text(r, "client_ca", pem);
    return EXIT_OK;
}

static int
change_labels(struct settings_request *r, const struct text_list *labels)
{
    for (size_t i = 0; i < labels->n; i++) {
        const char *text = labels->text[i], *equals = strchr(text, '=');
        char *key = pool_alloc(r->v->pool, strlen(text) + 1);

        if (equals == NULL || !utf8_valid(slice_str(text)))
            return misused(r->v, "to remove a label, write --label=KEY=",
                           "--label must be KEY=VALUE");
        memcpy(key, text, (size_t)(equals - text));
        change(r, "labels", key, equals[1] != '\0' ? json_string(equals + 1) : NULL);
    }
    return EXIT_OK;
}

static int
read_settings(const struct invocation *v, json_t *request)
{
    const struct database_flags *f = v->flags;
    struct settings_request r = {v, request_of(v), json_array()};
    const struct {
        const char *flag, *limit, *text;
    } numbers[] = {{"quota", NULL, f->quota},
                   {"max-connections", "connections", f->connections},
                   {"max-watchers", "watchers", f->watchers},
                   {"max-requests-per-second", "requests_per_second", f->requests},
                   {"max-bytes-in-flight", "bytes_in_flight", f->bytes_in_flight}};
    int status = change_labels(&r, &f->labels);

    member_set(request, "database", r.database);
    member_set(request, "fields", r.fields);
    change_text(&r, "etcd_prefix", f->etcd_prefix);
    change_text(&r, "history_retention", f->history_retention);
    change_text(&r, "auto_compaction_mode", f->compaction_mode);
    change_text(&r, "auto_compaction_retention", f->compaction_retention);
    change_text(&r, "upload_max_age", f->upload_max_age);
    change_text(&r, "sleep", f->sleep);
    if (f->seal_key != NULL)
        change(&r, "seal_key", NULL, json_string_nocheck(f->seal_key));
    change_list(&r, "listen", f->listen);
    change_list(&r, "certificate_names", f->certificate_names);
    if (flag_given(v, "lua"))
        change(&r, "lua", NULL, json_boolean(f->lua));
    if (flag_given(v, "no-auth"))
        change(&r, "no_auth", NULL, json_boolean(f->no_auth));
    for (size_t i = 0; status == EXIT_OK && i < sizeof numbers / sizeof *numbers; i++)
        status = change_number(&r, numbers[i].flag, numbers[i].limit, numbers[i].text);
    return status == EXIT_OK ? change_ca(&r, f->client_ca) : status;
}

/* --- subcommands -------------------------------------------------------------------- */

static bool
prints_json(const struct client_session *s)
{
    return ((const struct database_flags *)s->v->flags)->json ||
           s->style.form == ANSWER_JSON;
}

/* Sends the request unless `status` is a failure.  `done` follows the database's name. */
static int
finish(struct client_session *s, const char *action, json_t *request, int status,
       const char *done)
{
    const struct database_flags *f = s->v->flags;
    const char *password =
        pool_printf(s->v->pool, "%s", member_text(request, "root_password"));
    json_t *response, *o;
    const json_t *urls;
    char time[WHEN_BYTES];

    if (status != EXIT_OK) {
        json_decref(request);
        return status;
    }
    if ((response = call(s, action, request, slice_str(""))) == NULL)
        return s->status;
    o = json_object_get(response, "database");
    urls = json_object_get(o, "endpoints");
    if (prints_json(s)) {
        member_set(o, "root_password",
                   json_incref(json_object_get(response, "root_password")));
        member_set(o, "repeated", json_incref(json_object_get(response, "repeated")));
        database_print_json(o);
    } else if (done == NULL) {
        database_print(o);
    } else if (strcmp(action, "Sleep") == 0 &&
               json_object_get(response, "warning") != NULL &&
               strcmp(member_text(o, "run_state"), "awake") == 0) {
        printf("Database %s stays awake\n", member_text(o, "name"));
    } else {
        printf("Database %s %s%s\n", member_text(o, "name"),
               member_bool(response, "repeated") ? "was already " : "", done);
        for (size_t i = 0; strchr("CAU", action[0]) != NULL && i < json_array_size(urls);
             i++)
            printf("endpoint: %s\n", json_string_value(json_array_get(urls, i)));
        if (json_object_get(response, "root_password") != NULL)
            printf("password of root, shown only now: %s\n",
                   member_text(response, "root_password"));
        if (strcmp(action, "Detach") == 0)
            printf("url: %s\n", member_text(o, "url"));
        if (strcmp(action, "Drop") == 0)
            printf("t4 database undrop can bring it back until %s\n",
                   when_format((uint64_t)member_int(o, "delete_after"), time));
    }
    if (json_object_get(response, "root_password") != NULL)
        password = member_text(response, "root_password");
    if (f->save_context != NULL)
        status = context_add_database(s->v, f->save_context, s->v->word[0], password);
    json_decref(response);
    return status;
}

/* For changes that may take longer than the default timeout. */
static json_t *
begin_change(struct client_session *s)
{
    if (!flag_given(s->v, "command-timeout"))
        s->v->client.command_timeout_ns = (int64_t)CHANGE_NS;
    return request_of(s->v);
}

static int
upload(struct client_session *s, const char *path, json_t *request)
{
    uint8_t *piece = pool_alloc(s->v->pool, PIECE_BYTES);
    FILE *file = fopen(path, "re");
    int64_t offset = 0;
    int status = file != NULL ? EXIT_OK : unreadable(s->v, path);
    struct stat about = {0};

    if (file != NULL)
        fstat(fileno(file), &about);
    progress_begin(s->v->name, "nothing was changed", NULL);
    task_step(task_current(), "sending the snapshot", TASK_BYTES,
              (uint64_t)about.st_size);
    for (size_t n = PIECE_BYTES; status == EXIT_OK && n == PIECE_BYTES;
         offset += (int64_t)n) {
        json_t *next, *response;

        n = fread(piece, 1, PIECE_BYTES, file);
        if (ferror(file)) {
            status = unreadable(s->v, path);
            break;
        }
        next = json_object();
        member_set_text(next, "snapshot", member_text(request, "snapshot"));
        member_set_int(next, "offset", offset);
        response = call(s, "Upload", next, slice_of(piece, n));
        status = response != NULL ? EXIT_OK : s->status;
        member_set_text(request, "snapshot", member_text(response, "snapshot"));
        json_decref(response);
        task_advance(task_current(), TASK_BYTES, n);
    }
    progress_end();
    if (file != NULL)
        fclose(file);
    return status;
}

static int
read_moment(const struct invocation *v, const char *text, json_t *request)
{
    struct env *env = env_posix();
    struct error error = {0};
    struct when_moment m;

    if (when_parse_moment(text, env_wall_ms(env), &m, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    if (m.mark != NULL && !when_parse_age(text, env_wall_ms(env), &m.ms))
        return misused(v, "t4 mark --list shows the revision of a mark",
                       "--at must be a revision or a time");
    member_set_int(request, "template_revision", m.revision);
    member_set_int(request, "template_time", (int64_t)m.ms);
    return EXIT_OK;
}

static int
read_password(const struct invocation *v, const char *path, json_t *request)
{
    struct error error = {0};
    const char *password;

    if (password_read_new(v, path, &password, &error) != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    if (password[0] == '\0')
        return misused(v, "write a password into that file, or leave out the flag",
                       "the password in --root-password-file is empty");
    set_text(request, "root_password", password);
    return EXIT_OK;
}

static int
create(struct client_session *s)
{
    const struct database_flags *f = s->v->flags;
    json_t *request = begin_change(s);
    int status = read_settings(s->v, request);

    if (status == EXIT_OK && f->save_context != NULL)
        status = context_check_new(s->v, f->save_context);
    if (status == EXIT_OK && f->at != NULL)
        status = read_moment(s->v, f->at, request);
    if (status == EXIT_OK && f->password_file != NULL)
        status = read_password(s->v, f->password_file, request);
    if (status == EXIT_OK && f->snapshot != NULL)
        status = upload(s, f->snapshot, request);
    return finish(s, "Create", request, status, f->replace ? "replaced" : "created");
}

static int
set(struct client_session *s)
{
    const struct database_flags *f = s->v->flags;
    json_t *request = f->password_file != NULL || f->quota != NULL || f->disarm
                          ? begin_change(s)
                          : request_of(s->v);
    int status = read_settings(s->v, request);

    if (status == EXIT_OK && f->password_file != NULL)
        status = read_password(s->v, f->password_file, request);
    else if (status == EXIT_OK && !f->disarm &&
             json_array_size(json_object_get(request, "fields")) == 0)
        status = misused(s->v, "for example: --quota=8GiB",
                         "name at least one setting to change");
    return finish(s, "Set", request, status, "updated");
}

static int
attach(struct client_session *s)
{
    const struct database_flags *f = s->v->flags;
    json_t *request = begin_change(s);

    set_text(request, "url", s->v->word[1]);
    if (s->v->word[1][0] == '\0') {
        json_decref(request);
        return misused(s->v, "give the URL of the database's store", "the URL is empty");
    }
    return finish(s, "Attach", request, read_settings(s->v, request),
                  f->dry_run ? "can be attached" : "attached");
}

static int
show(struct client_session *s)
{
    return finish(s, "Show", request_of(s->v), EXIT_OK, NULL);
}

#define PLAIN(function, action, done)                                                    \
    static int function(struct client_session *s)                                        \
    {                                                                                    \
        return finish(s, action, begin_change(s), EXIT_OK, done);                        \
    }
PLAIN(drop, "Drop", "dropped")
PLAIN(undrop, "Undrop", "brought back")
PLAIN(put_to_sleep, "Sleep", "put to sleep")
PLAIN(wake, "Wake", "woken")
PLAIN(detach, "Detach", "detached")

/* Prints and removes them. */
static void
print_listed(const struct invocation *v, json_t *databases)
{
    const struct database_flags *f = v->flags;

    if (!f->urls && !wants_json(v))
        database_print_table(databases);
    for (size_t i = 0; i < json_array_size(databases); i++)
        if (f->urls)
            puts(member_text(json_array_get(databases, i), "url"));
        else if (wants_json(v))
            database_print_json(json_array_get(databases, i));
    json_array_clear(databases);
}

static int
list(struct client_session *s)
{
    const struct database_flags *f = s->v->flags;
    bool sorts = flag_given(s->v, "sort-by") || f->reverse;
    json_t *page = NULL, *found;

    if (!label_selectors_are_valid(f->labels))
        return misused(s->v, "write KEY=VALUE, KEY!=VALUE, KEY or !KEY",
                       "--label is not a valid selector");
    found = json_array();

    do {
        json_t *request = json_object();
        const json_t *items;

        set_text(request, "prefix", s->v->n > 0 ? s->v->word[0] : NULL);
        member_set(request, "dropped", json_boolean(f->dropped));
        member_set_text(request, "token", member_text(page, "next"));
        json_decref(page);
        page = call(s, "List", request, slice_str(""));
        items = json_object_get(page, "items");
        for (size_t i = 0; i < json_array_size(items); i++)
            if (database_has_labels(json_array_get(items, i), f->labels))
                json_array_append(found, json_array_get(items, i));
        if (!sorts && (f->urls || wants_json(s->v)))
            print_listed(s->v, found);
    } while (json_object_get(page, "next") != NULL);
    if (sorts)
        databases_sort(found, f->order, f->reverse);
    if (page != NULL || json_array_size(found) > 0)
        print_listed(s->v, found);
    json_decref(found);
    if (page == NULL)
        return s->status;
    json_decref(page);
    return EXIT_OK;
}

/* clang-format off */
#define TEXT(member, name, argument, help) FLAG(database_flags, member, name, NAME, argument, help)
#define JSON SWITCH(database_flags, json, "json", "print one JSON object per database")
#define ID FLAG(database_flags, id, "id", NAME, "ID", "act only if the database has this id, in case its name was reused")
#define SEAL_KEY FLAG(database_flags, seal_key, "seal-key", NAME, "FILE", "encrypt its objects with this key file from the servers' --database-key-dir")
#define SETTINGS \
    FLAG(database_flags, labels, "label", LIST, "KEY=VALUE", "add a label; KEY= removes one"), \
    TEXT(quota, "quota", "SIZE", "limit its size, such as 8GiB; none removes the limit"), \
    TEXT(history_retention, "history-retention", "DURATION", "how far back it can be restored"), \
    TEXT(compaction_mode, "auto-compaction-mode", "MODE", "periodic or revision"), \
    TEXT(compaction_retention, "auto-compaction-retention", "RETENTION", "how much history its clients can read"), \
    TEXT(upload_max_age, "upload-max-age", "DURATION", "how long a cluster may wait before it uploads a write"), \
    TEXT(sleep, "sleep", "WHEN", "auto closes it while it is idle; never keeps it open"), \
    TEXT(etcd_prefix, "etcd-prefix", "PREFIX", "where its Kubernetes API server stores objects, if not in /registry"), \
    SWITCH(database_flags, lua, "lua", "let it run scripts and triggers"), \
    SWITCH(database_flags, no_auth, "no-auth", "serve it without authentication"), \
    TEXT(listen, "listen", "ADDRESS[,ADDRESS...]", "serve it at these addresses of its own"), \
    TEXT(certificate_names, "certificate-names", "NAME[,NAME...]", "send clients to it if their certificate has one of these common names, and one of the server's CAs"), \
    TEXT(client_ca, "client-ca", "FILE", "accept only clients with a certificate from one of these CAs"), \
    TEXT(connections, "max-connections", "N", "limit its connections on each server; none removes the limit"), \
    TEXT(watchers, "max-watchers", "N", "limit its watchers on each server; none removes the limit"), \
    TEXT(requests, "max-requests-per-second", "N", "limit its request rate on each server; none removes the limit"), \
    TEXT(bytes_in_flight, "max-bytes-in-flight", "SIZE", "limit the memory of its requests on each server; none removes the limit")

static const struct flag create_flags[] = {
    FLAG(database_flags, password_file, "root-password-file", PATH, "FILE",
         "read root's password from this file, or - for standard input; default: generate one"),
    TEXT(save_context, "save-context", "NAME", "add a context that connects to it as its root"),
    FLAG(database_flags, template, "template", NAME, "NAME", "start as a copy of this database or branch"),
    FLAG(database_flags, at, "at", NAME, "MOMENT", "copy the template as it was at this revision or time"),
    FLAG(database_flags, snapshot, "from-snapshot", PATH, "FILE", "start from this snapshot of t4 or etcd"),
    SWITCH(database_flags, keep_users, "keep-users", "keep the users and roles of the template or snapshot"),
    SWITCH(database_flags, replace, "replace", "put the snapshot in place of an existing database's data, and keep its settings"),
    SWITCH(database_flags, keep_revisions, "keep-revisions", "keep the snapshot's revision and history; use it only if no client has seen a later revision"),
    SEAL_KEY, SETTINGS, JSON, FLAGS_END};
static const struct flag set_flags[] = {
    FLAG(database_flags, password_file, "root-password-file", PATH, "FILE",
         "give its root the password in this file, or - for standard input"),
    SWITCH(database_flags, disarm, "disarm", "clear its alarms, and those of its branches"),
    SETTINGS, ID, JSON, FLAGS_END};
static const struct flag attach_flags[] = {
    SWITCH(database_flags, force, "force", "attach it even if its last server was killed, or its fleet is gone"),
    SWITCH(database_flags, dry_run, "dry-run", "make the same checks, and attach nothing"),
    SEAL_KEY, SETTINGS, JSON, FLAGS_END};
static const struct flag list_flags[] = {
    FLAG(database_flags, labels, "label", LIST, "SELECTOR",
         "list only the databases whose labels match KEY=VALUE, KEY!=VALUE, KEY or !KEY; with several, all must match", .letter = 'l'),
    FLAG(database_flags, order, "sort-by", CHOICE, "COLUMN",
         "name, state, size, requests, cost, quota, branches or created; the largest or newest comes first", .valid = DATABASE_ORDERS),
    SWITCH(database_flags, reverse, "reverse", "reverse the order"),
    SWITCH(database_flags, dropped, "dropped", "list the dropped databases instead"),
    SWITCH(database_flags, urls, "urls", "print only the URLs of their stores"),
    SWITCH(database_flags, json, "json", "print one JSON object per database", .not_with = "urls"), FLAGS_END};
static const struct flag drop_flags[] = {
    SWITCH(database_flags, force, "force", "drop it even if it is damaged, or another server is serving it"), ID, JSON, FLAGS_END};
static const struct flag undrop_flags[] = {
    FLAG(database_flags, new_name, "as", NAME, "NAME", "give it another name"), ID, JSON, FLAGS_END};
static const struct flag detach_flags[] = {
    SWITCH(database_flags, force, "force", "detach it even if it cannot be read or closed; the bucket may then lack its newest writes"),
    ID, JSON, FLAGS_END};
static const struct flag plain_flags[] = {ID, JSON, FLAGS_END};

#define SUBCOMMAND(function, name_, words, least_, most_, table, what_) \
    &(const struct command){.name = name_, .what = what_, .usage = "[--FLAG=VALUE]... " words, \
                            .least = least_, .most = most_, .flags = table, \
                            .flags_bytes = sizeof(struct database_flags), .takes = TAKES_CLIENT_FLAGS, \
                            .unused = "database branch", .ask = function}

const struct command database_command = {
    .name = "database",
    .what = "create and manage the databases of a fleet",
    .subcommand = (const struct command *const[]){
        SUBCOMMAND(create, "create", "NAME", 1, 1, create_flags, "create a database, and print its endpoints"),
        SUBCOMMAND(list, "list", "[PREFIX]", 0, 1, list_flags, "list the databases, without waking them"),
        SUBCOMMAND(show, "show", "NAME", 1, 1, plain_flags, "show its settings, endpoints and state"),
        SUBCOMMAND(set, "set", "NAME", 1, 1, set_flags, "change its settings; the value default resets a setting"),
        SUBCOMMAND(drop, "drop", "NAME", 1, 1, drop_flags, "stop serving it, and later delete its data"),
        SUBCOMMAND(undrop, "undrop", "NAME", 1, 1, undrop_flags, "bring a dropped database back"),
        SUBCOMMAND(put_to_sleep, "sleep", "NAME", 1, 1, plain_flags, "close it until its next request"),
        SUBCOMMAND(wake, "wake", "NAME", 1, 1, plain_flags, "open it now, even if it was kept closed for crashing the server"),
        SUBCOMMAND(attach, "attach", "NAME URL", 2, 2, attach_flags, "add an existing database to the fleet, without copying it"),
        SUBCOMMAND(detach, "detach", "NAME", 1, 1, detach_flags, "remove it from the fleet, keep its data, and print its URL"),
        NULL},
};
/* clang-format on */
