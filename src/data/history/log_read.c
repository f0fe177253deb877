/*
 * log_read.c - reads an interval of the log: from the local disk if possible, otherwise
 * from the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/history/history.h"

/* Picks an interval from the entries of the chain. */
struct part {
    log_entry_fn *fn;
    void *arg;
    uint64_t given, last;
};

static t4_status
take_part(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
          struct error *error)
{
    struct part *p = arg;

    if (p->given == p->last) /* read_chain() treats this as success */
        return T4_E_CANCELLED;
    if (index <= p->given)
        return T4_OK;
    if (index != p->given + 1)
        return error_set(
            error, T4_E_CORRUPT,
            "the log cannot be replayed across the restore before entry %" PRIu64, index);
    p->given = index;
    return p->fn(p->arg, index, entry, error);
}

static t4_status
read_chain(struct objectlog *log, const struct chain_floor *place, struct part *p,
           struct error *error)
{
    struct objectlog_tail tail;
    t4_status status;

    objectlog_begin_at(log, place);
    status = objectlog_read(log, take_part, p, &tail, error);
    if (status == T4_E_CANCELLED && p->given == p->last)
        return T4_OK; /* take_part() has ended the read, because it has everything */
    if (status == T4_OK && p->given != p->last)
        status = error_set(error, T4_E_CORRUPT,
                           "the chain ends before entry %" PRIu64 ", which was accepted",
                           p->last);
    return status;
}

t4_status
log_read(struct objectlog *log, struct wal *wal, const struct chain_floor *place,
         uint64_t after, uint64_t last, log_entry_fn *fn, void *arg, struct error *error)
{
    struct part p = {fn, arg, after, last};
    struct wal_reader *reader = NULL;
    struct t4_slice entry;
    t4_status status = T4_OK;

    if (wal != NULL && after < last &&
        wal_reader_open_at(wal, after + 1, &reader, error) == T4_OK)
        while (status == T4_OK &&
               wal_reader_next(reader, last, &p.given, &entry, error) == T4_OK)
            status = fn(arg, p.given, entry, error);
    wal_reader_close(reader);
    /* The local log may be damaged, or start later, as on a new disk. */
    return status == T4_OK && p.given < last ? read_chain(log, place, &p, error) : status;
}
