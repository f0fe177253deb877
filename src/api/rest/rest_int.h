/*
 * rest_int.h - shared by the files of the frame.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_REST_REST_INT_H
#define API_REST_REST_INT_H

#include "api/http/request.h"
#include "api/rest/rest.h"
#include "api/rest/route.h"
#include "api/rest/schema_int.h"
#include "base/env/thread.h"

/* Of the HTTP layer's 16 workers.  A slow store must leave some for keys and leases. */
#define TRAVELLING_MAX 8u
#define DOWNLOADS_MAX 6u

#define MEDIA_JSON "application/json"
#define MEDIA_PROBLEM "application/problem+json"
#define MEDIA_BYTES "application/octet-stream"
#define MEDIA_EVENTS "text/event-stream"

struct rest {
    struct rest_options options;
    struct workers *watch_thread;
    struct rest_operations *operations;
    struct mutex lock;
    /* [lock] The tenant of each call that keeps a worker for long, or NULL. */
    const struct usage_account *downloads[DOWNLOADS_MAX];
};

/* Whose share a call uses: its database's with all branches, or the server's own. */
const struct usage_account *rest_tenant(const struct rest_call *c);

/* --- routes.c ----------------------------------------------------------------------- */

struct route_walk {
    size_t chapter;
    const char *title;
    const struct rest_route *route;
};
bool route_next(struct route_walk *w);
#define EACH_ROUTE(w) for (struct route_walk w = {0}; route_next(&w);)

/* A route's own parameters and headers, together with the common ones. */
struct route_inputs {
    struct rest_field params[5], headers[5];
};
struct route_inputs route_inputs(const struct rest_route *r);
unsigned route_status(const struct rest_route *r);
bool route_has_in_path(const struct rest_route *r, const char *name);
bool route_takes_empty_flag(const struct rest_route *r, const struct rest_field *f);
/* The full path as OpenAPI writes it. */
const char *route_template(struct rest_call *c, const struct rest_route *r);
/* Returns NULL if no route fits.  *pattern is NULL if none has the path. */
const struct rest_route *route_of(const struct http_request *r, const char **pattern);
/* Sets c->route, and adds the decoded parameters of the path to `params`. */
bool route_find(struct rest_call *c, json_t *params);

/* arguments.c: fills c->in from `params` and the rest of the request. */
bool arguments_read(struct rest_call *c, json_t *params);

/* operations.c.  Stop the node before freeing them, which ends those that still run. */
struct rest_operations *operations_new(void);
void operations_free(struct rest_operations *all);
bool operation_is_wanted(const struct rest_call *c);
void operation_start(struct rest_call *c); /* instead of the route's handler */
extern const struct rest_field operation_fields[];

/* openapi.c */
json_t *openapi_document(struct rest_call *c);

/* --- problems.c --------------------------------------------------------------------- */

struct problem_type {
    const char *name;
    unsigned status;
    bool retryable;
    const char *title, *advice;
};
extern const struct problem_type problem_types[PROBLEM_COUNT];
/* Sets type, title, status and retryable. */
void problem_describe(json_t *o, enum rest_problem problem);

/* After rest_fail_service(): adds the limit that caused the error. */
void rest_name_limit(struct rest_call *c, const struct usage_refusal *refusal);

#endif
