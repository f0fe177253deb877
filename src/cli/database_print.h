/*
 * database_print.h - the output of t4 database.  The trees are those of catalog/message.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_DATABASE_PRINT_H
#define CLI_DATABASE_PRINT_H

#include <jansson.h>

#include "cli/answer_table.h"

void database_print_json(const json_t *o);
/* One line for each member. */
void database_print(json_t *database);
void database_add_row(struct cells *c, const json_t *database);
void database_print_table(struct cells *c);

#endif
