/*
 * cluster.c - the members and the leader of a single server. A cluster uses members.c.
 *
 * The list has the real client URLs.  No server listens on its peer URL: clients print
 * it, and some use it to tell members apart, but none connects to it.
 *
 * Changes are checked in etcd's order.  Changes that etcd would carry out are refused
 * with the reason.  (When etcd adds a member, it has no quorum until that one has
 * started.)
 *
 * Threads: any; nothing here blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "base/memory.h"
#include "base/parse.h"
#include "format/servers.h"
#include "format/wire/fields.h"
#include "service/service_int.h"

/* etcd's port for peers. */
#define PEER_PORT "2380"

/* --- the member --------------------------------------------------------------------- */

/*
 * The advertised URLs, or else http://HOST:2380 with the host of the first client URL; for the
 * path of a socket, localhost.
 */
static void
peer_url(struct service *s, const char *client_urls, char *out)
{
    const char *host = strstr(client_urls, "://"), *end;
    int n;

    host = host != NULL ? host + 3 : "";
    end = host + strcspn(host, ",/");
    for (const char *p = host; p < end; p++)
        if (*p == ':' && memchr(p, ']', (size_t)(end - p)) == NULL)
            end = p;
    n = (int)(end - host);
    mutex_lock(&s->updated.lock);
    if (s->updated.peer_urls[0] != '\0')
        snprintf(out, PEER_URLS_BYTES, "%s", s->updated.peer_urls);
    else if (s->options.peer_url != NULL && !s->options.is_guest)
        snprintf(out, PEER_URLS_BYTES, "%s", s->options.peer_url);
    else if (n == 0 || n > PEER_URLS_BYTES - 20 || strncmp(client_urls, "unix", 4) == 0)
        snprintf(out, PEER_URLS_BYTES, "http://localhost:" PEER_PORT);
    else
        snprintf(out, PEER_URLS_BYTES, "http://%.*s:" PEER_PORT, n, host);
    mutex_unlock(&s->updated.lock);
}

static void
write_urls(struct chain *member, uint32_t field, const char *urls, const char *separator)
{
    for (const char *end; *urls != 0; urls = end + (*end != 0)) {
        end = urls + strcspn(urls, separator);
        wire_bytes_field(member, field, slice_of(urls, (size_t)(end - urls)));
    }
}

void
service_write_member(struct service_request *r, uint32_t field, uint64_t id,
                     const char *name, const char *peer_urls, const char *client_urls,
                     bool is_learner)
{
    const struct service_options *o = &r->service->options;
    struct response_header self;
    struct chain member;
    char *own_urls = NULL;

    if (o->client_urls != NULL && client_urls[0] != '\0') {
        node_header(r->service->node, &self);
        /* The client of a forwarded request cannot use our sockets. */
        client_urls = own_urls =
            o->client_urls(o->client_urls_arg,
                           id == self.member_id && !r->is_forwarded ? NULL : client_urls);
    }
    chain_init(&member);
    wire_varint_field(&member, PB_MEMBER_ID, id);
    wire_bytes_field(&member, PB_MEMBER_NAME, slice_str(name));
    write_urls(&member, PB_MEMBER_PEER_URLS, peer_urls, " ");
    write_urls(&member, PB_MEMBER_CLIENT_URLS, client_urls, ",");
    wire_varint_field(&member, PB_MEMBER_IS_LEARNER, is_learner);
    wire_message_field(&r->node.response, field, &member);
    mem_free(own_urls);
}

/* Every response of the Cluster service lists the members. */
void
service_members_write(struct service_request *r)
{
    struct response_header header;
    struct node_status status;
    char peer[PEER_URLS_BYTES];

    node_header(r->service->node, &header);
    header.revision = 0; /* the headers of the Cluster service have none */
    wire_header_field(&r->node.response, PB_HEADER, &header);
    if (r->service->router != NULL) {
        members_write(r, r->op == SERVICE_MEMBER_ADD ? PB_MEMBER_ADD_RESPONSE_MEMBERS
                                                     : PB_MEMBER_LIST_RESPONSE_MEMBERS);
        return;
    }
    node_status(r->service->node, &status);
    peer_url(r->service, status.advertise_urls, peer);
    service_write_member(r, PB_MEMBER_LIST_RESPONSE_MEMBERS, status.member_id,
                         status.name, peer, status.advertise_urls, false);
}

/*
 * --- peer URLs, by the rules of Go's net/url and of etcd
 * ------------------------------------------
 */

