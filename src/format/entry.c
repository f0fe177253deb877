/*
 * entry.c - encoding of log entries.
 *
 * Bytes (varint = LEB128, at most 64 bits):
 *
 *   u8 format · u8 kind · varint index · varint term · varint revision · varint time_ms
 *   varint compact_revision (kinds 2 and 3) · kind 3: varint generation · varint base_index ·
 *   varint base_revision · formats 2 and 3: origin (origin.c) ·
 *   format 3: u64 sender (not 0) · varint serial · u8 1 for a cutoff, else 0 ·
 *   varint result length · result ·
 *   varint number of mutations, then for each:
 *     u8 space ('k', 's', 'l') · u8 flags (MUTATION_... of entry.h) ·
 *     varint key length · key
 *     without the tombstone flag: varint value length · value
 *     and in space 'k': varint create_revision · varint version · varint lease (as uint64)
 *
 * Valid: every field is in bounds, the space is known, no flag is unknown, and nothing
 * follows the last mutation.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/entry.h"

#define FORMAT_PLAIN 1
#define FORMAT_WITH_ORIGIN 2
#define FORMAT_WITH_ID 3

void
entry_encode_head(struct buffer *out, const struct entry *e)
{
    const struct write_id *id = &e->origin.id;
    uint8_t format = e->origin.via == VIA_NONE ? FORMAT_PLAIN
                     : id->sender == 0         ? FORMAT_WITH_ORIGIN
                                               : FORMAT_WITH_ID;

    buffer_append_u8(out, format);
    buffer_append_u8(out, (uint8_t)e->kind);
    buffer_append_varint(out, e->index);
    buffer_append_varint(out, e->term);
    buffer_append_varint(out, (uint64_t)e->revision);
    buffer_append_varint(out, e->time_ms);
    if (e->kind != ENTRY_NORMAL)
        buffer_append_varint(out, (uint64_t)e->compact_revision);
    if (e->kind == ENTRY_RESET) {
        buffer_append_varint(out, e->reset.generation);
        buffer_append_varint(out, e->reset.base_index);
        buffer_append_varint(out, (uint64_t)e->reset.base_revision);
    }
    if (format >= FORMAT_WITH_ORIGIN)
        origin_encode(out, &e->origin);
    if (format == FORMAT_WITH_ID) {
        buffer_append_u64(out, id->sender);
        buffer_append_varint(out, id->serial);
        buffer_append_u8(out, id->is_cutoff);
        buffer_append_counted(out, e->result);
    }
    buffer_append_varint(out, e->mutations);
}

void
entry_add(struct buffer *out, const struct mutation *m)
{
    buffer_append_u8(out, m->space);
    buffer_append_u8(out, m->flags);
    buffer_append_counted(out, m->key);
    if (m->flags & MUTATION_TOMBSTONE)
        return;
    buffer_append_counted(out, m->value);
    if (m->space == SPACE_KEYS) {
        buffer_append_varint(out, (uint64_t)m->create_revision);
        buffer_append_varint(out, (uint64_t)m->version);
        buffer_append_varint(out, (uint64_t)m->lease);
    }
}

static void
decode_id(struct byte_reader *r, struct entry *e)
{
    struct write_id *id = &e->origin.id;
    uint8_t kind;

    id->sender = reader_u64(r);
    id->serial = reader_varint(r);
    id->term = e->term;
    kind = reader_u8(r);
    id->is_cutoff = kind == 1;
    e->result = reader_counted(r);
    if (id->sender == 0 || kind > 1)
        r->bad = true;
}

bool
entry_decode_head(struct byte_reader *r, struct entry *e)
{
    uint8_t format = reader_u8(r);
    uint64_t mutations;

    *e = (struct entry){0};
    /*
     * A bad format makes the reader return zeros, so the code can read on and check once.
     */
    if (format < FORMAT_PLAIN || format > FORMAT_WITH_ID)
        r->bad = true;
    e->kind = (enum entry_kind)reader_u8(r);
    if (e->kind < ENTRY_NORMAL || e->kind > ENTRY_RESET)
        r->bad = true;
    e->index = reader_varint(r);
    e->term = reader_varint(r);
    e->revision = (int64_t)reader_varint(r);
    e->time_ms = reader_varint(r);
    if (e->kind != ENTRY_NORMAL)
        e->compact_revision = (int64_t)reader_varint(r);
    if (e->kind == ENTRY_RESET) {
        e->reset.generation = reader_varint(r);
        e->reset.base_index = reader_varint(r);
        e->reset.base_revision = (int64_t)reader_varint(r);
    }
    if (format >= FORMAT_WITH_ORIGIN)
        origin_decode(r, &e->origin);
    if (format == FORMAT_WITH_ID)
        decode_id(r, e);
    mutations = reader_varint(r);
    /* A mutation takes at least one byte, so a larger count cannot be true. */
    if (e->revision < 0 || e->compact_revision < 0 || mutations > reader_left(r))
        r->bad = true;
    e->mutations = (uint32_t)mutations;
    return !r->bad;
}

