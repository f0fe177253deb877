/*
 * context_import.c - see context_import.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/context_import.h"

#include <errno.h>
#include <limits.h>
#include <unistd.h>

#include "base/encode.h"
#include "base/env/text.h"
#include "cli/endpoints.h"
#include "fleet/catalog/record.h"
#include "server/run.h"

/* The keys of the operator's Secret, beside "endpoints". */
static const char *const secret_keys[CONTEXT_FIELDS] = {
    [CONTEXT_CACERT] = "ca.crt", [CONTEXT_CERT] = "tls.crt", [CONTEXT_KEY] = "tls.key"};

/* --- adding ------------------------------------------------------------------------- */

t4_status
context_check_name(struct contexts *all, const char *name, struct error *error)
{
    if (!context_name_is_valid(name)) {
        error_set(error, T4_E_INVALID, "that is not a valid name for a context");
        return error_hint(error,
                          "use up to 64 letters, digits, dots, dashes and underscores");
    }
    if (*contexts_link(all, name) == NULL)
        return T4_OK;
    error_set(error, T4_E_EXISTS, "the context %s already exists", name);
    return error_hint(error,
                      "choose another name, or change it with t4 context add --update");
}

/* It keeps symbolic links, which Kubernetes redirects when it renews a Secret. */
static const char *
absolute_path(struct pool *pool, const char *path)
{
    char here[PATH_MAX];

    return path[0] == '/' || getcwd(here, sizeof here) == NULL
               ? path
               : pool_printf(pool, "%s/%s", here, path);
}

struct endpoint_list {
    struct pool *pool;
    struct client_queue *queue;
    const char *text;
    struct error *error;
};

static bool
add_valid_endpoint(void *arg, const char *endpoint)
{
    struct endpoint_list *list = arg;
    struct client *client = NULL;
    t4_status status;

    if (name_matches("unix:?* unixs:?*", endpoint)) {
        const char *path = strchr(endpoint, ':') + 1;

        path += name_matches("//*", path) ? 2 : 0;
        endpoint = pool_printf(list->pool, "%.*s%s", (int)(path - endpoint), endpoint,
                               absolute_path(list->pool, path));
    }
    list->text = pool_printf(list->pool, "%s,%s", list->text, endpoint);
    status = client_make(list->queue, endpoint, NULL, &client, list->error);
    client_free(client);
    return status == T4_OK;
}

t4_status
context_store(struct contexts *all, struct context *c, struct error *error)
{
    struct context **link = contexts_link(all, c->name);
    const struct context *old = *link;
    struct endpoint_list list = {.pool = all->pool, .text = "", .error = error};

    if (context_check(c, error) != T4_OK)
        return error_hint(error, "t4 help context add lists the flags");
    list.queue = client_queue_new();
    endpoints_each(c->value[CONTEXT_ENDPOINTS], NULL, add_valid_endpoint, &list, error);
    client_queue_free(list.queue);
    if (error->status != T4_OK)
        return error->status;
    c->value[CONTEXT_ENDPOINTS] = list.text + 1;
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++) {
        if (c->value[i] == NULL || !context_field_is_path(i))
            continue;
        /* Without the path: it may be the secret itself. */
        if (access(c->value[i], R_OK) != 0)
            return error_system(error, T4_E_INVALID, errno,
                                "cannot read the file for --%s", context_field_name[i]);
        if (name_matches("/dev/fd/* /dev/stdin /proc/self/*", c->value[i]))
            return error_set(error, T4_E_INVALID,
                             "--%s must name a file that stays, not a pipe",
                             context_field_name[i]);
        c->value[i] = absolute_path(all->pool, c->value[i]);
    }
    c->next = old != NULL ? old->next : NULL;
    *link = c;
    if (contexts_save(all, error) != T4_OK)
        return error->status;
    if (old != NULL)
        contexts_delete_files(all, old);
    return T4_OK;
}

/* --- a new database ----------------------------------------------------------------- */

static void
log_in_as_root(struct pool *pool, struct context *c, const char *password)
{
    if (password[0] == '\0')
        return;
    c->value[CONTEXT_USER] = "root";
    c->content[CONTEXT_PASSWORD_FILE] = slice_str(pool_printf(pool, "%s\n", password));
}

/* With c == NULL, it only checks. */
static int
add_new_context(const struct invocation *v, const char *name, struct context *c)
{
    struct error error = {0};
    struct contexts all;
    t4_status status = contexts_lock(v, &all, &error);

    if (status == T4_OK)
        status = context_check_name(&all, name, &error);
    if (status == T4_OK && c != NULL)
        status = context_store(&all, c, &error);
    contexts_unlock(&all);
    return status == T4_OK ? EXIT_OK : complain(v, &error, EXIT_FAILED);
}

int
context_check_new(const struct invocation *v, const char *name)
{
    return add_new_context(v, name, NULL);
}

static bool
add_tls_endpoint(void *arg, const char *endpoint)
{
    struct endpoint_list *list = arg;

    list->text = pool_printf(
        list->pool, "%s,%s%s", list->text,
        name_matches("*://* unix:* unixs:*", endpoint) ? "" : "https://", endpoint);
    return true;
}

