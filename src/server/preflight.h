/*
 * preflight.h - the steps of a start that t4 run --check can take beside a running server.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_PREFLIGHT_H
#define SERVER_PREFLIGHT_H

#include "server/options.h"

/*
 * Loads the plugins, keys and certificates, and checks the stores' URLs.  Returns the error that
 * a start would have.  It connects to nothing, listens on no port and writes no file.
 */
t4_status preflight_run(const struct run_options *o, struct error *error);

#endif
