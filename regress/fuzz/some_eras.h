/*
 * some_eras.h - a random valid history, for the fuzzers of everything that carries one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FUZZ_SOME_ERAS_H
#define FUZZ_SOME_ERAS_H

#include "chance.h"
#include "format/era.h"

/* Every third list is empty, as in older formats.  Now and then it has overflowed. */
static inline void
some_eras(struct era_list *out)
{
    struct entry first = {.index = 1, .term = 1, .revision = 1};

    memset(out, 0, sizeof *out);
    if (chance(3) == 0)
        return;
    eras_found(out, 1 + chance(99), 2, 1, chance(99));
    for (uint64_t n = chance(100) > 0 ? chance(4) : ERAS_MAX + 2; n > 0; n--) {
        const struct new_era era = {
            out,
            (enum era_cause)(ERA_UPGRADE + chance(ERA_BACKUP - 1)),
            {(uint8_t)n},
            .after_term = first.term++,
            .in_doubt = chance(2)};

        first.index += 2 + chance(9);
        first.revision++;
        eras_begin_with(&era, &first);
    }
}

#endif
