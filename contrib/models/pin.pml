/*
 * pin.pml - garbage collection, racing with new users of an object.
 *
 * The manifest's list reaches object X, which the leader may retire. The leader stores
 * object Y for an unfinished checkpoint (a fold), and names it in a later manifest. Two
 * rounds of removal run at any time and may stall indefinitely before each deletion,
 * which covers a deposed leader's round. A pinner (a branch or a restore) wants to keep
 * X.
 *
 * Checks that every listed or pinned object exists.
 *
 * The steps map to src/data/checkpoint. read_list, read_pins and delete are collect() in
 * collect.c. take_off is list_retire() in retire.c. put_y and name_y are publish_fold()
 * and publish() in publish.c. The pinner belongs to the branch code.
 *
 * Wrong variants, each of which spin must reject:
 *  -DEXIST     the pinner checks that the object exists, not that the list reaches it
 *  -DPINFIRST  a round reads the pins before the list
 *  -DREUSE     a new manifest names an existing object that the previous manifest
 *              did not reach
 *  -DNAMED     an unfinished object carries the newest checkpoint's index, not a higher one
 *  -DBETWEEN   another checkpoint is published while a fold is being written
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NEWEST_MAX 3
#ifdef BETWEEN
#define MAY_PUBLISH true
#else
#define MAY_PUBLISH (!y_made || y_listed)
#endif

bit listed = 1, exists = 1;                      /* X */
bit y_made = 0, y_listed = 0, y_exists = 0;      /* Y */
byte y_index = 0, newest = 1;                    /* of checkpoints */
bit pin = 0, pinned = 0;

proctype Collector()
{
    bit seen, seen_y, found_y, p;
    byte n;

    do
    ::
#ifdef PINFIRST
        p = pin;
#endif
        atomic { seen = listed; seen_y = y_listed; n = newest }; /* read_list: one object */
        found_y = y_exists;                                      /* the listing of the store */
#ifndef PINFIRST
        p = pin;                                                 /* read_pins */
#endif
        if
        :: !p && !seen -> exists = 0                             /* delete, however late */
        :: else
        fi;
        if
        :: !p && found_y && !seen_y && y_index <= n -> y_exists = 0
        :: else
        fi
    :: break
    od
}

proctype Leader()
{
    do
    :: atomic { listed -> listed = 0 }                           /* take_off */
    :: atomic {                                                  /* put_y */
        !y_made -> y_made = 1; y_exists = 1;
#ifdef NAMED
        y_index = newest
#else
        y_index = newest + 1
#endif
       }
    :: atomic {                                                  /* name_y */
        y_made && !y_listed && newest < NEWEST_MAX -> y_listed = 1; newest = newest + 1
       }
    :: atomic {                                                  /* another checkpoint */
        newest < NEWEST_MAX && MAY_PUBLISH -> newest = newest + 1
       }
#ifdef REUSE
    :: atomic { !listed && exists -> listed = 1 }
#endif
    :: break
    od
}

proctype Pinner()
{
    bit r;

    do
    :: pin = 1;
#ifdef EXIST
       r = exists;
#else
       r = listed;
#endif
       if
       :: r -> pinned = 1; break
       :: else -> pin = 0; break
       fi
    :: break
    od
}

active proctype Watch()
{
    atomic {
        (pinned && !exists) || (listed && !exists) || (y_listed && !y_exists) -> assert(0)
    }
}

init {
    atomic { run Collector(); run Collector(); run Leader(); run Pinner() }
}
