/*
 * options_make.c - derives addresses, URLs and plugin settings for `t4 run`.
 *
 * Whatever depends on several settings, or on the machine, belongs here.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>
#include <unistd.h>

#include "base/buffer.h"
#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "fleet/catalog/catalog.h"
#include "node/cluster.h"
#include "plugin/object/seal.h"
#include "recover/reseed/reseed.h"
#include "server/etcd_flags.h"
#include "server/options_int.h"
#include "server/systemd.h"

/* Accepts out[*n] unless it repeats an earlier address. Returns NULL or the reason. */
static const char *
add_address(struct address *out, size_t *n)
{
    char text[ADDRESS_TEXT_BYTES], other[ADDRESS_TEXT_BYTES];
    const struct address *a = &out[*n];

    address_format(a, text, sizeof text);
    for (size_t i = 0; i < *n; i++) {
        address_format(&out[i], other, sizeof other);
        if (strcmp(text, other) == 0 && a->http != out[i].http &&
            a->https != out[i].https) { /* both are served there, as in etcd */
            out[i].http = out[i].https = true;
            return NULL;
        }
        if (strcmp(text, other) == 0)
            return "names an address twice";
        if (out[i].is_wildcard && a->is_wildcard && strcmp(out[i].port, a->port) == 0)
            return "names both 0.0.0.0 and [::], but each already covers the other";
    }
    ++*n;
    return NULL;
}

/* Appends a flag's addresses to out[0..*n). Returns NULL, or why it failed. */
static const char *
make_addresses(const char *all, struct address *out, size_t *n)
{
    char *copy = mem_strdup(all), *rest = copy, *one;
    const char *why = NULL;

    while (why == NULL && (one = strsep(&rest, ",")) != NULL) {
        if (*n == MAX_LISTEN) {
            why = "has more than 16 addresses";
            break;
        }
        why = address_parse(value_trim(one), &out[*n]);
        if (why == NULL)
            why = add_address(out, n);
    }
    mem_free(copy);
    return why;
}

/*
 * With a certificate, client addresses default to TLS. Probe addresses need an explicit
 * https://, so that existing scrapers of /metrics keep working.
 */
static t4_status
choose_tls(struct options_reader *r)
{
    static const char needs[] = "has https://, which needs --client-tls-cert";
    struct run_options *o = r->out;
    bool given = o->set.tls.cert_file != NULL;

    for (size_t i = 0; i < o->n_listen; i++) {
        struct address *a = &o->listen[i];

        if (a->https && !given)
            return options_refuse(r, "listen", needs);
        a->https = a->https || (given && !a->http && !a->is_unix);
    }
    for (size_t i = 0; i < o->n_metrics; i++)
        if (o->metrics[i].https && !given)
            return options_refuse(r, "metrics-addr", needs);
    return T4_OK;
}

/*
 * A missing file is an error, because no setting may depend on what happens to be in the folder.
 * It is safe to listen beyond loopback, because every client then needs a certificate.
 */
static t4_status
apply_tls_dir(struct options_reader *r)
{
    struct run_options *o = r->out;
    struct tls_settings *set = &o->set.tls;
    struct env *env = env_posix();
    const struct {
        const char **path, *name;
    } files[] = {{&set->cert_file, "server.pem"},
                 {&set->key_file, "server.key"},
                 {&set->ca_file, "ca.pem"}};

    if (set->dir == NULL)
        return T4_OK;
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        struct env_file *file;

        if (*files[i].path != NULL)
            continue;
        *files[i].path = options_keep(o, env_path(set->dir, files[i].name));
        if (o->backends.for_command)
            continue;
        if (env->open(env->state, *files[i].path, ENV_READONLY, &file,
                      &(struct error){0}) != T4_OK) {
            char why[64];

            snprintf(why, sizeof why, "has no readable %s", files[i].name);
            return options_refuse(r, "client-tls-dir", why);
        }
        env->close(env->state, file);
    }
    if (options_is_default(r, "client-cert-auth"))
        set->client_certificates = true;
    if (options_is_default(r, "listen"))
        o->set.clients.listen = ":3379";
    return T4_OK;
}

