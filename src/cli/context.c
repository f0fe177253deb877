/*
 * context.c - see context.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/context.h"

#include "cli/context_file.h"
#include "cli/endpoints.h"
#include "cli/named_branch.h"
#include "cli/words.h"

/* These name their context before they start.  A ? stands for a space. */
static const char destroying[] = "del txn compact undo restore *?delete *?remove "
                                 "*?revoke* *?promote auth?disable auth?apply "
                                 "branch?merge branch?reset branch?set branch?unfork "
                                 "database?drop database?detach backup?restore "
                                 "store?* script?rollback mirror?back";

/* Flags that belong together.  If the user gives a leading one, the context adds none. */
static const struct {
    const char *leading, *others;
} groups[] = {
    {"cacert insecure-skip-tls-verify", "insecure-transport"},
    {"cert", "key key-password-file"},
    {"user auth-jwt-token token-file", "password password-file"},
};

static uint64_t
client_flag_bits(const char *names)
{
    uint64_t bits = 0;

    for (const struct flag *f = client_flags; f->name != NULL; f++)
        bits |= (uint64_t)name_matches(names, f->name) << (f - client_flags);
    return bits;
}

/* --- endpoints ---------------------------------------------------------------------- */

static bool
context_uses_tls(const struct context *c)
{
    return c->value[CONTEXT_CACERT] != NULL || c->value[CONTEXT_CERT] != NULL ||
           c->value[CONTEXT_SKIP_VERIFY] != NULL;
}

struct endpoint_search {
    const struct context *context;
    char wanted[640];
    bool found;
};

/* With its scheme, so that http:// does not pass for an endpoint with TLS. */
static void
spell_endpoint(const struct context *c, const char *endpoint, char *out, size_t n)
{
    const char *scheme = name_matches("*://* unix:* unixs:*", endpoint) ? ""
                         : context_uses_tls(c)                          ? "https://"
                                                                        : "http://";

    if (name_matches("unix://*", endpoint))
        snprintf(out, n, "unix:%s", endpoint + strlen("unix://"));
    else
        snprintf(out, n, "%s%.*s", scheme,
                 (int)strlen(endpoint) - name_matches("*/", endpoint), endpoint);
}

static bool
differs_from_wanted(void *arg, const char *endpoint)
{
    struct endpoint_search *s = arg;
    char own[sizeof s->wanted];

    spell_endpoint(s->context, endpoint, own, sizeof own);
    s->found = strcmp(own, s->wanted) == 0;
    return !s->found;
}

static bool
is_in_context(void *arg, const char *endpoint)
{
    struct endpoint_search *s = arg;

    spell_endpoint(s->context, endpoint, s->wanted, sizeof s->wanted);
    endpoints_each(s->context->value[CONTEXT_ENDPOINTS], NULL, differs_from_wanted, s,
                   &(struct error){0});
    return s->found;
}

static bool
names_all(const struct context *c, const char *endpoints)
{
    struct endpoint_search s = {.context = c};

    return endpoints_each(endpoints, NULL, is_in_context, &s, &(struct error){0}) ==
               T4_OK &&
           s.found;
}

t4_status
context_check_endpoint(const void *invocation, const char *endpoint, struct error *error)
{
    const struct invocation *v = invocation;

    if ((v->from_context & client_flag_bits("cert user token-file")) == 0 ||
        is_in_context(&(struct endpoint_search){.context = v->context}, endpoint))
        return T4_OK;
    error_set(error, T4_E_DENIED,
              "the context %s does not name %s, so its credentials are not sent there",
              v->context->name, endpoint);
    return error_hint(error,
                      "list all servers with t4 context add %s --update --endpoints=LIST",
                      v->context->name);
}

/* --- which context ------------------------------------------------------------------ */

/* Some commands have their own flag for the endpoints.  Returns its member, or NULL. */
static const char **
own_endpoints(const struct invocation *v)
{
    const struct flag *f = flag_find(v->command->flags, "--endpoints");

    return f != NULL ? (const char **)((uintptr_t)v->flags + f->offset) : NULL;
}

static const char *
typed_endpoints(const struct invocation *v)
{
    const char **own = own_endpoints(v);

    return own != NULL                         ? *own
           : client_flag_typed(v, "endpoints") ? v->client.endpoints
                                               : NULL;
}

static bool
has_typed_kubeadm(const struct invocation *v)
{
    return client_flag_typed(v, "kubeadm") ? v->client.kubeadm
                                           : client_flag_typed(v, "kubeadm-dir");
}

