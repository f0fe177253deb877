/*
 * text.c - reads text files that people save.  See text.h.
 *
 * Entry points: text_next(), text_read_file().  Any thread; one thread per reader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/text.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/encode.h"
#include "base/parse.h"

#define NOT_TEXT -2 /* beside EOF */
#define JSON_VALUES_MAX 500000u

/* --- characters --------------------------------------------------------------------- */

static int
next_byte(struct text_reader *r)
{
    if (r->n_ahead > 0) {
        int c = r->ahead[0];

        memmove(r->ahead, r->ahead + 1, --r->n_ahead * sizeof r->ahead[0]);
        return c;
    }
    return getc_unlocked(r->in);
}

/* Reads on only while the bytes may still be a mark: the input may be somebody typing. */
static void
skip_mark(struct text_reader *r)
{
    int first = getc_unlocked(r->in);

    r->ahead[r->n_ahead++] = first;
    if (first != 0xef && first != 0xfe && first != 0xff)
        return;
    r->ahead[r->n_ahead++] = getc_unlocked(r->in);
    if (first == 0xef && r->ahead[1] == 0xbb) {
        r->ahead[r->n_ahead++] = getc_unlocked(r->in);
        if (r->ahead[2] == 0xbf)
            r->n_ahead = 0;
    } else if (first + r->ahead[1] == 0xff + 0xfe) {
        r->form = first == 0xff ? TEXT_UTF16LE : TEXT_UTF16BE;
        r->n_ahead = 0;
    }
}

/* Returns a unit of UTF-16, EOF, or NOT_TEXT for half a unit. */
static int
next_unit(struct text_reader *r)
{
    int a = next_byte(r), b = a != EOF ? next_byte(r) : EOF;

    if (b == EOF)
        return a == EOF ? EOF : NOT_TEXT;
    return r->form == TEXT_UTF16LE ? b << 8 | a : a << 8 | b;
}

/* Returns a byte or, from UTF-16, a character. */
static int
next_character(struct text_reader *r)
{
    int high, low;

    if (r->form == TEXT_BYTES)
        return next_byte(r);
    high = next_unit(r);
    if (high < 0xd800 || high > 0xdfff)
        return high;
    if (high > 0xdbff || (low = next_unit(r)) < 0xdc00 || low > 0xdfff)
        return NOT_TEXT;
    return 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
}

/* --- lines -------------------------------------------------------------------------- */

static t4_status
refuse_length(const char *what, size_t most, struct error *error)
{
    char limit[32];

    value_format_size((int64_t)most, limit, sizeof limit);
    return error_set(error, T4_E_INVALID, "%s is longer than the limit of %s", what,
                     limit);
}

static t4_status
refuse(const struct text_reader *r, int c, struct error *error)
{
    if (c == EOF)
        return error_set(error, T4_E_IO, "cannot read %s: %s", r->name, strerror(errno));
    if (c > 0) {
        refuse_length("the line", r->most, error);
    } else {
        error_set(error, T4_E_INVALID, "%s",
                  c == 0 ? "a NUL byte: this is not text" : "half a UTF-16 character");
        error_hint(error, "save the file as UTF-8 text");
    }
    return error_wrap(error, "%s, line %u", r->name, r->line);
}

t4_status
text_next(struct text_reader *r, struct buffer *line, struct error *error)
{
    size_t start = line->len;
    int c;

    if (r->line++ == 0)
        skip_mark(r);
    while ((c = next_character(r)) != '\n' && c > 0 && line->len - start < r->most) {
        if (r->form == TEXT_BYTES)
            buffer_append_u8(line, (uint8_t)c);
        else
            utf8_append(line, (uint32_t)c);
    }
    r->ended = c == '\n';
    r->in_all += line->len - start + r->ended;
    if (r->most_in_all != 0 && r->in_all > r->most_in_all)
        return refuse_length(r->name, r->most_in_all, error);
    if (c != '\n' && (c != EOF || ferror(r->in)))
        return refuse(r, c, error);
    if (c == EOF && line->len == start)
        return T4_E_NOTFOUND;
    /* Of Windows; at the end of a file also of a single line that ends as on an old Mac. */
    if (line->len > start && line->data[line->len - 1] == '\r')
        line->len--;
    return T4_OK;
}

