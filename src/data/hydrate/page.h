/*
 * page.h - asks for a page of a list, and for the list's count, without the rest of the list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HYDRATE_PAGE_H
#define HYDRATE_PAGE_H

#include "data/hydrate/hydrate.h"

struct hydration_page {
    struct t4_slice lo, hi; /* internal keys of space 'k'; hi may be its end */
    int64_t revision;       /* published, and not above the log that this server has */
    uint64_t keys;          /* how many will be read, from lo on; may be 0 */
    int64_t count;          /* the result: keys in the whole range */
};

/* What holds if hydration_wait_end() answers READY. */
enum page_state {
    PAGE_COUNTED, /* `count` is set, and a later reader finds the page's keys */
    PAGE_WHOLE,   /* the whole range is ready instead */
    PAGE_AGAIN    /* nothing yet: ask again */
};

/* Takes the place of hydration_ask(). */
enum page_state hydration_ask_page(struct hydration *h, struct hydration_wait *w,
                                   struct hydration_page *page);

#endif
