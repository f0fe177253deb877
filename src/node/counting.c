/*
 * counting.c - counts the keys while the server is idle, so that no list has to.
 *
 * A count leaves its results in the tally (data/mvcc/tally.h).  After a start or a bulk load,
 * the first page of a long list would otherwise walk the whole list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "base/units.h"
#include "data/mvcc/count.h"
#include "node/upkeep_int.h"

#define CHANGES_MIN 4096u         /* a list walks fewer keys in a millisecond */
#define STEP_NS (5 * MILLISECOND) /* a flush waits for the step */
#define PIECE_VERSIONS 256u       /* between two looks at the clock */
/* A smaller database is quick to walk.  A larger one would flood the page cache. */
#define BYTES_MIN (UINT64_C(16) << 20)
#define BYTES_MAX (UINT64_C(2) << 30)

void
counting_ask(struct counting *c)
{
    struct mvcc *mvcc = c->core->mvcc;
    uint64_t bytes = limits_used(c->limits);

    if (bytes < BYTES_MIN || bytes > BYTES_MAX || !mvcc_is_complete(mvcc) ||
        atomic_load(&c->is_wanted) ||
        !mvcc_take_uncounted(mvcc, CHANGES_MIN, publication_now(c->publication).revision))
        return;
    atomic_store(&c->is_wanted, true);
    engine_work_poke(c->engine_work);
}

/* Returns false at the end, or after a failure.  A damaged record stops the server anyway. */
static bool
count_further(struct counting *c, struct mvcc_reader *r, int64_t revision)
{
    struct mvcc_count count = {.revision = revision, .steps = PIECE_VERSIONS};
    t4_status status;
    char keys[24];

    if (c->at.len == 0)
        buffer_append_u8(&c->at, SPACE_KEYS);
    status = mvcc_count(r, buffer_slice(&c->at), &count);
    buffer_free(&c->at);
    c->at = count.at;
    c->keys += count.keys;
    if (status != T4_OK || !count.done)
        return status == T4_OK;
    snprintf(keys, sizeof keys, "%" PRId64, c->keys);
    LOG_DEBUG("counted the keys", "keys", keys, NULL);
    return false;
}

bool
counting_step(struct counting *c)
{
    struct mvcc *mvcc = c->core->mvcc;
    struct mvcc_reader r;
    uint64_t until;
    int64_t revision;
    bool more;

    if (!atomic_load(&c->is_wanted))
        return false;
    until = core_now(c->core) + STEP_NS;
    revision = publication_now(c->publication).revision;
    more = mvcc_read_begin(mvcc, &r) == T4_OK;
    if (more) {
        while (more && mvcc_compacted(mvcc) <= revision && core_now(c->core) < until)
            more = count_further(c, &r, revision);
        mvcc_read_end(&r);
    }
    if (!more)
        counting_end(c);
    return more;
}

void
counting_end(struct counting *c)
{
    buffer_free(&c->at);
    c->keys = 0;
    atomic_store(&c->is_wanted, false);
}
