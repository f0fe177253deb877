/*
 * branches.c - the routes that do what t4 branch does.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/report_int.h"

#define MAIN "main"
#define STRATEGIES "fail|keep_target|take_source" /* in the order of T4_MERGE_* */
#define LEASES "keep|run|drop"                    /* in the order of ForkRequest.Leases */

static struct travel_request
request_for(const struct rest_call *c, enum travel_op op)
{
    return (struct travel_request){.op = op,
                                   .branch = rest_text(c->in, "name"),
                                   .with_users = rest_bool(c->in, "with_users"),
                                   .keep_scripts = rest_bool(c->in, "keep_scripts"),
                                   .force = rest_bool(c->in, "force"),
                                   .abort = rest_bool(c->in, "abort"),
                                   .keep_files = rest_bool(c->in, "keep_branches")};
}

static void
set_branch(json_t *o, const t4_report *r, const t4_branch *b)
{
    const struct travel_branch *t = travel_branch_of(b);

    for (size_t i = 0; i < t->n_endpoints; i++)
        rest_add_bytes(o, "endpoints", t->endpoints[i]);
    for (size_t i = 0; i < t->n_certificate_names; i++)
        rest_add_bytes(o, "certificate_names", t->certificate_names[i]);
    for (size_t i = 0; i < r->n_warnings; i++)
        if (slice_equal(r->warnings[i]->key, slice_str(b->name)))
            rest_add_bytes(o, "warnings", slice_str(r->warnings[i]->text));
    rest_set_text(o, "name", b->name);
    rest_set_text(o, "state", b->state);
    if (b->created_ms > 0) {
        rest_set_text(o, "from", b->parent);
        rest_set_int(o, "fork_rev", b->fork_revision);
        rest_set_int(o, "created", b->created_ms);
    }
    if (b->server[0] != '\0')
        rest_set_text(o, "server", b->server);
    if (t->parent_store != NULL && t->parent_store[0] != '\0')
        rest_set_text(o, "parent_store", t->parent_store);
    if (b->checkpoint[0] != '\0' && strcmp(b->state, "outside") == 0)
        rest_set_text(o, "checkpoint", b->checkpoint);
    if (b->expires_ms > 0)
        rest_set_int(o, "expires", b->expires_ms);
}

static void
show_branches(struct rest_call *c, const t4_report *r)
{
    for (size_t i = 0; i < r->n_branches; i++)
        set_branch(i == 0 ? rest_object(c->out, "self") : rest_add(c->out, "items"), r,
                   r->branches[i]);
    rest_set_int(c->out, "revision", c->revision);
}

static void
list_branches(struct rest_call *c)
{
    report_ask(c, request_for(c, TRAVEL_LIST), show_branches);
}

static void
show_branch(struct rest_call *c, const t4_report *r)
{
    if (r->n_branches > 0)
        set_branch(c->out, r, r->branches[0]);
    if (r->leases > 0)
        rest_set_int(c->out, "inherited_leases", r->leases);
}

static void
show_named(struct rest_call *c, const t4_report *r)
{
    const char *name = rest_text(c->in, "name");

    for (size_t i = 0; i < r->n_branches && !rest_has(c->out, "name"); i++) {
        const t4_branch *b = r->branches[i];
        const char *slash = strrchr(b->name, '/');

        /* A child of this server's branch also has its short name. */
        if (strcmp(b->name, name) == 0 ||
            (slash != NULL && strcmp(slash + 1, name) == 0 &&
             strcmp(b->parent, r->branches[0]->name) == 0))
            set_branch(c->out, r, b);
    }
    if (!rest_has(c->out, "name"))
        rest_fail(c, PROBLEM_NOT_FOUND,
                  "there is no such branch; GET " REST_ROOT "/branches lists them");
}

/* Only its parent's registry knows a branch's fork and expiry, so we list from the top. */
static void
get_branch(struct rest_call *c)
{
    report_ask(c,
               (struct travel_request){.op = TRAVEL_LIST,
                                       .only_branch = rest_text(c->in, "name")},
               show_named);
}

static void
create_branch(struct rest_call *c)
{
    struct travel_request q = request_for(c, TRAVEL_FORK);

    if (strcmp(rest_text(c->in, "from"), MAIN) != 0)
        q.other = rest_text(c->in, "from");
    q.expires_ms = rest_int(c->in, "ttl") * 1000;
    q.is_outside = rest_bool(c->in, "outside");
    if (rest_has(c->in, "leases"))
        q.leases = rest_choice(c->in, "leases", LEASES);
    q.root_password = rest_bytes(c->in, "root_password");
    q.listen = report_slices(c, "listen", &q.n_listen);
    q.certificate_names = report_slices(c, "certificate_names", &q.n_certificate_names);
    if (rest_source(c, &q))
        report_ask(c, q, show_branch);
}

