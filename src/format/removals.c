/*
 * removals.c - see removals.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/removals.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "format/branch_limits.h"
#include "format/text.h"

#define KIND "t4-removed"
#define FORMAT 1

#define MISSING "-missing-"
#define ID_DIGITS 16
#define SUFFIX_LENGTH (sizeof MISSING - 1 + ID_DIGITS)

void
removed_ids_encode(struct buffer *out, const struct removed_ids *r)
{
    text_begin(out, KIND, FORMAT);
    text_u64(out, "lines", r->n);
    for (size_t i = 0; i < r->n; i++)
        text_hex(out, "id", r->id[i]);
    text_end(out);
}

bool
removed_ids_decode(struct t4_slice text, struct removed_ids *out)
{
    struct text_reader in;
    unsigned format;

    text_open(&in, text, KIND, &format);
    out->n = 0;
    for (uint64_t n = text_read_u64(&in, "lines"); out->n < n && out->n < REMOVED_MAX;)
        out->id[out->n++] = text_read_hex(&in, "id");
    if (text_verdict(&in, format, FORMAT) == T4_OK)
        return true;
    out->n = 0;
    return false;
}

bool
removed_ids_has(const struct removed_ids *r, uint64_t id)
{
    for (size_t i = 0; i < r->n; i++)
        if (r->id[i] == id)
            return true;
    return false;
}

uint64_t
missing_name_id(const char *name)
{
    size_t n = strlen(name);

    return n > SUFFIX_LENGTH &&
                   memcmp(name + n - SUFFIX_LENGTH, MISSING, strlen(MISSING)) == 0 &&
                   strspn(name + n - ID_DIGITS, "0123456789abcdef") == ID_DIGITS
               ? strtoull(name + n - ID_DIGITS, nullptr, 16)
               : 0;
}

bool
branch_is_missing(const struct branch_line *line)
{
    return branch_was_removed(line) && missing_name_id(line->name) == line->id;
}

/* Returns the place for a new suffix, which replaces that of a missing branch. */
static char *
end_of_stem(struct branch_line *line, size_t most)
{
    size_t n = strlen(line->name) -
               (missing_name_id(line->name) == line->id ? SUFFIX_LENGTH : 0);

    return line->name + (n < most ? n : most);
}

void
branch_name_as_missing(struct branch_line *line)
{
    snprintf(end_of_stem(line, sizeof line->name - 1 - SUFFIX_LENGTH), SUFFIX_LENGTH + 1,
             MISSING "%016" PRIx64, line->id);
}

void
branch_name_as_removed(struct branch_line *line)
{
    snprintf(end_of_stem(line, 40), sizeof line->name - 40, "-removed-%08x",
             (unsigned)line->id);
}
