/*
 * config.c - combines etcd's tracing flags with OpenTelemetry's variables. Flags win.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#include "api/otlp/otlp_int.h"
#include "base/encode.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/parse.h"

#define EXPORTER(name)                                                                   \
    either("OTEL_EXPORTER_OTLP_TRACES_" name, "OTEL_EXPORTER_OTLP_" name)
#define NUMBER_MAX 1000000

/* --- variables ---------------------------------------------------------------------- */

/* An empty variable counts as unset. */
static const char *
variable(const char *name)
{
    const char *value = getenv(name);

    return value != NULL && value[0] != '\0' ? value : NULL;
}

/* Returns the name of the variable that applies. */
static const char *
either(const char *specific, const char *general)
{
    return variable(specific) != NULL ? specific : general;
}

static bool
variable_is(const char *name, const char *word)
{
    const char *value = variable(name);

    return value != NULL && strcasecmp(value, word) == 0;
}

static void
warn_invalid(const char *name, const char *valid)
{
    LOG_WARN("ignoring an invalid value", "variable", name, "valid", valid, NULL);
}

static uint64_t
read_number(const char *name, uint64_t fallback)
{
    const char *text = variable(name);
    int64_t n;

    if (text == NULL)
        return fallback;
    if (value_parse_int(text, &n) && n >= 1 && n <= NUMBER_MAX)
        return (uint64_t)n;
    warn_invalid(name, "1 to 1000000");
    return fallback;
}

/* --- lists of name=value ------------------------------------------------------------ */

/* Replaces an earlier value of that name. A NULL value does nothing. */
static void
pairs_set(struct otlp_pairs *p, const char *name, const char *value)
{
    size_t i = 0;

    if (value == NULL)
        return;
    while (i < p->n && strcmp(p->at[i].name, name) != 0)
        i++;
    if (i == p->n) {
        p->at = mem_realloc(p->at, ++p->n * sizeof *p->at);
        p->at[i] = (struct otlp_pair){.name = mem_strdup(name)};
    }
    mem_free(p->at[i].value);
    p->at[i].value = mem_strdup(value);
}

static void
pairs_free(struct otlp_pairs *p)
{
    for (size_t i = 0; i < p->n; i++) {
        mem_free(p->at[i].name);
        mem_free(p->at[i].value);
    }
    mem_free(p->at);
}

/* Decodes in place. Returns false unless the result is one line of UTF-8. */
static bool
decode_line(char *text)
{
    size_t n = percent_decode(text, strlen(text), &(bool){false});

    text[n] = '\0';
    for (size_t i = 0; i < n; i++)
        if ((uint8_t)text[i] < ' ')
            return false;
    return utf8_valid(slice_str(text));
}

static void
read_pairs(const char *name, struct otlp_pairs *out)
{
    const char *text = variable(name);
    char *copy = mem_strdup(text != NULL ? text : ""), *rest = copy, *item;

    while ((item = strsep(&rest, ",")) != NULL) {
        char *key = value_trim(strsep(&item, "="));
        char *value = item != NULL ? value_trim(item) : NULL;

        if (key[0] != '\0' && value != NULL && decode_line(key) && decode_line(value))
            pairs_set(out, key, value);
        else if (key[0] != '\0' || value != NULL)
            warn_invalid(name, "name=value,name=value");
    }
    mem_free(copy);
}

/* --- the settings ------------------------------------------------------------------- */

static bool
is_given(const enum setting_source *source, const char *flag)
{
    return source[setting_find(SETTINGS_SERVER, flag, strlen(flag)) - settings_table] !=
           FROM_DEFAULT;
}

static bool
variables_turn_it_on(void)
{
    const char *exporters = variable("OTEL_TRACES_EXPORTER");

    return variable(EXPORTER("ENDPOINT")) != NULL &&
           !variable_is("OTEL_SDK_DISABLED", "true") &&
           (exporters == NULL || strcasestr(exporters, "otlp") != NULL);
}

