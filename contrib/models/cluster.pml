/*
 * cluster.pml - elections and changes of the commit rule, as in src/log/replication.
 *
 * The lock holds a version, a term and a rule. Under the rule `object`, the chain commits an
 * entry, and a new leader fences the chain and adopts it. Under a set of two or more servers,
 * all of them must sync an entry, and any of them may lead with its own log. A member is a
 * process. The next process on its disk may win too, but compares logs first, because the disk
 * may have lost its end. It needs the logs of most members, and with WAIT it may stop waiting for
 * the others at any time. Appends are atomic here, and there are no jumps, no checkpoints and no
 * clones. The simulator covers all that.
 *
 * Each wrong variant must fail:
 *   EARLY      the new rule applies as soon as its swap is sent
 *   NOPRE      the rule changes before the log satisfies it
 *   BASE0      that check ignores what earlier terms may have committed
 *   AMBOLD     a swap with an unknown outcome counts as not applied
 *   REREAD     a read of the lock decides an unknown outcome
 *   NOMODE     the leader's copy alone commits an entry
 *   NOPROMISE  members accept leaders of lower terms
 *   NOINC      a restarted server counts as the old member
 *   OUTSIDER   a server outside the set may lead
 *   NOFENCE    a new leader reads the chain without fencing it
 *   KEEPLOG    a new leader ignores the chain
 *   NOMATCH    a candidate's swap compares only the term
 *   BELIEVE    a restarted server leads without comparing logs
 *   LONGEST    it adopts the longest log, whatever its term
 *   ASKONLY    a server describes its log, but promises nothing
 *   ANYANSWER  the answer of another restarted server ends the comparison
 *   LONE       after the wait, its own log is enough
 *   HALF       so are the logs of half of the members
 *   EMPTY      a member that answers with a new disk counts among those logs
 * SEE1 to SEE4 must fail too. They show that the search reaches a third term after a rule
 * change, a leader that once lost its disk, one that adopts a committed entry, and one that
 * goes on without a silent member after a commit.
 *
 * With SHRINK, a candidate's swap also drops a member. With SYM, server 0 wins the first term.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef N
#define N 3
#endif
#ifndef MAXT
#define MAXT 3     /* terms */
#endif
#ifndef MAXL
#define MAXL 2     /* entries */
#endif
#ifndef MAXW
#define MAXW 0     /* wipes */
#endif
#ifndef MAXR
#define MAXR 0     /* restarts with an intact disk */
#endif
#ifndef MAXD
#define MAXD 0     /* restarts with a log that has lost its end */
#endif
#ifndef MAXV
#define MAXV 2     /* rule changes sent in all */
#endif
#define OBJ 0
#ifndef RULE0
#define RULE0 0     /* rule at the start: 0 object, else bit mask of S */
#endif
#define BIT(x) (1 << (x))
#ifdef NOINC
#define SAMEINC(m, a, b) (1)
#else
#define SAMEINC(m, a, b) (((a) & (m)) == ((b) & (m)))
#endif
#ifdef NOPROMISE
#define OK(x, t) (1)
#else
#define OK(x, t) (promised[x] <= (t))
#endif

/* leader-lock */
byte lock_version = 0, lock_term = 0, lock_rule = RULE0, lock_incs = 0;
/* durable per node; an entry is named by the term that wrote it (one leader per term, one entry per index) */
typedef Log { byte v[MAXL]; byte n };
Log logs[N]; byte promised[N]; byte inc = 0, wiped = 0;  /* one bit per node: its second process; its second disk */
Log chain; byte cfence = 0;                               /* object chain: content, term of the last fence */
/* volatile */
byte phase[N];                                            /* 0 idle, 1 has read the lock, 2 won the term, 3 leads, 4 compares logs */
byte asked[N];                                            /* the servers whose logs it has seen */
byte seen[N], term[N], rule[N], rule_incs[N];                       /* version seen, term, rule in force + incarnations  */
byte new_rule[N], new_incs[N]; bit joint[N];                          /* proposed rule, joint phase */
byte known[N], base[N], uploaded[N];
typedef Row { byte a[N]; byte i }; Row acked[N];          /* acked length per peer, incarnation bits of the ack */
/* requests to the lock that may still be applied by the store */
bit in_flight[N]; byte sent_version[N], sent_rule[N], sent_incs[N];
/* ghosts */
byte committed[MAXL], cterm[MAXL], nc = 0, wipes = 0, restarts = 0, damages = 0, chg = 0, chgd = 0;
hidden byte k, w, x, r;               /* scratch inside one d_step */

