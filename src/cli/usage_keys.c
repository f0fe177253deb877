/*
 * usage_keys.c - `t4 usage keys`: what fills the database, and who writes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/json_writer.h"
#include "cli/commands.h"
#include "cli/inspect_rows.h"
#include "cli/output.h"
#include "cli/travel_ask.h"
#include "server/run.h"

struct keys_flags {
    const char *by, *prefix;
    struct decode_flags select;
    int64_t depth, limit;
    uint64_t period_ns;
    bool json;
};

struct cell {
    char text[40];
};

static struct cell
count_cell(int64_t n, bool is_estimated)
{
    struct cell c;

    snprintf(c.text, sizeof c.text, "%s%" PRId64, is_estimated ? "~" : "", n);
    return c;
}

static struct cell
size_cell(double bytes, bool is_estimated)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    struct cell c;
    int unit = 0;

    if (for_people()) {
        snprintf(c.text, sizeof c.text, "%s%s", is_estimated ? "~" : "",
                 size_text((uint64_t)(bytes + 0.5)).text);
        return c;
    }
    for (; bytes >= 1024 && unit < 4; unit++)
        bytes /= 1024;
    snprintf(c.text, sizeof c.text, "%s%.*f%s", is_estimated ? "~" : "", unit > 0, bytes,
             units[unit]);
    return c;
}

static struct cell
rate_cell(double rate)
{
    struct cell c;

    snprintf(c.text, sizeof c.text, "%.*f", rate < 1 ? 2 : rate < 100 ? 1 : 0, rate);
    return c;
}

/* Fills the first two columns. */
static void
add_name(struct rows *rows, const t4_contents *g)
{
    struct buffer name = {0};

    buffer_append_slice(&name, g->is_prefix ? g->prefix : g->kind);
    if (g->is_prefix) {
        buffer_append_u8(&name, '*');
    } else if (g->group.len > 0) {
        buffer_append_u8(&name, '.');
        buffer_append_slice(&name, g->group);
    }
    rows_cell_optional(rows, 0, buffer_slice(&name));
    rows_cell_optional(rows, 1, g->name_space);
    buffer_free(&name);
}

static void
print_largest(const t4_report *r, size_t limit)
{
    static const char *const heading[] = {"WHAT", "NAMESPACE", "KEYS",
                                          "SIZE", "SHARE",     NULL};
    struct rows rows;
    struct cell share;

    rows_begin(&rows, false, heading);
    for (size_t i = 0; i < r->n_contents && i < limit && r->contents[i]->keys > 0; i++) {
        const t4_contents *g = r->contents[i];

        snprintf(share.text, sizeof share.text, "%.0f%%",
                 100.0 * (double)g->bytes / (double)r->total->bytes);
        add_name(&rows, g);
        rows_cell_text(&rows, 2, count_cell(g->keys, g->keys_estimated).text);
        rows_cell_text(&rows, 3, size_cell((double)g->bytes, g->bytes_estimated).text);
        rows_cell_text(&rows, 4, share.text);
        rows_next(&rows);
    }
    if (rows.count > 0)
        rows_end(&rows);
    printf("Total: %s key%s, %s, without their old versions\n",
           count_cell(r->total->keys, r->total->keys_estimated).text,
           r->total->keys == 1 ? "" : "s",
           size_cell((double)r->total->bytes, r->total->bytes_estimated).text);
}

static int
by_writes(const void *a, const void *b)
{
    const t4_contents *const *x = a, *const *y = b;

    return ((*x)->writes < (*y)->writes) - ((*x)->writes > (*y)->writes);
}

static void
print_busiest(t4_report *r, size_t limit)
{
    static const char *const heading[] = {"WHAT", "NAMESPACE", "WRITES/S",    "BYTES/S",
                                          "USER", "MANAGER",   "BUSIEST_KEY", NULL};
    double seconds = (double)(r->at.time_ms - r->before.time_ms) / 1000;
    struct rows rows;

    if (r->n_contents > 1)
        qsort(r->contents, r->n_contents, sizeof *r->contents, by_writes);
    putchar('\n');
    rows_begin(&rows, false, heading);
    for (size_t i = 0; i < r->n_contents && i < limit && r->contents[i]->writes > 0;
         i++) {
        const t4_contents *g = r->contents[i];

        add_name(&rows, g);
        rows_cell_text(&rows, 2, rate_cell((double)g->writes / seconds).text);
        rows_cell_text(&rows, 3,
                       size_cell((double)g->written_bytes / seconds, false).text);
        rows_cell_optional(&rows, 4, g->user);
        rows_cell_optional(&rows, 5, g->manager);
        rows_cell_optional(&rows, 6, g->busiest_key);
        rows_next(&rows);
    }
    if (rows.count > 0)
        rows_end(&rows);
    printf("Total: %" PRId64 " write%s in the last %.0f seconds\n", r->total->writes,
           r->total->writes == 1 ? "" : "s", seconds);
}