static void
change_branch(struct rest_call *c)
{
    struct travel_request q = request_for(c, TRAVEL_SET);

    q.expires_ms = rest_int(c->in, "ttl") * 1000;
    q.never_expires = rest_bool(c->in, "never_expires");
    report_ask(c, q, show_branch);
}

static void
delete_branch(struct rest_call *c)
{
    report_ask(c, request_for(c, TRAVEL_UNFORK), NULL);
}

static const char *
parent_of(struct rest_call *c, const char *name)
{
    const char *slash = strrchr(name, '/');

    if (slash == NULL) /* a child of this server's database */
        return "";
    return (const char *)owned_copy(c->memory, slice_of(name, (size_t)(slash - name)))
        .data;
}

static void
merge_branch(struct rest_call *c)
{
    struct travel_request q = request_for(c, TRAVEL_MERGE);
    struct rest_range range;

    if (!rest_range(c, c->in, &range) || !rest_source(c, &q))
        return;
    q.key = range.key;
    q.range_end = range.end;
    q.other = rest_has(c->in, "into") ? rest_text(c->in, "into") : parent_of(c, q.branch);
    if (rest_has(c->in, "strategy"))
        q.strategy = rest_choice(c->in, "strategy", STRATEGIES);
    q.ours = report_slices(c, "keep_target", &q.n_ours);
    q.theirs = report_slices(c, "take_source", &q.n_theirs);
    q.if_revision = rest_int(c->in, "if_rev");
    q.from_store = rest_text(c->in, "from_store");
    q.limit = rest_int(c->in, "limit");
    q.with_origins = c->dry_run;
    report_ask(c, q, report_show_plan);
}

static void
get_branch_diff(struct rest_call *c)
{
    c->dry_run = true;
    merge_branch(c);
}

static void
reset_branch(struct rest_call *c)
{
    report_ask(c, request_for(c, TRAVEL_RESET), report_show_replaced);
}

static void
promote_branch(struct rest_call *c)
{
    if (rest_bool(c->in, "abort") ||
        report_confirmed(c, "this retires the branch's parent for good"))
        report_ask(c, request_for(c, TRAVEL_PROMOTE), report_show_replaced);
}

/* clang-format off */
static const struct rest_field name_fields[] = {
    REQUIRED("name", TEXT, "The branch's full name. Write a slash in it as `%2F`.", .min = 1),
    {0}};

static const struct rest_field branch_fields[] = {
    REQUIRED("name", TEXT, "The full name, such as `preview/test`."),
    REQUIRED("state", TEXT, "As `t4 branch list` shows it, such as `idle`, `awake` or `in use`."),
    OPTIONAL("from", TEXT, "The parent."),
    OPTIONAL("fork_rev", INT64, "The parent's revision at the fork."),
    OPTIONAL("created", TIME, "When it was created."),
    OPTIONAL("expires", TIME, "When it will be removed."),
    OPTIONAL("server", TEXT, "The address of the server that uses it."),
    OPTIONAL("endpoints", TEXT, "The URLs at which this server serves it.", .list = true),
    OPTIONAL("certificate_names", TEXT, "The names of the client certificates that select it.", .list = true),
    OPTIONAL("parent_store", TEXT, "After a fork with `outside`: the value for `t4 run --branch-prefix`. Tenants do not get it."),
    OPTIONAL("checkpoint", TEXT, "After a fork with `outside`: the value for `t4 run --branch-checkpoint`."),
    OPTIONAL("inherited_leases", INT, "Only after its creation: how many leases it has inherited."),
    OPTIONAL("warnings", TEXT, "What is unexpected about its expiry or its quota.", .list = true),
    {0}};

static const struct rest_field merge_fields[] = {
    OPTIONAL("into", TEXT, "The target. The default is the branch's parent.", .min = 1),
    OPTIONAL("from_store", TEXT, "The URL of its store, if it is an outside branch. Only main's root may give it.", .min = 1),
    INCLUDE(report_source_fields), INCLUDE(rest_range_fields), INCLUDE(rest_selection_fields),
    {0}};

