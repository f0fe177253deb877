/*
 * replication_int.h - what the files of the state machine share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LOG_REPLICATION_INT_H
#define LOG_REPLICATION_INT_H

#include "log/replication/replication.h"

#define VOTERS_MIN 3u
#define ALLOWANCE_MAX_US 30000000u

static inline uint64_t
higher(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline uint64_t
lower(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* step.c */
struct cluster_action *step_action(struct cluster *c, enum cluster_action_kind kind);
struct cluster_action *step_write(struct cluster *c, enum cluster_action_kind kind);
struct cluster_msg *step_send(struct cluster *c, enum cluster_msg_kind kind, uint32_t to);
uint64_t step_random_below(struct cluster *c, uint64_t n);
uint64_t step_random(struct cluster *c);
void step_promise(struct cluster *c, uint64_t term);
void step_commit(struct cluster *c, uint64_t index);
void step_read(struct cluster *c, uint64_t id, uint64_t index);
void step_role(struct cluster *c, enum cluster_role role);
void step_restart_timer(struct cluster *c);
void step_follow(struct cluster *c, uint64_t term, uint32_t leader);

/* invariants.c */
/* Asserts what must hold between any two steps. */
void cluster_check_state(const struct cluster *c);

/* fitness.c */
/* More than half of the servers, even if some of them are down. */
uint32_t fitness_majority(const struct cluster *c);
/* A leader times its proposals.  That server has stored them up to `index`. */
void fitness_on_proposal(struct cluster *c);
void fitness_on_stored(struct cluster *c, uint32_t peer, uint64_t index);
void fitness_tick(struct cluster *c);
/* Whether that follower's recent writes were fast, so that waiting for it would delay nothing. */
bool fitness_is_proven(const struct cluster *c, uint32_t peer);
/* Whether this leader's disk hangs. */
bool fitness_is_stuck(const struct cluster *c);
/* A follower times pings, for a while after a request has waited this long for the leader. */
void fitness_send_pings(struct cluster *c, uint64_t waited);
void fitness_on_pong(struct cluster *c, const struct cluster_msg *m);
void fitness_on_append(struct cluster *c, const struct cluster_msg *m);
void fitness_describe(const struct cluster *c, struct cluster_msg *ack);
void fitness_on_ack(struct cluster *c, const struct cluster_msg *m);
/* Forgets the times of the last leader's term, but not that this server was a slow leader. */
void fitness_follow(struct cluster *c, bool led);
/* Whether this leader should hand over to that peer. */
bool fitness_is_better(const struct cluster *c, uint32_t peer);

/* follower.c */
/* Every leader that we may follow has our log up to here. */
uint64_t follower_permanent(const struct cluster *c);
/* Skips the entries that we have, and truncates at the first conflict. True if it wrote. */
bool follower_write(struct cluster *c, const struct cluster_msg *m);
void follower_on_pull(struct cluster *c, const struct cluster_msg *m);
void follower_append(struct cluster *c, const struct cluster_msg *m);
void follower_acknowledge(struct cluster *c);
void follower_commit(struct cluster *c, uint64_t index);
void follower_fetched(struct cluster *c, const struct cluster_event *ev);

/* death.c */
void death_on_evidence(struct cluster *c, uint32_t peer);
void death_on_report(struct cluster *c, const struct cluster_msg *m);
void death_tick(struct cluster *c);

/* lock.c */
/* Whether this server would rather not lead, and so lets others go first. */
bool lock_holds_back(const struct cluster *c);
void lock_read(struct cluster *c);
void lock_swap(struct cluster *c, const struct cluster_lock *want);
/* The known lock, with this server as its holder. */
struct cluster_lock lock_for_term(const struct cluster *c, uint64_t term);
/* Whether this leader has its term in the lock, and has committed an entry. */
bool lock_is_ours(const struct cluster *c);
/* The leader asks this follower to prepare for a campaign, or to begin it. */
void lock_prepare(struct cluster *c, const struct cluster_msg *m);
void lock_on_invitation(struct cluster *c, const struct cluster_msg *m);
void lock_tick(struct cluster *c);
/* Whether a leader with work to finish must first see the outcome of a read. */
bool lock_pauses_leader(struct cluster *c);
void lock_on_swap(struct cluster *c, const struct cluster_event *ev);
void lock_on_read(struct cluster *c, const struct cluster_event *ev);

