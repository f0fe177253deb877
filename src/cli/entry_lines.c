/*
 * entry_lines.c - log entries as JSON lines, or as name=value.  See entry_lines.h.
 *
 * The names are those of sql-like-docs/ref/t4-wal.md; programs read them, so they stay.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/entry_lines.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#include "base/encode.h"
#include "base/env/when.h"
#include "base/json_writer.h"
#include "format/entry.h"

struct line {
    struct buffer *out;
    const struct entry_style *style;
};

static void
end(struct line *l)
{
    if (l->style->json)
        jw_object_end(l->out);
    buffer_append_u8(l->out, '\n');
}

static void
u64(struct line *l, const char *what, uint64_t value)
{
    if (l->style->json)
        jw_unsigned(l->out, what, value);
    else
        buffer_printf(l->out, " %s=%" PRIu64, what, value);
}

static void
i64(struct line *l, const char *what, int64_t value)
{
    if (l->style->json)
        jw_number(l->out, what, value);
    else
        buffer_printf(l->out, " %s=%" PRId64, what, value);
}

/* One of our own words: needs no escapes. */
static void
word(struct line *l, const char *what, const char *value)
{
    if (l->style->json)
        jw_text(l->out, what, value);
    else
        buffer_printf(l->out, " %s=%s", what, value);
}

/* Any bytes: a string where they are `text`, else under another name in base64. */
static void
bytes(struct line *l, const char *what, struct t4_slice value, bool text)
{
    struct buffer quoted = {0};

    text = text && utf8_valid(value);
    if (l->style->json) {
        (text ? jw_string : jw_bytes)(l->out, what, value);
    } else if (text) {
        jw_string(&quoted, NULL, value);
        buffer_printf(l->out, " %s=", what);
        buffer_append_slice(l->out, buffer_slice(&quoted));
        buffer_free(&quoted);
    } else {
        buffer_printf(l->out, " %s_base64=", what);
        base64_append(l->out, value);
    }
}

#define ENTRY_TIME_BYTES 48

/* RFC 3339 in UTC; empty if the time is out of range. */
static void
entry_time_text(uint64_t ms, char text[ENTRY_TIME_BYTES])
{
    time_t seconds = (time_t)(ms / 1000);
    size_t n = 0;
    struct tm tm;

    if (ms / 1000 <= INT64_MAX / 1000 && gmtime_r(&seconds, &tm) != NULL)
        n = strftime(text, ENTRY_TIME_BYTES, "%Y-%m-%dT%H:%M:%S", &tm);
    text[n] = '\0';
    if (n > 0)
        snprintf(text + n, ENTRY_TIME_BYTES - n, ".%03uZ", (unsigned)(ms % 1000));
}

static void
moment(struct line *l, uint64_t ms)
{
    char text[WHEN_BYTES];

    if (l->style->local_time && !l->style->json)
        when_format(ms, text);
    else
        entry_time_text(ms, text);
    word(l, "time", text);
}

static void
origin(struct line *l, const struct origin *o)
{
    if (o->via != VIA_NONE)
        word(l, "via", origin_via_name(o->via));
    if (o->name.len > 0)
        bytes(l, "via_name", o->name, true);
    if (o->user.len > 0)
        bytes(l, "user", o->user, true);
    if (o->request_id.len > 0)
        bytes(l, "request_id", o->request_id, true);
}

void
entry_origin_json(struct buffer *out, const struct entry *e)
{
    static const struct entry_style json = {.json = true};
    struct line l = {.out = out, .style = &json};

    moment(&l, e->time_ms);
    origin(&l, &e->origin);
}

/* System records may hold password hashes and signing keys (I14), except for these. */
static bool
may_show_value(const struct mutation *m)
{
    return m->space != SPACE_SYSTEM || slice_equal(m->key, slice_str(COMPACTED_KEY)) ||
           slice_has_prefix(m->key, slice_str("lease/")) ||
           slice_has_prefix(m->key, slice_str("alarm/"));
}

static void
head(struct line *l, const struct entry *e)
{
    if (l->style->json) {
        jw_object(l->out, NULL);
        jw_unsigned(l->out, "index", e->index);
    } else {
        buffer_printf(l->out, "index=%" PRIu64, e->index);
    }
    u64(l, "term", e->term);
    i64(l, "revision", e->revision);
    moment(l, e->time_ms);
    word(l, "kind",
         e->kind == ENTRY_NORMAL       ? "normal"
         : e->kind == ENTRY_COMPACTION ? "compaction"
                                       : "reset");
    if (e->kind != ENTRY_NORMAL)
        i64(l, "compact_revision", e->compact_revision);
    if (e->kind == ENTRY_RESET) {
        u64(l, "generation", e->reset.generation);
        u64(l, "base_index", e->reset.base_index);
        i64(l, "base_revision", e->reset.base_revision);
    }
}

static void
mutation(struct line *l, const struct mutation *m)
{
    bool put = !(m->flags & MUTATION_TOMBSTONE), text = !l->style->base64;

    word(l, "space",
         m->space == SPACE_KEYS     ? "keys"
         : m->space == SPACE_SYSTEM ? "system"
                                    : "attachments");
    word(l, "op", put ? "put" : "delete");
    if (m->space == SPACE_ATTACHMENTS && m->key.len >= 8) {
        i64(l, "lease", (int64_t)get_u64be(m->key.data));
        bytes(l, "key", slice_of(m->key.data + 8, m->key.len - 8), text);
    } else {
        bytes(l, "key", m->key, text);
    }
    if (put && m->space == SPACE_KEYS) {
        i64(l, "create_revision", m->create_revision);
        i64(l, "version", m->version);
        i64(l, "lease", m->lease);
    }
    if (put && may_show_value(m))
        bytes(l, "value", m->value, text && m->space == SPACE_KEYS);
}

bool
entry_lines_append(struct buffer *out, struct t4_slice entry,
                   const struct entry_style *style)
{
    struct line l = {.out = out, .style = style};
    struct byte_reader r = reader_of(entry);
    struct mutation m;
    struct entry e;

    if (!entry_decode_head(&r, &e))
        return false;
    for (uint32_t i = 0; i < e.mutations; i++) {
        if (!entry_next(&r, &m))
            return false;
        head(&l, &e);
        mutation(&l, &m);
        origin(&l, &e.origin);
        end(&l);
    }
    if (e.mutations == 0) {
        head(&l, &e);
        origin(&l, &e.origin);
        end(&l);
    }
    return entry_end(&r);
}