static t4_status
check_tls(struct options_reader *r)
{
    const struct tls_settings *set = &r->out->set.tls;

    if (set->min_version > set->max_version)
        return options_refuse(r, "tls-min-version", "is newer than --tls-max-version");
    if (set->ciphers != NULL && set->min_version > 0)
        return options_refuse(
            r, "cipher-suites",
            "applies only to TLS 1.2, which --tls-min-version excludes");
    /* These would look like protection while letting everybody in. */
    if ((set->crl_file != NULL || set->allowed_hosts != NULL) && set->ca_file == NULL &&
        !set->client_certificates)
        return options_refuse(
            r, set->crl_file != NULL ? "client-crl-file" : "client-cert-allowed-hostname",
            "needs --client-tls-ca as well");
    if (set->cert_file != NULL && r->out->set.grpc.transport != TRANSPORT_OWN)
        return options_refuse(r, "grpc-transport",
                              "does not serve TLS; use own, or drop --client-tls-cert");
    /* The core does not reveal a call's host, so every branch's calls would go to main. */
    if (r->out->set.fleet.domain != NULL && r->out->set.grpc.transport != TRANSPORT_OWN)
        return options_refuse(
            r, "grpc-transport",
            "does not see host names; use own, or drop --database-domain");
    if (set->cert_file != NULL)
        return choose_tls(r);
    if (set->key_file != NULL)
        return options_refuse(r, "client-tls-key", "needs --client-tls-cert as well");
    if (set->ca_file != NULL || set->client_certificates)
        return options_refuse(r,
                              set->ca_file != NULL ? "client-tls-ca" : "client-cert-auth",
                              "needs --client-tls-cert as well");
    return choose_tls(r);
}

/*
 * Sockets from systemd replace the default addresses and add to explicit ones.
 * FileDescriptorName=metrics in a socket unit marks its sockets for probes.
 */
static t4_status
make_listen(struct options_reader *r)
{
    struct run_options *o = r->out;
    const char *metrics = o->set.process.metrics_addr;
    struct systemd_socket sockets[SYSTEMD_MAX];
    size_t n;
    const char *why = systemd_sockets(r->environment, sockets, &n);

    if (why != NULL) {
        error_set(r->error, T4_E_INVALID, "a socket passed by systemd %s", why);
        return error_hint(r->error, "check the socket unit of this service");
    }
    for (size_t i = 0; i < n; i++) {
        if (strncmp(sockets[i].name, "metrics", 7) == 0)
            o->metrics[o->n_metrics++] = sockets[i].address;
        else
            o->listen[o->n_listen++] = sockets[i].address;
    }
    if (o->n_listen == 0 || !options_is_default(r, "listen"))
        why = make_addresses(o->set.clients.listen, o->listen, &o->n_listen);
    if (why != NULL)
        return options_refuse(r, "listen", why);
    o->metrics_off = strcmp(metrics, "off") == 0;
    if (!o->metrics_off && (o->n_metrics == 0 || !options_is_default(r, "metrics-addr")))
        why = make_addresses(metrics, o->metrics, &o->n_metrics);
    return why != NULL ? options_refuse(r, "metrics-addr", why) : T4_OK;
}

/* They are among the clients' addresses too, but an error must name their own flag. */
static t4_status
read_http_addresses(struct options_reader *r, struct address *http, size_t *n)
{
    const struct etcd_flags *e = r->out->etcd;
    const char *why =
        e != NULL && e->http_urls != NULL ? make_addresses(e->http_urls, http, n) : NULL;

    for (size_t i = 0; why == NULL && i < *n; i++)
        if (http[i].https && r->out->set.tls.cert_file == NULL)
            why = "has https://, which needs --client-tls-cert";
    if (why == NULL)
        return T4_OK;
    error_set(r->error, T4_E_INVALID, "--listen-client-http-urls %s", why);
    return error_hint(r->error, "write it like --listen-client-urls, with other ports");
}