inline cp(d, s) { k = 0; do :: k < MAXL -> d.v[k] = s.v[k]; k++ :: else -> break od; d.n = s.n; k = 0 }
inline down(m) { phase[m]=0; asked[m]=0; seen[m]=0; term[m]=0; rule[m]=0; rule_incs[m]=0; new_rule[m]=0; new_incs[m]=0; joint[m]=0; known[m]=0; base[m]=0; uploaded[m]=0; acked[m].i=0;
                 x = 0; do :: x < N -> acked[m].a[x] = 0; x++ :: else -> break od; x = 0 }
/* A leader has every entry that an earlier term committed. */
inline lead(m) { phase[m] = 3; base[m] = logs[m].n; acked[m].a[m] = logs[m].n; acked[m].i = inc & BIT(m);
   k = 0; do :: k < nc -> assert(cterm[k] >= term[m] || (logs[m].n > k && logs[m].v[k] == committed[k])); k++ :: else -> break od; k = 0 }
/* r = length of the log that satisfies rule (set, incs) */
inline sat(m, set, incs) {
   if :: set == OBJ -> r = uploaded[m]
      :: else -> r = MAXL; k = 0;
           do :: k < N -> if :: (set & BIT(k)) -> if :: !SAMEINC(BIT(k), incs, acked[m].i) -> r = 0 :: acked[m].a[k] < r -> r = acked[m].a[k] :: else fi :: else fi; k++
              :: else -> break od; k = 0 fi }
inline commit_to(m, c) {
   k = 0; do :: k < c -> if :: committed[k] == 0 -> committed[k] = logs[m].v[k]; cterm[k] = term[m]; if :: k >= nc -> nc = k+1 :: else fi
                          :: else -> assert(committed[k] == logs[m].v[k]) fi; k++                        /* agreement */
             :: else -> break od; k = 0; known[m] = c }

/* a peer persists my log and acks; the ack carries its incarnation */
inline append(o) {
  promised[o] = term[me]; if :: phase[o] >= 2 && term[o] < term[me] -> down(o) :: else fi;
  cp(logs[o], logs[me]); acked[me].a[o] = logs[me].n; acked[me].i = (acked[me].i & (255 - BIT(o))) | (inc & BIT(o)) }
#define LAST(m) (logs[m].n > 0 -> logs[m].v[logs[m].n - 1] : 0)
#ifdef LONGEST
#define AHEAD(o) (logs[o].n > logs[me].n)
#else
#define AHEAD(o) (LAST(o) > LAST(me) || (LAST(o) == LAST(me) && logs[o].n > logs[me].n))
#endif
#ifdef ANYANSWER
#define VOUCHES(o) (rule[me] & BIT(o))
#else
#define VOUCHES(o) ((rule[me] & BIT(o)) && SAMEINC(BIT(o), rule_incs[me], inc))
#endif
#define COUNT(s) (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1))
/* the members whose logs it has seen; a new disk is not the one that the lock names */
#ifdef EMPTY
#define LOGS ((asked[me] | BIT(me)) & rule[me])
#else
#define LOGS ((asked[me] | BIT(me)) & rule[me] & (255 - (wiped & (inc ^ rule_incs[me]))))
#endif
#if defined(LONE)
#define ENOUGH (1)
#elif defined(HALF)
#define ENOUGH (2 * COUNT(LOGS) >= COUNT(rule[me]))
#else
#define ENOUGH (2 * COUNT(LOGS) > COUNT(rule[me]))
#endif
#define CANASK(o) (phase[me] == 4 && OK(o, term[me]) && !(asked[me] & BIT(o)))
/* a peer promises my term and shows its log; I adopt it if it is ahead */
inline ask(o) {
#ifndef ASKONLY
  promised[o] = term[me]; if :: phase[o] >= 2 -> down(o) :: else fi;
#endif
#ifdef SEE3
  assert(!(AHEAD(o) && logs[me].n < nc));
#endif
  if :: AHEAD(o) -> cp(logs[me], logs[o]) :: else fi;
  asked[me] = asked[me] | BIT(o);
  if :: VOUCHES(o) || (((asked[me] | BIT(me)) & rule[me]) == rule[me] && ENOUGH) -> asked[me] = 0; lead(me) :: else fi }
/* the next process starts with the first `keep` entries of the log */
inline restart(keep) { down(me); inc = inc | BIT(me);
  if :: keep < logs[me].n -> k = keep; do :: k < MAXL -> logs[me].v[k] = 0; k++ :: else -> break od; k = 0; logs[me].n = keep :: else fi }
