/*
 * holes.c - sends large parts of messages without copying them to loop.out.
 *
 * Such a part leaves a hole in that buffer, and the socket reads it where it is.  The holes
 * are filled only for TLS, or if the socket does not take everything.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include <grpc/slice.h>

#include "api/h2/h2_int.h"

void
holes_add(struct loop *l, uint8_t *to, const grpc_slice *from, size_t offset, size_t n)
{
    CHECK(l->n_holes < HOLES_MAX);
    l->hole[l->n_holes++] = (struct hole){
        to, {(void *)(GRPC_SLICE_START_PTR(*from) + offset), n}, grpc_slice_ref(*from)};
}

size_t
holes_list(struct loop *l, struct iovec parts[2 * HOLES_MAX + 1])
{
    uint8_t *at = l->out;
    size_t n = 0;

    for (const struct hole *h = l->hole; h < l->hole + l->n_holes; h++) {
        parts[n++] = (struct iovec){at, (size_t)(h->at - at)};
        parts[n++] = h->content;
        at = h->at + h->content.iov_len;
    }
    parts[n++] = (struct iovec){at, (size_t)(l->out + l->out_length - at)};
    return n;
}

void
holes_close(struct loop *l, size_t from)
{
    for (const struct hole *h = l->hole; h < l->hole + l->n_holes; h++) {
        if (h->at + h->content.iov_len > l->out + from)
            memcpy(h->at, h->content.iov_base, h->content.iov_len);
        grpc_slice_unref(h->owner);
    }
    l->n_holes = 0;
}
