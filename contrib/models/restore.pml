/*
 * restore.pml - a restore in place, beside older leaders, other restores and readers.
 *
 * Only a leader restores: it has taken a term and fenced the chain (chain.pml).  The restore
 * is one swap of the manifest, with the old content, a new generation and the next slot.
 * Every segment carries its leader's generation.
 *
 * A content is named by the slot that produced it.  Each segment remembers the content that
 * it was written for.  A leader may stall anywhere.  It may restore content 0 (checkpoint K),
 * or undo its last restore.  -DNOFILES omits garbage collection, for fewer states.
 *
 * A leader that resigns while its swap is in flight is one that stalls just before the swap,
 * and does nothing after it.  So the swap may land at any later time, or never.
 *
 * Property: nobody applies a segment to the wrong content or skips an acknowledged one.  No
 * revision is acknowledged twice.  Everything that the manifest reaches exists.
 *
 * Wrong variants:
 *  -DNOMARK      the generation does not change
 *  -DNOTAKE      a command swaps the manifest without a term and a fence
 *  -DBLIND       the swap has no condition
 *  -DLOGFIRST    the log records the restore before the manifest does
 *  -DNOBUMP      revisions continue from the restored one
 *  -DUNDRAINED   a write is in flight during the swap
 *  -DCARRYON     the leader gives up on a swap in flight, and writes on without resigning
 *  -DOLDCOPY     a reader that meets a new generation does not read the manifest again
 *  -DSTALEBASE   the leader picks K from a manifest that it read before its term
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TERMS
#define TERMS 2
#endif
#ifndef SLOTS
#define SLOTS 5
#endif
#ifndef RESTORES
#define RESTORES 2
#endif

/* The chain.  A fence: after[] is 0. */
byte own[SLOTS], gen[SLOTS], before[SLOTS], after[SLOTS], rev[SLOTS];
bit acked[SLOTS];                                   /* ghost */
byte lock_term;
byte m_term, m_gen, m_content, m_rev, m_slot, m_below; /* manifest; m_below: highest term below m_slot */
bit m_k = 1, k_file = 1, k_goes;                    /* the list reaches K; K's file; decided to delete */
byte newest_rev, restores;                          /* ghosts */

/* A leader reads from the newest checkpoint, up to its fence in slot n. */
inline read_chain(n) {
    d_step {
        content = m_content; r = m_rev; g = m_gen; i = m_slot; t = m_below;
        do
        :: i < n ->
           if
           :: own[i] < t -> assert(!acked[i])
           :: own[i] >= t ->
              t = own[i];
              if
              :: after[i] != 0 ->
                 assert(gen[i] == g && before[i] == content);
                 content = after[i]; r = rev[i]
              :: else
              fi
           fi;
           i++
        :: else -> break
        od;
        i = 0; t = 0
    }
}

inline swap_to(what, slot) {
    m_content = what; m_slot = slot; m_below = me; m_rev = r; m_gen = g
}

