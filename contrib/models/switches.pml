/*
 * switches.pml - switching between the lock and votes keeps every write, also while voters change and restart.
 *
 * It adds the bucket to majority.inc. Beyond votes.pml it has the rule `members`, other voters at each switch
 * to votes, and a leader that keeps its term across a switch. The lock that says `votes` has an epoch and a list:
 * the first, or a committed one. cluster.pml has late swaps of the members, and the comparison of logs.
 *
 * Options:
 *   START     the first rule: OBJECT or VOTES
 *   SWITCHES  how many swaps of the mode may be sent
 *   MEMBERS   the lock's holder may make members of those that have its log
 *   LIVE      check liveness in every state in which the lock says `votes`. The group may use the bucket only
 *             before an opening entry is committed, or after a closing entry was written
 *
 * Each wrong variant must fail:
 *   NOPRE     the switch to votes waits for the chain, but not for a majority of the new list
 *   SWAPREAD  the members confirm reads while that swap is in flight
 *   LOCKREAD  under votes, the lock confirms reads
 *   OLDLIST   a candidate whose log was closed in an earlier epoch counts by that epoch's list
 *   NOLIST    the lock has no list, so only a log with a list of this epoch can campaign (needs LIVE)
 * SEE1 must fail too: the search reaches a commit through the lock after all of SWITCHES and CHANGES.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define OBJECT 0
#define BY_MEMBERS 1
#define VOTES 2
#ifndef START
#define START OBJECT
#endif
#ifndef SWITCHES
#define SWITCHES 2
#endif
/* more phases */
#define WON 4          /* has the lock, not yet the fence */
#define HOLDS 5        /* leads by the lock */
#define SWITCHING 6    /* has sent a swap of the mode */
#define LOCK_LIST 128  /* stands for the lock in `listed` and `named` */

byte rule = START, lock_term = 1, fence = 1, chain = 1, switches;
byte opens = (START == VOTES);  /* the entries with which a log is open */
byte epoch = (START == VOTES);  /* the entries of the lock's epoch */
byte members_term;              /* in which the members were chosen; that happens once */
bit is_swapping;                /* a swap of the mode is in flight */

#define ON_WRITE WHEN(MY.phase != HOLDS, opens = opens | fresh; WHEN(MY.list & (epoch | LOCK_LIST), epoch = epoch | fresh))
#include "majority.inc"

#define IS_OPEN(x) (opens & END(s[x].log))
#ifdef OLDLIST
#define ITS_LIST(x) (s[x].log & opens -> END(s[x].log) : LOCK_LIST)
#else
#define ITS_LIST(x) ((opens | epoch) & END(s[x].log) -> END(s[x].log) : LOCK_LIST)
#endif
#ifdef NOLIST
#define MAY_STAND(x) (ITS_LIST(x) != LOCK_LIST)
#else
#define MAY_STAND(x) (s[x].listed && (IS_OPEN(x) || rule == VOTES))
#endif
#define NEEDS_BUCKET (!(epoch & committed) || (epoch & ~opens))
#define MAY_RECOVER(x) (MAY_STAND(x) && (IS_OPEN(x) || NEEDS_BUCKET))
#define COMMITTED_LIST (epoch & committed -> END(committed) : LOCK_LIST)
#include "liveness.inc"

#define ASK(t) STEP(t <= TERMS && MAY_USE(o) && MAY_STAND(o) && MAY_WIN(t, ITS_LIST(o)), \
                    part = ITS_LIST(o); campaign(o, t, ASKS))
#define NEXT_TERM ((s[o].promised > lock_term -> s[o].promised : lock_term) + 1)
#define MAY_WRITE (MY.phase == LEADS && IS_OPEN(OWNER) && HAS_ROOM)
#define HAS_LOCK (lock_term == MY.term)
#define IS_DRAINED (HAS_LOCK && HAS_OWN_COMMIT && MY.commit == s[OWNER].log && chain == MY.commit)
#define HAS_WHOLE_LOG(x) (s[x].log == ME.log)

/* A new version of the lock fails the swap in flight, and that of any candidate which has read the old one. */
inline lock_changes() {
  is_swapping = 0;
  EACH(j) { WHEN(s[j].role && cam[s[j].role - 1].phase == ASKS && !IS_OPEN(j), step_down(j)) };
  WHEN(rule != VOTES, EACH(i) { s[i].listed = s[i].listed & ~LOCK_LIST; s[i].named = s[i].named & ~LOCK_LIST })
}
inline upload(upto) { assert(HAS(ME.log, chain)); chain = chain | upto }  /* the chain is a prefix of the log */
inline win() {
  tally_answers(1);
  if
  :: QUORUM && IS_OPEN(owner) -> lead()
  :: QUORUM && !IS_OPEN(owner) && lock_term < MY.term && HAS_ROOM -> lead(); write(); lock_term = MY.term; lock_changes()
  :: else
  fi
}
inline join() {
  fence = MY.term; WHEN(!HAS(ME.log, chain), ME.log = chain);
  lead(); MY.phase = HOLDS; MY.list = END(ME.log)
}
inline choose_members() {
  present = 0; EACH(i) { present = present + HAS_WHOLE_LOG(i) };
  WHEN(present > 1, members_term = MY.term; rule = BY_MEMBERS; EACH(i) { s[i].member = HAS_WHOLE_LOG(i) })
}
inline copy_list_to_lock() {
  EACH(i) {
    s[i].listed = (s[i].listed & ~LOCK_LIST) | (s[i].listed & END(MY.commit) -> LOCK_LIST : 0);
    s[i].named = (s[i].named & ~LOCK_LIST) | (s[i].named & END(MY.commit) -> LOCK_LIST : 0)
  };
  lock_changes()
}
/* Sets `ok` if all members are still the listed processes, and the condition holds for each. */
inline ask_members(condition) {
  ok = (ME.member == 1 && MY.term >= members_term);
  EACH(i) { ok = ok && (s[i].member == 0 || (s[i].member == 1 && condition)) }
}
inline read_by_lock() { ask_members(s[i].promised <= MY.term); assert(!(ok || (HAS_LOCK && MY.phase == HOLDS)) || IS_CURRENT) }
/* The new list has all servers but `a` and `b`. */
inline switch_on(a, b) {
  size = 0; present = 0;
  EACH(i) { WHEN(i != a && i != b, size++; present = present + HAS_WHOLE_LOG(i)) };
#ifdef NOPRE
  present = size;
#endif
  if
  :: size >= 3 && 2 * present > size && owner != a && owner != b ->
     EACH(i) { WHEN(i != a && i != b, s[i].listed = s[i].listed | LOCK_LIST; s[i].named = s[i].named | LOCK_LIST) };
     switches++; is_swapping = 1; MY.phase = SWITCHING
  :: else
  fi
}
#define SWITCH_ON(a, b) STEP(MY.phase == HOLDS && IS_DRAINED && switches < SWITCHES, switch_on(a, b))
#define HAS_SWITCHED (MY.phase == SWITCHING && HAS_LOCK && !is_swapping)

