/*
 * auto_tls.h - makes the certificate for etcd's --auto-tls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_AUTO_TLS_H
#define SERVER_AUTO_TLS_H

#include "server/options.h"

/* The folder is in the data directory.  It has the files of t4 cert, with this name. */
#define AUTO_TLS_FOLDER "auto-tls"
#define AUTO_TLS_NAME "server"

/* Issues a new certificate for the clients' addresses.  Does nothing without --auto-tls. */
t4_status auto_tls_issue(const struct run_options *o, struct error *error);

#endif
