/*
 * branch_host.c - what operations on branches ask of the server.  See travel/host.h.
 *
 * They name a branch within its database, and the table has "blue/preview" for it in a fleet.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/memory.h"
#include "base/units.h"
#include "fleet/endpoints.h"
#include "fleet/fleet_int.h"
#include "format/branch_limits.h"
#include "node/shared_quota.h"

#define FLUSH_NS (60 * SECOND)
/* Each takes a socket and a line of the list of endpoints, which all tenants share. */
#define TENANT_BRANCHES_MAX 128u

/* False: its name is too long for the table, so it is never open. */
static bool
table_name(const struct family_host *h, const char *branch, char out[FLEET_NAME_BYTES])
{
    bool is_main;

    if (strncmp(branch, BRANCH_MAIN "/", sizeof BRANCH_MAIN) == 0)
        branch += sizeof BRANCH_MAIN;
    is_main = strcmp(branch, BRANCH_MAIN) == 0;
    if (strcmp(h->database, FLEET_CATALOG) == 0 && is_main)
        return snprintf(out, FLEET_NAME_BYTES, "%s", "") == 0;
    return snprintf(out, FLEET_NAME_BYTES, "%s%s%s", h->database,
                    h->database[0] != '\0' && !is_main ? "/" : "",
                    is_main ? "" : branch) < FLEET_NAME_BYTES;
}

/* --- open branches ------------------------------------------------------------------- */

static t4_status
hold(void *arg, const char *branch, struct error *error)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];

    return table_name(h, branch, name) && name[0] != '\0'
               ? fleet_hold(h->fleet, name, error)
               : T4_OK;
}

static void
release(void *arg, const char *branch)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];

    if (table_name(h, branch, name) && name[0] != '\0')
        fleet_release(h->fleet, name);
}

static void
give_back(void *loan)
{
    fleet_leave(loan);
    mem_free(loan);
}

static void
note_awake(void *is_awake, const struct fleet_view *view)
{
    *(bool *)is_awake = view->service != NULL && node_leads(service_node(view->service));
}

static struct node *
borrow(void *arg, const char *branch, void **loan)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];
    struct fleet_use *use;
    bool is_awake = false;

    if (table_name(h, branch, name) && name[0] != '\0')
        fleet_look(h->fleet, name, note_awake, &is_awake);
    if (!is_awake)
        return NULL;
    use = mem_zalloc(sizeof *use);
    if (fleet_enter_and_wait(h->fleet, name, use) != ETCD_OK) {
        give_back(use);
        return NULL;
    }
    *loan = use;
    return service_node(use->service);
}

static struct shared_quota *
join_quota(void *arg, const struct object_store *store)
{
    struct family_host *h = arg;

    return h->travel.is_hosted
               ? quota_join(container_of(h, struct instance, host), object_folder(store))
               : NULL;
}

static const char *
encode_window(struct service_request *r, struct chain *out)
{
    struct buffer message = {0};

    travel_request_encode(&message, r->travel.request);
    chain_append(out, message.data, message.len);
    buffer_free(&message);
    return "/t4.v1.Branch/Window";
}

/* Before any request about the past, the leader waits for its uploads, wherever it runs. */
static bool
ask_leader_to_upload(const struct fleet *f, struct service *s)
{
    struct travel_request now = {.op = TRAVEL_WINDOW, .moment_only = true};
    struct failure_report failure;
    struct service_request r = {.op = SERVICE_TRAVEL,
                                .travel.request = &now,
                                .node.failure = &failure,
                                .deadline_ns = env_now_ns(f->env) + FLUSH_NS,
                                .encode = encode_window};

    service_submit_and_wait(s, &r);
    chain_free(&r.node.response);
    return r.node.error == ETCD_OK;
}

static t4_status
flush(void *arg, const char *branch, struct error *error)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];
    struct fleet_use use = {0};
    bool is_stored;

    if (!table_name(h, branch, name))
        return T4_OK;
    is_stored = fleet_enter_and_wait(h->fleet, name, &use) == ETCD_OK &&
                ask_leader_to_upload(h->fleet, use.service);
    fleet_leave(&use);
    if (is_stored)
        return T4_OK;
    /* It serves no requests, but closing it uploads its writes too. */
    if (hold(arg, branch, error) != T4_OK)
        return error->status;
    is_stored = !mark_is_set(h->fleet, name);
    release(arg, branch);
    if (is_stored)
        return T4_OK;
    error_set(error, T4_E_UNAVAILABLE, "the newest writes of %s are not in the store yet",
              branch);
    return error_hint(error, "check that the object store answers, and try again");
}

/* --- endpoints ----------------------------------------------------------------------- */

