/*
 * routes.c - walks the table of routes, and finds the route of a request.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/encode.h"

static const struct {
    const char *title;
    const struct rest_route *routes;
} chapters[] = {
#define ROUTES(name, title) {title, rest_##name##_routes},
#include "api/rest/routes.tbl"
#undef ROUTES
};

bool
route_next(struct route_walk *w)
{
    if (w->route != NULL && (++w->route)->path != NULL)
        return true;
    if (w->chapter == sizeof chapters / sizeof *chapters)
        return false;
    w->title = chapters[w->chapter].title;
    w->route = chapters[w->chapter++].routes;
    return true;
}

static const struct rest_field pretty[] = {
    OPTIONAL("pretty", BOOL, "Indent the response."), {0}};
static const struct rest_field dry_run[] = {
    OPTIONAL("dry_run", BOOL, "Report what would happen, and change nothing."), {0}};
static const struct rest_field encoding[] = {
    OPTIONAL("encoding", TEXT, "The key in the path has this encoding.",
             .choices = "base64url"),
    {0}};
static const struct rest_field idempotency[] = {
    OPTIONAL("Idempotency-Key", TEXT, "A retry with this key gets the first response.",
             .min = 1, .max = IDEMPOTENCY_KEY_MAX),
    {0}};
static const struct rest_field durability[] = {
    OPTIONAL("T4-Durability", TEXT, "With `object`, wait for the object store.",
             .choices = "local|object"),
    {0}};
static const struct rest_field prefer[] = {
    OPTIONAL("Prefer", TEXT, "With `respond-async`, respond at once with an operation."),
    {0}};

struct route_inputs
route_inputs(const struct rest_route *r)
{
    return (struct route_inputs){
        .params = {INCLUDE(r->params),
                   INCLUDE(route_has_in_path(r, "key") ? encoding : NULL),
                   INCLUDE(r->dry_run ? dry_run : NULL), INCLUDE(pretty)},
        .headers = {INCLUDE(r->headers), INCLUDE(r->may_take_long ? prefer : NULL),
                    INCLUDE(r->idempotent ? idempotency : NULL),
                    INCLUDE(strcmp(r->method, "GET") != 0 ? durability : NULL)}};
}

unsigned
route_status(const struct rest_route *r)
{
    if (r->status != 0)
        return r->status;
    return r->response != NULL || r->media != NULL ? 200 : 204;
}

static struct t4_slice
parameter_name(const char *brace)
{
    return slice_of(brace + 1, strcspn(brace + 1, "*}"));
}

bool
route_has_in_path(const struct rest_route *r, const char *name)
{
    for (const char *p = r->path; (p = strchr(p, '{')) != NULL; p++)
        if (slice_equal(parameter_name(p), slice_str(name)))
            return true;
    return false;
}

/* ?force means true, but ?force=$UNSET must not. */
bool
route_takes_empty_flag(const struct rest_route *r, const struct rest_field *f)
{
    return f->type == REST_BOOL &&
           (strcmp(r->method, "GET") == 0 || strcmp(f->name, "dry_run") == 0);
}

const char *
route_template(struct rest_call *c, const struct rest_route *r)
{
    char *text = owned_add(c->memory, sizeof REST_ROOT + strlen(r->path));
    char *end = stpcpy(text, REST_ROOT);

    for (const char *p = r->path; *p != '\0'; p++)
        if (*p != '*')
            *end++ = *p;
    return text;
}

/* --- matching ----------------------------------------------------------------------- */

static void
set_decoded(json_t *params, struct t4_slice name, const char *text, size_t n)
{
    char name_text[FIELD_NAME_BYTES];
    struct buffer bytes = {0};

    buffer_append(&bytes, text, n);
    /* The HTTP layer has refused what is malformed. */
    bytes.len = percent_decode((char *)bytes.data, n, &(bool){false});
    snprintf(name_text, sizeof name_text, "%.*s", SLICE_ARGS(name));
    rest_set_bytes(params, name_text, buffer_slice(&bytes));
    buffer_free(&bytes);
}

/*
 * Returns how many literal characters match, or -1.  The path is still encoded, so %2F
 * and %3A never separate anything.  `params` may be NULL.
 */
static int
match(const char *pattern, const char *path, json_t *params)
{
    int literals = 0;

    while (*pattern != '\0') {
        if (*pattern == '{') {
            const char *after = strchr(pattern, '}') + 1;
            const char *stops = after[-2] == '*' ? "" : "/";
            size_t n = strcspn(path, stops), suffix = strcspn(after, stops);

            if (n <= suffix)
                return -1;
            if (params != NULL)
                set_decoded(params, parameter_name(pattern), path, n - suffix);
            path += n - suffix;
            pattern = after;
        } else if (*pattern++ == *path++) {
            literals++;
        } else {
            return -1;
        }
    }
    return *path == '\0' ? literals : -1;
}

static bool
refuse_method(struct rest_call *c, const char *pattern)
{
    struct buffer allowed = {0};

    EACH_ROUTE (w)
        if (strcmp(w.route->path, pattern) == 0)
            buffer_printf(&allowed, "%s%s%s", allowed.len > 0 ? ", " : "",
                          w.route->method,
                          strcmp(w.route->method, "GET") == 0 ? ", HEAD" : "");
    rest_header(c, "Allow", "%.*s", SLICE_ARGS(allowed));
    rest_fail(c, PROBLEM_METHOD, "this path supports %.*s", SLICE_ARGS(allowed));
    buffer_free(&allowed);
    return false;
}

static const char *
path_of(const struct http_request *r)
{
    const char *path = r->raw_path + strlen(REST_ROOT);

    return strcmp(path, "/") == 0 ? "" : path;
}

const struct rest_route *
route_of(const struct http_request *r, const char **pattern)
{
    const char *method = strcmp(r->method, "HEAD") == 0 ? "GET" : r->method;
    const char *path = path_of(r);
    const struct rest_route *route = NULL;
    int best = -1;

    *pattern = NULL;
    EACH_ROUTE (w) {
        int literals = match(w.route->path, path, NULL);

        if (literals > best) {
            best = literals;
            *pattern = w.route->path;
            route = NULL;
        }
        if (literals >= 0 && literals == best && strcmp(w.route->method, method) == 0)
            route = w.route;
    }
    return route;
}

bool
route_find(struct rest_call *c, json_t *params)
{
    const char *pattern;

    c->route = route_of(c->http, &pattern);
    if (pattern == NULL)
        return rest_fail(c, PROBLEM_NO_ROUTE,
                         "%.200s is not a path of this API; GET %s" REST_ROOT
                         " lists them",
                         c->http->raw_path, c->http->base);
    if (c->route == NULL)
        return refuse_method(c, pattern);
    match(c->route->path, path_of(c->http), params);
    return true;
}
