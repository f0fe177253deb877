/*
 * text.h - small records as lines of text: `name value`, closed by a checksum.
 *
 * For data that a person may want to read with cat or curl: the data directory's
 * identity, the lock, the manifest, the cluster object.  The first line has the kind and
 * the format number.  The last line is `crc` and the CRC-32C of all bytes before it, in 8
 * hexadecimal digits.  Values contain no line breaks.  The writer fixes which lines there
 * are and their order, and a reader takes them in that order.  Pure functions, any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_TEXT_H
#define FORMAT_TEXT_H

#include <stddef.h>

#include "base/buffer.h"

void text_begin(struct buffer *out, const char *kind, unsigned format);
void text_u64(struct buffer *out, const char *name, uint64_t v); /* decimal */
void text_hex(struct buffer *out, const char *name, uint64_t v); /* 16 digits */
/* hex. */
void text_bytes(struct buffer *out, const char *name, const uint8_t *data, size_t n);
/* Leaves out control characters of the value. */
void text_string(struct buffer *out, const char *name, const char *value);
void text_end(struct buffer *out);

struct text_reader {
    const char *next, *end;
    bool bad;
};

/*
 * Checks kind and checksum.  False: the record is damaged, or of another kind.  *format
 * is the number from the first line, even if the rest cannot be read.
 */
bool text_open(struct text_reader *r, struct t4_slice text, const char *kind,
               unsigned *format);
/*
 * Each reads the next line, which must have this name; otherwise the reader becomes bad.
 */
/* True if it ends as a text record does, but with another checksum. */
bool text_has_wrong_checksum(struct t4_slice text);
uint64_t text_read_u64(struct text_reader *r, const char *name);
uint64_t text_read_hex(struct text_reader *r, const char *name);
void text_read_bytes(struct text_reader *r, const char *name, uint8_t *data, size_t n);
/* A value longer than size - 1 makes the reader bad. */
void text_read_string(struct text_reader *r, const char *name, char *value, size_t size);
/* Returns true if every read succeeded and no line is left. */
bool text_close(struct text_reader *r);
/* The same as a status: OK, CORRUPT, or UNSUPPORTED if a newer version wrote it. */
t4_status text_verdict(struct text_reader *r, unsigned format, unsigned newest);

/*
 * Consecutive lines of a record that are members of one struct.  One table defines how to
 * write and how to read them.
 */
enum text_form {
    /* decimal; from 1 (bool), 4 or 8 bytes; -1 is written as the largest number. */
    TEXT_NUMBER,
    TEXT_ID,      /* uint64_t, 16 hexadecimal digits */
    TEXT_DIGEST,  /* bytes, two hexadecimal digits each */
    TEXT_SENTENCE /* char[], ended by a NUL */
};
struct text_line {
    const char *name;
    enum text_form form;
    size_t offset, size; /* of the member */
};
#define TEXT_LINE(name_, form_, type, member)                                            \
    {                                                                                    \
        .name = name_, .form = form_, .offset = offsetof(type, member),                  \
        .size = sizeof(((type *)0)->member)                                              \
    }
void text_lines(struct buffer *out, const struct text_line *lines, size_t n,
                const void *object);
/* A value that does not fit its member makes the reader bad. */
void text_read_lines(struct text_reader *r, const struct text_line *lines, size_t n,
                     void *object);
/* The same two functions, for a whole table. */
#define TEXT_LINES(out, table, object)                                                   \
    text_lines(out, table, sizeof(table) / sizeof(table)[0], object)
#define TEXT_READ_LINES(r, table, object)                                                \
    text_read_lines(r, table, sizeof(table) / sizeof(table)[0], object)

/* A record that is one such table. */
struct text_record {
    const char *kind;
    unsigned format; /* the one that is written, and the newest that is read */
    const struct text_line *lines;
    size_t n;
};
#define TEXT_RECORD(kind, format, table)                                                 \
    {                                                                                    \
        kind, format, table, sizeof(table) / sizeof(table)[0]                            \
    }
void text_encode(struct buffer *out, const struct text_record *r, const void *object);
/* Returns what text_verdict() does.  After a failure, parts of *object may have changed. */
t4_status text_decode(struct t4_slice text, const struct text_record *r, void *object);

#endif
