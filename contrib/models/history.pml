/*
 * history.pml - a revision names one state, also across restores (src/data/history/find.c).
 *
 * One leader writes, makes checkpoints, restores, and retires any checkpoint but the newest.
 * A restore takes an index that no log has.  A state is computed from the nearest listed
 * checkpoint and the log after it.  An older checkpoint may stand in for a damaged one.
 *
 * Property: the computed state is what the database held after that entry.
 *
 * Wrong variants:
 *  -DANYOFF     a restore's checkpoint is retired while an older one is listed
 *  -DANYOLDER   an older checkpoint stands in for a damaged one across a restore
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENTRIES
#define ENTRIES 7
#endif

byte content[ENTRIES];  /* the state after an entry: the number of its last write */
bit restored[ENTRIES];  /* made by a restore: not in the log */
bit listed[ENTRIES];    /* a checkpoint of it is on the list */
byte last = 0;

/* Computes the state after an entry from a checkpoint at or below `top`. */
inline make(entry, top, made) {
    k = top;
    do :: !listed[k] && k > 0 -> k-- :: else -> break od;
    if
    :: !listed[k] -> made = 255                         /* out of the window */
    :: else ->
       made = content[k]; i = k + 1;
       do
       :: i > entry -> break
       :: i <= entry && restored[i] -> i++               /* nothing there */
       :: i <= entry && !restored[i] -> assert(content[i - 1] == made); made = i; i++
       od;
       assert(made == content[entry])
    fi;
    k = 0; i = 0
}

/* A restore's checkpoint stays while an older one is listed. */
inline may_go(x, it_may) {
    it_may = 1;
#ifndef ANYOFF
    if
    :: restored[x] ->
       i = 0;
       do :: i < x -> it_may = it_may && !listed[i]; i++ :: else -> break od;
       i = 0
    :: else
    fi
#endif
}

active proctype Leader()
{
    byte r, k, i, c;
    bit yes;

    listed[0] = 1;
    do
    :: d_step { last < ENTRIES - 1 -> last++; content[last] = last }         /* a write */
    :: d_step { !listed[last] -> listed[last] = 1 }                          /* a checkpoint */
    :: last < ENTRIES - 1 ->                                                 /* a restore, an undo */
       r = 0;
       do :: r < last -> r++ :: break od;
       atomic {
           make(r, r, c);
           if
           :: c != 255 -> last++; content[last] = c; restored[last] = 1; listed[last] = 1
           :: else
           fi;
           r = 0; c = 0
       }
    :: r = 0;                                                                /* retire one */
       do :: r < last -> r++ :: break od;
       atomic {
           if
           :: listed[r] && r != last ->
              may_go(r, yes);
              k = last;                              /* the newest stays */
              do :: !listed[k] && k > 0 -> k-- :: else -> break od;
              if :: yes && k != r -> listed[r] = 0 :: else fi
           :: else
           fi;
           r = 0; k = 0; yes = 0
       }
    :: d_step {                                                              /* the newest is damaged */
           k = last;
           do :: !listed[k] && k > 0 -> k-- :: else -> break od;
#ifdef ANYOLDER
           if
           :: k > 0 ->
#else
           if
           :: k > 0 && !restored[k] ->
#endif
              r = k - 1; make(last, r, c)
           :: else
           fi;
           r = 0; k = 0; c = 0
       }
    od
}
