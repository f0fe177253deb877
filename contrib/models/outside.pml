/*
 * outside.pml - a branch in a store of its own (src/data/branch/outside.c and detach.c).
 *
 * fork.pml shows that the fork's line keeps the file, so this model begins when the line is
 * published.  The job's first checkpoint reaches a file of the parent.  Deletes arrive
 * arbitrarily late, and every process may stop after any step.
 *
 * With -DBEGIN, two callers begin the job's store, and a server starts there without their flags.
 * Each of their reads of the parent may miss its object.
 *
 * Otherwise the store has begun.  The parent collects garbage and lets the line expire, while a
 * user extends the expiry.  The job folds the file into one of its own, resets to its fork and
 * collects garbage, while two detaches run.  One of their reads may miss its object.
 *
 * Properties:
 *  - Once a caller has succeeded, or if `inherits` was there at a start, the store is not empty.
 *  - While the line lives, the file is in one of the stores if the job's store reaches it.
 *  - After a detach, it is then in the job's own.  If the line has gone, that still holds for the
 *    present, unless the job resets to its fork while a detach gives that up.
 *  - An extension that was reported keeps the line alive.
 *  - The job writes nothing in the parent.
 *
 * Wrong variants with BEGIN:
 *  -DLOCKFIRST  write_database() writes the lock before the manifest
 *  -DANYLOCK    unless_overtaken() accepts the lock of any database
 *  -DNOLIST     a start founds a database wherever there is no lock (check_is_empty())
 *  -DALIAS      read_fork() takes a missing registry for a branch that must stay in its parent
 * The others:
 *  -DUNPINNED   the parent's collector ignores the line
 *  -DNOSETTLE   the expiry removes a line whose end has changed (settle())
 *  -DREVIVE     an extension changes a line whose expiry is settled (set_end())
 *  -DBOTH       the job's deletes go where its reads go
 *  -DPRESENT    a detach copies only what the manifest reaches
 *  -DDROPFIRST  it drops the KEPT line before it copies, and is repeated
 *  -DFORGETS    it removes `inherits` before it copies
 *  -DMISSED     it gives up a missing file without asking whether the line lives
 *  -DNOREGISTRY it takes a missing registry for one without the KEPT line
 *  -DNOHOLD     a reset reads the KEPT line without a hold (travel_reset())
 *  -DNORECHECK  the job's collector deletes although a reset has followed its read of the manifest
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define NONE 0
#define FORKED 1
#define EMPTY 2

bit parent_written;                  /* ghost: by the job */

#ifdef BEGIN

bit inherits, registry;              /* the job's store */
byte manifest, lock, cluster;        /* NONE, or the database that each belongs to */
bit told, was_claimed;               /* ghosts: a caller has succeeded; before the start */

#define IS_USED (inherits || registry || manifest != NONE || lock != NONE || cluster != NONE)

#define create(object, value, otherwise) \
    atomic { if :: object == NONE || object == value -> object = value :: else -> goto otherwise fi }

proctype Begin()
{
    if                                                               /* read the fork */
    :: skip
    :: skip ->                                                       /* a wrong 404 */
#ifdef ALIAS
        parent_written = 1;
#endif
        goto end
    fi;
    if                                                               /* claim */
    :: !IS_USED -> inherits = 1
    :: else -> if :: !inherits -> goto end :: else fi
    fi;
    registry = 1;
#ifdef LOCKFIRST
    create(lock, FORKED, overtaken);
    create(manifest, FORKED, overtaken);
#else
    create(manifest, FORKED, overtaken);
    create(lock, FORKED, overtaken);
#endif
    create(cluster, FORKED, overtaken);
    goto done;
overtaken:
#ifdef ANYLOCK
    if :: lock == NONE -> goto end :: else fi;
#else
    if :: lock != FORKED -> goto end :: else fi;
#endif
done:
    told = 1;
end:
    skip
}

