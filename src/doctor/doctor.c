/*
 * doctor.c - runs the checks for each of their users.  See doctor.h.
 *
 * For Diagnose, each server examines itself, and the one that was asked merges the lists.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/memory.h"
#include "base/units.h"
#include "doctor/doctor_int.h"
#include "fleet/catalog/message.h"
#include "node/self_test.h"
#include "plugin/object/place.h"
#include "service/catalog.h"
#include "service/conceal.h"
#include "service/survey.h"

#define LIMIT_DEFAULT 5
#define SELF_TEST_NS                                                                     \
    (4 * SECOND) /* the wait for it, if the caller's deadline is unknown */
#define SELF_TEST_MAX_NS (10 * SECOND)
#define QUEUED_MAX 64u /* guests get half */

struct doctor {
    struct doctor_options options; /* [const] */
    struct service_catalog hook;   /* [const] */
    struct workers *worker;
    struct mutex lock; /* held around workers_submit() */
    bool is_stopping;  /* [lock] */
    _Atomic uint32_t n_queued;
};

struct consultation {
    struct job job;
    struct doctor *doctor;
    struct service_request *request;
    uint64_t self_test, until_ns; /* the run to wait for, or 0 */
};

/* Without `o`, commands about a fleet's store would name only the catalog's. */
static void
begin_exam(struct exam *e, struct service *s, const struct doctor_options *o)
{
    *e = (struct exam){.service = s, .findings = json_array()};
    node_status(service_node(s), &e->status);
    if (service_limits(s)->is_guest)
        return;
    e->store = object_place(node_options_of(service_node(s))->store).main_url;
    if (o != NULL && fleet_has_catalog(o->fleet) &&
        e->store.len > strlen("/" FLEET_CATALOG))
        e->store.len -= strlen("/" FLEET_CATALOG);
}

/* --- /status and /metrics ----------------------------------------------------------- */

json_t *
doctor_alarms(struct service *s)
{
    struct exam e;

    begin_exam(&e, s, NULL);
    e.only_alarms = true;
    examine_database(&e);
    for (size_t i = 0; i < json_array_size(e.findings); i++) {
        const json_t *f = json_array_get(e.findings, i);
        json_t *alarm = json_pack(
            "{ss sO sO sO*}", "name", health_checks[finding_check(f)].alarm, "text",
            json_object_get(f, "text"), "advice", json_object_get(f, "advice"), "reason",
            json_object_get(f, "reason"));

        CHECK(json_array_set_new(e.findings, i, alarm) == 0);
    }
    return e.findings;
}

/* A series for one of these would always say that all is well. */
static bool
needs_several_servers(enum check_id id)
{
    return id == FOUND_NOT_CHECKED || id == FOUND_ENDPOINT_SILENT ||
           id == FOUND_DIFFERENT_DATABASES || id == FOUND_LEADERS_DIFFER ||
           id == FOUND_SETTINGS_DIFFER || id == FOUND_VERSIONS_DIFFER;
}

static void
examine_own(struct exam *e, struct service *s, const struct doctor_options *o,
            struct t4_slice metrics)
{
    begin_exam(e, s, o);
    examine_database(e);
    examine_host(e, o, metrics);
    examine_seal(e, o);
}

/* Anybody may read /readyz, and it is about this server, as it works now. */
static bool
degrades(const json_t *f)
{
    enum check_id id = finding_check(f);

    return id != FOUND_OPEN_ACCESS && id != FOUND_MEMBER_UNREACHABLE &&
           id != FOUND_MEMBER_UNHEALTHY && id != FOUND_CREDENTIAL_EXPIRED &&
           id != FOUND_BRANCH_EXPIRING &&
           (health_checks[id].alarm != NULL ||
            strcmp(member_text(f, "severity"), "critical") == 0);
}

void
doctor_summarize(const struct doctor *d, struct service *s, struct t4_slice metrics,
                 bool is_probe, struct doctor_summary *out)
{
    struct exam e;
    json_t *all;

    *out = (struct doctor_summary){0};
    examine_own(&e, s, &d->options, metrics);
    if (!is_probe) /* these look at every open database, and degrade nothing */
        examine_background(&e, d->options.fleet);
    all = findings_merge(e.findings);
    for (size_t i = 0; i < json_array_size(all); i++) {
        const json_t *f = json_array_get(all, i);
        const char *name = health_checks[finding_check(f)].name;

        if (strcmp(member_text(f, "severity"), "note") == 0)
            break;
        if (out->n < DOCTOR_SUMMARY_MAX &&
            (out->n == 0 || out->check[out->n - 1] != name))
            out->check[out->n++] = name;
        if (out->degraded[0] == '\0' && degrades(f))
            snprintf(out->degraded, sizeof out->degraded, "t4 doctor reports %s", name);
    }
    json_decref(all);
    json_decref(e.findings);
}

