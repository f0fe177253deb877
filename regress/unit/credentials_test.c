/*
 * credentials_test.c - which tokens, keys and password hashes are accepted, and what ends a
 * token.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth_bed.h"

#include <openssl/pem.h>
#include <pthread.h>

#include "auth/signer.h"
#include "auth/tokens.h"
#include "base/encode.h"

#define START_MS UINT64_C(1700000000000)
#define TTL_MS 300000 /* the default of a JWT */

static uint64_t now_ms;
static struct accounts *accounts;
static struct token_format simple_format, *jwt_format;
static struct tokens *simple, *jwt, *guest; /* the guest is hosted by the first */
static struct bearer bearer;

static uint64_t
clock_ms(void)
{
    return now_ms;
}

static uint64_t
clock_ns(void *unused)
{
    (void)unused;
    return now_ms * 1000000;
}

static void
apply(struct auth_records *r)
{
    for (const struct mutation *m = r->at; m < r->at + r->n; m++)
        assert_true(accounts_apply(&accounts, m->key,
                                   m->flags & MUTATION_TOMBSTONE ? NULL : &m->value));
    auth_records_free(r);
}

static void
change(enum accounts_op op, const char *name)
{
    struct accounts_request q = {op, slice_str(name), slice_str(name), S("hash"),
                                 .may_be_foreign = true};
    struct env env = *env_posix();
    struct auth_records records = {0};
    struct chain response;

    env.wall_ns = clock_ns;
    chain_init(&response);
    assert_int_equal(accounts_evaluate(accounts, &q, &env, &response, &records), ETCD_OK);
    chain_free(&response);
    apply(&records);
}

static struct tokens *
start(const struct token_format *format, struct tokens *host, const char *name)
{
    struct tokens *t = tokens_new(format, name, clock_ms);

    if (host != NULL)
        tokens_make_guest(t, host, name);
    else
        tokens_accept_foreign(t, &issuer, 1);
    return t;
}

static int
set_up(void **unused)
{
    static const struct t4_slice databases[] = {S("blue"), S("")};

    (void)unused;
    alarm(300);
    now_ms = START_MS;
    identity = (struct t4_identity){sizeof identity, .name = S("ann"),
                                    .expires_ms = START_MS + TTL_MS,
                                    .databases = databases, .n_databases = 2};
    accounts = accounts_new();
    change(ACCOUNTS_USER_ADD, "root");
    change(ACCOUNTS_USER_GRANT_ROLE, "root");
    change(ACCOUNTS_USER_ADD, "ann");
    change(ACCOUNTS_ENABLE, "");
    simple_format = simple_token_format(TTL_MS);
    simple = start(&simple_format, NULL, "db");
    guest = start(&simple_format, simple, "blue");
    jwt = start(jwt_format = open_jwt(), NULL, "db");
    return 0;
}

static int
tear_down(void **unused)
{
    (void)unused;
    tokens_free(guest);
    tokens_free(simple);
    tokens_free(jwt);
    jwt_free(jwt_format);
    accounts_unref(accounts);
    return 0;
}

/* '.': accepted; 'e': expired; 'o': from an old revision; 'x': invalid. */
static char
check(struct tokens *t, const char *token)
{
    enum etcd_error error = tokens_check(t, accounts, slice_str(token), true, &bearer);

    if (error != ETCD_OK)
        return error == ETCD_AUTH_OLD_REVISION ? 'o' : 'x';
    foreign_identity_unref(bearer.foreign); /* the cache still has it */
    return bearer.expired ? 'e' : '.';
}

struct token {
    char text[TOKEN_BYTES_MAX + 2];
};

static struct token
finish(struct buffer *b)
{
    struct token t;

    snprintf(t.text, sizeof t.text, "%.*s", SLICE_ARGS(buffer_slice(b)));
    buffer_free(b);
    return t;
}

static struct token
issue(struct tokens *t, const char *user)
{
    struct buffer b = {0};

    assert_int_equal(tokens_issue(t, accounts, slice_str(user), &b), ETCD_OK);
    return finish(&b);
}

