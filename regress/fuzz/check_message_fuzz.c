/*
 * check_message_fuzz.c - the decoder of the messages by which servers check each other.
 *
 * Whatever decodes must encode and decode to the same message, and the protocol must ignore
 * it. Run alone (-DFUZZ_ALONE), it mutates valid messages: check_message_fuzz [rounds [seed]].
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "chance.h"
#include "must.h"
#include "node/checking/check_message_int.h"
#include "node/member/peer_message_int.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);
int check_message_fuzz(unsigned long rounds, uint64_t seed);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct buffer once = {0}, twice = {0};
    struct peer_message ignored;
    struct check_message m;

    if (check_message_decode(slice_of(data, n), &m) != T4_OK)
        return 0;
    MUST(peer_message_decode(slice_of(data, n), &ignored) == T4_E_UNSUPPORTED);
    MUST(m.n_votes <= CHECK_VOTES_MAX);
    check_message_encode(&once, &m);
    MUST(check_message_decode(buffer_slice(&once), &m) == T4_OK);
    check_message_encode(&twice, &m);
    MUST(slice_equal(buffer_slice(&once), buffer_slice(&twice)));
    buffer_free(&once);
    buffer_free(&twice);
    return 0;
}

static void
encode_any(struct buffer *out)
{
    struct check_message m = {.kind = (enum check_kind)(CHECK_WISH + chance(4)),
                              .id = chance(UINT64_MAX),
                              .after = 1 + chance(500),
                              .slice = {.index = 501 + chance(500), .revision = 9}};
    struct buffer lo = {0}, hi = {0};

    m.n_votes = m.kind == CHECK_TALLY ? 2 + (uint32_t)chance(CHECK_VOTES_MAX - 1) : 1;
    for (uint32_t i = 0; i < m.n_votes; i++)
        m.vote[i] = (struct check_vote){chance(300), chance(UINT64_MAX)};
    if (chance(2) == 0) {
        record_key_encode(&lo, slice_of("ka\0b", 1 + chance(4)), 1 + chance(9));
        record_key_encode(&hi, slice_str("kz"), STAMP_NEWEST);
    }
    m.slice.lo = buffer_slice(&lo);
    m.slice.hi = buffer_slice(&hi);
    check_message_encode(out, &m);
    buffer_free(&lo);
    buffer_free(&hi);
}

int
check_message_fuzz(unsigned long rounds, uint64_t seed)
{
    struct buffer bytes = {0};
    struct check_message decoded;

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        encode_any(&bytes);
        MUST(check_message_decode(buffer_slice(&bytes), &decoded) == T4_OK);
        for (uint64_t n = chance(4); n > 0; n--)
            bytes.data[chance(bytes.len)] = (uint8_t)chance(256);
        LLVMFuzzerTestOneInput(bytes.data,
                               chance(4) == 0 ? chance(bytes.len) : bytes.len);
    }
    buffer_free(&bytes);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return check_message_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000,
                              argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