/* The other databases have series of their own, with their names. */
void
doctor_render_metrics(const struct doctor *d, struct buffer *page)
{
    unsigned count[N_HEALTH_CHECKS + 1] = {0};
    struct exam e;

    examine_own(&e, fleet_own_service(d->options.fleet), &d->options, buffer_slice(page));
    examine_background(&e, d->options.fleet);
    for (size_t i = 0; i < json_array_size(e.findings); i++) {
        const json_t *f = json_array_get(e.findings, i);
        enum check_id id = finding_check(f);

        /* A warning that is only a note in this set-up must raise no alert. */
        count[id] += strcmp(member_text(f, "severity"), health_checks[id].severity) == 0;
    }
    metrics_head(page, "t4_doctor_findings", "gauge",
                 "What this check of t4 doctor finds on this server");
    for (enum check_id id = 0; id < N_HEALTH_CHECKS; id++)
        if (health_checks[id].audience != FOR_FLEET && !needs_several_servers(id))
            buffer_printf(page, "t4_doctor_findings{check=\"%s\"} %u\n",
                          health_checks[id].name, count[id]);
    json_decref(e.findings);
}

/* --- Diagnose ----------------------------------------------------------------------- */

/* Takes over both lists. */
static void
append_diagnosis(struct service_request *r, json_t *servers, json_t *findings)
{
    struct buffer bytes = {0};

    diagnosis_pack(servers, findings, &bytes);
    chain_append(&r->node.response, bytes.data, bytes.len);
    buffer_free(&bytes);
}

/* Returns its t4.v1.DiagnosedServer. */
static json_t *
take_diagnosis(struct exam *e, const struct server_answer *a)
{
    T4__V1__DiagnoseResponse *m =
        a->failure == NULL
            ? t4__v1__diagnose_response__unpack(NULL, a->response.len, a->response.data)
            : NULL;
    json_t *server;

    if (m != NULL && m->n_servers == 1) {
        server = message_to_json(&m->servers[0]->base);
        for (size_t i = 0; i < m->n_findings; i++)
            CHECK(json_array_append_new(e->findings,
                                        message_to_json(&m->findings[i]->base)) == 0);
    } else {
        char why[256];

        snprintf(why, sizeof why, "%s",
                 a->failure != NULL ? a->failure : "its response is malformed");
        service_conceal(e->service, why);
        server = json_pack("{so so}", "name", doctor_string(slice_str(a->name)), "error",
                           doctor_string(slice_str(why)));
    }
    member_set_id(server, "member_id", a->id);
    t4__v1__diagnose_response__free_unpacked(m, NULL);
    return server;
}

/* A server's own findings replace what the others say of its health.  Silence is a finding. */
static void
account_for_server(struct exam *e, const json_t *server)
{
    const char *name = member_text(server, "name"), *error = member_text(server, "error");
    bool is_unreachable = false;

    for (size_t i = json_array_size(e->findings); i-- > 0;) {
        const json_t *f = json_array_get(e->findings, i);

        if (strcmp(member_text(f, "subject"), name) != 0)
            continue;
        is_unreachable |= finding_check(f) == FOUND_MEMBER_UNREACHABLE;
        if (error[0] == '\0' && finding_check(f) == FOUND_MEMBER_UNHEALTHY)
            json_array_remove(e->findings, i);
    }
    if (error[0] != '\0' && !is_unreachable) {
        json_t *f = finding_add(e, FOUND_NOT_CHECKED, error,
                                "The server %s could not be checked.", name);

        finding_command(finding_about(f, name, 0), "t4 member list");
    }
}

static void
merge_diagnoses(struct service_request *r, const struct server_answer *answers, size_t n)
{
    struct exam e = {
        .service = r->service, .status.name = answers[0].name, .findings = json_array()};
    json_t *servers = json_array();

    for (size_t i = 0; i < n; i++)
        CHECK(json_array_append_new(servers, take_diagnosis(&e, &answers[i])) == 0);
    for (size_t i = 0; i < n && n > 1; i++)
        account_for_server(&e, json_array_get(servers, i));
    compare_servers(&e, servers,
                    imaxabs(doctor_time_ms(r->service) -
                            member_int(json_array_get(servers, 0), "time_ms")));
    append_diagnosis(r, servers, findings_merge(e.findings));
    json_decref(e.findings);
}

