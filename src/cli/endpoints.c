/*
 * endpoints.c - tries the endpoints in turn.  See endpoints.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/endpoints.h"

#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/client_command.h"
#include "cli/context.h"
#include "cli/named_branch.h"
#include "cli/words.h"
#include "node/node.h"
#include "plugin/backends/built_in_store.h"
#include "server/fleet_start.h"

t4_status
endpoints_each(const char *list, char *const *environment,
               bool (*each)(void *arg, const char *endpoint), void *arg,
               struct error *error)
{
    char one[512];

    if (list == NULL)
        list = environment_value(environment, "T4_ENDPOINTS");
    if (list == NULL)
        list = environment_value(environment, "ETCDCTL_ENDPOINTS");
    if (list == NULL)
        list = CLIENT_DEFAULT_ENDPOINT;
    for (const char *end; *list != '\0'; list = end + (*end == ',')) {
        end = strchrnul(list, ',');
        if (end == list || (size_t)(end - list) >= sizeof one)
            break;
        memcpy(one, list, (size_t)(end - list));
        one[end - list] = '\0';
        if (!each(arg, value_trim(one)) || *end == '\0')
            return T4_OK;
    }
    error_set(error, T4_E_INVALID,
              "the list of endpoints has an empty or overlong entry");
    return error_hint(error, "--endpoints (T4_ENDPOINTS) takes host:port,host:port");
}

bool
endpoints_are_named(char *const *environment)
{
    return environment_value(environment, "T4_ENDPOINTS") != NULL ||
           environment_value(environment, "ETCDCTL_ENDPOINTS") != NULL;
}

/* --- a client --------------------------------------------------------------------------- */

struct connecting {
    const struct invocation *v;
    struct client_queue *queue;
    struct client *client;
    struct error *error;
    struct error failure; /* the most telling reason so far */
    t4_status status;
    int n;
    bool connected;
};

static bool
count(void *arg, const char *)
{
    struct connecting *c = arg;

    c->n++;
    return true;
}

/* With a single endpoint and no --dial-timeout, the first call does the connecting. */
static bool
try_endpoint(void *arg, const char *endpoint)
{
    struct connecting *c = arg;
    struct client_options options = client_options_of(c->v);
    struct error error = {0};

    client_free(c->client);
    c->status = client_make(c->queue, endpoint, &options, &c->client, c->error);
    if (c->status != T4_OK)
        return false;
    c->connected = (c->n == 1 && !flag_given(c->v, "dial-timeout")) ||
                   client_connect(c->client, (uint64_t)c->v->client.dial_timeout_ns,
                                  &error) == T4_OK;
    if (c->failure.status != T4_E_DENIED)
        c->failure = error;
    return !c->connected;
}

/*
 * Where a server's variables are set, the default endpoint is usually that server. If it is
 * not, the user may expect the command to work on what the variables name.
 */
static void
warn_of_other_database(const struct invocation *v, struct client *client)
{
    const char *store = environment_value(v->environment, "T4_OBJECT_STORE");
    const char *dir = environment_value(v->environment, "T4_DATA_DIR");
    T4__V1__DescribeResponse *about = NULL;
    struct node_directory_view directory;
    struct error ignored = {0};
    bool is_same;

    if ((store == NULL && dir == NULL) || flag_given(v, "endpoints") ||
        endpoints_are_named(v->environment) ||
        client_describe(client, (uint64_t)v->client.command_timeout_ns, &about,
                        &ignored) != 0)
        return;
    if (store != NULL) {
        size_t n = strcspn(store, "?");

        while (n > 0 && store[n - 1] == '/')
            n--;
        /* Main does not tell ordinary users its store. */
        is_same =
            (about->object_store[0] == '\0' && about->database[0] == '\0' &&
             strcmp(about->branch, "main") == 0) ||
            memmem(about->object_store, strlen(about->object_store), store, n) != NULL;
    } else { /* only the server's user may look */
        t4_status found = node_directory_look(env_posix(), dir, &directory, &ignored);

        is_same = found != T4_OK ? found != T4_E_NOTFOUND
                                 : about->header == NULL ||
                                       about->header->cluster_id == directory.cluster_id;
    }
    if (!is_same)
        command_warn(v,
                     "%s has no effect: this command asks the server at %s, which has "
                     "another database",
                     store != NULL ? "T4_OBJECT_STORE" : "T4_DATA_DIR",
                     client_endpoint(client));
    client_free_answer(about);
}

