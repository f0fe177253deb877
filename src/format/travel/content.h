/*
 * content.h - the keys and values of an Apply request, as the message t4.v1.Content.
 *
 * They stay encoded, so a large request costs no memory beyond its own bytes.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_TRAVEL_CONTENT_H
#define FORMAT_TRAVEL_CONTENT_H

#include "base/buffer.h"
#include "base/error.h"
#include "include/t4.h"

#define CONTENT_BYTES_MAX (64u << 20)
#define CONTENT_PAIR_OVERHEAD 16u /* at most */
/* Of a whole request, and of the file that it is made from. */
#define CONTENT_REQUEST_MAX (CONTENT_BYTES_MAX + (1u << 16))
#define CONTENT_TEXT_MAX (CONTENT_BYTES_MAX / 2 * 3)

/* The key is the prefix and the name. */
void content_append(struct buffer *out, struct t4_slice prefix, struct t4_slice name,
                    struct t4_slice value);
/* Sets the key and the value, and a version of 1.  False: the end, or r->bad. */
bool content_next(struct byte_reader *r, t4_kv *out);
/* INVALID: it is malformed, or its keys do not ascend within the range, which is as in etcd. */
t4_status content_check(struct t4_slice content, struct t4_slice key,
                        struct t4_slice range_end, struct error *error);

#endif
