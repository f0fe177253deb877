/*
 * servers.h - the object `servers`, which lists the servers of a cluster.
 *
 * A second object, `addresses`, has the IP addresses of servers that advertise a name. It is
 * apart because version 0.3.0 takes a further line in `servers` for damage.
 *
 * Format 2 of `servers` adds what MemberAdd has announced. It needs data format 4, and a list
 * without such facts keeps format 1. Format 3 adds peer URLs in the same way, and needs data format 6.
 *
 * Both are text records (text.h). Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_SERVERS_H
#define FORMAT_SERVERS_H

#include "base/buffer.h"

#define SERVERS_KEY "servers"
#define ADDRESSES_KEY "addresses"
#define ADOPTED_KEY "adopted" /* used values of --adopt-store, and the first snapshot */
#define FLEET_KEY "fleet"     /* the URL of the fleet that serves this database */
#define SERVERS_MAX 16u
#define SERVERS_REMOVED_MAX 32u
#define SERVERS_TEXT_MAX 65536u
#define FINGERPRINT_BYTES 32
#define PEER_URLS_BYTES 512

struct numeric_address {
    char ip[64], port[8]; /* both empty if there is none */
};

struct listed_server {
    uint64_t id; /* the member id of its data directory */
    char name[256];
    char host[256], port[8];                /* where its peers connect */
    char client_urls[1024];                 /* comma-separated */
    uint8_t fingerprint[FINGERPRINT_BYTES]; /* SHA-256 of its public key */
    bool is_replica;
    bool was_promoted;              /* so --replica no longer applies */
    struct numeric_address numeric; /* from `addresses`: for when `host` fails */
    uint64_t announced_id; /* what MemberAdd returned, if that is not `id`; else 0 */
    bool was_learner;      /* MemberAdd said so, which has the effect of --replica */
    /* For MemberList, separated by spaces.  If it is empty, the plain URL is listed. */
    char peer_urls[PEER_URLS_BYTES];
};

/* A member that has been added, but has not started.  Nothing but MemberList counts it. */
struct announced_server {
    uint64_t id;
    char peer_urls[PEER_URLS_BYTES]; /* separated by spaces */
    bool is_learner;
};

struct server_list {
    uint64_t version; /* increases with each write, so no ETag repeats */
    uint32_t n, n_removed, n_announced;
    struct listed_server server[SERVERS_MAX];
    uint64_t removed[SERVERS_REMOVED_MAX]; /* these ids may not return; oldest first */
    struct announced_server announced[SERVERS_MAX];
};

void servers_encode(struct buffer *out, const struct server_list *list);
/* CORRUPT: the text is damaged, or has an unknown format. */
t4_status servers_decode(struct t4_slice text, struct server_list *out);
/* The same for `addresses`, which has only `id` and `numeric` of each server. */
void addresses_encode(struct buffer *out, const struct server_list *list);
t4_status addresses_decode(struct t4_slice text, struct server_list *out);

static inline bool
numeric_address_equal(const struct numeric_address *a, const struct numeric_address *b)
{
    return strcmp(a->ip, b->ip) == 0 && strcmp(a->port, b->port) == 0;
}

static inline bool
servers_advertise_alike(const struct listed_server *a, const struct listed_server *b)
{
    return strcmp(a->host, b->host) == 0 && strcmp(a->port, b->port) == 0;
}

/* A server that relies on a CA alone lists zeros. */
static inline bool
servers_has_key(const struct listed_server *s)
{
    static const uint8_t none[FINGERPRINT_BYTES];

    return memcmp(s->fingerprint, none, sizeof none) != 0;
}

/* Writes https://HOST:PORT. */
void servers_plain_url(const struct listed_server *s, char out[PEER_URLS_BYTES]);
/* Sets `peer_urls`, or empties it if the plain URL says the same or they do not fit. */
void servers_set_urls(struct listed_server *s, const char *urls);

/* Returns NULL if the server is not listed. */
struct listed_server *servers_find(struct server_list *list, uint64_t id);

#endif
