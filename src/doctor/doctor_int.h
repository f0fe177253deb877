/*
 * doctor_int.h - what the files of this folder share.
 *
 * A finding is a JSON object with the members of t4.v1.Finding.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef DOCTOR_DOCTOR_INT_H
#define DOCTOR_DOCTOR_INT_H

#include "doctor/doctor.h"
#include "fleet/catalog/record.h"

enum check_id {
#define CHECK_ROW(id, ...) FOUND_##id,
#include "doctor/checks.tbl"
#undef CHECK_ROW
    N_HEALTH_CHECKS
};

enum check_audience { FOR_OWNER, FOR_AFFECTED, FOR_HOST, FOR_FLEET };

struct health_check {
    const char *name, *severity;
    enum check_audience audience;
    const char *alarm;
    double limit;
    const char *advice;
};
extern const struct health_check health_checks[N_HEALTH_CHECKS];

/* One run of the checks, for one database on this server. */
struct exam {
    struct service *service; /* NULL in doctor_compare() */
    bool only_alarms;
    struct t4_slice store; /* the URL for commands, without secrets */
    struct node_status status;
    json_t *findings;
    bool has_protected_tenants; /* set by examine_fleet() */
};

/* --- findings.c --------------------------------------------------------------------- */

/* Returns NULL if the caller must not see it.  The next four then do nothing. */
json_t *finding_add(struct exam *e, enum check_id id, const char *reason,
                    const char *format, ...) __attribute__((format(printf, 4, 5)));
/* Findings of one check and subject are the same.  The heaviest is the worst. */
json_t *finding_about(json_t *f, const char *subject, int64_t weight);
/* These set its command: for a client; for the server's machine; for the store. */
void finding_command(json_t *f, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void finding_host_command(json_t *f, const char *words, struct t4_slice argument);
void finding_store_command(const struct exam *e, json_t *f, const char *words);

/* N_HEALTH_CHECKS for a check of a newer version. */
enum check_id finding_check(const json_t *f);
/* A new array, worst first, in which what several servers have found appears once. */
json_t *findings_merge(const json_t *all);
/* A new string.  Bytes that are not UTF-8 become question marks. */
json_t *doctor_string(struct t4_slice text);

/* --- the checks --------------------------------------------------------------------- */

void examine_database(struct exam *e);
void examine_host(struct exam *e, const struct doctor_options *o,
                  struct t4_slice metrics);
/* Returns 0 for a missing series.  Each line of `metrics` ends with a newline. */
int64_t series_value(struct t4_slice metrics, const char *prefix, const char *name);
void examine_expiry(struct exam *e, const struct doctor_options *o,
                    struct t4_slice metrics);
void examine_background(struct exam *e, struct fleet *fleet);
void examine_parent(struct exam *e);
void examine_history(struct exam *e);
void examine_hosted_history(struct exam *e, struct fleet *fleet);
/* Each check lists the worst `limit` databases. */
void examine_fleet(struct exam *e, struct fleet *fleet, size_t limit);
void examine_seal(struct exam *e, const struct doctor_options *o);
void examine_room(struct exam *e, bool lacks_room);

/* facts.c: adds what compare_servers() needs to a t4.v1.DiagnosedServer. */
void facts_add(json_t *server, const struct exam *e, const struct doctor_options *o);
int64_t doctor_time_ms(const struct service *s);

/* compare.c: the servers are those of one database, and have answered within `took_ms`. */
void compare_servers(struct exam *e, const json_t *servers, int64_t took_ms);
/* Encodes a t4.v1.DiagnoseResponse with their promise.  Takes over both lists. */
void diagnosis_pack(json_t *servers, json_t *findings, struct buffer *out);

/* details.c: adds the settings and the metrics to a t4.v1.DiagnosedServer. */
void details_add(json_t *server, struct service *s, const struct doctor_options *o,
                 struct buffer *metrics);

#endif
