/*
 * select.c - finds the one name that a client's selectors agree on.
 *
 * A selector names a database, a branch or both, and leaves the rest open.  So a tenant's
 * certificate also fits its branches, but no selector can override another.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "fleet/endpoints_int.h"
#include "fleet/fleet_int.h"
#include "fleet/hosts.h"
#include "fleet/network.h"
#include "fleet/select.h"
#include "format/branches.h"

/* An empty part is open. */
struct choice {
    char database[FLEET_NAME_BYTES], branch[FLEET_NAME_BYTES];
    const char *database_by, *branch_by; /* which selector said so */
    struct failure_report *failure;
    enum etcd_error error;
};

const char *
name_branch(const struct fleet *f, const char *name)
{
    const char *slash = strchr(name, '/');

    if (!fleet_has_catalog(f))
        return name;
    return slash != NULL ? slash + 1 : NULL;
}

static bool
is_name(struct t4_slice s)
{
    bool begins_word = true;

    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        bool is_letter = (c | 32) >= 'a' && (c | 32) <= 'z';

        if (!is_letter && !(c >= '0' && c <= '9') && c != '_' &&
            (begins_word || (c != '-' && c != '.' && c != '/')))
            return false;
        begins_word = c == '/';
    }
    return !begins_word && s.len < FLEET_NAME_BYTES;
}

static void
set_part(struct choice *c, bool is_branch, struct t4_slice name, const char *by)
{
    char *part = is_branch ? c->branch : c->database;
    const char **part_by = is_branch ? &c->branch_by : &c->database_by;
    const char *kind = is_branch ? "branch" : "database";

    /* "main/a" is another way to write "a". */
    while (is_branch && slice_has_prefix(name, slice_str(BRANCH_MAIN "/")))
        name = slice_of(name.data + sizeof BRANCH_MAIN, name.len - sizeof BRANCH_MAIN);
    if (c->error != ETCD_OK)
        return;
    if (!is_name(name) || (!is_branch && memchr(name.data, '/', name.len) != NULL))
        c->error = failure_set(c->failure, CODE_INVALID_ARGUMENT,
                               "t4: %s is not a valid name for a %s", by, kind);
    else if (part[0] != '\0' && !slice_equal(name, slice_str(part)))
        c->error = failure_set(c->failure, CODE_INVALID_ARGUMENT,
                               "t4: %s selects the %s %s, but %s selects %.*s", *part_by,
                               kind, part, by, SLICE_ARGS(name));
    else {
        snprintf(part, FLEET_NAME_BYTES, "%.*s", SLICE_ARGS(name));
        *part_by = by;
    }
}

static void
set_name(const struct fleet *f, struct choice *c, struct t4_slice name, const char *by)
{
    const uint8_t *slash = name.len > 0 ? memchr(name.data, '/', name.len) : NULL;
    size_t n = slash != NULL ? (size_t)(slash - name.data) : name.len;

    if (name.len == 0)
        return;
    if (!fleet_has_catalog(f)) {
        set_part(c, true, name, by);
        return;
    }
    set_part(c, false, slice_of(name.data, n), by);
    if (slash != NULL)
        set_part(c, true, slice_of(slash + 1, name.len - n - 1), by);
}

static bool
serves_only_itself(const struct fleet *f)
{
    return f->options.audience == FLEET_NOBODY && !fleet_has_catalog(f);
}

static void
set_host(const struct fleet *f, struct choice *c, struct t4_slice host, const char *by)
{
    char name[LABEL_BYTES];

    if (!serves_only_itself(f) && host_to_name(f->options.set, host, name))
        set_name(f, c, slice_str(name), by);
}

static struct t4_slice
client_host(const struct fleet_selectors *s)
{
    return s->first_host.len > 0 ? s->first_host : s->host;
}

/* A fleet needs no such check: there, a request that has lost its host selects no database. */
static bool
may_mean_main(const struct fleet *f, const struct fleet_selectors *s)
{
    return fleet_has_catalog(f) || serves_only_itself(f) ||
           host_reaches_main(f->options.set, client_host(s), s->is_unix);
}

static enum etcd_error
check_audience(const struct fleet *f, const struct fleet_selectors *s, struct choice *c)
{
    if (f->options.audience == FLEET_NOBODY)
        return failure_set(c->failure, CODE_FAILED_PRECONDITION,
                           "t4: this server does not serve branches" HINT_MARK
                           "start it with --serve-branches, or use t4 run --branch");
    if (f->options.audience == FLEET_THIS_MACHINE && !s->is_local)
        return failure_set(c->failure, CODE_PERMISSION_DENIED,
                           "t4: this server serves branches only to clients on its own "
                           "machine" HINT_MARK "start it with --serve-branches");
    return ETCD_OK;
}

