/*
 * peer_process_fuzz.c - the decoder of what a peer says about its process.
 *
 * Whatever decodes has terminated strings, and encodes to something that decodes again. Run
 * alone (-DFUZZ_ALONE), it mutates valid input: peer_process_fuzz [rounds [seed]].
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "api/peer/process_int.h"
#include "chance.h"
#include "must.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);
int peer_process_fuzz(unsigned long rounds, uint64_t seed);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct byte_reader r = reader_of(slice_of(data, n));
    struct process_info first, second;
    struct buffer again = {0};

    if (!process_decode(&r, &first))
        return 0;
    MUST(strnlen(first.name, sizeof first.name) < sizeof first.name);
    MUST(strnlen(first.host, sizeof first.host) < sizeof first.host);
    MUST(strnlen(first.port, sizeof first.port) < sizeof first.port);
    process_encode(&again, &first);
    r = reader_of(buffer_slice(&again));
    MUST(process_decode(&r, &second) && reader_left(&r) == 0);
    MUST(second.id == first.id && second.outranks == first.outranks);
    MUST(strcmp(second.host, first.host) == 0);
    buffer_free(&again);
    return 0;
}

int
peer_process_fuzz(unsigned long rounds, uint64_t seed)
{
    struct buffer bytes = {0};

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        struct process_info p = {.id = chance(1000), .outranks = chance(1000)};

        memset(p.name, 'n', chance(sizeof p.name));
        memset(p.host, 'h', chance(sizeof p.host));
        memset(p.port, '1', chance(sizeof p.port));
        buffer_clear(&bytes);
        process_encode(&bytes, &p);
        process_encode(&bytes, &p); /* so that a longer length finds bytes */
        for (uint64_t n = chance(8); n > 0; n--)
            bytes.data[chance(bytes.len)] = (uint8_t)chance(256);
        LLVMFuzzerTestOneInput(bytes.data, chance(bytes.len));
    }
    buffer_free(&bytes);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return peer_process_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000,
                             argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