static bool
is_put(uint8_t flags)
{
    switch (flags) {
    case MUTATION_CREATES:
    case MUTATION_CREATES | MUTATION_BY_TRIGGER:
    case MUTATION_RECREATES:
    case MUTATION_RECREATES | MUTATION_KEEPS_DELETION:
    case MUTATION_RECREATES | MUTATION_KEEPS_DELETION | MUTATION_TRIGGER_UPDATES:
    case MUTATION_TRIGGER_UPDATES: return true;
    default: return false;
    }
}

bool
entry_next(struct byte_reader *r, struct mutation *m)
{
    *m = (struct mutation){0};
    m->space = reader_u8(r);
    m->flags = reader_u8(r);
    m->key = reader_counted(r);
    if (m->space != SPACE_KEYS && m->space != SPACE_SYSTEM &&
        m->space != SPACE_ATTACHMENTS)
        r->bad = true;
    if (m->flags > MUTATION_TOMBSTONE && (m->space != SPACE_KEYS || !is_put(m->flags)))
        r->bad = true;
    if (!(m->flags & MUTATION_TOMBSTONE)) {
        m->value = reader_counted(r);
        if (m->space == SPACE_KEYS) {
            m->create_revision = (int64_t)reader_varint(r);
            m->version = (int64_t)reader_varint(r);
            m->lease = (int64_t)reader_varint(r);
        }
    }
    return !r->bad;
}

bool
entry_end(const struct byte_reader *r)
{
    return !r->bad && r->next == r->end;
}

/* No release has logged the delete of a key that did not exist. */
static enum key_change
change_of(const struct mutation *m)
{
    if (m->flags & MUTATION_TOMBSTONE)
        return CHANGE_DELETES;
    if (m->flags & MUTATION_CREATES)
        return CHANGE_CREATES;
    return m->flags & MUTATION_RECREATES || m->version > 1 ? CHANGE_NONE : CHANGE_UNKNOWN;
}

static uint8_t
version_flags(const struct mutation *m)
{
    uint8_t flags = m->flags & MUTATION_TRIGGER_UPDATES ? VERSION_BY_TRIGGER : 0;

    if (m->flags & MUTATION_MARKED)
        flags |= m->flags & MUTATION_CREATES ? VERSION_BY_TRIGGER : VERSION_RECREATES;
    return m->flags & MUTATION_TOMBSTONE ? VERSION_TOMBSTONE : flags;
}

void
mutation_version(const struct entry *e, const struct mutation *m, uint32_t *sub,
                 struct buffer *ikey, struct version *v)
{
    bool user = m->space == SPACE_KEYS;

    buffer_clear(ikey);
    buffer_append_u8(ikey, m->space);
    buffer_append_slice(ikey, m->key);
    *v = (struct version){.stamp = user ? (uint64_t)e->revision : e->index,
                          .sub = user ? (*sub)++ : 0,
                          .flags = version_flags(m),
                          .change = (uint8_t)change_of(m),
                          .create_revision = m->create_revision,
                          .version = m->version,
                          .lease = m->lease,
                          .value = m->value};
}
