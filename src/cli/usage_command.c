/*
 * usage_command.c - `t4 usage`: list, disconnect and revoke-tokens.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/json_writer.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/output.h"
#include "format/wire/failure.h"
#include "pb/t4pb/usage.pb-c.h"
#include "server/run.h"

#define USAGE "/t4.v1.Usage/"

struct usage_flags {
    const char *sort, *address;
    int64_t limit;
    bool pools, json, undo;
};

/* --- JSON --------------------------------------------------------------------------- */

static void
add_pools(struct buffer *out, T4__V1__PoolUsage *const *pools, size_t n)
{
    jw_object(out, "pools");
    for (size_t i = 0; i < n; i++) {
        const T4__V1__PoolUsage *p = pools[i];

        jw_object(out, p->name);
        jw_unsigned(out, "amount", p->amount);
        if (p->spent)
            jw_unsigned(out, "per_second", p->per_second);
        if (p->limit >= 0)
            jw_number(out, "limit", p->limit);
        jw_unsigned(out, "refusals", p->refusals);
        jw_object_end(out);
    }
    jw_object_end(out);
}

static void
add_server(struct buffer *out, const T4__V1__ServerUsage *server, bool is_list)
{
    jw_object(out, NULL);
    jw_printf(out, "id", "%" PRIx64, server->id);
    jw_text(out, "name", server->name);
    if (server->error[0] != '\0') {
        jw_text(out, "error", server->error);
    } else if (is_list) {
        jw_unsigned(out, "accounts", server->accounts);
        add_pools(out, server->pools, server->n_pools);
    } else {
        jw_unsigned(out, "closed", server->closed);
    }
    jw_object_end(out);
}

static void
print_usage_json(const T4__V1__UsageResponse *m, bool is_list)
{
    struct buffer out = {0};

    jw_object(&out, NULL);
    jw_array(&out, "servers");
    for (size_t i = 0; i < m->n_servers; i++)
        add_server(&out, m->servers[i], is_list);
    if (is_list) {
        jw_array_end(&out);
        jw_array(&out, "accounts");
    }
    for (size_t i = 0; i < m->n_accounts; i++) {
        const T4__V1__AccountUsage *a = m->accounts[i];

        jw_object(&out, NULL);
        jw_text(&out, "kind", a->kind);
        json_bytes_append(&out, "name", slice_of(a->name.data, a->name.len));
        jw_text(&out, "server", a->server);
        add_pools(&out, a->pools, a->n_pools);
        jw_object_end(&out);
    }
    jw_array_end(&out);
    jw_object_end(&out);
    print_json(&out);
}

/* --- tables ------------------------------------------------------------------------- */

struct figure {
    char text[48];
};

static struct figure
show(uint64_t n, const char *unit)
{
    struct figure f;

    if (strcmp(unit, "nanoseconds") == 0)
        snprintf(f.text, sizeof f.text, "%.3fs", (double)n / 1e9);
    else if (strcmp(unit, "bytes") == 0 && for_people())
        snprintf(f.text, sizeof f.text, "%s", size_text(n).text);
    else if (strcmp(unit, "bytes") != 0 || n == 0)
        snprintf(f.text, sizeof f.text, "%" PRIu64, n);
    else if (n < 1u << 20)
        snprintf(f.text, sizeof f.text, "%.1fKiB", (double)n / 1024);
    else
        snprintf(f.text, sizeof f.text, "%.1fMiB", (double)n / (1 << 20));
    return f;
}

/* "12", or with a quota "12/100". */
static struct figure
show_pool(const T4__V1__AccountUsage *a, const char *name)
{
    struct figure f = {"0"};

    for (size_t i = 0; i < a->n_pools; i++) {
        const T4__V1__PoolUsage *p = a->pools[i];

        if (strcmp(p->name, name) != 0)
            continue;
        f = show(p->spent ? p->per_second : p->amount, p->unit);
        if (p->limit >= 0)
            sprintf(f.text + strlen(f.text), "/%" PRId64, p->limit);
    }
    return f;
}

/* A user may be called 10.0.0.1 too, so the kind comes first. */
static void
add_row(struct rows *rows, const T4__V1__AccountUsage *a, const struct figure *figures)
{
    rows_cell_text(rows, 0, a->kind);
    rows_cell_bytes(rows, 1, slice_of(a->name.data, a->name.len));
    rows_cell_bytes(rows, 2, slice_str(a->server));
    for (size_t i = 3; i < rows->columns; i++)
        rows_cell_text(rows, i, figures[i - 3].text);
    rows_next(rows);
}

