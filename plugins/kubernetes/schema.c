/*
 * schema.c - turns messages.tbl into arrays.  See schema.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "schema.h"

#define FIELD(number, name, type, flags) KEYED(number, name, type, flags, NULL)
#define PASTE(a, b) a##b
#define ROW_AT(line) PASTE(row_at_, line)
#define KIND(kind, version, message)
#define MESSAGE(name, flags) name,
#define KEYED(number, name, type, flags, keys) ROW_AT(__LINE__),
enum {
    METADATA_OF_UNKNOWN_KIND = UNKNOWN_KIND + 1,
#include "messages.tbl"
};
#undef MESSAGE
#undef KEYED

#define MESSAGE(name, flags) {NULL, NULL, 0, 0, flags},
#define KEYED(number, name, type, flags, keys) {name, keys, number, type, flags},
const struct row schema_rows[] = {
    [METADATA_OF_UNKNOWN_KIND] = {"metadata", NULL, 1, meta_v1_ObjectMeta, 0},
#include "messages.tbl"
    {0}};
#undef KIND
#undef MESSAGE
#undef KEYED

static const struct {
    const char *kind, *version;
    int message;
} kinds[] = {
#define KIND(kind, version, message) {kind, version, message},
#define MESSAGE(name, flags)
#define KEYED(number, name, type, flags, keys)
#include "messages.tbl"
};

int
schema_message_of(struct t4_slice api_version, struct t4_slice kind)
{
    for (size_t i = 0; kind.len > 0 && i < sizeof kinds / sizeof kinds[0]; i++)
        if (kinds[i].kind[0] == (char)kind.data[0] && kube_is(kind, kinds[i].kind) &&
            kube_is(api_version, kinds[i].version))
            return kinds[i].message;
    return UNKNOWN_KIND;
}

const struct row *
schema_field_named(int message, const char *name)
{
    const struct row *found = NULL;

    for (const struct row *f = &schema_rows[message + 1]; f->number != 0 && !found; f++)
        if (f->flags & INLINE)
            found = schema_field_named(f->type, name);
        else if (strcmp(f->name, name) == 0)
            found = f;
    return found;
}
