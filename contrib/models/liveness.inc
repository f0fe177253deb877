/*
 * liveness.inc - from every reachable state, every connected majority can still commit.
 *
 * One step tries each group of servers and each candidate in it: it plays an election and a commit by the
 * rules of majority.inc, and then undoes them. So it finds dead ends, but says nothing about timers.
 * The model defines ITS_LIST, MAY_RECOVER and COMMITTED_LIST.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

/* A server campaigns if its own list has it, or if such a server asks for its vote. */
#if defined(QUITS)
#define CAMPAIGNS(x) (s[x].listed & ITS_LIST(x))
#elif defined(OUTSIDER)
#define CAMPAIGNS(x) (s[x].listed & s[x].log & ~(END(s[x].known) - 1))
#else
#define CAMPAIGNS(x) (s[x].listed & asking)
#endif

c_decl { static char saved_state[1024]; }
inline save() { c_code { memcpy(saved_state, &now, vsize); } }
inline undo() { c_code { memcpy(&now, saved_state, vsize); } }
hidden byte group, asking, who, peer, is_majority, has_all, has_recovered;
#define IN_GROUP(x) (group & BIT(x))
inline require_majority() {
  tally(IN_GROUP(i), 0);
  is_majority = is_majority && 2 * intact > size; has_all = has_all && present == size && size >= 3
}
/* `who` campaigns. If it wins, it names the group's processes and commits. It may wait only if a voter is absent. */
inline recover() {
  EACH(peer) { step_down(peer) };
  part = ITS_LIST(who); campaign(who, top_term + 1, ASKS);
  EACH(peer) { WHEN(IN_GROUP(peer), vote(peer)) };
  tally_answers(1);
  if
  :: QUORUM -> lead(); write(); rename_all(IN_GROUP(j))
#ifndef NOWAIT
  :: !QUORUM && MOST_DIRECTORIES && !has_all -> lead_after_wait()
#endif
  :: else
  fi;
  if
  :: MY.phase == LEADS ->
     EACH(peer) { do :: IN_GROUP(peer) && s[peer].log != ME.log -> append(peer) :: else -> break od; skip };
     commit_by_votes(); has_recovered = (MY.commit == ME.log)
  :: else
  fi
}
/* Every group that is a majority of the committed list, and of each later list in its logs, can commit. */
inline check_liveness() {
  save();
  for (group : 3 .. BIT(N) - 1) {
    is_majority = 1; has_all = 1; has_recovered = 0; asking = 0;
    EACH(who) { WHEN(IN_GROUP(who), asking = asking | (s[who].listed & ITS_LIST(who))) };
    MY.list = COMMITTED_LIST; require_majority();
    EACH(who) { WHEN(is_majority && IN_GROUP(who) && HAS(s[who].log, committed), MY.list = ITS_LIST(who); require_majority()) };
    undo();
    EACH(who) { WHEN(is_majority && !has_recovered && IN_GROUP(who) && CAMPAIGNS(who) && MAY_CAMPAIGN(who) && MAY_RECOVER(who),
                     recover(); undo()) };
    assert(!is_majority || has_recovered)
  }
}