/* A JWT for ann from somebody else who has the secret. */
static struct token
sign(const char *algorithm, const char *claims)
{
    struct buffer b = {0}, signature = {0};
    struct signer *s;
    char json[200];

    assert_int_equal(signer_open("HS256", in_folder("@secret"), NULL, &s, NULL), T4_OK);
    snprintf(json, sizeof json, "{\"alg\":\"%s\"}", algorithm);
    base64url_append(&b, slice_str(json));
    buffer_append_u8(&b, '.');
    snprintf(json, sizeof json, "{\"username\":\"ann\",%s}", claims);
    base64url_append(&b, slice_str(json));
    assert_true(signer_sign(s, buffer_slice(&b), &signature));
    buffer_append_u8(&b, '.');
    base64url_append(&b, buffer_slice(&signature));
    buffer_free(&signature);
    signer_free(s);
    return finish(&b);
}

static struct token
foreign(unsigned number, int bytes)
{
    struct buffer b = {0};

    buffer_printf(&b, "#%0*u", bytes - 1, number);
    return finish(&b);
}

/* --- tokens --- */

static void
each_change_ends_the_right_tokens(void **unused)
{
    /*
     * The columns: a simple token; our own JWT; a JWT with a time; one with a revision far
     * ahead, with and without a time; and on both servers a foreign token with and without one.
     */
    static const struct {
        enum accounts_op op;
        const char *name, *verdicts;
        int ms_earlier; /* than the tokens were issued */
    } cases[] = {
        {ACCOUNTS_ROLE_ADD, "other", ".........", 0},
        {ACCOUNTS_USER_CHANGE_PASSWORD, "root", ".........", 0},
        {ACCOUNTS_USER_CHANGE_PASSWORD, "ann", "xoo......", 0},
        {ACCOUNTS_USER_DELETE, "ann", "xoo......", 0},
        {ACCOUNTS_DISABLE, "", "xoo......", 0},
        {ACCOUNTS_REVOKE_TOKENS, "ann", "xoxxx....", 0},
        {ACCOUNTS_REVOKE_TOKENS, "ann", "xoo.x....", 1},
        {ACCOUNTS_REVOKE_TOKENS, "rbac:ann", ".....xxxx", 0},
        {ACCOUNTS_REVOKE_TOKENS, "rbac:ann", "......x.x", 1},
        {ACCOUNTS_USER_ADD, "rbac:ann", ".....xxxx", 0},
    };

    for (size_t i = 0; i < 2 * COUNT(cases); i++) {
        struct tokens *servers[] = {simple, jwt, jwt, jwt, jwt, simple, simple, jwt, jwt};
        const struct token tokens[] = {
            issue(simple, "ann"),
            issue(jwt, "ann"),
            sign("HS256", "\"revision\":4,\"iat\":1700000000"),
            sign("HS256", "\"revision\":99,\"iat\":1700000000"),
            sign("HS256", "\"revision\":99"),
            foreign(0, 20),
            foreign(1, 20),
            foreign(0, 20),
            foreign(1, 20)};

        for (size_t round = i % 2; round < 3;
             round++) { /* every other time, the cache is empty */
            char got[COUNT(tokens) + 1] = "";

            if (round == 1) {
                now_ms -= cases[i / 2].ms_earlier;
                change(cases[i / 2].op, cases[i / 2].name);
            }
            for (size_t k = 0; k < COUNT(tokens); k++) {
                identity.issued_ms = k % 2 == 1 ? START_MS : 0;
                got[k] = check(servers[k], tokens[k].text);
            }
            assert_string_equal(got, round == 0 ? "........." : cases[i / 2].verdicts);
        }
        assert_int_equal(logged("same name"),
                         cases[i / 2].op == ACCOUNTS_USER_ADD ? 8 : 0);
        if (cases[i / 2].op != ACCOUNTS_USER_DELETE) {
            assert_int_equal(check(simple, issue(simple, "ann").text), '.');
            assert_int_equal(check(jwt, issue(jwt, "ann").text), '.');
        }
        tear_down(unused);
        set_up(unused);
    }
}

