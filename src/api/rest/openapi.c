/*
 * openapi.c - builds the OpenAPI 3.1 document from the table of routes.
 *
 * The members x-t4-* carry what the manual and the tests need beyond the standard.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>

#include "api/rest/rest_int.h"

#define URL_BYTES (15 << 10) /* about what the HTTP layer accepts */

/* A request accepts more forms than a response has, so their schemas differ. */
struct side {
    json_t *components;
    bool is_request;
};

static const struct {
    const char *name, *json_type, *pattern;
    bool takes_both; /* a request may send an integer or a string */
} types[] = {
    [REST_BOOL] = {"boolean", .json_type = "boolean"},
    [REST_INT] = {"integer", .json_type = "integer"},
    [REST_INT64] = {"int64", "string", "^-?[0-9]+$", .takes_both = true},
    [REST_ID] = {"id", "string", .pattern = "^[0-9a-fA-F]{1,16}$"},
    [REST_TIME] = {"time", "integer", .takes_both = true},
    [REST_MOMENT] = {"moment", "string", .takes_both = true},
    [REST_TEXT] = {"text", .json_type = "string"},
    [REST_BYTES] = {"bytes", .json_type = "string"},
    [REST_OBJECT] = {"object", .json_type = "object"},
    [REST_ANY] = {"any", .json_type = NULL},
};

/* --- schemas ------------------------------------------------------------------------ */

static void describe_object(struct side side, json_t *schema,
                            const struct rest_field *fields);

static void
refer_to(struct side side, json_t *schema, const char *title,
         const struct rest_field *fields)
{
    json_t *all = rest_object(side.components, "schemas");
    json_t *owners = rest_object(side.components, "owners"); /* removed at the end */
    char name[FIELD_NAME_BYTES];

    snprintf(name, sizeof name, "%s%s", title, side.is_request ? "Input" : "");
    if (!rest_has(all, name)) {
        rest_set_int(owners, name, (intptr_t)fields);
        describe_object(side, rest_object(all, name), fields);
    }
    ASSERT(rest_int(owners, name) == (intptr_t)fields); /* a title names one list */
    rest_set_format(schema, "$ref", "#/components/schemas/%s", name);
}

static void
describe_limits(json_t *schema, const struct rest_field *f)
{
    bool is_string = f->type == REST_TEXT || f->type == REST_BYTES;

    if (f->min != 0 || f->type == REST_INT || types[f->type].takes_both)
        rest_set_int(schema, is_string ? "minLength" : "minimum", f->min);
    if (f->max != 0)
        rest_set_int(schema, is_string ? "maxLength" : "maximum", f->max);
    if (f->preset != NULL) {
        json_t *value = is_string ? NULL : json_loads(f->preset, JSON_DECODE_ANY, NULL);

        rest_set(schema, "default", value != NULL ? value : json_string(f->preset));
    }
}

static void
describe_field(struct side side, json_t *schema, const struct rest_field *f,
               bool as_base64)
{
    if (f->list || f->map) {
        rest_set_text(schema, "type", f->list ? "array" : "object");
        schema = rest_object(schema, f->list ? "items" : "additionalProperties");
    }
    if (f->type == REST_OBJECT) {
        if (f->title != NULL)
            refer_to(side, schema, f->title, f->of);
        else
            describe_object(side, schema, f->of);
        return;
    }
    if (side.is_request && types[f->type].takes_both)
        rest_set(schema, "type", json_pack("[ss]", "integer", "string"));
    else
        rest_set_text(schema, "type", types[f->type].json_type);
    rest_set_text(schema, "x-t4-type", types[f->type].name);
    rest_set_text(schema, "pattern", types[f->type].pattern);
    for (const char *p = f->choices; p != NULL && *p != '\0'; p += *p == '|') {
        size_t n = strcspn(p, "|");

        rest_add_bytes(schema, "enum", slice_of(p, n));
        p += n;
    }
    if (as_base64)
        rest_set_text(schema, "contentEncoding", "base64");
    else if (side.is_request)
        describe_limits(schema, f);
}

