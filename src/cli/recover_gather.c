/*
 * recover_gather.c - turns the arguments of t4 recover into an inventory.
 *
 * Servers come first, because the settings can be read only once the URL of a store is known.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/stat.h>

#include "base/units.h"
#include "cli/endpoints.h"
#include "cli/given_store.h"
#include "cli/recover_command.h"
#include "cli/server_task.h"
#include "cli/words.h"
#include "format/wire/etcd_error.h"
#include "server/descriptors.h"
#include "server/progress.h"
#include "server/run.h"

#define DESCRIBE_NS (5 * MINUTE) /* a fleet's server reads each of its databases */

/* Nothing was named, so the variables and the defaults count. */
static bool
takes_defaults(const struct invocation *v)
{
    const struct recover_flags *f = v->flags;

    return v->n == 0 && f->data_dir.n == 0 && f->backup.n == 0 &&
           !flag_typed(v, "object-store") && !flag_typed(v, "s3-bucket") &&
           !flag_typed(v, "gcs-bucket") && !client_flag_typed(v, "endpoints");
}

static void
show_looking(const char *name)
{
    progress_show("looking at %s", name);
}

/* --- servers ------------------------------------------------------------------------ */

static bool
is_known_server(const struct inventory *i, const T4__V1__ReseedResponse *answer)
{
    EACH_COPY (c, i)
        if (answer->n_held > 0 && copy_find(c, "") != NULL &&
            copy_find(c, "")->incarnation == answer->held[0]->incarnation)
            return true;
    return false;
}

static void
note_refusal(struct inventory *i, struct found_copy *c, int code,
             const struct error *error)
{
    bool needs_root = etcd_error_in(error->message, ETCD_PERMISSION_DENIED) ||
                      etcd_error_in(error->message, ETCD_USER_EMPTY) ||
                      etcd_error_in(error->message, ETCD_AUTH_FAILED);

    c->is_running = c->blocks =
        code != CLIENT_TIMEOUT && (code != GRPC_STATUS_UNAVAILABLE ||
                                   etcd_error_in(error->message, ETCD_NO_LEADER));
    c->problem =
        inventory_text(i, "%s%s", error->message,
                       needs_root ? "; this needs the user root, so add --user=root"
                       : code == CLIENT_UNIMPLEMENTED ? "; it is " NOT_OUR_SERVER
                                                      : "");
}

static bool
ask_server(void *gathering, const char *endpoint)
{
    struct gathering *g = gathering;
    struct inventory *i = &g->inventory;
    struct client_options options = client_options_of(g->v);
    T4__V1__ReseedRequest q = T4__V1__RESEED_REQUEST__INIT;
    T4__V1__ReseedResponse *answer = NULL;
    struct client *client = NULL;
    struct error error = {0};
    struct found_copy *c = NULL;
    int code = GRPC_STATUS_UNAVAILABLE;

    show_looking(endpoint);
    options.database = options.branch = NULL;
    q.step = STEP(DESCRIBE);
    if (client_make(g->queue, endpoint, &options, &client, &error) == T4_OK &&
        client_connect(client, (uint64_t)g->v->client.dial_timeout_ns, &error) == T4_OK)
        code = server_reseed_step(client, &q, DESCRIBE_NS, &answer, &error);
    client_free(client);
    /* Nobody has asked for the default endpoint. */
    if (code == 0 ? !is_known_server(i, answer)
                  : code != GRPC_STATUS_UNAVAILABLE || g->v->client.endpoints != NULL)
        g->is_full |= (c = inventory_add(i, KIND_DIRECTORY, endpoint)) == NULL;
    if (c != NULL) {
        c->endpoint = c->name;
        c->is_running = code == 0;
        if (code == 0)
            inventory_describe(i, c, answer);
        else
            note_refusal(i, c, code, &error);
    }
    if (answer != NULL)
        client_free_answer(answer);
    return true;
}

static int
ask_servers(struct gathering *g)
{
    struct error error = {0};
    int status = client_credentials_load(g->v);

    if (status != EXIT_OK)
        return status;
    g->queue = client_queue_new();
    return endpoints_each(g->v->client.endpoints, g->v->environment, ask_server, g,
                          &error) == T4_OK
               ? EXIT_OK
               : complain(g->v, &error, EXIT_USAGE);
}

