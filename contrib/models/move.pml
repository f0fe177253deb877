/*
 * move.pml - two runs of a move without servers race with an abort, a server and a fork
 * (src/sites/move).
 *
 * A run takes probe/transit, marks the lock, reads the registry, copies, and decides with a swap
 * of probe/transit.  An abort takes probe/transit from any run, and then removes the mark.  A fork
 * registers and then reads the lock; its hold may lapse.  Anybody may stall or die at any step.
 *
 * Properties: once the move is decided, the old store stays marked, the new one has all of its
 * writes and loses none of its own, and no branch is left behind.
 *
 * Wrong variants:
 *  -DNOREWRITE   a run leaves a lock as it is if it already has the mark
 *  -DNOCHECK     the abort removes the mark without another look at probe/transit
 *  -DCHECKFIRST  a run looks at probe/transit before it reads the version that it replaces
 *  -DLOOKFIRST   a run reads the registry only before its mark
 *  -DLOCKFIRST   the fork reads the lock only before it registers
 *  -DREADYONLY   a run ignores holds
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NONE 0
#define MAKING 1
#define READY 2

byte transit, owner; /* the version of probe/transit, and its run */
bit moved;
byte lock;           /* its version */
bit marked, held;
byte line;           /* of the registry */
byte old = 1, new;   /* the last write in each store; `new` is also that object's version */
byte acknowledged;   /* in the new store */

active [2] proctype Run()
{
    byte me = _pid + 1, mine, seen, body;
    bit was_marked;

    line == NONE;
    atomic { !moved -> transit++; mine = transit; owner = me }
    atomic { !held -> seen = lock; was_marked = marked }
    owner == me;
    if
#ifdef NOREWRITE
    :: was_marked
    :: atomic { !was_marked && lock == seen -> lock++; marked = 1 }
#else
    :: atomic { lock == seen -> lock++; marked = 1 }
#endif
    fi;
#if defined(READYONLY)
    line != READY;
#elif !defined(LOOKFIRST)
    line == NONE;
#endif
    body = old;
#ifdef CHECKFIRST
    owner == me;
    seen = new;
#else
    seen = new;
    owner == me;
#endif
    atomic { new == seen -> new = body }
    atomic { transit == mine -> transit++; moved = 1 }
}

active proctype Abort()
{
    byte seen;

    atomic { !moved -> transit++; owner = 0 }
    atomic { marked -> seen = lock }
#ifndef NOCHECK
    owner == 0;
#endif
    atomic { lock == seen -> lock++; marked = 0 }
}

active proctype OldServer()
{
    atomic { !marked -> lock++; held = 1 }
    old++;
    atomic { lock++; held = 0 }
}

active proctype NewServer() { atomic { moved -> new = 9; acknowledged = 9 } }

active proctype Fork()
{
    !marked;
    line = MAKING;
#ifndef LOCKFIRST
    !marked;
#endif
    atomic { line == MAKING -> line = READY }
}

active proctype Lapse() { atomic { line == MAKING -> line = NONE } }

active proctype Watch()
{
    atomic { moved && (!marked || new < old || new < acknowledged || line == READY) -> assert(0) }
}
