/*
 * explain.h - what an error answer means, and what to do (private to the plugin).
 *
 * Pure; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_EXPLAIN_H
#define S3_EXPLAIN_H

#include <stdbool.h>

#include "t4_plugin.h"

/* What a request may have done to the store if its answer is lost. */
enum explain_effect {
    EXPLAIN_NONE, /* nothing, or nothing that a repetition does not do again */
    EXPLAIN_PUT   /* it may have created an object: any doubt is UNKNOWN */
};

/*
 * Converts an HTTP status other than 2xx, with S3's error code ("" if the answer is not
 * from S3).  Never returns T4_OK.
 */
t4_status explain_status(int http_status, const char *code, enum explain_effect effect);

struct explain_case {
    int http_status;
    const char *code;
    const char *message;    /* from the store, may name the permission; or "" */
    const char *permission; /* what the request needs, such as s3:PutObject */
    const char *bucket;
    const char *region;      /* in the signature */
    const char *region_told; /* in the store's answer; "": none */
    const char *credentials; /* where they come from, in words */
    /* The request asked for encryption, as some policies require. */
    bool encrypted;
    bool conditional; /* the request had If-Match or If-None-Match */
    int64_t skew_ms;  /* this machine's clock minus the store's; 0: unknown */
};
/* Says what to do; leaves "" if there is nothing to say. */
void explain_hint(const struct explain_case *c, char *out, size_t room);

#endif