/* --- settings ----------------------------------------------------------------------- */

static const char *
first_url(const struct invocation *v)
{
    for (int k = 0; k < v->n; k++)
        if (is_url(v->word[k]))
            return v->word[k];
    return NULL;
}

static const char *
first_store(struct gathering *g)
{
    const struct invocation *v = g->v;
    const struct recover_flags *f = v->flags;
    const char *url = first_url(v);

    for (size_t k = 0; k < f->data_dir.n && url == NULL; k++)
        url = inventory_store_of(&g->inventory, f->data_dir.text[k]);
    for (int k = 0; k < v->n && url == NULL; k++)
        url = inventory_store_of(&g->inventory, v->word[k]);
    EACH_COPY (c, &g->inventory)
        url = url != NULL ? url : c->url;
    for (size_t k = 0; k < f->backup.n && url == NULL; k++)
        url = is_url(f->backup.text[k]) ? f->backup.text[k] : NULL;
    return url;
}

/* The plugins of a store at another service take settings too. */
static const char *
second_store(const struct invocation *v, const char *first)
{
    const struct recover_flags *f = v->flags;

    for (size_t k = 0; first != NULL && k < (size_t)v->n + f->backup.n; k++) {
        const char *word =
            k < (size_t)v->n ? v->word[k] : f->backup.text[k - (size_t)v->n];

        if (is_url(word) && strncmp(word, first, strcspn(first, ":") + 1) != 0)
            return word;
    }
    return NULL;
}

static t4_status
read_settings(struct gathering *g, bool names_store, struct error *error)
{
    const char *first = names_store ? NULL : first_store(g);
    struct invocation v = given_with_setting(g->v, "object-store", first);
    struct inventory *i = &g->inventory;
    t4_status status;

    v.typed = 0; /* here --data-dir has an effect beside a store */
    status = given_settings(
        &v, second_store(&v, names_store ? setting_word(&v, "object-store") : first),
        &g->options, error);
    i->set = &g->options.set;
    i->stores = &g->options.backends;
    i->other_site = &g->options.other_site;
    i->backends = &g->backends;
    i->tmp = ((const struct recover_flags *)v.flags)->tmp;
    i->looking = show_looking;
    return status == T4_OK ? backends_load_engine(&g->backends, i->stores, error)
                           : status;
}

/* --- stores, directories and files -------------------------------------------------- */

static t4_status
add_word(struct gathering *g, const char *word, enum copy_kind kind_of_url,
         struct error *error)
{
    struct inventory *i = &g->inventory;
    struct node_directory_view view;
    struct found_copy *c;
    const char *dir;
    struct stat st;

    if (is_url(word)) {
        if (!url_may_be_shown(word))
            return error_set(
                error, T4_E_INVALID,
                "a store's URL must have at most 1000 bytes, and no user or password");
        /* The directory around a built-in store may have later writes, and leads back to it. */
        if (kind_of_url == KIND_STORE &&
            (dir = directory_around_store(g->v, word, &view)) != NULL) {
            g->is_full |= !inventory_add_directory(i, dir);
            return T4_OK;
        }
        g->is_full |= inventory_add_store(i, kind_of_url, word) == NULL;
    } else if (stat(word, &st) == 0 && S_ISREG(st.st_mode)) {
        g->is_full |= (c = inventory_add(i, KIND_SNAPSHOT, word)) == NULL;
        if (c != NULL) {
            c->path = c->name;
            c->modified_ms = (uint64_t)st.st_mtim.tv_sec * 1000 +
                             (uint64_t)st.st_mtim.tv_nsec / 1000000;
        }
    } else if (kind_of_url != KIND_STORE || directory_has(word, LOCK_KEY) ||
               directory_has(word, "index")) {
        error_set(error, T4_E_INVALID, "%s is neither a snapshot nor a data directory",
                  word);
        return error_hint(error,
                          "name a store or a backup by its URL, such as file:///path");
    } else {
        g->is_full |= !inventory_add_directory(i, word);
    }
    return T4_OK;
}

