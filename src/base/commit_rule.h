/*
 * commit_rule.h - says in plain words when a write is acknowledged.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_COMMIT_RULE_H
#define BASE_COMMIT_RULE_H

#include <string.h>

/* `rule` is a value of the field commit_rule.  The result follows the words "acknowledged when". */
static inline const char *
commit_rule_meaning(const char *rule)
{
    return strcmp(rule, "object") == 0 ? "the object store has the write"
           : strncmp(rule, "local", strlen("local")) == 0
               ? "the server's disk has the write"
           : strstr(rule, "object") != NULL
               ? "enough servers have the write, or else the object store"
               : "enough servers have the write";
}

#endif
