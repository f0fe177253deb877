/*
 * doctor.h - runs the health checks, for t4.v1.Server/Diagnose, /status and /metrics.
 *
 * Any thread may call these functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef DOCTOR_DOCTOR_H
#define DOCTOR_DOCTOR_H

#include <jansson.h>

#include "base/settings/shown.h"
#include "fleet/fleet.h"
#include "pb/t4pb/server.pb-c.h"

#define DOCTOR_LIMIT_MAX 1000 /* of the databases that one check lists */

struct doctor;
struct key_watch;

/* Who can connect to a client address, if authentication is off.  Worst last. */
enum exposure { EXPOSED_TO_NOBODY, EXPOSED_WITH_TLS, EXPOSED_WITHOUT_TLS };

/* What they point to must work until doctor_stop() has returned. */
struct doctor_options {
    struct fleet *fleet;
    struct key_watch *keys; /* or NULL */
    struct settings_in_effect settings;
    enum exposure exposure;
    /* Appends the metrics of the process, its listeners and its certificates. */
    void (*render_metrics)(void *arg, struct buffer *out);
    void *arg;
};

/* Call it before the first request. */
struct doctor *doctor_start(const struct doctor_options *o);
/* Finishes the queued requests, and refuses further ones.  These two accept NULL. */
void doctor_stop(struct doctor *d);
void doctor_free(struct doctor *d);

#define DOCTOR_SUMMARY_MAX 64

/* What this server finds, for /status and /readyz. */
struct doctor_summary {
    const char *check[DOCTOR_SUMMARY_MAX]; /* worst first, without notes */
    size_t n;
    char degraded[80]; /* what does not work on this server; or empty */
};

/* `metrics` is what render_metrics() appends.  For a probe, `check` is incomplete.  It does not block. */
void doctor_summarize(const struct doctor *d, struct service *s, struct t4_slice metrics,
                      bool is_probe, struct doctor_summary *out);
/* Appends t4_doctor_findings.  `page` must already have those metrics. */
void doctor_render_metrics(const struct doctor *d, struct buffer *page);
/* The alarms of the REST route /status, as a new array.  It does not block. */
json_t *doctor_alarms(struct service *s);
bool doctor_has_check(const char *name);
/* A new t4.v1.Finding about a command's own chain, which has `left` seconds; or NULL. */
json_t *doctor_own_certificate(int64_t left);

/* What one endpoint has said to Diagnose: a response, or else why there is none. */
struct doctor_answer {
    const char *endpoint;
    const T4__V1__DiagnoseResponse *response;
    const char *failure;
    bool is_silent; /* it has not even refused */
};

/*
 * Merges the answers, and adds findings for their differences and for the missing ones.  All
 * were given within `took_ms`.  Free the result with protobuf_c_message_free_unpacked().
 */
T4__V1__DiagnoseResponse *doctor_compare(const struct doctor_answer *answers, size_t n,
                                         int64_t took_ms);

#endif
