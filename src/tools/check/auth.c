/*
 * auth.c - an auth plugin under test: loading it, and the order of its parts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/thread.h"
#include "tools/check/bench_int.h"

#define THREADS 4

bool
bench_load_auth(struct bench *b)
{
    struct error error = {0};

    if (!bench_load(b))
        return false;
    if (plugin_auth_role(b->plugin, b->auth_name, &b->auth, &error) == T4_OK)
        return true;
    b->shared->unusable = true;
    bench_complain(b, "%.250s", error.message);
    return bench_line(b, "role %s of plugin %s can be used", b->auth_name,
                      b->plugin_name);
}

struct racer {
    struct thread thread;
    struct bench bench;
    void (*fn)(struct bench *, void *);
    void *arg;
};

static void *
race(void *arg)
{
    struct racer *r = arg;

    r->fn(&r->bench, r->arg);
    return NULL;
}

void
bench_in_threads(struct bench *b, void (*fn)(struct bench *, void *), void *arg)
{
    struct racer racers[THREADS];

    for (struct racer *r = racers; r < racers + THREADS; r++) {
        *r = (struct racer){.bench = *b, .fn = fn, .arg = arg};
        r->bench.chance.state = chance_next(&b->chance);
        thread_start(&r->thread, "t4-check", race, r);
    }
    for (struct racer *r = racers; r < racers + THREADS; r++) {
        thread_join(&r->thread);
        if (r->bench.complaint[0] != '\0')
            bench_complain(b, "%s", r->bench.complaint);
    }
}

static void
count_identity(void *arg, const struct t4_identity *)
{
    ++*(int *)arg;
}

static void
try_forged_tokens(struct bench *b, void *)
{
    static const char *const forged[] = {
        "................", "not a token at all", "\xff\xfe\n%s%s%s%s.%n%n.%n",
        "eyJhbGciOiJub25lIn0.eyJzdWIiOiJyb290In0.", /* an unsigned JWT for root */
    };

    for (size_t i = 0; i < sizeof forged / sizeof forged[0]; i++) {
        int accepted = 0;

        if (b->auth.verify_token(bench_state(b), &(struct t4_call){0},
                                 slice_str(forged[i]), count_identity,
                                 &accepted) == T4_OK ||
            accepted > 0)
            bench_complain(b, "forged token %zu is accepted", i + 1);
    }
}

static void
auth_tokens(struct bench *b)
{
    int32_t changed = 0;

    if (!bench_load_auth(b))
        return;
    if (b->auth.verify_token != NULL) {
        bench_in_threads(b, try_forged_tokens, NULL);
        bench_line(b, "malformed and unsigned tokens are refused");
    }
    if (b->auth.refresh != NULL)
        check_ok(b->check,
                 b->auth.refresh(bench_state(b), &(struct t4_call){0}, &changed) == T4_OK,
                 "refresh() succeeds");
    bench_unload(b);
}

void
check_auth(struct bench *b)
{
    b->chance.state = b->check->options->seed;
    b->shared->unusable = false;
    check_note(b->check, "auth role %s, seed %" PRIu64, b->auth_name, b->chance.state);
    bench_part(b, "passwords", "plugin", auth_passwords);
    if (!b->shared->unusable)
        bench_part(b, "rights", "plugin", auth_rights);
    if (!b->shared->unusable)
        bench_part(b, "tokens", "plugin", auth_tokens);
}