static void
set_description(json_t *o, const struct rest_field *f, bool as_base64)
{
    if (as_base64)
        rest_set_format(o, "description", "Replaces `%s` if it is not UTF-8.", f->name);
    else
        rest_set_text(o, "description", f->doc);
}

static void
add_property(struct side side, json_t *schema, const struct rest_field *f, bool as_base64)
{
    char room[FIELD_NAME_BYTES];
    json_t *property = rest_object(rest_object(schema, "properties"),
                                   as_base64 ? field_base64_name(f, room) : f->name);

    set_description(property, f, as_base64);
    describe_field(side, property, f, as_base64);
}

static void
describe_object(struct side side, json_t *schema, const struct rest_field *fields)
{
    char room[FIELD_NAME_BYTES];

    rest_set_text(schema, "type", "object");
    if (side.is_request)
        rest_set_bool(schema, "additionalProperties", false);
    EACH_FIELD (w, fields) {
        const struct rest_field *f = w.field;

        add_property(side, schema, f, false);
        if (f->type == REST_BYTES)
            add_property(side, schema, f, true);
        if (f->required && f->type == REST_BYTES)
            rest_append(schema, "allOf",
                        json_pack("{s[{s[s]}{s[s]}]}", "anyOf", "required", f->name,
                                  "required", field_base64_name(f, room)));
        else if (f->required)
            rest_add_bytes(schema, "required", slice_str(f->name));
    }
}

/* --- operations --------------------------------------------------------------------- */

static json_t *
add_content(json_t *o, const char *media)
{
    return rest_object(rest_object(rest_object(o, "content"), media), "schema");
}

static json_t *
add_parameter(struct side side, json_t *operation, const char *place,
              const struct rest_field *f, bool as_base64)
{
    json_t *p = rest_add(operation, "parameters");
    char room[FIELD_NAME_BYTES];

    rest_set_text(p, "name", as_base64 ? field_base64_name(f, room) : f->name);
    rest_set_text(p, "in", place);
    set_description(p, f, as_base64);
    if (strcmp(place, "path") == 0 || (f->required && f->type != REST_BYTES))
        rest_set_bool(p, "required", true);
    describe_field(side, rest_object(p, "schema"), f, as_base64);
    if (f->max > URL_BYTES) /* do not promise a length that cannot be sent */
        json_object_del(rest_object(p, "schema"), "maxLength");
    return p;
}

static void
describe_request(struct side side, json_t *operation, const struct rest_route *r)
{
    struct route_inputs inputs = route_inputs(r);
    json_t *body;

    EACH_FIELD (w, inputs.params) {
        bool in_path = route_has_in_path(r, w.field->name);
        json_t *p =
            add_parameter(side, operation, in_path ? "path" : "query", w.field, false);

        if (route_takes_empty_flag(r, w.field))
            rest_set_bool(p, "allowEmptyValue", true);
        if (!in_path && w.field->type == REST_BYTES)
            add_parameter(side, operation, "query", w.field, true);
    }
    EACH_FIELD (w, inputs.headers)
        add_parameter(side, operation, "header", w.field, false);
    if (r->takes_document) {
        body = rest_object(operation, "requestBody");
        rest_set_bool(body, "required", true);
        rest_set_text(add_content(body, MEDIA_JSON), "type", "object");
        rest_set_text(add_content(body, "application/yaml"), "type", "object");
    }
    if (r->body == NULL)
        return;
    body = rest_object(operation, "requestBody");
    describe_object(side, add_content(body, MEDIA_JSON), r->body);
    if (r->raw_body != NULL) {
        json_t *raw = add_content(body, MEDIA_BYTES);

        rest_set_format(raw, "description",
                        "A body of any type but JSON is the `%s` itself.", r->raw_body);
        rest_set_text(raw, "type", "string");
        rest_set_text(raw, "format", "binary");
        return;
    }
    EACH_FIELD (w, r->body)
        if (w.field->required || r->needs_body)
            rest_set_bool(body, "required", true);
}

