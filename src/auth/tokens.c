/*
 * tokens.c - a cache of verified tokens, so that a request costs no cryptography.
 *
 * The cache also remembers how far use has extended a token.  Nothing else is lost with an
 * entry: the token is verified again, and its signed expiry applies.  Only tokens with a
 * valid signature get in.  When the cache is full, the user with the most tokens loses the
 * least recently used one, so that nobody can end the sessions of others.
 *
 * A guest that closes leaves its sessions in a second cache of its host, so that they outlast
 * its sleep.  That cache only vouches for the signature, and supplies the expiry.  The guest
 * checks the MAC again.
 *
 * Lock: tokens.lock is a leaf.  Signatures are checked without it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth/tokens.h"

#include <strings.h>
#include <sys/queue.h>
#include <time.h>

#include "auth/server_key.h"
#include "base/env/pages.h"
#include "base/env/thread.h"
#include "base/hash_table.h"
#include "base/memory.h"
#include "base/usage/tally.h"

#define CACHE_BYTES (8u << 20) /* about 50,000 simple tokens */
#define SCHEME "Bearer "
#define GUEST_PART 32u  /* of the cache, since thousands of guests may be awake */
#define BLOCK_BYTES 16u /* no token is shorter */

struct verified {
    struct hash_link link;
    TAILQ_ENTRY(verified) by_use;
    uint32_t owner; /* in the tally */
    uint64_t revision, expires_ms, issued_ms;
    bool is_void;     /* by a revocation in the same accounts as `user` */
    bool is_unsigned; /* a simple token without a server's signature */
    uint64_t serial;  /* of the accounts that `user` belongs to */
    size_t user;
    struct foreign_identity *foreign; /* NULL: a local user */
    size_t size;                      /* including the identity */
    struct t4_slice token, name;      /* in `bytes` */
    uint8_t bytes[];
};

struct tokens {
    const struct token_format *format;
    struct verifiers *verifiers; /* NULL: no foreign tokens */
    char *database;
    const char *guest;     /* its name, if the database is one */
    struct tokens *parked; /* [lock to set] the host owns it; its "users" are guests */
    struct tokens *host;   /* or itself */
    struct server_key key; /* only the host's is used */
    bool (*requires_signatures)(void *arg); /* may be NULL */
    void *arg;
    _Atomic uint64_t salt;
    size_t max_bytes;
    token_clock *now_ms;
    uint64_t seed;
    struct mutex lock;
    /* [lock] For each owner, least recently used first. */
    TAILQ_HEAD(use_order, verified) by_use[TALLY_OWNERS];
    struct tally tally;      /* [lock] in bytes */
    size_t bytes;            /* [lock] */
    struct hash_table cache; /* [lock] */
};

/* --- the cache [lock] --------------------------------------------------------------- */

static uint64_t
hash_of(const struct tokens *t, struct t4_slice token)
{
    const uint8_t *signature = token.data + token.len - BLOCK_BYTES;

    return hash_bytes(t->seed, signature, BLOCK_BYTES);
}

/* Takes the same time wherever they differ.  CRYPTO_memcmp() is too slow for a JWT. */
static bool
is_same_secret(struct t4_slice a, struct t4_slice b)
{
    uint64_t __attribute__((vector_size(BLOCK_BYTES))) difference, x, y;

    if (a.len != b.len)
        return false;
    /* The last block first.  It may overlap the one before it. */
    memcpy(&x, a.data + a.len - BLOCK_BYTES, BLOCK_BYTES);
    memcpy(&y, b.data + b.len - BLOCK_BYTES, BLOCK_BYTES);
    difference = x ^ y;
#pragma GCC unroll 4
    for (size_t i = 0; i < a.len - BLOCK_BYTES; i += BLOCK_BYTES) {
        memcpy(&x, a.data + i, BLOCK_BYTES);
        memcpy(&y, b.data + i, BLOCK_BYTES);
        difference |= x ^ y;
    }
    return (difference[0] | difference[1]) == 0;
}

static struct verified *
find(struct tokens *t, struct t4_slice token)
{
    struct verified *v = hash_table_find(&t->cache, hash_of(t, token));

    while (v != NULL && !is_same_secret(v->token, token))
        v = hash_table_find_next(&v->link);
    return v;
}

static void
evict(struct tokens *t, struct verified *v)
{
    hash_table_remove(&t->cache, &v->link);
    TAILQ_REMOVE(&t->by_use[v->owner], v, by_use);
    t->bytes -= v->size;
    t->tally.amount[v->owner] -= v->size;
    explicit_bzero(v->bytes, v->token.len);
    foreign_identity_unref(v->foreign);
    mem_free(v);
}

