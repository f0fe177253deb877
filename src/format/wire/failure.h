/*
 * failure.h - an error for a client whose code and text are only known at run time.
 *
 * A request that ends with ETCD_FAILURE has filled in one of these.  Pure functions, any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WIRE_FAILURE_H
#define WIRE_FAILURE_H

#include "base/error.h"
#include "base/slice.h"
#include "format/wire/etcd_error.h"

/* gRPC's status codes. */
enum failure_code {
    CODE_CANCELLED = 1,
    CODE_UNKNOWN = 2,
    CODE_INVALID_ARGUMENT = 3,
    CODE_DEADLINE_EXCEEDED = 4,
    CODE_NOT_FOUND = 5,
    CODE_ALREADY_EXISTS = 6,
    CODE_PERMISSION_DENIED = 7,
    CODE_RESOURCE_EXHAUSTED = 8,
    CODE_FAILED_PRECONDITION = 9,
    CODE_ABORTED = 10,
    CODE_OUT_OF_RANGE = 11,
    CODE_UNIMPLEMENTED = 12,
    CODE_INTERNAL = 13,
    CODE_UNAVAILABLE = 14,
    CODE_DATA_LOSS = 15
};

enum failure_code failure_code_of(t4_status status);

/* Percent-encoding may triple the text, and clients accept 8 KiB of metadata. */
#define FAILURE_TEXT_BYTES 2048

/* On the wire, an error is "t4: MESSAGE" or "t4: MESSAGE; hint: HINT". */
#define HINT_MARK "; hint: "
/* The text of a script's refusal ends with this and JSON, if fail() was given details. */
#define DETAILS_MARK "; details: "

struct failure_report {
    enum failure_code code;
    enum failure_cause cause;      /* set it after failure_set() */
    char text[FAILURE_TEXT_BYTES]; /* UTF-8 without control characters */
};

/* Fills *f, which may be NULL, and returns ETCD_FAILURE.  The text may quote f->text. */
enum etcd_error failure_set(struct failure_report *f, enum failure_code code,
                            const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Joins the message and the hint, and keeps the cause if clients may know it. */
enum etcd_error failure_from_error(struct failure_report *f, enum failure_code code,
                                   const struct error *error);
/* The reverse.  Both return `status`.  A text that is not t4's becomes the message as it is. */
t4_status failure_to_error(const struct failure_report *f, t4_status status,
                           struct error *error);
t4_status failure_split(struct t4_slice text, t4_status status, struct error *error);
/* Skips the "t4: " of a text of the wire, for an interface that has no place for hints. */
const char *failure_plain(const char *text);

/* The trailer that tells clients the cause. */
#define CAUSE_TRAILER "t4-cause"
/* NULL if there is nothing to tell. */
const char *failure_cause_name(enum failure_cause cause);
enum failure_cause failure_cause_named(struct t4_slice name);

/* The two arguments of "%.*s" for a slice. */
#define SLICE_ARGS(s) (int)(s).len, (s).len > 0 ? (const char *)(s).data : ""

#endif
