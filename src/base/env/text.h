/*
 * text.h - text that people save: files, and input redirected to standard input.
 *
 * Editors, Windows and PowerShell write the same text in several forms.  This reader
 * skips a byte-order mark, converts UTF-16 with a mark to UTF-8, and accepts lines that
 * end in CR LF.  Other bytes stay as they are.  Input with NUL bytes is not text, and is
 * refused with its name and line number.
 *
 * Do not use it for values that clients store: those are bytes, not text.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_TEXT_H
#define ENV_TEXT_H

#include <stdio.h>

#include "base/buffer.h"
#include "base/error.h"

#define TEXT_FILE_MOST ((size_t)4 << 20) /* longest file for text_read_file(), in bytes */

enum text_form { TEXT_BYTES, TEXT_UTF16LE, TEXT_UTF16BE };

/*
 * Reads lines from a stream.  Set the first four members; the others belong to the
 * reader.
 */
struct text_reader {
    FILE *in;
    const char *name;   /* for messages: "the standard input" */
    size_t most;        /* longest line, in bytes */
    size_t most_in_all; /* longest input, in bytes; 0: no limit */
    size_t in_all;
    unsigned line; /* number of the last line returned; 0: none yet */
    bool ended;    /* that line had a line end, so the input was not cut off in it */
    enum text_form form;
    int ahead[3]; /* bytes read while looking for a mark */
    unsigned n_ahead;
};

/*
 * Appends the next line, without its line end.  NOTFOUND: there are no more lines (not
 * reported in *error).  INVALID: the line or the input is too long, or not text.  IO.
 */
t4_status text_next(struct text_reader *r, struct buffer *line, struct error *error);

/*
 * Appends the whole file.  Each line then ends in LF, even if the file has CR alone.  A
 * NUL follows that is not counted in out->len.  Messages call the file `name`.  The file
 * may hold secrets, so no copy remains except *out.  NOTFOUND; DENIED; INVALID: longer
 * than TEXT_FILE_MOST, not a regular file, or not text; IO.
 */
t4_status text_read_file(const char *path, const char *name, struct buffer *out,
                         struct error *error);

/* The same conversion for text in memory, which it appends.  False: it is not text. */
bool text_convert(struct t4_slice text, struct buffer *out);

/* INVALID if parsing this JSON would take much more memory than any sensible file does. */
t4_status text_check_json(struct t4_slice text, const char *name, struct error *error);

#endif
