/*
 * mutual.h - mutual TLS 1.3 between the servers of a cluster.
 *
 * With a CA, the handshake verifies both certificates. Without one, it only proves that each
 * side has its key, and the caller must check the fingerprint. While a cluster changes from
 * keys to a CA, either proof will do. Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TLS_MUTUAL_H
#define TLS_MUTUAL_H

#include "api/tls/tls.h"

#define TLS_FINGERPRINT_BYTES 32 /* SHA-256 of the public key */

struct mutual_tls;
struct peers_settings;

/* Reads the files of --peer-tls-*, if any. `set` must outlive the result. */
t4_status mutual_open(const struct peers_settings *set, struct mutual_tls **out,
                      struct error *error);
/* Call this next if there is no CA. Reads the key in `dir`, or creates it. */
t4_status mutual_use_own_key(struct mutual_tls *m, const char *dir,
                             uint8_t fingerprint[TLS_FINGERPRINT_BYTES],
                             struct error *error);
/*
 * Or this, if there is a CA. A server that `was_listed` with a key, and still has that in `dir`,
 * goes on accepting keys, and gets its certificate's fingerprint to list. `dir` must outlive `m`.
 */
void mutual_begin_change(struct mutual_tls *m, const char *dir, bool was_listed,
                         uint8_t fingerprint[TLS_FINGERPRINT_BYTES]);
/* From now on only the CA counts. It deletes the key, so that this outlasts a restart. */
void mutual_end_change(struct mutual_tls *m);
bool mutual_has_ca(const struct mutual_tls *m);
bool mutual_accepts_keys(const struct mutual_tls *m);
/* Call this often. Once a minute it rereads the files, and warns before they expire. */
void mutual_refresh(struct mutual_tls *m);
void mutual_render_metrics(const struct mutual_tls *m, struct buffer *out);
void mutual_free(struct mutual_tls *m);

/* Returns NULL if memory runs out. */
struct tls_session *mutual_session(struct mutual_tls *m, bool accepts,
                                   struct tls_wire *w);
/* Continues the handshake. OK: done. BUSY: it needs more input. DENIED: it failed. */
t4_status mutual_handshake(struct tls_session *s, struct error *error);
/* Has the CA vouched for the peer? Ask after the handshake. */
bool mutual_peer_is_certified(const struct tls_session *s);
bool mutual_peer_has_key(const struct tls_session *s,
                         const uint8_t fingerprint[TLS_FINGERPRINT_BYTES]);

#endif
