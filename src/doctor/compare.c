/*
 * compare.c - finds what no server can see alone: that it differs from the others.
 *
 * A server compares its members, and t4 doctor compares all that its endpoints know.  A server
 * is a JSON object with the members of t4.v1.DiagnosedServer.  A missing fact differs from
 * nothing.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "doctor/doctor_int.h"
#include "fleet/catalog/message.h"
#include "plugin/object/clock.h"

static bool
differs(const json_t *a, const json_t *b, const char *fact)
{
    const json_t *x = json_object_get(a, fact), *y = json_object_get(b, fact);

    return x != NULL && y != NULL && !json_equal(x, y);
}

static bool
is_standby(const json_t *server)
{
    return strcmp(member_text(json_object_get(server, "promise"), "setup"), "standby") ==
           0;
}

/* --- the servers of one database ---------------------------------------------------- */

static void
report_pair(struct exam *e, enum check_id id, const char *subject, const json_t *a,
            const json_t *b, const char *what, const char *reason)
{
    json_t *f =
        finding_add(e, id, reason, "The servers %s and %s %s%s.", member_text(a, "name"),
                    member_text(b, "name"), what, subject);

    if (f == NULL)
        return;
    member_set(finding_about(f, subject, 0), "servers",
               json_pack("[ss]", member_text(a, "name"), member_text(b, "name")));
    if (id == FOUND_CLOCK)
        finding_host_command(f, "timedatectl status", slice_str(""));
    finding_command(f, "t4 endpoint status --cluster");
}

static void
compare_fact(struct exam *e, enum check_id id, const char *subject, const json_t *a,
             const json_t *b, const json_t *of_a, const json_t *of_b, const char *what)
{
    char reason[600];

    if (!json_is_string(of_a) || !json_is_string(of_b) || json_equal(of_a, of_b))
        return;
    snprintf(reason, sizeof reason, "%s has \"%s\", and %s has \"%s\"",
             member_text(a, "name"), json_string_value(of_a), member_text(b, "name"),
             json_string_value(of_b));
    report_pair(e, id, subject, a, b, what, reason);
}

static void
compare_pair(struct exam *e, const json_t *a, const json_t *b, int64_t took_ms)
{
    json_t *flags = json_object_get(a, "shared_settings");
    int64_t time_a = member_int(a, "time_ms"), time_b = member_int(b, "time_ms");

    for (void *i = json_object_iter(flags); i != NULL;
         i = json_object_iter_next(flags, i))
        compare_fact(e, FOUND_SETTINGS_DIFFER, json_object_iter_key(i), a, b,
                     json_object_iter_value(i),
                     json_object_get(json_object_get(b, "shared_settings"),
                                     json_object_iter_key(i)),
                     "have different values for ");
    if (!member_bool(a, "hosted") && !member_bool(b, "hosted"))
        compare_fact(e, FOUND_VERSIONS_DIFFER, "", a, b, json_object_get(a, "version"),
                     json_object_get(b, "version"), "run different versions");
    /* Across terms this is a failover.  A server that misses one stops being ready. */
    if (member_int(a, "term") != 0 && member_int(a, "term") == member_int(b, "term"))
        compare_fact(e, FOUND_LEADERS_DIFFER, "", a, b, json_object_get(a, "leader_id"),
                     json_object_get(b, "leader_id"), "name different leaders");
    /* They have read their clocks at different moments. */
    if (time_a > 0 && time_b > 0 &&
        imaxabs(time_a - time_b) - took_ms > CLOCK_TOLERANCE_MS) {
        char reason[64];

        snprintf(reason, sizeof reason, "they are %jd s apart",
                 (imaxabs(time_a - time_b) + 500) / 1000);
        report_pair(e, FOUND_CLOCK, "clocks", a, b, "have different ", reason);
    }
}

/* findings_merge() keeps one pair for each difference. */
void
compare_servers(struct exam *e, const json_t *servers, int64_t took_ms)
{
    ASSERT(took_ms >= 0);
    for (size_t i = 0; i < json_array_size(servers); i++)
        for (size_t k = i + 1; k < json_array_size(servers); k++) {
            const json_t *a = json_array_get(servers, i), *b = json_array_get(servers, k);

            if (is_standby(a) == is_standby(b)) /* each site has its own flags */
                compare_pair(e, a, b, took_ms);
        }
}

