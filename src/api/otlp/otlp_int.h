/*
 * otlp_int.h - what the files of api/otlp share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_OTLP_OTLP_INT_H
#define API_OTLP_OTLP_INT_H

#include "api/otlp/otlp.h"
#include "base/units.h"

/* --- config.c ----------------------------------------------------------------------- */

struct otlp_pairs {
    struct otlp_pair {
        char *name, *value;
    } * at;
    size_t n;
};

struct otlp_config {
    char *url;
    const char *ca_file, *cert_file, *key_file; /* each may be NULL */
    struct otlp_pairs headers, resource;
    uint64_t timeout_ms, delay_ms, queue_spans, batch_spans;
    double ratio;
    bool follows_parent;
};

/* NOTFOUND: tracing is off. Call otlp_config_free() in any case. */
t4_status otlp_configure(const struct settings *set, const enum setting_source *source,
                         struct otlp_config *out, struct error *error);
void otlp_config_free(struct otlp_config *c);

/* --- encode.c ----------------------------------------------------------------------- */

/* Appends an ExportTraceServiceRequest with a list of traces. */
void otlp_encode(struct buffer *out, const struct otlp_pairs *resource,
                 const struct trace *list);
/* Reads an ExportTraceServiceResponse. */
uint64_t otlp_rejected_spans(struct t4_slice response);

/* --- post.c ------------------------------------------------------------------------- */

struct otlp_client;

struct otlp_response {
    long status;        /* 0: there was no response */
    const char *reason; /* why not; a constant */
    uint64_t retry_after_s;
    uint8_t body[4096]; /* its start */
    size_t length;
};

t4_status otlp_client_open(const struct otlp_config *config, struct otlp_client **out,
                           struct error *error);
void otlp_post(struct otlp_client *c, struct t4_slice body, struct otlp_response *out);
/* Makes this and every later post fail at once. Any thread. */
void otlp_client_cancel(struct otlp_client *c);
void otlp_client_close(struct otlp_client *c);

#endif
