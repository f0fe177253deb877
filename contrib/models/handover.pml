/*
 * handover.pml - a successor leads before it has fenced the chain (leader.c: on_yield).
 *
 * Both servers are members.  The old leader may give up on the handover at any time, write
 * more, and commit through the chain.  Its uploads and a restore's manifest may arrive late.
 * All its entries have one term, so a log is only a length.
 *
 * Property: the store never has anything that the successor lacked when it began to lead.
 *
 * Wrong variants:
 *  -DINVITED  the invitation is enough, without the old leader's promise
 *  -DANYLOG   the successor does not compare the logs
 *  -DRESTORE  the old leader yields while a restore is undecided
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define ENTRIES 3

byte old_log, new_log, sent, chain;
bit paused, invited, won, promised, yields, leads, fenced;
bit restoring, restored, knows_restore;

active proctype Old()
{
end:
    do
    :: atomic { !promised && !paused && old_log < ENTRIES -> old_log++ }
    :: atomic { !won && new_log < old_log -> new_log++ }
    :: sent = old_log
    :: atomic { !promised && !paused -> restoring = 1 }
    :: paused = 1 - paused
    :: atomic { paused && (new_log == old_log || chain == old_log) -> invited = 1 }
    :: atomic { won && !promised ->
           promised = 1;
#ifdef RESTORE
           yields = paused
#else
           yields = paused && !restoring
#endif
       }
    od
}

active proctype Store()
{
end:
    do
    :: atomic { !fenced -> chain = sent }
    :: atomic { !fenced -> restored = restoring }
    :: assert(!leads || (chain <= new_log && restored == knows_restore))
    od
}

active proctype Successor()
{
end:
    invited -> won = 1;
    if
#if defined(INVITED)
    :: skip
#elif defined(ANYLOG)
    :: yields
#else
    :: yields && new_log == old_log
#endif
    :: fenced = 1;
       new_log = (chain > new_log -> chain : new_log);
       knows_restore = restored
    fi;
    leads = 1;
    fenced = 1
}
