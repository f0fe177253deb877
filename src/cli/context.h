/*
 * context.h - decides whether a context applies to a command, and fills in its client flags.
 *
 * A context's credentials go only to the endpoints that it names.  Main thread only.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_CONTEXT_H
#define CLI_CONTEXT_H

#include "cli/command.h"

/* Sets v->context, or leaves the invocation as it is.  Call it after words_parse(). */
t4_status context_apply(struct invocation *v, struct error *error);
/* After an error, names a context that the user may have forgotten. */
void context_remind(const struct invocation *v);
/* For client_options: refuses an endpoint that must not get the invocation's credentials. */
t4_status context_check_endpoint(const void *invocation, const char *endpoint,
                                 struct error *error);
/* Fails if a context is selected.  For a command that would guess a store on this machine. */
t4_status context_refuse_guess(const struct invocation *v, struct error *error);
/* The variable that keeps the current context from applying, or NULL. */
const char *context_overriding_variable(const struct invocation *v);

#endif
