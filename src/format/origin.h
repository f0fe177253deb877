/*
 * origin.h - who or what caused a log entry.
 *
 * An origin is for people who read the history.  Replay never depends on it, so a reader
 * may skip the parts that it does not know.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_ORIGIN_H
#define FORMAT_ORIGIN_H

#include "base/buffer.h"

#define ORIGIN_FIELD_MAX 255u   /* the encoder truncates a longer field */
#define ORIGIN_FIELDS_MAX 4096u /* bytes of all fields, including later additions */

/* How a request came in.  These numbers are stored; later versions may add more. */
enum origin_via {
    VIA_NONE = 0, /* the entry has no origin */
    VIA_API = 1,
    VIA_COMMAND = 2,
    VIA_LIBRARY = 3,
    VIA_SERVER = 4,
    VIA_CONSOLE = 5,
    VIA_SCRIPT = 6,
    VIA_TRIGGER = 7
};

/* Lets a follower find the write that it has forwarded in the log (node/outcome.h). */
struct write_id {
    /* A follower picks a new one each time it opens the database.  0 means no id. */
    uint64_t sender;
    uint64_t serial;
    uint64_t term;  /* the only one in which it may be logged */
    bool is_cutoff; /* not a write: none up to this serial may be logged after it */
};

/* The slices are borrowed, may be empty, and may hold any bytes. */
struct origin {
    uint8_t via;                /* enum origin_via */
    struct t4_slice user;       /* as authenticated by the server */
    struct t4_slice request_id; /* chosen by the client */
    struct t4_slice name;       /* of the server's task, the script or the trigger */
    /* The name in the client's certificate.  It is stored as the user if there is none. */
    struct t4_slice certified;
    struct write_id id; /* entry.c encodes it, because a reader must not skip it */
};

/* The origin of an entry that the server writes on its own. */
static inline struct origin
origin_of_task(const char *name)
{
    return (struct origin){.via = VIA_SERVER, .name = slice_str(name)};
}

void origin_encode(struct buffer *out, const struct origin *o);
/* Damage makes the reader bad.  The slices point into its input. */
void origin_decode(struct byte_reader *r, struct origin *o);
/* "api", "command", ...; "other" for a number of a later version. */
const char *origin_via_name(uint8_t via);

#endif
