/*
 * signers.h - the public keys of the servers that may sign tokens.
 *
 *   "auth/signers"   u8 format (1), varint tokens_since, then for each key, newest first:
 *                    32 bytes Ed25519 public key, u64 until_ms
 *
 * The keys count only while `tokens_since` is that of the state.  So whatever voids all tokens,
 * such as a fork or a promotion, also ends the trust in them.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_SIGNERS_H
#define ACCOUNTS_SIGNERS_H

#include "data/accounts/accounts.h"

#define ACCOUNTS_SIGNERS_KEY ACCOUNTS_PREFIX "signers"
#define SIGNERS_MAX 64u /* a further one replaces the oldest */
#define SIGNER_KEY_BYTES 32u

struct token_signer {
    uint8_t key[SIGNER_KEY_BYTES];
    uint64_t until_ms; /* none of its tokens expires later */
};

/* Finds the key that begins with these bytes. */
bool accounts_find_signer(const struct accounts *a, struct t4_slice id,
                          struct token_signer *out);

/*
 * A server adds its key by changing the password of the empty name, with the encoded key as the
 * hash.  So a follower can forward it.  The service never lets a client make such a request.
 */
void signer_encode(struct buffer *out, const struct token_signer *s);
bool accounts_request_adds_signer(const struct accounts_request *q);

/* For the rest of this folder. */
struct t4_slice accounts_signer_record(const struct accounts *a); /* may be empty */
bool signer_record_is_valid(struct t4_slice value);
enum etcd_error signers_add(const struct accounts *a, struct t4_slice encoded,
                            struct auth_records *records);

#endif