static void
report_slow_self_test(struct exam *e)
{
    json_t *f =
        finding_add(e, FOUND_NOT_CHECKED, "",
                    "This server's test of the object store did not finish in time.");

    if (!service_limits(e->service)->is_guest)
        member_set_text(f, "advice",
                        "The store is slow or does not answer. Try again in a minute.");
    finding_command(finding_about(f, "self-test", 0), "t4 doctor --command-timeout=30s");
}

static void
diagnose(const struct doctor_options *o, struct service_request *r, bool is_tested)
{
    const struct service_options *own = service_limits(r->service);
    struct buffer metrics = {0};
    json_t *server;
    struct exam e;

    begin_exam(&e, r->service, o);
    examine_database(&e);
    if (!is_tested)
        report_slow_self_test(&e);
    if (!own->is_guest) {
        o->render_metrics(o->arg, &metrics);
        examine_fleet(&e, o->fleet,
                      r->usage.limit > 0 ? (size_t)r->usage.limit : LIMIT_DEFAULT);
    }
    examine_host(&e, o, buffer_slice(&metrics));
    examine_background(&e, o->fleet);
    examine_seal(&e, o);
    server = json_pack("{so ss sb}", "name", doctor_string(slice_str(e.status.name)),
                       "version", T4_VERSION, "fleet",
                       !own->is_guest && fleet_has_catalog(o->fleet));
    facts_add(server, &e, o);
    if (r->usage.with_details)
        details_add(server, r->service, o, &metrics);
    buffer_free(&metrics);
    append_diagnosis(r, json_pack("[o]", server), e.findings);
    service_ask_others(r, merge_diagnoses);
}

/* The server that was asked leaves time for the others. */
static uint64_t
self_test_deadline(const struct service_request *r)
{
    uint64_t now = env_now_ns(node_env(service_node(r->service))), ns = SELF_TEST_NS;

    if (r->deadline_ns != 0)
        ns = r->deadline_ns > now ? (r->deadline_ns - now) / 3 * (r->is_forwarded ? 2 : 1)
                                  : 0;
    return now + (ns < SELF_TEST_MAX_NS ? ns : SELF_TEST_MAX_NS);
}

static void
run_consultation(struct job *job)
{
    struct consultation *c = container_of(job, struct consultation, job);

    diagnose(&c->doctor->options, c->request,
             c->self_test == 0 || node_self_test_await(service_node(c->request->service),
                                                       c->self_test, c->until_ns));
    c->doctor->n_queued--;
    mem_free(c);
}

/* A look at thousands of databases must not hold up a network thread. */
static void
submit_diagnosis(void *doctor, struct service_request *r)
{
    struct doctor *d = doctor;
    bool is_guest = service_limits(r->service)->is_guest;
    /* Now, so that queued requests share a run. */
    uint64_t self_test =
        r->usage.is_fresh ? node_self_test_ask(service_node(r->service)) : 0;
    enum etcd_error error = ETCD_OK;

    if (is_guest && !r->usage.with_details &&
        (self_test == 0 ||
         node_self_test_await(service_node(r->service), self_test, 0))) {
        diagnose(&d->options, r, true);
        return;
    }
    mutex_lock(&d->lock);
    if (d->is_stopping) {
        error = ETCD_STOPPED;
    } else if (d->n_queued >= (is_guest ? QUEUED_MAX / 2 : QUEUED_MAX)) {
        error = ETCD_TOO_MANY_REQUESTS;
    } else {
        struct consultation *c = mem_alloc(sizeof *c);

        *c = (struct consultation){
            {.run = run_consultation}, d, r, self_test, self_test_deadline(r)};
        d->n_queued++;
        workers_submit(d->worker, &c->job);
    }
    mutex_unlock(&d->lock);
    if (error != ETCD_OK)
        service_catalog_answer(r, error, slice_str(""));
}

/* --- start and stop ----------------------------------------------------------------- */

struct doctor *
doctor_start(const struct doctor_options *o)
{
    struct doctor *d = mem_zalloc(sizeof *d);

    d->options = *o;
    d->hook = (struct service_catalog){submit_diagnosis, d};
    d->worker = workers_new("t4-doctor", 1);
    mutex_init(&d->lock);
    node_self_test_begin(service_node(fleet_own_service(o->fleet)));
    service_attach_doctor(fleet_own_service(o->fleet), &d->hook);
    return d;
}

void
doctor_stop(struct doctor *d)
{
    if (d == NULL)
        return;
    mutex_lock(&d->lock);
    d->is_stopping = true;
    mutex_unlock(&d->lock);
    workers_drain(d->worker);
}

void
doctor_free(struct doctor *d)
{
    if (d == NULL)
        return;
    workers_free(d->worker);
    mutex_destroy(&d->lock);
    mem_free(d);
}
