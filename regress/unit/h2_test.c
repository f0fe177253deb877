/*
 * h2_test.c - api/h2 at the byte level.
 *
 * Responses must not depend on how the frames are split. Limits must hold, and whatever a
 * client does not take must be released.
 *
 * regress/t/130_transport.t, 133_requests.t and 135_transports.t test whole servers with
 * real clients.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "h2_bed.h"

#define STREAMS 16

static const struct h2_options options = {.max_message_bytes = 4096,
                                          .max_streams = 100,
                                          .memory_bytes = 64 << 20,
                                          .keepalive_min_ms = 1000,
                                          .keepalive_timeout_ms = 20000,
                                          .permit_without_stream = true};

/* What a client has received. */
struct heard {
    char text[STREAMS][64]; /* messages, without their prefixes */
    bool ended[STREAMS];    /* by a status */
    int reset;              /* streams */
    int pongs, goaways;
    bool closed;
};

static void
hear_frame(struct heard *h, const uint8_t *frame, size_t n)
{
    int stream = frame[8], at = stream / 2;

    if (frame[3] == NGHTTP2_DATA && n > 14)
        strncat(h->text[at], (const char *)frame + 14, n - 14);
    if (frame[3] == NGHTTP2_HEADERS && (frame[4] & NGHTTP2_FLAG_END_STREAM))
        h->ended[at] = true;
    h->reset += frame[3] == NGHTTP2_RST_STREAM;
    h->pongs += frame[3] == NGHTTP2_PING;
    h->goaways += frame[3] == NGHTTP2_GOAWAY;
}

/* Reads everything that is available. */
static struct heard
hear(int fd)
{
    static uint8_t bytes[1 << 20];
    struct heard h = {0};
    size_t n = 0, at = 0;
    ssize_t more;

    while ((more = recv(fd, bytes + n, sizeof bytes - n, 0)) > 0)
        n += (size_t)more;
    h.closed = more == 0;
    while (n - at >= 9) {
        size_t length =
            9 + ((size_t)bytes[at] << 16 | (size_t)bytes[at + 1] << 8 | bytes[at + 2]);

        assert_true(at + length <= n);
        hear_frame(&h, bytes + at, length);
        at += length;
    }
    return h;
}

static void
say(struct h2_bed *b, int fd, const struct h2_bytes *bytes, size_t from, size_t to)
{
    if (to > from)
        assert_int_equal(send(fd, bytes->at + from, to - from, 0), to - from);
    h2_bed_run(b);
}

static void
greet(struct h2_bytes *bytes)
{
    bytes->n = 0;
    h2_add(bytes, H2_PREFACE, strlen(H2_PREFACE));
    h2_add_frame(bytes, NGHTTP2_SETTINGS, 0, 0, NULL, 0);
}

/* --- pieces ------------------------------------------------------------------------- */

/* Includes the extra frames that clients built on gRPC core send: see frames.c. */
static void
make_conversation(struct h2_bytes *b)
{
    greet(b);
    h2_add_frame(b, NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, NULL, 0);
    h2_add_request(b, 1, "/t/Unary", NULL, NULL);
    h2_add_message(b, 1, "one", true);
    h2_add_frame(b, NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, NULL, 0);
    h2_add_frame(b, NGHTTP2_RST_STREAM, 0, 3, "\0\0\0\10", 4);
    h2_add_frame(b, NGHTTP2_RST_STREAM, 0, 0, "\0\0\0\10", 4);
    h2_add_request(b, 5, "/t/Stream", "x-more", "metadata");
    h2_add_message(b, 5, "two ", false);
    /* A stream that depends on itself is an error, unless the dependency is cleared. */
    h2_add_frame(b, NGHTTP2_PRIORITY, 0, 5, "\0\0\0\5\1", 5);
    h2_add_frame(b, NGHTTP2_PING, 0, 0, "12345678", 8);
    h2_add_message(b, 5, "three", false);
    h2_add_frame(b, NGHTTP2_RST_STREAM, 0, 11, "\0\0\0\10", 4);
    h2_add_frame(b, NGHTTP2_DATA, NGHTTP2_FLAG_END_STREAM, 5, NULL, 0);
    h2_add_request(b, 7, "/nobody/Knows", NULL, NULL);
    h2_add_message(b, 7, "four", true);
}

static void
check_conversation(const struct heard *h)
{
    assert_string_equal(h->text[0], "one");
    assert_string_equal(h->text[2], "two three");
    assert_string_equal(h->text[3], "");
    assert_true(h->ended[0] && h->ended[2] && h->ended[3]);
    assert_int_equal(h->pongs, 1);
    assert_int_equal(h->goaways, 0);
    /* /nobody/Knows is answered as soon as its headers arrive */
    assert_true(h->reset <= 1);
    assert_false(h->closed);
}

/* Sends `first` bytes, then the rest in pieces of `size` bytes. */
static void
converse(struct h2_bed *b, const struct h2_bytes *bytes, size_t first, size_t size)
{
    int fd = h2_bed_connect(b);
    struct heard h;

    for (size_t from = 0, to = first; from < bytes->n; from = to, to += size) {
        to = to < bytes->n ? to : bytes->n;
        say(b, fd, bytes, from, to);
    }
    h = hear(fd);
    check_conversation(&h);
    close(fd);
}

