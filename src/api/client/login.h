/*
 * login.h - the state of a client's login.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_CLIENT_LOGIN_H
#define API_CLIENT_LOGIN_H

#include "api/client/client.h"

/* A server whose authentication is off issues no token, even if we give it a password. */
bool client_has_token(const struct client *c);

#endif
