/*
 * operations.c - runs a long request in the background, and keeps its response.
 *
 * Proxies and clients time out long before a large restore or verification ends.  So a client
 * can ask for 202 and poll.  Operations live in this server's memory, also while their database
 * sleeps.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/rest_int.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "base/usage/usage.h"

#define READERS ROLE_BACKUP
/* For one tenant, and for all.  The server's own database can always run its share. */
#define RUNNING_MAX 4u
#define ALL_RUNNING_MAX 16u
#define KEPT_MAX 64u
#define ALL_KEPT_MAX 1024u
#define KEPT_BYTES (32u << 20) /* of responses; the newest one is always kept */

struct background {
    struct job job;
    uint64_t id;
    const struct rest_route *route;
    struct t4_slice user, database, tenant;
    int64_t started_ms;
    /* The rest is protected by the lock. */
    struct rest_call *call; /* NULL once it has ended */
    int64_t ended_ms;
    bool failed;
    struct buffer response;
};

struct rest_operations {
    struct mutex lock;
    struct workers *workers;               /* [lock] NULL until the first operation */
    struct background *kept[ALL_KEPT_MAX]; /* [lock] oldest first */
    size_t n, running, bytes;              /* [lock] */
};

struct rest_operations *
operations_new(void)
{
    struct rest_operations *all = mem_zalloc(sizeof *all);

    mutex_init(&all->lock);
    return all;
}

/* A name may be used again for another database, but a directory is not. */
static struct t4_slice
database_of(const struct rest_call *c)
{
    return slice_str(node_options_of(service_node(c->service))->data_dir);
}

static struct t4_slice
tenant_of(const struct rest_call *c)
{
    return c->use.database != NULL ? usage_account_name(rest_tenant(c)) : slice_str("");
}

/* Drops the oldest operation that has ended, of that tenant unless it is NULL. */
static bool
forget_oldest(struct rest_operations *all, const struct t4_slice *tenant)
{
    size_t i = 0;

    while (i < all->n &&
           (all->kept[i]->call != NULL ||
            (tenant != NULL && !slice_equal(all->kept[i]->tenant, *tenant))))
        i++;
    if (i == all->n)
        return false;
    all->bytes -= all->kept[i]->response.len;
    buffer_free(&all->kept[i]->response);
    owned_free(all->kept[i]);
    all->n--;
    memmove(all->kept + i, all->kept + i + 1, (all->n - i) * sizeof *all->kept);
    return true;
}

void
operations_free(struct rest_operations *all)
{
    if (all->workers != NULL)
        workers_free(all->workers);
    while (all->n > 0)
        forget_oldest(all, NULL);
    mutex_destroy(&all->lock);
    mem_free(all);
}

static int64_t
now_ms(const struct rest_call *c)
{
    struct env *env = node_env(service_node(c->service));

    return (int64_t)(env->wall_ns(env->state) / 1000000);
}

static void
run(struct job *job)
{
    struct background *b = container_of(job, struct background, job);
    struct rest_call *c = b->call;
    struct rest_operations *all = c->rest->operations;
    struct buffer response;

    c->route->handle(c);
    response =
        rest_render(c->problem != PROBLEM_NONE ? rest_problem_fields : c->route->response,
                    c->out, &c->items);
    mutex_lock(&all->lock);
    while (all->bytes > 0 && all->bytes + response.len > KEPT_BYTES &&
           forget_oldest(all, &b->tenant))
        ;
    while (all->bytes > KEPT_BYTES)
        forget_oldest(all, NULL);
    all->bytes += response.len;
    all->running--;
    b->response = response;
    b->failed = c->problem != PROBLEM_NONE;
    b->ended_ms = now_ms(c);
    b->call = NULL;
    mutex_unlock(&all->lock);
    rest_call_free(c);
}

static void
describe(json_t *o, const struct background *b)
{
    rest_set_int(o, "id", (int64_t)b->id);
    rest_set_text(o, "action", b->route->id);
    rest_set_bytes(o, "user", b->user);
    rest_set_int(o, "started", b->started_ms);
    if (b->call != NULL) {
        rest_set_text(o, "state", "running");
        return;
    }
    rest_set_text(o, "state", b->failed ? "failed" : "done");
    rest_set_int(o, "ended", b->ended_ms);
}

static struct background *
background_new(const struct rest_call *c)
{
    struct env *env = node_env(service_node(c->service));
    struct background *b = owned_new(sizeof *b, NULL);

    /* A counter would name another operation after a restart, or on another server. */
    env->random(env->state, &b->id, sizeof b->id);
    b->job.run = run;
    b->route = c->route;
    b->user = owned_copy(owned_of(b), c->origin.user);
    b->database = owned_copy(owned_of(b), database_of(c));
    b->tenant = owned_copy(owned_of(b), tenant_of(c));
    b->started_ms = now_ms(c);
    b->call = rest_call_copy(c);
    return b;
}

bool
operation_is_wanted(const struct rest_call *c)
{
    const char *prefer = http_header(c->http, "Prefer");

    return c->route->may_take_long && prefer != NULL &&
           strcasestr(prefer, "respond-async") != NULL;
}