static void
write_figures(struct buffer *out, const t4_contents *g)
{
    jw_number(out, "keys", g->keys);
    jw_number(out, "bytes", g->bytes);
    jw_number(out, "writes", g->writes);
    jw_number(out, "written_bytes", g->written_bytes);
    jw_bool(out, "keys_estimated", g->keys_estimated);
    jw_bool(out, "bytes_estimated", g->bytes_estimated);
}

static void
write_optional(struct buffer *out, const char *name, struct t4_slice text)
{
    if (text.len > 0)
        jw_string(out, name, text);
}

static void
print_contents_json(const t4_report *r)
{
    struct buffer out = {0};

    jw_object(&out, NULL);
    jw_number(&out, "revision", r->at.revision);
    jw_number(&out, "period_ms", r->at.time_ms - r->before.time_ms);
    write_figures(&out, r->total);
    jw_bool(&out, "more", r->more);
    jw_array(&out, "groups");
    for (size_t i = 0; i < r->n_contents; i++) {
        const t4_contents *g = r->contents[i];

        jw_object(&out, NULL);
        write_optional(&out, "kind", g->kind);
        write_optional(&out, "group", g->group);
        write_optional(&out, "namespace", g->name_space);
        if (g->is_prefix)
            json_bytes_append(&out, "prefix", g->prefix);
        write_figures(&out, g);
        write_optional(&out, "user", g->user);
        write_optional(&out, "manager", g->manager);
        if (g->busiest_key.len > 0)
            json_bytes_append(&out, "busiest_key", g->busiest_key);
        jw_object_end(&out);
    }
    jw_array_end(&out);
    jw_object_end(&out);
    print_json(&out);
}

static int
show_contents(struct invocation *v)
{
    const struct keys_flags *f = v->flags;
    struct travel_request q = {.op = TRAVEL_CONTENTS,
                               .text = f->by,
                               .object = slice_of_flag(f->select.object),
                               .name_space = slice_of_flag(f->select.name_space),
                               .depth = f->depth,
                               .period_ms = (int64_t)(f->period_ns / 1000000),
                               .limit = f->limit};
    t4_report *r = NULL;
    int status;

    travel_set_prefix(v, &q, f->prefix);
    status = travel_ask(v, &q, &r);
    if (status != EXIT_OK)
        return status;
    if (r->total == NULL)
        r->total = owned_add(owned_of(r), sizeof *r->total);
    if (wants_json(v)) {
        print_contents_json(r);
    } else {
        print_largest(r, (size_t)f->limit);
        print_busiest(r, (size_t)f->limit);
    }
    fflush(stdout);
    if (r->skipped > 0)
        fprintf(stderr,
                "t4 usage keys: the groups are too many, so %" PRId64
                " keys count only in the total\n  choose a --prefix, or group them "
                "more coarsely\n",
                r->skipped);
    owned_free(r);
    return EXIT_OK;
}

static const struct flag keys_flags[] = {
    FLAG(keys_flags, by, "by", TEXT, "GROUPING",
         "kind, namespace, kind,namespace or prefix", .default_text = "kind"),
    FLAG(keys_flags, prefix, "prefix", TEXT, "PREFIX", "only keys with this prefix"),
    SELECT_FLAGS(keys_flags, select),
    FLAG(keys_flags, depth, "depth", NUMBER, "N",
         "group other keys by N levels of their path, after --prefix",
         .default_text = "1", .valid = "1 to 100"),
    FLAG(keys_flags, period_ns, "period", DURATION, "DURATION",
         "count the writes of this much time", .default_text = "1m", .valid = "1s to 7d"),
    FLAG(keys_flags, limit, "limit", NUMBER, "N",
         "show the N largest and the N busiest groups", .default_text = "10",
         .valid = "1 to 1000"),
    SWITCH(keys_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

const struct command usage_keys_command = {
    .name = "keys",
    .what = "show what fills the database, and who writes it",
    .usage = "[--FLAG=VALUE]...",
    .flags = keys_flags,
    .flags_bytes = sizeof(struct keys_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .run = show_contents,
};
