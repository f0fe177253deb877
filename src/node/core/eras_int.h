/*
 * eras_int.h - the node's list of eras (format/era.h), and the file that keeps it without an engine.
 *
 * The list is that of the newest evaluated entry, which may not be committed.  Only the holder of
 * the commit role changes it.  Any thread may read it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ERAS_INT_H
#define NODE_ERAS_INT_H

#include "base/env/thread.h"
#include "node/eras.h"

struct core;

struct node_eras {
    struct mutex lock;     /* a leaf */
    struct era_list list;  /* [lock], or to read it the role */
    _Atomic uint64_t tag;  /* eras_tag() of it */
    _Atomic uint64_t slot; /* where this leader's chain continues; 0: not known yet */
    bool has_followed;     /* [role] this process has applied a leader's entries */
    uint64_t own_term;     /* [role] the last one that this process has begun */
    /* [keeper, or while it does not run] */
    bool knows_file;
    uint64_t file_tag;
};

/* [role] NULL empties it. */
void core_set_eras(struct core *c, const struct era_list *list);
void core_read_eras(struct core *c, struct era_list *out);
/* The same, but without an engine it falls back on the file. */
void core_recall_eras(struct core *c, struct era_list *out);
/* Call it before the log loses the entries up to `index`, which may have the only other copy. */
void core_save_eras(struct core *c, uint64_t index);
/* The directory is about to get another history. */
void core_forget_saved_eras(struct core *c);

/* The value for era_list.writer in this node's entries. */
uint64_t core_era_writer(const struct core *c);
/* [role] True if the entry that is being built must carry the list. */
bool core_eras_are_due(const struct core *c, const struct entry *head);
/*
 * [role] Then makes that list.  Give it to core_set_eras() once the entry is certain.  `jump` has the
 * cause and the id of a reset entry's era, and is NULL for any other entry.
 */
void core_next_eras(struct core *c, const struct entry *head, const struct new_era *jump,
                    uint64_t committed, struct era_list *out);

#endif