proctype Leader(byte me)
{
    byte n, i, t, content, r, g, undo, seen_term, base;
    bit dead, under_way, had_k, frozen, marked;

    atomic { lock_term == me - 1 -> lock_term = me; undo = 255; had_k = m_k }; /* the lock */
    do                                                       /* put the term into the manifest */
    :: dead || frozen -> break
    :: else ->
       d_step {
           seen_term = m_term; base = m_slot; n = m_slot;
           do :: n < SLOTS && own[n] != 0 -> n++ :: else -> break od;
           if :: seen_term > me -> dead = 1 :: else fi
       };
       atomic {
           if
           :: !dead && m_term == seen_term && m_slot == base -> m_term = me; frozen = 1
           :: else
           fi
       }
    od;
    seen_term = 0; base = 0; frozen = 0;
    do                                                       /* fence */
    :: dead || n >= SLOTS -> dead = 1; break
    :: atomic { !dead && n < SLOTS && own[n] == 0 -> own[n] = me; n++; break }
    :: atomic { !dead && n < SLOTS && own[n] != 0 && own[n] < me -> n++ }
    :: atomic { !dead && n < SLOTS && own[n] > me -> dead = 1 }
    od;
    atomic {                                                 /* look again, read */
        if
        :: dead || m_term != me -> dead = 1
        :: else -> read_chain(n)
        fi
    };
#ifndef STALEBASE
    had_k = 0;
#endif
    do
    :: dead -> break
    :: atomic { !dead && !under_way && n < SLOTS -> under_way = 1 }
    :: atomic {                                              /* the segment is stored */
           under_way && n < SLOTS && own[n] == 0 ->
           own[n] = me; gen[n] = g; before[n] = content; after[n] = n + 1; r++; rev[n] = r;
           content = n + 1; acked[n] = 1; n++; under_way = 0; marked = 0;
           assert(r > newest_rev); newest_rev = r
       }
    :: atomic { under_way && n < SLOTS && own[n] != 0 && own[n] < me -> n++ }
    :: atomic { under_way && n < SLOTS && own[n] > me -> dead = 1 }
    :: atomic { under_way && n >= SLOTS -> dead = 1 }
    :: atomic {                                              /* a checkpoint; K may be retired */
           !dead && !under_way && m_slot < n ->
           if
           :: m_term == me ->
              swap_to(content, n);
#ifndef NOFILES
              if :: m_k = 0; undo = 255 :: skip fi
#else
              skip
#endif
           :: else -> dead = 1
           fi
       }
#ifdef CARRYON
    :: atomic {
           !dead && !under_way && !frozen && restores < RESTORES && m_k ->
           restores++; frozen = 1; base = n; undo = r
       }
    :: atomic {                                              /* the swap lands */
           frozen && m_term == me && m_slot < base && m_gen == g ->
           frozen = 0; m_content = 0; m_slot = base; m_below = me; m_rev = undo + 1; m_gen++
       }
#elif defined(LOGFIRST)
    :: atomic {
           !dead && !under_way && !marked && n < SLOTS && restores < RESTORES && m_k && own[n] == 0 ->
           own[n] = me; gen[n] = g + 1; before[n] = 0; after[n] = n + 1; r++; rev[n] = r;
           content = n + 1; n++; marked = 1
       }
    :: atomic {
           marked ->
           marked = 0; restores++;
           if :: m_term == me -> g++; swap_to(content, n) :: else -> dead = 1 fi
       }
#else
    :: atomic {                                              /* the restore */
#ifdef UNDRAINED
           !dead &&
#else
           !dead && !under_way &&
#endif
           restores < RESTORES && (m_k || had_k) ->
           restores++;
           if
#ifdef BLIND
           :: true ->
#else
           :: m_term == me ->
#endif
              t = content;
              if
              :: content = 0
              :: undo != 255 -> content = undo
              fi;
              undo = t; t = 0; m_k = 1;
#ifndef NOMARK
              g++;
#endif
#ifdef NOBUMP
              r = m_rev;
#else
              r++;
#endif
#ifdef UNDRAINED
              if :: under_way -> swap_to(content, n); content = undo; g-- :: else -> swap_to(content, n) fi
#else
              swap_to(content, n)
#endif
#ifndef BLIND
           :: else -> dead = 1
#endif
           fi
       }
#endif
    od;
    atomic {                                                 /* for a smaller state space */
        n = 0; content = 0; r = 0; g = 0; undo = 0; had_k = 0; under_way = 0; marked = 0; i = 0
    }
}

#ifdef NOTAKE
/* A command that assumes that no server leads. */
proctype Restore()
{
    byte n, t, v;

    d_step {
        n = m_slot; v = m_slot; t = m_term;
        do :: n < SLOTS && own[n] != 0 -> n++ :: else -> break od
    };
    atomic {
        if
        :: m_term == t && m_slot == v && m_k ->
           m_content = 0; m_slot = n; m_gen++; m_rev = newest_rev + 1; m_below = t
        :: else
        fi
    }
}
#endif

/* A follower, or a data directory that returns.  It may be arbitrarily far behind. */
proctype Reader()
{
    byte i, t, content, g;
    bit again = 1;

    do
    :: atomic {                                              /* the manifest */
           again -> content = m_content; g = m_gen; i = m_slot; t = m_below; again = 0
       }
    :: atomic { !again && i < SLOTS && own[i] == 0 && m_gen > g -> again = 1 }
    :: atomic { !again && i < SLOTS && own[i] != 0 && own[i] < t -> assert(!acked[i]); i++ }
    :: atomic { !again && i < SLOTS && own[i] != 0 && own[i] >= t && after[i] == 0 -> t = own[i]; i++ }
    :: atomic {
           !again && i < SLOTS && own[i] != 0 && own[i] >= t && after[i] != 0 ->
           if
           :: gen[i] > g ->
#ifdef OLDCOPY
              g = gen[i]
#else
#ifdef LOGFIRST
              m_gen >= gen[i] -> again = 1                   /* waits */
#else
              assert(m_gen >= gen[i]); again = 1
#endif
#endif
           :: else -> assert(gen[i] == g && before[i] == content); t = own[i]; content = after[i]; i++
           fi
       }
    :: atomic { !again && i >= SLOTS -> break }
    od
}

proctype Collect()
{
    do
    :: atomic { !m_k && !k_goes -> k_goes = 1 }
    :: atomic { k_goes && k_file -> k_file = 0 }
    od
}

active proctype Watch() { atomic { m_k && !k_file -> assert(0) } }

init {
    atomic {
        byte j = 0;
        do :: j < TERMS -> j++; run Leader(j) :: else -> break od;
        run Reader();
#ifndef NOFILES
        run Collect();
#endif
#ifdef NOTAKE
        run Restore()
#endif
    }
}
