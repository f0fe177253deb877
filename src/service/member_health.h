/*
 * member_health.h - how each member of the cluster is doing, as this server sees it.
 *
 * Every status page, command and metric about other members derives from it.  The probes do
 * not: they say whether to send clients to this server (node/health.h).
 *
 * Threads: any; nothing here blocks, or needs a leader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_MEMBER_HEALTH_H
#define SERVICE_MEMBER_HEALTH_H

#include "format/servers.h"
#include "service/service.h"

enum member_state {
    MEMBER_HEALTHY,
    MEMBER_DEGRADED, /* it serves clients, but something is wrong */
    MEMBER_NOT_READY,
    MEMBER_UNREACHABLE,
    MEMBER_UNKNOWN /* it is connected, but has not reported */
};
#define MEMBER_STATES "healthy|degraded|not ready|unreachable|unknown"
const char *member_state_name(enum member_state state);

#define MEMBER_REASON_BYTES 256

struct member_health {
    uint64_t id;
    char name[256];
    const char *role; /* "leader", "follower" or "replica" */
    enum member_state state;
    char reason[MEMBER_REASON_BYTES]; /* for that state, or empty */
    bool is_replica, is_leaderless;
    bool holds_writes; /* it leads, but cannot take all writes */
    bool has_all_keys; /* it is not loading a checkpoint */
    bool blames_clock; /* it is degraded only because clocks disagree */
    bool is_syncing;   /* it is in the sync set */
    int64_t lag;       /* committed entries that it lacks; -1: unknown */
    int64_t revision;  /* 0: unknown */
    uint64_t index;    /* of that revision */
};

struct node_progress;

/* What a member broadcasts.  A malformed report changes nothing, and `progress` may be NULL. */
void member_report_encode(struct buffer *out, const struct member_health *self,
                          const struct node_progress *progress);
void member_report_decode(struct t4_slice report, struct member_health *m,
                          struct node_progress *progress);

struct cluster_health {
    struct member_health member[SERVERS_MAX]; /* those that have started */
    uint32_t n, n_reachable;
    bool knows_sync_set;
    bool by_majority;   /* the sync set consists of the voters */
    char summary[1024]; /* "2 of 3 members are reachable; c is unreachable" */
    /* The first other member that is unreachable, not ready or degraded; or NULL. */
    const struct member_health *trouble;
};

/* A single server is a cluster of one. */
void service_cluster_health(const struct service *s, struct cluster_health *out);

#endif