static t4_status
read_url(const char *address, struct otlp_config *c, struct error *error)
{
    const char *complete =
        address == NULL ? variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") : NULL;
    struct buffer url = {0};

    if (address == NULL && variable_is(EXPORTER("PROTOCOL"), "grpc")) {
        error_set(error, T4_E_INVALID, "%s is grpc, but t4 sends traces over HTTP",
                  EXPORTER("PROTOCOL"));
        return error_hint(error, "use http/protobuf and the collector's HTTP port, 4318");
    }
    if (address == NULL)
        address = variable(EXPORTER("ENDPOINT"));
    if (address == NULL)
        address = "localhost:4318";
    buffer_printf(&url, "%s%s", strstr(address, "://") == NULL ? "http://" : "", address);
    if (complete == NULL)
        buffer_printf(&url, "%sv1/traces", url.data[url.len - 1] == '/' ? "" : "/");
    buffer_append_u8(&url, '\0');
    c->url = (char *)url.data;
    return T4_OK;
}

static double
read_ratio(void)
{
    const char *text = variable("OTEL_TRACES_SAMPLER_ARG");
    char *end;
    double ratio;

    if (text == NULL)
        return 1;
    ratio = strtod(text, &end);
    if (*end == '\0' && ratio >= 0 && ratio <= 1)
        return ratio;
    warn_invalid("OTEL_TRACES_SAMPLER_ARG", "0 to 1");
    return 1;
}

static void
read_sampler(struct otlp_config *c)
{
    enum { ALWAYS_OFF, ALWAYS_ON, RATIO, PARENT_BASED };
    static const char samplers[] =
        "always_off|always_on|traceidratio|parentbased_always_off|"
        "parentbased_always_on|parentbased_traceidratio";
    const char *text = variable("OTEL_TRACES_SAMPLER");
    int64_t i;

    if (text == NULL)
        return;
    if (!value_parse_choice(samplers, text, &i)) {
        warn_invalid("OTEL_TRACES_SAMPLER", samplers);
        return;
    }
    c->follows_parent = i >= PARENT_BASED;
    i %= PARENT_BASED;
    c->ratio = i == RATIO ? read_ratio() : i == ALWAYS_ON ? 1 : 0;
}

static void
read_resource(const struct settings *set, struct otlp_pairs *r)
{
    pairs_set(r, "service.name", "t4");
    pairs_set(r, "service.version", T4_VERSION);
    pairs_set(r, "service.instance.id", set->clients.node_id);
    read_pairs("OTEL_RESOURCE_ATTRIBUTES", r);
    pairs_set(r, "service.name", variable("OTEL_SERVICE_NAME"));
    pairs_set(r, "service.name", set->tracing.service_name);
    pairs_set(r, "service.instance.id", set->tracing.instance_id);
}

t4_status
otlp_configure(const struct settings *set, const enum setting_source *source,
               struct otlp_config *out, struct error *error)
{
    /* Each way to turn tracing on keeps the default of its origin, etcd or OpenTelemetry. */
    *out = (struct otlp_config){.ratio = set->tracing.enabled ? 0 : 1,
                                .follows_parent = true};
    if (!set->tracing.enabled &&
        (is_given(source, "enable-distributed-tracing") || !variables_turn_it_on()))
        return T4_E_NOTFOUND;
    if (is_given(source, "distributed-tracing-sampling-rate"))
        out->ratio = (double)set->tracing.per_million / 1e6;
    else
        read_sampler(out);
    read_resource(set, &out->resource);
    read_pairs(EXPORTER("HEADERS"), &out->headers);
    out->ca_file = variable(EXPORTER("CERTIFICATE"));
    out->cert_file = variable(EXPORTER("CLIENT_CERTIFICATE"));
    out->key_file = variable(EXPORTER("CLIENT_KEY"));
    out->timeout_ms = read_number(EXPORTER("TIMEOUT"), 10000);
    out->delay_ms = read_number("OTEL_BSP_SCHEDULE_DELAY", 1000);
    out->queue_spans = read_number("OTEL_BSP_MAX_QUEUE_SIZE", 16384);
    out->batch_spans = read_number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 2048);
    if (out->batch_spans > out->queue_spans / 2) /* send before the queue is full */
        out->batch_spans = (out->queue_spans + 1) / 2;
    return read_url(set->tracing.address, out, error);
}

void
otlp_config_free(struct otlp_config *c)
{
    mem_free(c->url);
    pairs_free(&c->headers);
    pairs_free(&c->resource);
}
