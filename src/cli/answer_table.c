/*
 * answer_table.c - see answer_table.h.
 *
 * In etcdctl's table, headings are centered, and cells are right-aligned.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/answer_table.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cli/inspect_rows.h"
#include "cli/output.h"

#define MAX_COLUMNS 20

void
cells_add(struct cells *c, const char *format, ...)
{
    char text[2048];
    size_t n;

    format_arguments(text, format);
    n = strlen(text);
    buffer_append(&c->text, text, n + 1);
}

void
cells_add_name(struct cells *c, const char *name)
{
    if (name[0] != '\0')
        append_cell(&c->text, slice_str(name));
    buffer_append_u8(&c->text, '\0');
}

void
cells_print_line(struct cells *c)
{
    const char *cell = (const char *)c->text.data, *end = cell + c->text.len;

    for (const char *p = cell; p < end; p += strlen(p) + 1)
        printf("%s%s", p == cell ? "" : ", ", p);
    putchar('\n');
    buffer_free(&c->text);
}

void
cells_print_columns(struct cells *c, const char *const *heading)
{
    struct rows rows;

    rows_begin(&rows, false, heading);
    rows.is_one_batch = true;
    for (size_t at = 0, i = 0; at < c->text.len; i++) {
        const char *cell = (const char *)c->text.data + at;

        rows_cell_text(&rows, i % rows.columns, cell[0] != '\0' ? cell : "-");
        if ((i + 1) % rows.columns == 0)
            rows_next(&rows);
        at += strlen(cell) + 1;
    }
    rows_end(&rows);
    buffer_free(&c->text);
}

/* ├──┼──┤ */
static void
print_rule(const int *width, size_t columns, const char *left, const char *middle,
           const char *right)
{
    for (size_t i = 0; i < columns; i++) {
        fputs(i == 0 ? left : middle, stdout);
        for (int n = 0; n < width[i] + 2; n++)
            fputs("─", stdout);
    }
    puts(right);
}

void
cells_print_table(struct cells *c, const char *const *heading)
{
    const char *cell = (const char *)c->text.data, *end = cell + c->text.len;
    int width[MAX_COLUMNS] = {0};
    size_t columns = 0, i = 0;

    if (for_people()) {
        cells_print_columns(c, heading);
        return;
    }
    for (; heading[columns] != NULL; columns++)
        width[columns] = (int)strlen(heading[columns]);
    for (const char *p = cell; p < end; p += strlen(p) + 1, i++)
        if ((int)strlen(p) > width[i % columns])
            width[i % columns] = (int)strlen(p);
    print_rule(width, columns, "┌", "┬", "┐");
    for (i = 0; i < columns; i++) {
        int n = (int)strlen(heading[i]), left = (width[i] - n) / 2;

        printf("│ %*s%s%*s ", left, "", heading[i], width[i] - n - left, "");
    }
    puts("│");
    print_rule(width, columns, "├", "┼", "┤");
    i = 0;
    for (const char *p = cell; p < end; p += strlen(p) + 1, i++)
        printf("│ %*s %s", width[i % columns], p, (i + 1) % columns == 0 ? "│\n" : "");
    print_rule(width, columns, "└", "┴", "┘");
    buffer_free(&c->text);
}

void
cells_add_size(struct cells *c, uint64_t bytes)
{
    static const char *const units[] = {"B", "kB", "MB", "GB", "TB", "PB", "EB"};
    double value = (double)bytes;
    int unit = 0;

    if (bytes < 10) {
        cells_add(c, "%" PRIu64 " B", bytes);
        return;
    }
    for (uint64_t rest = bytes; rest >= 1000; rest /= 1000) {
        value /= 1000;
        unit++;
    }
    value = (double)(uint64_t)(value * 10 + 0.5) / 10;
    cells_add(c, value < 10 ? "%.1f %s" : "%.0f %s", value, units[unit]);
}
