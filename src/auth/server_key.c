/*
 * server_key.c - see server_key.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth/server_key.h"

#include <openssl/err.h>
#include <openssl/evp.h>

#include "base/encode.h"

#define LIFETIME_MS (UINT64_C(24) * 3600 * 1000)
#define ID_BYTES 8u
#define SIGNATURE_BYTES 64u

void
server_key_init(struct server_key *k)
{
    mutex_init(&k->lock);
}

void
server_key_destroy(struct server_key *k)
{
    explicit_bzero(k->secret, sizeof k->secret);
    mutex_destroy(&k->lock);
}

/* [lock] Returns a key that may sign a token with that expiry, or NULL. */
static EVP_PKEY *
private_key(struct server_key *k, uint64_t expires_ms)
{
    struct token_signer next = {.until_ms = expires_ms + LIFETIME_MS};
    struct env *env = env_posix();
    size_t n = sizeof next.key;
    uint8_t secret[sizeof k->secret];
    EVP_PKEY *key;

    if (expires_ms <= k->current.until_ms)
        return EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, k->secret,
                                            sizeof k->secret);
    env->random(env->state, secret, sizeof secret);
    key = EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, NULL, secret, sizeof secret);
    if (key != NULL && EVP_PKEY_get_raw_public_key(key, next.key, &n) == 1) {
        memcpy(k->secret, secret, sizeof secret);
        k->previous = k->current;
        k->current = next;
    } else {
        EVP_PKEY_free(key);
        key = NULL;
    }
    explicit_bzero(secret, sizeof secret);
    return key;
}

bool
server_key_sign(struct server_key *k, uint64_t expires_ms, struct buffer *token,
                size_t from)
{
    uint8_t signature[ID_BYTES + SIGNATURE_BYTES];
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    size_t n = SIGNATURE_BYTES;
    EVP_PKEY *key;
    bool good;

    mutex_lock(&k->lock);
    key = private_key(k, expires_ms);
    memcpy(signature, k->current.key, ID_BYTES);
    mutex_unlock(&k->lock);
    good = context != NULL && key != NULL &&
           EVP_DigestSignInit(context, NULL, NULL, NULL, key) == 1 &&
           EVP_DigestSign(context, signature + ID_BYTES, &n, token->data + from,
                          token->len - from) == 1;
    if (good) {
        buffer_append_u8(token, '.');
        base64url_append(token, slice_of(signature, sizeof signature));
    }
    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return good;
}

bool
server_key_public(struct server_key *k, struct token_signer *out)
{
    mutex_lock(&k->lock);
    *out = k->current;
    mutex_unlock(&k->lock);
    return out->until_ms != 0;
}

struct t4_slice
token_without_signature(struct t4_slice token)
{
    const uint8_t *dot = memchr(token.data, '.', token.len);

    return dot != NULL ? slice_of(token.data, (size_t)(dot - token.data)) : token;
}

/* A server that cannot write, such as a standby's, still accepts its own tokens. */
static bool
find_own(struct server_key *k, const uint8_t id[ID_BYTES], struct token_signer *out)
{
    mutex_lock(&k->lock);
    *out = memcmp(k->current.key, id, ID_BYTES) == 0 ? k->current : k->previous;
    mutex_unlock(&k->lock);
    return out->until_ms != 0 && memcmp(out->key, id, ID_BYTES) == 0;
}

static bool
is_signature(const struct token_signer *signer, const uint8_t *signature,
             struct t4_slice text)
{
    EVP_PKEY *key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, signer->key,
                                                sizeof signer->key);
    EVP_MD_CTX *context = EVP_MD_CTX_new();
    bool good =
        context != NULL && key != NULL &&
        EVP_DigestVerifyInit(context, NULL, NULL, NULL, key) == 1 &&
        EVP_DigestVerify(context, signature, SIGNATURE_BYTES, text.data, text.len) == 1;

    EVP_MD_CTX_free(context);
    EVP_PKEY_free(key);
    ERR_clear_error();
    return good;
}

bool
server_key_verify(struct server_key *k, const struct accounts *a, struct t4_slice token,
                  uint64_t expires_ms)
{
    struct t4_slice text = token_without_signature(token);
    struct token_signer signer;
    struct buffer bytes = {0};
    bool good = text.len < token.len &&
                base64url_decode(&bytes, slice_of(token.data + text.len + 1,
                                                  token.len - text.len - 1)) &&
                bytes.len == ID_BYTES + SIGNATURE_BYTES &&
                (find_own(k, bytes.data, &signer) ||
                 accounts_find_signer(a, slice_of(bytes.data, ID_BYTES), &signer)) &&
                expires_ms <= signer.until_ms &&
                is_signature(&signer, bytes.data + ID_BYTES, text);

    buffer_free(&bytes);
    return good;
}
