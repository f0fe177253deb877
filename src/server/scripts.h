/*
 * scripts.h - what a server does for --script-dir and --call-key-prefix.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_SCRIPTS_H
#define SERVER_SCRIPTS_H

#include "service/service.h"

/*
 * Checks the prefix, and loads the directory if this server leads alone.  Blocks, so that
 * no client writes before the triggers are in place.
 */
t4_status server_scripts_start(struct service *service, const struct script_settings *set,
                               struct error *error);
/* Reads the directory's files as a start does, but loads nothing. */
t4_status server_scripts_check(const struct script_settings *set, struct error *error);
/* If this server leads, loads the directory in the background and logs the result.  Any thread. */
void server_scripts_reload(struct service *service, const struct script_settings *set);

#endif