/* leader.c */
void leader_won(struct cluster *c);
void leader_elected(struct cluster *c);
void leader_tick(struct cluster *c, bool is_busy);
void leader_on_ack(struct cluster *c, const struct cluster_msg *m);
void leader_on_chain(struct cluster *c, const struct cluster_event *ev);
void leader_begin(struct cluster *c, bool alone);
void leader_on_begun(struct cluster *c, const struct cluster_event *ev);
void leader_on_stored(struct cluster *c, const struct cluster_event *ev);
void leader_propose(struct cluster *c, uint32_t count);
void leader_announce(struct cluster *c, uint32_t count, uint64_t allowance);
void leader_read(struct cluster *c, uint32_t from, uint64_t id);
void leader_rule(struct cluster *c, const struct cluster_set *set);
void leader_send(struct cluster *c, uint32_t to);
bool leader_hears(const struct cluster *c, uint32_t peer);
/* Whether most servers are out of this leader's reach, or do not keep up with it. */
bool leader_fails_majority(const struct cluster *c);
/* The newest entry that is in the chain, or synced on all of this set. */
uint64_t leader_durable(const struct cluster *c, const struct cluster_set *s);
void leader_progress(struct cluster *c);

/* compare.c */
void compare_start(struct cluster *c);
/* Turns a heartbeat into the question. */
void compare_ask(const struct cluster *c, struct cluster_msg *m);
void compare_on_ack(struct cluster *c, const struct cluster_msg *m);
void compare_on_entries(struct cluster *c, const struct cluster_msg *m);
void compare_progress(struct cluster *c);

/* votes.c */
/* The highest value that a quorum of this list has reached, or 0. */
uint64_t votes_quorum(const struct cluster *c, const struct cluster_voters *v,
                      const struct cluster_vote *vote);
/* Whether this leader hears a voter's process that does not count yet. */
bool votes_await_naming(const struct cluster *c);
/* Most disks have an entry, but the leader lacks a quorum to commit it. */
void votes_note_stall(struct cluster *c);
/* Whether that has outlasted `member_wait`, under any number of leaders. */
bool votes_are_overdue(const struct cluster *c);
/* Whether most of this leader's voters have restarted since its election, and do not count yet. */
bool votes_need_election(const struct cluster *c);
/* Whether voters may have gone on without an entry of that term, although it was committed. */
bool votes_may_have_dropped(const struct cluster *c, uint64_t term);
/* Whether this lock shows that the votes of that epoch have ended. */
bool votes_are_over(const struct cluster_lock *l, uint64_t epoch);
/* Whether this follower must be elected by votes, and so may not simply take the lock. */
bool votes_decide(const struct cluster *c);
void votes_tick(struct cluster *c);
void votes_on_request(struct cluster *c, const struct cluster_msg *m);
void votes_on_vote(struct cluster *c, const struct cluster_msg *m);
void votes_on_invitation(struct cluster *c);
void votes_on_synced(struct cluster *c);
void votes_won(struct cluster *c);

/* voters.c */
/* Asks for the list that a term or an epoch begins with, if any. */
void voters_begin(struct cluster *c);
/* Whether the last list and an entry of this term are committed. */
bool voters_are_settled(const struct cluster *c);
void voters_choose(struct cluster *c);
/* These three drive a switch. The last one follows the outcome of a leader's swap. */
void voters_tick(struct cluster *c);
void voters_progress(struct cluster *c);
void voters_on_swap(struct cluster *c);

/* members.c */
/* Whether this peer has kept up for a while, as far as we have heard. */
bool members_keeps_up(const struct cluster *c, uint32_t peer);
void members_choose(struct cluster *c);
void members_hand_over(struct cluster *c);
/* Whether a successor with this leader's log needs nothing from the store. */
bool members_may_yield(const struct cluster *c);

#endif
