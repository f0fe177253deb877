/*
 * traceparent_fuzz.c - compares the traceparent parser with the header's grammar.
 *
 *   traceparent_fuzz [rounds [seed]]
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <regex.h>

#include "base/trace/trace.h"
#include "damage.h"
#include "must.h"

static const char *const seeds[] = {
    "00-0123456789abcdef0123456789abcdef-fedcba9876543210-01",
    "00-00000000000000000000000000000001-0000000000000001-00",
    "fe-ffffffffffffffffffffffffffffffff-ffffffffffffffff-ff-more",
    "ff-10000000000000000000000000000000-1000000000000000-02",
};

static regex_t grammar, forbidden;

static bool
is_valid(struct t4_slice header)
{
    char text[80] = "";

    for (size_t i = 0; i < header.len; i++)
        text[i] = header.data[i] != 0 ? (char)header.data[i] : '?';
    return regexec(&grammar, text, 0, NULL, 0) == 0 &&
           regexec(&forbidden, text, 0, NULL, 0) != 0;
}

static void
try_header(struct t4_slice header)
{
    char again[TRACEPARENT_LENGTH + 1];
    struct traceparent p = {0};
    bool accepted = traceparent_parse(header, &p);

    MUST(accepted == is_valid(header));
    MUST(accepted == (p.span != 0));
    if (!accepted)
        return;
    traceparent_format(&p, again);
    MUST(memcmp(again + 2, header.data + 2, TRACEPARENT_LENGTH - 4) == 0); /* both ids */
    MUST(p.sampled == (strchr("13579bdf", header.data[TRACEPARENT_LENGTH - 1]) != NULL));
}

int
main(int argc, char **argv)
{
    unsigned long rounds = argc > 1 ? strtoul(argv[1], NULL, 10) : 200000;

    chance_state = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
    MUST(regcomp(&grammar, "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-.*)?$",
                 REG_EXTENDED | REG_NOSUB) == 0);
    MUST(regcomp(&forbidden, "^(ff|00.{54}|.{3}0{32}|.{36}0{16})",
                 REG_EXTENDED | REG_NOSUB) == 0);
    for (unsigned long i = 0; i < rounds; i++) {
        struct buffer header =
            damage(slice_str(seeds[chance(sizeof seeds / sizeof seeds[0])]));

        try_header(buffer_slice(&header));
        buffer_free(&header);
    }
    regfree(&grammar);
    regfree(&forbidden);
    printf("%lu headers\n", rounds);
    return 0;
}
