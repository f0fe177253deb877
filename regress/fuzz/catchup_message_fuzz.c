/*
 * catchup_message_fuzz.c - the decoders of the messages by which a server copies a peer's data.
 *
 * Run alone (-DFUZZ_ALONE), it mutates valid messages: catchup_message_fuzz [rounds [seed]].
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "chance.h"
#include "must.h"
#include "node/catchup/catchup_message_int.h"
#include "node/member/peer_message_int.h"
#include "some_eras.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct catchup_message m, again;
    struct peer_message ignored;
    struct copy_description d;
    struct buffer bytes = {0};

    if (!catchup_message_decode(slice_of(data, n), &m))
        return 0;
    MUST(peer_message_decode(slice_of(data, n), &ignored) == T4_E_UNSUPPORTED);
    catchup_message_encode(&bytes, &m);
    MUST(catchup_message_decode(buffer_slice(&bytes), &again));
    MUST(again.id == m.id && again.number == m.number && slice_equal(again.body, m.body));
    MUST(!copy_description_decode(m.body, &d) || d.base <= d.last);
    buffer_free(&bytes);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    struct buffer bytes = {0};

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    for (unsigned long i = argc > 1 ? strtoul(argv[1], NULL, 10) : 1000000; i > 0; i--) {
        const struct catchup_message m = {(enum catchup_kind)(CATCHUP_ASK + chance(6)),
                                          .id = chance(UINT64_MAX),
                                          .number = chance(999)};
        struct copy_description d = {
            .base = chance(9), .flushed = chance(9), .last = chance(9)};

        some_eras(&d.eras);
        catchup_message_encode(&bytes, &m);
        copy_description_append(&bytes, &d);
        for (uint64_t n = chance(3); n > 0; n--)
            bytes.data[chance(chance(2) == 0 ? 20 : bytes.len)] = (uint8_t)chance(256);
        LLVMFuzzerTestOneInput(bytes.data,
                               chance(4) == 0 ? chance(bytes.len) : bytes.len);
    }
    buffer_free(&bytes);
    return 0;
}
#endif