/* --- files -------------------------------------------------------------------------- */

static t4_status
refuse_file(const char *name, int number, struct error *error)
{
    t4_status status = number == ENOENT   ? T4_E_NOTFOUND
                       : number == EACCES ? T4_E_DENIED
                       : number == EISDIR || number == ENOTDIR || number == EINVAL
                           ? T4_E_INVALID
                           : T4_E_IO;

    if (number == EFBIG)
        return refuse_length(name, TEXT_FILE_MOST, error);
    error_set(error, status, "cannot read %s: %s", name,
              number == EINVAL ? "not a regular file" : strerror(number));
    return status == T4_E_DENIED
               ? error_hint(error, "allow user %u to read it", (unsigned)geteuid())
               : status;
}

/*
 * Opens a regular file.  Pipes are refused: they can only be read once, and we read again
 * later.
 */
static FILE *
open_file(const char *path, size_t *size)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK), number = 0;
    struct stat st;
    FILE *in = NULL;

    if (fd < 0)
        return NULL;
    if (fstat(fd, &st) != 0)
        number = errno;
    else if (!S_ISREG(st.st_mode))
        number = S_ISDIR(st.st_mode) ? EISDIR : EINVAL;
    else if ((size_t)st.st_size > TEXT_FILE_MOST)
        number = EFBIG;
    else if ((in = fdopen(fd, "r")) == NULL)
        number = errno;
    if (in == NULL)
        close(fd);
    else
        *size = (size_t)st.st_size;
    errno = number;
    return in;
}

/* A single line may be a file whose lines end in CR alone. */
static void
split_lone_line(const struct text_reader *r, struct buffer *out, size_t start)
{
    if (r->line == 2)
        for (uint8_t *p = out->data + start; p < out->data + out->len; p++)
            *p = *p == '\r' ? '\n' : *p;
}

bool
text_convert(struct t4_slice text, struct buffer *out)
{
    struct text_reader r = {.in = fmemopen((void *)(uintptr_t)text.data, text.len, "r"),
                            .name = "",
                            .most = 2 * text.len};
    size_t start = out->len;
    t4_status status;

    if (r.in == NULL)
        return false;
    while ((status = text_next(&r, out, NULL)) == T4_OK)
        buffer_append_u8(out, '\n');
    fclose(r.in);
    split_lone_line(&r, out, start);
    return status == T4_E_NOTFOUND;
}

t4_status
text_read_file(const char *path, const char *name, struct buffer *out,
               struct error *error)
{
    char part[4096];
    size_t size, start = out->len;
    struct text_reader r = {
        .in = open_file(path, &size), .name = name, .most = 2 * TEXT_FILE_MOST};
    t4_status status;

    if (r.in == NULL)
        return refuse_file(name, errno, error);
    setvbuf(r.in, part, _IOFBF, sizeof part);
    /*
     * Reserve everything now: a buffer that grows would leave copies of a secret behind.
     */
    buffer_reserve(out, 2 * size + 2);
    while ((status = text_next(&r, out, error)) == T4_OK &&
           out->len - start <= 2 * TEXT_FILE_MOST)
        buffer_append_u8(out, '\n');
    fclose(r.in);
    explicit_bzero(part, sizeof part);
    if (status == T4_OK)
        return refuse_file(name, EFBIG, error); /* it grew while we read it */
    split_lone_line(&r, out, start);
    *buffer_reserve(out, 1) = '\0';
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
text_check_json(struct t4_slice text, const char *name, struct error *error)
{
    return json_count_values(text) <= JSON_VALUES_MAX
               ? T4_OK
               : error_set(error, T4_E_INVALID,
                           "%s has more JSON values than the limit of %u", name,
                           JSON_VALUES_MAX);
}
