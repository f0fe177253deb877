/*
 * details.c - a server's settings and metrics, for a bug report.
 *
 * Any free text might hold a key or a secret, so none is included.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "doctor/doctor_int.h"
#include "fleet/metrics.h"

static bool
is_free_text(enum setting_type type)
{
    return type == SETTING_TEXT || type == SETTING_PATH || type == SETTING_LIST ||
           type == SETTING_HIDDEN || type == SETTING_SECRET;
}

static json_t *
given_settings_of(const struct settings_in_effect *now)
{
    json_t *list = json_array();

    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];
        struct buffer text = {0};

        if (now->source[i] == FROM_DEFAULT)
            continue;
        buffer_printf(&text, "--%s=%s", s->name, is_free_text(s->type) ? "***" : "");
        if (!is_free_text(s->type))
            setting_show(s, now->values, &text);
        CHECK(json_array_append_new(list, doctor_string(buffer_slice(&text))) == 0);
        buffer_free(&text);
    }
    return list;
}

/* Leaves out comments, zeros and the buckets of histograms. */
static json_t *
samples_of(struct buffer *page)
{
    json_t *list = json_array();
    char *rest;

    buffer_append_u8(page, '\0');
    for (const char *line = strtok_r((char *)page->data, "\n", &rest); line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        const char *value = strrchr(line, ' ');

        if (line[0] != '#' && value != NULL && value[strspn(value, " 0.")] != '\0' &&
            strstr(line, "_bucket{") == NULL)
            CHECK(json_array_append_new(list, doctor_string(slice_str(line))) == 0);
    }
    return list;
}

void
details_add(json_t *server, struct service *s, const struct doctor_options *o,
            struct buffer *metrics)
{
    node_refresh_metrics(service_node(s));
    if (service_limits(s)->is_guest) {
        metrics_render(node_metrics(service_node(s)), metrics);
    } else {
        fleet_render_metrics(o->fleet, false, metrics);
        member_set(server, "settings", given_settings_of(&o->settings));
    }
    member_set(server, "metrics", samples_of(metrics));
}
