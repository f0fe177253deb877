/*
 * majority.inc - elections, commits and lists of voters, shared by voters.pml and switches.pml.
 *
 * Every entry that is ever written gets the next bit, so a log is a set of bits and a prefix is a subset.
 * Every entry has a list of voters, which is the previous entry's unless it changes it. All that refers
 * to a server is stored in that server's record. Sorting the records after each step therefore merges
 * all states that differ only in the servers' names.
 *
 * The search starts with a leader of term 1, whose first entry is committed and on every disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef N
#define N 3        /* servers; at most 5 */
#endif
#ifndef VOTERS
#define VOTERS N   /* in the first list */
#endif
#ifndef TERMS
#define TERMS 3
#endif
#ifndef ENTRIES
#define ENTRIES 3  /* written after the first, by all leaders together; at most 5 */
#endif
#ifndef CHANGES
#define CHANGES 0
#endif
#ifndef RESTARTS
#define RESTARTS 0
#endif
#ifndef BAD
#define BAD 0      /* how many of the restarts may set a disk back */
#endif

#ifndef ON_WRITE
#define ON_WRITE skip
#endif

/* phases */
#define FREE 0
#define ASKS 1
#define WAITED 2   /* asks after --member-wait */
#define LEADS 3

#define RESTARTED 128  /* in `answer` while WAITED: the running process is not the one that granted the pre-vote */

typedef Server {
  byte role;                    /* 1 + the index of its campaign, or 0 */
  byte promised, log;
  byte known;                   /* the changes of the list that it knows to be committed */
  byte listed, named;           /* the entries whose list has its directory; its running process */
  byte renamed, trusted;        /* the entries that set its `since` to their index; to 0 */
  byte answer[2], is_named[2];  /* per campaign: 1 for a vote, or what it has synced; whether the listed process said so */
#ifdef PLEDGES
  byte pledge, has_pledged[2];  /* the log that it votes as; per campaign: `answer` is only a pledge */
#endif
  byte lost;                    /* lost_entries */
  byte twin;                    /* 1: its directory was copied; 2: it runs on the copy */
  byte snapshot, unseen;        /* in transfer; the entries whose list it missed (SNAPLIST) */
  byte member                   /* under the rule `members`. 1: this process; 2: an earlier one */
};
typedef Campaign { byte phase, term, list, commit };  /* a candidate or leader; list: the entry that it counts by */
Server s[N];
Campaign cam[2];
byte entries, term_of[8], lists, jumps;               /* lists, jumps: the entries of that kind */
byte top_term = 1, far_terms, changes, restarts, bad;
byte committed = 1, won = 2;                          /* ghosts; won: the terms that had a leader */
bit is_split;                                         /* a permitted loss has happened, which ends the search */
hidden byte top[256], owner, i, j, e, fresh, part, size, present, intact, counted, twins, ok;

#define BIT(x) (1 << (x))
#define EACH(x) for (x : 0 .. N - 1)
#define WHEN(condition, action) if :: (condition) -> action :: else fi
#define HAS(a, b) (((b) & ~(a)) == 0)
#define END(l) BIT(top[l])
#define TERM(l) term_of[top[l]]
#define COVERS(a, b) (TERM(a) > TERM(b) || (TERM(a) == TERM(b) && (a) >= (b)))
#define OWNER (s[N - 1].role == c + 1 -> N - 1 : N - 2)  /* the sort puts those with a role last */
#define ME s[owner]
#define MY cam[c]
#define LISTS(o) (s[o].listed & MY.list)
#define NAMES(o) (s[o].named & MY.list)
#define HAS_ROOM (entries < ENTRIES)
/* A new campaign replaces the server's own, or takes a free place, or ends either of the other two. */
#define MAY_USE(o) (s[o].role -> s[o].role == c + 1 : cam[1].phase != FREE || c == (cam[0].phase != FREE))
#define IS_ASKING(x) (cam[x].phase == ASKS || cam[x].phase == WAITED)
#define HAS_OWN_COMMIT (TERM(MY.commit) == MY.term)
#define IS_SETTLED(l) HAS(MY.commit, (l) & lists)
#define REACHES(o) (o == owner || !(s[o].twin && ME.twin))

/* With BRIEF nothing else happens during an election, and a leader commits as soon as it can. */
#ifdef BRIEF
#define MAY_STEP (!is_split && !IS_ASKING(0) && !IS_ASKING(1))
#else
#define MAY_STEP (!is_split)
#endif
#define STEP(guard, action) d_step { MAY_STEP && (guard) -> owner = OWNER; action; tidy() }
#define ELECTION_STEP(guard, action) d_step { !is_split && IS_ASKING(c) && (guard) -> owner = OWNER; action; tidy() }

