/*
 * branch_limits.c - see branch_limits.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/branch_limits.h"

#include "base/array.h"
#include "base/memory.h"
#include "format/text.h"

#define FORMAT 1u

static const struct text_line size_lines[] = {
    TEXT_LINE("parent", TEXT_ID, struct branch_size, folder.parent),
    TEXT_LINE("id", TEXT_ID, struct branch_size, folder.id),
    TEXT_LINE("revision", TEXT_NUMBER, struct branch_size, revision),
    TEXT_LINE("base", TEXT_NUMBER, struct branch_size, base),
    TEXT_LINE("added", TEXT_NUMBER, struct branch_size, added),
};

void
branch_sizes_encode(struct buffer *out, const struct buffer *sizes)
{
    text_begin(out, "t4-sizes", FORMAT);
    text_u64(out, "lines", sizes->len / sizeof(struct branch_size));
    for (size_t at = 0; at < sizes->len; at += sizeof(struct branch_size))
        TEXT_LINES(out, size_lines, sizes->data + at);
    text_end(out);
}

t4_status
branch_sizes_decode(struct t4_slice text, struct buffer *sizes)
{
    struct text_reader reader;
    unsigned format;
    t4_status status;

    buffer_clear(sizes);
    text_open(&reader, text, "t4-sizes", &format);
    for (uint64_t n = text_read_u64(&reader, "lines"); n > 0 && !reader.bad; n--) {
        struct branch_size size = {.base = 0};

        TEXT_READ_LINES(&reader, size_lines, &size);
        buffer_append(sizes, &size, sizeof size);
    }
    status = text_verdict(&reader, format, FORMAT);
    if (status != T4_OK)
        buffer_clear(sizes);
    return status;
}

/* Sets *at to where the name is, or belongs. */
static bool
locate(const struct text_set *s, const char *name, size_t *at)
{
    *at = partition_point(i, s->n, strcmp(s->name[i], name) < 0);
    return *at < s->n && strcmp(s->name[*at], name) == 0;
}

bool
text_set_has(const struct text_set *s, const char *name)
{
    size_t at;

    return locate(s, name, &at);
}

bool
text_set_add(struct text_set *s, const char *name)
{
    size_t at;

    if (locate(s, name, &at))
        return false;
    s->name = mem_realloc(s->name, (s->n + 1) * sizeof *s->name);
    memmove(s->name + at + 1, s->name + at, (s->n++ - at) * sizeof *s->name);
    s->name[at] = mem_strdup(name);
    s->encoded_bytes += strlen("name \n") + strlen(name);
    return true;
}

void
text_set_free(struct text_set *s)
{
    for (size_t i = 0; i < s->n; i++)
        mem_free(s->name[i]);
    mem_free(s->name);
    *s = (struct text_set){0};
}

void
text_set_encode(struct buffer *out, const struct text_set *s)
{
    text_begin(out, "t4-bound-names", FORMAT);
    text_u64(out, "lines", s->n);
    for (size_t i = 0; i < s->n; i++)
        text_string(out, "name", s->name[i]);
    text_end(out);
}

t4_status
text_set_decode(struct t4_slice text, struct text_set *s)
{
    struct text_reader reader;
    unsigned format;

    text_open(&reader, text, "t4-bound-names", &format);
    for (uint64_t n = text_read_u64(&reader, "lines"); n > 0 && !reader.bad; n--) {
        char name[COMMON_NAME_MAX + 1];

        text_read_string(&reader, "name", name, sizeof name);
        if (!reader.bad)
            text_set_add(s, name);
    }
    return text_verdict(&reader, format, FORMAT);
}