/* Or dead tokens of many small users would stay, and live ones of a large user would go. */
static void
evict_expired(struct tokens *t)
{
    uint64_t now_ms = t->now_ms();

    for (uint32_t i = 0; i < TALLY_OWNERS; i++) {
        struct verified *v = TAILQ_FIRST(&t->by_use[i]);

        if (v != NULL && v->expires_ms <= now_ms)
            evict(t, v);
    }
}

static void
shrink_to(struct tokens *t, size_t bytes, uint32_t newcomer)
{
    while (t->bytes > bytes)
        evict(t, TAILQ_FIRST(&t->by_use[tally_loser(&t->tally, newcomer)]));
}

/* Takes over the reference to `foreign`, which may be NULL. */
static struct verified *
find_or_add(struct tokens *t, struct t4_slice token, const struct token_claims *claims,
            struct foreign_identity *foreign)
{
    struct verified *v = find(t, token);
    uint32_t owner = tally_owner(buffer_slice(&claims->user));
    size_t own = sizeof *v + token.len + claims->user.len;
    size_t size = own + (foreign != NULL ? foreign->size : 0);

    if (v != NULL && foreign == NULL)
        return v;
    if (v != NULL)
        evict(t, v);
    if (t->bytes > t->max_bytes - size)
        evict_expired(t);
    shrink_to(t, t->max_bytes - size, owner);
    v = mem_zalloc(own);
    v->owner = owner;
    v->size = size;
    v->foreign = foreign;
    v->revision =
        t->format->is_session || foreign != NULL ? UINT64_MAX : claims->revision;
    v->expires_ms = claims->expires_ms;
    v->issued_ms = claims->issued_ms;
    v->is_unsigned =
        t->format->is_session && token_without_signature(token).len == token.len;
    v->token = slice_of(v->bytes, token.len);
    v->name = slice_of(v->bytes + token.len, claims->user.len);
    memcpy(v->bytes, token.data, token.len);
    if (v->name.len > 0)
        memcpy(v->bytes + token.len, claims->user.data, v->name.len);
    hash_table_add(&t->cache, v, hash_of(t, token));
    TAILQ_INSERT_TAIL(&t->by_use[v->owner], v, by_use);
    t->bytes += size;
    t->tally.amount[v->owner] += size;
    return v;
}

/* A branch's user may need a higher one than its accounts have (data/accounts/inherit.h). */
static uint64_t
revision_for(const struct accounts *a, size_t number)
{
    const struct auth_user *user = accounts_user(a, number);
    uint64_t revision = accounts_state(a)->revision;

    return user != NULL && user->tokens_since > revision ? user->tokens_since : revision;
}

/* A token without a time counts as old, unless is_revoked() can judge it by its revision. */
static bool
predates_revocation(const struct tokens *t, const struct accounts *a,
                    const struct verified *v)
{
    uint64_t revoked_ms = accounts_revoked_ms(a, v->name);

    if (v->issued_ms == 0 && v->foreign == NULL &&
        (t->format->is_session || v->revision <= revision_for(a, v->user)))
        return false;
    return revoked_ms != 0 && v->issued_ms <= revoked_ms;
}

static void
park_session(const struct tokens *t, const struct verified *v)
{
    struct token_claims claims = {0};

    buffer_append(&claims.user, t->guest, strcspn(t->guest, "/"));
    mutex_lock(&t->parked->lock);
    find_or_add(t->parked, v->token, &claims, NULL)->expires_ms = v->expires_ms;
    mutex_unlock(&t->parked->lock);
    buffer_free(&claims.user);
}

static bool
resume_session(struct tokens *parked, struct t4_slice token, struct token_claims *claims)
{
    const struct verified *v = NULL;

    mutex_lock(&parked->lock);
    if (parked->bytes > 0 && (v = find(parked, token)) != NULL)
        claims->expires_ms = v->expires_ms;
    mutex_unlock(&parked->lock);
    return v != NULL;
}

static bool
requires_signatures(const struct tokens *t)
{
    return t->format->is_session && t->requires_signatures != NULL &&
           t->requires_signatures(t->arg);
}

/*
 * The MAC comes first, so that a stranger cannot make us check signatures.  A session's signature
 * is checked only once, because use may extend it beyond the life of that key.
 */
