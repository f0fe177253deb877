/*
 * token.h - a format of tokens: how claims become signed text, and back.
 *
 * There are two formats: t4's own (simple.c) and JWT (jwt.h).  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AUTH_TOKEN_H
#define AUTH_TOKEN_H

#include "data/accounts/accounts.h"

#define TOKEN_BYTES_MAX 16384u /* Entra ID lists up to 200 groups, in about 12 KB */

struct token_claims {
    struct buffer user;
    uint64_t revision;   /* the auth revision at the login */
    uint64_t expires_ms; /* wall clock */
    uint64_t issued_ms;  /* only from another issuer; 0: unknown */
};

/* Where and when a token is made or read. */
struct token_scope {
    const char *database; /* the same on all its servers; differs for a branch */
    const struct accounts *accounts;
    uint64_t now_ms;
    bool is_guest; /* it shares the server's keys, so a token must name it */
    uint64_t
        salt; /* not 0: part of the signature, where the key is stored with the data */
};

struct token_format {
    uint64_t ttl_ms;
    /*
     * The token behaves like a session: each use extends it, and it stays current when
     * users or roles change.  read() then decides whether it is still valid.
     */
    bool is_session;
    /* Appends a token for a user who exists. */
    enum etcd_error (*make)(const struct token_format *f, const struct token_scope *scope,
                            const struct token_claims *claims, struct buffer *out);
    /*
     * Verifies any bytes, but not the expiry.  Start with zeros in *claims, and free its
     * user in any case.
     */
    bool (*read)(const struct token_format *f, const struct token_scope *scope,
                 struct t4_slice token, struct token_claims *claims);
};

struct token_format simple_token_format(uint64_t ttl_ms);

#endif
