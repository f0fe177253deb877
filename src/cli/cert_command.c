/*
 * cert_command.c - t4 cert: certificates for a server and its clients.
 *
 * Runs on: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>
#include <unistd.h>

#include "cli/commands.h"
#include "cli/output.h"
#include "cli/password.h"
#include "cli/target.h"
#include "cli/words.h"
#include "format/wire/failure.h"
#include "server/run.h"
#include "tools/cert/cert.h"

#define DAY_S INT64_C(86400)
#define SOON_S (14 * DAY_S)
#define RENEWAL_S (30 * DAY_S) /* around the end; at most a third of the lifetime */

struct cert_flags {
    const char *dir, *hosts, *password_file;
    struct text_list clients;
    int64_t days;
};

static struct text_list
clients_of(const struct cert_flags *f)
{
    static const char *usual[] = {"client"};

    return f->clients.n > 0 ? f->clients : (struct text_list){usual, 1};
}

/* Lists this machine's names, followed by the given ones. */
static void
add_own_names(const char *given, char *out, size_t n)
{
    char own[256] = "";

    if (gethostname(own, sizeof own - 1) != 0 ||
        own[strspn(own,
                   "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.")] !=
            '\0')
        own[0] = '\0';
    snprintf(out, n, "localhost,127.0.0.1,::1%s%s%s%s", own[0] != '\0' ? "," : "", own,
             given != NULL ? "," : "", given != NULL ? given : "");
}

static void
print_usage(const struct invocation *v, const struct cert_flags *f)
{
    const char *d = shell_word(v, f->dir), *client = shell_word(v, clients_of(f).text[0]);
    const char *host = f->hosts != NULL ? f->hosts : "127.0.0.1";
    bool is_wildcard = host[0] == '*'; /* which no client can connect to */
    int n = (int)strcspn(host, ", ") - is_wildcard;
    bool v6 = memchr(host, ':', (size_t)n) != NULL;

    printf("\nserver:  t4 run %s--client-tls-dir=%s\n",
           f->hosts != NULL ? "" : "--listen=127.0.0.1:3379 ", d);
    printf("client:  t4 --endpoints=https://%s%.*s%s:3379 --cert=%s/%s.pem get KEY\n",
           v6            ? "["
           : is_wildcard ? "NAME"
                         : "",
           n, host + is_wildcard, v6 ? "]" : "", d, client);
}

/* Clients that use a name which the new certificate lacks can no longer connect. */
static void
warn_of_lost_hosts(const struct invocation *v, char *before, const char *after)
{
    struct buffer list = {0};
    const char *host;

    buffer_printf(&list, ",%s,", after);
    while ((host = strsep(&before, ",")) != NULL) {
        char entry[260];

        snprintf(entry, sizeof entry, ",%s,", host);
        if (host[0] != '\0' && strcasestr((const char *)list.data, entry) == NULL)
            command_warn(v,
                         "the new certificate is not valid for %s; to keep that name, "
                         "add it to --host",
                         host);
    }
    buffer_free(&list);
}

static t4_status
issue(const struct invocation *v, struct authority *a,
      const struct certificate_request *r, struct error *error)
{
    const char *dir = ((const struct cert_flags *)v->flags)->dir;
    struct buffer before = {0}, after = {0};
    t4_status status;

    authority_hosts(a, r->name, &before);
    status = authority_issue(a, r, error);
    if (status == T4_OK && r->hosts == NULL) {
        printf("issued %s/%s.pem and %s.key\n  for the user %s; browsers import %s.p12, "
               "%s\n",
               dir, r->name, r->name, r->name, r->name,
               r->bundle_password != NULL ? "with your password"
                                          : "with an empty password");
    } else if (status == T4_OK) {
        authority_hosts(a, r->name, &after);
        printf("issued %s/%s.pem and %s.key\n  for %.*s\n", dir, r->name, r->name,
               SLICE_ARGS(buffer_slice(&after)));
        if (before.len > 0)
            printf("  it replaces a certificate for %.*s\n",
                   SLICE_ARGS(buffer_slice(&before)));
        fflush(stdout);
        buffer_append_u8(&before, '\0');
        buffer_append_u8(&after, '\0');
        warn_of_lost_hosts(v, (char *)before.data, (const char *)after.data);
    }
    buffer_free(&before);
    buffer_free(&after);
    return status;
}

