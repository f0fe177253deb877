/*
 * auth_passwords.c - checks hash_password() and authenticate().
 *
 * Password hashes are slow on purpose, so this makes only a few dozen calls.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/env/env.h"
#include "base/log.h"
#include "tools/check/bench_int.h"

#define PASSWORD_MAX 72
#define MARKER "t4-check-secret" /* starts each long password, so that leaks show */
#define GUARD 0xa5

struct hash {
    uint8_t bytes[2 * T4_PASSWORD_HASH_MAX]; /* the second half catches an overrun */
    struct t4_slice slice;
};

/* One part runs per process, so these need no owner. */
static struct hash sample; /* of MARKER */
static _Atomic bool leaked;

static bool
contains(struct t4_slice text, struct t4_slice part)
{
    return part.len > 0 && memmem(text.data, text.len, part.data, part.len) != NULL;
}

static void
look_for_secrets(const char *text)
{
    if (strstr(text, MARKER) != NULL || contains(slice_str(text), sample.slice))
        leaked = true;
}

static void
on_log(void *, enum log_level, const char *event)
{
    look_for_secrets(event);
}

/* --- calls -------------------------------------------------------------------------- */

static struct t4_call
begin_call(struct error *error)
{
    return (struct t4_call){.error = error, .deadline_ns = posix_now_ns() + 60 * SECOND};
}

static void
end_call(const struct error *error)
{
    look_for_secrets(error->message);
    look_for_secrets(error->hint);
}

static bool
make_hash(struct bench *b, struct t4_slice password, struct hash *out)
{
    struct error error = {0};
    struct t4_call call = begin_call(&error);
    size_t length = SIZE_MAX;
    t4_status status;

    memset(out->bytes, GUARD, sizeof out->bytes);
    status = b->auth.hash_password(bench_state(b), &call, password, out->bytes, &length);
    end_call(&error);
    if (!bench_status(b, status, T4_OK, "hash_password()"))
        return false;
    if (length > T4_PASSWORD_HASH_MAX || out->bytes[T4_PASSWORD_HASH_MAX] != GUARD)
        return bench_complain(b, "the hash is too long, or its length was not set");
    out->slice = slice_of(out->bytes, length);
    return true;
}

static t4_status
log_in(struct bench *b, struct t4_slice password, struct t4_slice hash)
{
    struct error error = {0};
    struct t4_call call = begin_call(&error);
    t4_status status = b->auth.authenticate(bench_state(b), &call,
                                            slice_str("t4-check-user"), password, hash);

    end_call(&error);
    return status;
}

/* --- rules -------------------------------------------------------------------------- */

/* No NUL follows the password, so a plugin that expects one sees the changed byte. */
static void
try_password(struct bench *b, void *length)
{
    uint8_t bytes[PASSWORD_MAX + 2] = MARKER " \xc3\xa4:$%s";
    size_t n = *(const size_t *)length;
    struct hash h;

    for (size_t i = strlen((const char *)bytes); i <= PASSWORD_MAX; i++)
        bytes[i] = (uint8_t)('a' + chance_below(&b->chance, 26));
    if (!make_hash(b, slice_of(bytes, n), &h))
        return;
    bytes[n] ^= 1;
    if (h.slice.len > 0)
        bench_status(b, log_in(b, slice_of(bytes, n), h.slice), T4_OK,
                     "authenticate() with the right password");
    if (n == 0)
        n = 1;
    bytes[n - 1] ^= 1;
    bench_status(b, log_in(b, slice_of(bytes, n), h.slice), T4_E_DENIED,
                 "authenticate() with a wrong last byte");
}

static void
check_wrong_passwords(struct bench *b)
{
    static char huge[1 << 16];
    const struct t4_slice wrong[] = {slice_str(""), slice_of(MARKER, strlen(MARKER) - 1),
                                     slice_str(MARKER " "), slice_of(huge, sizeof huge)};

    memset(huge, 'x', sizeof huge);
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++)
        if (log_in(b, wrong[i], sample.slice) == T4_OK)
            bench_complain(b, "a wrong password of %zu bytes is accepted", wrong[i].len);
    bench_line(b, "empty, shorter and longer passwords are refused");
}

static void
check_foreign_hashes(struct bench *b)
{
    static char huge[1 << 16] = "$2a$04$";
    const struct t4_slice foreign[] = {slice_str(""),
                                       slice_str("*0"),
                                       slice_str("$2a$"),
                                       slice_of("\0\xff", 2),
                                       slice_str(MARKER "?"),
                                       slice_of(sample.bytes, sample.slice.len / 3),
                                       slice_of(huge, sizeof huge)};

    memset(huge + strlen(huge), '.', sizeof huge - strlen(huge));
    for (size_t i = 0; i < sizeof foreign / sizeof foreign[0]; i++)
        if (log_in(b, slice_str(MARKER "?"), foreign[i]) == T4_OK ||
            log_in(b, slice_str(""), foreign[i]) == T4_OK)
            bench_complain(b, "a bad hash of %zu bytes is accepted", foreign[i].len);
    bench_line(b, "empty, truncated and foreign hashes match no password");
}

void
auth_passwords(struct bench *b)
{
    static const struct log_sink sink = {.level = LOG_LEVEL_DEBUG, .write = on_log};
    size_t lengths[] = {PASSWORD_MAX, 1, 0};

    if (!bench_load_auth(b))
        return;
    if (b->auth.authorize == NULL) { /* it only verifies tokens */
        bench_unload(b);
        return;
    }
    log_set_sink(&sink);
    make_hash(b, slice_str(MARKER), &sample);
    if (!bench_line(b, "hash_password() writes at most %d bytes", T4_PASSWORD_HASH_MAX))
        return;
    if (sample.slice.len == 0)
        check_note(b->check,
                   "the plugin keeps passwords elsewhere: only failed logins are tested");
    check_ok(b->check, !contains(sample.slice, slice_str(MARKER)),
             "a hash does not contain the password");
    for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++) {
        try_password(b, &lengths[i]);
        bench_line(b, "only the right password of length %zu is accepted", lengths[i]);
    }
    check_wrong_passwords(b);
    check_foreign_hashes(b);
    bench_in_threads(b, try_password, &lengths[0]);
    bench_line(b, "several threads hash and check passwords at once");
    check_ok(b->check, !leaked, "no log line or error contains a password or a hash");
    bench_unload(b);
}
