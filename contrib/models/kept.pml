/*
 * kept.pml - a single server that keeps its lock, and starts without its store.
 *
 * Server A acknowledges writes from its disk.  It may crash between any two steps, lose the end of its
 * log, stop with or without the setting, and find the store down at any start.  Server B takes a
 * released lock, or any lock by force and with a jump.  A revision is a number in one of two
 * ranges: before that jump, or after it.
 *
 * Without flags the model matches src/log/leadership (kept_lock.c, detached.c).  Spin must find the
 * error in each of these variants:
 *
 *   RELEASES    a stop releases the lock, and keeps the record (upload.c: upload_finish)
 *   LATEDROP    the record is removed after the release (the same)
 *   TORN        a log that may have lost its end starts without the store (find_obstacle)
 *   SEEN        the record stays after a successor was seen (kept_lock_meet_store)
 *   OLDTERM     the server uploads in its old term, without a take-over (detached_attach)
 *   BLIND       it takes the lock back without looking at the holder (detached_check_turn)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#define LAST 3 /* revisions in one range */
#define TERMS 5
#define A 1
#define B 2

/* The store.  Its log ends at revision `stored`, in the range `stored_jumps`. */
byte holder = A, term = 1, stored, stored_jumps;
bit released;

/* A's disk, and its process. */
byte logged, asked = 1;
bit record = 1, torn;
mtype = { DOWN, DETACHED, ASKING, TAKEN, LEADING, RELEASING };
mtype state = LEADING;
byte own_term = 1;
bit late; /* an upload of a dead process is still on its way */
byte late_term;

/* Ghosts. */
byte issued[2]; /* the highest revision that anybody has used in each range */
bit has_seen_successor, b_has_led;

inline issue(range, revision) {
  assert(revision > issued[range]);
  issued[range] = revision
}

inline meet_successor() {
  has_seen_successor = 1;
#ifndef SEEN
  record = 0;
#endif
  state = DOWN
}

#ifdef TORN
#define MAY_START record
#else
#define MAY_START (record && !torn)
#endif
#ifdef BLIND
#define IS_OURS true
#else
#define IS_OURS (holder == A)
#endif
#define SERVES (state == DETACHED || state == ASKING || state == TAKEN || state == LEADING)

active proctype ServerA() {
  do
  :: atomic { SERVES && logged < LAST -> logged++; issue(0, logged) }
  :: atomic { state != DOWN ->
              if :: state == LEADING && logged > stored -> late = 1; late_term = own_term :: skip fi;
              if :: logged > stored && holder == A -> logged--; torn = 1 :: skip fi;
              state = DOWN }
  :: atomic { state == DOWN && MAY_START -> assert(!has_seen_successor); state = DETACHED }
  /* An ordinary start.  The jump of a torn log is left to the simulation. */
  :: atomic { state == DOWN && holder == A && !torn && term < TERMS ->
              term++; own_term = term; asked = term; released = 0; record = 1; state = LEADING }
  :: atomic { state == DOWN && holder == B -> meet_successor() }
  /* The store returns. */
  :: atomic { state == DETACHED && !IS_OURS -> meet_successor() }
#ifdef OLDTERM
  :: atomic { state == DETACHED && IS_OURS -> state = LEADING }
#else
  :: atomic { state == DETACHED && IS_OURS && term < TERMS -> asked = term + 1; state = ASKING }
#endif
  :: atomic { state == ASKING ->
              if :: term + 1 == asked -> term = asked; holder = A; released = 0; state = TAKEN
                 :: else -> state = DETACHED
              fi }
  :: atomic { state == TAKEN -> own_term = asked; state = LEADING }
  :: atomic { state == LEADING && term == own_term && stored < logged ->
              assert(!b_has_led);
              assert(!late || late_term < own_term); /* or both would claim the same slot */
              stored = logged }
  :: atomic { state == LEADING && term != own_term -> meet_successor() }
  /* A stop with the setting is the same as a crash after the last upload.  This is one without. */
  :: atomic { state == LEADING && term == own_term && stored == logged ->
#if defined(RELEASES)
              released = 1; state = DOWN
#elif defined(LATEDROP)
              released = 1; state = RELEASING
#else
              record = 0; state = RELEASING
#endif
            }
  :: atomic { state == RELEASING ->
              record = 0;
              if :: term == own_term -> released = 1 :: else fi;
              state = DOWN }
  od
}

active proctype ServerB() {
  atomic { if :: released :: !released -> stored_jumps = 1; stored = 0 fi;
           term++; holder = B; released = 0; b_has_led = 1 }
  atomic { stored < LAST -> stored++; issue(stored_jumps, stored) }
}
