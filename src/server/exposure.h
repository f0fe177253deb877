/*
 * exposure.h - what the clients' addresses offer to other machines.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_EXPOSURE_H
#define SERVER_EXPOSURE_H

#include "doctor/doctor.h"
#include "server/options.h"

/* That of the least protected address. */
enum exposure exposure_of(const struct run_options *o);
/* True if the server has a CA for clients, and other machines cannot connect without it. */
bool requires_certificates(const struct run_options *o);
/* Warns about each address that gives full access to anyone who can reach it. */
void warn_of_exposure(const struct run_options *o, bool has_users);

#endif
