/*
 * simple.c - t4's own tokens, which take the place of etcd's "simple" ones.
 *
 *   base64url(u8 format (1), varint revision, varint expires_ms, user, 24 bytes of MAC)
 *
 * The MAC is HMAC-SHA-256 with the token key of the accounts.  It also covers the
 * database's id and the user's password hash, which the token does not contain.  So no
 * list of revoked tokens is needed: a new password or a new key breaks the MAC.
 *
 * Every copy of the data has that key.  So from data format 7 on, a token also needs the signature
 * of a server (server_key.h).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <openssl/crypto.h>
#include <openssl/hmac.h>

#include "auth/token.h"
#include "base/encode.h"

#define TOKEN_FORMAT 1
#define MAC_BYTES 24

static bool
compute_mac(const struct token_scope *scope, const struct token_claims *claims,
            uint8_t mac[EVP_MAX_MD_SIZE])
{
    const struct accounts *a = scope->accounts;
    const struct auth_user *user =
        accounts_user(a, accounts_find_user(a, buffer_slice(&claims->user)));
    struct buffer text = {0};
    bool good;

    if (user == NULL)
        return false;
    buffer_append(&text, scope->database, strlen(scope->database) + 1);
    buffer_append_u64(&text, claims->revision);
    buffer_append_u64(&text, claims->expires_ms);
    buffer_append_u64(&text, user->tokens_since);
    buffer_append_u64(&text, user->name.len);
    buffer_append_slice(&text, user->name);
    buffer_append_slice(&text, user->password_hash);
    if (scope->salt != 0)
        buffer_append_u64(&text, scope->salt);
    good = HMAC(EVP_sha256(), accounts_state(a)->token_key, TOKEN_KEY_BYTES, text.data,
                text.len, mac, NULL) != NULL;
    buffer_free(&text);
    return good;
}

static enum etcd_error
make_simple(const struct token_format *, const struct token_scope *scope,
            const struct token_claims *claims, struct buffer *out)
{
    uint8_t mac[EVP_MAX_MD_SIZE];
    struct buffer bytes = {0};

    if (!compute_mac(scope, claims, mac))
        return ETCD_AUTH_UNAVAILABLE;
    buffer_append_u8(&bytes, TOKEN_FORMAT);
    buffer_append_varint(&bytes, claims->revision);
    buffer_append_varint(&bytes, claims->expires_ms);
    buffer_append_slice(&bytes, buffer_slice(&claims->user));
    buffer_append(&bytes, mac, MAC_BYTES);
    base64url_append(out, buffer_slice(&bytes));
    buffer_free(&bytes);
    return ETCD_OK;
}

static bool
verify(const struct token_scope *scope, struct byte_reader r, struct token_claims *claims)
{
    uint8_t mac[EVP_MAX_MD_SIZE];

    if (reader_u8(&r) != TOKEN_FORMAT)
        return false;
    claims->revision = reader_varint(&r);
    claims->expires_ms = reader_varint(&r);
    if (reader_left(&r) <= MAC_BYTES)
        return false;
    buffer_append_slice(&claims->user, reader_bytes(&r, reader_left(&r) - MAC_BYTES));
    return compute_mac(scope, claims, mac) && CRYPTO_memcmp(mac, r.next, MAC_BYTES) == 0;
}

static bool
read_simple(const struct token_format *, const struct token_scope *scope,
            struct t4_slice token, struct token_claims *claims)
{
    struct buffer bytes = {0};
    bool good = base64url_decode(&bytes, token) &&
                verify(scope, reader_of(buffer_slice(&bytes)), claims);

    buffer_free(&bytes);
    return good;
}

struct token_format
simple_token_format(uint64_t ttl_ms)
{
    return (struct token_format){ttl_ms, true, make_simple, read_simple};
}