static t4_status
add_named(struct gathering *g, bool names_store, struct error *error)
{
    const struct invocation *v = g->v;
    const struct recover_flags *f = v->flags;
    const char *own = g->options.backends.place.object_store,
               *other = g->options.set.standby.source;
    const char *default_dir = g->options.set.place.data_dir;
    struct inventory *i = &g->inventory;
    t4_status status = T4_OK;
    struct found_copy *c;

    for (int k = 0; k < v->n && status == T4_OK; k++)
        if (!is_url(v->word[k]))
            status = add_word(g, v->word[k], KIND_STORE, error);
    for (size_t k = 0; k < f->data_dir.n && status == T4_OK; k++)
        status = add_word(g, f->data_dir.text[k], KIND_STORE, error);
    if (takes_defaults(v) && (directory_has(default_dir, "identity") ||
                              directory_has(default_dir, FLEET_CATALOG)))
        inventory_add_directory(i, default_dir);
    for (size_t k = 0; k < f->backup.n && status == T4_OK; k++)
        status = add_word(g, f->backup.text[k], KIND_RESTORED_COPY, error);
    /* With a seal key, the settings have completed the first URL. */
    if (status == T4_OK && own != NULL && (names_store || first_url(v) != NULL))
        status = add_word(g, own, KIND_STORE, error);
    if (status == T4_OK && other != NULL &&
        (status = add_word(g, other, KIND_STORE, error)) == T4_OK &&
        (c = inventory_add_store(i, KIND_STORE, other)) != NULL)
        c->is_other_site = c->is_standby_of = true;
    for (int k = 0; k < v->n && status == T4_OK; k++)
        if (is_url(v->word[k]))
            status = add_word(g, v->word[k], KIND_STORE, error);
    if (status == T4_OK && g->is_full)
        return error_set(error, T4_E_INVALID, "name at most %u copies", COPIES_MAX);
    if (status != T4_OK || i->n > 0)
        return status;
    error_set(error, T4_E_INVALID, "there is nothing to look at");
    return error_hint(error,
                      "name stores such as s3://bucket/prefix, data directories, backups "
                      "or --endpoints");
}

static int
gather_named(struct gathering *g)
{
    const struct invocation *v = g->v;
    bool names_store = setting_word(v, "object-store") != NULL ||
                       setting_word(v, "s3-bucket") != NULL ||
                       setting_word(v, "gcs-bucket") != NULL;
    struct error error = {0};
    int status = EXIT_OK;

    descriptors_raise();
    inventory_open(&g->inventory, env_posix());
    if (client_flag_typed(v, "endpoints") || takes_defaults(v))
        status = ask_servers(g);
    if (status != EXIT_OK)
        return status;
    if (read_settings(g, names_store, &error) != T4_OK ||
        add_named(g, names_store, &error) != T4_OK)
        return complain(v, &error, EXIT_USAGE);
    inventory_add_built_in_stores(&g->inventory);
    return EXIT_OK;
}

/* That directory is a copy of the server's, or else the server has stopped since it answered. */
static bool
has_stopped_twin_of_server(const struct inventory *i)
{
    EACH_COPY (server, i)
        EACH_COPY (c, i)
            if (server->endpoint != NULL && server->path == NULL && c->path != NULL &&
                c->kind == KIND_DIRECTORY && copy_find(server, "") != NULL &&
                copy_find(c, "") != NULL &&
                copy_find(server, "")->incarnation == copy_find(c, "")->incarnation)
                return true;
    return false;
}

int
recover_gather(struct gathering *g)
{
    int status = gather_named(g);

    if (status == EXIT_OK && has_stopped_twin_of_server(&g->inventory)) {
        recover_gather_free(g);
        *g = (struct gathering){.v = g->v};
        status = gather_named(g);
    }
    if (status == EXIT_OK)
        inventory_read_stores(&g->inventory);
    return status;
}

void
recover_gather_free(struct gathering *g)
{
    inventory_close(&g->inventory);
    if (g->queue != NULL)
        client_queue_free(g->queue);
    backends_close(&g->backends);
    run_options_free(&g->options);
}