static const char **
split(char *text, const char **item, size_t *n)
{
    for (char *end; *text != '\0'; text = end + 1) {
        item[(*n)++] = text;
        if ((end = strchr(text, ',')) == NULL)
            break;
        *end = '\0';
    }
    return item;
}

struct endpoint_set *
endpoint_set_of(const struct hosted_branch *b)
{
    size_t first = strlen(b->listen) + 1,
           bytes = first + strlen(b->certificate_names) + 1;
    struct endpoint_set *set = mem_zalloc(sizeof *set + bytes * (sizeof(char *) + 1));
    const char **item = (void *)(set + 1);
    char *text = (char *)(item + bytes);

    memcpy(text, b->listen, first);
    memcpy(text + first, b->certificate_names, bytes - first);
    set->listen = split(text, item, &set->n_listen);
    set->certificate_names = split(text + first, item + first, &set->n_certificate_names);
    return set;
}

/* False: they do not fit, or one of them is empty or has a comma or a control character. */
static bool
join(const struct t4_slice *item, size_t n, char out[HOSTED_LIST_BYTES])
{
    size_t used = 0;

    out[0] = '\0';
    for (size_t i = 0; i < n; i++) {
        if (n > ENDPOINT_CERTIFICATES_MAX || item[i].len == 0 ||
            used + item[i].len + 2 > HOSTED_LIST_BYTES)
            return false;
        for (size_t k = 0; k < item[i].len; k++)
            if (item[i].data[k] < ' ' || item[i].data[k] == ',' ||
                item[i].data[k] == 0x7f)
                return false;
        used += (size_t)snprintf(out + used, HOSTED_LIST_BYTES - used, "%s%.*s",
                                 i > 0 ? "," : "", SLICE_ARGS(item[i]));
    }
    return true;
}

struct wish {
    struct hosted_branch branch;
    char name[FLEET_NAME_BYTES];
    char listen[HOSTED_LIST_BYTES], certificate_names[HOSTED_LIST_BYTES];
};

static t4_status
read_wish(const struct family_host *h, const char *branch, const struct travel_request *q,
          struct wish *w, struct error *error)
{
    w->branch = (struct hosted_branch){
        .name = w->name, .listen = w->listen, .certificate_names = w->certificate_names};
    if (h->fleet->options.audience == FLEET_NOBODY) {
        error_set(error, T4_E_PRECONDITION, "this server does not serve branches");
        return error_hint(error,
                          "start it with --serve-branches, or use t4 run --branch");
    }
    if (!table_name(h, branch, w->name))
        return error_set(error, T4_E_INVALID,
                         "the branch's full name is too long for an endpoint");
    if (!join(q->listen, q->n_listen, w->listen) ||
        !join(q->certificate_names, q->n_certificate_names, w->certificate_names)) {
        error_set(error, T4_E_INVALID, "an address or a certificate name is not valid");
        return error_hint(error, "give " ENDPOINT_LIMITS_TEXT
                                 ", without commas or control characters");
    }
    return T4_OK;
}

static bool
chooses(const struct travel_request *q)
{
    return q->n_listen + q->n_certificate_names > 0;
}

static bool
is_over_quota(struct family_host *h)
{
    struct shared_quota *q =
        h->travel.is_hosted ? container_of(h, struct instance, host)->options.shared_quota
                            : NULL;

    return q != NULL && !q->admits(q, 0, true);
}

static t4_status
check_fork(void *arg, const char *branch, const struct travel_request *q,
           struct error *error)
{
    const struct family_host *h = arg;
    struct endpoint_set *set;
    struct wish w;
    t4_status status;

    if (fleet_has_catalog(h->fleet) &&
        branches_count(h->fleet, h->database) >= TENANT_BRANCHES_MAX) {
        error_set(error, T4_E_PRECONDITION,
                  "a fleet's database can have at most %u branches", TENANT_BRANCHES_MAX);
        return error_hint(error, "remove one with t4 branch unfork");
    }
    if (branches_check_none_lost(h->fleet, h->database, error) != T4_OK)
        return error->status;
    if (is_over_quota(arg)) {
        error_set(error, T4_E_NOSPACE,
                  "the database and its branches have used up their quota");
        return error_hint(
            error, "unfork a branch, delete keys and compact, or have the quota raised");
    }
    if (!chooses(q) && !q->needs_endpoint)
        return T4_OK;
    if (chooses(q) && h->travel.is_hosted) {
        error_set(error, T4_E_DENIED,
                  "only the server's own root may choose addresses or certificate names");
        return error_hint(error, "leave them out: the branch gets an endpoint anyway");
    }
    status = read_wish(h, branch, q, &w, error);
    if (status != T4_OK || !chooses(q))
        return status;
    /* Another process may have removed the branch that had them. */
    if (branches_sync(h->fleet, error) != T4_OK)
        return error->status;
    set = endpoint_set_of(&w.branch);
    status = endpoints_check(h->fleet, w.name, set, error);
    mem_free(set);
    return status;
}

