/*
 * peer_message_fuzz.c - the decoder of the messages between servers.
 *
 * Whatever decodes must encode and decode to the same message. Run alone (-DFUZZ_ALONE), it
 * mutates valid messages: peer_message_fuzz [rounds [seed]].
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "chance.h"
#include "format/entry.h"
#include "format/segment.h"
#include "must.h"
#include "node/member/peer_message_int.h"
#include "some_eras.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);
int peer_message_fuzz(unsigned long rounds, uint64_t seed);

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct peer_message first, second;
    struct buffer again = {0};

    if (peer_message_decode(slice_of(data, n), &first) != T4_OK)
        return 0;
    MUST(first.msg.last >= first.msg.prev && first.msg.nruns <= CLUSTER_MSG_RUNS);
    MUST((first.msg.nruns > 0) == (first.msg.last > first.msg.prev));
    peer_message_begin(&again, &first.msg, &first.news);
    buffer_append_slice(&again, first.entries);
    MUST(peer_message_decode(buffer_slice(&again), &second) == T4_OK);
    MUST(second.msg.last == first.msg.last && second.msg.term == first.msg.term);
    MUST(second.msg.synced == first.msg.synced);
    MUST(second.news.accepts == first.news.accepts);
    buffer_free(&again);
    return 0;
}

int
peer_message_fuzz(unsigned long rounds, uint64_t seed)
{
    struct buffer bytes = {0}, entry = {0}, history = {0};

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        struct cluster_msg msg = {.kind = (enum cluster_msg_kind)chance(MSG_PING),
                                  .inc = 1,
                                  .term = 9,
                                  .prev = chance(1000),
                                  .synced = chance(1000)};
        struct entry e = {
            .kind = ENTRY_NORMAL, .index = msg.prev, .term = 1, .revision = 1};
        struct peer_message decoded;
        struct era_list eras;

        some_eras(&eras);
        buffer_clear(&history);
        if (eras.n > 0)
            eras_encode(&history, &eras);
        peer_message_begin(
            &bytes, &msg,
            &(struct peer_news){.data_format = eras.n > 0 ? DATA_FORMAT_ERAS : 0,
                                .era_tag = eras_tag(&eras),
                                .eras = buffer_slice(&history)});
        for (uint64_t n = chance(8); n > 0; n--) {
            e.index++;
            e.term += chance(2);
            buffer_clear(&entry);
            entry_encode_head(&entry, &e);
            segment_entry_append(&bytes, buffer_slice(&entry));
        }
        MUST(e.term > CLUSTER_MSG_RUNS ||
             peer_message_decode(buffer_slice(&bytes), &decoded) == T4_OK);
        for (uint64_t n = chance(3); n > 0; n--)
            bytes.data[chance(bytes.len)] = (uint8_t)chance(256);
        LLVMFuzzerTestOneInput(bytes.data,
                               chance(4) == 0 ? chance(bytes.len) : bytes.len);
    }
    buffer_free(&bytes);
    buffer_free(&entry);
    buffer_free(&history);
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return peer_message_fuzz(argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000,
                             argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif
