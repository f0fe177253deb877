/*
 * voters.pml - elections by majority keep every write while voters change, restart and catch up.
 *
 * There is no bucket and no clock. majority.inc has the bounds and the shared rules. A candidate or leader
 * counts by the last list in its log. A quorum is a majority of the listed processes whose naming it knows
 * to be committed, or all listed directories. An empty directory is a spare server that replaces a silent one.
 *
 * Options:
 *   WAIT       --member-wait may end at any time. A write may then be lost, but only with a bad disk and a jump
 *   VISIBLE    a server notices that its disk is bad. No write may be lost then, even with WAIT
 *   CLONE      a spare server starts on a copy of a running voter's directory
 *   SNAPSHOTS  the leader sends snapshots, which are installed at any later time
 *   PLEDGES    a voter may pledge an entry instead of storing it, and a winner after the wait may jump despite a quorum
 *   LIVE       check liveness in every state
 *
 * Each wrong variant must fail:
 *   OLDTERM    a leader commits an entry of an earlier term by counting its copies
 *   TWO        one entry changes two voters
 *   OVERLAP    a change does not wait for the commit of the previous one
 *   NOTERM     a change does not wait for a commit in the leader's term (the known bug of Raft's single changes)
 *   SELF       a leader that has removed itself still counts itself
 *   SWAPDIR    a new directory takes a voter's place in one entry, as a new process does
 *   PAIR       both directories of a list of two are a quorum, whatever their processes
 *   EARLY      a process counts as soon as an entry names it
 *   AGAIN      a process that is named again counts at once, because it counted before
 *   TRUSTALL   after an election by all directories, their processes count at once
 *   NOJUMP     the winner after --member-wait does not jump
 *   SAMETERM   it campaigns in the next term, not in one far above
 *   NEWCOMER   it counts a process that started after its pre-vote
 *   DAMAGED    it counts a directory that is known to be damaged
 *   SNAPDIRTY  a snapshot has entries that are not committed
 *   SNAPLIST   a snapshot lacks the list
 *   SNAPCUT    installing a snapshot drops the entries after it
 *   SNAPWIPE   a follower drops its log when the transfer begins
 *   BROKEN     a server votes for a log that lacks what it has pledged
 *   OWNVOTE    it campaigns with such a log
 *   THIN       pledges count, although most directories lack the entry
 * These must fail with LIVE:
 *   LISTED     a server votes only if its own list has it
 *   QUITS      a server campaigns only if its own list has it
 *   OUTSIDER   it also campaigns until its removal is committed, but not after its addition was cut
 *   ONENAME    naming a process waits for the commit of the previous list
 *   NOWAIT     --member-wait never ends
 * SEE1 and SEE2 must fail too. They show that the search commits all of CHANGES, and reaches a permitted loss.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "majority.inc"

#define ITS_LIST(x) END(s[x].log & ~s[x].unseen)
#define MAY_RECOVER(x) 1
#define COMMITTED_LIST END(committed)
#include "liveness.inc"

#define MAY_ASK(t) (t <= TERMS && MAY_USE(o) && s[o].listed && MAY_CAMPAIGN(o) && !(far_terms & BIT(t)) && MAY_WIN(t, ITS_LIST(o)))
#define ASK(t, how) STEP(MAY_ASK(t), part = ITS_LIST(o); campaign(o, t, how))
#define MAY_WRITE (MY.phase == LEADS && HAS_ROOM)
#define FOLLOWS (MY.phase == LEADS && o != OWNER && s[o].promised <= MY.term)

inline win() {
  tally_answers(1);
  if
  :: MY.phase == ASKS && QUORUM ->
#ifdef TRUSTALL
     WHEN(HAS_ROOM, trust_voters());
#endif
     lead()
  :: MY.phase == WAITED && !QUORUM && MOST_DIRECTORIES && HAS_ROOM -> lead_after_wait()
#ifdef PLEDGES
  :: MY.phase == WAITED && QUORUM && HAS_ROOM -> lead_after_wait()
#endif
  :: else
  fi
}
inline clone() {  /* the sort puts the spare server first */
  s[o].twin = 1; s[0].twin = 2; s[0].log = s[o].log; s[0].promised = s[o].promised; s[0].listed = s[o].listed
}
inline send_snapshot() {
  promise(o);
#ifdef SNAPDIRTY
  s[o].snapshot = ME.log;
#else
  s[o].snapshot = ME.log & (2 * END(MY.commit) - 1);
#endif
#ifdef SNAPWIPE
  s[o].log = 1
#endif
}
inline install() {
#ifdef SNAPLIST
  s[o].unseen = s[o].snapshot & ~s[o].log;
#endif
#ifdef SNAPCUT
  s[o].log = s[o].snapshot;
#endif
  WHEN(!HAS(s[o].log, s[o].snapshot), s[o].log = s[o].snapshot);
  s[o].known = s[o].known | (s[o].snapshot & WORTH_KNOWING); s[o].snapshot = 0
}

