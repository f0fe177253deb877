/*
 * merge.pml - a three-way merge while both sides are written (src/travel).
 *
 * There are two keys, both 0 at the fork.  Clients of the source write both in one
 * transaction.  Clients of the target change either, and may change it back.  The merge
 * reads the source at one revision.  It compares values with the target inside its
 * transaction, so a key that was changed back does not conflict.  The same transaction
 * moves the base.  A merge runs again after a lost response.
 *
 * Properties: a merge never overwrites a changed value, and nobody sees half of it.  No state
 * of the source is applied twice, which would undo what the target did in between.
 *
 * Wrong variants:
 *  -DNOGUARD  it compares with the target before the transaction
 *  -DTWOWAY   the merge does not compare the target with the base
 *  -DTORN     it reads the source's keys at different revisions
 *  -DSPLIT    it writes each key in a transaction of its own
 *  -DFIXEDBASE  the base stays at the fork
 *  -DLATEBASE   the base moves in a later transaction
 *  -DSTALEBASE  the transaction does not check that the base is still the planned one
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define OURS 9

byte source, target[2];
byte base;    /* the source's value at the last merge */
byte applied; /* the same, kept only to check the property */
bool written; /* by a client of the target, since the last merge */

active proctype Source() { source++; source++ }
active [2] proctype Target()
{
    atomic { target[_pid - 1] = OURS; written = true };
    atomic { target[_pid - 1] = 0; written = true }
}

#ifdef TWOWAY
#define CLEAN(k) true
#else
#define CLEAN(k) (target[k] == planned || target[k] == theirs[k])
#endif

#ifdef STALEBASE
#define CURRENT true
#else
#define CURRENT (planned == base)
#endif

active [2] proctype Merge()
{
    byte theirs[2], planned;

    atomic { theirs[0] = source; theirs[1] = source; planned = base };
#ifdef TORN
    theirs[1] = source;
#endif
    atomic {
        theirs[0] > planned && CURRENT && CLEAN(0) && CLEAN(1);
#ifdef NOGUARD
    }
    atomic {
#endif
        assert(target[0] != OURS && target[1] != OURS);
        assert(theirs[0] > applied);
        applied = theirs[0];
#if !defined(FIXEDBASE) && !defined(LATEBASE)
        base = theirs[0];
#endif
        target[0] = theirs[0];
        written = false;
#ifdef SPLIT
    }
    atomic {
        CLEAN(1) ->
#endif
        target[1] = theirs[1]
    }
#ifdef LATEBASE
    base = theirs[0]
#endif
}

active proctype Reader()
{
    assert(target[0] == target[1] || written)
}