/* Without --host, a renewal keeps the hosts, and a new client leaves the server alone. */
static t4_status
issue_server(const struct invocation *v, struct authority *a, bool new_ca,
             struct certificate_request r, struct error *error)
{
    const struct cert_flags *f = v->flags;
    struct buffer hosts = {0};
    t4_status status = T4_OK;

    if (f->hosts == NULL)
        authority_hosts(a, r.name, &hosts);
    if (hosts.len > 0) {
        buffer_append_u8(&hosts, '\0');
        r.hosts = (const char *)hosts.data;
    }
    if (new_ca || hosts.len == 0 || !flag_given(v, "client"))
        status = issue(v, a, &r, error);
    buffer_free(&hosts);
    return status;
}

/* Renews another client of the folder if it is near its end, or says why not. */
static t4_status
renew_client(const struct invocation *v, struct authority *a,
             const struct issued_client *c, struct error *error)
{
    const struct cert_flags *f = v->flags;
    const struct certificate_request r = {c->name, NULL, c->days, NULL};
    const struct text_list named = clients_of(f);
    int64_t left = c->end - (int64_t)time(NULL);

    for (size_t i = 0; i < named.n; i++)
        if (strcmp(c->name, named.text[i]) == 0)
            return T4_OK;
    if (flag_given(v, "client") || llabs(left) > MIN(RENEWAL_S, c->days * DAY_S / 3)) {
        if (left < SOON_S)
            command_warn(v, "%s/%s.pem %s; renew it with --client=%s --days=%d", f->dir,
                         c->name, left > 0 ? "expires soon" : "has expired",
                         shell_word(v, c->name), c->days);
    } else if (!c->is_own) {
        command_warn(v, "%s/%s.pem was not renewed, because another tool has made it",
                     f->dir, c->name);
    } else if (authority_check_bundle(a, &r, &(struct error){0}) != T4_OK) {
        command_warn(v,
                     "%s/%s.pem was not renewed, because its .p12 file has a password; "
                     "renew it with --client=%s --p12-password-file=FILE",
                     f->dir, c->name, shell_word(v, c->name));
    } else {
        return issue(v, a, &r, error);
    }
    return T4_OK;
}

static t4_status
renew_clients(const struct invocation *v, struct authority *a, struct error *error)
{
    const struct cert_flags *f = v->flags;
    int64_t left = authority_end(a) - (int64_t)time(NULL);
    struct buffer all = {0};
    t4_status status = authority_clients(a, &all, error);
    const struct issued_client *list = (const void *)all.data;

    for (size_t i = 0; i < all.len / sizeof *list && status == T4_OK; i++)
        status = renew_client(v, a, &list[i], error);
    buffer_free(&all);
    if (left < (f->days - 1) * DAY_S)
        command_warn(v,
                     "the CA expires in %d days, and its certificates with it; make a "
                     "new one in an empty folder",
                     (int)(left / DAY_S));
    return status;
}

static const char *
file_path(const struct invocation *v, const char *name, const char *ending)
{
    return pool_printf(v->pool, "%s/%s.%s", ((const struct cert_flags *)v->flags)->dir,
                       name, ending);
}

static void
print_files(const struct invocation *v, bool new_ca)
{
    const char *client = clients_of(v->flags).text[0];

    PRINT_FACTS(TEXT_FACT("ca", file_path(v, "ca", "pem")), BOOL_FACT("new_ca", new_ca),
                TEXT_FACT("server_cert", file_path(v, "server", "pem")),
                TEXT_FACT("server_key", file_path(v, "server", "key")),
                TEXT_FACT("client_cert", file_path(v, client, "pem")),
                TEXT_FACT("client_key", file_path(v, client, "key")),
                TEXT_FACT("client_p12", file_path(v, client, "p12")));
}

