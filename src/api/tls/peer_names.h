/*
 * peer_names.h - etcd's further checks of a peer's certificate, for t4 etcd.
 *
 * Call them after the handshake, if the CA has vouched for the peer.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TLS_PEER_NAMES_H
#define TLS_PEER_NAMES_H

#include "api/tls/tls.h"

/* Bits of a set. */
enum peer_check {
    PEER_CHECK_HOST = 1 << 0,    /* a peer that we dial has the name that we dial */
    PEER_CHECK_ADDRESS = 1 << 1, /* a peer that dials us does so from one of its names */
    PEER_CHECK_CLIENT = 1 << 2   /* and its certificate is also for clients */
};

/* Both return DENIED if the peer fails a check. */
t4_status peer_check_dialed(const struct tls_session *s, unsigned checks,
                            const char *host, struct error *error);
/* This one may wait for the DNS.  `cancelled` ends most of those waits. */
t4_status peer_check_accepted(const struct tls_session *s, unsigned checks, int fd,
                              const _Atomic bool *cancelled, struct error *error);

#endif
