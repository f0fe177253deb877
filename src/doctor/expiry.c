/*
 * expiry.c - the checks of everything that ends: certificates, and the store's credentials.
 *
 * The listeners' own chains come from the series that the alerts read, and all else from
 * base/env/ends.h.  The names of a tenant's clients go only to that tenant.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/env/ends.h"
#include "base/hash.h"
#include "base/units.h"
#include "doctor/doctor_int.h"
#include "fleet/network.h"

#define DAY_S 86400
#define WARNING_S ((int64_t)health_checks[FOUND_CERTIFICATE_EXPIRING].limit)
#define SHOW_CERTIFICATE "openssl x509 -noout -issuer -enddate -in "
#define CLIENTS_LISTED 10
#define WORDS_BYTES 400

static const char *
words_for_end(int64_t left, char out[WORDS_BYTES])
{
    snprintf(out, WORDS_BYTES, "expires within %" PRId64 " day%s",
             (left + DAY_S - 1) / DAY_S, left > DAY_S ? "s" : "");
    return left > 0 ? out : "has expired";
}

static enum check_id
credential_check(int64_t left)
{
    return left > 0 ? FOUND_CREDENTIAL_EXPIRING : FOUND_CREDENTIAL_EXPIRED;
}

/* The command only looks: t4 cert would overwrite the files of another CA. */
static void
examine_certificate(struct exam *e, struct t4_slice metrics, const char *prefix,
                    const char *whom, const char *path, int64_t now)
{
    int64_t expiry = series_value(metrics, prefix, "certificate_expiry_seconds");
    char words[WORDS_BYTES];
    json_t *f;

    if (expiry == 0 || path == NULL)
        return;
    if (expiry - now < WARNING_S) {
        f = finding_add(
            e, expiry > now ? FOUND_CERTIFICATE_EXPIRING : FOUND_CERTIFICATE_EXPIRED, "",
            "The certificate for %s, or a CA that they need, %s.", whom,
            words_for_end(expiry - now, words));
        finding_host_command(finding_about(f, whom, -expiry), SHOW_CERTIFICATE,
                             slice_str(path));
    }
    if (series_value(metrics, prefix, "reload_failed") != 0) {
        f = finding_add(
            e, FOUND_CERTIFICATE_UNUSABLE, "",
            "The changed TLS files for %s are unusable, so the old ones stay in use.",
            whom);
        finding_host_command(finding_about(f, whom, 0), SHOW_CERTIFICATE,
                             slice_str(path));
    }
}

/* A database that was dropped, or has another CA now, knows those clients no longer. */
static bool
concerns_exam(const struct exam *e, struct fleet *fleet, const struct known_end *end)
{
    const struct service_options *own = service_limits(e->service);
    uint64_t ca_hash;

    if (end->tenant[0] == '\0')
        return !own->is_guest;
    return (!own->is_guest || strcmp(own->database, end->tenant) == 0) &&
           endpoints_find(fleet, slice_str(end->tenant), &ca_hash) &&
           ca_hash == end->ca_hash;
}

/* One finding stands for all with this subject.  It goes into bug reports, so it has no user. */
static void
subject_of_end(const struct known_end *end, bool is_foreign, char out[WORDS_BYTES])
{
    const char *name = end->is_of_ca ? end->ca_name : end->name;

    if (!end->is_clients)
        snprintf(out, WORDS_BYTES, "%s", end->name);
    else if (is_foreign)
        snprintf(out, WORDS_BYTES, "clients of %s", end->tenant);
    else
        snprintf(out, WORDS_BYTES, "%s %08" PRIx32, end->is_of_ca ? "CA" : "client",
                 (uint32_t)hash_bytes(0, name, strlen(name)));
}

static json_t *
report_end(struct exam *e, const struct known_end *end, bool is_foreign, int64_t left)
{
    char words[WORDS_BYTES], reason[WORDS_BYTES];
    const char *ends = words_for_end(left, words);
    enum check_id id = credential_check(left);
    json_t *f;

    if (!end->is_clients) {
        f = finding_add(e, id, "", "%s %s.", end->name, ends);
        finding_command(f, "t4 status");
    } else if (is_foreign) {
        f = finding_add(e, id, "",
                        "A client of the database %s has a certificate that %s.",
                        end->tenant, ends);
        finding_command(f, "t4 doctor --database=%s", end->tenant);
        member_set_text(f, "database", end->tenant);
        member_set_text(f, "severity", "note"); /* a tenant must not alarm the host */
    } else {
        snprintf(reason, sizeof reason, "\"%s\" has presented it from %s%s%s%s",
                 end->name, end->host, end->is_of_ca ? "; the CA is \"" : "",
                 end->is_of_ca ? end->ca_name : "", end->is_of_ca ? "\"" : "");
        f = finding_add(e, id, reason, "A client's %s %s.",
                        end->is_of_ca ? "CA" : "certificate", ends);
        finding_command(f, "t4 usage list --sort=connections");
    }
    return f;
}

static void
examine_ends(struct exam *e, struct fleet *fleet, int64_t now)
{
    bool is_guest = service_limits(e->service)->is_guest;
    size_t n, n_listed[2] = {0}, n_more = 0;
    json_t *subjects = json_object(), *f;
    struct buffer all = {0};
    struct known_end *list;

    ends_list(now + WARNING_S, &all);
    list = (struct known_end *)(void *)all.data;
    n = all.len / sizeof *list;
    if (n > 1)
        qsort(list, n, sizeof *list, i64_order);
    for (size_t i = 0; i < n; i++) {
        const struct known_end *end = &list[i];
        bool is_foreign = !is_guest && end->tenant[0] != '\0';
        char subject[WORDS_BYTES];

        subject_of_end(end, is_foreign, subject);
        if (!concerns_exam(e, fleet, end) || json_object_get(subjects, subject) != NULL)
            continue;
        CHECK(json_object_set_new_nocheck(subjects, subject, json_null()) == 0);
        if (end->is_clients && n_listed[is_foreign]++ >= CLIENTS_LISTED)
            n_more += !is_foreign;
        else
            finding_about(report_end(e, end, is_foreign, end->at - now), subject,
                          -end->at);
    }
    if (n_more > 0) {
        f = finding_add(e, FOUND_CREDENTIAL_EXPIRING, "",
                        "The same goes for at least %zu more.", n_more);
        finding_command(finding_about(f, "", (int64_t)n_more),
                        "t4 usage list --sort=connections");
    }
    json_decref(subjects);
    buffer_free(&all);
}

void
examine_expiry(struct exam *e, const struct doctor_options *o, struct t4_slice metrics)
{
    const struct settings *set = o->settings.values;
    struct env *env = node_env(service_node(e->service));
    int64_t now = (int64_t)(env->wall_ns(env->state) / SECOND);

    examine_certificate(e, metrics, "t4_tls_", "clients", set->tls.cert_file, now);
    examine_certificate(e, metrics, "t4_peer_tls_", "peers", set->peers.cert_file, now);
    examine_ends(e, o->fleet, now);
}

json_t *
doctor_own_certificate(int64_t left)
{
    const struct health_check *check = &health_checks[credential_check(left)];
    char words[WORDS_BYTES], text[2 * WORDS_BYTES];

    if (left >= WARNING_S)
        return NULL;
    snprintf(text, sizeof text,
             "The certificate in this command's --cert or --cacert %s.",
             words_for_end(left, words));
    return json_pack("{ss ss ss ss}", "check", check->name, "severity", check->severity,
                     "advice", check->advice, "text", text);
}
