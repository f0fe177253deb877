/*
 * rest.h - serves the REST API below /t4/v1.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_REST_H
#define API_REST_REST_H

#include "base/error.h"
#include "base/settings/shown.h"
#include "base/slice.h"

struct rest;

struct rest_switchover {
    bool aborts;
    uint64_t patience_ns;
    const char *branch; /* the full name of the one that this server serves, or main */
    /* The rest is the outcome. */
    bool has_changed; /* false if there was nothing to do */
    bool is_denied;   /* that branch has not replaced main */
};

struct rest_backup {
    bool is_full;
    bool is_flushed; /* every awake database has just uploaded its writes */
    /* Gets a database's failure, or with the status OK a warning.  Any thread, one at a time. */
    void (*tell)(void *arg, const char *database, const struct error *what);
    void *arg;
    /* The rest is the outcome. */
    uint64_t number, time_ms, databases, unchanged, failed, objects, bytes;
};

/*
 * The work that routes share with commands, and that lives in higher layers.  The calls block, on
 * any thread.  They return BUSY if the same task is running, and UNKNOWN if it may have taken effect.
 */
struct rest_tasks {
    t4_status (*switch_over)(struct rest_tasks *t, struct rest_switchover *s,
                             struct error *error);
    /* Only for a fleet with --backup-store. */
    t4_status (*save_backup)(struct rest_tasks *t, struct rest_backup *b,
                             struct error *error);
    /* Passes the sources of these installed modules to fn, with those that they require. */
    t4_status (*read_library)(const struct t4_slice *names, size_t n,
                              void (*fn)(void *arg, struct t4_slice source), void *arg,
                              struct error *error);
};

/* Everything here must outlive the API. */
struct rest_options {
    struct http_server *http;
    struct fleet *fleet;
    struct settings_in_effect settings;
    struct rest_tasks *tasks;
};

struct rest *rest_start(const struct rest_options *o);
/* Call it after http_set_service(NULL), and before service_free().  Accepts NULL. */
void rest_free(struct rest *rest);

#endif
