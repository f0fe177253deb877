/*
 * lease.pml - the leadership lease in leader-lock: a linearizable read is never stale.
 *
 * A leader rereads its lock while it serves reads, and swaps it only to answer a claim. A
 * candidate claims the lock, and takes it once the claim has gone unanswered for WAIT.
 * Each has its own clock, and the leader's may run up to a fifth slower. Time is bounded.
 *
 * Without flags the model matches src/log/leadership (upload.c: look, turn.c: judge,
 * leadership.c: leadership_is_proven). Spin must find the error in each of these
 * variants:
 *
 *   FROMRESP    the lease counts from the response, not from the request
 *   SHORT       the candidate waits for less than the lease
 *   BEFORE      ... or starts counting before its claim
 *   BLIND       a reread renews the lease although the lock is claimed
 *   SAMETAG     the answer to a claim leaves the lock's tag as it is
 *   NOLEASE     reads are answered without checking the lease
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define LEASE 4
#ifdef NOLEASE
#define LEASE_HOLDS true
#else
#define LEASE_HOLDS leader_clock < until
#endif
#ifdef SHORT
#define WAIT 3
#else
#define WAIT 5 /* 1.25 times */
#endif
#ifndef END
#define END 12
#endif

byte leader_clock, candidate_clock, since_skip = 4;
byte tag = 1;      /* changes with each compare-and-swap */
byte holder = 1;   /* 1 the leader, 2 the candidate */
bit claimed;
bit written;       /* ghost: the candidate has acknowledged a write */

/* The leader's clock may stand still for one of any five ticks. */
active proctype Clock() {
  do
  :: candidate_clock < END ->
     atomic { candidate_clock++;
              if :: leader_clock++; if :: since_skip < 4 -> since_skip++ :: else fi
                 :: since_skip == 4 -> since_skip = 0
              fi }
  :: else -> break
  od
}

active proctype Leader() {
  byte sent, until = 0, expected, last = 255;
  bit seen, ok, claim;

  do
  :: candidate_clock >= END -> break
  :: leader_clock != last -> sent = leader_clock; last = sent; /* before it is sent */
     atomic { ok = (holder == 1); claim = claimed; expected = tag };
     /* the answer may take any time */
#ifndef BLIND
     if
     :: ok && claim ->
        atomic { ok = (holder == 1 && tag == expected);
                 if :: ok -> claimed = 0;
#ifndef SAMETAG
                             tag++
#endif
                    :: else fi }
     :: else
     fi;
#endif
     if
     :: ok ->
#ifdef FROMRESP
        until = leader_clock + LEASE
#else
        until = sent + LEASE
#endif
     :: else -> break
     fi
  :: seen = written;                            /* the read begins: its snapshot */
     atomic { if :: LEASE_HOLDS -> assert(!seen) :: else fi } /* ... and is answered */
  od
}

active proctype Candidate() {
  byte mine = 0, since = 0;

  do
  :: candidate_clock >= END -> break
  :: tag != mine ->
#ifdef BEFORE
     since = candidate_clock;
     atomic { claimed = 1; tag++; mine = tag }
#else
     atomic { claimed = 1; tag++; mine = tag };
     since = candidate_clock
#endif
  :: atomic { tag == mine && candidate_clock - since >= WAIT -> holder = 2; tag++ };
     written = 1; break
  od
}