static t4_status
make_listen_and_http(struct options_reader *r)
{
    struct run_options *o = r->out;
    bool has_grpc = false;
    struct address http[MAX_LISTEN];
    size_t n = 0;
    t4_status st = read_http_addresses(r, http, &n);

    if (st == T4_OK)
        st = make_listen(r);
    if (st != T4_OK || n == 0)
        return st;
    for (struct address *a = o->listen; a < o->listen + o->n_listen; a++)
        for (size_t i = 0; i < n; i++)
            a->http_only |=
                strcmp(a->host, http[i].host) == 0 && strcmp(a->port, http[i].port) == 0;
    for (size_t i = 0; i < o->n_listen; i++)
        has_grpc |= !o->listen[i].http_only;
    return has_grpc ? T4_OK
                    : options_refuse(r, "listen",
                                     "--listen-client-http-urls has the same addresses, "
                                     "so none is left for gRPC");
}

static const char *
check_url(const char *url)
{
    struct address a;
    const char *rest;

    if (strncmp(url, "unix://", 7) == 0 || strncmp(url, "unixs://", 8) == 0)
        return strchr(url, '/')[2] != '\0' ? NULL : "names no unix socket";
    if (strncmp(url, "http://", 7) == 0)
        rest = url + 7;
    else if (strncmp(url, "https://", 8) == 0)
        rest = url + 8;
    else
        return "must begin with http://, https:// or unix://";
    if (strchr(rest, '/') != NULL)
        return "must end with the port, without a path";
    return address_parse(rest, &a);
}

/* Formats URLs for clients, which cannot connect to 0.0.0.0. */
static char *
format_urls(const struct run_options *o, const char *host_name)
{
    struct buffer b = {0};
    char text[ADDRESS_TEXT_BYTES];

    for (size_t i = 0; i < o->n_listen; i++) {
        struct address a = o->listen[i];
        const char *url = a.is_unix ? a.host : text;

        if (a.http_only)
            continue;
        if (a.is_wildcard)
            snprintf(a.host, sizeof a.host, "%s", host_name);
        address_format(&a, text, sizeof text);
        if (b.len > 0)
            buffer_append_u8(&b, ',');
        buffer_append(&b,
                      a.is_unix ? "unix://"
                      : a.https ? "https://"
                                : "http://",
                      a.https && !a.is_unix ? 8 : 7);
        buffer_append(&b, url, strlen(url));
    }
    buffer_append_u8(&b, '\0');
    return (char *)b.data; /* the buffer's memory is the caller's now */
}

/* Checks the given URLs, or derives them from the listen addresses. */
static t4_status
make_advertise(struct options_reader *r, const char *host_name)
{
    const char **urls = &r->out->set.clients.advertise_urls, *why = NULL;
    char *copy, *rest, *one;

    if (*urls == NULL) {
        *urls = options_keep(r->out, format_urls(r->out, host_name));
        return T4_OK;
    }
    copy = rest = mem_strdup(*urls);
    while (why == NULL && (one = strsep(&rest, ",")) != NULL)
        why = check_url(value_trim(one));
    mem_free(copy);
    return why != NULL ? options_refuse(r, "advertise-client-urls", why) : T4_OK;
}

static t4_status
make_peer_address(struct options_reader *r, const char *flag, const char *text,
                  struct address *out)
{
    const char *why =
        strchr(text, ',') != NULL ? "must be one address" : address_parse(text, out);

    if (why == NULL && out->is_unix)
        why = "must be a TCP address";
    return why != NULL ? options_refuse(r, flag, why) : T4_OK;
}

