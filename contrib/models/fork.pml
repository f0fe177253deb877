/*
 * fork.pml - fork, unfork and the parent's garbage collection (src/data/branch).
 *
 * The parent's checkpoint K reaches `file`, and the log follows it.  The leader may retire K
 * at any time, and deletes arrive arbitrarily late.  Two forks want the same name.  Two
 * removers unfork the branch, or drop a hold that they consider abandoned.  Any of them may
 * stop after any step.
 *
 * Property: a branch that was reported has its parent's file and its own objects until a
 * user removes it.  The log exists while a fork reads it.  No server leads an unregistered
 * branch.
 *
 * -DSERVE has one fork and one remover.  It adds a server, and requests of the fork that the
 * store repeats after the branch was removed.
 *
 * Wrong variants:
 *  -DPINLATE    the fork reads the manifest just before it registers
 *  -DSTALELIST  it registers first, but uses a manifest that it read earlier
 *  -DFILETHERE  it checks that the file exists, instead of reading the manifest
 *  -DPINFIRST   the collector reads the registry before the manifest
 *  -DPARTIAL    it treats an unreadable registry as empty
 *  -DBLIND      a line is removed without a condition
 *  -DSAMEHOME   the folder is named after the branch, not after an id that is used once
 *  -DTOLDEARLY  the fork reports success although its hold is gone
 *  -DLOGFREE    a hold does not protect the log
 *  -DSWEEPFIRST the sweep reads the registry before it lists the folders
 *  -DNOCLOSE    unfork does not mark the lock (with SERVE)
 *  -DNOLOOK     a server does not check the registry after it takes the lock (with SERVE)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NONE 0
#define MAKING 1
#define READY 2
#define REMOVING 3

bit listed = 1, file = 1, log = 1;   /* K on the parent's list; its file; the log after it */
bit file_goes, log_goes;             /* a round has decided to delete them */
byte version, home, state;           /* the registry, with one line */
bit seeded[3], born[3], closed[3];   /* at the branch: lock and manifest; `cluster`; lock is marked */
bit told[3], unwanted[3];            /* ghosts: the fork has reported it; a user removes it */
bit held[3], led[3];                 /* ghosts: a server has its lock; and serves */

#ifdef SAMEHOME
#define HOME 1
#else
#define HOME me
#endif

inline swap_out(h, from) {           /* removes the line of h, if it is in this state */
#ifdef BLIND
    home = NONE; state = NONE; version++
#else
    if
    :: home == h && state == from -> home = NONE; state = NONE; version++
    :: else
    fi
#endif
}

proctype Fork(byte me)
{
    byte v;
    bit seen;

    atomic { home == NONE -> v = version; seen = listed }            /* read both */
#ifdef PINLATE
    seen = listed;
#endif
    if :: !seen -> goto end :: else fi;
    atomic {                                                         /* hold */
        if
        :: version == v -> home = HOME; state = MAKING; version++; v = 0
        :: else -> goto end
        fi
    }
#if !defined(PINLATE) && !defined(STALELIST)
#ifdef FILETHERE
    seen = file;
#else
    seen = listed;                                                   /* read the manifest */
#endif
#endif
    if
    :: !seen -> atomic { swap_out(HOME, MAKING) }; goto end
    :: else
    fi;
    assert(log || home != HOME || state != MAKING);                  /* read the log ... */
    if :: !log -> goto end :: else fi;
    atomic { seeded[HOME] = 1; born[HOME] = 1 };                     /* ... write the branch */
    atomic {                                                         /* publish */
#ifdef TOLDEARLY
        if
        :: home == HOME && state == MAKING -> state = READY; version++
        :: else
        fi
#else
        if
        :: home == HOME && state == MAKING -> state = READY; version++
        :: else -> goto end
        fi
#endif
    }
    told[HOME] = 1;
end:
    skip
}

/* The store carries out the fork's requests a second time. */
proctype Late()
{
    atomic { seeded[1] -> skip };
    atomic { !seeded[1] -> seeded[1] = 1; closed[1] = 0 };
    born[1] = 1
}

/* A user, or the parent's leader. */
proctype Remove()
{
    byte h, s;

    atomic { home != NONE -> h = home; s = state };
    if
    :: atomic { s == MAKING -> swap_out(h, MAKING); goto end }       /* the hold lapses */
    :: else
    fi;
    atomic {                                                         /* mark its lock */
        unwanted[h] = 1;
#ifndef NOCLOSE
        if :: seeded[h] -> closed[h] = 1; held[h] = 0; led[h] = 0 :: else fi
#endif
    }
    atomic { if :: home == h -> state = REMOVING; version++ :: else fi };
    atomic { swap_out(h, REMOVING) };                                /* children: family.pml */
    atomic { seeded[h] = 0; closed[h] = 0 };                         /* delete its objects */
    born[h] = 0;
end:
    skip
}

/* Deletes unregistered folders. */
proctype Sweep()
{
    byte h, e;

#ifdef SWEEPFIRST
    e = home;
#endif
    if                                                               /* list */
    :: atomic { seeded[1] -> h = 1 }
    :: atomic { seeded[2] -> h = 2 }
    fi;
#ifndef SWEEPFIRST
    e = home;                                                        /* ... read the registry */
#endif
    if
    :: e != h -> atomic { seeded[h] = 0; closed[h] = 0 }             /* ... delete */
    :: else
    fi
}

proctype Serve()
{
    byte h;

    atomic { state == READY -> h = home };                           /* by its name */
    atomic {                                                         /* take its lock */
        if
        :: seeded[h] && born[h] && !closed[h] -> held[h] = 1
        :: else -> goto end
        fi
    }
    atomic {                                                         /* check the registry */
        if
#ifdef NOLOOK
        :: true -> led[h] = held[h]
#else
        :: home == h && state == READY -> led[h] = held[h]
        :: else
#endif
        fi
    }
end:
    skip
}

proctype Collect()
{
    bit l, holds, holds_log;

    do
    ::
#ifdef PINFIRST
        atomic { holds = home != NONE; holds_log = state == MAKING };
        l = listed;
#else
        l = listed;
        atomic { holds = home != NONE; holds_log = state == MAKING };
#endif
        atomic {                                                     /* decided */
#ifdef PARTIAL
            if :: holds = 0; holds_log = 0 :: skip fi;
#endif
#ifdef LOGFREE
            holds_log = 0;
#endif
            if :: !l && !holds -> file_goes = 1 :: else fi;
            if :: !l && !holds_log -> log_goes = 1 :: else fi;
            l = 0; holds = 0; holds_log = 0
        }
    od
}

proctype Delete() { atomic { file_goes -> file = 0 } }               /* however late */
proctype Delete_log() { atomic { log_goes -> log = 0 } }

proctype Retire() { if :: listed = 0 :: skip fi }

#define BROKEN(h) ((told[h] && !unwanted[h] && (!file || !seeded[h])) || \
                   (led[h] && (!file || home != h)))

active proctype Watch()
{
    atomic { BROKEN(1) || BROKEN(2) -> assert(0) }
}

init {
    atomic {
        run Collect(); run Delete(); run Delete_log(); run Retire();
        run Fork(1); run Remove(); run Sweep();
#ifdef SERVE
        run Serve(); run Late()
#else
        run Fork(2); run Remove()
#endif
    }
}
