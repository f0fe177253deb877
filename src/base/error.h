/*
 * error.h - the report of a failed call: what happened, to which object, and what to do
 * (I13).
 *
 * A function that can fail for a reason that a person must read takes `struct error *` last
 * and returns t4_status.  The caller owns the struct (usually on its stack).
 *
 * The message and the hint are for people.  Code decides by the other fields.  To pass an
 * error on, copy or wrap it: quoting its message in a new one loses them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_ERROR_H
#define BASE_ERROR_H

#include <stdarg.h>
#include <stdio.h>

#include "include/t4_plugin.h"

/* Tells failures with the same status apart. */
enum failure_cause {
    /* These numbers cross the wire between servers, and failure.c names them for clients. */
    CAUSE_OTHER = 0,
    CAUSE_PREFIX_FULL = 1,    /* the quota of a prefix */
    CAUSE_KEY_REUSED = 2,     /* an idempotency key was used for another request */
    CAUSE_TOO_LARGE = 3,      /* a merge or a restore does not fit into one transaction */
    CAUSE_UNKNOWN_MOMENT = 4, /* not a time, a revision or a mark */
    CAUSE_UNKNOWN_FIELD = 5,  /* the request is newer than the server */
    CAUSE_OUTSIDE_RANGE = 6,  /* the selected objects are not among the given keys */
    CAUSE_DANGER = 7,        /* a restore or a merge has dangers that were not accepted */
    CAUSE_NO_DATABASE = 8,   /* a request to a fleet selects none */
    CAUSE_SCRIPT_ERROR = 9,  /* a function or a trigger is broken */
    CAUSE_SCRIPT_LIMIT = 10, /* one run of a script has reached a limit */
    CAUSE_SCRIPT_REFUSAL = 11, /* a script has called fail() */
    CAUSE_PUBLIC_COUNT,
    /* These stay in the process. */
    CAUSE_STORE,           /* an object store's plugin failed; detail: what it said */
    CAUSE_STORE_IN_USE,    /* by a server of its own; detail: that server's address */
    CAUSE_WRONG_DIRECTORY, /* an empty data directory could continue from the store */
    CAUSE_LOG_LOST,        /* the store has lost a part of the log */
    CAUSE_DIVERGENT_TAIL   /* the disk has writes that the store's history lacks */
};

/* What was being done to a local file or directory. */
enum file_op {
    FILE_OP_NONE,
    FILE_OP_OPEN,   /* an existing one, or a storage engine */
    FILE_OP_READ,   /* also to list or examine it, or to check what was read */
    FILE_OP_CREATE, /* also to lock it */
    FILE_OP_WRITE,  /* also to resize, rename or remove it */
    FILE_OP_SYNC
};

struct error {
    t4_status status;
    enum failure_cause cause;
    enum file_op op;
    int number;      /* errno, or 0 */
    uint16_t detail; /* for error_detail() */
    uint16_t code;   /* the gRPC status of a call that this process made, or 0 */
    /* For error_is_in().  Errors are on many stacks, so a long path keeps only its end. */
    struct {
        uint32_t head_bytes, head_crc;
        char tail[128];
    } path;
    char message[512]; /* what happened, and to which object; no final full stop */
    char hint[512];    /* what to do about it; may be empty */
};

/* In all functions that change *e, it may be NULL. */

/* Cheaper than zeroing it. */
void error_clear(struct error *e);
/* Replaces all of *e, and returns `status`. */
t4_status error_set(struct error *e, t4_status status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
t4_status error_hint(struct error *e, const char *format, ...)
    __attribute__((format(printf, 2, 3))); /* sets the hint; returns e's status */
/* Puts "context: " before the message; returns e's status. */
t4_status error_wrap(struct error *e, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Like error_set(), but keeps the errno `number`, and appends its text after a colon. */
t4_status error_system(struct error *e, t4_status status, int number, const char *format,
                       ...) __attribute__((format(printf, 4, 5)));
/*
 * "cannot VERB PATH: " and errno's text.  ENOENT is NOTFOUND, EEXIST is EXISTS, and ENOSPC
 * and EDQUOT are NOSPACE: nothing is in doubt.  All others are IO.  So is every failed sync,
 * which leaves the pages in an unknown state.
 */
t4_status error_file(struct error *e, enum file_op op, int number, const char *verb,
                     const char *path);

/* These add to an error that is set, and return its status. */
t4_status error_at(struct error *e, enum file_op op, const char *path);
t4_status error_cause(struct error *e, enum failure_cause cause);
/* Like error_wrap(), without the colon. */
t4_status error_prepend(struct error *e, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* The end of the message: what it was at the time of error_cause(). */
const char *error_detail(const struct error *e);
/* True if the error's file is `path`, or at most 127 bytes below it.  Links are not resolved. */
bool error_is_in(const struct error *e, const char *path);
/*
 * True if the process lacked memory, descriptors or threads.  Nothing is damaged then, and
 * a later attempt may succeed.  Never true of a write or a sync whose outcome is in doubt.
 */
bool error_is_shortage(const struct error *e);

/* In a function with `...`: prints those arguments into the array `text`, and cuts what does not fit. */
#define format_arguments(text, format)                                                   \
    do {                                                                                 \
        va_list arguments_;                                                              \
                                                                                         \
        va_start(arguments_, format);                                                    \
        vsnprintf(text, sizeof(text), format, arguments_);                               \
        va_end(arguments_);                                                              \
    } while (0)

/* "not found", "corrupt", ...: never NULL. */
const char *status_text(t4_status status);

#endif