static t4_status
make_peers(struct options_reader *r)
{
    struct run_options *o = r->out;
    const struct peers_settings *set = &o->set.peers;
    t4_status st;

    /* Without --peer-listen, this server would try to take the store over. */
    if (set->listen == NULL &&
        (set->replica || set->advertise != NULL || set->cert_file != NULL))
        return options_refuse(r,
                              set->replica             ? "replica"
                              : set->advertise != NULL ? "advertise-peer"
                                                       : "peer-tls-cert",
                              o->etcd != NULL ? "needs --object-store as well"
                                              : "needs --peer-listen as well");
    if (set->listen == NULL)
        return T4_OK;
    if (o->set.place.object_store == NULL)
        return options_refuse(r, "peer-listen", "needs --object-store as well");
    if (!o->set.lead.sync_upload)
        return options_refuse(
            r, "wal-sync-upload",
            "is for a single server; a cluster has --follower-wait-mode");
    if (set->elections == NODE_ELECTIONS_MAJORITY && set->wait_mode != NODE_WAIT_QUORUM)
        return options_refuse(r, "follower-wait-mode",
                              "must be quorum with --elections=majority");
    if (set->cert_file != NULL && set->ca_file == NULL)
        return options_refuse(r, "peer-tls-cert", "needs --peer-tls-ca as well");
    if (set->cert_file == NULL && (set->ca_file != NULL || set->key_file != NULL))
        return options_refuse(r, set->ca_file != NULL ? "peer-tls-ca" : "peer-tls-key",
                              "needs --peer-tls-cert as well");
    st = make_peer_address(r, "peer-listen", set->listen, &o->peer_listen);
    o->peer_advertised = o->peer_listen;
    if (st != T4_OK || set->advertise == NULL)
        return st;
    st = make_peer_address(r, "advertise-peer", set->advertise, &o->peer_advertised);
    if (st == T4_OK && o->peer_advertised.is_wildcard)
        return options_refuse(r, "advertise-peer", "must name this machine");
    return st;
}

static bool
is_plugin_name(const char *name)
{
    size_t n = strlen(name);

    return n >= 1 && n <= 32 && name[0] >= 'a' && name[0] <= 'z' &&
           name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_")] == '\0';
}

/* Parses "lmdb.map_size=8GB". Errors never quote the value (I14). */
static t4_status
make_plugin_option(struct options_reader *r, const char *text)
{
    char *name = options_keep(r->out, mem_strdup(text)), *equals = strchr(name, '=');
    size_t n = strcspn(name, "."); /* of the plugin's name */

    if (equals != NULL)
        *equals = '\0';
    if (equals == NULL || n == 0 || strlen(name) < n + 2) {
        error_set(r->error, T4_E_INVALID,
                  "--plugin-option: not of the form PLUGIN.NAME=VALUE");
        return error_hint(r->error, "for example: --plugin-option=lmdb.map_size=64GB");
    }
    if (backends_options_add(&r->out->backends, name, equals + 1))
        return T4_OK;
    error_set(r->error, T4_E_INVALID, "--plugin-option: %.64s: no plugin %.*s is loaded",
              name, (int)(n < 32 ? n : 32), name);
    return error_hint(
        r->error,
        "settings are for the plugins of --storage-engine, which is %s, and of "
        "--object-store",
        r->out->set.place.storage_engine);
}

static t4_status
make_names(struct options_reader *r, const char *host_name)
{
    struct settings *s = &r->out->set;
    const char **id = &s->clients.node_id;

    r->out->data_dir_given = !options_is_default(r, "data-dir");
    r->out->upload_segment_given = !options_is_default(r, "upload-segment-size");
    r->out->request_memory_given = !options_is_default(r, "max-request-memory");
    r->out->serve_branches_given = !options_is_default(r, "serve-branches");
    if (!is_plugin_name(s->place.storage_engine))
        return options_refuse(
            r, "storage-engine",
            "is not the name of a plugin: use up to 32 lowercase letters, digits and _");
    if (*id == NULL)
        *id = options_keep(r->out, mem_strdup(host_name));
    for (const char *p = *id; *p != '\0'; p++)
        if (*p <= ' ' || *p > '~')
            return options_refuse(r, "node-id",
                                  "contains a space or a non-ASCII character");
    return strlen(*id) > 255 ? options_refuse(r, "node-id", "is too long") : T4_OK;
}

