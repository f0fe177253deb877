/*
 * tokens.h - issues tokens, and finds the user behind one.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AUTH_TOKENS_H
#define AUTH_TOKENS_H

#include "auth/foreign.h"
#include "auth/token.h"

struct tokens;

/* Milliseconds since 1970. */
typedef uint64_t token_clock(void);
/* Lags by up to 10 ms, and costs a quarter of the exact clock. */
uint64_t token_system_clock(void);

/* The format must outlive the result.  `database` is copied; see struct token_scope. */
struct tokens *tokens_new(const struct token_format *format, const char *database,
                          token_clock *now_ms);
/* Passes unknown tokens to these plugins.  Call it once, before the first check. */
void tokens_accept_foreign(struct tokens *t, const struct auth_layer *stack, size_t n);
/*
 * Instead of that, for a hosted database: asks the host's plugins, and accepts only tokens that
 * name it.  The host and the name must outlive it.
 */
void tokens_make_guest(struct tokens *t, struct tokens *host, const char *name);
/* Also for its guests; see struct token_scope. */
void tokens_set_salt(struct tokens *t, uint64_t salt);
/*
 * While is_required(arg), simple tokens get the server's signature, and those without one are
 * refused.  Once true, it must stay so.  Call it once, before the first token.
 */
void tokens_require_signatures(struct tokens *t, bool (*is_required)(void *arg),
                               void *arg);
/* True if it lacks a signature that is now required. */
bool tokens_is_of_old_key(const struct tokens *t, struct t4_slice token);
/* True if this server signs with a key that the accounts lack.  Then *out is that key. */
struct token_signer;
bool tokens_find_unlisted_signer(struct tokens *t, const struct accounts *a,
                                 struct token_signer *out);
void tokens_free(struct tokens *t);

/* Appends a token for a user of these accounts. */
enum etcd_error tokens_issue(struct tokens *t, const struct accounts *a,
                             struct t4_slice user, struct buffer *out);

struct bearer {
    size_t user;       /* in the accounts; ACCOUNT_NONE if a JWT names an unknown one */
    uint64_t revision; /* the token is current up to this auth revision */
    bool expired;
    struct foreign_identity *foreign; /* a new reference; NULL for a local user */
};

/*
 * Fails if the token is forged, unknown or revoked.  An expired one is only reported,
 * because a request that is already running may finish.  `extend`: this counts as a use.
 * The token may follow the scheme "Bearer".
 */
enum etcd_error tokens_check(struct tokens *t, const struct accounts *a,
                             struct t4_slice token, bool extend, struct bearer *out);

#endif
