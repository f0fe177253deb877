/*
 * database_print.c - see database_print.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/database_print.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/when.h"
#include "catalog/record.h"
#include "cli/command.h"

static int
append(const char *bytes, size_t n, void *out)
{
    buffer_append(out, bytes, n);
    return 0;
}

void
database_print_json(const json_t *o)
{
    struct buffer line = {0};

    json_dump_callback(o, append, &line, JSON_COMPACT | JSON_ENSURE_ASCII);
    print_json(&line);
}

static void
print_value(const json_t *value)
{
    if (json_is_integer(value))
        printf("%" JSON_INTEGER_FORMAT, json_integer_value(value));
    else
        fputs(json_is_string(value) ? json_string_value(value) : "true", stdout);
}

static void
print_member(const char *name, json_t *value)
{
    char time[WHEN_BYTES];

    printf("%-26s", name);
    if (strcmp(name, "created") == 0 || strcmp(name, "delete_after") == 0)
        fputs(when_format((uint64_t)json_integer_value(value), time), stdout);
    else if (strcmp(name, "client_ca") == 0)
        fputs("set; --json shows it", stdout);
    else if (!json_is_array(value) && !json_is_object(value))
        print_value(value);
    for (size_t i = 0; i < json_array_size(value); i++) {
        fputs(i > 0 ? "," : "", stdout);
        print_value(json_array_get(value, i));
    }
    for (void *i = json_object_iter(value); i != NULL;
         i = json_object_iter_next(value, i)) {
        printf("%s%s=", i != json_object_iter(value) ? " " : "", json_object_iter_key(i));
        print_value(json_object_iter_value(i));
    }
    putchar('\n');
}

void
database_print(json_t *database)
{
    print_member("name", json_object_get(database, "name"));
    for (int settings = 0; settings < 2; settings++)
        for (void *i = json_object_iter(database); i != NULL;
             i = json_object_iter_next(database, i))
            if (record_is_setting(json_object_iter_key(i)) == settings &&
                strcmp(json_object_iter_key(i), "name") != 0)
                print_member(json_object_iter_key(i), json_object_iter_value(i));
}

/* The worst one; t4 database show has them all. */
static const char *
problem_of(const json_t *o)
{
    const json_t *alarm = json_array_get(json_object_get(o, "alarms"), 0);

    if (member_bool(o, "missing_data"))
        return "missing data";
    if (json_object_get(o, "problem") != NULL ||
        json_object_get(o, "last_failure") != NULL)
        return "error";
    if (alarm != NULL)
        return json_string_value(alarm);
    return member_int(o, "quota_used_percent") >= 100 ? "quota full" : "";
}

void
database_add_row(struct cells *c, const json_t *o)
{
    const char *run_state = member_text(o, "run_state");
    int64_t cents = member_int(o, "cost_cents_per_month");

    cells_add(c, "%s", member_text(o, "name"));
    cells_add(c, "%s", member_text(o, "id"));
    cells_add(c, "%s", run_state[0] != '\0' ? run_state : member_text(o, "state"));
    cells_add(c, "%.1f MiB", (double)member_int(o, "size_bytes") / (1 << 20));
    cells_add(c, "%" PRId64, member_int(o, "requests_per_minute"));
    cells_add(c, "$%" PRId64 ".%02" PRId64, cents / 100, cents % 100);
    if (member_int(o, "effective_quota_bytes") > 0)
        cells_add(c, "%" PRId64 "%%", member_int(o, "quota_used_percent"));
    else
        cells_add(c, "-");
    cells_add(c, "%" PRId64, member_int(o, "branches"));
    cells_add(c, "%s", problem_of(o));
}

void
database_print_table(struct cells *c)
{
    static const char *const heading[] = {
        "NAME",         "ID",    "STATE",    "SIZE",    "REQUESTS/MIN",
        "BUCKET/MONTH", "QUOTA", "BRANCHES", "PROBLEM", NULL};

    if (c->text.len > 0)
        cells_print_table(c, heading);
}
