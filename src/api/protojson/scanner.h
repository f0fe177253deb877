/*
 * scanner.h - the JSON scanner.
 *
 * Its functions skip leading white space.  The first failure sets the error and moves to the
 * end of the input, so callers may check once, at the end.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_PROTOJSON_SCANNER_H
#define API_PROTOJSON_SCANNER_H

#include "base/buffer.h"
#include "base/error.h"

struct scanner {
    struct t4_slice input;
    size_t at;
    uint32_t depth;
    struct buffer text; /* the last string, followed by a NUL */
    const char *field;  /* for error messages, or NULL */
    struct error *error;
    bool failed;
};

struct scanned_number {
    bool negative;
    bool is_integer; /* and its magnitude fits */
    uint64_t magnitude;
};

void scanner_fail(struct scanner *s, const char *problem);
/* The next byte, or -1 at the end. */
int scanner_peek(struct scanner *s);
/* Consumes `word` if it comes next. */
bool scanner_take(struct scanner *s, const char *word);
void scanner_string(struct scanner *s);
/* Accepts a number in quotes too. */
struct scanned_number scanner_number(struct scanner *s);
/* These advance to item i, from 0 on.  False: the end.  A member's name is in `text`. */
bool scanner_member(struct scanner *s, size_t i);
bool scanner_element(struct scanner *s, size_t i);
void scanner_skip_value(struct scanner *s);

#endif