static void
add_summary(struct rows *rows, const T4__V1__AccountUsage *a)
{
    uint64_t busy_ns = 0, memory = 0, refusals = 0;
    struct figure busy;

    for (size_t i = 0; i < a->n_pools; i++) {
        const T4__V1__PoolUsage *p = a->pools[i];

        busy_ns += strcmp(p->unit, "nanoseconds") == 0 ? p->per_second : 0;
        memory += strcmp(p->unit, "bytes") == 0 && !p->spent ? p->amount : 0;
        refusals += p->refusals;
    }
    snprintf(busy.text, sizeof busy.text, "%.0f%%", (double)busy_ns / 1e7);
    add_row(rows, a,
            (struct figure[]){show_pool(a, "connections"), show_pool(a, "requests"), busy,
                              show(memory, "bytes"), show_pool(a, "watchers"),
                              show_pool(a, "leases"), show(refusals, "count")});
}

static void
add_each_pool(struct rows *rows, const T4__V1__AccountUsage *a)
{
    const struct figure none = {"-"};

    for (size_t i = 0; i < a->n_pools; i++) {
        const T4__V1__PoolUsage *p = a->pools[i];
        struct figure name;

        snprintf(name.text, sizeof name.text, "%s", p->name);
        add_row(
            rows, a,
            (struct figure[]){name, show(p->amount, p->unit),
                              p->spent ? show(p->per_second, p->unit) : none,
                              p->limit >= 0 ? show((uint64_t)p->limit, p->unit) : none,
                              show(p->refusals, "count")});
    }
}

static void
print_table(const T4__V1__UsageResponse *m, bool each_pool)
{
    static const char *const summary[] = {"KIND",   "NAME",    "SERVER", "CONNS",
                                          "REQ/S",  "BUSY",    "MEMORY", "WATCHERS",
                                          "LEASES", "REFUSED", NULL};
    static const char *const pools[] = {"KIND",  "NAME",    "SERVER",
                                        "POOL",  "AMOUNT",  "PER_SECOND",
                                        "QUOTA", "REFUSED", NULL};
    uint64_t total = 0;
    struct rows rows;

    rows_begin(&rows, false, each_pool ? pools : summary);
    for (size_t i = 0; i < m->n_accounts; i++)
        (each_pool ? add_each_pool : add_summary)(&rows, m->accounts[i]);
    rows_end(&rows);
    for (size_t i = 0; i < m->n_servers; i++)
        total += m->servers[i]->accounts;
    if (total > m->n_accounts)
        printf("These are the largest %zu of %" PRIu64 ".\n", m->n_accounts, total);
}

/* --- the commands ------------------------------------------------------------------- */

/* Frees the response, and returns the exit status. */
static int
conclude(const struct invocation *v, T4__V1__UsageResponse *m)
{
    struct error error;
    int status = EXIT_OK;

    fflush(stdout);
    for (size_t i = 0; i < m->n_servers; i++) {
        if (m->servers[i]->error[0] == '\0')
            continue;
        failure_split(slice_str(m->servers[i]->error), T4_E_UNAVAILABLE, &error);
        error_wrap(&error, "no answer from the server %s", m->servers[i]->name);
        status = complain(v, &error, EXIT_FAILED);
    }
    client_free_answer(m);
    return status;
}

static bool
prints_itself(const struct client_session *s)
{
    return s->style.form == ANSWER_SIMPLE || s->style.form == ANSWER_JSON;
}

static int
list(struct client_session *s)
{
    T4__V1__UsageListRequest request = T4__V1__USAGE_LIST_REQUEST__INIT;
    const struct usage_flags *f = s->v->flags;
    T4__V1__UsageResponse *m;

    if (f->sort != NULL)
        request.sort = (char *)(uintptr_t)f->sort;
    request.limit = f->limit;
    m = client_session_ask(s, USAGE "List", &request,
                           &t4__v1__usage_response__descriptor);
    if (m == NULL)
        return s->status;
    if (!prints_itself(s))
        print_message(&s->style, m);
    else if (wants_json(s->v))
        print_usage_json(m, true);
    else
        print_table(m, f->pools);
    return conclude(s->v, m);
}

