/*
 * server_key.h - the key with which this process signs simple tokens.
 *
 * The private half is only in memory, and is replaced every day.  A database lists the public
 * halves (data/accounts/signers.h), so no copy of its data is enough to make a token.  Any thread.
 *
 *   signature   "." base64url(first 8 bytes of the public key, Ed25519 signature of the token)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AUTH_SERVER_KEY_H
#define AUTH_SERVER_KEY_H

#include "base/env/thread.h"
#include "data/accounts/signers.h"

struct server_key {
    struct mutex lock; /* a leaf; protects the rest */
    uint8_t secret[32];
    struct token_signer current, previous; /* until_ms 0: none */
};

/* Start with zeros. */
void server_key_init(struct server_key *k);
void server_key_destroy(struct server_key *k);

/* Appends the signature to the token that begins at `from`. */
bool server_key_sign(struct server_key *k, uint64_t expires_ms, struct buffer *token,
                     size_t from);
/* False before the first signature. */
bool server_key_public(struct server_key *k, struct token_signer *out);

/* Returns the token without its signature, or all of it if it has none. */
struct t4_slice token_without_signature(struct t4_slice token);
/* True if this process, or a server that the accounts list, has signed it. */
bool server_key_verify(struct server_key *k, const struct accounts *a,
                       struct t4_slice token, uint64_t expires_ms);

#endif
