/*
 * era.pml - a recovery replaces a database in its own prefix (src/recover/reseed/seed.c).
 *
 * The prefix may have been set back, its last leader may still upload, and two recoveries may run
 * at once or stop at any point.  Each fences the old chain, writes a new one in a higher epoch,
 * swaps the manifest, and then the lock.  Servers start at any time.
 *
 * Properties: a write is acknowledged only in the chain that the manifest names.  No revision is
 * used twice.  No server leads the old chain again.
 *
 * Wrong variants:
 *  -DNOFENCE    the old chain gets no fence
 *  -DNOLOOK     the recovery does not check that nobody has led since its fence
 *  -DBLIND      it overwrites the manifest, whatever its version
 *  -DLOCKFIRST  it swaps the lock before the manifest
 *  -DSAMEEPOCH  the new chain continues in the old one's slots
 *  -DOWNJUMP    it jumps only above its own copy
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define SKIP 10 /* terms */
#define JUMP 4  /* revisions; a leader writes fewer */
#define OLD 0   /* the epoch of the old chain; 1 and 2 are those of the recoveries */

byte lock_term = 2, lock_version, manifest_term = 2, manifest_version, epoch = OLD;
bit released;
byte fence[3], top[3]; /* of each chain: its highest term, and its highest revision */
bit used[32], begun;

inline write(term, chain) {
    atomic {
        fence[chain] <= term ->
        assert(chain == epoch);
        revision = (revision > top[chain] -> revision : top[chain]) + 1;
        top[chain] = revision;
        assert(!used[revision]);
        used[revision] = 1
    }
}

proctype OldLeader()
{
    byte revision;

    write(2, OLD);
    if
    :: atomic { !begun -> lock_term = 1; manifest_term = 1; top[OLD] = 0 } /* set back */
    :: write(2, OLD)
    fi;
    write(2, OLD) /* a late upload */
}

inline swap_manifest() {
    atomic {
#ifndef BLIND
        manifest_version == seen_manifest;
#endif
        manifest_version++; manifest_term = term; epoch = chain;
        top[chain] = above + JUMP
    }
}

inline swap_lock() {
    atomic { lock_version == seen_lock -> lock_version++; lock_term = term; released = 1 }
}

proctype Recovery(byte me)
{
    byte term, seen_lock, seen_manifest, above, chain;

    atomic { begun = 1; term = (lock_term > manifest_term -> lock_term : manifest_term) };
    term = (term < 2 -> 2 : term); /* the disks know the last leader's */
#ifndef NOFENCE
    if
    :: atomic { lock_term >= manifest_term ->
                term = (lock_term > term -> lock_term : term) + 1;
                lock_term = term; lock_version++; released = 0 };
       atomic { manifest_term <= term -> manifest_term = term; manifest_version++; chain = epoch };
       atomic { fence[chain] <= term -> fence[chain] = term }
    :: lock_term < manifest_term /* nobody can lead */
    fi;
#endif
#ifndef OWNJUMP
    above = top[epoch];
#endif
    atomic { seen_lock = lock_version;
#ifndef NOLOOK
             lock_term <= term;
#endif
    };
    atomic { seen_manifest = manifest_version;
#ifndef NOLOOK
             manifest_term <= term;
#endif
    };
    term = term + SKIP;
#ifdef SAMEEPOCH
    chain = epoch;
#else
    chain = me;
#endif
#ifdef LOCKFIRST
    swap_lock(); swap_manifest()
#else
    swap_manifest(); swap_lock()
#endif
}

proctype Server()
{
    byte term, chain, revision;

    atomic { released && lock_term >= manifest_term ->
             lock_term++; lock_version++; released = 0; term = lock_term };
    atomic { manifest_term <= term -> manifest_term = term; manifest_version++; chain = epoch };
    atomic { fence[chain] <= term -> fence[chain] = term };
    assert(chain != OLD);
    write(term, chain)
}

init
{
    atomic { run OldLeader(); run Recovery(1); run Recovery(2); run Server(); run Server() }
}
