/*
 * fields.c - a request's path, parameters and headers.
 *
 * They are copied, because a request may outlive its connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>
#include <strings.h>

#include "api/http/http_int.h"
#include "base/encode.h"

#define BASE "/db/"

struct copier {
    struct http_field *field; /* the next one */
    char *text;               /* free space */
    bool malformed;
};

static struct t4_slice
copy(struct copier *c, const char *text, size_t n)
{
    char *start = memcpy(c->text, text, n);

    start[n] = '\0';
    c->text += n + 1;
    return slice_of(start, n);
}

static struct t4_slice
decode(struct copier *c, const char *text, size_t n, bool plus_is_space)
{
    char *start = c->text;

    for (size_t i = 0; i < n; i++)
        start[i] = plus_is_space && text[i] == '+' ? ' ' : text[i];
    n = percent_decode(start, n, &c->malformed);
    start[n] = '\0';
    c->text += n + 1;
    return slice_of(start, n);
}

static void
copy_parameters(struct copier *c, const char *query)
{
    for (size_t n; *(query += strspn(query, "&")) != '\0'; query += n) {
        size_t name = strcspn(query, "=&"), value = name + (query[name] == '=');

        n = strcspn(query, "&");
        c->field->name = decode(c, query, name, true);
        c->field->value = decode(c, query + value, n - value, true);
        c->field->is_bare = value == name;
        c->field++;
    }
}

bool
next_header(struct t4_slice *list, const char **name, const char **value)
{
    size_t n;

    if (list->len == 0)
        return false;
    *name = (const char *)list->data;
    *value = *name + strlen(*name) + 1;
    n = (size_t)(*value - *name) + strlen(*value) + 1;
    *list = slice_of(list->data + n, list->len - n);
    return true;
}

void
append_header(struct buffer *list, const char *name, const char *value)
{
    buffer_append(list, name, strlen(name) + 1);
    buffer_append(list, value, strlen(value) + 1);
}

static void
copy_header(struct copier *c, const char *name, const char *value)
{
    char *letter = c->text;
    size_t n = strlen(value);

    *c->field = (struct http_field){.name = copy(c, name, strlen(name))};
    for (; *letter != '\0'; letter++)
        *letter = (char)tolower((uint8_t)*letter);
    while (n > 0 && isblank((uint8_t)value[n - 1]))
        n--;
    c->field->value = copy(c, value, n);
    c->field++;
}

/* Takes /db/NAME off the path.  A slash in NAME is percent-encoded. */
static void
split_base(struct copier *c, struct exchange *x)
{
    struct http_request *r = &x->request;
    size_t skip = strlen(BASE), n;

    r->base = "";
    if (strncmp(r->raw_path, BASE, skip) != 0)
        return;
    n = strcspn(r->raw_path + skip, "/");
    r->base = (const char *)copy(c, r->raw_path, skip + n).data;
    x->path_selector = decode(c, r->raw_path + skip, n, false);
    r->raw_path += skip + n;
}

bool
exchange_parse(struct exchange *x, const char *method, struct t4_slice headers)
{
    struct http_request *r = &x->request;
    size_t bytes = strlen(method) + 2 * strlen(x->target) + 4 + headers.len, n_fields;
    char *query = strchrnul(x->target, '?');
    const char *token, *name, *value;
    struct copier c;

    if (*query != '\0')
        *query++ = '\0';
    for (struct t4_slice rest = headers; next_header(&rest, &name, &value);)
        r->n_headers++;
    n_fields = r->n_headers + 1;
    for (const char *p = query; *p != '\0'; p++)
        n_fields += *p == '&';
    x->fields = mem_alloc(n_fields * (sizeof *x->fields + 2) + bytes);
    c = (struct copier){.field = x->fields, .text = (char *)(x->fields + n_fields)};
    r->method = (const char *)copy(&c, method, strlen(method)).data;
    r->raw_path = x->target;
    r->raw_query = query;
    split_base(&c, x);
    r->path = decode(&c, r->raw_path, strlen(r->raw_path), false);
    r->headers = c.field;
    while (next_header(&headers, &name, &value))
        copy_header(&c, name, value);
    r->parameters = c.field;
    copy_parameters(&c, query);
    r->n_parameters = (size_t)(c.field - r->parameters);
    token = http_header(r, "authorization");
    if (token != NULL)
        r->caller.token = slice_str(token);
    return !c.malformed;
}

const char *
http_header(const struct http_request *r, const char *name)
{
    for (size_t i = 0; i < r->n_headers; i++)
        if (strcasecmp((const char *)r->headers[i].name.data, name) == 0)
            return (const char *)r->headers[i].value.data;
    return NULL;
}

struct t4_slice
http_parameter(const struct http_request *r, const char *name)
{
    for (size_t i = 0; i < r->n_parameters; i++)
        if (slice_equal(r->parameters[i].name, slice_str(name)))
            return r->parameters[i].value;
    return slice_of(NULL, 0);
}
