/*
 * permit_test.c - who may do what, at a request's arrival and at its later checks, and what the
 * audit log and a trial say about it.  A real node and service run without a transport.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth_bed.h"

#include <jansson.h>
#include <sys/stat.h>

#include "base/usage/usage.h"
#include "plugin/formats/formats.h"
#include "service/service_int.h"

#define DENIED ETCD_PERMISSION_DENIED
#define REQUEST(op, ...) (&(struct service_request){SERVICE_##op, __VA_ARGS__})
#define TRAVEL(op, ...)                                                                  \
    .travel.request = &(const struct travel_request)                                     \
    {                                                                                    \
        TRAVEL_##op, __VA_ARGS__                                                         \
    }

enum {
    ENABLED = 1,
    AUDITED = 2,
    TRIAL = 4,
    HOSTED = 8,
    NO_EXTENT = 16,
    STOPS_WRITES = 32
};

/* From ANN on, they have the role "staff". */
enum who {
    NOBODY,
    GATEWAY,
    UNTRUSTED,
    FORGER,
    STRANGER,
    ROOT,
    MONITOR,
    BACKUP,
    DEPLOY,
    ANN,
    OUTDATED,
    EXPIRED,
    FOREIGN,
    CALLERS
};
static const char *const names[CALLERS] = {
    "",          "",          "",    "",    "stranger", "root",    "t4:monitor",
    "t4:backup", "t4:deploy", "ann", "ann", "ann",      "rbac:ann"};
static const struct auth_permission staff[] = {
    {PERMISSION_READWRITE, S("a"), S("b")},
    {PERMISSION_READ, S("r"), S("s")},
    {PERMISSION_WRITE, S("w"), S("x")},
    {PERMISSION_READ, S("\0"), S("!")},
    {PERMISSION_READ, S("/registry/pods/shop/"), S("/registry/pods/shop0")},
    {PERMISSION_CALL, S("m."), S("m/")},
    {PERMISSION_CALL, S("half."), S("half.m")}};

static unsigned mode;
static struct place place;
static struct service_options options;
static struct service *service, *host;
static struct token_format *jwt;
static struct formats *formats;
static struct caller caller;
static struct buffer token, expected_lines;

static enum etcd_error
submit(struct service_request *r)
{
    service_submit_and_wait(service, r);
    chain_free(&r->node.response);
    return r->node.error;
}

