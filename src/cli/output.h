/*
 * output.h - the three forms of a command's output: for people, for pipes, and JSON.
 *
 * Scripts read what goes into a pipe, so that form never changes.  People get one style
 * of table (answer_table.h), of size (size_text()) and of time (when_format()).
 *
 * The form belongs to the process, like stdout.  Any thread may print once it is chosen.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_OUTPUT_H
#define CLI_OUTPUT_H

#include "base/report.h"
#include "cli/command.h"

/* Chooses the form from --json, --write-out and the kind of standard output. */
void output_begin(struct invocation *v);
void output_end(void);

/* True on a terminal and with -w table, unless the command copies etcdctl. */
bool for_people(void);
/* Like wants_json(), but false where etcdctl ignores --write-out. */
bool output_is_json(void);
/* Neither of those. */
bool for_pipes(void);

struct size_text {
    char text[32];
};
/* "3 B", "1.5 KiB", "2.0 MiB" */
struct size_text size_text(uint64_t bytes);
/* That for people; otherwise the exact number, followed by `unit`. */
struct size_text size_or_number(uint64_t bytes, const char *unit);

/* Prints a report's lines.  For people, it converts counts of "bytes" and "unix ms". */
void output_lines(struct t4_slice lines);
/* Ends the report, and prints it in the chosen form. */
void output_report(struct report *r);

/* A member of a flat JSON object.  A NULL text is left out. */
struct fact {
    const char *name;
    enum { FACT_TEXT, FACT_NUMBER, FACT_BOOL, FACT_ID } type;
    const char *text;
    int64_t number;
};
#define TEXT_FACT(name, value) ((struct fact){name, FACT_TEXT, value, 0})
#define NUMBER_FACT(name, value)                                                         \
    ((struct fact){name, FACT_NUMBER, NULL, (int64_t)(value)})
#define BOOL_FACT(name, value) ((struct fact){name, FACT_BOOL, NULL, value})
#define ID_FACT(name, value) ((struct fact){name, FACT_ID, NULL, (int64_t)(value)})

/* Prints the object as one line if the output is JSON.  Otherwise it returns false. */
#define PRINT_FACTS(...) output_facts((const struct fact[]){__VA_ARGS__, {0}})
bool output_facts(const struct fact *facts);

#endif
