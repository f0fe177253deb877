/*
 * era.pml - a recovery begins an era in a database's own prefix (src/log/leadership/era.h).
 *
 * The prefix may have been set back, its last leader may still upload, and two recoveries may run
 * at once or stop at any point.  Each fences the old chain.  It then either appends its jump there,
 * or writes a new chain in a higher epoch and swaps the manifest.  It releases the lock last.  Servers
 * start at any time, one of them on the old leader's disk, which may have a write that no store has.
 *
 * Properties: a write is acknowledged only in the chain that the manifest names.  No revision is
 * used twice.  No server leads without the jump, or brings back a write that was given up.
 *
 * Wrong variants:
 *  -DNOFENCE    the old chain gets no fence
 *  -DNOLOOK     the recovery does not check that nobody has led since its fence
 *  -DBLIND      it overwrites the manifest, whatever its version
 *  -DLOCKFIRST  it swaps the lock before the manifest
 *  -DOWNJUMP    it jumps only above its own copy
 *  -DNOJUMPYET  it releases the lock of the old chain before it has appended the jump
 *  -DNOASIDE    the old disk uploads its last write, although it lacks the era
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define SKIP 10 /* terms */
#define JUMP 4  /* revisions; a leader writes fewer */
#define OLD 0   /* the epoch of the old chain; 1 and 2 are those of the recoveries */

byte lock_term = 2, lock_version, manifest_term = 2, manifest_version, epoch = OLD;
bit released;
byte fence[3], top[3]; /* of each chain: its highest term, and its highest revision */
bit used[32], begun, has_era[3];
byte unsent; /* the revision that only the old disk has; 0: none */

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
    if
    :: write(2, OLD) /* a late upload */
    :: atomic { !begun -> unsent = revision + 1; used[unsent] = 1 }
    fi
}

inline swap_manifest() {
    atomic {
#ifndef BLIND
        manifest_version == seen_manifest;
#endif
        manifest_version++; manifest_term = term; epoch = chain;
        top[chain] = above + JUMP; has_era[chain] = 1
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
    if
    :: lock_term == term && !released -> /* we hold the lock, and continue the chain */
#ifdef NOJUMPYET
       swap_lock();
#endif
       atomic { fence[chain] <= term -> top[chain] = above + JUMP; has_era[chain] = 1 };
       swap_lock();
       goto done
    :: true
    fi;
    term = term + SKIP;
    chain = me;
#ifdef LOCKFIRST
    swap_lock(); swap_manifest();
#else
    swap_manifest(); swap_lock();
#endif
done: skip
}

proctype Server(bit has_old_disk)
{
    byte term, chain, revision;

    atomic { released && lock_term >= manifest_term ->
             lock_term++; lock_version++; released = 0; term = lock_term };
    atomic { manifest_term <= term -> manifest_term = term; manifest_version++; chain = epoch };
    atomic { fence[chain] <= term -> fence[chain] = term };
    assert(has_era[chain]);
#ifdef NOASIDE
    if
    :: atomic { has_old_disk && unsent != 0 && fence[chain] <= term -> top[chain] = unsent }
    :: else
    fi;
#endif
    assert(top[chain] > unsent); /* the chain still ends in what was chosen */
    write(term, chain)
}

init
{
    atomic { run OldLeader(); run Recovery(1); run Recovery(2); run Server(0); run Server(1) }
}