static void
use_extends_only_simple_tokens(void **unused)
{
    struct token session = issue(simple, "ann"), fixed = issue(jwt, "ann");

    (void)unused;
    tokens_seen = 0;
    for (now_ms += TTL_MS - 2; now_ms <= START_MS + TTL_MS; now_ms++) {
        char verdict = now_ms < START_MS + TTL_MS ? '.' : 'e';

        assert_int_equal(check(simple, session.text), '.');
        assert_int_equal(check(jwt, fixed.text), verdict);
        assert_int_equal(check(simple, FOREIGN_TOKEN), verdict);
        change(ACCOUNTS_USER_CHANGE_PASSWORD, "root");
    }
    assert_int_equal(tokens_seen,
                     1); /* a plugin never sees our own, and its answer is kept */
    assert_int_equal(check(simple, session.text), '.');
}

static void
the_signature_covers_all_of_a_simple_token(void **unused)
{
    struct token token = issue(simple, "ann"), twice;
    struct auth_user ann = *accounts_user(accounts, 0);
    struct auth_records records = {0};
    struct buffer bytes = {0}, text = {0};

    (void)unused;
    assert_int_equal(check(simple, token.text), '.');
    assert_true(base64url_decode(&bytes, slice_str(token.text)));
    for (size_t bit = 0; bit < 8 * bytes.len; bit++) {
        bytes.data[bit / 8] ^= 1 << bit % 8;
        base64url_append(&text, buffer_slice(&bytes));
        assert_int_equal(check(simple, finish(&text).text), 'x');
        bytes.data[bit / 8] ^= 1 << bit % 8;
    }
    while (--bytes.len > 0) {
        base64url_append(&text, buffer_slice(&bytes));
        assert_int_equal(check(simple, finish(&text).text), 'x');
    }
    buffer_free(&bytes);
    buffer_printf(&text, "%s%s", token.text, token.text);
    twice = finish(&text);
    assert_int_equal(check(simple, twice.text), 'x');

    ann.password_hash = slice_str("from a restore");
    auth_records_put_user(&records, &ann);
    apply(&records);
    assert_int_equal(check(simple, token.text), 'x');
    for (uint64_t salt = 0; salt < 3; salt++) {
        tokens_set_salt(simple, salt);
        token = issue(guest, "ann");
        tokens_set_salt(simple, 2);
        assert_int_equal(check(guest, token.text), salt == 2 ? '.' : 'x');
    }
}

static void
a_token_has_bounds_and_may_follow_a_scheme(void **unused)
{
    struct tokens *plain = tokens_new(&simple_format, "db", clock_ms);
    static const int lengths[] = {15, 16, TOKEN_BYTES_MAX, TOKEN_BYTES_MAX + 1};

    (void)unused;
    for (size_t i = 0; i < COUNT(lengths); i++) {
        assert_int_equal(check(simple, foreign(0, lengths[i]).text), "x..x"[i]);
        assert_int_equal(check(plain, foreign(0, lengths[i]).text), 'x');
        assert_int_equal(logged("16 KiB"), i == 3);
    }
    assert_int_equal(check(simple, "Bearer " FOREIGN_TOKEN), '.');
    assert_int_equal(check(simple, "bEARER   " FOREIGN_TOKEN), '.');
    assert_int_equal(check(simple, "Bearer" FOREIGN_TOKEN), 'x');
    assert_int_equal(check(simple, "Digest " FOREIGN_TOKEN), 'x');
    tokens_free(plain);
}

/* Uses n tokens of 4 KB, and returns how many were not cached.  A guest has room for 60. */
static unsigned
misses(const char *user, unsigned first, unsigned n)
{
    tokens_seen = 0;
    identity.name = slice_str(user);
    while (n-- > 0)
        assert_int_equal(check(guest, foreign(first++, 4000).text), '.');
    return tokens_seen;
}