static t4_status
check_mirror(struct options_reader *r)
{
    const struct settings *s = &r->out->set;

    if (s->mirror.endpoints == NULL)
        return T4_OK;
    if (s->peers.listen != NULL && r->out->etcd == NULL)
        return options_refuse(
            r, "peer-listen",
            "cannot be combined with --mirror; form the cluster after the promotion");
    if (s->begin.from_snapshot != NULL)
        return options_refuse(
            r, "from-snapshot",
            "cannot be combined with --mirror, which fetches its own snapshot");
    return T4_OK;
}

/* A branch or a tenant can be removed without its lock, and a mirror has etcd to fall back on. */
static t4_status
check_start_without_store(struct options_reader *r)
{
    static const char flag[] = "start-without-store";
    const struct settings *s = &r->out->set;

    if (!s->lead.start_without_store || r->out->backends.for_command)
        return T4_OK;
    if (s->place.object_store == NULL)
        return options_refuse(r, flag, "needs --object-store as well");
    if (s->peers.listen != NULL && (r->out->etcd == NULL || !s->lead.sync_upload))
        return options_refuse(
            r, flag, "is for a single server; a cluster has --elections=majority");
    if (s->lead.sync_upload)
        return options_refuse(r, flag, "needs --wal-sync-upload=false as well");
    if (s->fleet.enabled)
        return options_refuse(r, flag, "is for a single database, not for --fleet");
    if (s->mirror.endpoints != NULL)
        return options_refuse(r, flag, "cannot be combined with --mirror");
    if (object_url_is_branch(s->place.object_store) ||
        !options_is_default(r, "branch-prefix") ||
        (s->place.branch != NULL && strcmp(s->place.branch, BRANCH_MAIN) != 0))
        return options_refuse(r, flag, "is for main, not for a branch");
    return T4_OK;
}

/* Errors never quote a value (I14). */
static t4_status
make_second_store(struct options_reader *r, const char *flag,
                  const struct setting_list *list, struct object_options *out)
{
    struct run_options *o = r->out;
    struct plugin_setting *all =
        mem_alloc((list->n + o->backends.n_store_settings + 1) * sizeof *all);

    options_keep(o, (char *)all);
    for (size_t i = 0; i < list->n; i++) {
        char *name = options_keep(o, mem_strdup(list->text[i])),
             *equals = strchr(name, '=');

        if (equals == NULL || name[strcspn(name, ".=")] != '.') {
            error_set(r->error, T4_E_INVALID, "--%s: not of the form PLUGIN.NAME=VALUE",
                      flag);
            return error_hint(r->error, "for example: --%s=s3.region=eu-west-1", flag);
        }
        *equals = '\0';
        all[i] = (struct plugin_setting){name, equals + 1};
    }
    *out = backends_second_options(&o->backends, all, list->n);
    return T4_OK;
}

static t4_status
make_parent_store(struct options_reader *r)
{
    struct run_options *o = r->out;
    struct object_options *parent = mem_zalloc(sizeof *parent);
    t4_status st = make_second_store(r, "parent-plugin-option",
                                     &o->set.place.parent_plugin_options, parent);

    options_keep(o, (char *)parent);
    if (o->set.place.parent_plugin_options.n > 0)
        o->backends.parent = parent;
    return st;
}

static t4_status
make_next_store(struct options_reader *r)
{
    struct run_options *o = r->out;
    const char *next = o->set.next.store, *own = o->set.place.object_store;
    t4_status st = make_second_store(r, "next-plugin-option", &o->set.next.plugin_options,
                                     &o->backends.next);

    if (st != T4_OK || next == NULL)
        return st;
    if (!backends_is_url(next) || object_url_is_branch(next))
        return options_refuse(r, "next-object-store", "is not the URL of a whole store");
    if (own == NULL && (own = o->backends.other_store) == NULL)
        return options_refuse(r, "next-object-store", "needs --object-store as well");
    if (o->set.place.branch_prefix != NULL || object_url_is_branch(own))
        return options_refuse(r, "next-object-store",
                              "needs the URL of main, and --branch");
    if (reseed_lies_in(next, own) || reseed_lies_in(own, next))
        return options_refuse(r, "next-object-store",
                              "overlaps --object-store; remove it once the move is done");
    o->backends.next_store = options_keep(o, seal_copy_url(own, next, false));
    return T4_OK;
}