t4_status
endpoints_connect(const struct invocation *v, struct client_queue *queue,
                  struct client **out, struct error *error)
{
    const char *list = v->client.endpoints;
    struct connecting c = {.v = v, .queue = queue, .error = error};
    t4_status status = endpoints_each(list, v->environment, count, &c, error);

    if (status != T4_OK)
        return status;
    endpoints_each(list, v->environment, try_endpoint, &c, error);
    if (c.status == T4_OK && !c.connected &&
        (flag_given(v, "dial-timeout") || c.failure.status == T4_E_DENIED)) {
        *error = c.failure;
        c.status = error->status;
    }
    if (c.status == T4_OK)
        c.status = named_branch_check_server(v, c.client, error);
    if (c.status == T4_OK) {
        warn_of_other_database(v, c.client);
    } else {
        client_free(c.client);
        c.client = NULL;
    }
    *out = c.client; /* if it is not connected, its first call reports why */
    return c.status;
}

struct rotation {
    const char *current;
    char next[512]; /* the first endpoint, until we have passed the current one */
    bool passed;
};

static bool
find_next(void *arg, const char *endpoint)
{
    struct rotation *r = arg;
    bool is_current = strcmp(endpoint, r->current) == 0, found = r->passed && !is_current;

    if (found || r->next[0] == '\0')
        snprintf(r->next, sizeof r->next, "%s", endpoint);
    r->passed |= is_current;
    return !found;
}

t4_status
endpoints_connect_next(const struct invocation *v, struct client_queue *queue,
                       struct client **client, struct error *error)
{
    struct rotation r = {.current = client_endpoint(*client)};
    struct client_options options = client_options_of(v);
    t4_status status =
        endpoints_each(v->client.endpoints, v->environment, find_next, &r, error);

    if (status == T4_OK && strcmp(r.next, r.current) != 0) {
        client_free(*client);
        status = client_make(queue, r.next, &options, client, error);
    }
    if (status == T4_OK)
        status = client_connect(*client, (uint64_t)v->client.dial_timeout_ns, error);
    return status == T4_OK ? named_branch_check_server(v, *client, error) : status;
}

/* --- a page ----------------------------------------------------------------------------- */

struct getting {
    struct client_queue *queue;
    const struct client_options *options;
    const char *path;
    struct buffer *body;
    struct error *error;
    t4_status status;
};

/* Pages also accept a URL with a path, and the ":port" of --metrics-addr. */
static void
page_endpoint(const char *given, char *out, size_t size)
{
    const char *scheme_end = strstr(given, "://");
    const char *host = scheme_end != NULL ? scheme_end + 3 : given;
    bool is_unix = strncmp(given, "unix:", 5) == 0 || strncmp(given, "unixs:", 6) == 0;

    snprintf(out, size, "%.*s%s%.*s", (int)(host - given), given,
             host[0] == ':' ? "127.0.0.1" : "", (int)strcspn(host, is_unix ? "" : "/"),
             host);
}

static bool
try_page(void *arg, const char *endpoint)
{
    struct getting *g = arg;
    struct client *client;
    char bare[600];

    *g->error = (struct error){0};
    page_endpoint(endpoint, bare, sizeof bare);
    g->status = client_make(g->queue, bare, g->options, &client, g->error);
    if (g->status == T4_OK)
        g->status = client_get_page(client, g->path, g->body, g->error);
    client_free(client);
    return g->status != T4_OK;
}

t4_status
endpoints_get(const char *list, char *const *environment,
              const struct client_options *options, const char *path, struct buffer *body,
              struct error *error)
{
    struct getting g = {client_queue_new(), options, path, body, error, T4_OK};
    t4_status status = endpoints_each(list, environment, try_page, &g, error);

    client_queue_free(g.queue);
    return status == T4_OK ? g.status : status;
}

bool
status_page_field(const struct buffer *page, const char *name, char *out, size_t n)
{
    json_t *json = json_loadb((const char *)page->data, page->len, 0, NULL);
    const char *text = json_string_value(json_object_get(json, name));
    bool found = text != NULL;

    snprintf(out, n, "%s", found ? text : "");
    json_decref(json);
    return found;
}