static void
a_full_cache_drops_expired_tokens_and_then_those_of_the_largest_user(void **unused)
{
    (void)unused;
    for (char name[] = "0"; name[0] < '0' + 40; name[0]++)
        misses(name, 1000 + (unsigned)name[0], 1);
    now_ms += TTL_MS;
    identity.expires_ms += TTL_MS;
    assert_int_equal(misses("small", 0, 1) + misses("large", 1, 50), 51);
    assert_int_equal(misses("small", 0, 1) + misses("large", 1, 50), 0);
    assert_int_equal(misses("large", 51, 50), 50);
    assert_int_equal(misses("small", 0, 1) + misses("large", 51, 50), 0);
    assert_int_equal(misses("large", 1, 10), 10);
}

static void
a_sleeping_database_ends_only_its_own_sessions(void **unused)
{
    struct token token = issue(guest, "ann");
    char name[ACCOUNT_NAME_MAX + 1] = "";

    (void)unused;
    change(ACCOUNTS_USER_ADD, memset(name, 'n', ACCOUNT_NAME_MAX));
    now_ms += TTL_MS - 1;
    assert_int_equal(check(guest, token.text), '.');
    for (int wake = 0; wake <= 70; wake++) { /* they leave more than 8 MiB */
        tokens_free(guest);
        guest = start(&simple_format, simple, wake < 70 ? "red" : "blue");
        for (int i = 0; i < 90 && wake < 70; i++, now_ms++)
            assert_int_equal(check(guest, issue(guest, name).text), '.');
    }
    assert_int_equal(check(guest, token.text), '.');
}

/* --- JWT --- */

static void
a_jwt_must_be_for_this_algorithm_time_and_database(void **unused)
{
    static const char *const cases[][3] = {
        /* The verdicts are those of the server's own database and of a hosted one. */
        {".x", "HS256", "\"revision\":4"},
        {".x", "HS256", "\"revision\":4,\"t4_database\":\"db\""},
        {"x.", "HS256", "\"revision\":4,\"t4_database\":\"blue\""},
        {".x", "HS256", "\"revision\":4,\"nbf\":1700000000,\"exp\":1700000001"},
        {"ex", "HS256", "\"revision\":4,\"exp\":1700000000"},
        {"xx", "HS256", "\"revision\":4,\"nbf\":1700000001"},
        {"xx", "HS256", "\"revision\":\"4\""},
        {"xx", "HS384", "\"revision\":4"},
        {"xx", "none", "\"revision\":4"},
    };
    struct tokens *hosted = start(jwt_format, jwt, "blue");
    struct buffer b = {0};

    (void)unused;
    for (size_t i = 0; i < COUNT(cases); i++) {
        struct token t = sign(cases[i][1], cases[i][2]);

        assert_string_equal(((char[]){check(jwt, t.text), check(hosted, t.text), 0}),
                            cases[i][0]);
    }
    tokens_free(hosted);
    change(ACCOUNTS_USER_ADD, "\xff"); /* JSON cannot hold this name */
    assert_int_equal(tokens_issue(jwt, accounts, slice_str("\xff"), &b),
                     ETCD_AUTH_UNAVAILABLE);
    buffer_free(&b);
}

/* Writes NAME.key, NAME.pub and NAME.crt. */
static void
write_key(const char *name, EVP_PKEY *key)
{
    static const char *const kinds[] = {"key", "pub", "crt"};
    X509 *certificate = X509_new();

    X509_gmtime_adj(X509_getm_notBefore(certificate), 0);
    X509_gmtime_adj(X509_getm_notAfter(certificate), 0);
    X509_set_pubkey(certificate, key);
    assert_true(X509_sign(certificate, key, EVP_sha256()));
    for (size_t i = 0; i < COUNT(kinds); i++) {
        char path[32];
        FILE *f;

        snprintf(path, sizeof path, "@%s.%s", name, kinds[i]);
        f = fopen(in_folder(path), "w");
        assert_true(i == 0   ? PEM_write_PrivateKey(f, key, NULL, NULL, 0, NULL, NULL)
                    : i == 1 ? PEM_write_PUBKEY(f, key)
                             : PEM_write_X509(f, certificate));
        fclose(f);
    }
    X509_free(certificate);
    EVP_PKEY_free(key);
}