static void
frames_may_come_in_any_pieces(void **state)
{
    static struct h2_bytes bytes;
    struct h2_bed b;

    (void)state;
    make_conversation(&bytes);
    h2_bed_open(&b, &options);
    for (size_t first = 1; first <= bytes.n; first++)
        converse(&b, &bytes, first, bytes.n);
    for (size_t size = 1; size < 40; size++)
        converse(&b, &bytes, size, size);
    assert_true(h2_bed_close(&b));
}

/* --- bounds ------------------------------------------------------------------------- */

static void
large_messages_are_refused_at_their_head(void **state)
{
    static struct h2_bytes bytes;
    struct h2_bed b;
    struct heard h;
    int fd;

    (void)state;
    h2_bed_open(&b, &options);
    fd = h2_bed_connect(&b);
    greet(&bytes);
    h2_add_request(&bytes, 1, "/t/Unary", NULL, NULL);
    h2_add_frame(&bytes, NGHTTP2_DATA, 0, 1, "\0\0\0\x10\1", 5); /* 4,097 bytes follow */
    h2_add_request(&bytes, 3, "/t/Unary", NULL, NULL);
    h2_add_message(&bytes, 3, "small", true);
    say(&b, fd, &bytes, 0, bytes.n);
    h = hear(fd);
    assert_true(h.ended[0] && h.ended[1]);
    assert_int_equal(h.reset, 1); /* the client can stop sending */
    assert_string_equal(h.text[1], "small");
    assert_int_equal(b.n_served, 1);
    close(fd);
    assert_true(h2_bed_close(&b));
}

/* Each large message starts with 8 KiB, and they share a limit of 128 KiB. */
static void
unfinished_messages_have_a_common_bound(void **state)
{
    static struct h2_bytes bytes;
    struct h2_options o = options;
    struct heard h;
    struct h2_bed b;
    int fd, refused = 0;

    (void)state;
    o.max_message_bytes = 1 << 20;
    o.memory_bytes = 256 << 10;
    h2_bed_open(&b, &o);
    fd = h2_bed_connect(&b);
    greet(&bytes);
    for (int32_t stream = 1; stream < 2 * STREAMS; stream += 2) {
        h2_add_request(&bytes, stream, "/t/Unary", NULL, NULL);
        h2_add_frame(&bytes, NGHTTP2_DATA, 0, stream, "\0\0\x10\0\0", 5);
    }
    say(&b, fd, &bytes, 0, bytes.n);
    h = hear(fd);
    for (int i = 0; i < STREAMS; i++)
        refused += h.ended[i];
    assert_true(refused > 0 && refused < STREAMS);
    assert_int_equal(metric_get(&b.metrics, METRIC_HTTP2_REFUSED), refused);
    close(fd);
    assert_true(h2_bed_close(&b));
}

static void
protocol_errors_are_counted(void **state)
{
    static struct h2_bytes bytes;
    struct h2_bed b;
    struct heard h;
    int fd;

    (void)state;
    h2_bed_open(&b, &options);
    fd = h2_bed_connect(&b);
    greet(&bytes);
    h2_add_message(&bytes, 1, "of no call", false);
    say(&b, fd, &bytes, 0, bytes.n);
    h = hear(fd);
    assert_true(h.goaways == 1 && h.closed);
    assert_int_equal(metric_get(&b.metrics, METRIC_HTTP2_PROTOCOL), 1);
    close(fd);
    assert_true(h2_bed_close(&b));
}

/* --- shutdown ----------------------------------------------------------------------- */

static void
a_stop_refuses_incomplete_calls(void **state)
{
    static struct h2_bytes bytes;
    struct h2_bed b;
    struct heard h;
    int fd;

    (void)state;
    h2_bed_open(&b, &options);
    fd = h2_bed_connect(&b);
    greet(&bytes);
    h2_add_request(&bytes, 1, "/t/Unary", NULL, NULL);
    say(&b, fd, &bytes, 0, bytes.n);
    h2_transport.hang_up(b.server, true);
    h2_bed_run(&b);
    h = hear(fd);
    assert_int_equal(h.goaways, 1);
    assert_true(h.closed);
    assert_false(h.ended[0]);
    assert_int_equal(h.reset, 1);
    close(fd);
    assert_true(h2_bed_close(&b));
}

static void
clients_may_leave_at_any_byte(void **state)
{
    static struct h2_bytes bytes;
    struct h2_bed b;

    (void)state;
    make_conversation(&bytes);
    h2_bed_open(&b, &options);
    for (size_t n = 0; n < bytes.n; n++) {
        int fd = h2_bed_connect(&b);

        say(&b, fd, &bytes, 0, n);
        close(fd);
    }
    assert_true(h2_bed_close(&b));
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(frames_may_come_in_any_pieces),
        cmocka_unit_test(large_messages_are_refused_at_their_head),
        cmocka_unit_test(unfinished_messages_have_a_common_bound),
        cmocka_unit_test(protocol_errors_are_counted),
        cmocka_unit_test(a_stop_refuses_incomplete_calls),
        cmocka_unit_test(clients_may_leave_at_any_byte),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