#ifdef SYM
#define FIRST (lock_term > 0 || me == 0)      /* sound: nodes are interchangeable until the first term is won */
#else
#define FIRST (1)
#endif
#ifdef OUTSIDER
#define ELIGIBLE (1)
#else
#define ELIGIBLE (lock_rule == OBJ || ((lock_rule & BIT(me)) && (SAMEINC(BIT(me), lock_incs, inc) || !(wiped & BIT(me)))))
#endif
#define CANDROP(o) (lock_version == seen[me] && lock_term < MAXT && lock_rule == 7 && SAMEINC(BIT(me), lock_incs, inc))
#define CANAPPEND(o) (phase[me] == 3 && OK(o, term[me]) && OK(me, term[me]) && !(acked[me].a[o] == logs[me].n && promised[o] == term[me] && SAMEBITS(o)))
#define SAMEBITS(o) ((acked[me].i & BIT(o)) == (inc & BIT(o)))
#define CANPROPOSE (phase[me] == 3 && !joint[me] && !in_flight[me] && chg < MAXV && OK(me, term[me]))
/* Sends the swap to rule nw. Both rules apply from now on. */
inline propose(nw) {
  w = nw;
  if :: w == BIT(me) || (w == rule[me] && (w == OBJ || (w & rule_incs[me]) == (w & acked[me].i))) -> w = 255       /* no change, or one copy */
     :: else -> sat(me, w, acked[me].i); x = (known[me] > base[me] -> known[me] : base[me]);
#ifdef BASE0
        x = known[me];
#endif
#ifndef NOPRE
        if :: r < x -> w = 255 :: else fi;
#endif
        x = 0; r = 0 fi;
  if :: w != 255 -> new_rule[me] = w; new_incs[me] = acked[me].i & w; joint[me] = 1; chg++; in_flight[me] = 1; sent_version[me] = seen[me]; sent_rule[me] = w; sent_incs[me] = acked[me].i & w
     :: else fi; w = 0 }