static void
the_setting_of_a_jwt_is_checked(void **unused)
{
#define HS "jwt,sign-method=HS256,"
#define ES "jwt,sign-method=ES256,"
    static const char *const refused[][2] = {
        {"jws,sign-method=HS256,priv-key=@secret", "simple or jwt"},
        {HS "priv-key=@secret,ttl", "option 3"},
        {HS "priv-key=@secret,life=5m", "option 3"},
        {HS "priv-key=@secret,ttl=1m,ttl=2m", "twice"},
        {HS "priv-key=@secret,ttl=soon", "duration"},
        {"jwt,priv-key=@secret", "sign-method must"},
        {HS "pub-key=@secret", "needs priv-key"},
        {HS "priv-key=@missing", "cannot open"},
        {HS "priv-key=@empty", "1 to 16384"},
        {HS "priv-key=@too-long", "1 to 16384"},
        {ES "ttl=5m", "needs priv-key"},
        {ES "priv-key=@a.pub", "private key"},
        {ES "priv-key=@a.crt", "private key"},
        {ES "pub-key=@secret", "public key"},
        {ES "priv-key=@a.key,pub-key=@b.pub", "not a pair"},
        {"jwt,sign-method=ES384,priv-key=@a.key", "cannot use"},
        {"jwt,sign-method=RS256,pub-key=@a.pub", "cannot use"},
    };
    /* What each says about a token that the first has signed. */
    static const char *const accepted[][2] = {
        {ES "priv-key=@a.key,ttl=7s", "."}, {ES "priv-key=@a.key,pub-key=@a.pub", "."},
        {ES "pub-key=@a.pub", "."},         {ES "priv-key=,pub-key=@a.crt", "."},
        {ES "pub-key=@b.crt", "x"},         {HS "priv-key=@short", "x"},
        {HS "priv-key=@long", "x"},
    };
    struct token token, longer;
    struct token_format *f;
    struct error error;

    (void)unused;
    write_secret("@empty", 0);
    write_secret("@short", 1);
    write_secret("@long", 16384);
    write_secret("@too-long", 16385);
    write_key("a", EVP_EC_gen("P-256"));
    write_key("b", EVP_EC_gen("P-256"));
    for (size_t i = 0; i < COUNT(refused); i++)
        if (jwt_open(in_folder(refused[i][0]), &f, &error) == T4_OK ||
            strstr(error.message, refused[i][1]) == NULL)
            fail_msg("%s: %s", refused[i][0], error.message);
    for (size_t i = 0; i < COUNT(accepted); i++) {
        struct buffer b = {0};
        struct tokens *t;

        assert_int_equal(jwt_open(in_folder(accepted[i][0]), &f, &error), T4_OK);
        assert_int_equal(f->ttl_ms, i == 0 ? 7000 : TTL_MS);
        t = start(f, NULL, "db");
        assert_int_equal(tokens_issue(t, accounts, slice_str("ann"), &b),
                         strstr(accepted[i][0], "priv-key=@") != NULL ? ETCD_OK
                                                                      : ETCD_VERIFY_ONLY);
        if (i == 0) {
            longer = token = finish(&b);
            strcat(longer.text, "AA");
        }
        assert_int_equal(check(t, token.text), accepted[i][1][0]);
        assert_int_equal(check(t, longer.text), 'x');
        buffer_free(&b);
        tokens_free(t);
        jwt_free(f);
    }
    jwt_free(NULL);
}

/* --- other issuers --- */

/* Returns the verdicts of the server's own database and of the hosted one on a new token. */
static const char *
verdicts(void)
{
    static unsigned number;
    static char both[3];

    logged(NULL);
    both[1] = check(guest, foreign(++number, 20).text);
    both[0] = check(simple, foreign(number, 20).text);
    return both;
}