static int
cert(struct invocation *v)
{
    const struct cert_flags *f = v->flags;
    char hosts[1500];
    const struct certificate_request server = {"server", hosts, (int)f->days, NULL};
    const struct text_list clients = clients_of(f);
    struct certificate_request client = {.days = (int)f->days};
    struct authority *authority;
    struct error error = {0};
    t4_status status;
    bool made = false;

    for (size_t i = 0; i < clients.n; i++) {
        client.name = clients.text[i];
        if (strcmp(client.name, server.name) == 0)
            return misused(v, "choose another name",
                           "--client: \"server\" is the server's name");
        if (certificate_request_check(&client, &error) != T4_OK)
            return complain(v, &error, EXIT_USAGE);
    }
    if (f->hosts != NULL && strlen(f->hosts) > 1100)
        return misused(v, "list fewer, or use a wildcard",
                       "--host: there are too many names");
    add_own_names(f->hosts, hosts, sizeof hosts);
    if (certificate_request_check(&server, &error) != T4_OK ||
        (f->password_file != NULL &&
         password_read_new(v, f->password_file, &client.bundle_password, &error) !=
             T4_OK))
        return complain(v, &error, EXIT_USAGE);
    status = authority_open(env_posix(), f->dir, &authority, &made, &error);
    if (status == T4_OK && made)
        printf("created the CA %s/ca.pem; keep ca.key away from servers and clients\n",
               f->dir);
    for (size_t i = 0; i < clients.n && status == T4_OK; i++) {
        client.name = clients.text[i];
        status = authority_check_bundle(authority, &client, &error);
    }
    if (status == T4_OK)
        status = issue_server(v, authority, made, server, &error);
    for (size_t i = 0; i < clients.n && status == T4_OK; i++) {
        client.name = clients.text[i];
        status = issue(v, authority, &client, &error);
    }
    if (status == T4_OK)
        status = renew_clients(v, authority, &error);
    authority_free(authority);
    if (status != T4_OK)
        return complain(v, &error, status == T4_E_INVALID ? EXIT_USAGE : EXIT_FAILED);
    print_files(v, made);
    print_usage(v, f);
    return EXIT_OK;
}

static const struct flag cert_flags[] = {
    FLAG(cert_flags, dir, "dir", PATH, "DIR", "folder for the files; created if needed",
         .default_text = "t4-certs"),
    FLAG(cert_flags, hosts, "host", TEXT, "NAME[,NAME...]",
         "names and addresses that clients connect to, in addition to localhost and this "
         "machine's name"),
    FLAG(cert_flags, clients, "client", LIST, "NAME",
         "a client's user name, and the name of its files; repeat it for more clients "
         "(default client)"),
    FLAG(cert_flags, days, "days", NUMBER, "N", "how long the certificates are valid",
         .default_text = "365", .valid = "1 to 3650"),
    FLAG(cert_flags, password_file, "p12-password-file", PATH, "FILE",
         "protect the client's .p12 file with the password in this file; macOS and iOS "
         "need one"),
    FLAGS_END,
};

const struct command cert_command = {
    .name = "cert",
    .what = "make certificates for a server and its clients",
    .usage = "[--dir=DIR] [--host=NAME[,NAME...]] [--client=NAME]... [--days=N]",
    .text =
        "Run it again to renew the server and the clients that are near their end, or\n"
        "with --client to add a client.  The CA stays, and a running server picks up\n"
        "the new files at the next connection.\n",
    .flags = cert_flags,
    .flags_bytes = sizeof(struct cert_flags),
    .takes = GIVES_ADVICE,
    .run = cert,
};