static t4_status
make_other_site(struct options_reader *r)
{
    return make_second_store(r, "standby-plugin-option",
                             &r->out->set.standby.plugin_options, &r->out->other_site);
}

static t4_status
make_standby(struct options_reader *r)
{
    static const char *const other_sources[] = {"from-snapshot", "mirror",
                                                "branch-prefix"};
    const char *source = r->out->set.standby.source,
               *own = r->out->set.place.object_store;

    if (source == NULL || r->out->backends.for_command)
        return make_other_site(r);
    if (!backends_is_url(source) || object_url_is_branch(source))
        return options_refuse(r, "standby-of", "is not the URL of a whole store");
    if (object_url_has_user(source)) /* it is saved before it is opened (I14) */
        return options_refuse(r, "standby-of",
                              "contains a user or a password; pass credentials with "
                              "--standby-plugin-option or in the environment");
    if (own == NULL)
        return options_refuse(r, "standby-of", "needs --object-store as well");
    if (strcmp(source, own) == 0)
        return options_refuse(r, "standby-of", "is this server's own store");
    for (size_t i = 0; i < sizeof other_sources / sizeof *other_sources; i++)
        if (!options_is_default(r, other_sources[i]))
            return options_refuse(r, other_sources[i],
                                  "cannot be combined with --standby-of");
    /* Only the store knows whether this site is the standby, so the refusal comes later. */
    if (seal_check_copy(source, own, false, &(struct error){0}) != T4_OK)
        options_warn(r->out,
                     "the other site's store is sealed, but this site's is not; %s",
                     r->out->set.standby.unsealed
                         ? "a copy here is not encrypted"
                         : "as a standby, it copies nothing without --standby-unsealed");
    return make_other_site(r);
}

void
run_options_enter_fleet(struct run_options *o)
{
    const char *other = o->set.standby.source, *end = "/" FLEET_CATALOG;
    size_t n = other != NULL ? strcspn(other, "?") : 0;

    o->set.fleet.enabled = true;
    o->backends.place.object_store =
        options_keep(o, catalog_url_below(o->set.place.object_store, FLEET_CATALOG));
    /* Messages name the other site by its catalog, so that URL works too. */
    if (n > 0 &&
        (n < strlen(end) || strncmp(other + n - strlen(end), end, strlen(end)) != 0))
        o->set.standby.source = options_keep(o, catalog_url_below(other, FLEET_CATALOG));
}

/* Only the operator chooses this place, and a sealed fleet gets sealed backups. */
static t4_status
make_backup_store(struct options_reader *r)
{
    struct run_options *o = r->out;
    struct fleet_settings *set = &o->set.fleet;
    const char *url = set->backup_store, *own = o->set.place.object_store;
    t4_status st;

    if (o->backends.for_command)
        return T4_OK;
    st = make_second_store(r, "backup-plugin-option", &set->backup_plugin_options,
                           &o->backups);
    if (st != T4_OK || url == NULL)
        return st;
    if (!backends_is_url(url) || object_url_is_branch(url))
        return options_refuse(r, "backup-store", "is not the URL of a whole store");
    if (own == NULL)
        return options_refuse(r, "backup-store", "needs --fleet and --object-store");
    /* With other settings, the same URL may name a bucket of another provider. */
    if (set->backup_plugin_options.n == 0 &&
        (reseed_lies_in(url, own) || reseed_lies_in(own, url)))
        return options_refuse(r, "backup-store",
                              "overlaps --object-store; keep backups in another bucket");
    set->backup_store = options_keep(o, seal_copy_url(own, url, false));
    return T4_OK;
}