static void
a_foreign_identity_must_be_well_formed_and_for_this_database(void **unused)
{
    static char letters[ACCOUNT_NAME_MAX + 1];
    struct t4_slice roles[T4_IDENTITY_ROLES_MAX + 1];

    (void)unused;
    for (size_t i = 0; i < sizeof letters; i++)
        letters[i] = 'r';
    for (size_t i = 0; i < COUNT(roles); i++)
        roles[i] = slice_of(letters, COUNT(roles) - i);
    identity.roles = roles;
    identity.n_roles = T4_IDENTITY_ROLES_MAX;
    assert_string_equal(verdicts(), "..");
    assert_true(slice_equal(bearer.foreign->user.name, slice_str("rbac:ann")));
    for (size_t i = 0; i < identity.n_roles; i++) /* they are sorted */
        assert_true(
            slice_equal(bearer.foreign->user.roles[i], roles[identity.n_roles - 1 - i]));
    identity.n_roles++;
    assert_string_equal(verdicts(), "xx");
    identity.n_roles = 2;
    for (int is_role = 0; is_role <= 1; is_role++) {
        size_t max = is_role ? ACCOUNT_NAME_MAX : T4_IDENTITY_NAME_MAX;
        const struct t4_slice names[] = {S(""),
                                         S("a\x1f"),
                                         S("a\x7f"),
                                         slice_of(letters, max + 1),
                                         slice_of(letters, max),
                                         S(" ~\xc3\xa9")};

        for (size_t i = 0; i < COUNT(names); i++) {
            *(is_role ? &roles[1] : &identity.name) = names[i];
            assert_string_equal(verdicts(), i < 4 ? "xx" : "..");
            assert_int_equal(logged("control character"), i < 4 ? 2 : 0);
        }
    }
    identity.n_databases = 1;
    assert_string_equal(verdicts(), "x.");
    assert_int_equal(logged("another database"), 1);
    identity.n_databases = 0;
    assert_string_equal(verdicts(), ".x");
}

static t4_status first_answer;
static _Atomic unsigned refreshes;
static _Atomic bool has_new_keys, refresher_has_ended;
static pthread_key_t refresher;

/* Names two identities, whatever it answers. */
static t4_status
verify_first(void *plugin, struct t4_call *call, struct t4_slice token,
             t4_accept_fn *accept, void *arg)
{
    (void)plugin;
    (void)token;
    accept(arg, &(struct t4_identity){sizeof identity, .name = S("first"),
                                      .expires_ms = UINT64_MAX});
    accept(arg, &identity);
    return first_answer == T4_E_DENIED
               ? error_set(call->error, first_answer, "wrong audience")
               : first_answer;
}

/* Two plugins call it in turn.  The first always fails, the second until it has new keys. */
static t4_status
refresh(void *plugin, struct t4_call *call, int32_t *changed)
{
    unsigned n = refreshes++;

    pthread_setspecific(refresher, plugin);
    if (n % 2 == 0 || n == 1 || !has_new_keys)
        return error_set(call->error, T4_E_IO, "no file of keys");
    *changed = 1;
    return T4_OK;
}

static void
note_end(void *unused)
{
    (void)unused;
    refresher_has_ended = true;
}