/* Whether `since` is above the commit index. */
#if defined(EARLY)
#define IS_PENDING(o) 0
#elif defined(AGAIN)
#define IS_PENDING(o) (!(s[o].named & MY.commit))
#else
#define IS_PENDING(o) ((s[o].renamed & ME.log & ~MY.commit) > (s[o].trusted & ME.log))
#endif
#ifdef PAIR
#define ALL_MIN 2
#else
#define ALL_MIN 3
#endif
#define QUORUM (2 * counted > size || (present == size && size >= ALL_MIN && 2 * intact > size))
#ifdef DAMAGED
#define MOST_DIRECTORIES (2 * present > size)
#else
#define MOST_DIRECTORIES (2 * intact > size || present == size)
#endif
#if defined(LISTED)
#define MAY_VOTE(o) (s[o].listed & END(s[o].log))
#elif defined(NEWCOMER)
#define MAY_VOTE(o) 1
#else
#define MAY_VOTE(o) (!(s[o].answer[c] & RESTARTED))
#endif
#ifdef VISIBLE
#define MAY_LOSE(l) 0
#else
#define MAY_LOSE(l) (bad > 0 && ((l) & jumps))
#endif
#ifdef PLEDGES
#define PLEDGED(action) action
#else
#define PLEDGED(action) skip
#endif
#if defined(PLEDGES) && !defined(BROKEN)
#define HONOURS(o, l) COVERS(l, s[o].pledge)
#else
#define HONOURS(o, l) 1
#endif
#if defined(PLEDGES) && !defined(OWNVOTE)
#define MAY_CAMPAIGN(o) COVERS(s[o].log, s[o].pledge)
#else
#define MAY_CAMPAIGN(o) 1
#endif
#define GRANTS(o) (s[o].promised < MY.term && COVERS(ME.log, s[o].log) && HONOURS(o, ME.log) && LISTS(o) && MAY_VOTE(o) && REACHES(o))

inline tidy() {
  if
  :: cam[0].phase == FREE && cam[1].phase != FREE ->
     cam[0].phase = cam[1].phase; cam[0].term = cam[1].term; cam[0].list = cam[1].list; cam[0].commit = cam[1].commit;
     EACH(i) { s[i].answer[0] = s[i].answer[1]; s[i].is_named[0] = s[i].is_named[1]; s[i].role = s[i].role / 2;
               PLEDGED(s[i].has_pledged[0] = s[i].has_pledged[1]) };
     end_campaign(1)
  :: else
  fi;
  c_code {
    int a, b, n = sizeof now.s / sizeof now.s[0];
    for (a = 1; a < n; a++)
      for (b = a; b > 0 && memcmp(&now.s[b - 1], &now.s[b], sizeof now.s[0]) > 0; b--) {
        struct Server moved = now.s[b];
        now.s[b] = now.s[b - 1];
        now.s[b - 1] = moved;
      }
  }
}
inline forget_answers(x) { EACH(i) { s[i].answer[x] = 0; s[i].is_named[x] = 0; PLEDGED(s[i].has_pledged[x] = 0) } }
inline end_campaign(x) { forget_answers(x); cam[x].phase = FREE; cam[x].term = 0; cam[x].list = 0; cam[x].commit = 0 }
inline step_down(x) { WHEN(s[x].role, end_campaign(s[x].role - 1); s[x].role = 0) }
inline promise(x) { WHEN(x != owner, step_down(x)); s[x].promised = MY.term }

/* Counts the voters for QUORUM. Both arguments are conditions on server i. */
inline tally(has_answered, is_listed_process) {
  size = 0; present = 0; intact = 0; counted = 0; twins = 0;
  EACH(i) {
    if
    :: LISTS(i) ->
       size = size + (s[i].twin != 2);
       if
       :: has_answered ->
          WHEN(!(s[i].twin && twins), present++; intact = intact + !s[i].lost);
          twins = twins + s[i].twin;
          counted = counted + (is_listed_process && !IS_PENDING(i))
       :: else
       fi
#ifdef SELF
    :: !LISTS(i) && i == owner -> counted++
#endif
    :: else
    fi
  }; skip
}
inline tally_answers(upto) { tally(HAS(s[i].answer[c], upto), s[i].is_named[c]) }
inline note_answer(x, what) { s[x].answer[c] = what; s[x].is_named[c] = (NAMES(x) != 0); PLEDGED(s[x].has_pledged[c] = 0) }
#if defined(PLEDGES) && !defined(THIN)
inline tally_copies(upto) { tally((HAS(s[i].answer[c], upto) && !s[i].has_pledged[c]), 0); ok = (2 * present > size) }
#else
inline tally_copies(upto) { ok = 1 }
#endif

