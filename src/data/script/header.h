/*
 * header.h - the first lines of a module: its language, name, limits and rights.
 *
 *   #!t4 lua name=orders api=1
 *   --! fuel=200000 rights=definer keys="/orders/,/stock/"
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_HEADER_H
#define SCRIPT_HEADER_H

#include "base/buffer.h"
#include "base/error.h"

#define SCRIPT_NAME_MAX 63u
#define SCRIPT_SOURCE_MAX (256u << 10)

/* The slices point into the source.  A limit that the header does not set is 0. */
struct script_header {
    struct t4_slice language, name;
    struct t4_slice keys; /* prefixes, separated by commas; empty: all keys */
    uint64_t api, fuel, memory, cpu_ns, reads, writes;
    bool read_only, definer, allow_registry;
};

/* INVALID: the error says what is wrong.  UNSUPPORTED: it needs a newer server. */
t4_status script_header_parse(struct t4_slice source, struct script_header *out,
                              struct error *error);
/* True if one of the header's prefixes contains the whole range. */
bool script_header_covers(const struct script_header *h, struct t4_slice key,
                          struct t4_slice range_end);
bool script_name_is_valid(struct t4_slice name);
/* Returns the bytes before the first separator, and removes both from *text. */
struct t4_slice script_split(struct t4_slice *text, char separator);

/*
 * Converts a byte-order mark, UTF-16 and CR LF as the commands do for a file.  Returns the source
 * itself if it has none of them or is not text, and otherwise bytes in *room.
 */
struct t4_slice script_source_clean(struct t4_slice source, struct buffer *room);
/* The commands end a file's last line, so that does not count as a difference. */
bool script_sources_equal(struct t4_slice a, struct t4_slice b);

#endif
