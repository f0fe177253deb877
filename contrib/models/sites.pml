/*
 * sites.pml - a primary A and its standby B (src/sites/switchover, src/recover/promotion, src/data/copier).
 *
 * Each step is one request, and any process may stall for ever or for a while.  A switchover
 * races with its abort.  With -DFORCE, B may also be promoted at any moment, and so may A once it
 * has become the standby.  Revisions count in units of 2^36.
 *
 * Properties: see Watch, and the assertions.
 *
 * Wrong variants:
 *  -DMANIFESTFIRST  the copier swaps the manifest before it has copied the files
 *  -DOPENFIRST      B opens before A's site has decided
 *  -DNOMARK         a released lock gets no mark
 *  -DNOWAIT         the switchover compares the stores only before the mark
 *  -DNOREWRITE      an abort leaves an unmarked lock alone, so a late mark still fits
 *  -DCHECKFIRST     the switchover checks the site before it reads the lock
 * With -DFORCE:
 *  -DARCHIVE        the copier writes an archive of slots that B lacks
 *  -DSMALLJUMP      the promotion jumps by 2^36
 *  -DNOFENCE        the promotion does not swap the manifest
 *  -DCOPYBLIND      the copier checks the site before it reads B's manifest
 *  -DMARKONLY       the old site's lock is marked, but its chain gets no fence
 *  -DSAMEJUMP       a promotion during a switchover jumps as far as any other
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define A 0
#define B 1
#define WRITES 2
#define RECOVER 65 /* the jump of t4 recover */
#ifdef SMALLJUMP
#define JUMP 2
#else
#define JUMP 256
#endif

mtype = { PRIMARY, STANDBY, TAKING, YIELDING, OPENING, FENCED, HELD, RELEASED, MARKED };

mtype site[2], lock[2];
byte lock_version;     /* of A's */
byte acked;            /* writes that A has acknowledged */
byte chain[2];         /* how many of them each chain has */
bit fence[2];          /* it ends with a promotion's fence */
byte files[2], manifest[2], manifest_version; /* checkpoints by their last write; B's version */
byte archive;          /* the last write in an archive of B */
short base[2], top[2]; /* the revisions that each site may have used since they parted */
bit forced, b_leads, is_fenced;

proctype LeaderA()
{
    bit leads = 1;

    do
    :: atomic { leads && acked < WRITES -> acked++ }
    :: atomic { chain[A] < acked && !fence[A] -> assert(!is_fenced); chain[A]++ }
    :: atomic { leads && !fence[A] && manifest[A] < chain[A] -> files[A] = chain[A]; manifest[A] = chain[A] }
    :: atomic { lock[A] == HELD && chain[A] == acked -> lock[A] = RELEASED; lock_version++; leads = 0 }
    :: atomic { lock[A] == RELEASED && lock_version < 3 -> lock[A] = HELD; lock_version++; leads = 1 }
#ifdef FORCE
    :: atomic { leads && top[A] == 0 -> top[A] = RECOVER }
#endif
    od
}

#define FOLLOWS (site[B] == STANDBY || site[B] == TAKING)

proctype Copier()
{
    byte wanted, version;

    do
    :: atomic { chain[B] < chain[A] && !fence[B] -> chain[B]++ }
#ifdef ARCHIVE
    :: atomic { archive < manifest[A] -> archive = manifest[A] }
#else
    :: atomic { archive < manifest[A] && manifest[A] <= chain[B] -> archive = manifest[A] }
#endif
    :: atomic { manifest[B] < manifest[A] && manifest[A] <= chain[B] -> wanted = manifest[A] };
#ifndef MANIFESTFIRST
       files[B] = wanted;
#endif
#ifdef COPYBLIND
       FOLLOWS;
       version = manifest_version;
#else
       version = manifest_version;
       FOLLOWS;
#endif
       atomic {
           version == manifest_version -> assert(!b_leads);
           manifest[B] = wanted; manifest_version++; wanted = 0; version = 0
       }
    od
}