/* It may complete a store that has a lock, as the server that made the lock would. */
proctype Start()
{
    atomic {
        was_claimed = inherits;
        if
#ifdef NOLIST
        :: lock == NONE -> skip
#else
        :: !IS_USED -> skip
#endif
        :: lock != NONE -> goto complete
        :: else -> goto end
        fi
    }
    create(lock, EMPTY, end);
complete:
    if
    :: manifest == NONE -> create(manifest, EMPTY, end)
    :: manifest == FORKED && lock == FORKED
    :: else -> goto end
    fi;
    create(cluster, lock, end);
end:
    skip
}

active proctype Watch()
{
    atomic {
        parent_written || (told && (manifest != FORKED || lock != FORKED)) ||
        (was_claimed && manifest == EMPTY) -> assert(0)
    }
}

init { atomic { run Begin(); run Begin(); run Start() } }

#else

#define DUE 1                        /* states of the line, besides NONE */
#define EXTENDED 2
#define SETTLED 3

byte line = DUE;
bit theirs = 1;                      /* the file, in the parent's store */
bit promised;                        /* ghost: an extension was reported */

bit inherits = 1, kept = 1, hold;    /* the job's store; the last two are in its registry */
bit own;                             /* the copy of the file there */
bit present = 1, generation;         /* its manifest reaches the file; a reset has changed it */
bit may_miss = 1;
bit gave_up;                         /* ghost: a detach has reported lost history */

#define READABLE (own || (inherits && theirs))

proctype Expire()
{
    line == DUE;                                                     /* read the registry */
#ifdef NOSETTLE
    line = SETTLED;
#else
    atomic { line == DUE -> line = SETTLED };
#endif
    line = NONE                                                      /* the rest: fork.pml */
}

proctype Extend()
{
#ifdef REVIVE
    atomic { line != NONE -> line = EXTENDED; promised = 1 }
#else
    atomic { line == DUE -> line = EXTENDED; promised = 1 }
#endif
}

/* The parent's own checkpoints no longer reach the file. */
proctype Collect_parent()
{
#ifndef UNPINNED
    line == NONE;
#endif
    theirs = 0
}

/* Only a reset can make the manifest reach the file again. */
proctype Serve()
{
    if :: present = 0 :: skip fi;                                    /* fold */
#ifndef NOHOLD
    hold = 1;
#endif
    if
    :: kept -> atomic { present = 1; generation = 1 }
    :: else
    fi;
    hold = 0;
    present = 0
}

/* This is t4 gc.  The server's own collector is the same, but pauses for a reset. */
proctype Collect()
{
    bit needed, seen;

    atomic { needed = present; seen = generation };                  /* read the manifest */
    !needed && !kept && !hold;                                       /* ... and the registry */
#ifndef NORECHECK
    seen == generation;                                              /* ... the manifest again */
#endif
#ifdef BOTH
    parent_written = !own && inherits && theirs;
#endif
    own = 0                                                          /* ... delete */
}

proctype Detach()
{
    bit reached, drops, have;

    atomic { inherits -> reached = present };                        /* read the manifest */
    atomic {                                                         /* ... and the registry */
        if
        :: drops = kept
#ifdef NOREGISTRY
        :: may_miss -> may_miss = 0
#endif
        fi
    }
#ifdef DROPFIRST
    kept = 0;
#endif
#ifdef FORGETS
    inherits = 0;
#endif
    atomic {                                                         /* list, or else read */
        if
#ifdef PRESENT
        :: !reached -> goto copied
#else
        :: !reached && !drops -> goto copied
#endif
        :: own -> goto copied
        :: READABLE -> have = 1
        :: may_miss -> may_miss = 0
        :: !READABLE
        fi
    }
    if
    :: have -> own = 1
#ifdef MISSED
    :: !have && !reached -> gave_up = 1
#else
    :: !have && !reached && line == NONE -> gave_up = 1
#endif
    fi;
copied:
    atomic { kept = kept && !drops; reached = 0; drops = 0; have = 0 };
    inherits = 0
}

active proctype Watch()
{
    atomic {
        parent_written || (promised && line == NONE) ||
        (line != NONE && (kept || present) && !READABLE) ||
        (!inherits && present && !own && !(gave_up && generation)) -> assert(0)
    }
}

init {
    atomic {
        run Expire(); run Extend(); run Collect_parent();
        run Serve(); run Collect(); run Detach(); run Detach()
    }
}

#endif
