/*
 * auth_test.c - tokens under a simulated clock, rbac's search, and the password queue.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <semaphore.h>
#include <sys/stat.h>

#include "../fuzz/token_fuzz.c"
#include "auth/password_queue.h"
#include "plugin/plugin.h"
#include "scratch.h"

/* --- tokens ------------------------------------------------------------------------- */

static uint64_t now_ms = 1700000000000;

static uint64_t
simulated_clock(void)
{
    return now_ms;
}

static struct tokens *
start_server(const char *database)
{
    static struct token_format format;

    format = simple_token_format(1000);
    return tokens_new(&format, database, simulated_clock);
}

static bool
works(struct tokens *t, const struct accounts *a, const struct buffer *token, bool extend)
{
    struct bearer b;

    return tokens_check(t, a, buffer_slice(token), extend, &b) == ETCD_OK && !b.expired;
}

static void
use_extends_a_token_until_it_has_expired(void **state)
{
    struct tokens *t = start_server("db"), *restarted = start_server("db");
    struct accounts *a = accounts_with_ann();
    struct buffer token = {0};

    (void)state;
    tokens_issue(t, a, ANN, &token);
    for (int i = 0; i < 5; i++) {
        now_ms += 999;
        assert_true(works(t, a, &token, true));
    }
    assert_false(works(restarted, a, &token, true));
    now_ms += 999;
    assert_true(works(t, a, &token, false));
    now_ms += 1;
    assert_false(works(t, a, &token, true));
    assert_false(works(t, a, &token, true)); /* the attempt has not revived it */
    buffer_free(&token);
    accounts_unref(a);
    tokens_free(restarted);
    tokens_free(t);
}

/* A branch starts with its parent's records, including the token key. */
static void
a_branch_refuses_the_tokens_of_its_parent(void **state)
{
    struct tokens *parent = start_server("db"), *twin = start_server("db");
    struct tokens *branch = start_server("branch");
    struct accounts *a = accounts_with_ann();
    struct buffer token = {0};

    (void)state;
    tokens_issue(parent, a, ANN, &token);
    assert_true(works(twin, a, &token, true));
    assert_false(works(branch, a, &token, true));
    buffer_free(&token);
    accounts_unref(a);
    tokens_free(branch);
    tokens_free(twin);
    tokens_free(parent);
}

/* Users can have the same password hash, for example from one file. */
static void
a_token_cannot_be_renamed(void **state)
{
    struct tokens *t = start_server("db");
    struct accounts *a = accounts_with_ann();
    struct auth_user twin = *accounts_user(a, accounts_find_user(a, ANN));
    struct auth_records records = {0};
    struct buffer token = {0}, bytes = {0};

    (void)state;
    twin.name = slice_str("bob");
    auth_records_put_user(&records, &twin);
    assert_true(accounts_apply(&a, records.at[0].key, &records.at[0].value));
    tokens_issue(t, a, ANN, &token);
    assert_true(base64url_decode(&bytes, buffer_slice(&token)));
    memcpy(memmem(bytes.data, bytes.len, "ann", 3), twin.name.data, 3);
    buffer_clear(&token);
    base64url_append(&token, buffer_slice(&bytes));
    assert_false(works(t, a, &token, true));
    buffer_free(&bytes);
    buffer_free(&token);
    auth_records_free(&records);
    accounts_unref(a);
    tokens_free(t);
}

static void
a_full_cache_keeps_the_tokens_in_use(void **state)
{
    struct tokens *t = start_server("db");
    struct accounts *a = accounts_with_ann();
    struct buffer busy = {0}, other = {0};

    (void)state;
    tokens_issue(t, a, ANN, &busy);
    for (int i = 0; i < 70000; i++, now_ms++) {
        buffer_clear(&other);
        tokens_issue(t, a, ANN, &other);
        assert_true(works(t, a, &other, true) && works(t, a, &busy, true));
    }
    buffer_free(&other);
    buffer_free(&busy);
    accounts_unref(a);
    tokens_free(t);
}

