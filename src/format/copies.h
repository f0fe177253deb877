/*
 * copies.h - compares two copies of one database: directories, stores, standbys or backups.
 *
 * Whoever is about to apply, serve, replace or choose a copy asks here.  The caller has checked
 * that both belong to one cluster and lineage.  A pure function, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_COPIES_H
#define FORMAT_COPIES_H

#include "format/objects.h"

/* The state after one entry. */
struct copy_sample {
    uint64_t index; /* 0: none */
    int64_t revision;
    uint64_t time_ms; /* 0: unknown */
};

/* A copy, or the part of it up to some entry, such as a checkpoint. */
struct copy_summary {
    /* NULL or empty in older formats.  Eras after last_index are ignored. */
    const struct era_list *eras;
    uint64_t last_index;
    uint64_t committed; /* the entries up to here were; later ones may have been */
    uint64_t last_term; /* of the last entry; 0: unknown */
    uint64_t term;      /* none of its entries has a higher one; 0: unknown */
    /* Best at the other copy's last entry, if this one has that; otherwise at its own. */
    struct copy_sample sample;

    /* These count only if a copy has no eras. */
    uint64_t generation; /* 0: unknown */
    uint64_t slot;       /* the highest that it has, or has read, in a chain */
    bool is_seed;        /* a re-seed has taken this state from an earlier chain */
};

enum copy_relation {
    COPY_UNKNOWN, /* never a reason to delete or overwrite either */
    COPY_SAME,
    COPY_BEHIND, /* the other has all that this one has committed.  The rest of its log may differ */
    COPY_AHEAD,
    COPY_FORKED /* each has entries that the other lacks */
};

struct copy_comparison {
    enum copy_relation relation; /* of the first copy to the second */
    uint64_t common;             /* their logs are the same up to here at least */
    uint64_t fork; /* COPY_FORKED: they differ after this entry at the latest */
    /* The era with which each has left the newest one that they share, or NULL. */
    const struct era *next, *other_next;
    uint32_t other_causes; /* ERA_BIT() of other_next and of all eras after it */
    /*
     * For COPY_FORKED and COPY_UNKNOWN.  COPY_AHEAD: the first has deliberately gone on without
     * what only the second has.  COPY_BEHIND: the reverse.  COPY_UNKNOWN: neither, or both.
     */
    enum copy_relation succession;
};

struct copy_comparison copies_compare(const struct copy_summary *copy,
                                      const struct copy_summary *other);

/*
 * A store as its manifest shows it: up to the first kept slot, up to the newest checkpoint, and
 * up to the beginning of its newest era if that is later.  They refer to *m.
 */
struct copy_summary copy_of_log_start(const struct manifest_object *m);
struct copy_summary copy_of_checkpoint(const struct manifest_object *m);
struct copy_summary copy_of_manifest(const struct manifest_object *m);

static inline bool
copy_contains(enum copy_relation r)
{
    return r == COPY_SAME || r == COPY_AHEAD;
}

#endif