/* --- entries --- */

inline write() {
  entries++; fresh = BIT(entries); term_of[entries] = MY.term;
  EACH(i) { WHEN(LISTS(i), s[i].listed = s[i].listed | fresh); WHEN(NAMES(i), s[i].named = s[i].named | fresh) };
  ON_WRITE;
  ME.log = ME.log | fresh; MY.list = fresh; note_answer(owner, ME.log)
}
/* These change the list of the entry just written. */
inline name(x, since) {
  WHEN(s[x].twin, EACH(i) { WHEN(s[i].twin, s[i].named = s[i].named & ~fresh; s[i].is_named[c] = 0) });
  lists = lists | fresh; since = since | fresh; s[x].listed = s[x].listed | fresh; s[x].named = s[x].named | fresh;
  s[x].is_named[c] = (x == owner); s[x].answer[c] = (x == owner -> ME.log : 0)
}
inline remove(x) { lists = lists | fresh; s[x].listed = s[x].listed & ~fresh; s[x].named = s[x].named & ~fresh }
inline add_or_remove(x) { if :: LISTS(x) -> remove(x) :: else -> name(x, s[x].trusted) fi }
inline rename_all(is_heard) { EACH(j) { WHEN(is_heard && LISTS(j) && !NAMES(j) && REACHES(j), name(j, s[j].renamed)) } }

#if defined(NOTERM)
#define MAY_CHANGE IS_SETTLED(s[OWNER].log)
#elif defined(OVERLAP)
#define MAY_CHANGE HAS_OWN_COMMIT
#else
#define MAY_CHANGE (HAS_OWN_COMMIT && IS_SETTLED(s[OWNER].log))
#endif
inline change(x) { tally(0, 0); WHEN(size > 2 || !LISTS(x), changes++; write(); add_or_remove(x)) }

#if RESTARTS || defined(CLONE) || defined(LIVE)
#define WORTH_KNOWING lists
#else
#define WORTH_KNOWING 0  /* no rule depends on it */
#endif
inline learn(x) {
  s[x].known = s[x].known | (MY.commit & s[x].log & WORTH_KNOWING);
  WHEN(s[x].known & s[x].named, s[x].lost = 0)
}
#ifdef OLDTERM
#define MAY_COMMIT(l) (!HAS(MY.commit, l))
#else
#define MAY_COMMIT(l) (!HAS(MY.commit, l) && TERM(l) == MY.term)
#endif
/* The follower takes the first entry that it lacks, and cuts what conflicts with it. */
inline append(x) {
  promise(x); part = ME.log & ~s[x].log;
  WHEN(part, s[x].log = ME.log & (part ^ (part - 1)); s[x].known = s[x].known & s[x].log);
  learn(x); part = s[x].log & ME.log;
  WHEN(MAY_COMMIT(part), note_answer(x, part))
}
inline commit_up_to(prefix) {
  if
  :: HAS(prefix, committed) || HAS(committed, prefix) -> committed = committed | prefix
  :: else -> assert(MAY_LOSE((TERM(prefix) > TERM(committed) -> prefix & ~committed : committed & ~prefix))); is_split = 1  /* agreement */
  fi;
  MY.commit = prefix; learn(owner);
  EACH(i) { WHEN(HAS(prefix, s[i].answer[c]), s[i].answer[c] = 0; s[i].is_named[c] = 0; PLEDGED(s[i].has_pledged[c] = 0)) }
}
inline commit_by_votes() {
  for (e : 1 .. entries) {
    part = ME.log & (BIT(e + 1) - 1);
    WHEN((ME.log & BIT(e)) && MAY_COMMIT(part), tally_copies(part); tally_answers(part); WHEN(ok && QUORUM, commit_up_to(part)))
  }
}
inline replicate(x) {
  append(x);
#if defined(BRIEF) && !defined(LIVE)
  WHEN(MY.phase == LEADS, commit_by_votes())
#endif
}
#ifdef PLEDGES
/* Most directories have entry `last` of this term, so server x pledges it instead of storing it. */
inline take_pledge(x, last) {
  part = ME.log & (BIT(last + 1) - 1); tally_copies(part);
  if
  :: ok && MAY_COMMIT(part) && !HAS(s[x].answer[c], part) && COVERS(part, s[x].pledge) ->
     promise(x); s[x].pledge = part; note_answer(x, part); s[x].has_pledged[c] = 1; commit_by_votes()
  :: else
  fi
}
#endif
#define IS_CURRENT (HAS(MY.commit, committed) || MAY_LOSE(committed ^ MY.commit))
inline read_by_votes() { tally((s[i].promised <= MY.term && REACHES(i)), NAMES(i)); assert(!QUORUM || IS_CURRENT) }

