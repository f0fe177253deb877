/*
 * settings.h - the command line of t4-bench as a struct.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_SETTINGS_H
#define LOAD_SETTINGS_H

#include <stdbool.h>
#include <stdint.h>

#include "api/client/client.h"

enum mode {
    MODE_FILL,
    MODE_SEQ_PUT,
    MODE_PAR_PUT,
    MODE_SEQ_GET,
    MODE_PAR_GET,
    MODE_MIXED,
    MODE_TXN_CAS,
    MODE_CALL,
    MODE_RANGE,
    MODE_WATCH,
    MODE_KEEPALIVE,
    MODES
};

enum values { VALUES_SAME, VALUES_QUARTER, VALUES_RANDOM, VALUE_KINDS };

struct settings {
    enum mode mode;
    const char *endpoint;
    struct tls_client_options tls;
    struct client_options client;    /* for every connection */
    uint64_t connections, in_flight; /* in_flight: on each connection */
    uint64_t operations;             /* 0: until `seconds` are over */
    uint64_t seconds;
    uint64_t rate; /* operations per second over all connections; 0: unlimited */
    uint64_t key_size, value_size, keys, range_keys;
    const char *prefix;  /* of every key */
    uint64_t namespaces; /* 0: keys are plain numbers */
    uint64_t batch;      /* puts per transaction of a fill; 0: no transactions */
    enum values values;
    uint64_t watchers, watch_connections;
    uint64_t leases;
    uint64_t server_pid; /* 0: not given */
    uint64_t settle;     /* seconds, see server_settle(); 0: do not wait */
    const char *metrics; /* URL; NULL: not given */
    bool json, stepwise, misses;
};

const char *mode_name(enum mode mode);
/* Parses and checks the command line. Exits on --help or an error. */
void settings_read(struct settings *s, int argc, char **argv);

#endif