static void
many_logins_end_only_their_own_sessions(void **state)
{
    struct tokens *t = start_server("db");
    struct accounts *a = accounts_with_ann();
    struct auth_records records = {0};
    struct buffer idle = {0}, other = {0};
    uint64_t flood_ms = now_ms + 1500;

    (void)state;
    auth_records_put_user(
        &records, &(struct auth_user){.name = slice_str("bob"), .password_hash = ANN});
    assert_true(accounts_apply(&a, records.at[0].key, &records.at[0].value));
    tokens_issue(t, a, slice_str("bob"), &idle);
    now_ms += 999;
    assert_true(works(t, a, &idle, true)); /* from now on it needs its extension */
    for (uint64_t i = 0; i < 70000; i++) {
        buffer_clear(&other);
        now_ms = flood_ms + i; /* makes each token different */
        tokens_issue(t, a, ANN, &other);
        now_ms = flood_ms;
        assert_true(works(t, a, &other, true));
    }
    assert_true(works(t, a, &idle, true));
    buffer_free(&other);
    buffer_free(&idle);
    auth_records_free(&records);
    accounts_unref(a);
    tokens_free(t);
}

static struct tokens *
wake_guest(struct tokens *host, const char *name)
{
    struct tokens *t = start_server(name);

    tokens_make_guest(t, host, name);
    return t;
}

static void
sessions_outlast_the_sleep_of_a_guest(void **state)
{
    struct tokens *host = start_server("catalog"), *t = wake_guest(host, "blue");
    struct accounts *a = accounts_with_ann();
    struct buffer used = {0}, idle = {0};

    (void)state;
    tokens_issue(t, a, ANN, &idle);
    assert_true(works(t, a, &idle, true));
    now_ms += 1;
    tokens_issue(t, a, ANN, &used);
    for (int i = 0; i < 3; i++) {
        now_ms += 999;
        assert_true(works(t, a, &used, true));
        tokens_free(t);
        t = wake_guest(host, "red");
        assert_false(works(t, a, &used, true));
        tokens_free(t);
        t = wake_guest(host, "blue");
        assert_false(works(t, a, &idle, true));
    }
    now_ms += 1000;
    assert_false(works(t, a, &used, true));
    buffer_free(&idle);
    buffer_free(&used);
    accounts_unref(a);
    tokens_free(t);
    tokens_free(host);
}

static int numbers_left = -1; /* the allocation for a BIGNUM after this many fails */

static void *
scarce_malloc(size_t bytes, const char *file, int line)
{
    (void)line;
    if (numbers_left >= 0 && strstr(file, "bn_lib.c") != NULL && numbers_left-- == 0)
        return NULL;
    return malloc(bytes);
}

/* OpenSSL allows this only before its first allocation, which another constructor causes. */
__attribute__((constructor(101))) static void
replace_malloc(void)
{
    MUST(CRYPTO_set_mem_functions(scarce_malloc, NULL, NULL));
}

/* Each half of an ECDSA signature takes two allocations. */
static void
a_signature_without_memory_is_refused(void **state)
{
    char folder[256], path[300];
    FILE *file;
    EVP_PKEY *key = EVP_EC_gen("P-256");
    struct buffer signature = {0};
    struct signer *s;

    (void)state;
    scratch_make(folder, sizeof folder, "t4-auth-test");
    snprintf(path, sizeof path, "%s/key", folder);
    assert_non_null(file = fopen(path, "w"));
    assert_int_equal(fchmod(fileno(file), 0600), 0);
    assert_true(PEM_write_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL));
    fclose(file);
    assert_int_equal(signer_open("ES256", path, NULL, &s, NULL), T4_OK);
    scratch_remove(folder);
    assert_true(signer_sign(s, ANN, &signature));
    for (int i = 0; i < 4; i++) {
        bool good;

        numbers_left = i;
        good = signer_verify(s, ANN, buffer_slice(&signature));
        /* OpenSSL can be built without the names of its files, and then nothing fails. */
        assert_int_equal(good, numbers_left >= 0);
        numbers_left = -1;
        assert_true(signer_verify(s, ANN, buffer_slice(&signature)));
    }
    buffer_free(&signature);
    signer_free(s);
    EVP_PKEY_free(key);
}

static void
tokens_may_be_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(token_fuzz(3000, 4711), 0);
}

/* --- rbac --------------------------------------------------------------------------- */

/* Keys that share long prefixes, and differ in zero bytes and in length. */
static struct t4_slice
similar_key(uint8_t bytes[24])
{
    size_t n = 1 + chance(24);

    for (size_t i = 0; i < n; i++)
        bytes[i] = chance(8) > 0 ? 'k' : chance(2) > 0 ? 0 : 0xff;
    return slice_of(bytes, n);
}

static bool
covers(const struct t4_permission *p, struct t4_slice key)
{
    if (p->range_end.len == 0)
        return slice_equal(p->key, key);
    return slice_compare(p->key, key) <= 0 && slice_compare(key, p->range_end) < 0;
}