/* These ask a server even if a store is named. */
static bool
always_asks_server(const struct invocation *v)
{
    return flag_typed(v, "online") || name_matches("backup?save", v->name) ||
           (name_matches("store?reseed", v->name) && !flag_typed(v, "data-dir")) ||
           (name_matches("backup?restore", v->name) && flag_typed(v, "only"));
}

static bool
has_typed_store(const struct invocation *v)
{
    static const char *const flags[] = {"data-dir",   "object-store", "s3-bucket",
                                        "gcs-bucket", "config",       "from"};

    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++)
        if (flag_typed(v, flags[i]))
            return !always_asks_server(v);
    return false;
}

/* The name of the first variable whose NAME=VALUE matches, or NULL. */
static const char *
matching_variable(const struct invocation *v, const char *patterns)
{
    for (char *const *entry = v->environment; *entry != NULL; entry++)
        if (name_matches(patterns, *entry))
            return pool_printf(v->pool, "%.*s", (int)strcspn(*entry, "="), *entry);
    return NULL;
}

/* An empty one counts: a slip in a script must not send it to the current context. */
const char *
context_overriding_variable(const struct invocation *v)
{
    return matching_variable(
        v, "T4_CONTEXT=* T4_ENDPOINTS=* ETCDCTL_ENDPOINTS=* T4_KUBEADM*=?*");
}

/* *out stays NULL if there is none, or the user has named something else. */
static t4_status
find_current(const struct invocation *v, const struct context **out, struct error *error)
{
    const char *store =
        matching_variable(v, "T4_DATA_DIR=?* T4_OBJECT_STORE=?* T4_*_BUCKET=?*");
    struct contexts all;

    if (v->is_etcdctl || context_overriding_variable(v) != NULL)
        return T4_OK;
    if (contexts_read(v, &all, error) != T4_OK)
        return error->status;
    if (all.current == NULL)
        return T4_OK;
    if (store != NULL && v->command->ask == NULL && !always_asks_server(v) &&
        command_reads_setting(v->command, "object-store")) {
        command_warn(v, "the context %s does not apply, because %s names a store",
                     all.current,
                     v->settings_file != NULL ? "T4_CONFIG or another variable" : store);
        return T4_OK;
    }
    *out = contexts_find(&all, all.current, error);
    return *out != NULL ? T4_OK : error->status;
}

/* `endpoints` are those that the user has given beside the context, or NULL. */
static t4_status
find_selected(const struct invocation *v, const char *endpoints,
              const struct context **out, struct error *error)
{
    bool is_typed = client_flag_typed(v, "context");
    const char *rival = has_typed_kubeadm(v)         ? "--kubeadm"
                        : typed_endpoints(v) != NULL ? "--endpoints"
                                                     : "T4_ENDPOINTS";
    struct contexts all;

    if (contexts_read(v, &all, error) != T4_OK ||
        (*out = contexts_find(&all, v->client.context, error)) == NULL)
        return error->status;
    if (!has_typed_kubeadm(v) && (endpoints == NULL || names_all(*out, endpoints)))
        return T4_OK;
    *out = NULL;
    if (!is_typed && rival[0] == '-') {
        command_warn(v, "T4_CONTEXT has no effect, because %s names another server",
                     rival);
        return T4_OK;
    }
    error_set(error, T4_E_INVALID, "%s names a server that is not in the context %s",
              rival, v->client.context);
    return error_hint(error, "remove %s or %s", rival,
                      is_typed ? "--context" : "T4_CONTEXT");
}

t4_status
context_refuse_guess(const struct invocation *v, struct error *error)
{
    const char *name = environment_value(v->environment, "T4_CONTEXT");
    const struct context *c = v->context;

    if (c == NULL && find_current(v, &c, error) != T4_OK)
        return error->status;
    if (c == NULL && name == NULL)
        return T4_OK;
    error_set(error, T4_E_NOTFOUND,
              "the context %s names a server, but this command needs a store",
              c != NULL ? c->name : name);
    return error_hint(error, "pass --object-store, --data-dir or --config; t4 status "
                             "shows the server's store");
}

/* --- filling in --------------------------------------------------------------------- */

static uint64_t
fields_of_context(const struct context *c)
{
    uint64_t bits = 0;

    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if (c->value[i] != NULL)
            bits |= client_flag_bit(context_field_name[i]);
    return bits;
}

/* Unsets the flags in `rows` that etcdctl's variables have set, or with `all` any variables. */
static void
drop_variables(struct invocation *v, uint64_t rows, bool all)
{
    for (const struct flag *f = client_flags; f->name != NULL; f++)
        if ((rows & ~v->client_typed) >> (f - client_flags) & 1 &&
            (all || f->variable == NULL ||
             environment_value(v->environment, f->variable) == NULL))
            client_flag_set(v, f->name, NULL);
}

