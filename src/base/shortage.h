/*
 * shortage.h - what happens when the system refuses memory, a thread or a descriptor.
 *
 * Work that has begun cannot be undone at every allocation, and its callers might mistake a
 * failed open for a missing or damaged file.  So it waits, and asks again.  Work that needs
 * much, such as a wake or a large request, checks before it begins, and is refused.
 *
 * Any thread may call these, under any lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_SHORTAGE_H
#define BASE_SHORTAGE_H

#include <stddef.h>
#include <stdint.h>

#include "base/error.h"

enum resource { RESOURCE_MEMORY, RESOURCE_THREADS, RESOURCE_FILES, RESOURCES };

/* Private.  The simulation swaps it for each of its processes. */
extern struct shortages {
    _Atomic uint64_t first_ns[RESOURCES], last_ns[RESOURCES]; /* refusals; 0: none */
    _Atomic uint64_t warn_ns[RESOURCES]; /* when the next warning is due */
    _Atomic uint64_t stop_ns; /* by when a stop should be over; 0: none has begun */
    void *_Atomic reserve;
    _Atomic bool gives_up, is_ending, keeps_reserve;
} process_shortages;

/* For a command or a start: a shortage of a few seconds ends the process with status 1. */
void shortage_give_up_soon(void);
/* Ends that, and sets memory aside so that running requests can finish in a shortage. */
void shortage_begin_serving(void);
/* For a stop: gives up like a start, but only once the stop has had this much time. */
void shortage_give_up_after(uint64_t ns);

/* Records a refusal.  The caller has its own way to try again. */
void shortage_note(enum resource r);
/*
 * Records a refusal, and pauses before the next try.  *waited_ns starts at 0.  Only a command,
 * a start or a stop ever gives up.
 */
void shortage_wait(enum resource r, uint64_t *waited_ns);
/* Waits if this errno of a failed open means a shortage.  If not, returns false. */
bool shortage_wait_to_open(int number, uint64_t *waited_ns);

/*
 * The storage engine reports a shortage as T4_E_NOMEM, which fails a request.  A thread whose
 * work must not fail insists instead.  Returns the thread's previous setting.
 */
bool shortage_insist(bool on);
/* After T4_E_NOMEM.  True: this thread insists, has paused, and should repeat its call. */
bool shortage_wait_for_plugin(uint64_t *waited_ns);

/* Was it refused a moment ago? */
bool shortage_of(enum resource r);
/* Would the system give us that much now?  They record a refusal. */
bool shortage_has_memory(size_t bytes);
bool shortage_has_files(unsigned n);
/* Says what is lacking and how to get more.  Returns T4_E_NOMEM. */
t4_status shortage_error(enum resource r, struct error *error);

#endif
