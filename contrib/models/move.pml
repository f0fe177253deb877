/*
 * move.pml - a move of the store races with a fork (src/sites/move/move.c).
 *
 * The move marks the lock and then reads the registry.  The fork registers and then reads
 * the lock.  A hold may lapse at any time, and a refused move tries again.
 *
 * Property: a move never leaves a branch behind.
 *
 * Wrong variants:
 *  -DLOOKFIRST  the move reads the registry only before its mark
 *  -DLOCKFIRST  the fork reads the lock only before it registers
 *  -DREADYONLY  the move ignores holds
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NONE 0
#define MAKING 1
#define READY 2

byte line;
bit marked, moved;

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

active proctype Move()
{
    byte seen;

    do
    :: line == NONE;
       marked = 1;
#ifndef LOOKFIRST
       seen = line;
#endif
       if
       :: seen == NONE -> break
#ifdef READYONLY
       :: seen == MAKING -> break
#endif
       :: marked = 0                 /* refused or aborted */
       fi
    od;
    moved = 1
}

active proctype Watch() { atomic { moved && line == READY -> assert(0) } }
