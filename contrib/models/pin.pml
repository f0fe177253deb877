/*
 * pin.pml - garbage collection, racing with new users of an object.
 *
 * The manifest's list reaches object X, which the leader may retire. The leader stores
 * object Y for a fold, and names it in a later manifest. It may publish other checkpoints
 * in between, so a round spares Y while its manifest has the fold's inputs. Two
 * rounds of removal run at any time and may stall indefinitely before each deletion,
 * which covers a deposed leader's round. A pinner (a branch or a restore) wants to keep
 * X.
 *
 * Checks that every listed or pinned object exists.
 *
 * The steps map to src/data/checkpoint. read_list, read_pins and delete are collect() in
 * collect.c. take_off is list_retire() in retire.c. put_y and name_y are folding_begin()
 * and publish(), and `inputs` is is_spared(). The pinner belongs to the branch code.
 *
 * Wrong variants, each of which spin must reject:
 *  -DEXIST     the pinner checks that the object exists, not that the list reaches it
 *  -DPINFIRST  a round reads the pins before the list
 *  -DREUSE     a new manifest names an existing object that the previous manifest
 *              did not reach
 *  -DNAMED     an unfinished object carries the newest checkpoint's index, not a higher one
 *  -DBETWEEN   another checkpoint is published during a fold, but rounds do not spare it
 *
 * -DWAITS is correct too: as when room is short, checkpoints wait for the fold instead.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NEWEST_MAX 3
#if defined(WAITS) || defined(NAMED)
#define MAY_PUBLISH (!y_made || y_listed)
#else
#define MAY_PUBLISH true
#endif
#if defined(WAITS) || defined(NAMED) || defined(BETWEEN)
#define SPARED false
#else
#define SPARED inputs
#endif

bit listed = 1, exists = 1;                      /* X */
bit y_made = 0, y_listed = 0, y_exists = 0;      /* Y */
bit has_inputs = 1;                              /* the newest checkpoint has Y's inputs */
byte y_index = 0, newest = 1;                    /* of checkpoints */
bit pin = 0, pinned = 0;

proctype Collector()
{
    bit seen, seen_y, found_y, inputs, p;
    byte n;

    do
    ::
#ifdef PINFIRST
        p = pin;
#endif
        atomic { seen = listed; seen_y = y_listed; n = newest; inputs = has_inputs }; /* read_list */
        found_y = y_exists;                                      /* the listing of the store */
#ifndef PINFIRST
        p = pin;                                                 /* read_pins */
#endif
        if
        :: !p && !seen -> exists = 0                             /* delete, however late */
        :: else
        fi;
        if
        :: !p && found_y && !seen_y && y_index <= n && !SPARED -> y_exists = 0
        :: else
        fi;
        atomic { seen = 0; seen_y = 0; found_y = 0; inputs = 0; p = 0; n = 0 } /* fewer states */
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
        y_made && has_inputs && newest < NEWEST_MAX -> y_listed = 1; has_inputs = 0; newest = newest + 1
       }
    :: atomic {                                                  /* another fold takes the inputs */
        has_inputs && newest < NEWEST_MAX -> has_inputs = 0; newest = newest + 1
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