proctype Leader(byte c) {
  do
  /* by the lock */
  :: STEP(MY.phase == WON && fence < MY.term, join())
  :: STEP(MY.phase == HOLDS && HAS_ROOM, write())
  :: STEP(MY.phase == HOLDS && fence == MY.term, upload(ME.log); WHEN(MAY_COMMIT(ME.log), commit_up_to(ME.log)))
  :: STEP(MY.phase == HOLDS && HAS_OWN_COMMIT, read_by_lock())
#ifdef MEMBERS
  :: STEP(MY.phase == HOLDS && IS_DRAINED && !members_term, choose_members())
  :: STEP(MY.phase == HOLDS && MAY_COMMIT(s[OWNER].log), ask_members(s[i].answer[c] == ME.log); WHEN(ok, commit_up_to(ME.log)))
#endif
#ifdef SWAPREAD
  :: STEP(MY.phase == SWITCHING, read_by_lock())
#endif
  /* to votes */
  :: SWITCH_ON(N, N)
  :: STEP(HAS_SWITCHED && rule == VOTES && HAS_ROOM, MY.phase = LEADS; MY.list = LOCK_LIST; write(); lists = lists | fresh)
  /* by votes */
  :: ELECTION_STEP(1, win())
  :: STEP(MAY_WRITE, write(); rename_all(1))
  :: STEP(MY.phase == LEADS, WHEN(HAS_OWN_COMMIT && IS_OPEN(owner), read_by_votes()); commit_by_votes())
#ifdef LOCKREAD
  :: STEP(MY.phase == LEADS && HAS_OWN_COMMIT && HAS_LOCK, assert(IS_CURRENT))
#endif
  :: STEP(MY.phase == LEADS && rule == VOTES && (epoch & MY.list) && lock_term < MY.term, lock_term = MY.term; lock_changes())
  :: STEP(MY.phase == LEADS && HAS_LOCK && fence < MY.term, fence = MY.term; upload(0))
  :: STEP(MY.phase == LEADS && fence == MY.term && HAS_OWN_COMMIT, upload(MY.commit))
  :: STEP(MY.phase == LEADS && HAS_LOCK && (MY.commit & epoch & lists), copy_list_to_lock())
  /* back to the lock */
  :: STEP(MAY_WRITE && MAY_CHANGE && fence == MY.term && switches < SWITCHES, write(); opens = opens & ~fresh)
  :: STEP(MY.phase == LEADS && !IS_OPEN(OWNER) && IS_DRAINED, switches++; is_swapping = 1; MY.phase = SWITCHING)
  :: STEP(HAS_SWITCHED && rule == OBJECT, MY.phase = HOLDS)
  /* the store carries out a swap at any later time */
  :: STEP(c == 0 && is_swapping,
          rule = (rule == VOTES -> OBJECT : VOTES); epoch = 0; WHEN(rule == OBJECT, EACH(i) { s[i].member = 0 }); lock_changes())
#ifdef LIVE
  :: STEP(c == 0 && rule == VOTES, check_liveness())
#endif
#ifdef SEE1
  :: STEP(switches == SWITCHES && changes == CHANGES && !is_swapping && rule != VOTES,
          assert((opens & END(committed)) || (opens & END(committed - END(committed)))))
#endif
  od
}
proctype Pair(byte c, o) {
  do
  :: STEP(NEXT_TERM <= TERMS && MAY_USE(o) && (rule == OBJECT || (rule == BY_MEMBERS && s[o].member == 1)),
          lock_term = NEXT_TERM; part = 0; campaign(o, lock_term, WON); lock_changes())
#if N > 3
  :: SWITCH_ON(o, N)
#endif
#if N > 4
  :: SWITCH_ON(o, 0) :: SWITCH_ON(o, 1) :: SWITCH_ON(o, 2)
#endif
  :: ASK(s[o].promised + 1)
  :: ASK(top_term + 1)
  :: ELECTION_STEP(s[o].promised < MY.term, vote(o))
  :: STEP((MY.phase == LEADS || MY.phase == HOLDS) && o != OWNER && s[o].promised <= MY.term, replicate(o))
  :: STEP(MAY_WRITE && changes < CHANGES && MAY_CHANGE, change(o))
  od
}
init {
  byte o;
  atomic {
    d_step { set_up(); WHEN(START != VOTES, cam[0].phase = HOLDS); skip };
    run Leader(0); run Leader(1); EACH(o) { run Pair(0, o); run Pair(1, o); run Faults(0, o) }
  }
}