/* It takes the way that is known to reach the fleet, but not the administrator's identity. */
int
context_add_database(const struct invocation *v, const char *name, const char *database,
                     const char *password)
{
    struct endpoint_list list = {.pool = v->pool, .text = ""};
    struct context c = {.name = name};

    endpoints_each(v->client.endpoints, NULL, add_tls_endpoint, &list,
                   &(struct error){0});
    c.value[CONTEXT_ENDPOINTS] =
        v->client.tls != NULL ? list.text + 1 : v->client.endpoints;
    c.value[CONTEXT_DATABASE] = database;
    c.value[CONTEXT_CACERT] = v->client.cacert;
    c.value[CONTEXT_SKIP_VERIFY] = v->client.skip_verify ? "true" : NULL;
    log_in_as_root(v->pool, &c, password);
    if (add_new_context(v, name, &c) != EXIT_OK)
        return EXIT_FAILED;
    fflush(stdout);
    fprintf(stderr,
            "Context %s added; select it with --context=%s or t4 context use %s\n", name,
            name, name);
    if (password[0] == '\0' || v->client.cert != NULL)
        fprintf(stderr,
                "  if it needs a login or a certificate, add that with t4 context add %s "
                "--update\n",
                name);
    return EXIT_OK;
}

/* --- files -------------------------------------------------------------------------- */

/* The endpoints of the best kind that it has.  A socket works only on the server's machine. */
static const char *
best_endpoints(struct pool *pool, const json_t *urls)
{
    static const char *const kinds[] = {"https:*", "http:*", "?*"};
    const char *list = "";

    for (size_t k = 0; k < sizeof kinds / sizeof *kinds && list[0] == '\0'; k++)
        for (size_t i = 0; i < json_array_size(urls) && strlen(list) < PATH_MAX; i++) {
            const char *url = json_string_value(json_array_get(urls, i));

            if (url != NULL && name_matches(kinds[k], url))
                list = pool_printf(pool, "%s,%s", list, url);
        }
    return list[0] != '\0' ? list + 1 : NULL;
}

static void
import_database(struct pool *pool, const json_t *o, struct context *out)
{
    out->value[CONTEXT_ENDPOINTS] = best_endpoints(pool, json_object_get(o, "endpoints"));
    out->value[CONTEXT_DATABASE] = pool_printf(pool, "%s", member_text(o, "name"));
    if (!member_bool(o, "no_auth") && json_object_get(o, "client_ca") == NULL)
        out->value[CONTEXT_USER] = "root";
    log_in_as_root(pool, out, member_text(o, "root_password"));
}

/* Moves a text into the pool.  NULL: it is empty. */
static char *
keep_secret(struct pool *pool, struct buffer *b)
{
    char *text = NULL;

    if (b->len > 0) {
        text = memcpy(pool_alloc(pool, b->len + 1), b->data, b->len);
        explicit_bzero(b->data, b->len);
    }
    buffer_free(b);
    return text;
}

static bool
import_secret(struct pool *pool, const json_t *data, struct context *out)
{
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++) {
        const char *key = i == CONTEXT_ENDPOINTS ? "endpoints" : secret_keys[i];
        struct buffer bytes = {0};
        bool is_valid =
            key == NULL || base64_decode(&bytes, slice_str(member_text(data, key)));
        char *text = keep_secret(pool, &bytes);

        if (!is_valid)
            return false;
        if (text != NULL && i == CONTEXT_ENDPOINTS)
            out->value[i] = strsep(&text, "\n");
        else if (text != NULL)
            out->content[i] = slice_str(text);
    }
    return out->content[CONTEXT_CERT].len > 0 || out->value[CONTEXT_ENDPOINTS] != NULL;
}

/* Joins the lines, which changes neither JSON nor a single line.  It may be a pipe. */
static t4_status
read_joined(struct pool *pool, const char *path, const char **out, struct error *error)
{
    struct text_reader r = {.in = strcmp(path, "-") == 0 ? stdin : fopen(path, "re"),
                            .name = strcmp(path, "-") == 0 ? "the standard input" : path,
                            .most = TEXT_FILE_MOST,
                            .most_in_all = TEXT_FILE_MOST};
    struct buffer text = {0};
    t4_status status = T4_OK;

    if (r.in == NULL)
        return error_system(error, T4_E_IO, errno, "cannot read %s", path);
    while (status == T4_OK)
        status = text_next(&r, &text, error);
    if (r.in != stdin)
        fclose(r.in);
    if (status == T4_E_NOTFOUND)
        status = text_check_json(buffer_slice(&text), r.name, error);
    *out = keep_secret(pool, &text);
    return status;
}

static t4_status
import_directory(struct pool *pool, const char *path, struct context *out,
                 struct error *error)
{
    for (enum context_field i = 0; i < CONTEXT_FIELDS; i++)
        if (secret_keys[i] != NULL)
            out->value[i] = pool_printf(pool, "%s/%s", path, secret_keys[i]);
    return read_joined(pool, pool_printf(pool, "%s/endpoints", path),
                       &out->value[CONTEXT_ENDPOINTS], error);
}

t4_status
context_import(struct pool *pool, const char *path, struct context *out,
               struct error *error)
{
    const char *text = NULL;
    bool is_known;
    json_t *o;

    if (directory_has(path, "."))
        return import_directory(pool, path, out, error);
    if (read_joined(pool, path, &text, error) != T4_OK)
        return error->status;
    o = json_loads(text != NULL ? text : "", 0, NULL);
    is_known = member_text(o, "name")[0] != '\0';
    if (is_known)
        import_database(pool, o, out);
    else
        is_known = import_secret(pool, json_object_get(o, "data"), out);
    json_decref(o);
    if (is_known)
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "--from did not get the JSON of a database or of its Secret");
    return error_hint(error, "give it the output of t4 database create --json, or of "
                             "kubectl get secret NAME -o json");
}