/*
 * The leader knows best what its writes wait for, but not that another server shares the
 * store's disk.  A standby speaks only for want of others.
 */
static int
promise_rank(const json_t *server)
{
    const json_t *promise = json_object_get(server, "promise");

    if (promise == nullptr || is_standby(server))
        return promise != nullptr;
    return 2 +
           json_equal(json_object_get(server, "leader_id"),
                      json_object_get(server, "member_id")) +
           2 * (strcmp(member_text(promise, "one_server_loses"), "everything") == 0);
}

/* It does not depend on which server was asked, so the name breaks a tie. */
static json_t *
promise_of(const json_t *servers)
{
    const json_t *best = json_array_get(servers, 0);

    for (size_t i = 1; i < json_array_size(servers); i++) {
        const json_t *s = json_array_get(servers, i);
        int lead = promise_rank(s) - promise_rank(best);

        if (lead > 0 ||
            (lead == 0 && strcmp(member_text(s, "name"), member_text(best, "name")) < 0))
            best = s;
    }
    return json_object_get(best, "promise");
}

/* A server is in several pairs, and each endpoint of its cluster repeats its findings. */
static void
name_servers_once(json_t *names)
{
    for (size_t i = json_array_size(names); i-- > 0;)
        for (size_t k = 0; k < i; k++)
            if (json_equal(json_array_get(names, i), json_array_get(names, k))) {
                json_array_remove(names, i);
                break;
            }
}

void
diagnosis_pack(json_t *servers, json_t *findings, struct buffer *out)
{
    json_t *response = json_pack("{so so sO*}", "servers", servers, "findings", findings,
                                 "promise", promise_of(servers));
    struct owned *memory;
    void *root = owned_new(1, &memory);
    const ProtobufCMessage *m;

    ASSERT(out->len == 0);
    for (size_t i = 0; i < json_array_size(findings); i++)
        name_servers_once(json_object_get(json_array_get(findings, i), "servers"));
    m = message_from_json(&t4__v1__diagnose_response__descriptor, response, memory);
    out->len = protobuf_c_message_pack(
        m, buffer_reserve(out, protobuf_c_message_get_packed_size(m) + 1));
    owned_free(root);
    json_decref(response);
}

/* --- several endpoints -------------------------------------------------------------- */

/* The index of this server in `servers`, or the size of that list. */
static size_t
find_server(const json_t *servers, const json_t *server)
{
    size_t i = 0;

    for (const json_t *s; (s = json_array_get(servers, i)) != NULL; i++)
        if (!differs(s, server, "name") && !differs(s, server, "member_id"))
            break;
    return i;
}

/* A branch, a standby and a copy of a bucket all have the cluster ID of their origin. */
static bool
belongs_to(const json_t *database, const json_t *servers)
{
    const json_t *known = json_object_get(database, "servers");
    const json_t *asked = json_array_get(servers, 0);
    bool has_rival = false;

    for (size_t i = 0; i < json_array_size(known); i++) {
        const json_t *s = json_array_get(known, i);

        if (differs(s, asked, "cluster_id") ||
            ((member_bool(s, "hosted") || member_bool(asked, "hosted")) &&
             differs(s, asked, "branch")))
            return false;
        has_rival |= differs(s, asked, "leader_id");
    }
    for (size_t i = 0; has_rival && i < json_array_size(servers); i++)
        if (find_server(known, json_array_get(servers, i)) < json_array_size(known))
            return true;
    return !has_rival;
}

