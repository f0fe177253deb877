/*
 * addresses.c - the own addresses and client CAs of hosted databases.  See addresses.h.
 *
 * Clients choose these addresses, so two rules protect the server:
 *  - An address is never less secure than the server's own.
 *  - A unix socket lies in the server's folder for sockets, or beside one of its own, and its
 *    name ends in ".sock".  So no other file can be replaced, or even detected.
 *
 * Only the server's user can enter that folder.  It can read the data directory anyway, so
 * those sockets need no TLS.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/addresses.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/memory.h"
#include "fleet/network.h"

#define SOCKET_PATH_MAX 107u
#define SUFFIX ".sock"
#define HASHED_NAME_BYTES (sizeof "/+0123456789abcdef" SUFFIX - 1)
#define PLAIN_BYTES "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

struct addresses {
    const struct run_options *options;
    struct fleet *fleet;
    struct listen *listen;
    struct tls *tls;
    char folder[SOCKET_PATH_MAX + 1];
};

/* --- unix sockets ------------------------------------------------------------------- */

/*
 * The path must fit into a socket's address, and into a list of URLs.  kubeadm copies etcd's data
 * directory at an upgrade, and fails on a socket.
 */
static void
choose_folder(struct addresses *a)
{
    char *real = realpath(a->options->set.place.data_dir, NULL);
    const char *data = real != NULL ? real : a->options->set.place.data_dir;
    size_t n = (size_t)snprintf(a->folder, sizeof a->folder, "%s/sockets", data);

    if (a->options->etcd != NULL || n + HASHED_NAME_BYTES > SOCKET_PATH_MAX ||
        strspn(a->folder, PLAIN_BYTES "/+") < n)
        snprintf(a->folder, sizeof a->folder, "/tmp/t4-%u-%016" PRIx64,
                 (unsigned)geteuid(), hash_bytes(0, data, strlen(data)));
    free(real);
}

/* In /tmp, somebody else may have been faster. */
static t4_status
make_folder(const struct addresses *a, struct error *error)
{
    struct stat found;

    if ((mkdir(a->folder, 0700) != 0 && errno != EEXIST) || lstat(a->folder, &found) != 0)
        return error_set(error, T4_E_IO, "cannot create %s: %s", a->folder,
                         strerror(errno));
    if (S_ISDIR(found.st_mode) && found.st_uid == geteuid() && (found.st_mode & 022) == 0)
        return T4_OK;
    error_set(error, T4_E_DENIED,
              "%s is not a folder that only the server's user can change", a->folder);
    return error_hint(error, "remove it");
}

/* No name contains a plus, and no chosen file does. */
static void
automatic_socket(const struct addresses *a, const char *name, char out[ENDPOINT_BYTES])
{
    if (strlen(a->folder) + strlen(name) + sizeof SUFFIX > SOCKET_PATH_MAX) {
        snprintf(out, ENDPOINT_BYTES, "unix://%s/+%016" PRIx64 SUFFIX, a->folder,
                 hash_bytes(0, name, strlen(name)));
        return;
    }
    snprintf(out, ENDPOINT_BYTES, "unix://%s/%s" SUFFIX, a->folder, name);
    for (char *p = out + strlen("unix:///") + strlen(a->folder); *p != '\0'; p++)
        if (*p == '/')
            *p = '+';
}

static size_t
folder_length(const char *path)
{
    const char *slash = strrchr(path, '/');

    return slash != NULL ? (size_t)(slash + 1 - path) : 0;
}

static bool
is_in_own_folder(const struct addresses *a, const char *path)
{
    return folder_length(path) == strlen(a->folder) + 1 &&
           strncmp(path, a->folder, strlen(a->folder)) == 0;
}

static bool
is_beside_own_socket(const struct run_options *o, const char *path)
{
    size_t n = folder_length(path);
    bool is_beside = false;

    for (const struct address *own = o->listen; own < o->listen + o->n_listen; own++) {
        if (!own->is_unix || folder_length(own->host) != n ||
            strncmp(own->host, path, n) != 0)
            continue;
        if (strcmp(own->host, path) == 0)
            return false;
        is_beside |= !own->http_only && (!own->https || own->http);
    }
    return is_beside;
}

static t4_status
resolve_socket(const struct addresses *a, const char *path, char out[ENDPOINT_BYTES],
               struct error *error)
{
    const char *file = path + folder_length(path);
    size_t n = strlen(file);

    if (n < sizeof SUFFIX || strcmp(file + n - strlen(SUFFIX), SUFFIX) != 0 ||
        strspn(file, PLAIN_BYTES) < n ||
        (file != path && !is_in_own_folder(a, path) &&
         !is_beside_own_socket(a->options, path))) {
        error_set(error, T4_E_INVALID, "the server does not create a socket at %s", path);
        return error_hint(error,
                          "use unix:NAME" SUFFIX ", or such a name in the folder of "
                          "one of the server's --listen sockets");
    }
    if (snprintf(out, ENDPOINT_BYTES, "unix://%s%s%s", file == path ? a->folder : "",
                 file == path ? "/" : "",
                 path) > (int)(strlen("unix://") + SOCKET_PATH_MAX))
        return error_set(error, T4_E_INVALID, "the path of %s is longer than %u bytes",
                         out, SOCKET_PATH_MAX);
    return T4_OK;
}

/* --- ports -------------------------------------------------------------------------- */

/* Does the server itself take plain text from everybody who can reach this address? */
static bool
allows_plain_text(const struct addresses *a, const struct address *wanted)
{
    const struct run_options *o = a->options;

    for (const struct address *own = o->listen; own < o->listen + o->n_listen; own++)
        if (!own->is_unix && !own->http_only && (!own->https || own->http) &&
            (wanted->is_private
                 ? true
                 : own->is_wildcard || strcmp(own->host, wanted->host) == 0))
            return true;
    return a->tls == NULL;
}

