/*
 * death.pml - followers elect at once when two of them have lost the leader's process (death.c).
 *
 * A leader has two followers.  A follower suspects its death after a closed connection and a refused
 * one.  That evidence may be false, because a faulty link gives it too.  One link at a time is faulty,
 * or both with BOTH.  The leader may also really die.  No timeout ever ends here, so every election is
 * an early one.  Reports arrive before a link heals.  All entries have one term, so a log is only a length.
 *
 * Properties:
 *  - One faulty link at a time causes no election.
 *  - After a death, exactly one follower goes first, and the other has no reason to refuse it.
 *  - The old leader commits nothing that its successor lacks, and answers no read once that leads.
 *
 * The evidence only ends a timeout.  cluster.pml, votes.pml and voters.pml have no timeouts: any server
 * may campaign, and a leader may drop any member, at any moment.  So they cover all false evidence.
 *
 * Wrong variants:
 *  -DALONE     a follower needs no witness
 *  -DSTALE     it keeps a report that arrives while it hears the leader
 *  -DNOREPLY   it does not answer a report, so the later of the two never gets one
 *  -DANYLOG    the order ignores the logs
 *  -DNOORDER   both go first
 *  -DBELIEVED  with BOTH: the successor takes the leader for dead, and leads without any promise
 * With BOTH, -DSEE1 must fail too.  It shows that the search deposes a leader that is alive.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define ENTRIES 2
#define OTHER (1 - me)

byte old_log, committed, log[2];
bit dead, faulty[2];
bit suspects[2], has_witness[2], goes[2], promised[2], leads[2];
byte witness_log[2];
chan reports[2] = [3] of { byte };

#define FOLLOWS(i) (!faulty[i] && !promised[i])
#define IS_QUIET (len(reports[0]) + len(reports[1]) == 0)
#ifdef BOTH
#define MAY_FAIL 1
#else
#define MAY_FAIL (!faulty[OTHER] && !suspects[OTHER] && IS_QUIET)
#endif
#if defined(NOORDER)
#define IS_FIRST 1
#elif defined(ANYLOG)
#define IS_FIRST (me == 0)
#else
#define IS_FIRST (log[me] > witness_log[me] || (log[me] == witness_log[me] && me == 0))
#endif
#ifdef ALONE
#define MAY_GO (suspects[me] && !goes[me])
#else
#define MAY_GO (suspects[me] && !goes[me] && has_witness[me] && IS_FIRST)
#endif

inline report() { if :: nfull(reports[OTHER]) -> reports[OTHER]!log[me] :: full(reports[OTHER]) fi }

/* One follower is enough for a majority.  Under the lock it needs both, which is a special case. */
active proctype Leader()
{
    byte i;
    do
    :: atomic { old_log < ENTRIES -> old_log++ }
    :: atomic { select(i : 0 .. 1);
           if
           :: FOLLOWS(i) ->
              log[i] = old_log; committed = old_log;
              if :: suspects[i] -> suspects[i] = 0; has_witness[i] = 0 :: else fi;
              assert(!leads[0] && !leads[1])  /* a commit, or the round of a read */
           :: else
           fi; i = 0 }
    :: dead = 1; break
    od
}

active [2] proctype Follower()
{
    byte me = _pid - 1, theirs;
end:
    do
    :: atomic { !dead && !faulty[me] && MAY_FAIL -> faulty[me] = 1 }
    :: atomic { !dead && faulty[me] && IS_QUIET -> faulty[me] = 0 }
    :: atomic { (dead || faulty[me]) && !suspects[me] && !promised[me] -> suspects[me] = 1; report() }
    :: atomic { reports[me]?theirs ->
           if
#ifdef STALE
           :: !has_witness[me] ->
#else
           :: !has_witness[me] && suspects[me] ->
#endif
              has_witness[me] = 1; witness_log[me] = theirs;
#ifndef NOREPLY
              if :: suspects[me] -> report() :: else fi
#endif
           :: else
           fi; theirs = 0 }
    :: atomic { MAY_GO ->
           goes[me] = 1;
#ifndef BOTH
           assert(dead && !goes[OTHER] && log[me] >= log[OTHER]);
#endif
       }
    :: atomic { goes[me] && !promised[me] && log[me] >= log[OTHER] ->
           promised[me] = 1; leads[me] = 1;
#ifndef BELIEVED
           promised[OTHER] = 1;
#endif
#ifdef SEE1
           assert(dead);
#endif
           assert(log[me] >= committed) }
    od
}

#ifndef BOTH
active proctype Progress()
{
    timeout -> assert(leads[0] || leads[1])
}
#endif