proctype Node(byte me) {
  do
  /* candidate: GET */
  :: d_step { (phase[me] == 0 && lock_term < MAXT && FIRST && ELIGIBLE) -> phase[me] = 1; seen[me] = lock_version; rule[me] = lock_rule; rule_incs[me] = lock_incs; term[me] = lock_term }
  /* candidate: CAS If-Match; a lost response is a crash of the candidate afterwards */
  :: d_step { phase[me] == 1 ->
       if
#ifdef NOMATCH
       :: lock_term == term[me] && lock_term < MAXT -> lock_rule = rule[me]; lock_incs = rule_incs[me];
#else
       :: lock_version == seen[me] && lock_term < MAXT ->
#endif
          lock_term++; lock_version++; term[me] = lock_term; seen[me] = lock_version; phase[me] = 2
       :: else -> down(me) fi }
#ifdef SHRINK
  /* option: the candidate's CAS drops one other member (the silent old leader) in the same step; two must remain */
  :: d_step { (phase[me] == 1 && CANDROP((me+1)%N)) -> seen[me] = lock_version+1; lock_version++; lock_term++; term[me] = lock_term; lock_rule = lock_rule & (255 - BIT((me+1)%N)); lock_incs = lock_incs & lock_rule; rule[me] = lock_rule; rule_incs[me] = lock_incs; phase[me] = 2 }
  :: d_step { (phase[me] == 1 && CANDROP((me+2)%N)) -> seen[me] = lock_version+1; lock_version++; lock_term++; term[me] = lock_term; lock_rule = lock_rule & (255 - BIT((me+2)%N)); lock_incs = lock_incs & lock_rule; rule[me] = lock_rule; rule_incs[me] = lock_incs; phase[me] = 2 }
#endif
  /* candidate: persist the promise, then lead */
  :: d_step { phase[me] == 2 ->
       if
       :: !OK(me, term[me]) -> down(me)
       :: else -> promised[me] = term[me];
            if
            :: rule[me] == OBJ ->
               if :: cfence > term[me] -> down(me)
                  :: else ->
#ifndef NOFENCE
                     cfence = term[me];
#endif
#ifndef KEEPLOG
                     cp(logs[me], chain);
#endif
                     uploaded[me] = chain.n; lead(me) fi
#if defined(OUTSIDER) || defined(BELIEVE)
            :: else -> lead(me)
#else
            :: else -> if :: VOUCHES(me) && SAMEINC(BIT(me), rule_incs[me], inc) -> lead(me) :: else -> phase[me] = 4 fi
#endif
            fi fi }
  :: d_step { CANASK((me+1)%N) -> ask((me+1)%N) }
#if N > 2
  :: d_step { CANASK((me+2)%N) -> ask((me+2)%N) }
#endif
#ifdef WAIT
  /* --member-wait ends */
  :: d_step { phase[me] == 4 && ENOUGH ->
#ifdef SEE4
       assert(nc == 0);
#endif
       asked[me] = 0; lead(me) }
#endif
  /* leader appends (own copy fsynced) */
  :: d_step { phase[me] == 3 && logs[me].n < MAXL && OK(me, term[me]) -> logs[me].v[logs[me].n] = term[me]; logs[me].n++; acked[me].a[me] = logs[me].n }
  :: d_step { CANAPPEND((me+1)%N) -> append((me+1)%N) }
#if N > 2
  :: d_step { CANAPPEND((me+2)%N) -> append((me+2)%N) }
#endif
  /* upload to the chain (a leader under rule S fences at its first upload) */
  :: d_step { phase[me] == 3 && cfence <= term[me] && OK(me, term[me]) && (uploaded[me] < logs[me].n || cfence < term[me]) ->
       cfence = term[me]; cp(chain, logs[me]); uploaded[me] = logs[me].n }
  /* commit and acknowledge */
  :: d_step { phase[me] == 3 ->
       sat(me, rule[me], rule_incs[me]); w = r;
       if :: joint[me] -> sat(me, new_rule[me], new_incs[me]); if :: r < w -> w = r :: else fi :: else fi;
#ifdef EARLY
       if :: joint[me] -> w = r :: else fi;
#endif
#ifdef NOMODE
       w = logs[me].n;
#endif
       if :: w > known[me] -> commit_to(me, w) :: else fi;
#ifdef SEE1
       assert(!(term[me] == 3 && chgd > 0 && known[me] > 0 && committed[0] == 1));
#endif
       w = 0; r = 0 }
  /* new rule: object, or S with one peer more or one less */
  :: d_step { CANPROPOSE -> propose(OBJ) }
  :: d_step { CANPROPOSE -> propose(rule[me] | BIT(me) | BIT((me+1)%N)) }
#if N > 2
  :: d_step { CANPROPOSE -> propose(rule[me] | BIT(me) | BIT((me+2)%N)) }
  :: d_step { CANPROPOSE -> propose((rule[me] | BIT(me)) & (255 - BIT((me+1)%N))) }
  :: d_step { CANPROPOSE -> propose((rule[me] | BIT(me)) & (255 - BIT((me+2)%N))) }
  :: d_step { CANPROPOSE && N == 3 && rule[me] == (BIT(me)|BIT((me+1)%N)) -> propose(BIT(me)|BIT((me+2)%N)) }   /* swap one for another */
#endif
  /* the store applies or refuses my request, at any time, also long after I gave up */
  :: d_step { in_flight[me] -> if :: lock_version == sent_version[me] -> lock_rule = sent_rule[me]; lock_incs = sent_incs[me]; lock_version++; chgd = 1 :: else fi;
       in_flight[me] = 0; sent_version[me] = 0; sent_rule[me] = 0; sent_incs[me] = 0 }
  /* ... or never receives it */
  :: d_step { in_flight[me] -> in_flight[me] = 0; sent_version[me] = 0; sent_rule[me] = 0; sent_incs[me] = 0 }
  /* the leader learns the outcome: its (re)sent CAS gives 200, or 412 and the GET shows whose term it is */
  :: d_step { phase[me] == 3 && joint[me] ->
#ifdef AMBOLD
       joint[me] = 0; if :: lock_term == term[me] -> seen[me] = lock_version :: else fi;
#else
#ifdef REREAD
       if :: lock_term == term[me] -> rule[me] = lock_rule; rule_incs[me] = lock_incs; seen[me] = lock_version; joint[me] = 0 :: else -> down(me) fi;
#else
       if :: lock_version == seen[me] -> lock_rule = new_rule[me]; lock_incs = new_incs[me]; lock_version++; chgd = 1 :: else fi;       /* retry of the same body */
       if :: lock_term == term[me] -> assert(lock_rule == new_rule[me] && lock_incs == new_incs[me]);
                             rule[me] = lock_rule; rule_incs[me] = lock_incs; seen[me] = lock_version; joint[me] = 0
          :: else -> down(me) fi;
#endif
#endif
       new_rule[me] = 0; new_incs[me] = 0 }
  /* it gives up its term */
  :: d_step { phase[me] > 0 -> down(me) }
  /* disk lost; same name, new incarnation */
  :: d_step { wipes < MAXW && !(inc & BIT(me)) -> restart(0); promised[me] = 0; wiped = wiped | BIT(me); wipes++ }
  :: d_step { restarts < MAXR && !(inc & BIT(me)) -> restart(MAXL); restarts++ }
  /* the disk is damaged or set back, and forgets its promise too */
  :: d_step { damages < MAXD && !(inc & BIT(me)) -> restart(0); promised[me] = 0; damages++ }
  :: d_step { damages < MAXD && !(inc & BIT(me)) && logs[me].n > 0 -> restart(1); promised[me] = LAST(me); damages++ }
#ifdef SEE2
  :: d_step { phase[me] == 3 && (inc & BIT(me)) && (rule[me] & BIT(me)) && nc > 0 && term[me] > 1 -> assert(0) }
#endif
  od
}
init { atomic { run Node(0); run Node(1);
#if N > 2
  run Node(2)
#endif
} }
