/*
 * forgotten.c - see forgotten.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/forgotten.h"

#include <inttypes.h>
#include <stdio.h>

#include "format/text.h"

#define FORMAT 1
#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct forgotten_report, member)

static const struct text_line lines[] = {
    LINE(ID, "lineage", lineage),       LINE(ID, "member", member_id),
    LINE(NUMBER, "number", number),     LINE(SENTENCE, "name", name),
    LINE(SENTENCE, "problem", problem), LINE(NUMBER, "unapplied", n_unapplied),
    LINE(SENTENCE, "files", unapplied), LINE(NUMBER, "pinned", is_pinned),
};

void
forgotten_key(char key[FORGOTTEN_KEY_BYTES], uint64_t member_id)
{
    snprintf(key, FORGOTTEN_KEY_BYTES, FORGOTTEN_PREFIX "%016" PRIx64, member_id);
}

bool
forgotten_key_parse(struct t4_slice key, uint64_t *member_id)
{
    char again[FORGOTTEN_KEY_BYTES];

    *member_id = 0;
    for (size_t i = sizeof FORGOTTEN_PREFIX - 1; i < key.len; i++)
        *member_id =
            *member_id << 4 | ((key.data[i] & 15u) + (key.data[i] > '9' ? 9u : 0u));
    forgotten_key(again, *member_id);
    return slice_equal(key, slice_str(again));
}

static const struct text_record record = TEXT_RECORD("t4-forgotten", FORMAT, lines);

void
forgotten_encode(struct buffer *out, const struct forgotten_report *r)
{
    text_encode(out, &record, r);
}

t4_status
forgotten_decode(struct t4_slice text, struct forgotten_report *r)
{
    memset(r, 0, sizeof *r);
    return text_decode(text, &record, r);
}