static t4_status
resolve_port(const struct addresses *a, const char *name, const struct address *wanted,
             char out[ENDPOINT_BYTES], struct error *error)
{
    const struct run_options *o = a->options;
    bool is_tls = wanted->https || (a->tls != NULL && !wanted->http);
    bool is_branch = !o->set.fleet.enabled || strchr(name, '/') != NULL;
    char text[ADDRESS_TEXT_BYTES];

    address_format(wanted, text, sizeof text);
    if (is_tls && a->tls == NULL) {
        error_set(error, T4_E_INVALID, "the server has no certificate for https://%s",
                  text);
        return error_hint(error, "start it with --client-tls-cert");
    }
    if (!is_tls && !allows_plain_text(a, wanted)) {
        error_set(error, T4_E_INVALID, "the server requires TLS, and http://%s has none",
                  text);
        return error_hint(error, "use https://%s", text);
    }
    if (is_branch && !wanted->is_private &&
        !(o->serve_branches_given && o->set.fleet.serve_branches)) {
        error_set(error, T4_E_INVALID,
                  "the server serves branches only to its own machine, not at %s", text);
        return error_hint(error,
                          "listen on 127.0.0.1, or start it with --serve-branches");
    }
    snprintf(out, ENDPOINT_BYTES, "http%s://%s", is_tls ? "s" : "", text);
    return T4_OK;
}

/* --- for the table of endpoints ----------------------------------------------------- */

static t4_status
resolve(void *arg, const char *name, const char *chosen, bool needs_tls,
        char out[ENDPOINT_BYTES], struct error *error)
{
    struct address wanted;
    const char *why;

    if (chosen == NULL) {
        automatic_socket(arg, name, out);
        return T4_OK;
    }
    if ((why = address_parse(chosen, &wanted)) != NULL)
        return error_set(error, T4_E_INVALID, "the address \"%.100s\" %s", chosen, why);
    if (needs_tls && (wanted.is_unix || wanted.http))
        return error_set(error, T4_E_INVALID,
                         "%.100s has no TLS, which a client CA requires", chosen);
    return wanted.is_unix ? resolve_socket(arg, wanted.host, out, error)
                          : resolve_port(arg, name, &wanted, out, error);
}

static t4_status
open_socket(void *arg, const char *name, const char *url, void **socket,
            struct error *error)
{
    const struct addresses *a = arg;
    uint32_t mode = (uint32_t)a->options->set.clients.unix_mode;
    struct listen_socket *opened = NULL;
    struct listen_address at;
    struct address parsed;
    t4_status status = T4_OK;

    CHECK(address_parse(url, &parsed) == NULL);
    at = (struct listen_address){parsed.host,  parsed.port,  -1,
                                 parsed.https, parsed.https, false};
    if (parsed.is_unix && is_in_own_folder(a, parsed.host)) {
        status = make_folder(a, error);
        mode = 0600;
    }
    if (status == T4_OK)
        status = listen_add(a->listen, name, &at, mode, socket != NULL ? &opened : NULL,
                            error);
    if (socket != NULL)
        *socket = opened;
    return status;
}

static void
close_socket(void *arg, void *socket)
{
    listen_remove(((struct addresses *)arg)->listen, socket);
}

static void
cut(void *arg, const char *name)
{
    listen_cut_database(((struct addresses *)arg)->listen, name);
}

static t4_status
check_ca(void *arg, const char *pem, struct error *error)
{
    if (((struct addresses *)arg)->tls != NULL)
        return tls_check_ca(slice_str(pem), error);
    error_set(error, T4_E_INVALID,
              "a client CA needs TLS, and the server has no certificate");
    return error_hint(error, "start it with --client-tls-cert");
}

/* --- for TLS ------------------------------------------------------------------------ */

static uint64_t
choose_ca(void *arg, int fd, const struct peer_origin *origin,
          char owner[TLS_OWNER_BYTES])
{
    const struct addresses *a = arg;
    char name[FLEET_NAME_BYTES];
    uint64_t hash = fleet_select_ca(a->fleet, origin, name, owner);

    _Static_assert(TLS_OWNER_BYTES == FLEET_NAME_BYTES, "an owner is a name");
    if (name[0] != '\0')
        listen_mark(a->listen, fd, name);
    return hash;
}

static bool
read_ca(void *arg, const char *owner, uint64_t hash, struct buffer *pem)
{
    return endpoints_read_ca(((struct addresses *)arg)->fleet, owner, hash, pem);
}

/* --- start and stop ----------------------------------------------------------------- */

struct addresses *
addresses_new(const struct run_options *o, struct fleet *f, struct listen *l,
              struct tls *tls)
{
    struct addresses *a = mem_zalloc(sizeof *a);

    *a = (struct addresses){.options = o, .fleet = f, .listen = l, .tls = tls};
    choose_folder(a);
    endpoints_new(
        f, &(struct fleet_network){a, resolve, open_socket, close_socket, cut, check_ca});
    return a;
}

void
addresses_start(struct addresses *a)
{
    if (a->tls != NULL)
        tls_choose_cas(a->tls, &(struct tls_cas){a, choose_ca, read_ca});
    endpoints_start(a->fleet);
}

void
addresses_stop(struct addresses *a)
{
    if (a == NULL)
        return;
    endpoints_stop(a->fleet);
    if (a->tls != NULL)
        tls_choose_cas(a->tls, &(struct tls_cas){0});
    rmdir(a->folder);
}

void
addresses_free(struct addresses *a)
{
    if (a != NULL)
        endpoints_free(a->fleet);
    mem_free(a);
}