const struct rest_route rest_branch_routes[] = {
    ROUTE(GET, "/branches", list_branches, "List the branches", .roles = ROLE_MONITOR,
          .response = FIELDS(
              REQUIRED("self", OBJECT, "This server's database.", .of = branch_fields, .title = "Branch"),
              REQUIRED("revision", INT64, "Its revision."),
              REQUIRED("items", OBJECT, "Its descendants.", .list = true, .of = branch_fields, .title = "Branch"))),
    ROUTE(POST, "/branches", create_branch, "Create a branch",
          .doc = "A branch shares its parent's files. This server serves it at once, at its `endpoints`.",
          .status = 201, .may_take_long = true,
          .body = FIELDS(
              REQUIRED("name", TEXT, "The name below the parent.", .min = 1),
              OPTIONAL("from", TEXT, "The parent.", .preset = MAIN),
              INCLUDE(report_source_fields),
              OPTIONAL("ttl", INT, "Remove the branch after this many seconds.", .min = 1, .max = INT32_MAX),
              OPTIONAL("leases", TEXT, "Inherited leases rest until they are renewed, run out, or end at once with their keys.",
                       .choices = LEASES, .preset = "keep"),
              OPTIONAL("listen", TEXT, "Serve it at these addresses. Only the server's own root may choose them.",
                       .list = true),
              OPTIONAL("certificate_names", TEXT, "Certificate names that select it. Only that root may choose them.",
                       .list = true),
              OPTIONAL("outside", BOOL, "Only keep the files for a branch that will live in a store of its own."),
              OPTIONAL("root_password", TEXT, "Make root the branch's only user, with this password.",
                       .min = 1, .max = PASSWORD_BYTES_MAX)),
          .response = branch_fields),
    ROUTE(GET, "/branches/{name}", get_branch, "Describe a branch", .roles = ROLE_MONITOR,
          .params = name_fields, .response = branch_fields),
    ROUTE(PATCH, "/branches/{name}", change_branch, "Change when a branch expires",
          .doc = "Give `ttl` or `never_expires`. A branch's own server cannot change its expiry.",
          .params = name_fields,
          .body = FIELDS(
              OPTIONAL("ttl", INT, "Remove the branch this many seconds from now.", .min = 1, .max = 315360000),
              OPTIONAL("never_expires", BOOL, "Keep it until it is removed.")),
          .response = branch_fields),
    ROUTE(DELETE, "/branches/{name}", delete_branch, "Remove a branch", .may_take_long = true,
          .doc = "It refuses `main`, unless a promoted branch has replaced it.",
          .params = FIELDS(INCLUDE(name_fields),
              OPTIONAL("force", BOOL, "Even if a server is using it."),
              OPTIONAL("keep_branches", BOOL, "Even if it has branches. They keep working."))),
    ROUTE(GET, "/branches/{name}/diff", get_branch_diff, "Show what a merge would write",
          .doc = "To merge exactly what you reviewed, send `source_revision` as `rev`, "
                 "and `target_revision` as `if_rev`.",
          .params = FIELDS(INCLUDE(name_fields), INCLUDE(merge_fields), INCLUDE(report_listing_fields)),
          .response = report_plan_fields),
    ROUTE(POST, "/branches/{name}:merge", merge_branch, "Merge a branch",
          .doc = "The merge is one transaction, except for objects. If a conflict has no decision, it fails with 409.",
          .dry_run = true, .may_take_long = true,
          .params = FIELDS(INCLUDE(name_fields), INCLUDE(report_listing_fields)),
          .body = FIELDS(INCLUDE(merge_fields), INCLUDE(report_change_fields),
              OPTIONAL("take_source", BYTES, "Conflicting keys that get the branch's value.", .list = true),
              OPTIONAL("keep_target", BYTES, "Conflicting keys that stay as they are.", .list = true),
              OPTIONAL("strategy", TEXT, "Decides the other conflicts.", .choices = STRATEGIES, .preset = "fail"),
              OPTIONAL("if_rev", INT64, "Fail if the target changed a key to be written after this revision.",
                       .min = 1)),
          .response = report_plan_fields),
    ROUTE(POST, "/branches/{name}:reset", reset_branch, "Take a branch back to its fork",
          .may_take_long = true, .params = name_fields,
          .body = FIELDS(OPTIONAL("with_users", BOOL, "Also reset its users and roles."),
                         OPTIONAL("keep_scripts", BOOL, "Keep its current modules and triggers.")),
          .response = report_replaced_fields),
    ROUTE(POST, "/branches/{name}:promote", promote_branch, "Let a branch replace its parent",
          .may_take_long = true, .params = name_fields,
          .body = FIELDS(
              OPTIONAL("confirm", BOOL, "Must be true, except with `abort`."),
              OPTIONAL("with_users", BOOL, "Keep the branch's users instead of taking the parent's."),
              OPTIONAL("force", BOOL, "Even if a server is using the parent. That server stops leading."),
              OPTIONAL("abort", BOOL, "Undo an interrupted promotion.")),
          .response = report_replaced_fields),
    {0}};
/* clang-format on */
