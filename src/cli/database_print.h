/*
 * database_print.h - the output of t4 database.  The trees are those of fleet/catalog/message.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_DATABASE_PRINT_H
#define CLI_DATABASE_PRINT_H

#include <jansson.h>

void database_print_json(const json_t *o);
/* One line for each member. */
void database_print(json_t *database);
/* `databases` is an array. */
void database_print_table(const json_t *databases);
/* What the column STATE shows. */
const char *database_state(const json_t *o);

#endif