/* The server's own database is then the catalog, below the directory and the store. */
static t4_status
make_fleet(struct options_reader *r)
{
    static const char *const for_one_database[] = {"branch", "branch-prefix",
                                                   "from-snapshot", "mirror"};
    struct run_options *o = r->out;
    const char *url = o->set.place.object_store;

    o->own_dir = o->set.place.data_dir;
    if (!o->set.fleet.enabled || o->backends.for_command)
        return T4_OK;
    if (url == NULL)
        return options_refuse(r, "fleet", "needs --object-store, such as file:///srv/t4");
    if (object_url_is_branch(url))
        return options_refuse(r, "object-store",
                              "names a branch, which cannot hold a fleet");
    for (size_t i = 0; i < sizeof for_one_database / sizeof *for_one_database; i++)
        if (!options_is_default(r, for_one_database[i]))
            return options_refuse(r, for_one_database[i],
                                  "is for a single database, not for --fleet");
    o->backends.is_fleet = true;
    o->own_dir = options_keep(o, env_path(o->set.place.data_dir, FLEET_CATALOG));
    run_options_enter_fleet(o);
    return T4_OK;
}

/* etcd's rule. Without --mark-compacted a resumed watch would silently miss changes. */
static t4_status
make_bump(struct options_reader *r)
{
    const struct begin_settings *s = &r->out->set.begin;

    if (s->bump_revision > 0 && s->from_snapshot == NULL)
        return options_refuse(r, "bump-revision", "needs --from-snapshot");
    if (s->above_revision > 0 && (s->from_snapshot == NULL || s->bump_revision > 0))
        return options_refuse(r, "above-revision",
                              "needs --from-snapshot, and excludes --bump-revision");
    if (s->keep_revisions &&
        (s->from_snapshot == NULL || s->bump_revision > 0 || s->above_revision > 0))
        return options_refuse(
            r, "keep-revisions",
            "needs --from-snapshot, and excludes --bump-revision and --above-revision");
    if (s->bump_revision > 0 && !s->mark_compacted)
        return options_refuse(r, "bump-revision", "needs --mark-compacted, too");
    if (s->mark_compacted && s->bump_revision == 0 && s->above_revision == 0)
        return options_refuse(r, "mark-compacted", "needs --bump-revision");
    return T4_OK;
}

static void
append_change(struct buffer *b, const char *name, const char *value, size_t n)
{
    buffer_append(b, b->len > 0 ? " --" : "--", b->len > 0 ? 3 : 2);
    buffer_append(b, name, strlen(name));
    buffer_append_u8(b, '=');
    buffer_append(b, value, n);
}

/* Lists the explicit settings for the log, without secrets or plugin values (I14). */
static void
make_changed(struct options_reader *r)
{
    const struct setting_list *list = &r->out->set.place.plugin_options;
    struct buffer b = {0};

    for (size_t i = 0; i < settings_count; i++) {
        const struct setting *s = &settings_table[i];

        if (r->found[i].source == FROM_DEFAULT || s->type == SETTING_LIST)
            continue;
        append_change(&b, s->name, "", 0);
        setting_show_text(s, r->found[i].text, &b);
    }
    for (size_t i = 0; i < list->n; i++)
        append_change(&b, "plugin-option", list->text[i], strcspn(list->text[i], "="));
    buffer_append_u8(&b, '\0');
    r->out->changed = (char *)b.data;
}

static t4_status
make_backends(struct options_reader *r)
{
    const struct setting_list *list = &r->out->set.place.plugin_options;
    const char *name;
    const char *why = backends_options_make(&r->out->set, &r->out->backends, &name);
    t4_status st = why != NULL ? options_refuse(r, name, why) : T4_OK;

    r->out->set.place = r->out->backends.place; /* now with the store's full URL */
    for (size_t i = 0; st == T4_OK && i < list->n; i++)
        st = make_plugin_option(r, list->text[i]);
    /* An explicit retention wins over the default limit on disk space. */
    if (!options_is_default(r, "history-retention") &&
        options_is_default(r, "history-disk-percent"))
        r->out->set.checkpoint.disk_percent = 0;
    return st;
}

