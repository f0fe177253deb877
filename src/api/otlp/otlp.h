/*
 * otlp.h - sends traces to an OpenTelemetry collector. See README.md.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_OTLP_OTLP_H
#define API_OTLP_OTLP_H

#include "base/error.h"
#include "base/settings/shown.h"
#include "base/trace/trace.h"

/* Sets *out to NULL if tracing is off. `source` is indexed like settings_table. */
t4_status otlp_start(const struct settings *set, const enum setting_source *source,
                     struct tracer **out, struct error *error);
/* Call this after the last trace has ended. It briefly tries to send the rest. */
void otlp_stop(struct tracer *tracer);
/* A callback for http_add_metrics(). */
void otlp_render_metrics(void *tracer, struct buffer *out);

#endif