static void
fill_credentials(struct invocation *v)
{
    const char *named = environment_value(v->environment, "T4_ENDPOINTS");
    bool are_for_other = named != NULL && !names_all(v->context, named);
    uint64_t own = fields_of_context(v->context);

    if (client_flag_typed(v, "context") &&
        v->context->value[CONTEXT_PASSWORD_FILE] != NULL && !client_flag_typed(v, "user"))
        drop_variables(v, client_flag_bits("password*"), true);
    for (size_t i = 0; i < sizeof groups / sizeof *groups; i++) {
        uint64_t leading = client_flag_bits(groups[i].leading);
        uint64_t all = leading | client_flag_bits(groups[i].others);
        bool flag_wins = client_flag_typed(v, "context") && (own & leading) != 0 &&
                         (v->client_given & ~v->client_typed & leading) != 0;

        drop_variables(v, all, are_for_other || flag_wins);
        if ((v->client_given & leading) == 0)
            v->from_context |= own & all & ~v->client_given;
    }
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if ((v->from_context & client_flag_bit(context_field_name[i])) != 0)
            client_flag_set(v, context_field_name[i], v->context->value[i]);
    if (context_uses_tls(v->context)) { /* whichever flags were overridden */
        client_flag_set(v, "insecure-transport", "false");
        v->from_context |= client_flag_bit("insecure-transport");
    }
}

/* Commands also read these three from the environment. */
static void
fill_selector(struct invocation *v, enum context_field field, const char *variable)
{
    const char *name = context_field_name[field], *value = v->context->value[field];
    const char *other = environment_value(v->environment, variable);

    if (client_flag_typed(v, name) || flag_typed(v, name) ||
        (other != NULL && !client_flag_typed(v, "context")))
        return;
    if (value == NULL) {
        /* Dropping the variable would send a write that was meant for a branch to main. */
        if (other != NULL && !name_matches(v->command->unused, name))
            command_warn(v, "%s selects %s, because the context %s names no %s", variable,
                         other, v->context->name, name);
        return;
    }
    client_flag_set(v, name, words_set_variable(v, variable, value));
    v->from_context |= client_flag_bit(name);
}

static const char *
place_of_context(const struct invocation *v)
{
    const char *database =
        name_matches(v->command->unused, "database") ? NULL : v->client.database;
    const char *branch =
        name_matches(v->command->unused, "branch") ? NULL : named_branch(v);
    const char *place = v->client.endpoints;

    if (database != NULL)
        place = pool_printf(v->pool, "%s at %s", database, place);
    if (branch != NULL)
        place = pool_printf(v->pool, "branch %s %s %s", branch,
                            database != NULL ? "of" : "at", place);
    return place;
}

static bool
destroys_data(const struct invocation *v)
{
    return name_matches(destroying, v->name) || flag_typed(v, "replace") ||
           flag_typed(v, "remove");
}

void
context_remind(const struct invocation *v)
{
    if (v->context != NULL && !client_flag_typed(v, "context") && !destroys_data(v))
        fprintf(
            stderr,
            "  this used the context %s (%s); --context or --endpoints overrides it\n",
            v->context->name, place_of_context(v));
}

t4_status
context_apply(struct invocation *v, struct error *error)
{
    const char *endpoints, **own = own_endpoints(v);
    bool is_typed = client_flag_typed(v, "context");
    t4_status status = T4_OK;

    if ((v->command->takes & TAKES_CLIENT_FLAGS) == 0)
        return T4_OK;
    endpoints = typed_endpoints(v);
    if (!is_typed && endpoints == NULL && has_typed_store(v))
        return T4_OK;
    if (!is_typed && endpoints == NULL)
        endpoints = environment_value(v->environment, "T4_ENDPOINTS");
    if (v->client.context != NULL)
        status = find_selected(v, endpoints, &v->context, error);
    else if (endpoints == NULL && !has_typed_kubeadm(v))
        status = find_current(v, &v->context, error);
    if (v->context == NULL)
        return status;
    fill_credentials(v);
    fill_selector(v, CONTEXT_ENDPOINTS, "T4_ENDPOINTS");
    fill_selector(v, CONTEXT_DATABASE, "T4_DATABASE");
    fill_selector(v, CONTEXT_BRANCH, "T4_BRANCH");
    if (own != NULL && *own == NULL)
        *own = v->client.endpoints;
    if (is_typed) /* it chooses between a server and a store, as --endpoints does */
        v->client_typed |= client_flag_bit("endpoints");
    if (destroys_data(v))
        fprintf(stderr, "t4 %s: using context %s (%s)\n", v->name, v->context->name,
                place_of_context(v));
    return T4_OK;
}
