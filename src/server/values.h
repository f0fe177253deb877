/*
 * values.h - variables, and addresses.  (Numbers, sizes and so on: base/parse.h.)
 *
 * Pure functions; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_VALUES_H
#define SERVER_VALUES_H

#include <stddef.h>
#include <stdio.h>

#include "base/parse.h"

/* True if the word looks like a flag, and so cannot be the previous flag's value. */
bool word_is_flag(const char *word);
/* Looks up a variable in an environ-style array. Returns NULL if it is unset or empty. */
const char *environment_value(char *const *environment, const char *name);

#define ADDRESS_HOST_BYTES 256

/* Where to listen: a host and a port, or the path of a unix socket. */
struct address {
    char host[ADDRESS_HOST_BYTES]; /* IPv6 without brackets; or the path */
    char port[8];                  /* "" for a unix socket */
    bool is_unix;
    bool is_private;  /* loopback or unix socket: other machines do not reach it */
    bool is_wildcard; /* 0.0.0.0 or :: */
    int fd;           /* a socket already listening there, or -1 */
    bool http, https; /* the URL scheme, if one was given */
    bool http_only;   /* of etcd's --listen-client-http-urls */
};

/*
 * Parses an address, or a URL such as "http://host:port" or "unix://path". Returns NULL,
 * or a phrase to print after the text, such as "has no port".
 */
const char *address_parse(const char *text, struct address *out);
/* "host:port", "[v6]:port" or "unix:/path". */
void address_format(const struct address *a, char *out, size_t n);
#define ADDRESS_TEXT_BYTES (ADDRESS_HOST_BYTES + 16)

/* Is `name` among these patterns? Spaces separate them, and * matches anything. NULL: no. */
bool name_matches(const char *patterns, const char *name);

/* Continues the line at `column`, and indents further lines by `indent`.  Lines have 80 columns. */
void print_wrapped(FILE *out, const char *text, int column, int indent);

#endif
