/*
 * requests.h - the requests of the load: their bytes, and whether an answer is right.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOAD_REQUESTS_H
#define LOAD_REQUESTS_H

#include "base/buffer.h"
#include "base/error.h"
#include "settings.h"

enum request {
    REQUEST_PUT,
    REQUEST_BATCH, /* a transaction with the given batch of puts */
    REQUEST_GET,
    REQUEST_RANGE, /* range_keys keys, starting at the given key */
    REQUEST_COUNT, /* of all keys of the key space */
    REQUEST_CAS,
    REQUEST_CALL,
    REQUEST_GRANT,
    REQUEST_REVOKE,
    REQUESTS
};

enum outcome { OUTCOME_DONE, OUTCOME_LOST /* a race */, OUTCOME_WRONG };

struct requests;

struct requests *requests_new(const struct settings *s);
void requests_free(struct requests *q);

/* Returns a random number below n. The seed is fixed. */
uint64_t requests_draw(struct requests *q, uint64_t n);
const char *request_method(enum request kind);
/* Encodes the request for key or lease `number`, replacing the contents of `out`. */
void request_encode(struct requests *q, enum request kind, uint64_t number,
                    struct buffer *out);
/* Checks the response. For OUTCOME_WRONG, *error says why. */
enum outcome request_check(struct requests *q, enum request kind, uint64_t number,
                           struct t4_slice answer, struct error *error);

/* Keys found by the last REQUEST_COUNT. */
uint64_t requests_counted(const struct requests *q);
/* Convert between a lease's number and its id. A foreign id gives UINT64_MAX. */
uint64_t lease_id(const struct requests *q, uint64_t number);
uint64_t lease_number(const struct requests *q, uint64_t id);
/* Returns the first key, and the exclusive end of the prefix. */
void key_space(const struct settings *s, struct buffer *first, struct buffer *end);

#endif