static void
add_response(struct side side, json_t *responses, const struct rest_route *r,
             unsigned status)
{
    bool is_stream = r->media != NULL && strcmp(r->media, MEDIA_EVENTS) == 0;
    json_t *response;
    char code[16];

    snprintf(code, sizeof code, "%u", status);
    response = rest_object(responses, code);
    rest_set_text(response, "description", status == 304 ? "Not modified." : "Success.");
    if (status == 204 || status == 304)
        return;
    if (r->response != NULL && !is_stream)
        describe_object(side, add_content(response, MEDIA_JSON), r->response);
    if (r->media != NULL) {
        json_t *schema = add_content(response, r->media);

        if (is_stream) /* OpenAPI 3.1 cannot describe the data of an event */
            describe_object(side, rest_object(schema, "x-t4-event"), r->response);
    }
}

static void
describe_operation(json_t *components, json_t *operation, const struct route_walk *w)
{
    static const char *const access[] = {[REST_ADMIN] = "root",
                                         [REST_RIGHTS] = "permission",
                                         [REST_USER] = "user",
                                         [REST_PUBLIC] = "public"};
    struct side request = {components, true}, response = {components, false};
    const struct rest_route *r = w->route;
    json_t *responses;

    rest_set_text(operation, "operationId", r->id);
    rest_add_bytes(operation, "tags", slice_str(w->title));
    rest_set_text(operation, "summary", r->summary);
    rest_set_text(operation, "description", r->doc);
    rest_set_text(operation, "x-t4-access", access[r->access]);
    if (r->scope == REST_SERVER_ONLY)
        rest_set_bool(operation, "x-t4-server-only", true);
    for (uint32_t role = 1; role <= ROLE_LAST; role <<= 1)
        if (r->roles & role)
            rest_add_bytes(operation, "x-t4-roles",
                           slice_str(predefined_role_name(role)));
    if (r->access == REST_PUBLIC)
        rest_set(operation, "security", json_array());
    describe_request(request, operation, r);
    responses = rest_object(operation, "responses");
    add_response(response, responses, r, route_status(r));
    if (r->may_take_long)
        add_response(response, responses,
                     &(struct rest_route){.response = operation_fields}, 202);
    if (r->other_status != 0)
        add_response(response, responses, r, r->other_status);
    rest_set_text(rest_object(responses, "414"), "$ref",
                  "#/components/responses/TooLong");
    rest_set_text(rest_object(responses, "431"), "$ref",
                  "#/components/responses/TooLong");
    rest_set_text(rest_object(responses, "4XX"), "$ref",
                  "#/components/responses/Problem");
    rest_set_text(rest_object(responses, "5XX"), "$ref",
                  "#/components/responses/Problem");
}

static void
add_security(json_t *document, const char *scheme)
{
    json_t *all = rest_object(rest_object(document, "components"), "securitySchemes");

    rest_set(all, scheme, json_pack("{ssss}", "type", "http", "scheme", scheme));
    rest_set(rest_add(document, "security"), scheme, json_array());
}

json_t *
openapi_document(struct rest_call *c)
{
    json_t *document = json_pack("{sss{ssss}}", "openapi", "3.1.0", "info", "title", "t4",
                                 "version", T4_VERSION);
    json_t *paths = rest_object(document, "paths");
    json_t *components = rest_object(document, "components");
    json_t *problem = rest_object(rest_object(components, "responses"), "Problem");

    /* The HTTP library sends this response itself. */
    rest_set_text(rest_object(rest_object(components, "responses"), "TooLong"),
                  "description",
                  "The URL and the headers exceed about 15 KiB. The body is not JSON.");
    if (rest_base(c)[0] != '\0')
        rest_set_text(rest_add(document, "servers"), "url", rest_base(c));
    add_security(document, "bearer");
    add_security(document, "basic");
    rest_set_text(problem, "description", "Problem details (RFC 9457).");
    refer_to((struct side){components, false}, add_content(problem, MEDIA_PROBLEM),
             "Problem", rest_problem_fields);
    EACH_ROUTE (w) {
        json_t *path = rest_object(paths, route_template(c, w.route));
        char method[16] = "";

        for (size_t i = 0; w.route->method[i] != '\0'; i++)
            method[i] = (char)tolower(w.route->method[i]);
        CHECK(!rest_has(path, method));
        describe_operation(components, rest_object(path, method), &w);
    }
    json_object_del(components, "owners");
    return document;
}
