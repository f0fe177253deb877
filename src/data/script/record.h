/*
 * record.h - modules as records of space 's'.
 *
 *   "script/module/" name    u8 format (1), varint current version, then to the end:
 *       'd' counted name                         a direct or indirect dependency
 *       'f' counted name, varint flags           a function
 *       't' counted name, varint flags, varint events, counted key, counted range_end,
 *           u8 mode                              a trigger
 *   "script/version/" name '/' u64 version (big endian)
 *                            u8 format (1), varint time_ms, counted author, counted source,
 *                            and u8 1 if a deployer loaded it (data format 4)
 *   "script/load/" u64 number (big endian)         (data format 7)
 *                            u8 format (1), u8 rolled back, varint time_ms, counted author,
 *                            then to the end, for each module that the load changed:
 *       counted name, varint version and varint time_ms before the load, the same two after it,
 *       counted record           of the module, if the load pruned it
 *
 * The versions of a pruned module stay as long as the record of a load names that module.
 *
 * The first record lists what compiling found, so a server knows every trigger without
 * running the language.  Flags and events are those of t4_plugin.h.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRIPT_RECORD_H
#define SCRIPT_RECORD_H

#include "base/buffer.h"
#include "data/script/request.h"

#define SCRIPT_PREFIX "script/"
#define LOAD_PREFIX SCRIPT_PREFIX "load/"
#define MODULE_PREFIX SCRIPT_PREFIX "module/"
#define VERSION_PREFIX SCRIPT_PREFIX "version/"
#define DECLARED_NAME_MAX 128u

enum { DECLARES_DEPENDENCY = 'd', DECLARES_FUNCTION = 'f', DECLARES_TRIGGER = 't' };

struct declaration {
    uint8_t kind;
    enum trigger_mode mode;
    uint32_t flags, events;
    struct t4_slice name, key, range_end;
};

struct module_version {
    uint64_t number, time_ms;
    struct t4_slice author, source;
    bool by_deployer; /* the author was not root */
};

/* A number can be used again after its version was erased, so the time belongs to it. */
struct version_id {
    uint64_t number, time_ms; /* zeros: the module is not loaded */
};

struct load_change {
    struct t4_slice name;
    struct version_id before, after;
    struct t4_slice old_record; /* of the module, with only its triggers; may be empty */
};

struct module_load {
    uint64_t number, time_ms;
    bool rolled_back;
    struct t4_slice author;
    struct t4_slice changes; /* for load_read_change() */
};

static inline bool
script_is_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(SCRIPT_PREFIX));
}

/* These overwrite *out, and return its bytes. */
struct t4_slice module_key(struct buffer *out, struct t4_slice name);
struct t4_slice module_version_key(struct buffer *out, struct t4_slice name,
                                   uint64_t number);
struct t4_slice module_version_encode(struct buffer *out, const struct module_version *v);
struct t4_slice module_begin(struct buffer *out, uint64_t version);
void module_declare(struct buffer *out, const struct declaration *d);
struct t4_slice load_key(struct buffer *out, uint64_t number);
struct t4_slice load_encode(struct buffer *out, const struct module_load *load);
void load_add_change(struct buffer *changes, const struct load_change *change);

/* These return false for damage or a newer format.  Slices point into the input. */
bool module_version_decode(struct t4_slice key, struct t4_slice value,
                           struct module_version *out);
bool module_read_begin(struct byte_reader *r, uint64_t *version);
bool module_read_next(struct byte_reader *r, struct declaration *out);
bool declaration_is_valid(const struct declaration *d);
bool load_decode(struct t4_slice key, struct t4_slice value, struct module_load *out);
bool load_read_change(struct byte_reader *r,
                      struct load_change *out); /* false at the end */
/* The name in the key of a valid version record. */
struct t4_slice module_of_version_key(struct t4_slice key);
/* Checks any kind of record. */
bool script_record_is_valid(struct t4_slice key, struct t4_slice value);

#endif