static void
rbac_agrees_with_a_linear_search(void **state)
{
    struct t4_permission p[6];
    struct t4_auth_ops ops;
    struct plugin *rbac;
    struct error error;
    uint8_t begin[6][24], end[6][24], asked[24];

    (void)state;
    assert_int_equal(plugin_load(NULL, "rbac", NULL, 0, &rbac, &error), T4_OK);
    plugin_role(rbac, T4_ROLE_AUTH, "rbac", &ops, sizeof ops, &error);
    for (int round = 0; round < 3000; round++) {
        struct t4_user user = {sizeof user, .permissions = p, .n_permissions = chance(7)};
        struct t4_rights *rights;

        for (size_t i = 0; i < user.n_permissions; i++) {
            p[i] = (struct t4_permission){T4_ACCESS_READ, 0, similar_key(begin[i]),
                                          similar_key(end[i])};
            if (slice_compare(p[i].key, p[i].range_end) >= 0)
                p[i].range_end.len = 0;
        }
        assert_int_equal(ops.rights_open(plugin_state(rbac), NULL, &user, &rights),
                         T4_OK);
        for (int n = 0; n < 50; n++) {
            struct t4_slice key = similar_key(asked);
            bool covered = false;

            for (size_t i = 0; i < user.n_permissions; i++)
                covered |= covers(&p[i], key);
            assert_int_equal(ops.authorize(rights, T4_ACCESS_READ, key, slice_str("")),
                             covered ? T4_OK : T4_E_DENIED);
        }
        ops.rights_close(rights);
    }
    assert_int_equal(plugin_unload(rbac), 0);
}

/* The letters cut the keys from "a" on into this many parts. */
#define BEYOND 9

static struct t4_slice
letter(size_t i)
{
    return slice_of(&"abcdefghi"[i], 1); /* BEYOND gives "\0": no end */
}

/* A range needs every key in it, but they may come from several permissions. */
static void
rbac_joins_ranges_of_the_same_access(void **state)
{
    struct t4_permission p[4];
    struct t4_auth_ops ops;
    struct plugin *rbac;
    struct error error;

    (void)state;
    assert_int_equal(plugin_load(NULL, "rbac", NULL, 0, &rbac, &error), T4_OK);
    plugin_role(rbac, T4_ROLE_AUTH, "rbac", &ops, sizeof ops, &error);
    for (int round = 0; round < 500; round++) {
        bool is_root = round % 50 == 0;
        struct t4_slice roles[] = {slice_str(is_root ? "root" : "roots"), ANN};
        struct t4_user user = {sizeof user, .roles = roles, .n_roles = 2,
                               .permissions = p, .n_permissions = chance(5)};
        unsigned readable = is_root ? ~0u : 0, writable = readable;
        struct t4_rights *rights;

        for (size_t i = 0; i < user.n_permissions; i++) {
            size_t from = chance(BEYOND), to = from + 1 + chance(BEYOND - from);
            uint32_t access = (chance(3) > 0 ? T4_ACCESS_READ : 0) |
                              (chance(3) > 0 ? T4_ACCESS_WRITE : 0);

            p[i] = (struct t4_permission){access, 0, letter(from), letter(to)};
            readable |= access & T4_ACCESS_READ ? (1u << to) - (1u << from) : 0;
            writable |= access & T4_ACCESS_WRITE ? (1u << to) - (1u << from) : 0;
        }
        assert_int_equal(ops.rights_open(plugin_state(rbac), NULL, &user, &rights),
                         T4_OK);
        for (size_t n = 0; n < 2 * BEYOND; n++) {
            uint32_t access = n < BEYOND ? T4_ACCESS_READ : T4_ACCESS_WRITE;
            unsigned permitted = n < BEYOND ? readable : writable;
            size_t from = n % BEYOND, end = from;

            while (end < BEYOND && permitted >> end & 1)
                end++;
            for (size_t to = from + 1; to <= BEYOND; to++)
                assert_int_equal(ops.authorize(rights, access, letter(from), letter(to)),
                                 to <= end ? T4_OK : T4_E_DENIED);
            assert_true(
                end == from ||
                slice_equal(ops.extent(rights, access, letter(from)), letter(end)));
            assert_int_equal(
                ops.authorize(rights, T4_ACCESS_ADMIN, letter(from), slice_str("")),
                is_root ? T4_OK : T4_E_DENIED);
        }
        ops.rights_close(rights);
    }
    assert_int_equal(plugin_unload(rbac), 0);
}