/* --- the store that nobody has named ------------------------------------------------ */

struct running_server {
    char store[1100], cluster[24], database[64];
    char data_dir[1100]; /* if the store is built in; or "" */
};

static t4_status
ask_for_store(char *const *environment, struct running_server *out, struct error *error)
{
    struct buffer page = {0};
    struct client_options options = {.database =
                                         environment_value(environment, "T4_DATABASE")};
    t4_status status =
        endpoints_get(NULL, environment, &options, "/status", &page, error);

    if (status == T4_OK &&
        !status_page_field(&page, "object_store", out->store, sizeof out->store))
        status = error_set(error, T4_E_INVALID, "it is still starting");
    if (status == T4_OK) {
        status_page_field(&page, "cluster_id", out->cluster, sizeof out->cluster);
        status_page_field(&page, "database", out->database, sizeof out->database);
    }
    if (status == T4_OK && name_matches("file://*/store", out->store) &&
        strchr(out->store, '%') == NULL)
        snprintf(out->data_dir, sizeof out->data_dir, "%.*s",
                 (int)(strlen(out->store) - strlen("file:///store")),
                 out->store + strlen("file://"));
    buffer_free(&page);
    return status;
}

/* A server on another machine may have the same path as an unrelated database here. */
static bool
is_elsewhere(const struct running_server *s)
{
    struct node_directory_view directory;

    return s->data_dir[0] != '\0' &&
           node_directory_look(env_posix(), s->data_dir, &directory,
                               &(struct error){0}) == T4_OK &&
           directory.memory.built_in &&
           directory.cluster_id != strtoull(s->cluster, NULL, 16);
}

static t4_status
find_in_directory(const char *data_dir, struct buffer *url, struct error *error)
{
    struct node_directory_view directory;
    t4_status status = built_in_store_find(data_dir, url, error);

    if (status == T4_E_NOTFOUND &&
        node_directory_look(env_posix(), data_dir, &directory, &(struct error){0}) ==
            T4_OK &&
        !directory.memory.built_in && directory.memory.url[0] != '\0')
        error_hint(error,
                   "that directory's server uses another store: pass --object-store=%s",
                   directory.memory.url);
    return status;
}

t4_status
endpoints_find_store(const struct invocation *v, const struct run_options *o,
                     bool only_reads, struct buffer *url, struct error *error)
{
    const char *data_dir = o->set.place.data_dir;
    const char *database = environment_value(v->environment, "T4_DATABASE");
    struct running_server running = {0};
    struct error why = {0};

    if (o->data_dir_given)
        return find_in_directory(data_dir, url, error);
    if (context_refuse_guess(v, error) != T4_OK)
        return error->status;
    if (database != NULL && strcmp(database, FLEET_CATALOG) != 0) {
        error_set(error, T4_E_NOTFOUND,
                  "T4_DATABASE selects %s, but this command needs the URL of its store",
                  database);
        return error_hint(error, "pass the URL from t4 database show as --object-store");
    }
    if (ask_for_store(v->environment, &running, &why) != T4_OK) {
        t4_status status = find_in_directory(data_dir, url, error);

        if (status == T4_OK &&
            (why.status != T4_E_UNAVAILABLE || endpoints_are_named(v->environment)))
            command_warn(
                v, "using %s, because the server did not say which store it has: %s",
                data_dir, why.message);
        return status;
    }
    if (is_elsewhere(&running)) {
        error_set(error, T4_E_NOTFOUND, "the server's store is on another machine");
        return error_hint(
            error, "run the command there, or name a local store with --data-dir=DIR");
    }
    if (database == NULL && running.database[0] != '\0')
        command_warn(v, "the server's store is only the catalog of a fleet; for the "
                        "databases, use each URL that t4 database list --urls prints");
    if (only_reads || strcmp(running.data_dir, data_dir) == 0) {
        buffer_append(url, running.store, strlen(running.store) + 1);
        return T4_OK;
    }
    error_set(error, T4_E_NOTFOUND,
              "no store is named, and the running server does not use %s", data_dir);
    return error_hint(error, "for that server's store, pass --%s=%s",
                      running.data_dir[0] != '\0' ? "data-dir" : "object-store",
                      running.data_dir[0] != '\0' ? running.data_dir : running.store);
}
