/*
 * divergence_int.h - the alarm DIVERGED: this server's data differs from the cluster's.
 *
 * The alarm is not logged, so it concerns no other server.  The file `diverged` in the data
 * directory carries it over a restart.  rebuild.c acts on it.
 *
 * Threads: any.  The lock follows member.lock, and only the hub's lock follows it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_DIVERGENCE_INT_H
#define NODE_DIVERGENCE_INT_H

#include "base/env/lazy.h"
#include "base/error.h"

struct core;
struct node_cluster_view;

/* The numbers are stored.  In every phase but the first, the server refuses its clients. */
enum divergence_phase {
    DIVERGENCE_NONE,
    DIVERGENCE_LEAVING,  /* it gives up the lead and its membership */
    DIVERGENCE_LEFT,     /* the next node_open() discards the wrong data */
    DIVERGENCE_CHECKING, /* rebuilt, and not yet compared with its peers */
    DIVERGENCE_WAITING   /* for the operator */
};

struct divergence_state {
    enum divergence_phase phase;
    bool suspects_log; /* the rebuild sets the log aside, too */
    uint32_t rebuilds; /* since the last day without a difference */
    uint64_t found_ms; /* by the wall clock; 0: never */
    char reason[256];
};
extern const struct text_record divergence_text;

struct divergence {
    _Atomic bool is_raised;
    _Atomic bool is_undecided; /* servers differ, and the wrong one is not known yet */
    struct mutex lock;
    struct lazy_thread rebuilder;  /* woken by each change */
    struct divergence_state state; /* [lock] */
    uint64_t serial;               /* [lock] counts its changes */
};

/*
 * Says that this server's data differs from the cluster's.  It refuses its clients at once,
 * and then gives up the lead and its membership.  With `may_rebuild` it rebuilds itself;
 * otherwise it keeps its log and waits for the operator.  `reason` says what differs.
 * This neither blocks nor touches the disk, so the caller may hold member.lock.
 */
void divergence_raise(struct core *c, const char *reason, bool may_rebuild);
/* The same, with a rebuild that does not trust the local log. */
void divergence_raise_for_log(struct core *c, const char *reason);
/* Goes to the next phase.  False: the phase was not `from`. */
bool divergence_advance(struct core *c, enum divergence_phase from,
                        enum divergence_phase to);
struct divergence_state divergence_state(struct core *c);
/*
 * True while checkpoints must wait and the log must stay, as the evidence of a difference.
 * Only a server that waits for the operator lets its disk fill up for that.
 */
bool divergence_holds_logs(struct core *c, bool disk_is_low);
/* Overrides the view while the alarm is raised. */
void divergence_show(struct core *c, struct node_cluster_view *view);

/*
 * Reads the file at startup, and sets the log aside if it says so.  With *is_wrong the caller
 * must then empty the engine, and call divergence_emptied().
 */
t4_status divergence_open(struct core *c, bool *is_wrong, struct error *error);
t4_status divergence_emptied(struct core *c, struct error *error);
/* Writes the file.  One thread at a time. */
[[nodiscard]] t4_status divergence_save(struct core *c, const struct divergence_state *s,
                                        struct error *error);
/* Passes the state from the file on to the new hub, the metrics and `is_raised`. */
void divergence_show_to_parts(struct core *c);

#endif