/* Applies the Go implementation's flag names. Our own names take precedence. */
static void
take_other_names(struct options_reader *r)
{
    const struct other_settings *other = &r->out->set.other;
    struct database_settings *database = &r->out->set.database;

    if (other->segment_bytes > 0 && options_is_default(r, "segment-size"))
        r->out->set.wal.segment_bytes = other->segment_bytes;
    if (other->checkpoint_interval_ns > 0 && options_is_default(r, "checkpoint-interval"))
        r->out->set.checkpoint.interval_ns = other->checkpoint_interval_ns;
    if (!options_is_default(r, "auto-compaction-retention") ||
        other->compact_mode == OTHER_COMPACT_OFF)
        return;
    if (other->compact_retain_revisions > 0 &&
        other->compact_mode != OTHER_COMPACT_TIME) {
        database->compaction_mode = COMPACTION_REVISION;
        database->compaction_retention = other->compact_retain_revisions;
    } else if (other->compact_mode != OTHER_COMPACT_REVISION) {
        database->compaction_mode = COMPACTION_PERIODIC;
        database->compaction_retention = other->compact_retention_ns;
    }
}

t4_status
options_make(struct options_reader *r)
{
    char host_name[ADDRESS_HOST_BYTES];
    t4_status st;

    if (gethostname(host_name, sizeof host_name) != 0 || host_name[0] == '\0')
        snprintf(host_name, sizeof host_name, "localhost");
    host_name[sizeof host_name - 1] = '\0';
    st = make_names(r, host_name);
    if (st == T4_OK)
        st = make_backends(r);
    if (st == T4_OK)
        st = make_parent_store(r);
    if (st == T4_OK)
        st = make_standby(r);
    if (st == T4_OK)
        st = make_next_store(r);
    if (st == T4_OK)
        st = make_backup_store(r);
    if (st == T4_OK)
        st = make_fleet(r);
    if (st == T4_OK)
        st = make_bump(r);
    if (st == T4_OK)
        st = check_mirror(r);
    if (st == T4_OK)
        st = check_start_without_store(r);
    if (st == T4_OK)
        st = apply_tls_dir(r);
    if (st == T4_OK)
        st = make_listen_and_http(r);
    if (st == T4_OK)
        st = check_tls(r);
    if (st == T4_OK)
        st = make_peers(r);
    if (st == T4_OK)
        st = make_advertise(r, host_name);
    if (st != T4_OK)
        return st;
    take_other_names(r);
    options_warn_unused(r);
    make_changed(r);
    return T4_OK;
}

/* The old store may be gone by now. */
static void
adopt_next_store(struct run_options *o)
{
    struct backends_options *b = &o->backends;
    size_t bytes = b->next.n_settings * sizeof *b->store_settings;

    o->set.place.object_store = b->place.object_store = b->next_store;
    if (b->is_fleet)
        b->place.object_store =
            options_keep(o, catalog_url_below(b->next_store, FLEET_CATALOG));
    options_keep(o, (char *)b->store_settings); /* role.c may still use them */
    b->store_settings = memcpy(mem_alloc(bytes + 1), b->next.settings, bytes);
    b->n_store_settings = b->next.n_settings;
    b->next_store = NULL;
    LOG_WARN("the object store has moved; using --next-object-store", "hint",
             "make that URL --object-store", NULL);
}

void
run_options_follow_store(struct run_options *o)
{
    const char **urls[] = {&o->set.place.object_store, &o->backends.place.object_store};

    for (size_t i = 0; i < 2; i++) {
        char *url = reseed_follow(env_posix(), o->set.place.data_dir, *urls[i]);

        if (url == NULL)
            return;
        mem_free(o->followed[i]);
        *urls[i] = o->followed[i] = url;
    }
    if (o->backends.next_store != NULL &&
        reseed_lies_in(o->backends.next_store, o->set.place.object_store)) {
        adopt_next_store(o);
        return;
    }
    LOG_WARN("the object store was re-seeded elsewhere; using the new one", "hint",
             "set --object-store to the URL in the data directory's file store-moved",
             NULL);
}
