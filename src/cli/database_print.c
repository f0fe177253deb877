/*
 * database_print.c - see database_print.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/database_print.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/env/when.h"
#include "cli/answer_table.h"
#include "cli/command.h"
#include "cli/output.h"
#include "fleet/catalog/record.h"

#define LABEL_COLUMNS 26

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

/* For people: a member's name as words, and its number with its unit. */
static void
print_member_label(const char *name)
{
    static const char *const labels[][2] = {
        {"size_bytes", "size"},
        {"quota_bytes", "own quota"},
        {"effective_quota_bytes", "quota"},
        {"quota_used_percent", "quota used"},
        {"branch_bytes", "size of branches"},
        {"cost_cents_per_month", "bucket cost per month"},
        {"run_state", "on this server"}};
    int n = 0;

    for (size_t i = 0; i < sizeof labels / sizeof *labels; i++)
        if (strcmp(name, labels[i][0]) == 0)
            name = labels[i][1];
    for (; name[n] != '\0'; n++)
        putchar(name[n] == '_' ? ' ' : name[n]);
    printf("%*s", n < LABEL_COLUMNS ? LABEL_COLUMNS - n : 1, "");
}

static void
print_quantity(const char *name, const json_t *value)
{
    int64_t n = json_integer_value(value);

    if (!for_people() || json_is_string(value))
        print_value(value);
    else if (json_is_true(value))
        fputs("yes", stdout);
    else if (strstr(name, "bytes") != NULL)
        fputs(n < 0 ? "none" : size_text((uint64_t)n).text, stdout);
    else if (strstr(name, "_cents_") != NULL)
        printf("$%" PRId64 ".%02" PRId64, n / 100, n % 100);
    else
        printf("%" PRId64 "%s", n, strstr(name, "_percent") != NULL ? "%" : "");
}

static void
print_member(const char *name, json_t *value)
{
    char time[WHEN_BYTES];

    if (for_people())
        print_member_label(name);
    else
        printf("%-*s", LABEL_COLUMNS, name);
    if (strcmp(name, "created") == 0 || strcmp(name, "delete_after") == 0)
        fputs(when_format((uint64_t)json_integer_value(value), time), stdout);
    else if (strcmp(name, "client_ca") == 0)
        fputs("set; --json shows it", stdout);
    else if (!json_is_array(value) && !json_is_object(value))
        print_quantity(name, value);
    for (size_t i = 0; i < json_array_size(value); i++) {
        fputs(i > 0 ? "," : "", stdout);
        print_value(json_array_get(value, i));
    }
    for (void *i = json_object_iter(value); i != NULL;
         i = json_object_iter_next(value, i)) {
        printf("%s%s=", i != json_object_iter(value) ? " " : "", json_object_iter_key(i));
        print_quantity(json_object_iter_key(i), json_object_iter_value(i));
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

const char *
database_state(const json_t *o)
{
    return member_text(o, member_text(o, "run_state")[0] != '\0' ? "run_state" : "state");
}

static void
add_labels(struct cells *c, json_t *labels)
{
    for (void *i = json_object_iter(labels); i != NULL;
         i = json_object_iter_next(labels, i))
        buffer_printf(&c->text, "%s%s=%s", i != json_object_iter(labels) ? "," : "",
                      json_object_iter_key(i),
                      member_text(labels, json_object_iter_key(i)));
    buffer_append_u8(&c->text, '\0');
}

static void
add_database(struct cells *c, const json_t *o)
{
    int64_t cents = member_int(o, "cost_cents_per_month");

    cells_add(c, "%s", member_text(o, "name"));
    cells_add(c, "%s", member_text(o, "id"));
    cells_add(c, "%s", database_state(o));
    if (for_people())
        cells_add(c, "%s", size_text((uint64_t)member_int(o, "size_bytes")).text);
    else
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
database_print_table(const json_t *databases)
{
    const char *heading[] = {"NAME",
                             "ID",
                             "STATE",
                             "SIZE",
                             "REQUESTS/MIN",
                             "BUCKET/MONTH",
                             "QUOTA",
                             "BRANCHES",
                             "PROBLEM",
                             for_people() ? "LABELS" : NULL,
                             NULL};
    struct cells c = {0};

    for (size_t i = 0; i < json_array_size(databases); i++) {
        add_database(&c, json_array_get(databases, i));
        if (for_people())
            add_labels(&c, json_object_get(json_array_get(databases, i), "labels"));
    }
    if (c.text.len > 0 || for_people())
        cells_print_table(&c, heading);
}
