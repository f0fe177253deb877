/*
 * previous.c - see previous.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/prefetch.h"
#include "data/mvcc/mvcc_int.h"

#define SLOTS 8192u     /* revisions by which the watches may be behind */
#define COPY_MAX 16384u /* a larger copy costs more than a search */

struct previous_copy {
    uint64_t revision;
    struct t4_slice ikey;
    struct version version;
    uint8_t bytes[];
};

struct previous_slots {
    struct previous_copy *_Atomic copy[SLOTS];
};

static void
drop_copy(struct previous_versions *p, struct previous_copy *c)
{
    if (c != NULL)
        p->bytes -= c->ikey.len + c->version.value.len;
    mem_free(c);
}

void
previous_offer(struct previous_versions *p, struct t4_slice ikey, const struct version *v,
               uint64_t most_bytes)
{
    struct previous_slots *slots = p->slots;
    size_t bytes = ikey.len + v->value.len;
    struct previous_copy *c;

    if (slots == NULL || p->revision >= p->asked + SLOTS ||
        v->flags & VERSION_TOMBSTONE || bytes > COPY_MAX || p->bytes + bytes > most_bytes)
        return;
    c = mem_alloc(sizeof *c + bytes);
    *c = (struct previous_copy){p->revision, slice_of(c->bytes, ikey.len), *v};
    c->version.value.data = c->bytes + ikey.len;
    memcpy(c->bytes, ikey.data, ikey.len);
    if (v->value.len > 0)
        memcpy(c->bytes + ikey.len, v->value.data, v->value.len);
    p->bytes += bytes;
    drop_copy(p, atomic_exchange(&slots->copy[p->revision % SLOTS], c));
}

void
previous_clear(struct previous_versions *p)
{
    struct previous_slots *slots = p->slots;

    for (uint32_t i = 0; slots != NULL && i < SLOTS; i++)
        if (slots->copy[i] != NULL)
            drop_copy(p, atomic_exchange(&slots->copy[i], NULL));
}

void
previous_free(struct previous_versions *p)
{
    previous_clear(p);
    mem_free(p->taken);
    mem_free(p->slots);
}

void
mvcc_keep_previous(struct mvcc_reader *r, int64_t revision)
{
    r->keeps_previous = r->complete;
    r->mvcc->previous.revision = (uint64_t)revision;
}

t4_status
mvcc_get_previous(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
                  struct version *v)
{
    struct previous_versions *p = &r->mvcc->previous;
    struct previous_slots *slots = p->slots;

    if (stamp <= p->asked) /* a watch that is behind would take the copies of others */
        return mvcc_get(r, ikey, stamp, v);
    if (slots == NULL)
        p->slots = slots = mem_zalloc(sizeof *slots);
    p->asked = stamp;
    drop_copy(p, p->taken);
    p->taken = atomic_exchange(&slots->copy[stamp % SLOTS], NULL);
    prefetch(slots->copy[(stamp + 1) % SLOTS], VERSION_BYTES);
    if (p->taken == NULL || p->taken->revision != stamp ||
        !slice_equal(p->taken->ikey, ikey))
        return mvcc_get(r, ikey, stamp, v);
    *v = p->taken->version;
    return T4_OK;
}
