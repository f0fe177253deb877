/*
 * era.c - keeps and encodes the list of eras.
 *
 *   varints: term · writer · epoch · number of eras, then for each, oldest first:
 *   16 bytes id · varints: after · term of that entry · committed · revision · time_ms · cause
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/era.h"

#include "base/assert.h"
#include "format/epoch.h"
#include "format/text.h"

uint64_t
eras_tag(const struct era_list *l)
{
    const struct era *e = eras_newest(l);

    return e != NULL ? (get_u64be(e->id) ^ get_u64be(e->id + 8)) | 1 : 0;
}

void
eras_found(struct era_list *l, uint64_t cluster_id, uint64_t lineage, int64_t revision,
           uint64_t time_ms)
{
    l->term = l->writer = l->epoch = 0;
    l->n = 1;
    l->era[0] =
        (struct era){.revision = revision, .time_ms = time_ms, .cause = ERA_FOUNDING};
    put_u64be(l->era[0].id, cluster_id);
    put_u64be(l->era[0].id + 8, lineage);
}

const struct era_list *
eras_begin_with(const struct new_era *era, const struct entry *first)
{
    struct era_list *l = era->eras;

    CHECK(first->index > era->in_doubt &&
          (l->n == 0 || first->index - 1 > eras_newest(l)->after));
    if (l->n == ERAS_MAX)
        memmove(l->era, l->era + 1, --l->n * sizeof l->era[0]);
    l->era[l->n] = (struct era){.after = first->index - 1,
                                .after_term = era->after_term,
                                .committed = first->index - 1 - era->in_doubt,
                                .revision = first->revision,
                                .time_ms = first->time_ms,
                                .cause = era->cause};
    memcpy(l->era[l->n++].id, era->id, ERA_ID_BYTES);
    l->term = first->term;
    l->writer = era->writer;
    if (l->epoch < epoch_of(era->slot))
        l->epoch = epoch_of(era->slot);
    return l;
}

void
eras_cut(struct era_list *l, uint64_t index)
{
    while (l->n > 0 && eras_newest(l)->after >= index)
        l->n--;
}

const char *
era_cause_text(enum era_cause cause)
{
    static const char *const text[] = {[ERA_FOUNDING] = "the creation of the database",
                                       [ERA_UPGRADE] = "a raise of the data format",
                                       [ERA_ADOPTION] =
                                           "a restart, or another data directory",
                                       [ERA_RESTORE] = "a restore",
                                       [ERA_LOST_TAIL] = "a loss of the newest writes",
                                       [ERA_ALONE] = "a start without silent members",
                                       [ERA_RECOVERY] = "t4 recover",
                                       [ERA_UNDROP] = "an undrop",
                                       [ERA_RESEED] = "a re-seed",
                                       [ERA_PROMOTION] = "the promotion of a standby",
                                       [ERA_BACKUP] = "the restore of a backup"};

    return cause >= ERA_FOUNDING && cause <= ERA_BACKUP
               ? text[cause]
               : "an operation of a later version";
}

/* A later version may add causes. */
static bool
is_valid(const struct era_list *l)
{
    for (uint32_t i = 0; i < l->n; i++)
        if (l->era[i].cause == 0 || l->era[i].revision < 0 ||
            l->era[i].after > INT64_MAX || l->era[i].committed > l->era[i].after ||
            (i > 0 && l->era[i].after <= l->era[i - 1].after))
            return false;
    return l->n > 0;
}

/* --- the record --------------------------------------------------------------------- */

void
eras_encode(struct buffer *out, const struct era_list *l)
{
    ASSERT(is_valid(l));
    buffer_append_varint(out, l->term);
    buffer_append_varint(out, l->writer);
    buffer_append_varint(out, l->epoch);
    buffer_append_varint(out, l->n);
    for (const struct era *e = l->era; e < l->era + l->n; e++) {
        buffer_append(out, e->id, ERA_ID_BYTES);
        buffer_append_varint(out, e->after);
        buffer_append_varint(out, e->after_term);
        buffer_append_varint(out, e->committed);
        buffer_append_varint(out, (uint64_t)e->revision);
        buffer_append_varint(out, e->time_ms);
        buffer_append_varint(out, e->cause);
    }
}