static enum etcd_error
refuse_unselected(struct failure_report *failure)
{
    failure_set(failure, CODE_INVALID_ARGUMENT,
                "t4: the request selects no database" HINT_MARK
                "use an endpoint that t4 database show prints, or --database");
    if (failure != NULL)
        failure->cause = CAUSE_NO_DATABASE;
    return ETCD_FAILURE;
}

enum etcd_error
fleet_select(struct fleet *f, const struct fleet_selectors *s,
             char name[FLEET_NAME_BYTES], struct failure_report *failure)
{
    const char *own = f->options.set->place.branch;
    struct choice c;

    c.database[0] = c.branch[0] = name[0] = '\0';
    c.failure = failure;
    c.error = ETCD_OK;
    if (s->database.len > 0 && !fleet_has_catalog(f))
        return failure_set(failure, CODE_FAILED_PRECONDITION,
                           "t4: this server has only one database" HINT_MARK
                           "a server with --fleet has more");
    set_name(f, &c, s->listener, "the address");
    set_host(f, &c, s->server_name, "the TLS server name");
    set_host(f, &c, s->host, "the host name");
    set_host(f, &c, s->first_host, "the header x-forwarded-host");
    set_name(f, &c, s->certificate, "the certificate");
    set_name(f, &c, s->path, "the path");
    set_name(f, &c, s->database, "the header t4-database");
    if (s->branch.len > 0)
        set_part(&c, true, s->branch, "the header t4-branch");
    if (c.error != ETCD_OK)
        return c.error;
    if (c.branch[0] == '\0' && !s->is_for_server && !may_mean_main(f, s))
        return failure_set(
            failure, CODE_INVALID_ARGUMENT,
            "t4: the host name %.*s is neither this server's nor a branch's" HINT_MARK
            "let the proxy pass on the client's host name, or add this one to "
            "--main-hosts",
            client_host(s).len < 255 ? (int)client_host(s).len : 255,
            (const char *)client_host(s).data);
    if (own != NULL && strncmp(own, BRANCH_MAIN "/", sizeof BRANCH_MAIN) == 0)
        own += sizeof BRANCH_MAIN;
    if (strcmp(c.branch, own != NULL ? own : BRANCH_MAIN) == 0)
        c.branch[0] = '\0';
    if (c.branch[0] != '\0' && check_audience(f, s, &c) != ETCD_OK)
        return ETCD_FAILURE;
    if (!fleet_has_catalog(f)) {
        memcpy(name, c.branch, strlen(c.branch) + 1);
        return ETCD_OK;
    }
    if (c.database[0] == '\0' && (!s->is_for_server || c.branch[0] != '\0'))
        return refuse_unselected(failure);
    if (c.branch[0] == '\0' && strcmp(c.database, FLEET_CATALOG) == 0)
        return ETCD_OK;
    if (snprintf(name, FLEET_NAME_BYTES, "%s%s%s", c.database,
                 c.branch[0] != '\0' ? "/" : "", c.branch) < FLEET_NAME_BYTES)
        return ETCD_OK;
    return failure_set(failure, CODE_INVALID_ARGUMENT,
                       "t4: the branch's name is too long");
}

/* --- connections and certificates --------------------------------------------------- */

static struct t4_slice
slice_or_none(const char *text)
{
    return slice_str(text != NULL ? text : "");
}

static struct t4_slice
tenant_of(const char *name)
{
    return slice_of(name, strcspn(name, "/"));
}

/* What a handshake selects, or "".  Its request will be told of any error. */
static void
select_by_origin(struct fleet *f, const struct peer_origin *origin,
                 char name[FLEET_NAME_BYTES])
{
    const struct fleet_selectors s = {.listener = slice_or_none(origin->listener),
                                      .server_name = slice_or_none(origin->server_name),
                                      .is_local = true};

    if (fleet_select(f, &s, name, NULL) != ETCD_OK)
        name[0] = '\0';
}

uint64_t
fleet_select_ca(struct fleet *f, const struct peer_origin *origin,
                char name[FLEET_NAME_BYTES], char owner[FLEET_NAME_BYTES])
{
    uint64_t hash = 0;

    select_by_origin(f, origin, name);
    snprintf(owner, FLEET_NAME_BYTES, "%.*s", SLICE_ARGS(tenant_of(name)));
    if (fleet_has_catalog(f))
        endpoints_find(f, slice_str(owner), &hash);
    return hash;
}

/* Without one of these flags it is an ordinary name. */
static bool
must_be_bound(const struct fleet *f, const struct peer *p)
{
    const struct fleet_settings *set = &f->options.set->fleet;

    return (set->enabled || set->domain != NULL ||
            f->options.audience != FLEET_THIS_MACHINE) &&
           strncmp(p->common_name, BOUND_PREFIX, strlen(BOUND_PREFIX)) == 0;
}

bool
fleet_peer_selects(const struct fleet *f, const struct peer *p)
{
    const struct fleet_settings *set = &f->options.set->fleet;

    return set->enabled || set->domain != NULL || p->origin.listener != NULL ||
           (p->common_name[0] != '\0' && (f->has_bound_names || must_be_bound(f, p)));
}

