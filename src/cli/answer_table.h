/*
 * answer_table.h - tables whose rows are all in memory, in t4's style and in etcdctl's.
 *
 * Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_ANSWER_TABLE_H
#define CLI_ANSWER_TABLE_H

#include "base/buffer.h"

/* The cells of all rows, in order. */
struct cells {
    struct buffer text; /* each ends with NUL */
};
void cells_add(struct cells *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Quotes a name that could be mistaken for further cells or rows. */
void cells_add_name(struct cells *c, const char *name);
/* Formats a size like Go's humanize: powers of 1,000, with one decimal below 10. */
void cells_add_size(struct cells *c, uint64_t bytes);
/* Prints the cells on one line, separated by commas, and frees them. */
void cells_print_line(struct cells *c);
/* Prints the cells as t4's table and frees them.  `heading` ends with NULL. */
void cells_print_columns(struct cells *c, const char *const *heading);
/* The same for people (output.h); otherwise with etcdctl's borders. */
void cells_print_table(struct cells *c, const char *const *heading);

#endif
