/*
 * output.c - chooses the form of the output, and prints in it.  See output.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/output.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/env/when.h"
#include "base/json_writer.h"
#include "cli/answer_print.h"
#include "cli/words.h"
#include "server/values.h"

#define ETCDCTL_COMMANDS                                                                 \
    "put get del txn watch lease* compact endpoint* member* move-leader defrag alarm* "  \
    "snapshot*save user* role* auth*enable auth*disable auth*status"

static bool is_for_people, json_was_chosen;
static FILE *results; /* the real standard output, while GIVES_ADVICE diverts stdout */

/* --- choosing ----------------------------------------------------------------------- */

/* A command has its own row for --json if its help describes the JSON. */
static bool *
json_switch(struct invocation *v)
{
    const struct flag *own = flag_find(v->command->flags, "--json");

    return own != NULL ? (bool *)(uintptr_t)v->flags + own->offset : &v->client.json;
}

void
output_begin(struct invocation *v)
{
    const struct command *c = v->command;
    int64_t *form = &v->client.write_out;
    bool *json = json_switch(v), is_typed = client_flag_typed(v, "write-out");
    bool ignores_form = name_matches(c->unused, "write-out") ||
                        (v->is_etcdctl && (c->takes & TAKES_CLIENT_FLAGS) == 0);

    if (*json && is_typed && *form != ANSWER_JSON)
        command_warn(v, "--write-out has no effect with --json");
    if (*json)
        *form = ANSWER_JSON;
    else if (!is_typed && (c->takes & HAS_OWN_FORMS) != 0)
        *form = ANSWER_SIMPLE;
    json_was_chosen = *json || (*form == ANSWER_JSON && !ignores_form);
    if (!v->is_etcdctl && !name_matches(ETCDCTL_COMMANDS, v->name)) {
        is_for_people = *form == ANSWER_TABLE ||
                        (*form == ANSWER_SIMPLE && !is_typed && isatty(STDOUT_FILENO));
        if (is_for_people)
            *form = ANSWER_SIMPLE;
        *json = json_was_chosen;
    }
    if (json_was_chosen && (c->takes & GIVES_ADVICE) != 0) {
        results = stdout;
        stdout = stderr;
    }
}

void
output_end(void)
{
    if (results != NULL)
        stdout = results;
    results = NULL;
}

bool
for_people(void)
{
    return is_for_people;
}

bool
output_is_json(void)
{
    return json_was_chosen;
}

bool
for_pipes(void)
{
    return !is_for_people && !json_was_chosen;
}

/* --- for people --------------------------------------------------------------------- */

struct size_text
size_text(uint64_t bytes)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    double value = (double)bytes;
    struct size_text s;
    int unit = 0;

    for (; value >= 1023.95; unit++) /* or it would be rounded to 1024.0 */
        value /= 1024;
    snprintf(s.text, sizeof s.text, "%.*f %s", unit > 0, value, units[unit]);
    return s;
}

struct size_text
size_or_number(uint64_t bytes, const char *unit)
{
    struct size_text s = size_text(bytes);

    if (!is_for_people)
        snprintf(s.text, sizeof s.text, "%" PRIu64 "%s", bytes, unit);
    return s;
}

/*
 * This works on the text, because a server sends its status as text, and does not know the
 * reader's time zone.  Returns false if the line has no such number.
 */
static bool
print_converted(struct t4_slice line)
{
    char label[REPORT_LABEL_COLUMNS + 1] = "", digits[21] = "", time[WHEN_BYTES];
    const char *unit, *value;
    uint64_t n;
    bool is_size;

    if (line.len <= REPORT_LABEL_COLUMNS ||
        line.len >= REPORT_LABEL_COLUMNS + sizeof digits)
        return false;
    memcpy(label, line.data, REPORT_LABEL_COLUMNS);
    memcpy(digits, line.data + REPORT_LABEL_COLUMNS, line.len - REPORT_LABEL_COLUMNS);
    is_size = strstr(label, "bytes") != NULL;
    unit = strstr(label, is_size ? "bytes" : "unix ms");
    if (unit == NULL || digits[strspn(digits, "0123456789")] != '\0')
        return false;
    n = strtoull(digits, NULL, 10);
    printf("%.*s", (int)(unit - label), label);
    if (is_size) {
        printf("size%s %s\n", unit + strlen("bytes"), size_text(n).text);
    } else {
        value = n > 0 ? when_format(n, time) : "-";
        printf("%-*s%s\n", (int)strlen(unit), "time", value);
    }
    return true;
}

void
output_lines(struct t4_slice lines)
{
    while (lines.len > 0) {
        const uint8_t *end = memchr(lines.data, '\n', lines.len);
        size_t n = end != NULL ? (size_t)(end - lines.data) + 1 : lines.len;

        if (!is_for_people || end == NULL ||
            !print_converted(slice_of(lines.data, n - 1)))
            fwrite(lines.data, 1, n, stdout);
        lines = slice_of(lines.data + n, lines.len - n);
    }
}

/* --- JSON --------------------------------------------------------------------------- */

static FILE *
json_stream(void)
{
    return results != NULL ? results : stdout;
}

void
print_json(struct buffer *json)
{
    buffer_append_u8(json, '\n');
    fwrite(json->data, 1, json->len, json_stream());
    buffer_free(json);
}

void
output_report(struct report *r)
{
    report_end(r);
    if (json_was_chosen)
        fwrite(r->json.data, 1, r->json.len, json_stream());
    if (!json_was_chosen || results != NULL)
        output_lines(buffer_slice(&r->lines));
}

bool
output_facts(const struct fact *facts)
{
    struct buffer b = {0};

    if (!json_was_chosen)
        return false;
    jw_object(&b, NULL);
    for (const struct fact *f = facts; f->name != NULL; f++) {
        if (f->type == FACT_NUMBER)
            jw_number(&b, f->name, f->number);
        else if (f->type == FACT_BOOL)
            jw_bool(&b, f->name, f->number != 0);
        else if (f->type == FACT_ID)
            jw_printf(&b, f->name, "%016" PRIx64, (uint64_t)f->number);
        else if (f->text != NULL)
            jw_text(&b, f->name, f->text);
    }
    jw_object_end(&b);
    print_json(&b);
    fflush(json_stream()); /* a long command's reader follows it */
    return true;
}