static bool
read_token(struct tokens *t, const struct token_scope *scope, struct t4_slice token,
           bool is_known, struct token_claims *claims)
{
    struct t4_slice text = t->format->is_session ? token_without_signature(token) : token;

    if (!t->format->read(t->format, scope, text, claims))
        return false;
    is_known |= t->guest != NULL && resume_session(t->parked, token, claims);
    if (text.len == token.len)
        return !requires_signatures(t);
    return is_known ||
           server_key_verify(&t->host->key, scope->accounts, token, claims->expires_ms);
}

/* Returns NULL if the token is not valid.  May release the lock for a while. */
static struct verified *
verify(struct tokens *t, const struct token_scope *scope, struct t4_slice token)
{
    uint64_t serial = accounts_serial(scope->accounts);
    struct verified *v = find(t, token);

    if (v != NULL &&
        (v->foreign != NULL ? !verifiers_still_accept(t->verifiers, v->foreign)
                            : v->is_unsigned && requires_signatures(t))) {
        evict(t, v);
        v = NULL;
    }
    if (v != NULL && v->serial == serial)
        return v->is_void ? NULL : v;
    if (v == NULL || (t->format->is_session && v->foreign == NULL)) {
        struct token_claims claims = {0};
        struct foreign_identity *foreign = NULL;
        bool good;

        mutex_unlock(&t->lock);
        good = read_token(t, scope, token, v != NULL, &claims);
        if (!good && t->verifiers != NULL)
            foreign = verifiers_ask(t->verifiers, token, t->guest);
        if (foreign != NULL) {
            claims.user.len = 0;
            buffer_append_slice(&claims.user, foreign->user.name);
            claims.expires_ms = foreign->expires_ms;
            claims.issued_ms = foreign->issued_ms;
        }
        mutex_lock(&t->lock);
        v = good || foreign != NULL ? find_or_add(t, token, &claims, foreign) : NULL;
        buffer_free(&claims.user);
    }
    if (v != NULL) {
        v->serial = serial;
        v->user = accounts_find_user(scope->accounts, v->name);
        v->is_void = predates_revocation(t, scope->accounts, v);
    }
    return v != NULL && !v->is_void ? v : NULL;
}

static void
note_use(struct tokens *t, struct verified *v, uint64_t now_ms)
{
    if (t->format->is_session && v->foreign == NULL)
        v->expires_ms = now_ms + t->format->ttl_ms;
    TAILQ_REMOVE(&t->by_use[v->owner], v, by_use);
    TAILQ_INSERT_TAIL(&t->by_use[v->owner], v, by_use);
}

/* --- the interface ------------------------------------------------------------------ */

uint64_t
token_system_clock(void)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME_COARSE, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

struct tokens *
tokens_new(const struct token_format *format, const char *database, token_clock *now_ms)
{
    struct env *env = env_posix();
    struct tokens *t = pages_zalloc(sizeof *t);

    t->host = t;
    t->format = format;
    t->database = mem_strdup(database);
    t->now_ms = now_ms;
    t->max_bytes = CACHE_BYTES;
    env->random(env->state, &t->seed, sizeof t->seed);
    mutex_init(&t->lock);
    server_key_init(&t->key);
    for (uint32_t i = 0; i < TALLY_OWNERS; i++)
        TAILQ_INIT(&t->by_use[i]);
    return t;
}

void
tokens_accept_foreign(struct tokens *t, const struct auth_layer *stack, size_t n)
{
    t->verifiers = verifiers_new(stack, n);
}

/* Only one thread may ask a plugin whether its keys have changed, so guests share it. */
void
tokens_make_guest(struct tokens *t, struct tokens *host, const char *name)
{
    mutex_lock(&host->lock);
    if (host->parked == NULL)
        host->parked = tokens_new(host->format, "", host->now_ms);
    t->parked = host->parked;
    mutex_unlock(&host->lock);
    t->verifiers = host->verifiers;
    t->host = host;
    t->guest = name;
    t->max_bytes = CACHE_BYTES / GUEST_PART;
}

void
tokens_set_salt(struct tokens *t, uint64_t salt)
{
    t->salt = salt;
}

void
tokens_require_signatures(struct tokens *t, bool (*is_required)(void *arg), void *arg)
{
    t->requires_signatures = is_required;
    t->arg = arg;
}

bool
tokens_is_of_old_key(const struct tokens *t, struct t4_slice token)
{
    return requires_signatures(t) && token_without_signature(token).len == token.len;
}