/* Only a single zero byte means "no end", and no key is empty. */
static void
rbac_takes_no_other_end_for_an_open_one(void **state)
{
    const struct t4_permission p[] = {
        {T4_ACCESS_READ, 0, slice_of("", 1), slice_of("\0a", 2)},
        {T4_ACCESS_WRITE, 0, slice_str(""), slice_str("")}};
    struct t4_user user = {sizeof user, .permissions = p, .n_permissions = 2};
    struct t4_rights *rights;
    struct t4_auth_ops ops;
    struct plugin *rbac;
    struct error error;

    (void)state;
    assert_int_equal(plugin_load(NULL, "rbac", NULL, 0, &rbac, &error), T4_OK);
    plugin_role(rbac, T4_ROLE_AUTH, "rbac", &ops, sizeof ops, &error);
    assert_int_equal(ops.rights_open(plugin_state(rbac), NULL, &user, &rights), T4_OK);
    assert_int_equal(ops.authorize(rights, T4_ACCESS_READ, p->key, p->range_end), T4_OK);
    for (size_t i = 0; i < 2; i++)
        assert_int_equal(ops.authorize(rights, p[i].access, ANN, slice_str("")),
                         T4_E_DENIED);
    ops.rights_close(rights);
    assert_int_equal(plugin_unload(rbac), 0);
}

/* --- the password queue ------------------------------------------------------------- */

#define GUESSES (2 * PASSWORD_QUEUE_MAX)

struct login {
    struct password_job job;
    int turn; /* starts at 1; 0: refused */
};

static sem_t gate, finished;
static int turns;

static void
hold_worker(struct password_job *job, enum etcd_error refusal)
{
    (void)job;
    (void)refusal;
    sem_post(&finished);
    sem_wait(&gate);
}

static void
note_turn(struct password_job *job, enum etcd_error refusal)
{
    container_of(job, struct login, job)->turn = refusal == ETCD_OK ? ++turns : 0;
    sem_post(&finished);
}

/* Floods the queue with guesses at root.  Returns the turn of a login among them. */
static int
turn_of(const char *host, const char *user, uint32_t connections, bool closed)
{
    static struct login guess[GUESSES];
    static struct peer guesser[GUESSES];
    struct password_queue *q = password_queue_new(1, 7);
    struct password_job holder = {.run = hold_worker};
    struct login honest = {.job.run = note_turn};
    struct peer peer = {0};

    turns = 0;
    snprintf(peer.host, sizeof peer.host, "%s", host);
    password_queue_submit(q, &holder, NULL, ANN);
    sem_wait(&finished);
    for (uint32_t i = 0; i < GUESSES; i++) {
        guesser[i] = (struct peer){.host = "guesser", .closed = closed};
        guess[i].job.run = note_turn;
        password_queue_submit(q, &guess[i].job, &guesser[i % connections],
                              slice_str("root"));
        if (i == GUESSES * 3 / 4)
            password_queue_submit(q, &honest.job, &peer, slice_str(user));
    }
    sem_post(&gate);
    for (uint32_t i = 0; i < GUESSES + 1; i++)
        sem_wait(&finished);
    password_queue_free(q);
    assert_in_range(turns, 0, PASSWORD_QUEUE_MAX);
    return honest.turn;
}

static void
a_guesser_delays_others_by_one_turn(void **state)
{
    (void)state;
    sem_init(&gate, 0, 0);
    sem_init(&finished, 0, 0);
    assert_int_equal(turn_of("elsewhere", "root", GUESSES, false), 2);
    assert_int_equal(turn_of("guesser", "ann", GUESSES, false), 2);
    assert_int_equal(turn_of("guesser", "root", 1, false), 2);
    assert_int_equal(turn_of("guesser", "root", GUESSES, true), 1);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(use_extends_a_token_until_it_has_expired),
        cmocka_unit_test(a_branch_refuses_the_tokens_of_its_parent),
        cmocka_unit_test(a_token_cannot_be_renamed),
        cmocka_unit_test(a_full_cache_keeps_the_tokens_in_use),
        cmocka_unit_test(many_logins_end_only_their_own_sessions),
        cmocka_unit_test(sessions_outlast_the_sleep_of_a_guest),
        cmocka_unit_test(a_signature_without_memory_is_refused),
        cmocka_unit_test(tokens_may_be_any_bytes),
        cmocka_unit_test(rbac_agrees_with_a_linear_search),
        cmocka_unit_test(rbac_joins_ranges_of_the_same_access),
        cmocka_unit_test(rbac_takes_no_other_end_for_an_open_one),
        cmocka_unit_test(a_guesser_delays_others_by_one_turn),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