/* What campaign c does by itself. */
proctype Leader(byte c) {
  do
  :: ELECTION_STEP(1, win())
  :: STEP(MAY_WRITE, write())
  :: STEP(MAY_WRITE && restarts > 1, write(); rename_all(1))
  :: STEP(MY.phase == LEADS, WHEN(HAS_OWN_COMMIT, read_by_votes()); commit_by_votes())
#ifdef LIVE
  :: STEP(c == 0, check_liveness())
#endif
#ifdef SEE1
  :: STEP(changes == CHANGES, assert(!HAS(committed, lists)))
#endif
#ifdef SEE2
  :: is_split -> assert(0)
#endif
  od
}
/* What it does with server o. */
proctype Pair(byte c, o) {
  do
  :: ASK(s[o].promised + 1, ASKS)
  :: ASK(top_term + 1, ASKS)
#if defined(SAMETERM)
  :: ASK(s[o].promised + 1, WAITED)
#elif defined(WAIT)
  :: STEP(MAY_ASK(top_term + 1) && HAS_ROOM,
          part = ITS_LIST(o); campaign(o, top_term + 1, WAITED); far_terms = far_terms | BIT(top_term))
#endif
  :: ELECTION_STEP(s[o].promised < MY.term, vote(o))
  :: STEP(FOLLOWS && s[o].listed, WHEN(REACHES(o), replicate(o)))
  :: STEP(MAY_WRITE && LISTS(o) && !NAMES(o), WHEN(REACHES(o), write(); name(o, s[o].renamed)))
  :: STEP(MAY_WRITE && changes < CHANGES && MAY_CHANGE, change(o))
#ifdef PLEDGES
#define PLEDGE(last) STEP(FOLLOWS && LISTS(o) && (s[OWNER].log & ~MY.commit & BIT(last)), WHEN(REACHES(o), take_pledge(o, last)))
  :: PLEDGE(1) :: PLEDGE(2) :: PLEDGE(3) :: PLEDGE(4)
#endif
#ifdef TWO
  :: STEP(MAY_WRITE && MAY_CHANGE && LISTS(o) && !LISTS(0), write(); remove(o); name(0, s[0].trusted))
#endif
#ifdef SWAPDIR
  :: STEP(MAY_WRITE && MAY_CHANGE && LISTS(o) && !LISTS(0), write(); remove(o); name(0, s[0].renamed))
#endif
#ifdef CLONE
  :: STEP(c == 0 && !s[0].listed && o > 0, clone())
#endif
#ifdef SNAPSHOTS
  :: STEP(FOLLOWS && s[o].listed && !s[o].snapshot && MY.commit > 1, send_snapshot())
  :: STEP(c == 0 && s[o].snapshot && !s[o].role, install())
#endif
  od
}
init {
  byte o;
  atomic { d_step { set_up() }; run Leader(0); run Leader(1); EACH(o) { run Pair(0, o); run Pair(1, o); run Faults(0, o) } }
}