bool
tokens_find_unlisted_signer(struct tokens *t, const struct accounts *a,
                            struct token_signer *out)
{
    return requires_signatures(t) && server_key_public(&t->host->key, out) &&
           !accounts_find_signer(a, slice_of(out->key, sizeof out->key),
                                 &(struct token_signer){0});
}

void
tokens_free(struct tokens *t)
{
    if (t->guest == NULL)
        verifiers_free(t->verifiers);
    if (t->guest == NULL && t->parked != NULL)
        tokens_free(t->parked);
    for (uint32_t i = 0; i < TALLY_OWNERS; i++)
        for (struct verified *v = TAILQ_FIRST(&t->by_use[i]), *next; v != NULL;
             v = next) {
            next = TAILQ_NEXT(v, by_use);
            if (t->guest != NULL && t->format->is_session && v->foreign == NULL &&
                v->expires_ms > t->now_ms())
                park_session(t, v);
            evict(t, v);
        }
    server_key_destroy(&t->key);
    mutex_destroy(&t->lock);
    hash_table_free(&t->cache, NULL);
    mem_free(t->database);
    mem_free(t);
}

static struct token_scope
scope_of(const struct tokens *t, const struct accounts *a)
{
    return (struct token_scope){t->database, a, t->now_ms(), t->guest != NULL,
                                t->host->salt};
}

enum etcd_error
tokens_issue(struct tokens *t, const struct accounts *a, struct t4_slice user,
             struct buffer *out)
{
    struct token_scope scope = scope_of(t, a);
    struct token_claims claims = {.revision =
                                      revision_for(a, accounts_find_user(a, user)),
                                  .expires_ms = scope.now_ms + t->format->ttl_ms};
    size_t from = out->len;
    enum etcd_error error;

    buffer_append_slice(&claims.user, user);
    error = t->format->make(t->format, &scope, &claims, out);
    if (error == ETCD_OK && requires_signatures(t) &&
        !server_key_sign(&t->host->key, claims.expires_ms, out, from))
        error = ETCD_AUTH_UNAVAILABLE;
    buffer_free(&claims.user);
    return error;
}

/* A JWT's signature outlives a password, a user and `auth disable`; its revision tells. */
static bool
is_revoked(const struct accounts *a, const struct bearer *b)
{
    const struct auth_state *state = accounts_state(a);
    const struct auth_user *user = accounts_user(a, b->user);

    return b->revision < state->tokens_since ||
           b->revision < (user != NULL ? user->tokens_since : state->revision);
}

/* The scheme is optional and has any case, and several spaces may follow it (RFC 9110). */
static struct t4_slice
without_scheme(struct t4_slice token)
{
    size_t n = strlen(SCHEME);

    if (token.len < n || token.data[n - 1] != ' ' ||
        strncasecmp((const char *)token.data, SCHEME, n) != 0)
        return token;
    while (n < token.len && token.data[n] == ' ')
        n++;
    return slice_of(token.data + n, token.len - n);
}

enum etcd_error
tokens_check(struct tokens *t, const struct accounts *a, struct t4_slice token,
             bool extend, struct bearer *out)
{
    struct token_scope scope = scope_of(t, a);
    struct verified *v;
    bool name_is_taken = false;

    token = without_scheme(token);
    if (token.len > TOKEN_BYTES_MAX && t->verifiers != NULL)
        verifiers_log_refusal(t->verifiers, "it is longer than 16 KiB; have the issuer "
                                            "put fewer groups or claims into it");
    if (token.len < BLOCK_BYTES || token.len > TOKEN_BYTES_MAX)
        return ETCD_INVALID_TOKEN;
    mutex_lock(&t->lock);
    v = verify(t, &scope, token);
    if (v != NULL && v->foreign != NULL) {
        /* Scripts and logs could not tell it from a local user of the same name. */
        name_is_taken = v->user != ACCOUNT_NONE;
        if (name_is_taken)
            v = NULL;
        else
            v->foreign->references++;
    }
    if (v != NULL) {
        *out = (struct bearer){v->user, v->revision, scope.now_ms >= v->expires_ms,
                               v->foreign};
        if (extend && !out->expired)
            note_use(t, v, scope.now_ms);
    }
    mutex_unlock(&t->lock);
    if (name_is_taken)
        verifiers_log_refusal(t->verifiers, "a local user has the same name");
    if (v == NULL)
        return ETCD_INVALID_TOKEN;
    if (is_revoked(a, out))
        return out->expired ? ETCD_INVALID_TOKEN : ETCD_AUTH_OLD_REVISION;
    return ETCD_OK;
}
