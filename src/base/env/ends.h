/*
 * ends.h - when the credentials end that this process uses, or that its clients present.
 *
 * TLS, the plugins and the mirror report here, and the health checks read it.  The memory is
 * fixed: when it is full, the earliest ends stay.  Times are in seconds since 1970.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_ENV_ENDS_H
#define BASE_ENV_ENDS_H

#include "base/buffer.h"
#include "base/env/peer.h"

#define END_NAME_BYTES 100
#define END_NEVER INT64_MAX

struct known_end {
    int64_t at;
    char name[END_NAME_BYTES]; /* what it is, or a client's common name */
    /* The rest is only for clients. */
    bool is_clients;
    bool is_of_ca; /* a CA of its chain ends first */
    char ca_name[END_NAME_BYTES];
    char host[PEER_HOST_BYTES];  /* where it last came from */
    char tenant[END_NAME_BYTES]; /* whose CA has verified it; "": the server's */
    uint64_t ca_hash;            /* which version of the tenant's CA */
};

/* One of the process's own.  It replaces the end of that name; END_NEVER withdraws it. */
void ends_announce(const char *name, int64_t at);

/*
 * A client has presented a chain, which outdates that name's earlier ends.  It counts as in use
 * until ends_release() gets the result, and for a day after that.  A refused one counts for a
 * few minutes, and needs no release.
 */
uint64_t ends_present(const struct known_end *end, bool was_refused);
void ends_release(uint64_t ticket); /* 0 does nothing */

/* Appends a struct known_end for each one in use that ends before this time. */
void ends_list(int64_t before, struct buffer *out);

#endif
