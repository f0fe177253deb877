/*
 * page.h - reads a page of a list whose count comes from elsewhere.  See range.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_PAGE_H
#define TXN_PAGE_H

#include "data/txn/txn.h"

/* True if the response needs only the range's count, and at most its first limit + 1 keys. */
bool range_is_page(const struct range_request *r);
/* As range_read(), for a page.  Unless `count` is negative, it is that of the range. */
enum etcd_error range_read_page(struct mvcc_reader *reader, const struct range_request *r,
                                int64_t latest, const struct response_header *header,
                                int64_t count, struct budget *budget, struct chain *out);

#endif