static bool
is_escaped_well(struct t4_slice s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] == '%' &&
            (i + 2 >= s.len || !strchr("0123456789abcdefABCDEF", s.data[i + 1]) ||
             !strchr("0123456789abcdefABCDEF", s.data[i + 2])))
            return false;
    return true;
}

static bool
is_letter(uint8_t c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static size_t
index_of(struct t4_slice s, char c)
{
    const uint8_t *found = s.len > 0 ? memchr(s.data, c, s.len) : NULL;

    return found != NULL ? (size_t)(found - s.data) : s.len;
}

static struct t4_slice
rest_of(struct t4_slice s, size_t from)
{
    return slice_of(s.data + from, s.len - from);
}

/* "host:port", or without a port.  The port is digits, or empty. */
static bool
is_host(struct t4_slice s, bool needs_port)
{
    size_t colon, close = 0;

    for (size_t i = 0; i < s.len; i++)
        if (!is_letter(s.data[i]) && !is_digit(s.data[i]) && s.data[i] < 0x80 &&
            !strchr("-_.~!$&'()*+,;=:[]<>\"", s.data[i]))
            return false;
    if (s.len > 0 && s.data[0] == '[') {
        close = index_of(s, ']');
        colon = close + 1;
    } else {
        colon = index_of(s, ':');
    }
    if (colon >= s.len)
        return !needs_port && colon == s.len;
    if (s.data[colon] != ':')
        return false;
    for (size_t i = colon + 1; i < s.len; i++)
        if (!is_digit(s.data[i]))
            return false;
    for (size_t i = close == 0 ? 0 : 1; i < colon; i++)
        if (i != close && (s.data[i] == '[' || s.data[i] == ']'))
            return false;
    return true;
}

/* [user@]host[:port] */
static bool
is_authority(struct t4_slice s, bool needs_port)
{
    struct t4_slice user;
    size_t n = s.len;

    while (n > 0 && s.data[n - 1] != '@')
        n--;
    user = slice_of(s.data, n > 0 ? n - 1 : 0);
    for (size_t i = 0; i < user.len; i++)
        if (!is_letter(user.data[i]) && !is_digit(user.data[i]) &&
            !strchr("-._:~!$&'()*+,;=%@", user.data[i]))
            return false;
    return is_escaped_well(user) && is_host(rest_of(s, n), needs_port);
}

/*
 * Checks the part after the scheme.  http: it must be a host with a port, and nothing
 * else.
 */
static bool
is_address(struct t4_slice s, bool http)
{
    struct t4_slice fragment = rest_of(s, index_of(s, '#')), path;
    bool has_host;

    s.len -= fragment.len;
    s.len = index_of(s, '?');
    if (!is_escaped_well(fragment))
        return false;
    if (s.len == 0 || s.data[0] != '/')
        return !http;
    has_host = s.len >= 2 && s.data[1] == '/';
    s = rest_of(s, has_host ? 2 : 0);
    path = rest_of(s, has_host ? index_of(s, '/') : 0);
    s.len -= path.len;
    if (has_host && !is_authority(s, http))
        return false;
    return http ? has_host && path.len == 0 : is_escaped_well(path);
}

static struct t4_slice
trimmed(const char *text)
{
    struct t4_slice s = slice_str(text);

    while (s.len > 0 && strchr(" \t\n\v\f\r", s.data[0]) != NULL)
        s = rest_of(s, 1);
    while (s.len > 0 && strchr(" \t\n\v\f\r", s.data[s.len - 1]) != NULL)
        s.len--;
    return s;
}

/* *address: the part after the scheme's colon. */
static bool
has_scheme(struct t4_slice url, const char *scheme, struct t4_slice *address)
{
    size_t n = strlen(scheme);

    if (url.len <= n || url.data[n] != ':')
        return false;
    for (size_t i = 0; i < n; i++)
        if ((url.data[i] | 0x20) != (uint8_t)scheme[i])
            return false;
    *address = rest_of(url, n + 1);
    return true;
}

static bool
is_peer_url(struct t4_slice url)
{
    struct t4_slice address;

    for (size_t i = 0; i < url.len; i++)
        if (url.data[i] < 0x20 || url.data[i] == 0x7f)
            return false;
    if (has_scheme(url, "http", &address) || has_scheme(url, "https", &address))
        return is_address(address, true);
    return (has_scheme(url, "unix", &address) || has_scheme(url, "unixs", &address)) &&
           is_address(address, false);
}

/* Is it the URL `peer`?  Schemes may differ in case. */
static bool
is_same_url(struct t4_slice url, const char *peer)
{
    struct t4_slice address, own = slice_str(peer);

    return has_scheme(url, "http", &address) &&
           slice_equal(address, rest_of(own, strlen("http:")));
}

/* --- changes ------------------------------------------------------------------------ */

static void
own_peer_url(const struct service_request *r, struct node_status *status, char *peer)
{
    node_status(r->service->node, status);
    peer_url(r->service, status->advertise_urls, peer);
}

void
service_member_add(struct service_request *r)
{
    struct node *node = r->service->node;
    enum etcd_error error =
        r->service->options.peer_url == NULL ? ETCD_CANNOT_GROW
        : node_has_store(node) && node_options_of(node)->commit_rule == RULE_LOCAL
            ? ETCD_NEEDS_SYNC_UPLOAD
            : ETCD_NEEDS_STORE;
    struct node_status status;
    char peer[PEER_URLS_BYTES];

    own_peer_url(r, &status, peer);
    for (size_t i = 0; i < r->member.n_urls; i++)
        if (is_same_url(trimmed(r->member.urls[i]), peer))
            error = ETCD_PEER_URL_EXISTS;
    service_refuse(r, error);
}

enum etcd_error
service_check_member_add(const struct service *, const struct service_request *r)
{
    for (size_t i = 0; i < r->member.n_urls; i++)
        if (!is_peer_url(trimmed(r->member.urls[i])))
            return ETCD_MEMBER_URLS;
    return r->member.n_urls > 0 ? ETCD_OK : ETCD_MEMBER_URLS;
}

bool
service_join_peer_urls(const struct service_request *r, char *out, size_t size)
{
    size_t n = 0;

    if (service_check_member_add(r->service, r) != ETCD_OK)
        return false;
    for (size_t i = 0; i < r->member.n_urls; i++) {
        struct t4_slice url = trimmed(r->member.urls[i]);

        if (url.len >= size - n || index_of(url, ' ') < url.len)
            return false;
        memcpy(out + n, url.data, url.len);
        n += url.len;
        out[n++] = i + 1 < r->member.n_urls ? ' ' : '\0';
    }
    return true;
}

static bool
is_this_member(const struct service_request *r)
{
    struct node_status status;

    node_status(r->service->node, &status);
    return r->member.id == status.member_id;
}

void
service_member_remove(struct service_request *r)
{
    service_refuse(r,
                   is_this_member(r) ? ETCD_NOT_ENOUGH_MEMBERS : ETCD_MEMBER_NOT_FOUND);
}

/* Nothing connects to a single t4 etcd as a peer, so it can list any URLs until it stops. */
static bool
take_peer_urls(const struct service_request *r)
{
    struct service *s = r->service;
    char urls[PEER_URLS_BYTES];

    if (s->options.peer_url == NULL || s->options.is_guest ||
        !service_join_peer_urls(r, urls, sizeof urls))
        return false;
    mutex_lock(&s->updated.lock);
    memcpy(s->updated.peer_urls, urls, sizeof urls);
    mutex_unlock(&s->updated.lock);
    return true;
}

/* An update to the current URLs succeeds.  etcd accepts any text as a URL here. */
void
service_member_update(struct service_request *r)
{
    struct node_status status;
    char peer[PEER_URLS_BYTES];

    own_peer_url(r, &status, peer);
    if (r->member.id != status.member_id) {
        service_refuse(r, ETCD_MEMBER_NOT_FOUND);
    } else if (take_peer_urls(r) || (r->member.n_urls == 1 &&
                                     is_same_url(slice_str(r->member.urls[0]), peer))) {
        service_members_write(r);
        service_answer(r, ETCD_OK);
    } else {
        service_refuse(r, ETCD_NO_PEER_URL);
    }
}

void
service_member_promote(struct service_request *r)
{
    service_refuse(r, is_this_member(r) ? ETCD_NOT_A_LEARNER : ETCD_MEMBER_NOT_FOUND);
}

void
service_move_leader(struct service_request *r)
{
    struct node_status status;

    node_status(r->service->node, &status);
    if (!node_leads(r->service->node))
        service_refuse(r, ETCD_NOT_LEADER);
    else if (r->transferee != status.member_id)
        service_refuse(r, ETCD_BAD_TRANSFEREE);
    else
        /* It already leads; etcd's answer has no header either. */
        service_answer(r, ETCD_OK);
}
