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
#include "node/upkeep_int.h"

#define CHANGES_MIN 4096u /* a list walks fewer keys in a millisecond */
#define STEP_VERSIONS 20000u
/* A smaller database is quick to walk.  A larger one would flood the page cache. */
#define BYTES_MIN (UINT64_C(16) << 20)
#define BYTES_MAX (UINT64_C(2) << 30)

void
counting_ask(struct counting *c)
{
    struct mvcc *mvcc = c->core->mvcc;
    uint64_t bytes = limits_used(c->limits);

    if (bytes < BYTES_MIN || bytes > BYTES_MAX || !mvcc_is_complete(mvcc) ||
        atomic_load(&c->is_wanted) || !mvcc_take_uncounted(mvcc, CHANGES_MIN))
        return;
    atomic_store(&c->is_wanted, true);
    engine_work_poke(c->engine_work);
}

/* Returns false at the end.  Clients count for themselves, so a failure ends it, too. */
static bool
count_further(struct counting *c, struct mvcc_reader *r, int64_t revision)
{
    struct mvcc_count count = {.revision = revision, .steps = STEP_VERSIONS};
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
    int64_t revision;
    bool more = false;

    if (!atomic_load(&c->is_wanted))
        return false;
    revision = publication_now(c->publication).revision;
    if (mvcc_read_begin(mvcc, &r) == T4_OK) {
        more = mvcc_compacted(mvcc) > revision || count_further(c, &r, revision);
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
