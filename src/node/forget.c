/*
 * forget.c - logs what t4 forget changes in the present state.
 *
 * That is a compaction, and the loss of the stored responses, which may quote old values.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/script/receipt.h"
#include "node/evaluation_int.h"

/* There is always an entry, because the built-in store gets its checkpointer only with one. */
static enum etcd_error
compact(struct evaluation *e, const struct node_forget *f)
{
    return f->revision > e->now.compacted
               ? apply_compaction(e, f->revision)
               : apply_effects(e, &(struct effects){.urgent = true});
}

void
forget_evaluate(struct evaluation *e, struct node_request *r)
{
    struct node_forget *f = r->forget;
    struct receipt_blanks *blanks = mem_zalloc(sizeof *blanks);
    enum etcd_error error =
        r->dry_run || e->core->identity.format >= DATA_FORMAT_FORGETTING
            ? ETCD_OK
            : ETCD_FORMAT_TOO_OLD;
    struct mvcc_reader reader;

    if (error == ETCD_OK && f->revision > e->now.revision)
        error = ETCD_FUTURE_REVISION;
    if (error == ETCD_OK)
        error = etcd_read_error(mvcc_read_begin(e->core->mvcc, &reader));
    if (error == ETCD_OK) {
        error = receipt_blank(&reader, f->revision, &f->after, blanks);
        mvcc_read_end(&reader);
    }
    f->is_done = blanks->n == 0 && !blanks->has_more;
    if (blanks->newest_blank > f->index)
        f->index = blanks->newest_blank;
    if (blanks->n > 0 || (f->is_done && f->revision > e->now.compacted))
        f->index = e->now.index + 1;
    if (error == ETCD_OK && !r->dry_run && blanks->n > 0)
        error = apply_effects(e, &(struct effects){.extra = blanks->record,
                                                   .n_extra = blanks->n,
                                                   .urgent = true});
    else if (error == ETCD_OK && !r->dry_run && f->is_done)
        error = compact(e, f);
    mem_free(blanks);
    apply_answer(e, r, error);
}
