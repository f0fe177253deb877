/*
 * join_int.h - what the files that join the local log with the chain share.
 *
 *   join_log.c      reads and extends the local log
 *   join_tail.c     saves, reports, refuses and cuts off a divergent tail
 *   join_history.c  compares the directory with the store, and finds where both agree
 *   join_reset.c    the entry that jumps the revisions (I10)
 *   joint.c         reads the chain into the log, for each kind of server
 *   join_late.c     only compares the chain with a log, before or while its server leads
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_JOIN_INT_H
#define LEADERSHIP_JOIN_INT_H

#include "format/copies.h"
#include "format/entry.h"
#include "log/leadership/leadership_int.h"

#define NEVER_ACKNOWLEDGED "a divergent tail that was never acknowledged was cut off"

/* A tail that was saved to a file. */
struct saved_tail {
    uint64_t entries;
    int64_t first_revision, last_revision;
    char path[PATH_MAX_BYTES];
};

struct join {
    struct leadership *l;
    const struct previous_lock *joint;
    uint64_t had; /* the local log's end before the join */
    uint64_t term, generation;
    struct wal_reader *local; /* at the next entry to compare; NULL: not opened */
    /* For entries below the local log: our side, and the chain's eras as far as it was read. */
    uint64_t last_below_log; /* 0: none was read */
    struct copy_summary own;
    struct era_list chain_eras;
    bool wal_started;
    struct wal_group group;
    uint64_t appended;
    bool rebased;           /* begun from the newest checkpoint */
    bool keeps_engine;      /* the checkpoint must not destroy what the directory has */
    bool is_alone;          /* the reset entry is for silent members */
    bool is_ahead_of_store; /* ... or for a leader that the store no longer shows */
    /* A member's first applied entry that the chain contradicts, or 0. */
    uint64_t contradicted;
    bool is_behind;          /* join_late.c: the chain extends our log */
    bool may_be_late;        /* the chain has a jump of revisions that the log lacked */
    struct saved_tail saved; /* a member's, until we know what to say about it */
};

struct entry_state {
    int64_t revision;
    uint64_t time_ms, term;
};

/* True if the tail of the log is replicated, not the private writes of a single server. */
static inline bool
join_is_member(const struct leadership *l)
{
    return l->is_clustered && l->memory.rule == RULE_OBJECT;
}

/* join_log.c */
/* The directory follows the store's data format, and the one that was asked for (I15). */
t4_status join_follow_format(struct leadership *l, uint32_t data_format,
                             struct error *error);
/* The state after this entry of the local log.  NOTFOUND: the log does not have it. */
t4_status join_own_state(const struct leadership *l, uint64_t index,
                         struct entry_state *out, struct error *error);
/* The same, but the newest checkpoint can stand in for the entry. */
t4_status join_state_at(struct leadership *l, uint64_t index, struct entry_state *out,
                        struct error *error);
[[nodiscard]] t4_status join_start_log(struct join *j, struct error *error);
[[nodiscard]] t4_status join_append(struct join *j, uint64_t index, int64_t revision,
                                    struct t4_slice entry, struct error *error);
[[nodiscard]] t4_status join_flush(struct join *j, struct error *error);
void join_describe(const struct join *j, bool was_reset, struct leadership_acquired *out);

/* join_tail.c.  Each concerns the entries after `keep`. */
[[nodiscard]] t4_status join_save_tail(struct join *j, uint64_t keep,
                                       struct error *error);
/* Logs what was saved, if anything. */
void join_report_tail(struct join *j, const char *message);
/* The same for a member's tail that the cluster may have committed. */
void join_report_given_up(struct join *j);
t4_status join_refuse_tail(struct join *j, uint64_t keep, struct error *error);
/* For writes that we cannot find in the log, and so can neither save nor cut off. */
t4_status join_refuse_state(const struct leadership *l, struct error *error);
/* Saves and truncates them.  If they were `acknowledged`, it refuses unless the operator has asked. */
[[nodiscard]] t4_status join_cut_tail(struct join *j, uint64_t keep, bool acknowledged,
                                      struct error *error);
bool join_tail_was_acknowledged(const struct leadership *l, uint64_t keep);
/* The store contradicts them. */
t4_status join_diverge(struct join *j, uint64_t keep, struct error *error);

/* join_history.c */
/* The directory's eras, as of local_end. */
const struct era_list *join_eras(struct leadership *l);
/* How the directory relates to the newest checkpoint. */
struct copy_comparison join_compare_checkpoint(struct leadership *l);
/* True if the directory may have committed entries that are not in the store's history. */
bool join_is_unproven(struct leadership *l);
/* Moves the remembered place up to the newest checkpoint, if the local log contains that. */
void join_skip_to_checkpoint(struct leadership *l);
/* True if the log once agreed with this chain beyond its present end. */
bool join_has_lost_its_end(const struct leadership *l);
/* The last place where our log and the chain are known to agree, or zeros. */
struct chain_floor join_known_place(struct leadership *l);
/* True if the store shows that its chain passes through that place. */
bool join_chain_has_place(struct leadership *l, const struct chain_floor *place);
/* Is this the entry that the local log has at this index?  Call it in the order of the chain. */
t4_status join_compare_entry(struct join *j, uint64_t index, struct t4_slice entry,
                             bool *same, struct error *error);

/* join_reset.c */
void join_report_jump(const char *why, const struct entry *reset);
/* The chain ends at `tail_end`. */
[[nodiscard]] t4_status join_append_reset(struct join *j, uint64_t tail_end,
                                          struct error *error);

#endif
