/*
 * script_command.h - what the files of `t4 script` share.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_SCRIPT_COMMAND_H
#define CLI_SCRIPT_COMMAND_H

#include "cli/client_command.h"
#include "pb/t4pb/script.pb-c.h"
#include "tools/script/files.h"

extern const struct command script_call_command, script_explain_command,
    script_errors_command, script_running_command, script_kill_command,
    script_test_command, script_lint_command;

/* client_session_ask() for a method of t4.v1.Script, such as "Call". */
void *script_ask(struct client_session *s, const char *method, const void *request);
/* Prints the response unless the format is simple.  True: the caller has to print it. */
bool script_prints_simple(const struct client_session *s, const void *response);
/* Reads the files that the arguments name; without any, the current directory. */
t4_status script_read_arguments(const struct invocation *v, unsigned kinds,
                                struct script_files *files, struct error *error);
void script_print_quoted(ProtobufCBinaryData bytes);
void script_print_user(const char *user); /* and ends the line */

#endif
