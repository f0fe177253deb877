/*
 * ages.h - how long things that expire are known to have existed, as a text record.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_AGES_H
#define FORMAT_AGES_H

#include "base/buffer.h"

/* All releases ignore probe/, so every data format may have these objects. */
#define AGES_PREFIX "probe/ages-"
#define AGES_MAX 65536u
#define AGES_OBJECT_MAX (4u << 20)

/* One machine's clocks at one moment. */
struct clock_reading {
    uint64_t boot_id; /* two values of boot_ms are comparable only if this is equal */
    uint64_t boot_ms, wall_ms;
};

struct age {
    uint64_t id, ms;
};

/* Start with zeros, and free `at` with mem_free(). */
struct age_list {
    struct clock_reading as_of;
    struct age *at; /* by id */
    size_t n;
};

void age_list_encode(struct buffer *out, const struct age_list *l);
/* After a failure, the list is empty. */
t4_status age_list_decode(struct t4_slice text, struct age_list *l);

#endif