static void
plugins_are_asked_in_turn_and_again_after_new_keys(void **unused)
{
    struct auth_layer stack[] = {{issuer.plugin, {0}}, issuer, issuer};
    struct tokens *t = tokens_new(&simple_format, "db", clock_ms);

    (void)unused;
    assert_null(verifiers_new(stack, 1));
    assert_null(verifiers_new(stack + 2, 0));
    stack[1].ops.verify_token = verify_first;
    stack[1].ops.refresh = stack[2].ops.refresh = refresh;
    pthread_key_create(&refresher, note_end);
    first_answer = T4_E_DENIED;
    logged(NULL);
    tokens_accept_foreign(t, stack, COUNT(stack));
    assert_int_equal(check(t, FOREIGN_TOKEN), 'x');
    first_answer = T4_OK;
    assert_int_equal(check(t, foreign(0, 20).text), '.');
    assert_true(slice_equal(bearer.foreign->user.name, slice_str("rbac:first")));
    first_answer = T4_E_NOTFOUND;
    assert_int_equal(check(t, FOREIGN_TOKEN), '.');
    assert_true(slice_equal(bearer.foreign->user.name, slice_str("rbac:ann")));
    first_answer = T4_E_DENIED;
    assert_int_equal(check(t, FOREIGN_TOKEN), '.');
    has_new_keys = true;
    while (check(t, FOREIGN_TOKEN) == '.')
        usleep(20000);
    tokens_free(t);
    assert_true(refresher_has_ended);
    assert_in_range(refreshes, 4, 1000); /* it rests between them */
    assert_int_equal(logged("keeps what it last loaded"), 2);
}

/* --- passwords --- */

/* '.': accepted; 'x': refused; 'c': refused for its cost. */
static char
log_in(const struct auth_layer *l, const char *password, const char *hash)
{
    struct error error = {0};
    t4_status status =
        l->ops.authenticate(plugin_state(l->plugin), &(struct t4_call){.error = &error},
                            slice_str("ann"), slice_str(password), slice_str(hash));

    return status == T4_OK ? '.' : strstr(error.message, "cost") != NULL ? 'c' : 'x';
}

static void
only_bcrypt_hashes_of_a_bearable_cost_count(void **unused)
{
    struct auth_layer higher = load_rbac("5"), highest = load_rbac("17");
    char hash[T4_PASSWORD_HASH_MAX] = "";
    size_t n;

    (void)unused;
    assert_int_equal(higher.ops.hash_password(plugin_state(higher.plugin), NULL,
                                              slice_str("secret"), (uint8_t *)hash, &n),
                     T4_OK);
    assert_memory_equal(hash, "$2a$05$", 7);
    assert_int_equal(log_in(&issuer, "secret", hash), '.');
    assert_int_equal(log_in(&issuer, "secreT", hash), 'x');
    hash[n] = '.';
    assert_int_equal(log_in(&issuer, "secret", hash), 'x');
    /* SHA-crypt of the same password, which has the length of bcrypt. */
    assert_int_equal(
        log_in(&issuer, "secret",
               "$5$abcdefghijklm$PV7sGTtGY7VBOKi25FK9hHCQr470PbjvJhczqEtZKf."),
        'x');
    for (int cost = 16; cost <= 18; cost++) { /* the invalid salt saves the work */
        snprintf(hash, sizeof hash, "$2a$%d$%53s", cost, "");
        assert_int_equal(log_in(&issuer, "secret", hash), cost > 16 ? 'c' : 'x');
        assert_int_equal(log_in(&highest, "secret", hash), cost > 17 ? 'c' : 'x');
    }
    assert_int_equal(plugin_unload(higher.plugin) + plugin_unload(highest.plugin), 0);
}

int
main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(use_extends_only_simple_tokens),
        TEST(each_change_ends_the_right_tokens),
        TEST(the_signature_covers_all_of_a_simple_token),
        TEST(a_token_has_bounds_and_may_follow_a_scheme),
        TEST(a_jwt_must_be_for_this_algorithm_time_and_database),
        TEST(a_foreign_identity_must_be_well_formed_and_for_this_database),
        TEST(the_setting_of_a_jwt_is_checked),
        TEST(only_bcrypt_hashes_of_a_bearable_cost_count),
        TEST(a_full_cache_drops_expired_tokens_and_then_those_of_the_largest_user),
        TEST(a_sleeping_database_ends_only_its_own_sessions),
        TEST(plugins_are_asked_in_turn_and_again_after_new_keys),
    };

    return cmocka_run_group_tests(tests, auth_bed_init, auth_bed_free);
}