bool
eras_decode(struct t4_slice value, struct era_list *out)
{
    struct byte_reader r = reader_of(value);
    uint64_t n;

    out->term = reader_varint(&r);
    out->writer = reader_varint(&r);
    out->epoch = reader_varint(&r);
    n = reader_varint(&r);
    r.bad |= n > ERAS_MAX;
    for (out->n = 0; !r.bad && out->n < n; out->n++) {
        struct era *e = &out->era[out->n];
        struct t4_slice id = reader_bytes(&r, ERA_ID_BYTES);
        uint64_t cause;

        if (!r.bad)
            memcpy(e->id, id.data, ERA_ID_BYTES);
        e->after = reader_varint(&r);
        e->after_term = reader_varint(&r);
        e->committed = reader_varint(&r);
        e->revision = (int64_t)reader_varint(&r);
        e->time_ms = reader_varint(&r);
        cause = reader_varint(&r);
        r.bad |= cause > UINT8_MAX;
        e->cause = (enum era_cause)cause;
    }
    if (!entry_end(&r) || !is_valid(out))
        out->n = 0;
    return out->n > 0;
}

void
eras_add_to_entry(struct buffer *entry, const struct era_list *l)
{
    struct buffer value = {0};

    eras_encode(&value, l);
    entry_add(entry, &(struct mutation){.space = SPACE_SYSTEM,
                                        .key = slice_str(ERAS_KEY),
                                        .value = buffer_slice(&value)});
    buffer_free(&value);
}

bool
eras_of_entry(struct byte_reader *mutations, struct era_list *out)
{
    struct byte_reader r = *mutations;
    struct mutation m;

    if (reader_left(&r) == 0 || r.next[0] != SPACE_SYSTEM || !entry_next(&r, &m) ||
        !slice_equal(m.key, slice_str(ERAS_KEY)) ||
        (out != NULL && !eras_decode(m.value, out)))
        return false;
    *mutations = r;
    return true;
}

uint32_t
eras_entry_format(const struct entry *e, struct byte_reader mutations)
{
    uint32_t format = entry_data_format(e);

    return format < DATA_FORMAT_ERAS && eras_of_entry(&mutations, NULL) ? DATA_FORMAT_ERAS
                                                                        : format;
}

t4_status
eras_note_entry(void *eras, uint64_t, struct t4_slice entry, struct error *)
{
    struct byte_reader r = reader_of(entry);
    struct entry e;

    if (entry_decode_head(&r, &e))
        eras_of_entry(&r, eras);
    return T4_OK;
}

/* --- as text ------------------------------------------------------------------------ */

#define LINE(form, name, member) TEXT_LINE(name, TEXT_##form, struct era, member)
static const struct text_line era_lines[] = {
    LINE(DIGEST, "era-id", id),
    LINE(NUMBER, "era-after", after),
    LINE(NUMBER, "era-after-term", after_term),
    LINE(NUMBER, "era-committed", committed),
    LINE(NUMBER, "era-revision", revision),
    LINE(NUMBER, "era-time-ms", time_ms),
    LINE(NUMBER, "era-cause", cause),
};

void
eras_write_lines(struct buffer *out, const struct era_list *l)
{
    ASSERT(is_valid(l));
    text_u64(out, "eras", l->n);
    for (uint32_t i = 0; i < l->n; i++)
        TEXT_LINES(out, era_lines, &l->era[i]);
}

void
eras_read_lines(struct text_reader *r, struct era_list *out)
{
    uint64_t n = text_read_u64(r, "eras");

    r->bad |= n > ERAS_MAX;
    out->term = out->writer = out->epoch = 0;
    for (out->n = 0; !r->bad && out->n < n; out->n++) {
        TEXT_READ_LINES(r, era_lines, &out->era[out->n]);
        r->bad |= out->era[out->n].cause > UINT8_MAX;
    }
    r->bad |= !is_valid(out);
}