#define TRY(op, ...)                                                                     \
    submit(REQUEST(ACCOUNTS, .node.accounts = {ACCOUNTS_##op, __VA_ARGS__}))
#define CHANGE(...) assert_int_equal(TRY(__VA_ARGS__), ETCD_OK)

static void
add_user(const char *name, const char *role)
{
    CHANGE(USER_ADD, slice_str(name), .no_password = true);
    CHANGE(ROLE_ADD, .role = slice_str(role));
    CHANGE(USER_GRANT_ROLE, slice_str(name), slice_str(role));
}

static void
start(unsigned new_mode)
{
    static const struct t4_slice roles[] = {S("staff")}, databases[] = {S(""), S("blue")};
    static struct t4_auth_ops ops;
    struct error error;

    mode = new_mode;
    identity = (struct t4_identity){sizeof identity, 0, S("ann"),  roles, 1,
                                    UINT64_MAX,      0, databases, 2};
    ops = issuer.ops;
    ops.extent = mode & NO_EXTENT ? NULL : ops.extent;
    place_init(&place, "memory");
    assert_int_equal(
        formats_load(build_folder("plugins"), "kubernetes", NULL, 0, &formats, &error),
        T4_OK);
    place.options.formats = formats;
    place_open(&place);
    service_options_default(&options);
    options.node = place.node;
    options.jwt = jwt = open_jwt();
    options.auth_ops = &ops;
    options.auth_plugin = plugin_state(issuer.plugin);
    options.auth_stack = &issuer;
    options.n_auth_stack = 1;
    options.auth.trial = mode & TRIAL;
    options.auth.audit_stops_writes = mode & STOPS_WRITES;
    mkdir(in_folder("@audit"), 0700);
    if (mode & AUDITED)
        assert_int_equal(
            audit_file_open(in_folder("@audit/log"), NULL, &options.audit, &error),
            T4_OK);
    options.host = host = mode & HOSTED ? service_new(&options) : NULL;
    options.is_guest = mode & HOSTED;
    options.database = mode & HOSTED ? "blue" : NULL;
    service = service_new(&options);
    add_user("ann", "staff");
    for (size_t i = 0; i < COUNT(staff); i++)
        CHANGE(ROLE_GRANT_PERMISSION, .role = S("staff"), .permission = &staff[i]);
    for (enum who w = ROOT; w <= DEPLOY; w++)
        add_user(names[w], names[w]);
    if (mode & ENABLED)
        CHANGE(ENABLE, .user = S(""));
}

static void
hang_up(void)
{
    caller_release(&caller);
    assert_true(caller.foreign == NULL && caller.account == NULL &&
                caller.address == NULL);
    peer_unref((struct peer *)(uintptr_t)caller.peer);
    caller = (struct caller){0};
    buffer_free(&token);
}

/* Each call is a new connection from another address. */
static void
become(enum who w)
{
    static unsigned connections;
    struct peer *peer = peer_new(-1, w == NOBODY               ? ""
                                     : w < STRANGER || w > ANN ? "root"
                                                               : names[w]);
    struct accounts *a = node_accounts(place.node);
    struct token_claims claims = {.revision =
                                      accounts_state(a)->revision - (w == OUTDATED),
                                  .expires_ms = w == EXPIRED ? 1000 : INT64_MAX};
    char database[NODE_DATABASE_ID_BYTES];

    hang_up();
    snprintf(peer->host, sizeof peer->host, "client%u", ++connections);
    peer->names_user = w != NOBODY && w != UNTRUSTED;
    node_database_id(place.node, database);
    buffer_append_text(&claims.user, "ann");
    if (w == OUTDATED || w == EXPIRED)
        jwt->make(jwt, &(struct token_scope){.database = database}, &claims, &token);
    else if (w == FOREIGN || w == FORGER)
        buffer_append_text(&token,
                           w == FOREIGN ? FOREIGN_TOKEN : "not a token of this server");
    caller = (struct caller){peer, {token.data, token.len}, .is_gateway = w == GATEWAY};
    buffer_free(&claims.user);
    accounts_unref(a);
}

static enum etcd_error
arrives(struct service_request *r)
{
    r->caller = &caller;
    r->service = service;
    return service_permit(service, r);
}

static enum etcd_error
ask(enum who w, struct service_request *r)
{
    become(w);
    return arrives(r);
}

static const char *
member(json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text != NULL ? text : "";
}

/* A line of the audit log is written as "USER yes|no CHECK...", with checks as in a rule. */
static void
summarize(const char *text, struct buffer *out)
{
    json_t *line = json_loads(text, JSON_ALLOW_NUL, NULL), *check;
    size_t i;

    buffer_printf(out, "%s %s", member(line, "user"),
                  json_is_true(json_object_get(line, "allowed")) ? "yes" : "no");
    json_array_foreach(json_object_get(line, "checks"), i, check)
    {
        const char *access = member(check, "access");

        buffer_printf(out, " %c:%s", access[0],
                      member(check, access[0] == 'a' ? "role" : "key"));
    }
    buffer_append_u8(out, 0);
    json_decref(line);
}

/* One more request ends the list, so that a line too many shows. */
static void
compare_audit_log(void)
{
    FILE *file = fopen(in_folder("@audit/log"), "r");
    char text[2000], *rest, *expected;

    ask(ROOT, REQUEST(RANGE, .range.key = S("end")));
    buffer_printf(&expected_lines, "%s yes r:end%c",
                  node_auth_is_enabled(place.node) ? "root" : "", 0);
    for (rest = (char *)expected_lines.data; (expected = strsep(&rest, "\n")) != NULL;) {
        struct buffer got = {0};

        for (size_t n = 0; n == 0 || text[n - 1] != '\n'; clearerr(file))
            if (fgets(text + n, (int)(sizeof text - n), file) != NULL)
                n = strlen(text);
            else
                usleep(10000);
        summarize(text, &got);
        assert_string_equal((char *)got.data, expected);
        buffer_free(&got);
    }
    fclose(file);
}

static void
stop(void)
{
    if (mode & AUDITED)
        compare_audit_log();
    hang_up();
    service_stop(service);
    node_stop(place.node);
    service_free(service);
    service_free(host);
    node_close(place.node);
    place.node = NULL;
    place_destroy(&place);
    audit_file_close(options.audit);
    scratch_remove(in_folder("@audit"));
    buffer_free(&expected_lines);
    formats_free(formats);
    jwt_free(jwt);
}

#define AUDIT(...)                                                                       \
    (buffer_printf(&expected_lines, __VA_ARGS__), buffer_append_u8(&expected_lines, '\n'))

/* --- the arrival --- */

static const struct compare compares[] = {{.key = S("a")}, {.key = S("r")}};
static const struct operation puts_[] = {{OPERATION_PUT, .put = {S("w"), .lease = 7}},
                                         {OPERATION_PUT, .put.key = S("r")}};

/*
 * A request needs, in this order: r:KEY, w:KEY or c:FUNCTION; a:ROLES, that is root or one of
 * these roles; l, a login; h, to be in the server's own database; n, not even a valid token.
 */
static const struct rule {
    const char *needs;
    struct service_request *request;
} rules[] = {
#define NEEDS(needs, op, ...)                                                            \
    {                                                                                    \
        needs, REQUEST(op, .caller = NULL, __VA_ARGS__)                                  \
    }
    NEEDS("n", AUTHENTICATE),
    NEEDS("r:r", RANGE, .range.key = S("r")),
    NEEDS("r:w", WATCH, .range.key = S("w")),
    NEEDS("w:w", PUT, .node.put.key = S("w")),
    NEEDS("w:w r:w", PUT, .node.put = {S("w"), .prev_kv = true}),
    NEEDS("w:r r:r", PUT, .node.put = {S("r"), .prev_kv = true}),
    NEEDS("w:r l", PUT, .node.put = {S("r"), .lease = 7}),
    NEEDS("w:w", PUT, .node = {.put.key = S("w"), .dry_run = true}),
    NEEDS("w:w r:w", PUT,
          .node = {.put = {S("w"), .ignore_value = true}, .dry_run = true}),
    NEEDS("w:w r:w", DELETE_RANGE, .node = {.delete_range.key = S("w"), .dry_run = true}),
    NEEDS("a: w:a", PUT, .node = {.put.key = S("a"), .no_triggers = true}),
    NEEDS("w:w", DELETE_RANGE, .node.delete_range.key = S("w")),
    NEEDS("w:w r:w", DELETE_RANGE, .node.delete_range = {S("w"), .prev_kv = true}),
    NEEDS("w:r r:r", DELETE_RANGE, .node.delete_range = {S("r"), .prev_kv = true}),
    NEEDS("r:a r:r w:w l w:w l w:r", TXN, .node.txn = {compares, puts_, puts_, 2, 1, 2}),
    NEEDS("l", LEASE_REVOKE),
    NEEDS("l", STATUS),
    NEEDS("", ACCOUNTS, .node.accounts.op = ACCOUNTS_STATUS),
    NEEDS("a:", ACCOUNTS, .node.accounts = {ACCOUNTS_USER_DELETE, S("ann"), S("staff")}),
    NEEDS("a:t4:monitor", ACCOUNTS, .node.accounts.op = ACCOUNTS_QUOTA_LIST),
    NEEDS("a:t4:monitor", MIRROR, .mirror.is_limited = true),
    NEEDS("a:", MIRROR, .mirror.promote = true),
    NEEDS("a:t4:backup", SNAPSHOT),
    NEEDS("a:", COMPACT),
    NEEDS("h a:", MEMBER_REMOVE),
    NEEDS("h a:", MOVE_LEADER),
    NEEDS("c:m.f", SCRIPT, .node.script.name = S("m.f")),
    NEEDS("c:l.f", SCRIPT, .node.script.name = S("l.f")),
    NEEDS("c:a.f", SCRIPT, .node.script.name = S("a.f")),
    NEEDS("a:t4:deploy", SCRIPT, .node = {.script.op = SCRIPT_LOAD, .dry_run = true}),
    NEEDS("a:t4:monitor,t4:deploy", SCRIPT, .node.script.op = SCRIPT_RUNNING),
    NEEDS("r:r", TRAVEL, TRAVEL(READ, .key = S("r"))),
    NEEDS("a:", TRAVEL, TRAVEL(READ, .key = S("r"), .branch = "b")),
    NEEDS("a:", TRAVEL, TRAVEL(DIFF, .key = S("r"), .other = "b")),
    NEEDS("a:t4:monitor,t4:backup", TRAVEL, TRAVEL(WINDOW, .with_sizes = true)),
    NEEDS("w:a r:a", TRAVEL, TRAVEL(RESTORE, .key = S("a"))),
    NEEDS("w:w r:w", TRAVEL, TRAVEL(UNDO, .key = S("w"))),
    NEEDS("a:", TRAVEL, TRAVEL(RESTORE, .limit = 0)),
};

/* Appends what the audit log must say about it. */
static enum etcd_error
judge_need(enum who w, char kind, const char *what, struct buffer *checks)
{
    bool has_role =
        kind == 'a' && w >= MONITOR && w <= DEPLOY && strstr(what, names[w]) != NULL;
    bool is_key = kind == 'r' || kind == 'w';
    bool is_for_staff =
        is_key ? what[0] == 'a' || what[0] == kind : kind == 'c' && what[0] == 'm';

    if (kind == 'h')
        return ETCD_OK;
    if (kind != 'l')
        buffer_printf(checks, " %c:%s", kind,
                      has_role      ? names[w]
                      : kind == 'a' ? ""
                                    : what);
    if (w == OUTDATED && kind == 'c')
        checks->len = 0;
    if (w < STRANGER)
        return ETCD_USER_EMPTY;
    if (w == STRANGER)
        return is_key || kind == 'l' ? DENIED : ETCD_USER_NOT_FOUND;
    if (w == OUTDATED && (is_key || kind == 'c'))
        return ETCD_AUTH_OLD_REVISION;
    return w == ROOT || kind == 'l' || has_role || (w >= ANN && is_for_staff) ? ETCD_OK
                                                                              : DENIED;
}

/* Sets *key to the one that is refused, or to "-". */
static enum etcd_error
judge(enum who w, const char *needs, struct buffer *checks, char key[static 2])
{
    enum etcd_error error = w == FORGER || w == EXPIRED ? ETCD_INVALID_TOKEN : ETCD_OK;
    char list[64], *rest = strcpy(list, needs), *need;

    strcpy(key, "-");
    while (error == ETCD_OK && (need = strsep(&rest, " ")) != NULL && need[0] != '\0')
        if ((error = judge_need(w, need[0], need + (need[1] == ':' ? 2 : 1), checks)) !=
                ETCD_OK &&
            strchr("rw", need[0]))
            key[0] = need[2];
    return error;
}

static void
check_rule(const struct rule *rule, enum who w)
{
    /* A trial does not blame a client for the age of its token. */
    enum who as = mode & ENABLED                  ? w
                  : !(mode & TRIAL)               ? ROOT
                  : w == OUTDATED || w == EXPIRED ? ANN
                                                  : w;
    bool is_known = mode & ENABLED && w >= ROOT;
    const char *name = mode & (ENABLED | TRIAL) && as != EXPIRED ? names[w] : "";
    struct service_request r = *rule->request;
    enum etcd_error got = ask(w, &r), verdict;
    struct buffer checks = {0};
    char key[2], words[200];

    if (rule->needs[0] == 'n' || (rule->needs[0] == 'h' && mode & HOSTED)) {
        assert_int_equal(got, rule->needs[0] == 'n' ? ETCD_OK : DENIED);
        return;
    }
    verdict = judge(as, rule->needs, &checks, key);
    if (got != (mode & ENABLED ? verdict : ETCD_OK))
        fail_msg("mode %u, caller %d, \"%s\": %s", mode, w, rule->needs,
                 etcd_error_text(got));
    AUDIT("%s %s%.*s", name, got == ETCD_OK ? "yes" : "no",
          SLICE_ARGS(buffer_slice(&checks)));
    buffer_free(&checks);
    snprintf(words, sizeof words, "key=%s error=\"%s\"", key, etcd_error_text(verdict));
    assert_int_equal(logged(verdict != ETCD_OK ? words : "would refuse"),
                     verdict != ETCD_OK && !(mode & ENABLED));
    assert_true(slice_equal(r.node.origin.user, slice_str(name)));
    assert_true(slice_equal(r.node.origin.certified,
                            slice_str(w == GATEWAY ? "" : caller.peer->common_name)));
    assert_int_equal(usage_account_kind(r.node.account),
                     is_known && w != EXPIRED ? USAGE_USER : USAGE_ADDRESS);
    assert_int_equal(usage_account_kind(service_account_of(service, &caller)),
                     is_known ? USAGE_USER : USAGE_ADDRESS);
    assert_int_equal(usage_is_root(r.node.account), is_known && w == ROOT);
    if (r.op == SERVICE_TRAVEL || r.op == SERVICE_MIRROR)
        assert_int_equal(r.op == SERVICE_TRAVEL ? r.travel.is_limited
                                                : r.mirror.is_limited,
                         mode & ENABLED && w != ROOT);
}

static void
every_caller_gets_what_the_rules_say(void **unused)
{
    static const unsigned modes[] = {ENABLED | AUDITED, ENABLED | HOSTED, TRIAL, AUDITED,
                                     0};

    (void)unused;
    for (size_t m = 0; m < COUNT(modes); m++) {
        start(modes[m]);
        for (size_t i = 0; i < COUNT(rules) * CALLERS; i++)
            check_rule(&rules[i / CALLERS], i % CALLERS);
        stop();
    }
}

static void
some_needs_depend_on_the_caller_or_on_what_is_found(void **unused)
{
    static const struct t4_slice found[] = {S("r"), S("a"), S("w")};
    const struct {
        enum who who;
        enum etcd_error verdict;
        struct service_request *request;
    } cases[] = {
        {ANN, ETCD_OK, REQUEST(ACCOUNTS, .node.accounts = {ACCOUNTS_USER_GET, S("ann")})},
        {BACKUP, DENIED,
         REQUEST(ACCOUNTS, .node.accounts = {ACCOUNTS_USER_GET, S("ann")})},
        {ANN, ETCD_OK,
         REQUEST(ACCOUNTS, .node.accounts = {ACCOUNTS_ROLE_GET, .role = S("staff")})},
        {BACKUP, DENIED,
         REQUEST(ACCOUNTS, .node.accounts = {ACCOUNTS_ROLE_GET, .role = S("staff")})},
        {ANN, ETCD_OK,
         REQUEST(TRAVEL, TRAVEL(READ, .object = S("pod/web"), .name_space = S("shop")))},
        {ANN, DENIED,
         REQUEST(TRAVEL, TRAVEL(READ, .object = S("pod/web"), .name_space = S("bank")))},
#define UNDO(first, n)                                                                   \
    REQUEST(TRAVEL, TRAVEL(UNDO, .limit = 0), .travel.found = found + first,             \
            .travel.n_found = n)
        {ANN, ETCD_OK, UNDO(1, 1)},
        {ANN, DENIED, UNDO(0, 2)},
        {ANN, DENIED, UNDO(1, 2)},
        {OUTDATED, ETCD_AUTH_OLD_REVISION, UNDO(1, 1)},
    };

    (void)unused;
    start(ENABLED);
    for (size_t i = 0; i < COUNT(cases); i++)
        assert_int_equal(ask(cases[i].who, cases[i].request), cases[i].verdict);
    stop();
    start(TRIAL); /* it shows the object only in the place of a key */
    assert_int_equal(ask(ANN, cases[5].request), ETCD_OK);
    assert_int_equal(logged("key=pod/web"), 1);
    assert_int_equal(ask(BACKUP, REQUEST(TRAVEL, TRAVEL(MERGE, .object = S("pod/web")))),
                     ETCD_OK);
    assert_int_equal(logged("key=-"), 1);
    stop();
}

/* --- later checks --- */

static enum etcd_error (*step)(struct service_request *r, struct evaluation *e);
static struct service_request *stepping;

static enum etcd_error
take_step(struct node_request *barrier, struct evaluation *e)
{
    (void)barrier;
    return step(stepping, e);
}

/* Calls the function at the next place in the log. */
static enum etcd_error
in_log(__typeof__(step) function, struct service_request *r)
{
    struct call c = {.request = {NODE_BARRIER, .admit = take_step}};

    step = function;
    stepping = r;
    call_now(&place, &c);
    call_free(&c);
    return c.request.error;
}

static enum etcd_error
permit_in_log(struct service_request *r, struct evaluation *e)
{
    return service_permit_in_log(&r->node, e);
}

static enum etcd_error
check_again(int how, struct service_request *r)
{
    struct accounts *held = NULL;
    enum etcd_error error = how == 0   ? service_permit_after_read(r)
                            : how == 1 ? in_log(permit_in_log, r)
                                       : service_permit_and_hold(r, &held);

    accounts_unref(held);
    return error;
}

/* The audit log gets the first decision, and later only refusals. */
static void
later_checks_notice_a_revocation_and_a_disconnect(void **unused)
{
    struct service_request r, own = {SERVICE_RANGE, .range.key = S("a")};

    (void)unused;
    start(ENABLED | AUDITED);
    own.service = service;
    for (int how = 0; how < 3; how++) {
        r = own;
        assert_int_equal(ask(ANN, &r), ETCD_OK);
        AUDIT("ann yes r:a");
        CHANGE(ROLE_REVOKE_PERMISSION, .role = S("staff"), .permission = staff);
        assert_int_equal(check_again(how, &r), DENIED);
        AUDIT("ann no r:a");
        assert_int_equal(check_again(how, &own), ETCD_OK);
        CHANGE(ROLE_GRANT_PERMISSION, .role = S("staff"), .permission = staff);
        assert_int_equal(check_again(how, &r), ETCD_OK);
        assert_int_equal(submit(REQUEST(DISCONNECT, .usage = {"", .user = S("ann")})),
                         ETCD_OK);
        assert_int_equal(check_again(how, &r), ETCD_DISCONNECTED);
        assert_int_equal(arrives(&r), ETCD_DISCONNECTED);
    }
    assert_int_equal(ask(ANN, REQUEST(RANGE_PIECE, .range.key = S("a"), .running = true)),
                     ETCD_OK);
    assert_int_equal(usage_account_kind(service_account_of(service, NULL)), USAGE_LOCAL);
    stop();
}

static void
expiry_ends_only_a_foreign_watch(void **unused)
{
    (void)unused;
    start(ENABLED);
    identity.expires_ms = 1000;
    for (int i = 0; i < 4; i++) {
        struct service_request r = {i & 1 ? SERVICE_WATCH : SERVICE_RANGE,
                                    .range.key = S("a")};

        assert_int_equal(ask(i & 2 ? FOREIGN : EXPIRED, &r), ETCD_INVALID_TOKEN);
        r.running = true;
        assert_int_equal(arrives(&r), ETCD_OK);
        CHANGE(ROLE_GRANT_PERMISSION, .role = S("staff"), .permission = staff);
        assert_int_equal(service_permit_after_read(&r),
                         i == 3 ? ETCD_INVALID_TOKEN : ETCD_OK);
    }
    stop();
}

static void
a_caller_keeps_its_identity_and_gets_its_quota(void **unused)
{
    struct quota quota = {
        QUOTA_ROLE, S("staff"), {QUOTA_NONE, 3, QUOTA_NONE, QUOTA_NONE}};
    struct service_request r = {.op = SERVICE_STATUS};

    (void)unused;
    start(ENABLED);
    for (; quota.limit[QUOTA_LEASES] < 5; quota.limit[QUOTA_LEASES]++) {
        CHANGE(QUOTA_SET, .quota = &quota);
        for (enum who w = ANN; w <= FOREIGN; w += FOREIGN - ANN) {
            assert_int_equal(ask(w, &r), ETCD_OK);
            assert_int_equal(usage_limit(r.node.account, USAGE_LEASES),
                             quota.limit[QUOTA_LEASES]);
        }
    }
    identity.n_roles = 0;
    caller.token = slice_str(FOREIGN_TOKEN " without roles");
    assert_int_equal(arrives(&r), ETCD_INVALID_TOKEN);
    caller_release(&caller);
    assert_int_equal(arrives(&r), ETCD_OK);
    assert_int_equal(usage_limit(r.node.account, USAGE_LEASES), USAGE_UNLIMITED);
    identity.name = slice_str("bob");
    caller.token = slice_str(FOREIGN_TOKEN " for bob");
    assert_int_equal(arrives(&r), ETCD_INVALID_TOKEN);
    caller_release(&caller);
    assert_int_equal(arrives(&r), ETCD_OK); /* the second user of this connection */
    assert_true(slice_equal(usage_account_name(r.node.account), slice_str("rbac:bob")));
    stop();
}

/* --- leases --- */

static const struct t4_slice lease_keys[] = {S("a"), S("a\0"), S("b"), S("r"), S("w")};

static void
attach(struct t4_slice key, int64_t lease)
{
    assert_int_equal(submit(REQUEST(PUT, .node.put = {key, .lease = lease})), ETCD_OK);
}

static enum etcd_error
ask_to_the_end(enum who w, struct service_request *r)
{
    enum etcd_error error = ask(w, r);

    return error == ETCD_OK ? in_log(permit_in_log, r) : error;
}

/* Only the owner of a lease may use it regardless of its keys. */
static void
check_lease(int64_t id, unsigned keys, bool is_anns)
{
    for (enum who w = ANN; w <= OUTDATED; w++) {
        enum etcd_error old =
            w == OUTDATED && keys != 0 ? ETCD_AUTH_OLD_REVISION : ETCD_OK;
        enum etcd_error read = old == ETCD_OK && keys & (4 | 16) ? DENIED : old;
        enum etcd_error write = old == ETCD_OK && keys & (4 | 8) ? DENIED : old;
        enum etcd_error use = is_anns ? old : write;

        assert_int_equal(ask_to_the_end(w, REQUEST(LEASE_REVOKE, .node.lease.id = id)),
                         write);
        assert_int_equal(ask_to_the_end(w, REQUEST(LEASE_KEEPALIVE, .node.lease.id = id)),
                         use);
        assert_int_equal(
            ask_to_the_end(w, REQUEST(LEASE_TIME_TO_LIVE, .node.lease = {id, true})),
            read);
        assert_int_equal(ask_to_the_end(w, REQUEST(LEASE_LEASES, .bytes = 0)), read);
        if (w == ANN)
            assert_int_equal(
                ask_to_the_end(w, REQUEST(PUT, .node.put = {S("a"), .lease = id})), use);
    }
}

static void
a_lease_needs_the_right_to_each_of_its_keys(void **unused)
{
    (void)unused;
    for (int is_anns = 0; is_anns <= 1; is_anns++) {
        int64_t id = is_anns ? 7 : -1;

        start(is_anns ? ENABLED : ENABLED | NO_EXTENT);
        become(is_anns ? ANN : ROOT);
        assert_int_equal(
            submit(REQUEST(LEASE_GRANT, &caller, .node.lease_grant = {id, 100000})),
            ETCD_OK);
        for (unsigned keys = 0; keys < 1u << COUNT(lease_keys); keys++) {
            for (size_t i = 0; i < COUNT(lease_keys); i++)
                attach(lease_keys[i], keys >> i & 1 ? id : 0);
            check_lease(id, keys, is_anns);
        }
        stop();
    }
}

static enum etcd_error
note_key(void *seen, struct t4_slice key, struct t4_slice *skip_to)
{
    buffer_append_slice(seen, key);
    *skip_to = key.data[0] == 'b'   ? slice_str("d")
               : key.data[0] == 'f' ? slice_of("", 1)
                                    : key;
    return ETCD_OK;
}

static enum etcd_error
visit_leases(struct service_request *r, struct evaluation *e)
{
    for (int64_t id = 1; id <= 3; id++) {
        buffer_append_u8(&r->auth.hash, node_evaluated_has_lease(e, id) ? '+' : '-');
        node_visit_lease(e, id, note_key, &r->auth.hash);
    }
    return ETCD_OK;
}

static void
a_visitor_sees_the_keys_of_one_lease_and_may_skip_some(void **unused)
{
    struct service_request r = {0};

    (void)unused;
    start(0);
    assert_int_equal(grant(&place, 1, 100000) | grant(&place, 2, 100000), ETCD_OK);
    for (const char *key = "abcdefg"; *key != '\0'; key++)
        attach(slice_of(key, 1), *key == 'a' ? 1 : 2);
    assert_int_equal(in_log(visit_leases, &r), ETCD_OK);
    assert_true(slice_equal(buffer_slice(&r.auth.hash), slice_str("+a+bdef-")));
    buffer_free(&r.auth.hash);
    stop();
}

/* --- scripts, and questions --- */

static void
a_script_has_the_rights_of_its_caller(void **unused)
{
    static const struct {
        uint32_t access;
        const char *key, *end;
        const char
            *refusal; /* for staff: the check in the audit log; "": it gets no line */
    } cases[] = {{T4_ACCESS_READ, "r", "s", NULL},
                 {T4_ACCESS_READ, "r", "t", "r:r"},
                 {T4_ACCESS_WRITE, "w", "", NULL},
                 {T4_ACCESS_WRITE, "r", "", "w:r"},
                 {T4_ACCESS_READ, "", "!", NULL},
                 {T4_ACCESS_ADMIN, "", "", ""},
                 {SCRIPT_ACCESS_MODULE, "m", "", NULL},
                 {SCRIPT_ACCESS_MODULE, "mm", "", "c:mm."},
                 {SCRIPT_ACCESS_MODULE, "half", "", "c:half."},
                 {SCRIPT_ACCESS_MODULE, "a", "", "c:a."}};
    static const enum who callers[] = {ROOT, ANN, FOREIGN, NOBODY};

    (void)unused;
    start(ENABLED | AUDITED);
    for (size_t k = 0; k < COUNT(callers); k++) {
        enum who w = callers[k];
        struct service_request r = {SERVICE_SCRIPT, .node.script.name = S("m.f"),
                                    .running = k % 2};
        struct t4_caller seen = {.user = slice_str(names[w])};

        if (w == NOBODY)
            CHANGE(DISABLE, .user = S(""));
        assert_int_equal(ask(w, &r), ETCD_OK);
        AUDIT("%s yes c:m.f", names[w]);
        assert_null(
            r.script.accounts); /* it may never run, and then nobody would release them */
        assert_int_equal(service_pin_rights(&r), ETCD_OK);
        service_guard.describe(&r.node, NULL, &seen);
        assert_int_equal(seen.n_roles, w != NOBODY);
        assert_true(w == NOBODY ||
                    slice_equal(seen.roles[0], slice_str(w == ROOT ? "root" : "staff")));
        /* A request loses its user, and so its roles, if authentication ends meanwhile. */
        seen = (struct t4_caller){0};
        service_guard.describe(&r.node, NULL, &seen);
        assert_int_equal(seen.n_roles, 0);
        for (size_t i = 0; i < COUNT(cases); i++) {
            bool is_refused = w >= ANN && cases[i].refusal != NULL;

            assert_int_equal(service_guard.keys(&r.node, cases[i].access,
                                                slice_str(cases[i].key),
                                                slice_str(cases[i].end)),
                             is_refused ? DENIED : ETCD_OK);
            if (is_refused && cases[i].refusal[0] != '\0')
                AUDIT("%s no %s", names[w], cases[i].refusal);
        }
        r.node.script.op = SCRIPT_LIST; /* it leaves a module out without a line */
        assert_int_equal(service_guard.keys(&r.node, SCRIPT_ACCESS_MODULE, slice_str("a"),
                                            slice_str("")),
                         w >= ANN ? DENIED : ETCD_OK);
        accounts_unref(r.script.accounts);
    }
    stop();
}

static void
a_question_names_the_rule_and_a_failing_plugin_permits_nothing(void **unused)
{
    struct service_request r = {.op = SERVICE_STATUS};
    struct service_verdict v;
    struct accounts *a;

    (void)unused;
    start(ENABLED);
    a = node_accounts(place.node);
    plugin_fail_allocation(issuer.plugin, 1);
    assert_int_equal(service_would_permit(service, a, accounts_user(a, 0), staff, &v),
                     ETCD_AUTH_UNAVAILABLE);
    for (enum who w = ROOT; w <= FOREIGN; w += FOREIGN - ROOT) {
        plugin_fail_allocation(issuer.plugin, 1);
        assert_int_equal(ask(w, &r), ETCD_AUTH_UNAVAILABLE);
        assert_int_equal(ask(w, &r), ETCD_OK);
    }
    for (size_t i = 1; i < COUNT(staff); i++) {
        struct auth_permission wider = {staff[i].type, staff[i].key, S("\0")};

        assert_int_equal(
            service_would_permit(service, a, accounts_user(a, 0), &staff[i], &v),
            ETCD_OK);
        assert_true(v.allowed && v.rule != NULL &&
                    slice_equal(v.rule->key, staff[i].key));
        assert_int_equal(
            service_would_permit(service, a, accounts_user(a, 0), &wider, &v), ETCD_OK);
        assert_true(wider.type == PERMISSION_CALL || (!v.allowed && v.rule == NULL));
    }
    accounts_unref(a);
    hang_up();
    service_free(service);
    options.auth_ops = NULL;
    service = service_new(&options);
    assert_int_equal(ask(ROOT, &r), ETCD_NO_USERS);
    stop();
}

static void
a_failing_audit_log_stops_only_new_writes(void **unused)
{
    (void)unused;
    start(ENABLED | AUDITED | STOPS_WRITES);
    scratch_remove(in_folder("@audit"));
    assert_int_equal(ask(ANN, REQUEST(RANGE, .range.key = S("a"))), ETCD_OK);
    while (!audit_file_is_failing(options.audit))
        usleep(10000);
    assert_int_equal(arrives(REQUEST(RANGE, .range.key = S("a"))), ETCD_OK);
    assert_int_equal(arrives(REQUEST(PUT, .node.put.key = S("a"))), ETCD_AUDIT_FAILING);
    assert_int_equal(arrives(REQUEST(PUT, .node.put.key = S("r"))), DENIED);
    assert_int_equal(arrives(REQUEST(PUT, .node.put.key = S("a"), .running = true)),
                     ETCD_OK);
    mode &= ~(unsigned)AUDITED; /* the audit log is gone, so stop() cannot check it */
    stop();
}

/* --- changes of the accounts --- */

static uint64_t
last_index(void)
{
    uint64_t committed;

    return wal_last_index(node_log(place.node, &committed));
}

static void
only_a_change_is_logged(void **unused)
{
    struct quota none = quota_without_limits(QUOTA_USER, slice_str("ann"));
    struct service_request r = {SERVICE_ACCOUNTS, .node.accounts.op = ACCOUNTS_STATUS};
    Etcdserverpb__AuthStatusResponse *response;
    uint64_t index;

    (void)unused;
    start(ENABLED);
    index = last_index();
    service_submit_and_wait(service, &r);
    response = unpack(&etcdserverpb__auth_status_response__descriptor, &r.node.response);
    assert_true(response->enabled && response->header != NULL &&
                response->header->revision == 1);
    protobuf_c_message_free_unpacked(&response->base, NULL);
    chain_free(&r.node.response);
    CHANGE(QUOTA_SET, .quota = &none);
    CHANGE(USER_GRANT_ROLE, S("ann"), S("staff"));
    assert_int_equal(
        TRY(ROLE_REVOKE_PERMISSION, .role = S("t4:backup"), .permission = staff),
        ETCD_PERMISSION_NOT_GRANTED);
    assert_int_equal(TRY(REVOKE_TOKENS, S("stranger")), ETCD_USER_NOT_FOUND);
    assert_int_equal(last_index(), index);
    assert_int_equal(ask(OUTDATED, REQUEST(STATUS, .bytes = 0)), ETCD_OK);
    assert_int_equal(TRY(REVOKE_TOKENS, S("ann")), ETCD_OK);
    assert_int_equal(last_index(), index + 1);
    assert_int_equal(arrives(REQUEST(STATUS, .bytes = 0)), ETCD_AUTH_OLD_REVISION);
    stop();
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_caller_gets_what_the_rules_say),
        cmocka_unit_test(some_needs_depend_on_the_caller_or_on_what_is_found),
        cmocka_unit_test(later_checks_notice_a_revocation_and_a_disconnect),
        cmocka_unit_test(expiry_ends_only_a_foreign_watch),
        cmocka_unit_test(a_caller_keeps_its_identity_and_gets_its_quota),
        cmocka_unit_test(a_lease_needs_the_right_to_each_of_its_keys),
        cmocka_unit_test(a_visitor_sees_the_keys_of_one_lease_and_may_skip_some),
        cmocka_unit_test(a_script_has_the_rights_of_its_caller),
        cmocka_unit_test(a_question_names_the_rule_and_a_failing_plugin_permits_nothing),
        cmocka_unit_test(only_a_change_is_logged),
        cmocka_unit_test(a_failing_audit_log_stops_only_new_writes),
    };

    return cmocka_run_group_tests(tests, auth_bed_init, auth_bed_free);
}