/* Only a new handshake can help, perhaps with another server. */
static enum etcd_error
refuse_connection(const struct peer *p, const char *name, const char *why,
                  struct failure_report *failure)
{
    ((struct peer *)(uintptr_t)p)->is_stale = true;
    return failure_set(failure, CODE_UNAVAILABLE, "t4: database %.*s %s",
                       SLICE_ARGS(tenant_of(name)), why);
}

enum etcd_error
fleet_check_peer(struct fleet *f, const struct peer *p, const char *name,
                 struct failure_report *failure)
{
    char selected[FLEET_NAME_BYTES];
    uint64_t hash = 0;
    bool exists;

    if (!fleet_has_catalog(f) || name[0] == '\0')
        return ETCD_OK;
    exists = endpoints_find(f, tenant_of(name), &hash) ||
             slice_equal(tenant_of(name), slice_str(FLEET_CATALOG));
    if (exists && hash == p->origin.ca_hash)
        return ETCD_OK;
    select_by_origin(f, &p->origin, selected);
    if (p->tls && (selected[0] != '\0' || p->origin.ca_owner != NULL))
        return refuse_connection(p, name,
                                 exists ? "has a new client CA; connect again"
                                        : "does not exist here",
                                 failure);
    if (hash == 0)
        return ETCD_OK; /* waking it finds out whether it exists */
    return failure_set(failure, CODE_PERMISSION_DENIED,
                       "t4: database %.*s requires a certificate of its own CA" HINT_MARK
                       "connect with one to its host name or its own address",
                       SLICE_ARGS(tenant_of(name)));
}

/* Writes the name that the certificate is tied to, or "". */
static enum etcd_error
read_certificate(struct fleet *f, const struct peer *p, char name[FLEET_NAME_BYTES],
                 struct failure_report *failure)
{
    size_t n;

    snprintf(name, FLEET_NAME_BYTES, "%.*s",
             SLICE_ARGS(slice_or_none(p->origin.ca_owner)));
    if (name[0] != '\0' || p->common_name[0] == '\0' ||
        !(f->has_bound_names || must_be_bound(f, p)))
        return ETCD_OK;
    n = endpoints_bound(f, p->common_name, name);
    if (n > 1)
        return failure_set(failure, CODE_FAILED_PRECONDITION,
                           "t4: the certificate's name is bound to several databases");
    if (n == 0 && p->was_bound)
        return failure_set(failure, CODE_NOT_FOUND,
                           "t4: this certificate was unbound from its database");
    if (n == 0 && must_be_bound(f, p)) /* we may learn of its binding in a moment */
        return failure_set(failure, CODE_UNAVAILABLE,
                           "t4: this server knows no branch or database that the "
                           "certificate's name is bound to");
    if (n == 1 && !p->was_bound)
        ((struct peer *)(uintptr_t)p)->was_bound = true;
    return ETCD_OK;
}

/* In a fleet's other databases an unbound certificate names no user, so it does no harm. */
static enum etcd_error
check_unbound(struct fleet *f, const struct peer *p, struct failure_report *failure)
{
    if (!f->has_bound_names || p->common_name[0] == '\0' ||
        !bound_names_has(f->bound_names, p->common_name))
        return ETCD_OK;
    /* It may be bound again in a moment, so clients should retry. */
    return failure_set(failure, CODE_UNAVAILABLE,
                       "t4: the certificate's name is reserved for a branch or database, "
                       "but is not bound to one now" HINT_MARK
                       "bind it again, or use a certificate with another name");
}

enum etcd_error
fleet_select_for(struct fleet *f, struct caller *caller, struct fleet_selectors *s,
                 char name[FLEET_NAME_BYTES], struct failure_report *failure)
{
    const struct peer *p = caller->peer;
    char certified[FLEET_NAME_BYTES];
    enum etcd_error error = read_certificate(f, p, certified, failure);

    s->listener = slice_or_none(p->origin.listener);
    s->server_name = slice_or_none(p->origin.server_name);
    s->certificate = slice_str(certified);
    s->is_local = peer_is_local(p);
    s->is_unix = strcmp(p->host, "unix") == 0;
    if (error == ETCD_OK)
        error = fleet_select(f, s, name, failure);
    s->certificate = slice_str("");
    if (error == ETCD_OK)
        error = fleet_check_peer(f, p, name, failure);
    if (error != ETCD_OK || certified[0] != '\0')
        return error;
    if (!fleet_has_catalog(f) || name[0] == '\0' ||
        slice_equal(tenant_of(name), slice_str(FLEET_CATALOG)))
        return check_unbound(f, p, failure);
    caller->is_gateway = true;
    return ETCD_OK;
}

const struct log_sink *
fleet_log_sink(const struct fleet_database *d)
{
    return &d->instance->sink;
}