void
operation_start(struct rest_call *c)
{
    struct rest_operations *all = c->rest->operations;
    struct background *b = NULL;
    unsigned limit = c->is_admin ? RUNNING_MAX : RUNNING_MAX - 1; /* root keeps one */
    struct t4_slice tenant = tenant_of(c);
    unsigned kept = 0, running = 0;
    struct workers *workers;

    /* Otherwise the caller could not read the result. */
    ASSERT(c->route->access == REST_ADMIN && (c->route->roles & ~(uint32_t)READERS) == 0);
    mutex_lock(&all->lock);
    if (all->workers == NULL)
        all->workers = workers_new("t4-operation", ALL_RUNNING_MAX + RUNNING_MAX);
    workers = all->workers;
    for (size_t i = 0; i < all->n; i++) {
        bool is_ours = slice_equal(all->kept[i]->tenant, tenant);

        kept += is_ours;
        running += is_ours && all->kept[i]->call != NULL;
    }
    if (running < limit && (c->use.database == NULL || all->running < ALL_RUNNING_MAX)) {
        if (kept == KEPT_MAX || all->n == ALL_KEPT_MAX)
            forget_oldest(all, kept == KEPT_MAX ? &tenant : NULL);
        all->kept[all->n++] = b = background_new(c);
        all->running++;
    }
    mutex_unlock(&all->lock);
    if (b == NULL && running < limit) {
        rest_fail(c, PROBLEM_BUSY,
                  "the server is running too many operations; try again");
        return;
    }
    if (b == NULL) {
        rest_fail(c, PROBLEM_BUSY,
                  "%u operations are already running; wait until one ends", limit);
        return;
    }
    c->status = 202;
    describe(c->out, b);
    rest_header(c, "Location", "%s" REST_ROOT "/operations/%016" PRIx64, rest_base(c),
                b->id);
    rest_header(c, "Preference-Applied", "respond-async");
    workers_submit(workers, &b->job);
}

/* The route counts too, because the user may have been root at the time. */
static bool
is_visible(const struct rest_call *c, const struct background *b)
{
    return slice_equal(b->database, database_of(c)) &&
           (c->is_admin ||
            (b->route->roles != 0 && slice_equal(b->user, c->origin.user)));
}

static void
list_operations(struct rest_call *c)
{
    struct rest_operations *all = c->rest->operations;

    mutex_lock(&all->lock);
    for (size_t i = all->n; i-- > 0;)
        if (is_visible(c, all->kept[i]))
            describe(rest_add(c->out, "items"), all->kept[i]);
    mutex_unlock(&all->lock);
}

static void
get_operation(struct rest_call *c)
{
    struct rest_operations *all = c->rest->operations;

    mutex_lock(&all->lock);
    for (size_t i = 0; i < all->n; i++) {
        const struct background *b = all->kept[i];

        if (b->id != (uint64_t)rest_int(c->in, "id") || !is_visible(c, b))
            continue;
        describe(c->out, b);
        if (b->call == NULL)
            rest_set(c->out, b->failed ? "error" : "result",
                     json_loadb((const char *)b->response.data, b->response.len,
                                JSON_ALLOW_NUL, NULL));
    }
    mutex_unlock(&all->lock);
    if (!rest_has(c->out, "id"))
        rest_fail(
            c, PROBLEM_NOT_FOUND,
            "this server does not know the operation, which may still have taken effect; "
            "ask the server that started it, or check the database's state");
}

/* clang-format off */
const struct rest_field operation_fields[] = {
    REQUIRED("id", ID, "The operation's id."),
    REQUIRED("action", TEXT, "The `operationId` of its route."),
    REQUIRED("user", TEXT, "The user who started it, or empty."),
    REQUIRED("state", TEXT, "Poll until it is no longer `running`.", .choices = "running|done|failed"),
    REQUIRED("started", TIME, "When it started."),
    OPTIONAL("ended", TIME, "When it ended."),
    {0}};

const struct rest_route rest_operation_routes[] = {
    ROUTE(GET, "/operations", list_operations, "List this server's operations",
          .doc = "With the header `Prefer: respond-async`, a long request responds at once with 202 and the "
                 "`Location` of an operation. Four can run at a time, and they cannot be cancelled. "
                 "A server keeps the last 64 until it restarts. Only root sees those of other users.",
          .roles = READERS,
          .response = FIELDS(REQUIRED("items", OBJECT, "Newest first.", .list = true,
                                      .of = operation_fields, .title = "BackgroundOperation"))),
    ROUTE(GET, "/operations/{id}", get_operation, "Read an operation's state and result",
          .roles = READERS,
          .params = FIELDS(REQUIRED("id", ID, "The operation's id.")),
          .response = FIELDS(INCLUDE(operation_fields),
              OPTIONAL("result", ANY, "If it is done: the route's usual response."),
              OPTIONAL("error", ANY, "If it failed: the problem."))),
    {0}};
/* clang-format on */