#define EQUAL (chain[B] == chain[A] && manifest[B] == manifest[A])

proctype Switchover()
{
    byte version;

    atomic { site[B] == STANDBY && EQUAL -> site[B] = TAKING };
    atomic { site[A] == PRIMARY -> site[A] = YIELDING };
#ifdef CHECKFIRST
    site[A] == YIELDING;
#endif
    atomic { lock[A] == RELEASED -> version = lock_version };
#ifndef CHECKFIRST
    site[A] == YIELDING;
#endif
#ifndef NOMARK
    atomic { version == lock_version -> lock[A] = MARKED; lock_version++; version = 0 };
#endif
#ifndef NOWAIT
    EQUAL;
#endif
#ifdef OPENFIRST
    lock[B] = RELEASED;
#endif
    atomic { site[A] == YIELDING -> site[A] = STANDBY } /* this decides */
}

/* The command or any server of B. */
proctype Open()
{
    site[A] == STANDBY;
    atomic { site[B] == TAKING -> site[B] = OPENING };
    lock[B] = RELEASED;
    site[B] = PRIMARY
}

/* The command or any server of A. */
proctype Abort()
{
    atomic { site[A] == YIELDING -> site[A] = OPENING };
    atomic {
        if
        :: lock[A] == MARKED -> lock[A] = RELEASED; lock_version++
#ifndef NOREWRITE
        :: lock[A] == RELEASED -> lock_version++
#endif
        :: else
        fi
    };
    atomic { site[A] == OPENING -> site[A] = PRIMARY };
    atomic { site[B] == TAKING -> site[B] = STANDBY }
}

proctype LeaderB()
{
    atomic { lock[B] == RELEASED -> lock[B] = HELD; b_leads = 1; assert(forced || chain[B] == acked) }
}

proctype PromoteB()
{
    atomic {
        FOLLOWS -> base[B] = JUMP;
#ifndef SAMEJUMP
        base[B] = (site[B] == TAKING -> JUMP / 2 : JUMP);
#endif
        top[B] = base[B] + RECOVER; site[B] = OPENING; forced = 1
    };
#ifndef NOFENCE
    manifest_version++;
#endif
    fence[B] = 1;
    atomic { lock[B] = RELEASED; site[B] = PRIMARY };
    atomic { site[A] != STANDBY && base[A] == 0 -> site[A] = FENCED };
    atomic { lock[A] = FENCED; lock_version++ };
#ifndef MARKONLY
    fence[A] = 1;
#endif
    is_fenced = 1
}

/* It continues after all that it has used before, and B has a copy of that. */
proctype PromoteA()
{
    atomic { site[A] == STANDBY -> base[A] = JUMP; top[A] = JUMP + RECOVER }
}

#define IS_OPEN(s) (lock[s] == HELD || lock[s] == RELEASED)

proctype Watch()
{
    if
    :: manifest[B] > files[B]                              /* B names what it lacks */
    :: !forced && IS_OPEN(A) && IS_OPEN(B)                 /* two primaries */
    :: site[A] == PRIMARY && lock[A] == MARKED             /* an abort left a mark */
    :: fence[B] && archive > chain[B]                      /* an archive contradicts B's chain */
    :: forced && base[B] <= top[A] && base[A] <= top[B]    /* a revision with two states */
    :: forced && site[A] == STANDBY && chain[B] < acked    /* A follows, but has more */
    fi;
    assert(0)
}

init {
    atomic {
        site[A] = PRIMARY; lock[A] = HELD; site[B] = STANDBY; lock[B] = MARKED;
        run LeaderA(); run Copier(); run Switchover(); run Open(); run Abort(); run LeaderB(); run Watch();
#ifdef FORCE
        run PromoteB(); run PromoteA()
#endif
    }
}