static int
disconnect(struct client_session *s)
{
    T4__V1__DisconnectRequest request = T4__V1__DISCONNECT_REQUEST__INIT;
    const struct usage_flags *f = s->v->flags;
    T4__V1__UsageResponse *m;

    if ((s->v->n > 0) == (f->address != NULL))
        return misused(s->v, "t4 usage list shows both",
                       "give either a user or --address");
    if (f->address != NULL)
        request.address = (char *)(uintptr_t)f->address;
    else
        request.user = (char *)(uintptr_t)s->v->word[0];
    m = client_session_ask(s, USAGE "Disconnect", &request,
                           &t4__v1__usage_response__descriptor);
    if (m == NULL)
        return s->status;
    if (!prints_itself(s))
        print_message(&s->style, m);
    else if (wants_json(s->v))
        print_usage_json(m, false);
    else
        for (size_t i = 0; i < m->n_servers; i++)
            if (m->servers[i]->error[0] == '\0')
                printf("Closed %" PRIu64 " connection%s on %s\n", m->servers[i]->closed,
                       m->servers[i]->closed == 1 ? "" : "s", m->servers[i]->name);
    return conclude(s->v, m);
}

static int
revoke_tokens(struct client_session *s)
{
    T4__V1__RevokeTokensRequest request = T4__V1__REVOKE_TOKENS_REQUEST__INIT;
    const struct usage_flags *f = s->v->flags;
    T4__V1__RevokeTokensResponse *m;

    request.user = (char *)(uintptr_t)s->v->word[0];
    request.undo = f->undo;
    m = client_session_ask(s, USAGE "RevokeTokens", &request,
                           &t4__v1__revoke_tokens_response__descriptor);
    if (m == NULL)
        return s->status;
    if (s->style.form != ANSWER_SIMPLE)
        print_message(&s->style, m);
    else if (f->undo)
        printf("Other issuers' tokens for %s are accepted again\n", request.user);
    else
        printf("Tokens of %s revoked\n", request.user);
    client_free_answer(m);
    return EXIT_OK;
}

#define JSON_FLAG SWITCH(usage_flags, json, "json", "print one JSON object")

static const struct flag list_flags[] = {
    FLAG(usage_flags, sort, "sort", TEXT, "POOL",
         "sort by this pool instead of the largest share of any"),
    FLAG(usage_flags, limit, "limit", NUMBER, "N", "show at most N accounts",
         .default_text = "20", .valid = "1 to 1000"),
    SWITCH(usage_flags, pools, "pools", "print a line for each pool of each account"),
    JSON_FLAG,
    FLAGS_END,
};

static const struct command list_command = {
    .name = "list",
    .what = "show who uses what on each server, largest first",
    .usage = "[--FLAG=VALUE]...",
    .text = "The exit status is 1 if a server did not answer.\n",
    .flags = list_flags,
    .flags_bytes = sizeof(struct usage_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .ask = list,
};

static const struct flag disconnect_flags[] = {
    FLAG(usage_flags, address, "address", NAME, "ADDRESS",
         "disconnect everybody but root at this address"),
    JSON_FLAG,
    FLAGS_END,
};

static const struct command disconnect_command = {
    .name = "disconnect",
    .what = "end a user's connections, watches and queued requests",
    .usage = "[--FLAG=VALUE]... USER\n[--FLAG=VALUE]... --address=ADDRESS",
    .text =
        "The client keeps its leases, and may connect again.  The exit status is 1 if a\n"
        "server did not answer.\n",
    .flags = disconnect_flags,
    .flags_bytes = sizeof(struct usage_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = disconnect,
};

static const struct flag revoke_flags[] = {
    SWITCH(usage_flags, undo, "undo", "accept the older tokens of other issuers again"),
    FLAGS_END,
};

static const struct command revoke_command = {
    .name = "revoke-tokens",
    .what = "revoke all tokens that a user has so far",
    .usage = "[--FLAG=VALUE]... USER",
    .text = "USER may also be an identity such as openid:ann.  It can log in again.\n",
    .flags = revoke_flags,
    .flags_bytes = sizeof(struct usage_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = 1,
    .ask = revoke_tokens,
};

const struct command usage_command = {
    .name = "usage",
    .what = "see who uses what and what fills the database, or stop a client",
    .subcommand =
        (const struct command *const[]){&list_command, &usage_keys_command,
                                        &disconnect_command, &revoke_command, NULL},
};