/* --- elections --- */

/* A generous pre-vote. It saves the states of campaigns that cannot win. */
#define WOULD_GRANT(x, t, l) (x < N && s[x % N].promised < t && (s[x % N].listed & l) && COVERS(s[o].log, s[x % N].log))
#define MARGIN(x, t, l) (2 * WOULD_GRANT(x, t, l) - (x < N && (s[x % N].listed & l) && s[x % N].twin != 2))
#define MAY_WIN(t, l) (MARGIN(0, t, l) + MARGIN(1, t, l) + MARGIN(2, t, l) + MARGIN(3, t, l) + MARGIN(4, t, l) > 0)
/* It counts by the list of entry `part`. */
inline campaign(x, new_term, new_phase) {
  EACH(j) { WHEN(s[j].role == c + 1, step_down(j)) };
  owner = x; MY.term = new_term; MY.phase = new_phase; MY.list = part; MY.commit = ME.known | 1;
  ME.role = c + 1; ME.promised = MY.term; note_answer(x, 1); WHEN(MY.term > top_term, top_term = MY.term)
}
inline vote(x) { WHEN(GRANTS(x), promise(x); note_answer(x, 1)) }
inline lead() {
  assert(!(won & BIT(MY.term)));                                                          /* a term has one leader */
  assert(MY.term < TERM(committed) || HAS(ME.log, committed) || MAY_LOSE(ME.log & ~committed));  /* it has every write */
  won = won | BIT(MY.term); MY.phase = LEADS; forget_answers(c);
  WHEN(MAY_COMMIT(ME.log), note_answer(owner, ME.log))
}
#ifdef ONENAME
#define MAY_RENAME IS_SETTLED(ME.log)
#else
#define MAY_RENAME 1
#endif
inline trust_voters() {
  ok = MAY_RENAME; write();
  EACH(j) { WHEN(ok && (s[j].answer[c] & (RESTARTED | 1)) == 1 && LISTS(j), name(j, s[j].trusted)) }
}
inline lead_after_wait() {
  trust_voters();
#ifndef NOJUMP
  jumps = jumps | fresh;
#endif
  lead()
}

/* --- faults --- */

inline restart(x) {
  step_down(x); restarts++; s[x].named = 0; s[x].known = 0; s[x].snapshot = 0; WHEN(s[x].member, s[x].member = 2);
  PLEDGED(s[x].pledge = 0);
  for (j : 0 .. 1) { WHEN(cam[j].phase == WAITED, s[x].answer[j] = s[x].answer[j] | RESTARTED) }
}
inline set_back(x, last) {
  restart(x); bad++; s[x].log = s[x].log & (BIT(last + 1) - 1); s[x].promised = TERM(s[x].log);
#ifdef VISIBLE
  s[x].lost = 1
#endif
}
#define SET_BACK(last) STEP(restarts < RESTARTS && bad < BAD && (s[o].log & BIT(last)), set_back(o, last))
proctype Faults(byte c, o) {
  do
  :: STEP(restarts < RESTARTS && (s[o].named || s[o].known || s[o].member == 1), restart(o))
  :: STEP(restarts < RESTARTS && s[o].role && IS_ASKING(s[o].role - 1), restart(o); s[o].promised--)  /* not yet synced */
#if BAD
  :: SET_BACK(0) :: SET_BACK(1) :: SET_BACK(2) :: SET_BACK(3) :: SET_BACK(4)
#endif
  od
}

inline set_up() {
  for (i : 1 .. 127) { top[2 * i] = top[i] + 1; top[2 * i + 1] = top[i] + 1 };
  EACH(i) { s[i].promised = 1; s[i].log = 1; s[i].listed = (i < VOTERS); s[i].named = s[i].listed };
  term_of[0] = 1; s[0].role = 1; cam[0].phase = LEADS; cam[0].term = 1; cam[0].list = 1; cam[0].commit = 1;
  tidy()
}