/* A database has the `endpoints` that serve it, and the `servers` that those know. */
static void
take_response(struct exam *e, json_t *databases, const struct doctor_answer *a)
{
    json_t *response = message_to_json(&a->response->base), *database, *known;
    const json_t *servers = json_object_get(response, "servers");
    size_t at = 0;

    while ((database = json_array_get(databases, at)) != NULL &&
           !belongs_to(database, servers))
        at++;
    if (database == NULL) {
        database = json_pack("{s[] s[]}", "endpoints", "servers");
        CHECK(json_array_append_new(databases, database) == 0);
    }
    CHECK(json_array_append_new(json_object_get(database, "endpoints"),
                                doctor_string(slice_str(a->endpoint))) == 0);
    known = json_object_get(database, "servers");
    for (size_t i = 0; i < json_array_size(servers); i++) {
        json_t *server = json_array_get(servers, i);

        at = find_server(known, server);
        if (at == json_array_size(known))
            CHECK(json_array_append(known, server) == 0);
        else if (member_text(json_array_get(known, at), "error")[0] != '\0')
            CHECK(json_array_set(known, at, server) == 0);
    }
    json_array_extend(e->findings, json_object_get(response, "findings"));
    json_decref(response);
}

static void
report_endpoint(struct exam *e, const struct doctor_answer *a)
{
    json_t *f = finding_add(e, a->is_silent ? FOUND_ENDPOINT_SILENT : FOUND_NOT_CHECKED,
                            a->failure, "The endpoint %s %s.", a->endpoint,
                            a->is_silent ? "does not answer" : "could not be checked");

    json_object_del(finding_about(f, a->endpoint, 0), "servers");
    if (!a->is_silent)
        member_set_text(f, "advice",
                        "Make sure that it is a server of this database, with the same "
                        "certificates and users.");
    finding_command(f, "t4 endpoint health");
}

static void
report_databases(struct exam *e, const json_t *databases)
{
    struct buffer text = {0}, reason = {0};
    json_t *f;

    for (size_t i = 0; i < json_array_size(databases); i++) {
        const json_t *database = json_array_get(databases, i);
        const json_t *endpoints = json_object_get(database, "endpoints");
        const json_t *s = json_array_get(json_object_get(database, "servers"), 0);
        const char *store = member_text(s, "object_store");

        buffer_append_text(&text, i == 0 ? "one at " : "; another at ");
        for (size_t k = 0; k < json_array_size(endpoints); k++)
            buffer_printf(&text, "%s%s", k > 0 ? ", " : "",
                          json_string_value(json_array_get(endpoints, k)));
        buffer_printf(&reason, "%s%s is in cluster %s", i > 0 ? "; " : "",
                      member_text(s, "name"), member_text(s, "cluster_id"));
        if (member_text(s, "branch")[0] != '\0')
            buffer_printf(&reason, " and serves %s", member_text(s, "branch"));
        if (store[0] != '\0')
            buffer_printf(&reason, " from %s", store);
    }
    buffer_append_u8(&reason, '\0');
    f = finding_add(e, FOUND_DIFFERENT_DATABASES, (const char *)reason.data,
                    "The endpoints serve different databases: %.*s.",
                    SLICE_ARGS(buffer_slice(&text)));
    json_object_del(f, "servers");
    finding_command(f, "t4 endpoint status");
    buffer_free(&text);
    buffer_free(&reason);
}

T4__V1__DiagnoseResponse *
doctor_compare(const struct doctor_answer *answers, size_t n, int64_t took_ms)
{
    struct exam e = {.status.name = "", .findings = json_array()};
    json_t *databases = json_array(), *servers = json_array();
    T4__V1__DiagnoseResponse *merged;
    struct buffer bytes = {0};

    for (const struct doctor_answer *a = answers; a < answers + n; a++) {
        ASSERT((a->response == NULL) != (a->failure == NULL));
        if (a->response == NULL)
            report_endpoint(&e, a);
        else if (a->response->n_servers == 0)
            report_endpoint(&e,
                            &(struct doctor_answer){a->endpoint, NULL,
                                                    "its response is malformed", false});
        else
            take_response(&e, databases, a);
    }
    for (size_t i = 0; i < json_array_size(databases); i++) {
        json_t *own = json_object_get(json_array_get(databases, i), "servers");

        compare_servers(&e, own, took_ms);
        json_array_extend(servers, own);
    }
    if (json_array_size(databases) > 1)
        report_databases(&e, databases);
    diagnosis_pack(servers, findings_merge(e.findings), &bytes);
    merged = t4__v1__diagnose_response__unpack(NULL, bytes.len, bytes.data);
    CHECK(merged != NULL);
    buffer_free(&bytes);
    json_decref(databases);
    json_decref(e.findings);
    return merged;
}