/* Frees `text`. */
static const struct t4_slice *
report_list(t4_report *report, char *text, size_t *n)
{
    struct owned *memory = owned_of(report);
    struct t4_slice *item = owned_add(memory, (strlen(text) / 2 + 1) * sizeof *item);

    for (const char *p = text; *(p += strspn(p, ",")) != '\0'; p += strcspn(p, ","))
        item[(*n)++] = owned_copy(memory, slice_of(p, strcspn(p, ",")));
    mem_free(text);
    return item;
}

static void
show_endpoints(struct fleet *f, const char *name, t4_report *report, const t4_branch *b)
{
    struct travel_branch *t = travel_branch_of(b);
    char *names = branches_certificate_names(f, b->id);

    if (names == NULL)
        return;
    t->certificate_names = report_list(report, names, &t->n_certificate_names);
    t->endpoints = report_list(report, endpoints_urls(f, name), &t->n_endpoints);
}

static void
adopt(struct fleet *f, struct hosted_branch *branch, const t4_branch *b)
{
    branch->folder = (struct branch_folder){travel_branch_of(b)->parent_id, b->id};
    branch->until_ms = (uint64_t)b->expires_ms;
    branches_add(f, branch);
}

/* Only chosen endpoints have to wait for the store: the others follow from the name. */
static t4_status
forked(void *arg, const struct travel_request *q, t4_report *report, struct error *error)
{
    const struct family_host *h = arg;
    const t4_branch *b = report->branches[0];
    struct wish w;

    if (strcmp(b->state, BRANCH_STATE_OUTSIDE) == 0)
        return T4_OK;
    if (read_wish(h, b->name, q, &w, &(struct error){0}) != T4_OK)
        return T4_OK; /* check_fork() has allowed a branch without endpoints */
    adopt(h->fleet, &w.branch, b);
    branches_save(h->fleet);
    show_endpoints(h->fleet, w.name, report, b);
    if (!chooses(q) || branches_sync(h->fleet, error) == T4_OK)
        return T4_OK;
    error_wrap(error, "%s was created, but only this server knows its endpoints",
               b->name);
    error_hint(error, "the server stores them when the object store answers again");
    return error->status = T4_E_UNKNOWN;
}

/* The list begins with the database that was asked, and lacks the expiry of that one. */
static void
listed(void *arg, t4_report *report, bool is_complete)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];

    for (size_t i = 0; i < report->n_branches; i++) {
        const t4_branch *b = report->branches[i];
        bool is_gone = strcmp(b->state, "removed") == 0 ||
                       strcmp(b->state, "replaced") == 0 ||
                       strcmp(b->state, BRANCH_STATE_OUTSIDE) == 0;

        if (!table_name(h, b->name, name))
            continue;
        if (i == 0 && is_complete)
            branches_doubt_missing(
                h->fleet, name[0] == '\0' && b->id == 0 ? h->database : name, report);
        else if (i > 0 && !is_gone && strcmp(b->state, "damaged") != 0)
            adopt(h->fleet, &(struct hosted_branch){.name = name}, b);
        if (!is_gone)
            show_endpoints(h->fleet, name, report, b);
    }
}

static void
retired(void *arg, const char *branch)
{
    const struct family_host *h = arg;
    char name[FLEET_NAME_BYTES];

    if (!table_name(h, branch, name) || name[0] == '\0')
        return;
    branches_doubt(h->fleet, name);
    branches_sync(h->fleet, &(struct error){0}); /* it is repeated after a failure */
}

void
family_host_init(struct family_host *h, struct fleet *f, const char *name)
{
    h->travel = (struct travel_host){.branches = {h, hold, release},
                                     .is_hosted = name[0] != '\0',
                                     .is_fleet = fleet_has_catalog(f),
                                     .join_quota = join_quota,
                                     .leave_quota = quota_leave,
                                     .borrow = borrow,
                                     .give_back = give_back,
                                     .flush = flush,
                                     .check_fork = check_fork,
                                     .forked = forked,
                                     .listed = listed,
                                     .retired = retired};
    h->fleet = f;
    if (name[0] == '\0')
        name = FLEET_CATALOG;
    snprintf(h->database, sizeof h->database, "%.*s",
             fleet_has_catalog(f) ? (int)strcspn(name, "/") : 0, name);
}
