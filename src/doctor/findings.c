/*
 * findings.c - makes findings, keeps the host out of those of a guest, and sorts them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "base/encode.h"
#include "base/flag_names.h"
#include "base/hints.h"
#include "base/memory.h"
#include "doctor/doctor_int.h"
#include "service/conceal.h"

#define TEXT_BYTES 1200
#define CRITICAL "critical"
#define WARNING "warning"
#define NOTE "note"

const struct health_check health_checks[N_HEALTH_CHECKS] = {
#define CHECK_ROW(id, name, severity, audience, alarm, alerts, limit, advice)            \
    {name, severity, FOR_##audience, alarm, limit, advice},
#include "doctor/checks.tbl"
#undef CHECK_ROW
};

static enum check_id
check_named(const char *name)
{
    enum check_id id = 0;

    while (id < N_HEALTH_CHECKS && strcmp(health_checks[id].name, name) != 0)
        id++;
    return id;
}

bool
doctor_has_check(const char *name)
{
    return check_named(name) != N_HEALTH_CHECKS;
}

enum check_id
finding_check(const json_t *f)
{
    return check_named(member_text(f, "check"));
}

json_t *
doctor_string(struct t4_slice text)
{
    char *copy = mem_zalloc(text.len + 1);
    json_t *string;

    if (text.len > 0)
        memcpy(copy, text.data, text.len);
    utf8_repair(copy);
    string = json_string_nocheck(copy);
    mem_free(copy);
    return string;
}

json_t *
finding_add(struct exam *e, enum check_id id, const char *reason, const char *format, ...)
{
    const struct health_check *check = &health_checks[id];
    bool is_guest = e->service != NULL && service_limits(e->service)->is_guest;
    char text[TEXT_BYTES];
    struct renamed_text room;
    json_t *f;

    if ((is_guest && check->audience >= FOR_HOST) ||
        (e->only_alarms && check->alarm == NULL))
        return NULL;
    format_arguments(text, format);
    f = json_pack("{ss ss ss so s[o]}", "check", check->name, "severity", check->severity,
                  "advice", flag_names_apply(check->advice, &room), "text",
                  doctor_string(slice_str(text)), "servers",
                  doctor_string(slice_str(e->status.name)));
    CHECK(json_array_append_new(e->findings, f) == 0);
    snprintf(text, sizeof text, "%s", flag_names_apply(reason, &room));
    if (e->service != NULL)
        service_conceal(e->service, text);
    if (text[0] != '\0')
        member_set(f, "reason", doctor_string(slice_str(text)));
    if (is_guest && check->audience == FOR_AFFECTED) {
        member_set_text(f, "advice", "If this lasts, tell the server's administrator.");
        finding_command(f, "t4 status");
    }
    return f;
}

json_t *
finding_about(json_t *f, const char *subject, int64_t weight)
{
    if (f != NULL) {
        member_set(f, "subject", doctor_string(slice_str(subject)));
        member_set_int(f, "weight", weight);
    }
    return f;
}

/* --- commands ----------------------------------------------------------------------- */

/* A guest's finding already has one, if the real one would name the host. */
static bool
needs_command(const json_t *f)
{
    return f != NULL && json_object_get(f, "command") == NULL;
}

void
finding_command(json_t *f, const char *format, ...)
{
    char text[TEXT_BYTES];

    format_arguments(text, format);
    if (needs_command(f))
        member_set(f, "command", doctor_string(slice_str(text)));
}

void
finding_host_command(json_t *f, const char *words, struct t4_slice argument)
{
    struct buffer text = {0};

    if (!needs_command(f))
        return;
    buffer_append_text(&text, words);
    for (size_t i = 0; i < argument.len; i++) {
        if (strchr(" \t!\"#$&'()*;<>?[\\]^`{|}~", argument.data[i]) != NULL)
            buffer_append_u8(&text, '\\');
        buffer_append_u8(&text, argument.data[i]);
    }
    member_set(f, "command", doctor_string(buffer_slice(&text)));
    member_set(f, "on_host", json_true());
    buffer_free(&text);
}

void
finding_store_command(const struct exam *e, json_t *f, const char *words)
{
    const struct node_options *o = node_options_of(service_node(e->service));
    char text[100];

    snprintf(text, sizeof text, "t4 %s --%s=", words,
             o->store_is_built_in ? "data-dir" : "object-store");
    finding_host_command(f, text,
                         o->store_is_built_in ? slice_str(o->data_dir) : e->store);
}

/* --- the list ----------------------------------------------------------------------- */

struct ranked_finding {
    json_t *finding;
    int rank;
};

/* The line that counts the unlisted databases has no subject, and follows the listed ones. */
static int
rank_of(const json_t *f)
{
    const char *severity = member_text(f, "severity");
    int level = strcmp(severity, CRITICAL) == 0 ? 0 : strcmp(severity, NOTE) != 0 ? 1 : 2;

    return 2 * (level * (N_HEALTH_CHECKS + 1) + (int)finding_check(f)) +
           (member_text(f, "subject")[0] == '\0');
}

static int
worst_finding_first(const void *x, const void *y)
{
    const struct ranked_finding *a = x, *b = y;
    int64_t of_a = member_int(a->finding, "weight"),
            of_b = member_int(b->finding, "weight");

    if (a->rank != b->rank)
        return a->rank - b->rank;
    if (of_a != of_b)
        return of_a > of_b ? -1 : 1;
    return strcmp(member_text(a->finding, "subject"), member_text(b->finding, "subject"));
}

static void
merge_finding(json_t *distinct, json_t *f)
{
    char key[TEXT_BYTES];
    json_t *kept;

    snprintf(key, sizeof key, "%s %s", member_text(f, "check"),
             member_text(f, "subject"));
    if ((kept = json_object_get(distinct, key)) != NULL) {
        json_t *servers = json_object_get(kept, "servers");

        json_array_extend(servers, json_object_get(f, "servers"));
        if (member_int(f, "weight") <= member_int(kept, "weight"))
            return;
        member_set(f, "servers", json_incref(servers));
    }
    CHECK(json_object_set_nocheck(distinct, key, f) == 0);
}

json_t *
findings_merge(const json_t *all)
{
    struct ranked_finding *list = mem_alloc((json_array_size(all) + 1) * sizeof *list);
    json_t *distinct = json_object(), *sorted = json_array();
    size_t n = 0;

    for (size_t i = 0; i < json_array_size(all); i++)
        merge_finding(distinct, json_array_get(all, i));
    for (void *i = json_object_iter(distinct); i != NULL;
         i = json_object_iter_next(distinct, i))
        list[n++] = (struct ranked_finding){json_object_iter_value(i),
                                            rank_of(json_object_iter_value(i))};
    qsort(list, n, sizeof *list, worst_finding_first);
    for (size_t i = 0; i < n; i++)
        CHECK(json_array_append(sorted, list[i].finding) == 0);
    json_decref(distinct);
    mem_free(list);
    return sorted;
}
