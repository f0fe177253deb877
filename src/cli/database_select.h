/*
 * database_select.h - the filter and the order of t4 database list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_DATABASE_SELECT_H
#define CLI_DATABASE_SELECT_H

#include <jansson.h>

#include "cli/command.h"

/* Each selector is KEY=VALUE, KEY!=VALUE, KEY or !KEY; or several, separated by commas. */
bool label_selectors_are_valid(struct text_list selectors);
bool database_has_labels(const json_t *database, struct text_list selectors);

#define DATABASE_ORDERS "name|state|size|requests|cost|quota|branches|created"
/* Sorts the array.  `order` is an index into that list.  The largest number comes first. */
void databases_sort(json_t *databases, int64_t order, bool reverse);

#endif
